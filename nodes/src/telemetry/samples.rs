//! Throughput, latency and lag of this process in the last hour, for the charts of the console.
//!
//! A sample is computed from two readings of the metrics. Samples are kept in memory only: at most [`SAMPLES_MAX`].

use super::exposition::Series;
use cloudlysis_core::Wall;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

pub(crate) const INTERVAL: Duration = Duration::from_millis(INTERVAL_MS);
const INTERVAL_MS: u64 = 10_000;
pub const SAMPLES_MAX: usize = 360;

#[derive(Clone, Copy)]
enum Method {
    /// The increase of a counter in one second.
    Rate,
    /// The 95th percentile of a histogram, in milliseconds.
    Percentile,
    /// The sum of gauges.
    Sum,
}

/// A name, its method, its metric, and a label that selects some of the metric's series.
type Figure = (&'static str, Method, &'static str, Option<(&'static str, &'static str)>);

const FIGURES: [Figure; 10] = [
    ("commands", Method::Rate, "gateway_requests_total", Some(("route", "commands"))),
    ("queries", Method::Rate, "gateway_requests_total", Some(("route", "query"))),
    ("sagas", Method::Rate, "sagas_finished_total", None),
    ("effects", Method::Rate, "effect_attempts_total", None),
    (
        "command_ms",
        Method::Percentile,
        "gateway_request_duration_seconds_bucket",
        Some(("route", "commands")),
    ),
    ("query_ms", Method::Percentile, "gateway_request_duration_seconds_bucket", Some(("route", "query"))),
    ("effect_ms", Method::Percentile, "effect_duration_seconds_bucket", None),
    ("view_lag", Method::Sum, "view_lag_messages", None),
    ("runner_lag", Method::Sum, "consumer_lag_messages", Some(("node", "runner"))),
    ("outbox", Method::Sum, "outbox_depth", None),
];

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Sample {
    /// A multiple of the interval, so that the samples of several nodes can be added.
    pub at: Wall,
    /// A figure is missing if this process does not measure it, or if there was nothing to measure.
    pub values: BTreeMap<String, f64>,
}

#[derive(Debug, Default)]
pub(crate) struct Samples {
    pub(crate) kept: VecDeque<Sample>,
    previous: Vec<Series>,
}

/// The upper bound in seconds and the number of values, for each bucket of a histogram. Other metrics have one bucket.
fn totals(metrics: &[Series], (_, _, metric, label): &Figure) -> Vec<(f64, f64)> {
    let has_label = |series: &Series| {
        label.is_none_or(|(name, value)| series.labels.get(name).is_some_and(|its| its == value))
    };
    let mut totals: Vec<(f64, f64)> = Vec::new();
    for series in metrics.iter().filter(|series| series.name == *metric && has_label(series)) {
        let bound = series.labels.get("le").and_then(|bound| bound.parse().ok()).unwrap_or(f64::INFINITY);
        match totals.binary_search_by(|(known, _)| known.total_cmp(&bound)) {
            Ok(at) => totals[at].1 += series.value,
            Err(at) => totals.insert(at, (bound, series.value)),
        }
    }
    totals
}

/// Interpolates inside the bucket, as `histogram_quantile` of Prometheus does.
fn percentile(buckets: &[(f64, f64)]) -> Option<f64> {
    let rank = buckets.last().map(|(_, count)| count * 0.95).filter(|rank| *rank > 0.0)?;
    let at = buckets.iter().position(|(_, count)| *count >= rank)?;
    let ((low, below), (high, count)) = (at.checked_sub(1).map_or((0.0, 0.0), |at| buckets[at]), buckets[at]);
    Some(if high.is_finite() { low + (high - low) * (rank - below) / (count - below) } else { low })
}

impl Samples {
    /// Adds a sample. `elapsed` is the time since the previous call, or since the start of the process.
    pub(crate) fn add(&mut self, now: Wall, elapsed: Duration, metrics: Vec<Series>) {
        let value = |figure: &Figure| {
            let (current, previous) = (totals(&metrics, figure), totals(&self.previous, figure));
            let earlier = previous.iter().map(|(_, count)| *count).chain(std::iter::repeat(0.0));
            let increase: Vec<_> = current
                .iter()
                .zip(earlier)
                .map(|((bound, count), earlier)| (*bound, count - earlier))
                .collect();
            let value = match figure.1 {
                Method::Rate => increase.last()?.1 / elapsed.as_secs_f64(),
                Method::Percentile => percentile(&increase)? * 1_000.0,
                Method::Sum => current.last()?.1,
            };
            Some((figure.0.to_owned(), (value * 100.0).round() / 100.0))
        };
        let values = FIGURES.iter().filter_map(value).collect();
        let earliest = self.kept.back().map_or(0, |last| last.at.as_ms() + INTERVAL_MS);
        let at = Wall::from_ms(earliest.max(now.as_ms() / INTERVAL_MS * INTERVAL_MS));
        if self.kept.len() == SAMPLES_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(Sample { at, values });
        self.previous = metrics;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::exposition;

    fn metrics(commands: u32, [fast, slow]: [u32; 2]) -> Vec<Series> {
        exposition::all(&format!(
            r#"
cloudlysis_gateway_requests_total{{route="commands",status="202"}} {commands}
cloudlysis_gateway_requests_total{{route="commands",status="422"}} {commands}
cloudlysis_gateway_requests_total{{route="admin",status="200"}} 999
cloudlysis_effect_duration_seconds_bucket{{effect="a",le="0.1"}} {fast}
cloudlysis_effect_duration_seconds_bucket{{effect="a",le="0.5"}} {all}
cloudlysis_effect_duration_seconds_bucket{{effect="a",le="+Inf"}} {all}
cloudlysis_view_lag_messages{{view="a"}} 3
cloudlysis_view_lag_messages{{view="b"}} 4"#,
            all = fast + slow
        ))
    }

    #[test]
    fn a_sample_describes_its_interval_and_one_hour_is_kept() {
        let mut samples = Samples::default();
        samples.add(Wall::from_ms(19_999), INTERVAL, metrics(10, [1_000, 0]));
        samples.add(Wall::from_ms(29_999), INTERVAL, metrics(60, [1_090, 10]));
        samples.add(Wall::from_ms(5), INTERVAL, metrics(60, [1_090, 10]));
        let expected = serde_json::json!([
            { "at": 10_000, "values": { "commands": 2.0, "effect_ms": 95.0, "view_lag": 7.0 } },
            { "at": 20_000, "values": { "commands": 10.0, "effect_ms": 300.0, "view_lag": 7.0 } },
            { "at": 30_000, "values": { "commands": 0.0, "view_lag": 7.0 } },
        ]);
        assert_eq!(serde_json::json!(samples.kept), expected);
        (0..1_000).for_each(|_| samples.add(Wall::from_ms(0), INTERVAL, Vec::new()));
        assert_eq!(samples.kept.len(), SAMPLES_MAX);
    }
}

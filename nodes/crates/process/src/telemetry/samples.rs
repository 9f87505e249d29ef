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

/// A value of a sample, and how it is computed.
struct Figure {
    name: &'static str,
    method: Method,
    metric: &'static str,
    /// The name and the value of a label that selects some of the metric's series.
    label: Option<(&'static str, &'static str)>,
}

const fn figure(
    name: &'static str,
    method: Method,
    metric: &'static str,
    label: Option<(&'static str, &'static str)>,
) -> Figure {
    Figure { name, method, metric, label }
}

const FIGURES: [Figure; 10] = [
    figure("commands", Method::Rate, "gateway_requests_total", Some(("route", "commands"))),
    figure("queries", Method::Rate, "gateway_requests_total", Some(("route", "query"))),
    figure("sagas", Method::Rate, "sagas_finished_total", None),
    figure("effects", Method::Rate, "effect_attempts_total", None),
    figure(
        "command_ms",
        Method::Percentile,
        "gateway_request_duration_seconds_bucket",
        Some(("route", "commands")),
    ),
    figure(
        "query_ms",
        Method::Percentile,
        "gateway_request_duration_seconds_bucket",
        Some(("route", "query")),
    ),
    figure("effect_ms", Method::Percentile, "effect_duration_seconds_bucket", None),
    figure("view_lag", Method::Sum, "view_lag_messages", None),
    figure("runner_lag", Method::Sum, "consumer_lag_messages", Some(("node", "runner"))),
    figure("outbox", Method::Sum, "outbox_depth", None),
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
fn totals(metrics: &[Series], Figure { metric, label, .. }: &Figure) -> Vec<(f64, f64)> {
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

/// The 95th percentile. `buckets` has an upper bound and the number of all values up to it, in ascending order.
///
/// Interpolates inside the bucket, as `histogram_quantile` of Prometheus does.
fn percentile(buckets: &[(f64, f64)]) -> Option<f64> {
    let rank = buckets.last().map(|(_, count)| count * 0.95).filter(|rank| *rank > 0.0)?;
    let index = buckets.iter().position(|(_, count)| *count >= rank)?;

    let (low, below) = if index == 0 { (0.0, 0.0) } else { buckets[index - 1] };
    let (high, count) = buckets[index];
    // The last bucket has no upper bound to interpolate to.
    Some(if high.is_finite() { low + (high - low) * (rank - below) / (count - below) } else { low })
}

impl Figure {
    /// Its value between two readings of the metrics, rounded to two decimals.
    fn value(&self, previous: &[Series], current: &[Series], elapsed: Duration) -> Option<f64> {
        let current = totals(current, self);
        let mut increase = current.clone();
        for ((_, count), (_, earlier)) in increase.iter_mut().zip(totals(previous, self)) {
            *count -= earlier;
        }

        // Buckets are cumulative, so the last one counts all values.
        let total = |buckets: &[(f64, f64)]| buckets.last().map(|(_, count)| *count);
        let value = match self.method {
            Method::Rate => total(&increase)? / elapsed.as_secs_f64(),
            // From seconds to milliseconds.
            Method::Percentile => percentile(&increase)? * 1_000.0,
            Method::Sum => total(&current)?,
        };
        Some((value * 100.0).round() / 100.0)
    }
}

impl Samples {
    /// Adds a sample. `elapsed` is the time since the previous call, or since the start of the process.
    pub(crate) fn add(&mut self, now: Wall, elapsed: Duration, metrics: Vec<Series>) {
        let mut values = BTreeMap::new();
        for figure in &FIGURES {
            if let Some(value) = figure.value(&self.previous, &metrics, elapsed) {
                values.insert(figure.name.to_owned(), value);
            }
        }

        // The time is rounded down to the interval. It always increases, even if the clock was set back.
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

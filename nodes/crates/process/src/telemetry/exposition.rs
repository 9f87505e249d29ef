//! Reads the metrics of a node from the text format of Prometheus. Even its own recorder has no other way to read them.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The value of one metric with one set of labels.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Series {
    /// Without the prefix `cloudlysis_`.
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub value: f64,
}

/// Parses a line such as `cloudlysis_name{label="text"} 1`. `None` for a comment, and for a value that JSON cannot contain.
fn parse(line: &str) -> Option<Series> {
    let (series, value) = line.strip_prefix("cloudlysis_")?.rsplit_once(' ')?;
    let (name, mut rest) = series.split_once('{').unwrap_or((series, ""));

    let mut labels = BTreeMap::new();
    while let Some((label, quoted)) = rest.split_once("=\"") {
        let (text, after) = unquote(quoted)?;
        labels.insert(label.trim_start_matches(',').to_owned(), text);
        rest = after;
    }

    let value = value.parse().ok().filter(|value: &f64| value.is_finite())?;
    Some(Series { name: name.to_owned(), labels, value })
}

/// Reads a string up to its closing quote. Returns it without escapes, and the text after the quote.
fn unquote(quoted: &str) -> Option<(String, &str)> {
    let mut text = String::new();
    let mut characters = quoted.chars();
    loop {
        match characters.next()? {
            '"' => return Some((text, characters.as_str())),
            '\\' => match characters.next()? {
                'n' => text.push('\n'),
                escaped => text.push(escaped),
            },
            other => text.push(other),
        }
    }
}

pub fn all(text: &str) -> Vec<Series> {
    text.lines().filter_map(parse).collect()
}

/// Only the series of gauges. The series of each metric follow a line `# TYPE name kind`.
pub fn gauges(text: &str) -> Vec<Series> {
    let is_gauge = |metric: &&str| metric.lines().next().is_some_and(|kind| kind.ends_with(" gauge"));
    text.split("# TYPE ").filter(is_gauge).flat_map(all).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use metrics_exporter_prometheus::PrometheusBuilder;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_gauge_is_read_as_it_was_recorded(label in "[a-c \",={}\né]{0,12}", value in -1e9..1e9_f64) {
            let recorder = PrometheusBuilder::new().build_recorder();
            metrics::with_local_recorder(&recorder, || {
                metrics::gauge!("cloudlysis_lag", "view" => label.clone(), "node" => "a").set(value);
                metrics::counter!("cloudlysis_turns_total").increment(3);
            });
            let text = recorder.handle().render();
            let labels = [("view".to_owned(), label), ("node".to_owned(), "a".to_owned())].into();
            prop_assert_eq!(gauges(&text), [Series { name: "lag".into(), labels, value }]);
            prop_assert_eq!(all(&text).len(), 2);
        }

        #[test]
        fn parsing_any_line_gives_a_finite_value_or_nothing(line in "cloudlysis_[a{}=\"\\\\, 1é]{0,20}( NaN| inf| 1)?") {
            prop_assert!(parse(&line).is_none_or(|series| series.value.is_finite()));
        }
    }
}

//! The results of the broker benchmark, as a table.

use serde::Serialize;

#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct Row {
    pub name: String,
    pub unit: &'static str,
    /// The median for the embedded broker.
    pub ours: f64,
    /// The median for the real `nats-server`, if it was measured.
    pub nats_server: Option<f64>,
    /// Above 1, the embedded broker is better; for memory, this means that it needs less.
    pub ratio: Option<f64>,
}

impl Row {
    pub(super) fn new(name: impl Into<String>, unit: &'static str, ours: f64, theirs: Option<f64>) -> Self {
        let less_is_better = unit == "MiB";
        let ratio = theirs.map(|theirs| if less_is_better { theirs / ours } else { ours / theirs });
        Self { name: name.into(), unit, ours, nats_server: theirs, ratio }
    }
}

pub(super) fn median(mut statistics: Vec<f64>) -> f64 {
    statistics.sort_by(f64::total_cmp);
    statistics.get(statistics.len() / 2).copied().unwrap_or_default()
}

pub(super) fn text(rows: &[Row]) -> String {
    let mut lines = vec![format!("{:<44} {:>12} {:>12} {:>7}", "", "cloudlysis", "nats-server", "ratio")];
    for row in rows {
        let number = |value: Option<f64>| value.map_or_else(|| "-".to_owned(), |value| format!("{value:.0}"));
        let ratio = row.ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"));
        let name = format!("{} ({})", row.name, row.unit);
        lines.push(format!(
            "{name:<44} {:>12} {:>12} {ratio:>7}",
            number(Some(row.ours)),
            number(row.nats_server)
        ));
    }
    lines.join("\n")
}

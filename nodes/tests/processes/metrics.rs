//! `/metrics` contains exactly the metrics that `docs/reference/metrics.md` describes.

use crate::world::World;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use std::collections::{BTreeMap, BTreeSet};

/// Metrics that only schedules, webhooks, jobs, backups, mirrors, separate nodes and journals in streams have.
const NOT_IN_THIS_TEST: [&str; 20] = [
    "cloudlysis_backup_age_seconds",
    "cloudlysis_backup_interval_seconds",
    "cloudlysis_gateway_webhooks_total",
    "cloudlysis_jobs_queued",
    "cloudlysis_jobs_waiting_for_slot",
    "cloudlysis_jobs_waiting_for_rate",
    "cloudlysis_journal_append_duration_seconds",
    "cloudlysis_journal_lag_messages",
    "cloudlysis_journal_owner",
    "cloudlysis_journal_standbys",
    "cloudlysis_journal_takeovers_total",
    "cloudlysis_mirror_differs",
    "cloudlysis_schedule_lag_seconds",
    "cloudlysis_schedule_occurrences_total",
    "cloudlysis_sink_lag_seconds",
    "cloudlysis_sink_unfit_rows_total",
    "cloudlysis_sink_writing",
    "cloudlysis_upstream_circuits_open",
    "cloudlysis_upstream_ready",
    "cloudlysis_upstream_retries_total",
];

/// The type and the labels of a metric.
type Shape = (String, BTreeSet<String>);

fn documented() -> BTreeMap<String, Shape> {
    let table = include_str!("../../../docs/reference/metrics.md");
    let row = |line: &str| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let name = cells.get(1)?.strip_prefix('`')?.strip_suffix('`')?.to_owned();
        let labels = cells[3].split(", ").filter(|label| !label.is_empty());
        let labels = labels.map(|label| label.trim_matches('`').to_owned()).collect();
        Some((name, (cells[2].to_owned(), labels)))
    };
    table.lines().filter_map(row).collect()
}

/// Reads the type and the labels of our metrics from text in the Prometheus format.
fn exported(text: &str) -> BTreeMap<String, Shape> {
    let types = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let mut exported: BTreeMap<String, Shape> = types
        .filter(|(name, _)| name.starts_with("cloudlysis_"))
        .map(|(name, kind)| (name.to_owned(), (kind.to_owned(), BTreeSet::new())))
        .collect();
    for sample in text.lines().filter(|line| line.starts_with("cloudlysis_")) {
        let (name, rest) = sample.split_once(['{', ' ']).expect("a sample");
        let parts = ["_bucket", "_sum", "_count"].iter().find_map(|part| name.strip_suffix(part));
        let name = parts.filter(|name| exported.contains_key(*name)).unwrap_or(name);
        let (_, labels) = exported.get_mut(name).unwrap_or_else(|| panic!("{name} has no type"));
        let pairs = rest.split_once('}').map_or("", |(pairs, _)| pairs);
        let keys = pairs.split("\",").filter_map(|pair| Some(pair.split_once("=\"")?.0));
        labels.extend(keys.filter(|key| *key != "le").map(str::to_owned));
    }
    exported
}

pub(crate) async fn the_metrics_match_their_documentation(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    let mut documented = documented();
    let text = eventually("all metrics are exported", async || {
        let (_, text) = shop.get("/metrics").await?;
        let text = text.as_str().expect("text").to_owned();
        let missing: Vec<&String> =
            documented.keys().filter(|name| !text.contains(&format!("# TYPE {name} "))).collect();
        if missing.iter().all(|name| NOT_IN_THIS_TEST.contains(&name.as_str())) {
            Ok(text)
        } else {
            Err(format!("{missing:?}"))
        }
    })
    .await;
    let exported = exported(&text);
    documented.retain(|name, _| exported.contains_key(name));
    assert_eq!(exported, documented);
    assert!(text.contains("# HELP cloudlysis_nats_connected 1 while the broker is connected."), "{text}");
}

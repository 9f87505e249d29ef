//! The counts of `cloudlysis bench cost` are at most 5 % above those in `nodes/benches/costs.jsonl`.
//!
//! The file has the counts of the profile `sim`. `CLOUDLYSIS_WRITE_DOCS=1` writes it; use that on an idle machine.

use crate::world::{World, cloudlysis};
use cloudlysis_testkit::audit::ask;
use cloudlysis_testkit::eventually;
use serde_json::Value;
use std::{env, fs};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/costs.jsonl");
const COUNTS: [&str; 4] = ["allocations", "syncs", "stored_bytes", "appends"];
/// An operation on a cluster takes so long that timers add to the others.
const COUNTS_ON_CLUSTER: [&str; 2] = ["stored_bytes", "appends"];

/// The allowed range, in percent. After a large improvement, the file must follow, or it would guard nothing.
const PERCENT_MAX: u64 = 105;
const PERCENT_MIN: u64 = 85;
/// On an overloaded machine, timers add to nearly every operation. They never subtract, so one good run is enough.
const RUNS_MAX: usize = 5;

fn rows(text: &str) -> Vec<Value> {
    text.lines().map(|line| line.parse().expect("JSON")).collect()
}

fn recorded(on_cluster: bool) -> Vec<Value> {
    let mut rows = rows(&fs::read_to_string(FILE).expect("the file"));
    rows.retain(|row| row["on_cluster"] == on_cluster);
    rows
}

async fn measure(on_cluster: bool) -> Vec<Value> {
    let world = if on_cluster { World::on_cluster().await } else { World::without_broker() };
    let mut arguments = Vec::from(["bench", "cost", "--json"].map(str::to_owned));
    if on_cluster {
        let broker = world.broker().await;
        eventually("the cluster has a leader", async || ask(&broker, "STREAM.NAMES").await).await;
        arguments.push(format!("--cluster={}", world.broker_url()));
    }

    let mut process = cloudlysis("bench", &arguments, world.dir());
    assert!(process.exit().await.success(), "{}", process.log());
    rows(&process.out())
}

/// The counts that are outside their range.
fn changes(measured: &[Value], on_cluster: bool) -> Vec<String> {
    let recorded = recorded(on_cluster);
    assert_eq!(measured.len(), recorded.len(), "{measured:?}");

    let mut changes = Vec::new();
    for (measured, recorded) in measured.iter().zip(&recorded) {
        assert_eq!(measured["operation"], recorded["operation"]);
        for count in if on_cluster { &COUNTS_ON_CLUSTER[..] } else { &COUNTS } {
            let [now, before] = [measured, recorded].map(|row| row[count].as_u64().expect("a count"));
            if !(before * PERCENT_MIN..=before * PERCENT_MAX).contains(&(now * 100)) {
                changes.push(format!("{} has {now} {count}, and had {before}", measured["operation"]));
            }
        }
    }
    changes
}

pub(crate) async fn compare_with_file(on_cluster: bool) {
    if env::var_os("CLOUDLYSIS_WRITE_DOCS").is_some() {
        let mut rows = [measure(on_cluster).await, recorded(!on_cluster)].concat();
        rows.sort_by_key(|row| row["on_cluster"].as_bool());
        return fs::write(FILE, String::from_iter(rows.iter().map(|row| format!("{row}\n"))))
            .expect("written");
    }

    let mut found = Vec::new();
    for _ in 0..RUNS_MAX {
        found = changes(&measure(on_cluster).await, on_cluster);
        if found.is_empty() {
            return;
        }
    }
    panic!("{}\nIf that is intended, run this test alone with CLOUDLYSIS_WRITE_DOCS=1", found.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_operation_has_become_more_expensive() {
    compare_with_file(false).await;
}

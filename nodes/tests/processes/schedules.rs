//! Recurring schedules: each occurrence has one effect, even if the process is killed. Operators pause, trigger and backfill
//! schedules.

use crate::world::{Node, World, cloudlysis};
use cloudlysis_testkit::{eventually, note};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

const KILLS: usize = 3;
/// How many occurrences of each schedule must have their effect between two kills, and after the last kill.
const OCCURRENCES: usize = 3;
/// How long the process is stopped, in milliseconds. Occurrences become due in this time.
const STOPPED_MS: u64 = 2_500;

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    u64::try_from(now.as_millis()).expect("before the end of time")
}

/// The effects of each schedule: the due times of its occurrences in milliseconds, and how many effects each one had.
async fn effects_by_schedule(node: &Node) -> Result<BTreeMap<String, BTreeMap<u64, u64>>, String> {
    let mut effects: BTreeMap<String, BTreeMap<u64, u64>> = BTreeMap::new();
    for (id, row) in node.shop().rows("acme", "beats").await? {
        let (schedule, due_at) = id.split_once(' ').ok_or_else(|| id.clone())?;
        let due = cloudlysis_core::ns_of_rfc3339(due_at).ok_or_else(|| id.clone())? / 1_000_000;
        let times = row["times"].as_u64().ok_or_else(|| row.to_string())?;
        effects.entry(schedule.to_owned()).or_default().insert(due, times);
    }
    Ok(effects)
}

/// Waits for this many new occurrences of both schedules.
async fn wait_for_occurrences(node: &Node, count: usize) {
    let count_of = |effects: &BTreeMap<String, BTreeMap<u64, u64>>| {
        ["beat", "round"].map(|schedule| effects.get(schedule).map_or(0, BTreeMap::len))
    };
    let before = count_of(&effects_by_schedule(node).await.unwrap_or_default());
    eventually("new occurrences", async || {
        let now = count_of(&effects_by_schedule(node).await?);
        if now.iter().zip(before).all(|(now, before)| *now >= before + count) {
            Ok(())
        } else {
            Err(format!("{now:?}"))
        }
    })
    .await;
}

/// Runs `cloudlysis schedule …` for a node. Returns the exit code and the output.
async fn schedule(world: &World, node: &Node, arguments: &[&str]) -> (Option<i32>, String) {
    let url = node.url();
    let target = ["--node", &url, "--tenant", "acme"];
    let arguments = ["schedule"].iter().chain(arguments).chain(&target).map(|word| (*word).to_owned());
    let mut process = cloudlysis("schedule", &arguments.collect::<Vec<_>>(), world.dir());
    let code = process.exit().await.code();
    (code, process.out() + &process.log())
}

pub(crate) async fn every_occurrence_has_one_effect_despite_kills(world: World) {
    let app = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/2fb01c52/examples/beacon");
    let mut node = world.dev_of(&app, "data").await;
    for _ in 0..KILLS {
        wait_for_occurrences(&node, OCCURRENCES).await;
        node.kill();
        let killed_at = now_ms();
        eventually("occurrences become due", async || {
            if now_ms() >= killed_at + STOPPED_MS { Ok(()) } else { Err("not yet".to_owned()) }
        })
        .await;
        node.restart().await;
        node.ready().await;
    }
    wait_for_occurrences(&node, OCCURRENCES).await;

    let effects = effects_by_schedule(&node).await.expect("a view");
    for (schedule_name, period_ms) in [("beat", 1_000), ("round", 2_000)] {
        let occurrences = &effects[schedule_name];
        let due: Vec<u64> = occurrences.keys().copied().collect();
        let gaps: Vec<&[u64]> = due.windows(2).filter(|pair| pair[1] - pair[0] != period_ms).collect();
        note(&format!("{schedule_name}: {} occurrences, {KILLS} kills", occurrences.len()));
        assert!(gaps.is_empty(), "{schedule_name}: missed between {gaps:?}");
        assert!(
            occurrences.values().all(|times| *times == 1),
            "{schedule_name}: more than once: {occurrences:?}"
        );
    }

    let (code, output) = schedule(&world, &node, &["show", "beats", "--json"]).await;
    let shown: Value = serde_json::from_str(&output).unwrap_or_default();
    assert_eq!(
        (code, &shown["when"], &shown["counts"]["missed"]),
        (Some(0), &"every 1s".into(), &0.into()),
        "{output}"
    );
    let (code, output) = schedule(&world, &node, &["ls"]).await;
    assert!(code == Some(0) && output.contains("beats") && output.contains("rounds"), "{output}");
    let (code, output) = schedule(&world, &node, &["show", "beets"]).await;
    assert_eq!(code, Some(3), "{output}");
}

/// Shows the schedule `beats`.
async fn show_beats(world: &World, node: &Node) -> Value {
    let (code, output) = schedule(world, node, &["show", "beats", "--json"]).await;
    assert_eq!(code, Some(0), "{output}");
    serde_json::from_str(&output).expect("JSON")
}

pub(crate) async fn an_operator_pauses_triggers_and_backfills_a_schedule(world: World) {
    let app = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/2fb01c52/examples/beacon");
    let mut node = world.dev_of(&app, "data").await;
    wait_for_occurrences(&node, OCCURRENCES).await;
    let (code, output) = schedule(&world, &node, &["pause", "beats", "--reason", "a bad deploy"]).await;
    assert!(code == Some(0) && output.contains("is paused"), "{output}");
    node.kill();
    node.restart().await;
    node.ready().await;
    let before = show_beats(&world, &node).await;
    assert_eq!(before["paused"]["reason"], "a bad deploy");
    let trigger = ["trigger", "beats", "--reason", "to see", "--id", "once"];
    let (code, first) = schedule(&world, &node, &trigger).await;
    let (_, repeated) = schedule(&world, &node, &trigger).await;
    assert!(
        code == Some(0) && first.contains("fired w-") && repeated.contains("already"),
        "{first}{repeated}"
    );
    let waiting_since = now_ms();
    eventually("occurrences become due", async || {
        if now_ms() >= waiting_since + STOPPED_MS { Ok(()) } else { Err("not yet".to_owned()) }
    })
    .await;
    let paused = show_beats(&world, &node).await;
    assert_eq!(paused["counts"]["fired"], before["counts"]["fired"], "INV-CRON-6");
    assert_eq!(paused["counts"]["triggered"], 1, "INV-CRON-7");

    let last = paused["fired"]["due_at"].as_str().expect("a time").to_owned();
    let fill = ["backfill", "beats", "--from", &last, "--to", &last, "--reason", "lost", "--id", "fill"];
    let (code, output) = schedule(&world, &node, &fill).await;
    assert!(
        code == Some(0) && output.contains("fires 1 past occurrence(s) after `schedule resume`"),
        "{output}"
    );
    let (code, output) = schedule(&world, &node, &["resume", "beats"]).await;
    assert!(code == Some(0) && output.contains("were due during the pause"), "{output}");
    let last_ms = cloudlysis_core::ns_of_rfc3339(&last).expect("a time") / 1_000_000;
    eventually("the backfilled occurrence has its effect", async || {
        match effects_by_schedule(&node).await?["beat"].get(&last_ms) {
            Some(2) => Ok(()),
            times => Err(format!("{times:?}")),
        }
    })
    .await;
    wait_for_occurrences(&node, OCCURRENCES).await;
    let occurrences = &effects_by_schedule(&node).await.expect("a view")["beat"];
    let on_full_seconds: Vec<u64> = occurrences.keys().copied().filter(|due| due % 1_000 == 0).collect();
    let gaps: Vec<&[u64]> = on_full_seconds.windows(2).filter(|pair| pair[1] - pair[0] != 1_000).collect();
    assert!(gaps.is_empty(), "occurrences of the pause are missing: {gaps:?}");
    let (code, output) =
        schedule(&world, &node, &["backfill", "beats", "--from", "soon", "--to", &last, "--reason", "x"])
            .await;
    assert!(code == Some(2) && output.contains("`from`"), "{output}");
    let (code, output) = schedule(&world, &node, &["pause", "beets", "--reason", "x"]).await;
    assert_eq!(code, Some(3), "{output}");
}

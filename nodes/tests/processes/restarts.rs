//! Compensated sagas are restarted, and old events are replayed for a saga that is new.

use crate::timers::{ALARM, saga};
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::Value;
use std::collections::BTreeSet;

async fn checkout(world: &World, node: &Node) -> Result<Value, String> {
    let (code, output) = saga(world, node, &["show", "checkout", "o-1"]).await;
    if code == Some(0) {
        serde_json::from_str(&output).map_err(|error| error.to_string())
    } else {
        Err(output)
    }
}

async fn compensated_checkout(world: &World, node: &Node, restarts: u64) -> Value {
    eventually("the checkout is compensated", async || {
        let instance = checkout(world, node).await?;
        let is_compensated = instance["status"] == "compensated" && instance["restarts"] == restarts;
        if is_compensated { Ok(instance) } else { Err(instance.to_string()) }
    })
    .await
}

fn work_items(instance: &Value, field: &str) -> Vec<String> {
    let work_items = instance["works"].as_array().into_iter().flatten();
    work_items.filter_map(|work| work[field].as_str().map(str::to_owned)).collect()
}

/// Replays the old events for the saga `alarm` and returns the report.
async fn replay_events(world: &World, node: &Node, extra: &[&str]) -> Value {
    let replay = ["replay", "alarm", "--from-seq", "1", "--reason", "it is new", "--json"];
    let (code, output) = saga(world, node, &[&replay[..], extra].concat()).await;
    assert_eq!(code, Some(0), "{output}");
    let response = output.lines().rfind(|line| line.starts_with('{')).unwrap_or_default();
    serde_json::from_str(response).expect("JSON")
}

pub(crate) async fn old_events_can_be_replayed_for_a_new_saga(world: World) {
    let mut old = world.dev("data").await;
    let shop = old.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 900)).await;
    for order in 0..60 {
        shop.accepted(&Command::place("acme", &format!("o-{order}"))).await;
    }
    for order in 0..60 {
        shop.order_becomes("acme", &format!("o-{order}"), "shipped").await;
    }
    old.terminate();
    assert_eq!(old.exit().await.code(), Some(0), "{}", old.log());

    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let mut node = world.dev_of(&app, "data").await;
    // The first line is the header.
    let alarms = async |node: &Node| {
        let (_, table) = saga(&world, node, &["ls", "--saga", "alarm"]).await;
        table.lines().count().saturating_sub(1)
    };
    assert_eq!(alarms(&node).await, 0, "old events are not replayed automatically");
    let dry_run = replay_events(&world, &node, &["--dry-run"]).await;
    let more_than_a_page = dry_run["messages"].as_u64().is_some_and(|messages| messages > 100);
    assert!(more_than_a_page && dry_run["begun"] == 60, "{dry_run}");
    assert_eq!(alarms(&node).await, 0, "a dry run changes nothing");
    let first_part = replay_events(&world, &node, &["--to-seq", "40"]).await;
    assert!(first_part["begun"].as_u64().is_some_and(|count| count > 0 && count < 60), "{first_part}");
    node.kill();
    node.restart().await;
    node.ready().await;
    let second_part = replay_events(&world, &node, &[]).await;
    let sum = |field: &str| {
        first_part[field].as_u64().unwrap_or_default() + second_part[field].as_u64().unwrap_or_default()
    };
    assert_eq!(
        (sum("begun"), &second_part["known"]),
        (60, &first_part["begun"]),
        "{first_part}, {second_part}"
    );
    assert_eq!(alarms(&node).await, 60);
    let repeated = replay_events(&world, &node, &[]).await;
    assert_eq!((&repeated["begun"], &repeated["known"]), (&Value::from(0), &Value::from(60)), "{repeated}");
    for (arguments, code) in [
        (&["replay", "nobody", "--from-seq", "1", "--reason", "why not"][..], 3),
        (&["replay", "alarm", "--from-seq", "1", "--reason", " "], 2),
        (&["replay", "alarm", "--reason", "from where"], 2),
    ] {
        let (exit, output) = saga(&world, &node, arguments).await;
        assert_eq!(exit, Some(code), "{arguments:?}: {output}");
    }
}

pub(crate) async fn a_compensated_saga_can_be_restarted(world: World) {
    let app = world.application_with(&[]);
    let mut node = world.dev_of(&app, "data").await;
    let shop = node.shop();
    shop.accepted(&Command::place("acme", "o-1")).await;
    let failed = compensated_checkout(&world, &node, 0).await;
    assert_eq!(work_items(&failed, "name"), ["reserve", "reject"], "there is no tea in stock: {failed}");

    let restart = ["restart", "checkout", "o-1", "--reason", "there is tea again", "--restarts", "0"];
    let (code, output) = saga(&world, &node, &[&restart[..], &["--dry-run"]].concat()).await;
    assert_eq!(code, Some(0), "{output}");
    assert!(output.contains("compensated; a restart would first request reserve"), "{output}");
    assert_eq!(checkout(&world, &node).await.as_ref(), Ok(&failed), "a dry run changes nothing");

    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    let (code, output) = saga(&world, &node, &restart).await;
    assert!(code == Some(0) && output.contains("running again and requests reserve"), "{output}");
    node.kill();
    node.restart().await;
    node.ready().await;
    // The first checkout rejected the order, so the new charge is refunded.
    let restarted = compensated_checkout(&world, &node, 1).await;
    let names = work_items(&restarted, "name");
    let expected = ["reserve", "charge", "confirm"];
    assert!(
        names.starts_with(&expected.map(str::to_owned)) && names.contains(&"refund".to_owned()),
        "{restarted}"
    );
    let before: BTreeSet<String> = work_items(&failed, "id").into_iter().collect();
    let after: BTreeSet<String> = work_items(&restarted, "id").into_iter().collect();
    assert!(before.is_disjoint(&after), "INV-SAGA-9: {before:?}, {after:?}");
    eventually("the stock is released", async || {
        let row = node.shop().row("acme", "stock_level", "tea").await?.unwrap_or_default();
        let is_released = row["on_hand"] == 10 && row["reserved"] == 0;
        if is_released { Ok(()) } else { Err(row.to_string()) }
    })
    .await;
    let (_, ledger) = node.shop().get("/admin/runner/effects").await.expect("a response");
    for effect in ["charge_card", "refund_card"] {
        // The kill may have interrupted the call.
        let done = ["once", "maybe_twice"].map(|verdict| ledger["counts"][effect][verdict].as_u64());
        assert_eq!(done.iter().flatten().sum::<u64>(), 1, "{effect}: {ledger}");
    }

    let (code, output) = saga(&world, &node, &restart).await;
    assert!(
        code == Some(0) && output.contains("compensated (unchanged)"),
        "the instance was already restarted: {output}"
    );
    for (arguments, code) in [
        (&["restart", "checkout", "o-2", "--reason", "why not"][..], 3),
        (&["restart", "checkout", "o-1", "--reason", "why not", "--restarts", "7"], 4),
        (&["restart", "checkout", "o-1", "--reason", " "], 2),
    ] {
        let (exit, output) = saga(&world, &node, arguments).await;
        assert_eq!(exit, Some(code), "{arguments:?}: {output}");
    }
}

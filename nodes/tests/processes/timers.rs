//! Timers and signals of sagas: a timer survives a restart and fires once. Operators pause, resume, cancel and kill
//! instances.

use crate::world::{Node, World};
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::{eventually, note};
use serde_json::{Value, json};

/// A saga whose timer `ring` fires once. It runs until the signal `stop`.
pub(crate) const ALARM: &str = "
saga: alarm
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    set: { rung: 0 }
    timers: [{ name: ring, after: 2s }, { name: patience, after: 24h }]
  ring.fired: { set: { rung: = state.rung + 1, due: = event.due_at } }
  patience.fired: { complete: true }
  signal.stop: { set: { stopped_by: = event.payload.who }, complete: true }
";

/// Runs `cloudlysis saga …` for an instance of the tenant `acme`. Returns the exit code and the output.
pub(crate) async fn saga(world: &World, node: &Node, arguments: &[&str]) -> (Option<i32>, String) {
    node.run_for_acme(world, "saga", arguments).await
}

/// Compares the output of `saga why` with its snapshot. Times differ in each run.
fn assert_why(name: &str, output: &str) {
    let mut text = output.to_owned();
    for word in output.split_whitespace().map(|word| word.trim_end_matches(':')) {
        if cloudlysis_core::Wall::of_rfc3339(word).is_some() {
            text = text.replace(word, "TIME");
        }
    }

    // Two test programs have this module, so the name of the file does not contain that of the program.
    insta::with_settings!({ prepend_module_to_snapshot => false }, {
        insta::allow_duplicates!(insta::assert_snapshot!(name, text));
    });
}

pub(crate) async fn alarm(world: &World, node: &Node) -> Result<Value, String> {
    let (code, output) = saga(world, node, &["show", "alarm", "o-1"]).await;
    if code == Some(0) {
        serde_json::from_str(&output).map_err(|error| error.to_string())
    } else {
        Err(output)
    }
}

pub(crate) async fn a_timer_survives_a_restart_and_a_signal_is_applied_once(world: World) {
    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let mut node = world.dev_of(&app, "data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    let instance = eventually("the timers are set", async || alarm(&world, &node).await).await;
    // On a busy machine, `ring` has already fired. The first timer is then `patience`.
    let first = &instance["timers"][0];
    let timer = &instance["waits_for"][0];
    let expected = json!(["timer", first["name"], first["due"]]);
    assert_eq!(json!([timer["kind"], timer["name"], timer["due"]]), expected, "{instance}");
    node.kill();
    node.restart().await;

    let rung = eventually("the timer fires", async || {
        let instance = alarm(&world, &node).await?;
        if instance["state"]["rung"] == 1 { Ok(instance) } else { Err(instance.to_string()) }
    })
    .await;
    note(&format!("{first}, {}", rung["state"]));
    assert_eq!(rung["timers"].as_array().map(Vec::len), Some(1), "the timer `patience` remains: {rung}");
    let (code, output) = saga(&world, &node, &["why", "alarm", "o-1"]).await;
    assert_eq!(code, Some(0), "{output}");
    assert_why("why_waiting", &output);

    let stop = ["signal", "alarm", "o-1", "stop", "--payload", "{\"who\":\"me\"}", "--id", "s-1"];
    for duplicate in [false, true] {
        let (code, output) = saga(&world, &node, &stop).await;
        let response: Value = serde_json::from_str(&output).unwrap_or_default();
        assert_eq!((code, &response["duplicate"]), (Some(0), &json!(duplicate)), "{output}");
    }
    eventually("the signal is applied", async || {
        let instance = alarm(&world, &node).await?;
        let is_completed = instance["status"] == "completed" && instance["state"]["stopped_by"] == "me";
        let remaining =
            [&instance["timers"], &instance["waits_for"]].map(|list| list.as_array().map(Vec::len));
        if is_completed && remaining == [Some(0), Some(0)] { Ok(()) } else { Err(instance.to_string()) }
    })
    .await;
    let (code, output) = saga(&world, &node, &["ls", "--saga", "alarm"]).await;
    assert!(code == Some(0) && output.contains("o-1") && output.contains("completed"), "{output}");

    for (arguments, code) in [
        (&["show", "alarm", "o-2"][..], 3),
        (&["signal", "alarm", "o-1", "go"], 3),
        (&["signal", "alarm", "o-1", "stop", "--id", "s-2"], 4),
        (&["signal", "alarm", "o-2", "stop"], 3),
        (&["signal", "alarm", "o-1", "stop", "--payload", "{"], 2),
        (&["show", "alrm", "o-1"], 3),
    ] {
        let (exit, output) = saga(&world, &node, arguments).await;
        assert_eq!(exit, Some(code), "{arguments:?}: {output}");
    }
}

pub(crate) async fn a_paused_saga_stores_its_messages_until_it_is_resumed(world: World) {
    // The instance must be paused before its timer fires.
    let patient = ALARM.replace("after: 2s", "after: 20s");
    let app = world.application_with(&[("sagas/alarm.yaml", &patient)]);
    let mut node = world.dev_of(&app, "data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    eventually("the alarm is set", async || alarm(&world, &node).await.map(drop)).await;
    let pause = ["pause", "alarm", "o-1", "--reason", "do not wake the baby"];
    for already in [false, true] {
        let (code, output) = saga(&world, &node, &pause).await;
        assert_eq!((code, output.contains("(unchanged)")), (Some(0), already), "{output}");
    }
    let (code, output) =
        saga(&world, &node, &["signal", "alarm", "o-1", "stop", "--payload", "{\"who\":\"me\"}"]).await;
    assert_eq!(code, Some(0), "{output}");
    // The timer fires and the signal arrives, in any order. Both messages are stored.
    let with_two_messages = async |node: &Node| {
        let instance = alarm(&world, node).await?;
        if instance["paused"]["messages"] == 2 { Ok(instance) } else { Err(instance.to_string()) }
    };
    let instance = eventually("the messages are stored", async || with_two_messages(&node).await).await;
    assert_eq!(
        (&instance["status"], &instance["state"]["rung"]),
        (&json!("running"), &json!(0)),
        "{instance}"
    );
    let (code, output) = saga(&world, &node, &["why", "alarm", "o-1"]).await;
    assert!(code == Some(0) && output.contains("do not wake the baby; 2 message(s)"), "{output}");
    node.kill();
    node.restart().await;
    node.ready().await;
    with_two_messages(&node).await.expect("the messages are still stored after a restart");
    let (code, output) = saga(&world, &node, &["resume", "alarm", "o-1"]).await;
    assert!(code == Some(0) && output.contains("2 waiting message(s) are applied"), "{output}");
    let completed = alarm(&world, &node).await.expect("an instance");
    assert_eq!(
        (&completed["status"], &completed["paused"]),
        (&json!("completed"), &Value::Null),
        "{completed}"
    );
    for (arguments, code) in [
        (&["resume", "alarm", "o-1"][..], 4),
        (&["resume", "alarm", "o-2"], 3),
        (&["pause", "alarm", "o-1", "--reason", ""], 2),
    ] {
        let (exit, output) = saga(&world, &node, arguments).await;
        assert_eq!(exit, Some(code), "{arguments:?}: {output}");
    }
}

pub(crate) async fn a_killed_saga_stays_killed_and_a_cancelled_saga_is_compensated(world: World) {
    let app = world.application_with(&[("sagas/alarm.yaml", ALARM)]);
    let mut node = world.dev_of(&app, "data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    for order in ["o-1", "o-2"] {
        shop.accepted(&Command::place("acme", order)).await;
    }
    eventually("the alarms are set", async || {
        let (_, output) = saga(&world, &node, &["ls", "--saga", "alarm", "--open"]).await;
        if output.lines().count() == 3 { Ok(()) } else { Err(output) }
    })
    .await;
    for already in [false, true] {
        let (code, output) =
            saga(&world, &node, &["kill", "alarm", "o-1", "--reason", "rings at night", "--json"]).await;
        let response: Value = serde_json::from_str(&output).unwrap_or_default();
        assert_eq!((code, &response["status"]), (Some(0), &json!("killed")), "{output}");
        assert_eq!(response["changed"], json!(!already), "{output}");
    }
    let (code, output) = saga(&world, &node, &["cancel", "alarm", "o-2", "--reason", "moved out"]).await;
    assert!(code == Some(0) && output.contains("alarm o-2 is compensated"), "{output}");
    node.kill();
    node.restart().await;
    node.ready().await;
    let (code, output) = saga(&world, &node, &["why", "alarm", "o-1"]).await;
    assert_eq!(code, Some(0), "{output}");
    assert_why("why_killed", &output);
    let killed = alarm(&world, &node).await.expect("an instance");
    assert_eq!([&killed["timers"], &killed["waits_for"]], [&json!([]), &json!([])], "{killed}");
    for verb in ["pause", "cancel"] {
        let (code, output) = saga(&world, &node, &[verb, "alarm", "o-1", "--reason", "late"]).await;
        assert_eq!(code, Some(4), "{output}");
    }
}

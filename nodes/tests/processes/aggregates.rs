//! Aggregates with missing events, or with events that no manifest defines.

use crate::world::{Node, World, cloudlysis};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};
use std::path::Path;

const EVENTS: &str = PlatformStream::AggregateEvents.name();

async fn stop(mut node: Node) {
    node.terminate();
    node.exit().await;
}

/// Deletes one message of an aggregate, as if the broker had lost it.
async fn delete_event(broker: &JetStreamClient, subject: &str, nth: usize) {
    let mut seq = 0;
    for _ in 0..=nth {
        let ApiResponse::Ok(Some(message)) =
            broker.message(EVENTS, MessageSelector::NextOn(subject, seq + 1)).await
        else {
            panic!("there is no message {nth} on {subject}");
        };
        seq = message.seq;
    }
    let endpoint = format!("STREAM.MSG.DELETE.{EVENTS}");
    let response = broker.api::<Value>(&endpoint, &json!({ "seq": seq })).await;
    assert!(matches!(&response, ApiResponse::Ok(body) if body["success"] == true), "{response:?}");
}

pub(crate) async fn missing_events_delay_orders_until_the_gap_is_accepted(world: World) {
    let node = world.dev("before").await;
    let shop = node.shop();
    for (nth, qty) in [7, 3, 1].into_iter().enumerate() {
        let delivery = format!("delivery-{nth}");
        shop.accepted(&Command::add_stock("acme", "tea", qty).with_command_id(&delivery)).await;
    }
    stop(node).await;
    delete_event(&world.broker().await, "tenant.acme.aggregate.stock.tea", 1).await;

    // The new data directory is empty, so the state is built only from the stream.
    let mut node = world.start_dev("after", &["--adopt"]).await;
    node.ready().await;
    let shop = node.shop();
    let response = shop.command(&Command::add_stock("acme", "tea", 5).with_command_id("delivery-3")).await;
    assert_eq!((response.status, response.problem()), (500, "aggregate_unreadable"), "{response:?}");
    assert!(
        response.body["detail"].as_str().is_some_and(|detail| detail.contains("accept-gap")),
        "{response:?}"
    );
    shop.accepted(&Command::place("acme", "o-1")).await;
    eventually("the saga retries its command for the tea", async || {
        let commands = shop.metric("cloudlysis_commands_unreadable_total").await?;
        if commands >= 3.0 { Ok(()) } else { Err(format!("{commands} commands")) }
    })
    .await;
    let order = shop.row("acme", "order_summary", "o-1").await.expect("a query").expect("a row");
    assert_eq!(order["status"], "placed", "an unreadable aggregate is not a refusal: {order}");
    assert!(node.log().contains("an aggregate cannot be read"), "{}", node.log());

    let (code, output) = node.run_for_acme(&world, "aggregate", &["show", "stock", "tea"]).await;
    assert!(code == Some(1) && output.contains("does not contain all events: sequence 3"), "{output}");
    assert_eq!(node.run_for_acme(&world, "aggregate", &["show", "stock", ""]).await.0, Some(2));

    let accept = ["accept-gap", "stock", "tea", "--reason", "the disk of n2"];
    let (code, output) = node.run_for_acme(&world, "aggregate", &accept).await;
    assert_eq!((code, output.trim()), (Some(0), "stock tea continues without the missing events"));
    let (code, output) = node.run_for_acme(&world, "aggregate", &accept).await;
    assert!(code == Some(0) && output.contains("already accepted"), "{output}");
    eventually("the order is shipped", async || {
        let row = shop.row("acme", "order_summary", "o-1").await?.unwrap_or_default();
        if row["status"] == "shipped" { Ok(()) } else { Err(row.to_string()) }
    })
    .await;
    eventually("the view continues too", async || {
        let row = shop.row("acme", "stock_level", "tea").await?;
        let expected = json!({ "on_hand": 6, "reserved": 0, "sold": 2 });
        if row.as_ref() == Some(&expected) { Ok(()) } else { Err(format!("{row:?}")) }
    })
    .await;
}

fn write_manifests(folder: &Path, event_type: &str, events: &str) {
    std::fs::create_dir_all(folder.join("aggregates")).expect("created");
    std::fs::write(folder.join("app.yaml"), "app: bank\n").expect("written");
    let account = format!(
        "aggregate: account\ninitial_state: {{ balance: 0 }}\ncommands:\n  deposit: {{ events: [{{ type: {event_type}, payload: {{ cents: = \
         command.payload.cents }} }}] }}\n  show: [{{ refusal: {{ code: shown, message: = string(state.balance) }} }}]\n\
         events: {{ {events} }}\n"
    );
    std::fs::write(folder.join("aggregates/account.yaml"), account).expect("written");
}

const PAID_IN: &str = "set: { balance: = state.balance + event.payload.cents }";

pub(crate) async fn unknown_events_are_reported_until_a_manifest_renames_them(world: World) {
    let folder = world.data("bank");
    let bank = folder.to_str().expect("a path that is text").to_owned();
    write_manifests(&folder, "deposited", &format!("deposited: {{ {PAID_IN} }}"));
    let command = |name: &'static str, nth: u32| {
        Command::new("acme", "account", "a", name)
            .with(json!({ "cents": 100 }))
            .with_command_id(&format!("{name}-{nth}"))
    };
    let node = world.dev_of(&folder, "data").await;
    node.shop().accepted(&command("deposit", 1)).await;
    stop(node).await;

    write_manifests(&folder, "paid_in", &format!("paid_in: {{ {PAID_IN} }}"));
    let node = world.dev_of(&folder, "data").await;
    eventually("the log names the event", async || {
        let log = node.log();
        let is_reported =
            log.lines().any(|line| line.contains("no manifest defines") && line.contains("deposited"));
        if is_reported { Ok(()) } else { Err(log) }
    })
    .await;
    stop(node).await;
    let validate = async |extra: &[&str]| {
        let url = world.broker_url();
        let arguments = [&["validate", &bank, "--broker", &url][..], extra].concat();
        let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
        let mut process = cloudlysis("validate", &arguments, world.dir());
        (process.exit().await.code(), process.out())
    };
    let (code, output) = validate(&[]).await;
    assert!(
        code == Some(1) && output.contains("account.deposited, for example in aggregate a, tenant acme"),
        "{output}"
    );
    let (code, output) = validate(&["--json"]).await;
    let report: Value = serde_json::from_str(&output).expect("JSON");
    assert_eq!((code, &report["ok"]), (Some(1), &json!(false)), "{report}");
    assert_eq!(report["unknown_events"][0]["event"], "deposited", "{report}");

    write_manifests(&folder, "paid_in", &format!("paid_in: {{ renamed_from: deposited, {PAID_IN} }}"));
    let (code, output) = validate(&[]).await;
    assert!(code == Some(0) && output.contains("checked 1 of 1 sequences"), "{output}");
    let node = world.dev_of(&folder, "data").await;
    node.shop().accepted(&command("deposit", 2)).await;
    let response = node.shop().command(&command("show", 1)).await;
    assert_eq!(response.body["detail"], "200", "{response:?}");
}

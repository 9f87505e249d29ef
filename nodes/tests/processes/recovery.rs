//! The procedures of the operating guide for a lost disk of a runner and for lost messages of a stream. Nobody is charged or
//! refunded twice, and no cancelled order is shipped.

use crate::world::{Fleet, Node, World, cloudlysis};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::ApiResponse;
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::shop::{Command, Shop};
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{eventually, note, seeded_rng};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::watch;

const ORDERS: usize = 60;
const CUSTOMERS: usize = 6;
/// Effects whose services remember idempotency keys. They can be called again.
const IDEMPOTENT_EFFECTS: [&str; 3] = ["charge_card", "refund_card", "ship_parcel"];
const REASON: &str = "--reason=the disk of the runner was lost";

/// Runs `cloudlysis …` for all tenants of a node. Returns the exit code and the output.
async fn run_command(world: &World, node: &Node, arguments: &[&str]) -> (Option<i32>, String) {
    let url = node.url();
    let arguments = [arguments, &["--node", &url]].concat();
    let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
    let mut process = cloudlysis("operator", &arguments, world.dir());
    let code = process.exit().await.code();
    (code, process.out() + &process.log())
}

/// Lists the effects that need manual action.
async fn needing_attention(world: &World, node: &Node) -> Vec<Value> {
    let (code, output) = run_command(world, node, &["effect", "ls", "--stage", "parked", "--json"]).await;
    assert_eq!(code, Some(0), "{output}");
    output.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

/// The commands that were on their way when the runner was killed are not in the stream.
async fn has_held_commands(world: &World, node: &Node) -> bool {
    let (code, output) = run_command(world, node, &["saga", "ls", "--cause", "recovery", "--json"]).await;
    assert_eq!(code, Some(0), "{output}");
    !output.is_empty()
}

/// Does what the guide says: retries effects whose services remember idempotency keys, and settles the others by hand.
async fn decide(world: &World, node: &Node) {
    if has_held_commands(world, node).await {
        let (code, output) =
            run_command(world, node, &["batch", "resume", "--cause", "recovery", "--all-tenants", REASON])
                .await;
        assert_eq!(code, Some(0), "{output}");
    }

    for effect in IDEMPOTENT_EFFECTS {
        let (code, output) =
            run_command(world, node, &["effect", "retry", "--parked", "--effect", effect, REASON]).await;
        assert_eq!(code, Some(0), "{output}");
    }
    for effect in
        needing_attention(world, node).await.iter().filter(|effect| effect["effect"] == "send_receipt")
    {
        let text = |field: &str| effect[field].as_str().expect("text");
        let settle =
            ["effect", "settle", text("command_id"), "succeeded", "--tenant", text("tenant_id"), REASON];
        let (code, output) = run_command(world, node, &settle).await;
        assert_eq!(code, Some(0), "{output}");
    }
}

fn half_of(all: &Workload, first: bool) -> Workload {
    let (before, after) = all.orders.split_at(ORDERS / 2);
    Workload { orders: if first { before } else { after }.to_vec(), added: BTreeMap::new() }
}

pub(crate) async fn a_runner_that_lost_its_disk_repeats_nothing(world: World) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let (before, after) = (half_of(&workload, true), half_of(&workload, false));
    let fleet = Fleet::start(&world).await;
    let mut runner = fleet.runner(&world, &[]).await;
    let shop = fleet.gateway.shop();
    workload.add_stock_for_all(&shop).await;

    // The runner is killed while orders are in progress. After that, the services still carry out the calls in flight.
    let (placed, mut placed_count) = watch::channel(0);
    let killing = async {
        placed_count.wait_for(|placed| *placed >= ORDERS / 3).await.expect("orders are being placed");
        world.services.pause();
        runner.shop().effect_in_flight().await;
        runner.kill();
        world.services.resume();
    };
    tokio::join!(before.place(&shop, CUSTOMERS, &placed), killing);
    std::fs::remove_dir_all(world.data("data").join("runner")).expect("the runner had a folder");
    after.place(&shop, CUSTOMERS, &watch::channel(0).0).await;

    let runner = fleet.runner(&world, &["--adopt"]).await;
    new_orders_are_shipped(&shop, &after).await;
    let waiting = needing_attention(&world, &runner).await;
    let waiting_orders: BTreeSet<String> =
        waiting.iter().map(|effect| effect["saga"]["correlation"].to_string()).collect();
    assert!(
        !waiting.is_empty() && waiting_orders.len() < ORDERS / 2,
        "finished orders need no manual action: {waiting:?}"
    );
    for effect in &waiting {
        let reason = effect["reason"].as_str().unwrap_or_default();
        assert!(reason.contains("may have been called before the disk was lost"), "{effect}");
    }

    let (views, sagas) = (fleet.projection.shop(), runner.shop());
    let nodes = [("projection", &views), ("runner", &sagas)];
    let mut rounds = 0;
    let final_state = loop {
        decide(&world, &runner).await;
        rounds += 1;
        let final_state =
            FinalState::read(world.services.client(), &world.broker().await, &shop, &nodes).await;
        if needing_attention(&world, &runner).await.is_empty() && !has_held_commands(&world, &runner).await {
            break final_state;
        }
        assert!(rounds < 12, "there are always new effects that are parked");
    };
    note(&format!(
        "{} effects of {} orders waited, {rounds} rounds; {final_state}",
        waiting.len(),
        waiting_orders.len()
    ));
    final_state.assert_consistent(&workload);
    let (_, audit) = run_command(&world, &runner, &["audit", "effects", "--json"]).await;
    let audit: Value = serde_json::from_str(&audit).expect("JSON");
    let counts = audit["counts"].as_object().expect("by effect").values();
    let ambiguous: u64 = counts
        .flat_map(|verdicts| [&verdicts["maybe_twice"], &verdicts["maybe"], &verdicts["by_hand"]])
        .filter_map(Value::as_u64)
        .sum();
    assert!(ambiguous >= waiting.len() as u64, "effects that were decided by hand are never `once`: {audit}");
}

/// Orders that were placed after the loss are shipped while other orders need manual action.
async fn new_orders_are_shipped(shop: &Shop, orders: &Workload) {
    for order in orders.orders.iter().filter(|order| order.must_ship()) {
        eventually("a new order is shipped", async || {
            let row = shop.row(order.tenant, "order_summary", &order.id).await?.unwrap_or_default();
            if row["status"] == "shipped" { Ok(()) } else { Err(format!("{order:?}: {row}")) }
        })
        .await;
    }
}

pub(crate) async fn a_halted_node_lists_what_lost_events_had_caused(world: World) {
    let mut node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    // The last event of the order changes its stock from reserved to sold.
    eventually("the stock is sold", async || {
        let row = shop.row("acme", "stock_level", "tea").await?.unwrap_or_default();
        if row["sold"].as_u64() > Some(0) { Ok(()) } else { Err(row.to_string()) }
    })
    .await;
    let broker = world.broker().await;
    let info: Value = match broker.api("STREAM.INFO.AGGREGATE_EVENTS", &Value::Null).await {
        ApiResponse::Ok(info) => info,
        ApiResponse::Error(error) => panic!("{error:?}"),
        ApiResponse::NoResponse => panic!("no response"),
    };
    let last = info["state"]["last_seq"].as_u64().expect("a sequence");
    let delete = format!("STREAM.MSG.DELETE.{}", PlatformStream::AggregateEvents);
    let deleted: ApiResponse<Value> = broker.api(&delete, &json!({ "seq": last })).await;
    assert!(matches!(deleted, ApiResponse::Ok(_)), "{deleted:?}");
    eventually("the runner stops", async || {
        let (_, ready) = shop.get("/ready").await?;
        if ready.to_string().contains("runner: halted") { Ok(()) } else { Err(ready.to_string()) }
    })
    .await;

    let (code, output) = run_command(&world, &node, &["audit", "lost", "--from-seq", "1", "--json"]).await;
    assert_eq!(code, Some(0), "{output}");
    let listed: Value =
        serde_json::from_str(output.lines().next().unwrap_or_default()).expect("a line of JSON");
    assert_eq!((&listed["saga"], &listed["correlation"]), (&json!("checkout"), &json!("o-1")), "{listed}");
    let work_items = listed["work"].as_array().expect("the work items");
    let charge = work_items.iter().find(|item| item["name"] == "charge").expect("it charged");
    assert_eq!((&charge["effect"], &charge["verdict"]), (&json!("charge_card"), &json!("once")), "{listed}");
    let beyond = (last + 1).to_string();
    let (code, output) = run_command(&world, &node, &["audit", "lost", "--from-seq", &beyond]).await;
    assert_eq!((code, output.as_str()), (Some(0), ""));

    // The guide says: aggregates and views are built again, and the runner keeps its ledger.
    node.terminate();
    node.exit().await;
    for folder in ["aggregate", "projection"] {
        std::fs::remove_dir_all(world.data("data").join(folder)).expect("a node's folder");
    }
    let mut node = world.start_dev("data", &["--adopt"]).await;
    node.ready().await;
    let shop = node.shop();
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    let charges = world.services.operations().await;
    let charges: Vec<_> =
        charges.iter().filter(|operation| operation.kind == "charge").map(|charge| charge.requests).collect();
    assert_eq!(charges, [1, 1], "each order is charged once");
}

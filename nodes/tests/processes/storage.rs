//! Stores and streams over a long time: compression, free space, limits, and the cache of aggregates.

use crate::backup::run;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Fleet, Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};

/// More than the runner waits for before it compresses them.
const ORDERS: usize = 40;

async fn histories(world: &World, node: &Node) -> String {
    let (code, output) =
        run(world, &["saga", "export", "checkout", "--tenant", "acme", "--node", &node.url()]).await;
    assert_eq!(code, 0, "{output}");
    output
}

/// Waits until a node has passed a mark.
async fn marked(node: &Node, mark: &str) {
    eventually(mark, async || {
        let (_, metrics) = node.shop().get("/metrics").await?;
        let mut lines = metrics.as_str().unwrap_or_default().lines();
        lines.any(|line| line.contains(mark) && !line.ends_with(" 0")).then_some(()).ok_or_else(String::new)
    })
    .await;
}

pub(crate) async fn finished_sagas_are_compressed_and_survive_a_kill_and_the_store_verbs(world: World) {
    let mut node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 1_000)).await;
    for order in (0..ORDERS).map(|number| format!("o-{number}")) {
        shop.accepted(&Command::place("acme", &order)).await;
        shop.order_becomes("acme", &order, "shipped").await;
    }
    marked(&node, "instance_compressed").await;
    let before = eventually("all sagas have finished", async || {
        let histories = histories(&world, &node).await;
        if histories.matches(r#""status":"completed""#).count() == ORDERS {
            Ok(histories)
        } else {
            Err(histories)
        }
    })
    .await;

    let data = world.data("data").display().to_string();
    let (code, output) = run(&world, &["store", "compact", "--data", &data]).await;
    assert!(code == 4 && output.contains("is in use by process"), "{output}");

    for verb in ["compact", "downgrade"] {
        node.kill();
        let (code, output) = run(&world, &["store", verb, "--json", "--data", &data]).await;
        assert_eq!((code, output.matches(r#""store":"#).count()), (0, 3), "{output}");

        node.restart().await;
        node.ready().await;
        assert_eq!(histories(&world, &node).await, before);
    }

    let (_, output) = run(&world, &["doctor", "--stores", "--json", "--node", &node.url()]).await;
    assert!(output.contains("runner store of dev") && !output.contains(r#""check":"stores""#), "{output}");
    assert_eq!(run(&world, &["store", "compact", "--data", "."]).await.0, 2);
}

pub(crate) async fn the_limit_of_a_stream_is_raised_while_nodes_run(world: World) {
    let fleet = Fleet::start(&world).await;
    let broker = world.broker_url();
    let stream = async |arguments: &[&str]| {
        run(&world, &[&["stream"], arguments, &["--json", "--broker", &broker]].concat()).await
    };
    let first =
        |output: &str| serde_json::from_str::<Value>(output.lines().next().expect("a line")).expect("JSON");

    let (_, listed) = stream(&["ls"]).await;
    assert_eq!(
        (&first(&listed)["max_bytes"], &first(&listed)["compressed"]),
        (&json!(1 << 30), &json!(true))
    );

    let (_, updated) = stream(&["update", "AGGREGATE_EVENTS", "--no-compress"]).await;
    assert_eq!(first(&updated)["compressed"], false);

    let (code, updated) = stream(&["update", "AGGREGATE_EVENTS", "--max-gib", "2", "--compress"]).await;
    assert_eq!(first(&updated)["compressed"], true);
    assert_eq!((code, &first(&updated)["max_bytes"]), (0, &json!(2_u64 << 30)), "{updated}");
    let (code, refused) = stream(&["update", "AGGREGATE_EVENTS", "--max-gib", "1"]).await;
    assert!(code == 2 && refused.contains("could delete messages"), "{refused}");

    fleet.gateway.shop().accepted(&Command::add_stock("acme", "tea", 1)).await;
}

pub(crate) async fn a_small_cache_forgets_aggregates_but_no_command(world: World) {
    let arguments = [&["--bootstrap", "--set", "cache_mib=1"][..], &STREAM_SIZES].concat();
    let mut aggregate = world.serve("aggregate", "data", &arguments).await;
    aggregate.ready().await;
    let gateway = world.serve_gateway(&["--aggregate", &aggregate.url()]).await;
    let shop = gateway.shop();

    // The longest idempotency key is no valid command id.
    let key = ":".repeat(255);
    let place = |number: usize| {
        let payload = json!({ "sku": "x".repeat(60_000), "qty": 1, "cents": 1 });
        Command::new("acme", "order", &format!("o-{number}"), "place").with(payload).with_command_id(&key)
    };
    for number in 0..30 {
        shop.accepted(&place(number)).await;
    }
    marked(&aggregate, "aggregate_evicted").await;

    for number in 0..30 {
        assert_eq!(shop.accepted(&place(number)).await.body["duplicate"], true);
    }
    assert_eq!(shop.command(&place(0).with_command_id(&":".repeat(256))).await.status, 400);
}

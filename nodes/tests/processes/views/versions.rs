//! `order_summary` changes its definition on two replicas, while orders run and a client reads its writes.

use crate::world::fleet::{Fleet, STREAM_SIZES};
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use std::cell::Cell;
use std::collections::BTreeMap;

async fn until_catching_up(node: &Node, text: &str) {
    eventually(text, async || {
        let (status, body) = node.shop().get("/ready").await?;
        if status == 200 && body["catching_up"].to_string().contains(text) {
            Ok(())
        } else {
            Err(body.to_string())
        }
    })
    .await;
}

pub(super) async fn until_idle(node: &Node) {
    until_catching_up(node, "[]").await;
}

/// Places orders for ever. Each query must have the new order, and no row that is older than before.
async fn order_and_query(shop: &Shop, orders: &Cell<u64>) {
    let (mut seen, mut as_of) = (BTreeMap::new(), None);
    loop {
        let placed = shop.accepted(&Command::place("acme", &format!("o-{}", orders.get()))).await.body;
        // The second position is later if the saga was fast.
        let positions = [placed["position"].as_str().map(str::to_owned), as_of.take()];
        let latest = positions
            .into_iter()
            .flatten()
            .max_by_key(|text| text.split('.').next().map(str::parse::<u64>).and_then(Result::ok));
        let query = format!(
            "sort=-status&limit=1000&count=true&wait_ms=30000&at_least={}",
            latest.expect("a position")
        );
        let page =
            shop.get_as("acme", &format!("/v1/query/order_summary?{query}")).await.expect("a response");
        orders.set(orders.get() + 1);
        assert_eq!((page.status, page.body["count"].as_u64()), (200, Some(orders.get())), "{page:?}");
        for row in page.body["rows"].as_array().expect("rows") {
            assert!(
                seen.insert(row["id"].to_string(), row["seq"].as_u64()).flatten() <= row["seq"].as_u64(),
                "{row}"
            );
        }
        as_of = page.body["as_of"].as_str().map(str::to_owned);
    }
}

pub(crate) async fn queries_go_on_while_versions_change_and_replicas_are_killed(world: World) {
    let (fleet, app, mut replicas) = (Fleet::start(&world).await, world.application_with(&[]), Vec::new());
    for name in ["a", "b-p1"] {
        let mut node = world
            .serve_of(
                &app.to_string_lossy(),
                "projection",
                "data",
                &[&["--replica", name][..], &STREAM_SIZES].concat(),
            )
            .await;
        node.keep_address();
        until_idle(&node).await;
        replicas.push(node);
    }
    let urls = replicas.iter().map(Node::url).collect::<Vec<_>>().join(",");
    let gateway = world.serve_gateway(&["--aggregate", &fleet.aggregate.url(), "--projection", &urls]).await;
    let (_runner, shop, orders) = (fleet.runner(&world, &[]).await, gateway.shop(), Cell::new(0));
    shop.accepted(&Command::add_stock("acme", "tea", 1_000)).await;
    let file = app.join("projections/order_summary.yaml");
    let changed = std::fs::read_to_string(&file)
        .expect("a file")
        .replace("status: placed", "status: placed\n      new: true");
    std::fs::write(file, changed + "promote: manual\n").expect("written");

    let more_orders = async || {
        let wanted = orders.get() + 3;
        eventually("more orders", async || if orders.get() >= wanted { Ok(()) } else { Err(String::new()) })
            .await;
    };
    let versions_are = async |wanted: &[u64]| {
        eventually("each replica answers", async || {
            let mut versions = std::collections::BTreeSet::new();
            for _ in 0..9 {
                versions.extend(shop.get_as("acme", "/v1/query/order_summary?explain=true&limit=1").await?.body["explain"]["version"].as_u64());
            }
            if versions.iter().eq(wanted) { Ok(()) } else { Err(format!("{versions:?}")) }
        })
        .await;
    };
    let view = async |arguments: &[&str]| {
        eventually(arguments[0], async || match gateway.run_for_acme(&world, "view", arguments).await {
            (Some(0), _) => Ok(()),
            (_, output) => Err(output),
        })
        .await;
    };
    let operate = async {
        let (code, output) = gateway.run_for_acme(&world, "view", &["ls"]).await;
        let lists_both = output.contains("projection_a:") && output.contains("projection_b-p1:");
        assert!(code == Some(0) && lists_both, "{output}");
        // `ls` changes nothing: the restart deploys the new manifest.
        let steps = [
            (0, "ls", &[1][..]),
            (1, "ls", &[1]),
            (0, "promote", &[1, 2]),
            (1, "promote", &[2]),
            (0, "rollback", &[1, 2]),
            (1, "rollback", &[1]),
        ];
        for (at, verb, versions) in steps {
            let arguments = [verb, "--target", ["projection_a", "projection_b-p1"][at], "order_summary"];
            view(&arguments[..if verb == "ls" { 3 } else { 4 }]).await;
            more_orders().await;
            replicas[at].kill();
            more_orders().await;
            replicas[at].restart().await;
            until_catching_up(
                &replicas[at],
                if verb == "promote" { "[]" } else { "waits for `view promote`" },
            )
            .await;
            // The other replica is killed next, so the circuit breaker for this one must have closed.
            view(&["ls", "--target", arguments[2]]).await;
            versions_are(versions).await;
        }
    };
    tokio::select! {
        () = order_and_query(&shop, &orders) => {}
        () = operate => {}
    }
}

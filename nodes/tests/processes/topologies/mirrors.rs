//! A second region: views from mirrors, and a failover to mirrors that lag.
//!
//! ```text
//! hub:   o-1 ─ backup ─ o-2 ──────┬─ link is cut ─ o-3 ─ the region is lost
//! edge:  mirrors, a view of o-1, o-2 ─────────────────── promote ─ restore the runner ─ o-4
//! ```

use super::{make_hub, reconfigure, wait_for_reason};
use crate::backup::expect;
use crate::world::{Fleet, World, copy_folder};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_testkit::audit::ask;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};

const EDGE: &str = "jetstream { domain: edge }\n";

async fn ship(shop: &Shop, order: &str) -> serde_json::Value {
    let position = shop.accepted(&Command::place("acme", order)).await.body["position"].take();
    shop.order_becomes("acme", order, "shipped").await;
    position
}

async fn wait_until_mirrored(hub: &World, edge: &World, runner: &Shop) {
    let brokers = [hub.broker().await, edge.broker().await];
    eventually("the mirrors have all messages", async || {
        let busy = runner.metric("cloudlysis_outbox_depth").await?
            + runner.metric("cloudlysis_effects_open").await?;
        let finished = runner.metric("cloudlysis_sagas_finished_total").await?;
        if busy > 0.0 || finished < 2.0 {
            return Err(format!("{finished} sagas have finished"));
        }

        for stream in PlatformStream::ALL {
            let endpoint = format!("STREAM.INFO.{stream}");
            let origin = ask(&brokers[0], &endpoint).await?;
            let mirror = ask(&brokers[1], &endpoint).await?;
            if origin["state"]["last_seq"] != mirror["state"]["last_seq"] {
                return Err(mirror.to_string());
            }
        }
        Ok(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs nats-server"]
async fn a_second_region_reads_mirrors_and_takes_over_although_they_lag() {
    let mut hub = World::on_original_server().await;
    let link = make_hub(&mut hub).await;
    let mut edge = World::on_original_server().await;
    reconfigure(&mut edge, &format!("{EDGE}{link}")).await;
    let at_edge = edge.broker_url();

    let fleet = Fleet::start(&hub).await;
    let mut runner = fleet.runner(&hub, &["--dispatch", "broker"]).await;
    let shop = fleet.gateway.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 100)).await;
    ship(&shop, "o-1").await;
    let backup = hub.data("backup").display().to_string();
    expect(
        &hub,
        &["backup", "--to", &backup, "--node", &runner.url(), "--broker", &hub.broker_url()],
        0,
        "saved",
    )
    .await;

    // The second region serves queries from its mirror.
    expect(
        &edge,
        &["stream", "mirror", "--origin-domain", "hub", "--broker", &at_edge],
        0,
        "AGGREGATE_EVENTS",
    )
    .await;
    let mut projection = edge.serve("projection", "data", &[]).await;
    let queries =
        edge.serve_gateway(&["--projection", &projection.url(), "--aggregate", &fleet.aggregate.url()]).await;
    ship(&shop, "o-2").await;
    queries.shop().order_becomes("acme", "o-2", "shipped").await;
    expect(&edge, &["stream", "promote", "--broker", &at_edge], 4, "still responds").await;

    wait_until_mirrored(&hub, &edge, &runner.shop()).await;
    reconfigure(&mut edge, EDGE).await;
    let lost_position = ship(&shop, "o-3").await;
    runner.kill();
    drop((fleet, queries));
    hub.stop_broker();

    projection.kill();
    expect(&edge, &["stream", "promote", "--broker", &at_edge], 0, "AGGREGATE_EVENTS").await;
    let fleet = Fleet::start(&edge).await;
    let shop = fleet.gateway.shop();

    // A store that has seen the lost events does not continue.
    std::fs::create_dir(edge.data("ahead")).expect("created");
    copy_folder(&hub.data("data"), &edge.data("ahead"));
    let options =
        ["--gateway", &fleet.gateway.url(), "--dispatch", "broker", "--set", "consumer.confirm_ms=10000"];
    let ahead = edge.serve("runner", "ahead", &options).await;
    wait_for_reason(&ahead.shop(), "was already seen").await;
    drop(ahead);

    // The store of the backup does, and calls no service again.
    expect(
        &edge,
        &["restore", "--from", &backup, "--data", &edge.data("data").display().to_string()],
        0,
        "restored",
    )
    .await;
    let _runner = fleet.runner(&edge, &["--dispatch", "broker"]).await;
    ship(&shop, "o-4").await;

    let orders = shop.rows("acme", "order_summary").await.expect("rows");
    assert_eq!(Vec::from_iter(orders.iter().map(|(id, _)| id.as_str())), ["o-1", "o-2", "o-4"]);
    let calls = edge.services.operations().await;
    assert!(calls.iter().all(|call| call.request["order"] == "o-4"), "{calls:?}");

    // The sequence of a lost event now belongs to another one, and a client that still has it is told so.
    let at_least = format!("at_least={}", lost_position.as_str().expect("a position"));
    let stale = shop.page("acme", "order_summary", &at_least).await.expect("a response");
    assert!((400..500).contains(&stale.status), "{stale:?}");
}

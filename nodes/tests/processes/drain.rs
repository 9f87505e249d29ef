//! SIGTERM and `/admin/drain`: a node finishes the work in flight and ends successfully. The next process continues.

use crate::world::{Node, World, cloudlysis};
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{eventually, note, seeded_rng};
use serde_json::{Value, json};
use tokio::sync::watch;

const ORDERS: usize = 40;
const CUSTOMERS: usize = 8;

pub(crate) async fn a_terminated_process_drains_and_the_next_one_continues(world: World) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let mut node = world.dev("data").await;
    let shop = node.shop();
    workload.add_stock_for_all(&shop).await;
    let (placed, mut placed_count) = watch::channel(0);
    let stop = async {
        placed_count.wait_for(|placed| *placed >= ORDERS / 3).await.expect("orders are being placed");
        node.terminate();
        let status = node.exit().await;
        let log = node.log();
        assert!(status.success(), "{status}");
        let drained: Vec<&str> = log.lines().filter(|line| line.contains("drained")).collect();
        assert_eq!(drained.len(), 3, "one report per partition: {drained:?}");
        assert!(drained.iter().all(|line| line.contains("clean=true")), "{drained:?}");
        node.restart().await;
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), stop);
    let final_state = world.final_state(&node).await;
    note(&format!("{repeated} answers repeated; {final_state}"));
    final_state.assert_consistent(&workload);
}

/// Starts the shop and places `o-1`. The call that charges its card stays in flight until the services resume.
async fn dev_with_a_call_in_flight(world: &World) -> Node {
    // On a busy machine, the shop's own timeout could end the call before the drain begins.
    let manifest = include_str!("../../../examples/shop/effects/charge_card.yaml");
    let patient = manifest.replace("timeout_ms: 2000\n", "timeout_ms: 120000\n");
    assert_ne!(manifest, patient);
    let application = world.application_with(&[("effects/charge_card.yaml", &patient)]);
    let node = world.dev_of(&application, "data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    world.services.pause();
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.effect_in_flight().await;
    node
}

pub(crate) async fn a_drain_waits_for_a_call_in_flight(world: World) {
    let mut node = dev_with_a_call_in_flight(&world).await;
    let shop = node.shop();
    node.terminate();
    eventually(
        "the node drains",
        async || {
            if node.log().contains("draining") { Ok(()) } else { Err(node.log()) }
        },
    )
    .await;
    world.services.resume();
    let status = node.exit().await;
    assert!(status.success(), "{status}");
    node.restart().await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    let charges =
        world.services.operations().await.into_iter().filter(|operation| operation.kind == "charge");
    let charges: Vec<_> = charges.map(|charge| (charge.status, charge.requests)).collect();
    assert_eq!(charges, [(201, 1)], "the service was called once, and its response is not lost");
}

/// Runs `cloudlysis node drain`. Returns the exit code and the report.
async fn drain(world: &World, node: &Node, extra: &[&str]) -> (Option<i32>, Value) {
    let url = node.url();
    let arguments = [&["node", "drain", "--json", "--node", &url][..], extra].concat();
    let arguments: Vec<String> = arguments.into_iter().map(str::to_owned).collect();
    let mut process = cloudlysis("node drain", &arguments, world.dir());
    let code = process.exit().await.code();
    (code, serde_json::from_str(process.out().trim()).unwrap_or_else(|_| json!(process.log())))
}

pub(crate) async fn a_drained_process_runs_until_it_is_terminated(world: World) {
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let mut node = world.dev("data").await;
    let shop = node.shop();
    workload.add_stock_for_all(&shop).await;
    let (placed, mut placed_count) = watch::channel(0);
    let stop = async {
        placed_count.wait_for(|placed| *placed >= ORDERS / 3).await.expect("orders are being placed");
        let (code, report) = drain(&world, &node, &[]).await;
        assert_eq!(
            (code, &report["clean"], &report["in_flight"]),
            (Some(0), &json!(true), &json!(0)),
            "{report}"
        );
        let (status, ready) = shop.get("/ready").await.expect("a response");
        assert_eq!(status, 503, "{ready}");
        for name in ["aggregate", "projection", "runner"] {
            let reason = json!(format!("{name}: draining"));
            assert!(ready["reasons"].as_array().is_some_and(|all| all.contains(&reason)), "{ready}");
        }
        assert_eq!(shop.get("/health").await.map(|(status, _)| status), Ok(200), "a drained node is healthy");
        assert_eq!(
            drain(&world, &node, &["--deadline-ms", "1"]).await,
            (Some(0), report),
            "a second drain returns the same report"
        );
        node.terminate();
        let status = node.exit().await;
        assert!(status.success(), "{status}\n{}", node.log());
        node.restart().await;
    };
    let (repeated, ()) = tokio::join!(workload.place(&shop, CUSTOMERS, &placed), stop);
    let final_state = world.final_state(&node).await;
    note(&format!("{repeated} answers repeated; {final_state}"));
    final_state.assert_consistent(&workload);
}

pub(crate) async fn a_drain_ends_at_its_deadline_and_reports_open_work(world: World) {
    let mut node = dev_with_a_call_in_flight(&world).await;
    let shop = node.shop();
    let (code, report) = drain(&world, &node, &["--deadline-ms", "300"]).await;
    let runner = &report["nodes"]["runner"];
    assert_eq!(
        (code, &runner["clean"], &runner["in_flight"]),
        (Some(1), &json!(false), &json!(1)),
        "{report}"
    );
    let refused = shop.post("/admin/drain", json!({ "deadline": 1 }).to_string()).await.expect("a response");
    assert_eq!((refused.status, refused.problem()), (400, "invalid_body"));
    world.services.resume();
    node.kill();
    node.restart().await;
    shop.order_becomes("acme", "o-1", "shipped").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dev_does_not_warn_when_it_stops_its_own_broker() {
    let world = World::without_broker();
    let mut node = world.dev("data").await;
    node.terminate();
    assert!(node.exit().await.success());
    assert!(!node.log().contains("the connection to the broker was lost"), "{}", node.log());
}

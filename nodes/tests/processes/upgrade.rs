//! The procedure of docs/operations/upgrade.md: a running system goes from the last release to this one node by node, and back,
//! with orders in flight all the time.

use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{needs, seeded_rng};
use tokio::sync::watch;

const ORDERS: usize = 270;
const CUSTOMERS: usize = 4;
const CURRENT: &str = env!("CARGO_BIN_EXE_cloudlysis");
const OLD_SHOP: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0763611b/examples/shop");

async fn start(world: &World, program: &str, kind: &str, extra: &[&str]) -> Node {
    let mut arguments = [&["serve", kind, OLD_SHOP, "--listen", "127.0.0.1:0"], extra].concat();
    let data = world.data("data").display().to_string();
    let arguments = if kind == "gateway" {
        arguments.iter().map(|word| (*word).to_owned()).collect()
    } else {
        arguments.extend([&["--data", &data][..], &STREAM_SIZES].concat());
        world.with_addresses(&arguments)
    };
    let mut node = Node::start_program(program, &[], kind, &arguments, world.dir()).await;
    node.keep_address();
    node.ready().await;
    node
}

async fn replace(node: &mut Node, program: &str) {
    node.terminate();
    assert!(node.exit().await.success(), "{}", node.log());

    node.use_program(program);
    node.restart().await;
    node.ready().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release"]
async fn a_running_system_is_upgraded_from_the_last_release_and_goes_back() {
    let old = needs::last_release().display().to_string();
    let world = World::with_broker().await;
    let mut rng = seeded_rng();
    let workload = Workload::random(ORDERS, &mut rng);
    let aggregate = start(&world, &old, "aggregate", &["--bootstrap"]).await;
    let projection = start(&world, &old, "projection", &[]).await;
    let upstreams = ["--aggregate", &aggregate.url(), "--projection", &projection.url()];
    let gateway = start(&world, &old, "gateway", &upstreams).await;
    let runner = start(&world, &old, "runner", &["--gateway", &gateway.url()]).await;
    let (shop, views, sagas) = (gateway.shop(), projection.shop(), runner.shop());
    workload.add_stock_for_all(&shop).await;

    // In the order of an upgrade.
    let mut nodes = [projection, runner, aggregate, gateway];
    let steps =
        [0, 1, 2, 3].map(|at| (at, CURRENT)).into_iter().chain([3, 2, 1, 0].map(|at| (at, old.as_str())));
    let mut batches = workload.orders.chunks(ORDERS / 9);
    let (placed, mut count) = watch::channel(0);
    for ((at, program), orders) in steps.zip(batches.by_ref()) {
        let half = *count.borrow() + orders.len() / 2;
        let step = async {
            count.wait_for(|placed| *placed >= half).await.expect("orders are placed");
            replace(&mut nodes[at], program).await;
        };
        tokio::join!(Workload::place_some(orders, &shop, CUSTOMERS, &placed), step);
    }
    Workload::place_some(batches.next().expect("a last batch"), &shop, CUSTOMERS, &placed).await;

    let nodes = [("projection", &views), ("runner", &sagas)];
    FinalState::read(world.services.client(), &world.broker().await, &shop, &nodes)
        .await
        .assert_consistent(&workload);
}

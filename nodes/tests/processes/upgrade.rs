//! The procedure of docs/operations/upgrade.md: a running system goes from the last release to this one node by node, and back,
//! with orders in flight all the time.

use crate::serve_all::{WITHOUT_DELAY, lines, path, ship};
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World, copy_folder};
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::workload::Workload;
use cloudlysis_testkit::{needs, seeded_rng};
use std::path::Path;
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

/// Starts the last release with all roles, on the copy of the shop in the folder `shop`.
async fn start_with_all_roles(world: &World, verb: &[&str], data: &str, flags: &[&str]) -> Node {
    let own = [&path(world, "shop"), "--listen", "127.0.0.1:0", "--data", &path(world, data)];
    let words = [verb, &own, flags].concat();
    let arguments = Vec::from_iter(words.into_iter().map(str::to_owned).chain(world.services.arguments()));

    let old = needs::last_release().display().to_string();
    let mut node = Node::start_program(&old, &[], data, &arguments, world.dir()).await;
    node.keep_address();
    node.ready().await;
    node
}

/// Upgrades the processes in turn, while the first gets orders. Then their folder is changed, which is the first deployment.
async fn upgrade_under_load(world: &World, nodes: &mut [Node]) {
    let workload = Workload::random(ORDERS / 3, &mut seeded_rng());
    let shops = Vec::from_iter(nodes.iter().map(Node::shop));
    workload.add_stock_for_all(&shops[0]).await;

    let (placed, mut count) = watch::channel(0);
    let batches = workload.orders.chunks(workload.orders.len() / nodes.len());
    for (node, orders) in nodes.iter_mut().zip(batches) {
        let half = *count.borrow() + orders.len() / 2;
        let step = async {
            count.wait_for(|placed| *placed >= half).await.expect("orders are placed");
            replace(node, CURRENT).await;
        };
        tokio::join!(Workload::place_some(orders, &shops[0], CUSTOMERS, &placed), step);
    }

    let mut roles = Vec::new();
    for shop in &shops {
        let (_, info) = shop.get("/info").await.expect("a response");
        assert_eq!(info["application_version"].as_u64().unwrap_or(0), 0, "{info}");

        let is_owner = shop.metric("cloudlysis_effects_open").await.is_ok();
        roles.push(("projection", shop));
        roles.extend(is_owner.then_some(("runner", shop)));
    }
    let broker = if nodes.len() == 1 { nodes[0].broker().await } else { world.broker().await };
    FinalState::read(world.services.client(), &broker, &shops[0], &roles).await.assert_consistent(&workload);

    let view = "projection: placed\non: { order.order_placed: { view_id: event.aggregate_id, project: { view: { seen: true } } } }\n";
    std::fs::write(world.data("shop").join("projections/placed.yaml"), view).expect("written");
    replace(&mut nodes[0], CURRENT).await;
    assert_eq!(lines(world, &nodes[0], &["versions"], 2).await[0]["version"], 1);
    ship(&nodes[nodes.len() - 1], "acme", "last").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release"]
async fn a_running_dev_and_one_machine_with_a_folder_are_upgraded() {
    let of_serve = [&["--set", "built_in.listen=127.0.0.1:0"][..], &STREAM_SIZES].concat();
    for (verb, flags) in
        [(&["dev"][..], &["--broker-listen", "127.0.0.1:0"][..]), (&["serve", "all"], &of_serve)]
    {
        let world = World::without_broker();
        copy_shop(&world);
        let node = start_with_all_roles(&world, verb, "data", flags).await;
        upgrade_under_load(&world, &mut [node]).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the last release"]
async fn three_machines_with_a_folder_are_upgraded() {
    let world = World::with_broker().await;
    copy_shop(&world);

    let broker = ["--broker", &world.broker_url()];
    let flags = [&broker[..], &STREAM_SIZES, &WITHOUT_DELAY].concat();
    let mut nodes = Vec::new();
    for data in ["a", "b", "c"] {
        nodes.push(start_with_all_roles(&world, &["serve", "all"], data, &flags).await);
    }
    upgrade_under_load(&world, &mut nodes).await;
}

fn copy_shop(world: &World) {
    std::fs::create_dir_all(world.data("shop")).expect("created");
    copy_folder(Path::new(OLD_SHOP), &world.data("shop"));
}

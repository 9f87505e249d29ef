//! The scenario in which the shop changes. Each edition has one more saga, which must get all orders from its deployment on.
//!
//! ```text
//! a runner with an earlier folder takes over ─► a deployment for each fault ─► a rollback ─► a view is cut off from the bucket
//! ```
//!
//! No command line waits for the nodes, so each one must find a version by itself.

use crate::faults::{Fault, shuffled};
use crate::node::SHOP;
use crate::shop::{self, ORDERS_PER_ROUND};
use crate::takeovers::wait_for_role;
use crate::world::World;
use crate::{LinkFault, Node};
use cloudlysis_backends::versions::{self, LEASE_OF_ROLES};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_process::application::read_manifests;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::workload::{Order, Workload};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// Each injected fault, with the invariant that must catch it.
pub(crate) const MUTANTS: [(versions::Fault, &str); 4] = [
    (versions::Fault::TakeoverIgnoresJournal, "INV-DEP-1"),
    (versions::Fault::GateIsOpen, "INV-DEP-2"),
    (versions::Fault::PollsOnlyOnDemand, "INV-DEP-3"),
    (versions::Fault::RolesNeverExpire, "INV-DEP-10"),
];

/// Each is made for the owner of the partition.
const FAULTS: [fn(Node) -> Fault; 3] = [
    |owner| Fault::Link((owner, Node::Broker), LinkFault::Held),
    Fault::Crash,
    |_| Fault::Link((Node::Runner, Node::Gateway), LinkFault::Lost),
];
const RUNNERS: [Node; 2] = [Node::Runner, Node::SecondRunner];

/// Panics if the scenario fails.
pub(crate) async fn change_the_shop(world: &World, rng: &mut Rng) {
    let workload = Workload::random((FAULTS.len() + 2) * ORDERS_PER_ROUND, &mut Rng::new(rng.next_u64()));
    let mut rounds = workload.orders.chunks(ORDERS_PER_ROUND);
    let mut next_orders = || rounds.next().expect("orders for each round");

    write_folder(Node::SecondRunner, &edition(0));
    shop::start_shop(world, &workload).await;
    world.start(Node::SecondRunner);
    wait_for_role(world, Node::SecondRunner, "standby").await;
    take_over_with_old_folder(world, next_orders()).await;

    for (version, fault) in (1..).zip(shuffled(FAULTS.into(), rng)) {
        let fault = fault(owner(world).await);
        let orders = next_orders();

        fault.begin(world, rng).await;
        deploy(world, json!({ "files": edition(version) }), version).await;
        shop::customers(world, orders).await;
        fault.end(world);

        saga_has_orders(world, version, orders, "INV-DEP-2").await;
        all_run_version(world, version).await;
    }

    let last = FAULTS.len() + 1;
    tokio::join!(deploy(world, json!({ "version": 1 }), last), shop::customers(world, next_orders()));
    all_run_version(world, last).await;

    refuse_queries_without_bucket(world).await;
    shop::check_final_state(world, owner(world).await, &workload).await;
}

fn files_of_shop() -> BTreeMap<String, String> {
    let files = read_manifests(Path::new(SHOP)).expect("the shop can be read");
    files.into_iter().map(|file| (file.path, file.text)).collect()
}

/// The shop with another definition of its checkout, and with the sagas `since_0` to `since_NUMBER`.
fn edition(number: usize) -> BTreeMap<String, String> {
    let mut files = files_of_shop();
    let checkout = files.get_mut("sagas/checkout.yaml").expect("the checkout");
    *checkout = checkout.replace("charge: null", &format!("charge: null\n      edition: {number}"));

    for since in 0..=number {
        let saga = json!({
            "saga": format!("since_{since}"),
            "correlate": { "order.order_placed": "event.aggregate_id" },
            "starts_on": ["order.order_placed"],
            "on_event": { "order.order_placed": { "complete": true } },
        });
        files.insert(format!("sagas/since_{since}.yaml"), saga.to_string());
    }
    files
}

fn write_folder(node: Node, files: &BTreeMap<String, String>) {
    for (path, text) in files {
        let path = Path::new(&node.own_folder()).join(path);
        fs::create_dir_all(path.parent().expect("a folder")).expect("created");
        fs::write(path, text).expect("written");
    }
}

async fn ask_aggregate(world: &World, path: &str, body: &Value) -> Value {
    let response = world.client(Node::Aggregate).post_with(path, &[], body).await;
    assert_eq!(response.status, 200, "{path}: {response:?}");
    response.body
}

/// As in a rolling update: the second runner brings a new folder, and then the first one takes over with its old folder.
async fn take_over_with_old_folder(world: &World, orders: &[Order]) {
    for [owner, standby] in [RUNNERS, [Node::SecondRunner, Node::Runner]] {
        world.kill(owner);
        wait_for_role(world, standby, "owner").await;
        world.start(owner);
        wait_for_role(world, owner, "standby").await;
    }

    shop::customers(world, orders).await;
    saga_has_orders(world, 0, orders, "INV-DEP-1").await;
}

/// Returns when commands get the new version.
async fn deploy(world: &World, source: Value, version: usize) {
    let app = ask_aggregate(world, "/admin/plan/candidate", &source).await["app"].take();
    let body = json!({ "app": app, "work": { "definitions": {}, "effects": {} } });
    let deployed = ask_aggregate(world, "/admin/deploy", &body).await;
    assert_eq!(deployed["version"], version, "{deployed}");

    for node in [Node::Aggregate, Node::Gateway] {
        runs_version(world, node, version).await;
    }
}

async fn runs_version(world: &World, node: Node, version: usize) {
    eventually(&format!("INV-DEP-3: {node:?} runs version {version}"), async || {
        let (_, info) = world.client(node).get("/info").await?;
        if info["application_version"] == version {
            Ok(())
        } else {
            Err(info["application_version"].to_string())
        }
    })
    .await;
}

async fn all_run_version(world: &World, version: usize) {
    for node in [Node::Projection, Node::Gateway].into_iter().chain(RUNNERS) {
        runs_version(world, node, version).await;
        world.ready(node).await;
    }
}

async fn owner(world: &World) -> Node {
    eventually("a runner is the owner", async || {
        for runner in RUNNERS {
            let info = world.client(runner).get("/info").await;
            if info.is_ok_and(|(_, info)| info["partitions"][0]["role"] == "owner") {
                return Ok(runner);
            }
        }
        Err("both are standbys".to_owned())
    })
    .await
}

async fn saga_has_orders(world: &World, since: usize, orders: &[Order], invariant: &str) {
    for Order { tenant, id, .. } in orders {
        eventually(&format!("{invariant}: the saga since_{since} has the order {id}"), async || {
            let path = format!("/admin/runner/sagas/since_{since}/{id}");
            let response = world.client(owner(world).await).get_as(tenant, &path).await?;
            if response.status == 200 { Ok(()) } else { Err(response.body.to_string()) }
        })
        .await;
    }
}

/// A deployment that it cannot see may have taken a right away.
async fn refuse_queries_without_bucket(world: &World) {
    let query =
        async || world.client(Node::Gateway).page("acme", "stock_level", "").await.expect("a response");
    let fault = Fault::Link((Node::Projection, Node::Broker), LinkFault::Held);
    fault.begin(world, &mut Rng::new(0)).await;

    tokio::time::sleep(LEASE_OF_ROLES / 4).await;
    assert_eq!(query().await.status, 200);
    tokio::time::sleep(LEASE_OF_ROLES).await;
    assert_eq!(query().await.status, 503, "INV-DEP-10");

    fault.end(world);
    shop::wait_until_ready(world).await;
}

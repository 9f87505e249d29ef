//! The scenario with two runners and a journal in a stream. In each round the owner fails in another way, until the standby has
//! taken over. Then it is repaired, and must become the standby.

use crate::faults::{Fault, shuffled};
use crate::shop::{self, ORDERS_PER_ROUND};
use crate::world::World;
use crate::{LinkFault, Node};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::workload::Workload;

const FAULTS: [fn(Node) -> Fault; 4] = [
    Fault::Crash,
    Fault::Stop,
    |owner| Fault::Link((owner, Node::Broker), LinkFault::Lost),
    |owner| Fault::Link((owner, Node::Broker), LinkFault::Held),
];

/// Panics if the scenario fails.
pub(crate) async fn run(world: &World, rng: &mut Rng) {
    let workload = Workload::random(FAULTS.len() * ORDERS_PER_ROUND, &mut Rng::new(rng.next_u64()));
    shop::start_shop(world, &workload).await;

    let mut owner = Node::Runner;
    let mut standby = Node::SecondRunner;
    world.start(standby);
    wait_for_role(world, standby, "standby").await;

    let faults = shuffled(FAULTS.into(), rng);
    for (fault, orders) in faults.into_iter().zip(workload.orders.chunks(ORDERS_PER_ROUND)) {
        let fault = fault(owner);
        let takeover = async {
            fault.begin(world, rng).await;
            wait_for_role(world, standby, "owner").await;
            fault.end(world);
        };
        tokio::join!(takeover, shop::customers(world, orders));

        (owner, standby) = (standby, owner);
        wait_for_role(world, standby, "standby").await;
        shop::wait_until_ready(world).await;
    }

    shop::check_final_state(world, owner, &workload).await;
}

pub(crate) async fn wait_for_role(world: &World, runner: Node, role: &str) {
    eventually(&format!("{runner:?} is the {role}"), async || {
        let (_, info) = world.client(runner).get("/info").await?;
        if info["partitions"][0]["role"] == role { Ok(()) } else { Err(info.to_string()) }
    })
    .await;
    world.ready(runner).await;
}

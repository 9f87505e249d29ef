//! The scenarios, which are the same for both simulators.
//!
//! The shop runs in rounds. In each round customers place and query orders while some faults happen. Then all nodes must
//! become ready again. After the last round, the oracles of the process tests check the final state.

use crate::faults::{Fault, SLOW};
use crate::world::World;
use crate::{LinkFault, Node, half_close};
use clap::ValueEnum;
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_testkit::audit::FinalState;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::workload::{Order, Workload};
use futures_util::future::join_all;
use std::fmt;
use std::process::ExitCode;
use std::time::Duration;
use tokio::sync::watch;

const ORDERS_PER_ROUND: usize = 3;
/// The time between two orders. The last order of a round comes when its faults have begun.
const ORDER_INTERVAL: Duration = Duration::from_millis(200);
const MIXED_ROUNDS: usize = 4;
const MIXED_FAULTS_MAX: u64 = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Scenario {
    /// Several faults of any kind at the same time.
    Mixed,
    /// Each link loses its segments once.
    LostLinks,
    /// Each link is held once.
    HeldLinks,
    /// Each link is slow once.
    SlowLinks,
    /// Each process is killed once.
    Crashes,
    /// Each process gets SIGTERM once, and must exit with code 0.
    Stops,
    /// A subscriber closes its sending side while the broker writes to it.
    HalfClose,
}

impl Scenario {
    /// Panics if the scenario fails.
    pub(crate) async fn run(self, world: &World, seed: u64) {
        let rng = &mut Rng::new(seed).fork(&self.to_string());
        let mut one_by_one = |faults| shuffled(faults, rng).into_iter().map(|fault| vec![fault]).collect();
        let rounds: Vec<Vec<Fault>> = match self {
            Self::Mixed => (0..MIXED_ROUNDS).map(|_| mixed_round(rng)).collect(),
            Self::LostLinks => one_by_one(Fault::of_all_links(LinkFault::Lost)),
            Self::HeldLinks => one_by_one(Fault::of_all_links(LinkFault::Held)),
            Self::SlowLinks => one_by_one(Fault::of_all_links(SLOW)),
            Self::Crashes => one_by_one(Node::ALL.map(Fault::Crash).into()),
            Self::Stops => one_by_one(Node::ALL.map(Fault::Stop).into()),
            Self::HalfClose => {
                return half_close::run(world, rng).await.expect("the subscriber gets all messages");
            }
        };

        let workload = Workload::random(rounds.len() * ORDERS_PER_ROUND, &mut Rng::new(rng.next_u64()));
        Node::ALL.into_iter().for_each(|node| world.start(node));
        wait_until_ready(world).await;
        workload.add_stock_for_all(world.client(Node::Gateway)).await;

        for (round, orders) in rounds.iter().zip(workload.orders.chunks(ORDERS_PER_ROUND)) {
            let faults = round.iter().map(|fault| fault.inject(world, Rng::new(rng.next_u64())));
            let customers =
                (0..).zip(orders).map(|(index, order)| customer(world, order, ORDER_INTERVAL * index));
            let (codes, _) = tokio::join!(join_all(faults), join_all(customers));
            // Together with other faults, a drain may miss its deadline.
            if self == Self::Stops {
                assert!(
                    codes.iter().flatten().all(|code| *code == ExitCode::SUCCESS),
                    "{round:?}: {codes:?}"
                );
            }
            wait_until_ready(world).await;
        }

        let nodes = [("projection", world.client(Node::Projection)), ("runner", world.client(Node::Runner))];
        let broker = Node::Broker.broker().await;
        let state =
            FinalState::read(world.client(Node::Services), &broker, world.client(Node::Gateway), &nodes)
                .await;
        state.assert_consistent(&workload);
        tracing::info!("{state}");
    }
}

/// The name on the command line.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

fn shuffled(mut faults: Vec<Fault>, rng: &mut Rng) -> Vec<Fault> {
    faults.sort_by_cached_key(|_| rng.next_u64());
    faults
}

fn mixed_round(rng: &mut Rng) -> Vec<Fault> {
    let mut faults = shuffled(Fault::of_everything(rng), rng);
    faults.truncate(rng.within(2, MIXED_FAULTS_MAX) as usize);
    faults
}

/// Places an order, and waits until a query shows it.
async fn customer(world: &World, order: &Order, delay: Duration) {
    let shop = world.client(Node::Gateway);
    tokio::time::sleep(delay).await;
    Workload::place_some(std::slice::from_ref(order), shop, 1, &watch::Sender::new(0)).await;
    eventually("a query shows the order", async || {
        shop.row(order.tenant, "order_summary", &order.id).await?.ok_or_else(|| format!("no row: {order:?}"))
    })
    .await;
}

async fn wait_until_ready(world: &World) {
    for node in Node::ALL {
        world.ready(node).await;
    }
    // The readiness of a gateway says nothing about its connections.
    let gateway = world.client(Node::Gateway);
    eventually("a query is answered", async || gateway.row("", "stock_level", "tea").await).await;
}

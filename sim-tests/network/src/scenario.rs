//! The scenarios, which are the same for both simulators.
//!
//! The shop runs in rounds. In each round customers place and query orders while some faults happen. Then all nodes must
//! become ready again. After the last round, the oracles of the process tests check the final state.

use crate::faults::{Fault, SLOW, shuffled};
use crate::node::Journal;
use crate::shop::{ORDERS_PER_ROUND, check_final_state, customers, start_shop, wait_until_ready};
use crate::world::World;
use crate::{LinkFault, Node, deployments, half_close, takeovers};
use clap::ValueEnum;
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_testkit::workload::Workload;
use futures_util::future::join_all;
use std::fmt;
use std::process::ExitCode;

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
    /// The owner of a journal fails in each way, and its standby takes over.
    Takeovers,
    /// Versions are deployed and rolled back, while nodes are late, crash and take over.
    Deployments,
}

impl Scenario {
    pub(crate) fn journal(self) -> Journal {
        if matches!(self, Self::Takeovers | Self::Deployments) { Journal::Stream } else { Journal::Local }
    }

    /// Panics if the scenario fails.
    pub(crate) async fn run(self, world: &World, seed: u64) {
        let rng = &mut Rng::new(seed).fork(&self.to_string());
        let mut one_by_one = |faults| shuffled(faults, rng).into_iter().map(|fault| vec![fault]).collect();
        let rounds: Vec<Vec<Fault>> = match self {
            Self::Mixed => (0..MIXED_ROUNDS).map(|_| mixed_round(rng)).collect(),
            Self::LostLinks => one_by_one(Fault::of_all_links(LinkFault::Lost)),
            Self::HeldLinks => one_by_one(Fault::of_all_links(LinkFault::Held)),
            Self::SlowLinks => one_by_one(Fault::of_all_links(SLOW)),
            Self::Crashes => one_by_one(Node::SHOP.map(Fault::Crash).into()),
            Self::Stops => one_by_one(Node::SHOP.map(Fault::Stop).into()),
            Self::Takeovers => return takeovers::run(world, rng).await,
            Self::Deployments => return deployments::change_the_shop(world, rng).await,
            Self::HalfClose => {
                return half_close::run(world, rng).await.expect("the subscriber gets all messages");
            }
        };

        let workload = Workload::random(rounds.len() * ORDERS_PER_ROUND, &mut Rng::new(rng.next_u64()));
        start_shop(world, &workload).await;

        for (round, orders) in rounds.iter().zip(workload.orders.chunks(ORDERS_PER_ROUND)) {
            let faults = round.iter().map(|fault| fault.inject(world, Rng::new(rng.next_u64())));
            let (codes, ()) = tokio::join!(join_all(faults), customers(world, orders));
            // Together with other faults, a drain may miss its deadline.
            if self == Self::Stops {
                assert!(
                    codes.iter().flatten().all(|code| *code == ExitCode::SUCCESS),
                    "{round:?}: {codes:?}"
                );
            }
            wait_until_ready(world).await;
        }

        check_final_state(world, Node::Runner, &workload).await;
    }
}

/// The name on the command line.
impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

fn mixed_round(rng: &mut Rng) -> Vec<Fault> {
    let mut faults = shuffled(Fault::of_everything(rng), rng);
    faults.truncate(rng.within(2, MIXED_FAULTS_MAX) as usize);
    faults
}

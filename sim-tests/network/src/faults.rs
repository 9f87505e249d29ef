//! The faults of processes and links, and how long they last. Each fault is repaired.
//!
//! Limit: a process or a link has at most one fault at a time.

use crate::world::World;
use crate::{Action, Link, LinkFault, Node, stream};
use cloudlysis_io_sim::rng::Rng;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::sleep;

/// The links that an order uses.
const LINKS: [Link; 7] = [
    (Node::Gateway, Node::Aggregate),
    (Node::Gateway, Node::Projection),
    (Node::Aggregate, Node::Broker),
    (Node::Projection, Node::Broker),
    (Node::Runner, Node::Broker),
    (Node::Runner, Node::Gateway),
    (Node::Runner, Node::Services),
];

pub(crate) const SLOW: LinkFault = LinkFault::Slow(Duration::from_millis(1_500));

/// About the time that an order needs, so that a fault can hit each of its steps.
const DELAY_MS_MAX: u64 = 400;
/// The upper limits for the duration of a fault. Most end before a timeout, but some outlast the pings.
const DURATIONS_MS_MAX: [u64; 6] = [200, 1_000, 1_000, 3_000, 6_000, 25_000];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// SIGKILL, and a restart.
    Crash(Node),
    /// SIGTERM, and a restart after the exit.
    Stop(Node),
    Link(Link, LinkFault),
}

impl Fault {
    pub(crate) fn of_all_links(fault: LinkFault) -> Vec<Self> {
        LINKS.map(|link| Self::Link(link, fault)).into()
    }

    /// A random fault for each process and each link.
    pub(crate) fn of_everything(rng: &mut Rng) -> Vec<Self> {
        let processes = Node::SHOP.map(|node| *rng.pick(&[Self::Crash(node), Self::Stop(node)]));
        let links = LINKS.map(|link| Self::Link(link, *rng.pick(&[LinkFault::Lost, LinkFault::Held, SLOW])));
        [&processes[..], &links].concat()
    }

    /// Causes the fault after a random delay, and repairs it after a random time. Returns the exit code of a stopped process.
    pub(crate) async fn inject(self, world: &World, mut rng: Rng) -> Option<ExitCode> {
        let code = self.begin(world, &mut rng).await;

        let duration_ms_max = *rng.pick(&DURATIONS_MS_MAX);
        sleep(Duration::from_millis(rng.within(duration_ms_max / 4, duration_ms_max))).await;

        self.end(world);
        code
    }

    /// Causes the fault after a random delay. Returns the exit code of a stopped process.
    pub(crate) async fn begin(self, world: &World, rng: &mut Rng) -> Option<ExitCode> {
        sleep(Duration::from_millis(rng.below(DELAY_MS_MAX))).await;
        tracing::info!("fault begins: {self:?}");

        match self {
            Self::Crash(node) => world.kill(node),
            Self::Stop(node) => return world.stop(node).await,
            Self::Link(link, fault) => {
                if fault == LinkFault::Lost {
                    stream::lose_connections(link.0.ip(), link.1.ip());
                }
                world.request(Action::Break(link, fault));
            }
        }
        None
    }

    pub(crate) fn end(self, world: &World) {
        tracing::info!("fault ends: {self:?}");
        match self {
            Self::Crash(node) | Self::Stop(node) => world.start(node),
            Self::Link(link, fault) => world.request(Action::Repair(link, fault)),
        }
    }
}

pub(crate) fn shuffled<T>(mut faults: Vec<T>, rng: &mut Rng) -> Vec<T> {
    faults.sort_by_cached_key(|_| rng.next_u64());
    faults
}

//! The network simulation: the real processes of the example shop run on simulated hosts, on one thread and in simulated
//! time. It tests the async code around the machines: connections, deadlines, reconnects, starts and drains.
//!
//! ```sh
//! sim-tests/network/run                                       # what CI runs
//! sim-tests/network/run madsim --seeds 50                     # every scenario with more seeds
//! sim-tests/network/run turmoil --scenario mixed --seed 3     # one run and its log; RUST_LOG works
//! ```
//!
//! | part | content |
//! |---|---|
//! | `cli` | starts a process for each run, and checks that the same seed gives the same run |
//! | `run`, `system` | one run, and the functions of the C library that it replaces |
//! | `scenario`, `faults`, `half_close`, `takeovers`, `deployments`, `shop` | what happens in a run |
//! | `stream` | connections that can be lost |
//! | `node`, `world` | the processes, and their supervisor |
//! | `cloudlysis-testkit` | the orders and the oracles of the process tests |
//! | `bin/turmoil`, `bin/madsim` | the two [`Simulator`]s: turmoil has the better TCP, madsim runs tasks in random order |
//! | `../tokio` | replaces tokio, and so connects all libraries to the simulator |
//!
//! Limits:
//! - Files are real. A process is killed between two polls, and its destructors run. So no commit is ever interrupted; the
//!   worlds of `sim-tests` and the process tests cover that.
//! - With `--cfg network_simulation`, partitions and the broker are tasks instead of threads, and the readers of a store do
//!   not wait for its writer.
//! - All nodes share their static variables, and therefore their metrics.
//! - No TLS, DNS or TCP keepalive. Linux only.

mod cli;
mod deployments;
mod faults;
mod half_close;
mod node;
mod run;
mod scenario;
mod shop;
mod stream;
mod system;
mod takeovers;
mod world;

pub use cli::main;
pub use node::{CLIENT_IP, Node};
pub use stream::wrap_stream;

use futures_util::future::LocalBoxFuture;
use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use tokio::net::{Accept, TcpStream};

/// The range of the latency of a healthy link.
pub const LATENCY_MIN: Duration = Duration::from_millis(1);
pub const LATENCY_MAX: Duration = Duration::from_millis(15);

/// Creates the main task of a host. The task never ends.
pub type Program = Box<dyn FnOnce() -> LocalBoxFuture<'static, ()> + Send>;

/// The link between two hosts, in both directions.
pub type Link = (Node, Node);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LinkFault {
    /// Segments are dropped and never sent again, as by a firewall that has forgotten a connection. Neither side gets an
    /// error. After the repair, new connections work.
    Lost,
    /// Segments arrive after the repair.
    Held,
    /// Segments need up to this time.
    Slow(Duration),
}

/// What a scenario requests from the simulator.
pub enum Action {
    Start(Node, Program),
    /// Drops all tasks and sockets of the host.
    Kill(Node),
    Break(Link, LinkFault),
    Repair(Link, LinkFault),
}

/// Hosts, links, time and randomness.
pub trait Simulator: 'static {
    const NAME: &str;
    /// Whether a client can close only its sending side of a connection.
    const HAS_HALF_CLOSE: bool;

    fn connect(address: SocketAddr) -> impl Future<Output = io::Result<TcpStream>> + Send;

    fn bind(address: SocketAddr) -> impl Future<Output = io::Result<Accept>> + Send;

    /// Creates a host for each node and one for the client, and performs the actions. The client ends the process.
    fn run(seed: u64, client: Program, actions: Receiver<Action>) -> !;
}

//! The network simulation on madsim. It runs the tasks of all hosts in random order, and replaces the clocks and the random
//! numbers of the C library. One runtime of tokio provides the timers, on madsim's clock.
//!
//! Limits: madsim has one latency for the whole network, so a slow link slows all links. A write never waits. A shutdown
//! does nothing: the peer sees the end when the stream is dropped.

use madsim::net::NetSim;
use madsim::runtime::{Handle, Runtime};
use madsim::task::NodeId;
use network_simulation::{Action, CLIENT_IP, LATENCY_MAX, LATENCY_MIN, LinkFault, Node, Program, Simulator};
use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use tokio::net::{Accept, TcpStream};
use tokio::task::{EXECUTOR, LocalSet};

/// The resolution of tokio's timers.
const STEP: Duration = Duration::from_millis(1);

struct Madsim;

fn main() -> ExitCode {
    network_simulation::main::<Madsim>()
}

fn wrap(stream: madsim::net::TcpStream) -> io::Result<TcpStream> {
    Ok(network_simulation::wrap_stream(stream.local_addr()?, stream.peer_addr()?, stream))
}

impl Simulator for Madsim {
    const NAME: &str = "madsim";
    const HAS_HALF_CLOSE: bool = false;

    async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        wrap(madsim::net::TcpStream::connect(address).await?)
    }

    async fn bind(address: SocketAddr) -> io::Result<Accept> {
        let listener = Arc::new(madsim::net::TcpListener::bind(address).await?);
        Ok(Arc::new(move || {
            let listener = Arc::clone(&listener);
            Box::pin(async move { wrap(listener.accept().await?.0) })
        }))
    }

    fn run(seed: u64, client: Program, actions: Receiver<Action>) -> ! {
        EXECUTOR.get_or_init(|| |task| drop(madsim::task::spawn_local(task)));
        Runtime::with_seed_and_config(seed, madsim::Config::default()).block_on(simulate(client, actions))
    }
}

async fn simulate(client: Program, actions: Receiver<Action>) -> ! {
    let timers = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let local = LocalSet::new();
    // The guards apply to the thread, and so to all tasks of madsim.
    let _guards = (timers.enter(), local.enter());

    let sim = Handle::current();
    let network = NetSim::current();
    let create = |name, ip| sim.create_node().name(name).ip(ip).build().id();
    let hosts = Node::ALL.map(|node| create(node.name(), node.ip()));
    let host = |node: Node| hosts[node as usize];
    let set_latency = |max| network.update_config(|config| config.send_latency = LATENCY_MIN..max);
    set_latency(LATENCY_MAX);
    start(&sim, create("client".to_owned(), CLIENT_IP), client);

    loop {
        madsim::time::sleep(STEP).await;
        // When its task yields, the runtime fires the timers that are due.
        local.block_on(&timers, tokio::task::yield_now());
        for action in actions.try_iter() {
            match action {
                Action::Start(node, program) => start(&sim, host(node), program),
                Action::Kill(node) => sim.kill(host(node)),
                Action::Break(_, LinkFault::Slow(latency)) => set_latency(latency),
                Action::Repair(_, LinkFault::Slow(_)) => set_latency(LATENCY_MAX),
                Action::Break((a, b), LinkFault::Lost | LinkFault::Held) => {
                    network.clog_link(host(a), host(b));
                    network.clog_link(host(b), host(a));
                }
                Action::Repair((a, b), LinkFault::Lost | LinkFault::Held) => {
                    network.unclog_link(host(a), host(b));
                    network.unclog_link(host(b), host(a));
                }
            }
        }
    }
}

fn start(sim: &Handle, host: NodeId, program: Program) {
    sim.restart(host);
    // The future of a program is not `Send`, so only a task of its host can start it.
    sim.get_node(host).expect("a host").spawn(async { drop(madsim::task::spawn_local(program())) });
}

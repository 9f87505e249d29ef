//! The network simulation on turmoil. Each host is a runtime of tokio with a paused clock, and all advance in steps.
//!
//! Limit: the tasks of one host run in tokio's order.

mod system;

use network_simulation::{Action, CLIENT_IP, LATENCY_MAX, LATENCY_MIN, LinkFault, Node, Program, Simulator};
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Duration;
use tokio::net::{Accept, TcpStream};

/// Each step takes real time, and most steps only wait for a timeout.
const STEP: Duration = Duration::from_millis(5);
/// turmoil advances the clock of each new runtime by this time.
const RUNTIME_START: Duration = Duration::from_millis(1);
/// The segments that a connection buffers, and the connections that may wait for a listener.
const TCP_CAPACITY: usize = 256;

struct Turmoil;

fn main() -> ExitCode {
    network_simulation::main::<Turmoil>()
}

fn wrap(stream: turmoil::net::TcpStream) -> io::Result<TcpStream> {
    Ok(network_simulation::wrap_stream(stream.local_addr()?, stream.peer_addr()?, stream))
}

async fn run_host(program: Option<Program>) -> turmoil::Result {
    if let Some(program) = program {
        program().await;
    }
    std::future::pending().await
}

impl Simulator for Turmoil {
    const NAME: &str = "turmoil";
    const HAS_HALF_CLOSE: bool = true;

    async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
        wrap(turmoil::net::TcpStream::connect(address).await?)
    }

    async fn bind(address: SocketAddr) -> io::Result<Accept> {
        let listener = Arc::new(turmoil::net::TcpListener::bind(address).await?);
        Ok(Arc::new(move || {
            let listener = Arc::clone(&listener);
            Box::pin(async move { wrap(listener.accept().await?.0) })
        }))
    }

    fn run(seed: u64, client: Program, actions: Receiver<Action>) -> ! {
        system::set_seed(seed);
        system::set_time(Duration::ZERO);
        let next_program = Cell::new(None);
        let mut sim = turmoil::Builder::new()
            .rng_seed(seed)
            .enable_random_order()
            .tick_duration(STEP)
            .simulation_duration(Duration::MAX)
            .min_message_latency(LATENCY_MIN)
            .max_message_latency(LATENCY_MAX)
            .tcp_capacity(TCP_CAPACITY)
            .build();

        for node in Node::ALL {
            sim.host(node.name(), || run_host(next_program.take()));
            assert_eq!(sim.lookup(node.name()), node.ip());
        }
        sim.client("client", run_host(Some(client)));
        assert_eq!(sim.lookup("client"), CLIENT_IP);

        loop {
            // The system's clock must never be behind that of a host. Otherwise a node wakes up before its deadline, and
            // waits for it in a busy loop.
            system::set_time(sim.elapsed() + RUNTIME_START + STEP);
            sim.step().expect("no host returns an error");
            // The clock of a restarted host begins at the system's time.
            system::set_time(sim.elapsed());

            for action in actions.try_iter() {
                match action {
                    Action::Start(node, program) => {
                        next_program.set(Some(program));
                        sim.bounce(node.ip());
                    }
                    // The host restarts without a program, and refuses connections. After `crash` it would be silent.
                    Action::Kill(node) => sim.bounce(node.ip()),
                    Action::Break((a, b), fault) => match fault {
                        LinkFault::Lost => sim.partition(a.ip(), b.ip()),
                        LinkFault::Held => sim.hold(a.ip(), b.ip()),
                        LinkFault::Slow(latency) => sim.set_link_max_message_latency(a.ip(), b.ip(), latency),
                    },
                    Action::Repair((a, b), fault) => match fault {
                        LinkFault::Lost => sim.repair(a.ip(), b.ip()),
                        LinkFault::Held => sim.release(a.ip(), b.ip()),
                        LinkFault::Slow(_) => sim.set_link_max_message_latency(a.ip(), b.ip(), LATENCY_MAX),
                    },
                }
            }
        }
    }
}

//! One run: a scenario with a seed. It needs a whole process, because libraries keep state in static variables.
//!
//! The last line of the log has a digest of the network traffic. So two runs with the same log sent the same segments at the
//! same times.

use crate::scenario::Scenario;
use crate::world::World;
use crate::{CLIENT_IP, Node, Simulator};
use cloudlysis_process::telemetry::{self, LogFormat};
use rustix::process::{Resource, Rlimit, setrlimit};
use std::cell::RefCell;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::exit;
use std::time::{Duration, Instant, SystemTime};
use tokio::net::{NETWORK, Network};

const SIMULATED_TIME_MAX: Duration = Duration::from_secs(900);
/// Ends a busy loop, in which simulated time stands still. A limit of real time would depend on the load of the machine.
const PROCESSOR_SECONDS_MAX: u64 = 300;
/// Without optimisation, the futures of the nodes need a large stack.
const STACK_BYTES: usize = 16 << 20;

thread_local! {
    static TRAFFIC: RefCell<DefaultHasher> = RefCell::default();
}

/// Exits with code 0 if the scenario passes.
pub(crate) fn run<S: Simulator>(scenario: Scenario, seed: u64) -> ! {
    prepare_process();
    NETWORK.get_or_init(|| Network {
        connect: |address| Box::pin(S::connect(route(address))),
        bind: |address| Box::pin(S::bind((Ipv4Addr::UNSPECIFIED, address.port()).into())),
        observe,
    });

    let (sender, actions) = std::sync::mpsc::channel();
    let client = async move || {
        let world = World::new(sender, scenario.journal());
        let started = Instant::now();
        tokio::time::timeout(SIMULATED_TIME_MAX, scenario.run(&world, seed))
            .await
            .expect("the scenario ends");
        print_summary(started.elapsed());
        exit(0)
    };

    // The keys of hash maps are chosen once per thread. A new thread gets them from the seed.
    let simulate = move || S::run(seed, Box::new(|| Box::pin(client())), actions);
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(simulate).expect("a thread").join().ok();
    exit(1)
}

fn prepare_process() {
    // Tasks and partitions catch panics, but each one must fail the run.
    let print_panic = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print_panic(panic);
        exit(1);
    }));
    // An error means that the limit is already lower.
    let seconds = Some(PROCESSOR_SECONDS_MAX);
    setrlimit(Resource::Cpu, Rlimit { current: seconds, maximum: seconds }).ok();
    cloudlysis_io_nats::install_tls_provider();
    let _ = telemetry::start(LogFormat::Text, None);
    // The recorder calibrates its clock in a busy loop, so it needs real time.
    telemetry::metrics("unknown").expect("no other recorder");
}

/// Translates the address of a process to that of its simulated host.
fn route(address: SocketAddr) -> SocketAddr {
    let node = Node::ALL.into_iter().find(|node| node.address() == address);
    (node.unwrap_or_else(|| panic!("no process has the address {address}")).ip(), address.port()).into()
}

fn observe(source: SocketAddr, destination: SocketAddr, bytes: &[u8]) {
    // The client reads `/metrics`, where the order of the lines depends on memory addresses.
    let content = (destination.ip() != CLIENT_IP).then_some(bytes);
    TRAFFIC.with_borrow_mut(|digest| {
        (SystemTime::now(), source, destination, bytes.len(), content).hash(digest)
    });
}

#[expect(clippy::print_stderr, reason = "the filter of the log must not hide it")]
fn print_summary(simulated: Duration) {
    let digest = TRAFFIC.with_borrow(Hasher::finish);
    eprintln!("passed after {simulated:.1?} of simulated time, traffic {digest:016x}");
}

//! What the process tests, the conformance tests, the benchmarks and the network simulation share.
//!
//! | module | content |
//! |---|---|
//! | [`eventually`], [`PATIENCE`] | the one way to wait, and the one limit for it |
//! | [`needs`] | what gated tests need besides Rust |
//! | [`process`], [`nats_server`] | child processes |
//! | [`services`], [`shop`] | the external services of the example shop, and a client of its nodes |
//! | [`workload`], [`audit`] | random orders, and the checks of the final state |
//!
//! Every function panics if it fails, because that fails the test. This crate does not depend on the nodes: callers pass the
//! paths of programs. The network simulation has no real processes, threads or sockets, so it gets no modules that use them.

pub mod audit;
#[cfg(not(network_simulation))]
pub mod nats_server;
pub mod needs;
mod patience;
#[cfg(not(network_simulation))]
pub mod process;
#[cfg(not(network_simulation))]
pub mod services;
pub mod shop;
pub mod workload;

pub use patience::{PATIENCE, eventually};

use cloudlysis_io_sim::rng::Rng;
use std::time::{SystemTime, UNIX_EPOCH};

/// Prints a line that is shown if the test fails, or with `--nocapture`.
#[expect(clippy::print_stderr, reason = "the test harness decides whether it is shown")]
pub fn note(line: &str) {
    eprintln!("{line}");
}

/// The number in an environment variable, or `default` if the variable is not set.
pub fn env_number<T: std::str::FromStr>(name: &str, default: T) -> T {
    let Ok(text) = std::env::var(name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}"))
}

/// Random numbers from the seed in `CLOUDLYSIS_SEED`, or from a new seed. A failed test shows the seed.
pub fn seeded_rng() -> Rng {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let seed = env_number("CLOUDLYSIS_SEED", u64::from(now.subsec_nanos()));
    note(&format!("CLOUDLYSIS_SEED={seed}"));
    Rng::new(seed)
}

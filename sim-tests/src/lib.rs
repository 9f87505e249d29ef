//! The simulator: it runs the machines of production in simulated worlds, with injected faults, and checks the invariants.
//!
//! ```text
//!  seed ──► plan ──► world ──────────────► verdict
//!           faults,  clients, nodes,       the first invariant that did not hold,
//!           limits   broker, services      with the events that led to it
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`plan`] | the kind of run that belongs to a seed: scenario, fault rates, limits |
//! | [`node_id`], [`action`], [`disaster`] | the nodes of a world, and what a script or a disaster can do to it |
//! | [`workload`] | the orders and transfers that the clients plan |
//! | [`fault_kinds`], [`chance`] | the random faults, each with its own source of random numbers |
//! | [`world`] | the state of one run; one thread processes its events in order |
//! | [`oracles`] | the checks of the invariants, written independently of the machines |
//! | [`trace`] | the events and their causes; equal hashes mean equal runs |
//! | [`run`] | runs one seed, or many on all cores, and explains a failure |
//! | [`script`] | scenarios as text files: actions on a world, and the expected result |
//! | [`shrink`] | reduces a failing world to a small script |
//! | [`mutants`] | all injected faults, with the oracles that must catch them |
//! | [`exemptions`] | the expected findings, what worlds leave out, and the invariants without an injected fault |
//! | [`grid`] | how each kind of node reacted to each disaster |
//! | [`crashes`] | counts at which points processes crashed, and with which result |
//! | [`meetings`] | counts which actions of operators have met which kinds of steps |
//! | [`report`] | the text output for `sim` and for the tests |
//! | [`app`] | the applications that worlds run: the example shop, and generated ones |
//! | [`generated`] | the manifests and the requests of an application that a seed generates |
//! | [`deployment`] | when a generated world deploys which change |
//! | [`findings`] | wrong amounts and rows, by the kinds of their causes |
//! | [`failover`] | worlds of their own for the journal in a stream: its owner, standbys and takeovers |
//! | [`outages`] | the processes, stores and receivers that fail at a planned time |
//!
//! The machines are those of production; `io-sim` replaces everything else. Clients send requests as long as faults are
//! possible. Then the faults stop, and everything that was accepted must finish (INV-LIVE-1).
//!
//! There are two profiles. In the contract profile the broker does everything that its contract allows, and every invariant
//! must hold. In the disaster profile the broker loses acknowledged messages, and no node may ignore that (INV-DIV-1). After
//! the operators followed the runbook, the world must work again.

pub mod action;
pub mod app;
pub mod chance;
pub mod crashes;
pub mod departure;
pub mod deployment;
pub mod disaster;
pub mod exemptions;
pub mod failover;
pub mod fault_kinds;
pub mod findings;
pub mod generated;
pub mod grid;
pub mod meetings;
pub mod mutants;
pub mod node_id;
pub mod oracles;
pub mod outages;
pub mod plan;
pub mod report;
pub mod run;
pub mod script;
pub mod shrink;
pub mod trace;
pub mod workload;
pub mod world;

use cloudlysis_allocator as _;
use serde as _; // For `named_enum!`.
use std::fmt::Display;

/// The variant with this name.
///
/// # Errors
/// The list of valid names.
pub fn one_of<T: Copy + Display>(all: &[T], name: &str) -> Result<T, String> {
    let names = Vec::from_iter(all.iter().map(T::to_string));
    let position = names.iter().position(|other| other == name);
    position.map(|position| all[position]).ok_or_else(|| format!("there are: {}", names.join(", ")))
}

/// The invariants of the platform and of the NATS server.
pub fn invariants() -> impl Iterator<Item = cloudlysis_core::Invariant> {
    let server = cloudlysis_nats_core::jetstream::registry::invariants::ALL;
    cloudlysis_core::registry::invariants::all().chain(server.iter().copied())
}

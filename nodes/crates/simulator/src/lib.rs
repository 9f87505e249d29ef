//! Tests and simulations of an application, written in YAML. They run on the machines of the platform with simulated
//! adapters: no network, no files, no real time.
//!
//! ```text
//! tests/*.yaml ─► test_case ─► suite ─► run ─► world ─► cluster ─► the machines of `core`
//!                                │       └───► compare     ▲
//! simulation/*.yaml ─────────────┴─► simulation ───────────┘
//! ```
//!
//! `format` reads the parts that both kinds of files are made of.
//!
//! [`Suite`] and [`simulation::Simulation`] are the entries. Not here: reading files, and printing results.

#![forbid(unsafe_code)]

mod cluster;
mod compare;
mod coverage;
mod flow;
mod format;
mod named;
mod panics;
mod run;
pub mod simulation;
mod sources;
mod suite;
mod test_case;
#[cfg(test)]
mod tests;
mod threads;
mod world;

pub use coverage::{Coverage, MissedCase};
pub use flow::line as yaml_line;
pub use sources::{Invalid, Location};
pub use suite::{Difference, Failure, Position, Suite, TestResult};

//! Sagas, and the machine that runs them.
//!
//! | module | contents |
//! |---|---|
//! | `legacy` | converts the rows of earlier releases when they are read |
//! | `pass` | background work in small steps |
//! | [`timers`] | timers of saga instances |
//! | [`saga`] | saga instances: their next steps, and compensation |
//! | [`schedules`] | occurrences of schedules |
//! | [`batch`] | one action of an operator for many instances or effects |
//! | [`sweep`] | deletes the rows of an erased tenant, from all tables |
//! | [`runner`] | connects sagas, outbox, effects and schedules of one partition; retention |
//!
//! Each module imports only those above it. Only `runner` has inputs and outputs: the others get a `StoreCx`, and return their requests.
//!
//! A function that returns `halt::Result` fails if a table cannot be read, a row is corrupt, or an invariant does not hold.

#![forbid(unsafe_code)]

pub mod batch;
mod last_versions;
mod legacy;
mod pass;
pub mod runner;
pub mod saga;
pub mod schedules;
pub mod sweep;
pub mod timers;

#[cfg(test)]
cloudlysis_manifest::shop_fixture!();

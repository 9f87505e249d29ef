//! The state machines of Cloudlysis: all decisions, without any I/O.
//!
//! ```text
//!                      inputs                              effects
//!  io-nats, io-sim ──────────────────► Driver::turn ─────────────────────────► io-nats, io-sim
//!                                       │  ▲
//!                       handle, check   ▼  │ staged writes, one commit, then the effects
//!                                      Machine ── reads ──► Store
//! ```
//!
//! The basic rule: *reads are calls, writes are staged, the driver commits, and everything else waits for the commit.*
//!
//! - A [`Machine`] is a plain value. It receives inputs, reads its tables, stages writes and requests effects, all through
//!   [`Cx`].
//! - The [`Driver`] passes many inputs to the machine in one turn and commits all staged writes at once. Only then does it
//!   return the effects, as [`Released`], which only the driver can create.
//! - After any error the machine is recovered from the store. Start-up and recovery are the same code.
//!
//! # Modules
//!
//! | module | contents |
//! |---|---|
//! | [`consumer`] | messages may arrive several times; each is applied once, in order |
//! | [`aggregate`] | commands: decide and append events; after an unclear answer read the stream before deciding again |
//! | [`projection`], [`query`] | views: how events change their rows, and how rows are read |
//! | [`saga`] | saga instances: their next steps, and compensation |
//! | [`outbox`] | entries that were decided and are not delivered yet |
//! | [`effect`] | calls to services: attempts, limits, idempotency keys |
//! | [`schedule`] | timers of sagas, and occurrences of schedules |
//! | [`dead_letters`], [`drain`] | messages that cannot be applied; how a node stops |
//! | [`fairness`] | time slices: one tenant cannot delay the messages of the others |
//! | [`erasure`] | how a tenant is erased, and which messages may be missing afterwards |
//! | [`runner`] | connects sagas, outbox, effects and schedules of one partition; retention |
//! | [`access`] | roles and grants: who may do what, for which tenant |
//! | [`operator`] | the reasons that operators give, and the refusals that they get |
//! | [`manifest`], [`program`] | the manifests of an application, and how its programs run |
//! | [`calendar`] | when a schedule is due next, in its time zone |
//! | [`wire`] | ids, subjects, keys, headers, envelopes |
//! | [`backoff`], [`placement`] | delays before retries; which partition has which tenants |
//! | [`defaults`] | the default limits of the machines |
//! | [`cx`], [`driver`], [`store`], [`time`], [`outcome`], [`halt`] | what every machine is built on |
//! | [`invariants`], [`marks`], [`faults`] | lists: invariants, rare branches, injected faults |
//!
//! # What this crate never does
//!
//! No clock, no randomness, no threads, no I/O, no iteration over hash maps. The same inputs on the
//! same tables give the same effects, byte for byte. The simulator depends on it (INV-PRG-1).
//!
//! # Three rules to know before you change anything
//!
//! - An [`Outcome`] is `Done`, `Refused` or `Unknown`. It is definite only if an answer proves it (INV-ANS-1).
//! - An answer carries the [`Token`] of the attempt that it belongs to. The answer to an old attempt changes nothing.
//! - Every invariant has an entry in [`Invariant`], a check or an oracle that notices when it is broken, and an injected
//!   fault in [`InjectedFault`] that the oracle must catch.

#![forbid(unsafe_code)]
pub mod access;
pub mod aggregate;
mod attempts;
pub mod backoff;
#[cfg(test)]
mod bench;
pub mod calendar;
pub mod consumer;
pub mod cx;
pub mod dead_letters;
pub mod defaults;
pub mod drain;
pub mod driver;
pub mod effect;
pub mod erasure;
pub mod fairness;
pub mod faults;
pub mod halt;
pub mod invariants;
mod json;
pub mod manifest;
pub mod marks;
pub mod operator;
pub mod outbox;
pub mod outcome;
pub mod placement;
pub mod program;
pub mod projection;
pub mod query;
pub mod runner;
pub mod saga;
pub mod schedule;
pub mod store;
pub mod time;
pub mod wire;
pub use cx::{Cx, Machine, Tick};
pub use driver::{Checks, Driver, Released};
pub use faults::{InjectedFault, InjectedFaults};
pub use halt::{Broken, Fence, Halt, StoreFault};
pub use invariants::Invariant;
pub use marks::{Mark, MarkCounts};
pub use outcome::{Outcome, Token, Tokens};
pub use store::{ReadTxn, Store, Table, Txn, Write, WriteBatch};
pub use time::{Mono, Now, Wall, ns_of_rfc3339};

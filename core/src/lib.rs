//! The state machines of Cloudlysis: all decisions, without any I/O.
//!
//! ```text
//!                      inputs                              outputs
//!  io-nats, io-sim ──────────────────► Driver::turn ─────────────────────────► io-nats, io-sim
//!                                       │  ▲
//!                       handle, check   ▼  │ staged writes, one commit, then the outputs
//!                                      Machine ── reads ──► Store
//! ```
//!
//! The basic rule: *reads are calls, writes are staged, the driver commits, and everything else waits for the commit.*
//!
//! - A [`Machine`] is a plain value. It receives inputs, reads its tables, stages writes and emits outputs, all through
//!   [`Cx`].
//! - The [`Driver`] passes many inputs to the machine in one turn and commits all staged writes at once. Only then does it
//!   return the outputs, as [`Released`], which only the driver can create.
//! - After any error the machine is recovered from the store. Start-up and recovery are the same code.
//!
//! # Modules
//!
//! This crate exports the modules of the crates in its folder `crates`.
//!
//! | module | contents |
//! |---|---|
//! | [`consumer`] | messages may arrive several times; each is applied once, in order |
//! | [`aggregate`] | commands: decide and append events; after an unclear answer read the stream before deciding again |
//! | [`projection`], [`query`] | views: how events change their rows, and how rows are read |
//! | [`saga`] | saga instances: their next steps, and compensation |
//! | [`outbox`] | entries that were decided and are not delivered yet |
//! | [`effect`] | calls to services: attempts, limits, idempotency keys |
//! | [`timers`], [`schedules`] | timers of sagas, and occurrences of schedules |
//! | [`dead_letters`], [`drain`] | messages that cannot be applied; how a node stops |
//! | [`fairness`] | time slices: one tenant cannot delay the messages of the others |
//! | [`erasure`] | how a tenant is erased, and which messages may be missing afterwards |
//! | [`members`] | the processes and consumers for which deployments and erasures wait |
//! | [`batch`] | one action of an operator for many instances or effects |
//! | [`runner`] | connects sagas, outbox, effects and schedules of one partition; retention |
//! | [`journal`] | the turns of a partition in a replicated stream: owner, standbys, takeover |
//! | [`plan`] | what a change of an application does to its stored events and its open work |
//! | [`access`] | roles and grants: who may do what, for which tenant |
//! | [`operator`] | the reasons that operators give, and the refusals that they get |
//! | [`manifest`], [`program`], [`source`] | the manifests of an application, and how its programs run |
//! | [`calendar`] | when a schedule is due next, in its time zone |
//! | [`wire`] | ids, subjects, keys, headers, envelopes |
//! | [`backoff`], [`placement`] | delays before retries; which partition has which tenants |
//! | [`defaults`] | the default limits of the machines |
//! | [`cx`], [`driver`], [`store`], [`time`], [`outcome`], [`halt`] | what every machine is built on |
//! | [`registry`] | the invariants, marks and injected faults of all machines |
//!
//! # What this crate never does
//!
//! No clock, no randomness, no threads, no I/O, no iteration over hash maps. The same inputs on the
//! same tables give the same outputs, byte for byte. The simulator depends on it (INV-PRG-1).
//!
//! # Three rules to know before you change anything
//!
//! - An [`Outcome`] is `Done`, `Refused` or `Unknown`. It is definite only if a response proves it (INV-ANS-1).
//! - A response carries the [`Token`] of the attempt that it belongs to. The response to an old attempt changes nothing.
//! - Every [`Invariant`] has a check or an oracle that notices when it is broken, and an [`InjectedFault`] that the oracle
//!   must catch. `sim-tests/src/exemptions.rs` lists the exceptions, each with its reason.

#![forbid(unsafe_code)]

pub mod defaults;
pub mod erasure;
pub mod members;
pub mod partitions;
pub mod plan;
pub mod registry;

pub use cloudlysis_aggregate::aggregate;
pub use cloudlysis_consumer::{consumer, dead_letters, fairness, placement};
pub use cloudlysis_delivery::{effect, outbox, retention};
pub use cloudlysis_journal as journal;
#[doc(hidden)]
pub use cloudlysis_machine::testkit::quick_or_full;
pub use cloudlysis_machine::{
    Broken, Checks, CollectTree, Cx, Driver, Fence, Halt, InjectedFault, InjectedFaults, Invariant, Machine,
    Mark, MarkCounts, Mono, Now, Outcome, ReadTxn, Released, STACK_BYTES, Store, StoreError, Table, Tick,
    Token, Tokens, Txn, Wall, Write, WriteBatch, invariant, ns_of_rfc3339,
};
pub use cloudlysis_machine::{
    backoff, calendar, cx, drain, driver, faults, halt, invariants, json, marks, operator, outcome, store,
    time, wire,
};
pub use cloudlysis_manifest::{access, cel, manifest, program, source};
pub use cloudlysis_projection::{projection, query};
pub use cloudlysis_runner::{batch, runner, saga, schedules, timers};

//! Sagas: an instance reacts to events, requests work items, and compensates them when something goes wrong.
//!
//! ```text
//!              event, work item ended, timer fired            complete
//! (none) ─ starts_on ─► Running ──────────────────────────────────────► Completed
//!                          │ compensate
//!                          ▼
//!                     Compensating ── nothing in flight, nothing to compensate ──► Compensated
//!                      last step first, one at a time, after all work in flight has ended
//!
//! Running, Compensating ── kill, by an operator ─► Killed: nothing is compensated, nothing more is waited for
//! Completed, Compensated, Killed ── restart, by an operator ─► Running, from its first event
//! ```
//!
//! An instance is one row: its state, its work items and their outcomes. A reaction stages this row and a marker for
//! its cause. It returns the work items to the parent, which puts them into the outbox in the same commit. The id of a
//! work item names the instance and the step (`instance::ids`). So the same work gets the same id when a cause is applied
//! again, and when an instance is rebuilt from its events.
//!
//! While an instance compensates, events, signals and the ends of work items still change its state. They can bring
//! data that the compensation needs, such as a charge that succeeds after the customer cancelled. They request no
//! further work.
//!
//! If a program fails, nothing changes: the message becomes a dead letter of the instance, and later messages for the
//! instance are stored behind it. If a compensation program fails, only that step becomes a dead letter.
//!
//! Each part imports only those above it.
//!
//! | part | its job |
//! |---|---|
//! | [`keys`], `owned` | the key of an instance, and the list of all other rows that it owns |
//! | `sources` | the aggregates whose data an instance has |
//! | `removals` | the instances that an erasure has started, and waits for |
//! | `message` | what an instance can receive |
//! | `instance` | its row: state, work items and their ids, timers |
//! | `correlate`, `definitions` | finds the instance of an event, and the definition by which it reacts |
//! | [`history`], `inbox`, `holds` | what it has applied, what it has not applied yet, and what it may not send yet |
//! | `transition` | runs a program, and turns its result into requests |
//! | `index`, `store` | what is written with its row |
//! | `past` | the clock of an instance that is rebuilt after a lost store |
//! | `receive` | [`Sagas`], the entrance: from a message to the new row. **Begin here** |
//! | `recovery` | what the event stream proves after a lost store |
//! | `operate`, [`queries`], [`compare`] | what operators do, and what they see |
//!
//! Durable: `saga`, `saga_done`, `saga_cause`, `saga_held`, `saga_history`, `saga_definition`, `saga_pinned`. Derived on
//! recovery: the definitions in use. Derived: a cache of the instances that reacted last. Lost on purpose: nothing.
//!
//! - INV-SAGA-1: a cause is applied to an instance at most once.
//! - INV-SAGA-2: a finished instance ignores every later event.
//! - INV-SAGA-3: compensation starts with the last step. It covers every step that was done or may have been done, and
//!   waits until nothing is in flight.
//! - INV-SAGA-4: work items and timers commit together with the state, or not at all (they are returned, never
//!   emitted).
//! - INV-SAGA-5: work items leave in the order in which they were requested: an effect is dispatched inside the commit
//!   only when no other work item of the instance is on its way through the outbox.
//! - INV-SAGA-6: a paused instance reacts to nothing. Messages for it wait, and are applied later in the order of its inbox.
//! - INV-SAGA-7: a finished instance waits for nothing: its timers are cancelled, and it is not paused.
//! - INV-SAGA-8: an instance reacts by the definition it started with. This definition is stored until the instance
//!   finishes or is migrated.
//! - INV-SAGA-9: the work items of a restarted instance have other ids than the work items before the restart.
//! - INV-SAGA-10: a replayed event starts no instance that may have existed before, unless an operator allows it.
//! - INV-SAGA-11: an instance that compensates either finishes, or shows what an operator can do.
//! - INV-SAGA-12: messages for an instance that compensates change its state, and request no work.
//! - INV-SAGA-13: the id of a work item is derived from its instance and step, not from its cause.
//! - INV-SAGA-14: the id of a signal belongs to one instance.
//! - INV-SAGA-15: the first saga of an application ignores the events from before it was deployed.
//! - INV-SAGA-16: an instance has rows in `saga_cause` exactly while it is open. Lists by id use that table as their index.
//! - INV-SAGA-19: the `index` for operators has exactly the entries of all instances, and each total is the number of its entries.
//!
//! Limits: work items in flight for one instance ([`WORKS_MAX`]), ended work items in its row ([`WORKS_KEPT`]),
//! messages during a pause ([`PAUSED_MAX`]), definitions in use ([`DEFINITIONS_MAX`]), state size and work items per
//! reaction (the program contract).
//!
//! Not here: when timers fire.

mod cause;
mod config;
pub(crate) mod correlate;
pub(crate) mod definitions;
pub(crate) mod earlier_starts;
pub mod history;
pub(crate) mod holds;
pub mod inbox;
pub(crate) mod index;
pub(crate) mod instance;
pub mod keys;
pub(crate) mod lineage;
pub(crate) mod message;
mod operate;
pub(crate) mod owned;
mod past;
pub mod queries;
pub(crate) mod receive;
pub(crate) mod recovery;
pub mod registry;
pub(crate) mod removals;
pub(crate) mod sources;
pub(crate) mod store;
#[cfg(test)]
pub(crate) mod tests;
mod transition;
pub(crate) mod waiting_pins;

pub use config::{Dispatch, SagaConfig, SagaDefs, SagaVersion, Settings};
pub use definitions::{DEFINITIONS_MAX, Definitions, definition_of};
pub use inbox::{InboxWait, PAUSED_BYTES_MAX, PAUSED_MAX, is_long_ago, place_of};
pub use index::Group;
pub use instance::ids::Steps;
pub use instance::moved_work::WORKS_KEPT;
pub use instance::rows::RowsProgress;
pub use instance::starts::IgnoredStart;
pub use instance::work::{Undoes, WORKS_MAX, Work, WorkState};
pub use instance::{
    BeganWith, ForcedEnd, Inbox, Instance, Intervention, POSTPONEMENTS_MAX, Paused, PendingTimer, Postponed,
    Rebuild, Status, StatusKind, TIMERS_MAX,
};
pub use keys::InstanceKey;
pub use message::{
    ByOperator, Child, CompensationStep, Incoming, InstanceEvent, NextRows, Parent, TimerFired, WorkEnded,
};
pub use operate::compare;
pub use operate::migrate::MigrationObstacle;
pub use operate::replay::{ReplayCounts, ReplayResult};
pub use operate::restart::{FromStep, Leftover, Restart, StepRequest, StepRequestError};
pub use operate::{CommandResult, InstanceAfterCommand, Operation, Verb};
pub use owned::Owned;
pub use queries::abandoned::abandoned;
pub use queries::signal::{SignalWithoutEffect, check_signal};
pub use queries::{lost, result};
pub(crate) use receive::DueMigrations;
pub use receive::{InboxReaction, ReactionOutcome, Sagas};
pub use sources::{LISTED_SOURCES_MAX, Sources};
pub use transition::compensate::NextStep;
pub(crate) use transition::react::command_of;
pub use transition::requests::{Ending, Finished, Requests, TimerChange, WorkRequest};
pub use transition::unwanted::Unwanted;
pub(crate) use transition::{NotApplied, cause_of};

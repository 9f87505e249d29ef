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
//! | part | type | its job |
//! |---|---|---|
//! | `receive`, `runs` | [`Sagas`] | the entrance: from a message to the new row. Begin here |
//! | `inbox` | [`Inbox`] | the messages that wait for an instance, and why |
//! | `transition` | `Transition` | runs a program, and turns its result into requests |
//! | `instance` | [`Instance`] | the row: state, work items and their ids, timers, children |
//! | `for_rows` | [`RowsProgress`] | a work item that sends a command for each row of a view |
//! | `store`, `index`, [`history`] | `Instances`, `Index` | what is written with a row |
//! | `definitions` | [`Definitions`] | an instance reacts by the definition it started with, or was migrated to |
//! | `operate`, [`queries`] | | what operators do, and what they see |
//! | `recovery` | `Past`, `Recovery` | all rules for the time after a lost store |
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
//! - INV-SAGA-6: a paused instance reacts to nothing. Messages for it are held, and applied later in the same order.
//! - INV-SAGA-7: a finished instance waits for nothing: its timers are cancelled, and no messages are held for it.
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
//! messages held for it ([`HELD_MAX`]), definitions in use ([`DEFINITIONS_MAX`]), state size and work items per
//! reaction (the program contract).
//!
//! Not here: when timers fire.

pub(crate) mod correlate;
pub(crate) mod definitions;
pub(crate) mod earlier_starts;
pub(crate) mod for_rows;
pub mod history;
pub(crate) mod inbox;
pub(crate) mod index;
pub(crate) mod instance;
pub mod keys;
pub(crate) mod message;
mod operate;
pub mod queries;
mod receive;
pub(crate) mod recovery;
pub mod registry;
mod runs;
pub(crate) mod store;
#[cfg(test)]
pub(crate) mod tests;
mod transition;

pub use definitions::{DEFINITIONS_MAX, Definitions, definition_of};
pub use for_rows::RowsProgress;
pub use inbox::held::{HELD_BYTES_MAX, HELD_MAX, Paused};
pub use inbox::{Inbox, InboxWait, WAITING_MAX, Waiting, is_long_ago, place_of};
pub use index::{Group, StatusKind};
pub use instance::child::{Child, Parent};
pub use instance::ids::Steps;
pub use instance::moved_work::WORKS_KEPT;
pub use instance::sources::{LISTED_SOURCES_MAX, Sources};
pub use instance::starts::IgnoredStart;
pub use instance::{
    BeganWith, ForcedEnd, Instance, InstanceKey, Intervention, PendingTimer, Status, Undoes, Work, WorkState,
};
pub use message::{CompensationStep, Incoming, InstanceEvent, NextRows, TimerFired, WorkEnded};
pub use operate::dropped::ByOperator;
pub use operate::migrate::migration_obstacle;
pub use operate::replay::{ReplayCounts, ReplayResult};
pub use operate::restart::Restart;
pub use operate::{CommandResult, InstanceAfterCommand, Operation, Verb};
pub use queries::abandoned::abandoned;
pub use queries::signal::{SignalWithoutEffect, check_signal};
pub use queries::{lost, result};
pub use receive::{InboxReaction, SagaConfig, Sagas};
pub use transition::compensate::NextStep;
pub(crate) use transition::react::command_of;
pub use transition::unwanted::Unwanted;
pub(crate) use transition::{NotApplied, cause_of};

use crate::timers::Timer;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::wire::envelope::EffectCommand;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};

/// Maximum number of work items in flight for one instance. The total number over its life is not limited.
pub const WORKS_MAX: usize = 1_024;

/// Maximum number of pending timers of one instance.
pub const TIMERS_MAX: usize = 64;

/// What a reaction requests from the rest of the partition, in the same commit.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Requests {
    /// Work items, in order.
    pub work: Vec<WorkRequest>,
    /// The effects in flight, if this reaction started the compensation.
    pub unwanted: Vec<Unwanted>,
    /// Messages for its parent or its children, besides the starts in `work`. `for_rows` sends its own instance such messages.
    pub to_relatives: Vec<Incoming>,
    /// Changes to the schedule, in order.
    pub timers: Vec<TimerChange>,
    /// The next compensation step, if it is not part of this reaction: it failed, or it comes later.
    pub next: Option<Box<NextStep>>,
    /// Set if this reaction finished the instance.
    pub finished: Option<Finished>,
    /// Set if the message was a new start event, and the instance ignored it.
    pub ignored: Option<Box<IgnoredStart>>,
}

/// An instance that a reaction finished.
#[derive(Clone, PartialEq, Debug)]
pub struct Finished {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub ending: Ending,
    /// The end of the step that has started it, if it is a child.
    pub for_parent: Option<Box<WorkEnded>>,
}

/// How an instance finished.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// Its own programs completed it.
    Completed,
    /// Its steps were compensated.
    Compensated,
    /// An operator ended it. Nothing was compensated.
    Killed,
}

/// A work item that an instance requested.
#[derive(Clone, PartialEq, Debug)]
pub enum WorkRequest {
    /// It is sent through the outbox.
    ThroughOutbox(Entry),
    /// An effect that is added to the ledger of this partition in the same commit.
    InCommit(EffectCommand),
    /// An effect that may have been called before the store was lost.
    DoubtfulEffect(EffectCommand),
    /// A command that old input has requested after the store was lost. It is sent only if the stream has it.
    DoubtfulCommand(Entry),
    /// An entry that a recovery has held, until an operator decided. Or the command for a row, whose read has passed the recovery.
    Decided(Entry),
    /// The start of a child saga, or the failure of that step if the child is taken.
    ToRelative(Incoming),
}

cloudlysis_machine::named_enum! {
    /// How an effect goes from a saga to the ledger of the same partition, and how its result comes back.
    pub enum Dispatch {
        /// Inside the commit, unless other work of the instance is on its way through the outbox: work items leave in
        /// order.
        Commit = "commit",
        /// As messages, through the outbox: others can see them, and another runner can call the service.
        Broker = "broker",
    }
}

/// A change to the schedule.
#[derive(Clone, PartialEq, Debug)]
pub enum TimerChange {
    /// A timer is added.
    Set(Timer),
    /// A timer is removed before it fires.
    Cancelled { tenant: TenantId, id: CommandId },
}

/// The result when an instance receives a message.
#[derive(Clone, PartialEq, Debug)]
pub enum ReactionOutcome {
    /// The message was applied or ignored.
    Applied(Requests),
    /// The instance is paused: the message is held.
    Held,
    /// The instance is paused, and one message more came than can be held: all of these messages become dead letters.
    Overflowed(Vec<Incoming>),
    /// The message cannot be applied: it becomes a dead letter of the instance.
    Poisoned(Cause),
}

//! What a transition requests from the rest of the partition. The runner stages all of it in the same commit (INV-SAGA-4).

use super::compensate::NextStep;
use super::unwanted::Unwanted;
use crate::saga::instance::starts::IgnoredStart;
use crate::saga::message::{Incoming, WorkEnded};
use crate::timers::Timer;
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::wire::envelope::EffectCommand;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};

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
    /// An effect that may have been called before the store was lost. It is parked, unless its result is known.
    MaybeCalled { command: EffectCommand, is_held: bool },
    /// An entry for the outbox that waits until an operator resumes its instance.
    Held(Entry),
    /// The start of a child saga, or the failure of that step if the child is taken.
    ToRelative(Incoming),
}

impl WorkRequest {
    pub(crate) const fn of_entry(entry: Entry, is_held: bool) -> Self {
        if is_held { Self::Held(entry) } else { Self::ThroughOutbox(entry) }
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

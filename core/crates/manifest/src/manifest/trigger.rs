//! What a saga reacts to, and the kinds and outcomes of its work items.

use super::timer::{FIRED, SIGNAL};
use crate::program::contract::ReadSource;
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Something that a saga reacts to.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Trigger {
    Event {
        aggregate: Name,
        event: Name,
    },
    /// The outcome of a work item of the instance.
    Work {
        work: Name,
        outcome: WorkOutcome,
    },
    /// A timer of the instance fired.
    Timer {
        timer: Name,
    },
    /// A signal from outside.
    Signal {
        signal: Name,
    },
    Schedule {
        schedule: Name,
    },
    /// A message from the instance whose child this one is.
    Parent {
        event: ParentEvent,
    },
}

/// What a parent tells its child.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParentEvent {
    Started,
    /// The parent compensates, so the child does too. No program reacts to it.
    Cancelled,
}

impl ParentEvent {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Cancelled => "cancelled",
        }
    }
}

impl Trigger {
    /// The start of a child saga.
    pub const PARENT_STARTED: Self = Self::Parent { event: ParentEvent::Started };
    /// The parent of a child saga compensates.
    pub const PARENT_CANCELLED: Self = Self::Parent { event: ParentEvent::Cancelled };

    /// The word for its kind in timelines and diagrams.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::Event { .. } => "event",
            Self::Work { .. } => "outcome",
            Self::Timer { .. } => "timer",
            Self::Signal { .. } => "signal",
            Self::Schedule { .. } => "schedule",
            Self::Parent { .. } => "parent",
        }
    }

    /// The name of the signal, if it is one.
    #[must_use]
    pub const fn signal(&self) -> Option<&Name> {
        if let Self::Signal { signal } = self { Some(signal) } else { None }
    }
}

/// As a manifest writes it: `payment.succeeded`.
impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Event { aggregate, event } => write!(f, "{aggregate}.{event}"),
            Self::Work { work, outcome } => write!(f, "{work}.{}", outcome.as_str()),
            Self::Timer { timer } => write!(f, "{timer}.{FIRED}"),
            Self::Signal { signal } => write!(f, "{SIGNAL}.{signal}"),
            Self::Schedule { schedule } => write!(f, "{SCHEDULE}.{schedule}"),
            Self::Parent { event } => write!(f, "parent.{}", event.as_str()),
        }
    }
}

/// The beginning of a schedule's trigger, as in `schedule.nightly`.
pub(super) const SCHEDULE: &str = "schedule";

/// The outcome of a work item.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkOutcome {
    /// The aggregate accepted the command.
    Accepted,
    /// The aggregate refused the command.
    Refused,
    /// The effect was carried out, the read has found its value, or the child saga has completed.
    Succeeded,
    /// The effect was definitely refused, the read has found nothing, or the child saga has not completed.
    Failed,
    /// Each command of `for_rows` was accepted or refused.
    Finished,
}

impl WorkOutcome {
    /// The name in manifests and events.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Refused => "refused",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Finished => "finished",
        }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        [Self::Accepted, Self::Refused, Self::Succeeded, Self::Failed, Self::Finished]
            .into_iter()
            .find(|outcome| outcome.as_str() == text)
    }

    /// Whether the work item was done: accepted, succeeded or finished.
    #[must_use]
    pub const fn is_done(self) -> bool {
        match self {
            Self::Accepted | Self::Succeeded | Self::Finished => true,
            Self::Refused | Self::Failed => false,
        }
    }
}

/// The kind of a work item. It determines the possible outcomes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum WorkKind {
    Command { aggregate: Name, command: Name },
    Effect { effect: Name },
    Read { source: ReadSource },
    Saga { saga: Name },
    ForRows { view: Name, aggregate: Name, command: Name },
}

impl WorkKind {
    /// The aggregate type and the name of the commands that it sends.
    #[must_use]
    pub const fn command(&self) -> Option<(&Name, &Name)> {
        match self {
            Self::Command { aggregate, command } | Self::ForRows { aggregate, command, .. } => {
                Some((aggregate, command))
            }
            Self::Effect { .. } | Self::Read { .. } | Self::Saga { .. } => None,
        }
    }

    /// The outcomes of this kind: the one for success, then the one for failure.
    pub(super) const fn outcomes(&self) -> (WorkOutcome, WorkOutcome) {
        match self {
            Self::Command { .. } => (WorkOutcome::Accepted, WorkOutcome::Refused),
            Self::ForRows { .. } => (WorkOutcome::Finished, WorkOutcome::Finished),
            Self::Effect { .. } | Self::Read { .. } | Self::Saga { .. } => {
                (WorkOutcome::Succeeded, WorkOutcome::Failed)
            }
        }
    }
}

//! A work item: one step that an instance has requested, such as a command, a call or a child saga.

use super::rows::RowsProgress;
use crate::saga::message::{ByOperator, Child, WorkEnded};
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_manifest::manifest::WorkOutcome;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Maximum number of work items in flight for one instance. The total number over its life is not limited.
pub const WORKS_MAX: usize = 1_024;

/// A work item that an instance requested.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Work {
    /// The id of the command.
    pub id: CommandId,
    /// The name in the manifest.
    pub name: Name,
    /// Its position among all work items of the instance.
    #[serde(default)]
    pub nth: u64,
    /// Whether it compensates another work item.
    pub compensates: bool,
    /// The work item that it compensates. `None` for work items of earlier releases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<Undoes>,
    pub state: WorkState,
    /// Which of several work items with the same name it is, as the manifest says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<Value>,
    /// The instance that it starts, if it is a child saga.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub child: Option<Box<Child>>,
    /// Set if it has `for_rows`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows: Option<Box<RowsProgress>>,
    /// It was dispatched inside the commit, not through the outbox.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub handed_over: bool,
    /// Why an operator discarded its end, or decided that it counts as done by hand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by_hand: Option<String>,
    /// It failed or was refused, and no case of a program applied. Release 0.1.0 did not record this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unhandled: bool,
    /// If it was requested in a rebuild: the earliest time at which the lost runner can have requested it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requested_after: Option<Wall>,
}

/// The work item that another one compensates.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Undoes {
    /// The position of the compensated work item.
    pub nth: u64,
    /// The position of this work item among those that the compensation program requests.
    pub item: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkState {
    /// Requested, and it has not ended.
    InFlight,
    /// It was carried out.
    Done,
    /// It was not carried out.
    NotDone,
    /// It ended, and nobody knows whether it was carried out.
    InDoubt,
}

impl Work {
    /// Applies the end of the work item. If an operator discards the refusal of a compensation, the compensation counts
    /// as done.
    pub(crate) fn end(&mut self, ended: &WorkEnded) {
        self.state = WorkState::ended(ended.outcome, ended.in_doubt);
        self.rows.iter_mut().for_each(|rows| rows.remove_data());
        if let Some(ByOperator::Dropped { reason }) = &ended.by_operator {
            self.by_hand = Some(reason.clone());
            if self.compensates {
                self.state = WorkState::Done;
            }
        }
    }
}

impl WorkState {
    /// The state of a work item with this outcome.
    pub(crate) const fn ended(outcome: WorkOutcome, in_doubt: bool) -> Self {
        match (outcome.is_done(), in_doubt) {
            (true, _) => Self::Done,
            (false, true) => Self::InDoubt,
            (false, false) => Self::NotDone,
        }
    }

    /// Whether the work item may have to be compensated.
    #[must_use]
    pub const fn may_have_happened(self) -> bool {
        match self {
            Self::Done | Self::InDoubt => true,
            Self::InFlight | Self::NotDone => false,
        }
    }
}

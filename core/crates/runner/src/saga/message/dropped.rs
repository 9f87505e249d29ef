//! What happens to an instance when an operator discards or replays one of its dead letters.
//!
//! | discarded message | the instance |
//! |---|---|
//! | the end of a work item | stores the outcome and data for a compensation; does not react; continues a compensation |
//! | the refusal of a compensation | counts the step as done by hand, and compensates the earlier steps |
//! | the next rows of `for_rows` | skips the row that has failed; without one, ends the step and does not react |
//! | a timer | stops waiting for it |
//! | an event or a signal | never receives it |
//! | the start of a child | does not exist, and the step of its parent fails |
//! | the cancellation of a child | compensates all the same |
//!
//! So no instance waits for a discarded message. If the instance is cancelled later, all of its steps are compensated.

use super::{Incoming, Parent};
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
use serde::{Deserialize, Serialize};
use serde_json::json;

/// What an operator decided about a dead letter.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ByOperator {
    /// It was discarded.
    Dropped {
        /// The operator's reason.
        reason: String,
    },
    /// It was replayed.
    Replayed,
}

impl Incoming {
    /// The message for the instance when this dead letter is discarded; `None` if the instance does not wait for it.
    #[must_use]
    pub fn dropped(mut self, reason: &str) -> Option<Self> {
        let dropped = Some(ByOperator::Dropped { reason: reason.to_owned() });
        match &mut self {
            Self::Happened(start) if start.trigger == Trigger::PARENT_STARTED => {
                // The child never begins, so it is its parent that waits.
                let payload = json!({ "error": "discarded", "result": null });
                let ended = Parent::of(start)?.end(&start.tenant, WorkOutcome::Failed, payload);
                return Some(Self::WorkEnded(Box::new(ended)));
            }
            // The parent waits until its child has compensated.
            Self::Happened(happened) if happened.trigger == Trigger::PARENT_CANCELLED => {}
            Self::Happened(_) => return None,
            Self::WorkEnded(ended) => ended.by_operator = dropped,
            Self::NextRows(next) => next.dropped = Some(reason.to_owned()),
            Self::TimerFired(fired) => fired.dropped = true,
            Self::Undoing(undoing) => undoing.by_operator = dropped,
        }
        Some(self)
    }

    /// The message for the instance when this dead letter is replayed.
    #[must_use]
    pub fn replayed(mut self) -> Self {
        // A message that is already marked as discarded keeps that mark.
        match &mut self {
            Self::Happened(_) | Self::TimerFired(_) | Self::NextRows(_) => {}
            Self::WorkEnded(ended) => drop(ended.by_operator.get_or_insert(ByOperator::Replayed)),
            Self::Undoing(undoing) => drop(undoing.by_operator.get_or_insert(ByOperator::Replayed)),
        }
        self
    }
}

//! The answer to a command, as the outbox of a saga understands it.

use super::Reply;
use super::registry::faults;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_manifest::program::contract::{CommandAccepted, CommandRefused, Refusal};

impl Reply {
    /// Converts the answer for the outbox. If the aggregate cannot be read, nothing is known about the command: the
    /// entry is retried, and in the end becomes a dead letter (INV-AGG-5).
    #[must_use]
    pub fn outcome(self, faults: InjectedFaults) -> Outcome<CommandAccepted, CommandRefused> {
        match self {
            Self::Accepted { seq, version, .. } => Outcome::Done(CommandAccepted { seq, version }),
            Self::Refused(refusal) | Self::Invalid(refusal) => {
                Outcome::Refused(CommandRefused::Refusal(refusal))
            }
            // Commands of sagas have no preconditions.
            Self::Busy { .. } | Self::PreconditionFailed { .. } => Outcome::Refused(CommandRefused::Busy),
            Self::Unreadable { detail } if faults.has(faults::AGGREGATE_UNREADABLE_IS_REFUSAL) => {
                let refusal = Refusal::new("aggregate_unreadable", detail);
                Outcome::Refused(CommandRefused::Refusal(refusal))
            }
            Self::Unreadable { .. } | Self::Unknown => Outcome::Unknown,
        }
    }
}

//! The response to a command, as the outbox of a saga understands it.

use super::Reply;
use super::command::ERASED_CODE;
use super::registry::faults;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_manifest::program::contract::{CommandAccepted, CommandRefused, Refusal};

impl Reply {
    /// Converts the response for the outbox. If the aggregate cannot be read, nothing is known about the command: the
    /// entry is retried, and in the end becomes a dead letter (INV-AGG-5). An invalid command becomes one at once (INV-AGG-11).
    #[must_use]
    pub fn outcome(self, faults: InjectedFaults) -> Outcome<CommandAccepted, CommandRefused> {
        match self {
            Self::Accepted { seq, version, reply, .. } => {
                Outcome::Done(CommandAccepted { seq, version, reply })
            }
            // No correction helps an erased tenant, and a dead letter would keep its data.
            Self::Invalid(failure)
                if failure.code != ERASED_CODE && !faults.has(faults::AGGREGATE_FAILURE_IS_REFUSAL) =>
            {
                Outcome::Refused(CommandRefused::Failed(failure))
            }
            Self::Refused(refusal) | Self::Invalid(refusal) => {
                Outcome::Refused(CommandRefused::Refusal(refusal))
            }
            // Commands of sagas have no preconditions.
            Self::Busy { .. } | Self::PreconditionFailed { .. } => Outcome::Refused(CommandRefused::Busy),
            Self::Unreadable { detail } if faults.has(faults::AGGREGATE_UNREADABLE_IS_REFUSAL) => {
                let refusal = Refusal::new("aggregate_unreadable", detail);
                Outcome::Refused(CommandRefused::Refusal(refusal))
            }
            Self::Unreadable { detail } => {
                Outcome::Refused(CommandRefused::Unavailable(format!("aggregate_unreadable: {detail}")))
            }
            Self::Unknown => Outcome::Unknown,
        }
    }
}

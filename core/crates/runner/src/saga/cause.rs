//! The reasons for which a saga instance can wait. The command line, the console, `doctor` and the metrics all use these.

cloudlysis_machine::named_enum! {
    /// Why an instance waits. The most urgent cause comes first. Lists and counts give each instance only its most urgent one.
    #[derive(Default)]
    pub enum WaitCause {
        DeadLetter = "dead_letter",
        NotRebuilt = "not_rebuilt",
        Recovery = "recovery",
        Paused = "paused",
        Stuck = "stuck",
        ParkedEffect = "parked_effect",
        CommandDenied = "command_denied",
        BrokerUnavailable = "broker_unavailable",
        CommandFailing = "command_failing",
        EffectUnauthorized = "effect_unauthorized",
        CircuitOpen = "circuit_open",
        EffectFailing = "effect_failing",
        Throttled = "throttled",
        NoWorker = "no_worker",
        TimerOverdue = "timer_overdue",
        InProgress = "in_progress",
        ChildSaga = "child_saga",
        Timer = "timer",
        #[default]
        Message = "message",
    }
}

impl WaitCause {
    /// What has happened, as a sentence without a capital and a full stop.
    #[must_use]
    pub const fn description(self) -> &'static str {
        match self {
            Self::DeadLetter => "a message could not be applied, and is a dead letter",
            Self::NotRebuilt => "a store was lost, and the instance cannot be rebuilt",
            Self::Recovery => "a store was lost, and the rebuilt instance sends nothing until it is resumed",
            Self::Stuck => "a step has ended, and the saga did not react to it",
            Self::ParkedEffect => "an effect is parked",
            Self::CommandDenied => "the gateway denies the commands of the runner",
            Self::BrokerUnavailable => "the runner cannot use the broker",
            Self::CommandFailing => "a command or a read is retried, because it cannot be carried out now",
            Self::EffectUnauthorized => "the credentials for a service are missing or not accepted",
            Self::CircuitOpen => "a service is failing, and its circuit breaker holds the calls",
            Self::EffectFailing => "a call has failed, and is retried",
            Self::Paused => "an operator has paused the instance",
            Self::TimerOverdue => "a timer is overdue",
            Self::Throttled => "the calls or jobs of an effect have reached a limit",
            Self::NoWorker => "no worker has taken a job yet",
            Self::InProgress => "a step is in progress",
            Self::ChildSaga => "a child saga has not finished",
            Self::Timer => "a timer is not due yet",
            Self::Message => "an event, a signal or an occurrence has not arrived",
        }
    }

    /// What an operator should do. `None` if such waiting is normal.
    #[must_use]
    pub const fn advice(self) -> Option<&'static str> {
        Some(match self {
            Self::DeadLetter => {
                "Read its cause first. Correct the manifest or the message, and replay the dead letter."
            }
            Self::NotRebuilt => {
                "It may never have existed. If it was open, do its remaining work by hand, or with `schedule backfill` for a schedule with `for_rows`. For `step.NAME`, ask the service of that step whether calls are missing. Then `saga kill` clears the entry."
            }
            Self::Recovery => {
                "Compare the instance with its aggregates. If its saga has changed since its start, check its amounts too: no stream says when it was migrated. Decide about its parked effects first. Then resume it to send its work, or kill it to drop that."
            }
            Self::Stuck => {
                "Add a program for that end of the step, deploy it, and retry the instance. If you have discarded the step, cancel or kill the instance."
            }
            Self::ParkedEffect => {
                "If the call had an attempt, ask the service whether it was carried out. Otherwise correct the cause. Then retry or settle the effect."
            }
            Self::CommandDenied => {
                "Give the runner a valid key with the role `node`. The commands are then sent again."
            }
            Self::BrokerUnavailable => "Run `cloudlysis doctor`, and repair the NATS servers.",
            Self::CommandFailing => {
                "Read the error. Repair the aggregate or the view that it names, or check that the runner reaches the gateway."
            }
            Self::EffectUnauthorized => "Replace the secret of the effect. The calls then continue.",
            Self::CircuitOpen | Self::EffectFailing => {
                "Repair the service. The calls then continue, and a retry makes them at once."
            }
            Self::Paused => "Resume the instance.",
            Self::TimerOverdue => {
                "A timer waits for earlier messages and responses. Decide about the dead letters, or run `cloudlysis doctor`."
            }
            Self::Throttled
            | Self::NoWorker
            | Self::InProgress
            | Self::ChildSaga
            | Self::Timer
            | Self::Message => {
                return None;
            }
        })
    }

    /// Whether the waiting ends only through an operation on the instance, its effect or its dead letter. These causes come first.
    #[must_use]
    pub fn needs_decision(self) -> bool {
        self <= Self::ParkedEffect
    }

    /// Whether a finished instance can have it too.
    #[must_use]
    pub const fn outlives_instance(self) -> bool {
        matches!(self, Self::NotRebuilt | Self::Recovery)
    }

    /// Whether an instance can have this cause, if its row shows that one.
    pub(crate) fn is_possible_with(self, by_row: Self) -> bool {
        match self {
            Self::DeadLetter | Self::NotRebuilt | Self::Recovery => true,
            Self::Paused | Self::Stuck | Self::ChildSaga | Self::Timer | Self::Message => by_row == self,
            Self::TimerOverdue => [Self::InProgress, Self::ChildSaga, Self::Timer].contains(&by_row),
            Self::ParkedEffect
            | Self::CommandDenied
            | Self::BrokerUnavailable
            | Self::CommandFailing
            | Self::EffectUnauthorized
            | Self::CircuitOpen
            | Self::EffectFailing
            | Self::Throttled
            | Self::NoWorker
            | Self::InProgress => by_row == Self::InProgress,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cause_has_the_same_name_everywhere() {
        assert!(WaitCause::ALL.is_sorted());
        for cause in WaitCause::ALL {
            assert_eq!(serde_json::json!(cause), cause.as_str());
        }
    }
}

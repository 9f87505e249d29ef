//! The invariants, injected faults and marks of the runner itself.

cloudlysis_machine::register! {
    invariants: Invariant {
        KEEP_1 = "INV-KEEP-1", "a finished row is indexed once, and removed when its retention is over";
    }

    faults: InjectedFault {
        RUNNER_TICK_FOLLOWS_TICK = "RunnerTickFollowsTick", "a tick asks for the next tick as a follow-up, instead of waiting for its deadline";
        RESTORE_TRUSTS_BACKUP = "RestoreTrustsBackup", "a restored runner continues as if it had done nothing since the backup";
        RETENTION_TOO_SOON = "RetentionTooSoon", "finished instances and effects are removed after half of their retention";
        DRAIN_CALLS_ON = "DrainCallsOn", "a stopped runner starts new calls";
        DRAIN_SENDS_ON = "DrainSendsOn", "the outbox still sends after the runner has reported its drain";
    }

    marks: Mark {
        INSTANCE_RETIRED = "instance_retired", "the retention of a finished instance was over, and it was removed";
        EFFECT_RETIRED = "effect_retired", "the retention of a settled effect was over, and it was removed";
    }
}

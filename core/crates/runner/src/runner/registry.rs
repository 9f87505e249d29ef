//! The invariants, injected faults and marks of the runner itself.

cloudlysis_machine::register! {
    invariants: Invariant {
        KEEP_1 = "INV-KEEP-1", "a finished row is indexed once, and removed when its retention is over";
        KEEP_2 = "INV-KEEP-2", "compression changes neither an instance nor its history";
        SAGA_26 = "INV-SAGA-26", "no saga gets a message whose version an earlier message of its aggregate has";
        SIGNAL_1 = "INV-SIGNAL-1", "a signal whose sender was not told that its instance is missing reaches the instance, or is a dead letter";
        CUT_1 = "INV-CUT-1", "the streams of an exact backup have no work that its stores have not requested, so its restore holds no command";
        TIME_1 = "INV-TIME-1", "a timer fires only after its instance has got every message that was stored before the timer was due";
        TIME_2 = "INV-TIME-2", "a message that was stored more than a second after a timer was due does not overtake the timer";
        TIME_3 = "INV-TIME-3", "a timer that falls due in an outage of the broker, or within its grace period, fires when that period ends";
    }

    faults: InjectedFault {
        RUNNER_TICK_FOLLOWS_TICK = "RunnerTickFollowsTick", "a tick asks for the next tick as a follow-up, instead of waiting for its deadline";
        RUNNER_ERASURE_SKIPS_RECEIVERS = "RunnerErasureSkipsReceivers", "an erasure misses the children of a parent with many sources";
        RUNNER_ERASURE_SKIPS_OUTBOX = "RunnerErasureSkipsOutbox", "an erasure counts as clean while the outbox repeats a message or awaits a read";
        RUNNER_ERASURE_SKIPS_REMOVALS = "RunnerErasureSkipsRemovals", "an erasure does not wait for the sagas that it has started";
        RUNNER_ERASURE_KEEPS_DEAD_LETTERS = "RunnerErasureKeepsDeadLetters", "the events of an erased aggregate stay as dead letters";
        RUNNER_FORGETS_ERASURE = "RunnerForgetsErasure", "sagas get the events that another producer publishes for an erased aggregate";
        RUNNER_TAKES_COPY = "RunnerTakesCopy", "sagas get a message of our own nodes that was published again";
        RUNNER_FORGETS_VERSIONS = "RunnerForgetsVersions", "sagas get a message of another producer whose version is taken";
        RESTORE_TRUSTS_BACKUP = "RestoreTrustsBackup", "a restored runner continues as if it had done nothing since the backup";
        RETENTION_TOO_SOON = "RetentionTooSoon", "finished instances and effects are removed after half of their retention";
        DRAIN_CALLS_ON = "DrainCallsOn", "a stopped runner starts new calls";
        DRAIN_SENDS_ON = "DrainSendsOn", "the outbox still sends after the runner has reported its drain";
        TIMER_OVERTAKES_STREAM = "TimerOvertakesStream", "a timer fires although the streams are not read up to its time";
        TIMER_OVERTAKES_OUTCOME = "TimerOvertakesOutcome", "a timer fires although a command of its instance has no response";
        TIMER_OVERTAKES_DEAD_LETTER = "TimerOvertakesDeadLetter", "a timer fires although an event for its instance is a dead letter";
        DEFERRED_TIMER_OVERTAKES = "DeferredTimerOvertakes", "a deferred timer fires although the event before it has become a dead letter";
        TIMER_WAITS_FOR_OLDER_EVENT = "TimerWaitsForOlderEvent", "a timer waits for a dead letter that is older than its instance";
        TIMER_IGNORES_OUTAGE = "TimerIgnoresOutage", "a timer fires as soon as the broker is back";
        MESSAGE_OVERTAKES_TIMER = "MessageOvertakesTimer", "a late message is applied before a timer that is overdue";
    }

    marks: Mark {
        INSTANCE_COMPRESSED = "instance_compressed", "a finished instance and its history became one compressed row";
        INSTANCE_RETIRED = "instance_retired", "the retention of a finished instance was over, and it was removed";
        EFFECT_RETIRED = "effect_retired", "the retention of a settled effect was over, and it was removed";
    }
}

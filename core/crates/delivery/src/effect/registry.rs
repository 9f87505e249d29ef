//! The invariants, injected faults and marks of effects.

cloudlysis_machine::register! {
    invariants: Invariant {
        EFF_1 = "INV-EFF-1", "the start of an attempt is durable before the attempt is released";
        EFF_2 = "INV-EFF-2", "the idempotency key is the same in every attempt";
        EFF_3 = "INV-EFF-3", "an effect has at most one attempt in flight";
        EFF_4 = "INV-EFF-4", "an effect is settled once, and the same commit contains its result; an effect that needs attention changes only when an operator acts";
        EFF_5 = "INV-EFF-5", "an attempt without a response is recorded, and an at-most-once effect is not repeated after it, unless an operator says so";
        EFF_6 = "INV-EFF-6", "no attempt starts after the time limit of its effect";
        EFF_7 = "INV-EFF-7", "after a circuit breaker opens, each call to its upstream waits for a pause, until the upstream answers";
        EFF_8 = "INV-EFF-8", "the calls in flight, and the calls or jobs that start within a period, do not exceed the limits of their key";
        EFF_9 = "INV-EFF-9", "a refusal after an attempt without a response is not a definite refusal: the saga learns that the effect may have been carried out, or an operator decides";
        EFF_10 = "INV-EFF-10", "if a service asks to wait, no attempt starts before that time is over";
        EFF_11 = "INV-EFF-11", "after a restore, an effect that may have been called since the backup is called only if an operator says so";
        EFF_12 = "INV-EFF-12", "a slow commit does not use up the time of an attempt";
        EFF_13 = "INV-EFF-13", "an upstream that fails does not delay the first attempt of an effect with another upstream";
        EFF_14 = "INV-EFF-14", "retries that fail or hang do not delay a first attempt beyond the first pause of the circuit breaker";
        EFF_15 = "INV-EFF-15", "by default, credentials that a service does not accept make an effect wait, and do not end it";
        EFF_16 = "INV-EFF-16", "credentials that a service does not accept do not delay the first attempt of another tenant, or of an effect with another name";
        EFF_17 = "INV-EFF-17", "no value moves a call to another path or subject: the effect needs attention instead";
        EFF_18 = "INV-EFF-18", "only the current lease can extend or end a job";
        EFF_19 = "INV-EFF-19", "no worker gets a job after it was cancelled";
        EFF_20 = "INV-EFF-20", "no job gets a slot while its key has `at_once` of them";
        EFF_21 = "INV-EFF-21", "the jobs of a key get slots in the order of their arrival, less their head starts";
        EFF_22 = "INV-EFF-22", "when no step is pending, no job waits beside a free slot";
        EFF_23 = "INV-EFF-23", "the result of an effect says if the body of its response is lost";
        DEP_4 = "INV-DEP-4", "after an attempt in doubt, all requests under its key are equal, unless an operator migrates the effect";
        DEP_5 = "INV-DEP-5", "the result of a job is checked by its own definition";
    }

    faults: InjectedFault {
        EFFECT_KEY_PER_ATTEMPT = "EffectKeyPerAttempt", "every attempt of an effect has its own idempotency key";
        EFFECT_IGNORES_PIN = "EffectIgnoresPin", "a call that has not begun uses the current definition, whatever its pin is";
        EFFECT_FOLLOWS_MANIFEST = "EffectFollowsManifest", "a call in doubt uses the current definition of its effect";
        JOB_FOLLOWS_MANIFEST = "JobFollowsManifest", "a job uses the current definition of its effect";
        EFFECT_FORGET_INTERRUPTED = "EffectForgetInterrupted", "a call that was interrupted by a crash is not counted as ambiguous";
        EFFECT_RETRY_AT_MOST_ONCE = "EffectRetryAtMostOnce", "an at-most-once effect is repeated after an attempt without a response";
        EFFECT_RETRY_IN_DOUBT = "EffectRetryInDoubt", "an at-most-once effect that may have been carried out is repeated although no operator allowed it";
        EFFECT_SETTLE_UNTOLD = "EffectSettleUntold", "the saga does not learn the outcome of an effect that an operator settled";
        EFFECT_ACCEPT_STALE = "EffectAcceptStale", "the response to an earlier attempt settles the current one";
        EFFECT_TRUST_REFUSAL = "EffectTrustRefusal", "a refusal after an attempt without a response counts as definite";
        EFFECT_FORGETS_WAIT = "EffectForgetsWait", "a restart ends the wait that a service has asked for, and closes all circuit breakers";
        EFFECT_IGNORE_RETRY_AFTER = "EffectIgnoreRetryAfter", "a `Retry-After` of a service is ignored";
        EFFECT_FORGET_LEDGER = "EffectForgetLedger", "a redelivered effect command is executed again";
        EFFECT_PAUSE_IN_DOUBT = "EffectPauseInDoubt", "the row of an effect says that an attempt is in flight, although the effect waits for its next attempt";
        EFFECT_CURSOR_STAYS = "EffectCursorStays", "the runner keeps searching the disk for open effects although none are left";
        EFFECT_IGNORE_CIRCUIT = "EffectIgnoreCircuit", "an upstream is called although its circuit breaker is open";
        EFFECT_SHARE_CIRCUIT = "EffectShareCircuit", "all computed upstreams of an effect share one circuit breaker";
        EFFECT_PROBE_WITH_RETRIES = "EffectProbeWithRetries", "an effect that was never called waits for its upstream behind retries";
        EFFECT_FAIL_UNAUTHORIZED = "EffectFailUnauthorized", "an effect fails when its service does not accept its credentials";
        EFFECT_SHARE_CREDENTIALS = "EffectShareCredentials", "credentials that are not accepted open the circuit breaker of the whole service";
        EFFECT_TRUST_ADDRESS = "EffectTrustAddress", "a call is made although a value has moved it to another path or subject";
        EFFECT_IGNORE_TIME = "EffectIgnoreTime", "an effect is retried after its time limit";
        EFFECT_NEVER_HELD = "EffectNeverHeld", "effects are called before the streams are verified";
        EFFECT_IGNORE_THROTTLE = "EffectIgnoreThrottle", "a call starts although the maximum number of calls is in flight for its key";
        EFFECT_IGNORE_RATE = "EffectIgnoreRate", "a call starts although the maximum number of calls per second has started for its key";
        EFFECT_START_NOT_STORED = "EffectStartNotStored", "an attempt is released although its start is not stored";
        EFFECT_COUNTS_COMMIT = "EffectCountsCommit", "the time of a slow commit counts towards the timeout of a call";
        JOB_ACCEPT_LOST_LEASE = "JobAcceptLostLease", "a worker that has lost its lease can end the job";
        JOB_IGNORE_CANCEL = "JobIgnoreCancel", "a cancelled job stays in its queue";
        JOB_IGNORE_SLOTS = "JobIgnoreSlots", "a job gets a slot although other jobs have all of them";
        JOB_PASSES_EARLIER = "JobPassesEarlier", "the last job that waits for a slot gets it";
        EFFECT_HIDES_LOST_BODY = "EffectHidesLostBody", "a response whose body is lost looks like one without a body";
        JOB_LEAVES_SLOT_FREE = "JobLeavesSlotFree", "the slot of a job that has ended is not given to the next one";
        JOB_PARKED_KEEPS_SLOT = "JobParkedKeepsSlot", "a parked job keeps its slot";
        JOB_IGNORE_RATE = "JobIgnoreRate", "workers take jobs more often than the rate allows";
        JOB_FORGETS_WAITING = "JobForgetsWaiting", "a recovered runner does not look for jobs that wait beside a free slot";
        RETENTION_FORGETS_EFFECT = "RetentionForgetsEffect", "a settled effect is not indexed, and is never removed";
    }

    marks: Mark {
        EFFECT_DUPLICATE = "effect_duplicate", "a command whose effect was already known was not executed again";
        EFFECT_RETRY_UNKNOWN = "effect_retry_unknown", "a call without a response was retried under the same idempotency key";
        EFFECT_RESUMED = "effect_resumed", "a call that was interrupted by a restart was continued under the same idempotency key";
        EFFECT_STALE = "effect_stale", "the response to an earlier attempt was ignored";
        EFFECT_REFUSED_IN_DOUBT = "effect_refused_in_doubt", "an effect was refused after an attempt that may have been carried out";
        EFFECT_ASKED_TO_WAIT = "effect_asked_to_wait", "an upstream asked to wait before the next call";
        EFFECT_UNAUTHORIZED = "effect_unauthorized", "a service did not accept the credentials of a call, and the effect waited for new ones";
        EFFECT_NEEDS_ATTENTION = "effect_parked", "an effect cannot continue, and is parked";
        EFFECT_RETRIED_BY_HAND = "effect_retried_by_hand", "an operator retried a parked effect";
        EFFECT_SETTLED_BY_HAND = "effect_settled_by_hand", "an operator settled an effect";
        EFFECT_OUT_OF_TIME = "effect_out_of_time", "an effect was not done within its time limit and is parked";
        EFFECT_CIRCUIT_OPENED = "effect_circuit_opened", "an upstream failed too often, and its circuit breaker opened";
        EFFECT_PROBED = "effect_probed", "one call was sent to check whether an upstream answers again";
        EFFECT_HELD = "effect_held", "an effect waited because the circuit breaker of its upstream was open";
        EFFECT_FORGOTTEN = "effect_forgotten", "an effect waited for its upstream on disk only, because the queue in memory was full";
        EFFECT_THROTTLE_FULL = "effect_lane_full", "an effect waited because the maximum number of calls was in flight for its key";
        EFFECT_THROTTLE_PACED = "effect_lane_paced", "an effect waited because the maximum number of calls per second had started for its key";
        EFFECT_THROTTLE_FORGOTTEN = "effect_lane_forgotten", "an effect waited for its throttle on disk only, because the queue in memory was full";
        EFFECT_THROTTLES_CROWDED = "effect_lanes_crowded", "an effect waited because too many keys with limits were in use";
        EFFECT_HANDED_BACK = "effect_handed_back", "an effect that was dispatched inside a commit returned its result inside a commit";
        EFFECT_QUEUED = "effect_queued", "an effect waited on disk because the maximum number of effects was in memory";
        JOB_LEASE_LOST = "job_lease_lost", "a lease ended because of a missing heartbeat or its timeout";
        JOB_REPORT_REFUSED = "job_report_refused", "a worker reported about a job whose lease it had lost";
        JOB_CANCELLED = "job_cancelled", "a job was cancelled because its saga compensates";
    }
}

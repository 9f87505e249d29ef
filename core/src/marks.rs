//! Coverage marks: a list of rare branches, and counters of how often a run took each one.
//!
//! A machine calls `cx.mark(Mark::ConsumerDuplicate)`, and the driver counts. The simulator fails if its seeds never
//! hit a mark of this list. Nodes export the counts as metrics: a mark that is hit in production but not in the
//! simulator shows a gap in the tests.

macro_rules! marks {
    ($($mark:ident = $id:literal, $sentence:literal;)*) => {
        /// Every rare branch that is counted.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Mark { $(#[doc = $sentence] $mark,)* }

        impl Mark {
            /// Every mark, in the order of declaration.
            pub const ALL: &'static [Self] = &[$(Self::$mark,)*];

            /// Its stable name in metrics and reports.
            #[must_use]
            pub const fn id(self) -> &'static str {
                match self { $(Self::$mark => $id,)* }
            }

            /// What happened when the mark is hit.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$mark => $sentence,)* }
            }
        }
    };
}

marks! {
    ConsumerDuplicate = "gate_duplicate", "a message at or below the checkpoint was acknowledged again and not applied";
    ConsumerGap = "gate_gap", "a delivery skipped a consumer sequence: the consumer started again at its checkpoint";
    ConsumerStaleGeneration = "gate_stale_generation", "a delivery of an earlier consumer generation was dropped";
    ConsumerPullLost = "gate_pull_lost", "no message and no heartbeat arrived for two heartbeats: the pull was given up";
    ConsumerLost = "gate_consumer_lost", "the durable consumer was missing and was created again from the checkpoint";
    ConsumerTailGap = "gate_tail_gap", "a heartbeat named a later delivery than the last one received";
    ConsumerBindUnknown = "gate_bind_unknown", "a request to inspect or create a consumer had no answer and was retried";
    ConsumerMoved = "gate_moved", "the leader of the consumer changed: the consumer was bound again, and its stream was checked";
    ConsumerLostSight = "gate_lost_sight", "a request to inspect the stream had no answer: the consumer was bound again";
    ConsumerDoubted = "gate_doubted", "the stream contradicted what was seen of it: the consumer checked it again";
    ConsumerTenantJoined = "gate_tenant_joined", "a tenant joined a partition that had already read later messages";
    ConsumerCaughtUp = "gate_caught_up", "tenants that had joined caught up with the others";
    ConsumerForeign = "gate_foreign", "a message of a tenant of another partition was skipped";
    ConsumerAdopted = "gate_adopted", "a stream that was created again was adopted and read from its beginning";
    OutboxRetryUnknown = "outbox_retry_unknown", "a request without an answer was retried under the same id";
    OutboxRetryBusy = "outbox_retry_busy", "a request that was definitely not carried out was retried";
    OutboxStale = "outbox_stale", "the answer to an earlier attempt was ignored";
    OutboxFoundOwn = "outbox_found_own", "after a conflict, the message on the subject was our own earlier one";
    OutboxForeign = "outbox_foreign", "after a conflict, the message on the subject was not ours";
    OutboxWindowFull = "outbox_window_full", "the outbox had too many entries in memory: a new one waited on disk";
    OutboxLaneBlocked = "outbox_lane_blocked", "an entry waited for an earlier one of its lane";
    OutboxGaveUp = "outbox_gave_up", "an entry was retried for too long and became a dead letter";
    OutboxLetGo = "outbox_let_go", "an entry that had been given up was sent again because an operator replayed it";
    OutboxHeld = "outbox_held", "an answer arrived before the streams were verified: the entry was kept";
    SagaDuplicateCause = "saga_duplicate_cause", "an event that its instance had already applied was ignored";
    SagaAbsorbed = "saga_absorbed", "an event for a finished instance was ignored";
    SagaCompensated = "saga_compensated", "an instance finished by compensating";
    SagaCompensationWaited = "saga_compensation_waited", "compensation waited for work that was still in flight";
    SagaUndoingRepeated = "saga_undoing_repeated", "an operator retried a refused step of a compensation";
    SagaDoneByHand = "saga_done_by_hand", "an operator marked a step of a compensation as done by hand";
    SagaEndDropped = "saga_end_dropped", "an operator discarded the result of a work item, and its instance no longer waits for it";
    SagaCancelled = "saga_cancelled", "an operator cancelled an instance, and it compensated";
    SagaKilled = "saga_killed", "an operator killed an instance";
    SagaPinned = "saga_pinned", "an instance reacted by a definition that is not the current one";
    SagaReplayed = "saga_replayed", "an operator replayed an event that the consumer of a saga had already passed";
    SagaRestarted = "saga_restarted", "an operator restarted a finished instance";
    SagaMigrated = "saga_migrated", "an operator migrated an instance to the current definition";
    InstanceRetired = "instance_retired", "the retention of a finished instance was over, and it was removed";
    EffectRetired = "effect_retired", "the retention of a settled effect was over, and it was removed";
    SagaHeld = "saga_held", "a message for a paused instance was held";
    SagaUncorrelated = "saga_uncorrelated", "a message arrived for an instance that does not exist";
    EffectDuplicate = "effect_duplicate", "a command whose effect was already known was not executed again";
    EffectRetryUnknown = "effect_retry_unknown", "a call without an answer was retried under the same idempotency key";
    EffectResumed = "effect_resumed", "a call that was interrupted by a restart was continued under the same idempotency key";
    EffectStale = "effect_stale", "the answer to an earlier attempt was ignored";
    EffectRefusedInDoubt = "effect_refused_in_doubt", "an effect was refused after an attempt that may have been carried out";
    EffectAskedToWait = "effect_asked_to_wait", "an upstream asked to wait before the next call";
    EffectNeedsAttention = "effect_parked", "an effect ran out of attempts, or may not be repeated, and needs manual action";
    EffectRetriedByHand = "effect_retried_by_hand", "an operator retried an effect that needed manual action";
    EffectSettledByHand = "effect_settled_by_hand", "an operator settled an effect";
    EffectOutOfTime = "effect_out_of_time", "an effect was not done within its time limit and needs manual action";
    EffectCircuitOpened = "effect_circuit_opened", "an upstream failed too often, and its circuit breaker opened";
    EffectProbed = "effect_probed", "one call was sent to check whether an upstream answers again";
    EffectHeld = "effect_held", "an effect waited because the circuit breaker of its upstream was open";
    EffectForgotten = "effect_forgotten", "an effect waited for its upstream on disk only, because the queue in memory was full";
    EffectThrottleFull = "effect_lane_full", "an effect waited because the maximum number of calls was in flight for its key";
    EffectThrottlePaced = "effect_lane_paced", "an effect waited because the maximum number of calls per second had started for its key";
    EffectThrottleForgotten = "effect_lane_forgotten", "an effect waited for its throttle on disk only, because the queue in memory was full";
    EffectThrottlesCrowded = "effect_lanes_crowded", "an effect waited because too many keys with limits were in use";
    EffectHandedBack = "effect_handed_back", "an effect that was dispatched inside a commit returned its result inside a commit";
    EffectQueued = "effect_queued", "an effect waited on disk because the maximum number of effects was in memory";
    ScheduleCrowded = "schedule_crowded", "the maximum number of timers fired in one step";
    RecurringMissed = "recurring_missed", "occurrences of a schedule were missed: they were too old or too many";
    RecurringSkipped = "recurring_skipped", "an occurrence was skipped because the previous one was still running";
    RecurringQueued = "recurring_queued", "an occurrence waited for the end of the previous one";
    RecurringResumed = "recurring_resumed", "a schedule resumed with occurrences that had become due while it was paused";
    RecurringTriggered = "recurring_triggered", "an operator triggered an occurrence";
    RecurringBackfilled = "recurring_backfilled", "a backfill fired an occurrence";
    RecurringBackfillWaited = "recurring_backfill_waited", "a backfill waited for the end of another occurrence";
    RecurringAskedAgain = "recurring_asked_again", "an operator repeated a request that was already carried out, and nothing fired";
    TimerStale = "timer_stale", "a timer fired, but its instance no longer waited for it";
    FairnessDeferred = "fairness_deferred", "a message waited because its tenant had used up its time slice";
    FairnessFull = "fairness_full", "too many messages were deferred: a tenant applied one message for each that it deferred";
    AggregateDeferred = "aggregate_deferred", "a command waited because its tenant had used up its time slice";
    DeadLetterParked = "quarantine_parked", "a message could not be applied and became a dead letter";
    DeadLetterFollowed = "quarantine_followed", "a later message of a blocked key was stored behind the first one";
    DeadLetterReplayed = "quarantine_replayed", "a dead letter was applied because an operator replayed it";
    DeadLetterDiscarded = "quarantine_discarded", "an operator discarded a dead letter";
    DeadLetterFailedAgain = "quarantine_failed_again", "a dead letter was replayed and failed again";
    AggregateDuplicate = "aggregate_duplicate", "a command id that was already answered got the same answer";
    AggregateConflict = "aggregate_conflict", "another writer appended first: the command was decided again";
    AggregateFoundOwn = "aggregate_found_own", "after a conflict or an append without an answer, our own events were found in the stream";
    AggregateUnknown = "aggregate_unknown", "an append had no answer";
    AggregateGaveUp = "aggregate_gave_up", "the attempts for a command ran out and its outcome stayed unknown";
    AggregateBusy = "aggregate_busy", "a command was refused because a queue was full";
    AggregateVerified = "aggregate_verified", "a refusal was decided again on the state read from the stream";
    AggregateStale = "aggregate_stale", "the answer to an earlier attempt was ignored";
    AggregateUnreadable = "aggregate_unreadable", "an aggregate could not read its history, or not apply a new event: its commands wait until that is fixed";
    AggregateGapAccepted = "aggregate_gap_accepted", "a history with missing events was read, because an operator had accepted them";
    AggregateDoubted = "aggregate_doubted", "the stream contradicted what was seen of it: the node checked it again";
    AggregateSameRefusal = "aggregate_same_refusal", "a refused command id got the same refusal again";
    ProjectionDeleted = "projection_deleted", "a row was removed by the program of its view";
    ProjectionRepeated = "projection_repeated", "events that a view had already applied arrived under another sequence";
    ProjectionRebuilt = "projection_rebuilt", "another version of a view began to answer queries";
    ProjectionRemoved = "projection_removed", "a version of a view was removed, with its consumer";
    ProjectionDropped = "projection_dropped", "an operator dropped an event from a view";
    ProjectionGapAccepted = "projection_gap_accepted", "an operator accepted missing events, and the events behind them were replayed";
    ProjectionHole = "projection_hole", "an event arrived whose predecessor is missing from a view";
    DrainForced = "drain_forced", "the drain deadline passed with work still in flight";
}

/// How often each mark was hit.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MarkCounts([u64; Mark::ALL.len()]);

impl Default for MarkCounts {
    fn default() -> Self {
        Self([0; Mark::ALL.len()])
    }
}

impl MarkCounts {
    pub(crate) fn hit(&mut self, mark: Mark) {
        self.0[mark as usize] += 1;
    }

    #[must_use]
    pub const fn count(&self, mark: Mark) -> u64 {
        self.0[mark as usize]
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (count, other) in self.0.iter_mut().zip(other.0) {
            *count += other;
        }
    }

    /// Every mark with its count, in the order of declaration.
    pub fn iter(&self) -> impl Iterator<Item = (Mark, u64)> {
        Mark::ALL.iter().map(|mark| (*mark, self.count(*mark)))
    }
}

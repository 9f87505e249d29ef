//! Injected faults: deliberate bugs that tests can switch on, to prove that an oracle or a test notices them.
//!
//! Each fault is one line at one place in the code. It is off unless the feature `injected-faults` is built and the
//! fault is injected at run time. Without the feature [`InjectedFaults::has`] is always `false`, and the compiler
//! removes these lines.
//!
//! Each fault is noticed twice: by a mutation test of its own machine, and by an oracle of the simulator. The table in
//! `sim-tests` names the oracle and how many seeds it may need. A test checks that every fault is in that table, or
//! is listed with the reason why no world shows it.

#[cfg(test)]
mod tests;

macro_rules! faults {
    ($($fault:ident = $sentence:literal;)*) => {
        /// Every injected fault.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum InjectedFault { $(#[doc = $sentence] $fault,)* }

        impl InjectedFault {
            /// Every fault, in the order of declaration.
            pub const ALL: &'static [Self] = &[$(Self::$fault,)*];

            /// What the fault does.
            #[must_use]
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$fault => $sentence,)* }
            }
        }
    };
}

faults! {
    DriverReleaseBeforeCommit = "the driver releases effects although the commit failed";
    RunnerTickFollowsTick = "a tick asks for the next tick as a follow-up, instead of waiting for its deadline";
    AnswerTimeoutMeansRefused = "a missing answer counts as a definite refusal";
    AnswerErrorMeansRefused = "every error of the broker counts as a definite refusal";
    ConsumerResumeTooFar = "a consumer starts one message too far after its checkpoint";
    ConsumerIgnoreGap = "a consumer ignores that a consumer sequence was skipped";
    ConsumerTrustAckFloor = "a consumer assumes that everything up to the ack floor on the server was applied";
    ConsumerCheckpointLate = "the checkpoint is not written in the turn that applies the message";
    ConsumerTrustSequence = "a consumer does not check that a sequence still contains the same message";
    ConsumerIgnoreHole = "a consumer ignores that messages are missing from the stream";
    ConsumerNeverAudit = "a bound consumer never checks its stream again";
    ConsumerBelieveAtOnce = "a consumer stops at the first contradiction, without checking again";
    ConsumerIgnoreOwner = "a consumer takes over the durable consumer of another store";
    ConsumerIgnoreRival = "a consumer continues although another partition has one of its tenants";
    ConsumerIgnoreStop = "a consumer continues after it was stopped";
    ConsumerJoinForgets = "the messages of a tenant from before it joined are not applied";
    ConsumerJoinTooSoon = "a tenant that joined counts as caught up after one message";
    ConsumerForgetPublished = "a consumer does not remember which of our own messages the stream must contain";
    ConsumerAckAfterGap = "a delivery that is dropped after a gap is acknowledged";
    ConsumerForgetPulls = "a consumer pulls without counting its outstanding pulls";
    ConsumerCatchUpNotStored = "the progress of a tenant that catches up is not stored";
    OutboxTailNotPersisted = "the outbox forgets its tail when it is empty, and reuses positions";
    OutboxDeleteOnUnknown = "the outbox removes an entry without an answer";
    OutboxFreshIdPerAttempt = "every attempt has its own message id, and does not expect to be the first on its subject";
    OutboxAcceptStale = "the outbox accepts the answer to an earlier attempt for the current one";
    OutboxConflictIsForeign = "the outbox retries an entry after a conflict without reading the message on the subject";
    OutboxLaneRunsOn = "later entries of a lane are sent although an earlier one was given up";
    OutboxGivesUpAtOnce = "an entry is given up before it was retried for the configured time";
    OutboxGivesUpForGood = "an entry that was given up is not stored as a dead letter";
    OutboxLooksAtLast = "after a conflict the outbox reads the last message on the subject instead of the first";
    OutboxNeverHeld = "entries are sent before the streams are verified";
    OutboxIgnoreLane = "the entries of one lane are sent in parallel";
    OutboxCursorStays = "the outbox keeps searching the disk for entries although all are in memory";
    OutboxCrowdedOut = "the entries of one tenant may fill the whole memory of the outbox";
    OutboxKeepsItsTurn = "a tenant that has more entries is served again before other tenants";
    OutboxIdNamesAttempt = "the message id contains the number of the attempt";
    OutboxOneTooMany = "the outbox sends one entry more than its limit allows";
    OutboxCountsRemoved = "an entry that was removed from the table is still counted in memory";
    OutboxConflictIsOwn = "after a conflict, the outbox assumes that the message on the subject is its own";
    OutboxRefusalIsSuccess = "a refused entry is reported to its saga as accepted";
    OutboxReleaseMovesCursor = "a released lane moves the cursor past entries that are only on disk";
    SagaSkipDedupe = "an instance does not remember what it has applied";
    SagaForgetInFlight = "compensation does not wait for work that is still in flight";
    SagaCompensateForwards = "compensation starts with the first step";
    SagaReactWhenFinished = "a finished instance still reacts";
    SagaIgnoreWhileUndoing = "messages that arrive during compensation do not change the state";
    SagaPauseLeaks = "a paused instance still reacts";
    SagaForgetHeld = "the messages that were held for a paused instance are lost when it resumes";
    SagaKillLeavesTimers = "the timers of a killed instance are not cancelled";
    SagaFollowsManifest = "a running instance reacts by the current definition instead of its own";
    SagaReplayForgets = "a replayed event starts an instance that existed before and was removed";
    SagaReplayOvertakes = "a replayed event is applied although its saga has dead letters from the same subject";
    SagaForgetDropped = "an instance still waits for a result that an operator has discarded";
    SagaNamesByCause = "the id of a work item is derived from the event that caused it";
    SagaRestartRepeats = "the work items of a restarted instance have the same ids as before";
    SagaRestartOmitsCause = "a restarted instance has no row in `saga_cause`, so lists of open instances omit it";
    SagaUnpinsTooSoon = "a definition is deleted when the first of its instances finishes";
    SagaDispatchAhead = "an effect is dispatched while a command of its instance is still in the outbox";
    SagaStateOnlyCached = "the work of a running instance is committed, but its new state is only cached";
    SagaSignalIdShared = "the id of a signal in the stream does not depend on its instance";
    SagaFirstReadsOldEvents = "a runner without sagas reads no events, so its first saga gets all old ones";
    EffectKeyPerAttempt = "every attempt of an effect has its own idempotency key";
    EffectForgetInterrupted = "a call that was interrupted by a crash is not counted as ambiguous";
    EffectRetryAtMostOnce = "an at-most-once effect is repeated after an attempt without an answer";
    EffectRetryInDoubt = "an at-most-once effect that may have been carried out is repeated although no operator allowed it";
    EffectSettleUntold = "the saga does not learn the outcome of an effect that an operator settled";
    EffectAcceptStale = "the answer to an earlier attempt settles the current one";
    EffectTrustRefusal = "a refusal after an attempt without an answer counts as definite";
    EffectIgnoreRetryAfter = "a `Retry-After` of a service is ignored";
    EffectForgetLedger = "a redelivered effect command is executed again";
    EffectPauseInDoubt = "the row of an effect says that an attempt is in flight, although the effect waits for its next attempt";
    EffectCursorStays = "the runner keeps searching the disk for open effects although none are left";
    EffectIgnoreCircuit = "an upstream is called although its circuit breaker is open";
    EffectIgnoreTime = "an effect is retried after its time limit";
    EffectNeverHeld = "effects are called before the streams are verified";
    EffectIgnoreThrottle = "a call starts although the maximum number of calls is in flight for its key";
    EffectIgnoreRate = "a call starts although the maximum number of calls per second has started for its key";
    RestoreTrustsBackup = "a restored runner continues as if it had done nothing since the backup";
    EffectStartNotStored = "an attempt is released although its start is not stored";
    AggregateConflictIsForeign = "after a conflict, an aggregate does not check whether its own events were stored";
    AggregateForgetUnanswered = "a command is reported as not done although an earlier append had no answer";
    AggregateNoExpectation = "an append does not send the sequence it expects";
    AggregateRefuseUnverified = "a refusal is decided on the state in the store, without reading the stream";
    AggregateRefusalNotRecorded = "a refusal that a saga acts on is not stored in the stream";
    AggregateKeepsOldState = "the state of an older definition is used as the current one";
    AggregateSkipsGap = "missing events are skipped although no operator accepted that";
    AggregateSnapshotOffByOne = "the version in the stored state is too low by one";
    AggregateUnreadableIsRefusal = "an aggregate that cannot be read counts as a refusal";
    AggregateTrustSequence = "an aggregate node does not check that a sequence still contains the same message";
    AggregateNeverAudit = "a bound aggregate node never checks its stream again";
    AggregateRetryUnread = "after a conflict, a command is decided again without reading the stream";
    AggregateQueueUnlimited = "the queue of one aggregate has no limit";
    AggregateSkipUpcast = "an old payload is applied without its `upcast`";
    ProjectionStaleRow = "a view's row is computed from its value at the start of the turn";
    ProjectionSkipDedupe = "a view does not remember what it has applied";
    ProjectionForgetTenant = "the key of a view's row does not contain the tenant";
    ProjectionClearsHalf = "a crash ends the removal of a version's rows, and the remaining rows stay";
    ProjectionShownTooSoon = "a view counts as complete when its build begins";
    ProjectionKeepsOldEntry = "a changed row keeps its old entry in an index";
    ProjectionPromotesBehind = "a version is promoted although it is behind the one that answers queries";
    ProjectionReachesDeadLetter = "a position counts as reached although its event is a dead letter";
    ProjectionForgetDropped = "a dropped event is not recorded";
    ProjectionRowWithoutCheckpoint = "a view's row is committed without the checkpoint past its event";
    ScheduleFireAndKeep = "a timer that has fired stays in its tables";
    ScheduleTrustSleep = "a timer fires when the machine wakes up, without a check of the clock";
    ScheduleHalfCancelled = "a cancelled timer is removed from one table only";
    ScheduleFireAll = "all due timers fire in one step";
    RecurringFireAndStay = "an occurrence that has fired stays the next one";
    RecurringForgetMissed = "occurrences that became due while the node was down do not fire";
    RecurringTrustSleep = "an occurrence fires when the machine wakes up, without a check of the clock";
    RecurringIgnoreOverlap = "an occurrence fires although the previous one is still running";
    RecurringPauseLeaks = "a paused schedule still fires";
    RecurringTriggerAgain = "a trigger request that was already carried out is carried out again";
    RecurringBackfillStays = "a backfill does not move on after an occurrence has fired";
    RecurringRowNotStored = "the row of a schedule changes only in memory";
    FairnessOvertakes = "a message is applied although earlier ones of its tenant are deferred";
    FairnessForgets = "a deferred message is not stored";
    DeadLetterLetThrough = "later messages of a blocked key are applied";
    DeadLetterKeyRunsOn = "a key also covers longer subjects that begin with its subject";
    DeadLetterCountsFirstOnly = "a group counts only the first message of each key";
    DeadLetterFreeTooSoon = "a key is no longer blocked after its first message was released, although others are stored";
    DeadLetterForgetFailed = "a dead letter that fails again is deleted";
    DeadLetterNotStored = "a view's checkpoint passes a failed message that is not stored as a dead letter";
    RetentionTooSoon = "finished instances and effects are removed after half of their retention";
    RetentionForgetsEffect = "a settled effect is not indexed, and is never removed";
    DrainCallsOn = "a stopped runner starts new calls";
    DrainSendsOn = "the outbox still sends after the runner has reported its drain";
    DrainClaimClean = "a drain is reported as clean although work is in flight";
    DrainIgnoreDeadline = "a drain waits for its work beyond the deadline";
    DrainStartsAgain = "a second stop starts the drain again, with its own deadline";
}

/// The faults injected into a machine: none or one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct InjectedFaults {
    #[cfg(any(test, feature = "injected-faults"))]
    planted: Option<InjectedFault>,
}

impl InjectedFaults {
    /// No fault, as in every production build.
    pub const NONE: Self = Self {
        #[cfg(any(test, feature = "injected-faults"))]
        planted: None,
    };

    /// Injects one fault.
    #[cfg(any(test, feature = "injected-faults"))]
    #[must_use]
    pub const fn planted(fault: InjectedFault) -> Self {
        Self { planted: Some(fault) }
    }

    /// Whether this fault is injected.
    #[must_use]
    pub fn has(self, fault: InjectedFault) -> bool {
        #[cfg(any(test, feature = "injected-faults"))]
        {
            self.planted == Some(fault)
        }
        #[cfg(not(any(test, feature = "injected-faults")))]
        {
            let _ = fault;
            false
        }
    }
}

//! All injected faults, with the oracles that must catch them.
//!
//! An oracle that never caught a fault may not work. Each row injects one fault into correct code and runs seeds of the
//! scenario that triggers it. One of the listed invariants must fail. If another oracle fails first, this is reported but
//! does not count.

use crate::plan::Scenario;
use crate::run::Job;
use crate::trace::Keep;
use cloudlysis_core::Invariant;
use cloudlysis_core::faults::InjectedFault;
use std::collections::BTreeSet;

/// An injected fault, and the invariants that it breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mutant {
    pub fault: InjectedFault,
    /// The scenario that triggers it.
    pub scenario: Scenario,
    /// The invariants that it breaks. One of them must fail.
    pub killed_by: &'static [Invariant],
    /// The maximum number of seeds until it is caught.
    pub seeds_max: u64,
}

/// The result of the runs with one injected fault.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MutantResult {
    /// The listed invariant that failed, and the number of seeds until then: 0 if it was the known one.
    pub killed: Option<(Invariant, u64)>,
    /// Other invariants that failed before.
    pub noticed_by: BTreeSet<String>,
}

/// Runs seeds with the injected fault until one of its listed invariants fails.
#[must_use]
pub fn run_mutant(mutant: &Mutant, first_seed: u64) -> MutantResult {
    let mut noticed_by = BTreeSet::new();
    let known = CAUGHT_BY_SEED.iter().find(|(fault, _)| *fault == mutant.fault).map(|(_, seed)| *seed);
    let seeds = known.into_iter().chain((0..mutant.seeds_max).map(|offset| first_seed.wrapping_add(offset)));
    // The known seed is number 0, so the numbers of the others do not depend on the table.
    for (tried, seed) in (u64::from(known.is_none())..).zip(seeds) {
        let job = Job { seed, scenario: mutant.scenario, fault: Some(mutant.fault) };
        let Some(failure) = job.run(Keep::Nothing).0.failure else { continue };
        match failure.invariant() {
            Some(invariant) if mutant.killed_by.contains(&invariant) => {
                return MutantResult { killed: Some((invariant, tried)), noticed_by };
            }
            Some(invariant) => noticed_by.insert(invariant.id().to_owned()),
            None => noticed_by.insert("a panic".to_owned()),
        };
    }
    MutantResult { killed: None, noticed_by }
}

/// Faults that only few worlds show, each with a seed that caught it. It is tried first, to save time. When the machines
/// change, worlds change too: then the search goes on, and `sim mutants` prints the new seed.
const CAUGHT_BY_SEED: &[(InjectedFault, u64)] = &[
    (InjectedFault::ConsumerResumeTooFar, 6),
    (InjectedFault::ConsumerCheckpointLate, 8),
    (InjectedFault::ConsumerTrustSequence, 8),
    (InjectedFault::ConsumerIgnoreHole, 9),
    (InjectedFault::ConsumerNeverAudit, 5),
    (InjectedFault::ConsumerIgnoreOwner, 3),
    (InjectedFault::ConsumerIgnoreRival, 11),
    (InjectedFault::ConsumerIgnoreStop, 3),
    (InjectedFault::ConsumerJoinForgets, 3),
    (InjectedFault::ConsumerJoinTooSoon, 3),
    (InjectedFault::ConsumerForgetPublished, 12),
    (InjectedFault::ConsumerCatchUpNotStored, 30),
    (InjectedFault::OutboxAcceptStale, 4),
    (InjectedFault::OutboxNeverHeld, 194),
    (InjectedFault::OutboxIgnoreLane, 8),
    (InjectedFault::OutboxGivesUpAtOnce, 4),
    (InjectedFault::OutboxLaneRunsOn, 35),
    (InjectedFault::OutboxGivesUpForGood, 35),
    (InjectedFault::OutboxCursorStays, 3),
    (InjectedFault::OutboxKeepsItsTurn, 17),
    (InjectedFault::OutboxOneTooMany, 10),
    (InjectedFault::SagaSkipDedupe, 15),
    (InjectedFault::SagaForgetDropped, 62),
    (InjectedFault::SagaReplayForgets, 14),
    (InjectedFault::EffectRetryAtMostOnce, 4),
    (InjectedFault::EffectRetryInDoubt, 4),
    (InjectedFault::EffectSettleUntold, 5),
    (InjectedFault::EffectAcceptStale, 33),
    (InjectedFault::EffectTrustRefusal, 3),
    (InjectedFault::EffectIgnoreRetryAfter, 4),
    (InjectedFault::EffectForgetLedger, 4),
    (InjectedFault::EffectPauseInDoubt, 4),
    (InjectedFault::EffectCursorStays, 27),
    (InjectedFault::EffectIgnoreCircuit, 3),
    (InjectedFault::EffectNeverHeld, 7),
    (InjectedFault::EffectIgnoreThrottle, 4),
    (InjectedFault::EffectIgnoreRate, 38),
    (InjectedFault::EffectIgnoreTime, 3),
    (InjectedFault::AggregateConflictIsForeign, 4),
    (InjectedFault::AggregateForgetUnanswered, 3),
    (InjectedFault::AggregateRefuseUnverified, 4),
    (InjectedFault::AggregateSkipsGap, 44),
    (InjectedFault::AggregateUnreadableIsRefusal, 44),
    (InjectedFault::AggregateTrustSequence, 3),
    (InjectedFault::AggregateNeverAudit, 18),
    (InjectedFault::AggregateQueueUnlimited, 27),
    (InjectedFault::ProjectionSkipDedupe, 62),
    (InjectedFault::ProjectionForgetDropped, 23),
    (InjectedFault::RecurringFireAndStay, 3),
    (InjectedFault::RecurringTriggerAgain, 4),
    (InjectedFault::RecurringBackfillStays, 6),
    (InjectedFault::FairnessOvertakes, 282),
    (InjectedFault::FairnessForgets, 68),
    (InjectedFault::DeadLetterLetThrough, 8),
    (InjectedFault::DeadLetterKeyRunsOn, 3),
    (InjectedFault::DeadLetterFreeTooSoon, 33),
    (InjectedFault::DeadLetterNotStored, 3),
    (InjectedFault::RetentionTooSoon, 12),
    (InjectedFault::DrainCallsOn, 3),
    (InjectedFault::DrainSendsOn, 136),
    (InjectedFault::DrainClaimClean, 64),
    (InjectedFault::DrainIgnoreDeadline, 4),
    (InjectedFault::DrainStartsAgain, 3),
];

const fn mutant(
    fault: InjectedFault,
    scenario: Scenario,
    seeds_max: u64,
    killed_by: &'static [Invariant],
) -> Mutant {
    Mutant { fault, scenario, killed_by, seeds_max }
}

pub const MUTANTS: &[Mutant] = &[
    mutant(InjectedFault::DriverReleaseBeforeCommit, Scenario::Crashes, 100, &[Invariant::Drv1]),
    mutant(InjectedFault::RunnerTickFollowsTick, Scenario::Calm, 300, &[Invariant::Drv3]),
    mutant(InjectedFault::AnswerTimeoutMeansRefused, Scenario::Network, 100, &[Invariant::Agg2]),
    mutant(InjectedFault::AnswerErrorMeansRefused, Scenario::SimulatedServer, 300, &[Invariant::Ans1]),
    mutant(InjectedFault::ConsumerResumeTooFar, Scenario::Crashes, 100, &[Invariant::Consumer2]),
    mutant(
        InjectedFault::ConsumerIgnoreGap,
        Scenario::Network,
        100,
        &[Invariant::Consumer2, Invariant::Prj2],
    ),
    mutant(InjectedFault::ConsumerTrustAckFloor, Scenario::Operators, 300, &[Invariant::Prj2]),
    mutant(InjectedFault::ConsumerCheckpointLate, Scenario::Calm, 100, &[Invariant::Consumer3]),
    mutant(InjectedFault::ConsumerTrustSequence, Scenario::Disaster, 300, &[Invariant::Div1]),
    mutant(InjectedFault::ConsumerIgnoreHole, Scenario::Disaster, 300, &[Invariant::Div1]),
    mutant(InjectedFault::ConsumerNeverAudit, Scenario::Disaster, 300, &[Invariant::Div1]),
    mutant(InjectedFault::ConsumerBelieveAtOnce, Scenario::Cluster, 300, &[Invariant::Live1]),
    mutant(InjectedFault::ConsumerIgnoreOwner, Scenario::Network, 100, &[Invariant::Consumer7]),
    mutant(InjectedFault::ConsumerIgnoreRival, Scenario::Network, 100, &[Invariant::Consumer7]),
    mutant(InjectedFault::ConsumerIgnoreStop, Scenario::Operators, 100, &[Invariant::Drn1]),
    mutant(InjectedFault::ConsumerJoinForgets, Scenario::Calm, 300, &[Invariant::Prj2]),
    mutant(InjectedFault::ConsumerJoinTooSoon, Scenario::Calm, 300, &[Invariant::Prj2]),
    mutant(InjectedFault::ConsumerForgetPublished, Scenario::Disaster, 300, &[Invariant::Div1]),
    mutant(InjectedFault::ConsumerAckAfterGap, Scenario::Network, 300, &[Invariant::Consumer1]),
    mutant(InjectedFault::ConsumerForgetPulls, Scenario::Calm, 300, &[Invariant::Consumer4]),
    mutant(InjectedFault::ConsumerCatchUpNotStored, Scenario::Calm, 300, &[Invariant::Consumer8]),
    mutant(InjectedFault::OutboxTailNotPersisted, Scenario::Crashes, 100, &[Invariant::Drv2]),
    mutant(InjectedFault::OutboxDeleteOnUnknown, Scenario::Network, 100, &[Invariant::Out2]),
    mutant(InjectedFault::OutboxFreshIdPerAttempt, Scenario::Network, 300, &[Invariant::Once1]),
    mutant(InjectedFault::OutboxAcceptStale, Scenario::Services, 100, &[Invariant::Out2]),
    mutant(InjectedFault::OutboxConflictIsForeign, Scenario::Everything, 300, &[Invariant::Live1]),
    mutant(InjectedFault::OutboxNeverHeld, Scenario::Disaster, 1_000, &[Invariant::Div1]),
    mutant(InjectedFault::OutboxIgnoreLane, Scenario::Calm, 100, &[Invariant::Out1]),
    mutant(InjectedFault::OutboxGivesUpAtOnce, Scenario::Network, 300, &[Invariant::Out9]),
    mutant(InjectedFault::OutboxLaneRunsOn, Scenario::Network, 300, &[Invariant::Out8]),
    mutant(InjectedFault::OutboxGivesUpForGood, Scenario::Network, 300, &[Invariant::Out2, Invariant::Out8]),
    mutant(InjectedFault::OutboxCursorStays, Scenario::Crashes, 300, &[Invariant::Live1]),
    mutant(InjectedFault::OutboxCrowdedOut, Scenario::Calm, 100, &[Invariant::Out7]),
    mutant(InjectedFault::OutboxKeepsItsTurn, Scenario::Calm, 100, &[Invariant::Out7]),
    mutant(InjectedFault::OutboxIdNamesAttempt, Scenario::Network, 300, &[Invariant::Out3]),
    mutant(InjectedFault::OutboxOneTooMany, Scenario::Calm, 300, &[Invariant::Out4]),
    mutant(InjectedFault::OutboxCountsRemoved, Scenario::Calm, 300, &[Invariant::Out5]),
    mutant(InjectedFault::OutboxConflictIsOwn, Scenario::SimulatedServer, 300, &[Invariant::Out6]),
    mutant(InjectedFault::OutboxRefusalIsSuccess, Scenario::Calm, 300, &[Invariant::Cons1]),
    mutant(InjectedFault::SagaSkipDedupe, Scenario::Operators, 100, &[Invariant::Saga1]),
    mutant(InjectedFault::SagaForgetInFlight, Scenario::Calm, 100, &[Invariant::Saga3]),
    mutant(InjectedFault::SagaCompensateForwards, Scenario::Services, 100, &[Invariant::Saga3]),
    mutant(InjectedFault::SagaReactWhenFinished, Scenario::Calm, 500, &[Invariant::Saga2]),
    mutant(InjectedFault::SagaIgnoreWhileUndoing, Scenario::Calm, 100, &[Invariant::Saga12]),
    mutant(InjectedFault::SagaPauseLeaks, Scenario::Operators, 100, &[Invariant::Saga6]),
    mutant(InjectedFault::SagaForgetHeld, Scenario::Operators, 100, &[Invariant::Live1, Invariant::Saga11]),
    mutant(InjectedFault::SagaKillLeavesTimers, Scenario::Operators, 100, &[Invariant::Saga7]),
    mutant(InjectedFault::SagaFollowsManifest, Scenario::Crashes, 300, &[Invariant::Saga8]),
    mutant(InjectedFault::SagaForgetDropped, Scenario::Network, 500, &[Invariant::Saga11]),
    mutant(InjectedFault::SagaRestartRepeats, Scenario::Operators, 300, &[Invariant::Saga9]),
    mutant(InjectedFault::SagaRestartOmitsCause, Scenario::Operators, 300, &[Invariant::Saga16]),
    mutant(InjectedFault::SagaNamesByCause, Scenario::Calm, 10, &[Invariant::Saga13]),
    mutant(InjectedFault::SagaReplayForgets, Scenario::Network, 500, &[Invariant::Saga10]),
    mutant(InjectedFault::SagaUnpinsTooSoon, Scenario::Calm, 100, &[Invariant::Saga8]),
    mutant(InjectedFault::SagaDispatchAhead, Scenario::Calm, 100, &[Invariant::Saga5]),
    mutant(InjectedFault::SagaStateOnlyCached, Scenario::Calm, 300, &[Invariant::Saga4]),
    mutant(InjectedFault::EffectKeyPerAttempt, Scenario::Services, 100, &[Invariant::Eff2]),
    mutant(InjectedFault::EffectForgetInterrupted, Scenario::Crashes, 100, &[Invariant::Eff5]),
    mutant(InjectedFault::EffectRetryAtMostOnce, Scenario::Services, 100, &[Invariant::Eff5]),
    mutant(InjectedFault::EffectRetryInDoubt, Scenario::Services, 300, &[Invariant::Eff5]),
    mutant(InjectedFault::EffectSettleUntold, Scenario::Operators, 300, &[Invariant::Eff4]),
    mutant(InjectedFault::EffectAcceptStale, Scenario::Services, 100, &[Invariant::Once1, Invariant::Dead1]),
    mutant(InjectedFault::EffectTrustRefusal, Scenario::Services, 100, &[Invariant::Eff9]),
    mutant(InjectedFault::EffectIgnoreRetryAfter, Scenario::Services, 100, &[Invariant::Eff10]),
    mutant(InjectedFault::EffectForgetLedger, Scenario::Operators, 100, &[Invariant::Eff4]),
    mutant(InjectedFault::EffectPauseInDoubt, Scenario::Services, 100, &[Invariant::Eff3]),
    mutant(InjectedFault::EffectCursorStays, Scenario::Crashes, 100, &[Invariant::Live1]),
    mutant(InjectedFault::EffectIgnoreCircuit, Scenario::Services, 100, &[Invariant::Eff7]),
    mutant(InjectedFault::EffectNeverHeld, Scenario::Calm, 100, &[Invariant::Consumer7]),
    mutant(InjectedFault::EffectIgnoreThrottle, Scenario::Calm, 300, &[Invariant::Eff8]),
    mutant(InjectedFault::EffectIgnoreRate, Scenario::Calm, 300, &[Invariant::Eff8]),
    mutant(InjectedFault::EffectIgnoreTime, Scenario::Services, 100, &[Invariant::Eff6]),
    mutant(InjectedFault::EffectStartNotStored, Scenario::Calm, 300, &[Invariant::Eff1]),
    mutant(InjectedFault::AggregateConflictIsForeign, Scenario::Network, 300, &[Invariant::Agg2]),
    mutant(InjectedFault::AggregateForgetUnanswered, Scenario::Cluster, 2_000, &[Invariant::Agg2]),
    mutant(InjectedFault::AggregateNoExpectation, Scenario::Owners, 100, &[Invariant::Agg1]),
    mutant(InjectedFault::AggregateRefuseUnverified, Scenario::Owners, 100, &[Invariant::Agg7]),
    mutant(InjectedFault::AggregateRefusalNotRecorded, Scenario::Calm, 100, &[Invariant::Agg2]),
    mutant(InjectedFault::AggregateKeepsOldState, Scenario::Crashes, 100, &[Invariant::Agg6]),
    mutant(InjectedFault::AggregateSnapshotOffByOne, Scenario::Calm, 100, &[Invariant::Agg6]),
    mutant(InjectedFault::AggregateSkipsGap, Scenario::Disaster, 500, &[Invariant::Div1]),
    mutant(InjectedFault::AggregateUnreadableIsRefusal, Scenario::Disaster, 500, &[Invariant::Agg5]),
    mutant(InjectedFault::AggregateTrustSequence, Scenario::Disaster, 300, &[Invariant::Div1]),
    mutant(InjectedFault::AggregateNeverAudit, Scenario::Disaster, 300, &[Invariant::Div1]),
    mutant(InjectedFault::AggregateRetryUnread, Scenario::Owners, 300, &[Invariant::Agg3]),
    mutant(InjectedFault::AggregateQueueUnlimited, Scenario::Calm, 300, &[Invariant::Agg4]),
    mutant(InjectedFault::AggregateSkipUpcast, Scenario::Calm, 300, &[Invariant::Agg9]),
    mutant(InjectedFault::ProjectionStaleRow, Scenario::Calm, 100, &[Invariant::Prj2]),
    mutant(InjectedFault::ProjectionSkipDedupe, Scenario::Operators, 100, &[Invariant::Prj2]),
    mutant(InjectedFault::ProjectionForgetTenant, Scenario::Calm, 100, &[Invariant::Ten1]),
    mutant(InjectedFault::ProjectionClearsHalf, Scenario::Crashes, 500, &[Invariant::Prj2, Invariant::Prj4]),
    mutant(InjectedFault::ProjectionShownTooSoon, Scenario::Operators, 300, &[Invariant::Prj4]),
    mutant(InjectedFault::ProjectionKeepsOldEntry, Scenario::Calm, 100, &[Invariant::Prj5]),
    mutant(InjectedFault::ProjectionPromotesBehind, Scenario::Operators, 500, &[Invariant::Prj6]),
    mutant(InjectedFault::ProjectionReachesDeadLetter, Scenario::Operators, 500, &[Invariant::Prj7]),
    mutant(InjectedFault::ProjectionForgetDropped, Scenario::Operators, 500, &[Invariant::Prj3]),
    mutant(InjectedFault::ProjectionRowWithoutCheckpoint, Scenario::Calm, 300, &[Invariant::Prj1]),
    mutant(InjectedFault::ScheduleFireAndKeep, Scenario::Calm, 100, &[Invariant::Sch2]),
    mutant(InjectedFault::ScheduleTrustSleep, Scenario::Calm, 100, &[Invariant::Sch3]),
    mutant(InjectedFault::ScheduleHalfCancelled, Scenario::Calm, 100, &[Invariant::Sch1]),
    mutant(InjectedFault::ScheduleFireAll, Scenario::Crashes, 300, &[Invariant::Sch4]),
    mutant(InjectedFault::RecurringFireAndStay, Scenario::Calm, 100, &[Invariant::Cron1]),
    mutant(InjectedFault::RecurringForgetMissed, Scenario::Operators, 300, &[Invariant::Cron3]),
    mutant(InjectedFault::RecurringTrustSleep, Scenario::Calm, 100, &[Invariant::Cron2]),
    mutant(InjectedFault::RecurringIgnoreOverlap, Scenario::Calm, 300, &[Invariant::Cron5]),
    mutant(InjectedFault::RecurringPauseLeaks, Scenario::Operators, 100, &[Invariant::Cron6]),
    mutant(InjectedFault::RecurringTriggerAgain, Scenario::Operators, 100, &[Invariant::Cron7]),
    mutant(InjectedFault::RecurringBackfillStays, Scenario::Operators, 100, &[Invariant::Cron7]),
    mutant(InjectedFault::RecurringRowNotStored, Scenario::Calm, 300, &[Invariant::Cron4]),
    mutant(
        InjectedFault::FairnessOvertakes,
        Scenario::Calm,
        500,
        &[Invariant::Consumer2, Invariant::Prj2, Invariant::Prj3],
    ),
    mutant(InjectedFault::FairnessForgets, Scenario::Calm, 300, &[Invariant::Fair1]),
    mutant(InjectedFault::DeadLetterLetThrough, Scenario::Operators, 1_500, &[Invariant::Dead1]),
    mutant(InjectedFault::DeadLetterKeyRunsOn, Scenario::Operators, 300, &[Invariant::Dead1]),
    mutant(InjectedFault::DeadLetterCountsFirstOnly, Scenario::Operators, 300, &[Invariant::Dead3]),
    mutant(InjectedFault::DeadLetterFreeTooSoon, Scenario::Operators, 500, &[Invariant::Dead1]),
    mutant(InjectedFault::DeadLetterForgetFailed, Scenario::Operators, 500, &[Invariant::Dead4]),
    mutant(InjectedFault::DeadLetterNotStored, Scenario::Operators, 300, &[Invariant::Dead2]),
    mutant(InjectedFault::RetentionTooSoon, Scenario::Calm, 300, &[Invariant::Keep1]),
    mutant(InjectedFault::RetentionForgetsEffect, Scenario::Calm, 100, &[Invariant::Keep1]),
    mutant(InjectedFault::DrainCallsOn, Scenario::Operators, 300, &[Invariant::Drn5]),
    mutant(InjectedFault::DrainSendsOn, Scenario::Operators, 1_500, &[Invariant::Drn5]),
    mutant(InjectedFault::DrainClaimClean, Scenario::Operators, 300, &[Invariant::Drn2]),
    mutant(InjectedFault::DrainIgnoreDeadline, Scenario::Operators, 300, &[Invariant::Drn3]),
    mutant(InjectedFault::DrainStartsAgain, Scenario::Operators, 300, &[Invariant::Drn4]),
];

//! All injected faults, with the oracles that must catch them.
//!
//! An oracle that never caught a fault may not work. Each row injects one fault into correct code and runs seeds of the
//! scenario that triggers it. One of the listed invariants must fail. If another oracle fails first, this is reported but
//! does not count.

use crate::app::Application;
use crate::plan::Scenario;
use crate::run::Job;
use crate::trace::Keep;
use cloudlysis_core::Invariant;
use cloudlysis_core::faults::InjectedFault;
use cloudlysis_core::registry::{faults, invariants};
use std::collections::BTreeSet;

/// An injected fault, and the invariants that it breaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Mutant {
    pub fault: InjectedFault,
    pub application: Application,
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
    let first_number: u64 = if known.is_some() { 0 } else { 1 };
    for (tried, seed) in (first_number..).zip(seeds) {
        let job = Job {
            application: mutant.application,
            seed,
            scenario: mutant.scenario,
            fault: Some(mutant.fault),
        };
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
    (faults::CONSUMER_TRUST_STREAM_END, 184_455_985_533_052),
    (faults::SAGA_TIMER_KEEPS_GRACE, 19_462),
    (faults::SAGA_IGNORES_NEXT_RUN, 13_925),
    (faults::JOB_ACCEPT_LOST_LEASE, 77),
    (faults::JOB_IGNORE_CANCEL, 32),
    (faults::SAGA_SIGNAL_ID_SHARED, 18),
    (faults::CONSUMER_RESUME_TOO_FAR, 6),
    (faults::CONSUMER_TRUST_ACK_FLOOR, 11),
    (faults::CONSUMER_CHECKPOINT_LATE, 8),
    (faults::CONSUMER_TRUST_SEQUENCE, 8),
    (faults::CONSUMER_IGNORE_HOLE, 9),
    (faults::CONSUMER_NEVER_AUDIT, 5),
    (faults::CONSUMER_IGNORE_OWNER, 3),
    (faults::CONSUMER_IGNORE_RIVAL, 11),
    (faults::CONSUMER_IGNORE_STOP, 3),
    (faults::CONSUMER_JOIN_FORGETS, 3),
    (faults::CONSUMER_JOIN_TOO_SOON, 3),
    (faults::CONSUMER_FORGET_PUBLISHED, 12),
    (faults::CONSUMER_CATCH_UP_NOT_STORED, 30),
    (faults::OUTBOX_FRESH_ID_PER_ATTEMPT, 4),
    (faults::OUTBOX_ACCEPT_STALE, 11),
    (faults::OUTBOX_NEVER_HELD, 194),
    (faults::OUTBOX_IGNORE_LANE, 8),
    (faults::OUTBOX_GIVES_UP_AT_ONCE, 6),
    (faults::OUTBOX_LANE_RUNS_ON, 17),
    (faults::OUTBOX_GIVES_UP_FOR_GOOD, 17),
    (faults::OUTBOX_CURSOR_STAYS, 3),
    (faults::OUTBOX_CROWDED_OUT, 7),
    (faults::OUTBOX_KEEPS_ITS_TURN, 17),
    (faults::OUTBOX_ID_NAMES_ATTEMPT, 6),
    (faults::OUTBOX_ONE_TOO_MANY, 10),
    (faults::SAGA_SKIP_DEDUPE, 15),
    (faults::BATCH_FORGETS_PROGRESS, 39),
    (faults::SAGA_KILL_LEAVES_TIMERS, 16),
    (faults::SAGA_FORGET_DROPPED, 39),
    (faults::SAGA_REPLAY_FORGETS, 14),
    (faults::EFFECT_RETRY_AT_MOST_ONCE, 27),
    (faults::EFFECT_RETRY_IN_DOUBT, 88),
    (faults::EFFECT_SETTLE_UNTOLD, 5),
    (faults::EFFECT_ACCEPT_STALE, 33),
    (faults::EFFECT_TRUST_REFUSAL, 3),
    (faults::EFFECT_IGNORE_RETRY_AFTER, 4),
    (faults::EFFECT_FORGET_LEDGER, 5),
    (faults::EFFECT_PAUSE_IN_DOUBT, 4),
    (faults::EFFECT_CURSOR_STAYS, 27),
    (faults::EFFECT_IGNORE_CIRCUIT, 3),
    (faults::EFFECT_NEVER_HELD, 7),
    (faults::EFFECT_IGNORE_THROTTLE, 4),
    (faults::EFFECT_IGNORE_RATE, 38),
    (faults::EFFECT_IGNORE_TIME, 3),
    (faults::AGGREGATE_CONFLICT_IS_FOREIGN, 4),
    (faults::AGGREGATE_FORGET_UNANSWERED, 3),
    (faults::AGGREGATE_REFUSE_UNVERIFIED, 4),
    (faults::AGGREGATE_SKIPS_GAP, 44),
    (faults::AGGREGATE_UNREADABLE_IS_REFUSAL, 44),
    (faults::AGGREGATE_TRUST_SEQUENCE, 10),
    (faults::AGGREGATE_NEVER_AUDIT, 18),
    (faults::AGGREGATE_QUEUE_UNLIMITED, 27),
    (faults::PROJECTION_SKIP_DEDUPE, 62),
    (faults::PROJECTION_FORGETS_UPCASTS, 28),
    (faults::PROJECTION_PROMOTES_BEHIND, 4),
    (faults::PROJECTION_FORGET_DROPPED, 23),
    (faults::MESSAGE_OVERTAKES_TIMER, 3),
    (faults::RECURRING_FIRE_AND_STAY, 3),
    (faults::RECURRING_TRIGGER_AGAIN, 7),
    (faults::RECURRING_BACKFILL_STAYS, 6),
    (faults::FAIRNESS_OVERTAKES, 284),
    (faults::FAIRNESS_FORGETS, 68),
    (faults::DEAD_LETTER_LET_THROUGH, 8),
    (faults::DEAD_LETTER_FREE_TOO_SOON, 33),
    (faults::RETENTION_TOO_SOON, 12),
    (faults::DRAIN_CALLS_ON, 3),
    (faults::DRAIN_SENDS_ON, 177),
    (faults::DRAIN_CLAIM_CLEAN, 64),
    (faults::DRAIN_IGNORE_DEADLINE, 4),
    (faults::DRAIN_STARTS_AGAIN, 3),
    (faults::TIMER_OVERTAKES_OUTCOME, 5),
    (faults::TIMER_OVERTAKES_DEAD_LETTER, 33),
    (faults::SAGA_OLD_OUTCOME_IS_NEW, 19),
    (faults::SAGA_TRUSTS_OLD_TIMER, 8),
    (faults::SAGA_TRUSTS_OLD_EVENT, 20),
    (faults::SAGA_EVENT_OVERTAKES_RESULT, 20),
    (faults::SAGA_KEEPS_UNSENT_COMMANDS, 175),
    (faults::RESTORE_TRUSTS_BACKUP, 29),
    (faults::SAGA_HIDES_IGNORED_START, 6),
    (faults::SAGA_RUN_TAKES_ALL, 6),
    (faults::EFFECT_COUNTS_COMMIT, 13),
    (faults::EFFECT_SHARE_CIRCUIT, 32),
    (faults::EFFECT_PROBE_WITH_RETRIES, 168),
    (faults::EFFECT_SHARE_CREDENTIALS, 49),
    (faults::DEFERRED_TIMER_OVERTAKES, 197),
    (faults::EFFECT_FORGETS_WAIT, 27),
    (faults::SAGA_SENDS_UNKNOWN_COMMAND, 20),
    (faults::SAGA_CHILD_FORGETS_REBUILD, 120),
    (faults::SAGA_COUNTS_TWICE, 62),
    (faults::BATCH_CHILD_COMES_FIRST, 141),
    (faults::BATCH_TRUSTS_CAUSE, 48),
    (faults::PROJECTION_READ_PASSES_DEAD_LETTER, 22),
    (faults::OUTBOX_WAITING_KEEPS_PLACE, 116),
    (faults::SAGA_ERASURE_KEEPS_HISTORY, 3),
    (faults::SAGA_RUN_TAKES_RESULT, 6),
    (faults::CONSUMER_ACKS_OLD_GENERATION, 17),
    (faults::SAGA_REPLAY_OVERTAKES, 46),
    (faults::OUTBOX_RELEASE_MOVES_CURSOR, 28),
    (faults::TIMER_WAITS_FOR_OLDER_EVENT, 10),
    (faults::SAGA_FIRST_READS_OLD_EVENTS, 4),
    (faults::SAGA_HIDES_LOST_INSTANCE, 3),
    (faults::SAGA_ANY_CHILD_DELAYS_END, 7),
    (faults::SAGA_STARTS_CHILD_TWICE, 127),
    (faults::BATCH_DRY_RUN_GUESSES, 60),
    (faults::SWEEP_LEAVES_HISTORIES, 28),
    (faults::OUTBOX_LOOKS_AT_LAST, 28),
    (faults::SAGA_RUN_TAKES_COPY, 3),
    (faults::AGGREGATE_TAKES_OPEN_CLAIM, 628),
    (faults::AGGREGATE_SHARES_IDS, 5),
    (faults::SAGA_TRUSTS_REPEATED_READ, 16),
    (faults::DEAD_LETTER_DECIDES_UNSEEN, 9_045_039),
    (faults::RUNNER_FORGETS_ERASURE, 127),
    (faults::RUNNER_FORGETS_VERSIONS, 6),
    (faults::SAGA_CHILD_LACKS_SOURCES, 7),
    (faults::PROJECTION_FORGETS_ERASURE, 18),
    (faults::SAGA_RUN_FORGETS_CALLS, 18),
    (faults::SAGA_ERASURE_KEEPS_RESPONSES, 21),
    (faults::SAGA_ERASURE_SKIPS_CALLS, 31),
];

const fn mutant(
    fault: InjectedFault,
    scenario: Scenario,
    seeds_max: u64,
    killed_by: &'static [Invariant],
) -> Mutant {
    Mutant { fault, application: Application::Shop, scenario, killed_by, seeds_max }
}

/// A fault that only a world with the club shows.
const fn of_club(
    fault: InjectedFault,
    scenario: Scenario,
    seeds_max: u64,
    killed_by: &'static [Invariant],
) -> Mutant {
    Mutant { application: Application::Club, ..mutant(fault, scenario, seeds_max, killed_by) }
}

/// A fault that keeps data of an erased guest.
const fn of_hotel(fault: InjectedFault, scenario: Scenario) -> Mutant {
    Mutant { application: Application::Hotel, ..mutant(fault, scenario, 100, &[invariants::ERS_3]) }
}

/// A fault in a feature that only generated applications use.
const fn of_generated(fault: InjectedFault, scenario: Scenario, killed_by: &'static [Invariant]) -> Mutant {
    Mutant { application: Application::Generated, ..mutant(fault, scenario, 500, killed_by) }
}

pub const MUTANTS: &[Mutant] = &[
    mutant(faults::DRIVER_RELEASE_BEFORE_COMMIT, Scenario::Crashes, 100, &[invariants::DRV_1]),
    mutant(faults::RUNNER_TICK_FOLLOWS_TICK, Scenario::Calm, 300, &[invariants::DRV_3]),
    mutant(faults::RESPONSE_TIMEOUT_MEANS_REFUSED, Scenario::Network, 100, &[invariants::AGG_2]),
    mutant(faults::RESPONSE_ERROR_MEANS_REFUSED, Scenario::SimulatedServer, 300, &[invariants::ANS_1]),
    mutant(faults::CONSUMER_RESUME_TOO_FAR, Scenario::Crashes, 100, &[invariants::CONSUMER_2]),
    mutant(faults::CONSUMER_IGNORE_GAP, Scenario::Network, 100, &[invariants::CONSUMER_2, invariants::PRJ_2]),
    mutant(faults::CONSUMER_TRUST_ACK_FLOOR, Scenario::Operators, 300, &[invariants::PRJ_2]),
    mutant(faults::CONSUMER_CHECKPOINT_LATE, Scenario::Calm, 100, &[invariants::CONSUMER_3]),
    mutant(
        faults::CONSUMER_TRUST_SEQUENCE,
        Scenario::Disaster,
        300,
        &[invariants::CONSUMER_6, invariants::DIV_1],
    ),
    mutant(faults::CONSUMER_IGNORE_HOLE, Scenario::Disaster, 300, &[invariants::CONSUMER_6]),
    mutant(
        faults::CONSUMER_NEVER_AUDIT,
        Scenario::Disaster,
        300,
        &[invariants::CONSUMER_6, invariants::DIV_1],
    ),
    mutant(faults::CONSUMER_BELIEVE_AT_ONCE, Scenario::Cluster, 300, &[invariants::LIVE_1]),
    mutant(faults::CONSUMER_IGNORE_OWNER, Scenario::Network, 100, &[invariants::CONSUMER_7]),
    mutant(faults::CONSUMER_IGNORE_RIVAL, Scenario::Network, 100, &[invariants::CONSUMER_7]),
    mutant(faults::CONSUMER_IGNORE_STOP, Scenario::Operators, 100, &[invariants::DRN_1]),
    mutant(faults::CONSUMER_JOIN_FORGETS, Scenario::Calm, 300, &[invariants::PRJ_2]),
    mutant(faults::CONSUMER_JOIN_TOO_SOON, Scenario::Calm, 300, &[invariants::PRJ_2]),
    mutant(faults::CONSUMER_FORGET_PUBLISHED, Scenario::Disaster, 300, &[invariants::DIV_1]),
    mutant(faults::CONSUMER_ACK_AFTER_GAP, Scenario::Network, 300, &[invariants::CONSUMER_1]),
    mutant(faults::CONSUMER_FORGET_PULLS, Scenario::Calm, 300, &[invariants::CONSUMER_4]),
    mutant(faults::CONSUMER_CATCH_UP_NOT_STORED, Scenario::Calm, 300, &[invariants::CONSUMER_8]),
    mutant(faults::OUTBOX_TAIL_NOT_PERSISTED, Scenario::Crashes, 100, &[invariants::DRV_2]),
    mutant(faults::OUTBOX_DELETE_ON_UNKNOWN, Scenario::Network, 100, &[invariants::OUT_2]),
    mutant(faults::OUTBOX_FRESH_ID_PER_ATTEMPT, Scenario::Network, 300, &[invariants::ONCE_1]),
    mutant(faults::OUTBOX_ACCEPT_STALE, Scenario::Services, 100, &[invariants::OUT_2]),
    mutant(faults::OUTBOX_CONFLICT_IS_FOREIGN, Scenario::Everything, 300, &[invariants::LIVE_1]),
    mutant(faults::OUTBOX_NEVER_HELD, Scenario::Disaster, 1_000, &[invariants::DIV_1]),
    mutant(faults::OUTBOX_IGNORE_LANE, Scenario::Calm, 100, &[invariants::OUT_1]),
    mutant(faults::OUTBOX_GIVES_UP_AT_ONCE, Scenario::Network, 300, &[invariants::OUT_9]),
    mutant(faults::OUTBOX_LANE_RUNS_ON, Scenario::Network, 300, &[invariants::OUT_8]),
    mutant(faults::OUTBOX_GIVES_UP_FOR_GOOD, Scenario::Network, 300, &[invariants::OUT_2, invariants::OUT_8]),
    mutant(faults::OUTBOX_CURSOR_STAYS, Scenario::Crashes, 300, &[invariants::LIVE_1]),
    mutant(faults::OUTBOX_CROWDED_OUT, Scenario::Calm, 100, &[invariants::OUT_7]),
    mutant(faults::OUTBOX_KEEPS_ITS_TURN, Scenario::Calm, 100, &[invariants::OUT_7]),
    mutant(faults::OUTBOX_ID_NAMES_ATTEMPT, Scenario::Network, 300, &[invariants::OUT_3]),
    mutant(faults::OUTBOX_ONE_TOO_MANY, Scenario::Calm, 300, &[invariants::OUT_4]),
    mutant(faults::OUTBOX_COUNTS_REMOVED, Scenario::Calm, 300, &[invariants::OUT_5]),
    mutant(faults::OUTBOX_CONFLICT_IS_OWN, Scenario::SimulatedServer, 300, &[invariants::OUT_6]),
    mutant(faults::OUTBOX_REFUSAL_IS_SUCCESS, Scenario::Calm, 300, &[invariants::CONS_1]),
    mutant(faults::SAGA_SKIP_DEDUPE, Scenario::Operators, 100, &[invariants::SAGA_1]),
    mutant(faults::SAGA_FORGET_IN_FLIGHT, Scenario::Calm, 100, &[invariants::SAGA_3]),
    mutant(faults::SAGA_COMPENSATE_FORWARDS, Scenario::Services, 100, &[invariants::SAGA_3]),
    mutant(faults::SAGA_REACT_WHEN_FINISHED, Scenario::Calm, 500, &[invariants::SAGA_2]),
    mutant(faults::SAGA_IGNORE_WHILE_UNDOING, Scenario::Calm, 100, &[invariants::SAGA_12]),
    mutant(faults::SAGA_PAUSE_LEAKS, Scenario::Operators, 100, &[invariants::SAGA_6]),
    mutant(faults::SAGA_FORGET_HELD, Scenario::Operators, 100, &[invariants::LIVE_1, invariants::SAGA_11]),
    mutant(faults::SAGA_KILL_LEAVES_TIMERS, Scenario::Operators, 100, &[invariants::SAGA_7]),
    mutant(faults::SAGA_FOLLOWS_MANIFEST, Scenario::Crashes, 300, &[invariants::SAGA_8]),
    mutant(faults::SAGA_FORGET_DROPPED, Scenario::Network, 500, &[invariants::SAGA_11]),
    mutant(faults::SAGA_RESTART_REPEATS, Scenario::Operators, 300, &[invariants::SAGA_9]),
    mutant(faults::SAGA_RESTART_OMITS_CAUSE, Scenario::Operators, 300, &[invariants::SAGA_16]),
    mutant(faults::SAGA_INDEX_KEEPS_OLD, Scenario::Calm, 10, &[invariants::SAGA_19]),
    mutant(faults::BATCH_FORGETS_PROGRESS, Scenario::Crashes, 200, &[invariants::BATCH_1]),
    mutant(faults::SAGA_NAMES_BY_CAUSE, Scenario::Calm, 10, &[invariants::SAGA_13]),
    mutant(faults::SAGA_REPLAY_FORGETS, Scenario::Network, 500, &[invariants::SAGA_10]),
    mutant(faults::SAGA_UNPINS_TOO_SOON, Scenario::Calm, 100, &[invariants::SAGA_8]),
    mutant(faults::SAGA_DISPATCH_AHEAD, Scenario::Calm, 100, &[invariants::SAGA_5]),
    mutant(faults::SAGA_STATE_ONLY_CACHED, Scenario::Calm, 300, &[invariants::SAGA_4]),
    mutant(faults::EFFECT_KEY_PER_ATTEMPT, Scenario::Services, 100, &[invariants::EFF_2]),
    mutant(faults::EFFECT_FORGET_INTERRUPTED, Scenario::Crashes, 100, &[invariants::EFF_5]),
    mutant(faults::EFFECT_RETRY_AT_MOST_ONCE, Scenario::Services, 100, &[invariants::EFF_5]),
    mutant(faults::EFFECT_RETRY_IN_DOUBT, Scenario::Services, 300, &[invariants::EFF_5]),
    mutant(faults::EFFECT_SETTLE_UNTOLD, Scenario::Operators, 300, &[invariants::EFF_4]),
    mutant(faults::EFFECT_ACCEPT_STALE, Scenario::Services, 100, &[invariants::ONCE_1, invariants::DEAD_1]),
    mutant(faults::EFFECT_TRUST_REFUSAL, Scenario::Services, 100, &[invariants::EFF_9]),
    mutant(faults::EFFECT_IGNORE_RETRY_AFTER, Scenario::Services, 100, &[invariants::EFF_10]),
    mutant(faults::EFFECT_FORGET_LEDGER, Scenario::Operators, 100, &[invariants::EFF_4]),
    mutant(faults::EFFECT_PAUSE_IN_DOUBT, Scenario::Services, 100, &[invariants::EFF_3]),
    mutant(faults::EFFECT_CURSOR_STAYS, Scenario::Crashes, 100, &[invariants::LIVE_1]),
    mutant(faults::EFFECT_IGNORE_CIRCUIT, Scenario::Services, 100, &[invariants::EFF_7]),
    mutant(faults::EFFECT_NEVER_HELD, Scenario::Calm, 100, &[invariants::CONSUMER_7]),
    mutant(faults::EFFECT_IGNORE_THROTTLE, Scenario::Calm, 300, &[invariants::EFF_8]),
    mutant(faults::EFFECT_IGNORE_RATE, Scenario::Calm, 300, &[invariants::EFF_8]),
    mutant(faults::EFFECT_IGNORE_TIME, Scenario::Services, 100, &[invariants::EFF_6]),
    mutant(faults::EFFECT_START_NOT_STORED, Scenario::Calm, 300, &[invariants::EFF_1]),
    mutant(faults::AGGREGATE_CONFLICT_IS_FOREIGN, Scenario::Network, 300, &[invariants::AGG_2]),
    mutant(faults::AGGREGATE_FORGET_UNANSWERED, Scenario::Cluster, 2_000, &[invariants::AGG_2]),
    mutant(faults::AGGREGATE_NO_EXPECTATION, Scenario::Owners, 100, &[invariants::AGG_1]),
    mutant(faults::AGGREGATE_REFUSE_UNVERIFIED, Scenario::Owners, 100, &[invariants::AGG_7]),
    mutant(faults::AGGREGATE_REFUSAL_NOT_RECORDED, Scenario::Calm, 100, &[invariants::AGG_2]),
    mutant(faults::AGGREGATE_KEEPS_OLD_STATE, Scenario::Crashes, 100, &[invariants::AGG_6]),
    mutant(faults::AGGREGATE_SNAPSHOT_OFF_BY_ONE, Scenario::Calm, 100, &[invariants::AGG_6]),
    mutant(faults::AGGREGATE_SKIPS_GAP, Scenario::Disaster, 500, &[invariants::AGG_8, invariants::DIV_1]),
    mutant(faults::AGGREGATE_UNREADABLE_IS_REFUSAL, Scenario::Disaster, 500, &[invariants::AGG_5]),
    mutant(faults::AGGREGATE_TRUST_SEQUENCE, Scenario::Disaster, 300, &[invariants::AGG_8]),
    mutant(faults::AGGREGATE_NEVER_AUDIT, Scenario::Disaster, 300, &[invariants::AGG_8]),
    mutant(faults::AGGREGATE_RETRY_UNREAD, Scenario::Owners, 300, &[invariants::AGG_3]),
    mutant(faults::AGGREGATE_REPEAT_IS_NEW, Scenario::Owners, 300, &[invariants::AGG_10]),
    mutant(faults::AGGREGATE_QUEUE_UNLIMITED, Scenario::Calm, 300, &[invariants::AGG_4]),
    mutant(faults::AGGREGATE_SKIP_UPCAST, Scenario::Calm, 300, &[invariants::AGG_9]),
    mutant(faults::PROJECTION_STALE_ROW, Scenario::Calm, 100, &[invariants::PRJ_2]),
    mutant(faults::PROJECTION_SKIP_DEDUPE, Scenario::Operators, 100, &[invariants::PRJ_2]),
    mutant(faults::PROJECTION_FORGET_TENANT, Scenario::Calm, 100, &[invariants::TEN_1]),
    mutant(faults::PROJECTION_CLEARS_HALF, Scenario::Crashes, 500, &[invariants::PRJ_2, invariants::PRJ_4]),
    mutant(faults::PROJECTION_FORGETS_UPCASTS, Scenario::Crashes, 500, &[invariants::PRJ_2]),
    mutant(faults::PROJECTION_SHOWN_TOO_SOON, Scenario::Operators, 300, &[invariants::PRJ_4]),
    mutant(faults::PROJECTION_KEEPS_OLD_ENTRY, Scenario::Calm, 100, &[invariants::PRJ_5]),
    mutant(faults::PROJECTION_PROMOTES_BEHIND, Scenario::Operators, 500, &[invariants::PRJ_6]),
    mutant(faults::PROJECTION_REACHES_DEAD_LETTER, Scenario::Operators, 500, &[invariants::PRJ_7]),
    mutant(faults::PROJECTION_FORGET_DROPPED, Scenario::Operators, 500, &[invariants::PRJ_3]),
    mutant(faults::PROJECTION_ROW_WITHOUT_CHECKPOINT, Scenario::Calm, 300, &[invariants::PRJ_1]),
    mutant(faults::SCHEDULE_FIRE_AND_KEEP, Scenario::Calm, 100, &[invariants::SCH_2]),
    mutant(faults::SCHEDULE_TRUST_SLEEP, Scenario::Calm, 100, &[invariants::SCH_3]),
    mutant(faults::SCHEDULE_HALF_CANCELLED, Scenario::Calm, 100, &[invariants::SCH_1]),
    mutant(faults::SCHEDULE_FIRE_ALL, Scenario::Crashes, 300, &[invariants::SCH_4]),
    mutant(faults::TIMER_OVERTAKES_STREAM, Scenario::Crashes, 100, &[invariants::TIME_1]),
    mutant(faults::MESSAGE_OVERTAKES_TIMER, Scenario::Crashes, 100, &[invariants::TIME_2]),
    mutant(faults::RECURRING_FIRE_AND_STAY, Scenario::Calm, 100, &[invariants::CRON_1]),
    mutant(faults::RECURRING_FORGET_MISSED, Scenario::Operators, 300, &[invariants::CRON_3]),
    mutant(faults::RECURRING_TRUST_SLEEP, Scenario::Calm, 100, &[invariants::CRON_2]),
    mutant(faults::RECURRING_IGNORE_OVERLAP, Scenario::Calm, 300, &[invariants::CRON_5]),
    mutant(faults::RECURRING_PAUSE_LEAKS, Scenario::Operators, 100, &[invariants::CRON_6]),
    mutant(faults::RECURRING_TRIGGER_AGAIN, Scenario::Operators, 100, &[invariants::CRON_7]),
    mutant(faults::RECURRING_BACKFILL_STAYS, Scenario::Operators, 100, &[invariants::CRON_7]),
    mutant(faults::RECURRING_ROW_NOT_STORED, Scenario::Calm, 300, &[invariants::CRON_4]),
    mutant(
        faults::FAIRNESS_OVERTAKES,
        Scenario::Calm,
        500,
        &[invariants::CONSUMER_2, invariants::PRJ_2, invariants::PRJ_3, invariants::PRJ_7],
    ),
    mutant(faults::FAIRNESS_FORGETS, Scenario::Calm, 300, &[invariants::FAIR_1]),
    mutant(faults::DEAD_LETTER_LET_THROUGH, Scenario::Operators, 1_500, &[invariants::DEAD_1]),
    mutant(faults::DEAD_LETTER_KEY_RUNS_ON, Scenario::Operators, 300, &[invariants::DEAD_1]),
    mutant(faults::DEAD_LETTER_COUNTS_FIRST_ONLY, Scenario::Operators, 300, &[invariants::DEAD_3]),
    mutant(faults::DEAD_LETTER_FREE_TOO_SOON, Scenario::Operators, 500, &[invariants::DEAD_1]),
    mutant(faults::DEAD_LETTER_FORGET_FAILED, Scenario::Operators, 500, &[invariants::DEAD_4]),
    mutant(faults::DEAD_LETTER_NOT_STORED, Scenario::Operators, 300, &[invariants::DEAD_2]),
    mutant(faults::RETENTION_TOO_SOON, Scenario::Calm, 300, &[invariants::KEEP_1]),
    mutant(faults::SAGA_COMPRESSION_LOSES_ENTRY, Scenario::Calm, 300, &[invariants::KEEP_2]),
    mutant(faults::AGGREGATE_EVICTS_COMMANDS, Scenario::Owners, 100, &[invariants::AGG_12]),
    mutant(faults::RETENTION_FORGETS_EFFECT, Scenario::Calm, 100, &[invariants::KEEP_1]),
    mutant(faults::DRAIN_CALLS_ON, Scenario::Operators, 300, &[invariants::DRN_5]),
    mutant(faults::DRAIN_SENDS_ON, Scenario::Operators, 1_500, &[invariants::DRN_5]),
    mutant(faults::DRAIN_CLAIM_CLEAN, Scenario::Operators, 300, &[invariants::DRN_2]),
    mutant(faults::DRAIN_IGNORE_DEADLINE, Scenario::Operators, 300, &[invariants::DRN_3]),
    mutant(faults::DRAIN_STARTS_AGAIN, Scenario::Operators, 300, &[invariants::DRN_4]),
    of_club(faults::TIMER_OVERTAKES_OUTCOME, Scenario::Network, 500, &[invariants::TIME_1]),
    of_club(faults::TIMER_OVERTAKES_DEAD_LETTER, Scenario::Calm, 500, &[invariants::TIME_1]),
    mutant(faults::CONSUMER_TRUST_STREAM_END, Scenario::Everything, 500, &[invariants::TIME_1]),
    of_club(faults::DEFERRED_TIMER_OVERTAKES, Scenario::Everything, 500, &[invariants::TIME_1]),
    of_club(faults::SAGA_TIMER_KEEPS_GRACE, Scenario::Calm, 500, &[invariants::SAGA_24]),
    of_club(faults::SAGA_IGNORES_NEXT_RUN, Scenario::Network, 500, &[invariants::SAGA_24]),
    of_club(faults::SAGA_LATE_COMES_FIRST, Scenario::Calm, 500, &[invariants::TIME_2]),
    of_club(faults::SAGA_OLD_OUTCOME_IS_NEW, Scenario::Calm, 500, &[invariants::SAGA_17]),
    of_club(faults::SAGA_TRUSTS_OLD_TIMER, Scenario::Calm, 500, &[invariants::SAGA_24]),
    of_club(faults::SAGA_TRUSTS_OLD_EVENT, Scenario::Calm, 500, &[invariants::SAGA_24]),
    of_club(faults::SAGA_EVENT_OVERTAKES_RESULT, Scenario::Calm, 500, &[invariants::SAGA_24]),
    of_club(faults::SAGA_KEEPS_UNSENT_COMMANDS, Scenario::Calm, 500, &[invariants::SAGA_24]),
    of_club(faults::RESTORE_TRUSTS_BACKUP, Scenario::Calm, 500, &[invariants::EFF_11]),
    of_club(faults::SAGA_HIDES_IGNORED_START, Scenario::Calm, 500, &[invariants::RENEW_1]),
    of_club(faults::SAGA_RUNS_SHARE_IDS, Scenario::Calm, 500, &[invariants::RENEW_2]),
    of_club(faults::SAGA_RUNS_OUT_OF_ORDER, Scenario::Calm, 500, &[invariants::RENEW_3]),
    of_club(faults::SAGA_RUN_TAKES_ALL, Scenario::Calm, 500, &[invariants::RENEW_4]),
    of_club(faults::AGGREGATE_FAILURE_IS_REFUSAL, Scenario::Calm, 500, &[invariants::AGG_11]),
    of_club(faults::EFFECT_COUNTS_COMMIT, Scenario::Services, 500, &[invariants::EFF_12]),
    of_club(faults::EFFECT_SHARE_CIRCUIT, Scenario::Calm, 500, &[invariants::EFF_13]),
    of_club(faults::EFFECT_PROBE_WITH_RETRIES, Scenario::Calm, 500, &[invariants::EFF_14]),
    of_club(faults::EFFECT_FAIL_UNAUTHORIZED, Scenario::Calm, 500, &[invariants::EFF_15]),
    of_club(faults::EFFECT_SHARE_CREDENTIALS, Scenario::Calm, 500, &[invariants::EFF_16]),
    of_club(faults::EFFECT_TRUST_ADDRESS, Scenario::Calm, 500, &[invariants::EFF_17]),
    of_club(faults::PROJECTION_IGNORES_RESTORE, Scenario::Calm, 500, &[invariants::PRJ_7]),
    of_hotel(faults::SAGA_ERASURE_KEEPS_HISTORY, Scenario::Crashes),
    of_hotel(faults::AGGREGATE_ERASURE_KEEPS_REFUSALS, Scenario::Calm),
    of_hotel(faults::AGGREGATE_ERASURE_KEEPS_STATE, Scenario::Owners),
    of_hotel(faults::SAGA_ERASURE_KEEPS_STATE, Scenario::Calm),
    of_hotel(faults::SAGA_ERASURE_SKIPS_OPEN, Scenario::Calm),
    of_hotel(faults::RUNNER_ERASURE_KEEPS_DEAD_LETTERS, Scenario::Calm),
    Mutant {
        killed_by: &[invariants::SAGA_19],
        ..of_hotel(faults::SAGA_ERASURE_KEEPS_INDEX, Scenario::Calm)
    },
    Mutant {
        killed_by: &[invariants::PRJ_2],
        ..of_hotel(faults::PROJECTION_ERASURE_KEEPS_ROW, Scenario::Calm)
    },
    of_generated(faults::SAGA_ERASURE_KEEPS_RESPONSES, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::SAGA_ERASURE_SKIPS_CALLS, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::SAGA_RUN_FORGETS_CALLS, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::AGGREGATE_KEEPS_CLAIMS, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::JOB_ACCEPT_LOST_LEASE, Scenario::Services, &[invariants::EFF_18]),
    of_generated(faults::JOB_IGNORE_CANCEL, Scenario::Calm, &[invariants::EFF_19]),
    of_generated(faults::SAGA_SIGNAL_ID_SHARED, Scenario::Calm, &[invariants::SAGA_14]),
    mutant(faults::EFFECT_FORGETS_WAIT, Scenario::Services, 500, &[invariants::EFF_10]),
    of_generated(faults::SAGA_SENDS_UNKNOWN_COMMAND, Scenario::Disaster, &[invariants::SAGA_18]),
    of_generated(faults::SAGA_CHILD_FORGETS_REBUILD, Scenario::Disaster, &[invariants::SAGA_17]),
    of_generated(faults::SAGA_RUN_TAKES_RESULT, Scenario::Calm, &[invariants::SAGA_21]),
    of_generated(faults::SAGA_COUNTS_TWICE, Scenario::Operators, &[invariants::SAGA_23]),
    of_generated(faults::BATCH_CHILD_COMES_FIRST, Scenario::Calm, &[invariants::BATCH_2]),
    of_generated(faults::BATCH_TRUSTS_CAUSE, Scenario::Calm, &[invariants::BATCH_3]),
    of_generated(faults::PROJECTION_READ_PASSES_DEAD_LETTER, Scenario::Calm, &[invariants::PRJ_8]),
    of_generated(faults::OUTBOX_WAITING_KEEPS_PLACE, Scenario::Calm, &[invariants::OUT_10]),
    of_generated(faults::SAGA_ERASURE_KEEPS_RESULT, Scenario::Calm, &[invariants::ERS_3]),
    mutant(faults::CONSUMER_ACKS_OLD_GENERATION, Scenario::Network, 300, &[invariants::CONSUMER_5]),
    mutant(faults::SAGA_REPLAY_OVERTAKES, Scenario::Operators, 500, &[invariants::DEAD_1]),
    mutant(faults::OUTBOX_LOOKS_AT_LAST, Scenario::Everything, 500, &[invariants::LIVE_1]),
    mutant(faults::OUTBOX_RELEASE_MOVES_CURSOR, Scenario::Everything, 500, &[invariants::LIVE_1]),
    mutant(faults::RECURRING_SKIPS_LATE, Scenario::Operators, 500, &[invariants::CRON_3]),
    of_club(faults::TIMER_WAITS_FOR_OLDER_EVENT, Scenario::Calm, 500, &[invariants::LIVE_1]),
    of_generated(faults::CONSUMER_TRUST_DELIVERED, Scenario::Cluster, &[invariants::TIME_1]),
    Mutant {
        seeds_max: 3_000,
        ..of_generated(faults::AGGREGATE_TAKES_OPEN_CLAIM, Scenario::Owners, &[invariants::AGG_13])
    },
    of_club(faults::SAGA_RUN_TAKES_COPY, Scenario::Operators, 500, &[invariants::LIVE_1]),
    of_generated(faults::SAGA_FIRST_READS_OLD_EVENTS, Scenario::Calm, &[invariants::SAGA_15]),
    of_generated(faults::SAGA_TRUSTS_REPEATED_READ, Scenario::Disaster, &[invariants::SAGA_25]),
    Mutant {
        seeds_max: 3_000,
        ..of_generated(faults::DEAD_LETTER_DECIDES_UNSEEN, Scenario::Disaster, &[invariants::DEAD_5])
    },
    of_generated(faults::SAGA_HIDES_LOST_INSTANCE, Scenario::Disaster, &[invariants::SAGA_20]),
    of_generated(faults::SAGA_ANY_CHILD_DELAYS_END, Scenario::Disaster, &[invariants::SAGA_24]),
    of_generated(faults::SAGA_STARTS_CHILD_TWICE, Scenario::Calm, &[invariants::SAGA_22]),
    of_generated(faults::BATCH_DRY_RUN_GUESSES, Scenario::Calm, &[invariants::BATCH_4]),
    of_generated(faults::AGGREGATE_SHARES_IDS, Scenario::Calm, &[invariants::AGG_14]),
    of_generated(faults::RUNNER_FORGETS_ERASURE, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::PROJECTION_FORGETS_ERASURE, Scenario::Calm, &[invariants::PRJ_1, invariants::PRJ_2]),
    of_generated(faults::SAGA_READ_LACKS_SOURCE, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::SAGA_CHILD_LACKS_SOURCES, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::SAGA_RESULT_LACKS_SOURCES, Scenario::Calm, &[invariants::ERS_3]),
    of_generated(faults::RUNNER_FORGETS_VERSIONS, Scenario::Calm, &[invariants::SAGA_26]),
    of_generated(faults::SWEEP_LEAVES_HISTORIES, Scenario::Calm, &[invariants::ERS_1]),
];

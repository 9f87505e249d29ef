//! The invariants and injected faults that are not in [`MUTANTS`](crate::mutants::MUTANTS), each with the reason.

use cloudlysis_core::registry::{faults, invariants};
use cloudlysis_core::{InjectedFault, Invariant};
use cloudlysis_nats_core::jetstream::registry as jetstream_registry;

/// An invariant that has no injected fault of its own in a world.
#[derive(Clone, Copy, Debug)]
pub struct Exemption {
    pub invariant: Invariant,
    pub reason: &'static str,
    /// The file of the test, relative to the workspace.
    pub file: &'static str,
    /// The test that covers the invariant instead.
    pub test: &'static str,
}

pub const EXEMPT_INVARIANTS: &[Exemption] = &[
    Exemption {
        invariant: invariants::WIR_1,
        reason: "Subjects are built and parsed by plain functions that the oracles use too. They have no \
                 configuration that could carry a fault.",
        file: "core/crates/machine/src/wire/subject.rs",
        test: "a_route_is_built_into_a_subject_and_parsed_back",
    },
    Exemption {
        invariant: invariants::WIR_2,
        reason: "Envelopes are decoded by plain functions that the oracles use too. They have no \
                 configuration that could carry a fault.",
        file: "core/crates/machine/src/wire/envelope/aggregate_event.rs",
        test: "an_envelope_may_not_contradict_its_subject",
    },
    Exemption {
        invariant: invariants::PRG_1,
        reason: "A fault would need a clock, randomness or state between runs, and programs have none. \
                 Worlds are also run twice and compared.",
        file: "core/crates/manifest/src/program/expr/tests.rs",
        test: "the_same_expression_always_uses_the_same_gas",
    },
    Exemption {
        invariant: invariants::CONSUMER_5,
        reason: "A simulated connection keeps the order of all its messages. So the deliveries of one \
                 generation arrive before the next one is bound.",
        file: "core/crates/consumer/src/consumer/tests/script.rs",
        test: "a_delivery_of_an_earlier_generation_changes_nothing",
    },
    Exemption {
        invariant: invariants::CONSUMER_6,
        reason: "A world breaks it only in a disaster, and there the oracle reports the more general INV- \
                 DIV-1. It catches `ConsumerTrustSequence`, `ConsumerIgnoreHole` and `ConsumerNeverAudit` \
                 in this way.",
        file: "core/crates/consumer/src/consumer/tests/fences.rs",
        test: "a_rewritten_end_of_the_stream_is_noticed",
    },
    Exemption {
        invariant: invariants::RENEW_1,
        reason: "The aggregates of the worlds refuse a second start event for an instance. The test \
                 catches `SagaHidesIgnoredStart`.",
        file: "core/crates/runner/src/saga/tests/starts.rs",
        test: "a_new_start_event_for_a_finished_instance_is_reported_once",
    },
    Exemption {
        invariant: invariants::RENEW_2,
        reason: "No saga of the worlds has two start events in one millisecond. The test catches \
                 `SagaRunsShareIds`.",
        file: "core/crates/runner/src/saga/tests/starts.rs",
        test: "each_run_has_its_own_ids_whenever_the_earlier_ones_finish",
    },
    Exemption {
        invariant: invariants::RENEW_3,
        reason: "No instance of a world is blocked while start events wait for it. The test catches \
                 `SagaWaitingComeLast`.",
        file: "core/crates/runner/src/runner/tests/runs.rs",
        test: "waiting_start_events_come_before_dead_letters",
    },
    Exemption {
        invariant: invariants::SAGA_17,
        reason: "No saga of a world has an effect behind a timer. The test catches `SagaOldOutcomeIsNew`.",
        file: "core/crates/runner/src/runner/tests/rebuilt.rs",
        test: "no_effect_behind_a_timer_is_called_again",
    },
    Exemption {
        invariant: invariants::SAGA_14,
        reason: "The id is derived in the API of the runner, which worlds do not run. The test catches \
                 `SagaSignalIdShared`.",
        file: "core/crates/runner/src/runner/tests/signals.rs",
        test: "the_id_of_a_signal_belongs_to_one_instance",
    },
    Exemption {
        invariant: invariants::SAGA_15,
        reason: "Every world has sagas from its start, and the oracles expect one for each order. The \
                 test catches `SagaFirstReadsOldEvents`.",
        file: "core/crates/runner/src/runner/tests/replay.rs",
        test: "the_first_saga_of_an_application_ignores_old_events",
    },
    Exemption {
        invariant: invariants::EFF_11,
        reason: "Worlds lose the store of a runner, but do not restore it. The test catches \
                 `RestoreTrustsBackup`.",
        file: "core/crates/runner/src/runner/tests/restore.rs",
        test: "a_restored_runner_repeats_no_call_without_an_operator",
    },
    Exemption {
        invariant: invariants::EFF_12,
        reason: "In a world, a commit takes no time. The test catches `EffectCountsCommit`.",
        file: "core/crates/delivery/src/effect/tests/time.rs",
        test: "a_slow_commit_does_not_use_up_the_time_of_an_attempt",
    },
    Exemption {
        invariant: invariants::EFF_13,
        reason: "No effect of a world computes its upstream. The test catches `EffectShareCircuit`.",
        file: "core/crates/delivery/src/effect/tests/upstreams.rs",
        test: "a_broken_upstream_does_not_delay_calls_to_another",
    },
    Exemption {
        invariant: invariants::EFF_14,
        reason: "In a world, no request fails for ever at a healthy service. The test catches \
                 `EffectProbeWithRetries`.",
        file: "core/crates/delivery/src/effect/tests/upstreams.rs",
        test: "calls_that_always_fail_do_not_delay_a_new_call",
    },
    Exemption {
        invariant: invariants::EFF_15,
        reason: "The services of a world check no credentials. The test catches `EffectFailUnauthorized`.",
        file: "core/crates/delivery/src/effect/tests/circuit.rs",
        test: "an_effect_waits_while_its_credentials_are_not_accepted",
    },
    Exemption {
        invariant: invariants::EFF_16,
        reason: "The services of a world check no credentials. The test catches `EffectShareCredentials`.",
        file: "core/crates/delivery/src/effect/tests/credentials.rs",
        test: "wrong_credentials_stop_only_one_effect_of_one_tenant",
    },
    Exemption {
        invariant: invariants::EFF_17,
        reason: "No effect of a world computes its address. The test catches `EffectTrustAddress`.",
        file: "core/crates/delivery/src/effect/tests/upstreams.rs",
        test: "a_value_does_not_move_a_call_to_another_address",
    },
    Exemption {
        invariant: invariants::AGG_8,
        reason: "A world breaks it only in a disaster, and there the oracle reports the more general INV- \
                 DIV-1. It catches `AggregateTrustSequence` and `AggregateNeverAudit` in this way.",
        file: "core/crates/aggregate/src/aggregate/tests/readiness.rs",
        test: "a_rewritten_end_of_the_stream_stops_the_node",
    },
    Exemption {
        invariant: invariants::AGG_11,
        reason: "No saga of a world sends a command whose program fails. The test catches \
                 `AggregateFailureIsRefusal`.",
        file: "core/crates/aggregate/src/aggregate/tests/failures.rs",
        test: "a_failed_command_of_a_saga_is_no_refusal",
    },
    Exemption {
        invariant: invariants::ERS_1,
        reason: "No world erases a tenant: the steps of an erasure at the broker are asynchronous code of \
                 the adapter, which worlds do not run.",
        file: "core/src/erasure/tests.rs",
        test: "all_rows_of_the_tenant_are_deleted_and_no_others",
    },
    Exemption {
        invariant: invariants::ERS_2,
        reason: "No world erases a tenant: the steps of an erasure at the broker are asynchronous code of \
                 the adapter, which worlds do not run.",
        file: "core/src/erasure/tests.rs",
        test: "a_purge_explains_its_own_losses_and_no_others",
    },
    Exemption {
        invariant: jetstream_registry::invariants::BRK_1,
        reason: "The broker is the reference of the oracles, and takes no injected faults. It checks this \
                 invariant itself in every turn of a world.",
        file: "core/crates/nats/src/jetstream/tests/model.rs",
        test: "random_operations_agree_with_the_model",
    },
    Exemption {
        invariant: jetstream_registry::invariants::BRK_2,
        reason: "The broker is the reference of the oracles, and takes no injected faults. It checks this \
                 invariant itself in every turn of a world.",
        file: "core/crates/nats/src/jetstream/tests/model.rs",
        test: "random_operations_agree_with_the_model",
    },
];

/// Injected faults that no world shows. The mutation tests of their machines catch them.
pub const EXEMPT_FAULTS: &[InjectedFault] = &[
    // An event waits behind an unreadable message only if a second producer publishes too, and no world has one.
    faults::SAGA_REPLAY_OVERTAKES,
    // Another message must be published right behind the outbox's own message. That is too rare.
    faults::OUTBOX_LOOKS_AT_LAST,
    // A lane must be released while earlier entries of its tenant are only on disk. That is too rare.
    faults::OUTBOX_RELEASE_MOVES_CURSOR,
    // See INV-AGG-11 above.
    faults::AGGREGATE_FAILURE_IS_REFUSAL,
    // See INV-EFF-15, INV-EFF-16 and INV-EFF-17 above.
    faults::EFFECT_FAIL_UNAUTHORIZED,
    faults::EFFECT_SHARE_CREDENTIALS,
    faults::EFFECT_TRUST_ADDRESS,
    // No world runs `restore`, which records in the stream where its backup ends.
    faults::PROJECTION_IGNORES_RESTORE,
    // See INV-EFF-12, INV-EFF-13 and INV-EFF-14 above.
    faults::EFFECT_SHARE_CIRCUIT,
    faults::EFFECT_PROBE_WITH_RETRIES,
    faults::EFFECT_COUNTS_COMMIT,
    // See INV-RENEW-1 and INV-RENEW-2 above.
    faults::SAGA_RUNS_SHARE_IDS,
    faults::SAGA_HIDES_IGNORED_START,
    // No saga of a world has both timers and commands, and no unreadable message of a world ever becomes readable.
    faults::TIMER_OVERTAKES_OUTCOME,
    faults::TIMER_OVERTAKES_DEAD_LETTER,
    // See INV-RENEW-3 above.
    faults::SAGA_WAITING_COME_LAST,
    // See INV-SAGA-17 above.
    faults::SAGA_OLD_OUTCOME_IS_NEW,
    // See INV-SAGA-14, INV-SAGA-15 and INV-EFF-11 above.
    faults::RESTORE_TRUSTS_BACKUP,
    faults::SAGA_SIGNAL_ID_SHARED,
    faults::SAGA_FIRST_READS_OLD_EVENTS,
];

//! The invariants and injected faults that are not in [`MUTANTS`](crate::mutants::MUTANTS), each with the reason.

use cloudlysis_core::{InjectedFault, Invariant};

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
        invariant: Invariant::Wir1,
        reason: "Subjects are built and parsed by plain functions that the oracles use too. They have no \
                 configuration that could carry a fault.",
        file: "core/src/wire/subject.rs",
        test: "a_route_is_built_into_a_subject_and_parsed_back",
    },
    Exemption {
        invariant: Invariant::Wir2,
        reason: "Envelopes are decoded by plain functions that the oracles use too. They have no \
                 configuration that could carry a fault.",
        file: "core/src/wire/envelope/aggregate_event.rs",
        test: "an_envelope_may_not_contradict_its_subject",
    },
    Exemption {
        invariant: Invariant::Prg1,
        reason: "A fault would need a clock, randomness or state between runs, and programs have none. \
                 Worlds are also run twice and compared.",
        file: "core/src/program/expr/tests.rs",
        test: "the_same_expression_always_uses_the_same_gas",
    },
    Exemption {
        invariant: Invariant::Consumer5,
        reason: "A simulated connection keeps the order of all its messages. So the deliveries of one \
                 generation arrive before the next one is bound.",
        file: "core/src/consumer/tests/script.rs",
        test: "a_delivery_of_an_earlier_generation_changes_nothing",
    },
    Exemption {
        invariant: Invariant::Consumer6,
        reason: "A world breaks it only in a disaster, and there the oracle reports the more general INV- \
                 DIV-1. It catches `ConsumerTrustSequence`, `ConsumerIgnoreHole` and `ConsumerNeverAudit` \
                 in this way.",
        file: "core/src/consumer/tests/fences.rs",
        test: "a_rewritten_end_of_the_stream_is_noticed",
    },
    Exemption {
        invariant: Invariant::Saga14,
        reason: "The id is derived in the API of the runner, which worlds do not run. The test catches \
                 `SagaSignalIdShared`.",
        file: "core/src/runner/tests/signals.rs",
        test: "the_id_of_a_signal_belongs_to_one_instance",
    },
    Exemption {
        invariant: Invariant::Saga15,
        reason: "Every world has sagas from its start, and the oracles expect one for each order. The \
                 test catches `SagaFirstReadsOldEvents`.",
        file: "core/src/runner/tests/replay.rs",
        test: "the_first_saga_of_an_application_ignores_old_events",
    },
    Exemption {
        invariant: Invariant::Eff11,
        reason: "Worlds lose the store of a runner, but do not restore it. The test catches \
                 `RestoreTrustsBackup`.",
        file: "core/src/runner/tests/restore.rs",
        test: "a_restored_runner_repeats_no_call_without_an_operator",
    },
    Exemption {
        invariant: Invariant::Agg8,
        reason: "A world breaks it only in a disaster, and there the oracle reports the more general INV- \
                 DIV-1. It catches `AggregateTrustSequence` and `AggregateNeverAudit` in this way.",
        file: "core/src/aggregate/tests/readiness.rs",
        test: "a_rewritten_end_of_the_stream_stops_the_node",
    },
    Exemption {
        invariant: Invariant::Ers1,
        reason: "No world erases a tenant: the steps of an erasure at the broker are asynchronous code of \
                 the adapter, which worlds do not run.",
        file: "core/src/erasure/tests.rs",
        test: "all_rows_of_the_tenant_are_deleted_and_no_others",
    },
    Exemption {
        invariant: Invariant::Ers2,
        reason: "No world erases a tenant: the steps of an erasure at the broker are asynchronous code of \
                 the adapter, which worlds do not run.",
        file: "core/src/erasure/tests.rs",
        test: "a_purge_explains_its_own_losses_and_no_others",
    },
    Exemption {
        invariant: Invariant::Brk1,
        reason: "The broker is the reference of the oracles, and takes no injected faults. It checks this \
                 invariant itself in every turn of a world.",
        file: "core/nats-server/src/jetstream/tests/model.rs",
        test: "random_operations_agree_with_the_model",
    },
    Exemption {
        invariant: Invariant::Brk2,
        reason: "The broker is the reference of the oracles, and takes no injected faults. It checks this \
                 invariant itself in every turn of a world.",
        file: "core/nats-server/src/jetstream/tests/model.rs",
        test: "random_operations_agree_with_the_model",
    },
];

/// Injected faults that no world shows. The mutation tests of their machines catch them.
pub const EXEMPT_FAULTS: &[InjectedFault] = &[
    // An event waits behind an unreadable message only if a second producer publishes too, and no world has one.
    InjectedFault::SagaReplayOvertakes,
    // Another message must be published right behind the outbox's own message. That is too rare.
    InjectedFault::OutboxLooksAtLast,
    // A lane must be released while earlier entries of its tenant are only on disk. That is too rare.
    InjectedFault::OutboxReleaseMovesCursor,
    // See INV-SAGA-14, INV-SAGA-15 and INV-EFF-11 above.
    InjectedFault::RestoreTrustsBackup,
    InjectedFault::SagaSignalIdShared,
    InjectedFault::SagaFirstReadsOldEvents,
];

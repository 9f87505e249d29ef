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
        file: "core/crates/cel/src/tests/limits.rs",
        test: "an_expression_needs_exactly_its_gas",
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
        invariant: invariants::AGG_13,
        reason: "Generated worlds check it, but an append must be delayed while another node takes its claim. That is \
                 too rare. The test catches `AggregateTakesOpenClaim`.",
        file: "core/crates/aggregate/src/aggregate/tests/unique.rs",
        test: "a_claim_is_respected_until_it_is_expired",
    },
    Exemption {
        invariant: invariants::SAGA_15,
        reason: "Every world has sagas from its start, and the oracles expect one for each order. The \
                 test catches `SagaFirstReadsOldEvents`.",
        file: "core/crates/runner/src/runner/tests/replay.rs",
        test: "the_first_saga_of_an_application_ignores_old_events",
    },
    Exemption {
        invariant: invariants::SAGA_20,
        reason: "Worlds that lose the runner check it, but none of them deletes the events of an erased aggregate. The test \
                 catches `SagaHidesLostInstance`.",
        file: "core/crates/runner/src/runner/tests/holds.rs",
        test: "an_instance_whose_first_event_was_erased_is_listed",
    },
    Exemption {
        invariant: invariants::SAGA_22,
        reason: "Generated worlds check how a step ends, but not why a second start fails. The test catches `SagaStartsChildTwice`.",
        file: "core/crates/runner/src/runner/tests/children.rs",
        test: "a_second_start_fails_while_the_parent_waits_for_that_child",
    },
    Exemption {
        invariant: invariants::AGG_8,
        reason: "A world breaks it only in a disaster, and there the oracle reports the more general INV- \
                 DIV-1. It catches `AggregateTrustSequence` and `AggregateNeverAudit` in this way.",
        file: "core/crates/aggregate/src/aggregate/tests/readiness.rs",
        test: "a_rewritten_end_of_the_stream_stops_the_node",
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
    // A message must overtake a start event, and be delivered again in the next run. That is too rare.
    faults::SAGA_RUN_TAKES_COPY,
    // The broker of a world has one replica of each consumer. The drill in `deploy/tests` has three.
    faults::CONSUMER_TRUST_DELIVERED,
    // See INV-AGG-13 above.
    faults::AGGREGATE_TAKES_OPEN_CLAIM,
    // See INV-SAGA-15 above.
    faults::SAGA_FIRST_READS_OLD_EVENTS,
    // See INV-SAGA-20 and INV-SAGA-22 above.
    faults::SAGA_HIDES_LOST_INSTANCE,
    faults::SAGA_STARTS_CHILD_TWICE,
    // These only cost time or decisions, which no oracle counts.
    faults::SAGA_ANY_CHILD_DELAYS_END,
    faults::TIMER_WAITS_FOR_OLDER_EVENT,
    faults::RECURRING_SKIPS_LATE,
];

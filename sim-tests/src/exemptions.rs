//! The invariants that have no injected fault in [`MUTANTS`](crate::mutants::MUTANTS).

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

/// The injected faults that no world of [`MUTANTS`](crate::mutants::MUTANTS) catches.
pub const EXEMPT_FAULTS: &[InjectedFault] = &[
    // The tests of the exemptions below catch these.
    faults::EFFECT_FOLLOWS_MANIFEST,
    faults::MIGRATION_FORGETS_TIMERS,
    faults::PLAN_IGNORES_INSTANCES,
    faults::RESULT_FOLLOWS_MANIFEST,
    faults::UNFIT_PROGRAM_RUNS,
    // Only the mutation tests of the outbox and of the runner catch these.
    faults::OUTBOX_LOOKS_AT_LAST,
    faults::SAGA_RUN_TAKES_COPY,
];

const DEPLOYED_ELSEWHERE: &str =
    "The worlds of `simulate --deploy` have a fault for this invariant. These worlds do not deploy.";
const IN_ADAPTERS: &str = "The switch between versions is asynchronous code. The network simulation runs it, and has a fault for this invariant.";
const NETWORK_SCENARIO: &str = "sim-tests/network/src/deployments.rs";
const DEPLOYMENT_TESTS: &str = "nodes/crates/simulator/src/simulation/tests/deployments.rs";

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
        invariant: invariants::ERS_2,
        reason: "The purge of an erased tenant at the broker is asynchronous code of the adapter, which worlds do not run.",
        file: "core/src/erasure/tests.rs",
        test: "a_purge_explains_its_own_losses_and_no_others",
    },
    Exemption {
        invariant: invariants::CUT_1,
        reason: "The hold of the outbox is asynchronous code of the adapter, and no world restores its streams.",
        file: "core/crates/runner/src/runner/tests/restore.rs",
        test: "after_the_restore_of_an_exact_backup_only_effects_wait_for_an_operator",
    },
    Exemption {
        invariant: invariants::SIGNAL_1,
        reason: "Worlds have no gateway, and their clients send a signal only to an instance that exists.",
        file: "core/crates/runner/src/runner/tests/signals.rs",
        test: "an_unchecked_signal_is_a_dead_letter_until_its_instance_exists",
    },
    Exemption {
        invariant: invariants::DEP_1,
        reason: IN_ADAPTERS,
        file: NETWORK_SCENARIO,
        test: "change_the_shop",
    },
    Exemption {
        invariant: invariants::DEP_2,
        reason: IN_ADAPTERS,
        file: NETWORK_SCENARIO,
        test: "change_the_shop",
    },
    Exemption {
        invariant: invariants::DEP_3,
        reason: IN_ADAPTERS,
        file: NETWORK_SCENARIO,
        test: "change_the_shop",
    },
    Exemption {
        invariant: invariants::DEP_4,
        reason: DEPLOYED_ELSEWHERE,
        file: DEPLOYMENT_TESTS,
        test: "a_call_in_doubt_that_follows_the_new_manifest_is_caught",
    },
    Exemption {
        invariant: invariants::DEP_5,
        reason: DEPLOYED_ELSEWHERE,
        file: DEPLOYMENT_TESTS,
        test: "a_job_that_follows_the_new_manifest_is_caught",
    },
    Exemption {
        invariant: invariants::DEP_6,
        reason: DEPLOYED_ELSEWHERE,
        file: DEPLOYMENT_TESTS,
        test: "a_result_that_follows_the_new_manifest_is_caught",
    },
    Exemption {
        invariant: invariants::DEP_7,
        reason: DEPLOYED_ELSEWHERE,
        file: "sim-tests/tests/simulator/deployments.rs",
        test: "a_plan_that_ignores_instances_is_caught",
    },
    Exemption {
        invariant: invariants::DEP_8,
        reason: DEPLOYED_ELSEWHERE,
        file: DEPLOYMENT_TESTS,
        test: "a_migration_sets_its_timer_once_whatever_crashes",
    },
    Exemption {
        invariant: invariants::DEP_9,
        reason: DEPLOYED_ELSEWHERE,
        file: DEPLOYMENT_TESTS,
        test: "an_instance_that_repeats_a_moved_step_is_caught",
    },
    Exemption {
        invariant: invariants::DEP_10,
        reason: IN_ADAPTERS,
        file: NETWORK_SCENARIO,
        test: "change_the_shop",
    },
    Exemption {
        invariant: jetstream_registry::invariants::BRK_1,
        reason: "The broker is the reference of the oracles, and takes no injected faults. It checks this \
                 invariant itself in the turns of a world.",
        file: "core/crates/nats/src/jetstream/tests/model.rs",
        test: "random_operations_agree_with_the_model",
    },
    Exemption {
        invariant: jetstream_registry::invariants::BRK_2,
        reason: "The broker is the reference of the oracles, and takes no injected faults. It checks this \
                 invariant itself in the turns of a world.",
        file: "core/crates/nats/src/jetstream/tests/model.rs",
        test: "random_operations_agree_with_the_model",
    },
];

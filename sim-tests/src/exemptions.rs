//! What the worlds do not prove: the faults that are known, what worlds leave out, and the invariants that have no injected fault
//! in [`MUTANTS`](crate::mutants::MUTANTS).

use crate::findings::Kind;
use crate::plan::Scenario;
use cloudlysis_core::registry::{faults, invariants};
use cloudlysis_core::{InjectedFault, Invariant};
use cloudlysis_nats_core::jetstream::registry as jetstream_registry;

/// A kind of finding that the product still has, with a generated world that shows it.
pub type Expected = (Kind, Scenario, u64);

/// The expected failures. A test fails if one of them no longer occurs, and prints a new seed if only this world has changed.
pub const EXPECTED: &[Expected] = &[];

impl Kind {
    pub fn is_expected(self) -> bool {
        EXPECTED.iter().any(|(kind, ..)| *kind == self)
    }
}

/// A file in `src`, what it leaves out of the worlds, and why.
pub type Narrowing = (&'static str, &'static str, &'static str);

#[rustfmt::skip]
pub const NARROWINGS: &[Narrowing] = &[
    ("plan.rs", "lost messages in generated worlds", "the oracle of divergence knows only the shop"),
    ("plan.rs", "a second runner in generated worlds", "no oracle reads its histories"),
    ("plan.rs", "editions in a world with deployments", "a deployed process does not read its folder"),
    ("plan.rs", "clock jumps and broker faults beside a lost store", "its runbook needs right clocks and consumers"),
    ("plan.rs", "two halves, joining or leaving tenants, and late sagas beside a lost store", "the world replaces one runner with fixed tenants"),
    ("plan.rs", "a short retention beside a disaster or a lost store", "the oracles compare all instances and effects"),
    ("plan.rs", "the deletion of erased events beside a lost store", "their instances cannot be rebuilt, as the manual says"),
    ("plan.rs", "deployments and operators in a fourth of the worlds with a lost store", "the racing sagas are judged only there"),
    ("plan.rs", "operators and transfers beside lost messages", "operators then follow only the runbook"),
    ("plan.rs", "tenants that leave while others join, or from two halves", "the world sweeps one runner that has had all tenants"),
    ("generated/saga.rs", "side work beside a child or a wait", "the next run could replace the row before an oracle has read it"),
    ("generated/changes.rs", "another meaning for the result of a job", "a worker is not deployed with the application"),
    ("generated/changes.rs", "renamed commands and signals", "clients are not deployed with the application"),
    ("world/deployments.rs", "nodes that switch at different times, and `--accept`", "the network simulation and `simulate --deploy` run these"),
    ("world/loss.rs", "deployments between an exact backup and the loss", "they happen after the restore instead, as in the runbook"),
    ("world/first_sagas.rs", "first sagas while events are unread", "nothing defines which of these events they get"),
    ("world/operators.rs", "single requests that kill a running instance", "the shop could ship at the same moment; batches do it"),
    ("world/random_faults.rs", "copies of messages with a short retention", "after the retention, a copy causes its work again"),
    ("world/random_faults.rs", "copies of erased events, and of events without a version", "each would be a new event"),
    ("world/random_faults.rs", "unreadable messages for an order with an open saga", "the saga would wait for ever"),
    ("world/random_faults.rs", "an old store of the views after events were deleted", "the oracle could not compute its rows"),
    ("world/members.rs", "processes as members, and failed writes to the list", "the worlds have no `serve all` and no bucket; a model interleaves the requests"),
    ("world/calls.rs", "effects on NATS, and the HTTP client", "these are adapters, which the process tests run"),
    ("oracles/histories.rs", "the replay of migrated instances, and of bills after a deployment", "a history names no earlier definition or upcast"),
    ("oracles/histories.rs", "the replay after a compensation that a deployment has blocked", "a history does not record that failure"),
    ("oracles/sagas.rs", "steps that a bill repeats after a deployment", "the oracle of money judges them, and names their cause"),
    ("oracles/money.rs", "the charges of a bill that a restore of the streams has lost", "the manual says that it is charged again"),
    ("oracles/money.rs", "which of the surcharges between a request and its reaction applies", "each is right"),
    ("oracles/deployments.rs", "blocked work after a migration by hand or a rebuild, and blocked bills after a careless change", "blocking is right then"),
    ("oracles/dead_letters.rs", "the causes of an instance's dead letters after a deployment", "the oracle of deployments judges them"),
    ("oracles/erased_aggregates.rs", "a response that an unfinished recovery keeps", "the report of the erasure says that it is pending"),
    ("oracles/runs.rs", "ignored starts and messages after a deployment", "they depend on the version of each run"),
    ("oracles/views/new_build.rs", "a view whose new build has dead letters", "its rows depend on what operators discard"),
    ("oracles/mod.rs", "the rows and the ledger after a lost store", "they no longer follow from earlier ones; `recovery` and `money` go on"),
    ("oracles/recovery.rs", "the decisions of a rebuilt random saga that was resumed", "the streams do not determine them; its amounts and calls are checked"),
    ("oracles/runs.rs", "the order of timers and messages after a clock has jumped", "the times can no longer be compared"),
];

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
    // The test of an exemption below catches it.
    faults::DEAD_LETTER_DECIDES_UNSEEN,
    // It needs two replacements of a consumer between two looks. The model of the members catches it.
    faults::MEMBER_KEEPS_REVISION,
    // Only the mutation tests of the outbox and of the runner catch these.
    faults::DEFERRED_TIMER_OVERTAKES,
    faults::MIGRATION_FORGETS_TIMERS,
    faults::OUTBOX_LOOKS_AT_LAST,
    faults::SAGA_IGNORES_NEXT_RUN,
    faults::SAGA_RUN_TAKES_COPY,
    faults::START_IGNORES_PIN,
];

const IN_ADAPTERS: &str = "The switch between versions is asynchronous code. The network simulation runs it, and has a fault for this invariant.";
const NETWORK_SCENARIO: &str = "sim-tests/network/src/deployments.rs";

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
        reason: "Worlds check that the restore holds no command. The fault would be in the backup, which is asynchronous code.",
        file: "core/crates/runner/src/runner/tests/restore.rs",
        test: "after_the_restore_of_an_exact_backup_only_effects_wait_for_an_operator",
    },
    Exemption {
        invariant: invariants::SIGNAL_1,
        reason: "Worlds store unchecked signals, but they have no gateway that tells the sender about a missing instance.",
        file: "core/crates/runner/src/runner/tests/signals.rs",
        test: "an_unchecked_signal_is_a_dead_letter_until_its_instance_exists",
    },
    Exemption {
        invariant: invariants::DEAD_5,
        reason: "Worlds check it, but too few of them replay a compensation that is refused again.",
        file: "core/crates/runner/src/runner/tests/children.rs",
        test: "one_replay_requests_a_refused_compensation_once",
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

//! Tests that plans foresee the failures of generated deployments.

use cloudlysis_core::registry::faults;
use cloudlysis_core::{InjectedFaults, quick_or_full};
use sim_tests::deployments::{Counts, run_pairs};

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn no_generated_pair_fails_after_a_clean_plan() {
    let pairs = quick_or_full(20, 100);
    let Counts { clean, harmful, failures, .. } = run_pairs(1..pairs + 1, InjectedFaults::NONE);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(clean > pairs / 4 && harmful > 0, "{clean} clean and {harmful} harmful pairs of {pairs}");
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn pairs_that_have_failed_before_hold() {
    let seeds = [
        (49, "a program reads a new field of an untyped event"),
        (124, "the broker is away at the time of the deployment"),
        (1_372, "a migration without a program leaves out a field"),
        (1_656, "a step in flight becomes a command"),
        (1_752, "a step that must be compensated becomes a list"),
        (12_084, "an existing command writes a new untyped event"),
        (16_181, "a step in flight becomes a read"),
    ];
    for (seed, what) in seeds {
        assert_eq!(run_pairs(seed..seed + 1, InjectedFaults::NONE).failures, [""; 0], "{what}");
    }
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn a_plan_that_ignores_instances_is_caught() {
    let faults = InjectedFaults::planted(faults::PLAN_IGNORES_INSTANCES);
    let is_caught = |seed: u64| !run_pairs(seed..seed + 1, faults).failures.is_empty();
    // Few pairs show it, so a seed that has caught it is tried first.
    assert!([118].into_iter().chain(1..500).any(is_caught));
}

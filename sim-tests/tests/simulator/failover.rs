//! Tests that the worlds of the journal hold, and that they catch each of its injected faults.

use sim_tests::failover::{self, Counts, MUTANTS};
use std::io;

const SEEDS_MAX: u64 = 400;

#[test]
fn worlds_with_takeovers_and_splits_hold() {
    let counts = failover::report(&mut io::stdout(), 1, 100, None).expect("standard output");
    let Counts { turns, takeovers, fenced, purges, splits, cleared, halted } =
        counts.expect("all worlds hold");
    assert!(
        [turns, takeovers, fenced, purges, splits, cleared, halted].iter().all(|count| *count > 0),
        "{counts:?}"
    );
}

#[test]
fn worlds_that_have_failed_before_hold() {
    // The first store is cleared and crashes before its next commit. A child begins its first copy late.
    for seed in [1_245, 25_727] {
        assert_eq!(failover::run(seed, None, &mut Counts::default()).err(), None, "seed {seed}");
    }
}

#[test]
fn every_injected_fault_of_the_journal_is_caught_by_its_oracle() {
    for &(fault, invariant) in MUTANTS {
        let mut violations =
            (1..=SEEDS_MAX).filter_map(|seed| failover::run(seed, Some(fault), &mut Counts::default()).err());
        assert!(violations.any(|violation| violation.invariant == invariant), "{fault:?}");
    }
}

//! Tests that the worlds of the journal hold, and that they catch each of its injected faults.

use cloudlysis_core::InjectedFault;
use cloudlysis_core::quick_or_full;
use cloudlysis_core::registry::faults;
use sim_tests::failover::{self, Counts, MUTANTS};
use std::io::{self, Write};

const SEEDS_MAX: u64 = 400;

/// Faults that only few worlds show, each with a seed that caught it. It is tried first, to save time.
const CAUGHT_BY_SEED: &[(InjectedFault, u64)] = &[(faults::JOURNAL_SKIPS_HASH, 170)];

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn worlds_with_takeovers_and_splits_hold() {
    let counts =
        failover::report(&mut io::stdout(), 1, quick_or_full(15, 100), None).expect("standard output");
    let Counts { turns, takeovers, fenced, purges, splits, cleared, halted } =
        counts.expect("all worlds hold");
    assert!([turns, takeovers, fenced, purges, splits, cleared].iter().all(|count| *count > 0), "{counts:?}");
    assert!(halted >= quick_or_full(0, 1), "few worlds halt: {counts:?}");
}

#[test]
fn worlds_that_have_failed_before_hold() {
    // The first store is cleared and crashes before its next commit. A child begins its first copy late.
    for seed in [1_245, 25_727] {
        assert_eq!(failover::run(seed, None, &mut Counts::default()).err(), None, "seed {seed}");
    }
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn every_injected_fault_of_the_journal_is_caught_by_its_oracle() {
    for &(fault, invariant) in MUTANTS {
        let is_caught = |seed: &u64| {
            let result = failover::run(*seed, Some(fault), &mut Counts::default());
            result.is_err_and(|violation| violation.invariant == invariant)
        };
        let known = CAUGHT_BY_SEED.iter().filter(|(other, _)| *other == fault).map(|(_, seed)| *seed);

        let seed = known.chain(1..=SEEDS_MAX).find(is_caught);
        let seed = seed.unwrap_or_else(|| panic!("{fault:?} is not caught"));
        writeln!(io::stdout(), "{fault:?} is caught by seed {seed}").expect("standard output");
    }
}

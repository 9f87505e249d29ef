//! Mutation tests: with its fault injected, a test must fail. A test that cannot fail proves nothing.

use crate::faults::{InjectedFault, InjectedFaults};
use std::cell::Cell;
use std::panic::catch_unwind;

/// Injected faults, each with a test that passes without the fault and fails with it.
pub type MutationTests = &'static [(InjectedFault, fn())];

thread_local! {
    static PLANTED: Cell<InjectedFaults> = const { Cell::new(InjectedFaults::NONE) };
}

/// The faults injected into every machine that a [`Harness`](super::Harness) runs in this thread.
pub fn injected_faults() -> InjectedFaults {
    PLANTED.get()
}

/// Runs every test with its fault. Each is also a `#[test]`, and so runs without its fault.
///
/// # Panics
/// When a test passes with its fault.
pub fn test_mutations(mutation_tests: MutationTests) {
    for (fault, test) in mutation_tests {
        PLANTED.set(InjectedFaults::planted(*fault));
        let noticed = catch_unwind(test).is_err();
        PLANTED.set(InjectedFaults::NONE);
        assert!(noticed, "{fault:?} is not noticed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drain::registry::faults;

    #[test]
    #[should_panic(expected = "DrainClaimClean is not noticed")]
    fn a_test_that_does_not_notice_its_fault_is_reported() {
        test_mutations(&[(faults::DRAIN_CLAIM_CLEAN, || {})]);
    }
}

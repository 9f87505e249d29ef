//! Tests that each injected fault is caught by its oracle, within its budget of seeds, and that each exemption is complete.

use sim_tests::exemptions::{EXEMPT_FAULTS, EXEMPT_INVARIANTS, Exemption, NARROWINGS};
use sim_tests::mutants::MUTANTS;
use sim_tests::{failover, report};
use std::path::Path;
use std::{fs, io};

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn every_injected_fault_is_caught_by_its_oracle() {
    let alive = report::mutants(&mut io::stdout(), 1, None).expect("standard output");
    assert_eq!(alive, Vec::<&sim_tests::mutants::Mutant>::new());
}

#[test]
fn every_injected_fault_is_listed_once() {
    for fault in cloudlysis_core::registry::faults::all() {
        let rows = MUTANTS.iter().filter(|mutant| mutant.fault == fault).count();
        let rows = rows + failover::MUTANTS.iter().filter(|(other, _)| *other == fault).count();
        assert_eq!(rows + usize::from(EXEMPT_FAULTS.contains(&fault)), 1, "{fault:?}");
    }
}

#[test]
fn every_invariant_has_either_a_fault_of_its_own_or_an_exemption() {
    for invariant in sim_tests::invariants() {
        // A fault that another oracle may catch instead proves nothing about this one.
        let has_fault = MUTANTS.iter().any(|mutant| mutant.killed_by == [invariant])
            || failover::MUTANTS.iter().any(|(_, other)| *other == invariant);
        let exemptions = EXEMPT_INVARIANTS.iter().filter(|other| other.invariant == invariant).count();
        assert_eq!(usize::from(has_fault) + exemptions, 1, "{}", invariant.id());
    }
}

#[test]
fn every_exemption_has_a_reason_and_a_test_that_exists() {
    for Exemption { invariant, reason, file, test } in EXEMPT_INVARIANTS {
        let text =
            fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).expect(file);
        assert!(text.contains(&format!("fn {test}(")), "{file} has no test {test}");
        assert!(!reason.is_empty(), "{}", invariant.id());
    }
}

#[test]
fn every_narrowing_has_a_reason_and_a_file_that_exists() {
    for (file, what, reason) in NARROWINGS {
        assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(file).exists(), "{file}");
        assert!(!reason.is_empty(), "{what}");
    }
}

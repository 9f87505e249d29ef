//! Tests of scripts: each one holds, and catches the injected fault that it names.

use cloudlysis_core::registry::faults;
use sim_tests::chance::RandomFaults;
use sim_tests::plan::Scenario;
use sim_tests::script::Script;
use sim_tests::shrink::shrink;
use sim_tests::trace::Keep;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

fn scripts(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).expect("the folder of the scripts") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            found.extend(scripts(&path));
        } else {
            found.push(path);
        }
    }
    found.sort();
    found
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn every_script_holds_and_catches_its_fault() {
    let all = scripts(&Path::new(env!("CARGO_MANIFEST_DIR")).join("scripts"));
    let errors: Vec<String> = all
        .iter()
        .filter_map(|file| {
            let text = fs::read_to_string(file).expect("a script");
            let script = Script::parse(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
            assert!(!script.comments.is_empty(), "{}: says why it is here", file.display());
            script.check().err().map(|detail| format!("{}: {detail}", file.display()))
        })
        .collect();
    assert_eq!(errors, Vec::<String>::new());
    assert!(all.len() > 6);
}

#[test]
fn a_printed_script_can_be_parsed_again() {
    let text = "# why\nscenario operators\nseed 5\norders 3\nstrikes node_crash/runner/4\n\
                strikes call_fails/services/17\nat 900ms runner dies C3-landed\n\
                at 2000ms effects drains 3000ms\nat 3000ms aggregate1 clock -600000ms\nat 1ms broker dies\n\
                at 5ms projection loses-connection\nat 6ms duplicate dies\nshows DrainSendsOn by INV-DRN-5\n";
    let script = Script::parse(text).expect("a script");
    assert_eq!(script.to_string(), text);
    for random_faults in ["all", "none"] {
        let text = format!("scenario calm\nseed 1\nstrikes {random_faults}\n");
        assert_eq!(Script::parse(&text).expect("a script").to_string(), text);
    }
}

#[test]
fn a_syntax_error_has_its_line_number() {
    for (line, detail) in [
        ("scenario wild", "there are: everything, calm"),
        ("seed x", "`x` is no seed"),
        ("orders 0", "`orders` is a number from 1 to 64"),
        ("widgets 3", "`widgets` is nothing that can be set"),
        ("strikes four", "`four` is no fault"),
        ("strikes node_crash/gateway/4", "`node_crash/gateway/4` is no fault"),
        ("at 3 runner dies", "`3` is not a time"),
        ("at -3s runner dies", "`-3s` is in the past"),
        ("at 3s gateway dies", "there is no `gateway`"),
        ("at 3s runner dies C7", "there are: C1"),
        ("at 3s runner naps", "`runner naps` is no step"),
        ("shows Nothing by INV-DRN-5", "there is no injected fault `Nothing`"),
        ("shows DrainSendsOn by INV-NONE", "there is no invariant `INV-NONE`"),
        ("holds", "`holds` says nothing"),
    ] {
        let error = Script::parse(&format!("seed 1\n\n{line}\n")).expect_err(line);
        assert_eq!(error.line, 3, "{line}");
        assert!(error.detail.starts_with(detail), "{line}: {}", error.detail);
    }
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn a_script_that_does_not_catch_its_fault_is_an_error() {
    let world = "scenario calm\nseed 2\nduplicate 0\ndeploys 0\nhalves 0\ntenants 2\norders 1\n";
    let check = |shows: &str| Script::parse(&format!("{world}{shows}\n")).expect("a script").check();
    assert_eq!(check("shows SagaUnpinsTooSoon by INV-SAGA-8"), Ok(()));
    let other = check("shows SagaUnpinsTooSoon by INV-DRN-5").expect_err("it breaks another invariant");
    assert!(other.starts_with("shows SagaUnpinsTooSoon by something else: INV-SAGA-8"), "{other}");
    let nothing = check("shows ConsumerIgnoreStop by INV-DRN-1").expect_err("nobody stops anything");
    assert_eq!(nothing, "does not show ConsumerIgnoreStop: everything holds");
}

/// `shrink` finds a smaller script than the seed itself, and every fault in it is needed.
#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn an_injected_fault_is_caught_by_a_smaller_script() {
    let fault = faults::OUTBOX_DELETE_ON_UNKNOWN;
    let found = (1..40).find_map(|seed| {
        let script = Script::of_seed(Scenario::Crashes, seed);
        // A world that fails at its first faults has none to spare.
        let faults = script.run(Some(fault), Keep::Nothing).1?.stats().faults;
        if faults < 4 { None } else { shrink(script, Some(fault), Duration::from_secs(300)) }
    });
    let shrunk = found.expect("a seed that shows it");
    assert!(shrunk.faults.1 < shrunk.faults.0, "{shrunk:?}");
    assert_eq!(shrunk.script.check(), Ok(()));
    let RandomFaults::Only(needed) = &shrunk.script.random_faults else { panic!("{shrunk:?}") };
    assert!(shrunk.is_complete && !needed.is_empty(), "{shrunk:?}");
    for removed in needed {
        let random_faults = RandomFaults::Only(needed.iter().copied().filter(|id| id != removed).collect());
        let (failure, _) = Script { random_faults, ..shrunk.script.clone() }.run(Some(fault), Keep::Nothing);
        assert_ne!(failure.and_then(|failure| failure.invariant()), shrunk.failure.invariant(), "{removed}");
    }
    assert_eq!(Script::parse(&shrunk.script.to_string()), Ok(shrunk.script));
}

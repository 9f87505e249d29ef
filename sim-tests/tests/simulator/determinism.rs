//! Tests that a run is deterministic: two runs of one seed have the same trace, byte by byte.

use cloudlysis_core::quick_or_full;
use sim_tests::plan::{Application, Scenario};
use sim_tests::report;
use sim_tests::run::{Job, jobs};
use sim_tests::trace::Keep;
use std::io;

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn one_seed_always_gives_the_same_run() {
    let differing = report::meta(
        &mut io::stdout(),
        &jobs(Application::Shop, 1, quick_or_full(3, 48), &Scenario::ALL, None),
    )
    .expect("standard output");
    assert_eq!(differing, []);
}

#[test]
fn one_seed_always_gives_the_same_generated_world() {
    let worlds = jobs(Application::Generated, 1, quick_or_full(2, 20), &Scenario::ALL, None);
    assert_eq!(report::meta(&mut io::stdout(), &worlds).expect("standard output"), []);
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn different_seeds_give_different_runs() {
    let hash = |seed| {
        Job { application: Application::Shop, seed, scenario: Scenario::Everything, fault: None }
            .run(Keep::Hash)
            .0
            .hash
    };
    assert_ne!(hash(1), hash(2), "a hash that cannot differ compares nothing");
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn recording_a_trace_does_not_change_the_run() {
    let job = Job { application: Application::Shop, seed: 7, scenario: Scenario::Everything, fault: None };
    let (recorded, unrecorded) = (job.run(Keep::Lines).0, job.run(Keep::Nothing).0);
    assert_eq!(
        (recorded.simulated_ns, recorded.stats.turns),
        (unrecorded.simulated_ns, unrecorded.stats.turns)
    );
}

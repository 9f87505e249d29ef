//! Tests that all invariants hold in many random worlds.
//!
//! The first seed comes from `CLOUDLYSIS_SEED`, and a failure prints its own. `SIM_SEEDS=20000 cargo test -p sim-tests --profile
//! sim seeds::` tests more worlds.

use cloudlysis_core::quick_or_full;
use sim_tests::plan::{Application, Scenario};
use sim_tests::report;
use sim_tests::run::{Job, jobs};
use std::{env, io};

fn number_in(variable: &str) -> Option<u64> {
    let text = env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable} must be a number, not {text:?}")))
}

fn seeds() -> u64 {
    number_in("SIM_SEEDS").unwrap_or(quick_or_full(14, 140))
}

/// Different values of the variable have no world in common.
fn first_seed() -> u64 {
    number_in("CLOUDLYSIS_SEED").unwrap_or(1).wrapping_mul(1_000_000)
}

#[test]
fn two_worlds_of_each_application_hold() {
    let scenarios = [Scenario::Everything, Scenario::Crashes];
    hold(&Application::ALL.map(|application| jobs(application, first_seed(), 2, &scenarios, None)).concat());
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn all_invariants_hold_in_every_scenario() {
    hold(&jobs(Application::Shop, first_seed(), seeds(), Scenario::CONTRACT, None));
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn worlds_that_have_found_rare_faults_hold() {
    let worlds = [
        // A new entry of the outbox comes before those on disk are read.
        (Scenario::Calm, 56),
        // A later timer is due before one that has waited is visited again.
        (Scenario::Calm, 207),
        // An event reaches an instance of a renamed saga, and waits through the rollback.
        (Scenario::Disaster, 615_940),
        // A message of a saga is deferred when a result from before a new `correlate` is asked for.
        (Scenario::Cluster, 702_068),
        // An open child passes the whole payload of its parent on.
        (Scenario::Network, 707_865),
        // An erasure waits for the entry of an instance that is not rebuilt.
        (Scenario::Disaster, 707_890),
        // An event is deferred for a renamed saga when the rollback comes.
        (Scenario::Crashes, 714_733),
        // The retention of a child ends while its result is deferred.
        (Scenario::Operators, 713_539),
        // A recovery could end before the run that needs an old response.
        (Scenario::Disaster, 715_320),
        // A replayed event is earlier than a signal that the last run has left.
        (Scenario::Operators, 716_409),
        // A kill replaces a run in the commit in which that has requested a command.
        (Scenario::Cluster, 732_988),
        // A restored runner lacks the effect of a version that was rolled back.
        (Scenario::Disaster, 1_000_033),
        // A lost runner has read a start event two changes of `correlate` later.
        (Scenario::Disaster, 1_046_060),
        // An event of the backlog arrives after a later signal.
        (Scenario::Owners, 616_317),
        // The copy of an earlier claim arrives while the last one is read.
        (Scenario::Operators, 625_009),
        // A rebuilt instance reads an event whose field was renamed when its definition had no instances.
        (Scenario::Disaster, 3_006_160),
        // A start event is published again after its saga has got another name.
        (Scenario::Operators, 4_004_569),
        // An append from before a new unique value is stored after the claims of its aggregate.
        (Scenario::Cluster, 7_000_458),
        // A command is replayed in the commit that replaces its run.
        (Scenario::Network, 8_003_125),
        // A rebuilt instance repeats a refused step with another payload.
        (Scenario::Disaster, 9_500_687),
    ];
    hold(&worlds.map(|(scenario, seed)| Job {
        application: Application::Generated,
        seed,
        scenario,
        fault: None,
    }));
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn nodes_notice_disasters() {
    hold(&jobs(Application::Shop, first_seed(), seeds() / 7, &[Scenario::Disaster], None));
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn all_invariants_hold_in_generated_applications() {
    hold(&jobs(Application::Generated, first_seed(), seeds(), Scenario::CONTRACT, None));
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn generated_applications_survive_a_lost_store() {
    hold(&jobs(Application::Generated, first_seed(), seeds() / 3, &[Scenario::Disaster], None));
}

fn hold(jobs: &[Job]) {
    let summary = report::run(&mut io::stdout(), jobs).expect("standard output");
    assert!(summary.failed.is_empty(), "the story is above; the last line of it replays the failure");
    assert_eq!(summary.runs, jobs.len() as u64);
    assert!(summary.stats.crashes > 0 && summary.stats.faults > summary.stats.crashes);
}

//! Tests that all invariants hold in many random worlds.
//!
//! The first seed comes from the commit id, so every commit tests new worlds. A failure prints its seed. `SIM_SEEDS=20000
//! cargo test -p sim-tests --profile sim seeds::` tests more worlds.

use sim_tests::app::Application;
use sim_tests::plan::Scenario;
use sim_tests::report;
use sim_tests::run::{Job, jobs};
use std::process::Command;
use std::{env, io};

const SEEDS_DEFAULT: u64 = 140;

fn seeds() -> u64 {
    env::var("SIM_SEEDS").ok().and_then(|seeds| seeds.parse().ok()).unwrap_or(SEEDS_DEFAULT)
}

/// The first 48 bits of the commit id. Without a Git history, the seed is always 1.
fn first_seed() -> u64 {
    let commit = Command::new("git").args(["rev-parse", "HEAD"]).output().map(|output| output.stdout);
    let commit = String::from_utf8(commit.unwrap_or_default()).unwrap_or_default();
    commit.get(..12).and_then(|digits| u64::from_str_radix(digits, 16).ok()).unwrap_or(1)
}

#[test]
fn all_invariants_hold_in_every_scenario() {
    hold(&jobs(Application::Shop, first_seed(), seeds(), &Scenario::CONTRACT, None));
}

#[test]
fn nodes_notice_disasters() {
    hold(&jobs(Application::Shop, first_seed(), seeds() / 7, &[Scenario::Disaster], None));
}

#[test]
fn all_invariants_hold_in_the_club() {
    hold(&jobs(Application::Club, first_seed(), seeds() / 2, &Scenario::ALL, None));
}

#[test]
fn all_invariants_hold_in_the_hotel() {
    hold(&jobs(Application::Hotel, first_seed(), seeds() / 5, &Scenario::CONTRACT, None));
}

fn hold(jobs: &[Job]) {
    let summary = report::run(&mut io::stdout(), jobs).expect("standard output");
    assert!(summary.failed.is_empty(), "the story is above; the last line of it replays the failure");
    assert_eq!(summary.runs, jobs.len() as u64);
    assert!(summary.stats.crashes > 0 && summary.stats.faults > summary.stats.crashes);
}

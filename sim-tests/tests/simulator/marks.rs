//! Tests that the simulated worlds reach every coverage mark and every kind of crash. Code that no world reaches is not
//! tested.

use cloudlysis_core::marks::Mark;
use cloudlysis_core::registry::marks;
use sim_tests::plan::Scenario;
use sim_tests::report::{self, Summary};
use sim_tests::run::{Job, jobs};
use std::io;

/// In worlds with disasters there is only one aggregate node, and it accepts the gap itself. This mark belongs to another
/// node that reads the accepted gap. The core's tests have two nodes (`aggregate::tests::gap`).
const NEEDS_TWO_NODES: Mark = marks::AGGREGATE_GAP_ACCEPTED;

/// The services of a world check no credentials. The core's tests answer 401 and 407 (`effect::tests::circuit`).
const NEEDS_CREDENTIALS: Mark = marks::EFFECT_UNAUTHORIZED;

/// Worlds that together reached everything, each with its seed. They run first, to save time. When the machines change, worlds
/// change too: then all worlds of the test run.
const FIRST: [(u64, Scenario); 12] = [
    (262, Scenario::Everything),
    (669, Scenario::Crashes),
    (215, Scenario::Cluster),
    (693, Scenario::Operators),
    (240, Scenario::Disaster),
    (375, Scenario::Services),
    (648, Scenario::Operators),
    (76, Scenario::Disaster),
    (93, Scenario::Crashes),
    (259, Scenario::Owners),
    (135, Scenario::Operators),
    (522, Scenario::Operators),
    (3, Scenario::Crashes),
    (7, Scenario::Owners),
    (45, Scenario::Operators),
    (162, Scenario::Operators),
];

/// The marks that no world hit.
fn missed(summary: &Summary) -> Vec<Mark> {
    summary
        .missed_marks()
        .into_iter()
        .filter(|mark| ![NEEDS_TWO_NODES, NEEDS_CREDENTIALS].contains(mark))
        .collect()
}

fn run(worlds: &[Job]) -> Summary {
    let summary = report::run(&mut io::stdout(), worlds).expect("standard output");
    assert!(summary.failed.is_empty(), "the story is above");
    summary
}

#[test]
fn every_registered_mark_is_hit() {
    let first = FIRST.map(|(seed, scenario)| Job { seed, scenario, fault: None });
    let mut summary = run(&first);
    if !missed(&summary).is_empty() || !summary.stats.crashed.unexplained().is_empty() {
        let mut worlds = jobs(1, 700, &Scenario::CONTRACT, None);
        // Some marks are reached only in few disasters.
        worlds.extend(jobs(1, 300, &[Scenario::Disaster], None));
        worlds.extend(first);
        summary = run(&worlds);
    }
    assert_eq!(missed(&summary), []);
    assert!(summary.print_crashes(&mut io::stdout()).expect("standard output"), "a crash that no world met");
}

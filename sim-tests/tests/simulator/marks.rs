//! Tests that the simulated worlds reach every coverage mark and every kind of crash. Code that no world reaches is not
//! tested.

use cloudlysis_core::marks::Mark;
use cloudlysis_core::registry::marks;
use sim_tests::plan::Scenario;
use sim_tests::report::{self, Summary};
use sim_tests::run::{Job, jobs};
use sim_tests::trace::Keep;
use std::io::{self, Write};

/// In worlds with disasters there is only one aggregate node, and it accepts the gap itself. This mark belongs to another
/// node that reads the accepted gap. The core's tests have two nodes (`aggregate::tests::gap`).
const NEEDS_TWO_NODES: Mark = marks::AGGREGATE_GAP_ACCEPTED;

/// The services of a world check no credentials. The core's tests answer 401 and 407 (`effect::tests::circuit`).
const NEEDS_CREDENTIALS: Mark = marks::EFFECT_UNAUTHORIZED;

/// Worlds that together reached everything, each with its seed. They run first, to save time. When the machines change, worlds
/// change too: then the test searches, and prints the worlds to add.
const FIRST: &[(u64, Scenario)] = &[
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

/// How many marks and kinds of crash no world reached.
fn unreached(summary: &Summary) -> usize {
    missed(summary).len() + summary.stats.crashed.unexplained().len()
}

/// Runs further worlds until everything is reached.
fn search(out: &mut impl Write, summary: &mut Summary) -> io::Result<()> {
    // Some marks are reached only in few disasters.
    let disasters = jobs(1, 300, &[Scenario::Disaster], None);
    let mut worlds = [jobs(1, 700, &Scenario::CONTRACT, None), disasters].concat();
    worlds.sort_by_key(|job| job.seed);

    for job in worlds {
        let before = unreached(summary);
        if before == 0 {
            break;
        }

        summary.add(&job.run(Keep::Nothing).0);
        if unreached(summary) < before {
            writeln!(out, "add to FIRST: ({}, Scenario::{:?}),", job.seed, job.scenario)?;
        }
    }
    Ok(())
}

#[test]
fn every_registered_mark_is_hit() {
    let out = &mut io::stdout();
    let first: Vec<Job> = FIRST.iter().map(|&(seed, scenario)| Job { seed, scenario, fault: None }).collect();
    let mut summary = report::run(out, &first).expect("standard output");
    search(out, &mut summary).expect("standard output");

    assert_eq!(summary.failed, [], "`sim replay` tells the story");
    assert_eq!(missed(&summary), []);
    assert!(summary.print_crashes(out).expect("standard output"), "a crash that no world met");
}

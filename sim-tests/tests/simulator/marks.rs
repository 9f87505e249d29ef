//! Tests that the simulated worlds reach every coverage mark and every kind of crash. Code that no world reaches is not
//! tested.

use cloudlysis_core::marks::Mark;
use cloudlysis_core::registry::marks;
use sim_tests::plan::{Application, Scenario};
use sim_tests::report::{self, Summary};
use sim_tests::run::{Job, jobs};
use sim_tests::trace::Keep;
use std::io::{self, Write};

/// In worlds with disasters there is only one aggregate node, and it accepts the gap itself. This mark belongs to another
/// node that reads the accepted gap. The core's tests have two nodes (`aggregate::tests::gap`).
const NEEDS_TWO_NODES: Mark = marks::AGGREGATE_GAP_ACCEPTED;

/// Worlds that together reached everything, each with its seed. They run first, to save time. When the machines change, worlds
/// change too: then the test searches, and prints the worlds to add.
const FIRST: &[(Application, u64, Scenario)] = &[
    (Application::Shop, 262, Scenario::Everything),
    (Application::Shop, 669, Scenario::Crashes),
    (Application::Shop, 215, Scenario::Cluster),
    (Application::Shop, 693, Scenario::Operators),
    (Application::Shop, 240, Scenario::Disaster),
    (Application::Shop, 375, Scenario::Services),
    (Application::Shop, 648, Scenario::Operators),
    (Application::Shop, 76, Scenario::Disaster),
    (Application::Shop, 108, Scenario::Disaster),
    (Application::Shop, 93, Scenario::Crashes),
    (Application::Shop, 259, Scenario::Owners),
    (Application::Shop, 135, Scenario::Operators),
    (Application::Shop, 522, Scenario::Operators),
    (Application::Shop, 3, Scenario::Crashes),
    (Application::Shop, 7, Scenario::Owners),
    (Application::Shop, 45, Scenario::Operators),
    (Application::Shop, 162, Scenario::Operators),
    (Application::Shop, 216, Scenario::Operators),
    (Application::Shop, 14, Scenario::Network),
    (Application::Shop, 5, Scenario::Network),
    (Application::Shop, 116, Scenario::Cluster),
    (Application::Generated, 10, Scenario::Disaster),
    (Application::Generated, 17, Scenario::Owners),
    (Application::Generated, 21, Scenario::Everything),
    (Application::Generated, 16, Scenario::Services),
    (Application::Generated, 23, Scenario::Crashes),
    (Application::Generated, 20, Scenario::Disaster),
    (Application::Generated, 70, Scenario::Services),
    (Application::Generated, 32, Scenario::Calm),
    (Application::Generated, 116, Scenario::Calm),
];

/// The marks that no world hit.
fn missed(summary: &Summary) -> Vec<Mark> {
    summary.missed_marks().into_iter().filter(|mark| *mark != NEEDS_TWO_NODES).collect()
}

/// How many marks and kinds of crash no world reached.
fn unreached(summary: &Summary) -> usize {
    missed(summary).len() + summary.stats.crashed.unexplained().len()
}

/// Runs further worlds until everything is reached.
fn search(out: &mut impl Write, summary: &mut Summary) -> io::Result<()> {
    // Some marks are reached only in few disasters.
    let disasters = jobs(Application::Shop, 1, 300, &[Scenario::Disaster], None);
    let generated = jobs(Application::Generated, 1, 300, &Scenario::ALL, None);
    let mut worlds =
        [generated, jobs(Application::Shop, 1, 700, Scenario::CONTRACT, None), disasters].concat();
    worlds.sort_by_key(|job| job.seed);

    for job in worlds {
        let before = unreached(summary);
        if before == 0 {
            break;
        }

        summary.add(&job.run(Keep::Nothing).0);
        if unreached(summary) < before {
            writeln!(
                out,
                "add to FIRST: (Application::{:?}, {}, Scenario::{:?}),",
                job.application, job.seed, job.scenario
            )?;
        }
    }
    Ok(())
}

#[test]
#[cfg_attr(not(optimised), ignore = "needs `--profile sim`")]
fn every_registered_mark_is_hit() {
    let out = &mut io::stdout();
    let first: Vec<Job> = FIRST
        .iter()
        .map(|&(application, seed, scenario)| Job { application, seed, scenario, fault: None })
        .collect();
    let mut summary = report::run(out, &first).expect("standard output");
    writeln!(out, "not reached by FIRST: {:?}", missed(&summary)).expect("standard output");
    search(out, &mut summary).expect("standard output");

    assert_eq!(summary.failed, [], "`sim replay` tells the story");
    assert_eq!(missed(&summary), []);
    assert!(summary.print_crashes(out).expect("standard output"), "a crash that no world met");
}

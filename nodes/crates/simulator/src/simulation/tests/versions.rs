//! Several versions in a row, and the time between a plan and its switch.

use super::Example;
use crate::cluster::{NodeFault, NodeId};
use crate::simulation::scenario::{Fault, FaultKind, Scenario, Switch};
use crate::simulation::{Options, Profile, Simulation, Story};
use cloudlysis_core::manifest::SourceFile;

const JOB: &str = "aggregate: job
initial_state: {}
commands:
  fund: { events: [{ type: funded, payload: { edition: EDITION } }] }
  release: { events: [{ type: released, payload: { net: 900 } }] }
events: { funded: {}, released: {} }
";
const HOLD: &str = "saga: hold
correlate: { job.funded: event.aggregate_id, job.released: event.aggregate_id }
starts_on: [job.funded]
on_event:
  job.funded: { state: { began: EDITION } }
  job.released: { set: { ended: EDITION, net: '= event.payload.?net.orValue(0)' }, complete: true }
";
const JOBS: &str = "simulation: jobs
clients:
  - { command: job.fund, times: 2, then: [{ command: job.release, within: 10s }] }
always:
  the rule: 'true'
";

/// An application whose events and instances have the number of its edition. Editions differ in nothing else.
fn edition(number: u32) -> Example {
    let file = |(path, text): (&str, &str)| SourceFile {
        path: path.to_owned(),
        text: text.replace("EDITION", &number.to_string()),
    };
    let manifests = [("app.yaml", "app: escrow\n"), ("aggregates/job.yaml", JOB), ("sagas/hold.yaml", HOLD)];
    Example { manifests: manifests.map(file).into(), simulations: vec![file(("simulation/jobs.yaml", JOBS))] }
}

fn with_rule(example: Example, rule: &str) -> Example {
    example.with("simulation/jobs.yaml", "'true'", &format!("'{rule}'"))
}

fn with_renamed_field(example: Example) -> Example {
    example.with("aggregates/job.yaml", "net: 900", "sum: 900").with("sagas/hold.yaml", "?net", "?sum")
}

/// Deploys the examples after the first one. Their folders are `v2`, `v3` and so on.
fn in_a_row(examples: &[Example], rolls_back: bool) -> Simulation {
    let mut simulation = examples[0].simulation();
    for (number, example) in (2..).zip(&examples[1..]) {
        let next = example.simulation().in_folder(format!("v{number}"));
        simulation = simulation.deploying(&next, rolls_back && number == examples.len());
    }
    simulation
}

/// The reduced story of each failure in some worlds. There is at least one.
fn failures(simulation: &Simulation, worlds: u64) -> Vec<Story> {
    let story_of = |seed| {
        let options =
            Options { seeds: seed..seed + 1, profile: Profile::None, deadline: None, progress: &|_| {} };
        simulation.explore(&options).failure.map(|failure| failure.story)
    };
    let stories = Vec::from_iter((0..worlds).filter_map(story_of));
    assert!(!stories.is_empty(), "no world fails");
    stories
}

fn position(story: &Story, text: &str) -> Option<usize> {
    story.lines.iter().position(|line| line.text.contains(text))
}

#[test]
fn versions_are_planned_and_deployed_in_order_and_only_the_last_is_rolled_back() {
    let simulation = in_a_row(&[edition(1), edition(2), edition(3)], true);
    let expected = [
        "PLAN: the plan for version 2 (v2) ",
        "DEPLOYMENT: version 2 (v2) is deployed",
        "PLAN: the plan for version 3 (v3) ",
        "DEPLOYMENT: version 3 (v3) is deployed",
        "PLAN: the plan for the rollback of version 3 (v3) ",
        "DEPLOYMENT: version 3 (v3) is rolled back",
    ];

    let mut editions_after_rollback = Vec::new();
    for seed in 0..30 {
        let story = simulation.tell_seed(seed, Profile::Contract);
        assert_eq!(story.violation, None, "{story}");
        let places = expected.map(|text| position(&story, text).unwrap_or_else(|| panic!("{text}\n{story}")));
        assert!(places.is_sorted(), "{story}");

        let texts = story.lines[places[5]..].iter().map(|line| line.text.clone());
        editions_after_rollback.extend(texts.filter(|text| text.contains("event funded")));
    }

    editions_after_rollback.dedup();
    assert_eq!(editions_after_rollback, ["  event funded { edition: 2 }"]);
}

#[test]
fn a_plan_waits_for_the_previous_switch_and_for_the_runner() {
    let simulation = in_a_row(&[edition(1), edition(2), edition(3)], false);
    let planned_at_ms = |late: NodeId, faults| {
        let mut switches = [10, 20].map(|at_ms| Switch { at_ms, gap_ms: at_ms, late_ms: [0; 3] });
        switches[0].late_ms[late as usize] = 500;

        let story = simulation.tell(&Scenario { requests: Vec::new(), faults, switches: switches.into() });
        story.lines[position(&story, "plan for version 3").expect("a plan")].at_ms
    };
    assert_eq!(planned_at_ms(NodeId::Projection, Vec::new()), 511);

    let crash = FaultKind::Node { at_ms: 100, node: NodeId::Runner, fault: NodeFault::CrashAfterSending };
    assert_eq!(planned_at_ms(NodeId::Runner, vec![Fault { kind: crash, for_ms: 5_000 }]), 5_511);
}

#[test]
fn each_version_brings_its_clients_and_its_rules() {
    let third = with_rule(edition(3), "!has(job.audited)")
        .with("aggregates/job.yaml", "commands:", "commands:\n  audit: { events: [{ type: audited }] }")
        .with("aggregates/job.yaml", "funded: {},", "funded: {}, audited: { set: { audited: true } },")
        .with("simulation/jobs.yaml", "clients:", "clients:\n  - { command: job.audit }");

    let story = failures(&in_a_row(&[edition(1), edition(2), third], false), 1).remove(0);
    let places = ["(v3) is deployed", "accepts `audit`"].map(|text| position(&story, text).expect(text));
    assert!(places.is_sorted(), "{story}");
}

/// The plan for `v3` must see the definition of `v1`, which is not active any more.
#[test]
fn an_instance_is_guarded_two_versions_later() {
    let third = with_renamed_field(edition(3));
    let simulation = in_a_row(&[edition(1), edition(2), third], false);

    let is_guarded = |story: Story| {
        position(&story, "would have stopped it: saga `hold` of version 1").is_some()
            && story.violation.is_some_and(|violation| violation.title.contains("dead letter"))
    };
    assert!((0..30).any(|seed| is_guarded(simulation.tell_seed(seed, Profile::None))));
}

#[test]
fn an_instance_that_begins_after_the_plan_is_named_and_guarded() {
    let simulation = in_a_row(&[edition(1), with_renamed_field(edition(2))], false);
    let (mut scenario, _) = simulation.scenario(1, Profile::None).expect("a scenario");
    scenario = scenario.without_requests(|at| at > 1);
    scenario.requests[0].after_ms = 100;
    scenario.requests[1].after_ms = 1_000;
    scenario.switches[0].at_ms = 500;

    let mut tell = |gap_ms| {
        scenario.switches[0].gap_ms = gap_ms;
        simulation.tell(&scenario)
    };
    insta::assert_snapshot!("late-instance", tell(450).to_string());

    let seen = tell(50);
    assert!(position(&seen, "has errors").is_some() && position(&seen, "began after").is_none(), "{seen}");
}

#[test]
fn a_reduced_story_has_no_gap_that_it_does_not_need() {
    let second = with_rule(edition(2), "hold.state.began == 2");
    let simulation = in_a_row(&[edition(1), second], false);

    for story in failures(&simulation, 10) {
        assert!(position(&story, "is deployed").is_some(), "{story}");
        assert!(position(&story, "after the plan").is_none(), "{story}");
    }
}

/// A plan stops a migration that fails, but it can try that only with the instances that it sees.
#[test]
fn a_reduced_story_has_the_gap_that_makes_a_plan_clean() {
    let migration = "saga: hold\nauto_migrate: true\nmigrate: { set: { share: = 1 / (state.began - 1) } }";
    let second = with_rule(edition(2), "hold.state.began == 2 || hold.state.?net.orValue(0) != 800")
        .with("aggregates/job.yaml", "net: 900", "net: 800")
        .with("sagas/hold.yaml", "saga: hold", migration);
    let simulation = in_a_row(&[edition(1), second], false);

    for story in failures(&simulation, 40) {
        assert!(position(&story, "the plan was clean, but saga hold/job-").is_some(), "{story}");
    }
}

fn gaps_of(simulation: &Simulation) -> Vec<String> {
    let report = simulation.explore(&Options {
        seeds: 0..10,
        profile: Profile::None,
        deadline: None,
        progress: &|_| {},
    });
    assert_eq!(report.failure, None);
    simulation.gaps(&report.totals)
}

#[test]
fn a_run_that_passes_names_a_rule_that_only_a_middle_version_has() {
    let second = edition(2).with("simulation/jobs.yaml", "always:", "eventually:\n  never: 'false'\nalways:");
    let gaps = gaps_of(&in_a_row(&[edition(1), second, edition(3)], false));
    let is_named = |gap: &String| gap.contains("of version 2 (v2): `eventually: never` was not checked");
    assert_eq!(gaps.iter().filter(|gap| is_named(gap)).count(), 1, "{gaps:?}");
}

#[test]
fn a_run_that_passes_names_a_plan_with_errors() {
    let never_released = |example: Example| {
        let release = ", then: [{ command: job.release, within: 10s }] }";
        example.with("simulation/jobs.yaml", release, " }\nallow: { waiting: [hold] }")
    };
    let versions = [edition(1), with_renamed_field(edition(2))].map(never_released);

    let gaps = gaps_of(&in_a_row(&versions, false));
    assert!(gaps[0].starts_with("the plan for version 2 (v2) had errors in "), "{gaps:?}");
}

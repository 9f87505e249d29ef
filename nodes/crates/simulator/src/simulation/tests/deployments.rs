//! Deployments in the middle of worlds, and whether their plans have foreseen what goes wrong.
//!
//! An application is a template. Each of its names occurs in several places, and a change renames it in some of them.

use super::{Example, explore, passes};
use crate::simulation::world::World;
use crate::simulation::{Profile, Simulation, Story};
use cloudlysis_core::manifest::{App, SourceFile};
use cloudlysis_core::registry::faults;
use cloudlysis_core::{InjectedFault, InjectedFaults, quick_or_full};
use cloudlysis_io_sim::rng::Rng;
use std::collections::BTreeMap;

/// `<name>` is where something is produced, `<name.reader>` where it is read, and `<name+>` keeps the earlier name working.
const FILES: [(&str, &str); 8] = [
    ("app.yaml", "app: escrow\negress: ['bank.example:443']\n"),
    (
        "aggregates/job.yaml",
        "aggregate: job
initial_state: { released: 0, paid: 0 }
commands:
  fund: { events: [{ type: funded, payload: { <sum>: 900 } }] }
  release: { events: [{ type: <released>, payload: { <net>: 900<net+both> } }] }
  <pay>: { events: [{ type: paid, payload: { cents: = command.payload.<cents.reader> } }] }
  <pay+>
events:
  funded: { <sum+> }
  <released>: { set: { released: = event.payload.<net.fold> }, <net+> <released+> }
  paid: { set: { paid: = event.payload.cents } }
",
    ),
    (
        "sagas/hold.yaml",
        "saga: hold
<migration>
correlate: { job.funded: event.aggregate_id, job.<released>: event.aggregate_id }
starts_on: [job.funded]
on_event:
  job.funded:
    state: { <key>: = event.aggregate_id, sum: = event.payload.<sum.reader> }
    timers: [{ name: <late>, after: 1h }]
  job.<released>:
    set: { amount: '= event.payload.?<net.reader>.orValue(0)' }
    cancel: [<late>]
    work: [{ name: <send>, effect: { name: <wire>, payload: { <total>: = state.sum } } }]
  <send>.succeeded:
    work: [{ name: tell, saga: { name: <notify>, payload: { <text>: = event.payload.<receipt.reader> } } }]
  <send>.failed: { complete: true }
  tell.succeeded:
    work:
      - name: book
        command: { aggregate: job, id: = state.<key>, name: <pay>, payload: { <cents>: = state.amount } }
  tell.failed: { complete: true }
  book.accepted: { complete: true }
  book.refused: { complete: true }
  <late>.fired: { complete: true }
",
    ),
    (
        "sagas/notify.yaml",
        "saga: <notify>
starts_on: [parent.started]
on_event:
  parent.started: { state: { text: = event.payload.<text.reader> }, timers: [{ name: sent, after: 20ms }] }
  sent.fired: { complete: true }
",
    ),
    (
        "effects/wire.yaml",
        "effect: <wire>
http: { method: POST, url: 'https://bank.example/wires', body: { cents: = command.payload.<total.reader>, fee: <fee> } }
schemas:
  response: { type: object, required: [<receipt>], properties: { <receipt>: { type: string } } }
",
    ),
    (
        "projections/funds.yaml",
        "projection: funds
on:
  job.funded: { view_id: event.aggregate_id, project: { view: { sum: = event.payload.<sum.view> } } }
",
    ),
    (
        "sagas/audit.yaml",
        "saga: <audit>
correlate: { job.paid: event.aggregate_id }
starts_on: [job.paid]
on_event: { job.paid: { complete: true } }
",
    ),
    (
        "simulation/jobs.yaml",
        "simulation: jobs
clients:
  - { command: job.fund, times: 3, then: [{ command: job.release, within: 10s }] }
always:
  nobody is paid another amount: job.paid in [0, 900]
allow: { not_undone: [<wire>] }
",
    ),
];

const NAMES: [&str; 16] = [
    "sum",
    "released",
    "net",
    "pay",
    "cents",
    "key",
    "late",
    "send",
    "wire",
    "total",
    "notify",
    "text",
    "receipt",
    "audit",
    "fee",
    "migration",
];

/// How the next version treats a name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Everywhere,
    /// Also with an upcast, `renamed_from`, `migrate`, or the earlier command beside the new one.
    Carefully,
    /// Events have both fields for a while.
    WithBoth,
    OnlyWhereProduced,
}

fn text_for(slot: &str, changes: &BTreeMap<&str, Change>) -> String {
    let name = slot.split(['.', '+']).next().expect("a name");
    let change = changes.get(name).copied();
    let is_careful = matches!(change, Some(Change::Carefully | Change::WithBoth));
    let upcast =
        |payload| format!("upcast: [{{ when: '!has(event.payload.{name}2)', payload: {payload} }}],");

    match slot {
        "fee" => if change.is_some() { "2" } else { "1" }.to_owned(),
        "migration" if change.is_none() => String::new(),
        "migration" if changes.get("key") == Some(&Change::Carefully) => {
            "auto_migrate: true\nmigrate: [{ when: has(state.key), set: { key2: = state.key } }]".to_owned()
        }
        "migration" => "auto_migrate: true".to_owned(),
        "net+both" if change == Some(Change::WithBoth) => ", net: 900".to_owned(),
        "net+" | "sum+" if is_careful => {
            upcast(format!("{{ {name}: = event.payload.{name}, {name}2: = event.payload.{name} }}"))
        }
        "released+" if is_careful => "renamed_from: released".to_owned(),
        "pay+" if is_careful => {
            "pay: { events: [{ type: paid, payload: { cents: = command.payload.cents } }] }".to_owned()
        }
        _ if slot.contains('+') => String::new(),
        _ if change.is_none() || (change == Some(Change::OnlyWhereProduced) && slot.contains('.')) => {
            name.to_owned()
        }
        _ => format!("{name}2"),
    }
}

fn version(changes: &[(&str, Change)]) -> Example {
    let changes = changes.iter().copied().collect();
    let fill = |(path, template): (&str, &str)| {
        let mut parts = template.split(['<', '>']);
        let mut text = String::new();
        while let Some(plain) = parts.next() {
            text += plain;
            text.extend(parts.next().map(|slot| text_for(slot, &changes)));
        }
        SourceFile { path: path.to_owned(), text }
    };

    let (simulations, manifests) =
        FILES.map(fill).into_iter().partition(|file| file.path.starts_with("simulation"));
    Example { manifests, simulations }
}

fn deploying(changes: &[(&str, Change)], rolls_back: bool) -> Simulation {
    version(&[]).simulation().deploying(&version(changes).simulation(), rolls_back)
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn careful_changes_hold_with_crashes_and_late_nodes() {
    let changes = [
        ("net", Change::WithBoth),
        ("sum", Change::Carefully),
        ("pay", Change::Carefully),
        ("fee", Change::Everywhere),
    ];
    passes(&deploying(&changes, false), quick_or_full(40, 400), Profile::Contract);

    let migrated =
        [("key", Change::Carefully), ("migration", Change::Everywhere), ("audit", Change::Everywhere)];
    passes(&deploying(&migrated, false), quick_or_full(40, 400), Profile::Contract);
    passes(
        &deploying(&[("fee", Change::Everywhere), ("key", Change::Everywhere)], true),
        quick_or_full(40, 400),
        Profile::Contract,
    );
}

#[test]
fn a_field_that_open_instances_read_cannot_be_renamed_even_with_an_upcast() {
    let failure = explore(&deploying(&[("net", Change::Carefully)], false), 200, Profile::Contract).failure;
    insta::assert_snapshot!("renamed-field", failure.expect("a failure").story.to_string());
}

/// The worlds hold, but not with the fault.
fn catches(fault: InjectedFault, [first, next]: [Example; 2], expected: &str) {
    let (first, next) = (first.simulation(), next.simulation());
    passes(&first.deploying(&next, false), quick_or_full(40, 400), Profile::Contract);

    let faulty = first.with_faults(InjectedFaults::planted(fault));
    let story =
        explore(&faulty.deploying(&next, false), 2_000, Profile::Contract).failure.expect("a failure").story;
    assert!(story.to_string().contains(expected), "{story}");
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn a_call_in_doubt_that_follows_the_new_manifest_is_caught() {
    let versions = [version(&[]), version(&[("fee", Change::Everywhere)])];
    catches(faults::EFFECT_FOLLOWS_MANIFEST, versions, "repeated with another request");
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn a_job_that_follows_the_new_manifest_is_caught() {
    let as_job = |example: Example| {
        let call = "http: { method: POST, url: 'https://bank.example/wires', body: { cents: = command.payload.total, fee: 1 } }";
        example.with("effects/wire.yaml", call, "worker: {}")
    };
    let first = as_job(version(&[])).with(
        "simulation/jobs.yaml",
        "always:",
        "services: { wire: { latency: 2s } }\nalways:",
    );
    let next = first.clone().with("effects/wire.yaml", "required: [receipt]", "required: [receipt, bank]");
    catches(faults::JOB_FOLLOWS_MANIFEST, [first, next], "is refused");
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn a_migration_sets_its_timer_once_whatever_crashes() {
    let migration = "saga: hold
auto_migrate: true
migrate: [{ when: '!has(state.reviews)', set: { reviews: 0 }, timers: [{ name: review, after: 1s }] }]";
    let next = version(&[])
        .with("sagas/hold.yaml", "saga: hold", migration)
        .with("sagas/hold.yaml", "state: { key:", "state: { reviews: 0, key:")
        .with(
            "sagas/hold.yaml",
            "  late.fired:",
            "  review.fired: { set: { reviews: = state.reviews + 1 } }\n  late.fired:",
        )
        .with(
            "simulation/jobs.yaml",
            "always:",
            "always:\n  one review: hold.state.?reviews.orValue(0) <= 1",
        );
    catches(faults::MIGRATION_FORGETS_TIMERS, [version(&[]), next], "timer");
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn a_result_that_follows_the_new_manifest_is_caught() {
    let next = version(&[]).with("sagas/audit.yaml", "event.aggregate_id", "\"'j' + event.aggregate_id\"");
    catches(faults::RESULT_FOLLOWS_MANIFEST, [version(&[]), next], "changes a result");
}

/// What the plans of some worlds say about a change.
fn plans_of(next: &Example) -> String {
    let simulation = version(&[]).simulation().deploying(&next.simulation(), false);
    let lines = (1..30).flat_map(|seed| simulation.tell_seed(seed, Profile::Contract).lines);
    lines.map(|line| line.text + "\n").filter(|text| text.starts_with("  `plan`")).collect()
}

#[test]
#[ignore = "slow: it runs many worlds"]
fn a_plan_stops_changes_whose_names_and_types_all_fit() {
    let hold = |from, to| version(&[]).with("sagas/hold.yaml", from, to);
    let migrated = |example: Example, migrate: &str| {
        example.with("sagas/hold.yaml", "saga: hold", &format!("saga: hold\nauto_migrate: true\n{migrate}"))
    };
    let with_key2 = |migrate| migrated(version(&[("key", Change::Everywhere)]), migrate);

    let other_event = hold(
        "job.released: event.aggregate_id",
        "job.released: event.aggregate_id, job.approved: event.aggregate_id",
    )
    .with("sagas/hold.yaml", "  late.fired:", "  job.approved: { complete: true }\n  late.fired:")
    .with("aggregates/job.yaml", "type: released", "type: approved")
    .with("aggregates/job.yaml", "  paid: {", "  approved: {}\n  paid: {")
    .with(
        "aggregates/job.yaml",
        "commands:",
        "commands:\n  expire: { events: [{ type: released, payload: { net: 1 } }] }",
    );
    let mut moved_step =
        hold("effect: { name: wire, payload: { total: = state.sum } }", "effect: { name: idle }");
    let saga =
        "saga: wiring\ncorrelate: { job.released: event.aggregate_id }\nstarts_on: [job.released]\non_event:
  job.released: { work: [{ name: send, effect: { name: wire, payload: { total: 900 } } }], complete: true }";
    for (path, text) in [("sagas/wiring.yaml", saga), ("effects/idle.yaml", "effect: idle\nworker: {}")] {
        moved_step.manifests.push(SourceFile { path: path.to_owned(), text: text.to_owned() });
    }

    let changes = [
        (
            migrated(hold("job.funded: event.aggregate_id", "job.funded: \"'j' + event.aggregate_id\""), ""),
            "another id",
        ),
        (
            with_key2("migrate: [{ when: has(state.key), state: { key2: = state.key } }]"),
            "`state.sum` another value",
        ),
        (
            with_key2("migrate: [{ when: has(state.key2), set: { key2: = state.key } }]"),
            "`state.key2` another value",
        ),
        (other_event, "`release` no longer writes"),
        (moved_step, "would be requested twice"),
    ];
    for (next, expected) in changes {
        let plans = plans_of(&next);
        assert!(plans.contains(expected), "{expected}:\n{plans}");
    }

    let without_equals = with_key2("migrate: { set: { key2: state.key } }");
    let errors = App::load(&without_equals.manifests, &BTreeMap::new()).expect_err("it is invalid");
    assert!(errors[0].message.contains("`=` is missing"), "{errors:?}");
}

fn tell_without_gaps(simulation: &Simulation, seed: u64) -> Story {
    let (mut scenario, faults) = simulation.scenario(seed, Profile::Contract).expect("a scenario");
    scenario.switches.iter_mut().for_each(|switch| switch.gap_ms = 0);
    World::start(simulation).expect("a world").narrate(|world| world.run(scenario, Some(faults)))
}

/// INV-DEP-7, and more: after a plan without errors and without unchecked parts, the world does not fail at all.
/// That holds only for the work that the plan has seen, so each plan is made at the time of its switch.
#[test]
#[ignore = "slow: it runs many worlds"]
fn a_clean_plan_is_followed_by_no_failure() {
    let pairs = quick_or_full(40, 1_000);
    let first = version(&[]).simulation();
    let kinds = [
        Change::Everywhere,
        Change::Carefully,
        Change::Carefully,
        Change::WithBoth,
        Change::OnlyWhereProduced,
    ];

    let (mut seed, mut tried, mut clean) = (0, 0, 0);
    while tried < pairs {
        seed += 1;
        let rng = &mut Rng::new(Rng::new(seed).next_u64());
        let count = rng.within(1, 4);
        let changes = Vec::from_iter((0..count).map(|_| (*rng.pick(&NAMES), *rng.pick(&kinds))));

        // `deploy` refuses files with errors before it plans.
        let next = version(&changes);
        if App::load(&next.manifests, &BTreeMap::new()).is_err() {
            continue;
        }
        tried += 1;

        let story = tell_without_gaps(&first.deploying(&next.simulation(), rng.one_in(2)), seed);
        let has_foreseen = |text: &str| text.starts_with("  `plan`") && !text.starts_with("  `plan` warns:");
        let is_clean = !story.lines.iter().any(|line| has_foreseen(&line.text));
        clean += u64::from(is_clean);
        assert!(!is_clean || story.violation.is_none(), "seed {seed}, {changes:?}:\n{story}");
    }
    assert!(clean > pairs / 5, "only {clean} of {pairs} plans were clean");
}

#[test]
fn an_instance_that_repeats_a_moved_step_is_caught() {
    let payer = "saga: payer
correlate: { job.released: event.aggregate_id }
starts_on: [job.released]
on_event:
  job.released:
    work: [{ name: book, command: { aggregate: job, id: = event.aggregate_id, name: pay, payload: { cents: 900 } } }]
  book.accepted: { complete: true }
  book.refused: { complete: true }
";
    let hold = payer
        .replace("payer", "hold")
        .replace("correlate: {", "correlate: { job.funded: event.aggregate_id,")
        .replace("[job.released]", "[job.funded]")
        + "  job.funded: { state: {} }\n";
    let with_only = |saga: &str| {
        let mut example =
            version(&[]).with("aggregates/job.yaml", "paid: = event", "paid: = state.paid + event");
        example.manifests.retain(|file| !file.path.starts_with("sagas/"));
        example.manifests.push(SourceFile { path: "sagas/only.yaml".to_owned(), text: saga.to_owned() });
        example.simulation()
    };
    let title_with = |faults| {
        let simulation = with_only(&hold).with_faults(faults).deploying(&with_only(payer), false);
        let story = explore(&simulation, 200, Profile::Contract).failure.expect("a failure").story;
        story.violation.expect("a violation").title
    };

    let guarded = title_with(InjectedFaults::NONE);
    assert!(guarded.contains("dead letter (program_unfit)"), "{guarded}");
    let unguarded = title_with(InjectedFaults::planted(faults::UNFIT_PROGRAM_RUNS));
    assert!(unguarded.contains("nobody is paid another amount"), "INV-DEP-9: {unguarded}");
}

//! Tests of plans for one small application. The simulator tests generated pairs.

mod quotes;
mod rebuild;
mod shared_fields;
mod waiting_work;

use super::shapes::Shapes;
use super::{Finding, History, Plan, Planner, Severity, StoredEvent};
use crate::manifest::{App, PastVersion, ProgramName, SagaDef, SourceFile, Trigger};
use crate::registry::faults;
use crate::saga::queries::open_work::{OpenDefinition, OpenWork};
use crate::source::shorthand::testing::shorten;
use crate::wire::envelope::EventMessage;
use cloudlysis_machine::testkit::{MutationTests, injected_faults, test_mutations};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const MUTATION_TESTS: MutationTests = &[
    (faults::PLAN_KEEPS_CLAIMS, a_unique_value_is_claimed_again_if_any_of_its_programs_changes),
    (faults::PLAN_IGNORES_INSTANCES, an_accepted_field_leaves_the_guard_of_the_others),
    (
        faults::PLAN_IGNORES_SHARED_FIELDS,
        shared_fields::a_field_gets_another_meaning_if_its_writer_and_its_reader_change,
    ),
];

const FILES: &str = "app: escrow
---
aggregate: job
initial_state: {}
schemas: { commands: { pay: { type: object, properties: { cents: { type: integer } } } } }
commands:
  fund: { events: [{ type: funded, payload: { due: \"= timestamp('2026-01-01T00:00:00Z')\" } }] }
  release: { events: [{ type: released, payload: { net: 900, fee: 9 } }] }
  pay: { events: [{ type: paid }] }
events: { funded: { set: { open: true } }, released: {}, paid: {} }
---
projection: sums
on: { job.released: { view_id: event.aggregate_id, project: { view: { sum: 0 } } } }
---
saga: hold
correlate: { job.funded: event.aggregate_id, job.released: event.aggregate_id }
starts_on: [job.funded]
on_event:
  job.funded: { state: {} }
  job.released:
    set: { amount: '= event.payload.?net.orValue(0) + event.payload.?fee.orValue(0)' }
    work: [{ name: book, command: { aggregate: job, id: = event.aggregate_id, name: pay, payload: { cents: 1 } } }]
  book.accepted: { complete: true }
  book.refused: { complete: true }
";

const MOVED_STEP: [(&str, &str); 2] = [
    ("name: pay, payload: { cents: 1 }", "name: fund"),
    (
        "book.refused: { complete: true }",
        "book.refused: { complete: true }
---
saga: payer
correlate: { job.released: event.aggregate_id }
starts_on: [job.released]
on_event:
  job.released: { work: [{ name: book, command: { aggregate: job, id: = event.aggregate_id, name: pay, payload: {} } }], complete: true }",
    ),
];

fn app_with(changes: &[(&str, &str)]) -> App {
    let mut text = FILES.to_owned();
    for (from, to) in changes {
        assert!(text.contains(from), "{from}");
        text = text.replace(from, to);
    }

    let paths =
        ["app.yaml", "aggregates/job.yaml", "projections/sums.yaml", "sagas/hold.yaml", "sagas/payer.yaml"];
    let files = paths.iter().zip(text.split("---\n"));
    let files = Vec::from_iter(
        files.map(|(path, text)| SourceFile { path: (*path).to_owned(), text: text.to_owned() }),
    );
    App::load(&files, &BTreeMap::new()).expect("valid manifests")
}

fn hold(app: &App) -> &SagaDef {
    &app.sagas[&"hold".parse().expect("a name")]
}

/// The plan for one funded job, and this number of instances of the first definition.
fn plan_of(active: &App, next: &App, instances: u64) -> Plan {
    plan_with(active, next, &work_of(&app_with(&[]), instances))
}

fn work_of(app: &App, instances: u64) -> OpenWork {
    let SagaDef { hash, canonical, types, .. } = hold(app).clone();
    let open = OpenDefinition { canonical, types, instances, tried: instances, ..OpenDefinition::default() };
    let definitions = [(hash, open)].into_iter().filter(|_| instances > 0).collect();
    OpenWork { definitions, ..OpenWork::default() }
}

fn plan_with(active: &App, next: &App, work: &OpenWork) -> Plan {
    plan_for(active, next, work, &json!({ "due": "2026-01-01T00:00:00Z" }))
}

/// The same application, written with shorthands.
fn in_short_form(app: &App) -> App {
    let files =
        app.sources.texts().iter().map(|(path, text)| SourceFile { path: path.clone(), text: text.clone() });
    let mut short = App::load(&Vec::from_iter(files.map(|file| shorten(&file))), &BTreeMap::new())
        .expect("valid manifests");
    // Some tests remove sagas from a loaded application.
    short.sagas.retain(|name, _| app.sagas.contains_key(name));
    if app.version() == 0 { short } else { short.deployed(app.deployment.clone()) }
}

/// The plan for one funded job with this payload. The short forms of the applications must have the same findings.
fn plan_for(active: &App, next: &App, work: &OpenWork, payload: &Value) -> Plan {
    let plan = plan_as_written(active, next, work, payload);
    let of_short_forms = plan_as_written(&in_short_form(active), &in_short_form(next), work, payload);

    let without_lines = |plan: &Plan| {
        let text = |one: &Finding| format!("{:?} {} {:?}", one.severity, one.message, one.remedy);
        Vec::from_iter(plan.findings.iter().map(|one| text(one).replace(|c: char| c.is_ascii_digit(), "")))
    };
    assert_eq!(without_lines(&plan), without_lines(&of_short_forms));
    plan
}

#[test]
fn a_change_to_the_short_forms_has_no_finding() {
    let long = app_with(&[]);
    let short = in_short_form(&long);
    let hashes = |app: &App| {
        let views = app.projections.values().map(|view| view.hash.clone());
        Vec::from_iter(app.aggregates.values().map(|aggregate| aggregate.fold.clone()).chain(views))
    };
    assert_eq!(hashes(&short), hashes(&long));

    let plan = plan_of(&long, &short, 3);
    assert_eq!(messages(&plan, Severity::Error) + &messages(&plan, Severity::Warning), "");
    assert_eq!((&hold(&short).hash, &hold(&short).pin.id), (&hold(&long).hash, &hold(&long).pin.id));
}

fn plan_as_written(active: &App, next: &App, work: &OpenWork, payload: &Value) -> Plan {
    let stored = json!({
        "tenant_id": "acme", "aggregate_type": "job", "aggregate_id": "j-1", "version": 1, "event_type": "funded",
        "payload": payload,
    });
    let message =
        EventMessage::decode_without_context("tenant.acme.aggregate.job.j-1", stored.to_string().as_bytes());
    let event = StoredEvent { seq: 1, message: message.expect("a message") };
    let mut forms = Shapes::default();
    forms.add(1, &event.message);

    let mut planner = Planner::new(active, next, &forms).with_faults(injected_faults());
    if planner.concerns(&event.message.aggregate) {
        planner.check_example(&event);
        planner.check_history(&History { messages: vec![event], is_whole: true });
    }
    planner.finish(work)
}

fn deploy(active: &App, changes: &[(&str, &str)], instances: u64) -> App {
    let next = app_with(changes);
    let deployment = plan_of(active, &next, instances).deployment(active, &next, active.version() + 1);
    next.deployed(deployment)
}

fn messages(plan: &Plan, severity: Severity) -> String {
    plan.with_severity(severity).map(|finding| format!("{}\n", finding.message)).collect()
}

/// Why a runner with this application does not give `job.released` to an instance of the first definition.
fn why_refused(app: &App) -> Option<String> {
    why_refused_in(app, None)
}

/// The same for an event that a rebuild reads, and that was stored under this version.
fn why_refused_in(app: &App, version: Option<u32>) -> Option<String> {
    let first = app_with(&[]);
    let SagaDef { canonical, types, .. } = hold(&first);
    let mut earlier = SagaDef::of_canonical(canonical, types.as_deref(), &app.natives).expect("readable");
    earlier.continue_beside(&app.sagas);

    let (aggregate, event) = ("job".parse().expect("a name"), "released".parse().expect("a name"));
    let version = version.map(|number| PastVersion { number, is_own: false });
    earlier
        .why_unfit(version, || ProgramName::Reaction(Trigger::Event { aggregate, event }))
        .map(|unfit| unfit.detail)
}

#[test]
fn every_injected_fault_of_the_plan_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

#[test]
fn an_accepted_field_leaves_the_guard_of_the_others() {
    let accepted = deploy(&app_with(&[]), &[("net", "payout")], 1);
    assert_eq!(why_refused(&accepted), None);

    let unplanned = app_with(&[("net", "payout"), ("fee", "charge")]).deployed(accepted.deployment);
    assert!(why_refused(&unplanned).is_some_and(|why| why.contains("`event.payload.fee`")));
}

#[test]
fn an_instance_that_begins_after_the_plan_does_not_repeat_a_moved_step() {
    let first = app_with(&[]);
    let plan = plan_of(&first, &app_with(&MOVED_STEP), 0);
    assert_eq!(messages(&plan, Severity::Error), "");
    assert!(messages(&plan, Severity::Warning).contains("would be requested twice"));

    let second = deploy(&first, &MOVED_STEP, 0);
    assert!(why_refused(&second).is_some_and(|why| why.contains("would be requested twice")));

    // Later plans repeat it, and later versions keep it.
    let later = plan_of(&second, &app_with(&MOVED_STEP), 1);
    assert!(messages(&later, Severity::Warning).contains("an earlier plan has found"));
    assert!(why_refused(&deploy(&second, &MOVED_STEP, 1)).is_some());

    let accepted = deploy(&first, &MOVED_STEP, 1);
    assert_eq!(why_refused(&accepted), None);
}

/// Replaces the payment of `hold` with another step, and adds the saga `payer`, which pays when it gets `trigger`.
fn with_payer(step: &str, start: &str, trigger: &str, lines: &str) -> App {
    let pay = "command: { aggregate: job, id: = event.aggregate_id, name: pay, payload: { cents: 1 } }";
    let triggers = BTreeSet::from([start, trigger]);
    let ids =
        triggers.iter().filter(|name| name.starts_with("job.")).map(|name| (*name, "event.aggregate_id"));
    let work = json!([{ "name": "book", "command": { "aggregate": "job", "id": "j-1", "name": "pay", "payload": {} } }]);

    let mut payer = json!({ "saga": "payer", "correlate": Value::from_iter(ids), "starts_on": [start], "on_event": { start: { "state": {} } } });
    payer["on_event"][trigger] = json!({ "work": work, "complete": true });
    let ends = "book.accepted: { complete: true }\n  book.refused: { complete: true }";
    let others = format!(
        "book.succeeded: {{ complete: true }}\n  book.failed: {{ complete: true }}\n{lines}\n---\n{payer}"
    );
    app_with(&[(pay, step), (ends, &others)])
}

#[test]
fn a_step_can_move_only_in_ways_that_open_instances_survive() {
    const MIGRATES: &str = "auto_migrate: true";
    let beside =
        |start, trigger, lines| with_payer("read: { aggregate: job, id: j-1 }", start, trigger, lines);
    let own = &app_with(&[]);
    let in_child = &with_payer("saga: { name: payer }", "parent.started", "parent.started", "");
    let on_same_event = &beside("job.released", "job.released", "");

    let moves = [
        (own, on_same_event, "twice"),
        (own, &beside("job.released", "job.released", MIGRATES), ""),
        (own, &beside("job.paid", "job.paid", ""), "twice"),
        (own, &beside("job.paid", "job.paid", MIGRATES), "twice"),
        (own, &beside("job.funded", "job.released", ""), ""),
        (own, &beside("job.funded", "job.released", MIGRATES), "would not be requested"),
        (own, in_child, ""),
        (on_same_event, in_child, "would not be requested"),
    ];
    for (nth, (active, next, expected)) in moves.into_iter().enumerate() {
        let plan = Planner::new(active, next, &Shapes::default()).finish(&work_of(active, 1));
        let errors = messages(&plan, Severity::Error);
        assert!(errors.contains(expected) && errors.is_empty() == expected.is_empty(), "{nth}: {errors}");
    }

    let [split, migrated] = ["", MIGRATES].map(|lines| beside("job.funded", "job.released", lines));
    assert_eq!(messages(&plan_of(&split, &split, 1), Severity::Error), "");
    assert!(messages(&plan_of(&split, &migrated, 1), Severity::Error).contains("would not be requested"));

    let holding = OpenWork { holding: [(hold(own).name.clone(), 1)].into(), ..OpenWork::default() };
    for (active, next) in [(own, on_same_event), (on_same_event, own)] {
        let plan = Planner::new(active, next, &Shapes::default()).finish(&holding);
        assert!(messages(&plan, Severity::Error).contains("may not have applied `job.released`"));
    }
}

#[test]
fn a_result_of_another_version_is_recognised_at_any_depth() {
    let app = app_with(&[
        ("{ type: paid }]", "{ type: paid }], reply: { sums: { net: 1 } }"),
        ("book.accepted: {", "book.accepted: { result: '= event.payload.reply.?sums.?net.orValue(0)',"),
    ]);
    let end = hold(&app).on_event.keys().find(|end| end.to_string() == "book.accepted").expect("a trigger");

    let results = [
        json!({ "sums": { "net": 1 } }),
        json!({ "sums": {} }),
        json!({ "sums": { "rest": 1 } }),
        json!({ "net": 1 }),
    ];
    let are_outdated =
        results.map(|reply| hold(&app).why_result_is_outdated(end, &json!({ "reply": reply })).is_some());
    assert_eq!(are_outdated, [false, false, true, true]);
}

#[test]
fn only_an_upcast_of_a_field_gives_it_another_meaning() {
    let change = |payload: &str| {
        let upcast =
            format!("released: {{ upcast: [{{ when: event.payload.net > 99, payload: {payload} }}] }}");
        let changes = [
            (": 900", ": 9"),
            ("?net.orValue(0)", "?net.orValue(0) * 100"),
            ("starts_on", "auto_migrate: true\nstarts_on"),
            ("released: {}", &upcast),
        ];
        let plan = plan_of(&app_with(&[]), &app_with(&changes), 1);
        messages(&plan, Severity::Error)
    };

    let errors = change("{ net: = event.payload.net, fee: 0 }");
    assert!(errors.contains("is computed differently"), "{errors}");

    let errors = change("{ net: = event.payload.net / 100, fee: 9 }");
    assert_eq!(errors, "");
}

#[test]
fn stored_events_keep_a_replaced_string_and_lack_a_new_input() {
    let errors = |first: &[(&str, &str)], changes: &[(&str, &str)]| {
        let first = [&[("timestamp('2026-01-01T00:00:00Z')", "'2026-' + command.id")], first].concat();
        messages(
            &plan_with(&app_with(&first), &app_with(&[&first, changes].concat()), &OpenWork::default()),
            Severity::Error,
        )
    };
    let next_year = ("'2026-", "'2027-");
    let by_due = ("job.released: { view_id: event.aggregate_id", "job.funded: { view_id: event.payload.due");
    let compares = (
        "job.funded: { state: {} }",
        "job.funded: { state: { first: \"= event.payload.due == '2026-01-01T00:00:00Z'\" } }",
    );
    let upcast = (
        "funded: { set:",
        "funded: { upcast: [{ when: \"event.payload.due.startsWith('2026-')\", payload: { due: x } }], set:",
    );

    assert_eq!(errors(&[], &[next_year]), "");
    assert!(errors(&[by_due], &[next_year]).contains("go to rows `2026-…` of `sums`"));
    assert!(errors(&[compares], &[next_year]).contains("no longer compare"));
    let converted = errors(&[by_due, compares], &[next_year, upcast]);
    assert!(converted.lines().all(|error| error.contains("earlier version of `sums`")), "{converted}");

    let elsewhere = ("sum: 0", "sum: \"2026-01-01T00:00:00Z\"");
    assert!(errors(&[compares, elsewhere], &[next_year]).contains("no longer compare"));

    let rate = [
        ("{ due:", "{ rate: 1, due:"),
        ("open: true", "open: true, rate: '= event.payload.?rate.orValue(0)'"),
        ("fee: 9", "fee: = 9 * state.rate"),
    ];
    assert!(errors(&[], &rate).contains("events lack `rate`"));
    assert_eq!(errors(&[], &rate[..2]), "");
}

#[test]
fn a_field_in_the_items_of_a_list_can_get_another_name_but_no_other_value() {
    let first = ("open: true", "items: [{ sum: 3 }]");
    let errors = |item| {
        let plan =
            plan_with(&app_with(&[first]), &app_with(&[first, ("sum: 3", item)]), &OpenWork::default());
        messages(&plan, Severity::Error)
    };
    assert_eq!(errors("amount: 3"), "");
    assert!(errors("amount: 4").contains("another `state.items`"));
}

#[test]
fn a_command_cannot_require_a_step_that_open_instances_lack() {
    let step = ("work: [", "work: [{ name: open, command: { aggregate: job, id: j-1, name: fund } }, ");
    let condition = ("{ events: [{ type: paid }] }", "[{ when: has(state.open), events: [{ type: paid }] }]");
    let errors = |changes: &[_]| messages(&plan_of(&app_with(&[]), &app_with(changes), 1), Severity::Error);

    assert_eq!(errors(&[step]) + &errors(&[condition]), "");
    assert!(errors(&[step, condition]).contains("without the new `fund`"));
    assert_eq!(errors(&[step, condition, ("saga: hold", "saga: hold\nauto_migrate: true")]), "");
}

#[test]
fn a_view_keeps_its_ids_while_an_instance_may_read_its_rows() {
    let first = [
        ("name: book,", "name: book, for_rows: { one: { view: sums } },"),
        ("book.accepted: { complete: true }\n  book.refused", "book.finished"),
    ];
    let active = app_with(&first);
    let errors = |change, instances| {
        let plan = plan_with(&active, &app_with(&[first[0], first[1], change]), &work_of(&active, instances));
        messages(&plan, Severity::Error)
    };

    let other_ids = ("view_id: event.aggregate_id", "view_id: event.aggregate_id + 'x'");
    assert!(errors(other_ids, 1).contains("other ids"));
    assert_eq!(errors(other_ids, 0) + &errors(("sum: 0", "sum: 1"), 1), "");
}

#[test]
fn a_webhook_keeps_the_fields_that_earlier_calls_have_sent() {
    let app = |sent: &str, read: &str| {
        let effect = format!(
            "effect: wire\nhttp: {{ method: POST, url: 'https://bank.example/', body: {{ {sent} }} }}"
        );
        let webhook = format!(
            "webhook: bank\nverify: {{ scheme: stripe, secret: '${{secret:bank}}' }}\n\
             cases: [{{ command: {{ aggregate: job, id: '= {read}', name: release }} }}]"
        );
        let mut stored = app_with(&[("app: escrow", "app: escrow\negress: ['bank.example:443']")]).stored();
        stored
            .files
            .extend([("effects/wire.yaml".to_owned(), effect), ("webhooks/bank.yaml".to_owned(), webhook)]);
        App::load(&stored.source_files(), &BTreeMap::new()).expect("valid manifests")
    };
    let active = app("job: = command.payload.job", "body.job");
    let errors = |sent, read| messages(&plan_of(&active, &app(sent, read), 0), Severity::Error);

    let renamed = "reference: = command.payload.job";
    assert!(errors(renamed, "body.reference").contains("no longer reads `job`"));
    assert_eq!(errors(renamed, "has(body.reference) ? body.reference : body.job"), "");

    let padded = "job: = command.payload.job + ' '";
    assert!(errors(padded, "body.job.trim()").contains("no longer reads `job`"));
    assert_eq!(errors(padded, "body.job") + &errors("job: = command.payload.job", "body.job.trim()"), "");
}

#[test]
fn the_last_saga_cannot_leave_together_with_its_fields() {
    let errors = |changes: &[_]| {
        let mut next = app_with(changes);
        next.sagas.clear();
        messages(&plan_of(&app_with(&[]), &next, 0), Severity::Error)
    };
    assert_eq!(errors(&[]), "");
    assert!(errors(&[("net", "payout")]).contains("`event.payload.net`"));
}

#[test]
fn an_acceptance_ends_with_a_rollback() {
    let renamed = [("net", "payout")];
    let rolled_back = deploy(&deploy(&app_with(&[]), &renamed, 1), &[], 1);
    assert_eq!(rolled_back.deployment.accepted_fields, BTreeMap::new());
}

#[test]
fn only_an_upcast_of_the_value_allows_another_type() {
    let errors_with = |payload: &str| {
        let upcast = format!("funded: {{ upcast: [{{ when: event.version == 1, payload: {payload} }}], set:");
        let next =
            app_with(&[("timestamp('2026-01-01T00:00:00Z')", "'2026-01-01'"), ("funded: { set:", &upcast)]);
        messages(&plan_of(&app_with(&[]), &next, 0), Severity::Error)
    };
    assert!(
        errors_with("{ due: = event.payload.due, new: 1 }").contains("`payload.due` would get another type")
    );
    assert_eq!(errors_with("{ due: '2026-01-01' }"), "");
}

#[test]
fn the_serving_version_of_a_view_keeps_the_fields_for_which_it_has_defaults() {
    let errors_with = |read: &str, written: &str| {
        let view = ("view: { sum: 0 }", &*format!("view: {{ sum: '= {read}' }}"));
        let next = app_with(&[view, ("net", "payout"), ("payout: 900", written)]);
        messages(&plan_of(&app_with(&[view]), &next, 0), Severity::Error)
    };
    assert!(errors_with("event.payload.?net.orValue(0)", "payout: 900").contains("would use its default"));
    assert_eq!(errors_with("event.payload.?net.orValue(0)", "payout: 900, net: 900"), "");
    assert!(!errors_with("event.payload.net", "payout: 900").contains("would use its default"));
}

#[test]
fn a_plan_finds_what_names_and_kinds_of_values_do_not_show() {
    let reads_tier = ("{ type: paid }", "{ type: paid, payload: { tier: = state.tier } }");
    let migrating = ("saga: hold", "saga: hold\nauto_migrate: true");
    let lacks_tier = "`job.pay` reads `state.tier`, which stored aggregates lack";
    let cases: [(&[(&str, &str)], _, _); 6] = [
        (
            &[
                reads_tier,
                ("type: funded,", "type: rated }, { type: funded,"),
                ("paid: {} }", "paid: {}, rated: { set: { tier: 1 } } }"),
            ],
            Severity::Error,
            lacks_tier,
        ),
        (
            &[
                reads_tier,
                (
                    "{ set: { open: true } }",
                    "[{ when: 'event.version > 1', set: { tier: 1 } }, { set: { open: true } }]",
                ),
            ],
            Severity::Error,
            lacks_tier,
        ),
        (
            &[("timestamp('2026-01-01T00:00:00Z')", "'2026-01-01'")],
            Severity::Error,
            "`payload.due` would get another type",
        ),
        (
            &[("net: 900", "net: = command.payload.net")],
            Severity::Note,
            "whether each `job.release` has `net`",
        ),
        (&[("type: integer", "type: integer, minimum: 5")], Severity::Note, "what saga `hold` sends"),
        (
            &[("cents", "amount"), ("type: object,", "type: object, required: [amount],"), migrating],
            Severity::Error,
            "`payload.amount` is missing",
        ),
    ];

    let first = app_with(&[]);
    for (changes, severity, expected) in cases {
        let plan = plan_of(&first, &app_with(changes), 1);
        assert!(messages(&plan, severity).contains(expected), "{expected}: {plan:#?}");
    }

    // The stored job has not reached the event that sets the field.
    let later = app_with(&[reads_tier, ("released: {}", "released: { set: { tier: 1 } }")]);
    assert_eq!(messages(&plan_of(&first, &later, 1), Severity::Error), "");
}

#[test]
fn an_expression_may_read_an_earlier_and_a_similar_later_field() {
    let read = "event.payload.?net.orValue(0) + event.payload.?fee.orValue(0)";
    let warnings = |expression| app_with(&[("net: 900", "amounts: 900"), (read, expression)]).warnings.len();
    assert_eq!(warnings("event.payload.?amount.orValue(0)"), warnings("0") + 1);

    for both in [
        "has(event.payload.amount) ? event.payload.amount : event.payload.amounts",
        "has(event.payload.amounts) ? event.payload.amounts : event.payload.amount",
        "event.payload.?amounts.orValue(event.payload.?amount.orValue(0))",
    ] {
        assert_eq!(warnings(both), warnings("0"), "{both}");
    }
}

#[test]
fn a_unique_value_is_claimed_again_if_any_of_its_programs_changes() {
    let first = [
        ("initial_state: {}", "initial_state: {}\nunique: { code: state.?code }"),
        ("open: true", "open: true, code: a"),
    ];
    let is_claimed_again = |change| {
        let next = app_with(&[&first[..], &[change]].concat());
        !plan_with(&app_with(&first), &next, &OpenWork::default()).unclaimed.is_empty()
    };

    assert!(is_claimed_again(("state.?code", "\"state.?code.orValue('') + '!'\"")));
    assert!(is_claimed_again(("code: a", "code: b")));
    assert!(is_claimed_again(("paid: {}", "paid: { set: { code: b } }")));
    assert!(!is_claimed_again(("open: true", "open: false")));
}

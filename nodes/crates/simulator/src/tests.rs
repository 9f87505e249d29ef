//! Tests of whole suites, on a small application: parcels that are collected, and a carrier.

use crate::{Suite, yaml_line};
use cloudlysis_core::manifest::{App, Diagnostic, SourceFile};
use std::collections::BTreeMap;
use std::sync::Arc;

const MANIFESTS: [(&str, &str); 8] = [
    ("app.yaml", "app: parcels\negress: [\"carrier:80\"]\n"),
    (
        "aggregates/parcel.yaml",
        "
aggregate: parcel
initial_state: { status: none }
commands:
  send:
    - when: state.status != 'none'
      refusal: { code: sent, message: it was sent }
    - events: [{ type: sent, payload: { grams: = command.payload.grams, by: \"= has(command.payload.by) ? command.payload.by : 'carrier'\" } }]
  echo: { events: [{ type: echoed }] }
  deliver: { events: [{ type: delivered }] }
  break: { events: [{ type: broken }] }
events:
  sent: { set: { status: sent } }
  echoed: {}
  delivered: { set: { status: delivered } }
  broken: { set: { status: = event.payload.missing } }
",
    ),
    // Events without commands come from other programs.
    ("aggregates/weather.yaml", "aggregate: weather\ninitial_state: {}\ncommands: {}\nevents: { changed: {} }\n"),
    (
        "projections/parcels.yaml",
        "
projection: parcels
on:
  parcel.sent: { view_id: event.aggregate_id, project: { view: { kilos: = event.payload.grams / 1000 } } }
  weather.changed: { view_id: event.aggregate_id, project: { view: { at: = event.timestamp } } }
",
    ),
    (
        "sagas/delivery.yaml",
        "
saga: delivery
correlate: { parcel.sent: event.aggregate_id, parcel.echoed: event.aggregate_id }
starts_on: [parcel.sent, parcel.echoed]
on_event:
  parcel.sent:
    state: { parcel: = event.aggregate_id }
    work: [{ name: collect, effect: { name: collect, payload: { parcel: = event.aggregate_id, by: = event.payload.by } } }]
    timers: [{ name: patience, after: 2h }, { name: reminder, after: 1h }]
  parcel.echoed: { work: [{ name: echo, command: { aggregate: parcel, id: = event.aggregate_id, name: echo } }] }
  echo.accepted: {}
  collect.succeeded: { work: [{ name: deliver, command: { aggregate: parcel, id: = state.parcel, name: deliver } }] }
  collect.failed: { compensate: true }
  deliver.accepted: { complete: true }
  reminder.fired: { set: { reminded: true } }
  patience.fired: { complete: true }
  signal.hurry: { set: { hurried: = event.payload.by } }
migrate: [{ when: has(state.box), set: { parcel: = state.box }, timers: [{ name: reminder, after: 5m }] }]
",
    ),
    (
        "effects/collect.yaml",
        "
effect: collect
http: { method: POST, url: \"= 'http://' + command.payload.by + '/parcels'\", body: { parcel: = command.payload.parcel } }
retry: { attempts_max: 3 }
",
    ),
    (
        "schedules/nightly.yaml",
        "
schedule: nightly
cron: \"30 2 * * *\"
tenants: [acme]
command: { aggregate: parcel, id: = occurrence.date, name: deliver }
",
    ),
    ("schedules/often.yaml", "schedule: often\nevery: 1s\ntenants: [busy]\ncommand: { aggregate: parcel, id: all, name: echo }\n"),
];

fn load(tests: &str) -> Result<Suite, Vec<Diagnostic>> {
    let file = |path: &str, text: &str| SourceFile { path: path.to_owned(), text: text.to_owned() };
    let manifests: Vec<_> = MANIFESTS.iter().map(|(path, text)| file(path, text)).collect();
    let app = App::load(&manifests, &BTreeMap::new()).expect("valid");
    Suite::load(&Arc::new(app), manifests, vec![file("tests/a.yaml", tests)])
        .map_err(|invalid| invalid.errors)
}

/// What was not as expected, one line for each note and difference.
fn outcome(tests: &str) -> Vec<String> {
    let suite = load(tests).unwrap_or_else(|errors| panic!("{errors:#?}"));
    let failures = suite.run("").into_iter().filter_map(|result| result.failure);
    let mut lines = Vec::new();
    for failure in failures {
        lines.extend(failure.notes.iter().map(|note| format!("{}: {note}", failure.step)));
        let side = |value: &Option<_>| value.as_ref().map_or("nothing".to_owned(), yaml_line);
        let differences = failure.differences.iter();
        lines
            .extend(differences.map(|found| {
                format!("{}: {} -> {}", found.path, side(&found.expected), side(&found.actual))
            }));
    }
    lines
}

#[test]
fn time_passes_in_steps_and_timers_fire_in_order() {
    let tests = "
- test: timers
  at: 2026-06-01T10:00:00+02:00
  steps:
    - { command: parcel.send, id: p, payload: { grams: 500 }, then: { timers: [reminder, patience] } }
    - wait: 59m 59s
      then: { timers: [reminder, patience], sagas: { delivery/p: { state: { reminded: null } } } }
    - { wait: 1s, then: { timers: [patience], sagas: { delivery/p: { state: { reminded: true } } } } }
    - until: 2026-06-01T10:00:00Z
      then: { timers: [], sagas: { delivery/p: { status: completed } } }
    - { until: 2026-06-01T09:00:00Z }
";
    assert_eq!(outcome(tests), ["until 2026-06-01T09:00:00.000Z: it is 2026-06-01T10:00:00.000Z already"]);
}

#[test]
fn a_finished_instance_is_removed_after_the_retention_of_a_node() {
    let tests = "
- test: retention
  effects: { collect: { status: 200 } }
  steps:
    - { command: parcel.send, id: p, payload: { grams: 500 } }
    - { wait: 2h, then: { sagas: { delivery/p: { status: completed } } } }
    - { wait: 741h, then: { sagas: { delivery/p: { status: completed } } } }
    - { wait: 2h, then: { sagas: { delivery/p: null } } }
";
    assert_eq!(outcome(tests), [""; 0]);
}

#[test]
fn schedules_fire_by_the_calendar_and_on_request() {
    let tests = "
- test: by the calendar
  tenant: acme
  steps:
    - { until: 2026-01-02T02:29:59Z, then: { events: [] } }
    - { wait: 1s, then: { events: [{ event: parcel.delivered, id: 2026-01-02 }] } }
- test: on request
  tenant: acme
  schedule: nightly
  then: { events: [{ event: parcel.delivered, id: 2026-01-01 }] }
- test: of another tenant
  schedule: nightly
  then: { refusal: { code: not_found } }
";
    assert_eq!(outcome(tests), [""; 0]);
}

#[test]
fn a_signal_reaches_its_instance_or_is_refused() {
    let tests = "
- test: signals
  steps:
    - { signal: delivery.hurry, id: p, then: { refusal: { code: instance_not_found } } }
    - { command: parcel.send, id: p, payload: { grams: 1 } }
    - { signal: delivery.hurry, id: p, payload: { by: ann }, then: { sagas: { delivery/p: { state: { hurried: ann } } } } }
    - { wait: 2h }
    - { signal: delivery.hurry, id: p, then: { refusal: { code: already_finished } } }
";
    assert_eq!(outcome(tests), [""; 0]);
}

#[test]
fn services_answer_as_the_test_says() {
    let tests = "
- test: without a response a call stays in flight
  steps:
    - { command: parcel.send, id: p, payload: { grams: 1 }, then: { requests: [{ effect: collect, attempts: 1 }] } }
    - { wait: 1h, then: { requests: [], sagas: { delivery/p: { status: running } } } }
    - { answer: { collect: { succeeded: {} } }, then: { sagas: { delivery/p: { status: completed } } } }
- test: the next answer of a list is awaited
  effects: { collect: [{ status: 500 }, { status: 200 }] }
  command: parcel.send
  id: p
  payload: { grams: 1 }
  then: { requests: [{ attempts: 2, url: http://carrier/parcels }], sagas: { delivery/p: { status: completed } } }
- test: after the last attempt an operator must act
  effects: { collect: { status: 500 } }
  steps:
    - { command: parcel.send, id: p, payload: { grams: 1 }, then: { requests: [{ attempts: 1 }] } }
    - { wait: 1m, then: { parked: [collect] } }
    - { command: parcel.send, id: q, payload: { grams: 1 } }
    - { wait: 1m, then: { manual_action: [collect] } }
- test: this needs an operator, too
  effects: { collect: { status: 500 } }
  steps: [{ command: parcel.send, id: p, payload: { grams: 1 } }, { wait: 1m }]
";
    assert_eq!(
        outcome(tests),
        ["wait 1m: effect collect is parked: the maximum number of attempts was made"]
    );
}

#[test]
fn a_request_that_egress_forbids_is_not_sent() {
    let tests = "
- test: another carrier
  effects: { collect: { succeeded: {} } }
  command: parcel.send
  id: p
  payload: { grams: 1, by: another }
  then: { work: [{ effect: collect }], requests: [], sagas: { delivery/p: { status: compensated } } }
";
    assert_eq!(outcome(tests), [""; 0]);
}

#[test]
fn unexpected_refusals_and_dead_letters_fail_a_test() {
    let tests = "
- { test: refused, given: [{ event: parcel.sent, id: p, payload: { grams: 1, by: carrier } }], command: parcel.send, id: p }
- { test: accepted, command: parcel.deliver, id: p, then: { refusal: { code: sent } } }
- { test: expected cause, command: parcel.send, id: p, payload: { grams: x }, then: { dead_letters: [program_evaluation] } }
- { test: expected number, command: parcel.send, id: p, payload: { grams: x }, then: { dead_letters: 2 } }
";
    assert_eq!(
        outcome(tests),
        [
            "command parcel.send p: refused: sent: it was sent",
            "refusal: { code: sent } -> null",
            "command parcel.send p: effect collect has no response: `effects` or `respond` gives one",
            "dead_letters: 2 -> 1"
        ]
    );
    let found = outcome("- { test: unexpected, command: parcel.send, id: p, payload: { grams: x } }");
    assert!(
        found[0].starts_with("command parcel.send p: dead letter: program_evaluation: view parcels: "),
        "{found:?}"
    );
}

#[test]
fn an_event_that_its_aggregate_cannot_apply_fails_a_test() {
    for (test, expected) in [
        ("{ test: t, event: parcel.broken, id: p }", "the aggregate cannot be read any more: "),
        ("{ test: t, command: parcel.break, id: p }", "program_failed: "),
    ] {
        let found = outcome(&format!("- {test}"));
        assert_eq!(found.len(), 1);
        assert!(found[0].contains(expected) && found[0].contains("event `broken`: "), "{found:?}");
    }
    let tests = "
- test: an aggregate without commands has no state, but its events are read
  event: weather.changed
  id: here
  then: { views: { parcels/here: { at: 2026-01-01T12:00:00.000Z } }, state: { weather/here: null } }
";
    assert_eq!(outcome(tests), [""; 0]);
}

#[test]
#[ignore = "slow: it runs until the limit of steps"]
fn an_endless_step_ends_with_an_explanation() {
    let found =
        outcome("- { test: t, command: parcel.echo, id: p }\n- { test: t, tenant: busy, wait: 2400h }");
    assert_eq!(found.len(), 2);
    assert!(found.iter().all(|line| line.contains("does not come to its end")), "{found:?}");
}

#[test]
fn a_step_migrates_an_instance_with_an_earlier_state() {
    let tests = "
- test: it gets the field and the timer
  steps:
    - migrate: delivery
      id: p
      state: { box: p }
      then: { events: [], timers: [reminder], sagas: { delivery/p: { state: { parcel: p } } } }
    - wait: 5m
      then: { sagas: { delivery/p: { state: { reminded: true } } } }
";
    assert_eq!(outcome(tests), [""; 0]);

    let found = outcome("- { test: t, migrate: delivery, id: p, state: 5 }");
    assert!(found[0].contains("`migrate` fails"), "{found:?}");
    let errors = load("- { test: t, migrate: delivery, id: p }").expect_err("it has no state");
    assert_eq!(errors[0].message, "`migrate` needs `id` and `state`");
}

#[test]
fn a_filter_selects_tests_and_coverage_lists_what_they_did_not_reach() {
    let suite = load(
        "
- { test: first, command: parcel.deliver, id: p }
- { test: second, command: parcel.echo, id: p }
",
    )
    .expect("valid");
    let results = suite.run("a.yaml: first");
    assert_eq!((results.len(), results[0].name.as_str(), results[0].at.line), (1, "first", 2));
    let coverage = suite.coverage();
    let missed: Vec<String> = coverage.missed.iter().map(ToString::to_string).collect();
    assert_eq!(coverage.cases - missed.len(), 2, "a command and its event: {missed:#?}");
    assert_eq!(
        missed[..2],
        ["aggregates/parcel.yaml:6 command send, case 1", "aggregates/parcel.yaml:8 command send, case 2"]
    );
}

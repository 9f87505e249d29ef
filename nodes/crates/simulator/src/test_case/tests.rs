//! Tests of the format: what is read, and which errors are reported.

use super::{Test, read};
use crate::format::{Action, Section};
use cloudlysis_core::manifest::{App, SourceFile};
use std::collections::BTreeMap;

fn app() -> App {
    let files = [
        ("app.yaml", "app: a\negress: [\"b:80\"]"),
        (
            "aggregates/booking.yaml",
            "{ aggregate: booking, initial_state: {}, commands: { book: { events: [{ type: booked }] } }, events: { booked: { renamed_from: made } } }",
        ),
        (
            "sagas/ticket.yaml",
            "{ saga: ticket, correlate: { booking.booked: event.aggregate_id }, starts_on: [booking.booked], on_event: { booking.booked: { timers: [{ name: patience, after: 1s }], complete: true }, patience.fired: {}, signal.waive: {} } }",
        ),
        (
            "effects/charge.yaml",
            "{ effect: charge, http: { method: GET, url: \"http://b/\" }, succeeded: [201], failed: [402] }",
        ),
        ("projections/bookings.yaml", "{ projection: bookings, on: {} }"),
    ];
    let files = files.map(|(path, text)| SourceFile { path: path.to_owned(), text: text.to_owned() });
    App::load(&files, &BTreeMap::new()).unwrap_or_else(|errors| panic!("{errors:#?}"))
}

/// The tests in a text, and the errors as `what it points at: message (help)`.
fn parse(text: &str) -> (Vec<Test>, Vec<String>) {
    let mut errors = Vec::new();
    let file = SourceFile { path: "tests/a.yaml".to_owned(), text: text.to_owned() };
    let tests = read(&file, &app(), &mut errors);
    let line = |error: cloudlysis_core::manifest::Diagnostic| {
        let help = error.help.map_or(String::new(), |help| format!(" ({help})"));
        format!("{}: {}{help}", &text[error.span.start..error.span.end], error.message)
    };
    (tests, errors.into_iter().map(line).collect())
}

#[test]
fn one_step_can_be_written_at_the_level_of_the_test() {
    let (one, errors) =
        parse("- { test: t, command: booking.book, id: b-1, payload: [1], then: { events: [] } }");
    assert_eq!(errors, [""; 0]);
    let (other, errors) = parse(
        "- { test: t, steps: [{ command: booking.book, id: b-1, payload: [1], then: { events: [] } }] }",
    );
    assert_eq!(errors, [""; 0]);
    assert_eq!(one[0].steps[0].action, other[0].steps[0].action);
    assert!(one[0].steps[0].expected.has(Section::Events) && other[0].steps[0].expected.has(Section::Events));
    assert!(matches!(&one[0].steps[0].action, Action::Command { id, .. } if id.as_str() == "b-1"));
    assert_eq!(one[0].at.rfc3339(), "2026-01-01T12:00:00.000Z");
}

#[test]
fn a_response_has_a_status_that_means_the_same_for_the_effect() {
    use crate::format::responses::Responses::{Always, InTurn};
    let (tests, errors) = parse(
        "
- { test: t, wait: 1s, effects: { charge: { succeeded: { a: 1 } } } }
- { test: t, wait: 1s, effects: { charge: [{ failed: x }, { status: 503 }] } }
",
    );
    assert_eq!(errors, [""; 0]);
    let responses = tests.iter().map(|test| test.responses.values().next().expect("one effect").clone());
    let statuses: Vec<Vec<u16>> = responses
        .map(|responses| match responses {
            Always(response) => vec![response.status],
            InTurn(responses) => responses.iter().map(|response| response.status).collect(),
        })
        .collect();
    assert_eq!(statuses, [vec![201], vec![402, 503]]);
}

#[test]
fn errors_point_at_the_mistake_and_propose_a_correction() {
    let known = "test, simulation, tenant, at, given, effects, steps, command, event, signal, webhook, schedule, respond, wait, until, migrate, id, payload, caller, as, body, headers, state, then";
    for (fields, error) in [
        ("comand: booking.book", "comand: unknown field `comand` in this test (did you mean `command`?)"),
        ("xyz: 1", &format!("xyz: unknown field `xyz` in this test (allowed: {known})")),
        ("command: bookin.book, id: b", "bookin.book: unknown aggregate `bookin` (did you mean `booking`?)"),
        ("command: booking.bok, id: b", "booking.bok: `booking` has no command `bok` (did you mean `book`?)"),
        ("command: book, id: b", "book: `book` does not have the form `aggregate.command`"),
        (
            "event: booking.boked, id: b",
            "booking.boked: `booking` has no event `boked` (did you mean `booked`?)",
        ),
        (
            "event: booking.made, id: b",
            "booking.made: event `made` of `booking` was renamed to `booked` (use the new name: `booking.booked`)",
        ),
        (
            "signal: ticket.wave, id: b",
            "ticket.wave: saga `ticket` has no signal `wave` (did you mean `waive`?)",
        ),
        ("schedule: nightly", "nightly: unknown schedule `nightly` (the application defines none)"),
        ("command: booking.book", "{: `id` is missing from this step (the id of the aggregate)"),
        ("command: booking.book, id: 7", "7: an id must be a string, but this is a number (write `\"7\"`)"),
        ("wait: 15", "15: `wait: 15` has no unit (for example `500ms`, `90s`, `15m` or `2h 30m`)"),
        ("wait: 1s, id: b", "b: `wait` has no `id`"),
        ("wait: 1s, schedule: x", "1s: this step has both `schedule` and `wait` (write two steps)"),
        (
            "wait: 1s, steps: []",
            "wait: a test has either `steps` or one step of its own (move it into `steps`, or remove `steps`)",
        ),
        (
            "wait: 1s, at: soon",
            "soon: `soon` is not an RFC 3339 time after 1970 (for example `2026-11-21T05:00:00Z`, or with an offset `2026-11-21T06:00:00+01:00`)",
        ),
        ("wait: 1s, effects: { charg: {} }", "charg: unknown effect `charg` (did you mean `charge`?)"),
        ("wait: 1s, effects: { charge: { body: 1 } }", "1: `body` requires `status`"),
        (
            "wait: 1s, effects: { charge: {} }",
            "{: a response has one of `succeeded`, `failed` and `status` (for example `{ succeeded: {} }` or `{ status: 503 }`)",
        ),
        (
            "wait: 1s, given: [{ wait: 1s }]",
            "wait: unknown field `wait` in this event or command (allowed: event, command, id, payload, caller, as)",
        ),
        (
            "wait: 1s, then: { event: [] }",
            "event: unknown field `event` in this `then` (did you mean `events`?)",
        ),
        (
            "wait: 1s, then: { events: [{ event: booking.bookd }] }",
            "booking.bookd: `booking` has no event `bookd` (did you mean `booked`?)",
        ),
        (
            "wait: 1s, then: { views: { bookigs/b: 1 } }",
            "bookigs/b: unknown view `bookigs` (did you mean `bookings`?)",
        ),
        (
            "wait: 1s, then: { views: { bookings: 1 } }",
            "bookings: `bookings` does not have the form `view/id`",
        ),
        (
            "wait: 1s, then: { sagas: { ticket/b: { status: complete } } }",
            "complete: unknown status `complete` (did you mean `completed`?)",
        ),
        (
            "wait: 1s, then: { timers: [patence] }",
            "patence: no saga has a timer `patence` (did you mean `patience`?)",
        ),
        (
            "wait: 1s, then: { requests: [{ efect: charge }] }",
            "efect: unknown field `efect` in this request (did you mean `effect`?)",
        ),
        ("wait: 1s, then: { dead_letters: -1 }", "-1: expected an integer from 0 to 4294967295"),
    ] {
        assert_eq!(parse(&format!("- {{ test: t, {fields} }}")).1, [error], "{fields}");
    }
    assert_eq!(
        parse("- {}").1,
        [
            "{: `test` is missing from this test",
            "{: this step does nothing (add `command`, `event`, `signal`, `webhook`, `schedule`, `migrate`, `respond`, `wait` or `until`)"
        ]
    );
    assert_eq!(
        parse("test: t").1,
        ["t: expected a list of tests, found an object (begin each test with `- test: what it shows`)"]
    );
    assert_eq!(parse("- 5").1, ["5: expected an object, found a number"]);
}

//! `erase`, `personal` and `retention` of an aggregate.

use super::{App, file};
use crate::program::{Gas, contract};
use serde_json::json;
use std::collections::BTreeMap;

const CUSTOMER: &str = "
aggregate: customer
initial_state: {}
personal: [email]
commands:
  register: { events: [{ type: registered, payload: { email: = command.payload.email, city: = command.payload.city } }] }
  close: { events: [{ type: closed, payload: {} }] }
  forget: { when: state.?closed == true, erase: true }
events: { registered: {}, closed: { set: { closed: true } } }
";
const MAILING: &str = "
aggregate: mailing
initial_state: {}
commands: { add: { events: [{ type: added, payload: = command.payload }] } }
events: { added: {} }
";

const ROW_IS_DELETED: &str =
    "this view has one row for each aggregate, and an erasure always deletes that row";

/// The messages of the errors, or else of the warnings.
fn findings(customer: &str, (path, text): (&str, &str)) -> Vec<String> {
    let files = [("app.yaml", "app: a"), ("aggregates/customer.yaml", customer), (path, text)];
    let mut files = Vec::from(files.map(|(path, text)| file(path, text)));
    if !path.starts_with("aggregates/") {
        files.push(file("aggregates/mailing.yaml", MAILING));
    }

    let found = App::load(&files, &BTreeMap::new()).map_or_else(|errors| errors, |app| app.warnings);
    found.into_iter().map(|finding| finding.message).collect()
}

fn kept_by(keeper: &str) -> Vec<String> {
    vec![format!("{keeper} would keep the personal field `email` after a `customer` is erased")]
}

#[test]
fn a_view_that_would_keep_a_personal_field_is_named() {
    let view = |id: &str, project: &str, more: &str| {
        let text = format!(
            "projection: v\non:\n  customer.registered: {{ view_id: {id}, project: {project} }}\n{more}"
        );
        assert_eq!(findings(CUSTOMER, ("projections/v.yaml", &text)), [""; 0], "it is built again");
        findings(CUSTOMER, ("projections/v.yaml", &format!("on_erasure: keep\n{text}")))
    };

    let erased = "  customer.erased: { view_id: event.aggregate_id, project: { delete: true } }";
    let shared = "  mailing.added: { view_id: event.aggregate_id, project: { set: { n: 1 } } }";
    for project in [
        "{ set: { to: = event.payload.email } }",
        "{ view: = event.payload }",
        "{ steps: { a: event.payload.?email, b: a }, set: { to: = b } }",
    ] {
        assert_eq!(view("event.payload.city", project, ""), kept_by("view `v`"), "{project}");
        assert_eq!(view("event.aggregate_id", project, ""), [ROW_IS_DELETED], "{project}");
        assert_eq!(
            view("event.payload.city", project, erased),
            kept_by("view `v`"),
            "it cannot find the row"
        );
        assert_eq!(view("event.tenant_id", project, erased), kept_by("view `v`"), "it may not remove all");
        let only_marks = erased.replace("delete: true", "set: { gone: true }");
        assert_eq!(view("event.tenant_id", project, &only_marks), kept_by("view `v`"), "{project}");
        assert_eq!(
            view("event.aggregate_id", project, shared),
            kept_by("view `v`"),
            "the row is not only its own"
        );
    }

    let only_tested = "[{ when: event.payload.email != null, set: { city: = event.payload.city } }]";
    assert_eq!(view("event.payload.city", only_tested, ""), [""; 0]);
    for other in [
        "event.payload['city']",
        "event.payload.get('city', '')",
        "event.payload.email != '' ? 1 : 0",
        "has(event.payload.email)",
    ] {
        assert_eq!(view("event.tenant_id", &format!("{{ set: {{ city: \"= {other}\" }} }}"), ""), [""; 0]);
    }
    let as_id = view("event.payload.email", "{ set: { known: true } }", "");
    assert_eq!(as_id, kept_by("view `v`"));
}

#[test]
fn a_saga_or_an_aggregate_that_would_keep_a_personal_field_is_named() {
    let saga = |correlate: &str, programs: &str| {
        let text = format!(
            "saga: s\ncorrelate: {{ customer.registered: event.aggregate_id, {correlate} }}\nstarts_on: [customer.registered]
on_event:\n  customer.registered: {{ set: {{ to: = event.payload.email, city: = event.payload.city }} }}\n{programs}"
        );
        findings(CUSTOMER, ("sagas/s.yaml", &text))
    };
    let sends = |field: &str| {
        let command =
            format!("{{ aggregate: mailing, id: all, name: add, payload: {{ x: = state.{field} }} }}");
        let programs = format!(
            "  signal.go: {{ work: [{{ name: add, command: {command} }}], complete: true }}\n  customer.erased: {{ complete: true }}"
        );
        saga("customer.erased: event.aggregate_id", &programs)
    };

    assert_eq!(saga("", "  signal.go: { complete: true }"), kept_by("saga `s`"));
    assert!(saga("", "").ends_with(&kept_by("saga `s`")), "it never ends");
    let ignores_erasure = "  signal.go: { complete: true }\n  customer.erased: {}";
    assert_eq!(saga("customer.erased: event.aggregate_id", ignores_erasure), kept_by("saga `s`"));
    assert_eq!(sends("to"), kept_by("aggregate `mailing`"));
    assert_eq!(sends("city"), [""; 0]);

    let ends_at_once =
        "saga: s\ncorrelate: { customer.registered: event.aggregate_id }\nstarts_on: [customer.registered]
on_event:\n  customer.registered: { set: { to: = event.payload.email }, complete: true }";
    assert_eq!(findings(CUSTOMER, ("sagas/s.yaml", ends_at_once)), [""; 0]);
    let as_id = ends_at_once.replace("event.aggregate_id", "event.payload.email");
    assert_eq!(findings(CUSTOMER, ("sagas/s.yaml", &as_id)), kept_by("saga `s`"));
}

#[test]
fn a_saga_that_reads_a_personal_field_under_another_id_is_named() {
    let saga = "
saga: s
correlate: { customer.closed: event.aggregate_id }
starts_on: [customer.closed]
on_event:
  customer.closed: { work: [{ name: get, read: { view: v, id: = event.aggregate_id } }] }
  get.succeeded: { complete: true }
";
    let is_named = |row_id: &str| {
        let row = "{ view: { email: = event.payload.email } }";
        let view =
            format!("projection: v\non: {{ customer.registered: {{ view_id: {row_id}, project: {row} }} }}");
        let files = [
            ("app.yaml", "app: a"),
            ("aggregates/customer.yaml", CUSTOMER),
            ("sagas/s.yaml", saga),
            ("projections/v.yaml", &view),
        ];

        let app = App::load(&files.map(|(path, text)| file(path, text)), &BTreeMap::new())
            .expect("valid manifests");
        app.warnings.iter().any(|warning| kept_by("saga `s`").contains(&warning.message))
    };

    assert!(is_named("event.payload.city"));
    assert!(!is_named("event.aggregate_id"));
}

#[test]
fn a_personal_field_is_followed_into_the_command_for_a_row() {
    let keepers = |row_id: &str, field: &str| {
        let row = "{ view: { to: = event.payload.email, city: = event.payload.city } }";
        let view =
            format!("projection: v\non: {{ customer.registered: {{ view_id: {row_id}, project: {row} }} }}");
        let schedule = format!(
            "schedule: s\ncron: '0 6 * * *'\nfor_rows: {{ one: {{ view: v }} }}
command: {{ aggregate: mailing, id: all, name: add, payload: {{ x: = one.row.{field} }} }}"
        );
        let files = [
            ("app.yaml", "app: a"),
            ("aggregates/customer.yaml", CUSTOMER),
            ("aggregates/mailing.yaml", &format!("{MAILING}personal: [x]")),
            ("projections/v.yaml", &view),
            ("schedules/s.yaml", &schedule),
        ];

        let app = App::load(&files.map(|(path, text)| file(path, text)), &BTreeMap::new())
            .expect("valid manifests");
        ["saga `s`", "aggregate `mailing`"]
            .map(|keeper| app.warnings.iter().any(|warning| kept_by(keeper).contains(&warning.message)))
    };

    assert_eq!(keepers("event.tenant_id", "to"), [true, true]);
    assert_eq!(keepers("event.aggregate_id", "to"), [false, true]);
    assert_eq!(keepers("event.tenant_id", "city"), [false, false]);
}

#[test]
fn a_personal_field_is_followed_from_a_read_and_from_a_reply() {
    let customer = CUSTOMER
        .replace("payload: {} }] }", "payload: {} }], reply: { email: = state.email } }")
        .replace("registered: {},", "registered: { set: { email: = event.payload.email } },");
    for (step, outcome, value) in [
        ("read: { aggregate: customer, id: a }", "succeeded", "event.payload.email"),
        ("command: { aggregate: customer, id: a, name: close }", "accepted", "event.payload.reply.email"),
    ] {
        let saga = format!(
            "saga: s\ncorrelate: {{ customer.closed: event.aggregate_id }}\nstarts_on: [customer.closed]\non_event:
  customer.closed: {{ work: [{{ name: get, {step} }}] }}
  get.{outcome}: {{ work: [{{ name: add, command: {{ aggregate: mailing, id: all, name: add, payload: {{ to: = {value} }} }} }}], complete: true }}"
        );
        let found = findings(&customer, ("sagas/s.yaml", &saga));
        assert!(found.contains(&kept_by("aggregate `mailing`")[0]), "{step}: {found:?}");
    }
}

#[test]
fn a_copy_of_a_personal_field_under_another_name_is_personal_too() {
    let customer = CUSTOMER
        .replace("registered: {}", "registered: { set: { address: = event.payload.email } }")
        .replace("payload: {} }", "payload: { contact: { to: = state.address } } }");
    let view = "projection: v\non_erasure: keep\non: { customer.closed: { view_id: event.tenant_id, project: { set: { last: = event.payload.contact } } } }";
    assert_eq!(
        findings(&customer, ("projections/v.yaml", view)),
        [kept_by("view `v`")[0].replace("email", "contact")]
    );
}

#[test]
fn mistakes_name_their_field() {
    let retention = |text: &str| format!("{CUSTOMER}retention: {{ {text} }}");
    for (customer, message) in [
        (CUSTOMER.replace("[email]", "[mail]"), "no event of `customer` has the field `mail`"),
        (
            CUSTOMER.replace("erase: true", "erase: true, events: [{ type: closed }]"),
            "`erase` cannot be used with `events` or `refusal`",
        ),
        (retention("after: [ended], keep: 1d, command: forget"), "`customer` has no event `ended`"),
        (
            retention("after: [closed], keep: 1d, command: forget")
                .replace("when: state.?closed == true, ", ""),
            "`forget` would also erase a `customer` that is in use again",
        ),
        (retention("after: [], keep: 1d, command: forget"), "`after` needs at least one event"),
        (
            retention("after: [closed], keep: 1y, command: forget"),
            "`keep` must be a duration of at most 3660 days",
        ),
        (
            retention("after: [closed], keep: 3661d, command: forget"),
            "`keep` must be a duration of at most 3660 days",
        ),
        (
            retention("after: [closed], keep: 1d, command: close"),
            "`customer` has no command `close` that erases it",
        ),
    ] {
        assert_eq!(findings(&customer, ("aggregates/mailing.yaml", MAILING)), [message]);
    }

    let longest = retention("after: [closed], keep: 3660d, command: forget");
    assert_eq!(findings(&longest, ("aggregates/mailing.yaml", MAILING)), [""; 0]);
}

#[test]
fn a_client_cannot_forge_an_erasure() {
    let own_event = MAILING.replace("added", "erased");
    let files = [file("app.yaml", "app: a"), file("aggregates/mailing.yaml", &own_event)];
    let app = App::load(&files, &BTreeMap::new()).expect("an application may have an event `erased`");
    let program = app.aggregates.values().flat_map(|def| def.commands.values()).next().expect("a command");

    let decide =
        |payload| contract::decide(program, &json!({}), &json!({ "payload": payload }), &mut Gas::new(1_000));
    assert!(decide(json!({ "by": "anna" })).is_ok());
    let error = decide(json!({ "aggregate_erased": true })).expect_err("it is reserved");
    assert!(error.to_string().contains("`aggregate_erased` is reserved"), "{error}");
}

#[test]
fn a_saga_that_may_ignore_an_erasure_is_a_finding() {
    for (starts, id, runs, is_found) in [
        ("customer.erased", "event.aggregate_id", "one", false),
        ("customer.erased", "\"'all'\"", "one", true),
        ("customer.erased, customer.closed", "event.aggregate_id", "one", true),
        ("customer.erased, customer.closed", "\"'all'\"", "many", false),
    ] {
        let saga = format!(
            "saga: forget\nruns: {runs}\nstarts_on: [{starts}]\ncorrelate: {{ customer.erased: {id}, customer.closed: {id} }}\n\
             on_event: {{ customer.erased: {{ complete: true }}, customer.closed: {{ complete: true }} }}"
        );
        let found = findings(CUSTOMER, ("sagas/forget.yaml", &saga));
        assert_eq!(found.iter().any(|message| message.contains("would ignore `erased`")), is_found, "{saga}");
    }
}

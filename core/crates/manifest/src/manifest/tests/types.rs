//! Types across the files of an application: what they let programs calculate, and which mistakes they show.

use super::*;
use crate::manifest::{SagaDef, SagaProgram};
use crate::program::Natives;
use crate::program::contract::{self, Decision};
use crate::program::dag::{DagProgram, SizeBound};
use proptest::prelude::*;
use serde_json::Value;

const ACCOUNT: &str = "
aggregate: account
initial_state: { total: '0.00', count: 0, due: null }
schemas:
  commands:
    charge:
      type: object
      required: [amount, people, term]
      properties:
        amount: { type: string, format: decimal, minimum: 0.01, multipleOf: 0.01 }
        people: { type: integer }
        term: { type: string, format: duration }
commands:
  charge:
    events:
      - type: charged
        payload:
          amount: = command.payload.amount
          share: = 1000 / command.payload.people
          due: = command.timestamp + command.payload.term
events:
  charged:
    set:
      total: = state.total + event.payload.amount
      count: = state.count + 1
      due: = event.payload.due
";

const COLLECT: &str = "
saga: collect
correlate: { account.charged: event.aggregate_id }
starts_on: [account.charged]
schemas:
  signals:
    discount: { type: object, required: [by], properties: { by: { type: string, format: decimal } } }
on_event:
  account.charged:
    state: { open: = event.payload.amount }
    work: [{ name: payment, effect: { name: pay, payload: { amount: = event.payload.amount } } }]
    timers: [{ name: late, after: 30d }]
  signal.discount: { set: { open: = state.open - event.payload.by } }
  payment.succeeded: { set: { open: = state.open + event.payload.fee } }
  payment.failed: { complete: true }
  late.fired: { complete: true }
";

const PAY: &str = "
effect: pay
builtin: { body: { fee: '0.30' } }
schemas:
  response: { type: object, required: [fee], properties: { fee: { type: string, format: decimal } } }
";

const TOTALS: &str = "
projection: totals
indexes: { by_sum: [sum] }
on:
  account.charged:
    view_id: event.aggregate_id
    project:
      set:
        sum: = view.?sum.orValue(0) + event.payload.amount
        late: = event.payload.due < event.timestamp
";

const CLERK: &str = "
role: clerk
commands: { account.charge: { when: payload.amount < 100 } }
views: { totals: { rows: row.sum > 0 } }
";

/// Loads the application after one replacement.
fn load_with(written: &str, instead: &str) -> App {
    try_load("app: billing", written, instead).unwrap_or_else(|errors| panic!("{instead}: {errors:#?}"))
}

fn try_load(app: &str, written: &str, instead: &str) -> Result<App, Vec<Diagnostic>> {
    let files = [
        ("app.yaml", app),
        ("aggregates/account.yaml", ACCOUNT),
        ("sagas/collect.yaml", COLLECT),
        ("effects/pay.yaml", PAY),
        ("projections/totals.yaml", TOTALS),
        ("access/clerk.yaml", CLERK),
    ];
    assert!(files.iter().any(|(_, text)| text.contains(written)), "{written}");

    let files = files.map(|(path, text)| file(path, &text.replacen(written, instead, 1)));
    App::load(&files, &BTreeMap::new())
}

fn load() -> App {
    load_with("", "")
}

fn gas() -> Gas {
    Gas::new(100_000)
}

fn first<K, V>(map: &BTreeMap<K, V>) -> &V {
    map.values().next().expect("an entry")
}

fn charged(app: &App) -> &DagProgram {
    first(&first(&app.aggregates).events)
}

fn charge(app: &App, payload: &Value) -> Result<Value, String> {
    let command = json!({ "payload": payload, "timestamp": "2026-06-01T10:00:00Z" });
    let program = first(&first(&app.aggregates).commands);
    match contract::decide(program, &json!({}), &command, &mut gas()) {
        Ok(Decision::Accepted { events, .. }) => Ok(events[0].payload.clone()),
        Ok(Decision::Refused(refusal)) => Err(refusal.message),
        Err(error) => Err(error.to_string()),
    }
}

/// What the saga does with a payload while 10 are open.
fn react(saga: &SagaDef, trigger: &str, payload: &Value) -> Result<Value, String> {
    let found = saga.on_event.iter().find(|(own, _)| own.to_string() == trigger);
    let Some((_, SagaProgram::Written(program))) = found else { panic!("{trigger}") };

    let event = json!({ "payload": payload });
    let reaction = contract::react(program.as_ref(), &json!({ "open": "10" }), &event, &mut gas());
    reaction.map(|reaction| json!(reaction.state)).map_err(|error| error.to_string())
}

#[test]
fn a_correct_application_has_no_findings() {
    assert_eq!(load().warnings, []);
}

#[test]
fn types_go_from_a_schema_through_an_event_into_the_state() {
    let app = load();
    let payload = charge(&app, &json!({ "amount": "20", "people": 3.0, "term": "P30D" })).expect("accepted");
    assert_eq!(payload, json!({ "amount": "20", "share": 333, "due": "2026-07-01T10:00:00.000Z" }));

    let state = json!({ "total": "10", "count": 1, "due": null });
    let next = contract::evolve(charged(&app), &state, &json!({ "payload": payload }), &mut gas());
    assert_eq!(next.expect("it adds")["total"], "30");
}

#[test]
fn without_a_schema_two_amounts_are_an_error_that_names_its_place() {
    let app = load_with("type: string, format: decimal, minimum: 0.01, multipleOf: 0.01", "");
    let event = json!({ "payload": { "amount": "20", "due": null } });
    let error = contract::evolve(charged(&app), &json!({ "total": "10", "count": 1 }), &event, &mut gas());

    let message = error.expect_err("it does not guess").to_string();
    for part in ["aggregates/account.yaml:24", "state.total + event.payload.amount", "decimal("] {
        assert!(message.contains(part), "{part}: {message}");
    }
}

#[test]
fn bounds_and_multiples_are_exact() {
    let app = load();
    let schema = first(&first(&app.aggregates).schemas.commands);
    let accepts =
        |amount: &str| schema.errors(&json!({ "amount": amount, "people": 1, "term": "PT1H" })).is_empty();

    for cents in 1..2_000 {
        assert!(accepts(&format!("{}.{:02}", cents / 100, cents % 100)), "{cents}");
    }
    for amount in ["0", "0.009999999999999999", "19.991", "-5", "twelve", ""] {
        assert!(!accepts(amount), "{amount}");
    }
}

#[test]
fn a_stored_saga_keeps_its_types_and_schemas() {
    let app = load();
    let current = first(&app.sagas).as_ref();
    let stored = SagaDef::of_canonical(&current.canonical, current.types.as_deref(), &Natives::default());
    let stored = stored.expect("it can be read");
    assert_eq!(stored.hash, current.hash);

    for saga in [current, &stored] {
        assert_eq!(react(saga, "signal.discount", &json!({ "by": "2.5" })), Ok(json!({ "open": "7.5" })));
        assert_eq!(react(saga, "payment.succeeded", &json!({ "fee": "1" })), Ok(json!({ "open": "11" })));

        let wrong = react(saga, "payment.succeeded", &json!({ "fee": true }));
        assert!(wrong.as_ref().is_err_and(|message| message.contains("fee")), "{wrong:?}");
    }
}

#[test]
fn a_state_or_a_row_that_misses_its_schema_is_an_error() {
    let app = load_with(
        "schemas:\n  signals:",
        "schemas:\n  state: { properties: { open: { type: string, format: decimal, minimum: 0 } } }\n  signals:",
    );
    assert!(react(first(&app.sagas).as_ref(), "signal.discount", &json!({ "by": "10" })).is_ok());
    let negative = react(first(&app.sagas).as_ref(), "signal.discount", &json!({ "by": "11" }));
    assert!(negative.as_ref().is_err_and(|message| message.contains("open")), "{negative:?}");

    let app = load_with(
        "indexes:",
        "schemas: { row: { properties: { sum: { type: string, format: decimal, maximum: 5 } } } }\nindexes:",
    );
    let program = &first(&first(&app.projections).on).project;
    let project = |amount: &str| {
        let time = "2026-06-01T10:00:00Z";
        let event = json!({ "payload": { "amount": amount, "due": time }, "timestamp": time });
        contract::project(program, &Value::Null, (&event, None), &mut gas())
    };
    assert!(project("5").is_ok());
    assert!(project("6").is_err_and(|error| error.to_string().contains("sum")));
}

#[test]
fn usual_mistakes_are_found_in_their_file() {
    for (written, instead, file) in [
        ("= command.payload.amount", "= command.payload.amuont", "aggregates/account.yaml"),
        ("+ command.payload.term", "+ command.payload.people", "aggregates/account.yaml"),
        ("state.total + event", "state.totl + event", "aggregates/account.yaml"),
        ("state.count + 1", "state.count + '1'", "aggregates/account.yaml"),
        (
            "state.total + event.payload.amount",
            "state.total + event.payload.amount * 1.19",
            "aggregates/account.yaml",
        ),
        ("people: { type: integer }", "people: { type: integer, minLength: 1 }", "aggregates/account.yaml"),
        (
            "format: duration }",
            "format: duration }\n        day: { type: string, format: dat }",
            "aggregates/account.yaml",
        ),
        ("event.payload.by", "event.payload.percent", "sagas/collect.yaml"),
        ("event.payload.fee", "event.payload.fees", "sagas/collect.yaml"),
        ("after: 30d", "after: \"= duration('1 month')\"", "sagas/collect.yaml"),
        ("event.payload.due < event.timestamp", "event.payload.due < 30", "projections/totals.yaml"),
        ("event.payload.due < event.timestamp", "dyn(event.payload.due) < [30]", "projections/totals.yaml"),
        ("1000 / command", "command.payload.?amount.orValue(10) / command", "aggregates/account.yaml"),
        (
            "= command.payload.amount",
            "\"= [command.payload.amount].sum() * 1.19\"",
            "aggregates/account.yaml",
        ),
        (
            "late: = event.payload.due < event.timestamp",
            "late: true\n        all: = view.?all.orValue([]).merge({})",
            "projections/totals.yaml",
        ),
        ("1000 / command", "int(double(command.payload.amount) * 100) / command", "aggregates/account.yaml"),
        (
            "= event.payload.due\n",
            "\"= (state.count > 0 ? decimal(state.total) : '0.00') < 0\"\n",
            "aggregates/account.yaml",
        ),
        ("total: = state.total", "totl: = state.total", "aggregates/account.yaml"),
        ("count: = state.count", "cuonts: = state.count", "aggregates/account.yaml"),
        ("{ set: { open: = state.open - event", "{ set: { Open: = state.open - event", "sagas/collect.yaml"),
        (
            "payment.failed: { complete: true }",
            "payment.failed: [{ when: state.open > 0, set: { ok: 'false' } }, { set: { ok: true } }]",
            "sagas/collect.yaml",
        ),
        (
            "payment.failed: { complete: true }",
            "payment.failed: [{ when: state.open > 0, set: { n: '0' } }, { set: { n: 1 } }]",
            "sagas/collect.yaml",
        ),
        (
            "{ amount: = event.payload.amount }",
            "{ cents: = int(event.payload.amount) }",
            "sagas/collect.yaml",
        ),
        (
            "{ open: = event.payload.amount }",
            "{ open: = event.payload.amount, fee_cents: = event.payload.amount }",
            "sagas/collect.yaml",
        ),
        ("effect: pay\n", "effect: pay\ntimeout_ms: 30\n", "effects/pay.yaml"),
        (
            "effect: pay\n",
            "effect: pay\nretry: { total_ms_max: 3600, backoff_ms_max: 60000 }\n",
            "effects/pay.yaml",
        ),
        ("[sum]", "[sum.net]", "projections/totals.yaml"),
        ("payload.amount < 100", "payload.people == 'many'", "access/clerk.yaml"),
        ("row.sum > 0", "row.late > 0", "access/clerk.yaml"),
    ] {
        let findings = load_with(written, instead).warnings;
        assert!(findings.iter().any(|finding| finding.file == file), "{instead}: {findings:#?}");
    }
}

#[test]
fn fields_with_similar_names_are_no_mistakes() {
    for fields in ["totals: 1", "total2: 1", "mount: 1", "dug: 1", "total_net: 1"] {
        let events = format!("events:\n  noted: {{ set: {{ {fields} }} }}\n  charged:");
        assert_eq!(load_with("events:\n  charged:", &events).warnings, [], "{fields}");
    }
}

#[test]
fn a_command_without_a_schema_is_checked_with_the_payload_of_its_saga() {
    const SAGA: &str = "
saga: repeat
correlate: { note.begun: event.aggregate_id }
starts_on: [note.begun]
on_event:
  note.begun: { work: [{ name: add, command: { aggregate: note, id: n, name: add, payload: { days: 3 } } }] }
  add.accepted: { complete: true }
  add.refused: { complete: true }
";
    const NOTE: &str = "
aggregate: note
initial_state: {}
commands:
  begin: { events: [{ type: begun }] }
  add: { events: [{ type: added, payload: = command.payload }] }
events: { begun: {}, added: { set: { value: '= VALUE' } } }
";
    for (value, warnings) in [
        ("event.timestamp + event.payload.days", 1),
        ("event.payload.weeks", 1),
        ("event.payload.days + 1", 0),
        ("has(event.payload.reason) ? event.payload.reason : 0", 0),
    ] {
        let note = NOTE.replace("VALUE", value);
        let files = [
            file("app.yaml", "app: a"),
            file("aggregates/note.yaml", &note),
            file("sagas/repeat.yaml", SAGA),
        ];
        let found = App::load(&files, &BTreeMap::new()).expect("it loads").warnings;
        assert_eq!(found.len(), warnings, "{value}: {found:#?}");
    }
}

#[test]
fn only_a_view_whose_rows_can_change_gets_another_hash() {
    let has_types = |expression: &str| {
        let app = load_with(
            "view.?sum.orValue(0) + event.payload.amount\n        late: = event.payload.due < event.timestamp",
            expression,
        );
        first(&app.projections).manifest.get("types").is_some()
    };

    for unchanged in ["event.payload.amount", "view.?sum.orValue(0) + 1", "decimal(event.version) * 100"] {
        assert!(!has_types(unchanged), "{unchanged}");
    }
    for changed in
        ["event.payload.amount * 2", "100 / event.payload.share", "event.aggregate_id + event.tenant_id"]
    {
        assert!(has_types(changed), "{changed}");
    }
}

/// Programs that are applied in place, and some that only look like them.
const EVOLVE: [&str; 9] = [
    "set: { items: = state.items + event.payload }",
    "set: { items: '= state.items + [event.payload]', size: = size(state.items) }",
    "set: { items: = state.prices + event.payload }",
    "set: { prices: = state.prices.merge(event.payload), items: = state.prices.keys() }",
    "set: { prices: \"= state.prices.merge({'a': event.payload.?a})\" }",
    "set: { items: = state.items + event.payload + state.items }",
    "state: = state.merge(event.payload)",
    "state: = event.payload",
    "{ when: event.payload != null, set: { prices: = event.payload } }",
];

static EVOLVING: std::sync::LazyLock<App> = std::sync::LazyLock::new(|| {
    let events: String = EVOLVE
        .iter()
        .enumerate()
        .map(|(at, case)| ["  e", &at.to_string(), ":\n    - ", case, "\n"].concat())
        .collect();
    let aggregate = format!("aggregate: a\ninitial_state: {{}}\ncommands: {{}}\nevents:\n{events}");
    App::load(&[file("app.yaml", "app: a"), file("aggregates/a.yaml", &aggregate)], &BTreeMap::new())
        .expect("loads")
});

fn payloads() -> impl Strategy<Value = Value> {
    let large = "x".repeat(100_000);
    prop::sample::select(vec![
        json!(null),
        json!(1),
        json!([]),
        json!([1, "a"]),
        json!([large]),
        json!({ "a": null }),
        json!({ "a": 2, "b": large }),
        json!({ "items": [0], "prices": { "c": 3 } }),
    ])
}

proptest! {
    #[test]
    fn a_change_in_place_equals_a_change_of_a_copy(
        events in prop::collection::vec((0..EVOLVE.len(), payloads()), 1..12),
    ) {
        let programs: Vec<&DagProgram> = first(&EVOLVING.aggregates).events.values().collect();
        let mut state = json!({ "items": [], "prices": {} });
        let mut size = SizeBound::default();

        for (at, payload) in events {
            let event = json!({ "payload": payload });
            let expected = contract::evolve(programs[at], &state, &event, &mut gas());
            let before = state.clone();

            let outcome = programs[at].evolve(&mut state, &mut size, &event, &mut gas());
            prop_assert_eq!(outcome.is_ok(), expected.is_ok(), "{}", EVOLVE[at]);
            prop_assert!(state == expected.unwrap_or(before), "{}", EVOLVE[at]);
        }
    }
}

#[test]
fn strict_types_refuse_what_is_stored_or_compared_without_one() {
    let strict =
        |written, instead| try_load("app: billing\ntypes: strict", written, instead).map(|app| app.warnings);
    assert_eq!(strict("", ""), Ok(Vec::new()));

    let failed = "payment.failed: { complete: true }";
    for (instead, part) in [
        ("payment.failed: { set: { why: [= event.payload.body] } }", "`state.why[]`"),
        ("payment.failed: { when: event.payload.body > state.open, complete: true }", "this operand"),
        ("payment.failed: { set: { fee: = decimal(event.payload.body + '0.50') } }", "this operand"),
    ] {
        let errors = strict(failed, instead).expect_err(instead);
        assert!(errors[0].message.contains(part), "{errors:#?}");
    }

    let converted =
        "payment.failed: { when: event.payload.body == 'late', set: { why: = string(event.payload.body) } }";
    assert_eq!(strict(failed, converted), Ok(Vec::new()));

    let keys = "payment.failed: { set: { keys: '= {event.tenant_id: 1}.keys().filter(key, key != event.tenant_id)' } }";
    assert_eq!(strict(failed, keys), Ok(Vec::new()));
}

#[test]
fn what_can_never_work_gets_a_warning() {
    let fired = "late.fired: { complete: true }";
    for (written, instead, part) in [
        (
            fired,
            "late.fired: [{ complete: true }, { when: state.open > 0, compensate: true }]",
            "never reached",
        ),
        (fired, "late.fired: { when: event.name == 'fierd', complete: true }", "fierd"),
        (fired, "late.fired: { set: {status:late} }", "`status:late` is a field without a value"),
        (fired, "late.fired: { set: { note: 'of {{ state.open }}' } }", "in braces"),
        (fired, "late.fired: { state: { late: true } }", "removes `open`"),
        (
            "  charge:\n    events:",
            "  charge:\n    when: command.caller == 'saga:colect'\n    events:",
            "no caller",
        ),
        ("view_id: event.aggregate_id", "view_id: event.payload.amount", "10 and 10.00"),
        (
            "view_id: event.aggregate_id",
            "view_id: event.aggregate_id + '/' + event.payload.amount",
            "10 and 10.00",
        ),
        ("view_id: event.aggregate_id", "view_id: \"'%s!'.format([event.payload.amount])\"", "10 and 10.00"),
        ("view_id: event.aggregate_id", "view_id: string(decimal(event.payload.amount))", "10 and 10.00"),
        ("payload.amount < 100", "tenant != '_'", "the empty string"),
        ("view.?sum.orValue(0)", "view.sum", "first event of a row"),
    ] {
        let findings = load_with(written, instead).warnings;
        assert!(findings.iter().any(|finding| finding.message.contains(part)), "{instead}: {findings:#?}");
    }
}

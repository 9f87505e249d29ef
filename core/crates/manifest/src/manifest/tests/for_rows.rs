//! `for_rows` in manifests, and beside a later version of its application.

use super::file;
use crate::manifest::{App, Diagnostic, ProgramName, SagaDef};
use crate::program::{Gas, Natives};
use crate::query::field::RowRef;
use crate::query::parse;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const WALLET: &str = "
aggregate: wallet
initial_state: {}
commands: { settle: { events: [{ type: paid }] } }
events: { paid: {} }
";
const WALLETS: &str = "
projection: wallets
on: { wallet.paid: { view_id: event.aggregate_id, project: { view: { due: = decimal('1.5'), day: = event.name } } } }
";
const PAYOUTS: &str = "
schedule: payouts
every: 1h
overlap: allow
define: { FACTOR: 2 }
for_rows: { wallet: { view: wallets, filter: day == $day && day != '$x', with: { day: = occurrence.date } } }
command: { aggregate: wallet, id: = wallet.id, name: settle, payload: { due: = wallet.row.due * FACTOR, by: = occurrence.by } }
";
const SAGA: &str = "
saga: sweep
starts_on: [parent.started]
on_event:
  parent.started:
    work: [{ name: each, for_rows: { w: { view: wallets } }, command: { aggregate: wallet, id: = w.id, name: settle } }]
  each.finished: { complete: true }
";

/// The application, with one text replaced in all files.
fn load(old: &str, new: &str) -> Result<App, Vec<Diagnostic>> {
    let files = [
        ("app.yaml", "app: bank"),
        ("aggregates/wallet.yaml", WALLET),
        ("projections/wallets.yaml", WALLETS),
        ("schedules/payouts.yaml", PAYOUTS),
        ("sagas/sweep.yaml", SAGA),
    ];
    App::load(&files.map(|(path, text)| file(path, &text.replace(old, new))), &BTreeMap::new())
}

/// The saga of the schedule, as a runner reads it from its store.
fn stored() -> SagaDef {
    let app = load("", "").expect("it is valid");
    assert_eq!(app.warnings, []);
    let def = app.sagas.values().next().expect("a saga");
    SagaDef::of_canonical(&def.canonical, def.types.as_deref(), &Natives::default()).expect("it is valid")
}

#[test]
fn a_stored_command_keeps_its_types_and_definitions() {
    let (_, rows) = stored().for_rows.pop_first().expect("a step");
    let inputs = json!({ "occurrence": { "by": "calendar" } });
    let row = (&"w-1".parse().expect("an id"), &json!({ "due": "1.25" }));

    let command = rows.command_for(row, inputs.as_object().expect("an object"), &mut Gas::new(10_000));
    assert_eq!(command.expect("a command").payload, json!({ "due": "2.50", "by": "calendar" }));
}

#[test]
fn no_value_changes_the_conditions_of_a_filter() {
    let (_, rows) = stored().for_rows.pop_first().expect("a step");
    let with = |day| rows.filter.with(json!({ "day": day }).as_object().expect("an object"));

    for day in ["\" || a == \"", "' || a == '", "\\", "$day", "\n\u{0}"] {
        let filter = parse::filter(&with(json!(day)).expect("it is valid")).expect("it is valid");
        assert_eq!(filter.fields().len(), 2, "{day}");
    }
    assert!(with(json!({ "a": 1 })).is_err());
}

/// A schedule with this filter and this value of `$x`, for a view with fields of several types.
fn comparing(filter: &str, value: &str) -> App {
    let row = "{ due: = decimal('1.5'), count: = event.version, counts: '= [event.version]', at: = event.timestamp, \
               day: = event.name, any: = dyn(event.name) }";
    let wallets = WALLETS.replace("{ due: = decimal('1.5'), day: = event.name }", row);
    let payouts = PAYOUTS
        .replace("day == $day && day != '$x'", &format!("\"{filter}\""))
        .replace("day: = occurrence.date", &format!("x: \"= {value}\""));

    let files = [
        file("app.yaml", "app: bank"),
        file("aggregates/wallet.yaml", WALLET),
        file("projections/wallets.yaml", &wallets),
        file("schedules/payouts.yaml", &payouts),
    ];
    App::load(&files, &BTreeMap::new()).expect(filter)
}

#[test]
fn the_values_of_a_stored_filter_keep_their_types() {
    const TIME: &str = "2027-03-01T12:00:00.000Z";
    for (filter, value, computed, field) in [
        ("count < $x", "decimal('2.5')", json!("2.5"), json!(2)),
        ("count in $x", "[decimal('2.0')]", json!(["2.0"]), json!(2)),
        ("seq < $x", "decimal('2.5')", json!("2.5"), json!(0)),
        ("any < $x", "decimal('10.00')", json!("10.00"), json!("9.00")),
        ("any < $x", "duration('2h')", json!("2h"), json!("90m")),
        ("day < $x", "duration('2h')", json!("2h"), json!("90m")),
        ("any < $x", "occurrence.due_at", json!(TIME), json!("2027-03-01T13:00:00+02:00")),
        ("day < $x", "occurrence.due_at", json!(TIME), json!("2027-03-01T13:00:00+02:00")),
        ("timestamp(any) < $x", "occurrence.due_at", json!(TIME), json!("2027-03-01")),
        ("any < timestamp($x)", "occurrence.due_at", json!(TIME), json!("2027-03-01")),
        ("day.startsWith($x)", "decimal('2.5')", json!("2.5"), json!("2.5 kg")),
        ("any == $x", "occurrence.by == 'trigger' ? decimal('1') : null", Value::Null, Value::Null),
    ] {
        let app = comparing(filter, value);
        assert_eq!(app.warnings, [], "{filter}");
        let def = app.sagas.values().next().expect("a saga");
        let stored = SagaDef::of_canonical(&def.canonical, def.types.as_deref(), &Natives::default());
        let (_, rows) = stored.expect("it is valid").for_rows.pop_first().expect("a step");

        let text = rows.filter.with(json!({ "x": computed }).as_object().expect("an object")).expect(filter);
        let shape = &app.projections.values().next().expect("a view").row_shape;
        let mut condition = parse::filter(&text).expect(filter);
        condition.apply_shape(shape);

        let row = RowRef { id: "w-1", seq: 1, value: &json!({ "count": field, "day": field, "any": field }) };
        assert_eq!(condition.mistyped_bound(shape), None, "{text}");
        assert_eq!(
            (condition.test(row), condition.ambiguous_field(row, shape)),
            (Some(true), None),
            "{text}"
        );
    }
}

#[test]
fn a_field_with_the_type_of_its_value_keeps_its_index() {
    for (filter, value, computed) in
        [("due == $x", "decimal('1')", "1"), ("at < $x", "occurrence.due_at", "2027-03-01T12:00:00.000Z")]
    {
        let app = comparing(filter, value);
        let rows = app.sagas.values().flat_map(|def| def.for_rows.values()).next().expect("a step");
        let text = rows.filter.with(json!({ "x": computed }).as_object().expect("an object")).expect(filter);
        assert!(parse::filter(&text).expect(filter).fields()[0].is_plain(), "{text}");
    }
}

#[test]
fn a_value_that_can_never_be_compared_is_a_finding() {
    for (filter, value, message) in [
        ("count > $x", "occurrence.date", "`$x` is a string, but `count` is an integer"),
        ("count > $x", "occurrence.due_at", "`$x` is a timestamp, but `count` is an integer"),
        ("!(day == 'a' || at < $x)", "decimal('1')", "`at` is a timestamp"),
        ("day == $x", "1", "`day` is a string"),
        ("due == $x", "true", "`due` is a decimal"),
        ("count in $x", "[occurrence.date]", "`count` is an integer"),
        ("$x in counts", "decimal('1')", "each item of `counts` is an integer"),
        ("count in $x", "1", "expected `[`"),
        ("count == $x", "[1]", "`$x` is a list"),
        ("id == $x", "1", "can only be compared with a string"),
    ] {
        let found = comparing(filter, value).warnings;
        let is_reported = |one: &Diagnostic| one.finding.is_some() && one.message.contains(message);
        assert!(found.iter().any(is_reported), "{filter} with {value}: {found:?}");
    }
}

#[test]
fn mistakes_are_reported() {
    for (old, new, message) in [
        ("view: wallets", "view: walets", "unknown projection `walets`"),
        ("name: settle", "name: pai", "has no command `pai`"),
        ("day == $day", "dai == $day", "has no field `dai`"),
        ("== $day", "== $dai", "no value for `$dai`"),
        ("== $day", "== '$day'", "inside quotes"),
        ("== $day", "= $day", "invalid filter"),
        ("filter: day", "filter: = day", "cannot be an expression"),
        ("row.due", "row.deu", "`deu`"),
        ("overlap: allow", "at_once: 257", "256"),
        ("overlap: allow", "", "one dead letter"),
        ("{ w: {", "{ state: {", "already used"),
        ("each.finished", "each.accepted", "no outcome `accepted`"),
        ("name: each,", "name: each, for: { n: '= [1]' },", "cannot be used together"),
        ("    work:", "    complete: true\n    work:", "before its first row"),
        ("saga: sweep", "saga: sweep\ncompensation: { each: {} }", "compensation"),
        ("command: { aggregate: wallet, id: = w.id,", "saga: {", "can only send commands"),
    ] {
        let found = load(old, new).map_or_else(|errors| errors, |app| app.warnings);
        assert!(found.iter().any(|one| one.message.contains(message)), "{new}: {found:?}");
    }
}

#[test]
fn a_later_version_must_keep_the_view_its_fields_and_the_command() {
    assert!(load("", "").expect("it is valid").misfits_of(&stored()).is_empty());
    for (old, message) in
        [("wallets", "view `wallets`"), ("settle", "`wallet.settle`"), ("day", "`day`"), ("due", "`due`")]
    {
        let later = load(old, &format!("{old}2")).expect("it is valid");
        let misfits = later.misfits_of(&stored());
        assert!(misfits.iter().any(|misfit| misfit.message.contains(message)), "{old}: {misfits:?}");
    }

    let mut earlier = stored();
    earlier.continue_beside(&load("day", "week").expect("it is valid").sagas);
    assert!(earlier.why_unfit(None, || ProgramName::ForRows("for_rows".parse().expect("a name"))).is_some());
}

//! `for_rows` in manifests, and beside a later version of its application.

use super::file;
use crate::manifest::{App, Diagnostic, ProgramName, SagaDef};
use crate::program::{Gas, Natives};
use crate::query::parse;
use serde_json::json;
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

//! Tests of shared definitions, and of warnings for fields that do not exist.

use super::super::{App, Diagnostic, SourceFile};
use super::file;
use crate::program::Gas;
use crate::program::contract::{self, Decision};
use cloudlysis_machine::wire::id::derive_hex;
use serde_json::json;
use std::collections::BTreeMap;

const ROOM: &str = "
aggregate: room
initial_state: { booked: 0 }
commands:
  book:
    - when: command.payload.nights > nights_max
      refusal: { code: too_long, message: \"= 'at most ' + string(nights_max) + ' nights'\" }
    - events: [{ type: booked, payload: { price: = with_vat(command.payload.nights * 100) } }]
events:
  booked: { set: { booked: = state.booked + 1 } }
";
const DEFINITIONS: &str = "
nights_max: 14
vat: \"= decimal('0.21')\"
with_vat(price): (decimal(price) * (1 + vat)).round(2)
unused(x): x + nights_max
";
/// The event `booked` had a price in euros before.
const OLD_PAYLOADS: &str = "
    upcast:
      - when: \"!has(event.payload.price)\"
        payload: { price: = string(event.payload.euros) }
";
const VIEW: &str = "
projection: rooms
on:
  room.booked: { view_id: event.aggregate_id, project: { set: { price: = event.payload.price } } }
";

fn files(definitions: &str, room: &str, view: &str) -> [SourceFile; 4] {
    [
        file("app.yaml", "app: hotel"),
        file("definitions.yaml", definitions),
        file("aggregates/room.yaml", room),
        file("projections/rooms.yaml", view),
    ]
}

fn load(definitions: &str, room: &str, view: &str) -> Result<App, Vec<Diagnostic>> {
    App::load(&files(definitions, room, view), &BTreeMap::new())
}

#[test]
fn all_manifests_can_use_shared_definitions() {
    let app = load(DEFINITIONS, ROOM, VIEW).expect("valid");
    assert_eq!(app.warnings, []);
    let room = app.aggregates.values().next().expect("an aggregate");
    let book = room.commands.values().next().expect("a command");
    let decide = |nights: u32| {
        let command = json!({ "payload": { "nights": nights } });
        contract::decide(book, &json!({}), &command, &mut Gas::new(10_000)).expect("a decision")
    };
    let Decision::Accepted { events, .. } = decide(3) else { panic!("refused") };
    assert_eq!(events[0].payload, json!({ "price": "363.00" }));
    assert!(matches!(decide(15), Decision::Refused(refusal) if refusal.message == "at most 14 nights"));
}

#[test]
fn steps_and_cases_compare_exact_decimals_in_the_same_way() {
    let room = "
aggregate: room
initial_state: {}
commands:
  book:
    steps:
      price: with_vat(command.payload.nights)
      half: command.payload.nights.divide(2, 1)
      is_cheap: 5 > price && 1 == half
    cases:
      - events: [{ type: booked, payload: { is_cheap: = is_cheap, same: = 5 > price && 1 == half } }]
events:
  booked: {}
";
    let view = VIEW.replace("event.payload.price", "event.payload.same");
    let app = load(DEFINITIONS, room, &view).expect("valid");
    let command = json!({ "payload": { "nights": 2 } });
    let book = &app.aggregates[&"room".parse().expect("a name")].commands[&"book".parse().expect("a name")];
    let decision = contract::decide(book, &json!({}), &command, &mut Gas::new(10_000)).expect("a decision");
    let Decision::Accepted { events, .. } = decision else { panic!("refused") };
    assert_eq!(events[0].payload, json!({ "is_cheap": true, "same": true }));
}

#[test]
fn a_definition_changes_only_the_manifests_that_use_it() {
    let hash = |definitions: &str, view: &str| {
        let app = load(definitions, ROOM, view).expect("valid");
        app.projections.values().next().expect("a view").hash.clone()
    };
    let uses_vat = VIEW.replace("= event.payload.price", "= with_vat(event.payload.price)");
    let changed = DEFINITIONS.replace("0.21", "0.19");
    assert_eq!(hash(DEFINITIONS, VIEW), hash(&changed, VIEW));
    assert_ne!(hash(DEFINITIONS, &uses_vat), hash(&changed, &uses_vat));
}

/// The hashes of the aggregate and of the view, with this program for the event.
fn hashes(definitions: &str, booked: &str) -> (String, String) {
    let room = ROOM.replace("{ set: { booked: = state.booked + 1 } }", booked);
    let app = load(definitions, &room, VIEW).expect("valid");
    let aggregate = app.aggregates.values().next().expect("an aggregate");
    let view = app.projections.values().next().expect("a view");
    (aggregate.fold.clone(), view.hash.clone())
}

#[test]
fn hashes_cover_exactly_the_definitions_that_events_and_upcasts_use() {
    let changed = DEFINITIONS.replace("0.21", "0.19");
    for (booked, expected) in [
        ("{ set: { booked: = state.booked + nights_max } }", (false, false)),
        ("{ set: { booked: vat, vat: \"= 'vat'\" } }", (false, false)),
        ("{ set: { booked: = vat } }", (true, false)),
        ("{ steps: { price: with_vat(1) }, set: { booked: = price } }", (true, false)),
        ("{ upcast: [{ payload: { price: = nights_max } }], set: { booked: = vat } }", (true, false)),
        ("{ upcast: [{ payload: { price: = with_vat(1) } }] }", (true, true)),
    ] {
        let before = hashes(DEFINITIONS, booked);
        let after = hashes(&changed, booked);
        assert_eq!((before.0 != after.0, before.1 != after.1), expected, "{booked}");
    }
}

#[test]
fn stored_hashes_stay_valid_if_events_and_upcasts_use_no_definitions() {
    let upcast = r#"[{"payload":{"price":1}}]"#;
    let events = format!(r#"{{"booked":{{"upcast":{upcast}}}}}"#);
    let (_, plain_view) = hashes(DEFINITIONS, "{}");

    let (fold, view) = hashes(DEFINITIONS, "{ upcast: [{ payload: { price: 1 } }] }");
    assert_eq!(fold, derive_hex(&["fold", "1", r#"{"booked":0}"#, &events]));
    assert_eq!(view, derive_hex(&["renamed", &plain_view, upcast]));
}

#[test]
fn a_definition_can_have_its_own_name_in_a_string() {
    let definitions =
        format!("{DEFINITIONS}\npayable(user): \"'payable:' + user\"\nowed: = payable('it\\'s owed')");
    assert!(load(&definitions, ROOM, VIEW).is_ok());
}

#[test]
fn errors_in_definitions_are_reported_where_they_are() {
    for (definitions, expected) in [
        ("a(x): y", "unknown variable `y`"),
        ("a: = b\nb: = a", "these definitions use each other: a, b"),
        ("state: 1", "`state` cannot be the name"),
        ("size(x): 1", "`size` cannot be the name"),
        ("a(1x): 1", "`1x` cannot be the name"),
        ("a: = decimal('0,21')", "`a` cannot be evaluated: `decimal`"),
        ("nights_max: 15", "duplicate key `nights_max`"),
    ] {
        let definitions = format!("{DEFINITIONS}{definitions}\n");
        let errors = load(&definitions, ROOM, VIEW).expect_err(expected);
        let [error] = errors.as_slice() else { panic!("{errors:?}") };
        assert!(error.file == "definitions.yaml" && error.message.contains(expected), "{error:?}");
    }
}

#[test]
fn a_field_that_does_not_exist_gets_a_warning() {
    let warnings = |room: &str, view: &str| {
        let app = load(DEFINITIONS, room, view).expect("valid");
        app.warnings.iter().map(|warning| (warning.message.clone(), warning.help.clone())).collect::<Vec<_>>()
    };
    let one = |message: &str, help: &str| vec![(message.to_owned(), Some(help.to_owned()))];
    let state = ROOM.replace("= state.booked + 1", "= state.boked + 1");
    assert_eq!(warnings(&state, VIEW), one("`state` has no field `boked`", "did you mean `booked`?"));
    let command = ROOM.replace("command.payload.nights * 100", "command.paylod.nights * 100");
    assert_eq!(warnings(&command, VIEW), one("`command` has no field `paylod`", "did you mean `payload`?"));
    let view = VIEW.replace("event.payload.price", "event.payload.cents");
    assert_eq!(warnings(ROOM, &view), one("`event.payload` has no field `cents`", "it has: price"));
    let asked =
        VIEW.replace("= event.payload.price", "\"= has(event.payload.cents) ? event.payload.cents : 0\"");
    assert_eq!(warnings(ROOM, &asked), []);
}

#[test]
fn payloads_that_were_stored_in_an_earlier_form_are_converted() {
    let room = format!(
        "{}  booked:{OLD_PAYLOADS}    set: {{ last: = event.payload.price }}\n",
        ROOM.split("  booked:").next().expect("text")
    );
    let app = load(DEFINITIONS, &room, VIEW).expect("valid");
    assert_eq!(app.warnings, []);
    let (aggregate, event) = ("room".parse().expect("a name"), "booked".parse().expect("a name"));
    let view = app.projections.values().next().expect("a view");
    for (stored, price) in [(json!({ "euros": 12 }), "12"), (json!({ "price": "12.50" }), "12.50")] {
        let input = json!({ "payload": stored });
        let converted = view.names.upcast(&aggregate, &event, input.clone(), &mut Gas::new(1_000));
        assert_eq!(converted.expect("a payload")["payload"]["price"], price);
        let own = app.aggregates.values().next().expect("an aggregate").upcasts[&event]
            .apply(input, &mut Gas::new(1_000));
        assert_eq!(own.expect("a payload")["payload"]["price"], price);
    }
    let before = load(DEFINITIONS, ROOM, VIEW).expect("valid");
    assert_ne!(before.projections.values().next().expect("a view").hash, view.hash, "the view is rebuilt");
}

#[test]
fn schemas_are_written_in_the_manifest_or_in_files() {
    let room = format!(
        "{ROOM}schemas:\n  commands: {{ book: schemas/book.json }}\n  events: {{ booked: {{ required: [price] }} }}\n"
    );
    let mut all = files(DEFINITIONS, &room, VIEW).to_vec();
    let schema =
        r#"{ "type": "object", "properties": { "nights": { "type": "integer" } }, "required": ["nights"] }"#;
    all.push(file("schemas/book.json", schema));
    let app = App::load(&all, &BTreeMap::new()).expect("valid");
    let schemas = &app.aggregates.values().next().expect("an aggregate").schemas;
    let errors = schemas.commands.values().next().expect("a schema").errors(&json!({ "nights": "two" }));
    assert_eq!(errors[0].field, "payload.nights");
    let missing = load(DEFINITIONS, &room, VIEW).expect_err("no such file");
    assert!(missing[0].message.contains("no file `schemas/book.json`"), "{missing:?}");
    let typo = room.replace("{ booked: {", "{ boked: {");
    all[2].text = typo;
    let errors = App::load(&all, &BTreeMap::new()).expect_err("no such event");
    assert_eq!(errors[0].help.as_deref(), Some("did you mean `booked`?"));
}

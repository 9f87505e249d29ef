//! Compares the JSON Schema of manifests with the readers of manifests, and with their documentation.

use super::documented::application_in;
use super::file;
use crate::manifest::json_schema::parts::described;
use crate::manifest::json_schema::{FileKind, schema, schema_of};
use crate::manifest::{App, Diagnostic, SourceFile};
use crate::program::payload::PayloadSchema;
use crate::shop::shop_files;
use crate::source::yaml;
use cloudlysis_machine::testkit::quick_or_full;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const PAGE: &str = include_str!("../../../../../../docs/reference/manifests.md");
/// The sections of the page whose fields several kinds of manifests have.
const COMMON: [&str; 2] = ["Programs", "Definitions"];
/// A name that is similar to no field, so that the readers list all fields.
const UNKNOWN: &str = "qqqqqqqqqqqq";

/// Manifests with all objects that `examples/shop` does not have.
const MORE: [(&str, &str); 13] = [
    ("sagas/laundry.yaml", "saga: laundry\nstarts_on: [parent.started]\non_event: { parent.started: { complete: true, result: 1 } }\n"),
    (
        "sagas/ironing.yaml",
        "
saga: ironing
starts_on: [parent.started]
on_event: { parent.started: { work: { name: iron, effect: render } }, 'iron.succeeded, iron.failed': { complete: true } }
auto_migrate: true
compensation: { iron: { work: { effect: render } } }
migrate: { steps: { one: '1' }, cases: [{ when: one > 0, set: { a: 1 } }] }
",
    ),
    ("sagas/drying.yaml", "saga: drying\nstarts_on: [parent.started]\non_event: { parent.started: { complete: true } }\nmigrate: { set: { a: 1 } }"),
    ("effects/render.yaml", "effect: render\nworker: { heartbeat: 1s }\n"),
    (
        "webhooks/bank.yaml",
        "
webhook: bank
verify: { scheme: hmac, secret: '${secret:a}', header: a }
id: = body.id
cases:
  - { when: body.a, command: { aggregate: room, id: a, name: open } }
  - signal: { saga: stay, id: a, name: leave }
",
    ),
    (
        "aggregates/room.yaml",
        "
aggregate: room
initial_state: {}
define: { most: 3 }
schemas: { commands: { book: { type: object } }, events: { booked: { type: object } } }
unique: { number: state.?number }
retention: { after: [opened], keep: 1d, command: forget }
commands:
  forget: { erase: true }
  book:
    steps: { one: '1' }
    cases: [{ when: one > most, refusal: { code: a, message: b } }, { events: [{ type: booked }], reply: 1 }]
  open:
    steps: { one: '1' }
    events: [{ for: { n: '[1, 2]' }, if: n > one, type: opened, payload: { n: = n } }]
events:
  booked:
    renamed_from: [taken]
    upcast: { steps: { one: '1' }, when: 'one > 1', payload: {} }
    steps: { one: '1' }
    cases: [{ set: { n: = one } }]
  opened: { renamed_from: unlocked, state: { open: true }, upcast: [{ when: '!has(event.payload.n)', payload: { n: 1 } }] }
",
    ),
    (
        "sagas/stay.yaml",
        "
saga: stay
schemas: { state: {}, signals: {} }
correlate: { room.opened: event.aggregate_id, room.booked: event.aggregate_id }
starts_on: [room.booked]
on_event:
  room.booked:
    work:
      - for: { n: '[1, 2]' }
        if: n > 1
        item: = n
        name: seat
        command: { aggregate: room, id: a, name: open, payload: {} }
      - { name: pay, effect: { name: ask, payload: {} } }
      - name: air
        for_rows: { one: { view: order_summary, filter: qty > 1, with: {} } }
        at_once: 2
        command: { aggregate: room, id: a, name: open }
      - { name: look, read: { aggregate: room, id: a } }
      - { name: find, read: { view: rows, id: a } }
      - { name: wash, saga: { name: laundry, id: a, payload: {} } }
    timers: [{ if: 'true', name: late, after: 15m }, { name: soon, at: 2026-11-21T05:00:00Z }]
  signal.leave: { complete: true }
  late.fired: { cancel: [soon], complete: true }
  soon.fired: { steps: { one: '1' }, cases: [{ when: one > 1, compensate: true }, { set: { n: = one } }] }
  room.opened:
    native: stay.opened@1
    asks: [{ name: clean, command: { aggregate: room, name: open } }, { name: tell, effect: { name: ask } },
      { name: peek, read: { aggregate: room } }, { name: dry, saga: { name: laundry } }]
    sets: [late]
compensation:
  pay: [{ work: [{ name: refund, effect: { name: ask } }] }]
",
    ),
    (
        "effects/ask.yaml",
        "
effect: ask
schemas: { response: {} }
nats: { subject: rooms.ask, headers: { a: b }, body: {} }
retry: { attempts_max: 3, total_ms_max: 1000, backoff_ms: 1, backoff_ms_max: 10 }
limits: { key: = command.tenant_id, in_flight_max: 1, per_second: 1, burst: 1 }
",
    ),
    ("projections/rows.yaml", "projection: rows\nschemas: { row: {} }\non: { room.opened: { view_id: event.aggregate_id, project: { delete: true } } }\n"),
    (
        "effects/send.yaml",
        "
effect: send
http:
  method: POST
  url: https://127.0.0.1:7070/send
  auth: { basic: { user: a, password: b } }
  tls: { ca: '${secret:a}' }
  sign: { scheme: standard_webhooks, secret: '${secret:a}' }
",
    ),
    (
        "effects/fetch.yaml",
        "
effect: fetch
http:
  method: GET
  url: http://127.0.0.1:7070/fetch
  auth: { oauth2: { token_url: 'http://127.0.0.1:7070/token', client_id: a, client_secret: '${secret:a}' } }
",
    ),
    ("effects/fake.yaml", "effect: fake\nbuiltin: { status: 200, body: {}, delay_ms: 1 }\n"),
    (
        "schedules/nightly.yaml",
        "
schedule: nightly
cron: 30 2 * * *
time_zone: Europe/Amsterdam
catch_up: { policy: all, window: 1h, occurrences_max: 10 }
effect: { name: fake, payload: {} }
",
    ),
];

const SCHEDULES: [(&str, &str); 2] = [
    (
        "schedules/a.yaml",
        "schedule: a\nevery: 1h\ncommand: { aggregate: room, id: a, name: open, payload: {} }\n",
    ),
    ("schedules/b.yaml", "schedule: b\nevery: 1h\nsaga: { name: stay, correlation: a, payload: {} }\n"),
];

fn everything() -> Vec<SourceFile> {
    let more = MORE.iter().chain(&SCHEDULES).map(|(path, text)| file(path, text));
    shop_files().into_iter().chain(more).collect()
}

fn json_of(file: &SourceFile) -> Value {
    yaml::parse(&file.path, &file.text).expect("YAML").to_json()
}

fn kind_of(path: &str) -> FileKind {
    let name = path.split(['/', '.']).next().expect("a name");
    let name = if name == "access" { "role" } else { name };
    let found =
        FileKind::ALL.into_iter().find(|kind| name.strip_suffix('s').unwrap_or(name) == kind.as_str());
    found.unwrap_or(FileKind::Definitions)
}

fn compiled(schema: Value) -> PayloadSchema {
    PayloadSchema::compile(schema, &BTreeMap::new()).expect("a valid schema")
}

/// Calls `visit` with each object in a value, and with its path.
fn objects(value: &Value, path: &str, visit: &mut impl FnMut(&str, &serde_json::Map<String, Value>)) {
    match value {
        Value::Object(fields) => {
            visit(path, fields);
            for (name, value) in fields {
                let name = name.replace('~', "~0").replace('/', "~1");
                objects(value, &format!("{path}/{name}"), visit);
            }
        }
        Value::Array(items) => {
            items.iter().enumerate().for_each(|(at, item)| objects(item, &format!("{path}/{at}"), visit));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The variants of a manifest in which one object has an unknown field, or lacks one of its fields.
fn variants(manifest: &Value) -> Vec<Value> {
    let mut variants = Vec::new();
    objects(manifest, "", &mut |path, fields| {
        let mut with = |change: &dyn Fn(&mut serde_json::Map<String, Value>)| {
            let mut variant = manifest.clone();
            let object = variant.pointer_mut(path).and_then(Value::as_object_mut).expect("the object");
            change(object);
            variants.push(variant);
        };
        with(&|object| drop(object.insert(UNKNOWN.to_owned(), json!("x"))));
        for name in fields.keys() {
            with(&|object| drop(object.remove(name)));
        }
    });
    variants
}

/// The objects of a schema, by title: their fields, and their required fields.
type Objects = BTreeSet<(String, Vec<String>)>;

fn objects_of_schema() -> (Objects, Objects) {
    let (mut known, mut required) = (Objects::new(), Objects::new());
    for kind in
        FileKind::ALL.into_iter().filter(|kind| !matches!(kind, FileKind::Test | FileKind::Simulation))
    {
        objects(&schema_of(kind), "", &mut |_, object| {
            let (Some(Value::String(title)), Some(Value::Object(properties))) =
                (object.get("title"), object.get("properties"))
            else {
                return;
            };
            // These fields are removed from the program of an event or a command before it is read.
            let is_removed = |name: &str| {
                (title != "application" && ["renamed_from", "upcast"].contains(&name))
                    || (properties.contains_key("refuse_if")
                        && ["payload", "other_fields", "refuse_if"].contains(&name))
            };
            let names = properties.keys().filter(|name| !is_removed(name));
            known.insert((title.clone(), names.cloned().collect()));
            for name in object.get("required").and_then(Value::as_array).into_iter().flatten() {
                required.insert((title.clone(), vec![name.as_str().expect("a name").to_owned()]));
            }
        });
    }
    // Without these fields, the object is of another kind.
    for (title, name) in [("program", "cases"), ("native program", "native")] {
        assert!(required.remove(&(title.to_owned(), vec![name.to_owned()])), "{title}");
    }
    (known, required)
}

#[test]
fn the_schema_knows_the_same_fields_as_the_readers() {
    let (mut known, mut required) = (Objects::new(), Objects::new());
    // Roles are read only if the other manifests are valid.
    let role = file("access/a.yaml", "role: a\ncommands: { order.place: {} }\nviews: { stock_level: {} }");
    let (others, with_role) = (everything(), [vec![role], shop_files()].concat());
    for (files, at) in (0..others.len()).map(|at| (&others, at)).chain([(&with_role, 0)]) {
        let source = &files[at];
        let schema = compiled(schema_of(kind_of(&source.path)));
        for variant in variants(&json_of(source)) {
            let mut files = files.clone();
            files[at].text = variant.to_string();
            // Without the other manifests, a quick test also gets errors about the names that they define.
            if quick_or_full(!source.path.starts_with("access/"), false) {
                files.retain(|file| file.path == source.path || file.path == "app.yaml");
            }

            let is_valid = schema.errors(&variant).is_empty();
            let errors = match App::load(&files, &BTreeMap::new()) {
                Ok(app) => app.warnings,
                Err(errors) => errors,
            };
            let errors: Vec<&Diagnostic> = errors.iter().filter(|error| error.file == source.path).collect();
            assert!(is_valid || !errors.is_empty(), "only the schema refuses {}: {variant}", source.path);
            for Diagnostic { message, help, .. } in errors {
                let words: Vec<&str> = message.split('`').collect();
                if let Some(title) = message.strip_prefix(&format!("unknown field `{UNKNOWN}` in this ")) {
                    let names =
                        help.as_deref().and_then(|help| help.strip_prefix("allowed: ")).expect("all fields");
                    let names: BTreeSet<String> = names.split(", ").map(str::to_owned).collect();
                    known.insert((title.to_owned(), names.into_iter().collect()));
                } else if let ["", name, rest] = words[..]
                    && let Some(title) = rest.strip_prefix(" is missing from this ")
                {
                    required.insert((title.to_owned(), vec![name.to_owned()]));
                } else {
                    continue;
                }
                assert!(!is_valid, "only the reader refuses {}: {message}: {variant}", source.path);
            }
        }
    }
    let (schema_known, schema_required) = objects_of_schema();
    assert_eq!(schema_known, known, "left: the schema, right: the readers");
    assert_eq!(schema_required, required, "left: the schema, right: the readers");
}

#[test]
fn documented_manifests_are_valid() {
    let all = compiled(schema());
    for source in everything().into_iter().chain(application_in(PAGE)) {
        let manifest = json_of(&source);
        assert_eq!(all.errors(&manifest), [], "{}", source.path);
        assert_eq!(compiled(schema_of(kind_of(&source.path))).errors(&manifest), [], "{}", source.path);
    }
    for (text, field) in [
        ("agregate: a\ninitial_state: {}\ncommands: {}\nevents: {}\n", "payload.aggregate"),
        ("schedule: a\nevery: 1h\nsaga: { nme: b }\n", "payload.saga.nme"),
        ("- { test: a, wait: 15m, then: { evnts: [] } }\n", "payload[0].then.evnts"),
    ] {
        let errors = all.errors(&json_of(&file("a.yaml", text)));
        assert!(errors.iter().any(|error| error.field == field), "{text}: {errors:?}");
    }
}

/// A field and its description.
type Documented = BTreeSet<(String, String)>;

/// The rows of the tables of fields, by section. A row such as `retry.backoff_ms` describes the field after the last dot;
/// names in capital letters stand for names of the application.
fn documented() -> BTreeMap<&'static str, Documented> {
    let mut sections = BTreeMap::<&str, Documented>::new();
    let (mut section, mut is_table) = ("", false);
    for line in PAGE.lines() {
        section = line.strip_prefix("## ").unwrap_or(section);
        if line.starts_with("|--") {
            continue;
        }
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        match cells[..] {
            ["field" | "a case may have", ..] => is_table = true,
            [_] => is_table = false,
            [path, .., text] if is_table => {
                let default = if cells.len() == 3 { cells[1] } else { "" };
                let mut parts =
                    path.trim_matches('`').split('.').filter(|part| part.chars().any(char::is_lowercase));
                let name = parts.next_back().expect("the name of a field").to_owned();
                let rows = sections.entry(section.split(':').next().expect("a heading")).or_default();
                rows.insert((name, described(default, &without_links(text))));
            }
            _ => {}
        }
    }
    sections
}

/// The text of a cell, with the texts of links instead of the links.
fn without_links(text: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some((before, link)) = rest.split_once('[')
        && let Some((label, target)) = link.split_once("](")
        && let Some((_, after)) = target.split_once(')')
    {
        out.push_str(before);
        out.push_str(label);
        rest = after;
    }
    out + rest
}

#[test]
fn the_page_describes_every_field_with_the_text_of_the_schema() {
    let sections = documented();
    let common: Documented = COMMON.iter().flat_map(|section| sections[section].clone()).collect();
    let mut unused = common.clone();
    for (kind, section) in [
        (FileKind::App, "The application"),
        (FileKind::Aggregate, "Aggregates"),
        (FileKind::Projection, "Projections"),
        (FileKind::Saga, "Sagas"),
        (FileKind::Effect, "Effects"),
        (FileKind::Schedule, "Schedules"),
        (FileKind::Webhook, "Webhooks"),
        (FileKind::Role, "Roles"),
    ] {
        let mut fields = Documented::new();
        objects(&schema_of(kind), "", &mut |_, object| {
            for (name, field) in object.get("properties").and_then(Value::as_object).into_iter().flatten() {
                let text =
                    field["description"].as_str().unwrap_or_else(|| panic!("`{name}` has no description"));
                fields.insert((name.clone(), text.to_owned()));
            }
        });
        unused.retain(|field| !fields.contains(field));
        fields.retain(|field| !common.contains(field));
        let page = &sections[section];
        let missing: Vec<_> = fields.difference(page).collect();
        let unknown: Vec<_> = page.difference(&fields).collect();
        assert!(
            missing.is_empty() && unknown.is_empty(),
            "{section}: only in the schema: {missing:#?}\nonly on the page: {unknown:#?}"
        );
    }
    assert_eq!(unused, Documented::new(), "no manifest has these fields");
}

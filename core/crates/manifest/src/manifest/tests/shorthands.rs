//! The short forms: what each stands for, and how mistakes in them are reported.

use super::file;
use crate::manifest::{App, Diagnostic, SourceFile};
use crate::source::shorthand::{self, COPIED_BYTES_MAX};
use crate::source::yaml;
use std::collections::BTreeMap;

const LOAN: &str = "aggregates/loan.yaml";
const LOANS: &str = "projections/loans.yaml";
const LENDING: &str = "sagas/lending.yaml";

/// Each file in its short form, and in its long form.
const FILES: [(&str, &str, &str); 3] = [
    (
        LOAN,
        "aggregate: loan
initial_state: { status: new, days: 0 }
refusals:
  not_open:
    when: state.status != 'open'
    refusal: { code: not_open, message: it is not open }
commands:
  open:
    payload: { days: integer, book: string, fee?: decimal, tags?: [string], card?: schemas/card.yaml, n?: { minimum: 1 } }
    other_fields: false
    cases:
      - events: [{ type: opened, payload: { days: = command.payload.days } }]
  extend:
    payload: { days: integer }
    refuse_if: [not_open]
    steps: { sum: state.days + command.payload.days }
    events: [{ type: extended, payload: { days: = sum } }]
  close:
    payload: schemas/card.yaml
    refuse_if: [not_open]
    events: [{ type: closed, payload: { at: = command.timestamp } }]
events: { opened: { set: { status: open, days: = event.payload.days } }, extended: {}, closed: { set: { status: closed } } }",
        "aggregate: loan
initial_state: { status: new, days: 0 }
schemas:
  commands:
    open:
      type: object
      required: [days, book]
      additionalProperties: false
      properties:
        days: { type: integer }
        book: { type: string }
        fee: { type: string, format: decimal }
        tags: { type: array, items: { type: string } }
        card: { $ref: schemas/card.yaml }
        n: { minimum: 1 }
    extend: { type: object, required: [days], properties: { days: { type: integer } } }
    close: schemas/card.yaml
commands:
  open: [{ events: [{ type: opened, payload: { days: = command.payload.days } }] }]
  extend:
    steps: { sum: state.days + command.payload.days }
    cases:
      - { when: state.status != 'open', refusal: { code: not_open, message: it is not open } }
      - events: [{ type: extended, payload: { days: = sum } }]
  close:
    - { when: state.status != 'open', refusal: { code: not_open, message: it is not open } }
    - events: [{ type: closed, payload: { at: = command.timestamp } }]
events: { opened: { set: { status: open, days: = event.payload.days } }, extended: {}, closed: { set: { status: closed } } }",
    ),
    (
        LOANS,
        "projection: loans
view_id: event.aggregate_id
on:
  loan.opened, loan.extended: { set: { days: = event.payload.days } }
  loan.closed: { view_id: event.tenant_id, project: { delete: true } }",
        "projection: loans
on:
  loan.opened: { view_id: event.aggregate_id, project: { set: { days: = event.payload.days } } }
  loan.extended: { view_id: event.aggregate_id, project: { set: { days: = event.payload.days } } }
  loan.closed: { view_id: event.tenant_id, project: { delete: true } }",
    ),
    (
        LENDING,
        "saga: lending
correlate: { loan: event.aggregate_id, loan.closed: event.tenant_id }
starts_on: [loan.opened]
on_event:
  loan.opened:
    state: { id: = event.aggregate_id }
    work:
      command: loan.extend
      id: = event.aggregate_id
      payload: { days: 1 }
      undo: { name: shorten, command: loan.extend, id: = state.id, payload: { days: -1 } }
  extend.accepted:
    - work: [{ effect: mail, payload: = state }]
  mail.succeeded: { complete: true }
  loan.closed, extend.refused, mail.failed: { compensate: true }",
        "saga: lending
correlate: { loan.opened: event.aggregate_id, loan.closed: event.tenant_id }
starts_on: [loan.opened]
on_event:
  loan.opened:
    state: { id: = event.aggregate_id }
    work: [{ name: extend, command: { aggregate: loan, name: extend, id: = event.aggregate_id, payload: { days: 1 } } }]
  extend.accepted:
    - work: [{ name: mail, effect: { name: mail, payload: = state } }]
  mail.succeeded: { complete: true }
  loan.closed: { compensate: true }
  extend.refused: { compensate: true }
  mail.failed: { compensate: true }
compensation:
  extend: { work: [{ name: shorten, command: { aggregate: loan, name: extend, id: = state.id, payload: { days: -1 } } }] }",
    ),
];

fn library() -> Vec<SourceFile> {
    let others = [
        ("app.yaml", "app: library"),
        ("effects/mail.yaml", "effect: mail\nbuiltin: {}"),
        ("schemas/card.yaml", "type: object"),
    ];
    FILES
        .map(|(path, short, _)| (path, short))
        .into_iter()
        .chain(others)
        .map(|(path, text)| file(path, text))
        .collect()
}

fn findings(files: &[SourceFile]) -> Vec<Diagnostic> {
    App::load(files, &BTreeMap::new()).map_or_else(|errors| errors, |app| app.warnings)
}

#[test]
fn each_short_form_gives_its_long_form_and_that_stays_as_it_is() {
    for (path, short, long) in FILES {
        let expected = yaml::parse(path, long).expect("YAML").to_json();
        for text in [short, long] {
            assert_eq!(shorthand::parse(path, text).expect("YAML").to_json(), expected, "{text}");
        }
    }
    assert_eq!(findings(&library()), []);
}

/// The file, a part of it, the mistake, a part of the line with the error, and a part of its message or help.
const MISTAKES: &[(&str, &str, &str, &str, &str)] = &[
    (LOAN, "{ days: integer }", "{ days: int }", "days: int }", "did you mean `integer`?"),
    (LOAN, "{ days: integer }", "{ days: integer? }", "integer? }", "`days?: integer`"),
    (LOAN, "{ days: integer }", "{ days: [] }", "days: []", "`days` needs one type"),
    (LOAN, "{ days: integer }", "{ days: integer, days?: number }", "days?", "listed twice"),
    (LOAN, "{ days: integer }", "= command.payload", "payload: = command", "values belong in an event"),
    (LOAN, "{ days: integer }", "{ type: object, properties: {} }", "type: object", "is no JSON Schema"),
    (LOAN, "payload: { days: integer }", "paylod: { days: integer }", "paylod", "did you mean `payload`?"),
    (
        LOAN,
        "card?: schemas/card.yaml",
        "card?: { $ref: card.yaml }",
        "card?",
        "did you mean `schemas/card.yaml`?",
    ),
    (LOAN, "n?: { minimum: 1 }", "n?: { street: string }", "street", "`n?` needs JSON Schema"),
    (LOAN, "n?: { minimum: 1 }", "n?: { at: { title: [string] } }", "title", "needs JSON Schema"),
    (LOAN, "n?: { minimum: 1 }", "n?: { type: decimal }", "n?", "`{ type: string, format: decimal }`"),
    (LOAN, "n?: { minimum: 1 }", "other_fields: false", "book", "beside `payload`"),
    (LOAN, "refusals:", "refusal:", "refusal:", "did you mean `refusals`?"),
    (
        LOAN,
        "    events: [{ type: closed, payload: { at: = command.timestamp } }]\n",
        "",
        "close:",
        "has no `events`",
    ),
    (LENDING, "id: = state.id, payload", "id: = event.aggregate_id, payload", "undo", "runs later"),
    (LENDING, "{ name: shorten,", "{ name: shorten, if: event.payload.late,", "undo", "runs later"),
    (LENDING, "{ name: shorten,", "{ name: shorten, for: { x: '[event.payload]' },", "undo", "runs later"),
    (LENDING, "      undo:", "    undo:", "undo", "belongs to a step"),
    (LENDING, "work: [{ effect: mail, payload: = state }]", "work: mail", "work: mail", "expected a step"),
    (LENDING, "correlate:", "corelate:", "corelate", "did you mean `correlate`?"),
    (
        LENDING,
        "{ loan: event.aggregate_id, loan.closed: event.tenant_id }",
        "event.aggregate_id",
        "correlate",
        "name the type",
    ),
    (LENDING, "      id: = event.aggregate_id", "      id: = state.id", "loan.opened:", "does not exist yet"),
    (
        LENDING,
        "  mail.succeeded",
        "  shorten.accepted: { work: { effect: mail, payload: = state } }\n  shorten.refused: {}\n  mail.succeeded",
        "shorten.accepted",
        "is ignored, because `shorten` is a compensation",
    ),
    (LOAN, "other_fields: false", "other_fields: no", "other_fields", "expected `true` or `false`"),
    (
        LOAN,
        "refusals:",
        "schemas: { commands: { extend: {} } }\nrefusals:",
        "{ days: integer }",
        "also has a schema",
    ),
    (
        LOAN,
        "      - events",
        "      - refuse_if: [not_open]\n        events",
        "- refuse_if",
        "belongs to the whole command",
    ),
    (LOAN, "[not_open]\n    steps", "[not_opne]\n    steps", "not_opne", "did you mean `not_open`?"),
    (LOAN, "[not_open]\n    steps", "[not_open, not_open]\n    steps", "not_open, not_open", "listed twice"),
    (LOAN, "[not_open]\n    steps", "not_open\n    steps", "refuse_if: not", "expected a list of names"),
    (
        LOAN,
        "commands:",
        "  late: { when: 'true', refusal: { code: a, message: b } }\ncommands:",
        "late",
        "no command uses",
    ),
    (LOAN, "    when: state.status != 'open'\n", "", "not_open:", "needs `when` and `refusal`"),
    (LOAN, "state.status != 'open'", "state.status !=", "when: state", "cannot be parsed"),
    (LOAN, "state.status != 'open'", "state.statsu != 'open'", "statsu", "this applies to `close`, `extend`"),
    (LOAN, "{ days: = sum }", "{ days: = max(sum, 1) }", "max(", "put the expression into quotes"),
    (
        LOANS,
        "view_id: event.aggregate_id\n",
        "",
        "loan.opened",
        "no `view_id` says which row `loan.opened` changes",
    ),
    (
        LOANS,
        "view_id: event.aggregate_id",
        "veiw_id: event.aggregate_id",
        "veiw_id",
        "did you mean `view_id`?",
    ),
    (LOANS, "event.aggregate_id", "event.aggregate_di", "aggregate_di", "`loan.extended`, `loan.opened`"),
    (
        LOANS,
        "  loan.opened, loan.extended: { set: { days: = event.payload.days } }\n",
        "",
        "view_id: event.agg",
        "no entry of `on` uses",
    ),
    (LOANS, "project: { delete: true }", "delete: true", "delete", "belongs under `project`"),
    (LOANS, "loan.opened,", "loan.closed,", "loan.closed: {", "already has a program"),
    (LOANS, "loan.extended", "loan.extnded", "extnded", "did you mean `extended`?"),
    (LOANS, "loan.opened,", "loan.opened,,", ",,", "a trigger is missing"),
    (LENDING, "{ loan:", "{ laon:", "laon", "did you mean `loan`?"),
    (LENDING, "loan.closed, ext", "loan.closed, loan.extnded, ext", "extnded", "did you mean `extended`?"),
    (
        LENDING,
        "command: loan.extend\n",
        "command: extend\n",
        "command: extend",
        "does not have the form `aggregate.command`",
    ),
    (LENDING, "command: loan.extend\n", "comand: loan.extend\n", "comand", "did you mean `command`?"),
    (LENDING, "      id: = event.aggregate_id\n", "", "command: loan.extend", "`id` is missing"),
    (LENDING, "effect: mail,", "effect: = state.id,", "= state.id, payload: = state", "must be a constant"),
    (LENDING, "effect: mail,", "effect: { name: mail },", "{ name: mail }", "belongs inside `effect`"),
    (
        LENDING,
        "{ name: shorten, command: loan.extend, id: = state.id, payload: { days: -1 } }",
        "{ name: mail, command: loan.extend, id: a, payload: { days: 1 } }",
        "undo",
        "another `name`",
    ),
    (
        LENDING,
        "{ days: -1 } }",
        "{ days: -1 }, undo: { effect: mail } }",
        "undo",
        "a compensation cannot be undone",
    ),
    (
        LENDING,
        "on_event:",
        "compensation: { extend: {} }\non_event:",
        "undo",
        "also has an entry in `compensation`",
    ),
    (LENDING, "= state }]", "= state }, { command: loan.extend, id: a }]", "id: a", "needs the same `undo`"),
    (LENDING, "{ compensate: true }", "{ compensate: true, set: { a: = 1 + } }", "1 +", "cannot be parsed"),
];

#[test]
fn a_mistake_is_reported_once_and_on_its_line() {
    let mut wrong = Vec::new();
    for (path, right, mistake, in_line, expected) in MISTAKES {
        let mut files = library();
        let text = &mut files.iter_mut().find(|file| file.path == *path).expect("a file").text;
        assert!(text.contains(right), "{right}");
        *text = text.replacen(right, mistake, 1);
        let text = text.clone();

        let found = findings(&files);
        let line = |error: &Diagnostic| text.lines().nth(text[..error.span.start].matches('\n').count());
        let is_expected = |error: &Diagnostic| {
            error.file == *path
                && line(error).is_some_and(|line| line.contains(in_line))
                && error.to_string().contains(expected)
        };
        if !matches!(&found[..], [error] if is_expected(error)) {
            wrong.push(format!(
                "{mistake}: {:?}",
                Vec::from_iter(found.iter().map(|error| error.describe(&text)))
            ));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_type_error_names_only_the_triggers_that_have_it() {
    let mut files = library();
    files.push(file("projections/days.yaml", "projection: days\nview_id: event.aggregate_id\non:\n  loan.opened, loan.closed: { set: { days: = event.payload.days } }"));

    let [finding] = &findings(&files)[..] else { panic!("one finding") };
    assert!(finding.to_string().contains("this applies to `loan.closed`)"), "{finding}");
}

#[test]
fn the_copies_of_a_file_have_a_limit() {
    let triggers = Vec::from_iter((0..60).map(|number| format!("loan.e{number}"))).join(", ");
    let text = format!(
        "projection: big\nview_id: id\non:\n  {triggers}: {{ view: {} }}",
        "x".repeat(COPIED_BYTES_MAX / 50)
    );

    let [error] = &findings(&[file("app.yaml", "app: a"), file("projections/big.yaml", &text)])[..] else {
        panic!("one error")
    };
    assert!(error.message.contains("repeat more than"), "{error}");
}

#[test]
fn a_function_may_have_the_name_of_a_field() {
    let mut files = library();
    files.push(file("definitions.yaml", "status(loan): loan.?status.orValue('new')"));
    assert_eq!(findings(&files), []);
}

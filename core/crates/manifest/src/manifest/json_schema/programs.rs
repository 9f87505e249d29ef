//! The schemas of programs: a list of cases, an object with `cases`, or a single case. Each kind of program has its own
//! sections ([`contract`](crate::program::contract)).

use super::parts::{
    Field, by_name, expression, field, list, name, object, object_or_expression, reference, string_or,
    such_as, text, value, whole, with_one_of,
};
use crate::manifest::for_rows::AT_ONCE_MAX;
use crate::program::dag::{CASES_MAX, STEPS_MAX};
use crate::source::shorthand::TYPES;
use serde_json::{Value, json};

/// A kind of program: the name of its definition, and the fields of its cases.
type Kind = (&'static str, fn() -> Vec<Field>);

/// A work item has one of these fields.
const TARGETS: [&str; 4] = ["command", "effect", "read", "saga"];

const PROGRAMS: [Kind; 7] = [
    ("command", decide),
    ("event", evolve),
    ("upcast", convert),
    ("row", project),
    ("reaction", react),
    ("compensation", compensate),
    ("migration", migrate),
];

/// The definitions of all programs and their parts.
pub(super) fn definitions() -> Vec<(String, Value)> {
    let mut all = Vec::new();
    for (kind, sections) in PROGRAMS {
        let case = || std::iter::once(when()).chain(sections()).collect::<Vec<Field>>();
        let further = || match kind {
            "event" => vec![renamed_from(), upcast()],
            "command" => vec![payload_fields(), other_fields(), refuse_if()],
            _ => Vec::new(),
        };
        let single: Vec<Field> = case().into_iter().chain([steps()]).chain(further()).collect();
        let one = format!("{kind}_case");
        let cases = reference(&format!("{kind}_case"));
        let cases = || json!({ "type": "array", "items": cases, "maxItems": CASES_MAX });
        let several =
            [steps(), field("cases", "required", "the cases, if the program has other fields too", cases())];
        let program = json!({
            "if": { "type": "array" },
            "then": cases(),
            "else": {
                "if": { "required": ["cases"] },
                "then": object("program", several.into_iter().chain(further()).collect()),
                "else": object("case", single),
            },
        });
        all.push((one, object("case", case())));
        all.push((kind.to_owned(), program));
    }
    let parts = [
        ("work", work()),
        ("steps", one_or_several_steps()),
        ("native", native()),
        ("type", type_of_field()),
    ];
    all.extend(parts.map(|(name, schema)| (name.to_owned(), schema)));
    all
}

/// A program of a saga, which can also be native.
pub(super) fn of_saga(kind: &str) -> Value {
    let is_native = json!({ "type": "object", "required": ["native"] });
    json!({ "if": is_native, "then": reference("native"), "else": reference(kind) })
}

fn when() -> Field {
    let condition = such_as(expression(), [json!("state.status == 'open'")]);
    field(
        "when",
        "always",
        "the condition of the case. The first case whose condition holds gives the result",
        condition,
    )
}

fn steps() -> Field {
    let steps = json!({ "type": "object", "additionalProperties": expression(), "maxProperties": STEPS_MAX });
    field("steps", "none", "values that several cases need: names and expressions", steps)
}

fn renamed_from() -> Field {
    let names = json!({ "anyOf": [name(), list(name())] });
    let text = "an earlier name of the event, or a list. Stored events keep their old name";
    field("renamed_from", "none", text, names)
}

fn upcast() -> Field {
    let text = "a program that reads `event` and gives the `payload` of today, for events that were stored in an \
                earlier form";
    field("upcast", "none", text, reference("upcast"))
}

fn payload_fields() -> Field {
    let fields = string_or(text(), json!({ "type": "object", "additionalProperties": reference("type") }));
    let text = "the fields of the payload with their types, or the path of a file in `schemas`. Other payloads are refused";
    field("payload", "any", text, fields)
}

fn type_of_field() -> Value {
    let names = json!({ "anyOf": [{ "enum": TYPES.map(|(name, ..)| name) }, { "pattern": "^schemas/" }] });
    let one = json!({ "type": "array", "items": reference("type"), "minItems": 1, "maxItems": 1 });
    string_or(names, json!({ "if": { "type": "array" }, "then": one, "else": super::application::schema() }))
}

fn other_fields() -> Field {
    let text = "`false` refuses a payload with fields that are not listed";
    field("other_fields", "`true`", text, json!({ "type": "boolean" }))
}

fn refuse_if() -> Field {
    field(
        "refuse_if",
        "none",
        "names of `refusals`. They are checked in this order, before the cases",
        list(text()),
    )
}

/// An entry of `refusals`.
pub(super) fn named_refusal() -> Value {
    let mut case = object("named refusal", vec![when(), refusal()]);
    case["minProperties"] = json!(2);
    case
}

fn convert() -> Vec<Field> {
    vec![field("payload", "", "the payload in its present form", value())]
}

fn item_if() -> Field {
    field("if", "always", "if this condition is false, the item is left out", expression())
}

fn item_for() -> Field {
    let mut each = json!({ "type": "object", "additionalProperties": expression() });
    each["minProperties"] = json!(1);
    each["maxProperties"] = json!(1);
    let text = "a variable and its list: the item is repeated for each value";
    field("for", "none", text, such_as(each, [json!({ "room": "= state.rooms" })]))
}

/// A list whose items are objects, or an expression that gives it.
fn list_or_expression(item: Value) -> Value {
    string_or(json!({ "pattern": "^=" }), list(item))
}

fn decide() -> Vec<Field> {
    let event = object(
        "event",
        vec![
            field("type", "required", "an event of this aggregate", text()),
            field("payload", "none", "what happened, as any JSON", value()),
            item_if(),
            item_for(),
        ],
    );
    let event = string_or(json!({ "pattern": "^=" }), event);

    vec![
        field("events", "", "1 to 16 events: the command is accepted", list_or_expression(event)),
        field("reply", "", "with `events`: what the caller gets, also when it repeats the command", value()),
        refusal(),
        field("erase", "", "`true` erases the aggregate. This cannot be undone", expression()),
    ]
}

fn refusal() -> Field {
    let refusal = object(
        "refusal",
        vec![
            field("code", "required", "the reason, for programs", such_as(text(), [json!("sold_out")])),
            field("message", "required", "the reason, for people", text()),
        ],
    );
    field("refusal", "", "the command is refused", string_or(json!({ "pattern": "^=" }), refusal))
}

fn evolve() -> Vec<Field> {
    vec![
        field("state", "", "the new state", value()),
        field("set", "", "changes fields of the state", object_or_expression()),
    ]
}

fn project() -> Vec<Field> {
    vec![
        field("view", "", "the new row", value()),
        field("set", "", "changes fields of the row", object_or_expression()),
        field("delete", "", "`true` removes the row", expression()),
    ]
}

fn react() -> Vec<Field> {
    let timer = object(
        "timer",
        vec![
            field(
                "name",
                "required",
                "`NAME.fired` is its trigger. Setting a name again moves the timer",
                name(),
            ),
            field(
                "after",
                "",
                "how long to wait from this reaction, such as `90s` or `2h 30m`",
                such_as(text(), [json!("90s"), json!("15m"), json!("2h 30m")]),
            ),
            field(
                "at",
                "",
                "a time instead. A timer whose time has passed fires at once",
                such_as(text(), [json!("= event.payload.pay_until")]),
            ),
            field(
                "grace",
                "`10s`",
                "how long it waits for clients after an outage of NATS, at most `5m`. With `0s`, it does not wait",
                such_as(text(), [json!("0s"), json!("30s")]),
            ),
            item_if(),
        ],
    );
    let timers = list(with_one_of(timer, &["after", "at"]));

    vec![
        field("state", "", "the new state of the instance", value()),
        field("set", "", "changes fields of the state", object_or_expression()),
        work_items(),
        field("timers", "", "at most 16 timers to set", timers),
        field("cancel", "", "names of timers to cancel", list(name())),
        field("complete", "", "`true`: the instance has finished", expression()),
        field("compensate", "", "`true`: undo what was done, last step first", expression()),
        field(
            "result",
            "",
            "with `complete` or `compensate`: what its parent or a waiting caller gets",
            value(),
        ),
    ]
}

fn migrate() -> Vec<Field> {
    let mut sections = react();
    sections.retain(|section| ["state", "set", "timers", "cancel"].contains(&section.name));
    sections
}

fn compensate() -> Vec<Field> {
    vec![work_items()]
}

fn work_items() -> Field {
    field("work", "", "a step to request, or a list of at most 1,000", reference("steps"))
}

fn one_or_several_steps() -> Value {
    json!({ "if": { "type": "array" }, "then": list(reference("work")), "else": reference("work") })
}

fn work() -> Value {
    let command = object(
        "command of a work item",
        vec![
            field("aggregate", "required", "the type of the aggregate", name()),
            field("id", "required", "the id of the aggregate", value()),
            field("name", "required", "the command", name()),
            field("payload", "none", "what comes with it, as any JSON", value()),
        ],
    );
    let effect = object(
        "effect of a work item",
        vec![
            field("name", "required", "the effect", name()),
            field("payload", "none", "what comes with it, as any JSON", value()),
        ],
    );

    let item = "the value that the outcome and the compensation of a repeated step read as `event.item`";
    let item = field("item", "the value of the variable in `for`", item, value());
    let read = read_field(vec![field("id", "required", "the id of the aggregate or the row", value())]);
    let saga = saga_field(vec![
        field("id", "a new one", "the id of its instance", value()),
        field("payload", "none", "what comes with it, as any JSON", value()),
    ]);
    let fields = vec![
        work_name("the name of its target"),
        command_field(command).or_string(),
        effect_field(effect).or_string(),
        read,
        saga.or_string(),
        field("id", "", "the id of the aggregate or of the child, beside a target that is a string", value()),
        field("payload", "none", "what comes with it, as any JSON", value()),
        field(
            "undo",
            "none",
            "the step or the steps that compensate it. They read the state at that time",
            reference("steps"),
        ),
        item_if(),
        item_for(),
        item,
        for_rows(),
        at_once(),
    ];

    let mut work = with_one_of(object("work item", fields), &TARGETS);
    work["dependencies"] = json!({
        "read": ["name"],
        "command": { "if": { "patternProperties": { "^command$": { "type": "string" } } }, "then": { "required": ["id"] } },
    });
    work
}

pub(super) fn for_rows() -> Field {
    let query = object(
        "query of for_rows",
        vec![
            field("view", "required", "the view whose rows are read", name()),
            field(
                "filter",
                "all rows",
                "the filter of a query. `$name` stands for a value of `with`",
                text(),
            ),
            field("with", "none", "the values for the filter, by name", json!({ "type": "object" })),
        ],
    );
    let one =
        json!({ "type": "object", "minProperties": 1, "maxProperties": 1, "additionalProperties": query });
    field("for_rows", "", "a variable and its query: `command` is sent for each row", one)
}

pub(super) fn at_once() -> Field {
    field("at_once", "100", "with `for_rows`: the most commands without a response", whole(1, AT_ONCE_MAX))
}

/// `further` are the fields that a declaration does not have.
fn read_field(further: Vec<Field>) -> Field {
    let sources = [
        field("aggregate", "", "the type of the aggregate whose state is read", name()),
        field("view", "", "the view whose row is read, instead of an aggregate", name()),
    ];
    let read = object("read of a work item", sources.into_iter().chain(further).collect());
    field(
        "read",
        "",
        "reads a state or a row, and stores no event",
        with_one_of(read, &["aggregate", "view"]),
    )
}

/// `further` are the fields that a declaration does not have.
fn saga_field(further: Vec<Field>) -> Field {
    let saga = field("name", "required", "a saga that starts on `parent.started`", name());
    let saga = object("child saga of a work item", std::iter::once(saga).chain(further).collect());
    field("saga", "", "starts a child saga, and waits for its end", saga)
}

fn work_name(default: &str) -> Field {
    let text = "the name of the step, for its triggers. It must not be the name of an aggregate";
    field("name", default, text, name())
}

fn command_field(command: Value) -> Field {
    field("command", "", "a command to an aggregate, such as `order.confirm`", command)
}

fn effect_field(effect: Value) -> Field {
    field("effect", "", "a call to a service, instead of a command", effect)
}

/// A program in Rust. It declares what it may do, without ids and payloads.
fn native() -> Value {
    let command = object(
        "command of a work item",
        vec![
            field("aggregate", "required", "the type of the aggregate", name()),
            field("name", "required", "the command", name()),
        ],
    );
    let effect = object("effect of a work item", vec![field("name", "required", "the effect", name())]);
    let fields = vec![
        work_name("required"),
        command_field(command),
        effect_field(effect),
        read_field(Vec::new()),
        saga_field(Vec::new()),
    ];
    let item = object("work item", fields);
    let native = such_as(text(), [json!("fulfil.placed@1")]);

    object(
        "native program",
        vec![
            field("native", "required", "the name of a program in Rust that the binary has", native),
            field(
                "asks",
                "none",
                "all steps that it may request, in their long form",
                list(with_one_of(item, &TARGETS)),
            ),
            field("sets", "none", "all timers that it may set", list(name())),
        ],
    )
}

/// Programs by name.
pub(super) fn programs(kind: &str) -> Value {
    by_name(reference(kind))
}

//! The schemas of programs: a list of cases, an object with `cases`, or a single case. Each kind of program has its own
//! sections ([`contract`](crate::program::contract)).

use super::parts::{
    Field, by_name, expression, field, list, name, object, object_or_expression, reference, such_as, text,
    value, whole, with_one_of,
};
use crate::manifest::for_rows::AT_ONCE_MAX;
use crate::program::dag::{CASES_MAX, STEPS_MAX};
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
        // Only an event can have earlier names and forms.
        let earlier = || if kind == "event" { vec![renamed_from(), upcast()] } else { Vec::new() };
        let single: Vec<Field> = case().into_iter().chain([steps()]).chain(earlier()).collect();
        let one = format!("{kind}_case");
        let cases = reference(&format!("{kind}_case"));
        let cases = || json!({ "type": "array", "items": cases, "maxItems": CASES_MAX });
        let several = [steps(), field("cases", "required", "the cases, if there are `steps` too", cases())];
        let program = json!({
            "if": { "type": "array" },
            "then": cases(),
            "else": {
                "if": { "required": ["cases"] },
                "then": object("program", several.into_iter().chain(earlier()).collect()),
                "else": object("case", single),
            },
        });
        all.push((one, object("case", case())));
        all.push((kind.to_owned(), program));
    }
    all.extend([("work".to_owned(), work()), ("native".to_owned(), native())]);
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
    json!({
        "if": { "type": "string" },
        "then": { "pattern": "^=" },
        "else": list(item),
    })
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
    let event = json!({ "if": { "type": "string" }, "then": { "pattern": "^=" }, "else": event });

    let refusal = object(
        "refusal",
        vec![
            field("code", "required", "the reason, for programs", such_as(text(), [json!("sold_out")])),
            field("message", "required", "the reason, for people", text()),
        ],
    );
    let refusal = json!({ "if": { "type": "string" }, "then": { "pattern": "^=" }, "else": refusal });

    vec![
        field("events", "", "1 to 16 events: the command is accepted", list_or_expression(event)),
        field("reply", "", "with `events`: what the caller gets, also when it repeats the command", value()),
        field("refusal", "", "the command is refused", refusal),
        field("erase", "", "`true` erases the aggregate. This cannot be undone", expression()),
    ]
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
    field("work", "", "at most 1,000 steps to request", list(reference("work")))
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
        work_name(),
        command_field(command),
        effect_field(effect),
        read,
        saga,
        item_if(),
        item_for(),
        item,
        for_rows(),
        at_once(),
    ];
    with_one_of(object("work item", fields), &TARGETS)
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

fn work_name() -> Field {
    let text = "the name of the step, for its triggers. It must not be the name of an aggregate";
    field("name", "required", text, name())
}

fn command_field(command: Value) -> Field {
    field("command", "", "a command to an aggregate", command)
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
        work_name(),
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
            field("asks", "none", "all steps that it may request", list(with_one_of(item, &TARGETS))),
            field("sets", "none", "all timers that it may set", list(name())),
        ],
    )
}

/// Programs by name.
pub(super) fn programs(kind: &str) -> Value {
    by_name(reference(kind))
}

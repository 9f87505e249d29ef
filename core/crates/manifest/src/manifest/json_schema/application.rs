//! The schemas of `app.yaml`, `definitions.yaml`, aggregates, projections and sagas.

use super::parts::{
    Field, by_name, by_trigger, by_type_or_event, choice, expression, field, list, name, object, reference,
    such_as, text, value,
};
use super::programs;
use crate::access::AdminVerb;
use serde_json::{Value, json};

pub(super) fn app() -> Value {
    let service = object(
        "dev service",
        vec![
            field("name", "required", "the name of the service, for messages", text()),
            field(
                "command",
                "required",
                "the program and its arguments. `CLOUDLYSIS_URL` has the address of the gateway",
                list(text()),
            ),
            field(
                "ready",
                "none",
                "a URL that returns 200 when the service is ready. A worker needs none",
                text(),
            ),
        ],
    );
    let services = "programs that `cloudlysis dev --services` starts";
    let dev = object("dev section", vec![field("services", "none", services, list(service))]);

    let vars = json!({ "type": "object", "additionalProperties": { "type": "string" } });
    let egress =
        such_as(text(), [json!("payments.internal:443"), json!("public:https"), json!("nats:payments.>")]);
    let renamed = "its name before, if you rename it";
    let values = "values for `${var:NAME}` in any manifest. `--var NAME=VALUE` or `CLOUDLYSIS_VARS__NAME` replace \
                  them when a node starts";
    let targets = "where effects may call: `host:port`, `public:https` or `public:http` for all public addresses, or `nats:SUBJECT` with wildcards";

    object(
        "application",
        vec![
            field("app", "required", "the name. Streams and data directories belong to it", name()),
            field("renamed_from", "none", renamed, name()),
            field(
                "types",
                "`inferred`",
                "with `strict`, each value that is stored or compared needs a known type",
                choice(&["strict", "inferred"]),
            ),
            field("vars", "none", values, vars),
            field("egress", "nothing", targets, list(egress)),
            field("dev", "none", "settings for `cloudlysis dev`", dev),
        ],
    )
}

/// Constants and functions, by name. Their values are not restricted.
pub(super) fn definitions() -> Value {
    json!({
        "type": "object",
        "title": "definitions",
        "description": "Constants and functions for the expressions of all manifests.",
        "propertyNames": { "pattern": r"^[A-Za-z_][A-Za-z0-9_]*\s*(\(.*\))?$" },
        "additionalProperties": value(),
    })
}

pub(super) fn define() -> Field {
    let text = "constants and functions for this file only, as in `definitions.yaml`";
    field("define", "none", text, json!({ "type": "object", "additionalProperties": value() }))
}

/// A JSON Schema, or the path of a file that has one.
pub(super) fn schema() -> Value {
    json!({ "type": ["object", "string", "boolean"] })
}

/// The section `schemas`.
pub(super) fn schemas(text: &str, fields: Vec<Field>) -> Field {
    field("schemas", "none", text, object("list of schemas", fields))
}

pub(super) fn aggregate() -> Value {
    let events = "the same for the payloads of events. Other payloads are an error of the program";
    let commands = "JSON Schema (2020-12) of the payload, or the path of a file in `schemas`. Other payloads are \
                    refused";
    let state = "the same for the state after each command. Another state is an error of the program";
    let declared = vec![
        field("commands", "none", commands, by_name(schema())),
        field("events", "none", events, by_name(schema())),
        field("state", "none", state, schema()),
    ];

    let decide = "a program that reads `state` and `command`, and gives `events`, a `refusal` or `erase`";
    let evolve = "a program that reads `state` and `event`, and changes the state";
    let personal = "the fields of payloads that contain personal data";
    let retention = object(
        "retention",
        vec![
            field("after", "required", "the events with which the aggregate finishes", list(name())),
            field("keep", "required", "the time after the last of them", such_as(text(), [json!("30d")])),
            field("command", "required", "the command that is sent then. It must have `erase`", name()),
        ],
    );
    object(
        "aggregate",
        vec![
            field("aggregate", "required", "the type", name()),
            field("initial_state", "required", "the state before the first event", value()),
            field("commands", "required", decide, programs::programs("command")),
            field(
                "refusals",
                "none",
                "a case with `when` and `refusal` that several commands share",
                json!({ "type": "object", "additionalProperties": programs::named_refusal() }),
            ),
            field("events", "required", evolve, programs::programs("event")),
            schemas("schemas of payloads and of the state", declared),
            field(
                "unique",
                "none",
                "an expression of `state`: a string that no other aggregate of this type and tenant may have, or `null`",
                by_name(expression()),
            ),
            field("personal", "none", personal, list(text())),
            field("retention", "for ever", "when a finished aggregate is erased", retention),
            define(),
        ],
    )
}

pub(super) fn projection() -> Value {
    let project =
        "a program that reads `view` (the row, `null` if there is none) and `event`, and changes the row";
    let row = such_as(expression(), [json!("event.aggregate_id")]);
    let source = object(
        "source of a projection",
        vec![
            field(
                "for_each",
                "",
                "a list, from `event`. `view_id` and `project` run for each `item` of it",
                such_as(expression(), [json!("[1, 2]")]),
            ),
            field("view_id", "the common one", "the row for this event", row.clone()),
            field("project", "required", project, reference("row")),
        ],
    );
    let is_source = ["project", "view_id", "for_each"].map(|name| json!({ "required": [name] }));
    let source =
        json!({ "if": { "type": "object", "anyOf": is_source }, "then": source, "else": reference("row") });

    object(
        "projection",
        vec![
            field("projection", "required", "the name of the view", name()),
            field("view_id", "", "which row an event changes, from `event`. `null`: none", row),
            field(
                "on",
                "required",
                "how an event changes the view: a program, or an object with `project`",
                by_trigger(source),
            ),
            field(
                "indexes",
                "",
                "for each name, the fields by which queries can sort and search. The last one can be `\"words(title, text)\"`",
                by_name(such_as(list(such_as(text(), [json!("seq")])), [json!(["seq"])])),
            ),
            field(
                "references",
                "",
                "for a field with the id of a row, the view of that row. Queries can `include` it",
                by_name(name()),
            ),
            field("expires", "", "the field with the time at which a row expires", text()),
            field(
                "promote",
                "`auto`",
                "`manual`: a new version serves queries only after `view promote`",
                choice(&["auto", "manual"]),
            ),
            field(
                "on_erasure",
                "`rebuild`",
                "`keep`: the view is not built again after an erasure, so its replicas may differ",
                choice(&["rebuild", "keep"]),
            ),
            schemas(
                "the schema of a row",
                vec![field(
                    "row",
                    "none",
                    "JSON Schema of a row. Another row is an error of the program",
                    schema(),
                )],
            ),
            define(),
        ],
    )
}

pub(super) fn saga() -> Value {
    let correlate =
        "the id of the instance that an event belongs to. `null`: none. A rule for `AGGREGATE.EVENT` wins";
    let id = such_as(expression(), [json!("event.aggregate_id")]);
    let starts = "events that begin an instance. They must be in `correlate`. `schedule.NAME` and `parent.started` need no `correlate`";
    let searchable = "fields of the state by which operators can find instances, such as `address.country`";
    let undo = "instead of `undo`: a program that gives the `work` which undoes this step. A step with neither is not undone";

    object(
        "saga",
        vec![
            field("saga", "required", "the name", name()),
            field("correlate", "none", correlate, by_type_or_event(id)),
            field("starts_on", "required", starts, list(text())),
            field(
                "runs",
                "`one`",
                "`many`: each start event begins a run of its own. `one`: a finished instance ignores it",
                choice(&["one", "many"]),
            ),
            field(
                "on_event",
                "required",
                "a program that reads `state` and `event`, and says what to do",
                by_trigger(programs::of_saga("reaction")),
            ),
            field("compensation", "none", undo, by_name(programs::of_saga("compensation"))),
            field(
                "migrate",
                "none",
                "a program that reads the `state` of an instance that is migrated to this definition, and sets the state and the timers that it needs",
                reference("migration"),
            ),
            field(
                "auto_migrate",
                "`false`",
                "`true`: open instances are migrated without an operator",
                json!({ "type": "boolean" }),
            ),
            field("searchable", "none", searchable, list(text())),
            schemas_of_saga(),
            define(),
        ],
    )
}

fn schemas_of_saga() -> Field {
    let state = "JSON Schema of the state. Another state is an error of the program";
    let signals = "JSON Schema of the payload of a signal. Other payloads are refused";
    schemas(
        "schemas of the state and of signals",
        vec![field("state", "none", state, schema()), field("signals", "none", signals, by_name(schema()))],
    )
}

pub(super) fn role() -> Value {
    let rule = object(
        "rule",
        vec![field(
            "when",
            "none",
            "a condition that reads `payload`, `id`, `tenant`, `caller` and `claims`",
            expression(),
        )],
    );
    let rules = json!({ "type": "object", "additionalProperties": rule });

    let view = object(
        "rule for a view",
        vec![
            field(
                "rows",
                "none",
                "the condition for visible rows. It reads `row`, `id`, `tenant`, `caller` and `claims`",
                expression(),
            ),
            field(
                "hide",
                "none",
                "fields that are left out, such as `margin` or `customer.email`. `lines.price` covers every item of the list `lines`",
                list(text()),
            ),
            field(
                "list",
                "`true`",
                "`false`: rows can only be read by their ids, and included",
                json!({ "type": "boolean" }),
            ),
        ],
    );

    let verbs: Vec<&str> = AdminVerb::words().collect();
    object(
        "role",
        vec![
            field("role", "required", "the name", name()),
            field(
                "commands",
                "none",
                "a command that the role may send. `AGGREGATE.*`: all commands without a rule of their own",
                rules.clone(),
            ),
            field(
                "signals",
                "none",
                "a signal that the role may send. `SAGA.*`: all signals without a rule of their own",
                rules,
            ),
            field("views", "none", "a view that the role may query", by_name(view)),
            field("jobs", "none", "the effects whose jobs the role may take", list(name())),
            field(
                "results",
                "none",
                "the sagas whose results a caller may read, for its own commands",
                list(name()),
            ),
            field("admin", "none", "operator verbs, or groups of them", list(choice(&verbs))),
            define(),
        ],
    )
}

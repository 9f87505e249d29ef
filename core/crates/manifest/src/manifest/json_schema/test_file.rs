//! The schema of tests: `tests/*.yaml`, for `cloudlysis test`.

use super::parts::{
    Field, alias, by_name, choice, field, list, name, object, such_as, text, value, whole, with_one_of,
};
use serde_json::{Value, json};

/// The fields of which a step has exactly one.
const ACTIONS: [&str; 10] =
    ["command", "event", "signal", "webhook", "schedule", "migrate", "respond", "answer", "wait", "until"];

pub(super) fn tests() -> Value {
    let steps = with_one_of(object("step", step()), &ACTIONS);
    let given = with_one_of(object("event or command", target()), &["command", "event"]);
    let services = "how services respond, by effect. A list has one response for each call";
    let fields = vec![
        field("test", "required", "what the test shows", text()),
        field("tenant", "the default tenant", "whose commands these are", text()),
        field("at", "2026-01-01T12:00:00Z", "when the test begins", text()),
        field("given", "none", "what happened before: events and commands", list(given)),
        field("effects", "none", services, responses()),
        field(
            "steps",
            "none",
            "what the test does. A test with one step can have its fields instead",
            list(steps),
        ),
    ];
    list(object("test", fields.into_iter().chain(step()).chain(super::simulation::saved_world()).collect()))
}

/// A command or an event.
fn target() -> Vec<Field> {
    let named = |example: &str| such_as(text(), [json!(example)]);
    vec![
        field("command", "", "sends a command: `AGGREGATE.NAME`", named("order.place")),
        field("event", "", "appends an event: `AGGREGATE.NAME`", named("order.order_placed")),
        field("id", "", "the id of the aggregate or of the saga instance", text()),
        field("caller", "none", "who sends the `command`, such as `staff:anna`", text()),
        acts_as(),
        field(
            "payload",
            "none",
            "what comes with it, as any JSON. Strings are not evaluated as expressions",
            value(),
        ),
    ]
}

fn step() -> Vec<Field> {
    let mut fields = target();
    fields.extend([
        field("signal", "", "sends a signal to a saga instance: `SAGA.NAME`", text()),
        field("webhook", "", "delivers this webhook, as if its signature were valid", name()),
        field("body", "none", "the body of the `webhook`", value()),
        field("headers", "none", "the headers of the `webhook`", json!({ "type": "object" })),
        field("schedule", "", "fires one occurrence of this schedule", name()),
        field("migrate", "", "migrates an open instance of an earlier definition of this saga", name()),
        field("state", "none", "the state that the instance has before `migrate`", value()),
        alias("answer", "respond", responses()),
        field(
            "respond",
            "",
            "like `effects`, from now on. Calls in flight get their responses first",
            responses(),
        ),
        field("wait", "", "lets this much time pass", such_as(text(), [json!("15m")])),
        field("until", "", "lets time pass until then", such_as(text(), [json!("2026-06-01T10:00:00Z")])),
        field("then", "nothing", "what is expected after the step. Other things are not compared", then()),
    ]);
    fields
}

fn responses() -> Value {
    let response = || {
        let response = object(
            "response",
            vec![
                field("succeeded", "", "the effect is done, with this body", value()),
                field(
                    "body_lost",
                    "`false`",
                    "with `status`: the body is too large, or is not text",
                    json!({ "type": "boolean" }),
                ),
                field("failed", "", "the effect is refused, with this body", value()),
                field("status", "", "the status of the response", whole(100, 599)),
                field("body", "none", "the body of a response with `status`", value()),
            ],
        );
        with_one_of(response, &["succeeded", "failed", "status"])
    };
    by_name(json!({ "if": { "type": "array" }, "then": { "items": response() }, "else": response() }))
}

/// The field `then` of a step: what the test expects.
fn then() -> Value {
    let by_id = || json!({ "type": "object", "additionalProperties": value() });

    let statuses = choice(&["running", "compensating", "completed", "compensated", "killed"]);
    let mut instance = object(
        "saga instance",
        vec![
            field("status", "", "how far it is, as `saga show` prints it", statuses),
            field("state", "", "its state", value()),
            field("result", "", "its result", value()),
        ],
    );
    instance["type"] = json!(["object", "null"]);

    let mut refusal = object(
        "refusal",
        vec![field("code", "", "its code", text()), field("message", "", "its message", text())],
    );
    refusal["type"] = json!(["object", "null"]);

    let event = object(
        "event",
        vec![
            field("event", "required", "`AGGREGATE.NAME`", text()),
            field("id", "", "the id of the aggregate", text()),
            field("payload", "", "fields of its payload", value()),
        ],
    );
    let causes = json!({ "type": ["integer", "array"], "items": text(), "minimum": 0 });
    let instances = json!({ "type": "object", "additionalProperties": instance });

    object(
        "`then`",
        vec![
            field(
                "denied",
                "",
                "the roles in `as` do not allow the command or signal",
                json!({ "type": "boolean" }),
            ),
            field("refusal", "", "the command or signal is refused", refusal),
            field("reply", "", "the reply of the command", value()),
            field("events", "", "all new events, in order", list(event)),
            field("state", "", "`AGGREGATE/ID`: the state of the aggregate", by_id()),
            field("views", "", "`VIEW/ID`: the row, or `null`", by_id()),
            field("queries", "", "queries, each with its result", list(query())),
            field("sagas", "", "`SAGA/ID`: the instance, or `null`", instances),
            field("work", "", "what sagas requested, in order", list(work())),
            field("requests", "", "the requests to services, in order", list(request())),
            field("timers", "", "the names of the pending timers, in order of time", list(name())),
            field("dead_letters", "", "how many keys were blocked, or a part of each cause", causes),
            field("parked", "", "the effects that only an operator can continue", list(name())),
            alias("manual_action", "parked", list(name())),
        ],
    )
}

fn work() -> Value {
    object(
        "work item",
        vec![
            field("saga", "", "`SAGA/ID`", text()),
            field("name", "", "the name of the step", name()),
            field("command", "", "`AGGREGATE.NAME`", text()),
            field("id", "", "the id of the aggregate", text()),
            field("effect", "", "the name of the effect", name()),
            field("read", "", "the aggregate type or the view that is read", name()),
            field("child", "", "the name of the child saga", name()),
            field("payload", "", "fields of its payload", value()),
        ],
    )
}

fn request() -> Value {
    object(
        "request",
        vec![
            field("effect", "", "the name of the effect", name()),
            field("method", "", "the method", text()),
            field("url", "", "the URL", text()),
            field("subject", "", "the subject of a NATS service", text()),
            field("headers", "", "headers, by name", json!({ "type": "object" })),
            field("body", "", "fields of the body", value()),
            field("attempts", "", "how often it was sent", whole(1, u64::from(u32::MAX))),
        ],
    )
}

fn acts_as() -> Field {
    let roles = || json!({ "anyOf": [list(name()), name()] });
    let caller = vec![
        field("roles", "", "its roles", roles()),
        alias("role", "roles", roles()),
        field("user", "`someone`", "its id, or its whole name, such as `staff:anna` or `key:ci`", text()),
        alias("id", "user", text()),
        field("name", "", "replaces `caller.name` in rules", text()),
        field("claims", "", "the claims of its token", json!({ "type": "object" })),
    ];
    field(
        "as",
        "",
        "the caller. Without it, no rule applies",
        with_one_of(object("caller", caller), &["roles", "role"]),
    )
}

pub(super) fn query_arguments() -> Vec<Field> {
    let mut fields = vec![field("view", "required", "the view", name())];
    let arguments = ["filter", "sort", "fields", "include", "group", "totals", "time_zone"];
    fields.extend(arguments.map(|name| field(name, "", "the argument of a query", text())));
    fields.extend([field("limit", "", "the most rows or groups", whole(1, 1_000)), acts_as()]);
    fields
}

fn query() -> Value {
    let mut fields = query_arguments();
    fields.extend([
        field("ids", "", "the ids of all rows, in order", list(text())),
        field("rows", "", "all rows, in order: `id`, `row`, `included`", list(value())),
        field("groups", "", "all groups, in order: `key`, `totals`", list(value())),
        field("denied", "", "the role does not allow the query", json!({ "type": "boolean" })),
    ]);
    object("query", fields)
}

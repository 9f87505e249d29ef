//! The schema of `simulation/*.yaml`, and of the worlds that are saved as tests.

use super::parts::{
    Field, alias, by_name, choice, expression, field, list, name, object, reference, text, value, whole,
    with_one_of,
};
use super::test_file::query_arguments;
use serde_json::{Value, json};

const CALL_FAULTS: [&str; 16] = [
    "lost",
    "response_lost",
    "slow",
    "response_late",
    "refused",
    "unavailable",
    "error_after_work",
    "rate_limited",
    "conflict",
    "runner_crash",
    "webhook_early",
    "webhook_late",
    "webhook_twice",
    "webhook_never",
    // Earlier names.
    "answer_lost",
    "answer_late",
];

pub(super) fn simulation() -> Value {
    let each = |schema: Value| json!({ "type": "object", "additionalProperties": schema });
    let rules = || json!({ "anyOf": [expression(), list(expression()), each(expression())] });

    let allow = vec![
        field("waiting", "none", "sagas whose instances may wait forever", list(name())),
        field(
            "ignored_starts",
            "none",
            "sagas whose finished instances may ignore start events",
            list(name()),
        ),
        field("not_undone", "none", "effects that need no compensation", list(name())),
        field("repeated", "none", "effects that may be carried out twice", list(name())),
        field(
            "kept",
            "none",
            "aggregates, views and sagas that may keep personal data after its erasure",
            list(name()),
        ),
    ];
    let limits = vec![
        field("outage", "`2h`, and 8 days for outages that outlast timers", "the longest fault", text()),
        field(
            "occurrences",
            "2",
            "how often a schedule fires at the beginning, and at the end",
            whole(1, 10_000),
        ),
        field("timers", "100", "how many timers of each instance a world waits for", whole(1, 10_000)),
    ];
    let mistake = vec![
        field("file", "required", "the manifest", text()),
        field("replace", "required", "a string that it contains once", text()),
        field("with", "required", "the wrong string", text()),
    ];

    object(
        "simulation",
        vec![
            field("simulation", "required", "the name", name()),
            field("tenants", "", "each of them has all clients, and its own data", list(text())),
            field("at", "2026-01-01T12:00:00Z", "when each world begins", text()),
            field(
                "given",
                "none",
                "requests that are sent first, without faults",
                list(request("request", Vec::new())),
            ),
            field(
                "clients",
                "generated from the schemas",
                "what is sent, and how often",
                list(reference("client")),
            ),
            field("services", "", "how the service of each effect behaves", by_name(service())),
            field(
                "queries",
                "none",
                "named queries for `eventually`",
                each(object("named query", query_arguments())),
            ),
            field("values", "none", "named expressions for the rules", each(expression())),
            field("always", "none", "rules that must hold after every change", rules()),
            field("eventually", "none", "rules that must hold at the end", rules()),
            field("allow", "none", "exceptions from the built-in checks", object("`allow`", allow)),
            field("limits", "", "how long faults and worlds last", object("`limits`", limits)),
            field("mistakes", "none", "mistakes for `--plant`", each(object("mistake", mistake))),
            field("define", "none", "constants and functions for this file only", each(value())),
        ],
    )
}

/// An object with these fields, and with those of a command, a signal or an event.
fn request(title: &str, mut fields: Vec<Field>) -> Value {
    fields.extend([
        field("command", "", "`AGGREGATE.NAME`", text()),
        field("signal", "", "`SAGA.NAME`", text()),
        field("event", "", "`AGGREGATE.NAME`, for an aggregate without commands", text()),
        field("id", "", "the id of the aggregate or of the saga instance", text()),
        field("payload", "", "what comes with it, as any JSON", value()),
        field("caller", "none", "who sends a command or an event, such as `key:anna`", text()),
    ]);
    with_one_of(object(title, fields), &["command", "signal", "event"])
}

fn service() -> Value {
    object(
        "service",
        vec![
            field(
                "response",
                "",
                "a program that gives `succeeded`, `failed`, or `status` and `body`",
                value(),
            ),
            alias("answer", "response", value()),
            field(
                "callback",
                "none",
                "a program that gives the `webhook` and the `body` that follow a success, and `headers` and `after`",
                value(),
            ),
            field("refusal", "", "the body of the fault `refused`", value()),
            field(
                "keys",
                "",
                "idempotency keys are `remembered`, `ignored`, or known for a duration",
                text(),
            ),
            field("latency", "`10ms`", "how long a call takes without faults", text()),
            field("faults", "all", "the faults that it can have", list(choice(&CALL_FAULTS))),
            field("never", "none", "the faults that it cannot have", list(choice(&CALL_FAULTS))),
        ],
    )
}

/// The schemas that refer to themselves.
pub(super) fn definitions() -> [(String, Value); 2] {
    let after = || field("after", "`0s`", "the delay", text());
    let then = |item| field("then", "none", "what follows if it is accepted", list(reference(item)));

    let client = vec![
        field(
            "choose",
            "none",
            "random variables: lists of values, or `min` and `max`",
            json!({ "type": "object" }),
        ),
        field("times", "1", "the most requests in a world, for each tenant", whole(1, 2_000)),
        field(
            "chance",
            "1",
            "the probability that any is sent",
            json!({ "type": "number", "minimum": 0, "maximum": 1 }),
        ),
        field("within", "`1s`", "the longest random delay, in addition to `after`", text()),
        after(),
        then("client"),
    ];

    let saved =
        vec![field("tenant", "the default tenant", "who sends it", text()), after(), then("saved_request")];
    [
        ("client".to_owned(), request("client", client)),
        ("saved_request".to_owned(), request("request", saved)),
    ]
}

/// The fields of a test that `simulate --save` writes.
pub(super) fn saved_world() -> [Field; 3] {
    let fault = vec![
        field("fault", "required", "what goes wrong", name()),
        field("for", "", "how long it lasts", text()),
        field("at", "", "for a node or the broker: the time since the beginning", text()),
        field("node", "", "which node", choice(&["aggregate", "projection", "runner"])),
        field("request", "", "`SAGA/ID/STEP` or `AGGREGATE/ID/COMMAND`", text()),
        field("attempt", "1", "which attempt of the request", whole(1, 1_000_000)),
        field("tenant", "the default tenant", "the tenant of the request", text()),
    ];
    [
        field("simulation", "", "instead of steps: runs one world of this simulation", name()),
        field("requests", "none", "what clients send in that world", list(reference("saved_request"))),
        field("faults", "none", "what goes wrong in that world", list(object("fault", fault))),
    ]
}

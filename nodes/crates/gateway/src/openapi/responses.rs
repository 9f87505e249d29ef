//! The parameters, answers and errors that several operations share.

use super::names::component;
use cloudlysis_backends::projection::WAIT_MS_MAX;
use cloudlysis_core::CollectTree;
use cloudlysis_core::query::COUNT_MAX;
use cloudlysis_process::context::TENANT_HEADER;
use serde_json::{Map, Value, json};

/// The errors of the gateway: the name of the component, what it means, and the codes.
const PROBLEMS: [(&str, &str, &[&str]); 8] = [
    ("invalid_request", "The request is invalid: `detail` names the field.", &["invalid_…"]),
    ("tenant_erased", "The tenant was erased.", &["tenant_erased"]),
    (
        "precondition_failed",
        "The aggregate is at another version. The command was not carried out.",
        &["precondition_failed"],
    ),
    ("too_large", "The payload is too large.", &["payload_too_large"]),
    ("unreadable", "An operator must repair the aggregate.", &["aggregate_unreadable"]),
    ("busy", "Nothing was carried out. Send the request again, with the same idempotency key.", &["busy"]),
    (
        "outcome_unknown",
        "The request may have been carried out. Send it again, with the same idempotency key.",
        &["outcome_unknown"],
    ),
    (
        "unavailable",
        "The view cannot be read now. Send the query again.",
        &["view_incomplete", "projection_unavailable", "query_timeout", "view_behind"],
    ),
];

fn reference(kind: &str, name: &str) -> Value {
    json!({ "$ref": format!("#/components/{kind}/{name}") })
}

/// A schema among the components.
pub(super) fn schema(name: &str) -> Value {
    reference("schemas", name)
}

/// A parameter of [`parameters`].
pub(super) fn parameter(name: &str) -> Value {
    reference("parameters", name)
}

/// An error of [`PROBLEMS`].
pub(super) fn known_problem(name: &str) -> Value {
    reference("responses", &component(&[name]))
}

/// An error with these codes.
pub(super) fn problem<'c>(meaning: &str, codes: impl IntoIterator<Item = &'c str>) -> Value {
    let codes: Vec<String> = codes.into_iter().map(|code| format!("`{code}`")).collect();
    json!({
        "description": format!("{meaning} Codes: {}.", codes.join(", ")),
        "content": { "application/problem+json": { "schema": schema("Problem") } },
    })
}

/// A header of a response.
pub(super) fn header(description: &str) -> Value {
    json!({ "description": description, "schema": { "type": "string" } })
}

/// The shared error responses, by the names of their components.
pub(super) fn problems() -> Value {
    let mut problems = Map::new();
    for (name, meaning, codes) in PROBLEMS {
        let mut response = problem(meaning, codes.iter().copied());
        match name {
            "precondition_failed" => {
                response["headers"] = json!({ "ETag": header("The current version of the aggregate.") });
            }
            "busy" | "outcome_unknown" | "unavailable" => {
                let after = json!({ "description": "Seconds to wait.", "schema": { "type": "integer" } });
                response["headers"] = json!({ "Retry-After": after });
            }
            _ => {}
        }
        problems.insert(component(&[name]), response);
    }
    Value::Object(problems)
}

pub(super) fn parameters() -> Value {
    let header = |name: &str, description: &str| {
        let schema = json!({ "type": "string" });
        json!({ "name": name, "in": "header", "description": description, "schema": schema })
    };
    let query = |name: &str, kind: &str, description: &str| {
        let schema = json!({ "type": kind });
        json!({ "name": name, "in": "query", "description": description, "schema": schema })
    };
    let number = |name: &str, maximum: u64, description: &str| {
        let mut parameter = query(name, "integer", description);
        parameter["schema"] = json!({ "type": "integer", "minimum": 0, "maximum": maximum });
        parameter
    };

    json!({
        "Filter": query("filter", "string", "A condition, such as `status == 'paid' && cents > 1000`."),
        "Sort": query("sort", "string", "The order, such as `status,-cents`. It needs an index."),
        "Fields": query("fields", "string", "Return only these fields, such as `status,cents`."),
        "Count": number("count", COUNT_MAX as u64, "Count the rows of all pages, up to this number."),
        "Explain": query("explain", "boolean", "Show the index, and how many rows were read."),
        "Include": query("include", "string", "Add the rows that references name, such as `client.name,freelancer`."),
        "Group": query("group", "string", "Return totals by these keys, such as `status,month(paid_at)`."),
        "Totals": query("totals", "string", "Return these totals, such as `count(),sum(cents),avg(cents,2)`."),
        "TimeZone": query("time_zone", "string", "The time zone of the periods in `group`. The default is UTC."),
        "Complete": query("complete", "boolean", "Fail if the view lacks an event. The default is true for totals and CSV."),
        "AtLeast": query("at_least", "string", "Wait until the view has this `position` of a command."),
        "WaitMs": number("wait_ms", WAIT_MS_MAX.into(),  "How long to wait for `at_least`."),
        "Stale": {
            "name": "stale",
            "in": "query",
            "description": "`ok` returns rows also if the view lacks `at_least`.",
            "schema": { "type": "string", "enum": ["ok"] },
        },
        "Id": {
            "name": "id",
            "in": "path",
            "required": true,
            "description": "At most 128 characters, without control characters; not `.` or `..`.",
            "schema": { "type": "string", "minLength": 1, "maxLength": 128 },
        },
        "Tenant": {
            "name": TENANT_HEADER,
            "in": "header",
            "description": "The tenant. Without it: the caller's only tenant, or the default tenant if there are no access rules.",
            "schema": { "type": "string", "maxLength": 64, "pattern": "^[A-Za-z0-9_-]*$" },
        },
        "IdempotencyKey": header(
            "Idempotency-Key",
            "Makes it safe to repeat the request: it is carried out once. At most 255 bytes.",
        ),
        "IfMatch": header(
            "If-Match",
            "The command is carried out only if the aggregate is at this version, such as `\"7\"`. \
             A list is allowed; `*` means any version, if the aggregate has events.",
        ),
        "IfNoneMatch": header(
            "If-None-Match",
            "With `*`, the command is carried out only if the aggregate has no events.",
        ),
        "CorrelationId": header("x-correlation-id", "Connects everything that the command causes."),
        "Traceparent": header("traceparent", "The trace that the request belongs to (W3C Trace Context)."),
        "Tracestate": header("tracestate", "The state of the trace (W3C Trace Context)."),
        "Limit": {
            "name": "limit",
            "in": "query",
            "description": "The maximum number of rows. A page may have fewer.",
            "schema": { "type": "integer", "minimum": 1, "maximum": cloudlysis_core::query::LIMIT_MAX },
        },
        "After": {
            "name": "after",
            "in": "query",
            "description": "The value of `next` in the page before.",
            "schema": { "type": "string" },
        },
    })
}

/// The schemas of responses that do not depend on the application.
pub(super) fn schemas() -> Map<String, Value> {
    let text = json!({ "type": "string" });
    let count = json!({ "type": "integer", "format": "int64", "minimum": 0 });
    let version = |description: &str| {
        let mut version = count.clone();
        version["description"] = json!(description);
        version
    };

    let accepted = json!({
        "type": "object",
        "description": "The response to an accepted command.",
        "required": ["command_id", "duplicate", "stream_seq", "version"],
        "properties": {
            "command_id": text,
            "duplicate": { "type": "boolean", "description": "The same command was accepted before." },
            "position": { "type": "string", "description": "For `at_least` of a query." },
            "stream_seq": count,
            "version": (version("The new version of the aggregate.")),
        },
    });

    let problem = json!({
        "type": "object",
        "description": "An error (RFC 9457).",
        "required": ["type", "title", "status", "detail", "code", "retryable"],
        "properties": {
            "type": text,
            "title": text,
            "status": { "type": "integer" },
            "detail": { "type": "string", "description": "For people." },
            "code": { "type": "string", "description": "For programs; it is stable." },
            "retryable": { "type": "boolean", "description": "The same request can succeed later." },
            "retry_after_ms": count,
            "command_id": text,
            "correlation_id": text,
            "version": (version("The current version of the aggregate.")),
            "errors": {
                "type": "array",
                "description": "The wrong fields of the payload.",
                "items": schema("FieldError"),
            },
        },
    });
    let field_error = json!({
        "type": "object",
        "required": ["field", "message"],
        "properties": { "field": text, "message": text },
    });

    let signal = json!({
        "type": "object",
        "description": "The response to a stored signal.",
        "required": ["duplicate", "signal_id", "stream_seq"],
        "properties": {
            "duplicate": { "type": "boolean", "description": "The same signal was stored before." },
            "signal_id": text,
            "stream_seq": count,
            "unchecked": { "type": "boolean", "description": "No runner could check in time that the instance exists." },
        },
    });

    let schemas = [
        ("AcceptedCommand", accepted),
        ("FieldError", field_error),
        ("Problem", problem),
        ("StoredSignal", signal),
    ];
    schemas.into_iter().map(|(name, schema)| (name.to_owned(), schema)).collect_tree()
}

/// Adds credentials, and the errors of access rules, to all operations.
pub(super) fn add_access(document: &mut Value) {
    // Optional, because a caller may have a client certificate, and a gateway may have no grants file.
    document["security"] = json!([{ "Bearer": [] }, {}]);
    let scheme = json!({ "type": "http", "scheme": "bearer", "description": "A JWT or an API key." });
    document["components"]["securitySchemes"] = json!({ "Bearer": scheme });

    for (status, meaning, codes) in [
        ("401", "The credentials are missing or invalid.", &["unauthenticated", "invalid_token"][..]),
        ("403", "No role of the caller allows this for the tenant.", &["forbidden"]),
        ("429", "The tenant has sent too many requests. Nothing was carried out.", &["rate_limited"]),
    ] {
        // The component is named after its first code.
        document["components"]["responses"][component(&codes[..1])] = problem(meaning, codes.iter().copied());
        let paths = document["paths"].as_object_mut().into_iter().flat_map(Map::values_mut);
        let operations = paths.filter_map(Value::as_object_mut).flat_map(Map::values_mut);

        // A webhook has no credentials.
        let operations = operations.filter(|operation| operation.get("security").is_none());
        for responses in operations.filter_map(|operation| operation.get_mut("responses")) {
            responses[status] = known_problem(codes[0]);
        }
    }
}

//! `POST /v1/jobs/{effect}/…`: four operations for each effect with `worker`.

use super::Document;
use super::names::{component, operation};
use super::responses::{known_problem, parameter, problem};
use super::types::schema_of;
use cloudlysis_core::manifest::{App, Subject};
use serde_json::{Value, json};

/// The default and the limits of a take. The gateway applies them.
pub(crate) const WAIT_MS: u64 = 30_000;
pub(crate) const WAIT_MS_MAX: u64 = 60_000;
pub(crate) const WORKER_BYTES_MAX: usize = 128;

pub(super) fn add<'a>(app: &'a App, document: &mut Document<'a>) {
    for effect in app.jobs() {
        let name = effect.name.as_str();
        let payload = schema_of(&app.types.of(&Subject::Call(effect.name.clone())));
        let result = match &effect.response {
            Some(schema) => document.components.payload(&component(&[name, "result"]), &schema.source),
            None => json!({ "description": "Any JSON." }),
        };

        let operations = [
            ("take", take(&payload)),
            ("heartbeat", heartbeat()),
            (
                "complete",
                complete(
                    &result,
                    effect.response.as_ref().is_some_and(|schema| !schema.errors(&Value::Null).is_empty()),
                ),
            ),
            ("fail", fail()),
        ];
        for (step, mut post) in operations {
            post["operationId"] = document.operations.unique(&operation(&[step, name])).into();
            post["tags"] = json!([name]);
            post["parameters"] = json!([parameter("Tenant")]);
            for (status, name) in [
                ("400", "invalid_request"),
                ("410", "tenant_erased"),
                ("503", "busy"),
                ("504", "outcome_unknown"),
            ] {
                post["responses"][status] = known_problem(name);
            }
            document.paths.insert(format!("/v1/jobs/{name}/{step}"), json!({ "post": post }));
        }
    }
}

fn content(schema: &Value) -> Value {
    json!({ "application/json": { "schema": schema } })
}

/// An object in which all properties are required.
fn record(properties: &Value) -> Value {
    let names = Vec::from_iter(properties.as_object().into_iter().flat_map(|properties| properties.keys()));
    json!({ "type": "object", "required": names, "properties": properties })
}

fn take(payload: &Value) -> Value {
    let body = json!({
        "type": "object",
        "properties": {
            "wait_ms": { "type": "integer", "minimum": 0, "maximum": WAIT_MS_MAX, "default": WAIT_MS },
            "worker": { "type": "string", "maxLength": WORKER_BYTES_MAX, "description": "A name for operators." },
        },
        "additionalProperties": false,
    });
    let job = record(&json!({
        "id": { "type": "string" },
        "tenant_id": { "type": "string", "description": "For `x-tenant-id` of the next requests." },
        "effect": { "type": "string" },
        "lease": { "type": "string" },
        "attempt": { "type": "integer", "minimum": 1 },
        "idempotency_key": { "type": "string", "description": "The same in all attempts." },
        "correlation_id": { "type": "string" },
        "payload": payload,
        "progress": { "description": "The last progress of any attempt, or null." },
        "heartbeat_ms": { "type": "integer", "description": "The lease ends after this time without a heartbeat." },
        "timeout_ms": { "type": "integer", "description": "The lease ends after this time." },
    }));

    json!({
        "summary": "Wait for a job, and take it. Without a tenant, it can be of any tenant.",
        "requestBody": { "required": false, "content": content(&body) },
        "responses": {
            "200": { "description": "The job, with its lease.", "content": content(&job) },
            "204": { "description": "There was no job in time." },
            "404": problem("Not found.", ["tenant_not_placed", "unknown_effect"]),
        },
    })
}

fn heartbeat() -> Value {
    let properties = json!({ "progress": { "description": "Any JSON. A later attempt gets it." } });
    report("Extend the lease of a job.", properties, &[], "cancelled")
}

/// A missing result is null, so it is required if its schema refuses null.
fn complete(result: &Value, is_required: bool) -> Value {
    report(
        "Complete a job.",
        json!({ "result": result }),
        if is_required { &["result"] } else { &[] },
        "duplicate",
    )
}

fn fail() -> Value {
    let properties = json!({
        "error": { "type": "string" },
        "retry": { "type": "boolean", "default": true, "description": "`false` fails the job, not only the attempt." },
        "details": { "description": "Any JSON, for the saga." },
    });
    report("Fail an attempt of a job.", properties, &["error"], "duplicate")
}

/// An operation that needs the lease. `flag` is the field of its response.
fn report(summary: &str, mut properties: Value, required: &[&str], flag: &str) -> Value {
    properties["id"] = json!({ "type": "string" });
    properties["lease"] = json!({ "type": "string" });
    let required = [&["id", "lease"], required].concat();
    let body = json!({ "type": "object", "required": required, "properties": properties, "additionalProperties": false });
    let response = record(&json!({ flag: { "type": "boolean" } }));

    json!({
        "summary": summary,
        "requestBody": { "required": true, "content": content(&body) },
        "responses": {
            "200": { "description": "The report is stored.", "content": content(&response) },
            "409": problem("The lease is over.", ["lease_lost"]),
            "413": known_problem("too_large"),
            "422": problem("A value is refused.", ["invalid_details", "invalid_progress", "invalid_result"]),
        },
    })
}

//! `POST /v1/signal/{saga}/{id}/{name}`: one operation for each signal that a saga reacts to.

use super::Document;
use super::names::{component, operation};
use super::responses::{header, known_problem, parameter, problem, schema};
use cloudlysis_core::manifest::{App, Trigger};
use cloudlysis_core::wire::id::Name;
use serde_json::{Value, json};

const REFUSED: [&str; 4] =
    ["already_finished", "invalid_payload", "signal_id_reused", "signal_without_effect"];

pub(super) fn add<'a>(app: &'a App, document: &mut Document<'a>) {
    for saga in app.sagas.values() {
        for trigger in saga.on_event.keys() {
            let Trigger::Signal { signal } = trigger else { continue };
            let name = operation(&["signal", saga.name.as_str(), signal.as_str()]);
            let name = document.operations.unique(&name);
            let path = format!("/v1/signal/{}/{{id}}/{signal}", saga.name);
            let payload = match saga.schemas.signals.get(signal) {
                Some(schema) => {
                    let name = component(&[signal.as_str(), saga.name.as_str(), "signal"]);
                    document.components.payload(&name, &schema.source)
                }
                None => json!({ "description": "Any JSON." }),
            };
            document.paths.insert(path, json!({ "post": send(&saga.name, signal, &name, &payload) }));
        }
    }
}

/// The operation that sends this signal. `name` is its id, and `payload` the schema of its payload.
fn send(saga: &Name, signal: &Name, name: &str, payload: &Value) -> Value {
    let parameters = ["Id", "Tenant", "IdempotencyKey", "CorrelationId", "Traceparent", "Tracestate"];
    let body = json!({
        "type": "object",
        "properties": {
            "payload": payload,
            "signal_id": {
                "type": "string",
                "minLength": 1,
                "maxLength": 64,
                "description": "The same as the header `Idempotency-Key`.",
            },
        },
        "additionalProperties": false,
    });

    json!({
        "operationId": name,
        "summary": format!("Send the signal `{signal}` to an instance of the saga `{saga}`."),
        "tags": [saga],
        "parameters": parameters.map(parameter),
        "requestBody": { "required": false, "content": { "application/json": { "schema": body } } },
        "responses": {
            "200": stored("The same signal was stored before."),
            "202": stored("The signal is stored."),
            "400": known_problem("invalid_request"),
            "404": problem("Not found.", ["instance_not_found", "tenant_not_placed", "unknown_signal"]),
            "410": known_problem("tenant_erased"),
            "413": known_problem("too_large"),
            "422": problem("The signal is refused.", REFUSED),
            "503": known_problem("busy"),
            "504": known_problem("outcome_unknown"),
        },
    })
}

fn stored(description: &str) -> Value {
    json!({
        "description": description,
        "headers": { "x-correlation-id": header("The correlation id of the signal.") },
        "content": { "application/json": { "schema": schema("StoredSignal") } },
    })
}

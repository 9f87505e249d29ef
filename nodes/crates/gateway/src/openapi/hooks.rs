//! `POST /v1/hooks/{webhook}`: one operation for each webhook. Its signature replaces the credentials.

use super::Document;
use super::names::operation;
use super::responses::{known_problem, problem};
use cloudlysis_core::manifest::App;
use serde_json::json;

pub(super) fn add(app: &App, document: &mut Document<'_>) {
    for webhook in app.webhooks.values() {
        let required = |name, place| json!({ "name": name, "in": place, "required": true, "schema": { "type": "string" } });
        let mut parameters =
            Vec::from_iter(webhook.verify.scheme.signature_header().map(|name| required(name, "header")));
        if webhook.verify.is_per_tenant() {
            parameters.push(required("tenant", "path"));
        }

        let ending = json!({
            "type": "object",
            "required": ["outcome"],
            "properties": {
                "outcome": { "enum": ["accepted", "duplicate", "refused", "ignored"] },
                "code": { "type": "string", "description": "The code of the refusal." },
            },
        });
        let post = json!({
            "operationId": document.operations.unique(&operation(&["receive", webhook.name.as_str()])),
            "summary": format!("Receive a delivery of the webhook `{}`.", webhook.name),
            "tags": [webhook.name],
            "security": [],
            "parameters": parameters,
            "requestBody": { "required": true, "content": { "application/json": { "schema": {} } } },
            "responses": {
                "200": { "description": "A retry changes nothing.", "content": { "application/json": { "schema": ending } } },
                "400": known_problem("invalid_request"),
                "401": problem("The signature is missing, wrong or too old.", ["invalid_signature"]),
                "409": problem("The saga instance does not exist yet.", ["instance_not_found"]),
                "413": known_problem("too_large"),
                "422": problem("The manifests do not fit the delivery.", ["invalid_payload", "program_failed"]),
                "503": known_problem("busy"),
                "504": known_problem("outcome_unknown"),
            },
        });
        document.paths.insert(webhook.path(), json!({ "post": post }));
    }
}

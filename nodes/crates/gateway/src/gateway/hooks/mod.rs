//! The HTTP API for webhooks: `POST /v1/hooks/{webhook}` and `POST /v1/hooks/{webhook}/{tenant}`.
//!
//! ```text
//! raw body ─► signature ─► JSON or form ─► first case ─► command or signal ─► 200 {"outcome": "accepted"}
//!               └ 401        └ 400           └ none: 200   └ not stored: 4xx or 5xx, and the sender retries
//! ```
//!
//! The signature replaces the credentials and the access rules. The sender gets 200 only if a retry cannot change the
//! outcome: the message is stored, its refusal is stored, its saga has finished, or no case applies.

pub mod offline;
mod raw_body;
mod signature;

use super::admission::Incoming;
use super::input::{self, bad_request};
use super::{commands, signals};
use axum::Json;
use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::aggregate::context_message;
use cloudlysis_core::json::check_payload_depth;
use cloudlysis_core::manifest::{MessageKind, WebhookDef, WebhookDelivery, WebhookMessage};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::source::exact;
use cloudlysis_core::wire::id::{Name, TenantId};
use cloudlysis_process::problem::Problem;
use cloudlysis_process::telemetry::gateway as metrics;
use cloudlysis_proto::command::SubmitRequest;
use cloudlysis_proto::command::submit_response::Outcome;
use cloudlysis_proto::signal::SendRequest;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use std::time::SystemTime;

/// Expressions do not get these headers.
const CREDENTIALS: [&str; 3] = ["authorization", "cookie", "proxy-authorization"];

/// The refusals of a signal that no retry changes.
const FINAL_REFUSALS: [&str; 1] = ["already_finished"];

#[derive(Deserialize)]
struct Path {
    webhook: String,
    tenant: Option<String>,
}

/// How a delivery has ended for good.
enum Ending {
    Accepted,
    Duplicate,
    /// With the code of the refusal.
    Refused(String),
    /// No case applies.
    Ignored,
}

impl Ending {
    const fn as_str(&self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Duplicate => "duplicate",
            Self::Refused(_) => "refused",
            Self::Ignored => "ignored",
        }
    }

    const fn of_stored(is_duplicate: bool) -> Self {
        if is_duplicate { Self::Duplicate } else { Self::Accepted }
    }
}

pub(super) async fn receive(incoming: &Incoming, request: Request) -> Result<Response, Problem> {
    let (mut request, body) = request.into_parts();
    let (webhook, tenant) = find(incoming, input::path(&mut request).await?)?;
    let name = webhook.name.as_str();

    let raw = raw_body::read(body).await?;
    let body = &raw.bytes;

    let verify =
        |keys: &str| signature::verify(&webhook.verify, keys, &request.headers, body, SystemTime::now());
    let sender = incoming.as_webhook(&webhook, &tenant, verify);
    let sender = sender.inspect_err(|_| metrics::webhook(name, "unauthenticated"))?;

    let ending = deliver(&sender, &webhook, &tenant, &request.headers, body).await;
    metrics::webhook(name, ending.as_ref().map_or("failed", Ending::as_str));

    let request_id = incoming.request.id.as_str();
    let ending = ending.inspect_err(|problem| {
        let error = problem.detail();
        tracing::warn!(
            request_id,
            webhook = name,
            code = problem.code(),
            error,
            "a webhook was not accepted"
        );
    })?;

    let mut response = json!({ "outcome": ending.as_str() });
    if let Ending::Refused(code) = ending {
        tracing::warn!(request_id, webhook = name, code, "the message of a webhook was refused");
        response["code"] = code.into();
    }
    Ok(Json(response).into_response())
}

/// The webhook of a path, and the tenant whose key applies.
fn find(incoming: &Incoming, path: Path) -> Result<(Arc<WebhookDef>, TenantId), Problem> {
    let unknown = |detail: String| Problem::new(StatusCode::NOT_FOUND, "unknown_webhook", detail);
    let webhook = Name::parse(&path.webhook).ok().and_then(|name| incoming.webhook(&name));
    let webhook = webhook.ok_or_else(|| unknown("the application has no such webhook".to_owned()))?;

    let tenant = match path.tenant.as_deref() {
        Some(_) if !webhook.verify.is_per_tenant() => {
            return Err(unknown(format!("all tenants have the same key, so the path is {}", webhook.path())));
        }
        Some("_") | None => TenantId::default_tenant(),
        Some(tenant) => TenantId::parse(tenant).map_err(|error| bad_request("invalid_tenant_id", error))?,
    };
    Ok((webhook, tenant))
}

async fn deliver(
    sender: &Incoming,
    webhook: &WebhookDef,
    tenant: &TenantId,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Ending, Problem> {
    let body = parse_body(headers, body).map_err(|error| bad_request("invalid_body", error))?;
    let delivery = WebhookDelivery { body: &body, headers: &header_object(webhook, headers) };

    let message = webhook.message(tenant, delivery, &mut Gas::new(GAS_MAX_DEFAULT)).map_err(|error| {
        Problem::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "program_failed",
            error.describe(sender.hides_values()),
        )
    })?;
    let Some(message) = message else { return Ok(Ending::Ignored) };

    let payload = serde_json::value::to_raw_value(&message.payload).expect("JSON values serialise");
    let payload = input::payload(Some(&payload))?;
    match message.kind {
        MessageKind::Command => send_command(sender, message, payload).await,
        MessageKind::Signal => send_signal(sender, message, payload).await,
    }
}

/// Reads JSON or a form. An integer that cannot be stored exactly becomes a string, as in the response to an effect.
fn parse_body(headers: &HeaderMap, body: &[u8]) -> Result<Value, String> {
    let text = str::from_utf8(body).map_err(|_| "the body is not UTF-8")?.trim_start_matches('\u{feff}');
    let content_type =
        headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();

    // Programs such as curl call everything a form.
    let is_form = content_type.to_ascii_lowercase().starts_with("application/x-www-form-urlencoded");
    if is_form && !text.trim_start().starts_with(['{', '[']) {
        return parse_form(text);
    }
    parse_json(text)
}

fn parse_json(text: &str) -> Result<Value, String> {
    check_payload_depth(text.as_bytes()).map_err(|error| format!("the body: {error}"))?;
    serde_json::from_str(&exact::quote_inexact_numbers(text))
        .map_err(|error| format!("the body is neither JSON nor a form: {error}"))
}

/// An object of strings. A name that is repeated has a list. GitHub and Slack send JSON as the only field, `payload`.
fn parse_form(text: &str) -> Result<Value, String> {
    let decode = |text: &str| percent_decode_str(&text.replace('+', " ")).decode_utf8().map(String::from);

    let mut fields = Map::new();
    for pair in text.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let not_utf8 = |_| format!("the field `{name:.100}` of the form is not UTF-8");
        let value = decode(value).map_err(not_utf8)?;
        let name = decode(name).map_err(not_utf8)?;

        match fields.get_mut(&name) {
            None => drop(fields.insert(name, value.into())),
            Some(Value::Array(values)) => values.push(value.into()),
            Some(first) => *first = json!([first.take(), value]),
        }
    }

    match fields.get("payload").and_then(Value::as_str) {
        Some(json) if fields.len() == 1 && json.starts_with('{') => parse_json(json),
        Some(_) | None => Ok(fields.into()),
    }
}

fn header_object(webhook: &WebhookDef, headers: &HeaderMap) -> Value {
    let is_hidden =
        |name: &str| CREDENTIALS.contains(&name) || name == webhook.verify.scheme.signature_header();
    let names = headers.keys().filter(|name| !is_hidden(name.as_str()));

    // Of a repeated header, this is the first value, as for the signature.
    names.filter_map(|name| Some((name.as_str(), headers.get(name)?.to_str().ok()?))).collect()
}

async fn send_command(
    sender: &Incoming,
    message: WebhookMessage,
    payload: Vec<u8>,
) -> Result<Ending, Problem> {
    let context = &sender.request.context;
    let request = SubmitRequest {
        aggregate_type: message.receiver.to_string(),
        aggregate_id: message.id.to_string(),
        command: message.name.to_string(),
        payload,
        command_id: message.message_id.to_string(),
        context: Some(context_message(context)),
        // The sender is told that the delivery is done, so its refusal must be in the stream.
        record_refusal: true,
        ..SubmitRequest::default()
    };

    let outcome = commands::forward(sender, Some(message.tenant), request).await?;
    match outcome.ok().and_then(|response| response.outcome) {
        Some(Outcome::Accepted(accepted)) => Ok(Ending::of_stored(accepted.duplicate)),
        Some(Outcome::Refused(refusal)) => Ok(Ending::Refused(refusal.code)),
        failure => {
            let response = commands::respond(failure, &message.message_id, &context.correlation_id);
            Err(response
                .err()
                .unwrap_or_else(|| bad_request("invalid_request", "the command was not executed")))
        }
    }
}

async fn send_signal(
    sender: &Incoming,
    message: WebhookMessage,
    payload: Vec<u8>,
) -> Result<Ending, Problem> {
    let request = SendRequest {
        tenant_id: String::new(),
        saga: message.receiver.to_string(),
        correlation: message.id.to_string(),
        signal: message.name.to_string(),
        payload,
        signal_id: message.message_id.to_string(),
    };

    match signals::forward(sender, Some(message.tenant), request).await {
        Ok(response) => Ok(Ending::of_stored(response.duplicate)),
        Err(problem) if FINAL_REFUSALS.contains(&problem.code()) => {
            Ok(Ending::Refused(problem.code().to_owned()))
        }
        // The delivery may be early. Some senders take 404 as a reason to stop all deliveries.
        Err(problem) if problem.code() == "instance_not_found" => {
            Err(Problem::new(StatusCode::CONFLICT, problem.code(), problem.detail()).retryable(5_000))
        }
        Err(problem) => Err(problem),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_json_or_a_form_and_no_number_changes() {
        let form = "application/x-www-form-urlencoded; charset=utf-8";
        let parse = |content_type: &str, body: &str| {
            let headers =
                HeaderMap::from_iter([(header::CONTENT_TYPE, content_type.parse().expect("valid"))]);
            parse_body(&headers, body.as_bytes())
        };

        assert_eq!(
            parse(form, "a=x+y%26&b=1&b=2&b=3&c=#ä"),
            Ok(json!({ "a": "x y&", "b": ["1", "2", "3"], "c": "#ä" }))
        );
        assert_eq!(parse(form, "a=%EF%BF%BD"), Ok(json!({ "a": "\u{fffd}" })));
        for not_utf8 in ["%FF=1", "a=%EF%BF%BD&b=%FF"] {
            assert!(parse(form, not_utf8).is_err_and(|error| error.ends_with("is not UTF-8")), "{not_utf8}");
        }
        assert_eq!(parse(form, r#"{"a": 1}"#), Ok(json!({ "a": 1 })));
        assert_eq!(
            parse("application/json", "\u{feff}{\"id\": 123456789012345678901234567890}"),
            Ok(json!({ "id": "123456789012345678901234567890" }))
        );
        assert_eq!(parse(form, "payload=%7B%22a%22%3A+1%7D"), Ok(json!({ "a": 1 })));
        assert!(parse(form, "a=caf%E9").expect_err("refused").contains("not UTF-8"));
        assert!(parse("text/xml", "<a/>").expect_err("refused").contains("neither JSON nor a form"));
        assert!(parse("application/json", &"[".repeat(100_000)).is_err());
    }
}

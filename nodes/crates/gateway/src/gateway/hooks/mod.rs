//! The HTTP API for webhooks: `POST /v1/hooks/{webhook}` and `POST /v1/hooks/{webhook}/{tenant}`.
//!
//! ```text
//! raw body ─► signature ─► JSON or form ─► first case ─► command or signal ─► 200 {"outcome": "accepted"}
//!               └ 401        └ 400           └ none: 200   └ not stored: 4xx or 5xx, and the sender must repeat it
//! ```
//!
//! The signature replaces the credentials and the access rules. The sender gets 200 only if a retry cannot change the
//! outcome: the message is stored, its refusal is stored, its saga has finished, or no case applies.
//!
//! Slack and Microsoft Graph verify an address with a challenge, and get it back as text.
//!
//! A parsed body can take 80 times its size. So it is dropped before the message is sent.

mod body;
mod failures;
pub mod offline;
mod repetition;
mod signature;

pub(super) use failures::FailedDeliveries;

use super::admission::Incoming;
use super::input::{self, bad_request};
use super::{commands, signals};
use axum::Json;
use axum::extract::{Query, Request};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use cloudlysis_backends::aggregate::context_message;
use cloudlysis_core::json::PAYLOAD_DEPTH_MAX;
use cloudlysis_core::manifest::{MessageKind, Scheme, WebhookDef, WebhookDelivery, WebhookMessage};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::wire::id::{Name, TenantId, derive_hex};
use cloudlysis_process::problem::Problem;
use cloudlysis_process::telemetry::gateway as metrics;
use cloudlysis_process::{context, memory};
use cloudlysis_proto::command::SubmitRequest;
use cloudlysis_proto::command::submit_response::Outcome;
use cloudlysis_proto::signal::SendRequest;
use failures::DeliveryKey;
use repetition::Repetition;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

const BODY_BYTES_MAX: usize = 1 << 20;

/// The sender is not known before its body has arrived, so it may not take long.
const BODY_TIME_MAX: Duration = Duration::from_secs(30);

/// Expressions do not get these headers.
const CREDENTIALS: [&str; 4] = ["authorization", "cookie", "proxy-authorization", "svix-signature"];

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

/// What a signed delivery asks for.
#[derive(PartialEq)]
enum Content {
    /// The text that the sender wants back.
    Challenge(String),
    /// A message, and its payload as JSON. The parsed payload is removed.
    Message(WebhookMessage, Vec<u8>),
    /// No case applies.
    Nothing,
}

pub(super) async fn receive(incoming: &Incoming, request: Request) -> Result<Response, Problem> {
    let (mut request, body) = request.into_parts();
    let (webhook, tenant) = find(incoming, input::path(&mut request).await?)?;
    if let Some(token) = validation_token(&webhook.verify.scheme, &request.uri) {
        return Ok(challenge_response(token));
    }

    let reservation = memory::UNVERIFIED.reservation(Some(webhook.name.as_str()));
    let body = input::body_within(reservation, body, BODY_BYTES_MAX, BODY_BYTES_MAX);
    let body = tokio::time::timeout(BODY_TIME_MAX, body).await;
    let body =
        body.unwrap_or_else(|_| Err(bad_request("unreadable_body", "the body did not arrive in time")));
    let body = body.inspect_err(|problem| report_unread(incoming, &webhook, &request.headers, problem))?;

    signature::rename_svix_headers(&webhook.verify.scheme, &mut request.headers);
    let verify = |keys: &[Vec<u8>]| {
        signature::verify(&webhook.verify, keys, &request.headers, &body, SystemTime::now())
    };
    let sender = incoming.as_webhook(&webhook, &tenant, verify);
    let sender = sender.inspect_err(|_| metrics::webhook(webhook.name.as_str(), "unauthenticated"))?;

    let (delivery_id, content) = read_whole(&sender, &webhook, &tenant, &request.headers, &body);
    let (ending, sent) = match content {
        Ok(Content::Challenge(challenge)) => return Ok(challenge_response(challenge)),
        Ok(Content::Message(message, payload)) => {
            (send(&sender, &message, &payload).await, Some((message, payload)))
        }
        Ok(Content::Nothing) => (Ok(Ending::Ignored), None),
        Err(problem) => (Err(problem), None),
    };

    // A corrected manifest can find an id that the failed attempt did not have.
    let key = |parts: &[&str]| (webhook.name.clone(), derive_hex(parts));
    let by_body = key(&[tenant.as_str(), &String::from_utf8_lossy(&body)]);
    let by_id = delivery_id.as_ref().map(|(tenant, id)| key(&[tenant.as_str(), id]));
    if ending.is_ok() {
        incoming.failed_deliveries().remove(&by_body);
    }

    let key = by_id.unwrap_or(by_body);
    let is_first_failure = !incoming.failed_deliveries().contains(&key);
    report(incoming, key.clone(), delivery_id.as_ref().map(|(_, id)| id.as_str()), ending.as_ref());

    let is_repeated = is_first_failure && ending.as_ref().is_err_and(repetition::can_help);
    if let Some((message, payload)) = sent.filter(|_| is_repeated) {
        Repetition { sender, webhook, key, message, payload }.begin();
    }

    let ending = ending?;
    let mut response = json!({ "outcome": ending.as_str() });
    if let Ending::Refused(code) = ending {
        response["code"] = code.into();
    }
    Ok(Json(response).into_response())
}

/// Tells operators how a delivery has ended.
fn report(
    incoming: &Incoming,
    key: DeliveryKey,
    delivery_id: Option<&str>,
    ending: Result<&Ending, &Problem>,
) {
    let webhook = key.0.to_string();
    let request_id = incoming.request.id.as_str();
    let delivery_id = delivery_id.map(|id| format!("{id:.200}"));
    metrics::webhook(&webhook, ending.map_or("failed", Ending::as_str));

    match ending {
        Ok(ending) => {
            incoming.failed_deliveries().remove(&key);
            if let Ending::Refused(code) = ending {
                tracing::warn!(
                    request_id,
                    webhook,
                    delivery_id,
                    code,
                    "the message of a webhook was refused"
                );
            }
        }
        Err(problem) => {
            let code = problem.code();
            incoming.failed_deliveries().add(key, code, Instant::now());
            tracing::warn!(
                request_id,
                webhook,
                delivery_id,
                code,
                error = problem.detail(),
                "a webhook was not accepted"
            );
        }
    }
}

/// The sender of a body that was not read is unknown. So all these count as one failure, and cannot displace others.
fn report_unread(incoming: &Incoming, webhook: &WebhookDef, headers: &HeaderMap, problem: &Problem) {
    let delivery_id = webhook.verify.scheme.id_header().and_then(|name| context::header_text(headers, name));
    report(incoming, (webhook.name.clone(), problem.code().to_owned()), delivery_id, Err(problem));
}

/// The challenge of Microsoft Graph. It comes before the subscription exists, so it has no key.
fn validation_token(scheme: &Scheme, uri: &Uri) -> Option<String> {
    if *scheme != Scheme::MicrosoftGraph {
        return None;
    }
    Query::<BTreeMap<String, String>>::try_from_uri(uri).ok()?.remove("validationToken")
}

/// Anyone can choose the text, so a browser must not take it for a page.
fn challenge_response(challenge: String) -> Response {
    (
        [(header::CONTENT_TYPE, "text/plain; charset=utf-8"), (header::X_CONTENT_TYPE_OPTIONS, "nosniff")],
        challenge,
    )
        .into_response()
}

/// The webhook of a path, and the tenant whose key applies.
fn find(incoming: &Incoming, path: Path) -> Result<(Arc<WebhookDef>, TenantId), Problem> {
    incoming.check_version()?;

    let unknown = |detail: String| Problem::new(StatusCode::NOT_FOUND, "unknown_webhook", detail);
    let webhook = Name::parse(&path.webhook).ok().and_then(|name| incoming.webhook(&name));
    let webhook = webhook.ok_or_else(|| unknown("the application has no such webhook".to_owned()))?;

    let tenant = match path.tenant.as_deref() {
        Some(_) if !webhook.verify.is_per_tenant() => {
            return Err(unknown(format!("all tenants have the same key, so the path is {}", webhook.path())));
        }
        None => TenantId::default_tenant(),
        Some(tenant) => TenantId::of_name(tenant).map_err(|error| bad_request("invalid_tenant_id", error))?,
    };
    Ok((webhook, tenant))
}

/// The tenant and the id that the sender has given to a delivery, and what the delivery asks for.
type Reading = (Option<(TenantId, String)>, Result<Content, Problem>);

/// Reads a delivery. It is refused if its result depends on a damaged part of the body.
fn read_whole(
    sender: &Incoming,
    webhook: &WebhookDef,
    tenant: &TenantId,
    headers: &HeaderMap,
    body: &[u8],
) -> Reading {
    let [first, second] = body::UNREADABLE;
    let parsed = body::parse(headers, body, first);
    let may_be_damaged = parsed.as_ref().is_ok_and(body::may_be_damaged);

    let (id, content) = read(sender, webhook, tenant, headers, parsed);
    if may_be_damaged
        && let Ok(content) = &content
        && read(sender, webhook, tenant, headers, body::parse(headers, body, second)).1.ok().as_ref()
            != Some(content)
    {
        let detail = format!(
            "the id or the payload needs a part of the body that is not UTF-8, or has more than {PAYLOAD_DEPTH_MAX} levels"
        );
        return (id, Err(bad_request("invalid_body", detail)));
    }
    (id, content)
}

fn read(
    sender: &Incoming,
    webhook: &WebhookDef,
    tenant: &TenantId,
    headers: &HeaderMap,
    mut body: Result<Value, String>,
) -> Reading {
    if let Ok(body) = &mut body
        && webhook.verify.scheme == Scheme::MicrosoftGraph
    {
        remove_client_states(body);
    }

    let headers = header_object(webhook, headers);
    let delivery = WebhookDelivery { body: body.as_ref().unwrap_or(&Value::Null), headers: &headers };
    let id = webhook.id_of(tenant, delivery, &mut Gas::new(GAS_MAX_DEFAULT));

    let content = match &body {
        Err(error) => Err(bad_request("invalid_body", error)),
        Ok(_) => content_of(sender, webhook, tenant, delivery),
    };
    (id, content)
}

/// They are the key, so expressions do not get them.
fn remove_client_states(body: &mut Value) {
    let notifications = body.get_mut("value").and_then(Value::as_array_mut);
    for notification in notifications.into_iter().flatten().filter_map(Value::as_object_mut) {
        notification.remove("clientState");
    }
}

fn content_of(
    sender: &Incoming,
    webhook: &WebhookDef,
    tenant: &TenantId,
    delivery: WebhookDelivery<'_>,
) -> Result<Content, Problem> {
    let is_challenge = webhook.verify.scheme.is_slack() && delivery.body["type"] == "url_verification";
    if let Some(challenge) = delivery.body["challenge"].as_str().filter(|_| is_challenge) {
        return Ok(Content::Challenge(challenge.to_owned()));
    }

    let message = webhook.message(tenant, delivery, &mut Gas::new(GAS_MAX_DEFAULT)).map_err(|error| {
        Problem::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "program_failed",
            error.describe(sender.hides_values()),
        )
    })?;
    let Some(mut message) = message else { return Ok(Content::Nothing) };

    let payload = serde_json::value::to_raw_value(&message.payload.take()).expect("JSON values serialise");

    Ok(Content::Message(message, input::payload(Some(&payload))?))
}

fn header_object(webhook: &WebhookDef, headers: &HeaderMap) -> Value {
    let is_hidden =
        |name: &str| CREDENTIALS.contains(&name) || Some(name) == webhook.verify.scheme.signature_header();
    let names = headers.keys().filter(|name| !is_hidden(name.as_str()));

    // Of a repeated header, this is the first value, as for the signature.
    names.filter_map(|name| Some((name.as_str(), text_of(headers.get(name)?.as_bytes())))).collect()
}

/// A header has no declared encoding. Senders use UTF-8, or else ISO 8859-1.
fn text_of(value: &[u8]) -> String {
    str::from_utf8(value).map_or_else(|_| value.iter().copied().map(char::from).collect(), str::to_owned)
}

async fn send(sender: &Incoming, message: &WebhookMessage, payload: &[u8]) -> Result<Ending, Problem> {
    match message.kind {
        MessageKind::Command => send_command(sender, message, payload.to_vec()).await,
        MessageKind::Signal => send_signal(sender, message, payload.to_vec()).await,
    }
}

async fn send_command(
    sender: &Incoming,
    message: &WebhookMessage,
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

    let outcome = commands::forward(sender, Some(message.tenant.clone()), request).await?;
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
    message: &WebhookMessage,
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

    match signals::forward(sender, Some(message.tenant.clone()), request).await {
        Ok(response) => Ok(Ending::of_stored(response.duplicate)),
        // The body of a repetition can differ, for example in the number of the attempt.
        Err(problem) if problem.code() == "signal_id_reused" => Ok(Ending::Duplicate),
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
    #[test]
    fn a_header_is_read_in_both_encodings() {
        assert_eq!([&b"Caf\xC3\xA9"[..], b"Caf\xE9"].map(super::text_of), ["Café"; 2]);
    }
}

//! The HTTP API for signals: `POST /v1/signal/{saga}/{id}/{name}`. The id is the correlation id of the instance.
//!
//! ```text
//! {"payload": {…}?, "signal_id": "…"?}     x-tenant-id: acme
//! 202 {"signal_id": "…", "stream_seq": 7, "duplicate": false}     200 when it is a duplicate
//! ```
//!
//! Headers, limits and errors are those of [commands](super::commands), with one exception: a saga instance has no version,
//! so a request with `If-Match` or `If-None-Match` is refused.

use super::admission::{Ids, Incoming, Permit};
use super::input::{self, bad_request};
use super::partitions::{PartitionError, problem_code};
use super::{precondition, response};
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use cloudlysis_backends::upstream::{Retry, was_not_sent};
use cloudlysis_core::access::{Action, Message};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_process::problem::Problem;
use cloudlysis_process::telemetry::traces;
use cloudlysis_process::{body, context, memory};
use cloudlysis_proto::signal::{SendRequest, SendResponse};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use tonic::{Code, Status};
use tracing::Span;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    #[serde(default)]
    payload: Option<Box<RawValue>>,
    #[serde(default)]
    signal_id: Option<String>,
}

pub(super) async fn send(incoming: &Incoming, request: Request) -> Result<Response, Problem> {
    let (mut request, body) = request.into_parts();
    let body = input::body(incoming.caller(), body, input::BODY_BYTES_MAX, PAYLOAD_BYTES_MAX).await?;
    let tenant = context::tenant(&request.headers)?;
    let (saga, id, name): (String, String, String) = input::path(&mut request).await?;
    let headers = &request.headers;

    let Body { payload, signal_id } = if body.is_empty() {
        Body::default()
    } else {
        body::object(&body, "").map_err(|error| bad_request("invalid_body", error))?
    };
    let saga = Name::parse(&saga).map_err(|error| bad_request("invalid_saga", error))?;
    let id = EntityId::parse(&id).map_err(|error| bad_request("invalid_id", error))?;
    let name = Name::parse(&name).map_err(|error| bad_request("invalid_signal", error))?;
    let signal_id = input::id("signal_id", signal_id, headers)?;
    if precondition::read(headers)?.is_some() {
        let detail = "If-Match and If-None-Match are for commands: a saga instance has no version";
        return Err(bad_request("invalid_precondition", detail));
    }
    let payload = input::payload(payload.as_deref())?;

    let message = SendRequest {
        // `forward` sets the tenant of the permit.
        tenant_id: String::new(),
        saga: saga.to_string(),
        correlation: id.to_string(),
        signal: name.to_string(),
        payload,
        signal_id: signal_id.to_string(),
    };
    let SendResponse { stream_seq, duplicate, unchecked } = forward(incoming, tenant, message).await?;

    let mut body = json!({ "signal_id": signal_id, "stream_seq": stream_seq, "duplicate": duplicate });
    if unchecked {
        body["unchecked"] = true.into();
    }
    Ok(response::accepted(body, duplicate, &incoming.request.context.correlation_id))
}

/// Forwards a signal if it is permitted, with the tenant of the permit.
pub(super) async fn forward(
    incoming: &Incoming,
    tenant: Option<TenantId>,
    mut message: SendRequest,
) -> Result<SendResponse, Problem> {
    let SendRequest { saga: receiver, correlation: id, signal: name, payload, signal_id, .. } = &message;
    traces::record_ids(&Span::current(), [("saga", receiver), ("id", id), ("signal_id", signal_id)]);
    let action = if incoming.is_from_webhook() { Action::Webhook } else { Action::Signal };
    let permit = incoming.permit(
        tenant,
        action(Message { receiver, name, id, payload }),
        Ids { id: Some(id), command_id: Some(signal_id) },
    )?;
    let _memory = memory::REQUESTS.reserve_parsed(incoming.caller(), payload)?;
    message.tenant_id = permit.one_tenant().in_requests().to_owned();

    let response = store(&permit, &message).await;

    let context = &incoming.request.context;
    let logged_problem = |status: &Status| {
        log_if_undecided(status, permit.one_tenant(), context);
        problem(status)
    };
    response.map_err(|error| {
        error.into_problem(logged_problem).of_signal(&message.signal_id, &context.correlation_id)
    })
}

/// Sends a signal to its runner. If that cannot be reached, an aggregate node stores it.
async fn store(permit: &Permit<'_>, message: &SendRequest) -> Result<SendResponse, PartitionError> {
    let nodes = permit.nodes();
    let path = "/runner.gateway.v1.SignalService/Send";
    let unreachable = match nodes.runners.call(permit.one_tenant(), path, message, permit.call).await {
        Err(PartitionError::Failed(status)) if was_not_sent(&status) => status,
        response => return response,
    };

    let path = "/runner.gateway.v1.UncheckedSignalService/Send";
    let response = nodes.aggregate.call(path, message, Retry::IfNotSent, permit.call).await;
    response.map_err(|status| {
        let is_earlier_release = status.code() == Code::Unimplemented;
        PartitionError::Failed(if is_earlier_release { unreachable } else { status })
    })
}

fn log_if_undecided(status: &Status, tenant: &TenantId, context: &Context) {
    if problem_code(status).is_none() {
        tracing::warn!(
            tenant_id = tenant.as_str(),
            correlation_id = context.correlation_id,
            trace_id = context.trace_id(),
            code = ?status.code(),
            error = status.message(),
            "the runner did not accept a signal"
        );
    }
}

/// Converts the error of a runner.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other gRPC codes mean that the runner is not available, or that there is no response"
)]
fn problem(status: &Status) -> Problem {
    let busy = |reason: &str| {
        let detail = format!("the signal was not stored ({reason}); retry with the same signal_id");
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "busy", detail).retryable(1_000)
    };
    let unknown = || {
        let detail = "the signal may have been stored; retry with the same signal_id to get its outcome";
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "outcome_unknown", detail).retryable(1_000)
    };

    // Without a problem code, the runner has not decided about the signal.
    let Some(code) = problem_code(status) else {
        return match status.code() {
            _ if was_not_sent(status) => busy("runner_unreachable"),
            Code::Unimplemented => busy("runner_without_signals"),
            Code::InvalidArgument => bad_request("invalid_request", status.message()),
            _ => unknown(),
        };
    };

    let http_status = match status.code() {
        Code::InvalidArgument if code == "payload_too_large" => StatusCode::PAYLOAD_TOO_LARGE,
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::NotFound if code == "tenant_erased" => StatusCode::GONE,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::FailedPrecondition => StatusCode::UNPROCESSABLE_ENTITY,
        Code::DeadlineExceeded => return unknown(),
        _ => return busy(code),
    };
    Problem::new(http_status, code, status.message())
}

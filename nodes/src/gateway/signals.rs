//! The HTTP API for signals: `POST /v1/signal/{saga}/{id}/{name}`. The id is the correlation id of the instance.
//!
//! ```text
//! {"payload": {…}?, "signal_id": "…"?}     x-tenant-id: acme
//! 202 {"signal_id": "…", "stream_seq": 7, "duplicate": false}     200 when it is a duplicate
//! ```
//!
//! Headers, limits and errors are those of [commands](super::commands), with one exception: a saga instance has no version,
//! so a request with `If-Match` or `If-None-Match` is refused.

use super::context::RequestContext;
use super::input::{self, bad_request};
use super::partitions::problem_code;
use super::response::{self, traced};
use super::{Gateway, precondition};
use crate::body;
use crate::problem::Problem;
use crate::proto::signal::signal_service_client::SignalServiceClient;
use crate::proto::signal::{SendRequest, SendResponse};
use crate::telemetry::traces;
use crate::upstream::{self, was_not_sent};
use axum::body::Bytes;
use axum::extract::rejection::{BytesRejection, PathRejection};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::id::{EntityId, Name};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;
use std::time::Duration;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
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

/// The saga, the id of the instance and the name of the signal.
type SignalPath = (String, String, String);

pub(super) async fn send(
    State(gateway): State<Gateway>,
    path: Result<Path<SignalPath>, PathRejection>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Response {
    traced(traces::SIGNALS, &headers, |request| signal(gateway, path, request, &headers, body)).await
}

async fn signal(
    gateway: Gateway,
    path: Result<Path<SignalPath>, PathRejection>,
    request: RequestContext,
    headers: &HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Problem> {
    let Path((saga, id, name)) = path.map_err(|error| bad_request("invalid_path", error.body_text()))?;
    let body = input::body(body)?;
    let Body { payload, signal_id } = match body.is_empty() {
        true => Body::default(),
        false => body::object(&body, "").map_err(|error| bad_request("invalid_body", error))?,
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
    let ids = [("saga", saga.as_str()), ("id", id.as_str()), ("signal_id", signal_id.as_str())];
    traces::record_ids(&Span::current(), ids);
    tracing::info!(
        tenant_id = %request.tenant,
        correlation_id = request.context.correlation_id,
        trace_id = request.trace_id(),
        saga = %saga,
        id = %id,
        signal = %name,
        signal_id = %signal_id,
        "signal"
    );
    let message = SendRequest {
        tenant_id: request.tenant.to_string(),
        saga: saga.to_string(),
        correlation: id.to_string(),
        signal: name.to_string(),
        payload,
        signal_id: signal_id.to_string(),
    };
    let context = metadata(&request.context);
    let (message, context) = (&message, &context);
    let send_to = |node: SignalServiceClient<Channel>, remaining: Duration| async move {
        let call = |mut request: tonic::Request<SendRequest>| {
            let mut node = node.clone();
            for (name, value) in context {
                request.metadata_mut().insert(*name, value.clone());
            }
            async move { node.send(request).await }
        };
        upstream::at_most_once(message, remaining, call).await
    };
    let correlation_id = &request.context.correlation_id;
    let answer = gateway.signals.send(&request.tenant, gateway.deadlines.command, send_to).await;
    let SendResponse { stream_seq, duplicate } =
        answer.map_err(|error| error.into_problem(problem).of_signal(signal_id.as_str(), correlation_id))?;
    let body = json!({ "signal_id": signal_id, "stream_seq": stream_seq, "duplicate": duplicate });
    Ok(response::accepted(body, duplicate, correlation_id))
}

/// The context of a request, as metadata of a call.
fn metadata(context: &Context) -> Vec<(&'static str, MetadataValue<Ascii>)> {
    let mut metadata = Vec::new();
    context.inject(&mut |name, value| {
        metadata.extend(MetadataValue::try_from(value).map(|value| (name, value)));
    });
    metadata
}

/// Converts the error of a runner.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "all other gRPC codes mean that the runner is not available, or that there is no answer"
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
    let Some(code) = problem_code(status) else {
        tracing::warn!(code = ?status.code(), message = status.message(), "the runner did not accept a signal");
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

//! What the routes for commands and signals have in common: the span of a request, and the response to an accepted one.

use super::context::RequestContext;
use crate::problem::Problem;
use crate::telemetry::traces;
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::Value;
use tracing::Instrument;

const CORRELATION_HEADER: HeaderName = HeaderName::from_static("x-correlation-id");
const REPLAYED_HEADER: HeaderName = HeaderName::from_static("idempotency-replayed");

/// Handles a request inside its span. A request without a valid tenant gets no span.
pub(super) async fn traced<F: Future<Output = Result<Response, Problem>>>(
    route: &'static str,
    headers: &HeaderMap,
    handle: impl FnOnce(RequestContext) -> F,
) -> Response {
    let mut request = match RequestContext::read(headers) {
        Ok(request) => request,
        Err(problem) => return problem.into_response(),
    };
    let span = traces::request(route, &request.tenant, &mut request.context, request.begins_trace);
    let response = handle(request).instrument(span.clone()).await.unwrap_or_else(IntoResponse::into_response);
    traces::record_response(&span, response.status().as_u16());
    response
}

/// Status 202, or 200 for a duplicate.
pub(super) fn accepted(body: Value, is_duplicate: bool, correlation_id: &str) -> Response {
    let status = if is_duplicate { StatusCode::OK } else { StatusCode::ACCEPTED };
    let mut response = (status, axum::Json(body)).into_response();
    if let Ok(value) = HeaderValue::from_str(correlation_id) {
        response.headers_mut().insert(CORRELATION_HEADER, value);
    }
    if is_duplicate {
        response.headers_mut().insert(REPLAYED_HEADER, HeaderValue::from_static("true"));
    }
    response
}

//! The response to an accepted command or signal.

use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use serde::Serialize;

const CORRELATION_HEADER: HeaderName = HeaderName::from_static("x-correlation-id");
pub(super) const POSITION_HEADER: HeaderName = HeaderName::from_static("cloudlysis-position");
const REPLAYED_HEADER: HeaderName = HeaderName::from_static("idempotency-replayed");

/// Status 202, or 200 for a duplicate.
pub(super) fn accepted(body: impl Serialize, is_duplicate: bool, correlation_id: &str) -> Response {
    let status = if is_duplicate { StatusCode::OK } else { StatusCode::ACCEPTED };
    let mut response = (status, axum::Json(body)).into_response();
    if let Ok(value) = HeaderValue::from_bytes(correlation_id.as_bytes()) {
        response.headers_mut().insert(CORRELATION_HEADER, value);
    }
    if is_duplicate {
        response.headers_mut().insert(REPLAYED_HEADER, HeaderValue::from_static("true"));
    }
    response
}

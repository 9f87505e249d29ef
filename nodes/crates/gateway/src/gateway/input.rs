//! The parts of a request that several routes have in common: the path, the body, the payload and the idempotency key.

use axum::body::Body;
use axum::extract::{FromRequestParts, Path};
use axum::http::header::ACCEPT;
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode};
use cloudlysis_core::json::check_payload_depth;
use cloudlysis_core::source::exact;
use cloudlysis_core::wire::envelope::PAYLOAD_BYTES_MAX;
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_process::context;
use cloudlysis_process::memory::{self, Reservation};
use cloudlysis_process::problem::Problem;
use http_body_util::BodyExt;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::fmt::Display;
use std::ops::Deref;

pub(super) const IDEMPOTENCY_KEY: &str = "idempotency-key";

pub(super) fn bad_request(code: &str, detail: impl Display) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, code, detail.to_string())
}

/// Maximum size of the body of a command or a signal: the largest payload and the other fields.
pub(super) const BODY_BYTES_MAX: usize = PAYLOAD_BYTES_MAX + (16 << 10);

pub(super) async fn path<T: DeserializeOwned + Send>(request: &mut Parts) -> Result<T, Problem> {
    let path = Path::from_request_parts(request, &()).await;
    path.map(|Path(path)| path).map_err(|error| bad_request("invalid_path", error.body_text()))
}

/// A whole body. Its memory is reserved until it is dropped.
pub(super) struct Received {
    bytes: Vec<u8>,
    reservation: Reservation<'static>,
}

impl Deref for Received {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads a body of at most `bytes_max`. `payload_bytes_max` appears only in the error message.
pub(super) async fn body(
    caller: Option<&str>,
    body: Body,
    bytes_max: usize,
    payload_bytes_max: usize,
) -> Result<Received, Problem> {
    body_within(memory::REQUESTS.reservation(caller), body, bytes_max, payload_bytes_max).await
}

/// Only the bytes that have arrived count, so a sender cannot use up the budget by sending nothing.
pub(super) async fn body_within(
    reservation: Reservation<'static>,
    body: Body,
    bytes_max: usize,
    payload_bytes_max: usize,
) -> Result<Received, Problem> {
    let received = beginning_of_body(reservation, body, bytes_max + 1).await?;
    if received.len() > bytes_max {
        return Err(body_too_large(payload_bytes_max));
    }
    Ok(received)
}

pub(super) fn body_too_large(payload_bytes_max: usize) -> Problem {
    let detail = format!("the body is too large; a payload may have {payload_bytes_max} bytes");
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", detail)
}

/// Reads a body up to its end, or until it has this many bytes.
pub(super) async fn beginning_of_body(
    reservation: Reservation<'static>,
    mut body: Body,
    bytes_max: usize,
) -> Result<Received, Problem> {
    let mut received = Received { bytes: Vec::new(), reservation };

    while received.len() < bytes_max
        && let Some(frame) = body.frame().await
    {
        let frame = frame
            .map_err(|error| bad_request("unreadable_body", format!("the body cannot be read: {error}")))?;
        let Some(chunk) = frame.data_ref() else { continue };

        let room = bytes_max - received.len();
        received.bytes.extend_from_slice(&chunk[..chunk.len().min(room)]);
        received.reservation.grow_to(received.bytes.capacity())?;
    }
    Ok(received)
}

/// Checks the payload and returns it as the client wrote it; empty if there is none.
pub(super) fn payload(payload: Option<&RawValue>) -> Result<Vec<u8>, Problem> {
    json_field("payload", payload)
}

/// The same for a field with another name.
pub(super) fn json_field(field: &str, payload: Option<&RawValue>) -> Result<Vec<u8>, Problem> {
    let invalid = |detail: &dyn Display| bad_request(&format!("invalid_{field}"), detail);
    let payload = payload.map(RawValue::get).unwrap_or_default();
    exact::check_json(field, payload).map_err(|error| invalid(&error))?;
    if payload.len() > PAYLOAD_BYTES_MAX {
        let detail = format!("{field}: {} bytes; at most {PAYLOAD_BYTES_MAX} are allowed", payload.len());
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "payload_too_large", detail));
    }
    check_payload_depth(payload.as_bytes()).map_err(|error| invalid(&format!("{field}: {error}")))?;
    Ok(payload.as_bytes().to_vec())
}

/// Reads the id of a command or a signal: it is in the body, under the name `field`, or in the header `Idempotency-Key`. If
/// both are missing, a new id is generated.
pub(super) fn id(field: &str, in_body: Option<String>, headers: &HeaderMap) -> Result<CommandId, Problem> {
    let invalid = |detail: &dyn Display| bad_request(&format!("invalid_{field}"), detail);
    if headers.get_all(IDEMPOTENCY_KEY).iter().count() > 1 {
        return Err(invalid(&"more than one header Idempotency-Key"));
    }

    let in_header = match headers.get(IDEMPOTENCY_KEY) {
        None => None,
        Some(raw) => {
            let raw = raw.to_str().map_err(|_| invalid(&"Idempotency-Key is not ASCII text"))?;
            Some(context::idempotency_key(raw).into_owned())
        }
    };

    let id = match (in_body, in_header) {
        (Some(body), Some(header)) if body != header => {
            return Err(invalid(&format!("{field} and Idempotency-Key are different")));
        }
        (Some(id), _) | (None, Some(id)) => id,
        (None, None) => uuid::Uuid::now_v7().to_string(),
    };
    CommandId::of_idempotency_key(&id).map_err(|error| invalid(&error))
}

/// Whether the header `Accept` asks for this media type. The weight `q=0` means that a type is not accepted.
pub(super) fn prefers(headers: &HeaderMap, media_type: &str) -> bool {
    // The first type decides, so that a client which accepts several gets JSON as before.
    let first = headers.get(ACCEPT).and_then(|value| value.to_str().ok()?.split(',').next());
    let mut parts = first.unwrap_or_default().split(';').map(str::trim);
    parts.next().is_some_and(|name| name.eq_ignore_ascii_case(media_type))
        && !parts.any(|part| part.strip_prefix("q=").is_some_and(|weight| weight.parse() == Ok(0.0)))
}

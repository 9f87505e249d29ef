//! One unary gRPC call on an HTTP/2 connection, or to a router of this process.
//!
//! It uses `h2` directly. A `tonic` channel passes each call through several tasks, and does not say whether a call that timed
//! out was sent.

use super::Call;
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode, Uri};
use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::{Buf, Bytes, BytesMut};
use cloudlysis_process::context::{CALLER_HEADER, REQUEST_ID_HEADER};
use h2::Reason;
use h2::client::SendRequest;
use http_body_util::BodyExt;
use prost::Message;
use tokio::time::Instant;
use tonic::{Code, Status};
use tower::ServiceExt;

/// The largest answer is a page of dead letters with their payloads.
const RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Before each message: one byte that says whether it is compressed, and its length.
const PREFIX_BYTES: usize = 5;

/// What a node has answered.
pub(super) type Reply = Result<Bytes, Status>;

/// Why a call has no reply.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error("not sent: {0}")]
    NotSent(String),
    #[error("the connection was lost: {0}")]
    Lost(String),
    #[error("no response before the deadline")]
    TimedOut,
}

impl From<h2::Error> for Failure {
    /// RFC 9113, 6.8 and 8.7 say which calls were not processed.
    fn from(error: h2::Error) -> Self {
        let reason = error.reason();
        // A node that shuts down sends the number of the last stream that it processes. Later streams get this error.
        let came_too_late = error.is_go_away() && error.is_remote() && reason == Some(Reason::NO_ERROR);
        let was_refused = error.is_reset() && reason == Some(Reason::REFUSED_STREAM);
        if came_too_late || was_refused {
            Self::NotSent(error.to_string())
        } else {
            Self::Lost(error.to_string())
        }
    }
}

pub(super) fn frame(message: &[u8]) -> Bytes {
    let is_compressed = [0];
    let length = u32::try_from(message.len()).expect("requests are bounded").to_be_bytes();
    [&is_compressed[..], &length, message].concat().into()
}

fn unreadable() -> Status {
    Status::internal("the response of the node cannot be read")
}

/// The message in a frame. The frame must be uncompressed, and have exactly the length in its prefix.
pub(super) fn unframe(mut frame: Bytes) -> Reply {
    let is_whole =
        frame.len() >= PREFIX_BYTES && frame.get_u8() == 0 && frame.get_u32() as usize == frame.len();
    is_whole.then_some(frame).ok_or_else(unreadable)
}

pub(super) fn encode(message: &impl Message) -> Bytes {
    frame(&message.encode_to_vec())
}

pub(super) fn decode<A: Message + Default>(message: Bytes) -> Result<A, Status> {
    A::decode(message).map_err(|_| unreadable())
}

/// The request of a call without its body: the gRPC headers, the remaining time, and the context.
pub(super) fn head(uri: Uri, call: Call<'_>) -> Request<()> {
    let mut headers = HeaderMap::with_capacity(12);
    let mut add = |name: &'static str, value: &str| {
        if let Ok(value) = HeaderValue::from_bytes(value.as_bytes()) {
            headers.insert(HeaderName::from_static(name), value);
        }
    };

    add("content-type", "application/grpc");
    add("te", "trailers");

    // Rounded up, so that the node does not give up before the caller.
    let remaining_ms = call.deadline.saturating_duration_since(Instant::now()).as_millis() + 1;
    add("grpc-timeout", &format!("{remaining_ms}m"));
    if let Some(id) = call.request_id {
        add(REQUEST_ID_HEADER, id);
    }
    if let Some(name) = call.caller {
        add(CALLER_HEADER, name);
    }
    if let Some(version) = call.version {
        add(crate::versions::VERSION_HEADER, &version.to_string());
    }
    if let Some(context) = call.context {
        // These two repeat other headers, and nodes do not need them.
        context.inject(&mut |name, value| {
            if !matches!(name, "correlation-id" | "trace-id") {
                add(name, value)
            }
        });
    }

    let mut request = Request::new(());
    *request.method_mut() = Method::POST;
    *request.uri_mut() = uri;
    *request.headers_mut() = headers;
    request
}

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new().with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// Interprets a response. The outer error means that it is no gRPC answer; the inner one is the error of the node.
/// `last` are the trailers, or the headers of a response without trailers.
fn reply(status: StatusCode, last: &HeaderMap, body: Bytes) -> Result<Reply, Failure> {
    // `tonic` panics if the details are not Base64.
    if last.get(Status::GRPC_STATUS_DETAILS).is_some_and(|details| BASE64.decode(details).is_err()) {
        return Err(Failure::Lost("a response with malformed status details".to_owned()));
    }
    match Status::from_header_map(last) {
        Some(status) if status.code() == Code::Ok => Ok(unframe(body)),
        Some(status) => Ok(Err(status)),
        None if status == StatusCode::NOT_FOUND => {
            Ok(Err(Status::unimplemented("the node does not have this service")))
        }
        None => Err(Failure::Lost(format!("a response with HTTP status {status} and without a gRPC status"))),
    }
}

/// Makes one call on a connection, which must be ready. The outer error means that the node has not answered.
pub(super) async fn over_http2(
    mut connection: SendRequest<Bytes>,
    head: Request<()>,
    body: Bytes,
) -> Result<Reply, Failure> {
    // The flags say whether the request ends: not with its head (`false`), but with its body (`true`).
    let (response, mut stream) =
        connection.send_request(head, false).map_err(|error| Failure::NotSent(error.to_string()))?;
    // If the node has ended the stream already, the response says why.
    drop(stream.send_data(body, true));

    let (head, mut chunks) = response.await?.into_parts();
    let lost = |error: h2::Error| Failure::Lost(error.to_string());
    let mut body = BytesMut::new();

    // Such a response has no message: its status is in the headers.
    if head.status != StatusCode::OK || head.headers.contains_key("grpc-status") {
        return reply(head.status, &head.headers, body.freeze());
    }

    while let Some(chunk) = chunks.data().await {
        let chunk = chunk.map_err(lost)?;
        if body.len() + chunk.len() > RESPONSE_BYTES_MAX {
            return Ok(Err(Status::out_of_range("the response of the node is too large")));
        }
        chunks.flow_control().release_capacity(chunk.len()).map_err(lost)?;
        body.extend_from_slice(&chunk);
    }
    reply(head.status, &chunks.trailers().await.map_err(lost)?.unwrap_or_default(), body.freeze())
}

/// Makes one call to the router of this process, without a socket. `body` is the framed message.
pub(super) async fn in_process(router: &Router, head: Request<()>, body: Bytes) -> Reply {
    let Ok(response) = router.clone().oneshot(head.map(|()| Body::from(body))).await;

    let (head, body) = response.into_parts();
    let body = body.collect().await.map_err(|error| Status::internal(error.to_string()))?;
    let last = body.trailers().cloned().unwrap_or(head.headers);
    reply(head.status, &last, body.to_bytes()).map_err(|failure| Status::internal(failure.to_string()))?
}

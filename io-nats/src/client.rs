//! The JetStream client: publishes messages and sends requests to the JetStream API over one connection.
//!
//! Requests are plain NATS requests with our own JSON types. We do not use the JetStream layer of async-nats: it reports a
//! missing leader as "stream not found", hides error codes, and takes any reply for success. Here a response is mapped only
//! to what it proves: yes, no, or unknown ([`ApiResponse`]). A server without a leader gives "unknown", even if it responds.

mod leaders;
mod polls;
mod response;

pub(crate) use leaders::{Leaders, PROMPTLY};
pub use response::ApiResponse;

use crate::connect::Connection;
use crate::names::Names;
use async_nats::{HeaderMap, Message, Request, RequestError, RequestErrorKind};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use cloudlysis_core::ns_of_rfc3339;
use cloudlysis_core::wire::headers::{Headers, NATS_EXPECTED_STREAM};
use cloudlysis_core::wire::jetstream::{ApiError, StreamInfo, err_code};
use cloudlysis_core::wire::response::PublishResponse;
use cloudlysis_core::wire::stream::PlatformStream;
use futures_util::{Stream, StreamExt};
use polls::Polls;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// The timeout of a JetStream request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

const STREAM_INFO: &str = "STREAM.INFO.";
const STREAM_READS: [&str; 2] = [STREAM_INFO, "STREAM.MSG.GET."];

/// A message that is stored in a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredMessage {
    pub subject: String,
    pub seq: u64,
    pub headers: Headers,
    pub payload: Bytes,
    /// When it was stored, in nanoseconds since 1970, if the server reports it.
    pub stored_at_ns: Option<u64>,
}

/// Cheap to clone.
#[derive(Clone, Debug)]
pub struct JetStreamClient {
    pub(crate) connection: Arc<Connection>,
    /// Only if the process [colocates its leaders](crate::leaders::colocate).
    pub(crate) leaders: Option<Arc<Leaders>>,
    polls: Arc<Polls>,
}

/// Selects the message to read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MessageSelector<'s> {
    /// The last message on a subject.
    LastOn(&'s str),
    /// The message at a sequence.
    At(u64),
    /// The first message on a subject at or after a sequence.
    NextOn(&'s str, u64),
}

impl JetStreamClient {
    #[must_use]
    pub fn new(connection: Connection) -> Self {
        Self::of_shared(Arc::new(connection))
    }

    pub(crate) fn of_shared(connection: Arc<Connection>) -> Self {
        Self { connection, leaders: None, polls: Arc::default() }
    }

    #[must_use]
    pub fn connection(&self) -> &Connection {
        &self.connection
    }

    #[must_use]
    pub fn names(&self) -> &Names {
        self.connection.names()
    }

    /// The name of a stream on the server.
    #[must_use]
    pub fn stream(&self, stream: PlatformStream) -> &str {
        self.names().stream(stream)
    }

    /// Publishes and waits for the acknowledgement.
    pub async fn publish(&self, subject: String, headers: &Headers, payload: Bytes) -> PublishResponse {
        if !self.connection.is_connected() {
            // async-nats would queue the message and send it when the server is back, long after the caller gave up.
            return PublishResponse::Disconnected;
        }

        let headers = header_map(headers, self.names());
        let request = Request::new().payload(payload).headers(headers).timeout(Some(REQUEST_TIMEOUT));
        match self.ask_leader(subject, request).await {
            Ok(message) => publish_response(&message.payload),
            Err(error) => match error.kind() {
                RequestErrorKind::NoResponders => PublishResponse::NoResponders,
                RequestErrorKind::TimedOut => PublishResponse::TimedOut,
                RequestErrorKind::MaxPayloadExceeded => PublishResponse::Error {
                    err_code: err_code::MESSAGE_EXCEEDS_MAXIMUM,
                    description: "the message is larger than the broker's max_payload".into(),
                },
                RequestErrorKind::InvalidSubject | RequestErrorKind::Other => PublishResponse::Disconnected,
            },
        }
    }

    /// Sends a request that only the leader of a stream answers.
    async fn ask_leader(&self, subject: String, request: Request) -> Result<Message, RequestError> {
        let response = pin!(self.connection.client().send_request(subject, request));
        let Some(leaders) = &self.leaders else { return response.await };
        leaders.unless_changed(response).await.unwrap_or_else(|| Err(RequestErrorKind::TimedOut.into()))
    }

    /// Publishes without waiting for an acknowledgement. Without a connection the message is lost.
    pub async fn send(&self, subject: String, payload: Bytes) {
        if self.connection.is_connected() {
            // An error means that the connection is closed. Its owner notices that separately.
            drop(self.connection.client().publish(subject, payload).await);
        }
    }

    /// The JSON messages on a subject from now on. Others are left out. `None` if the connection is closed.
    pub async fn listen<T: DeserializeOwned + Send>(
        &self,
        subject: String,
    ) -> Option<impl Stream<Item = T> + Send + use<T>> {
        let messages = self.connection.client().subscribe(subject).await.ok()?;
        Some(messages.filter_map(|message| std::future::ready(serde_json::from_slice(&message.payload).ok())))
    }

    /// Like [`Self::send`], for the acknowledgement of a delivery. A lost one is counted.
    pub(crate) async fn acknowledge(&self, subject: String, payload: Bytes) {
        if !self.connection.is_connected()
            || self.connection.client().publish(subject, payload).await.is_err()
        {
            self.connection.count_failed_ack();
        }
    }

    /// Like [`Self::send`], with a reply subject.
    pub(crate) async fn send_with_reply(&self, subject: String, reply: String, payload: Bytes) {
        if self.connection.is_connected() {
            drop(self.connection.client().publish_with_reply(subject, reply, payload).await);
        }
    }

    /// Sends a request to the JetStream API.
    pub async fn api<T: DeserializeOwned>(&self, endpoint: &str, body: &impl Serialize) -> ApiResponse<T> {
        self.api_within(endpoint, body, REQUEST_TIMEOUT).await
    }

    /// Whether the connected server names a cluster. A single leaf node does that too.
    #[must_use]
    pub fn is_cluster(&self) -> bool {
        self.connection.is_cluster()
    }

    pub(crate) const fn colocates_leaders(&self) -> bool {
        self.leaders.is_some()
    }

    /// Like [`api`](Self::api), with another timeout.
    pub(crate) async fn api_within<T: DeserializeOwned>(
        &self,
        endpoint: &str,
        body: &impl Serialize,
        timeout: Duration,
    ) -> ApiResponse<T> {
        let Some(reply) = self.request(endpoint, body, timeout).await else { return ApiResponse::NoResponse };
        if endpoint.starts_with(STREAM_INFO) && response::lacks_leader(&reply) {
            return ApiResponse::NoResponse;
        }
        response::read(endpoint, &reply)
    }

    /// Describes a stream for a periodic task. Those that ask at the same tick share one request, so the response may
    /// lack a write that was made just before the call.
    pub(crate) async fn poll_stream(&self, stream: &'static str) -> ApiResponse<StreamInfo> {
        let poll = self.polls.join(stream, tokio::time::Instant::now());
        let endpoint = format!("{STREAM_INFO}{stream}");
        poll.get_or_init(|| self.api(&endpoint, &Value::Null)).await.clone()
    }

    /// Describes a stream as any of its servers sees it, also without a leader. The caller must check `cluster` before it
    /// trusts the state.
    pub async fn describe_unconfirmed(&self, stream: &str) -> ApiResponse<StreamInfo> {
        let endpoint = format!("{STREAM_INFO}{stream}");
        let reply = self.request(&endpoint, &Value::Null, REQUEST_TIMEOUT).await;
        reply.map_or(ApiResponse::NoResponse, |reply| response::read(&endpoint, &reply))
    }

    /// Returns the reply of the API, if there is one.
    async fn request(&self, endpoint: &str, body: &impl Serialize, timeout: Duration) -> Option<Bytes> {
        if !self.connection.is_connected() {
            // As in `publish`: the request must not be queued.
            return None;
        }

        let body = serde_json::to_vec(body).expect("API requests serialise");

        // Callers pass `null` for a request without a body.
        let body = if body == b"null" { Bytes::new() } else { Bytes::from(body) };
        let request = Request::new().payload(body).timeout(Some(timeout));
        let subject = self.names().api(endpoint);
        let reply = if STREAM_READS.iter().any(|read| endpoint.starts_with(read)) {
            self.ask_leader(subject, request).await
        } else {
            self.connection.client().send_request(subject, request).await
        };

        let is_unheard = reply.as_ref().is_err_and(|error| error.kind() == RequestErrorKind::NoResponders);
        self.connection.record_jetstream(!is_unheard);
        reply.ok().map(|message| message.payload)
    }

    /// Reads one message from the leader of the stream, so that every acknowledged message is visible. `Ok(None)` if there
    /// is no such message.
    pub async fn message(
        &self,
        stream: &str,
        which: MessageSelector<'_>,
    ) -> ApiResponse<Option<StoredMessage>> {
        #[derive(Deserialize)]
        struct Response {
            message: Raw,
        }
        #[derive(Deserialize)]
        struct Raw {
            subject: String,
            seq: u64,
            #[serde(default)]
            hdrs: String,
            #[serde(default)]
            data: String,
            #[serde(default)]
            time: String,
        }

        let body: Value = match which {
            MessageSelector::LastOn(subject) => json!({ "last_by_subj": subject }),
            MessageSelector::At(seq) => json!({ "seq": seq }),
            MessageSelector::NextOn(subject, seq) => json!({ "next_by_subj": subject, "seq": seq }),
        };
        let Raw { subject, seq, hdrs, data, time } =
            match self.api::<Response>(&format!("STREAM.MSG.GET.{stream}"), &body).await {
                ApiResponse::Ok(response) => response.message,
                ApiResponse::Error(error) if error.err_code == err_code::NO_MESSAGE_FOUND => {
                    return ApiResponse::Ok(None);
                }
                ApiResponse::Error(error) => return ApiResponse::Error(error),
                ApiResponse::NoResponse => return ApiResponse::NoResponse,
            };

        let (Ok(block), Ok(payload)) = (BASE64.decode(hdrs), BASE64.decode(data)) else {
            return ApiResponse::NoResponse;
        };
        let headers = Headers::decode(&String::from_utf8_lossy(&block)).unwrap_or_default();
        let stored_at_ns = ns_of_rfc3339(&time);
        ApiResponse::Ok(Some(StoredMessage { subject, seq, headers, payload: payload.into(), stored_at_ns }))
    }
}

/// Reads the reply to a publish.
fn publish_response(payload: &[u8]) -> PublishResponse {
    #[derive(Deserialize)]
    struct Ack {
        #[serde(default)]
        seq: u64,
        #[serde(default)]
        duplicate: bool,
        error: Option<ApiError>,
    }
    match serde_json::from_slice(payload) {
        Ok(Ack { error: Some(error), .. }) => {
            PublishResponse::Error { err_code: error.err_code, description: error.description }
        }
        Ok(Ack { error: None, seq, duplicate }) if seq > 0 => PublishResponse::Acked { seq, duplicate },
        // The reply did not come from a stream, so it proves nothing.
        Ok(_) | Err(_) => PublishResponse::TimedOut,
    }
}

fn header_map(headers: &Headers, names: &Names) -> HeaderMap {
    // Each new map has another random order, but its clones share it. Messages with one order compress better.
    static EMPTY: LazyLock<HeaderMap> = LazyLock::new(HeaderMap::new);

    let mut out = EMPTY.clone();
    for (name, value) in headers.iter() {
        let value = if name == NATS_EXPECTED_STREAM { names.translate_stream(value) } else { value };
        out.append(name, value);
    }
    out
}

/// The headers of a received message, sorted: async-nats returns them in random order.
pub(crate) fn core_headers(headers: Option<&HeaderMap>) -> Headers {
    let Some(headers) = headers else { return Headers::default() };

    let mut pairs: Vec<(&str, &str)> = Vec::with_capacity(headers.len());
    for (name, values) in headers.iter() {
        pairs.extend(values.iter().map(|value| (name.as_ref(), value.as_str())));
    }
    pairs.sort_unstable();
    pairs.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_real_ack_counts_as_acknowledged() {
        assert_eq!(
            publish_response(br#"{"stream":"S","seq":7}"#),
            PublishResponse::Acked { seq: 7, duplicate: false }
        );
        assert_eq!(
            publish_response(br#"{"stream":"S","seq":7,"duplicate": true}"#),
            PublishResponse::Acked { seq: 7, duplicate: true }
        );
        let error = br#"{"error":{"code":400,"err_code":10071,"description":"wrong last sequence: 3"},"stream":"S","seq":0}"#;
        assert!(matches!(publish_response(error), PublishResponse::Error { err_code: 10_071, .. }));
        for payload in [&b"{}"[..], b"", b"null", b"hello"] {
            assert_eq!(publish_response(payload), PublishResponse::TimedOut);
        }
    }
}

//! Calls NATS services for effects: a request and its reply on the connection of the process.
//!
//! Requests go only to subjects in the application's egress list, with the header `Idempotency-Key`. The outcomes are:
//!
//! | what happened | outcome |
//! |---|---|
//! | a reply without an error | `Done`, with status 200 |
//! | a reply with `Nats-Service-Error-Code` | `Done`, with that code if it is an HTTP error status, otherwise 422 |
//! | a reply with only `Nats-Service-Error` | `Done`, with status 500 |
//! | the subject is not in the egress list, or is invalid | `Refused`, permanently |
//! | no responders, no connection, or a secret cannot be read | `Refused`, for now: no service received the request |
//! | no reply before the timeout, or a lost connection | `Unknown` |
//!
//! If a stream stores the subject, it acknowledges the request too. That ack is not the reply of a service, so the provider
//! continues to wait.

use crate::connect::Connection;
use crate::http::{Attempt, CallResult, forbidden, unreachable};
use crate::response;
use crate::secrets::{SecretReader, Secrets};
use async_nats::client::PublishErrorKind;
use async_nats::{HeaderMap, HeaderName, HeaderValue, Message, StatusCode, Subscriber};
use bytes::Bytes;
use cloudlysis_core::effect::{NotSent, Responded};
use cloudlysis_core::manifest::{Egress, NatsRequest};
use cloudlysis_core::wire::subject::Subject;
use futures_util::StreamExt;
use serde_json::{Value, json};
use std::str::FromStr;

/// The status of a reply without an error.
const OK: u16 = 200;
/// The status of an error without a code: an internal error of the service.
const SERVICE_ERROR: u16 = 500;
/// The status of an error with a code that is not an HTTP status: the service understood the request and refused it.
const REFUSED: u16 = 422;

#[derive(Clone, Debug)]
pub struct ServiceProvider {
    connection: Connection,
    egress: Egress,
    secrets: Secrets,
}

impl ServiceProvider {
    /// A provider that sends requests only to subjects in the egress list, and puts these secrets into headers.
    #[must_use]
    pub const fn new(connection: Connection, egress: Egress, secrets: Secrets) -> Self {
        Self { connection, egress, secrets }
    }

    /// Sends one request with an idempotency key.
    pub async fn execute(&self, request: &NatsRequest, attempt: Attempt<'_>) -> CallResult {
        let Attempt { tenant, idempotency_key, timeout, .. } = attempt;
        let mut secrets = self.secrets.of_tenant(tenant);
        let subject = &request.subject;
        let mut replies = match self.send(request, idempotency_key, &mut secrets).await {
            Ok(replies) => replies,
            Err(not_sent) => return CallResult::not_sent(not_sent),
        };

        let mut stored_by = None;
        match tokio::time::timeout(timeout, first_response(&mut replies, &mut stored_by)).await {
            Ok(Some(reply)) if reply.status == Some(StatusCode::NO_RESPONDERS) => {
                CallResult::not_sent(unreachable(format!("no service listens on {subject}")))
            }
            Ok(Some(reply)) => CallResult::responded(responded(&reply)).redacted(attempt, &secrets),
            Ok(None) => CallResult::unknown("the connection to the broker was closed".into()),
            Err(_) => {
                let stored = stored_by.map(|stream| format!("; stream `{stream}` stored the request"));
                CallResult::unknown(format!(
                    "no service responded within {} ms{}",
                    timeout.as_millis(),
                    stored.unwrap_or_default()
                ))
            }
        }
    }

    /// Publishes the request, and returns the subscription for its replies.
    async fn send(
        &self,
        request: &NatsRequest,
        idempotency_key: &str,
        secrets: &mut SecretReader<'_>,
    ) -> Result<Subscriber, NotSent> {
        let NatsRequest { subject, body, .. } = request;
        let invalid_subject = || forbidden(format!("`{subject}` is not a valid subject"));
        let disconnected = || unreachable("there is no connection to the broker".into());

        if Subject::parse(subject).is_err() {
            return Err(invalid_subject());
        }
        if !self.egress.allows_subject(subject) {
            return Err(forbidden(format!("nats:{subject} is not in the application's egress list")));
        }
        let headers = Self::headers(request, idempotency_key, secrets)?;
        if !self.connection.is_connected() {
            // async-nats would queue the request and send it when the broker is back, long after the caller gave up.
            return Err(disconnected());
        }

        let payload = body.as_ref().map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let client = self.connection.client();
        let inbox = client.new_inbox();
        let replies = client.subscribe(inbox.clone()).await.map_err(|_| disconnected())?;
        let published = client.publish_with_reply_and_headers(subject.clone(), inbox, headers, payload).await;
        published.map_err(|error| match error.kind() {
            PublishErrorKind::MaxPayloadExceeded => {
                forbidden("the request is larger than the broker's max_payload".into())
            }
            PublishErrorKind::InvalidSubject => invalid_subject(),
            PublishErrorKind::Send => disconnected(),
        })?;
        Ok(replies)
    }

    /// The headers of the manifest with their secrets, and the idempotency key.
    fn headers(
        request: &NatsRequest,
        idempotency_key: &str,
        reader: &mut SecretReader<'_>,
    ) -> Result<HeaderMap, NotSent> {
        let mut secrets = Vec::with_capacity(request.secret_headers.len());
        for header in request.secret_headers.iter() {
            secrets.push((header.name.as_str(), reader.header(header)?));
        }

        let plain = request.headers.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        let secrets = secrets.iter().map(|(name, value)| (*name, value.as_str()));
        let mut headers = HeaderMap::new();
        for (name, value) in plain.chain(secrets).chain([("Idempotency-Key", idempotency_key)]) {
            let parsed = HeaderName::from_str(name).ok().zip(HeaderValue::from_str(value).ok());
            let (name, value) = parsed.ok_or_else(|| forbidden(format!("header `{name}` cannot be sent")))?;
            headers.insert(name, value);
        }
        Ok(headers)
    }
}

/// A request that can never be sent.
/// The first reply that is not the ack of a stream. `stored_by` is set to the stream that acknowledged the request.
async fn first_response(replies: &mut Subscriber, stored_by: &mut Option<String>) -> Option<Message> {
    loop {
        let reply = replies.next().await?;
        match acknowledging_stream(&reply) {
            Some(StreamAck::StoredBy(stream)) => *stored_by = Some(stream),
            Some(StreamAck::Refused) => {}
            None => return Some(reply),
        }
    }
}

/// The response of a stream that captures the subject.
enum StreamAck {
    StoredBy(String),
    Refused,
}

/// The response of a stream, if this reply comes from a stream and not from a service.
fn acknowledging_stream(reply: &Message) -> Option<StreamAck> {
    const FIELDS: [&str; 8] = ["stream", "seq", "domain", "duplicate", "val", "batch", "count", "error"];

    // The ack of a stream is short and has no headers, so other replies need not be parsed.
    if reply.headers.is_some() || reply.payload.len() > 1024 {
        return None;
    }
    let Ok(Value::Object(fields)) = serde_json::from_slice(&reply.payload) else { return None };

    let has_only_ack_fields = fields.keys().all(|field| FIELDS.contains(&field.as_str()));
    let stream = fields.get("stream")?.as_str()?;
    if !has_only_ack_fields || !fields.get("seq").is_some_and(Value::is_u64) {
        return None;
    }
    Some(if fields.contains_key("error") {
        StreamAck::Refused
    } else {
        StreamAck::StoredBy(stream.to_owned())
    })
}

/// The status and the body of a service's reply: see the table in the module documentation.
fn responded(reply: &Message) -> Responded {
    let header =
        |name: &str| reply.headers.as_ref().and_then(|headers| headers.get(name)).map(HeaderValue::as_str);
    let error = header("Nats-Service-Error");
    let code = header("Nats-Service-Error-Code");
    let status = match (error, code) {
        (None, None) => OK,
        (Some(_), None) => SERVICE_ERROR,
        (_, Some(code)) => {
            code.trim().parse().ok().filter(|code| (400..600).contains(code)).unwrap_or(REFUSED)
        }
    };

    let body = response::body_of(&reply.payload, None).map(|body| {
        // Services often describe an error only in the headers.
        let only_in_headers = body.is_null() && status != OK;
        if only_in_headers { json!({ "code": code, "error": error }) } else { body }
    });
    response::responded(status, body)
}

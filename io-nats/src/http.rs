//! Calls services over HTTP for effects.
//!
//! Calls go only to targets in the application's egress list. Redirects are not followed, and proxies from the environment
//! are not used. The outcome depends on what is certain:
//!
//! | what happened | outcome |
//! |---|---|
//! | a response with a status | `Done`; `answer` reads its body |
//! | the target is not in the egress list, or is not a URL | `Refused`, permanently |
//! | no connection was established, or a secret cannot be read | `Refused`, for now |
//! | any later error | `Unknown` |
//!
//! Services close idle connections. If a call is sent at that moment, nobody knows whether the service read it. Therefore an
//! at-most-once effect uses a new connection, and other effects reuse connections only for a short time.
//!
//! Limits: at most [`ANSWER_BYTES_MAX`] of a body are read. For a longer body the result is the status with a `null` body.

use crate::answer::{self, TooLong};
use crate::secrets::Secrets;
use bytes::BytesMut;
use cloudlysis_core::Outcome;
use cloudlysis_core::effect::{Answered, NotSent};
use cloudlysis_core::manifest::{Delivery, Egress, HttpRequest, NOT_NOW_STATUSES};
use reqwest::header::{
    ACCEPT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER,
};
use reqwest::{Client, ClientBuilder, Method, Url, redirect};
use serde_json::Value;
use std::time::{Duration, SystemTime};
use thiserror::Error;

/// Size of the longest response body that is read, in bytes.
pub const ANSWER_BYTES_MAX: usize = 1 << 20;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long an idle connection may be reused. Most servers close idle connections after five seconds or more.
const IDLE_MAX: Duration = Duration::from_secs(3);

#[derive(Debug, Error)]
#[error("the HTTP client cannot be set up: {0}")]
pub struct SetupError(#[from] reqwest::Error);

/// The result of a call.
#[derive(Clone, PartialEq, Debug)]
pub struct CallResult {
    pub outcome: Outcome<Answered, NotSent>,
    /// The reason for a missing response, with its causes.
    pub no_answer: Option<String>,
}

impl CallResult {
    pub(crate) const fn answered(answered: Answered) -> Self {
        Self { outcome: Outcome::Done(answered), no_answer: None }
    }

    /// No service received the request. `forbidden` means that a retry cannot help.
    pub(crate) const fn not_sent(detail: String, forbidden: bool) -> Self {
        Self { outcome: Outcome::Refused(NotSent { detail, forbidden }), no_answer: None }
    }

    pub(crate) const fn unknown(reason: String) -> Self {
        Self { outcome: Outcome::Unknown, no_answer: Some(reason) }
    }
}

#[derive(Clone, Debug)]
pub struct HttpProvider {
    /// For effects that may be repeated: it reuses connections.
    reusing: Client,
    /// For at-most-once effects: it opens a new connection for each call.
    connecting: Client,
    egress: Egress,
    secrets: Secrets,
}

/// Creates an HTTP client. On systems without CA certificates, such as small containers, the client refuses every
/// certificate, but calls without TLS still work.
///
/// # Errors
/// [`SetupError`] if there is no TLS provider, or if a requested option is not available.
pub fn client(configure: impl Fn(ClientBuilder) -> ClientBuilder) -> Result<Client, SetupError> {
    configure(Client::builder()).build().or_else(|error| {
        let without = configure(Client::builder().tls_certs_only([])).build();
        if without.is_ok() {
            tracing::warn!(%error, "no CA certificates were found: calls to https:// will fail");
        }
        without.map_err(|_| error.into())
    })
}

fn for_effects(client: ClientBuilder) -> ClientBuilder {
    client
        .redirect(redirect::Policy::none())
        .connect_timeout(CONNECT_TIMEOUT)
        .pool_idle_timeout(IDLE_MAX)
        .no_proxy()
        .user_agent(concat!("cloudlysis/", env!("CARGO_PKG_VERSION")))
}

impl HttpProvider {
    /// A provider that calls only targets in the egress list, and puts these secrets into headers.
    ///
    /// # Errors
    /// [`SetupError`] if TLS cannot be set up.
    pub fn new(egress: Egress, secrets: Secrets) -> Result<Self, SetupError> {
        let reusing = client(for_effects)?;
        let connecting = client(|client| for_effects(client).pool_max_idle_per_host(0))?;
        Ok(Self { reusing, connecting, egress, secrets })
    }

    /// Makes one call with an idempotency key.
    pub async fn execute(
        &self,
        request: &HttpRequest,
        delivery: Delivery,
        idempotency_key: &str,
        timeout: Duration,
    ) -> CallResult {
        // The flag of `not_sent` says whether the refusal is permanent.
        let forbidden = |detail: String| CallResult::not_sent(detail, true);
        let url = match self.allowed(&request.url) {
            Ok(url) => url,
            Err(detail) => return forbidden(detail),
        };
        let Ok(method) = Method::from_bytes(request.method.as_bytes()) else {
            return forbidden(format!("`{}` is not a valid method", request.method));
        };
        let mut headers = match self.headers(request, idempotency_key) {
            Ok(headers) => headers,
            Err(NotSent { detail, forbidden }) => return CallResult::not_sent(detail, forbidden),
        };
        if request.body.is_none() && [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
            // Some servers answer 411 without this header.
            headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
        }

        let client = match delivery {
            Delivery::AtLeastOnce => &self.reusing,
            Delivery::AtMostOnce => &self.connecting,
        };
        let mut call = client.request(method, url).headers(headers).timeout(timeout);
        if let Some(body) = &request.body {
            call = call.json(body);
        }

        match call.send().await {
            Ok(response) => answered(response, timeout).await,
            Err(error) if error.is_builder() => forbidden(causes(error)),
            Err(error) if error.is_connect() => CallResult::not_sent(not_connected(error), false),
            Err(error) => CallResult::unknown(interrupted(error, timeout)),
        }
    }

    /// The headers of the manifest with their secrets, and those that every call has.
    fn headers(&self, request: &HttpRequest, idempotency_key: &str) -> Result<HeaderMap, NotSent> {
        let mut headers = HeaderMap::new();
        for (name, value) in &request.headers {
            let (name, value) = parse_header(name, value)?;
            headers.append(name, value);
        }

        for header in request.secret_headers.iter() {
            let value = self.secrets.fill(header).map_err(|error| {
                tracing::error!(%error, "a call cannot be made");
                NotSent { detail: error.to_string(), forbidden: false }
            })?;
            let (name, mut value) = parse_header(&header.name, &value)?;
            value.set_sensitive(true);
            headers.append(name, value);
        }

        let Ok(key) = HeaderValue::from_str(idempotency_key) else {
            return Err(NotSent { detail: "the idempotency key cannot be sent".into(), forbidden: true });
        };
        headers.insert("idempotency-key", key);
        // Responses are small, so compression is not requested. Compressed responses are decoded all the same.
        headers.entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("identity"));
        Ok(headers)
    }

    /// Parses a URL and checks it against the egress list. The error says why it must not be called.
    fn allowed(&self, url: &str) -> Result<Url, String> {
        let url = Url::parse(url).map_err(|error| format!("`{url}` is not a URL: {error}"))?;
        if !["http", "https"].contains(&url.scheme()) {
            return Err(format!("scheme `{}` is not supported", url.scheme()));
        }

        let (Some(host), Some(port)) = (url.host_str(), url.port_or_known_default()) else {
            return Err(format!("`{url}` has no host"));
        };
        let target = format!("{host}:{port}");
        if self.egress.allows_target(&target) {
            Ok(url)
        } else {
            Err(format!("{target} is not in the application's egress list"))
        }
    }
}

fn parse_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), NotSent> {
    let parsed = HeaderName::from_bytes(name.as_bytes()).ok().zip(HeaderValue::from_str(value).ok());
    parsed.ok_or_else(|| NotSent { detail: format!("header `{name}` cannot be sent"), forbidden: true })
}

/// Reads the response. A partial body is never returned, because the caller could not distinguish it from a complete one.
async fn answered(mut response: reqwest::Response, timeout: Duration) -> CallResult {
    let status = response.status().as_u16();
    let header = |name| response.headers().get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let retry_after_ms = header(RETRY_AFTER).and_then(|value| retry_after_ms(value, SystemTime::now()));
    let content_type = header(CONTENT_TYPE).map(str::to_owned);

    let mut bytes = BytesMut::new();
    let body = loop {
        match response.chunk().await {
            Ok(Some(chunk)) if bytes.len() + chunk.len() <= ANSWER_BYTES_MAX => {
                bytes.extend_from_slice(&chunk)
            }
            Ok(Some(_)) => break Err(TooLong),
            Ok(None) => break answer::body_of(&bytes, content_type.as_deref()),
            // The status says that the request was not processed. The body is only informative.
            Err(_) if NOT_NOW_STATUSES.contains(&status) => break Ok(Value::Null),
            // The service has decided, but the saga needs the body: the call must be retried with the same key.
            Err(error) => return CallResult::unknown(interrupted(error, timeout)),
        }
    };

    let body = body.unwrap_or_else(|TooLong| {
        tracing::warn!(
            status,
            bytes_max = answer::BODY_BYTES_MAX,
            "a response is too long: its body is ignored"
        );
        Value::Null
    });
    CallResult::answered(Answered { status, body, retry_after_ms })
}

/// How long to wait before a retry, according to the service: seconds or a date (RFC 9110, section 10.2.3).
fn retry_after_ms(value: &str, now: SystemTime) -> Option<u64> {
    let value = value.trim();
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(value.parse::<u64>().map_or(u64::MAX, |seconds| seconds.saturating_mul(1000)));
    }
    let until = httpdate::parse_http_date(value).ok()?;
    let wait = until.duration_since(now).unwrap_or_default();
    Some(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX))
}

/// An error and its causes in one line, without the URL, because it may contain a token.
#[must_use]
pub fn causes(error: reqwest::Error) -> String {
    with_causes(&error.without_url())
}

/// An error and its causes in one line.
#[must_use]
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut line = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let text = next.to_string();

        // Many errors already contain the text of their cause.
        if !line.contains(&text) {
            line = format!("{line}: {text}");
        }
        cause = next.source();
    }
    line
}

fn not_connected(error: reqwest::Error) -> String {
    if error.is_timeout() {
        return format!("no connection within {} s", CONNECT_TIMEOUT.as_secs());
    }
    causes(error)
}

fn interrupted(error: reqwest::Error, timeout: Duration) -> String {
    if error.is_timeout() {
        return format!("no complete response within {} ms", timeout.as_millis());
    }
    causes(error)
}

#[cfg(test)]
mod tests;

//! One HTTP/1.1 request and its whole response.
//!
//! ```text
//! request ─► an idle connection ─ none, or closed before the request was written ─► a new connection ─► response ─► pool
//! ```
//!
//! Invariants: a request is written at most once. A connection is reused only after its whole response was read.
//!
//! Limit: a connection is reused within [`IDLE_MAX`].

use super::body::{self, BodyError};
use super::connector::{self, Connector, no_connection_within};
use super::errors::with_causes;
use super::{basic_authorization, forbidden, unreachable};
use bytes::Bytes;
use cloudlysis_core::effect::NotSent;
use http_body_util::Full;
use hyper::header::{ACCEPT, ACCEPT_ENCODING, AUTHORIZATION, HOST, HeaderMap, HeaderValue, USER_AGENT};
use hyper::{Method, Uri};
use hyper_util::client::legacy::connect::{CaptureConnection, capture_connection};
use hyper_util::client::legacy::{self, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use percent_encoding::percent_decode_str;
use reqwest::Url;
use std::error::Error;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

const AGENT: HeaderValue = HeaderValue::from_static(concat!("cloudlysis/", env!("CARGO_PKG_VERSION")));
/// How long an idle connection may be reused. Most servers close idle connections after five seconds or more.
const IDLE_MAX: Duration = Duration::from_secs(3);

const HEADERS_MAX: usize = 256;

#[derive(Clone)]
pub(super) struct Request {
    pub(super) method: Method,
    pub(super) url: Url,
    pub(super) headers: HeaderMap,
    pub(super) body: Option<Bytes>,
}

pub(super) struct Response {
    pub(super) status: u16,
    pub(super) headers: HeaderMap,
    /// It is whole and not compressed.
    pub(super) body: Result<Vec<u8>, BodyError>,
}

/// Why there is no response. No text contains the URL, because that may contain a token.
pub(super) enum NoResponse {
    NotSent(NotSent),
    /// The service may have received the request.
    Interrupted(String),
}

impl From<NotSent> for NoResponse {
    fn from(not_sent: NotSent) -> Self {
        Self::NotSent(not_sent)
    }
}

impl From<legacy::Error> for NoResponse {
    fn from(error: legacy::Error) -> Self {
        // The error itself says only in which phase it happened.
        let cause = error.source().unwrap_or(&error);
        if error.is_connect() {
            Self::NotSent(connector::not_sent(cause))
        } else {
            Self::Interrupted(with_causes(cause))
        }
    }
}

pub(super) struct Client(legacy::Client<Connector, Full<Bytes>>);

impl Client {
    pub(super) fn new(connector: Connector, reuses_connections: bool) -> Self {
        let mut builder = legacy::Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX);
        // The service has decided, so its response is read even if it is unusual.
        builder.http1_allow_obsolete_multiline_headers_in_responses(true);
        builder.http1_allow_spaces_after_header_name_in_responses(true);
        builder.http1_max_headers(HEADERS_MAX);
        if !reuses_connections {
            builder.pool_max_idle_per_host(0);
        }
        Self(builder.build(connector))
    }

    /// Sends a request, and reads at most `bytes_max` of the body of its response.
    pub(super) async fn send(
        &self,
        request: Request,
        timeout: Duration,
        bytes_max: usize,
    ) -> Result<Response, NoResponse> {
        let deadline = Instant::now() + timeout;
        let timed_out = || format!("no complete response within {} ms", timeout.as_millis());
        let (response, connection) = self.start(request)?;

        let response = match timeout_at(deadline, response).await {
            Ok(Ok(response)) => response,
            Ok(Err(error)) => return Err(error.into()),
            Err(_) if connection.connection_metadata().is_none() => {
                return Err(unreachable(no_connection_within(timeout)).into());
            }
            Err(_) => return Err(NoResponse::Interrupted(timed_out())),
        };

        let (mut head, body) = response.into_parts();
        let body = timeout_at(deadline, body::read(body, bytes_max)).await;
        let body = body.unwrap_or_else(|_| Err(BodyError::Interrupted(timed_out())));
        let body = body.and_then(|body| body::decompress(body, &mut head.headers, bytes_max));
        Ok(Response { status: head.status.as_u16(), headers: head.headers, body })
    }

    /// The second result shows whether the request has got a connection. Until then, nothing of it is written.
    fn start(&self, request: Request) -> Result<(ResponseFuture, CaptureConnection), NotSent> {
        let mut message = request.into_message()?;
        let connection = capture_connection(&mut message);
        Ok((self.0.request(message), connection))
    }
}

/// The URL without its credentials and its fragment.
fn target_of(url: &Url) -> String {
    let mut target = [url.scheme(), "://", host_and_port(url), url.path()].concat();
    if let Some(query) = url.query() {
        target.extend(["?", query]);
    }
    target
}

/// Without the default port of the scheme.
fn host_and_port(url: &Url) -> &str {
    url.authority().rsplit('@').next().unwrap_or_default()
}

impl Request {
    /// Adds the headers that the caller has not set.
    fn into_message(self) -> Result<hyper::Request<Full<Bytes>>, NotSent> {
        let Self { method, url, mut headers, body } = self;
        let target = Uri::try_from(target_of(&url));
        let target = target.map_err(|error| forbidden(format!("the URL cannot be sent: {error}")))?;
        let host = HeaderValue::from_str(host_and_port(&url));

        headers.entry(HOST).or_insert(host.map_err(|_| forbidden("the host cannot be sent".to_owned()))?);
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("*/*"));
        // Responses are small, so compression is not requested. Compressed responses are decoded all the same.
        headers.entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("identity"));
        headers.entry(USER_AGENT).or_insert(AGENT);
        if let Some(credentials) = credentials_in(&url) {
            headers.entry(AUTHORIZATION).or_insert(credentials);
        }

        let mut message = hyper::Request::new(Full::new(body.unwrap_or_default()));
        *message.method_mut() = method;
        *message.uri_mut() = target;
        *message.headers_mut() = headers;
        Ok(message)
    }
}

/// Basic authentication with the user and the password of a URL, if it has them.
fn credentials_in(url: &Url) -> Option<HeaderValue> {
    if url.username().is_empty() && url.password().is_none() {
        return None;
    }

    let user = Vec::from_iter(percent_decode_str(url.username()));
    let password = Vec::from_iter(percent_decode_str(url.password().unwrap_or_default()));
    HeaderValue::try_from(basic_authorization(user, password)).ok()
}

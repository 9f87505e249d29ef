//! Tokens for the OAuth2 grant `client_credentials` (RFC 6749, section 4.4).
//!
//! Calls with the same credentials share one token, and only one of them requests it at a time. The others wait for that
//! result, also if it is an error. A token is replaced shortly before it expires, or after a service has refused it.
//! After `Retry-After` of the token server, no token is requested for that time.
//!
//! Tokens are only in memory, and in no error. Limit: at most [`TOKENS_MAX`] are kept.

use super::body::BodyError;
use super::exchange::{Client, NoResponse, Request, Response};
use super::{basic_authorization, retry_after_ms};
use cloudlysis_core::effect::{NotSent, Obstacle};
use cloudlysis_core::manifest::{BodyFormat, Lists, OAuth2};
use hyper::header::RETRY_AFTER;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue};
use reqwest::{Method, Url};
use ring::digest::{SHA256, digest};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

const TOKENS_MAX: usize = 16_384;
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// A token is replaced this long before it expires, but not in the first half of its life.
const MARGIN: Duration = Duration::from_secs(60);

/// The life of a token whose server does not state one.
const LIFETIME_DEFAULT: Duration = Duration::from_secs(3600);

/// The longest time for which `Retry-After` keeps all calls from requesting a token.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Types of tokens that need a proof of a key. Servers have many names for bearer tokens, so all others count as those.
const BOUND_TYPES: [&str; 3] = ["dpop", "mac", "pop"];

const FORM: BodyFormat = BodyFormat::Form(Lists::Repeated);

/// The characters that are encoded in a form.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The error codes of section 5.2. Any other text of the server could repeat a secret.
const ERROR_CODES: [&str; 6] = [
    "invalid_request",
    "invalid_client",
    "invalid_grant",
    "unauthorized_client",
    "unsupported_grant_type",
    "invalid_scope",
];

pub(super) struct TokenRequest {
    client: Arc<Client>,
    url: Url,
    authorization: Option<String>,
    form: String,
    /// The client's certificate, because a server may bind its tokens to it (RFC 8705).
    certificate: Option<String>,
}

#[derive(Clone)]
pub(super) struct Token {
    pub(super) value: Arc<str>,
    pub(super) requested_at: Instant,
    usable_for: Duration,
}

/// Why there is no token.
#[derive(Clone)]
struct NoToken {
    /// A text for operators.
    reason: String,
    /// The end of the pause that the server has asked for.
    retry_at: Option<Instant>,
}

impl NoToken {
    fn time_to_wait(&self) -> Duration {
        self.retry_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(Instant::now()))
    }
}

impl From<String> for NoToken {
    fn from(reason: String) -> Self {
        Self { reason, retry_at: None }
    }
}

impl From<NoToken> for NotSent {
    fn from(error: NoToken) -> Self {
        let retry_after_ms = error.time_to_wait().as_micros().div_ceil(1_000) as u64;
        let detail = format!("no token from `token_url`: {}", error.reason);
        Self { detail, obstacle: Obstacle::Credentials { retry_after_ms } }
    }
}

/// What the token server has said for one set of credentials.
#[derive(Default)]
struct Responses {
    /// It stays after an error: one call may have been refused for another reason.
    token: Option<Token>,
    /// The last response, and when it came.
    last: Option<(Instant, Result<Token, NoToken>)>,
}

type Slot = tokio::sync::Mutex<Responses>;

#[derive(Clone, Default)]
pub(super) struct Tokens(Arc<Mutex<BTreeMap<Vec<u8>, Arc<Slot>>>>);

impl fmt::Debug for Tokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tokens").finish_non_exhaustive()
    }
}

impl Tokens {
    /// A usable token other than the `refused` one.
    pub(super) async fn get(
        &self,
        request: &TokenRequest,
        refused: Option<&Token>,
        timeout: Duration,
    ) -> Result<Token, NotSent> {
        let asked_at = Instant::now();
        let is_usable = |token: &Token| {
            let is_refused = refused.is_some_and(|refused| refused.requested_at == token.requested_at);
            !is_refused && token.requested_at.elapsed() < token.usable_for
        };

        let slot = self.slot(request);
        let get = async {
            let Responses { token, last } = &mut *slot.lock().await;
            if let Some(token) = token.as_ref().filter(|token| is_usable(token)) {
                return Ok(token.clone());
            }

            match last {
                Some((at, result)) if *at > asked_at => result.clone(),
                Some((_, Err(error))) if !error.time_to_wait().is_zero() => Err(error.clone()),
                Some(_) | None => {
                    // The outer timeout must come first. A stored one would also fail calls that have more time.
                    let result = request.send(timeout + Duration::from_secs(1)).await;
                    *token = result.clone().ok().or(token.take());
                    last.insert((Instant::now(), result)).1.clone()
                }
            }
        };

        let result = tokio::time::timeout(timeout, get).await;
        let timed_out = |_| NoToken::from(format!("no response within {} ms", timeout.as_millis()));
        Ok(result.map_err(timed_out)??)
    }

    fn slot(&self, request: &TokenRequest) -> Arc<Slot> {
        let TokenRequest { client: _, url, authorization, form, certificate } = request;
        let identity = json!([url.as_str(), authorization, form, certificate]).to_string();
        let key = digest(&SHA256, identity.as_bytes()).as_ref().to_vec();

        let mut slots = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if slots.len() >= TOKENS_MAX && !slots.contains_key(&key) {
            slots.retain(|_, slot| Arc::strong_count(slot) > 1);
        }
        Arc::clone(slots.entry(key).or_default())
    }
}

impl TokenRequest {
    pub(super) fn new(grant: &OAuth2, id: &str, secret: &str, url: Url, client: Arc<Client>) -> Self {
        let mut form = json!({ "grant_type": "client_credentials" });
        for (name, value) in &grant.parameters {
            form[name] = value.as_str().into();
        }

        let mut authorization = None;
        if grant.has_credentials_in_form {
            form["client_id"] = id.into();
            form["client_secret"] = secret.into();
        } else {
            // Section 2.3.1: unlike in other basic authentication, both parts are encoded first.
            let encode = |part| utf8_percent_encode(part, RESERVED).to_string();
            authorization = Some(basic_authorization(encode(id), encode(secret)));
        }
        Self { client, url, authorization, form: FORM.encode(&form), certificate: None }
    }

    pub(super) fn bound_to(self, certificate: Option<&str>) -> Self {
        Self { certificate: certificate.map(str::to_owned), ..self }
    }

    async fn send(&self, timeout: Duration) -> Result<Token, NoToken> {
        let requested_at = Instant::now();
        let mut headers = HeaderMap::new();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(FORM.content_type()));
        headers.insert(ACCEPT, HeaderValue::from_static("application/json"));
        if let Some(authorization) = &self.authorization {
            headers.insert(AUTHORIZATION, authorization.parse().expect("Base64 can be sent"));
        }

        let body = Some(self.form.clone().into());
        let request = Request { method: Method::POST, url: self.url.clone(), headers, body };
        let response = match self.client.send(request, timeout, RESPONSE_BYTES_MAX).await {
            Ok(response) => response,
            Err(NoResponse::NotSent(not_sent)) => return Err(not_sent.detail.into()),
            Err(NoResponse::Interrupted(reason)) => return Err(reason.into()),
        };
        if !(200..300).contains(&response.status) {
            return Err(refusal(response));
        }

        let body = response.body.map_err(|error| match error {
            BodyError::TooLong => format!("the response has more than {RESPONSE_BYTES_MAX} bytes"),
            BodyError::UnsupportedEncoding(_) => {
                "the response has an encoding other than gzip or deflate".to_owned()
            }
            BodyError::Interrupted(reason) => reason,
        })?;

        Ok(read_token(&serde_json::from_slice(&body).unwrap_or_default(), requested_at)?)
    }
}

fn refusal(Response { status, headers, body }: Response) -> NoToken {
    let body: Value = serde_json::from_slice(&body.unwrap_or_default()).unwrap_or_default();
    let code = ERROR_CODES.iter().find(|code| body["error"] == **code).map(|code| format!(" ({code})"));

    let retry_after =
        headers.get(RETRY_AFTER).and_then(|value| retry_after_ms(value.to_str().ok()?, SystemTime::now()));
    let retry_at = retry_after.map(|ms| Instant::now() + Duration::from_millis(ms).min(PAUSE_MAX));
    NoToken { reason: format!("status {status}{}", code.unwrap_or_default()), retry_at }
}

fn read_token(body: &Value, requested_at: Instant) -> Result<Token, String> {
    let token_type = body["token_type"].as_str().unwrap_or_default();
    if let Some(name) = BOUND_TYPES.iter().find(|name| name.eq_ignore_ascii_case(token_type)) {
        return Err(format!("`token_type` is `{name}`, but only bearer tokens are supported"));
    }

    let is_sendable = |token: &&str| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic());
    let value = body["access_token"]
        .as_str()
        .filter(is_sendable)
        .ok_or("the response has no valid `access_token`")?;

    // Some servers send the number as a string.
    let expires_in = &body["expires_in"];
    let seconds = expires_in.as_f64().or_else(|| expires_in.as_str()?.parse().ok());
    let lifetime =
        seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()).unwrap_or(LIFETIME_DEFAULT);
    Ok(Token { value: value.into(), requested_at, usable_for: lifetime - MARGIN.min(lifetime / 2) })
}

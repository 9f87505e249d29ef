//! Calls services over HTTP for effects.
//!
//! Calls go only to targets in the application's egress list. Redirects are not followed. A [`Proxy`] is used only if the
//! settings name it. The outcome depends on what is certain:
//!
//! | what happened | outcome |
//! |---|---|
//! | a response with a status | `Done`; `response` reads its body |
//! | the target is not in the egress list, or is not a URL | `Refused`, permanently |
//! | no connection was established, or a secret or a token is not available | `Refused`, for now |
//! | any later error | `Unknown` |
//!
//! Services close idle connections. If a call is sent at that moment, nobody knows whether the service read it. Therefore an
//! at-most-once effect uses a new connection, and other effects reuse connections only for a short time.
//!
//! After status 401 or 403 for a cached token, the call is repeated once with a new one. In a response that is no success, the
//! secrets of the call are replaced by `***`, because some services repeat a key that they refuse.
//!
//! Limits: at most [`RESPONSE_BYTES_MAX`] of a body are read. Only gzip and deflate are decoded, and only once. For a longer body
//! or another encoding, the result is the status with a `null` body.

mod body;
mod clients;
mod connector;
mod errors;
mod exchange;
mod oauth;
mod other_requests;
mod proxy;
mod signature;

pub use connector::Stream;
pub use errors::{SetupError, causes, with_causes};
pub use other_requests::client;
pub use proxy::Proxy;

use crate::response::{self, Lost};
use crate::secrets::{CredentialError, KeyEncoding, SecretReader, Secrets};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use body::BodyError;
use bytes::Bytes;
use clients::{Clients, Profile};
use cloudlysis_core::Outcome;
use cloudlysis_core::effect::{NotSent, Obstacle, Responded};
use cloudlysis_core::manifest::{
    Allowed, Auth, Delivery, EffectDef, Egress, HttpRequest, NOT_NOW_STATUSES, OAuth2, SIGNATURE_HEADERS,
    StatusClass,
};
use cloudlysis_core::wire::id::TenantId;
use exchange::{Client, NoResponse, Request, Response};
use oauth::{TokenRequest, Tokens};
use reqwest::header::{
    AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER,
};
use reqwest::{Method, Url};
use serde_json::Value;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

/// Size of the longest response body that is read, in bytes.
pub const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The number of headers of a usual call.
const USUAL_HEADERS: usize = 12;

const BASIC_SCHEME: &str = "Basic ";

/// The result of a call.
#[derive(Clone, PartialEq, Debug)]
pub struct CallResult {
    pub outcome: Outcome<Responded, NotSent>,
    /// The reason for a missing response, with its causes.
    pub no_response: Option<String>,
}

impl CallResult {
    pub(crate) const fn responded(responded: Responded) -> Self {
        Self { outcome: Outcome::Done(responded), no_response: None }
    }

    /// No service received the request.
    pub(crate) const fn not_sent(not_sent: NotSent) -> Self {
        Self { outcome: Outcome::Refused(not_sent), no_response: None }
    }

    pub(crate) const fn unknown(reason: String) -> Self {
        Self { outcome: Outcome::Unknown, no_response: Some(reason) }
    }

    /// Removes secrets from a response that is no success.
    pub(crate) fn redacted(mut self, attempt: Attempt<'_>, secrets: &SecretReader<'_>) -> Self {
        if let Outcome::Done(Responded { status, body, .. }) = &mut self.outcome
            && !attempt.is_success(*status)
        {
            redact(body, secrets);
        }
        self
    }
}

fn redact(value: &mut Value, secrets: &SecretReader<'_>) {
    match value {
        Value::String(text) => secrets.redact(text),
        Value::Array(items) => items.iter_mut().for_each(|item| redact(item, secrets)),
        Value::Object(fields) => fields.values_mut().for_each(|field| redact(field, secrets)),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

pub(crate) const fn forbidden(detail: String) -> NotSent {
    NotSent { detail, obstacle: Obstacle::Forbidden }
}

pub(crate) const fn unreachable(detail: String) -> NotSent {
    NotSent { detail, obstacle: Obstacle::Unreachable }
}

const fn no_credentials(detail: String) -> NotSent {
    NotSent { detail, obstacle: Obstacle::Credentials { retry_after_ms: 0 } }
}

impl From<CredentialError> for NotSent {
    fn from(error: CredentialError) -> Self {
        no_credentials(error.to_string())
    }
}

/// What an attempt has besides its request.
#[derive(Clone, Copy, Debug)]
pub struct Attempt<'a> {
    pub tenant: &'a TenantId,
    pub idempotency_key: &'a str,
    pub timeout: Duration,
    /// `None` if a reload has removed it.
    pub definition: Option<&'a EffectDef>,
}

impl Attempt<'_> {
    fn is_success(self, status: u16) -> bool {
        self.definition
            .map_or(status < 300, |definition| definition.meaning(status) == StatusClass::Succeeded)
    }
}

#[derive(Clone, Debug)]
pub struct HttpProvider {
    clients: Clients,
    tokens: Tokens,
    egress: Egress,
    secrets: Secrets,
}

/// A request that lacks only its token.
struct Prepared {
    client: Arc<Client>,
    request: Request,
}

impl HttpProvider {
    /// A provider that calls only targets in the egress list, with these secrets.
    ///
    /// # Errors
    /// [`SetupError`] if TLS cannot be set up.
    pub fn new(egress: Egress, secrets: Secrets, proxy: Option<Proxy>) -> Result<Self, SetupError> {
        Ok(Self {
            clients: Clients::new(connector::system_lookup, proxy)?,
            tokens: Tokens::default(),
            egress,
            secrets,
        })
    }

    /// Makes one call.
    pub async fn execute(
        &self,
        request: &HttpRequest,
        delivery: Delivery,
        attempt: Attempt<'_>,
    ) -> CallResult {
        let mut secrets = self.secrets.of_tenant(attempt.tenant);
        let result = self.call(request, delivery, attempt, &mut secrets).await;
        result.unwrap_or_else(CallResult::not_sent).redacted(attempt, &secrets)
    }

    async fn call(
        &self,
        request: &HttpRequest,
        delivery: Delivery,
        attempt: Attempt<'_>,
        secrets: &mut SecretReader<'_>,
    ) -> Result<CallResult, NotSent> {
        let (url, allowed) = self.allowed(&request.url).map_err(forbidden)?;
        let method = Method::from_bytes(request.method.as_bytes())
            .map_err(|_| forbidden(format!("`{}` is not a valid method", request.method)))?;
        let body = request.body.as_ref().map(|body| Bytes::from(request.options.format.encode(body)));
        let headers = headers(request, body.as_deref(), attempt.idempotency_key, secrets)?;

        let certificate = request.options.certificate.as_ref().map(|pem| secrets.pem(pem)).transpose()?;
        let ca = request.options.ca.as_ref().map(|pem| secrets.pem(pem)).transpose()?;
        let profile =
            Profile { reuses_connections: delivery == Delivery::AtLeastOnce, allowed, certificate, ca };
        if url.scheme() == "http" && (profile.certificate.is_some() || profile.ca.is_some()) {
            return Err(forbidden("`tls` needs a URL that begins with `https://`".to_owned()));
        }

        let client = self.clients.get(&profile).map_err(no_credentials)?;
        let prepared = Prepared { client, request: Request { method, url, headers, body } };

        match &request.options.auth {
            Some(Auth::OAuth2(grant)) => {
                let token_request = self.token_request(grant, profile, secrets)?;
                // Boxed, so that the futures of other calls stay small.
                Box::pin(self.send_with_token(prepared, &token_request, attempt, secrets)).await
            }
            Some(Auth::Basic { .. }) | None => Ok(prepared.send(attempt).await),
        }
    }

    /// The token server gets the same certificates as the API.
    fn token_request(
        &self,
        grant: &OAuth2,
        of_api: Profile,
        secrets: &mut SecretReader<'_>,
    ) -> Result<TokenRequest, NotSent> {
        let (url, allowed) = self.allowed(&grant.token_url).map_err(no_credentials)?;
        let profile = Profile { reuses_connections: true, allowed, ..of_api };
        let client = self.clients.get(&profile).map_err(no_credentials)?;
        let request = TokenRequest::new(
            grant,
            &secrets.line(&grant.client_id)?,
            &secrets.line(&grant.client_secret)?,
            url,
            client,
        );
        Ok(request.bound_to(profile.certificate.as_deref()))
    }

    /// A token may take half of the remaining time, so that the call itself has enough.
    async fn send_with_token(
        &self,
        prepared: Prepared,
        request: &TokenRequest,
        attempt: Attempt<'_>,
        secrets: &mut SecretReader<'_>,
    ) -> Result<CallResult, NotSent> {
        let started = Instant::now();
        let remaining = || Attempt { timeout: attempt.timeout.saturating_sub(started.elapsed()), ..attempt };

        let token = self.tokens.get(request, None, attempt.timeout / 2).await?;
        secrets.remember(&token.value);
        let result = prepared.with_token(&token.value)?.send(remaining()).await;

        // Some services refuse an expired token with 403. With `Retry-After`, that is a rate limit.
        let is_refused = match result.outcome {
            Outcome::Done(Responded { status, retry_after_ms, .. }) => {
                (status == 401 || (status == 403 && retry_after_ms.is_none())) && !attempt.is_success(status)
            }
            Outcome::Refused(_) | Outcome::Unknown => false,
        };
        if !is_refused || token.requested_at >= started {
            return Ok(result);
        }

        let token = self.tokens.get(request, Some(&token), remaining().timeout / 2).await?;
        secrets.remember(&token.value);
        Ok(prepared.with_token(&token.value)?.send(remaining()).await)
    }

    /// Parses a URL and checks it against the egress list. The error says why it must not be called.
    fn allowed(&self, url: &str) -> Result<(Url, Allowed), String> {
        let url = Url::parse(url).map_err(|error| format!("its address is not a URL: {error}"))?;
        if !["http", "https"].contains(&url.scheme()) {
            return Err(format!("scheme `{}` is not supported", url.scheme()));
        }

        let (Some(host), Some(port)) = (url.host_str(), url.port_or_known_default()) else {
            return Err(format!("`{url}` has no host"));
        };
        let allowed = self.egress.allows(url.scheme(), &format!("{host}:{port}"))?;
        Ok((url, allowed))
    }
}

impl Prepared {
    fn with_token(&self, token: &str) -> Result<Self, NotSent> {
        let mut request = self.request.clone();
        add_secret_header(&mut request.headers, AUTHORIZATION.as_str(), &format!("Bearer {token}"))?;
        Ok(Self { client: Arc::clone(&self.client), request })
    }

    async fn send(self, attempt: Attempt<'_>) -> CallResult {
        match self.client.send(self.request, attempt.timeout, RESPONSE_BYTES_MAX).await {
            Ok(response) => responded(response, attempt),
            Err(NoResponse::NotSent(not_sent)) => CallResult::not_sent(not_sent),
            Err(NoResponse::Interrupted(reason)) => CallResult::unknown(reason),
        }
    }
}

/// The headers of the manifest with their secrets, and those that every call has.
fn headers(
    request: &HttpRequest,
    body: Option<&[u8]>,
    idempotency_key: &str,
    secrets: &mut SecretReader<'_>,
) -> Result<HeaderMap, NotSent> {
    let options = &request.options;
    let mut headers = HeaderMap::with_capacity(USUAL_HEADERS);
    for (name, value) in &request.headers {
        let (name, value) = parse_header(name, value)?;
        headers.append(name, value);
    }
    for header in request.secret_headers.iter() {
        add_secret_header(&mut headers, &header.name, &secrets.header(header)?)?;
    }

    if let Some(Auth::Basic { user, password }) = &options.auth {
        let password = password.as_ref().map(|password| secrets.line(password)).transpose()?;
        let user = secrets.line(user)?;
        if user.contains(':') {
            return Err(no_credentials("`auth.basic.user` cannot contain a colon".to_owned()));
        }
        let authorization = basic_authorization(&user, password.unwrap_or_default());
        secrets.remember(&authorization[BASIC_SCHEME.len()..]);
        add_secret_header(&mut headers, AUTHORIZATION.as_str(), &authorization)?;
    }
    if let Some(keys) = &options.signing_keys {
        let keys = secrets.keys(keys, KeyEncoding::Base64)?;
        let values = signature::headers(&keys, idempotency_key, SystemTime::now(), body.unwrap_or_default());
        for (name, value) in SIGNATURE_HEADERS.iter().zip(values) {
            add_secret_header(&mut headers, name, &value)?;
        }
    }

    let uuid = options.sends_key_as_uuid.then(|| uuid_of(idempotency_key));
    let name = options.idempotency_header.as_deref().unwrap_or("idempotency-key");
    let (name, key) = parse_header(name, uuid.as_deref().unwrap_or(idempotency_key))?;
    headers.insert(name, key);

    if body.is_some() {
        headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static(options.format.content_type()));
    }
    if body.is_none_or(<[u8]>::is_empty) && ["POST", "PUT", "PATCH"].contains(&request.method) {
        // Some servers answer 411 without this header.
        headers.insert(CONTENT_LENGTH, HeaderValue::from_static("0"));
    }
    Ok(headers)
}

/// A UUID that depends only on the key. It has the form of version 4, which some services require.
fn uuid_of(idempotency_key: &str) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, idempotency_key.as_bytes());
    let bytes = hash.as_ref().first_chunk().expect("a hash is longer");
    uuid::Builder::from_random_bytes(*bytes).into_uuid().to_string()
}

/// The value of the header `Authorization` for basic authentication.
fn basic_authorization(user: impl AsRef<[u8]>, password: impl AsRef<[u8]>) -> String {
    let pair = [user.as_ref(), b":", password.as_ref()].concat();
    format!("{BASIC_SCHEME}{}", BASE64.encode(pair))
}

fn add_secret_header(headers: &mut HeaderMap, name: &str, value: &str) -> Result<(), NotSent> {
    let (name, mut value) = parse_header(name, value)?;
    value.set_sensitive(true);
    headers.append(name, value);
    Ok(())
}

fn parse_header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue), NotSent> {
    // `from_str` would refuse a value that is not ASCII, such as the name of a customer.
    let parsed =
        HeaderName::from_bytes(name.as_bytes()).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
    parsed.ok_or_else(|| forbidden(format!("header `{name}` cannot be sent")))
}

/// Reads the response. A partial body is never returned, because the caller could not distinguish it from a complete one.
fn responded(Response { status, headers, body }: Response, attempt: Attempt<'_>) -> CallResult {
    let header = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let retry_after_ms = header(RETRY_AFTER).and_then(|value| retry_after_ms(value, SystemTime::now()));

    let body = match body {
        Ok(bytes) => response::body_of(&bytes, header(CONTENT_TYPE)),
        Err(BodyError::TooLong) => Err(Lost::TooLong),
        Err(BodyError::UnsupportedEncoding(encoding)) => Err(Lost::UnsupportedEncoding(encoding)),
        // The status says that the request was not processed. The body is only informative.
        Err(BodyError::Interrupted(_)) if NOT_NOW_STATUSES.contains(&status) => Ok(Value::Null),
        // The service has decided, but the saga needs the body: the call must be retried with the same key.
        Err(BodyError::Interrupted(reason)) => return CallResult::unknown(reason),
    };

    let Responded { body, body_lost, .. } = response::responded(status, body);
    let names = attempt.definition.map(EffectDef::response_headers).filter(|_| attempt.is_success(status));
    let body = match names {
        Some([]) | None => body,
        Some(names) => {
            serde_json::json!({ "headers": selected_headers(&headers, names), "body": body })
        }
    };
    CallResult::responded(Responded { status, body, body_lost, retry_after_ms })
}

/// UTF-8, or else Latin-1, which HTTP once prescribed.
fn header_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.iter().copied().map(char::from).collect(), str::to_owned)
}

/// A missing header is null. The values of a repeated header are joined with commas.
fn selected_headers(headers: &HeaderMap, names: &[String]) -> Value {
    let value = |name: &str| {
        let values = Vec::from_iter(headers.get_all(name).iter().map(|value| header_text(value.as_bytes())));
        (!values.is_empty()).then(|| values.join(", "))
    };
    names.iter().map(|name| (name, value(name))).collect()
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

#[cfg(test)]
mod tests;

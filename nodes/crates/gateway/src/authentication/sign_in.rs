//! Gets access tokens for the users of the console: OpenID Connect with the authorization code flow and PKCE.
//!
//! ```text
//! console ─► gateway: where?    console ─► provider: the user signs in    console ─► gateway ─► provider: code for tokens
//! ```
//!
//! The gateway calls the token endpoint, so that the page sends no request to another origin, and the provider needs no CORS.
//! It keeps no session: the console holds the state, the verifier and the tokens. So any gateway can serve each step.
//!
//! Anyone can cause these calls. Limits: [`EXCHANGES_MAX`] at a time, and one discovery in [`RETRY_AFTER`].

use super::issuer_client::{IssuerClient, address, read_json};
use super::jwt::{LEEWAY_S, has_audience};
use super::key_source::AGE_MAX;
use super::{AuthenticationError, Policy, beside};
use cloudlysis_core::access::grants::{ConsoleClient, Grants, Issuer};
use cloudlysis_io_nats::http;
use cloudlysis_io_nats::task;
use jsonwebtoken::get_current_timestamp;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::header::{ACCEPT, CONTENT_TYPE};
use reqwest::{Client, RequestBuilder, StatusCode, Url};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use thiserror::Error;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::Instant;

/// The number of simultaneous calls to the token endpoint.
const EXCHANGES_MAX: usize = 16;
/// A failed discovery is not repeated during this time.
pub(crate) const RETRY_AFTER: Duration = Duration::from_secs(3);
/// The characters that are escaped in a form.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

#[derive(Clone, Debug, Error)]
pub(crate) enum SignInError {
    #[error("the identity provider is not available; the log of the gateway says why")]
    Unavailable,
    #[error("too many users sign in at this moment; retry later")]
    Busy,
    #[error("the identity provider refused the request: {0:.300}")]
    Refused(String),
    #[error("the ID token of the identity provider is refused: {0}")]
    IdToken(&'static str),
    #[error(
        "the access token of the identity provider is refused: {0}; check `console` and its issuer in the grants file"
    )]
    AccessToken(&'static str),
}

/// Where the console sends the browser.
#[derive(Clone, Serialize)]
pub(crate) struct Addresses {
    /// The name of the issuer in the grants file.
    issuer: String,
    /// The console adds the parameters that differ for each sign-in.
    authorization_url: String,
    end_session_url: Option<String>,
}

/// What the console exchanges for tokens.
#[derive(Deserialize)]
#[serde(tag = "grant_type", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum TokenRequest {
    AuthorizationCode {
        code: String,
        code_verifier: String,
        redirect_uri: String,
        nonce: String,
    },
    /// `scope` is that of the last tokens. Entra ID refuses some renewals without it.
    RefreshToken {
        refresh_token: String,
        scope: Option<String>,
    },
}

#[derive(Serialize)]
pub(crate) struct Tokens {
    access_token: String,
    /// In seconds, so that the clock of the browser does not matter.
    expires_in: u64,
    refresh_token: Option<String>,
    /// The console needs it only to end the session.
    id_token: Option<String>,
    /// The scopes that were granted, if the provider names them.
    scope: Option<String>,
}

/// What the discovery has found.
#[derive(Clone)]
struct Endpoints {
    addresses: Addresses,
    token_url: Url,
    token_client: Client,
}

struct Discovery {
    result: Result<Endpoints, SignInError>,
    valid_until: Instant,
}

/// The identity provider that the section `console` of the grants file names.
pub(super) struct Provider {
    console: ConsoleClient,
    issuer: Issuer,
    client: IssuerClient,
    secret_file: Option<PathBuf>,
    discovery: Mutex<Option<Discovery>>,
    exchanges: Semaphore,
}

/// Checks what can be checked without a request.
pub(super) fn check(console: &ConsoleClient, grants: &Grants) -> Result<(), String> {
    let Some(issuer) = grants.issuer_named(&console.issuer) else { return Ok(()) };
    address(&issuer.id)
        .map(drop)
        .map_err(|error| format!("the console needs an issuer with discovery, but {error}"))
}

impl Provider {
    /// `path` is that of the grants file.
    pub(super) fn of(grants: &Grants, path: &Path) -> Option<Self> {
        let console = grants.console.clone()?;
        let issuer = grants.issuer_named(&console.issuer)?.clone();
        Some(Self {
            client: IssuerClient::new(&issuer, path),
            secret_file: console.client_secret_file.as_ref().map(|file| beside(path, file)),
            console,
            issuer,
            discovery: Mutex::default(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        })
    }

    /// Logs the cause. It can name files and hosts, so the unknown caller is not told.
    fn unavailable(&self, error: String) -> SignInError {
        tracing::warn!(issuer = %self.issuer.name, error, "a user of the console cannot sign in");
        SignInError::Unavailable
    }

    async fn endpoints(self: &Arc<Self>) -> Result<Endpoints, SignInError> {
        let provider = Arc::clone(self);
        // A task records the result even if the caller hangs up. Otherwise each such request would reach the provider.
        let task = task::spawn(async move { provider.remembered_endpoints().await });
        task.await.unwrap_or(Err(SignInError::Unavailable))
    }

    async fn remembered_endpoints(&self) -> Result<Endpoints, SignInError> {
        let mut last = self.discovery.lock().await;
        if let Some(last) = last.as_ref().filter(|last| Instant::now() < last.valid_until) {
            return last.result.clone();
        }

        let result = self.discover().await.map_err(|error| self.unavailable(error));
        let lifetime = if result.is_ok() { AGE_MAX } else { RETRY_AFTER };
        *last = Some(Discovery { result: result.clone(), valid_until: Instant::now() + lifetime });
        result
    }

    async fn discover(&self) -> Result<Endpoints, String> {
        let document = self.client.discover(&self.issuer.id).await.map_err(|failure| failure.to_string())?;
        let endpoint = |name: &str| {
            let url = document[name].as_str().and_then(|url| address(url).ok());
            url.ok_or_else(|| format!("the discovery document has no `{name}` with https"))
        };

        let ConsoleClient { client_id, scope, parameters, .. } = &self.console;
        let mut authorization = endpoint("authorization_endpoint")?;
        authorization
            .query_pairs_mut()
            .append_pair("response_type", "code")
            .append_pair("client_id", client_id)
            .append_pair("scope", scope)
            .extend_pairs(parameters);

        let mut end_session = endpoint("end_session_endpoint").ok();
        if let Some(url) = &mut end_session {
            url.query_pairs_mut().append_pair("client_id", client_id);
        }

        let addresses = Addresses {
            issuer: self.issuer.name.to_string(),
            authorization_url: authorization.into(),
            end_session_url: end_session.map(String::from),
        };
        let token_url = endpoint("token_endpoint")?;
        Ok(Endpoints { addresses, token_client: self.client.for_credentials(&token_url)?, token_url })
    }

    /// Calls the token endpoint, and returns its successful response.
    async fn exchange(self: &Arc<Self>, request: &TokenRequest) -> Result<Value, SignInError> {
        let _permit = self.exchanges.try_acquire().map_err(|_| SignInError::Busy)?;
        let endpoints = self.endpoints().await?;
        let call = self.token_call(&endpoints, request).map_err(|error| self.unavailable(error))?;

        let response = call.send().await.map_err(|error| self.unavailable(http::causes(error)))?;
        let status = response.status();
        let failed = format!("the token endpoint returned {status}");
        let body =
            read_json(response).await.map_err(|error| self.unavailable(format!("{failed}: {error}")))?;

        let is_refusal = status.is_client_error() && status != StatusCode::TOO_MANY_REQUESTS;
        match (body["error"].as_str(), body["error_description"].as_str()) {
            _ if status == StatusCode::OK => Ok(body),
            (Some(code), Some(text)) if is_refusal => Err(SignInError::Refused(format!("{code}: {text}"))),
            (Some(code), None) if is_refusal => Err(SignInError::Refused(code.to_owned())),
            _ => Err(self.unavailable(failed)),
        }
    }

    fn token_call(&self, endpoints: &Endpoints, request: &TokenRequest) -> Result<RequestBuilder, String> {
        let mut form: Vec<(&str, &str)> = match request {
            TokenRequest::AuthorizationCode { code, code_verifier, redirect_uri, .. } => vec![
                ("grant_type", "authorization_code"),
                ("code", code),
                ("code_verifier", code_verifier),
                ("redirect_uri", redirect_uri),
            ],
            TokenRequest::RefreshToken { refresh_token, scope } => {
                let mut form = vec![("grant_type", "refresh_token"), ("refresh_token", refresh_token)];
                form.extend(scope.as_deref().map(|scope| ("scope", scope)));
                form
            }
        };
        // RFC 8707: this parameter belongs into both requests.
        form.extend(self.console.parameters.get("resource").map(|resource| ("resource", resource.as_str())));

        let mut call = endpoints.token_client.post(endpoints.token_url.clone());
        match &self.secret_file {
            Some(path) => {
                let secret = std::fs::read_to_string(path)
                    .map_err(|error| format!("`client_secret_file`: {}: {error}", path.display()))?;
                // RFC 6749, 2.3.1: both parts are escaped as in a form.
                call = call.basic_auth(escape(&self.console.client_id), Some(escape(secret.trim())));
            }
            None => form.push(("client_id", &self.console.client_id)),
        }

        let fields: Vec<String> =
            form.iter().map(|(name, value)| format!("{name}={}", escape(value))).collect();
        let call =
            call.header(ACCEPT, "application/json").header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        Ok(call.body(fields.join("&")))
    }

    /// Checks that an ID token belongs to this sign-in. It comes directly from the provider, so its signature need not be
    /// checked (OpenID Connect Core, 3.1.3.7).
    fn check_id_token(&self, token: Option<&str>, nonce: &str) -> Result<(), SignInError> {
        let claims =
            token.and_then(claims_of).ok_or(SignInError::IdToken("it is missing, or is not a JWT"))?;
        if !self.issuer.is_named_by(&claims) {
            return Err(SignInError::IdToken("`iss` is another issuer"));
        }
        if !has_audience(&claims["aud"], &self.console.client_id) {
            return Err(SignInError::IdToken("`aud` is another client"));
        }
        if claims["exp"]
            .as_f64()
            .is_none_or(|at| (at as u64).saturating_add(LEEWAY_S) < get_current_timestamp())
        {
            return Err(SignInError::IdToken("it has expired"));
        }
        if claims["nonce"] != nonce {
            return Err(SignInError::IdToken("`nonce` is that of another sign-in"));
        }
        Ok(())
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// The unverified claims of a JWT.
fn claims_of(token: &str) -> Option<Value> {
    jsonwebtoken::dangerous::insecure_decode(token).ok().map(|data| data.claims)
}

/// The sign-in by one version of the grants file.
pub(crate) struct SignIn {
    pub(super) provider: Arc<Provider>,
    pub(super) policy: Arc<Policy>,
}

impl SignIn {
    pub(crate) async fn addresses(&self) -> Result<Addresses, SignInError> {
        Ok(self.provider.endpoints().await?.addresses)
    }

    /// Gets tokens from the provider. An access token that this gateway refuses is an error.
    pub(crate) async fn tokens(&self, request: &TokenRequest) -> Result<Tokens, SignInError> {
        let response = self.provider.exchange(request).await?;
        let [access_token, refresh_token, id_token, scope] =
            ["access_token", "refresh_token", "id_token", "scope"]
                .map(|name| response[name].as_str().map(str::to_owned));
        if let TokenRequest::AuthorizationCode { nonce, .. } = request {
            self.provider.check_id_token(id_token.as_deref(), nonce)?;
        }

        let access_token = access_token.unwrap_or_default();
        let claims = claims_of(&access_token).ok_or(SignInError::AccessToken("it is not a JWT"))?;
        // If the keys are only missing for now, the tokens must not get lost: the code or the refresh token is used up.
        if let Err(AuthenticationError::Invalid(why)) = self.policy.rights_of_token(&access_token).await {
            return Err(SignInError::AccessToken(why));
        }

        let expires_at = claims["exp"].as_f64().unwrap_or_default() as u64;
        let expires_in = expires_at.saturating_sub(get_current_timestamp());
        Ok(Tokens { access_token, expires_in, refresh_token, id_token, scope })
    }
}

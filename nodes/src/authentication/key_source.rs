//! Loads a JWK set: from a file, from an address, or from the address that OpenID Connect discovery names.
//!
//! An address must use https, unless it is on this machine. Redirects must too.

use super::key_set::{KeySet, Keys, Loaded};
use crate::loopback::is_loopback_host;
use cloudlysis_core::access::grants::{Issuer, KeySource};
use cloudlysis_io_nats::http;
use futures_util::FutureExt;
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use serde_json::Value;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// An issuer gets at most one request for its keys in this time.
pub(super) const PAUSE: Duration = Duration::from_secs(30);
/// A key that the issuer has removed is accepted for at most this time.
pub(super) const AGE_MAX: Duration = Duration::from_secs(600);
/// The pause for files, and for an issuer that accepts no connections while the gateway starts.
const SHORT_PAUSE: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 1 << 20;
const REDIRECTS_MAX: usize = 3;

fn is_local(url: &Url) -> bool {
    url.host_str().is_some_and(is_loopback_host)
}

fn address(text: &str) -> Result<Url, String> {
    let url = Url::parse(text)
        .ok()
        .filter(|url| url.scheme() == "https" || (url.scheme() == "http" && is_local(url)));
    url.ok_or_else(|| {
        format!("`{text}` is not an https address; `keys` can be `discover`, `https://…` or `file:PATH`")
    })
}

fn read_file(path: &str, grants: &Path) -> Result<Keys, String> {
    let path = grants.parent().unwrap_or(grants).join(path);
    let text = std::fs::read_to_string(&path).map_err(|error| error.to_string());
    let json = text.and_then(|text| {
        serde_json::from_str(text.trim_start_matches('\u{feff}'))
            .map_err(|error| format!("not a JWK set: {error}"))
    });
    json.and_then(|json| Keys::parse(&json)).map_err(|error| format!("{}: {error}", path.display()))
}

/// Checks what can be checked without a request. `grants` is the path of the grants file.
pub(super) fn check(source: &KeySource, grants: &Path) -> Result<(), String> {
    match source {
        KeySource::Discover(url) | KeySource::Url(url) => address(url).map(drop),
        KeySource::File(path) => {
            read_file(path, grants)?.check_not_empty().map_err(|error| format!("{path}: {error}"))
        }
    }
}

pub(super) fn follow(issuer: &Issuer, grants: &Path, is_required: bool) -> Arc<KeySet> {
    let shared = Arc::new((issuer.keys.clone(), grants.to_owned(), Mutex::new(Client::default())));
    KeySet::start(issuer.name.clone(), is_required, move || {
        let shared = Arc::clone(&shared);
        let load = async move {
            let (source, grants, client) = &*shared;
            let mut client = client.lock().await;
            let json = match source {
                KeySource::File(path) => {
                    return Loaded {
                        keys: read_file(path, grants),
                        pause: SHORT_PAUSE,
                        age_max: SHORT_PAUSE,
                    };
                }
                KeySource::Url(url) => client.get(url).await,
                KeySource::Discover(issuer) => client.discover(issuer).await,
            };
            let pause = if client.has_connected { PAUSE } else { SHORT_PAUSE };
            Loaded { keys: json.and_then(|json| Keys::parse(&json)), pause, age_max: AGE_MAX }
        };
        load.boxed()
    })
}

#[derive(Default)]
struct Client {
    has_connected: bool,
    /// `jwks_uri`. It is kept until it no longer exists.
    discovered: Option<String>,
}

impl Client {
    async fn discover(&mut self, issuer: &str) -> Result<Value, String> {
        if self.discovered.is_none() {
            let document = self
                .get(&format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/')))
                .await?;
            if document["issuer"] != issuer {
                return Err(format!(
                    "the discovery document has the `issuer` {}, not `{issuer}`",
                    document["issuer"]
                ));
            }
            self.discovered =
                document["jwks_uri"].as_str().filter(|url| address(url).is_ok()).map(str::to_owned);
        }
        self.get(&self.discovered.clone().ok_or("the discovery document has no `jwks_uri` with https")?).await
    }

    async fn get(&mut self, url: &str) -> Result<Value, String> {
        let url = address(url)?;
        let client = http::client(|client| {
            let redirects = Policy::custom(|attempt| {
                let is_safe = attempt.url().scheme() == "https" && attempt.previous().len() <= REDIRECTS_MAX;
                if is_safe { attempt.follow() } else { attempt.stop() }
            });
            let client = client
                .timeout(TIMEOUT)
                .redirect(redirects)
                .user_agent(concat!("cloudlysis/", env!("CARGO_PKG_VERSION")));
            if is_local(&url) { client.no_proxy() } else { client }
        });
        let response = client.map_err(|error| error.to_string())?.get(url.clone()).send().await;
        if response.as_ref().is_err_and(reqwest::Error::is_connect) {
            self.discovered = None;
        } else {
            self.has_connected = true;
        }
        let mut response = response.map_err(http::causes)?;
        if response.status() != StatusCode::OK {
            self.discovered
                .take_if(|_| matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::GONE));
            return Err(format!("{} answered {}", url.path(), response.status()));
        }
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(http::causes)? {
            body.extend_from_slice(&chunk);
            if body.len() > BYTES_MAX {
                return Err(format!("{} has more than {BYTES_MAX} bytes", url.path()));
            }
        }
        serde_json::from_slice(&body).map_err(|error| format!("{} is not JSON: {error}", url.path()))
    }
}

//! Loads a JWK set: from a file, from an address, or from the address that OpenID Connect discovery names.
//!
//! An address must use https, unless it is on this machine. Redirects must too.

use super::key_set::{KeySet, Keys, Loaded};
use cloudlysis_core::access::grants::{Issuer, KeySource};
use cloudlysis_io_nats::http;
use cloudlysis_process::loopback::is_loopback_host;
use futures_util::FutureExt;
use reqwest::redirect::Policy;
use reqwest::{StatusCode, Url};
use serde_json::Value;
use std::path::{Path, PathBuf};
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

/// Reads a JWK set from a path that is relative to the grants file. It may begin with a byte order mark.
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

/// Starts to load the keys of an issuer, and keeps them up to date. `grants` is the path of the grants file.
pub(super) fn follow(issuer: &Issuer, grants: &Path, is_required: bool) -> Arc<KeySet> {
    let source = issuer.keys.clone();
    let loader = Arc::new(Loader { source, grants: grants.to_owned(), client: Mutex::default() });
    KeySet::start(issuer.name.clone(), is_required, move || {
        let loader = Arc::clone(&loader);
        async move { loader.load().await }.boxed()
    })
}

struct Loader {
    source: KeySource,
    /// The path of the grants file.
    grants: PathBuf,
    client: Mutex<Client>,
}

impl Loader {
    /// Loads the keys once, and says when to load them again.
    async fn load(&self) -> Loaded {
        let mut client = self.client.lock().await;
        let json = match &self.source {
            KeySource::File(path) => {
                let keys = read_file(path, &self.grants);
                return Loaded { keys, pause: SHORT_PAUSE, age_max: SHORT_PAUSE };
            }
            KeySource::Url(url) => client.get(url).await,
            KeySource::Discover(issuer) => client.discover(issuer).await,
        };

        let pause = if client.has_connected { PAUSE } else { SHORT_PAUSE };
        Loaded { keys: json.and_then(|json| Keys::parse(&json)), pause, age_max: AGE_MAX }
    }
}

fn http_client(url: &Url) -> Result<reqwest::Client, String> {
    let client = http::client(|client| {
        let redirects = Policy::custom(|attempt| {
            let is_safe = attempt.url().scheme() == "https" && attempt.previous().len() <= REDIRECTS_MAX;
            if is_safe { attempt.follow() } else { attempt.stop() }
        });
        let client = client
            .timeout(TIMEOUT)
            .redirect(redirects)
            .user_agent(concat!("cloudlysis/", env!("CARGO_PKG_VERSION")));
        if is_local(url) { client.no_proxy() } else { client }
    });
    client.map_err(|error| error.to_string())
}

#[derive(Default)]
struct Client {
    has_connected: bool,
    /// `jwks_uri`. It is kept until it no longer exists.
    discovered: Option<String>,
}

impl Client {
    /// Loads the JWK set that the discovery document of an issuer names.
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

        let url = self.discovered.clone().ok_or("the discovery document has no `jwks_uri` with https")?;
        self.get(&url).await
    }

    /// Loads a JSON document.
    async fn get(&mut self, url: &str) -> Result<Value, String> {
        let url = address(url)?;
        let response = http_client(&url)?.get(url.clone()).send().await;

        // If the address is unreachable or gone, the issuer may have moved its keys. Then the discovery is repeated.
        if response.as_ref().is_err_and(reqwest::Error::is_connect) {
            self.discovered = None;
        } else {
            self.has_connected = true;
        }

        let mut response = response.map_err(http::causes)?;
        if response.status() != StatusCode::OK {
            if matches!(response.status(), StatusCode::NOT_FOUND | StatusCode::GONE) {
                self.discovered = None;
            }
            return Err(format!("{} returned {}", url.path(), response.status()));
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

//! The HTTP clients of effects. Calls share a client, and so its connections, only if they have the same [`Profile`].
//!
//! A call that `egress` allows only to public addresses uses a resolver that drops all others. So the rule applies to the address
//! that is connected, whatever the name resolved to before. A URL with an IP address is not resolved: `Egress` checks it.
//!
//! Limit: at most [`CLIENTS_MAX`] clients are kept.

use cloudlysis_core::manifest::{Allowed, is_public};
use futures_util::future::BoxFuture;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{Certificate, Client, ClientBuilder, Identity, redirect};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};
use thiserror::Error;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long an idle connection may be reused. Most servers close idle connections after five seconds or more.
const IDLE_MAX: Duration = Duration::from_secs(3);

const CLIENTS_MAX: usize = 1_024;

#[derive(Debug, Error)]
#[error("the HTTP client cannot be set up: {0}")]
pub struct SetupError(#[from] reqwest::Error);

#[derive(Debug, Error)]
#[error("{0} has no public address")]
pub(super) struct NotPublic(String);

/// Finds the addresses of a host name.
pub(super) type Lookup = fn(String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>>;

pub(super) fn system_lookup(host: String) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
    Box::pin(async move { Ok(tokio::net::lookup_host((host, 0)).await?.collect()) })
}

pub(super) struct PublicResolver(pub(super) Lookup);

impl Resolve for PublicResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let found = self.0(name.as_str().to_owned());
        Box::pin(async move {
            let mut addresses = found.await?;
            addresses.retain(|address| is_public(address.ip()));
            if addresses.is_empty() {
                return Err(NotPublic(name.as_str().to_owned()).into());
            }
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// What distinguishes the connections of two calls.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Profile {
    pub(super) reuses_connections: bool,
    pub(super) allowed: Allowed,
    /// The client's certificates and private key, as PEM.
    pub(super) certificate: Option<String>,
    /// The trusted certificates, as PEM.
    pub(super) ca: Option<String>,
}

#[derive(Clone)]
pub(super) struct Clients {
    lookup: Lookup,
    by_profile: Arc<Mutex<BTreeMap<Profile, Client>>>,
}

/// A profile can contain a private key.
impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").finish_non_exhaustive()
    }
}

impl Clients {
    /// Creates the usual client at once, so that a node does not start if that fails.
    pub(super) fn new(lookup: Lookup) -> Result<Self, SetupError> {
        let usual =
            Profile { reuses_connections: true, allowed: Allowed::Listed, certificate: None, ca: None };
        let client = build(&usual, lookup)?;
        Ok(Self { lookup, by_profile: Arc::new(Mutex::new([(usual, client)].into())) })
    }

    /// The error says why the certificates cannot be used, without their content.
    pub(super) fn get(&self, profile: &Profile) -> Result<Client, String> {
        let clients = || self.by_profile.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients().get(profile) {
            return Ok(client.clone());
        }

        // The message of a PEM parser can contain a line of the key.
        let client = build(profile, self.lookup).map_err(|_| {
            "`tls` cannot be used: `certificate` needs certificates and their unencrypted private key, and `ca` needs certificates"
        })?;

        let mut clients = clients();
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(profile.clone(), client.clone());
        Ok(client)
    }
}

fn build(profile: &Profile, lookup: Lookup) -> Result<Client, SetupError> {
    let identity = profile.certificate.as_ref().map(|pem| Identity::from_pem(pem.as_bytes())).transpose()?;
    let trusted = profile.ca.as_ref().map(|pem| Certificate::from_pem_bundle(pem.as_bytes())).transpose()?;

    client(|builder| {
        let mut builder = builder
            .redirect(redirect::Policy::none())
            .connect_timeout(CONNECT_TIMEOUT)
            .pool_idle_timeout(IDLE_MAX)
            .no_proxy()
            .user_agent(concat!("cloudlysis/", env!("CARGO_PKG_VERSION")));

        if !profile.reuses_connections {
            builder = builder.pool_max_idle_per_host(0);
        }
        if profile.allowed == Allowed::IfPublic {
            builder = builder.dns_resolver(Arc::new(PublicResolver(lookup)));
        }
        if let Some(identity) = &identity {
            builder = builder.identity(identity.clone());
        }
        if let Some(trusted) = &trusted {
            builder = builder.tls_certs_only(trusted.clone());
        }
        builder
    })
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

//! The HTTP clients of effects. Calls share a client, and so its connections, only if they have the same [`Profile`].
//!
//! Limit: at most [`CLIENTS_MAX`] clients are kept.

use super::Proxy;
use super::connector::{Connector, Lookup, tls_config};
use super::errors::SetupError;
use super::exchange::Client;
use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::Allowed;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

const CLIENTS_MAX: usize = 1_024;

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
    proxy: Option<Proxy>,
    by_profile: Arc<Mutex<BTreeMap<Profile, Arc<Client>>>>,
}

/// A profile can contain a private key.
impl fmt::Debug for Clients {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clients").finish_non_exhaustive()
    }
}

impl Clients {
    /// Creates the usual client at once, so that a node does not start if that fails.
    pub(super) fn new(lookup: Lookup, proxy: Option<Proxy>) -> Result<Self, SetupError> {
        let usual =
            Profile { reuses_connections: true, allowed: Allowed::Listed, certificate: None, ca: None };
        let client = build(&usual, lookup, proxy.clone())?;
        Ok(Self { lookup, proxy, by_profile: Arc::new(Mutex::new([(usual, client)].collect_tree())) })
    }

    /// The error says why the certificates cannot be used, without their content.
    pub(super) fn get(&self, profile: &Profile) -> Result<Arc<Client>, String> {
        let clients = || self.by_profile.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients().get(profile) {
            return Ok(Arc::clone(client));
        }

        // The message of a PEM parser can contain a line of the key.
        let client = build(profile, self.lookup, self.proxy.clone()).map_err(|_| {
            "`tls` cannot be used: `certificate` needs certificates and their unencrypted private key, and `ca` needs certificates"
        })?;

        let mut clients = clients();
        if clients.len() >= CLIENTS_MAX {
            clients.clear();
        }
        clients.insert(profile.clone(), Arc::clone(&client));
        Ok(client)
    }
}

fn build(profile: &Profile, lookup: Lookup, proxy: Option<Proxy>) -> Result<Arc<Client>, SetupError> {
    let tls = tls_config(profile.certificate.as_deref(), profile.ca.as_deref()).map_err(SetupError)?;
    let connector = Connector { lookup, allowed: profile.allowed, tls: Arc::new(tls), proxy };
    Ok(Arc::new(Client::new(connector, profile.reuses_connections)))
}

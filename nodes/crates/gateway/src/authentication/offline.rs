//! Authenticates one request without files or a network, for the fuzz target. It runs the same code as a gateway.
//!
//! Limits: all issuers get the same key set. Each call starts a runtime, and remembers nothing.

use super::key_set::{KeySet, Keys, Loaded};
use super::{Authenticator, Policy, jwt, key_source, signature};
use axum::http::{HeaderMap, HeaderValue, header};
use cloudlysis_core::CollectTree;
use cloudlysis_core::access::Rights;
use cloudlysis_core::access::grants::{Grants, Issuer};
use cloudlysis_process::watched::Watched;
use futures_util::FutureExt;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Longer than any call, so the keys are loaded once.
const PAUSE: Duration = Duration::from_hours(1);

/// The rights of a request with this value of the header `authorization`.
///
/// # Errors
/// Why the caller is not known.
pub fn authenticate(grants: Grants, key_set: Value, authorization: &[u8]) -> Result<Arc<Rights>, String> {
    signature::install();
    let value = HeaderValue::from_bytes(authorization).map_err(|error| error.to_string())?;
    let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value)]);

    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
    runtime.map_err(|error| error.to_string())?.block_on(async {
        let load = move |_: Option<&Policy>| Ok::<_, String>(policy(&grants, &key_set));
        let authenticator = Authenticator(Watched::start("grants", Vec::new(), load)?);
        authenticator.authenticate(&headers, None).await.map_err(|error| error.to_string())
    })
}

fn policy(grants: &Grants, key_set: &Value) -> Policy {
    let key_sets =
        grants.issuers.values().map(|issuer| (key_source::id_of(issuer), serve(issuer, key_set.clone())));
    Policy {
        grants: grants.clone(),
        fixed: BTreeMap::new(),
        key_sets: key_sets.collect_tree(),
        verified: jwt::VerifiedTokens::default(),
        provider: None,
    }
}

fn serve(issuer: &Issuer, key_set: Value) -> Arc<KeySet> {
    KeySet::start(issuer.name.clone(), true, move || {
        std::future::ready(Loaded { keys: Keys::parse(&key_set), pause: PAUSE, age_max: PAUSE }).boxed()
    })
}

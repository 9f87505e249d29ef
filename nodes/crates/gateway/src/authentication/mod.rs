//! Finds out who sends a request: by a JWT, an API key or a client certificate.
//!
//! ```text
//! authorization: Bearer clk_… ─► the keys of the grants file ─┐
//! authorization: Bearer eyJ…  ─► jwt ─► key_set of its issuer ─┼─► Rights
//! no such header              ─► the client certificate ──────┘
//! ```
//!
//! A wrong header is refused, even with a valid certificate: a proxy must not lend its rights to its clients. A changed grants
//! file replaces everything that was derived from the old one.
//!
//! `sign_in` gets tokens for the users of the console. Not here: what a caller may do ([`cloudlysis_core::access`]).

mod issuer_client;
mod jwt;
mod key_set;
mod key_source;
#[doc(hidden)]
pub mod offline;
pub(crate) mod sign_in;
mod signature;
#[cfg(test)]
mod tests;
mod token_kind;

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use cloudlysis_core::CollectTree;
use cloudlysis_core::access::grants::Grants;
use cloudlysis_core::access::{Caller, Credential, Rights, Roles};
use cloudlysis_core::manifest::{Diagnostic, SourceFile};
use cloudlysis_core::wire::id::{Name, hex};
use cloudlysis_io_nats::clock::Clock;
use cloudlysis_process::application::{ApplicationError, CurrentApp};
use cloudlysis_process::client_names::ClientNames;
use cloudlysis_process::probes::Findings;
use cloudlysis_process::random::random;
use cloudlysis_process::token::{self, bearer, digest};
use cloudlysis_process::watched::Watched;
use key_set::KeySet;
use key_source::KeySetId;
use sign_in::{Provider, SignIn};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use thiserror::Error;

/// The beginning of every API key, by which scanners for secrets can find it.
const KEY_PREFIX: &str = "clk_";

/// Why the caller is not known. No text contains a part of the credential.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub(crate) enum AuthenticationError {
    #[error("credentials are required: send a token or an API key as `authorization: Bearer …`")]
    Missing,
    #[error("{0}")]
    Invalid(&'static str),
    #[error("the key of the token is not known yet; retry later")]
    KeysUnavailable,
}

/// A new API key, and its SHA-256 for the grants file. It has 256 random bits, so it needs no slow hash.
pub fn new_key(name: &Name) -> (String, String) {
    let key = format!("{KEY_PREFIX}{name}_{}", URL_SAFE_NO_PAD.encode(random::<32>()));
    let sha256 = hex(&digest(&key));
    (key, sha256)
}

/// Reads and checks a grants file. It makes no requests.
pub fn read_grants(path: &Path, roles: Option<&Roles>) -> Result<Grants, ApplicationError> {
    let text = std::fs::read_to_string(path)
        .map_err(|source| ApplicationError::Io { path: path.to_owned(), source })?;
    let file =
        SourceFile { path: path.display().to_string(), text: text.trim_start_matches('\u{feff}').to_owned() };

    let errors = match Grants::load(&file, roles) {
        Err(errors) => errors,
        Ok(grants) => {
            let errors = grants.issuers.values().filter_map(|issuer| {
                key_source::check(&issuer.keys, path)
                    .err()
                    .map(|message| Diagnostic::new(&file.path, issuer.span, message))
            });
            let of_console = grants.console.iter().filter_map(|client| {
                let message = sign_in::check(client, &grants).err()?;
                Some(Diagnostic::new(&file.path, client.span, message))
            });
            let errors: Vec<Diagnostic> = errors.chain(of_console).collect();
            if errors.is_empty() {
                return Ok(grants);
            }
            errors
        }
    };
    Err(ApplicationError::invalid(errors, &[file]))
}

/// The path of a file that the grants file at `grants` names.
fn beside(grants: &Path, file: &str) -> PathBuf {
    grants.parent().unwrap_or(grants).join(file)
}

/// One version of the grants file.
struct Policy {
    grants: Grants,
    /// The rights of keys and certificates, which do not depend on the request.
    fixed: BTreeMap<Credential, Arc<Rights>>,
    key_sets: BTreeMap<KeySetId, Arc<KeySet>>,
    verified: jwt::VerifiedTokens,
    /// Where users of the console sign in.
    provider: Option<Arc<Provider>>,
}

impl Policy {
    /// Reads the grants file. `previous` is the version in use, whose loaded keys are kept; `None` when the gateway starts.
    fn load(path: &Path, roles: &Roles, previous: Option<&Self>) -> Result<Self, ApplicationError> {
        // A role can be granted before it is deployed. That must not block the removal of a key in the same file.
        let grants = read_grants(path, None)?;
        for role in grants.unknown_roles(roles) {
            tracing::warn!(role, "the grants file names an unknown role, which allows nothing");
        }

        let mut key_sets = BTreeMap::new();
        for issuer in grants.issuers.values() {
            let id = key_source::id_of(issuer);
            let known = previous.and_then(|previous| previous.key_sets.get(&id)).cloned();
            // An issuer that is added later must not make all gateways unready at once.
            let start = || key_source::follow(issuer, path, previous.is_none());
            key_sets.entry(id).or_insert_with(|| known.unwrap_or_else(start));
        }

        let fixed = grants
            .credentials()
            .map(|credential| (credential.clone(), without_claims(&grants, credential)))
            .collect_tree();
        let provider = Provider::of(&grants, path).map(Arc::new);
        Ok(Self { grants, fixed, key_sets, verified: jwt::VerifiedTokens::default(), provider })
    }

    /// Adds the state of the issuers to what `/ready` reports.
    fn report_issuers(&self, findings: &mut Findings) {
        let needs_no_issuer = |credential: &Credential| !matches!(credential, Credential::Issuer(_));
        let serves_someone = self.grants.credentials().any(needs_no_issuer)
            || self.key_sets.values().any(|keys| keys.was_loaded());
        self.key_sets.values().for_each(|keys| keys.report(serves_someone, findings));
    }

    /// The rights of an API key or a certificate.
    fn rights(&self, credential: &Credential) -> Arc<Rights> {
        self.fixed.get(credential).cloned().unwrap_or_else(|| without_claims(&self.grants, credential))
    }

    fn rights_of_key(&self, key: &str) -> Result<Arc<Rights>, AuthenticationError> {
        let key = self
            .grants
            .keys
            .get(&digest(key))
            .ok_or(AuthenticationError::Invalid("the API key is not known"))?;
        match Clock::default().now().wall {
            now if now < key.not_before => Err(AuthenticationError::Invalid("the API key is not valid yet")),
            now if now > key.not_after => Err(AuthenticationError::Invalid("the API key has expired")),
            _ => Ok(self.rights(&Credential::Key(key.name.clone()))),
        }
    }

    /// The caller is the first name in the certificate that has a grant. If none has one, it is the first name.
    fn rights_of_certificate(
        &self,
        ClientNames(names): &ClientNames,
    ) -> Result<Arc<Rights>, AuthenticationError> {
        let mut names = names.iter().cloned().map(Credential::Certificate);
        let name = names.clone().find(|name| self.fixed.contains_key(name)).or_else(|| names.next());
        let no_name =
            AuthenticationError::Invalid("the client certificate has no DNS or URI name (subjectAltName)");
        name.map(|name| self.rights(&name)).ok_or(no_name)
    }
}

/// The rights of a caller that has no token, and therefore no claims.
fn without_claims(grants: &Grants, credential: &Credential) -> Arc<Rights> {
    Arc::new(grants.rights_of(Caller::new(credential.clone(), serde_json::json!({}))))
}

pub(crate) struct Authenticator(Watched<Policy>);

impl Authenticator {
    pub(crate) fn start(path: &Path, app: CurrentApp) -> Result<Self, ApplicationError> {
        signature::install();
        let file = path.to_owned();
        Watched::start("grants file", vec![file.clone()], move |previous| {
            Policy::load(&file, &app().roles, previous)
        })
        .map(Self)
    }

    pub(crate) async fn authenticate(
        &self,
        headers: &HeaderMap,
        certificate: Option<&ClientNames>,
    ) -> Result<Arc<Rights>, AuthenticationError> {
        let policy = self.0.get();
        let mut values = headers.get_all(header::AUTHORIZATION).iter();
        let Some(value) = values.next() else {
            return policy.rights_of_certificate(certificate.ok_or(AuthenticationError::Missing)?);
        };

        let has_several_headers = values.next().is_some();
        // It is not clear which header counts, so none of them is used.
        if has_several_headers {
            return Err(AuthenticationError::Missing);
        }

        match value.to_str().ok().and_then(bearer) {
            None => Err(AuthenticationError::Missing),
            Some(token) if token.len() > token::LENGTH_MAX => {
                Err(AuthenticationError::Invalid("the token has more than 32 KiB"))
            }
            Some(key) if key.starts_with(KEY_PREFIX) => policy.rights_of_key(key),
            Some(token) => policy.rights_of_token(token).await,
        }
    }

    pub(crate) fn report(&self, roles: &Roles, findings: &mut Findings) {
        if !self.0.get().grants.unknown_roles(roles).is_empty() {
            findings.warnings.push("the grants file names a role that this gateway does not have".to_owned());
        }
        self.0.get().report_issuers(findings);
    }

    /// `None` if the grants file has no section `console`.
    pub(crate) fn sign_in(&self) -> Option<SignIn> {
        let policy = self.0.get();
        Some(SignIn { provider: Arc::clone(policy.provider.as_ref()?), policy })
    }
}

//! Impersonation: a caller without credentials, for `dev` and for tests.

use super::caller::{Caller, CallerGrant, Credential, GrantedTenants, RESERVED_ISSUERS, Rights};
use super::role::Roles;
use crate::source::suggest::proposal;
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use thiserror::Error;

/// As for the `sub` of a token in OpenID Connect.
const USER_BYTES_MAX: usize = 255;

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Impersonation {
    pub roles: Vec<String>,
    /// `ID`, `ISSUER:ID`, `key:NAME` or `certificate:NAME`. The default is the claim `sub`, or else `someone`.
    #[serde(default)]
    pub user: Option<String>,
    #[serde(default)]
    pub claims: Map<String, Value>,
}

#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ImpersonationError {
    #[error("unknown role `{role:.64}`; {help}")]
    UnknownRole { role: String, help: String },
    #[error(
        "the user must be `ID`, `ISSUER:ID` or `key:NAME`, with 1 to {USER_BYTES_MAX} bytes and no control characters"
    )]
    InvalidUser,
    #[error("a key or a certificate has no claims")]
    ClaimsWithoutToken,
    #[error("sagas, schedules and webhooks have no roles, so they cannot be the user")]
    NotAUser,
}

impl Impersonation {
    /// The caller has its roles for all tenants. `issuer` is that of a user who names none.
    ///
    /// # Errors
    /// If no real caller could be like this one.
    pub fn rights(&self, issuer: &str, known: &Roles) -> Result<Rights, ImpersonationError> {
        let find = |role: &String| {
            known.keys().find(|name| name.as_str() == role).cloned().ok_or_else(|| {
                ImpersonationError::UnknownRole {
                    role: role.clone(),
                    help: proposal(role, known.keys().map(Name::as_str)),
                }
            })
        };
        let roles = self.roles.iter().map(find).collect::<Result<_, _>>()?;

        let grant = CallerGrant { origin: issuer.into(), roles, tenants: GrantedTenants::All };
        Ok(Rights { caller: self.caller(issuer)?, granted: vec![grant], not_granted: Vec::new() })
    }

    fn caller(&self, issuer: &str) -> Result<Caller, ImpersonationError> {
        let subject = self.claims.get("sub").and_then(Value::as_str);
        let (prefix, id) = match &self.user {
            Some(user) => user.split_once(':').unwrap_or((issuer, user)),
            None => (issuer, subject.unwrap_or("someone")),
        };
        if !(1..=USER_BYTES_MAX).contains(&id.len()) || id.contains(char::is_control) {
            return Err(ImpersonationError::InvalidUser);
        }

        let name = |text| Name::parse(text).map_err(|_| ImpersonationError::InvalidUser);
        let mut claims = self.claims.clone();
        let credential = match prefix {
            "key" | "certificate" if !claims.is_empty() => {
                return Err(ImpersonationError::ClaimsWithoutToken);
            }
            "key" => Credential::Key(name(id)?),
            "certificate" => Credential::Certificate(id.to_owned()),
            _ if RESERVED_ISSUERS.contains(&prefix) => return Err(ImpersonationError::NotAUser),
            issuer => {
                claims.entry("sub").or_insert_with(|| id.into());
                Credential::Issuer(name(issuer)?)
            }
        };
        Ok(Caller::with_id(credential, id, claims.into()))
    }
}

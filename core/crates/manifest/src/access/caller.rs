//! An authenticated caller, and the roles that it has for its tenants.

use cloudlysis_machine::wire::id::{Name, TenantId};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// The names of other callers than those with a token begin with these.
pub(super) const RESERVED_ISSUERS: [&str; 5] = ["key", "certificate", "saga", "schedule", "webhook"];

/// What a caller has proved.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Credential {
    /// A token of the issuer with this name.
    Issuer(Name),
    /// An API key with this name.
    Key(Name),
    /// A client certificate with this URI or DNS name.
    Certificate(String),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Caller {
    pub credential: Credential,
    /// Unique in an installation: `staff:anna`, `key:ci`, `certificate:runner-0`.
    pub name: Arc<str>,
    /// The variable `caller` of conditions.
    pub fields: Value,
    /// The variable `claims`. Only a token has claims.
    pub claims: Value,
}

impl Caller {
    #[must_use]
    pub fn new(credential: Credential, claims: Value) -> Self {
        let id = match &credential {
            Credential::Issuer(_) => claims["sub"].as_str().unwrap_or_default().to_owned(),
            Credential::Key(name) => name.to_string(),
            Credential::Certificate(name) => name.clone(),
        };
        Self::with_id(credential, &id, claims)
    }

    /// `id` must be unique among the callers of this issuer, among keys, or among certificates.
    pub(super) fn with_id(credential: Credential, id: &str, claims: Value) -> Self {
        let (kind, prefix) = match &credential {
            Credential::Issuer(name) => ("token", name.as_str()),
            Credential::Key(_) => ("key", "key"),
            Credential::Certificate(_) => ("certificate", "certificate"),
        };
        let name = format!("{prefix}:{id}");
        let fields = json!({ "id": id, "name": name, "kind": kind });
        Self { credential, name: name.into(), fields, claims }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GrantedTenants {
    All,
    Only(BTreeSet<TenantId>),
}

impl GrantedTenants {
    /// `None` stands for all tenants at once.
    #[must_use]
    pub fn includes(&self, tenant: Option<&TenantId>) -> bool {
        match self {
            Self::All => true,
            Self::Only(tenants) => tenant.is_some_and(|tenant| tenants.contains(tenant)),
        }
    }
}

impl fmt::Display for GrantedTenants {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all tenants"),
            Self::Only(tenants) => {
                f.write_str(&tenants.iter().map(TenantId::token).collect::<Vec<_>>().join(", "))
            }
        }
    }
}

/// A grant that applies to a caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CallerGrant {
    /// The file and the line of the grant.
    pub origin: Arc<str>,
    pub roles: Vec<Name>,
    pub tenants: GrantedTenants,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Rights {
    pub caller: Caller,
    pub granted: Vec<CallerGrant>,
    /// Why other grants for its credential do not apply.
    pub not_granted: Vec<String>,
}

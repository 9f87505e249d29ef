//! Authentication: which clients may connect, as which user, and what that user may do.
//!
//! ```text
//!  CONNECT ──► nkey and signature ─► known key?    ─┐
//!         ├──► `verify_and_map` ───► certificate?  ─┤
//!         ├──► user and pass ──────► both correct? ─┼─► Grant: account, permissions
//!         ├──► auth_token ─────────► correct?      ─┤
//!         └──► no credentials ─────► no_auth_user? ─┘
//! ```
//!
//! Invariant: names and keys are unique, and `no_auth_user` is a user with a password.
//!
//! Not supported: JWT, and hashed passwords, because each check would take a tenth of a second.

use super::Connect;
use super::accounts::Accounts;
use super::certificate::Certificate;
use super::nkey::PublicKey;
use super::permissions::Permissions;
use cloudlysis_machine::CollectTree;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use thiserror::Error;

/// The account of all users without an account of their own.
pub const GLOBAL_ACCOUNT: &str = "$G";

/// A password or token. `Debug` does not show it.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    #[must_use]
    pub const fn new(secret: String) -> Self {
        Self(secret)
    }

    /// Compares in a time that depends only on the length of `provided`.
    fn matches(&self, provided: Option<&str>) -> bool {
        // A missing password counts as an empty one.
        let provided = provided.unwrap_or_default().as_bytes();
        let expected = self.0.as_bytes();
        let differences = provided.iter().zip(expected.iter().cycle()).fold(0, |sum, (a, b)| sum | (a ^ b));
        differences == 0 && provided.len() == expected.len()
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// How a user authenticates.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Credentials {
    Password {
        user: String,
        password: Secret,
    },
    /// By a signature of the nonce.
    Key(PublicKey),
}

/// The rights of an authenticated client.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Grant {
    pub account: String,
    /// Everything is allowed if this is absent.
    pub permissions: Option<Permissions>,
}

impl Default for Grant {
    fn default() -> Self {
        Self { account: GLOBAL_ACCOUNT.to_owned(), permissions: None }
    }
}

/// Why a list of users is invalid.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum UsersError {
    /// Two users have the same name or key.
    #[error("Duplicate user {0:?} detected")]
    Duplicate(String),
    /// There is no user with the name in `no_auth_user`.
    #[error(
        "no_auth_user: {0:?} not present as user or nkey in authorization block or account configuration"
    )]
    UnknownNoAuthUser(String),
}

/// All users, and the settings of their accounts. See the module documentation.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Users {
    by_name: BTreeMap<String, (Secret, Arc<Grant>)>,
    by_key: BTreeMap<PublicKey, Arc<Grant>>,
    no_auth_user: Option<String>,
    /// Whether the certificate of a client selects its user, instead of a name and a password.
    maps_certificates: bool,
    accounts: Arc<Accounts>,
}

impl Users {
    /// Clients without credentials get the rights of the user `no_auth_user`.
    ///
    /// # Errors
    /// [`UsersError`] if a name or key occurs twice, or if `no_auth_user` does not exist.
    pub fn new(
        users: impl IntoIterator<Item = (Credentials, Grant)>,
        no_auth_user: Option<&str>,
    ) -> Result<Self, UsersError> {
        let mut out = Self::default();
        for (credentials, grant) in users {
            let grant = Arc::new(grant);
            match credentials {
                Credentials::Password { user, password } => {
                    if out.by_name.insert(user.clone(), (password, grant)).is_some() {
                        return Err(UsersError::Duplicate(user));
                    }
                }
                Credentials::Key(key) => {
                    if out.by_key.insert(key, grant).is_some() {
                        return Err(UsersError::Duplicate("nkey".to_owned()));
                    }
                }
            }
        }

        if let Some(name) = no_auth_user.filter(|name| !out.by_name.contains_key(*name)) {
            return Err(UsersError::UnknownNoAuthUser(name.to_owned()));
        }
        out.no_auth_user = no_auth_user.map(str::to_owned);
        Ok(out)
    }

    /// Sets what the accounts of the users have and share.
    #[must_use]
    pub fn with_accounts(self, accounts: Accounts) -> Self {
        Self { accounts: Arc::new(accounts), ..self }
    }

    /// Sets whether the certificate of a client selects its user.
    #[must_use]
    pub fn with_certificate_mapping(self, maps_certificates: bool) -> Self {
        Self { maps_certificates, ..self }
    }

    /// Returns `None` if the credentials are refused. A client with a key must have signed the nonce.
    fn authenticate(&self, connect: &Connect, proof: Proof<'_>) -> Option<Login> {
        // Without configured keys, a key in `CONNECT` is ignored, as in the original server.
        if !self.by_key.is_empty()
            && let Some(encoded) = &connect.nkey
        {
            let key = PublicKey::decode(encoded).ok()?;
            let grant = self.by_key.get(&key)?;
            let has_signed = key.has_signed(proof.nonce?, connect.sig.as_deref()?);
            return has_signed.then(|| Login { user: Some(encoded.clone()), grant: grant.clone() });
        }

        if self.maps_certificates {
            let user = proof.certificate?.select(self.by_name.keys().map(String::as_str))?;
            return self.login_of(user);
        }

        let no_credentials = connect.user.is_none() && connect.pass.is_none() && connect.auth_token.is_none();
        if no_credentials && let Some(login) = self.anonymous_login() {
            return Some(login);
        }

        let user = connect.user.as_deref()?;
        let (password, _) = self.by_name.get(user)?;
        self.login_of(user).filter(|_| password.matches(connect.pass.as_deref()))
    }

    fn anonymous_login(&self) -> Option<Login> {
        self.login_of(self.no_auth_user.as_deref().filter(|_| !self.maps_certificates)?)
    }

    fn login_of(&self, user: &str) -> Option<Login> {
        let (_, grant) = self.by_name.get(user)?;
        Some(Login { user: Some(user.to_owned()), grant: grant.clone() })
    }
}

/// What the server knows about a client besides its `CONNECT`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Proof<'p> {
    /// The nonce that the client was sent.
    pub(super) nonce: Option<&'p str>,
    pub(super) certificate: Option<&'p Certificate>,
}

/// An authenticated client.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Login {
    /// The name or the key of its user, if the server has users.
    pub(super) user: Option<String>,
    pub(super) grant: Arc<Grant>,
}

/// The authentication rules of a server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Auth {
    /// Every client may connect.
    Open,
    /// Clients need this token.
    Token(Secret),
    /// Clients need the credentials of one of these users.
    Users(Users),
}

impl Auth {
    /// A single user without restrictions.
    #[must_use]
    pub fn user(user: &str, password: &str) -> Self {
        let password = Secret::new(password.to_owned());
        let by_name = [(user.to_owned(), (password, Arc::default()))].collect_tree();
        Self::Users(Users { by_name, ..Users::default() })
    }

    /// Authentication by a token.
    #[must_use]
    pub fn token(token: &str) -> Self {
        Self::Token(Secret::new(token.to_owned()))
    }

    /// The accounts of all users.
    #[must_use]
    pub fn accounts(&self) -> BTreeSet<String> {
        match self {
            Self::Open | Self::Token(_) => BTreeSet::new(),
            Self::Users(users) => {
                let password_grants = users.by_name.values().map(|(_, grant)| grant);
                password_grants.chain(users.by_key.values()).map(|grant| grant.account.clone()).collect_tree()
            }
        }
    }

    /// The settings of the accounts. Without users, all clients are in the global account, which has none.
    #[must_use]
    pub fn account_settings(&self) -> Arc<Accounts> {
        match self {
            Self::Open | Self::Token(_) => Arc::default(),
            Self::Users(users) => users.accounts.clone(),
        }
    }

    /// The login of a client that has not sent `CONNECT` yet; `None` if it must authenticate.
    pub(super) fn anonymous_login(&self) -> Option<Login> {
        match self {
            Self::Open => Some(Login::default()),
            Self::Token(_) => None,
            Self::Users(users) => users.anonymous_login(),
        }
    }

    pub(super) fn authenticate(&self, connect: &Connect, proof: Proof<'_>) -> Option<Login> {
        match self {
            Self::Open => Some(Login::default()),
            Self::Token(token) => token.matches(connect.auth_token.as_deref()).then(Login::default),
            Self::Users(users) => users.authenticate(connect, proof),
        }
    }

    /// Returns whether clients need no credentials.
    pub(super) const fn is_open(&self) -> bool {
        matches!(self, Self::Open)
    }

    /// Returns whether a client may authenticate by a signature.
    pub(super) fn has_keys(&self) -> bool {
        match self {
            Self::Open | Self::Token(_) => false,
            Self::Users(users) => !users.by_key.is_empty(),
        }
    }
}

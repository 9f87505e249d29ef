//! How the requests of an HTTP effect are encoded, authenticated and signed. [`http_parts`](super::http_parts) reads it.

use super::encoding::BodyFormat;
use super::secret::Credential;

/// The headers that a signature sets: the id, the time and the signature.
pub const SIGNATURE_HEADERS: [&str; 3] = ["webhook-id", "webhook-timestamp", "webhook-signature"];

/// What is the same in all requests of an effect.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HttpOptions {
    pub format: BodyFormat,
    /// The name of the header with the idempotency key, in lower case, if it is not the usual one.
    pub idempotency_header: Option<String>,
    /// Whether that header has a UUID that is derived from the key.
    pub sends_key_as_uuid: bool,
    /// A bearer token is not here, because it is an ordinary header with a secret.
    pub auth: Option<Auth>,
    /// The chain of the client's certificate and its private key, as PEM.
    pub certificate: Option<Credential>,
    /// The certificates that are trusted instead of those of the system, as PEM.
    pub ca: Option<Credential>,
    /// The keys for signatures as Standard Webhooks defines them.
    pub signing_keys: Option<Credential>,
    /// The headers of a successful response that the saga gets beside its body, in lower case.
    pub response_headers: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Auth {
    Basic { user: Credential, password: Option<Credential> },
    OAuth2(OAuth2),
}

/// The grant `client_credentials` (RFC 6749, section 4.4).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OAuth2 {
    pub token_url: String,
    pub client_id: Credential,
    pub client_secret: Credential,
    /// Whether the client's credentials are in the form, instead of the header `Authorization`.
    pub has_credentials_in_form: bool,
    /// Further fields of the form, such as `scope`.
    pub parameters: Vec<(&'static str, String)>,
}

impl HttpOptions {
    /// The credentials that become a part of a header or a form.
    pub fn line_credentials(&self) -> impl Iterator<Item = &Credential> {
        let of_auth = match &self.auth {
            None => [None, None],
            Some(Auth::Basic { user, password }) => [Some(user), password.as_ref()],
            Some(Auth::OAuth2(grant)) => [Some(&grant.client_id), Some(&grant.client_secret)],
        };
        of_auth.into_iter().flatten()
    }

    pub fn credentials(&self) -> impl Iterator<Item = &Credential> {
        self.line_credentials().chain(&self.signing_keys).chain(&self.certificate).chain(&self.ca)
    }

    #[must_use]
    pub fn token_url(&self) -> Option<&str> {
        match &self.auth {
            Some(Auth::OAuth2(grant)) => Some(&grant.token_url),
            Some(Auth::Basic { .. }) | None => None,
        }
    }
}

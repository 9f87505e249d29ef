//! Secrets: `${secret:NAME}` or `${tenant_secret:NAME}` in a header or the credentials of an effect. The manifest contains only the name, never the value.
//!
//! ```yaml
//! http:
//!   headers: { Authorization: "Bearer ${secret:payments_token}" }
//! ```
//!
//! Secrets are allowed only in literal header values, and in `auth`, `tls`, `sign` and `verify`. Everywhere else they are
//! an error, because expressions, URLs, subjects and bodies are written to store rows, logs and dead letters. This crate
//! knows only the names of secrets. The adapter that makes the call inserts the value, and nothing stores it.

use crate::program::reader::Reader;
use crate::source::yaml::{Key, Node, Span, Yaml};
use std::fmt;

const BEGIN: &str = "${secret:";
const BEGIN_OF_TENANT: &str = "${tenant_secret:";

/// The longest name of a secret, in bytes.
const NAME_BYTES_MAX: usize = 64;

/// The name of a secret: 1 to 64 lower-case letters, digits and underscores. So a file or an environment variable can have
/// the same name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct SecretName(String);

impl SecretName {
    /// Parses a name; `None` if it is invalid.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let fits = (1..=NAME_BYTES_MAX).contains(&text.len());
        let plain = text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_');
        (fits && plain).then(|| Self(text.to_owned()))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for SecretName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A part of a header's value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum SecretPart {
    /// Literal text.
    Text(String),
    /// A secret, whose value is inserted when the call is made.
    Secret(SecretName),
    /// The same, with a value for each tenant.
    TenantSecret(SecretName),
}

impl SecretPart {
    /// Whether a string contains a secret.
    pub(super) fn is_in(text: &str) -> bool {
        text.contains(BEGIN) || text.contains(BEGIN_OF_TENANT)
    }

    /// Whether the text after a `${` is a secret.
    pub(super) fn begins(after_open: &str) -> bool {
        after_open.starts_with("secret:") || after_open.starts_with("tenant_secret:")
    }

    /// Splits a string into text and secrets. Errors are added to the reader.
    fn read_all(text: &str, span: Span, reader: &mut Reader<'_>) -> Option<Vec<Self>> {
        let mut parts = Vec::new();
        let mut rest = text;
        while let Some(start) = [BEGIN, BEGIN_OF_TENANT].iter().filter_map(|begin| rest.find(begin)).min() {
            let (before, placeholder) = rest.split_at(start);
            let Some((secret, after)) = Self::parse_placeholder(placeholder) else {
                let help =
                    "use `${secret:NAME}`; NAME has 1 to 64 lower-case letters, digits and underscores";
                reader.error(span, "the name of the secret is invalid".into(), Some(help.to_owned()));
                return None;
            };

            if !before.is_empty() {
                parts.push(Self::Text(before.to_owned()));
            }
            parts.push(secret);
            rest = after;
        }

        if !rest.is_empty() {
            parts.push(Self::Text(rest.to_owned()));
        }
        Some(parts)
    }

    /// The secret at the start of a string, and the rest.
    fn parse_placeholder(text: &str) -> Option<(Self, &str)> {
        let (placeholder, rest) = text.split_once('}')?;
        let secret = match placeholder.strip_prefix(BEGIN) {
            Some(name) => Self::Secret(SecretName::parse(name)?),
            None => Self::TenantSecret(SecretName::parse(placeholder.strip_prefix(BEGIN_OF_TENANT)?)?),
        };
        Some((secret, rest))
    }
}

/// As a manifest writes it.
impl fmt::Display for SecretPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) => f.write_str(text),
            Self::Secret(name) => write!(f, "{BEGIN}{name}}}"),
            Self::TenantSecret(name) => write!(f, "{BEGIN_OF_TENANT}{name}}}"),
        }
    }
}

/// A value in `auth`, `tls`, `sign` or `verify`, which may contain secrets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Credential {
    /// The path of its field below `http`.
    pub field: &'static str,
    pub parts: Vec<SecretPart>,
}

impl Credential {
    pub(super) fn read(field: &'static str, node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let text = reader.text(node)?;
        if text.starts_with('=') {
            let help =
                Some("for a value that depends on the tenant, write `${tenant_secret:NAME}`".to_owned());
            reader.error(node.span, format!("`{field}` cannot be an expression"), help);
            return None;
        }
        Some(Self { field, parts: SecretPart::read_all(&text, node.span, reader)? })
    }

    /// Whether each tenant has its own value.
    #[must_use]
    pub fn is_per_tenant(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, SecretPart::TenantSecret(_)))
    }

    /// Reads a value that must not stand in the manifest.
    pub(super) fn read_secret(field: &'static str, node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let credential = Self::read(field, node, reader)?;
        if text_with_secret(node).is_none() {
            let help = Some("write `${secret:NAME}` or `${tenant_secret:NAME}`".to_owned());
            reader.error(node.span, format!("`{field}` must be a secret"), help);
            return None;
        }
        Some(credential)
    }
}

/// A header whose value contains secrets.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SecretHeader {
    /// The name of the header, in lower case.
    pub name: String,
    /// The parts of the value, in order.
    pub parts: Vec<SecretPart>,
}

impl SecretHeader {
    /// Parses the value of a header. Returns `None` if it contains no secret. Errors are added to the reader.
    pub(super) fn read(name: &str, node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let text = text_with_secret(node)?;
        if text.starts_with('=') {
            let help =
                Some("write the value of the header as a string that contains `${secret:NAME}`".to_owned());
            reader.error(node.span, "a secret cannot be used in an expression".into(), help);
            return None;
        }

        let parts = SecretPart::read_all(text, node.span, reader)?;
        Some(Self { name: name.to_owned(), parts })
    }
}

/// The text of a node, if it contains a secret.
fn text_with_secret(node: &Node) -> Option<&str> {
    match &node.value {
        Yaml::Text(text) if SecretPart::is_in(text) => Some(text),
        Yaml::Text(_)
        | Yaml::Null
        | Yaml::Bool(_)
        | Yaml::Int(_)
        | Yaml::Float(_)
        | Yaml::List(_)
        | Yaml::Map(_) => None,
    }
}

/// The part of a manifest that is being searched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Section {
    /// The top level of an effect.
    Effect,
    /// The top level of a webhook.
    Webhook,
    /// The `http` or `nats` section of an effect.
    Provider,
    Elsewhere,
}

/// Adds an error for every secret outside the headers and credentials of an effect, and the key of a webhook.
pub(super) fn check_places(node: &Node, path: &str, reader: &mut Reader<'_>) {
    let section = match path.split_once('/') {
        Some(("effects", _)) => Section::Effect,
        Some(("webhooks", _)) => Section::Webhook,
        Some(_) | None => Section::Elsewhere,
    };
    check_section(node, section, reader);
}

fn check_section(node: &Node, section: Section, reader: &mut Reader<'_>) {
    match &node.value {
        Yaml::Map(entries) => {
            for (Key { text, .. }, value) in entries {
                match (section, text.as_str()) {
                    // These check their own secrets.
                    (Section::Provider, "headers" | "auth" | "tls" | "sign")
                    | (Section::Webhook, "verify") => {}
                    (Section::Effect, "http" | "nats") => check_section(value, Section::Provider, reader),
                    (Section::Effect | Section::Webhook | Section::Provider | Section::Elsewhere, _) => {
                        check_section(value, Section::Elsewhere, reader)
                    }
                }
            }
        }
        Yaml::List(items) => items.iter().for_each(|item| check_section(item, Section::Elsewhere, reader)),
        Yaml::Text(_) if text_with_secret(node).is_some() => {
            let help = Some(
                "secrets are allowed only in `headers`, `auth`, `tls` and `sign` of an effect, and in `verify`".to_owned(),
            );
            reader.error(node.span, "a secret cannot be used here".into(), help);
        }
        Yaml::Text(_) | Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {}
    }
}

//! Secrets: `${secret:NAME}` in a header of an effect. The manifest contains only the name, never the value.
//!
//! ```yaml
//! http:
//!   headers: { Authorization: "Bearer ${secret:payments_token}" }
//! ```
//!
//! Secrets are allowed only in literal header values. Everywhere else they are an error, because expressions, URLs, subjects
//! and bodies are written to store rows, logs and dead letters. This crate knows only the names of secrets. The adapter that
//! makes the call inserts the value, and nothing stores it.

use crate::program::reader::Reader;
use crate::source::yaml::{Key, Node, Yaml};
use std::fmt;

const BEGIN: &str = "${secret:";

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
    /// The names of the secrets in the header.
    pub fn secrets(&self) -> impl Iterator<Item = &SecretName> {
        self.parts.iter().filter_map(|part| match part {
            SecretPart::Secret(name) => Some(name),
            SecretPart::Text(_) => None,
        })
    }

    /// Parses the value of a header. Returns `None` if it contains no secret. Errors are added to the reader.
    pub(super) fn read(name: &str, node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let text = text_with_secret(node)?;
        if text.starts_with('=') {
            let help =
                Some("write the value of the header as a string that contains `${secret:NAME}`".to_owned());
            reader.error(node.span, "a secret cannot be used in an expression".into(), help);
            return None;
        }

        let mut parts = Vec::new();
        let mut rest = text;
        while let Some((before, after)) = rest.split_once(BEGIN) {
            let parsed =
                after.split_once('}').and_then(|(raw, after)| Some((SecretName::parse(raw)?, after)));
            let Some((secret, after)) = parsed else {
                let help =
                    Some("use `${secret:NAME}`; NAME has 1 to 64 lower-case letters, digits and underscores");
                reader.error(node.span, "the name of the secret is invalid".into(), help.map(str::to_owned));
                return None;
            };

            if !before.is_empty() {
                parts.push(SecretPart::Text(before.to_owned()));
            }
            parts.push(SecretPart::Secret(secret));
            rest = after;
        }

        if !rest.is_empty() {
            parts.push(SecretPart::Text(rest.to_owned()));
        }
        Some(Self { name: name.to_owned(), parts })
    }
}

/// The text of a node, if it contains a secret.
fn text_with_secret(node: &Node) -> Option<&str> {
    match &node.value {
        Yaml::Text(text) if text.contains(BEGIN) => Some(text),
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
    /// The `http` or `nats` section of an effect.
    Provider,
    Elsewhere,
}

/// Adds an error for every secret outside the headers of an effect.
pub(super) fn only_in_headers(node: &Node, is_effect: bool, reader: &mut Reader<'_>) {
    check_section(node, if is_effect { Section::Effect } else { Section::Elsewhere }, reader);
}

fn check_section(node: &Node, section: Section, reader: &mut Reader<'_>) {
    match &node.value {
        Yaml::Map(entries) => {
            for (Key { text, .. }, value) in entries {
                match (section, text.as_str()) {
                    // The one place where secrets are allowed.
                    (Section::Provider, "headers") => {}
                    (Section::Effect, "http" | "nats") => check_section(value, Section::Provider, reader),
                    (Section::Effect | Section::Provider | Section::Elsewhere, _) => {
                        check_section(value, Section::Elsewhere, reader)
                    }
                }
            }
        }
        Yaml::List(items) => items.iter().for_each(|item| check_section(item, Section::Elsewhere, reader)),
        Yaml::Text(_) if text_with_secret(node).is_some() => {
            let help =
                Some("secrets are allowed only in `headers` of an effect's `http` or `nats`".to_owned());
            reader.error(node.span, "a secret cannot be used here".into(), help);
        }
        Yaml::Text(_) | Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => {}
    }
}

//! The types of settings: parses values, checks them, and hides secrets.

use cloudlysis_core::wire::id::ReplicaName;
use cloudlysis_core::wire::subject::Subject;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::servers;
use reqwest::Url;
use serde_json::Value;
use std::fmt;

/// Maximum length of a text in bytes.
const TEXT_BYTES_MAX: usize = 4_096;

/// With the longest name of a consumer, a prefix stays below the 255 bytes that NATS allows.
const NAME_BYTES_MAX: usize = 64;

/// The type of a setting, with the allowed values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// `true` or `false`.
    Switch,
    /// Any text that is not empty.
    Text,
    /// One or more addresses of the broker, separated by commas.
    Broker,
    /// Addresses of nodes, separated by commas.
    Nodes,
    /// The path of a file, or empty.
    File,
    /// Texts separated by commas, or empty.
    List,
    /// The same, with origins of websites.
    Origins,
    /// A text that is never printed, or empty.
    Secret,
    /// The name of a replica, or empty.
    Replica,
    /// The name of a stream or a domain, or a part of one; or empty.
    NatsName,
    /// A subject without wildcards, or empty.
    Subject,
    /// One of these words.
    Choice(&'static [&'static str]),
    /// A whole number between two limits.
    Number { min: u64, max: u64 },
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Switch => f.write_str("`true` or `false`"),
            Self::Text => write!(f, "a string of 1 to {TEXT_BYTES_MAX} bytes"),
            Self::Broker => f.write_str(
                "nats://host:port, several separated by commas, all with the same user and password, or token",
            ),
            Self::Nodes => f.write_str("http://host:port or https://host:port, several separated by commas"),
            Self::File => write!(f, "the path of a file, or nothing"),
            Self::List => f.write_str("names separated by commas, or nothing"),
            Self::Origins => f.write_str("origins such as https://shop.example, without a path, separated by commas; or nothing"),
            Self::Replica => f.write_str("at most 48 letters, digits, `_` and `-`, or nothing"),
            Self::NatsName => write!(f, "at most {NAME_BYTES_MAX} letters, digits, `_` and `-`"),
            Self::Subject => f.write_str("a subject without wildcards, or nothing"),
            Self::Secret => f.write_str("a secret string, or nothing"),
            Self::Choice(words) => {
                let words: Vec<String> = words.iter().map(|word| format!("`{word}`")).collect();
                f.write_str(&words.join(" or "))
            }
            Self::Number { min, max } => write!(f, "an integer from {min} to {max}"),
        }
    }
}

impl Kind {
    /// Parses a value from the command line or an environment variable. Returns `None` if it has another type. Limits are
    /// not checked.
    #[must_use]
    pub fn read(self, text: &str) -> Option<Value> {
        Some(match self {
            Self::Switch => Value::Bool(text.parse().ok()?),
            Self::Number { .. } => Value::from(text.parse::<u64>().ok()?),
            Self::Text
            | Self::Broker
            | Self::Nodes
            | Self::File
            | Self::List
            | Self::Origins
            | Self::Replica
            | Self::NatsName
            | Self::Subject
            | Self::Secret
            | Self::Choice(_) => Value::from(text),
        })
    }

    /// Whether the value has this type, and is within its limits.
    #[must_use]
    pub fn allows(self, value: &Value) -> bool {
        match self {
            Self::Switch => value.is_boolean(),
            Self::Text => value.as_str().is_some_and(|text| (1..=TEXT_BYTES_MAX).contains(&text.len())),
            Self::Broker => bounded(value).is_some_and(|text| servers::is_usable(&text.into())),
            Self::Nodes => bounded(value).is_some_and(|text| text.split(',').all(is_node)),
            Self::Origins => bounded(value).is_some_and(|text| items(text).all(is_origin)),
            Self::Replica => {
                value.as_str().is_some_and(|text| text.is_empty() || ReplicaName::parse(text).is_ok())
            }
            Self::NatsName => value.as_str().is_some_and(is_nats_name),
            Self::Subject => {
                bounded(value).is_some_and(|text| text.is_empty() || Subject::parse(text).is_ok())
            }
            Self::File | Self::List | Self::Secret => bounded(value).is_some(),
            Self::Choice(words) => value.as_str().is_some_and(|text| words.contains(&text)),
            Self::Number { min, max } => value.as_u64().is_some_and(|number| (min..=max).contains(&number)),
        }
    }

    /// Returns the value without secrets, for printing.
    #[must_use]
    pub fn without_secrets(self, value: &Value) -> Value {
        match self {
            Self::Broker | Self::Nodes => match value {
                Value::String(text) if self == Self::Broker && lacks_host(text) => {
                    Value::from(Address::HIDDEN)
                }
                Value::String(text) => Value::from(Address::from(text.as_str()).to_string()),
                // The address was written as a list or an object. Any part of it may be the password.
                Value::Array(_) | Value::Object(_) => Value::from(Address::HIDDEN),
                Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
            },
            Self::Secret if value.as_str() == Some("") => value.clone(),
            Self::Secret => Value::from(Address::HIDDEN),
            Self::Switch
            | Self::Replica
            | Self::NatsName
            | Self::Subject
            | Self::Text
            | Self::File
            | Self::List
            | Self::Origins
            | Self::Choice(_)
            | Self::Number { .. } => value.clone(),
        }
    }

    /// Whether the value contains the replacement that is printed instead of a secret.
    #[must_use]
    pub fn is_hidden(self, value: &Value) -> bool {
        let text = value.as_str().unwrap_or_default();
        match self {
            Self::Broker | Self::Nodes => text.contains(&format!("{}@", Address::HIDDEN)),
            Self::Secret => text == Address::HIDDEN,
            Self::Switch
            | Self::Replica
            | Self::NatsName
            | Self::Subject
            | Self::Text
            | Self::File
            | Self::List
            | Self::Origins
            | Self::Choice(_)
            | Self::Number { .. } => false,
        }
    }
}

/// The items of a list with commas, without empty ones.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Whether an address may be only a user and a password, as in `nats://me:secret`.
fn lacks_host(addresses: &str) -> bool {
    let has_password_as_port = |address: &str| {
        let authority = address.split_once("://").map_or(address, |(_, rest)| rest);
        authority.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_err())
    };
    !addresses.contains('@')
        && !servers::is_usable(&addresses.into())
        && items(addresses).any(has_password_as_port)
}

fn is_nats_name(text: &str) -> bool {
    text.len() <= NAME_BYTES_MAX
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte))
}

/// Whether it is written exactly as browsers send it.
fn is_origin(text: &str) -> bool {
    let is_exact = |url: Url| url.has_host() && format!("{}://{}", url.scheme(), url.authority()) == text;
    !text.contains(['*', '@']) && Url::parse(text).is_ok_and(is_exact)
}

/// The value as a text, if it is one and is not too long.
fn bounded(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| text.len() <= TEXT_BYTES_MAX)
}

/// Whether a URL can be the address of a node.
fn is_node(url: &str) -> bool {
    let parsed = Url::parse(url);
    let is_valid = parsed
        .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host() && url.path() == "/");

    // A comma separates addresses. The client parses the address with another library, which must accept it too.
    is_valid && !url.contains(',') && url.parse::<axum::http::Uri>().is_ok()
}

//! The errors of settings.

use super::key::NodeKind;
use super::kind::Kind;
use super::layers::Origin;
use crate::token::TokenError;
use serde_json::Value;
use std::fmt;
use std::path::PathBuf;
use thiserror::Error;

/// Why settings cannot be used.
#[derive(Debug, Error)]
pub enum SettingsError {
    /// The file cannot be read.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    /// The type of the file is not supported.
    #[error("{}: unsupported file type; use .toml, .yaml, .yml or .json", .0.display())]
    Extension(PathBuf),
    /// The file cannot be parsed.
    #[error("{}: {detail}", path.display())]
    Syntax { path: PathBuf, detail: String },
    /// The token of `/admin` cannot be used.
    #[error("setting `{name}` ({origin}): {source}")]
    Token {
        /// The setting with the token or with the path of its file.
        name: &'static str,
        origin: Origin,
        source: TokenError,
    },
    /// All diagnostics of the settings.
    #[error("{}", .0.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))]
    Diagnostics(Vec<Diagnostic>),
}

/// What is wrong with one setting.
#[derive(Clone, PartialEq, Debug)]
pub enum Diagnostic {
    /// The setting does not exist.
    Unknown {
        node: NodeKind,
        name: String,
        origin: Origin,
        /// The existing name that is most similar.
        closest: Option<String>,
    },
    /// Only other kinds of nodes have the setting.
    OtherNode {
        node: NodeKind,
        name: &'static str,
        origin: Origin,
        /// The nodes that have it.
        nodes: &'static [NodeKind],
    },
    /// The value is not allowed.
    Value {
        name: &'static str,
        /// The value without secrets.
        value: Value,
        origin: Origin,
        allowed: Kind,
    },
    /// The value contains `***`, which `--dump-config` prints instead of a secret.
    HiddenSecret {
        name: &'static str,
        origin: Origin,
        /// The environment variable for the setting.
        variable: String,
    },
    /// The value breaks a rule, usually about another setting.
    Conflict {
        name: &'static str,
        value: Value,
        origin: Origin,
        /// The end of the sentence "it must be …".
        rule: String,
    },
}

fn describe(node: NodeKind) -> String {
    if node == NodeKind::All { "`serve all`".to_owned() } else { format!("a {node} node") }
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { node, name, origin, closest } => {
                write!(f, "unknown setting `{name}` of {} ({origin})", describe(*node))?;
                match closest {
                    Some(closest) => write!(f, "; did you mean `{closest}`?"),
                    None => write!(f, "; `cloudlysis serve {node} --dump-config` lists all settings"),
                }
            }
            Self::OtherNode { node, name, origin, nodes } => {
                let name_of =
                    |node: &NodeKind| if *node == NodeKind::All { "`serve all`" } else { node.name() };
                let nodes: Vec<&str> = nodes.iter().map(name_of).collect();
                write!(
                    f,
                    "{} has no setting `{name}` ({origin}); nodes with this setting: {}",
                    describe(*node),
                    nodes.join(", ")
                )
            }
            Self::Value { name, value, origin, allowed } => {
                write!(f, "setting `{name}` is {value} ({origin}); expected {allowed}")
            }
            Self::HiddenSecret { name, origin, variable } => {
                write!(
                    f,
                    "setting `{name}` ({origin}) contains `***` instead of a secret: replace it with the secret, or set the \
                     whole value in {variable}"
                )
            }
            Self::Conflict { name, value, origin, rule } => {
                write!(f, "setting `{name}` is {value} ({origin}); it must be {rule}")
            }
        }
    }
}

//! The names of the fields that the programs of a view give to its rows. Queries and roles are checked against them.
//!
//! They are stored with the versions of a view, and sent with the rules of a role. So unlike a [`Type`](crate::cel::Type), they
//! depend only on the manifest of the view.

use crate::source::suggest::closest;
use crate::source::yaml::{Node, Yaml};
use cloudlysis_machine::CollectTree;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// What is known of the fields of a value.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(untagged)]
pub enum KnownFields {
    /// It may have any fields, or it is no object.
    #[default]
    Any,
    /// It is an object with only these fields.
    Only(BTreeMap<String, KnownFields>),
}

impl KnownFields {
    /// An object with these fields, about whose content nothing is known.
    #[must_use]
    pub fn named(names: &[&str]) -> Self {
        Self::Only(names.iter().map(|name| ((*name).to_owned(), Self::Any)).collect_tree())
    }

    /// The fields of a value that is sometimes this one and sometimes another one.
    #[must_use]
    pub fn or(self, other: Self) -> Self {
        match (self, other) {
            (Self::Only(mut left), Self::Only(right)) => {
                for (name, fields) in right {
                    let known = left.remove(&name);
                    left.insert(name, known.map_or_else(|| fields.clone(), |known| known.or(fields.clone())));
                }
                Self::Only(left)
            }
            (Self::Any, _) | (_, Self::Any) => Self::Any,
        }
    }

    /// The fields that a template gives to a value. Only the fields of the value itself are known: their content may be
    /// replaced elsewhere.
    #[must_use]
    pub fn of_template(node: &Node) -> Self {
        match &node.value {
            Yaml::Map(entries) => {
                Self::Only(entries.iter().map(|(key, _)| (key.text.clone(), Self::Any)).collect_tree())
            }
            Yaml::Null => Self::Only(BTreeMap::new()),
            Yaml::Text(_) | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::List(_) => Self::Any,
        }
    }

    /// The fields that a template gives to a value, at every depth. A list has the fields of its items.
    pub(crate) fn of_nested_template(node: &Node) -> Self {
        match &node.value {
            Yaml::Map(entries) => Self::Only(
                entries
                    .iter()
                    .map(|(key, value)| (key.text.clone(), Self::of_nested_template(value)))
                    .collect_tree(),
            ),
            Yaml::List(items) => items.iter().map(Self::of_nested_template).fold(Self::named(&[]), Self::or),
            Yaml::Text(text) if text.starts_with('=') => Self::Any,
            Yaml::Null | Yaml::Text(_) | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => Self::named(&[]),
        }
    }

    /// Whether a template names this field.
    #[must_use]
    pub fn names(&self, path: &[String]) -> bool {
        match (self, path) {
            (_, []) => true,
            (Self::Only(fields), [first, rest @ ..]) => {
                fields.get(first).is_some_and(|inner| inner.names(rest))
            }
            (Self::Any, _) => false,
        }
    }

    /// The message and the help for a read of a field that does not exist.
    pub fn missing(&self, path: &[String]) -> Option<(String, String)> {
        let mut fields = self;
        let mut parent = path.first()?.clone();
        for name in &path[1..] {
            let Self::Only(known) = fields else { return None };
            let Some(next) = known.get(name) else {
                let help = match closest(name, known.keys().map(String::as_str)) {
                    Some(close) => format!("did you mean `{close}`?"),
                    None if known.is_empty() => "it has no fields".to_owned(),
                    None => {
                        format!("it has: {}", known.keys().map(String::as_str).collect::<Vec<_>>().join(", "))
                    }
                };
                return Some((format!("`{parent}` has no field `{name}`"), help));
            };
            fields = next;
            parent = format!("{parent}.{name}");
        }
        None
    }
}

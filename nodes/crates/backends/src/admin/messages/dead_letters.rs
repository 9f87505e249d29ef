//! The requests and answers about dead letters.

pub use crate::admin::dlq::{FailedLine, Messages};
pub use crate::admin::redrive::NamedSelection;

use super::page;
use cloudlysis_core::dead_letters::{BlockedKey, Group};
use serde::{Deserialize, Serialize};

/// Which blocked keys are listed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeysQuery {
    #[serde(default)]
    pub group: Option<String>,
    #[serde(default)]
    pub after: String,
    #[serde(default)]
    pub limit: Option<usize>,
}

page! {
    /// A page of blocked keys.
    KeysPage, keys: BlockedKey
}

page! {
    /// A page of groups: keys that are blocked for the same cause.
    GroupsPage, groups: Group
}

/// Which messages of a key are listed. The response is a page of [`Messages`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MessagesQuery {
    pub key: String,
    /// The position of the first message.
    #[serde(default)]
    pub from: u64,
    #[serde(default)]
    pub limit: Option<usize>,
}

/// All stored selections, oldest first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Selections<S = NamedSelection> {
    pub selections: Vec<S>,
}

/// Selects blocked keys: those of one group, one key, or all.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SelectBody {
    #[serde(default)]
    pub group: Option<String>,
    #[serde(default)]
    pub key: Option<String>,
    #[serde(default)]
    pub after: String,
    pub reason: String,
}

/// An operation on a selection; the verb is in the path. The fields are for `replay`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunBody {
    #[serde(default)]
    pub per_second: Option<u32>,
    /// First, migrate saga instances to the current definition.
    #[serde(default)]
    pub migrate: bool,
}

/// The response to [`SelectBody`] and [`RunBody`]: the new state of the selection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedSelection<S = NamedSelection> {
    pub selection: S,
    /// Whether the operation changed anything.
    pub changed: bool,
    /// The `after` of the next selection, if this one could not contain all keys.
    pub next: Option<String>,
}

/// Discards the first message of a key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SkipBody {
    pub key: String,
    pub position: u64,
    pub reason: String,
}

/// Replaces the body of a message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EditBody {
    pub key: String,
    pub position: u64,
    pub reason: String,
    /// The new body of the message, as text. For JSON, this is the JSON text, not an object.
    pub payload: String,
}

/// The response to [`SkipBody`] and [`EditBody`]: the new state of the key.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedKey {
    pub key: String,
    /// The number of messages it still has.
    pub messages: u64,
    /// Whether the operation changed anything.
    pub changed: bool,
}

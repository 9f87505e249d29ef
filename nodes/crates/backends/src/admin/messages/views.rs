//! The requests and answers for the versions of views.

use cloudlysis_core::query::Stage;
use cloudlysis_core::wire::id::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Versions {
    pub versions: Vec<ShownVersion>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShownVersion {
    pub view: Name,
    pub version: u32,
    /// `building`, `ready`, `serving`, `retired` or `failed`.
    pub state: String,
    /// The hash of its definition.
    pub definition: String,
    pub consumer: String,
    pub bound: bool,
    pub from_seq: u64,
    pub checkpoint: u64,
    /// `None` while the lag cannot be measured.
    pub lag_messages: Option<u64>,
    pub lag_ms: Option<u64>,
    /// These two only while it is being built.
    pub percent: Option<u64>,
    pub remaining_ms: Option<u64>,
    /// Aggregates with dead letters.
    pub blocked: u64,
    pub indexes: BTreeMap<Name, Stage>,
    pub note: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct DiffQuery {
    pub sample: Option<usize>,
}

/// Each verb accepts only its own fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OperationBody {
    pub reason: Option<String>,
    pub from_seq: Option<u64>,
    pub no_promote: bool,
    /// Only the rows of this tenant are rebuilt. Earlier releases do not know the field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_id: Option<String>,
    pub force: bool,
    pub version: Option<u32>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedVersion {
    pub version: u32,
}

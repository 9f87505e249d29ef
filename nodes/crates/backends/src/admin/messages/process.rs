//! The requests and answers about a process: drain it, reload its manifests, and check its store.

pub use crate::admin::drain::{DrainReport, Remaining};
pub use crate::admin::reload::{Change, Difference, DrainResult, ReloadReport};

use serde::{Deserialize, Serialize};

/// Drains a process, or reloads its manifests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DeadlineBody {
    /// The time limit for requests in flight. If it is absent, the setting of the node is used.
    #[serde(default)]
    pub deadline_ms: Option<u64>,
}

/// Asks for one page of the check of a store.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CheckQuery {
    /// The `next` of the previous page; empty for the first one.
    #[serde(default)]
    pub after: String,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CheckPage {
    /// How many rows were checked.
    pub rows: usize,
    pub damaged: Vec<DamagedRow>,
    pub next: Option<String>,
}

/// A row that cannot be read, or that contradicts another one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DamagedRow {
    pub table: String,
    /// Bytes that are not visible ASCII characters are escaped. Empty if the counts of the whole table are wrong.
    pub key: String,
    pub problem: String,
}

//! The requests and answers about a process: drain it, and reload its manifests.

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

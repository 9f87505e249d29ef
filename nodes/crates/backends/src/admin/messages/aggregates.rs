//! The requests and answers about aggregates.

use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use serde::{Deserialize, Serialize};
use serde_json::Value;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ShownAggregate {
    pub tenant_id: TenantId,
    pub aggregate: Name,
    pub id: EntityId,
    pub version: u64,
    /// The sequence of the last message that the state contains.
    pub stream_seq: u64,
    pub state: Value,
    /// Why the state does not contain later events.
    pub problem: Option<String>,
    /// Events are missing, and an operator can accept that.
    pub has_gap: bool,
}

/// Accepts that events of an aggregate are missing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AcceptGapBody {
    #[serde(default)]
    pub reason: String,
}

/// The answer to [`AcceptGapBody`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GapAccepted {
    /// False if no events are missing.
    pub changed: bool,
}

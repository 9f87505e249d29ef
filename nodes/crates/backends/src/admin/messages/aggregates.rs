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
    /// Its last event is `erased`, and it has no state.
    #[serde(default)]
    pub is_erased: bool,
    /// Why the state does not contain later events.
    pub problem: Option<String>,
    /// Events are missing, and an operator can accept that.
    pub has_gap: bool,
}

/// The arguments of a request that shows an aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShowQuery {
    /// A version, or an RFC 3339 time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
}

/// The response to a request that claims the unique values of an aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Claimed {
    /// Why it has not got them, such as a value that another aggregate has.
    pub problem: Option<String>,
}

/// The body of a request that accepts missing events.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReasonBody {
    #[serde(default)]
    pub reason: String,
}

/// The response to a request that accepts missing events.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GapAccepted {
    /// False if no events are missing.
    pub changed: bool,
}

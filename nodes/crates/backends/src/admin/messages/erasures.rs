//! The requests and responses about erased aggregates.

use super::{Rfc3339, page};
use cloudlysis_core::Wall;
use cloudlysis_core::projection::erased::Remains;
use cloudlysis_core::runner::erasure_report::Reason;
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use serde::{Deserialize, Serialize};

/// The remedy for a place that cannot be checked before the events are deleted.
pub const AFTER_EVENTS: &str = "it is checked when the events are deleted";

/// The name of the places that are views.
pub const VIEWS: &str = "views";
/// The place of the free space in the files of processes.
pub const FILES: &str = "files";

/// A place that can have data of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Place {
    pub place: String,
    /// A time at which it no longer had the data. `None` while it may have some.
    pub clean_at: Option<Rfc3339>,
    /// What removes the data, while it is not clean.
    pub remedy: Option<String>,
    /// Whether it becomes clean by itself, and soon.
    pub is_awaited: bool,
}

impl Place {
    #[must_use]
    pub fn awaited(place: impl Into<String>, clean_at: Option<Wall>, remedy: impl Into<String>) -> Self {
        let remedy = clean_at.is_none().then(|| remedy.into());
        Self { place: place.into(), clean_at: clean_at.map(Rfc3339), remedy, is_awaited: true }
    }

    #[must_use]
    pub fn listed(place: impl Into<String>, clean_at: Option<Wall>, remedy: impl Into<String>) -> Self {
        Self { is_awaited: false, ..Self::awaited(place, clean_at, remedy) }
    }
}

/// What an aggregate node knows about an erasure.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Erasure {
    pub tenant_id: TenantId,
    pub aggregate: Name,
    pub id: EntityId,
    /// The sequence of the event `erased`.
    pub stream_seq: u64,
    /// Only an operator gives one.
    pub reason: Option<String>,
    /// `None` if the caller was not authenticated.
    pub requested_by: Option<String>,
    pub requested_at: Rfc3339,
    /// The event stream, and then its copies.
    pub places: Vec<Place>,
    /// The places of this installation that no node can check.
    #[serde(default)]
    pub still_holds: Vec<String>,
    /// Whether the streams are on several NATS servers, which then have a Raft log.
    #[serde(default)]
    pub is_replicated: bool,
}

page!(ErasuresPage, erasures: Erasure);

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ErasuresQuery {
    /// Only those with a place that is not clean. An aggregate node does not know the places of runners.
    pub unfinished: bool,
    pub after: String,
    pub limit: Option<usize>,
}

/// The body of a request that erases an aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EraseBody {
    pub reason: String,
    /// Whether an id without events is erased too, so that it cannot be used.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_new: bool,
}

/// The response to a request that erases an aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ErasureProgress {
    /// False if it was erased before.
    pub changed: bool,
    /// The subject of its events.
    pub subject: String,
    /// The sequence of the event `erased`.
    pub stream_seq: u64,
    /// The number of earlier messages that are not deleted yet.
    pub messages_left: u64,
    /// The consumers that must read `erased` before that.
    pub waits_for: Vec<String>,
    /// Whether the deletion waits for a NATS server that has a replica of the stream.
    pub waits_for_replica: bool,
    #[serde(default)]
    pub erasure: Option<Erasure>,
}

/// What a runner still has of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct ErasureRemains {
    /// It still searches for the instances that have received its data.
    pub is_searching: bool,
    /// Those that keep their data until they have finished, and those that the erasure has started.
    pub instances: Vec<InstanceWithData>,
    /// The keys of the dead letters of the outbox that may have its data.
    #[serde(default)]
    pub dead_letters: Vec<String>,
    /// When it has last searched for the data, or removed some.
    #[serde(default)]
    pub changed_at: Option<Rfc3339>,
    /// Whether its journal may have the data; `None` unless that is in a stream.
    #[serde(default)]
    pub is_in_journal: Option<bool>,
    /// The processes whose files may have copies of what it has removed.
    #[serde(default)]
    pub files: Vec<Place>,
}

/// What a projection node still has of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ViewRemains {
    /// Those that read its type.
    pub versions: Vec<VersionRemains>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct VersionRemains {
    pub view: Name,
    pub version: u32,
    pub is_serving: bool,
    /// It is not built again after erasures.
    #[serde(default)]
    pub keeps_erased: bool,
    #[serde(flatten)]
    pub remains: Remains,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InstanceWithData {
    pub saga: Name,
    pub correlation: EntityId,
    #[serde(default)]
    pub reason: Reason,
}

/// An instance for which an erasure waits. It is listed once for each erased aggregate and reason.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnerasedInstance {
    pub tenant_id: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    #[serde(default)]
    pub reason: Reason,
    pub erased_at: Option<Rfc3339>,
}

page!(UnerasedPage, instances: UnerasedInstance);

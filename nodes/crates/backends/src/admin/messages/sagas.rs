//! The requests and answers about saga instances.

pub use crate::admin::history::MigrationPreview;
pub use crate::admin::replay::ReplayReport;
pub use crate::admin::saga_list::ListItem;
pub use crate::admin::signals::StoredSignal;
pub use crate::admin::timeline::Timeline;
pub use cloudlysis_core::saga::queries::Totals;

use super::page;
use cloudlysis_core::Wall;
use cloudlysis_core::dead_letters::BlockedKey;
use cloudlysis_core::saga::queries::{
    InboxSummary, Order, StatusFilter, Wait, WaitCause, WaitingGroup, WaitingStart, WaitsFor,
};
use cloudlysis_core::saga::{Intervention, Leftover, Parent, Paused, PendingTimer, Work};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use std::borrow::Cow;

/// Which instances are listed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InstancesQuery {
    #[serde(default)]
    pub saga: Option<String>,
    #[serde(default)]
    pub open: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub by_hand: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<StatusFilter>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub related_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reacted_since: Option<u64>,
    /// The beginning of the id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<WaitCause>,
    /// The version of the application that has brought the definition of the instance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The earliest start, RFC 3339.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Only instances that started before this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The values of searchable fields, as the text of a JSON object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fields: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sort: Option<Order>,
    #[serde(default)]
    pub after: String,
    #[serde(default)]
    pub limit: Option<usize>,
}

/// Which instances are listed: those that are affected if all events from a sequence on are lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LostQuery {
    pub from_seq: u64,
    #[serde(default)]
    pub after: String,
    #[serde(default)]
    pub limit: Option<usize>,
}

page! {
    /// A page of instances, or of affected instances.
    InstancesPage, instances: ListItem
}

/// A cause in words.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CauseText {
    pub description: Cow<'static, str>,
    /// What an operator should do. `None` if such waiting is normal.
    pub advice: Option<Cow<'static, str>>,
    /// It does not end when a service or a node is repaired.
    pub needs_decision: bool,
}

impl From<WaitCause> for CauseText {
    fn from(cause: WaitCause) -> Self {
        Self {
            description: cause.description().into(),
            advice: cause.advice().map(Cow::from),
            needs_decision: cause.needs_decision(),
        }
    }
}

/// One reason for which an instance waits.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ShownCause {
    #[serde(flatten)]
    pub wait: Wait,
    #[serde(flatten)]
    pub text: CauseText,
}

/// Instances that wait for the same cause.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CountedCause {
    #[serde(flatten)]
    pub group: WaitingGroup,
    #[serde(flatten)]
    pub text: CauseText,
}

/// The unusual causes for which instances wait, the most urgent one first.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Causes {
    pub causes: Vec<CountedCause>,
    /// False if more instances may wait than were counted.
    pub complete: bool,
}

impl Causes {
    /// Adds the causes of another partition.
    pub fn merge(&mut self, other: Self) {
        self.complete &= other.complete;
        self.causes.extend(other.causes);
        self.causes.sort_by_cached_key(|cause| cause.group.key());
        self.causes.dedup_by(|later, first| {
            let is_same = later.group.key() == first.group.key();
            if is_same {
                first.group.merge(&later.group);
            }
            is_same
        });
    }
}

/// An instance, and what it waits for.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ShownInstance {
    pub tenant_id: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    pub status: Cow<'static, str>,
    pub paused: Option<Paused>,
    /// Present if an operator cancelled or killed it.
    pub intervention: Option<Intervention>,
    pub restarts: u32,
    /// Whether its next start event begins a new run: its manifest has `runs: many`.
    #[serde(default)]
    pub many_runs: bool,
    /// The number of its run. It begins at 1, also after the retention has removed the instance.
    #[serde(default = "first_run")]
    pub run: u64,
    /// The start events that wait until this run has finished, in order.
    #[serde(default)]
    pub waiting_starts: Vec<WaitingStart>,
    /// The messages that it has received, but not applied. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inbox: Option<InboxSummary>,
    /// How many start events it has ignored after it had finished.
    #[serde(default)]
    pub ignored_starts: u64,
    /// The time of its first message, if that is known. Times are in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started_at: Option<Wall>,
    pub ended_at: Option<Wall>,
    pub definition: Definition,
    /// The data of its programs.
    pub state: Value,
    /// What the program that ended it has returned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Value>,
    /// The step that has started it, if it is a child.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<Box<Parent>>,
    /// The work items that it requested last, in order.
    pub works: Vec<Work>,
    /// The number of earlier work items.
    #[serde(default)]
    pub earlier_works: u64,
    pub timers: Vec<PendingTimer>,
    pub correlation_id: String,
    pub waits_for: Vec<WaitsFor>,
    /// Why it waits, the most urgent cause first.
    #[serde(default)]
    pub causes: Vec<ShownCause>,
    /// For a finished instance: work items that are still carried out.
    #[serde(default)]
    pub still_open: Vec<WaitsFor>,
    /// The blocked key of the instance, if it has dead letters.
    pub quarantined: Option<BlockedKey>,
}

const fn first_run() -> u64 {
    1
}

/// The definition of an instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Definition {
    /// The hash of the definition by which the instance reacts.
    pub reacts_by: String,
    /// The hash of the current definition, if the application contains the saga.
    pub today: Option<String>,
    /// Why the instance keeps its definition, although the current one has `auto_migrate`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_migrated: Option<String>,
}

/// An operation on an instance; the verb is in the path. All operations except `resume` need a reason.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperationBody {
    #[serde(default)]
    pub reason: Option<String>,
    /// For `migrate`: skips the checks of what the values of the instance mean.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub force: bool,
    /// For `resume`: only ends the pause, and sends no work that a recovery holds.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_hold: bool,
    /// For `kill`: only drops the held work of earlier runs.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub earlier_runs: bool,
}

/// The response to [`OperationBody`]: the new state of the instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangedInstance {
    pub status: Cow<'static, str>,
    pub paused: bool,
    /// False if the instance was already in the requested state.
    pub changed: bool,
    /// The number of held messages that are applied now.
    pub released: usize,
}

/// Restarts a finished instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RestartBody {
    #[serde(default)]
    pub reason: String,
    /// The number of earlier restarts. With it, a repeated request restarts the instance only once.
    #[serde(default)]
    pub restarts: Option<u32>,
    #[serde(default)]
    pub dry_run: bool,
    /// A step, such as `send` or `think:30`. Without it, the instance restarts with its first event.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// With `from`: the names of the leftovers that are accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub despite: Vec<String>,
}

/// The response to [`RestartBody`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestartedInstance {
    pub status: Cow<'static, str>,
    pub paused: bool,
    /// False for a dry run, and if the instance was already restarted.
    pub changed: bool,
    /// The names of the work items and timers that the instance requests first.
    pub asks: Vec<Name>,
    /// With `from`: the outcomes, events and signals that it keeps.
    #[serde(default)]
    pub keeps: Vec<String>,
    /// What it may do twice, or leaves out.
    #[serde(default)]
    pub leftovers: Vec<Leftover>,
}

/// Replays earlier events for a saga. The response is a [`ReplayReport`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ReplayBody {
    pub from_seq: u64,
    #[serde(default)]
    pub to_seq: Option<u64>,
    #[serde(default)]
    pub may_repeat: bool,
    #[serde(default)]
    pub dry_run: bool,
    #[serde(default)]
    pub reason: String,
}

/// Sends a signal to an instance. The response is a [`StoredSignal`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SignalBody {
    #[serde(default)]
    pub payload: Option<Box<RawValue>>,
}

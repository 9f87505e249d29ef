//! The requests and answers about batches.

pub use cloudlysis_core::batch::Batch;

use super::page;
use super::sagas::InstancesQuery;
use cloudlysis_core::batch::ItemOutcome;
use cloudlysis_core::effect::queries::Stage;
use cloudlysis_core::wire::id::{CommandId, EntityId, Name};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Starts a batch; its action is in the path. Exactly one of the first four fields selects the items.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StartBody<F, I> {
    pub filter: Option<F>,
    pub ids: Option<Vec<I>>,
    #[serde(default)]
    pub all: bool,
    /// An earlier batch, such as a dry run. The new one gets the same items.
    pub batch: Option<String>,
    /// Required, except for a dry run.
    pub reason: Option<String>,
    #[serde(default)]
    pub dry_run: bool,
    pub per_second: Option<u32>,
    /// For `signal`: its name.
    pub signal: Option<String>,
    /// For `signal` and `settle`.
    pub payload: Option<Value>,
    /// For `settle`: an [`outcome_name`](super::effects::outcome_name).
    pub outcome: Option<String>,
    /// For `retry`.
    #[serde(default)]
    pub may_repeat: bool,
    /// For `restart`: the step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// With `from`: the names of the leftovers that are accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub despite: Vec<String>,
}

pub type StartForSagas = StartBody<InstancesQuery, InstanceId>;
/// The ids are those of the commands.
pub type StartForEffects = StartBody<EffectsFilter, String>;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct InstanceId {
    pub saga: String,
    pub correlation: String,
}

/// Without a stage, it selects the effects that are not settled.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct EffectsFilter {
    pub effect: Option<String>,
    pub stage: Option<Stage>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StopBody {
    pub reason: Option<String>,
}

page! {
    /// A page of batches.
    BatchesPage, batches: Batch
}

/// Which items of a batch are listed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ItemsQuery {
    pub outcome: Option<ItemOutcome>,
    pub after: String,
    pub limit: Option<usize>,
}

page! {
    /// A page of the items of a batch.
    ItemsPage, items: ListedItem
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ListedItem {
    #[serde(flatten)]
    pub id: ItemId,
    /// `None` if the item is not processed.
    pub outcome: Option<ItemOutcome>,
    /// Why it was skipped or refused, or a warning.
    pub detail: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum ItemId {
    Instance { saga: Name, correlation: EntityId },
    Effect { command_id: CommandId },
}

//! The row of an item: the instance or effect, its version at the time of the selection, and its result.
//!
//! An item contains only ids, hashes and our own texts, never a payload or a state. So the right to list is enough to read it, and
//! the erasure of an aggregate has nothing to remove.

use super::TABLE;
use crate::saga::Instance;
use crate::saga::queries::WaitCause;
use cloudlysis_delivery::effect::{LedgerRow, Phase};
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, derive_hex};
use cloudlysis_machine::{Result, Wall};
use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Item {
    pub target: Target,
    /// `None` until the item is processed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<ItemResult>,
}

/// A selected instance or effect. It has no version if it did not exist.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Instance {
        saga: Name,
        correlation: EntityId,
        version: Option<InstanceVersion>,
        /// Present if the instance was selected because of where it waits. Only `cancel` and `kill` compare it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        waiting: Option<Fingerprint>,
        /// The cause by which it was selected. The action applies only while it holds.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cause: Option<WaitCause>,
        /// The position of the item of its parent, which is an earlier one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        parent: Option<u64>,
    },
    Effect {
        command_id: CommandId,
        version: Option<EffectVersion>,
    },
}

/// What must stay the same for an action to apply to an instance. Its steps may go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct InstanceVersion {
    run: u64,
    /// After its retention, an instance with the same id begins with the first run again.
    started_at: Option<Wall>,
    /// See [`Instance::first_event`].
    pub(super) first_event: Option<u64>,
    restarts: u32,
    has_finished: bool,
}

/// A hash of an instance. It changes with each transition or migration, and when the instance is paused or resumed.
///
/// A release that encodes instances differently changes it too. That is safe, because a batch then skips the instance.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Fingerprint(String);

impl Fingerprint {
    pub(crate) fn of(instance: &Instance) -> Self {
        // A message in the inbox has not changed the instance yet.
        let mut instance = Instance { inbox: Default::default(), ..instance.clone() };
        let paused_since = instance.paused.take().map(|paused| paused.since);

        let mut hash = derive_hex(&[&serde_json::json!([instance, paused_since]).to_string()]);
        hash.truncate(FINGERPRINT_DIGITS);
        Self(hash)
    }
}

/// What must stay the same for an action to apply to an effect. Its attempts may go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct EffectVersion {
    is_settled: bool,
    /// When an operator last retried or settled it.
    operated_at: Option<Wall>,
}

const FINGERPRINT_DIGITS: usize = 16;

const CREATED: &str = "it did not exist at the time of the selection";
const REMOVED: &str = "it was removed after the selection";

impl InstanceVersion {
    #[must_use]
    pub fn of(instance: &Instance) -> Self {
        Self {
            run: instance.run(),
            started_at: instance.started_at(),
            first_event: instance.first_event().ok(),
            restarts: instance.restarts,
            has_finished: instance.status.is_final(),
        }
    }

    /// How an instance has changed since its selection, if it has.
    pub(crate) fn change(selected: Option<Self>, current: Option<Self>) -> Option<&'static str> {
        match (selected, current) {
            _ if selected == current => None,
            (None, _) => Some(CREATED),
            (_, None) => Some(REMOVED),
            (Some(selected), Some(current)) if current == (Self { has_finished: true, ..selected }) => {
                Some("it finished after the selection")
            }
            (Some(selected), Some(current)) if current.restarts > selected.restarts => {
                Some("it was restarted after the selection")
            }
            (Some(_), Some(_)) => Some("it began a new run after the selection"),
        }
    }
}

impl EffectVersion {
    #[must_use]
    pub fn of(row: &LedgerRow) -> Self {
        Self {
            is_settled: matches!(row.phase, Phase::Settled { .. }),
            operated_at: row.intervention.as_ref().map(|intervention| intervention.at),
        }
    }

    /// How an effect has changed since its selection, if it has.
    pub(crate) fn change(selected: Option<Self>, current: Option<Self>) -> Option<&'static str> {
        match (selected, current) {
            _ if selected == current => None,
            (None, _) => Some(CREATED),
            (_, None) => Some(REMOVED),
            (Some(_), Some(current)) if current.is_settled => Some("it was settled after the selection"),
            (Some(_), Some(_)) => Some("an operator retried it after the selection"),
        }
    }
}

/// In a dry run, an outcome says what would happen.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ItemOutcome {
    Done,
    /// It already was in the wanted state.
    Unchanged,
    /// The action was not tried, usually because the item has changed since the selection.
    Skipped,
    Refused,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ItemResult {
    pub outcome: ItemOutcome,
    /// Why it was skipped or refused, or a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}

impl ItemResult {
    pub(crate) const fn accepted(changed: bool, warning: Option<String>) -> Self {
        Self { outcome: if changed { ItemOutcome::Done } else { ItemOutcome::Unchanged }, detail: warning }
    }

    pub(crate) fn skipped(why: &str) -> Self {
        Self { outcome: ItemOutcome::Skipped, detail: Some(why.to_owned()) }
    }

    pub(crate) fn refused(why: impl Into<String>) -> Self {
        Self { outcome: ItemOutcome::Refused, detail: Some(why.into()) }
    }

    /// The error of a program can quote data, so it is left out.
    pub(crate) fn of_refusal(refusal: &Refusal) -> Self {
        Self::refused(match refusal {
            Refusal::CannotStart { .. } => {
                "its program fails: `saga restart --dry-run` shows the error".to_owned()
            }
            Refusal::Invalid { field, .. } => {
                format!("its saga cannot process the {field}: the action for this item alone shows the error")
            }
            Refusal::NotFound { .. }
            | Refusal::Finished { .. }
            | Refusal::EffectFinished { .. }
            | Refusal::Conflict { .. }
            | Refusal::Draining => refusal.to_string(),
        })
    }
}

pub(super) const ITEMS: TypedTable<Item> = TypedTable::json(TABLE);

impl Item {
    pub fn decode(row: &[u8]) -> Result<Self> {
        ITEMS.decode(row)
    }

    /// The sequence of the event that a restart of this item needs.
    pub(super) fn first_event(&self) -> Option<u64> {
        match &self.target {
            Target::Instance { version, .. } => version.and_then(|version| version.first_event),
            Target::Effect { .. } => None,
        }
    }
}

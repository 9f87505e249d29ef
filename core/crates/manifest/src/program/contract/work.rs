//! The work items that the programs of a saga request: commands, effects, reads and child sagas.
//!
//! Limits: [`WORK_MAX`] items in one reaction, [`ITEM_BYTES_MAX`] for an `item`, and the size of a payload.

use super::{ITEM_BYTES_MAX, STATE_BYTES_MAX, WORK_MAX, check_size, invalid_output, undecodable};
use crate::program::ProgramError;
use cloudlysis_machine::wire::envelope::PAYLOAD_BYTES_MAX;
use cloudlysis_machine::wire::id::{EntityId, Name};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A step of a saga.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct WorkItem {
    /// Its name in the manifest.
    pub name: Name,
    /// A value that its outcome and its compensation can read: which of several work items with one name it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<Value>,
    #[serde(flatten)]
    pub target: Target,
}

/// What a work item does.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    Command(CommandTarget),
    Effect {
        name: Name,
        #[serde(default)]
        payload: Value,
    },
    Read(ReadTarget),
    Saga(SagaTarget),
    ForRows(RowsTarget),
}

/// The start of a work item with `for_rows`. Its definition has the filter and the command.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RowsTarget {
    pub view: Name,
    /// The values for the filter.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub with: Map<String, Value>,
    /// The variables of the reaction that the command reads.
    #[serde(default, skip_serializing_if = "Map::is_empty")]
    pub inputs: Map<String, Value>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommandTarget {
    pub aggregate: Name,
    pub id: EntityId,
    pub name: Name,
    #[serde(default)]
    pub payload: Value,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReadTarget {
    #[serde(flatten)]
    pub source: ReadSource,
    pub id: EntityId,
}

/// What a step reads: the state of an aggregate of this type, or a row of this view.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReadSource {
    Aggregate(Name),
    View(Name),
}

impl ReadSource {
    #[must_use]
    pub const fn name(&self) -> &Name {
        match self {
            Self::Aggregate(name) | Self::View(name) => name,
        }
    }
}

/// The start of a child saga.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SagaTarget {
    pub name: Name,
    /// The id of the instance. Without it, the instance gets the id of the work item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<EntityId>,
    #[serde(default)]
    pub payload: Value,
}

impl Target {
    const fn payload_mut(&mut self) -> Option<&mut Value> {
        match self {
            Self::Command(CommandTarget { payload, .. })
            | Self::Effect { payload, .. }
            | Self::Saga(SagaTarget { payload, .. }) => Some(payload),
            Self::Read(_) | Self::ForRows(_) => None,
        }
    }
}

/// Takes the section `work` out of the output, and checks its limits. Without the section, there are no work items.
pub(super) fn work_items(sections: &mut Map<String, Value>) -> Result<Vec<WorkItem>, ProgramError> {
    let Some(mut section) = sections.remove("work") else { return Ok(Vec::new()) };

    // The payloads are moved, because the deserialiser would copy each one twice.
    let payloads: Vec<Value> = section.as_array_mut().into_iter().flatten().map(take_payload).collect();
    let mut work = Vec::<WorkItem>::deserialize(&section).map_err(|error| undecodable("work", &error))?;
    if work.len() > WORK_MAX {
        return Err(invalid_output(format!("{} work items; at most {WORK_MAX} are allowed", work.len())));
    }

    for (WorkItem { item, target, .. }, taken) in work.iter_mut().zip(payloads) {
        if let Some(payload) = target.payload_mut() {
            if !taken.is_null() {
                *payload = taken;
            }
            check_size(payload, "the payload of a work item", PAYLOAD_BYTES_MAX)?;
        }
        if let Target::ForRows(RowsTarget { with, inputs, .. }) = target {
            for value in with.values().chain(inputs.values()) {
                check_size(value, "a value for `for_rows`", STATE_BYTES_MAX)?;
            }
        }
        item.iter().try_for_each(|item| check_size(item, "`item` of a work item", ITEM_BYTES_MAX))?;
    }
    Ok(work)
}

/// Checks the id and the payload of the command for a row.
pub(crate) fn row_command(
    aggregate: &Name,
    id: &Value,
    name: &Name,
    payload: Value,
) -> Result<CommandTarget, ProgramError> {
    let id = EntityId::deserialize(id).map_err(|error| undecodable("command", &error))?;
    check_size(&payload, "the payload of a work item", PAYLOAD_BYTES_MAX)?;
    Ok(CommandTarget { aggregate: aggregate.clone(), id, name: name.clone(), payload })
}

/// Takes the payload out of a command or an effect. It is null if there is none.
fn take_payload(item: &mut Value) -> Value {
    let target = if item.get("command").is_some() { "command" } else { "effect" };
    item.get_mut(target).and_then(|target| target.get_mut("payload")).map(Value::take).unwrap_or_default()
}

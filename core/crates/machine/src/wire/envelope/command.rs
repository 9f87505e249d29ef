//! The command for an aggregate, as a gateway sends it.

use crate::time::Wall;
use crate::wire::context::Context;
use crate::wire::id::{CommandId, EntityId, Name, TenantId};
use crate::wire::precondition::Precondition;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A request to an aggregate. Sending a command again with the same id gives the same response.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Command {
    pub tenant: TenantId,
    pub aggregate: Name,
    pub id: EntityId,
    /// The name of the command in the manifest.
    pub name: Name,
    #[serde(default)]
    pub payload: Value,
    pub command_id: CommandId,
    pub context: Context,
    /// Whether a refusal is recorded in the history of the aggregate. A saga needs this: it acts on the refusal, so
    /// every node must give the same response.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub record_refusal: bool,
    /// The aggregate versions for which the command is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub precondition: Option<Precondition>,
    /// Who has sent it, such as `staff:anna` or `saga:checkout`. `None` if the caller is not authenticated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// If set, no program runs and nothing is stored. Then the name and the payload do not matter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read: Option<Read>,
}

/// What a step of a saga reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Read {
    /// The state of the aggregate.
    State,
    /// A row of the view that `aggregate` names. It is not sent to an aggregate node.
    Row,
    /// Several rows of that view. The payload says which.
    Page,
}

/// The code of the refusal of a [`Read`] that finds nothing.
pub const NOT_FOUND: &str = "not_found";

impl Command {
    /// The command as the programs of a manifest read it. `at` is also the timestamp of its events.
    #[must_use]
    pub fn program_input(&self, at: Wall) -> Value {
        json!({
            "name": self.name,
            "payload": self.payload,
            "id": self.id,
            "command_id": self.command_id,
            "caller": self.caller,
            "tenant_id": self.tenant,
            "timestamp": at.rfc3339(),
        })
    }
}

//! The command for an aggregate, as a gateway sends it.

use crate::time::Wall;
use crate::wire::context::Context;
use crate::wire::id::{CommandId, EntityId, Name, TenantId};
use crate::wire::precondition::Precondition;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A request to an aggregate. Sending a command again with the same id gives the same answer.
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
    /// every node must give the same answer.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub record_refusal: bool,
    /// The aggregate versions for which the command is valid.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub precondition: Option<Precondition>,
}

impl Command {
    /// The command as the programs of a manifest read it. `at` is also the timestamp of its events.
    #[must_use]
    pub fn program_input(&self, at: Wall) -> Value {
        json!({
            "name": self.name,
            "payload": self.payload,
            "id": self.id,
            "command_id": self.command_id,
            "tenant_id": self.tenant,
            "timestamp": at.rfc3339(),
        })
    }
}

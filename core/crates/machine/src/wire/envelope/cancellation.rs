//! The cancellation of jobs. In a stream, it is a command of their effect: its id begins with `cancel-jobs-`, and its payload
//! is the list of their ids.

use super::EffectCommand;
use crate::wire::context::Context;
use crate::wire::id::{CommandId, Name, TenantId, derive_hex};
use serde::Deserialize as _;
use serde_json::json;
use std::collections::BTreeSet;

const PREFIX: &str = "cancel-jobs-";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct JobCancellation {
    pub tenant: TenantId,
    pub effect: Name,
    pub ids: BTreeSet<CommandId>,
}

impl JobCancellation {
    /// Whether the effect command with this id is a cancellation. It gets no row in the ledger.
    #[must_use]
    pub fn has_id(id: &CommandId) -> bool {
        id.as_str().starts_with(PREFIX)
    }

    /// `None` if the command requests an effect.
    #[must_use]
    pub fn of_command(command: &EffectCommand) -> Option<Self> {
        if !Self::has_id(&command.command_id) {
            return None;
        }
        let ids = BTreeSet::deserialize(&command.payload).ok()?;
        Some(Self { tenant: command.tenant.clone(), effect: command.effect.clone(), ids })
    }

    #[must_use]
    pub fn into_command(self, context: Context) -> EffectCommand {
        let hash = derive_hex(&Vec::from_iter(self.ids.iter().map(CommandId::as_str)));
        EffectCommand {
            tenant: self.tenant,
            effect: self.effect,
            command_id: CommandId::parse(&format!("{PREFIX}{hash}")).expect("a short text is an id"),
            payload: json!(self.ids),
            saga: None,
            can_be_undone: false,
            maybe_called: false,
            follows_read: false,
            pin: None,
            timestamp: None,
            context,
        }
    }
}

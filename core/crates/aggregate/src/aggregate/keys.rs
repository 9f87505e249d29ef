//! The keys of aggregates and the responses to their commands.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::wire::keys::compose;

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// The row of an aggregate.
#[must_use]
pub fn aggregate(tenant: &TenantId, kind: &Name, id: &EntityId) -> Vec<u8> {
    compose("aggregate", &[tenant.as_str(), kind.as_str(), id.as_str()])
}

/// The answer to a command of an aggregate.
#[must_use]
pub fn command(tenant: &TenantId, kind: &Name, id: &EntityId, command: &CommandId) -> Vec<u8> {
    compose("command", &[tenant.as_str(), kind.as_str(), id.as_str(), command.as_str()])
}

//! The keys of timers.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_machine::wire::keys::compose;

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// A timer, by its id.
#[must_use]
pub fn timer(tenant: &TenantId, id: &CommandId) -> Vec<u8> {
    compose("timer", &[tenant.as_str(), id.as_str()])
}

/// A timer in the index by due time.
#[must_use]
pub fn timer_due(due: Wall, tenant: &TenantId, id: &CommandId) -> Vec<u8> {
    let mut key = position(due.as_ms()).to_vec();
    key.extend_from_slice(&timer(tenant, id));
    key
}

//! The keys of schedules.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::keys::compose;

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// A schedule of one tenant.
#[must_use]
pub fn recurring(schedule: &Name, tenant: &TenantId) -> Vec<u8> {
    compose("schedule", &[schedule.as_str(), tenant.as_str()])
}

/// Reads the key of a schedule back.
#[must_use]
pub fn parse_recurring(key: &[u8]) -> Option<(Name, TenantId)> {
    let mut parts = std::str::from_utf8(key).ok()?.strip_prefix("schedule:")?.split(':');
    let schedule = Name::from_token(parts.next()?)?;
    let tenant = TenantId::from_token(parts.next()?)?;
    parts.next().is_none().then_some((schedule, tenant))
}

//! The keys of deferred messages.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::keys::compose;

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// The common prefix of a tenant's deferred messages for one view or saga.
#[must_use]
pub fn deferred_prefix(tenant: &TenantId, name: &Name) -> Vec<u8> {
    let mut key = compose("deferred", &[tenant.as_str(), name.as_str()]);
    key.push(b':');
    key
}

/// A deferred message; the order of the keys is the order of the messages.
#[must_use]
pub fn deferred(tenant: &TenantId, name: &Name, at: u64) -> Vec<u8> {
    let mut key = deferred_prefix(tenant, name);
    key.extend_from_slice(&position(at));
    key
}

/// Reads the key of a deferred message back.
#[must_use]
pub fn parse_deferred(key: &[u8]) -> Option<(TenantId, Name, u64)> {
    let (rest, position) = key.split_last_chunk::<8>()?;
    let mut parts = std::str::from_utf8(rest.strip_suffix(b":")?).ok()?.strip_prefix("deferred:")?.split(':');
    let tenant = TenantId::from_token(parts.next()?)?;
    let name = Name::from_token(parts.next()?)?;
    parts.next().is_none().then_some((tenant, name, u64::from_be_bytes(*position)))
}

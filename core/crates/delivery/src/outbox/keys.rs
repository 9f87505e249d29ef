//! The keys of outbox entries.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::wire::id::TenantId;

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// An outbox entry: by tenant, then by position.
#[must_use]
pub fn outbox(tenant: &TenantId, position: u64) -> Vec<u8> {
    let mut key = Vec::with_capacity(48);
    key.extend_from_slice(tenant.token().as_bytes());
    key.push(b':');
    key.extend_from_slice(&self::position(position));
    key
}

/// The common prefix of the entries of a tenant.
pub(super) fn of_tenant(tenant: &TenantId) -> Vec<u8> {
    [tenant.token().as_bytes(), b":"].concat()
}

/// The tenant's token and the position of an outbox entry; `None` if the key is not one of an outbox entry.
#[must_use]
pub fn parse_outbox(key: &[u8]) -> Option<(&str, u64)> {
    let (rest, position) = key.split_last_chunk::<8>()?;
    let token = std::str::from_utf8(rest.strip_suffix(b":")?).ok()?;
    Some((token, u64::from_be_bytes(*position)))
}

//! The keys of saga instances, and of the rows about erased aggregates. [`Owned`](super::Owned) has those of the rows of an instance.
//!
//! They are part of the stored format, and never change.

use cloudlysis_machine::wire::id::{EntityId, Name, TenantId, derive_hex};
use cloudlysis_machine::wire::keys::{compose, parse_named};

pub use cloudlysis_machine::wire::keys::{parse_position, position};

/// Identifies an instance: its tenant, saga and correlation id.
pub type InstanceKey<'k> = (&'k TenantId, &'k Name, &'k EntityId);

/// The type and the id of an aggregate.
pub(crate) type Source = (Name, EntityId);

/// The manifests of a saga that the store has run. The row is in `meta`.
#[must_use]
pub fn lineage(saga: &Name) -> Vec<u8> {
    format!("saga_lineage:{saga}").into_bytes()
}

/// A saga instance.
#[must_use]
pub fn saga(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    compose("saga", &[tenant.as_str(), saga.as_str(), correlation.as_str()])
}

/// The common prefix of the instances of a tenant.
#[must_use]
pub fn sagas_of_tenant(tenant: &TenantId) -> Vec<u8> {
    [&compose("saga", &[tenant.as_str()])[..], b":"].concat()
}

/// Reads the key of a saga instance back.
#[must_use]
pub fn parse_saga(key: &[u8]) -> Option<(TenantId, Name, EntityId)> {
    parse_named("saga:", key)
}

/// A key in `meta`, from the first deletion of a sweep until its end. Meanwhile rows can remain whose instance is deleted.
pub(crate) const SWEEPING: &[u8] = b"sweeping";

/// The position in the key of an entry of a history.
#[must_use]
pub fn position_in_history(key: &[u8]) -> u16 {
    key.last_chunk().copied().map_or(0, u16::from_be_bytes)
}

/// Stands for a source in keys. Two ids are too long for a key.
pub(crate) fn source_hash((kind, id): &Source) -> Vec<u8> {
    derive_hex(&[kind.as_str(), id.as_str()]).into_bytes()
}

/// The common prefix of all [`erased`] keys.
pub(crate) const ERASED: &str = "erased:";

/// An erased aggregate.
pub(crate) fn erased(tenant: &TenantId, (kind, id): &Source) -> Vec<u8> {
    compose("erased", &[tenant.as_str(), kind.as_str(), id.as_str()])
}

/// The common prefix of the erased aggregates of one type.
pub(crate) fn erased_of_type(tenant: &TenantId, kind: &Name) -> Vec<u8> {
    [compose("erased", &[tenant.as_str(), kind.as_str()]), vec![b':']].concat()
}

/// The common prefix of all [`unerased`] keys.
pub(crate) const UNERASED: &[u8] = b"holder:";

/// The prefix of the instances that still have data of an erased aggregate.
pub(crate) fn unerased_of(tenant: &TenantId, source: &Source) -> Vec<u8> {
    [unerased_in(tenant), source_hash(source), vec![b':']].concat()
}

/// The [`source_hash`] in an [`unerased`] key.
pub(crate) fn source_hash_in(unerased: &[u8]) -> &[u8] {
    unerased.split(|byte| *byte == b':').nth(2).unwrap_or_default()
}

/// The common prefix of the unerased instances of a tenant.
pub(crate) fn unerased_in(tenant: &TenantId) -> Vec<u8> {
    [compose("holder", &[tenant.as_str()]), vec![b':']].concat()
}

/// The times of an erasure. `unerased` is the key of one of its unerased instances, or their prefix.
pub(crate) fn erasure_times(unerased: &[u8]) -> Vec<u8> {
    let tenant_and_hash = unerased.split(|byte| *byte == b':').skip(1).take(2);
    [&b"erasure"[..]].into_iter().chain(tenant_and_hash).collect::<Vec<_>>().join(&b':')
}

/// An instance that still has data of an erased aggregate.
pub(crate) fn unerased((tenant, saga, correlation): InstanceKey<'_>, source: &Source) -> Vec<u8> {
    [unerased_of(tenant, source), format!("{saga}:{}", correlation.token()).into_bytes()].concat()
}

/// The common prefix of all [`removal`] keys. Their next parts are those of [`unerased`] keys.
pub(crate) const REMOVALS: &[u8] = b"removal:";

/// The prefix of the removals that have the tenant and the source of this prefix of [`unerased`] keys.
pub(crate) fn removals_like(unerased: &[u8]) -> Vec<u8> {
    [REMOVALS, unerased.strip_prefix(UNERASED).unwrap_or_default()].concat()
}

/// An instance that the erasure of an aggregate has started.
pub(crate) fn removal((tenant, saga, correlation): InstanceKey<'_>, erased: &Source) -> Vec<u8> {
    let instance = derive_hex(&[saga.as_str(), correlation.as_str()]);
    [removals_like(&unerased_of(tenant, erased)), instance.into_bytes()].concat()
}

/// The key of the saga instance that owns the row with this key.
#[must_use]
pub fn instance_of(key: &[u8]) -> Vec<u8> {
    let mut parts = vec![&b"saga"[..]];
    parts.extend(key.split(|byte| *byte == b':').skip(1).take(3));
    parts.join(&b':')
}

/// The last event that had been applied when an instance of this saga was removed, for one tenant.
#[must_use]
pub fn saga_removed_up_to(tenant: &TenantId, saga: &Name) -> Vec<u8> {
    compose("forgotten", &[tenant.as_str(), saga.as_str()])
}

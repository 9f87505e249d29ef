//! The keys of saga instances, and of the rows that belong to an instance.
//!
//! They are part of the stored format, and never change.

use crate::saga::InstanceKey;
use crate::saga::instance::sources::Source;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId, derive_hex};
use cloudlysis_machine::wire::keys::{compose, parse_named};

pub use cloudlysis_machine::wire::keys::{parse_position, position};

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

/// The common prefix of the keys of an instance in a key space.
fn prefix(space: &str, tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    let mut key = compose(space, &[tenant.as_str(), saga.as_str(), correlation.as_str()]);
    key.push(b':');
    key
}

/// The mark that a cause was already applied to a saga instance. Causes are hashed because they may be longer than a key.
#[must_use]
pub fn saga_cause(tenant: &TenantId, saga: &Name, correlation: &EntityId, cause: &str) -> Vec<u8> {
    compose("dedupe", &[tenant.as_str(), saga.as_str(), correlation.as_str(), &derive_hex(&[cause])])
}

/// The common prefix of all [`saga_cause`] keys of a saga instance.
#[must_use]
pub fn saga_cause_prefix(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    prefix("dedupe", tenant, saga, correlation)
}

/// The key of the saga instance that has this [`saga_cause_prefix`].
#[must_use]
pub fn saga_of_cause_prefix(prefix: &[u8]) -> Vec<u8> {
    let parts = prefix.strip_prefix(b"dedupe").and_then(|parts| parts.strip_suffix(b":"));
    [b"saga", parts.unwrap_or_default()].concat()
}

/// The common prefix of all inputs that wait because a saga instance is paused.
#[must_use]
pub fn saga_waiting_input_prefix(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    prefix("held", tenant, saga, correlation)
}

/// An input that waits because the saga instance is paused; the order of the keys is the order of the inputs.
#[must_use]
pub fn saga_waiting_input(tenant: &TenantId, saga: &Name, correlation: &EntityId, at: u64) -> Vec<u8> {
    [&saga_waiting_input_prefix(tenant, saga, correlation)[..], &position(at)].concat()
}

/// The common prefix of all [`overflow`] keys.
pub(crate) const OVERFLOWS: &[u8] = b"overflow:";

/// The common prefix of the waiting messages for which the row with this key has no room.
pub(crate) fn overflow(instance: &[u8]) -> Vec<u8> {
    [OVERFLOWS, instance.strip_prefix(b"saga:").unwrap_or(instance), b":"].concat()
}

/// The common prefix of all messages that are kept for children.
pub(crate) const KEPT_MESSAGES: &[u8] = b"kept:";

/// A key in `meta`, from the first deletion of a sweep until its end. Meanwhile rows can remain whose instance is deleted.
pub(crate) const SWEEPING: &[u8] = b"sweeping";

/// The common prefix of the messages that are kept until this child is rebuilt.
pub(crate) fn kept_messages(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    prefix("kept", tenant, saga, correlation)
}

/// One of these messages.
pub(crate) fn kept_message(tenant: &TenantId, saga: &Name, correlation: &EntityId, cause: &str) -> Vec<u8> {
    [&kept_messages(tenant, saga, correlation), derive_hex(&[cause]).as_bytes()].concat()
}

/// The common prefix of the history of the instance that has this key.
#[must_use]
pub fn saga_history_prefix(instance: &[u8]) -> Vec<u8> {
    [instance, b":"].concat()
}

/// An entry in the history of the instance that has this key.
#[must_use]
pub fn saga_history(instance: &[u8], nth: u16) -> Vec<u8> {
    [instance, b":", &nth.to_be_bytes()].concat()
}

/// The position in the key of an entry of a history.
#[must_use]
pub fn position_in_history(key: &[u8]) -> u16 {
    key.last_chunk().copied().map_or(0, u16::from_be_bytes)
}

/// The key of the instance to which an entry of a history belongs.
#[must_use]
pub fn instance_of_history(key: &[u8]) -> Option<&[u8]> {
    key.split_last_chunk::<2>()?.0.strip_suffix(b":")
}

/// The common prefix of all finished work items that were moved out of the row of a saga instance, for all its restarts.
#[must_use]
pub fn saga_done_prefix(tenant: &TenantId, saga: &Name, correlation: &EntityId) -> Vec<u8> {
    prefix("done", tenant, saga, correlation)
}

/// The common prefix of the results of earlier runs. 0xFE keeps these keys apart from those of work items.
pub(crate) fn earlier_runs((tenant, saga, correlation): InstanceKey<'_>) -> Vec<u8> {
    [saga_done_prefix(tenant, saga, correlation), vec![0xFE]].concat()
}

/// [`saga_done_prefix`] of the instance that has this key, and a byte that keeps the keys apart from those of work items.
fn part_of(instance: &[u8], part: u8) -> Vec<u8> {
    [b"done", instance.strip_prefix(b"saga").unwrap_or(instance), b":", &[part]].concat()
}

/// Stands for a source in keys. Two ids are too long for a key.
pub(crate) fn source_hash((kind, id): &Source) -> Vec<u8> {
    derive_hex(&[kind.as_str(), id.as_str()]).into_bytes()
}

/// The common prefix of the sources of the instance that has this key, if its row has no room for them.
pub(crate) fn sources(instance: &[u8]) -> Vec<u8> {
    part_of(instance, 0xFD)
}

/// One of these sources.
pub(crate) fn source(instance: &[u8], hash: &[u8]) -> Vec<u8> {
    [&sources(instance), hash].concat()
}

/// The common prefix of those of them that are erased.
pub(crate) fn erased_sources(instance: &[u8]) -> Vec<u8> {
    part_of(instance, 0xFA)
}

/// The common prefix of the instances for which a message has waited that refers to these sources.
pub(crate) fn waiting_receivers(instance: &[u8]) -> Vec<u8> {
    part_of(instance, 0xF9)
}

/// The common prefix of all [`applied_cause`] keys of an instance.
fn applied_causes(instance: &[u8]) -> Vec<u8> {
    part_of(instance, 0xF8)
}

/// The row with the number of the run that has applied the message with this cause.
pub(crate) fn applied_cause(instance: &[u8], cause: &str) -> Vec<u8> {
    [&applied_causes(instance), derive_hex(&[cause]).as_bytes()].concat()
}

/// The prefixes of the rows that outlast both the erasure and the end of a run.
pub(crate) fn lasting_parts(instance: &[u8]) -> [Vec<u8>; 5] {
    [open_steps, sources, erased_sources, waiting_receivers, applied_causes].map(|prefix| prefix(instance))
}

/// The common prefix of the effects whose responses are in the ledger, and that the history of their instance does not name.
pub(crate) fn responses(instance: &[u8]) -> Vec<u8> {
    part_of(instance, 0xFC)
}

/// One of these effects.
pub(crate) fn response(instance: &[u8], id: &CommandId) -> Vec<u8> {
    [&responses(instance), derive_hex(&[id.as_str()]).as_bytes()].concat()
}

/// The common prefix of the steps that were in flight when the next run replaced theirs.
pub(crate) fn open_steps(instance: &[u8]) -> Vec<u8> {
    part_of(instance, 0xFB)
}

/// One of these steps.
pub(crate) fn open_step(instance: &[u8], id: &CommandId) -> Vec<u8> {
    [&open_steps(instance), derive_hex(&[id.as_str()]).as_bytes()].concat()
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

/// The common prefix of all [`holder`] keys.
pub(crate) const HOLDERS: &[u8] = b"holder:";

/// The prefix of the holders of an aggregate.
pub(crate) fn holders(tenant: &TenantId, source: &Source) -> Vec<u8> {
    [holders_in(tenant), source_hash(source), vec![b':']].concat()
}

/// The [`source_hash`] in the key of a holder.
pub(crate) fn source_hash_in(holder: &[u8]) -> &[u8] {
    holder.split(|byte| *byte == b':').nth(2).unwrap_or_default()
}

/// The common prefix of the holders of a tenant.
pub(crate) fn holders_in(tenant: &TenantId) -> Vec<u8> {
    [compose("holder", &[tenant.as_str()]), vec![b':']].concat()
}

/// The times of an erasure. `holder` is the key of one of its holders, or their prefix.
pub(crate) fn erasure_times(holder: &[u8]) -> Vec<u8> {
    let tenant_and_hash = holder.split(|byte| *byte == b':').skip(1).take(2);
    [&b"erasure"[..]].into_iter().chain(tenant_and_hash).collect::<Vec<_>>().join(&b':')
}

/// An instance that still has data of an erased aggregate.
pub(crate) fn holder((tenant, saga, correlation): InstanceKey<'_>, source: &Source) -> Vec<u8> {
    [holders(tenant, source), format!("{saga}:{}", correlation.token()).into_bytes()].concat()
}

/// The common prefix of what the recovery holds back for the instance that has this key.
pub(crate) fn holds(instance: &[u8]) -> Vec<u8> {
    [b"hold", instance.strip_prefix(b"saga").unwrap_or(instance), b":"].concat()
}

/// The key of the saga instance that owns this key of a stored work item, or of a held message.
#[must_use]
pub fn instance_of(key: &[u8]) -> Vec<u8> {
    let mut parts = vec![&b"saga"[..]];
    parts.extend(key.split(|byte| *byte == b':').skip(1).take(3));
    parts.join(&b':')
}

/// The common prefix of the long lists of the instance that has this key. It begins with its [`saga_done_prefix`].
#[must_use]
pub fn saga_lists(instance: &[u8]) -> Vec<u8> {
    part_of(instance, 0xFF)
}

/// The prefix of the long list whose first item has this position.
#[must_use]
pub fn saga_list(instance: &[u8], restarts: u32, first: u64) -> Vec<u8> {
    [&saga_lists(instance)[..], &restarts.to_be_bytes(), &position(first)].concat()
}

/// An item of the long list with this prefix. The id is hashed, because it would make the longest key too long.
#[must_use]
pub fn saga_list_item(list: &[u8], id: &CommandId) -> Vec<u8> {
    [list, derive_hex(&[id.as_str()]).as_bytes()].concat()
}

/// The prefix of the finished work items that were moved out of the instance's row since this restart. The number of the
/// item follows.
#[must_use]
pub fn saga_done(tenant: &TenantId, saga: &Name, correlation: &EntityId, restarts: u32) -> Vec<u8> {
    [&saga_done_prefix(tenant, saga, correlation)[..], &restarts.to_be_bytes()].concat()
}

/// The last event that had been applied when an instance of this saga was removed, for one tenant.
#[must_use]
pub fn saga_removed_up_to(tenant: &TenantId, saga: &Name) -> Vec<u8> {
    compose("forgotten", &[tenant.as_str(), saga.as_str()])
}

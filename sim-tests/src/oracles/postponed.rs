//! Messages that were received but not applied yet: their saga is paused, or their tenant has used up its time slice.

use super::rows::unreadable;
use super::{Turn, Violation};
use cloudlysis_core::Table;
use cloudlysis_core::fairness::{self, keys};
use cloudlysis_core::saga::{self, Instance};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use std::collections::BTreeSet;

/// Whether a row with this key prefix contains this id.
fn contains_id(turn: &Turn<'_>, table: Table, prefix: &[u8], id: &CommandId) -> bool {
    turn.rows.with_prefix(table, prefix).any(|(_, row)| String::from_utf8_lossy(row).contains(id.as_str()))
}

/// Whether the message with this id is stored for a paused instance, is in its inbox, is a dead letter, or is deferred.
pub(super) fn is_postponed(
    turn: &Turn<'_>,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
    instance: &Instance,
    id: &CommandId,
) -> Result<bool, Violation> {
    let prefix = saga::keys::saga_waiting_input_prefix(tenant, saga, correlation);
    let is_stored = instance.paused.is_some() && contains_id(turn, Table::SagaHeld, &prefix, id);
    let is_late = instance
        .inbox
        .current()
        .iter()
        .any(|late| String::from_utf8_lossy(&late.message.encode()).contains(id.as_str()));
    let dead_letters = [b"deadletter:", &saga::keys::saga(tenant, saga, correlation)[..]].concat();
    let is_dead_letter = contains_id(turn, Table::DeadLetter, &dead_letters, id);
    Ok(is_stored
        || is_late
        || is_dead_letter
        || contains_id(turn, Table::Deferred, &keys::deferred_prefix(tenant, saga), id))
}

/// The sequences of the events that are deferred for a view.
pub(super) fn deferred_for(turn: &Turn<'_>, view: &Name) -> Result<BTreeSet<u64>, Violation> {
    let is_of_view = |key: &[u8]| keys::parse_deferred(key).is_some_and(|(_, name, _)| name == *view);
    let rows = turn.rows.table(Table::Deferred).filter(|(key, _)| is_of_view(key));
    rows.map(|(_, row)| fairness::parse(row).map(|(seq, _)| seq).map_err(|halt| unreadable(&halt))).collect()
}

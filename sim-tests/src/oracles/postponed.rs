//! Messages that were received but not applied yet: their saga is paused, or their tenant has used up its time slice.

use super::rows::unreadable;
use super::{Turn, Violation};
use cloudlysis_core::Table;
use cloudlysis_core::fairness::{self, keys};
use cloudlysis_core::saga::{self, Instance, Owned};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use std::collections::BTreeSet;

/// Whether a row with this key prefix contains this id.
fn contains_id(turn: &Turn<'_>, table: Table, prefix: &[u8], id: &CommandId) -> bool {
    turn.rows.with_prefix(table, prefix).any(|(_, row)| String::from_utf8_lossy(row).contains(id.as_str()))
}

/// Whether the message with this id is in the inbox of its instance, is a dead letter, or is deferred.
pub(super) fn is_postponed(
    turn: &Turn<'_>,
    tenant: &TenantId,
    saga: &Name,
    correlation: &EntityId,
    instance: &Instance,
    id: &CommandId,
) -> Result<bool, Violation> {
    let inbox = Owned::Inbox.key(&saga::keys::saga(tenant, saga, correlation), b"");
    let is_in_inbox = !instance.inbox.is_empty() && contains_id(turn, Table::SagaHeld, &inbox, id);
    let dead_letters = [b"deadletter:", &saga::keys::saga(tenant, saga, correlation)[..]].concat();
    let is_dead_letter = contains_id(turn, Table::DeadLetter, &dead_letters, id);
    Ok(is_in_inbox
        || is_dead_letter
        || contains_id(turn, Table::Deferred, &keys::deferred_prefix(tenant, saga), id))
}

/// The sequences of the events that are deferred for a view.
pub(super) fn deferred_for(turn: &Turn<'_>, view: &Name) -> Result<BTreeSet<u64>, Violation> {
    let is_of_view = |key: &[u8]| keys::parse_deferred(key).is_some_and(|(_, name, _)| name == *view);
    let rows = turn.rows.table(Table::Deferred).filter(|(key, _)| is_of_view(key));
    rows.map(|(_, row)| fairness::parse(row).map(|(seq, _)| seq).map_err(|halt| unreadable(&halt))).collect()
}

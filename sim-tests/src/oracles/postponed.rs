//! Messages that were received but not applied yet: their saga is paused, or their tenant has used up its time slice.

use super::{Turn, Violation};
use cloudlysis_core::fairness::{self, keys};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{self, Instance};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_core::{Halt, ReadTxn, Table};
use std::collections::BTreeSet;
use std::ops::ControlFlow;

fn unreadable(halt: &Halt) -> Violation {
    Violation::new(invariants::DRV_2, halt.to_string())
}

/// Whether a row with this key prefix contains this id.
fn contains_id(turn: &Turn<'_>, table: Table, prefix: &[u8], id: &CommandId) -> Result<bool, Violation> {
    let mut is_found = false;
    let scanned = turn.rows.scan(table, prefix, &mut |key, row| {
        let has_prefix = key.starts_with(prefix);
        is_found |= has_prefix && String::from_utf8_lossy(row).contains(id.as_str());
        if has_prefix && !is_found { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    });
    scanned.map_err(|error| unreadable(&Halt::Store(error)))?;
    Ok(is_found)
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
    let is_stored = instance.paused.is_some() && contains_id(turn, Table::SagaHeld, &prefix, id)?;
    let is_late = instance
        .inbox
        .current()
        .iter()
        .any(|late| String::from_utf8_lossy(&late.message.encode()).contains(id.as_str()));
    let dead_letters = [b"deadletter:", &saga::keys::saga(tenant, saga, correlation)[..]].concat();
    let is_dead_letter = contains_id(turn, Table::DeadLetter, &dead_letters, id)?;
    Ok(is_stored
        || is_late
        || is_dead_letter
        || contains_id(turn, Table::Deferred, &keys::deferred_prefix(tenant, saga), id)?)
}

/// The sequences of the events that are deferred for a view.
pub(super) fn deferred_for(turn: &Turn<'_>, view: &Name) -> Result<BTreeSet<u64>, Violation> {
    let mut found = BTreeSet::new();
    let mut failed = None;
    let scanned = turn.rows.scan(Table::Deferred, b"", &mut |key, row| {
        if keys::parse_deferred(key).is_some_and(|(_, name, _)| name == *view) {
            match fairness::parse(row) {
                Ok((seq, _)) => drop(found.insert(seq)),
                Err(halt) => failed = Some(halt),
            }
        }
        ControlFlow::Continue(())
    });

    let failed = failed.or_else(|| scanned.err().map(Halt::Store));
    failed.map_or(Ok(found), |halt| Err(unreadable(&halt)))
}

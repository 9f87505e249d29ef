//! Removes erased and moved tenants from the rows that say whose messages each consumer applies.

use super::Members;
use crate::erasure::{Erased, ErasureId};
use crate::placement::{Share, Tenants};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, WriteBatch};
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::keys;
use std::collections::BTreeSet;

/// The prefix of the rows of [`Members`]; the name of the consumer follows.
const MEMBERS: &[u8] = b"tenants:";
/// The prefix of the second row of each consumer.
const CATCH_UP: &[u8] = b"catch_up:";

/// Removes tenants from the rows of every consumer in a store. No machine may be running, because machines have these
/// rows in memory.
///
/// # Errors
/// When a row cannot be decoded.
pub fn erase_members(erased: &Erased, txn: &dyn ReadTxn, batch: &mut WriteBatch) -> Result<(), Halt> {
    for (consumer, members) in all_members(txn)? {
        let remaining = without(erased, &members);
        if remaining == members {
            continue;
        }

        let catch_up_key = [CATCH_UP, &consumer].concat();
        batch.put(Table::Meta, &[MEMBERS, &consumer].concat(), &remaining.encode());
        match &remaining.catch_up {
            Some(catch_up) => batch.put(Table::Meta, &catch_up_key, &keys::position(catch_up.seq)),
            None => batch.delete(Table::Meta, &catch_up_key),
        }
    }
    Ok(())
}

/// The same for tenants whose views have moved away. It also records that their rows must be removed.
///
/// # Errors
/// When a row cannot be decoded.
pub fn release_members(
    gone: &BTreeSet<TenantId>,
    txn: &dyn ReadTxn,
    batch: &mut WriteBatch,
) -> Result<(), Halt> {
    let mut stored = BTreeSet::new();
    for (_, members) in all_members(txn)? {
        if let Tenants::Of(tenants) = members.tenants {
            stored.extend(tenants.iter().cloned());
        }
    }
    if stored.is_disjoint(gone) {
        return Ok(());
    }

    Share { tenants: stored.difference(gone).cloned().collect(), has_foreign_rows: true }.stage(batch);
    erase_members(&gone.iter().map(ErasureId::of).collect(), txn, batch)
}

/// The name of each consumer, with its tenants.
pub(super) fn all_members(txn: &dyn ReadTxn) -> Result<Vec<(Vec<u8>, Members)>, Halt> {
    let mut all = Vec::new();
    for row in Table::Meta.rows(txn, MEMBERS) {
        let (key, row) = row?;
        let consumer = key[MEMBERS.len()..].to_vec();
        let catch_up = txn.get(Table::Meta, &[CATCH_UP, &consumer].concat())?;
        let members = Members::decode(&String::from_utf8_lossy(&consumer), Some(&row), catch_up)?;
        all.extend(members.map(|members| (consumer, members)));
    }
    Ok(all)
}

fn without(erased: &Erased, members: &Members) -> Members {
    let tenants: Tenants = members.tenants.without(erased);
    let mut catch_up = members.catch_up.clone();
    if let Some(joined) = &mut catch_up {
        joined.from.retain(|tenant, _| !erased.has(tenant));
    }
    // If no tenant is left to catch up, the catch-up has ended.
    Members { tenants, catch_up: catch_up.filter(|joined| !joined.from.is_empty()) }
}

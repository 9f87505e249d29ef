//! Removes erased tenants from the rows that say whose messages each consumer applies.

use super::Members;
use crate::erasure::Erased;
use crate::placement::Tenants;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, WriteBatch, scan_prefix};
use cloudlysis_machine::wire::keys;
use std::ops::ControlFlow;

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
    let mut rows = Vec::new();
    scan_prefix(txn, Table::Meta, MEMBERS, &mut |key, row| {
        rows.push((key.to_vec(), row.to_vec()));
        ControlFlow::Continue(())
    })?;

    for (key, row) in rows {
        let consumer = &key[MEMBERS.len()..];
        let catch_up_key = [CATCH_UP, consumer].concat();
        let name = String::from_utf8_lossy(consumer).into_owned();
        let Some(members) = Members::decode(&name, Some(&row), txn.get(Table::Meta, &catch_up_key)?)? else {
            continue;
        };

        let remaining = without(erased, &members);
        if remaining == members {
            continue;
        }

        batch.put(Table::Meta, &key, &remaining.encode());
        match &remaining.catch_up {
            Some(catch_up) => batch.put(Table::Meta, &catch_up_key, &keys::position(catch_up.seq)),
            None => batch.delete(Table::Meta, &catch_up_key),
        }
    }
    Ok(())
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

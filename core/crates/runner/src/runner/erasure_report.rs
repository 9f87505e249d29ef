//! What a runner can say about an erasure: who still has the data, and since when nobody has it.
//!
//! Durable: the times of each erasure in `saga_forgotten`. Erasures of earlier releases have none.

use super::compression::expand_row;
use super::registry::faults;
use crate::saga::instance::sources::Source;
use crate::saga::keys;
use crate::saga::recovery::has_old_responses;
use cloudlysis_delivery::outbox;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{
    InjectedFaults, Now, ReadTxn, Result, StoreCx, Table, Wall, Write, WriteBatch, json,
};
use serde::{Deserialize, Serialize};

/// What a runner still has of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Remains {
    /// Its instances are still searched for. Or its data may be in an earlier entry of the outbox, or in a response that a
    /// recovery keeps.
    pub is_pending: bool,
    /// The sagas and correlation ids of instances that are open, have a step in flight, or have dead letters.
    pub instances: Vec<(Name, EntityId)>,
    /// When the runner has last searched for its data, or removed some.
    pub changed_at: Option<Wall>,
}

/// An instance that still has data of an erased aggregate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holder {
    /// Its place in the list.
    pub position: Vec<u8>,
    pub instance: (TenantId, Name, EntityId),
    pub erased_at: Option<Wall>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Times {
    pub(super) began_at: Wall,
    changed_at: Wall,
    /// The position of the last entry that the outbox had then for the tenant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_entry: Option<u64>,
}

impl Times {
    /// `holder` is the key of a holder of the erasure, or their prefix.
    pub(super) fn read(holder: &[u8], txn: &dyn ReadTxn) -> Result<Option<Self>> {
        let row = txn.get(Table::SagaForgotten, &keys::erasure_times(holder))?;
        row.map(json::decode).transpose().map_err(|error| Table::SagaForgotten.corrupt(error))
    }

    /// Records that the runner has worked on an erasure, and asks the store to leave no copies. Both have the same time.
    pub(super) fn note_change(
        now: Now,
        tenant: &TenantId,
        holder: &[u8],
        injected: InjectedFaults,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let began_at = Self::read(holder, cx.txn())?.map_or(now.wall, |times| times.began_at);
        // Injected fault: the outbox is not awaited.
        let last_entry = outbox::last_position(cx.txn(), tenant)?
            .filter(|_| !injected.has(faults::RUNNER_ERASURE_SKIPS_OUTBOX));
        let times = Self { began_at, changed_at: now.wall, last_entry };

        cx.put(Table::SagaForgotten, &keys::erasure_times(holder), &json::encode(&times));
        cx.remove_copies(now);
        Ok(())
    }
}

/// Reads what is left of an aggregate, with at most `max` instances.
pub fn remains(txn: &dyn ReadTxn, tenant: &TenantId, source: &Source, max: usize) -> Result<Remains> {
    let prefix = keys::holders(tenant, source);
    let holders = holders_with(txn, &prefix, b"", max)?.into_iter();
    let times = Times::read(&prefix, txn)?;

    let mut is_pending = txn.get(Table::Erasure, &keys::erased(tenant, source))?.is_some();
    is_pending |= has_old_responses(tenant, txn)?;
    if let Some(last_entry) = times.and_then(|times| times.last_entry) {
        is_pending |= outbox::has_unsettled(txn, tenant, &source.1, last_entry)?;
    }

    Ok(Remains {
        is_pending,
        instances: holders
            .map(|Holder { instance: (_, saga, correlation), .. }| (saga, correlation))
            .collect(),
        changed_at: times.map(|times| times.changed_at),
    })
}

/// At most `max` holders after a position, of one tenant or of all.
pub fn holders(
    txn: &dyn ReadTxn,
    tenant: Option<&TenantId>,
    after: &[u8],
    max: usize,
) -> Result<Vec<Holder>> {
    holders_with(txn, &tenant.map_or_else(|| keys::HOLDERS.to_vec(), keys::holders_in), after, max)
}

fn holders_with(txn: &dyn ReadTxn, prefix: &[u8], after: &[u8], max: usize) -> Result<Vec<Holder>> {
    let mut holders = Vec::new();
    for row in Table::Erasure.rows(txn, prefix).after(after).take(max) {
        let (position, instance) = row?;
        let erased_at = Times::read(&position, txn)?.map(|times| times.began_at);
        holders.extend(keys::parse_saga(&instance).map(|instance| Holder { position, instance, erased_at }));
    }
    Ok(holders)
}

/// The tables and keys of all rows with a text for which `is_wanted` holds, also in compressed form. It reads the whole store, so it is for simulations.
pub fn rows_with(store: &dyn ReadTxn, is_wanted: &dyn Fn(&str) -> bool) -> Result<Vec<(Table, Vec<u8>)>> {
    let has_text = |bytes: &[u8]| is_wanted(&String::from_utf8_lossy(bytes));

    let mut found = Vec::new();
    for table in Table::ALL.iter().copied() {
        for row in table.rows(store, b"") {
            let (key, value) = row?;
            let mut forms = WriteBatch::default();
            forms.put(table, &key, &value);
            expand_row(store, (table, &key, &value), &mut forms)?;

            if has_text(&key)
                || forms.iter().any(|form| matches!(form, Write::Put { value, .. } if has_text(value)))
            {
                found.push((table, key));
            }
        }
    }
    Ok(found)
}

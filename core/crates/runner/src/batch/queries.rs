//! Queries: lists of batches, and of the items of one. They read committed rows, so they can run beside the machine.
//!
//! Limit: a page reads at most [`SCANNED_MAX`] rows.

use super::item::ITEMS;
use super::keys::{self, Section};
use super::row::BATCHES;
use super::{Batch, BatchKey, Item, ItemKind, ItemOutcome, Row, TABLE};
use cloudlysis_consumer::of_tenant::OfTenant;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{ReadTxn, Result};
use std::cmp::Reverse;

pub const SCANNED_MAX: usize = 10_000;

/// A page of batches, and the key at which the next one starts. The active batches are on the first pages. Each page is
/// sorted, newest first.
pub fn list(
    txn: &dyn ReadTxn,
    tenant: Option<&TenantId>,
    kind: ItemKind,
    from: &[u8],
    limit: usize,
) -> Result<(Vec<Batch>, Option<Vec<u8>>)> {
    let expired = Section::Expired.prefix();
    let mut batches = Vec::new();
    let mut next = None;
    let txn = OfTenant(txn, tenant);
    for (scanned, row) in TABLE.rows(&txn, b"").starting_at(from).enumerate() {
        let (key, row) = row?;
        if key >= expired {
            break;
        }
        if batches.len() == limit || scanned == SCANNED_MAX {
            next = Some(key);
            break;
        }
        batches.extend(Some(BATCHES.decode(&row)?.batch).filter(|batch| batch.id.kind() == kind));
    }

    batches.sort_by_key(|batch| Reverse(batch.created_at));
    Ok((batches, next))
}

/// A page of the items of a batch, and the position at which the next one starts.
pub fn items(
    txn: &dyn ReadTxn,
    key: &BatchKey,
    outcome: Option<ItemOutcome>,
    from: u64,
    limit: usize,
) -> Result<(Vec<Item>, Option<u64>)> {
    let mut items = Vec::new();
    for (scanned, row) in ITEMS.rows_from(txn, &keys::items(key), &keys::item(key, from)).enumerate() {
        if items.len() == limit || scanned == SCANNED_MAX {
            return Ok((items, Some(from + scanned as u64)));
        }

        let (_, item) = row?;
        if outcome.is_none() || outcome == item.result.as_ref().map(|result| result.outcome) {
            items.push(item);
        }
    }
    Ok((items, None))
}

/// Up to `count` items from a position on, without the limit of a page.
pub(super) fn items_from(txn: &dyn ReadTxn, key: &BatchKey, from: u64, count: usize) -> Result<Vec<Item>> {
    Ok(ITEMS.page(txn, &keys::items(key), &keys::item(key, from), count)?.into_values())
}

/// Up to `count` batches whose keys have this prefix, from the key `from` on.
pub(super) fn rows(txn: &dyn ReadTxn, prefix: &[u8], from: &[u8], count: usize) -> Result<Vec<Row>> {
    Ok(BATCHES.page(txn, prefix, from, count)?.into_values())
}

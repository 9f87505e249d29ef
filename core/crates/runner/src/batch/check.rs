//! Checks INV-BATCH-1 against the tables: the items with a result are those that the row of their batch has counted.

use super::item::ITEMS;
use super::keys::{self, Section};
use super::registry::invariants;
use super::{Batches, Counts, Item, Row, TABLE, queries};
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::{ReadTxn, Result, invariant};

impl Batches {
    /// Counts the results of all batches again.
    pub fn check(txn: &dyn ReadTxn) -> Result<()> {
        for section in [Section::Active, Section::Ended] {
            for row in queries::rows(txn, &section.prefix(), b"", usize::MAX)? {
                check_counts(txn, &row)?;
                check_position(txn, &row)?;
            }
        }
        Ok(())
    }

    /// Checks the position of each batch that a turn has changed.
    pub fn check_changes(txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<()> {
        for key in changed.keys(TABLE).filter(|key| keys::is_batch(key)) {
            if let Some(row) = txn.get(TABLE, key)? {
                Self::check_row(txn, key, row)?;
            }
        }
        Ok(())
    }

    /// Checks one item, or the position of one batch. For that, it reads two items.
    pub fn check_row(txn: &dyn ReadTxn, key: &[u8], row: &[u8]) -> Result<()> {
        if keys::is_item(key) {
            return Item::decode(row).map(drop);
        }
        if !keys::is_batch(key) {
            return Ok(());
        }

        let row = Row::decode(row)?;
        if key.starts_with(&Section::Expired.prefix()) { Ok(()) } else { check_position(txn, &row) }
    }
}

fn check_counts(txn: &dyn ReadTxn, row: &Row) -> Result<()> {
    let items = queries::items_from(txn, &row.batch.key(), 0, usize::MAX)?;
    let mut counts = Counts::default();
    items.iter().filter_map(|item| item.result.as_ref()).for_each(|result| counts.add(result.outcome));

    invariant!(
        (items.len() as u64, counts) == (row.stored, row.batch.counts),
        invariants::BATCH_1,
        "{:?} has {} items with {counts:?}",
        row.batch,
        items.len()
    );
    Ok(())
}

/// The last counted item has a result, and the next one has none.
fn check_position(txn: &dyn ReadTxn, row: &Row) -> Result<()> {
    let key = row.batch.key();
    let has_result = |nth: u64| -> Result<Option<bool>> {
        let item = ITEMS.get(txn, &keys::item(&key, nth))?;
        Ok(item.map(|item| item.result.is_some()))
    };

    let next = row.batch.counts.total();
    let has_last = next == 0 || has_result(next - 1)? == Some(true);
    let has_next = next == row.stored || has_result(next)? == Some(false);
    invariant!(
        has_last && has_next,
        invariants::BATCH_1,
        "the results of {} do not end at item {next}",
        key.id
    );
    Ok(())
}

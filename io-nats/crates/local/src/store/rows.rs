//! Reads and writes rows in LMDB. A compressed row is stored apart, in the order of writing.
//!
//! ```text
//! saga     key ─► REFERENCE 1 │ number 8
//! archive  number 8 ─► the compressed row
//! ```
//!
//! LMDB fills a page only if rows are appended, and merges pages only when they are less than a quarter full. Under their own
//! keys, instances would leave their pages more than half empty, because they shrink when they are compressed. In the
//! archive they are appended, and removed in about the same order.
//!
//! Callers never see a reference. Each row of the archive has exactly one.

use super::{Tables, store_error};
use cloudlysis_machine::store::{COMPRESSED, Visit};
use cloudlysis_machine::{StoreError, Table, Write};
use heed::{Error, PutFlags, RoTxn, RwTxn};
use std::ops::{Bound, Range};

/// The name of the database, and its index in [`Tables`].
pub(super) const ARCHIVE_NAME: &str = "archive";
pub(super) const ARCHIVE: usize = Table::ALL.len();
/// The first byte of a reference. No row of an instance begins with it.
const REFERENCE: u8 = 0;

/// The number in the archive, if the stored value is a reference.
fn reference(table: Table, value: &[u8]) -> Option<[u8; 8]> {
    match (table, value) {
        (Table::Saga, [REFERENCE, number @ ..]) => number.try_into().ok(),
        _ => None,
    }
}

/// The row that a stored value stands for.
fn resolve<'t>(
    tables: &Tables,
    txn: &'t RoTxn<'_>,
    table: Table,
    value: &'t [u8],
) -> Result<&'t [u8], Error> {
    let Some(number) = reference(table, value) else { return Ok(value) };

    // Without its row the reference is returned, and its reader reports it as damaged.
    Ok(tables[ARCHIVE].get(txn, &number)?.unwrap_or(value))
}

pub(super) fn get<'t>(
    tables: &Tables,
    txn: &'t RoTxn<'_>,
    table: Table,
    key: &[u8],
) -> Result<Option<&'t [u8]>, StoreError> {
    let read =
        || tables[table as usize].get(txn, key)?.map(|value| resolve(tables, txn, table, value)).transpose();
    read().map_err(|error| store_error(&error))
}

pub(super) fn scan(
    tables: &Tables,
    txn: &RoTxn<'_>,
    table: Table,
    from: &[u8],
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    // LMDB cannot seek to an empty key.
    let start = if from.is_empty() { Bound::Unbounded } else { Bound::Included(from) };
    let rows = tables[table as usize].range(txn, &(start, Bound::Unbounded));
    rows.and_then(|rows| visit_all(tables, txn, table, rows, visit)).map_err(|error| store_error(&error))
}

pub(super) fn scan_backwards(
    tables: &Tables,
    txn: &RoTxn<'_>,
    table: Table,
    range: Range<&[u8]>,
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    let rows =
        tables[table as usize].rev_range(txn, &(Bound::Included(range.start), Bound::Excluded(range.end)));
    rows.and_then(|rows| visit_all(tables, txn, table, rows, visit)).map_err(|error| store_error(&error))
}

fn visit_all<'t>(
    tables: &Tables,
    txn: &'t RoTxn<'_>,
    table: Table,
    rows: impl Iterator<Item = Result<(&'t [u8], &'t [u8]), Error>>,
    visit: &mut Visit<'_>,
) -> Result<(), Error> {
    for row in rows {
        let (key, value) = row?;
        if visit(key, resolve(tables, txn, table, value)?).is_break() {
            break;
        }
    }
    Ok(())
}

pub(super) fn apply(tables: &Tables, txn: &mut RwTxn<'_>, write: Write<'_>) -> Result<(), StoreError> {
    let applied = match write {
        Write::Put { table: Table::Saga, key, value } => put_instance(tables, txn, key, value),
        Write::Delete { table: Table::Saga, key } => remove_archived(tables, txn, key)
            .and_then(|()| tables[Table::Saga as usize].delete(txn, key).map(drop)),
        Write::Put { table, key, value } => tables[table as usize].put(txn, key, value),
        Write::Delete { table, key } => tables[table as usize].delete(txn, key).map(drop),
    };
    applied.map_err(|error| store_error(&error))
}

fn put_instance(tables: &Tables, txn: &mut RwTxn<'_>, key: &[u8], value: &[u8]) -> Result<(), Error> {
    let instances = tables[Table::Saga as usize];
    remove_archived(tables, txn, key)?;
    if value.first() != Some(&COMPRESSED) {
        return instances.put(txn, key, value);
    }

    let last = tables[ARCHIVE].last(txn)?.and_then(|(number, _)| number.try_into().ok());
    let number = last.map_or(0, |last| u64::from_be_bytes(last) + 1).to_be_bytes();
    tables[ARCHIVE].put_with_flags(txn, PutFlags::APPEND, &number, value)?;

    // Only a deletion makes LMDB merge a page that has become nearly empty.
    instances.delete(txn, key)?;
    instances.put(txn, key, &[&[REFERENCE][..], &number].concat())
}

/// Removes the row in the archive to which the row of an instance refers, if there is one.
fn remove_archived(tables: &Tables, txn: &mut RwTxn<'_>, key: &[u8]) -> Result<(), Error> {
    let stored = tables[Table::Saga as usize].get(txn, key)?;
    if let Some(number) = stored.and_then(|value| reference(Table::Saga, value)) {
        tables[ARCHIVE].delete(txn, &number)?;
    }
    Ok(())
}

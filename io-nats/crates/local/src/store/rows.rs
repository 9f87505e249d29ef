//! Reads and writes rows in LMDB. The rows of finished work are stored apart, so that they fill their pages.
//!
//! ```text
//! saga     key ─► REFERENCE 1 │ number 8
//! archive  number 8 ─► the compressed row
//! ```
//!
//! LMDB fills a page only if rows are appended, and merges pages only when they are less than a quarter full. Under their own
//! keys, instances would leave their pages more than half empty, because they shrink when they are compressed. In the
//! archive they are appended, and removed in about the same order. The references, settled effects and the index of finished
//! rows are [packed](super::packed).
//!
//! Callers never see a reference or a block. Each row of the archive has exactly one reference.

use super::packed::{Blocks, Scanned, merge};
use super::rewrite::Requests;
use super::tracked::TrackedTxn;
use super::{Tables, block, store_error};
use cloudlysis_machine::store::{COMPRESSED, ERASED_AT, Visit};
use cloudlysis_machine::{StoreError, Table, Write};
use heed::{Error, RoTxn};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::{Bound, Range};

/// The databases that follow those of the tables in [`Tables`]: the archive, and the blocks of each of [`PACKED`].
pub(super) const EXTRA_DATABASES: [&str; 4] = ["archive", "saga.packed", "effect.packed", "ended.packed"];
pub(super) const ARCHIVE: usize = Table::ALL.len();
const PACKED: [Table; 3] = [Table::Saga, Table::Effect, Table::Ended];
/// The first byte of a reference. No row of an instance begins with it.
const REFERENCE: u8 = 0;

/// An earlier release would not see packed rows, or the long lists of instances. This key in [`Table::SagaDefinition`] halts
/// it at its start, as an unreadable definition. It is before all real keys, and our scans leave it out.
const GUARD: &[u8] = b"(a later release has written this store: run its `cloudlysis store downgrade`)";

type OwnedRow = (Vec<u8>, Vec<u8>);

fn blocks_of(tables: &Tables, table: Table) -> Option<Blocks> {
    let index = ARCHIVE + 1 + PACKED.iter().position(|packed| *packed == table)?;
    Some(Blocks(tables[index], index))
}

/// Whether a row of a packed table is one of finished work. The others are JSON objects.
fn is_finished(value: &[u8]) -> bool {
    !value.starts_with(b"{")
}

fn can_be_packed(key: &[u8], value: &[u8]) -> bool {
    is_finished(value) && block::can_hold(key, value)
}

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

/// The stored value of a key, which can be a reference.
fn stored<'t>(
    tables: &Tables,
    txn: &'t RoTxn<'_>,
    table: Table,
    key: &[u8],
) -> Result<Option<&'t [u8]>, Error> {
    match (tables[table as usize].get(txn, key)?, blocks_of(tables, table)) {
        (None, Some(blocks)) => blocks.get(txn, key),
        (own, _) => Ok(own),
    }
}

pub(super) fn get<'t>(
    tables: &Tables,
    txn: &'t RoTxn<'_>,
    table: Table,
    key: &[u8],
) -> Result<Option<&'t [u8]>, StoreError> {
    let read =
        || stored(tables, txn, table, key)?.map(|value| resolve(tables, txn, table, value)).transpose();
    read().map_err(|error| store_error(&error))
}

pub(super) fn scan(
    tables: &Tables,
    txn: &RoTxn<'_>,
    table: Table,
    from: &[u8],
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    let start = match from {
        _ if table == Table::SagaDefinition && from <= GUARD => Bound::Excluded(GUARD),
        // LMDB cannot seek to an empty key.
        [] => Bound::Unbounded,
        from => Bound::Included(from),
    };

    let mut read = || {
        let own = tables[table as usize].range(txn, &(start, Bound::Unbounded))?.map(borrowed);
        let Some(blocks) = blocks_of(tables, table) else { return visit_all(tables, txn, table, own, visit) };

        let packed = blocks.rows_from(txn, start)?.skip_while(has_key(|key| key < from));
        visit_all(tables, txn, table, merge(own, packed, Ordering::Less), visit)
    };
    read().map_err(|error| store_error(&error))
}

pub(super) fn scan_backwards(
    tables: &Tables,
    txn: &RoTxn<'_>,
    table: Table,
    range: Range<&[u8]>,
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    let mut read = || {
        let bounds = (Bound::Included(range.start), Bound::Excluded(range.end));
        let own = tables[table as usize].rev_range(txn, &bounds)?.map(borrowed);
        let Some(blocks) = blocks_of(tables, table) else { return visit_all(tables, txn, table, own, visit) };

        let is_before_range = has_key(|key| key < range.start);
        let packed = blocks
            .rows_before(txn, range.end)?
            .skip_while(has_key(|key| key >= range.end))
            .take_while(|row| !is_before_range(row));
        visit_all(tables, txn, table, merge(own, packed, Ordering::Greater), visit)
    };
    read().map_err(|error| store_error(&error))
}

fn borrowed<'t>(row: Result<(&'t [u8], &'t [u8]), Error>) -> Scanned<'t> {
    row.map(|(key, value)| (Cow::Borrowed(key), value))
}

/// A condition on the key of a row. No error meets it.
fn has_key(condition: impl Fn(&[u8]) -> bool) -> impl Fn(&Scanned<'_>) -> bool {
    move |row| row.as_ref().is_ok_and(|(key, _)| condition(key))
}

fn visit_all<'t>(
    tables: &Tables,
    txn: &'t RoTxn<'_>,
    table: Table,
    rows: impl Iterator<Item = Scanned<'t>>,
    visit: &mut Visit<'_>,
) -> Result<(), Error> {
    for row in rows {
        let (key, value) = row?;
        if visit(&key, resolve(tables, txn, table, value)?).is_break() {
            break;
        }
    }
    Ok(())
}

/// A write transaction of LMDB, with the keys of the rows that it can pack.
pub(super) struct RowsTxn<'s> {
    pub(super) txn: TrackedTxn<'s>,
    tables: &'s Tables,
    rewrites: &'s Requests,
    finished: Vec<(Table, Vec<u8>)>,
    /// Whether it has written a row of a packed table.
    needs_guard: bool,
}

impl<'s> RowsTxn<'s> {
    pub(super) const fn new(txn: TrackedTxn<'s>, tables: &'s Tables, rewrites: &'s Requests) -> Self {
        Self { txn, tables, rewrites, finished: Vec::new(), needs_guard: false }
    }

    pub(super) fn apply(&mut self, write: Write<'_>) -> Result<(), StoreError> {
        let applied = match write {
            Write::Put { table, key, value } => self.put(table, key, value),
            Write::Delete { table, key } => self.delete(table, key),
        };
        applied.map_err(|error| store_error(&error))
    }

    fn put(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), Error> {
        if table == Table::Meta && key == ERASED_AT {
            self.rewrites.add();
        }

        let is_packed = PACKED.contains(&table);
        self.needs_guard |= is_packed;
        if is_packed && is_finished(value) {
            self.finished.push((table, key.to_vec()));
        }

        if table == Table::Saga {
            self.remove_archived(key)?;
            if value.first() == Some(&COMPRESSED) {
                return self.archive(key, value);
            }
        }
        self.txn.put(table as usize, key, value)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<(), Error> {
        if table == Table::Saga {
            self.remove_archived(key)?;
        }

        self.txn.delete(table as usize, key)?;
        blocks_of(self.tables, table).map_or(Ok(()), |blocks| blocks.delete(&mut self.txn, key))
    }

    /// Appends a compressed instance to the archive, and stores the reference under its key.
    fn archive(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        let Self { txn, tables, .. } = self;
        let last = tables[ARCHIVE].last(txn)?.and_then(|(number, _)| number.try_into().ok());
        let number = last.map_or(0, |last| u64::from_be_bytes(last) + 1).to_be_bytes();

        txn.append(ARCHIVE, &number, value)?;
        txn.put(Table::Saga as usize, key, &[&[REFERENCE][..], &number].concat())
    }

    /// Removes the row in the archive to which the row of an instance refers, if there is one.
    fn remove_archived(&mut self, key: &[u8]) -> Result<(), Error> {
        let stored = stored(self.tables, &self.txn, Table::Saga, key)?;
        if let Some(number) = stored.and_then(|value| reference(Table::Saga, value)) {
            self.txn.delete(ARCHIVE, &number)?;
        }
        Ok(())
    }

    /// Moves the rows of finished work that this transaction has written into blocks.
    pub(super) fn pack(&mut self) -> Result<(), Error> {
        if !self.needs_guard {
            return Ok(());
        }
        self.txn.put_if_absent(Table::SagaDefinition as usize, GUARD, b"")?;

        for table in PACKED {
            let Some(blocks) = blocks_of(self.tables, table) else { continue };
            let keys =
                Vec::from_iter(self.finished.extract_if(.., |(of, _)| *of == table).map(|(_, key)| key));
            if keys.is_empty() {
                continue;
            }

            // Usually most rows leave. Then it is faster to write the others again.
            let is_most = self.tables[table as usize].len(&self.txn)? <= 2 * keys.len() as u64;
            let mut rows = if is_most { self.take_all(table)? } else { self.take_each(table, keys)? };
            let rows = rows.iter_mut().map(|(key, value)| (std::mem::take(key), value.as_slice()));
            blocks.insert(&mut self.txn, rows.collect())?;
        }
        Ok(())
    }

    /// Takes all rows that can be packed out of a table, in key order.
    fn take_all(&mut self, table: Table) -> Result<Vec<OwnedRow>, Error> {
        let own = self.tables[table as usize];
        let copies = own.iter(&self.txn)?.map(|row| row.map(|(key, value)| (key.to_vec(), value.to_vec())));
        let mut rows: Vec<OwnedRow> = copies.collect::<Result<_, _>>()?;

        self.txn.clear(table as usize)?;
        for (key, value) in rows.extract_if(.., |(key, value)| !can_be_packed(key, value)) {
            self.txn.append(table as usize, &key, &value)?;
        }
        Ok(rows)
    }

    /// The same for the rows with these keys. A later write may have changed or deleted one.
    fn take_each(&mut self, table: Table, mut keys: Vec<Vec<u8>>) -> Result<Vec<OwnedRow>, Error> {
        let own = self.tables[table as usize];
        keys.sort_unstable();

        let mut rows = Vec::new();
        for key in keys {
            let value = own.get(&self.txn, &key)?.filter(|value| can_be_packed(&key, value));
            if let Some(value) = value.map(<[u8]>::to_vec) {
                self.txn.delete(table as usize, &key)?;
                rows.push((key, value));
            }
        }
        Ok(rows)
    }

    /// Turns one block into rows of their own, for an earlier release. Returns `false` if there is none left.
    pub(super) fn unpack_one(&mut self) -> Result<bool, Error> {
        for table in PACKED {
            if let Some(blocks) = blocks_of(self.tables, table)
                && blocks.unpack_first(&mut self.txn, table as usize)?
            {
                return Ok(true);
            }
        }

        self.txn.delete(Table::SagaDefinition as usize, GUARD)?;
        Ok(false)
    }
}

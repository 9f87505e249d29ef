//! A transaction: it changes the index immediately, writes one record when it is committed, and undoes its changes when
//! it is dropped.
//!
//! Nothing else is appended while a transaction is open, so the positions of its values in the log are known in
//! advance. The index already points to these positions, and the values are read from the record in memory.

use super::bulk::LogPosition;
use super::cache::Pins;
use super::format::{self, Position, RECORD_HEADER_BYTES};
use super::index::{Found, ReplacedRow};
use super::{BYTES_MAX, LogStore, SyncPolicy};
use cloudlysis_machine::store::Visit;
use cloudlysis_machine::{ReadTxn, StoreError, Table, Txn, Write, WriteBatch};
use std::ops::{ControlFlow, Range};

/// The initial capacity of a record, in bytes.
const RECORD_BYTES: usize = 1024;

/// An applied write, with the data to undo it.
#[derive(Debug)]
struct AppliedWrite {
    table: Table,
    /// The range of the key in the record.
    key: Range<usize>,
    /// The future position of the value; `None` for a delete.
    place: Option<LogPosition>,
    replaced: Option<ReplacedRow>,
}

/// An open transaction. See the module documentation.
#[derive(Debug)]
pub struct LogTxn<'s> {
    store: &'s mut LogStore,
    record: Vec<u8>,
    /// The position at which the record will begin.
    base: Position,
    applied: Vec<AppliedWrite>,
    /// The bytes that reads returned.
    pins: Pins,
}

impl<'s> LogTxn<'s> {
    pub(super) fn new(store: &'s mut LogStore) -> Self {
        let base = store.segments.end();
        Self { store, record: Vec::new(), base, applied: Vec::new(), pins: Pins::default() }
    }

    /// A value of this transaction, which is not in the log yet.
    fn uncommitted(&self, place: LogPosition) -> Option<&[u8]> {
        let is_uncommitted = place.segment == self.base.segment && place.offset >= self.base.offset;
        if !is_uncommitted {
            return None;
        }
        let start = (place.offset - self.base.offset) as usize;
        Some(&self.record[start..start + place.bytes as usize])
    }
}

impl ReadTxn for LogTxn<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        let place = match self.store.index.get(table, key) {
            None => return Ok(None),
            Some(Found::Value(value)) => return Ok(Some(value)),
            Some(Found::Place(place)) => place,
        };
        if let Some(value) = self.uncommitted(place) {
            return Ok(Some(value));
        }
        let (bytes, start) = self.store.fetch(place)?;
        Ok(Some(&self.pins.pin(bytes)[start..start + place.bytes as usize]))
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        // The index has the values of small tables. For a bulk table it has only their places in the log.
        let mut result = Ok(());
        self.store.index.visit(table, from, &mut |key, found| match found {
            Found::Value(value) => visit(key, value),
            Found::Place(place) => match self.uncommitted(place) {
                Some(value) => visit(key, value),
                None => match self.store.fetch(place) {
                    Ok((bytes, start)) => visit(key, &bytes[start..start + place.bytes as usize]),
                    Err(error) => {
                        result = Err(error);
                        ControlFlow::Break(())
                    }
                },
            },
        });
        result
    }

    fn scan_keys(
        &self,
        table: Table,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.store.index.visit(table, from, &mut |key, _| visit(key));
        Ok(())
    }
}

impl Txn for LogTxn<'_> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        if self.record.is_empty() {
            self.record.reserve(RECORD_BYTES);
            format::begin_record(&mut self.record);
        }

        for write in batch.iter() {
            let (table, key, value) = match write {
                Write::Put { table, key, value } => (table, key, Some(value)),
                Write::Delete { table, key } => (table, key, None),
            };
            let write_bytes = format::WRITE_BYTES + key.len() + value.map_or(0, <[u8]>::len);
            if self.record.len() + write_bytes > BYTES_MAX as usize {
                return Err(StoreError::Full);
            }

            let ranges = format::add_write(&mut self.record, table as u8, key, value);
            let place = ranges.value.map(|range| LogPosition {
                segment: self.base.segment,
                offset: self.base.offset + range.start as u32,
                bytes: range.len() as u32,
            });

            let index = &mut self.store.index;
            let replaced = match (place, value) {
                (Some(place), Some(value)) => index.put(table, key, place, value),
                (None, _) | (_, None) => index.delete(table, key),
            };
            self.applied.push(AppliedWrite { table, key: ranges.key, place, replaced });
        }
        Ok(())
    }

    fn commit(mut self) -> Result<(), StoreError> {
        let has_no_writes = self.record.len() <= RECORD_HEADER_BYTES;
        if has_no_writes {
            return Ok(());
        }

        let mut record = std::mem::take(&mut self.record);
        let position = match self.store.append(&mut record) {
            Ok(position) => position,
            Err(error) => {
                // `drop` undoes the writes, and reads their keys from the record.
                self.record = record;
                return Err(error);
            }
        };

        // This empties `applied`, so that `drop` undoes nothing.
        for AppliedWrite { key, place, replaced, .. } in self.applied.drain(..) {
            if let Some(place) = place {
                self.store.segments.row_added(key.len(), place);
            }
            if let Some(replaced) = replaced {
                self.store.segments.row_removed(key.len(), replaced.place);
            }
        }

        self.store.cache.borrow_mut().insert_written(position, record);
        match self.store.options.sync {
            // The record is written, so after a failed sync it may be on disk or not.
            SyncPolicy::Always => self.store.sync().map_err(|_| StoreError::CommitUnknown),
            SyncPolicy::Interval(_) => Ok(()),
        }
    }
}

impl Drop for LogTxn<'_> {
    fn drop(&mut self) {
        for AppliedWrite { table, key, replaced, .. } in self.applied.drain(..).rev() {
            self.store.index.restore(table, &self.record[key], replaced);
        }
    }
}

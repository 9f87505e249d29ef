//! The interface of the local transactional store.
//!
//! - [`ReadTxn`] is what a machine may read: the committed rows with the writes of earlier steps of the same turn.
//! - [`WriteBatch`] contains the writes of one step as plain data.
//! - [`Txn`] and [`Store`] are for the [`Driver`](crate::Driver) only; machines never use them.
//!
//! Two adapters implement them: `io-nats` with LMDB, `io-sim` with a store that can crash.

pub mod encoding;
pub mod memory;

pub use crate::table::Table;

use crate::halt::{Halt, StoreError};
use std::ops::{ControlFlow, Range};

/// Longest key in bytes: the longest escaped id and the parts around it. LMDB allows 1,982 with pages of 4 KiB. Keys are
/// checked where they are built ([`wire::keys`](crate::wire::keys)).
pub const KEY_BYTES_MAX: usize = 1_855;

/// Largest value of a row in bytes: the largest payload and the record around it.
pub const VALUE_BYTES_MAX: usize = 4 << 20;

/// The first byte of a compressed row of [`Table::Saga`]. Such rows rarely change, and are removed in about the order in
/// which they were written. A store can use that to fill its pages.
pub const COMPRESSED: u8 = 1;

/// The key of the row in `meta` that changes whenever erased data is deleted. Then a store on disk rewrites its files.
pub const ERASED_AT: &[u8] = b"erased_at";
/// The key in [`Table::Meta`] of the id of a store.
pub const STORE_ID: &[u8] = b"store_id";

/// Called with the key and value of each row of a scan; `Break` ends the scan.
pub type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// Like [`Visit`], but an error ends the scan too.
pub type TryVisit<'v> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Halt> + 'v;

/// What a machine may read.
pub trait ReadTxn {
    /// The row under exactly this key.
    ///
    /// # Errors
    /// When the store cannot be read; the turn halts.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError>;

    /// Rows in key order from `from` (inclusive) until `visit` breaks or the table ends.
    ///
    /// The scan itself has no limit: `visit` must break.
    ///
    /// # Errors
    /// When the store cannot be read; the turn halts.
    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError>;

    /// Like [`scan`](Self::scan), but only the keys. A store that must read its values from disk should replace it.
    ///
    /// # Errors
    /// As [`scan`](Self::scan).
    fn scan_keys(
        &self,
        table: Table,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StoreError> {
        self.scan(table, from, &mut |key, _| visit(key))
    }

    /// The rows in a range, the last one first, until `visit` breaks. This default copies the whole range, so a store that
    /// answers queries must replace it.
    ///
    /// # Errors
    /// As [`scan`](Self::scan).
    fn scan_backwards(
        &self,
        table: Table,
        range: Range<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        let mut rows = Vec::new();
        self.scan(table, range.start, &mut |key, value| {
            if key >= range.end {
                return ControlFlow::Break(());
            }
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })?;
        let _ = rows.iter().rev().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

/// An open transaction. Reads include the writes that were applied to it.
pub trait Txn: ReadTxn {
    /// Applies a step's writes.
    ///
    /// # Errors
    /// When the store is full or fails. The turn halts, and none of its writes are kept.
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError>;

    /// Commits all applied writes. After `Ok` they survive a power cut.
    ///
    /// # Errors
    /// [`StoreError::CommitUnknown`] when the writes may have been committed. After any other error they were not.
    fn commit(self) -> Result<(), StoreError>;
}

/// A store with one writer at a time.
pub trait Store {
    /// The transaction type. Dropping a transaction without commit discards its writes.
    type Txn<'s>: Txn
    where
        Self: 's;

    /// Opens the write transaction.
    ///
    /// # Errors
    /// When the store cannot be opened for writing.
    fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError>;
}

/// One staged change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Write<'b> {
    /// Inserts or replaces a row.
    Put { table: Table, key: &'b [u8], value: &'b [u8] },
    /// Removes a row if it exists.
    Delete { table: Table, key: &'b [u8] },
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Op {
    table: Table,
    key: Range<usize>,
    value: Option<Range<usize>>,
}

/// The writes of one step, in order. All share one buffer, so that staging a row does not allocate.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteBatch {
    bytes: Vec<u8>,
    ops: Vec<Op>,
}

impl WriteBatch {
    /// Stages an insert or replacement.
    pub fn put(&mut self, table: Table, key: &[u8], value: &[u8]) {
        debug_assert!(!key.is_empty() && key.len() <= KEY_BYTES_MAX, "{table}: key of {} bytes", key.len());
        let key = self.push_bytes(key);
        let value = self.push_bytes(value);
        self.ops.push(Op { table, key, value: Some(value) });
    }

    /// Stages a removal. The row need not exist.
    pub fn delete(&mut self, table: Table, key: &[u8]) {
        let key = self.push_bytes(key);
        self.ops.push(Op { table, key, value: None });
    }

    /// Stages either.
    pub fn push(&mut self, write: Write<'_>) {
        match write {
            Write::Put { table, key, value } => self.put(table, key, value),
            Write::Delete { table, key } => self.delete(table, key),
        }
    }

    /// The writes in the order they were staged.
    pub fn iter(&self) -> impl Iterator<Item = Write<'_>> {
        self.ops.iter().map(|op| {
            let key = &self.bytes[op.key.clone()];
            match &op.value {
                Some(value) => Write::Put { table: op.table, key, value: &self.bytes[value.clone()] },
                None => Write::Delete { table: op.table, key },
            }
        })
    }

    /// Whether nothing was staged.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Removes all writes and keeps the buffers.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ops.clear();
    }

    /// Copies bytes into the shared buffer, and returns their range in it.
    fn push_bytes(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }
}

/// Rows whose key begins with `prefix`, in key order, until `visit` breaks.
///
/// # Errors
/// As [`ReadTxn::scan`].
pub fn scan_prefix(
    txn: &dyn ReadTxn,
    table: Table,
    prefix: &[u8],
    visit: &mut Visit<'_>,
) -> Result<(), StoreError> {
    txn.scan(table, prefix, &mut |key, value| {
        if key.starts_with(prefix) { visit(key, value) } else { ControlFlow::Break(()) }
    })
}

/// Counts the rows whose key begins with `prefix`, up to `max`.
pub fn count_prefix(txn: &dyn ReadTxn, table: Table, prefix: &[u8], max: u64) -> Result<u64, StoreError> {
    let mut count = 0;
    scan_prefix(txn, table, prefix, &mut |_, _| {
        count += 1;
        if count < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(count)
}

/// Rows in key order from `from` until `visit` breaks or fails. The first error is returned.
///
/// # Errors
/// As [`ReadTxn::scan`], and the errors of `visit`.
pub fn try_scan(txn: &dyn ReadTxn, table: Table, from: &[u8], visit: &mut TryVisit<'_>) -> Result<(), Halt> {
    let mut failed = None;
    txn.scan(table, from, &mut |key, row| {
        visit(key, row).unwrap_or_else(|halt| {
            failed = Some(halt);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_gives_back_what_was_staged_in_order() {
        let mut batch = WriteBatch::default();
        batch.put(Table::Meta, b"a", b"1");
        batch.delete(Table::Outbox, b"b");
        batch.put(Table::Meta, b"a", b"");
        let writes: Vec<_> = batch.iter().collect();
        assert_eq!(
            writes,
            [
                Write::Put { table: Table::Meta, key: b"a", value: b"1" },
                Write::Delete { table: Table::Outbox, key: b"b" },
                Write::Put { table: Table::Meta, key: b"a", value: b"" },
            ]
        );
        batch.clear();
        assert!(batch.is_empty());
    }

    #[test]
    fn table_names_are_unique() {
        let names: std::collections::BTreeSet<_> = Table::ALL.iter().map(|table| table.name()).collect();
        assert_eq!(names.len(), Table::ALL.len());
    }
}

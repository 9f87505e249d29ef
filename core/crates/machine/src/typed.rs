//! Typed tables: `get`, `put` and `page` for rows of one type, and iterators over the rows with a prefix.
//!
//! ```text
//! const TIMERS: TypedTable<Timer> = TypedTable::json(Table::TimerDue);
//!
//! for row in TIMERS.rows(txn, prefix) {
//!     let (key, timer) = row?;
//! }
//! ```
//!
//! A row that cannot be decoded is [`Halt::Corrupt`], with the name of its table. Reads do not see the writes of the current step.
//!
//! Limit: an iterator reads at most `CHUNK_ROWS_MAX` rows ahead, or `CHUNK_BYTES_MAX` and one row.

use crate::cx::StoreCx;
use crate::halt::Halt;
use crate::json;
use crate::store::{ReadTxn, Table};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::ops::ControlFlow;
use std::vec;

/// Most loops end early, so the first chunk is small. Each further one is twice as large.
const FIRST_CHUNK_ROWS: usize = 8;
const CHUNK_ROWS_MAX: usize = 256;
const CHUNK_BYTES_MAX: usize = 256 << 10;

/// A table, or a part of one, whose rows are of type `T`.
#[derive(Debug)]
pub struct TypedTable<T> {
    table: Table,
    decoder: Decoder<T>,
    encode: fn(&T) -> Vec<u8>,
}

#[derive(Debug)]
enum Decoder<T> {
    Json(fn(&[u8]) -> serde_json::Result<T>),
    Custom(fn(&[u8]) -> Result<T, Halt>),
}

/// Some rows with their keys, in the order of the keys.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Page<T> {
    pub rows: Vec<(Vec<u8>, T)>,
    /// The key of the first row of the next page.
    pub next: Option<Vec<u8>>,
}

impl<T> Page<T> {
    /// The rows without their keys.
    #[must_use]
    pub fn into_values(self) -> Vec<T> {
        self.rows.into_iter().map(|(_, row)| row).collect()
    }
}

impl<T: Serialize + DeserializeOwned> TypedTable<T> {
    /// A table whose rows are JSON.
    #[must_use]
    pub const fn json(table: Table) -> Self {
        Self { table, decoder: Decoder::Json(|row| json::decode(row)), encode: |row| json::encode(row) }
    }
}

impl<T> TypedTable<T> {
    /// A table whose rows have their own format.
    #[must_use]
    pub const fn new(table: Table, decode: fn(&[u8]) -> Result<T, Halt>, encode: fn(&T) -> Vec<u8>) -> Self {
        Self { table, decoder: Decoder::Custom(decode), encode }
    }

    /// # Errors
    /// When the row is not a `T`.
    pub fn decode(&self, row: &[u8]) -> Result<T, Halt> {
        match self.decoder {
            Decoder::Json(decode) => decode(row).map_err(|error| self.table.corrupt(error)),
            Decoder::Custom(decode) => decode(row),
        }
    }

    /// # Errors
    /// When the row cannot be read.
    pub fn get(&self, txn: &dyn ReadTxn, key: &[u8]) -> Result<Option<T>, Halt> {
        txn.get(self.table, key)?.map(|row| self.decode(row)).transpose()
    }

    pub fn put(&self, key: &[u8], row: &T, cx: &mut StoreCx<'_>) {
        cx.put(self.table, key, &(self.encode)(row));
    }

    /// At most `limit` rows with this prefix, from the key `from` on.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn page(&self, txn: &dyn ReadTxn, prefix: &[u8], from: &[u8], limit: usize) -> Result<Page<T>, Halt> {
        let mut page = Page { rows: Vec::new(), next: None };
        for row in self.table.rows(txn, prefix).starting_at(from) {
            let (key, row) = row?;
            if page.rows.len() == limit {
                page.next = Some(key);
                break;
            }
            page.rows.push((key, self.decode(&row)?));
        }
        Ok(page)
    }

    /// The rows with this prefix, each with its key.
    pub fn rows<'t>(
        &'t self,
        txn: &'t dyn ReadTxn,
        prefix: &[u8],
    ) -> impl Iterator<Item = Result<(Vec<u8>, T), Halt>> + use<'t, T> {
        self.rows_from(txn, prefix, prefix)
    }

    /// The same, from the key `from` on.
    pub fn rows_from<'t>(
        &'t self,
        txn: &'t dyn ReadTxn,
        prefix: &[u8],
        from: &[u8],
    ) -> impl Iterator<Item = Result<(Vec<u8>, T), Halt>> + use<'t, T> {
        let rows = self.table.rows(txn, prefix).starting_at(from);
        rows.map(|row| row.and_then(|(key, row)| Ok((key, self.decode(&row)?))))
    }

    /// Removes the rows with this prefix, and returns them.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn take_all(&self, prefix: &[u8], cx: &mut StoreCx<'_>) -> Result<Vec<T>, Halt> {
        let mut taken = Vec::new();
        for row in self.rows(cx.txn(), prefix) {
            let (key, row) = row?;
            cx.delete(self.table, &key);
            taken.push(row);
        }
        Ok(taken)
    }
}

impl Table {
    /// The error for a row of this table that cannot be read.
    #[must_use]
    pub fn corrupt(self, detail: impl ToString) -> Halt {
        Halt::Corrupt { table: self, detail: detail.to_string() }
    }

    /// The rows with this prefix, as keys and bytes.
    pub fn rows<'t>(self, txn: &'t dyn ReadTxn, prefix: &[u8]) -> Rows<'t> {
        Rows {
            txn,
            table: self,
            prefix: prefix.to_vec(),
            from: Some(prefix.to_vec()),
            chunk: Vec::new().into_iter(),
            chunk_rows: FIRST_CHUNK_ROWS,
        }
    }

    /// At most `limit` keys with this prefix.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn keys(self, txn: &dyn ReadTxn, prefix: &[u8], limit: usize) -> Result<Vec<Vec<u8>>, Halt> {
        let mut keys = Vec::new();
        txn.scan_keys(self, prefix, &mut |key| {
            if keys.len() == limit || !key.starts_with(prefix) {
                return ControlFlow::Break(());
            }
            keys.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        Ok(keys)
    }

    /// The first key from `from` on.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn first_key(self, txn: &dyn ReadTxn, from: &[u8]) -> Result<Option<Vec<u8>>, Halt> {
        let mut first = None;
        txn.scan_keys(self, from, &mut |key| {
            first = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(first)
    }

    /// The last key with this prefix, of those that do not continue with the byte 0xFF.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn last_key(self, txn: &dyn ReadTxn, prefix: &[u8]) -> Result<Option<Vec<u8>>, Halt> {
        let mut last = None;
        txn.scan_backwards(self, prefix..&[prefix, &[u8::MAX]].concat(), &mut |key, _| {
            last = Some(key.to_vec());
            ControlFlow::Break(())
        })?;
        Ok(last)
    }

    /// Whether any key has this prefix.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn has_any(self, txn: &dyn ReadTxn, prefix: &[u8]) -> Result<bool, Halt> {
        Ok(self.first_key(txn, prefix)?.is_some_and(|key| key.starts_with(prefix)))
    }

    /// Deletes at most `limit` rows with this prefix. Returns their number.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn delete_some(self, prefix: &[u8], limit: usize, cx: &mut StoreCx<'_>) -> Result<usize, Halt> {
        let keys = self.keys(cx.txn(), prefix, limit)?;
        keys.iter().for_each(|key| cx.delete(self, key));
        Ok(keys.len())
    }

    /// Deletes the rows with this prefix.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn delete_all(self, prefix: &[u8], cx: &mut StoreCx<'_>) -> Result<(), Halt> {
        self.delete_some(prefix, usize::MAX, cx).map(drop)
    }
}

/// An iterator over the keys and the bytes of rows. It ends after an error.
pub struct Rows<'t> {
    txn: &'t dyn ReadTxn,
    table: Table,
    prefix: Vec<u8>,
    /// Where the next chunk begins. `None` after the last one.
    from: Option<Vec<u8>>,
    chunk: vec::IntoIter<(Vec<u8>, Vec<u8>)>,
    chunk_rows: usize,
}

impl Rows<'_> {
    /// Leaves out the rows before this key.
    #[must_use]
    pub fn starting_at(mut self, key: &[u8]) -> Self {
        if *key > *self.prefix {
            self.from = Some(key.to_vec());
        }
        self
    }

    /// Leaves out the rows up to this key.
    #[must_use]
    pub fn after(self, key: &[u8]) -> Self {
        self.starting_at(&[key, &[0]].concat())
    }

    fn read_chunk(&mut self, from: &[u8]) -> Result<(), Halt> {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        self.txn.scan(self.table, from, &mut |key, row| {
            if !key.starts_with(&self.prefix) {
                return ControlFlow::Break(());
            }
            if chunk.len() == self.chunk_rows || bytes > CHUNK_BYTES_MAX {
                self.from = Some(key.to_vec());
                return ControlFlow::Break(());
            }

            bytes += row.len();
            chunk.push((key.to_vec(), row.to_vec()));
            ControlFlow::Continue(())
        })?;

        self.chunk = chunk.into_iter();
        self.chunk_rows = CHUNK_ROWS_MAX.min(2 * self.chunk_rows);
        Ok(())
    }
}

impl Iterator for Rows<'_> {
    type Item = Result<(Vec<u8>, Vec<u8>), Halt>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.chunk.as_slice().is_empty() {
            let from = self.from.take()?;
            if let Err(halt) = self.read_chunk(&from) {
                return Some(Err(halt));
            }
        }
        self.chunk.next().map(Ok)
    }
}

impl std::fmt::Debug for Rows<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rows").field("table", &self.table).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::WriteBatch;
    use crate::store::memory::MemoryStore;
    use crate::store::{Store, Txn};
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    const NUMBERS: TypedTable<u32> = TypedTable::json(Table::Meta);

    fn store_with(rows: impl Iterator<Item = (Vec<u8>, Vec<u8>)>) -> MemoryStore {
        let mut batch = WriteBatch::default();
        rows.for_each(|(key, row)| batch.put(Table::Meta, &key, &row));

        let mut store = MemoryStore::default();
        let mut txn = store.begin().expect("begins");
        txn.apply(&batch).expect("applies");
        txn.commit().expect("commits");
        store
    }

    proptest! {
        #[test]
        fn pages_and_iterators_have_exactly_the_rows_with_the_prefix(
            rows in prop::collection::btree_map("[a-c]{1,5}", any::<u32>(), 0..120),
            prefix in "[a-c]{0,1}",
            limit in 1..20_usize,
        ) {
            let rows: BTreeMap<Vec<u8>, u32> = rows.into_iter().map(|(key, row)| (key.into_bytes(), row)).collect();
            let store = store_with(rows.iter().map(|(key, row)| (key.clone(), json::encode(row))));
            let prefix = prefix.as_bytes();
            let expected: Vec<_> = rows.into_iter().filter(|(key, _)| key.starts_with(prefix)).collect();

            let mut paged = Vec::new();
            let mut next = Some(Vec::new());
            while let Some(from) = next {
                let page = NUMBERS.page(&store, prefix, &from, limit).expect("reads");
                prop_assert!(page.rows.len() <= limit);
                paged.extend(page.rows);
                next = page.next;
            }

            prop_assert_eq!(&paged, &expected);
            prop_assert_eq!(NUMBERS.rows(&store, prefix).collect::<Result<Vec<_>, _>>(), Ok(expected));
        }
    }

    #[test]
    fn a_damaged_row_names_its_table() {
        let store = store_with([(b"a".to_vec(), b"{".to_vec())].into_iter());
        assert!(matches!(NUMBERS.get(&store, b"a"), Err(Halt::Corrupt { table: Table::Meta, .. })));
    }
}

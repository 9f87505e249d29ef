//! A store in memory for tests of machines. It keeps committed rows, and its operations can be made to fail.

use super::{ReadTxn, Store, Table, Txn, Visit, Write, WriteBatch};
use crate::halt::StoreError;
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::ControlFlow;

/// Rows by table and key.
pub type Rows = BTreeMap<(Table, Vec<u8>), Vec<u8>>;

/// A store in memory. Only committed rows survive a transaction.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MemoryStore {
    /// The committed rows.
    pub rows: Rows,
    /// If set, the next commit returns [`StoreError::CommitUnknown`]; the value says whether its writes are committed.
    pub fail_commit: Option<Committed>,
    /// If set, no transaction can be opened.
    pub fail_begin: Option<StoreError>,
    /// If set, no writes can be applied.
    pub fail_apply: Option<StoreError>,
    /// How many commits were tried.
    pub commits: u64,
}

/// Whether the writes of a commit without a response are committed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Committed {
    Yes,
    No,
}

/// An open transaction.
#[derive(Debug)]
pub struct MemoryTxn<'s> {
    store: &'s mut MemoryStore,
    /// A copy of the committed rows with the writes. It is made at the first write.
    changed: Option<Rows>,
}

impl MemoryTxn<'_> {
    fn rows(&self) -> &Rows {
        self.changed.as_ref().unwrap_or(&self.store.rows)
    }
}

impl MemoryStore {
    /// The committed rows of a table, in key order.
    pub fn table(&self, table: Table) -> impl Iterator<Item = (&[u8], &[u8])> {
        let rows =
            self.rows.range((table, Vec::new())..).take_while(move |((row_table, _), _)| *row_table == table);
        rows.map(|((_, key), value)| (key.as_slice(), value.as_slice()))
    }

    /// Whether the committed rows are exactly these.
    #[must_use]
    pub fn has_rows(&self, rows: &Rows) -> bool {
        self.rows == *rows
    }

    /// A hash of the committed rows.
    #[must_use]
    pub fn hash_of_rows(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.rows.hash(&mut hasher);
        hasher.finish()
    }

    /// The committed row under this key.
    #[must_use]
    pub fn row(&self, table: Table, key: &[u8]) -> Option<&[u8]> {
        self.rows.get(&(table, key.to_vec())).map(Vec::as_slice)
    }
}

fn scan(rows: &Rows, table: Table, from: &[u8], visit: &mut Visit<'_>) {
    for ((_, key), value) in
        rows.range((table, from.to_vec())..).take_while(|((row_table, _), _)| *row_table == table)
    {
        if visit(key, value) == ControlFlow::Break(()) {
            break;
        }
    }
}

/// Reads the committed rows, as a query does.
impl ReadTxn for MemoryStore {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        Ok(self.row(table, key))
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(&self.rows, table, from, visit);
        Ok(())
    }
}

impl ReadTxn for MemoryTxn<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        Ok(self.rows().get(&(table, key.to_vec())).map(Vec::as_slice))
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(self.rows(), table, from, visit);
        Ok(())
    }
}

impl Txn for MemoryTxn<'_> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        if let Some(error) = self.store.fail_apply {
            return Err(error);
        }

        let rows = self.changed.get_or_insert_with(|| self.store.rows.clone());
        for write in batch.iter() {
            match write {
                Write::Put { table, key, value } => {
                    rows.insert((table, key.to_vec()), value.to_vec());
                }
                Write::Delete { table, key } => {
                    rows.remove(&(table, key.to_vec()));
                }
            }
        }
        Ok(())
    }

    fn commit(self) -> Result<(), StoreError> {
        self.store.commits += 1;
        let failure = self.store.fail_commit.take();

        if let Some(rows) = self.changed.filter(|_| failure != Some(Committed::No)) {
            self.store.rows = rows;
        }
        if failure.is_some() { Err(StoreError::CommitUnknown) } else { Ok(()) }
    }
}

impl Store for MemoryStore {
    type Txn<'s> = MemoryTxn<'s>;

    fn begin(&mut self) -> Result<MemoryTxn<'_>, StoreError> {
        if let Some(error) = self.fail_begin {
            return Err(error);
        }
        Ok(MemoryTxn { store: self, changed: None })
    }
}

/// Every row of a table, in order.
///
/// # Panics
/// When the table cannot be read.
#[must_use]
pub fn rows(txn: &dyn ReadTxn, table: Table) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut out = Vec::new();
    txn.scan(table, b"", &mut |key, row| {
        out.push((key.to_vec(), row.to_vec()));
        ControlFlow::Continue(())
    })
    .expect("reads");
    out
}

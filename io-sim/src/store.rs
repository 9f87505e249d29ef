//! A simulated store that fails and crashes on request, at the points where a real one can.
//!
//! ```text
//!  begin ─ apply ─ … ─ commit
//!            │            ├ fails: nothing is stored
//!            └ full       └ unknown: stored, or not
//! ```
//!
//! Rows survive a crash of the process, an open transaction does not. The changes of every commit are collected until
//! [`SimStore::take_changes`], so that oracles see every write of every turn.

use cloudlysis_core::store::Visit;
use cloudlysis_core::{ReadTxn, Store, StoreError, Table, Txn, Write, WriteBatch};
use std::collections::{BTreeMap, btree_map};
use std::fmt;
use std::ops::Bound;

type Rows = ByTable<Vec<u8>>;
/// `None` deletes a row.
type Changes = ByTable<Option<Vec<u8>>>;

/// Values by table and key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct ByTable<V>(BTreeMap<Table, BTreeMap<Vec<u8>, V>>);

impl<V> ByTable<V> {
    fn get(&self, table: Table, key: &[u8]) -> Option<&V> {
        self.0.get(&table)?.get(key)
    }

    fn table(&mut self, table: Table) -> &mut BTreeMap<Vec<u8>, V> {
        self.0.entry(table).or_default()
    }

    /// The entries of a table, from this key on.
    fn starting_at(&self, table: Table, key: &[u8]) -> btree_map::Range<'_, Vec<u8>, V> {
        let range = (Bound::Included(key), Bound::Unbounded);
        self.0.get(&table).map(|entries| entries.range::<[u8], _>(range)).unwrap_or_default()
    }
}

/// The result of the next commit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CommitFate {
    /// It fails, and nothing is stored.
    Fails(StoreError),
    /// It is interrupted, and the caller does not know whether the changes were stored.
    Unknown {
        /// Whether they were stored.
        landed: bool,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Change {
    pub table: Table,
    pub key: Vec<u8>,
    pub before: Option<Vec<u8>>,
    pub after: Option<Vec<u8>>,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { table, key, after, .. } = self;
        let key = String::from_utf8_lossy(key).escape_debug().to_string();
        match after {
            Some(after) => write!(f, "{table} {key} = {}", String::from_utf8_lossy(after).escape_debug()),
            None => write!(f, "{table} {key} removed"),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct SimStore {
    rows: Rows,
    fate: Option<CommitFate>,
    changes: Vec<Change>,
    commits: u64,
}

impl SimStore {
    /// Sets the result of the next commit.
    pub const fn set_next_commit(&mut self, fate: CommitFate) {
        self.fate = Some(fate);
    }

    /// Removes the result that was set; `false` if it was already used.
    pub const fn clear_next_commit(&mut self) -> bool {
        self.fate.take().is_some()
    }

    /// Number of commits that were stored.
    #[must_use]
    pub const fn commits(&self) -> u64 {
        self.commits
    }

    /// The changes that were stored since the last call.
    pub fn take_changes(&mut self) -> Vec<Change> {
        std::mem::take(&mut self.changes)
    }

    #[must_use]
    pub fn committed(&self) -> Committed<'_> {
        Committed { rows: &self.rows }
    }

    /// Stores the changes of a commit, and collects those that really change a row.
    fn store_changes(&mut self, changes: Changes) {
        self.commits += 1;
        for (table, changes) in changes.0 {
            let rows = self.rows.table(table);
            for (key, after) in changes {
                let before = match (&after, rows.get_mut(&key)) {
                    (Some(value), Some(row)) => Some(std::mem::replace(row, value.clone())),
                    (Some(value), None) => rows.insert(key.clone(), value.clone()),
                    (None, _) => rows.remove(&key),
                };
                if before != after {
                    self.changes.push(Change { table, key, before, after });
                }
            }
        }
    }
}

/// The committed rows, for reading.
#[derive(Clone, Copy, Debug)]
pub struct Committed<'s> {
    rows: &'s Rows,
}

impl<'s> Committed<'s> {
    /// The keys and rows of a table, in key order.
    pub fn table(self, table: Table) -> impl Iterator<Item = (&'s [u8], &'s [u8])> {
        self.with_prefix(table, b"")
    }

    /// The same, for the keys with this prefix.
    pub fn with_prefix(self, table: Table, prefix: &[u8]) -> impl Iterator<Item = (&'s [u8], &'s [u8])> {
        let rows = self.rows.starting_at(table, prefix).take_while(move |(key, _)| key.starts_with(prefix));
        rows.map(|(key, row)| (key.as_slice(), row.as_slice()))
    }
}

impl ReadTxn for Committed<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        Ok(self.rows.get(table, key).map(Vec::as_slice))
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        for (key, value) in self.rows.starting_at(table, from) {
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

#[derive(Debug)]
pub struct SimTxn<'s> {
    store: &'s mut SimStore,
    changes: Changes,
}

impl ReadTxn for SimTxn<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        match self.changes.get(table, key) {
            Some(changed) => Ok(changed.as_deref()),
            None => Ok(self.store.rows.get(table, key).map(Vec::as_slice)),
        }
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let mut rows = self.store.rows.starting_at(table, from).peekable();
        let mut changes = self.changes.starting_at(table, from).peekable();

        // Merges both in the order of keys. A change replaces the row with the same key.
        loop {
            let (key, value) = match (rows.peek(), changes.peek()) {
                (None, None) => return Ok(()),
                (Some((row, _)), Some((changed, _))) if row < changed => {
                    let Some((key, value)) = rows.next() else { return Ok(()) };
                    (key, Some(value))
                }
                (Some(_), None) => {
                    let Some((key, value)) = rows.next() else { return Ok(()) };
                    (key, Some(value))
                }
                (row, Some((changed, _))) => {
                    if row.is_some_and(|(row, _)| row == changed) {
                        rows.next();
                    }
                    let Some((key, value)) = changes.next() else { return Ok(()) };
                    (key, value.as_ref())
                }
            };

            // A change without a value has deleted its row.
            if let Some(value) = value
                && visit(key, value).is_break()
            {
                return Ok(());
            }
        }
    }
}

impl Txn for SimTxn<'_> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        for write in batch.iter() {
            match write {
                Write::Put { table, key, value } => {
                    self.changes.table(table).insert(key.to_vec(), Some(value.to_vec()));
                }
                Write::Delete { table, key } => {
                    self.changes.table(table).insert(key.to_vec(), None);
                }
            }
        }
        Ok(())
    }

    fn commit(self) -> Result<(), StoreError> {
        // A fate is a failure that the simulator has set for this one commit.
        match self.store.fate.take() {
            None => {
                self.store.store_changes(self.changes);
                Ok(())
            }
            Some(CommitFate::Fails(error)) => Err(error),
            Some(CommitFate::Unknown { landed }) => {
                if landed {
                    self.store.store_changes(self.changes);
                }
                Err(StoreError::CommitUnknown)
            }
        }
    }
}

impl Store for SimStore {
    type Txn<'s> = SimTxn<'s>;

    fn begin(&mut self) -> Result<SimTxn<'_>, StoreError> {
        Ok(SimTxn { store: self, changes: Changes::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::ControlFlow;

    fn write(store: &mut SimStore, key: &[u8], value: Option<&[u8]>) -> Result<(), StoreError> {
        let mut batch = WriteBatch::default();
        match value {
            Some(value) => batch.put(Table::View, key, value),
            None => batch.delete(Table::View, key),
        }
        let mut txn = store.begin()?;
        txn.apply(&batch)?;
        txn.commit()
    }

    #[test]
    fn an_open_transaction_merges_its_changes_into_scans() {
        let mut store = SimStore::default();
        for key in [b"a", b"c", b"e"] {
            write(&mut store, key, Some(b"old")).expect("lands");
        }
        let mut txn = store.begin().expect("begins");
        let mut batch = WriteBatch::default();
        batch.put(Table::View, b"b", b"new");
        batch.put(Table::View, b"c", b"new");
        batch.delete(Table::View, b"e");
        batch.put(Table::Saga, b"z", b"elsewhere");
        txn.apply(&batch).expect("applied");
        let mut seen = Vec::new();
        txn.scan(Table::View, b"", &mut |key, value| {
            seen.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })
        .expect("scanned");
        let row = |key: &[u8], value: &[u8]| (key.to_vec(), value.to_vec());
        assert_eq!(seen, [row(b"a", b"old"), row(b"b", b"new"), row(b"c", b"new")]);
        drop(txn);
        assert_eq!(store.committed().get(Table::View, b"b"), Ok(None));
    }

    #[test]
    fn the_chosen_result_decides_what_is_stored_and_which_error_is_returned() {
        let mut store = SimStore::default();
        for (fate, landed, error) in [
            (CommitFate::Fails(StoreError::Full), false, StoreError::Full),
            (CommitFate::Unknown { landed: false }, false, StoreError::CommitUnknown),
            (CommitFate::Unknown { landed: true }, true, StoreError::CommitUnknown),
        ] {
            store.set_next_commit(fate);
            assert_eq!(write(&mut store, b"k", Some(b"v")), Err(error));
            assert_eq!(store.committed().get(Table::View, b"k").expect("read").is_some(), landed);
        }
        assert_eq!(write(&mut store, b"k", None), Ok(()), "a fate decides one commit");
        let changes = store.take_changes();
        assert_eq!(changes.len(), 2);
        assert_eq!(changes[1].before.as_deref(), Some(&b"v"[..]));
    }
}

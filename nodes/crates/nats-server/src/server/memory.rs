//! A store in memory, for a JetStream with only memory streams and for a server without JetStream.
//!
//! A transaction changes the rows directly, and records their previous values. If it is not committed, it restores
//! them.

use cloudlysis_machine::StoreError;
use cloudlysis_machine::store::{ReadTxn, Store, Table, Txn, Visit, Write, WriteBatch};
use std::collections::BTreeMap;
use std::ops::ControlFlow;

type Key = (Table, Vec<u8>);

#[derive(Debug, Default)]
pub(super) struct MemoryStore {
    rows: BTreeMap<Key, Vec<u8>>,
}

pub(super) struct MemoryTxn<'s> {
    rows: &'s mut BTreeMap<Key, Vec<u8>>,
    /// The previous value of each written row, in the order of the writes.
    replaced: Vec<(Key, Option<Vec<u8>>)>,
}

impl Store for MemoryStore {
    type Txn<'s> = MemoryTxn<'s>;

    fn begin(&mut self) -> Result<MemoryTxn<'_>, StoreError> {
        Ok(MemoryTxn { rows: &mut self.rows, replaced: Vec::new() })
    }
}

impl ReadTxn for MemoryTxn<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        Ok(self.rows.get(&(table, key.to_vec())).map(Vec::as_slice))
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        let rows =
            self.rows.range((table, from.to_vec())..).take_while(|((row_table, _), _)| *row_table == table);
        for ((_, key), value) in rows {
            if visit(key, value) == ControlFlow::Break(()) {
                break;
            }
        }
        Ok(())
    }
}

impl Txn for MemoryTxn<'_> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        for write in batch.iter() {
            let (key, previous) = match write {
                Write::Put { table, key, value } => {
                    let key = (table, key.to_vec());
                    let previous = self.rows.insert(key.clone(), value.to_vec());
                    (key, previous)
                }
                Write::Delete { table, key } => {
                    let key = (table, key.to_vec());
                    let previous = self.rows.remove(&key);
                    (key, previous)
                }
            };
            self.replaced.push((key, previous));
        }
        Ok(())
    }

    fn commit(mut self) -> Result<(), StoreError> {
        self.replaced.clear();
        Ok(())
    }
}

impl Drop for MemoryTxn<'_> {
    fn drop(&mut self) {
        for (key, previous) in self.replaced.drain(..).rev() {
            match previous {
                Some(value) => self.rows.insert(key, value),
                None => self.rows.remove(&key),
            };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uncommitted_writes_are_undone() {
        let table = Table::ALL[0];
        let mut store = MemoryStore::default();
        let write = |store: &mut MemoryStore, value: &[u8], commit: bool| {
            let mut batch = WriteBatch::default();
            batch.put(table, b"a", value);
            batch.put(table, b"b", value);
            batch.delete(table, b"b");
            let mut txn = store.begin().expect("a transaction");
            txn.apply(&batch).expect("applied");
            assert_eq!(txn.get(table, b"a"), Ok(Some(value)));
            if commit {
                txn.commit().expect("committed");
            }
        };
        write(&mut store, b"1", true);
        write(&mut store, b"2", false);
        let txn = store.begin().expect("a transaction");
        assert_eq!((txn.get(table, b"a"), txn.get(table, b"b")), (Ok(Some(&b"1"[..])), Ok(None)));
    }
}

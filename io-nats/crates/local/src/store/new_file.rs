//! The new file of a [rewrite](super::rewrite): a fuzzy copy, which is made exact by copying the changed keys again.
//!
//! ```text
//! step   take the keys that were changed ─► snapshot ─► copy those behind the cursor again ─► append the next rows ─► commit
//! ```
//!
//! Each step has a short snapshot of its own, so the writer can reuse its pages. When the cursor is at the end, and the writer
//! pauses, one more step makes both files equal.
//!
//! Limit: a step appends about [`STEP_BYTES`], because the changes of a transaction are in memory.

use super::tracked::ChangedKeys;
use super::{MapSize, Shared, TABLES, open_shared};
use heed::{Error, PutFlags, RoTxn, RwTxn};
use std::io;
use std::ops::Bound;
use std::path::Path;
use std::sync::mpsc::{Receiver, TryRecvError};
use std::sync::{Arc, PoisonError};

const STEP_BYTES: usize = if cfg!(test) { 4 << 10 } else { 8 << 20 };
/// With so few changed keys, the writer can do the last step itself.
const LAST_STEP_KEYS: usize = 1_000;
/// The steps that the copy takes to get there. A writer may change more keys in each one.
const CATCH_UP_STEPS_MAX: usize = 8;

/// The rows before it were copied.
#[derive(Debug, Default)]
struct Cursor {
    /// [`TABLES`] at the end.
    database: usize,
    last_key: Option<Vec<u8>>,
}

impl Cursor {
    fn has_passed(&self, database: usize, key: &[u8]) -> bool {
        (database, Some(key)) <= (self.database, self.last_key.as_deref())
    }
}

#[derive(Debug)]
pub(super) struct NewFile {
    new: Arc<Shared>,
    cursor: Cursor,
    changes: Receiver<ChangedKeys>,
    /// The bytes that must stay free on the disk.
    reserve_bytes: u64,
}

fn refusal(kind: io::ErrorKind, reason: &str) -> Error {
    Error::Io(io::Error::new(kind, reason))
}

impl NewFile {
    /// Creates an empty store in `directory`. `changes` gets the keys of every later commit of `old`.
    pub(super) fn create(
        old: &Shared,
        directory: &Path,
        changes: Receiver<ChangedKeys>,
        reserve_bytes: u64,
    ) -> Result<Self, Error> {
        // The unnamed database of LMDB has one entry for each table. The rows of unknown tables would be lost.
        if old.env.unnamed_database_stat().entries > TABLES {
            return Err(refusal(io::ErrorKind::Unsupported, "it has tables that this release does not know"));
        }

        let map = MapSize { initial_bytes: old.env.info().map_size, max_bytes: usize::MAX };
        let (new, _) = open_shared(directory, map, &Arc::default())?;

        // A new store has an id of its own.
        let mut txn = new.env.write_txn()?;
        new.tables.iter().try_for_each(|table| table.clear(&mut txn))?;
        txn.commit()?;
        Ok(Self { new, cursor: Cursor::default(), changes, reserve_bytes })
    }

    /// Copies all rows, and most changes that happen meanwhile.
    pub(super) fn fill(&mut self, old: &Shared) -> Result<(), Error> {
        while self.cursor.database < TABLES {
            self.check_disk(old)?;
            self.step(old)?;
        }

        for _ in 0..CATCH_UP_STEPS_MAX {
            if self.step(old)? <= LAST_STEP_KEYS {
                break;
            }
        }
        Ok(())
    }

    /// Makes the filled file equal to the old one. The old one must not be written meanwhile.
    pub(super) fn catch_up(&mut self, old: &Shared) -> Result<(), Error> {
        self.step(old)?;

        let [old_txn, new_txn] = [old.env.read_txn()?, self.new.env.read_txn()?];
        for (old_table, new_table) in old.tables.iter().zip(&self.new.tables) {
            if old_table.len(&old_txn)? != new_table.len(&new_txn)? {
                return Err(refusal(io::ErrorKind::InvalidData, "the copy has another number of rows"));
            }
        }
        Ok(())
    }

    /// A copy that fills the disk would stop the writer.
    fn check_disk(&self, old: &Shared) -> Result<(), Error> {
        let disk = rustix::fs::statvfs(self.new.env.path()).map_err(io::Error::from)?;
        let missing_bytes = old.used_bytes()?.saturating_sub(self.new.file_bytes()) as u64;

        if disk.f_bavail * disk.f_frsize < missing_bytes + self.reserve_bytes {
            return Err(refusal(io::ErrorKind::StorageFull, "the disk has no room for a copy of its rows"));
        }
        Ok(())
    }

    /// Returns the number of changed keys.
    fn step(&mut self, old: &Shared) -> Result<usize, Error> {
        // Before the snapshot, so that it has their commits.
        let changed = self.changed_keys()?;
        self.new.grow_if_nearly_full();

        let _growing = old.growing.read().unwrap_or_else(PoisonError::into_inner);
        let snapshot = old.env.read_txn()?;
        let new = Arc::clone(&self.new);
        let mut txn = new.env.write_txn()?;

        for (database, key) in &changed {
            match old.tables[*database].get(&snapshot, key)? {
                Some(value) => new.tables[*database].put(&mut txn, key, value)?,
                None => _ = new.tables[*database].delete(&mut txn, key)?,
            }
        }
        self.append_rows(old, &snapshot, &mut txn)?;

        drop(snapshot);
        txn.commit()?;
        Ok(changed.len())
    }

    /// The keys that the cursor has passed, and that were changed since the last step.
    fn changed_keys(&self) -> Result<ChangedKeys, Error> {
        let mut changed = ChangedKeys::new();
        loop {
            match self.changes.try_recv() {
                Ok(keys) => changed.extend(keys),
                Err(TryRecvError::Empty) => break,
                Err(TryRecvError::Disconnected) => {
                    return Err(refusal(io::ErrorKind::Interrupted, "the store was closed"));
                }
            }
        }

        changed.retain(|(database, key)| self.cursor.has_passed(*database, key));
        changed.sort_unstable();
        changed.dedup();
        Ok(changed)
    }

    fn append_rows(&mut self, old: &Shared, snapshot: &RoTxn<'_>, txn: &mut RwTxn<'_>) -> Result<(), Error> {
        let mut bytes = 0;
        while self.cursor.database < TABLES {
            let Cursor { database, last_key } = &mut self.cursor;
            let after = last_key.take();
            let range = (after.as_deref().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);

            for row in old.tables[*database].range(snapshot, &range)? {
                let (key, value) = row?;
                self.new.tables[*database].put_with_flags(txn, PutFlags::APPEND, key, value)?;

                bytes += key.len() + value.len();
                if bytes >= STEP_BYTES {
                    *last_key = Some(key.to_vec());
                    return Ok(());
                }
            }
            *database += 1;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{Commits, HeedStore};
    use cloudlysis_machine::store::COMPRESSED;
    use cloudlysis_machine::{Store, Table, Txn, WriteBatch};
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    /// A table, a key, and the first byte of the value unless the row is deleted.
    type Change = (Table, u8, Option<u8>);

    fn changes() -> impl Strategy<Value = Vec<Change>> {
        let tables = select(vec![Table::Saga, Table::Effect, Table::View]);
        vec((tables, 0..80_u8, select(vec![None, Some(b'{'), Some(COMPRESSED), Some(COMPRESSED)])), 1..120)
    }

    fn commit(store: &mut HeedStore, changes: &[Change], turn: u8) {
        let mut batch = WriteBatch::default();
        for (table, key, first) in changes {
            match first {
                Some(first) => batch.put(*table, &[*key], &[&[*first][..], &[turn; 150]].concat()),
                None => batch.delete(*table, &[*key]),
            }
        }

        let mut writer = store.writer(Commits::Each);
        let mut txn = writer.begin().expect("begins");
        txn.apply(&batch).and_then(|()| txn.commit()).expect("committed");
    }

    fn rows(shared: &Shared) -> Vec<(usize, Vec<u8>, Vec<u8>)> {
        let txn = shared.env.read_txn().expect("begins");
        let mut rows = Vec::new();
        for (database, table) in shared.tables.iter().enumerate() {
            for row in table.iter(&txn).expect("read") {
                let (key, value) = row.expect("read");
                rows.push((database, key.to_vec(), value.to_vec()));
            }
        }
        rows
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]
        #[test]
        fn the_new_file_equals_the_old_one_whatever_is_written_between_its_steps(
            before in changes(),
            meanwhile in vec(changes(), 1..8),
            last in changes(),
        ) {
            let [old, new] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
            let mut store = HeedStore::open(old.path(), MapSize::default()).expect("opens");
            commit(&mut store, &before, 0);

            let (sender, receiver) = std::sync::mpsc::channel();
            store.opened().track_changes(Some(sender));
            let mut file = NewFile::create(store.opened(), new.path(), receiver, 0).expect("created");
            for (turn, changes) in (1..).zip(meanwhile) {
                file.step(store.opened()).expect("copied");
                commit(&mut store, &changes, turn);
            }
            file.fill(store.opened()).expect("filled");
            commit(&mut store, &last, 9);

            file.catch_up(store.opened()).expect("has caught up");
            prop_assert!(rows(&file.new) == rows(store.opened()));
        }
    }

    #[test]
    fn a_copy_does_not_fill_the_disk() {
        let [old, new] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let store = HeedStore::open(old.path(), MapSize::default()).expect("opens");
        let (_sender, receiver) = std::sync::mpsc::channel();

        let mut file = NewFile::create(store.opened(), new.path(), receiver, u64::MAX / 2).expect("created");
        let error = file.fill(store.opened()).expect_err("refused");
        assert!(error.to_string().contains("no room"), "{error}");
    }
}

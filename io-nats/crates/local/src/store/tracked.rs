//! The write transaction of LMDB. It notes the keys that it changes while a [rewrite](super::rewrite) copies the file.
//!
//! Every write passes through it, because it does not lend its transaction for writing. So the copy misses none.

use super::Tables;
use heed::{Error, PutFlags, RwTxn};
use std::ops::Deref;
use std::sync::mpsc::Sender;

/// The keys that one transaction has changed, each with the index of its database in [`Tables`].
pub(super) type ChangedKeys = Vec<(usize, Vec<u8>)>;

pub(super) struct TrackedTxn<'s> {
    txn: RwTxn<'s>,
    tables: &'s Tables,
    changed: ChangedKeys,
    rewrite: Option<Sender<ChangedKeys>>,
}

impl<'s> Deref for TrackedTxn<'s> {
    type Target = RwTxn<'s>;

    fn deref(&self) -> &Self::Target {
        &self.txn
    }
}

impl<'s> TrackedTxn<'s> {
    pub(super) const fn new(
        txn: RwTxn<'s>,
        tables: &'s Tables,
        rewrite: Option<Sender<ChangedKeys>>,
    ) -> Self {
        Self { txn, tables, changed: Vec::new(), rewrite }
    }

    fn note(&mut self, database: usize, key: &[u8]) {
        if self.rewrite.is_some() {
            self.changed.push((database, key.to_vec()));
        }
    }

    pub(super) fn put(&mut self, database: usize, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.note(database, key);
        self.tables[database].put(&mut self.txn, key, value)
    }

    pub(super) fn put_if_absent(&mut self, database: usize, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.note(database, key);
        self.tables[database].get_or_put(&mut self.txn, key, value).map(drop)
    }

    /// Adds a row behind all others. That fills the pages.
    pub(super) fn append(&mut self, database: usize, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.note(database, key);
        self.tables[database].put_with_flags(&mut self.txn, PutFlags::APPEND, key, value)
    }

    /// Returns whether there was such a row.
    pub(super) fn delete(&mut self, database: usize, key: &[u8]) -> Result<bool, Error> {
        self.note(database, key);
        self.tables[database].delete(&mut self.txn, key)
    }

    pub(super) fn clear(&mut self, database: usize) -> Result<(), Error> {
        if self.rewrite.is_some() {
            for row in self.tables[database].iter(&self.txn)? {
                self.changed.push((database, row?.0.to_vec()));
            }
        }
        self.tables[database].clear(&mut self.txn)
    }

    /// The rewrite gets the keys after the commit, so it finds their new values. It also gets them if the outcome is unknown.
    pub(super) fn commit(self) -> Result<(), Error> {
        let result = self.txn.commit();
        if let Some(rewrite) = self.rewrite {
            // An error means that the rewrite has failed.
            drop(rewrite.send(self.changed));
        }
        result
    }
}

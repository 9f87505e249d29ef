//! Keeps the result of work on a store back until the journal has its writes.
//!
//! ```text
//! work on a Recording ─► Unconfirmed<R> ─► the owner appends the writes ─► Confirmation ─► R
//! ```
//!
//! Writes reach the journal only through [`Unconfirmed::run`], and only an [`Owner`] creates a confirmation for them.
//!
//! - INV-JRN-1: no output leaves before its turn is in the journal.

use crate::owner::{Confirmation, Owner};
use cloudlysis_machine::store::{Visit, encoding};
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table, Txn, WriteBatch};

/// A result that must not be used yet.
#[must_use = "a result must be confirmed"]
#[derive(Debug)]
pub struct Unconfirmed<R> {
    result: R,
    /// Counts the runs of an owner. It is 0 with a local journal.
    number: u64,
}

impl<R> Unconfirmed<R> {
    /// Runs `work`, and gives its writes to the owner. Without an owner, the store has a local journal.
    ///
    /// # Errors
    /// The error of `work`. None of its writes reach the journal, so the store cannot be saved if there were any.
    pub fn run<S: Store, E>(
        owner: Option<&mut Owner>,
        store: &mut S,
        work: impl FnOnce(&mut Recording<'_, S>) -> Result<R, E>,
    ) -> Result<Self, E> {
        let mut recording = Recording { store, writes: owner.is_some().then(Vec::new) };
        let result = work(&mut recording);
        let Some((owner, writes)) = owner.zip(recording.writes) else {
            return result.map(|result| Self { result, number: 0 });
        };

        match result {
            Ok(result) => Ok(Self { result, number: owner.add_turn(writes) }),
            Err(error) => {
                owner.discard_turn(&writes);
                Err(error)
            }
        }
    }

    /// # Panics
    /// If the confirmation is older than the run.
    pub fn confirm(self, confirmation: Confirmation) -> R {
        assert!(confirmation.0 >= self.number, "INV-JRN-1: the turn is not confirmed");
        self.result
    }
}

/// A store that also encodes its writes for the journal.
#[derive(Debug)]
pub struct Recording<'s, S> {
    store: &'s mut S,
    writes: Option<Vec<u8>>,
}

#[derive(Debug)]
pub struct RecordingTxn<'s, T> {
    txn: T,
    writes: Option<&'s mut Vec<u8>>,
}

impl<S: Store> Store for Recording<'_, S> {
    type Txn<'t>
        = RecordingTxn<'t, S::Txn<'t>>
    where
        Self: 't;

    fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError> {
        Ok(RecordingTxn { txn: self.store.begin()?, writes: self.writes.as_mut() })
    }
}

impl<T: ReadTxn> ReadTxn for RecordingTxn<'_, T> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.txn.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.txn.scan(table, from, visit)
    }
}

impl<T: Txn> Txn for RecordingTxn<'_, T> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        if let Some(writes) = &mut self.writes {
            batch.iter().for_each(|write| encoding::push(writes, write));
        }
        self.txn.apply(batch)
    }

    fn commit(self) -> Result<(), StoreError> {
        self.txn.commit()
    }
}

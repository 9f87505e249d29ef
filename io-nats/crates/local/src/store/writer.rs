//! A store writer with a journal: each turn is first durable in the journal, and later many turns are committed to LMDB
//! together.
//!
//! ```text
//!          ┌── turn: apply to the open transaction ─► append to the journal, sync ─► release the outputs
//!  open ◄──┤
//!          └── checkpoint: increment the epoch ─► commit LMDB, sync ─► restart the journal ─► readers see the rows
//! ```
//!
//! A commit of LMDB writes all changed pages at different places, and syncs twice. A journal record is one sequential write
//! and one sync. The LMDB transaction stays open over many turns: the turns read from it, and a row that changes several
//! times is written only once.
//!
//! - After a turn, its journal record is durable. After a checkpoint, LMDB is durable, and its epoch says that it contains
//!   the records of the journal.
//! - Dropping a turn also drops the open transaction. The next turn starts from LMDB and the journal, as after a crash. The
//!   same happens if it is unknown whether a record is durable. In that case the next turn first commits LMDB, because the
//!   journal is not trusted after a write error.
//! - The journal has at most [`BYTES_MAX`] bytes. A turn that does not fit is committed as a checkpoint. So is one that
//!   exceeds [`EVICTED_MAX`].
//!
//! Not here: when other checkpoints happen. The caller that runs the turns decides.

use super::journal::{self, BYTES_MAX, Position};
use super::rewrite::{self, Rewriter};
use super::{HeedStore, RowsTxn, Shared, commit, get, scan, store_error};
use cloudlysis_machine::store::{Visit, encoding};
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table, Txn, Write, WriteBatch};
use std::io;
use std::sync::RwLockReadGuard;
use std::sync::atomic::Ordering;
use std::time::Instant;

const EPOCH: &[u8] = b"journal_epoch";
/// The deleted rows of aggregates between two checkpoints. Each takes few bytes of the journal, but can change another page.
/// LMDB keeps changed pages in memory until the commit, and never returns that memory.
pub(super) const EVICTED_MAX: usize = 1_024;

/// How turns become durable.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Commits {
    /// Each turn is a commit of LMDB, so that readers never wait.
    Each,
    /// Each turn is a record of the journal, unless a [query](super::Snapshots::read_for_query) came before it.
    Journaled,
    /// Turns stay in the open transaction until the caller requests a checkpoint. The caller has a journal of its own.
    /// If such turns are dropped, the writer refuses all further work.
    Deferred,
}

/// The LMDB transaction that several turns share.
pub(super) struct Open<'s> {
    rows: RowsTxn<'s>,
    _growing: RwLockReadGuard<'s, ()>,
    pub(super) position: Position,
    /// See [`EVICTED_MAX`].
    evicted: usize,
}

/// The only writer of a store. See the module documentation.
#[expect(missing_debug_implementations, reason = "LMDB transactions do not implement it")]
pub struct Writer<'s> {
    shared: &'s Shared,
    pub(super) journal: &'s mut journal::Journal,
    rewriter: &'s Rewriter,
    commits: Commits,
    pub(super) open: Option<Open<'s>>,
    pub(super) record: Vec<u8>,
    /// The first position of the new epoch, after a commit of LMDB that contains the whole journal.
    begins_at: Option<Position>,
    /// Whether the last record may or may not be durable.
    is_uncertain: bool,
    /// Whether there are turns that only the open transaction has.
    has_deferred_turns: bool,
    /// When the last record was appended, or the writer was created.
    appended_at: Instant,
}

impl HeedStore {
    pub fn writer(&mut self, commits: Commits) -> Writer<'_> {
        let Self { shared, journal, rewriter, .. } = self;
        let shared = shared.as_ref().expect("after a failed reopening the store is not used");
        let record = Vec::new();
        let appended_at = Instant::now();
        Writer {
            shared,
            journal,
            rewriter,
            commits,
            open: None,
            record,
            begins_at: None,
            is_uncertain: false,
            has_deferred_turns: false,
            appended_at,
        }
    }
}

impl<'s> Writer<'s> {
    /// Whether the journal has turns that are not in LMDB.
    #[must_use]
    pub fn has_journaled_turns(&self) -> bool {
        self.has_deferred_turns || self.open.as_ref().is_some_and(|open| open.position.number > 1)
    }

    /// The time of the last turn, if the journal has turns that are not in LMDB.
    #[must_use]
    pub fn journaled_at(&self) -> Option<Instant> {
        self.has_journaled_turns().then_some(self.appended_at)
    }

    #[must_use]
    pub fn has_waiting_reader(&self) -> bool {
        self.shared.totals.visible.is_requested()
    }

    /// Waits until a reader waits for a checkpoint. It may also return shortly after a checkpoint.
    pub async fn reader_waits(&self) {
        self.shared.totals.visible.requested().await;
    }

    /// Commits the turns of the journal to LMDB.
    ///
    /// # Errors
    /// If the store fails. Nothing is lost, because the journal still has the turns.
    pub fn checkpoint(&mut self) -> Result<(), StoreError> {
        self.ensure_open()?;
        if self.has_journaled_turns() {
            return self.commit_open();
        }

        // LMDB has everything already. A reader may be waiting all the same.
        self.shared.totals.visible.committed();
        Ok(())
    }

    /// Removes all copies of deleted rows: the journal is overwritten now, and a rewrite of the LMDB file is requested.
    ///
    /// # Errors
    /// If the store fails. Nothing is lost.
    pub fn remove_copies(&mut self) -> Result<(), StoreError> {
        self.checkpoint()?;
        let Shared { env, totals, .. } = self.shared;
        let wiped = self.journal.wipe().and_then(|()| rewrite::request(env.path(), &totals.rewrites));
        wiped.map_err(|error| store_error(&error.into()))
    }

    /// When the caller should checkpoint, drop this writer, and call [`HeedStore::continue_rewrite`].
    #[must_use]
    pub fn rewrite_deadline(&self) -> Option<Instant> {
        self.rewriter.deadline(&self.shared.totals.rewrites)
    }

    /// Opens a transaction if there is none. It contains everything that is in LMDB and in the journal.
    fn ensure_open(&mut self) -> Result<(), StoreError> {
        if self.open.is_none() {
            if self.has_deferred_turns {
                return Err(StoreError::CommitUnknown);
            }

            self.open = Some(self.reopen()?);
            if self.is_uncertain {
                // After a write error the journal is not trusted: what could be read from it is committed to LMDB.
                self.commit_open()?;
                self.open = Some(self.reopen()?);
            }
        }
        Ok(())
    }

    /// Begins a transaction of LMDB, and applies the records of the journal to it.
    fn reopen(&mut self) -> Result<Open<'s>, StoreError> {
        self.shared.grow_if_nearly_full();
        let (mut rows, growing) = self.shared.write()?;

        // Directly after a commit of LMDB, the journal has nothing to replay.
        if let Some(position) = self.begins_at.take() {
            return Ok(Open { rows, _growing: growing, position, evicted: 0 });
        }

        let epoch = get(&self.shared.tables, &rows.txn, Table::Meta, EPOCH)?;
        let epoch = epoch.and_then(|row| row.try_into().ok()).map_or(0, u64::from_be_bytes);
        let position = self.journal.replay(epoch, |write| rows.apply(write).map_err(ReplayError));
        let position = position.map_err(|ReplayError(error)| error)?;
        Ok(Open { rows, _growing: growing, position, evicted: 0 })
    }

    /// Commits the open transaction, which contains the records of the journal.
    fn commit_open(&mut self) -> Result<(), StoreError> {
        let Some(Open { mut rows, position, .. }) = self.open.take() else { return Ok(()) };
        let mut epoch = position.epoch;

        // A new epoch makes the records in the journal invalid, also one that may have been written in spite of an error.
        // Records are numbered from one, so a next number above one means that the journal has records.
        if position.number > 1 || self.is_uncertain {
            epoch += 1;
            let write = Write::Put { table: Table::Meta, key: EPOCH, value: &epoch.to_be_bytes() };
            rows.apply(write)?;
        }

        commit(self.shared, rows)?;
        self.begins_at = Some(Position::first(epoch));
        self.is_uncertain = false;
        self.has_deferred_turns = false;
        self.shared.totals.visible.committed();
        Ok(())
    }
}

const fn is_eviction(write: Write<'_>) -> bool {
    matches!(write, Write::Delete { table: Table::Aggregate | Table::Command | Table::Refusal, .. })
}

/// The error that stops a replay.
struct ReplayError(StoreError);

impl From<io::Error> for ReplayError {
    fn from(error: io::Error) -> Self {
        tracing::error!(%error, "the journal cannot be read");
        Self(store_error(&error.into()))
    }
}

#[expect(missing_debug_implementations, reason = "LMDB transactions do not implement it")]
pub struct WriterTxn<'w, 's> {
    pub(super) writer: &'w mut Writer<'s>,
    /// Whether it has uncommitted changes.
    pub(super) is_dirty: bool,
}

impl WriterTxn<'_, '_> {
    fn open(&self) -> &Open<'_> {
        self.writer.open.as_ref().expect("a transaction is open during a turn")
    }
}

impl ReadTxn for WriterTxn<'_, '_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        get(&self.writer.shared.tables, &self.open().rows.txn, table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(&self.writer.shared.tables, &self.open().rows.txn, table, from, visit)
    }
}

impl Txn for WriterTxn<'_, '_> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.is_dirty = true;
        let Writer { open, record, commits, .. } = &mut *self.writer;
        let open = open.as_mut().expect("a transaction is open during a turn");
        for write in batch.iter() {
            // A record that is larger than the journal is committed to LMDB instead.
            if *commits == Commits::Journaled && record.len() <= BYTES_MAX {
                encoding::push(record, write);
            }
            open.evicted += usize::from(is_eviction(write));
            open.rows.apply(write)?;
        }
        Ok(())
    }

    fn commit(mut self) -> Result<(), StoreError> {
        self.is_dirty = false;
        let writer = &mut *self.writer;
        writer.shared.totals.commits.fetch_add(1, Ordering::Relaxed);
        if writer.commits == Commits::Deferred {
            writer.shared.totals.visible.journaled();
            writer.has_deferred_turns = true;
            writer.appended_at = Instant::now();
            return Ok(());
        }

        let is_journaled =
            writer.commits == Commits::Journaled && !writer.shared.totals.visible.take_queried();
        // Otherwise readers would wait for a commit that is not durable yet, or that has failed.
        if is_journaled {
            writer.shared.totals.visible.journaled();
        }

        let open = writer.open.as_ref().filter(|open| open.evicted <= EVICTED_MAX);
        let position = match open.map(|open| open.position.for_record(writer.record.len())) {
            Some(position) if is_journaled && position.fits(writer.record.len()) => position,
            // No journal is used, the record does not fit into it, or too many pages have changed.
            Some(_) | None => return writer.commit_open(),
        };

        writer.shared.totals.syncs.fetch_add(1, Ordering::Relaxed);
        if let Err(error) = writer.journal.append(&mut writer.record, position) {
            tracing::error!(%error, "the journal cannot be written");

            // The next turn starts from what is on disk.
            writer.open = None;
            writer.is_uncertain = true;
            return Err(StoreError::CommitUnknown);
        }

        writer.appended_at = Instant::now();
        if let Some(open) = &mut writer.open {
            open.position = position.after(writer.record.len());
        }
        Ok(())
    }
}

impl Drop for WriterTxn<'_, '_> {
    fn drop(&mut self) {
        // Writes cannot be taken back one by one. The next turn rebuilds the transaction from LMDB and the journal.
        if self.is_dirty {
            self.writer.open = None;
        }
    }
}

impl<'s> Store for Writer<'s> {
    type Txn<'w>
        = WriterTxn<'w, 's>
    where
        Self: 'w;

    fn begin(&mut self) -> Result<WriterTxn<'_, 's>, StoreError> {
        self.ensure_open()?;
        journal::begin(&mut self.record);
        Ok(WriterTxn { writer: self, is_dirty: false })
    }
}

//! Access to a store beside its writer: snapshots of the committed rows, and statistics.

use super::visible::{QUERY_WAIT_MAX, READ_WAIT_MAX};
use super::{Current, Rewrites, Tables, Totals, get, rows, scan, store_error};
use cloudlysis_machine::store::Visit;
use cloudlysis_machine::{ReadTxn, StoreError, Table};
use heed::{RoTxn, WithoutTls};
use std::ops::Range;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLockReadGuard};
use std::time::Duration;

/// Creates snapshots of a partition. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Snapshots {
    pub(super) current: Current,
    pub(super) totals: Arc<Totals>,
    /// After a wait for the checkpoint: whether it has come in time.
    pub(super) is_up_to_date: Option<bool>,
}

/// A consistent state of the committed rows.
struct Snapshot<'s> {
    txn: RoTxn<'s, WithoutTls>,
    tables: &'s Tables,
    _shared: RwLockReadGuard<'s, ()>,
}

impl Snapshots {
    /// The size of the pages that have rows, in bytes.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        let statistics = Statistics { current: Arc::clone(&self.current), totals: Arc::clone(&self.totals) };
        statistics.usage().used_bytes
    }

    #[must_use]
    pub fn rewrites(&self) -> Rewrites {
        Rewrites(Arc::clone(&self.totals))
    }

    /// Whether [`Self::read`] would have to wait for a checkpoint now.
    #[must_use]
    pub fn needs_checkpoint(&self) -> bool {
        !self.totals.visible.has_all_turns()
    }

    /// Waits for everything that was committed before this call. The result reads that without waiting again.
    ///
    /// Requests of clients use it: each wait in [`Self::read`] takes a thread, and each thread takes megabytes.
    pub async fn up_to_date(&self) -> Self {
        self.after_wait(READ_WAIT_MAX).await
    }

    /// The same before [`Self::read_for_query`].
    pub async fn up_to_date_for_query(&self) -> Self {
        self.after_wait(QUERY_WAIT_MAX).await
    }

    pub(super) async fn after_wait(&self, timeout: Duration) -> Self {
        Self { is_up_to_date: Some(self.totals.visible.wait_as_task(timeout).await), ..self.clone() }
    }

    /// Like [`Self::read`], for a reader that is likely to come again, and that accepts older rows if the writer is busy. The
    /// next turn is committed to LMDB at once, so that frequent readers do not wait for checkpoints.
    ///
    /// # Errors
    /// If LMDB refuses the read transaction.
    pub fn read_for_query<R>(&self, read: impl FnOnce(&dyn ReadTxn) -> R) -> Result<R, StoreError> {
        self.totals.visible.queried();
        if self.is_up_to_date.is_none() {
            self.totals.visible.wait(QUERY_WAIT_MAX);
        }
        self.read_last_checkpoint(read)
    }

    /// Calls `read` with a snapshot of everything that was committed before this call. It should be short, because LMDB
    /// cannot reuse the pages of a snapshot. Do not call it on the writer's thread: it would wait for itself.
    ///
    /// # Errors
    /// If LMDB refuses the read transaction, or if the writer does not make its turns visible in time.
    pub fn read<R>(&self, read: impl FnOnce(&dyn ReadTxn) -> R) -> Result<R, StoreError> {
        // Turns that are only in the journal must reach LMDB first.
        if !self.is_up_to_date.unwrap_or_else(|| self.totals.visible.wait(READ_WAIT_MAX)) {
            return Err(StoreError::Busy);
        }
        self.read_last_checkpoint(read)
    }

    /// Like [`Self::read`], but it causes no checkpoint. So it does not see the turns that are only in the journal.
    ///
    /// # Errors
    /// If LMDB refuses the read transaction.
    pub fn read_last_checkpoint<R>(&self, read: impl FnOnce(&dyn ReadTxn) -> R) -> Result<R, StoreError> {
        let mut read = Some(read);
        let mut result = None;
        self.with_snapshot(&mut |txn| result = read.take().map(|read| read(txn)))?;
        Ok(result.expect("`read` was called"))
    }

    /// It is not generic, so that it is compiled once.
    fn with_snapshot(&self, read: &mut dyn FnMut(&dyn ReadTxn)) -> Result<(), StoreError> {
        // There is no environment while the store is reopened.
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        let shared = current.ok_or(StoreError::Io)?;
        let guard = shared.growing.read().unwrap_or_else(PoisonError::into_inner);
        let txn = shared.env.read_txn().map_err(|error| store_error(&error))?;
        let snapshot = Snapshot { txn, tables: &shared.tables, _shared: guard };
        read(&snapshot);
        Ok(())
    }
}

impl ReadTxn for Snapshot<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        get(self.tables, &self.txn, table, key)
    }
    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        scan(self.tables, &self.txn, table, from, visit)
    }
    fn scan_backwards(
        &self,
        table: Table,
        range: Range<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreError> {
        rows::scan_backwards(self.tables, &self.txn, table, range, visit)
    }
}

/// The sizes of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Usage {
    /// The pages that have rows. Turns that are only in the journal do not count.
    pub used_bytes: u64,
    /// The file, with its free pages.
    pub file_bytes: u64,
    /// The memory map. It doubles up to the limit.
    pub map_bytes: u64,
    pub limit_bytes: u64,
}

/// Statistics of a store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Statistics {
    pub(super) current: Current,
    pub(super) totals: Arc<Totals>,
}

impl Statistics {
    /// All sizes are 0 while the store is reopened.
    #[must_use]
    pub fn usage(&self) -> Usage {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        let Some(shared) = current else { return Usage::default() };

        let file_bytes = shared.file_bytes();
        Usage {
            used_bytes: shared.used_bytes().unwrap_or(file_bytes) as u64,
            file_bytes: file_bytes as u64,
            map_bytes: shared.env.info().map_size as u64,
            limit_bytes: shared.map_bytes_max as u64,
        }
    }

    /// Number of turns that were committed since the store was opened.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.totals.commits.load(Ordering::Relaxed)
    }

    /// Number of successful commits of LMDB. Turns that are only in the journal are not counted.
    #[must_use]
    pub fn stored(&self) -> u64 {
        self.totals.stored.load(Ordering::Relaxed)
    }

    /// Number of syncs to disk.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.totals.syncs.load(Ordering::Relaxed)
    }
}

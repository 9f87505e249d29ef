//! Access to a store beside its writer: snapshots of the committed rows, and statistics.

use super::{Current, Tables, Totals, get, scan, store_error};
use cloudlysis_machine::store::Visit;
use cloudlysis_machine::{ReadTxn, StoreError, Table};
use heed::{RoTxn, WithoutTls};
use std::ops::{Bound, Range};
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, RwLockReadGuard};

/// Creates snapshots of a partition. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Snapshots {
    pub(super) current: Current,
    pub(super) totals: Arc<Totals>,
}

/// A consistent state of the committed rows.
struct Snapshot<'s> {
    txn: RoTxn<'s, WithoutTls>,
    tables: &'s Tables,
    _shared: RwLockReadGuard<'s, ()>,
}

impl Snapshots {
    /// The size of the store on disk, in bytes.
    #[must_use]
    pub fn used_bytes(&self) -> u64 {
        let statistics = Statistics { current: Arc::clone(&self.current), totals: Arc::clone(&self.totals) };
        let (used_bytes, _) = statistics.usage();
        used_bytes
    }

    /// Calls `read` with a snapshot of everything that was committed before this call. It should be short, because LMDB
    /// cannot reuse the pages of a snapshot. Do not call it on the writer's thread: it would wait for itself.
    ///
    /// # Errors
    /// If LMDB refuses the read transaction.
    pub fn read<R>(&self, read: impl FnOnce(&dyn ReadTxn) -> R) -> Result<R, StoreError> {
        // Turns that are only in the journal must reach LMDB first.
        self.totals.visible.wait();

        // There is no environment while the store is reopened.
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        let shared = current.ok_or(StoreError::Io)?;
        let guard = shared.growing.read().unwrap_or_else(PoisonError::into_inner);
        let txn = shared.env.read_txn().map_err(|error| store_error(&error))?;
        let snapshot = Snapshot { txn, tables: &shared.tables, _shared: guard };
        Ok(read(&snapshot))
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
        let range = (Bound::Included(range.start), Bound::Excluded(range.end));
        for row in
            self.tables[table as usize].rev_range(&self.txn, &range).map_err(|error| store_error(&error))?
        {
            let (key, value) = row.map_err(|error| store_error(&error))?;
            if visit(key, value).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// Statistics of a store. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Statistics {
    pub(super) current: Current,
    pub(super) totals: Arc<Totals>,
}

impl Statistics {
    /// The used bytes and the size of the map; both are 0 while it is reopened.
    #[must_use]
    pub fn usage(&self) -> (u64, u64) {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        let (used, size) = current.as_ref().map_or((0, 0), |shared| shared.usage());
        (used as u64, size as u64)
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

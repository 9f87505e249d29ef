//! Access to a store beside its writer: snapshots of the committed rows, and statistics.

use super::{Current, Tables, Totals, fault, get, scan};
use cloudlysis_core::store::Visit;
use cloudlysis_core::{ReadTxn, StoreFault, Table};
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
        Statistics { current: Arc::clone(&self.current), totals: Arc::clone(&self.totals) }.usage().0
    }

    /// Calls `read` with a snapshot of everything that was committed before this call. It should be short, because LMDB
    /// cannot reuse the pages of a snapshot. Do not call it on the writer's thread: it would wait for itself.
    ///
    /// # Errors
    /// If LMDB refuses the read transaction.
    pub fn read<R>(&self, read: impl FnOnce(&dyn ReadTxn) -> R) -> Result<R, StoreFault> {
        self.totals.visible.wait();
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        let shared = current.ok_or(StoreFault::Io)?;
        let guard = shared.growing.read().unwrap_or_else(PoisonError::into_inner);
        let txn = shared.env.read_txn().map_err(|error| fault(&error))?;
        let snapshot = Snapshot { txn, tables: &shared.tables, _shared: guard };
        Ok(read(&snapshot))
    }
}

impl ReadTxn for Snapshot<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreFault> {
        get(self.tables, &self.txn, table, key)
    }
    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreFault> {
        scan(self.tables, &self.txn, table, from, visit)
    }
    fn scan_backwards(
        &self,
        table: Table,
        range: Range<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreFault> {
        let range = (Bound::Included(range.start), Bound::Excluded(range.end));
        for row in self.tables[table as usize].rev_range(&self.txn, &range).map_err(|error| fault(&error))? {
            let (key, value) = row.map_err(|error| fault(&error))?;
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

//! Whether the files of a process still have copies of erased rows. Each store rewrites its own; the process reports for all.
//!
//! The stores of aggregates and views are done with an erasure at its record. An open saga keeps its data for longer, so the
//! store of a runner is measured by the time at which the runner has removed it.

use cloudlysis_core::Wall;
use cloudlysis_io_nats::store::Rewrites;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The stores that a process with all roles has beside its views.
#[derive(Clone, Debug, Default)]
pub struct OtherStores(Arc<Mutex<Stores>>);

#[derive(Debug, Default)]
struct Stores {
    /// With the revision of the bucket up to which it has applied all announcements.
    aggregates: Option<(Rewrites, u64)>,
    /// By the number of their partition.
    runners: BTreeMap<u32, Rewrites>,
}

impl OtherStores {
    fn lock(&self) -> MutexGuard<'_, Stores> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_aggregates(&self, store: Rewrites, applied_revision: u64) {
        self.lock().aggregates = Some((store, applied_revision));
    }

    pub fn set_runner(&self, partition: u32, store: Rewrites) {
        self.lock().runners.insert(partition, store);
    }

    /// The store of aggregates, if it has applied the announcements up to this revision.
    pub(crate) fn aggregates_at(&self, revision: u64) -> Option<Rewrites> {
        let (store, applied) = self.lock().aggregates.clone()?;
        (applied >= revision).then_some(store)
    }

    /// [`Rewrites::erased_until`] of each partition.
    pub(crate) fn sagas_erased_until(&self) -> Vec<(u32, Wall)> {
        let stores = self.lock();
        stores
            .runners
            .iter()
            .filter_map(|(partition, store)| Some((*partition, store.erased_until()?)))
            .collect()
    }

    pub(crate) fn all(&self) -> Vec<Rewrites> {
        let stores = self.lock();
        stores.aggregates.iter().map(|(store, _)| store).chain(stores.runners.values()).cloned().collect()
    }
}

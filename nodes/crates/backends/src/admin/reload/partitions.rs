//! The partitions of one runner. They read the same folder, so a reload of one also reloads the others.

use super::{ReloadContext, Reloader};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Clone, Debug, Default)]
pub struct Reloaders(Arc<Mutex<BTreeMap<u32, Reloader>>>);

impl Reloaders {
    fn locked(&self) -> MutexGuard<'_, BTreeMap<u32, Reloader>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a partition, and returns its reloader.
    #[must_use]
    pub fn add(&self, partition: u32, reloads: ReloadContext) -> Reloader {
        let alone = Reloader { reloads, one_at_a_time: Arc::default(), others: None };
        self.locked().insert(partition, alone.clone());
        Reloader { others: Some((self.clone(), partition)), ..alone }
    }

    pub fn remove(&self, partition: u32) {
        self.locked().remove(&partition);
    }

    pub(super) fn except(&self, partition: u32) -> Vec<Reloader> {
        self.locked()
            .iter()
            .filter(|(number, _)| **number != partition)
            .map(|(_, other)| other.clone())
            .collect()
    }
}

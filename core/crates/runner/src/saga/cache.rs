//! A cache of the saga instances that reacted last: the next message for one of them does not read its row again.
//!
//! ```text
//! written ─► young ── the young generation is full ─► old ── it is full again ─► removed
//!              ▲                                       │
//!              └──────────── written again ◄── taken ──┘
//! ```
//!
//! A transition takes the instance out of the cache and inserts it again after writing its row. Finished instances are
//! not cached, and of the large ones only the last.
//!
//! Derived from the rows. Limit: two generations of [`GENERATION_MAX`] instances, each with a row of at most
//! [`ROW_BYTES_MAX`].

use super::instance::Instance;
use super::transition::Sagas;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use std::collections::BTreeMap;

const GENERATION_MAX: usize = 2_048;
/// Largest row of a cached instance, in bytes.
const ROW_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct InstanceCache {
    // Boxed, because a map moves its values at every change.
    young: BTreeMap<Vec<u8>, Box<Instance>>,
    old: BTreeMap<Vec<u8>, Box<Instance>>,
    /// One instance of any size.
    last: Option<(Vec<u8>, Instance)>,
    /// The key of an instance that the current step has not found.
    missing: Option<Vec<u8>>,
}

impl InstanceCache {
    fn take(&mut self, key: &[u8]) -> Option<Instance> {
        if let Some((_, instance)) = self.last.take_if(|(last, _)| last == key) {
            return Some(instance);
        }
        self.young.remove(key).or_else(|| self.old.remove(key)).map(|instance| *instance)
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        self.take(key);
    }

    /// Caches an instance after its row was written.
    pub(super) fn insert(&mut self, key: &[u8], instance: Instance, row_bytes: usize) {
        if instance.status.is_final() {
            return;
        }
        if row_bytes > ROW_BYTES_MAX {
            return self.hand_over(key.to_vec(), instance);
        }

        if self.young.len() >= GENERATION_MAX {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(key.to_owned(), Box::new(instance));
    }

    /// Keeps an instance for the next [`Sagas::load`], which may be in the same step as a write of its row.
    pub(super) fn hand_over(&mut self, key: Vec<u8>, instance: Instance) {
        self.last = Some((key, instance));
    }

    /// Spares the next [`Sagas::load`] the search for an instance that does not exist. `None` ends that.
    pub(super) fn set_missing(&mut self, key: Option<Vec<u8>>) {
        self.missing = key;
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&Instance> {
        let last = self.last.as_ref().filter(|(last, _)| last == key).map(|(_, instance)| instance);
        last.or_else(|| self.young.get(key).or_else(|| self.old.get(key)).map(Box::as_ref))
    }
}

impl Instance {
    /// The form in which an instance reacts. One that is restored from a backup needs all items of its long lists.
    pub(super) fn expanded_if_rebuilt(self, txn: &dyn ReadTxn, key: &[u8]) -> Result<Self, Halt> {
        if self.remade { self.with_list_items(txn, key) } else { Ok(self) }
    }
}

impl Sagas {
    /// Reads an instance into the cache.
    ///
    /// # Errors
    /// When its row cannot be read.
    pub fn prefetch(&mut self, key: &[u8], txn: &dyn ReadTxn) -> Result<(), Halt> {
        if let Some(instance) = self.load(key, txn)? {
            self.cache.hand_over(key.to_vec(), instance);
        }
        Ok(())
    }

    /// Takes an instance from the cache, or reads its row. The caller writes it back.
    pub(super) fn load(&mut self, key: &[u8], txn: &dyn ReadTxn) -> Result<Option<Instance>, Halt> {
        if self.cache.missing.take().is_some_and(|missing| missing == key) {
            return Ok(None);
        }
        if let Some(instance) = self.cache.take(key) {
            return Ok(Some(instance));
        }

        let Some(row) = txn.get(Table::Saga, key)? else { return Ok(None) };
        Instance::decode(row)?.expanded_if_rebuilt(txn, key).map(Some)
    }
}

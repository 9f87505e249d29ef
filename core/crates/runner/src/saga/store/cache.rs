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

use crate::saga::instance::Instance;
use cloudlysis_machine::{ReadTxn, Result};
use std::collections::BTreeMap;

const GENERATION_MAX: usize = 2_048;
/// Largest row of a cached instance, in bytes.
const ROW_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct InstanceCache {
    // Boxed, because a map moves its values at every change.
    young: BTreeMap<Vec<u8>, Box<Instance>>,
    old: BTreeMap<Vec<u8>, Box<Instance>>,
    /// One instance of any size.
    last: Option<(Vec<u8>, Instance)>,
}

impl InstanceCache {
    pub(crate) fn take(&mut self, key: &[u8]) -> Option<Instance> {
        if let Some((_, instance)) = self.last.take_if(|(last, _)| last == key) {
            return Some(instance);
        }
        self.young.remove(key).or_else(|| self.old.remove(key)).map(|instance| *instance)
    }

    pub(crate) fn remove(&mut self, key: &[u8]) {
        self.take(key);
    }

    /// Caches an instance after its row was written.
    pub(crate) fn insert(&mut self, key: &[u8], instance: Instance, row_bytes: usize) {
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

    /// Keeps an instance for the next load, which may be in the same step as a write of its row.
    pub(crate) fn hand_over(&mut self, key: Vec<u8>, instance: Instance) {
        self.last = Some((key, instance));
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<&Instance> {
        let last = self.last.as_ref().filter(|(last, _)| last == key).map(|(_, instance)| instance);
        last.or_else(|| self.young.get(key).or_else(|| self.old.get(key)).map(Box::as_ref))
    }
}

impl Instance {
    /// The form in which an instance reacts. One that is restored from a backup needs all items of its long lists.
    pub(crate) fn expanded_if_rebuilt(self, txn: &dyn ReadTxn, key: &[u8]) -> Result<Self> {
        if self.rebuild.is_some() { self.with_list_items(txn, key) } else { Ok(self) }
    }
}

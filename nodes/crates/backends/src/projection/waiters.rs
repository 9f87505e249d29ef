//! The readers that wait for a change in one log, by the values that their rows must have.
//!
//! A change costs one lookup for each watched field, however many readers wait.
//!
//! Limit: [`FIELDS_MAX`] fields. Readers of other fields are woken by every change.

use cloudlysis_core::projection::RowChanged;
use cloudlysis_core::query::{Field, Interest};
use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::Notify;

const FIELDS_MAX: usize = 16;

/// The waiters for one key, by their addresses.
type OfKey = HashMap<usize, Arc<Waiter>>;

#[derive(Debug, Default)]
pub(super) struct Waiters {
    fields: Vec<(Field, HashMap<Vec<u8>, OfKey>)>,
}

#[derive(Debug)]
pub(super) struct Waiter {
    interest: Arc<Interest>,
    /// The position of the first entry that concerns it.
    first_concern: OnceLock<u64>,
    woken: Notify,
}

impl Waiter {
    pub(super) fn first_concern(&self) -> Option<u64> {
        self.first_concern.get().copied()
    }

    /// Waits until an entry concerns it.
    pub(super) async fn concerned(&self) {
        self.woken.notified().await;
    }

    fn wake(&self, position: u64) {
        if self.first_concern.set(position).is_ok() {
            self.woken.notify_one();
        }
    }
}

impl Waiters {
    #[cfg(test)]
    pub(super) const fn is_empty(&self) -> bool {
        self.fields.is_empty()
    }

    /// `None` if too many fields are watched.
    pub(super) fn add(&mut self, interest: &Arc<Interest>) -> Option<Arc<Waiter>> {
        let waiter =
            Waiter { interest: Arc::clone(interest), first_concern: OnceLock::new(), woken: Notify::new() };
        let waiter = Arc::new(waiter);

        for (field, wanted) in &interest.fields {
            if self.keys_of(field).is_none() && self.fields.len() < FIELDS_MAX {
                self.fields.push((field.clone(), HashMap::new()));
            }
            let Some(keys) = self.keys_of(field) else {
                self.remove(&waiter);
                return None;
            };

            for key in wanted {
                keys.entry(key.clone()).or_default().insert(Arc::as_ptr(&waiter).addr(), Arc::clone(&waiter));
            }
        }
        Some(waiter)
    }

    pub(super) fn remove(&mut self, waiter: &Arc<Waiter>) {
        for (field, wanted) in &waiter.interest.fields {
            let Some(keys) = self.keys_of(field) else { continue };
            for key in wanted {
                let Some(waiters) = keys.get_mut(key) else { continue };
                waiters.remove(&Arc::as_ptr(waiter).addr());
                if waiters.is_empty() {
                    keys.remove(key);
                }
            }
        }
        self.fields.retain(|(_, keys)| !keys.is_empty());
    }

    /// Wakes the readers that the entry at this position concerns.
    pub(super) fn wake(&self, change: &RowChanged, position: u64) {
        let wake_all = |waiters: &OfKey| waiters.values().for_each(|waiter| waiter.wake(position));
        for (field, by_key) in &self.fields {
            match change.keys_in(field) {
                Ok(keys) => keys.iter().filter_map(|key| by_key.get(key)).for_each(wake_all),
                // The readers report the damaged row.
                Err(_) => by_key.values().for_each(wake_all),
            }
        }
    }

    fn keys_of(&mut self, field: &Field) -> Option<&mut HashMap<Vec<u8>, OfKey>> {
        self.fields.iter_mut().find(|(watched, _)| watched == field).map(|(_, keys)| keys)
    }
}

//! Time slices: how long each key (a tenant or a flow) may run in one turn of the machine.
//!
//! Time is measured in nanoseconds. The driver reports it after every step. A step that takes longer than the time
//! slice is not interrupted: the slice is used up after it.

use std::collections::BTreeMap;
use std::ops::Bound;

/// The time slices of the current turn.
#[derive(Clone, PartialEq, Debug)]
pub struct Slices<K> {
    slice_ns: u64,
    used: BTreeMap<K, u64>,
    running: Vec<K>,
}

impl<K: Ord> Slices<K> {
    /// No time slice is used yet.
    #[must_use]
    pub const fn new(slice_ns: u64) -> Self {
        Self { slice_ns, used: BTreeMap::new(), running: Vec::new() }
    }

    /// Counts the time of the current step for this key. Several keys share the time equally.
    pub fn charge(&mut self, key: K) {
        if !self.running.contains(&key) {
            self.running.push(key);
        }
    }

    /// Reports how long the current step took.
    pub fn took(&mut self, ns: u64) {
        let share = ns / self.running.len().max(1) as u64;
        for key in self.running.drain(..) {
            // A step counts at least one nanosecond, even if the clock has not moved.
            *self.used.entry(key).or_default() += share.max(1);
        }
    }

    /// Starts a new turn with new time slices.
    pub fn renew(&mut self) {
        self.used.clear();
    }

    /// Whether the time slice of this key is used up.
    #[must_use]
    pub fn is_used_up(&self, key: &K) -> bool {
        self.used.get(key).is_some_and(|used| *used >= self.slice_ns)
    }
}

/// Selects keys in round robin: in ascending order, and after the last key again from the first one.
#[derive(Clone, PartialEq, Debug)]
pub struct RoundRobin<K> {
    last: Option<K>,
}

impl<K> RoundRobin<K> {
    /// Starts with the first key.
    #[must_use]
    pub const fn new() -> Self {
        Self { last: None }
    }
}

impl<K> Default for RoundRobin<K> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K: Ord + Clone> RoundRobin<K> {
    /// The next key for which `may_run` is true.
    pub fn next<V>(&mut self, all: &BTreeMap<K, V>, may_run: impl Fn(&K) -> bool) -> Option<K> {
        let after = self.last.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let following = all.range::<K, _>((after, Bound::Unbounded)).map(|(key, _)| key);
        self.last = following.chain(all.keys()).find(|key| may_run(key)).cloned();
        self.last.clone()
    }
}

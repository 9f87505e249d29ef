//! Time slices: how long each key (a tenant or a flow) may run in one turn of the machine.
//!
//! Time is measured in nanoseconds. The driver reports it after every step. A step that takes longer than the time
//! slice is not interrupted: the slice is used up after it.
//!
//! A node ends a turn after [`TURN_NS_MAX`], although inputs wait. So a slow key may have only one step in each turn, and never
//! meet the end of its slice. The times of such long turns therefore add up, until a turn is short again.

use std::collections::BTreeMap;
use std::ops::Bound;

/// After this time a turn handles no further input, so that its outputs are released.
pub const TURN_NS_MAX: u64 = 100_000_000;
/// Steps that take this long together have filled their turn. The rest of it is the work between them.
const LONG_TURN_NS: u64 = TURN_NS_MAX / 10 * 9;

/// The time slices of the current turn.
#[derive(Clone, PartialEq, Debug)]
pub struct Slices<K> {
    slice_ns: u64,
    used: BTreeMap<K, u64>,
    /// The same for the long turns directly before this one.
    used_before: BTreeMap<K, u64>,
    running: Vec<K>,
    turn_ns: u64,
}

impl<K: Ord> Slices<K> {
    /// No time slice is used yet.
    #[must_use]
    pub const fn new(slice_ns: u64) -> Self {
        Self {
            slice_ns,
            used: BTreeMap::new(),
            used_before: BTreeMap::new(),
            running: Vec::new(),
            turn_ns: 0,
        }
    }

    /// Counts the time of the current step for this key. Several keys share the time equally.
    pub fn charge(&mut self, key: K) {
        if !self.running.contains(&key) {
            self.running.push(key);
        }
    }

    /// Reports how long the current step took.
    pub fn took(&mut self, ns: u64) {
        self.turn_ns += ns;

        let share = ns / self.running.len().max(1) as u64;
        for key in self.running.drain(..) {
            // A step counts at least one nanosecond, even if the clock has not moved.
            *self.used.entry(key).or_default() += share.max(1);
        }
    }

    /// Starts a new turn with new time slices.
    pub fn renew(&mut self) {
        let used = std::mem::take(&mut self.used);
        if std::mem::take(&mut self.turn_ns) < LONG_TURN_NS {
            self.used_before.clear();
            return;
        }

        for (key, ns) in used {
            *self.used_before.entry(key).or_default() += ns;
        }
    }

    /// Whether this key has had a whole slice in the long turns directly before this one.
    #[must_use]
    pub fn was_used_up(&self, key: &K) -> bool {
        self.used_before.get(key).is_some_and(|used| *used >= self.slice_ns)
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

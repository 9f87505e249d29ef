//! Gauges with a label whose values a reload can remove.

use metrics::gauge;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

thread_local! {
    /// By metric, the values of its label that the partition of this thread has set last.
    static LAST: RefCell<BTreeMap<&'static str, BTreeSet<String>>> = RefCell::default();
}

/// Sets a gauge for each value of its label. One that was set last time, and is missing now, becomes zero.
pub(super) fn set_all<'v>(
    metric: &'static str,
    label: &'static str,
    values: impl Iterator<Item = (&'v str, f64)>,
) {
    let mut current = BTreeSet::new();
    for (name, value) in values {
        gauge!(metric, label => name.to_owned()).set(value);
        current.insert(name.to_owned());
    }

    LAST.with_borrow_mut(|last| {
        let last = last.entry(metric).or_default();
        for removed in last.difference(&current) {
            gauge!(metric, label => removed.clone()).set(0.0);
        }
        *last = current;
    });
}

/// Records how many jobs of each effect wait for a worker.
pub fn queued_jobs<'e>(lengths: impl Iterator<Item = (&'e str, u64)>) {
    set_all("cloudlysis_jobs_queued", "effect", lengths.map(|(effect, length)| (effect, length as f64)));
}

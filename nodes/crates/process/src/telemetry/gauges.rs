//! Gauges with a label whose values a reload can remove.

use super::partitions;
use cloudlysis_core::CollectTree;
use cloudlysis_core::effect::job::WaitingJobs;
use cloudlysis_core::wire::id::Name;
use metrics::{Label, gauge};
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

/// Records how many jobs of each effect wait.
pub fn waiting_jobs(jobs: &[(&Name, WaitingJobs)]) {
    let set = |metric, count: fn(&WaitingJobs) -> u64| {
        set_all(
            metric,
            "effect",
            jobs.iter().map(|(effect, waiting)| (effect.as_str(), count(waiting) as f64)),
        );
    };
    set("cloudlysis_jobs_queued", |waiting| waiting.for_worker);
    set("cloudlysis_jobs_waiting_for_slot", |waiting| waiting.for_slot);
    set("cloudlysis_jobs_waiting_for_rate", |waiting| waiting.for_rate);
}

/// A gauge of one partition with the label `saga` and one more. It is set from any thread.
#[derive(Debug)]
struct BySaga {
    metric: &'static str,
    label: &'static str,
    partition: u32,
    last: BTreeSet<(String, &'static str)>,
}

impl BySaga {
    /// Values with the same labels are added. A series that was set last time, and is missing now, becomes zero.
    fn set_all<'v>(&mut self, values: impl Iterator<Item = (&'v str, &'static str, u64)>) {
        let mut sums: BTreeMap<_, u64> =
            std::mem::take(&mut self.last).into_iter().map(|labels| (labels, 0)).collect_tree();
        for (saga, value, count) in values {
            *sums.entry((saga.to_owned(), value)).or_default() += count;
        }

        for ((saga, value), sum) in &sums {
            let own = [Label::new("saga", saga.clone()), Label::new(self.label, *value)];
            let labels: Vec<Label> = own.into_iter().chain(partitions::label(self.partition)).collect();
            gauge!(self.metric, labels).set(*sum as f64);
        }
        self.last = sums.into_keys().collect_tree();
    }
}

impl Drop for BySaga {
    fn drop(&mut self) {
        self.set_all(std::iter::empty());
    }
}

/// The numbers of saga instances of one partition. They become zero when this is dropped.
#[derive(Debug)]
pub struct SagaGauges {
    instances: BySaga,
    waiting: BySaga,
}

impl SagaGauges {
    #[must_use]
    pub fn new(partition: u32) -> Self {
        let gauge = |metric, label| BySaga { metric, label, partition, last: BTreeSet::new() };
        Self {
            instances: gauge("cloudlysis_saga_instances", "status"),
            waiting: gauge("cloudlysis_saga_waiting_instances", "cause"),
        }
    }

    /// Records the instances by saga and status.
    pub fn set_instances<'v>(&mut self, values: impl Iterator<Item = (&'v str, &'static str, u64)>) {
        self.instances.set_all(values);
    }

    /// Records the waiting instances by saga and cause.
    pub fn set_waiting<'v>(&mut self, values: impl Iterator<Item = (&'v str, &'static str, u64)>) {
        self.waiting.set_all(values);
    }
}

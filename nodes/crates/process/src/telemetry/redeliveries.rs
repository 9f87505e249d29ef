//! Counts the messages that a consumer receives although this process has received them before.
//!
//! The broker's count cannot be used, because a binding can create the consumer again.

use metrics::{Counter, counter};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Clone, Debug)]
pub struct Redeliveries {
    counter: Counter,
    highest_seq: Arc<AtomicU64>,
}

impl Redeliveries {
    pub fn of_view() -> Self {
        Self { counter: counter!("cloudlysis_view_redeliveries_total"), highest_seq: Arc::default() }
    }

    pub fn of_runner() -> Self {
        Self { counter: counter!("cloudlysis_runner_redeliveries_total"), highest_seq: Arc::default() }
    }

    pub fn delivered(&self, seq: u64) {
        let highest_before = self.highest_seq.fetch_max(seq, Ordering::Relaxed);
        if seq <= highest_before {
            self.counter.increment(1);
        }
    }
}

//! The metrics of views.

use cloudlysis_core::wire::id::Name;
use metrics::gauge;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub fn complete(view: &Name, is_complete: bool) {
    gauge!("cloudlysis_view_complete", "view" => view.to_string()).set(u8::from(is_complete));
}

pub fn lag(view: &Name, messages: u64, ms: u64, is_bound: bool) {
    gauge!("cloudlysis_view_lag_messages", "view" => view.to_string()).set(messages as f64);
    gauge!("cloudlysis_view_lag_seconds", "view" => view.to_string()).set(ms as f64 / 1_000.0);
    gauge!("cloudlysis_view_bound", "view" => view.to_string()).set(u8::from(is_bound));
}

/// Counts the messages that a consumer receives although this process has received them before.
#[derive(Clone, Debug)]
pub struct Redeliveries {
    counter: metrics::Counter,
    highest_seq: Arc<AtomicU64>,
}

impl Default for Redeliveries {
    fn default() -> Self {
        Self::new()
    }
}

impl Redeliveries {
    pub fn new() -> Self {
        Self { counter: metrics::counter!("cloudlysis_view_redeliveries_total"), highest_seq: Arc::default() }
    }

    pub fn delivered(&self, seq: u64) {
        let highest_before = self.highest_seq.fetch_max(seq, Ordering::Relaxed);
        if seq <= highest_before {
            self.counter.increment(1);
        }
    }
}

//! The metrics of views.

use cloudlysis_core::wire::id::Name;
use metrics::gauge;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) fn complete(view: &Name, is_complete: bool) {
    gauge!("cloudlysis_view_complete", "view" => view.to_string()).set(u8::from(is_complete));
}

pub(crate) fn lag(view: &Name, messages: u64, ms: u64, is_bound: bool) {
    gauge!("cloudlysis_view_lag_messages", "view" => view.to_string()).set(messages as f64);
    gauge!("cloudlysis_view_lag_seconds", "view" => view.to_string()).set(ms as f64 / 1_000.0);
    gauge!("cloudlysis_view_bound", "view" => view.to_string()).set(u8::from(is_bound));
}

/// Counts the messages that a consumer receives although this process has received them before.
#[derive(Clone, Debug)]
pub(crate) struct Redeliveries(metrics::Counter, Arc<AtomicU64>);

impl Redeliveries {
    pub(crate) fn new() -> Self {
        Self(metrics::counter!("cloudlysis_view_redeliveries_total"), Arc::default())
    }

    pub(crate) fn delivered(&self, seq: u64) {
        if self.1.fetch_max(seq, Ordering::Relaxed) >= seq {
            self.0.increment(1);
        }
    }
}

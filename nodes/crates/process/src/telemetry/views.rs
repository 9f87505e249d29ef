//! The metrics of views.

use cloudlysis_core::wire::id::Name;
use metrics::gauge;

pub fn complete(view: &Name, is_complete: bool) {
    gauge!("cloudlysis_view_complete", "view" => view.to_string()).set(u8::from(is_complete));
}

pub fn lag(view: &Name, messages: u64, ms: u64, is_bound: bool) {
    gauge!("cloudlysis_view_lag_messages", "view" => view.to_string()).set(messages as f64);
    gauge!("cloudlysis_view_lag_seconds", "view" => view.to_string()).set(ms as f64 / 1_000.0);
    gauge!("cloudlysis_view_bound", "view" => view.to_string()).set(u8::from(is_bound));
}

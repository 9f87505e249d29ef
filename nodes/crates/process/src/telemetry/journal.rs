//! The metrics of a journal in a stream.

use cloudlysis_core::journal::presence::{Presence, Role};
use cloudlysis_core::journal::stream::JournalName;
use metrics::{counter, gauge, histogram};
use std::time::Duration;

/// Updates the gauges with what this replica and the others say about themselves.
pub fn observe<'p>(
    name: JournalName,
    own: &'p Presence,
    lag: u64,
    others: impl Iterator<Item = &'p Presence>,
) {
    let standbys = others.chain([own]).filter(|replica| replica.role == Role::Standby).count();

    let labels = [("journal", name.to_string())];
    gauge!("cloudlysis_journal_owner", &labels).set(u8::from(own.role == Role::Owner));
    gauge!("cloudlysis_journal_standbys", &labels).set(standbys as f64);
    gauge!("cloudlysis_journal_lag_messages", &labels).set(lag as f64);
}

pub fn confirmed(name: JournalName, took: Duration) {
    histogram!("cloudlysis_journal_append_duration_seconds", "journal" => name.to_string())
        .record(took.as_secs_f64());
}

pub fn count_takeovers(name: JournalName, count: u64) {
    counter!("cloudlysis_journal_takeovers_total", "journal" => name.to_string()).increment(count);
}

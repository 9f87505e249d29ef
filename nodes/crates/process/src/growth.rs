//! Estimates from the growth so far in how many days a store or a stream is full.
//!
//! A period that is shorter than a day counts as a whole day, so that a burst at the start raises no alarm.
//!
//! A store keeps two earlier sizes in the file `growth` of its directory, so its period is the last one or two weeks. A stream
//! knows the time of its first message.

use crate::host::Disk;
use cloudlysis_core::Wall;
use cloudlysis_core::wire::jetstream::StreamInfo;
use cloudlysis_io_nats::store::Usage;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const DAY_MS: f64 = 86_400_000.0;
/// The result for everything that is not full within ten years.
pub const DAYS_MAX: f64 = 3_650.0;
/// The time between the two samples of a store.
const SAMPLE_EVERY_MS: u64 = 7 * 86_400_000;
const FILE: &str = "growth";

/// Bytes a day.
fn daily_rate(grown_bytes: u64, elapsed_ms: u64) -> f64 {
    grown_bytes as f64 / (elapsed_ms as f64 / DAY_MS).max(1.0)
}

fn days_to_fill(free_bytes: u64, daily_rate: f64) -> f64 {
    if free_bytes == 0 { 0.0 } else { (free_bytes as f64 / daily_rate).min(DAYS_MAX) }
}

/// The days until a stream reaches its limit. A stream whose messages expire before that is never full.
#[must_use]
pub fn days_until_stream_is_full(info: &StreamInfo) -> f64 {
    let StreamInfo { config, state, ts, .. } = info;
    let Some(limit_bytes) = u64::try_from(config.max_bytes).ok().filter(|limit| *limit > 0) else {
        return DAYS_MAX;
    };
    let (Some(now), Some(first_at)) = (Wall::of_rfc3339(ts), Wall::of_rfc3339(&state.first_ts)) else {
        return DAYS_MAX;
    };

    let rate = daily_rate(state.bytes, now.ms_since(first_at));
    let age_max_days = config.max_age_ns as f64 / 1e6 / DAY_MS;
    if config.max_age_ns > 0 && rate * age_max_days < limit_bytes as f64 {
        return DAYS_MAX;
    }
    days_to_fill(limit_bytes.saturating_sub(state.bytes), rate)
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
struct Sample {
    at: Wall,
    used_bytes: u64,
}

/// The earlier sizes of a store.
#[derive(Debug)]
pub(crate) struct StoreGrowth {
    directory: PathBuf,
    /// The older one first.
    samples: Option<[Sample; 2]>,
}

impl StoreGrowth {
    /// Without a readable file, the period begins again.
    pub(crate) fn of(directory: &Path) -> Self {
        let samples =
            std::fs::read(directory.join(FILE)).ok().and_then(|json| serde_json::from_slice(&json).ok());
        Self { directory: directory.to_owned(), samples }
    }

    /// The days until the store reaches its limit or fills its disk. It stops growing at `bytes_max`, if there is one.
    pub(crate) fn days_until_full(&mut self, now: Wall, usage: Usage, bytes_max: Option<u64>) -> f64 {
        let on_disk = Disk::of(&self.directory).map(|disk| usage.file_bytes + disk.free_bytes);
        let capacity = usage.limit_bytes.min(on_disk.unwrap_or(u64::MAX));
        if bytes_max.is_some_and(|bytes_max| bytes_max < capacity) {
            return DAYS_MAX;
        }

        let start = self.start_of_period(Sample { at: now, used_bytes: usage.used_bytes });
        let rate = daily_rate(usage.used_bytes.saturating_sub(start.used_bytes), now.ms_since(start.at));
        days_to_fill(capacity.saturating_sub(usage.used_bytes), rate)
    }

    /// Returns the older sample, and stores the current one if it is due.
    fn start_of_period(&mut self, current: Sample) -> Sample {
        let samples = match self.samples {
            // After a store has shrunk, its growth counts from there. The same holds if the clock was set back.
            Some([older, newer]) if current.used_bytes < older.used_bytes / 2 || current.at < newer.at => {
                [current; 2]
            }
            Some([older, newer]) if current.at.ms_since(newer.at) < SAMPLE_EVERY_MS => return older,
            Some([_, newer]) => [newer, current],
            None => [current; 2],
        };

        self.samples = Some(samples);
        let json = serde_json::to_vec(&samples).expect("numbers serialise");
        if let Err(error) = std::fs::write(self.directory.join(FILE), json) {
            tracing::debug!(%error, "the size of the store cannot be recorded");
        }
        samples[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::wire::stream::{PlatformStream, StreamCapacity};
    use serde_json::json;

    const MIB: u64 = 1 << 20;

    #[test]
    fn the_growth_of_a_store_is_known_after_a_restart_and_follows_the_last_weeks() {
        let directory = tempfile::tempdir().expect("a directory");
        let days = |day: u64, used_mib: u64, bytes_max| {
            let usage = Usage { used_bytes: used_mib * MIB, limit_bytes: 100 * MIB, ..Usage::default() };
            StoreGrowth::of(directory.path()).days_until_full(
                Wall::from_ms(day * 86_400_000),
                usage,
                bytes_max,
            )
        };

        assert_eq!(days(0, 10, None), DAYS_MAX);
        assert_eq!(days(0, 20, None), 8.0);
        assert_eq!(days(5, 20, None), 40.0);
        assert_eq!(days(5, 20, Some(50 * MIB)), DAYS_MAX);
        assert_eq!(days(7, 24, None), 38.0);
        assert_eq!(days(14, 24, None), DAYS_MAX, "it has not grown in the last week");
        assert_eq!(days(15, 100, None), 0.0);
    }

    #[test]
    fn a_stream_is_full_unless_its_messages_expire_first() {
        let days = |stream: PlatformStream, mib: u64| {
            let capacity =
                StreamCapacity { replicas: 1, events_bytes_max: 100 * MIB, workflow_bytes_max: 100 * MIB };
            let state = json!({ "messages": 1, "bytes": mib * MIB, "first_seq": 1, "first_ts": "2027-01-01T00:00:00Z",
                "last_seq": 1, "last_ts": "2027-01-01T00:00:00Z", "consumer_count": 0 });
            let info = json!({ "config": stream.policy(capacity), "created": "", "ts": "2027-01-11T00:00:00Z", "state": state });
            days_until_stream_is_full(&serde_json::from_value(info).expect("a description"))
        };

        assert_eq!(days(PlatformStream::AggregateEvents, 20), 40.0);
        assert_eq!(days(PlatformStream::AggregateEvents, 0), DAYS_MAX);
        assert_eq!(days(PlatformStream::WorkflowEvents, 20), DAYS_MAX);
        assert_eq!(days(PlatformStream::WorkflowEvents, 50), 10.0);
    }
}

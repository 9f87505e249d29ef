//! Removes the bytes of erased rows from the disk: all segments that can contain them are reclaimed.
//!
//! ```text
//! the row `erased_at` has changed ─► a new segment ─► the rows of all older ones are moved ─► these are removed ─► file `erased`
//! ```
//!
//! The file has the value of the row at the beginning of the last complete pass. If it is lost, the pass is repeated.
//!
//! Cost: a pass writes all rows again. The pause after it is [`PAUSE_FACTOR`] times as long as the pass. Many erasures in a row
//! share one pass: it begins when the row has not changed for [`QUIET_MIN`] plus the time for which it had kept changing, or after
//! [`DELAY_MAX`].

use super::LogStore;
use cloudlysis_machine::store::ERASED_AT;
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table};
use std::time::{Duration, Instant};

const FILE: &str = "erased";
const PAUSE_FACTOR: u32 = 20;
/// Even for a small log, a pass waits this long for its steps and syncs. That time causes no pause.
const SHORTEST_PASS: Duration = Duration::from_secs(4);
const QUIET_MIN: Duration = Duration::from_secs(3);
const QUIET_MAX: Duration = Duration::from_secs(30);
const DELAY_MAX: Duration = Duration::from_mins(10);
/// The number of bytes that one step scans.
const STEP_BYTES: u64 = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Erased {
    pass: Option<Pass>,
    paused_until: Option<Instant>,
    request: Option<Request>,
}

/// A value of the row for which no pass has begun.
#[derive(Debug)]
struct Request {
    stamp: Vec<u8>,
    first_seen_at: Instant,
    changed_at: Instant,
}

#[derive(Debug)]
struct Pass {
    began_at: Instant,
    stamp: Vec<u8>,
    /// The first segment that stays.
    until: u32,
}

impl Erased {
    /// Notes the value of the row, and returns whether a pass must begin.
    fn is_due(&mut self, stamp: &[u8], now: Instant) -> bool {
        let first_seen_at = self.request.as_ref().map_or(now, |request| request.first_seen_at);
        let unchanged = self.request.take().filter(|request| request.stamp == stamp);
        let request =
            unchanged.unwrap_or_else(|| Request { stamp: stamp.to_vec(), first_seen_at, changed_at: now });

        // A node deletes many aggregates in batches. On a slower machine, both a batch and the pause after it take longer.
        let quiet_for = QUIET_MAX.min(QUIET_MIN + (request.changed_at - request.first_seen_at));
        let is_due = now >= request.changed_at + quiet_for || now >= request.first_seen_at + DELAY_MAX;
        self.request = (!is_due).then_some(request);
        is_due
    }

    /// Whether this segment must be removed, however few of its rows are deleted.
    pub(super) fn is_in(&self, segment: u32) -> bool {
        self.pass.as_ref().is_some_and(|pass| segment < pass.until)
    }
}

impl LogStore {
    /// Does a bounded step to remove erased rows from the disk. [`maintain`](Self::maintain) must be called between the
    /// steps. Returns whether a pass is running.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn remove_erased(&mut self, now: Instant) -> Result<bool, StoreError> {
        if self.erased.is_in(self.segments.first()) {
            self.move_rows(STEP_BYTES)?;
            self.syncer.sync_soon();
        } else if let Some(Pass { began_at, stamp, .. }) = self.erased.pass.take() {
            let moved_for = now.duration_since(began_at).saturating_sub(SHORTEST_PASS);
            self.erased.paused_until = Some(now + moved_for * PAUSE_FACTOR);
            match std::fs::write(self.segments.directory().path().join(FILE), stamp) {
                Ok(()) => tracing::info!("the broker's log contains no copies of deleted messages"),
                Err(error) => tracing::warn!(%error, "cannot record that the broker's log was rewritten"),
            }
        } else if self.erased.paused_until.is_none_or(|until| until <= now) {
            self.begin_pass_if_needed(now)?;
        }
        Ok(self.erased.pass.is_some())
    }

    fn begin_pass_if_needed(&mut self, now: Instant) -> Result<(), StoreError> {
        let Some(stamp) = self.begin()?.get(Table::Meta, ERASED_AT)?.map(<[u8]>::to_vec) else {
            return Ok(());
        };
        let is_done =
            std::fs::read(self.segments.directory().path().join(FILE)).is_ok_and(|done| done == stamp);
        if is_done || !self.erased.is_due(&stamp, now) {
            return Ok(());
        }

        self.rotate()?;
        self.erased.pass = Some(Pass { began_at: now, stamp, until: self.segments.last() });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which passes begin, if the row changes in each of the first `erasures` seconds.
    fn passes(erasures: u64) -> Vec<u64> {
        let start = Instant::now();
        let mut erased = Erased::default();
        let is_due = |second: &u64| {
            erased.is_due(&erasures.min(*second).to_be_bytes(), start + Duration::from_secs(*second))
        };
        let quiet_for = QUIET_MAX.as_secs().min(QUIET_MIN.as_secs() + erasures);
        (0..=erasures + quiet_for).filter(is_due).collect()
    }

    #[test]
    fn erasures_in_a_row_share_a_pass_but_cannot_prevent_it() {
        assert_eq!(passes(5), [13]);
        assert_eq!(passes(100), [130]);
        assert_eq!(passes(1_000), [600, 1_030]);
    }
}

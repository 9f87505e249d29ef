//! Removes the bytes of erased rows from the disk: all segments that can contain them are reclaimed.
//!
//! ```text
//! the row `erased_at` has changed ─► a new segment ─► the rows of all older ones are moved ─► these are removed ─► file `erased`
//! ```
//!
//! The file has the value of the row at the beginning of the last complete pass. If it is lost, the pass is repeated.
//!
//! Cost: a pass writes all rows again. The pause after it is [`PAUSE_FACTOR`] times as long as the pass.

use super::LogStore;
use cloudlysis_machine::store::ERASED_AT;
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table};
use std::time::Instant;

const FILE: &str = "erased";
const PAUSE_FACTOR: u32 = 20;
/// The number of bytes that one step scans.
const STEP_BYTES: u64 = 4 << 20;

#[derive(Debug, Default)]
pub(super) struct Erased {
    pass: Option<Pass>,
    paused_until: Option<Instant>,
}

#[derive(Debug)]
struct Pass {
    began_at: Instant,
    stamp: Vec<u8>,
    /// The first segment that stays.
    until: u32,
}

impl Erased {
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
    pub fn remove_erased(&mut self) -> Result<bool, StoreError> {
        if self.erased.is_in(self.segments.first()) {
            self.move_rows(STEP_BYTES)?;
            self.syncer.sync_soon();
        } else if let Some(Pass { began_at, stamp, .. }) = self.erased.pass.take() {
            self.erased.paused_until = Some(Instant::now() + began_at.elapsed() * PAUSE_FACTOR);
            match std::fs::write(self.segments.directory().path().join(FILE), stamp) {
                Ok(()) => tracing::info!("the broker's log contains no copies of deleted messages"),
                Err(error) => tracing::warn!(%error, "cannot record that the broker's log was rewritten"),
            }
        } else if self.erased.paused_until.is_none_or(|until| until <= Instant::now()) {
            self.begin_pass_if_needed()?;
        }
        Ok(self.erased.pass.is_some())
    }

    fn begin_pass_if_needed(&mut self) -> Result<(), StoreError> {
        let Some(stamp) = self.begin()?.get(Table::Meta, ERASED_AT)?.map(<[u8]>::to_vec) else {
            return Ok(());
        };
        if std::fs::read(self.segments.directory().path().join(FILE)).is_ok_and(|done| done == stamp) {
            return Ok(());
        }

        self.rotate()?;
        self.erased.pass = Some(Pass { began_at: Instant::now(), stamp, until: self.segments.last() });
        Ok(())
    }
}

//! The order in which jobs wait: a hybrid logical clock, less the head start of each job.
//!
//! A rank is the time of arrival in microseconds, but always above the last one. So jobs of one millisecond keep their order,
//! also if the wall clock is put back. A priority is a time and not a level, so a routine job is passed only for a while.
//!
//! Durable: the last arrival, in `meta`.

use cloudlysis_machine::cx::StoreCx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::keys::{parse_position, position};
use serde::{Deserialize, Serialize};

const LAST_ARRIVAL: &[u8] = b"last_job_arrival";
const MICROSECONDS_PER_MS: u64 = 1_000;

/// The job with the lowest rank is next.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Rank(u64);

impl Rank {
    pub(super) const fn ahead_by(self, head_start_ms: u64) -> Self {
        Self(self.0.saturating_sub(head_start_ms * MICROSECONDS_PER_MS))
    }

    pub(super) fn in_key(self) -> [u8; 8] {
        position(self.0)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Arrivals {
    last: u64,
}

impl Arrivals {
    pub(super) fn recover(txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self { last: txn.get(Table::Meta, LAST_ARRIVAL)?.and_then(parse_position).unwrap_or(0) })
    }

    /// The rank of a job that arrives now. Without other jobs, a wall clock that was far ahead is forgotten.
    pub(super) fn next(&mut self, now: Wall, has_other_jobs: bool, cx: &mut StoreCx<'_>) -> Rank {
        let lowest = if has_other_jobs { self.last + 1 } else { 0 };
        self.last = lowest.max(now.as_ms().saturating_mul(MICROSECONDS_PER_MS));

        cx.put(Table::Meta, LAST_ARRIVAL, &position(self.last));
        Rank(self.last)
    }
}

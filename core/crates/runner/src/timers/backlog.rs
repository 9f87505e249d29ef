//! What the timers report to metrics: how many are due, and how long the search for them takes.
//!
//! Limit: due timers are counted once in [`COUNT_EVERY_MS`], up to [`COUNT_MAX`].

use super::Timers;
use cloudlysis_machine::wire::keys::position;
use cloudlysis_machine::{Mono, Now, ReadTxn, Result, Table};

const COUNT_EVERY_MS: u64 = 1_000;
const COUNT_MAX: u64 = 100_000;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Backlog {
    due: u64,
    next_count: Option<Mono>,
    /// The current step has searched for due timers.
    has_scanned: bool,
    last_scan_ns: u64,
}

impl Timers {
    /// Counts the timers that are still due after a scan. The table still has the `fired` ones.
    pub(super) fn measure_backlog(&mut self, now: Now, fired: u64, txn: &dyn ReadTxn) -> Result<()> {
        self.backlog.has_scanned = true;
        if self.next_due.is_none_or(|due| due > now.wall) {
            self.backlog.due = self.skipped.count;
            return Ok(());
        }
        if self.backlog.next_count.is_some_and(|at| at > now.mono) {
            return Ok(());
        }

        // Each key begins with the time of its timer.
        let end = position(now.wall.as_ms().saturating_add(1));
        let mut stored = 0;
        for row in Table::TimerDue.rows(txn, b"") {
            if row?.0[..] >= end[..] || stored == COUNT_MAX + fired {
                break;
            }
            stored += 1;
        }

        self.backlog.due = stored.saturating_sub(fired);
        self.backlog.next_count = Some(now.mono.plus_ms(COUNT_EVERY_MS));
        Ok(())
    }

    /// Takes in the duration of the step that has just ended.
    pub fn step_took(&mut self, ns: u64) {
        if std::mem::take(&mut self.backlog.has_scanned) {
            self.backlog.last_scan_ns = ns;
        }
    }

    /// Timers that are due and have not fired, as far as they were counted.
    #[must_use]
    pub fn due(&self) -> u64 {
        self.backlog.due.min(self.pending)
    }

    #[must_use]
    pub const fn last_scan_ns(&self) -> u64 {
        self.backlog.last_scan_ns
    }
}

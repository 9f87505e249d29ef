//! A background pass: work on many rows that is done in small steps between the other work of a machine.
//!
//! ```text
//! idle ── schedule ─► due ── take_step ─► one page of rows ─┬─ there are more ─► schedule, after a pause
//!                                                           └─ it was the last ─► idle, and the cursor is at the start
//! ```
//!
//! The retention, the compression, the index, migrations, erasures, sweeps and the removal of batches each have one.
//!
//! A pass is only in memory. If it must continue after a restart, its owner stores the cursor.

use cloudlysis_machine::{Mono, Now, ReadTxn, Result, Table};

/// A page ends after rows of this size, however few they are.
const PAGE_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Pass {
    due_at: Option<Mono>,
    /// Where the next step continues. It is empty before the first step, and after the last one.
    pub(crate) cursor: Vec<u8>,
}

impl Pass {
    /// A pass that is due at once if it has work, and idle otherwise.
    pub(crate) fn new(has_work: bool) -> Self {
        Self { due_at: has_work.then_some(Mono::ZERO), cursor: Vec::new() }
    }

    /// A pass that continues at a stored cursor.
    pub(crate) const fn at(cursor: Vec<u8>) -> Self {
        Self { due_at: None, cursor }
    }

    pub(crate) const fn deadline(&self) -> Option<Mono> {
        self.due_at
    }

    /// Makes the next step due at this time, unless it is due earlier.
    pub(crate) fn schedule(&mut self, at: Mono) {
        self.due_at = Some(self.due_at.map_or(at, |earlier| earlier.min(at)));
    }

    /// Whether a step is due. Then the pass is idle until that step schedules the next one.
    pub(crate) fn take_step(&mut self, now: Now) -> bool {
        self.due_at.take_if(|at| *at <= now.mono).is_some()
    }

    /// Whether the last page has left rows.
    pub(crate) const fn has_more(&self) -> bool {
        !self.cursor.is_empty()
    }

    /// Reads the next rows with a prefix, and moves the cursor behind them.
    pub(crate) fn next_page(
        &mut self,
        txn: &dyn ReadTxn,
        (table, prefix): (Table, &[u8]),
        rows_max: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        let mut page = Vec::new();
        let mut bytes = 0;
        for row in table.rows(txn, prefix).starting_at(&std::mem::take(&mut self.cursor)) {
            let (key, value) = row?;
            if page.len() == rows_max || bytes > PAGE_BYTES_MAX {
                self.cursor = key;
                break;
            }

            bytes += value.len();
            page.push((key, value));
        }
        Ok(page)
    }
}

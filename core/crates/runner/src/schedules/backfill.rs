//! Backfills: the occurrences of a past time range fire once more, oldest first.
//!
//! ```text
//! request ─► cursor in the row ─► one occurrence fires, the cursor moves in the same commit ─► … ─► no cursor
//!                                  ▲                                       │
//!                                  └───── the previous one has ended ◄─────┘
//! ```
//!
//! A backfill does not change `next` or the last occurrence that fired by the calendar. Its occurrences have their own ids,
//! so an occurrence that fired at its time fires again. A backfill waits while its schedule is paused. It also waits while
//! an occurrence is running or queued, unless the schedule allows it. It has no catch-up limits, skips nothing and adds no
//! jitter: all its occurrences fire.
//!
//! Limits: [`BACKFILL_MAX`] occurrences in a request, and one request at a time in a row. A partition fires one occurrence
//! every [`BACKFILL_PAUSE_MS`], because each may start a saga with many work items.

use super::fire::just_before;
use super::registry::{faults, marks};
use super::row::{Backfill, OperatorRequest, Row, RowKey};
use super::{Occurrence, ScheduleAfterCommand, Schedules};
use cloudlysis_machine::operator::Refusal;
use cloudlysis_machine::{Now, Result, StoreCx, Wall};
use cloudlysis_manifest::manifest::{FiredBy, Overlap, ScheduleDef};

/// The largest number of occurrences in one request.
pub const BACKFILL_MAX: u64 = 1_000;
/// The time between two backfilled occurrences of a partition, in milliseconds.
pub const BACKFILL_PAUSE_MS: u64 = 100;

/// The number of occurrences that the backfill of a row has not fired yet.
pub(super) fn remaining(def: &ScheduleDef, row: &Row) -> u64 {
    let Some(Backfill { next, to, .. }) = &row.backfill else { return 0 };
    def.cadence.count(just_before(*next), *to, BACKFILL_MAX)
}

fn refused(field: &'static str, detail: String) -> Result<ScheduleAfterCommand, Refusal> {
    Err(Refusal::Invalid { field, detail })
}

/// Starts a backfill in a row that has none. A repeated request changes nothing.
pub(super) fn begin(
    def: &ScheduleDef,
    row: &mut Row,
    request: OperatorRequest,
    (from, to): (Wall, Wall),
    cx: &mut StoreCx<'_>,
) -> Result<ScheduleAfterCommand, Refusal> {
    let OperatorRequest { key, at: now, what, .. } = &request;

    // A row remembers only its last requests, and a backfill can outlast that.
    let is_active = row
        .backfill
        .as_ref()
        .is_some_and(|backfill| backfill.key == *key && backfill.from == from && backfill.to == to);
    if is_active || row.was_requested(key, *what)? {
        cx.mark(marks::RECURRING_ASKED_AGAIN);
        return Ok(ScheduleAfterCommand { left: remaining(def, row), ..ScheduleAfterCommand::default() });
    }

    if let Some(Backfill { key, from, to, .. }) = &row.backfill {
        let from = from.rfc3339();
        let to = to.rfc3339();
        let remaining = remaining(def, row);
        let detail = format!(
            "backfill `{key}` from {from} to {to} is still in progress, with {remaining} occurrences left: \
             wait for its end, or stop it"
        );
        return Err(Refusal::Conflict { detail });
    }

    if from > to {
        return refused("from", format!("{} is after `to`", from.rfc3339()));
    }
    if to > *now {
        let clock = now.rfc3339();
        let detail = format!("{} is in the future: the clock of the node says {clock}", to.rfc3339());
        return refused("to", detail);
    }

    // Counts one more than allowed, to notice that there are too many.
    let count = def.cadence.count(just_before(from), to, BACKFILL_MAX + 1);
    let next = def.cadence.after(just_before(from)).filter(|next| *next <= to);
    let Some(next) = next else {
        return refused("from", format!("no occurrence is due from {} to {}", from.rfc3339(), to.rfc3339()));
    };
    if count > BACKFILL_MAX {
        let detail = format!("there are more than {BACKFILL_MAX} occurrences: choose a shorter time");
        return refused("to", detail);
    }

    row.backfill = Some(Backfill { key: key.clone(), from, next, to });
    row.remember_request(request);
    Ok(ScheduleAfterCommand { left: count, ..ScheduleAfterCommand::default() })
}

/// Stops a backfill and drops its other occurrences.
pub(super) fn stop(def: &ScheduleDef, row: &mut Row) -> ScheduleAfterCommand {
    let dropped = remaining(def, row);
    row.counts.dropped += dropped;
    row.backfill = None;
    ScheduleAfterCommand { dropped, ..ScheduleAfterCommand::default() }
}

impl Schedules {
    /// Fires the next backfilled occurrence, in round robin over the rows. Rows that are `busy` in this step are left out.
    pub(super) fn backfill_next(
        &mut self,
        now: Now,
        busy: &[RowKey],
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<Occurrence>> {
        if self.backfill_at > now.mono || self.backfilling.is_empty() {
            return Ok(None);
        }
        self.backfill_at = now.mono.plus_ms(BACKFILL_PAUSE_MS);

        let max = self.config.limits.fired_max;
        for key in Self::next_round(&self.backfilling, self.last_backfilled.as_ref(), max) {
            self.last_backfilled = Some(key.clone());
            if busy.contains(&key) || self.outdated.contains(&key) {
                continue;
            }
            if let Some(occurrence) = self.backfill_row(now, &key, cx)? {
                return Ok(Some(occurrence));
            }
        }
        Ok(None)
    }

    /// Fires the next occurrence of the backfill of one row, unless it has to wait.
    fn backfill_row(&mut self, now: Now, key: &RowKey, cx: &mut StoreCx<'_>) -> Result<Option<Occurrence>> {
        let Some((def, mut row)) = self.look_up(key) else { return Ok(None) };
        // If the clock was put back, the occurrence is not due yet.
        let Some(job) = row.backfill.clone().filter(|job| job.next <= now.wall) else { return Ok(None) };
        let must_wait = row.queued.is_some() || self.is_running(&key.tenant, &row, cx.txn())?;
        if def.overlap != Overlap::Allow && must_wait {
            cx.mark(marks::RECURRING_BACKFILL_WAITED);
            return Ok(None);
        }

        // Injected fault: the cursor does not move on.
        if !self.config.faults.has(faults::RECURRING_BACKFILL_STAYS) {
            let next = def.cadence.after(job.next).filter(|next| *next <= job.to);
            row.backfill = next.map(|next| Backfill { next, ..job.clone() });
        }

        let occurrence = match self.begin(&def, key, &mut row, job.next, FiredBy::Backfill(&job.key)) {
            Ok(occurrence) => {
                cx.mark(marks::RECURRING_BACKFILLED);
                row.counts.backfilled += 1;
                Some(occurrence)
            }
            Err(error) => {
                row.record_error(&error.to_string());
                None
            }
        };
        self.write(key.clone(), row, cx);
        Ok(occurrence)
    }
}

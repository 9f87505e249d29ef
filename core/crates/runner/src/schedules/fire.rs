//! One occurrence: whether it fires, waits, is skipped or is missed, and what it causes.

use super::registry::{faults, marks};
use super::row::{Fired, Row, RowKey, Running};
use super::{Entry, Schedules};
use crate::saga::{Instance, keys};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::{FilledTarget, FiredBy, Overlap, ScheduleDef, ScheduleTarget};
use cloudlysis_manifest::program::{Gas, ProgramError};
use serde_json::Value;
use std::sync::Arc;

/// The largest number of missed occurrences that are counted. More count as this number.
pub(super) const MISSED_MAX: u64 = 1_000;

/// An occurrence that fires.
#[derive(Clone, PartialEq, Debug)]
pub struct Occurrence {
    /// Stays the same if the occurrence fires again after a crash.
    pub id: CommandId,
    pub schedule: Name,
    pub tenant: TenantId,
    /// The value of `occurrence` in templates.
    pub seen: Value,
    /// What the occurrence starts.
    pub target: FilledTarget,
}

pub(super) const fn is_for_saga(def: &ScheduleDef) -> bool {
    matches!(def.target, ScheduleTarget::Saga { .. })
}

/// When an occurrence fires, with jitter. The result is the same on every machine, and before the next occurrence.
pub(super) fn fires_at(def: &ScheduleDef, tenant: &TenantId, due: Wall) -> Wall {
    if def.jitter_ms == 0 {
        return due;
    }

    // The jitter is a hash of the id of the occurrence, so it needs no random source.
    let gap = def.cadence.after(due).map_or(u64::MAX, |next| next.as_ms() - due.as_ms());
    let id = def.occurrence_id(tenant, due, FiredBy::Calendar);
    let hash =
        id.as_str().bytes().fold(0_u64, |sum, byte| sum.wrapping_mul(31).wrapping_add(u64::from(byte)));
    let jitter_ms_max = def.jitter_ms.min(gap - 1);
    Wall::from_ms(due.as_ms().saturating_add(hash % (jitter_ms_max + 1)))
}

/// One millisecond earlier. The calendar looks strictly after a time, so this includes an occurrence at `at`.
pub(super) const fn just_before(at: Wall) -> Wall {
    Wall::from_ms(at.as_ms().saturating_sub(1))
}

/// The first occurrence that is not missed, starting with `next`, and the number of missed occurrences before it.
pub(super) fn catch_up(def: &ScheduleDef, next: Wall, now: Wall) -> (Option<Wall>, u64) {
    let cadence = &def.cadence;
    let occurrences_max = def.catch_up.occurrences_max;

    // Occurrences before the window are too old. Jitter does not count as being late.
    let oldest = Wall::from_ms(now.as_ms().saturating_sub(def.catch_up.window_ms + def.jitter_ms));
    let mut first = if next >= oldest { Some(next) } else { cadence.after(just_before(oldest)) };

    // Of the others, only the newest `occurrences_max` fire.
    if let Some(from) = first
        && cadence.count(just_before(from), now, occurrences_max + 1) > occurrences_max
    {
        // Finds the earliest time after which there are not too many occurrences.
        let mut low = from.as_ms();
        let mut high = now.as_ms();
        while low < high {
            let middle = low + (high - low) / 2;
            if cadence.count(Wall::from_ms(middle), now, occurrences_max + 1) <= occurrences_max {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        first = cadence.after(Wall::from_ms(low));
    }

    let missed = if first == Some(next) {
        0
    } else {
        cadence.count(just_before(next), first.map_or(now, just_before), MISSED_MAX)
    };
    (first, missed)
}

impl Schedules {
    /// Handles the next occurrence of a row, which is due. An occurrence for a saga fires only if it is due by `until`.
    pub(super) fn on_due(
        &mut self,
        now: Now,
        until: Wall,
        key: &RowKey,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<Occurrence>> {
        let Some((def, mut row)) = self.look_up(key) else { return Ok(None) };
        let Some(next) = row.next else { return Ok(None) };

        let (mut first, mut missed) = catch_up(&def, next, now.wall);
        // Injected fault: if several occurrences are due, none of them fires or counts as missed.
        if self.config.faults.has(faults::RECURRING_FORGET_MISSED) && def.cadence.count(next, now.wall, 1) > 0
        {
            first = def.cadence.after(now.wall);
            missed = 0;
        }
        if missed > 0 {
            cx.mark(marks::RECURRING_MISSED);
        }
        row.counts.missed += missed;

        let until = if is_for_saga(&def) { until.min(now.wall) } else { now.wall };
        let due =
            first.filter(|first| *first <= until || self.config.faults.has(faults::RECURRING_TRUST_SLEEP));
        let Some(due) = due else {
            // All occurrences that may fire now were missed.
            row.next = first;
            self.write(key.clone(), row, cx);
            return Ok(None);
        };
        if !self.config.faults.has(faults::RECURRING_FIRE_AND_STAY) {
            row.next = def.cadence.after(due);
        }

        let is_running = def.overlap != Overlap::Allow && self.is_running(&key.tenant, &row, cx.txn())?;
        // Late occurrences did not overlap at their times, so each waits for the one before it. Injected fault: they are skipped.
        let is_late = row.late_until >= Some(due) && !self.config.faults.has(faults::RECURRING_SKIPS_LATE);
        let overlap = if is_late && def.overlap == Overlap::Skip { Overlap::QueueOne } else { def.overlap };
        let fires = match (overlap, row.queued) {
            // The queued occurrence fires first.
            (_, Some(queued)) if !is_running => {
                row.queued = Some(due);
                Some(queued)
            }
            (_, None) if !is_running => Some(due),
            (Overlap::QueueOne, None) => {
                cx.mark(marks::RECURRING_QUEUED);
                row.queued = Some(due);
                None
            }
            (Overlap::Skip | Overlap::Allow, _) | (Overlap::QueueOne, Some(_)) => {
                cx.mark(marks::RECURRING_SKIPPED);
                row.counts.skipped += 1;
                None
            }
        };

        if !is_late {
            let is_behind = fires.is_some() && row.next.is_some_and(|next| next <= now.wall);
            row.late_until = is_behind.then_some(now.wall);
        }
        let occurrence = fires.and_then(|due| self.fire(now, &def, key, &mut row, due));
        self.write(key.clone(), row, cx);
        Ok(occurrence)
    }

    /// Fires the queued occurrence of a row, if the previous one has ended.
    pub(super) fn on_waiting(
        &mut self,
        now: Now,
        key: &RowKey,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<Occurrence>> {
        let Some((def, mut row)) = self.look_up(key) else { return Ok(None) };
        if self.is_running(&key.tenant, &row, cx.txn())? {
            return Ok(None);
        }
        // If the clock was put back, the occurrence is not due yet.
        let Some(due) = row.queued.take_if(|due| *due <= now.wall) else { return Ok(None) };
        let occurrence = self.fire(now, &def, key, &mut row, due);
        self.write(key.clone(), row, cx);
        Ok(occurrence)
    }

    /// The definition of a schedule, and a copy of its row to change and write back.
    pub(super) fn look_up(&self, key: &RowKey) -> Option<(Arc<ScheduleDef>, Row)> {
        let Entry { row, .. } = self.rows.get(key)?;
        Some((self.config.definitions.get(&key.schedule)?.clone(), row.clone()))
    }

    /// A deferred occurrence counts as running.
    pub(crate) fn set_deferred(&mut self, key: RowKey, is_deferred: bool, cx: &mut StoreCx<'_>) {
        if let Some((_, row)) = self.look_up(&key) {
            self.write(key, Row { is_deferred, ..row }, cx);
        }
    }

    /// Whether the last occurrence is still running.
    pub(super) fn is_running(&self, tenant: &TenantId, row: &Row, txn: &dyn ReadTxn) -> Result<bool> {
        if self.config.faults.has(faults::RECURRING_IGNORE_OVERLAP) {
            return Ok(false);
        }
        match &row.running {
            None => Ok(false),
            Some(Running::Work { .. }) => Ok(true),
            Some(Running::Instance { .. }) if row.is_deferred => Ok(true),
            Some(Running::Instance { saga, correlation }) => {
                let row = txn.get(Table::Saga, &keys::saga(tenant, saga, correlation))?;
                Ok(row.map(Instance::decode).transpose()?.is_some_and(|instance| !instance.status.is_final()))
            }
        }
    }

    /// Fires an occurrence by the calendar.
    /// `None` if its templates fail. The row then records the error, and the occurrence is not tried again.
    fn fire(
        &self,
        now: Now,
        def: &ScheduleDef,
        key: &RowKey,
        row: &mut Row,
        due: Wall,
    ) -> Option<Occurrence> {
        row.fired = Some(Fired { due, at: now.wall });
        let result = self.begin(def, key, row, due, FiredBy::Calendar);
        match &result {
            Ok(_) => row.counts.fired += 1,
            Err(error) => row.record_error(&error.to_string()),
        }
        result.ok()
    }

    /// Creates an occurrence, and stores that it is running.
    pub(super) fn begin(
        &self,
        def: &ScheduleDef,
        key: &RowKey,
        row: &mut Row,
        due: Wall,
        by: FiredBy<'_>,
    ) -> Result<Occurrence, ProgramError> {
        let RowKey { schedule, tenant } = key.clone();
        let id = def.occurrence_id(&tenant, due, by);
        let seen = def.occurrence(&tenant, due, by);
        let target = def.fill(&seen, &mut Gas::new(self.config.gas_max))?;

        row.running = Some(match &target {
            FilledTarget::Saga { saga, correlation, .. } => {
                Running::Instance { saga: saga.clone(), correlation: correlation.clone() }
            }
            FilledTarget::Command { .. } | FilledTarget::Effect { .. } => Running::Work { id: id.clone() },
        });
        Ok(Occurrence { id, schedule, tenant, seen, target })
    }
}

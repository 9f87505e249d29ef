//! Recurring schedules: every occurrence that is due by the calendar fires once, for each tenant of the schedule.
//!
//! ```text
//! next ── due by the wall clock ──┬─► fired: returned to the caller, in the commit that moves `next`
//!                                 ├─► skipped (`skip`): the previous occurrence is still running
//!                                 ├─► queued (`queue_one`) ── the previous occurrence has ended ─► fired
//!                                 ├─► missed: too old to catch up with, or one of too many
//!                                 └─► paused: stays due until an operator resumes the schedule
//! ```
//!
//! A schedule has one row for each tenant. `next` is the first occurrence that has neither fired nor been skipped, and it
//! only moves forward. Everything that an occurrence causes is part of the commit that moves `next`. So after a crash
//! before this commit the occurrence fires again, and after this commit it never does. The id of an occurrence derives from
//! schedule, tenant and time, and identifies what the occurrence causes.
//!
//! The wall clock decides, as for timers. If it is put back, later occurrences are delayed, and none is repeated. If it is
//! put forward, occurrences are late, and the manifest says which of them still fire. These wait for each other, and are not skipped. If the times of a schedule are
//! changed, it continues with the first new time after now and after the last occurrence that fired. If a schedule is
//! removed, its rows are deleted.
//!
//! An operator can pause a schedule ([`Verb`]). Then nothing fires by the calendar, and the schedule catches up when it is
//! resumed. An operator can also trigger an occurrence, even during a pause. It has its own id and does not move `next`,
//! and a second request with the same key fires nothing. In the same way, the occurrences of a past time range can fire
//! once more, one after the other ([`backfill`]).
//!
//! The caller says up to which time occurrences for sagas may fire, as for timers.
//!
//! An occurrence is running while its saga instance has not ended, its command has no response, or its effect is not settled.
//!
//! Durable: `schedule`. Derived on recovery: all rows, ordered by due time. Lost on purpose: the time of the next check, and
//! the time of the last backfilled occurrence.
//!
//! - INV-CRON-1: an occurrence fires at most once. The occurrences of a schedule and a tenant fire in the order of their
//!   times.
//! - INV-CRON-2: no occurrence fires before its time by the wall clock.
//! - INV-CRON-3: every due occurrence fires, unless it is missed, or skipped because the previous one is still running.
//! - INV-CRON-4: memory and table contain the same rows.
//! - INV-CRON-5: no occurrence fires while the previous one is running, unless the schedule allows it.
//! - INV-CRON-6: while a schedule is paused, only triggered occurrences fire.
//! - INV-CRON-7: an occurrence that an operator requests fires once. A backfill fires all its occurrences, unless it is
//!   stopped.
//!
//! Limits: [`FIRED_MAX`] occurrences in one step, because each may start a saga with many work items; [`ASKED_MAX`]
//! operator requests in a row; the limits of [`backfill`]. Manifests limit the number of schedules, and of the tenants that
//! they name (for the others: `all_tenants`). All rows are in memory.
//!
//! Not here: what an occurrence means to a saga, an aggregate or an effect, and when it is due
//! ([`calendar`](cloudlysis_machine::calendar)).

mod all_tenants;
pub mod backfill;
mod fire;
pub mod keys;
mod operate;
pub mod queries;
pub mod registry;
mod row;
#[cfg(test)]
pub(crate) mod tests;

pub use fire::Occurrence;
pub use operate::{CommandResult, Operation, ScheduleAfterCommand, Verb};
pub use row::{ASKED_MAX, Backfill, Counts, Fired, OperatorRequest, Paused, Request, Row, RowKey, Running};

use crate::timers::Limits;
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_machine::{
    CollectTree, InjectedFaults, Mono, Now, ReadTxn, Result, StoreCx, Table, Wall, invariant,
};
use cloudlysis_manifest::manifest::{ScheduleDef, ScheduleTarget};
use registry::{faults, invariants};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

/// The largest number of occurrences that fire by the calendar in one step. As many queued occurrences may fire too.
pub const FIRED_MAX: usize = 3;

/// The configuration of [`Schedules`].
#[derive(Clone, PartialEq, Debug)]
pub struct Config {
    pub definitions: BTreeMap<Name, Arc<ScheduleDef>>,
    /// The tenants of the partition, for schedules with `tenants: all`.
    pub tenants: Tenants,
    pub erased: Erased,
    /// The limits of timers.
    pub limits: Limits,
    /// Gas limit for the templates of one occurrence.
    pub gas_max: u64,
    pub faults: InjectedFaults,
}

/// A row, and when its next occurrence fires.
#[derive(Clone, PartialEq, Debug)]
struct Entry {
    row: Row,
    /// When the next occurrence fires, with jitter; `None` if none is due by the calendar.
    fires_at: Option<Wall>,
}

/// The recurring schedules of one partition. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Schedules {
    config: Config,
    rows: BTreeMap<RowKey, Entry>,
    /// Derived: when the next occurrence of each row fires, in order.
    due: BTreeSet<(Wall, RowKey)>,
    /// Derived: the entries of `due` whose target is a saga.
    due_for_sagas: BTreeSet<(Wall, RowKey)>,
    /// Derived: rows with a queued occurrence.
    waiting: BTreeSet<RowKey>,
    /// Derived: rows by the command or effect that is running.
    by_work: BTreeMap<(TenantId, CommandId), RowKey>,
    /// Derived: rows that do not match their definition yet.
    outdated: BTreeSet<RowKey>,
    /// The schedules for all tenants that have got the list of tenants.
    listed: BTreeSet<Name>,
    /// The last row whose queued occurrence was checked. Rows are checked in round robin.
    last_checked: Option<RowKey>,
    /// Derived: rows with a backfill.
    backfilling: BTreeSet<RowKey>,
    /// The last row that was backfilled. Rows are backfilled in round robin.
    last_backfilled: Option<RowKey>,
    /// When the next occurrence may be backfilled.
    backfill_at: Mono,
    /// When the next tick is needed; `None` if nothing is due or waits.
    next_check: Option<Mono>,
}

impl Schedules {
    /// Reads all rows, and finds those that the definitions add, change or remove.
    pub fn recover(config: Config, txn: &dyn ReadTxn) -> Result<Self> {
        let rows = read_rows(txn)?;

        // A row is outdated if it is missing, has no definition, or was written for other times.
        let named = config
            .definitions
            .values()
            .flat_map(|def| def.tenants.iter().map(|tenant| RowKey::new(&def.name, tenant)));
        let allowed = rows.keys().filter(|key| config.allows(key)).cloned();
        let with_hash = |key: RowKey| {
            let hash = config.definitions.get(&key.schedule)?.hash.as_str();
            Some((key, hash))
        };
        let defined: BTreeMap<RowKey, &str> = named.chain(allowed).filter_map(with_hash).collect_tree();
        let differs =
            |key: &&RowKey| rows.get(*key).map(|row| row.times.as_str()) != defined.get(*key).copied();
        let outdated: BTreeSet<RowKey> =
            rows.keys().chain(defined.keys()).filter(differs).cloned().collect_tree();

        let listed = all_tenants::read_listed(txn)?;
        let next_check =
            (!rows.is_empty() || !outdated.is_empty() || !listed.is_empty()).then_some(Mono::ZERO);
        let mut recurring = Self {
            config,
            rows: BTreeMap::new(),
            due: BTreeSet::new(),
            due_for_sagas: BTreeSet::new(),
            waiting: BTreeSet::new(),
            by_work: BTreeMap::new(),
            outdated,
            listed,
            last_checked: None,
            backfilling: BTreeSet::new(),
            last_backfilled: None,
            backfill_at: Mono::ZERO,
            next_check,
        };
        for (key, row) in rows {
            recurring.index(key, row);
        }
        Ok(recurring)
    }

    /// Returns the occurrences that fire now. Those for sagas fire only if they are due by `until`. The caller must
    /// handle them in the same step.
    pub fn tick(&mut self, now: Now, until: Wall, cx: &mut StoreCx<'_>) -> Result<Vec<Occurrence>> {
        if self.next_check.is_none_or(|at| at > now.mono) {
            return Ok(Vec::new());
        }

        self.forget_outdated_lists(cx);

        // Rows that do not match their definition are updated first. Until then they fire nothing.
        let max = self.config.limits.fired_max;
        let outdated: Vec<RowKey> = self.outdated.iter().take(max).cloned().collect();
        for key in outdated {
            self.reconcile(now, key, cx);
        }

        let max = max.min(FIRED_MAX);
        // Injected fault: occurrences count as due whatever the clock says.
        let ignores_clock = self.config.faults.has(faults::RECURRING_TRUST_SLEEP);
        let is_due = |(at, _): &&(Wall, RowKey)| *at <= now.wall || ignores_clock;
        let due = self
            .due
            .iter()
            .take_while(is_due)
            .filter(|entry| !self.is_kept_back(now, until, entry))
            .map(|(_, key)| key);
        let due: Vec<RowKey> = due.filter(|key| !self.outdated.contains(*key)).take(max).cloned().collect();
        let mut fired = Vec::new();
        for key in &due {
            fired.extend(self.on_due(now, until, key, cx)?);
        }

        // At most one occurrence of a row fires in a step, because a step does not see what it has caused.
        let waiting = Self::next_round(&self.waiting, self.last_checked.as_ref(), max);
        self.last_checked = waiting.last().cloned();
        for key in &waiting {
            if !due.contains(key) && !self.outdated.contains(key) {
                fired.extend(self.on_waiting(now, key, cx)?);
            }
        }

        let busy: Vec<RowKey> = due.into_iter().chain(waiting).collect();
        fired.extend(self.backfill_next(now, &busy, cx)?);
        self.next_check = self.find_next_check(now, until);
        Ok(fired)
    }

    /// Whether an entry of `due` is due by the clock, but is for a saga and later than `until`.
    fn is_kept_back(&self, now: Now, until: Wall, entry: &(Wall, RowKey)) -> bool {
        let (at, _) = *entry;
        until < at && at <= now.wall && self.due_for_sagas.contains(entry)
    }

    /// When the next occurrence fires by the calendar, and its schedule.
    #[must_use]
    pub fn next_due(&self) -> Option<(Wall, &Name)> {
        self.due.first().map(|(at, key)| (*at, &key.schedule))
    }

    /// When the next occurrence for a saga fires by the calendar.
    #[must_use]
    pub fn next_due_for_sagas(&self) -> Option<Wall> {
        self.due_for_sagas.first().map(|(at, _)| *at)
    }

    /// Asks for a tick at once if an occurrence for a saga is due by `until`.
    pub fn wake(&mut self, now: Now, until: Wall) {
        if self.next_due_for_sagas().is_some_and(|due| due <= until.min(now.wall)) {
            self.next_check = Some(now.mono);
        }
    }

    /// A saga instance has ended, so queued occurrences may be able to fire.
    pub fn on_instance_ended(&mut self, now: Now) {
        if !self.waiting.is_empty() {
            self.next_check = Some(now.mono);
        }
    }

    /// The command of an occurrence was answered, or its effect was settled; `error` says why it failed. Returns whether the
    /// id belongs to an occurrence.
    pub fn ended(
        &mut self,
        now: Now,
        tenant: &TenantId,
        id: &CommandId,
        error: Option<&str>,
        cx: &mut StoreCx<'_>,
    ) -> bool {
        let Some(key) = self.by_work.get(&(tenant.clone(), id.clone())).cloned() else { return false };
        let Some(Entry { row, .. }) = self.rows.get(&key) else { return false };

        let mut row = row.clone();
        row.running = None;
        if let Some(error) = error {
            row.record_error(error);
        }
        self.write(key, row, cx);
        self.on_instance_ended(now);
        true
    }

    /// Adds, changes or removes a row so that it matches its definition.
    fn reconcile(&mut self, now: Now, key: RowKey, cx: &mut StoreCx<'_>) {
        self.outdated.remove(&key);
        let def = self.config.definitions.get(&key.schedule).filter(|_| self.config.allows(&key));
        let Some(def) = def else {
            cx.delete(Table::Recurring, &key.encode());
            self.unindex(&key);
            return;
        };

        let row = match self.rows.get(&key) {
            None => Row::new(&def.hash, def.cadence.after(now.wall)),
            Some(Entry { row, .. }) => {
                // The new times begin after now, and after the last occurrence in case the clock was put back.
                let fired = row.fired.as_ref().map_or(now.wall, |fired| fired.due.max(now.wall));
                let next = def.cadence.after(fired);
                let mut row =
                    Row { times: def.hash.clone(), next, queued: None, late_until: None, ..row.clone() };
                if row.backfill.take().is_some() {
                    row.error =
                        Some("a backfill was stopped because the times of the schedule have changed".into());
                }
                row
            }
        };
        self.write(key, row, cx);
    }

    /// Stages a row, and updates memory.
    fn write(&mut self, key: RowKey, row: Row, cx: &mut StoreCx<'_>) {
        if !self.config.faults.has(faults::RECURRING_ROW_NOT_STORED) {
            cx.put(Table::Recurring, &key.encode(), &row.encode());
        }
        self.index(key, row);
    }

    /// Keeps a row in memory, and adds it to the derived sets. A paused row is in none of those that fire.
    fn index(&mut self, key: RowKey, row: Row) {
        self.unindex(&key);
        let def = self.config.definitions.get(&key.schedule);
        let paused = row.paused.is_some() && !self.config.faults.has(faults::RECURRING_PAUSE_LEAKS);
        let waits_for_queued = row.queued.is_some() && row.next <= row.late_until;
        let fires_at = match (def, row.next) {
            (Some(def), Some(next)) if !paused && !waits_for_queued => {
                Some(fire::fires_at(def, &key.tenant, next))
            }
            _ => None,
        };

        if let Some(fires_at) = fires_at {
            self.due.insert((fires_at, key.clone()));
            if def.is_some_and(|def| fire::is_for_saga(def)) {
                self.due_for_sagas.insert((fires_at, key.clone()));
            }
        }
        if row.queued.is_some() && !paused {
            self.waiting.insert(key.clone());
        }
        if row.backfill.is_some() && !paused {
            self.backfilling.insert(key.clone());
        }
        if let Some(Running::Work { id }) = &row.running {
            self.by_work.insert((key.tenant.clone(), id.clone()), key.clone());
        }

        self.rows.insert(key, Entry { row, fires_at });
    }

    /// Removes a row from memory, and from the sets to which `index` has added it. The table is not changed.
    fn unindex(&mut self, key: &RowKey) {
        self.waiting.remove(key);
        self.backfilling.remove(key);
        let Some(Entry { row, fires_at }) = self.rows.remove(key) else { return };
        if let Some(fires_at) = fires_at {
            let entry = (fires_at, key.clone());
            self.due.remove(&entry);
            self.due_for_sagas.remove(&entry);
        }
        if let Some(Running::Work { id }) = row.running {
            self.by_work.remove(&(key.tenant.clone(), id));
        }
    }

    /// The next keys of a set after the last one that was checked, in round robin.
    fn next_round(keys: &BTreeSet<RowKey>, last: Option<&RowKey>, max: usize) -> Vec<RowKey> {
        let later = keys.range((last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let earlier = last.into_iter().flat_map(|last| keys.range(..=last));
        later.chain(earlier).take(max).cloned().collect()
    }

    /// When the next tick is needed: for an outdated row, a due or queued occurrence, or a backfill.
    fn find_next_check(&self, now: Now, until: Wall) -> Option<Mono> {
        if !self.outdated.is_empty() {
            return Some(now.mono);
        }

        // The wall clock can be changed, so it is read at least this often while something depends on it.
        let check_ms_max = self.config.limits.clock_check_ms_max;
        let next = self.due.iter().find(|entry| !self.is_kept_back(now, until, entry));
        let next_in_ms = next.map_or(check_ms_max, |(at, _)| at.ms_since(now.wall).min(check_ms_max));
        let needs_clock = !self.due.is_empty() || !self.waiting.is_empty();
        let clock_check_at = needs_clock.then(|| now.mono.plus_ms(next_in_ms));

        let backfill_at = (!self.backfilling.is_empty()).then_some(self.backfill_at);
        clock_check_at.into_iter().chain(backfill_at).min()
    }

    /// When the next tick is needed.
    #[must_use]
    pub const fn deadline(&self) -> Option<Mono> {
        self.next_check
    }

    /// All rows, in the order of their keys.
    pub fn rows(&self) -> impl Iterator<Item = (&RowKey, &Row)> {
        self.rows.iter().map(|(key, entry)| (key, &entry.row))
    }

    /// The schedules that start sagas, each with its saga. Even one that was not due may have been triggered.
    pub(crate) fn of_sagas(&self) -> impl Iterator<Item = (&RowKey, &Name)> {
        let missing = self.outdated.iter().filter(|key| !self.rows.contains_key(key));

        self.rows.keys().chain(missing).filter_map(|key| {
            match &self.config.definitions.get(&key.schedule)?.target {
                ScheduleTarget::Saga { saga, .. } => Some((key, saga)),
                ScheduleTarget::Command { .. } | ScheduleTarget::Effect { .. } => None,
            }
        })
    }

    /// The state that a recovered machine must have too.
    #[must_use]
    pub fn durable(&self) -> BTreeMap<RowKey, Row> {
        self.rows().map(|(key, row)| (key.clone(), row.clone())).collect_tree()
    }

    /// Checks the invariants.
    pub fn check(&self, txn: &dyn ReadTxn) -> Result<()> {
        let stored = read_rows(txn)?;
        let agree = self.rows().eq(stored.iter());
        invariant!(
            agree,
            invariants::CRON_4,
            "{} rows are in memory, {} in the table",
            self.rows.len(),
            stored.len()
        );
        let due = self.rows.values().filter(|entry| entry.fires_at.is_some()).count();
        invariant!(
            due == self.due.len(),
            invariants::CRON_4,
            "{due} rows are due, but {} are in the queue",
            self.due.len()
        );

        self.rows().try_for_each(|(key, row)| check_order(key, row))
    }

    /// Checks the rows that a turn changed.
    pub fn check_changes(&self, txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<()> {
        for bytes in changed.keys(Table::Recurring) {
            let Some(key) = RowKey::parse(bytes) else { continue };
            let stored = txn.get(Table::Recurring, bytes)?.and_then(Row::decode);
            let in_memory = self.rows.get(&key).map(|entry| &entry.row);
            invariant!(
                in_memory == stored.as_ref(),
                invariants::CRON_4,
                "{key:?} is {in_memory:?} in memory, but {stored:?} in the table"
            );
            if let Some(row) = in_memory {
                check_order(&key, row)?;
            }
        }
        Ok(())
    }
}

fn read_rows(txn: &dyn ReadTxn) -> Result<BTreeMap<RowKey, Row>> {
    let mut rows = BTreeMap::new();
    for row in Table::Recurring.rows(txn, b"") {
        let (key, row) = row?;
        let corrupt =
            || Table::Recurring.corrupt(format!("{} is not a row of a schedule", key.escape_ascii()));
        rows.extend([RowKey::parse(&key).zip(Row::decode(&row)).ok_or_else(corrupt)?]);
    }
    Ok(rows)
}

/// INV-CRON-1: the next occurrence is later than those that have fired or are queued.
fn check_order(key: &RowKey, row: &Row) -> Result<()> {
    let last = row.fired.as_ref().map(|fired| fired.due).max(row.queued);
    let passed = row.next.zip(last).is_none_or(|(next, last)| next > last);
    invariant!(passed, invariants::CRON_1, "{key:?}: {last:?} has fired, but {:?} is next", row.next);
    Ok(())
}

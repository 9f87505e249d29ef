//! Durable timers of saga instances: each timer fires once, when it is due.
//!
//! ```text
//! set ─► pending ── due by the wall clock ─► fired: returned to the caller, in the commit that removes the timer
//!           └───── cancelled ─► removed
//! ```
//!
//! A timer has two rows: one is ordered by due time, the other by id. A tick reads only the timers that are due, and the
//! next one. The caller handles a fired timer in the same commit. So after a crash before this commit the timer fires
//! again, and after this commit it never does.
//!
//! The wall clock decides, because due times are wall-clock times. It can be changed, so a machine with pending timers
//! checks it at least every `clock_check_ms_max`. If the clock is put forward, timers fire at the next check. If it is put
//! back, the timers that have not fired are delayed.
//!
//! The caller says up to which time timers may fire, and can make single timers wait. These are skipped. They are visited
//! again at the interval of the clock check, or less often if there are very many.
//!
//! Durable: `timer_due`, `timer`. Derived on recovery: the number of pending timers, and the first due time. Lost on
//! purpose: the time of the next check, and which timers were skipped.
//!
//! - INV-SCH-1: both tables contain the same timers.
//! - INV-SCH-2: a timer fires once, or is cancelled. It fires and is removed in one commit.
//! - INV-SCH-3: no timer fires before its time by the wall clock.
//! - INV-SCH-4: at most `fired_max` timers fire in one step. The others follow at once.
//!
//! Not here: what a timer means to its saga, [recurring](crate::schedules) schedules, and how many timers a saga may set.

mod backlog;
pub mod keys;
pub mod registry;
#[cfg(test)]
pub(crate) mod tests;

use backlog::Backlog;
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::store::count_prefix;
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::{InjectedFaults, Mono, Now, ReadTxn, Result, StoreCx, Table, Wall, invariant};
use registry::{faults, invariants, marks};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Most timers that are skipped in one step.
const SKIPPED_AT_ONCE_MAX: u64 = 1_024;
/// With this many skipped timers, the pause before they are visited again is twice as long.
const SKIPPED_FOR_EACH_PAUSE: u64 = 10_000;

const TIMERS: TypedTable<Timer> = TypedTable::json(Table::TimerDue);

/// Whether a timer that is due must wait.
pub type MustWait<'w> = dyn Fn(&Timer) -> Result<bool> + 'w;

/// Limits for the timers of a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Timers that fire in one step.
    pub fired_max: usize,
    /// The longest time between two checks of the wall clock while a timer is pending, in milliseconds.
    pub clock_check_ms_max: u64,
    /// How long a stored message may need to reach the server of its consumer, in milliseconds. A timer fires this much
    /// after its time. It is also the shortest interval at which the broker is asked for the sake of timers.
    pub settle_ms: u64,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Timer {
    /// Derived from what set the timer, so setting the same timer twice has no effect.
    pub id: CommandId,
    pub tenant: TenantId,
    pub saga: Name,
    /// The id of the saga instance.
    pub correlation: EntityId,
    /// The name of the timer in the manifest.
    pub name: Name,
    pub due: Wall,
    pub context: Context,
}

/// The timers of one partition. See the module documentation.
#[derive(Clone, PartialEq, Debug)]
pub struct Timers {
    limits: Limits,
    faults: InjectedFaults,
    /// Derived: the number of rows in the table.
    pending: u64,
    /// When to check for due timers; `None` if no timer is pending.
    next_check: Option<Mono>,
    /// No timer is due before this time, except those that were skipped. It is too early after a cancellation.
    next_due: Option<Wall>,
    skipped: Skipped,
    backlog: Backlog,
}

/// The timers that are due, but had to wait.
#[derive(Clone, PartialEq, Debug, Default)]
struct Skipped {
    /// All timers with smaller keys in the index by due time were skipped.
    cursor: Vec<u8>,
    /// How many timers were skipped. Some may be gone since.
    count: u64,
    /// When they are visited again.
    visit_at: Option<Mono>,
}

/// What one step has found in the index by due time.
#[derive(Default)]
struct Scanned {
    fired: Vec<Timer>,
    /// The time of the first timer that was neither fired nor skipped.
    next_due: Option<Wall>,
}

impl Timers {
    /// Counts the pending timers.
    pub fn recover(limits: Limits, faults: InjectedFaults, txn: &dyn ReadTxn) -> Result<Self> {
        // The count is not stored, so the table is read once at every start.
        let pending = count_prefix(txn, Table::Timer, b"", u64::MAX)?;

        let next_check = (pending > 0).then_some(Mono::ZERO);
        Ok(Self {
            limits,
            faults,
            pending,
            next_check,
            next_due: first_due(txn)?,
            skipped: Skipped::default(),
            backlog: Backlog::default(),
        })
    }

    /// Sets a timer. If there is a timer with this id, nothing changes.
    pub fn set(&mut self, now: Now, timer: &Timer, cx: &mut StoreCx<'_>) -> Result<()> {
        let by_id = keys::timer(&timer.tenant, &timer.id);
        if cx.txn().get(Table::Timer, &by_id)?.is_some() {
            return Ok(());
        }

        let by_time = keys::timer_due(timer.due, &timer.tenant, &timer.id);
        TIMERS.put(&by_time, timer, cx);
        cx.put(Table::Timer, &by_id, &keys::position(timer.due.as_ms()));
        self.pending += 1;

        if by_time < self.skipped.cursor {
            self.skipped.cursor = by_time;
        }
        self.expect(now, timer.due);
        Ok(())
    }

    /// Prepares for a timer that is due at this time.
    pub fn expect(&mut self, now: Now, due: Wall) {
        let at = self.check_time(now, due);
        self.next_check = Some(self.next_check.map_or(at, |current| current.min(at)));
        self.next_due = Some(self.next_due.map_or(due, |current| current.min(due)));
    }

    /// Cancels a timer. If it has fired or does not exist, nothing changes.
    pub fn cancel(&mut self, tenant: &TenantId, id: &CommandId, cx: &mut StoreCx<'_>) -> Result<()> {
        let by_id = keys::timer(tenant, id);
        let Some(row) = cx.txn().get(Table::Timer, &by_id)? else { return Ok(()) };
        let due = read_due(row)?;
        cx.delete(Table::Timer, &by_id);
        // Injected fault: the timer stays in the index by due time.
        if !self.faults.has(faults::SCHEDULE_HALF_CANCELLED) {
            cx.delete(Table::TimerDue, &keys::timer_due(due, tenant, id));
        }
        self.pending -= 1;
        Ok(())
    }

    /// Removes the timers that are due by `until` and need not wait, and returns them. The caller must handle them in the
    /// same step.
    pub fn tick(
        &mut self,
        now: Now,
        until: Wall,
        must_wait: &MustWait<'_>,
        cx: &mut StoreCx<'_>,
    ) -> Result<Vec<Timer>> {
        if self.skipped.visit_at.is_some_and(|at| at <= now.mono) {
            self.skipped = Skipped::default();
        } else if self.next_check.is_none_or(|at| at > now.mono) {
            return Ok(Vec::new());
        }

        let until = until.min(now.wall);
        let Scanned { fired, next_due } = self.scan(now, until, must_wait, cx.txn())?;
        if !self.faults.has(faults::SCHEDULE_FIRE_AND_KEEP) {
            for Timer { id, tenant, due, .. } in &fired {
                cx.delete(Table::TimerDue, &keys::timer_due(*due, tenant, id));
                cx.delete(Table::Timer, &keys::timer(tenant, id));
            }
            self.pending -= fired.len() as u64;
        }

        let fired_max = self.limits.fired_max;
        invariant!(fired.len() <= fired_max, invariants::SCH_4, "{} timers fire in one step", fired.len());
        if fired.len() == fired_max {
            cx.mark(marks::SCHEDULE_CROWDED);
        }

        self.plan_next_tick(now, until, next_due);
        self.measure_backlog(now, fired.len() as u64, cx.txn())?;
        Ok(fired)
    }

    /// Visits the timers that are due by `until`, in order, as many as one step can take.
    fn scan(
        &mut self,
        now: Now,
        until: Wall,
        must_wait: &MustWait<'_>,
        txn: &dyn ReadTxn,
    ) -> Result<Scanned> {
        let fired_max = self.limits.fired_max;
        let ignores_clock = self.faults.has(faults::SCHEDULE_TRUST_SLEEP);
        let ignores_limit = self.faults.has(faults::SCHEDULE_FIRE_ALL);
        let skipped_max = self.skipped.count + SKIPPED_AT_ONCE_MAX;

        let mut scanned = Scanned::default();
        for row in TIMERS.rows_from(txn, b"", &self.skipped.cursor) {
            let (key, timer) = row?;
            let is_due = timer.due <= until || (ignores_clock && timer.due > now.wall);
            let has_space =
                (scanned.fired.len() < fired_max || ignores_limit) && self.skipped.count < skipped_max;
            if !is_due || !has_space {
                scanned.next_due = Some(timer.due);
                break;
            }

            if must_wait(&timer)? {
                // The smallest key after this one.
                self.skipped.cursor = [&key[..], &[0]].concat();
                self.skipped.count += 1;
            } else {
                scanned.fired.push(timer);
            }
        }
        Ok(scanned)
    }

    /// Sets the times of the next check, and of the next visit of the skipped timers. `next_due` is the time of the first
    /// timer that was neither fired nor skipped; `until` is the time up to which timers could fire in this step.
    fn plan_next_tick(&mut self, now: Now, until: Wall, next_due: Option<Wall>) {
        let pause_ms = self.limits.clock_check_ms_max;
        self.next_due = next_due;
        self.next_check = next_due.map(|due| {
            // The caller wakes the timers when it allows this one.
            let waits_for_caller = until < due && due <= now.wall;
            if waits_for_caller { now.mono.plus_ms(pause_ms) } else { self.check_time(now, due) }
        });

        let has_visited_all = next_due.is_none_or(|due| due > until);
        if has_visited_all && self.has_skipped() {
            let pauses = 1 + self.skipped.count / SKIPPED_FOR_EACH_PAUSE;
            self.skipped.visit_at.get_or_insert(now.mono.plus_ms(pause_ms.saturating_mul(pauses)));
        }
    }

    /// Asks for a tick at once if a timer is due by `until`.
    pub fn wake(&mut self, now: Now, until: Wall) {
        if self.next_due.is_some_and(|due| due <= until.min(now.wall)) {
            self.next_check = Some(now.mono);
        }
    }

    /// No timer is due before this time, except those that were skipped.
    #[must_use]
    pub const fn next_due(&self) -> Option<Wall> {
        self.next_due
    }

    /// Whether timers may be due that had to wait.
    #[must_use]
    pub const fn has_skipped(&self) -> bool {
        self.skipped.count > 0
    }

    /// When those are visited again.
    #[must_use]
    pub const fn next_visit(&self) -> Option<Mono> {
        self.skipped.visit_at
    }

    /// When to check for a timer that is due at this time.
    fn check_time(&self, now: Now, due: Wall) -> Mono {
        let ms = due.as_ms().saturating_sub(now.wall.as_ms());
        now.mono.plus_ms(ms.min(self.limits.clock_check_ms_max))
    }

    /// When the next tick is needed.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        self.next_check.into_iter().chain(self.skipped.visit_at).min()
    }

    /// Timers that have not fired.
    #[must_use]
    pub const fn pending(&self) -> u64 {
        self.pending
    }

    /// The state that a recovered schedule must have too.
    #[must_use]
    pub const fn durable(&self) -> u64 {
        self.pending
    }

    /// INV-SCH-1: the timers that a turn set are in both tables.
    pub fn check_changes(txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<()> {
        for key in changed.keys(Table::TimerDue) {
            if let Some(row) = txn.get(Table::TimerDue, key)? {
                let Timer { id, tenant, due, .. } = TIMERS.decode(row)?;
                let by_id = txn.get(Table::Timer, &keys::timer(&tenant, &id))?.map(read_due).transpose()?;
                invariant!(
                    by_id == Some(due),
                    invariants::SCH_1,
                    "timer {id} is due at {due:?}, but by its id at {by_id:?}"
                );
            }
        }
        Ok(())
    }

    /// Checks the invariants.
    pub fn check(&self, txn: &dyn ReadTxn) -> Result<()> {
        let mut by_id = BTreeMap::new();
        for row in Table::Timer.rows(txn, b"") {
            by_id.extend([row?]);
        }
        let mut in_order = BTreeMap::new();
        for row in TIMERS.rows(txn, b"") {
            let (_, Timer { id, tenant, due, .. }) = row?;
            in_order.insert(keys::timer(&tenant, &id), keys::position(due.as_ms()).to_vec());
        }

        let rows = by_id.len() as u64;
        invariant!(
            by_id == in_order,
            invariants::SCH_1,
            "{rows} timers are indexed by id, but {} by time",
            in_order.len()
        );
        invariant!(
            rows == self.pending,
            invariants::SCH_1,
            "{rows} timers are in the table, but the count is {}",
            self.pending
        );
        Ok(())
    }
}

/// A timer that has not fired.
pub fn find(txn: &dyn ReadTxn, tenant: &TenantId, id: &CommandId) -> Result<Option<Timer>> {
    let Some(row) = txn.get(Table::Timer, &keys::timer(tenant, id))? else { return Ok(None) };
    TIMERS.get(txn, &keys::timer_due(read_due(row)?, tenant, id))
}

/// The first timer that is due after this time.
pub fn first_after(txn: &dyn ReadTxn, time: Wall) -> Result<Option<Timer>> {
    let from = keys::position(time.as_ms() + 1);
    let first = TIMERS.rows_from(txn, b"", &from).next().transpose()?;
    Ok(first.map(|(_, timer)| timer))
}

fn read_due(row: &[u8]) -> Result<Wall> {
    let corrupt = || Table::Timer.corrupt("the row is not a valid time");
    keys::parse_position(row).map(Wall::from_ms).ok_or_else(corrupt)
}

/// The time of the first timer. Its key begins with it.
fn first_due(txn: &dyn ReadTxn) -> Result<Option<Wall>> {
    let key = Table::TimerDue.first_key(txn, b"")?;
    Ok(key.and_then(|key| keys::parse_position(key.get(..size_of::<u64>())?)).map(Wall::from_ms))
}

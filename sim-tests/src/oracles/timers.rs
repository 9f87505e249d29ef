//! Checks timers: each timer fires exactly once and not early, or the saga that set it cancels it.
//!
//! A timer fires in the commit that removes it. So after every commit the rows must match: a timer is in the schedule only
//! if its saga waits for it. If it has left the schedule, the saga no longer waits for it, unless its event is stored
//! because the instance cannot react now. INV-SCH-3 (no timer fires early) is checked where timers fire.

use super::{Turn, Violation};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::{Instance, keys};
use cloudlysis_core::timers::{self, Timer};
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_core::{Invariant, ReadTxn, Table};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeSet;

/// The timers so far. Also checks INV-SAGA-9: a restarted saga sets new timers.
#[derive(Clone, Debug, Default)]
pub struct Timers {
    /// Timers that have left the schedule.
    removed: BTreeSet<(TenantId, CommandId)>,
}

fn broken(invariant: Invariant, timer: &Timer, detail: &str) -> Violation {
    Violation::new(invariant, format!("timer {} ({}): {detail}", timer.name, timer.id))
}

fn timer(row: Option<&Vec<u8>>) -> Option<Timer> {
    serde_json::from_slice(row?).ok()
}

/// The timers for which an instance waits.
fn awaited_timers(row: Option<&Vec<u8>>) -> BTreeSet<CommandId> {
    let instance = row.and_then(|row| Instance::decode(row).ok());
    instance.into_iter().flat_map(|instance| instance.timers).map(|timer| timer.id).collect()
}

impl Timers {
    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        for change in changes.iter().filter(|change| change.table == Table::TimerDue) {
            match (timer(change.before.as_ref()), timer(change.after.as_ref())) {
                (None, Some(timer)) | (Some(timer), None) if is_postponed(changes, &timer) => {}
                (None, Some(new)) if leaves_deferred(changes, &new) => {}
                (None, Some(new)) => self.check_new(turn, &new)?,
                (Some(removed), None) => {
                    check_removed(turn, changes, &removed)?;
                    self.removed.insert((removed.tenant, removed.id));
                }
                (Some(_), Some(_)) | (None, None) => {}
            }
        }

        // A timer that its saga no longer waits for must have left the schedule.
        for change in changes.iter().filter(|change| change.table == Table::Saga) {
            let Some((tenant, ..)) = keys::parse_saga(&change.key) else { continue };
            let awaited = awaited_timers(change.after.as_ref());
            for id in awaited_timers(change.before.as_ref()).difference(&awaited) {
                if turn.rows.get(Table::Timer, &timers::keys::timer(&tenant, id)).ok().flatten().is_some() {
                    let detail = format!("timer {id} is to fire, and its saga does not wait for it");
                    return Err(Violation::new(invariants::SCH_2, detail));
                }
            }
        }
        Ok(())
    }

    /// Checks that no timer is set again after it has left the schedule.
    fn check_new(&self, turn: &Turn<'_>, new: &Timer) -> Result<(), Violation> {
        if !self.removed.contains(&(new.tenant.clone(), new.id.clone())) {
            return Ok(());
        }

        let key = keys::saga(&new.tenant, &new.saga, &new.correlation);
        let row = turn.rows.get(Table::Saga, &key).ok().flatten();
        let instance = row.and_then(|row| Instance::decode(row).ok());
        let is_restarted = instance.is_some_and(|instance| instance.restarts > 0);
        let invariant = if is_restarted { invariants::SAGA_9 } else { invariants::SCH_2 };
        Err(broken(invariant, new, "is set after it has fired"))
    }
}

/// Whether the commit gives the timer a later time, both in the schedule and in its instance. `order::grace` checks that time.
fn is_postponed(changes: &[Change], of: &Timer) -> bool {
    let in_schedule = changes.iter().filter(|change| change.table == Table::TimerDue);
    let due_in = |row| timer(row).filter(|timer| timer.id == of.id).map(|timer| timer.due);
    let Some(from) = in_schedule.clone().find_map(|change| due_in(change.before.as_ref())) else {
        return false;
    };
    let Some(to) = in_schedule.clone().find_map(|change| due_in(change.after.as_ref())) else { return false };

    let key = keys::saga(&of.tenant, &of.saga, &of.correlation);
    let change = changes.iter().find(|change| change.table == Table::Saga && change.key == key);
    let instance = change.and_then(|change| Instance::decode(change.after.as_ref()?).ok());
    let mut pending = instance.into_iter().flat_map(|instance| instance.timers);
    from < to
        && pending.any(|pending| pending.id == of.id && pending.due == to && pending.postponed.is_some())
}

/// Whether the commit takes the timer out of the deferred messages. Its instance has not received it then.
fn leaves_deferred(changes: &[Change], timer: &Timer) -> bool {
    let removed = changes.iter().filter(|change| change.table == Table::Deferred && change.after.is_none());
    removed.filter_map(|change| change.before.as_ref()).any(|row| mentions(row, timer))
}

fn mentions(row: &[u8], timer: &Timer) -> bool {
    let id = timer.id.as_str().as_bytes();
    row.windows(id.len()).any(|part| part == id)
}

/// Checks INV-SCH-2: the saga no longer waits for a timer that has left the schedule, or its event is stored for later.
fn check_removed(turn: &Turn<'_>, changes: &[Change], timer: &Timer) -> Result<(), Violation> {
    let key = keys::saga(&timer.tenant, &timer.saga, &timer.correlation);
    let row = turn.rows.get(Table::Saga, &key).ok().flatten().map(<[u8]>::to_vec);

    // The event can be stored in several tables, so the other rows of this commit are searched for the id of the timer.
    let is_stored = || {
        let other_changes =
            changes.iter().filter(|change| !matches!(change.table, Table::Saga | Table::Timer));
        other_changes.filter_map(|change| change.after.as_ref()).any(|row| mentions(row, timer))
    };
    if awaited_timers(row.as_ref()).contains(&timer.id) && !is_stored() {
        return Err(broken(invariants::SCH_2, timer, "vanishes while its saga waits for it"));
    }
    Ok(())
}

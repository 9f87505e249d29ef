//! The grace period of a timer: after an outage of the broker, clients get time to repeat what it could not store.
//!
//! ```text
//!  ─────────┼──────────────┼──────────────┼──────────── grace ────────────┼────►
//!      the outage      the timer     the outage      a signal is       the timer
//!        begins         is due          ends           stored            fires
//! ```
//!
//! The timer moves to the end of its grace period, and is then a timer like any other. Its history has an entry for that.
//!
//! - INV-TIME-3: a timer that falls due in an outage, or within its grace period, fires when that period ends. Only an outage moves it.
//!
//! Limit: a timer moves at most [`POSTPONEMENTS_MAX`] times, so a broker that keeps failing cannot stop it.
//!
//! Not here: whether there was an outage (`runner::streams::order`).

use super::Sagas;
use crate::saga::history::Received;
use crate::saga::instance::{Instance, POSTPONEMENTS_MAX, PendingTimer, Postponed};
use crate::saga::keys;
use crate::saga::registry::{faults, marks};
use crate::timers::Timer;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{Now, Result, StoreCx, Wall};
use cloudlysis_manifest::program::contract::GRACE_MS_DEFAULT;

impl Sagas {
    /// The time to which an outage that has ended at `outage_end` moves a timer, if it does.
    pub(crate) fn postponed_due(&self, instance: &Instance, timer: &Timer, outage_end: Wall) -> Option<Wall> {
        let timer = instance.timers.iter().find(|pending| pending.id == timer.id)?;

        // Injected fault: `grace: 0s` is ignored.
        let ignores_own = self.settings.faults.has(faults::TIMER_IGNORES_OWN_GRACE);
        let grace_ms = if ignores_own { GRACE_MS_DEFAULT } else { timer.grace_period_ms() };
        let may_move =
            grace_ms > 0 && timer.postponed.is_none_or(|postponed| postponed.times < POSTPONEMENTS_MAX);

        // No client can have missed an instance that has started after the outage.
        let has_seen_outage = instance.started_at().is_none_or(|at| at < outage_end);
        if !may_move || !has_seen_outage || self.past.may_have_fired(instance, timer.due) {
            return None;
        }

        // Timers that get the same time keep their order.
        let is_earlier = |other: &&PendingTimer| {
            other.postponed.is_some()
                && other.grace_period_ms() == timer.grace_period_ms()
                && other.first_due() < timer.first_due()
        };
        let behind_earlier = instance.timers.iter().filter(is_earlier).map(|other| other.due.as_ms() + 1);

        let due = Wall::from_ms(behind_earlier.fold(outage_end.as_ms() + grace_ms, u64::max));
        (due > timer.due).then_some(due)
    }

    /// Postpones a timer that has left the schedule. Returns it for the schedule, unless its instance has cancelled it.
    pub(crate) fn postpone_timer(
        &mut self,
        now: Now,
        timer: Timer,
        outage_end: Wall,
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<Timer>> {
        let key = keys::saga(&timer.tenant, &timer.saga, &timer.correlation);
        let is_pending = |instance: &Instance| instance.timers.iter().any(|pending| pending.id == timer.id);
        let Some(instance) = self.instances.load(&key, cx.txn())?.filter(is_pending) else { return Ok(None) };
        let Some(due) = self.postponed_due(&instance, &timer, outage_end) else { return Ok(Some(timer)) };

        cx.mark(marks::TIMER_POSTPONED);
        self.move_timer(now, &key, instance, (&timer.name, due), cx)?;
        Ok(Some(Timer { due, ..timer }))
    }

    /// Stages the instance with the new time of its timer, and the entry in its history.
    pub(crate) fn move_timer(
        &mut self,
        now: Now,
        key: &[u8],
        mut instance: Instance,
        (name, until): (&Name, Wall),
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        let Some(timer) = instance.timers.iter_mut().find(|timer| timer.name == *name) else { return Ok(()) };
        let times = timer.postponed.map_or(1, |postponed| postponed.times.saturating_add(1));
        timer.postponed = Some(Postponed { from: timer.first_due(), times });
        timer.due = timer.due.max(until);

        instance.record(now, key, Received::Postponed { timer: name.clone(), until }, "", cx);
        self.write_inbox(key, instance, cx)
    }
}

//! Timers of an instance: a program sets and cancels them, and reacts when one fires.
//!
//! The row of the instance contains its pending timers. So a timer that was cancelled, moved or already handled is
//! recognised and ignored, even if it fires late or several times. The schedule fires the timers. This module returns
//! the changes to the schedule, and the parent stages them in the same commit.

use super::Transition;
use super::requests::TimerChange;
use crate::saga::instance::ids::Step;
use crate::saga::{Instance, PendingTimer, TIMERS_MAX};
use crate::timers::Timer;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_manifest::program::contract::{TimerDue, TimerItem};

impl Instance {
    /// Applies the timer changes of a reaction to the instance, and returns the changes to the schedule.
    pub(crate) fn change_timers(
        &mut self,
        transition: &Transition<'_>,
        cancel: &[Name],
        set: Vec<TimerItem>,
    ) -> Result<Vec<TimerChange>, Cause> {
        let mut changes = Vec::new();

        // Setting a timer replaces the pending one with the same name.
        for name in cancel.iter().chain(set.iter().map(|item| &item.name)) {
            self.cancel_timers(transition.tenant, |timer| timer.name == *name, &mut changes);
        }

        for (at, item) in set.into_iter().enumerate() {
            if self.timers.len() >= TIMERS_MAX {
                let detail = format!("the instance would have more than {TIMERS_MAX} timers at once");
                return Err(Cause { kind: "too_many_timers".into(), detail });
            }

            let id = transition.next_id(self, Step::Timer(&item.name), at);
            let due = match item.due {
                TimerDue::AfterMs(ms) => Wall::from_ms(transition.now.wall.as_ms().saturating_add(ms)),
                TimerDue::At(at) => at,
            };
            self.timers.push(PendingTimer {
                id: id.clone(),
                name: item.name.clone(),
                due,
                grace_ms: item.grace_ms,
                postponed: None,
            });
            changes.push(TimerChange::Set(Timer {
                id,
                tenant: transition.tenant.clone(),
                saga: transition.saga.clone(),
                correlation: transition.correlation.clone(),
                name: item.name,
                due,
                context: self.context.caused_by(transition.cause),
            }));
        }
        Ok(changes)
    }

    /// Cancels all timers, because the instance finishes or compensates.
    pub(crate) fn cancel_all_timers(&mut self, transition: &Transition<'_>, changes: &mut Vec<TimerChange>) {
        self.cancel_timers(transition.tenant, |_| true, changes);
    }

    /// Removes the matching timers from the instance, and updates `changes`, the changes to the schedule of this reaction.
    fn cancel_timers(
        &mut self,
        tenant: &TenantId,
        is_cancelled: impl Fn(&PendingTimer) -> bool,
        changes: &mut Vec<TimerChange>,
    ) {
        for cancelled in self.timers.extract_if(.., |cancelled| is_cancelled(cancelled)) {
            // A timer that the same reaction has set is not in the schedule yet.
            let change_at = changes
                .iter()
                .position(|change| matches!(change, TimerChange::Set(timer) if timer.id == cancelled.id));
            match change_at {
                Some(at) => {
                    changes.remove(at);
                }
                None => changes.push(TimerChange::Cancelled { tenant: tenant.clone(), id: cancelled.id }),
            }
        }
    }
}

//! Timers of an instance: a program sets and cancels them, and reacts when one fires.
//!
//! The row of the instance contains its pending timers. So a timer that was cancelled, moved or already handled is
//! recognised and ignored, even if it fires late or several times. The schedule fires the timers. This module returns
//! the changes to the schedule, and the parent stages them in the same commit.

use super::buffer::Incoming;
use super::event::event;
use super::history::Received;
use super::instance::{Instance, PendingTimer};
use super::late::is_long_ago;
use super::registry::{faults, marks};
use super::steps::Step;
use super::transition::{PriorState, Sagas, Transition};
use super::{ReactionOutcome, Requests, TIMERS_MAX, TimerChange, keys};
use crate::schedule::Timer;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_manifest::manifest::Trigger;
use cloudlysis_manifest::program::contract::{TimerDue, TimerItem};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A timer of an instance fired.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TimerFired {
    pub tenant: TenantId,
    pub saga: Name,
    pub correlation: EntityId,
    /// The name of the timer.
    pub timer: Name,
    /// The id of the timer. Several timers can have the same name.
    pub id: CommandId,
    /// When it was due, RFC 3339.
    pub due_at: String,
    /// An operator discarded this message: the instance stops waiting for the timer, and does not react.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dropped: bool,
}

/// The input of the program for a timer.
pub(super) fn timer_event(tenant: &TenantId, timer: &Name, due_at: &str) -> Value {
    let further = [("timer", json!(timer)), ("due_at", json!(due_at))];
    event(tenant, timer.as_str(), "fired", Some(due_at), &Value::Null, further)
}

impl Sagas {
    /// Applies a timer that fired to its instance.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn on_timer_fired<I, O>(
        &mut self,
        now: Now,
        fired: &TimerFired,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<ReactionOutcome, Halt> {
        let TimerFired { tenant, saga, correlation, timer, id, due_at, dropped } = fired;
        let key = keys::saga(tenant, saga, correlation);
        let Some(mut instance) = self.load(&key, cx.txn())? else {
            cx.mark(marks::SAGA_UNCORRELATED);
            return Ok(ReactionOutcome::Applied(Requests::default()));
        };

        // This comes before the definition is needed: that of a finished instance may be deleted.
        if instance.status.is_final() && !instance.timers.iter().any(|pending| pending.id == *id) {
            cx.mark(marks::TIMER_STALE);
            return Ok(ReactionOutcome::Applied(Requests::default()));
        }

        let prior = PriorState::of(&instance);
        let cause = &format!("timer/{id}");
        let definition = &*self.definition_of(saga, &instance, cx)?;
        let transition = Transition { tenant, saga, correlation, key: &key, definition, cause, undoes: None };

        let pending = instance.timers.iter().position(|timer| timer.id == *id);
        match pending {
            Some(_) if self.must_hold(&instance) => {
                let message = Incoming::TimerFired(Box::new(fired.clone()));
                return self.hold(&transition, instance, message, cx);
            }
            Some(at) => {
                instance.timers.remove(at);
            }
            // Injected fault: the instance reacts to a timer that is no longer pending.
            None if self.config.faults.has(faults::SAGA_SKIP_DEDUPE) && !instance.status.is_final() => {}
            // The timer was cancelled, moved or already handled.
            None => {
                cx.mark(marks::TIMER_STALE);
                return Ok(ReactionOutcome::Applied(Requests::default()));
            }
        }

        if *dropped {
            instance.record(now, &key, Received::Discard, cx);
            self.write(now, &transition, prior, instance, None, cx)?;
            return Ok(ReactionOutcome::Applied(Requests::default()));
        }

        let trigger = Trigger::Timer { timer: timer.clone() };
        let event = timer_event(tenant, timer, due_at);
        let moment = self.timer_time(now, Wall::of_rfc3339(due_at), &mut instance);
        let mut requests = match self.react(moment, &transition, &mut instance, &trigger, &event, cx) {
            Ok(requests) => requests,
            Err(cause) => return Ok(ReactionOutcome::Poisoned(cause)),
        };

        if Wall::of_rfc3339(due_at).is_some_and(|due| is_long_ago(now, due)) {
            instance.note_overdue_commands(&requests);
        }

        requests.finished = transition.finished(&instance);
        instance.record(moment, &key, Received::message(&trigger, &event), cx);
        self.write(now, &transition, prior, instance, None, cx)?;
        Ok(ReactionOutcome::Applied(requests))
    }
}

impl Instance {
    /// Applies the timer changes of a reaction to the instance, and returns the changes to the schedule.
    pub(super) fn change_timers(
        &mut self,
        now: Now,
        transition: &Transition<'_>,
        cancel: &[Name],
        set: Vec<TimerItem>,
        faults: InjectedFaults,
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

            let id = self.next_id(transition, Step::Timer(&item.name), at, faults);
            let due = match item.due {
                TimerDue::AfterMs(ms) => Wall::from_ms(now.wall.as_ms().saturating_add(ms)),
                TimerDue::At(at) => at,
            };
            self.timers.push(PendingTimer { id: id.clone(), name: item.name.clone(), due });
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
    pub(super) fn cancel_all_timers(&mut self, transition: &Transition<'_>, changes: &mut Vec<TimerChange>) {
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

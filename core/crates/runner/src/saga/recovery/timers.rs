//! The timers of a rebuilt instance: did they fire before its old messages, or after them?
//!
//! The times alone do not tell. A timer starts with the reaction that sets it, and the time of that reaction is lost. But if a
//! timer sends a command, the event stream shows whether it has fired. So while the past events are read, the program of each
//! old timer is tried.
//!
//! | the program of the timer | later messages from before the loss |
//! |---|---|
//! | sends a command that the stream shows | wait for the timer |
//! | sends a command that the stream does not show | come first: the timer had not fired |
//! | sends no command, and ends the instance | wait for the timer |
//! | does neither | events come first, so that the stream can answer the commands of the instance |
//!
//! A timer from a backup has its real time, so later messages wait for it (INV-SAGA-18).
//!
//! Limit: a timer that is set after the past events were read has only its time. That is a timer which is set in reaction to
//! a signal, to an effect, or to another timer. Old events wait for such timers (`events`).

use super::{Past, first_command};
use crate::saga::inbox::{GRACE_MS, Waiting};
use crate::saga::instance::ids::Step;
use crate::saga::instance::{Instance, PendingTimer};
use crate::saga::message::{Incoming, timer_event};
use crate::saga::registry::faults;
use crate::saga::transition::Transition;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_machine::{CollectTree, Wall};
use cloudlysis_manifest::manifest::Trigger;
use cloudlysis_manifest::program::contract::Then;
use serde::{Deserialize, Serialize};

/// What is known about a timer that was due before the store was lost.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum OldTimer {
    /// It comes before the messages that were stored after its time.
    InOrder,
    /// It sends the command with this id, which the stream has not shown.
    Unconfirmed(CommandId),
}

impl Instance {
    /// Whether this timer would send a command that the event stream has not shown.
    #[must_use]
    pub fn is_unconfirmed(&self, timer: &CommandId) -> bool {
        matches!(self.old_timers.get(timer), Some(OldTimer::Unconfirmed(_)))
    }

    /// The commands that would show that its timers have fired.
    pub(super) fn commands_of_old_timers(&self) -> impl Iterator<Item = &CommandId> {
        self.old_timers.values().filter_map(|timer| match timer {
            OldTimer::Unconfirmed(command) => Some(command),
            OldTimer::InOrder => None,
        })
    }

    /// The event stream shows this command, so the timer that sends it has fired.
    pub(super) fn confirm_timer(&mut self, command: &CommandId) {
        let unconfirmed = OldTimer::Unconfirmed(command.clone());
        for timer in self.old_timers.values_mut().filter(|timer| **timer == unconfirmed) {
            *timer = OldTimer::InOrder;
        }
    }

    /// Whether a result has set this timer after the stream had shown that the first waiting event was in time.
    pub(crate) fn was_in_time_for(&self, timer: &PendingTimer) -> bool {
        self.has_confirmed_event() && !self.old_timers.contains_key(&timer.id)
    }

    /// Whether a late message loses its grace period with an old event. A signal does not: the stream says nothing about it.
    /// A timer does if it stands behind the event only because it had not fired, or if it was cancelled since. The result
    /// of a call does, because it only has the place of the message before it.
    fn has_place_of_event(&self, late: &Waiting) -> bool {
        match &late.message {
            Incoming::TimerFired(fired) => {
                self.is_unconfirmed(&fired.id) || self.timers.iter().all(|timer| timer.id != fired.id)
            }
            Incoming::WorkEnded(ended) => ended.is_result(),
            Incoming::Happened(_) | Incoming::Undoing(_) | Incoming::NextRows(_) => {
                late.message.event_seq().is_some()
            }
        }
    }
}

impl Past {
    /// After a reaction to a past event: tries the programs of the old timers with the new state.
    pub(crate) fn after_transition(&self, transition: &Transition<'_>, instance: &mut Instance) {
        if instance.status.is_final() {
            instance.old_timers.clear();
        }
        if instance.is_rebuilt && !self.is_recovering {
            // No old input is left for a child that starts now.
            instance.works.iter_mut().for_each(|work| work.has_caught_up = work.child.is_some());
        }

        let Some(before) = self.before.filter(|before| instance.is_rebuilt && !before.read) else { return };

        let classify = |timer: &PendingTimer| match instance.old_timers.get(&timer.id) {
            Some(OldTimer::InOrder) => Some(OldTimer::InOrder),
            Some(OldTimer::Unconfirmed(_)) | None => self.try_timer(transition, instance, timer),
        };
        let old = instance.timers.iter().filter(|timer| timer.due <= before.at);
        instance.old_timers =
            old.filter_map(|timer| Some((timer.id.clone(), classify(timer)?))).collect_tree();
    }

    /// What the program of a timer would do now. `None` if it neither sends a command nor ends the instance.
    fn try_timer(
        &self,
        transition: &Transition<'_>,
        instance: &Instance,
        timer: &PendingTimer,
    ) -> Option<OldTimer> {
        let Transition { tenant, saga, correlation, definition, .. } = *transition;
        let program = definition.on_event.get(&Trigger::Timer { timer: timer.name.clone() })?;
        let event = timer_event(tenant, &timer.name, &timer.due.rfc3339());
        let reaction = self.try_program(program, &instance.state, &event)?;

        let id = first_command(&reaction)
            .and_then(|name| instance.coming_id((tenant, saga, correlation), Step::Work(name)));
        let ends_instance = reaction.then != Then::Continue;
        id.map(OldTimer::Unconfirmed).or_else(|| ends_instance.then_some(OldTimer::InOrder))
    }

    /// Whether past events pass a timer that was due earlier, because it neither sends a command nor ends the instance.
    pub(crate) fn passes_old_timer(&self, instance: &Instance, timer: &PendingTimer) -> bool {
        instance.is_rebuilt && self.reads_past_events() && !instance.old_timers.contains_key(&timer.id)
    }

    /// An old event loses its grace period if the stream does not show its command: then the timer had come first.
    pub(crate) fn lost_grace_ms(&self, instance: &Instance) -> u64 {
        let is_unconfirmed = !self.reads_past_events()
            && !self.is_released_by_outcome(instance)
            && self.unconfirmed_command(instance).is_some();
        if is_unconfirmed { GRACE_MS } else { 0 }
    }

    /// The place that a new message has against a waiting one. Only that of a timer can differ from its own.
    pub(crate) fn place_against(
        &self,
        instance: &Instance,
        waiting: &Waiting,
        incoming: &Incoming,
        place: Wall,
    ) -> Wall {
        // Injected fault: only the event itself loses its grace period.
        let keeps_grace =
            waiting.message.event_seq().is_none() && self.faults.has(faults::SAGA_TIMER_KEEPS_GRACE);
        if !matches!(incoming, Incoming::TimerFired(_))
            || !instance.has_place_of_event(waiting)
            || keeps_grace
        {
            return place;
        }
        Wall::from_ms(place.as_ms().saturating_sub(self.lost_grace_ms(instance)))
    }

    /// Whether this waiting message is an old timer that the work of the messages before it may still cancel.
    pub(super) fn waits_for_old_work(&self, instance: &Instance, message: &Incoming) -> bool {
        let (Some(before), Incoming::TimerFired(fired)) = (self.before, message) else { return false };
        let is_old = instance.timers.iter().any(|timer| timer.id == fired.id && timer.due <= before.at);
        instance.is_rebuilt && is_old && !self.is_exact() && instance.uncertain_work().next().is_some()
    }

    /// Whether `incoming` is a timer that had not fired when the lost runner got this message.
    pub(crate) fn came_before_timer(&self, instance: &Instance, late: &Waiting, incoming: &Incoming) -> bool {
        let (Some(before), Incoming::TimerFired(fired)) = (self.before, incoming) else { return false };
        let is_old = late.message.event_seq().map_or(late.place <= before.at, |seq| seq <= before.seen);

        // Injected fault: the timer counts as fired, whatever the stream shows.
        is_old && instance.is_unconfirmed(&fired.id) && !self.faults.has(faults::SAGA_TRUSTS_OLD_TIMER)
    }
}

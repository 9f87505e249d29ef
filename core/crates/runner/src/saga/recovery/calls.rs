//! The calls of a rebuilt instance: did they end before its messages, or after them?
//!
//! A rebuild reads all events first, and the results of calls come later. But the program of a message may read what a result
//! sets, or cancel a timer that it starts. So messages wait for the calls whose results have a program.
//!
//! | the result of the call | the call counts as ended |
//! |---|---|
//! | is in `WORKFLOW_EVENTS` | at the time of that result |
//! | is lost, so an operator decides | at its request; messages of the next half second still come first |
//!
//! The stream may show the command of a waiting event. Then the event comes first if the result would prevent that command, or
//! change its stored payload.
//!
//! The messages wait among the inbox. They do not wait for a call that is repeated at
//! once, because such a loop may end only with one of them.
//!
//! Limit: a lost result has no time. If its call was slow, a message that came during the call now comes after it.

use super::Past;
use super::events::Forecast;
use crate::saga::inbox::{Waiting, first_waits_for_timer, place_of};
use crate::saga::instance::{Instance, Work, WorkState};
use crate::saga::message::{Incoming, WorkEnded};
use crate::saga::registry::faults;
use crate::saga::runs::is_for_other_run;
use cloudlysis_machine::Wall;
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};
use cloudlysis_manifest::program::contract::Then;

impl Past {
    /// Whether a message with this place waits for the result of an earlier call.
    pub(super) fn waits_for_call(&self, instance: &Instance, message: &Incoming, place: Wall) -> bool {
        let (Some(definition), Incoming::Happened(happened)) = (self.rebuilds_with(instance), message) else {
            return false;
        };

        // A call from a backup has no time. It is older than all messages that the restored instance gets.
        let is_earlier = |call: &Work| call.requested_after < Some(place);
        self.awaited_calls(definition, instance).any(is_earlier)
            && !is_for_other_run(definition, instance, happened, self.gas_max, self.faults)
    }

    /// The calls in flight whose results have a program.
    pub(super) fn awaited_calls<'i>(
        &self,
        definition: &'i SagaDef,
        instance: &'i Instance,
    ) -> impl Iterator<Item = &'i Work> + use<'i> {
        // Injected fault: no message waits for a call.
        let awaits_calls = !self.faults.has(faults::SAGA_EVENT_OVERTAKES_RESULT);

        let has_program = move |work: &Work| {
            [WorkOutcome::Succeeded, WorkOutcome::Failed].into_iter().any(|outcome| {
                definition.on_event.contains_key(&Trigger::Work { work: work.name.clone(), outcome })
            })
        };
        instance
            .uncertain_work()
            .filter(move |work| awaits_calls && has_program(work) && !instance.repeats_at_once(work))
    }

    /// How many waiting messages come before this one, if it is the result of a call of a rebuilt instance.
    pub(super) fn messages_before_result(&self, instance: &Instance, incoming: &Incoming) -> usize {
        let (Some(definition), Incoming::WorkEnded(ended)) = (self.rebuilds_with(instance), incoming) else {
            return 0;
        };
        if !ended.is_result() {
            return 0;
        }

        let by_time = self.messages_stored_before(definition, instance, ended);
        if !instance.has_confirmed_event() || self.keeps_command(definition, instance, ended) {
            return by_time;
        }

        let last_outcome =
            instance.inbox.current().iter().rposition(|late| matches!(late.message, Incoming::WorkEnded(_)));
        by_time.max(last_outcome.map_or(0, |position| position + 1))
    }

    /// How many waiting messages come before a result by its time. None do if its time is not from before the loss of the store.
    fn messages_stored_before(&self, definition: &SagaDef, instance: &Instance, ended: &WorkEnded) -> usize {
        let Some(ended_at) = self.old_time_of_result(ended) else { return 0 };
        let is_earlier = |late: &&Waiting| {
            late.place < place_of(ended_at) && !matches!(late.message, Incoming::TimerFired(_))
        };
        let earlier = instance.inbox.current().iter().take_while(is_earlier).map(|late| &late.message);

        // The result may have finished the instance. So it comes first if the messages need a timer, or would send a command
        // that is not in the stream.
        let would_add_command = !instance.has_confirmed_event()
            && self.unconfirmed_command(instance).is_some()
            && matches!(self.forecast(definition, instance, earlier.clone()), Forecast::Command(..));
        if would_add_command || first_waits_for_timer(instance, self) { 0 } else { earlier.count() }
    }

    /// Whether the waiting messages would send the same command after this result as before it. Its payload may change, unless the
    /// stream shows the earlier one.
    fn keeps_command(&self, definition: &SagaDef, instance: &Instance, ended: &WorkEnded) -> bool {
        let Some(program) = definition.on_event.get(&ended.trigger()) else {
            // A failure without a program starts the compensation.
            return ended.outcome.is_done();
        };

        let event = instance.event_of(ended, ended.stored_at.unwrap_or_default());
        let Some(reaction) = self.try_program(program, &instance.state, &event) else {
            return false;
        };

        if reaction.then != Then::Continue {
            return false;
        }

        let messages = instance.inbox.current().iter().map(|late| &late.message);
        let before = self.forecast(definition, instance, messages.clone());
        let after = self.forecast_from(reaction.state, definition, instance, messages);
        if let (Forecast::Command(step, content), Forecast::Command(later_step, _)) = (&before, &after)
            && instance.late_outcomes().all(|stored| stored.fingerprint != Some(*content))
        {
            return step == later_step;
        }
        before == after
    }

    /// Whether this is the result of a call, and a message from before the loss of the store has waited for it.
    pub(super) fn has_delayed_old_message(&self, instance: &Instance, ended: &WorkEnded) -> bool {
        let (Some(before), Some(first)) = (self.before, instance.inbox.current().first()) else {
            return false;
        };
        let Incoming::Happened(happened) = &first.message else { return false };

        let is_old = happened.stored_at.is_some_and(|stored_at| stored_at <= before.at);
        is_old && ended.is_result() && self.waits_for_call(instance, &first.message, first.place)
    }

    /// When a call ended, if its result shows that, and if that was before the loss of the store.
    fn old_time_of_result(&self, ended: &WorkEnded) -> Option<Wall> {
        let ended_at = Wall::of_rfc3339(ended.timestamp.as_deref()?)?;
        (ended_at <= self.before?.at).then_some(ended_at)
    }
}

impl Instance {
    /// The awaited work of a rebuilt instance that may have ended before the store was lost.
    pub(crate) fn uncertain_work(&self) -> impl Iterator<Item = &Work> {
        self.awaited_work().filter(|work| !work.has_caught_up)
    }

    /// Whether this call repeats one that has ended, and no time has passed between their requests.
    fn repeats_at_once(&self, call: &Work) -> bool {
        self.works.iter().any(|work| {
            let is_same_call = work.name == call.name && work.item == call.item;
            let is_same_time = work.requested_after.is_some() && work.requested_after >= call.requested_after;
            is_same_call && is_same_time && work.state != WorkState::InFlight
        })
    }
}

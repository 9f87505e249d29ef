//! The calls of a rebuilt instance: did they end before its messages, or after them?
//!
//! A rebuild reads all events first, and the results of calls come later. But the program of a message may read what a result
//! sets, or cancel a timer that it starts. So messages wait for the calls to whose success the saga reacts.
//!
//! | the result of the call | the call counts as ended |
//! |---|---|
//! | is in `WORKFLOW_EVENTS` | at the time of that result |
//! | is lost, so an operator decides | at its request; messages of the next half second still come first |
//!
//! The messages wait among the late messages of their instance (`late`).
//!
//! Limit: a lost result has no time. If its call was slow, a message that came during the call now comes after it.

use super::Incoming;
use super::instance::{Instance, Work};
use super::late::{LateMessage, place_of};
use super::registry::faults;
use super::transition::{Sagas, WorkEnded};
use cloudlysis_machine::time::Wall;
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};

impl Sagas {
    /// Whether a message with this place waits for the result of an earlier call.
    pub(super) fn waits_for_call(&self, instance: &Instance, message: &Incoming, place: Wall) -> bool {
        let (Some(definition), Incoming::Happened(happened)) = (self.rebuilds_with(instance), message) else {
            return false;
        };

        // A call from a backup has no time. It is older than all messages that the restored instance gets.
        let is_earlier = |call: &Work| call.requested_after < Some(place);
        self.awaited_calls(definition, instance).any(is_earlier)
            && !self.is_for_other_run(definition, instance, happened)
    }

    /// The calls in flight to whose success the saga reacts.
    pub(super) fn awaited_calls<'i>(
        &self,
        definition: &'i SagaDef,
        instance: &'i Instance,
    ) -> impl Iterator<Item = &'i Work> + use<'i> {
        // Injected fault: no message waits for a call.
        let awaits_calls = !self.config.faults.has(faults::SAGA_EVENT_OVERTAKES_RESULT);

        instance.unanswered().filter(move |work| {
            let succeeded = Trigger::Work { work: work.name.clone(), outcome: WorkOutcome::Succeeded };
            awaits_calls && definition.on_event.contains_key(&succeeded)
        })
    }

    /// If this is a result from before the loss of the store: how many late messages come before it.
    pub(super) fn messages_before_result(&self, instance: &Instance, incoming: &Incoming) -> usize {
        let Incoming::WorkEnded(ended) = incoming else { return 0 };
        let Some(ended_at) = self.old_time_of_result(ended).filter(|_| instance.remade) else { return 0 };

        // The result may have finished the instance. So it does not follow a timer or a command that the stream does not show.
        let would_add_command =
            !instance.has_confirmed_event() && self.unconfirmed_command(instance).is_some();
        if would_add_command || self.first_waits_for_timer(instance) {
            return 0;
        }

        let is_earlier = |late: &&LateMessage| {
            late.place < place_of(ended_at) && !matches!(late.message, Incoming::TimerFired(_))
        };
        instance.late.iter().take_while(is_earlier).count()
    }

    /// Whether this is the result of a call, and a message from before the loss of the store has waited for it.
    pub(super) fn has_delayed_old_message(&self, instance: &Instance, ended: &WorkEnded) -> bool {
        let (Some(before), Some(first)) = (self.before, instance.late.first()) else { return false };
        let Incoming::Happened(happened) = &first.message else { return false };

        let is_old = happened.stored_at.is_some_and(|stored_at| stored_at <= before.at);
        is_old && ended.is_result() && self.waits_for_call(instance, &first.message, first.place)
    }

    /// When a call ended, if its result shows that, and if that was before the loss of the store.
    fn old_time_of_result(&self, ended: &WorkEnded) -> Option<Wall> {
        let ended_at = Wall::of_rfc3339(ended.timestamp.as_deref()?)?;
        (ended.is_result() && ended_at <= self.before?.at).then_some(ended_at)
    }
}

impl WorkEnded {
    /// Whether this is the result of a call, and not the outcome of a command.
    const fn is_result(&self) -> bool {
        match self.outcome {
            WorkOutcome::Succeeded | WorkOutcome::Failed => true,
            WorkOutcome::Accepted | WorkOutcome::Refused => false,
        }
    }
}

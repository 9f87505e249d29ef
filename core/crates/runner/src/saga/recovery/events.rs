//! The old events of a rebuilt instance: did they come in time?
//!
//! A rebuild reads all events first. Signals, timers and the results of calls come later, although they may be older. So an
//! event that the lost runner had ignored as too late could send a command now. To prevent that, the program of an old event
//! is tried whenever something older may be missing.
//!
//! | the program of the event | the event |
//! |---|---|
//! | sends a command that the stream shows | is applied at once: it was in time |
//! | sends a command that the stream does not show | waits for old signals and timers, and for the work in flight |
//! | requests no work | waits for old signals and timers, unless work is in flight; and for old results that have a program |
//! | requests only effects | is applied at once: these effects wait for a decision |
//!
//! An event that passes this table may still wait for the result of an earlier call (`calls`).
//!
//! The instance may have finished with a call whose result is lost. So a new event or signal that would send a command also
//! waits for the work in flight.
//!
//! An event waits among the inbox. An outcome that the stream shows joins them, and ends
//! their wait. But if they would send a command, only the outcome of that command ends it.
//!
//! Limit: [`WITHOUT_WORK_MAX`] events that request no work wait at once. Beyond that, the oldest one is applied,
//! unless it waits for a call.

use super::Past;
use crate::saga::InstanceKey;
use crate::saga::inbox::first_waits_for_timer;
use crate::saga::instance::ids::Step;
use crate::saga::instance::{Instance, Status};
use crate::saga::message::{Incoming, InstanceEvent, WorkEnded};
use crate::saga::registry::faults;
use crate::saga::runs::is_for_other_run;
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::fingerprint::Fingerprint;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use cloudlysis_manifest::program::contract::{Target, Then};
use serde_json::Value;

/// Most events without work that wait in one instance. Their programs are tried again for each further event.
const WITHOUT_WORK_MAX: usize = 16;

/// The first work that some events would request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Forecast {
    /// The step with this name, and the content of its command.
    Command(Name, Fingerprint),
    Nothing,
    /// Only effects, or something that cannot be foreseen.
    Other,
}

impl Instance {
    /// Whether the stream has shown the command of a waiting event: its outcome waits too, but it is not requested yet.
    pub(super) fn has_confirmed_event(&self) -> bool {
        let is_of_coming_command =
            |ended: &WorkEnded| !ended.is_result() && self.works.iter().all(|work| work.id != ended.work_id);
        self.is_rebuilt && self.late_outcomes().any(is_of_coming_command)
    }
}

impl Past {
    /// Whether the first of these messages must wait for the past of its instance. `place` is its place among the timers.
    pub(super) fn waits_for_past<'m>(
        &self,
        instance: &Instance,
        place: Wall,
        messages: impl Iterator<Item = &'m Incoming> + Clone,
    ) -> bool {
        let (Some(definition), Some(Incoming::Happened(first))) =
            (self.rebuilds_with(instance), messages.clone().next())
        else {
            return false;
        };
        let forecast = || self.forecast(definition, instance, messages);

        if self.reads_past_events() {
            self.waits_while_reading(definition, instance, place, forecast)
        } else {
            self.waits_after_reading(instance, first, forecast)
        }
    }

    /// Whether an event waits while the past events are being read. See the table in the module documentation.
    fn waits_while_reading(
        &self,
        definition: &SagaDef,
        instance: &Instance,
        place: Wall,
        forecast: impl FnOnce() -> Forecast,
    ) -> bool {
        let has_work = instance.uncertain_work().next().is_some();
        let has_signals = definition.on_event.keys().any(|trigger| matches!(trigger, Trigger::Signal { .. }));
        let passes_timer =
            instance.timers.iter().any(|timer| timer.due <= place && self.passes_old_timer(instance, timer));
        if !has_signals && !passes_timer && !has_work {
            return false;
        }

        match forecast() {
            Forecast::Command(..) => true,
            Forecast::Nothing => {
                let has_call = self.awaited_calls(definition, instance).next().is_some();
                (has_call || !has_work) && instance.inbox.current().len() <= WITHOUT_WORK_MAX
            }
            Forecast::Other => false,
        }
    }

    /// Whether a message waits after the past events were read: for the old signals, or for the work in flight.
    fn waits_after_reading(
        &self,
        instance: &Instance,
        message: &InstanceEvent,
        forecast: impl FnOnce() -> Forecast,
    ) -> bool {
        let is_event = message.stream_seq.is_some();
        if is_event && self.awaits_old_signals {
            return true;
        }

        // An old signal does not wait: the lost runner has stored it only if the instance was open.
        let is_new = message.stored_at > self.before.map(|before| before.at);
        let has_work = instance.uncertain_work().next().is_some();
        (is_event || is_new) && has_work && matches!(forecast(), Forecast::Command(..))
    }

    /// Whether an outcome among the waiting messages ends their wait for the past.
    pub(super) fn is_released_by_outcome(&self, instance: &Instance) -> bool {
        // The outcome of earlier work does not show that the event was in time.
        let has_outcome = instance.late_outcomes().next().is_some();
        instance.has_confirmed_event() || (has_outcome && self.unconfirmed_command(instance).is_none())
    }

    /// The name of the command that the waiting messages of an instance would send, if they begin with an old event.
    pub(super) fn unconfirmed_command(&self, instance: &Instance) -> Option<Name> {
        let is_old = instance.inbox.current().first()?.message.event_seq()? <= self.before?.seen;
        let definition = self.rebuilds_with(instance).filter(|_| is_old)?;

        let messages = instance.inbox.current().iter().map(|late| &late.message);
        match self.forecast(definition, instance, messages) {
            Forecast::Command(name, _) => Some(name),
            Forecast::Nothing | Forecast::Other => None,
        }
    }

    /// The command that would show that the waiting events of an instance were in time, with its name.
    pub(super) fn command_of_events(
        &self,
        key: InstanceKey<'_>,
        instance: &Instance,
    ) -> Option<(CommandId, Name)> {
        // The timer may change the state, and may send the same command.
        if first_waits_for_timer(instance, self) {
            return None;
        }
        let name = self.unconfirmed_command(instance)?;
        Some((instance.coming_id(key, Step::Work(&name))?, name))
    }

    /// Whether this is an outcome that the event stream shows after an event which waits only for the past of its instance.
    pub(super) fn follows_waiting_event(&self, instance: &Instance, incoming: &Incoming) -> bool {
        let Incoming::WorkEnded(ended) = incoming else { return false };

        // The result of a call has a timestamp too.
        let is_from_stream = ended.timestamp.is_some() && !ended.is_result();
        is_from_stream
            && self.reads_past_events()
            && !instance.inbox.current().is_empty()
            && !first_waits_for_timer(instance, self)
    }

    /// The definition of an instance, if it is being rebuilt.
    pub(super) fn rebuilds_with(&self, instance: &Instance) -> Option<&SagaDef> {
        let is_rebuilt =
            instance.is_rebuilt && instance.status == Status::Running && instance.steps.is_some();

        // Injected fault: old events never wait.
        if !is_rebuilt || self.is_exact() || self.faults.has(faults::SAGA_TRUSTS_OLD_EVENT) {
            return None;
        }
        self.definitions.get(instance)
    }

    /// Tries the programs of the messages in turn, until one requests work or ends the instance.
    pub(super) fn forecast<'m>(
        &self,
        definition: &SagaDef,
        instance: &Instance,
        messages: impl Iterator<Item = &'m Incoming>,
    ) -> Forecast {
        self.forecast_from(instance.state.clone(), definition, instance, messages)
    }

    /// Like [`forecast`](Self::forecast), as if the instance had this state.
    pub(super) fn forecast_from<'m>(
        &self,
        mut state: Value,
        definition: &SagaDef,
        instance: &Instance,
        messages: impl Iterator<Item = &'m Incoming>,
    ) -> Forecast {
        let mut has_ended = false;

        for message in messages {
            let Incoming::Happened(happened) = message else { break };
            if is_for_other_run(definition, instance, happened, self.gas_max, self.faults) {
                return Forecast::Other;
            }

            let InstanceEvent { trigger, event, .. } = &**happened;
            let Some(program) = definition.on_event.get(trigger).filter(|_| !has_ended) else { continue };
            let Some(reaction) = self.try_program(program, &state, event) else {
                return Forecast::Other;
            };

            for item in &reaction.work {
                if let Target::Command(command) = &item.target {
                    return Forecast::Command(
                        item.name.clone(),
                        Fingerprint::of(&command.name, &command.payload),
                    );
                }
            }
            if !reaction.work.is_empty() {
                return Forecast::Other;
            }

            has_ended = reaction.then != Then::Continue;
            state = reaction.state;
        }
        Forecast::Nothing
    }
}

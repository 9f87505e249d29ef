//! Finds the instance of a saga that an event is for, and says how a definition reads the event.
//!
//! An event can wait while the application is deployed again. So it is stored everywhere as the stream has it, and only
//! [`Reading::of`] gives it the name and the payload that a definition expects.

use super::message::InstanceEvent;
use crate::legacy;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::EntityId;
use cloudlysis_manifest::manifest::{ProgramName, SagaDef, Trigger, Unfit};
use cloudlysis_manifest::program::{Gas, ProgramError, quote};
use serde_json::Value;
use std::borrow::Cow;

/// A message as one definition reads it: after `renamed_from`, and after the upcast.
pub(crate) struct Reading<'m> {
    /// Selects the program.
    pub(crate) trigger: Cow<'m, Trigger>,
    /// The input of the program.
    pub(crate) event: Cow<'m, Value>,
}

impl<'m> Reading<'m> {
    pub(crate) fn of(definition: &SagaDef, message: &'m InstanceEvent, gas_max: u64) -> Result<Self, Cause> {
        let InstanceEvent { trigger, event, is_as_stored, .. } = message;
        match Self::convert(definition, trigger, event, gas_max) {
            Ok(reading)
                if *is_as_stored
                    || legacy::has_other_structure(&reading.event["payload"], &event["payload"]) =>
            {
                Ok(reading)
            }
            Err(error) if *is_as_stored => {
                Err(failure(definition, error.describe(definition.names.hides_values)))
            }
            Ok(_) | Err(_) => Ok(Self::renamed(definition, trigger, event)),
        }
    }

    fn convert(
        definition: &SagaDef,
        trigger: &'m Trigger,
        event: &'m Value,
        gas_max: u64,
    ) -> Result<Self, ProgramError> {
        let mut reading = Self::renamed(definition, trigger, event);
        if let Trigger::Event { aggregate, event: name } = &*reading.trigger
            && definition.names.has_upcast(aggregate, name)
        {
            let mut input = reading.event.clone().into_owned();
            // Only sagas see the aggregate in the type.
            input["type"] = name.as_str().into();
            let mut upcast = definition.names.upcast(aggregate, name, input, &mut Gas::new(gas_max))?;
            reading.event.to_mut()["payload"] = upcast["payload"].take();
        }
        Ok(reading)
    }

    fn renamed(definition: &SagaDef, stored: &'m Trigger, event: &'m Value) -> Self {
        let trigger = trigger_in(definition, stored);
        let mut event = Cow::Borrowed(event);
        if let Cow::Owned(renamed @ Trigger::Event { event: name, .. }) = &trigger {
            event.to_mut()["name"] = name.as_str().into();
            event.to_mut()["type"] = renamed.to_string().into();
        }
        Self { trigger, event }
    }
}

/// The trigger under the name that a definition has for it.
pub(crate) fn trigger_in<'t>(definition: &SagaDef, stored: &'t Trigger) -> Cow<'t, Trigger> {
    if let Trigger::Event { aggregate, event } = stored
        && !definition.on_event.contains_key(stored)
        && let Some(((_, name), _)) = definition.trigger(aggregate, event)
        && name != event
    {
        return Cow::Owned(Trigger::Event { aggregate: aggregate.clone(), event: name.clone() });
    }
    Cow::Borrowed(stored)
}

/// Whether `starts_on` lists a stored trigger, under any of its names.
pub(crate) fn is_start(definition: &SagaDef, stored: &Trigger) -> bool {
    definition.is_started_by(&trigger_in(definition, stored))
}

/// Refuses a program of an earlier definition that a deployment has made wrong.
pub(crate) fn check_fit(definition: &SagaDef, program: impl FnOnce() -> ProgramName) -> Result<(), Cause> {
    refuse(definition.why_unfit(None, program))
}

pub(crate) fn refuse(unfit: Option<Unfit>) -> Result<(), Cause> {
    unfit.map_or(Ok(()), |Unfit { kind, detail }| Err(Cause { kind: kind.into(), detail }))
}

fn failure(saga: &SagaDef, detail: String) -> Cause {
    Cause { kind: "correlate".into(), detail: format!("saga {}: {detail}", saga.name) }
}

/// The id that `correlate` gives for an event as the stream has it. `None` if the event is not for this saga.
pub(crate) fn correlation_of(
    saga: &SagaDef,
    stored: &Trigger,
    event: &Value,
    gas_max: u64,
) -> Result<Option<EntityId>, Cause> {
    let Trigger::Event { aggregate, event: name } = stored else { return Ok(None) };
    let Some((_, correlate)) = saga.trigger(aggregate, name) else { return Ok(None) };

    let hides_values = saga.names.hides_values;
    let id = Reading::convert(saga, stored, event, gas_max)
        .and_then(|reading| correlate.run(&[("event", &reading.event)], &mut Gas::new(gas_max)));
    match id {
        Ok(Value::Null) => Ok(None),
        Ok(Value::String(id)) => {
            EntityId::parse(&id).map(Some).map_err(|error| failure(saga, error.to_string()))
        }
        Ok(other) => Err(failure(saga, format!("{} is not a string", quote(&other, hides_values)))),
        Err(error) => Err(failure(saga, error.describe(hides_values))),
    }
}

/// One event of a message, addressed to its instance. `None` if the event is not for this saga.
pub(crate) fn correlated(
    saga: &SagaDef,
    message: &EventMessage,
    nth: usize,
    stream_seq: u64,
    gas_max: u64,
) -> Result<Option<InstanceEvent>, Cause> {
    let Some(stored) = message.events.get(nth) else { return Ok(None) };
    let Some((known, _)) = saga.trigger(&message.aggregate, &stored.kind) else { return Ok(None) };
    check_fit(saga, || ProgramName::Correlate(known.0.clone(), known.1.clone()))?;

    let version = message.version + nth as u64;
    let trigger = Trigger::Event { aggregate: message.aggregate.clone(), event: stored.kind.clone() };
    let mut event = message.program_input(&stored.kind, &stored.payload, version);
    // One saga reacts to events of several aggregates.
    event["type"] = [message.aggregate.as_str(), stored.kind.as_str()].join(".").into();

    let Some(correlation) = correlation_of(saga, &trigger, &event, gas_max)? else { return Ok(None) };

    // Producers that count versions can repeat an event with another sequence: the version identifies it.
    let cause = if message.version > 0 {
        cause_of_version(message, version)
    } else {
        format!("seq/{stream_seq}/{nth}")
    };

    let key = (&message.tenant, &saga.name, &correlation);
    Ok(Some(InstanceEvent {
        at: message.timestamp.as_deref().and_then(Wall::of_rfc3339),
        stream_seq: Some(stream_seq),
        starts: saga.starts_on.contains(known),
        is_as_stored: true,
        ..InstanceEvent::new(key, cause, trigger, event, message.context.clone())
    }))
}

/// The cause of an event whose producer counts versions.
pub(crate) fn cause_of_version(message: &EventMessage, version: u64) -> String {
    format!("event/{}/{}/{version}", message.aggregate, message.id.token())
}

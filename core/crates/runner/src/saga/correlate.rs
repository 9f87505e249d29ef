//! Finds the instance of a saga that an event is for.

use super::InstanceEvent;
use super::message::BeforeUpcast;
use super::transition::check_fit;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::Wall;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::EntityId;
use cloudlysis_machine::wire::id::derive_hex;
use cloudlysis_manifest::manifest::{ProgramName, SagaDef, Trigger};
use cloudlysis_manifest::program::{Gas, quote};
use serde_json::Value;
use std::mem::discriminant;

/// How a saga sees one event of a message, and for which instance; `None` if the event is not for it.
pub(crate) fn correlated(
    saga: &SagaDef,
    message: &EventMessage,
    nth: usize,
    stream_seq: u64,
    gas_max: u64,
) -> Result<Option<InstanceEvent>, Cause> {
    let Some(event) = message.events.get(nth) else { return Ok(None) };
    let Some((trigger, correlate)) = saga.trigger(&message.aggregate, &event.kind) else { return Ok(None) };
    let (aggregate, event_name) = trigger;
    let version = message.version + nth as u64;
    let seen = message.program_input(event_name, &event.payload, version);

    let failure =
        |detail: String| Cause { kind: "correlate".into(), detail: format!("saga {}: {detail}", saga.name) };
    check_fit(saga, || ProgramName::Correlate(aggregate.clone(), event_name.clone()))?;

    let upcast = saga.names.upcast(&message.aggregate, event_name, seen, &mut Gas::new(gas_max));
    let mut seen = upcast.map_err(|error| failure(error.describe(saga.names.hides_values)))?;
    // One saga reacts to events of several aggregates.
    seen["type"] = [aggregate.as_str(), event_name.as_str()].join(".").into();

    let correlation = match correlate.run(&[("event", &seen)], &mut Gas::new(gas_max)) {
        Ok(Value::Null) => return Ok(None),
        Ok(Value::String(id)) => EntityId::parse(&id).map_err(|error| failure(error.to_string()))?,
        Ok(other) => {
            return Err(failure(format!("{} is not a string", quote(&other, saga.names.hides_values))));
        }
        Err(error) => return Err(failure(error.describe(saga.names.hides_values))),
    };

    // Producers that count versions can repeat an event with another sequence: the version identifies it.
    let cause = if message.version > 0 {
        format!("event/{}/{}/{version}", message.aggregate, message.id.token())
    } else {
        format!("seq/{stream_seq}/{nth}")
    };

    let before_upcast = (seen["payload"] != event.payload).then(|| {
        Box::new(BeforeUpcast { payload: event.payload.clone(), hash_of_result: hash_of(&seen["payload"]) })
    });

    let key = (&message.tenant, &saga.name, &correlation);
    let program = Trigger::Event { aggregate: aggregate.clone(), event: event_name.clone() };
    Ok(Some(InstanceEvent {
        at: message.timestamp.as_deref().and_then(Wall::of_rfc3339),
        stream_seq: Some(stream_seq),
        starts: saga.starts_on.contains(trigger),
        is_as_stored: before_upcast.is_none(),
        before_upcast,
        ..InstanceEvent::new(key, cause, program, seen, message.context.clone())
    }))
}

fn hash_of(payload: &Value) -> String {
    derive_hex(&[&payload.to_string()])
}

impl InstanceEvent {
    /// `None` if an earlier release has made this message, or if an operator has edited the result of its upcast.
    fn stored_payload(&self) -> Option<&Value> {
        let own = &self.event["payload"];
        match &self.before_upcast {
            Some(before) => (before.hash_of_result == hash_of(own)).then_some(&before.payload),
            None => self.is_as_stored.then_some(own),
        }
    }

    /// The same event under the name that this definition has for it, if that is another one. The instance was migrated after the
    /// event was correlated.
    pub(super) fn renamed_for(&self, definition: &SagaDef) -> Option<Self> {
        let Trigger::Event { aggregate, event } = &self.trigger else { return None };
        if definition.on_event.contains_key(&self.trigger) {
            return None;
        }
        let ((_, name), _) = definition.trigger(aggregate, event).filter(|((_, name), _)| name != event)?;

        let mut renamed = self.clone();
        renamed.trigger = Trigger::Event { aggregate: aggregate.clone(), event: name.clone() };
        renamed.event["name"] = name.as_str().into();
        renamed.event["type"] = renamed.trigger.to_string().into();
        Some(renamed)
    }

    /// The same event after the upcast of today, if that changes it. The event has then waited through a deployment.
    pub(super) fn upcast_for(&self, current: &SagaDef, gas_max: u64) -> Result<Option<Self>, Cause> {
        let Trigger::Event { aggregate, event } = &self.trigger else { return Ok(None) };
        if self.before_upcast.is_none() && !current.names.has_upcast(aggregate, event) {
            return Ok(None);
        }

        let own = &self.event["payload"];
        let stored = self.stored_payload();
        let mut input = self.event.clone();
        input["payload"] = stored.unwrap_or(own).clone();
        // Only sagas see the aggregate in the type.
        input["type"] = event.as_str().into();

        let payload = match current.names.upcast(aggregate, event, input, &mut Gas::new(gas_max)) {
            Ok(mut upcast) => upcast["payload"].take(),
            Err(error) if stored.is_some() => {
                let detail = format!("saga {}: {}", current.name, error.describe(current.names.hides_values));
                return Err(Cause { kind: "correlate".into(), detail });
            }
            // An upcast need not accept its own result.
            Err(_) => return Ok(None),
        };

        let is_due = if stored.is_some() { payload != *own } else { has_other_form(&payload, own) };
        Ok(is_due.then(|| {
            let mut upcast = Self { is_as_stored: false, ..self.clone() };
            upcast.event["payload"] = payload;
            upcast
        }))
    }
}

/// Whether a value has a new field, or another kind of value somewhere. An upcast that only calculates must not run twice.
fn has_other_form(value: &Value, earlier: &Value) -> bool {
    let mut fields = value.as_object().into_iter().flatten();
    let mut items = value.as_array().into_iter().flatten().zip(earlier.as_array().into_iter().flatten());
    discriminant(value) != discriminant(earlier)
        || fields.any(|(name, inner)| earlier.get(name).is_none_or(|earlier| has_other_form(inner, earlier)))
        || items.any(|(item, earlier)| has_other_form(item, earlier))
}

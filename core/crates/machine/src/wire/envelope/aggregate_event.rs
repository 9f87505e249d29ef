//! All events of one command, in one message: either all of them are stored or none.
//!
//! The first event is at the top level of the JSON, where consumers that know only single events expect it. The others
//! are in `further_events`. Versions count events: the first event has `version`, the next `version + 1`, and so on.

use super::{DecodeError, agree};
use crate::wire::context::Context;
use crate::wire::headers::Headers;
use crate::wire::id::{CommandId, EntityId, Name, TenantId};
use crate::wire::subject::Route;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::borrow::Cow;

/// The event type that records a refused command. It changes no state, and no aggregate may declare it.
pub const COMMAND_REFUSED: &str = "command_refused";

/// One event.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Event {
    /// The event type.
    #[serde(rename = "event_type")]
    pub kind: Name,
    #[serde(default)]
    pub payload: Value,
}

#[derive(Clone, PartialEq, Debug)]
pub struct EventMessage {
    pub tenant: TenantId,
    pub aggregate: Name,
    pub id: EntityId,
    /// The version of the first event; zero if the producer does not count versions. Such events change no version.
    pub version: u64,
    /// At least one event.
    pub events: Vec<Event>,
    /// The command that caused the events.
    pub command_id: Option<CommandId>,
    /// The time of the events by the producer's clock, RFC 3339. It is information only: no decision depends on it.
    pub timestamp: Option<String>,
    pub context: Context,
    /// Who has sent the command.
    pub caller: Option<String>,
    /// What the command returns to its caller, also when it is repeated.
    pub reply: Option<Value>,
}

#[derive(Serialize, Deserialize)]
struct Wire<'a> {
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    tenant_id: Option<Text<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    aggregate_type: Option<Text<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    aggregate_id: Option<Text<'a>>,
    #[serde(default)]
    version: u64,
    // The first event. With `flatten`, serde would copy its payload.
    event_type: Name,
    #[serde(default)]
    payload: Value,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    further_events: Vec<Event>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    command_id: Option<CommandId>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timestamp: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    correlation_id: Option<Text<'a>>,
    #[serde(default, skip_serializing_if = "Option::is_none", borrow)]
    traceparent: Option<Text<'a>>,
    /// Only other producers write it.
    #[serde(default, skip_serializing)]
    trace_id: Value,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    caller: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reply: Option<Value>,
}

/// Serde borrows a text inside an `Option` only with such a type.
#[derive(Serialize, Deserialize)]
struct Text<'a>(#[serde(borrow)] Cow<'a, str>);

impl EventMessage {
    #[must_use]
    pub fn route(&self) -> Route {
        Route::Aggregate { tenant: self.tenant.clone(), kind: self.aggregate.clone(), id: self.id.clone() }
    }

    /// An event as the programs of a manifest read it. `kind` is its current name.
    #[must_use]
    pub fn program_input(&self, kind: &Name, payload: &Value, version: u64) -> Value {
        crate::json::object([
            ("aggregate_id", json!(self.id)),
            ("aggregate_type", json!(self.aggregate)),
            ("caller", json!(self.caller)),
            ("name", json!(kind)),
            ("payload", payload.clone()),
            ("tenant_id", json!(self.tenant)),
            ("timestamp", json!(self.timestamp)),
            ("type", json!(kind)),
            ("version", version.into()),
        ])
    }

    /// Makes `input` equal to [`Self::program_input`]. It reuses the memory of an earlier input.
    pub fn fill_program_input(&self, input: &mut Value, kind: &Name, payload: &Value, version: u64) {
        let (Some(fields), Some(timestamp)) = (input.as_object_mut(), &self.timestamp) else {
            *input = self.program_input(kind, payload, version);
            return;
        };

        for (name, value) in fields {
            let text = match name.as_str() {
                "aggregate_id" => self.id.as_str(),
                "aggregate_type" => self.aggregate.as_str(),
                "name" | "type" => kind.as_str(),
                "tenant_id" => self.tenant.as_str(),
                "timestamp" => timestamp,
                "caller" => match &self.caller {
                    Some(caller) => caller,
                    None => {
                        *value = Value::Null;
                        continue;
                    }
                },
                "payload" => {
                    value.clone_from(payload);
                    continue;
                }
                _version => {
                    *value = version.into();
                    continue;
                }
            };
            if let Value::String(earlier) = value { text.clone_into(earlier) } else { *value = text.into() }
        }
    }

    /// The version of the last event.
    #[must_use]
    pub fn last_version(&self) -> u64 {
        self.version + (self.events.len() as u64).saturating_sub(1)
    }

    /// The event that records a refused command, if this message contains it.
    #[must_use]
    pub fn refusal(&self) -> Option<&Event> {
        match self.events.as_slice() {
            [only] if only.kind.as_str() == COMMAND_REFUSED => Some(only),
            [..] => None,
        }
    }

    /// The message body.
    ///
    /// # Panics
    /// Panics if there is no event: such a message must never be built.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let (first, further) = self.events.split_first().expect("a message has at least one event");
        let wire = Wire {
            tenant_id: Some(Text(self.tenant.as_str().into())),
            aggregate_type: Some(Text(self.aggregate.as_str().into())),
            aggregate_id: Some(Text(self.id.as_str().into())),
            version: self.version,
            event_type: first.kind.clone(),
            payload: first.payload.clone(),
            further_events: further.to_vec(),
            command_id: self.command_id.clone(),
            timestamp: self.timestamp.clone(),
            correlation_id: Some(Text(self.context.correlation_id.as_str().into())),
            traceparent: self.context.traceparent.as_ref().map(|parent| Text(parent.as_str().into())),
            trace_id: Value::Null,
            caller: self.caller.clone(),
            reply: self.reply.clone(),
        };
        crate::json::encode(&wire)
    }

    /// Parses a message. `position` is its `stream:sequence`, from which a missing correlation id is derived.
    ///
    /// # Errors
    /// [`DecodeError`] when the message is not an event message, or contradicts its subject.
    pub fn decode(
        subject: &str,
        headers: &Headers,
        body: &[u8],
        position: &str,
    ) -> Result<Self, DecodeError> {
        Self::decode_with(subject, body, |wire| {
            let [correlation_id, traceparent] =
                [&wire.correlation_id, &wire.traceparent].map(|text| text.as_ref().map(|text| &*text.0));
            Context::of_message(headers, [correlation_id, traceparent, wire.trace_id.as_str()], position)
        })
    }

    /// For readers that send no messages, such as views. The context is empty, and must not be used.
    pub fn decode_without_context(subject: &str, body: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_with(subject, body, |_| Context {
            correlation_id: String::new(),
            traceparent: None,
            tracestate: None,
            causation_id: None,
        })
    }

    /// Parses a message and checks it against its subject. `context` makes the context from the parsed body.
    fn decode_with(
        subject: &str,
        body: &[u8],
        context: impl FnOnce(&Wire<'_>) -> Context,
    ) -> Result<Self, DecodeError> {
        let Some(Route::Aggregate { tenant, kind, id }) = Route::parse(subject) else {
            return Err(DecodeError::Subject { envelope: "aggregate event", subject: subject.to_owned() });
        };

        let wire: Wire<'_> = serde_json::from_slice(body)
            .map_err(|error| DecodeError::malformed("aggregate event", &error))?;
        agree("tenant_id", wire.tenant_id.as_ref().map(|text| &*text.0), tenant.as_str())?;
        agree("aggregate_type", wire.aggregate_type.as_ref().map(|text| &*text.0), kind.as_str())?;
        agree("aggregate_id", wire.aggregate_id.as_ref().map(|text| &*text.0), id.as_str())?;

        let context = context(&wire);
        let mut events = Vec::with_capacity(1 + wire.further_events.len());
        events.push(Event { kind: wire.event_type, payload: wire.payload });
        events.extend(wire.further_events);
        Ok(Self {
            tenant,
            aggregate: kind,
            id,
            version: wire.version,
            events,
            command_id: wire.command_id,
            timestamp: wire.timestamp,
            context,
            caller: wire.caller,
            reply: wire.reply,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn message() -> EventMessage {
        let event = |kind: &str| Event {
            kind: Name::parse(kind).expect("name"),
            payload: serde_json::json!({ "sku": "tea" }),
        };
        EventMessage {
            tenant: TenantId::parse("acme").expect("tenant"),
            aggregate: Name::parse("order").expect("name"),
            id: EntityId::parse("o.1").expect("id"),
            version: 3,
            events: vec![event("placed"), event("priced")],
            command_id: Some(CommandId::parse("c-1").expect("id")),
            timestamp: Some("2026-11-21T00:00:00.000Z".into()),
            context: Context::generate("test"),
            caller: None,
            reply: None,
        }
    }

    #[test]
    fn a_message_is_decoded_as_it_was_encoded() {
        let message = message();
        let headers = message.context.headers(&message.tenant);
        let subject = message.route().subject();
        let decoded = EventMessage::decode(subject.as_str(), &headers, &message.encode(), "p");
        assert_eq!(decoded, Ok(message.clone()));
        assert_eq!(message.last_version(), 4);
    }

    #[test]
    fn a_large_number_keeps_all_its_digits() {
        let mut message = message();
        let digits = "13333333333333333333333333333333333333333";
        message.events[0].payload = serde_json::from_str(digits).expect("a number");
        let headers = message.context.headers(&message.tenant);
        let decoded =
            EventMessage::decode(message.route().subject().as_str(), &headers, &message.encode(), "p");
        assert_eq!(decoded, Ok(message), "found by fuzzing: one unit in the last place got lost");
    }

    #[test]
    fn unknown_and_missing_fields_are_accepted() {
        let body = br#"{"event_type":"placed","payload":{"a":1},"new_in_2030":[1,2]}"#;
        let decoded =
            EventMessage::decode("tenant.acme.aggregate.order.o-1", &Headers::default(), body, "S:1")
                .expect("readable");
        assert_eq!(decoded.version, 0);
        assert_eq!(decoded.events.len(), 1);
        assert_eq!(decoded.context, Context::generate("S:1"));
    }

    #[test]
    fn the_context_in_the_body_counts_where_the_headers_have_none() {
        let trace = "4bf92f3577b34da6a3ce929d0e0e4736";
        let body =
            json!({ "event_type": "placed", "correlation_id": "of-body", "trace_id": trace }).to_string();
        let context = |header: &str| {
            let mut headers = Headers::default();
            headers.append(header, "of-header");
            EventMessage::decode("tenant.acme.aggregate.order.o-1", &headers, body.as_bytes(), "S:1")
                .expect("readable")
                .context
        };

        assert_eq!(context("Nats-Msg-Id").correlation_id, "of-body");
        assert_eq!(context("x-correlation-id").correlation_id, "of-header");
        assert_eq!(context("x-correlation-id").traceparent.expect("a trace").trace_id(), trace);
    }

    #[test]
    fn an_envelope_may_not_contradict_its_subject() {
        let message = message();
        let error = EventMessage::decode(
            "tenant.evil.aggregate.order.o=2E1",
            &Headers::default(),
            &message.encode(),
            "p",
        )
        .expect_err("refused");
        assert_eq!(error.to_string(), "`tenant_id` is \"acme\", but the subject says \"evil\"");
        assert!(EventMessage::decode("tenant.acme.effect.x.y", &Headers::default(), b"{}", "p").is_err());
    }

    proptest! {
        #[test]
        fn decoding_never_panics(body in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = EventMessage::decode("tenant.a.aggregate.b.c", &Headers::default(), &body, "p");
        }
    }
}

//! A world that repeats a recorded instance: when its messages are sent, and how its steps end.

use super::observe::Step;
use super::{WorkKey, World};
use cloudlysis_core::aggregate::Reply;
use cloudlysis_core::program::contract::Refusal;
use cloudlysis_core::wire::envelope::{Command, Event, EventMessage};
use cloudlysis_core::wire::headers::NATS_MSG_ID;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::keys;
use serde_json::Value;

impl World<'_> {
    /// Sends the next message of a recording, if the steps before it have been requested.
    pub(super) fn continue_recording(&mut self) {
        let requested = self.observed.steps.len() as u64;
        if let Some((at, _)) = self.commands.awaits_steps.take_if(|(_, steps)| *steps <= requested) {
            self.schedule_request(at);
        }
    }

    /// Whether a step was done in the recording, and the payload of its outcome.
    pub(super) fn recorded_outcome(&self, key: &WorkKey) -> Option<(bool, Value)> {
        let recording = self.simulation.recording.as_ref()?;
        let work = &self.observed.steps.get(key)?.work;

        let is_earlier = |other: &&Step| {
            other.work.name == work.name && other.work.item == work.item && other.work.nth < work.nth
        };

        // A step can be requested several times, and each request has its own recorded outcome.
        let nth = self.observed.steps.values().filter(is_earlier).count();
        let (outcome, payload) = recording.outcome(&work.name, work.item.as_ref(), nth)?;
        Some((outcome.is_done(), payload.clone()))
    }

    /// The reply to a command as it was recorded. A command that the recording does not have is accepted.
    pub(super) fn recorded_reply(&mut self, command: &Command) -> Reply {
        let key = &(command.tenant.clone(), command.command_id.clone());
        let (is_done, payload) = self.recorded_outcome(key).unwrap_or((true, Value::Null));
        if command.read.is_some() {
            return match payload["error"].as_str().filter(|_| !is_done) {
                Some(code) => Reply::Refused(Refusal::new(code, "")),
                None => Reply::Accepted {
                    command_id: key.1.clone(),
                    seq: 0,
                    version: 0,
                    duplicate: false,
                    reply: Some(payload),
                },
            };
        }
        if !is_done {
            let text = |field: &str| payload[field].as_str().unwrap_or_default();
            return Reply::Refused(Refusal::new(text("code"), text("message")));
        }

        // An accepted command needs its placeholder in the stream.
        if !self.cluster.broker.is_up() {
            return Reply::Unknown;
        }

        // A repeated command gets the same sequence again.
        let seq =
            self.commands.placeholders.get(key).copied().unwrap_or_else(|| self.publish_placeholder(command));
        self.commands.placeholders.insert(key.clone(), seq);
        let version = payload["version"].as_u64().unwrap_or(1);
        Reply::Accepted {
            command_id: key.1.clone(),
            seq,
            version,
            duplicate: false,
            reply: payload.get("reply").cloned(),
        }
    }

    /// Stores an event that no saga reads, and returns its sequence. The runner checks that the stream contains the message
    /// of each accepted command.
    fn publish_placeholder(&mut self, command: &Command) -> u64 {
        let Command { tenant, aggregate, id, command_id, context, .. } = command.clone();
        let mut headers = context.headers(&tenant);
        headers.append(NATS_MSG_ID, &keys::event_message_id(&tenant, &aggregate, &id, Some(&command_id)));

        let events = vec![Event {
            kind: Name::parse("simulation_placeholder").expect("a name"),
            payload: Value::Null,
        }];
        let message = EventMessage {
            tenant,
            aggregate,
            id,
            version: 0,
            events,
            command_id: Some(command_id),
            timestamp: None,
            context,
            caller: None,
            reply: None,
        };

        self.cluster.publish(message.route().subject().to_string(), headers, message.encode());
        self.observed.last_event + 1
    }
}

//! What a test does: commands, events, signals, occurrences of schedules, and time that passes.
//!
//! Everything goes the way that it goes in production: a command to the aggregate, a signal through the stream, an
//! occurrence through the machine of the schedules. Each action ends when everything that it caused has ended.

use super::{Caller, MS, Stuck, World};
use crate::cluster::webhook;
use crate::format::Action;
use crate::format::responses::Responses;
use cloudlysis_core::access::{self, Message, Rights};
use cloudlysis_core::aggregate::{Input as AggregateInput, Record, Reply, RequestId, keys};
use cloudlysis_core::manifest::{MessageKind, WebhookMessage};
use cloudlysis_core::operator::{self, Reason};
use cloudlysis_core::program::contract::{Refusal, TIMER_MS_MAX};
use cloudlysis_core::runner::operate::Operation;
use cloudlysis_core::store::{ReadTxn as _, Table};
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Command, ERASED, Event, EventMessage};
use cloudlysis_core::wire::id::{CommandId, EntityId, Name};
use cloudlysis_core::{Wall, schedules};
use serde_json::Value;
use std::collections::BTreeMap;
use thiserror::Error;

/// The response to a command, a signal or an operator. In `Result<Response, NotDone>`, the inner error is a refusal, which a test
/// can expect; the outer one always fails the test.
///
/// The value is the reply of a command, or null.
pub(crate) type Response = Result<Value, Refusal>;

/// Why an action has no response.
#[derive(Clone, PartialEq, Debug, Error)]
pub(crate) enum NotDone {
    #[error("{0}")]
    Stuck(#[from] Stuck),
    /// The events of an aggregate cannot be read.
    #[error("the aggregate cannot be read any more: {detail}")]
    Unreadable { detail: String },
    #[error("the state after this event cannot be unique: {message}")]
    NotUnique { message: String },
    #[error("the command has no response: {reason}")]
    WithoutResponse { reason: String },
    #[error("an instance with this id exists already")]
    InstanceExists,
    #[error("it is {now} already")]
    Past { now: String },
    #[error("this is more than ten years later")]
    TooLate,
}

fn response_of(reply: Reply) -> Result<Response, NotDone> {
    match reply {
        Reply::Accepted { reply, .. } => Ok(Ok(reply.unwrap_or_default())),
        Reply::Refused(refusal) | Reply::Invalid(refusal) => Ok(Err(refusal)),
        Reply::Unreadable { detail } => Err(NotDone::Unreadable { detail }),
        reply @ (Reply::Busy { .. } | Reply::Unknown | Reply::PreconditionFailed { .. }) => {
            Err(NotDone::WithoutResponse { reason: format!("{reply:?}") })
        }
    }
}

impl World {
    /// A new id for something that the test sends. It is the same in every run.
    fn next_id(&mut self) -> CommandId {
        self.sent += 1;
        CommandId::derive_at(Some(self.now().wall), &["test", &self.sent.to_string()])
    }

    /// The id of a new request to the aggregate node.
    fn register(&mut self, caller: Caller) -> RequestId {
        self.commands += 1;
        let request = RequestId(self.commands);
        self.callers.insert(request, caller);
        request
    }

    pub(super) fn submit(&mut self, caller: Caller, command: Command) {
        let request = self.register(caller);
        self.cluster.aggregate.send(AggregateInput::Commanded { request, command });
    }

    /// Applies the access rules to a command or a signal, as a gateway does. `None` if they allow it.
    pub(crate) fn why_denied(&self, rights: &Rights, action: &Action) -> Option<String> {
        let (Action::Command { aggregate: receiver, name, id, payload, .. }
        | Action::Signal { saga: receiver, name, id, payload }) = action
        else {
            return None;
        };
        let payload = payload.to_string();
        let message = Message {
            receiver: receiver.as_str(),
            name: name.as_str(),
            id: id.as_str(),
            payload: payload.as_bytes(),
        };
        let action = if matches!(action, Action::Signal { .. }) {
            access::Action::Signal(message)
        } else {
            access::Action::Command(message)
        };

        let roles = &self.cluster.app.roles;
        let denied = access::decide(roles, rights, Some(&self.tenant), &action).err()?;
        let steps = access::explain(roles, rights, Some(&self.tenant), &action);
        Some(format!(
            "denied for {}: {denied} ({})",
            rights.caller.name,
            steps[rights.granted.len()..].join("; ")
        ))
    }

    /// Sends a command, and lets everything that it causes run to its end.
    pub(crate) fn command(
        &mut self,
        aggregate: &Name,
        id: &EntityId,
        name: &Name,
        payload: &Value,
        caller: Option<&str>,
    ) -> Result<Response, NotDone> {
        let command =
            Command { caller: caller.map(str::to_owned), ..self.new_command(aggregate, id, name, payload) };
        response_of(self.reply_to(command)?)
    }

    /// Delivers a webhook as if its signature were valid.
    pub(crate) fn webhook(
        &mut self,
        name: &Name,
        body: &Value,
        headers: &Value,
    ) -> Result<Response, NotDone> {
        let delivery_id = self.next_id();
        let def = &self.cluster.app.webhooks[name];
        let message = match webhook::message(def, &self.tenant, body, headers, delivery_id.as_str()) {
            Ok(Some(message)) => message,
            Ok(None) => return Ok(Ok(Value::Null)),
            Err(error) => return Ok(Err(Refusal::new("program_failed", error))),
        };

        match message.kind {
            MessageKind::Command => response_of(self.reply_to(webhook::command(name, &message))?),
            // The gateway knows a repeated signal by its id, even if it would have no effect now.
            MessageKind::Signal if self.delivered.contains(&message.message_id) => Ok(Ok(Value::Null)),
            MessageKind::Signal => {
                let WebhookMessage { receiver, id, name, payload, message_id, .. } = message;
                let response = self.signal_with_id((&receiver, &id), message_id.clone(), &name, &payload)?;
                self.delivered.extend(response.is_ok().then_some(message_id));
                Ok(response)
            }
        }
    }

    fn new_command(&mut self, aggregate: &Name, id: &EntityId, name: &Name, payload: &Value) -> Command {
        let command_id = self.next_id();
        Command {
            tenant: self.tenant.clone(),
            aggregate: aggregate.clone(),
            id: id.clone(),
            name: name.clone(),
            payload: payload.clone(),
            context: Context::generate(command_id.as_str()),
            command_id,
            record_refusal: false,
            precondition: None,
            caller: None,
            read: None,
        }
    }

    /// Sends a command of the test, and returns the reply of the aggregate as it is.
    fn reply_to(&mut self, command: Command) -> Result<Reply, NotDone> {
        self.submit(Caller::Test, command);
        self.await_reply()
    }

    fn await_reply(&mut self) -> Result<Reply, NotDone> {
        self.run_until(self.cluster.now_ns)?;
        self.reply
            .take()
            .ok_or_else(|| NotDone::WithoutResponse { reason: "the aggregate is busy".to_owned() })
    }

    /// Appends an event as if the aggregate had decided it.
    pub(crate) fn append(
        &mut self,
        aggregate: &Name,
        id: &EntityId,
        kind: &Name,
        payload: &Value,
    ) -> Result<(), NotDone> {
        let any_command =
            self.cluster.app.aggregates.get(aggregate).and_then(|def| def.commands.keys().next()).cloned();
        // No node reads the events of an aggregate without commands. They come from elsewhere, without versions.
        let version = if any_command.is_some() { self.version(aggregate, id) + 1 } else { 0 };

        // The only event that a test can name without a declaration is the one that erases the aggregate.
        let is_declared =
            self.cluster.app.aggregates.get(aggregate).is_none_or(|def| def.event(kind).is_some());
        let is_erasure = kind.as_str() == ERASED && !is_declared;
        let event = if is_erasure {
            Event::erasure(None)
        } else {
            Event { kind: kind.clone(), payload: payload.clone() }
        };

        let message = EventMessage {
            tenant: self.tenant.clone(),
            aggregate: aggregate.clone(),
            id: id.clone(),
            version,
            events: vec![event],
            command_id: None,
            timestamp: Some(self.now().wall.rfc3339()),
            context: Context::generate(self.next_id().as_str()),
            caller: None,
            reply: None,
        };
        let subject = message.route().subject().to_string();
        self.cluster.publish(subject, message.context.headers(&message.tenant), message.encode());
        self.run_until(self.cluster.now_ns)?;

        let Some(any_command) = any_command else { return Ok(()) };
        // This makes the aggregate read the event, and claim the unique values that it has now.
        let command = self.new_command(aggregate, id, &any_command, &Value::Null);
        let request = self.register(Caller::Test);
        self.cluster.aggregate.send(AggregateInput::ClaimRequested { request, command });

        match response_of(self.await_reply()?)? {
            Err(Refusal { message, .. }) if !is_erasure => Err(NotDone::NotUnique { message }),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// The version of an aggregate; zero if it has no events.
    fn version(&self, aggregate: &Name, id: &EntityId) -> u64 {
        let key = keys::aggregate(&self.tenant, aggregate, id);
        let rows = self.cluster.aggregate.store.committed();
        let row = rows.get(Table::Aggregate, &key).ok().flatten();
        row.and_then(|row| Record::decode(row).ok()).map_or(0, |record| record.version)
    }

    /// Sends a signal to a saga instance, if it would have an effect.
    pub(crate) fn signal(
        &mut self,
        saga: &Name,
        correlation: &EntityId,
        signal: &Name,
        payload: &Value,
    ) -> Result<Response, NotDone> {
        let id = self.next_id();
        self.signal_with_id((saga, correlation), id, signal, payload)
    }

    fn signal_with_id(
        &mut self,
        (saga, correlation): (&Name, &EntityId),
        id: CommandId,
        signal: &Name,
        payload: &Value,
    ) -> Result<Response, NotDone> {
        let response = self
            .cluster
            .signal((&self.tenant, saga, correlation), id, signal, payload)
            .map_err(Stuck::from)?;
        self.run_until(self.cluster.now_ns)?;
        Ok(response.map(|()| Value::Null))
    }

    /// Fires one occurrence of a schedule, as an operator does.
    pub(crate) fn trigger(&mut self, schedule: &Name) -> Result<Response, NotDone> {
        let reason = Reason::parse("test").expect("a short text is a reason");
        let verb = schedules::Verb::Trigger { key: self.next_id(), reason };
        let operation =
            schedules::Operation { schedule: schedule.clone(), tenant: self.tenant.clone(), verb };
        self.operate(Operation::Schedule(operation))
    }

    pub(super) fn operate(&mut self, operation: Operation) -> Result<Response, NotDone> {
        self.cluster.operate(operation);
        self.run_until(self.cluster.now_ns)?;

        let response = self.operated.take().map(|responded| responded.response);
        let Some(Err(refusal)) = response else { return Ok(Ok(Value::Null)) };
        let code = match refusal {
            operator::Refusal::NotFound { .. } => "not_found",
            operator::Refusal::Finished { .. } | operator::Refusal::EffectFinished { .. } => {
                "already_finished"
            }
            operator::Refusal::Conflict { .. } | operator::Refusal::CannotStart { .. } => "conflict",
            operator::Refusal::Invalid { .. } => "invalid",
            operator::Refusal::Draining => "node_draining",
        };
        Ok(Err(Refusal::new(code, refusal.to_string())))
    }

    /// Changes how services answer, and answers the calls in flight.
    pub(crate) fn respond(&mut self, responses: &BTreeMap<Name, Responses>) -> Result<(), NotDone> {
        self.calls.respond(self.cluster.now_ns, responses);
        Ok(self.run_until(self.cluster.now_ns)?)
    }

    /// Lets time pass.
    pub(crate) fn wait(&mut self, ms: u64) -> Result<(), NotDone> {
        Ok(self.run_until(self.cluster.now_ns.saturating_add(ms.saturating_mul(MS)))?)
    }

    /// Lets time pass until it is `at`.
    pub(crate) fn wait_until(&mut self, at: Wall) -> Result<(), NotDone> {
        let now = self.now().wall;
        if at < now {
            return Err(NotDone::Past { now: now.rfc3339() });
        }
        let ms = at.ms_since(now);
        if ms > TIMER_MS_MAX { Err(NotDone::TooLate) } else { self.wait(ms) }
    }
}

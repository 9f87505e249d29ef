//! The clients of a generated application: their commands, signals and deliveries of the webhook.

use super::clients::{Step, command};
use super::{MS, World};
use crate::generated::manifests::{ITEM, TALLY, WEBHOOK};
use crate::generated::payments::CUSTOMER;
use crate::generated::requests::{FORGET, LATE, Message, Request};
use crate::oracles::{Injected, Violation};
use crate::workload::name;
use cloudlysis_core::manifest::WebhookDelivery;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::saga::keys;
use cloudlysis_core::wire::context::Context;
use cloudlysis_core::wire::envelope::{Command, Event, EventMessage, Occurrence, WorkflowEvent};
use cloudlysis_core::wire::id::{CommandId, EntityId, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_nats_core::jetstream::{Input, Publish};
use serde_json::{Value, json};

impl World {
    pub(super) fn begin_generated(&mut self) {
        for request in 0..self.clients.requests.len() {
            let at_ms = self.clients.requests[request].at_ms;
            self.step_later(at_ms * MS, Step::Generated { request });
        }
    }

    /// Sends a request if it is a signal or an event. For the others, returns the command to send.
    pub(super) fn begin_request(&mut self, number: usize) -> Result<Option<Box<Command>>, Violation> {
        let request = self.clients.requests[number].clone();
        let Request { tenant, entity, key, message, at_ms: _ } = &request;

        match message {
            Message::Command { name, payload } => {
                if *name == FORGET {
                    self.meet_erasure(tenant, entity);
                }
                Ok(Some(command(tenant, ITEM, entity.as_str(), name, key, payload.clone())))
            }
            Message::FromCaller(caller) => {
                let payload = json!({ "id": entity, "path": null });
                let mut command = command(tenant, ITEM, entity.as_str(), "touch", key, payload);
                command.caller = Some((*caller).to_owned());
                Ok(Some(command))
            }
            Message::Event(payload) => {
                self.publish_as_other_producer(&request, payload)?;
                self.delete_erased_later();
                Ok(None)
            }
            Message::EventWithTakenVersion(payload) => {
                self.publish_with_taken_version(&request, payload)?;
                self.delete_erased_later();
                Ok(None)
            }
            Message::Ask => Ok(Some(command(tenant, TALLY, entity.as_str(), "ask", key, Value::Null))),
            Message::Bill { .. } => Ok(Some(self.command_of_bill(number, "bill"))),
            Message::Delivery => Ok(Some(self.command_of_delivery(&request))),
            Message::Signal { saga, name: signal } => {
                let chosen = CommandId::parse(key).expect("an id");
                let id = WorkflowEvent::signal_id(entity, &chosen, self.plan.injected);
                let event = WorkflowEvent {
                    tenant: tenant.clone(),
                    saga: name(saga),
                    correlation: entity.clone(),
                    // The signal names its own id, so that oracles find it in a history.
                    what: Occurrence::Signal { signal: name(signal), payload: json!({ "id": id }) },
                    id,
                    timestamp: None,
                    context: Context::generate(key),
                };
                self.send_signal(Step::Generated { request: number }, event)?;
                Ok(None)
            }
        }
    }

    /// Schedules what follows a command with a definite response.
    pub(super) fn on_request_responded(&mut self, number: usize) {
        let request = &self.clients.requests[number];
        if let Message::Bill { shipped_after_ms, .. } = request.message {
            self.step_later(shipped_after_ms * MS, Step::Ship { request: number });
        } else if request.key == FORGET {
            self.delete_erased_later();
        }
    }

    /// The command `bill` or `ship` for the bill in this request. The id of `bill` is that of the bill.
    pub(super) fn command_of_bill(&self, number: usize, name: &str) -> Box<Command> {
        let Request { tenant, entity, key, message, .. } = &self.clients.requests[number];
        let Message::Bill { cents, .. } = message else { panic!("{message:?} is no bill") };
        let id = key.replace("bill", name);
        command(tenant, CUSTOMER, entity.as_str(), name, &id, json!({ "order": key, "cents": cents }))
    }

    /// The event has only the required fields. It is lost if the broker is down.
    fn publish_as_other_producer(&mut self, request: &Request, payload: &Value) -> Result<(), Violation> {
        let Request { tenant, entity, key, .. } = request;
        let route = Route::Aggregate { tenant: tenant.clone(), kind: name(ITEM), id: entity.clone() };
        let subject = route.subject().to_string();
        let mut payload = payload.clone();
        if self.oracles.logs.is_erased(&subject) {
            payload["path"] = json!(LATE);
        }

        self.broker_turn(Input::Published(Publish {
            subject,
            reply: None,
            headers: Context::generate(key).headers(tenant).into(),
            payload: json!({ "event_type": "opened", "payload": payload }).to_string().into(),
        }))
    }

    /// For the oracles, the message is a copy of the last one: all nodes must ignore it.
    fn publish_with_taken_version(&mut self, request: &Request, payload: &Value) -> Result<(), Violation> {
        let Request { tenant, entity, key, .. } = request;
        let subject = Route::Aggregate { tenant: tenant.clone(), kind: name(ITEM), id: entity.clone() }
            .subject()
            .to_string();

        let log = self.broker.log(PlatformStream::AggregateEvents.name(), 1).unwrap_or_default();
        let own = log.iter().filter(|stored| *stored.subject == *subject);
        let mut decoded =
            own.filter_map(|stored| EventMessage::decode_without_context(&subject, &stored.payload).ok());
        let Some(last) = decoded.rfind(|message| message.version > 0).filter(|last| !last.is_erasure())
        else {
            return Ok(());
        };

        let message =
            EventMessage { events: vec![Event { kind: name("opened"), payload: payload.clone() }], ..last };
        let mut headers = Context::generate(key).headers(tenant);
        headers.append(Injected::Again.header(), "1");
        let payload = message.encode().into();
        self.broker_turn(Input::Published(Publish { subject, reply: None, headers: headers.into(), payload }))
    }

    fn meet_erasure(&mut self, tenant: &TenantId, entity: &EntityId) {
        for saga in self.editions.first.sagas.keys() {
            let key = keys::saga(tenant, saga, entity);
            self.oracles.operations.meet("erasure", &self.nodes.runner.store.committed(), &key);
        }
    }

    /// The command that the gateway makes from a delivery.
    fn command_of_delivery(&self, request: &Request) -> Box<Command> {
        let Request { tenant, entity, key, .. } = request;
        let body = json!({ "id": entity });
        let headers = json!({ "webhook-id": format!("{entity}-{key}") });
        let delivery = WebhookDelivery { body: &body, headers: &headers };

        let webhook = &self.editions.first.webhooks[&name(WEBHOOK)];
        let message = webhook.message(tenant, delivery, &mut Gas::new(GAS_MAX_DEFAULT));
        let message = message.expect("a valid delivery").expect("a case applies");

        let id = message.message_id.as_str();
        let mut command =
            command(tenant, ITEM, message.id.as_str(), message.name.as_str(), id, message.payload);
        command.record_refusal = true;
        command
    }
}

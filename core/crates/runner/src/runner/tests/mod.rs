//! The test world of the runner: one runner, its three streams, and simulated aggregates and services.

mod batches;
mod checks;
mod children;
mod compression;
mod correlate;
mod dead_letter;
mod definitions;
mod dropped;
mod erased_aggregates;
mod erasing;
mod explain;
mod for_rows;
mod grace;
mod holds;
mod index;
mod local_effects;
mod long_lists;
mod migrations;
mod mutations;
mod occurrence;
mod operating;
mod order;
mod properties;
mod rebuilt;
mod rebuilt_calls;
mod rebuilt_versions;
mod recovery;
mod redrive;
mod removals;
mod replay;
mod restore;
mod retention;
mod retry;
mod runs;
mod script;
mod services;
mod signals;
mod sources;

use super::operate::{self, Operation, OperationResult};
use super::{Config, Input, KeyBlocked, Mode, Output, Runner, Source};
use crate::saga::{self, Dispatch, Instance, Status, Verb, keys};
use crate::shop::shop_with;
use cloudlysis_consumer::consumer;
use cloudlysis_consumer::dead_letters::{BlockedKey, DeadLetters, KeyFilter};
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_consumer::testkit::{Sent, Upstream};
use cloudlysis_delivery::effect;
use cloudlysis_delivery::outbox::{self, CommandAccepted, Found};
use cloudlysis_machine::operator::{self, Reason};
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::{Committed, Harness, injected_faults};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Command, Event, EventMessage, Read};
use cloudlysis_machine::wire::fingerprint::Fingerprint;
use cloudlysis_machine::wire::headers;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::keys::event_message_id;
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use cloudlysis_machine::wire::stream::PlatformStream;
use serde_json::{Value, json};
use services::Services;
use std::collections::BTreeMap;

const CONSUMER_LIMITS: consumer::Limits = consumer::Limits {
    batch: 4,
    in_flight_max: 6,
    ack_wait_ms: 30_000,
    pull_expires_ms: 30_000,
    heartbeat_ms: 5_000,
    request_timeout_ms: 2_000,
    confirm_ms: 0,
    audit_ms: 3_600_000,
    rebind_ms: 100,
    rebind_ms_max: 1_000,
    reuses_max: 2,
    max_deliver: 0,
};

const OUTBOX_LIMITS: outbox::Limits = outbox::Limits {
    in_flight_max: 4,
    in_flight_tenant_max: 4,
    tracked_max: 8,
    tracked_tenant_max: 8,
    attempt_timeout_ms: 5_000,
    backoff_ms: 100,
    backoff_ms_max: 1_000,
    retry_ms_max: 3_600_000,
};

/// Its reactions to some events fail.
const ODD: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.payload.parcel }
starts_on: [order.order_placed, order.order_shipped]
on_event:
  order.order_placed: { work: [{ name: note, command: { aggregate: stock, id: tea, name: add } }] }
  order.order_shipped: { set: { n: = state.missing } }
  note.accepted: { set: { n: = state.missing } }
";

fn config() -> Config {
    let circuit = effect::CircuitLimits { failures_max: 3, pause_ms: 10, pause_ms_max: 100 };
    let app = shop_with(&[("sagas/odd.yaml", ODD)]);
    let view_sources = app.view_sources();
    let current_pins = app.pins();
    let mut sagas = app.sagas;
    sagas.retain(|name, _| name.as_str() == "checkout");
    Config {
        sagas,
        current_pins,
        view_sources,
        stored_app: None,
        is_deployed: false,
        natives: app.natives,
        effects: app.effects,
        schedules: app.schedules,
        partition: 0,
        tenants: Tenants::All,
        erased: Erased::default(),
        narrows: false,
        store_id: "store-a".into(),
        adopt: false,
        consumer_limits: CONSUMER_LIMITS,
        mode: Mode::Combined(Dispatch::Broker),
        outbox_limits: OUTBOX_LIMITS,
        effect_limits: effect::Limits {
            in_flight_max: 4,
            tracked_max: 8,
            throttles_max: 4,
            response_slack_ms: 500,
            circuit,
        },
        schedule_limits: crate::timers::Limits { fired_max: 3, clock_check_ms_max: 1_000, settle_ms: 0 },
        dead_letters_max: 2_000,
        listed_sources_max: crate::saga::LISTED_SOURCES_MAX,
        inbox_steps_max: crate::runner::INBOX_STEPS_MAX,
        saga_versions: Default::default(),
        retention_ms: 3_600_000_000,
        gas_max: 100_000,
        fairness: cloudlysis_consumer::fairness::Limits::default(),
        seed: 7,
        faults: injected_faults(),
    }
}

fn tenant(raw: &str) -> TenantId {
    TenantId::parse(raw).expect("a tenant")
}

fn order_events(tenant_id: &str, order: &str, version: u64, events: &[&str]) -> EventMessage {
    let payload = json!({ "sku": "tea", "qty": 2, "cents": 900, "card": "valid", "parcel": "p" });
    let event = |kind: &&str| Event { kind: kind.parse().expect("a name"), payload: payload.clone() };
    EventMessage {
        tenant: tenant(tenant_id),
        aggregate: "order".parse().expect("a name"),
        id: order.parse().expect("an id"),
        version,
        events: events.iter().map(event).collect(),
        command_id: None,
        timestamp: None,
        context: Context::generate(order),
        caller: None,
        reply: None,
    }
}

/// A runner and its environment.
#[derive(Clone, Debug)]
struct World {
    harness: Harness<Runner>,
    streams: BTreeMap<Source, Upstream>,
    services: Services,
    drained: Vec<bool>,
    finished: Vec<String>,
    responded: Vec<operate::Responded>,
    /// The NATS server stores no message and does not answer.
    server_is_down: bool,
    /// The server stores published messages, and the outbox never learns that.
    acks_are_lost: bool,
    /// All messages for this stream are too large.
    refusing_stream: Option<PlatformStream>,
    dead_letters: Vec<KeyBlocked>,
    /// The sequence of the event of each accepted command.
    command_events: BTreeMap<String, u64>,
}

impl World {
    fn new(config: Config) -> Self {
        let streams = Source::ALL.map(|source| (source, Upstream::new())).into();
        Self {
            harness: Harness::new(config),
            streams,
            services: Services::default(),
            drained: Vec::new(),
            finished: Vec::new(),
            responded: Vec::new(),
            server_is_down: false,
            acks_are_lost: false,
            refusing_stream: None,
            dead_letters: Vec::new(),
            command_events: BTreeMap::new(),
        }
    }

    fn bound() -> Self {
        Self::bound_with(Dispatch::Broker)
    }

    fn bound_with(dispatch: Dispatch) -> Self {
        let mut world = Self::new(Config { mode: Mode::Combined(dispatch), ..config() });
        world.run();
        assert_eq!(world.harness.machine().not_ready(), [""; 0]);
        world
    }

    fn stream(&mut self, source: Source) -> &mut Upstream {
        self.streams.get_mut(&source).expect("one of three")
    }

    fn publish(&mut self, message: &EventMessage) {
        let (subject, headers) = (message.route().subject(), message.context.headers(&message.tenant));
        self.stream(Source::Events).store(subject.as_str(), headers, message.encode());
    }

    /// Like [`publish`](Self::publish), as an aggregate node. The runner does not compare the versions of such messages.
    fn publish_as_node(&mut self, message: &EventMessage) {
        let mut headers = message.context.headers(&message.tenant);
        headers.append(headers::COMMAND_FINGERPRINT, "1");
        headers.append(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, "0");
        self.stream(Source::Events).store(message.route().subject().as_str(), headers, message.encode());
    }

    /// Publishes an event for an accepted command, once for each command id. No saga reads it, and it takes no version.
    fn publish_command_event(&mut self, command: &Command) -> u64 {
        let key = command.command_id.as_str();
        if let Some(seq) = self.command_events.get(key) {
            return *seq;
        }
        let Command { tenant, aggregate, id, command_id, .. } = command;
        let mut message = order_events("acme", "noted", 0, &["order_noted"]);
        (message.tenant, message.aggregate, message.id) = (tenant.clone(), aggregate.clone(), id.clone());
        message.command_id = Some(command_id.clone());
        message.timestamp = Some(self.harness.now.wall.rfc3339());
        let mut headers = message.context.headers(tenant);
        headers.append(headers::NATS_MSG_ID, &event_message_id(tenant, aggregate, id, Some(command_id)));
        headers.append(
            headers::COMMAND_FINGERPRINT,
            &Fingerprint::of(&command.name, &command.payload).to_string(),
        );
        let subject = message.route().subject();
        let seq = self.stream(Source::Events).store(subject.as_str(), headers, message.encode());
        self.command_events.insert(key.to_owned(), seq);
        seq
    }

    fn place_order(&mut self, tenant_id: &str, order: &str) {
        self.publish(&order_events(tenant_id, order, 1, &["order_placed"]));
    }

    /// Handles an output as the environment does, and returns the response.
    fn perform(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::Consumer { source, output } => {
                self.stream(source).perform(output).map(|input| sent(source, input))
            }
            Output::Outbox(output) => Some(Input::Outbox(self.perform_outbox(&output))),
            Output::Effect(output) => {
                let outcome = match self.services.services_are_down {
                    true => Outcome::Unknown,
                    false => Outcome::Done(self.services.call(&output)),
                };
                let outcome = if self.services.responses_are_lost { Outcome::Unknown } else { outcome };
                let effect::Output::Execute { token, .. } = output;
                Some(Input::Effect(effect::Input::Returned { token, outcome, why: None }))
            }
            Output::EntryEnded(_) | Output::StartIgnored(_) => None,
            Output::KeyBlocked(blocked) => {
                self.dead_letters.push(*blocked);
                None
            }
            Output::Finished(finished) => {
                self.finished.push(format!("{} {}", finished.saga, finished.correlation));
                None
            }
            Output::JobResponded(_) | Output::JobsQueued(_) => None,
            Output::ReadSubject(request) => {
                let mut later = self.stream(Source::Events).messages.range(request.from_seq..);
                let next = later.find(|(_, stored)| stored.subject == request.subject);
                let outcome = cloudlysis_machine::Outcome::Done(
                    next.map(|(seq, stored)| (*seq, stored.payload.to_vec())),
                );
                Some(Input::SubjectRead(Box::new(super::SubjectRead { request, outcome })))
            }
            Output::ReadEvents(request) => Some(self.read_events(request)),
            Output::Responded(responded) => {
                self.responded.push(*responded);
                None
            }
            Output::Drained(report) => {
                self.drained.push(report.clean);
                None
            }
        }
    }

    fn perform_outbox(&mut self, output: &outbox::Output) -> outbox::Input {
        match output {
            outbox::Output::Submit { token, command } => {
                let outcome = match self.services.submit(command) {
                    Outcome::Done(row) if matches!(command.read, Some(Read::Row | Read::Page)) => {
                        Outcome::Done(row)
                    }
                    Outcome::Done(accepted) => Outcome::Done(CommandAccepted {
                        seq: self.publish_command_event(command),
                        ..accepted
                    }),
                    Outcome::Refused(refused) => Outcome::Refused(refused),
                    Outcome::Unknown => Outcome::Unknown,
                };
                outbox::Input::CommandResponded { token: *token, outcome }
            }
            outbox::Output::Publish { token, .. } if self.server_is_down => {
                outbox::Input::PublishResponded { token: *token, outcome: Outcome::Unknown }
            }
            outbox::Output::Publish { token, stream, .. } if self.refusing_stream == Some(*stream) => {
                outbox::Input::PublishResponded {
                    token: *token,
                    outcome: Outcome::Refused(PublishRefused::TooLarge),
                }
            }
            outbox::Output::Publish { token, stream, subject, headers, payload } => {
                let now = self.harness.now.wall;
                let stream = self.stream(source_of(*stream));
                stream.set_clock(now);
                let is_taken = stream.messages.values().any(|stored| stored.subject == *subject);
                let outcome = if is_taken {
                    Outcome::Refused(PublishRefused::Conflict)
                } else {
                    let seq = stream.store(subject, headers.clone(), payload.clone());
                    Outcome::Done(Published { seq, duplicate: false })
                };
                let outcome = if self.acks_are_lost { Outcome::Unknown } else { outcome };
                outbox::Input::PublishResponded { token: *token, outcome }
            }
            outbox::Output::ReadMessage { token, stream, subject, place: _ } => {
                let messages = &self.stream(source_of(*stream)).messages;
                let found = messages.iter().find(|(_, stored)| stored.subject == *subject);
                let found = found.map_or(Found::Nothing, |(seq, stored)| Found::Message {
                    seq: *seq,
                    msg_id: stored.headers.get(headers::NATS_MSG_ID).map(str::to_owned),
                });
                outbox::Input::MessageRead { token: *token, outcome: Outcome::Done(found) }
            }
        }
    }

    fn run(&mut self) {
        let outputs = self.harness.run_due_timers();
        self.deliver_all(outputs);
    }

    /// Delivers effects and answers until there are no more.
    fn deliver_all(&mut self, outputs: Vec<Output>) {
        self.deliver_until(outputs, |_| false);
    }

    /// Like [`deliver_all`](Self::deliver_all), but drops the rest as soon as the condition holds.
    fn deliver_until(&mut self, mut outputs: Vec<Output>, is_reached: impl Fn(&Self) -> bool) {
        loop {
            let mut inputs: Vec<Input> =
                std::mem::take(&mut outputs).into_iter().filter_map(|output| self.perform(output)).collect();
            for source in Source::ALL {
                inputs
                    .extend(self.stream(source).serve().map(|message| sent(source, Sent::Message(message))));
            }
            if inputs.is_empty() {
                return;
            }
            for input in inputs {
                outputs.extend(self.harness.turn([input]));
                if is_reached(self) {
                    return;
                }
            }
        }
    }

    /// An operator requests an operation on a checkout, and gets the response.
    fn operate_saga(
        &mut self,
        tenant_id: &str,
        order: &str,
        verb: Verb,
    ) -> Result<OperationResult, operator::Refusal> {
        self.request(|ticket| saga_request(ticket, tenant_id, order, verb))
    }

    /// An operator makes a request, and gets the response.
    fn request(&mut self, input: impl FnOnce(u64) -> Input) -> Result<OperationResult, operator::Refusal> {
        let ticket = self.responded.len() as u64;
        let outputs = self.harness.turn([input(ticket)]);
        self.deliver_all(outputs);
        let responded = self.responded.iter().find(|responded| responded.ticket == ticket);
        responded.expect("answered").response.clone()
    }

    fn instance(&self, saga: &str, tenant_id: &str, order: &str) -> Option<Instance> {
        let (saga, order) = (saga.parse().expect("a name"), order.parse().expect("an id"));
        let row = self.harness.store.row(Table::Saga, &keys::saga(&tenant(tenant_id), &saga, &order))?;
        Some(Instance::decode(row).expect("an instance"))
    }

    fn status(&self, tenant_id: &str, order: &str) -> Option<Status> {
        self.instance("checkout", tenant_id, order).map(|instance| instance.status)
    }

    fn blocked_keys(&self) -> Vec<BlockedKey> {
        DeadLetters::list(&self.harness.store, &KeyFilter::default(), "", 100).expect("reads").items
    }

    /// The checkpoint of a stream after a restart.
    fn checkpoint(&self, source: Source) -> u64 {
        let recovered = self.harness.recovered().expect("recovers");
        recovered
            .consumers()
            .find(|(found, _)| **found == source)
            .map_or(0, |(_, consumer)| consumer.checkpoint().seq)
    }
}

fn saga_request(ticket: u64, tenant_id: &str, order: &str, verb: Verb) -> Input {
    let (saga, correlation) = ("checkout".parse().expect("a name"), order.parse().expect("an id"));
    let operation = saga::Operation { tenant: tenant(tenant_id), saga, correlation, verb };
    Input::OperatorRequest { ticket, operation: Box::new(Operation::Saga(operation)) }
}

fn pause() -> Verb {
    Verb::Pause { reason: Reason::parse("look first").expect("a reason") }
}

fn source_of(stream: PlatformStream) -> Source {
    Source::ALL.into_iter().find(|source| source.stream() == stream).expect("a stream of a runner")
}

fn sent(source: Source, sent: Sent) -> Input {
    match sent {
        Sent::Fact(input) => Input::Consumer { source, input },
        Sent::Message(delivery) => Input::Delivered { source, delivery },
    }
}

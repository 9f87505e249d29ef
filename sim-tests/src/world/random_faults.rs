//! Random faults of the broker, the nodes and the network that belong to no single message, and mistakes of operators.

use super::event::Event;
use super::{MS, World};
use crate::chance::Place;
use crate::fault_kinds::FaultKind;
use crate::node_id::NodeId;
use crate::oracles::{Injected, Violation};
use crate::plan::RETENTION_MS_LONG;
use crate::workload::OrderPlan;
use cloudlysis_core::aggregate;
use cloudlysis_core::erasure::losses::Losses;
use cloudlysis_core::outbox::{Body, Destination, Row};
use cloudlysis_core::saga::{Instance, Status, keys};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::headers::{Headers, NATS_MSG_ID};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Route;
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_nats_core::jetstream::{Fault, Input, PullStatus, Request, StoredMessage};

impl World {
    /// If a fault of this kind happens now, the source of its details. None happens after [`Event::FaultsEnded`].
    pub(super) fn draw_fault(&mut self, kind: FaultKind, place: impl Into<Place>) -> Option<Rng> {
        self.chance.draw(kind, place.into(), self.faults.rate(kind))
    }

    /// Draws faults whenever the broker gets a request.
    pub(super) fn draw_faults_of_request(&mut self, sender: NodeId) {
        if let Some(rng) = &mut self.draw_fault(FaultKind::BrokerCrash, sender) {
            self.chance.hit(Place::Broker, rng);
            self.crash_broker();
            return;
        }

        self.draw_network_faults(sender);
        self.draw_consumer_faults(sender);
        self.draw_node_faults(sender);
        self.draw_data_faults(sender);
    }

    fn draw_network_faults(&mut self, sender: NodeId) {
        if let Some(rng) = &mut self.draw_fault(FaultKind::ConnectionCut, sender) {
            let ids = self.node_ids();
            let id = *rng.pick(&ids);
            self.note(|| format!("{id} is cut off"));
            self.chance.hit(id, rng);
            self.disconnect_node(id);
        }
        if let Some(rng) = &mut self.draw_fault(FaultKind::SlowNetwork, sender) {
            let until = self.now_ns + rng.within(100, 8_000) * MS;
            let factor = *rng.pick(&[10, 100, 1_000]);
            self.note(|| format!("everything takes {factor} times as long"));
            self.network.slow_down(until, factor);
        }
    }

    fn draw_consumer_faults(&mut self, sender: NodeId) {
        if let Some(rng) = &mut self.draw_fault(FaultKind::BrokerMoves, sender) {
            let fault = self.draw_broker_fault(rng);
            self.send_as_operator(Input::Faulted(fault));
        }
        if let Some(rng) = &mut self.draw_fault(FaultKind::ConsumerDeleted, sender) {
            let (stream, consumer) = self.draw_consumer(rng);
            let request = Request::ConsumerDelete { stream, consumer };
            self.send_as_operator(Input::Requested { reply: "operator".to_owned(), request });
        }
    }

    fn draw_node_faults(&mut self, sender: NodeId) {
        if let Some(rng) = &mut self.draw_fault(FaultKind::NodeKill, sender) {
            self.with_random_node(rng, |world, id| drop(world.kill_between_turns(id)));
        }
        if let Some(rng) = &mut self.draw_fault(FaultKind::Drain, sender) {
            let deadline_ms = rng.within(0, 6_000);
            self.with_random_node(rng, |world, id| world.drain_node(id, deadline_ms));
        }
        if let Some(rng) = &mut self.draw_fault(FaultKind::ClockJump, sender) {
            // Up to ten minutes in either direction.
            let by = i64::try_from(rng.below(1_200_000)).unwrap_or_default() - 600_000;
            self.with_random_node(rng, |world, id| world.jump_clock(id, by));
        }
        if matches!(sender, NodeId::Aggregate(_)) && self.draw_fault(FaultKind::CacheFull, sender).is_some() {
            self.note(|| format!("the cache of {sender} is full"));
            self.push::<aggregate::Aggregate>(sender, aggregate::Input::CacheFull);
        }
    }

    fn draw_data_faults(&mut self, sender: NodeId) {
        // After the retention, a repeated event would cause its work again.
        if self.plan.retention_ms == RETENTION_MS_LONG
            && let Some(rng) = &mut self.draw_fault(FaultKind::Republish, sender)
        {
            self.republish(rng);
        }
        if let Some(rng) = &mut self.draw_fault(FaultKind::Poison, sender) {
            self.poison(rng);
        }
        if let Some(rng) = &mut self.draw_fault(FaultKind::Rollback, sender) {
            self.back_up_or_restore(rng);
        }
    }

    /// Lets a fault hit a random node, if that node is up.
    fn with_random_node(&mut self, rng: &mut Rng, action: impl FnOnce(&mut Self, NodeId)) {
        let ids = self.node_ids();
        let id = *rng.pick(&ids);
        if self.is_up(id) {
            self.chance.hit(id, rng);
            action(self, id);
        }
    }

    /// Sends an input to the broker without a network. It arrives after the current request.
    fn send_as_operator(&mut self, input: Input) {
        let life = self.broker_life;
        self.after(1, Event::ToBroker { node: None, life, input: Box::new(input) });
    }

    fn draw_consumer(&self, rng: &mut Rng) -> (String, String) {
        let consumers = self.editions.consumers();
        let (stream, consumer) = rng.pick(&consumers);
        (stream.name().to_owned(), consumer.to_string())
    }

    /// Something that a real cluster does by itself: it loses pulls, redelivers messages, or forgets a message id.
    fn draw_broker_fault(&mut self, rng: &mut Rng) -> Fault {
        let (stream, consumer) = self.draw_consumer(rng);
        match rng.below(4) {
            0 => {
                let status = rng.one_in(2).then_some(PullStatus::LeadershipChange);
                Fault::PullsLost { stream, consumer, status }
            }
            1 => Fault::ConsumerRolledBack { stream, consumer },
            2 => {
                let info = self.broker.engine().and_then(|engine| engine.stream(&stream));
                let last = info.map_or(0, |info| info.state.last_seq);
                Fault::AckWaitEnded { stream, consumer, stream_seq: rng.within(0, last) }
            }
            _ => {
                let id = self
                    .draw_stored(&stream, rng)
                    .and_then(|message| message.headers.text(NATS_MSG_ID).map(str::to_owned));
                Fault::MessageIdsLost { stream, ids: id.into_iter().collect() }
            }
        }
    }

    fn draw_stored(&self, stream: &str, rng: &mut Rng) -> Option<StoredMessage> {
        let last = self.broker.engine()?.stream(stream)?.state.last_seq;
        let from = rng.within(1, last.max(1));
        self.broker.log(stream, from).ok()?.into_iter().next()
    }

    /// Publishes a stored message again, after its message id was forgotten.
    fn republish(&mut self, rng: &mut Rng) {
        let stream = *rng.pick(&PlatformStream::ALL);
        let Some(message) = self.draw_stored(stream.name(), rng) else { return };

        // Only what a node has published is repeated.
        if self.oracles.logs.injected(stream, message.seq).is_some() {
            return;
        }

        // A real stream no longer has the events of an erased aggregate.
        if self.oracles.logs.is_erased(message.subject.as_ref()) {
            return;
        }

        // The copy of an event without a version is a new event.
        if EventMessage::decode_without_context(&message.subject, &message.payload)
            .is_ok_and(|event| event.version == 0)
        {
            return;
        }

        let ids = message.headers.text(NATS_MSG_ID).map(str::to_owned).into_iter().collect();
        let ids_lost = Fault::MessageIdsLost { stream: stream.name().to_owned(), ids };
        self.send_as_operator(Input::Faulted(ids_lost));

        // The expected sequences are out of date, so the broker would refuse the copy.
        let sent = message.headers.to_headers();
        let headers: Headers = sent.iter().filter(|(name, _)| !name.starts_with("Nats-Expected")).collect();
        self.inject(Injected::Again, &message.subject, headers, message.payload);
    }

    /// Publishes an unreadable message: on the subject of an order that allows it, of an unknown effect, or of an effect
    /// that is about to be published.
    fn poison(&mut self, rng: &mut Rng) {
        let garbage = *rng.pick(&["not JSON", "{}", "[]", "{\"event_type\":\"order_teleported\"}"]);

        let mut subjects = self.subjects_of_victims();
        let command = CommandId::parse(&format!("garbage-{}", rng.next_u64())).expect("an id");
        for class in ["effect", "effect_result"] {
            subjects.push(format!("tenant.t1.{class}.charge_card.{}", command.token()));
        }
        let charges = self.charges_about_to_leave();
        let use_charge = !charges.is_empty() && rng.one_in(2);
        let subject = rng.pick(if use_charge { &charges } else { &subjects }).clone();

        // The decoder tolerates effect commands without required fields. So only a message that is not JSON is unreadable
        // there.
        let garbage = if subject.contains(".effect.") { "not JSON" } else { garbage };
        let payload = bytes::Bytes::from_static(garbage.as_bytes());
        self.inject(Injected::Poison, &subject, Headers::default(), payload);
    }

    /// The subjects of orders on which an unreadable message may be published.
    fn subjects_of_victims(&self) -> Vec<String> {
        let mut subjects = Vec::new();
        for order in self.clients.orders.iter().filter(|order| order.victim) {
            let kind = cloudlysis_core::wire::id::Name::parse("order").expect("a name");
            let route = Route::Aggregate { tenant: order.tenant.clone(), kind, id: order.id.clone() };
            if self
                .oracles
                .logs
                .timeline(route.subject().as_str())
                .is_none_or(|timeline| timeline.points.len() <= 1)
            {
                continue;
            }

            // A running saga would wait for ever for this order, because the message never becomes readable.
            if self.is_finished(order) {
                subjects.push(route.subject().to_string());
            }
            // Everybody may publish on a subject that only begins like one of ours.
            subjects.push(format!("{}:more", route.subject()));
        }
        subjects
    }

    /// Whether the checkout saga of an order is finished, so that it sends no more commands to the order.
    fn is_finished(&self, order: &OrderPlan) -> bool {
        let checkout = cloudlysis_core::wire::id::Name::parse("checkout").expect("a name");
        let rows = self.nodes.runner.store.committed();
        let row = rows.get(Table::Saga, &keys::saga(&order.tenant, &checkout, &order.id)).ok().flatten();
        let Some(instance) = row.and_then(|row| Instance::decode(row).ok()) else { return false };

        // The last command of a killed instance may still be in the outbox.
        let may_send = instance.status == Status::Killed && instance.has_work_in_flight();
        instance.status.is_final() && !may_send
    }

    /// The subjects of charges that are still in the outbox. If another message takes such a subject first, the charge is
    /// refused. Refunds are not used, because their sagas would then need manual action.
    fn charges_about_to_leave(&self) -> Vec<String> {
        let mut subjects = Vec::new();
        let rows = self.nodes.runner.store.committed();
        for (_, row) in rows.table(Table::Outbox) {
            if let Ok(Row { entry, .. }) = Row::decode(row)
                && let Body::Message { stream: Destination::Commands, subject, .. } = &entry.body
                && subject.contains(".effect.charge_card.")
            {
                subjects.push(subject.to_string());
            }
        }
        subjects
    }

    /// Publishes a message as an operator, with the header by which the oracles know it.
    fn inject(&mut self, what: Injected, subject: &str, mut headers: Headers, payload: bytes::Bytes) {
        headers.append(what.header(), "1");
        let publish = cloudlysis_nats_core::jetstream::Publish {
            subject: subject.to_owned(),
            reply: None,
            headers: headers.into(),
            payload,
        };
        self.send_as_operator(Input::Published(publish));
    }

    /// Copies the store of the views, or replaces it by an earlier copy.
    fn back_up_or_restore(&mut self, rng: &mut Rng) {
        let Some(backup) = self.backup.take() else {
            self.backup = Some(self.nodes.projection.store.clone());
            return;
        };

        // The oracle would compute the restored rows from a stream that lacks some of their events.
        if self.clients.erased_events != Losses::default() {
            return;
        }

        if self.nodes.projection.is_up() {
            self.chance.hit(NodeId::Projection, rng);
            drop(self.kill_between_turns(NodeId::Projection));
        }
        self.note(|| "the views are restored from a backup".to_owned());
        self.nodes.projection.store = backup;
        self.oracles.findings.background.add(self.now_ns, "the views are restored from a backup".to_owned());
        self.oracles.views.on_restored();
    }

    /// Ends all faults. Everything that is down starts again.
    pub(super) fn on_faults_ended(&mut self) -> Result<(), Violation> {
        self.end_faults();

        // Timers that were set while a clock was ahead fire that much later, so the time to finish begins later too.
        let ahead_ms = self.nodes.runner_ids().map(|id| self.hosts[id].wall_ahead_ms_max).max().unwrap_or(0);
        self.faults_ended_at = Some(self.now_ns + ahead_ms * MS);
        self.on_broker_started()?;
        self.after(MS, Event::EndChecked);
        Ok(())
    }
}

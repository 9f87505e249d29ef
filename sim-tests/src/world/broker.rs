//! The network between nodes and broker: delays and losses of requests and answers, lost connections, and crashes of the
//! broker.

use super::event::{Event, NodeId};
use super::{MS, World};
use crate::chance::Place;
use crate::fault_kinds::FaultKind;
use crate::oracles::Violation;
use crate::trace::EventId;
use cloudlysis_core::wire::jetstream::{ApiError, StreamConfig, err_code};
use cloudlysis_core::wire::stream::{INCARNATION_METADATA, PlatformStream, StreamCapacity};
use cloudlysis_io_sim::edge::{Edge, Next};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_nats_core::jetstream::{Answer, Effect, Input, Request};

/// The shortest and the longest time until a node reconnects.
const RECONNECT_NS: (u64, u64) = (10 * MS, 2_000 * MS);
/// The shortest and the longest time until the broker starts again.
const BROKER_RESTART_NS: (u64, u64) = (50 * MS, 5_000 * MS);

/// A wrong answer of the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WrongAnswer {
    /// There is no leader, and the request was not carried out.
    NoResponders,
    /// The stream is not available, and the request was not carried out.
    NotAvailable,
    /// The message was stored, but the answer is "a message with this id is in process".
    InProcess,
    /// Another write to the subject is in flight, and the message was not stored.
    InFlight,
    /// The request was carried out, but the answer is "not available".
    DoneButNotAvailable,
}

impl World {
    /// Creates the streams, as `--bootstrap` does.
    pub(super) fn make_streams(&mut self) -> Result<(), Violation> {
        for stream in PlatformStream::ALL {
            self.make_stream(stream, "world")?;
        }
        Ok(())
    }

    /// Creates a stream with this id in its metadata.
    pub(super) fn make_stream(&mut self, stream: PlatformStream, id: &str) -> Result<(), Violation> {
        let room = StreamCapacity { replicas: self.plan.replicas, ..StreamCapacity::DEVELOPMENT };
        let mut config: StreamConfig = stream.policy(room);
        config.metadata.insert(INCARNATION_METADATA.to_owned(), format!("{id}-{stream}"));
        let request = Request::StreamCreate { config: Box::new(config), pedantic: false };
        self.broker_turn(Input::Requested { reply: "nobody".to_owned(), request })
    }

    /// Sends a request, with a timeout for its answer.
    pub(super) fn send_request(&mut self, id: NodeId, connection: u64, (conversation, input): (u64, Input)) {
        let timeout = self.plan.request_timeout_ms * MS;
        self.after(timeout, Event::RequestTimedOut { node: id, connection, conversation });
        self.send(id, connection, input);
    }

    /// Sends a message that has no answer, or that belongs to an open request.
    pub(super) fn send(&mut self, id: NodeId, connection: u64, input: Input) {
        if !self.is_connected(id) || !self.broker.is_up() {
            return;
        }
        if self.draw_fault(FaultKind::RequestLost, id).is_some() {
            self.note(|| format!("lost on the way to the broker: {input:?}"));
            return;
        }
        let link = format!("{id}.{connection}>");
        let at = self.network.arrival(&link, self.now_ns, &mut self.chance.at(id).network);
        self.at(at, Event::ToBroker { node: Some(id), life: self.broker_life, input: Box::new(input) });
    }

    /// Tells the broker that there are no subscriptions to these inboxes any more. Sometimes the broker does not notice.
    pub(super) fn abandon(&mut self, id: NodeId, inboxes: Vec<String>) {
        if inboxes.is_empty() || !self.broker.is_up() || self.chance.at(id).recovery.one_in(2) {
            return;
        }
        let life = self.broker_life;
        for inbox in inboxes {
            let input = Box::new(Input::InboxInterestLost { inbox });
            self.after(MS, Event::ToBroker { node: None, life, input });
        }
    }

    pub(super) fn on_to_broker(
        &mut self,
        node: Option<NodeId>,
        life: u64,
        input: Input,
    ) -> Result<(), Violation> {
        if life != self.broker_life || !self.broker.is_up() {
            return Ok(());
        }
        if let Some(id) = node {
            self.draw_faults_of_request(id);
            if self.broker.is_up() {
                self.draw_cluster_faults(id)?;
            }
            if !self.broker.is_up() {
                return Ok(());
            }
        }
        let input = if let Some(id) = node {
            let Some(input) = self.route_through_cluster(id, input)? else { return Ok(()) };
            if matches!(input, Input::Pulled { .. }) && self.draw_fault(FaultKind::AnswerWrong, id).is_some()
            {
                self.refuse(input);
                return Ok(());
            }
            input
        } else {
            input
        };
        let reply = match &input {
            Input::Published(publish) => publish.reply.clone(),
            Input::Requested { reply, .. } => Some(reply.clone()),
            Input::Pulled { .. }
            | Input::Acked { .. }
            | Input::InboxInterestLost { .. }
            | Input::InboxInterestGained { .. }
            | Input::InterestGained { .. }
            | Input::InterestLost { .. }
            | Input::FlowControlled { .. }
            | Input::DeliveriesDue
            | Input::CopiesDue
            | Input::IndexDue
            | Input::ArchivesDue
            | Input::SnapshotAcked { .. }
            | Input::RestoreChunk { .. }
            | Input::Stopping
            | Input::Faulted(_)
            | Input::Tick(_) => None,
        };
        if let Some(id) = node
            && let Some(reply) = reply
            && let Some(rng) = &mut self.draw_fault(FaultKind::AnswerWrong, id)
        {
            return self.answer_wrongly(reply, input, rng);
        }
        self.broker_turn(input)
    }

    fn answer_wrongly(&mut self, reply: String, input: Input, rng: &mut Rng) -> Result<(), Violation> {
        let mut candidates =
            vec![WrongAnswer::NoResponders, WrongAnswer::NotAvailable, WrongAnswer::DoneButNotAvailable];
        if matches!(input, Input::Published(_)) {
            candidates.extend([WrongAnswer::InProcess, WrongAnswer::InFlight]);
        }
        let answer_kind = *rng.pick(&candidates);
        self.note(|| format!("the broker answers {answer_kind:?}"));
        let without_reply = match input {
            Input::Published(publish) => {
                Input::Published(cloudlysis_nats_core::jetstream::Publish { reply: None, ..publish })
            }
            Input::Requested { request, .. } => Input::Requested { reply: "nobody".to_owned(), request },
            other @ (Input::Pulled { .. }
            | Input::Acked { .. }
            | Input::InboxInterestLost { .. }
            | Input::InboxInterestGained { .. }
            | Input::InterestGained { .. }
            | Input::InterestLost { .. }
            | Input::FlowControlled { .. }
            | Input::DeliveriesDue
            | Input::CopiesDue
            | Input::IndexDue
            | Input::ArchivesDue
            | Input::SnapshotAcked { .. }
            | Input::RestoreChunk { .. }
            | Input::Stopping
            | Input::Faulted(_)
            | Input::Tick(_)) => other,
        };
        let failed = |err_code: u32| {
            let description = format!("simulated {err_code}");
            Answer::Failed(ApiError { code: 503, err_code, description })
        };
        let (done, answer) = match answer_kind {
            WrongAnswer::NoResponders => (false, Answer::NoResponders { subject: String::new() }),
            WrongAnswer::NotAvailable => (false, failed(err_code::NOT_AVAILABLE)),
            WrongAnswer::InFlight => (false, failed(err_code::WRONG_LAST_SEQUENCE_IN_FLIGHT)),
            WrongAnswer::InProcess => (true, failed(err_code::DUPLICATE_IN_PROCESS)),
            WrongAnswer::DoneButNotAvailable => (true, failed(err_code::NOT_AVAILABLE)),
        };
        if done {
            self.oracles.publishes.on_carried_out(&reply);
            self.broker_turn(without_reply)?;
        }
        self.deliver(Effect::Reply { to: reply, answer });
        Ok(())
    }

    /// Runs one turn of the broker.
    pub(super) fn broker_turn(&mut self, input: Input) -> Result<(), Violation> {
        let published = matches!(input, Input::Published(_));
        let effects = self
            .broker
            .handle(self.now_ns, input)
            .map_err(|halt| Violation::of_broker(&halt, self.now_ns))?;
        if published {
            self.oracles.on_published(&self.broker)?;
        }
        for effect in effects {
            self.deliver(effect);
        }
        self.record_extents();
        self.wake_broker();
        Ok(())
    }

    fn wake_broker(&mut self) {
        let Some(deadline) = self.broker.deadline_ns() else { return };
        let due = deadline.max(self.now_ns + 1_000) + self.lateness_ns();
        if self.broker_turn_at.is_none_or(|at| due < at || at <= self.now_ns) {
            self.broker_turn_at = Some(due);
            self.at(due, Event::BrokerTurn);
        }
    }

    pub(super) fn on_broker_turn(&mut self, cause: EventId) -> Result<(), Violation> {
        if self.broker_turn_at != Some(self.now_ns) {
            return Ok(());
        }
        self.broker_turn_at = None;
        let event = self.current;
        self.trace.event(event, cause, self.now_ns, || "broker: turn".to_owned());
        self.broker_turn(Input::Tick(cloudlysis_core::Tick))
    }

    /// Sends an effect of the broker to its node.
    pub(super) fn deliver(&mut self, effect: Effect) {
        let to = match &effect {
            Effect::Reply { to, .. } => to,
            Effect::Deliver(delivery) => &delivery.inbox,
            Effect::Status { inbox, .. } => inbox,
            // No node subscribes to these.
            Effect::Advise { .. }
            | Effect::Republish { .. }
            | Effect::Chunk { .. }
            | Effect::SnapshotEnded { .. } => return,
        };
        let Some((number, connection)) = Edge::owner_of(to) else { return };
        let Some(node) = NodeId::of_number(number) else { return };
        let effect = self.outdated_answer(effect);
        if self.is_dropped(node, &effect) {
            return;
        }
        if self.draw_fault(FaultKind::AnswerLost, node).is_some() {
            self.note(|| format!("lost on the way from the broker: {effect:?}"));
            return;
        }
        let link = format!("{node}.{connection}<");
        let at = self.network.arrival(&link, self.now_ns, &mut self.chance.at(node).network);
        self.at(at, Event::FromBroker { node, connection, effect: Box::new(effect) });
    }

    pub(super) fn on_from_broker(
        &mut self,
        id: NodeId,
        connection: u64,
        effect: Effect,
    ) -> Result<(), Violation> {
        if self.edge(id).connection() != connection || !self.is_connected(id) {
            return Ok(());
        }
        let was_carried_out = self.oracles.publishes.was_carried_out(&effect);
        match self.edge(id).received(effect) {
            Next::Ask(conversation, input) => self.send_request(id, connection, (conversation, input)),
            Next::Done(fact) => {
                self.oracles.publishes.on_fact(id, &fact, was_carried_out)?;
                self.push_fact_to(id, fact);
            }
            Next::Ignored => {}
        }
        Ok(())
    }

    pub(super) fn on_request_timed_out(&mut self, id: NodeId, connection: u64, conversation: u64) {
        if self.edge(id).connection() != connection {
            return;
        }
        if let Some(fact) = self.edge(id).timed_out(conversation) {
            self.note(|| format!("{id} waits no longer"));
            self.push_fact_to(id, fact);
        }
    }

    pub(super) fn edge(&mut self, id: NodeId) -> &mut Edge {
        match id {
            NodeId::Aggregate(number) => &mut self.nodes.aggregates[usize::from(number)].edge,
            NodeId::Projection => &mut self.nodes.projection.edge,
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                &mut self.nodes.runner_of_mut(id).edge
            }
        }
    }

    fn is_connected(&self, id: NodeId) -> bool {
        match id {
            NodeId::Aggregate(number) => self.nodes.aggregates[usize::from(number)].connected,
            NodeId::Projection => self.nodes.projection.connected,
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => self.nodes.runner_of(id).connected,
        }
    }

    pub(super) fn reconnect_later(&mut self, id: NodeId) {
        let (shortest, longest) = RECONNECT_NS;
        let pause = self.chance.at(id).recovery.within(shortest, longest);
        let connection = self.edge(id).connection();
        self.after(pause, Event::Reconnected { node: id, connection });
    }

    pub(super) fn on_reconnected(&mut self, id: NodeId, connection: u64) {
        if self.is_connected(id) || self.edge(id).connection() != connection {
            return;
        }
        // The machine may just have been dropped while its process continues. Then nothing else would reconnect.
        if self.broker.is_up() && self.is_up(id) {
            self.set_node_connected(id, true);
        } else {
            self.reconnect_later(id);
        }
    }

    /// Crashes the broker. All connections are lost.
    pub(super) fn crash_broker(&mut self) {
        self.note(|| "the broker dies".to_owned());
        self.stats.crashes += 1;
        self.broker.crash();
        self.broker_life += 1;
        self.broker_turn_at = None;
        let mut rng = Rng::new(self.chance.at(Place::Broker).recovery.next_u64());
        for id in self.node_ids() {
            self.chance.hit(id, &mut rng.fork(&id.to_string()));
            self.disconnect_node(id);
        }
        let (shortest, longest) = BROKER_RESTART_NS;
        let pause = rng.within(shortest, longest);
        self.after(pause, Event::BrokerStarted);
    }

    pub(super) fn on_broker_started(&mut self) -> Result<(), Violation> {
        if self.broker.is_up() {
            return Ok(());
        }
        self.broker.restart(self.now_ns).map_err(|halt| Violation::of_broker(&halt, self.now_ns))?;
        self.lose_unsynced_messages()?;
        self.wake_broker();
        Ok(())
    }
}

//! The network between nodes and broker: delays and losses of requests and answers, lost connections, and crashes of the
//! broker.

use super::event::Event;
use super::{MS, World};
use crate::chance::Place;
use crate::fault_kinds::FaultKind;
use crate::generated::Feature;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use crate::plan::{Application, WorldPlan};
use crate::trace::EventId;
use cloudlysis_core::Checks;
use cloudlysis_core::wire::jetstream::{ApiError, StreamConfig, err_code};
use cloudlysis_core::wire::stream::{INCARNATION_METADATA, PlatformStream, StreamCapacity};
use cloudlysis_io_sim::client::{Next, Outgoing, SimClient};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_io_sim::server::SimulatedServer;
use cloudlysis_nats_core::jetstream::{Input, Output, Publish, Request, Response};

/// The shortest and the longest time until a node reconnects.
const RECONNECT_NS: (u64, u64) = (10 * MS, 2_000 * MS);
/// The shortest and the longest time until the broker starts again.
const BROKER_RESTART_NS: (u64, u64) = (50 * MS, 5_000 * MS);

/// A wrong response of the broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum WrongResponse {
    /// There is no leader, and the request was not carried out.
    NoResponders,
    /// The stream is not available, and the request was not carried out.
    NotAvailable,
    /// The message was stored, but the response is "a message with this id is in process".
    InProcess,
    /// Another write to the subject is in flight, and the message was not stored.
    InFlight,
    /// The request was carried out, but the response is "not available".
    DoneButNotAvailable,
}

impl WrongResponse {
    const fn is_carried_out(self) -> bool {
        matches!(self, Self::InProcess | Self::DoneButNotAvailable)
    }

    fn respond(self) -> Response {
        let err_code = match self {
            Self::NoResponders => return Response::NoResponders { subject: String::new() },
            Self::NotAvailable | Self::DoneButNotAvailable => err_code::NOT_AVAILABLE,
            Self::InFlight => err_code::WRONG_LAST_SEQUENCE_IN_FLIGHT,
            Self::InProcess => err_code::DUPLICATE_IN_PROCESS,
        };
        Response::Failed(ApiError { code: 503, err_code, description: format!("simulated {err_code}") })
    }
}

/// The subject on which the sender of a publish or a request expects the response.
fn reply_subject(input: &Input) -> Option<String> {
    if let Input::Published(Publish { reply: Some(reply), .. }) | Input::Requested { reply, .. } = input {
        Some(reply.clone())
    } else {
        None
    }
}

/// The same input, but its response reaches nobody.
fn without_reply(mut input: Input) -> Input {
    if let Input::Published(publish) = &mut input {
        publish.reply = None;
    } else if let Input::Requested { reply, .. } = &mut input {
        "nobody".clone_into(reply);
    }
    input
}

pub(super) fn start(plan: &WorldPlan) -> Result<SimulatedServer, Violation> {
    let is_generated = plan.application == Application::Generated;
    let checks = if is_generated { plan.checks } else { Checks::EveryTurn };

    let mut broker =
        SimulatedServer::start_with(0, 0, checks).map_err(|halt| Violation::of_broker(&halt, 0))?;
    broker.reports_outages = !is_generated || plan.shape.has(Feature::GracePeriods);
    Ok(broker)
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

    /// Sends a message of a node to the broker. A request gets a timeout for its response.
    pub(super) fn send(&mut self, id: NodeId, message: Outgoing) {
        let Outgoing { conversation, input } = message;
        let connection = self.client(id).connection();
        if let Some(conversation) = conversation {
            let timeout = self.plan.request_timeout_ms * MS;
            self.after(timeout, Event::RequestTimedOut { node: id, connection, conversation });
        }

        // The request is lost, and the node learns that only from the timeout above.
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
        // What was on its way when the broker crashed is lost.
        if life != self.broker_life || !self.broker.is_up() {
            return Ok(());
        }
        match node {
            Some(id) => self.on_message_of_node(id, input),
            None => self.broker_turn(input),
        }
    }

    /// Gives the message of a node to the broker, unless one of the faults that are drawn for it interferes.
    fn on_message_of_node(&mut self, id: NodeId, input: Input) -> Result<(), Violation> {
        self.draw_faults_of_request(id);

        // Each of the two draws may crash the broker.
        if self.broker.is_up() {
            self.draw_cluster_faults(id)?;
        }
        if !self.broker.is_up() {
            return Ok(());
        }

        let Some(input) = self.route_through_cluster(id, input)? else { return Ok(()) };

        // A pull has no reply subject. Its only wrong response is "no responders".
        if matches!(input, Input::Pulled { .. }) && self.draw_fault(FaultKind::ResponseWrong, id).is_some() {
            self.refuse(input);
            return Ok(());
        }
        if let Some(reply) = reply_subject(&input)
            && let Some(rng) = &mut self.draw_fault(FaultKind::ResponseWrong, id)
        {
            return self.respond_wrongly(reply, input, rng);
        }
        self.broker_turn(input)
    }

    /// Answers a request with a random error. For some errors the request is carried out all the same.
    fn respond_wrongly(&mut self, reply: String, input: Input, rng: &mut Rng) -> Result<(), Violation> {
        let mut candidates = vec![
            WrongResponse::NoResponders,
            WrongResponse::NotAvailable,
            WrongResponse::DoneButNotAvailable,
        ];
        if matches!(input, Input::Published(_)) {
            candidates.extend([WrongResponse::InProcess, WrongResponse::InFlight]);
        }
        let wrong = *rng.pick(&candidates);
        self.note(|| format!("the broker answers {wrong:?}"));

        if wrong.is_carried_out() {
            self.oracles.publishes.on_carried_out(&reply);
            self.broker_turn(without_reply(input))?;
        }
        self.deliver(Output::Reply { to: reply, response: wrong.respond() });
        Ok(())
    }

    /// Runs one turn of the broker.
    pub(super) fn broker_turn(&mut self, input: Input) -> Result<(), Violation> {
        let published = matches!(input, Input::Published(_));
        let outputs = self
            .broker
            .handle(self.now_ns, input)
            .map_err(|halt| Violation::of_broker(&halt, self.now_ns))?;
        if published {
            self.oracles.on_published(self.now_ns, &self.broker)?;
        }

        for output in outputs {
            self.deliver(output);
        }
        self.record_extents();
        self.wake_broker();
        Ok(())
    }

    /// Schedules a turn of the broker for its deadline, unless an earlier one is still to come.
    fn wake_broker(&mut self) {
        let Some(deadline) = self.broker.deadline_ns() else { return };

        // At least a microsecond later, so that time moves even if the deadline has passed.
        let due = deadline.max(self.now_ns + 1_000) + self.lateness_ns();
        if self.broker_turn_at.is_none_or(|at| due < at || at <= self.now_ns) {
            self.broker_turn_at = Some(due);
            self.at(due, Event::BrokerTurn);
        }
    }

    pub(super) fn on_broker_turn(&mut self, cause: EventId) -> Result<(), Violation> {
        // Events cannot be taken from the queue. This one was replaced by another turn, or the broker has crashed.
        if self.broker_turn_at != Some(self.now_ns) {
            return Ok(());
        }
        self.broker_turn_at = None;
        let event = self.current;
        self.trace.event(event, cause, self.now_ns, || "broker: turn".to_owned());
        self.broker_turn(Input::Tick(cloudlysis_core::Tick))
    }

    /// Sends an output of the broker to its node.
    pub(super) fn deliver(&mut self, output: Output) {
        let Some(node) = SimClient::recipient(&output).and_then(|(number, _)| NodeId::of_number(number))
        else {
            return;
        };
        if let Some(output) = self.replicate(node, output) {
            self.send_to_node(output);
        }
    }

    pub(super) fn send_to_node(&mut self, output: Output) {
        let Some((number, connection)) = SimClient::recipient(&output) else { return };
        let Some(node) = NodeId::of_number(number) else { return };

        let output = self.outdated_response(output);
        if self.is_dropped(node, &output) {
            return;
        }
        if self.draw_fault(FaultKind::ResponseLost, node).is_some() {
            self.note(|| format!("lost on the way from the broker: {output:?}"));
            return;
        }

        let link = format!("{node}.{connection}<");
        let at = self.network.arrival(&link, self.now_ns, &mut self.chance.at(node).network);
        self.at(at, Event::FromBroker { node, connection, output: Box::new(output) });
    }

    pub(super) fn on_from_broker(
        &mut self,
        id: NodeId,
        connection: u64,
        output: Output,
    ) -> Result<(), Violation> {
        // What was sent over a lost connection does not arrive.
        if self.client(id).connection() != connection || !self.is_connected(id) {
            return Ok(());
        }

        let was_carried_out = self.oracles.publishes.was_carried_out(&output);
        self.client(id).erased_events = self.clients.erased_events.clone();
        match self.client(id).received(output) {
            Next::Ask(request) => self.send(id, request),
            Next::Done(fact) => {
                self.oracles.publishes.on_fact(id, &fact, was_carried_out)?;
                self.push_fact_to(id, fact);
            }
            Next::Ignored => {}
        }
        Ok(())
    }

    pub(super) fn on_request_timed_out(&mut self, id: NodeId, connection: u64, conversation: u64) {
        // A lost connection has already ended its conversations.
        if self.client(id).connection() != connection {
            return;
        }
        if let Some(fact) = self.client(id).timed_out(conversation) {
            self.note(|| format!("{id} waits no longer"));
            self.push_fact_to(id, fact);
        }
    }

    pub(super) fn client(&mut self, id: NodeId) -> &mut SimClient {
        match id {
            NodeId::Aggregate(number) => &mut self.nodes.aggregates[usize::from(number)].client,
            NodeId::Projection => &mut self.nodes.projection.client,
            NodeId::Runner | NodeId::Effects | NodeId::DuplicateRunner => {
                &mut self.nodes.runner_of_mut(id).client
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
        let connection = self.client(id).connection();
        self.after(pause, Event::Reconnected { node: id, connection });
    }

    pub(super) fn on_reconnected(&mut self, id: NodeId, connection: u64) {
        // A later connection has overtaken this attempt.
        if self.is_connected(id) || self.client(id).connection() != connection {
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

        // The fault that hit the broker also decides how each node recovers.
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
        // The end of the faults may have started it already.
        if self.broker.is_up() {
            return Ok(());
        }
        if self.now_ns < self.broker_starts_after_ns {
            self.at(self.broker_starts_after_ns, Event::BrokerStarted);
            return Ok(());
        }

        self.broker.restart(self.now_ns).map_err(|halt| Violation::of_broker(&halt, self.now_ns))?;
        self.lose_unsynced_messages()?;
        self.wake_broker();
        Ok(())
    }
}

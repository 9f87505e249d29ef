//! Faults of a cluster and its servers: leader changes, slow quorums and orderly restarts.
//!
//! | fault | simulation |
//! |---|---|
//! | `leader_change(stream)` | a stream has no leader for a while: requests get a 503 or no response, pulls are lost |
//! | `leader_change(consumer)` | `Fault::PullsLost`, in [`random_faults`](super::random_faults) |
//! | `consumer_ahead_of_stream` | after a leader change, a consumer skips messages that it never delivered |
//! | `pub_10158`, `pub_10164` | a publish waits for its quorum, similar ones are refused; then it is stored or lost |
//! | `info_stale` | a server that lost its cluster gives outdated responses |
//! | `limit_hit` | the disk or a limit is full for a while: 10077 or 10002 |
//! | `server_shutdown_409` | the server is shut down and starts again |
//! | `slow_consumer_cut` | a node that gets many messages at once is disconnected |
//! | `hb_missing` | heartbeats are lost |
//! | `ackwait_late` | the broker's timers are late |
//! | `clock_step` | the broker's wall clock jumps |
//!
//! Not here, because our nodes cannot be affected: `stale_direct_get` (no node uses direct gets), `watch_*` (no node watches
//! buckets), `advisory_drop` (no node reads advisories), `deliver_twice_concurrently` (each durable consumer has one client,
//! and the consumer's owner is checked).

use super::event::Event;
use super::{MS, World};
use crate::app::Editions;
use crate::chance::Place;
use crate::fault_kinds::FaultKind;
use crate::node_id::NodeId;
use crate::oracles::Violation;
use cloudlysis_core::wire::jetstream::{ApiError, err_code};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Filter;
use cloudlysis_io_sim::replicas::{Extent, Leader};
use cloudlysis_io_sim::rng::Rng;
use cloudlysis_nats_core::jetstream::{Fault, Input, Output, Publish, PullStatus, Request, Response};

/// The shortest and the longest time without a leader.
const ELECTION_NS: (u64, u64) = (200 * MS, 9_000 * MS);
/// The minimum extra time without a leader if the next leader of a consumer skips messages. It is longer than the time after
/// which nodes check a silent consumer.
const AHEAD_NS: u64 = 3_000 * MS;
/// The shortest and the longest time until a quorum is decided.
const QUORUM_NS: (u64, u64) = (100 * MS, 8_000 * MS);
/// The longest time for which the disk is full.
const FULL_NS: u64 = 10_000 * MS;
/// The longest time for which a server answers after it lost its cluster. Then it notices.
const STALE_NS: u64 = 8_000 * MS;
/// The minimum time between two such servers, so that every node can check again.
const STALE_GAP_NS: u64 = 30_000 * MS;
/// The longest delay of a broker's timer.
const LATE_NS: u64 = 3_000 * MS;
/// More messages than this at the same time can overload a slow node.
const BURST: usize = 4;

/// The stream to which a request belongs.
pub(super) fn stream_of(input: &Input) -> Option<PlatformStream> {
    let by_name = |name: &str| PlatformStream::ALL.into_iter().find(|stream| stream.name() == name);

    match input {
        Input::Published(Publish { subject, .. }) => PlatformStream::ALL.into_iter().find(|stream| {
            let owns = |raw: &&'static str| Filter::parse(raw).is_ok_and(|filter| filter.matches(subject));
            stream.subjects().iter().any(owns)
        }),
        Input::Pulled { stream, .. } => by_name(stream),
        Input::Acked { delivery, .. } => by_name(&delivery.stream),
        Input::Requested { request, .. } => match request {
            Request::StreamInfo { stream, .. }
            | Request::MessageGet { stream, .. }
            | Request::ConsumerInfo { stream, .. }
            | Request::ConsumerDelete { stream, .. }
            | Request::ConsumerCreate { stream, .. }
            | Request::ConsumerInvalid { stream, .. } => by_name(stream),
            // Nodes send no other requests.
            Request::AccountInfo
            | Request::StreamCreate { .. }
            | Request::StreamUpdate { .. }
            | Request::StreamDelete { .. }
            | Request::StreamPurge { .. }
            | Request::StreamSnapshot { .. }
            | Request::StreamRestore { .. }
            | Request::StreamNames { .. }
            | Request::StreamList { .. }
            | Request::DirectGet { .. }
            | Request::MessageDelete { .. }
            | Request::ConsumerPause { .. }
            | Request::ConsumerReset { .. }
            | Request::ConsumerUnpin { .. }
            | Request::ConsumerNames { .. }
            | Request::ConsumerList { .. } => None,
        },
        Input::InboxInterestLost { .. }
        | Input::InboxInterestGained { .. }
        | Input::InterestGained { .. }
        | Input::InterestLost { .. }
        | Input::FlowControlled { .. }
        | Input::DeliveriesDue
        | Input::Stopping
        | Input::CopiesDue
        | Input::IndexDue
        | Input::ArchivesDue
        | Input::SnapshotAcked { .. }
        | Input::RestoreChunk { .. }
        | Input::Faulted(_)
        | Input::Tick(_) => None,
    }
}

/// The names of the durable consumers of a stream.
pub(super) fn consumers_of(editions: &Editions, stream: PlatformStream) -> Vec<String> {
    let consumers = editions.consumers().into_iter();
    consumers.filter(|(other, _)| *other == stream).map(|(_, consumer)| consumer.to_string()).collect()
}

fn failed(err_code: u32) -> ApiError {
    ApiError { code: 503, err_code, description: format!("simulated {err_code}") }
}

impl World {
    /// Draws the faults of the cluster, whenever the broker gets a request.
    pub(super) fn draw_cluster_faults(&mut self, sender: NodeId) -> Result<(), Violation> {
        if let Some(rng) = &mut self.draw_fault(FaultKind::LeaderChange, sender) {
            let stream = *rng.pick(&PlatformStream::ALL);
            let mut pause = rng.within(ELECTION_NS.0, ELECTION_NS.1);
            if rng.one_in(3) {
                // The next leader of the consumer will skip messages, so nobody may use the consumer for longer.
                pause += AHEAD_NS;
                self.skip_messages(stream, rng)?;
            }
            self.lose_leader(stream, self.now_ns + pause, rng)?;
        }

        if let Some(rng) = &mut self.draw_fault(FaultKind::StoreFull, sender) {
            let until = self.now_ns + rng.within(MS, FULL_NS);
            let codes = [err_code::STREAM_STORE_FAILED, err_code::RESOURCES_EXCEEDED];
            self.full = Some((until, *rng.pick(&codes)));
            self.note(|| "nothing fits any more".to_owned());
        }

        // Without a gap, two such servers in a row would look like one that never notices.
        let has_gap = self.outdated.is_none_or(|(until, _)| until + STALE_GAP_NS < self.now_ns);
        if let Some(rng) = &mut self.draw_fault(FaultKind::InfoStale, sender)
            && has_gap
        {
            let until = self.now_ns + rng.within(MS, STALE_NS);
            let lag = rng.within(MS, STALE_NS);
            self.outdated = Some((until, lag));
            self.note(|| "a server that lost its cluster answers".to_owned());
        }

        if let Some(rng) = &mut self.draw_fault(FaultKind::ServerStop, sender) {
            self.note(|| "the broker stops in good order".to_owned());
            self.broker_turn(Input::Stopping)?;
            self.chance.hit(Place::Broker, rng);
            self.crash_broker();
        }

        if let Some(rng) = &mut self.draw_fault(FaultKind::BrokerClock, sender) {
            // Up to two minutes in either direction.
            let by = i64::try_from(rng.below(240_000)).unwrap_or_default() - 120_000;
            self.note(|| format!("the broker's clock jumps by {by} ms"));
            self.broker.jump_clock(by);
            self.oracles.on_broker_clock_jump(by);
        }
        Ok(())
    }

    /// Moves a random consumer of the stream past some messages that it never delivered.
    fn skip_messages(&mut self, stream: PlatformStream, rng: &mut Rng) -> Result<(), Violation> {
        let consumer = rng.pick(&consumers_of(&self.editions, stream)).clone();
        let by = rng.within(0, 6);
        self.broker_turn(Input::Faulted(Fault::ConsumerAhead {
            stream: stream.name().to_owned(),
            consumer,
            by,
        }))
    }

    /// Removes the leader of a stream until a given time. The pull requests of its consumers are lost, with or without a
    /// status.
    pub(super) fn lose_leader(
        &mut self,
        stream: PlatformStream,
        until_ns: u64,
        rng: &mut Rng,
    ) -> Result<(), Violation> {
        self.note(|| format!("nobody leads {stream} until {} ms", until_ns / MS));
        let refuses = rng.one_in(2);
        self.replicas.lose_leader(stream.name(), until_ns, refuses);

        for consumer in consumers_of(&self.editions, stream) {
            let status = rng.one_in(2).then_some(PullStatus::LeadershipChange);
            self.broker_turn(Input::Faulted(Fault::PullsLost {
                stream: stream.name().to_owned(),
                consumer,
                status,
            }))?;
        }
        Ok(())
    }

    /// Applies the faults of the cluster to a request; `None` if the request is refused or lost.
    pub(super) fn route_through_cluster(
        &mut self,
        sender: NodeId,
        input: Input,
    ) -> Result<Option<Input>, Violation> {
        let Some(stream) = stream_of(&input) else { return Ok(Some(input)) };
        match self.replicas.leader(stream.name(), self.now_ns) {
            Leader::Elected => {}
            Leader::Silent => {
                self.note(|| "nobody leads: lost".to_owned());
                return Ok(None);
            }
            Leader::Missing => {
                self.note(|| "nobody leads: refused".to_owned());
                self.refuse(input);
                return Ok(None);
            }
        }

        // The other faults concern only publishes.
        let Input::Published(publish) = input else { return Ok(Some(input)) };
        if let Some((until, err_code)) = self.full
            && self.now_ns < until
        {
            self.not_published(stream, publish, err_code);
            return Ok(None);
        }
        if let Some(err_code) = self.replicas.conflict_code(stream.name(), &publish) {
            self.not_published(stream, publish, err_code);
            return Ok(None);
        }

        if let Some(rng) = &mut self.draw_fault(FaultKind::QuorumSlow, sender) {
            self.note(|| "the quorum is slow".to_owned());
            let pause = rng.within(QUORUM_NS.0, QUORUM_NS.1);
            self.replicas.propose(stream.name(), self.now_ns + pause, publish);
            self.after(pause, Event::QuorumDecided { stream, is_lost: rng.one_in(3) });
            return Ok(None);
        }
        Ok(Some(Input::Published(publish)))
    }

    /// Answers a request with "no responders".
    pub(super) fn refuse(&mut self, input: Input) {
        let subject = String::new();
        match input {
            Input::Published(Publish { reply: Some(to), .. }) | Input::Requested { reply: to, .. } => {
                self.deliver(Output::Reply { to, response: Response::NoResponders { subject } });
            }
            Input::Pulled { inbox, .. } => {
                self.deliver(Output::Status { inbox, status: PullStatus::NoResponders });
            }
            Input::Published(_)
            | Input::Acked { .. }
            | Input::InboxInterestLost { .. }
            | Input::InboxInterestGained { .. }
            | Input::InterestGained { .. }
            | Input::InterestLost { .. }
            | Input::FlowControlled { .. }
            | Input::DeliveriesDue
            | Input::Stopping
            | Input::CopiesDue
            | Input::IndexDue
            | Input::ArchivesDue
            | Input::SnapshotAcked { .. }
            | Input::RestoreChunk { .. }
            | Input::Faulted(_)
            | Input::Tick(_) => {}
        }
    }

    /// Refuses a publish with this error.
    fn not_published(&mut self, stream: PlatformStream, publish: Publish, err_code: u32) {
        self.note(|| format!("refused with {err_code}"));
        if let Some(to) = publish.reply {
            let response =
                Response::NotPublished { stream: stream.name().to_owned(), error: failed(err_code) };
            self.deliver(Output::Reply { to, response });
        }
    }

    /// Decides the publishes that waited for a quorum: they are stored, or the new leader does not know them. Most senders
    /// no longer wait for the response.
    pub(super) fn on_quorum_decided(
        &mut self,
        stream: PlatformStream,
        is_lost: bool,
    ) -> Result<(), Violation> {
        for publish in self.replicas.decided(stream.name(), self.now_ns) {
            if !self.broker.is_up() || is_lost {
                self.note(|| format!("a proposal for {} is forgotten", publish.subject));
            } else {
                self.broker_turn(Input::Published(publish))?;
            }
        }
        Ok(())
    }

    /// Records the extents of all streams. Called after every turn of the broker.
    pub(super) fn record_extents(&mut self) {
        // Only outdated responses and disasters need them.
        if self.plan.faults.info_stale == 0 && self.plan.disaster.is_none() {
            return;
        }
        for stream in PlatformStream::ALL {
            let Some(state) = self.broker.engine().and_then(|engine| engine.stream(stream.name())) else {
                continue;
            };
            let extent = Extent { messages: state.state.messages, last_seq: state.state.last_seq };
            self.replicas.committed(stream.name(), self.now_ns, extent);

            // The disk is synced only now and then, so that a power loss has something to lose.
            if self.random.cluster.one_in(4) {
                self.replicas.synced(stream.name(), extent.last_seq);
            }
        }
    }

    /// The response of a server that lost its cluster: it describes an earlier state.
    pub(super) fn outdated_response(&self, output: Output) -> Output {
        let Some((_, lag)) = self.outdated.filter(|(until, _)| self.now_ns < *until) else { return output };
        let Output::Reply { to, response: Response::StreamDescribed { mut info, subjects } } = output else {
            return output;
        };
        if let Some(extent) = self.replicas.stale(&info.config.name, self.now_ns, lag) {
            info.state.messages = extent.messages;
            info.state.last_seq = extent.last_seq;
        }
        Output::Reply { to, response: Response::StreamDescribed { info, subjects } }
    }

    /// Whether a message to a node is lost: a heartbeat, or a delivery to a slow node, which is disconnected too.
    pub(super) fn is_dropped(&mut self, node: NodeId, output: &Output) -> bool {
        match output {
            Output::Status { status: PullStatus::IdleHeartbeat { .. }, .. } => {
                self.draw_fault(FaultKind::HeartbeatLost, node).is_some()
            }
            Output::Deliver(_) => {
                // Counts the deliveries that go to one node at one time.
                let burst = match self.burst {
                    Some((at, to, count)) if at == self.now_ns && to == node => count + 1,
                    Some(_) | None => 1,
                };
                self.burst = Some((self.now_ns, node, burst));

                if burst > BURST
                    && let Some(rng) = &mut self.draw_fault(FaultKind::SlowConsumer, node)
                {
                    self.note(|| format!("{node} is too slow, and cut off"));
                    self.chance.hit(node, rng);
                    self.disconnect_node(node);
                    return true;
                }
                false
            }
            Output::Status { .. }
            | Output::Reply { .. }
            | Output::Advise { .. }
            | Output::Chunk { .. }
            | Output::SnapshotEnded { .. }
            | Output::Republish { .. } => false,
        }
    }

    /// The delay of the broker's next timer.
    pub(super) fn lateness_ns(&mut self) -> u64 {
        self.draw_fault(FaultKind::TimerLate, Place::Broker).map_or(0, |mut rng| rng.within(MS, LATE_NS))
    }
}

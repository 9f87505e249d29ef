//! The requests to the JetStream API by which a stream is inspected and a durable consumer is created, as two small machines.
//!
//! ```text
//! Inspection  STREAM.INFO ─► (erased messages) ─► CONSUMER.INFO ─► consumers of other partitions ─► messages ─► StreamFacts
//!                    ┌─ it is reusable ──────────────────────────────────────┐
//! Creation    CONSUMER.INFO ─► CONSUMER.DELETE ─► CONSUMER.CREATE ─► consumers of other partitions ─► Positioned
//!                                                                       └─ one has a tenant of ours ─► CONSUMER.DELETE ─► refused
//! ```
//!
//! An adapter sends one request at a time and reports its reply. So the simulator tests the same sequence that production
//! runs. A request without a reply ends the sequence with `Unknown`.
//!
//! Consumers of other partitions are found by name ([`ConsumerName::role_of`]); only those of the same role are read.
//!
//! Not here: what follows from the result (`bind`); how long to wait for a reply.

use super::reuse::is_reusable;
use super::{
    ConsumerFacts, MessageFingerprint, NoStream, ObservedMessage, Overlap, PositionRefused, Positioned,
    Siblings, StreamFacts, by_cause_of, seen_by,
};
use crate::erasure::losses::Losses;
use crate::placement::Tenants;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::jetstream::{ApiError, ConsumerConfig, ConsumerInfo, StreamInfo, err_code};
use cloudlysis_machine::wire::stream::{
    ConsumerName, OWNER_METADATA, PlatformStream, RESTORED_METADATA, TENANTS_METADATA, incarnation,
};
use std::collections::{BTreeMap, VecDeque};

/// A request to the NATS server.
#[derive(Clone, PartialEq, Debug)]
pub enum Request {
    /// `STREAM.INFO`.
    StreamInfo(PlatformStream),
    /// The record of messages that erasures removed from this incarnation of the stream.
    ErasedMessages(PlatformStream, String),
    /// `CONSUMER.INFO`.
    ConsumerInfo(PlatformStream, String),
    /// `CONSUMER.NAMES`, from this offset on.
    ConsumerNames(PlatformStream, usize),
    /// `STREAM.MSG.GET` of one sequence.
    Message(PlatformStream, u64),
    /// `CONSUMER.DELETE`.
    DeleteConsumer(PlatformStream, String),
    /// `CONSUMER.CREATE`, which fails if the consumer exists with another configuration.
    CreateConsumer(PlatformStream, Box<ConsumerConfig>),
}

/// The reply to a [`Request`].
#[derive(Clone, PartialEq, Debug)]
pub enum Reply {
    /// To [`Request::StreamInfo`].
    StreamInfo(Box<StreamInfo>),
    /// To [`Request::ErasedMessages`].
    ErasedMessages(Losses),
    /// To [`Request::ConsumerInfo`] and [`Request::CreateConsumer`].
    ConsumerInfo(Box<ConsumerInfo>),
    /// To [`Request::ConsumerNames`].
    ConsumerNames {
        /// One page of names.
        names: Vec<String>,
        /// The number of consumers of the stream.
        total: usize,
    },
    /// To [`Request::Message`]: the subject and the fingerprint of the message, if there is one.
    Message(Option<(String, MessageFingerprint)>),
    /// To [`Request::DeleteConsumer`].
    Deleted,
    /// The server refused the request.
    Error(ApiError),
    /// There was no reply, or none that can be read.
    NoReply,
}

/// What a sequence does next.
#[derive(Clone, PartialEq, Debug)]
pub enum Next<T> {
    /// Send this request.
    Send(Request),
    /// The sequence has ended.
    Done(T),
}

fn is_error(reply: &Reply, code: u32) -> bool {
    matches!(reply, Reply::Error(error) if error.err_code == code)
}

fn refusal_of(ApiError { err_code, description, .. }: ApiError) -> PositionRefused {
    let detail = match err_code {
        err_code::MAX_ACK_PENDING_EXCEEDED => {
            format!("{description}: lower the setting `consumer.in_flight_max` to that limit")
        }
        _ => description,
    };
    PositionRefused { detail }
}

/// Finds the consumers of other partitions that have our role, and which of them have a tenant of ours.
#[derive(Clone, PartialEq, Debug)]
struct SiblingSearch {
    stream: PlatformStream,
    /// The name of our consumer.
    consumer: String,
    tenants: Tenants,
    /// Consumers of the same role that were not read yet.
    names: VecDeque<String>,
    /// Names that were listed.
    listed: usize,
    total: Option<usize>,
    found: Siblings,
}

impl SiblingSearch {
    fn new(stream: PlatformStream, consumer: String, tenants: Tenants) -> Self {
        // The journals keep ranges of hashes apart. A search would only make each takeover wait for the elections of all others.
        let total = matches!(tenants, Tenants::Hashed(_)).then_some(0);
        Self {
            stream,
            consumer,
            tenants,
            names: VecDeque::new(),
            listed: 0,
            total,
            found: Siblings::default(),
        }
    }

    /// Reads the listed consumers first, then the next page of names.
    fn next(&mut self) -> Next<Siblings> {
        if let Some(name) = self.names.pop_front() {
            return Next::Send(Request::ConsumerInfo(self.stream, name));
        }
        match self.total {
            Some(total) if self.listed >= total => Next::Done(std::mem::take(&mut self.found)),
            Some(_) | None => Next::Send(Request::ConsumerNames(self.stream, self.listed)),
        }
    }

    /// Takes in the reply to the last request. `None` if it is missing or unexpected: then the result is unknown.
    fn on_reply(&mut self, reply: Reply) -> Option<Next<Siblings>> {
        match reply {
            Reply::ConsumerNames { names, total } => {
                self.listed += names.len();
                // An empty page ends the list, whatever the total says: consumers may have been deleted meanwhile.
                self.total = Some(if names.is_empty() { 0 } else { total });

                let node = ConsumerName::node_of(&self.consumer);
                let of_node = names.iter().filter(|name| ConsumerName::node_of(name) == node);
                self.found.views.extend(of_node.filter_map(|name| ConsumerName::view_of(name)));

                let role = ConsumerName::role_of(&self.consumer);
                let is_sibling =
                    |name: &String| *name != self.consumer && ConsumerName::role_of(name) == role;
                self.names.extend(names.into_iter().filter(is_sibling));
            }
            Reply::ConsumerInfo(info) => {
                self.found.add(&self.consumer, &self.tenants, &info.name, &info.config.metadata);
            }
            // It was deleted after it was listed.
            Reply::Error(error) if error.err_code == err_code::CONSUMER_NOT_FOUND => {}
            Reply::Error(_)
            | Reply::NoReply
            | Reply::StreamInfo(_)
            | Reply::ErasedMessages(_)
            | Reply::Message(_)
            | Reply::Deleted => return None,
        }
        Some(self.next())
    }
}

/// What an [`Inspection`] reads besides the stream itself.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Inspect {
    /// Our durable consumer.
    pub consumer: Option<ConsumerName>,
    /// Look for consumers of other partitions that have any of these tenants.
    pub tenants: Option<Tenants>,
    /// Sequences whose messages are read.
    pub look_at: Vec<u64>,
    /// Read which messages erasures removed.
    pub losses: bool,
    /// Read that also if events are missing, so that the erasure of an aggregate interrupts no node.
    pub losses_if_missing: bool,
}

#[derive(Clone, PartialEq, Debug)]
enum InspectionStep {
    Stream,
    ErasedMessages,
    Consumer,
    Siblings(SiblingSearch),
    Message(u64),
}

/// Reads what a node needs to know of a stream before it trusts its checkpoint.
#[derive(Clone, PartialEq, Debug)]
pub struct Inspection {
    stream: PlatformStream,
    wanted: Inspect,
    facts: StreamFacts,
    reading: InspectionStep,
}

type Inspected = Outcome<StreamFacts, NoStream>;

impl Inspection {
    /// Begins with the returned request.
    #[must_use]
    pub fn begin(stream: PlatformStream, wanted: Inspect) -> (Self, Request) {
        let facts = StreamFacts {
            incarnation: String::new(),
            first_seq: 0,
            last_seq: 0,
            messages: 0,
            restored_seq: None,
            replicas: None,
            found: Vec::new(),
            subjects: BTreeMap::new(),
            consumer: None,
            has_leader_lease: false,
            leader_since: None,
            siblings: Box::default(),
            losses: Losses::default(),
        };
        (Self { stream, wanted, facts, reading: InspectionStep::Stream }, Request::StreamInfo(stream))
    }

    fn are_events_missing(&self) -> bool {
        self.stream == PlatformStream::AggregateEvents && self.facts.extent().missing(self.stream) > 0
    }

    /// Takes in the reply to the last request.
    pub fn on_reply(&mut self, reply: Reply) -> Next<Inspected> {
        match (&mut self.reading, reply) {
            (InspectionStep::Stream, Reply::StreamInfo(info)) => self.on_stream_info(*info),
            (InspectionStep::Stream, reply) if is_error(&reply, err_code::STREAM_NOT_FOUND) => {
                Next::Done(Outcome::Refused(NoStream))
            }

            (InspectionStep::ErasedMessages, Reply::ErasedMessages(losses)) => {
                self.facts.losses = losses;
                self.read_consumer()
            }

            (InspectionStep::Consumer, Reply::ConsumerInfo(info)) => {
                self.facts.consumer = Some(Box::new(self.consumer_facts(&info)));
                self.read_siblings()
            }

            (InspectionStep::Consumer, reply) if is_error(&reply, err_code::CONSUMER_NOT_FOUND) => {
                self.read_siblings()
            }

            (InspectionStep::Siblings(search), reply) => match search.on_reply(reply) {
                Some(Next::Send(request)) => Next::Send(request),
                Some(Next::Done(siblings)) => {
                    *self.facts.siblings = siblings;
                    self.read_messages()
                }
                None => Next::Done(Outcome::Unknown),
            },
            (InspectionStep::Message(seq), Reply::Message(message)) => {
                let seq = *seq;
                let mut fingerprint = None;
                if let Some((subject, found)) = message {
                    self.facts.subjects.insert(seq, subject);
                    fingerprint = Some(found);
                }
                self.facts.found.push(ObservedMessage { seq, fingerprint });
                self.read_messages()
            }

            (
                InspectionStep::Stream
                | InspectionStep::ErasedMessages
                | InspectionStep::Consumer
                | InspectionStep::Message(_),
                _,
            ) => Next::Done(Outcome::Unknown),
        }
    }

    fn on_stream_info(&mut self, info: StreamInfo) -> Next<Inspected> {
        self.facts.incarnation = incarnation(&info);
        self.facts.first_seq = info.state.first_seq;
        self.facts.last_seq = info.state.last_seq;
        self.facts.messages = info.state.messages;
        self.facts.restored_seq =
            info.config.metadata.get(RESTORED_METADATA).and_then(|seq| seq.parse().ok());
        self.facts.leader_since =
            info.cluster.as_ref().and_then(|cluster| Wall::of_rfc3339(cluster.leader_since.as_ref()?));
        self.facts.replicas = info.cluster.filter(|cluster| !cluster.replicas.is_empty()).map(Box::new);

        if self.wanted.losses || (self.wanted.losses_if_missing && self.are_events_missing()) {
            self.reading = InspectionStep::ErasedMessages;
            return Next::Send(Request::ErasedMessages(self.stream, self.facts.incarnation.clone()));
        }
        self.read_consumer()
    }

    fn consumer_facts(&self, info: &ConsumerInfo) -> ConsumerFacts {
        // A server that does not lead a new consumer can respond too, with counts of zero. It names no leader.
        let leader = info.cluster.as_ref().map_or("", |cluster| cluster.leader.as_str());

        ConsumerFacts {
            owner: info.config.metadata.get(OWNER_METADATA).cloned(),
            ack_floor_seq: info.ack_floor.stream_seq,
            seen_seq: seen_by(info, self.facts.last_seq),
            cause_ids_up_to: by_cause_of(info, self.facts.last_seq),
            delivered: info.delivered.consumer_seq,
            pending: info.num_pending,
            replicating: if self.facts.replicas.is_some() { info.num_ack_pending } else { 0 },
            lag: self.facts.replicas.as_ref().map_or(Some(0), |replicas| replicas.lag_of(leader)),
        }
    }

    fn read_consumer(&mut self) -> Next<Inspected> {
        let Some(consumer) = &self.wanted.consumer else { return self.read_messages() };
        self.reading = InspectionStep::Consumer;
        Next::Send(Request::ConsumerInfo(self.stream, consumer.to_string()))
    }

    fn read_siblings(&mut self) -> Next<Inspected> {
        let (Some(consumer), Some(tenants)) = (&self.wanted.consumer, self.wanted.tenants.take()) else {
            return self.read_messages();
        };

        let mut search = SiblingSearch::new(self.stream, consumer.to_string(), tenants);
        let first = search.next();
        self.reading = InspectionStep::Siblings(search);
        match first {
            Next::Send(request) => Next::Send(request),
            Next::Done(_) => self.read_messages(),
        }
    }

    /// Requests the next wanted message. This is the last step, so the inspection ends when none is left.
    fn read_messages(&mut self) -> Next<Inspected> {
        if self.wanted.look_at.is_empty() {
            let facts = self.facts.clone();
            return Next::Done(Outcome::Done(facts));
        }
        let seq = self.wanted.look_at.remove(0);
        self.reading = InspectionStep::Message(seq);
        Next::Send(Request::Message(self.stream, seq))
    }
}

#[derive(Clone, PartialEq, Debug)]
enum CreationStep {
    Reading(Box<ConsumerConfig>),
    Deleting(Box<ConsumerConfig>),
    Creating,
    Siblings {
        search: SiblingSearch,
        positioned: Positioned,
    },
    /// Our consumer is deleted again, because another one has a tenant of ours.
    Withdrawing(PositionRefused),
}

/// Replaces a durable consumer by one that starts after the checkpoint, unless it can be reused.
///
/// A consumer of another partition may have been created
/// since the inspection. If it has a tenant of ours, our consumer is deleted again, so that it does not keep the other one
/// from binding.
#[derive(Clone, PartialEq, Debug)]
pub struct Creation {
    stream: PlatformStream,
    consumer: String,
    tenants: Tenants,
    step: CreationStep,
}

type Created = Outcome<Positioned, PositionRefused>;

impl Creation {
    /// Begins with the returned request.
    #[must_use]
    pub fn begin(stream: PlatformStream, config: Box<ConsumerConfig>, may_reuse: bool) -> (Self, Request) {
        let consumer = config.durable_name.clone().unwrap_or_default();
        let tenants = config.metadata.get(TENANTS_METADATA).and_then(|text| Tenants::decode(text));
        let (request, step) = if may_reuse {
            (Request::ConsumerInfo(stream, consumer.clone()), CreationStep::Reading(config))
        } else {
            (Request::DeleteConsumer(stream, consumer.clone()), CreationStep::Deleting(config))
        };
        (Self { stream, consumer, tenants: tenants.unwrap_or_default(), step }, request)
    }

    /// Takes in the reply to the last request.
    pub fn on_reply(&mut self, reply: Reply) -> Next<Created> {
        match (&mut self.step, reply) {
            (CreationStep::Reading(config), Reply::ConsumerInfo(info)) if is_reusable(&info, config) => {
                let reused_after = Some(info.delivered.consumer_seq);
                self.read_siblings(Positioned { pending: info.num_pending, reused_after })
            }
            // Replacing is always safe, also if nothing is known of the consumer.
            (CreationStep::Reading(config), _) => {
                self.step = CreationStep::Deleting(config.clone());
                Next::Send(Request::DeleteConsumer(self.stream, self.consumer.clone()))
            }

            (CreationStep::Deleting(config), reply)
                if reply == Reply::Deleted || is_error(&reply, err_code::CONSUMER_NOT_FOUND) =>
            {
                let request = Request::CreateConsumer(self.stream, config.clone());
                self.step = CreationStep::Creating;
                Next::Send(request)
            }

            (CreationStep::Creating, Reply::ConsumerInfo(info)) => {
                self.read_siblings(Positioned { pending: info.num_pending, reused_after: None })
            }

            (CreationStep::Siblings { search, positioned }, reply) => match search.on_reply(reply) {
                Some(Next::Send(request)) => Next::Send(request),
                Some(Next::Done(Siblings { overlap: None, .. })) => Next::Done(Outcome::Done(*positioned)),
                Some(Next::Done(Siblings { overlap: Some(overlap), .. })) => {
                    let Overlap { consumer, tenants } = *overlap;
                    let detail = format!("consumer {consumer} of another partition also has {tenants}");
                    self.step = CreationStep::Withdrawing(PositionRefused { detail });
                    Next::Send(Request::DeleteConsumer(self.stream, self.consumer.clone()))
                }
                None => Next::Done(Outcome::Unknown),
            },
            (CreationStep::Withdrawing(refused), _) => Next::Done(Outcome::Refused(refused.clone())),
            (CreationStep::Deleting(_) | CreationStep::Creating, Reply::Error(error)) => {
                Next::Done(Outcome::Refused(refusal_of(error)))
            }

            (CreationStep::Deleting(_) | CreationStep::Creating, _) => Next::Done(Outcome::Unknown),
        }
    }

    fn read_siblings(&mut self, positioned: Positioned) -> Next<Created> {
        let tenants = std::mem::take(&mut self.tenants);
        let mut search = SiblingSearch::new(self.stream, self.consumer.clone(), tenants);
        let first = search.next();

        self.step = CreationStep::Siblings { search, positioned };
        match first {
            Next::Send(request) => Next::Send(request),
            Next::Done(_) => Next::Done(Outcome::Done(positioned)),
        }
    }
}

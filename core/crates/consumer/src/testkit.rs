//! A simulated stream with one durable consumer, as a consumer machine sees it through adapter and network.
//!
//! What the NATS server sends is returned to the test. The test decides whether a message is delivered, lost, repeated
//! or delayed.

use crate::consumer::{
    ConsumerFacts, Delivery, Input, MessageFingerprint, NoStream, ObservedMessage, Output, PositionRefused,
    Positioned, PullEnd, Siblings, StreamFacts,
};
use crate::erasure::losses::Losses;
use crate::erasure::{Erased, ErasureId};
use bytes::Bytes;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::headers::{self, Headers};
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::jetstream::ConsumerConfig;
use cloudlysis_machine::wire::stream::{EARLIER_RELEASE_METADATA, LAST_DELIVERED_METADATA, OWNER_METADATA};
use cloudlysis_machine::wire::subject::Filter;
use std::collections::{BTreeMap, BTreeSet};

/// What the NATS server sends to the consumer machine.
#[derive(Clone, PartialEq, Debug)]
pub enum Sent {
    Fact(Input),
    Message(Delivery),
}

#[derive(Clone, PartialEq, Debug)]
pub struct Stored {
    pub subject: String,
    pub headers: Headers,
    pub payload: Bytes,
    /// When it was stored. Every message has another time.
    at_ns: u64,
}

#[derive(Clone, PartialEq, Debug)]
struct Consumer {
    generation: Token,
    config: ConsumerConfig,
    /// The next message is searched from here.
    next_seq: u64,
    /// Deliveries so far, redeliveries included.
    delivered: u64,
    /// Open pulls, oldest first, each with the number of messages that it may still get.
    pulls: Vec<(Token, u64)>,
    unacked: BTreeSet<u64>,
    ack_floor: u64,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Upstream {
    pub exists: bool,
    pub incarnation: String,
    pub first_seq: u64,
    pub messages: BTreeMap<u64, Stored>,
    last_seq: u64,
    pub restored_seq: Option<u64>,
    pub leader_since: Option<Wall>,
    clock_ns: u64,
    /// The consumers of other partitions.
    pub siblings: Siblings,
    /// The recorded losses of erasures; returned when an inspection asks for them.
    pub losses: Losses,
    consumer: Option<Consumer>,
    /// How often each message was acked or terminated.
    pub settled: BTreeMap<u64, u32>,
}

impl Default for Upstream {
    fn default() -> Self {
        Self::new()
    }
}

impl Upstream {
    pub fn new() -> Self {
        Self {
            exists: true,
            incarnation: "2026|a".into(),
            first_seq: 1,
            messages: BTreeMap::new(),
            restored_seq: None,
            leader_since: None,
            last_seq: 0,
            clock_ns: 0,
            consumer: None,
            siblings: Siblings::default(),
            losses: Losses::default(),
            settled: BTreeMap::new(),
        }
    }

    pub fn store(&mut self, subject: &str, headers: Headers, payload: impl Into<Bytes>) -> u64 {
        self.last_seq += 1;
        self.clock_ns += 1;
        let stored =
            Stored { subject: subject.to_owned(), headers, payload: payload.into(), at_ns: self.clock_ns };
        self.messages.insert(self.last_seq, stored);
        self.last_seq
    }

    /// Sets the clock of the server. It begins in 1970.
    pub const fn set_clock(&mut self, at: Wall) {
        self.clock_ns = at.as_ms() * 1_000_000;
    }

    /// All messages before this sequence expire.
    pub fn expire_before(&mut self, seq: u64) {
        self.messages.retain(|stored_seq, _| *stored_seq >= seq);
        self.first_seq = self.first_seq.max(seq.min(self.last_seq + 1));
    }

    /// All messages after this sequence are lost.
    pub fn lose_after(&mut self, seq: u64) {
        self.messages.retain(|stored_seq, _| *stored_seq <= seq);
        self.last_seq = seq;
    }

    /// One message is lost.
    pub fn lose(&mut self, seq: u64) {
        self.messages.remove(&seq);
    }

    /// The server loses the progress and the acks of the consumer, as after a crash.
    pub fn roll_back(&mut self) {
        if let Some(consumer) = &mut self.consumer {
            consumer.next_seq = consumer.config.opt_start_seq.unwrap_or(1);
            consumer.delivered = 0;
            consumer.unacked.clear();
        }
    }

    /// The consumer is deleted.
    pub fn lose_consumer(&mut self) {
        self.consumer = None;
    }

    /// Adds a consumer that an earlier process created.
    pub fn leave_consumer(&mut self, owner: Option<&str>, ack_floor: u64) {
        let metadata = owner.map(|owner| (OWNER_METADATA.to_owned(), owner.to_owned()));
        self.consumer = Some(Consumer {
            generation: Token { incarnation: 0, seq: 0 },
            config: ConsumerConfig {
                metadata: metadata.into_iter().collect_tree(),
                ..ConsumerConfig::default()
            },
            next_seq: ack_floor + 1,
            delivered: 0,
            pulls: Vec::new(),
            unacked: BTreeSet::new(),
            ack_floor,
        });
    }

    /// What an inspection finds, without the messages that it asks for.
    pub fn facts(&self) -> StreamFacts {
        let consumer = self.consumer.as_ref().map(|consumer| {
            let metadata = &consumer.config.metadata;
            let seq_in = |key: &str| metadata.get(key).and_then(|seq| seq.parse::<u64>().ok());
            let delivered_seq = consumer.next_seq - 1;
            Box::new(ConsumerFacts {
                owner: metadata.get(OWNER_METADATA).cloned(),
                ack_floor_seq: consumer.ack_floor,
                seen_seq: delivered_seq.max(seq_in(LAST_DELIVERED_METADATA).unwrap_or(0)),
                cause_ids_up_to: seq_in(EARLIER_RELEASE_METADATA).unwrap_or(delivered_seq),
                delivered: consumer.delivered,
                pending: self.waiting(),
                replicating: 0,
                lag: Some(0),
            })
        });

        StreamFacts {
            incarnation: self.incarnation.clone(),
            first_seq: self.first_seq,
            last_seq: self.last_seq,
            messages: self.messages.len() as u64,
            restored_seq: self.restored_seq,
            replicas: None,
            found: Vec::new(),
            subjects: BTreeMap::new(),
            consumer,
            has_leader_lease: false,
            leader_since: self.leader_since,
            siblings: Box::new(self.siblings.clone()),
            losses: self.losses.clone(),
        }
    }

    fn observed(&self, seq: u64) -> ObservedMessage {
        let fingerprint = self.messages.get(&seq).map(|stored| {
            let id = stored.headers.get(headers::NATS_MSG_ID);
            MessageFingerprint::of(&stored.subject, &stored.payload, Some(stored.at_ns)).identified(id)
        });
        ObservedMessage { seq, fingerprint }
    }

    /// Performs an output of the consumer machine and returns the immediate answer, if there is one.
    pub fn perform(&mut self, output: Output) -> Option<Sent> {
        match output {
            Output::Inspect { token, look_at, losses, .. } => {
                let outcome = if self.exists {
                    let stored = |seq: &u64| Some((*seq, self.messages.get(seq)?.subject.clone()));
                    let subjects = look_at.iter().filter_map(stored).collect_tree();
                    let found = look_at.into_iter().map(|seq| self.observed(seq)).collect();
                    let losses_on_record = if losses { self.losses.clone() } else { Losses::default() };
                    Outcome::Done(StreamFacts { found, subjects, losses: losses_on_record, ..self.facts() })
                } else {
                    Outcome::Refused(NoStream)
                };
                Some(Sent::Fact(Input::Inspected { token, outcome }))
            }

            Output::Position { token, consumer, .. } => {
                let outcome = if self.exists {
                    let start = consumer.opt_start_seq.expect("a consumer has a start sequence");
                    self.consumer = Some(Consumer {
                        generation: token,
                        config: *consumer,
                        next_seq: start,
                        delivered: 0,
                        pulls: Vec::new(),
                        unacked: BTreeSet::new(),
                        ack_floor: start - 1,
                    });
                    Outcome::Done(Positioned { pending: self.waiting(), reused_after: None })
                } else {
                    Outcome::Refused(PositionRefused { detail: "no stream".into() })
                };
                Some(Sent::Fact(Input::Positioned { token, outcome }))
            }

            Output::Fetch { generation, pull, request } => match self.consumer_of(generation) {
                Some(consumer) => {
                    consumer.pulls.push((pull, request.batch));
                    None
                }
                None => {
                    let end = PullEnd::ConsumerGone;
                    Some(Sent::Fact(Input::PullEnded { generation, pull, end }))
                }
            },
            Output::Remove { consumer, .. } => {
                let is_named = |candidate: &mut Consumer| {
                    candidate.config.durable_name.as_ref().is_none_or(|name| *name == consumer.as_str())
                };
                self.consumer.take_if(is_named);
                None
            }

            Output::Ack { ack } | Output::Term { ack, .. } => {
                let seq = ack.parse().expect("the reply address of a delivery is its sequence");
                *self.settled.entry(seq).or_default() += 1;
                if let Some(consumer) = &mut self.consumer {
                    consumer.unacked.remove(&seq);
                    consumer.ack_floor =
                        consumer.unacked.first().map_or(consumer.next_seq, |first| *first) - 1;
                }
                None
            }
        }
    }

    fn consumer_of(&mut self, generation: Token) -> Option<&mut Consumer> {
        self.consumer.as_mut().filter(|consumer| consumer.generation == generation)
    }

    /// The sequences of matching messages that were not delivered yet, in order.
    fn undelivered(&self) -> impl Iterator<Item = u64> {
        let config = self.consumer.as_ref().map(|consumer| &consumer.config.filter_subjects);
        let filters: Vec<Filter> =
            config.into_iter().flatten().map(|raw| Filter::parse(raw).expect("legal")).collect();
        let next_seq = self.consumer.as_ref().map_or(u64::MAX, |consumer| consumer.next_seq);
        let matches = move |stored: &Stored| filters.iter().any(|filter| filter.matches(&stored.subject));
        self.messages.range(next_seq..).filter(move |(_, stored)| matches(stored)).map(|(seq, _)| *seq)
    }

    fn waiting(&self) -> u64 {
        self.undelivered().count() as u64
    }

    /// Delivers the next matching message, if a pull waits for one.
    pub fn serve(&mut self) -> Option<Delivery> {
        let seq = self.undelivered().next()?;
        self.deliver(seq)
    }

    /// Delivers the first unacked message again, as after an ack timeout.
    pub fn redeliver(&mut self) -> Option<Delivery> {
        let seq = *self.consumer.as_ref()?.unacked.first()?;
        self.deliver(seq)
    }

    /// Delivers this message for the oldest open pull; `None` if there is no pull or no such message.
    fn deliver(&mut self, seq: u64) -> Option<Delivery> {
        let consumer = self.consumer.as_mut()?;
        let (_, remaining) = consumer.pulls.first_mut()?;
        *remaining -= 1;
        consumer.pulls.retain(|(_, remaining)| *remaining > 0);

        consumer.delivered += 1;
        consumer.next_seq = consumer.next_seq.max(seq + 1);
        consumer.unacked.insert(seq);

        let stored = self.messages.get(&seq)?.clone();
        Some(Delivery {
            generation: consumer.generation,
            subject: stored.subject,
            headers: stored.headers,
            payload: stored.payload,
            stream_seq: seq,
            stored_at_ns: stored.at_ns,
            consumer_seq: consumer.delivered,
            pending: self.waiting(),
            ack: seq.to_string(),
        })
    }

    pub fn heartbeat(&self) -> Option<Input> {
        let consumer = self.consumer.as_ref().filter(|consumer| !consumer.pulls.is_empty())?;
        Some(Input::Heartbeat { generation: consumer.generation, last_consumer_seq: consumer.delivered })
    }

    /// The oldest pull expires.
    pub fn end_pull(&mut self) -> Option<Input> {
        let consumer = self.consumer.as_mut().filter(|consumer| !consumer.pulls.is_empty())?;
        let (pull, _) = consumer.pulls.remove(0);
        Some(Input::PullEnded { generation: consumer.generation, pull, end: PullEnd::Served })
    }

    /// How many messages the open pulls may still get.
    pub fn requested(&self) -> u64 {
        self.consumer.iter().flat_map(|consumer| &consumer.pulls).map(|(_, remaining)| remaining).sum()
    }
}

/// The set of these erased tenants.
#[must_use]
pub fn erased(names: &[&str]) -> Erased {
    names.iter().map(|name| ErasureId::of(&tenant(name))).collect()
}

/// # Panics
/// If the id is invalid.
#[must_use]
pub fn tenant(raw: &str) -> TenantId {
    TenantId::parse(raw).expect("a tenant")
}

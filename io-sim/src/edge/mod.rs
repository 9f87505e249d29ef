//! The adapter of one node to the simulated NATS server: effects of its machine become requests, replies become facts.
//!
//! Inspecting a stream and creating a consumer use the request sequences of production
//! ([`cloudlysis_core::consumer::requests`]). So does loading an aggregate ([`TailReader`]), but it never opens the
//! optional consumer for a long history. Each request is a
//! conversation with a number of its own, which is part of the reply subject. It has one deadline: without a reply by then
//! its outcome is unknown, and a later reply is ignored.
//!
//! ```text
//! reply subjects   n<node>.<connection>.c<conversation>                        replies
//!                  n<node>.<connection>.g<consumer>.<generation>.<pull>        deliveries and statuses
//! ```

mod answer;

use bytes::Bytes;
use cloudlysis_core::aggregate::{Tail, TailReader};
use cloudlysis_core::consumer::requests::{self, Creation, Inspect, Inspection};
use cloudlysis_core::consumer::{
    Delivery, Effect as ConsumerEffect, Input as ConsumerInput, NoStream, PositionRefused, StreamFacts,
};
use cloudlysis_core::outbox::{Found, SubjectEnd};
use cloudlysis_core::wire::answer::{PublishAnswer, PublishRefused, Published, publish_outcome};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{InjectedFaults, Outcome, Token};
use cloudlysis_nats_core::jetstream::{
    AckKind, AckSubject, ConsumerAction, Input as BrokerInput, MessageBy, Publish, Request,
};
use std::collections::BTreeMap;
use std::convert::Infallible;

/// The number of a consumer of the node; `NO_CONSUMER` for a node that only inspects.
pub type ConsumerIndex = u16;
/// For inspections that are no consumer's.
pub const NO_CONSUMER: ConsumerIndex = ConsumerIndex::MAX;

/// Who asked for a publish.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Publisher {
    /// An outbox.
    Outbox,
    /// An aggregate.
    Aggregate,
}

/// Inboxes remembered for each consumer: more than a consumer ever has pulls waiting.
const INBOXES_MAX: usize = 8;

/// A fact for a node's machine.
#[derive(Clone, PartialEq, Debug)]
pub enum Fact {
    /// For a consumer.
    Consumer(ConsumerIndex, ConsumerInput),
    /// A message for a consumer.
    Delivered(ConsumerIndex, Delivery),
    /// A publish ended.
    Published(Publisher, Token, Outcome<Published, PublishRefused>),
    /// A look ended.
    MessageRead(Token, Outcome<Found, Infallible>),
    /// A load ended.
    Loaded(Token, Outcome<Tail, Infallible>),
}

#[derive(Clone, PartialEq, Debug)]
enum Conversation {
    Publish { publisher: Publisher, token: Token },
    Inspect { index: ConsumerIndex, token: Token, inspection: Box<Inspection> },
    Create { index: ConsumerIndex, token: Token, creation: Box<Creation> },
    Look { token: Token },
    Load { token: Token, subject: String, reader: TailReader },
}

/// What an answer leads to.
#[derive(Clone, PartialEq, Debug)]
pub enum Next {
    /// Another request of the same conversation, under a name of its own.
    Ask(u64, BrokerInput),
    /// The end of the conversation.
    Done(Fact),
    /// Nothing: nobody listens any more.
    Ignored,
}

/// The edge of one node over one connection at a time.
#[derive(Clone, PartialEq, Debug)]
pub struct Edge {
    node: u8,
    connection: u64,
    next: u64,
    conversations: BTreeMap<u64, Conversation>,
    /// The generation each consumer listens to.
    generations: BTreeMap<ConsumerIndex, Token>,
    consumers: BTreeMap<ConsumerIndex, (PlatformStream, String)>,
    /// Where the broker was asked to send messages, by consumer; nobody listens on those of an earlier generation.
    inboxes: BTreeMap<ConsumerIndex, Vec<String>>,
    faults: InjectedFaults,
}

fn token_text(token: Token) -> String {
    format!("{}-{}", token.incarnation, token.seq)
}

fn parse_token(text: &str) -> Option<Token> {
    let (incarnation, seq) = text.split_once('-')?;
    Some(Token { incarnation: incarnation.parse().ok()?, seq: seq.parse().ok()? })
}

impl Edge {
    /// The edge of a node.
    #[must_use]
    pub const fn new(node: u8, faults: InjectedFaults) -> Self {
        Self {
            node,
            connection: 1,
            next: 0,
            conversations: BTreeMap::new(),
            generations: BTreeMap::new(),
            consumers: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            faults,
        }
    }

    /// Which connection this is; grows with every reconnect.
    #[must_use]
    pub const fn connection(&self) -> u64 {
        self.connection
    }

    /// Which node and connection a reply subject belongs to.
    #[must_use]
    pub fn owner_of(reply: &str) -> Option<(u8, u64)> {
        let mut parts = reply.strip_prefix('n')?.split('.');
        Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    }

    /// The connection is lost: all requests in flight have an unknown outcome, and the next connection has another number. Also returns
    /// the inboxes that nobody listens to any more, for the broker to notice.
    pub fn disconnected(&mut self) -> (Vec<Fact>, Vec<String>) {
        let conversations = std::mem::take(&mut self.conversations);
        let inboxes = self.forget();
        (conversations.into_values().map(|conversation| self.unknown(conversation)).collect(), inboxes)
    }

    /// The process died: nobody waits for anything. Returns the inboxes that nobody listens to any more.
    pub fn forget(&mut self) -> Vec<String> {
        self.connection += 1;
        self.conversations.clear();
        self.recovered()
    }

    /// The machine was recovered in a process that lives on: its consumers are no longer listened to, while requests under
    /// way still come back, too late.
    pub fn recovered(&mut self) -> Vec<String> {
        self.generations.clear();
        std::mem::take(&mut self.inboxes).into_values().flatten().collect()
    }

    /// What the subjects begin with that this connection listens to.
    fn inbox_prefix(&self) -> String {
        format!("n{}.{}.", self.node, self.connection)
    }

    fn open(&mut self, conversation: Conversation) -> (u64, String) {
        self.next += 1;
        self.conversations.insert(self.next, conversation);
        (self.next, self.reply(self.next))
    }

    fn reply(&self, conversation: u64) -> String {
        format!("n{}.{}.c{conversation}", self.node, self.connection)
    }

    /// The number of requests in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.conversations.len()
    }

    /// Publishes a message. The conversation's name comes with the request, so that its deadline can be watched.
    pub fn publish(
        &mut self,
        publisher: Publisher,
        token: Token,
        subject: String,
        headers: Headers,
        payload: Bytes,
    ) -> (u64, BrokerInput) {
        let (id, reply) = self.open(Conversation::Publish { publisher, token });
        (
            id,
            BrokerInput::Published(Publish { subject, reply: Some(reply), headers: headers.into(), payload }),
        )
    }

    /// Reads what is known of a stream.
    pub fn inspect(
        &mut self,
        index: ConsumerIndex,
        token: Token,
        stream: PlatformStream,
        inspect: Inspect,
    ) -> (u64, BrokerInput) {
        // Simulated tenants are never erased from a stream.
        let inspect = Inspect { losses: false, ..inspect };
        let (inspection, request) = Inspection::begin(stream, inspect);
        let (id, reply) = self.open(Conversation::Inspect { index, token, inspection: Box::new(inspection) });
        (id, requested(reply, sent(request)))
    }

    /// Reads a message on a subject.
    pub fn look(
        &mut self,
        token: Token,
        stream: PlatformStream,
        subject: String,
        place: SubjectEnd,
    ) -> (u64, BrokerInput) {
        let by = match place {
            SubjectEnd::First => MessageBy::NextBySubject { subject, seq: 1 },
            SubjectEnd::Last => MessageBy::LastBySubject(subject),
        };
        let (id, reply) = self.open(Conversation::Look { token });
        (id, requested(reply, message_get(stream, by)))
    }

    /// Reads a subject's messages from a sequence on.
    pub fn load(
        &mut self,
        token: Token,
        subject: String,
        from_seq: u64,
        messages_max: usize,
    ) -> (u64, BrokerInput) {
        let reader = TailReader::new(from_seq, messages_max);
        let by = MessageBy::NextBySubject { subject: subject.clone(), seq: reader.next_seq() };
        let conversation = Conversation::Load { token, subject, reader };
        let (id, reply) = self.open(conversation);
        (id, requested(reply, message_get(PlatformStream::AggregateEvents, by)))
    }

    /// What a consumer asks for; the conversation's name when there is one to watch.
    pub fn consumer(
        &mut self,
        index: ConsumerIndex,
        effect: ConsumerEffect,
    ) -> (Option<u64>, Option<BrokerInput>) {
        match effect {
            ConsumerEffect::Inspect { token, stream, consumer, look_at, tenants, losses } => {
                let inspect = Inspect { consumer: Some(consumer), tenants, look_at, losses };
                let (id, input) = self.inspect(index, token, stream, inspect);
                (Some(id), Some(input))
            }
            ConsumerEffect::Position { token, stream, consumer } => {
                let name = consumer.durable_name.clone().unwrap_or_default();
                self.generations.insert(index, token);
                self.inboxes.remove(&index);
                self.consumers.insert(index, (stream, name));
                let (creation, request) = Creation::begin(stream, consumer);
                let (id, reply) =
                    self.open(Conversation::Create { index, token, creation: Box::new(creation) });
                (Some(id), Some(requested(reply, sent(request))))
            }
            ConsumerEffect::Remove { stream, consumer } => {
                // Nobody waits for the answer: no conversation has this name.
                self.next += 1;
                let (stream, consumer) = (stream.name().to_owned(), consumer.to_string());
                (None, Some(requested(self.reply(self.next), Request::ConsumerDelete { stream, consumer })))
            }
            ConsumerEffect::Fetch { generation, pull, request } => {
                if self.generations.get(&index) != Some(&generation) {
                    return (None, None);
                }
                let Some((stream, consumer)) = self.consumers.get(&index) else { return (None, None) };
                let inbox = format!(
                    "n{}.{}.g{index}.{}.{}",
                    self.node,
                    self.connection,
                    token_text(generation),
                    token_text(pull)
                );
                let (stream, consumer) = (stream.name().to_owned(), consumer.clone());
                let inboxes = self.inboxes.entry(index).or_default();
                inboxes.push(inbox.clone());
                let surplus = inboxes.len().saturating_sub(INBOXES_MAX);
                inboxes.drain(..surplus);
                (None, Some(BrokerInput::Pulled { stream, consumer, inbox, request, has_interest: true }))
            }
            ConsumerEffect::Ack { ack } => (None, acked(&ack, AckKind::Ack)),
            ConsumerEffect::Term { ack, reason } => (None, acked(&ack, AckKind::Term { reason })),
        }
    }

    /// A conversation's deadline has passed.
    pub fn timed_out(&mut self, conversation: u64) -> Option<Fact> {
        let conversation = self.conversations.remove(&conversation)?;
        Some(self.unknown(conversation))
    }

    fn unknown(&self, conversation: Conversation) -> Fact {
        match conversation {
            Conversation::Publish { publisher, token } => {
                Fact::Published(publisher, token, publish_outcome(PublishAnswer::TimedOut, self.faults))
            }
            Conversation::Inspect { index, token, .. } => inspected(index, token, Outcome::Unknown),
            Conversation::Create { index, token, .. } => created(index, token, Outcome::Unknown),
            Conversation::Look { token } => Fact::MessageRead(token, Outcome::Unknown),
            Conversation::Load { token, .. } => Fact::Loaded(token, Outcome::Unknown),
        }
    }
}

fn inspected(index: ConsumerIndex, token: Token, outcome: Outcome<StreamFacts, NoStream>) -> Fact {
    Fact::Consumer(index, ConsumerInput::Inspected { token, outcome })
}

fn created(index: ConsumerIndex, token: Token, outcome: Outcome<u64, PositionRefused>) -> Fact {
    Fact::Consumer(index, ConsumerInput::Positioned { token, outcome })
}

/// A request of a sequence, as the simulated server takes it.
fn sent(request: requests::Request) -> Request {
    match request {
        requests::Request::StreamInfo(stream) => stream_info(stream),
        requests::Request::ErasedMessages(..) => unreachable!("`Edge::inspect` never requests them"),
        requests::Request::ConsumerInfo(stream, consumer) => {
            Request::ConsumerInfo { stream: stream.name().to_owned(), consumer }
        }
        requests::Request::ConsumerNames(stream, offset) => {
            Request::ConsumerNames { stream: stream.name().to_owned(), offset: offset as u64 }
        }
        requests::Request::Message(stream, seq) => message_get(stream, MessageBy::Seq(seq)),
        requests::Request::DeleteConsumer(stream, consumer) => {
            Request::ConsumerDelete { stream: stream.name().to_owned(), consumer }
        }
        requests::Request::CreateConsumer(stream, config) => Request::ConsumerCreate {
            stream: stream.name().to_owned(),
            config,
            action: ConsumerAction::Create,
            pedantic: false,
        },
    }
}

fn requested(reply: String, request: Request) -> BrokerInput {
    BrokerInput::Requested { reply, request }
}

fn stream_info(stream: PlatformStream) -> Request {
    Request::StreamInfo {
        stream: stream.name().to_owned(),
        subjects_filter: None,
        offset: 0,
        deleted_details: false,
    }
}

fn message_get(stream: PlatformStream, by: MessageBy) -> Request {
    Request::MessageGet { stream: stream.name().to_owned(), by }
}

fn acked(ack: &str, kind: AckKind) -> Option<BrokerInput> {
    Some(BrokerInput::Acked { delivery: AckSubject::parse(ack)?, kind, reply: None })
}

//! The client of one node for the simulated NATS server: outputs of its machine become requests, replies become facts.
//!
//! Inspecting a stream and creating a consumer use the request sequences of production
//! ([`cloudlysis_core::consumer::requests`]). So does loading an aggregate ([`TailReader`]), but it never opens the
//! optional consumer for a long sequence of events. Each request is a
//! conversation with a number of its own, which is part of the reply subject. It has one deadline: without a reply by then
//! its outcome is unknown, and a later reply is ignored.
//!
//! ```text
//! reply subjects   n<node>.<connection>.c<conversation>                        replies
//!                  n<node>.<connection>.g<consumer>.<generation>.<pull>        deliveries and statuses
//! ```

mod response;

use bytes::Bytes;
use cloudlysis_core::aggregate::{Tail, TailReader};
use cloudlysis_core::consumer::requests::{self, Creation, Inspect, Inspection};
use cloudlysis_core::consumer::{
    Delivery, Input as ConsumerInput, NoStream, Output as ConsumerOutput, PositionRefused, Positioned,
    StreamFacts,
};
use cloudlysis_core::erasure::losses::Losses;
use cloudlysis_core::outbox::{Found, SubjectEnd};
use cloudlysis_core::runner::{ReadSubject, SubjectRead};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::response::{PublishRefused, PublishResponse, Published, publish_outcome};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{InjectedFaults, Outcome, Token};
use cloudlysis_nats_core::jetstream::{
    self, AckKind, AckSubject, ConsumerAction, Input as BrokerInput, MessageBy, Publish, Request,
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
    /// The read of a single message ended.
    MessageRead(Token, Outcome<Found, Infallible>),
    SubjectRead(SubjectRead),
    /// A load ended.
    Loaded(Token, Outcome<Tail, Infallible>),
}

#[derive(Clone, PartialEq, Debug)]
enum Conversation {
    Publish { publisher: Publisher, token: Token },
    Inspect { index: ConsumerIndex, token: Token, inspection: Box<Inspection> },
    Create { index: ConsumerIndex, token: Token, creation: Box<Creation> },
    ReadMessage { token: Token },
    ReadSubject(ReadSubject),
    Load { token: Token, subject: String, reader: TailReader },
}

/// A message for the broker.
#[derive(Clone, PartialEq, Debug)]
pub struct Outgoing {
    /// The conversation that waits for the reply, if there is one. Its deadline must be watched.
    pub conversation: Option<u64>,
    pub input: BrokerInput,
}

impl Outgoing {
    const fn unanswered(input: BrokerInput) -> Self {
        Self { conversation: None, input }
    }
}

/// What a response leads to.
#[derive(Clone, PartialEq, Debug)]
pub enum Next {
    /// The next request of the same sequence, in a new conversation.
    Ask(Outgoing),
    /// The end of the conversation.
    Done(Fact),
    /// Nothing: nobody listens any more.
    Ignored,
}

/// The NATS client of one node. It has one connection at a time.
#[derive(Clone, PartialEq, Debug)]
pub struct SimClient {
    node: u8,
    connection: u64,
    last_conversation: u64,
    conversations: BTreeMap<u64, Conversation>,
    /// The generation each consumer listens to.
    generations: BTreeMap<ConsumerIndex, Token>,
    consumers: BTreeMap<ConsumerIndex, (PlatformStream, String)>,
    /// Where the broker was asked to send messages, by consumer; nobody listens on those of an earlier generation.
    inboxes: BTreeMap<ConsumerIndex, Vec<String>>,
    /// The deletions of erased events. They stand for the bucket, which the simulated server does not have.
    pub erased_events: Losses,
    faults: InjectedFaults,
}

fn token_text(token: Token) -> String {
    format!("{}-{}", token.incarnation, token.seq)
}

fn parse_token(text: &str) -> Option<Token> {
    let (incarnation, seq) = text.split_once('-')?;
    Some(Token { incarnation: incarnation.parse().ok()?, seq: seq.parse().ok()? })
}

impl SimClient {
    /// The client of the node with this number.
    #[must_use]
    pub fn new(node: u8, faults: InjectedFaults) -> Self {
        Self {
            node,
            connection: 1,
            last_conversation: 0,
            conversations: BTreeMap::new(),
            generations: BTreeMap::new(),
            consumers: BTreeMap::new(),
            inboxes: BTreeMap::new(),
            erased_events: Losses::default(),
            faults,
        }
    }

    /// Which connection this is; grows with every reconnect.
    #[must_use]
    pub const fn connection(&self) -> u64 {
        self.connection
    }

    /// The node and the connection to which the broker sends this; `None` if no node listens to its subject.
    #[must_use]
    pub fn recipient(sent: &jetstream::Output) -> Option<(u8, u64)> {
        let subject = match sent {
            jetstream::Output::Reply { to, .. } => to,
            jetstream::Output::Deliver(delivery) => &delivery.inbox,
            jetstream::Output::Status { inbox, .. } => inbox,
            jetstream::Output::Advise { .. }
            | jetstream::Output::Republish { .. }
            | jetstream::Output::Chunk { .. }
            | jetstream::Output::SnapshotEnded { .. } => return None,
        };
        let mut parts = subject.strip_prefix('n')?.split('.');
        Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
    }

    /// The connection is lost: all requests in flight have an unknown outcome, and the next connection has another number. Also returns
    /// the inboxes that nobody listens to any more, for the broker to notice.
    pub fn disconnected(&mut self) -> (Vec<Fact>, Vec<String>) {
        let conversations = std::mem::take(&mut self.conversations);
        let inboxes = self.close_connection();
        let facts =
            conversations.into_values().map(|conversation| self.unknown_outcome(conversation)).collect();
        (facts, inboxes)
    }

    /// Ends the connection and its conversations without any fact, as when the process dies. Returns the inboxes that nobody
    /// listens to any more.
    pub fn close_connection(&mut self) -> Vec<String> {
        self.connection += 1;
        self.conversations.clear();
        self.stop_listening()
    }

    /// The machine was recovered in a process that lives on: its consumers are no longer listened to, while requests under
    /// way still come back, too late.
    pub fn stop_listening(&mut self) -> Vec<String> {
        self.generations.clear();
        std::mem::take(&mut self.inboxes).into_values().flatten().collect()
    }

    /// What the subjects begin with that this connection listens to.
    fn inbox_prefix(&self) -> String {
        format!("n{}.{}.", self.node, self.connection)
    }

    fn next_reply_subject(&mut self) -> String {
        self.last_conversation += 1;
        format!("{}c{}", self.inbox_prefix(), self.last_conversation)
    }

    /// Opens a conversation. `input` gets its reply subject.
    fn open(&mut self, conversation: Conversation, input: impl FnOnce(String) -> BrokerInput) -> Outgoing {
        let reply = self.next_reply_subject();
        self.conversations.insert(self.last_conversation, conversation);
        Outgoing { conversation: Some(self.last_conversation), input: input(reply) }
    }

    /// Opens a conversation with a request to the JetStream API.
    fn ask(&mut self, conversation: Conversation, request: Request) -> Outgoing {
        self.open(conversation, |reply| BrokerInput::Requested { reply, request })
    }

    /// Publishes a message.
    pub(crate) fn publish(
        &mut self,
        publisher: Publisher,
        token: Token,
        subject: String,
        headers: Headers,
        payload: Bytes,
    ) -> Outgoing {
        self.open(Conversation::Publish { publisher, token }, |reply| {
            BrokerInput::Published(Publish { subject, reply: Some(reply), headers: headers.into(), payload })
        })
    }

    /// Reads what is known of a stream.
    pub(crate) fn inspect(
        &mut self,
        index: ConsumerIndex,
        token: Token,
        stream: PlatformStream,
        inspect: Inspect,
    ) -> Outgoing {
        let (inspection, request) = Inspection::begin(stream, Inspect { losses_if_missing: true, ..inspect });
        self.ask(
            Conversation::Inspect { index, token, inspection: Box::new(inspection) },
            broker_request(request),
        )
    }

    /// Reads a message on a subject.
    pub(crate) fn read_message(
        &mut self,
        token: Token,
        stream: PlatformStream,
        subject: String,
        place: SubjectEnd,
    ) -> Outgoing {
        let by = match place {
            SubjectEnd::First => MessageBy::NextBySubject { subject, seq: 1 },
            SubjectEnd::Last => MessageBy::LastBySubject(subject),
        };
        self.ask(Conversation::ReadMessage { token }, message_get(stream, by))
    }

    /// Reads the next event of an aggregate.
    pub(crate) fn read_subject(&mut self, request: ReadSubject) -> Outgoing {
        let by = MessageBy::NextBySubject { subject: request.subject.clone(), seq: request.from_seq };
        self.ask(Conversation::ReadSubject(request), message_get(PlatformStream::AggregateEvents, by))
    }

    /// Reads a subject's messages from a sequence on.
    pub(crate) fn load(
        &mut self,
        token: Token,
        subject: String,
        from_seq: u64,
        messages_max: usize,
    ) -> Outgoing {
        self.load_next(token, subject, TailReader::new(from_seq, messages_max))
    }

    fn load_next(&mut self, token: Token, subject: String, reader: TailReader) -> Outgoing {
        let by = match reader.next_seq() {
            TailReader::LAST => MessageBy::LastBySubject(subject.clone()),
            seq => MessageBy::NextBySubject { subject: subject.clone(), seq },
        };
        let request = message_get(PlatformStream::AggregateEvents, by);
        self.ask(Conversation::Load { token, subject, reader }, request)
    }

    /// The message for an output of a consumer; `None` if nothing is sent.
    pub(crate) fn consumer(&mut self, index: ConsumerIndex, output: ConsumerOutput) -> Option<Outgoing> {
        match output {
            ConsumerOutput::Inspect { token, stream, consumer, look_at, tenants, losses, may_repeat: _ } => {
                let inspect =
                    Inspect { consumer: Some(consumer), tenants, look_at, losses, ..Inspect::default() };
                Some(self.inspect(index, token, stream, inspect))
            }
            ConsumerOutput::Position { token, stream, consumer, may_reuse } => {
                let name = consumer.durable_name.clone().unwrap_or_default();

                // A new generation begins: nobody listens to the inboxes of the old one.
                self.generations.insert(index, token);
                self.inboxes.remove(&index);
                self.consumers.insert(index, (stream, name));

                let (creation, request) = Creation::begin(stream, consumer, may_reuse);
                Some(self.ask(
                    Conversation::Create { index, token, creation: Box::new(creation) },
                    broker_request(request),
                ))
            }
            ConsumerOutput::Remove { stream, consumer } => {
                // Nobody waits for the response: no conversation has this reply subject.
                let reply = self.next_reply_subject();
                let request = Request::ConsumerDelete {
                    stream: stream.name().to_owned(),
                    consumer: consumer.to_string(),
                };
                Some(Outgoing::unanswered(BrokerInput::Requested { reply, request }))
            }
            ConsumerOutput::Fetch { generation, pull, request } => {
                // A pull of an earlier generation is not sent.
                if self.generations.get(&index) != Some(&generation) {
                    return None;
                }

                let (stream, consumer) = self.consumers.get(&index)?.clone();
                let stream = stream.name().to_owned();
                let inbox = self.open_inbox(index, generation, pull);
                Some(Outgoing::unanswered(BrokerInput::Pulled {
                    stream,
                    consumer,
                    inbox,
                    request,
                    has_interest: true,
                }))
            }
            ConsumerOutput::Ack { ack } => acked(&ack, AckKind::Ack),
            ConsumerOutput::Term { ack, reason } => acked(&ack, AckKind::Term { reason }),
        }
    }

    /// The subject on which the messages of one pull arrive.
    fn open_inbox(&mut self, index: ConsumerIndex, generation: Token, pull: Token) -> String {
        let inbox =
            format!("{}g{index}.{}.{}", self.inbox_prefix(), token_text(generation), token_text(pull));

        let inboxes = self.inboxes.entry(index).or_default();
        inboxes.push(inbox.clone());
        let surplus = inboxes.len().saturating_sub(INBOXES_MAX);
        inboxes.drain(..surplus);
        inbox
    }

    /// A conversation's deadline has passed.
    pub fn timed_out(&mut self, conversation: u64) -> Option<Fact> {
        let conversation = self.conversations.remove(&conversation)?;
        Some(self.unknown_outcome(conversation))
    }

    /// The fact for a conversation that will get no reply.
    fn unknown_outcome(&self, conversation: Conversation) -> Fact {
        match conversation {
            Conversation::Publish { publisher, token } => {
                Fact::Published(publisher, token, publish_outcome(PublishResponse::TimedOut, self.faults))
            }
            Conversation::Inspect { index, token, .. } => inspected(index, token, Outcome::Unknown),
            Conversation::Create { index, token, .. } => created(index, token, Outcome::Unknown),
            Conversation::ReadMessage { token } => Fact::MessageRead(token, Outcome::Unknown),
            Conversation::ReadSubject(request) => {
                Fact::SubjectRead(SubjectRead { request, outcome: Outcome::Unknown })
            }
            Conversation::Load { token, reader, .. } => {
                Fact::Loaded(token, reader.interrupt().map_or(Outcome::Unknown, Outcome::Done))
            }
        }
    }
}

fn inspected(index: ConsumerIndex, token: Token, outcome: Outcome<StreamFacts, NoStream>) -> Fact {
    Fact::Consumer(index, ConsumerInput::Inspected { token, outcome })
}

fn created(index: ConsumerIndex, token: Token, outcome: Outcome<Positioned, PositionRefused>) -> Fact {
    Fact::Consumer(index, ConsumerInput::Positioned { token, outcome })
}

/// A request of a sequence, as the simulated server takes it.
fn broker_request(request: requests::Request) -> Request {
    match request {
        requests::Request::StreamInfo(stream) => stream_info(stream),
        requests::Request::ErasedMessages(..) => unreachable!("the client answers this request itself"),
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

/// The acknowledgement for a delivery; `None` if `ack` is no ack subject.
fn acked(ack: &str, kind: AckKind) -> Option<Outgoing> {
    let delivery = AckSubject::parse(ack)?;
    Some(Outgoing::unanswered(BrokerInput::Acked { delivery, kind, reply: None }))
}

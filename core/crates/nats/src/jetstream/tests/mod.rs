//! The test harness: the state machine with a store that can crash, a clock that the tests move, and clients that print
//! what they receive in the same form as the probe scripts for the original server.

mod acks;
mod archives;
mod batches;
mod consumers;
mod copies;
mod direct;
mod faults;
mod features;
mod groups;
mod index;
mod memory;
mod model;
mod operations;
mod publishing;
mod pulls;
mod push;
mod restart;
mod retention;
mod schedules;
mod setting;
mod streams;

use super::api::{
    AckPolicy, ApiError, ConsumerConfig, DeliverPolicy, PullRequest, StreamConfig, StreamState,
};
use super::{
    AckKind, AckSubject, ConsumerAction, Delivery, Input, JetStream, Limits, MessageBy, Output, Publish,
    PullStatus, Request, Response,
};
use bytes::Bytes;
use cloudlysis_machine::cx::Machine;
use cloudlysis_machine::driver::{Checks, Driver};
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::memory::MemoryStore;
use cloudlysis_machine::testkit::is_full_check_due;
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::header_block::HeaderBlock;

pub(super) const MS: u64 = 1_000_000;
pub(super) const S: u64 = 1_000_000_000;

pub(super) const LIMITS: Limits = Limits {
    streams_max: 32,
    replicas_max: 5,
    consumers_per_stream_max: 32,
    messages_per_stream_max: 1_000_000,
    message_ids_per_stream_max: 1_000_000,
    run_messages: 3,
    message_bytes_max: 1 << 20,
    ack_pending_max: 10_000,
    waiting_max: 512,
    request_batch_max: None,
    memory_bytes_max: None,
    storage_bytes_max: None,
    deliveries_per_step_max: 256,
    expiries_per_step_max: 256,
    flush_gap_ms: 100,
};

/// The state machine, its store and its clock.
#[derive(Clone)]
pub(super) struct Harness {
    pub(super) store: MemoryStore,
    pub(super) broker: Driver<JetStream>,
    pub(super) now: Now,
    pub(super) limits: Limits,
    inboxes: u64,
}

fn boot(store: &mut MemoryStore, limits: Limits) -> Driver<JetStream> {
    Driver::recover(limits, store, Checks::EveryTurn, InjectedFaults::NONE).expect("recovers")
}

impl Harness {
    pub(super) fn new() -> Self {
        Self::with(LIMITS)
    }

    pub(super) fn with(limits: Limits) -> Self {
        let mut store = MemoryStore::default();
        let broker = boot(&mut store, limits);
        let now = Now { mono: Mono::ZERO, wall: Wall::from_ms(1_795_231_870_000) };
        Self { store, broker, now, limits, inboxes: 0 }
    }

    /// Runs one turn. Then it checks that a machine that is recovered from the store has the same durable state.
    pub(super) fn try_turn(&mut self, inputs: Vec<Input>) -> Result<Vec<Output>, Halt> {
        let outputs = self.broker.turn(&mut self.store, self.now, inputs)?;

        if is_full_check_due(&self.store, outputs.turn(), true) {
            let recovered = JetStream::recover(self.limits, 0, &self.store).expect("recovers");
            assert!(
                recovered.durable() == self.broker.machine().durable(),
                "INV-DRV-2: a recovered machine differs"
            );
        }
        Ok(outputs.into_outputs())
    }

    pub(super) fn turn(&mut self, inputs: Vec<Input>) -> Vec<Output> {
        self.try_turn(inputs).expect("a turn without fault")
    }

    /// Moves the clock forward, and runs a turn at every deadline of the machine.
    pub(super) fn advance(&mut self, ms: u64) -> Vec<Output> {
        let end = self.now.mono.plus_ms(ms);
        let mut outputs = Vec::new();
        while let Some((at, _)) = self.broker.deadline().filter(|(at, _)| *at <= end) {
            self.move_to(at);
            outputs.extend(self.turn(Vec::new()));
        }
        self.move_to(end);
        outputs
    }

    fn move_to(&mut self, at: Mono) {
        let ns = at.as_ns().saturating_sub(self.now.mono.as_ns());
        self.now.mono = Mono::from_ns(self.now.mono.as_ns() + ns);
        self.now.wall = Wall::from_ms(self.now.wall.as_ms() + ns / MS);
    }

    /// The process stops and starts again. Only committed data is left, and the monotonic clock starts at zero.
    pub(super) fn crash(&mut self) {
        self.broker = boot(&mut self.store, self.limits);
        self.now.mono = Mono::ZERO;
        self.now.wall = Wall::from_ms(self.now.wall.as_ms() + 1);
    }

    pub(super) fn inbox(&mut self) -> String {
        self.inboxes += 1;
        format!("_INBOX.{}", self.inboxes)
    }

    // ------------------------------------------------------------------------------------------- publishing

    pub(super) fn publish_with(&mut self, subject: &str, payload: &str, headers: &[(&str, &str)]) -> String {
        let (inbox, subject) = (self.inbox(), subject.to_owned());
        let publish = Publish {
            subject,
            reply: Some(inbox.clone()),
            headers: headers.iter().copied().collect::<HeaderBlock>(),
            payload: Bytes::copy_from_slice(payload.as_bytes()),
        };
        let outputs = self.turn(vec![Input::Published(publish)]);
        let response = responses(outputs, &inbox).pop();
        if let Some(Response::NotPublished { error, .. }) = &response {
            return refused(error);
        }
        if let Some(Response::NoResponders { subject }) = &response {
            return format!("503 {subject}");
        }
        let Some(Response::Published { stream, seq, duplicate, val }) = response else {
            panic!("{response:?}")
        };
        let val = val.map_or_else(String::new, |val| format!(" counts {val}"));
        format!("{stream} {seq}{}{val}", if duplicate { " duplicate" } else { "" })
    }

    /// Publishes without a reply subject.
    pub(super) fn publish_outputs(&mut self, subject: &str) -> Vec<Output> {
        let headers = HeaderBlock::default();
        let (subject, payload) = (subject.to_owned(), Bytes::from_static(b"x"));
        self.turn(vec![Input::Published(Publish { subject, reply: None, headers, payload })])
    }

    pub(super) fn publish(&mut self, subject: &str) -> String {
        self.publish_with(subject, "x", &[])
    }

    pub(super) fn publish_many(&mut self, subject: &str, count: usize) {
        for _ in 0..count {
            self.publish(subject);
        }
    }

    // ------------------------------------------------------------------------------------------- the API

    pub(super) fn request(&mut self, request: Request) -> Response {
        let inbox = self.inbox();
        let outputs = self.turn(vec![Input::Requested { reply: inbox.clone(), request }]);
        responses(outputs, &inbox).pop().expect("an answer")
    }

    pub(super) fn error(&mut self, request: Request) -> Option<String> {
        let response = self.request(request);
        if let Response::Failed(error) = response { Some(refused(&error)) } else { None }
    }

    /// Creates a stream on `<name>.>`.
    pub(super) fn stream(&mut self, name: &str, change: impl FnOnce(&mut StreamConfig)) -> Option<String> {
        let mut config = StreamConfig::new(name, &[&format!("{}.>", name.to_lowercase())]);
        change(&mut config);
        self.error(Request::StreamCreate { config: Box::new(config), pedantic: false })
    }

    pub(super) fn update(&mut self, name: &str, change: impl FnOnce(&mut StreamConfig)) -> Option<String> {
        let mut config = self.broker.machine().stream(name).expect("a stream").config;
        change(&mut config);
        self.error(Request::StreamUpdate { config: Box::new(config), pedantic: false })
    }

    pub(super) fn state(&self, stream: &str) -> StreamState {
        self.broker.machine().stream(stream).expect("a stream").state
    }

    /// The state in the form `messages/bytes first..last deleted`.
    pub(super) fn show(&self, stream: &str) -> String {
        let StreamState { messages, bytes, first_seq, last_seq, num_deleted, .. } = self.state(stream);
        format!("{messages}/{bytes} {first_seq}..{last_seq} {num_deleted}")
    }

    pub(super) fn purge(
        &mut self,
        stream: &str,
        filter: Option<&str>,
        seq: Option<u64>,
        keep: Option<u64>,
    ) -> String {
        let filter = filter.map(ToOwned::to_owned);
        let response = self.request(Request::StreamPurge { stream: stream.into(), filter, seq, keep });
        if let Response::Failed(error) = &response {
            return refused(error);
        }
        let Response::Purged { messages } = response else { panic!("{response:?}") };
        messages.to_string()
    }

    pub(super) fn delete_message(&mut self, stream: &str, seq: u64) -> Option<String> {
        self.error(Request::MessageDelete { stream: stream.into(), seq })
    }

    /// The sequence of the message that was found, or the error.
    pub(super) fn get(&mut self, stream: &str, by: MessageBy) -> Result<u64, String> {
        let response = self.request(Request::MessageGet { stream: stream.into(), by });
        if let Response::Failed(error) = &response {
            return Err(refused(error));
        }
        let Response::Message(message) = response else { panic!("{response:?}") };
        Ok(message.seq)
    }

    /// Creates or updates a durable consumer, with the defaults of the server.
    pub(super) fn consumer(
        &mut self,
        stream: &str,
        name: &str,
        action: ConsumerAction,
        change: impl FnOnce(&mut ConsumerConfig),
    ) -> Option<String> {
        let mut config = durable(name);
        change(&mut config);
        self.error(Request::ConsumerCreate {
            stream: stream.into(),
            config: Box::new(config),
            action,
            pedantic: false,
        })
    }

    pub(super) fn durable(&mut self, stream: &str, name: &str, change: impl FnOnce(&mut ConsumerConfig)) {
        let error = self.consumer(stream, name, ConsumerAction::Create, change);
        assert_eq!(error, None);
    }

    /// The state in the form `del c/s floor c/s ackp n redel n wait n pend n`: last delivery, ack floor, counts.
    pub(super) fn info(&self, stream: &str, consumer: &str) -> String {
        let Some(info) = self.broker.machine().consumer(stream, consumer) else { return "gone".into() };
        format!(
            "del {}/{} floor {}/{} ackp {} redel {} wait {} pend {}",
            info.delivered.consumer_seq,
            info.delivered.stream_seq,
            info.ack_floor.consumer_seq,
            info.ack_floor.stream_seq,
            info.num_ack_pending,
            info.num_redelivered,
            info.num_waiting,
            info.num_pending
        )
    }

    // ------------------------------------------------------------------------------------------- consuming

    /// Sends a pull request. Returns its inbox and the outputs of this turn.
    pub(super) fn start_pull(
        &mut self,
        stream: &str,
        consumer: &str,
        request: PullRequest,
    ) -> (String, Vec<Output>) {
        let inbox = self.inbox();
        let pulled = Input::Pulled {
            stream: stream.into(),
            consumer: consumer.into(),
            inbox: inbox.clone(),
            request,
            has_interest: true,
        };
        let outputs = self.turn(vec![pulled]);
        (inbox, outputs)
    }

    /// Sends a pull request and collects what arrives within `ms`.
    pub(super) fn pull_outputs(
        &mut self,
        stream: &str,
        consumer: &str,
        request: PullRequest,
        ms: u64,
    ) -> (Vec<String>, Vec<Delivery>) {
        let (inbox, mut outputs) = self.start_pull(stream, consumer, request);
        outputs.extend(self.advance(ms));
        (received(&outputs, &inbox), deliveries(outputs, &inbox))
    }

    pub(super) fn pull(
        &mut self,
        stream: &str,
        consumer: &str,
        request: PullRequest,
        ms: u64,
    ) -> Vec<String> {
        self.pull_outputs(stream, consumer, request, ms).0
    }

    /// Everything that a `no_wait` request receives, as text.
    pub(super) fn fetch(&mut self, stream: &str, consumer: &str, batch: u64) -> Vec<String> {
        self.pull(stream, consumer, no_wait(batch), 0)
    }

    /// The messages that a `no_wait` request receives.
    pub(super) fn take(&mut self, stream: &str, consumer: &str, batch: u64) -> Vec<Delivery> {
        self.pull_outputs(stream, consumer, no_wait(batch), 0).1
    }

    /// Answers a delivery. Returns the confirmation: empty, `503 …`, or `None`.
    pub(super) fn respond(&mut self, delivery: &AckSubject, payload: &str) -> Option<String> {
        let inbox = self.inbox();
        let acked = Input::Acked {
            delivery: delivery.clone(),
            kind: AckKind::parse(payload.as_bytes()),
            reply: Some(inbox.clone()),
        };
        let outputs = self.turn(vec![acked]);
        let response = responses(outputs, &inbox).pop()?;
        if let Response::NoResponders { subject } = &response {
            return Some(format!("503 {subject}"));
        }
        assert_eq!(response, Response::AckProcessed);
        Some(String::new())
    }

    pub(super) fn ack(&mut self, delivery: &Delivery) {
        assert_eq!(self.respond(&delivery.ack, ""), Some(String::new()));
    }
}

pub(super) fn durable(name: &str) -> ConsumerConfig {
    ConsumerConfig {
        durable_name: Some(name.into()),
        ack_policy: AckPolicy::Explicit,
        deliver_policy: DeliverPolicy::All,
        ..ConsumerConfig::default()
    }
}

pub(super) fn no_wait(batch: u64) -> PullRequest {
    PullRequest { batch, no_wait: true, ..PullRequest::default() }
}

pub(super) fn waiting(batch: u64, expires_ns: u64) -> PullRequest {
    PullRequest { batch, expires_ns, ..PullRequest::default() }
}

pub(super) fn refused(error: &ApiError) -> String {
    format!("{} {} {}", error.code, error.err_code, error.description)
}

pub(super) fn responses(outputs: Vec<Output>, inbox: &str) -> Vec<Response> {
    let response = |output| match output {
        Output::Reply { to, response } if to == inbox => Some(response),
        Output::Reply { .. }
        | Output::Deliver(_)
        | Output::Status { .. }
        | Output::Advise { .. }
        | Output::Chunk { .. }
        | Output::SnapshotEnded { .. }
        | Output::Republish { .. } => None,
    };
    outputs.into_iter().filter_map(response).collect()
}

pub(super) fn deliveries(outputs: Vec<Output>, inbox: &str) -> Vec<Delivery> {
    let delivery = |output| match output {
        Output::Deliver(delivery) if delivery.inbox == inbox => Some(*delivery),
        Output::Deliver(_)
        | Output::Reply { .. }
        | Output::Status { .. }
        | Output::Advise { .. }
        | Output::Chunk { .. }
        | Output::SnapshotEnded { .. }
        | Output::Republish { .. } => None,
    };
    outputs.into_iter().filter_map(delivery).collect()
}

/// The advisories among the outputs, without the common prefix of their subjects.
pub(super) fn advisories(outputs: &[Output]) -> Vec<String> {
    let subject = |output: &Output| match output {
        Output::Advise { subject, .. } => subject.strip_prefix("$JS.EVENT.ADVISORY.").map(str::to_owned),
        Output::Deliver(_)
        | Output::Reply { .. }
        | Output::Republish { .. }
        | Output::Chunk { .. }
        | Output::SnapshotEnded { .. }
        | Output::Status { .. } => None,
    };
    outputs.iter().filter_map(subject).collect()
}

/// What a client receives on its inbox: `deliveries.stream_seq.consumer_seq pending` for a message, and the status line
/// with its numbers for a status.
pub(super) fn received(outputs: &[Output], inbox: &str) -> Vec<String> {
    let line = |output: &Output| match output {
        Output::Deliver(delivery) if delivery.inbox == inbox => {
            let AckSubject { deliveries, stream_seq, consumer_seq, pending, .. } = delivery.ack;
            Some(format!("{deliveries}.{stream_seq}.{consumer_seq} {pending}"))
        }
        Output::Status { inbox: to, status } if to == inbox => Some(status_line(status)),
        Output::Deliver(_)
        | Output::Status { .. }
        | Output::Reply { .. }
        | Output::Advise { .. }
        | Output::Chunk { .. }
        | Output::SnapshotEnded { .. }
        | Output::Republish { .. } => None,
    };
    outputs.iter().filter_map(line).collect()
}

fn status_line(status: &PullStatus) -> String {
    let numbers: Vec<String> = status.headers().iter().map(|(_, number)| number.to_owned()).collect();
    let line = format!("{} {} {}", status.code(), status.description(), numbers.join("/"));
    line.trim_end().to_owned()
}

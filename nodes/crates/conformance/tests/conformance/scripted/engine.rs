//! The other side of the comparison: our JetStream engine with a real store, and a clock that moves only when a script
//! waits.

use super::side::{Broker, Received, TIMEOUT, is_about_consumer};
use cloudlysis_core::wire::headers::Headers;
use cloudlysis_core::wire::jetstream::{MessageGet, PullRequest};
use cloudlysis_core::{Checks, Driver, InjectedFaults, Mono, Now, Wall};
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_nats_core::jetstream::{
    AckKind, AckSubject, Delivery, Input, JetStream, Limits, Output, Publish, Request, Response,
};
use serde_json::Value;
use std::time::Duration;
use tempfile::TempDir;

/// The default limits of a real server.
const LIMITS: Limits = Limits {
    streams_max: 1_000,
    replicas_max: 1,
    consumers_per_stream_max: 1_000,
    messages_per_stream_max: 1 << 20,
    message_ids_per_stream_max: 1 << 20,
    run_messages: 3,
    message_bytes_max: 1 << 20,
    ack_pending_max: 1 << 16,
    waiting_max: 512,
    request_batch_max: None,
    memory_bytes_max: None,
    storage_bytes_max: None,
    deliveries_per_step_max: 256,
    expiries_per_step_max: 256,
    flush_gap_ms: 100,
};

pub(crate) struct Engine {
    driver: Driver<JetStream>,
    store: HeedStore,
    now: Now,
    /// The total time of all runs of the engine; a restart does not reset it.
    elapsed: Duration,
    /// Effects that no script has read yet.
    sent: Vec<Output>,
    inboxes: u64,
    _dir: TempDir,
}

fn boot(store: &mut HeedStore) -> Driver<JetStream> {
    Driver::recover(LIMITS, store, Checks::EveryTurn, InjectedFaults::NONE).expect("the engine recovers")
}

impl Engine {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let mut store = HeedStore::open(dir.path(), MapSize::default()).expect("opens");
        let driver = boot(&mut store);
        let now = Now { mono: Mono::ZERO, wall: Wall::from_ms(1_795_231_870_000) };
        let elapsed = Duration::ZERO;
        Self { driver, store, now, elapsed, sent: Vec::new(), inboxes: 0, _dir: dir }
    }

    fn inbox(&mut self) -> String {
        self.inboxes += 1;
        format!("_INBOX.{}", self.inboxes)
    }

    /// Runs one turn, and all turns that are due immediately afterwards.
    fn turn(&mut self, input: Option<Input>) {
        let released = self.driver.turn(&mut self.store, self.now, input).expect("a turn");
        self.sent.extend(released.into_outputs());
        while self.due().is_some_and(|wait| wait.is_zero()) {
            let released = self.driver.turn(&mut self.store, self.now, []).expect("a turn");
            self.sent.extend(released.into_outputs());
        }
    }

    /// The time until the engine needs the next turn.
    fn due(&self) -> Option<Duration> {
        let (at, _) = self.driver.deadline()?;
        Some(Duration::from_nanos(at.as_ns().saturating_sub(self.now.mono.as_ns())))
    }

    fn advance(&mut self, time: Duration) {
        let mut remaining = time;
        while let Some(wait) = self.due().filter(|wait| *wait <= remaining) {
            self.move_by(wait);
            remaining -= wait;
            self.turn(None);
        }
        self.move_by(remaining);
    }

    fn move_by(&mut self, time: Duration) {
        self.elapsed += time;
        let before = self.now.mono.as_ns() / 1_000_000;
        let mono = self.now.mono.as_ns() + u64::try_from(time.as_nanos()).expect("a short time");
        self.now.mono = Mono::from_ns(mono);
        self.now.wall = Wall::from_ms(self.now.wall.as_ms() + mono / 1_000_000 - before);
    }

    fn take<T>(&mut self, matching: impl Fn(&Output) -> Option<T>) -> Option<T> {
        let (at, found) = self
            .sent
            .iter()
            .enumerate()
            .find_map(|(at, effect)| matching(effect).map(|found| (at, found)))?;
        self.sent.remove(at);
        Some(found)
    }

    fn respond(&mut self, inbox: &str) -> Option<Response> {
        self.take(|effect| match effect {
            Output::Reply { to, response } if to == inbox => Some(response.clone()),
            Output::Reply { .. }
            | Output::Deliver(_)
            | Output::Status { .. }
            | Output::Advise { .. }
            | Output::Chunk { .. }
            | Output::SnapshotEnded { .. }
            | Output::Republish { .. } => None,
        })
    }

    fn received(&mut self, inbox: &str) -> Option<Received> {
        self.take(|effect| match effect {
            Output::Deliver(delivery) if delivery.inbox == inbox => {
                let Delivery { ack, subject, headers, payload, .. } = delivery.as_ref();
                Some(Received::Message {
                    ack: ack.clone(),
                    subject: subject.to_string(),
                    headers: pairs(&headers.to_headers()),
                    payload: String::from_utf8_lossy(payload).into_owned(),
                })
            }
            Output::Status { inbox: to, status } if to == inbox => Some(Received::Status {
                code: status.code(),
                description: status.description(),
                headers: pairs(&status.headers()),
                reply: status.reply().map(str::to_owned),
            }),
            Output::Deliver(_)
            | Output::Status { .. }
            | Output::Reply { .. }
            | Output::Advise { .. }
            | Output::Chunk { .. }
            | Output::SnapshotEnded { .. }
            | Output::Republish { .. } => None,
        })
    }

    fn restart_engine(&mut self) {
        self.driver = boot(&mut self.store);
        self.now.mono = Mono::ZERO;
        self.sent.clear();
    }
}

fn pairs(headers: &Headers) -> Vec<(String, String)> {
    headers.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

impl Broker for Engine {
    type Pull = String;

    async fn publish(&mut self, publish: Publish) -> Option<Response> {
        let inbox = self.inbox();
        self.turn(Some(Input::Published(Publish { reply: Some(inbox.clone()), ..publish })));
        self.respond(&inbox)
    }

    async fn listen(&mut self, subject: &str) -> String {
        self.turn(Some(Input::InterestGained { subject: subject.to_owned(), group: None }));
        subject.to_owned()
    }

    async fn unsubscribe(&mut self, listening: String) {
        self.turn(Some(Input::InboxInterestLost { inbox: listening }));
    }

    async fn confirm(&mut self, subject: &str) {
        let mut tokens = subject.strip_prefix("$JS.FC.").expect("a flow control subject").split('.');
        let mut token = || tokens.next().expect("a token").to_owned();
        let (stream, consumer, token) = (token(), token(), token());
        self.turn(Some(Input::FlowControlled { last: None, stream, consumer, token }));
    }

    async fn request(&mut self, request: Request) -> Response {
        let reply = self.inbox();
        self.turn(Some(Input::Requested { reply: reply.clone(), request }));
        self.respond(&reply).expect("an answer")
    }

    async fn read_directly(&mut self, stream: &str, get: MessageGet) -> Vec<Response> {
        let reply = self.inbox();
        let request = Request::DirectGet { stream: stream.to_owned(), get: Box::new(get) };
        self.turn(Some(Input::Requested { reply: reply.clone(), request }));
        std::iter::from_fn(|| self.respond(&reply)).collect()
    }

    async fn pull(&mut self, stream: &str, consumer: &str, request: PullRequest) -> String {
        let inbox = self.inbox();
        let (stream, consumer) = (stream.to_owned(), consumer.to_owned());
        self.turn(Some(Input::Pulled {
            stream,
            consumer,
            inbox: inbox.clone(),
            request,
            has_interest: true,
        }));
        inbox
    }

    async fn next(&mut self, inbox: &mut String, within: Duration) -> Option<Received> {
        let end = self.elapsed + within;
        loop {
            if let Some(received) = self.received(inbox) {
                return Some(received);
            }
            let remaining = end - self.elapsed;
            let wait = self.due().filter(|wait| *wait <= remaining);
            self.advance(wait.unwrap_or(remaining));
            wait?;
        }
    }

    async fn ack(&mut self, delivery: &AckSubject, payload: &str) -> Option<Response> {
        let reply = self.inbox();
        let kind = AckKind::parse(payload.as_bytes());
        self.turn(Some(Input::Acked { delivery: delivery.clone(), kind, reply: Some(reply.clone()) }));
        self.respond(&reply)
    }

    async fn ack_and_pull(&mut self, delivery: &AckSubject, payload: &str) -> String {
        let inbox = self.inbox();
        let kind = AckKind::parse(payload.as_bytes());
        self.turn(Some(Input::Acked { delivery: delivery.clone(), kind, reply: Some(inbox.clone()) }));
        inbox
    }

    async fn advisory(&mut self, within: Duration) -> Option<(String, Value)> {
        let end = self.elapsed + within;
        loop {
            let advisory = self.take(|effect| match effect {
                Output::Advise { subject, body } if is_about_consumer(subject) => {
                    Some((subject.clone(), serde_json::to_value(body).expect("JSON")))
                }
                Output::Advise { .. }
                | Output::Deliver(_)
                | Output::Chunk { .. }
                | Output::SnapshotEnded { .. }
                | Output::Republish { .. }
                | Output::Status { .. }
                | Output::Reply { .. } => None,
            });
            if advisory.is_some() {
                return advisory;
            }
            let remaining = end - self.elapsed;
            let wait = self.due().filter(|wait| *wait <= remaining);
            self.advance(wait.unwrap_or(remaining));
            wait?;
        }
    }

    fn wall(&self) -> Wall {
        self.now.wall
    }

    async fn sleep(&mut self, time: Duration) {
        self.advance(time);
    }

    fn elapsed(&self) -> Duration {
        self.elapsed
    }

    async fn restart(&mut self) {
        // Waits until the state of all consumers is written, as a real server does before it stops.
        self.advance(TIMEOUT / 50);
        self.turn(Some(Input::Stopping));
        self.restart_engine();
    }

    async fn crash(&mut self) {
        self.restart_engine();
    }
}

//! More methods for scripts: push consumers, advisories, pausing, resetting, unpinning, and acks that are pull requests too.

use super::script::{Script, Waiting};
use super::side::{Broker, Received, TIMEOUT, advisory_text, comparable_time};
use cloudlysis_core::Wall;
use cloudlysis_core::wire::jetstream::{AckPolicy, ConsumerConfig, PullRequest};
use cloudlysis_nats_core::jetstream::{AckSubject, ConsumerAction, Request, Response};
use std::time::Duration;

/// A subscription to a subject.
pub(crate) struct Listening<B: Broker> {
    subscription: B::Pull,
    subject: String,
}

impl<B: Broker> Script<B> {
    /// Creates or changes an ephemeral consumer, and returns its name.
    pub(crate) async fn ephemeral(
        &mut self,
        stream: &str,
        change: impl FnOnce(&mut ConsumerConfig),
    ) -> Option<String> {
        let mut config = ConsumerConfig::default();
        change(&mut config);
        let what = format!("create ephemeral {:?} of {stream}", config.name);
        let action = ConsumerAction::CreateOrUpdate;
        let request = Request::ConsumerCreate {
            stream: stream.to_owned(),
            config: Box::new(config),
            action,
            pedantic: false,
        };
        let response = self.ask(what, request).await;
        if let Response::Consumer(info) = response { Some(info.name) } else { None }
    }

    /// Creates a durable consumer in pedantic mode: the server refuses a configuration instead of correcting it.
    pub(crate) async fn pedantic_consumer(
        &mut self,
        stream: &str,
        name: &str,
        change: impl FnOnce(&mut ConsumerConfig),
    ) {
        let mut config = ConsumerConfig {
            durable_name: Some(name.to_owned()),
            ack_policy: AckPolicy::Explicit,
            ..ConsumerConfig::default()
        };
        change(&mut config);
        let request = Request::ConsumerCreate {
            stream: stream.to_owned(),
            config: Box::new(config),
            action: ConsumerAction::CreateOrUpdate,
            pedantic: true,
        };
        self.ask(format!("pedantically create {stream}/{name}"), request).await;
    }

    /// Describes a consumer with a generated name, which differs between the brokers.
    pub(crate) async fn info_of_generated(&mut self, stream: &str, consumer: &str) {
        let (stream_name, consumer) = (stream.to_owned(), consumer.to_owned());
        self.query(
            format!("state of a consumer of {stream}"),
            Request::ConsumerInfo { stream: stream_name, consumer },
        )
        .await;
    }

    pub(crate) async fn listen(&mut self, subject: &str) -> Listening<B> {
        let subscription = self.broker.listen(subject).await;
        Listening { subscription, subject: subject.to_owned() }
    }

    pub(crate) async fn unsubscribe(&mut self, listening: Listening<B>) {
        self.broker.unsubscribe(listening.subscription).await;
    }

    /// Waits for this number of messages or statuses, without heartbeats, and returns the deliveries.
    pub(crate) async fn receive(&mut self, listening: &mut Listening<B>, count: usize) -> Vec<AckSubject> {
        let all = self.receive_all(listening, count).await;
        let deliveries = all.into_iter().filter_map(|received| match received {
            Received::Message { ack, .. } => Some(ack),
            Received::Status { .. } => None,
        });
        deliveries.collect()
    }

    /// Waits for this number of messages or statuses, without heartbeats.
    pub(crate) async fn receive_all(&mut self, listening: &mut Listening<B>, count: usize) -> Vec<Received> {
        let mut all = Vec::new();
        while all.len() < count {
            match self.broker.next(&mut listening.subscription, TIMEOUT).await {
                Some(received) if received.is_heartbeat() => {}
                Some(received) => all.push(received),
                None => break,
            }
        }
        let mut lines: Vec<String> = all.iter().map(Received::text).collect();
        if all.len() < count {
            lines.push("nothing more".into());
        }
        self.note(format!("{count} on {}", listening.subject), lines.join("\n"));
        all
    }

    /// Waits for this number of messages and records only their sequences.
    pub(crate) async fn receive_sequences(&mut self, listening: &mut Listening<B>, count: usize) {
        let mut seqs = Vec::new();
        while seqs.len() < count
            && let Some(received) = self.broker.next(&mut listening.subscription, TIMEOUT).await
        {
            if let Received::Message { ack, .. } = received {
                seqs.push(ack.stream_seq);
            }
        }
        self.note(format!("{count} sequences on {}", listening.subject), format!("{seqs:?}"));
    }

    /// Waits for one message or status, which must be a heartbeat.
    pub(crate) async fn receive_heartbeat(&mut self, listening: &mut Listening<B>) {
        let received = self.broker.next(&mut listening.subscription, TIMEOUT).await;
        self.note(
            format!("heartbeat on {}", listening.subject),
            received.map_or("none".into(), |received| received.text()),
        );
    }

    pub(crate) async fn silence_on(&mut self, listening: &mut Listening<B>, ms: u64) {
        let received = self.broker.next(&mut listening.subscription, Duration::from_millis(ms)).await;
        self.note(
            format!("{ms} ms of silence on {}", listening.subject),
            received.map_or("silence".to_owned(), |received| received.text()),
        );
    }

    /// Waits for this number of advisories about consumers, in any order, and records it if there are more.
    pub(crate) async fn advisories(&mut self, count: usize) {
        let mut advisories = Vec::new();
        let extra_wait = Duration::from_millis(100);
        while let Some((subject, body)) =
            self.broker.advisory(if advisories.len() < count { TIMEOUT } else { extra_wait }).await
        {
            advisories.push(advisory_text(&subject, body));
        }
        advisories.sort_unstable();
        self.note(format!("{count} advisories"), advisories.join("\n"));
    }

    /// Pauses a consumer until a time, or resumes it.
    pub(crate) async fn pause(&mut self, stream: &str, consumer: &str, pause_until: Option<&str>) {
        let what = format!("pause {stream}/{consumer} until {:?}", pause_until.map(comparable_time));
        let (stream, consumer) = (stream.to_owned(), consumer.to_owned());
        let pause_until = pause_until.map(str::to_owned);
        self.ask(what, Request::ConsumerPause { stream, consumer, pause_until }).await;
    }

    /// The time in `ms` milliseconds.
    pub(crate) fn time_in(&self, ms: u64) -> String {
        Wall::from_ms(self.broker.wall().as_ms() + ms).rfc3339()
    }

    pub(crate) async fn reset(&mut self, stream: &str, consumer: &str, seq: Option<u64>) {
        let what = format!("reset {stream}/{consumer} to {seq:?}");
        let (stream, consumer) = (stream.to_owned(), consumer.to_owned());
        self.ask(what, Request::ConsumerReset { stream, consumer, seq }).await;
    }

    pub(crate) async fn unpin(&mut self, stream: &str, consumer: &str, group: &str) {
        let what = format!("unpin {group} of {stream}/{consumer}");
        let (stream, consumer, group) = (stream.to_owned(), consumer.to_owned(), group.to_owned());
        self.ask(what, Request::ConsumerUnpin { stream, consumer, group }).await;
    }

    /// Acknowledges a delivery with an ack that is also a pull request.
    pub(crate) async fn ack_next(
        &mut self,
        delivery: &AckSubject,
        payload: &str,
        request: PullRequest,
    ) -> Waiting<B> {
        let AckSubject { stream, consumer, stream_seq, .. } = delivery;
        let what = format!("{payload:?} for {stream}/{consumer} {stream_seq}");
        let pull = self.broker.ack_and_pull(delivery, payload).await;
        Waiting::new(pull, request, what)
    }

    pub(crate) async fn confirm(&mut self, subject: &str) {
        self.broker.confirm(subject).await;
    }
}

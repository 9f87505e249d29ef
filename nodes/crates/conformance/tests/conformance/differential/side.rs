//! Runs the operations of a script on one of the two servers, and collects the messages that arrive.

use super::mask;
use super::operation::Operation;
use crate::client::{Client, Message};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// The subscriptions on each server. The deliver subjects are listed one by one, because the real server does not start an
/// ephemeral push consumer if only a wildcard subscription matches.
const SUBSCRIPTIONS: [&str; 7] =
    ["_INBOX.r.>", "push.1", "push.2", "push.kv", "$JS.EVENT.ADVISORY.*.*.>", "$JS.EVENT.METRIC.>", "seen.>"];

/// The streams that scripts use.
pub(super) const STREAMS: [&str; 4] = ["A", "B", "C", "KV_K"];

/// The time limit for the messages that the other server has already sent.
const PATIENCE: Duration = Duration::from_secs(2);
/// Longer than the expiry of pull requests whose end is awaited.
const PULL_PATIENCE: Duration = Duration::from_millis(1500);

/// The messages after an operation, as lines of text: by subject, in order of arrival.
pub(super) type Outcome = BTreeMap<String, Vec<String>>;

/// A connection to one of the servers, and the received values that later operations use.
#[derive(Debug)]
pub(super) struct Side {
    client: Client,
    ephemerals: Vec<String>,
    /// The ack subjects of deliveries.
    deliveries: Vec<String>,
    last_seq: u64,
}

impl Side {
    /// Connects, and deletes the streams of earlier scripts.
    pub(super) async fn connect(port: u16) -> Self {
        let mut client = Client::connect(port).await;
        client.subscribe("_INBOX.clean").await;
        for stream in STREAMS {
            client.publish(&format!("$JS.API.STREAM.DELETE.{stream}"), Some("_INBOX.clean"), &[], b"").await;
        }
        let cleaned =
            client.read_until(PATIENCE * 5, |client| client.messages().len() == STREAMS.len()).await;
        assert!(cleaned, "cannot delete the streams of the last script");
        for subject in SUBSCRIPTIONS {
            client.subscribe(subject).await;
        }
        client.flush().await;
        client.take();
        Self { client, ephemerals: Vec::new(), deliveries: Vec::new(), last_seq: 0 }
    }

    /// Runs an operation, and waits for all messages that it causes.
    pub(super) async fn run(&mut self, number: usize, operation: &Operation) -> Vec<Message> {
        self.send(number, operation).await;
        if let Operation::Pull { ends: true, .. } = operation {
            let inbox = inbox(number);
            let has_ended = |client: &Client| {
                client.messages().iter().any(|message| message.subject == inbox && is_end(message))
            };
            self.client.read_until(PULL_PATIENCE, has_ended).await;
        }
        // Messages that an operation causes can arrive after the first PONG, but not after the second one.
        self.client.flush().await;
        self.client.flush().await;
        self.take_messages()
    }

    /// Runs an operation, and waits for `count` messages: the number that the other server sent.
    pub(super) async fn run_and_receive(
        &mut self,
        number: usize,
        operation: &Operation,
        count: usize,
    ) -> Vec<Message> {
        self.send(number, operation).await;
        self.client.read_until(PATIENCE, |client| client.messages().len() >= count).await;
        self.client.flush().await;
        self.take_messages()
    }

    /// Returns the messages that arrive within `duration`.
    pub(super) async fn receive_for(&mut self, duration: Duration) -> Vec<Message> {
        self.client.read_until(duration, |_| false).await;
        self.take_messages()
    }

    async fn send(&mut self, number: usize, operation: &Operation) {
        let reply = inbox(number);
        match operation {
            Operation::Request { subject, headers, payload } => {
                let (subject, payload) = (self.resolve(subject), self.resolve(payload));
                let headers: Vec<String> = headers.iter().map(|line| self.resolve(line)).collect();
                self.client.publish(&subject, Some(&reply), &headers, payload.as_bytes()).await;
            }
            Operation::Publish { subject, headers, payload } => {
                let subject = self.resolve(subject);
                let headers: Vec<String> = headers.iter().map(|line| self.resolve(line)).collect();
                self.client.publish(&subject, None, &headers, payload.as_bytes()).await;
            }
            Operation::Pull { stream, consumer, body, .. } => {
                let subject = self.resolve(&format!("$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}"));
                self.client.publish(&subject, Some(&reply), &[], body.as_bytes()).await;
            }
            Operation::Ack { nth, kind, confirmed } => {
                let Some(at) = nth.checked_rem(self.deliveries.len()) else { return };
                let reply = confirmed.then_some(&*reply);
                let subject = self.deliveries[at].clone();
                self.client.publish(&subject, reply, &[], kind.as_bytes()).await;
            }
        }
    }

    fn resolve(&self, text: &str) -> String {
        let mut text = text.replace("{last}", &self.last_seq.to_string());
        for (at, name) in self.ephemerals.iter().enumerate() {
            text = text.replace(&format!("{{eph{at}}}"), name);
        }
        text
    }

    fn take_messages(&mut self) -> Vec<Message> {
        let (mut messages, errors) = self.client.take();
        messages.extend(errors.into_iter().map(|error| Message {
            subject: "error".into(),
            reply: None,
            headers: String::new(),
            payload: error.into_bytes(),
        }));
        let before = self.deliveries.len();
        for message in &messages {
            self.remember(message);
        }
        let ephemerals = &self.ephemerals;
        let placeholder = |reply: &String| {
            let name = consumer(reply).unwrap_or_default().to_owned();
            (ephemerals.iter().position(|ephemeral| *ephemeral == name), name)
        };
        // Random names have no common order on both servers, so consumers are sorted by creation.
        self.deliveries[before..].sort_by_key(|reply| match placeholder(reply) {
            (Some(at), _) => (Some(at), String::new()),
            (None, name) => (None, name),
        });
        messages
    }

    /// Stores the values that later operations use.
    fn remember(&mut self, message: &Message) {
        if let Some(reply) = message.reply.as_ref().filter(|reply| reply.starts_with("$JS.ACK.")) {
            self.deliveries.push(reply.clone());
        }
        let Ok(Value::Object(response)) = serde_json::from_slice(&message.payload) else { return };
        if let (Some(seq), true) =
            (response.get("seq").and_then(Value::as_u64), response.contains_key("stream"))
        {
            self.last_seq = seq;
        }
        if response
            .get("type")
            .is_some_and(|name| *name == "io.nats.jetstream.api.v1.consumer_create_response")
            && let Some(config) = response.get("config").and_then(Value::as_object)
            && config.get("durable_name").is_none()
            && let Some(name) = response.get("name").and_then(Value::as_str)
            && name.len() > 4
            && !self.ephemerals.iter().any(|ephemeral| ephemeral == name)
        {
            self.ephemerals.push(name.to_owned());
        }
    }

    /// Converts messages to lines that can be compared.
    pub(super) fn outcome(&self, messages: &[Message]) -> Outcome {
        let mut outcome = Outcome::new();
        for message in messages {
            let (mut subject, mut line) = (message.subject.clone(), mask::line(message));
            for (at, name) in self.ephemerals.iter().enumerate() {
                let placeholder = format!("{{eph{at}}}");
                subject = subject.replace(name, &placeholder);
                line = line.replace(name, &placeholder);
            }
            outcome.entry(subject).or_default().push(mask::sort_consumers(line));
        }
        // The order of deliveries from different consumers is not defined.
        for lines in outcome.values_mut() {
            lines.sort_by(|one, other| consumer(one).cmp(&consumer(other)));
        }
        outcome
    }
}

/// The name of the consumer in an ack subject.
fn consumer(line: &str) -> Option<&str> {
    line.strip_prefix("$JS.ACK.")?.split('.').nth(1)
}

/// The reply subject of an operation.
pub(super) fn inbox(number: usize) -> String {
    format!("_INBOX.r.{number}")
}

/// Whether the message ends a pull request: a status other than a heartbeat.
fn is_end(message: &Message) -> bool {
    message.headers.strip_prefix("NATS/1.0 ").is_some_and(|status| !status.starts_with("100"))
}

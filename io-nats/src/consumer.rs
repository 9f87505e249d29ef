//! The adapter of one checkpointed consumer to a real NATS server: inspect, create, pull, acknowledge.
//!
//! ```text
//! Position ─► subscribe <inbox>.* ─► replace the durable consumer (cloudlysis_core::consumer::requests)
//! Fetch    ─► CONSUMER.MSG.NEXT with reply subject <inbox>.<pull> ─► deliveries, heartbeats, statuses ─► reports
//! ```
//!
//! We do not use the pull loop of the client library. Every pull request has an expiry and a heartbeat, and one wildcard
//! subscription for each generation keeps the order of arrival across pulls. A status names its pull by the subject on
//! which it arrives. A delivery keeps the subject on which it was published, and names no pull.

mod acks;

use crate::client::{
    ApiResponse, JetStreamClient, MessageSelector, REQUEST_TIMEOUT, StoredMessage, core_headers,
};
use crate::erasure::{self, aggregates::is_replica_away};
use crate::task;
use acks::Acks;
use async_nats::StatusCode;
use bytes::Bytes;
use cloudlysis_core::consumer::requests::{Creation, Inspect, Inspection, Next, Reply, Request};
use cloudlysis_core::consumer::{
    Delivery, Input, MessageFingerprint, NoStream, Output, PositionRefused, PullEnd, StreamFacts,
};
use cloudlysis_core::wire::headers::NATS_MSG_ID;
use cloudlysis_core::wire::jetstream::{ConsumerConfig, ConsumerInfo, err_code};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{Outcome, Token};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{interval, sleep, timeout};

/// While a server is away, the first attempts to create a consumer wait only so long.
const QUICK_TIMEOUTS: [Duration; 3] =
    [Duration::from_millis(700), Duration::from_millis(1_400), Duration::from_millis(2_800)];
/// A busy cluster can need this long to create a consumer. It is below the timeout of the consumer's machine.
const CREATE_WITHIN: Duration = Duration::from_secs(25);
const REPEAT_AFTER: Duration = Duration::from_millis(300);

/// What an adapter reports to its consumer.
#[derive(Debug)]
pub enum Report {
    /// A message.
    Delivered(Delivery),
    /// Anything else.
    Input(Input),
}

/// Receives the reports. It waits while the partition is busy.
pub trait ReportSink: Clone + Send + Sync + 'static {
    /// Returns `false` if the partition has ended.
    fn report(&self, report: Report) -> impl Future<Output = bool> + Send;
}

/// The adapter of one consumer.
#[derive(Debug)]
pub struct ConsumerAdapter<S> {
    broker: JetStreamClient,
    sink: S,
    runtime: Handle,
    subscriptions: BTreeMap<Token, Subscription>,
    acks: Arc<Acks>,
}

#[derive(Debug)]
struct Subscription {
    pull_subject: String,
    inbox: String,
    task: JoinHandle<()>,
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl<S: ReportSink> ConsumerAdapter<S> {
    /// An adapter whose work runs on `runtime` and whose reports go to `sink`.
    pub fn new(broker: JetStreamClient, sink: S, runtime: Handle) -> Self {
        let acks = Acks::new(broker.clone(), runtime.clone());
        Self { broker, sink, runtime, subscriptions: BTreeMap::new(), acks }
    }

    /// Performs an output. Its result is reported.
    pub fn perform(&mut self, output: Output) {
        // Nothing overtakes an acknowledgement. An inspection would count its message as open.
        if !matches!(output, Output::Ack { .. }) {
            self.acks.flush();
        }

        match output {
            Output::Inspect { token, stream, consumer, look_at, tenants, losses, may_repeat } => {
                let broker = self.broker.clone();
                let sink = self.sink.clone();
                task::spawn_on(&self.runtime, async move {
                    let wanted = Inspect {
                        consumer: Some(consumer),
                        tenants,
                        look_at,
                        losses,
                        losses_if_missing: true,
                    };
                    let outcome = if may_repeat && broker.is_cluster() {
                        inspect_by(stream, wanted, |request| send_repeatedly(&broker, request)).await
                    } else {
                        inspect(&broker, stream, wanted).await
                    };
                    sink.report(Report::Input(Input::Inspected { token, outcome })).await;
                });
            }

            Output::Position { token, stream, consumer } => self.position(token, stream, *consumer),
            Output::Remove { stream, consumer } => {
                let broker = self.broker.clone();
                task::spawn_on(&self.runtime, async move {
                    let endpoint = broker.names().consumer_endpoint("DELETE", stream, consumer.as_str());
                    let _: ApiResponse<Value> = broker.api(&endpoint, &Value::Null).await;
                });
            }

            Output::Fetch { generation, pull, request } => self.fetch(generation, pull, &request),
            Output::Ack { ack } => self.acks.add(ack),
            Output::Term { ack, reason } => {
                let reason: String = reason.chars().filter(|c| !c.is_control()).take(200).collect();
                self.acks.send(ack, Bytes::from(format!("+TERM {reason}")));
            }
        }
    }

    /// Sends a pull request, unless its generation was replaced. The reply subject names the pull: see [`pull_of`].
    fn fetch(&self, generation: Token, pull: Token, request: &impl Serialize) {
        let Some(subscription) = self.subscriptions.get(&generation) else { return };
        let subject = subscription.pull_subject.clone();
        let reply = format!("{}.{}-{}", subscription.inbox, pull.incarnation, pull.seq);
        let body = serde_json::to_vec(request).expect("a pull request serialises");

        let broker = self.broker.clone();
        task::spawn_on(
            &self.runtime,
            async move { broker.send_with_reply(subject, reply, body.into()).await },
        );
    }

    /// Starts the generation `token`: subscribes to a new inbox, replaces the durable consumer, and reports what arrives.
    fn position(&mut self, token: Token, stream: PlatformStream, config: ConsumerConfig) {
        // Messages for earlier generations are ignored from now on.
        self.subscriptions.clear();
        self.acks.configure(&config);

        let broker = self.broker.clone();
        let sink = self.sink.clone();
        let inbox = broker.connection().client().new_inbox();
        let consumer = config.durable_name.as_deref().unwrap_or_default();
        let pull_subject =
            broker.names().api(&broker.names().consumer_endpoint("MSG.NEXT", stream, consumer));
        let subject = format!("{inbox}.*");

        let task = task::spawn_on(&self.runtime, async move {
            let report = |outcome| Report::Input(Input::Positioned { token, outcome });
            let Ok(mut subscription) = broker.connection().client().subscribe(subject).await else {
                sink.report(report(Outcome::Unknown)).await;
                return;
            };

            let outcome = create(&broker, stream, config).await;
            let created = matches!(outcome, Outcome::Done(_));
            let is_partition_running = sink.report(report(outcome)).await;
            if !is_partition_running || !created {
                return;
            }

            while let Some(message) = subscription.next().await {
                if let Some(report) = read(token, message)
                    && !sink.report(report).await
                {
                    return;
                }
            }
        });

        self.subscriptions.insert(token, Subscription { pull_subject, inbox, task });
    }
}

/// Reads what is known of a stream.
pub async fn inspect(
    client: &JetStreamClient,
    stream: PlatformStream,
    inspect: Inspect,
) -> Outcome<StreamFacts, NoStream> {
    inspect_by(stream, inspect, |request| send(client, request)).await
}

async fn inspect_by<F: Future<Output = Reply>>(
    stream: PlatformStream,
    inspect: Inspect,
    send: impl Fn(Request) -> F,
) -> Outcome<StreamFacts, NoStream> {
    let (mut inspection, mut request) = Inspection::begin(stream, inspect);
    loop {
        match inspection.on_reply(send(request).await) {
            Next::Send(next) => request = next,
            Next::Done(outcome) => return outcome,
        }
    }
}

/// Sends a request that only reads, and repeats it while a cluster has no leader for it.
async fn send_repeatedly(client: &JetStreamClient, request: Request) -> Reply {
    // This one consists of many requests, so it can be slow although there is a leader.
    if matches!(request, Request::ErasedMessages(..)) {
        return send(client, request).await;
    }
    first_reply_of_leader(REPEAT_AFTER, REQUEST_TIMEOUT, || send(client, request.clone())).await
}

/// Calls `send` at an interval, for at most `within`. Earlier requests stay open, so a slow reply counts too.
async fn first_reply_of_leader<F: Future<Output = Reply>>(
    every: Duration,
    within: Duration,
    send: impl Fn() -> F,
) -> Reply {
    let mut ticks = interval(every);
    let mut open = FuturesUnordered::new();

    let first = async {
        loop {
            let reply = tokio::select! {
                _ = ticks.tick() => {
                    open.push(send());
                    continue;
                }
                Some(reply) = open.next() => reply,
            };

            let is_leaderless =
                matches!(&reply, Reply::Error(error) if error.err_code == err_code::NOT_AVAILABLE);
            if !is_leaderless && reply != Reply::NoReply {
                return reply;
            }
        }
    };
    timeout(within, first).await.unwrap_or(Reply::NoReply)
}

/// Replaces the durable consumer.
///
/// A cluster picks the first leader of a consumer at random, also a server that has just failed. Then it responds only after an
/// election of 4 to 9 seconds, and a new attempt is faster. But each attempt begins with a deletion, and adds to the queue of a
/// cluster that is only busy. So an attempt is given up early only while a server is away.
async fn create(
    client: &JetStreamClient,
    stream: PlatformStream,
    config: ConsumerConfig,
) -> Outcome<u64, PositionRefused> {
    let consumer = config.durable_name.clone();
    let mut quick_timeouts = QUICK_TIMEOUTS.into_iter();
    let begin = || Creation::begin(stream, Box::new(config.clone()));

    let (mut creation, mut request) = begin();
    let outcome = loop {
        let reply = if matches!(request, Request::CreateConsumer(..)) && client.is_cluster() {
            create_on_cluster(client, &request, quick_timeouts.next()).await
        } else if matches!(request, Request::DeleteConsumer(..)) && client.is_cluster() {
            Some(delete_on_cluster(client, request).await)
        } else {
            Some(send(client, request).await)
        };

        match reply.map(|reply| creation.on_reply(reply)) {
            None => (creation, request) = begin(),
            Some(Next::Send(next)) => request = next,
            Some(Next::Done(outcome)) => break outcome,
        }
    };

    match &outcome {
        Outcome::Done(_) => {}
        Outcome::Refused(refused) => {
            tracing::warn!(%stream, consumer, "the consumer cannot be created: {}", refused.detail);
        }
        Outcome::Unknown => {
            tracing::warn!(%stream, consumer, "the broker has not created the consumer in time; will retry")
        }
    }
    outcome
}

/// Sends the request that creates a consumer, and repeats it in case it is lost. `None` if a server is away after `quick_timeout`.
async fn create_on_cluster(
    client: &JetStreamClient,
    request: &Request,
    quick_timeout: Option<Duration>,
) -> Option<Reply> {
    let has_bad_leader = async {
        let Some(quick_timeout) = quick_timeout else { return false };
        sleep(quick_timeout).await;
        is_replica_away(client).await.unwrap_or(false)
    };

    tokio::select! {
        reply = first_reply_of_leader(REQUEST_TIMEOUT, CREATE_WITHIN, || send(client, request.clone())) => Some(reply),
        true = has_bad_leader => None,
    }
}

/// A cluster deletes a consumer without a leader, but does not respond. A second request finds that it is gone. On a cluster that is
/// only busy, that request could delete the next consumer.
async fn delete_on_cluster(client: &JetStreamClient, request: Request) -> Reply {
    let again = async {
        sleep(REPEAT_AFTER).await;
        if is_replica_away(client).await.ok()? { Some(send(client, request.clone()).await) } else { None }
    };

    tokio::select! {
        reply = send(client, request.clone()) => reply,
        Some(reply) = again => reply,
    }
}

/// Sends one request of a sequence and reads its reply.
async fn send(client: &JetStreamClient, request: Request) -> Reply {
    fn reply<T>(response: ApiResponse<T>, read: impl FnOnce(T) -> Reply) -> Reply {
        match response {
            ApiResponse::Ok(response) => read(response),
            ApiResponse::Error(error) => Reply::Error(error),
            ApiResponse::NoResponse => Reply::NoReply,
        }
    }

    #[derive(Deserialize)]
    struct Page {
        total: usize,
        #[serde(default)]
        consumers: Option<Vec<String>>,
    }
    #[derive(Serialize)]
    struct Create<'s> {
        stream_name: &'s str,
        config: Box<ConsumerConfig>,
        action: &'static str,
    }

    let none = &Value::Null;
    let names = client.names();
    let consumer_info = |info: ConsumerInfo| {
        Reply::ConsumerInfo(Box::new(ConsumerInfo {
            name: names.without_consumer_prefix(&info.name),
            ..info
        }))
    };

    match request {
        Request::StreamInfo(stream) => {
            let response = client.api(&format!("STREAM.INFO.{}", names.stream(stream)), none).await;
            reply(response, |info| Reply::StreamInfo(Box::new(info)))
        }
        Request::ErasedMessages(stream, incarnation) => {
            erasure::losses(client, stream, &incarnation).await.map_or(Reply::NoReply, Reply::ErasedMessages)
        }
        Request::ConsumerInfo(stream, consumer) => {
            let response = client.api(&names.consumer_endpoint("INFO", stream, &consumer), none).await;
            reply(response, consumer_info)
        }
        Request::ConsumerNames(stream, offset) => {
            let endpoint = format!("CONSUMER.NAMES.{}", names.stream(stream));
            let response = client.api(&endpoint, &json!({ "offset": offset })).await;
            reply(response, |Page { total, consumers }| Reply::ConsumerNames {
                names: consumers.iter().flatten().map(|name| names.without_consumer_prefix(name)).collect(),
                total,
            })
        }
        Request::Message(stream, seq) => {
            let response = client.message(names.stream(stream), MessageSelector::At(seq)).await;
            reply(response, |message| Reply::Message(message.map(subject_and_fingerprint)))
        }
        Request::DeleteConsumer(stream, consumer) => {
            let response = client.api(&names.consumer_endpoint("DELETE", stream, &consumer), none).await;
            reply(response, |_: Value| Reply::Deleted)
        }
        Request::CreateConsumer(stream, mut config) => {
            let consumer = config.durable_name.take().unwrap_or_default();
            config.name = Some(names.consumer(&consumer));
            config.durable_name.clone_from(&config.name);

            let body = Create { stream_name: names.stream(stream), config, action: "create" };
            let endpoint = names.consumer_endpoint("CREATE", stream, &consumer);
            let within = if client.is_cluster() { CREATE_WITHIN } else { REQUEST_TIMEOUT };
            reply(client.api_within(&endpoint, &body, within).await, consumer_info)
        }
    }
}

fn subject_and_fingerprint(message: StoredMessage) -> (String, MessageFingerprint) {
    let StoredMessage { subject, payload, stored_at_ns, headers, .. } = message;
    let fingerprint =
        MessageFingerprint::of(&subject, &payload, stored_at_ns).identified(headers.get(NATS_MSG_ID));
    (subject, fingerprint)
}

/// Reads what arrived on the inbox of a generation. `None` if it is neither a valid status nor a valid delivery.
fn read(generation: Token, message: async_nats::Message) -> Option<Report> {
    if let Some(status) = message.status {
        let description = message.description.as_deref().unwrap_or_default();
        if status == StatusCode::IDLE_HEARTBEAT {
            let headers = core_headers(message.headers.as_ref());
            let last_consumer_seq = headers.get("Nats-Last-Consumer")?.parse().ok()?;
            return Some(Report::Input(Input::Heartbeat { generation, last_consumer_seq }));
        }
        let pull = pull_of(&message.subject)?;
        let end = PullEnd::of_status(status.as_u16(), description);
        return Some(Report::Input(Input::PullEnded { generation, pull, end }));
    }

    let ack = message.reply?.as_str().to_owned();
    let AckTokens { stream_seq, consumer_seq, stored_at_ns, pending } = parse_ack(&ack)?;
    Some(Report::Delivered(Delivery {
        generation,
        // The inbox only routes: a delivery keeps the subject it was published on.
        subject: message.subject.as_str().to_owned(),
        headers: core_headers(message.headers.as_ref()),
        payload: message.payload,
        stream_seq,
        stored_at_ns,
        consumer_seq,
        pending,
        ack,
    }))
}

/// The pull that a status belongs to, from the subject `<inbox>.<incarnation>-<seq>`.
fn pull_of(subject: &str) -> Option<Token> {
    let (incarnation, seq) = subject.rsplit('.').next()?.split_once('-')?;
    Some(Token { incarnation: incarnation.parse().ok()?, seq: seq.parse().ok()? })
}

/// The stream sequence and the consumer sequence in the reply subject of a delivery.
pub(crate) fn sequences(ack: &str) -> Option<(u64, u64)> {
    parse_ack(ack).map(|tokens| (tokens.stream_seq, tokens.consumer_seq))
}

struct AckTokens {
    stream_seq: u64,
    consumer_seq: u64,
    stored_at_ns: u64,
    pending: u64,
}

/// Reads `$JS.ACK.<stream>.<consumer>.<delivered>.<stream seq>.<consumer seq>.<time>.<pending>`; the longer form has
/// domain and account before the stream, and a token after the last.
fn parse_ack(ack: &str) -> Option<AckTokens> {
    let mut tokens = ack.strip_prefix("$JS.ACK.")?.split('.');
    let before_stream_seq = match ack.bytes().filter(|byte| *byte == b'.').count() + 1 {
        9 => 3,
        11.. => 5,
        _ => return None,
    };

    let stream_seq = tokens.nth(before_stream_seq)?.parse().ok()?;
    let mut number = || tokens.next()?.parse().ok();
    Some(AckTokens { stream_seq, consumer_seq: number()?, stored_at_ns: number()?, pending: number()? })
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::wire::jetstream::ApiError;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn a_request_is_repeated_until_a_leader_replies() {
        // Returns the reply and its time. Requests from before the election get the refusal.
        let after_election = async |election_ms: u64, refusal: Reply, latency_ms: u64| {
            let began = Instant::now();
            let reply = first_reply_of_leader(REPEAT_AFTER, REQUEST_TIMEOUT, || async {
                let has_leader = began.elapsed() >= Duration::from_millis(election_ms);
                sleep(Duration::from_millis(latency_ms)).await;
                if has_leader { Reply::Deleted } else { refusal.clone() }
            });
            (reply.await, began.elapsed().as_millis())
        };
        let error = |err_code| Reply::Error(ApiError { code: 503, err_code, description: String::new() });

        assert_eq!(after_election(1_000, error(err_code::NOT_AVAILABLE), 1).await, (Reply::Deleted, 1_201));
        assert_eq!(after_election(1_000, Reply::NoReply, 2_000).await, (Reply::Deleted, 3_200));
        assert_eq!(after_election(9_000, Reply::NoReply, 1).await, (Reply::NoReply, 5_000));

        let missing = error(err_code::STREAM_NOT_FOUND);
        assert_eq!(after_election(1_000, missing.clone(), 1).await, (missing, 1));
    }

    #[test]
    fn ack_subjects_of_both_forms_are_read() {
        let tokens = parse_ack("$JS.ACK.S.c.2.14.7.1795231876352476890.3").expect("nine tokens");
        assert_eq!((tokens.stream_seq, tokens.consumer_seq, tokens.pending), (14, 7, 3));
        assert_eq!(tokens.stored_at_ns, 1_795_231_876_352_476_890);
        let tokens =
            parse_ack("$JS.ACK.hub.ACCHASH.S.c.2.14.7.1795231876352476890.3.rand").expect("longer form");
        assert_eq!((tokens.stream_seq, tokens.consumer_seq, tokens.pending), (14, 7, 3));
        assert!(parse_ack("$JS.ACK.S.c.x").is_none());
        assert!(parse_ack("other").is_none());
    }

    #[test]
    fn the_last_token_of_a_reply_subject_identifies_the_pull() {
        assert_eq!(pull_of("_INBOX.abc.7-42"), Some(Token { incarnation: 7, seq: 42 }));
        assert_eq!(pull_of("_INBOX.abc"), None);
    }
}

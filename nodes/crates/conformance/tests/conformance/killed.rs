//! Kills our server with SIGKILL under load many times, and restarts it on the same files.
//!
//! ```text
//!  publish, pull, ack ─► SIGKILL ─► restart on the same files ─► … ─► every acknowledged publish is stored once
//! ```
//!
//! The server flushes acks a moment later, as the original does. After a kill, the last acks may be lost, and their messages
//! are delivered again. No message is lost: at the end of the test, every message is acked.
//!
//! A killed process loses no publish that it acknowledged, with any sync policy, because the kernel has the written data.
//! Every second run syncs always, which leaves preallocated space at the end of the log for the next run. This test does not
//! cover power loss: the tests of the log store do, with truncated files.

use crate::servers;
use async_nats::jetstream::consumer::pull::Config as PullConfig;
use async_nats::jetstream::consumer::{AckPolicy, Consumer};
use async_nats::jetstream::stream::{Config as StreamConfig, Stream};
use async_nats::jetstream::{self, Context};
use cloudlysis_testkit::{PATIENCE, env_number, note};
use futures_util::stream::StreamExt as _;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

const IN_FLIGHT: usize = 64;
/// The longest time between a start and the kill.
const RUN_MAX_MS: u64 = 400;

/// What the server confirmed to clients, in all runs.
#[derive(Debug, Default)]
struct Ledger {
    /// The payloads of acknowledged publishes, by sequence.
    published: BTreeMap<u64, String>,
    /// Messages whose ack was confirmed.
    acked: BTreeSet<u64>,
    /// Messages that were delivered again after a confirmed ack, because the ack was not flushed yet.
    redelivered: Vec<u64>,
    sent: u64,
}

#[tokio::test]
async fn a_killed_broker_keeps_all_acknowledged_messages() {
    let dir = tempfile::tempdir().expect("a directory");
    let kills = env_number("CONFORMANCE_KILLS", 8);
    let ledger = kill_repeatedly(dir.path(), kills).await;

    let published = ledger.published.len();
    let acked = ledger.acked.len();
    let redelivered = ledger.redelivered.len();
    note(&format!(
        "{kills} kills, {published} publishes and {acked} acks confirmed, {redelivered} messages redelivered"
    ));
    assert!(published > 0 && acked > 0, "no publish or no ack was confirmed");
    // The server flushes acks after 100 ms, as the original does, so a kill loses only a few.
    assert!(redelivered < acked / 4, "too many acks were lost");
}

/// Kills and restarts the server under load, then checks that no message is lost.
async fn kill_repeatedly(dir: &Path, kills: u64) -> Ledger {
    let mut ledger = Ledger::default();
    let mut server = servers::ours(dir).await;
    for run in 0..kills {
        let context = context(server.port()).await;
        let (stream, consumer) = create_consumer(&context).await;

        // The time counts from the first complete round, so that a slow machine also has something to lose.
        publish_and_ack(&context, &consumer, &mut ledger).await;

        let duration = Duration::from_millis(RUN_MAX_MS / 4 + run * 37 % (RUN_MAX_MS * 3 / 4));
        let deadline = tokio::time::Instant::now() + duration;
        let mut workload = Box::pin(async {
            loop {
                publish_and_ack(&context, &consumer, &mut ledger).await;
            }
        });
        tokio::time::timeout_at(deadline, &mut workload).await.ok();
        drop(workload);
        drop(stream);

        let sync = if run % 2 == 0 { "always" } else { "120s" };
        server.kill();
        server.configure(&format!("jetstream {{ sync_interval: \"{sync}\" }}"));
        server.restart().await;
    }

    let (stream, consumer) = create_consumer(&context(server.port()).await).await;
    check_published(&stream, &ledger).await;
    drain(&stream, &consumer, &mut ledger).await;
    ledger
}

async fn context(port: u16) -> Context {
    let client = async_nats::ConnectOptions::new().retry_on_initial_connect();
    let client = client.connect(format!("127.0.0.1:{port}")).await.expect("the broker accepts connections");
    jetstream::new(client)
}

async fn create_consumer(context: &Context) -> (Stream, Consumer<PullConfig>) {
    let stream = StreamConfig { name: "LOAD".into(), subjects: vec!["load.>".into()], ..Default::default() };
    let stream = context.get_or_create_stream(stream).await.expect("a stream");
    let consumer = PullConfig {
        durable_name: Some("reader".into()),
        ack_policy: AckPolicy::Explicit,
        // The next run redelivers messages that were not acked.
        ack_wait: Duration::from_secs(1),
        ..Default::default()
    };
    let consumer = stream.get_or_create_consumer("reader", consumer).await.expect("a consumer");
    (stream, consumer)
}

/// Publishes a group of messages, then pulls and acks half as many.
async fn publish_and_ack(context: &Context, consumer: &Consumer<PullConfig>, ledger: &mut Ledger) {
    let first = ledger.sent;
    ledger.sent += IN_FLIGHT as u64;
    let publishes = (first..ledger.sent).map(|number| async move {
        let payload = format!("message {number}");
        let ack = context.publish(format!("load.{}", number % 7), payload.clone().into()).await;
        Some((ack.ok()?.await.ok()?.sequence, payload))
    });
    let mut publishes = futures_util::stream::iter(publishes).buffer_unordered(IN_FLIGHT);
    while let Some(acknowledged) = publishes.next().await {
        ledger.published.extend(acknowledged);
    }
    pull_and_ack(consumer, IN_FLIGHT / 2, ledger).await;
}

/// Pulls messages, and waits for the confirmation of each ack. Returns the number of messages.
async fn pull_and_ack(consumer: &Consumer<PullConfig>, max_messages: usize, ledger: &mut Ledger) -> usize {
    let Ok(mut messages) = consumer.fetch().max_messages(max_messages).messages().await else { return 0 };
    let mut count = 0;
    while let Some(Ok(message)) = messages.next().await {
        count += 1;
        let seq = message.info().expect("a delivery has an ack subject").stream_sequence;
        if ledger.acked.contains(&seq) {
            ledger.redelivered.push(seq);
        }
        if message.double_ack().await.is_ok() {
            ledger.acked.insert(seq);
        }
    }
    count
}

/// Every acknowledged publish is stored at the sequence from its ack.
async fn check_published(stream: &Stream, ledger: &Ledger) {
    for (seq, payload) in &ledger.published {
        let message = stream.get_raw_message(*seq).await;
        let message = message
            .unwrap_or_else(|error| panic!("acknowledged message {seq}, {payload:?}, is lost: {error}"));
        assert_eq!(message.payload, payload.as_bytes(), "message {seq}");
    }
}

/// Pulls and acks the remaining messages, until every stored message is acked.
async fn drain(stream: &Stream, consumer: &Consumer<PullConfig>, ledger: &mut Ledger) {
    let last = stream.get_info().await.expect("the stream's state").state.last_sequence;
    let started = tokio::time::Instant::now();
    while (ledger.acked.len() as u64) < last {
        // Messages that a killed run did not ack are delivered again after `ack_wait`.
        if pull_and_ack(consumer, 500, ledger).await > 0 {
            continue;
        }
        let missing = || (1..=last).filter(|seq| !ledger.acked.contains(seq)).take(10).collect::<Vec<_>>();
        // The confirmation of an ack can be lost. Then the state of the consumer is right, and the ledger is not.
        let info = consumer.get_info().await.expect("the consumer's state");
        if info.num_pending == 0 && info.num_ack_pending == 0 {
            assert_eq!(info.ack_floor.stream_sequence, last);
            return;
        }
        assert!(started.elapsed() < PATIENCE, "never delivered: {:?}", missing());
    }
}

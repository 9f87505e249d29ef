//! The operations that are measured. They use the public client `async-nats`.

use crate::error::BenchError;
use crate::jetstream;
use async_nats::{Client, HeaderMap};
use bytes::Bytes;
use cloudlysis_io_nats::task;
use futures_util::{StreamExt, TryStreamExt};
use serde_json::json;
use std::time::{Duration, Instant};

/// The size of each message, in bytes.
pub(super) const PAYLOAD_BYTES: usize = 256;
const STREAM: &str = "BENCH";
/// The number of subjects in the stream, except for the memory row.
pub(super) const SUBJECTS: usize = 64;

fn failed(what: &'static str) -> impl FnOnce(async_nats::Error) -> BenchError {
    move |error| BenchError::Client { what, error: error.to_string() }
}

macro_rules! attempt {
    ($what:literal, $future:expr) => {
        $future.await.map_err(|error| failed($what)(error.into()))?
    };
}

pub(super) async fn connect(url: &str) -> Result<Client, BenchError> {
    Ok(attempt!("connecting", async_nats::connect(url)))
}

/// Creates an empty stream.
pub(super) async fn stream(client: &Client) -> Result<(), BenchError> {
    // An error means that there is no such stream yet.
    jetstream::call(client, &format!("STREAM.DELETE.{STREAM}"), None).await.ok();

    let config = json!({ "name": STREAM, "subjects": ["bench.>"] });
    let created = jetstream::call(client, &format!("STREAM.CREATE.{STREAM}"), Some(config)).await;
    created.map_err(failed("creating a stream"))
}

fn payload() -> Bytes {
    Bytes::from(vec![b'x'; PAYLOAD_BYTES])
}

/// Publishes messages until `time` or `messages_max` is reached, with at most `in_flight` outstanding acknowledgements.
/// Returns messages per second.
pub(super) async fn publish(
    client: &Client,
    in_flight: usize,
    time: Duration,
    messages_max: usize,
    subjects: usize,
) -> Result<f64, BenchError> {
    let payload = payload();
    let message = |nth| (format!("bench.{}", nth % subjects), HeaderMap::new(), payload.clone());

    let started = Instant::now();
    let messages = (0..messages_max).take_while(|_| started.elapsed() < time).map(message);
    let acknowledged = jetstream::publish(client, in_flight, messages).await.map_err(failed("publishing"))?;
    Ok(per_second(acknowledged, started.elapsed()))
}

#[expect(clippy::cast_precision_loss, reason = "the result is only printed")]
fn per_second(count: usize, took: Duration) -> f64 {
    count as f64 / took.as_secs_f64()
}

/// Consumes messages from the stream, and acknowledges each of them. Returns messages per second.
pub(super) async fn consume(client: &Client, messages: usize) -> Result<f64, BenchError> {
    let took = jetstream::pull_and_ack(client, STREAM, messages as u64, 500).await;
    Ok(per_second(messages, took.map_err(failed("consuming"))?))
}

/// Sends requests that another connection answers, with at most `in_flight` at a time. Returns replies per second.
pub(super) async fn request(url: &str, in_flight: usize, time: Duration) -> Result<f64, BenchError> {
    let client = connect(url).await?;
    let responder = connect(url).await?;
    let mut requests = attempt!("subscribing", responder.subscribe("bench-service"));
    attempt!("flushing", responder.flush());
    let service = task::spawn(async move {
        while let Some(request) = requests.next().await {
            if let Some(reply) = request.reply {
                responder.publish(reply, request.payload).await.ok();
            }
        }
    });

    let payload = payload();
    let started = Instant::now();
    let replies = futures_util::stream::repeat(())
        .take_while(|()| std::future::ready(started.elapsed() < time))
        .map(|()| client.request("bench-service", payload.clone()))
        .buffer_unordered(in_flight);
    let replies: Result<Vec<_>, _> = replies.try_collect().await;
    let count = replies.map_err(|error| failed("a request")(error.into()))?.len();

    let rate = per_second(count, started.elapsed());
    service.abort();
    Ok(rate)
}

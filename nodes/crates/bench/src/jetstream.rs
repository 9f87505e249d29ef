//! A client for JetStream that does nothing but the protocol, so that a benchmark measures the server.
//!
//! Limit: the server must respond within [`RESPONSE_WITHIN`].

use async_nats::{Client, Error, HeaderMap, Message, Subscriber};
use bytes::Bytes;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::time::timeout;

const RESPONSE_WITHIN: Duration = Duration::from_secs(30);

/// Sends a request to the JetStream API.
pub(crate) async fn call(client: &Client, endpoint: &str, body: Option<Value>) -> Result<(), Error> {
    let body = body.map(|body| body.to_string()).unwrap_or_default();
    check(&client.request(format!("$JS.API.{endpoint}"), body.into()).await?)
}

/// Fails if a response of the API or an acknowledgement is an error.
fn check(response: &Message) -> Result<(), Error> {
    #[derive(Deserialize)]
    struct Failure {
        error: Option<Value>,
    }

    if let Some(status) = response.status {
        return Err(format!("status {status}").into());
    }
    let Failure { error } = serde_json::from_slice(&response.payload)?;
    error.map_or(Ok(()), |error| Err(error.to_string().into()))
}

async fn next(inbox: &mut Subscriber) -> Result<Message, Error> {
    Ok(timeout(RESPONSE_WITHIN, inbox.next()).await?.ok_or("the connection has ended")?)
}

/// Publishes messages in order, with at most `in_flight_max` outstanding acknowledgements. Returns their number, when all are
/// acknowledged.
pub(crate) async fn publish(
    client: &Client,
    in_flight_max: usize,
    messages: impl Iterator<Item = (String, HeaderMap, Bytes)>,
) -> Result<usize, Error> {
    let inbox = client.new_inbox();
    let mut acks = client.subscribe(inbox.clone()).await?;

    let mut sent = 0;
    for (subject, headers, payload) in messages {
        if sent >= in_flight_max {
            check(&next(&mut acks).await?)?;
        }
        client.publish_with_reply_and_headers(subject, inbox.clone(), headers, payload).await?;
        sent += 1;
    }

    for _ in 0..sent.min(in_flight_max) {
        check(&next(&mut acks).await?)?;
    }
    Ok(sent)
}

/// Pulls this number of messages with two open requests, and acknowledges each one. Returns how long that took.
pub(crate) async fn pull_and_ack(
    client: &Client,
    stream: &str,
    messages: u64,
    batch: u64,
) -> Result<Duration, Error> {
    let endpoint = |verb: &str| format!("CONSUMER.{verb}.{stream}.bare");
    let config = json!({ "durable_name": "bare", "ack_policy": "explicit", "max_ack_pending": 4 * batch });
    call(client, &endpoint("CREATE"), Some(json!({ "stream_name": stream, "config": config }))).await?;

    let inbox = client.new_inbox();
    let mut deliveries = client.subscribe(inbox.clone()).await?;
    let subject = format!("$JS.API.{}", endpoint("MSG.NEXT"));
    let request = json!({ "batch": batch, "expires": 30_000_000_000_u64 }).to_string();
    let pull = || client.publish_with_reply(subject.clone(), inbox.clone(), request.clone().into());

    // The loop makes the second request at once, and another one after each batch.
    let started = Instant::now();
    pull().await?;
    for received in 0..messages {
        if received.is_multiple_of(batch) {
            pull().await?;
        }
        let ack = next(&mut deliveries).await?.reply;
        client.publish(ack.ok_or("the broker has ended the pull")?, "+ACK".into()).await?;
    }
    client.flush().await?;
    let took = started.elapsed();

    call(client, &endpoint("DELETE"), None).await?;
    Ok(took)
}

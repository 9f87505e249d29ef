//! Finds another installation that stores our messages too, because a leaf link joins the two NATS servers.
//!
//! The probe is a message that expects a stream which does not exist. Every stream that receives it refuses it, so nothing
//! is stored. Two refusals from streams with our name are two installations.
//!
//! Limits: it finds only links that are up, and that carry the subjects of the default tenant from here to there. A link that comes
//! up later is found after some seconds, and the messages of that time are stored twice.

use crate::client::JetStreamClient;
use crate::streams::StreamsError;
use async_nats::HeaderMap;
use bytes::Bytes;
use cloudlysis_core::wire::headers::NATS_EXPECTED_STREAM;
use cloudlysis_core::wire::jetstream::err_code;
use cloudlysis_core::wire::stream::PlatformStream;
use futures_util::StreamExt;
use futures_util::future::join_all;
use serde_json::Value;
use std::time::Duration;
use tokio::time::timeout;

/// How long the first response may take.
const RESPOND_WITHIN: Duration = Duration::from_secs(2);
/// How long a starting node waits for a second response. Every start takes so much longer.
const WAIT_AT_START: Duration = Duration::from_millis(250);

/// The pause between the probes of a running node.
const PAUSE: Duration = Duration::from_secs(3);
/// Without a response, the pause grows up to this. The NATS user may lack the permission, and the server logs each attempt.
const PAUSE_MAX: Duration = Duration::from_secs(300);
/// A running node stops after so many probes in a row have found a second stream. An election must not stop it.
const CONFIRMATIONS: u32 = 3;

/// How many streams with one name receive our messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Receivers {
    /// No stream has answered. The NATS user may lack the permission for the probe.
    Unknown,
    One,
    Several,
}

/// Checks the streams to which a starting node publishes. A probe without a response does not stop the node.
///
/// # Errors
/// [`StreamsError::Joined`] if another installation receives the messages too.
pub async fn check(broker: &JetStreamClient, streams: &[PlatformStream]) -> Result<(), StreamsError> {
    let mut probes = Vec::new();
    for stream in streams {
        probes.push(probe(broker, *stream, WAIT_AT_START));
    }

    let found = join_all(probes).await;
    match found.iter().position(|receivers| *receivers == Receivers::Several) {
        Some(at) => Err(StreamsError::Joined(broker.stream(streams[at]).to_owned())),
        None => Ok(()),
    }
}

/// Probes a stream until another installation receives its messages too.
pub async fn wait_until_joined(broker: &JetStreamClient, stream: PlatformStream) -> StreamsError {
    let mut pause = PAUSE;
    let mut has_responded = false;
    let mut confirmations = 0;

    while confirmations < CONFIRMATIONS {
        tokio::time::sleep(pause).await;
        let receivers = probe(broker, stream, RESPOND_WITHIN).await;

        has_responded |= receivers != Receivers::Unknown;
        pause = if has_responded { PAUSE } else { PAUSE_MAX.min(2 * pause) };
        confirmations = if receivers == Receivers::Several { confirmations + 1 } else { 0 };
    }
    StreamsError::Joined(broker.stream(stream).to_owned())
}

/// Probes the subjects of a stream. `wait` is how much later than the first response a second one may come.
pub async fn probe(broker: &JetStreamClient, stream: PlatformStream, wait: Duration) -> Receivers {
    match probe_once(broker, stream, wait).await {
        // While the leader of a stream changes, two servers can answer for it.
        Receivers::Several => probe_once(broker, stream, wait).await,
        receivers @ (Receivers::Unknown | Receivers::One) => receivers,
    }
}

/// The subject of the probe, such as `tenant._.aggregate.link_probe`. No message of the platform has it.
#[must_use]
pub fn subject(stream: PlatformStream) -> String {
    stream.subjects()[0].replace('*', "_").replace('>', "link_probe")
}

async fn probe_once(broker: &JetStreamClient, stream: PlatformStream, wait: Duration) -> Receivers {
    if !broker.connection().is_connected() {
        return Receivers::Unknown;
    }

    let client = broker.connection().client();
    let inbox = client.new_inbox();
    let Ok(mut responses) = client.subscribe(inbox.clone()).await else { return Receivers::Unknown };

    let mut headers = HeaderMap::new();
    headers.append(NATS_EXPECTED_STREAM, "NO_SUCH_STREAM");
    if client.publish_with_reply_and_headers(subject(stream), inbox, headers, Bytes::new()).await.is_err() {
        return Receivers::Unknown;
    }

    if timeout(RESPOND_WITHIN, next_refusal(&mut responses, broker.stream(stream))).await != Ok(true) {
        return Receivers::Unknown;
    }
    if timeout(wait, next_refusal(&mut responses, broker.stream(stream))).await == Ok(true) {
        Receivers::Several
    } else {
        Receivers::One
    }
}

/// Waits for a refusal from a stream with this name; `false` if the connection is closed. Other answers are skipped: a
/// stream with another name, such as an archive, is no installation.
async fn next_refusal(responses: &mut async_nats::Subscriber, stream: &str) -> bool {
    while let Some(message) = responses.next().await {
        let response: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
        if response["stream"] == stream && response["error"]["err_code"] == err_code::STREAM_NOT_MATCH {
            return true;
        }
    }
    false
}

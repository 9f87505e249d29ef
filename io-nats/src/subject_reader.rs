//! Reads the messages of one subject in order, through a temporary consumer.
//!
//! The consumer acknowledges nothing and is stored in memory. The messages that it returns are in order and without gaps.
//! They may not be all messages: the replica that serves the consumer may be behind the leader.

use crate::client::{ApiResponse, JetStreamClient, StoredMessage, core_headers};
use crate::consumer::sequences;
use cloudlysis_core::wire::stream::PlatformStream;
use futures_util::StreamExt;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::Duration;

/// How long the reader waits for the next message.
const QUIET_MAX: Duration = Duration::from_secs(5);
/// How long the server keeps the consumer of a reader that died, in nanoseconds.
const INACTIVE_NS: u64 = 30_000_000_000;
/// The most bytes that one request returns: more than the largest message.
const BYTES_MAX: u64 = 8 * 1024 * 1024;
/// No further request follows after this number of bytes.
const ALL_BYTES_MAX: u64 = 8 * BYTES_MAX;

#[derive(Debug)]
pub struct SubjectReader {
    broker: JetStreamClient,
    stream: String,
    consumer: String,
}

impl SubjectReader {
    /// Starts reading `subject` at a sequence; `None` if the server does not create the consumer.
    pub async fn open(
        broker: &JetStreamClient,
        stream: PlatformStream,
        subject: &str,
        from_seq: u64,
    ) -> Option<Self> {
        #[derive(Deserialize)]
        struct Created {
            name: String,
        }

        let config = json!({
            "deliver_policy": "by_start_sequence",
            "opt_start_seq": from_seq,
            "filter_subject": subject,
            "ack_policy": "none",
            "mem_storage": true,
            "num_replicas": 1,
            "inactive_threshold": INACTIVE_NS,
        });
        let stream = broker.stream(stream).to_owned();
        let body = json!({ "stream_name": stream, "config": config });
        match broker.api::<Created>(&format!("CONSUMER.CREATE.{stream}"), &body).await {
            ApiResponse::Ok(Created { name }) => {
                Some(Self { broker: broker.clone(), stream, consumer: name })
            }
            ApiResponse::Error(_) | ApiResponse::NoResponse => None,
        }
    }

    /// Returns at most `messages_max` messages in order: fewer at the end, or if the server stops answering.
    pub async fn read(self, messages_max: usize) -> Vec<StoredMessage> {
        let messages = self.pull(messages_max).await;
        let endpoint = format!("CONSUMER.DELETE.{}.{}", self.stream, self.consumer);
        let _: ApiResponse<Value> = self.broker.api(&endpoint, &Value::Null).await;
        messages
    }

    /// Pulls up to `messages_max` messages. After any failure it returns those that it has so far.
    async fn pull(&self, messages_max: usize) -> Vec<StoredMessage> {
        let client = self.broker.connection().client();
        let inbox = client.new_inbox();
        let mut messages = Vec::new();
        let Ok(mut arriving) = client.subscribe(inbox.clone()).await else { return messages };

        let mut bytes = 0;
        while messages.len() < messages_max && bytes < ALL_BYTES_MAX {
            let before = messages.len();
            let batch = messages_max - before;
            let pull = json!({ "batch": batch, "max_bytes": BYTES_MAX, "no_wait": true }).to_string();
            let subject =
                self.broker.names().api(&format!("CONSUMER.MSG.NEXT.{}.{}", self.stream, self.consumer));
            self.broker.send_with_reply(subject, inbox.clone(), pull.into()).await;

            while messages.len() < messages_max {
                let Ok(Some(message)) = tokio::time::timeout(QUIET_MAX, arriving.next()).await else {
                    return messages;
                };
                // A status message ends the request: everything available was sent.
                let (None, Some(ack)) = (message.status, &message.reply) else { break };
                let Some((seq, delivered)) = sequences(ack) else { return messages };
                // Messages that were sent while the connection was lost are missing, so later ones must not be used.
                if delivered != messages.len() as u64 + 1 {
                    return messages;
                }
                let headers = core_headers(message.headers.as_ref());
                bytes += message.payload.len() as u64;
                let subject = message.subject.to_string();
                messages.push(StoredMessage {
                    subject,
                    seq,
                    headers,
                    payload: message.payload,
                    stored_at_ns: None,
                });
            }

            // A request that returns nothing has reached the end of the subject.
            if messages.len() == before {
                break;
            }
        }
        messages
    }
}

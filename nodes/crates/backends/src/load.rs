//! Reads the events of an aggregate from the stream of events.
//!
//! ```text
//! request the next message from the stream's leader ─ none ─► complete
//!        │ after a few messages          ▲
//!        ▼                               │ at its end, or after a timeout
//! a consumer for this subject only ──────┘
//! ```
//!
//! Usually only a few messages are new, and one request for each is fast. For many messages that would be far too slow, so
//! a consumer reads it. But only the leader knows whether there are more messages, because the replica that serves a
//! consumer can be behind.
//!
//! A server may read its whole stream to create a consumer. So there are only [`CONSUMERS_MAX`] at a time, and a slow load
//! returns what it has before the machine gives it up. Otherwise many long loads at once would be repeated for ever.

use cloudlysis_core::Outcome;
use cloudlysis_core::aggregate::{StoredEvents, Tail, TailReader};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use cloudlysis_io_nats::subject_reader::SubjectReader;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

const STREAM: PlatformStream = PlatformStream::AggregateEvents;
const CONSUMERS_MAX: usize = 2;
const CONSUMER_TIME_MAX: Duration = Duration::from_millis(1_500);
/// No request begins after this time. With the timeout of the last one, it is less than the machine waits.
const TIME_MAX: Duration = Duration::from_millis(2_500);

static CONSUMERS: Semaphore = Semaphore::const_new(CONSUMERS_MAX);

/// Reads the messages of a subject from a sequence on, at most `messages_max`. `Unknown` if the broker returns none in time.
pub(crate) async fn tail(
    broker: &JetStreamClient,
    subject: &str,
    from_seq: u64,
    messages_max: usize,
) -> Outcome<Tail, std::convert::Infallible> {
    let deadline = Instant::now() + TIME_MAX;
    let mut reader = TailReader::new(from_seq, messages_max);

    while Instant::now() < deadline {
        // After a few single requests, a consumer reads the next `batch` messages. If it cannot, the requests go on.
        if let Some(batch) = reader.consumer_batch() {
            for message in
                read_by_consumer(broker, subject, reader.next_seq(), batch).await.unwrap_or_default()
            {
                if let Some(tail) = reader.on_message(Some(events_of(message))) {
                    return Outcome::Done(tail);
                }
            }
        }

        let next = match reader.next_seq() {
            TailReader::LAST => MessageSelector::LastOn(subject),
            seq => MessageSelector::NextOn(subject, seq),
        };
        let ApiResponse::Ok(message) = broker.message(broker.stream(STREAM), next).await else { break };
        let events = message.map(events_of);
        if let Some(tail) = reader.on_message(events) {
            return Outcome::Done(tail);
        }
    }
    reader.interrupt().map_or(Outcome::Unknown, Outcome::Done)
}

fn events_of(StoredMessage { seq, headers, payload, .. }: StoredMessage) -> StoredEvents {
    StoredEvents { seq, headers, payload }
}

async fn read_by_consumer(
    broker: &JetStreamClient,
    subject: &str,
    from_seq: u64,
    messages_max: usize,
) -> Option<Vec<StoredMessage>> {
    let _permit = CONSUMERS.try_acquire().ok()?;
    let read = async {
        Some(SubjectReader::open(broker, STREAM, subject, from_seq).await?.read(messages_max).await)
    };
    timeout(CONSUMER_TIME_MAX, read).await.ok()?
}

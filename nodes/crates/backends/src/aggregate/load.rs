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

use cloudlysis_core::Outcome;
use cloudlysis_core::aggregate::{StoredEvents, Tail, TailReader};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiAnswer, JetStreamClient, MessageSelector};
use cloudlysis_io_nats::subject_reader::SubjectReader;

/// Reads the messages of a subject from a sequence on, at most `messages_max`. `Unknown` if the broker does not answer.
pub(crate) async fn tail(
    broker: &JetStreamClient,
    subject: &str,
    from_seq: u64,
    messages_max: usize,
) -> Outcome<Tail, std::convert::Infallible> {
    let stream = PlatformStream::AggregateEvents;
    let mut reader = TailReader::new(from_seq, messages_max);
    loop {
        // After a few single requests, a consumer reads the next `batch` messages. If it cannot be opened, requests go on.
        if let Some(batch) = reader.consumer_batch()
            && let Some(subject_reader) =
                SubjectReader::open(broker, stream, subject, reader.next_seq()).await
        {
            for message in subject_reader.read(batch).await {
                if let Some(tail) = reader.on_message(Some(message)) {
                    return Outcome::Done(tail);
                }
            }
        }

        let next = MessageSelector::NextOn(subject, reader.next_seq());
        let ApiAnswer::Ok(message) = broker.message(stream.name(), next).await else {
            return Outcome::Unknown;
        };
        let events = message.map(|message| StoredEvents {
            seq: message.seq,
            headers: message.headers,
            payload: message.payload,
        });
        if let Some(tail) = reader.on_message(events) {
            return Outcome::Done(tail);
        }
    }
}

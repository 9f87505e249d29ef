//! Reads single events for a runner: those with which instances have started, and the earlier ones of an aggregate.

use cloudlysis_core::batch::{EventsRead, ReadEvents};
use cloudlysis_core::runner::{Input, ReadSubject, SubjectRead};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::{CollectTree, Outcome};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use futures_util::future::join_all;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;

/// Reads the messages for a batch. One that the broker does not return is left out, so the batch requests it again.
pub(super) async fn read(broker: JetStreamClient, ReadEvents { batch, sequences }: ReadEvents) -> Input {
    let reads = sequences.into_iter().map(|stream_seq| read_one(&broker, stream_seq));
    let events = join_all(reads).await.into_iter().flatten().collect_tree();
    Input::EventsRead(Box::new(EventsRead { batch, events }))
}

/// Reads the next message of a subject. Without a response of the broker, the runner repeats its request.
pub(super) async fn read_subject(broker: JetStreamClient, request: ReadSubject) -> Input {
    let next = MessageSelector::NextOn(&request.subject, request.from_seq);
    let outcome = match broker.message(broker.stream(EVENTS), next).await {
        ApiResponse::Ok(stored) => Outcome::Done(stored.map(|stored| (stored.seq, stored.payload.to_vec()))),
        ApiResponse::Error(_) | ApiResponse::NoResponse => Outcome::Unknown,
    };
    Input::SubjectRead(Box::new(SubjectRead { request, outcome }))
}

async fn read_one(broker: &JetStreamClient, stream_seq: u64) -> Option<(u64, Result<EventMessage, String>)> {
    match broker.message(broker.stream(EVENTS), MessageSelector::At(stream_seq)).await {
        ApiResponse::Ok(stored) => Some((stream_seq, decode(stream_seq, stored))),
        ApiResponse::Error(_) | ApiResponse::NoResponse => None,
    }
}

/// The first event of an instance, or why the instance cannot be restarted with it.
pub(crate) fn decode(stream_seq: u64, stored: Option<StoredMessage>) -> Result<EventMessage, String> {
    let event = format!("the first event of the instance, message {stream_seq} of {}", EVENTS.name());
    let stored = stored.ok_or_else(|| format!("{event}, does not exist any more"))?;

    // The error of the parser can quote the message.
    let position = format!("{}:{stream_seq}", EVENTS.name());
    EventMessage::decode(&stored.subject, &stored.headers, &stored.payload, &position)
        .map_err(|_| format!("{event}, cannot be read: `event show {stream_seq}` says why"))
}

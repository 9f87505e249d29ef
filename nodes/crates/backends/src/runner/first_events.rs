//! Reads the events with which saga instances have started, for their restart.

use cloudlysis_core::CollectTree;
use cloudlysis_core::batch::{EventsRead, ReadEvents};
use cloudlysis_core::runner::Input;
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use futures_util::future::join_all;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;

/// Reads the messages for a batch. One that the broker does not return is left out, so the batch requests it again.
pub(super) async fn read(broker: JetStreamClient, ReadEvents { batch, sequences }: ReadEvents) -> Input {
    let reads = sequences.into_iter().map(|stream_seq| read_one(&broker, stream_seq));
    let events = join_all(reads).await.into_iter().flatten().collect_tree();
    Input::EventsRead(Box::new(EventsRead { batch, events }))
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

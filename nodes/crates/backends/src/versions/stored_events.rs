//! Reads the stream of events for a plan: all new messages for the index of forms, and the histories of some aggregates.
//!
//! Limits: the first [`HISTORY_MAX`] messages of an aggregate. Beside those of the examples, up to [`SAMPLES_MAX`] aggregates that
//! are spread over the stream, as far as they can be read in [`SAMPLES_WITHIN`]. All histories have at most about
//! [`HISTORIES_BYTES_MAX`], because a plan keeps them in memory.

use super::gate::version_in;
use crate::load;
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::plan::{History, StoredEvent};
use cloudlysis_core::wire::envelope::EventMessage;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::jetstream::{StreamInfo, err_code};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Filter;
use cloudlysis_core::{CollectTree, Outcome};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use cloudlysis_io_nats::subject_reader::SubjectReader;
use futures_util::future::join_all;
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use thiserror::Error;
use tokio::time::Instant;

pub const HISTORY_MAX: usize = 1_000;
pub const SAMPLES_MAX: u64 = 1_000;
pub const SAMPLES_WITHIN: Duration = Duration::from_secs(2);
pub const HISTORIES_BYTES_MAX: usize = 64 << 20;
/// The examples that are not read in this time count as unchecked.
const EXAMPLES_WITHIN: Duration = Duration::from_secs(40);
/// The messages that one consumer reads.
const BATCH: usize = 20_000;
const READS_AT_ONCE: usize = 16;
const STREAM: PlatformStream = PlatformStream::AggregateEvents;
const EVERY_AGGREGATE: &str = "tenant.*.aggregate.>";

#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the broker does not respond about the stream of events")]
pub struct NoResponse;

/// What a plan checks.
#[derive(Debug)]
pub enum Sample {
    Example(Box<StoredEvent>),
    History(History),
    /// The history of an example is beyond [`HISTORIES_BYTES_MAX`].
    Skipped,
}

async fn message(
    broker: &JetStreamClient,
    which: MessageSelector<'_>,
) -> Result<Option<StoredMessage>, NoResponse> {
    match broker.message(broker.stream(STREAM), which).await {
        ApiResponse::Ok(message) => Ok(message),
        ApiResponse::Error(error) if error.err_code == err_code::STREAM_NOT_FOUND => Ok(None),
        ApiResponse::Error(_) | ApiResponse::NoResponse => Err(NoResponse),
    }
}

/// A message that cannot be decoded is a dead letter with every application.
pub(crate) fn decode(StoredMessage { subject, seq, payload, .. }: &StoredMessage) -> Option<StoredEvent> {
    Some(StoredEvent { seq: *seq, message: EventMessage::decode_without_context(subject, payload).ok()? })
}

/// The version of the application that has written the last event. `None` if there is no event.
pub(crate) async fn last_version(broker: &JetStreamClient) -> Result<Option<u32>, NoResponse> {
    let last = message(broker, MessageSelector::LastOn(EVERY_AGGREGATE)).await?;
    Ok(last.map(|last| version_in(&last.headers)))
}

/// The id of the stream, and its last sequence.
pub(crate) async fn extent(broker: &JetStreamClient) -> Result<(String, u64), NoResponse> {
    let endpoint = format!("STREAM.INFO.{}", broker.stream(STREAM));
    let info: StreamInfo = broker.api(&endpoint, &Value::Null).await.ok().ok_or(NoResponse)?;
    Ok((info.created, info.state.last_seq))
}

/// The next messages after a sequence. They are none only at the end of the stream.
pub(crate) async fn read_after(
    broker: &JetStreamClient,
    after: u64,
) -> Result<Vec<StoredMessage>, NoResponse> {
    // Only the leader knows the end. The replica that serves a consumer can be behind.
    let Some(first) = message(broker, MessageSelector::NextOn(EVERY_AGGREGATE, after + 1)).await? else {
        return Ok(Vec::new());
    };

    let reader =
        SubjectReader::open(broker, STREAM, EVERY_AGGREGATE, first.seq + 1).await.ok_or(NoResponse)?;
    Ok([vec![first], reader.read(BATCH).await].concat())
}

/// Adds the messages up to `end` to the index, until the deadline.
pub(crate) async fn index(
    broker: &JetStreamClient,
    forms: &mut Shapes,
    end: u64,
    deadline: Instant,
) -> Result<(), NoResponse> {
    while forms.last_seq < end && Instant::now() < deadline {
        let messages = read_after(broker, forms.last_seq).await?;
        messages.iter().filter_map(decode).for_each(|event| forms.add(event.seq, &event.message));
        forms.last_seq = messages.last().map_or(end, |last| last.seq);
    }
    Ok(())
}

/// Reads the examples of these aggregate types with their histories, and then further histories.
///
/// # Errors
/// If the broker does not respond.
pub async fn sample(
    broker: &JetStreamClient,
    forms: &Shapes,
    kinds: &BTreeSet<Name>,
    mut visit: impl FnMut(Sample),
) -> Result<(), NoResponse> {
    let mut subjects = BTreeSet::new();
    let mut bytes = 0;
    let examples = forms.examples().into_iter().filter(|(kind, _)| kinds.contains(*kind));
    let examples = Vec::from_iter(examples.map(|(kind, seq)| (kind.clone(), seq)));
    let with_events: BTreeSet<Name> = examples.iter().map(|(kind, _)| kind.clone()).collect_tree();

    // This order covers the whole stream early: 0, 1/2, 1/4, 3/4 and so on.
    let spread = (0..SAMPLES_MAX)
        .map(|nth| 1 + ((u128::from(nth.reverse_bits()) * u128::from(forms.last_seq)) >> 64) as u64);
    let samples = spread.flat_map(|seq| with_events.iter().map(move |kind| (kind.clone(), seq)));
    let samples = Vec::from_iter(samples.take(SAMPLES_MAX.min(forms.last_seq * 2) as usize));

    for (places, within, are_examples) in
        [(examples, EXAMPLES_WITHIN, true), (samples, SAMPLES_WITHIN, false)]
    {
        let deadline = Instant::now() + within;
        for places in places.chunks(READS_AT_ONCE) {
            if Instant::now() >= deadline {
                break;
            }

            let mut new = Vec::new();
            for message in join_all(places.iter().map(|(kind, seq)| next_of(broker, kind, *seq))).await {
                let Some(message) = message? else { continue };
                decode(&message).map(Box::new).map(Sample::Example).into_iter().for_each(&mut visit);
                new.extend(subjects.insert(message.subject.clone()).then_some(message.subject));
            }

            if bytes > HISTORIES_BYTES_MAX {
                new.iter().filter(|_| are_examples).for_each(|_| visit(Sample::Skipped));
                continue;
            }
            for history in join_all(new.iter().map(|subject| history(broker, subject))).await {
                let Some((history, size)) = history? else { continue };
                bytes += size;
                visit(Sample::History(history));
            }
        }
    }
    Ok(())
}

/// The first message of an aggregate type from a sequence on.
pub(crate) async fn next_of(
    broker: &JetStreamClient,
    kind: &Name,
    seq: u64,
) -> Result<Option<StoredMessage>, NoResponse> {
    message(broker, MessageSelector::NextOn(&Filter::aggregates(kind).to_string(), seq)).await
}

/// A history and its size. `None` if the aggregate is erased, or lacks its first events.
async fn history(broker: &JetStreamClient, subject: &str) -> Result<Option<(History, usize)>, NoResponse> {
    let Outcome::Done(tail) = load::tail(broker, subject, 1, HISTORY_MAX).await else {
        return Err(NoResponse);
    };
    let decode = |seq, payload: &[u8]| {
        Some(StoredEvent { seq, message: EventMessage::decode_without_context(subject, payload).ok()? })
    };
    let messages =
        Vec::from_iter(tail.messages.iter().filter_map(|stored| decode(stored.seq, &stored.payload)));

    let has_first = messages.first().is_some_and(|first| first.message.version <= 1);
    let is_usable = has_first && !messages.iter().any(|stored| stored.message.is_erasure());
    let size = tail.messages.iter().map(|stored| stored.payload.len()).sum();
    Ok(is_usable.then_some((History { messages, is_whole: tail.complete }, size)))
}

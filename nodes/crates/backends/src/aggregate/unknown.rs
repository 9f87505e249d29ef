//! Finds events in the stream whose type is not in the manifests. An aggregate with such an event cannot be read, and
//! without this search the first command to it would be the first sign.
//!
//! | when | which messages |
//! |---|---|
//! | a node starts, or gets new manifests | one of each unknown type in its data directory, and `SAMPLES` of the stream |
//! | `validate --broker` | all messages, up to a limit |
//!
//! The subject of a message contains the type of the aggregate, but not the types of the events: these are only in the body.
//! So a rare event type that the data directory does not contain is found only by `validate` and `plan`.

use crate::versions::stored_events::{self, NoResponse, Sample};
use cloudlysis_core::aggregate::known_events;
use cloudlysis_core::consumer::requests::Inspect;
use cloudlysis_core::manifest::{AggregateDef, App, CLAIMS};
use cloudlysis_core::plan::shapes::Shapes;
use cloudlysis_core::plan::why_unreadable;
use cloudlysis_core::wire::envelope::{COMMAND_REFUSED, EventMessage};
use cloudlysis_core::wire::id::{EntityId, Name, TenantId};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_core::wire::subject::Filter;
use cloudlysis_core::{CollectTree, Outcome};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use cloudlysis_io_nats::consumer::inspect;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_io_nats::streams::StreamsError;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use tokio::sync::watch;

/// The number of messages that a starting node reads, spread evenly over the stream.
const SAMPLES: u64 = 512;
/// The maximum number of messages that are read to find an example of an unknown event type.
const EXAMPLE_WITHIN: u64 = 64;
const STREAM: PlatformStream = PlatformStream::AggregateEvents;
const EVERY_AGGREGATE: &str = "tenant.*.aggregate.>";

/// The position of an event.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Example {
    pub tenant: TenantId,
    /// The id of the aggregate.
    pub id: EntityId,
    /// The sequence in the stream.
    pub seq: u64,
}

/// The event types that are not in the manifests, by aggregate type, each with an example.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct UnknownEventTypes(BTreeMap<(Name, Name), Example>);

impl UnknownEventTypes {
    /// Iterates over aggregate type, event type and example.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Name, &Name, &Example)> {
        self.0.iter().map(|((kind, event), example)| (kind, event, example))
    }

    /// Adds the unknown event types of a message.
    fn collect(&mut self, app: &App, message: &StoredMessage) {
        let StoredMessage { subject, headers, payload, seq, .. } = message;
        // A message that cannot be decoded becomes a dead letter. It is not reported here.
        let Ok(message) = EventMessage::decode(subject, headers, payload, "") else { return };
        for event in message.events {
            if !event.is_erasure() && !is_known(app, &message.aggregate, &event.kind) {
                let example = Example { tenant: message.tenant.clone(), id: message.id.clone(), seq: *seq };
                self.0.entry((message.aggregate.clone(), event.kind)).or_insert(example);
            }
        }
    }
}

fn is_known(app: &App, aggregate: &Name, event: &Name) -> bool {
    let is_platform_event = event.as_str() == COMMAND_REFUSED;
    let is_declared = |definition: &Arc<AggregateDef>| is_platform_event || definition.event(event).is_some();
    aggregate.as_str() == CLAIMS || app.aggregates.get(aggregate).is_some_and(is_declared)
}

impl fmt::Display for UnknownEventTypes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (kind, event, Example { tenant, id, seq })) in self.iter().enumerate() {
            let line_break = if index > 0 { "\n" } else { "" };
            let tenant = tenant.token();
            write!(
                f,
                "{line_break}  {kind}.{event}, for example in aggregate {id}, tenant {tenant}, sequence {seq}"
            )?;
        }
        Ok(())
    }
}

/// Searches for unknown event types now, and again whenever the manifests were replaced.
pub async fn follow(broker: JetStreamClient, mut app: watch::Receiver<Arc<App>>, snapshots: Snapshots) {
    loop {
        let current = Arc::clone(&app.borrow_and_update());
        // If the store cannot be read, the partition stops and reports it.
        let stored_types = snapshots.read(known_events).ok().and_then(Result::ok).unwrap_or_default();
        warn(broker.clone(), current, stored_types).await;
        if app.changed().await.is_err() {
            return;
        }
    }
}

/// Logs a warning for each unknown event type that a node finds. `stored_types` contains the types in its data directory,
/// each with a sequence after which there is such an event.
async fn warn(broker: JetStreamClient, app: Arc<App>, stored_types: BTreeMap<(Name, Name), u64>) {
    let mut found = UnknownEventTypes::default();
    if sample(&broker, &app, &stored_types, &mut found).await.is_none() {
        tracing::debug!("the broker does not respond; unknown event types were not searched for");
    }
    for (kind, event, Example { tenant, id, seq }) in found.iter() {
        tracing::warn!(
            aggregate = %kind, event = %event, tenant_id = %tenant, id = %id, stream_seq = seq,
            "no manifest defines this event type, so its aggregates cannot be read: declare it, or add `renamed_from` to \
             the event type with the new name; `cloudlysis validate --broker` lists all unknown types"
        );
    }
}

/// Reads some messages of the stream. Returns `None` if the broker does not answer.
async fn sample(
    broker: &JetStreamClient,
    app: &App,
    stored_types: &BTreeMap<(Name, Name), u64>,
    found: &mut UnknownEventTypes,
) -> Option<()> {
    // An example of each unknown type in the data directory.
    for ((kind, event), after) in stored_types.iter().filter(|((kind, event), _)| !is_known(app, kind, event))
    {
        let filter = Filter::aggregates(kind).to_string();
        let event_type = (kind.clone(), event.clone());
        let mut next = after + 1;
        for _ in 0..EXAMPLE_WITHIN {
            let Some(message) = message(broker, MessageSelector::NextOn(&filter, next)).await? else { break };
            next = message.seq + 1;
            found.collect(app, &message);
            if found.0.contains_key(&event_type) {
                break;
            }
        }
    }

    // Messages that are spread evenly over the stream.
    let Outcome::Done(facts) = inspect(broker, STREAM, Inspect::default()).await else { return None };
    let step = (facts.last_seq + 1).saturating_sub(facts.first_seq).div_ceil(SAMPLES).max(1);
    let mut next = facts.first_seq;
    while next <= facts.last_seq {
        let Some(message) = message(broker, MessageSelector::NextOn(EVERY_AGGREGATE, next)).await? else {
            break;
        };
        found.collect(app, &message);

        // One step further, or past this message if the stream has a longer gap.
        next = message.seq.max(next + step - 1) + 1;
    }
    Some(())
}

/// Reads a message. The outer `None` means that the broker does not answer; the inner one that there is no such message.
async fn message(broker: &JetStreamClient, selector: MessageSelector<'_>) -> Option<Option<StoredMessage>> {
    match broker.message(broker.stream(STREAM), selector).await {
        ApiResponse::Ok(message) => Some(message),
        ApiResponse::Error(_) | ApiResponse::NoResponse => None,
    }
}

/// The progress of a search.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Read {
    /// The number of sequences that were read.
    pub places: u64,
    /// The number of sequences in the stream.
    pub of: u64,
}

/// What `validate --broker` has found in the stream.
#[derive(Debug)]
pub struct Found {
    pub unknown: UnknownEventTypes,
    /// For some aggregates whose state cannot be computed: the type, the sequence at which it fails, and why.
    pub unreadable: Vec<(Name, u64, String)>,
    pub read: Read,
}

/// Reads the stream from the first message, but at most `places_max` sequences, and reports the progress. Then it computes the
/// states of some aggregates, among them one for each form of an event.
///
/// # Errors
/// If the stream does not exist, or the broker does not answer.
pub async fn search(
    broker: &JetStreamClient,
    app: &App,
    places_max: u64,
    mut progress: impl FnMut(Read),
) -> Result<Found, StreamsError> {
    let no_response = |_| StreamsError::NoResponse(broker.stream(STREAM).to_owned());
    let facts = match inspect(broker, STREAM, Inspect::default()).await {
        Outcome::Done(facts) => facts,
        Outcome::Refused(_) => return Err(StreamsError::Missing(broker.stream(STREAM).to_owned())),
        Outcome::Unknown => return Err(no_response(NoResponse)),
    };
    let before = facts.first_seq.saturating_sub(1);
    let of = facts.last_seq.saturating_sub(before);
    let end = before + of.min(places_max);

    let mut unknown = UnknownEventTypes::default();
    let mut forms = Shapes::default();
    while forms.last_seq < end {
        let messages = stored_events::read_after(broker, forms.last_seq).await.map_err(no_response)?;
        for message in messages.iter().take_while(|message| message.seq <= end) {
            unknown.collect(app, message);
            stored_events::decode(message).into_iter().for_each(|event| forms.add(event.seq, &event.message));
        }
        forms.last_seq = messages.last().map_or(end, |last| last.seq.min(end));
        progress(Read { places: forms.last_seq - before, of });
    }

    let mut unreadable = Vec::new();
    let check = |sample| {
        let Sample::History(history) = sample else { return };
        let kind = &history.messages[0].message.aggregate;
        unreadable.extend(why_unreadable(app, &history).map(|(seq, why)| (kind.clone(), seq, why)));
    };
    let kinds = app.aggregates.keys().cloned().collect_tree();
    stored_events::sample(broker, &forms, &kinds, check).await.map_err(no_response)?;
    Ok(Found { unknown, unreadable, read: Read { places: end - before, of } })
}

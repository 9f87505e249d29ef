//! Keeps a runner with an empty store away from streams on which another runner has worked. It would carry out the effects
//! of the whole history again.
//!
//! | what shows the earlier runner | result |
//! |---|---|
//! | a message came from a backup: `cloudlysis restore` has recorded its sequence, or it is older than its stream | refused |
//! | its consumer still exists, as in a copy of the server's folder | left to the machine, which halts |
//! | a message has an id that a runner has derived | refused |
//!
//! A new partition may start: only messages of the runner's own tenants count.
//!
//! Limit: ids are searched in a sample of 256 messages of each stream. Effects that are dispatched inside the commit leave no
//! message at all.

use crate::client::{ApiResponse, JetStreamClient, MessageSelector, StoredMessage};
use crate::erasure;
use crate::erasure::aggregates::is_claim;
use crate::streams::{StreamsError, describe};
use cloudlysis_core::manifest::App;
use cloudlysis_core::ns_of_rfc3339;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::runner::Mode;
use cloudlysis_core::wire::headers::{SIGNAL_UNCHECKED, X_CAUSATION_ID};
use cloudlysis_core::wire::id::CommandId;
use cloudlysis_core::wire::jetstream::{StreamInfo, StreamState};
use cloudlysis_core::wire::stream::{
    ConsumerName, ConsumerRole, OWNER_METADATA, PlatformStream, RESTORED_METADATA, TENANTS_METADATA,
};
use cloudlysis_core::wire::subject::tenant_of;

/// How much older than its stream a new message can seem. In a cluster, the two times may come from different servers.
const CLOCK_DIFFERENCE_NS_MAX: u64 = 250_000_000;
/// The sample is taken at this many places of a stream.
const PLACES: u64 = 16;
/// The messages at one place are consecutive, because the commands of clients and of sagas may take turns.
const MESSAGES_PER_PLACE: u64 = 16;

/// A runner that is about to begin with an empty store.
#[derive(Clone, Copy, Debug)]
pub struct EmptyRunner<'r> {
    pub mode: Mode,
    pub partition: u32,
    pub tenants: &'r Tenants,
}

/// Checks that the runner would repeat no work.
///
/// # Errors
/// [`StreamsError::RunnerNotRestored`] or [`StreamsError::RunnerLost`] if it would, or the reason why a stream cannot be read.
pub async fn check_empty_runner(
    broker: &JetStreamClient,
    app: &App,
    runner: EmptyRunner<'_>,
) -> Result<(), StreamsError> {
    // There is nothing to repeat.
    if app.sagas.is_empty() && app.effects.is_empty() {
        return Ok(());
    }

    let mut states = Vec::new();
    for stream in PlatformStream::ALL {
        let info = describe(broker, stream)
            .await?
            .ok_or_else(|| StreamsError::Missing(broker.stream(stream).to_owned()))?;
        if has_restored_messages(broker, stream, &Backup::of(&info), runner.tenants).await? {
            return Err(StreamsError::RunnerNotRestored(stream));
        }
        states.push((stream, info.state));
    }

    if has_owned_consumer(broker, runner).await? {
        return Ok(());
    }
    for (stream, state) in states {
        if has_work_of_a_runner(broker, stream, &state, runner).await? {
            return Err(StreamsError::RunnerLost(stream));
        }
    }
    Ok(())
}

/// The part of a stream that came from a backup. It is empty if the stream was never restored.
struct Backup {
    /// Only `cloudlysis restore` records it.
    last_seq: u64,
    /// A restore by any program gives the stream a new creation time, but its messages keep their times.
    before_ns: u64,
}

impl Backup {
    fn of(info: &StreamInfo) -> Self {
        // If the number cannot be read, every message may be a restored one.
        let recorded = info.config.metadata.get(RESTORED_METADATA);
        let last_seq = recorded.map_or(0, |seq| seq.parse().unwrap_or(u64::MAX));

        let created_ns = ns_of_rfc3339(&info.created).unwrap_or_default();
        Self { last_seq, before_ns: created_ns.saturating_sub(CLOCK_DIFFERENCE_NS_MAX) }
    }

    fn has(&self, message: &StoredMessage) -> bool {
        message.seq <= self.last_seq || message.stored_at_ns.is_some_and(|at| at < self.before_ns)
    }
}

async fn has_restored_messages(
    broker: &JetStreamClient,
    stream: PlatformStream,
    backup: &Backup,
    tenants: &Tenants,
) -> Result<bool, StreamsError> {
    let is_restored = |first: Option<StoredMessage>| first.is_some_and(|message| backup.has(&message));

    // Most streams were never restored, and need no request for each tenant.
    if !is_restored(next_message(broker, stream, "tenant.>", 1).await?) {
        return Ok(false);
    }
    let Tenants::Of(tenants) = tenants else { return Ok(true) };
    for tenant in tenants.iter() {
        let filter = format!("tenant.{}.>", tenant.token());
        if is_restored(next_message(broker, stream, &filter, 1).await?) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether a store owns the consumer from which the work of this runner begins, or that of another partition with one of
/// its tenants. The machine decides about these.
async fn has_owned_consumer(broker: &JetStreamClient, runner: EmptyRunner<'_>) -> Result<bool, StreamsError> {
    let role = match runner.mode {
        Mode::Combined(_) | Mode::Sagas => ConsumerRole::SagaEvents,
        Mode::Effects => ConsumerRole::EffectCommands,
    };
    let stream = role.stream();
    let name = ConsumerName::new(role, None, runner.partition);

    let consumers = erasure::consumers(broker, stream)
        .await
        .map_err(|_| StreamsError::NoResponse(broker.stream(stream).to_owned()))?;
    Ok(consumers.iter().filter(|consumer| role.is_of(&consumer.name)).any(|consumer| {
        let metadata = &consumer.config.metadata;
        let tenants = metadata.get(TENANTS_METADATA).and_then(|text| Tenants::decode(text));
        let overlaps = tenants.is_some_and(|tenants| tenants.shared_with(runner.tenants).is_some());
        metadata.contains_key(OWNER_METADATA) && (consumer.name == name.as_str() || overlaps)
    }))
}

/// Searches a sample of the stream for work that this runner would do again.
async fn has_work_of_a_runner(
    broker: &JetStreamClient,
    stream: PlatformStream,
    state: &StreamState,
    runner: EmptyRunner<'_>,
) -> Result<bool, StreamsError> {
    let filter = match runner.mode {
        Mode::Combined(_) | Mode::Sagas => "tenant.>",
        // The runner for sagas may have started first, so only results count.
        Mode::Effects if stream == PlatformStream::WorkflowEvents => "tenant.*.effect_result.>",
        Mode::Effects => return Ok(false),
    };

    let mut next = 1;
    for place in places(state) {
        next = place.max(next);
        for _ in 0..MESSAGES_PER_PLACE {
            let Some(message) = next_message(broker, stream, filter, next).await? else { return Ok(false) };
            let is_ours = tenant_of(&message.subject).is_some_and(|tenant| runner.tenants.has(&tenant));
            if is_ours && work_id(stream, &message).is_some_and(CommandId::is_derived) {
                return Ok(true);
            }
            next = message.seq + 1;
        }
    }
    Ok(false)
}

/// Evenly spaced sequences. The sample has both ends of the stream.
fn places(state: &StreamState) -> Vec<u64> {
    let extent = state.last_seq.saturating_sub(state.first_seq).saturating_sub(MESSAGES_PER_PLACE - 1);
    (0..PLACES).map(|place| state.first_seq + extent.saturating_mul(place) / (PLACES - 1)).collect()
}

/// The id of the command that caused an event, or the id of an effect, a timer or a signal.
fn work_id(stream: PlatformStream, message: &StoredMessage) -> Option<&str> {
    match stream {
        // An aggregate node derives the ids of claims, without any runner.
        PlatformStream::AggregateEvents if is_claim(message) => None,
        PlatformStream::AggregateEvents => message.headers.get(X_CAUSATION_ID),
        // It stores signals too, while there is no runner.
        PlatformStream::WorkflowEvents if message.headers.get(SIGNAL_UNCHECKED).is_some() => None,
        PlatformStream::WorkflowCommands | PlatformStream::WorkflowEvents => {
            message.subject.rsplit('.').next()
        }
    }
}

async fn next_message(
    broker: &JetStreamClient,
    stream: PlatformStream,
    filter: &str,
    from_seq: u64,
) -> Result<Option<StoredMessage>, StreamsError> {
    match broker.message(broker.stream(stream), MessageSelector::NextOn(filter, from_seq)).await {
        ApiResponse::Ok(message) => Ok(message),
        // The stream was described a moment ago, so an error is temporary too.
        ApiResponse::Error(_) | ApiResponse::NoResponse => {
            Err(StreamsError::NoResponse(broker.stream(stream).to_owned()))
        }
    }
}

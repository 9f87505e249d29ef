//! What a process asks its broker before it starts its roles: whether the streams exist, and whose work they have.

use crate::{ServeError, node_store};
use cloudlysis_core::journal::stream::{JournalName, Part};
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::jetstream::{ConsumerInfo, err_code};
use cloudlysis_core::wire::stream::{ConsumerName, ConsumerRole, PlatformStream, TENANTS_METADATA};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::discovery::discover;
use cloudlysis_io_nats::erasure::{self, ErasureError};
use cloudlysis_io_nats::journal::Journal;
use cloudlysis_io_nats::restored::{self, EmptyRunner};
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::streams::{self, Application, IfMissing, StreamsError};
use cloudlysis_io_nats::{leaders, links, task};
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::settings::limits::journal_of_store;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use std::time::{Duration, Instant};

/// Pause between attempts to check the streams.
pub(crate) const STREAMS_PAUSE: Duration = Duration::from_secs(1);
/// How long to wait for another node to create missing streams.
const STREAMS_WITHIN: Duration = Duration::from_secs(10);
/// The exit code for a conflict with the state of the installation.
const EXIT_CONFLICT: i32 = 4;

/// Begins to connect. `dev` fails at once if its broker is away, and has no settings for the names of the streams.
pub(crate) async fn connect(settings: &Settings) -> Result<JetStreamClient, ServeError> {
    let name = if settings.is_dev() { "dev".to_owned() } else { settings.store_name() };
    let options = Options {
        url: settings.text(Key::Broker).into(),
        access: settings.broker_access(),
        name: format!("cloudlysis-{name}"),
        fail_fast: settings.is_dev(),
        seed: u64::from(std::process::id()),
    };
    let broker = JetStreamClient::new(Connection::open(&options).await?);

    Ok(if settings.is_dev() {
        discover(&broker, &PlatformStream::ALL).await
    } else if settings.node() == NodeKind::All && settings.is_on(Key::ColocateLeaders) {
        leaders::colocate(broker)
    } else {
        broker
    })
}

/// A runner with a local journal would take the consumers away from the owner of a journal in a stream.
pub(crate) async fn refuse_if_journal_exists(
    broker: &JetStreamClient,
    settings: &Settings,
) -> Result<(), ServeError> {
    let Some(name) = journal_of_store(&settings.store_name()) else { return Ok(()) };

    // The NATS user of a runner with a local journal may have no right to ask, so a missing response is no error.
    match Journal::new(broker.clone(), name).describe().await {
        Ok(Some(info)) if info.state.last_seq > 0 => Err(ServeError::Conflict(format!(
            "the journal of this partition is the stream {name}: start with --journal stream, or see \
             docs/special/separate.md to go back"
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Fails if another installation receives the messages of this process, and ends the process if one does later.
pub(crate) async fn watch_links(broker: &JetStreamClient, node: NodeKind) -> Result<(), ServeError> {
    let streams = streams_written_by(node);
    links::check(broker, streams).await?;
    for stream in streams {
        task::spawn(exit_when_joined(broker.clone(), *stream));
    }
    Ok(())
}

/// Ends the process without a drain, which would carry out more work of the other installation.
async fn exit_when_joined(broker: JetStreamClient, stream: PlatformStream) {
    let error = links::wait_until_joined(&broker, stream).await;
    tracing::error!(%error, "the node stops");
    std::process::exit(EXIT_CONFLICT);
}

/// Reads the tenants of the node's partition.
pub(crate) async fn read_tenants(
    broker: &JetStreamClient,
    settings: &Settings,
    store: &HeedStore,
) -> Result<PartitionTenants, ServeError> {
    if settings.shares_partitions() {
        return Ok(PartitionTenants::of(settings.partition(), node_store::share(store)?.tenants));
    }

    // A store that has applied messages without a record of its tenants may have rows of all tenants.
    let has_every_tenant = node_store::has_checkpoints(store) && !node_store::is_placed(store);
    let placed = match settings.node() {
        NodeKind::Projection | NodeKind::Sink | NodeKind::Runner => {
            PartitionTenants::find(settings, broker, has_every_tenant).await?
        }
        NodeKind::Aggregate | NodeKind::Gateway | NodeKind::All => PartitionTenants::all(),
    };
    Ok(placed)
}

/// The streams to which a node may publish.
const fn streams_written_by(node: NodeKind) -> &'static [PlatformStream] {
    match node {
        NodeKind::Aggregate => &[PlatformStream::AggregateEvents],
        NodeKind::Runner => &[PlatformStream::WorkflowCommands, PlatformStream::WorkflowEvents],
        NodeKind::All => &PlatformStream::ALL,
        NodeKind::Projection | NodeKind::Sink | NodeKind::Gateway => &[],
    }
}

/// Waits until the broker says whether the runner may begin with an empty store.
pub(crate) async fn check_empty_runner(
    broker: &JetStreamClient,
    app: &App,
    settings: &Settings,
    placed: &PartitionTenants,
) -> Result<(), StreamsError> {
    let tenants = placed.tenants().borrow().clone();
    let runner = EmptyRunner { mode: settings.mode(), partition: placed.partition(), tenants: &tenants };
    loop {
        match restored::check_empty_runner(broker, app, runner).await {
            Err(StreamsError::NoResponse(stream)) => {
                tracing::info!(%stream, "waiting for the broker");
                tokio::time::sleep(STREAMS_PAUSE).await;
            }
            result => return result,
        }
    }
}

/// Waits for the broker, creates missing streams if that is allowed, and checks the existing ones. Returns whether the node
/// reads a mirror.
pub(crate) async fn ensure_streams(
    broker: &JetStreamClient,
    app: &App,
    settings: &Settings,
    has_checkpoints: bool,
) -> Result<bool, ServeError> {
    let connection = broker.connection();

    // Only the time in which the broker answers counts towards `STREAMS_WITHIN`.
    let mut missing_since = None;
    loop {
        tracing::debug!("waiting for the connection");
        if !connection.is_connected() {
            missing_since = None;
        }
        connection.established().await?;

        match ensure_streams_once(broker, app, settings, has_checkpoints).await {
            Err(StreamsError::NoResponse(stream)) => {
                match connection.missing_jetstream().or_else(|| connection.missing_leader()) {
                    Some(problem) => tracing::warn!(%stream, "{problem}"),
                    None => tracing::info!(%stream, "waiting for the broker"),
                }
                missing_since = None;
                tokio::time::sleep(STREAMS_PAUSE).await;
            }
            Err(StreamsError::Missing(stream)) => {
                let since: &mut Instant = missing_since.get_or_insert_with(|| {
                    tracing::info!(%stream, "the stream does not exist: waiting for a node that creates it");
                    Instant::now()
                });
                if since.elapsed() >= STREAMS_WITHIN {
                    return Err(StreamsError::Missing(stream).into());
                }
                tokio::time::sleep(STREAMS_PAUSE).await;
            }
            result => return Ok(result?),
        }
    }
}

async fn ensure_streams_once(
    broker: &JetStreamClient,
    app: &App,
    settings: &Settings,
    has_checkpoints: bool,
) -> Result<bool, StreamsError> {
    let application = Application::of(app);
    if settings.node().has_views() && streams::check_mirror(broker, application).await? {
        return Ok(true);
    }

    let if_missing = if settings.is_on(Key::Bootstrap) { IfMissing::Create } else { IfMissing::Fail };
    let ensure = |replicas| {
        streams::ensure(broker, application, settings.stream_capacity(replicas), if_missing, move |_| {
            has_checkpoints
        })
    };

    let (replicas, fallback) = streams::replicas_to_try(broker, settings.replicas());
    match (ensure(replicas).await, fallback) {
        (Err(StreamsError::Refused { error, .. }), Some(fallback))
            if error.err_code == err_code::NOT_CLUSTERED =>
        {
            ensure(fallback).await?;
        }
        (result, _) => result?,
    }
    Ok(false)
}

/// The durable consumers of all runners and projection nodes.
pub async fn consumers(broker: &JetStreamClient) -> Result<Vec<ConsumerInfo>, ErasureError> {
    let mut all = Vec::new();
    for stream in PlatformStream::ALL {
        all.extend(erasure::consumers(broker, stream).await?);
    }
    all.retain(|consumer| ConsumerRole::ALL.iter().any(|role| role.is_of(&consumer.name)));
    Ok(all)
}

/// Whether a consumer belongs to the runner with this journal.
pub fn is_of(journal: JournalName, consumer: &str) -> bool {
    let roles: &[ConsumerRole] = match journal.part {
        Part::Whole => &[ConsumerRole::SagaEvents, ConsumerRole::SagaResults, ConsumerRole::EffectCommands],
        Part::Sagas => &[ConsumerRole::SagaEvents, ConsumerRole::SagaResults],
        Part::Effects => &[ConsumerRole::EffectCommands],
    };
    roles.iter().any(|role| ConsumerName::new(*role, None, journal.partition).as_str() == consumer)
}

/// The tenants that the consumers of the runner with this journal record.
pub fn tenants_of(consumers: &[ConsumerInfo], journal: JournalName) -> Option<Tenants> {
    let consumer = consumers.iter().find(|consumer| is_of(journal, &consumer.name))?;
    Tenants::decode(consumer.config.metadata.get(TENANTS_METADATA)?)
}

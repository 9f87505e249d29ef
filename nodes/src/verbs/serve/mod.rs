//! `cloudlysis serve`: runs one node, or all of them in one process.

mod all;
mod application;
mod attach;
mod manifests;
mod mirror;
mod process;
mod replica;
mod runners;
mod sink;
mod splitting;

pub(super) use application::manifest_reader;
pub(super) use attach::{read_position, write};

use super::error::exit;
use super::{VerbError, embedded, gateway, print};
use crate::cli::{Flags, NodeFlags, Serve};
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::jetstream::err_code;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::journal::Journal;
use cloudlysis_io_nats::links;
use cloudlysis_io_nats::restored::{self, EmptyRunner};
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::streams::{self, Application, IfMissing, StreamsError};
use cloudlysis_io_nats::task;
use cloudlysis_process::erasure;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::random::random;
use cloudlysis_process::server::{self, ListenerAccess};
use cloudlysis_process::settings::limits::journal_of_store;
use cloudlysis_process::settings::{Key, NodeKind, PlacementFrom, Settings};
use cloudlysis_serve::ServeError;
use cloudlysis_serve::node::{self, Common, Node};
use cloudlysis_serve::node_store::{self, STREAM_SUFFIX};
use process::Process;
use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;

/// Pause between attempts to check the streams.
const STREAMS_PAUSE: Duration = Duration::from_secs(1);
/// How long to wait for another node to create missing streams.
const STREAMS_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn run(serve: Serve) -> Result<(), VerbError> {
    match serve {
        Serve::All(flags) => match load_settings(NodeKind::All, &flags)? {
            Some(settings) => all::serve(settings, flags.node()).await,
            None => Ok(()),
        },
        Serve::Gateway(flags) => match load_settings(NodeKind::Gateway, &flags)? {
            Some(settings) => {
                gateway::serve(&settings, application::load(&flags.node, &settings)?, &flags.node).await
            }
            None => Ok(()),
        },
        Serve::Aggregate(flags) => match load_settings(NodeKind::Aggregate, &flags)? {
            Some(settings) => serve_partition(settings, flags.node(), node::aggregate).await,
            None => Ok(()),
        },
        Serve::Projection(flags) => match load_settings(NodeKind::Projection, &flags)? {
            Some(settings) => {
                let settings = mirror::with_earlier_name(with_replica_name(settings));
                serve_partition(settings, flags.node(), node::projection).await
            }
            None => Ok(()),
        },
        Serve::Runner(flags) => match load_settings(NodeKind::Runner, &flags)? {
            Some(settings) => {
                let gateway = gateway::of_runner(&settings)?;
                if settings.journal_in_stream().is_some() {
                    return runners::serve(settings, flags.node(), gateway).await;
                }

                let start = |common: &Common, store| node::runner(common, store, gateway);
                serve_partition(settings, flags.node(), start).await
            }
            None => Ok(()),
        },
        Serve::Sink(flags) => match load_settings(NodeKind::Sink, &flags)? {
            Some(settings) => serve_partition(sink::with_name(settings), flags.node(), node::sink).await,
            None => Ok(()),
        },
        Serve::Broker(arguments) => embedded::serve(&arguments).await,
    }
}

/// Loads the settings. Returns `None` if they were only printed (`--dump-config`).
fn load_settings(node: NodeKind, flags: &impl Flags) -> Result<Option<Settings>, VerbError> {
    let settings = Settings::load(node, &flags.sources())?;
    // A configuration with an invalid token is refused here too, because the node would not start.
    settings.admin_token()?;

    let NodeFlags { dump_config, json, .. } = *flags.node();
    if !dump_config {
        return Ok(Some(settings));
    }
    if json {
        print(&settings.to_json().to_string());
    } else {
        print(settings.to_toml().trim_end());
    }
    Ok(None)
}

/// With `auto_replica`, a projection node has the name of the store that it has created before, or else a random one.
///
/// The name of a node with a range of hashes begins with that part. So with another part, it builds another store.
fn with_replica_name(settings: Settings) -> Settings {
    let part = match settings.placement() {
        PlacementFrom::Hash(part) => format!("{}of{}_", part.number, part.count),
        PlacementFrom::All | PlacementFrom::Bucket | PlacementFrom::Map(_) => String::new(),
    };

    let given = settings.text(Key::Replica);
    if given.is_empty() && settings.is_on(Key::AutoReplica) {
        settings.of_replica(&automatic_name(&settings, &format!("{part}auto_")))
    } else if part.is_empty() {
        settings
    } else {
        settings.of_replica(format!("{part}{given:.41}").trim_end_matches('_'))
    }
}

fn automatic_name(settings: &Settings, start: &str) -> String {
    let prefix = settings.of_replica(start).store_name();
    let folders = std::fs::read_dir(settings.text(Key::Data)).into_iter().flatten().flatten();
    let ids = folders.filter_map(|folder| {
        let name = folder.file_name();
        u32::from_str_radix(name.to_str()?.strip_prefix(&prefix)?, 16).ok()
    });
    let id = ids.min().unwrap_or_else(|| u32::from_be_bytes(random()));
    format!("{start}{id:08x}")
}

/// Runs a node with a store until a signal. `start` starts its partition, when the store and the streams are ready.
async fn serve_partition(
    settings: Settings,
    flags: &NodeFlags,
    start: impl FnOnce(&Common, HeedStore) -> Result<Node, ServeError>,
) -> Result<(), VerbError> {
    let versions = application::load(flags, &settings)?;
    let app = &versions.latest();
    let mut store = open_local_store(&settings, app)?;
    let (mut process, mut signals) = Process::start(settings, flags, versions).await?;

    // The wait for the broker can be long. Meanwhile a temporary server answers the probes.
    let starting = process.respond_to_probes()?;
    let prepared = async {
        if let Some(settings) = mirror::with_new_name(&process.broker, app, &process.settings, &store).await?
        {
            store = open_local_store(&settings, app)?;
            process.settings = settings;
        }
        prepare(&process, &process.settings, &store).await
    };
    let (placed, erased) = tokio::select! {
        prepared = prepared => prepared?,
        _ = signals.requested() => return Ok(()),
    };

    let app = &process.versions.latest();
    let running = process.start_node(&process.common(app, placed, erased), store, start)?;
    drop(starting);
    process.announce(app);

    // Without another handle of the socket, a node that drains refuses new connections.
    drop(process);
    signals.requested().await;
    running.stop().await
}

/// Opens the store of a node with a local journal, unless the journal of that node is in a stream.
fn open_local_store(settings: &Settings, app: &App) -> Result<HeedStore, VerbError> {
    let name = settings.store_name();
    let of_stream = Path::new(settings.text(Key::Data)).join(format!("{name}{STREAM_SUFFIX}"));
    if of_stream.exists() {
        return Err(VerbError::Conflict(format!(
            "the journal of {} is in a stream: start with --journal stream, or go back with `cloudlysis partition detach`",
            of_stream.display()
        )));
    }
    open_store(settings, app, &name)
}

/// Opens the store in the folder `name`, unless a runner in another mode has a store for the same work.
fn open_store(settings: &Settings, app: &App, name: &str) -> Result<HeedStore, VerbError> {
    let data = Path::new(settings.text(Key::Data));
    for other in settings.store_names_of_other_modes() {
        let folders = [data.join(&other), data.join(other + STREAM_SUFFIX)];
        if let Some(store) = folders.into_iter().find(|folder| folder.exists()) {
            return Err(VerbError::AnotherMode { store });
        }
    }
    Ok(node_store::open(data, name, app, settings)?)
}

/// Binds the address in the settings, and returns the listener with its actual address.
pub(super) async fn bind(
    settings: &Settings,
    access: &ListenerAccess,
) -> Result<(TcpListener, SocketAddr), VerbError> {
    let listener = server::bind(settings.text(Key::Listen), access).await?;
    let address =
        listener.local_addr().map_err(|source| VerbError::System { what: "a listener's address", source })?;
    Ok((listener, address))
}

/// The secrets of a runner.
pub(super) fn secrets(settings: &Settings) -> Secrets {
    Secrets::new(Some(Path::new(settings.text(Key::SecretsDir))))
}

pub(super) async fn connect(settings: &Settings) -> Result<Connection, VerbError> {
    Ok(Connection::open(&Options {
        url: settings.text(Key::Broker).into(),
        access: settings.broker_access(),
        name: format!("cloudlysis-{}", settings.store_name()),
        fail_fast: false,
        seed: u64::from(std::process::id()),
    })
    .await?)
}

/// Waits until the streams exist, and reads the tenants of the node's partition and the erased tenants.
async fn prepare(
    Process { broker, versions, .. }: &Process<'_>,
    settings: &Settings,
    store: &HeedStore,
) -> Result<(PartitionTenants, Erased), VerbError> {
    let has_checkpoints = node_store::has_checkpoints(store);
    check_streams(broker, versions, settings, has_checkpoints).await?;
    refuse_if_journal_exists(broker, settings).await?;

    let placed = read_tenants(broker, settings, store).await?;
    let erased = erasure::find(broker).await;
    if settings.node() == NodeKind::Runner && !has_checkpoints && !settings.is_on(Key::Adopt) {
        check_empty_runner(broker, &versions.latest(), settings, &placed).await?;
    }
    Ok((placed, erased))
}

/// A runner with a local journal would take the consumers away from the owner of a journal in a stream.
async fn refuse_if_journal_exists(broker: &JetStreamClient, settings: &Settings) -> Result<(), VerbError> {
    let Some(name) = journal_of_store(&settings.store_name()) else { return Ok(()) };

    // The NATS user of a runner with a local journal may have no right to ask, so a missing response is no error.
    match Journal::new(broker.clone(), name).describe().await {
        Ok(Some(info)) if info.state.last_seq > 0 => Err(VerbError::Conflict(format!(
            "the journal of this partition is the stream {name}: start with --journal stream, or see \
             docs/special/separate.md to go back"
        ))),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Waits until the streams exist, checks that no other installation receives their messages, and reads the active version.
async fn check_streams(
    broker: &JetStreamClient,
    versions: &Versions,
    settings: &Settings,
    has_checkpoints: bool,
) -> Result<(), VerbError> {
    application::refuse_renaming(&versions.latest(), broker).await?;
    ensure_streams(broker.connection(), broker, &versions.latest(), settings, has_checkpoints).await?;
    watch_links(broker, streams_written_by(settings.node())).await?;
    versions.follow_bucket(broker).await.map_err(VerbError::Conflict)
}

/// Fails if another installation receives the messages of these streams, and ends the process if one does later.
pub(super) async fn watch_links(
    broker: &JetStreamClient,
    streams: &[PlatformStream],
) -> Result<(), VerbError> {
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
    std::process::exit(exit::CONFLICT.into());
}

/// Reads the tenants of the node's partition.
async fn read_tenants(
    broker: &JetStreamClient,
    settings: &Settings,
    store: &HeedStore,
) -> Result<PartitionTenants, VerbError> {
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
async fn check_empty_runner(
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
async fn ensure_streams(
    connection: &Connection,
    broker: &JetStreamClient,
    app: &App,
    settings: &Settings,
    has_checkpoints: bool,
) -> Result<bool, VerbError> {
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
                match connection.missing_jetstream() {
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

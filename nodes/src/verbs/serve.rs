//! `cloudlysis serve`: runs one node.

use super::validate::contents;
use super::{VerbError, embedded, gateway, print};
use crate::cli::{ApplicationArguments, Flags, NodeFlags, Serve};
use axum::Router;
use cloudlysis_backends::admin;
use cloudlysis_backends::admin::reload::Read;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::links;
use cloudlysis_io_nats::restored::{self, EmptyRunner};
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::streams::{self, Application, IfMissing, StreamsError};
use cloudlysis_process::host::Host;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::probes::{self, Probes};
use cloudlysis_process::server::{self, ListenerAccess};
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::shutdown::Signals;
use cloudlysis_process::token::Guard;
use cloudlysis_process::{application, erasure, introspection, telemetry, tls};
use cloudlysis_serve::ServeError;
use cloudlysis_serve::node::{self, Common, Node};
use cloudlysis_serve::node_store;
use cloudlysis_serve::starting::{Endpoint, Starting};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// Pause between attempts to check the streams.
const STREAMS_PAUSE: Duration = Duration::from_secs(1);
/// How long to wait for another node to create missing streams.
const STREAMS_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn run(serve: Serve) -> Result<(), VerbError> {
    match serve {
        Serve::Gateway(flags) => match load_settings(NodeKind::Gateway, &flags)? {
            Some(settings) => gateway::serve(&settings, &load_application(&flags.node)?, &flags.node).await,
            None => Ok(()),
        },
        Serve::Aggregate(flags) => match load_settings(NodeKind::Aggregate, &flags)? {
            Some(settings) => serve_partition(settings, flags.node(), node::aggregate).await,
            None => Ok(()),
        },
        Serve::Projection(flags) => match load_settings(NodeKind::Projection, &flags)? {
            Some(settings) => serve_partition(settings, flags.node(), node::projection).await,
            None => Ok(()),
        },
        Serve::Runner(flags) => match load_settings(NodeKind::Runner, &flags)? {
            Some(settings) => {
                node::check_secrets(&*load_application(flags.node())?, &secrets(&settings))?;
                let gateway = gateway::of_runner(&settings)?;
                let start = |common: &Common, store| node::runner(common, store, gateway);
                serve_partition(settings, flags.node(), start).await
            }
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

fn load_application(flags: &NodeFlags) -> Result<Arc<App>, VerbError> {
    Ok(Arc::new(application::load(&flags.application.app_dir, &flags.application.overrides())?))
}

/// Runs a node with a store until a signal. `start` starts its partition, when the store and the streams are ready.
async fn serve_partition(
    settings: Settings,
    flags: &NodeFlags,
    start: impl FnOnce(&Common, HeedStore) -> Result<Node, ServeError>,
) -> Result<(), VerbError> {
    let name = settings.node().name();
    let app = &load_application(flags)?;
    warn_if_adopting(&settings);
    let metrics = telemetry::metrics(crate::cli::COMMIT)?;
    let store = open_store(&settings, app)?;

    let guard = Guard::new(settings.admin_token()?.as_ref()).with_clients(settings.list(Key::TlsClientNames));

    // Without the flag, other machines need credentials; `ListenerAccess` has `None` for that.
    let unauthenticated = settings.is_on(Key::AllowUnauthenticated).then_some(true);
    let access = ListenerAccess { unauthenticated, admin: Some(guard.clone()) };
    let tls = tls::server(&settings)?;
    let (listener, address) = bind(&settings, &access).await?;

    let connection = connect(&settings).await?;
    let mut signals = Signals::listen().map_err(|source| VerbError::System { what: "signals", source })?;

    // The wait for the broker can be long. Meanwhile a temporary server answers the probes.
    let endpoint = Endpoint { address, access: &access, tls: tls.clone() };
    let (starting, listener) = Starting::answer(name, listener, endpoint, &connection, &metrics)?;
    let has_checkpoints = node_store::has_checkpoints(&store);
    // A store that has applied messages without a record of its tenants may have rows of all tenants.
    let has_every_tenant = has_checkpoints && !node_store::is_placed(&store);
    let (broker, placed, erased) = tokio::select! {
        prepared = prepare(&connection, app, &settings, has_checkpoints, has_every_tenant) => prepared?,
        _ = signals.requested() => return Ok(()),
    };

    let secrets = if settings.node() == NodeKind::Runner { secrets(&settings) } else { Secrets::new(None) };
    let read = Some(manifest_reader(&flags.application));
    let common =
        Common { app: Arc::clone(app), broker, settings, secrets, read, peers: Vec::new(), placed, erased };
    let directory = Path::new(common.settings.text(Key::Data)).join(common.settings.store_name());
    let backup = admin::http::backup(store.snapshots(), directory.clone());
    let node = start(&common, store)?;
    drop(starting);

    let (stop, stopping) = watch::channel(false);
    let host = Host::new(&common.settings, Some(&directory));
    let time_zones = &flags.application.time_zones;
    let info = super::info::of(app, std::slice::from_ref(&node), time_zones, common.settings.to_json(), host);
    let partitions = vec![(name, node.status.clone())];
    let parts =
        probes::Parts { broker: Some(connection), partitions, draining: stopping.clone(), metrics, info };
    let probes = Probes::new(parts).start_sampling(&common.settings.store_name());

    let admin = guard.around(node::admin_router(&common, &[&node], &probes, stopping.clone()).merge(backup));
    let services = services(&common.settings, address, &guard, node.services.clone());
    let introspection = introspection::router(&probes, node.grpc_services);
    let router = admin.merge(services).merge(probes.router()).merge(introspection);
    let url = format!("{}://{address}", tls::scheme(tls.as_ref()));
    let server = server::serve(listener, tls, access.check_origin(address, router), stopping);
    print(&format!("cloudlysis {} {name}   {url}   {}", env!("CARGO_PKG_VERSION"), contents(app)));

    // The listener accepts no new requests, the node drains, and then the last answers are sent.
    signals.requested().await;
    stop.send_replace(true);
    let stopped = node.stop().await;
    server::finish(server).await;
    Ok(stopped.done()?)
}

fn warn_if_adopting(settings: &Settings) {
    let has_consumers = matches!(settings.node(), NodeKind::Projection | NodeKind::Runner);
    if has_consumers && settings.is_on(Key::Adopt) {
        tracing::warn!(
            "`adopt` is set: this node takes over the consumers of other data directories; remove the setting after this \
             start, so that no consumer is taken over by mistake"
        );
    }
}

/// Opens the store of the node, unless a runner in another mode has a store for the same work.
fn open_store(settings: &Settings, app: &App) -> Result<HeedStore, VerbError> {
    let data = Path::new(settings.text(Key::Data));
    for name in settings.store_names_of_other_modes() {
        let store = data.join(name);
        if store.exists() {
            return Err(VerbError::AnotherMode { store });
        }
    }
    Ok(node_store::open(data, &settings.store_name(), app, settings)?)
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
fn secrets(settings: &Settings) -> Secrets {
    Secrets::new(Some(Path::new(settings.text(Key::SecretsDir))))
}

/// The services of a node for gateways. They need credentials, except for programs on the same machine.
fn services(settings: &Settings, address: SocketAddr, guard: &Guard, router: Router) -> Router {
    if settings.is_on(Key::AllowUnauthenticated) {
        tracing::warn!(
            "this node accepts calls without credentials: start the gateways with --admin-token-file, then remove \
             --allow-unauthenticated here (docs/operations/access.md)"
        );
        router
    } else if address.ip().is_loopback() && settings.file(Key::TlsClientCaFile).is_none() {
        // No credentials are needed here. `check_origin` refuses requests whose headers show that they are not local.
        ListenerAccess { unauthenticated: Some(false), admin: None }.check_origin(address, router)
    } else {
        guard.around(router)
    }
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
    connection: &Connection,
    app: &App,
    settings: &Settings,
    has_checkpoints: bool,
    has_every_tenant: bool,
) -> Result<(JetStreamClient, PartitionTenants, Erased), VerbError> {
    let broker = JetStreamClient::new(connection.clone());
    ensure_streams(connection, &broker, app, settings, has_checkpoints).await?;
    links::check(&broker, streams_written_by(settings.node())).await?;

    let placed = match settings.node() {
        NodeKind::Projection | NodeKind::Runner => {
            PartitionTenants::find(settings, &broker, has_every_tenant).await?
        }
        NodeKind::Aggregate | NodeKind::Gateway => PartitionTenants::all(),
    };
    if settings.node() == NodeKind::Runner && !has_checkpoints && !settings.is_on(Key::Adopt) {
        check_empty_runner(&broker, app, settings, &placed).await?;
    }

    let erased = erasure::find(&broker).await;
    Ok((broker, placed, erased))
}

/// The streams to which a node may publish.
const fn streams_written_by(node: NodeKind) -> &'static [PlatformStream] {
    match node {
        NodeKind::Aggregate => &[PlatformStream::AggregateEvents],
        NodeKind::Runner => &[PlatformStream::WorkflowCommands, PlatformStream::WorkflowEvents],
        NodeKind::Projection | NodeKind::Gateway => &[],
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
            Err(StreamsError::NoAnswer(stream)) => {
                tracing::info!(%stream, "waiting for the broker");
                tokio::time::sleep(STREAMS_PAUSE).await;
            }
            result => return result,
        }
    }
}

/// Waits for the broker, creates missing streams if that is allowed, and checks the existing ones.
async fn ensure_streams(
    connection: &Connection,
    broker: &JetStreamClient,
    app: &App,
    settings: &Settings,
    has_checkpoints: bool,
) -> Result<(), VerbError> {
    let if_missing = if settings.is_on(Key::Bootstrap) { IfMissing::Create } else { IfMissing::Fail };

    // Only the time in which the broker answers counts towards `STREAMS_WITHIN`.
    let mut missing_since = None;
    loop {
        tracing::debug!("waiting for the connection");
        if !connection.is_connected() {
            missing_since = None;
        }
        connection.established().await?;

        let capacity = settings.stream_capacity();
        match streams::ensure(broker, Application::of(app), capacity, if_missing, |_| has_checkpoints).await {
            Err(StreamsError::NoAnswer(stream)) => {
                tracing::info!(%stream, "waiting for the broker");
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

/// Returns a function that reads the manifests from their folder.
pub(super) fn manifest_reader(arguments: &ApplicationArguments) -> Read {
    let folder = arguments.app_dir.clone();
    let vars = arguments.overrides();
    Arc::new(move || application::load(&folder, &vars))
}

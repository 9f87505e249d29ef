//! `cloudlysis serve`: runs one node.

use super::node::{self, Common, Node};
use super::starting::Starting;
use super::validate::contents;
use super::{CommandError, node_store, print};
use super::{embedded, gateway};
use crate::admin::reload::Read;
use crate::cli::{Flags, NodeFlags, Serve};
use crate::host::Host;
use crate::placement::PartitionTenants;
use crate::probes::{self, Probes};
use crate::server::ListenerAccess;
use crate::settings::{Key, NodeKind, Settings};
use crate::shutdown::Signals;
use crate::token::Guard;
use crate::{admin, application};
use crate::{erasure, introspection, server, telemetry, tls};
use axum::Router;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_io_nats::streams::{self, Application, IfMissing, StreamsError};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Pause between attempts to check the streams.
const STREAMS_PAUSE: Duration = Duration::from_secs(1);
/// How long to wait for another node to create missing streams.
const STREAMS_WITHIN: Duration = Duration::from_secs(10);

pub(super) async fn run(serve: Serve) -> Result<(), CommandError> {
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
fn load_settings(node: NodeKind, flags: &impl Flags) -> Result<Option<Settings>, CommandError> {
    let settings = Settings::load(node, &flags.sources())?;
    // A configuration with an invalid token is refused here too, because the node would not start.
    settings.admin_token()?;
    let NodeFlags { dump_config, json, .. } = flags.node();
    match (dump_config, json) {
        (false, _) => return Ok(Some(settings)),
        (true, false) => print(settings.to_toml().trim_end()),
        (true, true) => print(&settings.to_json().to_string()),
    }
    Ok(None)
}

fn load_application(flags: &NodeFlags) -> Result<Arc<App>, CommandError> {
    Ok(Arc::new(application::load(&flags.application.app_dir, &flags.application.overrides())?))
}

async fn serve_partition(
    settings: Settings,
    flags: &NodeFlags,
    start: impl FnOnce(&Common, HeedStore) -> Result<Node, CommandError>,
) -> Result<(), CommandError> {
    let name = settings.node().name();
    let app = &load_application(flags)?;
    let has_consumers = matches!(settings.node(), NodeKind::Projection | NodeKind::Runner);
    if has_consumers && settings.is_on(Key::Adopt) {
        tracing::warn!(
            "`adopt` is set: this node takes over the consumers of other data directories; remove the setting after this \
             start, so that no consumer is taken over by mistake"
        );
    }
    let metrics = telemetry::metrics()?;
    let data = Path::new(settings.text(Key::Data));
    if let Some(store) =
        settings.store_names_of_other_modes().iter().map(|name| data.join(name)).find(|path| path.exists())
    {
        return Err(CommandError::AnotherMode { store });
    }
    let store = node_store::open(data, &settings.store_name(), app)?;
    let guard = Guard::new(settings.admin_token()?.as_ref()).with_clients(settings.list(Key::TlsClientNames));
    let unauthenticated = settings.is_on(Key::AllowUnauthenticated).then_some(true);
    let (openness, tls) =
        (ListenerAccess { unauthenticated, admin: Some(guard.clone()) }, tls::server(&settings)?);
    let listener = server::bind(settings.text(Key::Listen), &openness).await?;
    let address = listener
        .local_addr()
        .map_err(|source| CommandError::System { what: "a listener's address", source })?;
    let connection = connect(&settings).await?;
    let mut signals = Signals::listen().map_err(|source| CommandError::System { what: "signals", source })?;
    let (starting, listener) =
        Starting::answer(name, listener, (address, &openness, tls.clone()), &connection, &metrics)?;
    let has_history = node_store::has_history(&store);
    let prepared = tokio::select! {
        prepared = prepare(&connection, (app, &settings), has_history, has_history && !node_store::is_placed(&store)) => prepared?,
        _ = signals.requested() => return Ok(()),
    };
    let (broker, placed, erased) = prepared;
    let secrets = if settings.node() == NodeKind::Runner { secrets(&settings) } else { Secrets::new(None) };
    let (folder, vars) = (flags.application.app_dir.clone(), flags.application.overrides());
    let read: Read = Arc::new(move || application::load(&folder, &vars));
    let common = Common {
        app: Arc::clone(app),
        broker,
        settings,
        secrets,
        read: Some(read),
        peers: Vec::new(),
        placed,
        erased,
    };
    let directory = Path::new(common.settings.text(Key::Data)).join(common.settings.store_name());
    let backup = admin::http::backup(store.snapshots(), directory.clone());
    let node = start(&common, store)?;
    drop(starting);
    let (stop, stopping) = watch::channel(false);
    let status = node.status.clone();
    let probes = Probes::new(probes::Parts {
        broker: Some(connection),
        partitions: vec![(name, status)],
        draining: stopping.clone(),
        metrics,
        info: super::info::of(
            app,
            std::slice::from_ref(&node),
            &flags.application.time_zones,
            common.settings.to_json(),
            Host::new(&common.settings, Some(&directory)),
        ),
    })
    .start_sampling(&common.settings.store_name());
    let admin = guard.around(node::admin_router(&common, &[&node], &probes, stopping.clone()).merge(backup));
    let services = services(&common.settings, address, &guard, node.services.clone());
    let introspection = introspection::router(&probes, node.grpc_services);
    let router = admin.merge(services).merge(probes.router()).merge(introspection);
    let url = format!("{}://{address}", tls::scheme(tls.as_ref()));
    let server = server::serve(listener, tls, openness.check_origin(address, router), stopping);
    print(&format!("cloudlysis {} {name}   {url}   {}", env!("CARGO_PKG_VERSION"), contents(app)));
    signals.requested().await;
    stop.send_replace(true);
    let stopped = node.stop().await;
    server::finish(server).await;
    stopped.done()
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
        ListenerAccess { unauthenticated: Some(false), admin: None }.check_origin(address, router)
    } else {
        guard.around(router)
    }
}

pub(super) async fn connect(settings: &Settings) -> Result<Connection, CommandError> {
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
    (app, settings): (&App, &Settings),
    has_history: bool,
    has_every_tenant: bool,
) -> Result<(JetStreamClient, PartitionTenants, Erased), CommandError> {
    let broker = JetStreamClient::new(connection.clone());
    ensure_streams(connection, &broker, (app, settings), has_history).await?;
    let placed = match settings.node() {
        NodeKind::Projection | NodeKind::Runner => {
            PartitionTenants::find(settings, &broker, has_every_tenant).await?
        }
        NodeKind::Aggregate | NodeKind::Gateway => PartitionTenants::all(),
    };
    let erased = erasure::find(&broker).await;
    Ok((broker, placed, erased))
}

/// Waits for the broker, creates missing streams if that is allowed, and checks the existing ones.
async fn ensure_streams(
    connection: &Connection,
    broker: &JetStreamClient,
    (app, settings): (&App, &Settings),
    has_history: bool,
) -> Result<(), CommandError> {
    let if_missing = if settings.is_on(Key::Bootstrap) { IfMissing::Create } else { IfMissing::Fail };
    let mut missing_since = None;
    loop {
        tracing::debug!("waiting for the connection");
        if !connection.is_connected() {
            missing_since = None;
        }
        connection.established().await?;
        match streams::ensure(broker, Application::of(app), settings.stream_capacity(), if_missing, |_| {
            has_history
        })
        .await
        {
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

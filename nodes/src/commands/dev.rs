//! `cloudlysis dev`: runs all nodes in one process.

mod saved;

use super::embedded;
use super::node::{self, Common, Node};
use super::services::Services;
use super::stopped::Stopped;
use super::validate::contents;
use super::{CommandError, node_store, print};
use crate::admin::events::Events;
use crate::admin::reload::Read;
use crate::application;
use crate::application::watch::Watch;
use crate::cli::DevArguments;
use crate::gateway::{self, Upstreams};
use crate::placement::PartitionTenants;
use crate::probes::{self, Probes};
use crate::proto::admin::runner_admin_server;
use crate::server;
use crate::server::ListenerAccess;
use crate::settings::{Key, NodeKind, SettingSources, Settings, layers};
use crate::shutdown::Signals;
use crate::token::{Guard, Token};
use crate::{erasure, introspection, telemetry, upstream};
use axum::Router;
use cloudlysis_core::wire::stream::StreamCapacity;
use cloudlysis_io_nats::access::Access;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::streams::{self, Application, IfMissing};
use serde_json::json;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::watch;

/// After this time, `dev` prints which parts are not ready.
const READY_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn run(arguments: DevArguments) -> Result<(), CommandError> {
    let started = Instant::now();
    let mut signals = Signals::listen().map_err(|source| CommandError::System { what: "signals", source })?;
    let metrics = telemetry::metrics()?;
    // The watch starts first, so that no change is missed.
    let watch = (!arguments.no_watch).then(|| Watch::start(&arguments.application.app_dir));
    let (folder, vars) = (arguments.application.app_dir.clone(), arguments.application.overrides());
    let read: Read = Arc::new(move || application::load(&folder, &vars));
    let app = Arc::new(read()?);
    let secrets = Secrets::new(arguments.secrets_dir.as_deref());
    node::check_secrets(&app, &secrets)?;
    let aggregate_store = node_store::open(&arguments.data, "aggregate", &app)?;
    let projection_store = node_store::open(&arguments.data, "projection", &app)?;
    let runner_store = node_store::open(&arguments.data, "runner", &app)?;
    let stores = [&aggregate_store, &projection_store, &runner_store];
    let has_history = stores.into_iter().any(node_store::has_history);
    let data = arguments.data.display();
    print(&format!(
        "cloudlysis {} dev   {}   data {data} ({})",
        env!("CARGO_PKG_VERSION"),
        app.name,
        if has_history { "existing" } else { "new" }
    ));
    let adopt = if arguments.adopt { "true" } else { "false" };
    let projection_settings = settings(NodeKind::Projection, &[(Key::Adopt, adopt)])?;
    let runner_settings = [(Key::Adopt, adopt), (Key::Dispatch, arguments.dispatch.get().as_str())];
    let runner_settings = settings(NodeKind::Runner, &runner_settings)?;
    let deadlines = settings(NodeKind::Gateway, &[])?.deadlines();
    let settings = settings(NodeKind::Aggregate, &[])?;
    let token = arguments.admin_token_file.as_deref().map(Token::read).transpose()?;
    let guard = Guard::new(token.as_ref());
    let openness =
        ListenerAccess { unauthenticated: Some(arguments.allow_unauthenticated), admin: Some(guard.clone()) };
    let gateway_listener = server::bind(&arguments.listen, &openness).await?;
    let gateway_address = address(&gateway_listener)?;
    let dev_services = if arguments.services { &app.dev_services[..] } else { &[] };
    let services = tokio::select! {
        services = Services::start(dev_services) => services?,
        _ = signals.requested() => return Ok(()),
    };
    let embedded = match &arguments.broker {
        Some(_) => None,
        None => {
            let (listen, sync) = (arguments.broker_listen, arguments.broker_sync);
            Some(embedded::start_near(listen, arguments.data.join("broker"), sync).await?)
        }
    };
    let embedded_url = embedded.as_ref().map(|running| Address::from(format!("nats://{}", running.address)));
    let broker_url = embedded_url.or(arguments.broker).expect("without --broker there is an embedded one");
    let connection = Connection::open(&Options {
        url: broker_url.clone(),
        access: if embedded.is_some() { Access::default() } else { arguments.access.access() },
        name: "cloudlysis-dev".into(),
        fail_fast: true,
        seed: u64::from(std::process::id()),
    })
    .await?;
    let broker = JetStreamClient::new(connection.clone());
    let note = if embedded.is_some() { "   embedded, for development only" } else { "" };
    print(&format!("  broker    {broker_url}{note}"));
    streams::ensure(&broker, Application::of(&app), StreamCapacity::DEVELOPMENT, IfMissing::Create, |_| {
        has_history
    })
    .await?;

    let erased = erasure::find(&broker).await;
    let common = Common {
        app: Arc::clone(&app),
        broker,
        settings,
        secrets,
        read: Some(read),
        peers: Vec::new(),
        placed: PartitionTenants::all(),
        erased,
    };
    let (stop_inner, stopping_inner) = watch::channel(false);
    let (stop_edge, stopping_edge) = watch::channel(false);
    let aggregate = node::aggregate(&common, aggregate_store)?;
    let projection = node::projection(&common.with_settings(projection_settings), projection_store)?;
    let internal = ListenerAccess { unauthenticated: Some(false), admin: None };
    let inner = server::bind("127.0.0.1:0", &internal).await?;
    let inner_address = address(&inner)?;
    let inner_url = format!("http://{inner_address}");
    let peers = [&aggregate, &projection].into_iter().filter_map(|node| node.peer.clone()).collect();
    let of_runner = Common { peers, ..common.with_settings(runner_settings) };
    let runner = node::runner(&of_runner, runner_store, upstream::channel(&inner_url)?)?;
    let inner_router = [&aggregate, &projection, &runner]
        .into_iter()
        .fold(Router::new(), |router, node| router.merge(node.services.clone()));
    let inner_server =
        server::serve(inner, internal.check_origin(inner_address, inner_router), stopping_inner);
    let upstreams = Upstreams {
        aggregate: upstream::channel(&inner_url)?,
        projections: vec![upstream::channel(&inner_url)?],
        runners: vec![upstream::channel(&inner_url)?],
        deadlines,
    };
    let gateway_url = format!("http://{gateway_address}");
    let nodes = [aggregate, projection, runner];
    let settings = json!({ "broker": broker_url.to_string(), "data": data.to_string() });
    let probes = Probes::new(probes::Parts {
        broker: Some(connection.clone()),
        partitions: nodes.iter().map(|node| (node.name, node.status.clone())).collect(),
        draining: stopping_edge.clone(),
        metrics,
        info: node::info(&app, &nodes, &arguments.application.time_zones, settings),
    });
    let deadline = common.settings.time(Key::DrainDeadlineMs);
    let [aggregate, projection, runner] = &nodes;
    let events = Events::new(common.broker.clone(), stopping_edge.clone());
    // The runner is drained first, because it needs the others.
    let admin = guard.around(node::admin_router(&[runner, projection, aggregate], events, deadline));
    let grpc = server::grpc(gateway::services(&upstreams));
    let grpc_services = [gateway::GRPC_SERVICES, &[runner_admin_server::SERVICE_NAME]].concat();
    let introspection = introspection::router(&probes, &grpc_services).await;
    let reloader = runner.reloader();
    let (started_with, current) = (Arc::clone(&app), reloader.clone());
    let current_app = move || match &current {
        Some(reloader) => reloader.app(),
        None => Arc::clone(&started_with),
    };
    let router = gateway::router(upstreams, Box::new(current_app))
        .merge(probes.router())
        .merge(admin)
        .merge(grpc)
        .merge(introspection);
    let edge_server =
        server::serve(gateway_listener, openness.check_origin(gateway_address, router), stopping_edge);
    print(&format!("  gateway   {gateway_url}"));
    print(&format!("  loaded    {}", contents(&app)));
    let use_saved_manifests = saved::follow(watch, reloader);
    tokio::select! {
        _ = signals.requested() => {}
        ((), ()) = async { tokio::join!(print_readiness(&probes, started), use_saved_manifests) } => {
            signals.requested().await;
        }
    }
    // First the gateway accepts no new requests, then the nodes finish their work. The aggregate node stops last, because
    // the others need it.
    stop_edge.send_replace(true);
    let [aggregate, projection, runner] = nodes;
    let stopped = runner.stop().await.and(projection.stop().await);
    let stopped = stopped.and(stop_last(aggregate, inner_server, &stop_inner).await);
    server::finish(edge_server).await;
    services.stop().await;
    if let Some(running) = embedded {
        connection.expect_loss();
        embedded::stop(running).await?;
    }
    stopped.done()
}

/// The settings of a node in this process, from its environment variables. The flags of `dev` have priority.
fn settings(node: NodeKind, flags: &[(Key, &str)]) -> Result<Settings, CommandError> {
    let (env, ignored) = layers::split_environment_for_dev(layers::environment(), node);
    if !ignored.is_empty() {
        print(&format!("  ignored   {}: for `serve` only", ignored.join(", ")));
    }
    let flags = flags.iter().map(|(key, text)| (key.name().to_owned(), (*text).to_owned())).collect();
    Ok(Settings::load(node, &SettingSources { env, flags, ..SettingSources::default() })?)
}

async fn stop_last(
    aggregate: Node,
    server: tokio::task::JoinHandle<()>,
    stop: &watch::Sender<bool>,
) -> Stopped {
    stop.send_replace(true);
    let stopped = aggregate.stop().await;
    server::finish(server).await;
    stopped
}

fn address(listener: &TcpListener) -> Result<std::net::SocketAddr, CommandError> {
    listener.local_addr().map_err(|source| CommandError::System { what: "a listener's address", source })
}

/// Prints when everything is ready. If that takes long, prints once what is not ready.
async fn print_readiness(probes: &Probes, started: Instant) {
    // Services may have been compiled before. That time does not count here.
    let waiting_since = Instant::now();
    let mut is_reported = false;
    loop {
        let reasons = probes.not_ready();
        if reasons.is_empty() {
            print(&format!("ready in {:.1} s", started.elapsed().as_secs_f64()));
            return;
        }
        let halted = reasons.iter().any(|reason| reason.contains("halted"));
        if !is_reported && (halted || waiting_since.elapsed() > READY_WITHIN) {
            print("not ready:");
            reasons.iter().for_each(|reason| print(&format!("  {reason}")));
            is_reported = true;
        }
        if halted {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

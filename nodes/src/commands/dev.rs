//! `cloudlysis dev`: runs all nodes in one process.

mod saved;

use super::embedded;
use super::gateway::{GatewayListener, audit_stream};
use super::node::{self, Common};
use super::services::Services;
use super::validate::contents;
use super::{CommandError, node_store, print};
use crate::admin::reload::Read;
use crate::application;
use crate::application::watch::Watch;
use crate::authentication::read_grants;
use crate::cli::DevArguments;
use crate::gateway::{Gateway, Upstreams, console};
use crate::host::Host;
use crate::placement::PartitionTenants;
use crate::probes::{self, Probes};
use crate::server;
use crate::settings::{Key, NodeKind, SettingSources, Settings, layers};
use crate::shutdown::Signals;
use crate::token::{Guard, Token};
use crate::upstream::{Local, Upstream};
use crate::{erasure, telemetry};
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
    let projection_settings =
        settings(NodeKind::Projection, &[(Key::Adopt, adopt), (Key::ViewsAlwaysPromote, "true")])?;
    let runner_settings = [(Key::Adopt, adopt), (Key::Dispatch, arguments.dispatch.get().as_str())];
    let runner_settings = settings(NodeKind::Runner, &runner_settings)?;
    let gateway_settings = settings(
        NodeKind::Gateway,
        &[
            (Key::Listen, &arguments.listen),
            (Key::AllowUnauthenticated, &arguments.allow_unauthenticated.to_string()),
            (Key::AccessFile, arguments.grants.as_deref().unwrap_or_default()),
        ],
    )?;
    let settings = settings(NodeKind::Aggregate, &[])?;
    let token = arguments.admin_token_file.as_deref().map(Token::read).transpose()?;
    let guard = Guard::new(token.as_ref());
    let listener = GatewayListener::bind(&gateway_settings, Some(guard.clone())).await?;
    // Before anything is started.
    gateway_settings.file(Key::AccessFile).map(|path| read_grants(path, Some(&app.roles))).transpose()?;
    let (starting, listener) = listener.answer_while_starting(&gateway_settings)?;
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
    let (stop_edge, stopping_edge) = watch::channel(false);
    let (aggregate, commands) = node::aggregate_and_commands(&common, aggregate_store)?;
    let (projection, queries) =
        node::projection_and_queries(&common.with_settings(projection_settings), projection_store)?;
    let peers = [&aggregate, &projection].into_iter().filter_map(|node| node.peer.clone()).collect();
    let of_runner = Common { peers, ..common.with_settings(runner_settings) };
    let runner = node::runner(&of_runner, runner_store, Upstream::of_commands(commands.clone()))?;
    let nodes = [aggregate, projection, runner];
    let settings = json!({ "broker": broker_url.to_string(), "data": data.to_string() });
    let probes = Probes::new(probes::Parts {
        broker: Some(connection.clone()),
        partitions: nodes.iter().map(|node| (node.name, node.status.clone())).collect(),
        draining: stopping_edge.clone(),
        metrics,
        info: super::info::of(
            &app,
            &nodes,
            &arguments.application.time_zones,
            settings,
            Host::new(&gateway_settings, Some(&arguments.data)),
        ),
    })
    .start_sampling("dev");
    let [aggregate, projection, runner] = &nodes;
    // The runner is drained first, because it needs the others.
    let admin = node::admin_router(&common, &[runner, projection, aggregate], &probes, stopping_edge.clone());
    let router = nodes.iter().fold(admin, |router, node| router.merge(node.services.clone()));
    let upstreams = Upstreams::local(Upstream::local(Local { commands, queries: Some(queries), router }));
    let reloader = runner.reloader();
    let (started_with, current) = (Arc::clone(&app), reloader.clone());
    let current_app = move || match &current {
        Some(reloader) => reloader.app(),
        None => Arc::clone(&started_with),
    };
    let stream = gateway_settings
        .is_on(Key::AuditStream)
        .then(|| audit_stream(&gateway_settings, common.broker.clone()));
    let gateway = Gateway::start(&gateway_settings, guard, upstreams, Arc::new(current_app), stream)?;
    let (probes, gateway_url) = (probes.with_gateway(&gateway), listener.url());
    drop(starting);
    let edge_server = listener.serve(&gateway, &probes, &gateway_settings, stopping_edge);
    print(&format!("  gateway   {gateway_url}"));
    if console::is_served(&gateway_settings) {
        print(&format!("  console   {gateway_url}/console/"));
    }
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
    let stopped = stopped.and(aggregate.stop().await);
    server::finish(edge_server).await;
    gateway.finish().await;
    services.stop().await;
    if let Some(running) = embedded {
        embedded::stop(running, Some(&connection)).await?;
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

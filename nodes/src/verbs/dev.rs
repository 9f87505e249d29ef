//! `cloudlysis dev`: runs all nodes in one process.

mod parts;
mod saved;

use super::gateway::{GatewayListener, audit_stream};
use super::services::Services;
use super::validate::contents;
use super::{VerbError, print};
use crate::cli::DevArguments;
use cloudlysis_backends::admin::clock;
use cloudlysis_backends::admin::deployments::{Deployments, Work};
use cloudlysis_backends::admin::reload::Reloaders;
use cloudlysis_backends::runner::OutboxHold;
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::manifest::App;
use cloudlysis_gateway::authentication::read_grants;
use cloudlysis_gateway::gateway::{Gateway, console};
use cloudlysis_io_nats::clock::{Clock, skipped_ms};
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_process::application::watch::Watch;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::probes::Probes;
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_process::shutdown::Signals;
use cloudlysis_process::status::is_halt_reason;
use cloudlysis_process::token::{Guard, Token};
use cloudlysis_process::{erasure, server, telemetry};
use cloudlysis_serve::node::{self, Common};
use parts::{Broker, NodeSettings, Nodes, Stores};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// After this time, `dev` prints which parts are not ready.
const READY_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn run(arguments: DevArguments) -> Result<(), VerbError> {
    let started = Instant::now();
    let mut signals = Signals::listen().map_err(|source| VerbError::System { what: "signals", source })?;
    let metrics = telemetry::metrics(crate::cli::COMMIT)?;

    // The watch starts first, so that no change is missed.
    let watch = (!arguments.no_watch).then(|| Watch::start(&arguments.application.app_dir));
    let read = super::serve::manifest_reader(&arguments.application);
    let app = Arc::new(read()?);
    let secrets = Secrets::new(arguments.secrets_dir.as_deref());
    node::check_secrets(&app, &secrets)?;
    let settings = NodeSettings::load(&arguments)?;
    restore_clock(&arguments)?;
    let stores = Stores::open(&arguments.data, &app, &settings)?;
    print_heading(&app, &arguments.data, stores.has_checkpoints);

    let (guard, listener) = bind_gateway(&arguments, &settings.gateway, &app).await?;
    let listener = listener.with_admin_routes(stores.check_routes(), &guard);
    let (starting, listener) = listener.respond_while_starting(&settings.gateway)?;

    let url = listener.url();
    let dev_services = if arguments.services { &app.dev_services[..] } else { &[] };
    // Effects call the services that have an address. The others are workers, which call the gateway.
    let (servers, workers): (Vec<_>, Vec<_>) =
        dev_services.iter().cloned().partition(|service| service.ready.is_some());
    let services = tokio::select! {
        services = Services::start(&servers, &url) => services?,
        _ = signals.requested() => return Ok(()),
    };
    let broker = Broker::start(&arguments).await?;
    broker.ensure_streams(&app, stores.has_checkpoints).await?;
    if stores.is_runner_empty() && !arguments.adopt {
        broker.check_empty_runner(&app, &settings.runner).await?;
    }

    let versions = follow_versions(app, &secrets, &broker).await?;
    let app = versions.latest();
    let plans = saved::Plans {
        deployments: Deployments::new(versions.clone(), broker.client.clone()),
        work: Work { versions: versions.clone(), snapshots: stores.of_runner(), secrets: secrets.clone() },
    };

    let common = Common {
        app: Arc::clone(&app),
        versions,
        broker: broker.client.clone(),
        settings: settings.aggregate.clone(),
        secrets,
        read: Some(read),
        local_nodes: Vec::new(),
        reloaders: Reloaders::default(),
        hold: OutboxHold::default(),
        placed: PartitionTenants::all(),
        erased: erasure::find(&broker.client).await,
    };
    let (stop_listener, stopping) = watch::channel(false);
    let nodes = Nodes::start(&common, &settings, stores)?.with_clock(&arguments.data, &broker);
    let info = nodes.info(&common.versions, &arguments, &broker, &settings.gateway);
    let probes = nodes.probes(&broker, stopping.clone(), metrics, info);

    let gateway = start_gateway(&common, &settings.gateway, guard, &nodes, &probes, stopping.clone())?;
    let probes = gateway.add_findings(common.versions.add_findings(probes));

    // From here on the gateway answers, in place of the server that said "starting".
    drop(starting);
    let server = listener.serve(&gateway, &probes, &settings.gateway, stopping);
    print_gateway(&url, &settings.gateway, &app);

    let workers = Services::start(&workers, &url).await?;
    let use_saved_manifests = saved::follow(watch, nodes.reloader(), plans);

    // The process runs until a signal, even if the manifests are not watched.
    tokio::select! {
        _ = signals.requested() => {}
        ((), ()) = async { tokio::join!(print_readiness(&probes, started), use_saved_manifests) } => {
            signals.requested().await;
        }
    }

    // First the workers report their jobs, then the gateway accepts no new requests, then the nodes finish their work.
    workers.stop().await;
    stop_listener.send_replace(true);
    let stopped = nodes.stop().await;
    server::finish(server).await;
    gateway.finish().await;
    services.stop().await;
    broker.stop().await?;
    Ok(stopped.done()?)
}

fn restore_clock(arguments: &DevArguments) -> Result<(), VerbError> {
    if arguments.broker.is_some() {
        return Ok(());
    }
    clock::restore(&arguments.data)
        .map_err(|source| VerbError::System { what: "the file `clock` in the data directory", source })
}

/// Binds the address of the gateway. It also checks the grants, so that an error is reported before anything is started.
async fn bind_gateway(
    arguments: &DevArguments,
    settings: &Settings,
    app: &App,
) -> Result<(Guard, GatewayListener), VerbError> {
    let token = arguments.admin_token_file.as_deref().map(Token::read).transpose()?;
    let guard = Guard::new(token.as_ref());
    let listener = GatewayListener::bind(settings, Some(guard.clone())).await?;

    if let Some(path) = settings.file(Key::AccessFile) {
        read_grants(path, Some(&app.roles))?;
    }
    Ok((guard, listener))
}

/// After a deployment, `dev` runs the active version like every node.
async fn follow_versions(app: Arc<App>, secrets: &Secrets, broker: &Broker) -> Result<Versions, VerbError> {
    let secrets = secrets.clone();
    let check = move |app: &App| node::check_secrets(app, &secrets).map_err(|error| error.to_string());
    let versions = Versions::new(app, true, Arc::new(check));

    versions.follow_bucket(&broker.client).await.map_err(VerbError::Conflict)?;
    if let Some(deployed) = versions.deployed() {
        print(&format!("  version   {} is deployed, so the folder is not used", deployed.version()));
    }
    Ok(versions)
}

fn start_gateway(
    common: &Common,
    settings: &Settings,
    guard: Guard,
    nodes: &Nodes,
    probes: &Probes,
    stopping: watch::Receiver<bool>,
) -> Result<Arc<Gateway>, VerbError> {
    let upstreams = nodes.upstreams(common, probes, stopping);
    let stream = settings.is_on(Key::AuditStream).then(|| audit_stream(settings, common.broker.clone()));
    Ok(Gateway::start(settings, guard, upstreams, common.versions.clone(), common.secrets.clone(), stream)?)
}

fn print_heading(app: &App, data: &Path, has_checkpoints: bool) {
    let version = env!("CARGO_PKG_VERSION");
    let state = if has_checkpoints { "existing" } else { "new" };
    print(&format!("cloudlysis {version} dev   {}   data {} ({state})", app.name, data.display()));

    if skipped_ms() > 0 {
        print(&format!(
            "  clock     {}",
            super::clock::describe(&Clock::default().now().wall.rfc3339(), skipped_ms())
        ));
    }
}

fn print_gateway(url: &str, settings: &Settings, app: &App) {
    print(&format!("  gateway   {url}"));
    if console::is_served(settings) {
        print(&format!("  console   {url}/console/"));
    }
    for webhook in app.webhooks.values() {
        print(&format!("  webhook   {url}{}", webhook.path()));
    }
    print(&format!("  loaded    {}", contents(app)));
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

        let halted = reasons.iter().any(|reason| is_halt_reason(reason));
        if !is_reported && (halted || waiting_since.elapsed() > READY_WITHIN) {
            print("not ready:");
            reasons.iter().for_each(|reason| print(&format!("  {reason}")));
            is_reported = true;
        }

        // A halted node will never be ready.
        if halted {
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

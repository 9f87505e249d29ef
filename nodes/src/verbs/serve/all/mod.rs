//! `cloudlysis serve all`: runs all nodes in one process, alone or beside equal processes.
//!
//! ```text
//! request ─► listener ─┬─ no `cloudlysis-role` ─► gateway ─┬─► the aggregate node of this process
//!                      │                                   └─► the views and the runner of this process, or of a peer
//!                      └─ that header, and the admin token ─► that role, as if it were a separate node
//! ```
//!
//! | | without `--broker` | with it |
//! |---|---|---|
//! | NATS | the built-in server | that cluster |
//! | journal of the runner | local | in streams, shared with the peers |
//! | views | one copy | a replica in each process |

mod address;
mod backups;
mod built_in;
mod restored;
mod roles;

use super::process::Process;
use super::{application, check_streams, runners, secrets};
use crate::cli::NodeFlags;
use crate::verbs::{VerbError, gateway, print};
use cloudlysis_core::manifest::App;
use cloudlysis_gateway::authentication::read_grants;
use cloudlysis_gateway::gateway::{Gateway, console, routes};
use cloudlysis_io_nats::address::Address;
use cloudlysis_process::random::random_hex;
use cloudlysis_process::server;
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::shutdown::{ShutdownSource, Signals};
use cloudlysis_serve::peers::Peers;
use cloudlysis_serve::routing;
use roles::{Roles, Stores};
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

pub(super) async fn serve(settings: Settings, flags: &NodeFlags) -> Result<(), VerbError> {
    let versions = application::load(flags, &settings)?;
    let app = versions.latest();
    if let Some(path) = settings.file(Key::AccessFile) {
        read_grants(path, versions.has_folder().then_some(&app.roles))?;
    }
    address::check(&settings)?;
    built_in::check_data_directory(&settings)?;

    let settings = with_admin_token(settings)?;
    let stores = Stores::open(&settings, &app)?;
    let (settings, server) = built_in::start(settings).await?;

    let result = async {
        let (process, signals) = Process::start(settings, flags, versions).await?;
        let connection = process.broker.connection().clone();
        let result = run(process, signals, stores).await;
        connection.expect_loss();
        result
    };
    let result = result.await;
    built_in::stop(server).await?;
    result
}

/// The roles skip the access rules. So they need a token wherever the gateway asks callers for one, or other machines can connect.
fn with_admin_token(settings: Settings) -> Result<Settings, VerbError> {
    let needs_token = settings.file(Key::AccessFile).is_some() || settings.is_on(Key::AllowUnauthenticated);
    if !needs_token || settings.admin_token()?.is_some() {
        return Ok(settings);
    }

    if settings.can_have_peers() {
        return Err(VerbError::Argument(
            "the processes need an admin token to call each other: give all the same --admin-token-file, or use the --config that \
             `cloudlysis setup` writes"
                .to_owned(),
        ));
    }
    Ok(settings.with(Key::AdminToken, random_hex().into()))
}

async fn run(process: Process<'_>, mut signals: Signals, stores: Stores) -> Result<(), VerbError> {
    let settings = process.settings.clone();
    gateway::warn_if_open(&settings);

    // The wait for the broker can be long. Meanwhile a temporary server answers the probes.
    let mut starting = process.respond_to_probes()?;
    let prepared = async {
        check_streams(&process.broker, &process.versions, &settings, stores.has_checkpoints()).await?;
        stores.prepare(&process).await
    };
    let erased = tokio::select! {
        erased = prepared => erased?,
        _ = signals.requested() => return Ok(()),
    };

    let app = &process.versions.latest();
    let peers = find_peers(&process).await?;
    let (drain, draining) = watch::channel(false);
    let mut roles = Roles::start(&process, app, stores, &erased, &peers, draining)?;

    let gateway = start_gateway(&process, &roles)?;
    let backups = backups::Schedule::start(&settings, peers.own_url())?;
    let probes = gateway.add_findings(roles.probes.clone()).with_findings(backups.findings());
    let of_gateway = routes::router(&gateway, &probes, &settings.of_role(NodeKind::Gateway));
    let routes = routing::by_role(of_gateway, roles.routes.clone(), process.guard.clone());

    let (stop_listener, listener_stops) = watch::channel(false);
    let mut server = None;
    let serve_until_signal = async {
        tokio::select! {
            () = restored::wait_for_runner(&process, app, &probes, &mut starting) => {}
            _ = signals.requested() => return Instant::now(),
        }
        if server.insert(process.serve(routes, listener_stops)).is_err() {
            return Instant::now();
        }
        print_addresses(&process, app);
        // Without another handle of the socket, the listener refuses new connections when it stops.
        drop((starting, process));

        let source = signals.requested().await;
        drain.send_replace(true);
        // `/ready` now fails, but the gateway still serves: load balancers need time to react.
        let waits = source == ShutdownSource::Supervisor;
        Instant::now() + settings.time(Key::ShutdownDelayMs) * waits.into()
    };
    let of_runner = roles.run_until(serve_until_signal).await;

    drop((backups, peers));
    drain.send_replace(true);
    stop_listener.send_replace(true);
    let of_others = roles.stop().await;
    if let Some(server) = server {
        server::finish(server?).await;
    }
    gateway.finish().await;
    Ok(of_runner?.and(of_others).done()?)
}

async fn find_peers(process: &Process<'_>) -> Result<Arc<Peers>, VerbError> {
    let Process { settings, address, broker, .. } = process;
    let url = address::advertised(settings, *address).await;
    let peers = Peers::new(runners::machine_name().unwrap_or_default(), url, settings.admin_token()?);
    if settings.can_have_peers() {
        peers.join(broker);
    }
    Ok(peers)
}

fn start_gateway(process: &Process<'_>, roles: &Roles<'_>) -> Result<Arc<Gateway>, VerbError> {
    let Process { broker, guard, versions, .. } = process;
    let settings = &process.settings.of_role(NodeKind::Gateway);
    let audit = settings.is_on(Key::AuditStream).then(|| gateway::audit_stream(settings, broker.clone()));
    Ok(Gateway::start(
        settings,
        guard.clone(),
        roles.upstreams.clone(),
        versions.clone(),
        secrets(settings),
        audit,
    )?)
}

fn print_addresses(process: &Process<'_>, app: &App) {
    process.announce(app);
    print(&format!("  broker    {}", Address::from(process.settings.text(Key::Broker))));
    if console::is_served(&process.settings) {
        print(&format!("  console   {}/console/", process.url()));
    }
}

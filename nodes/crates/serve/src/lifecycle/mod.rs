//! The life of a process, which is the same for each set of roles.
//!
//! ```text
//! open: stores ─► built-in server ─► socket     run: streams ─► folder ─► version ─► roles ─► gateway ─► signal ─► stop
//! ```
//!
//! A process with all roles has a gateway, and serves each role to callers that have the admin token:
//!
//! ```text
//! request ─► listener ─┬─ no `cloudlysis-role` ─► gateway ─┬─► the aggregate node of this process
//!                      │                                   └─► the views and the runner of this process, or of a peer
//!                      └─ that header, and the admin token ─► that role, as if it were a separate node
//! ```
//!
//! The runner stops first, because it needs the others. Then the listener closes, and the other roles stop.

mod restored;
mod roles;
mod stores;

use crate::folder::Folder;
use crate::launch::Launch;
use crate::listener::Listener;
use crate::membership::Membership;
use crate::peers::Peers;
use crate::process::Process;
use crate::starting::Starting;
use crate::streams::{self, ensure_streams, watch_links};
use crate::{ServeError, address, built_in, gateway, replica_names};
use cloudlysis_backends::admin::deployments::Deployments;
use cloudlysis_backends::upstream::Upstream;
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_gateway::authentication::read_grants;
use cloudlysis_io_nats::availability;
use cloudlysis_io_nats::versions::Bucket;
use cloudlysis_nats_server::server::Running;
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_process::probes::{Findings, Probes};
use cloudlysis_process::random::random_hex;
use cloudlysis_process::server::{self, ListenerAccess};
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::shutdown::{ShutdownSource, Signals};
use cloudlysis_process::token::Guard;
use cloudlysis_process::{application, erasure, telemetry};
use roles::{Others, Roles};
use std::sync::Arc;
use stores::Stores;
use tokio::sync::watch;
use tokio::time::Instant;

/// A process that has its stores and its socket, and responds that it is starting.
pub struct Opened {
    process: Process,
    stores: Stores,
    listener: Listener,
    starting: Starting,
    /// The gateway of a separate runner.
    commands: Option<Upstream>,
    server: Option<Running>,
    pub signals: Signals,
}

/// A process whose roles have started.
pub struct Serving {
    /// They have the address of the built-in server.
    pub settings: Settings,
    /// The application at the start.
    pub app: Arc<App>,
    pub versions: Versions,
    pub url: String,
    /// The address at which other processes reach this one.
    pub advertised: String,
    pub probes: Probes,
    pub folder: Option<Folder>,
    /// Sets a warning of `/ready`.
    pub warning: watch::Sender<Option<String>>,
}

/// Opens the stores of a process, starts its built-in server if it has one, and binds its socket.
pub async fn open(settings: Settings, launch: Launch) -> Result<Opened, ServeError> {
    let mut settings = replica_names::of_process(settings);
    let versions = launch.versions(&settings)?;
    let has_all_roles = settings.node() == NodeKind::All;
    if has_all_roles {
        settings = check_all_roles(settings, &versions)?;
    }
    warn_if_adopting(&settings);

    let commands =
        (settings.node() == NodeKind::Runner).then(|| gateway::of_runner(&settings)).transpose()?;
    let metrics = telemetry::metrics(launch.commit)?;
    let stores = Stores::open(&settings, &versions.latest())?;
    let (guard, access) = access_of(&settings)?;
    let listener = Listener::bind(&settings, access).await?;
    let signals = Signals::listen().map_err(|source| ServeError::System { what: "signals", source })?;

    let sync = launch.development.map_or(SyncPolicy::Always, |development| development.sync);
    let (settings, server) = built_in::start(settings, sync).await?;
    let broker = streams::connect(&settings).await?;
    availability::watch(&broker);

    let machine = stores.of_role(NodeKind::Aggregate).map(|store| store.store_id().to_owned());
    let own_folder = versions.has_folder().then(|| launch.source.clone()).zip(machine);
    let deployments = Deployments::new(versions.clone(), broker.clone(), own_folder);
    let runner = stores.of_role(NodeKind::Runner);
    let folder =
        has_all_roles.then(|| Folder::new(&settings, &launch, &versions, &deployments, &broker, runner));
    let process = Process {
        launch: Arc::new(launch),
        address: listener.address,
        has_built_in_server: server.is_some(),
        member_store: None,
        other_stores: has_all_roles.then(Default::default),
        settings,
        versions,
        deployments,
        folder,
        metrics,
        broker,
        guard,
    };

    let starting = Starting::respond(&process, &listener)?;
    Ok(Opened { process, stores, listener, starting, commands, server, signals })
}

/// Reports errors of the settings before anything is started. Returns the settings with an admin token, if the roles need one.
fn check_all_roles(settings: Settings, versions: &Versions) -> Result<Settings, ServeError> {
    let grants = settings.file(Key::AccessFile);
    if let Some(path) = grants {
        read_grants(path, versions.has_folder().then_some(&versions.latest().roles))?;
    }
    address::check(&settings)?;
    built_in::check_data_directory(&settings)?;

    // The roles skip the access rules. So they need a token wherever the gateway asks callers for one, or other machines can
    // connect. In the second case, `dev` asks its user for one.
    let needs_token = grants.is_some() || (settings.is_on(Key::AllowUnauthenticated) && !settings.is_dev());
    if !needs_token || settings.admin_token()?.is_some() {
        return Ok(settings);
    }

    if settings.can_have_peers() {
        return Err(ServeError::Argument(
            "the processes need an admin token to call each other: give all the same --admin-token-file, or use the --config that \
             `cloudlysis setup` writes"
                .to_owned(),
        ));
    }
    Ok(settings.with(Key::AdminToken, random_hex().into()))
}

fn access_of(settings: &Settings) -> Result<(Guard, ListenerAccess), ServeError> {
    let guard = Guard::new(settings.admin_token()?.as_ref());
    if settings.node() == NodeKind::All {
        return Ok((guard.clone(), gateway::listener_access(settings, Some(guard))));
    }

    let guard = guard.with_clients(settings.list(Key::TlsClientNames));
    // Without the flag, other machines need credentials; `ListenerAccess` has `None` for that.
    let unauthenticated = settings.is_on(Key::AllowUnauthenticated).then_some(true);
    Ok((guard.clone(), ListenerAccess { unauthenticated, admin: Some(guard) }))
}

fn warn_if_adopting(settings: &Settings) {
    if Key::Adopt.is_of(settings.node()) && settings.is_on(Key::Adopt) {
        tracing::warn!(
            "`adopt` is set: this node takes over the consumers of other data directories; remove the setting after this \
             start, so that no consumer is taken over by mistake"
        );
    }
}

impl Opened {
    #[must_use]
    pub fn url(&self) -> String {
        self.listener.url()
    }

    #[must_use]
    pub const fn settings(&self) -> &Settings {
        &self.process.settings
    }

    /// The application of the folder.
    #[must_use]
    pub fn app(&self) -> Arc<App> {
        self.process.versions.latest()
    }

    /// Whether a store has applied messages of a stream.
    #[must_use]
    pub fn has_checkpoints(&self) -> bool {
        self.stores.has_checkpoints()
    }

    /// Ends the process without starting its roles.
    pub async fn abandon(self) -> Result<(), ServeError> {
        let Some(server) = self.server else { return Ok(()) };
        built_in::stop(server, Some(self.process.broker.connection())).await
    }

    /// Starts the roles, calls `until`, and stops them when that returns.
    pub async fn run(
        mut self,
        until: impl AsyncFnOnce(Serving, &mut Signals) -> ShutdownSource,
    ) -> Result<(), ServeError> {
        let server = self.server.take();
        let connection = self.process.broker.connection().clone();
        let mut membership = Membership::new(&self.process.broker);
        let result = Box::pin(self.serve(&mut membership, until)).await;
        membership.stop().await;

        if let Some(server) = server {
            built_in::stop(server, Some(&connection)).await?;
        }
        result
    }

    async fn serve(
        self,
        membership: &mut Membership,
        until: impl AsyncFnOnce(Serving, &mut Signals) -> ShutdownSource,
    ) -> Result<(), ServeError> {
        let Self { mut process, mut stores, listener, mut starting, commands, mut signals, .. } = self;

        // The wait for the broker can be long.
        let erased = tokio::select! {
            erased = prepare(&mut process, &mut stores, membership) => erased?,
            _ = signals.requested() => return Ok(()),
        };

        let peers = find_peers(&process).await?;
        if stores.of_role(NodeKind::Aggregate).is_some() {
            membership.detect_failures(peers.as_ref());
        }

        let (drain, draining) = watch::channel(false);
        let others = Others { gateway: commands, peers: peers.as_ref(), membership };
        let mut roles = Roles::start(&process, stores, &erased, others, draining)?;

        let (warning, warned) = watch::channel(None);
        let findings =
            move || Findings { not_ready: Vec::new(), warnings: Vec::from_iter(warned.borrow().clone()) };
        let (gateway, probes, routes) = roles.behind_gateway(&process, findings)?;

        let (stop_listener, listener_stops) = watch::channel(false);
        let mut server = None;
        let serve_until_signal = async {
            tokio::select! {
                () = restored::wait_for_runner(&process, &listener, &probes, &mut starting) => {}
                _ = signals.requested() => return Instant::now(),
            }
            if server.insert(listener.serve(routes, listener_stops)).is_err() {
                return Instant::now();
            }

            let url = listener.url();
            drop(listener);
            starting.finish().await;
            let advertised = peers.as_ref().map_or(url.clone(), |peers| peers.own_url().to_owned());
            let Process { settings, versions, folder, .. } = process.clone();
            let serving = Serving {
                settings,
                app: versions.latest(),
                versions: versions.clone(),
                url,
                advertised,
                probes,
                folder,
                warning,
            };

            let source = until(serving, &mut signals).await;
            drain.send_replace(true);
            Instant::now() + gateway::shutdown_delay(&process.settings, source)
        };
        let of_runner = roles.run_until(serve_until_signal).await;

        drop(peers);
        drain.send_replace(true);
        stop_listener.send_replace(true);
        let of_others = roles.stop().await;
        if let Some(server) = server {
            server::finish(server?).await;
        }
        if let Some(gateway) = gateway {
            gateway.finish().await;
        }
        of_runner?.and(of_others).done()
    }
}

/// Waits for the streams, and chooses the version with which the roles start. Returns the erased tenants.
async fn prepare(
    process: &mut Process,
    stores: &mut Stores,
    membership: &mut Membership,
) -> Result<Erased, ServeError> {
    stores.name_mirror(process).await?;
    refuse_renaming(process).await?;
    ensure_streams(&process.broker, &process.versions.latest(), &process.settings, stores.has_checkpoints())
        .await?;
    watch_links(&process.broker, process.settings.node()).await?;

    if process.settings.node() == NodeKind::All
        && process.settings.can_have_peers()
        && let Some(store) = stores.of_role(NodeKind::Aggregate)
    {
        let url = address::advertised(&process.settings, process.address).await;
        membership.register(&url, store.store_id()).await;
        process.member_store = Some(store.store_id().to_owned());
    }

    if let Some(folder) = &process.folder {
        folder.before_start(stores.last_application()?).await?;
    }
    process.versions.follow_bucket(&process.broker).await.map_err(ServeError::Conflict)?;

    stores.place(process).await?;
    Ok(erasure::find(&process.broker).await)
}

/// The versions have the name of their application, so no node could run them after a renaming of the streams. Only a
/// process that deploys its folder before it starts can add one with the new name.
async fn refuse_renaming(process: &Process) -> Result<(), ServeError> {
    let app = process.versions.latest();
    let Some(earlier) = &app.renamed_from else { return Ok(()) };
    process.broker.connection().established().await?;
    let bucket = Bucket(process.broker.clone());
    let Ok(Some(active)) = bucket.active().await else { return Ok(()) };

    let name = &app.name;
    let is_alone = process.folder.is_some() && !process.settings.can_have_peers();
    let is_renamed = application::load_stored(&active.app, &app.zones).is_ok_and(|own| own.name != *name);
    let has_earlier_folder = bucket.seen_folders().await.is_ok_and(|seen| !seen.is_empty());
    if is_renamed && !(is_alone && has_earlier_folder) {
        return Err(ServeError::Conflict(format!(
            "a deployed application cannot be renamed: start once with `app: {earlier}` and `renamed_from: {name}`, which gives \
             the data directory its name back"
        )));
    }
    Ok(())
}

async fn find_peers(process: &Process) -> Result<Option<Arc<Peers>>, ServeError> {
    let Process { settings, address, broker, .. } = process;
    if settings.node() != NodeKind::All {
        return Ok(None);
    }

    let url = address::advertised(settings, *address).await;
    let peers = Peers::new(address::machine_name().unwrap_or_default(), url, settings.admin_token()?);
    if settings.can_have_peers() {
        peers.join(broker);
    }
    Ok(Some(peers))
}

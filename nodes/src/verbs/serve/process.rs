//! The parts of a process with a store that outlive its node: its socket, its connection to the broker, and its metrics.

use super::{bind, connect, manifest_reader, secrets};
use crate::cli::NodeFlags;
use crate::verbs::validate::contents;
use crate::verbs::{VerbError, gateway, info, print};
use axum::Router;
use cloudlysis_backends::admin;
use cloudlysis_backends::admin::reload::Reloaders;
use cloudlysis_backends::runner::OutboxHold;
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::leaders;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::host::Host;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::probes::{self, Probes};
use cloudlysis_process::server::{self, ListenerAccess};
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_process::shutdown::Signals;
use cloudlysis_process::tls::{self, ServerTls};
use cloudlysis_process::token::Guard;
use cloudlysis_process::{introspection, telemetry};
use cloudlysis_serve::ServeError;
use cloudlysis_serve::node::{self, Common, Node};
use cloudlysis_serve::starting::{self, Endpoint, Socket, Starting};
use metrics_exporter_prometheus::PrometheusHandle;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::JoinHandle;

#[derive(Clone)]
pub(super) struct Process<'f> {
    pub(super) settings: Settings,
    pub(super) flags: &'f NodeFlags,
    pub(super) versions: Versions,
    pub(super) metrics: PrometheusHandle,
    pub(super) broker: JetStreamClient,
    pub(super) guard: Guard,
    pub(super) address: SocketAddr,
    access: ListenerAccess,
    tls: Option<ServerTls>,
    socket: Arc<Socket>,
}

/// A node that serves requests.
pub(super) struct Running {
    node: Node,
    stop: watch::Sender<bool>,
    server: JoinHandle<()>,
}

impl<'f> Process<'f> {
    /// Binds the socket, begins to connect, and listens for signals.
    pub(super) async fn start(
        settings: Settings,
        flags: &'f NodeFlags,
        versions: Versions,
    ) -> Result<(Self, Signals), VerbError> {
        warn_if_adopting(&settings);
        let metrics = telemetry::metrics(crate::cli::COMMIT)?;
        let guard = Guard::new(settings.admin_token()?.as_ref());

        let (guard, access) = if settings.node() == NodeKind::All {
            (guard.clone(), gateway::listener_access(&settings, Some(guard)))
        } else {
            let guard = guard.with_clients(settings.list(Key::TlsClientNames));
            // Without the flag, other machines need credentials; `ListenerAccess` has `None` for that.
            let unauthenticated = settings.is_on(Key::AllowUnauthenticated).then_some(true);
            (guard.clone(), ListenerAccess { unauthenticated, admin: Some(guard) })
        };
        let tls = tls::server(&settings)?;
        let (listener, address) = bind(&settings, &access).await?;
        let socket = Arc::new(Socket::new(listener)?);

        let mut broker = JetStreamClient::new(connect(&settings).await?);
        if settings.node() == NodeKind::All && settings.is_on(Key::ColocateLeaders) {
            broker = leaders::colocate(broker);
        }

        let signals = Signals::listen().map_err(|source| VerbError::System { what: "signals", source })?;
        Ok((
            Self { settings, flags, versions, metrics, broker, guard, address, access, tls, socket },
            signals,
        ))
    }

    /// The same process, as one of its roles sees it.
    pub(super) fn with_settings(&self, settings: Settings) -> Self {
        Self { settings, ..self.clone() }
    }

    /// Answers the probes while the node waits for the broker.
    pub(super) fn respond_to_probes(&self) -> Result<Starting, VerbError> {
        let name = self.settings.node().name();
        Ok(Starting::respond(
            name,
            &self.socket,
            self.endpoint(),
            self.broker.connection(),
            &self.metrics,
            &self.versions,
        )?)
    }

    /// Responds only to `/health` and `/ready`, with these probes.
    pub(super) fn respond_with(&self, probes: &Probes) -> Result<Starting, VerbError> {
        Ok(Starting::serve(&self.socket, self.endpoint(), probes.health_router(), starting::DETAIL)?)
    }

    fn endpoint(&self) -> Endpoint<'_> {
        Endpoint { address: self.address, access: &self.access, tls: self.tls.clone() }
    }

    /// Serves these routes until `stopping`.
    pub(super) fn serve(
        &self,
        routes: Router,
        stopping: watch::Receiver<bool>,
    ) -> Result<JoinHandle<()>, VerbError> {
        let routes = self.access.check_origin(self.address, routes);
        Ok(server::serve(self.socket.listener()?, self.tls.clone(), routes, stopping))
    }

    pub(super) fn url(&self) -> String {
        format!("{}://{}", tls::scheme(self.tls.as_ref()), self.address)
    }

    pub(super) fn announce(&self, app: &App) {
        let name = self.settings.node().name();
        print(&format!(
            "cloudlysis {} {name}   {}   {}",
            env!("CARGO_PKG_VERSION"),
            self.url(),
            contents(app)
        ));
    }

    pub(super) fn common(&self, app: &Arc<App>, placed: PartitionTenants, erased: Erased) -> Common {
        let is_runner = self.settings.node() == NodeKind::Runner;
        Common {
            app: Arc::clone(app),
            versions: self.versions.clone(),
            broker: self.broker.clone(),
            settings: self.settings.clone(),
            secrets: if is_runner { secrets(&self.settings) } else { Secrets::new(None) },
            read: Some(manifest_reader(&self.flags.application)),
            local_nodes: Vec::new(),
            reloaders: Reloaders::default(),
            hold: OutboxHold::default(),
            placed,
            erased,
        }
    }

    /// Starts a node with `start`, and serves it.
    pub(super) fn start_node(
        &self,
        common: &Common,
        store: HeedStore,
        start: impl FnOnce(&Common, HeedStore) -> Result<Node, ServeError>,
    ) -> Result<Running, VerbError> {
        let backup = backup_routes(common, &store);
        let directory = store.directory().to_owned();
        let node = start(common, store)?;

        let (stop, stopping) = watch::channel(false);
        let parts = self.parts_of_probes(&[&node], &directory, stopping.clone());
        let findings = Arc::clone(&node.findings);
        let probes = self.versions.add_findings(Probes::new(parts).with_findings(move || findings()));
        let probes = probes.start_sampling(&self.settings.store_name());

        let routes = self.routes_of(common, &node, &probes, backup);
        Ok(Running { node, stop, server: self.serve(routes, stopping)? })
    }

    /// What the probes say about these nodes. `directory` is on the disk of their stores.
    pub(super) fn parts_of_probes(
        &self,
        nodes: &[&Node],
        directory: &Path,
        draining: watch::Receiver<bool>,
    ) -> probes::Parts {
        let Self { settings, flags, versions, broker, metrics, .. } = self;
        let host = Host::new(settings, Some(directory));
        probes::Parts {
            broker: Some(broker.connection().clone()),
            partitions: nodes.iter().map(|node| (node.name, node.status.clone())).collect(),
            draining,
            metrics: metrics.clone(),
            info: info::of(
                versions,
                nodes,
                &flags.application,
                settings.to_json(),
                host,
                Some(broker.names()),
            ),
        }
    }

    /// All routes of a node with a local journal.
    pub(super) fn routes_of(&self, common: &Common, node: &Node, probes: &Probes, backup: Router) -> Router {
        let admin = node::admin_router(common, &[node], probes, probes.draining()).merge(backup);
        let routes = self.guard.around(admin).merge(self.protect(node.services.clone()));
        routes.merge(probes.router()).merge(introspection::router(probes, node.grpc_services))
    }

    /// The services of a node for gateways need credentials, except for programs on the same machine.
    pub(super) fn protect(&self, services: Router) -> Router {
        if self.settings.is_on(Key::AllowUnauthenticated) {
            tracing::warn!(
                "this node accepts calls without credentials: start the gateways with --admin-token-file, then remove \
                 --allow-unauthenticated here (docs/reference/access.md)"
            );
            services
        } else if self.address.ip().is_loopback() && self.settings.file(Key::TlsClientCaFile).is_none() {
            // No credentials are needed here. `check_origin` refuses requests whose headers show that they are not local.
            ListenerAccess { unauthenticated: Some(false), admin: None }.check_origin(self.address, services)
        } else {
            self.guard.around(services)
        }
    }
}

impl Running {
    /// The listener accepts no new requests, the node drains, and then the last answers are sent.
    pub(super) async fn stop(self) -> Result<(), VerbError> {
        self.stop.send_replace(true);
        let stopped = self.node.stop().await;
        server::finish(self.server).await;
        Ok(stopped.done()?)
    }
}

pub(super) fn backup_routes(common: &Common, store: &HeedStore) -> Router {
    admin::http::backup(store.snapshots(), store.directory().to_owned(), common.hold.clone())
}

fn warn_if_adopting(settings: &Settings) {
    if Key::Adopt.is_of(settings.node()) && settings.is_on(Key::Adopt) {
        tracing::warn!(
            "`adopt` is set: this node takes over the consumers of other data directories; remove the setting after this \
             start, so that no consumer is taken over by mistake"
        );
    }
}

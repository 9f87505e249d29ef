//! The nodes of `serve all`: their stores, how they call each other, and the order in which they stop.

use super::super::manifests::{Manifests, refuse_if_plan_is_needed};
use super::super::process::{Process, backup_routes};
use super::super::runners::{self, Runner};
use super::super::{attach, open_local_store, prepare, sink, with_replica_name};
use crate::verbs::{VerbError, gateway};
use axum::Router;
use cloudlysis_backends::aggregate::Commands;
use cloudlysis_backends::projection::Queries;
use cloudlysis_backends::upstream::{Bearer, Local, Pool, Upstream};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_gateway::gateway::Upstreams;
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::erasure;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::probes::{Findings, Probes};
use cloudlysis_process::settings::{Key, NodeKind, Settings};
use cloudlysis_serve::node::{self, Common, Node};
use cloudlysis_serve::node_store;
use cloudlysis_serve::partitions::Partitions;
use cloudlysis_serve::peers::Peers;
use cloudlysis_serve::stopped::Stopped;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A role with a local journal, before it starts.
struct Stored {
    settings: Settings,
    store: HeedStore,
}

impl Stored {
    fn open(settings: Settings, app: &App) -> Result<Self, VerbError> {
        Ok(Self { store: open_local_store(&settings, app)?, settings })
    }
}

pub(super) struct Stores {
    aggregate: Stored,
    projection: Stored,
    sink: Option<Stored>,
    /// The runner of a process that cannot have peers.
    runner: Option<Stored>,
    /// Otherwise the stores of its partitions.
    partitions: BTreeMap<u32, HeedStore>,
}

impl Stores {
    pub(super) fn open(settings: &Settings, app: &App) -> Result<Self, VerbError> {
        let of_runner = settings.of_role(NodeKind::Runner);
        let (runner, partitions) = if settings.can_have_peers() {
            (None, attach::open_stores(&of_runner, app)?)
        } else {
            (Some(Stored::open(of_runner, app)?), BTreeMap::new())
        };

        Ok(Self {
            aggregate: Stored::open(settings.of_role(NodeKind::Aggregate), app)?,
            projection: Stored::open(with_replica_name(settings.of_role(NodeKind::Projection)), app)?,
            sink: sink::beside_others(settings).map(|of_sink| Stored::open(of_sink, app)).transpose()?,
            runner,
            partitions,
        })
    }

    pub(super) fn has_checkpoints(&self) -> bool {
        let local = [&self.aggregate, &self.projection].into_iter().chain(&self.sink).chain(&self.runner);
        local.map(|role| &role.store).chain(self.partitions.values()).any(node_store::has_checkpoints)
    }

    /// Checks that the runner may start, and returns the erased tenants.
    pub(super) async fn prepare(&self, process: &Process<'_>) -> Result<Erased, VerbError> {
        // A takeover would keep the earlier manifests, but only for the runner. So a rolling restart must stop here.
        for store in self.partitions.values() {
            refuse_if_plan_is_needed(store, &process.versions.latest())?;
        }

        match &self.runner {
            Some(Stored { settings, store }) => {
                let (_, erased) = prepare(process, settings, store).await?;
                refuse_if_plan_is_needed(store, &process.versions.latest())?;
                Ok(erased)
            }
            None => Ok(erasure::find(&process.broker).await),
        }
    }
}

/// A running role with a local journal.
struct Role {
    common: Common,
    node: Node,
    backup: Router,
}

/// What the roles need to start.
#[derive(Clone, Copy)]
struct Starter<'s, 'f> {
    process: &'s Process<'f>,
    app: &'s Arc<App>,
    erased: &'s Erased,
}

impl Starter<'_, '_> {
    fn start<T>(
        self,
        Stored { settings, store }: Stored,
        start: impl FnOnce(&Common, HeedStore) -> Result<(Node, T), cloudlysis_serve::ServeError>,
    ) -> Result<(Role, T), VerbError> {
        let process = self.process.with_settings(settings);
        let common = process.common(self.app, PartitionTenants::all(), self.erased.clone());
        let backup = backup_routes(&common, &store);
        let (node, service) = start(&common, store)?;
        Ok((Role { common, node, backup }, service))
    }

    fn routes_of(self, Role { common, node, backup }: &Role, probes: &Probes) -> (NodeKind, Router) {
        let process = self.process.with_settings(common.settings.clone());
        (common.settings.node(), process.routes_of(common, node, probes, backup.clone()))
    }
}

/// The roles with local journals.
struct LocalRoles {
    aggregate: Role,
    projection: Role,
    sink: Option<Role>,
    runner: Option<Role>,
    commands: Commands,
    queries: Queries,
}

impl LocalRoles {
    fn start(starter: Starter<'_, '_>, stores: Stores) -> Result<Self, VerbError> {
        let (aggregate, commands) = starter.start(stores.aggregate, node::aggregate_and_commands)?;
        let (projection, queries) = starter.start(stores.projection, node::projection_and_queries)?;
        let mut roles = Self { aggregate, projection, sink: None, runner: None, commands, queries };

        if let Some(stored) = stores.sink {
            let start = |common: &Common, store| Ok((node::sink(common, store)?, ()));
            roles.sink = Some(starter.start(stored, start)?.0);
        }
        if let Some(stored) = stores.runner {
            // A sink cannot reload, and its tables must equal the views.
            let reloaded =
                [&roles.aggregate].into_iter().chain(roles.sink.is_none().then_some(&roles.projection));
            let local_nodes = reloaded.filter_map(|role| role.node.local_node.clone()).collect();
            let nodes = roles.for_runner(None);
            let start = |common: &Common, store| {
                Ok((node::runner(&Common { local_nodes, ..common.clone() }, store, nodes)?, ()))
            };
            roles.runner = Some(starter.start(stored, start)?.0);
        }
        Ok(roles)
    }

    fn all(&self) -> impl Iterator<Item = &Role> {
        [&self.aggregate, &self.projection].into_iter().chain(&self.sink).chain(&self.runner)
    }

    /// The nodes for the commands and the reads of sagas.
    fn for_runner(&self, replicas: Option<Upstream>) -> Upstream {
        let commands = self.commands.clone();
        let queries = Some(self.queries.clone());
        Upstream::local(Local { commands, queries, router: Router::new(), replicas })
    }

    /// The aggregate node for the gateway.
    fn for_gateway(&self, probes: &Probes) -> Upstream {
        let Role { common, node, .. } = &self.aggregate;
        let router =
            node::admin_router(common, &[node], probes, probes.draining()).merge(node.services.clone());
        Upstream::local(Local { commands: self.commands.clone(), queries: None, router, replicas: None })
    }

    /// The probes of the whole process.
    fn probes(
        &self,
        process: &Process<'_>,
        partitions: Option<&Partitions>,
        peers: &Arc<Peers>,
        draining: watch::Receiver<bool>,
    ) -> Probes {
        let nodes = Vec::from_iter(self.all().map(|role| &role.node));
        let mut parts =
            process.parts_of_probes(&nodes, Path::new(process.settings.text(Key::Data)), draining);
        let of_nodes = parts.info;
        let urls = peers.urls();
        parts.info = Arc::new(move || {
            let mut info = of_nodes();
            info["peers"] = json!(*urls.borrow());
            info
        });

        let mut probes = match partitions {
            Some(partitions) => runners::probes_with(parts, partitions),
            None => Probes::new(parts),
        };
        if let Some(findings) = self.sink.as_ref().map(|sink| Arc::clone(&sink.node.findings)) {
            // Clients do not need the database of a sink.
            probes = probes.with_findings(move || {
                let Findings { not_ready, warnings } = findings();
                Findings { not_ready: Vec::new(), warnings: [not_ready, warnings].concat() }
            });
        }

        let peers = Arc::downgrade(peers);
        let probes =
            probes.with_findings(move || peers.upgrade().map(|peers| peers.findings()).unwrap_or_default());
        process.versions.add_findings(probes).start_sampling(&runners::name_of(process.address))
    }
}

pub(super) struct Roles<'f> {
    local: LocalRoles,
    /// The runner that shares partitions with the peers, and the stores with which it begins.
    shared: Option<(Runner<'f>, BTreeMap<u32, HeedStore>)>,
    pub(super) probes: Probes,
    pub(super) routes: Vec<(NodeKind, Router)>,
    /// The nodes as the gateway calls them.
    pub(super) upstreams: Upstreams,
}

impl<'f> Roles<'f> {
    pub(super) fn start(
        process: &Process<'f>,
        app: &Arc<App>,
        mut stores: Stores,
        erased: &Erased,
        peers: &Arc<Peers>,
        draining: watch::Receiver<bool>,
    ) -> Result<Self, VerbError> {
        let settings = &process.settings;
        let pool = gateway::pool(settings, settings.admin_token()?.map(Bearer::Fixed))?;
        let starter = Starter { process, app, erased };
        let of_partitions = std::mem::take(&mut stores.partitions);
        let local = LocalRoles::start(starter, stores)?;

        let of_runner = settings.of_role(NodeKind::Runner);
        let partitions = settings.can_have_peers().then(|| Partitions::new(of_runner.clone()));
        let probes = local.probes(process, partitions.as_ref(), peers, draining);
        let mut routes = Vec::from_iter(local.all().map(|role| starter.routes_of(role, &probes)));
        let projections = in_all_processes(NodeKind::Projection, &routes, peers, &pool);

        let shared = partitions.map(|partitions| {
            let process = process.with_settings(of_runner);
            let manifests = Manifests::new(&process, partitions.clone()).fixed();
            let commands = runners::Commands {
                gateway: local.for_runner(Some(projections.clone())),
                node: Some(local.aggregate.node.status.clone()),
            };
            Runner::new(process, manifests, partitions, probes.clone(), commands)
        });
        routes.extend(shared.as_ref().map(|runner| (NodeKind::Runner, runner.routes())));
        let runners = in_all_processes(NodeKind::Runner, &routes, peers, &pool);

        // Separate nodes are listed while an installation changes from them to this.
        let separate = |key, role| gateway::listed(settings, key, role, &pool);
        let upstreams = Upstreams {
            is_dev: false,
            sinks: Some(in_all_processes(NodeKind::Sink, &routes, peers, &pool)),
            aggregate: local.for_gateway(&probes),
            projections: [vec![projections], separate(Key::Projection, NodeKind::Projection)?].concat(),
            runners: [vec![runners], separate(Key::Runner, NodeKind::Runner)?].concat(),
        };
        let shared = shared.map(|runner| (runner, of_partitions));
        Ok(Self { local, shared, probes, routes, upstreams })
    }

    /// Runs the runner until it fails or `shutdown` is ready. Then it drains the runner, and waits for the time that `shutdown`
    /// has returned.
    pub(super) async fn run_until(
        &mut self,
        shutdown: impl Future<Output = Instant>,
    ) -> Result<Stopped, VerbError> {
        if let Some((runner, stores)) = self.shared.take() {
            let drain = async {
                let end = shutdown.await;
                runner.begin_drain();
                sleep_until(end).await;
                Ok(())
            };
            return Ok(tokio::try_join!(runner.run(stores), drain)?.0);
        }

        let end = shutdown.await;
        let runner = self.local.runner.take().expect("a process has one of the two runners");
        Ok(tokio::join!(runner.node.stop(), sleep_until(end)).0)
    }

    /// Drains the other nodes. The aggregate node is the last, because requests in flight need it longest.
    pub(super) async fn stop(self) -> Stopped {
        let LocalRoles { aggregate, projection, sink, .. } = self.local;
        let mut stopped = Stopped::default();
        for role in sink.into_iter().chain([projection, aggregate]) {
            stopped = stopped.and(role.node.stop().await);
        }
        stopped
    }
}

/// One role of this process and of its peers. A process without that role responds with 404.
fn in_all_processes(
    role: NodeKind,
    routes: &[(NodeKind, Router)],
    peers: &Peers,
    pool: &Arc<Pool>,
) -> Upstream {
    let own = routes.iter().find(|(kind, _)| *kind == role).map(|(_, own)| own.clone());
    Upstream::of_peers(role, own.unwrap_or_default(), peers.urls(), pool)
}

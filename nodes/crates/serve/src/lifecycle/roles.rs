//! The roles of a process: how they call each other, what the probes say about them, and the order in which they stop.

use super::stores::{Stored, Stores};
use crate::membership::Membership;
use crate::node::{self, Common, Node};
use crate::partitions::Partitions;
use crate::peers::Peers;
use crate::process::Process;
use crate::runner::{self, Runner};
use crate::stopped::Stopped;
use crate::{ServeError, address, gateway, info, routing};
use axum::Router;
use cloudlysis_backends::aggregate::Commands;
use cloudlysis_backends::projection::Queries;
use cloudlysis_backends::upstream::{Bearer, Local, Pool, Upstream};
use cloudlysis_core::erasure::Erased;
use cloudlysis_gateway::gateway::{Gateway, Upstreams, routes};
use cloudlysis_io_nats::store::HeedStore;
use cloudlysis_process::host::Host;
use cloudlysis_process::introspection;
use cloudlysis_process::probes::{self, Findings, Probes};
use cloudlysis_process::settings::{Key, NodeKind};
use serde_json::json;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// A running role with a local journal.
struct Role {
    common: Common,
    node: Node,
    backup: Router,
}

/// The roles with local journals, in the order in which they have started.
#[derive(Default)]
struct LocalRoles {
    all: Vec<Role>,
    commands: Option<Commands>,
    queries: Option<Queries>,
}

impl LocalRoles {
    /// `gateway` gets the commands of a separate runner.
    fn start(
        &mut self,
        process: &Process,
        stored: Stored,
        erased: &Erased,
        gateway: Option<&Upstream>,
    ) -> Result<(), ServeError> {
        let Stored { settings, store, placed } = stored;
        let common = process.common(settings, process.versions.latest(), placed, erased.clone());
        let backup = node::backup_routes(&common, &store);

        let mut node = match common.settings.node() {
            NodeKind::Aggregate => {
                let (node, commands) = node::aggregate(&common, store)?;
                self.commands = Some(commands);
                node
            }
            NodeKind::Projection => {
                let (node, queries) = node::projection(&common, store)?;
                self.queries = Some(queries);
                node
            }
            NodeKind::Sink => node::sink(&common, store)?,
            NodeKind::Runner => node::runner(&common, store, self.for_runner(gateway, None))?,
            NodeKind::Gateway | NodeKind::All => unreachable!("these have no store"),
        };

        // The clock of another server cannot be moved.
        if process.settings.is_dev() && process.has_built_in_server {
            node.serve_clock(Path::new(process.settings.text(Key::Data)), &process.broker);
        }
        // A reload is for the folder of this process, wherever the runner is.
        if let Some(folder) =
            process.folder.as_ref().filter(|_| self.all.is_empty() && !process.settings.is_dev())
        {
            node.serve_reload(folder.reloader());
        }
        self.all.push(Role { common, node, backup });
        Ok(())
    }

    fn upstream(&self, router: Router, replicas: Option<Upstream>) -> Local {
        let commands = self.commands.clone().expect("a process with a gateway has an aggregate node");
        Local { commands, queries: self.queries.clone(), router, replicas }
    }

    /// The nodes for the commands and the reads of sagas.
    fn for_runner(&self, gateway: Option<&Upstream>, replicas: Option<Upstream>) -> Upstream {
        gateway.cloned().unwrap_or_else(|| Upstream::local(self.upstream(Router::new(), replicas)))
    }

    /// The first `count` roles, as the gateway of this process calls them. A drain begins with the last one.
    fn for_gateway(&self, count: usize, probes: &Probes) -> Router {
        let nodes = Vec::from_iter(self.all.iter().take(count).rev().map(|role| &role.node));
        let admin = node::admin_router(&self.all[0].common, &nodes, probes, probes.draining());
        nodes.iter().fold(admin, |router, node| router.merge(node.services.clone()))
    }

    fn probes(
        &self,
        process: &Process,
        directory: &Path,
        peers: Option<&Arc<Peers>>,
        draining: watch::Receiver<bool>,
    ) -> probes::Parts {
        let Process { settings, launch, versions, broker, metrics, .. } = process;
        let nodes = Vec::from_iter(self.all.iter().map(|role| &role.node));
        let host = Host::new(settings, Some(directory));
        let of_nodes = info::of(versions, &nodes, launch, settings, host, Some(broker.names()));

        let urls =
            peers.filter(|_| !settings.is_dev()).map(|peers| (peers.own_url().to_owned(), peers.urls()));
        let info = Arc::new(move || {
            let mut info = of_nodes();
            if let Some((own, urls)) = &urls {
                info["url"] = json!(own);
                info["peers"] = json!(*urls.borrow());
            }
            info
        });

        let partitions = nodes.iter().map(|node| (node.name, node.status.clone())).collect();
        probes::Parts {
            broker: Some(broker.connection().clone()),
            partitions,
            draining,
            metrics: metrics.clone(),
            info,
        }
    }
}

impl Role {
    fn routes(&self, process: &Process, probes: &Probes) -> (NodeKind, Router) {
        let Self { common, node, backup } = self;
        let admin = node::admin_router(common, &[node], probes, probes.draining()).merge(backup.clone());
        let routes =
            process.guard.around(admin).merge(process.protect(&common.settings, node.services.clone()));
        let routes = routes.merge(probes.router()).merge(introspection::router(probes, node.grpc_services));
        (common.settings.node(), routes)
    }
}

/// Adds the findings of all parts of the process, and gives it its name.
fn complete(
    mut probes: Probes,
    process: &Process,
    roles: &[Role],
    partitions: Option<&Partitions>,
    peers: Option<&Arc<Peers>>,
) -> Probes {
    let has_gateway = peers.is_some();
    for findings in roles.iter().map(|role| Arc::clone(&role.node.findings)) {
        // Only a sink has findings, and the clients of a gateway do not need its database.
        probes = probes.with_findings(move || match findings() {
            Findings { not_ready, warnings } if has_gateway => {
                Findings { not_ready: Vec::new(), warnings: [not_ready, warnings].concat() }
            }
            findings => findings,
        });
    }

    let peers = peers.map(Arc::downgrade).unwrap_or_default();
    let probes =
        probes.with_findings(move || peers.upgrade().map(|peers| peers.findings()).unwrap_or_default());
    let probes = process.versions.add_findings(probes);

    match partitions.cloned() {
        _ if process.settings.is_dev() => probes.start_sampling("dev"),
        _ if has_gateway => probes.start_sampling(&address::name_of(process.address)),
        Some(partitions) => probes.start_sampling_as(move || partitions.name()),
        None => probes.start_sampling(&process.settings.store_name()),
    }
}

/// What a process knows of the others.
pub(super) struct Others<'o> {
    /// Only for a separate runner.
    pub(super) gateway: Option<Upstream>,
    /// Only for a process with all roles.
    pub(super) peers: Option<&'o Arc<Peers>>,
    pub(super) membership: &'o Membership,
}

pub(super) struct Roles {
    local: LocalRoles,
    /// The runner that shares partitions with others, and the stores with which it begins.
    shared: Option<(Runner, BTreeMap<u32, HeedStore>)>,
    probes: Probes,
    routes: Vec<(NodeKind, Router)>,
    /// The roles as the gateway of this process calls them, if it has one.
    upstreams: Option<Upstreams>,
}

impl Roles {
    pub(super) fn start(
        process: &Process,
        stores: Stores,
        erased: &Erased,
        Others { gateway, peers, membership }: Others<'_>,
        draining: watch::Receiver<bool>,
    ) -> Result<Self, ServeError> {
        let directory = stores.directory(&process.settings);
        let mut local = LocalRoles::default();
        for stored in stores.local {
            local.start(process, stored, erased, gateway.as_ref())?;
        }

        let partitions = stores.shared.as_ref().map(|(settings, _)| Partitions::new(settings.clone()));
        let parts = local.probes(process, &directory, peers, draining);
        let probes = match &partitions {
            Some(partitions) => runner::probes_with(parts, partitions),
            None => Probes::new(parts),
        };
        let probes = probes.with_findings(membership.findings());
        let probes = complete(probes, process, &local.all, partitions.as_ref(), peers);

        let routes = Vec::from_iter(local.all.iter().map(|role| role.routes(process, &probes)));
        let mut roles = Self { local, shared: None, probes, routes, upstreams: None };
        let bearer = process.settings.admin_token()?.map(Bearer::Fixed);
        let pool = peers.map(|_| gateway::pool(&process.settings, bearer)).transpose()?;
        let others = peers.zip(pool.as_ref());
        let views = others.map(|(peers, pool)| roles.in_all_processes(NodeKind::Projection, peers, pool));

        if let Some(((settings, stores), partitions)) = stores.shared.zip(partitions.clone()) {
            let commands = runner::Commands {
                gateway: roles.local.for_runner(gateway.as_ref(), views.clone()),
                node: roles.local.all.first().map(|aggregate| aggregate.node.status.clone()),
            };
            let runner = Runner::new(
                Process { settings, ..process.clone() },
                partitions,
                roles.probes.clone(),
                commands,
            );
            roles.routes.push((NodeKind::Runner, runner.routes()));
            roles.shared = Some((runner, stores));
        }

        if let Some(((peers, pool), views)) = others.zip(views) {
            let runners = roles.in_all_processes(NodeKind::Runner, peers, pool);
            if let Some((folder, partitions)) = process.folder.as_ref().zip(partitions) {
                folder.after_start(partitions, runners.clone());
            }
            roles.upstreams = Some(roles.upstreams(process, peers, pool, [views, runners])?);
        }
        Ok(roles)
    }

    /// One role of this process and of its peers. A process without that role responds with 404.
    fn in_all_processes(&self, role: NodeKind, peers: &Peers, pool: &Arc<Pool>) -> Upstream {
        let own = self.routes.iter().find(|(kind, _)| *kind == role).map(|(_, own)| own.clone());
        Upstream::of_peers(role, own.unwrap_or_default(), peers.urls(), pool)
    }

    fn upstreams(
        &self,
        process: &Process,
        peers: &Peers,
        pool: &Arc<Pool>,
        [views, runners]: [Upstream; 2],
    ) -> Result<Upstreams, ServeError> {
        let Self { local, probes, .. } = self;
        // In `dev`, no verb has to name a role.
        if process.settings.is_dev() {
            let all = Upstream::local(local.upstream(local.for_gateway(local.all.len(), probes), None));
            return Ok(Upstreams { is_dev: true, ..Upstreams::local(all) });
        }

        let router = local.for_gateway(1, probes);
        // Separate nodes are listed while an installation changes from them to this.
        let separate = |key, role| gateway::listed(&process.settings, key, role, pool);
        Ok(Upstreams {
            is_dev: false,
            sinks: Some(self.in_all_processes(NodeKind::Sink, peers, pool)),
            aggregate: Upstream::local(Local { queries: None, ..local.upstream(router, None) }),
            projections: [vec![views], separate(Key::Projection, NodeKind::Projection)?].concat(),
            runners: [vec![runners], separate(Key::Runner, NodeKind::Runner)?].concat(),
        })
    }

    /// Starts the gateway if the process has one. Returns it, the probes for clients, and all routes.
    pub(super) fn behind_gateway(
        &mut self,
        process: &Process,
        findings: impl Fn() -> Findings + Send + Sync + 'static,
    ) -> Result<(Option<Arc<Gateway>>, Probes, Router), ServeError> {
        let mut roles = std::mem::take(&mut self.routes);
        let Some(upstreams) = self.upstreams.take() else {
            return Ok((None, self.probes.clone(), roles.remove(0).1));
        };

        let settings = &process.settings.of_role(NodeKind::Gateway);
        let gateway = gateway::start(settings, upstreams, &process.versions, Some(process.broker.clone()))?;
        let probes = gateway.add_findings(self.probes.clone()).with_findings(findings);
        let routes =
            routing::by_role(routes::router(&gateway, &probes, settings), roles, process.guard.clone());
        Ok((Some(gateway), probes, routes))
    }

    /// Runs until the runner fails or `shutdown` is ready. Then it drains the runner, and waits for the time that `shutdown` has
    /// returned.
    pub(super) async fn run_until(
        &mut self,
        shutdown: impl Future<Output = Instant>,
    ) -> Result<Stopped, ServeError> {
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
        let is_beside_others = self.local.all.len() > 1;
        let Some(runner) = self.local.all.pop_if(|_| is_beside_others) else { return Ok(Stopped::default()) };
        Ok(tokio::join!(runner.node.stop(), sleep_until(end)).0)
    }

    /// Drains the other roles. The aggregate node is the last, because requests in flight need it longest.
    pub(super) async fn stop(self) -> Stopped {
        let mut stopped = Stopped::default();
        for role in self.local.all.into_iter().rev() {
            stopped = stopped.and(role.node.stop().await);
        }
        stopped
    }
}

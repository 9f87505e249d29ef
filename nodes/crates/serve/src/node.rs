//! Builds the nodes of a process: their partitions, with store and machine, and the services that they provide.

mod aggregate_parts;
mod projection_parts;
mod runner_parts;
mod sink;

pub(crate) use runner_parts::service_names as services_of_runner;
pub use sink::sink;

use super::stopped::Stopped;
use crate::ServeError;
use axum::Router;
use cloudlysis_backends::admin::aggregates::Aggregates;
use cloudlysis_backends::admin::claims;
use cloudlysis_backends::admin::deployments::{Deployments, Work};
use cloudlysis_backends::admin::dlq::{DeadLetterReader, Manifests};
use cloudlysis_backends::admin::drain::{Drainable, Process};
use cloudlysis_backends::admin::events::Events;
use cloudlysis_backends::admin::forwarded::{Forwarded, with_caller};
use cloudlysis_backends::admin::redrive::Redrive;
use cloudlysis_backends::admin::reload::{ReloadContext, Reloader, Reloaders};
use cloudlysis_backends::admin::signal_service::{Quota, UncheckedSignals};
use cloudlysis_backends::admin::{self, grpc, http};
use cloudlysis_backends::aggregate::{Commands, unknown};
use cloudlysis_backends::erasure;
use cloudlysis_backends::files::OtherStores;
use cloudlysis_backends::projection::{ProjectionAdapter, Queries, RowObserver};
use cloudlysis_backends::runner::{Application, OutboxHold, RunnerAdapter, Targets, Watcher};
use cloudlysis_backends::upstream::Upstream;
use cloudlysis_backends::versions::{Gate, Versions};
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::wire::stream::{ConsumerName, PlatformStream};
use cloudlysis_core::{aggregate, projection, runner};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::http::Proxy;
use cloudlysis_io_nats::names::Names;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::{Commits, HeedStore};
use cloudlysis_io_nats::task;
use cloudlysis_process::application::{Source, time_limit};
use cloudlysis_process::erasure::{ErasureParts, Erasures};
use cloudlysis_process::partition::{self, INPUTS_MAX, Journal, Partition, Parts, Reload};
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::probes::{Findings, Info, Probes};
use cloudlysis_process::server;
use cloudlysis_process::settings::{Key, Settings};
use cloudlysis_process::status::Status;
use cloudlysis_proto::command::command_service_server::{self, CommandServiceServer};
use cloudlysis_proto::node::DescribeResponse;
use cloudlysis_proto::query::query_service_server::{self, QueryServiceServer};
use cloudlysis_proto::signal::unchecked_signal_service_server::UncheckedSignalServiceServer;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::service::Routes;

/// The parts that all nodes need.
#[derive(Clone)]
pub struct Common {
    /// The application with which the node starts.
    pub app: Arc<App>,
    pub versions: Versions,
    pub broker: JetStreamClient,
    pub settings: Settings,
    pub secrets: Secrets,
    pub deployments: Deployments,
    pub reloading: Reloading,
    /// The tenants of the node's partition.
    pub placed: PartitionTenants,
    /// The tenants that were erased before the process started.
    pub erased: Erased,
    /// With it, a backup holds back the outbox of a runner.
    pub hold: OutboxHold,
    /// The store with which the process is in the list of members, if it is.
    pub member_store: Option<String>,
    /// Only a process with all roles has them.
    pub other_stores: Option<OtherStores>,
}

/// What a reload of a runner does.
#[derive(Clone)]
pub enum Reloading {
    Nothing,
    /// The runner reads its folder. Its partitions are reloaded one after the other.
    Runner(Source, Reloaders),
    /// The process deploys its folder.
    Process(Reloader),
}

impl Common {
    /// The same parts, with the settings of another node.
    pub fn with_settings(&self, settings: Settings) -> Self {
        Self { settings, ..self.clone() }
    }
}

/// A running node. Closures hide the type of its machine, because each kind of node has its own.
pub struct Node {
    pub name: &'static str,
    pub status: watch::Receiver<Status>,
    /// The services for other nodes.
    pub services: Router,
    /// The names of all gRPC services, including those for operators.
    pub grpc_services: &'static [&'static str],
    admin: Admin,
    pub info: Info,
    /// What it adds to `/ready`, beside the status of its partition.
    pub findings: Arc<dyn Fn() -> Findings + Send + Sync>,
    drainable: Drainable,
    drain_deadline: Duration,
    join: BoxFuture<'static, ()>,
}

/// The services of a node for other nodes.
struct NodeServices {
    router: Router,
    /// The names of all gRPC services, including those for operators.
    names: &'static [&'static str],
}

/// The services of a node for operators.
#[derive(Default)]
struct Admin {
    http: Router,
    /// The part of the runner that is also available over gRPC.
    runner: Option<admin::Runner>,
}

/// The routes for operators of a process: those of each node, the events, and the drain of all nodes, in this order.
pub fn admin_router(
    common: &Common,
    nodes: &[&Node],
    probes: &Probes,
    stopping: watch::Receiver<bool>,
) -> Router {
    let partitions = nodes.iter().map(|node| node.drainable.clone()).collect();
    let process = Process { partitions, deadline: common.settings.time(Key::DrainDeadlineMs) };
    admin_router_in(process, common, nodes, probes, stopping)
}

/// The same for nodes that are only a part of `process`.
pub fn admin_router_in(
    process: Process,
    common: &Common,
    nodes: &[&Node],
    probes: &Probes,
    stopping: watch::Receiver<bool>,
) -> Router {
    let events = Events::new(common.broker.clone(), stopping);
    let mut routes = http::drain(process.clone())
        .merge(http::events(events))
        .merge(http::nodes(probes.clone(), common.versions.clone()));
    for node in nodes {
        routes = routes.merge(node.admin.http.clone());
    }

    let runner = nodes.iter().find_map(|node| node.admin.runner.as_ref());
    let description = DescribeResponse {
        name: common.settings.store_name(),
        // It is set for each request.
        has_tenant: false,
        sagas: runner.is_some_and(|runner| runner.sagas.is_some()),
        effects: runner.is_some_and(|runner| runner.effects.is_some()),
    };
    let forwarded = Forwarded { description, tenants: common.placed.tenants(), routes: routes.clone() };
    let grpc = runner.map(|runner| grpc::router(runner.clone(), process)).unwrap_or_default();
    with_caller(routes.merge(forwarded.router()).merge(grpc))
}

impl Node {
    /// Lets operators of this node reload the process.
    pub(crate) fn serve_reload(&mut self, reloader: Reloader) {
        self.admin.http = http::reload(reloader).merge(self.admin.http.clone());
    }

    /// Begins to drain the partition, unless it drains already.
    pub fn begin_drain(&self, deadline: Instant) {
        self.drainable.stop.request(deadline);
    }

    /// Waits for the end of a partition that does not run any more.
    pub async fn join(self) {
        self.join.await;
    }

    /// Drains the partition, and waits for its end.
    pub async fn stop(self) -> Stopped {
        let Self { name, status, join, .. } = self;
        let report = self.drainable.drain(Instant::now() + self.drain_deadline).await;
        if let Some(report) = report {
            tracing::info!(
                node = name,
                clean = report.clean,
                in_flight = report.left.in_flight,
                waiting = report.left.waiting,
                "drained"
            );
        }

        // The thread ends when the last sender is dropped. All other parts have weak senders.
        join.await;
        Stopped::of(name, report, &status.borrow())
    }
}

/// Sends an input to the machine when the connection to the broker is lost or restored.
fn follow_connection<I: Send + 'static>(
    broker: &JetStreamClient,
    inputs: &mpsc::Sender<I>,
    changed: fn(bool) -> I,
) {
    let mut changes = broker.connection().changes();
    let inputs = inputs.downgrade();
    task::spawn(async move {
        while changes.changed().await.is_ok() {
            let connected = *changes.borrow_and_update();
            let Some(inputs) = inputs.upgrade() else { return };
            if inputs.send(changed(connected)).await.is_err() {
                return;
            }
        }
    });
}

/// What the task needs that informs a node about tenants that are erased while it runs.
fn erasure_parts(
    common: &Common,
    node: &'static str,
    partition: Option<u32>,
    reloads: &mpsc::Sender<Reload>,
) -> ErasureParts {
    let within = common.settings.time(Key::DrainDeadlineMs);
    ErasureParts {
        node,
        partition,
        broker: common.broker.clone(),
        reloads: reloads.clone(),
        within,
        erased_in_copies: None,
    }
}

/// Makes a node of a running partition and its services. The name of the store's folder is added to `/info`.
fn assemble<I: Send + 'static>(
    settings: &Settings,
    partition: Partition<I>,
    services: NodeServices,
    admin: Admin,
    info: Info,
) -> Node {
    let name = settings.node().name();
    let status = partition.status.clone();
    let folder = settings.store_name();
    let info = Arc::new(move || {
        let mut info = info();
        info["folder"] = folder.as_str().into();
        info
    });

    Node {
        name,
        status: status.clone(),
        services: services.router,
        grpc_services: services.names,
        admin,
        info,
        findings: Arc::new(Findings::default),
        drainable: Drainable { name, stop: partition.stop.clone(), status },
        drain_deadline: settings.time(Key::DrainDeadlineMs),
        join: Box::pin(partition.join()),
    }
}

/// Switches an aggregate node or a projection node to each deployed version. `own_part` removes what the node does not run.
fn follow_versions(
    common: &Common,
    gate: &Gate,
    reloads: &mpsc::Sender<Reload>,
    current: watch::Sender<Arc<App>>,
    own_part: impl Fn(Arc<App>) -> Arc<App> + Send + 'static,
) {
    gate.follow(reloads.clone(), common.settings.time(Key::DrainDeadlineMs), move |app| {
        let current = current.clone();
        let app = own_part(app);
        Some(move || drop(current.send_replace(app)))
    });
}

fn thread_error(source: std::io::Error) -> ServeError {
    ServeError::System { what: "a partition's thread", source }
}

pub(crate) fn backup_routes(common: &Common, store: &HeedStore) -> Router {
    http::backup(store.snapshots(), store.directory().to_owned(), common.hold.clone())
}

/// The aggregate node, and its command service for callers in this process.
pub fn aggregate(common: &Common, store: HeedStore) -> Result<(Node, Commands), ServeError> {
    let (sender, receiver) = mpsc::channel(INPUTS_MAX);
    let tenants_over_share = cloudlysis_backends::aggregate::share::follow(
        common.broker.clone(),
        store.snapshots(),
        common.settings.number(Key::TenantSharePercent),
    );
    let (current, app) = watch::channel(Arc::clone(&common.app));
    let gate = Gate::new(&common.versions, app.clone());
    let (adapter, commands) = cloudlysis_backends::aggregate::node(
        common.broker.clone(),
        &sender,
        Handle::current(),
        tenants_over_share,
        common.settings.number(Key::CacheMib) << 20,
        common.settings.tenancy(),
        gate.clone(),
    );
    follow_connection(&common.broker, &sender, |connected| aggregate::Input::ConnectionChanged { connected });

    task::spawn(unknown::follow(common.broker.clone(), app.clone(), store.snapshots()));
    let info: Info = Arc::new({
        let app = app.clone();
        let store_id = store.store_id().to_owned();
        move || json!({ "store": store_id, "aggregates": names(app.borrow().aggregates.keys()) })
    });
    let gas_max = common.settings.number(Key::GasMax);
    let aggregates = Aggregates {
        commands: commands.clone(),
        app: app.clone(),
        snapshots: store.snapshots(),
        broker: common.broker.clone(),
        gas_max,
    };
    task::spawn(erasure::follow(aggregates.clone(), sender.downgrade(), common.other_stores.clone()));
    task::spawn(claims::follow(aggregates.clone()));

    let erasures = Erasures::of(&store, &common.erased);
    let signals = UncheckedSignals {
        app: app.clone(),
        broker: common.broker.clone(),
        erased: erasures.erased(),
        tenancy: common.settings.tenancy(),
        quota: Quota::default(),
    };

    let config = aggregate_parts::config(common, &store, app, erasures.erased());

    let parts = Parts {
        name: "aggregate",
        store,
        journal: Journal::Local(Commits::Journaled),
        config,
        erased: erasures.erased(),
        moved_away: common.placed.moved_away(),
    };
    let partition = partition::start::<aggregate::Aggregate, _>(parts, (sender, receiver), adapter)
        .map_err(thread_error)?;
    erasures.follow(erasure_parts(common, "aggregate", None, &partition.reloads));
    follow_versions(common, &gate, &partition.reloads, current, |app| app);

    let routes = Routes::new(CommandServiceServer::new(commands.clone()));
    let services = NodeServices {
        router: gate.protect(server::grpc(routes.add_service(UncheckedSignalServiceServer::new(signals)))),
        names: &[command_service_server::SERVICE_NAME],
    };
    let deployments = http::deployments(common.deployments.clone());
    let admin = Admin { http: http::aggregates(aggregates).merge(deployments), runner: None };
    Ok((assemble(&common.settings, partition, services, admin, info), commands))
}

/// The projection node, and its query service for callers in this process.
pub fn projection(common: &Common, store: HeedStore) -> Result<(Node, Queries), ServeError> {
    observed_projection(common, store, None, None, |app| app).map(|(node, queries, _)| (node, queries))
}

/// A projection node whose rows `observer` copies. An erasure is finished only when it is in `erased_in_copies`.
fn observed_projection(
    common: &Common,
    store: HeedStore,
    observer: Option<Arc<dyn RowObserver>>,
    erased_in_copies: Option<watch::Receiver<Erased>>,
    own_part: impl Fn(Arc<App>) -> Arc<App> + Send + 'static,
) -> Result<(Node, Queries, watch::Receiver<Arc<App>>), ServeError> {
    let (current, app) = watch::channel(own_part(Arc::clone(&common.app)));
    let gate = Gate::new(&common.versions, app.clone());

    // A turn of this node can take `INPUTS_MAX` inputs, so the channel has room for two turns.
    let (sender, receiver) = mpsc::channel(2 * INPUTS_MAX);
    let shared = projection_parts::shared(common, &store);
    let adapter = ProjectionAdapter::new(
        common.broker.clone(),
        &sender,
        Handle::current(),
        Arc::clone(&shared),
        observer,
        gate.clone(),
    );
    let operator = adapter.operator();
    let views = http::views(adapter.views());
    follow_connection(&common.broker, &sender, |connected| projection::Input::ConnectionChanged {
        connected,
    });

    let snapshots = store.snapshots();
    let erasures = Erasures::of(&store, &common.erased);
    let info = projection_parts::info(common, &store, app.clone(), Arc::clone(&shared));
    let config = projection_parts::config(common, &store, app, erasures.erased());
    // In the network simulation a query cannot wait for a checkpoint.
    let commits = if cfg!(network_simulation) { Commits::Each } else { Commits::Journaled };
    let parts = Parts {
        name: "projection",
        store,
        journal: Journal::Local(commits),
        config,
        erased: erasures.erased(),
        moved_away: common.placed.moved_away(),
    };
    let running = partition::start::<projection::Projection, _>(parts, (sender, receiver), adapter)
        .map_err(thread_error)?;
    let name = common.settings.node().name();
    let erasure = erasure_parts(common, name, Some(common.placed.partition()), &running.reloads);
    erasures.follow(ErasureParts { erased_in_copies, ..erasure });
    common.placed.follow(running.reloads.clone(), common.settings.time(Key::DrainDeadlineMs));
    follow_versions(common, &gate, &running.reloads, current.clone(), own_part);

    let queries = Queries::new(
        current.subscribe(),
        common.placed.tenants(),
        erasures.erased(),
        running.status.clone(),
        shared,
        common.broker.clone(),
        common.settings.tenancy(),
    );
    let services = NodeServices {
        router: gate.protect(server::grpc(Routes::new(QueryServiceServer::new(queries.clone())))),
        names: &[query_service_server::SERVICE_NAME],
    };

    let manifests = Manifests::OfProjection(current.subscribe());
    let dead_letters =
        http::dead_letters("projection", DeadLetterReader { snapshots: snapshots.clone(), manifests });
    let check = http::store_check("projection", snapshots.clone());
    let redrive = http::redrive("projection", Redrive { snapshots, operator });
    let admin = Admin { http: dead_letters.merge(redrive).merge(views).merge(check), runner: None };
    Ok((assemble(&common.settings, running, services, admin, info), queries, current.subscribe()))
}

/// Checks that all secrets of the effects exist, before a runner starts.
pub fn check_secrets(app: &App, secrets: &Secrets) -> Result<(), ServeError> {
    app.effects.iter().try_for_each(|(effect, definition)| {
        let result = secrets.check(definition);
        result.map_err(|source| ServeError::Secret { effect: effect.clone(), source })
    })
}

pub fn runner(common: &Common, store: HeedStore, commands: Upstream) -> Result<Node, ServeError> {
    runner_with(common, store, Journal::Local(Commits::Journaled), commands, Watcher::default())
}

/// A runner with this journal, which notifies `watcher` of every finished saga.
pub fn runner_with(
    common: &Common,
    store: HeedStore,
    journal: Journal,
    commands: Upstream,
    watcher: Watcher,
) -> Result<Node, ServeError> {
    let (sender, receiver) = mpsc::channel(INPUTS_MAX);
    time_limit::set_limit_ms(common.settings.number(Key::NativeTimeoutMs));
    let connection = common.broker.connection();
    let proxy = Proxy::parse(common.settings.text(Key::ProxyUrl), common.settings.text(Key::ProxyBypass))?;
    let initial = Application::new(Arc::clone(&common.app), connection, &common.secrets, proxy.clone())?;
    let (current, application) = watch::channel(initial);
    let (switched, own) = watch::channel(Arc::clone(&common.app));
    let gate = Gate::new(&common.versions, own);
    let command_deadline = common.settings.time(Key::CommandDeadlineMs);
    let targets = Targets {
        broker: common.broker.clone(),
        commands,
        command_deadline,
        application: application.clone(),
        watcher,
        hold: common.hold.clone(),
        gate: gate.clone(),
        mode: common.settings.mode(),
    };
    let adapter = RunnerAdapter::new(targets, &sender, Handle::current());
    follow_connection(&common.broker, &sender, |connected| runner::Input::ConnectionChanged { connected });

    if let Some(stores) = &common.other_stores {
        stores.set_runner(common.placed.partition(), store.rewrites());
    }

    let snapshots = store.snapshots();
    let info = runner_parts::info(common, &store, application.clone());
    let admin_runner = runner_parts::admin(common, &application, &snapshots, &adapter);
    let jobs = adapter.jobs();
    let check = http::store_check("runner", snapshots.clone());

    let erasures = Erasures::of(&store, &common.erased);
    let config = runner_parts::config(common, &store, application.clone(), erasures.erased());
    let parts = Parts {
        name: "runner",
        store,
        journal,
        config,
        erased: erasures.erased(),
        moved_away: common.placed.moved_away(),
    };
    let running =
        partition::start::<runner::Runner, _>(parts, (sender, receiver), adapter).map_err(thread_error)?;
    erasures.follow(erasure_parts(common, "runner", Some(common.placed.partition()), &running.reloads));
    common.placed.follow(running.reloads.clone(), common.settings.time(Key::DrainDeadlineMs));
    runner_parts::count_sagas(common, admin_runner.sagas.as_ref(), running.reloads.clone());
    runner_parts::follow_partitions(common, application, running.reloads.clone());
    runner_parts::follow_versions(
        common,
        &gate,
        running.reloads.clone(),
        (current.clone(), switched),
        proxy.clone(),
    );

    let work = Work {
        versions: common.versions.clone(),
        snapshots: snapshots.clone(),
        secrets: common.secrets.clone(),
    };
    let reloads = match &common.reloading {
        Reloading::Nothing => None,
        Reloading::Process(reloader) => Some(reloader.clone()),
        Reloading::Runner(source, reloaders) => {
            let context = ReloadContext {
                source: source.clone(),
                versions: common.versions.clone(),
                mode: common.settings.mode(),
                current: current.clone(),
                connection: connection.clone(),
                secrets: common.secrets.clone(),
                proxy,
                partition: running.reloads.clone(),
                snapshots,
            };
            Some(reloaders.add(
                common.placed.partition(),
                context,
                common.settings.time(Key::DrainDeadlineMs),
            ))
        }
    };
    task::spawn(work.clone().warn_of_unfit(current.subscribe()));
    let services = runner_parts::services(common, admin_runner.sagas.clone(), jobs, erasures.erased());
    let services = NodeServices { router: gate.protect(services.router), ..services };
    let admin_runner = admin::Runner { reloads, ..admin_runner };
    let admin = Admin {
        http: http::runner(admin_runner.clone()).merge(check).merge(http::open_work(work)),
        runner: Some(admin_runner),
    };
    Ok(assemble(&common.settings, running, services, admin, info))
}

fn names<'n>(names: impl Iterator<Item = &'n Name>) -> Vec<&'n str> {
    names.map(|name| name.as_str()).collect()
}

/// A durable consumer in `/info`, with the names that it has on the server.
fn describe_consumer(names: &Names, stream: PlatformStream, consumer: &ConsumerName) -> Value {
    json!({ "stream": names.stream(stream), "name": names.consumer(consumer.as_str()) })
}

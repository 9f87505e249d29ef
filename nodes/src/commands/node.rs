//! Builds the nodes of a process: their partitions, with store and machine, and the services that they provide.

use super::CommandError;
use super::node_store::seed;
use super::stopped::Stopped;
use crate::admin::aggregates::Aggregates;
use crate::admin::dlq::DeadLetterReader;
use crate::admin::drain::{Drainable, Process};
use crate::admin::effects::Effects;
use crate::admin::events::Events;
use crate::admin::forwarded::{Forwarded, with_caller};
use crate::admin::redrive::Redrive;
use crate::admin::reload::{Peer, Read, ReloadContext, Reloader};
use crate::admin::sagas::Sagas;
use crate::admin::schedules::Schedules;
use crate::admin::{self, grpc, http};
use crate::aggregate::{Commands, unknown};
use crate::erasure::{ErasureParts, Erasures};
use crate::partition::{self, INPUTS_MAX, Partition, Parts, Reload, Status};
use crate::placement::PartitionTenants;
use crate::probes::{Info, Probes};
use crate::projection::{ProjectionEdge, Queries, Shared, lag};
use crate::proto::admin::runner_admin_server;
use crate::proto::command::command_service_server::{self, CommandServiceServer};
use crate::proto::node::DescribeResponse;
use crate::proto::query::query_service_server::{self, QueryServiceServer};
use crate::proto::signal::signal_service_server::{self, SignalServiceServer};
use crate::runner::signals::Signals;
use crate::runner::{Application, RunnerEdge, Targets, Watcher};
use crate::server;
use crate::settings::{Key, Settings};
use crate::telemetry;
use crate::upstream::Upstream;
use axum::Router;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::faults::InjectedFaults;
use cloudlysis_core::manifest::App;
use cloudlysis_core::runner::Mode;
use cloudlysis_core::wire::id::Name;
use cloudlysis_core::{aggregate, fairness, projection, runner};
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store::{Commits, HeedStore};
use futures_util::future::BoxFuture;
use serde_json::json;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tonic::service::Routes;

/// The parts that all nodes need.
#[derive(Clone)]
pub(super) struct Common {
    pub(super) app: Arc<App>,
    pub(super) broker: JetStreamClient,
    pub(super) settings: Settings,
    pub(super) secrets: Secrets,
    /// Reads the application again. `None` if the node cannot be reloaded.
    pub(super) read: Option<Read>,
    /// The other nodes of this process, which are reloaded together with the runner.
    pub(super) peers: Vec<Peer>,
    /// The tenants of the node's partition.
    pub(super) placed: PartitionTenants,
    /// The tenants that were erased before the process started.
    pub(super) erased: Erased,
}

impl Common {
    /// The same parts, with the settings of another node.
    pub(super) fn with_settings(&self, settings: Settings) -> Self {
        Self { settings, ..self.clone() }
    }
}

/// A running node. Closures hide the type of its machine, because each kind of node has its own.
pub(super) struct Node {
    pub(super) name: &'static str,
    pub(super) status: watch::Receiver<Status>,
    /// The services for other nodes.
    pub(super) services: Router,
    /// The names of all gRPC services, including those for operators.
    pub(super) grpc_services: &'static [&'static str],
    /// Present if a runner in the same process can reload this node.
    pub(super) peer: Option<Peer>,
    admin: Admin,
    pub(super) info: Info,
    drainable: Drainable,
    drain_deadline: Duration,
    join: BoxFuture<'static, ()>,
}

/// The services of a node for operators.
#[derive(Default)]
struct Admin {
    http: Router,
    /// The part of the runner that is also available over gRPC.
    runner: Option<admin::Runner>,
}

/// The routes for operators of a process: those of each node, the events, and the drain of all nodes, in this order.
pub(super) fn admin_router(
    common: &Common,
    nodes: &[&Node],
    probes: &Probes,
    stopping: watch::Receiver<bool>,
) -> Router {
    let partitions = nodes.iter().map(|node| node.drainable.clone()).collect();
    let process = Process { partitions, deadline: common.settings.time(Key::DrainDeadlineMs) };
    let shared =
        http::drain(process.clone()).merge(http::events(Events::new(common.broker.clone(), stopping)));
    let routes = nodes.iter().fold(shared.merge(http::nodes(probes.clone())), |router, node| {
        router.merge(node.admin.http.clone())
    });
    let runner = nodes.iter().find_map(|node| node.admin.runner.as_ref());
    let (sagas, effects) =
        runner.map_or((false, false), |runner| (runner.sagas.is_some(), runner.effects.is_some()));
    let description =
        DescribeResponse { name: common.settings.store_name(), has_tenant: false, sagas, effects };
    let forwarded = Forwarded { description, tenants: common.placed.tenants(), routes: routes.clone() };
    let grpc = runner.map(|runner| grpc::router(runner.clone(), process)).unwrap_or_default();
    with_caller(routes.merge(forwarded.router()).merge(grpc))
}

impl Node {
    /// Reloads the manifests of the process. Only a runner has it.
    pub(super) fn reloader(&self) -> Option<Reloader> {
        self.admin.runner.as_ref()?.reloads.clone()
    }

    /// Drains the partition, and waits for its end.
    pub(super) async fn stop(self) -> Stopped {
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

/// Rows of a changed view that are removed in one commit. It takes a few milliseconds, and other views wait for it.
const ROWS_REMOVED_AT_ONCE_MAX: usize = 1_000;

/// Sends an input to the machine when the connection to the broker is lost or restored.
fn follow_connection<I: Send + 'static>(
    broker: &JetStreamClient,
    inputs: &mpsc::Sender<I>,
    changed: fn(bool) -> I,
) {
    let mut changes = broker.connection().changes();
    let inputs = inputs.downgrade();
    tokio::spawn(async move {
        while changes.changed().await.is_ok() {
            let connected = *changes.borrow_and_update();
            let Some(inputs) = inputs.upgrade() else { return };
            if inputs.send(changed(connected)).await.is_err() {
                return;
            }
        }
    });
}

/// Informs the node about tenants that are erased while it runs.
fn follower(
    common: &Common,
    node: &'static str,
    partition: Option<u32>,
    reloads: &mpsc::Sender<Reload>,
) -> ErasureParts {
    let within = common.settings.time(Key::DrainDeadlineMs);
    ErasureParts { node, partition, broker: common.broker.clone(), reloads: reloads.clone(), within }
}

fn finish<I: Send + 'static>(
    settings: &Settings,
    partition: Partition<I>,
    (services, grpc_services): (Router, &'static [&'static str]),
    admin: Admin,
    info: Info,
) -> Node {
    let (name, status) = (settings.node().name(), partition.status.clone());
    let folder = settings.store_name();
    let info = Arc::new(move || {
        let mut info = info();
        info["folder"] = folder.as_str().into();
        info
    });
    Node {
        name,
        status: status.clone(),
        services,
        grpc_services,
        peer: None,
        admin,
        info,
        drainable: Drainable { name, stop: partition.stop.clone(), status },
        drain_deadline: settings.time(Key::DrainDeadlineMs),
        join: Box::pin(partition.join()),
    }
}

fn thread_error(source: std::io::Error) -> CommandError {
    CommandError::System { what: "a partition's thread", source }
}

pub(super) fn aggregate(common: &Common, store: HeedStore) -> Result<Node, CommandError> {
    aggregate_and_commands(common, store).map(|(node, _)| node)
}

/// The aggregate node, and its command service for callers in this process.
pub(super) fn aggregate_and_commands(
    common: &Common,
    store: HeedStore,
) -> Result<(Node, Commands), CommandError> {
    let (sender, receiver) = mpsc::channel(INPUTS_MAX);
    let tenants_over_share = crate::aggregate::share::follow(
        common.broker.clone(),
        common.settings.number(Key::TenantSharePercent),
    );
    let (edge, commands) =
        crate::aggregate::node(common.broker.clone(), &sender, Handle::current(), tenants_over_share);
    follow_connection(&common.broker, &sender, |connected| aggregate::Input::ConnectionChanged { connected });
    let (current, app) = watch::channel(Arc::clone(&common.app));
    tokio::spawn(unknown::follow(common.broker.clone(), app.clone(), store.snapshots()));
    let info: Info = Arc::new({
        let (app, store_id) = (app.clone(), store.store_id().to_owned());
        move || json!({ "store": store_id, "aggregates": names(app.borrow().aggregates.keys()) })
    });
    let (seed, settings) = (seed(&store), common.settings.clone());
    let (broker, gas_max) = (common.broker.clone(), settings.number(Key::GasMax));
    let aggregates = Aggregates {
        commands: commands.clone(),
        app: app.clone(),
        snapshots: store.snapshots(),
        broker,
        gas_max,
    };
    let erasures = Erasures::of(&store, &common.erased);
    let erased = erasures.erased();
    let config = move || {
        let definitions = app.borrow().aggregates.clone();
        definitions.keys().for_each(|kind| telemetry::count_unreadable_commands(kind.as_str(), 0));
        aggregate::Config {
            definitions,
            erased: erased.borrow().clone(),
            limits: settings.aggregate_limits(),
            gas_max,
            seed,
            faults: InjectedFaults::NONE,
        }
    };
    let parts =
        Parts { name: "aggregate", store, commits: Commits::Journaled, config, erased: erasures.erased() };
    let partition =
        partition::start::<aggregate::Aggregate, _>(parts, (sender, receiver), edge).map_err(thread_error)?;
    erasures.follow(follower(common, "aggregate", None, &partition.reloads));
    let services = server::grpc(Routes::new(CommandServiceServer::new(commands.clone())));
    let admin = Admin { http: http::aggregates(aggregates), runner: None };
    let peer = Some(Peer { kind: "aggregate", current, partition: partition.reloads.clone() });
    let node =
        finish(&common.settings, partition, (services, &[command_service_server::SERVICE_NAME]), admin, info);
    Ok((Node { peer, ..node }, commands))
}

pub(super) fn projection(common: &Common, store: HeedStore) -> Result<Node, CommandError> {
    projection_and_queries(common, store).map(|(node, _)| node)
}

/// The projection node, and its query service for callers in this process.
pub(super) fn projection_and_queries(
    common: &Common,
    store: HeedStore,
) -> Result<(Node, Queries), CommandError> {
    let (sender, receiver) = mpsc::channel(2 * INPUTS_MAX);
    let shared = Shared::new(store.snapshots(), common.settings.number(Key::ReadyLagMsMax));
    tokio::spawn(lag::follow(Arc::downgrade(&shared), common.broker.clone(), store.store_id().to_owned()));
    let edge = ProjectionEdge::new(common.broker.clone(), &sender, Handle::current(), Arc::clone(&shared));
    let (operator, views) = (edge.operator(), http::views(edge.views()));
    follow_connection(&common.broker, &sender, |connected| projection::Input::ConnectionChanged {
        connected,
    });
    let snapshots = store.snapshots();
    let (current, app) = watch::channel(Arc::clone(&common.app));
    let erasures = Erasures::of(&store, &common.erased);
    let erased = erasures.erased();
    let (partition, tenants) = (common.placed.partition(), common.placed.tenants());
    let narrows = common.placed.narrows();
    let store_id = store.store_id().to_owned();
    let info: Info = Arc::new({
        let (app, store_id) = (app.clone(), store_id.clone());
        move || {
            let app = app.borrow();
            json!({ "store": store_id, "partition": partition, "views": names(app.projections.keys()) })
        }
    });
    let (seed, settings) = (seed(&store), common.settings.clone());
    let config = move || projection::Config {
        definitions: app.borrow().projections.clone(),
        replica: settings.text(Key::Replica).parse().ok(),
        always_promotes: settings.is_on(Key::ViewsAlwaysPromote),
        retention_ms: settings.number(Key::ViewsRetentionMs),
        partition,
        tenants: tenants.borrow().clone(),
        erased: erased.borrow().clone(),
        narrows,
        store_id: store_id.clone(),
        adopt: settings.is_on(Key::Adopt),
        consumer_limits: settings.consumer_limits(),
        dead_letters_max: settings.number(Key::DeadLettersMax),
        removed_at_once_max: ROWS_REMOVED_AT_ONCE_MAX,
        gas_max: settings.number(Key::GasMax),
        fairness: fairness::Limits::default(),
        seed,
        faults: InjectedFaults::NONE,
    };
    // Each turn is committed immediately, so that queries do not wait for a checkpoint.
    let parts =
        Parts { name: "projection", store, commits: Commits::Each, config, erased: erasures.erased() };
    let running = partition::start::<projection::Projection, _>(parts, (sender, receiver), edge)
        .map_err(thread_error)?;
    erasures.follow(follower(common, "projection", Some(common.placed.partition()), &running.reloads));
    common.placed.follow(running.reloads.clone(), common.settings.time(Key::DrainDeadlineMs));
    let queries = Queries::new(
        current.subscribe(),
        common.placed.tenants(),
        erasures.erased(),
        running.status.clone(),
        shared,
    );
    let services = server::grpc(Routes::new(QueryServiceServer::new(queries.clone())));
    let dead_letters = http::dead_letters("projection", DeadLetterReader { snapshots: snapshots.clone() });
    let redrive = http::redrive("projection", Redrive { snapshots, operator });
    let admin = Admin { http: dead_letters.merge(redrive).merge(views), runner: None };
    let services = (services, &[query_service_server::SERVICE_NAME][..]);
    let peer = Some(Peer { kind: "projection", current, partition: running.reloads.clone() });
    Ok((Node { peer, ..finish(&common.settings, running, services, admin, info) }, queries))
}

/// Checks that all secrets of the effects exist, before a runner starts.
pub(super) fn check_secrets(app: &App, secrets: &Secrets) -> Result<(), CommandError> {
    app.effects.iter().try_for_each(|(effect, definition)| {
        let result = secrets.check(definition.secret_headers());
        result.map_err(|source| CommandError::Secret { effect: effect.clone(), source })
    })
}

pub(super) fn runner(common: &Common, store: HeedStore, commands: Upstream) -> Result<Node, CommandError> {
    runner_watched(common, store, commands, Watcher::default())
}

/// A runner that notifies `watcher` of every finished saga.
pub(super) fn runner_watched(
    common: &Common,
    store: HeedStore,
    commands: Upstream,
    watcher: Watcher,
) -> Result<Node, CommandError> {
    let (sender, receiver) = mpsc::channel(INPUTS_MAX);
    let connection = common.broker.connection();
    let initial = Application::new(Arc::clone(&common.app), connection, &common.secrets)?;
    let (current, application) = watch::channel(initial);
    let command_deadline = common.settings.time(Key::CommandDeadlineMs);
    let targets = Targets {
        broker: common.broker.clone(),
        commands,
        command_deadline,
        application: application.clone(),
        watcher,
    };
    let edge = RunnerEdge::new(targets, &sender, Handle::current());
    let operator = edge.operator();
    follow_connection(&common.broker, &sender, |connected| runner::Input::ConnectionChanged { connected });
    let snapshots = store.snapshots();
    let mode = common.settings.mode();
    let definitions_for_mode = move |app: &App| match mode {
        Mode::Combined(_) => (app.sagas.clone(), app.schedules.clone(), app.effects.clone()),
        Mode::Sagas => (app.sagas.clone(), app.schedules.clone(), BTreeMap::new()),
        Mode::Effects => (BTreeMap::new(), BTreeMap::new(), app.effects.clone()),
    };
    let info: Info = Arc::new({
        let (application, mode) = (application.clone(), common.settings.text(Key::Mode).to_owned());
        let (store_id, partition) = (store.store_id().to_owned(), common.placed.partition());
        move || {
            let (sagas, schedules, effects) = definitions_for_mode(&application.borrow().app);
            json!({
                "store": store_id,
                "partition": partition,
                "mode": mode,
                "sagas": names(sagas.keys()),
                "effects": names(effects.keys()),
                "schedules": names(schedules.keys()),
            })
        }
    });
    let (runs_sagas, runs_effects) = match mode {
        Mode::Combined(_) => (true, true),
        Mode::Sagas => (true, false),
        Mode::Effects => (false, true),
    };
    let admin_runner = admin::Runner {
        sagas: runs_sagas.then(|| Sagas {
            application: application.clone(),
            snapshots: snapshots.clone(),
            broker: common.broker.clone(),
            operator: operator.clone(),
        }),
        schedules: runs_sagas.then(|| Schedules {
            application: application.clone(),
            snapshots: snapshots.clone(),
            operator: operator.clone(),
        }),
        effects: runs_effects.then(|| Effects {
            snapshots: snapshots.clone(),
            broker: common.broker.clone(),
            tenants: common.placed.tenants(),
            operator: operator.clone(),
        }),
        dead_letters: DeadLetterReader { snapshots: snapshots.clone() },
        redrive: Redrive { snapshots: snapshots.clone(), operator },
        reloads: None,
    };
    let seed = seed(&store);
    let store_id = store.store_id().to_owned();
    let settings = common.settings.clone();
    let (partition, tenants) = (common.placed.partition(), common.placed.tenants());
    let narrows = common.placed.narrows();
    let erasures = Erasures::of(&store, &common.erased);
    let erased = erasures.erased();
    let config = move || {
        let app = Arc::clone(&application.borrow().app);
        let (sagas, schedules, effects) = definitions_for_mode(&app);
        telemetry::create_saga_counters(sagas.keys().map(Name::as_str), effects.keys().map(Name::as_str));
        runner::Config {
            sagas,
            natives: app.natives.clone(),
            effects,
            schedules,
            mode,
            partition,
            tenants: tenants.borrow().clone(),
            erased: erased.borrow().clone(),
            narrows,
            store_id: store_id.clone(),
            adopt: settings.is_on(Key::Adopt),
            consumer_limits: settings.consumer_limits(),
            outbox_limits: settings.outbox_limits(),
            effect_limits: settings.effect_limits(),
            schedule_limits: settings.schedule_limits(),
            dead_letters_max: settings.number(Key::DeadLettersMax),
            retention_ms: settings.number(Key::RetentionMs),
            gas_max: settings.number(Key::GasMax),
            fairness: fairness::Limits::default(),
            seed,
            faults: InjectedFaults::NONE,
        }
    };
    let parts =
        Parts { name: "runner", store, commits: Commits::Journaled, config, erased: erasures.erased() };
    let running =
        partition::start::<runner::Runner, _>(parts, (sender, receiver), edge).map_err(thread_error)?;
    erasures.follow(follower(common, "runner", Some(common.placed.partition()), &running.reloads));
    common.placed.follow(running.reloads.clone(), common.settings.time(Key::DrainDeadlineMs));
    let reloads = common.read.clone().map(|read| ReloadContext {
        read,
        mode,
        current,
        connection: connection.clone(),
        secrets: common.secrets.clone(),
        partition: running.reloads.clone(),
        snapshots,
        peers: common.peers.clone(),
        deadline: common.settings.time(Key::DrainDeadlineMs),
    });
    let services = match &admin_runner.sagas {
        Some(sagas) => {
            let tenants = common.placed.tenants();
            let signals = Signals { sagas: sagas.clone(), tenants, erased: erasures.erased() };
            let names = &[runner_admin_server::SERVICE_NAME, signal_service_server::SERVICE_NAME][..];
            (server::grpc(Routes::new(SignalServiceServer::new(signals))), names)
        }
        None => (Router::new(), &[runner_admin_server::SERVICE_NAME][..]),
    };
    let admin_runner = admin::Runner { reloads: reloads.map(Reloader::new), ..admin_runner };
    let admin = Admin { http: http::runner(admin_runner.clone()), runner: Some(admin_runner) };
    Ok(finish(&common.settings, running, services, admin, info))
}

fn names<'n>(names: impl Iterator<Item = &'n Name>) -> Vec<&'n str> {
    names.map(|name| name.as_str()).collect()
}

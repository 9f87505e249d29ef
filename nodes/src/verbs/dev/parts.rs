//! The parts that `dev` starts in its process: stores, settings, the broker, and the three nodes with a partition.
//!
//! The order in which they are started and stopped is in [`super::run`].

use crate::cli::DevArguments;
use crate::verbs::embedded;
use crate::verbs::serve::watch_links;
use crate::verbs::{VerbError, info, print};
use axum::Router;
use cloudlysis_backends::admin::http::store_check;
use cloudlysis_backends::admin::reload::Reloader;
use cloudlysis_backends::aggregate::Commands;
use cloudlysis_backends::projection::Queries;
use cloudlysis_backends::upstream::{Local, Upstream};
use cloudlysis_backends::versions::Versions;
use cloudlysis_core::manifest::App;
use cloudlysis_core::placement::Tenants;
use cloudlysis_core::wire::stream::{PlatformStream, StreamCapacity};
use cloudlysis_gateway::gateway::Upstreams;
use cloudlysis_io_nats::access::Access;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::discovery::discover;
use cloudlysis_io_nats::restored::{self, EmptyRunner};
use cloudlysis_io_nats::store::{HeedStore, Snapshots};
use cloudlysis_io_nats::streams::{self, Application, IfMissing};
use cloudlysis_nats_server::server::Running;
use cloudlysis_process::host::Host;
use cloudlysis_process::probes::{self, Info, Probes};
use cloudlysis_process::settings::{Key, NodeKind, SettingSources, Settings, layers};
use cloudlysis_serve::node::{self, Common, Node};
use cloudlysis_serve::node_store;
use cloudlysis_serve::stopped::Stopped;
use metrics_exporter_prometheus::PrometheusHandle;
use serde_json::json;
use std::path::Path;
use tokio::sync::watch;

pub(super) struct Stores {
    aggregate: HeedStore,
    projection: HeedStore,
    runner: HeedStore,
    /// Whether one of them has applied messages of a stream.
    pub(super) has_checkpoints: bool,
}

impl Stores {
    pub(super) fn open(data: &Path, app: &App, settings: &NodeSettings) -> Result<Self, VerbError> {
        let aggregate = node_store::open(data, "aggregate", app, &settings.aggregate)?;
        let projection = node_store::open(data, "projection", app, &settings.projection)?;
        let runner = node_store::open(data, "runner", app, &settings.runner)?;
        let has_checkpoints = [&aggregate, &projection, &runner].into_iter().any(node_store::has_checkpoints);
        Ok(Self { aggregate, projection, runner, has_checkpoints })
    }

    /// The routes for `doctor --stores`, which a gateway does not forward.
    pub(super) fn check_routes(&self) -> Router {
        let of_runner = store_check("runner", self.runner.snapshots());
        of_runner.merge(store_check("projection", self.projection.snapshots()))
    }

    pub(super) fn of_runner(&self) -> Snapshots {
        self.runner.snapshots()
    }

    pub(super) fn is_runner_empty(&self) -> bool {
        !node_store::has_checkpoints(&self.runner)
    }
}

pub(super) struct NodeSettings {
    projection: Settings,
    pub(super) runner: Settings,
    pub(super) gateway: Settings,
    pub(super) aggregate: Settings,
}

impl NodeSettings {
    pub(super) fn load(arguments: &DevArguments) -> Result<Self, VerbError> {
        let adopt = if arguments.adopt { "true" } else { "false" };
        let allow_unauthenticated = arguments.allow_unauthenticated.to_string();
        let projection_flags = [(Key::Adopt, adopt), (Key::ViewsAlwaysPromote, "true")];
        let runner_flags = [(Key::Adopt, adopt), (Key::Dispatch, arguments.dispatch.get().as_str())];
        let gateway_flags = [
            (Key::Listen, arguments.listen.as_str()),
            (Key::AllowUnauthenticated, allow_unauthenticated.as_str()),
            (Key::AccessFile, arguments.grants.as_deref().unwrap_or_default()),
        ];

        Ok(Self {
            projection: settings(NodeKind::Projection, &projection_flags)?,
            runner: settings(NodeKind::Runner, &runner_flags)?,
            gateway: settings(NodeKind::Gateway, &gateway_flags)?,
            aggregate: settings(NodeKind::Aggregate, &[])?,
        })
    }
}

/// The settings of a node in this process, from its environment variables. The flags of `dev` have priority.
fn settings(node: NodeKind, flags: &[(Key, &str)]) -> Result<Settings, VerbError> {
    let (env, ignored) = layers::split_environment_for_dev(layers::environment(), node);
    if !ignored.is_empty() {
        print(&format!("  ignored   {}: for `serve` only", ignored.join(", ")));
    }

    let flags = flags.iter().map(|(key, text)| (key.name().to_owned(), (*text).to_owned())).collect();
    Ok(Settings::load(node, &SettingSources { env, flags, ..SettingSources::default() })?)
}

/// The connection to the broker, which runs in this process unless `--broker` names another one.
pub(super) struct Broker {
    pub(super) client: JetStreamClient,
    connection: Connection,
    url: Address,
    embedded: Option<Running>,
}

impl Broker {
    pub(super) async fn start(arguments: &DevArguments) -> Result<Self, VerbError> {
        let (url, embedded) = match &arguments.broker {
            Some(url) => (url.clone(), None),
            None => {
                let data = arguments.data.join(embedded::FOLDER);
                let running =
                    embedded::start_near(arguments.broker_listen, data, arguments.broker_sync, None).await?;
                (Address::from(format!("nats://{}", running.address)), Some(running))
            }
        };

        let options = Options {
            url: url.clone(),
            access: if embedded.is_some() { Access::default() } else { arguments.access.access() },
            name: "cloudlysis-dev".into(),
            fail_fast: true,
            seed: u64::from(std::process::id()),
        };
        let client = JetStreamClient::new(Connection::open(&options).await?);
        let client = discover(&client, &PlatformStream::ALL).await;
        let connection = client.connection().clone();

        let note = if embedded.is_some() { "   embedded, for development only" } else { "" };
        print(&format!("  broker    {url}{note}"));
        Ok(Self { client, connection, url, embedded })
    }

    pub(super) async fn ensure_streams(&self, app: &App, has_checkpoints: bool) -> Result<(), VerbError> {
        let capacity = StreamCapacity::DEVELOPMENT;
        streams::ensure(&self.client, Application::of(app), capacity, IfMissing::Create, |_| has_checkpoints)
            .await?;

        // The embedded broker has no leaf links.
        if self.embedded.is_none() {
            watch_links(&self.client, &PlatformStream::ALL).await?;
        }
        Ok(())
    }

    /// Checks that the runner may begin with an empty store.
    pub(super) async fn check_empty_runner(&self, app: &App, settings: &Settings) -> Result<(), VerbError> {
        let tenants = Tenants::All;
        let runner = EmptyRunner { mode: settings.mode(), partition: 0, tenants: &tenants };
        Ok(restored::check_empty_runner(&self.client, app, runner).await?)
    }

    pub(super) async fn stop(self) -> Result<(), VerbError> {
        match self.embedded {
            Some(running) => embedded::stop(running, Some(&self.connection)).await,
            None => Ok(()),
        }
    }
}

pub(super) struct Nodes {
    /// The aggregate node, the projection node and the runner.
    all: [Node; 3],
    commands: Commands,
    queries: Queries,
}

impl Nodes {
    /// `common` has the settings of the aggregate node.
    pub(super) fn start(common: &Common, settings: &NodeSettings, stores: Stores) -> Result<Self, VerbError> {
        let (aggregate, commands) = node::aggregate_and_commands(common, stores.aggregate)?;

        let of_projection = common.with_settings(settings.projection.clone());
        let (projection, queries) = node::projection_and_queries(&of_projection, stores.projection)?;

        let local_nodes =
            [&aggregate, &projection].into_iter().filter_map(|node| node.local_node.clone()).collect();
        let of_runner = Common { local_nodes, ..common.with_settings(settings.runner.clone()) };
        let local = Local {
            commands: commands.clone(),
            queries: Some(queries.clone()),
            router: Router::new(),
            replicas: None,
        };
        let runner = node::runner(&of_runner, stores.runner, Upstream::local(local))?;

        Ok(Self { all: [aggregate, projection, runner], commands, queries })
    }

    /// The clock of another server cannot be moved.
    pub(super) fn with_clock(mut self, data: &Path, broker: &Broker) -> Self {
        let [_, _, runner] = &mut self.all;
        if broker.embedded.is_some() {
            runner.serve_clock(data, &broker.client);
        }
        self
    }

    pub(super) fn reloader(&self) -> Option<Reloader> {
        let [_, _, runner] = &self.all;
        runner.reloader()
    }

    /// The body of `/info`.
    pub(super) fn info(
        &self,
        versions: &Versions,
        arguments: &DevArguments,
        broker: &Broker,
        gateway: &Settings,
    ) -> Info {
        let settings =
            json!({ "broker": broker.url.to_string(), "data": arguments.data.display().to_string() });
        let host = Host::new(gateway, Some(&arguments.data));
        info::of(
            versions,
            &self.all.each_ref(),
            &arguments.application,
            settings,
            host,
            Some(broker.client.names()),
        )
    }

    pub(super) fn probes(
        &self,
        broker: &Broker,
        draining: watch::Receiver<bool>,
        metrics: PrometheusHandle,
        info: Info,
    ) -> Probes {
        let broker = Some(broker.connection.clone());
        let partitions = self.all.iter().map(|node| (node.name, node.status.clone())).collect();
        Probes::new(probes::Parts { broker, partitions, draining, metrics, info }).start_sampling("dev")
    }

    /// The nodes as the gateway in this process calls them.
    pub(super) fn upstreams(
        &self,
        common: &Common,
        probes: &Probes,
        stopping: watch::Receiver<bool>,
    ) -> Upstreams {
        let [aggregate, projection, runner] = &self.all;
        // The runner is drained first, because it needs the others.
        let mut router = node::admin_router(common, &[runner, projection, aggregate], probes, stopping);
        for node in &self.all {
            router = router.merge(node.services.clone());
        }

        let local = Local {
            commands: self.commands.clone(),
            queries: Some(self.queries.clone()),
            router,
            replicas: None,
        };
        Upstreams { is_dev: true, ..Upstreams::local(Upstream::local(local)) }
    }

    /// Drains the nodes. The aggregate node stops last, because the others need it.
    pub(super) async fn stop(self) -> Stopped {
        let [aggregate, projection, runner] = self.all;
        let runner = runner.stop().await;
        let projection = projection.stop().await;
        let aggregate = aggregate.stop().await;
        runner.and(projection).and(aggregate)
    }
}

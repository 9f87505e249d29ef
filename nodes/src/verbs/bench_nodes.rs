//! Starts the broker, the nodes and the gateway of a benchmark in this process.

use super::VerbError;
use cloudlysis_backends::admin::deployments::Deployments;
use cloudlysis_backends::runner::OutboxHold;
use cloudlysis_backends::upstream::Upstream;
use cloudlysis_backends::versions::Versions;
use cloudlysis_bench::saga::SagaBenchError;
use cloudlysis_core::Outcome;
use cloudlysis_core::consumer::requests::Inspect;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::stream::{PlatformStream, StreamCapacity};
use cloudlysis_gateway::gateway::{Gateway, Upstreams, routes};
use cloudlysis_io_nats::access::Access;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::consumer::inspect;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::streams::{self, Application, IfMissing};
use cloudlysis_nats_server::server::Running;
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_process::placement::PartitionTenants;
use cloudlysis_process::probes::{self, Probes};
use cloudlysis_process::settings::{Key, NodeKind, SettingSources, Settings};
use cloudlysis_process::token::Guard;
use cloudlysis_serve::built_in;
use cloudlysis_serve::gateway::listener_access;
use cloudlysis_serve::listener::Listener;
use cloudlysis_serve::node::{Common, Node, Reloading};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long the nodes may take until they are ready.
const READY_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn start_embedded_broker(
    data: &Path,
    sync: SyncPolicy,
) -> Result<(JetStreamClient, Running), VerbError> {
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let running = built_in::start_near(any_port, data.join(built_in::FOLDER), sync, None).await?;
    let url = Address::from(format!("nats://{}", running.address));
    Ok((connect(url, Access::default()).await?, running))
}

pub(super) async fn connect(url: Address, access: Access) -> Result<JetStreamClient, VerbError> {
    let seed = u64::from(std::process::id());
    let options = Options { url, access, name: "cloudlysis-bench".into(), fail_fast: true, seed };
    Ok(JetStreamClient::new(Connection::open(&options).await?))
}

/// What all nodes share, with the settings of an aggregate node.
pub(super) fn common(app: Arc<App>, broker: JetStreamClient) -> Result<Common, VerbError> {
    let versions = Versions::fixed(Arc::clone(&app));
    Ok(Common {
        deployments: Deployments::new(versions.clone(), broker.clone(), None),
        versions,
        app,
        broker,
        settings: Settings::load(NodeKind::Aggregate, &SettingSources::default())?,
        secrets: Secrets::new(None),
        reloading: Reloading::Nothing,
        hold: OutboxHold::default(),
        member_store: None,
        other_stores: None,
        placed: PartitionTenants::all(),
        erased: Erased::default(),
    })
}

/// Creates the missing streams. Fails if the broker has events already.
pub(super) async fn create_empty_streams(
    broker: &JetStreamClient,
    app: &App,
    replicas: u8,
) -> Result<(), VerbError> {
    let capacity = StreamCapacity { replicas, ..StreamCapacity::DEVELOPMENT };
    // `|_| false`: no store has state from a stream yet, so a missing stream is new and not lost.
    streams::ensure(broker, Application::of(app), capacity, IfMissing::Create, |_| false).await?;

    if let Outcome::Done(stream) = inspect(broker, PlatformStream::AggregateEvents, Inspect::default()).await
        && stream.messages > 0
    {
        return Err(SagaBenchError::NotEmpty { messages: stream.messages }.into());
    }
    Ok(())
}

pub(super) async fn wait_until_ready(node: &Node) -> Result<(), VerbError> {
    let mut status = node.status.clone();
    let ready = status.wait_for(|status| status.not_ready.is_empty());
    if !matches!(tokio::time::timeout(READY_WITHIN, ready).await, Ok(Ok(_))) {
        return Err(VerbError::Halted(format!("{}: {:?}", node.name, node.status.borrow().not_ready)));
    }
    Ok(())
}

/// Starts a gateway in this process, and returns its URL. With a grants file, it enforces the access rules.
pub(super) async fn start_gateway(
    app: Arc<App>,
    nodes: Upstream,
    grants: Option<&Path>,
    stopping: watch::Receiver<bool>,
) -> Result<String, VerbError> {
    let flags =
        Vec::from_iter(grants.map(|file| (Key::AccessFile.name().to_owned(), file.display().to_string())));
    let settings = Settings::load(NodeKind::Gateway, &SettingSources { flags, ..SettingSources::default() })?;
    let metrics = cloudlysis_process::telemetry::metrics(crate::cli::COMMIT)?;
    let gateway = Gateway::start(
        &settings,
        Guard::new(None),
        Upstreams::local(nodes),
        Versions::fixed(app),
        Secrets::new(None),
        None,
    )?;

    let draining = stopping.clone();
    let info = Arc::new(serde_json::Value::default);
    let probes = Probes::new(probes::Parts { broker: None, partitions: Vec::new(), draining, metrics, info });
    let listener = Listener::bind(&settings, listener_access(&settings, None)).await?;
    let url = listener.url();

    // The task serves in the background until `stopping` ends it.
    drop(listener.serve(routes::router(&gateway, &probes, &settings), stopping)?);
    Ok(url)
}

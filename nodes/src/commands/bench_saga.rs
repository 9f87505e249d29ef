//! `cloudlysis bench saga`: starts the nodes of `dev`, and measures them while they run sagas.

use super::gateway::GatewayListener;
use super::node::{self, Common};
use super::{CommandError, embedded, node_store, print};
use crate::bench::child::Server;
use crate::bench::http::on_own_thread;
use crate::bench::saga::{self, Entry, Load, Meters, SagaBenchError, Waiting};
use crate::cli::{BenchEffects, BenchSagaArguments, Durability};
use crate::gateway::{Gateway, Upstreams};
use crate::placement::PartitionTenants;
use crate::probes::{self, Probes};
use crate::runner::Watcher;
use crate::settings::{Key, NodeKind, SettingSources, Settings};
use crate::token::Guard;
use crate::upstream::Upstream;
use cloudlysis_core::Outcome;
use cloudlysis_core::consumer::requests::Inspect;
use cloudlysis_core::erasure::Erased;
use cloudlysis_core::manifest::App;
use cloudlysis_core::wire::stream::{PlatformStream, StreamCapacity};
use cloudlysis_io_nats::access::Access;
use cloudlysis_io_nats::address::Address;
use cloudlysis_io_nats::client::JetStreamClient;
use cloudlysis_io_nats::connect::{Connection, Options};
use cloudlysis_io_nats::consumer::inspect;
use cloudlysis_io_nats::secrets::Secrets;
use cloudlysis_io_nats::store;
use cloudlysis_io_nats::streams::{self, Application, IfMissing};
use cloudlysis_nats_server::server::options::SyncPolicy;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long the nodes may take until they are ready.
const READY_WITHIN: Duration = Duration::from_secs(20);

pub(super) async fn run(arguments: BenchSagaArguments) -> Result<(), CommandError> {
    let system_error = |what| move |source| CommandError::System { what, source };
    let temporary = tempfile::tempdir().map_err(system_error("a temporary directory"))?;
    let data = arguments.data.unwrap_or_else(|| temporary.path().to_owned());
    let (sync, durability) = match arguments.durability {
        Durability::PowerLoss => (SyncPolicy::Always, "power-loss"),
        Durability::ProcessCrash => (SyncPolicy::Every(Duration::from_secs(120)), "process-crash"),
    };
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let embedded = match arguments.broker.as_str() {
        "embedded" => Some(embedded::start_near(any_port, data.join("broker"), sync).await?),
        _ => None,
    };
    let embedded_url = embedded.as_ref().map(|running| Address::from(format!("nats://{}", running.address)));
    let connection = Connection::open(&Options {
        url: embedded_url.unwrap_or_else(|| arguments.broker.clone()),
        access: if embedded.is_some() { Access::default() } else { arguments.access.access() },
        name: "cloudlysis-bench".into(),
        fail_fast: true,
        seed: u64::from(std::process::id()),
    })
    .await?;
    let broker = JetStreamClient::new(connection);
    let service = match arguments.effects {
        BenchEffects::Builtin => None,
        BenchEffects::Http => Some(Server::of(&["bench", "service"]).await?),
    };
    let app = Arc::new(saga::application(service.as_ref().map(Server::url)));
    streams::ensure(&broker, Application::of(&app), StreamCapacity::DEVELOPMENT, IfMissing::Create, |_| {
        false
    })
    .await?;

    if let Outcome::Done(stream) = inspect(&broker, PlatformStream::AggregateEvents, Inspect::default()).await
        && stream.messages > 0
    {
        return Err(SagaBenchError::NotEmpty { messages: stream.messages }.into());
    }

    let dispatch = arguments.dispatch.get().as_str();
    let retention_ms = arguments.keep_ms.unwrap_or(arguments.retention_ms).to_string();
    let flags = [(Key::Adopt, "true"), (Key::Dispatch, dispatch), (Key::RetentionMs, &retention_ms)];
    let flags = flags.map(|(key, text)| (key.name().to_owned(), text.to_owned())).to_vec();
    let runner = Settings::load(NodeKind::Runner, &SettingSources { flags, ..SettingSources::default() })?;
    let settings = Settings::load(NodeKind::Aggregate, &SettingSources::default())?;
    let common = Common {
        app,
        broker,
        settings,
        secrets: Secrets::new(None),
        read: None,
        peers: Vec::new(),
        placed: PartitionTenants::all(),
        erased: Erased::default(),
    };
    let stores =
        (node_store::open(&data, "aggregate", &common.app)?, node_store::open(&data, "runner", &common.app)?);
    let store_statistics = [stores.0.statistics(), stores.1.statistics()];
    let (aggregate, commands) = node::aggregate_and_commands(&common, stores.0)?;
    let waiting = Waiting::default();
    let watcher = Watcher::new({
        let waiting = waiting.clone();
        move |finished| waiting.finished(&finished)
    });
    let upstream = Upstream::of_commands(commands.clone());
    let runner = node::runner_watched(&common.with_settings(runner), stores.1, upstream.clone(), watcher)?;
    for node in [&aggregate, &runner] {
        let mut status = node.status.clone();
        let ready = status.wait_for(|status| status.not_ready.is_empty());
        if !matches!(tokio::time::timeout(READY_WITHIN, ready).await, Ok(Ok(_))) {
            return Err(CommandError::Halted(format!("{}: {:?}", node.name, node.status.borrow().not_ready)));
        }
    }
    let load = Load { concurrency: arguments.concurrency.max(1), count: arguments.count.max(1) };
    // The durability of an external broker is not known.
    let conditions = match &embedded {
        Some(_) => ("embedded broker".to_owned(), durability, dispatch),
        None => (arguments.broker.to_string(), "as the broker's", dispatch),
    };
    let syncs = embedded.as_ref().map(cloudlysis_nats_server::server::Running::sync_count);
    let meters = meters(data, store_statistics, move || syncs.as_ref().map_or(0, |syncs| syncs()));
    let measure = async move |entry| saga::run(&entry, &waiting, load, &meters, conditions, &progress).await;
    let statistics = match arguments.effects {
        BenchEffects::Builtin => measure(Entry::Aggregate(commands)).await,
        BenchEffects::Http => {
            let (_stop, stopping) = watch::channel(false);
            let url = start_gateway(Arc::clone(&common.app), upstream, stopping).await?;
            on_own_thread(|| measure(Entry::Gateway(url))).await.map_err(system_error("a thread"))?
        }
    };
    let stopped = runner.stop().await.and(aggregate.stop().await);
    if let Some(running) = embedded {
        embedded::stop(running, Some(common.broker.connection())).await?;
    }
    let statistics = statistics?;
    if arguments.json {
        print(&serde_json::to_string_pretty(&statistics).expect("statistics are JSON"));
    } else {
        print(&statistics.text());
    }
    stopped.done()
}

/// Returns its URL.
async fn start_gateway(
    app: Arc<App>,
    nodes: Upstream,
    stopping: watch::Receiver<bool>,
) -> Result<String, CommandError> {
    let (settings, metrics) =
        (Settings::load(NodeKind::Gateway, &SettingSources::default())?, crate::telemetry::metrics()?);
    let gateway = Gateway::start(
        &settings,
        Guard::new(None),
        Upstreams::local(nodes),
        Arc::new(move || Arc::clone(&app)),
        None,
    )?;
    let (draining, info) = (stopping.clone(), Arc::new(serde_json::Value::default));
    let probes = Probes::new(probes::Parts { broker: None, partitions: Vec::new(), draining, metrics, info });
    let listener = GatewayListener::bind(&settings, None).await?;
    let url = listener.url();
    drop(listener.serve(&gateway, &probes, &settings, stopping));
    Ok(url)
}

fn meters(
    data: PathBuf,
    stores: [store::Statistics; 2],
    broker_syncs: impl Fn() -> u64 + Send + Sync + 'static,
) -> Meters {
    Meters {
        commits: Box::new({
            let stores = stores.clone();
            move || stores.iter().map(store::Statistics::commits).sum()
        }),
        syncs: Box::new(move || stores.iter().map(store::Statistics::syncs).sum::<u64>() + broker_syncs()),
        disk_bytes: Box::new(move || saga::disk_bytes(&data)),
    }
}

#[expect(clippy::print_stderr, reason = "progress; the statistics are written to standard output")]
fn progress(text: &str) {
    eprintln!("{text}");
}

//! `cloudlysis bench view`: how fast a view is built, beside a loop that only reads the events, and how fast it answers
//! queries, beside SQLite.
//!
//! The broker and the projection node are separate processes. A build lasts from the start of a node with an empty store until
//! it answers queries; every commit is synced. Each result is the median of all rounds.

mod events;
mod queries;

use super::broker::BenchError;
use super::child::{Program, Server};
use super::rows::connect;
use super::table::median;
use crate::cli::BenchViewArguments;
use crate::proto::query::ListRequest;
use crate::proto::query::query_service_client::QueryServiceClient;
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_nats_server::server::options::SyncPolicy;
use serde::Serialize;
use std::fmt::Display;
use std::path::Path;
use std::time::{Duration, Instant};
use tonic::transport::Endpoint;

pub(crate) const HEADER: &str = "LOAD     MEASURED                    A SECOND  MICROSECONDS  RATIO";
const INDEX: &str = "indexes: { by_status: [status, -cents] }\n";
/// The first one of each load is the yardstick.
const MEASURED: [(&str, &str); 7] = [
    ("events", "pull loop, batches of 256"),
    ("events", "pull loop, batches of 4096"),
    ("events", "view"),
    ("events", "view with an index"),
    ("queries", "SQLite"),
    ("queries", "view"),
    ("queries", "view over gRPC"),
];

#[derive(Debug, Serialize)]
pub(crate) struct Row {
    load: &'static str,
    measured: &'static str,
    per_second: f64,
    /// Above 1 it is faster than the yardstick.
    ratio: Option<f64>,
}

impl Row {
    pub(crate) fn text(&self) -> String {
        let (Self { load, measured, per_second, .. }, ratio) =
            (self, self.ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}")));
        format!("{load:7}  {measured:26}  {per_second:8.0}  {:12.1}  {ratio:>5}", 1e6 / per_second)
    }
}

fn failed<E: Display>(what: &'static str) -> impl FnOnce(E) -> BenchError {
    move |error| BenchError::Client { what, error: error.to_string() }
}

/// Starts a projection node with an empty store, and waits until its view is complete.
async fn build(
    dir: &Path,
    broker: &Server,
    indexes: &str,
    events: u64,
) -> Result<(Server, Duration), async_nats::Error> {
    let view = format!("{}{indexes}", include_str!("order_summary.yaml"));
    for (folder, file, text) in [
        ("app", "app", "app: bench"),
        ("app/aggregates", "order", include_str!("order.yaml")),
        ("app/projections", "view", &view),
    ] {
        std::fs::create_dir_all(dir.join(folder))?;
        std::fs::write(dir.join(folder).join(file).with_extension("yaml"), text)?;
    }
    drop(std::fs::remove_dir_all(dir.join("projection")));
    let (dir, size) = (dir.display().to_string(), format!("--events-gib={}", 1 + events / 1_000_000));
    let flags = [
        "--listen=127.0.0.1:0",
        "--bootstrap",
        "--adopt",
        "--workflow-gib=1",
        &size,
        "--data",
        &dir,
        "--broker",
        broker.url(),
    ];
    let started = Instant::now();
    let node = Server::of(&[&["serve", "projection", &format!("{dir}/app")][..], &flags].concat()).await?;
    let mut client = QueryServiceClient::new(Endpoint::try_from(node.url().to_owned())?.connect().await?);
    while let Err(status) =
        client.list(ListRequest { view: queries::VIEW.into(), ..ListRequest::default() }).await
    {
        if started.elapsed() > Duration::from_millis(60_000 + events) {
            return Err(status.into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok((node, started.elapsed()))
}

pub(crate) async fn run(arguments: &BenchViewArguments) -> Result<Vec<Row>, BenchError> {
    let BenchViewArguments { events, queries, rounds, .. } = *arguments;
    let dir = tempfile::tempdir().map_err(BenchError::system("a temporary directory"))?;
    let program = arguments.nats_server.clone().map_or(Program::Ours, Program::NatsServer);
    let broker = Server::start(&program, SyncPolicy::Every(Duration::from_secs(120))).await?;
    let build = async |indexes| {
        build(dir.path(), &broker, indexes, events).await.map_err(failed("a projection node"))
    };
    // It creates the streams.
    build("").await?.0.kill().await;
    let client = connect(broker.url()).await?;
    events::publish(&client, events).await?;
    let mut times = Vec::new();
    for _ in 0..rounds {
        let pull =
            async |batch| events::pull_and_ack(&client, events, batch).await.map_err(failed("pulling"));
        let (small, large, (node, plain)) = (pull(256).await?, pull(4_096).await?, build("").await?);
        node.kill().await;
        let (node, indexed) = build(INDEX).await?;
        let grpc = queries::over_grpc(node.url(), queries).await.map_err(failed("a query"))?;
        node.kill().await;
        let store = HeedStore::open(&dir.path().join("projection"), MapSize::default())
            .map_err(failed("the store"))?;
        let sqlite =
            queries::in_sqlite(&arguments.sqlite3, &store.snapshots(), queries).map_err(failed("SQLite"))?;
        times.push([
            Some(small),
            Some(large),
            Some(plain),
            Some(indexed),
            sqlite,
            Some(queries::in_process(&store.snapshots(), queries)?),
            Some(grpc),
        ]);
    }
    let seconds = |at: usize| {
        times.iter().map(|round| Some(round[at]?.as_secs_f64())).collect::<Option<_>>().map(median)
    };
    let row = |(at, (load, measured))| {
        let (own, yardstick) =
            (seconds(at)?, seconds(MEASURED.iter().position(|(other, _)| *other == load)?));
        let per_second = if load == "events" { events } else { queries } as f64 / own;
        Some(Row { load, measured, per_second, ratio: yardstick.map(|yardstick| yardstick / own) })
    };
    Ok(MEASURED.into_iter().enumerate().filter_map(row).collect())
}

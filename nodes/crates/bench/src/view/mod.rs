//! `cloudlysis bench view`: how fast a view is built, beside a loop that only reads the events, and how fast it answers
//! queries, beside SQLite.
//!
//! The broker and the projection node are separate processes. A build lasts from the start of a node with an empty store until
//! it answers queries; every commit is synced. Each result is the median of all rounds.

mod events;
mod queries;
mod reports;
mod sqlite;

use super::child::{Program, Server};
use super::rows::connect;
use super::table::median;
use crate::error::BenchError;
use crate::jetstream;
use clap::Args;
use cloudlysis_io_nats::store::{HeedStore, MapSize};
use cloudlysis_nats_server::server::options::SyncPolicy;
use cloudlysis_proto::query::ListRequest;
use cloudlysis_proto::query::query_service_client::QueryServiceClient;
use serde::Serialize;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tonic::transport::Endpoint;

pub const HEADER: &str = "LOAD     MEASURED                    A SECOND  MICROSECONDS  RATIO  OF FASTEST";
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
pub struct Row {
    load: &'static str,
    measured: &'static str,
    per_second: f64,
    /// Above 1 it is faster than the yardstick.
    ratio: Option<f64>,
    /// Its speed as a share of the fastest one of its load.
    of_fastest: f64,
}

impl Row {
    pub fn text(&self) -> String {
        let Self { load, measured, per_second, ratio, of_fastest } = self;
        let ratio = ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"));
        format!(
            "{load:7}  {measured:26}  {per_second:8.0}  {:12.1}  {ratio:>5}  {of_fastest:10.2}",
            1e6 / per_second
        )
    }
}

fn failed<E: Display>(what: &'static str) -> impl FnOnce(E) -> BenchError {
    move |error| BenchError::Client { what, error: error.to_string() }
}

/// Writes manifests into the application in `dir`.
fn write_manifests(dir: &Path, files: &[(&str, &str)]) -> std::io::Result<()> {
    for (path, text) in files {
        let path = dir.join("app").join(path);
        std::fs::create_dir_all(path.parent().unwrap_or(dir))?;
        std::fs::write(path, text)?;
    }
    Ok(())
}

/// Starts a projection node with an empty store, and waits until these views are complete.
async fn build(
    dir: &Path,
    broker: &Server,
    views: &[&str],
    events: u64,
) -> Result<(Server, Duration), async_nats::Error> {
    // The store of the previous build, if there is one.
    drop(std::fs::remove_dir_all(dir.join("projection")));

    let dir = dir.display().to_string();
    let size = format!("--events-gib={}", 1 + events / 700_000);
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
    for view in views {
        while let Err(status) =
            client.list(ListRequest { view: (*view).into(), ..ListRequest::default() }).await
        {
            // The limit is a minute, and a millisecond for each event.
            if started.elapsed() > Duration::from_millis(60_000 + events) {
                return Err(status.into());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    Ok((node, started.elapsed()))
}

#[derive(Debug, Args)]
pub struct BenchViewArguments {
    /// Number of events; four make a row.
    #[arg(long, default_value_t = 400_000, value_parser = clap::value_parser!(u64).range(400..=100_000_000))]
    pub events: u64,
    /// Number of queries in each measurement.
    #[arg(long, default_value_t = 5_000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub queries: u64,
    /// Number of measurements for each row; the median is printed.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    pub rounds: u16,
    /// Executable of a real nats-server, in place of the embedded broker.
    #[arg(long, env = "CLOUDLYSIS_NATS_SERVER")]
    pub nats_server: Option<PathBuf>,
    /// Executable of SQLite; without it, its row is left out.
    #[arg(long, default_value = "sqlite3")]
    pub sqlite3: PathBuf,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// Publishes the events once. Each round then measures the pull loops, the builds of the view, and the queries.
pub async fn run(arguments: &BenchViewArguments) -> Result<Vec<Row>, BenchError> {
    let BenchViewArguments { events, queries, rounds, .. } = *arguments;
    let dir = tempfile::tempdir().map_err(BenchError::system("a temporary directory"))?;
    let program = arguments.nats_server.clone().map_or(Program::Ours, Program::NatsServer);
    let broker = Server::start(&program, SyncPolicy::Every(Duration::from_secs(120))).await?;
    let build = async |indexes: &str| {
        let view = format!("{}{indexes}", include_str!("order_summary.yaml"));
        let files = [
            ("app.yaml", "app: bench"),
            ("aggregates/order.yaml", include_str!("order.yaml")),
            ("projections/view.yaml", &view),
        ];
        write_manifests(dir.path(), &files).map_err(BenchError::system("the manifests"))?;
        build(dir.path(), &broker, &[queries::VIEW], events).await.map_err(failed("a projection node"))
    };

    // A first node creates the streams.
    let (first_node, _) = build("").await?;
    first_node.kill().await;
    let client = connect(broker.url()).await?;
    events::publish(&client, (0..events).map(events::of_order)).await?;

    let mut times = Vec::new();
    for _ in 0..rounds {
        let pull = async |batch| {
            jetstream::pull_and_ack(&client, "AGGREGATE_EVENTS", events, batch)
                .await
                .map_err(failed("pulling"))
        };
        let small = pull(256).await?;
        let large = pull(4_096).await?;

        let (node, plain) = build("").await?;
        node.kill().await;
        let (node, indexed) = build(INDEX).await?;
        let grpc = queries::over_grpc(node.url(), queries).await.map_err(failed("a query"))?;
        node.kill().await;

        let store = HeedStore::open(&dir.path().join("projection"), MapSize::default())
            .map_err(failed("the store"))?;
        let sqlite =
            queries::in_sqlite(&arguments.sqlite3, &store.snapshots(), queries).map_err(failed("SQLite"))?;

        // In the order of `MEASURED`.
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

    let mut rows = medians(&times, events, queries);
    rows.extend(
        reports::run(dir.path(), &broker, &client, arguments).await.map_err(failed("lists and reports"))?,
    );
    Ok(rows)
}

/// One row for each of [`MEASURED`] that has a time in every round.
fn medians(rounds: &[[Option<Duration>; MEASURED.len()]], events: u64, queries: u64) -> Vec<Row> {
    let median_seconds = |at: usize| {
        let seconds: Option<Vec<f64>> = rounds.iter().map(|round| Some(round[at]?.as_secs_f64())).collect();
        seconds.map(median)
    };

    let mut rows = Vec::new();
    for (at, (load, measured)) in MEASURED.into_iter().enumerate() {
        let Some(own) = median_seconds(at) else { continue };
        // The yardstick is the first entry with the same load. A ratio above 1 means faster than that.
        let yardstick = MEASURED.iter().position(|(other, _)| *other == load).and_then(median_seconds);
        let of_load = (0..MEASURED.len()).filter(|other| MEASURED[*other].0 == load);
        let fastest = of_load.filter_map(median_seconds).fold(own, f64::min);

        let count = if load == "events" { events } else { queries };
        rows.push(Row {
            load,
            measured,
            per_second: count as f64 / own,
            ratio: yardstick.map(|yardstick| yardstick / own),
            of_fastest: fastest / own,
        });
    }
    rows
}

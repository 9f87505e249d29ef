//! `cloudlysis bench broker`: compares the embedded broker with a real `nats-server`.
//!
//! Each server is a separate process on this machine, with an empty directory. The client is always `async-nats` in this
//! process. The two servers are measured alternately, and each result is the median of all rounds.

pub use crate::error::BenchError;

use super::child::{Program, Server};
use super::rows;
use super::table::{self, Row, median};
use cloudlysis_nats_server::server::options::SyncPolicy;
use std::path::PathBuf;
use std::time::Duration;

/// The options of the benchmark.
#[derive(Clone, Debug)]
pub struct Options {
    /// The executable of a real `nats-server`. Without it, only the embedded broker is measured.
    pub nats_server: Option<PathBuf>,
    /// The duration of one measurement.
    pub time: Duration,
    /// The number of measurements for each row.
    pub rounds: usize,
    /// The number of messages for the memory row; 0 skips the row.
    pub messages: usize,
    /// The number of subjects for the memory row.
    pub subjects: usize,
    /// Only rows whose name contains this text are measured.
    pub only: String,
}

/// The maximum number of messages in a throughput measurement.
const MESSAGES_MAX: usize = 200_000;
const DEFAULT_SYNC: SyncPolicy = SyncPolicy::Every(Duration::from_secs(120));
/// Messages to consume for each millisecond of the planned time. The measurement ends when all are consumed.
const CONSUMED_PER_MS: usize = 40;
const MIB: f64 = 1024.0 * 1024.0;

/// Measures all rows, and reports the name of each row to `progress`.
///
/// # Errors
/// If a server does not start, or answers with an error.
pub async fn run(options: &Options, progress: &dyn Fn(&str)) -> Result<Vec<Row>, BenchError> {
    let mut results = Vec::new();
    for in_flight in [1, 32, 256] {
        let name = format!("publish, {in_flight} in flight");
        let measure = async |server: &Server, time| publish_rate(server, in_flight, time).await;
        results.extend(compare(options, &name, "msg/s", DEFAULT_SYNC, progress, measure).await?);
    }

    results.extend(
        compare(options, "pull consume with ack", "msg/s", DEFAULT_SYNC, progress, consume_rate).await?,
    );

    for in_flight in [1, 32] {
        let name = format!("request and reply, {in_flight} in flight");
        let measure = async |server: &Server, time| rows::request(server.url(), in_flight, time).await;
        results.extend(compare(options, &name, "req/s", DEFAULT_SYNC, progress, measure).await?);
    }

    for in_flight in [1, 32, 256] {
        let name = format!("publish, {in_flight} in flight, sync always");
        let measure = async |server: &Server, time| publish_rate(server, in_flight, time).await;
        results.extend(compare(options, &name, "msg/s", SyncPolicy::Always, progress, measure).await?);
    }

    let once = &Options { rounds: 1, ..options.clone() };
    let measure = async |server: &Server, _| idle_memory(server).await;
    results.extend(compare(once, "memory, idle", "MiB", DEFAULT_SYNC, progress, measure).await?);
    if options.messages > 0 {
        let name = format!("memory, {} messages, {} subjects", options.messages, options.subjects);
        let measure = async |server: &Server, _| memory_with_messages(server, options).await;
        results.extend(compare(once, &name, "MiB", DEFAULT_SYNC, progress, measure).await?);
    }
    Ok(results)
}

/// The rows as a table.
#[must_use]
pub fn text(rows: &[Row]) -> String {
    table::text(rows)
}

async fn publish_rate(server: &Server, in_flight: usize, time: Duration) -> Result<f64, BenchError> {
    let client = rows::connect(server.url()).await?;
    rows::stream(&client).await?;
    rows::publish(&client, in_flight, time, MESSAGES_MAX, rows::SUBJECTS).await
}

async fn consume_rate(server: &Server, time: Duration) -> Result<f64, BenchError> {
    let client = rows::connect(server.url()).await?;
    rows::stream(&client).await?;
    let messages = usize::try_from(time.as_millis()).unwrap_or(usize::MAX).saturating_mul(CONSUMED_PER_MS);
    rows::publish(&client, 512, Duration::MAX, messages, rows::SUBJECTS).await?;
    rows::consume(&client, messages).await
}

async fn idle_memory(server: &Server) -> Result<f64, BenchError> {
    let client = rows::connect(server.url()).await?;
    rows::stream(&client).await?;
    Ok(memory(server))
}

async fn memory_with_messages(server: &Server, options: &Options) -> Result<f64, BenchError> {
    let client = rows::connect(server.url()).await?;
    rows::stream(&client).await?;
    rows::publish(&client, 1024, Duration::MAX, options.messages, options.subjects).await?;
    // Gives the garbage collector of the real server time to release memory.
    tokio::time::sleep(Duration::from_secs(5)).await;
    Ok(memory(server))
}

#[expect(clippy::cast_precision_loss, reason = "the result is only printed")]
fn memory(server: &Server) -> f64 {
    server.memory_bytes().map_or(f64::NAN, |bytes| bytes as f64 / MIB)
}

/// Measures one row on both servers, with a new server for each round. `None` if the options leaves the row out.
async fn compare(
    options: &Options,
    name: &str,
    unit: &'static str,
    sync: SyncPolicy,
    progress: &dyn Fn(&str),
    measure: impl AsyncFn(&Server, Duration) -> Result<f64, BenchError>,
) -> Result<Option<Row>, BenchError> {
    if !name.contains(&options.only) {
        return Ok(None);
    }

    progress(name);
    let mut ours = Vec::new();
    let mut theirs = Vec::new();
    for _ in 0..options.rounds {
        let server = Server::start(&Program::Ours, sync).await?;
        ours.push(measure(&server, options.time).await?);
        drop(server);
        if let Some(path) = &options.nats_server {
            let server = Server::start(&Program::NatsServer(path.clone()), sync).await?;
            theirs.push(measure(&server, options.time).await?);
        }
    }

    let theirs = if options.nats_server.is_some() { Some(median(theirs)) } else { None };
    Ok(Some(Row::new(name, unit, median(ours), theirs)))
}

//! `cloudlysis bench gateway`: commands and queries over HTTP, beside a plain axum handler that answers the same bytes.
//!
//! Each command creates an aggregate, survives a power loss, and changes a view. "Rules" are a JWT, a condition on the payload
//! and a condition on the row. The servers are measured in turn, so that other load on the machine affects all of them.

mod setup;

use super::http::Client;
use crate::error::BenchError;
use clap::Args;
use cloudlysis_io_nats::task;
use futures_util::future::try_join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serde::Serialize;
use setup::{Running, Setup};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The limit of the gateway in the overload test. It gets three times as many connections.
const IN_FLIGHT_MAX: usize = 256;
const SEPARATE_NODES: Setup = Setup::SeparateNodes { in_flight_max: 4_096 };
/// The number of the next order. No order is placed twice.
static ORDERS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    commands_percent: u64,
    connections: usize,
    /// `None`: each connection sends its next request at once.
    per_second: Option<f64>,
    /// Whether a client waits for the second of `Retry-After`.
    backs_off: bool,
}

const QUERIES: Load =
    Load { name: "queries", commands_percent: 0, connections: 1, per_second: None, backs_off: false };
const COMMANDS: Load = Load { name: "commands", commands_percent: 100, ..QUERIES };
const SOAK: Load =
    Load { name: "soak", commands_percent: 10, connections: 32, per_second: Some(1_000.0), ..QUERIES };

#[derive(Clone, Debug, Serialize)]
pub struct Row {
    load: &'static str,
    server: &'static str,
    connections: usize,
    /// Accepted requests.
    per_second: f64,
    /// Compared with the first row of its group.
    ratio: f64,
    p50_ms: f64,
    p99_ms: f64,
    refused_per_second: f64,
    refused_p99_ms: f64,
    /// Of the gateway's process, afterwards.
    memory_mib: f64,
}

pub const HEADER: &str = "LOAD      SERVER                 CONNECTIONS  A SECOND  RATIO  P50 MS  P99 MS  REFUSED/S  P99 MS     MIB";

impl Row {
    pub fn text(&self) -> String {
        let Self { load, server, connections, per_second, ratio, p50_ms, p99_ms, .. } = self;
        let refused = format!(
            "{:>9.0}  {:>6.2}  {:>6.1}",
            self.refused_per_second, self.refused_p99_ms, self.memory_mib
        );
        format!(
            "{load:<9} {server:<22} {connections:>11}  {per_second:>8.0}  {ratio:>5.2}  {p50_ms:>6.2}  {p99_ms:>6.2}  {refused}"
        )
    }
}

#[derive(Debug, Args)]
pub struct BenchGatewayArguments {
    /// Numbers of connections.
    #[arg(long, default_value = "1,32,256", value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..=3_000))]
    pub connections: Vec<u16>,
    /// Duration of each measurement, in milliseconds.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(1..=600_000))]
    pub time_ms: u64,
    /// Number of measurements for each row; the median is printed.
    #[arg(long, default_value_t = 3)]
    pub rounds: usize,
    /// Instead, send 1,000 requests a second to a separate gateway, and print its memory every minute.
    #[arg(long, value_name = "MINUTES")]
    pub soak_minutes: Option<u32>,
    /// Print JSON.
    #[arg(long)]
    pub json: bool,
}

/// Compares the setups and then measures overload. With `soak_minutes`, it only measures one setup, with a row per minute.
pub async fn run(plan: &BenchGatewayArguments, mut report: impl FnMut(Row)) -> Result<(), BenchError> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // Each connection needs a file descriptor, and the servers inherit this limit. If it cannot be raised, it may still be
    // high enough.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });

    if let Some(minutes) = plan.soak_minutes {
        let server = SEPARATE_NODES.start().await?;
        for _ in 0..minutes {
            report(measure(&server, SOAK, Duration::from_secs(60)).await?);
        }
        return Ok(());
    }

    let time = Duration::from_millis(plan.time_ms);
    compare_setups(plan, time, &mut report).await?;
    measure_overload(time, &mut report).await
}

/// Measures each load on each setup, and reports the median of the rounds.
async fn compare_setups(
    plan: &BenchGatewayArguments,
    time: Duration,
    report: &mut impl FnMut(Row),
) -> Result<(), BenchError> {
    let setups =
        [Setup::Plain, Setup::OneProcess { rules: false }, Setup::OneProcess { rules: true }, SEPARATE_NODES];
    let servers = try_join_all(setups.map(Setup::start)).await?;

    for load in [QUERIES, COMMANDS] {
        for connections in &plan.connections {
            let load = Load { connections: usize::from(*connections), ..load };
            let mut rows_by_server = vec![Vec::new(); servers.len()];
            for _ in 0..plan.rounds.max(1) {
                for (server, rows) in servers.iter().zip(&mut rows_by_server) {
                    rows.push(measure(server, load, time).await?);
                }
            }

            // The first server, the plain one, is the yardstick for the ratios.
            let mut first = None;
            for mut rows in rows_by_server {
                rows.sort_by(|a, b| a.per_second.total_cmp(&b.per_second));
                let median = rows.swap_remove(rows.len() / 2);
                report(Row { ratio: median.per_second / *first.get_or_insert(median.per_second), ..median });
            }
        }
    }
    Ok(())
}

/// Measures the capacity of a gateway, and then how much of it is left under three times the load.
async fn measure_overload(time: Duration, report: &mut impl FnMut(Row)) -> Result<(), BenchError> {
    let server = Setup::SeparateNodes { in_flight_max: IN_FLIGHT_MAX }.start().await?;
    // One tenant may use seven eighths of the limit.
    let capacity =
        measure(&server, Load { name: "capacity", connections: IN_FLIGHT_MAX / 8 * 7, ..COMMANDS }, 3 * time)
            .await?;
    let per_second = capacity.per_second.max(1.0);
    report(capacity);

    let overload = Load { name: "overload", connections: 3 * IN_FLIGHT_MAX, backs_off: true, ..COMMANDS };
    let flood = Load { name: "flood", per_second: Some(3.0 * per_second), backs_off: false, ..overload };
    for load in [overload, flood] {
        let row = measure(&server, load, 3 * time).await?;
        report(Row { ratio: row.per_second / per_second, ..row });
    }
    Ok(())
}

/// Sends requests over one connection until `time` is over. Returns for each whether it was refused, and its duration.
async fn send_requests(
    mut client: Client,
    load: Load,
    started: Instant,
    time: Duration,
    first_order: u64,
) -> io::Result<Vec<(bool, Duration)>> {
    let mut responses = Vec::new();
    while started.elapsed() < time {
        // The number is shared by all connections. It names the order, sets the pace, and chooses the kind of request.
        let number = ORDERS.fetch_add(1, Ordering::Relaxed);
        if let Some(rate) = load.per_second {
            let due = Duration::from_secs_f64((number - first_order) as f64 / rate);
            sleep_until(started + due.min(time)).await;
        }

        let sent = Instant::now();
        let status = if number % 100 < load.commands_percent {
            client.place(&format!("order-{number}")).await?
        } else {
            client.query().await?
        };
        if !matches!(status, 200 | 202 | 503) {
            return Err(client.unexpected_response());
        }
        responses.push((status == 503, sent.elapsed()));

        if status == 503 && load.backs_off {
            sleep_until((Instant::now() + Duration::from_secs(1)).min(started + time)).await;
        }
    }
    Ok(responses)
}

/// Runs a load for `time`. The `ratio` of the row is 1; a caller that compares rows replaces it.
async fn measure(server: &Running, load: Load, time: Duration) -> Result<Row, BenchError> {
    let mut clients = Vec::new();
    for _ in 0..load.connections {
        clients.push(server.connect().await.map_err(BenchError::system("a connection"))?);
    }

    let started = Instant::now();
    let first_order = ORDERS.load(Ordering::Relaxed);
    let tasks = clients
        .into_iter()
        .map(|client| task::spawn(send_requests(client, load, started, time, first_order)));
    let responses =
        try_join_all(tasks.map(async |task| task.await?)).await.map_err(BenchError::system("a request"))?;
    let seconds = started.elapsed().as_secs_f64();

    // Sorted, the accepted requests come first, and each part is in order of duration.
    let mut responses = responses.concat();
    responses.sort_unstable();
    let (accepted, refused) = responses.split_at(responses.partition_point(|(is_refused, _)| !is_refused));
    let ms = |responses: &[(bool, Duration)], percent: usize| {
        responses.get(responses.len() * percent / 100).map_or(0.0, |(_, took)| took.as_secs_f64() * 1e3)
    };

    Ok(Row {
        load: load.name,
        server: server.name,
        connections: load.connections,
        per_second: accepted.len() as f64 / seconds,
        ratio: 1.0,
        p50_ms: ms(accepted, 50),
        p99_ms: ms(accepted, 99),
        refused_per_second: refused.len() as f64 / seconds,
        refused_p99_ms: ms(refused, 99),
        memory_mib: server.gateway.memory_bytes().unwrap_or_default() as f64 / 1_048_576.0,
    })
}

//! `cloudlysis bench gateway`: commands and queries over HTTP, beside a plain axum handler that answers the same bytes.
//!
//! Each command creates an aggregate, survives a power loss, and changes a view. "Rules" are a JWT, a condition on the payload
//! and a condition on the row. The servers are measured in turn, so that other load on the machine affects all of them.

mod setup;

use super::broker::BenchError;
use crate::cli::BenchGatewayArguments;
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
pub(crate) struct Row {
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

pub(crate) const HEADER: &str = "LOAD      SERVER                 CONNECTIONS  A SECOND  RATIO  P50 MS  P99 MS  REFUSED/S  P99 MS     MIB";

impl Row {
    pub(crate) fn text(&self) -> String {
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

pub(crate) async fn run(plan: &BenchGatewayArguments, mut report: impl FnMut(Row)) -> Result<(), BenchError> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    // The servers inherit it. If it fails, the limit may still be high enough.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    let (time, separate) =
        (Duration::from_millis(plan.time_ms), Setup::SeparateNodes { in_flight_max: 4_096 });
    if let Some(minutes) = plan.soak_minutes {
        let server = separate.start().await?;
        for _ in 0..minutes {
            report(measure(&server, SOAK, Duration::from_secs(60)).await?);
        }
        return Ok(());
    }
    let setups =
        [Setup::Plain, Setup::OneProcess { rules: false }, Setup::OneProcess { rules: true }, separate];
    let servers = try_join_all(setups.map(Setup::start)).await?;
    let counts = plan.connections.iter().map(|count| usize::from(*count));
    for load in [QUERIES, COMMANDS]
        .into_iter()
        .flat_map(|load| counts.clone().map(move |connections| Load { connections, ..load }))
    {
        let mut rounds = vec![Vec::new(); servers.len()];
        for at in (0..plan.rounds.max(1)).flat_map(|_| 0..servers.len()) {
            rounds[at].push(measure(&servers[at], load, time).await?);
        }
        let mut first = None;
        for mut rows in rounds {
            rows.sort_by(|a, b| a.per_second.total_cmp(&b.per_second));
            let median = rows.swap_remove(rows.len() / 2);
            report(Row { ratio: median.per_second / *first.get_or_insert(median.per_second), ..median });
        }
    }
    drop(servers);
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

async fn measure(server: &Running, load: Load, time: Duration) -> Result<Row, BenchError> {
    static ORDERS: AtomicU64 = AtomicU64::new(0);
    let mut clients = Vec::new();
    for _ in 0..load.connections {
        clients.push(server.connect().await.map_err(BenchError::system("a connection"))?);
    }
    let (started, first) = (Instant::now(), ORDERS.load(Ordering::Relaxed));
    let clients = clients.into_iter().map(|mut client| {
        tokio::spawn(async move {
            let mut answers = Vec::new();
            while started.elapsed() < time {
                let number = ORDERS.fetch_add(1, Ordering::Relaxed);
                if let Some(rate) = load.per_second {
                    sleep_until(started + Duration::from_secs_f64((number - first) as f64 / rate).min(time))
                        .await;
                }
                let sent = Instant::now();
                let status = match number % 100 < load.commands_percent {
                    true => client.place(&format!("order-{number}")).await?,
                    false => client.query().await?,
                };
                if !matches!(status, 200 | 202 | 503) {
                    return Err(io::Error::other(
                        String::from_utf8_lossy(client.last_response()).into_owned(),
                    ));
                }
                answers.push((status == 503, sent.elapsed()));
                if status == 503 && load.backs_off {
                    sleep_until((Instant::now() + Duration::from_secs(1)).min(started + time)).await;
                }
            }
            Ok(answers)
        })
    });
    let answers =
        try_join_all(clients.map(async |task| task.await?)).await.map_err(BenchError::system("a request"))?;
    let (seconds, mut answers) = (started.elapsed().as_secs_f64(), answers.concat());
    answers.sort_unstable();
    let (accepted, refused) = answers.split_at(answers.partition_point(|(is_refused, _)| !is_refused));
    let ms = |answers: &[(bool, Duration)], percent: usize| {
        answers.get(answers.len() * percent / 100).map_or(0.0, |(_, took)| took.as_secs_f64() * 1e3)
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

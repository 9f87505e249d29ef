//! `cloudlysis bench`: runs the benchmarks, and prints their statistics.

use super::{VerbError, print};
use crate::cli::{Bench, BenchBrokerArguments};
use cloudlysis_bench::broker::{self, Options};
use cloudlysis_bench::gateway::BenchGatewayArguments;
use cloudlysis_bench::view::BenchViewArguments;
use cloudlysis_bench::{gateway, http, view};
use std::time::Duration;

pub(super) async fn run(command: Bench) -> Result<(), VerbError> {
    match command {
        Bench::Broker(arguments) => measure_broker(arguments).await,
        Bench::Saga(arguments) => super::bench_saga::run(arguments).await,
        Bench::Gateway(arguments) => measure_gateway(arguments).await,
        Bench::View(arguments) => measure_view(&arguments).await,
        Bench::Cost { cluster, json } => super::bench_cost::run(cluster, json).await,
        Bench::Service => serve().await.map_err(|source| VerbError::System { what: "a listener", source }),
    }
}

async fn measure_view(arguments: &BenchViewArguments) -> Result<(), VerbError> {
    let mut table = super::output::Table::new(view::HEADER.to_owned());
    for row in view::run(arguments).await? {
        if arguments.json {
            print(&serde_json::json!(row).to_string());
        } else {
            table.row(&row.text());
        }
    }
    Ok(())
}

async fn measure_broker(arguments: BenchBrokerArguments) -> Result<(), VerbError> {
    let plan = Options {
        nats_server: arguments.nats_server,
        time: Duration::from_millis(arguments.time_ms),
        rounds: arguments.rounds.max(1),
        messages: arguments.messages,
        subjects: arguments.subjects.max(1),
        only: arguments.only,
    };
    let rows = broker::run(&plan, &progress).await?;

    if arguments.json {
        print(&serde_json::to_string_pretty(&rows).expect("statistics are JSON"));
    } else {
        print(&broker::text(&rows));
    }
    Ok(())
}

/// `bench service`: the HTTP service that a benchmark starts as a child process. It prints its URL for the parent.
async fn serve() -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    print(&format!("http://{}", listener.local_addr()?));
    axum::serve(listener, http::plain_service()).await
}

async fn measure_gateway(arguments: BenchGatewayArguments) -> Result<(), VerbError> {
    let measured = http::on_own_thread(async move || {
        let mut table = super::output::Table::new(gateway::HEADER.to_owned());
        let report = |row: gateway::Row| {
            if arguments.json { print(&serde_json::json!(row).to_string()) } else { table.row(&row.text()) }
        };
        gateway::run(&arguments, report).await
    });
    let result = measured.await.map_err(|source| VerbError::System { what: "a thread", source })?;
    Ok(result?)
}

#[expect(clippy::print_stderr, reason = "progress; the statistics are written to standard output")]
fn progress(row: &str) {
    eprintln!("measuring: {row}");
}

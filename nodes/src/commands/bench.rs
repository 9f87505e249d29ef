//! `cloudlysis bench`: runs the benchmarks, and prints their statistics.

use super::{CommandError, print};
use crate::bench::broker::{self, Plan};
use crate::bench::{gateway, http, view};
use crate::cli::{Bench, BenchGatewayArguments};
use std::time::Duration;

pub(super) async fn run(command: Bench) -> Result<(), CommandError> {
    let arguments = match command {
        Bench::Broker(arguments) => arguments,
        Bench::Saga(arguments) => return super::bench_saga::run(arguments).await,
        Bench::Gateway(arguments) => return measure_gateway(arguments).await,
        Bench::View(arguments) => {
            let mut table = super::output::Table::new(view::HEADER.to_owned());
            for row in view::run(&arguments).await? {
                if arguments.json {
                    print(&serde_json::json!(row).to_string())
                } else {
                    table.row(&row.text())
                }
            }
            return Ok(());
        }
        Bench::Service => {
            return serve().await.map_err(|source| CommandError::System { what: "a listener", source });
        }
    };
    let plan = Plan {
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

async fn serve() -> std::io::Result<()> {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    print(&format!("http://{}", listener.local_addr()?));
    axum::serve(listener, http::plain_service()).await
}

async fn measure_gateway(arguments: BenchGatewayArguments) -> Result<(), CommandError> {
    let measured = http::on_own_thread(async move || {
        let mut table = super::output::Table::new(gateway::HEADER.to_owned());
        let report = |row: gateway::Row| {
            if arguments.json { print(&serde_json::json!(row).to_string()) } else { table.row(&row.text()) }
        };
        gateway::run(&arguments, report).await
    });
    Ok(measured.await.map_err(|source| CommandError::System { what: "a thread", source })??)
}

#[expect(clippy::print_stderr, reason = "progress; the statistics are written to standard output")]
fn progress(row: &str) {
    eprintln!("measuring: {row}");
}

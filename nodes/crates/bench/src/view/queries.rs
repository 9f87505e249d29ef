//! Measures the first page of a query with a filter and an order. SQLite gets the same rows and the same index.
//!
//! Both parse and plan each query, and return id, sequence and JSON of 100 rows. The time of SQLite includes that its shell
//! formats them.

use super::failed;
use crate::error::BenchError;
use cloudlysis_core::Wall;
use cloudlysis_core::query::{LIMIT_DEFAULT, LIMIT_MAX, Page, Query, QueryError, Search, View};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_proto::query::ListRequest;
use cloudlysis_proto::query::query_service_client::QueryServiceClient;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};
use tonic::transport::Endpoint;

pub(super) const VIEW: &str = "order_summary";
const FILTER: &str = "status == 'shipped' && cents > 1000";
const SORT: &str = "-cents";
const SELECT: &str = "SELECT * FROM v WHERE row ->> 'status' = 'shipped' AND row ->> 'cents' > 1000 ORDER BY row ->> 'cents' DESC, id LIMIT 100;\n";

/// Returns the total time for this number of queries, sent one after the other.
pub(super) async fn over_grpc(url: &str, queries: u64) -> Result<Duration, async_nats::Error> {
    let mut client = QueryServiceClient::new(Endpoint::try_from(url.to_owned())?.connect().await?);
    let request =
        ListRequest { view: VIEW.into(), filter: FILTER.into(), sort: SORT.into(), ..ListRequest::default() };
    let started = Instant::now();
    for _ in 0..queries {
        client.list(request.clone()).await?;
    }
    Ok(started.elapsed())
}

fn page(store: &Snapshots, [filter, sort, after]: [&str; 3], limit: usize) -> Result<Page, BenchError> {
    let read = store.read(|txn| {
        let view = View::open(txn, &TenantId::default_tenant(), &VIEW.parse().expect("a name"))?;
        let view = &view.ok_or_else(|| QueryError::invalid("view", "it is incomplete"))?;
        let query = &Query::parse(filter, sort, "")?;
        Search { txn, view, query, rules: None, now: Wall::MAX, is_late: &|| false }.page(after, limit)
    });
    read.map_err(failed("a snapshot"))?.map_err(failed("a query"))
}

pub(super) fn in_process(store: &Snapshots, queries: u64) -> Result<Duration, BenchError> {
    let started = Instant::now();
    (0..queries).try_for_each(|_| page(store, [FILTER, SORT, ""], LIMIT_DEFAULT).map(drop))?;
    Ok(started.elapsed())
}

/// Measures the queries in SQLite, after a check that it returns the same rows. `None` if there is no such program.
pub(super) fn in_sqlite(
    program: &Path,
    store: &Snapshots,
    queries: u64,
) -> Result<Option<Duration>, async_nats::Error> {
    if Command::new(program).arg("-version").output().is_err() {
        return Ok(None);
    }

    let dir = tempfile::tempdir()?;

    // Runs statements, and returns the time and the output.
    let run = |sql: &str, output: Stdio| {
        std::fs::write(dir.path().join("sql"), sql)?;
        let input = std::fs::File::open(dir.path().join("sql"))?;
        let started = Instant::now();
        let output = Command::new(program).arg(dir.path().join("db")).stdin(input).stdout(output).output()?;
        std::io::Result::Ok((started.elapsed(), output.stdout))
    };
    run(&sql_with_rows(store)?, Stdio::null())?;

    let (one_query, their_output) = run(SELECT, Stdio::piped())?;
    let our_rows = page(store, [FILTER, SORT, ""], LIMIT_DEFAULT)?.rows;
    let their_output = String::from_utf8(their_output)?;
    let their_ids = their_output.lines().filter_map(|line| line.split('|').next());
    if !their_ids.eq(our_rows.iter().map(|row| row.id.as_str())) {
        return Err("it returns other rows; version 3.38 or later is needed".into());
    }

    // The difference of two runs does not include the start of the program.
    let (all_queries, _) = run(&SELECT.repeat(usize::try_from(queries)? + 1), Stdio::null())?;
    Ok(Some(all_queries.saturating_sub(one_query)))
}

/// The statements that create a table with the rows of the view, and its index.
fn sql_with_rows(store: &Snapshots) -> Result<String, BenchError> {
    let mut sql = "BEGIN; CREATE TABLE v (id TEXT PRIMARY KEY, seq INTEGER, row TEXT);\n".to_owned();
    let mut next = Some(String::new());
    while let Some(after) = next {
        // No filter and no order: the pages together contain all rows.
        let page = page(store, ["", "", &after], LIMIT_MAX)?;
        // The benchmark has made the rows, and they contain no quotes of SQL.
        sql.extend(page.rows.iter().map(|row| {
            format!(
                "INSERT INTO v VALUES ('{}', {}, '{}');\n",
                row.id,
                row.seq,
                String::from_utf8_lossy(&row.json)
            )
        }));
        next = page.next;
    }
    Ok(sql + "CREATE INDEX i ON v (row ->> 'status', row ->> 'cents' DESC, id); COMMIT;")
}

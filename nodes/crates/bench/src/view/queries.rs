//! Measures the first page of a query with a filter and an order. SQLite gets the same rows and the same index.
//!
//! Both parse and plan each query, and return id, sequence and JSON of 100 rows. The time of SQLite includes that its shell
//! formats them.

use super::failed;
use super::sqlite::Sqlite;
use crate::error::BenchError;
use cloudlysis_core::query::{LIMIT_DEFAULT, Page, Query, QueryError, Search, View};
use cloudlysis_core::wire::id::TenantId;
use cloudlysis_core::{ReadTxn, Wall};
use cloudlysis_io_nats::store::Snapshots;
use cloudlysis_proto::query::ListRequest;
use cloudlysis_proto::query::query_service_client::QueryServiceClient;
use std::path::Path;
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

pub(super) fn open(txn: &dyn ReadTxn, view: &str) -> Result<View, QueryError> {
    let view = view.parse().expect("a name");
    View::open(txn, &TenantId::default_tenant(), &view)?.ok_or(QueryError::BeingBuilt { view })
}

/// Parses a query, and reads a new snapshot with it.
pub(super) fn search<T>(
    store: &Snapshots,
    [view, filter, sort]: [&str; 3],
    read: impl FnOnce(&Search<'_>) -> Result<T, QueryError>,
) -> Result<T, BenchError> {
    let result = store.read(|txn| {
        let view = &open(txn, view)?;
        let query = &Query::parse(filter, sort, "")?;
        read(&Search { txn, view, query, rules: None, now: Wall::MAX, is_late: &|| false })
    });
    result.map_err(failed("a snapshot"))?.map_err(failed("a query"))
}

fn first_page(store: &Snapshots) -> Result<Page, BenchError> {
    search(store, [VIEW, FILTER, SORT], |search| search.page("", LIMIT_DEFAULT))
}

pub(super) fn in_process(store: &Snapshots, queries: u64) -> Result<Duration, BenchError> {
    let started = Instant::now();
    (0..queries).try_for_each(|_| first_page(store).map(drop))?;
    Ok(started.elapsed())
}

/// Measures the queries in SQLite, after a check that it returns the same rows. `None` if there is no such program.
pub(super) fn in_sqlite(
    program: &Path,
    store: &Snapshots,
    queries: u64,
) -> Result<Option<Duration>, async_nats::Error> {
    let Some(sqlite) = Sqlite::new(program)? else { return Ok(None) };
    sqlite.copy(store, VIEW, "v")?;
    sqlite.first_column("CREATE INDEX i ON v (row ->> 'status', row ->> 'cents' DESC, id);")?;

    let our_rows = first_page(store)?.rows;
    if !sqlite.first_column(SELECT)?.iter().eq(our_rows.iter().map(|row| row.id.as_str())) {
        return Err("it returns other rows; version 3.38 or later is needed".into());
    }
    Ok(Some(sqlite.time(SELECT, queries)?))
}

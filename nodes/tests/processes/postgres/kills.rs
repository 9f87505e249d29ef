//! SIGKILL of a sink while 100,000 rows are loaded.

use super::setup::Setup;
use cloudlysis_testkit::{eventually, note};
use std::cell::Cell;
use tokio_postgres::Client;

const ROWS: usize = 100_000;
const ROWS_PER_COMMAND: usize = 100;

/// Gives the view [`ROWS`] rows, in two tenants.
async fn load(setup: &Setup) {
    for number in 0..ROWS / ROWS_PER_COMMAND {
        setup.deliver(["acme", "globex"][number % 2], &format!("d-{number}"), ROWS_PER_COMMAND, "tea").await;
    }
}

/// Waits until the table has this many rows. Meanwhile it always has exactly the rows of its checkpoint, and loses none.
async fn until_rows(client: &Client, wanted: usize, seen: &Cell<usize>) {
    let query = "SELECT (SELECT count(*) FROM items), sequence FROM cloudlysis_sinks";
    eventually("the table has more rows", async || {
        let row = client.query_one(query, &[]).await.expect("a record");
        let [rows, seq] = [0, 1].map(|column| usize::try_from(row.get::<_, i64>(column)).expect("a number"));
        assert_eq!(rows, seq * ROWS_PER_COMMAND, "the rows of the checkpoint {seq}");
        assert!(rows >= seen.get(), "{rows} rows after {}", seen.get());

        seen.set(rows);
        if rows >= wanted { Ok(()) } else { Err(format!("{rows} rows")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_table_equals_the_view_after_three_kills() {
    let setup = Setup::start().await;
    let mut sink = setup.sink("sink", &[]).await;
    sink.ready().await;
    let client = setup.postgres.client().await;

    let kill_three_times = async {
        let seen = Cell::new(0);
        for fifths in 1..=3 {
            until_rows(&client, ROWS * fifths / 5, &seen).await;
            sink.kill();
            note(&format!("killed after {} rows", seen.get()));
            sink.restart().await;
        }
        until_rows(&client, ROWS, &seen).await;
    };
    tokio::join!(load(&setup), kill_three_times);
    setup.table_equals_view(ROWS).await;

    // A sink that has lost its data directory builds the view again, and then finds nothing to change.
    sink.kill();
    let mut sink = setup.sink("empty", &["--adopt"]).await;
    sink.ready().await;
    let log = sink.log();
    let comparisons = Vec::from_iter(log.lines().filter(|line| line.contains("was compared")));
    note(&comparisons.join("\n"));
    assert!(
        !comparisons.is_empty() && comparisons.iter().all(|line| line.contains("changed_rows=0")),
        "{log}"
    );
}

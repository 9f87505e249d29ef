//! SIGKILL of a sink, an import and an aggregate node while 100,000 rows are loaded.

use super::setup::Setup;
use crate::world::cloudlysis;
use cloudlysis_testkit::process::Process;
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

/// Whether the table has this many rows, and exactly the rows of its checkpoint. It must have no later rows, and lose none. It
/// lacks earlier ones while their events are deferred, which happens on a busy machine.
async fn has_rows(
    client: &Client,
    rows_per_command: usize,
    wanted: usize,
    seen: &Cell<usize>,
) -> Result<(), String> {
    let query = "SELECT (SELECT count(*) FROM items), sequence FROM cloudlysis_sinks";
    let row = client.query_one(query, &[]).await.expect("a record");
    let [rows, seq] = [0, 1].map(|column| usize::try_from(row.get::<_, i64>(column)).expect("a number"));
    let of_checkpoint = seq * rows_per_command;
    assert!(rows <= of_checkpoint && rows % rows_per_command == 0, "{rows} rows at the checkpoint {seq}");
    assert!(rows >= seen.get(), "{rows} rows after {}", seen.get());

    seen.set(rows);
    if rows >= wanted && rows == of_checkpoint { Ok(()) } else { Err(format!("{rows} rows at {seq}")) }
}

async fn until_rows(client: &Client, rows_per_command: usize, wanted: usize, seen: &Cell<usize>) {
    eventually("the table has more rows", async || has_rows(client, rows_per_command, wanted, seen).await)
        .await;
}

/// Like [`until_rows`], but it waits as long as the import reports progress. A repeated import first sends all earlier rows
/// again, and the table does not grow meanwhile.
async fn until_imported(client: &Client, import: &Process, wanted: usize, seen: &Cell<usize>) {
    let mut is_imported = false;
    while !is_imported {
        let reported = import.log();
        is_imported =
            eventually("the import continues", async || match has_rows(client, 1, wanted, seen).await {
                Ok(()) => Ok(true),
                Err(_) if import.log() != reported => Ok(false),
                Err(error) => Err(format!("{error}\n{reported}")),
            })
            .await;
    }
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
            until_rows(&client, ROWS_PER_COMMAND, ROWS * fifths / 5, &seen).await;
            sink.kill();
            note(&format!("killed after {} rows", seen.get()));
            sink.restart().await;
        }
        until_rows(&client, ROWS_PER_COMMAND, ROWS, &seen).await;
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

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_table_equals_the_view_after_an_import_that_was_interrupted_three_times() {
    let mut setup = Setup::start().await;
    setup.aggregate.keep_address();
    let mut sink = setup.sink("sink", &[]).await;
    sink.ready().await;
    let client = setup.postgres.client().await;

    let rows = (0..ROWS).map(|row| format!("d-{row};tea;\"[\"\"r-{row}\"\"]\"\r\n"));
    let file = setup.world.data("deliveries.csv");
    std::fs::write(&file, format!("\u{feff}id;name;ids\r\n{}", String::from_iter(rows))).expect("written");
    let file = file.display().to_string();
    let url = setup.gateway.url();
    let arguments = ["command", "delivery", "receive", "--from", &file, "--tenant", "acme", "--node", &url]
        .map(str::to_owned);

    let seen = Cell::new(0);
    for round in 1..=3 {
        let mut import = cloudlysis("import", &arguments, setup.world.dir());
        until_imported(&client, &import, ROWS * round / 20, &seen).await;
        import.kill();

        let node = if round == 2 { &mut setup.aggregate } else { &mut sink };
        node.kill();
        node.restart().await;
    }

    // The sink may be far behind when the import ends, so each wait is for a part of the rows.
    let mut import = cloudlysis("import", &arguments, setup.world.dir());
    for twentieths in 4..=20 {
        until_imported(&client, &import, ROWS * twentieths / 20, &seen).await;
    }
    assert!(import.exit().await.success(), "{}", import.log());
    setup.table_equals_view(ROWS).await;

    // The checkpoint is the number of messages, so no row was sent twice.
    until_rows(&client, 1, ROWS, &seen).await;
}

//! After an erasure and its remedies, no file, log, new backup or table has the address, on each server and with each journal.

use super::server::Postgres;
use super::setup::{Setup, VIEW, until_checkpoint};
use crate::backup::expect;
use crate::erased_aggregates::{
    ADDRESS, APP, compressed_rows_have_address, erase, files_with_address, register, stop,
};
use crate::world::cluster::free_ports;
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World, copy_folder};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};
use std::path::Path;

/// It gets the address from the result of its child, and the child from a view.
const FAREWELL: &str = "
saga: farewell
correlate: { customer.closed: event.aggregate_id }
starts_on: [customer.closed]
on_event:
  customer.closed: { work: [{ name: find, saga: { name: lookup, payload: { id: = event.aggregate_id } } }] }
  find.succeeded: { result: = event.payload, complete: true }
";

const LOOKUP: &str = "
saga: lookup
starts_on: [parent.started]
on_event:
  parent.started: { work: [{ name: read, read: { view: customers, id: = event.payload.id } }] }
  read.succeeded: { result: = event.payload, complete: true }
";

/// Starts a gateway, and then an aggregate node, a projection node, a runner and a sink.
async fn start_nodes(world: &World, journal: &str, postgres: &Postgres) -> (Node, Vec<Node>) {
    let app = world.data("app");
    copy_folder(Path::new(APP), &app);
    for (name, manifest) in [("farewell", FAREWELL), ("lookup", LOOKUP)] {
        std::fs::write(app.join(format!("sagas/{name}.yaml")), manifest).expect("written");
    }
    let app = app.to_string_lossy();

    let addresses = free_ports(4);
    let url = |at: usize| format!("http://{}", addresses[at]);
    let [aggregate, projection, runner] = [0, 1, 2].map(url);
    let upstreams = ["--aggregate", &aggregate, "--projection", &projection, "--runner", &runner];
    let arguments = ["serve", "gateway", &app, "--listen", "127.0.0.1:0"].into_iter().chain(upstreams);
    let gateway = Node::start("gateway", &Vec::from_iter(arguments.map(str::to_owned)), world.dir()).await;

    let url_file = world.data("url").display().to_string();
    std::fs::write(&url_file, postgres.url()).expect("written");

    let kinds: [(&str, &[&str]); 4] = [
        ("aggregate", &["--bootstrap"]),
        ("projection", &[]),
        ("runner", &["--gateway", &gateway.url(), "--journal", journal, "--bootstrap"]),
        ("sink", &["--view", "customers", "--postgres-url-file", &url_file]),
    ];
    let mut nodes = Vec::new();
    for ((kind, flags), address) in kinds.iter().zip(&addresses) {
        let flags = [flags, &["--listen", address][..], &STREAM_SIZES].concat();
        let mut node = world.serve_of(&app, kind, &format!("data/{kind}"), &flags).await;
        node.ready().await;
        nodes.push(node);
    }
    (gateway, nodes)
}

fn unclean_places(report: &Value) -> Vec<&str> {
    let places =
        report["places"].as_array().expect("places").iter().filter(|place| place["clean_at"].is_null());
    places.filter_map(|place| place["place"].as_str()?.split(" in ").next()).collect()
}

async fn nothing_is_left(mut world: World, journal: &str) {
    let mut postgres = Postgres::create().await;
    let (gateway, mut nodes) = start_nodes(&world, journal, &postgres).await;
    let rows = format!("SELECT count(*)::text FROM customers c WHERE c::text LIKE '%{ADDRESS}%'");

    let shop = gateway.shop();
    shop.accepted(&register("anna", ADDRESS)).await;
    shop.accepted(&register("ben", "ben@example.com")).await;
    shop.accepted(&Command::new("acme", "customer", "anna", "close")).await;
    eventually("a result and the table have the address", async || {
        let saga = shop.get_as("acme", "/v1/admin/runner/sagas/farewell/anna").await?.body.to_string();
        if saga.contains(ADDRESS) && postgres.value(&rows).await == "1" { Ok(()) } else { Err(saga) }
    })
    .await;

    // The erasure waits for the table, and names it.
    postgres.crash();
    let journal_place = if journal == "stream" { &["journal"][..] } else { &[] };
    eventually("only the table and the journal are left", async || {
        let (code, report) = erase(&world, &gateway, &["--wait", "0"]).await;
        assert_eq!(code, Some(6), "{report}");

        let mut left = unclean_places(&report);
        left.retain(|place| !journal_place.contains(place));
        if left == ["table public.customers"] { Ok(()) } else { Err(report.to_string()) }
    })
    .await;
    postgres.start(&[]).await;
    assert_eq!(erase(&world, &gateway, &[]).await.0, Some(0));
    assert_eq!(postgres.value(&rows).await, "0");

    // The remedy for the free space of the stores, and for the journal.
    for node in &mut nodes {
        stop(node).await;
        node.restart().await;
        node.ready().await;
    }
    eventually("the erasure is clean", async || {
        let (code, unfinished) = gateway.run(&world, "erasure", &["ls", "--unfinished"]).await;
        if code == Some(0) && unfinished.is_empty() { Ok(()) } else { Err(unfinished) }
    })
    .await;

    // The archives of a backup are searched after a restore.
    let [backup, restored] = ["backup", "restored"].map(|name| world.data(name).display().to_string());
    let stores = format!("{},{}", nodes[1].url(), nodes[2].url());
    expect(
        &world,
        &["backup", "--to", &backup, "--broker", &world.broker_url(), "--node", &stores],
        0,
        "saved",
    )
    .await;
    eventually("no file has the address", async || {
        let files = files_with_address(world.dir());
        if files.is_empty() { Ok(()) } else { Err(format!("{files:?}")) }
    })
    .await;

    drop(nodes);
    world.replace_broker().await;
    expect(
        &world,
        &["restore", "--from", &backup, "--broker", &world.broker_url(), "--data", &restored],
        0,
        "restored",
    )
    .await;
    assert_eq!(files_with_address(world.dir()), Vec::<&Path>::new());
    assert!(!compressed_rows_have_address(&world.data("restored/runner")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn nothing_is_left_on_our_server() {
    for journal in ["local", "stream"] {
        nothing_is_left(World::on_our_server().await, journal).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL and nats-server"]
async fn nothing_is_left_on_the_original_server() {
    for journal in ["local", "stream"] {
        nothing_is_left(World::on_original_server().await, journal).await;
    }
}

/// Erases the item `a`, and waits until the report names exactly these places.
async fn until_unclean(setup: &Setup, expected: &[&str]) {
    let erase = ["erase", "item", "a", "--reason", "request 17", "--yes", "--json", "--wait", "0"];
    eventually("the report of the erasure", async || {
        let (_, output) = setup.gateway.run_for_acme(&setup.world, "aggregate", &erase).await;
        let report =
            output.lines().find_map(|line| serde_json::from_str(line).ok()).ok_or_else(|| output.clone())?;

        // There is no runner.
        let mut left = unclean_places(&report);
        left.retain(|place| *place != "sagas");
        if left == expected { Ok(()) } else { Err(output) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_is_not_clean_while_its_view_cannot_apply_the_erasure() {
    let setup = Setup::start().await;
    let on_erased = |project: &str| {
        format!(
            "on_erasure: keep\n{VIEW}  item.erased: {{ view_id: event.aggregate_id, project: {project} }}\n"
        )
    };
    setup.set_view(&on_erased("{ set: { qty: = 1 / (view.qty - 3) } }"));
    setup.put("acme", "a", json!({})).await;
    let sink = setup.sink("sink", &[]).await;
    setup.table_equals_view(1).await;

    // The age shows that the sink has had the time to report.
    until_unclean(&setup, &["table public.items"]).await;
    until_checkpoint(&sink, 2.0).await;
    eventually("the erasure is unfinished for some time", async || {
        let age = setup.aggregate.shop().metric("cloudlysis_erasure_oldest_age_seconds").await?;
        if age >= 3.0 { Ok(()) } else { Err(age.to_string()) }
    })
    .await;
    until_unclean(&setup, &["table public.items"]).await;
    assert_eq!(setup.postgres.value("SELECT count(*) FROM items").await, "1");

    // The corrected view replaces the table.
    drop(sink);
    setup.set_view(&on_erased("{ delete: true }"));
    let _sink = setup.sink("sink", &[]).await;
    until_unclean(&setup, &[]).await;
    assert_eq!(setup.postgres.value("SELECT count(*) FROM items").await, "0");
}

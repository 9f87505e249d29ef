//! Reads, child sagas and schedules for all tenants, on separate nodes and after the loss of the runner's store.

use crate::deployments::{says, without_folder};
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;
use serde_json::{Value, json};

const MANIFESTS: [(&str, &str); 4] = [
    (
        "aggregates/note.yaml",
        "
aggregate: note
initial_state: { count: 0 }
commands:
  write: { events: [{ type: written, payload: = command.payload }] }
  count: { events: [{ type: counted }], reply: = state.count + 1 }
events:
  written: { set: { text: = event.payload.text } }
  counted: { set: { count: = state.count + 1 } }
",
    ),
    ("projections/notes.yaml", "{ projection: notes, on: { note.written: { view_id: event.aggregate_id, project: { view: = event.payload } } } }"),
    (
        "sagas/publish.yaml",
        "
saga: publish
correlate: { note.written: event.aggregate_id }
starts_on: [note.written]
on_event:
  note.written:
    state: { id: = event.aggregate_id }
    work: [{ name: row, read: { view: notes, id: = event.aggregate_id } }]
  row.succeeded: { set: { row: = event.payload.text }, work: [{ name: whole, read: { aggregate: note, id: = state.id } }] }
  row.failed: { compensate: true }
  whole.succeeded: { work: [{ name: review, saga: { name: review, id: = state.id, payload: = event.payload.text } }] }
  whole.failed: { compensate: true }
  review.succeeded: { complete: true, result: { row: = state.row, number: = event.payload } }
  review.failed: { compensate: true, result: = event.payload.error }
",
    ),
    (
        "sagas/review.yaml",
        "
saga: review
starts_on: [parent.started]
on_event:
  parent.started:
    state: { text: = event.payload }
    work: [{ name: number, command: { aggregate: note, id: counter, name: count } }]
  number.accepted:
    - when: state.text == 'slow'
      timers: [{ name: patience, after: 1h }]
    - { complete: true, result: = event.payload.reply }
  patience.fired: { complete: true }
",
    ),
];

async fn instance(runner: &Node, saga: &str, id: &str, status: &str) -> Value {
    eventually(&format!("{saga} {id} is {status}"), async || {
        let shown = runner.shop().get_as("acme", &format!("/admin/runner/sagas/{saga}/{id}")).await?.body;
        if shown["status"] == status { Ok(shown) } else { Err(shown.to_string()) }
    })
    .await
}

fn write(tenant: &str, id: &str, text: &str) -> Command {
    Command::new(tenant, "note", id, "write").with(json!({ "text": text }))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_reads_and_waits_for_its_child_also_after_the_store_was_lost() {
    let world = World::with_broker().await;
    let app = world.application_with(&MANIFESTS);
    let app = app.to_string_lossy();
    let aggregate =
        world.serve_of(&app, "aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    let projection = world.serve_of(&app, "projection", "data", &STREAM_SIZES).await;

    // The runner sends to one gateway, and another one asks the runner.
    let gateway = async |runner: &str| {
        world
            .serve_gateway_of(
                &app,
                &["--aggregate", &aggregate.url(), "--projection", &projection.url(), "--runner", runner],
            )
            .await
    };
    let inner = gateway(&aggregate.url()).await;
    let inner_url = inner.url();
    let start_runner = async |data: &str, extra: &[&str]| {
        let mut runner = world
            .serve_of(&app, "runner", data, &[&["--gateway", &inner_url][..], &STREAM_SIZES, extra].concat())
            .await;
        runner.ready().await;
        runner
    };
    let mut runner = start_runner("data", &[]).await;
    let mut outer = gateway(&runner.url()).await;
    outer.ready().await;

    let arguments = ["note", "n-1", "write", "--payload", r#"{"text": "hello"}"#, "--wait", "publish"];
    let waited = outer.run_for_acme(&world, "command", &arguments).await;
    assert_eq!(
        waited,
        (Some(0), "accepted at version 1\nresult: {\"number\":1,\"row\":\"hello\"}\n".to_owned())
    );

    outer.shop().accepted(&write("acme", "n-2", "slow")).await;
    assert_eq!(instance(&runner, "review", "n-2", "running").await["parent"]["saga"], "publish");
    let (_, why) = runner.run_for_acme(&world, "saga", &["why", "publish", "n-2"]).await;
    assert!(why.contains("waits for work item `review`: the child saga review n-2"), "{why}");
    eventually("the child has its number", async || {
        let shown = instance(&runner, "review", "n-2", "running").await;
        if shown["timers"][0].is_object() { Ok(()) } else { Err(shown.to_string()) }
    })
    .await;

    // Parents and children are rebuilt, and no command is carried out again.
    runner.kill();
    let runner = start_runner("empty", &["--adopt"]).await;
    assert_eq!(instance(&runner, "publish", "n-1", "completed").await["result"]["number"], 1);
    instance(&runner, "review", "n-2", "running").await;

    let cancelled =
        runner.run_for_acme(&world, "saga", &["cancel", "publish", "n-2", "--reason", "test"]).await;
    assert_eq!(cancelled.0, Some(0), "{cancelled:?}");
    instance(&runner, "review", "n-2", "compensated").await;
    instance(&runner, "publish", "n-2", "compensated").await;

    let counter = aggregate.shop().get_as("acme", "/admin/aggregate/note/counter").await.expect("a response");
    assert_eq!(counter.body["version"], 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_schedule_for_all_tenants_finds_earlier_and_later_ones() {
    let world = World::without_broker();
    let app = world.application_with(&MANIFESTS[..1]);
    let mut node = world.dev_of(&app, "data").await;
    node.shop().accepted(&write("earlier", "n-1", "")).await;

    node.kill();
    let schedule =
        "{ schedule: tick, every: 1s, tenants: all, command: { aggregate: note, id: ticks, name: count } }";
    std::fs::create_dir_all(app.join("schedules")).expect("a folder");
    std::fs::write(app.join("schedules/tick.yaml"), schedule).expect("written");
    node.restart().await;
    node.shop().accepted(&write("later", "n-1", "")).await;

    let ticks = async |node: &Node, tenant: &str, at_least: u64| {
        eventually("the schedule fires", async || {
            let shown = node.shop().get_as(tenant, "/admin/aggregate/note/ticks").await?.body;
            shown["version"].as_u64().filter(|version| *version >= at_least).ok_or(shown.to_string())
        })
        .await
    };
    ticks(&node, "earlier", 1).await;
    let before = ticks(&node, "later", 1).await;

    node.kill();
    node.restart().await;
    ticks(&node, "later", before + 2).await;
    let listed = node.shop().get("/admin/runner/schedules").await.expect("a response").1;
    assert_eq!(listed["schedules"].as_array().map(Vec::len), Some(2), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_while_the_event_of_its_row_is_a_dead_letter() {
    let world = World::without_broker();
    let view = "{ projection: notes, on: { note.written: { view_id: event.aggregate_id,
        project: { view: { text: = event.payload.text, share: = 100 / size(event.payload.text) } } } } }";
    let app =
        world.application_with(&[MANIFESTS[0], ("projections/notes.yaml", view), MANIFESTS[2], MANIFESTS[3]]);
    let mut node = world.dev_of(&app, "data").await;
    node.ready().await;

    node.shop().accepted(&write("acme", "n-1", "")).await;
    node.shop().accepted(&write("acme", "n-2", "hello")).await;
    instance(&node, "publish", "n-2", "completed").await;

    let (_, why) = node.run_for_acme(&world, "saga", &["why", "publish", "n-1"]).await;
    assert!(why.contains("waits for work item `row`"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_waits_for_the_version_of_its_view_that_has_its_fields() {
    let world = World::on_our_server().await;
    let view = |row: &str| {
        format!(
            "{{ projection: notes, promote: manual, on: {{ note.written: {{ view_id: event.aggregate_id, project: {{ view: {row} }} }} }} }}"
        )
    };
    let saga = |field: &str| {
        MANIFESTS[2]
            .1
            .replace("row: = event.payload.text", &format!("row: '= event.payload.?{field}.orValue(0)'"))
    };
    let node = without_folder(&world, "shop", "data", &["--broker", &world.broker_url()]).await;
    let deploy = async |row, field| {
        let app = world.application_with(&[
            MANIFESTS[0],
            (MANIFESTS[1].0, &view(row)),
            (MANIFESTS[2].0, &saga(field)),
            MANIFESTS[3],
        ]);
        says(&world, &node, &["deploy", app.to_str().expect("text")], 0, "is active").await;
    };

    deploy("{ net: 900 }", "net").await;
    node.shop().accepted(&write("acme", "n-1", "hello")).await;
    instance(&node, "publish", "n-1", "completed").await;

    deploy("{ net: 900, fee: 9 }", "net").await;
    node.shop().accepted(&write("acme", "n-2", "hello")).await;
    assert_eq!(instance(&node, "publish", "n-2", "completed").await["result"]["row"], 900);

    deploy("{ net: 900, fee: 9 }", "fee").await;
    node.shop().accepted(&write("acme", "n-3", "hello")).await;
    eventually("the read waits", async || {
        let (_, why) = node.run_for_acme(&world, "saga", &["why", "publish", "n-3"]).await;
        why.contains("the row lacks `fee`").then_some(()).ok_or(why)
    })
    .await;

    says(&world, &node, &["view", "promote", "notes"], 0, "").await;
    assert_eq!(instance(&node, "publish", "n-3", "completed").await["result"]["row"], 9);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_does_not_wait_for_an_event_that_its_view_never_gets() {
    let world = World::without_broker();
    let bell = "{ aggregate: bell, initial_state: {}, commands: { ring: { events: [{ type: rung }] } }, events: { rung: {} } }";
    let saga = "
saga: answer
correlate: { bell.rung: event.aggregate_id }
starts_on: [bell.rung]
on_event:
  bell.rung: { work: [{ name: row, read: { view: notes, id: n-1 } }] }
  row.succeeded: { complete: true, result: = event.payload.text }
  row.failed: { compensate: true }
";
    let app = world.application_with(&[
        MANIFESTS[0],
        MANIFESTS[1],
        ("aggregates/bell.yaml", bell),
        ("sagas/answer.yaml", saga),
    ]);
    let mut node = world.dev_of(&app, "data").await;
    node.ready().await;

    node.shop().accepted(&write("acme", "n-1", "hello")).await;
    node.shop().accepted(&Command::new("acme", "bell", "b-1", "ring")).await;
    assert_eq!(instance(&node, "answer", "b-1", "completed").await["result"], "hello");
}

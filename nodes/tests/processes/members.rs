//! Deployments, erasures, backups and splits wait for a member that is silent, until it returns or is retired.

use crate::backup::{expect, run};
use crate::deployments::{says, without_folder};
use crate::erased_aggregates::{ADDRESS, APP, erase, register, row_becomes, stop};
use crate::failover::{IN_STREAM, runner};
use crate::world::fleet::{Fleet, STREAM_SIZES};
use crate::world::{Node, World, copy_folder};
use cloudlysis_backends::versions::VERSION_LEASE;
use cloudlysis_core::wire::stream::{ConsumerRole, PlatformStream};
use cloudlysis_io_nats::erasure::{consumers, delete_consumer};
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::process::Signal;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Instant;

const EVENTS: PlatformStream = PlatformStream::AggregateEvents;

async fn members(world: &World, kind: &str) -> Vec<Value> {
    let (code, output) = run(world, &["member", "ls", "--json", "--broker", &world.broker_url()]).await;
    assert_eq!(code, 0, "{output}");

    let all = output.lines().filter_map(|line| line.parse::<Value>().ok());
    all.filter(|member| member["kind"] == kind).collect()
}

async fn retire(world: &World, name: &str, code: i32, expected: &str) {
    let words = ["member", "retire", name, "--reason", "it is gone", "--broker", &world.broker_url()];
    expect(world, &words, code, expected).await;
}

async fn until_erasure_waits_for(world: &World, node: &Node, consumers: &BTreeSet<String>) {
    eventually("the erasure waits for the members", async || {
        let (_, result) = erase(world, node, &["--wait", "0"]).await;
        let awaited: Option<BTreeSet<String>> = serde_json::from_value(result["waits_for"].clone()).ok();
        if awaited.as_ref() == Some(consumers) { Ok(()) } else { Err(result.to_string()) }
    })
    .await;
}

/// Waits until `/ready` and the gauge say whether this member is absent.
async fn until_absent(node: &Node, member: &str, is_absent: bool) {
    eventually("the warning about absent members", async || {
        let count = node.shop().metric("cloudlysis_members_absent").await?;
        let warnings = node.shop().get("/ready").await?.1["warnings"].to_string();

        let found = [count > 0.0, warnings.contains(member)];
        if found == [is_absent; 2] { Ok(()) } else { Err(format!("{count}: {warnings}")) }
    })
    .await;
}

pub(crate) async fn an_erasure_waits_for_members_without_consumers_and_a_retired_view_is_built_again(
    world: World,
) {
    let aggregate =
        world.serve_of(APP, "aggregate", "data", &[&["--bootstrap"][..], &STREAM_SIZES].concat()).await;
    let mut replica = world.serve_of(APP, "projection", "views", &["--replica", "one"]).await;
    replica.keep_address();
    let upstreams = ["--aggregate", &aggregate.url(), "--projection", &replica.url()];
    let words = [&["serve", "gateway", APP, "--listen", "127.0.0.1:0"][..], &upstreams].concat();
    let gateway =
        Node::start("gateway", &Vec::from_iter(words.into_iter().map(str::to_owned)), world.dir()).await;
    let mut runner = world.serve_of(APP, "runner", "data", &["--gateway", &gateway.url()]).await;
    runner.ready().await;

    let shop = gateway.shop();
    shop.accepted(&register("anna", ADDRESS)).await;
    shop.accepted(&register("ben", "ben@example.com")).await;
    row_becomes(&shop, "cities", "Graz", Some(json!({ "registered": 2 }))).await;

    let store = members(&world, "view").await[0]["store"].as_str().expect("an id").to_owned();
    retire(&world, &store, 4, "stop it first").await;
    retire(&world, "nobody", 3, "no member or store is named `nobody`").await;

    // As if their nodes were replacing the consumers.
    stop(&mut replica).await;
    stop(&mut runner).await;
    let broker = world.broker().await;
    let existing = consumers(&broker, EVENTS).await.expect("consumers");
    let mut missing = BTreeSet::from_iter(existing.into_iter().filter_map(|found| found.config.durable_name));
    assert_eq!(missing.len(), 3, "{missing:?}");
    for name in &missing {
        delete_consumer(&broker, EVENTS, name).await.expect("deleted");
    }
    until_erasure_waits_for(&world, &aggregate, &missing).await;

    let folder = world.data("backup").display().to_string();
    expect(&world, &["backup", "--to", &folder, "--broker", &world.broker_url()], 2, "saga_events-p0").await;

    runner.restart().await;
    missing.remove("saga_events-p0");
    until_erasure_waits_for(&world, &aggregate, &missing).await;

    retire(&world, &store, 0, "is retired").await;
    let (_, result) = erase(&world, &aggregate, &[]).await;
    assert_eq!(result["messages_left"], 0, "{result}");

    // A new build cannot count the erased customer.
    replica.restart().await;
    row_becomes(&shop, "cities", "Graz", Some(json!({ "registered": 1 }))).await;
    row_becomes(&shop, "customers", "anna", None).await;
    assert_eq!(members(&world, "view").await.len(), 2);
}

pub(crate) async fn a_deployment_waits_for_the_lease_of_a_frozen_process_and_operators_are_warned(
    world: World,
) {
    let broker = ["--broker", &world.broker_url()];
    let start = |data| without_folder(&world, "personal_data", data, &broker);
    let (first, mut second) = tokio::join!(start("a"), start("b"));

    let folder = world.data("app");
    copy_folder(APP.as_ref(), &folder);
    let deploy = async |version: u32| {
        let app = format!("# Version {version}\napp: personal_data\ntypes: strict\n");
        std::fs::write(folder.join("app.yaml"), app).expect("written");
        let words = ["deploy", folder.to_str().expect("a path that is text")];
        says(&world, &first, &words, 0, &format!("version {version} is active")).await
    };
    deploy(1).await;
    eventually("all views have registered", async || {
        let replicas = members(&world, "replica").await;
        if replicas.len() == 4 { Ok(()) } else { Err(format!("{replicas:?}")) }
    })
    .await;

    let replica = members(&world, "replica").await.remove(0);
    for name in [&second.url(), replica["name"].as_str().expect("a name")] {
        retire(&world, name, 4, "may only be frozen").await;
    }

    second.signal(Signal::STOP);
    until_absent(&first, &second.url(), true).await;

    let began = Instant::now();
    let output = deploy(2).await;
    assert!(output.contains(&format!("{} does not respond: waiting", second.url())), "{output}");
    assert!(began.elapsed() > VERSION_LEASE);

    second.signal(Signal::CONT);
    until_absent(&first, &second.url(), false).await;

    // A process that has stopped in order can be retired at once, and registers again when it returns.
    stop(&mut second).await;
    retire(&world, &second.url(), 0, "is retired").await;
    assert_eq!(members(&world, "process").await.len(), 1);
    second.restart().await;
    assert_eq!(members(&world, "process").await.len(), 2);

    // A new machine has the same address, and an empty disk.
    second.keep_address();
    let before = members(&world, "process").await;
    second.kill();
    std::fs::remove_dir_all(world.data("b")).expect("removed");
    second.restart().await;
    eventually("the earlier process is retired", async || {
        let processes = members(&world, "process").await;
        let is_replaced = processes.len() == 2 && processes.iter().any(|process| !before.contains(process));
        if is_replaced { Ok(()) } else { Err(format!("{processes:?}")) }
    })
    .await;
}

pub(crate) async fn a_split_waits_for_a_runner_without_consumers(world: World) {
    let fleet = Fleet::start(&world).await;
    let mut runner = runner(&world, &fleet, "runner", &IN_STREAM).await;
    runner.ready().await;
    until_runners_are_registered(&world, 1).await;

    stop(&mut runner).await;
    delete_consumers(&world, |name| !ConsumerRole::Projection.is_of(name)).await;
    let split = ["partition", "split", "0", "--broker", &world.broker_url()];
    expect(&world, &[&split[..], &["--wait", "1"]].concat(), 6, "member saga_events-p0 is missing").await;

    runner.restart().await;
    expect(&world, &split, 0, "partition 1 has").await;
}

pub(crate) async fn a_backup_needs_each_runner_until_it_is_retired(world: World) {
    let fleet = Fleet::start(&world).await;
    let mut sagas = fleet.runner(&world, &["--mode", "saga"]).await;
    let mut effects = fleet.runner(&world, &["--mode", "effect"]).await;
    until_runners_are_registered(&world, 2).await;

    stop(&mut effects).await;
    delete_consumers(&world, |name| name == "effect_commands-p0").await;
    let folder = world.data("backup").display().to_string();
    let broker = world.broker_url();
    let backup = ["backup", "--to", &folder, "--broker", &broker, "--node", &sagas.url()];
    expect(&world, &backup, 2, "effect_commands-p0").await;

    // A retired runner loses all its consumers.
    stop(&mut sagas).await;
    for runner in ["saga_events-p0", "effect_commands-p0"] {
        retire(&world, runner, 0, "is retired").await;
    }
    expect(&world, &backup[..5], 2, "names no runner").await;
}

async fn until_runners_are_registered(world: &World, count: usize) {
    eventually("the runners have registered", async || {
        let runners = members(world, "runner").await;
        if runners.len() == count { Ok(()) } else { Err(format!("{runners:?}")) }
    })
    .await;
}

/// Deletes consumers of all streams, as if their nodes were replacing them.
pub(crate) async fn delete_consumers(world: &World, is_deleted: impl Fn(&str) -> bool) {
    let broker = world.broker().await;
    for stream in PlatformStream::ALL {
        let existing = consumers(&broker, stream).await.expect("consumers");
        for consumer in existing.iter().filter(|consumer| is_deleted(&consumer.name)) {
            delete_consumer(&broker, stream, &consumer.name).await.expect("deleted");
        }
    }
}

//! Streams are lost and restored from a backup. Nodes recognise them by their content and continue.

use crate::backup::expect_refusal;
use crate::world::World;
use async_nats::Client;
use cloudlysis_core::ns_of_rfc3339;
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_testkit::shop::Command;
use cloudlysis_testkit::{PATIENCE, eventually};
use futures_util::StreamExt;
use serde_json::{Value, json};

/// The size of a part of an archive. Servers allow larger ones.
const PART_BYTES: usize = 64 << 10;

async fn api(broker: &JetStreamClient, endpoint: &str, body: &Value) -> Value {
    match broker.api(endpoint, body).await {
        ApiResponse::Ok(response) => response,
        ApiResponse::Error(error) => panic!("{endpoint}: {error:?}"),
        ApiResponse::NoResponse => panic!("{endpoint}: no response"),
    }
}

/// Does the same as `nats stream backup`. Returns the configuration and the archive.
async fn backup(broker: &JetStreamClient, client: &Client, stream: PlatformStream) -> (Value, Vec<u8>) {
    let inbox = client.new_inbox();
    let mut parts = client.subscribe(inbox.clone()).await.expect("subscribed");
    let response =
        api(broker, &format!("STREAM.SNAPSHOT.{stream}"), &json!({ "deliver_subject": inbox })).await;
    let mut archive = Vec::new();
    loop {
        let part =
            tokio::time::timeout(PATIENCE, parts.next()).await.expect("a part in time").expect("a part");
        if part.payload.is_empty() {
            return (response["config"].clone(), archive);
        }
        archive.extend_from_slice(&part.payload);
        if let Some(reply) = part.reply {
            client.publish(reply, "".into()).await.expect("sent");
        }
    }
}

/// Does the same as `nats stream restore`.
async fn restore(
    broker: &JetStreamClient,
    client: &Client,
    stream: PlatformStream,
    (config, archive): (Value, Vec<u8>),
) {
    let body = json!({ "config": config, "state": {} });
    let response = api(broker, &format!("STREAM.RESTORE.{stream}"), &body).await;
    let to = response["deliver_subject"].as_str().expect("a subject").to_owned();
    for part in archive.chunks(PART_BYTES) {
        client.request(to.clone(), part.to_vec().into()).await.expect("taken");
    }
    let end = client.request(to, "".into()).await.expect("a response");
    let end: Value = serde_json::from_slice(&end.payload).expect("JSON");
    assert!(end["error"].is_null(), "{end}");
}

pub(crate) async fn nodes_continue_with_restored_streams(world: World) {
    let mut node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    node.terminate();
    assert!(node.exit().await.success(), "{}", node.log());

    let broker = world.broker().await;
    let client = async_nats::connect(world.broker_url()).await.expect("the broker is there");
    for stream in PlatformStream::ALL {
        let saved = backup(&broker, &client, stream).await;
        api(&broker, &format!("STREAM.DELETE.{stream}"), &Value::Null).await;
        restore(&broker, &client, stream, saved).await;
    }

    node.restart().await;
    node.ready().await;
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    let charges =
        world.services.operations().await.iter().filter(|operation| operation.kind == "charge").count();
    assert_eq!(charges, 2, "no charge is repeated");
}

pub(crate) async fn an_empty_runner_refuses_streams_that_another_program_restored(world: World) {
    // No saga reacts to this event, so only its age shows that it is from a backup.
    let node = world.dev("data").await;
    node.shop().accepted(&Command::add_stock("acme", "tea", 10)).await;
    drop(node);

    let stream = PlatformStream::AggregateEvents;
    let broker = world.broker().await;
    eventually("the event is a second old", async || {
        let info = api(&broker, &format!("STREAM.INFO.{stream}"), &Value::Null).await;
        let ns = |time: &Value| time.as_str().and_then(ns_of_rfc3339).expect("a time");
        let is_old = ns(&info["ts"]) > ns(&info["state"]["first_ts"]) + 1_000_000_000;
        if is_old { Ok(()) } else { Err(info.to_string()) }
    })
    .await;

    let client = async_nats::connect(world.broker_url()).await.expect("the broker is there");
    let saved = backup(&broker, &client, stream).await;
    api(&broker, &format!("STREAM.DELETE.{stream}"), &Value::Null).await;
    restore(&broker, &client, stream, saved).await;
    expect_refusal(&world, &["dev"], "was restored from a backup").await;
}

pub(crate) async fn an_empty_runner_refuses_the_work_of_a_runner_without_consumers(world: World) {
    let mut node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    node.terminate();
    assert!(node.exit().await.success(), "{}", node.log());

    api(&world.broker().await, "CONSUMER.DELETE.AGGREGATE_EVENTS.saga_events-p0", &Value::Null).await;
    expect_refusal(&world, &["dev"], "has messages of an earlier runner").await;

    // These start: a partition whose tenants are new, and a runner that adopts. Neither needs a response of its gateway.
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let gateway = format!("http://{}", silent.local_addr().expect("an address"));
    let of_globex = ["--gateway", &gateway, "--placement", "acme=0,globex=1", "--partition", "1"];
    drop(world.serve("runner", "new", &of_globex).await);
    drop(world.serve("runner", "adopted", &["--gateway", &gateway, "--adopt"]).await);
}

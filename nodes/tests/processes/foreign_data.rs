//! Streams and data directories that do not belong together: a node refuses them and changes nothing.

use crate::world::{Node, SHOP, World, cloudlysis};
use cloudlysis_core::wire::jetstream::{Discard, StreamConfig, StreamInfo};
use cloudlysis_core::wire::stream::{PlatformStream, StreamCapacity};
use cloudlysis_io_nats::client::{ApiResponse, JetStreamClient};
use cloudlysis_io_nats::links;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::{Command, Shop};
use futures_util::StreamExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

async fn ask<T: DeserializeOwned>(broker: &JetStreamClient, endpoint: &str, body: &impl Serialize) -> T {
    match broker.api(endpoint, body).await {
        ApiResponse::Ok(response) => response,
        ApiResponse::Error(error) => panic!("{endpoint}: {error:?}"),
        ApiResponse::NoResponse => panic!("{endpoint}: no response"),
    }
}

/// Starts `dev`, which must end. Returns its exit code and its log.
async fn run_dev(world: &World, data: &str) -> (Option<i32>, String) {
    let data = world.data(data);
    let data = data.to_str().expect("a path that is text");
    let arguments = world.with_addresses(&["dev", SHOP, "--data", data, "--listen", "127.0.0.1:0"]);
    let mut process = cloudlysis("dev", &arguments, world.dir());
    let status = process.exit().await;
    (status.code(), process.log())
}

/// Waits until a node reports that it has halted, with this reason.
async fn wait_until_halted(shop: &Shop, reason: &str) {
    eventually(&format!("the node halts: {reason}"), async || {
        let (status, body) = shop.get("/ready").await?;
        let has_reason = body["reasons"].to_string().contains(reason);
        // `/ready` gives the reason before it is confirmed. `/health` fails only after that.
        let (health, _) = shop.get("/health").await?;
        if (status, health) == (503, 503) && has_reason { Ok(()) } else { Err(body.to_string()) }
    })
    .await;
}

async fn stop(mut node: Node) {
    node.terminate();
    assert!(node.exit().await.success(), "{}", node.log());
}

pub(crate) async fn a_stream_that_can_lose_messages_is_refused_and_not_changed(world: World) {
    let broker = world.broker().await;
    let stream = PlatformStream::AggregateEvents;
    let wrong = StreamConfig {
        discard: Discard::Old,
        max_age_ns: 3600 * 1_000_000_000,
        ..stream.policy(StreamCapacity::DEVELOPMENT)
    };
    let before: StreamInfo = ask(&broker, &format!("STREAM.CREATE.{stream}"), &wrong).await;
    let (code, log) = run_dev(&world, "data").await;
    assert_eq!(code, Some(4), "{log}");
    for text in [
        "stream AGGREGATE_EVENTS: `discard` is old, but must be new",
        "stream AGGREGATE_EVENTS: `max_age` is 3600 s, but must be 0",
    ] {
        assert!(log.contains(text), "{text:?} is not in:\n{log}");
    }
    let after: StreamInfo = ask(&broker, &format!("STREAM.INFO.{stream}"), &Value::Null).await;
    assert_eq!(after.config, before.config);
}

pub(crate) async fn a_data_directory_refuses_a_new_stream_with_an_old_name(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    stop(node).await;
    let broker = world.broker().await;
    for stream in PlatformStream::ALL {
        let _: Value = ask(&broker, &format!("STREAM.DELETE.{stream}"), &Value::Null).await;
    }
    let (code, log) = run_dev(&world, "data").await;
    assert_eq!(code, Some(4), "{log}");
    assert!(
        log.contains("stream AGGREGATE_EVENTS is gone, but this data directory was built from it"),
        "{log}"
    );

    for stream in PlatformStream::ALL {
        let policy = stream.policy(StreamCapacity::DEVELOPMENT);
        let _: Value = ask(&broker, &format!("STREAM.CREATE.{stream}"), &policy).await;
    }
    let node = world.start_dev("data", &[]).await;
    let shop = node.shop();
    for partition in ["aggregate", "projection", "runner"] {
        wait_until_halted(&shop, &format!("{partition}: halted: stream ")).await;
    }
    wait_until_halted(&shop, "is not the one that this data directory was built from").await;
    eventually("the terminal shows the reason too", async || {
        if node.out().contains("is not the one that this data directory was built from") {
            Ok(())
        } else {
            Err(node.out())
        }
    })
    .await;
    let response = shop.try_command(&Command::place("acme", "o-2")).await.expect("a response");
    assert_eq!((response.status, response.problem()), (503, "busy"), "{response:?}");
    let row = shop.row("acme", "order_summary", "o-1").await.expect("a query");
    assert_eq!(row.expect("the old rows can be read")["status"], "shipped");
    for stream in PlatformStream::ALL {
        let info: StreamInfo = ask(&broker, &format!("STREAM.INFO.{stream}"), &Value::Null).await;
        assert_eq!((info.state.last_seq, info.state.consumer_count), (0, 0), "{stream} was changed");
    }
}

pub(crate) async fn a_data_directory_is_locked_by_its_process(world: World) {
    let node = world.dev("data").await;
    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    let (code, log) = run_dev(&world, "data").await;
    assert_eq!(code, Some(4), "{log}");
    assert!(log.contains(&format!("is in use by process {}", node.pid())), "{log}");
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
}

pub(crate) async fn a_second_data_directory_takes_over_consumers_only_on_request(world: World) {
    let first = world.dev("first").await;
    let shop = first.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    shop.order_becomes("acme", "o-1", "shipped").await;
    let second = world.start_dev("second", &[]).await;
    wait_until_halted(&second.shop(), "belongs to data directory").await;
    wait_until_halted(&second.shop(), "--adopt").await;
    shop.accepted(&Command::place("acme", "o-2")).await;
    shop.order_becomes("acme", "o-2", "shipped").await;
    assert_eq!(
        shop.get("/ready").await.map(|(status, _)| status),
        Ok(200),
        "the first node is not disturbed"
    );
}

/// Answers the probes for a stream like the stream `name` behind a leaf link.
async fn respond_to_probes(world: &World, stream: PlatformStream, name: &str) {
    let client = async_nats::connect(world.broker_url()).await.expect("the broker is there");
    let mut probes = client.subscribe(links::subject(stream)).await.expect("subscribed");
    // The server handles the request after the subscription.
    client.request("$JS.API.INFO", "".into()).await.expect("a response");

    let refusal =
        serde_json::json!({ "error": { "code": 400, "err_code": 10_060 }, "stream": name }).to_string();
    tokio::spawn(async move {
        while let Some(probe) = probes.next().await {
            let reply = probe.reply.expect("a reply subject");
            client.publish(reply, refusal.clone().into()).await.expect("sent");
        }
    });
}

pub(crate) async fn a_second_installation_that_receives_our_messages_is_found(world: World) {
    let stream = PlatformStream::AggregateEvents;
    respond_to_probes(&world, stream, "ARCHIVE").await;
    let mut node = world.dev("data").await;
    let state =
        ask::<StreamInfo>(&world.broker().await, &format!("STREAM.INFO.{stream}"), &Value::Null).await.state;
    assert_eq!(state.last_seq, 0, "a probe is not stored");

    let mut running = world.serve("aggregate", "other", &[]).await;
    running.ready().await;

    respond_to_probes(&world, stream, stream.name()).await;
    let doctor = ["doctor", "--node", &node.url(), "--broker", &world.broker_url()];
    let (code, output) = crate::backup::run(&world, &doctor).await;
    assert!(code != 0 && output.contains("another installation receives the messages"), "{output}");

    assert_eq!(node.exit().await.code(), Some(4));
    let (code, log) = run_dev(&world, "data").await;
    assert!(code == Some(4) && log.contains("two streams named AGGREGATE_EVENTS"), "{log}");

    assert_eq!(running.exit().await.code(), Some(4));
    assert!(running.log().contains("two streams named"), "{}", running.log());
}

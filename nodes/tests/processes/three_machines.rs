//! `serve all` on a cluster that loses a NATS server, or a whole machine.

use crate::serve_all::{each_order_was_charged_once, lines, ship, with_peers};
use crate::world::cluster::SERVERS;
use crate::world::{Node, World};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_io_nats::client::ApiResponse;
use cloudlysis_io_nats::versions::{Bucket, VersionsError};
use cloudlysis_testkit::eventually;
use serde_json::Value;

async fn readiness(node: &Node) -> Value {
    node.shop().get("/ready").await.expect("a response").1
}

/// The index of the NATS server to which a process is connected.
async fn server_of(node: &Node) -> usize {
    eventually("the process names its server", async || {
        let ready = readiness(node).await;
        let index = ready["nats"]["server"].as_str().and_then(|name| name.rsplit_once('-')?.1.parse().ok());
        index.ok_or_else(|| ready.to_string())
    })
    .await
}

async fn has_present_replicas(node: &Node, count: u8) {
    eventually(&format!("{count} replicas are present"), async || {
        let gauge = r#"cloudlysis_stream_replicas_present{stream="AGGREGATE_EVENTS"}"#;
        let present = node.shop().metric(gauge).await?;
        if (present - f64::from(count)).abs() < 0.5 { Ok(()) } else { Err(present.to_string()) }
    })
    .await;
}

pub(crate) async fn a_process_leaves_a_server_that_has_lost_its_cluster(mut world: World) {
    let node = with_peers(&world, "a", &[]).await;
    ship(&node, "acme", "o-1").await;
    has_present_replicas(&node, 3).await;

    let lost = server_of(&node).await;
    let beside_lost = world.cluster().connect_to(lost).await;
    world.cluster().isolate(lost);

    // That server still describes its own copy. Nothing may count that as the state of the stream.
    eventually("the server describes a stream without a leader", async || {
        match beside_lost.describe_unconfirmed("AGGREGATE_EVENTS").await.ok() {
            Some(info) if !info.has_leader() => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let described = beside_lost.api::<Value>("STREAM.INFO.AGGREGATE_EVENTS", &Value::Null).await;
    assert!(matches!(described, ApiResponse::NoResponse), "{described:?}");
    assert_eq!(Bucket(beside_lost).revision().await, Err(VersionsError::NoResponse));

    ship(&node, "acme", "o-2").await;
    assert_ne!(server_of(&node).await, lost);
    each_order_was_charged_once(&world, 2).await;

    has_present_replicas(&node, 2).await;
    eventually("a warning names the server", async || {
        let warnings = readiness(&node).await["warnings"].to_string();
        if warnings.contains(&format!("shop-{lost} is away")) { Ok(()) } else { Err(warnings) }
    })
    .await;
}

/// Follows "Replace a machine" in `docs/operations/failover.md`.
pub(crate) async fn a_replaced_machine_carries_the_next_failure(mut world: World) {
    let broker = world.broker().await;
    let mut first = with_peers(&world, "a", &[]).await;
    let mut second = with_peers(&world, "b", &[]).await;
    ship(&first, "acme", "o-1").await;
    world.cluster().wait_until_replicated(&broker).await;

    let replaced = world.cluster().leader(&broker, PlatformStream::AggregateEvents).await;
    first.kill();
    world.cluster().replace_disk(replaced).await;
    let new = with_peers(&world, "new", &[]).await;
    world.cluster().wait_until_recovered(replaced).await;
    world.cluster().wait_until_replicated(&broker).await;
    has_present_replicas(&new, 3).await;

    second.kill();
    world.cluster().kill((replaced + 1) % SERVERS);
    ship(&new, "acme", "o-2").await;
    new.shop().order_becomes("acme", "o-1", "shipped").await;
    lines(&world, &new, &["saga", "ls", "--saga", "checkout"], 2).await;
    each_order_was_charged_once(&world, 2).await;
}

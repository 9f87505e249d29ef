//! After an outage of the broker, a signal comes before the timer that it would have missed.

use crate::serve_all::WITHOUT_DELAY;
use crate::timers::{ALARM, alarm, saga};
use crate::world::fleet::STREAM_SIZES;
use crate::world::{Node, World};
use cloudlysis_core::wire::stream::PlatformStream;
use cloudlysis_testkit::eventually;
use cloudlysis_testkit::shop::Command;

/// A node whose instance has a timer with a long grace period. The caller has 20 seconds to begin an outage.
async fn with_timer_before_outage(world: &World) -> Node {
    let patient = ALARM.replace("after: 2s", "after: 20s, grace: 5m");
    let app = world.application_with(&[("sagas/alarm.yaml", &patient)]);
    let flags = [&STREAM_SIZES[..], &WITHOUT_DELAY].concat();
    let mut node = world.serve_of(app.to_str().expect("a path that is text"), "all", "data", &flags).await;
    node.ready().await;

    let shop = node.shop();
    shop.accepted(&Command::add_stock("acme", "tea", 10)).await;
    shop.accepted(&Command::place("acme", "o-1")).await;
    eventually("the alarm is set", async || alarm(world, &node).await.map(drop)).await;
    node
}

/// Sends a signal after the time of that timer, and checks that it comes first.
async fn signal_in_grace_period(world: &World, node: &Node) {
    eventually("the timer is postponed", async || {
        let instance = alarm(world, node).await?;
        if instance["timers"][0]["postponed"].is_object() { Ok(()) } else { Err(instance.to_string()) }
    })
    .await;

    let (_, why) = saga(world, node, &["why", "alarm", "o-1"]).await;
    assert!(why.contains("an outage of NATS has postponed it from"), "{why}");

    let stop = ["signal", "alarm", "o-1", "stop", "--payload", "{\"who\":\"me\"}", "--id", "s-1"];
    let completed = eventually("the signal is applied", async || {
        let (_, output) = saga(world, node, &stop).await;
        let instance = alarm(world, node).await?;
        if instance["status"] == "completed" { Ok(instance) } else { Err(output) }
    })
    .await;
    assert_eq!(completed["state"]["rung"], 0, "{completed}");

    let (_, history) = saga(world, node, &["show", "alarm", "o-1", "--history"]).await;
    assert!(history.contains("timer `ring` is postponed"), "{history}");
}

pub(crate) async fn a_restart_of_the_broker_postpones_a_timer(mut world: World) {
    let node = with_timer_before_outage(&world).await;
    world.broker_process().kill();
    world.broker_process().restart().await;

    signal_in_grace_period(&world, &node).await;
}

pub(crate) async fn an_election_postpones_a_timer(mut world: World) {
    let broker = world.broker().await;
    let node = with_timer_before_outage(&world).await;
    let leader = world.cluster().leader(&broker, PlatformStream::WorkflowEvents).await;
    world.cluster().kill(leader);

    signal_in_grace_period(&world, &node).await;
}

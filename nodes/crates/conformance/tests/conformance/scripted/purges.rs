//! Purges and roll-ups with existing consumers: how their positions change, and which advisories are published.

use super::script::{Script, waiting};
use super::side::Broker;
use cloudlysis_core::wire::jetstream::{AckPolicy, ConsumerConfig, PullRequest};

fn on(filter: &str) -> impl FnOnce(&mut ConsumerConfig) {
    let filter = filter.to_owned();
    move |config| config.filter_subject = Some(filter)
}

async fn infos(s: &mut Script<impl Broker>, stream: &str, consumers: &[&str]) {
    for consumer in consumers {
        s.info(stream, consumer).await;
    }
}

pub(crate) async fn consumer_positions_after_a_purge(s: &mut Script<impl Broker>) {
    const ALL: [&str; 5] = ["all", "a", "other", "both", "wide"];
    s.stream("W", |_| {}).await;
    s.durable("W", "all", |_| {}).await;
    s.durable("W", "a", on("w.a")).await;
    s.durable("W", "other", on("w.z")).await;
    s.durable("W", "both", |config| config.filter_subjects = vec!["w.a".into(), "w.b".into()]).await;
    s.durable("W", "wide", on("w.*")).await;
    for subject in ["w.b", "w.a", "w.b", "w.a", "w.b"] {
        s.publish(subject).await;
    }
    // Without a matching message, this consumer moves to the end of the stream.
    s.pull("W", "other", waiting(1, 50_000_000)).await;
    for (filter, seq, keep) in [
        (None, None, Some(9)),
        (Some("w.z"), None, None),
        (Some("w.a"), None, Some(1)),
        (Some("w.*"), Some(2), None),
        (Some("w.a"), None, None),
        (Some("w.>"), None, None),
    ] {
        s.purge("W", filter, seq, keep).await;
        infos(s, "W", &ALL).await;
    }
    s.publish("w.b").await;
    for consumer in ALL {
        s.fetch("W", consumer, 3).await;
    }
}

pub(crate) async fn ack_floors_after_a_purge(s: &mut Script<impl Broker>) {
    // The ack floor does not include messages that were acknowledged before earlier ones.
    s.stream("F", |_| {}).await;
    s.durable("F", "c", |_| {}).await;
    s.publish_many("f.a", 6).await;
    let deliveries = s.fetch("F", "c", 5).await;
    s.ack(&deliveries[1], "").await;
    s.ack(&deliveries[3], "").await;
    s.purge("F", None, Some(3), None).await;
    s.info("F", "c").await;
    s.ack(&deliveries[2], "").await;
    s.info("F", "c").await;
    s.purge("F", None, None, Some(1)).await;
    s.info("F", "c").await;
    // A purge cancels requested redeliveries.
    s.stream("G", |_| {}).await;
    s.durable("G", "c", |_| {}).await;
    s.publish_many("g.a", 4).await;
    let deliveries = s.fetch("G", "c", 4).await;
    s.ack(&deliveries[2], "-NAK").await;
    s.purge("G", None, Some(2), None).await;
    s.fetch("G", "c", 4).await;
    s.info("G", "c").await;
    // After the purge, an ack still acknowledges all earlier messages that remain.
    s.stream("A", |_| {}).await;
    s.durable("A", "c", |config| config.ack_policy = AckPolicy::All).await;
    s.publish_many("a.a", 5).await;
    let deliveries = s.fetch("A", "c", 5).await;
    s.purge("A", None, Some(3), None).await;
    s.info("A", "c").await;
    s.ack(&deliveries[3], "").await;
    s.info("A", "c").await;
    s.stream("N", |_| {}).await;
    s.durable("N", "c", |config| config.ack_policy = AckPolicy::None).await;
    s.publish_many("n.a", 5).await;
    s.fetch("N", "c", 2).await;
    s.purge("N", None, None, Some(1)).await;
    s.info("N", "c").await;
}

/// Creates a stream with three messages, and three consumers that received them.
async fn delivered_to_three(s: &mut Script<impl Broker>, name: &str) {
    s.stream(name, |config| config.allow_rollup_hdrs = true).await;
    let subject = |rest: &str| format!("{}.{rest}", name.to_lowercase());
    s.durable(name, "all", |_| {}).await;
    s.durable(name, "a", on(&subject("a"))).await;
    s.durable(name, "wild", on(&subject("*"))).await;
    s.publish_many(&subject("a"), 3).await;
    for consumer in ["all", "a", "wild"] {
        s.fetch(name, consumer, 3).await;
    }
    s.advisories(3).await;
}

pub(crate) async fn advisories_after_a_purge(s: &mut Script<impl Broker>) {
    // One message is purged. The form of the request decides for which consumers there is an advisory.
    for (name, filter, seq, keep, advisories) in [
        ("KEEP", None, None, Some(2), 1),
        ("SUBJECT", Some("subject.a"), None, Some(2), 3),
        ("WILD", Some("wild.*"), None, Some(2), 2),
        ("WILDER", Some("wilder.>"), None, Some(2), 2),
        ("SEQUENCE", None, Some(2), None, 0),
        ("SUBSEQ", Some("subseq.a"), Some(2), None, 3),
        ("TWO", None, None, Some(1), 0),
        ("EVERYTHING", None, None, None, 0),
    ] {
        delivered_to_three(s, name).await;
        s.purge(name, filter, seq, keep).await;
        s.advisories(advisories).await;
        infos(s, name, &["all", "a", "wild"]).await;
    }
}

pub(crate) async fn advisories_after_a_roll_up(s: &mut Script<impl Broker>) {
    for (name, rollup, before, advisories) in
        [("ONE", "sub", 1, 2), ("ONEALL", "all", 1, 1), ("MORE", "sub", 2, 0), ("MOREALL", "all", 2, 0)]
    {
        let subject = format!("{}.a", name.to_lowercase());
        s.stream(name, |config| config.allow_rollup_hdrs = true).await;
        s.durable(name, "all", |_| {}).await;
        s.durable(name, "a", on(&subject)).await;
        s.publish_many(&subject, before).await;
        s.fetch(name, "all", 3).await;
        s.fetch(name, "a", 3).await;
        s.advisories(2).await;
        s.publish_with(&subject, "x", &[("Nats-Rollup", rollup)]).await;
        s.advisories(advisories).await;
        infos(s, name, &["all", "a"]).await;
    }
    // First the limit removes a message, with its own advisory. Then the roll-up removes only one message.
    s.stream("LIMIT", |config| (config.allow_rollup_hdrs, config.max_msgs_per_subject) = (true, 2)).await;
    s.durable("LIMIT", "c", |_| {}).await;
    s.publish_many("limit.a", 2).await;
    s.fetch("LIMIT", "c", 2).await;
    s.advisories(1).await;
    s.publish_with("limit.a", "x", &[("Nats-Rollup", "sub")]).await;
    s.advisories(2).await;
    s.info("LIMIT", "c").await;
    // A roll-up is accepted even if its subject is full.
    s.stream("FULL", |config| {
        (config.allow_rollup_hdrs, config.discard_new_per_subject) = (true, true);
        (config.discard, config.max_msgs_per_subject) = (cloudlysis_core::wire::jetstream::Discard::New, 1);
    })
    .await;
    s.publish_many("full.a", 2).await;
    s.publish_with("full.a", "x", &[("Nats-Rollup", "sub")]).await;
    s.publish_with("full.a", "x", &[("Nats-Rollup", "all")]).await;
    s.state("FULL").await;
}

/// A purge of the pending messages does not wake a stalled consumer. It continues with the next event.
pub(crate) async fn a_purge_under_a_stalled_consumer(s: &mut Script<impl Broker>) {
    s.stream("S", |_| {}).await;
    s.durable("S", "c", |config| config.max_ack_pending = 2).await;
    s.publish_many("s.a", 2).await;
    let mut stalled =
        s.start("S", "c", PullRequest { batch: 4, no_wait: true, ..PullRequest::default() }).await;
    s.info("S", "c").await;
    s.purge("S", None, None, None).await;
    s.info("S", "c").await;
    s.publish("s.a").await;
    s.silence(&mut stalled, 50).await;
    s.end(stalled).await;
    s.info("S", "c").await;
}

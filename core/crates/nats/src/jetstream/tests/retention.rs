//! Work queue and interest streams: when acks, deliveries and consumers remove messages.

use super::super::api::{AckPolicy, ConsumerConfig, DeliverPolicy, Retention};
use super::{ConsumerAction, Harness, MS};

fn with_filter(filter: &str) -> impl FnOnce(&mut ConsumerConfig) {
    let filter = filter.to_owned();
    move |config| config.filter_subject = Some(filter)
}

fn refused(harness: &mut Harness, change: impl FnOnce(&mut ConsumerConfig)) -> Option<String> {
    harness.consumer("W", "refused", ConsumerAction::Create, change)
}

#[test]
fn consumers_of_a_work_queue_must_not_overlap() {
    let mut harness = Harness::new();
    harness.stream("W", |config| config.retention = Retention::Workqueue);
    assert_eq!(
        refused(&mut harness, |config| config.ack_policy = AckPolicy::None).as_deref(),
        Some("400 10084 consumer in pull mode requires explicit ack policy on workqueue stream")
    );
    assert_eq!(
        refused(&mut harness, |config| config.deliver_policy = DeliverPolicy::New).as_deref(),
        Some("400 10101 consumer must be deliver all on workqueue stream")
    );
    harness.durable("W", "a", with_filter("w.a"));
    harness.durable("W", "b", with_filter("w.b"));
    assert_eq!(
        refused(&mut harness, |_| {}).as_deref(),
        Some("400 10099 multiple non-filtered consumers not allowed on workqueue stream")
    );
    let not_unique = Some("400 10100 filtered consumer not unique on workqueue stream".to_owned());
    assert_eq!(refused(&mut harness, with_filter("w.*")), not_unique);
    assert_eq!(harness.consumer("W", "b", ConsumerAction::Update, with_filter("w.>")), not_unique);
    assert_eq!(harness.consumer("W", "b", ConsumerAction::Update, with_filter("w.c")), None);
}

#[test]
fn a_work_queue_keeps_messages_that_are_not_settled() {
    let mut harness = Harness::new();
    harness.stream("W", |config| config.retention = Retention::Workqueue);
    harness.publish_many("w.a", 4);
    harness.durable("W", "c", |config| config.max_deliver = 1);
    let taken = harness.take("W", "c", 3);
    harness.ack(&taken[1]);
    assert_eq!(harness.show("W"), "3/102 1..4 1");
    harness.respond(&taken[0].ack, "+TERM");
    harness.respond(&taken[2].ack, "-NAK");
    assert_eq!(harness.fetch("W", "c", 1), ["1.4.4 0"]);
    assert_eq!(harness.info("W", "c"), "del 4/4 floor 2/2 ackp 1 redel 0 wait 0 pend 0");
    assert_eq!(harness.show("W"), "2/68 3..4 0", "delivered often enough, and still there");
    harness.ack(&taken[2]);
    assert_eq!(harness.show("W"), "1/34 4..4 0");
    harness.request(super::Request::ConsumerDelete { stream: "W".into(), consumer: "c".into() });
    harness.durable("W", "next", |_| {});
    assert_eq!(harness.fetch("W", "next", 9), ["1.4.1 0", "404 No Messages"]);
}

#[test]
fn acked_messages_stay_removed_after_a_consumer_was_rolled_back() {
    let mut harness = Harness::new();
    harness.stream("W", |config| config.retention = Retention::Workqueue);
    harness.durable("W", "c", |_| {});
    harness.publish_many("w.a", 3);
    for delivery in harness.take("W", "c", 2) {
        harness.ack(&delivery);
    }
    harness.crash();
    assert_eq!(harness.show("W"), "1/34 3..3 0");
    assert_eq!(harness.fetch("W", "c", 2), ["1.3.1 0", "404 No Messages"]);
}

#[test]
fn without_interest_no_message_is_stored() {
    let mut harness = Harness::new();
    harness.stream("I", |config| config.retention = Retention::Interest);
    let id = [("Nats-Msg-Id", "1")];
    assert_eq!(harness.publish_with("i.a", "x", &id), "I 1");
    assert_eq!(harness.publish_with("i.a", "x", &id), "I 1 duplicate");
    harness.durable("I", "c", with_filter("i.b"));
    assert_eq!(harness.publish("i.a"), "I 2");
    assert_eq!(harness.show("I"), "0/0 3..2 0");
    harness.crash();
    assert_eq!(harness.show("I"), "0/0 3..2 0", "its sequences are given for good");
    assert_eq!(harness.publish_with("i.a", "x", &id), "I 3", "an id is forgotten with what was never stored");
    assert_eq!(harness.publish("i.b"), "I 4");
    assert_eq!(harness.fetch("I", "c", 1), ["1.4.1 0"]);
}

#[test]
fn a_message_is_removed_when_no_consumer_needs_it() {
    let mut harness = Harness::new();
    harness.stream("I", |config| config.retention = Retention::Interest);
    harness.durable("I", "a", with_filter("i.a"));
    harness.durable("I", "all", |_| {});
    for subject in ["i.a", "i.b", "i.a"] {
        harness.publish(subject);
    }
    let (by_a, by_all) = (harness.take("I", "a", 2), harness.take("I", "all", 2));
    harness.ack(&by_a[0]);
    assert_eq!(harness.show("I"), "3/102 1..3 0");
    harness.ack(&by_all[0]);
    harness.ack(&by_all[1]);
    assert_eq!(harness.show("I"), "1/34 3..3 0");
    harness.ack(&by_a[1]);
    assert_eq!(harness.show("I"), "1/34 3..3 0", "not delivered to the other one yet");
    harness.request(super::Request::ConsumerDelete { stream: "I".into(), consumer: "all".into() });
    assert_eq!(harness.show("I"), "0/0 4..3 0");
}

#[test]
fn without_acks_a_delivery_removes_the_message() {
    let mut harness = Harness::new();
    harness.stream("I", |config| config.retention = Retention::Interest);
    harness.durable("I", "none", |config| config.ack_policy = AckPolicy::None);
    harness.publish_many("i.a", 3);
    assert_eq!(harness.fetch("I", "none", 2), ["1.1.1 2", "1.2.2 1"]);
    assert_eq!(harness.show("I"), "1/34 3..3 0");
}

#[test]
fn deleting_an_inactive_consumer_removes_its_messages() {
    let mut harness = Harness::new();
    harness.stream("I", |config| config.retention = Retention::Interest);
    harness.durable("I", "c", |config| config.inactive_threshold_ns = 200 * MS);
    harness.publish("i.a");
    harness.advance(300);
    assert_eq!((harness.info("I", "c").as_str(), harness.show("I").as_str()), ("gone", "0/0 2..1 0"));
}

#[test]
fn a_narrower_filter_removes_messages_without_interest() {
    let mut harness = Harness::new();
    harness.stream("I", |config| config.retention = Retention::Interest);
    harness.durable("I", "c", |_| {});
    for subject in ["i.a", "i.b", "i.a", "i.b"] {
        harness.publish(subject);
    }
    harness.take("I", "c", 2);
    assert_eq!(harness.consumer("I", "c", ConsumerAction::Update, with_filter("i.b")), None);
    assert_eq!(harness.show("I"), "2/68 2..4 1");
    assert_eq!(harness.info("I", "c"), "del 2/2 floor 1/1 ackp 1 redel 0 wait 0 pend 1");
}

#[test]
fn a_rollup_without_interest_still_removes_older_messages() {
    let mut harness = Harness::new();
    harness.stream("R", |config| (config.retention, config.allow_rollup_hdrs) = (Retention::Interest, true));
    harness.durable("R", "c", with_filter("r.a"));
    harness.publish_many("r.a", 2);
    assert_eq!(harness.publish_with("r.b", "x", &[("Nats-Rollup", "sub")]), "R 3");
    assert_eq!(harness.show("R"), "2/68 1..3 1");
    assert_eq!(harness.publish_with("r.b", "x", &[("Nats-Rollup", "all")]), "R 4");
    assert_eq!(harness.show("R"), "0/0 5..4 0");
    assert_eq!(harness.info("R", "c"), "del 0/4 floor 0/4 ackp 0 redel 0 wait 0 pend 0");
}

//! Push consumers and ephemeral consumers. The expected results were recorded from `nats-server`.

use super::super::api::{AckPolicy, ConsumerConfig, DeliverPolicy};
use super::super::{ConsumerAction, Input, Output, Request, Response};
use super::{Harness, LIMITS, MS, S, deliveries, durable, received, refused, waiting};
use crate::jetstream::Limits;

/// The consumer that clients create to watch a KV bucket.
fn watcher(name: &str) -> ConsumerConfig {
    ConsumerConfig {
        name: Some(name.into()),
        ack_policy: AckPolicy::None,
        max_deliver: 1,
        mem_storage: true,
        num_replicas: 1,
        flow_control: true,
        idle_heartbeat_ns: 5 * S,
        deliver_policy: DeliverPolicy::LastPerSubject,
        filter_subject: Some("k.>".into()),
        inactive_threshold_ns: 30 * S,
        deliver_subject: Some("d".into()),
        ..ConsumerConfig::default()
    }
}

fn create(harness: &mut Harness, stream: &str, config: ConsumerConfig) -> Result<String, String> {
    let action = ConsumerAction::CreateOrUpdate;
    match harness.request(Request::ConsumerCreate {
        stream: stream.into(),
        config: Box::new(config),
        action,
        pedantic: false,
    }) {
        Response::Consumer(info) => Ok(info.name),
        Response::Failed(error) => Err(refused(&error)),
        other @ (Response::Published { .. }
        | Response::BatchPublished { .. }
        | Response::BatchMessageStaged
        | Response::NotPublished { .. }
        | Response::Account(_)
        | Response::Stream(_)
        | Response::StreamDescribed { .. }
        | Response::Streams(_)
        | Response::StreamNames(_)
        | Response::SnapshotBegun { .. }
        | Response::RestoreBegun { .. }
        | Response::Restored(_)
        | Response::StreamDeleted
        | Response::Purged { .. }
        | Response::Message(_)
        | Response::Direct(_)
        | Response::DirectStatus(_)
        | Response::MessageDeleted
        | Response::Consumers(_)
        | Response::ConsumerNames(_)
        | Response::ConsumerPaused { .. }
        | Response::ConsumerReset { .. }
        | Response::ConsumerUnpinned
        | Response::ConsumerDeleted
        | Response::AckProcessed
        | Response::NoResponders { .. }) => panic!("{other:?}"),
    }
}

fn push(harness: &mut Harness, stream: &str, change: impl FnOnce(&mut ConsumerConfig)) -> String {
    let mut config = ConsumerConfig { deliver_subject: Some("d".into()), ..ConsumerConfig::default() };
    change(&mut config);
    create(harness, stream, config).expect("created")
}

fn subscribe(harness: &mut Harness, subject: &str) -> Vec<Output> {
    harness.turn(vec![Input::InterestGained { subject: subject.into(), group: None }])
}

fn unsubscribe(harness: &mut Harness, subject: &str) {
    harness.turn(vec![Input::InboxInterestLost { inbox: subject.into() }]);
}

fn publish(harness: &mut Harness, subject: &str, payload: &str) -> Vec<Output> {
    let publish = crate::jetstream::Publish {
        subject: subject.into(),
        reply: None,
        headers: cloudlysis_machine::wire::header_block::HeaderBlock::default(),
        payload: payload.to_owned().into(),
    };
    harness.turn(vec![Input::Published(publish)])
}

#[test]
fn a_push_consumer_delivers_while_there_is_a_subscriber() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    harness.publish_many("p.a", 2);
    push(&mut harness, "P", |config| config.durable_name = Some("c".into()));
    assert_eq!(harness.broker.machine().deliver_subjects().collect::<Vec<_>>(), [("d", None)]);
    assert_eq!(harness.info("P", "c"), "del 0/0 floor 0/0 ackp 0 redel 0 wait 0 pend 2");
    assert_eq!(received(&subscribe(&mut harness, "other"), "d"), [""; 0]);
    assert_eq!(received(&subscribe(&mut harness, "d"), "d"), ["1.1.1 1", "1.2.2 0"]);
    assert!(harness.broker.machine().consumer("P", "c").is_some_and(|info| info.push_bound));
    assert_eq!(received(&publish(&mut harness, "p.a", "x"), "d"), ["1.3.3 0"]);
    assert_eq!(harness.pull("P", "c", waiting(1, S), 0), ["409 Consumer is push based"]);
    unsubscribe(&mut harness, "d");
    assert_eq!(received(&publish(&mut harness, "p.a", "x"), "d"), [""; 0]);
    assert!(harness.broker.machine().consumer("P", "c").is_some_and(|info| !info.push_bound));
    // Redeliveries come before new messages.
    harness.advance(30_000);
    assert_eq!(received(&subscribe(&mut harness, "d"), "d"), ["2.1.4 1", "2.2.5 1", "2.3.6 1", "1.4.7 0"]);
    let delete = Request::ConsumerDelete { stream: "P".into(), consumer: "c".into() };
    assert_eq!(harness.error(delete), None);
    assert_eq!(harness.broker.machine().deliver_subjects().count(), 0);
}

#[test]
fn an_existing_subscriber_is_bound_to_a_new_consumer() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    subscribe(&mut harness, "d");
    push(&mut harness, "P", |config| config.name = Some("c".into()));
    assert!(harness.broker.machine().consumer("P", "c").is_some_and(|info| info.push_bound));
    // A second consumer on the same subject is bound too.
    push(&mut harness, "P", |config| config.name = Some("e".into()));
    assert!(harness.broker.machine().consumer("P", "e").is_some_and(|info| info.push_bound));
    unsubscribe(&mut harness, "d");
    for name in ["c", "e"] {
        assert!(harness.broker.machine().consumer("P", name).is_some_and(|info| !info.push_bound));
    }
    subscribe(&mut harness, "x");
    unsubscribe(&mut harness, "x");
    push(&mut harness, "P", |config| {
        (config.name, config.deliver_subject) = (Some("f".into()), Some("x".into()));
    });
    assert!(harness.broker.machine().consumer("P", "f").is_some_and(|info| !info.push_bound));
}

#[test]
fn heartbeats_are_sent_while_there_is_a_subscriber() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    push(&mut harness, "P", |config| {
        (config.name, config.idle_heartbeat_ns) = (Some("c".into()), S);
        config.inactive_threshold_ns = 60 * S;
    });
    let outputs = harness.advance(3_500);
    assert_eq!(received(&outputs, "d"), [""; 0], "nobody listens");
    subscribe(&mut harness, "d");
    assert_eq!(received(&harness.advance(499), "d"), [""; 0]);
    assert_eq!(received(&harness.advance(1), "d"), ["100 Idle Heartbeat 0/0"]);
    harness.advance(500);
    assert_eq!(received(&publish(&mut harness, "p.a", "x"), "d"), ["1.1.1 0"]);
    assert_eq!(received(&harness.advance(999), "d"), [""; 0], "a message is a sign of life");
    let heartbeat = "100 Idle Heartbeat 1/1";
    assert_eq!(received(&harness.advance(2_001), "d"), [heartbeat, heartbeat, heartbeat]);
    unsubscribe(&mut harness, "d");
    assert_eq!(received(&harness.advance(5_000), "d"), [""; 0]);
}

#[test]
fn flow_control_stops_deliveries_without_confirmation() {
    let mut harness = Harness::new();
    harness.stream("F", |_| {});
    let payload = "x".repeat(8192);
    for _ in 0..400 {
        harness.publish_with("f.a", &payload, &[]);
    }
    push(&mut harness, "F", |config| {
        config.name = Some("c".into());
        (config.ack_policy, config.flow_control, config.idle_heartbeat_ns) = (AckPolicy::None, true, S);
    });
    let mut outputs = subscribe(&mut harness, "d");
    outputs.extend(harness.advance(0));
    let requests: Vec<(usize, String)> =
        outputs.iter().enumerate().filter_map(flow_control_request).collect();
    assert_eq!(deliveries(outputs, "d").len(), 255, "two megabytes, and what goes over");
    let [(at, reply)] = &requests[..] else { panic!("{requests:?}") };
    assert_eq!(*at, 128, "after half of it");
    let token = reply.strip_prefix("$JS.FC.F.c.").expect("a flow control subject").to_owned();
    assert_eq!(token.len(), 4);
    assert_eq!(received(&harness.advance(1_000), "d"), [format!("100 Idle Heartbeat 255/255/{reply}")]);
    let confirm = |token: &str| Input::FlowControlled {
        stream: "F".into(),
        consumer: "c".into(),
        token: token.into(),
        last: None,
    };
    assert_eq!(harness.turn(vec![confirm("none")]), []);
    let outputs = harness.turn(vec![confirm(&token)]);
    assert_eq!(outputs.iter().enumerate().filter_map(second_request).count(), 0);
    assert_eq!(deliveries(outputs, "d").len(), 145);
    assert_eq!(harness.turn(vec![confirm(&token)]), [], "confirmed once");
}

fn flow_control_request((at, output): (usize, &Output)) -> Option<(usize, String)> {
    let Output::Status { status, .. } = output else { return None };
    Some((at, status.reply()?.to_owned()))
}

/// The window has doubled, so the remaining messages need no further request.
fn second_request(output: (usize, &Output)) -> Option<()> {
    flow_control_request(output).filter(|(at, _)| *at > 145).map(|_| ())
}

#[test]
fn a_step_sends_a_limited_number_of_messages() {
    let mut harness = Harness::with(Limits { deliveries_per_step_max: 3, ..LIMITS });
    harness.stream("P", |_| {});
    harness.publish_many("p.a", 7);
    push(&mut harness, "P", |config| config.name = Some("c".into()));
    // Two steps: the one that binds the consumer, and the tick of the same turn.
    assert_eq!(deliveries(subscribe(&mut harness, "d"), "d").len(), 6);
    assert_eq!(deliveries(harness.advance(0), "d").len(), 1);
}

#[test]
fn a_kv_watcher_gets_the_last_values_and_all_changes() {
    let mut harness = Harness::new();
    harness.stream("K", |config| config.max_msgs_per_subject = 5);
    for subject in ["k.a", "k.b", "k.a", "k.c"] {
        harness.publish(subject);
    }
    subscribe(&mut harness, "d");
    let config = watcher("w");
    let request = Request::ConsumerCreate {
        stream: "K".into(),
        config: Box::new(config),
        action: ConsumerAction::CreateOrUpdate,
        pedantic: false,
    };
    let outputs = harness.turn(vec![Input::Requested { reply: "r".into(), request }]);
    assert_eq!(received(&outputs, "d"), ["1.2.1 2", "1.3.2 1", "1.4.3 0"]);
    assert_eq!(received(&publish(&mut harness, "k.b", "y"), "d"), ["1.5.4 0"]);
    assert_eq!(harness.info("K", "w"), "del 4/5 floor 4/5 ackp 0 redel 0 wait 0 pend 0");
    // The consumer is stored in memory only.
    harness.advance(1_000);
    harness.crash();
    assert_eq!(harness.info("K", "w"), "gone");
    // Without a subscriber, it is deleted after its threshold.
    subscribe(&mut harness, "d");
    create(&mut harness, "K", watcher("w")).expect("created");
    unsubscribe(&mut harness, "d");
    harness.advance(29_999);
    assert_ne!(harness.info("K", "w"), "gone");
    harness.advance(1);
    assert_eq!(harness.info("K", "w"), "gone");
}

#[test]
fn ephemeral_consumers_get_a_name_and_are_deleted_when_unused() {
    let mut harness = Harness::new();
    harness.stream("E", |_| {});
    let mut config = ConsumerConfig { ack_policy: AckPolicy::Explicit, ..ConsumerConfig::default() };
    let mut other_harness = harness.clone();
    let name = create(&mut harness, "E", config.clone()).expect("created");
    assert_eq!(create(&mut other_harness, "E", config.clone()).expect("created"), name, "no randomness");
    assert_eq!(name.len(), 8);
    let info = harness.broker.machine().consumer("E", &name).expect("a consumer");
    assert_eq!((info.config.name, info.config.inactive_threshold_ns), (None, 5 * S));
    let other = create(&mut harness, "E", config.clone()).expect("created");
    assert_ne!(name, other);
    // An ephemeral consumer is stored on disk like any other. After a restart its threshold starts again.
    harness.publish("e.a");
    assert_eq!(harness.fetch("E", &name, 1).len(), 1);
    config.name = Some("mine".into());
    create(&mut harness, "E", config).expect("created");
    harness.advance(1_000);
    harness.crash();
    harness.advance(4_999);
    for name in [&*name, &*other, "mine"] {
        assert_ne!(harness.info("E", name), "gone");
    }
    harness.advance(1);
    assert_eq!((harness.info("E", &other), harness.info("E", "mine")), ("gone".into(), "gone".into()));
    harness.advance(40_000);
    assert_eq!(harness.info("E", &name), "gone", "after the last ack it might get");
}

#[test]
fn the_deliver_subject_can_change_without_a_subscriber() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    harness.publish_many("p.a", 2);
    let config = |subject: &str| ConsumerConfig { deliver_subject: Some(subject.into()), ..durable("c") };
    create(&mut harness, "P", config("d")).expect("created");
    assert_eq!(received(&subscribe(&mut harness, "d"), "d").len(), 2);
    let used = "400 10013 consumer name already in use".to_owned();
    assert_eq!(create(&mut harness, "P", config("d2")), Err(used));
    unsubscribe(&mut harness, "d");
    create(&mut harness, "P", config("d2")).expect("moved");
    assert_eq!(received(&subscribe(&mut harness, "d"), "d"), [""; 0]);
    assert_eq!(received(&subscribe(&mut harness, "d2"), "d2"), ["2.1.3 0", "2.2.4 0"]);
    let pull = "500 10012 can not update push consumer to pull based".to_owned();
    assert_eq!(create(&mut harness, "P", durable("c")), Err(pull));
    harness.durable("P", "pull", |_| {});
    let push = ConsumerConfig { deliver_subject: Some("d3".into()), ..durable("pull") };
    let refused = "500 10012 can not update pull consumer to push based".to_owned();
    assert_eq!(create(&mut harness, "P", push), Err(refused));
}

#[test]
fn no_consumer_is_bound_after_a_restart() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    create(&mut harness, "P", ConsumerConfig { deliver_subject: Some("d".into()), ..durable("c") })
        .expect("created");
    subscribe(&mut harness, "d");
    harness.advance(200);
    harness.crash();
    harness.publish("p.a");
    assert_eq!(harness.info("P", "c"), "del 0/0 floor 0/0 ackp 0 redel 0 wait 0 pend 1");
    assert_eq!(harness.broker.machine().deliver_subjects().collect::<Vec<_>>(), [("d", None)]);
    assert_eq!(received(&subscribe(&mut harness, "d"), "d"), ["1.1.1 0"]);
}

#[test]
fn headers_only_consumers_get_no_payload() {
    let mut harness = Harness::new();
    harness.stream("H", |_| {});
    harness.publish_with("h.a", "hello", &[("a", "b")]);
    harness.publish_with("h.a", "", &[]);
    push(&mut harness, "H", |config| (config.name, config.headers_only) = (Some("c".into()), true));
    let all = deliveries(subscribe(&mut harness, "d"), "d");
    let headers: Vec<String> = all
        .iter()
        .map(|delivery| String::from_utf8_lossy(delivery.headers.as_bytes()).into_owned())
        .collect();
    assert_eq!(
        headers,
        ["NATS/1.0\r\na: b\r\nNats-Msg-Size: 5\r\n\r\n", "NATS/1.0\r\nNats-Msg-Size: 0\r\n\r\n"]
    );
    assert!(all.iter().all(|delivery| delivery.payload.is_empty()));
    // `max_bytes` of a pull request does not count the missing payload either.
    harness.durable("H", "p", |config| config.headers_only = true);
    let request = super::PullRequest { max_bytes: 140, ..waiting(2, S) };
    let served = harness.pull("H", "p", request, 2_000);
    assert_eq!(served[0], "1.1.1 1");
    let ack = super::AckSubject { pending: 1, ..all[0].ack.clone() };
    let size = "h.a".len() + ack.to_string().len() + all[0].headers.len();
    assert_eq!(served[1], format!("409 Message Size Exceeds MaxBytes 1/{}", 140 - size));
}

#[test]
fn the_rate_limit_is_respected() {
    let mut harness = Harness::with(Limits { message_bytes_max: 1_000, ..LIMITS });
    harness.stream("R", |_| {});
    for _ in 0..30 {
        harness.publish_with("r.a", &"x".repeat(50), &[]);
    }
    // The bucket has 1,000 bytes and gets 1,000 bytes per second. A message has about 100 bytes.
    push(&mut harness, "R", |config| {
        (config.name, config.rate_limit_bits_per_s) = (Some("c".into()), 8_000);
    });
    let count = |outputs| deliveries(outputs, "d").len();
    let outputs = subscribe(&mut harness, "d");
    assert_eq!(count(outputs), 10);
    assert_eq!(count(harness.advance(0)), 0);
    assert!((10..=12).contains(&count(harness.advance(1_000))));
    assert_eq!(count(harness.advance(5_000)), 30 - 10 - 11);
    assert_eq!(harness.info("R", "c"), "del 30/30 floor 0/0 ackp 30 redel 0 wait 0 pend 0");
}

#[test]
fn invalid_push_consumers_are_refused() {
    let mut harness = Harness::new();
    harness.stream("Z", |_| {});
    for (change, why) in [
        (
            (|c| c.deliver_subject = Some("d.*".into())) as fn(&mut ConsumerConfig),
            "10079 consumer deliver subject has wildcards",
        ),
        (|c| c.deliver_subject = Some("d..x".into()), "10112 invalid push consumer deliver subject"),
        (|c| c.deliver_subject = Some("z.a".into()), "10081 consumer deliver subject forms a cycle"),
        (|c| c.max_waiting = 5, "10080 consumer in push mode can not set max waiting"),
        (
            |c| (c.ack_policy, c.max_ack_pending) = (AckPolicy::None, 5),
            "10082 consumer requires ack policy for max ack pending",
        ),
        (|c| c.idle_heartbeat_ns = 99 * MS, "10083 consumer idle heartbeat needs to be >= 100ms"),
        (|c| c.flow_control = true, "10108 consumer with flow control also needs heartbeats"),
        (
            |c| (c.deliver_subject, c.rate_limit_bits_per_s) = (None, 1),
            "10086 consumer in pull mode can not have rate limit set",
        ),
        (
            |c| (c.deliver_subject, c.idle_heartbeat_ns) = (None, S),
            "10088 consumer idle heartbeat requires a push based consumer",
        ),
        (
            |c| (c.deliver_subject, c.flow_control) = (None, true),
            "10089 consumer flow control requires a push based consumer",
        ),
    ] {
        let mut config = ConsumerConfig { deliver_subject: Some("d".into()), ..ConsumerConfig::default() };
        change(&mut config);
        assert_eq!(create(&mut harness, "Z", config), Err(format!("400 {why}")));
    }
}

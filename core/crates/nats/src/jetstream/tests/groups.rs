//! Priority groups. The expected results were recorded from an original server, with the scripts of the conformance test.

use super::super::api::{ConsumerConfig, PriorityPolicy, PullRequest};
use super::super::{Delivery, Output, Request, Response};
use super::{Harness, MS, S, advisories, deliveries, received, refused, waiting};
use crate::jetstream::groups::PIN_ID;

fn group(policy: PriorityPolicy) -> impl Fn(&mut ConsumerConfig) {
    move |config| (config.priority_policy, config.priority_groups) = (policy, vec!["g".into()])
}

fn member(batch: u64, expires_ns: u64) -> PullRequest {
    PullRequest { group: Some("g".into()), ..waiting(batch, expires_ns) }
}

fn pin(delivery: &Delivery) -> Option<String> {
    delivery.headers.to_headers().get(PIN_ID).map(str::to_owned)
}

fn unpin(harness: &mut Harness, group: &str) -> Result<Vec<Output>, String> {
    let request = Request::ConsumerUnpin { stream: "G".into(), consumer: "c".into(), group: group.into() };
    let reply = harness.inbox();
    let outputs = harness.turn(vec![super::Input::Requested { reply: reply.clone(), request }]);
    let response = super::responses(outputs.clone(), &reply).pop().expect("an answer");
    if let Response::Failed(error) = &response {
        return Err(refused(error));
    }
    assert_eq!(response, Response::ConsumerUnpinned);
    Ok(outputs)
}

#[test]
fn overflow_requests_are_served_when_enough_messages_are_pending() {
    let mut harness = Harness::new();
    harness.stream("G", |_| {});
    harness.durable("G", "c", group(PriorityPolicy::Overflow));
    let overflow_request =
        |min_pending, min_ack_pending| PullRequest { min_pending, min_ack_pending, ..member(2, 300 * MS) };
    harness.publish_many("g.a", 2);
    assert_eq!(harness.pull("G", "c", overflow_request(3, 0), 300), ["408 Request Timeout 2/0"]);
    assert_eq!(harness.pull("G", "c", overflow_request(0, 1), 300), ["408 Request Timeout 2/0"]);
    // A request without conditions is served before one that waits for more pending messages.
    let (waiting_inbox, _) = harness.start_pull("G", "c", overflow_request(3, 2));
    assert_eq!(harness.pull("G", "c", member(2, S), 0), ["1.1.1 1", "1.2.2 0"]);
    harness.publish("g.a");
    assert_eq!(harness.info("G", "c"), "del 3/3 floor 0/0 ackp 3 redel 0 wait 1 pend 0");
    assert_eq!(received(&harness.advance(300), &waiting_inbox), ["408 Request Timeout 1/0"]);
}

#[test]
fn the_lowest_priority_is_served_first() {
    let mut harness = Harness::new();
    harness.stream("G", |_| {});
    harness.durable("G", "c", group(PriorityPolicy::Prioritized));
    let with_priority = |priority, batch| PullRequest { priority, ..member(batch, 5 * S) };
    let (last, _) = harness.start_pull("G", "c", with_priority(2, 1));
    let (first, _) = harness.start_pull("G", "c", with_priority(0, 2));
    let (also_first, _) = harness.start_pull("G", "c", with_priority(0, 1));
    let mut outputs = Vec::new();
    for _ in 0..4 {
        outputs.extend(harness.publish_outputs("g.a"));
    }
    assert_eq!(received(&outputs, &first), ["1.1.1 0", "1.3.3 0"]);
    assert_eq!(received(&outputs, &also_first), ["1.2.2 0"]);
    assert_eq!(received(&outputs, &last), ["1.4.4 0"]);
}

#[test]
fn a_pinned_client_gets_all_messages_until_it_stops_pulling() {
    let mut harness = Harness::new();
    harness.stream("G", |_| {});
    harness.durable("G", "c", |config| {
        group(PriorityPolicy::PinnedClient)(config);
        config.priority_timeout_ns = 600 * MS;
    });
    harness.publish_many("g.a", 4);
    let (inbox, outputs) = harness.start_pull("G", "c", member(1, 5 * S));
    assert_eq!(advisories(&outputs), ["CONSUMER.PINNED.G.c"]);
    let first = deliveries(outputs, &inbox).pop().expect("a message");
    let id = pin(&first).expect("pinned");
    let (other, outputs) = harness.start_pull("G", "c", member(1, 10 * S));
    assert_eq!(received(&outputs, &other), [""; 0]);
    let with_pin = |id: &str| PullRequest { id: Some(id.into()), ..member(1, 5 * S) };
    harness.advance(500);
    let (_, taken) = harness.pull_outputs("G", "c", with_pin(&id), 0);
    assert_eq!(pin(&taken[0]).as_deref(), Some(id.as_str()));
    assert_eq!(harness.pull("G", "c", with_pin("nobody"), 0), ["423 Nats-Pin-Id mismatch"]);
    // The pinned client pulled in time, so the other one still waits.
    assert_eq!(received(&harness.advance(500), &other), [""; 0]);
    let outputs = harness.advance(100);
    assert_eq!(received(&outputs, &other), ["1.3.3 1"]);
    assert_eq!(advisories(&outputs), ["CONSUMER.UNPINNED.G.c", "CONSUMER.PINNED.G.c"]);
    assert_eq!(harness.pull("G", "c", with_pin(&id), 0), ["423 Nats-Pin-Id mismatch"]);
    let state = harness.broker.machine().consumer("G", "c").expect("a consumer").priority_groups;
    assert!(state[0].pinned_client_id.as_deref().is_some_and(|now| now != id), "{state:?}");
}

#[test]
fn an_operator_can_unpin_a_client() {
    let mut harness = Harness::new();
    harness.stream("G", |_| {});
    harness.durable("G", "c", group(PriorityPolicy::PinnedClient));
    harness.publish_many("g.a", 3);
    let (_, taken) = harness.pull_outputs("G", "c", member(1, S), 0);
    let (next, _) = harness.start_pull("G", "c", member(1, 10 * S));
    let outputs = unpin(&mut harness, "g").expect("unpinned");
    assert_eq!(received(&outputs, &next), ["1.2.2 1"]);
    assert_eq!(advisories(&outputs), ["CONSUMER.UNPINNED.G.c", "CONSUMER.PINNED.G.c"]);
    // A client that is not pinned any more gets the error with its next request, or with the next message.
    let id = pin(&taken[0]);
    let old = PullRequest { id, ..member(1, S) };
    assert_eq!(harness.pull("G", "c", old.clone(), 0), ["423 Nats-Pin-Id mismatch"]);
    unpin(&mut harness, "g").expect("unpinned");
    assert_eq!(harness.pull("G", "c", old, 0), ["423 Nats-Wrong-Pin-Id 1/0"]);
    for (group, why) in [
        ("", "400 10025 invalid JSON: consumer group not specified"),
        ("h", "400 10160 Provided priority group does not exist for this consumer"),
    ] {
        assert_eq!(unpin(&mut harness, group), Err(why.to_owned()));
    }
}

#[test]
fn invalid_priority_group_requests_are_refused() {
    use PriorityPolicy::{None as Nobody, Overflow, PinnedClient, Prioritized};
    let mut harness = Harness::new();
    harness.stream("G", |_| {});
    let in_group = |name: &str| PullRequest { group: Some(name.into()), ..waiting(1, MS) };
    let cases = [
        (Overflow, waiting(1, MS), "Priority Group missing"),
        (Overflow, in_group("x"), "Invalid Priority Group"),
        (Overflow, in_group(""), "Priority Group missing"),
        (Prioritized, PullRequest { min_pending: 1, ..in_group("g") }, "Not a Overflow Priority consumer"),
        (Nobody, PullRequest { min_ack_pending: 1, ..in_group("g") }, "Not a Overflow Priority consumer"),
        (
            Overflow,
            PullRequest { id: Some("x".into()), ..in_group("g") },
            "Not a Pinned Client Priority consumer",
        ),
        (PinnedClient, PullRequest { priority: 10, ..in_group("g") }, "Priority must be between 0 and 9"),
        (Nobody, PullRequest { priority: -1, ..in_group("g") }, "Priority must be between 0 and 9"),
    ];
    for (index, (policy, request, why)) in cases.into_iter().enumerate() {
        let name = format!("c{index}");
        harness.durable("G", &name, |config| {
            if policy != Nobody {
                group(policy)(config);
            }
        });
        assert_eq!(harness.pull("G", &name, request, 0), [format!("400 Bad Request - {why}")]);
    }
}

//! Pull requests and how they end. The expected results were recorded from `nats-server`.

use super::super::api::PullRequest;
use super::super::{ConsumerAction, Input, Request, Response};
use super::{Harness, LIMITS, MS, S, deliveries, durable, no_wait, received, waiting};
use crate::jetstream::Limits;

fn with_heartbeat(expires_ns: u64, idle_heartbeat_ns: u64) -> PullRequest {
    PullRequest { idle_heartbeat_ns, ..waiting(3, expires_ns) }
}

#[test]
fn pull_requests_for_an_empty_stream() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    harness.durable("P", "c", |_| {});
    assert_eq!(harness.fetch("P", "c", 1), ["404 No Messages"]);
    let one_shot = PullRequest { no_wait: true, ..waiting(1, 300 * MS) };
    assert_eq!(harness.pull("P", "c", one_shot.clone(), 299), [""; 0]);
    assert_eq!(harness.pull("P", "c", one_shot, 500), ["408 Request Timeout 1/0"]);
    assert_eq!(harness.pull("P", "c", waiting(3, 300 * MS), 800), ["408 Request Timeout 3/0"]);
    let heartbeat = "100 Idle Heartbeat 0/0";
    assert_eq!(
        harness.pull("P", "c", with_heartbeat(700 * MS, 200 * MS), 1200),
        [heartbeat, heartbeat, heartbeat, "408 Request Timeout 3/0"]
    );
    let too_large = ["400 Bad Request - heartbeat value too large"];
    assert_eq!(harness.pull("P", "c", with_heartbeat(300 * MS, 200 * MS), 500), too_large);
    assert_eq!(harness.pull("P", "c", with_heartbeat(0, 200 * MS), 500), too_large);
    assert_eq!(
        harness.pull("P", "c", with_heartbeat(400 * MS, 200 * MS), 500),
        [heartbeat, "408 Request Timeout 3/0"]
    );
    assert_eq!(harness.pull("P", "nope", waiting(1, 300 * MS), 500), ["503"]);
    assert_eq!(harness.pull("Q", "c", waiting(1, 300 * MS), 500), ["503"]);
}

#[test]
fn a_no_wait_request_ends_after_the_last_message() {
    let mut harness = Harness::new();
    harness.stream("P", |_| {});
    harness.durable("P", "c", |_| {});
    harness.publish_many("p.a", 5);
    assert_eq!(
        harness.fetch("P", "c", 10),
        ["1.1.1 4", "1.2.2 3", "1.3.3 2", "1.4.4 1", "1.5.5 0", "404 No Messages"]
    );
    assert_eq!(harness.info("P", "c"), "del 5/5 floor 0/0 ackp 5 redel 0 wait 0 pend 0");
    // A `no_wait` request that can expire also ends when there are no more messages, if it has received one.
    harness.durable("P", "d", |_| {});
    let one_shot = PullRequest { no_wait: true, ..waiting(7, S) };
    assert_eq!(
        harness.pull("P", "d", one_shot.clone(), 0).last().map(String::as_str),
        Some("404 No Messages")
    );
    let (inbox, _) = harness.start_pull("P", "d", one_shot);
    harness.publish("p.a");
    let outputs = harness.advance(0);
    assert_eq!(received(&outputs, &inbox), [""; 0]);
    assert_eq!(harness.info("P", "d"), "del 6/6 floor 0/0 ackp 6 redel 0 wait 0 pend 0");
}

#[test]
fn max_bytes_limits_a_pull_request() {
    let mut harness = Harness::new();
    harness.stream("P2", |_| {});
    harness.durable("P2", "c", |_| {});
    for _ in 0..5 {
        harness.publish_with("p2.a", &"0123456789".repeat(10), &[]);
    }
    let bytes = |batch, max_bytes| PullRequest { max_bytes, ..waiting(batch, 300 * MS) };
    assert_eq!(harness.pull("P2", "c", bytes(10, 50), 600), ["409 Message Size Exceeds MaxBytes 10/50"]);
    assert_eq!(
        harness.pull("P2", "c", bytes(10, 400), 600),
        ["1.1.1 4", "1.2.2 3", "409 Message Size Exceeds MaxBytes 8/112"]
    );
    assert_eq!(harness.pull("P2", "c", bytes(1, 4000), 600), ["1.3.3 2", "409 Batch Completed 0/3856"]);
}

#[test]
fn the_limits_of_a_consumer_apply_to_pull_requests() {
    let mut harness = Harness::new();
    harness.stream("P2", |_| {});
    harness.durable("P2", "lim", |config| {
        config.max_batch = 2;
        config.max_expires_ns = S;
        config.max_bytes = 100;
    });
    assert_eq!(harness.pull("P2", "lim", waiting(3, 300 * MS), 0), ["409 Exceeded MaxRequestBatch of 2"]);
    assert_eq!(harness.pull("P2", "lim", waiting(1, 3 * S), 0), ["409 Exceeded MaxRequestExpires of 1s"]);
    let bytes = PullRequest { max_bytes: 1000, ..waiting(1, 300 * MS) };
    assert_eq!(harness.pull("P2", "lim", bytes, 0), ["409 Exceeded MaxRequestMaxBytes of 100"]);
}

#[test]
fn the_batch_limit_of_the_server_applies_to_consumers() {
    let mut harness = Harness::with(Limits { request_batch_max: Some(100), ..LIMITS });
    harness.stream("PB", |_| {});
    let batch = |harness: &Harness, name: &str| {
        harness.broker.machine().consumer("PB", name).map(|info| info.config.max_batch)
    };
    for (name, configured, expected) in [("a", 0, 100), ("b", 50, 50), ("c", 100, 100), ("d", -1, 100)] {
        harness.durable("PB", name, |config| config.max_batch = configured);
        assert_eq!(batch(&harness, name), Some(expected), "{configured}");
    }
    let over = Some("400 10125 consumer max request batch exceeds server limit of 100".to_owned());
    let create = ConsumerAction::CreateOrUpdate;
    assert_eq!(harness.consumer("PB", "e", create, |config| config.max_batch = 101), over);
    assert_eq!(harness.consumer("PB", "a", create, |config| config.max_batch = 101), over);
    // The limit does not apply to push consumers.
    harness.durable("PB", "p", |config| {
        (config.max_batch, config.deliver_subject) = (101, Some("push".into()));
    });
    assert_eq!(batch(&harness, "p"), Some(101));
    let pedantic = Request::ConsumerCreate {
        stream: "PB".into(),
        config: Box::new(durable("f")),
        action: ConsumerAction::Create,
        pedantic: true,
    };
    let why = "400 10157 pedantic mode: max_request_batch must be set if it's JetStream limits are set";
    assert_eq!(harness.error(pedantic).as_deref(), Some(why));
    assert_eq!(harness.pull("PB", "a", waiting(101, 300 * MS), 0), ["409 Exceeded MaxRequestBatch of 100"]);
}

#[test]
fn the_number_of_waiting_pull_requests_is_limited() {
    let mut harness = Harness::new();
    harness.stream("PW", |_| {});
    harness.durable("PW", "w", |config| config.max_waiting = 1);
    harness.start_pull("PW", "w", waiting(1, 2 * S));
    assert_eq!(harness.pull("PW", "w", waiting(1, 2 * S), 0), ["409 Exceeded MaxWaiting"]);
    assert_eq!(harness.pull("PW", "w", with_heartbeat(2 * S, 500 * MS), 0), [""; 0]);
    assert_eq!(harness.info("PW", "w"), "del 0/0 floor 0/0 ackp 0 redel 0 wait 1 pend 0");
    // An expired request no longer counts.
    harness.now.mono = harness.now.mono.plus_ms(2000);
    let (inbox, outputs) = harness.start_pull("PW", "w", waiting(1, 2 * S));
    assert_eq!(received(&outputs, &inbox), [""; 0]);
    assert_eq!(harness.info("PW", "w"), "del 0/0 floor 0/0 ackp 0 redel 0 wait 1 pend 0");
}

#[test]
fn waiting_pull_requests_end_when_the_consumer_is_deleted() {
    let mut harness = Harness::new();
    for delete_stream in [false, true] {
        harness.stream("PS", |_| {});
        harness.durable("PS", "w", |_| {});
        let (inbox, _) = harness.start_pull("PS", "w", waiting(1, 2 * S));
        let (stream, consumer, reply) = ("PS".to_owned(), "w".to_owned(), "x".to_owned());
        let request = if delete_stream {
            Request::StreamDelete { stream }
        } else {
            Request::ConsumerDelete { stream, consumer }
        };
        let outputs = harness.turn(vec![Input::Requested { reply, request }]);
        assert_eq!(received(&outputs, &inbox), ["409 Consumer Deleted"]);
        assert_eq!(harness.info("PS", "w"), "gone");
    }
    let missing = Request::ConsumerDelete { stream: "PS".into(), consumer: "zz".into() };
    assert_eq!(harness.error(missing).as_deref(), Some("404 10059 stream not found"));
}

#[test]
fn pull_requests_are_served_in_round_robin() {
    let mut harness = Harness::new();
    harness.stream("TP", |_| {});
    harness.durable("TP", "c", |_| {});
    let (a, _) = harness.start_pull("TP", "c", waiting(3, S));
    let (b, _) = harness.start_pull("TP", "c", waiting(3, S));
    let mut outputs = Vec::new();
    for _ in 0..6 {
        let publish = crate::jetstream::Publish {
            subject: "tp.a".into(),
            reply: None,
            headers: cloudlysis_machine::wire::header_block::HeaderBlock::NONE,
            payload: "x".into(),
        };
        outputs.extend(harness.turn(vec![Input::Published(publish)]));
    }
    assert_eq!(received(&outputs, &a), ["1.1.1 0", "1.3.3 0", "1.5.5 0"]);
    assert_eq!(received(&outputs, &b), ["1.2.2 0", "1.4.4 0", "1.6.6 0"]);
}

#[test]
fn a_request_ends_if_the_next_message_is_too_large() {
    let mut harness = Harness::new();
    harness.stream("M", |_| {});
    harness.durable("M", "c", |_| {});
    let (a, _) = harness.start_pull("M", "c", PullRequest { max_bytes: 50, ..waiting(5, S) });
    let (b, _) = harness.start_pull("M", "c", waiting(2, S));
    let publish = |_| {
        let (subject, payload) = ("m.a".to_owned(), "x".into());
        let headers = cloudlysis_machine::wire::header_block::HeaderBlock::NONE;
        Input::Published(crate::jetstream::Publish { subject, reply: None, headers, payload })
    };
    let outputs = harness.turn((0..3).map(publish).collect());
    assert_eq!(received(&outputs, &a), ["1.1.1 0", "409 Message Size Exceeds MaxBytes 4/7"]);
    assert_eq!(received(&outputs, &b), ["1.2.2 0", "1.3.3 0"]);
}

#[test]
fn a_no_wait_request_waits_if_too_many_deliveries_are_pending() {
    let mut harness = Harness::new();
    harness.stream("M", |_| {});
    harness.durable("M", "c", |config| config.max_ack_pending = 2);
    harness.publish_many("m.a", 5);
    assert_eq!(
        harness.pull("M", "c", waiting(5, 500 * MS), 800),
        ["1.1.1 4", "1.2.2 3", "408 Request Timeout 3/0"]
    );
    assert_eq!(harness.info("M", "c"), "del 2/2 floor 0/0 ackp 2 redel 0 wait 0 pend 3");
    assert_eq!(harness.fetch("M", "c", 5), [""; 0]);
    let one_shot = PullRequest { no_wait: true, ..waiting(5, 400 * MS) };
    assert_eq!(harness.pull("M", "c", one_shot, 800), ["408 Requests Pending"]);
}

#[test]
fn a_waiting_no_wait_request_continues_after_an_ack() {
    let mut harness = Harness::new();
    harness.stream("Z", |_| {});
    harness.durable("Z", "c", |config| (config.max_ack_pending, config.ack_wait_ns) = (1, 60 * S));
    harness.publish_many("z.a", 2);
    let first = harness.take("Z", "c", 1);
    let (inbox, outputs) = harness.start_pull("Z", "c", no_wait(1));
    assert_eq!(received(&outputs, &inbox), [""; 0]);
    harness.delete_message("Z", 2);
    let acked =
        Input::Acked { delivery: first[0].ack.clone(), kind: crate::jetstream::AckKind::Ack, reply: None };
    let outputs = harness.turn(vec![acked]);
    assert_eq!(received(&outputs, &inbox), ["404 No Messages"]);
}

#[test]
fn a_pull_request_continues_when_its_inbox_has_a_subscriber_again() {
    let mut harness = Harness::new();
    harness.stream("RE", |_| {});
    harness.durable("RE", "c", |_| {});
    let (inbox, _) = harness.start_pull("RE", "c", with_heartbeat(5 * S, S));
    harness.turn(vec![Input::InboxInterestLost { inbox: inbox.clone() }]);
    harness.turn(vec![Input::InboxInterestGained { inbox: inbox.clone() }]);
    harness.publish_many("re.a", 1);
    assert_eq!(harness.info("RE", "c"), "del 1/1 floor 0/0 ackp 1 redel 0 wait 1 pend 0");
}

#[test]
fn a_pull_request_without_a_subscriber_gets_no_message() {
    let mut harness = Harness::new();
    harness.stream("UN", |_| {});
    harness.durable("UN", "c", |_| {});
    let (inbox, _) = harness.start_pull("UN", "c", with_heartbeat(5 * S, S));
    harness.turn(vec![Input::InboxInterestLost { inbox }]);
    harness.publish_many("un.a", 2);
    assert_eq!(harness.info("UN", "c"), "del 0/0 floor 0/0 ackp 0 redel 0 wait 0 pend 2");
    assert_eq!(harness.fetch("UN", "c", 5), ["1.1.1 1", "1.2.2 0", "404 No Messages"]);
}

#[test]
fn a_step_delivers_a_limited_number_of_messages_to_all_consumers() {
    let mut harness = Harness::with(Limits { deliveries_per_step_max: 2, ..LIMITS });
    harness.stream("B", |_| {});
    for consumer in ["a", "b"] {
        harness.durable("B", consumer, |_| {});
    }
    harness.publish_many("b.a", 6);
    let mut pull = |consumer: &str| {
        let inbox = harness.inbox();
        let (stream, consumer, request) = ("B".to_owned(), consumer.to_owned(), waiting(6, S));
        (inbox.clone(), Input::Pulled { stream, consumer, inbox, request, has_interest: true })
    };
    let ((a, pulled_a), (b, pulled_b)) = (pull("a"), pull("b"));
    let outputs = harness.turn(vec![pulled_a, pulled_b]);
    let served = |inbox: &str, outputs: &[_]| deliveries(outputs.to_vec(), inbox).len();
    // The consumers are served three times in this turn, twice for the inputs and once for the deadline: six of twelve
    // messages.
    assert_eq!((served(&a, &outputs), served(&b, &outputs)), (4, 2));
    let outputs = harness.advance(0);
    assert_eq!((served(&a, &outputs), served(&b, &outputs)), (2, 4));
    assert!(
        matches!(harness.request(Request::StreamList { subject: None, offset: 0 }), Response::Streams(list) if list.items.len() == 1)
    );
}

#[test]
fn a_heartbeat_contains_the_last_delivery() {
    let mut harness = Harness::new();
    harness.stream("H", |_| {});
    harness.durable("H", "c", |_| {});
    harness.publish("h.a");
    assert_eq!(
        harness.pull("H", "c", with_heartbeat(700 * MS, 300 * MS), 650),
        ["1.1.1 0", "100 Idle Heartbeat 1/1", "100 Idle Heartbeat 1/1"]
    );
}

#[test]
fn an_orderly_stop_ends_pull_requests_and_writes_consumer_states() {
    let mut harness = Harness::new();
    harness.stream("SD", |_| {});
    harness.durable("SD", "c", |_| {});
    harness.publish("sd.a");
    let (inbox, _) = harness.start_pull("SD", "c", PullRequest { max_bytes: 1000, ..waiting(3, S) });
    let outputs = harness.turn(vec![Input::Stopping]);
    let status = received(&outputs, &inbox);
    assert_eq!(status.len(), 1);
    assert!(status[0].starts_with("409 Server Shutdown 2/"), "{status:?}");
    harness.crash();
    harness.advance(0);
    assert_eq!(harness.info("SD", "c"), "del 1/1 floor 0/0 ackp 1 redel 0 wait 0 pend 0");
}

//! Acks and redelivery. The expected results were recorded from `nats-server`.

use super::super::api::{AckPolicy, PullRequest};
use super::super::{AckSubject, ConsumerAction, Input};
use super::{Harness, MS, S, advisories, no_wait, received, waiting};

fn none() -> Option<String> {
    None
}

fn confirmed() -> Option<String> {
    Some(String::new())
}

#[test]
fn redeliveries_come_first_and_end_after_max_deliver() {
    let mut harness = Harness::new();
    harness.stream("R", |_| {});
    harness.durable("R", "c", |config| (config.ack_wait_ns, config.max_deliver) = (500 * MS, 3));
    harness.publish_many("r.a", 3);
    assert_eq!(harness.pull("R", "c", waiting(3, 300 * MS), 400), ["1.1.1 2", "1.2.2 1", "1.3.3 0"]);
    harness.publish_many("r.a", 2);
    harness.advance(400);
    assert_eq!(
        harness.pull("R", "c", super::no_wait(10), 400),
        ["2.1.4 2", "2.2.5 2", "2.3.6 2", "1.4.7 1", "1.5.8 0", "404 No Messages"]
    );
    assert_eq!(harness.info("R", "c"), "del 8/5 floor 0/0 ackp 5 redel 3 wait 0 pend 0");
    harness.advance(700);
    assert_eq!(
        harness.pull("R", "c", super::no_wait(10), 400),
        ["3.1.9 0", "3.2.10 0", "3.3.11 0", "2.4.12 0", "2.5.13 0", "404 No Messages"]
    );
    harness.advance(1500);
    assert_eq!(harness.fetch("R", "c", 10), ["3.4.14 0", "3.5.15 0", "404 No Messages"]);
    assert_eq!(harness.info("R", "c"), "del 15/5 floor 0/0 ackp 2 redel 5 wait 0 pend 0");
    assert_eq!(harness.state("R").messages, 5);
}

#[test]
fn every_kind_of_ack_has_its_output() {
    let mut harness = Harness::new();
    harness.stream("A", |_| {});
    harness.durable("A", "c", |config| config.ack_wait_ns = 5 * S);
    harness.publish_many("a.a", 6);
    let taken = harness.take("A", "c", 6);
    assert_eq!(harness.respond(&taken[0].ack, ""), confirmed());
    assert_eq!(harness.respond(&taken[0].ack, ""), confirmed(), "answered is not the same as was pending");
    for (delivery, payload) in taken[1..4].iter().zip(["-NAK", "+WPI", "+TERM bad thing"]) {
        assert_eq!(harness.respond(&delivery.ack, payload), confirmed());
    }
    assert_eq!(harness.fetch("A", "c", 6), ["2.2.7 0", "404 No Messages"]);
    assert_eq!(harness.info("A", "c"), "del 7/6 floor 1/1 ackp 4 redel 1 wait 0 pend 0");
    for (payload, delay, redelivery) in
        [("-NAK {\"delay\": 700000000}", 700, "2.5.8 0"), ("-NAK 300ms", 300, "3.5.9 0")]
    {
        harness.respond(&taken[4].ack, payload);
        let (inbox, outputs) = harness.start_pull("A", "c", waiting(1, 2 * S));
        assert_eq!(received(&outputs, &inbox), [""; 0]);
        assert_eq!(received(&harness.advance(delay - 1), &inbox), [""; 0]);
        assert_eq!(received(&harness.advance(1), &inbox), [redelivery]);
    }
    let beyond = AckSubject { stream_seq: 999, consumer_seq: 999, ..taken[0].ack.clone() };
    for (payload, response) in [
        ("", none()),
        ("+TERM", none()),
        ("-NAK", confirmed()),
        ("+WPI", confirmed()),
        ("bogus", confirmed()),
    ] {
        assert_eq!(harness.respond(&beyond, payload), response, "{payload:?} beyond the stream");
    }
    harness.publish("a.b");
    let undelivered = AckSubject { stream_seq: 7, consumer_seq: 99, ..taken[0].ack.clone() };
    assert_eq!(harness.respond(&undelivered, ""), none());
    assert_eq!(harness.info("A", "c"), "del 9/6 floor 1/1 ackp 4 redel 2 wait 0 pend 1");
    let unknown = AckSubject { consumer: "zz".into(), ..taken[0].ack.clone() };
    assert_eq!(harness.respond(&unknown, ""), Some(format!("503 {unknown}")));
}

#[test]
fn a_late_ack_of_the_first_delivery_settles_the_second() {
    let mut harness = Harness::new();
    harness.stream("AS", |_| {});
    harness.durable("AS", "c", |config| config.ack_wait_ns = 300 * MS);
    harness.publish("as.a");
    let first = harness.take("AS", "c", 1);
    harness.advance(500);
    let second = harness.take("AS", "c", 1);
    assert_eq!((second[0].ack.deliveries, second[0].ack.consumer_seq), (2, 2));
    harness.ack(&first[0]);
    assert_eq!(harness.info("AS", "c"), "del 2/1 floor 2/1 ackp 0 redel 0 wait 0 pend 0");
}

#[test]
fn without_acks_a_delivery_settles_the_message() {
    let mut harness = Harness::new();
    harness.stream("AN", |_| {});
    harness.durable("AN", "c", |config| config.ack_policy = AckPolicy::None);
    harness.publish_many("an.a", 2);
    let taken = harness.take("AN", "c", 2);
    assert_eq!(harness.info("AN", "c"), "del 2/2 floor 2/2 ackp 0 redel 0 wait 0 pend 0");
    assert_eq!(harness.respond(&taken[0].ack, ""), Some(format!("503 {}", taken[0].ack)));
    harness.advance(60_000);
    assert_eq!(harness.fetch("AN", "c", 2), ["404 No Messages"]);
}

#[test]
fn backoff_applies_to_expired_ack_waits_but_not_to_naks() {
    let mut harness = Harness::new();
    harness.stream("B", |_| {});
    harness
        .durable("B", "c", |config| (config.backoff_ns, config.max_deliver) = (vec![300 * MS, 900 * MS], 4));
    harness.publish("b.a");
    let (inbox, outputs) = harness.start_pull("B", "c", waiting(10, 6 * S));
    assert_eq!(received(&outputs, &inbox), ["1.1.1 0"]);
    for (delay, redelivery) in [(300, "2.1.2 0"), (900, "3.1.3 0"), (900, "4.1.4 0")] {
        assert_eq!(received(&harness.advance(delay - 1), &inbox), [""; 0]);
        assert_eq!(received(&harness.advance(1), &inbox), [redelivery]);
    }
    assert_eq!(received(&harness.advance(1000), &inbox), [""; 0]);
    harness.stream("BN", |_| {});
    harness.durable("BN", "c", |config| (config.backoff_ns, config.max_deliver) = (vec![2 * S, 2 * S], 5));
    harness.publish("bn.a");
    let taken = harness.take("BN", "c", 1);
    harness.respond(&taken[0].ack, "-NAK");
    assert_eq!(harness.fetch("BN", "c", 1), ["2.1.2 0"]);
}

#[test]
fn a_redelivered_message_is_given_up_by_the_next_pull() {
    let mut harness = Harness::new();
    harness.stream("N", |_| {});
    harness.publish_many("n.a", 2);
    harness.durable("N", "two", |config| (config.max_deliver, config.ack_wait_ns) = (2, S));
    harness.fetch("N", "two", 2);
    harness.advance(1000);
    assert_eq!(harness.fetch("N", "two", 2), ["2.1.3 0", "2.2.4 0"]);
    assert_eq!(advisories(&harness.advance(5000)), [""; 0]);
    assert_eq!(harness.info("N", "two"), "del 4/2 floor 0/0 ackp 2 redel 2 wait 0 pend 0");
    let (_, outputs) = harness.start_pull("N", "two", no_wait(1));
    assert_eq!(advisories(&outputs), ["CONSUMER.MAX_DELIVERIES.N.two", "CONSUMER.MAX_DELIVERIES.N.two"]);
    assert_eq!(harness.info("N", "two"), "del 4/2 floor 0/0 ackp 0 redel 2 wait 0 pend 0");
    // A message with only one allowed delivery is given up at once.
    harness.durable("N", "one", |config| (config.max_deliver, config.ack_wait_ns) = (1, S));
    harness.fetch("N", "one", 2);
    assert_eq!(advisories(&harness.advance(1000)).len(), 2);
    assert_eq!(harness.info("N", "one"), "del 2/2 floor 0/0 ackp 0 redel 0 wait 0 pend 0");
    // If `max_deliver` is lowered, messages above the new limit are given up without an advisory.
    harness.durable("N", "less", |config| config.ack_wait_ns = S);
    for _ in 0..4 {
        harness.fetch("N", "less", 1);
        harness.advance(1000);
    }
    harness.consumer("N", "less", ConsumerAction::Update, |c| (c.max_deliver, c.ack_wait_ns) = (2, S));
    let (inbox, outputs) = harness.start_pull("N", "less", no_wait(1));
    assert_eq!(advisories(&outputs), [""; 0]);
    assert_eq!(received(&outputs, &inbox), ["1.2.5 0"]);
}

#[test]
fn the_ack_floor_stops_at_exhausted_messages_until_nothing_is_pending() {
    let mut harness = Harness::new();
    harness.stream("PF", |_| {});
    harness.durable("PF", "c", |config| (config.max_deliver, config.ack_wait_ns) = (1, 300 * MS));
    harness.publish_many("pf.a", 3);
    let taken = harness.take("PF", "c", 3);
    harness.ack(&taken[1]);
    assert_eq!(harness.info("PF", "c"), "del 3/3 floor 0/0 ackp 2 redel 0 wait 0 pend 0");
    harness.advance(600);
    assert_eq!(harness.info("PF", "c"), "del 3/3 floor 0/0 ackp 0 redel 0 wait 0 pend 0");
    harness.publish("pf.a");
    let fourth = harness.take("PF", "c", 1);
    harness.ack(&fourth[0]);
    assert_eq!(harness.info("PF", "c"), "del 4/4 floor 4/4 ackp 0 redel 0 wait 0 pend 0");
    assert_eq!(harness.respond(&taken[0].ack, ""), confirmed());
    assert_eq!(harness.info("PF", "c"), "del 4/4 floor 4/4 ackp 0 redel 0 wait 0 pend 0");
}

#[test]
fn a_nak_of_the_last_delivery_takes_effect_with_the_next_pull() {
    let mut harness = Harness::new();
    harness.stream("N", |_| {});
    harness.durable("N", "c", |config| (config.max_deliver, config.ack_wait_ns) = (2, 60 * S));
    harness.publish_many("n.a", 2);
    let taken = harness.take("N", "c", 2);
    harness.respond(&taken[0].ack, "-NAK");
    let redelivered = harness.take("N", "c", 1);
    assert_eq!(
        redelivered[0].ack.to_string().split('.').skip(4).take(3).collect::<Vec<_>>(),
        ["2", "1", "3"]
    );
    harness.respond(&redelivered[0].ack, "-NAK");
    assert_eq!(harness.info("N", "c"), "del 3/2 floor 0/0 ackp 2 redel 1 wait 0 pend 0");
    assert_eq!(harness.fetch("N", "c", 1), ["404 No Messages"]);
    assert_eq!(harness.info("N", "c"), "del 3/2 floor 0/0 ackp 1 redel 1 wait 0 pend 0");
    assert_eq!(harness.respond(&taken[0].ack, ""), confirmed());
    assert_eq!(harness.info("N", "c"), "del 3/2 floor 0/0 ackp 1 redel 0 wait 0 pend 0");
    harness.ack(&taken[1]);
    assert_eq!(harness.info("N", "c"), "del 3/2 floor 3/2 ackp 0 redel 0 wait 0 pend 0");
}

#[test]
fn an_ack_of_a_message_that_is_not_pending_does_not_move_the_ack_floor() {
    let mut harness = Harness::new();
    harness.stream("X", |_| {});
    harness.durable("X", "c", |config| (config.max_deliver, config.ack_wait_ns) = (1, 200 * MS));
    harness.publish_many("x.a", 3);
    let taken = harness.take("X", "c", 3);
    harness.advance(500);
    assert_eq!(harness.respond(&taken[0].ack, ""), confirmed());
    assert_eq!(harness.info("X", "c"), "del 3/3 floor 0/0 ackp 0 redel 0 wait 0 pend 0");
    harness.durable("X", "e", |config| (config.max_deliver, config.ack_wait_ns) = (1, 300 * MS));
    let first = harness.take("X", "e", 1);
    harness.advance(500);
    let others = harness.take("X", "e", 2);
    for settled in [&first[0], &others[0]] {
        harness.ack(settled);
        assert!(harness.info("X", "e").starts_with("del 3/3 floor 0/0"), "the gap holds the floor");
    }
    harness.durable("X", "f", |_| {});
    let taken = harness.take("X", "f", 1);
    harness.ack(&taken[0]);
    let undelivered = AckSubject { stream_seq: 3, consumer_seq: 3, ..taken[0].ack.clone() };
    assert_eq!(harness.respond(&undelivered, ""), none());
    assert_eq!(harness.info("X", "f"), "del 1/1 floor 1/1 ackp 0 redel 0 wait 0 pend 2");
    assert_eq!(harness.fetch("X", "f", 3), ["1.2.2 1", "1.3.3 0", "404 No Messages"]);
}

#[test]
fn a_delayed_nak_removes_a_message_from_the_redelivery_queue() {
    let mut harness = Harness::new();
    harness.stream("N", |_| {});
    harness.durable("N", "d", |config| config.ack_wait_ns = 60 * S);
    harness.publish_many("n.a", 2);
    let taken = harness.take("N", "d", 1);
    harness.respond(&taken[0].ack, "-NAK {\"delay\":200000000}");
    assert_eq!(harness.info("N", "d"), "del 1/1 floor 0/0 ackp 1 redel 0 wait 0 pend 1");
    harness.advance(500);
    harness.respond(&taken[0].ack, "-NAK 50ms");
    assert_eq!(harness.fetch("N", "d", 1), ["1.2.2 0"]);
    harness.advance(50);
    assert_eq!(harness.fetch("N", "d", 1), ["2.1.3 0"]);
}

#[test]
fn a_second_nak_does_not_change_the_order() {
    let mut harness = Harness::new();
    harness.stream("NN", |_| {});
    harness.durable("NN", "c", |_| {});
    harness.publish_many("nn.a", 2);
    let taken = harness.take("NN", "c", 2);
    for index in [1, 0, 1] {
        harness.respond(&taken[index].ack, "-NAK");
    }
    assert_eq!(harness.fetch("NN", "c", 2), ["2.2.3 0", "2.1.4 0"]);
}

#[test]
fn in_progress_restarts_the_ack_wait_but_does_not_stop_a_redelivery() {
    let mut harness = Harness::new();
    for stream in ["WP", "WK"] {
        harness.stream(stream, |_| {});
        harness.durable(stream, "c", |config| config.ack_wait_ns = 400 * MS);
    }
    harness.publish("wp.a");
    let taken = harness.take("WP", "c", 1);
    harness.advance(700);
    assert_eq!(harness.respond(&taken[0].ack, "+WPI"), confirmed());
    assert_eq!(harness.fetch("WP", "c", 1), ["2.1.2 0"]);
    harness.publish("wk.a");
    let taken = harness.take("WK", "c", 1);
    for _ in 0..4 {
        harness.advance(250);
        harness.respond(&taken[0].ack, "+WPI");
    }
    assert_eq!(harness.fetch("WK", "c", 1), ["404 No Messages"]);
    assert_eq!(harness.info("WK", "c"), "del 1/1 floor 0/0 ackp 1 redel 0 wait 0 pend 0");
}

#[test]
fn with_one_pending_ack_the_order_is_strict() {
    let mut harness = Harness::new();
    harness.stream("HL", |_| {});
    harness.durable("HL", "c", |config| config.max_ack_pending = 1);
    harness.publish_many("hl.a", 3);
    let taken = harness.take("HL", "c", 1);
    harness.respond(&taken[0].ack, "-NAK {\"delay\": 800000000}");
    assert_eq!(harness.pull("HL", "c", waiting(1, 3 * S), 799), [""; 0]);
    harness.advance(1);
    assert_eq!(harness.info("HL", "c"), "del 2/1 floor 0/0 ackp 1 redel 1 wait 0 pend 2");
}

#[test]
fn later_messages_overtake_a_delayed_one() {
    let mut harness = Harness::new();
    harness.stream("OV", |_| {});
    harness.durable("OV", "c", |_| {});
    harness.publish_many("ov.k", 3);
    let taken = harness.take("OV", "c", 1);
    harness.respond(&taken[0].ack, "-NAK {\"delay\": 300000000}");
    assert_eq!(harness.pull("OV", "c", waiting(2, S), 0), ["1.2.2 1", "1.3.3 0"]);
    harness.advance(400);
    assert_eq!(harness.pull("OV", "c", waiting(1, S), 0), ["2.1.4 0"]);
}

#[test]
fn the_ack_wait_starts_with_the_delivery() {
    let mut harness = Harness::new();
    harness.stream("BF", |_| {});
    harness.durable("BF", "c", |config| config.ack_wait_ns = 500 * MS);
    harness.publish_many("bf.a", 5);
    let taken = harness.take("BF", "c", 5);
    harness.advance(300);
    harness.ack(&taken[0]);
    harness.advance(400);
    assert_eq!(harness.fetch("BF", "c", 5), ["2.2.6 0", "2.3.7 0", "2.4.8 0", "2.5.9 0", "404 No Messages"]);
    harness.ack(&taken[1]);
    assert_eq!(harness.info("BF", "c"), "del 9/5 floor 2/2 ackp 3 redel 3 wait 0 pend 0");
}

#[test]
fn messages_of_a_lost_connection_are_redelivered_after_the_ack_wait() {
    let mut harness = Harness::new();
    harness.stream("CD", |_| {});
    harness.durable("CD", "c", |config| config.ack_wait_ns = 600 * MS);
    harness.publish_many("cd.a", 3);
    harness.pull("CD", "c", waiting(3, 5 * S), 0);
    assert_eq!(harness.fetch("CD", "c", 3), ["404 No Messages"]);
    harness.advance(600);
    assert_eq!(harness.fetch("CD", "c", 3), ["2.1.4 0", "2.2.5 0", "2.3.6 0"]);
}

#[test]
fn a_changed_ack_wait_applies_to_pending_deliveries() {
    let mut harness = Harness::new();
    harness.stream("W", |_| {});
    harness.durable("W", "c", |config| config.ack_wait_ns = 10 * S);
    harness.publish("w.a");
    harness.take("W", "c", 1);
    let update = crate::jetstream::ConsumerAction::Update;
    assert_eq!(harness.consumer("W", "c", update, |config| config.ack_wait_ns = S), None);
    let (inbox, _) = harness.start_pull("W", "c", waiting(1, 9 * S));
    assert_eq!(received(&harness.advance(999), &inbox), [""; 0]);
    assert_eq!(received(&harness.advance(1), &inbox), ["2.1.2 0"]);
}

#[test]
fn an_ack_allows_the_next_delivery_when_too_many_are_pending() {
    let mut harness = Harness::new();
    harness.stream("NW", |_| {});
    harness.durable("NW", "d", |config| config.max_ack_pending = 2);
    harness.publish_many("nw.a", 3);
    let (inbox, outputs) =
        harness.start_pull("NW", "d", PullRequest { batch: 5, no_wait: true, ..PullRequest::default() });
    assert_eq!(received(&outputs, &inbox), ["1.1.1 2", "1.2.2 1"]);
    let first = super::deliveries(outputs, &inbox).swap_remove(0);
    let acked = Input::Acked { delivery: first.ack, kind: crate::jetstream::AckKind::Ack, reply: None };
    let outputs = harness.turn(vec![acked]);
    assert_eq!(received(&outputs, &inbox), ["1.3.3 0"]);
    assert_eq!(harness.info("NW", "d"), "del 3/3 floor 1/1 ackp 2 redel 0 wait 1 pend 0");
}

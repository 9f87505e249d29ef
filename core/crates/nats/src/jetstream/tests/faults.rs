//! Faults that happen in a real cluster.

use super::super::{Fault, Input, PullStatus};
use super::{Harness, S, no_wait, received, waiting};

const ID: &str = "Nats-Msg-Id";

fn fault(harness: &mut Harness, fault: Fault) -> Vec<super::Output> {
    harness.turn(vec![Input::Faulted(fault)])
}

fn names() -> (String, String) {
    ("S".to_owned(), "c".to_owned())
}

fn harness() -> Harness {
    let mut harness = Harness::new();
    harness.stream("S", |_| {});
    harness.durable("S", "c", |_| {});
    harness
}

#[test]
fn message_ids_can_be_lost() {
    let mut harness = harness();
    harness.publish_with("s.a", "x", &[(ID, "1")]);
    harness.publish_with("s.a", "x", &[(ID, "2")]);
    fault(&mut harness, Fault::MessageIdsLost { stream: "S".into(), ids: vec!["1".into(), "zz".into()] });
    assert_eq!(harness.publish_with("s.a", "x", &[(ID, "2")]), "S 2 duplicate");
    assert_eq!(harness.publish_with("s.a", "x", &[(ID, "1")]), "S 3");
}

#[test]
fn pull_requests_can_be_lost_with_or_without_a_status() {
    for (told, line) in [(Some(PullStatus::LeadershipChange), vec!["409 Leadership Change"]), (None, vec![])]
    {
        let mut harness = harness();
        let (inbox, _) = harness.start_pull("S", "c", waiting(1, S));
        let (stream, consumer) = names();
        let outputs = fault(&mut harness, Fault::PullsLost { stream, consumer, status: told });
        assert_eq!(received(&outputs, &inbox), line);
        harness.publish("s.a");
        assert_eq!(harness.info("S", "c"), "del 0/0 floor 0/0 ackp 0 redel 0 wait 0 pend 1");
    }
}

#[test]
fn an_ack_wait_can_end_early() {
    let mut harness = harness();
    harness.publish_many("s.a", 2);
    let first = harness.take("S", "c", 1);
    let (stream, consumer) = names();
    fault(&mut harness, Fault::AckWaitEnded { stream, consumer, stream_seq: 1 });
    assert_eq!(harness.fetch("S", "c", 1), ["2.1.2 1"]);
    harness.ack(&first[0]);
    let (stream, consumer) = names();
    fault(&mut harness, Fault::AckWaitEnded { stream, consumer, stream_seq: 1 });
    assert_eq!(harness.fetch("S", "c", 1), ["1.2.3 0"]);
}

#[test]
fn a_consumer_can_be_rolled_back() {
    let mut harness = harness();
    harness.publish_many("s.a", 3);
    harness.take("S", "c", 1);
    harness.advance(100);
    for delivery in harness.take("S", "c", 2) {
        harness.ack(&delivery);
    }
    let (stream, consumer) = names();
    fault(&mut harness, Fault::ConsumerRolledBack { stream, consumer });
    assert_eq!(harness.info("S", "c"), "del 1/1 floor 0/0 ackp 1 redel 0 wait 0 pend 2");
    assert_eq!(harness.fetch("S", "c", 9), ["1.2.2 1", "1.3.3 0", "404 No Messages"]);
}

#[test]
fn the_end_of_a_log_can_be_lost() {
    let mut harness = harness();
    for id in ["1", "2", "3", "4"] {
        harness.publish_with("s.a", id, &[(ID, id)]);
    }
    for delivery in harness.take("S", "c", 3) {
        harness.ack(&delivery);
    }
    harness.advance(100);
    fault(&mut harness, Fault::LogTruncated { stream: "S".into(), last_seq: 2 });
    assert_eq!(harness.show("S"), "2/132 1..2 0");
    assert_eq!(harness.info("S", "c"), "del 3/2 floor 3/2 ackp 0 redel 0 wait 0 pend 0");
    harness.advance(100);
    assert_eq!(harness.publish_with("s.a", "x", &[(ID, "4")]), "S 3");
    assert_eq!(harness.publish_with("s.a", "x", &[(ID, "2")]), "S 2 duplicate");
    harness.crash();
    assert_eq!(harness.pull("S", "c", no_wait(9), 0), ["1.3.4 0", "404 No Messages"]);
}

#[test]
fn a_consumer_can_be_ahead_of_its_stream() {
    let mut harness = harness();
    harness.publish_many("s.a", 2);
    let (inbox, _) = harness.start_pull("S", "c", waiting(3, S));
    let (stream, consumer) = names();
    let outputs = fault(&mut harness, Fault::ConsumerAhead { stream, consumer, by: 2 });
    assert_eq!(received(&outputs, &inbox), [""; 0]);
    harness.publish_many("s.a", 3);
    assert_eq!(harness.fetch("S", "c", 9), ["1.5.3 0", "404 No Messages"], "nothing of 3 and 4");
}

#[test]
fn the_middle_of_a_log_can_be_lost() {
    let mut harness = harness();
    harness.publish_many("s.a", 5);
    harness.take("S", "c", 3);
    fault(&mut harness, Fault::MessagesLost { stream: "S".into(), from_seq: 2, to_seq: 4 });
    assert_eq!(harness.info("S", "c"), "del 3/3 floor 0/0 ackp 1 redel 0 wait 0 pend 1");
    assert_eq!(harness.fetch("S", "c", 9), ["1.5.4 0", "404 No Messages"]);
    harness.crash();
    harness.publish("s.a");
    assert_eq!(harness.show("S"), "3/102 1..6 3");
}

#[test]
fn a_fault_of_an_unknown_stream_changes_nothing() {
    let mut harness = harness();
    let before = harness.broker.machine().clone();
    let (stream, consumer) = ("ZZ".to_owned(), "c".to_owned());
    for fault in [
        Fault::MessageIdsLost { stream: stream.clone(), ids: vec![] },
        Fault::PullsLost { stream: stream.clone(), consumer: consumer.clone(), status: None },
        Fault::AckWaitEnded { stream: stream.clone(), consumer: consumer.clone(), stream_seq: 1 },
        Fault::ConsumerAhead { stream: stream.clone(), consumer: consumer.clone(), by: 1 },
        Fault::ConsumerRolledBack { stream: stream.clone(), consumer },
        Fault::MessagesLost { stream: stream.clone(), from_seq: 1, to_seq: 2 },
        Fault::LogTruncated { stream, last_seq: 0 },
    ] {
        assert_eq!(harness.turn(vec![Input::Faulted(fault)]), []);
    }
    assert_eq!(harness.broker.machine(), &before);
}

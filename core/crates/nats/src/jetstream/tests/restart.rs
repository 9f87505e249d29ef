//! The state after a restart. The expected results were recorded from `nats-server`.

use super::super::{Input, JetStream, Response};
use super::{Harness, MS, S, waiting};
use cloudlysis_machine::cx::Machine;
use cloudlysis_machine::halt::{Halt, StoreError};
use cloudlysis_machine::store::memory::Committed;
use cloudlysis_machine::store::{Store, Table};
use cloudlysis_machine::time::Wall;

const ID: &str = "Nats-Msg-Id";

#[test]
fn after_a_restart_only_ids_of_stored_messages_are_known() {
    let mut harness = Harness::new();
    harness.stream("L", |_| {});
    harness.stream("W", |_| {});
    assert_eq!(harness.publish_with("l.a", "x", &[(ID, "1")]), "L 1");
    assert_eq!(harness.publish_with("w.a", "x", &[(ID, "1")]), "W 1");
    harness.delete_message("W", 1);
    assert_eq!(harness.publish_with("w.a", "x", &[(ID, "1")]), "W 1 duplicate", "remembered while it runs");
    harness.crash();
    assert_eq!(harness.publish_with("l.a", "x", &[(ID, "1")]), "L 1 duplicate");
    assert_eq!(harness.publish_with("w.a", "x", &[(ID, "1")]), "W 2", "forgotten with its message");
}

#[test]
fn ids_leave_the_duplicate_window_while_the_server_is_stopped() {
    let mut harness = Harness::new();
    harness.stream("L", |config| config.duplicate_window_ns = 500 * MS);
    harness.publish_with("l.a", "x", &[(ID, "1")]);
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms() + 300);
    harness.publish_with("l.a", "x", &[(ID, "2")]);
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms() + 300);
    harness.crash();
    assert_eq!(harness.publish_with("l.a", "x", &[(ID, "2")]), "L 2 duplicate");
    assert_eq!(harness.publish_with("l.a", "x", &[(ID, "1")]), "L 3");
}

#[test]
fn a_crash_before_the_flush_rolls_back_confirmed_acks() {
    let mut harness = Harness::new();
    harness.stream("K", |_| {});
    harness.durable("K", "k", |config| config.ack_wait_ns = 2 * S);
    harness.publish_many("k.a", 20);
    for delivery in harness.take("K", "k", 10) {
        harness.ack(&delivery);
    }
    assert_eq!(harness.info("K", "k"), "del 10/10 floor 10/10 ackp 0 redel 0 wait 0 pend 10");
    harness.crash();
    harness.advance(0);
    assert_eq!(harness.info("K", "k"), "del 0/0 floor 0/0 ackp 0 redel 0 wait 0 pend 20");
    assert_eq!(harness.pull("K", "k", waiting(1, S), 0), ["1.1.1 19"]);
}

#[test]
fn an_ack_is_durable_after_the_next_flush() {
    for (run_ms, info) in [
        (0, "del 1/1 floor 0/0 ackp 1 redel 0 wait 0 pend 0"),
        (99, "del 1/1 floor 0/0 ackp 1 redel 0 wait 0 pend 0"),
        (100, "del 1/1 floor 1/1 ackp 0 redel 0 wait 0 pend 0"),
    ] {
        let mut harness = Harness::new();
        harness.stream("K1", |_| {});
        harness.durable("K1", "k", |_| {});
        harness.publish("k1.a");
        let taken = harness.take("K1", "k", 1);
        harness.advance(100);
        harness.ack(&taken[0]);
        harness.advance(run_ms);
        harness.crash();
        harness.advance(0);
        assert_eq!(harness.info("K1", "k"), info, "after {run_ms} ms");
    }
}

#[test]
fn the_flushed_state_survives_a_crash() {
    let mut harness = Harness::new();
    harness.stream("RC", |_| {});
    harness.durable("RC", "r", |config| (config.ack_wait_ns, config.max_deliver) = (300 * MS, 10));
    harness.publish_many("rc.a", 2);
    harness.take("RC", "r", 1);
    harness.advance(350);
    harness.take("RC", "r", 1);
    let second = harness.take("RC", "r", 1);
    assert_eq!(second[0].ack.stream_seq, 2);
    harness.ack(&second[0]);
    // The state at 100 ms is on disk. The next flush is due at 400 ms, and now it is 350 ms.
    let mut early = harness.clone();
    early.advance(49);
    early.crash();
    assert_eq!(early.pull("RC", "r", waiting(1, 3 * S), 0), ["2.1.2 1"]);
    harness.advance(50);
    harness.crash();
    harness.advance(0);
    assert_eq!(harness.info("RC", "r"), "del 3/2 floor 0/0 ackp 1 redel 1 wait 0 pend 0");
    assert_eq!(harness.pull("RC", "r", waiting(1, 3 * S), 400), ["3.1.4 0"]);
}

#[test]
fn an_ack_wait_continues_after_a_restart() {
    let mut harness = Harness::new();
    harness.stream("G", |_| {});
    harness.durable("G", "c", |config| config.ack_wait_ns = 5 * S);
    harness.publish("g.a");
    harness.take("G", "c", 1);
    harness.advance(1000);
    harness.crash();
    assert_eq!(harness.pull("G", "c", waiting(1, 9 * S), 3_990), [""; 0]);
    harness.advance(20);
    assert_eq!(harness.info("G", "c"), "del 2/1 floor 0/0 ackp 1 redel 1 wait 0 pend 0");
}

#[test]
fn queued_redeliveries_are_delivered_at_once_after_a_restart() {
    let mut harness = Harness::new();
    harness.stream("Q", |_| {});
    harness.durable("Q", "c", |config| config.ack_wait_ns = 300 * MS);
    harness.publish("q.a");
    harness.take("Q", "c", 1);
    harness.advance(400);
    harness.crash();
    assert_eq!(harness.fetch("Q", "c", 1), ["2.1.2 0"]);
}

#[test]
fn acknowledged_messages_survive_a_crash() {
    let mut harness = Harness::new();
    harness.stream("PK", |_| {});
    harness.publish_many("pk.a", 50);
    harness.crash();
    assert_eq!(harness.show("PK"), "50/1750 1..50 0");
    assert_eq!(harness.publish("pk.a"), "PK 51");
}

#[test]
fn a_recovered_consumer_agrees_with_the_stored_messages() {
    let mut harness = Harness::new();
    harness.stream("C", |_| {});
    harness.durable("C", "c", |_| {});
    harness.publish_many("c.a", 5);
    harness.take("C", "c", 4);
    harness.advance(100);
    harness.purge("C", None, Some(4), None);
    harness.crash();
    harness.advance(0);
    assert_eq!(harness.info("C", "c"), "del 4/4 floor 3/3 ackp 1 redel 0 wait 0 pend 1");
}

#[test]
fn after_a_failed_commit_the_recovered_log_decides() {
    for (landed, next) in [(Committed::No, "F 1"), (Committed::Yes, "F 1 duplicate")] {
        let mut harness = Harness::new();
        harness.stream("F", |_| {});
        harness.store.fail_commit = Some(landed);
        let publish = crate::jetstream::Publish {
            subject: "f.a".into(),
            reply: Some("r".into()),
            headers: [(ID, "1")].into_iter().collect(),
            payload: "x".into(),
        };
        let halted = harness.try_turn(vec![Input::Published(publish)]);
        assert_eq!(halted, Err(Halt::Store(StoreError::CommitUnknown)));
        harness.crash();
        assert_eq!(harness.publish_with("f.a", "x", &[(ID, "1")]), next);
    }
}

#[test]
fn an_unreadable_row_stops_the_recovery() {
    for table in [Table::JsStream, Table::JsConsumer, Table::JsMessage] {
        let mut harness = Harness::new();
        harness.stream("X", |_| {});
        harness.durable("X", "c", |_| {});
        harness.publish("x.a");
        for ((row_table, _), value) in &mut harness.store.rows {
            if *row_table == table {
                value.truncate(3);
            }
        }
        let txn = harness.store.begin().expect("begins");
        let halted = JetStream::recover(harness.limits, 0, &txn).expect_err("corrupt");
        assert!(matches!(halted, Halt::Corrupt { table: row_table, .. } if row_table == table), "{halted}");
    }
}

#[test]
fn the_log_can_be_read_from_the_tables() {
    let mut harness = Harness::new();
    harness.stream("T", |_| {});
    harness.stream("T2", |_| {});
    harness.publish_with("t.a", "one", &[("k", "v")]);
    harness.publish_with("t2.a", "other", &[]);
    harness.publish_with("t.b", "two", &[]);
    let txn = harness.store.begin().expect("begins");
    let mut log = Vec::new();
    JetStream::log(&txn, "T", 0, &mut |message| {
        log.push((
            message.seq,
            message.subject.to_string(),
            message.headers.text("k").map(str::to_owned),
            message.payload,
        ));
        std::ops::ControlFlow::Continue(())
    })
    .expect("reads");
    assert_eq!(
        log,
        [
            (1, "t.a".to_owned(), Some("v".to_owned()), "one".into()),
            (2, "t.b".to_owned(), None, "two".into())
        ]
    );
    assert_eq!(harness.broker.machine().stream_names().collect::<Vec<_>>(), ["T", "T2"]);
    assert!(!matches!(
        harness.request(super::Request::StreamList { subject: None, offset: 0 }),
        Response::Failed(_)
    ));
}

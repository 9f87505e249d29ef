//! The responses to publishers. The expected results were recorded from `nats-server`.

use super::super::api::{Discard, StreamConfig};
use super::super::{MessageBy, Request};
use super::{Harness, LIMITS, MS, S};
use crate::jetstream::Limits;

const ID: &str = "Nats-Msg-Id";
const LAST_SEQ: &str = "Nats-Expected-Last-Sequence";
const LAST_SUBJECT_SEQ: &str = "Nats-Expected-Last-Subject-Sequence";
const LAST_SUBJECT_SEQ_SUBJECT: &str = "Nats-Expected-Last-Subject-Sequence-Subject";
const LAST_ID: &str = "Nats-Expected-Last-Msg-Id";

#[test]
fn message_ids_and_expected_sequences_with_one_replica() {
    let mut harness = Harness::new();
    harness.stream("D", |_| {});
    let mut publish = |subject: &str, headers: &[(&str, &str)]| harness.publish_with(subject, "x", headers);
    assert_eq!(publish("d.a", &[(ID, "1")]), "D 1");
    assert_eq!(publish("d.a", &[(ID, "1")]), "D 1 duplicate");
    // The retry conflicts with its own first attempt, because the expected sequence is checked before the id.
    assert_eq!(publish("d.k", &[(ID, "k1"), (LAST_SUBJECT_SEQ, "0")]), "D 2");
    assert_eq!(publish("d.k", &[(ID, "k1"), (LAST_SUBJECT_SEQ, "0")]), "400 10071 wrong last sequence: 2");
    assert_eq!(publish("d.k", &[(ID, "k2"), (LAST_SEQ, "2")]), "D 3");
    assert_eq!(publish("d.k", &[(ID, "k2"), (LAST_SEQ, "2")]), "400 10071 wrong last sequence: 3");
    assert_eq!(publish("d.k", &[(ID, "k3"), (LAST_ID, "k2")]), "D 4");
    assert_eq!(publish("d.k", &[(ID, "k3"), (LAST_ID, "k2")]), "D 4 duplicate");
    assert_eq!(publish("d.k", &[("Nats-Expected-Stream", "ZZ")]), "400 10060 expected stream does not match");
    assert_eq!(publish("d.k", &[(LAST_ID, "zz")]), "400 10070 wrong last msg ID: k3");
    assert_eq!(
        publish("d.k", &[(LAST_SUBJECT_SEQ_SUBJECT, "d.a")]),
        "400 10193 missing sequence for expected last sequence per subject"
    );
    assert_eq!(publish("d.k9", &[(LAST_SUBJECT_SEQ, "1"), (LAST_SUBJECT_SEQ_SUBJECT, "d.a")]), "D 5");
    assert_eq!(publish("d.k9", &[(LAST_SUBJECT_SEQ, "5"), (LAST_SUBJECT_SEQ_SUBJECT, "d.*")]), "D 6");
    assert_eq!(publish("d.k9", &[(LAST_SUBJECT_SEQ, "99")]), "400 10071 wrong last sequence: 6");
    assert_eq!(publish("d.k9", &[(LAST_SEQ, "abc")]), "400 10071 wrong last sequence: 6");
    assert_eq!(publish("d.other", &[(ID, "1")]), "D 1 duplicate");
    assert_eq!(publish("d.a", &[("nats-msg-id", "1")]), "D 7");
    assert_eq!(harness.show("D"), "7/718 1..7 0");
    assert_eq!(harness.state("D").num_subjects, 3);
}

#[test]
fn a_cluster_checks_the_message_id_first() {
    let mut harness = Harness::new();
    harness.stream("R3", |config| config.num_replicas = 3);
    for (id, expectation, expected, seq) in [("k1", LAST_SUBJECT_SEQ, "0", 1), ("k2", LAST_SEQ, "1", 2)] {
        let headers = [(ID, id), (expectation, expected)];
        assert_eq!(harness.publish_with("r3.k", "x", &headers), format!("R3 {seq}"));
        assert_eq!(harness.publish_with("r3.k", "x", &headers), format!("R3 {seq} duplicate"));
    }
    assert_eq!(harness.publish_with("r3.k", "x", &[(LAST_SEQ, "1")]), "400 10071 wrong last sequence: 2");
    assert_eq!(
        harness.publish_with("r3.k", "x", &[(LAST_SUBJECT_SEQ, "1")]),
        "400 10071 wrong last sequence: 2"
    );
}

#[test]
fn a_message_without_an_id_clears_the_last_message_id() {
    let mut harness = Harness::new();
    harness.stream("L", |_| {});
    harness.publish_with("l.a", "x", &[(ID, "k3")]);
    harness.publish("l.a");
    assert_eq!(harness.publish_with("l.a", "x", &[(LAST_ID, "k3")]), "400 10070 wrong last msg ID: ");
}

#[test]
fn an_expected_subject_sequence_is_compared_with_stored_messages() {
    let mut harness = Harness::new();
    harness.stream("E", |_| {});
    harness.publish_many("e.a", 2);
    harness.delete_message("E", 2);
    assert_eq!(
        harness.publish_with("e.a", "x", &[(LAST_SUBJECT_SEQ, "2")]),
        "400 10071 wrong last sequence: 1"
    );
    assert_eq!(harness.publish_with("e.a", "x", &[(LAST_SUBJECT_SEQ, "1")]), "E 3");
    assert_eq!(harness.purge("E", Some("e.a"), None, None), "2");
    assert_eq!(harness.publish_with("e.a", "x", &[(LAST_SUBJECT_SEQ, "0")]), "E 4");
}

#[test]
fn duplicates_do_not_extend_the_duplicate_window() {
    let mut harness = Harness::new();
    harness.stream("W", |config| config.duplicate_window_ns = 500 * MS);
    let publish = |harness: &mut Harness, id| harness.publish_with("w.a", "x", &[(ID, id)]);
    assert_eq!(publish(&mut harness, "1"), "W 1");
    harness.advance(400);
    assert_eq!(publish(&mut harness, "1"), "W 1 duplicate");
    harness.advance(99);
    assert_eq!(publish(&mut harness, "1"), "W 1 duplicate");
    harness.advance(1);
    assert_eq!(publish(&mut harness, "1"), "W 2", "a repeat must not extend the window");
    // The id is stored again before the machine has removed the old one.
    harness.now.mono = harness.now.mono.plus_ms(600);
    harness.now.wall = cloudlysis_machine::time::Wall::from_ms(harness.now.wall.as_ms() + 600);
    assert_eq!(publish(&mut harness, "1"), "W 3");
    assert_eq!(publish(&mut harness, "1"), "W 3 duplicate");
    // While the server runs, an id stays known after its message was removed.
    assert_eq!(publish(&mut harness, "2"), "W 4");
    harness.purge("W", None, None, None);
    assert_eq!(publish(&mut harness, "2"), "W 4 duplicate");
}

#[test]
fn the_message_size_includes_headers() {
    let mut harness = Harness::new();
    harness.stream("S", |config| config.max_msg_size = 10);
    let too_large = "400 10054 message size exceeds maximum allowed";
    assert_eq!(harness.publish_with("s.a", &"x".repeat(11), &[]), too_large);
    assert_eq!(harness.publish_with("s.a", &"x".repeat(10), &[]), "S 1");
    assert_eq!(harness.publish_with("s.a", "x", &[("A", "b")]), too_large);
    harness.stream("SH", |_| {});
    let huge = "v".repeat(66_000);
    assert_eq!(
        harness.publish_with("sh.a", "x", &[("H", &huge)]),
        "400 10097 header size exceeds maximum allowed of 64k"
    );
    assert_eq!(harness.publish_with("sh.a", &"x".repeat(LIMITS.message_bytes_max + 1), &[]), too_large);
}

#[test]
fn discard_new_refuses_messages_above_the_limit() {
    let mut harness = Harness::new();
    harness.stream("N", |config| (config.discard, config.max_msgs) = (Discard::New, 2));
    harness.publish_many("n.a", 2);
    assert_eq!(harness.publish("n.a"), "503 10077 maximum messages exceeded");
    for (max_bytes, second) in [(60, "503 10077 maximum bytes exceeded"), (70, "NB 2")] {
        harness.request(Request::StreamDelete { stream: "NB".into() });
        harness.stream("NB", |config| (config.discard, config.max_bytes) = (Discard::New, max_bytes));
        assert_eq!(harness.publish("nb.a"), "NB 1");
        assert_eq!(harness.publish("nb.a"), second);
    }
    let per_subject = |config: &mut StreamConfig| {
        config.discard = Discard::New;
        config.max_msgs_per_subject = 1;
    };
    harness.stream("NP", |config| {
        per_subject(config);
        config.discard_new_per_subject = true;
    });
    assert_eq!(harness.publish("np.a"), "NP 1");
    assert_eq!(harness.publish("np.a"), "503 10077 maximum messages per subject exceeded");
    assert_eq!(harness.publish("np.b"), "NP 2");
    harness.stream("NPO", per_subject);
    harness.publish_many("npo.a", 2);
    assert_eq!(harness.show("NPO"), "1/36 2..2 0");
}

#[test]
fn discard_old_removes_the_oldest_messages() {
    let mut harness = Harness::new();
    harness.stream("O", |config| config.max_msgs = 2);
    for subject in ["o.a", "o.b", "o.c"] {
        harness.publish(subject);
    }
    assert_eq!(harness.show("O"), "2/68 2..3 0");
    harness.stream("OP", |config| config.max_msgs_per_subject = 2);
    harness.publish_many("op.a", 4);
    harness.publish("op.b");
    assert_eq!(harness.show("OP"), "3/105 3..5 0");
    harness.stream("OB", |config| config.max_bytes = 70);
    harness.publish_many("ob.a", 3);
    assert_eq!(harness.show("OB"), "2/70 2..3 0");
    assert_eq!(harness.publish_with("ob.a", &"y".repeat(200), &[]), "OB 4", "acked, and gone at once");
    assert_eq!(harness.show("OB"), "0/0 5..4 0");
    assert_eq!(harness.publish("ob.a"), "OB 5");
}

#[test]
fn a_rollup_removes_older_messages() {
    let mut harness = Harness::new();
    harness.stream("R", |config| config.allow_rollup_hdrs = true);
    harness.publish_many("r.a", 3);
    harness.publish("r.b");
    assert_eq!(harness.publish_with("r.a", "x", &[("Nats-Rollup", "sub")]), "R 5");
    assert_eq!(harness.show("R"), "2/102 4..5 0");
    assert_eq!(harness.publish_with("r.c", "x", &[("Nats-Rollup", "all")]), "R 6");
    assert_eq!(harness.show("R"), "1/68 6..6 0");
    assert_eq!(
        harness.publish_with("r.c", "x", &[("Nats-Rollup", "zzz")]),
        "500 10111 rollup value invalid: \"zzz\""
    );
    harness.stream("R2", |_| {});
    assert_eq!(
        harness.publish_with("r2.a", "x", &[("Nats-Rollup", "sub")]),
        "500 10111 rollup not permitted"
    );
}

#[test]
fn headers_of_disabled_features_are_refused() {
    let mut harness = Harness::new();
    harness.stream("D", |_| {});
    for (header, error) in [
        ("Nats-TTL", "400 10166 per-message TTL is disabled"),
        ("Nats-Incr", "400 10168 message counters is disabled"),
        ("Nats-Batch-Id", "400 10174 atomic publish is disabled"),
        ("Nats-Schedule", "400 10188 message schedules is disabled"),
        ("Nats-Stream-Source", "400 10227 message stream source header is not allowed"),
    ] {
        assert_eq!(harness.publish_with("d.a", "x", &[(header, "1")]), error);
    }
    assert_eq!(harness.publish("nobody.home"), "503 nobody.home");
}

#[test]
fn expired_messages_are_removed_in_limited_steps() {
    let mut harness = Harness::with(Limits { expiries_per_step_max: 2, ..LIMITS });
    harness.stream("AG", |config| (config.max_age_ns, config.duplicate_window_ns) = (S, S));
    harness.publish_many("ag.a", 5);
    harness.advance(999);
    assert_eq!(harness.show("AG"), "5/175 1..5 0");
    harness.advance(1);
    assert_eq!(harness.show("AG"), "0/0 6..5 0");
    assert_eq!(harness.publish_with("ag.a", "x", &[(LAST_SUBJECT_SEQ, "0")]), "AG 6");
}

#[test]
fn the_number_of_messages_and_ids_is_limited() {
    let mut harness =
        Harness::with(Limits { messages_per_stream_max: 3, message_ids_per_stream_max: 1, ..LIMITS });
    harness.stream("B", |_| {});
    assert_eq!(harness.publish_with("b.a", "x", &[(ID, "1")]), "B 1");
    assert_eq!(harness.publish_with("b.a", "x", &[(ID, "2")]), "503 10023 insufficient resources");
    assert_eq!(harness.publish_with("b.a", "x", &[(ID, "1")]), "B 1 duplicate");
    harness.publish_many("b.a", 2);
    assert_eq!(harness.publish("b.a"), "503 10023 insufficient resources");
}

#[test]
fn stored_messages_can_be_read() {
    let mut harness = Harness::new();
    harness.stream("G", |_| {});
    for subject in ["g.a", "g.b", "g.a"] {
        harness.publish(subject);
    }
    let last = |subject: &str| MessageBy::LastBySubject(subject.into());
    let next = |subject: &str, seq| MessageBy::NextBySubject { subject: subject.into(), seq };
    assert_eq!(harness.get("G", MessageBy::Seq(2)), Ok(2));
    assert_eq!(harness.get("G", last("g.a")), Ok(3));
    assert_eq!(harness.get("G", last("g.*")), Ok(3));
    assert_eq!(harness.get("G", next("g.a", 2)), Ok(3));
    assert_eq!(harness.get("G", next("g.>", 0)), Ok(1));
    let missing = Err("404 10037 no message found".to_owned());
    assert_eq!(harness.get("G", MessageBy::Seq(9)), missing);
    assert_eq!(harness.get("G", last("g.z")), missing);
    assert_eq!(harness.get("H", MessageBy::Seq(1)), Err("404 10059 stream not found".to_owned()));
}

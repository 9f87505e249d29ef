//! Atomic batches.

use super::super::api::Discard;
use super::{Harness, responses};
use crate::jetstream::advisory::AbandonReason;
use crate::jetstream::{Input, Output, Publish, Response, advisory::Event};
use bytes::Bytes;
use cloudlysis_machine::wire::header_block::HeaderBlock;

/// Publishes a message of a batch. The result is `stream seq of batch/count`, an empty text while it is staged, the
/// error, or `silence`.
fn publish_in_batch(
    harness: &mut Harness,
    subject: &str,
    batch: (&str, u64, &str),
    headers: &[(&str, &str)],
) -> String {
    let (id, seq, commit) = batch;
    let (inbox, seq) = (harness.inbox(), seq.to_string());
    let mut block: HeaderBlock =
        [("Nats-Batch-Id", id), ("Nats-Batch-Sequence", seq.as_str())].into_iter().collect();
    block.append_all(headers);
    if !commit.is_empty() {
        block.append("Nats-Batch-Commit", commit);
    }
    let payload = if headers.iter().any(|(name, _)| *name == "Nats-Incr") { "" } else { "x" };
    let publish = Publish {
        subject: subject.to_owned(),
        reply: Some(inbox.clone()),
        headers: block,
        payload: Bytes::from_static(payload.as_bytes()),
    };
    match responses(harness.turn(vec![Input::Published(publish)]), &inbox).pop() {
        None => "silence".into(),
        Some(Response::BatchMessageStaged) => String::new(),
        Some(Response::BatchPublished { stream, seq, batch, count }) => {
            format!("{stream} {seq} of {batch}/{count}")
        }
        Some(Response::NotPublished { error, .. }) => super::refused(&error),
        other => panic!("{other:?}"),
    }
}

fn abandoned(outputs: &[Output]) -> Vec<AbandonReason> {
    let reason = |output: &Output| {
        let Output::Advise { body, .. } = output else { return None };
        let Event::BatchAbandoned { reason, .. } = &body.event else { return None };
        Some(*reason)
    };
    outputs.iter().filter_map(reason).collect()
}

#[test]
fn all_messages_of_a_batch_are_stored_together() {
    let mut harness = Harness::new();
    harness.stream("B", |config| config.allow_atomic = true);
    harness.durable("B", "c", |_| {});
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("1", 1, ""), &[]), "");
    assert_eq!(publish_in_batch(&mut harness, "b.b", ("1", 2, ""), &[]), "");
    assert_eq!(harness.publish("b.other"), "B 1");
    assert_eq!(harness.state("B").messages, 1);
    assert_eq!(publish_in_batch(&mut harness, "b.c", ("1", 3, "1"), &[]), "B 4 of 1/3");
    assert_eq!(harness.fetch("B", "c", 9), ["1.1.1 3", "1.2.2 2", "1.3.3 1", "1.4.4 0", "404 No Messages"]);
    harness.crash();
    assert_eq!(harness.state("B").messages, 4);
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("2", 1, ""), &[]), "");
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("2", 2, "eob"), &[]), "B 5 of 2/1");
}

#[test]
fn a_refused_batch_stores_no_message() {
    let mut harness = Harness::new();
    harness.stream("B", |config| {
        (config.allow_atomic, config.discard, config.max_msgs) = (true, Discard::New, 4);
    });
    harness.publish("b.a");
    let expects = |seq: &'static str| [("Nats-Expected-Last-Subject-Sequence", seq)];
    publish_in_batch(&mut harness, "b.new", ("1", 1, ""), &expects("0"));
    let wrong = publish_in_batch(&mut harness, "b.a", ("1", 2, "1"), &expects("0"));
    assert_eq!(wrong, "400 10071 wrong last sequence: 1");
    publish_in_batch(&mut harness, "b.new", ("2", 1, ""), &expects("0"));
    let conflict = publish_in_batch(&mut harness, "b.new", ("2", 2, "1"), &expects("0"));
    assert_eq!(conflict, "400 10164 wrong last sequence");
    for seq in 1..4 {
        publish_in_batch(&mut harness, "b.c", ("3", seq, ""), &[]);
    }
    assert_eq!(
        publish_in_batch(&mut harness, "b.c", ("3", 4, "1"), &[]),
        "503 10077 maximum messages exceeded"
    );
    assert_eq!(harness.show("B"), "1/34 1..1 0");
    publish_in_batch(&mut harness, "b.new", ("4", 1, ""), &expects("0"));
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("4", 2, "1"), &expects("1")), "B 3 of 4/2");
}

#[test]
fn an_incomplete_batch_is_abandoned() {
    let mut harness = Harness::new();
    harness.stream("B", |config| config.allow_atomic = true);
    publish_in_batch(&mut harness, "b.a", ("1", 1, ""), &[]);
    harness.advance(9_999);
    publish_in_batch(&mut harness, "b.a", ("1", 2, ""), &[]);
    assert_eq!(abandoned(&harness.advance(9_999)), []);
    assert_eq!(abandoned(&harness.advance(1)), [AbandonReason::Timeout]);
    let incomplete = "400 10176 atomic publish batch is incomplete";
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("1", 3, "1"), &[]), incomplete);
    // A gap ends the batch, and so does a restart.
    publish_in_batch(&mut harness, "b.a", ("2", 1, ""), &[]);
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("2", 3, ""), &[]), incomplete);
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("2", 2, "1"), &[]), incomplete);
    publish_in_batch(&mut harness, "b.a", ("3", 1, ""), &[]);
    harness.crash();
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("3", 2, "1"), &[]), incomplete);
    assert_eq!(harness.state("B").messages, 0);
}

#[test]
fn the_number_and_size_of_batches_are_limited() {
    let mut harness = Harness::new();
    harness.stream("B", |config| config.allow_atomic = true);
    for id in 0..50 {
        publish_in_batch(&mut harness, "b.a", (&id.to_string(), 1, ""), &[]);
    }
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("more", 1, ""), &[]), "silence");
    let many = "429 10210 atomic publish too many inflight";
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("more", 1, "1"), &[]), many);
    for seq in 2..=1000 {
        publish_in_batch(&mut harness, "b.a", ("0", seq, ""), &[]);
    }
    let large = "400 10199 atomic publish batch is too large: 1000";
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("0", 1001, ""), &[]), large);
    assert_eq!(publish_in_batch(&mut harness, "b.a", ("more", 1, "1"), &[]), "B 1 of more/1");
}

#[test]
fn counters_in_a_batch_add_up() {
    let mut harness = Harness::new();
    harness.stream("N", |config| (config.allow_atomic, config.allow_msg_counter) = (true, true));
    let incr = [("Nats-Incr", "2")];
    publish_in_batch(&mut harness, "n.a", ("1", 1, ""), &incr);
    assert_eq!(publish_in_batch(&mut harness, "n.a", ("1", 2, "1"), &incr), "N 2 of 1/2");
    assert_eq!(harness.publish_with("n.a", "", &incr), "N 3 counts 6");
}

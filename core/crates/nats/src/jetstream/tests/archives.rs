//! Snapshots and restores: an archive is sent in chunks, and restores the same stream.

use super::*;
use crate::jetstream::archive::Writer;
use crate::jetstream::{SnapshotEnd, SnapshotRequest};
use cloudlysis_machine::testkit::quick_or_full;

mod damaged;

/// A part of a snapshot: a chunk with the subject for its ack, or the end.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Part {
    Chunk(Option<String>, Bytes),
    End(SnapshotEnd),
}

fn parts(outputs: &[Output]) -> Vec<Part> {
    let part = |output: &Output| match output {
        Output::Chunk { to, reply, payload } => {
            assert_eq!(to, "deliver");
            Some(Part::Chunk(reply.clone(), payload.clone()))
        }
        Output::SnapshotEnded { to, end } => {
            assert_eq!(to, "deliver");
            Some(Part::End(end.clone()))
        }
        Output::Reply { .. }
        | Output::Deliver(_)
        | Output::Status { .. }
        | Output::Advise { .. }
        | Output::Republish { .. } => None,
    };
    outputs.iter().filter_map(part).collect()
}

impl Harness {
    fn subscribe(&mut self, subject: &str) {
        self.turn(vec![Input::InterestGained { subject: subject.into(), group: None }]);
    }

    fn begin_snapshot(&mut self, stream: &str, chunk_bytes: i64, window_bytes: i64) -> Vec<Part> {
        let deliver_subject = "deliver".to_owned();
        let asked = SnapshotRequest { deliver_subject, no_consumers: false, chunk_bytes, window_bytes };
        let request = Request::StreamSnapshot { stream: stream.into(), asked };
        let reply = self.inbox();
        let mut outputs = self.turn(vec![Input::Requested { reply: reply.clone(), request }]);
        outputs.extend(self.advance(0));
        let response = responses(outputs.clone(), &reply).pop();
        assert!(matches!(response, Some(Response::SnapshotBegun { .. })), "{response:?}");
        parts(&outputs)
    }

    fn ack_chunk(&mut self, chunk: &str) -> Vec<Part> {
        let snapshot = chunk.split('.').nth(4).expect("an id").to_owned();
        let mut outputs = self.turn(vec![Input::SnapshotAcked { snapshot, reply: None }]);
        outputs.extend(self.advance(0));
        parts(&outputs)
    }

    /// The whole archive, received by a client that acknowledges all chunks.
    fn archive(&mut self, stream: &str) -> Vec<u8> {
        self.subscribe("deliver");
        let mut archive = Vec::new();
        let mut received: std::collections::VecDeque<_> = self.begin_snapshot(stream, 1024, 4096).into();
        while let Some(part) = received.pop_front() {
            match part {
                Part::Chunk(reply, payload) => {
                    archive.extend_from_slice(&payload);
                    received.extend(reply.iter().flat_map(|reply| self.ack_chunk(reply)));
                }
                Part::End(end) => {
                    assert!(matches!(end, SnapshotEnd::Small | SnapshotEnd::Complete), "{end:?}");
                    assert!(received.is_empty());
                    return archive;
                }
            }
        }
        panic!("a snapshot without an end");
    }

    fn begin_restore(&mut self, config: StreamConfig) -> Result<String, String> {
        let response = self.request(Request::StreamRestore { config: Box::new(config) });
        if let Response::Failed(error) = &response {
            return Err(refused(error));
        }
        let Response::RestoreBegun { deliver_subject } = response else { panic!("{response:?}") };
        let id = deliver_subject.strip_prefix("$JS.SNAPSHOT.RESTORE.").expect("a restore");
        Ok(id.split_once('.').expect("a stream").1.to_owned())
    }

    fn send(&mut self, restore: &str, payload: &[u8]) -> Option<Response> {
        let reply = self.inbox();
        let input = Input::RestoreChunk {
            restore: restore.into(),
            reply: Some(reply.clone()),
            payload: Bytes::copy_from_slice(payload),
        };
        let mut outputs = self.turn(vec![input]);
        outputs.extend(self.advance(0));
        let mut responses = responses(outputs, &reply);
        assert!(responses.len() < 2, "{responses:?}");
        responses.pop()
    }

    fn restore(&mut self, config: StreamConfig, archive: &[u8], chunk: usize) -> Result<(), String> {
        let restore = self.begin_restore(config)?;
        for payload in archive.chunks(chunk) {
            assert_eq!(self.send(&restore, payload), Some(Response::AckProcessed));
        }
        let response = self.send(&restore, b"");
        let Some(Response::Restored(restored)) = response else { panic!("{response:?}") };
        restored.map(drop).map_err(|error| refused(&error))
    }

    fn config(&self, stream: &str) -> StreamConfig {
        self.broker.machine().stream(stream).expect("a stream").config
    }
}

/// Text that compresses badly, so that an archive has several blocks.
fn noise(n: u64) -> String {
    let mixed = |at: u64| (n * 1_000 + at).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23) % 75;
    (0..900).map(|at| char::from(b'0' + mixed(at) as u8)).collect()
}

/// A stream with deleted messages and with consumers in different states, and its configuration.
fn busy() -> (Harness, StreamConfig) {
    let mut harness = Harness::new();
    harness.stream("S", |_| ());
    for n in 0..300 {
        harness.publish_with(&format!("s.{}", n % 7), &noise(n), &[("Nats-Msg-Id", &format!("id{n}"))]);
    }
    for seq in [1, 5, 150, 300] {
        harness.delete_message("S", seq);
    }
    harness.durable("S", "worker", |config| config.max_deliver = 2);
    harness.durable("S", "filtered", |config| config.filter_subject = Some("s.3".into()));
    harness.durable("S", "last", |config| {
        config.deliver_policy = DeliverPolicy::LastPerSubject;
        config.filter_subject = Some("s.*".into());
    });
    let taken = harness.take("S", "worker", 10);
    harness.ack(&taken[0]);
    harness.ack(&taken[3]);
    harness.take("S", "last", 2);
    harness.advance(31_000);
    // Two of them reach `max_deliver`.
    harness.take("S", "worker", 2);
    harness.advance(31_000);
    harness.take("S", "worker", 3);
    let config = harness.config("S");
    (harness, config)
}

const CONSUMERS: [&str; 3] = ["worker", "filtered", "last"];

fn states(harness: &Harness) -> Vec<String> {
    let consumers = CONSUMERS.iter().map(|name| harness.info("S", name));
    std::iter::once(harness.show("S")).chain(consumers).collect()
}

#[test]
fn a_snapshot_can_be_restored_on_another_server() {
    let (mut harness, config) = busy();
    let archive = harness.archive("S");
    for storage in [super::super::api::Storage::File, super::super::api::Storage::Memory] {
        let mut other = Harness::new();
        let config = StreamConfig { storage, ..config.clone() };
        assert_eq!(other.restore(config, &archive, 700), Ok(()));
        let mut expected = states(&harness);
        if storage == super::super::api::Storage::Memory {
            // The memory store has another overhead for each message.
            expected[0] = other.show("S");
        }
        assert_eq!(states(&other), expected);
        for harness in [&mut harness.clone(), &mut other] {
            harness.advance(100);
        }
        assert_eq!(other.publish("s.1"), "S 301");
        assert_eq!(other.get("S", MessageBy::Seq(2)), Ok(2));
        assert_eq!(other.get("S", MessageBy::Seq(5)), Err("404 10037 no message found".into()));
        // Both streams redeliver the same pending messages, and no exhausted ones.
        let (mut original, mut restored) = (harness.clone(), other.clone());
        original.publish("s.1");
        for name in CONSUMERS {
            original.advance(60_000);
            restored.advance(60_000);
            assert_eq!(restored.fetch("S", name, 400), original.fetch("S", name, 400), "{name}");
        }
    }
}

#[test]
fn a_restored_stream_survives_a_crash() {
    let (mut harness, config) = busy();
    let archive = harness.archive("S");
    let mut other = Harness::new();
    assert_eq!(other.restore(config, &archive, 5_000), Ok(()));
    let before = states(&other);
    other.crash();
    other.advance(0);
    assert_eq!(states(&other), before);
}

#[test]
fn a_stream_is_closed_during_its_restore() {
    let (mut harness, config) = busy();
    let archive = harness.archive("S");
    let mut other = Harness::new();
    let restore = other.begin_restore(config.clone()).expect("begins");
    let half = archive.len() / 2;
    assert_eq!(other.send(&restore, &archive[..half]), Some(Response::AckProcessed));
    assert!(other.state("S").messages > 0);
    assert_eq!(other.publish("s.1"), "503 s.1");
    assert_eq!(
        other.stream("T", |config| config.subjects = vec!["s.1".into()]).as_deref(),
        Some("400 10065 subjects overlap with an existing stream")
    );
    assert_eq!(
        other.begin_restore(config),
        Err("400 10130 stream name already in use, cannot restore".into())
    );
    // A consumer that is created during the restore gets all messages.
    other.durable("S", "early", |_| ());
    assert_eq!(other.send(&restore, &archive[half..]), Some(Response::AckProcessed));
    assert!(matches!(other.send(&restore, b""), Some(Response::Restored(Ok(_)))));
    assert_eq!(other.publish("s.1"), "S 301");
    assert_eq!(other.info("S", "early"), "del 0/1 floor 0/1 ackp 0 redel 0 wait 0 pend 297");
    assert!(matches!(other.send(&restore, b"more"), Some(Response::NoResponders { .. })));
}

#[test]
fn a_restore_ends_when_the_client_is_silent() {
    let (mut harness, config) = busy();
    let archive = harness.archive("S");
    let mut other = Harness::new();
    let restore = other.begin_restore(config).expect("begins");
    assert_eq!(other.send(&restore, &archive[..archive.len() / 2]), Some(Response::AckProcessed));
    other.advance(4_999);
    assert_eq!(other.publish("s.1"), "503 s.1");
    assert_eq!(advisories(&other.advance(1)), Vec::<String>::new());
    assert!(matches!(other.send(&restore, b""), Some(Response::NoResponders { .. })));
    assert!(other.publish("s.1").starts_with("S "));
    // After a crash, the stream can be used at once.
    let mut crashed = Harness::new();
    let restore = crashed.begin_restore(harness.config("S")).expect("begins");
    crashed.send(&restore, &archive[..archive.len() / 2]);
    crashed.crash();
    assert!(crashed.publish("s.1").starts_with("S "));
    assert_eq!(crashed.deadline_of_archives(), None);
}

impl Harness {
    fn deadline_of_archives(&self) -> Option<Mono> {
        let due = self.broker.deadline();
        due.filter(|(_, timer)| *timer == super::super::Timer::Archiving).map(|(at, _)| at)
    }
}

#[test]
fn a_snapshot_respects_the_window_and_ends_without_acks() {
    let (mut harness, _) = busy();
    harness.subscribe("deliver");
    let first = harness.begin_snapshot("S", 1024, 3 * 1024);
    let replies: Vec<&String> = first
        .iter()
        .filter_map(|part| match part {
            Part::Chunk(reply, payload) => {
                assert_eq!(payload.len(), 1024);
                reply.as_ref()
            }
            Part::End(_) => None,
        })
        .collect();
    assert_eq!((first.len(), replies.len()), (3, 3));
    assert!(replies[2].starts_with("$JS.SNAPSHOT.ACK.S.") && replies[2].ends_with(".1024.3"), "{replies:?}");
    harness.advance(4_000);
    assert_eq!(harness.ack_chunk(replies[0]).len(), 1);
    // The five seconds start again with every ack.
    assert_eq!(parts(&harness.advance(4_999)), []);
    let last = harness.advance(1);
    assert_eq!(parts(&last), [Part::End(SnapshotEnd::NoFlowResponse)]);
    assert_eq!(advisories(&last), ["STREAM.SNAPSHOT_COMPLETE.S"]);
    assert_eq!(harness.ack_chunk(replies[1]), []);
}

#[test]
fn a_snapshot_waits_for_a_subscriber_and_ends_without_one() {
    let (mut harness, _) = busy();
    assert_eq!(harness.begin_snapshot("S", 1024, 2048), []);
    harness.advance(1_000);
    harness.subscribe("elsewhere");
    assert_eq!(parts(&harness.advance(0)), []);
    let mut outputs = harness.turn(vec![Input::InterestGained { subject: "deliver".into(), group: None }]);
    outputs.extend(harness.advance(0));
    assert_eq!(parts(&outputs).len(), 2);
    let mut outputs = harness.turn(vec![Input::InboxInterestLost { inbox: "deliver".into() }]);
    outputs.extend(harness.advance(0));
    assert_eq!(parts(&outputs), [Part::End(SnapshotEnd::NoInterest)]);
    // If there is never a subscriber, the snapshot is sent after the waiting time.
    assert_eq!(harness.begin_snapshot("S", 1024, 2048), []);
    assert_eq!(parts(&harness.advance(1_999)), []);
    assert_eq!(parts(&harness.advance(1)).len(), 2);
}

#[test]
fn a_snapshot_ends_when_its_stream_is_deleted() {
    let (mut harness, _) = busy();
    harness.subscribe("deliver");
    let first = harness.begin_snapshot("S", 1024, 1024);
    harness.request(Request::StreamDelete { stream: "S".into() });
    harness.stream("S", |_| ());
    let Part::Chunk(Some(reply), _) = &first[0] else { panic!("{first:?}") };
    let next = harness.ack_chunk(reply);
    assert!(matches!(&next[..], [Part::End(SnapshotEnd::Failed(_))]), "{next:?}");
}

#[test]
fn a_snapshot_has_no_messages_that_were_published_later() {
    let (mut harness, config) = busy();
    harness.subscribe("deliver");
    let mut received: std::collections::VecDeque<_> = harness.begin_snapshot("S", 1024, 1024).into();
    harness.publish("s.new");
    harness.delete_message("S", 299);
    let mut archive = Vec::new();
    while let Some(Part::Chunk(reply, payload)) = received.pop_front() {
        archive.extend_from_slice(&payload);
        received.extend(reply.iter().flat_map(|reply| harness.ack_chunk(reply)));
    }
    let mut other = Harness::new();
    assert_eq!(other.restore(config, &archive, 1_000), Ok(()));
    assert!(other.show("S").contains(" 2..300 "), "{}", other.show("S"));
    assert_eq!(other.get("S", MessageBy::Seq(299)), Err("404 10037 no message found".into()));
}

#[test]
fn a_highly_compressed_archive_is_restored_in_small_steps() {
    let count = quick_or_full(5, 64);

    // Messages of 1 MiB, all with the same byte, compress to very little.
    let mut writer = Writer::new();
    let state = r#"{"messages":900,"bytes":0,"first_seq":1,"last_seq":900,"consumer_count":0}"#;
    writer.add("state.json", 1, 0, &[], state.as_bytes());
    for seq in 1..=count {
        writer.add("s.a", 1, seq, &[], &[0; 1 << 20]);
    }
    writer.end();
    let archive = writer.take(writer.ready());
    assert!(archive.len() < 4 << 20, "{}", archive.len());
    let mut harness = Harness::new();
    let restore = harness.begin_restore(StreamConfig::new("S", &["s.>"])).expect("begins");
    let reply = Some("r".to_owned());
    let input = Input::RestoreChunk { restore: restore.clone(), reply, payload: archive };
    let mut stored = 0;
    let mut outputs = harness.turn(vec![input]);
    while outputs.is_empty() {
        let messages = harness.state("S").messages;
        assert!(messages <= stored + 2, "{stored} and then {messages} in one turn");
        stored = messages;
        outputs = harness.turn(Vec::new());
    }
    assert!(matches!(harness.send(&restore, b""), Some(Response::Restored(Ok(_)))));
    assert_eq!(harness.state("S").messages, count);
}

#[test]
fn the_size_of_waiting_chunks_is_limited() {
    let mut harness = Harness::new();
    let restore = harness.begin_restore(StreamConfig::new("S", &["s.>"])).expect("begins");
    let part = || Input::RestoreChunk {
        restore: restore.clone(),
        reply: Some("r".to_owned()),
        payload: Bytes::from(vec![0; 1 << 20]),
    };
    // All chunks arrive in one turn, so none is read before the next one arrives.
    let inputs = (0..40).map(|_| part()).collect();
    harness.turn(inputs);
    harness.advance(0);
    let Some(Response::Restored(Err(error))) = harness.send(&restore, b"") else { panic!("no answer") };
    assert_eq!(error.err_code, 10_062);
}

#[test]
fn the_number_of_open_restores_is_limited() {
    let mut harness = Harness::new();
    for _ in 0..64 {
        harness.begin_restore(StreamConfig::new("S", &["s.>"])).expect("begins");
    }
    let refused = harness.begin_restore(StreamConfig::new("S", &["s.>"])).expect_err("is refused");
    assert!(refused.starts_with("500 10062 "), "{refused}");
    harness.advance(5_000);
    assert!(harness.begin_restore(StreamConfig::new("S", &["s.>"])).is_ok());
}

#[test]
fn the_limits_of_the_restored_stream_apply() {
    let (mut harness, config) = busy();
    let archive = harness.archive("S");
    let restored = |change: &dyn Fn(&mut StreamConfig)| {
        let mut other = Harness::new();
        let mut config = config.clone();
        change(&mut config);
        let restored = other.restore(config, &archive, 3_000);
        (restored, other.broker.machine().stream("S").map(|info| (info.state.messages, info.state.last_seq)))
    };
    assert_eq!(restored(&|config| config.max_msgs = 10), (Ok(()), Some((10, 300))));
    assert_eq!(restored(&|config| config.max_msgs_per_subject = 1), (Ok(()), Some((7, 300))));
    assert_eq!(
        restored(&|config| (config.max_msgs, config.discard) = (10, super::super::api::Discard::New)),
        (Ok(()), Some((296, 300)))
    );
    let (refused, _) = restored(&|config| config.max_msg_size = 50);
    assert_eq!(
        refused,
        Err("500 10062 restore failed: message sequence 2 exceeds maximum message size".into())
    );
    let (refused, state) = restored(&|config| config.max_consumers = 1);
    let why = "failed to add consumer \"last\": maximum consumers limit reached (10026)";
    assert_eq!(refused, Err(format!("500 10062 restore failed: {why}")));
    assert_eq!(state, Some((0, 1)));
}

#[test]
fn expired_messages_are_not_restored() {
    let mut harness = Harness::new();
    harness.stream("S", |config| config.allow_msg_ttl = true);
    harness.publish_with("s.a", "x", &[("Nats-TTL", "10")]);
    harness.publish_with("s.b", "x", &[("Nats-TTL", "1h")]);
    harness.publish_with("s.c", "x", &[("Nats-TTL", "10")]);
    let (config, archive) = (harness.config("S"), harness.archive("S"));
    let mut other = Harness::new();
    other.advance(11_000);
    assert_eq!(other.restore(config, &archive, 3_000), Ok(()));
    assert!(other.show("S").ends_with("2..3 1"), "{}", other.show("S"));
    other.advance(3_600_000);
    assert!(other.show("S").ends_with("4..3 0"), "{}", other.show("S"));
}

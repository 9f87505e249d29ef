//! Direct gets.

use super::super::api::{MessageGet, Storage};
use super::{Harness, Input, MessageBy, Request, Response, responses};
use crate::jetstream::DirectStatus;
use cloudlysis_machine::time::Wall;

fn read(harness: &mut Harness, by: MessageBy) -> Response {
    harness.request(Request::DirectGet { stream: "D".into(), get: Box::new(by.into()) })
}

/// Every message as `sequence num_pending/last_sequence`, and the status at the end.
fn read_all(harness: &mut Harness, get: MessageGet) -> Vec<String> {
    let inbox = harness.inbox();
    let request = Request::DirectGet { stream: "D".into(), get: Box::new(get) };
    let outputs = harness.turn(vec![Input::Requested { reply: inbox.clone(), request }]);
    let line = |response| match response {
        Response::Direct(direct) => {
            let place =
                direct.place.map_or_else(String::new, |at| format!(" {}/{}", at.num_pending, at.last_seq));
            format!("{}{place}", direct.message.seq)
        }
        Response::DirectStatus(status) => {
            let headers = status.headers();
            let numbers: Vec<&str> = headers.iter().map(|(_, number)| number).collect();
            format!("{} {} {}", status.code(), status.description(), numbers.join("/")).trim_end().to_owned()
        }
        other @ (Response::Published { .. }
        | Response::BatchPublished { .. }
        | Response::BatchMessageStaged
        | Response::NotPublished { .. }
        | Response::Failed(_)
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
        | Response::MessageDeleted
        | Response::Consumer(_)
        | Response::Consumers(_)
        | Response::ConsumerNames(_)
        | Response::ConsumerPaused { .. }
        | Response::ConsumerReset { .. }
        | Response::ConsumerUnpinned
        | Response::ConsumerDeleted
        | Response::AckProcessed
        | Response::NoResponders { .. }) => panic!("{other:?}"),
    };
    responses(outputs, &inbox).into_iter().map(line).collect()
}

#[test]
fn a_batch_ends_with_a_status_that_says_where_to_continue() {
    let mut harness = Harness::new();
    harness.stream("D", |config| config.allow_direct = true);
    for _ in 0..3 {
        for subject in ["d.a", "d.b", "d.c"] {
            harness.publish(subject);
        }
        harness.advance(10);
    }
    let start = harness.now.wall.as_ms() - 20;
    harness.delete_message("D", 5);
    let none = MessageGet::default();
    let subject = |subject: &str| subject.to_owned();
    for (get, expected) in [
        (MessageGet { seq: 4, batch: 2, ..none.clone() }, &["4 4/0", "6 3/4", "204 EOB 3/6"][..]),
        (
            MessageGet { seq: 1, batch: 9, next_by_subj: subject("d.b"), ..none.clone() },
            &["2 1/0", "8 0/2", "204 EOB 0/8"],
        ),
        (MessageGet { seq: 1, batch: 9, max_bytes: 5, ..none.clone() }, &["1 7/0", "2 6/1", "204 EOB 6/2"]),
        (
            MessageGet { start_time: Some(Wall::from_ms(start)), batch: 1, ..none.clone() },
            &["4 4/0", "204 EOB 4/4"],
        ),
        (
            MessageGet { multi_last: vec![subject("d.>")], ..none.clone() },
            &["7 2/0", "8 1/7", "9 0/8", "204 EOB 0/9/9"],
        ),
        (
            MessageGet { multi_last: vec![subject("d.a"), subject("d.b")], up_to_seq: 6, ..none.clone() },
            &["2 1/0", "4 0/2", "204 EOB 0/4/6"],
        ),
        (
            MessageGet {
                multi_last: vec![subject("d.*")],
                up_to_time: Some(Wall::from_ms(start)),
                batch: 2,
                ..none.clone()
            },
            &["1 2/0", "2 1/1", "204 EOB 1/2/3"],
        ),
        (MessageGet { seq: 99, batch: 1, ..none.clone() }, &["404 Message Not Found"]),
        (MessageGet { multi_last: vec![subject("z")], ..none.clone() }, &["404 No Results"]),
        (MessageGet { multi_last: vec![subject("d.>")], up_to_seq: 99, ..none.clone() }, &["404 No Results"]),
        (MessageGet { batch: 3, ..none.clone() }, &["408 Empty Request"]),
        (MessageGet { seq: 1, last_by_subj: subject("d.a"), ..none.clone() }, &["408 Bad Request"]),
    ] {
        assert_eq!(read_all(&mut harness, get.clone()), expected, "{get:?}");
    }
    for number in 0..1025 {
        harness.publish(&format!("d.n{number}"));
    }
    let everything = MessageGet { multi_last: vec![subject(">")], ..none.clone() };
    assert_eq!(read_all(&mut harness, everything), ["413 Too Many Results"]);
    assert_eq!(read_all(&mut harness, MessageGet { seq: 1, batch: 1 << 40, ..none }).len(), 1024 + 1);
}

#[test]
fn direct_gets_must_be_allowed_by_the_stream() {
    let mut harness = Harness::new();
    let nobody = Response::NoResponders { subject: "$JS.API.DIRECT.GET.D".into() };
    assert_eq!(read(&mut harness, MessageBy::Seq(1)), nobody);
    harness.stream("D", |_| {});
    harness.publish("d.a");
    assert_eq!(read(&mut harness, MessageBy::Seq(1)), nobody);
    assert_eq!(harness.update("D", |config| config.allow_direct = true), None);
    assert!(matches!(read(&mut harness, MessageBy::Seq(1)), Response::Direct(_)));
}

#[test]
fn a_direct_get_has_headers_with_stream_subject_and_sequence() {
    for storage in [Storage::File, Storage::Memory] {
        let mut harness = Harness::new();
        harness.stream("D", |config| (config.allow_direct, config.storage) = (true, storage));
        harness.publish_with("d.a", "first", &[("A", "1")]);
        harness.publish("d.b");
        harness.publish("d.a");
        harness.delete_message("D", 3);
        for by in [
            MessageBy::Seq(1),
            MessageBy::LastBySubject("d.a".into()),
            MessageBy::NextBySubject { subject: "d.*".into(), seq: 0 },
        ] {
            let Response::Direct(found) = read(&mut harness, by) else { panic!("not found") };
            let headers = found.headers();
            let expected = [
                ("A", "1"),
                ("Nats-Stream", "D"),
                ("Nats-Subject", "d.a"),
                ("Nats-Sequence", "1"),
                ("Nats-Time-Stamp", "2026-11-21T03:31:10.000Z"),
            ];
            assert_eq!(headers.to_headers().iter().collect::<Vec<_>>(), expected);
            assert_eq!(found.message.payload, "first");
        }
        for by in [
            MessageBy::Seq(3),
            MessageBy::LastBySubject("d.z".into()),
            MessageBy::NextBySubject { subject: "d.a".into(), seq: 2 },
        ] {
            assert_eq!(read(&mut harness, by), Response::DirectStatus(DirectStatus::NotFound));
        }
    }
}

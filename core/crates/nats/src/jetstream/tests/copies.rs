//! Mirrors and sources.

use super::super::api::{SourceConsumer, StreamConfig, StreamSource, SubjectTransform};
use super::{Harness, LIMITS, MessageBy, Request, Response};
use crate::jetstream::api::Retention;
use crate::jetstream::{Fault, Input, JetStream, Limits};
use cloudlysis_machine::store::Store;
use std::ops::ControlFlow;

fn source(name: &str) -> StreamSource {
    StreamSource { name: name.into(), ..StreamSource::default() }
}

fn mirror(source: StreamSource) -> impl FnOnce(&mut StreamConfig) {
    move |config| {
        config.subjects.clear();
        config.mirror = Some(source);
    }
}

fn sources(sources: Vec<StreamSource>) -> impl FnOnce(&mut StreamConfig) {
    move |config| config.sources = sources
}

/// All messages of a stream, as `seq subject` and, for copies, `of origin seq`.
fn log(harness: &mut Harness, stream: &str) -> Vec<String> {
    let mut out = Vec::new();
    let txn = harness.store.begin().expect("begins");
    JetStream::log(&txn, stream, 0, &mut |message| {
        let source = message.headers.text("Nats-Stream-Source").map_or_else(String::new, |header| {
            let fields: Vec<&str> = header.split(' ').take(2).collect();
            format!(" of {}", fields.join(" "))
        });
        out.push(format!("{} {}{source}", message.seq, message.subject));
        ControlFlow::Continue(())
    })
    .expect("reads");
    out
}

fn lag(harness: &mut Harness, stream: &str) -> Vec<(u64, u64)> {
    let info = harness.broker.machine().stream(stream).expect("a stream");
    info.mirror.iter().chain(&info.sources).map(|source| (source.lag, source.seq)).collect()
}

#[test]
fn a_mirror_has_the_same_messages_as_its_origin() {
    let mut harness = Harness::new();
    harness.stream("O", |_| {});
    harness.publish_many("o.a", 3);
    harness.delete_message("O", 2);
    assert_eq!(harness.stream("M", mirror(source("O"))), None);
    assert_eq!(log(&mut harness, "M"), ["1 o.a", "3 o.a"]);
    harness.publish("o.b");
    assert_eq!(harness.show("M"), "3/102 1..4 1");
    assert_eq!(lag(&mut harness, "M"), [(0, 0)]);
    harness.crash();
    harness.advance(0);
    harness.publish("o.c");
    harness.purge("M", None, None, None);
    harness.crash();
    harness.publish("o.d");
    assert_eq!(log(&mut harness, "M"), ["6 o.d"]);
    assert_eq!(harness.publish("m.a"), "503 m.a");
    let promoted = |config: &mut StreamConfig| (config.mirror, config.subjects) = (None, vec!["m.>".into()]);
    assert_eq!(harness.update("M", promoted), None);
    harness.publish("o.e");
    assert_eq!(harness.publish("m.a"), "M 7");
}

#[test]
fn every_message_of_a_source_is_copied_exactly_once() {
    let mut harness = Harness::with(Limits { deliveries_per_step_max: 2, ..LIMITS });
    harness.stream("O", |_| {});
    harness.publish_many("o.a", 5);
    let only_b = StreamSource { filter_subject: "o.b".into(), ..source("O") };
    assert_eq!(harness.stream("S", sources(vec![source("O"), only_b])), None);
    harness.advance(0);
    harness.publish("s.own");
    harness.publish("o.b");
    harness.advance(0);
    let both = ["7 o.b of O 6", "8 o.b of O 6"];
    assert_eq!(log(&mut harness, "S")[5..], [&["6 s.own"][..], &both].concat());
    // All copies are removed, but the positions are still known.
    harness.purge("S", None, None, None);
    harness.crash();
    harness.publish("o.a");
    harness.advance(0);
    assert_eq!(log(&mut harness, "S"), ["9 o.a of O 7"]);
    assert_eq!(lag(&mut harness, "S"), [(0, 7), (0, 6)]);
    // A new stream with the same name is another origin.
    harness.request(Request::StreamDelete { stream: "O".into() });
    harness.advance(1);
    harness.stream("O", |_| {});
    harness.publish("o.a");
    harness.advance(0);
    assert_eq!(log(&mut harness, "S"), ["9 o.a of O 7", "10 o.a of O 1"]);
}

#[test]
fn copies_can_be_copied_further() {
    let mut harness = Harness::new();
    assert_eq!(harness.stream("C", mirror(source("B"))), None);
    assert_eq!(harness.stream("B", sources(vec![source("A")])), None);
    harness.stream("A", |_| {});
    harness.durable("C", "c", |_| {});
    harness.publish_many("a.x", 2);
    harness.advance(0);
    assert_eq!(harness.fetch("C", "c", 9), ["1.1.1 1", "1.2.2 0", "404 No Messages"]);
    let cycle = harness.update("A", |config| config.sources = vec![source("C")]);
    assert_eq!(cycle.as_deref(), Some("500 10052 detected cycle"));
}

#[test]
fn sources_can_have_subject_transforms_and_a_start() {
    let mut harness = Harness::new();
    harness.stream("O", |_| {});
    for subject in ["o.a", "o.b", "o.c", "o.a"] {
        harness.publish(subject);
    }
    let transform = |src: &str, dest: &str| SubjectTransform { src: src.into(), dest: dest.into() };
    let filtered = StreamSource {
        subject_transforms: vec![transform("o.a", "z.a"), transform("o.c", "")],
        opt_start_seq: 2,
        ..source("O")
    };
    assert_eq!(harness.stream("S", sources(vec![filtered.clone()])), None);
    assert_eq!(log(&mut harness, "S"), ["1 o.c of O 3", "2 z.a of O 4"]);
    assert_eq!(harness.stream("M", mirror(filtered)), None);
    assert_eq!(log(&mut harness, "M"), ["3 o.c", "4 z.a"]);
    let start = harness.broker.machine().stream("O").expect("a stream").state.last_ts;
    harness.advance(10);
    harness.publish("o.d");
    let late = StreamSource { opt_start_time: Some(start.replace(".000", ".005")), ..source("O") };
    assert_eq!(harness.stream("L", sources(vec![late])), None);
    assert_eq!(log(&mut harness, "L"), ["1 o.d of O 5"]);
}

#[test]
fn copying_from_a_work_queue_removes_its_messages() {
    let mut harness = Harness::new();
    harness.stream("W", |config| config.retention = Retention::Workqueue);
    harness.publish_many("w.a", 2);
    harness.stream("S", sources(vec![source("W")]));
    assert_eq!((harness.show("W").as_str(), harness.state("S").messages), ("0/0 3..2 0", 2));
}

#[test]
fn a_copy_waits_for_free_space() {
    let mut harness = Harness::new();
    harness.stream("O", |_| {});
    harness.publish_many("o.a", 3);
    harness.stream("S", |config| {
        (config.max_msgs, config.discard) = (2, crate::jetstream::api::Discard::New);
        config.sources = vec![source("O")];
    });
    assert_eq!(lag(&mut harness, "S"), [(1, 2)]);
    harness.delete_message("S", 1);
    assert_eq!(log(&mut harness, "S"), ["2 o.a of O 2", "3 o.a of O 3"]);
}

#[test]
fn lost_copies_are_made_again() {
    let mut harness = Harness::new();
    harness.stream("O", |_| {});
    harness.stream("S", sources(vec![source("O")]));
    harness.publish_many("o.a", 4);
    harness.turn(vec![Input::Faulted(Fault::LogTruncated { stream: "S".into(), last_seq: 2 })]);
    harness.publish("o.b");
    harness.advance(0);
    assert_eq!(log(&mut harness, "S")[2..], ["3 o.a of O 3", "4 o.a of O 4", "5 o.b of O 5"]);
}

#[test]
fn a_missing_origin_is_reported() {
    let mut harness = Harness::new();
    harness.stream("M", mirror(source("NOPE")));
    let info = harness.broker.machine().stream("M").expect("a stream");
    let mirror = info.mirror.expect("a mirror");
    assert_eq!((mirror.active_ns, mirror.error.map(|error| error.err_code)), (-1, Some(10_059)));
    let response = harness.request(Request::MessageGet { stream: "M".into(), by: MessageBy::Seq(1) });
    assert!(matches!(response, Response::Failed(_)));
}

fn copy_error(harness: &Harness, stream: &str) -> Option<u32> {
    let info = harness.broker.machine().stream(stream).expect("a stream");
    info.mirror.expect("a mirror").error.map(|error| error.err_code)
}

#[test]
fn a_copy_waits_with_an_error_until_the_server_has_space() {
    let mut harness = Harness::with(Limits { storage_bytes_max: Some(250), ..LIMITS });
    harness.stream("O", |_| {});
    harness.stream("X", |_| {});
    harness.publish_many("o.a", 3);
    harness.publish_many("x.a", 4);
    harness.stream("M", mirror(source("O")));
    assert_eq!((log(&mut harness, "M").len(), copy_error(&harness, "M")), (1, Some(10_023)));

    harness.purge("X", None, None, None);
    harness.advance(1000);
    assert_eq!((log(&mut harness, "M").len(), copy_error(&harness, "M")), (3, None));
}

#[test]
fn a_copy_above_max_msg_size_stops_the_mirror_until_the_limit_is_raised() {
    let mut harness = Harness::new();
    harness.stream("O", |_| {});
    harness.stream("M", |config| {
        mirror(source("O"))(config);
        config.max_msg_size = 3;
    });
    for payload in ["a", "long", "b"] {
        harness.publish_with("o.a", payload, &[]);
    }
    assert_eq!((log(&mut harness, "M").len(), copy_error(&harness, "M")), (1, Some(10_054)));

    assert_eq!(harness.update("M", |config| config.max_msg_size = -1), None);
    harness.advance(1000);
    assert_eq!((log(&mut harness, "M").len(), copy_error(&harness, "M")), (3, None));
}

#[test]
fn two_streams_cannot_read_through_one_consumer() {
    let consumer = SourceConsumer { name: "c".into(), deliver_subject: "copies".into() };
    let through = || mirror(StreamSource { consumer: Some(consumer.clone()), ..source("O") });

    let mut harness = Harness::new();
    assert_eq!(harness.stream("M", through()), None);
    assert_eq!(harness.update("M", through()), None);
    assert!(harness.stream("N", through()).is_some_and(|error| error.contains("stream M already reads")));
}

//! Memory streams: they work like file streams until the process ends.

use super::super::api::{Retention, Storage, StreamConfig};
use super::{Harness, LIMITS, Limits, MessageBy, S, waiting};
use crate::jetstream::{Fault, Input};

fn memory(config: &mut StreamConfig) {
    config.storage = Storage::Memory;
}

#[test]
fn a_memory_stream_writes_no_rows() {
    let mut harness = Harness::new();
    let before = harness.store.rows.clone();
    harness.stream("M", memory);
    harness.durable("M", "c", |_| {});
    harness.publish_many("m.a", 3);
    assert_eq!(harness.fetch("M", "c", 2), ["1.1.1 2", "1.2.2 1"]);
    harness.delete_message("M", 3);
    assert_eq!(harness.delete_message("M", 3).as_deref(), Some("400 10043 sequence 3 not found"));
    assert_eq!((harness.show("M").as_str(), harness.get("M", MessageBy::Seq(2))), ("2/40 1..3 1", Ok(2)));
    harness.advance(1000);
    assert_eq!(harness.store.rows, before);
}

#[test]
fn a_restart_deletes_a_memory_stream() {
    let mut harness = Harness::new();
    harness.stream("F", |_| {});
    harness.stream("M", memory);
    harness.durable("M", "c", |_| {});
    harness.publish_many("m.a", 3);
    harness.crash();
    assert_eq!(harness.broker.machine().stream_names().collect::<Vec<_>>(), ["F"]);
    assert_eq!(harness.pull("M", "c", waiting(1, S), 0), ["503"]);
    assert_eq!(harness.publish("m.a"), "503 m.a");
    assert_eq!(harness.stream("M", |config| config.max_msgs = 2), None, "as a file stream this time");
    assert_eq!(harness.publish("m.a"), "M 1");
    harness.crash();
    assert_eq!(harness.show("M"), "1/34 1..1 0");
}

#[test]
fn the_storage_type_cannot_change() {
    let mut harness = Harness::new();
    harness.stream("M", memory);
    let changed = harness.update("M", |config| config.storage = Storage::File);
    assert_eq!(changed.as_deref(), Some("500 10052 stream configuration update can not change storage type"));
}

#[test]
fn messages_of_a_memory_stream_are_removed_in_the_same_ways() {
    let mut harness = Harness::with(Limits { deliveries_per_step_max: 1, ..LIMITS });
    harness.stream("M", |config| {
        memory(config);
        (config.retention, config.max_msgs) = (Retention::Workqueue, 4);
    });
    harness.durable("M", "c", |_| {});
    harness.publish_many("m.a", 6);
    let taken = harness.take("M", "c", 2);
    harness.ack(&taken[0]);
    assert_eq!(harness.show("M"), "3/60 4..6 0");
    let (stream, consumer) = ("M".to_owned(), "c".to_owned());
    harness.turn(vec![Input::Faulted(Fault::ConsumerRolledBack { stream: stream.clone(), consumer })]);
    harness.turn(vec![Input::Faulted(Fault::LogTruncated { stream, last_seq: 5 })]);
    assert_eq!(harness.show("M"), "2/40 4..5 0");
    assert_eq!(harness.fetch("M", "c", 9), ["1.4.1 1", "1.5.2 0", "404 No Messages"]);
    assert_eq!(harness.purge("M", None, None, None), "2");
    assert_eq!(harness.error(super::Request::StreamDelete { stream: "M".into() }), None);
}

//! The rows of the index. All other tests use them too, because a run has only three messages here.

use super::*;
use crate::jetstream::Fault;
use cloudlysis_machine::store::Table;

fn index_rows(harness: &Harness) -> Vec<&Vec<u8>> {
    harness.store.rows.iter().filter(|((table, _), _)| *table == Table::JsIndex).map(|(_, row)| row).collect()
}

fn with_messages(limits: Limits, subjects: &[&str]) -> Harness {
    let mut harness = Harness::with(limits);
    harness.stream("S", |_| {});
    subjects.iter().for_each(|subject| drop(harness.publish(subject)));
    harness.advance(1);
    harness
}

#[test]
fn a_stream_stored_without_an_index_is_indexed_after_the_start() {
    let mut harness = with_messages(Limits { run_messages: usize::MAX, ..LIMITS }, &["s.a", "s.b"].repeat(5));
    assert!(index_rows(&harness).is_empty());
    harness.limits = LIMITS;
    harness.crash();
    harness.advance(1);
    let stream = &harness.broker.machine().durable().streams["S"];
    assert_eq!((stream.messages.len(), stream.recent.len(), stream.subject_count), (10, 1, 2));
}

#[test]
fn a_purged_subject_and_a_deleted_stream_leave_nothing_in_the_index() {
    let mut harness = with_messages(LIMITS, &["s.x", "s.anna.1", "s.y"].repeat(3));
    let has_name =
        |harness: &Harness| index_rows(harness).iter().any(|row| row.windows(4).any(|part| part == b"anna"));
    assert!(has_name(&harness));
    assert_eq!(harness.purge("S", Some("s.anna.>"), None, None), "3");
    harness.advance(1);
    assert!(!has_name(&harness) && !index_rows(&harness).is_empty());
    assert_eq!(harness.error(Request::StreamDelete { stream: "S".into() }), None);
    assert!(index_rows(&harness).is_empty());
}

#[test]
fn a_sequence_that_is_assigned_again_gets_its_new_subject() {
    let mut harness = with_messages(LIMITS, &["s.a", "s.a", "s.old"]);
    harness.turn(vec![Input::Faulted(Fault::LogTruncated { stream: "S".into(), last_seq: 2 })]);
    assert_eq!(harness.publish("s.new"), "S 3");
    harness.crash();
    let mut last = |subject: &str| harness.get("S", MessageBy::LastBySubject(subject.into())).ok();
    assert_eq!((last("s.old"), last("s.new")), (None, Some(3)));
}

#[test]
fn a_missing_row_halts_the_machine_before_it_answers() {
    let mut harness = with_messages(LIMITS, &["s.a", "s.b", "s.c"]);
    harness.broker =
        Driver::recover(LIMITS, &mut harness.store, Checks::InHandlersOnly, InjectedFaults::NONE)
            .expect("recovers");
    harness.store.rows.retain(|(table, _), _| *table != Table::JsIndex);
    let request = Request::MessageGet { stream: "S".into(), by: MessageBy::LastBySubject("s.b".into()) };
    let turn = harness.broker.turn(
        &mut harness.store,
        harness.now,
        vec![Input::Requested { reply: "r".into(), request }],
    );
    assert!(matches!(turn, Err(Halt::Corrupt { table: Table::JsIndex, .. })));
}

#[test]
fn a_turn_writes_one_run_and_lookups_cause_a_compaction() {
    let mut harness = with_messages(Limits { run_messages: 10, ..LIMITS }, &[]);
    let publish = |number: usize| {
        let subject = if number % 10 < 4 { "s.a" } else { "s.b" }.to_owned();
        Input::Published(Publish {
            subject,
            reply: None,
            headers: HeaderBlock::default(),
            payload: Bytes::new(),
        })
    };
    harness.turn((0..30).map(publish).collect());
    harness.turn(vec![publish(9); 5]);
    assert_eq!(harness.broker.machine().durable().streams["S"].recent.len(), 15);
    harness.advance(1);

    // Less than half of each run is removed, and each publish on `s.a` must skip those messages.
    let has_a = |harness: &Harness| index_rows(harness).iter().any(|row| row.starts_with(b"\0\x03s.a"));
    assert_eq!((harness.purge("S", Some("s.a"), None, None).as_str(), has_a(&harness)), ("12", true));
    for seq in 36..60 {
        harness.publish("s.a");
        harness.delete_message("S", seq);
    }
    assert!(!has_a(&harness));
}

//! Tests of recorded refusals: they are events in the event log, where every owner finds them.

use super::script::{only, response_to};
use super::{
    Command, EventLog, Harness, Outcome, Published, Style, add, command_row, commanded, harness, key_of,
    record, reserve, run_until_idle, subject, submit, unknown, words,
};
use crate::aggregate::registry::marks;
use crate::aggregate::{Aggregate, Input};
use cloudlysis_machine::wire::envelope::Read;
use cloudlysis_machine::wire::precondition::{Precondition, Versions};

/// A reservation by a saga, which compensates if it is refused.
fn reserve_for_saga(command_id: &str, qty: u64) -> Command {
    Command { record_refusal: true, ..reserve("tea", command_id, qty) }
}

fn event_types(log: &EventLog) -> Vec<String> {
    let messages = log.read(&subject(&add("tea", "c-1", 1)));
    messages.iter().flat_map(|message| message.events.iter().map(|event| event.kind.to_string())).collect()
}

fn with_stock(qty: u64) -> (EventLog, Harness<Aggregate>) {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", qty));
    (log, harness)
}

#[test]
pub(super) fn every_owner_answers_with_the_recorded_refusal() {
    let (mut log, mut first) = with_stock(3);
    let mut second = harness(&mut log);
    assert_eq!(submit(&mut second, &mut log, 2, reserve_for_saga("w-1", 4)), ["2: refused out_of_stock"]);
    assert_eq!(event_types(&log), ["stock_added", "command_refused"]);
    // There is enough stock now, but the first owner must find the recorded refusal.
    submit(&mut second, &mut log, 3, add("tea", "c-2", 5));
    assert_eq!(submit(&mut first, &mut log, 4, reserve_for_saga("w-1", 4)), ["4: refused out_of_stock"]);
    assert_eq!(event_types(&log), ["stock_added", "command_refused", "stock_added"], "INV-AGG-2");
}

#[test]
fn a_recorded_refusal_changes_the_version_and_not_the_state() {
    let (mut log, mut harness) = with_stock(3);
    let before = record(&harness, &key_of(&add("tea", "c-1", 3))).expect("a row");
    submit(&mut harness, &mut log, 2, reserve_for_saga("w-1", 4));
    let after = record(&harness, &key_of(&add("tea", "c-1", 3))).expect("a row");
    assert_eq!((after.version, after.last_seq, after.state), (2, 2, before.state));
    assert_eq!(command_row(&harness, &reserve_for_saga("w-1", 4)), None);
    assert_eq!(submit(&mut harness, &mut log, 3, add("tea", "c-2", 5)), ["3: accepted 3 v3"]);
}

#[test]
fn a_refusal_is_decided_again_after_a_conflict() {
    let (mut log, mut harness) = with_stock(3);
    let load = only(harness.turn([commanded(2, reserve_for_saga("w-1", 4))]));
    let tail = response_to(&mut log, &load);
    let append = only(harness.turn([tail]));
    assert_eq!(words(std::slice::from_ref(&append)), ["append after 1"]);
    log.other_writer(&add("tea", "r-1", 5), &[("stock_added", serde_json::json!({ "qty": 5 }))]);
    assert_eq!(run_until_idle(&mut harness, &mut log, vec![append]), ["2: accepted 3 v3"]);
    assert_eq!(event_types(&log), ["stock_added", "stock_added", "stock_reserved"]);
}

#[test]
fn the_stream_is_read_after_a_refusal_without_a_response() {
    for landed in [true, false] {
        let (mut log, mut harness) = with_stock(3);
        let load = only(harness.turn([commanded(2, reserve_for_saga("w-1", 4))]));
        let tail = response_to(&mut log, &load);
        let append = only(harness.turn([tail]));
        if landed {
            log.perform(&append);
        }
        harness.turn([unknown(&append)]);
        let (at, _) = harness.deadline().expect("a pause");
        let outputs = harness.advance(at.ms_since(harness.now.mono));
        assert_eq!(
            run_until_idle(&mut harness, &mut log, outputs),
            ["2: refused out_of_stock"],
            "landed: {landed}"
        );
        assert_eq!(event_types(&log), ["stock_added", "command_refused"]);
        assert_eq!(harness.mark_count(marks::AGGREGATE_FOUND_OWN), u64::from(landed));
    }
}

#[test]
fn a_new_store_reads_recorded_refusals_from_the_stream() {
    let (mut log, mut old) = with_stock(3);
    submit(&mut old, &mut log, 2, reserve_for_saga("w-1", 4));
    submit(&mut old, &mut log, 3, add("tea", "c-2", 5));
    let mut fresh = harness(&mut log);
    assert_eq!(submit(&mut fresh, &mut log, 4, reserve_for_saga("w-1", 4)), ["4: refused out_of_stock"]);
}

#[test]
fn the_stream_is_read_after_a_duplicate_refusal() {
    let (mut log, mut harness) = with_stock(3);
    let load = only(harness.turn([commanded(2, reserve_for_saga("w-1", 4))]));
    let tail = response_to(&mut log, &load);
    let append = only(harness.turn([tail]));
    log.perform(&append);
    let token = super::token(&append).expect("a request");
    let outcome = Outcome::Done(Published { seq: 2, duplicate: true });
    let outputs = harness.turn([Input::Appended { token, outcome }]);
    assert_eq!(words(&outputs), ["load 2.."]);
    assert_eq!(run_until_idle(&mut harness, &mut log, outputs), ["2: refused out_of_stock"]);
}

#[test]
fn a_recorded_refusal_does_not_make_an_aggregate_exist() {
    let with = |if_match, if_none_match, id| Command {
        precondition: Some(Precondition { if_match, if_none_match }),
        ..add("tea", id, 1)
    };
    let mut log = EventLog::new(Style::Single);
    let mut first = harness(&mut log);
    submit(&mut first, &mut log, 1, reserve_for_saga("w-1", 4));

    let mut second = harness(&mut log);
    for node in [&mut first, &mut second] {
        let read = Command { read: Some(Read::State), ..add("tea", "w-2", 1) };
        assert_eq!(submit(node, &mut log, 2, read), ["2: refused not_found"]);
        assert_eq!(
            submit(node, &mut log, 3, with(Some(Versions::Any), None, "c-1")),
            ["3: precondition failed at v0"]
        );
    }

    assert_eq!(submit(&mut first, &mut log, 4, with(None, Some(Versions::Any), "c-2")), ["4: accepted 2 v2"]);
    assert_eq!(
        submit(&mut first, &mut log, 5, with(None, Some(Versions::Any), "c-3")),
        ["5: precondition failed at v2"]
    );
}

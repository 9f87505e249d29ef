//! An event log whose loading takes longer than a command may wait.

use super::script::{only, response_to};
use super::{
    Aggregate, Config, EventLog, Harness, Input, LIMITS, Limits, Output, RequestId, Style, add, bind,
    commanded, config, harness, reserve, submit, words,
};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_machine::wire::precondition::{Precondition, Versions};
use serde_json::json;

const WAITS_MS: u64 = 1_000;

/// A node, and an article with five events.
fn with_many_events() -> (Harness<Aggregate>, EventLog) {
    let mut log = EventLog::new(Style::Single);
    for nth in 0..5 {
        log.other_writer(&add("tea", &format!("c-{nth}"), 1), &[("stock_added", json!({ "qty": 1 }))]);
    }
    let limits = Limits { loading_ms_max: WAITS_MS, ..LIMITS };
    let mut harness = Harness::new(Config { limits, ..config() });
    bind(&mut harness, &mut log);
    (harness, log)
}

#[test]
fn many_events_are_loaded_over_several_attempts() {
    let (mut harness, mut log) = with_many_events();
    for (attempt, reads) in [(1, "load 1.."), (2, "load 3..")] {
        let load = only(harness.turn([commanded(attempt, reserve("tea", "r-1", 5))]));
        assert_eq!(words(std::slice::from_ref(&load)), [reads], "what was read is kept");
        harness.advance_without_waking(WAITS_MS);
        let loaded = response_to(&mut log, &load);
        assert_eq!(words(&harness.turn([loaded])), [format!("{attempt}: busy loading")]);
    }
    let load = only(harness.turn([commanded(3, reserve("tea", "r-1", 5))]));
    let loaded = response_to(&mut log, &load);
    assert_eq!(words(&harness.turn([loaded])), ["append after 5"]);
}

#[test]
fn a_reload_from_the_first_event_is_not_interrupted() {
    let (mut harness, mut log) = with_many_events();
    log.messages.remove(&2);
    let reason = Reason::parse("the disk of n2").expect("a reason");
    let mut reply_texts = Vec::new();
    for attempt in 1..=8 {
        let (request, command) = (RequestId(attempt), add("tea", "gap-1", 1));
        let accept_gap = Input::GapAccepted { request, command, reason: reason.clone() };
        let mut outputs = harness.turn([accept_gap]);
        while let [request @ (Output::Load { .. } | Output::Append { .. })] = &outputs[..] {
            let response = response_to(&mut log, request);
            harness.advance_without_waking(WAITS_MS);
            outputs = harness.turn([response]);
        }
        reply_texts = words(&outputs);
        if reply_texts != [format!("{attempt}: busy loading")] {
            break;
        }
    }
    assert!(reply_texts[0].ends_with("refused gap_accepted"), "{reply_texts:?}");
}

#[test]
fn events_without_a_version_are_applied_and_not_counted() {
    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    let body = json!({
        "tenant_id": "acme", "aggregate_type": "stock", "aggregate_id": "tea", "event_type": "stock_added", "payload": { "qty": 2 },
    });
    let publish = |log: &mut EventLog| {
        log.store_message(&super::subject(&add("tea", "c-0", 1)), Default::default(), body.to_string())
    };

    publish(&mut log);
    let precondition = Some(Precondition { if_match: Some(Versions::OneOf(vec![1])), if_none_match: None });
    let at_version_1 = Command { precondition, ..add("tea", "c-0", 1) };
    assert_eq!(submit(&mut node, &mut log, 0, at_version_1), ["0: precondition failed at v0"]);

    assert_eq!(submit(&mut node, &mut log, 1, reserve("tea", "c-1", 2)), ["1: accepted 2 v1"]);
    publish(&mut log);
    assert_eq!(submit(&mut node, &mut log, 2, reserve("tea", "c-2", 2)), ["2: accepted 4 v2"]);
}

#[test]
fn a_repeated_version_without_a_command_is_dropped() {
    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    for _ in 0..2 {
        let body = json!({ "event_type": "stock_added", "payload": { "qty": 1 }, "version": 1 }).to_string();
        log.store_message(&super::subject(&add("tea", "c-0", 1)), Default::default(), body);
    }

    assert_eq!(submit(&mut node, &mut log, 1, reserve("tea", "c-1", 2)), ["1: refused out_of_stock"]);
}

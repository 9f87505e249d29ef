//! Tests of the binding to the event stream: when the node accepts commands, and when it stops.

use super::script::{only, response_to};
use super::{
    Config, EventLog, Harness, Input, LIMITS, Limits, Outcome, Style, add, bind, commanded, config, harness,
    is_idle, submit, unbound, words,
};
use crate::aggregate::registry::marks;
use crate::aggregate::{Aggregate, Timer};
use cloudlysis_consumer::consumer::NoStream;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Mono;
use serde_json::json;

/// Binds the node and returns the fence if it stops.
fn fence(harness: &mut Harness<Aggregate>, log: &mut EventLog) -> Option<Fence> {
    let inspect = only(harness.run_due_timers());
    let response = response_to(log, &inspect);
    match harness.try_turn([response]) {
        Ok(_) => None,
        Err(Halt::Fenced(fence)) => Some(fence),
        Err(halt @ (Halt::Store(_) | Halt::Corrupt { .. } | Halt::Broken(_))) => panic!("{halt}"),
    }
}

/// A node that has appended one message and was restarted.
fn restarted() -> (Harness<Aggregate>, EventLog) {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 3));
    harness.crash();
    (harness, log)
}

#[test]
fn commands_are_accepted_after_the_stream_was_inspected() {
    let (mut harness, mut log) = (unbound(), EventLog::new(Style::Single));
    assert_eq!(harness.deadline(), Some((Mono::ZERO, Timer::Bind)));
    assert_eq!(words(&harness.turn([commanded(1, add("tea", "c-1", 3))]))[0], "1: busy binding");
    let mut inspections = harness.advance(2 * LIMITS.response_timeout_ms);
    assert!(
        words(&inspections).iter().all(|word| word == "inspect") && inspections.len() > 1,
        "{inspections:?}"
    );
    let response = response_to(&mut log, &inspections.pop().expect("the last"));
    harness.turn([response]);
    assert_eq!((harness.machine().not_ready(), is_idle(&harness)), (None, true));
}

#[test]
fn the_node_waits_for_a_stream_that_does_not_exist_yet() {
    let (mut harness, mut log) = (unbound(), EventLog::new(Style::Single));
    let inspect = only(harness.run_due_timers());
    let token = super::token(&inspect).expect("a request");
    harness.turn([Input::Inspected { token, outcome: Outcome::Refused(NoStream) }]);
    assert_eq!(harness.machine().not_ready(), Some("stream_missing"));
    let inspect = only(harness.advance(LIMITS.backoff_ms_max));
    let response = response_to(&mut log, &inspect);
    harness.turn([response]);
    assert_eq!(harness.machine().not_ready(), None);
}

#[test]
fn a_replaced_truncated_or_deleted_stream_stops_the_node() {
    let stream = || "AGGREGATE_EVENTS".to_owned();
    let (mut harness, mut log) = restarted();
    log.incarnation = "2026|b".into();
    let (expected, found) = ("2026|a".into(), "2026|b".into());
    let replaced = Fence::StreamReplaced { stream: stream(), expected, found };
    assert_eq!(fence(&mut harness, &mut log), Some(replaced));

    let (mut harness, _) = restarted();
    let truncated = Fence::StreamTruncated { stream: stream(), seen_seq: 1, last_seq: 0 };
    assert_eq!(fence(&mut harness, &mut EventLog::new(Style::Single)), Some(truncated));

    let (mut harness, _) = restarted();
    let token = super::token(&only(harness.run_due_timers())).expect("a request");
    let halt = harness.try_turn([Input::Inspected { token, outcome: Outcome::Refused(NoStream) }]);
    assert_eq!(halt, Err(Fence::StreamGone { stream: stream() }.into()));

    let (mut harness, mut log) = restarted();
    log.incarnation = "2027|a".into();
    assert_eq!(fence(&mut harness, &mut log), None, "a restored stream is recognised by what it holds");

    let (mut harness, mut log) = restarted();
    assert_eq!(fence(&mut harness, &mut log), None, "the same stream is");
}

#[test]
fn a_stream_that_goes_backwards_is_inspected_again() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 3));
    // An older backup of the stream is restored while the node runs. It expects an earlier sequence and has no newer
    // messages.
    log = EventLog::new(Style::Single);
    let append = only(harness.turn([commanded(2, add("tea", "c-2", 3))]));
    let conflict = response_to(&mut log, &append);
    let load = only(harness.turn([conflict]));
    let tail = response_to(&mut log, &load);
    let outputs = harness.turn([tail]);
    assert_eq!(words(&outputs), ["inspect"], "nothing is appended to what may be another stream");
    let facts = response_to(&mut log, &outputs[0]);
    let halt = harness.try_turn([facts]).expect_err("its end is lost");
    assert!(matches!(halt, Halt::Fenced(Fence::StreamTruncated { .. })), "{halt}");
}

/// Moves the clock to the next audit and runs it.
fn audit(harness: &mut Harness<Aggregate>, log: &mut EventLog) -> Result<(), Halt> {
    let inspect = only(harness.advance(LIMITS.audit_ms));
    let response = response_to(log, &inspect);
    harness.try_turn([response]).map(drop)
}

#[test]
pub(super) fn a_rewritten_end_of_the_stream_stops_the_node() {
    let stream = || "AGGREGATE_EVENTS".to_owned();
    let rewrite = |log: &mut EventLog| {
        log.messages.clear();
        log.last_seq = 0;
        log.other_writer(&add("mug", "c-9", 1), &[("stock_added", json!({ "qty": 1 }))]);
    };
    let (mut node, mut log) = restarted();
    rewrite(&mut log);
    let replaced = Fence::MessageReplaced { stream: stream(), seq: 1 };
    assert_eq!(fence(&mut node, &mut log), Some(replaced.clone()), "INV-AGG-8");

    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    submit(&mut node, &mut log, 1, add("tea", "c-1", 3));
    assert_eq!(audit(&mut node, &mut log), Ok(()), "nothing has changed");
    rewrite(&mut log);
    assert_eq!(audit(&mut node, &mut log), Err(replaced.into()));
}

#[test]
pub(super) fn missing_events_stop_the_node() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 3));
    submit(&mut harness, &mut log, 2, add("tea", "c-2", 3));
    log.messages.remove(&1);
    let (stream, removed, known_removed) = ("AGGREGATE_EVENTS".to_owned(), 1, 0);
    let missing = Fence::MessagesRemoved { stream, removed, known_removed };
    assert_eq!(audit(&mut harness, &mut log), Err(missing.into()));
}

#[test]
pub(super) fn an_event_stored_at_a_lower_sequence_leads_to_an_inspection() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 3));
    submit(&mut harness, &mut log, 2, add("tea", "c-2", 3));
    // An older backup of the stream is restored. Only a message of another aggregate is missing.
    log.messages.remove(&2);
    log.last_seq = 1;
    let append = only(harness.turn([commanded(3, add("mug", "c-3", 1))]));
    let appended = response_to(&mut log, &append);
    let outputs = harness.turn([appended]);
    assert_eq!(words(&outputs), ["3: accepted 2 v1", "inspect"]);
    let facts = response_to(&mut log, &outputs[1]);
    let replaced = Fence::MessageReplaced { stream: "AGGREGATE_EVENTS".into(), seq: 2 };
    assert_eq!(harness.try_turn([facts]).map(drop), Err(replaced.into()));
}

#[test]
fn a_temporary_contradiction_does_not_stop_the_node() {
    let mut log = EventLog::new(Style::Single);
    let limits = Limits { confirm_ms: 10_000, ..LIMITS };
    let mut harness = Harness::<Aggregate>::new(Config { limits, ..config() });
    bind(&mut harness, &mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 3));
    // A server that has lost its cluster answers, and has no messages.
    let mut stale = EventLog::new(Style::Single);
    assert_eq!(audit(&mut harness, &mut stale), Ok(()));
    let reasons = (harness.machine().not_ready(), harness.mark_count(marks::AGGREGATE_CONTRADICTED));
    assert_eq!(reasons, (Some("binding"), 1));
    harness.advance_without_waking(LIMITS.backoff_ms_max);
    bind(&mut harness, &mut log);
}

#[test]
fn after_an_unanswered_audit_commands_wait_for_an_inspection() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let inspect = only(harness.advance(LIMITS.audit_ms));
    assert_eq!(harness.machine().not_ready(), None, "looking again holds nobody off");
    assert_eq!(harness.turn([super::unknown(&inspect)]), []);
    assert_eq!(words(&harness.turn([commanded(1, add("tea", "c-1", 3))])), ["1: busy binding"]);
    harness.advance_without_waking(LIMITS.backoff_ms_max);
    bind(&mut harness, &mut log);
}

#[test]
fn an_event_appended_during_an_inspection_is_no_contradiction() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    harness.turn([Input::ConnectionChanged { connected: false }]);
    let inspect = only(harness.turn([Input::ConnectionChanged { connected: true }]));
    let facts = response_to(&mut log, &inspect);
    let appended = response_to(&mut log, &append);
    assert_eq!(words(&harness.turn([appended])), ["1: accepted 1 v1"]);
    harness.turn([facts]);
    assert_eq!(harness.machine().not_ready(), None);
}

#[test]
fn a_command_in_flight_waits_until_the_stream_was_inspected() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    harness.turn([Input::ConnectionChanged { connected: false }, super::unknown(&append)]);
    // Another stream with the same name, also empty: the expected sequence would match.
    log.incarnation = "2026|b".into();
    let inspect = only(harness.turn([Input::ConnectionChanged { connected: true }]));
    assert_eq!(words(std::slice::from_ref(&inspect)), ["inspect"]);
    assert_eq!(
        words(&harness.advance(2 * LIMITS.backoff_ms_max)),
        ["1: unknown"],
        "and asked nothing of the stream"
    );
    let facts = response_to(&mut log, &inspect);
    let halt = harness.try_turn([facts]).expect_err("not ours");
    assert!(matches!(halt, Halt::Fenced(Fence::StreamReplaced { .. })), "{halt}");
    assert_eq!(log.messages.len(), 0);
}

#[test]
fn after_a_lost_connection_the_stream_is_inspected_again() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 3));
    harness.turn([Input::ConnectionChanged { connected: false }]);
    let replies = harness.turn([commanded(2, add("tea", "c-2", 3))]);
    assert_eq!(words(&replies), ["2: busy broker_disconnected"]);
    assert_eq!(harness.deadline(), None, "it is told when the connection is back");
    let inspect = harness.turn([Input::ConnectionChanged { connected: true }]);
    assert_eq!(words(&inspect), ["inspect"]);
    assert_eq!(harness.turn([super::unknown(&inspect[0])]), []);
    harness.advance_without_waking(LIMITS.backoff_ms_max);
    bind(&mut harness, &mut log);
}

#[test]
fn a_stopping_node_finishes_its_commands() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let append = only(harness.turn([commanded(1, add("tea", "c-1", 3)), commanded(2, add("tea", "c-2", 3))]));
    assert_eq!(harness.turn([Input::Stopped { deadline_ms: 10_000 }]), []);
    assert_eq!(words(&harness.turn([commanded(3, add("tea", "c-3", 3))])), ["3: busy draining"], "INV-DRN-1");
    let replies = super::run_until_idle(&mut harness, &mut log, vec![append]);
    assert_eq!(replies, ["1: accepted 1 v1", "2: accepted 2 v2", "drained, clean: true"]);
    assert_eq!(harness.advance(20_000), [], "reported once");
}

#[test]
pub(super) fn a_drain_with_unfinished_commands_is_reported_as_not_clean() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    harness.turn([Input::Stopped { deadline_ms: 1_000 }]);
    assert_eq!(words(&harness.advance(1_000)), ["drained, clean: false"], "INV-DRN-2, INV-DRN-3");
}

#[test]
fn an_invalid_checkpoint_halts() {
    let (mut harness, _) = restarted();
    harness.store.rows.insert((Table::Checkpoint, b"checkpoint:aggregate".to_vec()), b"x".to_vec());
    let halt = harness.recovered().expect_err("not a checkpoint");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Checkpoint, .. }), "{halt}");
}

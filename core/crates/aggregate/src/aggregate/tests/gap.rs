//! Tests of missing events, and of an operator who accepts them.

use super::{
    EventLog, Harness, Input, Outcome, RequestId, Stock, Style, add, config, harness, key_of, record,
    reserve, run_until_idle, subject, submit,
};
use crate::aggregate::registry::marks;
use crate::aggregate::{Aggregate, Inspection, Record, Reply, Tail};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::wire::envelope::{EventMessage, Gap, GapsAccepted};
use cloudlysis_machine::wire::headers::{COMMAND_FINGERPRINT, Headers};
use cloudlysis_manifest::program::contract::CommandRefused;
use serde_json::Value;

/// An operator accepts the missing events of the article `tea`.
fn accept(harness: &mut Harness<Aggregate>, log: &mut EventLog, request: u64) -> Vec<String> {
    let command = add("tea", &format!("gap-{request}"), 1);
    let reason = Reason::parse("the disk of n2").expect("a reason");
    let outputs = harness.turn([Input::GapAccepted { request: RequestId(request), command, reason }]);
    run_until_idle(harness, log, outputs)
}

fn state(harness: &Harness<Aggregate>) -> (u64, Value) {
    let row = record(harness, &key_of(&add("tea", "x", 1))).expect("a row");
    assert_eq!(row.behind, None);
    (row.version, row.state)
}

/// An article with five events, 2 pieces each, of which the third and fourth were lost afterwards. The returned node
/// has applied all of them.
fn with_lost_events() -> (Harness<Aggregate>, EventLog) {
    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    for nth in 1..=5 {
        submit(&mut node, &mut log, nth, add("tea", &format!("c-{nth}"), 2));
    }
    log.messages.retain(|seq, _| !(3..=4).contains(seq));
    (node, log)
}

fn messages(log: &EventLog) -> Vec<EventMessage> {
    log.read(&subject(&add("tea", "x", 1)))
}

#[test]
pub(super) fn commands_wait_until_missing_events_are_accepted() {
    let (_, mut log) = with_lost_events();
    let mut harness = harness(&mut log);
    let why = "1: unreadable sequence 5: version 5 follows version 2: events are missing";
    for request in 1..=2 {
        let reply_text = submit(&mut harness, &mut log, request, reserve("tea", "o-1", 6)).concat();
        assert_eq!(reply_text.get(1..why.len()), Some(&why[1..]), "INV-AGG-5");
    }
    assert_eq!(harness.mark_count(marks::AGGREGATE_UNREADABLE), 2);
    assert_eq!(accept(&mut harness, &mut log, 3), ["3: refused gap_accepted"]);
    let accepted = messages(&log).iter().find_map(GapsAccepted::of).expect("it is in the stream");
    assert_eq!(accepted.gaps, [Gap { from: 3, to: 4 }]);
    assert_eq!(submit(&mut harness, &mut log, 4, reserve("tea", "o-1", 6)), ["4: accepted 7 v7"]);
    let stock = Stock::of(messages(&log).iter().filter(|message| message.refusal().is_none()));
    assert_eq!((stock.on_hand, state(&harness)), (0, (7, stock.state())), "INV-AGG-6: what is left");
}

#[test]
fn an_accepted_gap_is_valid_for_every_node() {
    let (mut old_node, mut log) = with_lost_events();
    assert_eq!(accept(&mut harness(&mut log), &mut log, 1), ["1: refused gap_accepted"]);
    // One node has an empty data directory. The other had applied the events before they were lost.
    let mut fresh = harness(&mut log);
    for (node, request) in [(&mut fresh, 2), (&mut old_node, 3)] {
        let reply_text = submit(node, &mut log, request, reserve("tea", &format!("o-{request}"), 7)).concat();
        assert_eq!(reply_text, format!("{request}: refused out_of_stock"));
    }
    assert_eq!([&fresh, &old_node].map(|node| node.mark_count(marks::AGGREGATE_GAP_ACCEPTED)), [1, 1]);
    assert_eq!(state(&fresh), state(&old_node), "INV-AGG-6");
}

/// The article `tea`, as this node shows it to an operator.
fn inspect(node: &Harness<Aggregate>, log: &EventLog) -> Result<Record, String> {
    let (config, key) = (config(), key_of(&add("tea", "x", 1)));
    let definition = config.definitions.get(&key.kind).expect("a definition");
    let mut inspection = Inspection::start(&key, definition, config.gas_max, &node.store).expect("a row");
    loop {
        let from = inspection.next_seq();
        let messages = log.of(&inspection.subject).filter(|message| message.seq >= from).cloned().collect();
        if inspection.apply(&Tail { messages, complete: true }, &node.store) {
            return inspection.error.map_or(Ok(inspection.record), Err);
        }
    }
}

#[test]
fn every_node_shows_the_state_on_which_the_next_command_is_decided() {
    let (old_node, mut log) = with_lost_events();
    let (fresh, mut accepting) = (harness(&mut log), harness(&mut log));
    let shown = inspect(&fresh, &log).expect("a state");
    assert_eq!((shown.version, shown.behind.expect("a gap").gaps), (2, vec![Gap { from: 3, to: 4 }]));
    assert_eq!(accept(&mut accepting, &mut log, 1), ["1: refused gap_accepted"]);
    submit(&mut accepting, &mut log, 2, add("tea", "c-6", 1));
    let (stored_subject, last) = log.messages[&log.last_seq].clone();
    let stored_twice = log.store_message(&stored_subject, last.headers, last.payload);
    // The row of the old node contains the lost events.
    for node in [&fresh, &old_node, &accepting] {
        let shown = inspect(node, &log).expect("a state");
        assert_eq!((shown.last_seq, shown.behind), (stored_twice, None));
        assert_eq!((shown.version, shown.state), state(&accepting), "INV-AGG-6");
    }
    let mut other = messages(&log).pop().expect("a message");
    other.command_id = "another".parse().ok();
    log.store_message(&stored_subject, other.context.headers(&other.tenant), other.encode());
    let problem = inspect(&fresh, &log).expect("a state").behind.expect("a conflict").to_string();
    assert!(problem.starts_with("sequence 9: other events already have version 7"), "{problem}");
}

#[test]
fn other_events_with_a_version_that_is_taken_are_dropped_only_by_an_operator() {
    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    for (version, qty) in [(1, 1), (2, 2), (1, 1), (1, 40), (3, 3)] {
        let body =
            serde_json::json!({ "event_type": "stock_added", "payload": { "qty": qty }, "version": version });
        log.store_message(&subject(&add("tea", "x", 1)), Default::default(), body.to_string());
    }

    let response = submit(&mut node, &mut log, 1, reserve("tea", "o-1", 7)).concat();
    assert!(
        response.starts_with("1: unreadable sequence 4: other events already have version 1"),
        "{response}"
    );
    assert_eq!(accept(&mut node, &mut log, 2), ["2: refused gap_accepted"]);

    let mut fresh = harness(&mut log);
    assert_eq!(submit(&mut fresh, &mut log, 3, reserve("tea", "o-1", 7)), ["3: refused out_of_stock"]);
    assert_eq!(submit(&mut node, &mut log, 4, reserve("tea", "o-2", 6)), ["4: accepted 7 v5"]);
}

#[test]
fn a_repetition_with_more_events_is_no_copy() {
    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    let added = serde_json::json!({ "event_type": "stock_added", "payload": { "qty": 1 }, "version": 1, "command_id": "x" });
    let mut longer = added.clone();
    longer["further_events"] = serde_json::json!([added]);
    for body in [added, longer] {
        log.store_message(&subject(&add("tea", "x", 1)), Default::default(), body.to_string());
    }

    assert!(submit(&mut node, &mut log, 1, add("tea", "c-1", 1)).concat().starts_with("1: unreadable"));
    accept(&mut node, &mut log, 2);
    assert_eq!(submit(&mut node, &mut log, 3, add("tea", "c-1", 1)), ["3: accepted 4 v4"]);
}

#[test]
fn commands_that_an_earlier_release_has_accepted_after_such_a_repetition_stay() {
    let mut log = EventLog::new(Style::Single);
    let added = serde_json::json!({ "event_type": "stock_added", "payload": { "qty": 1 }, "version": 1, "command_id": "x" });
    let mut longer = added.clone();
    longer["further_events"] = serde_json::json!([added, added]);
    let own = serde_json::json!({ "event_type": "stock_added", "payload": { "qty": 5 }, "version": 2, "command_id": "c-1" });

    let tea = subject(&add("tea", "x", 1));
    let mut of_node = Headers::default();
    of_node.append(COMMAND_FINGERPRINT, "any");
    for (headers, body) in [(Headers::default(), added), (Headers::default(), longer), (of_node, own)] {
        log.store_message(&tea, headers, body.to_string());
    }

    let mut node = harness(&mut log);
    assert_eq!(submit(&mut node, &mut log, 1, reserve("tea", "c-2", 6)), ["1: accepted 4 v3"]);
}

#[test]
fn a_gap_that_does_not_exist_cannot_be_accepted() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 2));
    assert_eq!(accept(&mut harness, &mut log, 2), ["2: invalid no_gap"]);
    assert_eq!((log.last_seq, state(&harness).0), (1, 1));
}

#[test]
fn events_lost_after_a_gap_was_accepted_are_a_new_gap() {
    let (_, mut log) = with_lost_events();
    assert_eq!(accept(&mut harness(&mut log), &mut log, 1), ["1: refused gap_accepted"]);
    log.messages.remove(&2);
    let mut fresh = harness(&mut log);
    let reply_text = submit(&mut fresh, &mut log, 2, add("tea", "c-9", 1)).concat();
    assert!(
        reply_text.starts_with("2: unreadable sequence 5: version 5 follows version 1"),
        "INV-AGG-5: {reply_text}"
    );
    assert_eq!(accept(&mut fresh, &mut log, 3), ["3: refused gap_accepted"]);
    assert_eq!(submit(&mut fresh, &mut log, 4, add("tea", "c-9", 1)), ["4: accepted 8 v8"]);
}

#[test]
fn a_crash_while_a_gap_is_accepted_loses_nothing() {
    let (_, mut log) = with_lost_events();
    let mut harness = Harness::new(config());
    super::bind(&mut harness, &mut log);
    let command = add("tea", "gap-1", 1);
    let reason = Reason::parse("the disk of n2").expect("a reason");
    let mut outputs = harness.turn([Input::GapAccepted { request: RequestId(1), command, reason }]);
    for _ in 0..3 {
        let responses: Vec<Input> = outputs.iter().filter_map(|output| log.perform(output)).collect();
        harness.crash();
        super::bind(&mut harness, &mut log);
        outputs = harness.turn(responses);
    }
    let reply_text = accept(&mut harness, &mut log, 2).concat();
    assert_eq!(reply_text, "2: refused gap_accepted");
    assert_eq!(submit(&mut harness, &mut log, 3, add("tea", "c-9", 1)), ["3: accepted 7 v7"]);
}

#[test]
pub(super) fn an_unreadable_aggregate_is_no_refusal() {
    let unreadable = Reply::Unreadable { detail: "sequence 7: events are missing".into() };
    let unavailable =
        CommandRefused::Unavailable("aggregate_unreadable: sequence 7: events are missing".into());
    assert_eq!(unreadable.outcome(injected_faults()), Outcome::Refused(unavailable), "INV-AGG-5");
    assert_eq!(Reply::Unknown.outcome(injected_faults()), Outcome::Unknown);
    let busy = Reply::Busy { reason: "binding" };
    assert_eq!(busy.outcome(injected_faults()), Outcome::Refused(CommandRefused::Busy));
}

#[test]
fn stored_commands_keep_their_responses_despite_missing_events() {
    let (_, mut log) = with_lost_events();
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 2, add("tea", "c-9", 1));
    for (request, nth) in [(3, 2), (4, 5)] {
        let reply_text = submit(&mut harness, &mut log, request, add("tea", &format!("c-{nth}"), 2));
        assert_eq!(reply_text, [format!("{request}: accepted {nth} v{nth} again")]);
    }
}

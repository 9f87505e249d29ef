//! Single aggregates that are erased, and personal fields in errors.

use super::{
    Config, EventLog, Harness, Input, RequestId, Style, add, bind, command, commanded, config, harness,
    key_of, record, reserve, run_until_idle, shop_with, submit,
};
use crate::aggregate::{Aggregate, erasures_applied};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::envelope::Command;
use serde_json::{Value, json};

fn erase(node: &mut Harness<Aggregate>, log: &mut EventLog, id: &str, request: u64) -> Vec<String> {
    let command = add(id, &format!("erase-{request}"), 1);
    let reason = Reason::parse("request 17").expect("a reason");
    let outputs = node.turn([Input::ErasureRequested {
        request: RequestId(request),
        command,
        reason,
        may_be_new: false,
    }]);
    run_until_idle(node, log, outputs)
}

/// Erases the aggregate of this command, also if it has no events.
pub(super) fn erase_from_list(
    node: &mut Harness<Aggregate>,
    log: &mut EventLog,
    command: Command,
) -> Vec<String> {
    let reason = Reason::parse("request 17").expect("a reason");
    let outputs =
        node.turn([Input::ErasureRequested { request: RequestId(99), command, reason, may_be_new: true }]);
    run_until_idle(node, log, outputs)
}

/// A node that has the state of `tea` and both kinds of refusals.
fn with_tea(log: &mut EventLog) -> Harness<Aggregate> {
    let mut node = harness(log);
    submit(&mut node, log, 1, add("tea", "c-1", 2));
    submit(&mut node, log, 2, reserve("tea", "c-2", 9));
    submit(&mut node, log, 3, Command { record_refusal: true, ..reserve("tea", "c-3", 9) });
    assert_eq!(node.store.table(Table::Refusal).count(), 2);
    node
}

fn assert_nothing_is_left(node: &Harness<Aggregate>) {
    let row = record(node, &key_of(&add("tea", "x", 1)));
    assert!(row.is_none_or(|row| row.is_erased && row.state == Value::Null && row.behind.is_none()));
    assert_eq!(node.store.table(Table::Refusal).count(), 0);
    assert!(node.store.table(Table::Command).count() <= 1);
}

#[test]
fn every_node_refuses_commands_whichever_events_are_deleted() {
    for deleted in 0..=2 {
        let mut log = EventLog::new(Style::Single);
        let stale = with_tea(&mut log);
        let mut eraser = harness(&mut log);
        assert_eq!(erase(&mut eraser, &mut log, "tea", 4), ["4: accepted 3 v3"]);
        log.messages.retain(|seq, _| *seq > deleted);

        for mut node in [eraser, stale, harness(&mut log)] {
            assert_eq!(submit(&mut node, &mut log, 5, add("tea", "c-5", 1)), ["5: refused aggregate_erased"]);
            assert_eq!(erase(&mut node, &mut log, "tea", 6), ["6: accepted 3 v3 again"]);
            assert_nothing_is_left(&node);
        }
        assert_eq!(log.last_seq, 3, "`erased` stays the last event");
    }
}

#[test]
pub(super) fn an_announcement_clears_the_cache_and_ends_a_command_in_flight() {
    let mut log = EventLog::new(Style::Single);
    let mut node = with_tea(&mut log);
    let append = node.turn([commanded(4, add("tea", "c-4", 1))]);
    let late_response = log.perform(&append[0]).expect("it is stored");
    erase(&mut harness(&mut log), &mut log, "tea", 5);

    let aggregates = vec![key_of(&add("tea", "x", 1))];
    let outputs = node.turn([Input::Erased { aggregates, revision: Some(7) }, late_response]);
    assert_eq!(run_until_idle(&mut node, &mut log, outputs), ["4: unknown"]);
    assert_nothing_is_left(&node);
    assert_eq!(erasures_applied(&node.store), Ok(7));
}

#[test]
fn an_aggregate_with_a_gap_can_be_erased_but_none_without_events() {
    let mut log = EventLog::new(Style::Single);
    with_tea(&mut log);
    log.messages.remove(&1);

    let mut node = harness(&mut log);
    assert_eq!(erase(&mut node, &mut log, "tee", 1), ["1: invalid aggregate_not_found"]);
    assert_eq!(erase(&mut node, &mut log, "tea", 2), ["2: accepted 3 v3"]);
    assert_nothing_is_left(&node);
}

#[test]
fn a_command_erases_no_id_that_never_existed() {
    const PERSON: &str = "
aggregate: person
initial_state: {}
commands: { note: { events: [{ type: noted }] }, forget: { erase: true } }
events: { noted: {} }
";
    let definitions = shop_with(&[("aggregates/person.yaml", PERSON)]).aggregates;
    let of = |name: &str, id: &str| command("person", "p", name, id, json!({}));
    let mut log = EventLog::new(Style::Single);
    let [mut node, mut other] = [(); 2].map(|()| {
        let mut node = Harness::new(Config { definitions: definitions.clone(), ..config() });
        bind(&mut node, &mut log);
        node
    });

    // The recorded refusal of a saga does not make it exist.
    for (id, record_refusal) in [("c-1", false), ("c-2", true), ("c-3", false)] {
        let forget = Command { record_refusal, ..of("forget", id) };
        assert_eq!(submit(&mut node, &mut log, 1, forget), ["1: refused not_found"]);
    }

    assert_eq!(submit(&mut other, &mut log, 2, of("note", "c-4")), ["2: accepted 2 v2"]);
    assert_eq!(submit(&mut node, &mut log, 3, of("forget", "c-5")), ["3: accepted 3 v3"]);
}

#[test]
fn a_list_of_erasures_can_name_an_id_that_a_restore_has_lost() {
    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    assert_eq!(erase_from_list(&mut node, &mut log, add("tea", "erase", 1)), ["99: accepted 1 v1"]);
}

#[test]
fn no_error_quotes_a_personal_field() {
    const PERSON: &str = "
aggregate: person
initial_state: {}
commands:
  in_command: { events: [{ type: noted, payload: { email: = int(command.payload.email) } }] }
  in_event: { events: [{ type: counted, payload: = command.payload }] }
  in_schema: { events: [{ type: noted, payload: = command.payload }] }
events: { noted: {}, counted: { set: { n: = int(event.payload.email) } } }
schemas: { commands: { in_schema: { properties: { email: { pattern: '^b' } } } } }
";
    for name in ["in_command", "in_event", "in_schema"] {
        let is_quoted = |personal: &str| {
            let definitions =
                shop_with(&[("aggregates/person.yaml", &[PERSON, personal].concat())]).aggregates;
            let mut log = EventLog::new(Style::Single);
            let mut node = Harness::new(Config { definitions, ..config() });
            bind(&mut node, &mut log);

            let mut outputs =
                node.turn([commanded(1, command("person", "p", name, "c", json!({ "email": "anna@x" })))]);
            while let Some(response) = log.perform(&outputs[0]) {
                outputs = node.turn([response]);
            }
            format!("{outputs:?}").contains("anna@x")
        };
        assert_eq!((is_quoted(""), is_quoted("personal: [email]")), (true, false), "{name}");
    }
}

#[test]
fn nothing_that_follows_the_erasure_is_read() {
    let mut log = EventLog::new(Style::Single);
    let stale = with_tea(&mut log);
    erase(&mut harness(&mut log), &mut log, "tea", 4);
    for body in [r#"{"event_type": "stock_added", "version": 9}"#, "{"] {
        log.store_message(&super::subject(&add("tea", "x", 1)), Default::default(), body);
    }

    for mut node in [stale, harness(&mut log)] {
        assert_eq!(erase(&mut node, &mut log, "tea", 5), ["5: accepted 3 v3 again"]);
        assert_nothing_is_left(&node);
    }
}

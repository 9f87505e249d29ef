//! Tests of commands with a precondition on the version, and of command ids that were used for another command before.

use super::script::{only, response_to};
use super::{
    Command, CommandRow, EventLog, Style, add, command_row, commanded, harness, reserve, subject, submit,
    words,
};
use crate::aggregate::keys;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::headers::{COMMAND_FINGERPRINT, Headers};
use cloudlysis_machine::wire::precondition::{Precondition, Versions};
use serde_json::json;

fn if_version(version: u64, command: Command) -> Command {
    let if_match = Some(Versions::OneOf(vec![version]));
    Command { precondition: Some(Precondition { if_match, if_none_match: None }), ..command }
}

fn if_new(command: Command) -> Command {
    let if_none_match = Some(Versions::Any);
    Command { precondition: Some(Precondition { if_match: None, if_none_match }), ..command }
}

#[test]
fn a_command_with_a_failed_precondition_is_not_carried_out() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let add_tea = |id| add("tea", id, 1);
    assert_eq!(
        submit(&mut harness, &mut log, 1, if_version(1, add_tea("c-1"))),
        ["1: precondition failed at v0"]
    );
    assert_eq!(
        submit(&mut harness, &mut log, 2, if_new(add_tea("c-1"))),
        ["2: accepted 1 v1"],
        "its id is free"
    );
    assert_eq!(submit(&mut harness, &mut log, 3, if_new(add_tea("c-2"))), ["3: precondition failed at v1"]);
    assert_eq!(submit(&mut harness, &mut log, 4, if_version(1, add_tea("c-3"))), ["4: accepted 2 v2"]);
    assert_eq!(
        submit(&mut harness, &mut log, 5, if_version(1, add_tea("c-4"))),
        ["5: precondition failed at v2"]
    );
    assert_eq!(
        submit(&mut harness, &mut log, 6, if_version(1, add_tea("c-3"))),
        ["6: accepted 2 v2 again"],
        "it was done"
    );
    assert_eq!(log.last_seq, 2);
}

#[test]
fn a_precondition_is_checked_on_the_state_that_the_append_expects() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 1));
    // The precondition holds for the cached row, but not any more when the append arrives.
    let append = only(harness.turn([commanded(2, if_version(1, add("tea", "c-2", 1)))]));
    log.other_writer(&add("tea", "r-1", 5), &[("stock_added", json!({ "qty": 5 }))]);
    let conflict = response_to(&mut log, &append);
    let load = only(harness.turn([conflict]));
    let tail = response_to(&mut log, &load);
    assert_eq!(words(&harness.turn([tail])), ["2: precondition failed at v2"]);
    // The precondition does not hold for the cached row, but for the current state.
    log.other_writer(&add("tea", "r-2", 5), &[("stock_added", json!({ "qty": 5 }))]);
    assert_eq!(submit(&mut harness, &mut log, 3, if_version(3, add("tea", "c-3", 1))), ["3: accepted 4 v4"]);
}

#[test]
fn a_command_id_cannot_be_reused_for_another_command() {
    let mut log = EventLog::new(Style::Single);
    let mut first_node = harness(&mut log);
    submit(&mut first_node, &mut log, 1, add("tea", "c-1", 3));
    let another_command = add("tea", "c-1", 4);
    let reused_id = |request: u64| [format!("{request}: invalid command_id_reused")];
    assert_eq!(submit(&mut first_node, &mut log, 2, another_command.clone()), reused_id(2));
    assert_eq!(submit(&mut first_node, &mut log, 3, reserve("tea", "c-1", 3)), reused_id(3), "another name");
    first_node.crash();
    super::bind(&mut first_node, &mut log);
    assert_eq!(submit(&mut first_node, &mut log, 4, another_command.clone()), reused_id(4));
    let mut second_node = harness(&mut log);
    assert_eq!(submit(&mut second_node, &mut log, 5, another_command.clone()), reused_id(5));
    assert_eq!(submit(&mut second_node, &mut log, 6, add("tea", "c-1", 3)), ["6: accepted 1 v1 again"]);
    // Sagas derive ids from their steps. A repeated step counts as done, even if a changed manifest gave it another
    // payload.
    let of_saga = Command { record_refusal: true, ..another_command };
    assert_eq!(submit(&mut second_node, &mut log, 7, of_saga), ["7: accepted 1 v1 again"]);
    assert_eq!(log.last_seq, 1);
}

#[test]
fn the_id_of_a_refused_command_cannot_be_reused() {
    let reused_id = |request: u64| [format!("{request}: invalid command_id_reused")];
    for record_refusal in [false, true] {
        let mut log = EventLog::new(Style::Single);
        let mut first_node = harness(&mut log);
        let reservation = Command { record_refusal, ..reserve("tea", "c-1", 3) };
        assert_eq!(submit(&mut first_node, &mut log, 1, reservation.clone()), ["1: refused out_of_stock"]);
        for restart in 0..2 {
            assert_eq!(
                submit(&mut first_node, &mut log, 2, reserve("tea", "c-1", 4)),
                reused_id(2),
                "{restart}"
            );
            assert_eq!(
                submit(&mut first_node, &mut log, 3, add("tea", "c-1", 3)),
                reused_id(3),
                "another name, {restart}"
            );
            assert_eq!(
                submit(&mut first_node, &mut log, 4, reservation.clone()),
                ["4: refused out_of_stock"],
                "{restart}"
            );
            first_node.crash();
            super::bind(&mut first_node, &mut log);
        }
        if record_refusal {
            let mut second_node = harness(&mut log);
            assert_eq!(
                submit(&mut second_node, &mut log, 5, add("tea", "c-1", 3)),
                reused_id(5),
                "read from the stream"
            );
        }
        // Earlier releases stored only the code and the message.
        for ((table, _), row) in &mut first_node.store.rows {
            if *table == Table::Refusal {
                let text = String::from_utf8(row.clone()).expect("text");
                let (before, rest) = text.split_once(",\"fingerprint\":").expect("a fingerprint");
                let (_, after) = rest.split_once('}').expect("an object");
                *row = format!("{before}}}{after}").into_bytes();
            }
        }
        assert_eq!(submit(&mut first_node, &mut log, 6, add("tea", "c-1", 3)), ["6: refused out_of_stock"]);
    }
}

/// Earlier releases stored neither the fingerprint header nor the fingerprint in the row.
#[test]
fn rows_and_messages_without_fingerprints_are_accepted() {
    let mut log = EventLog::new(Style::Single);
    let mut first_node = harness(&mut log);
    let command = add("tea", "c-1", 3);
    submit(&mut first_node, &mut log, 1, command.clone());
    let (stored_subject, mut stored) = log.messages[&1].clone();
    assert_eq!(stored_subject, subject(&command));
    stored.headers =
        stored.headers.iter().filter(|(name, _)| *name != COMMAND_FINGERPRINT).collect::<Headers>();
    log.messages.insert(1, (stored_subject, stored));
    let mut second_node = harness(&mut log);
    assert_eq!(submit(&mut second_node, &mut log, 2, add("tea", "c-1", 4)), ["2: accepted 1 v1 again"]);

    let Command { tenant, aggregate, id, command_id, .. } = &command;
    let key = (Table::Command, keys::command(tenant, aggregate, id, command_id));
    first_node.store.rows.get_mut(&key).expect("a row").truncate(16);
    assert_eq!(
        command_row(&first_node, &command),
        Some(CommandRow { seq: 1, version: 1, fingerprint: None, reply: None, caller: None })
    );
    assert_eq!(submit(&mut first_node, &mut log, 3, add("tea", "c-1", 4)), ["3: accepted 1 v1 again"]);
}

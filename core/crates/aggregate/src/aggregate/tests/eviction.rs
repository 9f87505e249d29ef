//! A full cache removes aggregates, and callers do not notice it.

use super::{
    Aggregate, EventLog, Harness, Input, Style, Table, add, commanded, harness, is_idle, key_of, record,
    reserve, run_until_idle, submit,
};

fn evict(harness: &mut Harness<Aggregate>) {
    harness.turn([Input::CacheFull]);
    harness.advance(100);
}

#[test]
pub(super) fn the_older_half_is_removed_and_its_commands_are_still_known() {
    let mut log = EventLog::new(Style::Forgetful);
    let mut harness = harness(&mut log);
    let commands = ["mug", "tea", "cup", "pot"].map(|id| add(id, "first", 5));
    for command in &commands {
        submit(&mut harness, &mut log, 1, command.clone());
    }

    evict(&mut harness);
    assert!(is_idle(&harness));
    let has_row = commands.each_ref().map(|command| record(&harness, &key_of(command)).is_some());
    assert_eq!(has_row, [false, false, true, true]);
    assert_eq!(harness.store.table(Table::Command).count(), 2, "INV-AGG-12");

    for (seq, command) in (1..).zip(commands) {
        assert_eq!(submit(&mut harness, &mut log, 2, command), [format!("2: accepted {seq} v1 again")]);
    }
    evict(&mut harness);
    assert_eq!(submit(&mut harness, &mut log, 3, reserve("mug", "r-1", 5)), ["3: accepted 5 v2"]);
}

#[test]
fn recently_changed_aggregates_stay_although_they_have_a_batch_of_their_own() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let old = (0..512).map(|number| add(&format!("old-{number}"), "first", 5));
    let recent = ["tea", "wine"].map(|id| add(id, "first", 5));
    for command in old.chain(recent.clone()) {
        submit(&mut harness, &mut log, 1, command);
    }

    evict(&mut harness);
    assert_eq!(harness.store.table(Table::Aggregate).count(), 258);
    assert!(recent.iter().all(|command| record(&harness, &key_of(command)).is_some()));
}

#[test]
fn an_aggregate_with_a_command_in_flight_stays() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let first = add("tea", "first", 5);
    submit(&mut harness, &mut log, 1, first.clone());

    let append = harness.turn([commanded(2, add("tea", "second", 5))]);
    evict(&mut harness);
    assert_eq!(run_until_idle(&mut harness, &mut log, append), ["2: accepted 2 v2"]);
    assert_eq!(submit(&mut harness, &mut log, 3, first), ["3: accepted 1 v1 again"]);
}

#[test]
fn refusals_of_aggregates_that_do_not_exist_are_removed_too() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, reserve("unknown", "r-1", 1));
    assert_eq!(harness.store.table(Table::Refusal).count(), 1);

    evict(&mut harness);
    assert_eq!(harness.store.table(Table::Refusal).count(), 0);
}

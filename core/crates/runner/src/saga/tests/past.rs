//! Tests of instances with more work items than a row can contain, and of rows of earlier releases.

use super::{
    Harness, Input, Instance, Status, TestMachine, Work, WorkState, cancelled, checkout, end, ended,
    happened, harness, instance, placed, tenant, work,
};
use crate::saga::{WORKS_KEPT, keys};
use cloudlysis_machine::store::Table;
use serde_json::Value;

/// A saga with any number of bills. All of its work items except the notes have a compensation.
pub(super) const YEARS: &str = "
saga: years
correlate: { order.order_placed: event.aggregate_id, order.order_confirmed: event.aggregate_id, order.order_cancelled: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: slow, command: { aggregate: stock, id: tea, name: add } }] }
  order.order_confirmed:
    work:
      - { name: bill, command: { aggregate: stock, id: tea, name: add } }
      - { name: note, command: { aggregate: stock, id: tea, name: add } }
  order.order_cancelled: { compensate: true }
compensation:
  slow:
    work:
      - { name: hurry, command: { aggregate: stock, id: tea, name: release } }
      - { name: tell, command: { aggregate: stock, id: tea, name: release } }
  bill: { work: [{ name: back, command: { aggregate: stock, id: tea, name: release } }] }
";

const BILLS: usize = 100;

fn years(harness: &Harness<TestMachine>) -> Instance {
    instance(harness, "years", "o-1").expect("an instance")
}

pub(super) fn in_flight(harness: &Harness<TestMachine>) -> Vec<Work> {
    years(harness).works.into_iter().filter(|work| work.state == WorkState::InFlight).collect()
}

fn row_bytes(harness: &Harness<TestMachine>) -> usize {
    let key = keys::saga(&tenant(), &"years".parse().expect("a name"), &"o-1".parse().expect("an id"));
    harness.store.row(Table::Saga, &key).expect("a row").len()
}

/// An instance whose first work item is still in flight after many bills.
pub(super) fn billed() -> Harness<TestMachine> {
    let mut harness = harness();
    harness.turn([happened("years", "o-1", "order_placed", "c-0")]);
    let mut bytes = Vec::new();
    for nth in 0..BILLS {
        harness.turn([happened("years", "o-1", "order_confirmed", &format!("c-{}", nth + 1))]);
        for work in in_flight(&harness).split_off(1) {
            harness.turn([ended("years", "o-1", &work, true)]);
        }
        bytes.push(row_bytes(&harness));
    }
    let grown = bytes[BILLS - 1] - bytes[BILLS / 2];
    assert!(grown < WORKS_KEPT * 4, "a row grows with its age, by {grown} bytes");
    harness
}

#[test]
fn any_number_of_work_items_is_compensated_last_first() {
    let mut harness = billed();
    let instance = years(&harness);
    assert_eq!((instance.requested, instance.works.len()), (1 + 2 * BILLS as u64, WORKS_KEPT));
    let bills_in_row = instance.works.iter().filter(|work| work.name.as_str() == "bill").count();
    assert_eq!(harness.store.table(Table::SagaDone).count(), BILLS - bills_in_row, "and no notes");
    // The first work item ends last, and is compensated last all the same.
    let slow = in_flight(&harness).remove(0);
    harness.turn([ended("years", "o-1", &slow, true)]);
    harness.turn([happened("years", "o-1", "order_confirmed", "c-last")]);
    for work in in_flight(&harness) {
        harness.turn([ended("years", "o-1", &work, true)]);
    }
    harness.crash();
    let mut output = harness.turn([happened("years", "o-1", "order_cancelled", "c-end")]);
    while let Some(work) = in_flight(&harness).first() {
        output.extend(harness.turn([ended("years", "o-1", work, true)]));
    }
    let mut all = vec!["asks back"; BILLS + 1];
    all.extend(["asks hurry", "asks tell"]);
    assert_eq!(output, all, "INV-SAGA-3");
    assert_eq!(
        (years(&harness).status, harness.store.table(Table::SagaDone).count()),
        (Status::Compensated, 0)
    );
}

#[test]
fn an_instance_of_an_earlier_release_continues_and_compensates() {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    end(&mut harness, "o-1", "reserve", true);
    end(&mut harness, "o-1", "charge", true);
    harness.turn([cancelled("o-1")]);
    end(&mut harness, "o-1", "confirm", false);
    let key = keys::saga(&tenant(), &"checkout".parse().expect("a name"), &"o-1".parse().expect("an id"));
    let mut row: Value =
        serde_json::from_slice(harness.store.row(Table::Saga, &key).expect("a row")).expect("JSON");
    row.as_object_mut().expect("a record").remove("asked");
    for work in row["works"].as_array_mut().expect("works") {
        let work = work.as_object_mut().expect("a record");
        work.remove("nth");
        work.remove("undoes");
    }
    harness.store.rows.insert((Table::Saga, key), row.to_string().into_bytes());
    harness.crash();
    assert_eq!(checkout(&harness, "o-1").works.iter().map(|work| work.nth).collect::<Vec<_>>(), [0, 1, 2, 3]);
    let refund = work(&harness, "o-1", "refund");
    let refused = super::undoing::replayed(ended("checkout", "o-1", &refund, false));
    assert_eq!(harness.turn([refused]), ["asks refund"], "INV-SAGA-11");
    assert_eq!(end(&mut harness, "o-1", "refund", true), ["asks release"]);
    assert_eq!(end(&mut harness, "o-1", "release", true), [""; 0]);
    assert_eq!(checkout(&harness, "o-1").status, Status::Compensated);
}

#[test]
fn only_a_refused_compensation_is_requested_again() {
    let mut harness = harness();
    harness.turn([happened("years", "o-1", "order_placed", "c-0")]);
    let slow = in_flight(&harness).remove(0);
    harness.turn([ended("years", "o-1", &slow, true)]);
    let output = harness.turn([happened("years", "o-1", "order_cancelled", "c-1")]);
    assert_eq!(output, ["asks hurry", "asks tell"]);
    let [hurry, tell] = <[Work; 2]>::try_from(in_flight(&harness)).expect("two");
    harness.turn([ended("years", "o-1", &hurry, true)]);
    let refused: Input = super::undoing::replayed(ended("years", "o-1", &tell, false));
    assert_eq!(harness.turn([refused]), ["asks tell"]);
    let retried = in_flight(&harness).remove(0);
    assert_ne!(retried.id, tell.id, "the service takes a known id for a call it has answered");
    harness.turn([ended("years", "o-1", &retried, true)]);
    assert_eq!(years(&harness).status, Status::Compensated);
}

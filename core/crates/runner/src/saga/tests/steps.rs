//! Tests of the ids of work items: they depend on the instance and the step, not on the cause.

use super::{
    Harness, Input, TestMachine, cancelled, checkout, end, ended, happened, harness, instance, name, placed,
    requested, tenant, work,
};
use crate::saga::{Instance, keys};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::id::CommandId;
use serde_json::Value;

/// The id of the refund that a checkout requests.
fn refund(harness: &Harness<TestMachine>) -> CommandId {
    work(harness, "o-1", "refund").id
}

fn charged() -> Harness<TestMachine> {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    end(&mut harness, "o-1", "reserve", true);
    end(&mut harness, "o-1", "charge", true);
    harness
}

#[test]
pub(super) fn a_step_has_the_same_id_for_every_cause() {
    // Three causes of the refund: the order cannot be confirmed, the parcel fails, or the customer cancels first.
    let mut unconfirmed = charged();
    end(&mut unconfirmed, "o-1", "confirm", false);
    let mut unshipped = charged();
    end(&mut unshipped, "o-1", "confirm", true);
    end(&mut unshipped, "o-1", "parcel", false);
    end(&mut unshipped, "o-1", "reject", true);
    let mut cancelled_first = harness();
    cancelled_first.turn([placed("o-1")]);
    end(&mut cancelled_first, "o-1", "reserve", true);
    cancelled_first.turn([cancelled("o-1")]);
    end(&mut cancelled_first, "o-1", "charge", true);
    let refunds = [refund(&unconfirmed), refund(&unshipped), refund(&cancelled_first)];
    assert!(refunds.iter().all(|id| *id == refunds[0]), "INV-SAGA-13: {refunds:?}");
    let works = checkout(&unshipped, "o-1").works;
    let (saga, order) = ("checkout".parse().expect("a name"), "o-1".parse().expect("an id"));
    let instance = checkout(&unshipped, "o-1");
    for work in &works {
        assert!(instance.has_asked_for((&tenant(), &saga, &order), &work.id), "INV-SAGA-13: {work:?}");
    }
    assert!(!instance.has_asked_for((&tenant(), &saga, &order), &CommandId::derive(&["x"])));
}

#[test]
fn every_request_of_a_step_has_its_own_id() {
    let mut harness = harness();
    harness.turn([happened("much", "o-1", "order_placed", "c-0")]);
    harness.turn([happened("much", "o-1", "order_confirmed", "c-1")]);
    let ids: std::collections::BTreeSet<CommandId> = instance(&harness, "much", "o-1")
        .expect("an instance")
        .works
        .into_iter()
        .map(|work| work.id)
        .collect();
    assert_eq!(ids.len(), 32);
}

#[test]
fn an_instance_with_another_start_has_other_ids() {
    let reserve = |at: Option<u64>, cause: &str| {
        let mut harness = harness();
        let Input::Happened(mut event) = happened("checkout", "o-1", "order_placed", cause) else {
            panic!("an event")
        };
        event.at = at.map(cloudlysis_machine::time::Wall::from_ms);
        harness.turn([Input::Happened(event)]);
        work(&harness, "o-1", "reserve").id
    };
    assert_eq!(reserve(Some(7), "a"), reserve(Some(7), "b"), "the time says which instance it is");
    assert_ne!(reserve(Some(7), "a"), reserve(Some(8), "a"));
    assert_eq!(reserve(None, "a"), reserve(None, "a"));
    assert_ne!(reserve(None, "a"), reserve(None, "b"), "without a time, what it began with does");
}

/// The row has no `steps`, as in the previous release.
#[test]
fn an_instance_of_an_earlier_release_keeps_its_ids() {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    let (saga, order) = ("checkout".parse().expect("a name"), "o-1".parse().expect("an id"));
    let key = keys::saga(&tenant(), &saga, &order);
    let mut row: Value =
        serde_json::from_slice(harness.store.row(Table::Saga, &key).expect("a row")).expect("JSON");
    let steps = row.as_object_mut().expect("an object").remove("steps");
    assert!(steps.is_some());
    let row = row.to_string().into_bytes();
    harness.store.rows.insert((Table::Saga, key), row);
    harness.crash();
    let reserve = work(&harness, "o-1", "reserve");
    harness.turn([ended("checkout", "o-1", &reserve, true)]);
    let Instance { began_at, steps, .. } = checkout(&harness, "o-1");
    let cause = format!("work/{}", reserve.id);
    let parts = ["acme", "checkout", "o-1", &cause, "0", "charge"];
    assert_eq!((work(&harness, "o-1", "charge").id, steps), (CommandId::derive_at(began_at, &parts), None));
    assert_eq!(requested(&harness).iter().map(name).collect::<Vec<_>>(), ["reserve", "charge"]);
}

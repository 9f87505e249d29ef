//! Tests of every arrow in the diagram of the module `saga`, and of its invariants.

use super::{
    Committed, Harness, Input, Instance, Reported, Status, TestMachine, WorkState, cancelled, checkout, end,
    ended, happened, harness, harness_with, instance, last_payload, placed, requested, work,
};
use crate::saga::registry::marks;
use crate::saga::{Dispatch, WORKS_MAX, keys};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::quick_or_full;
use serde_json::{Value, json};

const NOTHING: [&str; 0] = [];

/// A checkout whose stock is reserved and whose card is charged. Its confirmation is in flight.
fn charged() -> Harness<TestMachine> {
    let mut harness = harness();
    assert_eq!(harness.turn([placed("o-1")]), ["asks reserve"]);
    assert_eq!(end(&mut harness, "o-1", "reserve", true), ["asks charge"]);
    assert_eq!(end(&mut harness, "o-1", "charge", true), ["asks confirm"]);
    harness
}

fn causes(harness: &Harness<TestMachine>) -> usize {
    harness.store.table(Table::SagaCause).count()
}

#[test]
fn a_checkout_goes_from_step_to_step_and_completes() {
    let mut harness = charged();
    assert_eq!(checkout(&harness, "o-1").status, Status::Running);
    assert_eq!(end(&mut harness, "o-1", "confirm", true), ["asks parcel"]);
    assert_eq!(end(&mut harness, "o-1", "parcel", true), ["asks ship", "asks sell", "asks receipt"]);
    assert_eq!(end(&mut harness, "o-1", "ship", true), NOTHING);
    assert_eq!(end(&mut harness, "o-1", "sell", true), NOTHING);
    let Instance { status, state, works, .. } = checkout(&harness, "o-1");
    assert_eq!(status, Status::Completed);
    assert_eq!(state["charge"], json!(format!("from {}", works[1].id)));
    let names: Vec<&str> = works.iter().map(|work| work.name.as_str()).collect();
    assert_eq!(names, ["reserve", "charge", "confirm", "parcel", "ship", "sell", "receipt"]);
    assert_eq!(causes(&harness), 0, "what is finished need not remember what it applied");
    end(&mut harness, "o-1", "receipt", true);
    assert_eq!(work(&harness, "o-1", "receipt").state, WorkState::Done, "how it ended is known all the same");
}

#[test]
pub(super) fn an_effect_is_dispatched_in_the_commit_if_the_outbox_is_empty() {
    let mut harness = harness_with(Dispatch::Commit);
    assert_eq!(harness.turn([placed("o-1")]), ["asks reserve"]);
    assert_eq!(end(&mut harness, "o-1", "reserve", true), ["hands over charge"]);
    assert_eq!(end(&mut harness, "o-1", "charge", true), ["asks confirm"]);
    assert_eq!(end(&mut harness, "o-1", "confirm", true), ["hands over parcel"]);
    let output = end(&mut harness, "o-1", "parcel", true);
    assert_eq!(output, ["asks ship", "asks sell", "asks receipt"], "INV-SAGA-5");
    let dispatched = checkout(&harness, "o-1").works.iter().map(|work| work.handed_over).collect::<Vec<_>>();
    assert_eq!(dispatched, [false, true, false, true, false, false, false]);
}

#[test]
fn only_a_starting_event_starts_an_instance() {
    let mut harness = harness();
    assert_eq!(harness.turn([cancelled("o-1")]), NOTHING);
    assert_eq!(
        (instance(&harness, "checkout", "o-1"), harness.mark_count(marks::SAGA_UNCORRELATED)),
        (None, 1)
    );
    assert_eq!(harness.turn([placed("o-1"), placed("o-2")]), ["asks reserve", "asks reserve"]);

    let missing = harness.turn([happened("ghost", "o-1", "order_placed", "c")]);
    assert!(missing[0].starts_with("poisoned by unknown_saga"), "{missing:?}");
}

#[test]
pub(super) fn a_cause_is_applied_once() {
    let mut harness = harness();
    assert_eq!(harness.turn([placed("o-1"), placed("o-1")]), ["asks reserve"], "INV-SAGA-1");
    harness.crash();
    assert_eq!(harness.turn([placed("o-1")]), NOTHING, "INV-SAGA-1");
    let reserve = work(&harness, "o-1", "reserve");
    let repeated = ended("checkout", "o-1", &reserve, true);
    assert_eq!(harness.turn([repeated.clone(), repeated.clone()]), ["asks charge"]);
    assert_eq!(harness.turn([repeated, ended("checkout", "o-1", &reserve, false)]), NOTHING);
    assert_eq!((requested(&harness).len(), harness.mark_count(marks::SAGA_DUPLICATE_CAUSE)), (2, 5));
}

#[test]
fn requests_commit_with_the_state_or_not_at_all() {
    let mut ids = Vec::new();
    for landed in [Committed::Yes, Committed::No] {
        let mut harness = harness();
        assert_eq!(harness.turn_without_response(landed, [placed("o-1")]), NOTHING);
        let is_committed = landed == Committed::Yes;
        assert_eq!(instance(&harness, "checkout", "o-1").is_some(), is_committed, "INV-SAGA-4");
        assert_eq!(requested(&harness).len(), usize::from(is_committed), "INV-SAGA-4");
        harness.turn([placed("o-1")]);
        ids.push(work(&harness, "o-1", "reserve").id);
    }
    assert_eq!(ids[0], ids[1], "a cause applied again asks for the same work");
}

#[test]
fn failed_work_that_may_have_been_done_is_compensated() {
    for (in_doubt, undone) in [(false, "asks release"), (true, "asks refund")] {
        let mut harness = harness();
        harness.turn([placed("o-1")]);
        end(&mut harness, "o-1", "reserve", true);
        let mut failed = ended("checkout", "o-1", &work(&harness, "o-1", "charge"), false);
        if let Input::Ended(ended) = &mut failed {
            ended.in_doubt = in_doubt;
        }
        assert_eq!(harness.turn([failed]), ["asks reject"]);
        assert_eq!(end(&mut harness, "o-1", "reject", true), [undone], "INV-SAGA-3");
    }
}

#[test]
pub(super) fn a_finished_instance_ignores_every_later_event() {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    assert_eq!(end(&mut harness, "o-1", "reserve", false), ["asks reject"]);
    assert_eq!(end(&mut harness, "o-1", "reject", true), NOTHING);
    let finished = checkout(&harness, "o-1");
    assert_eq!(finished.status, Status::Compensated);
    assert_eq!(harness.turn([placed("o-1"), cancelled("o-1")]), NOTHING, "INV-SAGA-2");

    let mut after = checkout(&harness, "o-1");
    let missed = Vec::from_iter(after.missed.drain(..).map(|trigger| trigger.to_string()));
    assert_eq!(missed, ["order.order_cancelled"]);
    assert_eq!((after, harness.mark_count(marks::SAGA_ABSORBED)), (finished, 2));
}

#[test]
pub(super) fn steps_are_compensated_last_first_and_one_at_a_time() {
    let mut harness = charged();
    // The confirmation comes too late: the customer cancelled.
    assert_eq!(end(&mut harness, "o-1", "confirm", false), ["asks refund"], "INV-SAGA-3");
    assert_eq!(end(&mut harness, "o-1", "refund", true), ["asks release"]);
    assert!(matches!(checkout(&harness, "o-1").status, Status::Compensating { remaining: 0, .. }));
    assert_eq!(end(&mut harness, "o-1", "release", true), NOTHING);
    assert_eq!(checkout(&harness, "o-1").status, Status::Compensated);
    assert_eq!((causes(&harness), harness.mark_count(marks::SAGA_COMPENSATED)), (0, 1));
}

#[test]
fn work_that_was_not_done_is_not_compensated() {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    end(&mut harness, "o-1", "reserve", true);
    assert_eq!(end(&mut harness, "o-1", "charge", false), ["asks reject"]);
    assert_eq!(end(&mut harness, "o-1", "reject", true), ["asks release"], "no refund");
    assert_eq!(end(&mut harness, "o-1", "release", true), NOTHING);
    assert_eq!(checkout(&harness, "o-1").status, Status::Compensated);
}

#[test]
pub(super) fn compensation_waits_until_nothing_is_in_flight() {
    for charged in [true, false] {
        let mut harness = harness();
        harness.turn([placed("o-1")]);
        end(&mut harness, "o-1", "reserve", true);
        assert_eq!(harness.turn([cancelled("o-1")]), NOTHING, "INV-SAGA-3: the charge may happen");
        assert_eq!(harness.mark_count(marks::SAGA_COMPENSATION_WAITED), 1);
        let undone = if charged { "asks refund" } else { "asks release" };
        assert_eq!(end(&mut harness, "o-1", "charge", charged), [undone]);
    }
}

#[test]
fn the_result_of_work_that_ends_during_compensation_is_stored() {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    end(&mut harness, "o-1", "reserve", true);
    harness.turn([cancelled("o-1")]);
    let charge = work(&harness, "o-1", "charge").id;
    assert_eq!(end(&mut harness, "o-1", "charge", true), ["asks refund"], "and no confirmation");
    assert_eq!(last_payload(&harness)["charge"], json!(format!("from {charge}")));
}

#[test]
fn a_second_reason_to_compensate_changes_nothing() {
    let mut harness = charged();
    end(&mut harness, "o-1", "confirm", false);
    let second = happened("checkout", "o-1", "order_cancelled", "event/order/3");
    assert_eq!(harness.turn([second, cancelled("o-1")]), NOTHING);
    assert_eq!(end(&mut harness, "o-1", "refund", true), ["asks release"]);
}

#[test]
fn a_refused_compensation_needs_an_operator() {
    let mut harness = charged();
    end(&mut harness, "o-1", "confirm", false);
    let before = checkout(&harness, "o-1");
    let output = end(&mut harness, "o-1", "refund", false).concat();
    assert!(output.starts_with("poisoned by compensation_refused: `refund`"), "{output}");
    assert_eq!(checkout(&harness, "o-1"), before, "nothing of it is kept");
}

#[test]
fn a_program_that_fails_changes_nothing() {
    let mut harness = harness();
    harness.turn([happened("odd", "o-1", "order_placed", "c-1")]);
    let before = instance(&harness, "odd", "o-1");
    let output = harness.turn([happened("odd", "o-1", "order_shipped", "c-2")]).concat();
    assert!(output.starts_with("poisoned by program_"), "{output}");
    assert_eq!((instance(&harness, "odd", "o-1"), causes(&harness)), (before, 1));
}

#[test]
fn a_failed_compensation_program_is_a_step_of_its_own() {
    let mut harness = harness();
    harness.turn([happened("odd", "o-1", "order_placed", "c-1")]);
    let works = |harness: &Harness<TestMachine>| instance(harness, "odd", "o-1").expect("an instance").works;
    let first = works(&harness).remove(0);
    harness.turn([ended("odd", "o-1", &first, true)]);
    for work in works(&harness).split_off(2) {
        harness.turn([ended("odd", "o-1", &work, false)]);
    }
    let last = works(&harness).remove(1);
    let output = harness.turn([ended("odd", "o-1", &last, false)]).concat();
    assert!(output.starts_with("cannot undo 0: program_"), "{output}");
    assert_eq!(works(&harness)[1].state, WorkState::NotDone, "what brought it there is applied");
}

#[test]
fn the_number_of_work_items_in_flight_is_limited() {
    let mut harness = harness();
    harness.turn([happened("odd", "o-1", "order_placed", "c-1")]);
    for _ in 0..WORKS_MAX {
        let works = instance(&harness, "odd", "o-1").expect("an instance").works;
        let open: Vec<_> = works.into_iter().filter(|work| work.state == WorkState::InFlight).collect();
        assert!(open.len() <= WORKS_MAX);
        let output: Vec<Reported> = harness.turn([ended("odd", "o-1", &open[0], true)]);
        if output.concat().starts_with("poisoned by too_much_work") {
            assert!(open.len() + 3 > WORKS_MAX, "too early: {}", open.len());
            return;
        }
    }
    panic!("it never ends");
}

#[test]
fn the_end_of_unknown_work_changes_nothing() {
    let mut harness = charged();
    let mut unknown = work(&harness, "o-1", "charge");
    unknown.id = "stranger".parse().expect("an id");
    let before = harness.store.rows.clone();
    let ends = ["o-1", "o-9"].map(|order| ended("checkout", order, &unknown, true));
    assert_eq!(harness.turn(ends), NOTHING);
    assert_eq!((&harness.store.rows, harness.mark_count(marks::SAGA_UNCORRELATED)), (&before, 2));
}

#[test]
fn instances_of_two_tenants_are_separate() {
    let mut harness = charged();
    let super::Input::Happened(mut other) = placed("o-1") else { panic!("an event") };
    other.tenant = "globex".parse().expect("a tenant");
    let before = checkout(&harness, "o-1");
    assert_eq!(harness.turn([super::Input::Happened(other)]), ["asks reserve"], "INV-TEN-1");
    assert_eq!(checkout(&harness, "o-1"), before);
    let ids: std::collections::BTreeSet<Vec<u8>> = requested(&harness).iter().map(super::entry_row).collect();
    assert_eq!(ids.len(), 4);
}

#[test]
fn an_unreadable_instance_halts_the_machine() {
    let mut harness = charged();
    let key =
        keys::saga(&super::tenant(), &"checkout".parse().expect("a name"), &"o-2".parse().expect("an id"));
    harness.store.rows.insert((Table::Saga, key), Value::Null.to_string().into_bytes());
    let halt = harness.try_turn([cancelled("o-2")]).expect_err("not an instance");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Saga, .. }), "{halt}");
}

/// An instance can compensate all the work that it may request.
#[test]
fn an_instance_can_compensate_the_maximum_of_work_in_flight() {
    let works = quick_or_full(64, WORKS_MAX);
    let mut harness = harness();
    harness.turn([happened("much", "o-1", "order_placed", "c-0")]);
    for nth in 1..works / 16 {
        harness.turn([happened("much", "o-1", "order_confirmed", &format!("c-{nth}"))]);
    }
    let all = instance(&harness, "much", "o-1").expect("an instance").works;
    assert_eq!(all.len(), works);
    for work in &all {
        harness.turn([ended("much", "o-1", work, true)]);
    }
    let mut output = harness.turn([happened("much", "o-1", "order_cancelled", "c-last")]);
    loop {
        let row = instance(&harness, "much", "o-1").expect("an instance");
        let Some(open) = row.works.iter().find(|work| work.state == WorkState::InFlight) else { break };
        output.extend(harness.turn([ended("much", "o-1", open, true)]));
    }
    let all: Vec<Reported> = (0..works).rev().map(|nth| format!("asks u{}", nth % 16)).collect();
    assert_eq!(output, all, "INV-SAGA-3");
    let row = instance(&harness, "much", "o-1").expect("an instance");
    assert_eq!((row.status, row.requested), (Status::Compensated, 2 * works as u64));
}

#[test]
fn a_finished_instance_has_no_cause_markers() {
    let mut harness = harness();
    harness.turn([happened("alarm", "o-1", "order_placed", "c-0")]);
    for nth in 0..300 {
        harness.turn([happened("alarm", "o-1", "order_confirmed", &format!("c-{nth}"))]);
    }
    assert!(harness.store.table(Table::SagaCause).count() > 256);
    harness.turn([happened("alarm", "o-1", "order_shipped", "c-last")]);
    assert_eq!(harness.store.table(Table::SagaCause).count(), 0);
}

//! Tests of operator commands: messages for a paused instance wait, in order.

use super::{
    Harness, Input, Reported, TestMachine, WorkState, cancelled, checkout, end, ended, happened, harness,
    placed, requested, tenant, timers, work,
};
use crate::saga::registry::marks;
use crate::saga::{ForcedEnd, Operation, PAUSED_MAX, Status, Verb, queries};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use serde_json::json;

const NOTHING: [&str; 0] = [];

pub(super) fn operation(saga: &str, order: &str, verb: Verb) -> Input {
    let (Ok(saga), Ok(correlation)) = (saga.parse(), order.parse()) else { panic!("{saga} {order}") };
    Input::Operation(Box::new(Operation { tenant: tenant(), saga, correlation, verb }))
}

fn pause() -> Verb {
    Verb::Pause { reason: Reason::parse("the bank is down").expect("a reason") }
}

fn pause_instance(harness: &mut Harness<TestMachine>) -> Vec<Reported> {
    harness.turn([operation("checkout", "o-1", pause())])
}

fn resume_instance(harness: &mut Harness<TestMachine>) -> Vec<Reported> {
    harness.turn([operation("checkout", "o-1", Verb::Resume)])
}

/// Two checkouts that wait for the reservation of their stock.
fn reserving() -> Harness<TestMachine> {
    let mut harness = harness();
    harness.turn([placed("o-1"), placed("o-2")]);
    harness
}

fn held_count(harness: &Harness<TestMachine>) -> usize {
    harness.store.table(Table::SagaHeld).count()
}

#[test]
pub(super) fn messages_for_a_paused_instance_are_held_and_applied_in_order() {
    let mut harness = reserving();
    assert_eq!(pause_instance(&mut harness), ["running paused changed"]);
    let before = checkout(&harness, "o-1");
    let reserve = work(&harness, "o-1", "reserve");
    assert_eq!(harness.turn([ended("checkout", "o-1", &reserve, true)]), NOTHING, "INV-SAGA-6");
    assert_eq!(harness.turn([cancelled("o-1")]), NOTHING, "INV-SAGA-6");
    let paused = checkout(&harness, "o-1");
    assert_eq!(
        (&paused.works, &paused.state, &paused.status),
        (&before.works, &before.state, &before.status)
    );
    assert_eq!((held_count(&harness), harness.mark_count(marks::SAGA_WAITED_IN_PAUSE)), (2, 2));
    harness.crash();
    let reserve = work(&harness, "o-2", "reserve");
    assert_eq!(
        harness.turn([ended("checkout", "o-2", &reserve, true)]),
        ["asks charge"],
        "only its own instance"
    );
    // The stock was reserved before the customer cancelled. So the charge is requested, and then the compensation waits
    // for it.
    assert_eq!(resume_instance(&mut harness), ["running changed, 2 released", "asks charge"], "INV-SAGA-6");
    let resumed = checkout(&harness, "o-1");
    assert_eq!((resumed.paused, held_count(&harness)), (None, 0));
    assert!(matches!(resumed.status, Status::Compensating { .. }), "{:?}", resumed.status);
}

#[test]
fn a_repeated_command_changes_nothing() {
    let mut harness = reserving();
    assert_eq!(resume_instance(&mut harness), ["running"]);
    assert_eq!(pause_instance(&mut harness), ["running paused changed"]);
    let since = checkout(&harness, "o-1").paused.map(|paused| paused.since);
    harness.advance(5_000);
    assert_eq!(pause_instance(&mut harness), ["running paused"]);
    assert_eq!(checkout(&harness, "o-1").paused.map(|paused| paused.since), since);
    assert_eq!(resume_instance(&mut harness), ["running changed"]);
    assert_eq!(resume_instance(&mut harness), ["running"]);
}

#[test]
fn commands_for_missing_or_finished_instances_are_refused() {
    let mut harness = reserving();
    assert_eq!(
        harness.turn([operation("checkout", "o-9", pause())]),
        ["refused: instance `o-9` of saga `checkout` does not exist"]
    );
    let reserve = work(&harness, "o-1", "reserve");
    harness.turn([ended("checkout", "o-1", &reserve, false)]);
    let reject = work(&harness, "o-1", "reject");
    harness.turn([ended("checkout", "o-1", &reject, true)]);
    let output = pause_instance(&mut harness);
    assert_eq!(output, ["refused: instance `o-1` of saga `checkout` has finished and cannot be changed"]);
}

#[test]
fn a_message_that_was_already_applied_is_not_held() {
    let mut harness = reserving();
    let reserve = work(&harness, "o-1", "reserve");
    harness.turn([ended("checkout", "o-1", &reserve, true)]);
    pause_instance(&mut harness);
    assert_eq!(harness.turn([placed("o-1"), ended("checkout", "o-1", &reserve, true)]), NOTHING);
    assert_eq!(held_count(&harness), 0);
    // A message that is held twice is applied once.
    harness.turn([cancelled("o-1"), cancelled("o-1")]);
    assert_eq!(
        (held_count(&harness), resume_instance(&mut harness)),
        (2, vec!["running changed, 2 released".to_owned()])
    );
    assert_eq!(requested(&harness).len(), 3, "two reservations and a charge");
}

#[test]
fn a_timer_that_fires_during_a_pause_is_held() {
    let mut harness = harness();
    harness.turn([happened("alarm", "o-1", "order_placed", "1")]);
    let ring = timers::pending(&harness, "ring");
    harness.turn([operation("alarm", "o-1", pause())]);
    assert_eq!(harness.turn([timers::fired(&ring)]), NOTHING);
    assert_eq!(timers::instance(&harness).timers.len(), 2, "it waits for it all the same");
    let output = harness.turn([operation("alarm", "o-1", Verb::Resume)]);
    assert_eq!(output.len(), 2, "{output:?}");
    assert_eq!(timers::instance(&harness).state, json!({ "rung": ring.due.rfc3339() }));
}

#[test]
fn too_many_held_messages_are_all_returned_in_order() {
    let mut harness = reserving();
    pause_instance(&mut harness);
    for nth in 0..PAUSED_MAX {
        let event = happened("checkout", "o-1", "order_cancelled", &format!("event/order/{}", nth + 2));
        assert_eq!(harness.turn([event]), NOTHING);
    }
    let output = harness.turn([happened("checkout", "o-1", "order_cancelled", "event/order/last")]);
    assert_eq!(
        output,
        [format!("paused_too_long with {}, from event/order/2 to event/order/last", PAUSED_MAX + 1)]
    );
    assert_eq!((held_count(&harness), checkout(&harness, "o-1").paused), (0, None));
}

#[test]
fn a_paused_instance_waits_for_the_operator_first() {
    let mut harness = reserving();
    pause_instance(&mut harness);
    let instance = checkout(&harness, "o-1");
    assert_eq!(instance.works[0].state, WorkState::InFlight);
    let name = "checkout".parse().expect("a name");
    let definition = harness.machine().0.definitions.current(&name).expect("a definition");
    let waits = queries::waits_for(
        &harness.store,
        (&tenant(), &"o-1".parse().expect("an id")),
        definition,
        &instance,
    )
    .expect("reads");
    let first = serde_json::to_value(&waits[0]).expect("serialises");
    assert_eq!((&first["kind"], &first["reason"]), (&json!("resume"), &json!("the bank is down")));
    assert!(waits.len() > 1, "and what it waited for before");
}

pub(super) fn reason() -> Reason {
    Reason::parse("the customer called").expect("a reason")
}

#[test]
fn a_cancelled_instance_compensates_its_steps() {
    let mut harness = reserving();
    end(&mut harness, "o-1", "reserve", true);
    end(&mut harness, "o-1", "charge", true);
    let cancel = || operation("checkout", "o-1", Verb::Cancel { reason: reason() });
    assert_eq!(
        harness.turn([cancel()]),
        ["compensating changed"],
        "the confirmation is in flight: INV-SAGA-3"
    );
    assert_eq!(harness.turn([cancel()]), ["compensating"]);
    assert_eq!(end(&mut harness, "o-1", "confirm", true), ["asks refund"]);
    assert_eq!(end(&mut harness, "o-1", "refund", true), ["asks release"]);
    assert_eq!(end(&mut harness, "o-1", "release", true), NOTHING);
    let finished = checkout(&harness, "o-1");
    assert_eq!((finished.status, harness.mark_count(marks::SAGA_CANCELLED)), (Status::Compensated, 1));
    assert_eq!(harness.turn([cancel()]), ["compensated"], "asking again changes nothing");
    let intervention = finished.intervention.expect("remembered");
    assert_eq!(
        (intervention.verb, intervention.reason.as_str()),
        (ForcedEnd::Cancelled, "the customer called")
    );
}

#[test]
fn cancelling_a_paused_instance_applies_its_held_messages() {
    let mut harness = reserving();
    end(&mut harness, "o-1", "reserve", true);
    pause_instance(&mut harness);
    let charge = work(&harness, "o-1", "charge");
    harness.turn([ended("checkout", "o-1", &charge, true)]);
    let output = harness.turn([operation("checkout", "o-1", Verb::Cancel { reason: reason() })]);
    assert_eq!(output, ["compensating changed, 1 released", "asks refund"], "what was held was a charge");
}

#[test]
pub(super) fn a_killed_instance_waits_for_nothing_and_ignores_all_messages() {
    let mut harness = harness();
    harness.turn([happened("alarm", "o-1", "order_placed", "1")]);
    let ring = timers::pending(&harness, "ring");
    harness.turn([operation("alarm", "o-1", pause())]);
    harness.turn([timers::fired(&ring)]);
    let kill = || operation("alarm", "o-1", Verb::Kill { reason: reason() });
    let output = harness.turn([kill()]);
    assert_eq!(output, ["killed changed, 1 released", "cancels a timer", "cancels a timer"], "INV-SAGA-7");
    assert_eq!(held_count(&harness), 0, "INV-SAGA-7");
    let killed = timers::instance(&harness);
    assert_eq!((&killed.status, killed.timers.len()), (&Status::Killed, 0));
    assert_eq!(harness.turn([kill()]), ["killed"], "asking again changes nothing");
    let late = [timers::fired(&ring), happened("alarm", "o-1", "order_confirmed", "2")];
    assert_eq!(harness.turn(late), NOTHING, "INV-SAGA-2");
    let mut after = timers::instance(&harness);
    assert_eq!(after.missed.drain(..).count(), 1, "it notes the event for a restart");
    assert_eq!(after, killed);
    for verb in [pause(), Verb::Resume, Verb::Cancel { reason: reason() }] {
        let output = harness.turn([operation("alarm", "o-1", verb)]);
        assert_eq!(output, ["refused: instance `o-1` of saga `alarm` has finished and cannot be changed"]);
    }
}

pub(super) fn cancel_command(saga: &str, order: &str) -> Input {
    operation(saga, order, Verb::Cancel { reason: reason() })
}

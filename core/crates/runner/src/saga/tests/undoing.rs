//! Tests of compensation steps that fail, and of the operator's decisions about them.

use super::{
    Harness, Input, Status, TestMachine, WorkState, checkout, end, ended, happened, harness, instance,
    placed, work,
};
use crate::saga::{CompensationStep, Incoming};

fn by_operator(input: Input, decide: impl Fn(Incoming) -> Option<Incoming>) -> Input {
    let incoming = match input {
        Input::Ended(ended) => Incoming::WorkEnded(ended),
        Input::Undoing(undoing) => Incoming::Undoing(undoing),
        other @ (Input::Happened(_)
        | Input::Fired(_)
        | Input::Restarted(..)
        | Input::RestartedFrom(..)
        | Input::Operation(_)
        | Input::InboxDue(_)
        | Input::Tick(_)) => panic!("{other:?}"),
    };
    super::input(decide(incoming).expect("its instance waits for it"))
}

pub(super) fn replayed(input: Input) -> Input {
    by_operator(input, |message| Some(message.replayed()))
}

pub(super) fn dropped(input: Input) -> Input {
    by_operator(input, |message| message.dropped("paid back by hand"))
}

/// A checkout that compensates. Its refund is in flight.
fn refunding() -> Harness<TestMachine> {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    end(&mut harness, "o-1", "reserve", true);
    end(&mut harness, "o-1", "charge", true);
    assert_eq!(end(&mut harness, "o-1", "confirm", false), ["asks refund"]);
    harness
}

fn refused(harness: &Harness<TestMachine>) -> Input {
    ended("checkout", "o-1", &work(harness, "o-1", "refund"), false)
}

#[test]
fn a_refused_compensation_can_be_replayed_many_times() {
    let mut harness = refunding();
    for _ in 0..3 {
        let refused = refused(&harness);
        assert!(harness.turn([refused.clone()])[0].starts_with("poisoned by compensation_refused"));
        assert_eq!(harness.turn([replayed(refused)]), ["asks refund"], "INV-SAGA-11");
    }
    let ids: std::collections::BTreeSet<_> =
        checkout(&harness, "o-1").works.into_iter().map(|work| work.id).collect();
    assert_eq!(ids.len(), 7, "each under an id of its own");
    assert_eq!(end(&mut harness, "o-1", "refund", true), ["asks release"]);
}

#[test]
fn after_a_discarded_refusal_the_earlier_steps_are_compensated() {
    let mut harness = refunding();
    let refused = refused(&harness);
    harness.turn([refused.clone()]);
    assert_eq!(harness.turn([dropped(refused)]), ["asks release"], "INV-SAGA-11");
    let refund = work(&harness, "o-1", "refund");
    assert_eq!((refund.state, refund.by_hand.as_deref()), (WorkState::Done, Some("paid back by hand")));
    end(&mut harness, "o-1", "release", true);
    assert_eq!(checkout(&harness, "o-1").status, Status::Compensated);
}

#[test]
fn a_step_whose_result_was_discarded_is_compensated_on_cancel() {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    let reserved = ended("checkout", "o-1", &work(&harness, "o-1", "reserve"), true);
    assert_eq!(harness.turn([dropped(reserved)]), [""; 0]);
    let row = checkout(&harness, "o-1");
    assert_eq!((&row.status, row.works[0].state), (&Status::Running, WorkState::Done));
    assert_eq!(harness.turn([super::cancelled("o-1")]), ["asks release"]);
}

#[test]
fn a_failed_compensation_program_needs_an_operator() {
    let mut harness = harness();
    harness.turn([happened("brittle", "o-1", "order_placed", "1")]);
    let row = |harness: &Harness<TestMachine>| instance(harness, "brittle", "o-1").expect("an instance");
    let add = row(&harness).works.remove(0);
    harness.turn([ended("brittle", "o-1", &add, true)]);
    let output = harness.turn([super::buffer::cancel_command("brittle", "o-1")]);
    assert_eq!(output[0], "compensating changed");
    assert!(output[1].starts_with("cannot undo 0: program_"), "{output:?}");
    let (saga, correlation) = ("brittle".parse().expect("a name"), "o-1".parse().expect("an id"));
    let (tenant, work) = (super::tenant(), Some("more".parse().expect("a name")));
    let step = CompensationStep { tenant, saga, correlation, nth: 0, work, by_operator: None };
    let step = Input::Undoing(Box::new(step));
    let retried = harness.turn([replayed(step.clone())]);
    assert!(retried[0].starts_with("poisoned by program_"), "nothing is mended yet: {retried:?}");
    assert_eq!(harness.turn([dropped(step)]), [""; 0], "INV-SAGA-11");
    assert_eq!((row(&harness).status, row(&harness).works[0].by_hand.is_some()), (Status::Compensated, true));
}

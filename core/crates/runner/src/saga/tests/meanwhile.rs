//! Tests of messages that arrive while an instance compensates: they change its state, but request no work.

use super::{Harness, Input, Status, TestMachine, ended, happened, harness, instance, last_payload};
use crate::saga::{SignalWithoutEffect, check_signal};
use cloudlysis_machine::time::Wall;
use cloudlysis_manifest::manifest::Trigger;
use serde_json::{Value, json};

/// A saga that pays back all payments, including those that arrive during the compensation.
pub(super) const PAID: &str = "
saga: paid
correlate:
  order.order_placed: event.aggregate_id
  order.order_confirmed: event.aggregate_id
  order.order_cancelled: event.aggregate_id
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    state: { cents: 0 }
    work: [{ name: hold, command: { aggregate: stock, id: tea, name: reserve } }]
  order.order_confirmed:
    set: { cents: = state.cents + event.payload.cents }
    work: [{ name: thank, command: { aggregate: stock, id: tea, name: add } }]
    timers: [{ name: later, after: 1h }]
  later.fired: { complete: true }
  signal.transferred: { set: { cents: = state.cents + event.payload.cents } }
  signal.hurry: { work: [{ name: thank, command: { aggregate: stock, id: tea, name: add } }] }
  signal.odd: { set: { cents: = state.missing } }
  order.order_cancelled: { compensate: true }
compensation:
  hold: { work: [{ name: back, command: { aggregate: stock, id: tea, name: release, payload: { cents: = state.cents } } }] }
";

fn signalled(signal: &str, payload: &Value) -> Input {
    let Input::Happened(mut event) = happened("paid", "o-1", "order_confirmed", &format!("signal/{signal}"))
    else {
        panic!("an event")
    };
    event.trigger = Trigger::Signal { signal: signal.parse().expect("a name") };
    event.event = json!({ "type": format!("signal.{signal}"), "signal": signal, "payload": payload });
    Input::Happened(event)
}

/// An instance that compensates, and waits for the end of its only work item.
fn compensating() -> Harness<TestMachine> {
    let mut harness = harness();
    harness.turn([happened("paid", "o-1", "order_placed", "c-1")]);
    assert_eq!(harness.turn([happened("paid", "o-1", "order_cancelled", "c-2")]), [""; 0]);
    harness
}

#[test]
pub(super) fn messages_during_compensation_change_the_state_only() {
    let mut harness = compensating();
    let paid = happened("paid", "o-1", "order_confirmed", "c-3");
    assert_eq!(harness.turn([paid.clone()]), [""; 0], "INV-SAGA-12: no work, no timer");
    harness.crash();
    assert_eq!(harness.turn([paid]), [""; 0], "INV-SAGA-1");
    assert_eq!(harness.turn([signalled("transferred", &json!({ "cents": 50 }))]), [""; 0]);
    let row = instance(&harness, "paid", "o-1").expect("an instance");
    assert_eq!(row.state, json!({ "cents": 950 }), "INV-SAGA-12");
    assert_eq!((row.works.len(), row.timers.len()), (1, 0));
    assert_eq!(harness.turn([ended("paid", "o-1", &row.works[0], true)]), ["asks back"]);
    assert_eq!(last_payload(&harness), json!({ "cents": 950 }), "what undoes sees it");
}

#[test]
fn a_program_error_during_compensation_is_a_dead_letter() {
    let mut harness = compensating();
    let before = instance(&harness, "paid", "o-1");
    let output = harness.turn([signalled("odd", &Value::Null)]).concat();
    assert!(output.starts_with("poisoned by program_"), "{output}");
    assert_eq!(instance(&harness, "paid", "o-1"), before);
}

#[test]
fn a_signal_without_effect_is_recognised_before_it_is_stored() {
    let mut harness = harness();
    harness.turn([happened("paid", "o-1", "order_placed", "c-1")]);
    let definition = harness
        .machine()
        .0
        .definitions
        .current(&"paid".parse().expect("a name"))
        .expect("a definition")
        .clone();
    let reason = |harness: &Harness<TestMachine>, signal: &str| {
        let (row, signal) =
            (instance(harness, "paid", "o-1").expect("an instance"), signal.parse().expect("a name"));
        check_signal(
            &super::tenant(),
            &row,
            Some(&definition),
            &signal,
            &json!({ "cents": 1 }),
            Wall::from_ms(0),
            100_000,
        )
    };
    let none =
        |signal: &str| Some(SignalWithoutEffect::NoProgram { signal: signal.parse().expect("a name") });
    assert_eq!((reason(&harness, "hurry"), reason(&harness, "other")), (None, none("other")));

    harness.turn([happened("paid", "o-1", "order_cancelled", "c-2")]);
    let no_change = SignalWithoutEffect::NoChange { signal: "hurry".parse().expect("a name") };
    assert_eq!(reason(&harness, "hurry"), Some(no_change), "it only asks for work");
    assert_eq!((reason(&harness, "transferred"), reason(&harness, "odd")), (None, None));

    for _ in 0..2 {
        let row = instance(&harness, "paid", "o-1").expect("an instance");
        harness.turn([ended("paid", "o-1", row.works.last().expect("work"), true)]);
    }
    assert_eq!(instance(&harness, "paid", "o-1").expect("an instance").status, Status::Compensated);
    assert_eq!(
        reason(&harness, "transferred"),
        Some(SignalWithoutEffect::Finished { status: "compensated" })
    );
    assert_eq!(reason(&harness, "other"), none("other"));
}

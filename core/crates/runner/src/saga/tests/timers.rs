//! Tests of the timers and signals of an instance.

use super::{Harness, Input, TestMachine, TimerFired, happened, harness, tenant};
use crate::saga::registry::marks;
use crate::saga::{Instance, InstanceEvent, PendingTimer, Status, queries};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_manifest::manifest::Trigger;
use cloudlysis_manifest::program::Natives;
use serde_json::json;

/// A saga with two timers. Events and a signal set and cancel them.
pub(super) const ALARM: &str = "
saga: alarm
correlate: { order.order_placed: event.aggregate_id, order.order_confirmed: event.aggregate_id, order.order_shipped: event.aggregate_id, order.order_cancelled: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    timers: [{ name: ring, after: 90s }, { name: give_up, after: 2h }]
  order.order_confirmed: { cancel: [ring] }
  order.order_shipped: { complete: true }
  order.order_cancelled: { timers: [{ name: ring, after: 5s }], compensate: true }
  ring.fired:
    set: { rung: = event.due_at }
    timers: [{ name: ring, after: 90s }]
  give_up.fired: { complete: true }
  signal.snooze: { timers: [{ name: ring, after: = event.payload.how_long }] }
";

fn alarm(event: &str, cause: &str) -> Input {
    happened("alarm", "o-1", event, cause)
}

pub(super) fn instance(harness: &Harness<TestMachine>) -> Instance {
    super::instance(harness, "alarm", "o-1").expect("an instance")
}

/// The pending timer with this name.
pub(super) fn pending(harness: &Harness<TestMachine>, name: &str) -> PendingTimer {
    let timers = instance(harness).timers;
    timers.into_iter().find(|timer| timer.name.as_str() == name).expect("pending")
}

pub(super) fn fired(timer: &PendingTimer) -> Input {
    let (Ok(saga), Ok(correlation)) = ("alarm".parse(), "o-1".parse()) else { panic!("names") };
    Input::Fired(Box::new(TimerFired {
        tenant: tenant(),
        saga,
        correlation,
        timer: timer.name.clone(),
        id: timer.id.clone(),
        due_at: timer.due.rfc3339(),
        dropped: false,
    }))
}

fn signal(name: &str, id: &str, payload: serde_json::Value) -> Input {
    let (Ok(saga), Ok(correlation), Ok(signal)) = ("alarm".parse(), "o-1".parse(), name.parse()) else {
        panic!("{name}")
    };
    Input::Happened(Box::new(InstanceEvent {
        sources: None,
        tenant: tenant(),
        saga,
        correlation,
        cause: format!("signal/{id}"),
        at: None,
        stream_seq: None,
        stored_at: None,
        unchecked_seq: None,
        parent_erasure: None,
        is_as_stored: false,
        is_held: false,
        app_version: None,
        pin: None,
        trigger: Trigger::Signal { signal },
        starts: false,
        event: json!({ "type": format!("signal.{name}"), "signal": name, "payload": payload }),
        context: Context::generate(id),
        first_sent_after: None,
        follows_read: false,
    }))
}

#[test]
fn a_timer_is_set_with_the_state_and_fires_once() {
    let mut harness = harness();
    let now = harness.now.wall.as_ms();
    let output = harness.turn([alarm("order_placed", "1")]);
    assert_eq!(
        output,
        [format!("sets ring for {}", now + 90_000), format!("sets give_up for {}", now + 7_200_000)]
    );
    let ring = pending(&harness, "ring");
    let output = harness.turn([fired(&ring), fired(&ring)]);
    assert_eq!(output, [format!("sets ring for {}", now + 90_000)], "once");
    assert_eq!(harness.mark_count(marks::TIMER_STALE), 1);
    assert_eq!(instance(&harness).state["rung"], ring.due.rfc3339());
    assert_ne!(pending(&harness, "ring").id, ring.id, "every timer has an id of its own");
}

#[test]
fn a_cancelled_timer_that_still_fires_is_ignored() {
    let mut harness = harness();
    harness.turn([alarm("order_placed", "1")]);
    let ring = pending(&harness, "ring");
    assert_eq!(harness.turn([alarm("order_confirmed", "2")]), ["cancels a timer"]);
    let before = instance(&harness);
    assert_eq!(harness.turn([fired(&ring)]), [""; 0]);
    assert_eq!((instance(&harness), harness.mark_count(marks::TIMER_STALE)), (before, 1));
}

#[test]
fn completion_and_compensation_cancel_all_timers() {
    for (event, status) in [("order_shipped", Status::Completed), ("order_cancelled", Status::Compensated)] {
        let mut harness = harness();
        harness.turn([alarm("order_placed", "1")]);
        let give_up = pending(&harness, "give_up");
        assert_eq!(
            harness.turn([alarm(event, "2")]),
            ["cancels a timer"; 2],
            "what {event} sets is not set at all"
        );
        let ended = instance(&harness);
        assert_eq!((ended.timers.len(), &ended.status), (0, &status));
        assert_eq!(harness.turn([fired(&give_up)]), [""; 0], "INV-SAGA-2");
    }
}

#[test]
fn a_signal_is_applied_once_and_moves_a_timer() {
    let mut harness = harness();
    assert_eq!(harness.turn([signal("snooze", "s-0", json!({}))]), [""; 0], "nobody is there");
    harness.turn([alarm("order_placed", "1")]);
    let now = harness.now.wall.as_ms();
    let snooze = signal("snooze", "s-1", json!({ "how_long": "10m" }));
    let output = harness.turn([snooze.clone(), snooze]);
    assert_eq!(output, ["cancels a timer".to_owned(), format!("sets ring for {}", now + 600_000)]);
    let output = harness.turn([signal("snooze", "s-2", json!({ "how_long": "a while" }))]);
    assert!(output[0].starts_with("poisoned by program_output"), "{output:?}");
}

#[test]
fn a_query_shows_what_an_instance_waits_for() {
    let mut harness = harness();
    harness.turn([alarm("order_placed", "1"), happened("checkout", "o-2", "order_placed", "1")]);
    let definition = |saga: &str| {
        let name = saga.parse().expect("a name");
        std::sync::Arc::clone(harness.machine().0.definitions.current(&name).expect("a definition"))
    };
    let kinds = |saga: &str, order: &str| {
        let instance = super::instance(&harness, saga, order).expect("an instance");
        let waits = queries::waits_for(
            &harness.store,
            (&tenant(), &"o-1".parse().expect("an id")),
            &definition(saga),
            &instance,
        )
        .expect("reads");
        waits.iter().map(|wait| serde_json::to_value(wait).expect("JSON")["kind"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(kinds("alarm", "o-1"), ["timer", "timer", "event", "event", "event", "event", "signal"]);
    assert_eq!(kinds("checkout", "o-2"), ["work", "event", "event"]);

    let which = queries::InstanceFilter { open: true, ..queries::InstanceFilter::default() };
    let first = queries::list(&harness.store, &Natives::default(), &which, b"", 1).expect("a page");
    assert_eq!((first.instances.len(), &*first.instances[0].status), (1, "running"));
    let next = first.next.expect("more");
    let rest = queries::list(&harness.store, &Natives::default(), &which, &next, 10).expect("a page");
    assert_eq!((rest.instances.len(), rest.next), (1, None));
    let other = queries::InstanceFilter { saga: "checkout".parse().ok(), ..which };
    assert_eq!(
        queries::list(&harness.store, &Natives::default(), &other, b"", 10).expect("a page").instances.len(),
        1
    );
}

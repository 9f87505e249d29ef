//! Sagas with timers after a lost store: a recovery adds no command and no call to an instance that had finished.

use super::recovery::{needs_attention, retry_all};
use super::{Config, Dispatch, Mode, Source, Status, World, config, order_events, shop_with};
use crate::saga::WorkState;
use crate::saga::queries::WaitCause;

const START: &str = "
saga: timed
correlate: { order.order_placed: event.aggregate_id, order.order_confirmed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
";

/// A command, and then two calls, each after a pause.
const INSTALMENTS: &str = "
  order.order_placed:
    set: { paid: 0 }
    work: [{ name: hold, command: { aggregate: stock, id: o-1, name: add } }]
  hold.accepted: { timers: [{ name: term, after: 3s }] }
  term.fired: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded:
    - when: state.paid == 0
      set: { paid: 1 }
      timers: [{ name: term, after: 3s }]
    - complete: true
";

/// The order expires unless a signal approves it.
const APPROVAL: &str = "
  order.order_placed: { timers: [{ name: deadline, after: 3s }] }
  signal.approve: { complete: true }
  deadline.fired: { work: [{ name: expire, command: { aggregate: order, id: o-1, name: cancel } }] }
  expire.accepted: { complete: true }
";

/// A call, and then a command that shows that the instance has finished.
const CLOSED: &str = "
  order.order_placed: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded: { work: [{ name: close, command: { aggregate: order, id: o-1, name: cancel } }] }
  close.accepted: { complete: true }
";

/// The order expires unless a call succeeds in time. Nothing in the streams shows that it did.
const TIMEOUT: &str = "
  order.order_placed:
    work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }]
    timers: [{ name: deadline, after: 3s }]
  pay.succeeded: { complete: true }
  deadline.fired: { work: [{ name: expire, command: { aggregate: order, id: o-1, name: cancel } }] }
  expire.accepted: { complete: true }
";

/// A payment in time is confirmed. Otherwise the deadline undoes the hold and a call.
const UNDONE: &str = "
  order.order_placed:
    work: [{ name: hold, command: { aggregate: stock, id: o-1, name: add } }]
    timers: [{ name: deadline, after: 3s }]
  hold.accepted: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  order.order_confirmed: { work: [{ name: confirm, command: { aggregate: order, id: o-1, name: ship } }] }
  confirm.accepted: { complete: true }
  deadline.fired: { compensate: true }
compensation:
  hold: { work: [{ name: free, command: { aggregate: order, id: o-1, name: cancel } }] }
";

pub(super) fn manifest_with(programs: &str) -> String {
    let reads_payments = programs.contains("order_confirmed");
    let start = if reads_payments {
        START.to_owned()
    } else {
        START.replace(", order.order_confirmed: event.aggregate_id", "")
    };
    start + programs
}

pub(super) fn config_with(programs: &str) -> Config {
    let mut sagas = shop_with(&[("sagas/timed.yaml", &manifest_with(programs))]).sagas;
    sagas.retain(|name, _| name.as_str() == "timed");
    Config { sagas, mode: Mode::Combined(Dispatch::Commit), ..config() }
}

/// Runs the saga to its end, and then starts a runner with an empty store.
fn finished_and_lost(programs: &str, meanwhile: impl FnOnce(&mut World)) -> World {
    let mut first = World::new(config_with(programs));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.run();
    meanwhile(&mut first);
    first.live(8_000);
    lost(first, programs)
}

/// A runner with an empty store that replaces one whose saga has finished.
fn lost(first: World, programs: &str) -> World {
    assert!(status(&first).is_final());
    replaced(first, config_with(programs))
}

/// A runner with an empty store that replaces this one.
pub(super) fn replaced(first: World, config: Config) -> World {
    let mut second = World::new(Config { adopt: true, store_id: "store-b".into(), ..config });
    second.harness.now.wall = first.harness.now.wall;
    second.streams = first.streams;
    second.services = first.services;
    second.command_events = first.command_events;
    second
}

pub(super) fn status(world: &World) -> Status {
    world.instance("timed", "acme", "o-1").expect("an instance").status
}

#[test]
pub(super) fn no_effect_behind_a_timer_is_called_again() {
    let mut world = finished_and_lost(INSTALMENTS, |_| {});

    for _ in 0..2 {
        let calls = world.services.calls;
        world.live(8_000);
        assert_eq!(world.services.calls, calls);
        assert_eq!(retry_all(&mut world), 1, "an operator decides about each call");
    }
    assert_eq!(status(&world), Status::Completed);
}

#[test]
fn an_approved_order_does_not_expire() {
    let mut world = finished_and_lost(APPROVAL, |world| world.store_approval("timed", "o-1"));
    world.live(8_000);
    assert_eq!((status(&world), world.services.calls), (Status::Completed, 0));
}

#[test]
fn an_instance_that_had_finished_has_no_open_work() {
    let mut world = finished_and_lost(CLOSED, |_| {});
    world.live(1_000);

    let instance = world.instance("timed", "acme", "o-1").expect("an instance");
    assert_eq!((instance.status, instance.works[0].state), (Status::Completed, WorkState::InDoubt));
    assert_eq!(needs_attention(&world), []);
}

#[test]
fn a_command_of_the_last_reaction_is_held_if_the_stream_lacks_it() {
    let last = "close.accepted: { work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }], complete: true }";
    let mut world = finished_and_lost(&CLOSED.replace("close.accepted: { complete: true }", last), |_| {});

    let shipped = *world.command_events.values().max().expect("a command");
    world.stream(Source::Events).lose(shipped);
    world.live(2_000);
    retry_all(&mut world);
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);
}

#[test]
fn an_old_timer_waits_for_the_decision_about_a_call() {
    let mut world = finished_and_lost(TIMEOUT, |_| {});
    world.live(8_000);
    assert_eq!(retry_all(&mut world), 1);

    world.live(2_000);
    assert_eq!(status(&world), Status::Completed);
    assert_eq!(world.services.log_of("acme/o-1"), ["send_receipt"]);
}

#[test]
fn the_response_to_a_command_does_not_release_an_old_timer() {
    let hold = "cents: 1 } } }, { name: hold, command: { aggregate: stock, id: o-1, name: add } }]";
    let mut world = finished_and_lost(&TIMEOUT.replace("cents: 1 } } }]", hold), |_| {});

    // The stream does not show the outcome of the command, so it is sent again. Its response comes after the timer was due.
    let seq = *world.command_events.values().next().expect("a command");
    world.stream(super::Source::Events).lose(seq);
    world.services.aggregates_are_down = true;
    world.live(2_000);
    world.services.aggregates_are_down = false;
    world.live(2_000);

    assert_eq!(status(&world), Status::Running);
    assert!(!world.services.log_of("acme/o-1").contains(&"cancel"));
}

#[test]
pub(super) fn an_order_that_was_approved_after_an_outage_does_not_expire() {
    // The deadline runs from the end of the outage. By the time of the order alone, the signal is late.
    let mut first = World::new(config_with(APPROVAL));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.harness.advance_without_waking(10_000);
    first.restart();
    first.store_approval("timed", "o-1");
    first.live(1_000);

    let mut world = lost(first, APPROVAL);
    world.live(8_000);
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);
    assert_eq!(world.services.calls, 0, "INV-SAGA-18");
}

#[test]
fn a_payment_after_a_deadline_without_a_command_stays_ignored() {
    let silent = "
  order.order_placed: { timers: [{ name: deadline, after: 3s }] }
  order.order_confirmed: { work: [{ name: confirm, command: { aggregate: order, id: o-1, name: ship } }] }
  deadline.fired: { complete: true }
";
    let mut world = finished_and_lost(silent, |world| {
        world.live(5_000);
        world.store_event("o-1", 2, "order_confirmed");
    });
    world.live(8_000);
    assert_eq!((status(&world), world.services.calls), (Status::Completed, 0));
}

#[test]
fn an_instance_that_a_timer_had_compensated_needs_no_decision() {
    let mut world = finished_and_lost(UNDONE, |_| {});
    world.live(8_000);
    assert_eq!((status(&world), needs_attention(&world)), (Status::Compensated, vec![]));
}

#[test]
pub(super) fn a_command_that_the_lost_runner_did_not_request_is_not_sent() {
    // An operator has cancelled the instance, so it has ignored the payment. Without a call, nothing delays that event.
    let without_call: Vec<&str> = UNDONE.lines().filter(|line| !line.contains("effect")).collect();
    let mut world = finished_and_lost(&without_call.join("\n"), |world| {
        world.services.aggregates_are_down = true;
        let operation = crate::saga::Operation {
            tenant: super::tenant("acme"),
            saga: "timed".parse().expect("a name"),
            correlation: "o-1".parse().expect("an id"),
            verb: super::Verb::Cancel { reason: super::redrive::reason() },
        };
        let operation = Box::new(super::Operation::Saga(operation));
        world.request(|ticket| super::Input::OperatorRequest { ticket, operation }).expect("it is cancelled");

        world.store_event("o-1", 2, "order_confirmed");
        world.live(500);
        world.services.aggregates_are_down = false;
    });

    world.live(8_000);
    assert_eq!(status(&world), Status::Compensated);
    assert_eq!(world.with_cause(WaitCause::Recovery), [""; 0], "INV-SAGA-24");
    assert!(!world.services.log_of("acme/o-1").contains(&"ship"));
}

#[test]
fn an_order_that_was_paid_after_an_outage_does_not_expire() {
    let paid = TIMEOUT
        .replace("  order.order_placed:\n    work", "  order.order_confirmed:\n    work")
        .replace("    timers", "  order.order_placed:\n    timers");

    // The payment is late by the time of the order, but the runner has set the deadline only after its outage.
    let mut first = World::new(config_with(&paid));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.harness.advance_without_waking(10_000);
    first.store_event("o-1", 2, "order_confirmed");
    first.restart();

    let mut world = lost(first, &paid);
    world.live(8_000);
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);
    assert_eq!(world.services.log_of("acme/o-1"), ["send_receipt"], "INV-SAGA-18");
}

/// The ways in which an instance can end before a payment, without a command that would show it.
const SILENT_ENDS: [&str; 5] = [
    "
  signal.approve: { complete: true }
  order.order_placed: { set: { open: true } }",
    "
  signal.approve: { timers: [{ name: deadline, after: 2s }] }
  order.order_placed: { set: { open: true } }
  deadline.fired: { complete: true }",
    "
  order.order_placed: { timers: [{ name: reminder, after: 1s }] }
  reminder.fired: { timers: [{ name: deadline, after: 1s }] }
  deadline.fired: { complete: true }",
    "
  order.order_placed: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded: { timers: [{ name: deadline, after: 2s }] }
  deadline.fired: { complete: true }",
    "
  order.order_placed: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded: { complete: true }",
];

const SHIP: &str = "{ work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }] }";

/// Approves the order if the saga has that signal, pays after some time, and then loses the store.
fn paid_and_lost(programs: &str, paid_after_ms: u64) -> World {
    finished_and_lost(programs, |world| {
        if programs.contains("signal.approve") {
            world.store_approval("timed", "o-1");
        }
        world.live(paid_after_ms);
        world.store_event("o-1", 2, "order_confirmed");
        world.run();
        world.store_event("o-2", 1, "order_placed");
    })
}

/// Lets the recovery end, and returns how many orders were shipped in all.
fn shipped_after_recovery(mut world: World) -> usize {
    world.live(8_000);
    retry_all(&mut world);
    world.live(8_000);

    let is_held = world.with_cause(WaitCause::Recovery).contains(&"o-1".to_owned());
    assert_eq!(is_held, status(&world) != Status::Completed, "INV-SAGA-18");
    assert!(is_held || world.harness.store.table(super::Table::Recovery).count() == 0);
    world.services.log_of("acme/o-1").iter().filter(|name| **name == "ship").count()
}

#[test]
pub(super) fn a_late_payment_stays_ignored_whatever_had_ended_the_instance() {
    for end in SILENT_ENDS {
        let programs = format!("{end}\n  order.order_confirmed: {SHIP}\n");
        assert_eq!(shipped_after_recovery(paid_and_lost(&programs, 5_000)), 0, "{end}");
    }
}

#[test]
pub(super) fn a_payment_just_after_a_replaced_deadline_stays_ignored() {
    let programs = format!(
        "
  order.order_placed: {{ timers: [{{ name: deadline, after: 3s }}] }}
  deadline.fired: {{ work: [{{ name: expire, command: {{ aggregate: order, id: o-1, name: cancel }} }}] }}
  signal.approve: {{ cancel: [deadline], timers: [{{ name: closing, after: 200ms }}] }}
  closing.fired: {{ complete: true }}
  order.order_confirmed: {SHIP}
"
    );

    // The runner was away, so it has set the deadline late. By the time of the order alone, the signal comes after it.
    for approved_after_ms in [0, 500, 1_000, 1_500] {
        let mut first = World::new(config_with(&programs));
        first.run();
        first.store_event("o-1", 1, "order_placed");
        first.harness.advance_without_waking(2_000);
        first.restart();

        first.live(approved_after_ms);
        first.store_approval("timed", "o-1");
        first.run();
        first.live(250);
        first.store_event("o-1", 2, "order_confirmed");
        first.run();
        first.store_event("o-2", 1, "order_placed");
        first.live(8_000);

        let carried_out = first.services.log.clone();
        let mut world = lost(first, &programs);
        world.live(16_000);
        assert_eq!(world.services.log, carried_out, "{approved_after_ms}");
    }
}

#[test]
fn a_payment_in_time_is_confirmed_by_its_command() {
    for end in &SILENT_ENDS[1..4] {
        let programs = format!(
            "{end}\n  order.order_confirmed: {SHIP}\n  ship.accepted: {{ set: {{ shipped: true }} }}\n"
        );
        let mut world = paid_and_lost(&programs, 1_700);
        let carried_out = world.services.log_of("acme/o-1").len();
        world.live(8_000);
        retry_all(&mut world);
        world.live(1_000);

        let instance = world.instance("timed", "acme", "o-1").expect("an instance");
        assert_eq!(instance.state["shipped"], true, "{end}");
        assert_eq!(world.services.log_of("acme/o-1").len(), carried_out, "{end}");
    }
}

#[test]
fn a_timer_does_not_see_the_state_of_a_later_payment() {
    let programs = format!(
        "
  order.order_placed: {{ set: {{ paid: false }} }}
  signal.approve: {{ timers: [{{ name: deadline, after: 2s }}] }}
  order.order_confirmed: {{ set: {{ paid: true }} }}
  deadline.fired: [{{ when: '!state.paid', complete: true }}, {SHIP}]
"
    );
    assert_eq!(shipped_after_recovery(paid_and_lost(&programs, 5_000)), 0);
}

#[test]
fn a_new_payment_waits_for_the_decision_about_the_last_call() {
    let programs = format!("{}\n  order.order_confirmed: {SHIP}\n", SILENT_ENDS[4]);
    let mut world = finished_and_lost(&programs, |_| {});
    world.live(2_000);
    world.store_event("o-1", 2, "order_confirmed");
    assert_eq!(shipped_after_recovery(world), 0);
}

#[test]
fn the_outcome_of_another_command_does_not_confirm_a_late_payment() {
    let programs = format!(
        "
  order.order_placed: {{ work: [{{ name: hold, command: {{ aggregate: order, id: o-9, name: ship }} }}] }}
  signal.approve: {{ timers: [{{ name: closing, after: 1s }}] }}
  closing.fired: {{ complete: true }}
  order.order_confirmed: {SHIP}
"
    );

    // The stream has the outcome of the first command only after the payment.
    let mut first = World::new(config_with(&programs));
    first.run();
    first.services.aggregates_are_down = true;
    first.store_event("o-1", 1, "order_placed");
    first.live(500);
    first.store_approval("timed", "o-1");
    first.live(2_000);
    first.store_event("o-1", 2, "order_confirmed");
    first.live(500);
    first.services.aggregates_are_down = false;
    first.live(30_000);
    first.store_event("o-2", 1, "order_placed");
    first.live(8_000);

    assert_eq!(shipped_after_recovery(lost(first, &programs)), 0);
}

#[test]
fn the_timer_of_an_event_without_a_time_runs_from_when_that_was_stored() {
    let programs = "
  order.order_placed: { timers: [{ name: term, after: 3s }] }
  term.fired: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded: { complete: true }
";
    let mut first = World::new(config_with(programs));
    first.run();
    let now = first.harness.now.wall;
    first.stream(Source::Events).set_clock(now);
    first.publish(&order_events("acme", "o-1", 1, &["order_placed"]));
    first.live(8_000);

    let mut world = replaced(first, config_with(programs));
    world.live(8_000);
    assert_eq!((world.services.calls, needs_attention(&world).len()), (1, 1), "INV-SAGA-17");
}

#[test]
fn a_signal_cancels_the_deadline_that_the_outcome_of_a_stored_command_has_set() {
    let rest = "
  hold.accepted: { timers: [{ name: deadline, after: 60s }] }
  signal.approve: { cancel: [deadline], set: { is_approved: true } }
  deadline.fired: { compensate: true }
";
    let hold = "{ work: [{ name: hold, command: { aggregate: stock, id: o-1, name: add } }] }";
    let pay = "{ work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }";
    let at_once = format!("  order.order_placed: {hold}{rest}");
    let after_call = format!("  order.order_placed: {pay}\n  pay.succeeded: {hold}{rest}");

    for programs in [at_once, after_call] {
        let mut first = World::new(config_with(&programs));
        first.run();
        first.store_event("o-1", 1, "order_placed");
        first.live(3_000);
        first.store_approval("timed", "o-1");
        first.live(3_000);

        let mut world = replaced(first, config_with(&programs));
        world.live(8_000);
        retry_all(&mut world);
        world.live(1_000);

        let instance = world.instance("timed", "acme", "o-1").expect("an instance");
        assert_eq!((&instance.state["is_approved"], instance.timers.len()), (&true.into(), 0), "{programs}");
    }
}

//! An instance sees its timers and its messages in the order of their times, whenever the runner gets to them.

use super::{
    Config, Dispatch, Harness, Input, Mode, Source, World, config, json, order_events, shop_with, tenant,
};
use crate::saga::Verb;
use crate::saga::registry::marks;

/// More messages than leave an inbox in one turn.
const WAITING_MAX: usize = crate::runner::INBOX_STEPS_MAX as usize;
use cloudlysis_consumer::dead_letters::operate::Verb as DeadLetterVerb;
use cloudlysis_consumer::fairness;
use cloudlysis_machine::Table;
use cloudlysis_machine::cx::Tick;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{Occurrence, WorkflowEvent};
use proptest::prelude::*;
use serde_json::Value;

pub(super) const DEADLINE_MS: u64 = 8_000;

/// It lists what it sees after its start.
pub(super) const PAYMENT: &str = "
saga: payment
correlate:
  order.order_placed: event.aggregate_id
  order.order_confirmed: event.aggregate_id
  order.order_invoiced: event.aggregate_id
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { seen: [] }, timers: [{ name: deadline, after: 8s }] }
  order.order_invoiced: { work: [{ name: hold, command: { aggregate: stock, id: tea, name: add } }] }
  order.order_confirmed: { set: { seen: \"= state.seen + ['paid']\" } }
  signal.approve: { set: { seen: \"= state.seen + ['approved']\" } }
  hold.accepted: { set: { seen: \"= state.seen + ['held']\" } }
  deadline.fired: { set: { seen: \"= state.seen + ['deadline']\" } }
";

pub(super) fn config_with(manifest: &str) -> Config {
    let mut sagas = shop_with(&[("sagas/payment.yaml", manifest)]).sagas;
    sagas.retain(|name, _| name.as_str() == "payment");
    Config { sagas, mode: Mode::Combined(Dispatch::Commit), ..config() }
}

/// A world in which these orders were just placed.
pub(super) fn placed(manifest: &str, orders: &[&str]) -> World {
    let mut world = World::new(config_with(manifest));
    world.run();
    for order in orders {
        world.store_event(order, 1, "order_placed");
    }
    world.run();
    world
}

impl World {
    /// Stores an event at the present time, and does not deliver it.
    pub(super) fn store_event(&mut self, order: &str, version: u64, kind: &str) {
        let now = self.harness.now.wall;
        let mut message = order_events("acme", order, version, &[kind]);
        message.timestamp = Some(now.rfc3339());

        self.stream(Source::Events).set_clock(now);
        self.publish(&message);
    }

    /// Stores the signal `approve` at the present time, and does not deliver it.
    pub(super) fn store_approval(&mut self, saga: &str, order: &str) {
        let now = self.harness.now.wall;
        let signal = WorkflowEvent {
            tenant: tenant("acme"),
            saga: saga.parse().expect("a name"),
            correlation: order.parse().expect("an id"),
            id: format!("approve-{order}").parse().expect("an id"),
            what: Occurrence::Signal { signal: "approve".parse().expect("a name"), payload: Value::Null },
            timestamp: Some(now.rfc3339()),
            context: Context::generate(order),
        };

        let stream = self.stream(Source::Results);
        stream.set_clock(now);
        stream.store(
            signal.route().subject().as_str(),
            signal.context.headers(&signal.tenant),
            signal.encode(),
        );
    }

    /// Delivers all that can be delivered in one turn, and then runs one tick. It ends when nothing is left to deliver.
    fn deliver_in_batches(&mut self) {
        let mut inputs = vec![Input::from(Tick)];
        while !inputs.is_empty() {
            inputs.push(Input::from(Tick));
            let outputs = self.harness.turn(inputs);

            inputs = outputs.into_iter().filter_map(|output| self.perform(output)).collect();
            while let Some(delivery) = self.stream(Source::Events).serve() {
                inputs.push(Input::Delivered { source: Source::Events, delivery });
            }
        }
    }

    /// Lets time pass with a healthy broker.
    pub(super) fn live(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(250) {
            self.wait(250);
        }
    }

    pub(super) fn restart(&mut self) {
        self.harness.crash();
        self.live(1_000);
    }

    pub(super) fn seen(&self, order: &str) -> Value {
        self.instance("payment", "acme", order).expect("an instance").state["seen"].clone()
    }
}

#[test]
pub(super) fn a_payment_in_time_comes_first_after_an_outage() {
    let mut world = placed(PAYMENT, &["o-1", "o-2"]);
    world.harness.advance_without_waking(DEADLINE_MS - 1);
    world.store_event("o-1", 2, "order_confirmed");
    world.store_approval("payment", "o-2");
    world.harness.advance_without_waking(60_000);

    world.restart();
    assert_eq!(world.seen("o-1"), json!(["paid", "deadline"]));
    assert_eq!(world.seen("o-2"), json!(["approved", "deadline"]));
}

#[test]
pub(super) fn a_late_payment_comes_second_after_an_outage() {
    let mut world = placed(PAYMENT, &["o-1"]);
    world.harness.advance_without_waking(DEADLINE_MS + 1_000);
    world.store_event("o-1", 2, "order_confirmed");
    world.harness.advance_without_waking(60_000);

    world.restart();
    assert_eq!(world.seen("o-1"), json!(["deadline", "paid"]));
    assert_eq!(
        world.harness.mark_count(marks::SAGA_LATE),
        0,
        "the backlog stays in the stream, where it has no limit"
    );
}

#[test]
fn a_timer_that_is_set_during_the_backlog_is_not_overtaken() {
    let manifest = PAYMENT.replace("after: 8s", "at: \"= timestamp(event.timestamp) + duration('8s')\"");
    let mut world = placed(&manifest, &["o-0"]);
    world.harness.advance_without_waking(2 * DEADLINE_MS);
    world.store_event("o-1", 1, "order_placed");
    world.harness.advance_without_waking(2 * DEADLINE_MS);
    world.store_event("o-1", 2, "order_confirmed");

    world.restart();
    assert_eq!(world.seen("o-1"), json!(["deadline", "paid"]));
}

#[test]
fn timers_wait_while_the_broker_is_away() {
    let mut world = placed(PAYMENT, &["o-1"]);
    world.harness.turn([Input::ConnectionChanged { connected: false }]);
    world.live(2 * DEADLINE_MS);
    assert_eq!(world.seen("o-1"), json!([]));

    let outputs = world.harness.turn([Input::ConnectionChanged { connected: true }]);
    world.deliver_all(outputs);
    assert_eq!(world.seen("o-1"), json!(["deadline"]));
}

/// Operates the instance of `o-1`.
pub(super) fn operate(world: &mut World, verb: Verb) {
    let operation = crate::saga::Operation {
        tenant: tenant("acme"),
        saga: "payment".parse().expect("a name"),
        correlation: "o-1".parse().expect("an id"),
        verb,
    };
    let operation = Box::new(super::Operation::Saga(operation));
    world.request(|ticket| Input::OperatorRequest { ticket, operation }).expect("done");
}

#[test]
fn a_timer_that_is_set_in_the_past_comes_before_held_messages() {
    let past = "order.order_invoiced: { timers: [{ name: deadline, at: = event.timestamp }] }";
    let invoiced = PAYMENT.lines().find(|line| line.contains("name: hold")).expect("a line").trim();
    let manifest = PAYMENT.replace(invoiced, past).replace("  hold.accepted", "  # hold.accepted");
    let mut world = placed(&manifest, &["o-1"]);

    operate(&mut world, super::pause());
    world.store_event("o-1", 2, "order_invoiced");
    world.live(2_000);
    world.store_event("o-1", 3, "order_confirmed");
    world.live(500);

    operate(&mut world, Verb::Resume);
    world.live(500);
    assert_eq!(world.seen("o-1"), json!(["deadline", "paid"]));
}

#[test]
fn a_late_payment_waits_for_the_command_of_an_overdue_deadline() {
    let expire =
        "deadline.fired: { work: [{ name: hold, command: { aggregate: stock, id: tea, name: add } }], set";
    let mut world = placed(&PAYMENT.replace("deadline.fired: { set", expire), &["o-1"]);
    world.harness.advance_without_waking(2 * DEADLINE_MS);
    world.store_event("o-1", 2, "order_confirmed");

    world.restart();
    assert_eq!(world.seen("o-1"), json!(["deadline", "held", "paid"]));
}

#[test]
fn a_deadline_waits_for_a_command_that_has_failed() {
    let mut world = placed(PAYMENT, &["o-1"]);
    world.services.commands_fail = true;
    world.store_event("o-1", 2, "order_invoiced");
    world.live(2 * DEADLINE_MS);
    assert_eq!(world.seen("o-1"), json!([]));

    world.services.commands_fail = false;
    world.replay_all();
    world.live(2_000);
    assert_eq!(world.seen("o-1"), json!(["held", "deadline"]));
}

#[test]
fn a_paused_instance_gets_the_same_order() {
    let mut world = placed(PAYMENT, &["o-1"]);
    operate(&mut world, super::pause());
    world.store_approval("payment", "o-1");
    world.harness.advance_without_waking(2 * DEADLINE_MS);
    world.store_event("o-1", 2, "order_confirmed");
    world.restart();

    operate(&mut world, Verb::Resume);
    assert_eq!(world.seen("o-1"), json!(["approved", "deadline", "paid"]));
}

/// A world in which the command of `o-1` has no response, and its deadline is over.
fn with_unanswered_command(is_stored: bool, before_response: impl FnOnce(&mut World)) -> World {
    let mut world = placed(PAYMENT, &["o-1", "o-2"]);
    world.services.aggregates_are_down = !is_stored;
    world.store_event("o-1", 2, "order_invoiced");

    // The command is sent, and its response is lost.
    let delivery = world.stream(Source::Events).serve().expect("a delivery");
    for output in world.harness.turn([Input::Delivered { source: Source::Events, delivery }]) {
        world.perform(output);
    }
    world.services.aggregates_are_down = true;

    // No saga reads the end of the stream, so only an audit of the current binding shows that nothing is missing.
    world.stream(Source::Events).store("tenant.acme.aggregate.other.x", Default::default(), "{}");

    world.harness.advance_without_waking(2 * DEADLINE_MS);
    world.restart();
    assert_eq!(world.seen("o-2"), json!(["deadline"]), "other instances do not wait");
    before_response(&mut world);

    world.services.aggregates_are_down = false;
    world.live(2_000);
    world
}

#[test]
pub(super) fn an_outcome_without_a_response_comes_first() {
    assert_eq!(with_unanswered_command(true, |_| {}).seen("o-1"), json!(["held", "deadline"]));
}

#[test]
fn a_command_that_is_stored_late_comes_second() {
    assert_eq!(with_unanswered_command(false, |_| {}).seen("o-1"), json!(["deadline", "held"]));
}

#[test]
pub(super) fn late_messages_wait_with_a_timer_that_waits_for_a_command() {
    let world = with_unanswered_command(true, |world| {
        world.store_approval("payment", "o-1");
        world.live(500);
        world.store_event("o-1", 3, "order_confirmed");
        world.restart();
    });
    assert_eq!(world.seen("o-1"), json!(["held", "deadline", "approved", "paid"]));
}

#[test]
fn more_late_messages_than_a_row_holds_keep_their_order_among_the_timers() {
    let manifest = PAYMENT
        .replace("after: 8s }", "after: 8s }, { name: later, after: 20s }")
        .replace("['paid']", "[event.version]");
    let mut world = placed(
        &[&manifest, "  later.fired: { set: { seen: \"= state.seen + ['later']\" } }"].concat(),
        &["o-1"],
    );
    world.services.commands_fail = true;
    world.store_event("o-1", 2, "order_invoiced");

    let mut expected = vec![json!("held")];
    let mut versions = 3..;
    for (timer, messages) in [("deadline", WAITING_MAX + 40), ("later", 2)] {
        world.live(12_000);
        expected.push(json!(timer));
        for version in versions.by_ref().take(messages) {
            world.store_event("o-1", version, "order_confirmed");
            expected.push(json!(version));
        }
    }
    world.restart();
    assert_eq!(world.seen("o-1"), json!([]), "INV-TIME-2");

    world.services.commands_fail = false;
    world.replay_all();
    world.restart();
    world.live(2_000);
    assert_eq!(world.seen("o-1"), json!(expected));
    assert_eq!(world.harness.store.table(Table::SagaHeld).count(), 0);
}

#[test]
fn a_late_message_that_fails_takes_the_inbox_into_the_dead_letters() {
    let mut world = placed(&PAYMENT.replace("['approved']", "[state.missing]"), &["o-1"]);
    world.services.commands_fail = true;
    world.store_event("o-1", 2, "order_invoiced");
    world.live(12_000);
    world.store_approval("payment", "o-1");
    world.live(500);
    (3..).take(WAITING_MAX + 1).for_each(|version| world.store_event("o-1", version, "order_confirmed"));
    world.live(500);

    world.services.commands_fail = false;
    world.replay_all();
    world.live(2_000);
    assert_eq!(world.seen("o-1"), json!(["held", "deadline"]));
    assert_eq!(world.only_blocked_key().1.messages, WAITING_MAX as u64 + 2);
}

#[test]
fn an_occurrence_does_not_overtake_deferred_events() {
    let saga = [PAYMENT, "  schedule.close: { set: { seen: \"= state.seen + ['closed']\" } }"].concat();
    let schedule =
        "{ schedule: close, every: 5s, tenants: [acme], saga: { name: payment, correlation: o-1 } }";
    let mut app = shop_with(&[("sagas/payment.yaml", &saga), ("schedules/close.yaml", schedule)]);
    app.sagas.retain(|name, _| name.as_str() == "payment");
    app.schedules.retain(|name, _| name.as_str() == "close");
    let fairness = fairness::Limits { slice_ns: 1, ..fairness::Limits::default() };
    let mut world = World::new(Config { sagas: app.sagas, schedules: app.schedules, fairness, ..config() });
    world.run();

    world.store_event("o-1", 1, "order_placed");
    (2..12).for_each(|version| world.store_event("o-1", version, "order_confirmed"));
    world.harness.advance_without_waking(6_000);
    world.store_event("o-1", 12, "order_confirmed");
    world.deliver_in_batches();
    world.live(1_000);
    assert_eq!(world.seen("o-1")[10], "closed");
}

#[test]
fn a_timer_that_waits_for_a_command_keeps_its_place_after_a_reconnection() {
    let world = with_unanswered_command(false, |world| {
        world.harness.turn([Input::ConnectionChanged { connected: false }]);
        let outputs = world.harness.turn([Input::ConnectionChanged { connected: true }]);
        world.deliver_all(outputs);
    });
    assert_eq!(world.seen("o-1"), json!(["deadline", "held"]));
}

#[test]
pub(super) fn a_timer_waits_for_events_that_cannot_be_correlated() {
    let broken =
        PAYMENT.replace("order_confirmed: event.aggregate_id", "order_confirmed: event.payload.missing");
    let mut world = placed(&broken, &["o-1"]);
    world.store_event("o-1", 2, "order_confirmed");
    world.live(2 * DEADLINE_MS);
    world.store_event("o-1", 3, "order_confirmed");
    world.live(500);
    assert_eq!(world.seen("o-1"), json!([]));

    let now = world.harness.now;
    world.harness = Harness::with(world.harness.store.clone(), config_with(PAYMENT));
    world.harness.now = now;
    world.live(1_000);
    world.replay_all();
    world.live(2_000);
    assert_eq!(world.seen("o-1"), json!(["paid", "deadline", "paid"]));
}

#[test]
pub(super) fn a_dead_letter_from_before_an_instance_does_not_stop_its_timer() {
    let broken =
        PAYMENT.replace("order_confirmed: event.aggregate_id", "order_confirmed: event.payload.missing");
    let mut world = placed(&broken, &["o-1"]);
    world.store_event("o-1", 2, "order_confirmed");
    world.live(500);
    world.store_event("o-2", 1, "order_placed");
    world.live(2 * DEADLINE_MS);

    assert_eq!((world.seen("o-1"), world.seen("o-2")), (json!([]), json!(["deadline"])));
}

#[test]
pub(super) fn a_deferred_timer_waits_for_the_event_before_it() {
    let broken =
        PAYMENT.replace("order_confirmed: event.aggregate_id", "order_confirmed: event.payload.missing");
    let fairness = fairness::Limits { slice_ns: 1, ..fairness::Limits::default() };
    let mut world = World::new(Config { fairness, ..config_with(&broken) });
    world.run();
    world.store_event("o-1", 1, "order_placed");
    world.run();

    // Each turn applies one deferred event, so the payment is still deferred when the deadline is due.
    world.harness.advance_without_waking(DEADLINE_MS - 1);
    for order in 2..20 {
        world.store_event(&format!("o-{order}"), 1, "order_placed");
    }
    world.store_event("o-1", 2, "order_confirmed");
    world.harness.advance_without_waking(2);
    world.deliver_in_batches();

    world.live(5_000);
    assert_eq!(world.blocked_keys().len(), 1);
    assert_eq!(world.seen("o-1"), json!([]), "INV-TIME-1");
}

#[test]
fn an_unreadable_event_stops_only_the_timers_of_its_own_instance() {
    let mut world = placed(PAYMENT, &["o-1", "o-2"]);
    world.stream(Source::Events).store("tenant.acme.aggregate.order.o-1", Default::default(), "not JSON");
    world.live(2 * DEADLINE_MS);
    assert_eq!(world.seen("o-1"), json!([]));
    assert_eq!(world.seen("o-2"), json!(["deadline"]));

    world.discard_all();
    world.live(2_000);
    assert_eq!(world.seen("o-1"), json!(["deadline"]));
}

#[test]
fn a_later_timer_does_not_overtake_one_that_has_waited() {
    let saga = PAYMENT.replace("after: 8s }", "after: 8s }, { name: expiry, after: 8600ms }")
        + "  expiry.fired: { set: { seen: \"= state.seen + ['expiry']\" } }";
    let mut world = placed(&saga, &["o-1"]);
    world.stream(Source::Events).store("tenant.acme.aggregate.order.o-1", Default::default(), "not JSON");
    world.live(DEADLINE_MS + 500);

    // The second timer is due before the first one is visited again.
    let selection = world.select_keys();
    world.operate_dead_letters(DeadLetterVerb::Discard { selection }).expect("it begins");
    world.live(2_000);
    assert_eq!(world.seen("o-1"), json!(["deadline", "expiry"]), "INV-TIME-1");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    /// The times are whole seconds after the start, so nothing is within the grace period of something else.
    #[test]
    fn an_outage_does_not_change_the_order(paid_s in 1..16_u64, approved_s in 1..16_u64, down_s in 0..16_u64) {
        prop_assume!(paid_s != approved_s && paid_s != 8 && approved_s != 8);
        let mut world = placed(PAYMENT, &["o-1"]);

        for second in 1..=16 {
            if second <= down_s {
                world.wait(1_000);
            } else {
                world.harness.advance_without_waking(1_000);
            }
            if second == paid_s {
                world.store_event("o-1", 2, "order_confirmed");
            }
            if second == approved_s {
                world.store_approval("payment", "o-1");
            }
        }
        world.harness.advance_without_waking(2_000);
        world.restart();

        let mut expected = [(paid_s, "paid"), (approved_s, "approved"), (8, "deadline")];
        expected.sort_unstable();
        prop_assert_eq!(world.seen("o-1"), json!(expected.map(|(_, name)| name)));
    }
}

//! Messages that depend on the result of a call, after a lost store.

use super::rebuilt::{config_with, replaced, status};
use super::recovery::retry_all;
use super::{Config, Dispatch, Mode, Status, Verb, World};
use cloudlysis_machine::testkit::quick_or_full;

/// The deadline starts with the result of a call. An order that is not paid then is cancelled.
const CHARGE: &str = "
  order.order_placed:
    set: { charged: false, paid: false }
    work: [{ name: charge, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }]
  charge.succeeded: { set: { charged: true }, timers: [{ name: deadline, after: 3s }] }
  deadline.fired:
    - when: '!state.paid'
      work: [{ name: expire, command: { aggregate: order, id: o-1, name: cancel } }]
";

const DEADLINE_MS: u64 = 3_000;

const SHIP: &str = "work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }]";

/// The ways in which the program of a payment can depend on that result. No instance ends, so no end leaves a trace.
fn payments() -> [String; 4] {
    [
        format!("[{{ when: state.charged, cancel: [deadline], {SHIP} }}]"),
        format!("{{ cancel: [deadline], {SHIP} }}"),
        "{ set: { paid: = state.charged } }".to_owned(),
        "{ cancel: [deadline] }".to_owned(),
    ]
}

/// An order, and when its runner stops.
#[derive(Clone, Copy, Debug)]
struct Story {
    dispatch: Dispatch,
    paid_after_ms: u64,
    /// Otherwise the runner stops long after the payment.
    stops_before_payment: bool,
    is_signal: bool,
}

impl Story {
    fn all() -> impl Iterator<Item = Self> {
        let kinds = [(false, false), (true, false), (false, true)];
        Dispatch::ALL.into_iter().flat_map(move |dispatch| {
            [1_500, 5_000].into_iter().flat_map(move |paid_after_ms| {
                kinds.map(|(stops_before_payment, is_signal)| Self {
                    dispatch,
                    paid_after_ms,
                    stops_before_payment,
                    is_signal,
                })
            })
        })
    }

    fn config(self, payment: &str) -> Config {
        let trigger = if self.is_signal { "signal.approve" } else { "order.order_confirmed" };
        Config {
            mode: Mode::Combined(self.dispatch),
            ..config_with(&format!("{CHARGE}  {trigger}: {payment}\n"))
        }
    }

    /// Runs the story until the runner has been away for longer than the deadline.
    fn until_outage_ends(self, payment: &str) -> World {
        let mut world = World::new(self.config(payment));
        world.run();
        world.store_event("o-1", 1, "order_placed");
        world.live(100);

        if self.stops_before_payment {
            world.harness.advance_without_waking(self.paid_after_ms);
        } else {
            world.live(self.paid_after_ms);
        }
        if self.is_signal {
            world.store_approval("timed", "o-1");
        } else {
            world.store_event("o-1", 2, "order_confirmed");
        }

        if !self.stops_before_payment {
            world.live(8_000);
        }
        world.harness.advance_without_waking(8_000);
        world
    }
}

/// Lets the instance go on, and returns the commands that it has ever sent, and its state.
fn decisions(mut world: World) -> (Vec<String>, serde_json::Value) {
    world.live(2_000);
    world.allow_all("timed");
    world.live(8_000);
    world.allow_all("timed");
    assert_eq!(status(&world), Status::Running);

    let sent = world.services.log_of("acme/o-1");
    let commands =
        ["ship", "cancel"].into_iter().filter(|name| sent.contains(name)).map(str::to_owned).collect();
    (commands, world.instance("timed", "acme", "o-1").expect("an instance").state)
}

#[test]
pub(super) fn a_recovery_sends_nothing_by_itself_and_accepts_a_payment_in_time() {
    for payment in payments().into_iter().take(quick_or_full(1, usize::MAX)) {
        for story in Story::all() {
            let mut stopped = story.until_outage_ends(&payment);
            stopped.restart();
            let mut rebuilt = replaced(story.until_outage_ends(&payment), story.config(&payment));

            let carried_out = rebuilt.services.log.clone();
            rebuilt.live(16_000);
            assert_eq!(rebuilt.services.log, carried_out, "INV-SAGA-18: {story:?} with {payment}");

            // No stream has the time of a result, so only the operator can know that a payment was late.
            if story.paid_after_ms < DEADLINE_MS {
                assert_eq!(decisions(rebuilt), decisions(stopped), "{story:?} with {payment}");
            }
        }
    }
}

#[test]
fn a_result_in_the_stream_comes_at_its_time() {
    let payment = "{ set: { paid: = state.charged } }";
    let story =
        Story { dispatch: Dispatch::Broker, paid_after_ms: 0, stops_before_payment: false, is_signal: false };

    // A payment during a slow call, and one just after a fast call.
    for (is_slow, paid_after_ms) in [(true, 2_000), (false, 100)] {
        let mut first = World::new(story.config(payment));
        first.run();
        first.services.services_are_down = is_slow;
        first.store_event("o-1", 1, "order_placed");
        first.run();
        first.live(paid_after_ms);
        first.store_event("o-1", 2, "order_confirmed");
        first.live(100);
        first.services.services_are_down = false;
        retry_all(&mut first);
        first.live(20_000);

        let expected = serde_json::json!({ "charged": true, "paid": !is_slow });
        assert_eq!(first.instance("timed", "acme", "o-1").expect("an instance").state, expected);
        assert_eq!(decisions(replaced(first, story.config(payment))).1, expected);
    }
}

/// Places an order whose call gets no response, pays two seconds later, and loses the store. Then the service works again.
fn paid_during_call_and_lost(results: &str) -> World {
    let programs = format!(
        "
  order.order_placed:
    set: {{ charged: false }}
    work: [{{ name: charge, effect: {{ name: send_receipt, payload: {{ order: o-1, cents: 1 }} }} }}]
{results}"
    );

    let mut first = World::new(config_with(&programs));
    first.run();
    first.services.services_are_down = true;
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);
    first.store_event("o-1", 2, "order_confirmed");
    first.live(1_000);

    let mut world = replaced(first, config_with(&programs));
    world.services.services_are_down = false;
    world.live(2_000);
    world
}

#[test]
fn an_event_ends_a_call_that_repeats_itself() {
    let mut world = paid_during_call_and_lost(
        "
  charge.succeeded: { work: [{ name: charge, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  order.order_confirmed: { complete: true }
",
    );
    world.operate_on("timed", Verb::Resume);
    retry_all(&mut world);
    assert_eq!(status(&world), Status::Completed);
}

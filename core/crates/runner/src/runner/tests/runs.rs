//! The order of the runs of a saga with `runs: many`, tested with the whole runner.

use super::redrive::reason;
use super::{Input, Operation, Verb, World, order_events, tenant};
use crate::saga;
use cloudlysis_consumer::dead_letters::DeadLetters;
use serde_json::{Value, json};

/// Each run has the number `qty`. A run fails to start without a number, and the first one fails to finish.
const RUNS: &str = "
saga: odd
runs: many
correlate: { order.order_placed: event.payload.parcel, order.order_shipped: event.payload.parcel }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { n: = event.payload.qty + 0 } }
  order.order_shipped: { set: { n: '= state.n == 1 ? state.missing : 0' }, complete: true }
";

const START: &str = "order_placed";
const FINISH: &str = "order_shipped";

impl World {
    /// Publishes one message, from an order of its own.
    fn send_to_run(&mut self, order: &str, events: &[&str], qty: &Value) {
        let mut message = order_events("acme", order, events.len() as u64, events);
        for event in &mut message.events {
            event.payload["qty"] = qty.clone();
        }
        self.publish(&message);
        self.run();
    }

    /// The first run is open, and two start events wait. Its end is a dead letter, and the fourth start event is behind it.
    fn with_blocked_run(second: &Value) -> Self {
        let mut world = Self::with_odd_saga(RUNS);
        world.send_to_run("o-1", &[START], &json!(1));
        world.send_to_run("o-2", &[START], second);
        world.send_to_run("o-3", &[START], &json!(3));
        world.send_to_run("end", &[FINISH], &Value::Null);
        world.send_to_run("o-4", &[START], &json!(4));
        assert_eq!(world.only_blocked_key().1.messages, 2);
        world
    }

    fn kill_run(&mut self) {
        let operation = saga::Operation {
            tenant: tenant("acme"),
            saga: "odd".parse().expect("a name"),
            correlation: "p".parse().expect("an id"),
            verb: Verb::Kill { reason: reason() },
        };
        let operation = Box::new(Operation::Saga(operation));
        self.request(|ticket| Input::OperatorRequest { ticket, operation }).expect("it is killed");
    }

    fn number_of_run(&self) -> Value {
        self.instance("odd", "acme", "p").expect("an instance").state["n"].clone()
    }
}

#[test]
pub(super) fn waiting_start_events_come_before_dead_letters() {
    let mut world = World::with_blocked_run(&json!(2));
    world.kill_run();
    assert_eq!(world.number_of_run(), json!(2), "INV-RENEW-3");

    assert_eq!(world.replay_all().applied, 2);
    assert_eq!(world.number_of_run(), json!(3), "INV-RENEW-3");
    world.send_to_run("next", &[FINISH], &Value::Null);
    assert_eq!(world.number_of_run(), json!(4), "INV-RENEW-3");
}

#[test]
fn a_waiting_start_event_that_fails_becomes_the_first_dead_letter() {
    let mut world = World::with_blocked_run(&json!("no number"));
    world.kill_run();

    let (key, _) = world.only_blocked_key();
    let messages = DeadLetters::messages(&world.harness.store, &key, 0, 10).expect("reads");
    let orders: Vec<Option<&str>> = messages
        .iter()
        .map(|message| message.payload["happened"]["event"]["aggregate_id"].as_str())
        .collect();
    assert_eq!(orders, ["o-2", "o-3", "end", "o-4"].map(Some), "INV-RENEW-3");
}

#[test]
fn waiting_start_events_come_before_later_events_of_the_same_message() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-2", &[START], &json!(2));
    world.send_to_run("o-3", &[START], &json!(3));
    world.send_to_run("o-4", &[FINISH, START], &json!(4));
    assert_eq!(world.number_of_run(), json!(3), "INV-RENEW-3");
}

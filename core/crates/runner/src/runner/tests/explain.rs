//! What operators are told about an instance agrees with what the runner does.

use super::{Config, Dispatch, Mode, Source, World, config, shop_with, tenant};
use crate::saga::queries::{self, WaitsFor};
use cloudlysis_machine::wire::id::{EntityId, Name};

const PAYMENT: &str = "
saga: payment
correlate:
  order.order_placed: event.aggregate_id
  order.order_confirmed: event.aggregate_id
starts_on: [order.order_placed]
on_event:
  order.order_placed: { timers: [{ name: deadline, after: 8s }] }
  order.order_confirmed: { complete: true }
  deadline.fired: { complete: true }
";

fn config_with(manifest: &str) -> Config {
    let mut sagas = shop_with(&[("sagas/payment.yaml", manifest)]).sagas;
    sagas.retain(|name, _| name.as_str() == "payment");
    Config { sagas, mode: Mode::Combined(Dispatch::Commit), ..config() }
}

/// A world in which the orders `o-1` and `o-2` were just placed.
fn placed(manifest: &str) -> World {
    let mut world = World::new(config_with(manifest));
    world.run();
    world.store_event("o-1", 1, "order_placed");
    world.store_event("o-2", 1, "order_placed");
    world.run();
    world
}

fn explained(world: &World, manifest: &str, order: &str) -> Vec<WaitsFor> {
    let saga: Name = "payment".parse().expect("a name");
    let id: EntityId = order.parse().expect("an id");
    let config = config_with(manifest);
    let instance = world.instance("payment", "acme", order).expect("an instance");

    let now = world.harness.now.wall;
    queries::explain(&world.harness.store, (&tenant("acme"), &id), &config.sagas[&saga], &instance, now)
        .expect("reads")
}

/// Whether the timer of an order is overdue, and the blocked key for which it waits.
fn delay(world: &World, manifest: &str, order: &str) -> (bool, Option<String>) {
    let waits = explained(world, manifest, order);
    let Some(WaitsFor::Timer { overdue, blocked_by, .. }) = waits.first() else { panic!("{waits:?}") };
    (*overdue, blocked_by.clone())
}

#[test]
fn an_overdue_timer_names_the_unreadable_event_of_its_own_instance() {
    let mut world = placed(PAYMENT);
    world.stream(Source::Events).store("tenant.acme.aggregate.order.o-1", Default::default(), "not JSON");
    world.live(1_000);
    assert_eq!(delay(&world, PAYMENT, "o-1"), (false, None));

    world.harness.advance_without_waking(16_000);
    let key = "deadletter:source:saga_events-p0:tenant.acme.aggregate.order.o-1".to_owned();
    assert_eq!(delay(&world, PAYMENT, "o-1"), (true, Some(key)));
    assert_eq!(delay(&world, PAYMENT, "o-2"), (true, None));
}

#[test]
fn an_overdue_timer_names_an_event_whose_instance_is_not_known() {
    let broken =
        PAYMENT.replace("order_confirmed: event.aggregate_id", "order_confirmed: event.payload.missing");
    let mut world = placed(&broken);
    world.store_event("o-1", 2, "order_confirmed");
    world.live(16_000);

    let key = "deadletter:events:payment:tenant.acme.aggregate.order.o-1".to_owned();
    assert_eq!(delay(&world, &broken, "o-2"), (true, Some(key)));
}

#[test]
fn an_open_run_does_not_react_to_the_start_of_the_next_one() {
    for (runs, reacts) in [("one", true), ("many", false)] {
        let manifest = format!("{PAYMENT}runs: {runs}\n");
        let waits = explained(&placed(&manifest), &manifest, "o-1");

        let is_start = |wait: &WaitsFor| matches!(wait, WaitsFor::Event { event, .. } if event.as_str() == "order_placed");
        assert_eq!(waits.iter().any(is_start), reacts, "{runs}");
    }
}

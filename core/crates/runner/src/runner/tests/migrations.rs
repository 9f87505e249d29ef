//! `migrate` and `auto_migrate`, and results after a change, tested with the whole runner.

use super::{Config, World, config, order_events, shop_with};
use crate::saga::queries::result::{self, Progress};
use cloudlysis_machine::testkit::Harness;
use cloudlysis_manifest::manifest::Deployment;
use serde_json::{Value, json};

const FIRST: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { n: 1 } }
  order.order_shipped: { set: { shipped: = state.n }, complete: true }
";

const MIGRATION: &str = "
  review.fired: { set: { reviewed: true } }
auto_migrate: true
migrate: { set: { n: = state.n + 1 }, timers: [{ name: review, after: 2s }] }
";

fn with_open_instance() -> World {
    let mut world = World::with_odd_saga(FIRST);
    world.place_order("acme", "o-1");
    world.run();
    world
}

fn state(world: &World) -> Value {
    world.instance("odd", "acme", "o-1").expect("an instance").state
}

#[test]
pub(super) fn an_instance_is_migrated_once_and_gets_its_timer() {
    let mut world = with_open_instance().restarted_with(&[FIRST, MIGRATION].concat());
    world.live(500);
    assert_eq!(state(&world), json!({ "n": 2 }));

    world.restart();
    world.live(3_000);
    assert_eq!(state(&world), json!({ "n": 2, "reviewed": true }), "INV-DEP-8");
}

#[test]
fn an_instance_is_migrated_before_a_message_that_waits_for_it() {
    let mut world = with_open_instance();
    world.publish(&order_events("acme", "o-1", 2, &["order_shipped"]));

    let mut world = world.restarted_with(&[FIRST, MIGRATION].concat());
    world.live(500);
    assert_eq!(state(&world), json!({ "n": 2, "shipped": 2 }));
}

#[test]
fn an_instance_is_migrated_before_a_timer() {
    let timers = "{ n: 1 }, timers: [{ name: early, after: 2s }, { name: late, after: 4s }]";
    let first = FIRST.replace("{ n: 1 }", timers)
        + "  early.fired: { set: { n: 2 } }\n  late.fired: { set: { seen: = state.n } }\n";
    let mut world = World::with_odd_saga(&first);
    world.place_order("acme", "o-1");
    world.run();

    // The migration fails until the first timer has fired, so the scan cannot do it.
    let mut world =
        world.restarted_with(&(first + "auto_migrate: true\nmigrate: { set: { n: = 10 / (state.n - 1) } }"));
    world.live(6_000);
    assert_eq!(state(&world), json!({ "n": 10, "seen": 10 }));
}

#[test]
fn a_migration_that_fails_changes_nothing() {
    let failing = MIGRATION.replace("state.n + 1", "1 / (state.n - 1)");
    let mut world = with_open_instance().restarted_with(&[FIRST, &failing].concat());
    world.live(3_000);
    assert_eq!(state(&world), json!({ "n": 1 }));

    world.store_event("o-1", 2, "order_shipped");
    world.live(500);
    assert_eq!(state(&world), json!({ "n": 1, "shipped": 1 }));
}

#[test]
fn an_instance_without_a_field_of_the_next_definition_is_not_migrated() {
    let next = FIRST.replace("n: 1", "m: 1").replace("state.n", "state.m") + "auto_migrate: true\n";
    let mut world = with_open_instance().restarted_with(&next);

    world.store_event("o-1", 2, "order_shipped");
    world.live(500);
    assert_eq!(state(&world), json!({ "n": 1, "shipped": 1 }));
}

#[test]
pub(super) fn a_result_is_found_after_its_saga_has_got_another_correlate() {
    let world =
        with_open_instance().restarted_with(&FIRST.replace("event.aggregate_id", "event.payload.parcel"));
    let current = world.harness.machine().sagas.definitions.current(&"odd".parse().expect("a name"));
    let start = order_events("acme", "o-1", 1, &["order_placed"]);

    let found = result::of_command(
        &world.harness.store,
        current.expect("a definition"),
        &Default::default(),
        &start,
        1,
    );
    let (id, progress) = found.expect("reads");
    assert_eq!(id.as_ref().map(|id| id.as_str()), Some("o-1"), "INV-DEP-6");
    assert!(matches!(progress, Progress::Started { .. }), "{progress:?}");
}

#[test]
fn an_instance_is_migrated_only_if_it_keeps_its_id() {
    let ids = [
        ("string(event.aggregate_id)", true),
        ("event.payload.parcel", false),
        ("\"event.version > 1 ? event.payload.parcel : null\"", false),
    ];
    for (id, is_migrated) in ids {
        let next = FIRST.replace("event.aggregate_id", id) + MIGRATION;
        let mut world = with_open_instance().restarted_with(&next);

        world.store_event("o-1", 2, "order_shipped");
        world.live(500);
        assert_eq!(state(&world)["shipped"], if is_migrated { 2 } else { 1 }, "{id}");
    }
}

#[test]
pub(super) fn a_message_for_an_unfit_program_waits_for_the_migration() {
    let mut world = with_open_instance();
    let hash = world.instance("odd", "acme", "o-1").expect("an instance").definition;
    let mut deployment = Deployment::default();
    deployment.unfit.entry(hash).or_default().add(None, "a step has moved");

    let next = FIRST.replace("shipped: = state.n", "sent: = state.n");
    let mut sagas = shop_with(&[("sagas/odd.yaml", &next)]).deployed(deployment).sagas;
    sagas.retain(|name, _| name.as_str() == "odd");
    world.harness = Harness::with(world.harness.store.clone(), Config { sagas, ..config() });
    world.run();

    world.store_event("o-1", 2, "order_shipped");
    world.live(500);
    world.restart();
    world.replay_with(false);
    world.live(500);
    assert_eq!(state(&world), json!({ "n": 1 }), "INV-DEP-9");
    assert_eq!(world.blocked_keys()[0].cause.kind, "program_unfit");

    world.replay_with(true);
    world.live(500);
    assert_eq!((state(&world), world.blocked_keys().len()), (json!({ "n": 1, "sent": 1 }), 0));
}

#[test]
fn an_instance_that_has_passed_the_step_of_a_new_field_is_not_migrated() {
    let first = FIRST.replace("correlate: {", "correlate: { order.order_confirmed: event.aggregate_id,")
        + "  order.order_confirmed: { set: { n: 2 } }\n";
    let next = first.replace("n: 2", "m: 3").replace("state.n", "state.m") + "auto_migrate: true\n";

    let mut world = World::with_odd_saga(&first);
    world.place_order("acme", "o-1");
    world.place_order("acme", "o-2");
    world.store_event("o-1", 2, "order_confirmed");
    world.live(500);

    let mut world = world.restarted_with(&next);
    world.store_event("o-2", 2, "order_confirmed");
    for (id, shipped) in [("o-1", 2), ("o-2", 3)] {
        world.store_event(id, 3, "order_shipped");
        world.live(500);
        assert_eq!(world.instance("odd", "acme", id).expect("an instance").state["shipped"], shipped, "{id}");
    }
}

//! Finished instances and effects are kept for some time, tested with the whole runner.

use super::{
    Config, Dispatch, Input, Mode, Operation, Source, Status, Table, World, config, order_events, tenant,
};
use crate::runner::registry::marks;
use crate::saga;
use cloudlysis_machine::operator::Reason;

/// Longer than everything else in these tests takes.
pub(super) const RETENTION_MS: u64 = 300_000;

fn bound_with(dispatch: Dispatch) -> World {
    let mut world =
        World::new(Config { retention_ms: RETENTION_MS, mode: Mode::Combined(dispatch), ..config() });
    world.run();
    world
}

fn ended(world: &World) -> (usize, usize, usize) {
    let count = |table| world.harness.store.table(table).count();
    (count(Table::Saga), count(Table::Effect), count(Table::Ended))
}

pub(super) fn pass(world: &mut World, ms: u64) {
    let outputs = world.harness.advance(ms);
    world.deliver_all(outputs);
}

/// A finished order.
pub(super) fn shipped(dispatch: Dispatch) -> World {
    let mut world = bound_with(dispatch);
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
    world
}

#[test]
pub(super) fn finished_instances_and_effects_are_removed_after_their_retention() {
    for dispatch in Dispatch::ALL {
        let mut world = shipped(dispatch);
        let (sagas, effects, indexed) = ended(&world);
        assert_eq!((sagas, indexed), (1, 1 + effects), "INV-KEEP-1");
        assert!(effects > 0 && world.harness.store.table(Table::SagaHistory).count() > 0);
        pass(&mut world, RETENTION_MS - 60_000);
        assert_eq!(ended(&world), (sagas, effects, indexed), "INV-KEEP-1: not yet");
        world.harness.crash();
        world.run();
        pass(&mut world, 120_000);
        assert_eq!(ended(&world), (0, 0, 0), "INV-KEEP-1");
        assert_eq!(world.harness.store.table(Table::SagaHistory).count(), 0);
        assert_eq!(world.harness.mark_count(marks::INSTANCE_RETIRED), 1);
        assert_eq!(world.harness.mark_count(marks::EFFECT_RETIRED), effects as u64);
    }
}

#[test]
fn instances_of_an_earlier_release_are_removed_too() {
    let mut world = shipped(Dispatch::Commit);
    let rows = world.harness.store.table(Table::Saga).map(|(key, row)| (key.to_vec(), row.to_vec()));
    for (key, row) in rows.collect::<Vec<_>>() {
        let mut row: serde_json::Value = serde_json::from_slice(&row).expect("JSON");
        let fields = row.as_object_mut().expect("an object");
        for later in ["began_at", "began_with", "ended_at"] {
            assert!(fields.remove(later).is_some() || later == "began_at", "{later}");
        }
        world.harness.store.rows.insert((Table::Saga, key), row.to_string().into_bytes());
    }
    world.harness.crash();
    world.run();
    pass(&mut world, RETENTION_MS + 60_000);
    assert_eq!(ended(&world), (0, 0, 0));
}

#[test]
fn running_instances_are_not_removed() {
    let mut world = bound_with(Dispatch::Broker);
    world.place_order("acme", "o-1");
    let message = world.stream(Source::Events).serve().expect("a message");
    world.harness.turn([super::sent(Source::Events, super::Sent::Message(message))]);
    pass(&mut world, 2 * RETENTION_MS);
    assert!(world.status("acme", "o-1").is_some());
}

#[test]
fn a_blocked_instance_is_not_removed() {
    let mut sagas = super::shop_with(&[("sagas/odd.yaml", super::ODD)]).sagas;
    sagas.retain(|name, _| name.as_str() == "odd");
    let mut world = World::new(Config { retention_ms: RETENTION_MS, sagas, ..config() });
    world.run();
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(world.blocked_keys().len(), 1);
    let (saga, correlation) = ("odd".parse().expect("a name"), "o-1".parse().expect("an id"));
    let verb = saga::Verb::Kill { reason: Reason::parse("settled by hand").expect("a reason") };
    let operation = saga::Operation { tenant: tenant("acme"), saga, correlation, verb };
    let request = Input::OperatorRequest { ticket: 0, operation: Box::new(Operation::Saga(operation)) };
    world.harness.turn([request]);
    pass(&mut world, RETENTION_MS + 1_000);
    assert!(world.instance("odd", "acme", "o-1").is_some(), "it must absorb what is parked for it");
    assert_eq!(world.replay_all().superseded, 1);
    pass(&mut world, RETENTION_MS + 60_000);
    assert_eq!(ended(&world).0, 0);
}

/// The application may get its sagas back, and then an operator may replay events.
#[test]
fn without_sagas_the_last_read_sequence_is_still_recorded() {
    let world = shipped(Dispatch::Commit);
    let mode = Mode::Combined(Dispatch::Commit);
    let none =
        Config { sagas: std::collections::BTreeMap::new(), retention_ms: RETENTION_MS, mode, ..config() };
    let mut harness: super::Harness<super::Runner> = super::Harness::with(world.harness.store, none);
    harness.advance(2 * RETENTION_MS);
    let checkout = "checkout".parse().expect("a name");
    let key = super::keys::saga_removed_up_to(&tenant("acme"), &checkout);
    let passed = harness.store.row(Table::SagaForgotten, &key).and_then(super::keys::parse_position);
    assert!(passed.is_some_and(|seq| seq > 0), "INV-SAGA-10: {passed:?}");
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "slow: it checks all instances after each turn"]
    fn many_instances_are_removed_in_several_checks() {
        let mut world =
            World::new(Config { retention_ms: 60_000, mode: Mode::Combined(Dispatch::Commit), ..config() });
        world.run();
        for nth in 0..150 {
            world.publish(&order_events("acme", &format!("o-{nth}"), 1, &["order_placed"]));
            world.run();
        }
        assert_eq!(ended(&world).0, 150);
        pass(&mut world, 180_000);
        assert_eq!(ended(&world), (0, 0, 0));
    }
}

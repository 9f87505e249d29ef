//! The signals in the stream that a runner reads: their ids, and those that were stored without a runner.

use super::rebuilt::{config_with, replaced};
use super::{Config, Source, World};
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::wire::envelope::WorkflowEvent;
use cloudlysis_machine::wire::headers::{Headers, SIGNAL_UNCHECKED};
use cloudlysis_machine::wire::id::{CommandId, EntityId};
use serde_json::json;

#[test]
pub(super) fn the_id_of_a_signal_belongs_to_one_instance() {
    let id = |correlation: &str, chosen: &str| {
        let correlation = EntityId::parse(correlation).expect("an id");
        WorkflowEvent::signal_id(&correlation, &CommandId::parse(chosen).expect("an id"), injected_faults())
    };
    assert_eq!(id("o-1", "paid"), id("o-1", "paid"));
    assert_ne!(id("o-1", "paid"), id("o-2", "paid"), "INV-SAGA-14");
    assert_ne!(id("o-1", "paid"), id("o-1", "shipped"));
}

const NOTES: &str = "
  order.order_placed: { set: { seen: [] } }
  signal.note: { set: { seen: '= state.seen + [event.payload.n]' } }
";

pub(super) fn store_unchecked(world: &mut World, tenant: &str, n: u32, order: &str) {
    let mut headers = Headers::default();
    headers.append(SIGNAL_UNCHECKED, "true");
    let signal =
        json!({ "saga_correlation": order, "kind": "signal", "signal": "note", "payload": { "n": n } });
    let subject = format!("tenant.{tenant}.workflow_event.timed.s-{n}");
    world.stream(Source::Results).store(&subject, headers, signal.to_string());
}

#[test]
fn an_unchecked_signal_is_a_dead_letter_until_its_instance_exists() {
    let mut world = World::new(config_with(NOTES));
    for (n, order) in [(1, "o-1"), (2, "o-2"), (3, "o-1")] {
        store_unchecked(&mut world, "acme", n, order);
    }
    world.live(500);
    assert_eq!(world.blocked_keys().len(), 2, "INV-SIGNAL-1");

    // A replay by an operator loses none of them.
    world.replay_all();
    world.live(500);
    world.restart();
    world.store_event("o-1", 1, "order_placed");
    world.live(500);

    assert_eq!(world.instance("timed", "acme", "o-1").expect("an instance").state["seen"], json!([1, 3]));
    assert_eq!(world.blocked_keys().len(), 1);
}

#[test]
fn an_unread_signal_in_an_exact_backup_reaches_an_instance_that_starts_after_the_restore() {
    let mut world = World::new(config_with(NOTES));
    world.store_event("o-0", 1, "order_placed");
    world.live(500);
    store_unchecked(&mut world, "acme", 1, "o-1");

    world.restore_all(world.clone(), config_with(NOTES));
    world.live(2_000);
    world.store_event("o-1", 1, "order_placed");
    world.live(500);

    let instance = world.instance("timed", "acme", "o-1").expect("an instance");
    assert_eq!(instance.state["seen"], json!([1]), "INV-SIGNAL-1");
}

#[test]
fn unchecked_signals_can_use_all_space_for_dead_letters() {
    let mut world = World::new(Config { dead_letters_max: 4, ..config_with(NOTES) });
    (1..=4).for_each(|n| store_unchecked(&mut world, "acme", n, "o-1"));
    world.live(500);

    world.store_event("o-1", 1, "order_placed");
    world.live(500);

    let instance = world.instance("timed", "acme", "o-1").expect("an instance");
    assert_eq!(instance.state["seen"], json!([1, 2, 3, 4]), "INV-SIGNAL-1");
}

#[test]
fn after_the_loss_of_a_store_an_operator_replays_an_unchecked_signal() {
    let mut first = World::new(config_with(NOTES));
    store_unchecked(&mut first, "acme", 1, "o-1");
    first.live(2_000);

    let mut world = replaced(first, config_with(NOTES));
    world.live(8_000);
    world.store_event("o-1", 1, "order_placed");
    world.live(500);
    let seen =
        |world: &World| world.instance("timed", "acme", "o-1").expect("an instance").state["seen"].clone();
    assert_eq!((seen(&world), world.blocked_keys().len()), (json!([]), 1), "INV-SIGNAL-1");

    world.replay_all();
    world.live(500);
    assert_eq!((seen(&world), world.blocked_keys().len()), (json!([1]), 0));
}

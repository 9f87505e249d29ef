//! One saga cannot find the instance of an event, while other sagas can.

use super::{Config, KeyBlocked, Source, World, config, json, order_events, shop_with};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, Subject};
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::headers::COMMAND_FINGERPRINT;

/// Correlates by the parcel, which not every order has.
const PARCELS: &str = "
saga: parcels
correlate: { order.order_placed: event.payload.parcel, order.order_shipped: event.payload.parcel }
starts_on: [order.order_placed, order.order_shipped]
on_event:
  order.order_placed: { set: { placed: = event.aggregate_id } }
  order.order_shipped: { set: { shipped: = event.aggregate_id } }
";

/// Another saga that reads the same events.
const WATCH: &str = "
saga: watch
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { placed: true } }
  order.order_shipped: { set: { shipped: true } }
";

fn of_two(parcels: &str) -> Config {
    let mut sagas = shop_with(&[("sagas/parcels.yaml", parcels), ("sagas/watch.yaml", WATCH)]).sagas;
    sagas.retain(|name, _| ["parcels", "watch"].contains(&name.as_str()));
    Config { sagas, ..config() }
}

impl World {
    /// Publishes an event of an order, with or without a parcel.
    fn event(&mut self, order: &str, version: u64, kind: &str, parcel: Option<&str>) {
        let mut message = order_events("acme", order, version, &[kind]);
        message.events[0].payload = parcel.map_or(json!({}), |parcel| json!({ "parcel": parcel }));
        self.publish(&message);
    }
}

#[test]
fn an_event_that_one_saga_cannot_correlate_blocks_only_that_saga() {
    let mut world = World::new(of_two(PARCELS));
    world.run();
    world.event("o-1", 1, "order_placed", None);
    world.event("o-1", 2, "order_shipped", Some("p-1"));
    world.event("o-2", 1, "order_placed", Some("p-2"));
    world.run();
    let state = |world: &World, saga, id| world.instance(saga, "acme", id).map(|instance| instance.state);
    assert_eq!(state(&world, "watch", "o-1"), Some(json!({ "placed": true, "shipped": true })));
    assert_eq!(state(&world, "parcels", "p-2"), Some(json!({ "placed": "o-2" })), "another aggregate");
    assert_eq!(state(&world, "parcels", "p-1"), None, "it waits behind the one before it");
    let blocked = world.blocked_keys();
    assert_eq!((blocked.len(), blocked[0].messages, blocked[0].cause.kind.as_str()), (1, 2, "correlate"));
    assert_eq!(blocked[0].key, "deadletter:events:parcels:tenant.acme.aggregate.order.o-1");
    assert_eq!(blocked[0].tenant_id, Some("acme".parse().expect("a tenant")));
    let [KeyBlocked { key, position, .. }] = &world.dead_letters[..] else {
        panic!("{:?}", world.dead_letters)
    };
    let subject = Subject::Events {
        saga: "parcels".parse().expect("a name"),
        subject: "tenant.acme.aggregate.order.o-1".to_owned(),
    };
    assert_eq!((key.subject(), position.map(|(_, seq)| seq)), (Some(subject), Some(1)));
    assert_eq!(world.checkpoint(Source::Events), 3, "the stream goes on");

    assert_eq!(world.replay_all().failed, 1, "nothing is mended yet");
    let or_none = "\"has(event.payload.parcel) ? event.payload.parcel : 'none'\"";
    let repaired = PARCELS.replace("event.payload.parcel", or_none);
    world.harness =
        cloudlysis_machine::testkit::Harness::with(world.harness.store.clone(), of_two(&repaired));
    world.run();
    let selection = world.replay_all();
    assert_eq!((selection.released, selection.applied, world.blocked_keys()), (1, 2, vec![]));
    assert_eq!(state(&world, "parcels", "none"), Some(json!({ "placed": "o-1" })));
    assert_eq!(state(&world, "parcels", "p-1"), Some(json!({ "shipped": "o-1" })));
    assert_eq!(state(&world, "watch", "o-1"), Some(json!({ "placed": true, "shipped": true })), "once");
}

#[test]
fn a_repaired_correlate_works_for_older_instances() {
    let mut world = World::new(of_two(PARCELS));
    world.run();
    world.event("o-1", 1, "order_placed", Some("o-1"));
    world.run();
    world.event("o-1", 2, "order_shipped", None);
    world.run();
    assert_eq!(world.blocked_keys().len(), 1);
    let repaired = PARCELS.replace("event.payload.parcel", "event.aggregate_id");
    world.harness =
        cloudlysis_machine::testkit::Harness::with(world.harness.store.clone(), of_two(&repaired));
    world.run();
    assert_eq!((world.replay_all().released, world.blocked_keys()), (1, vec![]));
    let instance = world.instance("parcels", "acme", "o-1").expect("an instance");
    assert_eq!(instance.state, json!({ "placed": "o-1", "shipped": "o-1" }));
}

#[test]
fn a_blocked_instance_is_reported_once() {
    let mut world = World::with_odd_saga(super::ODD);
    world.event("o-1", 1, "order_shipped", Some("p-1"));
    world.event("o-2", 1, "order_shipped", Some("p-1"));
    world.run();
    let key = DeadLetterKey::instance(
        &"acme".parse().expect("a tenant"),
        &"odd".parse().expect("a name"),
        &"p-1".parse().expect("an id"),
    );
    let reported: Vec<_> = world.dead_letters.iter().map(|blocked| Some(blocked.key.clone())).collect();
    assert_eq!(reported, [key], "once, and not for what waits behind it");
}

#[test]
pub(super) fn a_message_whose_version_is_taken_reaches_no_saga() {
    let saga = "
saga: odd
correlate: { order.order_placed: event.payload.card }
starts_on: [order.order_placed]
on_event: { order.order_placed: { complete: true } }
";
    let mut world = World::with_odd_saga(saga);
    let mut starts = |version, events: &[&str], card: &str| {
        let mut message = super::order_events("acme", "o-1", version, events);
        message.events.iter_mut().for_each(|event| event.payload["card"] = card.into());
        world.publish(&message);
        world.run();
        world.restart();
        world.instance("odd", "acme", card).is_some()
    };

    // No saga reacts to the event that has the version.
    assert!(!starts(1, &["order_noted"], "first"));
    assert!(!starts(1, &["order_placed"], "same"), "INV-SAGA-26");
    assert!(!starts(1, &["order_noted", "order_placed"], "overlapping"), "INV-SAGA-26");
    assert!(starts(3, &["order_placed"], "next"));
    assert!(starts(0, &["order_placed"], "uncounted"));
}

/// Publishes a message of our own nodes without an expected sequence, as a tool does that copies messages.
fn publish_unguarded(world: &mut World, message: &EventMessage) {
    let mut headers = message.context.headers(&message.tenant);
    headers.append(COMMAND_FINGERPRINT, "1");
    world.stream(Source::Events).store(message.route().subject().as_str(), headers, message.encode());
}

/// The saga `odd`, which completes for each placed order, and has this suffix in its ids.
fn with_id_suffix(suffix: &str) -> String {
    format!(
        "saga: odd
correlate: {{ order.order_placed: event.aggregate_id + '{suffix}' }}
starts_on: [order.order_placed]
on_event: {{ order.order_placed: {{ complete: true }} }}
"
    )
}

#[test]
pub(super) fn the_copy_of_an_own_message_starts_no_second_instance() {
    let placed = ["o-1", "o-2"].map(|order| order_events("acme", order, 1, &["order_placed"]));
    let mut world = World::with_odd_saga(&with_id_suffix("a"));
    placed.iter().for_each(|message| world.publish_as_node(message));
    world.publish_as_node(&order_events("acme", "o-2", 2, &["order_noted"]));
    world.run();

    // The first copy repeats the last message of its aggregate, and the second an earlier one.
    let mut world = world.restarted_with(&with_id_suffix("b"));
    placed.iter().for_each(|message| publish_unguarded(&mut world, message));
    publish_unguarded(&mut world, &order_events("acme", "o-3", 1, &["order_placed"]));
    world.live(2_000);

    let has_started = ["o-1b", "o-2b", "o-3b"].map(|id| world.instance("odd", "acme", id).is_some());
    assert_eq!(has_started, [false, false, true], "INV-SAGA-26");
}

#[test]
fn an_own_message_is_no_copy_if_the_stream_has_lost_the_one_with_its_version() {
    let mut world = World::with_odd_saga(&with_id_suffix("a"));
    world.publish_as_node(&order_events("acme", "o-1", 2, &["order_noted"]));
    world.run();
    world.stream(Source::Events).messages.clear();

    publish_unguarded(&mut world, &order_events("acme", "o-1", 1, &["order_placed"]));
    world.live(2_000);
    assert!(world.instance("odd", "acme", "o-1a").is_some());
}

#[test]
fn a_taken_version_reaches_no_saga_that_is_newer_than_its_aggregate() {
    let saga = "
saga: odd
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event: { order.order_placed: { complete: true } }
";
    let of_stock = saga.replace("order.order_placed", "stock.stock_added");
    let mut world = World::with_odd_saga(&of_stock);
    for order in ["o-1", "o-2"] {
        world.publish(&order_events("acme", order, 1, &["order_noted", "order_noted"]));
    }
    world.run();

    let mut world = world.restarted_with(saga);
    world.publish(&order_events("acme", "o-1", 2, &["order_placed"]));
    world.publish(&order_events("acme", "o-2", 3, &["order_placed"]));
    world.live(2_000);
    assert_eq!(world.instance("odd", "acme", "o-1"), None, "INV-SAGA-26");
    assert!(world.instance("odd", "acme", "o-2").is_some());
}

#[test]
fn the_copy_of_an_own_message_starts_no_saga_that_is_newer_than_the_original() {
    let saga = with_id_suffix("a");
    let mut world = World::with_odd_saga(&saga.replace("order.order_placed", "stock.stock_added"));
    let placed = ["o-1", "o-2", "o-3"].map(|order| order_events("acme", order, 1, &["order_placed"]));
    placed[..2].iter().for_each(|message| world.publish_as_node(message));
    world.publish_as_node(&order_events("acme", "o-2", 2, &["order_noted"]));
    publish_unguarded(&mut world, &placed[1]);

    // This event moves the checkpoint behind the orders.
    let of_stock = order_events("acme", "tea", 1, &["stock_added"]);
    world.publish_as_node(&EventMessage { aggregate: "stock".parse().expect("a name"), ..of_stock });
    world.run();

    let mut world = world.restarted_with(&saga);
    assert_eq!(world.instance("odd", "acme", "o-1a"), None);
    placed.iter().for_each(|message| publish_unguarded(&mut world, message));
    world.live(2_000);

    let has_started = ["o-1a", "o-2a", "o-3a"].map(|id| world.instance("odd", "acme", id).is_some());
    assert_eq!(has_started, [false, false, true], "INV-SAGA-26");
}

//! Several definitions of one saga: for which instance an event is, tested with the whole runner.

use super::{Config, World, config, order_events, shop_with};
use crate::shop::shop_files;
use cloudlysis_machine::testkit::Harness;
use serde_json::json;

/// Correlates by the parcel.
const BY_PARCEL: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.payload.parcel }
starts_on: [order.order_placed, order.order_shipped]
on_event:
  order.order_placed: { set: { placed: 1 } }
  order.order_shipped: { set: { shipped: parcel } }
";

/// Correlates by the order, and reads stock too.
const BY_ORDER: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id, stock.stock_added: '\"p\"' }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { placed: 2 } }
  order.order_shipped: { set: { shipped: order } }
";

#[test]
fn each_instance_is_found_by_its_own_definition() {
    let mut world = World::with_odd_saga(BY_PARCEL);
    world.place_order("acme", "o-1");
    world.place_order("acme", "p");
    world.run();
    let mut world = world.restarted_with(BY_ORDER);
    world.place_order("acme", "o-2");
    for order in ["o-1", "o-2", "o-3"] {
        world.publish(&order_events("acme", order, 2, &["order_shipped"]));
    }
    world.run();
    let state = |order: &str| world.instance("odd", "acme", order).map(|instance| instance.state);
    assert_eq!(state("o-1"), Some(json!({ "placed": 1 })), "its definition asks for the parcel: that is p");
    assert_eq!(state("p"), Some(json!({ "placed": 1, "shipped": "parcel" })));
    assert_eq!(state("o-2"), Some(json!({ "placed": 2, "shipped": "order" })));
    assert_eq!(state("o-3"), None, "today's does not begin with it");
    assert_eq!(world.blocked_keys(), []);
}

/// Reads an event that is renamed later.
const BY_INVOICE: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.order_invoiced: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { placed: 1 } }
  order.order_invoiced: { set: { heard: = event.type } }
";

#[test]
fn a_renamed_event_reaches_old_and_new_instances() {
    let mut world = World::with_odd_saga(BY_INVOICE);
    world.place_order("acme", "o-1");
    world.run();
    let file = |path: &str| shop_files().into_iter().find(|file| file.path == path).expect("a file").text;
    let order = file("aggregates/order.yaml")
        .replace("type: order_invoiced", "type: order_billed")
        .replace("  order_invoiced:\n", "  order_billed:\n    renamed_from: order_invoiced\n");
    let summary = file("projections/order_summary.yaml").replace("order_invoiced", "order_billed");
    let manifest = BY_INVOICE.replace("order_invoiced", "order_billed");
    let files = [
        ("sagas/odd.yaml", &*manifest),
        ("aggregates/order.yaml", &order),
        ("projections/order_summary.yaml", &summary),
    ];
    let mut sagas = shop_with(&files).sagas;
    sagas.retain(|name, _| name.as_str() == "odd");
    world.harness = Harness::with(world.harness.store.clone(), Config { sagas, ..config() });
    world.run();
    world.place_order("acme", "o-2");
    world.publish(&order_events("acme", "o-1", 2, &["order_billed"]));
    world.publish(&order_events("acme", "o-2", 2, &["order_invoiced"]));
    world.run();
    let heard =
        |order: &str| world.instance("odd", "acme", order).map(|instance| instance.state["heard"].clone());
    assert_eq!(heard("o-1"), Some(json!("order.order_invoiced")), "it began under the old name");
    assert_eq!(heard("o-2"), Some(json!("order.order_billed")));
}

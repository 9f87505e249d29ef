//! What a view does with the event that erases an aggregate.

use super::{
    Harness, ODD, Projection, Upstream, added, bind, blocked_keys, config_with, consume, message, reserved,
    store, value,
};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::envelope::Event;
use serde_json::{Value, json};
use std::sync::Arc;

/// Applies those events of `tea` whose bits are set, an event of `mug`, the erasure of `tea`, and later events of another producer.
fn after_erasure(view: &str, remaining: u8) -> Harness<Projection> {
    let mut upstream = Upstream::default();
    let mut node = Harness::new(config_with("odd", view));
    bind(&mut node, &mut upstream, "odd");

    // The view cannot apply the second one.
    for (version, event) in (1..).zip([added(1), reserved(1), added(2)]) {
        if remaining >> (version - 1) & 1 == 1 {
            store(&mut upstream, &message("acme", "tea", version, vec![event]));
        }
    }
    store(&mut upstream, &message("acme", "mug", 1, vec![added(5)]));
    store(&mut upstream, &message("acme", "tea", 4, vec![Event::erasure(None)]));
    for version in [0, 5, 9] {
        store(&mut upstream, &message("acme", "tea", version, vec![added(3)]));
    }
    consume(&mut node, &mut upstream, "odd");

    assert_eq!(
        (blocked_keys(&node), node.store.table(Table::DeadLetter).count()),
        (Vec::new(), 0),
        "{remaining:b}"
    );
    assert_eq!(value(&node, "odd", "acme", "mug"), json!({ "qty": 5 }));
    node
}

#[test]
fn a_message_whose_first_version_is_taken_is_dropped_whole() {
    let mut upstream = Upstream::default();
    let mut node = Harness::new(config_with("odd", ODD));
    bind(&mut node, &mut upstream, "odd");
    for (version, events, qty) in [(1, vec![added(1)], 1), (1, vec![added(2); 2], 1), (3, vec![added(3)], 3)]
    {
        store(&mut upstream, &message("acme", "tea", version, events));
        consume(&mut node, &mut upstream, "odd");
        assert_eq!(value(&node, "odd", "acme", "tea")["qty"], qty);
    }
}

#[test]
pub(super) fn the_row_and_the_dead_letters_are_removed_whichever_events_were_read() {
    for remaining in 0..8 {
        assert_eq!(value(&after_erasure(ODD, remaining), "odd", "acme", "tea"), Value::Null, "{remaining:b}");
    }
}

#[test]
fn a_view_reacts_to_the_erasure_if_it_has_applied_the_first_event() {
    let view = format!(
        "{ODD}  stock.erased: {{ view_id: event.aggregate_id, project: {{ view: {{ gone: true }} }} }}"
    );
    for remaining in 0..8 {
        let expected = if remaining & 1 == 1 { json!({ "gone": true }) } else { Value::Null };
        assert_eq!(value(&after_erasure(&view, remaining), "odd", "acme", "tea"), expected, "{remaining:b}");
    }
}

#[test]
fn a_row_stays_if_it_may_be_that_of_another_aggregate() {
    let view = format!(
        "{ODD}  order.order_placed: {{ view_id: event.aggregate_id, project: {{ set: {{ n: 1 }} }} }}"
    );
    assert_eq!(value(&after_erasure(&view, 1), "odd", "acme", "tea"), json!({ "qty": 1 }));
}

#[test]
fn with_personal_fields_the_error_of_a_view_id_quotes_no_value() {
    let view = "projection: odd\non: { stock.stock_added: { view_id: dyn(event.payload), project: { set: { n: 1 } } } }";
    let mut config = config_with("odd", view);
    config.definitions.values_mut().for_each(|view| Arc::make_mut(view).names.hides_values = true);

    let mut upstream = Upstream::default();
    let mut node = Harness::new(config);
    bind(&mut node, &mut upstream, "odd");
    store(&mut upstream, &message("acme", "tea", 1, vec![added(4711)]));
    consume(&mut node, &mut upstream, "odd");

    let detail = blocked_keys(&node).remove(0).cause.detail;
    assert!(detail.contains("hidden") && !detail.contains("4711"), "{detail}");
}

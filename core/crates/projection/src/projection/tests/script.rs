//! Tests of every transition in the diagram of the projection module, and of its invariants.

use super::{
    Committed, Harness, Input, Sent, Timer, Upstream, added, bind, blocked_keys, bound, checkpoint, config,
    consume, event, message, name, reserved, row, sent, store, value, words,
};
use crate::projection::Projection;
use crate::projection::registry::marks;
use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::envelope::{Gap, GapsAccepted};
use cloudlysis_machine::wire::headers::Headers;
use serde_json::{Value, json};

const STOCK: &str = "stock_level";
const ODD: &str = "odd";
const TEA: &str = "tenant.acme.aggregate.stock.tea";

#[test]
fn a_delivery_becomes_a_row_and_is_acked() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
    store(&mut upstream, &message("acme", "tea", 2, vec![reserved(2)]));
    assert_eq!(consume(&mut harness, &mut upstream, STOCK), ["ack 1", "ack 2"]);
    let row = row(&harness, STOCK, "acme", "tea").expect("a row");
    assert_eq!((row.seq, row.value), (2, json!({ "on_hand": 3, "reserved": 2, "sold": 0 })), "INV-PRJ-2");
    assert_eq!(checkpoint(&harness), 2);
}

#[test]
pub(super) fn events_of_one_message_are_applied_one_after_the_other() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5), reserved(2), added(1)]));
    consume(&mut harness, &mut upstream, STOCK);
    assert_eq!(value(&harness, STOCK, "acme", "tea"), json!({ "on_hand": 4, "reserved": 2, "sold": 0 }));
}

#[test]
fn messages_of_one_turn_are_applied_one_after_the_other() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    for version in 1..=3 {
        store(&mut upstream, &message("acme", "tea", version, vec![added(1)]));
    }
    let deliveries: Vec<_> = std::iter::from_fn(|| upstream.serve()).collect();
    harness.turn(deliveries.into_iter().map(|delivery| sent(STOCK, Sent::Message(delivery))));
    assert_eq!(value(&harness, STOCK, "acme", "tea")["on_hand"], 3);
}

#[test]
pub(super) fn a_row_and_its_checkpoint_are_one_commit() {
    for landed in [Committed::Yes, Committed::No] {
        let mut upstream = Upstream::new();
        let mut harness = bound(STOCK, &mut upstream);
        store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
        let delivery = upstream.serve().expect("one");
        let acked = harness.turn_without_response(landed, [sent(STOCK, Sent::Message(delivery))]);
        assert_eq!(words(&acked), [""; 0]);
        let is_committed = landed == Committed::Yes;
        assert_eq!(row(&harness, STOCK, "acme", "tea").is_some(), is_committed, "INV-PRJ-1");
        assert_eq!(checkpoint(&harness), u64::from(is_committed), "INV-PRJ-1");
        bind(&mut harness, &mut upstream, STOCK);
        consume(&mut harness, &mut upstream, STOCK);
        assert_eq!(value(&harness, STOCK, "acme", "tea")["on_hand"], 5, "once");
    }
}

#[test]
fn a_program_can_delete_a_row_or_leave_it_unchanged() {
    let mut upstream = Upstream::new();
    let mut harness = bound(ODD, &mut upstream);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
    store(&mut upstream, &message("acme", "mug", 1, vec![added(0), event("stock_counted", Value::Null)]));
    consume(&mut harness, &mut upstream, ODD);
    assert_eq!(value(&harness, ODD, "acme", "tea"), json!({ "qty": 5 }));
    assert_eq!(row(&harness, ODD, "acme", "mug"), None);
    store(&mut upstream, &message("acme", "tea", 2, vec![event("stock_sold", Value::Null)]));
    store(
        &mut upstream,
        &message("acme", "tea", 3, vec![added(7), event("stock_sold", Value::Null), added(9)]),
    );
    let delivery = upstream.serve().expect("one");
    harness.turn([sent(ODD, Sent::Message(delivery))]);
    assert_eq!((row(&harness, ODD, "acme", "tea"), harness.mark_count(marks::PROJECTION_DELETED)), (None, 1));
    consume(&mut harness, &mut upstream, ODD);
    assert_eq!(value(&harness, ODD, "acme", "tea"), json!({ "qty": 9 }));
}

#[test]
pub(super) fn each_tenant_has_its_own_rows() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    for (tenant_id, qty) in [("acme", 5), ("globex", 7), ("", 9)] {
        store(&mut upstream, &message(tenant_id, "tea", 1, vec![added(qty)]));
    }
    consume(&mut harness, &mut upstream, STOCK);
    for (tenant_id, qty) in [("acme", 5), ("globex", 7), ("", 9)] {
        assert_eq!(value(&harness, STOCK, tenant_id, "tea")["on_hand"], qty, "INV-TEN-1: {tenant_id:?}");
    }
}

#[test]
pub(super) fn events_stored_twice_are_applied_once() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    for version in [1, 2, 1, 2, 3] {
        store(&mut upstream, &message("acme", "tea", version, vec![added(1)]));
    }
    let acks = consume(&mut harness, &mut upstream, STOCK);
    assert_eq!(acks, ["ack 1", "ack 2", "ack 3", "ack 4", "ack 5"]);
    assert_eq!(value(&harness, STOCK, "acme", "tea")["on_hand"], 3, "INV-PRJ-3");
    assert_eq!(harness.mark_count(marks::PROJECTION_REPEATED), 2);
}

#[test]
fn a_gap_in_the_versions_blocks_the_source() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    for (article, version) in [("tea", 1), ("tea", 3), ("mug", 1), ("tea", 4), ("mug", 2)] {
        store(&mut upstream, &message("acme", article, version, vec![added(1)]));
    }
    let responses = consume(&mut harness, &mut upstream, STOCK);
    assert!(responses[1].starts_with("term 2: version_gap: version 3 follows version 1"), "{responses:?}");
    assert_eq!(responses[2..], ["ack 3", "ack 4", "ack 5"]);
    assert_eq!(value(&harness, STOCK, "acme", "tea")["on_hand"], 1, "INV-PRJ-3");
    assert_eq!(value(&harness, STOCK, "acme", "mug")["on_hand"], 2, "others flow");
    let blocked = blocked_keys(&harness);
    assert_eq!((blocked.len(), blocked[0].messages, blocked[0].cause.kind.as_str()), (1, 2, "version_gap"));
    assert_eq!((checkpoint(&harness), harness.mark_count(marks::PROJECTION_HOLE)), (5, 1));
}

#[test]
fn a_source_continues_after_an_accepted_gap() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    let accepted = |from, to| GapsAccepted { gaps: vec![Gap { from, to }], reason: "lost".into() }.event();
    for (version, event) in [(1, added(1)), (4, added(1)), (5, added(1)), (6, accepted(2, 3)), (7, added(1))]
    {
        store(&mut upstream, &message("acme", "tea", version, vec![event]));
    }
    consume(&mut harness, &mut upstream, STOCK);
    harness.advance(1_000);
    assert_eq!(value(&harness, STOCK, "acme", "tea")["on_hand"], 4, "INV-PRJ-3");
    assert_eq!((blocked_keys(&harness).len(), harness.mark_count(marks::PROJECTION_GAP_ACCEPTED)), (0, 1));
    // An accepted gap says nothing about another gap.
    for (version, event) in [(9, added(1)), (10, accepted(2, 3)), (11, added(1))] {
        store(&mut upstream, &message("acme", "tea", version, vec![event]));
    }
    consume(&mut harness, &mut upstream, STOCK);
    harness.advance(1_000);
    assert_eq!(value(&harness, STOCK, "acme", "tea")["on_hand"], 4, "INV-PRJ-3");
    assert_eq!(blocked_keys(&harness)[0].messages, 3);
}

#[test]
fn events_without_versions_are_applied_in_stream_order() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    for _ in 0..3 {
        store(&mut upstream, &message("acme", "tea", 0, vec![added(1)]));
    }
    consume(&mut harness, &mut upstream, STOCK);
    assert_eq!(value(&harness, STOCK, "acme", "tea")["on_hand"], 3);
}

#[test]
fn an_event_that_cannot_be_applied_blocks_its_source_and_changes_no_row() {
    let garbage = |upstream: &mut Upstream| upstream.store(TEA, Headers::default(), "{");
    let failing = |upstream: &mut Upstream| {
        store(
            upstream,
            &message("acme", "tea", 2, vec![added(7), event("stock_reserved", json!({ "order": "o" }))]),
        )
    };
    let with_numeric_id = |upstream: &mut Upstream| {
        store(upstream, &message("acme", "tea", 2, vec![event("stock_reserved", json!({ "order": 5 }))]))
    };
    let with_empty_id = |upstream: &mut Upstream| {
        store(upstream, &message("acme", "tea", 2, vec![event("stock_reserved", json!({ "order": "" }))]))
    };
    type Damage<'a> = &'a dyn Fn(&mut Upstream) -> u64;
    let damages: [(Damage<'_>, &str); 4] = [
        (&garbage, "decode"),
        (&failing, "program_"),
        (&with_numeric_id, "view_id"),
        (&with_empty_id, "view_id"),
    ];
    for (damage, kind) in damages {
        let mut upstream = Upstream::new();
        let mut harness = bound(ODD, &mut upstream);
        store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
        damage(&mut upstream);
        store(&mut upstream, &message("acme", "tea", 3, vec![added(8)]));
        store(&mut upstream, &message("acme", "mug", 1, vec![added(6)]));
        let responses = consume(&mut harness, &mut upstream, ODD);
        assert!(responses[1].starts_with(&format!("term 2: {kind}")), "{responses:?}");
        assert_eq!(responses[2..], ["ack 3", "ack 4"]);
        assert_eq!(value(&harness, ODD, "acme", "tea"), json!({ "qty": 5 }), "all of a message or nothing");
        assert_eq!(value(&harness, ODD, "acme", "mug"), json!({ "qty": 6 }));
        let blocked = blocked_keys(&harness);
        assert_eq!((blocked.len(), blocked[0].messages), (1, 2), "INV-DEAD-1");
        assert!(blocked[0].cause.kind.starts_with(kind), "{blocked:?}");
    }
}

#[test]
pub(super) fn a_dead_letter_and_the_checkpoint_are_one_commit() {
    for landed in [Committed::Yes, Committed::No] {
        let mut upstream = Upstream::new();
        let mut harness = bound(STOCK, &mut upstream);
        upstream.store(TEA, Headers::default(), "{");
        let delivery = upstream.serve().expect("one");
        harness.turn_without_response(landed, [sent(STOCK, Sent::Message(delivery))]);
        let is_committed = landed == Committed::Yes;
        assert_eq!(
            (blocked_keys(&harness).len() as u64, checkpoint(&harness)),
            (u64::from(is_committed), u64::from(is_committed))
        );
    }
}

#[test]
fn a_view_is_ready_once_its_consumer_is_bound() {
    let mut upstream = Upstream::new();
    upstream.exists = false;
    let mut harness = Harness::<Projection>::new(config(STOCK));
    assert_eq!(harness.machine().not_ready(), ["view stock_level: consumer_unbound"]);
    bind(&mut harness, &mut upstream, STOCK);
    assert_eq!(harness.machine().not_ready(), ["view stock_level: stream_missing"]);
    upstream.exists = true;
    harness.advance_without_waking(2_000);
    bind(&mut harness, &mut upstream, STOCK);
    assert_eq!(harness.machine().not_ready(), [""; 0]);
}

#[test]
fn a_stopped_node_applies_no_events() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
    let delivery = upstream.serve().expect("one");
    assert_eq!(words(&harness.turn([Input::Stopped { deadline_ms: 1_000 }])), ["drained, clean: true"]);
    assert_eq!(words(&harness.turn([sent(STOCK, Sent::Message(delivery))])), [""; 0], "INV-DRN-1");
    assert_eq!(
        (row(&harness, STOCK, "acme", "tea"), harness.machine().not_ready()),
        (None, vec!["draining".into()])
    );
    assert_eq!(harness.deadline(), None::<(Mono, Timer)>);
}

#[test]
fn a_delivery_for_an_undefined_view_is_ignored() {
    let mut upstream = Upstream::new();
    let mut harness = bound(STOCK, &mut upstream);
    store(&mut upstream, &message("acme", "tea", 1, vec![added(5)]));
    let delivery = upstream.serve().expect("one");
    let before = harness.store.rows.clone();
    assert_eq!(harness.turn([Input::Delivered { view: name("ghost"), delivery }]), []);
    assert_eq!(harness.store.rows, before);
}

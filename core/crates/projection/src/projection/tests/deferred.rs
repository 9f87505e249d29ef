//! A tenant whose events take long does not delay other tenants. In these tests every step takes one nanosecond.

use super::{
    Config, Harness, Projection, Upstream, added, bind, config, message, name, sent, store, tenant, value,
};
use crate::projection::is_complete_for;
use crate::query::View;
use cloudlysis_consumer::fairness::Limits;
use cloudlysis_machine::store::Table;
use serde_json::json;

const VIEW: &str = "odd";

fn with_short_slices(config: Config) -> Config {
    Config { fairness: Limits { slice_ns: 1, ..Limits::default() }, ..config }
}

/// Delivers all messages in one turn.
fn consume_at_once(harness: &mut Harness<Projection>, upstream: &mut Upstream) {
    let deliveries: Vec<_> = std::iter::from_fn(|| upstream.serve()).collect();
    assert_eq!(deliveries.len(), 4);
    drop(harness.turn(deliveries.into_iter().map(|delivery| sent(VIEW, super::Sent::Message(delivery)))));
}

fn is_complete(harness: &Harness<Projection>, config: &Config, tenant_id: &str) -> bool {
    let hash = &config.definitions.values().next().expect("a view").hash;
    is_complete_for(&harness.store, &tenant(tenant_id), &name(VIEW), hash).expect("reads")
}

#[test]
fn a_view_is_complete_for_other_tenants_before_a_slow_one() {
    let mut upstream = Upstream::new();
    for qty in 1..=3 {
        store(&mut upstream, &message("acme", "tea", qty, vec![added(qty)]));
    }
    store(&mut upstream, &message("globex", "tea", 1, vec![added(7)]));
    let config_before = with_short_slices(config(VIEW));
    let mut harness = Harness::new(config_before.clone());
    bind(&mut harness, &mut upstream, VIEW);
    consume_at_once(&mut harness, &mut upstream);
    assert_eq!(value(&harness, VIEW, "globex", "tea"), json!({ "qty": 7 }));
    assert_eq!(value(&harness, VIEW, "acme", "tea"), json!({ "qty": 1 }), "two events are deferred");
    let complete =
        |harness: &_, config: &_| ["acme", "globex"].map(|tenant_id| is_complete(harness, config, tenant_id));
    assert_eq!(complete(&harness, &config_before), [false, true], "INV-PRJ-4");
    harness.crash();
    drop(harness.run_due_timers());
    assert_eq!(value(&harness, VIEW, "acme", "tea"), json!({ "qty": 3 }), "INV-FAIR-1");
    assert_eq!(complete(&harness, &config_before), [true, true]);
}

#[test]
fn a_view_is_removed_with_its_deferred_events() {
    let mut upstream = Upstream::new();
    for qty in 1..=4 {
        store(&mut upstream, &message("acme", "tea", qty, vec![added(qty)]));
    }
    let mut harness = Harness::new(with_short_slices(config(VIEW)));
    bind(&mut harness, &mut upstream, VIEW);
    consume_at_once(&mut harness, &mut upstream);
    assert_eq!(harness.machine().fairness().messages(), 3);
    let mut harness = Harness::<Projection>::with(harness.store, config("another"));
    for _ in 0..20 {
        drop(harness.advance(1));
    }
    assert_eq!(harness.machine().fairness().messages(), 0);
    for table in [Table::Deferred, Table::View, Table::ViewSource] {
        assert_eq!(harness.store.table(table).count(), 0, "{table}");
    }
}

/// For `acme` and `globex`.
pub(super) fn may_lack_erasures(harness: &Harness<Projection>, up_to: u64) -> [bool; 2] {
    ["acme", "globex"].map(|tenant_id| {
        let view =
            View::open(&harness.store, &tenant(tenant_id), &name(VIEW)).expect("reads").expect("it serves");
        view.may_lack_erasure(&harness.store, up_to).expect("reads")
    })
}

#[test]
fn only_the_tenant_of_a_deferred_event_may_lack_an_erasure() {
    let mut upstream = Upstream::new();
    let mut harness = Harness::new(with_short_slices(config(VIEW)));
    bind(&mut harness, &mut upstream, VIEW);
    for qty in 1..=4 {
        store(&mut upstream, &message("acme", "tea", qty, vec![added(qty)]));
    }

    consume_at_once(&mut harness, &mut upstream);
    assert_eq!(may_lack_erasures(&harness, 1), [false, false]);
    assert_eq!(may_lack_erasures(&harness, 2), [true, false]);
}

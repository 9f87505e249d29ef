//! A tenant whose events take long does not delay other tenants. In these tests every step takes one nanosecond.

use super::{
    Bench, Config, Projection, Upstream, added, bind, config, message, name, sent, store, tenant, value,
};
use crate::fairness::Limits;
use crate::projection::is_complete_for;
use crate::store::Table;
use serde_json::json;

const VIEW: &str = "odd";

fn with_short_slices(config: Config) -> Config {
    Config { fairness: Limits { slice_ns: 1, ..Limits::default() }, ..config }
}

/// Delivers all messages in one turn.
fn consume_at_once(bench: &mut Bench<Projection>, upstream: &mut Upstream) {
    let deliveries: Vec<_> = std::iter::from_fn(|| upstream.serve()).collect();
    assert_eq!(deliveries.len(), 4);
    drop(bench.turn(deliveries.into_iter().map(|delivery| sent(VIEW, super::Sent::Message(delivery)))));
}

fn is_complete(bench: &Bench<Projection>, config: &Config, tenant_id: &str) -> bool {
    let hash = &config.definitions.values().next().expect("a view").hash;
    is_complete_for(&bench.store, &tenant(tenant_id), &name(VIEW), hash).expect("reads")
}

#[test]
fn a_view_is_complete_for_other_tenants_before_a_slow_one() {
    let mut upstream = Upstream::new();
    for qty in 1..=3 {
        store(&mut upstream, &message("acme", "tea", qty, vec![added(qty)]));
    }
    store(&mut upstream, &message("globex", "tea", 1, vec![added(7)]));
    let config_before = with_short_slices(config(VIEW));
    let mut bench = Bench::new(config_before.clone());
    bind(&mut bench, &mut upstream, VIEW);
    consume_at_once(&mut bench, &mut upstream);
    assert_eq!(value(&bench, VIEW, "globex", "tea"), json!({ "qty": 7 }));
    assert_eq!(value(&bench, VIEW, "acme", "tea"), json!({ "qty": 1 }), "two events are deferred");
    let complete =
        |bench: &_, config: &_| ["acme", "globex"].map(|tenant_id| is_complete(bench, config, tenant_id));
    assert_eq!(complete(&bench, &config_before), [false, true], "INV-PRJ-4");
    bench.crash();
    drop(bench.run_due_timers());
    assert_eq!(value(&bench, VIEW, "acme", "tea"), json!({ "qty": 3 }), "INV-FAIR-1");
    assert_eq!(complete(&bench, &config_before), [true, true]);
}

#[test]
fn a_view_is_removed_with_its_deferred_events() {
    let mut upstream = Upstream::new();
    for qty in 1..=4 {
        store(&mut upstream, &message("acme", "tea", qty, vec![added(qty)]));
    }
    let mut bench = Bench::new(with_short_slices(config(VIEW)));
    bind(&mut bench, &mut upstream, VIEW);
    consume_at_once(&mut bench, &mut upstream);
    assert_eq!(bench.machine().fairness().messages(), 3);
    let mut bench = Bench::<Projection>::with(bench.store, config("another"));
    for _ in 0..20 {
        drop(bench.advance(1));
    }
    assert_eq!(bench.machine().fairness().messages(), 0);
    for table in [Table::Deferred, Table::View, Table::ViewSource] {
        assert_eq!(bench.store.table(table).count(), 0, "{table}");
    }
}

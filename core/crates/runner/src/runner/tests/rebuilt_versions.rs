//! Instances that are rebuilt after several deployments.

use super::rebuilt::{config_with, manifest_with, replaced};
use super::{Config, World, json, order_events, shop_with};
use cloudlysis_manifest::manifest::{UnfitHistory, UnfitPrograms};
use serde_json::Value;

/// A version in which a confirmation sets this fee. `lines` follow the programs.
fn with_fee(fee: u32, lines: &str) -> Config {
    config_with(&format!(
        "  order.order_placed: {{ set: {{ open: true }} }}\n  order.order_confirmed: {{ set: {{ fee: {fee} }} }}\n{lines}\n"
    ))
}

/// The fee of an order that was placed under version 1. It is confirmed under another one, or else after the rebuild.
fn fee_after_rebuild(versions: &[Config], confirmed_under: Option<&str>) -> Value {
    let mut first = World::new(versions[0].clone());
    first.run();
    first.store_order_of_first_version();
    if let Some(version) = confirmed_under {
        first.store_under(version, &order_events("acme", "o-1", 2, &["order_confirmed"]));
    }
    first.live(2_000);

    let saga_versions = (1..).zip(versions.iter().map(|config| config.sagas.clone())).collect();
    let mut world = replaced(first, Config { saga_versions, ..versions[versions.len() - 1].clone() });
    world.live(8_000);
    if confirmed_under.is_none() {
        world.store_event("o-1", 2, "order_confirmed");
        world.live(1_000);
    }
    world.instance("timed", "acme", "o-1").expect("an instance").state["fee"].clone()
}

#[test]
pub(super) fn a_rebuilt_instance_has_the_fee_of_the_version_to_which_it_was_migrated() {
    let first = || with_fee(100, "");
    let migrating = |fee| with_fee(fee, "auto_migrate: true");
    let without_confirmation = config_with("  order.order_placed: { set: { open: true } }\n");

    let histories = [
        (vec![first(), migrating(200), with_fee(300, "")], [100, 200, 200, 200].map(Value::from)),
        (vec![first(), migrating(200), first()], [100, 200, 200, 200].map(Value::from)),
        (vec![first(), migrating(200), migrating(300)], [100, 200, 300, 300].map(Value::from)),
        (vec![first(), with_fee(200, ""), with_fee(300, "")], [100; 4].map(Value::from)),
        (
            vec![without_confirmation, migrating(200), with_fee(300, "")],
            [json!(null), json!(200), json!(200), json!(200)],
        ),
    ];
    for (nth, (versions, expected)) in histories.into_iter().enumerate() {
        let fees =
            [Some("1"), Some("2"), Some("3"), None].map(|version| fee_after_rebuild(&versions, version));
        assert_eq!(fees, expected, "{nth}");
    }
}

#[test]
fn a_rebuilt_instance_reads_events_until_a_version_makes_it_unfit() {
    const CONFIRMS: &str = "
  order.order_placed: { set: { is_confirmed: false } }
  order.order_confirmed: { set: { is_confirmed: true } }
";
    const LATER: &str = "  order.order_placed: { set: { open: true } }\n";
    let earlier = config_with(CONFIRMS).sagas;

    let mut programs = UnfitPrograms::default();
    programs.add(None, "a field has another meaning");
    let mut history = UnfitHistory::default();
    history.add(3, &programs);
    let guards = earlier.values().map(|saga| (saga.hash.clone(), history.clone())).collect();
    let mut sagas = shop_with(&[("sagas/timed.yaml", &manifest_with(LATER))]).with_unfit_since(guards).sagas;
    sagas.retain(|name, _| name.as_str() == "timed");

    for (app_version, is_applied) in [("2", true), ("3", false)] {
        let mut first = World::new(config_with(CONFIRMS));
        first.run();
        first.store_order_of_first_version();
        first.store_under(app_version, &order_events("acme", "o-1", 2, &["order_confirmed"]));
        first.live(2_000);

        let saga_versions = [(1, earlier.clone()), (2, sagas.clone()), (3, sagas.clone())].into();
        let mut world = replaced(first, Config { saga_versions, sagas: sagas.clone(), ..config_with(LATER) });
        world.live(8_000);

        let instance = world.instance("timed", "acme", "o-1").expect("an instance");
        let is_refused = world.blocked_keys().iter().any(|key| key.cause.kind == "program_unfit");
        assert_eq!(
            (instance.state["is_confirmed"] == true, is_refused),
            (is_applied, !is_applied),
            "INV-DEP-9"
        );
    }
}

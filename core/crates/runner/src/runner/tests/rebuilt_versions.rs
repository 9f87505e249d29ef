//! Instances that are rebuilt after several deployments.

use super::rebuilt::{config_with, manifest_with, replaced};
use super::recovery::retry_all;
use super::{Config, Source, World, json, order_events, shop_with};
use crate::saga::{SagaDefs, SagaVersion};
use cloudlysis_machine::testkit::quick_or_full;
use cloudlysis_manifest::manifest::{UnfitHistory, UnfitPrograms};
use serde_json::Value;
use std::collections::BTreeMap;

impl World {
    /// Versions from 1 on, for a test in which only the headers of events matter.
    pub(super) fn deployed_now(
        &self,
        versions: impl IntoIterator<Item = SagaDefs>,
    ) -> BTreeMap<u32, SagaVersion> {
        let deployed_at = Some(self.harness.now.wall);
        (1..).zip(versions.into_iter().map(|sagas| SagaVersion { deployed_at, sagas })).collect()
    }

    fn store_under_active_version(&mut self, version: u64, kind: &str) {
        let now = self.harness.now.wall;
        let mut message = order_events("acme", "o-1", version, &[kind]);
        message.timestamp = Some(now.rfc3339());

        self.stream(Source::Events).set_clock(now);
        self.store_under(&self.harness.config.saga_versions.len().to_string(), &message);
    }

    /// Restarts the runner with the sagas of a configuration as its next version.
    fn deploy(&mut self, next: &Config) {
        let config = &mut self.harness.config;
        let version = SagaVersion { deployed_at: Some(self.harness.now.wall), sagas: next.sagas.clone() };
        config.saga_versions.insert(config.saga_versions.len() as u32 + 1, version);
        config.sagas.clone_from(&next.sagas);
        self.restart();
    }
}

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

    let saga_versions = first.deployed_now(versions.iter().map(|config| config.sagas.clone()));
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

        let saga_versions = first.deployed_now([earlier.clone(), sagas.clone(), sagas.clone()]);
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

/// Two timers in a row, the reply to a command and an event each set a field to this fee.
fn with_fee_for_each_message(fee: u32, auto_migrate: bool) -> Config {
    config_with(&format!(
        "  order.order_placed: {{ timers: [{{ name: first, after: 4s }}] }}
  first.fired:
    set: {{ first: {fee} }}
    work: [{{ name: hold, command: {{ aggregate: stock, id: o-1, name: add }} }}]
  hold.accepted: {{ set: {{ reply: {fee} }}, timers: [{{ name: second, after: 6s }}] }}
  second.fired: {{ set: {{ second: {fee} }} }}
  order.order_confirmed: {{ set: {{ event: {fee} }} }}
auto_migrate: {auto_migrate}
"
    ))
}

/// The timers fire after 4 and 10 seconds. Two deployments and an event fall into each of the gaps, in each order.
#[test]
fn a_rebuilt_instance_has_the_state_of_the_lost_one_whenever_the_deployments_were() {
    const SECONDS: [u64; 6] = [1, 2, 6, 8, 12, 14];
    let ascending = SECONDS
        .iter()
        .flat_map(|one| SECONDS.iter().filter(move |other| one < other).map(move |other| (*one, *other)));

    for (second_at, third_at) in ascending.step_by(quick_or_full(3, 1)) {
        for (confirmed_at, migrates_again) in [3, 7, 13].into_iter().flat_map(|at| [(at, false), (at, true)])
        {
            let mut first = World::new(with_fee_for_each_message(100, false));
            first.deploy(&with_fee_for_each_message(100, false));
            first.store_under_active_version(1, "order_placed");

            for second in 0..16 {
                let now = first.harness.now.wall;
                first.stream(Source::Events).set_clock(now);
                if second == confirmed_at {
                    first.store_under_active_version(2, "order_confirmed");
                }
                match second {
                    _ if second == second_at => first.deploy(&with_fee_for_each_message(200, true)),
                    _ if second == third_at => first.deploy(&with_fee_for_each_message(300, migrates_again)),
                    _ => first.live(1_000),
                }
            }

            let state_in = |world: &World| world.instance("timed", "acme", "o-1").expect("an instance").state;
            let lost = state_in(&first);
            assert_eq!(lost.as_object().map(serde_json::Map::len), Some(4), "{lost}");

            let config = first.harness.config.clone();
            let mut world = replaced(first, config);
            world.live(8_000);
            assert_eq!(state_in(&world), lost, "{second_at}, {third_at}, {confirmed_at}, {migrates_again}");
        }
    }
}

/// Runs an order under the first version for 5 seconds, and then under the second one. Returns its state, and that after a rebuild.
fn lost_and_rebuilt([first, second]: &[Config; 2], is_confirmed: bool) -> [Value; 2] {
    let state_in = |world: &World| world.instance("timed", "acme", "o-1").expect("an instance").state;

    let mut lost = World::new(first.clone());
    lost.deploy(first);
    lost.store_under_active_version(1, "order_placed");
    lost.live(5_000);
    lost.deploy(second);
    lost.live(5_000);
    if is_confirmed {
        lost.store_under_active_version(2, "order_confirmed");
    }
    lost.live(2_000);

    let state = state_in(&lost);
    let config = lost.harness.config.clone();
    let mut world = replaced(lost, config);
    world.live(2_000);
    retry_all(&mut world);
    world.live(500);
    [state, state_in(&world)]
}

#[test]
fn the_result_of_a_parked_call_is_read_by_the_version_that_has_made_the_call() {
    let version = |fee: u32| {
        config_with(&format!(
            "  order.order_placed: {{ work: [{{ name: pay, effect: {{ name: send_receipt, payload: {{ order: o-1, cents: 1 }} }} }}] }}
  pay.succeeded: {{ set: {{ fee: {fee} }} }}
  order.order_confirmed: {{ set: {{ later_fee: {fee} }} }}
auto_migrate: true
"
        ))
    };

    for is_confirmed in [false, true] {
        let [lost, rebuilt] = lost_and_rebuilt(&[100, 200].map(version), is_confirmed);
        assert_eq!(lost["fee"], 100);
        assert_eq!(rebuilt, lost);
    }
}

#[test]
fn the_result_of_a_child_is_read_by_the_version_of_its_time() {
    let version = |fee: u32, wait: &str| {
        let parent = manifest_with(&format!(
            "  order.order_placed: {{ work: [{{ name: part, saga: {{ name: part, id: o-1 }} }}] }}
  part.succeeded: {{ set: {{ fee: {fee} }} }}
auto_migrate: true
"
        ));
        let child = format!(
            "saga: part
starts_on: [parent.started]
on_event:
  parent.started: {{ timers: [{{ name: term, after: {wait} }}] }}
  term.fired: {{ complete: true }}
"
        );

        let mut sagas = shop_with(&[("sagas/timed.yaml", &parent), ("sagas/part.yaml", &child)]).sagas;
        sagas.retain(|name, _| ["timed", "part"].contains(&name.as_str()));
        Config { sagas, ..with_fee(fee, "") }
    };

    for (wait, fee) in [("2s", 100), ("8s", 200)] {
        let [lost, rebuilt] = lost_and_rebuilt(&[version(100, wait), version(200, wait)], false);
        assert_eq!(lost["fee"], fee);
        assert_eq!(rebuilt, lost);
    }
}

#[test]
fn the_timer_of_a_repeated_migration_runs_from_its_deployment() {
    const PROGRAMS: &str =
        "  order.order_placed: { set: { total: 1000 }, timers: [{ name: term, after: 10s }] }
  term.fired: { set: { at_term: = state.total } }
  order.order_confirmed: { set: { charged: = state.total } }
";
    const SURCHARGE: &str = "  late.fired: { set: { total: = state.total + 50 } }
auto_migrate: true
migrate: { timers: [{ name: late, after: 3s }] }
";
    let versions = [config_with(PROGRAMS), config_with(&[PROGRAMS, SURCHARGE].concat())];

    for is_confirmed in [false, true] {
        let [lost, rebuilt] = lost_and_rebuilt(&versions, is_confirmed);
        assert_eq!(lost["at_term"], 1_050);
        assert_eq!(rebuilt, lost);
    }
}

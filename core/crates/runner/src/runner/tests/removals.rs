//! An erasure waits for the sagas that it has started.

use super::erased_aggregates::erasure;
use super::redrive::reason;
use super::{Config, Input, Operation, Status, Verb, World, config, shop_with, tenant};
use crate::runner::erasure_report::{Reason, remains, unerased};
use crate::runner::operate::Restart;
use crate::saga;
use cloudlysis_machine::store::Table;

/// It is refused for the id `soldout`.
const STEP: &str = "{ name: remove, command: { aggregate: stock, id: = event.aggregate_id, name: reserve } }";
const WAITS: &str = "{ timers: [{ name: later, after: 10s }] }\n  later.fired: { complete: true }";
const RETENTION_MS: u64 = 60_000;

const OPEN: [Reason; 1] = [Reason::RemovalOpen];
const FAILED: [Reason; 1] = [Reason::RemovalFailed];
const LOST: [Reason; 1] = [Reason::RemovalLost];

fn removal(id: &str, program: &str) -> String {
    format!(
        "saga: odd\ncorrelate: {{ order.erased: \"{id}\" }}\nstarts_on: [order.erased]\non_event:\n  order.erased: {program}\n"
    )
}

fn world_with(manifests: &[(&str, &str)]) -> World {
    let mut sagas = shop_with(manifests).sagas;
    sagas.retain(|name, _| manifests.iter().any(|(path, _)| *path == format!("sagas/{name}.yaml")));
    let mut world = World::new(Config { sagas, retention_ms: RETENTION_MS, ..config() });
    world.run();
    world
}

fn world_of(manifest: &str) -> World {
    world_with(&[("sagas/odd.yaml", manifest)])
}

/// Why the erasure of an order is not clean, after the runner has had time to check it.
fn reasons(world: &mut World, order: &str) -> Vec<Reason> {
    world.live(2_000);
    let source = ("order".parse().expect("a name"), order.parse().expect("an id"));
    let left = remains(&world.harness.store, &tenant("acme"), &source, 10).expect("reads");

    assert!(!left.is_pending && left.changed_at.is_some());
    left.instances.iter().map(|unerased| unerased.reason).collect()
}

fn kill(world: &mut World, id: &str) {
    world.operate_on_id("odd", id, Verb::Kill { reason: reason() });
}

#[test]
pub(super) fn an_erasure_waits_for_its_saga_and_the_descendants_of_that() {
    let starts = |child: &str| {
        format!("{{ work: [{{ name: part, saga: {{ name: {child}, id: o-1 }} }}], complete: true }}")
    };
    let child = |name: &str, program: &str| {
        format!("saga: {name}\nstarts_on: [parent.started]\non_event:\n  parent.started: {program}")
    };
    let root = removal("event.aggregate_id", &WAITS.replace("{ complete: true }", &starts("child")));
    let [child, leaf] = [child("child", &starts("leaf")), child("leaf", WAITS)];

    for crashes in [false, true] {
        let mut world = world_with(&[
            ("sagas/odd.yaml", &root),
            ("sagas/child.yaml", &child),
            ("sagas/leaf.yaml", &leaf),
        ]);
        world.store_erasure("o-1");

        let is_open =
            |world: &World| world.instance("leaf", "acme", "o-1").is_none_or(|leaf| !leaf.status.is_final());
        for _ in 0..20 {
            if crashes {
                world.restart();
            }
            let is_clean = reasons(&mut world, "o-1").is_empty();
            assert!(!(is_clean && is_open(&world)), "INV-ERS-4");
        }
        assert!(!is_open(&world) && world.harness.store.table(Table::Erasure).count() == 0);
    }
}

#[test]
fn a_killed_removal_is_listed_until_it_completes_after_a_restart_or_its_retention_ends() {
    for is_restarted in [false, true] {
        let mut world = world_of(&removal("event.aggregate_id", WAITS));
        world.store_erasure("o-1");
        assert_eq!(reasons(&mut world, "o-1"), OPEN);
        assert!(world.harness.machine().oldest_unfinished_erasure().is_some());

        kill(&mut world, "o-1");
        world.live(20_000);
        assert_eq!(reasons(&mut world, "o-1"), FAILED);

        if is_restarted {
            restart(&mut world, "o-1");
            assert_eq!(reasons(&mut world, "o-1"), OPEN);
        }
        world.live(if is_restarted { 10_000 } else { RETENTION_MS });
        assert_eq!(reasons(&mut world, "o-1"), []);
        assert_eq!(world.harness.machine().oldest_unfinished_erasure(), None);
    }
}

fn restart(world: &mut World, id: &str) {
    let instance = saga::Restart {
        tenant: tenant("acme"),
        saga: "odd".parse().expect("a name"),
        correlation: id.parse().expect("an id"),
        reason: reason(),
        restarts: 0,
        dry_run: false,
    };

    let operation =
        Box::new(Operation::Restart(Box::new(Restart::with_first_event(instance, erasure("o-1"), 1))));
    world.request(|ticket| Input::OperatorRequest { ticket, operation }).expect("it is restarted");
}

#[test]
fn a_step_for_which_a_removal_does_not_wait_must_succeed() {
    // With the shared id, the next run replaces each one before its step has ended.
    for (id, runs, failed) in [("event.aggregate_id", "one", FAILED), ("'all'", "many", LOST)] {
        let program = format!("{{ work: [{STEP}], complete: true }}\nruns: {runs}");
        let mut world = world_of(&removal(id, &program));
        world.services.aggregates_are_down = true;
        let orders = ["soldout", "o-1", "o-2"];
        orders.iter().for_each(|order| world.store_erasure(order));
        assert_eq!(orders.map(|order| reasons(&mut world, order)), [OPEN; 3]);

        world.services.aggregates_are_down = false;
        world.live(10_000);
        assert_eq!(orders.map(|order| reasons(&mut world, order)), [&failed[..], &[], &[]], "{runs}");
    }
}

#[test]
fn each_run_of_a_shared_instance_counts_for_its_own_erasure() {
    let mut world = world_of(&removal("'all'", &format!("{WAITS}\nruns: many")));
    let orders = ["o-1", "o-2", "o-3"];
    orders.iter().for_each(|order| world.store_erasure(order));
    assert_eq!(orders.map(|order| reasons(&mut world, order)), [OPEN; 3]);

    kill(&mut world, "all");
    world.live(10_000);
    assert_eq!(orders.map(|order| reasons(&mut world, order)), [&LOST[..], &[], &OPEN]);

    let first = unerased(&world.harness.store, None, b"", 1).expect("reads");
    let others = unerased(&world.harness.store, None, &first[0].position, 9).expect("reads");
    assert_eq!((first.len(), others.len()), (1, 1));

    // Later runs keep the instance.
    for nth in 4..12 {
        world.store_erasure(&format!("o-{nth}"));
        world.live(RETENTION_MS / 6);
    }
    assert_eq!(reasons(&mut world, "o-1"), []);
}

#[test]
fn a_start_that_a_finished_instance_ignores_is_listed() {
    let mut world = world_of(&removal("'all'", "{ complete: true }"));
    let orders = ["o-1", "o-2"];
    orders.iter().for_each(|order| world.store_erasure(order));
    assert_eq!(orders.map(|order| reasons(&mut world, order)), [&[], &LOST[..]]);
}

#[test]
fn a_restart_does_not_hide_the_failure_of_the_other_starts_of_its_run() {
    let mut world = world_of(&removal("'all'", WAITS));
    let orders = ["o-1", "o-2", "o-3"];
    orders.iter().for_each(|order| world.store_erasure(order));
    assert_eq!(orders.map(|order| reasons(&mut world, order)), [OPEN; 3]);

    kill(&mut world, "all");
    world.live(2_000);
    restart(&mut world, "all");
    world.live(12_000);
    assert_eq!(orders.map(|order| reasons(&mut world, order)), [&[], &LOST[..], &LOST]);
}

#[test]
fn a_start_that_is_a_dead_letter_stays_and_is_listed() {
    let fails = "string(1 / (event.version - 3))";
    let repaired = removal("event.aggregate_id", "{ complete: true }");

    for broken in [
        removal(fails, "{ complete: true }"),
        repaired.replace("{ complete", &format!("{{ result: = {fails}, complete")),
    ] {
        let mut world = world_of(&broken);
        world.store_erasure("o-1");
        assert_eq!((reasons(&mut world, "o-1"), world.blocked_keys().len()), (OPEN.to_vec(), 1), "{broken}");

        let mut discarding = world.clone();
        discarding.discard_all();
        assert_eq!(reasons(&mut discarding, "o-1"), LOST, "{broken}");
        discarding.live(RETENTION_MS);
        assert_eq!(reasons(&mut discarding, "o-1"), []);

        let mut world = world.restarted_with(&repaired);
        world.replay_with(true);
        assert_eq!(reasons(&mut world, "o-1"), []);
        assert_eq!(
            world.instance("odd", "acme", "o-1").map(|instance| instance.status),
            Some(Status::Completed)
        );
    }
}

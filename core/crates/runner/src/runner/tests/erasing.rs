//! A tenant is erased from a busy runner: nothing of it remains, nothing is sent for it, and the orders of other
//! tenants are processed.

use super::{
    Config, Dispatch, Harness, Mode, Source, Status, Table, World, config, order_events, pause, tenant,
};
use crate::sweep::{Sweep, count};
use cloudlysis_consumer::erasure::Erased;
use cloudlysis_consumer::placement::Tenants;
use cloudlysis_consumer::testkit::erased;
use cloudlysis_machine::store::{Store, Txn, WriteBatch};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::headers::Headers;

/// This word is in no manifest.
const GONE: &str = "zebra-7";
const OTHERS: [&str; 2] = ["globex", "zebra"];

fn of_three(dispatch: Dispatch, erased: Erased) -> Config {
    let tenants: Tenants = OTHERS.into_iter().chain([GONE]).map(tenant).collect();
    Config { tenants, erased, mode: Mode::Combined(dispatch), ..config() }
}

/// An event that cannot be decoded.
pub(super) fn publish_unreadable_event(world: &mut World, tenant_id: &str) {
    let subject = order_events(tenant_id, "spoilt", 1, &["order_placed"]).route().subject();
    world.stream(Source::Events).store(subject.as_str(), Headers::default(), "no JSON");
}

/// For each tenant: a finished order, a paused order, dead letters, and work that waits for services without a response.
fn busy(dispatch: Dispatch) -> World {
    let mut world = World::new(of_three(dispatch, Erased::default()));
    world.run();
    let all = || OTHERS.into_iter().chain([GONE]);
    for tenant_id in all() {
        world.place_order(tenant_id, "o-1");
        publish_unreadable_event(&mut world, tenant_id);
        super::signals::store_unchecked(&mut world, tenant_id, 1, "o-9");
    }
    world.run();
    world.services.services_are_down = true;
    for tenant_id in all() {
        world.place_order(tenant_id, "o-2");
    }
    world.run();
    world.services.aggregates_are_down = true;
    for tenant_id in all() {
        world.place_order(tenant_id, "o-3");
    }
    world.run();
    for tenant_id in all() {
        assert_eq!(world.status(tenant_id, "o-1"), Some(Status::Completed));
        world.operate_saga(tenant_id, "o-3", pause()).expect("paused");
    }
    world
}

fn step(world: &mut World, sweep: &mut Sweep) -> bool {
    let store = &mut world.harness.store;
    let (mut txn, mut batch) = (store.begin().expect("begins"), WriteBatch::default());
    let is_more = sweep.step(Wall::from_ms(7), &txn, &mut batch).expect("a step");
    txn.apply(&batch).expect("applies");
    txn.commit().expect("commits");
    is_more
}

/// The rows that contain this text.
fn is_named(world: &World, text: &str) -> Vec<(Table, String)> {
    let has = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let rows = world.harness.store.rows.iter();
    let named = rows.filter(|((_, key), row)| has(key) || has(row));
    named.map(|((table, key), _)| (*table, String::from_utf8_lossy(key).into_owned())).collect()
}

#[test]
fn a_busy_runner_erases_a_tenant_and_continues_with_the_others() {
    for dispatch in Dispatch::ALL {
        let mut world = busy(dispatch);
        let gone = erased(&[GONE]);
        let there = count(&gone, &world.harness.store).expect("counts");
        for kind in ["sagas", "effects", "outbox_entries", "dead_letters"] {
            assert!(there.get(kind).is_some_and(|rows| *rows > 0), "{kind}: {there:?}");
        }
        let of_others =
            |world: &World| OTHERS.map(|tenant_id| count(&erased(&[tenant_id]), &world.harness.store));
        let before = of_others(&world);

        // The machine has stopped. The rows that it has in memory are removed first.
        let mut sweep = Sweep::of(&gone, &world.harness.store).expect("reads").expect("something to do");
        while step(&mut world, &mut sweep) {}
        world.harness = Harness::with(world.harness.store.clone(), of_three(dispatch, gone.clone()));
        assert_eq!(of_others(&world), before, "INV-ERS-1");
        (world.services.services_are_down, world.services.aggregates_are_down) = (false, false);
        world.services.log.clear();
        // Late messages of the tenant change nothing.
        world.place_order(GONE, "o-4");
        publish_unreadable_event(&mut world, GONE);
        let mut sweep = sweep.beside();
        loop {
            // Every turn checks all invariants with the rows that remain.
            let outputs = world.harness.advance(1_000);
            world.deliver_all(outputs);
            if !step(&mut world, &mut sweep) {
                break;
            }
        }
        let outputs = world.harness.advance(60_000);
        world.deliver_all(outputs);
        let named = is_named(&world, GONE);
        assert!(named.is_empty(), "INV-ERS-1: {named:?}");
        assert_eq!(
            world.services.log.iter().filter(|line| line.starts_with(GONE)).count(),
            0,
            "nothing left for it"
        );
        for tenant_id in OTHERS {
            assert_eq!(world.status(tenant_id, "o-2"), Some(Status::Completed), "{tenant_id}");
        }
        assert_eq!(world.blocked_keys().len(), 2 * OTHERS.len());
        let refused = world.operate_saga(GONE, "o-3", pause()).expect_err("refused");
        assert!(refused.to_string().contains("erased"), "{refused}");
    }
}

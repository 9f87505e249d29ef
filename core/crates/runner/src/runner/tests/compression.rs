//! Finished instances are compressed, and long histories keep their newest entries.

use super::order::placed;
use super::retention::{pass, shipped};
use super::{Dispatch, Table, World, tenant};
use crate::runner::downgrade::expand_row;
use crate::saga::history::{self, ENTRIES_MAX, Received, SagaHistory};
use crate::saga::queries;
use cloudlysis_machine::store::{COMPRESSED, Store, Txn, WriteBatch};

/// A saga that begins with an order, and has these programs.
fn started_with(programs: &str) -> World {
    let correlate = "{ order.order_placed: event.aggregate_id, order.order_confirmed: event.aggregate_id }";
    let manifest = format!(
        "saga: payment\ncorrelate: {correlate}\nstarts_on: [order.order_placed]\non_event: {programs}"
    );
    placed(&manifest, &["o-1"])
}

fn history_of(world: &World) -> SagaHistory {
    let (key, _) = world.harness.store.table(Table::Saga).next().expect("an instance");
    let (_, saga, id) = crate::saga::keys::parse_saga(key).expect("a key");
    let instance = queries::show(&world.harness.store, &tenant("acme"), &saga, &id).expect("readable");
    history::read(&world.harness.store, (&tenant("acme"), &saga, &id), &instance.expect("it exists"))
        .expect("readable")
}

fn rows_of(world: &World) -> Vec<(Vec<u8>, Vec<u8>)> {
    let rows =
        [Table::Saga, Table::SagaHistory].into_iter().flat_map(|table| world.harness.store.table(table));
    rows.map(|(key, row)| (key.to_vec(), row.to_vec())).collect()
}

impl World {
    /// Converts the store for an earlier release.
    pub(super) fn downgrade(&mut self) {
        let store = &mut self.harness.store;
        let mut batch = WriteBatch::default();
        for ((table, key), row) in &store.rows {
            expand_row(store, (*table, key, row), &mut batch).expect("readable");
        }
        let mut txn = store.begin().expect("begins");
        txn.apply(&batch).and_then(|()| txn.commit()).expect("committed");
    }
}

#[test]
pub(super) fn a_compressed_instance_has_the_same_history_and_can_be_expanded() {
    let mut world = shipped(Dispatch::Commit);
    let history = history_of(&world);
    let uncompressed = rows_of(&world);

    pass(&mut world, 61_000);
    let [(_, row)] = &rows_of(&world)[..] else { panic!("the history has rows of its own") };
    let bytes_before: usize = uncompressed.iter().map(|(_, row)| row.len()).sum();
    assert!(row[0] == COMPRESSED && row.len() * 3 < bytes_before, "{} of {bytes_before} bytes", row.len());
    assert_eq!(history_of(&world), history, "INV-KEEP-2");

    world.downgrade();
    let decoded = |rows: Vec<(Vec<u8>, Vec<u8>)>| -> Vec<(Vec<u8>, serde_json::Value)> {
        rows.into_iter().map(|(key, row)| (key, serde_json::from_slice(&row).expect("JSON"))).collect()
    };
    assert_eq!(decoded(rows_of(&world)), decoded(uncompressed));
    assert!(world.harness.store.table(Table::Effect).all(|(_, row)| row.starts_with(b"{")));

    // This is the store of an earlier release now.
    world.restart();
    assert_eq!((rows_of(&world).len(), history_of(&world)), (1, history));
    assert!(world.harness.store.table(Table::Effect).all(|(_, row)| row.len() < 30));
}

#[test]
fn a_busy_runner_compresses_instances_soon_after_their_end() {
    let compressed_rows = |programs: &str| {
        let mut world = started_with(programs);
        for number in 2..=20 {
            world.store_event(&format!("o-{number}"), 1, "order_placed");
            world.run();
        }
        assert_eq!(history_of(&world).entries.len(), 1, "INV-KEEP-2");
        world.harness.store.table(Table::Saga).filter(|(_, row)| row[0] == COMPRESSED).count()
    };

    assert_eq!(compressed_rows("{ order.order_placed: { complete: true }, order.order_confirmed: {} }"), 16);
    assert_eq!(compressed_rows("{ order.order_placed: {}, order.order_confirmed: {} }"), 0);
}

#[test]
fn the_cursor_moves_past_instances_that_are_compressed_already() {
    let mut world = started_with("{ order.order_placed: { complete: true }, order.order_confirmed: {} }");
    for number in 2..=8 {
        world.store_event(&format!("o-{number}"), 1, "order_placed");
        world.run();
    }

    pass(&mut world, 61_000);
    assert!(world.harness.store.row(Table::Meta, b"compressed_until").is_some());
}

#[test]
fn a_start_event_that_a_compressed_instance_ignores_is_added_to_its_history() {
    let mut world = started_with("{ order.order_placed: { complete: true }, order.order_confirmed: {} }");
    pass(&mut world, 61_000);
    assert_eq!(rows_of(&world).len(), 1);

    world.store_event("o-1", 2, "order_placed");
    world.run();
    assert_eq!(rows_of(&world)[0].1[0], COMPRESSED);
    assert_eq!(history_of(&world).entries.len(), 2);
}

#[test]
#[ignore = "slow: it needs 2,100 events"]
fn a_long_history_keeps_its_first_and_its_newest_entries() {
    let mut world = started_with("{ order.order_placed: {}, order.order_confirmed: {} }");
    for version in 2..=2_100 {
        world.store_event("o-1", version, "order_confirmed");
    }
    world.run();

    let history = history_of(&world);
    let versions = |entries: &[history::Entry<'_>]| {
        let version = |entry: &history::Entry<'_>| match &entry.received {
            Received::Message { event, .. } => event["version"].as_u64(),
            Received::NextCompensation
            | Received::Operator { .. }
            | Received::Discard
            | Received::Postponed { .. } => None,
        };
        Vec::from_iter(entries.iter().filter_map(version))
    };
    assert!(history.truncated);
    assert_eq!(versions(&history.entries), Vec::from_iter(1..=u64::from(ENTRIES_MAX)));
    assert_eq!(versions(&history.newest), Vec::from_iter(1_501..=2_100));
    assert_eq!(world.harness.store.table(Table::SagaHistory).count(), 1_600);
}

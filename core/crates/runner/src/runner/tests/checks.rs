//! What the checks at a start, after a turn and on request cost and find, tested with the whole runner.

use super::{Config, Dispatch, Mode, Runner, World, config, order_events, pause, saga_request};
use crate::runner::store_check::{self, Cursor};
use cloudlysis_delivery::effect::queries::has_open;
use cloudlysis_machine::cx::{ChangedRows, Machine};
use cloudlysis_machine::driver::{Checks, Driver};
use cloudlysis_machine::halt::{Halt, StoreError};
use cloudlysis_machine::json;
use cloudlysis_machine::store::memory::MemoryTxn;
use cloudlysis_machine::store::{ReadTxn, Store, Table, Txn, Visit, WriteBatch};
use cloudlysis_machine::testkit::{MemoryStore, injected_faults};
use serde_json::Value;
use std::cell::Cell;

/// A store or a transaction that counts the rows that are read.
struct Counting<'c, T> {
    inner: T,
    rows_read: &'c Cell<u64>,
}

impl Store for Counting<'_, MemoryStore> {
    type Txn<'s>
        = Counting<'s, MemoryTxn<'s>>
    where
        Self: 's;

    fn begin(&mut self) -> Result<Self::Txn<'_>, StoreError> {
        Ok(Counting { inner: self.inner.begin()?, rows_read: self.rows_read })
    }
}

impl ReadTxn for Counting<'_, MemoryTxn<'_>> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreError> {
        self.rows_read.set(self.rows_read.get() + 1);
        self.inner.get(table, key)
    }

    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreError> {
        self.inner.scan(table, from, &mut |key, row| {
            self.rows_read.set(self.rows_read.get() + 1);
            visit(key, row)
        })
    }
}

impl Txn for Counting<'_, MemoryTxn<'_>> {
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreError> {
        self.inner.apply(batch)
    }

    fn commit(self) -> Result<(), StoreError> {
        self.inner.commit()
    }
}

/// As many finished orders as orders that wait for an aggregate.
fn world_with(orders: usize) -> World {
    let mut world = World::bound_with(Dispatch::Commit);
    for nth in 0..orders {
        world.place_order("acme", &format!("finished-{nth}"));
        world.run();
    }

    world.services.aggregates_are_down = true;
    for nth in 0..orders {
        world.place_order("acme", &format!("open-{nth}"));
        world.run();
    }
    world
}

/// The rows that are read in a turn that pauses one instance.
fn rows_read_in_a_turn(world: &World, checks: Checks) -> u64 {
    let rows_read = Cell::new(0);
    let mut store = Counting { inner: world.harness.store.clone(), rows_read: &rows_read };
    let config = Config { mode: Mode::Combined(Dispatch::Commit), ..config() };
    let mut driver =
        Driver::<Runner>::recover(config, &mut store, checks, injected_faults()).expect("recovers");
    // The first turn does what is due after a start.
    let _ = driver.turn(&mut store, world.harness.now, []).expect("a turn");

    rows_read.set(0);
    let request = saga_request(0, "acme", "open-0", pause());
    let _ = driver.turn(&mut store, world.harness.now, [request]).expect("a turn");
    rows_read.get()
}

#[test]
fn the_check_of_changed_rows_does_not_grow_with_the_number_of_instances() {
    let few = world_with(1);
    let many = world_with(10);
    let cost = |world, checks| {
        rows_read_in_a_turn(world, checks) - rows_read_in_a_turn(world, Checks::InHandlersOnly)
    };

    assert!(cost(&few, Checks::ChangedRows) > 0);
    assert_eq!(cost(&many, Checks::ChangedRows), cost(&few, Checks::ChangedRows));
    assert!(cost(&many, Checks::EveryTurn) > cost(&few, Checks::EveryTurn) + 18, "the full check reads all");
}

#[test]
fn the_check_of_changed_rows_finds_a_broken_instance_only_if_it_changed() {
    let world = world_with(1);
    let mut store = world.harness.store.clone();
    store.rows.retain(|(table, _), _| *table != Table::Ended);
    let runner = world.harness.machine();

    let mut changed = ChangedRows::default();
    assert_eq!(runner.check_changes(&store, &changed), Ok(()));

    let mut writes = WriteBatch::default();
    store.table(Table::Saga).for_each(|(key, row)| writes.put(Table::Saga, key, row));
    changed.add(&writes);
    let halt = runner.check_changes(&store, &changed).expect_err("INV-KEEP-1");
    assert!(matches!(halt, Halt::Broken { .. }), "{halt:?}");
}

/// The rows that a start reads, and the check of a reload that removes an effect.
fn rows_read_at_a_start(finished: usize, checks: Checks) -> u64 {
    let mut world = World::bound_with(Dispatch::Commit);
    for nth in 0..finished {
        world.place_order("acme", &format!("finished-{nth}"));
        world.run();
    }

    let rows_read = Cell::new(0);
    let mut store = Counting { inner: world.harness.store.clone(), rows_read: &rows_read };
    let config = Config { mode: Mode::Combined(Dispatch::Commit), ..config() };
    Driver::<Runner>::recover(config, &mut store, checks, injected_faults()).expect("recovers");

    let txn = store.begin().expect("begins");
    assert_eq!(has_open(&txn, &"charge_card".parse().expect("a name")), Ok(false));
    rows_read.get()
}

#[test]
fn only_a_simulated_start_reads_finished_rows() {
    for checks in [Checks::InHandlersOnly, Checks::ChangedRows] {
        assert_eq!(rows_read_at_a_start(5, checks), rows_read_at_a_start(1, checks), "{checks:?}");
    }
    assert!(rows_read_at_a_start(5, Checks::AtRecovery) > rows_read_at_a_start(1, Checks::AtRecovery));
}

#[test]
fn an_open_effect_is_found_by_its_name() {
    let mut world = World::bound_with(Dispatch::Commit);
    world.services.services_are_down = true;
    world.place_order("acme", "open");
    world.run();

    let is_open = |name: &str| has_open(&world.harness.store, &name.parse().expect("a name"));
    assert_eq!((is_open("charge_card"), is_open("refund_card")), (Ok(true), Ok(false)));
}

/// Checks a whole store in pages of this size. Returns the number of rows, and the table of each damaged one.
fn check_store(store: &MemoryStore, rows_max: usize) -> (usize, Vec<Table>) {
    let mut rows = 0;
    let mut damaged = Vec::new();
    let mut from = Some(Cursor::default());
    while let Some(cursor) = from {
        let page = store_check::page(store, &[], &cursor, rows_max).expect("reads");
        assert!(page.rows <= rows_max);
        rows += page.rows;
        damaged.extend(page.damaged.iter().map(|row| row.table));
        from = page.next.map(|next| Cursor::decode(&next.encode(), &[]).expect("a cursor"));
    }
    (rows, damaged)
}

#[test]
fn the_check_of_a_store_finds_damaged_rows_in_pages_of_any_size() {
    let healthy = world_with(2).harness.store.clone();
    let (rows, damaged) = check_store(&healthy, usize::MAX);
    assert!(rows > 0 && damaged.is_empty(), "{damaged:?}");
    assert_eq!(check_store(&healthy, 1), (rows, Vec::new()));

    for table in [Table::Saga, Table::Effect, Table::Outbox] {
        let mut store = healthy.clone();
        let (key, _) = healthy.table(table).last().expect("a row");
        store.rows.insert((table, key.to_vec()), b"{".to_vec());
        assert!(check_store(&store, 3).1.contains(&table), "{table}");
    }

    for (lost, reported) in
        [(Table::Ended, Table::Saga), (Table::SagaDefinition, Table::Saga), (Table::Effect, Table::Ended)]
    {
        let mut store = healthy.clone();
        store.rows.retain(|(table, _), _| *table != lost);
        assert!(check_store(&store, 3).1.contains(&reported), "{lost}");
    }
}

/// Earlier releases accepted payloads of these depths, and other publishers still can send them.
#[test]
fn every_row_can_be_read_whatever_the_depth_of_a_message() {
    let mut deepest_row = 0;
    for levels in [120, 122, 123, 124, 125, 126, 200] {
        let mut world = World::bound_with(Dispatch::Commit);
        world.services.aggregates_are_down = true;
        let publish = |world: &mut World, order: &str, version: u64, event: &str| {
            let mut message = order_events("acme", order, version, &[event]);
            message.events[0].payload["deep"] =
                (0..levels).fold(Value::Null, |inner, _| Value::Array(vec![inner]));
            world.publish(&message);
            world.run();
        };

        // One instance starts with such a message, one compensates because of it, and one holds it.
        publish(&mut world, "started", 1, "order_placed");
        world.place_order("acme", "cancelled");
        world.place_order("acme", "paused");
        world.run();
        world.operate_saga("acme", "paused", pause()).expect("pauses");
        publish(&mut world, "cancelled", 2, "order_cancelled");
        publish(&mut world, "paused", 2, "order_cancelled");

        world.harness.crash();
        let store = &world.harness.store;
        assert_eq!(check_store(store, 100).1, Vec::<Table>::new(), "{levels} levels");
        deepest_row =
            store.table(Table::SagaHeld).map(|(_, row)| json::depth(row)).fold(deepest_row, usize::max);
    }
    assert!(deepest_row > 127, "no row was deeper than the parser allows by default");
}

#[test]
fn the_check_of_a_store_finds_wrong_counts() {
    let healthy = world_with(2).harness.store.clone();

    for (lost, reported) in [(Table::SagaPinned, Table::Saga), (Table::Ended, Table::Effect)] {
        let mut store = healthy.clone();
        store.rows.retain(|(table, _), _| *table != lost);
        assert!(check_store(&store, 3).1.contains(&reported), "{lost}");
    }

    for (surplus, reported) in [(Table::Timer, Table::Timer), (Table::DeadLetterGroup, Table::DeadLetterKey)]
    {
        let mut store = healthy.clone();
        store.rows.insert((surplus, b"surplus".to_vec()), b"{}".to_vec());
        assert_eq!(check_store(&store, 3).1, [reported], "{surplus}");
    }
}

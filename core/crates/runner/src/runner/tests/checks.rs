//! What the checks after a turn cost and find, tested with the whole runner.

use super::{Config, Dispatch, Mode, Runner, World, config, pause, saga_request};
use cloudlysis_machine::cx::{ChangedRows, Machine};
use cloudlysis_machine::driver::{Checks, Driver};
use cloudlysis_machine::halt::{Halt, StoreError};
use cloudlysis_machine::store::memory::MemoryTxn;
use cloudlysis_machine::store::{ReadTxn, Store, Table, Txn, Visit, WriteBatch};
use cloudlysis_machine::testkit::{MemoryStore, injected_faults};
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

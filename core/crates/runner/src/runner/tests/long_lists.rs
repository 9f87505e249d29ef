//! A long list behaves like a short one, and the row of its instance stays small.

use super::rebuilt::config_with;
use super::recovery::retry_all;
use super::restore::restored;
use super::{Config, Input, Operation, Status, Table, Verb, World, pause, tenant};
use crate::runner::downgrade::{EXPANDED_TABLES, downgrade_obstacle, expand_row};
use crate::saga::sources::Sources;
use crate::saga::{self, Instance, WorkState, history};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::{COMPRESSED, Store, Txn, WriteBatch};
use cloudlysis_machine::testkit::Harness;
use serde_json::json;
use std::cell::Cell;

const ITEMS: usize = 200;
const CALL: &str = "effect: { name: ship_parcel, payload: { order: o-1, sku: tea, qty: = n } }";
const COMMAND: &str = "command: { aggregate: stock, id: tea, name: add }";

/// A saga with a list of such work. `then` is a further field of that reaction.
fn programs(work: &str, then: &str) -> String {
    let outcome = if work == CALL { "succeeded" } else { "accepted" };
    format!(
        "
  order.order_placed:
    set: {{ items: 0, remaining: 0 }}
    work: [{{ for: {{ n: = lists.range({ITEMS}) }}, name: one, {work} }}]
    {then}
  one.{outcome}:
    set: {{ items: = state.items + event.item, remaining: = state.remaining + event.remaining }}
compensation:
  one: {{ work: [{{ name: undo, command: {{ aggregate: stock, id: tea, name: release }} }}] }}
"
    )
}

impl World {
    /// No item has ended yet.
    fn with_open_list(programs: &str) -> Self {
        let mut world = Self::new(config_with(programs));
        world.run();
        world.set_outage(true);
        world.store_event("o-1", 1, "order_placed");
        world.run();
        world.set_outage(false);

        assert_eq!(world.items_in_flight(), ITEMS);
        world
    }

    fn set_outage(&mut self, is_on: bool) {
        self.services.aggregates_are_down = is_on;
        self.services.services_are_down = is_on;
    }

    fn only_row(&self) -> (&[u8], &[u8]) {
        self.harness.store.table(Table::Saga).next().expect("an instance")
    }

    fn whole_instance(&self) -> Instance {
        Instance::read(&self.harness.store, self.only_row().0).expect("readable").expect("it exists")
    }

    fn items_in_flight(&self) -> usize {
        self.whole_instance().works.iter().filter(|work| work.state == WorkState::InFlight).count()
    }

    /// Lets all work end. Returns the largest size of the row.
    fn finish_list(&mut self) -> usize {
        let largest = Cell::new(0);
        for _ in 0..20 {
            let outputs = self.harness.advance(1_000);
            self.deliver_until(outputs, |world| {
                largest.set(largest.get().max(world.only_row().1.len()));
                false
            });
        }
        largest.get()
    }

    fn operate_list(&mut self, verb: Verb) {
        let saga = "timed".parse().expect("a name");
        let correlation = "o-1".parse().expect("an id");
        let operation =
            Box::new(Operation::Saga(saga::Operation { tenant: tenant("acme"), saga, correlation, verb }));
        self.request(|ticket| Input::OperatorRequest { ticket, operation }).expect("done");
    }

    /// The program has seen each item once, and each number of remaining items.
    fn assert_each_item_was_applied_once(&self) {
        let sum: usize = (0..ITEMS).sum();
        assert_eq!(self.whole_instance().state, json!({ "items": sum, "remaining": sum }));
        assert_eq!(self.items_in_flight(), 0);
    }
}

#[test]
fn the_row_does_not_grow_with_the_list() {
    for work in [CALL, COMMAND] {
        let mut world = World::with_open_list(&programs(work, ""));
        world.harness.crash();

        let largest = world.finish_list();
        world.assert_each_item_was_applied_once();
        assert!(largest < 6_000, "{largest} bytes");
    }
}

#[test]
fn an_instance_that_finishes_at_once_is_compressed_when_its_list_ends() {
    let mut world = World::with_open_list(&programs(CALL, "complete: true"));
    let largest = world.finish_list();

    assert!(largest < 7_000, "{largest} bytes");
    assert_eq!((world.services.log.len(), world.items_in_flight()), (ITEMS, 0));
    assert_eq!(world.only_row().1[0], COMPRESSED);
    assert_eq!(world.harness.store.table(Table::SagaDone).count(), 0);
}

#[test]
fn a_compensation_waits_for_all_items_and_undoes_each() {
    let mut world = World::with_open_list(&programs(COMMAND, "compensate: true"));
    world.finish_list();

    assert_eq!(world.whole_instance().status, Status::Compensated);
    assert_eq!(world.services.log_of("acme/tea"), [["add"; ITEMS], ["release"; ITEMS]].concat());
}

#[test]
fn a_paused_instance_holds_the_outcomes_of_a_whole_list() {
    let mut world = World::with_open_list(&programs(CALL, ""));
    world.operate_list(pause());
    world.finish_list();
    assert_eq!((world.items_in_flight(), world.blocked_keys()), (ITEMS, Vec::new()));
    let obstacle = downgrade_obstacle(&world.harness.store).expect("reads");
    assert!(
        obstacle
            .is_some_and(|obstacle| obstacle.starts_with("too many messages wait for saga:acme:timed:o-1"))
    );

    world.operate_list(Verb::Resume);
    assert_eq!(downgrade_obstacle(&world.harness.store), Ok(None));
    world.assert_each_item_was_applied_once();
}

#[test]
fn a_kill_leaves_no_item_in_flight_whose_outcome_was_held() {
    let mut world = World::with_open_list(&programs(CALL, ""));
    world.operate_list(pause());
    world.finish_list();

    world.operate_list(Verb::Kill { reason: Reason::parse("wrong list").expect("a reason") });
    assert_eq!(world.items_in_flight(), 0);
    assert_eq!(world.whole_instance().state["items"], 0, "INV-SAGA-2");
}

#[test]
fn a_list_continues_after_a_restore() {
    let programs = programs(CALL, "");
    let mut world = World::with_open_list(&programs);
    world.harness = Harness::with(restored(&world.harness.store), config_with(&programs));
    world.live(2_000);
    assert!(world.services.log.is_empty(), "INV-EFF-11");

    retry_all(&mut world);
    world.finish_list();
    world.assert_each_item_was_applied_once();
}

#[test]
fn a_downgrade_moves_the_list_into_the_row_and_it_continues_from_there() {
    let mut world = World::with_open_list(&programs(CALL, ""));
    let whole = world.whole_instance();

    let store = &mut world.harness.store;
    for table in EXPANDED_TABLES {
        let mut batch = WriteBatch::default();
        for (key, row) in store.table(table) {
            expand_row(store, (table, key, row), &mut batch).expect("readable");
        }
        let mut txn = store.begin().expect("begins");
        txn.apply(&batch).and_then(|()| txn.commit()).expect("committed");
    }
    assert_eq!(Instance::decode(world.only_row().1), Ok(whole));
    assert_eq!(world.harness.store.table(Table::SagaDone).count(), 0);

    world.harness.crash();
    world.finish_list();
    world.assert_each_item_was_applied_once();
}

#[test]
fn instances_stay_readable_while_the_retention_removes_their_lists() {
    let programs = programs(COMMAND, "complete: true").replace(&ITEMS.to_string(), "1000");
    let mut world = World::new(Config { retention_ms: 1_000, ..config_with(&programs) });
    world.set_outage(true);
    (1..=5).for_each(|nth| world.store_event(&format!("o-{nth}"), 1, "order_placed"));
    world.run();

    // Only the instances of an earlier release are removed while their commands are in flight.
    for (_, row) in world.harness.store.rows.iter_mut().filter(|((table, _), _)| *table == Table::Saga) {
        *row = Instance { sources: Sources::partial(), ..Instance::decode(row).expect("readable") }.encode();
    }
    world
        .harness
        .store
        .rows
        .retain(|(table, key), _| *table != Table::Meta || !key.starts_with(b"saga_index"));
    world.harness.crash();

    // One check removes only a part of the last list.
    world.harness.advance(1_000);
    assert_eq!(world.harness.store.table(Table::Saga).count(), 1);
    assert_eq!(world.whole_instance().status, Status::Completed);

    world.harness.advance(10);
    assert_eq!(world.harness.store.table(Table::SagaDone).count(), 0);
}

#[test]
fn a_history_whose_items_end_out_of_order_gives_the_same_state_again() {
    let programs = programs(CALL, "compensate: true");
    let mut world = World::with_open_list(&programs);
    world.finish_list();

    let instance = world.whole_instance();
    let (tenant, saga, id) = saga::keys::parse_saga(world.only_row().0).expect("a key");
    let mut history =
        history::read(&world.harness.store, (&tenant, &saga, &id), &instance).expect("readable");
    history.entries[1..ITEMS].reverse();
    history.entries[1..ITEMS].rotate_right(ITEMS / 2);

    let config = config_with(&programs);
    let comparison =
        crate::saga::compare::compare(&history, &config.sagas[&saga], &config.natives).expect("compared");
    assert_eq!((comparison.differences, comparison.state), (Vec::new(), Some(instance.state)));
}

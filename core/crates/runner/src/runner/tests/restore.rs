//! A runner that is restored from a backup: it repeats no call that it may have made since.

use super::rebuilt::config_with;
use super::recovery::{WHOLE, needs_attention, retry_all};
use super::{Config, Dispatch, Mode, Source, Status, World, config, sent, shop_with};
use crate::runner::restore::convert_row;
use crate::saga::queries::WaitCause;
use cloudlysis_consumer::fairness::Limits;
use cloudlysis_consumer::testkit::Sent;
use cloudlysis_delivery::outbox::{Body, Row};
use cloudlysis_machine::store::{Store, Table, Txn, WriteBatch};
use cloudlysis_machine::testkit::{Harness, MemoryStore, injected_faults};

pub(super) fn restored(backup: &MemoryStore) -> MemoryStore {
    restored_with(backup, None)
}

fn restored_with(backup: &MemoryStore, events_end: Option<u64>) -> MemoryStore {
    let (mut store, mut batch) = (MemoryStore::default(), WriteBatch::default());
    for table in Table::ALL {
        for (key, value) in backup.table(*table) {
            convert_row((*table, key, value), events_end, injected_faults(), &mut batch)
                .expect("a valid row");
        }
    }
    let mut txn = store.begin().expect("a transaction");
    txn.apply(&batch).expect("applied");
    txn.commit().expect("committed");
    store
}

fn calls_of_services(world: &World) -> usize {
    world.services.requested.len()
}

/// What holds the first order up while the backup is made.
const OBSTACLES: [fn(&mut World, bool); 5] = [
    |_, _| {},
    |world, is_on| world.services.aggregates_are_down = is_on,
    |world, is_on| world.services.services_are_down = is_on,
    |world, is_on| world.services.responses_are_lost = is_on,
    |world, is_on| world.server_is_down = is_on,
];

impl World {
    /// Everything but the services is lost, and comes back from an exact backup.
    pub(super) fn restore_all(&mut self, backup: Self, config: Config) {
        let now = self.harness.now.wall;
        self.streams = backup.streams;
        self.command_events = backup.command_events;
        Source::ALL.into_iter().for_each(|source| self.stream(source).lose_consumer());

        let events = self.stream(Source::Events);
        events.restored_seq = Some(events.facts().last_seq);
        self.harness = Harness::with(restored_with(&backup.harness.store, events.restored_seq), config);
        self.harness.now.wall = now;
    }
}

#[test]
fn after_the_restore_of_an_exact_backup_only_effects_wait_for_an_operator() {
    for (dispatch, obstacle) in Dispatch::ALL.into_iter().flat_map(|way| OBSTACLES.map(|other| (way, other)))
    {
        let mut world = World::bound_with(dispatch);
        obstacle(&mut world, true);
        world.place_order("acme", "o-1");
        world.run();
        world.place_order("acme", "o-2");
        let backup = world.clone();
        obstacle(&mut world, false);
        world.live(20_000);

        world.restore_all(backup, Config { mode: Mode::Combined(dispatch), ..config() });
        let calls = calls_of_services(&world);
        world.run();
        world.harness.crash();
        world.live(2_000);
        assert_eq!(calls_of_services(&world), calls, "INV-EFF-11");

        retry_all(&mut world);
        assert_eq!(world.with_cause(WaitCause::Recovery), [""; 0], "INV-CUT-1");
        for order in ["o-1", "o-2"] {
            assert_eq!(world.services.log_of(&format!("acme/{order}")), WHOLE, "the keys are the same");
            assert_eq!(world.status("acme", order), Some(Status::Completed));
        }
    }
}

const REMINDER: &str = "
  order.order_placed: { work: [{ name: open, command: { aggregate: stock, id: o-1, name: add } }] }
  open.accepted: { timers: [{ name: later, after: 3s }] }
  later.fired: { work: [{ name: remind, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
";

#[test]
fn a_call_behind_a_command_that_was_lost_with_the_streams_is_not_repeated() {
    let mut world = World::new(config_with(REMINDER));
    world.run();
    world.store_event("o-1", 1, "order_placed");
    let backup = world.clone();
    world.live(10_000);
    assert_eq!(calls_of_services(&world), 1);

    world.restore_all(backup, config_with(REMINDER));
    world.live(10_000);
    assert_eq!((calls_of_services(&world), needs_attention(&world).len()), (1, 1), "INV-EFF-11");
}

/// The timer is due only after the restore.
const ON_CONFIRMATION: &str = "
  order.order_placed: { timers: [{ name: later, after: 30s }] }
  later.fired: {}
  order.order_confirmed: { work: [{ name: mail, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
";

#[test]
fn a_call_is_not_repeated_when_a_client_repeats_the_event_that_was_lost_with_the_streams() {
    const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

    for (repeated_after_ms, is_parked) in [(0, true), (DAY_MS, true), (32 * DAY_MS, false)] {
        let mut world = World::new(config_with(ON_CONFIRMATION));
        world.run();
        world.store_event("o-1", 1, "order_placed");
        world.live(1_000);
        let backup = world.clone();
        world.store_event("o-1", 2, "order_confirmed");
        world.live(1_000);
        assert_eq!(calls_of_services(&world), 1);

        world.restore_all(backup, config_with(ON_CONFIRMATION));
        world.live(1_000);
        world.harness.advance_without_waking(repeated_after_ms);
        world.live(1_000);
        world.store_event("o-1", 2, "order_confirmed");
        world.live(5_000);

        let expected = if is_parked { (1, 1) } else { (2, 0) };
        assert_eq!((calls_of_services(&world), needs_attention(&world).len()), expected, "INV-EFF-11");
    }
}

#[test]
pub(super) fn an_exact_store_holds_commands_if_the_streams_are_not_those_of_its_backup() {
    // The streams were never restored, are from another backup, or another runner has read them since.
    for (restored_seq, has_consumer) in [(None, false), (Some(7), false), (Some(1), true)] {
        let mut world = World::new(config_with(REMINDER));
        world.run();
        world.store_event("o-1", 1, "order_placed");
        let backup = world.harness.store.clone();
        world.services.aggregates_are_down = true;
        world.run();

        world.services.aggregates_are_down = false;
        world.stream(Source::Events).restored_seq = restored_seq;
        if !has_consumer {
            world.stream(Source::Events).lose_consumer();
        }
        world.harness = Harness::with(restored_with(&backup, Some(1)), config_with(REMINDER));
        world.live(2_000);
        assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"], "INV-SAGA-18");
    }
}

#[test]
pub(super) fn a_restored_runner_repeats_no_call_without_an_operator() {
    for (dispatch, obstacle) in Dispatch::ALL.into_iter().flat_map(|way| OBSTACLES.map(|other| (way, other)))
    {
        // The streams are saved right after the store; or they are still there, and only the disk was lost.
        for streams_are_restored in [true, false] {
            let mut world = World::bound_with(dispatch);
            obstacle(&mut world, true);
            world.place_order("acme", "o-1");
            world.run();
            let backup = world.harness.store.clone();
            world.place_order("acme", "o-2");
            let saved = world.clone();
            obstacle(&mut world, false);
            for _ in 0..20 {
                let outputs = world.harness.advance(1_000);
                world.deliver_all(outputs);
            }
            assert_eq!(world.services.log_of("acme/o-1"), WHOLE);
            assert_eq!(world.services.log_of("acme/o-2"), WHOLE);

            if streams_are_restored {
                (world.streams, world.command_events) = (saved.streams, saved.command_events);
                Source::ALL.into_iter().for_each(|source| world.stream(source).lose_consumer());
            }
            world.harness =
                Harness::with(restored(&backup), Config { mode: Mode::Combined(dispatch), ..config() });
            let calls = calls_of_services(&world);
            world.run();
            world.harness.crash();
            world.run();
            assert_eq!(calls_of_services(&world), calls, "INV-EFF-11");
            assert!(needs_attention(&world).iter().all(|effect| effect.row.ambiguous > 0), "INV-EFF-5");

            world.place_order("acme", "o-3");
            world.run();
            assert_eq!(world.services.log_of("acme/o-3"), WHOLE, "a new order does not wait");
            world.allow_all("checkout");
            for order in ["o-1", "o-2"] {
                assert_eq!(world.services.log_of(&format!("acme/{order}")), WHOLE, "the keys are the same");
                assert_eq!(world.status("acme", order), Some(Status::Completed));
            }
        }
    }
}

#[test]
fn deferred_events_of_a_backup_may_have_been_applied_since() {
    let mode = Mode::Combined(Dispatch::Commit);
    let config = Config { mode, fairness: Limits { slice_ns: 1, ..Limits::default() }, ..config() };
    let mut world = World::new(config.clone());
    world.run();
    ["o-1", "o-2", "o-3"].into_iter().for_each(|order| world.place_order("acme", order));
    let deliveries: Vec<_> = std::iter::from_fn(|| world.stream(Source::Events).serve()).collect();
    drop(
        world
            .harness
            .turn(deliveries.into_iter().map(|message| sent(Source::Events, Sent::Message(message)))),
    );
    assert_eq!(world.harness.store.table(Table::Deferred).count(), 2);

    world.harness = Harness::with(restored(&world.harness.store), config);
    (0..5).for_each(|_| world.run());
    let held = world.with_cause(WaitCause::Recovery).len();
    assert_eq!((calls_of_services(&world), held), (0, 3), "INV-EFF-11");
}

#[test]
fn the_deferred_start_of_a_child_in_a_backup_may_have_been_applied_since() {
    let parent = "
saga: parent
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: first, saga: { name: child } }, { name: second, saga: { name: child } }] }
";
    let child = "
saga: child
starts_on: [parent.started]
on_event:
  parent.started: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
";
    let mut sagas = shop_with(&[("sagas/parent.yaml", parent), ("sagas/child.yaml", child)]).sagas;
    sagas.retain(|name, _| ["parent", "child"].contains(&name.as_str()));
    let fairness = Limits { slice_ns: 1, ..Limits::default() };
    let config = Config { sagas, fairness, mode: Mode::Combined(Dispatch::Commit), ..config() };

    let mut world = World::new(config.clone());
    world.run();
    world.store_event("o-1", 1, "order_placed");
    let message = world.stream(Source::Events).serve().expect("a message");
    drop(world.harness.turn([sent(Source::Events, Sent::Message(message))]));
    assert!(world.harness.store.table(Table::Deferred).count() > 0);

    let now = world.harness.now.wall;
    world.harness = Harness::with(restored(&world.harness.store), config);
    world.harness.now.wall = now;
    world.live(2_000);
    assert_eq!((calls_of_services(&world), needs_attention(&world).len()), (0, 2), "INV-EFF-11");
}

/// Each month is a run. It is paid in time, or it expires.
const MONTHS: &str = "
  order.order_placed:
    work: [{ name: open, command: { aggregate: stock, id: o-1, name: add } }]
    timers: [{ name: deadline, after: 3s }]
  order.order_confirmed:
    cancel: [deadline]
    work: [{ name: settle, command: { aggregate: order, id: o-1, name: ship } }]
  deadline.fired: { work: [{ name: expire, command: { aggregate: order, id: o-1, name: cancel } }] }
  settle.accepted: { complete: true }
  expire.accepted: { complete: true }
runs: many
";

/// The aggregate stores the event of the command in the outbox, but its response does not arrive.
fn accept_without_response(world: &mut World) {
    let (_, row) = world.harness.store.table(Table::Outbox).next().expect("an entry");
    let Body::Command(command) = Row::decode(row).expect("a valid row").entry.body else {
        panic!("the entry is a command");
    };
    world.publish_command_event(&command);
}

#[test]
pub(super) fn a_month_that_was_paid_after_the_backup_does_not_expire() {
    let mut world = World::new(config_with(MONTHS));
    world.run();
    world.store_event("o-1", 1, "order_placed");
    world.live(250);

    // In the backup, the first month waits for a response, and its outcome is before the checkpoint.
    world.services.aggregates_are_down = true;
    world.store_event("o-1", 2, "order_confirmed");
    world.live(250);
    accept_without_response(&mut world);
    world.store_event("o-1", 3, "order_placed");
    world.live(250);
    let backup = world.harness.store.clone();

    // The deadline of the second month runs from the end of an outage. By the time of its start, the payment is late.
    world.harness.advance_without_waking(5_000);
    world.store_event("o-1", 4, "order_confirmed");
    world.services.aggregates_are_down = false;
    world.restart();
    world.live(8_000);
    let before_restore = world.services.log.clone();
    assert_eq!(world.services.log_of("acme/o-1"), ["add", "ship", "add", "ship"]);

    let now = world.harness.now.wall;
    world.harness = Harness::with(restored(&backup), config_with(MONTHS));
    world.harness.now.wall = now;
    world.live(20_000);
    assert_eq!(world.services.log, before_restore, "INV-SAGA-18");
    assert_eq!(world.with_cause(WaitCause::Recovery), [""; 0], "INV-SAGA-24");
}

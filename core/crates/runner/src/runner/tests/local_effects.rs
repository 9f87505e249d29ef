//! An effect behind a command goes from the outbox to the ledger, without a message.

use super::rebuilt::config_with;
use super::recovery::needs_attention;
use super::restore::restored;
use super::{Config, Dispatch, Harness, Mode, Source, Table, World, shop_with};
use crate::saga::WorkState;
use crate::saga::queries::open_work::OpenWork;
use cloudlysis_delivery::effect::LedgerRow;

fn config(calls: usize, mode: Mode) -> Config {
    let programs = format!(
        "
  order.order_placed:
    work:
      - {{ name: book, command: {{ aggregate: stock, id: o-1, name: add }} }}
      - for: {{ n: = lists.range({calls}) }}
        name: send
        effect: {{ name: ship_parcel, payload: {{ order: o-1, sku: tea, qty: = n }} }}
"
    );
    Config { mode, ..config_with(&programs) }
}

const IN_COMMIT: Mode = Mode::Combined(Dispatch::Commit);

fn waiting_for_command(config: Config) -> World {
    let mut world = World::new(config);
    world.run();
    world.services.aggregates_are_down = true;
    world.store_event("o-1", 1, "order_placed");
    world.live(1_000);
    world.services.aggregates_are_down = false;

    assert_eq!(world.harness.store.table(Table::Effect).count(), 0, "INV-SAGA-5");
    world
}

#[test]
fn more_effects_than_fit_into_a_turn_are_each_called_once() {
    let mut world = waiting_for_command(config(270, IN_COMMIT));
    world.harness.crash();
    world.live(3_000);

    assert_eq!(world.services.requested.len(), 270);
    assert_eq!([Source::Commands, Source::Results].map(|source| world.stream(source).messages.len()), [0, 0]);
}

#[test]
fn an_effect_is_published_if_another_runner_may_have_the_ledger() {
    for (before, after) in [(IN_COMMIT, Mode::Sagas), (Mode::Sagas, IN_COMMIT)] {
        let mut world = waiting_for_command(config(1, before));
        world.harness = Harness::with(world.harness.store.clone(), config(1, after));
        world.live(3_000);
        assert_eq!(world.stream(Source::Commands).messages.len(), 1, "{before:?}");
    }
}

fn behind_failed_command(config: Config) -> World {
    let mut world = waiting_for_command(config);
    world.services.commands_fail = true;
    world.live(3_000);
    world.services.commands_fail = false;

    assert_eq!(world.only_blocked_key().1.messages, 2);
    world
}

fn continue_lane(world: &mut World) {
    world.live(1_000);
    if !world.blocked_keys().is_empty() {
        world.replay_all();
    }
    world.live(5_000);
}

#[test]
fn an_effect_from_a_backup_waits_for_an_operator() {
    for mode in Dispatch::ALL.map(Mode::Combined) {
        for begin in [waiting_for_command, behind_failed_command] {
            let mut world = begin(config(1, mode));
            let backup = world.clone();
            continue_lane(&mut world);

            world.restore_all(backup, config(1, mode));
            continue_lane(&mut world);
            assert_eq!((world.services.requested.len(), needs_attention(&world).len()), (1, 1), "INV-EFF-11");
        }
    }
}

#[test]
fn a_discarded_effect_from_a_backup_is_in_doubt() {
    let mut world = behind_failed_command(config(1, IN_COMMIT));
    world.harness = Harness::with(restored(&world.harness.store), config(1, IN_COMMIT));
    world.live(1_000);
    world.discard_all();
    world.live(1_000);

    let instance = world.instance("timed", "acme", "o-1").expect("an instance");
    assert_eq!(instance.works[1].state, WorkState::InDoubt);

    let (_, row) = world.harness.store.table(Table::Effect).next().expect("a row");
    assert!(LedgerRow::decode(row).expect("a valid row").in_doubt, "operators see the doubt too");
}

#[test]
fn a_plan_counts_the_effects_behind_a_command() {
    for begin in [waiting_for_command, behind_failed_command] {
        let Harness { store, now, .. } = begin(config(1, IN_COMMIT)).harness;
        let work = OpenWork::read(&store, Some(&shop_with(&[])), now).expect("valid rows");
        assert_eq!(Vec::from_iter(work.effects.values().map(|open| (open.all, open.unfit))), [(1, 0)]);
    }
}

//! An effect behind a command goes from the outbox to the ledger, without a message.

use super::rebuilt::config_with;
use super::recovery::needs_attention;
use super::restore::restored;
use super::{Config, Dispatch, Harness, Mode, Source, Table, World};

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

#[test]
fn an_effect_from_a_backup_waits_for_an_operator() {
    let mut world = waiting_for_command(config(1, IN_COMMIT));
    let backup = world.harness.store.clone();
    world.live(3_000);

    world.harness = Harness::with(restored(&backup), config(1, IN_COMMIT));
    world.live(10_000);
    assert_eq!((world.services.requested.len(), needs_attention(&world).len()), (1, 1), "INV-EFF-11");
}

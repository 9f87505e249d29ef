//! Runs a checkout with every possible order of events, cancellations and failed commits.

use super::properties::World;
use super::{Committed, cancelled, placed};
use cloudlysis_machine::testkit::explore;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Move {
    /// A work item in flight ends.
    End {
        nth: usize,
        done: bool,
    },
    /// The first work item in flight ends, but the commit returns no response.
    FailCommit(Committed),
    Cancel,
    /// The first event is delivered again.
    Redeliver,
}

fn possible(world: &World) -> Vec<Move> {
    let in_flight = world.in_flight().len();
    let mut moves = vec![Move::Cancel, Move::Redeliver];
    for nth in 0..in_flight {
        moves.extend([Move::End { nth, done: true }, Move::End { nth, done: false }]);
    }
    if in_flight > 0 {
        moves.extend([Move::FailCommit(Committed::Yes), Move::FailCommit(Committed::No)]);
    }
    moves
}

fn step(world: &mut World, action: &Move) {
    match action {
        Move::End { nth, done } => {
            let (order, work) = world.in_flight().swap_remove(*nth);
            world.turn(World::end_input(order, &work, *done));
        }
        Move::FailCommit(landed) => {
            let (order, work) = world.in_flight().swap_remove(0);
            world.turn_without_response(*landed, World::end_input(order, &work, true));
        }
        Move::Cancel => world.turn(cancelled("o-1")),
        Move::Redeliver => world.turn(placed("o-1")),
    }
}

/// Tries every order of this many moves. Returns the number of different worlds.
fn explore_checkout(moves: usize) -> usize {
    let mut world = World::new();
    world.turn(placed("o-1"));
    explore(world, moves, possible, step)
}

#[test]
fn the_invariants_hold_for_every_order_of_four_events() {
    let worlds = explore_checkout(4);
    assert!(worlds > 20, "{worlds}");
}

mod slow {
    #[test]
    #[ignore = "slow: the number of worlds grows with each move"]
    fn the_invariants_hold_for_every_order_of_seven_events() {
        let worlds = super::explore_checkout(7);
        assert!(worlds > 100, "{worlds}");
    }
}

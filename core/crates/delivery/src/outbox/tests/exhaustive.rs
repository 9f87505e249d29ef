//! Explores every order of events for three entries, two of which share a lane.

use super::LIMITS;
use super::properties::{Kind, World};
use cloudlysis_machine::testkit::quick_or_full;
use cloudlysis_machine::testkit::{Committed, explore};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Move {
    /// A request arrives at its receiver, in time or late.
    Reach(usize),
    /// The first request arrives, and will arrive a second time.
    ReachTwice,
    /// The relay is told that the result of the first request is unknown.
    WithoutResponse {
        lost: bool,
    },
    Response(usize),
    /// The first response arrives, and the result of its commit is unknown.
    FailCommit(Committed),
    LoseResponse,
    /// All pauses end, and all attempts time out that are old enough.
    Wait,
    Crash,
}

fn possible(world: &World) -> Vec<Move> {
    let mut moves = vec![Move::Wait, Move::Crash];
    moves.extend((0..world.requests.len().min(3)).map(Move::Reach));
    moves.extend((0..world.responses.len().min(2)).map(Move::Response));
    if !world.requests.is_empty() {
        moves.extend([
            Move::ReachTwice,
            Move::WithoutResponse { lost: true },
            Move::WithoutResponse { lost: false },
        ]);
    }
    if !world.responses.is_empty() {
        moves.extend([Move::FailCommit(Committed::Yes), Move::FailCommit(Committed::No), Move::LoseResponse]);
    }
    moves
}

fn step(world: &mut World, action: &Move) {
    match action {
        Move::Reach(nth) => world.reach(*nth, false, false),
        Move::ReachTwice => world.reach(0, false, true),
        Move::WithoutResponse { lost } => world.unanswered(0, *lost),
        Move::Response(nth) => world.respond(*nth, false),
        Move::FailCommit(landed) => {
            let response = world.responses.remove(0);
            let outputs = world.harness.turn_without_response(*landed, [response]);
            world.released(outputs);
        }
        Move::LoseResponse => drop(world.responses.remove(0)),
        Move::Wait => world.wait(LIMITS.attempt_timeout_ms),
        Move::Crash => {
            world.harness.crash();
            world.wait(0);
        }
    }
}

#[test]
fn no_order_of_events_loses_an_entry_or_ends_it_twice() {
    let mut world = World::new(LIMITS);
    world.enqueue(&[(Kind::Message, 1), (Kind::Message, 1), (Kind::Command, 2)]);

    let (moves, worlds_min) = quick_or_full((4, 500), (6, 15_000));
    let worlds = explore(world, moves, possible, step);
    assert!(worlds > worlds_min, "{worlds}");
}

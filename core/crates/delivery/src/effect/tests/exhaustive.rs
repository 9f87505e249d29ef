//! An exhaustive search over the order of events, for one at-least-once and one at-most-once effect.

use super::ops::{Kind, Reply};
use super::properties::World;
use super::{Committed, LIMITS};
use cloudlysis_machine::testkit::{explore, quick_or_full};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Move {
    /// A call reaches the service.
    Reach(usize),
    /// The service answers "not now".
    ResponseNotNow,
    /// The service refuses the call before it looks at the idempotency key.
    RefuseEarly,
    /// The result of the first call is lost.
    LoseResult {
        executed: bool,
    },
    /// A response arrives.
    Response(usize),
    /// The first response arrives, and the result of its commit is unknown.
    FailCommit(Committed),
    /// The first response is lost.
    LoseResponse,
    /// The first command arrives again.
    Redeliver,
    /// Time passes until all backoffs and call timeouts are over.
    Wait,
    Crash,
}

fn possible(world: &World) -> Vec<Move> {
    let mut moves = vec![Move::Wait, Move::Crash, Move::Redeliver];
    moves.extend((0..world.calls.len().min(2)).map(Move::Reach));
    moves.extend((0..world.responses.len().min(2)).map(Move::Response));
    if !world.calls.is_empty() {
        moves.extend([
            Move::ResponseNotNow,
            Move::RefuseEarly,
            Move::LoseResult { executed: true },
            Move::LoseResult { executed: false },
        ]);
    }
    if !world.responses.is_empty() {
        moves.extend([Move::FailCommit(Committed::Yes), Move::FailCommit(Committed::No), Move::LoseResponse]);
    }
    moves
}

fn step(world: &mut World, action: &Move) {
    match action {
        Move::Reach(nth) => world.reach_service(*nth, Reply::Success),
        Move::ResponseNotNow => world.reach_service(0, Reply::NotNow),
        Move::RefuseEarly => world.reach_service(0, Reply::RefusedEarly),
        Move::LoseResult { executed } => world.lose_result(0, *executed),
        Move::Response(nth) => world.deliver_response(*nth, false),
        Move::FailCommit(landed) => {
            let response = world.responses.remove(0);
            world.turn_with_failed_commit(*landed, response);
        }
        Move::LoseResponse => drop(world.responses.remove(0)),
        Move::Redeliver => world.receive_commands(&[(Kind::Charge, 1)]),
        Move::Wait => world.wait(2_000 + LIMITS.response_slack_ms),
        Move::Crash => {
            world.harness.crash();
            world.wait(0);
        }
    }
}

#[test]
fn no_order_of_events_ends_a_command_twice_or_repeats_an_at_most_once_effect() {
    let mut world = World::new(LIMITS);
    world.receive_commands(&[(Kind::Charge, 1), (Kind::Receipt, 1)]);

    let (moves, worlds_min) = quick_or_full((4, 200), (6, 3_000));
    let worlds = explore(world, moves, possible, step);
    assert!(worlds > worlds_min, "{worlds}");
}

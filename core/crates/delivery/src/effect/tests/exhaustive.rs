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
    AnswerNotNow,
    /// The service refuses the call before it looks at the idempotency key.
    RefuseEarly,
    /// The result of the first call is lost.
    LoseResult {
        executed: bool,
    },
    /// An answer arrives.
    Answer(usize),
    /// The first answer arrives, and the result of its commit is unknown.
    FailCommit(Committed),
    /// The first answer is lost.
    LoseAnswer,
    /// The first command arrives again.
    Redeliver,
    /// Time passes until all backoffs and call timeouts are over.
    Wait,
    Crash,
}

fn possible(world: &World) -> Vec<Move> {
    let mut moves = vec![Move::Wait, Move::Crash, Move::Redeliver];
    moves.extend((0..world.calls.len().min(2)).map(Move::Reach));
    moves.extend((0..world.answers.len().min(2)).map(Move::Answer));
    if !world.calls.is_empty() {
        moves.extend([
            Move::AnswerNotNow,
            Move::RefuseEarly,
            Move::LoseResult { executed: true },
            Move::LoseResult { executed: false },
        ]);
    }
    if !world.answers.is_empty() {
        moves.extend([Move::FailCommit(Committed::Yes), Move::FailCommit(Committed::No), Move::LoseAnswer]);
    }
    moves
}

fn step(world: &mut World, action: &Move) {
    match action {
        Move::Reach(nth) => world.reach_service(*nth, Reply::Success),
        Move::AnswerNotNow => world.reach_service(0, Reply::NotNow),
        Move::RefuseEarly => world.reach_service(0, Reply::RefusedEarly),
        Move::LoseResult { executed } => world.lose_result(0, *executed),
        Move::Answer(nth) => world.deliver_answer(*nth, false),
        Move::FailCommit(landed) => {
            let answer = world.answers.remove(0);
            world.turn_with_failed_commit(*landed, answer);
        }
        Move::LoseAnswer => drop(world.answers.remove(0)),
        Move::Redeliver => world.receive_commands(&[(Kind::Charge, 1)]),
        Move::Wait => world.wait(2_000 + LIMITS.answer_slack_ms),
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

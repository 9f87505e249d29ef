//! Exhaustive search over the orders of events around two commands for one article, with another writer.

use super::properties::World;
use super::{Committed, LIMITS, Style, add, reserve};
use cloudlysis_machine::testkit::{explore, quick_or_full};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Move {
    /// A request reaches the stream, perhaps late.
    Reach(usize),
    /// A request reaches the stream, and a copy of it stays on the network.
    ReachTwice,
    /// The first request has no answer. It is lost, or may still reach the stream.
    Unanswered { lost: bool },
    /// An answer arrives.
    Answer(usize),
    /// The first answer arrives, and the commit of its turn has no answer.
    FailCommit(Committed),
    /// Another writer reserves the stock.
    Rival,
    /// Time passes until all pauses and timeouts are over.
    Wait,
    /// The node crashes, and its callers repeat their commands.
    Crash,
}

fn possible(world: &World) -> Vec<Move> {
    let mut actions = vec![Move::Wait, Move::Crash];
    actions.extend((world.rivals == 0).then_some(Move::Rival));
    actions.extend((0..world.requests.len().min(2)).map(Move::Reach));
    actions.extend((0..world.answers.len().min(2)).map(Move::Answer));
    if !world.requests.is_empty() {
        actions.extend([Move::ReachTwice, Move::Unanswered { lost: true }, Move::Unanswered { lost: false }]);
    }
    if !world.answers.is_empty() {
        actions.extend([Move::FailCommit(Committed::Yes), Move::FailCommit(Committed::No)]);
    }
    actions
}

fn bind(world: &mut World) {
    world.wait(0);
    let at = world.requests.len() - 1;
    world.reach(at, false, false);
    let at = world.answers.len() - 1;
    world.answer(at, false);
}

fn submit(world: &mut World) {
    world.submit(reserve("tea", "c-1", 1));
    world.submit(reserve("tea", "c-2", 1));
}

fn step(world: &mut World, action: &Move) {
    match action {
        Move::Reach(nth) => world.reach(*nth, false, false),
        Move::ReachTwice => world.reach(0, false, true),
        Move::Unanswered { lost } => world.unanswered(0, *lost),
        Move::Answer(nth) => world.answer(*nth, false),
        Move::FailCommit(landed) => {
            let answer = world.answers.remove(0);
            if world.turn_with_failing_commit(*landed, answer) {
                bind(world);
                submit(world);
            }
        }
        Move::Rival => world.rival(0, false),
        Move::Wait => world.wait(LIMITS.answer_timeout_ms),
        Move::Crash => {
            world.crash();
            bind(world);
            submit(world);
        }
    }
}

#[test]
fn no_order_of_events_gives_a_command_two_outcomes() {
    for (style, depth) in [(Style::Single, 6), (Style::Cluster, 5)] {
        let mut world = World::new(style);
        // Enough stock for one of the two commands.
        world.log.rival(&add("tea", "rival", 1), &[("stock_added", serde_json::json!({ "qty": 1 }))]);
        submit(&mut world);
        let worlds = explore(world, quick_or_full(4, depth), possible, step);
        assert!(worlds > quick_or_full(100, 1_000), "{worlds}");
    }
}

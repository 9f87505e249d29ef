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
    /// The first request has no response. It is lost, or may still reach the stream.
    WithoutResponse { lost: bool },
    /// A response arrives.
    Response(usize),
    /// The first response arrives, and the commit of its turn has no response.
    FailCommit(Committed),
    /// Another writer reserves the stock.
    OtherWriter,
    /// Time passes until all pauses and timeouts are over.
    Wait,
    /// The node crashes, and its callers repeat their commands.
    Crash,
}

fn possible(world: &World) -> Vec<Move> {
    let mut actions = vec![Move::Wait, Move::Crash];
    actions.extend((world.other_writes == 0).then_some(Move::OtherWriter));
    actions.extend((0..world.requests.len().min(2)).map(Move::Reach));
    actions.extend((0..world.responses.len().min(2)).map(Move::Response));
    if !world.requests.is_empty() {
        actions.extend([
            Move::ReachTwice,
            Move::WithoutResponse { lost: true },
            Move::WithoutResponse { lost: false },
        ]);
    }
    if !world.responses.is_empty() {
        actions.extend([Move::FailCommit(Committed::Yes), Move::FailCommit(Committed::No)]);
    }
    actions
}

fn bind(world: &mut World) {
    world.wait(0);
    let at = world.requests.len() - 1;
    world.reach(at, false, false);
    let at = world.responses.len() - 1;
    world.respond(at, false);
}

fn submit(world: &mut World) {
    world.submit(reserve("tea", "c-1", 1));
    world.submit(reserve("tea", "c-2", 1));
}

fn step(world: &mut World, action: &Move) {
    match action {
        Move::Reach(nth) => world.reach(*nth, false, false),
        Move::ReachTwice => world.reach(0, false, true),
        Move::WithoutResponse { lost } => world.unanswered(0, *lost),
        Move::Response(nth) => world.respond(*nth, false),
        Move::FailCommit(landed) => {
            let response = world.responses.remove(0);
            if world.turn_with_failing_commit(*landed, response) {
                bind(world);
                submit(world);
            }
        }
        Move::OtherWriter => world.other_writer(0, false),
        Move::Wait => world.wait(LIMITS.response_timeout_ms),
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
        world.log.other_writer(&add("tea", "other", 1), &[("stock_added", serde_json::json!({ "qty": 1 }))]);
        submit(&mut world);
        let worlds = explore(world, quick_or_full(4, depth), possible, step);
        assert!(worlds > quick_or_full(100, 1_000), "{worlds}");
    }
}

//! Exhaustive search over the orders of a few deliveries, losses, redeliveries, failed commits and restarts.

use super::properties::World;
use super::{Committed, Input, LIMITS, Sent, stream};
use cloudlysis_machine::testkit::{explore, quick_or_full};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Move {
    /// The broker delivers the next message.
    Serve,
    /// The broker delivers a message again because it has no ack for it.
    Redeliver,
    /// The oldest delivery in flight arrives.
    Arrive,
    /// The newest delivery in flight arrives first.
    Overtake,
    /// The oldest delivery in flight is lost.
    Lose,
    /// The oldest delivery in flight arrives, and its commit has no response.
    FailCommit(Committed),
    /// The process crashes and restarts.
    Crash,
    /// Time passes so that the consumer can bind again; all responses arrive, but no messages.
    Bind,
}

const MOVES: [Move; 9] = [
    Move::Serve,
    Move::Redeliver,
    Move::Arrive,
    Move::Overtake,
    Move::Lose,
    Move::FailCommit(Committed::Yes),
    Move::FailCommit(Committed::No),
    Move::Crash,
    Move::Bind,
];

fn possible(world: &World) -> Vec<Move> {
    let is_possible = |action: &Move| match action {
        Move::Serve | Move::Redeliver | Move::Crash | Move::Bind => true,
        Move::Arrive | Move::Lose | Move::FailCommit(_) => !world.in_flight.is_empty(),
        Move::Overtake => world.in_flight.len() > 1,
    };
    MOVES.into_iter().filter(is_possible).collect()
}

fn step(world: &mut World, action: &Move) {
    match action {
        Move::Serve => {
            let sent = world.upstream.serve();
            world.in_flight.extend(sent.map(Sent::Message));
        }
        Move::Redeliver => {
            let sent = world.upstream.redeliver();
            world.in_flight.extend(sent.map(Sent::Message));
        }
        Move::Arrive => {
            let sent = world.in_flight.remove(0);
            world.turn(vec![sent.into()]);
        }
        Move::Overtake => {
            let sent = world.in_flight.pop().expect("something is under way");
            world.turn(vec![sent.into()]);
        }
        Move::Lose => drop(world.in_flight.remove(0)),
        Move::FailCommit(landed) => {
            let sent = world.in_flight.remove(0);
            let outputs = world.harness.turn_without_response(*landed, [Input::from(sent)]);
            world.perform(outputs);
        }
        Move::Crash => world.harness.crash(),
        Move::Bind => {
            let outputs = world.harness.advance(LIMITS.rebind_ms);
            world.perform(outputs);
            while let Some(at) = world.in_flight.iter().position(|sent| matches!(sent, Sent::Fact(_))) {
                let sent = world.in_flight.remove(at);
                world.turn(vec![sent.into()]);
            }
        }
    }
    world.check_guarantees();
}

#[test]
fn no_order_of_events_applies_a_message_twice_or_out_of_order() {
    let mut world = World::new(stream(3));
    step(&mut world, &Move::Bind);

    let (moves, worlds_min) = quick_or_full((6, 1_000), (8, 15_000));
    let worlds = explore(world, moves, possible, step);
    assert!(worlds > worlds_min, "{worlds}");
}

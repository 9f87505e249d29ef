//! An exhaustive search over the order of events: time passes, the clock jumps, commits fail, and instances end.

use super::*;
use cloudlysis_machine::testkit::explore;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Move {
    /// Seconds that pass.
    Wait(u64),
    /// Ten seconds pass, and the result of the next commit is unknown.
    FailCommit(Committed),
    /// Seconds by which the wall clock jumps.
    Jump(i64),
    /// The running saga instance ends.
    Finish,
}

fn moves(_: &Harness<TestSchedules>) -> Vec<Move> {
    vec![
        Move::Wait(5),
        Move::Wait(25),
        Move::FailCommit(Committed::Yes),
        Move::FailCommit(Committed::No),
        Move::Jump(-15),
        Move::Jump(15),
        Move::Finish,
    ]
}

fn step(harness: &mut Harness<TestSchedules>, action: &Move) {
    match action {
        Move::Wait(s) => drop(harness.advance(s * 1_000)),
        Move::FailCommit(landed) => {
            harness.advance_without_waking(10_000);
            harness.turn_without_response(*landed, []);
        }
        Move::Jump(s) => {
            let wall = harness.now.wall.as_ms().saturating_add_signed(s * 1_000);
            harness.now.wall = Wall::from_ms(wall.max(START_MS));
        }
        Move::Finish => {
            let name = "queues".parse().expect("a name");
            for id in running(&harness.store, &name) {
                harness.turn([Input::Finished(id)]);
            }
        }
    }
    let times = times(harness);
    assert!(times.is_sorted_by(|a, b| a < b), "INV-CRON-1: {times:?}");
}

#[test]
fn no_order_of_events_fires_an_occurrence_twice_or_two_at_once() {
    let mut harness = Harness::new(config(&[], &["queues"]));
    harness.run_due_timers();
    let worlds = explore(harness, 4, moves, step);
    assert!(worlds > 100, "{worlds}");
}

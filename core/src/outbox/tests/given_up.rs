//! Entries that were given up, and what operators do with them.

use super::{
    Bench, Config, Effect, Input, LIMITS, Limits, Relay, bench, command, config, dead_letters, done,
    enqueued, message, settled, summary, unknown, waiting,
};
use crate::bench::Committed;

/// There is no answer until the old entries are given up.
fn give_up_without_answers(bench: &mut Bench<Relay>, mut effects: Vec<Effect>) {
    for _ in 0..LIMITS.retry_ms_max / LIMITS.backoff_ms_max + 2 {
        effects = bench.turn(effects.iter().map(unknown));
        effects.extend(bench.advance(LIMITS.backoff_ms_max));
    }
    assert_eq!(effects, []);
}

fn lanes(bench: &Bench<Relay>) -> Vec<(String, u64)> {
    dead_letters(&bench.store).into_keys().collect()
}

const LANE: &str = "s:acme:checkout:o-1";

fn lane_positions(positions: &[u64]) -> Vec<(String, u64)> {
    positions.iter().map(|position| (LANE.to_owned(), *position)).collect()
}

/// The lane of `o-1` has dead letters; other lanes are not blocked.
fn given_up() -> Bench<Relay> {
    let mut bench = bench();
    let effects = bench.turn([message("o-1", "w-1"), command("o-1", "w-2")].map(enqueued));
    assert_eq!(summary(&effects), ["publish w-1"]);
    give_up_without_answers(&mut bench, effects);
    assert_eq!(lanes(&bench), lane_positions(&[0, 1]));
    bench
}

#[test]
fn an_entry_that_was_given_up_is_sent_again_when_it_is_released() {
    let mut bench = given_up();
    assert_eq!((bench.machine().0.depth(), bench.deadline()), (0, None));
    assert!(waiting(&bench).is_empty());
    let effects = bench.turn([Input::Release(LANE.into())]);
    assert_eq!(summary(&effects), ["publish w-1"]);
    assert_eq!(waiting(&bench).into_keys().collect::<Vec<_>>(), [0, 1]);
    let effects = bench.turn(effects.iter().map(|effect| done(effect, 7)));
    assert_eq!(summary(&effects), ["submit w-2"]);
    bench.turn(effects.iter().map(|effect| done(effect, 8)));
    assert_eq!(settled(&bench), ["w-1 published 7", "w-2 accepted 8 v8"]);
}

#[test]
pub(super) fn later_entries_of_a_blocked_lane_become_dead_letters() {
    let mut bench = given_up();
    let effects = bench.turn([message("o-1", "w-3"), message("o-2", "w-4")].map(enqueued));
    assert_eq!(summary(&effects), ["publish w-4"], "lanes do not wait for each other");
    bench.turn([done(&effects[0], 5)]);
    assert_eq!(bench.run_due_timers(), []);
    assert_eq!(lanes(&bench), lane_positions(&[0, 1, 2]));
    bench.crash();
    assert_eq!(bench.turn([enqueued(message("o-1", "w-5"))]), []);
    bench.run_due_timers();
    assert_eq!(lanes(&bench), lane_positions(&[0, 1, 2, 4]), "a restart knows what is kept");
}

#[test]
fn later_entries_are_sent_after_released_ones() {
    let mut bench = given_up();
    let inputs = [enqueued(message("o-1", "w-3")), Input::Release(LANE.into())];
    let mut effects = bench.turn(inputs);
    for _ in 0..3 {
        effects.extend(bench.run_due_timers());
        effects = bench.turn(effects.iter().map(|effect| done(effect, 9)));
    }
    assert_eq!(settled(&bench), ["w-1 published 9", "w-2 accepted 9 v9", "w-3 published 9"]);
}

#[test]
fn discarding_the_dead_letters_unblocks_a_lane() {
    let mut bench = given_up();
    let effects = bench.turn([enqueued(message("o-1", "w-3")), Input::Discard(LANE.into())]);
    assert_eq!(summary(&effects), ["publish w-3"]);
    assert_eq!(lanes(&bench), []);
}

#[test]
fn an_old_entry_is_tried_after_a_long_downtime() {
    let mut bench = bench();
    bench.turn([enqueued(message("o-1", "w-1"))]);
    bench.advance_without_waking(LIMITS.retry_ms_max * 2);
    bench.crash();
    let effects = bench.run_due_timers();
    assert_eq!(summary(&effects), ["publish w-1"]);
    let effects = bench.turn(effects.iter().map(unknown));
    assert_eq!((effects, lanes(&bench)), (vec![], lane_positions(&[])));
}

#[test]
fn nothing_is_given_up_while_the_relay_is_on_hold() {
    let mut bench = bench();
    let mut effects = bench.turn([enqueued(message("o-1", "w-1"))]);
    for _ in 0..4 {
        effects = bench.turn(effects.iter().map(unknown));
        effects.extend(bench.advance(LIMITS.backoff_ms_max));
    }
    bench.turn([Input::Hold(true)]);
    bench.advance_without_waking(LIMITS.retry_ms_max);
    bench.turn(effects.iter().map(unknown));
    bench.run_due_timers();
    assert_eq!(lanes(&bench), lane_positions(&[]));
}

#[test]
fn giving_up_is_one_commit() {
    for (landed, dead_letters) in [(Committed::Yes, 1), (Committed::No, 0)] {
        let mut bench = bench();
        let effects = bench.turn([enqueued(message("o-1", "w-1"))]);
        bench.advance_without_waking(LIMITS.retry_ms_max);
        let mut effects = effects;
        for _ in 0..2 {
            effects = bench.turn(effects.iter().map(unknown));
            effects.extend(bench.advance(LIMITS.backoff_ms_max));
        }
        let answers: Vec<Input> = effects.iter().map(unknown).collect();
        bench.turn_without_answer(landed, answers.into_iter().chain([crate::Tick.into()]));
        assert_eq!(
            (lanes(&bench).len(), waiting(&bench).len()),
            (dead_letters, 1 - dead_letters),
            "{landed:?}"
        );
    }
}

#[test]
pub(super) fn a_failing_entry_is_retried_for_the_configured_time() {
    let mut bench = bench();
    let mut effects = bench.turn([enqueued(message("o-1", "w-1"))]);
    let until = bench.now.mono.plus_ms(LIMITS.retry_ms_max - 1);
    while bench.now.mono < until {
        effects = bench.turn(effects.iter().map(unknown));
        let ms = until.ms_since(bench.now.mono).min(LIMITS.backoff_ms_max);
        effects.extend(bench.advance(ms));
        assert_eq!(lanes(&bench), lane_positions(&[]), "INV-OUT-9");
    }
}

fn is_last(effect: &Effect) -> bool {
    summary(std::slice::from_ref(effect))[0].ends_with("w-5")
}

/// Six entries on disk: five of one lane, and among them one of a lane that has dead letters.
fn with_given_up_lane_behind_a_long_one(tracked_max: usize) -> Bench<Relay> {
    let all = Limits { tracked_max: 8, tracked_tenant_max: 8, ..LIMITS };
    let mut bench = Bench::<Relay>::new(Config { limits: all, ..config() });
    let long = ["w-1", "w-2", "w-3", "w-4"].map(|id| enqueued(message("o-2", id)));
    let later = [message("o-1", "w-5"), message("o-2", "w-6")].map(enqueued);
    bench.turn(long.into_iter().chain(later));
    bench.advance_without_waking(LIMITS.retry_ms_max);
    bench.crash();
    let mut effects = bench.run_due_timers();
    for _ in 0..3 {
        // The entry of the long lane has no answer at all; for the other one, the result is unknown.
        let last: Vec<Effect> = effects.into_iter().filter(is_last).collect();
        effects = bench.turn(last.iter().map(unknown));
        effects.extend(bench.advance(LIMITS.backoff_ms_max));
    }
    assert_eq!(lanes(&bench), lane_positions(&[4]));
    Bench::with(bench.store.clone(), Config { limits: Limits { tracked_max, ..LIMITS }, ..config() })
}

/// Releases the dead letter. All other requests are answered before it.
fn release_and_settle(mut bench: Bench<Relay>) {
    let mut effects = bench.run_due_timers();
    effects.extend(bench.turn([Input::Release(LANE.into())]));
    let mut last = Vec::new();
    for _ in 0..10 {
        effects.extend(bench.run_due_timers());
        let (of_last, others): (Vec<Effect>, Vec<Effect>) = effects.into_iter().partition(is_last);
        last.extend(of_last);
        effects = bench.turn(others.iter().map(|other| done(other, 9)));
    }
    for _ in 0..10 {
        effects.extend(bench.turn(last.drain(..).map(|effect| done(&effect, 9))));
        effects.extend(bench.run_due_timers());
        effects = bench.turn(effects.iter().map(|effect| done(effect, 9)));
    }
    let mut all = settled(&bench);
    all.sort();
    assert_eq!(all, ["w-1", "w-2", "w-3", "w-4", "w-5", "w-6"].map(|id| format!("{id} published 9")));
    assert!(waiting(&bench).is_empty());
}

#[test]
pub(super) fn entries_on_disk_before_a_released_one_are_not_skipped() {
    release_and_settle(with_given_up_lane_behind_a_long_one(1));
}

#[test]
fn released_entries_are_not_read_from_disk_again() {
    release_and_settle(with_given_up_lane_behind_a_long_one(2));
}

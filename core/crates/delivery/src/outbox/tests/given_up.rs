//! Entries that were given up, and what operators do with them.

use super::{
    Config, Harness, Input, LIMITS, Limits, Output, Relay, command, config, dead_letters, done, enqueued,
    harness, message, settled, summary, unknown, waiting,
};
use cloudlysis_machine::testkit::Committed;

/// There is no response until the old entries are given up.
fn give_up_without_responses(harness: &mut Harness<Relay>, mut outputs: Vec<Output>) {
    for _ in 0..LIMITS.retry_ms_max / LIMITS.backoff_ms_max + 2 {
        outputs = harness.turn(outputs.iter().map(unknown));
        outputs.extend(harness.advance(LIMITS.backoff_ms_max));
    }
    assert_eq!(outputs, []);
}

fn lanes(harness: &Harness<Relay>) -> Vec<(String, u64)> {
    dead_letters(&harness.store).into_keys().collect()
}

const LANE: &str = "s:acme:checkout:o-1";

fn lane_positions(positions: &[u64]) -> Vec<(String, u64)> {
    positions.iter().map(|position| (LANE.to_owned(), *position)).collect()
}

/// The lane of `o-1` has dead letters; other lanes are not blocked.
fn given_up() -> Harness<Relay> {
    let mut harness = harness();
    let outputs = harness.turn([message("o-1", "w-1"), command("o-1", "w-2")].map(enqueued));
    assert_eq!(summary(&outputs), ["publish w-1"]);
    give_up_without_responses(&mut harness, outputs);
    assert_eq!(lanes(&harness), lane_positions(&[0, 1]));
    harness
}

#[test]
fn an_entry_that_was_given_up_is_sent_again_when_it_is_released() {
    let mut harness = given_up();
    assert_eq!((harness.machine().0.depth(), harness.deadline()), (0, None));
    assert!(waiting(&harness).is_empty());
    let outputs = harness.turn([Input::Release(LANE.into())]);
    assert_eq!(summary(&outputs), ["publish w-1"]);
    assert_eq!(waiting(&harness).into_keys().collect::<Vec<_>>(), [0, 1]);
    let outputs = harness.turn(outputs.iter().map(|output| done(output, 7)));
    assert_eq!(summary(&outputs), ["submit w-2"]);
    harness.turn(outputs.iter().map(|output| done(output, 8)));
    assert_eq!(settled(&harness), ["w-1 published 7", "w-2 accepted 8 v8"]);
}

#[test]
pub(super) fn later_entries_of_a_blocked_lane_become_dead_letters() {
    let mut harness = given_up();
    let outputs = harness.turn([message("o-1", "w-3"), message("o-2", "w-4")].map(enqueued));
    assert_eq!(summary(&outputs), ["publish w-4"], "lanes do not wait for each other");
    harness.turn([done(&outputs[0], 5)]);
    assert_eq!(harness.run_due_timers(), []);
    assert_eq!(lanes(&harness), lane_positions(&[0, 1, 2]));
    harness.crash();
    assert_eq!(harness.turn([enqueued(message("o-1", "w-5"))]), []);
    harness.run_due_timers();
    assert_eq!(lanes(&harness), lane_positions(&[0, 1, 2, 4]), "a restart knows what is kept");
}

#[test]
fn later_entries_are_sent_after_released_ones() {
    let mut harness = given_up();
    let inputs = [enqueued(message("o-1", "w-3")), Input::Release(LANE.into())];
    let mut outputs = harness.turn(inputs);
    for _ in 0..3 {
        outputs.extend(harness.run_due_timers());
        outputs = harness.turn(outputs.iter().map(|output| done(output, 9)));
    }
    assert_eq!(settled(&harness), ["w-1 published 9", "w-2 accepted 9 v9", "w-3 published 9"]);
}

#[test]
fn discarding_the_dead_letters_unblocks_a_lane() {
    let mut harness = given_up();
    let outputs = harness.turn([enqueued(message("o-1", "w-3")), Input::Discard(LANE.into())]);
    assert_eq!(summary(&outputs), ["publish w-3"]);
    assert_eq!(lanes(&harness), []);
}

#[test]
fn an_old_entry_is_tried_after_a_long_downtime() {
    let mut harness = harness();
    harness.turn([enqueued(message("o-1", "w-1"))]);
    harness.advance_without_waking(LIMITS.retry_ms_max * 2);
    harness.crash();
    let outputs = harness.run_due_timers();
    assert_eq!(summary(&outputs), ["publish w-1"]);
    let outputs = harness.turn(outputs.iter().map(unknown));
    assert_eq!((outputs, lanes(&harness)), (vec![], lane_positions(&[])));
}

#[test]
fn after_a_long_downtime_a_few_quick_failures_give_nothing_up() {
    let limits = Limits { retry_ms_max: 86_400_000, ..LIMITS };
    let mut harness = Harness::<Relay>::new(Config { limits, ..config() });
    harness.turn([enqueued(message("o-1", "w-1"))]);
    harness.advance_without_waking(limits.retry_ms_max * 2);
    harness.crash();

    let mut outputs = harness.run_due_timers();
    for _ in 0..10 {
        outputs = harness.turn(outputs.iter().map(unknown));
        outputs.extend(harness.advance(LIMITS.backoff_ms_max));
    }
    assert_eq!(summary(&outputs), ["publish w-1"]);
}

#[test]
fn nothing_is_given_up_while_the_relay_is_suspended() {
    let mut harness = harness();
    let mut outputs = harness.turn([enqueued(message("o-1", "w-1"))]);
    for _ in 0..4 {
        outputs = harness.turn(outputs.iter().map(unknown));
        outputs.extend(harness.advance(LIMITS.backoff_ms_max));
    }
    harness.turn([Input::Hold(true)]);
    harness.advance_without_waking(LIMITS.retry_ms_max);
    harness.turn(outputs.iter().map(unknown));
    harness.run_due_timers();
    assert_eq!(lanes(&harness), lane_positions(&[]));
}

#[test]
fn an_entry_is_removed_and_becomes_a_dead_letter_in_one_commit() {
    for (landed, dead_letters) in [(Committed::Yes, 1), (Committed::No, 0)] {
        let mut harness = harness();
        let outputs = harness.turn([enqueued(message("o-1", "w-1"))]);
        harness.advance_without_waking(LIMITS.retry_ms_max);
        let mut outputs = outputs;
        for _ in 0..2 {
            outputs = harness.turn(outputs.iter().map(unknown));
            outputs.extend(harness.advance(LIMITS.backoff_ms_max));
        }
        let responses: Vec<Input> = outputs.iter().map(unknown).collect();
        harness.turn_without_response(landed, responses.into_iter().chain([cloudlysis_machine::Tick.into()]));
        assert_eq!(
            (lanes(&harness).len(), waiting(&harness).len()),
            (dead_letters, 1 - dead_letters),
            "{landed:?}"
        );
    }
}

#[test]
pub(super) fn a_failing_entry_is_retried_for_the_configured_time() {
    let mut harness = harness();
    let mut outputs = harness.turn([enqueued(message("o-1", "w-1"))]);
    let until = harness.now.mono.plus_ms(LIMITS.retry_ms_max - 1);
    while harness.now.mono < until {
        outputs = harness.turn(outputs.iter().map(unknown));
        let ms = until.ms_since(harness.now.mono).min(LIMITS.backoff_ms_max);
        outputs.extend(harness.advance(ms));
        assert_eq!(lanes(&harness), lane_positions(&[]), "INV-OUT-9");
    }
}

fn is_last(output: &Output) -> bool {
    summary(std::slice::from_ref(output))[0].ends_with("w-5")
}

/// Six entries on disk: five of one lane, and among them one of a lane that has dead letters.
fn with_given_up_lane_behind_a_long_one(tracked_max: usize) -> Harness<Relay> {
    let all = Limits { tracked_max: 8, tracked_tenant_max: 8, ..LIMITS };
    let mut harness = Harness::<Relay>::new(Config { limits: all, ..config() });
    let long = ["w-1", "w-2", "w-3", "w-4"].map(|id| enqueued(message("o-2", id)));
    let later = [message("o-1", "w-5"), message("o-2", "w-6")].map(enqueued);
    harness.turn(long.into_iter().chain(later));
    harness.advance_without_waking(LIMITS.retry_ms_max);
    harness.crash();
    let mut outputs = harness.run_due_timers();
    for _ in 0..3 {
        // The entry of the long lane has no response at all; for the other one, the result is unknown.
        let last: Vec<Output> = outputs.into_iter().filter(is_last).collect();
        outputs = harness.turn(last.iter().map(unknown));
        outputs.extend(harness.advance(LIMITS.backoff_ms_max));
    }
    assert_eq!(lanes(&harness), lane_positions(&[4]));
    Harness::with(harness.store.clone(), Config { limits: Limits { tracked_max, ..LIMITS }, ..config() })
}

/// Releases the dead letter. All other requests are answered before it.
fn release_and_settle(mut harness: Harness<Relay>) {
    let mut outputs = harness.run_due_timers();
    outputs.extend(harness.turn([Input::Release(LANE.into())]));
    let mut last = Vec::new();
    for _ in 0..10 {
        outputs.extend(harness.run_due_timers());
        let (of_last, others): (Vec<Output>, Vec<Output>) = outputs.into_iter().partition(is_last);
        last.extend(of_last);
        outputs = harness.turn(others.iter().map(|other| done(other, 9)));
    }
    for _ in 0..10 {
        outputs.extend(harness.turn(last.drain(..).map(|output| done(&output, 9))));
        outputs.extend(harness.run_due_timers());
        outputs = harness.turn(outputs.iter().map(|output| done(output, 9)));
    }
    let mut all = settled(&harness);
    all.sort();
    assert_eq!(all, ["w-1", "w-2", "w-3", "w-4", "w-5", "w-6"].map(|id| format!("{id} published 9")));
    assert!(waiting(&harness).is_empty());
}

#[test]
pub(super) fn entries_on_disk_before_a_released_one_are_not_skipped() {
    release_and_settle(with_given_up_lane_behind_a_long_one(1));
}

#[test]
fn released_entries_are_not_read_from_disk_again() {
    release_and_settle(with_given_up_lane_behind_a_long_one(2));
}

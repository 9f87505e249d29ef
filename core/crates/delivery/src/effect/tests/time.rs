//! The time limit of an effect: it holds over restarts and over changes of the wall clock.

use super::{
    Harness, LIMITS, Output, Phase, TestRunner, assert_nothing_open, command, harness, ledger_row,
    no_response, not_sent, only, outcomes, phase, received,
};
use crate::effect::registry::marks;
use cloudlysis_machine::time::Wall;

pub(super) const TOTAL_MS: u64 = 3_000;

fn ping(harness: &mut Harness<TestRunner>) -> Output {
    only(harness.turn([received(command("ping", "w-1"))]))
}

/// No call gets a response. Returns when the last attempt started, relative to the start of this function.
fn last_attempt_ms(harness: &mut Harness<TestRunner>, mut call: Output) -> u64 {
    let begin = harness.now.mono;
    loop {
        let started = harness.now.mono;
        assert!(started.ms_since(begin) <= TOTAL_MS, "INV-EFF-6: it goes on");
        assert_eq!(harness.turn([no_response(&call)]), []);
        let Some((at, _)) = harness.deadline() else { return started.ms_since(begin) };
        call = only(harness.advance(at.ms_since(harness.now.mono)));
    }
}

fn assert_out_of_time(harness: &Harness<TestRunner>) {
    let Phase::NeedsAttention { reason } = phase(harness, "w-1") else {
        panic!("it does not need attention")
    };
    assert!(reason.contains("its time limit"), "{reason}");
    assert_eq!((outcomes(harness), harness.mark_count(marks::EFFECT_OUT_OF_TIME)), (vec![], 1));
    assert_nothing_open(harness);
}

fn set_wall(harness: &mut Harness<TestRunner>, by_ms: i64) {
    harness.now.wall = Wall::from_ms(harness.now.wall.as_ms().saturating_add_signed(by_ms));
}

#[test]
pub(super) fn an_effect_needs_attention_after_its_time_limit() {
    let mut harness = harness();
    let call = ping(&mut harness);
    let last_ms = last_attempt_ms(&mut harness, call);
    assert!((TOTAL_MS - 200..TOTAL_MS).contains(&last_ms), "INV-EFF-6: {last_ms}");
    assert!(
        ledger_row(&harness, "w-1").is_some_and(|row| row.attempts > 10 && row.ambiguous == row.attempts)
    );
    assert_out_of_time(&harness);
}

#[test]
fn a_call_in_flight_at_the_time_limit_may_still_get_a_response() {
    let mut harness = harness();
    let call = ping(&mut harness);
    harness.advance_without_waking(TOTAL_MS);
    harness.turn([super::respond(&call, 200)]);
    assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
}

#[test]
fn an_effect_that_waited_beyond_its_time_limit_is_not_called() {
    let mut harness = harness();
    let busy = harness.turn(["c-1", "c-2"].map(|id| received(super::charge(id))));
    assert_eq!((busy.len(), LIMITS.in_flight_max), (2, 2));
    assert_eq!(harness.turn([received(command("ping", "w-1"))]), []);
    harness.advance_without_waking(TOTAL_MS);
    assert_eq!(harness.turn(busy.iter().map(|call| super::respond(call, 200))), []);
    assert_eq!(ledger_row(&harness, "w-1").map(|row| row.attempts), Some(0));
    let Phase::NeedsAttention { .. } = phase(&harness, "w-1") else { panic!("it does not need attention") };
}

#[test]
fn a_restart_does_not_extend_the_time_limit() {
    for (away_ms, calls_expected) in [(TOTAL_MS - 100, 1), (TOTAL_MS, 0)] {
        let mut harness = harness();
        let call = ping(&mut harness);
        harness.turn([not_sent(&call, false)]);
        harness.advance_without_waking(away_ms - 1);
        harness.crash();
        let calls = harness.run_due_timers();
        assert_eq!(calls.len(), calls_expected, "{away_ms}");
        if let [call] = &calls[..] {
            assert!(last_attempt_ms(&mut harness, call.clone()) < 100, "INV-EFF-6");
        }
        assert_out_of_time(&harness);
    }
}

#[test]
fn the_wall_clock_does_not_change_the_time_limit_of_a_running_process() {
    const HOUR_MS: i64 = 3_600_000;
    for by_ms in [HOUR_MS, -HOUR_MS] {
        let mut harness = harness();
        let call = ping(&mut harness);
        set_wall(&mut harness, by_ms);
        let last_ms = last_attempt_ms(&mut harness, call);
        assert!((TOTAL_MS - 200..TOTAL_MS).contains(&last_ms), "{by_ms}: {last_ms}");
        assert_out_of_time(&harness);
    }
}

#[test]
fn a_wall_clock_set_back_before_a_restart_restarts_the_time_limit_once() {
    let mut harness = harness();
    let call = ping(&mut harness);
    harness.turn([not_sent(&call, false)]);
    set_wall(&mut harness, -3_600_000);
    harness.crash();
    let call = only(harness.run_due_timers());
    let last_ms = last_attempt_ms(&mut harness, call);
    assert!((TOTAL_MS - 200..TOTAL_MS).contains(&last_ms), "{last_ms}");
    assert_out_of_time(&harness);
}

#[test]
pub(super) fn a_slow_commit_does_not_use_up_the_time_of_an_attempt() {
    for blocked_ms in [LIMITS.response_slack_ms, 60_000] {
        let mut harness = harness();
        let calls = harness.turn(["w-1", "w-2"].map(|id| received(super::receipt(id))));
        harness.block_for(blocked_ms);

        harness.advance(2_000 + LIMITS.response_slack_ms - 1);
        harness.turn([super::respond(&calls[0], 200)]);
        assert_eq!(outcomes(&harness), ["w-1 succeeded"], "INV-EFF-12");

        harness.advance(1);
        assert!(matches!(phase(&harness, "w-2"), Phase::NeedsAttention { .. }), "its time still ends");
        assert_nothing_open(&harness);
    }
}

//! Limits by key: which effects wait, in which order, and which are not affected.

use super::{
    CircuitLimits, Config, EffectCommand, Harness, LIMITS, LONG_MS, Output, Phase, TestRunner,
    assert_nothing_open, charge, command, config, key, ledger_row, no_response, only, outcomes, phase,
    received, respond, with_line,
};
use crate::effect::Limits;
use crate::effect::registry::marks;
use crate::effect::throttles::Throttles;
use serde_json::json;

const LARGE_LIMITS: Limits = Limits { in_flight_max: 64, tracked_max: 64, throttles_max: 16, ..LIMITS };

fn harness_of(limits: Limits) -> Harness<TestRunner> {
    Harness::new(Config { limits, ..config() })
}

/// At most two calls in flight for each line.
fn ring(line: &str, nth: usize) -> EffectCommand {
    with_line("ring", line, &format!("{line}-{nth}"))
}

/// At most four calls per second for each line, with a burst of two.
fn beat(line: &str, nth: usize) -> EffectCommand {
    with_line("beat", line, &format!("{line}-{nth}"))
}

fn ids(calls: &[Output]) -> Vec<&str> {
    calls.iter().map(|call| key(call).trim_start_matches("acme:")).collect()
}

/// Answers every call at once for some time. Returns the start time and id of each call.
fn respond_to_all(
    harness: &mut Harness<TestRunner>,
    mut calls: Vec<Output>,
    for_ms: u64,
) -> Vec<(u64, String)> {
    let end = harness.now.mono.plus_ms(for_ms);
    let mut started = Vec::new();
    loop {
        let at_ms = harness.now.mono.as_ns() / 1_000_000;
        started.extend(ids(&calls).into_iter().map(|id| (at_ms, id.to_owned())));
        let responses: Vec<_> = calls.iter().map(|call| respond(call, 200)).collect();
        if !responses.is_empty() {
            calls = harness.turn(responses);
            continue;
        }
        match harness.deadline().filter(|(at, _)| *at <= end) {
            Some((at, _)) => calls = harness.advance(at.ms_since(harness.now.mono)),
            None => return started,
        }
    }
}

#[test]
pub(super) fn calls_in_flight_do_not_exceed_the_limit_of_their_key() {
    let mut harness = harness_of(LARGE_LIMITS);
    let calls = harness.turn((1..=5).map(|nth| received(ring("a", nth))));
    assert_eq!(ids(&calls), ["a-1", "a-2"], "INV-EFF-8");
    assert_eq!((harness.machine().0.queued(), harness.mark_count(marks::EFFECT_THROTTLE_FULL)), (3, 3));
    assert_eq!(ids(&harness.turn([respond(&calls[1], 200)])), ["a-3"], "INV-EFF-8");
    assert_eq!(ids(&harness.turn([respond(&calls[0], 422)])), ["a-4"], "INV-EFF-8");
    assert_eq!(harness.turn([received(ring("a", 6))]), [], "it does not overtake a-5");
    assert_eq!(
        ids(&harness.advance(500 + LIMITS.response_slack_ms)),
        ["a-5", "a-6"],
        "given up is not under way"
    );
}

#[test]
pub(super) fn calls_per_second_do_not_exceed_the_limit_of_their_key() {
    let mut harness = harness_of(LARGE_LIMITS);
    let calls = harness.turn((1..=8).map(|nth| received(beat("a", nth))));
    let started = respond_to_all(&mut harness, calls, LONG_MS);
    let times: Vec<u64> = started.iter().map(|(at_ms, _)| *at_ms).collect();
    assert_eq!(
        times,
        [250, 500, 750, 1_000, 1_250, 1_500, 1_750, 2_000],
        "INV-EFF-8: a life begins without a burst"
    );
    assert!(harness.mark_count(marks::EFFECT_THROTTLE_PACED) >= 8);
    harness.advance_without_waking(LONG_MS);
    let start_ms = harness.now.mono.as_ns() / 1_000_000;
    let calls = harness.turn((11..=15).map(|nth| received(beat("a", nth))));
    let started = respond_to_all(&mut harness, calls, LONG_MS);
    let times: Vec<u64> = started.iter().map(|(at_ms, _)| at_ms - start_ms).collect();
    assert_eq!(times, [0, 0, 250, 500, 750], "INV-EFF-8");
    assert_nothing_open(&harness);
}

#[test]
fn a_retry_waits_behind_earlier_effects() {
    let mut harness = harness_of(LARGE_LIMITS);
    let calls = harness.turn((1..=2).map(|nth| received(ring("a", nth))));
    harness.turn([no_response(&calls[0]), received(ring("a", 3)), received(ring("a", 4))]);
    assert_eq!(harness.advance(LONG_MS / 100), [], "INV-EFF-8: a-2 and a-3 are under way");
    assert_eq!(ids(&harness.turn([respond(&calls[1], 200)])), ["a-4"]);
}

#[test]
fn a_long_queue_does_not_block_other_keys_or_effects() {
    let mut harness = harness_of(Limits { in_flight_max: 8, tracked_max: 8, ..LARGE_LIMITS });
    let busy = harness.turn((1..=40).map(|nth| received(ring("a", nth))));
    assert_eq!(ids(&busy), ["a-1", "a-2"]);
    assert!(harness.run_due_timers().is_empty() && harness.machine().0.queued() <= 4);
    assert!(harness.mark_count(marks::EFFECT_THROTTLE_FORGOTTEN) > 0, "memory has a place for some");
    let calls = harness.turn([received(ring("b", 1)), received(charge("c-1")), received(ring("b", 2))]);
    assert_eq!(ids(&calls), ["b-1", "c-1", "b-2"]);
    assert_eq!(harness.turn(calls.iter().map(|call| respond(call, 200))), []);
    // Evicted effects start too, in order of arrival.
    let started = respond_to_all(&mut harness, busy, LONG_MS);
    let ids: Vec<&str> = started.iter().map(|(_, id)| id.as_str()).collect();
    assert_eq!(ids, (1..=40).map(|nth| format!("a-{nth}")).collect::<Vec<_>>());
    assert_nothing_open(&harness);
}

#[test]
fn more_keys_than_throttles_are_served_in_round_robin() {
    let mut harness = harness_of(Limits { throttles_max: 1, ..LARGE_LIMITS });
    let calls = harness.turn((1..=6).flat_map(|nth| ["a", "b", "c"].map(|line| received(ring(line, nth)))));
    assert_eq!(ids(&calls), ["a-1"], "b waits for the lane, so nobody else comes to it");
    assert!(harness.mark_count(marks::EFFECT_THROTTLES_CROWDED) > 0);
    let first =
        |started: &[(u64, String)], line: &str| started.iter().position(|(_, id)| id.starts_with(line));
    let started = respond_to_all(&mut harness, calls, LONG_MS);
    assert!(first(&started, "b") < Some(6) && first(&started, "c") < Some(12), "{started:?}");
    assert_eq!(started.len(), 18);
    assert_nothing_open(&harness);
    // A throttle is not removed before its bucket is full.
    let calls = harness.turn([received(beat("a", 11)), received(beat("b", 11))]);
    let started = respond_to_all(&mut harness, calls, LONG_MS);
    assert_eq!(started.len(), 2);
    assert!(started[1].0 - started[0].0 >= 250, "{started:?}");
    assert_nothing_open(&harness);
}

#[test]
fn effects_that_always_fail_do_not_block_others() {
    for tracked_max in [4, 6, 64] {
        let mut harness = harness_of(Limits { tracked_max, ..LARGE_LIMITS });
        let mut calls = harness.turn((1..=12).map(|nth| received(ring("a", nth))));
        let mut started = std::collections::BTreeSet::new();
        for _ in 0..200 {
            started.extend(ids(&calls).into_iter().map(str::to_owned));
            let failed: Vec<_> = calls.iter().map(no_response).collect();
            calls = harness.turn(failed);
            if calls.is_empty() {
                let (at, _) = harness.deadline().expect("tries again");
                calls = harness.advance(at.ms_since(harness.now.mono));
            }
        }
        assert_eq!(started.len(), 12, "of {tracked_max} in memory: {started:?}");
    }
}

#[test]
fn an_effect_needs_attention_if_its_key_cannot_be_evaluated() {
    let mut harness = harness_of(LARGE_LIMITS);
    let mut invalid = ring("a", 2);
    invalid.payload["line"] = json!(["a"]);
    let calls = harness.turn([received(command("ring", "w-1")), received(invalid), received(ring("a", 3))]);
    assert_eq!(ids(&calls), ["a-3"]);
    for (id, why) in [("w-1", "line"), ("a-2", "must be a string or a number")] {
        let Phase::NeedsAttention { reason } = phase(&harness, id) else {
            panic!("{id} does not need attention")
        };
        assert!(
            reason.contains("the key of its limits cannot be computed") && reason.contains(why),
            "{reason}"
        );
    }
}

#[test]
fn the_time_limit_can_end_in_the_queue_of_a_throttle() {
    let mut harness = harness_of(LARGE_LIMITS);
    let calls = harness.turn((1..=3).map(|nth| received(with_line("knock", "a", &format!("w-{nth}")))));
    assert_eq!(ids(&calls), ["w-1"]);
    harness.advance(999);
    assert_eq!(ledger_row(&harness, "w-3").map(|row| row.attempts), Some(0), "waiting costs no attempt");
    let calls = harness.advance(1);
    for id in ["w-2", "w-3"] {
        let Phase::NeedsAttention { reason } = phase(&harness, id) else {
            panic!("{id} is {:?}", phase(&harness, id))
        };
        assert!(reason.contains("because of the limits of its key"), "{reason}");
    }
    assert_eq!((calls.len(), harness.machine().0.queued()), (0, 0));
}

#[test]
fn after_a_restart_earlier_calls_are_not_counted_and_buckets_are_empty() {
    let mut harness = harness_of(LARGE_LIMITS);
    harness.turn((1..=4).map(|nth| received(ring("a", nth))));
    harness.advance(100);
    assert_eq!(harness.turn([received(beat("b", 1))]), [], "INV-EFF-8: the first of a life");
    harness.crash();
    assert_eq!(ids(&harness.run_due_timers()), ["a-1", "a-2"], "INV-EFF-8");
    assert_eq!(harness.advance(249), [], "INV-EFF-8");
    assert_eq!(ids(&harness.advance(1)), ["b-1"]);
}

#[test]
fn queued_effects_wait_for_their_upstream_and_start_after_it_answers() {
    let circuit = CircuitLimits { failures_max: 2, pause_ms: 1_000, pause_ms_max: 1_000 };
    let mut harness = harness_of(Limits { circuit, ..LARGE_LIMITS });
    let calls = harness.turn((1..=6).map(|nth| received(ring("a", nth))));
    assert_eq!(harness.turn(calls.iter().map(no_response)), []);
    assert_eq!(
        (harness.machine().0.waiting_for_upstream(), harness.machine().0.queued()),
        (4, 0),
        "they wait for their upstream"
    );
    let probe = only(harness.advance(1_000));
    let calls = harness.turn([respond(&probe, 200)]);
    assert_eq!(calls.len(), 2, "INV-EFF-8");
    assert_eq!(respond_to_all(&mut harness, calls, LONG_MS).len(), 5);
    assert_nothing_open(&harness);
}

#[test]
fn effects_without_limits_use_no_throttle() {
    let mut harness = harness_of(LARGE_LIMITS);
    let calls = harness.turn((1..=5).map(|nth| received(charge(&format!("w-{nth}")))));
    harness.turn([no_response(&calls[0]), respond(&calls[1], 200)]);
    assert_eq!(harness.machine().0.throttles, Throttles::default());
    assert_eq!(outcomes(&harness), ["w-2 succeeded"]);
}

//! Services that ask to wait before the next call (`Retry-After`).

use super::{
    CircuitLimits, Config, Harness, Input, LIMITS, Output, Phase, Responded, TestRunner, assert_nothing_open,
    charge, command, config, key, ledger_row, only, outcomes, phase, receipt, received, respond, returned,
};
use crate::effect::Limits;
use cloudlysis_machine::outcome::Outcome;
use serde_json::Value;

const WAIT_MS: u64 = 3_000;

/// Failures never open the circuit breaker, and there is space for all effects.
fn harness_without_failures() -> Harness<TestRunner> {
    let limits = Limits { in_flight_max: 8, tracked_max: 32, ..LIMITS };
    Harness::new(Config { limits, ..config() })
}

fn asks_to_wait(call: &Output, status: u16, ms: u64) -> Input {
    returned(
        call,
        Outcome::Done(Responded { retry_after_ms: Some(ms), ..Responded::new(status, Value::Null) }),
    )
}

#[test]
pub(super) fn a_service_that_asks_to_wait_gets_no_calls() {
    for status in [429, 503] {
        let mut harness = harness_without_failures();
        let calls = harness.turn(["w-1", "w-2", "slow"].map(|id| received(charge(id))));
        assert_eq!(harness.turn([asks_to_wait(&calls[0], status, WAIT_MS)]), []);
        // Other effects wait too, even if the service answers an earlier call.
        assert_eq!(harness.turn([received(charge("w-3")), respond(&calls[2], 200)]), [], "INV-EFF-10");
        harness.turn([asks_to_wait(&calls[1], status, WAIT_MS / 2)]);
        assert_eq!(harness.advance(WAIT_MS - 1), [], "INV-EFF-10");
        let probe = only(harness.advance(1));
        let mut calls = harness.turn([respond(&probe, 200)]);
        while let Some(call) = calls.pop() {
            calls.extend(harness.turn([respond(&call, 200)]));
        }
        for call in harness.advance(200) {
            harness.turn([respond(&call, 200)]);
        }
        assert_eq!(outcomes(&harness).len(), 4, "{:?}", outcomes(&harness));
        let attempts = ["w-1", "w-2", "w-3"].map(|id| ledger_row(&harness, id).map_or(0, |row| row.attempts));
        assert_eq!(attempts, [2, 2, 1], "waiting costs no attempt");
        assert_nothing_open(&harness);
    }
}

#[test]
fn a_service_that_is_busy_with_one_request_gets_other_calls() {
    let mut harness = harness_without_failures();
    let call = only(harness.turn([received(charge("w-1"))]));
    harness.turn([asks_to_wait(&call, 409, WAIT_MS)]);
    let other = only(harness.turn([received(charge("w-2"))]));
    harness.turn([respond(&other, 200)]);
    assert_eq!(harness.advance(WAIT_MS - 1), [], "INV-EFF-10");
    assert_eq!(key(&only(harness.advance(1))), "acme:w-1");
}

#[test]
fn a_service_may_ask_to_wait_several_times() {
    let circuit = CircuitLimits { failures_max: 1, pause_ms: 100, pause_ms_max: 100 };
    let mut harness = Harness::<TestRunner>::new(Config { limits: Limits { circuit, ..LIMITS }, ..config() });
    let mut call = only(harness.turn([received(charge("w-1"))]));
    for _ in 0..3 {
        harness.turn([asks_to_wait(&call, 503, WAIT_MS)]);
        assert_eq!(harness.advance(WAIT_MS - 1), [], "INV-EFF-10");
        call = only(harness.advance(1_000));
    }
}

#[test]
pub(super) fn a_wait_survives_a_restart() {
    // With 409 only this effect waits. With 503 the circuit breaker holds the other one too.
    for (status, others) in [(409, 1), (503, 0)] {
        let mut harness = harness_without_failures();
        let call = only(harness.turn([received(charge("w-1"))]));
        harness.turn([asks_to_wait(&call, status, WAIT_MS)]);
        harness.crash();

        let calls = harness.turn([received(charge("w-2"))]);
        assert_eq!(calls.len(), others, "INV-EFF-10");
        harness.turn(calls.iter().map(|call| respond(call, 200)));

        // The restart has taken a millisecond.
        assert_eq!(harness.advance(WAIT_MS - 2), [], "INV-EFF-10");
        assert!(!harness.advance(1_000).is_empty());
    }
}

#[test]
fn the_longest_wait_is_an_hour_or_the_time_limit_of_the_effect() {
    let mut harness = harness_without_failures();
    let call = only(harness.turn([received(charge("w-1"))]));
    harness.turn([asks_to_wait(&call, 503, u64::MAX)]);
    assert_eq!(harness.advance(3_600_000 - 1), []);
    let call = only(harness.advance(1));
    harness.turn([asks_to_wait(&call, 429, 0)]);
    assert!(
        harness.deadline().is_some_and(|(at, _)| at.ms_since(harness.now.mono) <= 5_000),
        "no time at all"
    );

    let call = only(harness.turn([received(command("ping", "w-2"))]));
    harness.turn([asks_to_wait(&call, 429, 2 * WAIT_MS)]);
    let Phase::NeedsAttention { reason } = phase(&harness, "w-2") else {
        panic!("it does not need attention")
    };
    assert!(reason.contains("asked to wait"), "{reason}");
}

#[test]
fn an_at_most_once_effect_is_retried_after_status_429_but_not_after_503() {
    for (status, repeated) in [(429, true), (503, false)] {
        let mut harness = harness_without_failures();
        let call = only(harness.turn([received(receipt("w-1"))]));
        harness.turn([asks_to_wait(&call, status, WAIT_MS)]);
        assert_eq!(harness.advance(WAIT_MS).len(), usize::from(repeated), "{status}");
    }
}

//! The circuit breaker of an upstream: which effects wait for it, and which are not affected.

use super::{
    CircuitLimits, Config, Harness, Input, LIMITS, Output, Phase, TestRunner, assert_nothing_open, charge,
    command, config, describe, harness, key, ledger_row, no_response, not_sent, only, operate, outcomes,
    phase, received, respond, with_line,
};
use crate::effect::registry::marks;
use crate::effect::{CircuitState, Limits};
use cloudlysis_machine::wire::envelope::EffectOutcome;

const CIRCUIT: CircuitLimits = CircuitLimits { failures_max: 3, pause_ms: 1_000, pause_ms_max: 4_000 };

fn harness_with(limits: Limits) -> Harness<TestRunner> {
    Harness::new(Config { limits: Limits { circuit: CIRCUIT, ..limits }, ..config() })
}

fn circuit_state(harness: &Harness<TestRunner>, upstream: &str) -> CircuitState {
    harness.machine().0.circuits().find(|(name, _)| *name == upstream).expect("an upstream").1
}

const SHOP: &str = "127.0.0.1:7070";

/// One effect fails until the circuit breaker of the shop's services opens.
fn open_circuit(harness: &mut Harness<TestRunner>) {
    let mut call = only(harness.turn([received(charge("first"))]));
    for _ in 1..CIRCUIT.failures_max {
        assert_eq!(harness.turn([no_response(&call)]), []);
        let (at, _) = harness.deadline().expect("a pause");
        call = only(harness.advance(at.ms_since(harness.now.mono)));
    }
    assert_eq!(circuit_state(harness, SHOP), CircuitState::Closed);
    assert_eq!(harness.turn([no_response(&call)]), []);
    assert_eq!(circuit_state(harness, SHOP), CircuitState::Open);
}

#[test]
pub(super) fn an_upstream_that_fails_repeatedly_gets_no_calls() {
    type Failure<'a> = &'a dyn Fn(&Output) -> Input;
    let failures: [Failure<'_>; 3] =
        [&no_response, &|call| respond(call, 429), &|call| not_sent(call, false)];
    for failure in failures {
        let mut harness = harness_with(LIMITS);
        open_circuit(&mut harness);
        assert_eq!(harness.turn([received(charge("w-1")), received(charge("w-2"))]), [], "INV-EFF-7");
        let probe = only(harness.advance(CIRCUIT.pause_ms));
        assert_eq!(circuit_state(&harness, SHOP), CircuitState::HalfOpen);
        assert_eq!(harness.turn([received(charge("w-3"))]), [], "INV-EFF-7");
        assert_eq!(harness.turn([failure(&probe)]), []);
        assert_eq!(harness.advance(2 * CIRCUIT.pause_ms - 1), [], "a longer pause");
        let probe = only(harness.advance(1));
        let attempts = |id: &&str| ledger_row(&harness, id).map_or(0, |row| row.attempts);
        let attempts_made: u32 = ["first", "w-1", "w-2", "w-3"].iter().map(attempts).sum();
        assert_eq!(attempts_made, CIRCUIT.failures_max + 2, "waiting costs no attempt");
        let mut calls = harness.turn([respond(&probe, 402)]);
        assert_eq!(
            (circuit_state(&harness, SHOP), calls.len()),
            (CircuitState::Closed, LIMITS.in_flight_max)
        );
        while let Some(call) = calls.pop() {
            calls.extend(harness.turn([respond(&call, 200)]));
        }
        harness.advance(super::LONG_MS).iter().for_each(|call| drop(harness.turn([respond(call, 200)])));
        assert_eq!(outcomes(&harness).len(), 4);
        assert_nothing_open(&harness);
        assert!(
            harness.mark_count(marks::EFFECT_CIRCUIT_OPENED) >= 2
                && harness.mark_count(marks::EFFECT_PROBED) == 2
        );
    }
}

/// The call fails, not the upstream. The next probe is another effect and shows this.
#[test]
fn an_effect_that_never_gets_a_response_does_not_block_others() {
    // The pause is longer than the backoff of the failing effect, so this effect always waits too.
    let circuit = CircuitLimits { pause_ms: 60_000, pause_ms_max: 60_000, ..CIRCUIT };
    let limits = Limits { tracked_max: 64, circuit, ..LIMITS };
    let mut harness = Harness::new(Config { limits, ..config() });
    open_circuit(&mut harness);
    harness.turn((1..=3).map(|n| received(charge(&format!("w-{n}")))));
    let mut steps_left = 200;
    while outcomes(&harness).len() < 3 {
        steps_left -= 1;
        assert!(steps_left > 0, "only {:?} have ended", outcomes(&harness));
        let Some((at, _)) = harness.deadline() else { panic!("nothing is due") };
        let mut calls = harness.advance(at.ms_since(harness.now.mono));
        while let Some(call) = calls.pop() {
            let status = if key(&call) == "acme:first" { 503 } else { 200 };
            calls.extend(harness.turn([respond(&call, status)]));
        }
    }
    assert_eq!(ledger_row(&harness, "first").map(|row| row.phase), Some(Phase::Open));
}

#[test]
fn pauses_double_up_to_a_maximum() {
    let mut harness = harness_with(LIMITS);
    open_circuit(&mut harness);
    harness.turn([received(charge("w-1"))]);
    for pause_ms in [1_000, 2_000, 4_000, 4_000, 4_000] {
        assert_eq!(harness.advance(pause_ms - 1), []);
        let probe = only(harness.advance(1));
        harness.turn([no_response(&probe)]);
    }
}

#[test]
fn any_response_resets_the_number_of_failures() {
    let mut harness = harness_with(LIMITS);
    for nth in 0..3 {
        let [one, two] = ["a", "b"].map(|name| charge(&format!("{name}-{nth}")));
        let calls = harness.turn([received(one), received(two)]);
        harness.turn([not_sent(&calls[0], false), respond(&calls[1], 422)]);
        let retried = only(harness.advance(100));
        harness.turn([respond(&retried, 200)]);
    }
    assert_eq!((circuit_state(&harness, SHOP), outcomes(&harness).len()), (CircuitState::Closed, 6));
}

#[test]
fn a_long_queue_does_not_block_other_upstreams() {
    let mut harness = harness_with(LIMITS);
    open_circuit(&mut harness);
    assert_eq!(harness.turn((1..=20).map(|n| received(charge(&format!("w-{n}"))))), []);
    assert_eq!(harness.run_due_timers(), []);
    let mut calls = harness.turn((1..=4).map(|n| received(command("poke", &format!("p-{n}")))));
    while let Some(call) = calls.pop() {
        assert!(key(&call).starts_with("acme:p-"), "INV-EFF-7: {}", key(&call));
        calls.extend(harness.turn([respond(&call, 200)]));
        calls.extend(harness.run_due_timers());
    }
    assert_eq!(outcomes(&harness).len(), 4);
    assert!(
        harness.machine().0.waiting_for_upstream() <= LIMITS.tracked_max / 2
            && harness.mark_count(marks::EFFECT_FORGOTTEN) > 0
    );
    // Evicted effects are called when the upstream answers again.
    let mut calls = harness.advance(CIRCUIT.pause_ms);
    assert_eq!(calls.len(), 1);
    while let Some(call) = calls.pop() {
        calls.extend(harness.turn([respond(&call, 200)]));
        calls.extend(harness.advance(200));
    }
    assert_eq!(outcomes(&harness).len(), 4 + 21);
    assert_nothing_open(&harness);
}

#[test]
fn space_for_one_effect_is_enough() {
    let mut harness = harness_with(Limits { in_flight_max: 1, tracked_max: 1, ..LIMITS });
    open_circuit(&mut harness);
    harness.turn([received(charge("w-1")), received(command("poke", "p-1"))]);
    // The first effect leaves its space when its own backoff is over.
    let poke = only(harness.advance(CIRCUIT.pause_ms - 1));
    assert_eq!(describe(std::slice::from_ref(&poke)), ["poke acme:p-1 #1"]);
    harness.turn([respond(&poke, 200)]);
    let mut calls = harness.advance(CIRCUIT.pause_ms);
    while let Some(call) = calls.pop() {
        calls.extend(harness.turn([respond(&call, 200)]));
        calls.extend(harness.run_due_timers());
    }
    assert_eq!(outcomes(&harness).len(), 3);
}

#[test]
fn if_a_probe_is_not_sent_the_next_effect_is_the_probe() {
    let mut harness = harness_with(LIMITS);
    open_circuit(&mut harness);
    let mut invalid = charge("w-1");
    invalid.payload = serde_json::json!({});
    harness.turn([received(invalid), received(charge("w-2"))]);
    let probe = only(harness.advance(CIRCUIT.pause_ms));
    let next = only(harness.turn([not_sent(&probe, true)]));
    assert_ne!(key(&probe), key(&next));
    harness.turn([respond(&next, 200)]);
    assert_eq!(circuit_state(&harness, SHOP), CircuitState::Closed);
}

#[test]
fn if_an_operator_settles_a_probe_the_next_effect_is_the_probe() {
    let mut harness = harness_with(Limits { tracked_max: 9, ..LIMITS });
    open_circuit(&mut harness);
    assert_eq!(harness.turn([received(charge("w-1"))]), []);
    harness.advance(CIRCUIT.pause_ms - 100);
    let busy = harness.turn(["r-1", "r-2"].map(|id| received(with_line("ring", "a", id))));
    assert_eq!(busy.len(), LIMITS.in_flight_max);
    assert_eq!(harness.advance(100), [], "the probe waits for a place");
    assert_eq!(circuit_state(&harness, SHOP), CircuitState::HalfOpen);
    let verb = operate::settle(EffectOutcome::Failed, serde_json::json!({}));
    assert_eq!(harness.turn([operate::operator_input("w-1", verb)]), []);
    let next = only(harness.turn([respond(&busy[0], 200)]));
    assert_eq!(key(&next), "acme:first");
}

#[test]
fn the_time_limit_can_end_while_an_effect_waits_for_its_upstream() {
    let mut harness = harness_with(LIMITS);
    let calls = harness.turn([received(command("ping", "w-1")), received(command("ping", "w-2"))]);
    harness.turn(calls.iter().map(no_response));
    let call = harness.advance(200).remove(0);
    harness.turn([no_response(&call)]);
    assert_eq!(circuit_state(&harness, "outside:80"), CircuitState::Open);
    assert_eq!(harness.turn([received(command("ping", "w-3"))]), []);
    while let Some(probe) = harness.advance(100).pop() {
        harness.turn([no_response(&probe)]);
    }
    for _ in 0..5 {
        for probe in harness.advance(1_000) {
            harness.turn([no_response(&probe)]);
        }
    }
    for id in ["w-1", "w-2", "w-3"] {
        assert!(
            matches!(phase(&harness, id), Phase::NeedsAttention { .. }),
            "{id} is {:?}",
            phase(&harness, id)
        );
    }
    assert_nothing_open(&harness);
}

#[test]
fn effects_that_need_attention_when_a_pause_ends_are_not_read_again() {
    let circuit = CircuitLimits { failures_max: 1, pause_ms: super::time::TOTAL_MS, pause_ms_max: 10_000 };
    let mut harness = Harness::<TestRunner>::new(Config { limits: Limits { circuit, ..LIMITS }, ..config() });
    let call = only(harness.turn([received(command("ping", "w-1"))]));
    harness.turn([not_sent(&call, false), received(command("ping", "w-2"))]);
    // One effect is in memory and one is evicted. Their time limits end at the same moment as the pause.
    harness.advance(500);
    assert_eq!(
        (harness.machine().0.waiting_for_upstream(), harness.mark_count(marks::EFFECT_FORGOTTEN)),
        (1, 1)
    );
    assert_eq!(harness.advance(super::time::TOTAL_MS), []);
    for id in ["w-1", "w-2"] {
        assert!(
            matches!(phase(&harness, id), Phase::NeedsAttention { .. }),
            "{id} is {:?}",
            phase(&harness, id)
        );
    }
    assert_nothing_open(&harness);
}

#[test]
fn after_a_restart_only_a_probe_passes_an_open_circuit_breaker() {
    let mut harness = harness_with(LIMITS);
    open_circuit(&mut harness);
    harness.turn([received(charge("w-1"))]);
    harness.crash();
    let probe = only(harness.run_due_timers());
    assert_ne!(circuit_state(&harness, SHOP), CircuitState::Closed);

    assert_eq!(harness.turn([respond(&probe, 200)]).len(), 1);
}

#[test]
fn a_response_to_an_earlier_call_closes_the_circuit_breaker() {
    let mut harness = harness_with(LIMITS);
    let slow = only(harness.turn([received(charge("slow"))]));
    open_circuit(&mut harness);
    assert_eq!(harness.turn([received(charge("w-1"))]), []);
    let calls = harness.turn([respond(&slow, 200)]);
    assert_eq!((circuit_state(&harness, SHOP), calls.len()), (CircuitState::Closed, 1));
}

#[test]
fn computed_upstreams_are_shown_under_the_name_of_their_effect() {
    let upstreams: Vec<String> = harness().machine().0.circuits().map(|(name, _)| name.to_owned()).collect();
    assert_eq!(upstreams, [SHOP, "outside:80", "poke"]);
}

#[test]
pub(super) fn closed_effects_behind_an_evicted_one_cause_no_further_reads() {
    let mut harness = harness_with(LIMITS);
    open_circuit(&mut harness);
    harness.turn([received(charge("w-1")), received(charge("w-2"))]);
    assert_eq!(
        (harness.machine().0.waiting_for_upstream(), harness.mark_count(marks::EFFECT_FORGOTTEN)),
        (1, 1)
    );
    let poke = only(harness.turn([received(command("poke", "p-1"))]));
    harness.turn([respond(&poke, 200)]);
    let mut calls = harness.advance(CIRCUIT.pause_ms);
    while let Some(call) = calls.pop() {
        calls.extend(harness.turn([respond(&call, 200)]));
        assert_ne!(
            harness.deadline(),
            Some((cloudlysis_machine::Mono::ZERO, super::Timer::Retry)),
            "there is nothing to read"
        );
        calls.extend(harness.advance(200));
    }
    assert_eq!(outcomes(&harness).len(), 4);
    assert_eq!(harness.deadline(), None);
}

#[test]
pub(super) fn an_effect_waits_while_its_credentials_are_not_accepted() {
    for status in [401, 407] {
        let mut harness = harness_with(LIMITS);
        // An at-most-once effect may be repeated, because the service did nothing.
        let call = only(harness.turn([received(super::receipt("w-1"))]));
        harness.turn([respond(&call, status)]);
        assert_eq!(phase(&harness, "w-1"), Phase::Open, "INV-EFF-15");
        let retried = only(harness.advance(CIRCUIT.pause_ms));
        harness.turn([respond(&retried, 200)]);

        assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
        assert_eq!(ledger_row(&harness, "w-1").map(|row| row.ambiguous), Some(0));
        assert_eq!(harness.mark_count(marks::EFFECT_UNAUTHORIZED), 1);
    }
}

#[test]
fn credentials_that_are_not_accepted_open_the_circuit_breaker() {
    let mut harness = harness_with(Limits { in_flight_max: 3, ..LIMITS });
    let calls = harness.turn(["w-1", "w-2", "w-3"].map(|id| received(charge(id))));
    harness.turn(calls.iter().map(|call| respond(call, 401)));
    assert_eq!(harness.advance(CIRCUIT.pause_ms - 1), [], "INV-EFF-7");
    assert_eq!((circuit_state(&harness, SHOP), outcomes(&harness).len()), (CircuitState::Open, 0));
}

//! Computed upstreams, and the choice of probes: calls that fail do not delay calls that would succeed.

use super::{
    APP, CircuitLimits, Config, Harness, Input, LIMITS, Limits, Output, Phase, TestRunner, Tick, command,
    config, key, no_response, only, phase, received, respond,
};
use crate::effect::CircuitState;
use crate::effect::upstreams::{COMPUTED_MAX, UNUSED_MS};
use crate::shop::shop_with;
use cloudlysis_machine::store::Table;
use serde_json::json;
use std::sync::Arc;

const CIRCUIT: CircuitLimits = CircuitLimits { failures_max: 1, pause_ms: 1_000, pause_ms_max: 30_000 };

const BY_HOST: &str = "http: { method: POST, url: \"= 'http://' + command.payload.to + '/hook'\" }";
const BY_SUBJECT: &str = "nats: { subject: \"= 'hooks.' + command.payload.to\" }";
pub(super) const BY_EXPRESSION: &str =
    "http: { method: POST, url: http://outside }\nupstream: = command.payload.to";

pub(super) fn harness_with(provider: &str) -> Harness<TestRunner> {
    let effect = format!("effect: hook\n{provider}\nretry: {{ backoff_ms: 100, backoff_ms_max: 100 }}\n");
    let definitions = shop_with(&[("app.yaml", APP), ("effects/hook.yaml", effect.as_str())]).effects;
    let limits = Limits { in_flight_max: 1_000, tracked_max: 1_000, circuit: CIRCUIT, ..LIMITS };
    Harness::new(Config { definitions, limits, ..config() })
}

pub(super) fn hook(to: &str, id: &str) -> Input {
    let mut hook = command("hook", id);
    hook.payload = json!({ "to": to });
    received(hook)
}

fn shown_state(harness: &Harness<TestRunner>) -> Option<CircuitState> {
    harness.machine().0.circuits().find(|(name, _)| *name == "hook").map(|(_, state)| state)
}

fn next_probe(harness: &mut Harness<TestRunner>) -> Output {
    for _ in 0..10 {
        let (at, _) = harness.deadline().expect("a pause");
        if let Some(probe) = harness.advance(at.ms_since(harness.now.mono)).pop() {
            return probe;
        }
    }
    panic!("there is no probe");
}

#[test]
pub(super) fn a_broken_upstream_does_not_delay_calls_to_another() {
    for provider in [BY_HOST, BY_SUBJECT, BY_EXPRESSION] {
        let mut harness = harness_with(provider);
        let call = only(harness.turn([hook("broken", "w-1")]));
        harness.turn([respond(&call, 500)]);

        let calls = harness.turn([hook("broken", "w-2"), hook("healthy", "w-3")]);
        assert_eq!(calls.iter().map(key).collect::<Vec<_>>(), ["acme:w-3"], "INV-EFF-13");
        assert_eq!(harness.turn([respond(&calls[0], 200)]), [], "INV-EFF-7");
        assert_eq!(shown_state(&harness), Some(CircuitState::Open));

        let probe = next_probe(&mut harness);
        assert_eq!(harness.turn([respond(&probe, 200)]).len(), 1);
        assert_eq!(shown_state(&harness), Some(CircuitState::Closed));
    }
}

#[test]
fn with_personal_fields_neither_an_unused_upstream_nor_an_error_keeps_a_value() {
    let effect = "effect: hook\nhttp: { method: POST, url: http://outside, body: = int(command.payload.to + '') }\nupstream: = command.payload.to\nretry: { attempts_max: 1 }";
    let mut definitions = shop_with(&[("app.yaml", APP), ("effects/hook.yaml", effect)]).effects;
    definitions.values_mut().for_each(|effect| Arc::make_mut(effect).hides_values = true);
    let mut harness =
        Harness::new(Config { definitions, limits: Limits { circuit: CIRCUIT, ..LIMITS }, ..config() });

    harness.turn([hook("anna", "w-1")]);
    let Phase::NeedsAttention { reason } = phase(&harness, "w-1") else { panic!("it is not parked") };
    assert!(!reason.contains("anna"), "{reason}");

    let call = only(harness.turn([hook("4711", "w-2")]));
    harness.turn([respond(&call, 500)]);
    let has_name = |harness: &Harness<TestRunner>| {
        harness.store.table(Table::Meta).any(|(_, row)| String::from_utf8_lossy(row).contains("4711"))
    };
    assert!(has_name(&harness));

    harness.advance(UNUSED_MS);
    harness.turn([Input::Tick(Tick)]);
    assert!(!has_name(&harness));
}

#[test]
pub(super) fn calls_that_always_fail_do_not_delay_a_new_call() {
    for status in [500, 503] {
        let mut harness = harness_with(BY_HOST);
        let calls = harness.turn((0..3).map(|nth| hook("host", &format!("bad-{nth}"))));
        harness.turn(calls.iter().map(|call| respond(call, status)));
        for _ in 0..6 {
            let probe = next_probe(&mut harness);
            harness.turn([respond(&probe, status)]);
        }

        let calls = harness.turn([hook("host", "good")]);
        assert_eq!(calls.len(), 1, "INV-EFF-14");
        harness.turn([respond(&calls[0], 200)]);
        assert_eq!(harness.machine().0.waiting_for_upstream(), 0, "the circuit breaker is closed");
    }
}

#[test]
fn a_probe_that_hangs_delays_a_new_call_by_one_pause_at_most() {
    let mut harness = harness_with(BY_HOST);
    let calls = harness.turn([hook("host", "bad-1"), hook("host", "bad-2")]);
    harness.turn(calls.iter().map(|call| respond(call, 500)));
    next_probe(&mut harness);

    assert_eq!(harness.turn([hook("host", "good")]), [], "INV-EFF-7");
    let call = only(harness.advance(CIRCUIT.pause_ms));
    assert_eq!(key(&call), "acme:good", "INV-EFF-14");
    assert_eq!(harness.turn([respond(&call, 200)]).len(), 1, "the other retry starts");
}

#[test]
fn only_first_attempts_follow_a_probe_that_hangs_and_their_pause_doubles() {
    let mut harness = harness_with(BY_HOST);
    let calls = harness.turn([hook("host", "bad-1"), hook("host", "bad-2")]);
    harness.turn(calls.iter().map(|call| respond(call, 500)));
    let hanging = next_probe(&mut harness);
    assert_eq!(harness.advance(2 * CIRCUIT.pause_ms), [], "INV-EFF-7");

    let second = only(harness.turn([hook("host", "new-1"), hook("host", "new-2")]));
    assert_eq!(harness.advance(2 * CIRCUIT.pause_ms - 1), [], "INV-EFF-7");
    let third = only(harness.advance(1));

    // After all probes have ended, retries are probes again.
    assert_eq!(harness.turn([&hanging, &second, &third].map(no_response)), []);
    let probe = next_probe(&mut harness);
    assert_eq!(harness.turn([respond(&probe, 200)]).len(), 3);
}

#[test]
fn the_pause_for_first_attempts_grows_only_if_the_whole_upstream_fails() {
    for (status, pauses_ms) in
        [(500, [1_000, 1_000, 1_000]), (503, [1_000, 1_000, 1_000]), (429, [1_000, 2_000, 4_000])]
    {
        let mut harness = harness_with(BY_HOST);
        let mut call = only(harness.turn([hook("host", "first")]));
        for (nth, pause_ms) in pauses_ms.into_iter().enumerate() {
            harness.turn([respond(&call, status)]);
            harness.turn([hook("host", &format!("old-{nth}")), hook("host", &format!("new-{nth}"))]);
            assert_eq!(harness.advance(pause_ms - 1), [], "{status}");
            call = only(harness.advance(1));
            assert_eq!(*key(&call), format!("acme:new-{nth}"));
        }
    }
}

#[test]
fn beyond_the_limit_retries_share_a_circuit_breaker_and_first_attempts_do_not_wait() {
    let mut harness = harness_with(BY_HOST);
    let calls = harness.turn((0..COMPUTED_MAX + 2).map(|nth| hook(&format!("h{nth}"), &format!("w-{nth}"))));
    harness.turn(calls.iter().map(no_response));

    // Only the last two have no circuit breaker of their own. Their retries open the shared one.
    let retries = harness.advance(100);
    assert_eq!(retries.len(), 2);
    harness.turn(retries.iter().map(no_response));
    assert_eq!(harness.advance(100), []);
    assert_eq!(harness.machine().0.waiting_for_upstream(), COMPUTED_MAX + 2);

    assert_eq!(harness.turn([hook("healthy", "good")]).len(), 1, "INV-EFF-13");
}

#[test]
fn an_effect_needs_attention_if_its_upstream_cannot_be_computed() {
    let mut harness = harness_with(BY_EXPRESSION);
    assert_eq!(harness.turn([received(command("hook", "w-1"))]), []);
    let Phase::NeedsAttention { reason } = phase(&harness, "w-1") else {
        panic!("it does not need attention")
    };
    assert!(reason.contains("its upstream cannot be computed"), "{reason}");
}

#[test]
pub(super) fn a_value_does_not_move_a_call_to_another_address() {
    let by_path = "http: { method: DELETE, url: \"= 'http://outside/a/' + urlEncode(command.payload.to)\" }";
    let with_fixed_upstream = format!("{by_path}\nupstream: orders");
    let with_computed_upstream = format!("{by_path}\nupstream: = command.tenant_id");

    for provider in [by_path, with_fixed_upstream.as_str(), with_computed_upstream.as_str(), BY_SUBJECT] {
        let mut harness = harness_with(provider);
        for (id, to) in [("w-1", ".."), ("w-2", "."), ("w-3", "")] {
            assert_eq!(harness.turn([hook(to, id)]), [], "INV-EFF-17");
            assert!(matches!(phase(&harness, id), Phase::NeedsAttention { .. }), "INV-EFF-17");
        }
        assert_eq!(harness.turn([hook("a", "w-4")]).len(), 1);
    }
}

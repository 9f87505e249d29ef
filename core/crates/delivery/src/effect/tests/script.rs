//! Tests for each arrow of the diagram in the module documentation, and for its invariants.

use super::{
    Committed, Config, Harness, Input, LIMITS, LONG_MS, Output, Phase, TestRunner, Timer,
    assert_nothing_open, charge, command, config, describe, harness, key, ledger_row, no_response, not_sent,
    only, outcomes, phase, receipt, received, respond, results, token,
};
use crate::effect::registry::{invariants, marks};
use crate::effect::{self, Limits, keys};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::envelope::{EffectOutcome, PAYLOAD_BYTES_MAX};
use cloudlysis_manifest::manifest::{EffectRequest, HttpRequest};
use serde_json::json;

fn next_attempt(harness: &mut Harness<TestRunner>) -> Output {
    let (at, _) = harness.deadline().expect("a pause");
    only(harness.advance(at.ms_since(harness.now.mono)))
}

#[test]
pub(super) fn a_command_is_stored_called_and_settled_with_its_result() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    let Output::Execute { tenant, effect, attempt, request, timeout_ms, context, .. } = &call;
    assert_eq!(context.as_ref(), Some(&charge("w-1").context), "what it belongs to, for whoever performs it");
    assert_eq!((tenant.as_str(), effect.as_str(), *attempt, *timeout_ms), ("acme", "charge_card", 1, 2_000));
    let EffectRequest::Http(HttpRequest { method, url, headers, body, .. }) = request else {
        panic!("{request:?}")
    };
    assert_eq!((*method, url.as_str()), ("POST", "http://127.0.0.1:7070/payments/charges"));
    assert_eq!(headers, &[("x-tenant-id".to_owned(), "acme".to_owned())]);
    assert_eq!(body, &Some(json!({ "order": "o-1", "cents": 5, "card": "valid" })));
    assert_eq!(phase(&harness, "w-1"), Phase::Started { incarnation: 1 }, "INV-EFF-1");
    let give_up_at = Mono::ZERO.plus_ms(2_000 + LIMITS.response_slack_ms);
    assert_eq!(harness.deadline(), Some((give_up_at, Timer::Retry)));
    assert_eq!(harness.turn([respond(&call, 201)]), []);
    let (id, result) = results(&harness).remove(0);
    assert_eq!(
        (id.as_str(), &result["result_type"], &result["payload"]),
        ("w-1", &json!("succeeded"), &json!({ "id": "p-1" }))
    );
    assert_eq!(result["metadata"]["saga"]["correlation"], "o-1");
    assert_eq!(phase(&harness, "w-1"), Phase::Settled { outcome: EffectOutcome::Succeeded });
    assert_eq!(ledger_row(&harness, "w-1").and_then(|row| row.call), None, "what it needed is dropped");
    assert_nothing_open(&harness);
}

#[test]
fn a_definite_refusal_is_a_result() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    harness.turn([respond(&call, 402)]);
    assert_eq!(results(&harness)[0].1["payload"], json!({ "status": 402, "body": { "id": "p-1" } }));
    let call = only(harness.turn([received(charge("w-2"))]));
    harness.turn([not_sent(&call, true)]);
    assert_eq!(results(&harness)[1].1["payload"], json!({ "error": "no route" }));
    assert_eq!(outcomes(&harness), ["w-1 failed", "w-2 failed"]);
    assert_nothing_open(&harness);
}

#[test]
fn a_call_that_was_not_sent_or_has_no_response_is_retried_after_a_backoff() {
    type Response<'a> = &'a dyn Fn(&Output) -> Input;
    let responses: [(Response<'_>, u32); 3] =
        [(&no_response, 1), (&|call| respond(call, 503), 1), (&|call| not_sent(call, false), 0)];
    for (failure, ambiguous) in responses {
        let mut harness = harness();
        let mut call = only(harness.turn([received(charge("w-1"))]));
        for attempt in 1..10 {
            assert_eq!(harness.turn([failure(&call)]), [], "not at once");
            let backoff_ms = harness.deadline().expect("tries again").0.ms_since(harness.now.mono);
            assert!((1..=5_000).contains(&backoff_ms) && (attempt > 1 || backoff_ms <= 100), "{backoff_ms}");
            call = next_attempt(&mut harness);
            assert_eq!(
                describe(std::slice::from_ref(&call)),
                [format!("charge_card acme:w-1 #{}", attempt + 1)]
            );
            let row = ledger_row(&harness, "w-1").expect("known");
            assert_eq!((row.attempts, row.ambiguous), (attempt + 1, ambiguous * attempt));
        }
        harness.turn([respond(&call, 200)]);
        assert_eq!(outcomes(&harness), ["w-1 succeeded"], "INV-EFF-4");
        assert_nothing_open(&harness);
    }
}

#[test]
fn a_call_timeout_counts_as_no_response() {
    let mut harness = harness();
    let first = only(harness.turn([received(charge("w-1"))]));
    assert_eq!(harness.advance(2_000 + LIMITS.response_slack_ms), []);
    assert_eq!((harness.machine().0.in_flight(), harness.mark_count(marks::EFFECT_RETRY_UNKNOWN)), (0, 1));
    let second = next_attempt(&mut harness);
    assert_eq!(harness.turn([respond(&first, 402)]), [], "too late");
    assert_eq!((outcomes(&harness), harness.mark_count(marks::EFFECT_STALE)), (vec![], 1), "INV-EFF-3");
    harness.turn([respond(&second, 200)]);
    assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
}

#[test]
pub(super) fn the_idempotency_key_is_the_same_in_all_attempts_and_after_restarts() {
    let mut harness = harness();
    let mut call = only(harness.turn([received(charge("w-1"))]));
    for _ in 0..3 {
        assert_eq!(key(&call), "acme:w-1", "INV-EFF-2");
        harness.turn([no_response(&call)]);
        call = next_attempt(&mut harness);
        assert_eq!(key(&call), "acme:w-1", "INV-EFF-2");
        harness.crash();
        call = only(harness.run_due_timers());
    }
    assert_eq!(harness.mark_count(marks::EFFECT_RESUMED), 3);
}

#[test]
pub(super) fn a_duplicate_command_is_not_executed_again() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1")), received(charge("w-1"))]));
    harness.turn([received(charge("w-1"))]);
    harness.turn([respond(&call, 200)]);
    harness.crash();
    assert_eq!(harness.turn([received(charge("w-1"))]), [], "INV-EFF-4");
    assert_eq!(
        (outcomes(&harness), harness.mark_count(marks::EFFECT_DUPLICATE)),
        (vec!["w-1 succeeded".into()], 3)
    );
    assert_nothing_open(&harness);
}

#[test]
fn a_call_in_flight_at_a_crash_is_repeated_and_counted_as_ambiguous() {
    let mut harness = harness();
    let first = only(harness.turn([received(charge("w-1"))]));
    harness.crash();
    let retried = only(harness.run_due_timers());
    assert_eq!(describe(std::slice::from_ref(&retried)), ["charge_card acme:w-1 #2"]);
    assert_eq!(ledger_row(&harness, "w-1").map(|row| row.ambiguous), Some(1));
    assert_eq!(harness.turn([respond(&first, 402)]), [], "a response for an earlier life");
    harness.turn([respond(&retried, 200)]);
    assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
}

#[test]
pub(super) fn an_at_most_once_effect_is_not_retried_after_an_attempt_without_a_response() {
    type Failure<'a> = &'a dyn Fn(&mut Harness<TestRunner>, &Output);
    let failures: [Failure<'_>; 4] = [
        &|harness, call| drop(harness.turn([no_response(call)])),
        &|harness, call| drop(harness.turn([respond(call, 503)])),
        &|harness, _| drop(harness.advance(2_000 + LIMITS.response_slack_ms)),
        &|harness, _| harness.crash(),
    ];
    for failure in failures {
        let mut harness = harness();
        let call = only(harness.turn([received(receipt("w-1"))]));
        failure(&mut harness, &call);
        assert_eq!(harness.advance(LONG_MS), [], "INV-EFF-5");
        assert!(matches!(phase(&harness, "w-1"), Phase::NeedsAttention { .. }));
        assert_eq!((outcomes(&harness), harness.mark_count(marks::EFFECT_NEEDS_ATTENTION)), (vec![], 1));
        assert_eq!(harness.turn([respond(&call, 200)]), [], "nobody listens any more");
        harness.crash();
        assert_eq!(harness.run_due_timers(), []);
        assert_nothing_open(&harness);
    }
}

#[test]
pub(super) fn an_at_most_once_effect_is_retried_if_it_was_not_sent() {
    let mut harness = harness();
    let call = only(harness.turn([received(receipt("w-1"))]));
    harness.turn([not_sent(&call, false)]);
    let retried = next_attempt(&mut harness);
    harness.turn([not_sent(&retried, false)]);
    // No attempt is in flight during the backoff, so the restart causes no doubt.
    harness.crash();
    let retried = only(harness.run_due_timers());
    assert_eq!(ledger_row(&harness, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((3, 0)));
    harness.turn([respond(&retried, 200)]);
    assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
}

#[test]
fn the_row_describes_the_last_failure_until_the_effect_succeeds() {
    let mut harness = harness();
    let last = |harness: &Harness<TestRunner>| ledger_row(harness, "w-1").and_then(|row| row.last);
    let call = only(harness.turn([received(charge("w-1"))]));
    harness.turn([respond(&call, 503)]);
    assert!(last(&harness).is_some_and(|last| last.starts_with("status 503")), "{:?}", last(&harness));
    let call = next_attempt(&mut harness);
    harness.turn([not_sent(&call, false)]);
    assert!(last(&harness).is_some_and(|last| last.starts_with("not sent: ")), "{:?}", last(&harness));
    next_attempt(&mut harness);
    harness.crash();
    let call = only(harness.run_due_timers());
    assert_eq!(last(&harness).as_deref(), Some("the process ended during the call"));
    harness.turn([no_response(&call)]);
    assert_eq!(last(&harness).as_deref(), Some("no response"));
    let call = next_attempt(&mut harness);
    harness.turn([respond(&call, 200)]);
    assert_eq!(last(&harness), None);
}

#[test]
fn a_restart_does_not_count_an_attempt_without_a_response_twice() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    harness.turn([no_response(&call)]);
    harness.crash();
    only(harness.run_due_timers());
    assert_eq!(ledger_row(&harness, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((2, 1)));
    assert_eq!(harness.mark_count(marks::EFFECT_RESUMED), 0);
}

#[test]
fn an_effect_needs_attention_after_its_last_attempt() {
    for failure in [&no_response as &dyn Fn(&Output) -> Input, &|call| not_sent(call, false)] {
        let mut harness = harness();
        let mut call = only(harness.turn([received(command("poke", "w-1"))]));
        for attempt in 2..=3 {
            harness.turn([failure(&call)]);
            call = next_attempt(&mut harness);
            assert_eq!(describe(std::slice::from_ref(&call)), [format!("poke acme:w-1 #{attempt}")]);
        }
        harness.turn([failure(&call)]);
        assert_eq!(harness.advance(LONG_MS), []);
        let Phase::NeedsAttention { reason } = phase(&harness, "w-1") else {
            panic!("it does not need attention")
        };
        assert!(reason.contains("the maximum number of attempts"), "{reason}");
        assert!(ledger_row(&harness, "w-1").is_some_and(|row| row.call.is_some()), "a person may need it");
        assert_nothing_open(&harness);
    }
}

#[test]
fn restarts_do_not_allow_more_attempts() {
    let mut harness = harness();
    let mut calls = harness.turn([received(command("poke", "w-1"))]);
    for _ in 0..5 {
        harness.crash();
        calls.extend(harness.run_due_timers());
    }
    assert_eq!(calls.len(), 3);
    let Phase::NeedsAttention { reason } = phase(&harness, "w-1") else {
        panic!("it does not need attention")
    };
    assert!(reason.contains("the maximum number of attempts"), "{reason}");
    assert_eq!(ledger_row(&harness, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((3, 3)));
}

#[test]
fn an_effect_needs_attention_if_it_is_unknown_or_its_request_cannot_be_built() {
    let mut invalid = command("poke", "w-1");
    invalid.payload = json!({});
    let mut harness = harness();
    assert_eq!(harness.turn([received(invalid), received(command("ghost", "w-2"))]), []);
    for (id, why) in [("w-1", "cannot be built"), ("w-2", "does not define this effect")] {
        let Phase::NeedsAttention { reason } = phase(&harness, id) else {
            panic!("{id} does not need attention")
        };
        assert!(reason.contains(why), "{reason}");
    }
    assert_nothing_open(&harness);
}

#[test]
fn calls_in_flight_are_limited_and_other_effects_wait_on_disk_in_order() {
    let mut harness = harness();
    let mut calls = harness.turn((1..=7).map(|n| received(charge(&format!("w-{n}")))));
    assert_eq!(describe(&calls), ["charge_card acme:w-1 #1", "charge_card acme:w-2 #1"]);
    assert_eq!((harness.machine().0.open(), harness.mark_count(marks::EFFECT_QUEUED)), (7, 4));
    let mut order = Vec::new();
    while !calls.is_empty() {
        let call = calls.remove(0);
        assert!(harness.machine().0.in_flight() <= LIMITS.in_flight_max);
        order.push(key(&call).clone());
        calls.extend(harness.turn([respond(&call, 200)]));
    }
    assert_eq!(order, (1..=7).map(|n| format!("acme:w-{n}")).collect::<Vec<_>>());
    assert_nothing_open(&harness);
}

#[test]
fn the_row_says_why_there_was_no_response() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    let why = Some("the connection was closed".to_owned());
    let input = effect::Input::Returned { token: token(&call), outcome: Outcome::Unknown, why };
    harness.turn([Input::Effect(input)]);
    let last = ledger_row(&harness, "w-1").expect("known").last;
    assert_eq!(last.as_deref(), Some("no response: the connection was closed"));
}

#[test]
fn a_backoff_leaves_its_capacity_to_others() {
    let mut harness = harness();
    let calls = harness.turn(["w-1", "w-2", "w-3"].map(|id| received(charge(id))));
    assert_eq!(describe(&harness.turn([no_response(&calls[0])])), ["charge_card acme:w-3 #1"]);
}

#[test]
pub(super) fn the_response_to_an_earlier_attempt_changes_nothing() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    let before = harness.machine().clone();
    let token = Token { incarnation: 0, seq: token(&call).seq };
    let outcome = Outcome::Done(effect::Responded::new(200, json!(null)));
    harness.turn([Input::Effect(effect::Input::Returned { token, outcome, why: None })]);
    assert_eq!((harness.machine(), harness.mark_count(marks::EFFECT_STALE)), (&before, 1), "INV-EFF-3");
    harness.turn([respond(&call, 200), respond(&call, 402)]);
    assert_eq!(outcomes(&harness), ["w-1 succeeded"], "INV-EFF-4: a response told twice is heard once");
}

#[test]
fn after_a_commit_with_unknown_result_an_effect_is_called_if_it_was_stored() {
    for (landed, calls) in [(Committed::Yes, 1), (Committed::No, 0)] {
        let mut harness = harness();
        assert_eq!(harness.turn_without_response(landed, [received(charge("w-1"))]), [], "INV-EFF-1");
        assert_eq!(harness.run_due_timers().len(), calls);
    }
}

#[test]
fn a_call_is_repeated_if_its_result_was_not_committed() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    harness.turn_without_response(Committed::No, [respond(&call, 200)]);
    assert_eq!(outcomes(&harness), [""; 0], "INV-EFF-4: no result without its end");
    let retried = only(harness.run_due_timers());
    harness.turn([respond(&retried, 200)]);
    assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
}

#[test]
pub(super) fn a_response_that_is_too_large_is_lost() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    let body = json!("x".repeat(PAYLOAD_BYTES_MAX));
    harness.turn([super::returned(&call, Outcome::Done(effect::Responded::new(200, body)))]);
    let (_, result) = results(&harness).remove(0);
    assert_eq!(
        (&result["result_type"], &result["payload"], &result["body_lost"]),
        (&json!("succeeded"), &json!(null), &json!(true))
    );
}

#[test]
fn space_for_one_effect_is_enough() {
    let limits = Limits { in_flight_max: 1, tracked_max: 1, ..LIMITS };
    let mut harness = Harness::<TestRunner>::new(Config { limits, ..config() });
    let mut calls = harness.turn(["w-1", "w-2", "w-3"].map(|id| received(charge(id))));
    while let Some(call) = calls.pop() {
        calls = harness.turn([respond(&call, 200)]);
        assert!(calls.len() <= 1);
    }
    assert_eq!(outcomes(&harness).len(), 3);
}

#[test]
fn inconsistent_or_unreadable_rows_halt_the_machine() {
    let harness_with_row = |table: Table, key: &[u8], row: &[u8]| {
        let mut harness = harness();
        harness.turn([received(charge("w-1"))]);
        harness.store.rows.insert((table, key.to_vec()), row.to_vec());
        harness
    };
    let key = keys::effect(&super::tenant(), &"w-1".parse().expect("an id"));
    let halt = harness_with_row(Table::EffectOpen, b"\0", b"x").recovered().expect_err("not a position");
    assert!(matches!(halt, Halt::Corrupt { table: Table::EffectOpen, .. }), "{halt}");
    let mut harness = harness_with_row(Table::Effect, &key, b"{}");
    let halt = harness.try_turn([]).expect_err("not a row");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Effect, .. }), "{halt}");
    let mut harness = harness_with_row(Table::EffectOpen, &keys::position(7), &key);
    let halt = harness.try_turn([]).expect_err("one row too many");
    assert!(matches!(&halt, Halt::Broken(broken) if broken.invariant == invariants::EFF_4), "{halt}");
}

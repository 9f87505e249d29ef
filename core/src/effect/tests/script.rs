//! Tests for each arrow of the diagram in the module documentation, and for its invariants.

use super::{
    Bench, Committed, Config, Effect, Input, LIMITS, LONG_MS, Phase, TestRunner, Timer, answer,
    assert_nothing_open, bench, charge, command, config, describe, key, ledger_row, no_answer, not_sent,
    only, outcomes, phase, receipt, received, results, token,
};
use crate::effect::{self, Limits};
use crate::halt::Halt;
use crate::invariants::Invariant;
use crate::manifest::{EffectRequest, HttpRequest};
use crate::marks::Mark;
use crate::outcome::{Outcome, Token};
use crate::store::Table;
use crate::time::Mono;
use crate::wire::envelope::{EffectOutcome, PAYLOAD_BYTES_MAX};
use crate::wire::keys;
use serde_json::json;

fn next_attempt(bench: &mut Bench<TestRunner>) -> Effect {
    let (at, _) = bench.deadline().expect("a pause");
    only(bench.advance(at.ms_since(bench.now.mono)))
}

#[test]
pub(super) fn a_command_is_stored_called_and_settled_with_its_result() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1"))]));
    let Effect::Execute { tenant, effect, attempt, request, timeout_ms, context, .. } = &call;
    assert_eq!(context.as_ref(), Some(&charge("w-1").context), "what it belongs to, for whoever performs it");
    assert_eq!((tenant.as_str(), effect.as_str(), *attempt, *timeout_ms), ("acme", "charge_card", 1, 2_000));
    let EffectRequest::Http(HttpRequest { method, url, headers, body, .. }) = request else {
        panic!("{request:?}")
    };
    assert_eq!((*method, url.as_str()), ("POST", "http://127.0.0.1:7070/payments/charges"));
    assert_eq!(headers, &[("x-tenant-id".to_owned(), "acme".to_owned())]);
    assert_eq!(body, &Some(json!({ "order": "o-1", "cents": 5, "card": "valid" })));
    assert_eq!(phase(&bench, "w-1"), Phase::Started { incarnation: 1 }, "INV-EFF-1");
    let give_up_at = Mono::ZERO.plus_ms(2_000 + LIMITS.answer_slack_ms);
    assert_eq!(bench.deadline(), Some((give_up_at, Timer::Retry)));
    assert_eq!(bench.turn([answer(&call, 201)]), []);
    let (id, result) = results(&bench).remove(0);
    assert_eq!(
        (id.as_str(), &result["result_type"], &result["payload"]),
        ("w-1", &json!("succeeded"), &json!({ "id": "p-1" }))
    );
    assert_eq!(result["metadata"]["saga"]["correlation"], "o-1");
    assert_eq!(phase(&bench, "w-1"), Phase::Settled { outcome: EffectOutcome::Succeeded });
    assert_eq!(ledger_row(&bench, "w-1").and_then(|row| row.call), None, "what it needed is dropped");
    assert_nothing_open(&bench);
}

#[test]
fn a_definite_refusal_is_a_result() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1"))]));
    bench.turn([answer(&call, 402)]);
    assert_eq!(results(&bench)[0].1["payload"], json!({ "status": 402, "body": { "id": "p-1" } }));
    let call = only(bench.turn([received(charge("w-2"))]));
    bench.turn([not_sent(&call, true)]);
    assert_eq!(results(&bench)[1].1["payload"], json!({ "error": "no route" }));
    assert_eq!(outcomes(&bench), ["w-1 failed", "w-2 failed"]);
    assert_nothing_open(&bench);
}

#[test]
fn a_call_that_was_not_sent_or_has_no_answer_is_retried_after_a_backoff() {
    type Answer<'a> = &'a dyn Fn(&Effect) -> Input;
    let answers: [(Answer<'_>, u32); 3] =
        [(&no_answer, 1), (&|call| answer(call, 503), 1), (&|call| not_sent(call, false), 0)];
    for (failure, ambiguous) in answers {
        let mut bench = bench();
        let mut call = only(bench.turn([received(charge("w-1"))]));
        for attempt in 1..10 {
            assert_eq!(bench.turn([failure(&call)]), [], "not at once");
            let backoff_ms = bench.deadline().expect("tries again").0.ms_since(bench.now.mono);
            assert!((1..=5_000).contains(&backoff_ms) && (attempt > 1 || backoff_ms <= 100), "{backoff_ms}");
            call = next_attempt(&mut bench);
            assert_eq!(
                describe(std::slice::from_ref(&call)),
                [format!("charge_card acme:w-1 #{}", attempt + 1)]
            );
            let row = ledger_row(&bench, "w-1").expect("known");
            assert_eq!((row.attempts, row.ambiguous), (attempt + 1, ambiguous * attempt));
        }
        bench.turn([answer(&call, 200)]);
        assert_eq!(outcomes(&bench), ["w-1 succeeded"], "INV-EFF-4");
        assert_nothing_open(&bench);
    }
}

#[test]
fn a_call_timeout_counts_as_no_answer() {
    let mut bench = bench();
    let first = only(bench.turn([received(charge("w-1"))]));
    assert_eq!(bench.advance(2_000 + LIMITS.answer_slack_ms), []);
    assert_eq!((bench.machine().0.in_flight(), bench.mark_count(Mark::EffectRetryUnknown)), (0, 1));
    let second = next_attempt(&mut bench);
    assert_eq!(bench.turn([answer(&first, 402)]), [], "too late");
    assert_eq!((outcomes(&bench), bench.mark_count(Mark::EffectStale)), (vec![], 1), "INV-EFF-3");
    bench.turn([answer(&second, 200)]);
    assert_eq!(outcomes(&bench), ["w-1 succeeded"]);
}

#[test]
pub(super) fn the_idempotency_key_is_the_same_in_all_attempts_and_after_restarts() {
    let mut bench = bench();
    let mut call = only(bench.turn([received(charge("w-1"))]));
    for _ in 0..3 {
        assert_eq!(key(&call), "acme:w-1", "INV-EFF-2");
        bench.turn([no_answer(&call)]);
        call = next_attempt(&mut bench);
        assert_eq!(key(&call), "acme:w-1", "INV-EFF-2");
        bench.crash();
        call = only(bench.run_due_timers());
    }
    assert_eq!(bench.mark_count(Mark::EffectResumed), 3);
}

#[test]
pub(super) fn a_duplicate_command_is_not_executed_again() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1")), received(charge("w-1"))]));
    bench.turn([received(charge("w-1"))]);
    bench.turn([answer(&call, 200)]);
    bench.crash();
    assert_eq!(bench.turn([received(charge("w-1"))]), [], "INV-EFF-4");
    assert_eq!(
        (outcomes(&bench), bench.mark_count(Mark::EffectDuplicate)),
        (vec!["w-1 succeeded".into()], 3)
    );
    assert_nothing_open(&bench);
}

#[test]
fn a_call_in_flight_at_a_crash_is_repeated_and_counted_as_ambiguous() {
    let mut bench = bench();
    let first = only(bench.turn([received(charge("w-1"))]));
    bench.crash();
    let retried = only(bench.run_due_timers());
    assert_eq!(describe(std::slice::from_ref(&retried)), ["charge_card acme:w-1 #2"]);
    assert_eq!(ledger_row(&bench, "w-1").map(|row| row.ambiguous), Some(1));
    assert_eq!(bench.turn([answer(&first, 402)]), [], "an answer for an earlier life");
    bench.turn([answer(&retried, 200)]);
    assert_eq!(outcomes(&bench), ["w-1 succeeded"]);
}

#[test]
pub(super) fn an_at_most_once_effect_is_not_retried_after_an_attempt_without_an_answer() {
    type Failure<'a> = &'a dyn Fn(&mut Bench<TestRunner>, &Effect);
    let failures: [Failure<'_>; 4] = [
        &|bench, call| drop(bench.turn([no_answer(call)])),
        &|bench, call| drop(bench.turn([answer(call, 503)])),
        &|bench, _| drop(bench.advance(2_000 + LIMITS.answer_slack_ms)),
        &|bench, _| bench.crash(),
    ];
    for failure in failures {
        let mut bench = bench();
        let call = only(bench.turn([received(receipt("w-1"))]));
        failure(&mut bench, &call);
        assert_eq!(bench.advance(LONG_MS), [], "INV-EFF-5");
        assert!(matches!(phase(&bench, "w-1"), Phase::NeedsAttention { .. }));
        assert_eq!((outcomes(&bench), bench.mark_count(Mark::EffectNeedsAttention)), (vec![], 1));
        assert_eq!(bench.turn([answer(&call, 200)]), [], "nobody listens any more");
        bench.crash();
        assert_eq!(bench.run_due_timers(), []);
        assert_nothing_open(&bench);
    }
}

#[test]
pub(super) fn an_at_most_once_effect_is_retried_if_it_was_not_sent() {
    let mut bench = bench();
    let call = only(bench.turn([received(receipt("w-1"))]));
    bench.turn([not_sent(&call, false)]);
    let retried = next_attempt(&mut bench);
    bench.turn([not_sent(&retried, false)]);
    // No attempt is in flight during the backoff, so the restart causes no doubt.
    bench.crash();
    let retried = only(bench.run_due_timers());
    assert_eq!(ledger_row(&bench, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((3, 0)));
    bench.turn([answer(&retried, 200)]);
    assert_eq!(outcomes(&bench), ["w-1 succeeded"]);
}

#[test]
fn the_row_describes_the_last_failure_until_the_effect_succeeds() {
    let mut bench = bench();
    let last = |bench: &Bench<TestRunner>| ledger_row(bench, "w-1").and_then(|row| row.last);
    let call = only(bench.turn([received(charge("w-1"))]));
    bench.turn([answer(&call, 503)]);
    assert!(last(&bench).is_some_and(|last| last.starts_with("status 503")), "{:?}", last(&bench));
    let call = next_attempt(&mut bench);
    bench.turn([not_sent(&call, false)]);
    assert!(last(&bench).is_some_and(|last| last.starts_with("not sent: ")), "{:?}", last(&bench));
    next_attempt(&mut bench);
    bench.crash();
    let call = only(bench.run_due_timers());
    assert_eq!(last(&bench).as_deref(), Some("the process ended during the call"));
    bench.turn([no_answer(&call)]);
    assert_eq!(last(&bench).as_deref(), Some("no answer"));
    let call = next_attempt(&mut bench);
    bench.turn([answer(&call, 200)]);
    assert_eq!(last(&bench), None);
}

#[test]
fn a_restart_does_not_count_an_attempt_without_an_answer_twice() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1"))]));
    bench.turn([no_answer(&call)]);
    bench.crash();
    only(bench.run_due_timers());
    assert_eq!(ledger_row(&bench, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((2, 1)));
    assert_eq!(bench.mark_count(Mark::EffectResumed), 0);
}

#[test]
fn an_effect_needs_attention_after_its_last_attempt() {
    for failure in [&no_answer as &dyn Fn(&Effect) -> Input, &|call| not_sent(call, false)] {
        let mut bench = bench();
        let mut call = only(bench.turn([received(command("poke", "w-1"))]));
        for attempt in 2..=3 {
            bench.turn([failure(&call)]);
            call = next_attempt(&mut bench);
            assert_eq!(describe(std::slice::from_ref(&call)), [format!("poke acme:w-1 #{attempt}")]);
        }
        bench.turn([failure(&call)]);
        assert_eq!(bench.advance(LONG_MS), []);
        let Phase::NeedsAttention { reason } = phase(&bench, "w-1") else {
            panic!("it does not need attention")
        };
        assert!(reason.contains("the maximum number of attempts"), "{reason}");
        assert!(ledger_row(&bench, "w-1").is_some_and(|row| row.call.is_some()), "a person may need it");
        assert_nothing_open(&bench);
    }
}

#[test]
fn restarts_do_not_allow_more_attempts() {
    let mut bench = bench();
    let mut calls = bench.turn([received(command("poke", "w-1"))]);
    for _ in 0..5 {
        bench.crash();
        calls.extend(bench.run_due_timers());
    }
    assert_eq!(calls.len(), 3);
    let Phase::NeedsAttention { reason } = phase(&bench, "w-1") else { panic!("it does not need attention") };
    assert!(reason.contains("the maximum number of attempts"), "{reason}");
    assert_eq!(ledger_row(&bench, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((3, 3)));
}

#[test]
fn an_effect_needs_attention_if_it_is_unknown_or_its_request_cannot_be_built() {
    let mut invalid = command("poke", "w-1");
    invalid.payload = json!({});
    let mut bench = bench();
    assert_eq!(bench.turn([received(invalid), received(command("ghost", "w-2"))]), []);
    for (id, why) in [("w-1", "cannot be built"), ("w-2", "does not define this effect")] {
        let Phase::NeedsAttention { reason } = phase(&bench, id) else {
            panic!("{id} does not need attention")
        };
        assert!(reason.contains(why), "{reason}");
    }
    assert_nothing_open(&bench);
}

#[test]
fn calls_in_flight_are_limited_and_other_effects_wait_on_disk_in_order() {
    let mut bench = bench();
    let mut calls = bench.turn((1..=7).map(|n| received(charge(&format!("w-{n}")))));
    assert_eq!(describe(&calls), ["charge_card acme:w-1 #1", "charge_card acme:w-2 #1"]);
    assert_eq!((bench.machine().0.open(), bench.mark_count(Mark::EffectQueued)), (7, 4));
    let mut order = Vec::new();
    while !calls.is_empty() {
        let call = calls.remove(0);
        assert!(bench.machine().0.in_flight() <= LIMITS.in_flight_max);
        order.push(key(&call).clone());
        calls.extend(bench.turn([answer(&call, 200)]));
    }
    assert_eq!(order, (1..=7).map(|n| format!("acme:w-{n}")).collect::<Vec<_>>());
    assert_nothing_open(&bench);
}

#[test]
fn the_row_says_why_there_was_no_answer() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1"))]));
    let why = Some("the connection was closed".to_owned());
    let input = effect::Input::Returned { token: token(&call), outcome: Outcome::Unknown, why };
    bench.turn([Input::Effect(input)]);
    let last = ledger_row(&bench, "w-1").expect("known").last;
    assert_eq!(last.as_deref(), Some("no answer: the connection was closed"));
}

#[test]
fn a_backoff_leaves_its_capacity_to_others() {
    let mut bench = bench();
    let calls = bench.turn(["w-1", "w-2", "w-3"].map(|id| received(charge(id))));
    assert_eq!(describe(&bench.turn([no_answer(&calls[0])])), ["charge_card acme:w-3 #1"]);
}

#[test]
pub(super) fn the_answer_to_an_earlier_attempt_changes_nothing() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1"))]));
    let before = bench.machine().clone();
    let token = Token { incarnation: 0, seq: token(&call).seq };
    let outcome = Outcome::Done(effect::Answered::new(200, json!(null)));
    bench.turn([Input::Effect(effect::Input::Returned { token, outcome, why: None })]);
    assert_eq!((bench.machine(), bench.mark_count(Mark::EffectStale)), (&before, 1), "INV-EFF-3");
    bench.turn([answer(&call, 200), answer(&call, 402)]);
    assert_eq!(outcomes(&bench), ["w-1 succeeded"], "INV-EFF-4: an answer told twice is heard once");
}

#[test]
fn after_a_commit_with_unknown_result_an_effect_is_called_if_it_was_stored() {
    for (landed, calls) in [(Committed::Yes, 1), (Committed::No, 0)] {
        let mut bench = bench();
        assert_eq!(bench.turn_without_answer(landed, [received(charge("w-1"))]), [], "INV-EFF-1");
        assert_eq!(bench.run_due_timers().len(), calls);
    }
}

#[test]
fn if_the_commit_of_an_end_fails_the_call_is_repeated() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1"))]));
    bench.turn_without_answer(Committed::No, [answer(&call, 200)]);
    assert_eq!(outcomes(&bench), [""; 0], "INV-EFF-4: no result without its end");
    let retried = only(bench.run_due_timers());
    bench.turn([answer(&retried, 200)]);
    assert_eq!(outcomes(&bench), ["w-1 succeeded"]);
}

#[test]
fn an_answer_that_is_too_large_is_replaced_by_a_note() {
    let mut bench = bench();
    let call = only(bench.turn([received(charge("w-1"))]));
    let body = json!("x".repeat(PAYLOAD_BYTES_MAX));
    bench.turn([super::returned(&call, Outcome::Done(effect::Answered::new(200, body)))]);
    let (_, result) = results(&bench).remove(0);
    assert_eq!(
        (&result["result_type"], &result["payload"]["truncated"]),
        (&json!("succeeded"), &json!(true))
    );
}

#[test]
fn space_for_one_effect_is_enough() {
    let limits = Limits { in_flight_max: 1, tracked_max: 1, ..LIMITS };
    let mut bench = Bench::<TestRunner>::new(Config { limits, ..config() });
    let mut calls = bench.turn(["w-1", "w-2", "w-3"].map(|id| received(charge(id))));
    while let Some(call) = calls.pop() {
        calls = bench.turn([answer(&call, 200)]);
        assert!(calls.len() <= 1);
    }
    assert_eq!(outcomes(&bench).len(), 3);
}

#[test]
fn inconsistent_or_unreadable_rows_halt_the_machine() {
    let bench_with_row = |table: Table, key: &[u8], row: &[u8]| {
        let mut bench = bench();
        bench.turn([received(charge("w-1"))]);
        bench.store.rows.insert((table, key.to_vec()), row.to_vec());
        bench
    };
    let key = keys::effect(&super::tenant(), &"w-1".parse().expect("an id"));
    let halt = bench_with_row(Table::EffectOpen, b"\0", b"x").recovered().expect_err("not a position");
    assert!(matches!(halt, Halt::Corrupt { table: Table::EffectOpen, .. }), "{halt}");
    let mut bench = bench_with_row(Table::Effect, &key, b"{}");
    let halt = bench.try_turn([]).expect_err("not a row");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Effect, .. }), "{halt}");
    let mut bench = bench_with_row(Table::EffectOpen, &keys::position(7), &key);
    let halt = bench.try_turn([]).expect_err("one row too many");
    assert!(matches!(&halt, Halt::Broken(broken) if broken.invariant == Invariant::Eff4), "{halt}");
}

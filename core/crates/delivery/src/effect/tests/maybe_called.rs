//! Effects that are refused after an attempt without a response, and what operators can do with them.

use super::{
    Config, Harness, Input, LIMITS, LONG_MS, Output, Phase, TestRunner, assert_nothing_open, charge, command,
    compensable, config, harness, ledger_row, no_response, not_sent, only, operate, outcomes, phase, receipt,
    received, respond, results,
};
use crate::effect::audit::{Verdict, audit};
use crate::effect::operate::CommandResult;
use crate::effect::registry::marks;
use crate::effect::{CircuitState, LedgerRow, Limits};
use cloudlysis_machine::wire::envelope::EffectOutcome;
use cloudlysis_manifest::manifest::KEY_RETENTION_MS;
use serde_json::json;

type Response<'a> = &'a dyn Fn(&Output) -> Input;

fn next_attempt(harness: &mut Harness<TestRunner>) -> Output {
    let (at, _) = harness.deadline().expect("a pause");
    only(harness.advance(at.ms_since(harness.now.mono)))
}

fn reason(harness: &Harness<TestRunner>) -> String {
    let Phase::NeedsAttention { reason } = phase(harness, "w-1") else {
        panic!("{:?}", phase(harness, "w-1"))
    };
    reason
}

/// Requests a retry. Returns the call and the warning in the response.
fn retry_by_operator(harness: &mut Harness<TestRunner>, may_repeat: bool) -> (Output, Option<String>) {
    let call = only(harness.turn([operate::operator_input("w-1", operate::retry(may_repeat))]));
    let Some(CommandResult::Done { operated, .. }) = harness.machine().1.clone() else { panic!("refused") };
    (call, operated.warning)
}

#[test]
pub(super) fn a_refusal_after_an_attempt_without_a_response_is_not_definite() {
    type LoseResponse<'a> = &'a dyn Fn(&mut Harness<TestRunner>, &Output) -> Output;
    let failures: [LoseResponse<'_>; 4] = [
        &|harness, call| {
            harness.turn([no_response(call)]);
            next_attempt(harness)
        },
        &|harness, call| {
            harness.turn([respond(call, 503)]);
            next_attempt(harness)
        },
        &|harness, _| {
            assert_eq!(harness.advance(2_000 + LIMITS.response_slack_ms), []);
            next_attempt(harness)
        },
        &|harness, _| {
            harness.crash();
            only(harness.run_due_timers())
        },
    ];
    let refusals: [Response<'_>; 2] = [&|call| respond(call, 402), &|call| not_sent(call, true)];
    for (lose_response, refuse) in
        failures.iter().flat_map(|lose_response| refusals.map(|refuse| (lose_response, refuse)))
    {
        // The saga can compensate the effect, and learns that it is in doubt.
        let mut harness = harness();
        let call = only(harness.turn([received(compensable("w-1"))]));
        let second = lose_response(&mut harness, &call);
        // Attempts that were not sent or not processed do not end the doubt.
        harness.turn([not_sent(&second, false)]);
        let third = next_attempt(&mut harness);
        harness.turn([respond(&third, 409)]);
        let fourth = next_attempt(&mut harness);
        assert_eq!(harness.turn([refuse(&fourth)]), []);
        let (_, result) = results(&harness).remove(0);
        assert_eq!(
            (&result["result_type"], &result["in_doubt"]),
            (&json!("failed"), &json!(true)),
            "INV-EFF-9"
        );
        let row = ledger_row(&harness, "w-1").expect("a row");
        assert_eq!((row.ambiguous, row.in_doubt, row.call), (1, true, None));
        let doubtful = audit(&harness.store, None, b"", 9).expect("a page").doubtful.remove(0);
        assert_eq!((doubtful.verdict, doubtful.in_doubt), (Verdict::Maybe, true));
        assert_nothing_open(&harness);

        // No saga can compensate the effect, so an operator decides.
        let mut harness = super::harness();
        let call = only(harness.turn([received(charge("w-1"))]));
        let second = lose_response(&mut harness, &call);
        assert_eq!(harness.turn([refuse(&second)]), []);
        assert!(reason(&harness).contains("may have been carried out"), "INV-EFF-9");
        assert_eq!((outcomes(&harness), harness.mark_count(marks::EFFECT_REFUSED_IN_DOUBT)), (vec![], 1));
        assert_nothing_open(&harness);
        let (third, _) = retry_by_operator(&mut harness, false);
        harness.turn([refuse(&third)]);
        assert!(reason(&harness).contains("may have been carried out"), "asking again proves no more");
        harness.turn([operate::operator_input("w-1", operate::settle(EffectOutcome::Failed, json!({})))]);
        let (_, result) = results(&harness).remove(0);
        assert_eq!(
            (&result["result_type"], &result["in_doubt"]),
            (&json!("failed"), &json!(null)),
            "they know"
        );
    }
}

#[test]
fn a_refusal_is_definite_if_all_earlier_attempts_had_a_response() {
    for can_compensate in [true, false] {
        let mut harness = harness();
        let command = if can_compensate { compensable("w-1") } else { charge("w-1") };
        let call = only(harness.turn([received(command)]));
        for status in [409, 423, 425, 429] {
            let call = if status == 409 { call.clone() } else { next_attempt(&mut harness) };
            harness.turn([respond(&call, status)]);
        }
        let call = next_attempt(&mut harness);
        harness.turn([respond(&call, 402)]);
        assert_eq!(
            (outcomes(&harness), results(&harness)[0].1.get("in_doubt")),
            (vec!["w-1 failed".into()], None)
        );
    }
}

#[test]
fn an_effect_is_retried_until_its_time_limit_while_the_service_processes_it() {
    let limits = Limits { circuit: super::CircuitLimits { failures_max: 1, ..LIMITS.circuit }, ..LIMITS };
    for status in [409, 423, 425] {
        let mut harness = Harness::<TestRunner>::new(Config { limits, ..config() });
        let mut call = only(harness.turn([received(command("ping", "w-1"))]));
        let start = harness.now.mono;
        loop {
            assert_eq!(harness.turn([respond(&call, status)]), []);
            assert!(
                harness.machine().0.circuits().all(|(_, state)| state == CircuitState::Closed),
                "it is there"
            );
            if harness.deadline().is_none() {
                break;
            }
            call = next_attempt(&mut harness);
        }
        let passed_ms = harness.now.mono.ms_since(start);
        assert!((super::time::TOTAL_MS - 200..super::time::TOTAL_MS).contains(&passed_ms), "{passed_ms}");
        assert!(reason(&harness).contains("its time limit"));
        assert_eq!(
            ledger_row(&harness, "w-1").map(|row| row.ambiguous),
            Some(0),
            "none of them did anything"
        );
    }
}

#[test]
fn an_at_most_once_effect_is_retried_if_the_service_did_not_process_it() {
    for status in [409, 423, 425, 429] {
        let mut harness = harness();
        let call = only(harness.turn([received(receipt("w-1"))]));
        harness.turn([respond(&call, status)]);
        let call = next_attempt(&mut harness);
        harness.turn([respond(&call, 200)]);
        assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
        assert_eq!(ledger_row(&harness, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((2, 0)));
    }
}

/// Services forget idempotency keys after a day.
#[test]
fn there_are_no_automatic_retries_after_the_key_may_be_forgotten() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-1"))]));
    harness.turn([no_response(&call)]);
    harness.advance_without_waking(KEY_RETENTION_MS - LONG_MS);
    let call = only(harness.run_due_timers());
    harness.turn([no_response(&call)]);
    harness.advance_without_waking(LONG_MS);
    assert_eq!(harness.run_due_timers(), []);
    assert!(reason(&harness).contains("its time limit"));
}

#[test]
fn a_retry_after_the_key_may_be_forgotten_causes_a_warning() {
    for (away_ms, warns) in [(KEY_RETENTION_MS / 2, false), (KEY_RETENTION_MS, true)] {
        let mut harness = harness();
        let mut call = only(harness.turn([received(command("poke", "w-1"))]));
        for _ in 0..2 {
            harness.turn([no_response(&call)]);
            call = next_attempt(&mut harness);
        }
        harness.turn([no_response(&call)]);
        harness.advance_without_waking(away_ms);
        let (call, warning) = retry_by_operator(&mut harness, false);
        assert_eq!(warning.as_ref().is_some_and(|text| text.contains("23 hours")), warns, "{warning:?}");
        // A repeated request gets the same response.
        harness.turn([operate::operator_input("w-1", operate::retry(false))]);
        let Some(CommandResult::Done { operated, .. }) = harness.machine().1.clone() else {
            panic!("refused")
        };
        assert_eq!((operated.changed, operated.warning), (false, warning));
        // If the key was known at the time of the retry, the time limit ends before the service forgets it.
        harness.turn([no_response(&call)]);
        harness.advance_without_waking(KEY_RETENTION_MS / 2 + 1);
        assert_eq!(harness.run_due_timers().len(), usize::from(warns));
    }
}

#[test]
fn there_is_no_warning_if_the_effect_was_not_carried_out() {
    let mut harness = harness();
    let mut call = only(harness.turn([received(command("poke", "w-1"))]));
    for _ in 0..2 {
        harness.turn([not_sent(&call, false)]);
        call = next_attempt(&mut harness);
    }
    harness.turn([respond(&call, 429)]);
    harness.advance_without_waking(3 * KEY_RETENTION_MS);
    assert_eq!(retry_by_operator(&mut harness, false).1, None);
}

#[test]
fn rows_of_earlier_releases_can_be_read() {
    let row = br#"{"effect":"charge","phase":"open","attempts":2,"ambiguous":1,"since":1795231870000,"call":{
        "position":7,"payload":{},"saga":null,"context":CONTEXT}}"#;
    let context = serde_json::to_string(&charge("w-1").context).expect("JSON");
    let row = String::from_utf8_lossy(row).replace("CONTEXT", &context);
    let row = LedgerRow::decode(row.as_bytes()).expect("a row");
    assert_eq!(
        (row.called_at, row.in_doubt, row.call.map(|call| call.can_be_undone)),
        (None, false, Some(false))
    );
}

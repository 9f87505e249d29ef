//! Operator actions on effects. Nothing else changes an effect that needs attention.

use super::{
    CommandResult, Harness, Input, LONG_MS, Operation, Output, Phase, TestRunner, assert_nothing_open,
    charge, command, describe, harness, key, ledger_row, no_response, only, outcomes, phase, receipt,
    received, respond, results, tenant, with_line,
};
use crate::effect::Durable;
use crate::effect::audit::{Counts, audit};
use crate::effect::operate::{EffectAfterCommand, Verb};
use crate::effect::queries::{EffectFilter, Stage, list, list_newest};
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::envelope::{EffectOutcome, PAYLOAD_BYTES_MAX};
use serde_json::{Value, json};

pub(super) fn retry(may_repeat: bool) -> Verb {
    Verb::Retry { may_repeat, reason: Reason::parse("it is back").expect("a reason") }
}

pub(super) fn settle(outcome: EffectOutcome, payload: Value) -> Verb {
    Verb::Settle { outcome, payload, reason: Reason::parse("they say so").expect("a reason") }
}

pub(super) fn operator_input(id: &str, verb: Verb) -> Input {
    let command_id = id.parse().expect("an id");
    Input::OperatorVerb(Box::new(Operation { tenant: tenant(), command_id, verb }))
}

/// Carries out an operator action. Returns its result and the calls that start.
pub(super) fn operate(
    harness: &mut Harness<TestRunner>,
    id: &str,
    verb: Verb,
) -> (Result<EffectAfterCommand, Refusal>, Vec<Output>) {
    let outputs = harness.turn([operator_input(id, verb)]);
    let response = match harness.machine().1.clone().expect("a response") {
        CommandResult::Done { operated, .. } => Ok(operated),
        CommandResult::Refused(refusal) => Err(refusal),
    };
    (response, outputs)
}

fn changed(response: &Result<EffectAfterCommand, Refusal>) -> bool {
    response.as_ref().expect("done").changed
}

pub(super) fn is_conflict(response: &Result<EffectAfterCommand, Refusal>, hint: &str) -> bool {
    matches!(response, Err(Refusal::Conflict { detail }) if detail.contains(hint))
}

fn counts(harness: &Harness<TestRunner>, effect: &str) -> Counts {
    let page = audit(&harness.store, None, b"", 10).expect("a page");
    page.counts
        .get(&effect.parse::<cloudlysis_machine::wire::id::Name>().expect("a name"))
        .cloned()
        .unwrap_or_default()
}

/// The next call that starts.
fn next_attempt(harness: &mut Harness<TestRunner>) -> Output {
    let (at, _) = harness.deadline().expect("a deadline");
    only(harness.advance(at.ms_since(harness.now.mono)))
}

/// Uses all three attempts, without a response.
fn use_up_attempts(harness: &mut Harness<TestRunner>, mut call: Output) {
    for _ in 0..2 {
        harness.turn([no_response(&call)]);
        call = next_attempt(harness);
    }
    assert_eq!(harness.turn([no_response(&call)]), []);
    assert!(matches!(phase(harness, "w-1"), Phase::NeedsAttention { .. }));
    assert_nothing_open(harness);
}

#[test]
fn a_retry_by_an_operator_allows_all_attempts_again_and_keeps_the_key() {
    let mut harness = harness();
    let call = only(harness.turn([received(command("poke", "w-1"))]));
    let expected_key = key(&call).clone();
    use_up_attempts(&mut harness, call);
    harness.advance_without_waking(60 * LONG_MS);
    harness.crash();
    assert_eq!(harness.run_due_timers(), [], "nobody asked for it");
    let (done, calls) = operate(&mut harness, "w-1", retry(false));
    assert!(changed(&done));
    let call = only(calls);
    assert_eq!(
        (describe(std::slice::from_ref(&call)), key(&call)),
        (vec![format!("poke {expected_key} #4")], &expected_key)
    );
    let (done, calls) = operate(&mut harness, "w-1", retry(false));
    assert!(!changed(&done) && calls.is_empty(), "it is called already");
    use_up_attempts(&mut harness, call);
    assert_eq!(ledger_row(&harness, "w-1").map(|row| (row.attempts, row.ambiguous)), Some((6, 6)));
    let (_, calls) = operate(&mut harness, "w-1", retry(false));
    harness.turn([respond(&only(calls), 200)]);
    assert_eq!(
        (outcomes(&harness), counts(&harness, "poke").maybe_twice),
        (vec!["w-1 succeeded".to_owned()], 1)
    );
    assert_eq!(
        operate(&mut harness, "w-1", retry(false)).0,
        Err(Refusal::EffectFinished { id: "w-1".parse().expect("an id") })
    );
}

#[test]
fn a_retry_by_an_operator_restarts_the_time_limit_once() {
    let mut harness = harness();
    let call = only(harness.turn([received(command("ping", "w-1"))]));
    harness.turn([no_response(&call)]);
    harness.advance_without_waking(super::time::TOTAL_MS);
    harness.run_due_timers();
    assert!(matches!(phase(&harness, "w-1"), Phase::NeedsAttention { .. }));
    harness.advance_without_waking(60 * LONG_MS);
    let (_, calls) = operate(&mut harness, "w-1", retry(false));
    harness.turn([no_response(&only(calls))]);
    let call = next_attempt(&mut harness);
    harness.turn([no_response(&call)]);
    harness.advance_without_waking(super::time::TOTAL_MS);
    assert_eq!(harness.run_due_timers(), [], "INV-EFF-6");
    assert!(matches!(phase(&harness, "w-1"), Phase::NeedsAttention { .. }));
}

#[test]
pub(super) fn an_ambiguous_at_most_once_effect_is_retried_only_if_the_operator_allows_it() {
    let mut harness = harness();
    let call = only(harness.turn([received(receipt("w-1"))]));
    harness.turn([no_response(&call)]);
    harness.crash();
    assert_eq!(harness.machine().0.durable(), Durable { open: 0, parked: 1 });
    let (refused, calls) = operate(&mut harness, "w-1", retry(false));
    assert!(calls.is_empty(), "INV-EFF-5");
    assert!(is_conflict(&refused, "may_repeat"), "{refused:?}");
    let (done, calls) = operate(&mut harness, "w-1", retry(true));
    assert!(changed(&done));
    harness.turn([no_response(&only(calls))]);
    assert!(matches!(phase(&harness, "w-1"), Phase::NeedsAttention { .. }), "once said is not forever");
    assert!(is_conflict(&operate(&mut harness, "w-1", retry(false)).0, "may_repeat"));
}

#[test]
pub(super) fn the_result_set_by_an_operator_is_sent_once() {
    let mut harness = harness();
    let call = only(harness.turn([received(receipt("w-1"))]));
    harness.turn([no_response(&call)]);
    let succeeded = || settle(EffectOutcome::Succeeded, json!({ "id": "p-7" }));
    let (done, calls) = operate(&mut harness, "w-1", succeeded());
    assert!(changed(&done) && calls.is_empty());
    let results = results(&harness);
    assert_eq!(results.len(), 1, "INV-EFF-4");
    assert_eq!((&results[0].0[..], &results[0].1["payload"]), ("w-1", &json!({ "id": "p-7" })));
    harness.crash();
    assert!(!changed(&operate(&mut harness, "w-1", succeeded()).0), "asked again, it is done once");
    for verb in [retry(true), settle(EffectOutcome::Failed, json!({}))] {
        assert!(matches!(operate(&mut harness, "w-1", verb).0, Err(Refusal::EffectFinished { .. })));
    }
    harness.turn([respond(&call, 200), received(receipt("w-1"))]);
    assert_eq!(outcomes(&harness), ["w-1 succeeded"]);
    let row = ledger_row(&harness, "w-1").expect("a row");
    assert_eq!(
        (row.call, row.intervention.map(|intervention| intervention.reason)),
        (None, Some("they say so".to_owned()))
    );
    assert_eq!(counts(&harness, "send_receipt"), Counts { by_hand: 1, ..Counts::default() });
    assert_nothing_open(&harness);
}

#[test]
fn an_operator_can_settle_a_waiting_effect_but_not_one_in_flight() {
    let mut harness = harness();
    let busy =
        harness.turn([received(with_line("ring", "a", "w-1")), received(with_line("ring", "a", "w-2"))]);
    assert_eq!(busy.len(), 2);
    // In the queue of its throttle, without capacity for a call, and on disk.
    let more = [with_line("ring", "a", "w-3"), charge("w-4"), charge("w-5"), charge("w-6")];
    assert_eq!(harness.turn(more.map(received)), []);
    let failed = || settle(EffectOutcome::Failed, json!({ "why": "withdrawn" }));
    assert!(is_conflict(&operate(&mut harness, "w-1", failed()).0, "in flight"));
    for id in ["w-3", "w-4", "w-6"] {
        assert!(changed(&operate(&mut harness, id, failed()).0), "{id}");
    }
    // During the backoff after an attempt.
    let calls = harness.turn([no_response(&busy[0])]);
    assert_eq!(describe(&calls), ["charge_card acme:w-5 #1"]);
    assert!(changed(&operate(&mut harness, "w-1", failed()).0));
    harness.turn([respond(&busy[1], 200), respond(&calls[0], 200)]);
    assert_eq!(harness.advance(LONG_MS), []);
    assert_eq!(
        outcomes(&harness),
        ["w-3 failed", "w-4 failed", "w-6 failed", "w-1 failed", "w-2 succeeded", "w-5 succeeded"]
    );
    assert_nothing_open(&harness);
}

#[test]
fn unknown_effects_and_payloads_that_are_too_large_are_refused() {
    let mut harness = harness();
    assert!(matches!(operate(&mut harness, "w-9", retry(false)).0, Err(Refusal::NotFound { .. })));
    let call = only(harness.turn([received(receipt("w-1"))]));
    harness.turn([no_response(&call)]);
    let large = json!("x".repeat(PAYLOAD_BYTES_MAX));
    let deep = (0..121).fold(json!(1), |inner, _| json!([inner]));
    for payload in [large, deep] {
        let refused = operate(&mut harness, "w-1", settle(EffectOutcome::Succeeded, payload)).0;
        assert!(matches!(refused, Err(Refusal::Invalid { field: "payload", .. })), "{refused:?}");
    }
    assert_eq!(outcomes(&harness), Vec::<String>::new());
}

#[test]
fn effects_are_listed_in_pages_by_name_and_stage() {
    let mut harness = harness();
    let call = only(harness.turn([received(receipt("w-1"))]));
    harness.turn([no_response(&call)]);
    let call = only(harness.turn([received(charge("w-2"))]));
    harness.turn([respond(&call, 200), received(charge("w-3"))]);
    let ids = |filter: &EffectFilter, from: &[u8], limit| {
        let page = list(&harness.store, filter, from, limit).expect("a page");
        let ids: Vec<String> = page.effects.iter().map(|listed| listed.command_id.to_string()).collect();
        (ids, page.next)
    };
    let (first, next_key) = ids(&EffectFilter::default(), b"", 2);
    assert_eq!(first, ["w-1", "w-2"]);
    assert_eq!(ids(&EffectFilter::default(), &next_key.expect("more"), 2), (vec!["w-3".to_owned()], None));
    for (stage, id) in [(Stage::NeedsAttention, "w-1"), (Stage::Settled, "w-2"), (Stage::Open, "w-3")] {
        let filter = EffectFilter { stage: Some(stage), ..EffectFilter::default() };
        assert_eq!(ids(&filter, b"", 9).0, [id], "{stage:?}");
    }
    let filter =
        EffectFilter { effect: Some("charge_card".parse().expect("a name")), ..EffectFilter::default() };
    assert_eq!(ids(&filter, b"", 9).0, ["w-2", "w-3"]);
    let filter = EffectFilter { tenant: Some("other".parse().expect("a tenant")), ..EffectFilter::default() };
    assert_eq!(ids(&filter, b"", 9), (vec![], None));
}

#[test]
fn a_list_of_open_effects_reads_no_settled_one() {
    let mut harness = harness();
    let call = only(harness.turn([received(charge("w-2"))]));
    harness.turn([respond(&call, 200)]);
    harness.turn(["w-4", "w-1", "w-3"].map(|id| received(charge(id))));
    let settled = crate::effect::keys::effect(&tenant(), &"w-2".parse().expect("an id"));
    harness.store.rows.insert((Table::Effect, settled), b"unreadable".to_vec());

    let open = EffectFilter { stage: Some(Stage::Open), ..EffectFilter::default() };
    for (is_backwards, expected) in [(false, "w-1 w-3 w-4"), (true, "w-4 w-3 w-1")] {
        let read = if is_backwards { list_newest } else { list };
        let first = read(&harness.store, &open, b"", 2).expect("a page");
        let second = read(&harness.store, &open, &first.next.expect("more"), 2).expect("a page");
        let effects = first.effects.iter().chain(&second.effects);
        assert_eq!(effects.map(|listed| listed.command_id.as_str()).collect::<Vec<_>>().join(" "), expected);
        assert_eq!(second.next, None);
    }
    assert!(list(&harness.store, &EffectFilter::default(), b"", 9).is_err());
}

#[test]
pub(super) fn an_attempt_interrupted_by_a_crash_is_ambiguous_even_without_a_definition() {
    let mut harness = harness();
    only(harness.turn([received(charge("w-1"))]));
    let config = super::Config { definitions: std::collections::BTreeMap::new(), ..super::config() };
    let mut harness = Harness::with(harness.store, config);
    assert_eq!(harness.run_due_timers(), []);
    assert!(matches!(phase(&harness, "w-1"), Phase::NeedsAttention { .. }));
    assert_eq!(
        ledger_row(&harness, "w-1").map(|row| (row.attempts, row.ambiguous)),
        Some((1, 1)),
        "INV-EFF-5"
    );
    assert_eq!(counts(&harness, "charge_card"), Counts { maybe: 1, ..Counts::default() });
}

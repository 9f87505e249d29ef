//! Tests of each arrow in the diagram of the module, and of its invariants.

use super::{
    Committed, Config, Entry, Found, Harness, Input, LIMITS, Output, Relay, command, config, conflict, done,
    enqueued, harness, message, not_now, result, settled, summary, token, unknown, waiting,
};
use crate::outbox::registry::{invariants, marks};
use crate::outbox::{self, CommandRefused, Limits, SubjectEnd, Timer, keys};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::marks::Mark;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::headers;
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use cloudlysis_manifest::program::contract::Refusal;

/// The only output of a turn.
fn only(mut outputs: Vec<Output>) -> Output {
    assert_eq!(outputs.len(), 1, "{outputs:?}");
    outputs.remove(0)
}

fn enqueue(harness: &mut Harness<Relay>, entries: impl IntoIterator<Item = Entry>) -> Vec<Output> {
    harness.turn(entries.into_iter().map(enqueued))
}

/// The next attempt, after the longest possible pause.
fn next_attempt(harness: &mut Harness<Relay>) -> Output {
    only(harness.advance(LIMITS.backoff_ms_max))
}

fn refused(output: &Output, refusal: PublishRefused) -> Input {
    let outcome = Outcome::Refused(refusal);
    Input::Outbox(outbox::Input::PublishResponded { token: token(output), outcome })
}

fn looked(output: &Output, found: Found) -> Input {
    Input::Outbox(outbox::Input::MessageRead { token: token(output), outcome: Outcome::Done(found) })
}

fn nothing_waits(harness: &Harness<Relay>) {
    assert_eq!((harness.machine().0.depth(), harness.deadline()), (0, None));
    assert!(waiting(harness).is_empty());
}

#[test]
fn a_message_is_stored_published_and_then_removed() {
    let mut harness = harness();
    let publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    assert_eq!(summary(std::slice::from_ref(&publish)), ["publish w-1"]);
    assert_eq!(waiting(&harness), [(0, message("o-1", "w-1"))].into());
    let give_up_at = Mono::ZERO.plus_ms(LIMITS.attempt_timeout_ms);
    assert_eq!((harness.machine().0.in_flight(), harness.deadline()), (1, Some((give_up_at, Timer::Retry))));
    assert_eq!(harness.turn([done(&publish, 7)]), []);
    assert_eq!(settled(&harness), ["w-1 published 7"]);
    nothing_waits(&harness);
}

#[test]
pub(super) fn the_response_to_a_command_ends_its_entry() {
    let mut harness = harness();
    let outputs = enqueue(&mut harness, [command("o-1", "w-1"), command("o-2", "w-2")]);
    assert_eq!(summary(&outputs), ["submit w-1", "submit w-2"]);
    let refusal = Refusal::new("out_of_stock", "none");
    let outcome = Outcome::Refused(CommandRefused::Refusal(refusal));
    let refused = Input::Outbox(outbox::Input::CommandResponded { token: token(&outputs[1]), outcome });
    harness.turn([refused, done(&outputs[0], 3)]);
    assert_eq!(settled(&harness), ["w-2 refused out_of_stock", "w-1 accepted 3 v3"]);
    nothing_waits(&harness);
}

#[test]
fn a_message_that_is_too_large_is_refused() {
    let mut harness = harness();
    let publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    harness.turn([refused(&publish, PublishRefused::TooLarge)]);
    assert_eq!(settled(&harness), ["w-1 refused too_large"]);
    nothing_waits(&harness);
}

#[test]
pub(super) fn an_entry_without_a_definite_response_is_retried_after_a_pause() {
    let misconfigured = PublishRefused::Misconfigured { err_code: 10_060, description: "no".into() };
    type Response<'a> = &'a dyn Fn(&Output) -> Input;
    let responses: [(Response<'_>, Mark); 4] = [
        (&unknown, marks::OUTBOX_RETRY_UNKNOWN),
        (&not_now, marks::OUTBOX_RETRY_BUSY),
        (&|output| refused(output, PublishRefused::Full), marks::OUTBOX_RETRY_BUSY),
        (&|output| refused(output, misconfigured.clone()), marks::OUTBOX_RETRY_BUSY),
    ];
    for (respond, mark) in responses {
        let mut harness = harness();
        let mut attempt = only(enqueue(&mut harness, [message("o-1", "w-1")]));
        for attempts in 1..12 {
            assert_eq!(harness.turn([respond(&attempt)]), [], "not at once");
            let pause = harness.deadline().expect("tries again").0.ms_since(harness.now.mono);
            assert!((1..=LIMITS.backoff_ms_max).contains(&pause), "{pause}");
            assert!(attempts > 1 || pause <= LIMITS.backoff_ms, "the first pause is short: {pause}");
            assert_eq!(harness.advance(pause - 1), []);
            let next = only(harness.advance(1));
            assert_ne!(token(&next), token(&attempt), "every attempt has a name of its own");
            attempt = next;
            assert_eq!(harness.mark_count(mark), attempts);
        }
        assert_eq!(waiting(&harness).len(), 1, "INV-OUT-2");
        harness.turn([done(&attempt, 1)]);
        nothing_waits(&harness);
    }
}

#[test]
fn an_attempt_without_a_response_times_out() {
    let mut harness = harness();
    let first = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    assert_eq!(harness.advance(LIMITS.attempt_timeout_ms), []);
    assert_eq!((harness.machine().0.in_flight(), harness.mark_count(marks::OUTBOX_RETRY_UNKNOWN)), (0, 1));
    let second = next_attempt(&mut harness);
    assert_eq!(harness.turn([done(&first, 1)]), [], "too late");
    assert_eq!((settled(&harness), harness.mark_count(marks::OUTBOX_STALE)), (vec![], 1));
    harness.turn([done(&second, 1)]);
    assert_eq!(settled(&harness), ["w-1 published 1"]);
}

#[test]
pub(super) fn every_attempt_has_the_message_id_of_its_entry() {
    let mut harness = harness();
    let mut attempt = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    for _ in 0..3 {
        let Output::Publish { subject, headers: message_headers, .. } = &attempt else {
            panic!("{attempt:?}")
        };
        assert_eq!(subject, "tenant.acme.effect.charge_card.w-1");
        assert_eq!(message_headers.get(headers::NATS_MSG_ID), Some(subject.as_str()), "INV-OUT-3");
        assert_eq!(message_headers.get(headers::NATS_EXPECTED_STREAM), Some("WORKFLOW_COMMANDS"));
        assert_eq!(message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE), Some("0"));
        assert_eq!(message_headers.get(headers::TENANT_ID), Some("acme"));
        harness.turn([unknown(&attempt)]);
        harness.crash();
        attempt = only(harness.run_due_timers());
    }
    let Output::Publish { headers: message_headers, .. } = only(enqueue(&mut harness, [result("w-2")]))
    else {
        panic!()
    };
    assert_eq!(message_headers.get(headers::NATS_EXPECTED_STREAM), Some("WORKFLOW_EVENTS"));
}

#[test]
pub(super) fn after_a_conflict_the_message_on_the_subject_is_read() {
    let own_id = "tenant.acme.effect.charge_card.w-1";
    let message_of = |msg_id: Option<&str>| Found::Message { seq: 4, msg_id: msg_id.map(str::to_owned) };
    for (found, end, mark) in [
        (message_of(Some(own_id)), "w-1 published 4", marks::OUTBOX_FOUND_OWN),
        (message_of(Some("other")), "w-1 refused subject_taken", marks::OUTBOX_FOREIGN),
        (message_of(None), "w-1 refused subject_taken", marks::OUTBOX_FOREIGN),
    ] {
        let mut harness = harness();
        let publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
        let look = only(harness.turn([conflict(&publish)]));
        assert_eq!(summary(std::slice::from_ref(&look)), ["look w-1"], "INV-OUT-6");
        // Later messages on the subject may be of other clients. Ours can only be the first.
        assert!(matches!(&look, Output::ReadMessage { place: SubjectEnd::First, .. }), "{look:?}");
        assert_eq!((settled(&harness), harness.machine().0.in_flight()), (vec![], 1));
        harness.turn([looked(&look, found)]);
        assert_eq!((settled(&harness), harness.mark_count(mark)), (vec![end.into()], 1));
        nothing_waits(&harness);
    }
}

#[test]
fn a_message_is_published_again_if_its_subject_is_empty_or_cannot_be_read() {
    let mut harness = harness();
    let mut publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    for respond in [&unknown as &dyn Fn(&Output) -> Input, &not_now] {
        let look = only(harness.turn([conflict(&publish)]));
        assert_eq!(harness.turn([respond(&look)]), []);
        publish = next_attempt(&mut harness);
        assert_eq!(summary(std::slice::from_ref(&publish)), ["publish w-1"]);
    }
    only(harness.turn([conflict(&publish)]));
    assert_eq!(harness.advance(LIMITS.attempt_timeout_ms), [], "a look may stay without answer too");
    assert_eq!(summary(&[next_attempt(&mut harness)]), ["publish w-1"]);
}

#[test]
pub(super) fn the_entries_of_a_lane_are_sent_in_order_and_one_at_a_time() {
    let mut harness = harness();
    let first = enqueue(&mut harness, [message("o-1", "w-1"), command("o-1", "w-2"), message("o-1", "w-3")]);
    assert_eq!(summary(&first), ["publish w-1"], "INV-OUT-1");
    assert_eq!(harness.mark_count(marks::OUTBOX_LANE_BLOCKED), 2);
    harness.turn([unknown(&first[0])]);
    assert_eq!(
        summary(&enqueue(&mut harness, [message("o-2", "w-4")])),
        ["publish w-4"],
        "lanes do not wait"
    );
    let retry = next_attempt(&mut harness);
    let second = harness.turn([done(&retry, 1)]);
    assert_eq!(summary(&second), ["submit w-2"]);
    let third = harness.turn([done(&second[0], 2)]);
    assert_eq!(summary(&third), ["publish w-3"]);
}

#[test]
fn a_refused_entry_does_not_block_its_lane() {
    let mut harness = harness();
    let first = only(enqueue(&mut harness, [message("o-1", "w-1"), message("o-1", "w-2")]));
    assert_eq!(summary(&harness.turn([refused(&first, PublishRefused::TooLarge)])), ["publish w-2"]);
}

#[test]
fn the_number_of_entries_in_flight_is_limited() {
    let mut harness = harness();
    let entries = ["w-1", "w-2", "w-3", "w-4", "w-5", "w-6", "w-7"].map(result);
    let mut outputs = enqueue(&mut harness, entries);
    assert_eq!(summary(&outputs), ["publish w-1", "publish w-2"], "INV-OUT-4");
    assert_eq!(harness.mark_count(marks::OUTBOX_WINDOW_FULL), 3, "four are tracked, the rest is on disk");
    let mut order = Vec::new();
    while !outputs.is_empty() {
        let attempt = outputs.remove(0);
        assert!(harness.machine().0.in_flight() <= LIMITS.in_flight_max);
        order.extend(summary(std::slice::from_ref(&attempt)));
        outputs.extend(harness.turn([done(&attempt, 1)]));
    }
    assert_eq!(order.join(", "), (1..=7).map(|n| format!("publish w-{n}")).collect::<Vec<_>>().join(", "));
    nothing_waits(&harness);
}

#[test]
fn an_entry_in_backoff_is_not_in_flight() {
    let mut harness = harness();
    let outputs = enqueue(&mut harness, ["w-1", "w-2", "w-3"].map(result));
    assert_eq!(summary(&harness.turn([unknown(&outputs[0])])), ["publish w-3"]);
}

#[test]
fn entries_in_flight_at_a_crash_are_sent_again() {
    let mut harness = harness();
    let first = only(enqueue(&mut harness, [message("o-1", "w-1"), message("o-1", "w-2")]));
    harness.crash();
    let retry = harness.run_due_timers();
    assert_eq!(summary(&retry), ["publish w-1"]);
    assert_ne!(token(&retry[0]).incarnation, token(&first).incarnation);
    assert_eq!(harness.turn([done(&first, 1)]), [], "a response for an earlier life");
    assert_eq!(waiting(&harness).len(), 2);
    assert_eq!(summary(&harness.turn([done(&retry[0], 1)])), ["publish w-2"]);
}

#[test]
fn an_entry_whose_commit_failed_is_not_sent() {
    for (landed, sent) in [(Committed::Yes, vec!["publish w-1"]), (Committed::No, vec![])] {
        let mut harness = harness();
        assert_eq!(harness.turn_without_response(landed, [enqueued(message("o-1", "w-1"))]), []);
        assert_eq!(summary(&harness.run_due_timers()), sent);
    }
}

#[test]
fn a_response_whose_commit_failed_is_found_again() {
    let mut harness = harness();
    let publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    harness.turn_without_response(Committed::No, [done(&publish, 7)]);
    let retry = only(harness.run_due_timers());
    let look = only(harness.turn([conflict(&retry)]));
    harness.turn([done(&look, 7)]);
    assert_eq!(settled(&harness), ["w-1 published 7"]);
}

#[test]
pub(super) fn positions_are_never_reused() {
    let mut harness = harness();
    let publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    harness.turn([done(&publish, 1)]);
    harness.crash();
    enqueue(&mut harness, [message("o-1", "w-2")]);
    assert_eq!(waiting(&harness).into_keys().collect::<Vec<_>>(), [1], "INV-OUT-5");
}

#[test]
pub(super) fn a_restart_with_gaps_after_the_last_entry_does_not_spin() {
    let mut harness = harness();
    let outputs = enqueue(&mut harness, ["w-1", "w-2", "w-3"].map(result));
    let third = harness.turn([done(&outputs[1], 2)]);
    harness.turn([done(&third[0], 3)]);
    harness.crash();
    assert_eq!(summary(&harness.run_due_timers()), ["publish w-1"]);
    assert_ne!(harness.deadline(), Some((Mono::ZERO, Timer::Retry)), "there is nothing to read from disk");
    assert_eq!(summary(&enqueue(&mut harness, [result("w-4")])), ["publish w-4"]);
    assert_eq!(harness.mark_count(marks::OUTBOX_WINDOW_FULL), 0);
}

#[test]
pub(super) fn a_response_to_an_unknown_attempt_changes_nothing() {
    let mut harness = harness();
    let publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    let before = harness.machine().clone();
    let token = Token { incarnation: 0, seq: 1 };
    let outcome = Outcome::Done(Published { seq: 9, duplicate: false });
    harness.turn([Input::Outbox(outbox::Input::PublishResponded { token, outcome })]);
    assert_eq!((harness.machine(), harness.mark_count(marks::OUTBOX_STALE)), (&before, 1));
    harness.turn([done(&publish, 1), done(&publish, 1)]);
    assert_eq!(settled(&harness), ["w-1 published 1"], "a response told twice is heard once");
}

#[test]
fn a_tail_that_is_not_after_the_last_row_halts() {
    let mut harness = harness();
    enqueue(&mut harness, [message("o-1", "w-1")]);
    harness.store.rows.insert((Table::Meta, b"outbox_tail".to_vec()), keys::position(0).to_vec());
    let halt = harness.recovered().expect_err("reuses a position");
    assert!(matches!(&halt, Halt::Broken(broken) if broken.invariant == invariants::OUT_5), "{halt}");
}

#[test]
fn unreadable_rows_halt() {
    let corrupt = |key: &[u8], row: &[u8]| {
        let mut harness = harness();
        enqueue(&mut harness, ["w-1", "w-2", "w-3", "w-4"].map(result));
        harness.store.rows.insert((Table::Outbox, key.to_vec()), row.to_vec());
        harness
    };
    let acme = cloudlysis_machine::wire::id::TenantId::parse("acme").expect("a tenant");
    let halt = corrupt(b"key", b"{}").recovered().expect_err("not a position");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Outbox, .. }), "{halt}");
    let third = keys::outbox(&acme, 2);
    let halt = corrupt(&third, b"e {}").recovered().err();
    assert_eq!(halt, None, "what is not needed is not read");
    let mut harness = corrupt(&third, b"e {}");
    harness.crash();
    let halt = harness.try_turn([]).expect_err("not an entry");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Outbox, .. }), "{halt}");
}

#[test]
fn everything_is_sent_with_limits_of_one() {
    let limits = Limits { in_flight_max: 1, tracked_max: 1, tracked_tenant_max: 1, ..LIMITS };
    let mut harness = Harness::<Relay>::new(Config { limits, ..config() });
    let mut outputs = enqueue(&mut harness, [message("o-1", "w-1"), message("o-2", "w-2"), result("w-3")]);
    while let Some(attempt) = outputs.pop() {
        outputs = harness.turn([done(&attempt, 1)]);
        assert!(outputs.len() <= 1);
    }
    assert_eq!(settled(&harness), ["w-1 published 1", "w-2 published 1", "w-3 result published 1"]);
}

#[test]
pub(super) fn nothing_is_sent_or_settled_while_the_relay_is_suspended() {
    let mut harness = harness();
    let outputs = enqueue(&mut harness, [message("o-1", "w-1"), command("o-2", "w-2")]);
    assert_eq!(summary(&outputs), ["publish w-1", "submit w-2"]);
    assert_eq!(harness.turn([Input::Hold(true), done(&outputs[0], 7), done(&outputs[1], 8)]), []);
    assert_eq!(enqueue(&mut harness, [message("o-3", "w-3")]), []);
    assert_eq!((harness.mark_count(marks::OUTBOX_HELD), waiting(&harness).len()), (2, 3), "INV-OUT-2");
    assert_eq!(harness.advance(LIMITS.backoff_ms_max), [], "held back, and not spinning");
    assert_eq!(harness.deadline(), None);

    let outputs = harness.turn([Input::Hold(false)]);
    assert_eq!(summary(&outputs), ["publish w-1", "submit w-2"]);
    let look = only(harness.turn([conflict(&outputs[0])]));
    assert_eq!(summary(std::slice::from_ref(&look)), ["look w-1"]);
    let third = harness.turn([done(&look, 7), done(&outputs[1], 8)]);
    assert_eq!(
        (summary(&third), settled(&harness)),
        (vec!["publish w-3".into()], vec!["w-1 published 7".into(), "w-2 accepted 8 v8".into()])
    );
    harness.turn([done(&third[0], 9)]);
    nothing_waits(&harness);
}

#[test]
fn on_hold_a_refusal_ends_an_entry_and_a_found_message_does_not() {
    let mut harness = harness();
    let publish = only(enqueue(&mut harness, [message("o-1", "w-1")]));
    let look = only(harness.turn([conflict(&publish)]));
    assert_eq!(harness.turn([Input::Hold(true), done(&look, 7)]), []);
    assert_eq!((settled(&harness), harness.mark_count(marks::OUTBOX_HELD)), (vec![], 1));
    assert_eq!(harness.turn([Input::Hold(false)]), []);
    let publish = next_attempt(&mut harness);
    harness.turn([Input::Hold(true), refused(&publish, PublishRefused::TooLarge)]);
    assert_eq!(settled(&harness), ["w-1 refused too_large"]);
}

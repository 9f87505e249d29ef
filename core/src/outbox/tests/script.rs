//! Tests of each arrow in the diagram of the module, and of its invariants.

use super::{
    Bench, Committed, Config, Effect, Entry, Found, Input, LIMITS, Relay, bench, command, config, conflict,
    done, enqueued, message, not_now, result, settled, summary, token, unknown, waiting,
};
use crate::halt::Halt;
use crate::invariants::Invariant;
use crate::marks::Mark;
use crate::outbox::{self, CommandRefused, Limits, SubjectEnd, Timer};
use crate::outcome::{Outcome, Token};
use crate::program::contract::Refusal;
use crate::store::Table;
use crate::time::Mono;
use crate::wire::answer::{PublishRefused, Published};
use crate::wire::headers;
use crate::wire::keys;

/// The only effect of a turn.
fn only(mut effects: Vec<Effect>) -> Effect {
    assert_eq!(effects.len(), 1, "{effects:?}");
    effects.remove(0)
}

fn enqueue(bench: &mut Bench<Relay>, entries: impl IntoIterator<Item = Entry>) -> Vec<Effect> {
    bench.turn(entries.into_iter().map(enqueued))
}

/// The next attempt, after the longest possible pause.
fn next_attempt(bench: &mut Bench<Relay>) -> Effect {
    only(bench.advance(LIMITS.backoff_ms_max))
}

fn refused(effect: &Effect, refusal: PublishRefused) -> Input {
    let outcome = Outcome::Refused(refusal);
    Input::Outbox(outbox::Input::PublishAnswered { token: token(effect), outcome })
}

fn looked(effect: &Effect, found: Found) -> Input {
    Input::Outbox(outbox::Input::MessageRead { token: token(effect), outcome: Outcome::Done(found) })
}

fn nothing_waits(bench: &Bench<Relay>) {
    assert_eq!((bench.machine().0.depth(), bench.deadline()), (0, None));
    assert!(waiting(bench).is_empty());
}

#[test]
fn a_message_is_stored_published_and_then_removed() {
    let mut bench = bench();
    let publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    assert_eq!(summary(std::slice::from_ref(&publish)), ["publish w-1"]);
    assert_eq!(waiting(&bench), [(0, message("o-1", "w-1"))].into());
    let give_up_at = Mono::ZERO.plus_ms(LIMITS.attempt_timeout_ms);
    assert_eq!((bench.machine().0.in_flight(), bench.deadline()), (1, Some((give_up_at, Timer::Retry))));
    assert_eq!(bench.turn([done(&publish, 7)]), []);
    assert_eq!(settled(&bench), ["w-1 published 7"]);
    nothing_waits(&bench);
}

#[test]
pub(super) fn the_answer_to_a_command_ends_its_entry() {
    let mut bench = bench();
    let effects = enqueue(&mut bench, [command("o-1", "w-1"), command("o-2", "w-2")]);
    assert_eq!(summary(&effects), ["submit w-1", "submit w-2"]);
    let refusal = Refusal::new("out_of_stock", "none");
    let outcome = Outcome::Refused(CommandRefused::Refusal(refusal));
    let refused = Input::Outbox(outbox::Input::CommandAnswered { token: token(&effects[1]), outcome });
    bench.turn([refused, done(&effects[0], 3)]);
    assert_eq!(settled(&bench), ["w-2 refused out_of_stock", "w-1 accepted 3 v3"]);
    nothing_waits(&bench);
}

#[test]
fn a_message_that_is_too_large_is_refused() {
    let mut bench = bench();
    let publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    bench.turn([refused(&publish, PublishRefused::TooLarge)]);
    assert_eq!(settled(&bench), ["w-1 refused too_large"]);
    nothing_waits(&bench);
}

#[test]
pub(super) fn an_entry_without_a_definite_answer_is_retried_after_a_pause() {
    let misconfigured = PublishRefused::Misconfigured { err_code: 10_060, description: "no".into() };
    type Answer<'a> = &'a dyn Fn(&Effect) -> Input;
    let answers: [(Answer<'_>, Mark); 4] = [
        (&unknown, Mark::OutboxRetryUnknown),
        (&not_now, Mark::OutboxRetryBusy),
        (&|effect| refused(effect, PublishRefused::Full), Mark::OutboxRetryBusy),
        (&|effect| refused(effect, misconfigured.clone()), Mark::OutboxRetryBusy),
    ];
    for (answer, mark) in answers {
        let mut bench = bench();
        let mut attempt = only(enqueue(&mut bench, [message("o-1", "w-1")]));
        for attempts in 1..12 {
            assert_eq!(bench.turn([answer(&attempt)]), [], "not at once");
            let pause = bench.deadline().expect("tries again").0.ms_since(bench.now.mono);
            assert!((1..=LIMITS.backoff_ms_max).contains(&pause), "{pause}");
            assert!(attempts > 1 || pause <= LIMITS.backoff_ms, "the first pause is short: {pause}");
            assert_eq!(bench.advance(pause - 1), []);
            let next = only(bench.advance(1));
            assert_ne!(token(&next), token(&attempt), "every attempt has a name of its own");
            attempt = next;
            assert_eq!(bench.mark_count(mark), attempts);
        }
        assert_eq!(waiting(&bench).len(), 1, "INV-OUT-2");
        bench.turn([done(&attempt, 1)]);
        nothing_waits(&bench);
    }
}

#[test]
fn an_attempt_without_an_answer_times_out() {
    let mut bench = bench();
    let first = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    assert_eq!(bench.advance(LIMITS.attempt_timeout_ms), []);
    assert_eq!((bench.machine().0.in_flight(), bench.mark_count(Mark::OutboxRetryUnknown)), (0, 1));
    let second = next_attempt(&mut bench);
    assert_eq!(bench.turn([done(&first, 1)]), [], "too late");
    assert_eq!((settled(&bench), bench.mark_count(Mark::OutboxStale)), (vec![], 1));
    bench.turn([done(&second, 1)]);
    assert_eq!(settled(&bench), ["w-1 published 1"]);
}

#[test]
pub(super) fn every_attempt_has_the_message_id_of_its_entry() {
    let mut bench = bench();
    let mut attempt = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    for _ in 0..3 {
        let Effect::Publish { subject, headers: message_headers, .. } = &attempt else {
            panic!("{attempt:?}")
        };
        assert_eq!(subject, "tenant.acme.effect.charge_card.w-1");
        assert_eq!(message_headers.get(headers::NATS_MSG_ID), Some(subject.as_str()), "INV-OUT-3");
        assert_eq!(message_headers.get(headers::NATS_EXPECTED_STREAM), Some("WORKFLOW_COMMANDS"));
        assert_eq!(message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE), Some("0"));
        assert_eq!(message_headers.get(headers::TENANT_ID), Some("acme"));
        bench.turn([unknown(&attempt)]);
        bench.crash();
        attempt = only(bench.run_due_timers());
    }
    let Effect::Publish { headers: message_headers, .. } = only(enqueue(&mut bench, [result("w-2")])) else {
        panic!()
    };
    assert_eq!(message_headers.get(headers::NATS_EXPECTED_STREAM), Some("WORKFLOW_EVENTS"));
}

#[test]
pub(super) fn after_a_conflict_the_message_on_the_subject_is_read() {
    let own_id = "tenant.acme.effect.charge_card.w-1";
    let message_of = |msg_id: Option<&str>| Found::Message { seq: 4, msg_id: msg_id.map(str::to_owned) };
    for (found, end, mark) in [
        (message_of(Some(own_id)), "w-1 published 4", Mark::OutboxFoundOwn),
        (message_of(Some("other")), "w-1 refused subject_taken", Mark::OutboxForeign),
        (message_of(None), "w-1 refused subject_taken", Mark::OutboxForeign),
    ] {
        let mut bench = bench();
        let publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
        let look = only(bench.turn([conflict(&publish)]));
        assert_eq!(summary(std::slice::from_ref(&look)), ["look w-1"], "INV-OUT-6");
        // Later messages on the subject may be of other clients. Ours can only be the first.
        assert!(matches!(&look, Effect::ReadMessage { place: SubjectEnd::First, .. }), "{look:?}");
        assert_eq!((settled(&bench), bench.machine().0.in_flight()), (vec![], 1));
        bench.turn([looked(&look, found)]);
        assert_eq!((settled(&bench), bench.mark_count(mark)), (vec![end.into()], 1));
        nothing_waits(&bench);
    }
}

#[test]
fn a_message_is_published_again_if_its_subject_is_empty_or_cannot_be_read() {
    let mut bench = bench();
    let mut publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    for answer in [&unknown as &dyn Fn(&Effect) -> Input, &not_now] {
        let look = only(bench.turn([conflict(&publish)]));
        assert_eq!(bench.turn([answer(&look)]), []);
        publish = next_attempt(&mut bench);
        assert_eq!(summary(std::slice::from_ref(&publish)), ["publish w-1"]);
    }
    only(bench.turn([conflict(&publish)]));
    assert_eq!(bench.advance(LIMITS.attempt_timeout_ms), [], "a look may stay without answer too");
    assert_eq!(summary(&[next_attempt(&mut bench)]), ["publish w-1"]);
}

#[test]
pub(super) fn the_entries_of_a_lane_are_sent_in_order_and_one_at_a_time() {
    let mut bench = bench();
    let first = enqueue(&mut bench, [message("o-1", "w-1"), command("o-1", "w-2"), message("o-1", "w-3")]);
    assert_eq!(summary(&first), ["publish w-1"], "INV-OUT-1");
    assert_eq!(bench.mark_count(Mark::OutboxLaneBlocked), 2);
    bench.turn([unknown(&first[0])]);
    assert_eq!(summary(&enqueue(&mut bench, [message("o-2", "w-4")])), ["publish w-4"], "lanes do not wait");
    let retry = next_attempt(&mut bench);
    let second = bench.turn([done(&retry, 1)]);
    assert_eq!(summary(&second), ["submit w-2"]);
    let third = bench.turn([done(&second[0], 2)]);
    assert_eq!(summary(&third), ["publish w-3"]);
}

#[test]
fn a_refused_entry_does_not_block_its_lane() {
    let mut bench = bench();
    let first = only(enqueue(&mut bench, [message("o-1", "w-1"), message("o-1", "w-2")]));
    assert_eq!(summary(&bench.turn([refused(&first, PublishRefused::TooLarge)])), ["publish w-2"]);
}

#[test]
fn the_number_of_entries_in_flight_is_limited() {
    let mut bench = bench();
    let entries = ["w-1", "w-2", "w-3", "w-4", "w-5", "w-6", "w-7"].map(result);
    let mut effects = enqueue(&mut bench, entries);
    assert_eq!(summary(&effects), ["publish w-1", "publish w-2"], "INV-OUT-4");
    assert_eq!(bench.mark_count(Mark::OutboxWindowFull), 3, "four are tracked, the rest is on disk");
    let mut order = Vec::new();
    while !effects.is_empty() {
        let attempt = effects.remove(0);
        assert!(bench.machine().0.in_flight() <= LIMITS.in_flight_max);
        order.extend(summary(std::slice::from_ref(&attempt)));
        effects.extend(bench.turn([done(&attempt, 1)]));
    }
    assert_eq!(order.join(", "), (1..=7).map(|n| format!("publish w-{n}")).collect::<Vec<_>>().join(", "));
    nothing_waits(&bench);
}

#[test]
fn an_entry_in_backoff_is_not_in_flight() {
    let mut bench = bench();
    let effects = enqueue(&mut bench, ["w-1", "w-2", "w-3"].map(result));
    assert_eq!(summary(&bench.turn([unknown(&effects[0])])), ["publish w-3"]);
}

#[test]
fn entries_in_flight_at_a_crash_are_sent_again() {
    let mut bench = bench();
    let first = only(enqueue(&mut bench, [message("o-1", "w-1"), message("o-1", "w-2")]));
    bench.crash();
    let retry = bench.run_due_timers();
    assert_eq!(summary(&retry), ["publish w-1"]);
    assert_ne!(token(&retry[0]).incarnation, token(&first).incarnation);
    assert_eq!(bench.turn([done(&first, 1)]), [], "an answer for an earlier life");
    assert_eq!(waiting(&bench).len(), 2);
    assert_eq!(summary(&bench.turn([done(&retry[0], 1)])), ["publish w-2"]);
}

#[test]
fn an_entry_whose_commit_failed_is_not_sent() {
    for (landed, sent) in [(Committed::Yes, vec!["publish w-1"]), (Committed::No, vec![])] {
        let mut bench = bench();
        assert_eq!(bench.turn_without_answer(landed, [enqueued(message("o-1", "w-1"))]), []);
        assert_eq!(summary(&bench.run_due_timers()), sent);
    }
}

#[test]
fn an_answer_whose_commit_failed_is_found_again() {
    let mut bench = bench();
    let publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    bench.turn_without_answer(Committed::No, [done(&publish, 7)]);
    let retry = only(bench.run_due_timers());
    let look = only(bench.turn([conflict(&retry)]));
    bench.turn([done(&look, 7)]);
    assert_eq!(settled(&bench), ["w-1 published 7"]);
}

#[test]
pub(super) fn positions_are_never_reused() {
    let mut bench = bench();
    let publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    bench.turn([done(&publish, 1)]);
    bench.crash();
    enqueue(&mut bench, [message("o-1", "w-2")]);
    assert_eq!(waiting(&bench).into_keys().collect::<Vec<_>>(), [1], "INV-OUT-5");
}

#[test]
pub(super) fn a_restart_with_gaps_after_the_last_entry_does_not_spin() {
    let mut bench = bench();
    let effects = enqueue(&mut bench, ["w-1", "w-2", "w-3"].map(result));
    let third = bench.turn([done(&effects[1], 2)]);
    bench.turn([done(&third[0], 3)]);
    bench.crash();
    assert_eq!(summary(&bench.run_due_timers()), ["publish w-1"]);
    assert_ne!(bench.deadline(), Some((Mono::ZERO, Timer::Retry)), "there is nothing to read from disk");
    assert_eq!(summary(&enqueue(&mut bench, [result("w-4")])), ["publish w-4"]);
    assert_eq!(bench.mark_count(Mark::OutboxWindowFull), 0);
}

#[test]
pub(super) fn an_answer_to_an_unknown_attempt_changes_nothing() {
    let mut bench = bench();
    let publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    let before = bench.machine().clone();
    let token = Token { incarnation: 0, seq: 1 };
    let outcome = Outcome::Done(Published { seq: 9, duplicate: false });
    bench.turn([Input::Outbox(outbox::Input::PublishAnswered { token, outcome })]);
    assert_eq!((bench.machine(), bench.mark_count(Mark::OutboxStale)), (&before, 1));
    bench.turn([done(&publish, 1), done(&publish, 1)]);
    assert_eq!(settled(&bench), ["w-1 published 1"], "an answer told twice is heard once");
}

#[test]
fn a_tail_that_is_not_after_the_last_row_halts() {
    let mut bench = bench();
    enqueue(&mut bench, [message("o-1", "w-1")]);
    bench.store.rows.insert((Table::Meta, b"outbox_tail".to_vec()), keys::position(0).to_vec());
    let halt = bench.recovered().expect_err("reuses a position");
    assert!(matches!(&halt, Halt::Broken(broken) if broken.invariant == Invariant::Out5), "{halt}");
}

#[test]
fn unreadable_rows_halt() {
    let corrupt = |key: &[u8], row: &[u8]| {
        let mut bench = bench();
        enqueue(&mut bench, ["w-1", "w-2", "w-3", "w-4"].map(result));
        bench.store.rows.insert((Table::Outbox, key.to_vec()), row.to_vec());
        bench
    };
    let acme = crate::wire::id::TenantId::parse("acme").expect("a tenant");
    let halt = corrupt(b"key", b"{}").recovered().expect_err("not a position");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Outbox, .. }), "{halt}");
    let third = keys::outbox(&acme, 2);
    let halt = corrupt(&third, b"e {}").recovered().err();
    assert_eq!(halt, None, "what is not needed is not read");
    let mut bench = corrupt(&third, b"e {}");
    bench.crash();
    let halt = bench.try_turn([]).expect_err("not an entry");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Outbox, .. }), "{halt}");
}

#[test]
fn everything_is_sent_with_limits_of_one() {
    let limits = Limits { in_flight_max: 1, tracked_max: 1, tracked_tenant_max: 1, ..LIMITS };
    let mut bench = Bench::<Relay>::new(Config { limits, ..config() });
    let mut effects = enqueue(&mut bench, [message("o-1", "w-1"), message("o-2", "w-2"), result("w-3")]);
    while let Some(attempt) = effects.pop() {
        effects = bench.turn([done(&attempt, 1)]);
        assert!(effects.len() <= 1);
    }
    assert_eq!(settled(&bench), ["w-1 published 1", "w-2 published 1", "w-3 result published 1"]);
}

#[test]
pub(super) fn nothing_is_sent_or_settled_while_the_relay_is_on_hold() {
    let mut bench = bench();
    let effects = enqueue(&mut bench, [message("o-1", "w-1"), command("o-2", "w-2")]);
    assert_eq!(summary(&effects), ["publish w-1", "submit w-2"]);
    assert_eq!(bench.turn([Input::Hold(true), done(&effects[0], 7), done(&effects[1], 8)]), []);
    assert_eq!(enqueue(&mut bench, [message("o-3", "w-3")]), []);
    assert_eq!((bench.mark_count(Mark::OutboxHeld), waiting(&bench).len()), (2, 3), "INV-OUT-2");
    assert_eq!(bench.advance(LIMITS.backoff_ms_max), [], "held back, and not spinning");
    assert_eq!(bench.deadline(), None);

    let effects = bench.turn([Input::Hold(false)]);
    assert_eq!(summary(&effects), ["publish w-1", "submit w-2"]);
    let look = only(bench.turn([conflict(&effects[0])]));
    assert_eq!(summary(std::slice::from_ref(&look)), ["look w-1"]);
    let third = bench.turn([done(&look, 7), done(&effects[1], 8)]);
    assert_eq!(
        (summary(&third), settled(&bench)),
        (vec!["publish w-3".into()], vec!["w-1 published 7".into(), "w-2 accepted 8 v8".into()])
    );
    bench.turn([done(&third[0], 9)]);
    nothing_waits(&bench);
}

#[test]
fn on_hold_a_refusal_ends_an_entry_and_a_found_message_does_not() {
    let mut bench = bench();
    let publish = only(enqueue(&mut bench, [message("o-1", "w-1")]));
    let look = only(bench.turn([conflict(&publish)]));
    assert_eq!(bench.turn([Input::Hold(true), done(&look, 7)]), []);
    assert_eq!((settled(&bench), bench.mark_count(Mark::OutboxHeld)), (vec![], 1));
    assert_eq!(bench.turn([Input::Hold(false)]), []);
    let publish = next_attempt(&mut bench);
    bench.turn([Input::Hold(true), refused(&publish, PublishRefused::TooLarge)]);
    assert_eq!(settled(&bench), ["w-1 refused too_large"]);
}

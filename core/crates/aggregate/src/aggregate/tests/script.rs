//! Tests of every transition in the diagram of the aggregate module, and of its invariants.

use super::{
    Committed, EventLog, Harness, Input, LIMITS, Outcome, Output, PublishRefused, Published, Stock, Style,
    add, command, command_row, commanded, harness, is_idle, key_of, record, refused, reserve, run_until_idle,
    subject, submit, token, unknown, words,
};
use crate::aggregate::registry::marks;
use crate::aggregate::{Aggregate, CONFLICTS_PER_ATTEMPT, Timer};
use cloudlysis_machine::outcome::Token;
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_machine::wire::headers::{self, Headers};
use serde_json::{Value, json};

/// The only output of a turn; panics if there is not exactly one.
pub(super) fn only(mut outputs: Vec<Output>) -> Output {
    assert_eq!(outputs.len(), 1, "{outputs:?}");
    outputs.remove(0)
}

/// Performs a request to the stream and returns the response.
pub(super) fn response_to(log: &mut EventLog, request: &Output) -> Input {
    log.perform(request).expect("a request to the stream")
}

/// Moves the clock to the next deadline and returns the only output.
fn after_a_pause(harness: &mut Harness<Aggregate>) -> Output {
    let (at, _) = harness.deadline().expect("a pause");
    only(harness.advance(at.ms_since(harness.now.mono)))
}

fn stored(log: &EventLog) -> Vec<String> {
    let ids = log.messages.values().map(|(_, stored)| stored.headers.get(headers::X_CAUSATION_ID));
    ids.map(|id| id.unwrap_or("another writer's").to_owned()).collect()
}

#[test]
pub(super) fn a_command_is_decided_appended_and_answered() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    let Output::Append { subject: stored_subject, headers: message_headers, .. } = &append else {
        panic!("{append:?}")
    };
    assert_eq!(stored_subject, "tenant.acme.aggregate.stock.tea");
    assert_eq!(message_headers.get(headers::NATS_MSG_ID), Some("acme:stock:tea:c-1"));
    assert_eq!(message_headers.get(headers::NATS_EXPECTED_STREAM), Some("AGGREGATE_EVENTS"));
    assert_eq!(message_headers.get(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE), Some("0"));
    let give_up_at = harness.now.mono.plus_ms(LIMITS.response_timeout_ms);
    assert_eq!((harness.machine().commands(), harness.deadline()), (1, Some((give_up_at, Timer::Retry))));
    let response = response_to(&mut log, &append);
    assert_eq!(words(&harness.turn([response])), ["1: accepted 1 v1"]);
    assert_eq!((harness.machine().commands(), is_idle(&harness)), (0, true));
    let next = only(harness.turn([commanded(2, reserve("tea", "c-2", 1))]));
    assert_eq!(words(std::slice::from_ref(&next)), ["append after 1"], "the row at hand is enough");
}

#[test]
fn a_repeated_command_id_gets_the_same_response() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let large_reservation = reserve("tea", "c-2", 9);
    assert_eq!(submit(&mut harness, &mut log, 1, add("tea", "c-1", 3)), ["1: accepted 1 v1"]);
    assert_eq!(submit(&mut harness, &mut log, 2, large_reservation.clone()), ["2: refused out_of_stock"]);
    submit(&mut harness, &mut log, 3, add("tea", "c-3", 9));
    harness.crash();
    super::bind(&mut harness, &mut log);
    assert_eq!(words(&harness.turn([commanded(4, add("tea", "c-1", 3))])), ["4: accepted 1 v1 again"]);
    // There is enough stock now, but a command id keeps its response (INV-AGG-2).
    assert_eq!(words(&harness.turn([commanded(5, large_reservation)])), ["5: refused out_of_stock"]);
    assert_eq!(harness.mark_count(marks::AGGREGATE_DUPLICATE), 1);
    assert_eq!(harness.mark_count(marks::AGGREGATE_SAME_REFUSAL), 1);
}

#[test]
fn only_the_latest_refusals_are_stored() {
    let mut log = EventLog::new(Style::Single);
    let mut config = super::config();
    config.limits.refusals_max = 2;
    let mut harness = Harness::<Aggregate>::new(config);
    super::bind(&mut harness, &mut log);
    for (request, id) in [(1, "c-1"), (2, "c-2"), (3, "c-3")] {
        submit(&mut harness, &mut log, request, reserve("tea", id, 1));
    }
    submit(&mut harness, &mut log, 4, add("tea", "c-4", 5));
    assert_eq!(submit(&mut harness, &mut log, 5, reserve("tea", "c-2", 1)), ["5: refused out_of_stock"]);
    assert_eq!(submit(&mut harness, &mut log, 6, reserve("tea", "c-1", 1)), ["6: accepted 2 v2"]);
}

#[test]
pub(super) fn a_refusal_is_decided_on_the_current_stream() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 1));
    log.other_writer(&add("tea", "r-1", 5), &[("stock_added", json!({ "qty": 5 }))]);
    // According to the cached row there is not enough stock.
    let load = only(harness.turn([commanded(2, reserve("tea", "c-2", 4))]));
    assert_eq!(words(std::slice::from_ref(&load)), ["load 2.."], "INV-AGG-7");
    let tail = response_to(&mut log, &load);
    let append = only(harness.turn([tail]));
    assert_eq!(words(std::slice::from_ref(&append)), ["append after 2"]);
    let response = response_to(&mut log, &append);
    assert_eq!(words(&harness.turn([response])), ["2: accepted 3 v3"]);
    assert_eq!(submit(&mut harness, &mut log, 3, reserve("tea", "c-3", 4)), ["3: refused out_of_stock"]);
    assert_eq!(harness.mark_count(marks::AGGREGATE_VERIFIED), 1);
}

#[test]
pub(super) fn a_command_is_decided_again_after_a_conflict() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 2));
    log.other_writer(&reserve("tea", "r-1", 1), &[("stock_reserved", json!({ "order": "r-1", "qty": 1 }))]);
    let append = only(harness.turn([commanded(2, reserve("tea", "c-2", 2))]));
    assert_eq!(words(std::slice::from_ref(&append)), ["append after 1"]);
    let conflict = response_to(&mut log, &append);
    let load = only(harness.turn([conflict]));
    assert_eq!(words(std::slice::from_ref(&load)), ["load 2.."], "INV-AGG-3");
    let tail = response_to(&mut log, &load);
    assert_eq!(words(&harness.turn([tail])), ["2: refused out_of_stock"]);
    assert_eq!(
        (stored(&log), harness.mark_count(marks::AGGREGATE_CONFLICT)),
        (vec!["c-1".into(), "another writer's".into()], 1)
    );
}

#[test]
pub(super) fn the_stream_is_read_after_an_append_without_a_response() {
    for landed in [true, false] {
        for style in [Style::Single, Style::Cluster, Style::Forgetful] {
            let mut log = EventLog::new(style);
            let mut harness = harness(&mut log);
            let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
            if landed {
                log.perform(&append);
            }
            assert_eq!(harness.turn([unknown(&append)]), [], "not at once");
            let pause = harness.deadline().expect("tries again").0.ms_since(harness.now.mono);
            assert!((1..=LIMITS.backoff_ms_max).contains(&pause), "{pause}");
            let load = after_a_pause(&mut harness);
            assert_eq!(words(std::slice::from_ref(&load)), ["load 1.."], "INV-AGG-3");
            assert_eq!(run_until_idle(&mut harness, &mut log, vec![load]), ["1: accepted 1 v1"], "{style:?}");
            assert_eq!(stored(&log), ["c-1"], "once");
            assert_eq!(harness.mark_count(marks::AGGREGATE_FOUND_OWN), u64::from(landed));
        }
    }
}

#[test]
fn a_repeated_append_is_found_on_single_servers_and_clusters() {
    for style in [Style::Single, Style::Cluster] {
        let mut log = EventLog::new(style);
        let mut harness = harness(&mut log);
        let first = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
        harness.turn([unknown(&first)]);
        let load = after_a_pause(&mut harness);
        let tail = response_to(&mut log, &load);
        // The first attempt arrives after the load, and before the second attempt.
        log.perform(&first);
        let second = only(harness.turn([tail]));
        let response = response_to(&mut log, &second);
        let load = only(harness.turn([response]));
        assert_eq!(words(std::slice::from_ref(&load)), ["load 1.."]);
        assert_eq!(run_until_idle(&mut harness, &mut log, vec![load]), ["1: accepted 1 v1"], "{style:?}");
        assert_eq!(stored(&log), ["c-1"]);
    }
}

#[test]
fn a_timeout_counts_as_an_unknown_answer() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    assert_eq!(harness.advance(LIMITS.response_timeout_ms), []);
    let first = after_a_pause(&mut harness);
    assert_eq!(harness.advance(LIMITS.response_timeout_ms), [], "a look may stay without answer too");
    let second = after_a_pause(&mut harness);
    let late = [response_to(&mut log, &append), response_to(&mut log, &first)];
    assert_eq!(harness.turn(late), [], "too late");
    assert_eq!(harness.mark_count(marks::AGGREGATE_STALE), 2);
    assert_eq!(run_until_idle(&mut harness, &mut log, vec![second]), ["1: accepted 1 v1"]);
}

#[test]
fn a_caller_is_answered_when_the_attempts_are_used_up() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    // No append was sent.
    let mut request = only(harness.turn([commanded(1, reserve("tea", "c-1", 3))]));
    let mut reply_texts = Vec::new();
    while reply_texts.is_empty() {
        assert_eq!(words(std::slice::from_ref(&request)), ["load 1.."]);
        reply_texts = words(&harness.turn([unknown(&request)]));
        if reply_texts.is_empty() {
            request = after_a_pause(&mut harness);
        }
    }
    assert_eq!(reply_texts, ["1: busy broker_unavailable"], "INV-AGG-4");
    // An append was sent.
    let append = only(harness.turn([commanded(2, add("tea", "c-2", 3))]));
    assert_eq!(harness.turn([unknown(&append)]), []);
    let reply_texts = loop {
        let load = after_a_pause(&mut harness);
        let reply_texts = words(&harness.turn([unknown(&load)]));
        if !reply_texts.is_empty() {
            break reply_texts;
        }
    };
    assert_eq!((reply_texts, harness.mark_count(marks::AGGREGATE_GAVE_UP)), (vec!["2: unknown".into()], 1));
    assert_eq!((harness.machine().commands(), is_idle(&harness)), (0, true));
}

#[test]
fn the_number_of_conflicts_is_limited() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let mut request = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    for other in 1..100 {
        let other_command = add("tea", &format!("r-{other}"), 1);
        log.other_writer(&other_command, &[("stock_added", json!({ "qty": 1 }))]);
        let conflict = response_to(&mut log, &request);
        let load = only(harness.turn([conflict]));
        let tail = response_to(&mut log, &load);
        request = only(harness.turn([tail]));
        if matches!(request, Output::Reply { .. }) {
            assert_eq!(words(&[request]), ["1: busy too_many_writers"], "INV-AGG-4: nothing was stored");
            assert_eq!(other, LIMITS.attempts_max * CONFLICTS_PER_ATTEMPT);
            return;
        }
    }
    panic!("it never ends");
}

/// An unanswered append cannot be stored any more once the aggregate has a message after the sequence that it expected.
#[test]
fn an_append_that_cannot_be_stored_any_more_counts_as_not_done() {
    for overtaken in [true, false] {
        let mut log = EventLog::new(Style::Single);
        let mut harness = harness(&mut log);
        let unanswered = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
        assert_eq!(harness.turn([unknown(&unanswered)]), []);
        if overtaken {
            log.other_writer(&add("tea", "r-1", 1), &[("stock_added", json!({ "qty": 1 }))]);
        }
        let load = after_a_pause(&mut harness);
        let tail = response_to(&mut log, &load);
        let append = only(harness.turn([tail]));
        let reply_texts = words(&harness.turn([refused(&append, PublishRefused::Full)]));
        assert_eq!(reply_texts, [if overtaken { "1: busy stream_full" } else { "1: unknown" }]);
        log.perform(&unanswered);
        assert_eq!(stored(&log).contains(&"c-1".to_owned()), !overtaken, "it arrives all the same");
    }
}

/// When the attempts are used up, one more load can show that an unanswered append was stored.
#[test]
fn the_last_load_finds_a_stored_append() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    log.perform(&append);
    assert_eq!(harness.turn([unknown(&append)]), []);
    for _ in 1..LIMITS.attempts_max {
        let load = after_a_pause(&mut harness);
        assert_eq!(harness.turn([unknown(&load)]), []);
    }
    let last = after_a_pause(&mut harness);
    assert_eq!(run_until_idle(&mut harness, &mut log, vec![last]), ["1: accepted 1 v1"]);
}

#[test]
fn a_refused_append_is_answered_at_once() {
    let misconfigured = PublishRefused::Misconfigured { err_code: 10_060, description: "no".into() };
    for (error, reply_text) in [
        (PublishRefused::TooLarge, "1: invalid too_large"),
        (PublishRefused::Full, "1: busy stream_full"),
        (misconfigured, "1: busy broker_misconfigured"),
    ] {
        let mut log = EventLog::new(Style::Single);
        let mut harness = harness(&mut log);
        let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
        assert_eq!(words(&harness.turn([refused(&append, error)])), [reply_text]);
        assert_eq!(harness.machine().commands(), 0);
    }
}

#[test]
pub(super) fn a_command_that_may_be_stored_is_answered_unknown() {
    let misconfigured = PublishRefused::Misconfigured { err_code: 10_060, description: "no".into() };
    for error in [PublishRefused::Full, misconfigured, PublishRefused::TooLarge] {
        let mut log = EventLog::new(Style::Single);
        let mut harness = harness(&mut log);
        let first = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
        harness.turn([unknown(&first)]);
        let load = after_a_pause(&mut harness);
        let tail = response_to(&mut log, &load);
        let second = only(harness.turn([tail]));
        // The first attempt is still in flight when the second is refused.
        assert_eq!(words(&harness.turn([refused(&second, error)])), ["1: unknown"]);
        log.perform(&first);
        assert_eq!(submit(&mut harness, &mut log, 2, add("tea", "c-1", 3)), ["2: accepted 1 v1 again"]);
    }
}

#[test]
fn commands_for_one_aggregate_run_one_after_the_other() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let outputs = harness.turn([
        commanded(1, add("tea", "c-1", 3)),
        commanded(2, reserve("tea", "c-2", 2)),
        commanded(3, add("mug", "c-3", 1)),
        commanded(4, reserve("tea", "c-4", 2)),
    ]);
    assert_eq!(words(&outputs), ["append after 0", "append after 0"], "one of each article");
    let response = response_to(&mut log, &outputs[0]);
    assert_eq!(words(&harness.turn([response])), ["1: accepted 1 v1", "append after 1"]);
    harness.crash();
    assert_eq!(
        (harness.machine().commands(), harness.run_due_timers().len()),
        (0, 1),
        "nobody waits any more"
    );
}

#[test]
pub(super) fn queues_are_limited() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let one = harness.turn((1..=4).map(|n| commanded(n, add("tea", &format!("c-{n}"), 1))));
    assert_eq!(words(&one), ["append after 0", "4: busy too_many_commands"], "INV-AGG-4, per aggregate");
    let all = harness.turn((5..=7).map(|n| commanded(n, add(&format!("t-{n}"), &format!("c-{n}"), 1))));
    assert_eq!(words(&all)[2..], ["7: busy too_many_commands"], "INV-AGG-4, in all");
    assert_eq!((harness.machine().commands(), harness.mark_count(marks::AGGREGATE_BUSY)), (5, 2));
}

#[test]
fn events_that_cannot_be_read_are_not_skipped() {
    let added = |qty: u64| ("stock_added", json!({ "qty": qty }));
    let other = |kind: &'static str, payload: Value| {
        move |log: &mut EventLog| {
            log.other_writer(&add("tea", "r-1", 1), &[(kind, payload.clone())]);
        }
    };
    let garbage = |log: &mut EventLog| {
        log.store_message(&subject(&add("tea", "x", 1)), Headers::default(), "{");
    };
    let gap = |log: &mut EventLog| {
        log.other_writer(&add("tea", "r-1", 1), &[added(1)]);
        log.other_writer(&add("tea", "r-2", 1), &[added(1)]);
        log.messages.remove(&2);
    };
    type Damage<'a> = &'a dyn Fn(&mut EventLog);
    let damages: [(Damage<'_>, &str); 4] = [
        (&garbage, "the message is not a valid"),
        (&other("stock_counted", Value::Null), "`stock_counted`"),
        (&other("stock_added", json!({})), "stock_added"),
        (&gap, "version 3 follows version 1"),
    ];
    for (damage, detail) in damages {
        let mut log = EventLog::new(Style::Single);
        let mut harness = harness(&mut log);
        submit(&mut harness, &mut log, 1, add("tea", "c-1", 3));
        damage(&mut log);
        let reply_text = submit(&mut harness, &mut log, 2, add("tea", "c-2", 1)).concat();
        assert!(
            reply_text.starts_with("2: unreadable sequence") && reply_text.contains(detail),
            "INV-AGG-5: {reply_text}"
        );
        let row = record(&harness, &key_of(&add("tea", "c-1", 3))).expect("a row");
        assert_eq!((row.version, row.last_seq), (1, 1), "what could be read stays as it is");
        assert_eq!(submit(&mut harness, &mut log, 3, add("mug", "c-3", 1)).len(), 1, "others go on");
        assert_eq!(harness.mark_count(marks::AGGREGATE_UNREADABLE), 1);
    }
}

#[test]
pub(super) fn the_stored_state_is_the_fold_of_the_stream() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 5));
    for other in ["r-1", "r-2", "r-3"] {
        let reserved = json!({ "order": other, "qty": 1 });
        log.other_writer(&tea(other), &[("stock_added", json!({ "qty": 2 })), ("stock_reserved", reserved)]);
    }
    // The tail is longer than one load.
    submit(&mut harness, &mut log, 2, reserve("tea", "c-2", 4));
    let fold = Stock::of(&log.read(&subject(&tea("x"))));
    let row = record(&harness, &key_of(&tea("x"))).expect("a row");
    assert_eq!((row.version, row.last_seq, row.state), (fold.version, 5, fold.state()), "INV-AGG-6");
    assert_eq!(fold.version, 8, "INV-AGG-1: versions count events");
    let other_writes = command_row(&harness, &add("tea", "r-2", 2)).expect("read with the tail");
    assert_eq!((other_writes.seq, other_writes.version), (3, 5));
}

fn tea(command_id: &str) -> Command {
    add("tea", command_id, 2)
}

#[test]
fn events_stored_twice_are_applied_once() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    submit(&mut harness, &mut log, 1, add("tea", "c-1", 5));
    let (stored_subject, message) = log.messages[&1].clone();
    log.store_message(&stored_subject, message.headers, message.payload);
    assert_eq!(submit(&mut harness, &mut log, 2, reserve("tea", "c-2", 5)), ["2: accepted 3 v2"]);
    let row = record(&harness, &key_of(&tea("x"))).expect("a row");
    assert_eq!((row.version, row.last_seq), (2, 3));
}

#[test]
fn failing_programs_are_answered_and_store_nothing() {
    let odd = |name: &str, payload: Value| command("odd", "o", name, name, payload);
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let much = "x".repeat(250 << 10);
    for (request, command, reply_text) in [
        (1, odd("fail", json!({})), "1: invalid program_failed"),
        (4, odd("nothing", json!({})), "4: invalid unknown_command"),
        (5, command("ghost", "o", "x", "c", Value::Null), "5: invalid unknown_aggregate"),
    ] {
        assert_eq!(submit(&mut harness, &mut log, request, command), [reply_text]);
    }
    assert_eq!(
        (log.last_seq, harness.machine().commands()),
        (0, 0),
        "INV-AGG-5: nothing that nobody can read"
    );
    assert_eq!(
        submit(&mut harness, &mut log, 6, odd("swell", json!({ "much": much }))),
        ["6: accepted 1 v1"]
    );
    assert_eq!(submit(&mut harness, &mut log, 7, odd("count", json!({}))), ["7: accepted 2 v3"]);
}

#[test]
fn a_command_is_found_by_its_id_after_a_failed_commit() {
    for landed in [Committed::Yes, Committed::No] {
        let mut log = EventLog::new(Style::Forgetful);
        let mut harness = harness(&mut log);
        let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
        let response = response_to(&mut log, &append);
        assert_eq!(
            harness.turn_without_response(landed, [response]),
            [],
            "nobody is told what is not durable"
        );
        super::bind(&mut harness, &mut log);
        let reply_text = submit(&mut harness, &mut log, 2, add("tea", "c-1", 3)).concat();
        // The row shows it, or the conflict with our own message.
        assert!(reply_text.starts_with("2: accepted 1 v1"), "{reply_text}");
        assert_eq!(stored(&log), ["c-1"], "INV-AGG-2");
    }
}

#[test]
fn a_response_with_an_unknown_token_changes_nothing() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = harness(&mut log);
    let append = only(harness.turn([commanded(1, add("tea", "c-1", 3))]));
    let before = harness.machine().clone();
    let token = Token { incarnation: 0, seq: token(&append).expect("one").seq };
    let outcome = Outcome::Done(Published { seq: 9, duplicate: false });
    assert_eq!(harness.turn([Input::Appended { token, outcome }]), []);
    assert_eq!((harness.machine(), harness.mark_count(marks::AGGREGATE_STALE)), (&before, 1));
    let response = response_to(&mut log, &append);
    assert_eq!(words(&harness.turn([response.clone(), response])), ["1: accepted 1 v1"]);
}

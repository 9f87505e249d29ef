//! Tests of every transition in the diagram of the consumer module, and of its invariants.

use super::{
    Committed, ConsumerStatus, Consuming, Harness, Input, LIMITS, MATCHING, OTHER, Output, POISON, Timer,
    Upstream, bind, committed, consume, harness, log, positioned, standing, stream, words,
};
use crate::consumer::registry::{invariants, marks};
use crate::consumer::{self, PositionRefused, Positioned, PullEnd};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::stream::{OWNER_METADATA, PlatformStream};

const SILENCE_MS: u64 = 2 * LIMITS.heartbeat_ms + 1_000;

fn at(ms: u64) -> Mono {
    Mono::ZERO.plus_ms(ms)
}

/// The only output of a turn; panics if there is not exactly one.
fn only(mut outputs: Vec<Output>) -> Output {
    assert_eq!(outputs.len(), 1, "{outputs:?}");
    outputs.remove(0)
}

fn reply(upstream: &mut Upstream, outputs: Vec<Output>) -> Input {
    upstream.perform(only(outputs)).expect("a response").into()
}

fn bound(messages: u64) -> (Harness<Consuming>, Upstream) {
    let (mut harness, mut upstream) = (harness(), stream(messages));
    bind(&mut harness, &mut upstream);
    assert_eq!(standing(&harness), ConsumerStatus::Bound);
    (harness, upstream)
}

/// The next message as a delivery.
fn served(upstream: &mut Upstream) -> Input {
    Input::Delivered(upstream.serve().expect("a message"))
}

/// The input changes nothing in the machine and has no outputs.
fn assert_ignored(harness: &mut Harness<Consuming>, input: Input) {
    let before = harness.machine().clone();
    assert_eq!(harness.turn([input.clone()]), [], "{input:?}");
    assert_eq!(harness.machine(), &before, "{input:?}");
}

#[test]
fn a_consumer_inspects_positions_fetches_applies_and_acks() {
    let (mut harness, mut upstream) = (harness(), stream(2));
    assert_eq!(
        (standing(&harness), harness.deadline()),
        (ConsumerStatus::Unbound, Some((Mono::ZERO, Timer::Bind)))
    );
    let inspect = harness.run_due_timers();
    assert_eq!(words(&inspect), ["inspect"]);
    assert_eq!(harness.deadline(), Some((at(LIMITS.request_timeout_ms), Timer::Bind)));
    let inspected = reply(&mut upstream, inspect);
    let position = harness.turn([inspected]);
    assert_eq!(words(&position), ["position 1"]);
    let positioned = reply(&mut upstream, position);
    let fetch = harness.turn([positioned]);
    assert_eq!((words(&fetch), standing(&harness)), (vec!["fetch 4".into()], ConsumerStatus::Bound));
    assert_eq!(upstream.perform(only(fetch)), None);
    assert_eq!(harness.deadline(), Some((at(SILENCE_MS), Timer::Silence)));
    assert_eq!(words(&harness.turn([served(&mut upstream)])), ["ack 1"]);
    assert_eq!((log(&harness), committed(&harness), harness.machine().0.pending()), (vec![1], 1, 1));
}

#[test]
pub(super) fn the_consumer_is_created_again_at_our_own_checkpoint() {
    let (mut harness, mut upstream) = bound(3);
    consume(&mut harness, &mut upstream);
    harness.crash();
    // Our store may be restored from a backup and be behind the broker. Its ack floor must not be used.
    upstream.store(MATCHING, Headers::default(), "x");
    upstream.leave_consumer(Some("store-a"), 4);
    let inspected = reply(&mut upstream, harness.run_due_timers());
    let position = harness.turn([inspected]);
    assert_eq!(positioned(&position).map(|(_, start)| start), Some(4));
    let Output::Position { consumer, stream, .. } = only(position) else { panic!("not positioned") };
    assert_eq!(stream, PlatformStream::AggregateEvents);
    assert_eq!(consumer.durable_name.as_deref(), Some("projection-orders-p0"));
    assert_eq!(consumer.filter_subjects, ["tenant.*.aggregate.order.*"]);
    assert_eq!(consumer.metadata.get(OWNER_METADATA).map(String::as_str), Some("store-a"));
    assert_eq!((consumer.max_deliver, consumer.max_ack_pending), (-1, 6));
    assert_eq!(consumer.ack_wait_ns, 30_000_000_000);
}

#[test]
fn a_reused_consumer_continues_its_sequence_and_is_replaced_if_it_stays_silent() {
    let (mut harness, mut upstream) = bound(3);
    consume(&mut harness, &mut upstream);

    // Binds again, and reuses the consumer if the machine allows that.
    let mut reuse = |harness: &mut Harness<Consuming>| {
        let mut outputs = harness.turn(
            [false, true].map(|connected| Input::Consumer(consumer::Input::ConnectionChanged { connected })),
        );
        outputs.extend(harness.run_due_timers());
        let inspected = reply(&mut upstream, outputs);
        let Output::Position { token, may_reuse, .. } = only(harness.turn([inspected])) else {
            panic!("not positioned")
        };

        let outcome = Outcome::Done(Positioned { pending: 0, reused_after: may_reuse.then_some(3) });
        harness.turn([Input::Consumer(consumer::Input::Positioned { token, outcome })]);
        may_reuse.then_some(token)
    };
    let heartbeat = |generation, last_consumer_seq| {
        Input::Consumer(consumer::Input::Heartbeat { generation, last_consumer_seq })
    };

    assert_eq!([(); 3].map(|()| reuse(&mut harness).is_some()), [true, true, false]);

    for _ in 0..=LIMITS.reuses_max {
        let generation = reuse(&mut harness).expect("it has shown a sign of life");
        harness.turn([heartbeat(generation, 3)]);
        assert_eq!(standing(&harness), ConsumerStatus::Bound);
    }

    // The report was outdated: another delivery was made.
    let generation = reuse(&mut harness).expect("it is reused");
    harness.turn([heartbeat(generation, 4)]);
    assert_eq!(standing(&harness), ConsumerStatus::Unbound, "INV-CONSUMER-2");
}

#[test]
fn a_dead_letter_is_terminated_and_the_checkpoint_advances() {
    let (mut harness, mut upstream) = bound(0);
    upstream.store(MATCHING, Headers::default(), POISON);
    upstream.store(MATCHING, Headers::default(), "x");
    assert_eq!(words(&harness.turn([served(&mut upstream)])), ["term 1: poison"]);
    assert_eq!(committed(&harness), 1);
    consume(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [1, 2]);
}

#[test]
fn a_redelivered_message_is_acked_again_and_not_applied() {
    let (mut harness, mut upstream) = bound(1);
    // The ack is lost.
    harness.turn([served(&mut upstream)]);
    let redelivered = upstream.redeliver().expect("not acked");
    assert_eq!(
        words(&harness.turn([Input::Delivered(redelivered)])).last().map(String::as_str),
        Some("ack 1")
    );
    assert_eq!((log(&harness), harness.mark_count(marks::CONSUMER_DUPLICATE)), (vec![1], 1));
}

#[test]
pub(super) fn a_gap_in_the_deliveries_makes_the_consumer_bind_again() {
    let (mut harness, mut upstream) = bound(4);
    harness.turn([served(&mut upstream)]);
    let lost = served(&mut upstream);
    assert_eq!(harness.turn([served(&mut upstream)]), []);
    assert_eq!((standing(&harness), harness.mark_count(marks::CONSUMER_GAP)), (ConsumerStatus::Unbound, 1));
    let (at, timer) = harness.deadline().expect("binds anew");
    assert!(at > harness.now.mono && at <= harness.now.mono.plus_ms(LIMITS.rebind_ms), "{at:?}");
    assert_eq!(timer, Timer::Bind);
    assert_ignored(&mut harness, lost);
    harness.advance_without_waking(LIMITS.rebind_ms);
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [1, 2, 3, 4], "INV-CONSUMER-2");
}

#[test]
fn a_heartbeat_with_a_later_delivery_shows_a_lost_message() {
    let (mut harness, mut upstream) = bound(2);
    harness.turn([served(&mut upstream)]);
    let heartbeat = upstream.heartbeat().expect("a pull waits");
    harness.turn([Input::Consumer(heartbeat)]);
    assert_eq!(standing(&harness), ConsumerStatus::Bound);
    drop(served(&mut upstream));
    let heartbeat = upstream.heartbeat().expect("a pull waits");
    assert_eq!(harness.turn([Input::Consumer(heartbeat)]), []);
    assert_eq!(
        (standing(&harness), harness.mark_count(marks::CONSUMER_TAIL_GAP)),
        (ConsumerStatus::Unbound, 1)
    );
}

#[test]
fn a_consumer_binds_again_after_a_silent_pull() {
    let (mut harness, upstream) = bound(0);
    harness.advance_without_waking(LIMITS.heartbeat_ms);
    let heartbeat = upstream.heartbeat().expect("a pull waits");
    harness.turn([Input::Consumer(heartbeat)]);
    assert_eq!(harness.deadline(), Some((at(LIMITS.heartbeat_ms + SILENCE_MS), Timer::Silence)));
    assert_eq!(words(&harness.advance(LIMITS.heartbeat_ms + 1_000)), [""; 0], "silent, not yet suspicious");
    assert_eq!(words(&harness.advance(LIMITS.heartbeat_ms + LIMITS.rebind_ms)), ["inspect"]);
    assert_eq!(
        (standing(&harness), harness.mark_count(marks::CONSUMER_PULL_LOST)),
        (ConsumerStatus::Unbound, 1)
    );
}

#[test]
fn a_pull_without_an_end_is_given_up_after_its_expiry() {
    let (mut harness, upstream) = bound(0);
    for _ in 0..6 {
        let heartbeat = upstream.heartbeat().expect("a pull waits");
        harness.turn([Input::Consumer(heartbeat)]);
        assert_eq!(words(&harness.advance(LIMITS.heartbeat_ms)), [""; 0]);
    }
    assert_eq!(words(&harness.advance(1_000 + LIMITS.rebind_ms)), ["inspect"]);
}

#[test]
fn a_pull_that_ended_is_followed_by_another() {
    let (mut harness, mut upstream) = bound(0);
    let served = upstream.end_pull().expect("a pull");
    let fetch = harness.turn([Input::Consumer(served)]);
    assert_eq!(words(&fetch), ["fetch 4"]);
    let Output::Fetch { generation, pull, .. } = only(fetch) else { panic!("not a fetch") };
    let moved = consumer::Input::PullEnded { generation, pull, end: PullEnd::LeaderChanged };
    assert_eq!(harness.turn([Input::Consumer(moved)]), []);
    assert_eq!((standing(&harness), harness.mark_count(marks::CONSUMER_MOVED)), (ConsumerStatus::Unbound, 1));
    assert_eq!(words(&harness.advance(LIMITS.rebind_ms)), ["inspect"], "the log may be another one");
}

#[test]
fn a_deleted_or_refusing_consumer_is_created_again() {
    for end in [PullEnd::ConsumerGone, PullEnd::Refused] {
        let (mut harness, mut upstream) = bound(2);
        consume(&mut harness, &mut upstream);
        let lost = upstream.end_pull();
        let Some(consumer::Input::PullEnded { generation, pull, .. }) = lost else { panic!("no pull") };
        upstream.lose_consumer();
        harness.turn([Input::Consumer(consumer::Input::PullEnded { generation, pull, end })]);
        assert_eq!(
            (standing(&harness), harness.mark_count(marks::CONSUMER_LOST)),
            (ConsumerStatus::Unbound, 1)
        );
        harness.advance_without_waking(LIMITS.rebind_ms);
        upstream.store(MATCHING, Headers::default(), "x");
        bind(&mut harness, &mut upstream);
        consume(&mut harness, &mut upstream);
        assert_eq!(log(&harness), [1, 2, 3]);
    }
}

#[test]
fn a_consumer_is_unbound_while_the_connection_is_lost() {
    let (mut harness, mut upstream) = bound(3);
    harness.turn([served(&mut upstream)]);
    let late = served(&mut upstream);
    let changed = |connected| Input::Consumer(consumer::Input::ConnectionChanged { connected });
    assert_eq!(harness.turn([changed(false)]), []);
    assert_eq!((standing(&harness), harness.deadline()), (ConsumerStatus::Unbound, None));
    assert_ignored(&mut harness, changed(false));
    assert_ignored(&mut harness, late);
    assert_eq!(words(&harness.turn([changed(true)])), ["inspect"]);
    assert_ignored(&mut harness, changed(true));
    harness.advance_without_waking(LIMITS.request_timeout_ms);
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [1, 2, 3]);
}

#[test]
fn binding_starts_over_after_a_request_without_a_response() {
    let (mut harness, mut upstream) = (harness(), stream(1));
    let first = harness.run_due_timers();
    let second = harness.advance(LIMITS.request_timeout_ms);
    assert_eq!(words(&second), ["inspect"]);
    let late = reply(&mut upstream, first);
    assert_ignored(&mut harness, late);
    let inspected = reply(&mut upstream, second);
    let position = harness.turn([inspected]);
    let late = reply(&mut upstream, position);
    assert_eq!(words(&harness.advance(LIMITS.request_timeout_ms)), ["inspect"]);
    assert_ignored(&mut harness, late);
    assert_eq!(harness.mark_count(marks::CONSUMER_BIND_UNKNOWN), 2);
}

#[test]
fn pauses_between_binding_attempts_grow_up_to_a_limit() {
    let (mut harness, mut upstream) = (harness(), stream(0));
    let mut longest = 0;
    for attempt in 0..40 {
        let Output::Inspect { token, .. } = only(harness.run_due_timers()) else {
            panic!("does not inspect")
        };
        match attempt % 3 {
            0 => drop(
                harness
                    .turn([Input::Consumer(consumer::Input::Inspected { token, outcome: Outcome::Unknown })]),
            ),
            remainder => {
                let inspected =
                    consumer::Input::Inspected { token, outcome: Outcome::Done(upstream.facts()) };
                let Output::Position { token, .. } = only(harness.turn([Input::Consumer(inspected)])) else {
                    panic!("does not position")
                };
                let refused = Outcome::Refused(PositionRefused { detail: "no".into() });
                let outcome = if remainder == 1 { refused } else { Outcome::Unknown };
                harness.turn([Input::Consumer(consumer::Input::Positioned { token, outcome })]);
            }
        }
        assert_eq!(standing(&harness), ConsumerStatus::Unbound);
        let pause = harness.deadline().expect("tries again").0.ms_since(harness.now.mono);
        assert!((1..=LIMITS.rebind_ms_max).contains(&pause), "{pause}");
        longest = longest.max(pause);
        harness.advance_without_waking(pause);
    }
    assert!(longest > LIMITS.rebind_ms, "{longest}");
    bind(&mut harness, &mut upstream);
    assert_eq!(standing(&harness), ConsumerStatus::Bound);
}

#[test]
pub(super) fn a_stopped_consumer_ignores_every_input() {
    let (mut harness, mut upstream) = bound(2);
    harness.turn([served(&mut upstream)]);
    assert_eq!(harness.turn([Input::Stopped]), []);
    assert_eq!((standing(&harness), harness.deadline()), (ConsumerStatus::Stopped, None));
    let heartbeat = upstream.heartbeat().expect("a pull waits");
    for input in [
        served(&mut upstream),
        Input::Consumer(heartbeat),
        Input::Consumer(consumer::Input::ConnectionChanged { connected: false }),
        Input::Consumer(consumer::Input::ConnectionChanged { connected: true }),
        Input::Stopped,
        cloudlysis_machine::Tick.into(),
    ] {
        assert_ignored(&mut harness, input);
    }
    assert_eq!(log(&harness), [1]);
}

#[test]
fn a_message_is_acked_only_after_its_checkpoint_is_committed() {
    for landed in [Committed::Yes, Committed::No] {
        let (mut harness, mut upstream) = bound(2);
        let delivery = served(&mut upstream);
        assert_eq!(harness.turn_without_response(landed, [delivery]), [], "INV-CONSUMER-1");
        let start = if landed == Committed::Yes { 2 } else { 1 };
        let inspected = reply(&mut upstream, harness.run_due_timers());
        assert_eq!(words(&harness.turn([inspected])), [format!("position {start}")]);
    }
}

#[test]
pub(super) fn messages_that_do_not_match_leave_no_gap() {
    let (mut harness, mut upstream) = bound(0);
    for subject in [MATCHING, OTHER, OTHER, MATCHING, OTHER] {
        upstream.store(subject, Headers::default(), "x");
    }
    consume(&mut harness, &mut upstream);
    assert_eq!((log(&harness), committed(&harness)), (vec![1, 4], 4));
}

#[test]
pub(super) fn pulls_never_request_more_than_the_limit() {
    let (mut harness, mut upstream) = bound(20);
    let mut max = upstream.requested();
    // The consumer pulls again when half a batch is left.
    while let Some(delivery) = upstream.serve() {
        for output in harness.turn([Input::Delivered(delivery)]) {
            upstream.perform(output);
        }
        max = max.max(upstream.requested());
    }
    assert_eq!((max, log(&harness).len()), (LIMITS.in_flight_max, 20), "INV-CONSUMER-4");
}

#[test]
pub(super) fn a_delivery_of_an_earlier_generation_changes_nothing() {
    let (mut harness, mut upstream) = bound(3);
    harness.turn([served(&mut upstream)]);
    let (old_delivery, heartbeat) = (served(&mut upstream), upstream.heartbeat().expect("a pull waits"));
    let end = upstream.end_pull().expect("a pull");
    harness.crash();
    bind(&mut harness, &mut upstream);
    // Its consumer sequence is the one that is expected next, but it belongs to an earlier positioning.
    harness.turn([served(&mut upstream)]);
    for input in [old_delivery, Input::Consumer(heartbeat), Input::Consumer(end)] {
        assert_ignored(&mut harness, input);
    }
    let unknown = Token { incarnation: 9, seq: 9 };
    assert_ignored(
        &mut harness,
        Input::Consumer(consumer::Input::Heartbeat { generation: unknown, last_consumer_seq: 99 }),
    );
    assert_eq!(
        (log(&harness), harness.mark_count(marks::CONSUMER_STALE_GENERATION)),
        (vec![1, 2], 4),
        "INV-CONSUMER-5"
    );
}

#[test]
fn unexpected_responses_change_nothing() {
    let (mut harness, upstream) = bound(1);
    let token = Token { incarnation: 1, seq: 1 };
    assert_ignored(
        &mut harness,
        Input::Consumer(consumer::Input::Inspected { token, outcome: Outcome::Done(upstream.facts()) }),
    );
    assert_ignored(
        &mut harness,
        Input::Consumer(consumer::Input::Positioned { token, outcome: Outcome::Done(Positioned::default()) }),
    );
}

#[test]
fn a_checkpoint_that_differs_from_the_table_halts() {
    let (mut harness, mut upstream) = bound(1);
    harness.turn([served(&mut upstream)]);
    row_of(&mut harness)[7] = 9;
    let mut changed = harness.clone();
    let halt = changed.try_turn([]).expect_err("contradicts");
    assert!(matches!(&halt, Halt::Broken(broken) if broken.invariant == invariants::CONSUMER_3), "{halt}");
    row_of(&mut harness).truncate(3);
    let halt = harness.recovered().expect_err("corrupt");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Checkpoint, .. }), "{halt}");
}

/// The stored row of the checkpoint.
fn row_of(harness: &mut Harness<Consuming>) -> &mut Vec<u8> {
    let stored = harness.store.rows.iter_mut().find(|((table, _), _)| *table == Table::Checkpoint);
    stored.expect("a checkpoint").1
}

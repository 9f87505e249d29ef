//! Tests of fences: a consumer stops when its stream is not the one that the checkpoint belongs to.

use super::{
    Config, ConsumerStatus, Consuming, Harness, Input, LIMITS, Limits, MATCHING, OTHER, Upstream, bind,
    config, consume, log, standing, stream, words,
};
use crate::consumer::registry::marks;
use crate::consumer::{MessageFingerprint, Output, Overlap};
use crate::testkit::Sent;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::stream::PlatformStream;

/// Restarts a consumer that has applied two messages, after a change to its stream.
fn after(change: impl FnOnce(&mut Upstream)) -> (Harness<Consuming>, Upstream) {
    over(config(), change)
}

fn over(config: Config, change: impl FnOnce(&mut Upstream)) -> (Harness<Consuming>, Upstream) {
    let (mut harness, mut upstream) = (Harness::new(config), stream(2));
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    harness.crash();
    change(&mut upstream);
    (harness, upstream)
}

/// Lets the consumer inspect its stream once. Returns the fence if the partition stops.
fn fence_of(harness: &mut Harness<Consuming>, upstream: &mut Upstream) -> Option<Fence> {
    let sent: Vec<_> =
        harness.run_due_timers().into_iter().filter_map(|output| upstream.perform(output)).collect();
    match harness.try_turn(sent.into_iter().map(Input::from)) {
        Ok(_) => None,
        Err(Halt::Fenced(fence)) => Some(fence),
        Err(halt @ (Halt::Store(_) | Halt::Corrupt { .. } | Halt::Broken(_))) => panic!("{halt}"),
    }
}

/// Like [`fence_of`], but the consumer must otherwise be positioned.
fn fence(harness: &mut Harness<Consuming>, upstream: &mut Upstream) -> Option<Fence> {
    let sent: Vec<_> =
        harness.run_due_timers().into_iter().filter_map(|output| upstream.perform(output)).collect();
    match harness.try_turn(sent.into_iter().map(Input::from)) {
        Ok(outputs) => {
            assert!(matches!(outputs[..], [Output::Position { .. }]), "{outputs:?}");
            None
        }
        Err(Halt::Fenced(fence)) => Some(fence),
        Err(halt @ (Halt::Store(_) | Halt::Corrupt { .. } | Halt::Broken(_))) => panic!("{halt}"),
    }
}

fn name() -> String {
    PlatformStream::AggregateEvents.to_string()
}

#[test]
fn a_replaced_stream_stops_the_partition() {
    let (mut harness, mut upstream) = after(|upstream| upstream.incarnation = "2026|b".into());
    let (expected, found) = ("2026|a".into(), "2026|b".into());
    assert_eq!(
        fence(&mut harness, &mut upstream),
        Some(Fence::StreamReplaced { stream: name(), expected, found })
    );
}

#[test]
fn a_restored_stream_is_recognised_by_its_last_message() {
    let (mut harness, mut upstream) = after(|upstream| upstream.incarnation = "2027|a".into());
    assert_eq!(fence(&mut harness, &mut upstream), None);
    let (mut harness, _) = after(|_| {});
    let mut older = stream(1);
    older.incarnation = "2027|a".into();
    assert!(matches!(fence(&mut harness, &mut older), Some(Fence::StreamTruncated { .. })));
}

#[test]
fn a_stream_that_ends_before_the_checkpoint_stops_the_partition() {
    let (mut harness, _) = after(|_| {});
    let mut restored = stream(1);
    let (seen_seq, last_seq) = (2, 1);
    assert_eq!(
        fence(&mut harness, &mut restored),
        Some(Fence::StreamTruncated { stream: name(), seen_seq, last_seq })
    );
}

#[test]
fn a_deleted_stream_stops_the_partition() {
    let (mut harness, mut upstream) = after(|upstream| upstream.exists = false);
    assert_eq!(fence(&mut harness, &mut upstream), Some(Fence::StreamGone { stream: name() }));
}

#[test]
fn a_consumer_waits_for_a_stream_that_does_not_exist_yet() {
    let (mut harness, mut upstream) = (Harness::<Consuming>::new(config()), Upstream::new());
    upstream.exists = false;
    bind(&mut harness, &mut upstream);
    assert_eq!(standing(&harness), ConsumerStatus::NoStream);
    upstream = stream(1);
    assert_eq!(words(&harness.advance(100)), ["inspect"]);
    harness.advance_without_waking(2_000);
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [1]);
}

#[test]
fn messages_removed_before_they_were_applied_are_noticed() {
    let trim = |upstream: &mut Upstream| {
        for _ in 0..3 {
            upstream.store(MATCHING, Headers::default(), "x");
        }
        upstream.expire_before(4);
    };
    let (mut harness, mut upstream) = after(trim);
    let (next_seq, first_seq) = (3, 4);
    assert_eq!(
        fence(&mut harness, &mut upstream),
        Some(Fence::StreamTrimmed { stream: name(), next_seq, first_seq })
    );
    let workflow = Config { stream: PlatformStream::WorkflowCommands, ..config() };
    let (mut harness, mut upstream) = over(workflow, |upstream| upstream.expire_before(3));
    assert_eq!(fence(&mut harness, &mut upstream), None, "everything that is gone was seen");
    let (mut harness, mut upstream) = after(|upstream| upstream.expire_before(3));
    let (removed, known_removed) = (2, 0);
    let missing = Fence::MessagesRemoved { stream: name(), removed, known_removed };
    assert_eq!(fence(&mut harness, &mut upstream), Some(missing), "events never expire");
}

#[test]
pub(super) fn a_rewritten_end_of_the_stream_is_noticed() {
    for payload in ["y", "x"] {
        let (mut harness, mut upstream) = after(|upstream| {
            upstream.lose_after(1);
            upstream.store(MATCHING, Headers::default(), payload);
        });
        let replaced = Fence::MessageReplaced { stream: name(), seq: 2 };
        assert_eq!(fence(&mut harness, &mut upstream), Some(replaced), "INV-CONSUMER-6: {payload}");
    }
    // A change after the last applied message: nothing that was applied is lost.
    let (mut harness, mut upstream) = after(|upstream| {
        upstream.store(OTHER, Headers::default(), "y");
        upstream.lose_after(2);
    });
    assert_eq!(fence(&mut harness, &mut upstream), None);
}

#[test]
pub(super) fn missing_messages_below_the_checkpoint_are_noticed() {
    let (mut harness, mut upstream) = after(|upstream| upstream.lose(1));
    let (removed, known_removed) = (1, 0);
    let missing = Fence::MessagesRemoved { stream: name(), removed, known_removed };
    assert_eq!(fence(&mut harness, &mut upstream), Some(missing));
}

/// A bound consumer that has applied two messages.
fn bound(config: Config) -> (Harness<Consuming>, Upstream) {
    let (mut harness, mut upstream) = (Harness::new(config), stream(2));
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    (harness, upstream)
}

/// Limits with an audit before a pull can count as silent.
const AUDITED: Limits = Limits { audit_ms: 4_000, ..LIMITS };

/// Moves the clock to the next audit and runs it. The broker sends its heartbeats in between.
fn audit(harness: &mut Harness<Consuming>, upstream: &mut Upstream) -> Result<Vec<Output>, Halt> {
    harness.advance_without_waking(AUDITED.audit_ms);
    let heartbeat = upstream.heartbeat().map(Input::Consumer);
    let mut outputs = harness.turn(heartbeat);
    outputs.extend(harness.run_due_timers());
    let sent: Vec<_> = outputs.into_iter().filter_map(|output| upstream.perform(output)).collect();
    harness.try_turn(sent.into_iter().map(Input::from))
}

#[test]
pub(super) fn a_bound_consumer_audits_its_stream() {
    type Change = fn(&mut Upstream);
    let changes: [(Change, Fence); 3] = [
        (
            |upstream| upstream.lose(1),
            Fence::MessagesRemoved { stream: name(), removed: 1, known_removed: 0 },
        ),
        (|upstream| upstream.exists = false, Fence::StreamGone { stream: name() }),
        (
            |upstream| {
                upstream.lose_after(1);
                upstream.store(OTHER, Headers::default(), "x");
            },
            Fence::MessageReplaced { stream: name(), seq: 2 },
        ),
    ];
    for (change, fence) in changes {
        let (mut harness, mut upstream) = bound(Config { limits: AUDITED, ..config() });
        assert_eq!(audit(&mut harness, &mut upstream), Ok(Vec::new()), "nothing has changed");
        assert_eq!(standing(&harness), ConsumerStatus::Bound);
        change(&mut upstream);
        assert_eq!(audit(&mut harness, &mut upstream), Err(fence.into()));
    }
}

#[test]
pub(super) fn a_temporary_contradiction_does_not_stop_the_partition() {
    let limits = Limits { confirm_ms: 10_000, ..AUDITED };
    let (mut harness, mut upstream) = bound(Config { limits, ..config() });
    // A server that has lost its cluster answers, and has only the beginning of the stream.
    let mut stale = stream(1);
    assert_eq!(audit(&mut harness, &mut stale), Ok(Vec::new()));
    assert_eq!(
        (standing(&harness), harness.mark_count(marks::CONSUMER_CONTRADICTED)),
        (ConsumerStatus::Unbound, 1)
    );
    harness.advance_without_waking(LIMITS.rebind_ms);
    assert_eq!(fence_of(&mut harness, &mut stale), None, "not yet certain");
    harness.advance_without_waking(LIMITS.rebind_ms_max);
    bind(&mut harness, &mut upstream);
    assert_eq!(standing(&harness), ConsumerStatus::Bound);
    // Time in doubt is not added up over several contradictions.
    assert_eq!(audit(&mut harness, &mut stale), Ok(Vec::new()));
    harness.advance_without_waking(10_000);
    let (seen_seq, last_seq) = (2, 1);
    let truncated = Fence::StreamTruncated { stream: name(), seen_seq, last_seq };
    assert_eq!(fence_of(&mut harness, &mut stale), Some(truncated));
}

#[test]
pub(super) fn a_missing_message_of_our_own_is_noticed() {
    let (mut harness, mut upstream) = bound(config());
    let seq = upstream.store(OTHER, Headers::default(), "ours");
    harness.turn([Input::Published(seq, MessageFingerprint::of(OTHER, b"ours", None))]);
    harness.crash();
    bind(&mut harness, &mut upstream);
    assert_eq!(standing(&harness), ConsumerStatus::Bound);
    harness.crash();
    upstream.lose_after(2);
    upstream.store(OTHER, Headers::default(), "somebody else's");
    let replaced = Fence::MessageReplaced { stream: name(), seq: 3 };
    assert_eq!(fence(&mut harness, &mut upstream), Some(replaced));
}

#[test]
fn a_message_published_during_an_inspection_is_no_contradiction() {
    let (mut harness, mut upstream) = (Harness::<Consuming>::new(config()), stream(1));
    let inspect = harness.run_due_timers().remove(0);
    let Some(Sent::Fact(inspected)) = upstream.perform(inspect) else { panic!("a response") };
    let seq = upstream.store(OTHER, Headers::default(), "ours");
    harness.turn([Input::Published(seq, MessageFingerprint::of(OTHER, b"ours", None))]);
    assert_eq!(words(&harness.turn([Input::Consumer(inspected)])), ["position 1"]);
}

#[test]
fn a_consumer_with_rereads_adopts_a_replaced_stream() {
    let adopting = Config { adopt: true, accepts_replaced_stream: true, ..config() };
    let (harness, mut upstream) = over(Config { accepts_replaced_stream: true, ..config() }, |upstream| {
        upstream.incarnation = "2026|b".into();
        upstream.lose_after(0);
        upstream.store(MATCHING, Headers::default(), "y");
    });
    let mut harness = Harness::<Consuming>::with(harness.store, adopting.clone());
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    assert_eq!((log(&harness), harness.mark_count(marks::CONSUMER_ADOPTED)), (vec![1, 2, 1], 1));
    // Without `rereads` adopting is not enough.
    let (mut harness, mut upstream) =
        over(Config { accepts_replaced_stream: false, ..adopting }, |upstream| {
            upstream.incarnation = "2026|b".into()
        });
    assert!(matches!(fence(&mut harness, &mut upstream), Some(Fence::StreamReplaced { .. })));
}

#[test]
fn an_adopted_gap_stays_accepted() {
    let adopting = Config { adopt: true, ..config() };
    let trim = |upstream: &mut Upstream| {
        for _ in 0..3 {
            upstream.store(MATCHING, Headers::default(), "x");
        }
        upstream.expire_before(5);
    };
    let (mut harness, mut upstream) = over(adopting, trim);
    bind(&mut harness, &mut upstream);
    // Without `adopt` again, before any message after the gap was applied.
    let mut harness = Harness::<Consuming>::with(harness.store, config());
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    assert_eq!(log(&harness), [1, 2, 5]);
}

#[test]
fn a_new_store_may_begin_in_the_middle_except_for_events() {
    let begin = |stream_of: PlatformStream| {
        let (mut harness, mut upstream) =
            (Harness::<Consuming>::new(Config { stream: stream_of, ..config() }), stream(5));
        upstream.expire_before(4);
        (fence(&mut harness, &mut upstream), harness, upstream)
    };
    let (fenced, ..) = begin(PlatformStream::AggregateEvents);
    assert_eq!(fenced, Some(Fence::StreamTrimmed { stream: name(), next_seq: 1, first_seq: 4 }));
    let (fenced, mut harness, mut upstream) = begin(PlatformStream::WorkflowCommands);
    assert_eq!(fenced, None);
    // It binds again before it has applied anything: the skipped messages are still accepted.
    harness.crash();
    assert_eq!(fence(&mut harness, &mut upstream), None);
    harness.crash();
    upstream.expire_before(5);
    let (next_seq, first_seq) = (4, 5);
    let stream = PlatformStream::WorkflowCommands.to_string();
    assert_eq!(
        fence(&mut harness, &mut upstream),
        Some(Fence::StreamTrimmed { stream, next_seq, first_seq }),
        "what expired after it began was for it"
    );
}

#[test]
fn a_consumer_of_another_store_is_taken_over_only_with_adopt() {
    let foreign = |upstream: &mut Upstream| upstream.leave_consumer(Some("store-b"), 2);
    let (mut harness, mut upstream) = after(foreign);
    let (consumer, owner, own) = ("projection-orders-p0".into(), "store-b".into(), "store-a".into());
    assert_eq!(fence(&mut harness, &mut upstream), Some(Fence::ForeignConsumer { consumer, owner, own }));
    let (mut harness, mut upstream) = over(Config { adopt: true, ..config() }, foreign);
    assert_eq!(fence(&mut harness, &mut upstream), None);
    let (mut harness, mut upstream) = after(|upstream| upstream.leave_consumer(None, 2));
    assert_eq!(fence(&mut harness, &mut upstream), None, "nobody owns it");
}

#[test]
pub(super) fn a_foreign_owner_is_remembered_while_its_consumer_is_missing() {
    let limits = Limits { confirm_ms: 10_000, ..LIMITS };
    let foreign = |upstream: &mut Upstream| upstream.leave_consumer(Some("store-b"), 2);
    let (mut harness, mut upstream) = over(Config { limits, ..config() }, foreign);
    assert_eq!(fence_of(&mut harness, &mut upstream), None, "not yet certain");
    assert_eq!(
        (standing(&harness), harness.mark_count(marks::CONSUMER_CONTRADICTED)),
        (ConsumerStatus::Unbound, 1)
    );
    // At this moment its owner deletes it to create it again.
    upstream.lose_consumer();
    harness.advance_without_waking(LIMITS.rebind_ms_max);
    assert_eq!(fence_of(&mut harness, &mut upstream), None);
    assert_eq!(
        (standing(&harness), harness.mark_count(marks::CONSUMER_CONTRADICTED)),
        (ConsumerStatus::Unbound, 2)
    );
    harness.advance_without_waking(10_000);
    let (consumer, owner, own) = ("projection-orders-p0".into(), "store-b".into(), "store-a".into());
    let foreign = Fence::ForeignConsumer { consumer, owner, own };
    assert_eq!(fence_of(&mut harness, &mut upstream), Some(foreign));
}

#[test]
pub(super) fn a_partition_stops_if_another_one_has_its_tenant() {
    let overlap =
        || Some(Box::new(Overlap { consumer: "projection-orders-p1".into(), tenants: "acme".into() }));
    let shared = Fence::TenantsShared { consumer: "projection-orders-p1".into(), tenants: "acme".into() };
    let (mut harness, mut upstream) = (Harness::new(config()), stream(2));
    upstream.siblings.overlap = overlap();
    assert_eq!(fence(&mut harness, &mut upstream), Some(shared.clone()));
    let adopting = Config { adopt: true, accepts_replaced_stream: true, ..config() };
    assert_eq!(fence(&mut Harness::new(adopting), &mut upstream), Some(shared.clone()), "nor by order");
    let limits = Limits { confirm_ms: 10_000, ..LIMITS };
    let config = Config { limits, ..config() };
    harness = Harness::new(config.clone());
    assert_eq!(fence_of(&mut harness, &mut upstream), None);
    harness.advance_without_waking(19 * 10_000);
    assert_eq!(fence_of(&mut harness, &mut upstream), None, "the other one may be about to let go");
    assert_eq!(harness.machine().0.foreign_owner(), Some(&shared));
    harness.advance_without_waking(2 * 10_000);
    assert_eq!(fence_of(&mut harness, &mut upstream), Some(shared.clone()));
    harness = Harness::new(config);
    upstream.siblings.overlap = overlap();
    assert_eq!(fence_of(&mut harness, &mut upstream), None);
    // The other consumer is missing for a moment, as at every binding.
    upstream.siblings.overlap = None;
    harness.advance_without_waking(LIMITS.rebind_ms_max);
    assert_eq!(fence_of(&mut harness, &mut upstream), None);
    assert_eq!(standing(&harness), ConsumerStatus::Unbound, "INV-CONSUMER-7");
    // It exists again, and has released the tenant.
    upstream.siblings.without_our_tenants = ["projection-orders-p1".to_owned()].into();
    harness.advance_without_waking(LIMITS.rebind_ms_max);
    assert_eq!(fence(&mut harness, &mut upstream), None);
    assert_eq!(harness.machine().0.foreign_owner(), None);
}

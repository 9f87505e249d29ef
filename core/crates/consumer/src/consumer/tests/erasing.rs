//! A tenant is erased while a consumer reads the stream. Messages that the erasure removed do not stop the consumer;
//! every other loss does.

use super::{
    Config, ConsumerStatus, Consuming, Harness, Input, LIMITS, Limits, Upstream, bind, config, consume, log,
    standing,
};
use crate::erasure::losses::Purge;
use crate::testkit::erased;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::stream::PlatformStream;

const GONE: &str = "tenant.acme.aggregate.order.o-1";
const OTHER: &str = "tenant.acme2.aggregate.order.o-1";

/// A configuration in which contradictions must last for a while, as in production.
fn config_with_rechecks() -> Config {
    Config { limits: Limits { confirm_ms: 10_000, ..LIMITS }, ..config() }
}

/// Purges the tenant's messages and records the purge. `meanwhile` runs before the purge is recorded as done.
fn purge(upstream: &mut Upstream, stream: PlatformStream, meanwhile: impl FnOnce(&mut Upstream)) {
    let before = upstream.facts().extent();
    let count = upstream.messages.values().filter(|stored| stored.subject == GONE).count() as u64;
    let planned = Purge::planned(stream, &before, count);
    upstream.messages.retain(|_, stored| stored.subject != GONE);
    meanwhile(upstream);
    upstream.first_seq = upstream.messages.keys().next().copied().unwrap_or(before.last_seq + 1);
    let after = upstream.facts().extent();
    upstream.losses.push(stream, after.first_seq, planned.done(stream, &after));
}

fn stream_of(subjects: &[&str]) -> Upstream {
    let mut upstream = Upstream::new();
    for subject in subjects {
        upstream.store(subject, Headers::default(), "x");
    }
    upstream
}

/// Inspects the stream until the consumer is bound or stops. Returns why it stopped.
fn fence_or_bound(harness: &mut Harness<Consuming>, upstream: &mut Upstream) -> Option<Fence> {
    for _ in 0..20 {
        let mut outputs = harness.run_due_timers();
        while !outputs.is_empty() {
            let sent: Vec<_> = outputs.drain(..).filter_map(|output| upstream.perform(output)).collect();
            outputs = match harness.try_turn(sent.into_iter().map(Input::from)) {
                Ok(outputs) => outputs,
                Err(Halt::Fenced(fence)) => return Some(fence),
                Err(halt @ (Halt::Store(_) | Halt::Corrupt { .. } | Halt::Broken(_))) => panic!("{halt}"),
            };
        }
        if standing(harness) == ConsumerStatus::Bound {
            return None;
        }
        harness.advance_without_waking(1_000);
    }
    panic!("neither bound nor stopped");
}

#[test]
fn messages_removed_by_an_erasure_do_not_stop_a_consumer() {
    for stream in [PlatformStream::AggregateEvents, PlatformStream::WorkflowEvents] {
        let config = Config { stream, ..config_with_rechecks() };
        // The consumer had applied all messages, some, or none.
        for applied in [5, 2, 0] {
            let mut upstream = stream_of(&[GONE, OTHER, GONE, GONE, OTHER][..applied]);
            let mut harness = Harness::<Consuming>::new(config.clone());
            bind(&mut harness, &mut upstream);
            consume(&mut harness, &mut upstream);
            harness.crash();
            for subject in &[GONE, OTHER, GONE, GONE, OTHER][applied..] {
                upstream.store(subject, Headers::default(), "x");
            }
            purge(&mut upstream, stream, |_| {});
            harness.advance_without_waking(1_000);
            assert_eq!(fence_or_bound(&mut harness, &mut upstream), None, "INV-ERS-2: {stream}, {applied}");
            upstream.store(OTHER, Headers::default(), "x");
            consume(&mut harness, &mut upstream);
            assert_eq!(log(&harness).last(), Some(&6), "{stream}, {applied}");
        }
    }
}

#[test]
fn other_losses_around_an_erasure_are_noticed() {
    let of_events = PlatformStream::AggregateEvents;
    let lose = |upstream: &mut Upstream| upstream.lose(2);
    for order in 0..3 {
        let mut upstream = stream_of(&[OTHER, OTHER, GONE, OTHER]);
        let mut harness = Harness::<Consuming>::new(config_with_rechecks());
        bind(&mut harness, &mut upstream);
        consume(&mut harness, &mut upstream);
        harness.crash();
        match order {
            0 => {
                lose(&mut upstream);
                purge(&mut upstream, of_events, |_| {});
            }
            1 => purge(&mut upstream, of_events, lose),
            _ => {
                purge(&mut upstream, of_events, |_| {});
                lose(&mut upstream);
            }
        }
        let fence = fence_or_bound(&mut harness, &mut upstream);
        let noticed = matches!(fence, Some(Fence::MessagesRemoved { removed: 2, known_removed: 0, .. }));
        assert!(noticed, "INV-ERS-2: {order}: {fence:?}");
    }
}

#[test]
fn messages_of_an_erased_tenant_are_skipped() {
    let mut upstream = stream_of(&[GONE, OTHER, GONE, OTHER]);
    let mut harness = Harness::<Consuming>::new(Config { erased: erased(&["acme"]), ..config() });
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    assert_eq!((log(&harness), harness.recovered().expect("recovers").0.checkpoint().seq), (vec![2, 4], 4));
}

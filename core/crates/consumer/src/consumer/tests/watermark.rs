//! Tests of the watermark: it moves only when no earlier message is missing.

use super::{Consuming, Input, MATCHING, OTHER, bind, consume, harness, stream};
use crate::consumer::{self, ConsumerFacts, StreamFacts};
use crate::testkit::{Sent, Upstream};
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_machine::time::Mono;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::jetstream::{ClusterInfo, PeerInfo};

/// A consumer that has applied two messages.
fn current_consumer() -> (Harness<Consuming>, Upstream) {
    let mut harness = harness();
    let mut upstream = stream(2);
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    (harness, upstream)
}

/// Requests a watermark a moment later, and lets `distort` change the response to its audit. Returns the watermark.
fn audit(
    harness: &mut Harness<Consuming>,
    upstream: &mut Upstream,
    distort: impl FnOnce(&mut StreamFacts),
) -> Option<Mono> {
    harness.now.mono = harness.now.mono.plus_ms(10);
    let mut outputs = harness.turn([Input::WatermarkRequested]);
    outputs.extend(harness.run_due_timers());
    let mut audit = outputs.into_iter().find_map(|output| upstream.perform(output)).expect("an audit");

    let Sent::Fact(consumer::Input::Inspected { outcome: Outcome::Done(facts), .. }) = &mut audit else {
        panic!("{audit:?} is not the result of an inspection");
    };
    distort(facts);
    harness.turn([Input::from(audit)]);
    harness.machine().0.watermark()
}

fn counts(facts: &mut StreamFacts) -> &mut ConsumerFacts {
    facts.consumer.as_mut().expect("it is bound")
}

#[test]
pub(super) fn an_outdated_end_of_the_stream_does_not_move_the_watermark() {
    let (mut harness, mut upstream) = current_consumer();
    upstream.store(MATCHING, Headers::default(), "on its way");

    // A server that has lost its cluster reports the stream without the third message.
    let watermark = audit(&mut harness, &mut upstream, |facts| (facts.last_seq, facts.messages) = (2, 2));
    assert_eq!(watermark, None, "INV-TIME-1");

    consume(&mut harness, &mut upstream);
    assert_eq!(harness.machine().0.watermark(), Some(harness.now.mono));
}

#[test]
pub(super) fn deliveries_that_wait_for_replicas_hold_the_watermark_back() {
    let (mut harness, mut upstream) = current_consumer();
    upstream.store(MATCHING, Headers::default(), "on its way");
    upstream.store(OTHER, Headers::default(), "not for us");

    let watermark = audit(&mut harness, &mut upstream, |facts| {
        counts(facts).pending = 0;
        counts(facts).replicating = 1;
    });
    assert_eq!(watermark, None, "INV-TIME-1");

    consume(&mut harness, &mut upstream);
    assert_eq!(harness.machine().0.watermark(), Some(harness.now.mono));
}

#[test]
pub(super) fn a_leader_that_is_cut_off_does_not_move_the_watermark() {
    let (mut harness, mut upstream) = current_consumer();
    let mut audit_with_silence = |silence_ms: u64| {
        let follower = PeerInfo { active: silence_ms * 1_000_000, ..PeerInfo::default() };
        let replicas =
            ClusterInfo { leader: "a".to_owned(), leader_since: None, replicas: vec![follower; 2] };

        harness.now.mono = harness.now.mono.plus_ms(500);
        let watermark = audit(&mut harness, &mut upstream, |facts| facts.replicas = Some(Box::new(replicas)));
        watermark.map(|at| harness.now.mono.ms_since(at))
    };

    assert_eq!([9_000, 9_510].map(&mut audit_with_silence), [None; 2], "INV-TIME-1");
    assert_eq!(audit_with_silence(1), Some(0));
}

#[test]
fn a_new_consumer_uses_the_lease_of_its_process() {
    let first_audit_counts = |has_leader_lease: bool| {
        let (mut harness, mut upstream) = current_consumer();
        let replicas = ClusterInfo {
            leader_since: None,
            leader: "a".to_owned(),
            replicas: vec![PeerInfo { active: 1, ..PeerInfo::default() }; 2],
        };
        let watermark = audit(&mut harness, &mut upstream, |facts| {
            facts.replicas = Some(Box::new(replicas));
            facts.has_leader_lease = has_leader_lease;
        });
        watermark == Some(harness.now.mono)
    };

    assert_eq!([false, true].map(first_audit_counts), [false, true]);
}

#[test]
fn a_late_acknowledgement_costs_only_another_audit() {
    let (mut harness, mut upstream) = current_consumer();
    let at_the_end = audit(&mut harness, &mut upstream, |facts| counts(facts).replicating = 1);
    assert_eq!(at_the_end, None, "INV-TIME-1: the end may be an old one");

    upstream.store(OTHER, Headers::default(), "not for us");
    assert_eq!(audit(&mut harness, &mut upstream, |facts| counts(facts).replicating = 1), None);
    assert_eq!(audit(&mut harness, &mut upstream, |_| {}), Some(harness.now.mono));
}

#[test]
fn the_watermark_is_as_far_behind_as_the_server_of_the_consumer() {
    let (mut harness, mut upstream) = current_consumer();
    upstream.store(OTHER, Headers::default(), "not for us");
    assert_eq!(audit(&mut harness, &mut upstream, |facts| counts(facts).lag = None), None);
    let first_audit = harness.now.mono;

    upstream.store(MATCHING, Headers::default(), "not copied yet");
    let lagging = |lag: u64| {
        move |facts: &mut StreamFacts| {
            counts(facts).pending = 0;
            counts(facts).lag = Some(lag);
        }
    };
    assert_eq!(audit(&mut harness, &mut upstream, lagging(2)), None);
    assert_eq!(audit(&mut harness, &mut upstream, lagging(1)), Some(first_audit));
}

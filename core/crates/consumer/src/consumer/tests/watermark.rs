//! Tests of the watermark: it moves only when no earlier message is missing.

use super::{Input, MATCHING, bind, consume, harness, stream};
use crate::consumer;
use crate::testkit::Sent;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::wire::headers::Headers;

#[test]
pub(super) fn an_outdated_end_of_the_stream_does_not_move_the_watermark() {
    let mut harness = harness();
    let mut upstream = stream(2);
    bind(&mut harness, &mut upstream);
    consume(&mut harness, &mut upstream);
    upstream.store(MATCHING, Headers::default(), "on its way");

    let mut outputs = harness.turn([Input::WatermarkRequested]);
    outputs.extend(harness.run_due_timers());
    let mut audit = outputs.into_iter().find_map(|output| upstream.perform(output)).expect("an audit");

    // A server that has lost its cluster reports the stream without the third message.
    let Sent::Fact(consumer::Input::Inspected { outcome: Outcome::Done(facts), .. }) = &mut audit else {
        panic!("{audit:?} is not the result of an inspection");
    };
    facts.last_seq = 2;
    facts.messages = 2;
    harness.turn([Input::from(audit)]);
    assert_eq!(harness.machine().0.watermark(), None, "INV-TIME-1");

    consume(&mut harness, &mut upstream);
    assert_eq!(harness.machine().0.watermark(), Some(harness.now.mono));
}

#[test]
fn a_new_consumer_that_a_follower_reports_as_empty_does_not_move_the_watermark() {
    let mut harness = harness();
    let mut upstream = stream(2);
    bind(&mut harness, &mut upstream);

    let mut outputs = harness.turn([Input::WatermarkRequested]);
    outputs.extend(harness.run_due_timers());
    let mut audit = outputs.into_iter().find_map(|output| upstream.perform(output)).expect("an audit");

    let Sent::Fact(consumer::Input::Inspected { outcome: Outcome::Done(facts), .. }) = &mut audit else {
        panic!("{audit:?} is not the result of an inspection");
    };
    facts.consumer.as_mut().expect("it is bound").pending = 0;
    harness.turn([Input::from(audit)]);
    assert_eq!(harness.machine().0.watermark(), None, "INV-TIME-1");

    consume(&mut harness, &mut upstream);
    assert_eq!(harness.machine().0.watermark(), Some(harness.now.mono));
}

//! Tests of the list of instances that are affected by lost events.

use super::{Input, WorkEnded, ended};
use crate::saga::lost;
use serde_json::json;

/// The instance started before the lost events, and its command caused one of them.
#[test]
fn an_instance_whose_command_caused_a_lost_event_is_listed() {
    let mut harness = super::harness();
    harness.turn([super::placed("o-1"), super::placed("o-2")]);
    let work = super::work(&harness, "o-1", "reserve");
    let Input::Ended(end) = ended("checkout", "o-1", &work, true) else { panic!("an end") };
    let payload = json!({ "seq": super::STREAM_SEQ + 2, "version": 1 });
    harness.turn([Input::Ended(Box::new(WorkEnded { payload, ..*end }))]);
    let listed = |from_seq| lost::list(&harness.store, (from_seq, None), b"", 10).expect("reads").instances;
    assert_eq!(listed(super::STREAM_SEQ).len(), 2);
    let [affected] = listed(super::STREAM_SEQ + 1).try_into().expect("one instance");
    assert_eq!((affected.correlation.as_str(), affected.brought_seq), ("o-1", Some(super::STREAM_SEQ + 2)));
    assert_eq!(affected.work[0].name.as_str(), "reserve");
    assert_eq!(listed(super::STREAM_SEQ + 3), []);
}

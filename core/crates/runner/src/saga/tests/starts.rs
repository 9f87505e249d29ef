//! Tests of start events for an instance that exists already.

use super::{
    Harness, Input, Instance, Reported, SagaConfig, TestMachine, ended, happened, instance, shop_with, tenant,
};
use crate::saga::{Dispatch, InstanceEvent, history};
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::time::Wall;
use cloudlysis_manifest::program::Natives;

const NOTHING: [&str; 0] = [];

const MONTHLY: &str = "
saga: monthly
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: more, command: { aggregate: stock, id: tea, name: add } }] }
  order.order_shipped: { set: { shipped: true } }
  more.accepted: { complete: true }
  more.refused: { complete: true }
";

fn config(manifest: &str) -> SagaConfig {
    SagaConfig {
        definitions: shop_with(&[("sagas/monthly.yaml", manifest)]).sagas,
        natives: Natives::default(),
        dispatch: Dispatch::Broker,
        gas_max: 100_000,
        faults: injected_faults(),
    }
}

/// An event of the order `o-1`. Its version is also its sequence.
fn event(kind: &str, version: u64, at_ms: u64) -> InstanceEvent {
    let cause = format!("event/order/o-1/{version}");
    let Input::Happened(event) = happened("monthly", "o-1", kind, &cause) else { panic!("an event") };
    InstanceEvent { at: Some(Wall::from_ms(at_ms)), stream_seq: Some(version), ..*event }
}

fn start(version: u64, at_ms: u64) -> Input {
    Input::Happened(Box::new(event("order_placed", version, at_ms)))
}

fn monthly(harness: &Harness<TestMachine>) -> Instance {
    instance(harness, "monthly", "o-1").expect("an instance")
}

/// The last work item ends, so the instance finishes.
fn finish(harness: &mut Harness<TestMachine>) -> Vec<Reported> {
    let work = monthly(harness).works.pop().expect("a work item");
    harness.turn([ended("monthly", "o-1", &work, true)])
}

fn history_length(harness: &Harness<TestMachine>) -> usize {
    let saga = "monthly".parse().expect("a name");
    let order = "o-1".parse().expect("an id");
    let read = history::read(&harness.store, (&tenant(), &saga, &order), &monthly(harness));
    read.expect("a history").entries.len()
}

#[test]
pub(super) fn a_new_start_event_for_a_finished_instance_is_reported_once() {
    let mut harness = Harness::new(config(MONTHLY));
    harness.turn([start(1, 10), start(2, 20)]);
    finish(&mut harness);
    assert_eq!(harness.turn([start(1, 10), start(2, 20)]), NOTHING, "it has reacted to both");

    assert_eq!(harness.turn([start(3, 30)]), ["ignores order.order_placed"], "INV-RENEW-1");
    harness.crash();
    assert_eq!(harness.turn([start(3, 30)]), NOTHING, "INV-RENEW-1");

    let shipped = Input::Happened(Box::new(event("order_shipped", 4, 40)));
    assert_eq!(harness.turn([shipped]), NOTHING, "it is no start event");
    assert_eq!((monthly(&harness).ignored_starts(), history_length(&harness)), (1, 4));
}

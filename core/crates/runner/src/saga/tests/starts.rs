//! Tests of start events for an instance that exists already.

use super::{
    Harness, Input, Instance, Reported, SagaConfig, TestMachine, ended, happened, instance, shop_with, tenant,
};
use crate::saga::{Dispatch, InstanceEvent, ReplayResult, history, queries};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_manifest::program::Natives;
use std::collections::BTreeSet;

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
        versions: Default::default(),
        settings: crate::saga::Settings {
            dispatch: Dispatch::Broker,
            gas_max: 100_000,
            faults: injected_faults(),
            ..Default::default()
        },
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

fn with_many_runs() -> Harness<TestMachine> {
    Harness::new(config(&format!("{MONTHLY}runs: many\n")))
}

fn work_id(harness: &Harness<TestMachine>) -> CommandId {
    monthly(harness).works.pop().expect("a work item").id
}

/// The times of start events: later, equal and earlier ones.
const TIMES: [u64; 5] = [10, 20, 20, 10, 30];

/// The id of the work of each run, if this many start events arrive before the first of their runs finishes.
fn ids_of_runs(at_once: usize) -> Vec<CommandId> {
    let starts: Vec<Input> = (1..).zip(TIMES).map(|(version, at_ms)| start(version, at_ms)).collect();
    let mut harness = with_many_runs();
    let mut ids = Vec::new();

    for batch in starts.chunks(at_once) {
        assert_eq!(harness.turn(batch.to_vec()), ["asks more"]);
        assert_eq!(harness.turn(batch.to_vec()), NOTHING, "they are repeated");
        for _ in batch {
            harness.crash();
            ids.push(work_id(&harness));
            finish(&mut harness);
        }
    }

    assert_eq!(harness.turn(starts), NOTHING, "they are repeated");
    assert_eq!(harness.store.table(Table::Ended).count(), 1);
    assert_eq!(harness.store.table(Table::SagaHistory).count(), 2);
    ids
}

#[test]
pub(super) fn each_run_has_its_own_ids_whenever_the_earlier_ones_finish() {
    let ids = ids_of_runs(1);
    assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), TIMES.len(), "INV-RENEW-2");
    for at_once in 2..=TIMES.len() {
        assert_eq!(ids_of_runs(at_once), ids, "INV-RENEW-2");
    }

    // The earlier runs were removed, or the saga did not have the field yet.
    for mut harness in [with_many_runs(), Harness::new(config(MONTHLY))] {
        harness.turn([start(5, 30)]);
        assert_eq!(work_id(&harness), ids[4], "INV-RENEW-2");
    }
}

#[test]
fn events_of_an_earlier_run_do_not_reach_a_later_one() {
    let shipped = event("order_shipped", 2, 20);
    let mut harness = with_many_runs();
    harness.turn([start(1, 10), Input::Happened(Box::new(shipped.clone()))]);
    finish(&mut harness);
    harness.turn([start(3, 30)]);

    let replayed =
        |event: &InstanceEvent| harness.machine().0.definitions.replay_result(event, true, &harness.store);
    assert_eq!(replayed(&event("order_placed", 1, 10)), Ok(ReplayResult::Known));
    assert_eq!(replayed(&shipped), Ok(ReplayResult::Ended));

    harness.turn([Input::Happened(Box::new(shipped))]);
    assert!(monthly(&harness).state["shipped"].is_null());
}

#[test]
fn queries_show_the_run_and_the_start_events_that_wait_for_it() {
    let shown = |harness: &Harness<TestMachine>| {
        let all = queries::InstanceFilter::default();
        let page = queries::list(&harness.store, &Natives::default(), &all, b"", 10).expect("a page");
        (page.instances[0].run, waiting_starts(harness))
    };
    let mut harness = with_many_runs();
    harness.turn([start(1, 10)]);
    assert_eq!(shown(&harness), (None, Vec::new()));

    finish(&mut harness);
    harness.turn([start(2, 20), start(3, 30)]);
    let trigger = "order.order_placed".to_owned();
    let waiting = queries::WaitingStart { trigger, at: Some(Wall::from_ms(30)), stream_seq: Some(3) };
    assert_eq!(shown(&harness), (Some(2), vec![waiting]));
}

#[test]
fn the_number_of_waiting_start_events_is_limited() {
    let mut harness = with_many_runs();
    let last = crate::saga::inbox::NEXT_RUN_MAX + 2;
    harness.turn((1..last).map(|version| start(version, version)));

    let reported = harness.turn([start(last, last)]);
    assert!(reported[0].starts_with("poisoned by too_many_runs"), "{reported:?}");
}

fn waiting_starts(harness: &Harness<TestMachine>) -> Vec<queries::WaitingStart> {
    let key = crate::saga::keys::parse_saga(
        &cloudlysis_machine::Table::Saga.keys(&harness.store, b"", 1).expect("reads")[0],
    )
    .expect("a key");
    let inbox =
        queries::inbox(&harness.store, (&key.0, &key.1, &key.2), None, &monthly(harness)).expect("reads");
    inbox.map(|inbox| inbox.starts).unwrap_or_default()
}

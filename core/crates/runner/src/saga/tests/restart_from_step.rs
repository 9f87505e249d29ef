//! Tests of instances that an operator restarts from a step.

use super::{Harness, Input, Restart, TestMachine, ended, happened, instance, last_payload, tenant};
use crate::last_versions;
use crate::saga::message::signal_event;
use crate::saga::{
    FromStep, Instance, InstanceEvent, Operation, SagaConfig, Verb, Work, compare, history, keys,
};
use crate::shop::shop_with;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::{EntityId, Name};
use cloudlysis_machine::wire::keys::position;
use cloudlysis_manifest::manifest::Trigger;
use cloudlysis_manifest::program::Natives;
use proptest::prelude::*;
use serde_json::{Value, json};

type Sagas = Harness<TestMachine>;

/// More than a row has, so that the charge is moved out of it.
const ROUNDS: u64 = 40;

const ERRAND: &str = "
saga: errand
correlate: { order.order_placed: event.aggregate_id, order.order_cancelled: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    state: { round: 1, notes: 0 }
    timers: [{ name: late, after: 1h }]
    work: [{ name: charge, effect: { name: call, payload: { cents: 900 } } }]
  charge.succeeded: { work: [{ name: receipt, effect: { name: call, payload: { round: 1 } } }] }
  receipt.succeeded:
    - when: state.round < 40
      set: { round: = state.round + 1 }
      work: [{ name: receipt, effect: { name: call, payload: { round: = state.round + 1 } } }]
    - work: [{ name: parcel, effect: { name: call, payload: { to: wrong } } }]
  parcel.succeeded: { complete: true }
  parcel.failed: { compensate: true }
  order.order_cancelled: { compensate: true }
  signal.note: { set: { notes: = state.notes + 1 } }
  late.fired: { compensate: true }
compensation:
  charge: { work: [{ name: refund, effect: { name: call } }] }
";

fn config(saga: &str) -> SagaConfig {
    let app = shop_with(&[("sagas/errand.yaml", saga), ("effects/call.yaml", "effect: call\nbuiltin: {}")]);
    let mut config = SagaConfig { definitions: app.sagas, ..SagaConfig::default() };
    config.settings.dispatch = crate::saga::Dispatch::Broker;
    config.settings.faults = injected_faults();
    config
}

fn names() -> (Name, EntityId) {
    ("errand".parse().expect("a name"), "o-1".parse().expect("an id"))
}

fn errand(sagas: &Sagas) -> Instance {
    instance(sagas, "errand", "o-1").expect("an instance")
}

fn in_flight(sagas: &Sagas) -> Work {
    errand(sagas).in_flight().next().expect("a step in flight").clone()
}

fn end(sagas: &mut Sagas, is_done: bool) -> Vec<String> {
    let work = in_flight(sagas);
    sagas.turn([ended("errand", "o-1", &work, is_done)])
}

/// An instance that has requested its parcel. It has got one signal during its charge.
fn at_parcel() -> Sagas {
    let mut sagas = Harness::new(config(ERRAND));
    let mut placed = happened("errand", "o-1", "order_placed", "event/order/o-1/1");
    if let Input::Happened(placed) = &mut placed {
        placed.event["name"] = "order_placed".into();
    }

    sagas.turn([placed]);
    sagas.turn([note("first")]);
    for _ in 0..=ROUNDS {
        end(&mut sagas, true);
    }
    sagas
}

/// It was killed, and its parcel has failed afterwards.
fn killed() -> Sagas {
    let mut sagas = at_parcel();
    let (saga, correlation) = names();
    let verb = Verb::Kill { reason: Reason::stored("a wrong address") };
    sagas.turn([Input::Operation(Box::new(Operation { tenant: tenant(), saga, correlation, verb }))]);
    end(&mut sagas, false);
    sagas
}

fn note(id: &str) -> Input {
    let (saga, correlation) = names();
    let signal: Name = "note".parse().expect("a name");
    let event = signal_event(&tenant(), &signal, &Value::Null, None);
    let cause = format!("signal/{id}");
    let trigger = Trigger::Signal { signal };
    Input::Happened(Box::new(InstanceEvent::new(
        (&tenant(), &saga, &correlation),
        cause,
        trigger,
        event,
        Context::generate(id),
    )))
}

/// The output of a restart, as one line.
fn restart(sagas: &mut Sagas, from: &str, despite: &[&str]) -> String {
    let (saga, correlation) = names();
    let restarts = errand(sagas).restarts;
    let restart = Restart {
        tenant: tenant(),
        saga,
        correlation,
        reason: Reason::stored("fixed"),
        restarts,
        dry_run: false,
    };

    let despite = despite.iter().map(|name| (*name).to_owned()).collect_tree();
    let from = FromStep { request: from.parse().expect("a step"), despite };
    sagas.turn([Input::RestartedFrom(Box::new(restart), Box::new(from))]).join("; ")
}

#[track_caller]
fn assert_refused(sagas: &mut Sagas, from: &str, despite: &[&str], expected: &str) {
    let before = errand(sagas);
    let output = restart(sagas, from, despite);
    assert!(output.starts_with("refused") && output.contains(expected), "{output}");
    assert_eq!(errand(sagas), before);
}

#[track_caller]
fn assert_restarted(sagas: &mut Sagas, from: &str, despite: &[&str]) {
    let output = restart(sagas, from, despite);
    assert!(output.starts_with("running changed"), "{output}");
}

fn assert_history_fits(sagas: &Sagas) {
    let (saga, correlation) = names();
    let history =
        history::read(&sagas.store, (&tenant(), &saga, &correlation), &errand(sagas)).expect("a history");
    let comparison = compare::compare(&history, &config(ERRAND).definitions[&saga], &Natives::default())
        .expect("compared");
    assert_eq!((comparison.differences, comparison.state), (Vec::new(), Some(errand(sagas).state)));
}

#[test]
fn a_corrected_step_is_requested_again_and_a_copy_of_a_kept_signal_does_not_count() {
    let mut sagas = Harness::with(killed().store, config(&ERRAND.replace("to: wrong", "to: right")));
    assert_restarted(&mut sagas, "parcel", &["compensation"]);
    assert_eq!(last_payload(&sagas), json!({ "to": "right" }));

    sagas.turn([note("first"), note("second")]);
    assert_eq!(errand(&sagas).state, json!({ "round": ROUNDS, "notes": 2 }));
}

#[test]
fn a_compensation_that_the_current_definition_has_lost_must_be_named() {
    let (without_refund, _) = ERRAND.split_once("compensation:").expect("a compensation");
    let mut sagas = Harness::with(killed().store, config(without_refund));
    assert_refused(&mut sagas, "parcel", &[], "`compensation` of `charge`");
}

#[test]
fn a_signal_that_the_finished_instance_has_ignored_must_be_named() {
    let mut sagas = killed();
    sagas.turn([note("late")]);
    assert_refused(&mut sagas, "parcel", &[], "`signal.note` was ignored");
    assert_restarted(&mut sagas, "parcel", &["signal.note"]);
}

#[test]
fn the_name_of_an_aggregate_does_not_accept_a_missed_cancellation() {
    let mut sagas = killed();
    sagas.turn([happened("errand", "o-1", "order_cancelled", "event/order/o-1/2")]);
    assert_refused(&mut sagas, "parcel", &["order"], "`order.order_cancelled` was ignored");
    assert_restarted(&mut sagas, "parcel", &["order", "order.order_cancelled"]);
}

#[test]
fn an_instance_that_still_has_erased_data_is_refused() {
    let mut store = killed().store;
    let order = ("order".parse().expect("a name"), names().1);
    store.rows.insert((Table::SagaForgotten, keys::erased(&tenant(), &order)), position(9).to_vec());

    let mut sagas = Harness::with(store, config(ERRAND));
    assert_refused(&mut sagas, "parcel", &["order"], "which is erased");
}

#[test]
fn a_definition_that_decides_the_past_otherwise_is_refused() {
    let mut sagas = Harness::with(killed().store, config(&ERRAND.replace("cents: 900", "cents: 800")));
    assert_refused(&mut sagas, "parcel", &[], "requested `charge` with other values");
}

#[test]
pub(super) fn a_refunded_instance_restarts_only_at_its_charge() {
    let mut sagas = at_parcel();
    end(&mut sagas, false);
    end(&mut sagas, true);
    assert_refused(
        &mut sagas,
        "parcel",
        &[],
        "`charge` was undone, or its compensation was tried; use `--from charge`",
    );
    assert_refused(&mut sagas, "charge", &[], "use `--despite receipt,signal.note`");

    assert_restarted(&mut sagas, "charge", &["receipt", "signal.note"]);
    for _ in 0..=ROUNDS {
        end(&mut sagas, true);
    }
    assert_eq!(end(&mut sagas, false).last().map(String::as_str), Some("asks refund"));
    end(&mut sagas, true);
    assert!(errand(&sagas).status.is_final());
}

#[test]
fn a_restart_is_refused_while_a_step_is_open_or_if_it_names_no_request() {
    let mut sagas = at_parcel();
    let (saga, correlation) = names();
    let verb = Verb::Kill { reason: Reason::stored("stuck") };
    sagas.turn([Input::Operation(Box::new(Operation { tenant: tenant(), saga, correlation, verb }))]);
    assert_refused(&mut sagas, "parcel", &["parcel"], "still open or parked");

    end(&mut sagas, true);
    assert_refused(&mut sagas, "parcel", &[], "`parcel` was carried out, and is not undone");
    assert_refused(&mut sagas, "refund", &[], "never requested");
    assert_refused(&mut sagas, "receipt:41", &[], "has the number 40");
}

#[test]
pub(super) fn unseen_events_and_overdue_timers_must_be_named() {
    let mut store = killed().store;
    let key = last_versions::key(&tenant(), &"order".parse().expect("a name"), &names().1);
    store.rows.insert((Table::SagaForgotten, key), [position(3), position(9)].concat());

    let mut sagas = Harness::with(store, config(ERRAND));
    sagas.advance(2 * 3_600_000);
    assert_refused(
        &mut sagas,
        "parcel",
        &["late"],
        "`order` o-1 has events that the instance never saw (versions 2 to 3)",
    );
    assert_refused(&mut sagas, "parcel", &["order"], "`late` is a timer that is overdue");

    assert_restarted(&mut sagas, "parcel", &["late", "order"]);
    assert_eq!(errand(&sagas).timers, []);
    end(&mut sagas, true);
    assert_history_fits(&sagas);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]

    #[test]
    fn only_the_rounds_from_the_cut_on_are_repeated(rounds in prop::collection::vec(1..=ROUNDS, 1..3)) {
        let mut sagas = at_parcel();
        let mut ids = vec![in_flight(&sagas).id];

        for round in rounds {
            end(&mut sagas, true);
            assert_restarted(&mut sagas, &format!("receipt:{round}"), &["receipt", "parcel"]);
            prop_assert_eq!(errand(&sagas).timers.len(), 1);
            sagas.crash();

            for repeated in round..=ROUNDS {
                prop_assert_eq!(last_payload(&sagas), json!({ "round": repeated }));
                end(&mut sagas, true);
            }
            prop_assert!(!ids.contains(&in_flight(&sagas).id), "INV-SAGA-9");
            ids.push(in_flight(&sagas).id);
        }

        // The first charge is still undone, and only once.
        let output = end(&mut sagas, false);
        prop_assert_eq!(output.last().map(String::as_str), Some("asks refund"));
        prop_assert_eq!(in_flight(&sagas).undoes.map(|undoes| undoes.nth), Some(0));
        end(&mut sagas, true);
        prop_assert!(errand(&sagas).status.is_final());
        assert_history_fits(&sagas);
    }
}

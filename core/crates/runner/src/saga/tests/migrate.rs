//! Tests of migrations, and of their refusal if the current definition lacks a program.

use super::{
    Dispatch, Harness, Input, Operation, SagaConfig, TestMachine, end, happened, instance, placed, shop_with,
    tenant,
};
use crate::saga::Verb;
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_manifest::program::Natives;

/// The sagas of the shop, with a changed manifest for the checkout.
fn config(change: &dyn Fn(&str) -> String) -> SagaConfig {
    let text = include_str!("../../../../../../examples/shop/sagas/checkout.yaml");
    let changed_text = change(text);
    assert_ne!(changed_text, text, "something is changed");
    let definitions =
        shop_with(&[("sagas/checkout.yaml", &changed_text), ("sagas/years.yaml", super::past::YEARS)]).sagas;
    SagaConfig {
        definitions,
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

fn migrate(harness: &Harness<TestMachine>, saga: &str, config: SagaConfig) -> String {
    let (saga, correlation) = (saga.parse().expect("a name"), "o-1".parse().expect("an id"));
    let verb = Verb::Migrate { reason: Reason::parse("mended").expect("a reason"), force: false };
    let operation = Operation { tenant: tenant(), saga, correlation, verb };
    Harness::<TestMachine>::with(harness.store.clone(), config)
        .turn([Input::Operation(Box::new(operation))])
        .remove(0)
}

fn migrate_checkout(harness: &Harness<TestMachine>, change: &dyn Fn(&str) -> String) -> String {
    migrate(harness, "checkout", config(change))
}

#[test]
fn a_step_that_the_instance_still_needs_must_keep_its_name() {
    let renamed = |text: &str| {
        text.replace("command: stock.reserve\n", "command: stock.reserve\n      name: hold\n")
            .replace("  reserve.", "  hold.")
    };
    let not_undone = |text: &str| text.replace("undo:", "# undo:");
    let comment = |text: &str| text.replace("qty: = event.payload.qty }", "qty: = event.payload.qty + 0 }");
    let mut harness = super::harness();
    harness.turn([placed("o-1")]);
    let refusal = migrate_checkout(&harness, &renamed);
    assert!(refusal.contains("no program for the result of `reserve`, which is in flight"), "{refusal}");
    assert!(refusal.contains("no compensation for `reserve`"), "{refusal}");
    assert!(migrate_checkout(&harness, &not_undone).contains("no compensation for `reserve`"));
    assert_eq!(migrate_checkout(&harness, &comment), "running changed");

    end(&mut harness, "o-1", "reserve", true);
    let refusal = migrate_checkout(&harness, &renamed);
    assert!(!refusal.contains("in flight") && refusal.contains("no compensation for `reserve`"), "{refusal}");
    assert_eq!(migrate_checkout(&harness, &comment), "running changed");
}

#[test]
fn a_step_that_was_refused_may_be_renamed() {
    let text = |text: &str| text.replace("undo: { name: refund", "# undo: { name: refund");
    let mut harness = super::harness();
    harness.turn([placed("o-1")]);
    end(&mut harness, "o-1", "reserve", true);
    assert!(migrate_checkout(&harness, &text).contains("no compensation for `charge`"));
    end(&mut harness, "o-1", "charge", false);
    // It is compensating now: the charge was refused, and needs no compensation.
    assert_eq!(migrate_checkout(&harness, &text), "compensating changed");
}

#[test]
fn old_work_items_still_need_their_compensation() {
    let mut harness = super::past::billed();
    let slow = super::past::in_flight(&harness).remove(0);
    harness.turn([super::ended("years", "o-1", &slow, true)]);
    for nth in 0..40 {
        harness.turn([happened("years", "o-1", "order_confirmed", &format!("d-{nth}"))]);
        for work in super::past::in_flight(&harness).into_iter().filter(|work| work.name.as_str() == "note") {
            harness.turn([super::ended("years", "o-1", &work, true)]);
        }
    }
    let row = instance(&harness, "years", "o-1").expect("an instance");
    assert!(row.works.iter().all(|work| work.name.as_str() != "slow"), "it has left the row");
    let mut current = config(&|text| text.replace("charge: null", "charge: 0"));
    let text = super::past::YEARS.replace("  slow:\n    work:", "  note:\n    work:");
    current.definitions = shop_with(&[("sagas/years.yaml", &text)]).sagas;
    let refusal = migrate(&harness, "years", current);
    assert!(refusal.contains("no compensation for `slow`"), "{refusal}");
}

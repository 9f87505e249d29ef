//! Tests of instances that an operator restarts.

use super::{
    Harness, Input, Restart, Status, TestMachine, cancelled, checkout, end, ended, entry_row, happened,
    harness, placed, requested, tenant, work,
};
use crate::saga::queries::{InstanceFilter, list};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_manifest::program::Natives;
use std::collections::BTreeSet;

fn restart(order: &str, restarts: u32) -> Input {
    restart_with(order, restarts, placed(order))
}

fn restart_with(order: &str, restarts: u32, event: Input) -> Input {
    let parsed = ("checkout".parse(), order.parse(), Reason::parse("the card was blocked by mistake"));
    let (Ok(saga), Ok(correlation), Ok(reason)) = parsed else { panic!("{order}") };
    let Input::Happened(event) = event else { panic!("an event") };
    Input::Restarted(
        Box::new(Restart { tenant: tenant(), saga, correlation, reason, restarts, dry_run: false }),
        event,
    )
}

/// A checkout of `o-1` whose stock was refused. It is finished, and nothing was done.
fn refused() -> Harness<TestMachine> {
    let mut harness = harness();
    harness.turn([placed("o-1")]);
    end(&mut harness, "o-1", "reserve", false);
    while !checkout(&harness, "o-1").status.is_final() {
        let name = checkout(&harness, "o-1").works.last().expect("work").name.to_string();
        end(&mut harness, "o-1", &name, true);
    }
    harness
}

fn ids(harness: &Harness<TestMachine>) -> BTreeSet<CommandId> {
    checkout(harness, "o-1").works.into_iter().map(|work| work.id).collect()
}

#[test]
pub(super) fn a_restarted_instance_requests_new_work() {
    let mut harness = refused();
    let before = ids(&harness);
    assert_eq!(harness.turn([restart("o-1", 0)]), ["running changed", "asks reserve"]);
    let instance = checkout(&harness, "o-1");
    assert_eq!((instance.restarts, &instance.status), (1, &Status::Running));
    assert!(ids(&harness).is_disjoint(&before), "INV-SAGA-9: {before:?}");
    let entries: BTreeSet<Vec<u8>> = requested(&harness).iter().map(entry_row).collect();
    assert_eq!(entries.len(), requested(&harness).len());
    harness.crash();
    assert_eq!(end(&mut harness, "o-1", "reserve", true), ["asks charge"]);
}

#[test]
pub(super) fn a_restarted_instance_is_listed_as_open() {
    let open = InstanceFilter { open: true, ..InstanceFilter::default() };
    let count = |harness: &Harness<TestMachine>| {
        list(&harness.store, &Natives::default(), &open, b"", 10).expect("a page").instances.len()
    };
    let mut harness = refused();
    assert_eq!(count(&harness), 0);
    harness.turn([restart("o-1", 0)]);
    assert_eq!(count(&harness), 1, "INV-SAGA-16");
}

#[test]
fn a_repeated_restart_is_carried_out_once() {
    let mut harness = refused();
    harness.turn([restart("o-1", 0)]);
    assert_eq!(harness.turn([restart("o-1", 0)]), ["running"], "it is done already");
    assert_eq!(
        harness.turn([placed("o-1")]),
        Vec::<String>::new(),
        "INV-SAGA-1: what it began with comes again"
    );
    assert_eq!(
        harness.turn([restart("o-1", 1)]),
        ["refused: instance `o-1` of saga `checkout` has not finished: cancel or kill it first"]
    );
    assert_eq!(
        harness.turn([restart("o-1", 7)]),
        ["refused: instance `o-1` of saga `checkout` was already restarted 1 times"]
    );
}

#[test]
fn a_dry_run_returns_the_first_requests_and_changes_nothing() {
    let mut harness = refused();
    let Input::Restarted(mut restart, event) = restart("o-1", 0) else { panic!("a restart") };
    restart.dry_run = true;
    let before = harness.store.clone();
    assert_eq!(harness.turn([Input::Restarted(restart, event)]), ["compensated would ask reserve"]);
    assert_eq!(harness.store.rows, before.rows);
}

#[test]
fn an_instance_only_restarts_with_its_first_event() {
    let mut harness = refused();
    let other = happened("checkout", "o-1", "order_placed", "event/order/9");
    assert_eq!(
        harness.turn([restart_with("o-1", 0, other)]),
        ["refused: instance `o-1` of saga `checkout` did not start with `event/order/9`"]
    );
    assert_eq!(
        harness.turn([restart("o-2", 0)]),
        ["refused: instance `o-2` of saga `checkout` does not exist"]
    );
}

#[test]
fn results_from_before_the_restart_are_ignored() {
    let mut harness = refused();
    let before = work(&harness, "o-1", "reserve");
    harness.turn([restart("o-1", 0)]);
    let instance = checkout(&harness, "o-1");
    assert_eq!(harness.turn([ended("checkout", "o-1", &before, true)]), Vec::<String>::new());
    assert_eq!(checkout(&harness, "o-1"), instance);
    assert_eq!(harness.turn([cancelled("o-1")]), Vec::<String>::new(), "it waits for what is in flight");
    end(&mut harness, "o-1", "reserve", false);
    assert_eq!(harness.store.row(Table::SagaCause, b""), None);
}

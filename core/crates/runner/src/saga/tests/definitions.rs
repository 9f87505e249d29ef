//! Tests of instances that use older definitions of their saga.

use super::{
    Harness, Input, Operation, SagaConfig, Status, TestMachine, happened, instance, shop_with, tenant,
};
use crate::saga::registry::marks;
use crate::saga::{DEFINITIONS_MAX, Dispatch, Verb, definition_of};
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_manifest::manifest::SagaDef;
use cloudlysis_manifest::program::Natives;

/// A saga whose state contains the edition of the manifest that reacted last.
fn manifest(edition: &str) -> String {
    format!(
        "
saga: stamp
correlate: {{ order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }}
starts_on: [order.order_placed]
on_event:
  order.order_placed: {{ set: {{ began: {edition}, seen: {edition} }} }}
  order.order_shipped: {{ set: {{ seen: {edition} }} }}
  signal.end: {{ complete: true }}
"
    )
}

fn config(editions: &[&str]) -> SagaConfig {
    let manifests: Vec<(String, String)> =
        editions.iter().map(|edition| ("sagas/stamp.yaml".to_owned(), manifest(edition))).collect();
    let more: Vec<(&str, &str)> =
        manifests.iter().map(|(file, text)| (file.as_str(), text.as_str())).collect();
    let mut definitions = shop_with(&more).sagas;
    definitions.retain(|name, _| name.as_str() == "stamp");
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

/// A machine with the same store and another manifest, or none.
fn with_editions(harness: &Harness<TestMachine>, editions: &[&str]) -> Harness<TestMachine> {
    Harness::with(harness.store.clone(), config(editions))
}

fn placed(order: &str) -> Input {
    happened("stamp", order, "order_placed", "placed")
}

fn shipped(order: &str, cause: &str) -> Input {
    happened("stamp", order, "order_shipped", cause)
}

fn editions_of(harness: &Harness<TestMachine>, order: &str) -> (String, String) {
    let state = instance(harness, "stamp", order).expect("an instance").state;
    let text = |field: &str| state[field].as_str().expect("text").to_owned();
    (text("began"), text("seen"))
}

fn editions(began: &str, seen: &str) -> (String, String) {
    (began.to_owned(), seen.to_owned())
}

fn operation(order: &str, verb: Verb) -> Input {
    let (saga, correlation) = ("stamp".parse().expect("a name"), order.parse().expect("an id"));
    Input::Operation(Box::new(Operation { tenant: tenant(), saga, correlation, verb }))
}

fn reason() -> Reason {
    Reason::parse("because").expect("a reason")
}

fn stored_counts(harness: &Harness<TestMachine>) -> (usize, usize) {
    (harness.store.table(Table::SagaDefinition).count(), harness.store.table(Table::SagaPinned).count())
}

#[test]
pub(super) fn an_instance_reacts_by_the_definition_it_started_with() {
    let mut harness = Harness::new(config(&["one"]));
    harness.turn([placed("o-1")]);
    let mut harness = with_editions(&harness, &["two"]);
    harness.turn([placed("o-2"), shipped("o-1", "a"), shipped("o-2", "a")]);
    assert_eq!(editions_of(&harness, "o-1"), editions("one", "one"), "INV-SAGA-8");
    assert_eq!(editions_of(&harness, "o-2"), editions("two", "two"));
    // The application does not have the saga any more. Its running instance continues, but no new one starts.
    let mut harness = with_editions(&harness, &[]);
    harness.turn([placed("o-3"), shipped("o-1", "b")]);
    assert_eq!(editions_of(&harness, "o-1"), editions("one", "one"), "INV-SAGA-8");
    assert_eq!(instance(&harness, "stamp", "o-3"), None);
    assert!(harness.mark_count(marks::SAGA_PINNED) > 0);
}

#[test]
pub(super) fn a_definition_is_stored_while_an_instance_uses_it() {
    let mut harness = Harness::new(config(&["one"]));
    harness.turn([placed("o-1"), placed("o-2")]);
    let mut harness = with_editions(&harness, &["two"]);
    harness.turn([placed("o-3")]);
    assert_eq!(stored_counts(&harness), (2, 2));
    harness.turn([operation("o-1", Verb::Kill { reason: reason() })]);
    assert_eq!(stored_counts(&harness), (2, 2), "INV-SAGA-8: another one runs by it");
    harness.crash();
    harness.turn([shipped("o-2", "a"), operation("o-2", Verb::Kill { reason: reason() })]);
    harness.crash();
    harness.turn([shipped("o-3", "a")]);
    assert_eq!(stored_counts(&harness), (1, 1));
    let ended = instance(&harness, "stamp", "o-2").expect("an instance");
    assert_eq!(ended.status, Status::Killed);
    assert_eq!(
        definition_of(&harness.store, &ended, None, &Natives::default()).expect("reads"),
        None,
        "it is not needed any more"
    );
    harness.turn([operation("o-3", Verb::Kill { reason: reason() })]);
    assert_eq!(stored_counts(&harness), (1, 0), "the current definition stays");
}

#[test]
fn a_migrated_instance_reacts_by_the_current_definition() {
    let mut harness = Harness::new(config(&["one"]));
    harness.turn([placed("o-1")]);
    let mut harness = with_editions(&harness, &["two"]);
    let migrate = || operation("o-1", Verb::Migrate { reason: reason(), force: false });
    assert_eq!(harness.turn([migrate()]), ["running changed"]);
    assert_eq!(harness.turn([migrate()]), ["running"], "it may be asked for again");
    harness.turn([shipped("o-1", "a")]);
    assert_eq!(editions_of(&harness, "o-1"), editions("one", "two"));
    assert_eq!(stored_counts(&harness), (2, 1));
    let mut harness = with_editions(&harness, &[]);
    assert_eq!(harness.turn([migrate()]), ["refused: the application no longer defines saga `stamp`"]);
}

#[test]
fn unreadable_or_too_many_definitions_prevent_the_start() {
    let mut harness = Harness::new(config(&["one"]));
    harness.turn([placed("o-1")]);
    let hash = instance(&harness, "stamp", "o-1").expect("an instance").definition;
    let mut odd = harness.store.clone();
    odd.rows.insert((Table::SagaDefinition, hash.clone().into_bytes()), b"{\"saga\": 5}".to_vec());
    let recover =
        |store: &_| <TestMachine as cloudlysis_machine::cx::Machine>::recover(config(&["two"]), 1, store);
    let halt = recover(&odd).expect_err("it cannot be read");
    assert!(
        matches!(&halt, Halt::Fenced(Fence::DefinitionUnreadable { hash: fenced, .. }) if *fenced == hash),
        "{halt}"
    );
    let first = config(&["one"]).definitions.into_values().next().expect("a definition");
    let mut many = harness.store.clone();
    for nth in 0..DEFINITIONS_MAX {
        let canonical = first.canonical.replace("one", &format!("e{nth}"));
        let definition = SagaDef::of_canonical(&canonical, None, &Natives::default()).expect("a definition");
        many.rows.insert(
            (Table::SagaDefinition, definition.hash.clone().into_bytes()),
            definition.canonical.clone().into_bytes(),
        );
        many.rows.insert(
            (Table::SagaPinned, definition.hash.into_bytes()),
            crate::saga::keys::position(1).to_vec(),
        );
    }
    assert_eq!(recover(&many), Err(Fence::TooManyDefinitions { max: DEFINITIONS_MAX }.into()));
}

#[test]
fn every_stored_definition_can_be_read_back() {
    for saga in shop_with(&[]).sagas.values() {
        let back = SagaDef::of_canonical(&saga.canonical, saga.types.as_deref(), &Natives::default())
            .expect("reads");
        assert_eq!(back.hash, saga.hash);
        assert_eq!(back.canonical, saga.canonical);
    }
}

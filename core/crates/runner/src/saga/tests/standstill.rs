//! Tests of stuck instances, and of the reasons that a query shows.

use super::{Input, WorkEnded, ended, happened, instance, tenant};
use crate::saga::ByOperator;
use crate::saga::queries::{self, InstanceFilter, StatusFilter, WaitsFor};
use cloudlysis_manifest::program::Natives;

/// A saga that has no program for the end of its step, and waits for an event after it.
pub(super) const QUIET: &str = "
saga: quiet
correlate: { order.order_placed: event.aggregate_id, order.order_shipped: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: more, command: { aggregate: stock, id: tea, name: add } }] }
  order.order_shipped: { complete: true }
";

/// [`QUIET`] under another name, with this program for the refusal of its step.
pub(super) fn with_refusal(saga: &str, program: &str) -> String {
    format!("{}  more.refused: {program}\n", QUIET.replace("quiet", saga))
}

/// The reasons why an instance is stuck.
fn stuck_reasons(harness: &super::Harness<super::TestMachine>, saga: &str) -> Vec<String> {
    let instance = instance(harness, saga, "o-1").expect("an instance");
    let definition =
        harness.machine().0.definitions.current(&saga.parse().expect("a name")).expect("a definition");
    let key = (&tenant(), &"o-1".parse().expect("an id"));
    let waits = queries::waits_for(&harness.store, key, definition, &instance).expect("reads");
    let reasons = waits.into_iter().filter_map(|wait| match wait {
        WaitsFor::Cancel { why, .. } => Some(why),
        WaitsFor::Resume { .. }
        | WaitsFor::Operator { .. }
        | WaitsFor::Work { .. }
        | WaitsFor::Timer { .. }
        | WaitsFor::Event { .. }
        | WaitsFor::Signal { .. }
        | WaitsFor::Schedule { .. } => None,
    });
    reasons.collect()
}

#[test]
fn an_instance_is_stuck_after_a_refusal_without_a_program() {
    let mut harness = super::harness();
    harness.turn([happened("brittle", "o-1", "order_placed", "a")]);
    assert_eq!(stuck_reasons(&harness, "brittle"), [""; 0], "it waits for its work");
    let work = instance(&harness, "brittle", "o-1").expect("an instance").works.remove(0);
    harness.turn([ended("brittle", "o-1", &work, false)]);
    assert_eq!(
        stuck_reasons(&harness, "brittle"),
        ["`more` was refused, and the saga has no program for `more.refused`"]
    );
}

#[test]
fn an_instance_is_stuck_after_the_end_of_its_step_was_discarded() {
    let mut harness = super::harness();
    harness.turn([super::placed("o-1")]);
    let work = super::work(&harness, "o-1", "reserve");
    let Input::Ended(end) = ended("checkout", "o-1", &work, true) else { panic!("an end") };
    let by_operator = Some(ByOperator::Dropped { reason: "a test".to_owned() });
    harness.turn([Input::Ended(Box::new(WorkEnded { by_operator, ..*end }))]);
    let [reason] = stuck_reasons(&harness, "checkout").try_into().expect("one step");
    assert!(reason.contains("discarded the result of `reserve` (a test)"), "{reason}");
    let which = InstanceFilter { by_hand: true, ..InstanceFilter::default() };
    let listed = |which| {
        queries::list(&harness.store, &Natives::default(), which, b"", 10).expect("reads").instances.len()
    };
    assert_eq!(
        (listed(&which), listed(&InstanceFilter { saga: "brittle".parse().ok(), ..which.clone() })),
        (1, 0)
    );
}

#[test]
fn a_list_marks_and_selects_stuck_instances() {
    let mut harness = super::harness();
    for (id, is_done) in [("in-flight", None), ("refused", Some(false)), ("waits-for-an-event", Some(true))] {
        harness.turn([happened("quiet", id, "order_placed", "a")]);
        let work = instance(&harness, "quiet", id).expect("an instance").works.remove(0);
        if let Some(is_done) = is_done {
            harness.turn([ended("quiet", id, &work, is_done)]);
        }
    }
    let listed = |status| {
        let which = InstanceFilter { status: Some(status), ..InstanceFilter::default() };
        let page = queries::list(&harness.store, &Natives::default(), &which, b"", 10).expect("a page");
        page.instances
            .iter()
            .map(|listed| format!("{} {}", listed.correlation, listed.stuck))
            .collect::<Vec<_>>()
    };
    assert_eq!(
        listed(StatusFilter::Running),
        ["in-flight false", "refused true", "waits-for-an-event false"]
    );
    assert_eq!(listed(StatusFilter::Stuck), ["refused true"]);
}

#[test]
fn a_refusal_is_handled_only_if_a_case_applies() {
    let no_case = ["`more` was refused, and no case of `more.refused` applied at that time"];
    for (saga, expected) in [("picky", &no_case[..]), ("careless", &[]), ("noting", &[])] {
        let mut harness = super::harness();
        harness.turn([happened(saga, "o-1", "order_placed", "a")]);
        let work = instance(&harness, saga, "o-1").expect("an instance").works.remove(0);
        harness.turn([ended(saga, "o-1", &work, false)]);
        harness.crash();
        assert_eq!(stuck_reasons(&harness, saga), expected, "{saga}");
    }
}

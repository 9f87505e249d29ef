//! The signals in the stream that a runner reads: their ids, and those that were stored without a runner.

use super::rebuilt::{config_with, status};
use super::{Source, Status, World};
use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::wire::envelope::WorkflowEvent;
use cloudlysis_machine::wire::headers::{Headers, SIGNAL_UNCHECKED};
use cloudlysis_machine::wire::id::{CommandId, EntityId};

#[test]
pub(super) fn the_id_of_a_signal_belongs_to_one_instance() {
    let id = |correlation: &str, chosen: &str| {
        let correlation = EntityId::parse(correlation).expect("an id");
        WorkflowEvent::signal_id(&correlation, &CommandId::parse(chosen).expect("an id"), injected_faults())
    };
    assert_eq!(id("o-1", "paid"), id("o-1", "paid"));
    assert_ne!(id("o-1", "paid"), id("o-2", "paid"), "INV-SAGA-14");
    assert_ne!(id("o-1", "paid"), id("o-1", "shipped"));
}

#[test]
pub(super) fn an_unchecked_signal_is_a_dead_letter_until_its_instance_exists() {
    let programs = "
  order.order_placed: { set: { n: 1 } }
  signal.stop: { set: { n: = event.payload.n }, complete: true }
";
    let mut world = World::new(config_with(programs));
    let mut headers = Headers::default();
    headers.append(SIGNAL_UNCHECKED, "true");
    let signal = r#"{"saga_correlation": "o-1", "kind": "signal", "signal": "stop", "payload": {"n": 2}}"#;
    world.stream(Source::Results).store("tenant.acme.workflow_event.timed.s-1", headers, signal);
    world.live(500);
    assert_eq!(world.blocked_keys().len(), 1, "INV-SIGNAL-1");

    world.replay_all();
    world.live(500);
    world.store_event("o-1", 1, "order_placed");
    world.live(500);
    assert_eq!((world.blocked_keys().len(), status(&world)), (1, Status::Running), "it holds nothing back");

    world.replay_all();
    world.live(500);
    assert_eq!((world.blocked_keys().len(), status(&world)), (0, Status::Completed));
    assert_eq!(world.instance("timed", "acme", "o-1").expect("an instance").state["n"], 2);
}

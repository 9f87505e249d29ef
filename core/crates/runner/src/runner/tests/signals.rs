//! The ids of signals in the stream that a runner reads.

use cloudlysis_machine::testkit::injected_faults;
use cloudlysis_machine::wire::envelope::WorkflowEvent;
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

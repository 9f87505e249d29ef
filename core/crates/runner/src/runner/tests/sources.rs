//! An erasure reaches the instances that have got data of its aggregate without one of its events.

use super::erased_aggregates::{SECRET, erasure, placed};
use super::{Config, Status, World, config, shop_with};

const PARENT: &str = "
saga: parent
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { email: = event.payload.email }, work: [WORK] }
  step.succeeded: { complete: true }
  step.failed: { complete: true }
";

const CHILD: &str = "
saga: child
starts_on: [parent.started]
on_event:
  parent.started: { set: { got: = event.payload }, work: [{ name: look, read: { aggregate: order, id: o-2 } }] }
  look.succeeded: { complete: true, result: found }
  look.failed: { complete: true, result: missing }
";

/// The order `o-1` starts a parent with one step, and then an order is erased. Returns whether the runner still has the address.
fn keeps_address(work: &str, erased: &str) -> bool {
    let parent = PARENT.replace("WORK", work);
    let mut sagas = shop_with(&[("sagas/parent.yaml", &parent), ("sagas/child.yaml", CHILD)]).sagas;
    sagas.retain(|name, _| ["parent", "child"].contains(&name.as_str()));

    let mut world = World::new(Config { sagas, ..config() });
    world.run();
    world.publish(&placed("o-1", SECRET, 1));
    world.live(5_000);
    assert_eq!(world.member("parent").status, Status::Completed);

    world.publish(&erasure(erased));
    world.restart();
    world.live(5_000);
    world.has_text(SECRET)
}

#[test]
pub(super) fn an_instance_that_has_read_an_aggregate_loses_its_data() {
    let read = "{ name: step, read: { aggregate: order, id: o-2 } }";
    assert!(!keeps_address(read, "o-2"), "INV-ERS-3");
    assert!(keeps_address(read, "o-3"));
}

#[test]
pub(super) fn a_child_loses_what_it_has_got_from_its_parent() {
    let start = "{ name: step, saga: { name: child, payload: = event.payload } }";
    assert!(!keeps_address(start, "o-1"), "INV-ERS-3");
    assert!(keeps_address(start, "o-3"));
}

#[test]
pub(super) fn a_parent_loses_its_data_with_the_child_whose_result_it_has() {
    let start = "{ name: step, saga: { name: child } }";
    assert!(!keeps_address(start, "o-2"), "INV-ERS-3");
    assert!(keeps_address(start, "o-3"));
}

//! An erasure reaches the instances that have got data of its aggregate without one of its events.

use super::erased_aggregates::{SECRET, erasure, placed};
use super::{Config, Status, World, config, order_events, shop_with, tenant};
use crate::runner::erasure_report::remains;
use crate::saga::LISTED_SOURCES_MAX;
use std::ops::Range;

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
    let mut world = World::of_family(&[&PARENT.replace("WORK", work), CHILD], config());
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

/// A confirmation starts it. Then it starts a child for each order, until one has the quantity 9.
const BATCH: &str = "
saga: parent
runs: many
correlate: { order.order_confirmed: \"'all'\", order.order_placed: \"'all'\" }
starts_on: [order.order_confirmed]
on_event:
  order.order_confirmed: { set: { is_open: true } }
  order.order_placed:
    - { when: event.payload.qty == 9, complete: true }
    - work: [{ name: step, item: = event.aggregate_id, saga: { name: child, id: = event.aggregate_id, payload: = event.payload } }]
  step.succeeded: {}
  step.failed: {}
";

/// It waits for `qty` seconds.
const ITEM: &str = "
saga: child
starts_on: [parent.started]
on_event:
  parent.started: { set: { got: = event.payload.email }, timers: [{ name: end, after: = string(event.payload.qty) + 's' }] }
  end.fired: { complete: true, result: done }
";

impl World {
    /// With the sagas `parent`, `child` and `last`, or with the first two.
    fn of_family(manifests: &[&str], config: Config) -> Self {
        let files = ["sagas/parent.yaml", "sagas/child.yaml", "sagas/last.yaml"];
        let mut sagas = shop_with(&Vec::from_iter(files.into_iter().zip(manifests.iter().copied()))).sagas;
        sagas.retain(|name, _| ["parent", "child", "last"].contains(&name.as_str()));

        let mut world = Self::new(Config { sagas, ..config });
        world.run();
        world
    }

    fn begin_parent(&mut self, order: &str) {
        self.publish(&order_events("acme", order, 1, &["order_confirmed"]));
    }

    /// One run of the batch, whose children wait for so many seconds.
    fn run_parent(&mut self, orders: Range<usize>, seconds: u64) {
        let end = format!("end-{}", orders.start);
        self.begin_parent(&format!("begin-{}", orders.start));
        orders.for_each(|nth| self.publish(&placed(&format!("o-{nth}"), "ben", seconds)));
        self.live(2_000);
        self.publish(&placed(&end, "ben", 9));
        self.live(2_000);
    }

    /// Erases an order, and returns the numbers of the children that have lost their data by then.
    fn erase_among(&mut self, order: &str, children: usize) -> Vec<usize> {
        self.publish(&erasure(order));
        self.restart();
        self.live(5_000);

        let child = |nth| self.instance("child", "acme", &format!("o-{nth}")).expect("a child");
        (0..children).filter(|nth| child(*nth).state.is_null()).collect()
    }
}

#[test]
pub(super) fn an_erasure_reaches_exactly_the_relatives_that_have_got_its_data() {
    for (listed_sources_max, orders) in [(0, 4), (2, 6), (LISTED_SOURCES_MAX, 70)] {
        let mut world = World::of_family(&[BATCH, ITEM], Config { listed_sources_max, ..config() });
        world.run_parent(0..orders, 1);
        world.run_parent(orders..orders + 4, 1);
        let all = orders + 4;

        assert!(world.erase_among("stranger", all).is_empty(), "INV-ERS-3");
        assert_eq!(
            world.erase_among(&format!("o-{}", orders - 2), all),
            [orders - 2, orders - 1],
            "INV-ERS-3"
        );
        assert!(!world.instance("parent", "acme", "all").expect("a parent").state.is_null());

        assert_eq!(world.erase_among("o-1", all), Vec::from_iter(1..orders), "INV-ERS-3");
        assert_eq!(world.erase_among(&format!("o-{orders}"), all), Vec::from_iter(1..all), "INV-ERS-3");
    }
}

#[test]
fn a_child_that_starts_after_two_erasures_is_listed_for_both() {
    let mut world = World::of_family(&[BATCH, ITEM], Config { listed_sources_max: 0, ..config() });
    world.begin_parent("begin");
    for order in ["o-0", "o-1"] {
        world.publish(&placed(order, SECRET, 1));
        world.live(2_000);
        world.publish(&erasure(order));
        world.live(5_000);
    }

    world.publish(&placed("o-2", "ben", 60));
    world.live(5_000);
    assert_eq!([world.unerased("o-0"), world.unerased("o-1")], [["child o-2", "parent all"]; 2]);
}

#[test]
fn retention_keeps_a_parent_as_long_as_a_child_refers_to_its_sources() {
    let config = Config { listed_sources_max: 0, retention_ms: 32_000, ..config() };
    let mut world = World::of_family(&[BATCH, ITEM], config);
    world.run_parent(0..1, 100);
    world.live(50_000);

    for order in ["stranger", "o-0"] {
        world.publish(&erasure(order));
    }
    world.live(5_000);
    assert!(world.unerased("stranger").is_empty());
    assert!(world.unerased("o-0").contains(&"child o-0".to_owned()));

    world.live(50_000);
    assert!(world.instance("parent", "acme", "all").is_none());
}

#[test]
fn a_parent_copies_the_sources_that_its_child_has_in_rows() {
    let parent = PARENT.replace("WORK", "{ name: step, saga: { name: child, payload: = event.payload } }");
    for (erased, is_kept) in [("o-2", false), ("o-3", true)] {
        let mut world = World::of_family(&[&parent, CHILD], Config { listed_sources_max: 0, ..config() });
        world.publish(&placed("o-1", SECRET, 1));
        world.live(5_000);
        assert_eq!(world.member("parent").sources.references, []);

        world.publish(&erasure(erased));
        world.live(5_000);
        assert_eq!(world.has_text(SECRET), is_kept);
    }
}

#[test]
fn a_grandchild_refers_to_the_sources_of_both_ancestors() {
    let parent = PARENT.replace("WORK", "{ name: step, saga: { name: child, payload: = event.payload } }");
    let next =
        "{ work: [{ name: next, saga: { name: last, id: o-1, payload: = state.got } }], complete: true }";
    let child = CHILD
        .replace("{ complete: true, result: found }", next)
        .replace("{ complete: true, result: missing }", next);
    let last = "{ saga: last, starts_on: [parent.started], on_event: { parent.started: { set: { got: = event.payload }, complete: true } } }";

    for (erased, is_kept) in [("o-1", false), ("o-2", false), ("o-3", true)] {
        let mut world =
            World::of_family(&[&parent, &child, last], Config { listed_sources_max: 0, ..config() });
        world.publish(&placed("o-1", SECRET, 1));
        world.live(5_000);
        assert_eq!(world.member("last").sources.references.len(), 2);

        world.publish(&erasure(erased));
        world.live(5_000);
        assert_eq!(!world.member("last").state.is_null(), is_kept, "{erased}");
    }
}

#[test]
fn a_read_of_an_erased_aggregate_erases_nothing() {
    // The aggregates of this world refuse a request with these words.
    const MISSING: &str = "soldout reserve";
    let parent =
        PARENT.replace("WORK", &format!("{{ name: step, read: {{ aggregate: order, id: {MISSING} }} }}"));
    let mut world = World::of_family(&[&parent, CHILD], config());
    world.publish(&erasure(MISSING));
    world.publish(&placed("o-1", SECRET, 1));
    world.live(5_000);

    assert_eq!(world.member("parent").status, Status::Completed);
    assert!(world.has_text(SECRET) && world.unerased(MISSING).is_empty());
}

#[test]
fn a_run_that_lacks_a_source_of_the_runs_around_it_keeps_its_children() {
    let mut world = World::of_family(&[BATCH, ITEM], Config { listed_sources_max: 0, ..config() });
    for (run, begin) in ["twice", "once", "twice"].into_iter().enumerate() {
        world.publish(&order_events("acme", begin, run as u64 / 2 + 1, &["order_confirmed"]));
        world.publish(&placed(&format!("o-{run}"), "ben", 1));
        world.live(2_000);
        world.publish(&placed(&format!("end-{run}"), "ben", 9));
        world.live(2_000);
    }
    assert_eq!(world.erase_among("twice", 3), [0, 2]);
}

#[test]
fn retention_keeps_a_parent_whose_message_for_a_child_is_a_dead_letter() {
    let child = ITEM.replace("got: = event.payload.email", "got: = int(event.payload.email)");
    let config = Config { listed_sources_max: 0, retention_ms: 32_000, ..config() };
    let mut world = World::of_family(&[BATCH, &child], config);
    world.run_parent(0..1, 1);
    world.live(70_000);
    assert_eq!(world.blocked_keys().len(), 1);

    world.publish(&erasure("stranger"));
    world.live(5_000);
    assert!(world.instance("parent", "acme", "all").is_some() && world.unerased("stranger").is_empty());
}

#[test]
pub(super) fn an_erasure_is_not_finished_while_a_read_of_its_aggregate_has_no_response() {
    let parent = PARENT.replace("WORK", "{ name: step, read: { aggregate: order, id: o-2 } }");
    let mut world = World::of_family(&[&parent, CHILD], config());
    world.services.aggregates_are_down = true;
    world.publish(&placed("o-1", SECRET, 1));
    world.publish(&erasure("o-2"));
    world.publish(&erasure("o-3"));
    world.live(5_000);

    let is_pending = |world: &World, order: &str| {
        let source = ("order".parse().expect("a name"), order.parse().expect("an id"));
        remains(&world.harness.store, &tenant("acme"), &source, 1).expect("reads").is_pending
    };
    assert_eq!([is_pending(&world, "o-2"), is_pending(&world, "o-3")], [true, false]);

    world.services.aggregates_are_down = false;
    world.live(30_000);
    assert!(!is_pending(&world, "o-2") && !world.has_text(SECRET));
}

#[test]
fn a_row_is_a_source_unless_the_erasure_has_written_it() {
    // Each row of this world has the sequence 1.
    let parent = PARENT.replace("WORK", "{ name: step, read: { view: order_summary, id: o-2 } }");
    for (erased, is_kept) in [(["o-2", "o-3"], true), (["o-3", "o-2"], false)] {
        let mut world = World::of_family(&[&parent, CHILD], config());
        erased.iter().for_each(|order| world.publish(&erasure(order)));
        world.publish(&placed("o-1", SECRET, 1));
        world.live(5_000);
        assert_eq!(world.has_text(SECRET), is_kept);
    }
}

#[test]
fn a_row_of_a_removed_view_is_a_source() {
    let parent = PARENT.replace("WORK", "{ name: step, read: { view: order_summary, id: o-2 } }");
    let mut config = config();
    config.view_sources.clear();

    let mut world = World::of_family(&[&parent, CHILD], config);
    world.publish(&placed("o-1", SECRET, 1));
    world.live(1_000);
    world.publish(&erasure("o-2"));
    world.live(5_000);
    assert!(!world.has_text(SECRET), "INV-ERS-3");
}

#[test]
fn a_finished_instance_loses_its_data_when_its_inbox_is_empty() {
    let manifest = "
saga: parent
correlate: { order.order_placed: \"'o-1'\", order.order_confirmed: event.payload.missing }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { email: = event.payload.email }, timers: [{ name: deadline, after: 1s }] }
  order.order_confirmed: { complete: true }
  deadline.fired: { complete: true }
";
    let mut world = World::of_family(&[manifest], Config { inbox_steps_max: 1, ..config() });
    world.publish(&placed("o-1", SECRET, 1));
    world.store_event("unknown", 1, "order_confirmed");
    world.live(3_000);
    (2..14).for_each(|order| world.store_event(&format!("o-{order}"), 1, "order_placed"));
    world.publish(&erasure("o-1"));
    world.live(3_000);
    assert!(world.member("parent").inbox.len() > 10);

    // Each turn takes time, so the erasure looks at the instance while messages still wait.
    world.operate_on("parent", super::Verb::Kill { reason: super::redrive::reason() });
    for _ in 0..20 {
        world.harness.advance_without_waking(300);
        let outputs = world.harness.turn([cloudlysis_machine::cx::Tick.into()]);
        world.deliver_all(outputs);
    }
    world.live(3_000);
    assert!(!world.has_text(SECRET), "INV-ERS-3");
}

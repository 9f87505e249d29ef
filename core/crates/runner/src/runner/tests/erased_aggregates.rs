//! The data of an erased aggregate in instances and dead letters.

use super::rebuilt::replaced;
use super::{Config, Source, Status, World, config, order_events, shop_with, tenant};
use crate::runner::compression::expand_row;
use crate::runner::erased_aggregates::remains;
use cloudlysis_machine::store::{Table, WriteBatch};
use cloudlysis_machine::wire::envelope::Event;
use serde_json::json;

const SECRET: &str = "anna@example.com";

/// Its instances have other ids than the orders. The quantity says what an order does.
const SAGA: &str = "
saga: timed
correlate:
  order.order_placed: \"'for-' + event.aggregate_id + (event.payload.qty == 0 ? event.payload.missing : '')\"
  order.order_confirmed: \"'for-' + event.aggregate_id\"
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    - { when: event.payload.qty == 1, set: { n: = int(event.payload.email) } }
    - set: { email: = event.payload.email }
      work: [{ name: mail, item: = event.payload.email, effect: { name: send_receipt, payload: { order: = event.payload.email, cents: 1 } } }]
      timers: [{ name: end, after: = string(event.payload.qty) + 's' }]
  order.order_confirmed: {}
  end.fired: { complete: true }
";
const CANNOT_BE_CORRELATED: u64 = 0;
const CANNOT_START: u64 = 1;
const SHORT: u64 = 2;
const LONG: u64 = 30;

impl World {
    fn with_personal_saga() -> Self {
        let mut sagas = shop_with(&[("sagas/timed.yaml", SAGA)]).sagas;
        sagas.retain(|name, _| name.as_str() == "timed");
        let mut world = Self::new(Config { sagas, ..config() });
        world.run();
        world
    }

    fn place_with(&mut self, order: &str, email: &str, qty: u64) {
        let mut message = order_events("acme", order, 1, &["order_placed"]);
        message.events[0].payload = json!({ "email": email, "qty": qty });
        self.publish(&message);
        self.run();
    }

    fn store_erasure(&mut self, order: &str) {
        let mut message = order_events("acme", order, 3, &[]);
        message.events = vec![Event::erasure(None)];
        self.publish(&message);
        self.run();
    }

    /// Whether any row has this text, also a compressed one.
    fn has_text(&self, text: &str) -> bool {
        let contains = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);
        let store = &self.harness.store;
        Table::ALL.iter().any(|table| {
            store.table(*table).any(|(key, row)| {
                let mut expanded = WriteBatch::default();
                expand_row(store, (*table, key, row), &mut expanded).expect("a row");
                let is_in_expanded =
                    |write| matches!(write, cloudlysis_machine::Write::Put { value, .. } if contains(value));
                contains(row) || expanded.iter().any(is_in_expanded)
            })
        })
    }

    fn holders(&self, order: &str) -> Vec<String> {
        let source = ("order".parse().expect("a name"), order.parse().expect("an id"));
        let remains = remains(&self.harness.store, &tenant("acme"), &source, 10).expect("reads");
        assert!(!remains.is_pending);
        remains.instances.iter().map(|(saga, id)| format!("{saga} {id}")).collect()
    }
}

#[test]
pub(super) fn nothing_is_left_after_a_crash_at_any_step_and_other_instances_keep_their_data() {
    for qty in [CANNOT_BE_CORRELATED, CANNOT_START, SHORT] {
        for steps in 0..12 {
            let mut world = World::with_personal_saga();
            world.place_with("o-1", SECRET, qty);
            world.place_with("o-2", "ben@example.com", SHORT);
            world.live(70_000);
            assert!(world.has_text(SECRET));

            world.store_erasure("o-1");
            world.wait(249);
            (0..steps).for_each(|_| world.wait(1));
            world.restart();
            world.live(5_000);

            assert!(!world.has_text(SECRET), "{qty} after {steps} steps");
            assert!(world.has_text("ben@example.com"));
            assert_eq!((world.holders("o-1"), world.blocked_keys()), (Vec::new(), Vec::new()));
            assert_eq!(world.harness.store.table(Table::Erasure).count(), 0);
        }
    }
}

#[test]
fn an_open_instance_is_listed_and_loses_its_data_when_it_has_finished() {
    let mut world = World::with_personal_saga();
    world.place_with("o-1", SECRET, LONG);
    world.store_erasure("o-1");
    world.live(5_000);
    assert_eq!(world.holders("o-1"), ["timed for-o-1"]);
    assert_eq!(world.instance("timed", "acme", "for-o-1").expect("an instance").state["email"], SECRET);

    world.restart();
    world.live(LONG * 1_000);
    assert_eq!(world.instance("timed", "acme", "for-o-1").expect("an instance").status, Status::Completed);
    assert!(!world.has_text(SECRET) && world.holders("o-1").is_empty());
}

#[test]
fn a_finished_instance_is_listed_while_its_call_has_no_result() {
    let mut world = World::with_personal_saga();
    world.services.services_are_down = true;
    world.place_with("o-1", SECRET, SHORT);
    world.store_erasure("o-1");
    world.live(5_000);
    assert_eq!(world.holders("o-1"), ["timed for-o-1"]);

    world.services.services_are_down = false;
    super::recovery::retry_all(&mut world);
    world.live(60_000);
    assert!(!world.has_text(SECRET) && world.holders("o-1").is_empty());
}

/// Another order confirms the order `o-1`. Without that, it is cancelled.
const APPROVAL: &str = "
saga: timed
correlate: { order.order_placed: event.aggregate_id, order.order_confirmed: \"'o-1'\" }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { timers: [{ name: deadline, after: 3s }] }
  order.order_confirmed: { complete: true }
  deadline.fired: { work: [{ name: expire, command: { aggregate: order, id: o-1, name: cancel } }] }
  expire.accepted: { complete: true }
";

#[test]
fn a_rebuilt_instance_that_may_lack_erased_events_waits_for_an_operator() {
    let mut sagas = shop_with(&[("sagas/timed.yaml", APPROVAL)]).sagas;
    sagas.retain(|name, _| name.as_str() == "timed");
    let config = Config { sagas, ..config() };

    let mut first = World::new(config.clone());
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.store_event("o-2", 2, "order_confirmed");
    first.live(5_000);
    first.store_erasure("o-2");
    first.stream(Source::Events).lose(2);

    let mut world = replaced(first, config);
    world.live(8_000);
    assert_eq!(world.services.calls, 0);
    assert!(format!("{:?}", world.only_blocked_key()).contains("events_erased"));

    assert_eq!(world.replay_all().applied, 1);
    world.live(1_000);
    assert_eq!(world.services.log_of("acme/o-1"), ["cancel"]);
}

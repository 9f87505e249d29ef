//! The data of an erased aggregate in instances and dead letters.

use super::erasing::publish_unreadable_event;
use super::rebuilt::replaced;
use super::replay::Options;
use super::{Config, Dispatch, Mode, Source, Status, World, config, order_events, shop_with, tenant};
use crate::runner::erasure_report::remains;
use crate::saga::Verb;
use crate::saga::queries::WaitCause;
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_delivery::effect::LedgerRow;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::quick_or_full;
use cloudlysis_machine::wire::envelope::{Event, EventMessage};
use serde_json::json;
use std::sync::Arc;

pub(super) const SECRET: &str = "anna@example.com";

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

/// Ends with its first event.
const NOTE: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event: { order.order_placed: { set: { email: = event.payload.email }, complete: true } }
";
/// Its call fails for the order `broke`.
const CHARGE: &str = "
saga: odd
correlate: { order.order_placed: \"'all'\" }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    set: { email: = event.payload.email }
    work: [{ name: charge, effect: { name: charge_card, payload: { order: = event.aggregate_id, cents: 1, card: valid } } }]
  charge.succeeded: { complete: true }
  charge.failed: { complete: true }
";
/// It ends without waiting for its call.
const MAIL: &str = "
saga: odd
runs: many
correlate: { order.order_placed: \"'all'\" }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    set: { email: = event.payload.email }
    work: [{ name: mail, effect: { name: send_receipt, payload: { order: = event.payload.email, cents: 1 } } }]
    complete: true
";
/// Its command shows that it has finished, so a rebuilt instance skips the second call.
const TWO_CALLS: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: first, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  first.succeeded: { work: [{ name: second, effect: { name: send_receipt, payload: { order: o-1, cents: 2 } } }] }
  second.succeeded: { work: [{ name: close, command: { aggregate: order, id: o-1, name: cancel } }] }
  close.accepted: { complete: true }
";
const WAITS_FOR_ERASURE: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id, order.erased: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { is_placed: true } }
  order.erased: { complete: true }
";
/// Reads no orders.
const STOCK: &str = "
saga: odd
correlate: { stock.stock_added: event.aggregate_id }
starts_on: [stock.stock_added]
on_event: { stock.stock_added: { complete: true } }
";

pub(super) fn placed(order: &str, email: &str, qty: u64) -> EventMessage {
    let mut message = order_events("acme", order, 1, &["order_placed"]);
    message.events[0].payload = json!({ "email": email, "qty": qty });
    message
}

pub(super) fn erasure(order: &str) -> EventMessage {
    EventMessage { events: vec![Event::erasure(None)], ..order_events("acme", order, 3, &[]) }
}

fn hiding_config(manifest: &str) -> Config {
    let mut sagas = shop_with(&[("sagas/odd.yaml", manifest)]).sagas;
    sagas.retain(|name, _| name.as_str() == "odd");
    sagas.values_mut().for_each(|saga| Arc::make_mut(saga).names.hides_values = true);
    Config { sagas, ..config() }
}

impl World {
    /// With one saga, of an application that has personal fields.
    fn hiding_values(manifest: &str) -> Self {
        let mut world = Self::new(hiding_config(manifest));
        world.run();
        world
    }

    fn with_personal_saga() -> Self {
        let mut sagas = shop_with(&[("sagas/timed.yaml", SAGA)]).sagas;
        sagas.retain(|name, _| name.as_str() == "timed");
        let mut world = Self::new(Config { sagas, ..config() });
        world.run();
        world
    }

    fn place_with(&mut self, order: &str, email: &str, qty: u64) {
        self.publish(&placed(order, email, qty));
        self.run();
    }

    pub(super) fn store_erasure(&mut self, order: &str) {
        self.publish(&erasure(order));
        self.run();
    }

    /// Whether any row has this text, also a compressed one.
    pub(super) fn has_text(&self, text: &str) -> bool {
        let contains = |bytes: &[u8]| String::from_utf8_lossy(bytes).contains(text);
        self.harness.store.rows.iter().any(|((_, key), row)| {
            let (instance, history) =
                crate::saga::instance::compressed::decompress(row).ok().flatten().unwrap_or_default();
            contains(key)
                || contains(row)
                || contains(&instance)
                || history.rows().expect("rows").values().any(|entry| contains(entry))
        })
    }

    fn has_failed_call(&self) -> bool {
        let mut rows = self.harness.store.table(Table::Effect);
        rows.any(|(_, row)| LedgerRow::decode(row).expect("a row").last.is_some())
    }

    pub(super) fn unerased(&self, order: &str) -> Vec<String> {
        let source = ("order".parse().expect("a name"), order.parse().expect("an id"));
        let remains = remains(&self.harness.store, &tenant("acme"), &source, 10).expect("reads");
        assert!(!remains.is_pending);
        let instances = remains.instances.into_iter().map(|unerased| unerased.instance);
        instances.map(|(_, saga, id)| format!("{saga} {id}")).collect()
    }
}

#[test]
pub(super) fn nothing_is_left_after_a_crash_at_any_step_and_other_instances_keep_their_data() {
    for qty in [CANNOT_BE_CORRELATED, CANNOT_START, SHORT] {
        for steps in (0..12).step_by(quick_or_full(4, 1)) {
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
            assert_eq!((world.unerased("o-1"), world.blocked_keys()), (Vec::new(), Vec::new()));
            assert_eq!(world.harness.store.table(Table::Erasure).count(), 0);
        }
    }
}

#[test]
pub(super) fn an_open_instance_is_listed_and_loses_its_data_when_it_has_finished() {
    let mut world = World::with_personal_saga();
    world.place_with("o-1", SECRET, LONG);
    world.store_erasure("o-1");
    world.live(5_000);
    assert_eq!(world.unerased("o-1"), ["timed for-o-1"]);
    assert_eq!(world.instance("timed", "acme", "for-o-1").expect("an instance").state["email"], SECRET);

    world.restart();
    world.live(LONG * 1_000);
    assert_eq!(world.instance("timed", "acme", "for-o-1").expect("an instance").status, Status::Completed);
    assert!(!world.has_text(SECRET) && world.unerased("o-1").is_empty());
}

#[test]
pub(super) fn a_finished_instance_is_listed_while_its_call_has_no_result() {
    let mut world = World::with_personal_saga();
    world.services.services_are_down = true;
    world.place_with("o-1", SECRET, SHORT);
    world.store_erasure("o-1");
    world.live(5_000);
    assert_eq!(world.unerased("o-1"), ["timed for-o-1"]);

    world.services.services_are_down = false;
    super::recovery::retry_all(&mut world);
    world.live(60_000);
    assert!(!world.has_text(SECRET) && world.unerased("o-1").is_empty());
}

#[test]
fn a_dead_letter_of_the_outbox_is_listed_although_its_call_was_made() {
    let mut world = World::new(Config { mode: Mode::Combined(Dispatch::Broker), ..hiding_config(MAIL) });
    world.run();
    world.acks_are_lost = true;
    world.place_with("o-1", SECRET, SHORT);
    world.live(1_000);
    assert_eq!(world.services.requested.len(), 1);
    world.wait_until_given_up();

    world.store_erasure("o-1");
    world.live(5_000);
    let order = ("order".parse().expect("a name"), "o-1".parse().expect("an id"));
    let left = |world: &World| remains(&world.harness.store, &tenant("acme"), &order, 10).expect("reads");
    assert!(world.has_text(SECRET) && world.unerased("o-1").is_empty());
    assert_eq!(left(&world).dead_letters[0].display(), "deadletter:outbox:s:acme:odd:all", "INV-ERS-3");

    world.replay_all();
    assert!(world.has_text(SECRET) && left(&world).is_pending, "INV-ERS-3");

    world.acks_are_lost = false;
    world.live(60_000);
    assert!(!world.has_text(SECRET) && left(&world).is_empty());
}

#[test]
fn the_group_of_a_dead_letter_does_not_quote_it_after_its_erasure() {
    let mut world = World::with_personal_saga();
    world.place_with("o-1", SECRET, CANNOT_START);
    world.place_with("o-2", "ben@example.com", CANNOT_START);
    world.store_erasure("o-1");
    world.live(5_000);

    let groups = DeadLetters::groups(&world.harness.store, "", 10).expect("reads").items;
    assert!(matches!(&groups[..], [only] if only.example.contains("ben@")), "{groups:?}");
    assert!(!world.has_text(SECRET));
}

#[test]
fn a_call_is_awaited_after_the_retention_of_its_instance_and_in_a_later_run() {
    let mut sagas = shop_with(&[("sagas/odd.yaml", MAIL)]).sagas;
    sagas.retain(|name, _| name.as_str() == "odd");
    let mut world = World::new(Config { sagas, retention_ms: 10_000, ..config() });
    world.run();

    world.place_with("o-2", "ben@example.com", SHORT);
    world.services.services_are_down = true;
    world.place_with("o-1", SECRET, SHORT);
    world.store_erasure("o-1");
    world.live(5_000);

    // Another erasure makes the runner check its unerased instances again.
    world.live(25_000);
    world.store_erasure("o-2");
    world.live(5_000);
    assert_eq!(world.unerased("o-1"), ["odd all"]);

    world.services.services_are_down = false;
    super::recovery::retry_all(&mut world);
    world.live(60_000);
    assert!(!world.has_text(SECRET) && world.instance("odd", "acme", "all").is_none());
}

#[test]
pub(super) fn the_instances_of_a_removed_saga_lose_their_data() {
    let mut world = World::with_odd_saga(NOTE);
    world.place_with("o-1", SECRET, SHORT);
    let mut world = world.restarted_with(STOCK);
    assert!(world.has_text(SECRET));

    world.store_erasure("o-1");
    world.live(5_000);
    assert!(!world.has_text(SECRET));
}

#[test]
fn data_that_a_replay_brings_back_is_removed_again() {
    for steps in [0, 1, 2, 3, 4, 5, 1_000] {
        let mut world = World::with_personal_saga();
        world.place_with("o-1", SECRET, CANNOT_START);
        let mut world = world.restarted_with(NOTE);
        world.store_erasure("o-1");
        world.wait(249);
        (0..steps).for_each(|_| world.wait(1));

        let options = Options { saga: "odd", may_repeat: true, dry_run: false };
        world.replay_message(1, placed("o-1", SECRET, SHORT), &options);
        assert!(world.instance("odd", "acme", "o-1").is_some());
        world.replay_message(2, erasure("o-1"), &options);
        world.live(5_000);
        assert!(!world.has_text(SECRET), "after {steps} steps");
    }
}

#[test]
fn a_long_instance_with_the_id_of_an_unrelated_aggregate_keeps_its_data() {
    let saga = "
saga: odd
correlate: { order.order_placed: \"'o-1'\" }
starts_on: [order.order_placed]
on_event: { order.order_placed: { set: { email: = event.payload.email }, complete: event.payload.qty == 30 } }
";
    // A few large events truncate the history.
    let mut world = World::with_odd_saga(saga);
    (2..12).for_each(|n| world.place_with(&format!("o-{n}"), &"x".repeat(200_000), SHORT));
    world.place_with("o-12", "ben@example.com", LONG);

    world.store_erasure("o-1");
    world.live(5_000);
    let instance = world.instance("odd", "acme", "o-1").expect("an instance");
    assert_eq!((instance.status, &instance.state["email"]), (Status::Completed, &json!("ben@example.com")));
}

#[test]
fn other_instances_add_no_steps() {
    let steps_beside = |others: u64| {
        let mut world = World::with_odd_saga(NOTE);
        world.place_with("o-1", SECRET, SHORT);
        for n in 0..others {
            world.publish(&placed(&format!("o-1{n}"), "ben", SHORT));
        }
        world.store_erasure("o-1");
        world.wait(249);

        (0..100).find(|_| {
            world.wait(1);
            world.harness.store.table(Table::Erasure).count() == 0
        })
    };

    assert!(steps_beside(0).is_some());
    assert_eq!(steps_beside(130), steps_beside(0));
}

#[test]
pub(super) fn the_responses_and_searchable_fields_of_an_instance_are_erased() {
    let mut world = World::with_odd_saga(&[CHARGE, "searchable: [email]"].concat());
    let entries = |world: &World| world.harness.store.table(Table::ViewIndex).count();
    world.place_with("broke", SECRET, SHORT);
    let entries_before = entries(&world);
    assert!(world.has_failed_call());

    world.store_erasure("broke");
    world.live(5_000);
    assert!(!world.has_failed_call());
    assert_eq!(entries(&world), entries_before - 2, "those of the address and of the source are removed");
}

#[test]
fn with_personal_fields_a_new_run_removes_the_responses_of_the_last_one() {
    let mut world = World::hiding_values(&[CHARGE, "runs: many"].concat());
    world.place_with("broke", SECRET, SHORT);
    assert!(world.has_failed_call());

    world.place_with("o-2", "ben@example.com", SHORT);
    assert!(!world.has_failed_call());
}

#[test]
pub(super) fn an_erasure_waits_for_the_call_of_an_earlier_run_and_spares_the_next_run() {
    let mut world = World::hiding_values(MAIL);
    world.services.services_are_down = true;
    world.place_with("o-1", SECRET, SHORT);
    world.place_with("o-2", "ben@example.com", SHORT);
    world.store_erasure("o-1");
    world.live(5_000);
    assert_eq!(world.unerased("o-1"), ["odd all"]);

    world.services.services_are_down = false;
    super::recovery::retry_all(&mut world);
    world.live(60_000);
    assert!(!world.has_text(SECRET) && world.unerased("o-1").is_empty());
    assert_eq!(world.instance("odd", "acme", "all").expect("an instance").state["email"], "ben@example.com");

    let mut ledger =
        world.harness.store.table(Table::Effect).map(|(_, row)| LedgerRow::decode(row).expect("a row"));
    assert!(
        ledger.any(|row| row.attempts > 1 && row.failures.is_empty()),
        "the first call has lost its responses"
    );
}

#[test]
fn with_personal_fields_no_response_of_a_skipped_step_survives_a_recovery() {
    let config = Config { mode: Mode::Combined(Dispatch::Broker), ..hiding_config(TWO_CALLS) };
    let mut lost = World::new(config.clone());
    lost.run();
    lost.place_with("o-1", SECRET, SHORT);
    publish_unreadable_event(&mut lost, "acme");
    lost.run();

    // The dead letter could still start an instance that needs one of the responses.
    let mut world = replaced(lost, config);
    world.live(5_000);
    world.store_erasure("o-1");
    world.live(5_000);
    let order = ("order".parse().expect("a name"), "o-1".parse().expect("an id"));
    assert!(remains(&world.harness.store, &tenant("acme"), &order, 10).expect("reads").is_pending);

    assert_eq!(world.discard_all().discarded, 1);
    world.live(30_000);
    assert_eq!(world.unerased("o-1"), [""; 0]);

    let ledger = world.harness.store.table(Table::Effect);
    let responses = ledger.map(|(_, row)| LedgerRow::decode(row).expect("a row").response);
    assert_eq!(Vec::from_iter(responses), [None, None]);
    assert_eq!(world.harness.store.table(Table::Recovery).count(), 0);
}

#[test]
fn an_open_instance_keeps_the_responses_that_it_may_still_request() {
    let config =
        |manifest: &str| Config { mode: Mode::Combined(Dispatch::Broker), ..hiding_config(manifest) };
    let responses = |world: &World| {
        let ledger = world.harness.store.table(Table::Effect);
        ledger.filter(|(_, row)| LedgerRow::decode(row).expect("a row").response.is_some()).count()
    };
    let mut lost = World::new(config(TWO_CALLS));
    lost.run();
    lost.place_with("o-1", SECRET, SHORT);

    let mut world = replaced(lost, config(WAITS_FOR_ERASURE));
    world.live(60_000);
    assert_eq!(responses(&world), 2);

    world.store_erasure("o-1");
    world.live(30_000);
    assert_eq!(responses(&world), 0);
    assert_eq!(world.harness.store.table(Table::Recovery).count(), 0);
}

#[test]
fn with_personal_fields_a_refused_compensation_quotes_no_response() {
    let mut world = World::hiding_values(super::dropped::TRIP);
    world.services.refuses_refunds = true;
    world.place_with("o-1", SECRET, SHORT);

    let (_, blocked) = world.only_blocked_key();
    assert_eq!(blocked.cause.detail, "`refund` was refused: (hidden object, 2 fields)");
}

#[test]
fn with_personal_fields_the_error_of_a_correlation_quotes_no_value() {
    let mut world = World::hiding_values(&NOTE.replacen("event.aggregate_id", "dyn(event.payload)", 1));
    world.place_with("o-1", SECRET, SHORT);

    let blocked = format!("{:?}", world.only_blocked_key());
    assert!(blocked.contains("hidden") && !blocked.contains(SECRET), "{blocked}");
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
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);

    world.operate_on("timed", Verb::Resume);
    world.live(1_000);
    assert_eq!(world.services.log_of("acme/o-1"), ["cancel"]);
}

#[test]
fn an_incomplete_instance_that_requests_no_command_needs_no_decision() {
    let saga = "
saga: timed
correlate: { order.order_placed: event.aggregate_id, order.order_confirmed: \"'o-1'\" }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    set: { approved: false }
    work: [{ name: pay, effect: { name: charge_card, payload: { order: o-1, cents: 1, card: valid } } }]
  order.order_confirmed: { set: { approved: true } }
  signal.approve: { set: { approved: true } }
  pay.succeeded: { complete: true }
";
    let mut sagas = shop_with(&[("sagas/timed.yaml", saga)]).sagas;
    sagas.retain(|name, _| name.as_str() == "timed");
    let config = Config { sagas, mode: Mode::Combined(Dispatch::Broker), ..config() };

    // The signal comes during the call, so in the rebuild it waits until the result shows their order.
    let mut first = World::new(config.clone());
    first.run();
    first.services.services_are_down = true;
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);
    first.store_approval("timed", "o-1");
    first.live(2_000);
    first.services.services_are_down = false;
    first.live(60_000);
    first.store_erasure("o-2");

    let mut world = replaced(first, config);
    world.live(8_000);

    let instance = world.instance("timed", "acme", "o-1").expect("an instance");
    assert_eq!((instance.status, &instance.state["approved"]), (Status::Completed, &json!(true)));
}

#[test]
pub(super) fn the_result_of_an_instance_is_erased() {
    let mut world = World::hiding_values(
        &NOTE.replace("complete: true", "complete: true, result: = event.payload.email"),
    );
    world.place_with("o-1", SECRET, SHORT);
    assert_eq!(
        world.instance("odd", "acme", "o-1").and_then(|instance| instance.result),
        Some(json!(SECRET))
    );

    world.store_erasure("o-1");
    world.live(8_000);
    assert!(!world.has_text(SECRET), "INV-ERS-3");
}

#[test]
pub(super) fn no_saga_gets_an_event_that_follows_the_erasure() {
    let mut world = World::hiding_values(NOTE);
    world.store_erasure("o-1");
    world.live(5_000);
    world.restart();

    for version in [0, 1, 4] {
        world.publish(&EventMessage { version, ..placed("o-1", SECRET, SHORT) });
    }
    world.place_with("o-2", "ben@example.com", SHORT);
    assert!(!world.has_text(SECRET) && world.has_text("ben@example.com"), "INV-ERS-3");
}

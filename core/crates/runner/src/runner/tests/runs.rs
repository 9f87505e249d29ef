//! The order of the runs of a saga with `runs: many`, tested with the whole runner.

use super::order::{operate, placed};
use super::redrive::reason;
use super::{Config, Input, Operation, Verb, World, config, order_events, shop_with, tenant};
use crate::runner::downgrade::downgrade_obstacle;
use crate::saga::queries::result::{self, Progress};
use crate::saga::{self, Status};
use crate::shop::shop_files;
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_machine::{Table, Wall};
use serde_json::{Value, json};

/// Each run has the number `qty`. A run fails to start without a number, and the first one fails to finish.
const RUNS: &str = "
saga: odd
runs: many
correlate: { order.order_placed: event.payload.parcel, order.order_shipped: event.payload.parcel }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { n: = event.payload.qty + 0 } }
  order.order_shipped: { set: { n: '= state.n == 1 ? state.missing : 0' }, complete: true }
";

const START: &str = "order_placed";
const FINISH: &str = "order_shipped";

impl World {
    /// Publishes one message, from an order of its own.
    fn send_to_run(&mut self, order: &str, events: &[&str], qty: &Value) {
        let mut message = order_events("acme", order, events.len() as u64, events);
        for event in &mut message.events {
            event.payload["qty"] = qty.clone();
        }
        self.publish_as_node(&message);
        self.run();
    }

    /// The first run is open, and two start events wait. Its end is a dead letter, and the fourth start event is behind it.
    fn with_blocked_run(second: &Value) -> Self {
        let mut world = Self::with_odd_saga(RUNS);
        world.send_to_run("o-1", &[START], &json!(1));
        world.send_to_run("o-2", &[START], second);
        world.send_to_run("o-3", &[START], &json!(3));
        world.send_to_run("end", &[FINISH], &Value::Null);
        world.send_to_run("o-4", &[START], &json!(4));
        assert_eq!(world.only_blocked_key().1.messages, 2);
        world
    }

    fn kill_run(&mut self) {
        let operation = saga::Operation {
            tenant: tenant("acme"),
            saga: "odd".parse().expect("a name"),
            correlation: "p".parse().expect("an id"),
            verb: Verb::Kill { reason: reason() },
        };
        let operation = Box::new(Operation::Saga(operation));
        self.request(|ticket| Input::OperatorRequest { ticket, operation }).expect("it is killed");
    }

    fn number_of_run(&self) -> Value {
        self.instance("odd", "acme", "p").expect("an instance").state["n"].clone()
    }
}

#[test]
pub(super) fn waiting_start_events_come_before_dead_letters() {
    let mut world = World::with_blocked_run(&json!(2));
    world.kill_run();
    assert_eq!(world.number_of_run(), json!(2), "INV-RENEW-3");

    assert_eq!(world.replay_all().applied, 2);
    assert_eq!(world.number_of_run(), json!(3), "INV-RENEW-3");
    world.send_to_run("next", &[FINISH], &Value::Null);
    assert_eq!(world.number_of_run(), json!(4), "INV-RENEW-3");
}

#[test]
fn a_waiting_start_event_that_fails_becomes_the_first_dead_letter() {
    let mut world = World::with_blocked_run(&json!("no number"));
    world.kill_run();

    let (key, _) = world.only_blocked_key();
    let messages = DeadLetters::messages(&world.harness.store, &key, 0, 10).expect("reads");
    let orders: Vec<Option<&str>> = messages
        .iter()
        .map(|message| message.payload["happened"]["event"]["aggregate_id"].as_str())
        .collect();
    assert_eq!(orders, ["o-2", "o-3", "end", "o-4"].map(Some), "INV-RENEW-3");
}

#[test]
fn waiting_start_events_come_before_later_events_of_the_same_message() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-2", &[START], &json!(2));
    world.send_to_run("o-3", &[START], &json!(3));
    world.send_to_run("o-4", &[FINISH, START], &json!(4));
    assert_eq!(world.number_of_run(), json!(3), "INV-RENEW-3");
}

/// Each payment closes the open run with a command.
const MONTHS: &str = "
saga: payment
runs: many
correlate: { order.order_placed: event.aggregate_id, order.order_confirmed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { state: { start: = event.version, paid: [] } }
  order.order_confirmed:
    - when: 'true'
      set: { paid: '= state.paid + [event.version]' }
      work: [{ name: close, command: { aggregate: stock, id: tea, name: add } }]
  close.accepted: { complete: true }
";

fn state_of_month(world: &World) -> Value {
    world.instance("payment", "acme", "o-1").expect("an instance").state
}

#[test]
fn after_an_outage_a_payment_does_not_reach_a_run_that_is_about_to_finish() {
    let mut world = placed(MONTHS, &["o-1"]);
    world.store_event("o-1", 2, "order_confirmed");
    world.harness.advance_without_waking(5_000);
    world.store_event("o-1", 3, START);
    world.store_event("o-1", 4, "order_confirmed");

    world.restart();
    assert_eq!(state_of_month(&world), json!({ "start": 3, "paid": [4] }));
}

#[test]
pub(super) fn a_message_that_the_open_run_ignores_is_kept_for_the_next_run() {
    // Only the payment with version 4 is for the first month.
    let mut world = placed(&MONTHS.replace("'true'", "(state.start == 1) == (event.version == 4)"), &["o-1"]);
    world.store_event("o-1", 2, START);
    world.store_event("o-1", 3, "order_confirmed");
    world.live(500);
    assert_eq!(state_of_month(&world), json!({ "start": 1, "paid": [] }));

    world.store_event("o-1", 4, "order_confirmed");
    world.live(500);
    assert_eq!(state_of_month(&world), json!({ "start": 2, "paid": [3] }), "INV-RENEW-4");
}

#[test]
fn a_payment_stays_behind_its_start_event_if_the_clock_is_put_back() {
    let months = MONTHS
        .replace("'true'", "state.start == 3")
        .replace("paid: [] } }", "paid: [] }, timers: [{ name: end, after: 5s }] }")
        + "  end.fired: { complete: true }\n  signal.approve: { complete: true }\n";
    let mut world = placed(&months, &["o-1"]);
    world.store_event("o-1", 2, START);
    world.store_event("o-1", 3, START);
    world.live(500);

    // The timer of the second run now seems to be due before the third start event.
    world.harness.now.wall = Wall::from_ms(world.harness.now.wall.as_ms() - 60_000);
    world.store_approval("payment", "o-1");
    world.live(1_000);
    assert_eq!(state_of_month(&world)["start"], 2);

    world.store_event("o-1", 4, "order_confirmed");
    world.live(6_000);
    assert_eq!(state_of_month(&world), json!({ "start": 3, "paid": [4] }), "INV-RENEW-4");
}

#[test]
fn a_repeated_payment_does_not_pay_the_next_month() {
    for clock_ahead_ms in [0, 60_000] {
        let mut world = placed(MONTHS, &["o-1"]);
        let mut payment = order_events("acme", "o-1", 2, &["order_confirmed"]);
        payment.timestamp = Some(Wall::from_ms(world.harness.now.wall.as_ms() + clock_ahead_ms).rfc3339());
        world.publish(&payment);
        world.live(500);
        world.store_event("o-1", 3, START);

        world.publish(&payment);
        world.live(500);
        assert_eq!(state_of_month(&world), json!({ "start": 3, "paid": [] }));
    }
}

#[test]
fn killing_a_paused_run_keeps_the_start_events_that_were_held() {
    let mut world = placed(MONTHS, &["o-1"]);
    operate(&mut world, super::pause());
    world.store_event("o-1", 2, "order_confirmed");
    world.store_event("o-1", 3, START);
    world.live(500);

    operate(&mut world, Verb::Kill { reason: reason() });
    assert_eq!(state_of_month(&world), json!({ "start": 3, "paid": [] }));
}

#[test]
fn a_start_event_during_a_compensation_counts_as_ignored() {
    let undo = "complete: true }\ncompensation:\n  close: { work: [{ name: undo, command: { aggregate: stock, id: tea, name: add } }] }";
    let mut world = placed(&MONTHS.replace("runs: many", "").replace("complete: true }", undo), &["o-1"]);
    world.services.aggregates_are_down = true;
    world.store_event("o-1", 2, "order_confirmed");
    world.live(500);
    operate(&mut world, Verb::Cancel { reason: reason() });

    world.store_event("o-1", 3, START);
    world.live(500);
    assert_eq!(world.instance("payment", "acme", "o-1").expect("an instance").ignored_starts(), 1);
}

#[test]
pub(super) fn a_copy_of_a_message_that_overtook_a_start_event_is_not_applied_to_its_run() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-2", &[START], &json!(2));
    world.send_to_run("o-3", &[START], &json!(3));
    for _ in 0..2 {
        world.send_to_run("end", &[FINISH], &Value::Null);
        assert_eq!(world.number_of_run(), json!(3));
    }
}

#[test]
fn a_copy_reaches_no_later_run_whichever_aggregate_has_started_that() {
    for ends_first in ["end", "o-3"] {
        let mut world = World::with_odd_saga(RUNS);
        world.send_to_run("o-2", &[START], &json!(2));
        world.send_to_run(ends_first, &[FINISH], &Value::Null);
        world.send_to_run("o-3", &[START, FINISH], &json!(3));
        world.send_to_run("o-4", &[START], &json!(4));

        world.send_to_run(ends_first, &[FINISH], &Value::Null);
        assert_eq!(world.number_of_run(), json!(4), "INV-SAGA-1: {ends_first}");
    }
}

#[test]
fn a_copy_is_recognised_after_many_runs() {
    let mut world = World::with_odd_saga(RUNS);
    for run in 2..40 {
        world.send_to_run(&format!("o-{run}"), &[START], &json!(run));
        world.send_to_run(&format!("end-{run}"), &[FINISH], &Value::Null);
    }

    world.send_to_run("o-2", &[START], &json!(2));
    world.send_to_run("o-40", &[START], &json!(40));
    world.send_to_run("end-2", &[FINISH], &Value::Null);
    let instance = world.instance("odd", "acme", "p").expect("an instance");
    assert_eq!((instance.run(), instance.status), (39, Status::Running), "INV-SAGA-1");
}

#[test]
fn a_start_event_that_was_discarded_has_started_nothing() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-1", &[START], &json!("no number"));
    let progress = |world: &World| {
        let definition = world.harness.machine().sagas.definitions.current(&"odd".parse().expect("a name"));
        let start = order_events("acme", "o-1", 1, &[START]);
        result::of_command(
            &world.harness.store,
            definition.expect("a definition"),
            &Default::default(),
            &start,
            1,
        )
        .expect("reads")
        .1
    };
    assert_eq!(progress(&world), Progress::Pending);

    world.discard_all();
    assert_eq!(progress(&world), Progress::NotStarted);
}

#[test]
pub(super) fn the_result_of_a_run_stays_when_the_next_one_begins() {
    let mut world =
        placed(&MONTHS.replace("complete: true", "complete: true, result: = state.start"), &["o-1"]);
    world.store_event("o-1", 2, "order_confirmed");
    world.store_event("o-1", 3, START);
    world.live(1_000);
    assert_eq!(state_of_month(&world)["start"], 3);

    let definition = world.harness.machine().sagas.definitions.in_use().next().expect("a definition");
    let start = order_events("acme", "o-1", 1, &[START]);
    let (_, progress) =
        result::of_command(&world.harness.store, definition, &Default::default(), &start, 1).expect("reads");
    assert_eq!(
        progress,
        Progress::Started { status: Status::Completed, result: Some(json!(1)) },
        "INV-SAGA-21"
    );
}

#[test]
fn an_empty_case_takes_its_message_from_the_next_run() {
    let saga = "
saga: odd
runs: many
correlate:
  { order.order_placed: event.payload.parcel, order.order_confirmed: event.payload.parcel, order.order_shipped: event.payload.parcel }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { state: { is_paid: false } }
  order.order_confirmed: [{ when: '!state.is_paid', set: { is_paid: true } }, {}]
  order.order_shipped: { complete: true }
";
    let mut world = World::with_odd_saga(saga);
    for (nth, event) in [START, "order_confirmed", START, "order_confirmed", FINISH].into_iter().enumerate() {
        world.send_to_run(&format!("o-{nth}"), &[event], &json!(1));
    }

    let instance = world.instance("odd", "acme", "p").expect("an instance");
    assert_eq!((instance.run(), instance.state), (2, json!({ "is_paid": false })));
}

#[test]
pub(super) fn a_start_that_waits_through_a_deployment_keeps_its_upcasts() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-1", &[START], &json!(2));
    world.send_to_run("o-2", &[START], &json!(3));

    let order =
        shop_files().into_iter().find(|file| file.path == "aggregates/order.yaml").expect("a file").text;
    let upcast = "\n  order_placed:\n    upcast: [{ when: 'event.payload.qty < 12', payload: { parcel: p, sku: tea, qty: = event.payload.qty * 12 } }]\n";
    let order = order.replace("\n  order_placed:\n", upcast);
    let mut sagas = shop_with(&[("sagas/odd.yaml", RUNS), ("aggregates/order.yaml", &order)]).sagas;
    sagas.retain(|name, _| name.as_str() == "odd");
    world.harness = Harness::with(world.harness.store.clone(), Config { sagas, ..config() });
    world.run();

    world.kill_run();
    assert_eq!(world.instance("odd", "acme", "p").expect("an instance").state["n"], 3, "INV-SAGA-8");
}

#[test]
fn the_call_of_a_run_does_not_overtake_the_command_of_the_run_before() {
    let programs = "
  order.order_placed: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded: { work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }], complete: true }
runs: many
";
    let mut world = World::new(super::rebuilt::config_with(programs));
    world.run();
    world.services.aggregates_are_down = true;
    for version in [1, 2] {
        world.store_event("o-1", version, START);
        world.live(500);
    }
    assert_eq!(world.services.log_of("acme/o-1"), ["send_receipt"]);

    world.services.aggregates_are_down = false;
    world.live(30_000);
    assert_eq!(world.services.log_of("acme/o-1"), ["send_receipt", "ship", "send_receipt", "ship"]);
}

#[test]
fn waiting_messages_keep_their_order_in_the_format_of_an_earlier_release() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-1", &[START], &json!(2));
    world.send_to_run("o-2", &[START], &json!(3));
    world.operate_on_id("odd", "p", super::pause());
    world.send_to_run("end", &[FINISH], &Value::Null);
    world.send_to_run("o-3", &[START], &json!(4));

    let obstacle = downgrade_obstacle(&world.harness.store).expect("reads");
    assert!(obstacle.is_some_and(|obstacle| obstacle.contains("upcast")), "the application is not stored");

    world.downgrade();
    let row =
        world.harness.store.table(Table::Saga).map(|(_, row)| String::from_utf8_lossy(row).into_owned());
    assert!(row.collect::<String>().contains(r#""late":["#));
    world.restart();

    let number = |world: &World| world.instance("odd", "acme", "p").expect("an instance").state["n"].clone();
    world.operate_on_id("odd", "p", Verb::Resume);
    assert_eq!(number(&world), 3);
    world.kill_run();
    assert_eq!(number(&world), 4);
    assert_eq!(world.harness.store.table(Table::SagaHeld).count(), 0);
}

#[test]
pub(super) fn a_waiting_start_keeps_a_program_that_a_deployment_has_removed() {
    let with_second_start = RUNS
        .replace("correlate: {", "correlate: { order.order_confirmed: event.payload.parcel,")
        .replace("[order.order_placed]", "[order.order_placed, order.order_confirmed]");
    let mut world =
        World::with_odd_saga(&format!("{with_second_start}  order.order_confirmed: {{ set: {{ n: 9 }} }}\n"));
    world.send_to_run("o-1", &[START], &json!(2));
    world.send_to_run("o-2", &[START], &json!(3));
    world.send_to_run("o-3", &["order_confirmed"], &json!(4));

    let mut world = world.restarted_with(RUNS);
    world.kill_run();
    world.kill_run();
    let instance = world.instance("odd", "acme", "p").expect("an instance");
    assert_eq!((&instance.state["n"], world.blocked_keys()), (&json!(9), vec![]), "INV-SAGA-8");
}

/// Another saga may have started with the event.
#[test]
fn an_event_that_was_no_start_on_arrival_does_not_become_one_after_a_rollback() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-1", &[START], &json!(2));
    world.send_to_run("o-2", &[START], &json!(3));

    let mut world = world.restarted_with(&RUNS.replace("saga: odd", "saga: renamed"));
    world.send_to_run("o-3", &[START], &json!(4));

    let mut world = world.restarted_with(RUNS);
    world.kill_run();
    world.kill_run();
    assert_eq!((world.number_of_run(), world.blocked_keys()), (json!(3), vec![]), "INV-CONS-1");
}

#[test]
fn a_start_begins_one_run_after_a_change_of_correlate() {
    let mut world = World::with_odd_saga(RUNS);
    world.send_to_run("o-1", &[START], &json!(2));

    let by_order = RUNS.replace("order_placed: event.payload.parcel", "order_placed: event.aggregate_id");
    let mut world = world.restarted_with(&by_order);
    world.send_to_run("o-2", &[START], &json!(3));
    world.kill_run();

    let started = world.instance("odd", "acme", "o-2").expect("an instance");
    assert_eq!((&started.state["n"], world.number_of_run()), (&json!(3), json!(2)), "INV-CONS-1");
}

#[test]
fn a_message_that_starts_two_runs_keeps_the_result_of_the_first() {
    let mut world = World::with_odd_saga(
        "
saga: odd
runs: many
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { set: { start: = event.version }, timers: [{ name: end, after: 1s }] }
  end.fired: { complete: true, result: = state.start }
",
    );
    let both = order_events("acme", "o-1", 1, &[START, START]);
    world.publish(&both);
    world.publish(&order_events("acme", "o-1", 3, &[START]));

    let mut finished = Vec::new();
    for _ in 0..20 {
        world.live(250);
        let saga = world.harness.machine().sagas.definitions.in_use().next().expect("a definition");
        let (_, progress) =
            result::of_command(&world.harness.store, saga, &Default::default(), &both, 1).expect("reads");
        if world.instance("odd", "acme", "o-1").is_some_and(|instance| instance.run() > 1) {
            finished.push(progress);
        }
    }

    finished.dedup();
    assert_eq!(world.instance("odd", "acme", "o-1").expect("an instance").run(), 3);
    assert_eq!(
        finished,
        [Progress::Started { status: Status::Completed, result: Some(json!(1)) }],
        "INV-SAGA-21"
    );
}

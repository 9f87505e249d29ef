//! What a recovery holds back for an operator, and what it lists.

use super::rebuilt::{config_with, replaced, status};
use super::recovery::{needs_attention, retry};
use super::redrive::reason;
use super::{Config, Input, Operation, Source, Status, Verb, World, order_events, shop_with, tenant};
use crate::runner::downgrade::downgrade_obstacle;
use crate::saga;
use crate::saga::queries::{self, InstanceFilter, Moment, WaitCause};
use cloudlysis_machine::wire::envelope::{Event, EventMessage};
use cloudlysis_machine::wire::headers::APP_VERSION;
use cloudlysis_manifest::program::Natives;
use std::sync::Arc;

/// It ships each order that is paid. No stream shows that an operator has killed it before.
const SHIPS: &str = "
  order.order_placed: { set: { open: true } }
  order.order_confirmed: { work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }] }
  ship.accepted: { complete: true }
";

impl World {
    pub(super) fn operate_on(&mut self, saga: &str, verb: Verb) {
        self.operate_on_id(saga, "o-1", verb);
    }

    /// An operator resumes all instances that the recovery holds, and retries all effects, until none is left.
    pub(super) fn allow_all(&mut self, saga: &str) {
        super::recovery::retry_all(self);
        while let Some(id) = self.with_cause(WaitCause::Recovery).pop() {
            self.operate_on_id(saga, &id, Verb::Resume);
            super::recovery::retry_all(self);
        }
    }

    pub(super) fn operate_on_id(&mut self, saga: &str, id: &str, verb: Verb) {
        let (saga, correlation) = (saga.parse().expect("a name"), id.parse().expect("an id"));
        let operation = saga::Operation { tenant: tenant("acme"), saga, correlation, verb };
        let operation = Box::new(Operation::Saga(operation));
        self.request(|ticket| Input::OperatorRequest { ticket, operation }).expect("it is accepted");
    }

    pub(super) fn store_order_of_first_version(&mut self) {
        self.store_under("1", &order_events("acme", "o-1", 1, &["order_placed"]));
    }

    pub(super) fn store_under(&mut self, app_version: &str, message: &EventMessage) {
        let mut headers = message.context.headers(&message.tenant);
        headers.append(APP_VERSION, app_version);
        self.stream(Source::Events).store(message.route().subject().as_str(), headers, message.encode());
    }

    fn refusal_of(&mut self, verb: Verb) -> String {
        let (saga, correlation) = ("timed".parse().expect("a name"), "o-1".parse().expect("an id"));
        let operation =
            Box::new(Operation::Saga(saga::Operation { tenant: tenant("acme"), saga, correlation, verb }));
        self.request(|ticket| Input::OperatorRequest { ticket, operation })
            .expect_err("it is refused")
            .to_string()
    }

    pub(super) fn moment(&self) -> Moment {
        Moment {
            now: self.harness.now.wall,
            delays: Arc::new(self.harness.machine().delays(self.harness.now)),
        }
    }

    /// The ids of the instances with this cause. The census must count as many.
    pub(super) fn with_cause(&self, cause: WaitCause) -> Vec<String> {
        let store = &self.harness.store;
        let filter =
            InstanceFilter { cause: Some(cause), moment: Some(self.moment()), ..InstanceFilter::default() };
        let listed = queries::list(store, &Natives::default(), &filter, b"", 100).expect("reads").instances;

        let groups = queries::census(store, None, &self.moment().delays).expect("reads").groups;
        let counted: u64 =
            groups.iter().filter(|group| group.cause == cause).map(|group| group.instances).sum();
        assert_eq!(counted, listed.len() as u64, "INV-SAGA-23: {cause}");

        listed.iter().map(|instance| instance.correlation.to_string()).collect()
    }
}

fn killed_paid_and_lost(programs: &str) -> World {
    let mut first = World::new(config_with(programs));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.live(500);
    first.operate_on("timed", Verb::Kill { reason: reason() });
    first.store_event("o-1", 2, "order_confirmed");
    first.live(2_000);

    let mut world = replaced(first, config_with(programs));
    world.live(8_000);
    world
}

#[test]
pub(super) fn a_command_that_is_not_in_the_stream_waits_for_an_operator() {
    for (verb, sent, end) in [
        (Verb::Resume, vec!["ship"], Status::Completed),
        (Verb::Cancel { reason: reason() }, vec![], Status::Compensated),
        (Verb::Kill { reason: reason() }, vec![], Status::Killed),
    ] {
        let mut world = killed_paid_and_lost(SHIPS);
        world.restart();
        assert_eq!(world.services.calls, 0, "INV-SAGA-18");
        assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);

        world.operate_on("timed", verb);
        world.live(2_000);
        assert_eq!((world.services.log_of("acme/o-1"), status(&world)), (sent, end));
        assert_eq!(world.with_cause(WaitCause::Recovery), [""; 0]);
    }
}

#[test]
fn the_last_command_of_a_finished_instance_waits_too() {
    let mut world = killed_paid_and_lost(
        &SHIPS.replace("}] }\n  ship.accepted: { complete: true }", "}], complete: true }"),
    );
    assert_eq!((status(&world), world.services.calls), (Status::Completed, 0));
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);

    world.operate_on("timed", Verb::Resume);
    world.live(2_000);
    assert_eq!(world.services.log_of("acme/o-1"), ["ship"]);
}

#[test]
pub(super) fn an_instance_with_two_causes_counts_once() {
    let mut world = killed_paid_and_lost(SHIPS);
    world.operate_on("timed", super::pause());

    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);
    assert_eq!(world.with_cause(WaitCause::Paused), [""; 0]);
}

#[test]
pub(super) fn an_instance_whose_first_event_was_erased_is_listed() {
    let mut first = World::new(config_with(SHIPS));
    first.run();
    first.store_event("o-2", 1, "order_placed");
    first.store_event("o-1", 1, "order_placed");
    first
        .publish(&EventMessage { events: vec![Event::erasure(None)], ..order_events("acme", "o-1", 2, &[]) });
    first.live(2_000);
    first.stream(Source::Events).lose(2);

    let mut world = replaced(first, config_with(SHIPS));
    world.live(8_000);
    assert_eq!(world.with_cause(WaitCause::NotRebuilt), ["o-1"], "INV-SAGA-20");

    world.operate_on("timed", Verb::Kill { reason: reason() });
    assert_eq!(world.with_cause(WaitCause::NotRebuilt), [""; 0]);
}

#[test]
fn the_end_of_a_pause_sends_no_held_command() {
    let mut world = killed_paid_and_lost(SHIPS);
    world.operate_on("timed", super::pause());
    assert!(world.refusal_of(Verb::Resume).contains("--keep-hold"));

    // The response to the first request may be lost.
    world.operate_on("timed", Verb::EndPause);
    world.operate_on("timed", Verb::EndPause);
    world.live(1_000);

    assert_eq!((world.services.calls, world.with_cause(WaitCause::Recovery).len()), (0, 1));
}

#[test]
fn a_decision_about_an_earlier_run_leaves_the_current_run_alone() {
    let runs = "
  order.order_placed: { set: { start: = event.version } }
  order.order_confirmed: { work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }], complete: true }
runs: many
";
    // Two runs have finished, and their commands were still in the outbox. The third one is open.
    let mut first = World::new(config_with(runs));
    first.run();
    first.services.aggregates_are_down = true;
    for (version, kind) in (1..=5).zip(["order_placed", "order_confirmed"].into_iter().cycle()) {
        first.store_event("o-1", version, kind);
        first.live(1_000);
    }
    let mut world = replaced(first, config_with(runs));
    world.services.aggregates_are_down = false;
    world.live(8_000);

    assert!(world.refusal_of(Verb::Kill { reason: reason() }).contains("--earlier-runs"));
    assert!(world.refusal_of(Verb::Cancel { reason: reason() }).contains("--earlier-runs"));

    // The response to the first request may be lost.
    world.operate_on("timed", Verb::KillEarlierRuns { reason: reason() });
    world.operate_on("timed", Verb::KillEarlierRuns { reason: reason() });
    world.live(1_000);
    assert_eq!((status(&world), world.services.calls), (Status::Running, 0));
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);

    world.operate_on("timed", Verb::Resume);
    world.live(1_000);
    assert_eq!((status(&world), world.services.calls), (Status::Running, 0));
    assert_eq!(world.with_cause(WaitCause::Recovery), [""; 0]);
}

#[test]
fn a_held_command_that_the_stream_has_is_compensated() {
    let programs = "
  order.order_placed: { set: { open: true } }
  signal.approve:
    work:
      - { name: hold, command: { aggregate: stock, id: o-1, name: add } }
      - { name: ship, command: { aggregate: order, id: o-1, name: ship } }
compensation:
  hold: { work: [{ name: free, command: { aggregate: stock, id: o-1, name: add } }] }
  ship: { work: [{ name: back, command: { aggregate: order, id: o-1, name: cancel } }] }
";

    let mut first = World::new(config_with(programs));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.live(500);
    first.store_approval("timed", "o-1");
    first.live(2_000);
    first.stream(Source::Events).lose(2);

    let mut world = replaced(first, config_with(programs));
    world.live(8_000);
    world.operate_on("timed", Verb::Cancel { reason: reason() });
    world.live(2_000);
    world.allow_all("timed");

    assert_eq!(
        (status(&world), world.services.log_of("acme/o-1")),
        (Status::Compensated, vec!["add", "ship", "cancel"])
    );
}

#[test]
fn a_store_with_a_held_command_cannot_be_downgraded() {
    let mut world = killed_paid_and_lost(SHIPS);
    let obstacle = downgrade_obstacle(&world.harness.store).expect("reads").expect("an obstacle");
    assert!(obstacle.contains("`recovery`"), "{obstacle}");

    world.operate_on("timed", Verb::Resume);
    assert_eq!(downgrade_obstacle(&world.harness.store), Ok(None));
}

#[test]
fn a_new_signal_sends_no_command_while_a_deadline_may_have_expired() {
    let programs = "
  order.order_placed: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded: { timers: [{ name: deadline, after: 30s }] }
  deadline.fired: { complete: true }
  signal.approve: { work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }], complete: true }
";

    for lost_after_ms in [2_000, 40_000] {
        let mut first = World::new(config_with(programs));
        first.run();
        first.store_event("o-1", 1, "order_placed");
        first.live(lost_after_ms);

        // The time of the result is lost, so the deadline begins again.
        let mut world = replaced(first, config_with(programs));
        world.live(8_000);
        super::recovery::retry_all(&mut world);
        world.store_approval("timed", "o-1");
        world.live(2_000);

        assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);
        assert!(!world.services.log_of("acme/o-1").contains(&"ship"), "INV-SAGA-18");
    }
}

#[test]
fn to_discard_a_dead_letter_is_no_decision_about_the_rebuild() {
    let mut world = killed_paid_and_lost(
        "
  order.order_placed: { work: [{ name: hold, command: { aggregate: stock, id: o-1, name: add } }] }
  hold.accepted: { work: [{ name: ship, command: { aggregate: order, id: o-1, name: ship } }] }
  order.order_confirmed: { compensate: true }
compensation:
  hold: { work: [{ name: free, command: { aggregate: order, id: o-1, name: cancel } }] }
  ship: { work: [{ name: back, command: { aggregate: order, id: = state.missing, name: cancel } }] }
",
    );
    world.discard_all();
    world.live(2_000);

    assert_eq!(world.services.log_of("acme/o-1"), ["add", "ship"], "INV-SAGA-18");
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);
}

#[test]
fn a_new_signal_makes_no_call_without_permission_if_the_instance_may_have_ended() {
    let after_read = "
  order.order_placed: { work: [{ name: look, read: { view: order_summary, id: o-1 } }] }
  look.succeeded: { set: { found: true } }
  look.failed: { complete: true }
";
    let after_deadline = "
  order.order_placed: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
  pay.succeeded: { timers: [{ name: deadline, after: 5s }] }
  deadline.fired: { complete: true }
";
    let call = "  signal.approve: { work: [{ name: pack, effect: { name: send_receipt, payload: { order: o-1, cents: 2 } } }] }";

    for programs in [after_read, after_deadline].map(|start| [start, call].concat()) {
        let mut first = World::new(config_with(&programs));
        first.run();
        first.store_event("o-1", 1, "order_placed");
        first.live(8_000);

        let mut world = replaced(first, config_with(&programs));
        world.live(8_000);
        super::recovery::retry_all(&mut world);
        let calls = world.services.calls;
        world.store_approval("timed", "o-1");
        world.live(1_000);
        assert_eq!(world.services.calls, calls, "INV-SAGA-18: {programs}");

        if programs.contains("deadline") {
            let effect = super::recovery::needs_attention(&world).pop().expect("a parked effect");
            assert!(super::recovery::retry(&mut world, effect, false).is_err(), "INV-SAGA-25");
        }
    }
}

#[test]
fn an_idle_instance_is_held_until_it_is_resumed() {
    let mut first = World::new(config_with(SHIPS));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);

    let mut world = replaced(first, config_with(SHIPS));
    world.live(8_000);
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1"]);

    world.operate_on("timed", Verb::Resume);
    world.store_event("o-1", 2, "order_confirmed");
    world.live(1_000);
    assert_eq!((status(&world), world.services.log_of("acme/o-1")), (Status::Completed, vec!["ship"]));
}

#[test]
pub(super) fn an_instance_is_rebuilt_with_the_version_of_its_start() {
    let with_fee = |fee: u32| config_with(&format!("  order.order_placed: {{ set: {{ fee: {fee} }} }}\n"));
    let mut first = World::new(with_fee(100));
    first.run();
    first.store_order_of_first_version();
    first.live(2_000);

    let saga_versions = first.deployed_now([with_fee(100).sagas, with_fee(250).sagas]);
    let mut world = replaced(first, Config { saga_versions, ..with_fee(250) });
    world.live(8_000);
    assert_eq!(world.instance("timed", "acme", "o-1").expect("an instance").state["fee"], 100);
}

/// The saga that sends a receipt, with this `correlate`.
fn receipts_by(correlate: &str) -> Config {
    let manifest = format!(
        "
saga: timed
correlate: {{ order.order_placed: \"{correlate}\" }}
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    work: [{{ name: pay, effect: {{ name: send_receipt, payload: {{ order: o-1, cents: 1 }} }} }}]
  pay.succeeded: {{ complete: true }}
"
    );
    let mut sagas = shop_with(&[("sagas/timed.yaml", &manifest)]).sagas;
    sagas.retain(|name, _| name.as_str() == "timed");
    Config { sagas, ..config_with(SHIPS) }
}

/// A runner reads an event of version 1 only with version 2. Then its store is lost, and version 3 is deployed.
fn read_late_and_lost(correlates: [&str; 3]) -> World {
    let mut first = World::new(receipts_by(correlates[1]));
    first.run();
    first.store_order_of_first_version();
    first.live(2_000);

    let saga_versions = first.deployed_now(correlates.map(|correlate| receipts_by(correlate).sagas));
    let mut world = replaced(first, Config { saga_versions, ..receipts_by(correlates[2]) });
    world.live(8_000);
    world
}

#[test]
fn a_call_is_in_doubt_if_a_later_version_gives_its_instance_another_id() {
    let by_id = "event.aggregate_id";
    for (later, has_other_key) in [("event.aggregate_id + 'x'", true), ("event.aggregate_id + ''", false)] {
        let mut world = read_late_and_lost([by_id, later, by_id]);

        let effect = needs_attention(&world).pop().expect("a parked effect");
        let response = format!("{:?}", retry(&mut world, effect, false));
        assert_eq!(response.contains("another key"), has_other_key, "INV-SAGA-25: {later}: {response}");
    }
}

#[test]
fn an_event_is_listed_if_only_a_later_version_finds_an_instance_for_it() {
    let of_large_orders = "event.payload.cents > 10000 ? event.aggregate_id : null";
    let world = read_late_and_lost([of_large_orders, "event.aggregate_id", of_large_orders]);
    assert_eq!(world.with_cause(WaitCause::NotRebuilt), ["version.1"], "INV-SAGA-20");

    let world = read_late_and_lost([of_large_orders, "null", of_large_orders]);
    assert_eq!(world.with_cause(WaitCause::NotRebuilt), [""; 0]);
}

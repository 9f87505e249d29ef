//! Child sagas after a lost store, a discarded dead letter, and a second start.

use super::rebuilt::replaced;
use super::recovery::{needs_attention, retry, retry_all};
use super::{Config, Dispatch, Input, Mode, Operation, Source, Status, World, config, shop_with, tenant};
use crate::saga::queries::WaitCause;
use crate::saga::{Incoming, Instance, Verb};
use cloudlysis_consumer::dead_letters::operate::Verb as Redrive;
use cloudlysis_delivery::effect;
use cloudlysis_machine::store::{Table, count_prefix};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{EffectOutcome, EffectResult, SagaRef};
use serde_json::Value;

const PARENT: &str = "
saga: parent
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed: { work: [{ name: pay, effect: { name: send_receipt, payload: { order: o-1, cents: 1 } } }] }
";

/// The parent waits for its child.
const WAITS: &str = "
  pay.succeeded: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  ship.succeeded: { complete: true }
";

/// The parent sends its last command while the child runs.
const LEAVES: &str = "
  pay.succeeded:
    work:
      - { name: ship, saga: { name: child, id: o-1 } }
      - { name: close, command: { aggregate: order, id: o-1, name: cancel } }
  close.accepted: { complete: true }
  ship.succeeded: {}
";

/// The parent starts its child again after a failure.
pub(super) const REPEATS: &str = "
  pay.succeeded: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  ship.failed: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  ship.succeeded: { complete: true }
";

const CHILD: &str = "
saga: child
correlate: { order.order_confirmed: event.aggregate_id, order.order_cancelled: event.aggregate_id }
starts_on: [parent.started]
on_event:
  parent.started: { state: { seen: [] } }
  order.order_cancelled: { compensate: true }
  order.order_confirmed: { set: { seen: \"= state.seen + ['confirmed']\" } }
  signal.approve: { set: { seen: \"= state.seen + ['approved']\" }, complete: true }
";

/// A child that makes one call.
const PACKS: &str = "
saga: child
starts_on: [parent.started]
on_event:
  parent.started: { work: [{ name: pack, effect: { name: send_receipt, payload: { order: o-1, cents: 2 } } }] }
  pack.succeeded: { complete: true }
";

fn family(programs: &str) -> Config {
    family_with(programs, CHILD)
}

fn family_with(programs: &str, child: &str) -> Config {
    let parent = [PARENT, programs].concat();
    let mut sagas = shop_with(&[("sagas/parent.yaml", &parent), ("sagas/child.yaml", child)]).sagas;
    sagas.retain(|name, _| ["parent", "child"].contains(&name.as_str()));
    Config { sagas, mode: Mode::Combined(Dispatch::Commit), ..config() }
}

impl World {
    pub(super) fn with_open_child(programs: &str) -> Self {
        let mut world = Self::new(family(programs));
        world.run();
        world.store_event("o-1", 1, "order_placed");
        world.live(2_000);
        assert_eq!(world.member("child").status, Status::Running);
        world
    }

    pub(super) fn member(&self, saga: &str) -> Instance {
        self.instance(saga, "acme", "o-1").unwrap_or_else(|| panic!("no instance of {saga}"))
    }

    fn kept_messages(&self) -> u64 {
        count_prefix(&self.harness.store, Table::SagaHeld, b"", u64::MAX).expect("reads")
    }
}

#[test]
fn a_child_that_is_rebuilt_late_gets_its_events_and_signals() {
    let mut first = World::with_open_child(WAITS);
    first.store_event("o-1", 2, "order_confirmed");
    first.live(2_000);
    first.store_approval("child", "o-1");
    first.live(2_000);
    let before = first.member("child");
    assert_eq!(before.status, Status::Completed);
    assert!(before.started_at().is_some());

    let mut world = replaced(first, family(WAITS));
    world.live(8_000);
    assert!(world.instance("child", "acme", "o-1").is_none());

    assert_eq!(retry_all(&mut world), 1);
    world.live(8_000);
    assert_eq!(world.member("child").state, before.state);
    assert_eq!(world.member("parent").status, Status::Completed);
    assert_eq!(world.kept_messages(), 0);
}

#[test]
fn a_child_that_is_rebuilt_late_gets_a_result_that_came_after_the_loss() {
    let mut first = World::new(family_with(WAITS, PACKS));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);
    let name = |text: &str| text.parse().expect("a name");
    let result = EffectResult {
        tenant: tenant("acme"),
        effect: name("send_receipt"),
        command_id: first.member("child").works[0].id.clone(),
        outcome: EffectOutcome::Succeeded,
        in_doubt: false,
        earlier_definition: false,
        body_lost: false,
        payload: Value::Null,
        saga: Some(SagaRef {
            saga: name("child"),
            correlation: "o-1".parse().expect("an id"),
            work: name("pack"),
        }),
        timestamp: None,
        context: Context::generate("pack"),
    };

    let mut world = replaced(first, family_with(WAITS, PACKS));
    world.live(8_000);
    let headers = result.context.headers(&result.tenant);
    world.stream(Source::Results).store(result.route().subject().as_str(), headers, result.encode());
    world.live(1_000);

    assert_eq!(retry_all(&mut world), 1);
    world.live(8_000);
    assert_eq!(world.member("parent").status, Status::Completed);
}

#[test]
pub(super) fn the_call_of_a_child_needs_a_decision_while_its_parent_is_rebuilt() {
    let programs = "
  pay.succeeded: { work: [{ name: close, command: { aggregate: order, id: o-1, name: cancel } }] }
  close.accepted: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  ship.succeeded: { complete: true }
";
    let mut first = World::new(family_with(programs, PACKS));
    first.run();
    first.services.aggregates_are_down = true;
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);

    let mut world = replaced(first, family_with(programs, PACKS));
    world.services.aggregates_are_down = false;
    world.live(8_000);
    assert_eq!(retry_all(&mut world), 1);
    world.operate_on("parent", Verb::Resume);
    world.live(8_000);
    assert_eq!(retry_all(&mut world), 1, "INV-SAGA-17");
    world.live(8_000);
    assert_eq!(world.member("parent").status, Status::Completed);
}

#[test]
fn a_child_of_a_new_parent_is_not_rebuilt() {
    let mut first = World::new(family(WAITS));
    first.run();
    first.store_event("o-2", 1, "order_confirmed");
    first.live(2_000);

    // As if a kept message had been dropped.
    let mut world = replaced(first, family(WAITS));
    world.live(8_000);
    world.harness.store.rows.insert((Table::Meta, b"erased-at:children".to_vec()), Vec::new());

    world.store_event("o-1", 1, "order_placed");
    world.live(2_000);
    assert!(world.member("child").rebuild.is_none());
}

#[test]
fn messages_for_a_child_that_never_starts_are_removed() {
    let mut first = World::with_open_child(WAITS);
    first.store_event("o-2", 1, "order_confirmed");
    first.live(2_000);
    assert_eq!(first.kept_messages(), 0);

    let mut world = replaced(first, family(WAITS));
    world.live(8_000);
    assert_eq!(world.kept_messages(), 1);

    world.harness.now.wall = Wall::from_ms(world.harness.now.wall.as_ms() + 31 * 24 * 60 * 60 * 1_000);
    world.live(8_000);
    assert_eq!(world.kept_messages(), 0);
}

#[test]
fn a_child_that_outlives_its_parent_is_rebuilt() {
    let first = World::with_open_child(LEAVES);
    assert_eq!(first.member("parent").status, Status::Completed);

    let mut world = replaced(first, family(LEAVES));
    world.live(8_000);
    retry_all(&mut world);
    world.live(8_000);
    assert_eq!(world.member("parent").status, Status::Completed);
    assert_eq!(world.member("child").status, Status::Running);
}

#[test]
fn a_step_can_start_its_finished_child_again() {
    let mut world = World::with_open_child(REPEATS);
    world.store_event("o-1", 2, "order_cancelled");
    world.live(2_000);
    let child = world.member("child");
    assert_eq!((child.run(), child.status), (2, Status::Running));

    world.store_approval("child", "o-1");
    world.live(2_000);
    assert_eq!(world.member("parent").status, Status::Completed);
}

#[test]
fn the_second_run_of_a_rebuilt_child_gets_its_events() {
    let mut first = World::with_open_child(REPEATS);
    for (version, event) in [(2, "order_cancelled"), (3, "order_confirmed")] {
        first.store_event("o-1", version, event);
        first.live(2_000);
    }
    let before = first.member("child");

    let mut world = replaced(first, family(REPEATS));
    world.live(8_000);
    retry_all(&mut world);
    world.live(8_000);
    let child = world.member("child");
    assert_eq!((child.run(), child.state), (2, before.state));
    assert_eq!(world.kept_messages(), 0);
}

#[test]
fn the_cancellation_of_a_child_cannot_be_discarded() {
    let row = serde_json::json!({ "happened": {
        "tenant": "acme", "saga": "child", "correlation": "o-1", "cause": "parent/cancelled/1", "starts": false, "event": {},
        "trigger": cloudlysis_manifest::manifest::Trigger::PARENT_CANCELLED,
        "context": World::with_open_child(WAITS).member("child").context,
    } });
    let cancellation: Incoming = serde_json::from_value(row).expect("a message");
    assert_eq!(cancellation.clone().dropped("test"), Some(cancellation));
}

#[test]
pub(super) fn a_second_start_fails_while_the_parent_waits_for_that_child() {
    let twice = "
  pay.succeeded: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  signal.approve: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  ship.failed: { set: { error: = event.payload.error } }
  ship.succeeded: {}
";
    // The child has finished when the parent gets the signal, but its result comes after it.
    let mut world = World::with_open_child(twice);
    world.operate_on("parent", super::pause());
    world.store_approval("parent", "o-1");
    world.live(1_000);
    world.store_event("o-1", 2, "order_cancelled");
    world.live(1_000);
    world.operate_on("parent", Verb::Resume);
    world.live(1_000);

    assert_eq!(world.member("child").run(), 1, "INV-SAGA-22");
    assert_eq!(world.member("parent").state["error"], "instance_exists");
}

#[test]
fn a_child_whose_id_is_taken_in_a_recovery_is_listed() {
    let programs = [WAITS, "  ship.failed: { complete: true }"].concat();
    let mut first = World::with_open_child(&programs);
    first.store_event("o-2", 1, "order_placed");
    first.live(2_000);
    let holds = |world: &World| {
        count_prefix(&world.harness.store, Table::SagaDone, &crate::saga::Owned::Holds.space(), u64::MAX)
    };
    assert_eq!(holds(&first), Ok(0));

    let mut world = replaced(first, family(&programs));
    world.live(8_000);
    assert_eq!(retry_all(&mut world), 2);
    world.live(8_000);
    assert_eq!(holds(&world), Ok(1), "INV-SAGA-20");
}

#[test]
pub(super) fn a_child_in_another_case_does_not_keep_a_finished_parent_open() {
    let on_failure = "
  pay.succeeded: { work: [{ name: close, command: { aggregate: order, id: o-1, name: cancel } }] }
  close.accepted: { complete: true }
  pay.failed: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  ship.succeeded: { complete: true }
";
    let mut first = World::new(family(on_failure));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);

    let mut world = replaced(first, family(on_failure));
    world.live(8_000);
    assert_eq!((world.member("parent").status, retry_all(&mut world)), (Status::Completed, 0), "INV-SAGA-24");
}

#[test]
fn a_child_that_is_rebuilt_late_holds_a_command_that_is_not_in_the_stream() {
    let child = "
saga: child
starts_on: [parent.started]
on_event:
  parent.started: { work: [{ name: close, command: { aggregate: order, id: o-1, name: cancel } }] }
  close.accepted: { complete: true }
";
    let mut first = World::new(family_with(WAITS, child));
    first.run();
    first.services.aggregates_are_down = true;
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);

    let mut world = replaced(first, family_with(WAITS, child));
    world.services.aggregates_are_down = false;
    world.live(8_000);
    retry_all(&mut world);
    world.live(2_000);
    assert_eq!(world.with_cause(WaitCause::Recovery), ["o-1", "o-1"], "the parent and the child");
    assert!(!world.services.log_of("acme/o-1").contains(&"cancel"), "INV-SAGA-18");

    world.operate_on("child", Verb::Resume);
    world.live(2_000);
    assert_eq!(world.member("parent").status, Status::Completed);
}

#[test]
fn a_new_event_does_not_overtake_those_that_were_kept_for_a_child() {
    let mut first = World::with_open_child(WAITS);
    first.store_event("o-1", 2, "order_confirmed");
    first.live(2_000);

    let mut world = replaced(first, family(WAITS));
    world.live(8_000);

    // The start of the child is deferred, and the event arrives in the same turn.
    let operation = effect::operate::Operation {
        tenant: tenant("acme"),
        command_id: world.member("parent").works[0].id.clone(),
        verb: effect::operate::Verb::Settle {
            outcome: EffectOutcome::Succeeded,
            payload: Value::Null,
            reason: super::redrive::reason(),
        },
    };
    let mut inputs =
        vec![Input::OperatorRequest { ticket: 1, operation: Box::new(Operation::Effect(operation)) }];
    world.store_event("o-1", 3, "order_cancelled");
    inputs.extend(
        world
            .stream(Source::Events)
            .serve()
            .map(|delivery| Input::Delivered { source: Source::Events, delivery }),
    );
    let outputs = world.harness.turn(inputs);
    world.deliver_all(outputs);
    world.live(2_000);

    let child = world.member("child");
    assert_eq!((child.status, &child.state["seen"][0]), (Status::Compensated, &Value::from("confirmed")));
}

#[test]
fn the_messages_of_a_rebuilt_parent_wait_only_until_its_child_has_caught_up() {
    let programs = [WAITS, "  signal.approve: { compensate: true }"].concat();
    let mut world = replaced(World::with_open_child(&programs), family(&programs));
    world.live(8_000);
    retry_all(&mut world);

    world.store_approval("parent", "o-1");
    world.live(8_000);
    assert_eq!(
        ["parent", "child"].map(|saga| world.member(saga).status),
        [Status::Compensated, Status::Compensated]
    );
}

/// Loses the store of a family that makes one call before a read, and one after it.
fn check_call_after_read(programs: &str, child: &str) {
    let mut first = World::new(family_with(programs, child));
    first.run();
    first.store_event("o-1", 1, "order_placed");
    first.live(2_000);

    let mut world = replaced(first, family_with(programs, child));
    for follows_read in [false, true] {
        world.live(8_000);
        let effect = needs_attention(&world).pop().expect("a parked effect");
        let response = format!("{:?}", retry(&mut world, effect.clone(), false));
        assert_eq!(response.contains("has read a value again"), follows_read, "INV-SAGA-25: {response}");
        retry(&mut world, effect, true).expect("the operator has checked it");
    }
}

#[test]
fn a_call_after_the_repeated_read_of_a_parent_needs_permission() {
    let programs = "
  pay.succeeded: { work: [{ name: look, read: { aggregate: order, id: o-1 } }] }
  look.succeeded: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  look.failed: { work: [{ name: ship, saga: { name: child, id: o-1 } }] }
  ship.succeeded: { complete: true }
";
    check_call_after_read(programs, PACKS);
}

#[test]
pub(super) fn a_call_after_the_repeated_read_of_a_child_needs_permission() {
    let programs = "
  pay.succeeded: { work: [{ name: check, saga: { name: child, id: o-1 } }] }
  check.succeeded: { work: [{ name: pack, effect: { name: send_receipt, payload: { order: o-1, cents: 2 } } }] }
  pack.succeeded: { complete: true }
";
    let child = "
saga: child
starts_on: [parent.started]
on_event:
  parent.started: { work: [{ name: look, read: { aggregate: order, id: o-1 } }] }
  look.succeeded: { complete: true }
  look.failed: { complete: true }
";
    check_call_after_read(programs, child);
}

#[test]
pub(super) fn one_replay_requests_a_refused_compensation_once() {
    let programs = "
  pay.succeeded: { compensate: true }
compensation:
  pay: { work: [{ name: refund, saga: { name: child, id: o-1 } }] }
";
    let fails =
        "{ saga: child, starts_on: [parent.started], on_event: { parent.started: { compensate: true } } }";
    let mut world = World::new(family_with(programs, fails));
    world.run();
    world.store_event("o-1", 1, "order_placed");
    world.live(2_000);

    // This message keeps the key blocked, so the next refusal joins the selection.
    world.store_approval("parent", "o-1");
    world.live(2_000);
    assert_eq!(world.only_blocked_key().1.messages, 2);

    let before = world.member("parent").requested;
    let selection =
        world.select_all(|selection| Redrive::Replay { selection, per_second: 2, migrate: false });
    assert_eq!(world.member("parent").requested, before + 1, "INV-DEAD-5");
    assert_eq!(selection.failed, 1, "{selection:?}");
}

#[test]
pub(super) fn a_parent_starts_the_child_of_its_own_version() {
    let passing = |cents: &str, factor: &str| {
        let parent = format!(
            "  signal.approve: {{ work: [{{ name: ship, saga: {{ name: child, id: o-1, payload: {{ sum: {cents} }} }} }}] }}\n  ship.succeeded: {{ complete: true }}\n  pay.succeeded: {{}}"
        );
        family_with(
            &parent,
            &CHILD.replace("seen: [] }", &format!("seen: [], cents: = event.payload.sum * {factor} }}")),
        )
    };
    let mut world = World::new(passing("900", "1"));
    world.run();
    world.store_event("o-1", 1, "order_placed");
    world.live(2_000);

    world.harness =
        cloudlysis_machine::testkit::Harness::with(world.harness.store.clone(), passing("9", "100"));
    world.run();
    world.store_approval("parent", "o-1");
    world.live(2_000);
    assert_eq!(world.member("child").state["cents"], 900, "INV-SAGA-8");
}

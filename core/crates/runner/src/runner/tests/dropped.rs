//! Discarded dead letters: no instance waits for them for ever.

use super::redrive::reason;
use super::{OUTBOX_LIMITS, OperationResult, Source, Status, World, pause, tenant};
use crate::saga::queries::{self, Remedy, WaitsFor};
use crate::saga::{Instance, InstanceAfterCommand, Verb, WorkState};
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_consumer::dead_letters::operate::Verb as Redrive;

/// Reserves and charges, and then compensates at once.
pub(super) const TRIP: &str = "
saga: odd
correlate: { order.order_placed: event.aggregate_id }
starts_on: [order.order_placed]
on_event:
  order.order_placed:
    set: { order: = event.aggregate_id }
    work: [{ name: take, command: { aggregate: stock, id: tea, name: add, payload: { order: = event.aggregate_id } } }]
  take.accepted:
    work: [{ name: charge, effect: { name: charge_card, payload: { order: = state.order, cents: 1, card: valid } } }]
  charge.succeeded: { compensate: true }
compensation:
  take: { work: [{ name: free, command: { aggregate: stock, id: tea, name: release, payload: { order: = state.order } } }] }
  charge: { work: [{ name: refund, effect: { name: refund_card, payload: { order: = state.order, cents: 1, charge: c } } }] }
";

impl World {
    /// A compensation whose refund is refused.
    fn with_refused_refund() -> Self {
        let mut world = Self::with_odd_saga(TRIP);
        world.services.refuses_refunds = true;
        world.place_order("acme", "o-1");
        world.run();
        let [blocked] = world.blocked_keys().try_into().expect("one key");
        assert_eq!(blocked.cause.kind, "compensation_refused");
        world
    }

    fn odd(&self) -> Instance {
        self.instance("odd", "acme", "o-1").expect("an instance")
    }

    fn skip_first(&mut self) {
        let (key, blocked) = self.only_blocked_key();
        let first = DeadLetters::messages(&self.harness.store, &key, 0, 1).expect("reads");
        let position = first.first().expect("a message").position;
        self.operate_dead_letters(Redrive::Skip { key, position, reason: reason() })
            .unwrap_or_else(|refusal| panic!("{blocked:?}: {refusal}"));
        self.run();
    }

    /// What operators can do to let the instance continue.
    fn remedies(&self) -> Vec<Remedy> {
        let (instance, name) = (self.odd(), "odd".parse().expect("a name"));
        let definition = self.harness.machine().sagas.definitions.current(&name).expect("a definition");
        let key = (&tenant("acme"), &"o-1".parse().expect("an id"));
        let waits = queries::waits_for(&self.harness.store, key, definition, &instance).expect("reads");
        let remedies = waits.into_iter().find_map(|wait| match wait {
            WaitsFor::Operator { can, .. } => Some(can),
            WaitsFor::Resume { .. }
            | WaitsFor::Cancel { .. }
            | WaitsFor::Work { .. }
            | WaitsFor::Timer { .. }
            | WaitsFor::Event { .. }
            | WaitsFor::Signal { .. }
            | WaitsFor::Schedule { .. } => None,
        });
        remedies.unwrap_or_default()
    }

    fn cancel(&mut self) -> InstanceAfterCommand {
        match self.operate_saga("acme", "o-1", Verb::Cancel { reason: reason() }) {
            Ok(OperationResult::Saga(operated)) => operated,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
pub(super) fn discarded_work_is_compensated_when_its_saga_is_cancelled() {
    for skips in [true, false] {
        let mut world = World::with_given_up_command();
        if skips {
            world.skip_first()
        } else {
            assert_eq!(world.discard_all().discarded, 1)
        }
        world.services.aggregates_are_down = false;
        world.run();
        let reserve = world.instance("checkout", "acme", "o-1").expect("an instance").works.remove(0);
        assert_eq!((reserve.state, reserve.by_hand.as_deref()), (WorkState::InDoubt, Some("mended")));
        assert_eq!(world.cancel().status, "compensating");
        // The streams may be inspected again before anything is sent.
        world.wait(OUTBOX_LIMITS.backoff_ms_max);
        assert_eq!(world.status("acme", "o-1"), Some(Status::Compensated), "INV-SAGA-11");
        assert_eq!(world.services.log_of("acme/o-1"), ["release"]);
    }
}

#[test]
fn a_message_discarded_during_a_pause_is_held() {
    let mut world = World::with_given_up_command();
    world.operate_saga("acme", "o-1", pause()).expect("pauses");
    world.skip_first();
    let instance = world.instance("checkout", "acme", "o-1").expect("an instance");
    assert_eq!(
        (instance.works[0].state, instance.paused.map(|paused| paused.messages)),
        (WorkState::InFlight, Some(1))
    );
    world.services.aggregates_are_down = false;
    world.cancel();
    world.run();
    assert_eq!(world.status("acme", "o-1"), Some(Status::Compensated), "INV-SAGA-11");
}

#[test]
fn discarding_work_of_a_killed_saga_only_records_its_end() {
    let mut world = World::with_given_up_command();
    world.operate_saga("acme", "o-1", Verb::Kill { reason: reason() }).expect("kills");
    world.skip_first();
    let instance = world.instance("checkout", "acme", "o-1").expect("an instance");
    assert_eq!((instance.status, instance.works[0].state), (Status::Killed, WorkState::InDoubt));
}

#[test]
fn a_discarded_end_of_work_is_recorded() {
    let mut world = World::with_odd_saga(super::ODD);
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(world.odd().works[0].state, WorkState::InFlight);
    world.skip_first();
    assert_eq!((world.blocked_keys(), world.odd().works[0].state), (vec![], WorkState::Done));
}

#[test]
fn an_effect_that_is_discarded_before_its_dispatch_is_never_called() {
    let mut world = World::bound();
    world.server_is_down = true;
    world.place_order("acme", "o-1");
    world.run();
    world.wait_until_given_up();
    let (key, _) = world.only_blocked_key();
    let dead_letter = DeadLetters::messages(&world.harness.store, &key, 0, 1).expect("reads").remove(0);
    let message = &dead_letter.payload["body"]["message"];
    let [subject, payload] =
        ["subject", "payload"].map(|field| message[field].as_str().expect("text").to_owned());
    world.server_is_down = false;
    world.skip_first();
    let charge = world.instance("checkout", "acme", "o-1").expect("an instance").works.remove(1);
    assert_eq!((charge.name.as_str(), charge.state), ("charge", WorkState::NotDone));
    // An earlier publish reaches the stream late.
    world.stream(Source::Commands).store(&subject, Default::default(), payload);
    world.run();
    world.cancel();
    world.run();
    assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "release"]);
    assert_eq!(world.status("acme", "o-1"), Some(Status::Compensated), "INV-SAGA-11");
}

#[test]
fn a_refused_refund_can_be_replayed_until_it_succeeds() {
    let mut world = World::with_refused_refund();
    let before = world.services.done.len();
    world.replay_all();
    world.run();
    assert_eq!(world.services.done.len(), before + 1, "the service is asked again, under a new id");
    assert_eq!(world.only_blocked_key().1.cause.kind, "compensation_refused");
    world.services.refuses_refunds = false;
    world.replay_all();
    world.run();
    assert_eq!((world.odd().status, world.blocked_keys()), (Status::Compensated, vec![]), "INV-SAGA-11");
    assert_eq!(world.services.log_of("acme/o-1").last(), Some(&"release"));
}

#[test]
fn after_a_refund_by_hand_the_other_steps_are_compensated() {
    for skips in [true, false] {
        let mut world = World::with_refused_refund();
        let remedies = world.remedies();
        assert!(remedies.iter().any(|remedy| remedy.command.starts_with("dlq skip")), "{remedies:?}");
        if skips {
            world.skip_first()
        } else {
            let selection = world.discard_all();
            assert_eq!((selection.discarded, selection.by_hand), (1, 1));
            let [step] = selection.by_hand_first.try_into().expect("one step");
            assert_eq!((step.correlation.as_str(), step.work.as_str()), ("o-1", "refund"));
        }
        world.run();
        assert_eq!((world.odd().status, world.blocked_keys()), (Status::Compensated, vec![]), "INV-SAGA-11");
        let refund = world.odd().works.into_iter().find(|work| work.name.as_str() == "refund");
        assert_eq!(refund.and_then(|refund| refund.by_hand).as_deref(), Some("mended"));
    }
}

#[test]
fn a_step_is_compensated_after_its_program_is_repaired() {
    let broken = TRIP.replace("charge: c }", "charge: = state.missing }");
    for by_hand in [true, false] {
        let mut world = World::with_odd_saga(&broken);
        world.place_order("acme", "o-1");
        world.run();
        assert!(world.only_blocked_key().1.cause.detail.starts_with("`charge` cannot be compensated"));
        assert_eq!(world.replay_all().failed, 1, "nothing is mended yet");
        if by_hand {
            world.skip_first();
        } else {
            world = world.restarted_with(TRIP);
            assert_eq!(world.replay_with(true).applied, 1);
            world.run();
        }
        assert_eq!((world.odd().status, world.blocked_keys()), (Status::Compensated, vec![]), "INV-SAGA-11");
        let refunded = world.services.log_of("acme/o-1").contains(&"refund_card");
        assert_eq!(refunded, !by_hand);
    }
}

/// The current manifest no longer compensates the charge. A migration would lose this step.
#[test]
fn a_migration_that_would_lose_a_compensation_is_refused() {
    let mut world = World::with_refused_refund();
    world.services.refuses_refunds = false;
    let without = TRIP.split("  charge: { work: [{ name: refund").next().unwrap_or_default().to_owned();
    let mut world = world.restarted_with(&without);
    assert_eq!(world.replay_with(true).failed, 1);
    let cause = world.only_blocked_key().1.cause;
    assert_eq!(cause.kind, "migration_refused");
    assert!(cause.detail.contains("no compensation for `charge`"), "{cause:?}");
    assert_eq!(world.replay_all().applied, 1, "by its own definition");
    world.run();
    assert_eq!(world.odd().status, Status::Compensated);
}

#[test]
fn each_failed_step_needs_its_own_decision() {
    let broken = TRIP.replace("charge: c }", "charge: = state.missing }");
    let broken = broken.replace(
        "name: release, payload: { order: = state.order }",
        "name: release, payload: { order: = state.missing }",
    );
    let mut world = World::with_odd_saga(&broken);
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(world.discard_all().discarded, 1);
    let (_, blocked) = world.only_blocked_key();
    assert!(blocked.cause.detail.starts_with("`take` cannot be compensated"), "{blocked:?}");
    world.skip_first();
    assert_eq!((world.odd().status, world.blocked_keys()), (Status::Compensated, vec![]), "INV-SAGA-11");
}

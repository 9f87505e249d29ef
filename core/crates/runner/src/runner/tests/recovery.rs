//! A runner whose store was lost: it learns from the streams what was done, and repeats no call that may have been
//! made.

use super::{Config, Dispatch, Mode, Source, Status, World, config, tenant};
use crate::runner::{Input, operate};
use crate::saga::queries::WaitCause;
use cloudlysis_consumer::consumer::keys;
use cloudlysis_delivery::effect::operate::{Operation, Verb};
use cloudlysis_delivery::effect::queries::{self, EffectFilter, ListedEffect, Stage};
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::wire::stream::{ConsumerName, ConsumerRole};

pub(super) const WHOLE: [&str; 7] =
    ["reserve", "charge_card", "confirm", "ship_parcel", "ship", "sell", "send_receipt"];

/// The same streams, aggregates and services, and a runner with an empty store.
fn with_new_store(world: &World, dispatch: Dispatch) -> World {
    let mode = Mode::Combined(dispatch);
    let mut next = World::new(Config { mode, adopt: true, store_id: "store-b".into(), ..config() });
    next.streams.clone_from(&world.streams);
    next.services = world.services.clone();
    next.command_events.clone_from(&world.command_events);
    next
}

pub(super) fn needs_attention(world: &World) -> Vec<ListedEffect> {
    let which = EffectFilter { stage: Some(Stage::NeedsAttention), ..EffectFilter::default() };
    queries::list(&world.harness.store, &which, b"", 100).expect("reads").effects
}

pub(super) fn retry(
    world: &mut World,
    effect: ListedEffect,
    may_repeat: bool,
) -> Result<operate::OperationResult, Refusal> {
    let ListedEffect { tenant, command_id, .. } = effect;
    let reason = Reason::parse("its service knows its keys").expect("a reason");
    let verb = Verb::Retry { may_repeat, reason };
    let operation = Box::new(operate::Operation::Effect(Operation { tenant, command_id, verb }));
    world.request(|ticket| Input::OperatorRequest { ticket, operation })
}

/// An operator retries all effects that need a decision, until there are none.
pub(super) fn retry_all(world: &mut World) -> usize {
    let mut decisions = 0;
    while let Some(effect) = needs_attention(world).pop() {
        retry(world, effect, true).expect("it is called again");
        decisions += 1;
        assert!(decisions <= 200, "it never ends");
    }
    decisions
}

#[test]
fn finished_sagas_stay_finished_and_new_ones_run() {
    for dispatch in Dispatch::ALL {
        let mut world = World::bound_with(dispatch);
        world.place_order("acme", "o-1");
        world.run();
        let before = (world.services.log.clone(), world.services.calls);
        let mut world = with_new_store(&world, dispatch);
        world.run();
        assert_eq!(world.harness.machine().not_ready(), [""; 0]);
        assert_eq!(needs_attention(&world), []);
        assert_eq!(
            (world.services.log.clone(), world.services.calls),
            before,
            "nobody is asked for anything"
        );
        assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
        assert_eq!(
            world.with_cause(WaitCause::NotRebuilt),
            ["step.receipt"],
            "the saga does not wait for it"
        );

        world.place_order("acme", "o-2");
        world.run();
        assert_eq!(world.services.log_of("acme/o-2"), WHOLE);
        assert_eq!(world.harness.store.table(Table::Recovery).count(), 0);
    }
}

#[test]
fn no_effect_is_retried_while_the_past_events_are_read() {
    let mut first = World::bound_with(Dispatch::Commit);
    first.place_order("acme", "o-1");
    first.run();

    // The charge is parked until a later event shows that the saga had finished.
    let mut world = with_new_store(&first, Dispatch::Commit);
    let outputs = world.harness.run_due_timers();
    world.deliver_until(outputs, |world| !needs_attention(world).is_empty());
    let charge = needs_attention(&world).pop().expect("a parked effect");

    let refusal = retry(&mut world, charge, true).expect_err("it is too early");
    assert!(refusal.to_string().contains("still reads the past events"), "{refusal}");
    assert_eq!(world.services.calls, first.services.calls);
}

#[test]
fn an_effect_that_may_have_been_called_waits_for_a_decision_and_keeps_its_key() {
    for dispatch in Dispatch::ALL {
        let mut world = World::bound_with(dispatch);
        world.services.responses_are_lost = true;
        world.place_order("acme", "o-1");
        world.run();
        assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "charge_card"]);
        // The lost runner did not read this order.
        let mut world = with_new_store(&world, dispatch);
        world.services.responses_are_lost = false;
        world.place_order("acme", "o-2");
        world.run();
        assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "charge_card"]);
        assert_eq!(world.services.log_of("acme/o-2"), WHOLE, "what is new flows at once");
        let waiting = needs_attention(&world);
        let [charge] = waiting.as_slice() else { panic!("{waiting:?}") };
        let saga = charge.row.call.as_ref().and_then(|call| call.saga.clone()).expect("of a saga");
        assert_eq!((charge.tenant.clone(), saga.correlation.as_str()), (tenant("acme"), "o-1"));
        assert_eq!(charge.row.ambiguous, 1, "INV-EFF-5: nobody says once");
        world.harness.crash();
        world.run();
        assert_eq!(needs_attention(&world), waiting);
        assert_eq!(retry_all(&mut world), 1, "the command after the charge is held");
        assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "charge_card"], "INV-SAGA-18");

        world.operate_on("checkout", super::Verb::Resume);
        assert_eq!(retry_all(&mut world), 2, "parcel and receipt");
        assert_eq!(world.services.log_of("acme/o-1"), WHOLE, "INV-SAGA-13: each has the key that it had");
        assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
    }
}

#[test]
fn after_a_lost_store_a_result_in_the_stream_settles_its_effect() {
    let mut world = World::bound_with(Dispatch::Broker);
    world.place_order("acme", "o-1");
    world.run();
    // The last commands are missing at the end of the log: nothing shows that the instance had finished.
    let events = world.stream(Source::Events);
    events.lose_after(2);
    world.command_events.retain(|_, seq| *seq <= 2);
    let calls = world.services.calls;
    let mut world = with_new_store(&world, Dispatch::Broker);
    world.run();
    assert_eq!(needs_attention(&world), []);

    world.operate_on("checkout", crate::saga::Verb::Resume);
    assert_eq!(
        (world.services.log_of("acme/o-1"), world.status("acme", "o-1")),
        (WHOLE.to_vec(), Some(Status::Completed))
    );
    let services = ["charge_card", "ship_parcel", "send_receipt"].len() as u64;
    assert_eq!(
        world.services.calls,
        calls + WHOLE.len() as u64 - services - 1,
        "commands are sent again, no call is made"
    );
}

#[test]
fn a_first_start_is_not_a_recovery() {
    let mut world = World::new(Config { adopt: true, ..config() });
    world.run();
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!((world.services.log_of("acme/o-1"), needs_attention(&world).len()), (WHOLE.to_vec(), 0));
}

#[test]
fn a_second_loss_of_the_store_is_recovered_too() {
    let mut world = World::bound_with(Dispatch::Commit);
    world.services.responses_are_lost = true;
    world.place_order("acme", "o-1");
    world.run();
    let mut second = with_new_store(&world, Dispatch::Commit);
    // It took over the consumer of events, and has read nothing yet.
    let outputs = second.harness.run_due_timers();
    let inspected: Vec<Input> = outputs.into_iter().filter_map(|output| second.perform(output)).collect();
    let positions = second.harness.turn(inspected);
    positions.into_iter().for_each(|output| drop(second.perform(output)));
    let mut third = with_new_store(&second, Dispatch::Commit);
    third.services.responses_are_lost = false;
    third.run();
    assert_eq!((third.services.log_of("acme/o-1").len(), needs_attention(&third).len()), (2, 1));
}

#[test]
fn work_of_an_earlier_release_keeps_its_ids() {
    let dispatch = Dispatch::Commit;
    let mut world = World::new(Config { mode: Mode::Combined(dispatch), ..config() });
    world.place_order("acme", "o-1");
    let consumer = ConsumerName::new(ConsumerRole::SagaEvents, None, 0);
    let up_to = keys::position(1).to_vec();
    world.harness.store.rows.insert((Table::Meta, keys::earlier_release(&consumer)), up_to);
    world.harness.crash();
    world.services.responses_are_lost = true;
    world.run();
    assert_eq!(world.instance("checkout", "acme", "o-1").expect("it began").steps, None);
    let mut world = with_new_store(&world, dispatch);
    world.services.responses_are_lost = false;
    world.run();
    assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "charge_card"], "the stock is reserved once");
    assert_eq!(needs_attention(&world).len(), 1);
}

#[test]
fn a_runner_for_effects_parks_a_new_call_that_follows_a_repeated_read() {
    let mut world = World::new(Config { mode: Mode::Effects, ..config() });
    world.run();
    let command = br#"{"payload": {"order": "o-1", "cents": 1}, "metadata": {"maybe_called": true, "follows_read": true}}"#;
    world.stream(Source::Commands).store(
        "tenant.acme.effect.send_receipt.r-1",
        Default::default(),
        command.to_vec(),
    );
    world.run();

    let effect = needs_attention(&world).pop().expect("a parked effect");
    assert!(retry(&mut world, effect.clone(), false).is_err(), "INV-SAGA-25");
    assert_eq!(world.services.calls, 0);

    retry(&mut world, effect, true).expect("the operator has checked it");
    world.run();
    assert_eq!(world.services.calls, 1);
}

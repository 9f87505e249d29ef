//! Requests of operators, and their responses.

use super::{
    Committed, Operation, OperationResult, Sent, Source, World, order_events, pause, saga_request, sent,
    tenant,
};
use crate::runner::Input;
use crate::saga::queries::{self, WaitsFor};
use crate::saga::{Dispatch, InstanceAfterCommand, PAUSED_MAX, Status, Verb, WorkState};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_delivery::effect::operate as effect;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::wire::envelope::EffectOutcome;
use serde_json::json;

/// The state of the instance from the response.
fn done(response: Result<OperationResult, Refusal>) -> InstanceAfterCommand {
    match response.expect("done") {
        OperationResult::Saga(operated) => operated,
        OperationResult::DeadLetters(operated) => panic!("{operated:?}"),
        OperationResult::Schedule(operated) => panic!("of a schedule: {operated:?}"),
        OperationResult::Effect(operated) => panic!("of an effect: {operated:?}"),
        OperationResult::Replay(replayed) => panic!("of a replay: {replayed:?}"),
        OperationResult::Batch(batch) => panic!("of a batch: {batch:?}"),
    }
}

/// An order whose checkout is paused before its stock is reserved.
fn paused() -> World {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    let message =
        sent(Source::Events, Sent::Message(world.stream(Source::Events).serve().expect("a message")));
    let outputs = world.harness.turn([message, saga_request(0, "acme", "o-1", pause())]);
    world.deliver_all(outputs);
    world
}

#[test]
fn a_paused_order_continues_where_it_stopped() {
    let mut world = paused();
    assert_eq!(world.services.log, ["acme/o-1 reserve"], "what was asked for before is done");
    assert_eq!(world.status("acme", "o-1"), Some(Status::Running));
    world.place_order("acme", "o-2");
    world.run();
    assert_eq!(world.status("acme", "o-2"), Some(Status::Completed), "others go on");
    world.harness.crash();
    world.run();
    assert_eq!(world.services.log_of("acme/o-1"), ["reserve"]);
    let operated = done(world.operate_saga("acme", "o-1", Verb::Resume));
    assert_eq!((operated.released, operated.paused, operated.changed), (1, false, true));
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
    assert_eq!(world.services.log_of("acme/o-1"), world.services.log_of("acme/o-2"));
}

#[test]
fn a_response_is_sent_after_the_commit_and_a_request_can_be_repeated() {
    for landed in [Committed::Yes, Committed::No] {
        let mut world = World::bound();
        world.place_order("acme", "o-soldout");
        world.harness.crash();
        world.run();
        world.place_order("acme", "o-1");
        let message = world.stream(Source::Events).serve().expect("a message");
        let message = sent(Source::Events, Sent::Message(message));
        world.harness.turn([message]);
        let outputs = world.harness.turn_without_response(landed, [saga_request(0, "acme", "o-1", pause())]);
        assert!(outputs.is_empty(), "no response: nobody knows");
        let operated = done(world.operate_saga("acme", "o-1", pause()));
        assert_eq!(operated.changed, landed == Committed::No);
        assert!(operated.paused);
    }
}

#[test]
fn more_messages_than_a_pause_can_hold_block_the_instance() {
    let mut world = paused();
    for nth in 0..PAUSED_MAX as u64 {
        world.publish(&order_events("acme", "o-1", nth + 2, &["order_cancelled"]));
        world.run();
    }
    let blocked_keys = world.blocked_keys();
    assert_eq!(blocked_keys.len(), 1, "{blocked_keys:?}");
    assert_eq!(blocked_keys[0].messages, PAUSED_MAX as u64 + 1);
    assert_eq!(blocked_keys[0].cause.kind, "paused_too_long");
    assert_eq!(world.instance("checkout", "acme", "o-1").and_then(|instance| instance.paused), None);
    for verb in [pause(), Verb::Resume] {
        let refused = world.operate_saga("acme", "o-1", verb);
        assert!(matches!(refused, Err(Refusal::Conflict { .. })), "{refused:?}");
    }
    world.place_order("acme", "o-2");
    world.run();
    assert_eq!(world.status("acme", "o-2"), Some(Status::Completed));
}

/// The message whose first event is too much has a second event. Both are stored behind the held messages.
#[test]
fn when_a_message_exceeds_the_limit_of_a_pause_all_its_events_become_dead_letters_in_order() {
    let mut world = paused();
    for nth in 0..PAUSED_MAX as u64 - 1 {
        world.publish(&order_events("acme", "o-1", nth + 2, &["order_cancelled"]));
        world.run();
    }
    let last = PAUSED_MAX as u64 + 1;
    world.publish(&order_events("acme", "o-1", last, &["order_cancelled"; 2]));
    world.run();
    let [blocked] = world.blocked_keys().try_into().expect("one key");
    let key = DeadLetterKey::parse(&blocked.key).expect("a key");
    let dead_letters = DeadLetters::messages(&world.harness.store, &key, 0, usize::MAX).expect("messages");
    let causes = dead_letters
        .iter()
        .map(|message| message.payload["happened"]["cause"].as_str().unwrap_or("-").to_owned());
    let versions: Vec<u64> = causes.filter_map(|cause| cause.rsplit('/').next()?.parse().ok()).collect();
    assert!(versions.is_sorted() && versions.ends_with(&[last, last + 1]), "INV-DEAD-1: {versions:?}");
}

#[test]
fn a_draining_runner_refuses_operations() {
    let mut world = paused();
    world.harness.turn([Input::Stopped { deadline_ms: 1_000 }]);
    assert_eq!(world.operate_saga("acme", "o-1", Verb::Resume), Err(Refusal::Draining), "INV-DRN-1");
    assert!(world.instance("checkout", "acme", "o-1").is_some_and(|instance| instance.paused.is_some()));
}

#[test]
fn a_cancelled_order_is_compensated() {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    let message = world.stream(Source::Events).serve().expect("a message");
    world.harness.turn([sent(Source::Events, Sent::Message(message))]);
    let reason = Reason::parse("wrong address").expect("a reason");
    let operated = done(world.operate_saga("acme", "o-1", Verb::Cancel { reason }));
    assert_eq!((operated.status, operated.changed), ("compensating", true));
    world.run();
    for _ in 0..3 {
        let outputs = world.harness.advance(6_000);
        world.deliver_all(outputs);
    }
    assert_eq!(world.status("acme", "o-1"), Some(Status::Compensated));
    assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "release"]);
}

#[test]
fn a_blocked_instance_can_be_killed() {
    let mut world = paused();
    for nth in 0..PAUSED_MAX as u64 {
        world.publish(&order_events("acme", "o-1", nth + 2, &["order_cancelled"]));
        world.run();
    }
    assert_eq!(world.blocked_keys().len(), 1);
    let reason = Reason::parse("settled by hand").expect("a reason");
    let operated = done(world.operate_saga("acme", "o-1", Verb::Kill { reason }));
    assert_eq!(operated.status, "killed");
    assert_eq!(world.finished, ["checkout o-1"]);
}

#[test]
fn retrying_an_effect_of_a_killed_instance_gives_a_warning() {
    let mut world = World::bound();
    world.services.services_are_down = true;
    world.place_order("acme", "o-1");
    world.run();
    let charge = world
        .instance("checkout", "acme", "o-1")
        .and_then(|mut instance| instance.works.pop())
        .expect("work");
    let retried = |world: &mut World| {
        let reason = Reason::parse("it is back").expect("a reason");
        let verb = effect::Verb::Retry { may_repeat: false, reason };
        let operation = effect::Operation { tenant: tenant("acme"), command_id: charge.id.clone(), verb };
        let operation = Box::new(Operation::Effect(operation));
        match world.request(|ticket| Input::OperatorRequest { ticket, operation }) {
            Ok(OperationResult::Effect(operated)) => operated.warning,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(retried(&mut world), None);
    done(world.operate_saga("acme", "o-1", Verb::Kill { reason: Reason::parse("gone").expect("a reason") }));
    let killed = world.instance("checkout", "acme", "o-1").expect("an instance");
    let open = queries::in_flight(&world.harness.store, &tenant("acme"), &killed).expect("reads");
    assert!(matches!(&open[..], [WaitsFor::Work { command_id, .. }] if *command_id == charge.id), "{open:?}");
    assert!(retried(&mut world).is_some_and(|warning| warning.contains("was killed")));
}

/// The charge of an order has no response, and an operator sets its result.
fn with_settled_charge(dispatch: Dispatch, outcome: EffectOutcome, first: Option<Verb>) -> World {
    let mut world = World::bound_with(dispatch);
    world.services.services_are_down = true;
    world.place_order("acme", "o-1");
    world.run();
    let instance = world.instance("checkout", "acme", "o-1").expect("an instance");
    let charge = instance.works.last().expect("work");
    assert_eq!((charge.name.as_str(), charge.state), ("charge", WorkState::InFlight));
    if let Some(verb) = first {
        done(world.operate_saga("acme", "o-1", verb));
    }
    world.services.services_are_down = false;
    let verb = effect::Verb::Settle {
        outcome,
        payload: json!({ "id": "c-7" }),
        reason: Reason::parse("as the bank says").expect("a reason"),
    };
    let (tenant, command_id) = (tenant("acme"), charge.id.clone());
    let operation = Operation::Effect(effect::Operation { tenant, command_id, verb });
    let response = world.request(|ticket| Input::OperatorRequest { ticket, operation: Box::new(operation) });
    let Ok(OperationResult::Effect(operated)) = response else { panic!("{response:?}") };
    assert_eq!((operated.outcome, operated.changed), (Some(outcome), true));
    world
}

#[test]
fn a_result_set_by_an_operator_reaches_the_saga() {
    for dispatch in [Dispatch::Broker, Dispatch::Commit] {
        let world = with_settled_charge(dispatch, EffectOutcome::Succeeded, None);
        let instance = world.instance("checkout", "acme", "o-1").expect("an instance");
        assert_eq!((&instance.status, &instance.state["charge"]), (&Status::Completed, &json!("c-7")));
        let world = with_settled_charge(dispatch, EffectOutcome::Failed, None);
        assert_eq!(world.status("acme", "o-1"), Some(Status::Compensated));
        assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "reject", "release"]);
    }
}

#[test]
fn a_result_that_the_saga_cannot_read_is_refused() {
    let mut world = World::bound();
    world.services.services_are_down = true;
    world.place_order("acme", "o-1");
    world.run();
    let charge = |world: &World| {
        world.instance("checkout", "acme", "o-1").and_then(|mut instance| instance.works.pop()).expect("work")
    };
    let reason = Reason::parse("as the bank says").expect("a reason");
    let verb = effect::Verb::Settle { outcome: EffectOutcome::Succeeded, payload: json!(null), reason };
    let operation = effect::Operation { tenant: tenant("acme"), command_id: charge(&world).id, verb };
    let operation = Box::new(Operation::Effect(operation));
    let Err(refusal) = world.request(|ticket| Input::OperatorRequest { ticket, operation }) else {
        panic!("settled")
    };
    assert!(refusal.to_string().contains("the saga cannot process it"), "{refusal}");
    assert_eq!(charge(&world).state, WorkState::InFlight);
}

#[test]
fn a_cancelled_order_is_compensated_after_an_operator_settles_its_charge() {
    let reason = Reason::parse("wrong address").expect("a reason");
    let cancel = Verb::Cancel { reason };
    let world = with_settled_charge(Dispatch::Broker, EffectOutcome::Succeeded, Some(cancel));
    assert_eq!(world.status("acme", "o-1"), Some(Status::Compensated));
    assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "refund_card", "release"]);
}

//! Tests of the routing: where deliveries, settlements and results go, and that everything is one commit.

use super::{
    Committed, Config, Input, Mode, Runner, Sent, Source, Status, Table, Value, World, config, headers, json,
    order_events, sent, shop_with,
};
use crate::runner::{HAPPENED_MAX, Output};
use crate::saga::Dispatch;
use crate::saga::registry::marks;
use cloudlysis_consumer::consumer;
use cloudlysis_delivery::effect::registry::marks::EFFECT_HANDED_BACK;
use cloudlysis_delivery::outbox;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::wire::envelope::EffectCommand;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::response::PublishRefused;

/// A world with only the saga whose reactions fail.
fn odd() -> World {
    let mut sagas = shop_with(&[("sagas/odd.yaml", super::ODD)]).sagas;
    sagas.retain(|name, _| name.as_str() == "odd");
    let mut world = World::new(Config { sagas, ..config() });
    world.run();
    world
}

/// The next delivery of a stream.
fn next(world: &mut World, source: Source) -> Input {
    sent(source, Sent::Message(world.stream(source).serve().expect("a message")))
}

fn responses(outputs: &[Output]) -> Vec<String> {
    let response = |output: &Output| match output {
        Output::Consumer { source, output: consumer::Output::Ack { ack } } => {
            Some(format!("{source:?}: ack {ack}"))
        }
        Output::Consumer { source, output: consumer::Output::Term { ack, reason } } => {
            Some(format!("{source:?}: term {ack}: {reason}"))
        }
        Output::Consumer { .. }
        | Output::Outbox(_)
        | Output::Effect(_)
        | Output::Finished(_)
        | Output::StartIgnored(_)
        | Output::Responded(_)
        | Output::JobResponded(_)
        | Output::JobsQueued(_)
        | Output::ReadEvents(_)
        | Output::ReadSubject(_)
        | Output::Drained(_)
        | Output::KeyBlocked(_)
        | Output::EntryEnded(_) => None,
    };
    outputs.iter().filter_map(response).collect()
}

#[test]
fn an_order_is_processed_from_start_to_end() {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(
        world.services.log,
        [
            "acme/o-1 reserve",
            "acme/o-1 charge_card",
            "acme/o-1 confirm",
            "acme/o-1 ship_parcel",
            "acme/o-1 ship",
            "acme/o-1 sell",
            "acme/o-1 send_receipt",
        ]
    );
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
    assert_eq!(world.finished, ["checkout o-1"], "told once, though its receipt ends later");
    let checkpoints = Source::ALL.map(|source| world.checkpoint(source));
    assert_eq!(checkpoints, [4, 3, 3], "an order and what three commands did, three results, three commands");
    let runner = world.harness.machine();
    assert_eq!(
        (runner.outbox().depth(), runner.effects().open(), runner.dead_letters().message_count()),
        (0, 0, 0)
    );
}

#[test]
fn effects_and_results_can_be_dispatched_inside_the_commit() {
    let mut world = World::bound_with(Dispatch::Commit);
    world.place_order("acme", "o-1");
    world.place_order("acme", "o-broke");
    world.run();
    let (shipped, broke) = (world.services.log_of("acme/o-1"), world.services.log_of("acme/o-broke"));
    assert_eq!(shipped, ["reserve", "charge_card", "confirm", "ship_parcel", "ship", "sell", "send_receipt"]);
    assert_eq!(broke, ["reserve", "charge_card: no", "reject", "release"]);
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
    assert_eq!(world.status("acme", "o-broke"), Some(Status::Compensated));
    let seen = [Source::Results, Source::Commands].map(|source| world.checkpoint(source));
    assert_eq!(seen, [0, 0]);
    assert_eq!(world.harness.mark_count(EFFECT_HANDED_BACK), 4);
}

#[test]
fn a_runner_of_only_sagas_or_only_effects_reads_only_its_own_streams() {
    let mut sagas = World::new(Config { mode: Mode::Sagas, ..config() });
    sagas.run();
    assert_eq!(sagas.harness.machine().not_ready(), [""; 0]);
    sagas.place_order("acme", "o-1");
    sagas.run();
    assert_eq!(sagas.services.log_of("acme/o-1"), ["reserve"], "the charge is somebody else's");
    let commands = sagas.stream(Source::Commands).messages.clone();
    assert_eq!(commands.len(), 1, "asked for as a message");

    let mut effects = World::new(Config { mode: Mode::Effects, ..config() });
    effects.run();
    assert_eq!(effects.harness.machine().not_ready(), [""; 0]);
    effects.place_order("acme", "o-2");
    for stored in commands.into_values() {
        effects.stream(Source::Commands).store(&stored.subject, stored.headers, stored.payload);
    }
    effects.run();
    assert_eq!(effects.services.log, ["acme/o-1 charge_card"], "events are not for it");
    let results = effects.stream(Source::Results).messages.clone();
    assert_eq!(results.len(), 1, "answered by a message");

    for stored in results.into_values() {
        sagas.stream(Source::Results).store(&stored.subject, stored.headers, stored.payload);
    }
    sagas.run();
    assert_eq!(sagas.services.log_of("acme/o-1"), ["reserve", "confirm"], "and so it goes on");
    assert_eq!(sagas.harness.store.table(Table::Effect).count(), 0, "no ledger");
    assert_eq!(effects.harness.store.table(Table::Saga).count(), 0, "no instance");
}

#[test]
pub(super) fn an_effect_is_dispatched_in_the_commit_of_its_saga() {
    for landed in [Committed::Yes, Committed::No] {
        let mut world = World::bound_with(Dispatch::Commit);
        world.place_order("acme", "o-1");
        let delivery = next(&mut world, Source::Events);
        let outputs = world.harness.turn([delivery]);
        let accepted: Vec<Input> = outputs.into_iter().filter_map(|output| world.perform(output)).collect();
        assert_eq!(world.harness.turn_without_response(landed, accepted), []);
        let works = world.instance("checkout", "acme", "o-1").map_or(0, |instance| instance.works.len());
        let there = usize::from(landed == Committed::Yes);
        assert_eq!(works, 1 + there, "INV-SAGA-4");
        assert_eq!(world.harness.store.table(Table::Effect).count(), there, "INV-SAGA-4");
        world.run();
        assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
        assert_eq!(world.services.log.len(), 7, "INV-ONCE-1");
    }
}

#[test]
fn a_failed_order_is_compensated() {
    let mut world = World::bound();
    world.place_order("acme", "o-broke");
    world.place_order("acme", "o-soldout");
    world.run();
    let log = world.services.log_of("acme/o-broke");
    assert_eq!(log, ["reserve", "charge_card: no", "reject", "release"]);
    assert_eq!(world.services.log_of("acme/o-soldout"), ["reserve: no", "reject"]);
    for order in ["o-broke", "o-soldout"] {
        assert_eq!(world.status("acme", order), Some(Status::Compensated));
    }
}

#[test]
fn everything_that_a_delivery_causes_is_one_commit() {
    for landed in [Committed::Yes, Committed::No] {
        let mut world = World::bound();
        world.place_order("acme", "o-1");
        let delivery = next(&mut world, Source::Events);
        assert_eq!(world.harness.turn_without_response(landed, [delivery]), []);
        let there = landed == Committed::Yes;
        assert_eq!(world.status("acme", "o-1").is_some(), there, "INV-SAGA-4");
        assert_eq!(world.harness.store.table(Table::Outbox).count(), usize::from(there), "INV-SAGA-4");
        assert_eq!(world.checkpoint(Source::Events), u64::from(there), "INV-CONSUMER-1");
        world.run();
        assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
        assert_eq!(world.services.log.len(), 7, "INV-ONCE-1");
    }
}

#[test]
fn a_delivery_is_acknowledged_after_its_commit() {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    let delivery = next(&mut world, Source::Events);
    let commits = world.harness.store.commits;
    let outputs = world.harness.turn([delivery]);
    assert_eq!(world.harness.store.commits, commits + 1);
    assert_eq!(responses(&outputs), ["Events: ack 1"]);
    let submits =
        outputs.iter().filter(|output| matches!(output, Output::Outbox(outbox::Output::Submit { .. })));
    assert_eq!(submits.count(), 1);
}

#[test]
fn events_of_one_message_reach_their_saga_in_order() {
    let mut world = World::bound();
    world.publish(&order_events("acme", "o-1", 1, &["order_placed", "order_noted", "order_cancelled"]));
    world.run();
    assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "release"]);
    assert_eq!(world.status("acme", "o-1"), Some(Status::Compensated));
}

#[test]
fn repeated_events_are_applied_once_if_they_have_versions() {
    let mut world = World::bound();
    for _ in 0..2 {
        world.publish_as_node(&order_events("acme", "o-1", 1, &["order_placed"]));
    }
    let deliveries = [next(&mut world, Source::Events), next(&mut world, Source::Events)];
    world.harness.turn(deliveries);
    assert_eq!(world.harness.mark_count(marks::SAGA_DUPLICATE_CAUSE), 1, "INV-SAGA-1");
    for _ in 0..2 {
        world.publish(&order_events("acme", "o-2", 0, &["order_placed"]));
    }
    let deliveries = [next(&mut world, Source::Events), next(&mut world, Source::Events)];
    world.harness.turn(deliveries);
    let works = world.instance("checkout", "acme", "o-2").expect("an instance").works;
    assert_eq!(works.len(), 2, "two sequences are two causes where nobody counts");
}

#[test]
fn tenants_have_separate_sagas() {
    let mut world = World::bound();
    for tenant_id in ["acme", "globex", ""] {
        world.place_order(tenant_id, "o-1");
    }
    world.run();
    for tenant_id in ["acme", "globex", ""] {
        assert_eq!(world.status(tenant_id, "o-1"), Some(Status::Completed), "INV-TEN-1");
        assert_eq!(world.services.log_of(&format!("{tenant_id}/o-1")).len(), 7, "INV-TEN-1: {tenant_id:?}");
    }
}

#[test]
fn an_unreadable_message_blocks_its_subject_in_every_stream() {
    for (source, subject) in [
        (Source::Events, "tenant.acme.aggregate.order.o-1"),
        (Source::Results, "tenant.acme.effect_result.charge_card.w-1"),
        (Source::Commands, "tenant.acme.effect.charge_card.w-1"),
    ] {
        let mut world = World::bound();
        world.stream(source).store(subject, Headers::default(), "{");
        world.stream(source).store(subject, Headers::default(), "{}");
        let first = next(&mut world, source);
        let first_responses = responses(&world.harness.turn([first]));
        assert!(
            first_responses[0].starts_with(&format!("{source:?}: term 1: decode")),
            "{first_responses:?}"
        );
        let second = next(&mut world, source);
        assert_eq!(responses(&world.harness.turn([second])), [format!("{source:?}: ack 2")]);
        let blocked = world.blocked_keys();
        assert_eq!((blocked.len(), blocked[0].messages, world.checkpoint(source)), (1, 2, 2), "INV-DEAD-1");
        world.place_order("acme", "o-2");
        world.run();
        assert_eq!(world.status("acme", "o-2"), Some(Status::Completed), "others flow");
    }
}

#[test]
fn an_event_that_cannot_be_correlated_blocks_its_subject() {
    let mut world = odd();
    let mut shipped = order_events("acme", "o-1", 1, &["order_shipped"]);
    shipped.events[0].payload = json!({ "parcel": 5 });
    world.publish(&shipped);
    let delivery = next(&mut world, Source::Events);
    let first_responses = responses(&world.harness.turn([delivery]));
    assert!(
        first_responses[0].contains("term 1: correlate: saga odd: invalid output: expected a string"),
        "{first_responses:?}"
    );
    // An event is ignored if the program returns null as its instance.
    shipped.events[0].payload = json!({ "parcel": Value::Null });
    shipped.id = "o-2".parse().expect("an id");
    world.publish(&shipped);
    let delivery = next(&mut world, Source::Events);
    assert_eq!(responses(&world.harness.turn([delivery])), ["Events: ack 2"]);
}

#[test]
fn a_failing_program_blocks_only_its_instance() {
    let mut world = odd();
    world.publish(&order_events("acme", "o-1", 1, &["order_shipped"]));
    let delivery = next(&mut world, Source::Events);
    let first_responses = responses(&world.harness.turn([delivery]));
    assert!(first_responses[0].starts_with("Events: term 1: program_"), "{first_responses:?}");
    assert_eq!(world.instance("odd", "acme", "p"), None);
    world.publish(&order_events("acme", "o-9", 1, &["order_shipped"]));
    let delivery = next(&mut world, Source::Events);
    assert_eq!(responses(&world.harness.turn([delivery])), ["Events: ack 2"], "it waits behind the first");
    let blocked = world.blocked_keys();
    assert_eq!((blocked.len(), blocked[0].messages), (1, 2), "INV-DEAD-1");
    assert!(blocked[0].key.starts_with("deadletter:saga:acme:odd:p"), "{blocked:?}");
    world.place_order("acme", "o-2");
    let delivery = next(&mut world, Source::Events);
    world.harness.turn([delivery]);
    assert!(world.instance("odd", "acme", "o-2").is_some(), "others flow");
}

#[test]
fn a_settlement_that_cannot_be_applied_does_not_affect_later_deliveries() {
    let mut world = odd();
    world.place_order("acme", "o-1");
    world.run();
    // `note.accepted` fails: its instance is blocked, but no delivery is the cause.
    let blocked = world.blocked_keys();
    assert_eq!((blocked.len(), blocked[0].messages, world.harness.machine().outbox().depth()), (1, 1, 0));
    world.place_order("acme", "o-2");
    let delivery = next(&mut world, Source::Events);
    assert_eq!(responses(&world.harness.turn([delivery])), ["Events: ack 3"]);
}

#[test]
fn an_effect_that_cannot_be_published_has_failed_for_its_saga() {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    let delivery = next(&mut world, Source::Events);
    let mut outputs = world.harness.turn([delivery]);
    let publish = loop {
        let output = outputs.remove(0);
        if let Output::Outbox(outbox::Output::Publish { token, .. }) = output {
            break token;
        }
        let response = world.perform(output);
        outputs.extend(world.harness.turn(response));
    };
    let outcome = Outcome::Refused(PublishRefused::TooLarge);
    let refused = Input::Outbox(outbox::Input::PublishResponded { token: publish, outcome });
    let outputs = world.harness.turn([refused]);
    world.deliver_all(outputs);
    assert_eq!(world.services.log_of("acme/o-1"), ["reserve", "reject", "release"]);
}

#[test]
fn an_effect_without_a_saga_is_carried_out_and_has_a_result() {
    let mut world = World::bound();
    let command = EffectCommand {
        tenant: super::tenant("acme"),
        effect: "charge_card".parse().expect("a name"),
        command_id: "w-1".parse().expect("an id"),
        payload: json!({ "order": "o-7", "cents": 5, "card": "valid" }),
        saga: None,
        can_be_undone: false,
        maybe_called: false,
        follows_read: false,
        pin: None,
        timestamp: None,
        context: super::Context::generate("test"),
    };
    let subject = command.route().subject();
    let message_headers = command.context.headers(&command.tenant);
    world.stream(Source::Commands).store(subject.as_str(), message_headers, command.encode());
    world.run();
    assert_eq!(world.services.log, ["acme/o-7 charge_card"]);
    let results = &world.stream(Source::Results).messages;
    let result = results.values().next().expect("a result");
    assert_eq!(result.subject, "tenant.acme.effect_result.charge_card.w-1");
    assert_eq!(result.headers.get(headers::X_CAUSATION_ID), Some("w-1"));
    assert_eq!(
        (world.checkpoint(Source::Results), world.harness.mark_count(marks::SAGA_UNCORRELATED)),
        (1, 1)
    );
}

#[test]
fn without_sagas_events_are_read_and_ignored() {
    let mut world = World::new(Config { sagas: [].into(), ..config() });
    world.run();
    let sources: Vec<Source> = world.harness.machine().consumers().map(|(source, _)| *source).collect();
    assert_eq!(sources, Source::ALL);
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(world.instance("checkout", "acme", "o-1"), None);
    assert_eq!(world.harness.machine().not_ready(), [""; 0]);
}

#[test]
fn a_runner_is_ready_once_every_stream_is_bound() {
    let mut world = World::new(config());
    assert_eq!(world.harness.machine().not_ready().len(), 3);
    world.stream(Source::Results).exists = false;
    world.run();
    assert_eq!(world.harness.machine().not_ready(), ["WORKFLOW_EVENTS: stream_missing"]);
}

/// Other producers may put as many events into a message as fit.
#[test]
fn a_message_with_very_many_events_is_applied_or_blocked() {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    for (version, events) in [(2, 8_000), (8_002, HAPPENED_MAX + 1)] {
        world.publish(&order_events("acme", "o-1", version, &vec!["order_cancelled"; events]));
    }
    world.run();
    let causes: Vec<String> = world.blocked_keys().into_iter().map(|blocked| blocked.cause.kind).collect();
    assert_eq!(causes, ["too_many_events"]);
    world.place_order("acme", "o-2");
    world.run();
    assert_eq!(world.status("acme", "o-2"), Some(Status::Completed));
}

#[test]
fn a_stopping_runner_finishes_work_in_flight_and_takes_no_new_work() {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    world.place_order("acme", "o-2");
    let (first, second) = (next(&mut world, Source::Events), next(&mut world, Source::Events));
    let on_network = world.harness.turn([first]);
    assert_eq!(responses(&world.harness.turn([Input::Stopped { deadline_ms: 10_000 }])), [""; 0]);
    assert_eq!(world.harness.turn([second]), [], "INV-DRN-1");
    assert!(world.drained.is_empty());
    world.deliver_all(on_network);
    assert_eq!(world.drained, [true], "INV-DRN-2");
    assert_eq!(world.harness.machine().not_ready(), ["draining"]);
    // After a restart, the runner continues where it stopped.
    world.harness.crash();
    world.run();
    assert_eq!(world.status("acme", "o-2"), Some(Status::Completed));
    assert_eq!(world.services.log.len(), 14, "INV-ONCE-1");
}

#[test]
fn a_drain_that_reaches_its_deadline_is_not_clean() {
    let mut world = World::bound();
    world.place_order("acme", "o-1");
    let delivery = next(&mut world, Source::Events);
    world.harness.turn([delivery]);
    world.harness.turn([Input::Stopped { deadline_ms: 1_000 }]);
    for output in world.harness.advance(1_000) {
        world.perform(output);
    }
    assert_eq!(world.drained, [false], "INV-DRN-2, INV-DRN-3");
    assert!(matches!(world.harness.recovered(), Ok(Runner { .. })));
}

//! Released dead letters, tested with the whole runner.

use super::{
    Config, Input, Operation, OperationResult, Source, Status, World, config, json, order_events, shop_with,
    tenant,
};
use crate::saga;
use cloudlysis_consumer::dead_letters::operate::{self, DeadLetterResult, Verb};
use cloudlysis_consumer::dead_letters::selection::{Selection, SelectionId};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, KeyFilter};
use cloudlysis_machine::operator::{Reason, Refusal};
use serde_json::Value;

pub(super) fn reason() -> Reason {
    Reason::parse("mended").expect("a reason")
}

impl World {
    /// A world with only the saga `odd`, with this manifest.
    pub(super) fn with_odd_saga(manifest: &str) -> Self {
        let mut sagas = shop_with(&[("sagas/odd.yaml", manifest)]).sagas;
        sagas.retain(|name, _| name.as_str() == "odd");
        let mut world = Self::new(Config { sagas, ..config() });
        world.run();
        world
    }

    /// The same store and streams, with another manifest.
    pub(super) fn restarted_with(mut self, manifest: &str) -> Self {
        let mut sagas = shop_with(&[("sagas/odd.yaml", manifest)]).sagas;
        sagas.retain(|name, _| name.as_str() == "odd");
        self.harness = cloudlysis_machine::testkit::Harness::with(
            self.harness.store.clone(),
            Config { sagas, ..config() },
        );
        self.run();
        self
    }

    pub(super) fn operate_dead_letters(&mut self, verb: Verb) -> Result<DeadLetterResult, Refusal> {
        let ticket = self.responded.len() as u64;
        let operation = Operation::DeadLetters(operate::Operation { tenant: None, verb });
        let outputs = self.harness.turn([Input::OperatorRequest { ticket, operation: Box::new(operation) }]);
        self.deliver_all(outputs);
        let responded = self.responded.iter().find(|responded| responded.ticket == ticket).expect("answered");
        match responded.response.clone()? {
            OperationResult::DeadLetters(operated) => Ok(operated),
            other @ (OperationResult::Saga(_)
            | OperationResult::Schedule(_)
            | OperationResult::Effect(_)
            | OperationResult::Replay(_)
            | OperationResult::Batch(_)) => {
                panic!("{other:?}")
            }
        }
    }

    /// Replays all dead letters, as far as possible.
    pub(super) fn replay_all(&mut self) -> Selection {
        self.replay_with(false)
    }

    pub(super) fn replay_with(&mut self, migrate: bool) -> Selection {
        self.select_all(|selection| Verb::Replay { selection, per_second: 1_000, migrate })
    }

    pub(super) fn discard_all(&mut self) -> Selection {
        self.select_all(|selection| Verb::Discard { selection })
    }

    pub(super) fn select_all(&mut self, then: impl FnOnce(SelectionId) -> Verb) -> Selection {
        let id = self.select_keys();
        self.release(id, then(id))
    }

    pub(super) fn select_keys(&mut self) -> SelectionId {
        let verb = Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() };
        let Ok(DeadLetterResult::Selection { id, .. }) = self.operate_dead_letters(verb) else {
            panic!("nothing to select")
        };
        id
    }

    fn release(&mut self, id: SelectionId, verb: Verb) -> Selection {
        self.operate_dead_letters(verb).expect("begins");
        let outputs = self.harness.advance(10_000);
        self.deliver_all(outputs);
        DeadLetters::selections(&self.harness.store).expect("reads").remove(&id).expect("on record")
    }
}

/// The saga `odd` with a repaired program.
fn repaired() -> String {
    super::ODD.replace("= state.missing", "1")
}

#[test]
fn an_instance_continues_in_order_when_its_program_is_repaired() {
    let mut world = World::with_odd_saga(super::ODD);
    for order in ["o-1", "o-2", "o-3"] {
        world.publish(&order_events("acme", order, 1, &["order_shipped"]));
    }
    world.run();
    assert_eq!(world.blocked_keys()[0].messages, 3);
    let selection = world.replay_all();
    assert_eq!((selection.failed, selection.applied), (1, 0), "nothing is mended yet");
    assert_eq!(world.blocked_keys()[0].messages, 3);
    let mut world = world.restarted_with(&repaired());
    let selection = world.replay_all();
    assert_eq!((selection.released, selection.applied), (1, 3), "INV-DEAD-4");
    assert_eq!(world.blocked_keys(), []);
    assert_eq!(world.instance("odd", "acme", "p").expect("an instance").state, json!({ "n": 1 }));
    world.publish(&order_events("acme", "o-4", 1, &["order_shipped"]));
    world.run();
    assert_eq!(world.blocked_keys(), [], "it is free");
}

#[test]
fn the_end_of_a_work_item_is_stored_and_applied_later() {
    let mut world = World::with_odd_saga(super::ODD);
    world.place_order("acme", "o-1");
    world.run();
    assert_eq!(world.blocked_keys().len(), 1);
    let works = |world: &World| world.instance("odd", "acme", "o-1").expect("an instance").works;
    assert_eq!(works(&world)[0].state, saga::WorkState::InFlight);
    let mut world = world.restarted_with(&repaired());
    assert_eq!(world.replay_all().failed, 1, "INV-SAGA-8: it began under the one that cannot");
    assert_eq!(world.replay_with(true).applied, 1);
    assert_eq!(works(&world)[0].state, saga::WorkState::Done);
}

#[test]
fn the_message_after_a_skipped_one_can_start_a_saga() {
    let mut world = World::bound();
    let garbage = |world: &mut World| {
        let subject = order_events("acme", "o-1", 1, &[]).route().subject();
        world.stream(Source::Events).store(subject.as_str(), Default::default(), b"no event".to_vec());
    };
    garbage(&mut world);
    world.place_order("acme", "o-1");
    world.run();
    let blocked = world.blocked_keys();
    assert_eq!((blocked.len(), blocked[0].messages, world.status("acme", "o-1")), (1, 2, None));
    let key = DeadLetterKey::parse(&blocked[0].key).expect("a key");
    assert_eq!(world.replay_all().failed, 1);
    let done = world.operate_dead_letters(Verb::Skip { key, position: 0, reason: reason() });
    assert!(matches!(done, Ok(DeadLetterResult::Key { messages: 1, changed: true, .. })), "{done:?}");
    assert_eq!((world.replay_all().released, world.blocked_keys()), (1, vec![]));
    world.run();
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
}

#[test]
fn the_message_after_a_skipped_one_has_its_own_cause() {
    let mut world = World::with_odd_saga(super::ODD);
    for order in ["o-1", "o-2", "o-3"] {
        world.publish(&order_events("acme", order, 1, &["order_shipped"]));
    }
    world.run();
    let (key, blocked) = world.only_blocked_key();
    assert!(blocked.cause.kind.starts_with("program_"), "{blocked:?}");
    for (position, remaining) in [(0, 2), (1, 1)] {
        let done = world.operate_dead_letters(Verb::Skip { key: key.clone(), position, reason: reason() });
        assert!(
            matches!(done, Ok(DeadLetterResult::Key { messages, .. }) if messages == remaining),
            "{done:?}"
        );
        assert_eq!(world.only_blocked_key().1.cause.kind, "not_tried");
    }
    assert_eq!(world.replay_all().failed, 1);
    assert_eq!(world.only_blocked_key().1.cause, blocked.cause, "now it is its own");
}

#[test]
fn dead_letters_of_a_killed_instance_are_superseded() {
    let mut world = World::with_odd_saga(super::ODD);
    world.place_order("acme", "o-1");
    world.run();
    let (saga, correlation) = ("odd".parse().expect("a name"), "o-1".parse().expect("an id"));
    let verb = saga::Verb::Kill { reason: reason() };
    let operation = saga::Operation { tenant: tenant("acme"), saga, correlation, verb };
    let request = Input::OperatorRequest { ticket: 0, operation: Box::new(Operation::Saga(operation)) };
    let outputs = world.harness.turn([request]);
    world.deliver_all(outputs);
    let selection = world.replay_all();
    assert_eq!((selection.superseded, selection.released, world.blocked_keys()), (1, 1, vec![]));
}

#[test]
fn an_edited_message_must_be_for_the_same_instance() {
    let mut world = World::with_odd_saga(super::ODD);
    world.publish(&order_events("acme", "o-1", 1, &["order_shipped"]));
    world.run();
    let key = DeadLetterKey::parse(&world.blocked_keys()[0].key).expect("a key");
    let messages = DeadLetters::messages(&world.harness.store, &key, 0, 10).expect("reads");
    let edit = |payload: &Value| Verb::Edit {
        key: key.clone(),
        position: 0,
        payload: payload.to_string().into_bytes(),
        reason: reason(),
    };
    let mut other = messages[0].payload.clone();
    other["happened"]["correlation"] = json!("another");
    let mut other_source = messages[0].payload.clone();
    other_source["happened"]["event"]["aggregate_id"] = json!("another");

    for wrong in [json!("no message"), other, other_source] {
        let refused = world.operate_dead_letters(edit(&wrong));
        assert!(
            matches!(&refused, Err(Refusal::Conflict { detail }) if detail.starts_with("payload: ")),
            "{refused:?}"
        );
    }
    let mut same = messages[0].payload.clone();
    same["happened"]["event"]["payload"]["parcel"] = json!("q");
    let done = world.operate_dead_letters(edit(&same));
    assert!(matches!(done, Ok(DeadLetterResult::Key { changed: true, .. })), "{done:?}");
}

#[test]
fn a_draining_runner_releases_nothing() {
    let mut world = World::with_odd_saga(super::ODD);
    world.publish(&order_events("acme", "o-1", 1, &["order_shipped"]));
    world.run();
    let verb = Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() };
    let Ok(DeadLetterResult::Selection { id, .. }) = world.operate_dead_letters(verb) else {
        panic!("nothing to select")
    };
    let operation = Operation::DeadLetters(operate::Operation {
        tenant: None,
        verb: Verb::Replay { selection: id, per_second: 1_000, migrate: false },
    });
    let request = Input::OperatorRequest { ticket: 7, operation: Box::new(operation) };
    world.harness.turn([Input::Stopped { deadline_ms: 1_000 }, request]);
    assert_eq!(world.blocked_keys()[0].selection, Some(id), "INV-DRN-1");
}

#[test]
fn a_discard_applies_what_an_instance_got_after_the_selection() {
    let mut world = World::with_odd_saga(super::ODD);
    world.publish(&order_events("acme", "o-1", 1, &["order_shipped"]));
    world.run();
    let mut world = world.restarted_with(&repaired());
    let id = world.select_keys();

    world.publish(&order_events("acme", "o-2", 1, &["order_shipped"]));
    world.run();

    let selection = world.release(id, Verb::Discard { selection: id });
    assert_eq!((selection.discarded, selection.applied), (1, 1), "INV-DEAD-5");
    assert_eq!(world.instance("odd", "acme", "p").expect("an instance").state, json!({ "n": 1 }));
}

//! Entries that the outbox gave up, tested with the whole runner.

use super::redrive::reason;
use super::{OUTBOX_LIMITS, Status, World};
use cloudlysis_consumer::dead_letters::operate::{DeadLetterResult, Verb};
use cloudlysis_consumer::dead_letters::{BlockedKey, DeadLetterKey, DeadLetters};
use cloudlysis_machine::operator::Refusal;
use serde_json::{Value, json};

impl World {
    /// A checkout whose first command has no response, until the outbox gives it up.
    pub(super) fn with_given_up_command() -> Self {
        let mut world = Self::bound();
        world.services.aggregates_are_down = true;
        world.place_order("acme", "o-1");
        world.run();
        world.wait_until_given_up();
        world
    }

    /// A checkout whose first command fails.
    fn with_failed_command() -> Self {
        let mut world = Self::bound();
        world.services.commands_fail = true;
        world.place_order("acme", "o-1");
        world.run();
        // The next tick stores the dead letter.
        world.run();
        world
    }

    /// There is no response for so long that the outbox gives up.
    pub(super) fn wait_until_given_up(&mut self) {
        for _ in 0..4 {
            self.wait(OUTBOX_LIMITS.backoff_ms_max);
        }
        self.harness.advance_without_waking(OUTBOX_LIMITS.retry_ms_max);
        for _ in 0..2 {
            self.wait(OUTBOX_LIMITS.backoff_ms_max);
        }
    }

    pub(super) fn only_blocked_key(&self) -> (DeadLetterKey, BlockedKey) {
        let [blocked] = self.blocked_keys().try_into().expect("one key");
        (DeadLetterKey::parse(&blocked.key).expect("a key"), blocked)
    }
}

#[test]
pub(super) fn an_entry_without_a_response_becomes_a_dead_letter_and_can_be_replayed() {
    let mut world = World::with_given_up_command();
    let (key, blocked) = world.only_blocked_key();
    assert_eq!((blocked.key.as_str(), blocked.messages), ("deadletter:outbox:s:acme:checkout:o-1", 1));
    assert_eq!((blocked.cause.kind.as_str(), blocked.tenant_id), ("given_up", Some(super::tenant("acme"))));
    assert_eq!(world.status("acme", "o-1"), Some(Status::Running), "nobody knows whether it happened");

    let edit = Verb::Edit { key, position: 0, payload: b"{}".to_vec(), reason: reason() };
    let refused = world.operate_dead_letters(edit);
    assert!(matches!(refused, Err(Refusal::Conflict { .. })), "{refused:?}");

    world.harness.crash();
    world.run();
    world.services.aggregates_are_down = false;
    let selection = world.replay_all();
    assert_eq!((selection.released, selection.applied, world.blocked_keys()), (1, 1, vec![]));
    world.run();
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
}

#[test]
fn a_replayed_entry_that_fails_is_a_dead_letter_again() {
    let mut world = World::with_given_up_command();
    let selection = world.replay_all();
    assert_eq!((selection.applied, selection.in_flight), (0, 1));
    assert_eq!((world.blocked_keys(), world.harness.machine().outbox().depth()), (vec![], 1));
    for _ in 0..4 {
        world.wait(OUTBOX_LIMITS.backoff_ms_max);
    }
    assert_eq!(world.blocked_keys(), [], "it has as long as the first time");
    world.harness.advance_without_waking(OUTBOX_LIMITS.retry_ms_max);
    for _ in 0..2 {
        world.wait(OUTBOX_LIMITS.backoff_ms_max);
    }
    assert_eq!(world.only_blocked_key().1.messages, 1);
}

#[test]
fn skipping_or_discarding_unblocks_the_lane() {
    for skips in [true, false] {
        let mut world = World::with_given_up_command();
        let (key, _) = world.only_blocked_key();
        if skips {
            let done = world.operate_dead_letters(Verb::Skip { key, position: 0, reason: reason() });
            assert!(matches!(done, Ok(DeadLetterResult::Key { messages: 0, .. })), "{done:?}");
        } else {
            assert_eq!(world.discard_all().discarded, 1);
        }
        assert_eq!((world.blocked_keys(), world.harness.machine().outbox().depth()), (vec![], 0));
        assert_eq!(world.status("acme", "o-1"), Some(Status::Running), "it goes on when it is cancelled");
    }
}

#[test]
fn a_failed_command_is_a_dead_letter_at_once_and_a_replay_continues_the_saga() {
    let mut world = World::with_failed_command();
    let (_, BlockedKey { cause, .. }) = world.only_blocked_key();
    assert_eq!((cause.kind.as_str(), cause.detail.as_str()), ("command_failed", "program_failed: a bug"));
    assert_eq!(world.status("acme", "o-1"), Some(Status::Running), "INV-AGG-11");
    assert_eq!(world.dead_letters.len(), 1, "it is logged");

    world.services.commands_fail = false;
    world.replay_all();
    world.run();
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
}

#[test]
fn a_command_counts_as_applied_only_if_it_does_not_fail_again() {
    let mut world = World::with_failed_command();
    for (fails, expected) in [(true, [0, 0, 1, 0, 1]), (false, [1, 0, 0, 1, 0])] {
        world.services.commands_fail = fails;
        world.replay_all();
        world.run();
        world.run();

        let (_, last) =
            DeadLetters::selections(&world.harness.store).expect("reads").pop_last().expect("a selection");
        assert_eq!([last.applied, last.in_flight, last.returned, last.released, last.failed], expected);
    }
}

#[test]
fn only_the_payload_of_a_failed_command_can_be_edited() {
    let mut world = World::with_failed_command();
    let (key, _) = world.only_blocked_key();
    let messages = DeadLetters::messages(&world.harness.store, &key, 0, 1).expect("reads");
    let edit = |body: &Value| Verb::Edit {
        key: key.clone(),
        position: messages[0].position,
        payload: body.to_string().into_bytes(),
        reason: reason(),
    };

    let mut body = messages[0].payload.clone();
    body["body"]["command"]["id"] = json!("another");
    let refused = world.operate_dead_letters(edit(&body));
    assert!(matches!(refused, Err(Refusal::Conflict { .. })), "{refused:?}");

    let mut body = messages[0].payload.clone();
    body["body"]["command"]["payload"]["corrected"] = json!(true);
    world.operate_dead_letters(edit(&body)).expect("edits");
    world.replay_all();
    world.run();
    assert!(world.services.log.contains(&"acme/o-1 reserve".to_owned()), "{:?}", world.services.log);
}

#[test]
fn a_result_that_is_too_large_for_the_broker_can_be_replayed() {
    let mut world = World::bound();
    world.refusing_stream = Some(super::PlatformStream::WorkflowEvents);
    world.place_order("acme", "o-1");
    world.live(1_000);
    assert!(world.only_blocked_key().1.cause.detail.starts_with("too_large"));

    world.refusing_stream = None;
    world.replay_all();
    world.live(1_000);
    assert_eq!(world.status("acme", "o-1"), Some(Status::Completed));
}

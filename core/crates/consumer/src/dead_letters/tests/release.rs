//! Tests of operations on dead letters.

use super::super::operate::{DeadLetterResult, Operation, Verb};
use super::super::release::{Due, ReleaseResult};
use super::super::selection::{SELECTIONS_MAX, Selection, SelectionId, SelectionState};
use super::{Input, Parent, broken, harness, key, listed, stored, valid};
use crate::dead_letters::{Cause, DeadLetters, KeyFilter};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::keys;

impl Parent {
    pub(super) fn on_release_due(
        &mut self,
        now: Now,
        remaining: u32,
        cx: &mut Cx<'_, Input, String>,
    ) -> Result<(), Halt> {
        let Some(next) = self.0.next_message(cx.txn())? else { return Ok(()) };
        let key = next.key.display();
        let name = key.rsplit(':').next().unwrap_or_default();
        let result = match &next.due {
            Due::Discard { .. } => ReleaseResult::Discarded,
            Due::Replay { message, .. } if message.payload == b"it has ended" => ReleaseResult::Superseded,
            Due::Replay { message, .. } if self.1 || message.payload == b"edited" => {
                cx.put(Table::View, &keys::position(message.stream_seq), name.as_bytes());
                cx.emit(format!("applied {name} {}", message.stream_seq));
                ReleaseResult::Applied
            }
            Due::Replay { message, .. } => {
                let cause =
                    Cause { kind: "still_broken".into(), detail: format!("{} is", message.stream_seq) };
                ReleaseResult::Failed { cause, definition: None }
            }
        };
        self.0.record_result(now, &next, result, cx)?;
        if remaining > 1 {
            cx.then(Input::ReleaseDue(remaining - 1));
        }
        Ok(())
    }
}

/// The response to an operator as text.
pub(super) fn show(response: Result<DeadLetterResult, Refusal>) -> String {
    match response {
        Ok(DeadLetterResult::Selection { id, selection, changed, .. }) => {
            format!("{id}: {} of {} left, changed: {changed}", selection.left, selection.keys)
        }
        Ok(DeadLetterResult::Key { messages, changed, .. }) => {
            format!("holds {messages}, changed: {changed}")
        }
        Err(refusal) => refusal.to_string(),
    }
}

fn reason() -> Reason {
    Reason::parse("mended").expect("a reason")
}

fn request(verb: Verb) -> Input {
    Input::Requested(Operation { tenant: None, verb })
}

fn select() -> Input {
    request(Verb::Select { which: KeyFilter::default(), after: String::new(), reason: reason() })
}

fn id(raw: &str) -> SelectionId {
    SelectionId::parse(raw).expect("an id")
}

fn replay(raw: &str) -> Input {
    request(Verb::Replay { selection: id(raw), per_second: 1_000, migrate: false })
}

fn discard(raw: &str) -> Input {
    request(Verb::Discard { selection: id(raw) })
}

fn unselect(raw: &str) -> Input {
    request(Verb::Unselect { selection: id(raw) })
}

fn skip(name: &str, position: u64) -> Input {
    request(Verb::Skip { key: key(name), position, reason: reason() })
}

fn edit(name: &str, position: u64, payload: &[u8]) -> Input {
    request(Verb::Edit { key: key(name), position, payload: payload.to_vec(), reason: reason() })
}

fn selection(harness: &Harness<Parent>, raw: &str) -> Selection {
    DeadLetters::selections(&harness.store).expect("reads").remove(&id(raw)).expect("on record")
}

#[test]
pub(super) fn selected_keys_are_replayed_in_order() {
    let mut harness = harness();
    harness.turn([broken("a", 1), broken("b", 2), valid("a", 3)]);
    assert_eq!(harness.turn([select()]), ["s-1: 2 of 2 left, changed: true"]);
    assert_eq!(harness.turn([valid("a", 4), broken("c", 5), Input::Repaired]), ["stored a 4", "stored c 5"]);
    let output = harness.turn([replay("s-1")]);
    assert_eq!(output[0], "s-1: 2 of 2 left, changed: true");
    assert_eq!(output[1..], ["applied a 1", "applied a 3", "applied a 4", "applied b 2"], "INV-DEAD-1");
    let selection = selection(&harness, "s-1");
    assert_eq!(
        (selection.released, selection.failed, selection.applied, selection.has_ended()),
        (2, 0, 4, true),
        "INV-DEAD-4"
    );
    assert_eq!(harness.turn([valid("a", 6)]), ["applied a 6"], "the key is free");
    assert_eq!(stored(&harness), [(key("c").display(), vec![5])].into(), "what is selected is frozen");
    assert_eq!(DeadLetters::groups(&harness.store, "", 10).expect("reads").items.len(), 1);
}

#[test]
pub(super) fn a_key_that_fails_again_stays_blocked() {
    let mut harness = harness();
    harness.turn([broken("a", 1), valid("a", 2)]);
    harness.turn([select(), replay("s-1")]);
    assert_eq!(stored(&harness), [(key("a").display(), vec![1, 2])].into(), "INV-DEAD-4");
    let selection = selection(&harness, "s-1");
    assert_eq!(
        (selection.released, selection.failed, selection.applied, selection.has_ended()),
        (0, 1, 0, true)
    );
    let listed = listed(&harness, &KeyFilter::default());
    assert_eq!((listed[0].cause.kind.as_str(), listed[0].selection), ("still_broken", None));
    let groups = DeadLetters::groups(&harness.store, "", 10).expect("reads").items;
    let kinds: Vec<_> =
        groups.iter().map(|group| (group.kind.as_str(), group.keys, group.messages)).collect();
    assert_eq!(kinds, [("still_broken", 1, 2)], "INV-DEAD-3: it has a new reason");
    assert_eq!(harness.turn([select()]), ["s-2: 1 of 1 left, changed: true"], "and may be selected again");
}

#[test]
fn a_replay_continues_after_a_crash() {
    let mut harness = harness();
    harness.turn([broken("a", 1), valid("a", 2), broken("b", 3)]);
    let slowly = request(Verb::Replay { selection: id("s-1"), per_second: 1, migrate: false });
    let mut applied = harness.turn([select(), slowly, Input::Repaired]).split_off(2);
    for _ in 0..2 {
        harness.crash();
        applied.extend(harness.turn([Input::Repaired]));
    }
    assert_eq!(applied, ["applied a 1", "applied a 2", "applied b 3"]);
    assert!(selection(&harness, "s-1").has_ended());
}

#[test]
fn the_rate_of_a_replay_is_limited() {
    let mut harness = harness();
    harness.turn([broken("a", 1), valid("a", 2), valid("a", 3), Input::Repaired]);
    let output = harness
        .turn([select(), request(Verb::Replay { selection: id("s-1"), per_second: 2, migrate: false })]);
    assert_eq!(output[2..], ["applied a 1"]);
    assert_eq!(harness.advance(499), [""; 0]);
    assert_eq!(harness.advance(1), ["applied a 2"]);
    assert_eq!(harness.advance(500), ["applied a 3"]);
}

#[test]
fn discarded_messages_are_removed_and_the_key_is_unblocked() {
    let mut harness = harness();
    harness.turn([broken("a", 1), valid("a", 2)]);
    harness.turn([select(), discard("s-1")]);
    harness.run_due_timers();
    assert_eq!(stored(&harness), [].into());
    let selection = selection(&harness, "s-1");
    assert_eq!((selection.released, selection.discarded, selection.applied), (1, 2, 0));
    assert_eq!(harness.turn([valid("a", 3)]), ["applied a 3"]);
}

#[test]
fn a_message_can_be_edited_and_the_first_one_skipped() {
    let mut harness = harness();
    harness.turn([broken("a", 1), broken("a", 2), valid("a", 3)]);
    assert_eq!(
        harness.turn([skip("a", 1)]),
        ["only the first message of a key can be skipped: its position is 0"]
    );
    assert_eq!(
        harness.turn([skip("a", 0), skip("a", 0)]),
        ["holds 2, changed: true", "holds 2, changed: false"]
    );
    let edits = [edit("a", 1, b"edited"), edit("a", 1, b"edited"), edit("a", 2, b"it has ended")];
    let output = harness.turn(edits);
    assert_eq!(output, ["holds 2, changed: true", "holds 2, changed: false", "holds 2, changed: true"]);
    assert_eq!(
        harness.turn([edit("a", 7, b"")]),
        [format!("message 7 of {} does not exist", key("a").display())]
    );
    let messages = DeadLetters::messages(&harness.store, &key("a"), 0, 10).expect("reads");
    assert!(
        messages
            .iter()
            .all(|message| message.edited.as_ref().is_some_and(|edited| edited.reason == "mended"))
    );
    assert_eq!(harness.turn([select(), replay("s-1")])[2..], ["applied a 2"]);
    let selection = selection(&harness, "s-1");
    assert_eq!((selection.applied, selection.superseded, selection.released), (1, 1, 1));
}

#[test]
fn a_key_is_in_at_most_one_selection() {
    let mut harness = harness();
    assert_eq!(harness.turn([select()]), ["a matching blocked key does not exist"]);
    harness.turn([broken("a", 1), broken("b", 2)]);
    harness.turn([select()]);
    let refusal = "it is already part of selection s-1: wait until that selection has finished (`dlq selections` shows its \
         progress), or `dlq unselect` it";
    assert_eq!(harness.turn([select(), skip("a", 0), edit("a", 0, b"x")]), [refusal; 3]);
    assert_eq!(harness.turn([replay("s-7")]), ["selection s-7 does not exist"]);
    let foreign = TenantId::parse("acme").expect("a tenant");
    let foreign = Operation { tenant: Some(foreign), verb: Verb::Unselect { selection: id("s-1") } };
    assert_eq!(harness.turn([Input::Requested(foreign)]), ["selection s-1 does not exist"]);
    harness.turn([request(Verb::Replay { selection: id("s-1"), per_second: 1, migrate: false })]);
    let output = harness.turn([discard("s-1"), unselect("s-1"), unselect("s-1"), replay("s-1")]);
    let running =
        "selection s-1 is already in progress: `dlq unselect` it, then select the remaining keys again";
    let finished = "selection s-1 has finished and cannot be changed";
    let done = ["s-1: 0 of 2 left, changed: true", "s-1: 0 of 2 left, changed: false"];
    assert_eq!(output, [running, done[0], done[1], finished]);
    let selection = selection(&harness, "s-1");
    assert_eq!((selection.failed, selection.given_back), (1, 1), "INV-DEAD-4");
    assert_eq!(harness.turn([select()]), ["s-2: 2 of 2 left, changed: true"]);
}

#[test]
fn a_new_selection_replaces_the_oldest_ended_one() {
    let mut harness = harness();
    harness.turn([broken("a", 1)]);
    for nth in 1..=SELECTIONS_MAX {
        harness.turn([select(), unselect(&format!("s-{nth}"))]);
    }
    harness.turn([select()]);
    let all = DeadLetters::selections(&harness.store).expect("reads");
    assert_eq!((all.len(), all.keys().next().copied()), (SELECTIONS_MAX, Some(id("s-2"))));
    assert_eq!(all.values().filter(|selection| selection.doing == SelectionState::Waiting).count(), 1);
}

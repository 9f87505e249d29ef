//! Dead letters of the outbox: entries that it gave up are stored with their whole lane, and released together.
//!
//! ```text
//! outbox ─ given up ─► GivenUp ─► stored in the order of the lane ─ operator ─┬─ replay ──► outbox, the whole lane
//!                                                                             └─ discard ─► the later entries are sent
//! ```
//!
//! The saga is not told: the work may have been carried out, or its command failed, which is no refusal. The instance waits
//! for its work item until an operator replays or discards the dead letter (`discard`).
//!
//! Limit: when there is no capacity for dead letters, the entries stay in the outbox.

use super::{Input, Output, Runner};
use crate::runner::Cx;
use cloudlysis_consumer::dead_letters::release::{NextMessage, Resent};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, KeyBlocked, NewDeadLetter, Subject};
use cloudlysis_delivery::outbox::registry::{faults, invariants, marks};
use cloudlysis_delivery::outbox::{Body, COMMAND_FAILED, Entry};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::{Halt, Now, ReadTxn, Result, Table, invariant, json};
use serde_json::Value;

/// The source of these dead letters.
const OUTBOX: &str = "outbox";
/// Most entries stored in one turn.
pub(crate) const STORED_AT_ONCE_MAX: u32 = 64;

impl Runner {
    /// Whether the outbox gave up entries, and there is capacity for them.
    pub(crate) fn can_store_given_up(&self) -> bool {
        self.outbox.has_given_up() && self.dead_letters.has_capacity()
    }

    /// Stores one entry that the outbox gave up as a dead letter. At most `remaining` are stored in this turn.
    pub(crate) fn on_given_up(&mut self, now: Now, remaining: u32, cx: &mut Cx<'_>) -> Result<()> {
        if !self.can_store_given_up() {
            return Ok(());
        }
        let given_up = cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.take_given_up(cx))?;
        let Some(given_up) = given_up else { return Ok(()) };
        // Injected fault: the entry is lost instead of becoming a dead letter.
        if self.config.faults.has(faults::OUTBOX_GIVES_UP_FOR_GOOD) {
            return Ok(());
        }

        self.record_given_up_row(&given_up.entry, cx)?;
        let result = if given_up.cause.is_some() { Resent::Failed } else { Resent::BehindFailed };
        self.dead_letters.record_resent(given_up.position, result, cx);

        let payload = serde_json::to_vec(&given_up.entry).expect("an entry serialises");
        let dead_letter = NewDeadLetter {
            stream: OUTBOX,
            stream_seq: given_up.position,
            stored_at: None,
            subject: &given_up.entry.target_subject(),
            headers: &Headers::default(),
            payload: &payload,
            definition: None,
        };
        let key = DeadLetterKey::lane(&given_up.lane);
        let failure = given_up.cause.clone().filter(|cause| cause.kind == COMMAND_FAILED);
        self.dead_letters.add(now, &key, &dead_letter, given_up.cause, cx)?;
        if let Some(cause) = failure {
            let context = Some(given_up.entry.context().clone());
            cx.emit(Output::KeyBlocked(Box::new(KeyBlocked { key, cause, position: None, context })));
        }

        if remaining > 1 {
            cx.then(Input::GivenUp { remaining: remaining - 1 });
        }
        Ok(())
    }

    /// Returns all dead letters of a lane to the outbox, at their old positions.
    pub(crate) fn release_lane(
        &mut self,
        now: Now,
        next: &NextMessage,
        lane: &str,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let messages = self.dead_letters.release_all(now, next, cx)?;
        let read = |payload: &[u8]| json::decode(payload).map_err(|error| corrupt(&next.key, &error));
        let entries = messages.iter().map(|message| Ok((message.stream_seq, read(&message.payload)?)));
        let entries = entries.collect::<Result<Vec<_>>>()?;
        cx.mark(marks::OUTBOX_LET_GO);
        cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.release_lane(now, lane, &entries, cx));
        Ok(())
    }

    /// The last dead letter of a key was discarded. If the key is a lane, its later entries can be sent.
    pub(crate) fn unblock_lane(&mut self, key: &DeadLetterKey) {
        if let Some(Subject::Lane { lane, .. }) = key.subject() {
            self.outbox.unblock_lane(&lane);
        }
    }

    /// Checks INV-OUT-8: the outbox and the dead letters agree on the blocked lanes.
    pub(crate) fn check_lanes(&self, txn: &dyn ReadTxn) -> Result<()> {
        let lanes = DeadLetters::blocked_lanes(txn)?;
        let agree = self.outbox.blocked_lanes().eq(lanes.iter().map(String::as_str));
        invariant!(
            agree,
            invariants::OUT_8,
            "lanes {lanes:?} have dead letters, but the outbox has blocked other lanes"
        );
        Ok(())
    }
}

/// Whether a new body for a dead letter of a lane changes only the payload of a command that failed.
/// `position` selects the dead letter within its key.
pub(crate) fn corrects_failed_command(
    key: &DeadLetterKey,
    position: u64,
    body: &[u8],
    txn: &dyn ReadTxn,
) -> Result<bool> {
    let Some(stored) = DeadLetters::messages(txn, key, position, 1)?.pop() else { return Ok(false) };
    let has_failed =
        stored.position == position && stored.cause.is_some_and(|cause| cause.kind == COMMAND_FAILED);

    // A replay reads the body as an entry, and a discard as any JSON.
    let is_json = serde_json::from_slice::<Value>(body).is_ok();
    let edited = serde_json::from_slice(body).ok().and_then(without_command_payload);
    let original = json::decode_value(&stored.payload).ok().and_then(without_command_payload);
    Ok(has_failed && is_json && edited.is_some() && edited == original)
}

/// `None` if the entry is no command.
fn without_command_payload(mut entry: Entry) -> Option<Entry> {
    let Body::Command(command) = &mut entry.body else { return None };
    command.payload = Value::Null;
    Some(entry)
}

pub(super) fn corrupt(key: &DeadLetterKey, error: &serde_json::Error) -> Halt {
    Table::DeadLetter.corrupt(format!("{}: {error}", key.display()))
}

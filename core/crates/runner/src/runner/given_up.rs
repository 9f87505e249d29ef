//! Dead letters of the outbox: entries that it gave up are stored with their whole lane, and released together.
//!
//! ```text
//! outbox ─ given up ─► GivenUp ─► stored in the order of the lane ─ operator ─┬─ replay ──► outbox, the whole lane
//!                                                                             └─ discard ─► the later entries are sent
//! ```
//!
//! The saga is not told, for the work may have been carried out. The instance waits for its work item until an operator
//! replays or discards the dead letter ([`discarded`](super::discarded)).
//!
//! Limit: when there is no capacity for dead letters, the entries stay in the outbox.

use super::{Input, Output, Runner};
use cloudlysis_consumer::dead_letters::release::NextMessage;
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, DeadLetters, NewDeadLetter, Subject};
use cloudlysis_delivery::outbox::registry::{faults, invariants, marks};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::headers::Headers;

/// The source of these dead letters.
const OUTBOX: &str = "outbox";
/// Most entries stored in one turn.
pub(super) const STORED_AT_ONCE_MAX: u32 = 64;

impl Runner {
    /// Whether the outbox gave up entries, and there is capacity for them.
    pub(super) fn can_store_given_up(&self) -> bool {
        self.outbox.has_given_up() && self.dead_letters.has_capacity()
    }

    /// Stores one entry that the outbox gave up as a dead letter. At most `remaining` are stored in this turn.
    pub(super) fn on_given_up(
        &mut self,
        now: Now,
        remaining: u32,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if !self.can_store_given_up() {
            return Ok(());
        }
        let given_up = cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.take_given_up(cx))?;
        let Some(given_up) = given_up else { return Ok(()) };
        if self.config.faults.has(faults::OUTBOX_GIVES_UP_FOR_GOOD) {
            return Ok(());
        }

        let payload = serde_json::to_vec(&given_up.entry).expect("an entry serialises");
        let dead_letter = NewDeadLetter {
            stream: OUTBOX,
            stream_seq: given_up.position,
            subject: &given_up.entry.target_subject(),
            headers: &Headers::default(),
            payload: &payload,
            definition: None,
        };
        let cause = given_up.why.map(|detail| Cause { kind: "given_up".into(), detail });
        self.dead_letters.add(now, &DeadLetterKey::lane(&given_up.lane), &dead_letter, cause, cx)?;

        if remaining > 1 {
            cx.then(Input::GivenUp { remaining: remaining - 1 });
        }
        Ok(())
    }

    /// Returns all dead letters of a lane to the outbox, at their old positions.
    pub(super) fn release_lane(
        &mut self,
        now: Now,
        next: &NextMessage,
        lane: &str,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let messages = self.dead_letters.release_all(now, next, cx)?;
        let read =
            |payload: &[u8]| serde_json::from_slice(payload).map_err(|error| corrupt(&next.key, &error));
        let entries = messages.iter().map(|message| Ok((message.stream_seq, read(&message.payload)?)));
        let entries = entries.collect::<Result<Vec<_>, Halt>>()?;
        cx.mark(marks::OUTBOX_LET_GO);
        cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.release_lane(now, lane, &entries, cx));
        Ok(())
    }

    /// The last dead letter of a key was discarded. If the key is a lane, its later entries can be sent.
    pub(super) fn unblock_lane(&mut self, key: &DeadLetterKey) {
        if let Some(Subject::Lane { lane, .. }) = key.subject() {
            self.outbox.unblock_lane(&lane);
        }
    }

    /// Checks INV-OUT-8: the outbox and the dead letters agree on the blocked lanes.
    pub(super) fn check_lanes(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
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

fn corrupt(key: &DeadLetterKey, error: &serde_json::Error) -> Halt {
    Halt::Corrupt { table: Table::DeadLetter, detail: format!("{}: {error}", key.display()) }
}

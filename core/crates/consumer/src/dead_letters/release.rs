//! Releasing dead letters: the messages of a selection are replayed or discarded, the first message of each key first.
//!
//! ```text
//!                                               ┌─ applied, or superseded (its instance has finished) ─┐
//! tick ─► first message of the first key ───────┼─ discarded ──────────────────────────────────────────┴─► next message;
//!                                               │                     after its last message the key is no longer blocked
//!                                               └─ fails ─► it stays, with the new cause and all later messages of the key
//! ```
//!
//! New messages of a key that is being replayed are stored behind the others, and replayed with them. Those of a saga instance are
//! always applied as usual, because the decision of the operator may have caused them.
//!
//! A lane of the outbox is released as a whole, in one turn. If an entry fails again, it becomes a dead letter again,
//! and so do the later entries of the lane. Its selection may have ended by then, so it counts them as in flight first.

use super::registry::{faults, marks};
use super::rows::{Edited, GroupRow, KeyRow, MessageRow};
use super::selection::{BY_HAND_MAX, Selection, SelectionId, SelectionState, StepDoneByHand};
use super::{Cause, DeadLetterKey, DeadLetters, NewDeadLetter, Subject};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::headers::Headers;

/// Shortest time between two bursts: everything that one burst causes is one turn.
const BURST_EVERY_MS: u64 = 20;
/// Messages discarded in one burst.
const DISCARDED_MAX: u32 = 64;

/// The next message of a selection, and what to do with it.
#[derive(Clone, PartialEq, Debug)]
pub struct NextMessage {
    selection: SelectionId,
    pub key: DeadLetterKey,
    pub due: Due,
}

/// What to do with a message.
#[derive(Clone, PartialEq, Debug)]
pub enum Due {
    /// Apply it, and report the result.
    Replay {
        message: ReleasedMessage,
        /// First, migrate its instance.
        migrate: bool,
        /// False if it came for an instance after the selection. Then the operator has not decided about it.
        is_decided: bool,
    },
    /// Discard it.
    Discard {
        /// In the operator's words.
        reason: String,
    },
}

/// A dead letter with its original or edited body.
#[derive(Clone, PartialEq, Debug)]
pub struct ReleasedMessage {
    /// Its place in the order of its key.
    pub position: u64,
    /// The stream it comes from, or `outbox`; empty if it comes from inside the runner.
    pub stream: String,
    /// Its sequence in that stream.
    pub stream_seq: u64,
    /// When the broker stored it, if that was recorded.
    pub stored_at: Option<Wall>,
    /// The selection that its key was in when it became a dead letter.
    pub came_after: Option<SelectionId>,
    pub subject: String,
    pub headers: Headers,
    pub payload: Vec<u8>,
    /// The hash of the definition for which it was deferred.
    pub definition: Option<String>,
}

impl ReleasedMessage {
    /// Reads a row that [`NewDeadLetter::encode`](super::NewDeadLetter::encode) wrote.
    ///
    /// # Errors
    /// When it is not such a row.
    pub fn decode(position: u64, row: &[u8]) -> Result<Self, Halt> {
        let (record, body) = MessageRow::decode(row)?;
        let mut headers = Headers::default();
        for (name, value) in &record.headers {
            headers.append(name, value);
        }
        let MessageRow { stream, stream_seq, stored_at, came_after, subject, definition, .. } = record;
        Ok(Self {
            position,
            stream,
            stream_seq,
            stored_at,
            came_after,
            subject,
            headers,
            payload: body.to_vec(),
            definition,
        })
    }

    /// The message as if it arrived now: to store it, or to apply it.
    #[must_use]
    pub fn as_new<'m>(&'m self, definition: Option<&'m str>) -> NewDeadLetter<'m> {
        let Self { stream, stream_seq, stored_at, subject, headers, payload, .. } = self;
        NewDeadLetter {
            stream,
            stream_seq: *stream_seq,
            stored_at: *stored_at,
            subject,
            headers,
            payload,
            definition,
        }
    }
}

/// The result of replaying or discarding a message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ReleaseResult {
    Applied,
    Discarded,
    /// It was discarded. It said that this step of a compensation was not done: the step counts as done by hand.
    DoneByHand(StepDoneByHand),
    /// It cannot be applied.
    Failed {
        cause: Cause,
        /// The hash of the definition that could not apply it, if there is one.
        definition: Option<String>,
    },
    /// Its instance has finished.
    Superseded,
}

/// What has become of a released entry of the outbox.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resent {
    /// Its receiver has given a definite response.
    Ended,
    /// It is a dead letter again, and blocks its lane.
    Failed,
    /// It is a dead letter again, because an earlier entry of its lane has failed.
    BehindFailed,
}

impl DeadLetters {
    /// The oldest selection whose messages are being replayed or discarded.
    fn current_selection(&self) -> Option<(SelectionId, &Selection)> {
        let mut all = self.selections.iter().filter(|(_, selection)| selection.is_running());
        all.next().map(|(id, selection)| (*id, selection))
    }

    /// When the next tick is needed.
    #[must_use]
    pub fn deadline(&self) -> Option<Mono> {
        let has_work = self.current_selection().is_some();
        has_work.then_some(self.next_burst_at.unwrap_or(Mono::ZERO))
    }

    /// Begins a burst if one is due. Returns the number of messages that may be released now.
    pub fn tick(&mut self, now: Now) -> u32 {
        let Some((_, selection)) = self.current_selection() else { return 0 };
        if self.next_burst_at.is_some_and(|at| at > now.mono) {
            return 0;
        }

        let (every_ms, burst) = match selection.doing {
            SelectionState::Replaying { per_second, .. } => pace(per_second),
            SelectionState::Discarding | SelectionState::Waiting | SelectionState::Ended { .. } => {
                (BURST_EVERY_MS, DISCARDED_MAX)
            }
        };
        self.next_burst_at = Some(now.mono.plus_ms(every_ms));
        burst
    }

    /// The next message to release.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn next_message(&self, txn: &dyn ReadTxn) -> Result<Option<NextMessage>, Halt> {
        let Some((selection, current)) = self.current_selection() else { return Ok(None) };

        // Finished keys have no row in this table, so its first row is the next key.
        let prefix = selection.key();
        let key = Table::RedriveKey
            .keys(txn, &prefix, 1)?
            .pop()
            .map(|row| DeadLetterKey(row[prefix.len()..].to_vec()));
        let row = match &key {
            Some(key) => Self::key_row(txn, key)?.filter(|row| row.selection == Some(selection)),
            None => None,
        };
        let Some((key, row)) = key.zip(row) else {
            let detail = format!(
                "{} keys are left in selection {selection}, but its first key is not selected by it",
                current.left
            );
            return Err(Halt::Corrupt { table: Table::RedriveKey, detail });
        };

        let message = read_message(txn, &key, row.first())?;
        // Injected fault: the decision also covers later messages.
        let is_decided = message.came_after != Some(selection)
            || !matches!(key.subject(), Some(Subject::Instance { .. }))
            || self.faults.has(faults::DEAD_LETTER_DECIDES_UNSEEN);

        let due = match current.doing {
            SelectionState::Discarding if is_decided => Due::Discard { reason: current.reason.clone() },
            SelectionState::Discarding => Due::Replay { message, migrate: false, is_decided },
            SelectionState::Replaying { migrate, .. } => Due::Replay { message, migrate, is_decided },
            SelectionState::Waiting | SelectionState::Ended { .. } => return Ok(None),
        };
        Ok(Some(NextMessage { selection, key, due }))
    }

    /// Releases all messages of a key in one turn, in order.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn release_all<I, O>(
        &mut self,
        now: Now,
        next: &NextMessage,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Vec<ReleasedMessage>, Halt> {
        let NextMessage { selection: id, key, .. } = next;
        let row = Self::key_row(cx.txn(), key)?;
        let Some((mut selection, row)) = self.selections.get(id).cloned().zip(row) else {
            return Ok(Vec::new());
        };

        let mut all = Vec::new();
        for position in row.first()..row.next {
            // A step does not see its own writes, so the message can still be read.
            cx.delete(Table::DeadLetter, &key.row(position));
            all.push(read_message(cx.txn(), key, position)?);
        }

        self.messages -= row.messages;
        self.keys -= 1;
        remove_from_group(&row.group, 1, row.messages, cx)?;
        cx.delete(Table::DeadLetterKey, &key.0);

        self.in_flight.extend(all.iter().map(|message| (message.stream_seq, *id)));
        selection.in_flight += row.messages;
        selection.released += 1;
        self.finish_key(now, *id, key, selection, cx);
        Ok(all)
    }

    /// Records how an entry of the outbox has ended, if a selection has released it.
    pub fn record_resent<I, O>(&mut self, position: u64, result: Resent, cx: &mut Cx<'_, I, O>) {
        let Some(id) = self.in_flight.remove(&position) else { return };
        // An old selection is removed when there are too many.
        let Some(mut selection) =
            self.selections.get(&id).filter(|selection| selection.in_flight > 0).cloned()
        else {
            return;
        };

        selection.in_flight -= 1;
        match result {
            Resent::Ended => selection.applied += 1,
            Resent::BehindFailed => selection.returned += 1,
            Resent::Failed => {
                selection.returned += 1;
                let keys = selection.released.min(1);
                selection.released -= keys;
                selection.failed += keys;
            }
        }
        self.store_selection(id, selection, cx);
    }

    /// Records the result for a message, and updates the selection. Returns whether the key is no longer blocked.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn record_result<I, O>(
        &mut self,
        now: Now,
        next: &NextMessage,
        result: ReleaseResult,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<bool, Halt> {
        let NextMessage { selection: id, key, .. } = next;
        let Some(mut selection) = self.selections.get(id).cloned() else { return Ok(false) };

        match result {
            ReleaseResult::Applied => {
                cx.mark(marks::DEAD_LETTER_REPLAYED);
                selection.applied += 1;
            }
            ReleaseResult::Discarded | ReleaseResult::DoneByHand(_) => {
                cx.mark(marks::DEAD_LETTER_DISCARDED);
                selection.discarded += 1;
                if let ReleaseResult::DoneByHand(step) = result {
                    selection.by_hand += 1;
                    if selection.by_hand_first.len() < BY_HAND_MAX {
                        selection.by_hand_first.push(step);
                    }
                }
            }
            ReleaseResult::Failed { cause, definition } => {
                cx.mark(marks::DEAD_LETTER_FAILED_AGAIN);
                self.fail_first(now, key, cause, definition.as_deref(), cx)?;
                selection.failed += 1;
                self.finish_key(now, *id, key, selection, cx);
                return Ok(false);
            }
            ReleaseResult::Superseded => selection.superseded += 1,
        }

        let is_free = self.remove_first(key, cx)?;
        if is_free {
            selection.released += 1;
            self.finish_key(now, *id, key, selection, cx);
        } else {
            self.store_selection(*id, selection, cx);
        }
        Ok(is_free)
    }

    /// The key is no longer part of the selection.
    pub(super) fn finish_key<I, O>(
        &mut self,
        now: Now,
        id: SelectionId,
        key: &DeadLetterKey,
        mut selection: Selection,
        cx: &mut Cx<'_, I, O>,
    ) {
        selection.left -= 1;
        cx.delete(Table::RedriveKey, &id.member_key(key));
        if selection.left == 0 {
            selection.doing = SelectionState::Ended { ended_at: now.wall };
        }
        self.store_selection(id, selection, cx);
    }

    pub(super) fn store_selection<I, O>(
        &mut self,
        id: SelectionId,
        selection: Selection,
        cx: &mut Cx<'_, I, O>,
    ) {
        cx.put(Table::Redrive, &id.key(), &selection.encode());
        self.selections.insert(id, selection);
    }

    /// Removes the first message of a key. Returns whether it was the last one, so that the key is no longer blocked.
    pub(super) fn remove_first<I, O>(
        &mut self,
        key: &DeadLetterKey,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<bool, Halt> {
        let Some(mut row) = Self::key_row(cx.txn(), key)? else { return Ok(true) };
        cx.delete(Table::DeadLetter, &key.row(row.first()));
        self.messages -= 1;
        row.messages -= 1;

        // Injected fault: with `DEAD_LETTER_FREE_TOO_SOON`, the key is freed although it has more messages.
        let is_free = row.messages == 0 || self.faults.has(faults::DEAD_LETTER_FREE_TOO_SOON);
        remove_from_group(&row.group, u64::from(is_free), 1, cx)?;
        if is_free {
            self.keys -= 1;
            cx.delete(Table::DeadLetterKey, &key.0);
        } else {
            cx.put(Table::DeadLetterKey, &key.0, &row.encode());
        }
        Ok(is_free)
    }

    /// Removes the first message of a key, and takes the cause from the next one. Returns how many messages are left.
    pub(super) fn skip_first<I, O>(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        mut row: KeyRow,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<u64, Halt> {
        // Without a next message, the key is no longer blocked.
        if row.messages == 1 {
            self.remove_first(key, cx)?;
            return Ok(0);
        }

        let next = cx.txn().get(Table::DeadLetter, &key.row(row.first() + 1))?;
        let cause = next.map(MessageRow::decode).transpose()?.and_then(|(record, _)| record.cause);
        cx.delete(Table::DeadLetter, &key.row(row.first()));
        self.messages -= 1;

        let cause = cause.unwrap_or_else(not_tried);
        let group = cause.group(None);
        // A step does not see its own writes, so each group is written once.
        if group == row.group {
            remove_from_group(&row.group, 0, 1, cx)?;
            row.messages -= 1;
        } else {
            remove_from_group(&row.group, 1, row.messages, cx)?;
            row.messages -= 1;
            row.group = group;
            row.cause = cause;
            Self::add_to_group(now, &row, None, 1, row.messages, cx)?;
        }
        cx.put(Table::DeadLetterKey, &key.0, &row.encode());
        Ok(row.messages)
    }

    /// The first message of a key failed again: it stays with the new cause, and so do the messages behind it.
    fn fail_first<I, O>(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        cause: Cause,
        definition: Option<&str>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        let Some(mut row) = Self::key_row(cx.txn(), key)? else { return Ok(()) };
        let cause = cause.shortened();
        if self.faults.has(faults::DEAD_LETTER_FORGET_FAILED) {
            self.remove_first(key, cx)?;
            return Ok(());
        }

        let message_key = key.row(row.first());
        if let Some(message) = cx.txn().get(Table::DeadLetter, &message_key)? {
            let (mut record, body) = MessageRow::decode(message)?;
            record.cause = Some(cause.clone());
            cx.put(Table::DeadLetter, &message_key, &record.with(body));
        }

        // The key leaves its selection, and moves to the group of the new cause.
        let group = cause.group(definition);
        row.selection = None;
        row.cause = cause;
        if group != row.group {
            remove_from_group(&row.group, 1, row.messages, cx)?;
            row.group = group;
            Self::add_to_group(now, &row, definition, 1, row.messages, cx)?;
        }
        cx.put(Table::DeadLetterKey, &key.0, &row.encode());
        Ok(())
    }

    /// The first message of a key.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn first(txn: &dyn ReadTxn, key: &DeadLetterKey) -> Result<Option<ReleasedMessage>, Halt> {
        Self::key_row(txn, key)?.map(|row| read_message(txn, key, row.first())).transpose()
    }

    pub(super) fn key_row(txn: &dyn ReadTxn, key: &DeadLetterKey) -> Result<Option<KeyRow>, Halt> {
        txn.get(Table::DeadLetterKey, &key.0)?.map(KeyRow::decode).transpose()
    }

    /// Replaces the body of a message. Returns whether it is different; `None` if there is no such message.
    pub(super) fn edit_message<I, O>(
        message_key: &[u8],
        payload: &[u8],
        edited: Edited,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<Option<bool>, Halt> {
        let Some(row) = cx.txn().get(Table::DeadLetter, message_key)? else { return Ok(None) };
        let (mut record, body) = MessageRow::decode(row)?;
        if body == payload {
            return Ok(Some(false));
        }
        record.edited = Some(edited);
        cx.put(Table::DeadLetter, message_key, &record.with(payload));
        Ok(Some(true))
    }
}

/// The cause of a message whose predecessor was discarded: it was not tried yet.
fn not_tried() -> Cause {
    let detail = "it came after a discarded message and was not tried yet: `dlq replay` applies it";
    Cause { kind: "not_tried".into(), detail: detail.into() }
}

/// The interval between two bursts in milliseconds, and the messages in one: at most `per_second` in a second.
const fn pace(per_second: u32) -> (u64, u32) {
    let per_burst = per_second as u64 * BURST_EVERY_MS / 1_000;
    if per_burst == 0 {
        // The rate is less than one message per burst: single messages, with longer pauses.
        (1_000_u64.div_ceil(per_second as u64), 1)
    } else {
        (BURST_EVERY_MS, per_burst as u32)
    }
}

fn read_message(txn: &dyn ReadTxn, key: &DeadLetterKey, position: u64) -> Result<ReleasedMessage, Halt> {
    let row = txn.get(Table::DeadLetter, &key.row(position))?.ok_or_else(|| Halt::Corrupt {
        table: Table::DeadLetter,
        detail: format!("{} has no message {position}", key.display()),
    })?;
    ReleasedMessage::decode(position, row)
}

/// Subtracts from the counts of a group.
pub(super) fn remove_from_group<I, O>(
    group: &str,
    keys: u64,
    messages: u64,
    cx: &mut Cx<'_, I, O>,
) -> Result<(), Halt> {
    let Some(row) = cx.txn().get(Table::DeadLetterGroup, group.as_bytes())? else { return Ok(()) };
    let mut row = GroupRow::decode(row)?;
    row.keys = row.keys.saturating_sub(keys);
    row.messages = row.messages.saturating_sub(messages);

    if row.keys == 0 {
        cx.delete(Table::DeadLetterGroup, group.as_bytes());
    } else {
        cx.put(Table::DeadLetterGroup, group.as_bytes(), &row.encode());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::selection::PER_SECOND_MAX;
    use super::*;

    #[test]
    fn the_rate_of_released_messages_is_limited() {
        for per_second in [1, 3, 49, 50, 99, 100, PER_SECOND_MAX] {
            let (every_ms, burst) = pace(per_second);
            let in_a_second = 1_000 * u64::from(burst) / every_ms;
            assert!((1..=u64::from(per_second)).contains(&in_a_second.max(1)), "{per_second}: {in_a_second}");
        }
        assert_eq!(pace(PER_SECOND_MAX), (20, 20));
    }
}

//! Dead letters: a message that cannot be applied is stored, and blocks only later messages of the same key.
//!
//! ```text
//! message of key k ─► is k blocked? ─┬─ no ──► apply it ─ fails ─► store it; k is blocked from now on, TERM
//!                                    └─ yes ─► store it behind the others, ACK
//! ```
//!
//! | table | row |
//! |---|---|
//! | `parked_key` | key → the number of its messages, since when it is blocked, the cause, its group |
//! | `parked` | key and position → the message, and why it is stored |
//! | `parked_group` | group → the number of keys and messages that are blocked for the same cause |
//! | `redrive` | selection → what is done with its keys, and the progress |
//! | `redrive_key` | selection and key → the key is not finished yet |
//!
//! Dead letters stay until an operator decides. The operator selects keys ([`selection`]), and their messages are
//! replayed or discarded ([`release`]); or the operator skips the first message of a key ([`operate`]). When a view is
//! rebuilt or removed, its dead letters are removed too (`forget`).
//!
//! Durable: the tables. Derived on recovery: the number of messages and keys, the selections. Lost on purpose: when the
//! next messages may be released.
//!
//! - INV-DEAD-1: while a key is blocked, only its first message may be applied, when an operator replays it. Later
//!   messages of the key are stored in order.
//! - INV-DEAD-2: a message is stored in the commit that advances the checkpoint past it (the caller stages both).
//! - INV-DEAD-3: a group counts the keys and messages that are blocked for its cause.
//! - INV-DEAD-4: a selection accounts for every key in it, and for every message that was released by it.
//! - INV-DEAD-5: a selection decides nothing about a message that an instance got after it.
//!
//! Limit: `dead_letters_max` messages in all. At the limit the partition stops reading, so that no message is lost.
//!
//! Not here: applying messages. The parent machine does that, and reports the result.

mod cause;
mod check;
pub mod erase;
mod forget;
mod key;
pub mod operate;
mod queries;
pub mod registry;
pub mod release;
mod rows;
mod search;
pub mod selection;
#[cfg(test)]
pub(crate) mod tests;

pub use cause::Cause;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::{Mono, Now, Wall};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::stream::PlatformStream;
use key::LANES;
pub use key::{DeadLetterKey, Subject};
pub use queries::{BlockedKey, DeadLetter, Group, KeyFilter, Page};
use registry::{faults, marks};
pub use rows::Edited;
use rows::{GroupRow, KEYS, KeyRow, MessageRow};
pub use search::Newest;
use selection::{Selection, SelectionId};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A message could not be applied: later messages of its key are blocked from now on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyBlocked {
    pub key: DeadLetterKey,
    pub cause: Cause,
    /// The stream and sequence of the message, if it comes from a stream.
    pub position: Option<(PlatformStream, u64)>,
    pub context: Option<Context>,
}

/// A message to store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewDeadLetter<'m> {
    /// The stream it comes from, or another source.
    pub stream: &'m str,
    pub stream_seq: u64,
    /// When the broker stored it, if its reader needs that.
    pub stored_at: Option<Wall>,
    pub subject: &'m str,
    pub headers: &'m Headers,
    pub payload: &'m [u8],
    /// The hash of the definition that could not apply it, or for which it is deferred.
    pub definition: Option<&'m str>,
}

impl NewDeadLetter<'_> {
    /// The message as it is stored.
    #[must_use]
    pub fn encode(&self, now: Wall) -> Vec<u8> {
        MessageRow::encode(self, now, None, None)
    }
}

/// The dead letters of one partition.
#[derive(Clone, PartialEq, Debug)]
pub struct DeadLetters {
    messages: u64,
    keys: u64,
    selections: BTreeMap<SelectionId, Selection>,
    /// The released entries of the outbox that have no result yet, by their positions there.
    in_flight: BTreeMap<u64, SelectionId>,
    /// When the next messages may be released.
    next_burst_at: Option<Mono>,
    dead_letters_max: u64,
    faults: InjectedFaults,
}

/// The part of the memory that the tables determine.
#[derive(Clone, PartialEq, Debug)]
pub struct Durable {
    messages: u64,
    keys: u64,
    selections: BTreeMap<SelectionId, Selection>,
}

impl DeadLetters {
    /// Reads the counts and selections back. `dead_letters_max` bounds the scan.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn recover(dead_letters_max: u64, faults: InjectedFaults, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        let mut messages = 0;
        let mut keys = 0;
        for row in KEYS.rows(txn, b"") {
            messages += row?.1.messages;
            keys += 1;
        }

        Ok(Self {
            messages,
            keys,
            selections: Self::selections(txn)?,
            in_flight: BTreeMap::new(),
            next_burst_at: None,
            dead_letters_max,
            faults,
        })
    }

    /// The key under which rows are stored. It differs from `key` only with an injected fault.
    fn stored_key<'k>(&self, key: &'k DeadLetterKey) -> Cow<'k, DeadLetterKey> {
        if !self.faults.has(faults::DEAD_LETTER_KEY_RUNS_ON) {
            return Cow::Borrowed(key);
        }
        Cow::Owned(DeadLetterKey(key.0.iter().map(|byte| if *byte == b' ' { b':' } else { *byte }).collect()))
    }

    /// The number of messages.
    #[must_use]
    pub const fn message_count(&self) -> u64 {
        self.messages
    }

    /// Whether another message can be stored.
    #[must_use]
    pub const fn has_capacity(&self) -> bool {
        self.messages < self.dead_letters_max
    }

    /// The lanes of the outbox that are blocked.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn blocked_lanes(txn: &dyn ReadTxn) -> Result<Vec<String>, Halt> {
        let keys = Table::DeadLetterKey.keys(txn, LANES.as_bytes(), usize::MAX)?;
        Ok(keys.iter().map(|key| String::from_utf8_lossy(&key[LANES.len()..]).into_owned()).collect())
    }

    /// Splits the row of a dead letter before its body.
    ///
    /// # Errors
    /// When the row cannot be read.
    pub fn split_row(row: &[u8]) -> Result<(&[u8], &[u8]), Halt> {
        let (_, body) = MessageRow::decode(row)?;
        Ok(row.split_at(row.len() - body.len()))
    }

    /// The number of blocked keys.
    #[must_use]
    pub const fn keys(&self) -> u64 {
        self.keys
    }

    /// Whether this key is blocked.
    ///
    /// # Errors
    /// When the table cannot be read.
    pub fn is_blocked(&self, key: &DeadLetterKey, txn: &dyn ReadTxn) -> Result<bool, Halt> {
        if self.keys == 0 || self.faults.has(faults::DEAD_LETTER_LET_THROUGH) {
            return Ok(false);
        }
        Ok(txn.get(Table::DeadLetterKey, &self.stored_key(key).0)?.is_some())
    }

    /// Stores a message and blocks its key. `cause` is absent if the key was blocked before.
    ///
    /// # Errors
    /// [`Fence::DeadLettersFull`] at the limit; a halt when the table cannot be read.
    pub fn add<I, O>(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        message: &NewDeadLetter<'_>,
        cause: Option<Cause>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        self.add_all(now, key, std::slice::from_ref(message), cause, cx)
    }

    /// Stores messages of one definition in order, and blocks their key. The cause belongs to the first message.
    ///
    /// # Errors
    /// [`Fence::DeadLettersFull`] when there is no capacity for all of them; a halt when the table cannot be read.
    pub fn add_all<I, O>(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        messages: &[NewDeadLetter<'_>],
        cause: Option<Cause>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        let Some(first) = messages.first() else { return Ok(()) };
        let added = messages.len() as u64;
        if self.messages.saturating_add(added) > self.dead_letters_max {
            return Err(Fence::DeadLettersFull { parked: self.messages }.into());
        }

        let key = &*self.stored_key(key);
        let mut cause = cause.map(Cause::shortened);
        let mut row = match cx.txn().get(Table::DeadLetterKey, &key.0)? {
            Some(row) => KeyRow::decode(row)?,
            None => {
                self.keys += 1;
                let unexplained = || Cause { kind: "unknown".into(), detail: String::new() };
                let cause = cause.clone().unwrap_or_else(unexplained);
                let group = cause.group(first.definition);
                KeyRow { messages: 0, next: 0, since: now.wall, cause, group, selection: None }
            }
        };

        // The group gains a key only if this one was not blocked before.
        let new_keys = u64::from(row.messages == 0);
        let counted = if self.faults.has(faults::DEAD_LETTER_COUNTS_FIRST_ONLY) { new_keys } else { added };
        if counted > 0 {
            Self::add_to_group(now, &row, first.definition, new_keys, counted, cx)?;
        }

        for message in messages {
            cx.mark(if cause.is_some() { marks::DEAD_LETTER_PARKED } else { marks::DEAD_LETTER_FOLLOWED });
            // A replay uses the current definition.
            let message = &NewDeadLetter { definition: None, ..*message };
            let encoded = MessageRow::encode(message, now.wall, cause.take(), row.selection);
            cx.put(Table::DeadLetter, &key.row(row.next), &encoded);
            row.next += 1;
        }
        row.messages += added;
        self.messages += added;
        cx.put(Table::DeadLetterKey, &key.0, &row.encode());
        Ok(())
    }

    /// Moves the messages that a key had before this step behind the `added` ones that this step has stored for it. They
    /// get new positions, so a request that names an old position cannot reach another message.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn move_behind_added<I, O>(
        key: &DeadLetterKey,
        added: u64,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        // A step does not see its own writes, so this row does not count the added messages.
        let Some(mut row) = Self::key_row(cx.txn(), key)? else { return Ok(()) };
        let positions = row.first()..row.next;
        row.next += added;
        row.messages += added;

        for position in positions {
            if let Some(message) = cx.txn().get(Table::DeadLetter, &key.row(position))? {
                cx.put(Table::DeadLetter, &key.row(row.next), message);
            }
            cx.delete(Table::DeadLetter, &key.row(position));
            row.next += 1;
        }
        cx.put(Table::DeadLetterKey, &key.0, &row.encode());
        Ok(())
    }

    /// Adds to the counts of the group of this key.
    fn add_to_group<I, O>(
        now: Now,
        key: &KeyRow,
        definition: Option<&str>,
        keys: u64,
        messages: u64,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        let mut group = match cx.txn().get(Table::DeadLetterGroup, key.group.as_bytes())? {
            Some(row) => GroupRow::decode(row)?,
            None => GroupRow {
                kind: key.cause.kind.clone(),
                pattern: key.cause.pattern(),
                example: String::new(),
                definition: definition.map(str::to_owned),
                keys: 0,
                messages: 0,
                since: now.wall,
                last: now.wall,
            },
        };

        group.keys += keys;
        group.messages += messages;
        group.last = now.wall;
        cx.put(Table::DeadLetterGroup, key.group.as_bytes(), &group.encode());
        Ok(())
    }

    /// What a recovered machine must agree with.
    #[must_use]
    pub fn durable(&self) -> Durable {
        Durable { messages: self.messages, keys: self.keys, selections: self.selections.clone() }
    }
}

impl NewDeadLetter<'_> {
    /// The context of the message; `None` if it does not come from a stream.
    #[must_use]
    pub fn context(&self) -> Option<Context> {
        if self.subject.is_empty() {
            return None;
        }

        // An event of another publisher can have its context in the body.
        let position = format!("{}:{}", self.stream, self.stream_seq);
        Some(match EventMessage::decode(self.subject, self.headers, self.payload, &position) {
            Ok(event) => event.context,
            Err(_) => Context::extract(|name| self.headers.get(name), &position),
        })
    }
}

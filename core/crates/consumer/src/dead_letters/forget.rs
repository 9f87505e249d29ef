//! Removes dead letters without applying them: those of a version of a view that is removed, and those of an erased
//! aggregate.
//!
//! If a key is in a selection, its removed messages count as superseded, and the key as released once it has none left.

use super::release::remove_from_group;
use super::rows::{KEYS, KeyRow};
use super::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, count_prefix};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::EventMessage;
use std::collections::BTreeMap;

impl DeadLetters {
    /// Counts the blocked keys of a consumer, up to `max`.
    pub fn keys_of(txn: &dyn ReadTxn, consumer: &str, max: u64) -> Result<u64, Halt> {
        Ok(count_prefix(txn, Table::DeadLetterKey, &DeadLetterKey::source_prefix(consumer), max)?)
    }

    /// Whether the event that erases an aggregate is a dead letter of this consumer.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn has_erasure(txn: &dyn ReadTxn, consumer: &str) -> Result<bool, Halt> {
        let all = DeadLetterKey(DeadLetterKey::source_prefix(consumer));
        Ok(Self::search_all(txn, &all, EventMessage::decode_erasure)?.is_some())
    }

    /// Removes at most `messages_max` dead letters of a consumer, in order, without applying them. Their subjects begin with
    /// `subjects`. Returns how many were removed.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn remove_of_consumer<I, O>(
        &mut self,
        now: Now,
        consumer: &str,
        subjects: &str,
        messages_max: u64,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<u64, Halt> {
        // Find the keys, and how many messages each one loses in this step.
        let prefix = [&DeadLetterKey::source_prefix(consumer), subjects.as_bytes()].concat();
        let mut found = Vec::new();
        let mut remaining = messages_max;
        for row in KEYS.rows(cx.txn(), &prefix) {
            let (key, row) = row?;
            if remaining == 0 {
                break;
            }

            let removed = row.messages.min(remaining);
            remaining -= removed;
            found.push((DeadLetterKey(key), row, removed));
        }

        self.remove_first_messages(now, found, cx)?;
        Ok(messages_max - remaining)
    }

    /// Removes all dead letters of a key, because their aggregate is erased.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn erase_key<I, O>(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        let Some(row) = Self::key_row(cx.txn(), key)? else { return Ok(()) };
        let messages = row.messages;
        cx.remove_copies(now);
        self.remove_first_messages(now, vec![(key.clone(), row, messages)], cx)
    }

    /// Removes the first message of a key, which its owner has applied without an operator.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn remove_applied<I, O>(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        let Some(row) = Self::key_row(cx.txn(), key)? else { return Ok(()) };
        self.remove_first_messages(now, vec![(key.clone(), row, 1)], cx)
    }

    /// Removes the given number of messages from each key.
    fn remove_first_messages<I, O>(
        &mut self,
        now: Now,
        found: Vec<(DeadLetterKey, KeyRow, u64)>,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<(), Halt> {
        // A step does not see its own writes, so each group is written once.
        let mut groups = BTreeMap::<String, (u64, u64)>::new();
        for (key, mut row, removed) in found {
            for position in row.first()..row.first() + removed {
                cx.delete(Table::DeadLetter, &key.row(position));
            }
            row.messages -= removed;
            self.messages -= removed;

            let is_free = row.messages == 0;
            let (group_keys, group_messages) = groups.entry(row.group.clone()).or_default();
            *group_keys += u64::from(is_free);
            *group_messages += removed;
            if is_free {
                self.keys -= 1;
                cx.delete(Table::DeadLetterKey, &key.0);
            } else {
                cx.put(Table::DeadLetterKey, &key.0, &row.encode());
            }

            if let Some(id) = row.selection
                && let Some(mut selection) = self.selections.get(&id).cloned()
            {
                selection.superseded += removed;
                if is_free {
                    selection.released += 1;
                    self.finish_key(now, id, &key, selection, cx);
                } else {
                    self.store_selection(id, selection, cx);
                }
            }
        }

        for (group, (keys, messages)) in groups {
            remove_from_group(&group, keys, messages, cx)?;
        }
        Ok(())
    }
}

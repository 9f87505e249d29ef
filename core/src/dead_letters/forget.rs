//! Counts the dead letters of a version of a view, and removes them with it.
//!
//! If a key was selected, the selection counts it as released, and its messages as superseded.

use super::release::remove_from_group;
use super::rows::KeyRow;
use super::{DeadLetterKey, DeadLetters};
use crate::cx::Cx;
use crate::halt::Halt;
use crate::store::{ReadTxn, Table, count_prefix, try_scan};
use crate::time::Now;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

impl DeadLetters {
    /// Counts the blocked keys of a consumer, up to `max`.
    pub(crate) fn keys_of(txn: &dyn ReadTxn, consumer: &str, max: u64) -> Result<u64, Halt> {
        Ok(count_prefix(txn, Table::DeadLetterKey, &DeadLetterKey::source_prefix(consumer), max)?)
    }

    /// Removes at most `messages_max` dead letters of a consumer, in order. Returns how many were removed.
    ///
    /// # Errors
    /// When a row cannot be read.
    pub fn forget<I, E>(
        &mut self,
        now: Now,
        consumer: &str,
        messages_max: u64,
        cx: &mut Cx<'_, I, E>,
    ) -> Result<u64, Halt> {
        let prefix = DeadLetterKey::source_prefix(consumer);
        let (mut found, mut remaining) = (Vec::new(), messages_max);
        try_scan(cx.txn(), Table::DeadLetterKey, &prefix, &mut |key, row| {
            if !key.starts_with(&prefix) || remaining == 0 {
                return Ok(ControlFlow::Break(()));
            }
            let row = KeyRow::decode(row)?;
            let removed = row.messages.min(remaining);
            remaining -= removed;
            found.push((DeadLetterKey(key.to_vec()), row, removed));
            Ok(ControlFlow::Continue(()))
        })?;
        // A step does not see its own writes, so each group is written once.
        let mut groups = BTreeMap::<String, (u64, u64)>::new();
        for (key, mut row, removed) in found {
            for position in row.first()..row.first() + removed {
                cx.delete(Table::DeadLetter, &key.row(position));
            }
            row.messages -= removed;
            self.messages -= removed;
            let is_free = row.messages == 0;
            let group = groups.entry(row.group.clone()).or_default();
            *group = (group.0 + u64::from(is_free), group.1 + removed);
            if is_free {
                self.keys -= 1;
                cx.delete(Table::DeadLetterKey, &key.0);
            } else {
                cx.put(Table::DeadLetterKey, &key.0, &row.encode());
            }
            let selection = row.selection.and_then(|id| Some((id, self.selections.get(&id).cloned()?)));
            if let Some((id, mut selection)) = selection {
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
        Ok(messages_max - remaining)
    }
}

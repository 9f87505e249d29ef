//! Invariants of the dead letters that are checked after a turn.
//!
//! The full check reads every dead letter. The check of changes reads the first and the last one of each changed key.

use super::registry::invariants;
use super::rows::{GROUPS, KEYS, KeyRow};
use super::selection::SelectionId;
use super::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::{CollectTree, invariant};
use std::collections::BTreeMap;

impl DeadLetters {
    /// Checks the invariants: the rows of a key have consecutive positions and are as many as the key counts; the
    /// counts of groups and selections are correct.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let mut messages = 0;
        let mut selected = BTreeMap::<SelectionId, u64>::new();
        let mut groups = BTreeMap::<String, (u64, u64)>::new();
        for row in KEYS.rows(txn, b"") {
            let (key, row) = row?;
            check_messages(txn, &key, &row)?;

            messages += row.messages;
            if let Some(selection) = row.selection {
                *selected.entry(selection).or_default() += 1;
            }
            let (group_keys, group_messages) = groups.entry(row.group).or_default();
            *group_keys += 1;
            *group_messages += row.messages;
        }
        invariant!(
            messages == self.messages,
            invariants::DEAD_1,
            "{messages} messages are in the table, but the count is {}",
            self.messages
        );

        let mut counted = BTreeMap::new();
        for row in GROUPS.rows(txn, b"") {
            let (group, row) = row?;
            counted.insert(String::from_utf8_lossy(&group).into_owned(), (row.keys, row.messages));
        }
        invariant!(groups == counted, invariants::DEAD_3, "blocked: {groups:?}; counted: {counted:?}");

        self.check_selections(&selected)
    }

    /// INV-DEAD-1: the messages of each key that a turn changed begin and end where its row says.
    ///
    /// # Errors
    /// [`Halt::Broken`] with the invariant that does not hold.
    pub fn check_changes(txn: &dyn ReadTxn, changed: &ChangedRows) -> Result<(), Halt> {
        for key in changed.keys(Table::DeadLetterKey) {
            let Some(row) = txn.get(Table::DeadLetterKey, key)? else { continue };
            let row = KeyRow::decode(row)?;
            let prefix = DeadLetterKey(key.to_vec()).prefix();
            let is_stored = |position: u64| {
                let message_key = [prefix.as_slice(), &position.to_be_bytes()].concat();
                txn.get(Table::DeadLetter, &message_key).map(|message| message.is_some())
            };

            let has_both_ends = row.messages == 0 || (is_stored(row.first())? && is_stored(row.next - 1)?);
            invariant!(
                has_both_ends && !is_stored(row.next)?,
                invariants::DEAD_1,
                "the messages of {} do not match its count of {}",
                String::from_utf8_lossy(key),
                row.messages
            );
        }
        Ok(())
    }

    /// INV-DEAD-4. `selected` is the number of blocked keys in each selection, by the table.
    fn check_selections(&self, selected: &BTreeMap<SelectionId, u64>) -> Result<(), Halt> {
        let waiting: BTreeMap<SelectionId, u64> = self
            .selections
            .iter()
            .filter(|(_, selection)| selection.left > 0)
            .map(|(id, selection)| (*id, selection.left))
            .collect_tree();
        invariant!(*selected == waiting, invariants::DEAD_4, "selected: {selected:?}; waiting: {waiting:?}");

        for (id, selection) in &self.selections {
            invariant!(
                selection.is_consistent(),
                invariants::DEAD_4,
                "the keys of {id} are not all accounted for: {selection:?}"
            );
        }
        Ok(())
    }
}

/// INV-DEAD-1: the messages of a key have consecutive positions, and are as many as its row counts.
fn check_messages(txn: &dyn ReadTxn, key: &[u8], row: &KeyRow) -> Result<(), Halt> {
    let prefix = DeadLetterKey(key.to_vec()).prefix();
    let mut next = row.first();
    let mut in_order = true;
    for key in Table::DeadLetter.keys(txn, &prefix, usize::MAX)? {
        in_order &= key[prefix.len()..] == next.to_be_bytes();
        next += 1;
    }

    let name = String::from_utf8_lossy(key);
    let stored = next - row.first();
    let counted = row.messages;
    invariant!(
        in_order && stored == counted,
        invariants::DEAD_1,
        "{name} has {stored} messages, but its count is {counted}"
    );
    Ok(())
}

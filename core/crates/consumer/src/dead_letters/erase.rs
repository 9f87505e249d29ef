//! Removes the dead letters of erased tenants.
//!
//! A key is removed with its messages, and the counts of its group and selection are updated. The machine must not run
//! at the same time, for it has these counts in memory.

use super::key::Subject;
use super::rows::{GROUPS, GroupRow, KEYS, KeyRow};
use super::selection::{Selection, SelectionId, SelectionState};
use super::{DeadLetterKey, DeadLetters};
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, WriteBatch};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::wire::subject::tenant_of;
use std::collections::BTreeMap;

/// Whether a tenant was erased.
type IsErased<'e> = &'e mut dyn FnMut(&TenantId) -> bool;

/// The progress of the removal.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cursor {
    /// The next key to look at.
    key: Vec<u8>,
    /// The next message of that key to remove.
    message: Vec<u8>,
}

/// The tenant of a key, if it has one.
fn tenant_of_key(key: &[u8]) -> Option<TenantId> {
    match Subject::parse(std::str::from_utf8(key).ok()?)? {
        Subject::Source { subject, .. } | Subject::Events { subject, .. } => tenant_of(&subject),
        Subject::Instance { tenant, .. } | Subject::Lane { tenant, .. } => Some(tenant),
    }
}

/// Removes about `rows_max` rows at most. Returns whether there are more.
///
/// # Errors
/// When a row cannot be read.
pub fn erase(
    now: Wall,
    is_erased: IsErased<'_>,
    cursor: &mut Cursor,
    rows_max: usize,
    txn: &dyn ReadTxn,
    batch: &mut WriteBatch,
) -> Result<bool, Halt> {
    let mut removed = 0;

    // What this step removes: keys and messages by group, and keys by selection.
    let mut groups = BTreeMap::<String, (u64, u64)>::new();
    let mut selections = BTreeMap::<SelectionId, u64>::new();

    while removed < rows_max {
        let Some((key, row)) = next_erased_key(is_erased, &cursor.key, txn)? else {
            subtract_counts(now, groups, selections, txn, batch)?;
            if removed > 0 {
                // The clean-up below must read the rows without those of this step, so it is left to the next one.
                cursor.key = END.to_vec();
                return Ok(true);
            }
            forget_selections(is_erased, txn, batch)?;
            remove_examples(txn, batch)?;
            return Ok(false);
        };

        // The step may end within this key. Its row stays until all its messages are gone.
        if let Some(message) = delete_messages(&key, cursor, &mut removed, rows_max, txn, batch)? {
            cursor.message = message;
            cursor.key = key.0;
            break;
        }

        batch.delete(Table::DeadLetterKey, &key.0);
        removed += 1;
        let (group_keys, group_messages) = groups.entry(row.group.clone()).or_default();
        *group_keys += 1;
        *group_messages += row.messages;
        if let Some(id) = row.selection {
            batch.delete(Table::RedriveKey, &id.member_key(&key));
            *selections.entry(id).or_default() += 1;
        }

        // With a zero byte appended, this is the smallest key after the removed one.
        cursor.key = key.0;
        cursor.key.push(0);
    }

    subtract_counts(now, groups, selections, txn, batch)?;
    Ok(true)
}

/// Deletes the messages of a key from the cursor on, until `removed` reaches `rows_max`. Returns the first one that is left.
fn delete_messages(
    key: &DeadLetterKey,
    cursor: &mut Cursor,
    removed: &mut usize,
    rows_max: usize,
    txn: &dyn ReadTxn,
    batch: &mut WriteBatch,
) -> Result<Option<Vec<u8>>, Halt> {
    let prefix = key.prefix();
    let from = std::mem::take(&mut cursor.message);

    for row in Table::DeadLetter.rows(txn, &prefix).starting_at(&from) {
        let (message_key, _) = row?;
        if *removed == rows_max {
            return Ok(Some(message_key));
        }
        batch.delete(Table::DeadLetter, &message_key);
        *removed += 1;
    }
    Ok(None)
}

/// After every key.
const END: &[u8] = &[0xFF];

fn next_erased_key(
    is_erased: IsErased<'_>,
    from: &[u8],
    txn: &dyn ReadTxn,
) -> Result<Option<(DeadLetterKey, KeyRow)>, Halt> {
    for row in Table::DeadLetterKey.rows(txn, b"").starting_at(from) {
        let (key, row) = row?;
        if tenant_of_key(&key).is_some_and(|tenant| is_erased(&tenant)) {
            return Ok(Some((DeadLetterKey(key), KEYS.decode(&row)?)));
        }
    }
    Ok(None)
}

/// Subtracts removed keys and messages from their groups. Selections count removed keys as given back.
fn subtract_counts(
    now: Wall,
    groups: BTreeMap<String, (u64, u64)>,
    selections: BTreeMap<SelectionId, u64>,
    txn: &dyn ReadTxn,
    batch: &mut WriteBatch,
) -> Result<(), Halt> {
    for (id, (keys, messages)) in groups {
        let Some(row) = txn.get(Table::DeadLetterGroup, id.as_bytes())? else { continue };
        let mut group = GroupRow::decode(row)?;
        group.keys = group.keys.saturating_sub(keys);
        group.messages = group.messages.saturating_sub(messages);
        if group.keys == 0 {
            batch.delete(Table::DeadLetterGroup, id.as_bytes());
        } else {
            batch.put(Table::DeadLetterGroup, id.as_bytes(), &group.encode());
        }
    }

    for (id, keys) in selections {
        let Some(row) = txn.get(Table::Redrive, &id.key())? else { continue };
        let mut selection = Selection::decode(row)?;
        let keys = keys.min(selection.left);
        selection.left -= keys;
        selection.given_back += keys;
        if selection.left == 0 && !selection.has_ended() {
            selection.doing = SelectionState::Ended { ended_at: now };
        }
        batch.put(Table::Redrive, &id.key(), &selection.encode());
    }
    Ok(())
}

/// Removes selections that are restricted to an erased tenant, for they name it.
fn forget_selections(is_erased: IsErased<'_>, txn: &dyn ReadTxn, batch: &mut WriteBatch) -> Result<(), Halt> {
    for (id, selection) in DeadLetters::selections(txn)? {
        if selection.tenant_id.is_some_and(|tenant| is_erased(&tenant)) {
            batch.delete(Table::Redrive, &id.key());
        }
    }
    Ok(())
}

/// An earlier release may have quoted a removed message as the example of a group.
fn remove_examples(txn: &dyn ReadTxn, batch: &mut WriteBatch) -> Result<(), Halt> {
    for row in GROUPS.rows(txn, b"") {
        let (id, group) = row?;
        if group.example != group.pattern {
            batch.put(Table::DeadLetterGroup, &id, &group.encode());
        }
    }
    Ok(())
}

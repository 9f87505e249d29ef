//! Long lists of work items in flight. Their items have rows of their own, so that the end of one costs the same however long
//! the list is.
//!
//! ```text
//! a `for` requests many items ─► one stays in the row of the instance, the others are stored apart
//! a stored item ends ──────────► it moves into the row
//! the item in the row ends ────► a stored one takes its place
//! ```
//!
//! So the row has one item in flight of each list, and it shows for which steps the instance waits. Code that needs every
//! item uses [`Instance::read`]. An instance that is being rebuilt takes all its items into its row.
//!
//! The rows are in `saga_done`. Those that a restart or a rebuild leaves behind are removed with their instance.
//!
//! Limit: compensations, and the commands of a timer that fired late, stay in the row.

use super::Instance;
use super::moved_work::{STORED_WORK, WORKS_KEPT};
use super::work::{Work, WorkState};
use crate::saga::{Owned, keys};
use cloudlysis_machine::wire::id::{CommandId, Name, derive_hex};
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table};
use serde::{Deserialize, Serialize};

/// A list with stored items.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct LongList {
    name: Name,
    /// The position of its first item. It is part of the keys.
    first: u64,
    /// The item that is in the row of the instance.
    in_row: CommandId,
    /// The number of stored items, at least one.
    stored: usize,
}

/// A stored item that must move into the row of its instance.
pub(crate) struct ListItem {
    /// The index of its list.
    list: usize,
    key: Vec<u8>,
    work: Work,
    /// It takes the place of the item in the row, which ends.
    is_successor: bool,
}

/// The prefix of the long list whose first item has this position.
fn list_prefix(instance: &[u8], restarts: u32, first: u64) -> Vec<u8> {
    Owned::LongLists.key(instance, &[&restarts.to_be_bytes()[..], &keys::position(first)].concat())
}

/// An item of the list with this prefix. The id is hashed, because it would make the longest key too long.
fn item_key(list: &[u8], id: &CommandId) -> Vec<u8> {
    [list, derive_hex(&[id.as_str()]).as_bytes()].concat()
}

/// Reads `count` items of the list with this prefix.
fn read_items(txn: &dyn ReadTxn, prefix: &[u8], count: usize) -> Result<Vec<Work>> {
    let items = STORED_WORK.page(txn, prefix, b"", count)?.into_values();
    if items.len() < count {
        return Err(Table::SagaDone.corrupt("an item of a list is missing"));
    }
    Ok(items)
}

/// The instance with this key, if it has long lists. The rows of nearly all others are not decoded.
pub(crate) fn with_long_lists(txn: &dyn ReadTxn, key: &[u8]) -> Result<Option<Instance>> {
    if !Owned::LongLists.exist(key, txn)? {
        return Ok(None);
    }

    let instance = txn.get(Table::Saga, key)?.map(Instance::decode).transpose()?;
    Ok(instance.filter(|instance| !instance.long_lists.is_empty()))
}

/// Makes an instance forget its long lists. Their rows can then be removed in several commits.
pub(crate) fn detach(key: &[u8], cx: &mut StoreCx<'_>) -> Result<()> {
    if let Some(instance) = with_long_lists(cx.txn(), key)? {
        cx.put(Table::Saga, key, &Instance { long_lists: Vec::new(), ..instance }.encode());
    }
    Ok(())
}

impl Instance {
    /// Reads the instance with this key, with all its work items in flight.
    pub fn read(txn: &dyn ReadTxn, key: &[u8]) -> Result<Option<Self>> {
        let Some(row) = txn.get(Table::Saga, key)? else { return Ok(None) };
        Self::decode(row)?.with_list_items(txn, key).map(Some)
    }

    /// Moves the items of its long lists into [`works`](Self::works). Their rows stay. `key` is that of its row.
    pub fn with_list_items(mut self, txn: &dyn ReadTxn, key: &[u8]) -> Result<Self> {
        for list in std::mem::take(&mut self.long_lists) {
            let prefix = list_prefix(key, self.restarts, list.first);
            self.works.extend(read_items(txn, &prefix, list.stored)?);
            self.works.sort_by_key(|work| work.nth);
        }
        Ok(self)
    }

    /// The number of stored items whose name is wanted.
    pub(crate) fn list_items(&self, is_wanted: impl Fn(&Name) -> bool) -> usize {
        self.long_lists.iter().filter(|list| is_wanted(&list.name)).map(|list| list.stored).sum()
    }

    /// Moves the items of new long lists out of the row, before that is written.
    pub(crate) fn store_long_lists(&mut self, key: &[u8], cx: &mut StoreCx<'_>) -> Result<()> {
        if self.rebuild.is_some() || self.works.len() <= WORKS_KEPT {
            return Ok(());
        }

        let mut moved = Vec::new();
        let mut new_lists = Vec::new();
        for items in self.works.chunk_by(|one, next| self.are_of_one_new_list(one, next)) {
            let [first, .., last] = items else { continue };
            if items.len() <= WORKS_KEPT || items.iter().any(|work| self.awaited_commands.contains(&work.id))
            {
                continue;
            }

            // A list that was taken into the row has left its rows behind.
            let prefix = list_prefix(key, self.restarts, first.nth);
            Table::SagaDone.delete_all(&prefix, cx)?;
            for work in &items[1..] {
                STORED_WORK.put(&item_key(&prefix, &work.id), work, cx);
            }

            moved.push(first.nth + 1..=last.nth);
            new_lists.push(LongList {
                name: first.name.clone(),
                first: first.nth,
                in_row: first.id.clone(),
                stored: items.len() - 1,
            });
        }

        self.works.retain(|work| !moved.iter().any(|positions| positions.contains(&work.nth)));
        self.long_lists.append(&mut new_lists);
        Ok(())
    }

    /// Whether two adjacent items belong to the same new list.
    fn are_of_one_new_list(&self, one: &Work, next: &Work) -> bool {
        let can_move = |work: &Work| {
            work.state == WorkState::InFlight
                && !work.compensates
                && work.rows.is_none()
                && self.long_lists.iter().all(|list| list.in_row != work.id)
        };
        can_move(one) && can_move(next) && one.name == next.name && one.handed_over == next.handed_over
    }

    /// The stored item that must move into the row before the item with this id ends. `None` if that is of no long list.
    pub(crate) fn item_to_move(
        &self,
        txn: &dyn ReadTxn,
        key: &[u8],
        id: &CommandId,
    ) -> Result<Option<ListItem>> {
        for (index, list) in self.long_lists.iter().enumerate() {
            let prefix = list_prefix(key, self.restarts, list.first);
            let is_successor = list.in_row == *id;
            let work = if is_successor {
                read_items(txn, &prefix, 1)?.pop()
            } else {
                STORED_WORK.get(txn, &item_key(&prefix, id))?
            };

            if let Some(work) = work {
                let key = item_key(&prefix, &work.id);
                return Ok(Some(ListItem { list: index, key, work, is_successor }));
            }
        }
        Ok(None)
    }

    /// Moves an item into the row. Returns the key of its own row, which the caller deletes when it writes the instance.
    pub(crate) fn move_into_row(&mut self, item: ListItem) -> Vec<u8> {
        let list = &mut self.long_lists[item.list];
        list.stored -= 1;
        if item.is_successor {
            list.in_row = item.work.id.clone();
        }
        self.long_lists.retain(|list| list.stored > 0);

        let at = self.works.partition_point(|other| other.nth < item.work.nth);
        self.works.insert(at, item.work);
        item.key
    }
}

//! Where the entries of a history are stored: a first part without a gap, and then a ring with the newest ones.
//!
//! The ring has two halves, at the positions after the first part. When the current half is full, the other one is deleted and
//! filled again. So no entry has to be read to make room.
//!
//! Limits: a half has [`HALF_ENTRIES_MAX`] entries and [`HALF_BYTES_MAX`], but at least one entry.

use crate::saga::Owned;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{StoreCx, Table};
use cloudlysis_manifest::program::contract::WorkItem;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The maximum number of entries of one instance.
pub const ENTRIES_MAX: u16 = 1_000;
/// Their maximum size together.
pub const BYTES_MAX: usize = 1 << 20;
const HALF_ENTRIES_MAX: u16 = 500;
const HALF_BYTES_MAX: usize = BYTES_MAX / 2;

/// A work item in an entry.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct RequestedWork {
    #[serde(flatten)]
    pub work: WorkItem,
    /// The step that it compensates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undoes: Option<Name>,
}

/// How much of the history of an instance is stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) entries: u16,
    bytes: usize,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) truncated: bool,
    #[serde(default, skip_serializing_if = "Newest::is_empty")]
    pub(crate) newest: Newest,
}

/// The key of an entry in the history of the instance that has this key.
pub(crate) fn entry_key(instance: &[u8], position: u16) -> Vec<u8> {
    Owned::History.key(instance, &position.to_be_bytes())
}

impl Extent {
    /// Stages the row of the next entry. `key` is the key of the instance.
    pub(crate) fn add(&mut self, key: &[u8], row: &[u8], cx: &mut StoreCx<'_>) {
        self.truncated |= self.entries == ENTRIES_MAX || self.bytes + row.len() > BYTES_MAX;
        if self.truncated {
            return self.newest.add(key, row, cx);
        }

        cx.put(Table::SagaHistory, &entry_key(key, self.entries), row);
        self.entries += 1;
        self.bytes += row.len();
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Newest {
    /// Whether the second half is the current one.
    is_in_second: bool,
    /// The number of entries in the other half.
    earlier: u16,
    current: u16,
    current_bytes: usize,
}

impl Newest {
    const fn is_empty(&self) -> bool {
        self.current == 0
    }

    /// The positions of the entries, oldest first.
    pub(crate) fn positions(self) -> impl Iterator<Item = u16> {
        self.earlier_half().chain(self.current_half())
    }

    fn earlier_half(self) -> Range<u16> {
        half(!self.is_in_second, self.earlier)
    }

    fn current_half(self) -> Range<u16> {
        half(self.is_in_second, self.current)
    }

    /// Stages the row of an entry. `key` is the key of the instance.
    fn add(&mut self, key: &[u8], row: &[u8], cx: &mut StoreCx<'_>) {
        let is_full = self.current == HALF_ENTRIES_MAX || self.current_bytes + row.len() > HALF_BYTES_MAX;
        if is_full && !self.is_empty() {
            for position in self.earlier_half() {
                cx.delete(Table::SagaHistory, &entry_key(key, position));
            }
            *self = Self { is_in_second: !self.is_in_second, earlier: self.current, ..Self::default() };
        }

        cx.put(Table::SagaHistory, &entry_key(key, self.current_half().end), row);
        self.current += 1;
        self.current_bytes += row.len();
    }
}

fn half(is_second: bool, entries: u16) -> Range<u16> {
    let start = ENTRIES_MAX + if is_second { HALF_ENTRIES_MAX } else { 0 };
    start..start + entries
}

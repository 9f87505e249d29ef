//! The newest entries of a history whose first part is full.
//!
//! They are stored in two halves, at the positions after the first part. When the current half is full, the other one is
//! deleted and filled again. So no entry has to be read to make room.
//!
//! Limits: a half has [`HALF_ENTRIES_MAX`] entries and [`HALF_BYTES_MAX`], but at least one entry.

use super::{BYTES_MAX, ENTRIES_MAX};
use crate::saga::keys;
use cloudlysis_machine::{StoreCx, Table};
use serde::{Deserialize, Serialize};
use std::ops::Range;

const HALF_ENTRIES_MAX: u16 = 500;
const HALF_BYTES_MAX: usize = BYTES_MAX / 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct Newest {
    /// Whether the second half is the current one.
    is_in_second: bool,
    /// The number of entries in the other half.
    earlier: u16,
    current: u16,
    current_bytes: usize,
}

impl Newest {
    pub(super) const fn is_empty(&self) -> bool {
        self.current == 0
    }

    /// The positions of the entries, oldest first.
    pub(super) fn positions(self) -> impl Iterator<Item = u16> {
        self.earlier_half().chain(self.current_half())
    }

    fn earlier_half(self) -> Range<u16> {
        half(!self.is_in_second, self.earlier)
    }

    fn current_half(self) -> Range<u16> {
        half(self.is_in_second, self.current)
    }

    /// Stages the row of an entry. `key` is the key of the instance.
    pub(super) fn add(&mut self, key: &[u8], row: &[u8], cx: &mut StoreCx<'_>) {
        let is_full = self.current == HALF_ENTRIES_MAX || self.current_bytes + row.len() > HALF_BYTES_MAX;
        if is_full && !self.is_empty() {
            for position in self.earlier_half() {
                cx.delete(Table::SagaHistory, &keys::saga_history(key, position));
            }
            *self = Self { is_in_second: !self.is_in_second, earlier: self.current, ..Self::default() };
        }

        cx.put(Table::SagaHistory, &keys::saga_history(key, self.current_half().end), row);
        self.current += 1;
        self.current_bytes += row.len();
    }
}

fn half(is_second: bool, entries: u16) -> Range<u16> {
    let start = ENTRIES_MAX + if is_second { HALF_ENTRIES_MAX } else { 0 };
    start..start + entries
}

//! How far a store has got in its journal, and what the journal has up to there.
//!
//! Owners and followers compute it from the same entries. It is a row in `meta`, which is committed with the rows of those
//! entries, and is not replicated.
//!
//! - INV-JRN-3: a complete store equals the journal up to its position.
//! - INV-JRN-8: when a tenant counts as erased, no message of the journal has its rows.

use crate::Config;
use crate::message::{Hash, Kind, ProcessId};
use crate::registry::faults;
use crate::split;
use cloudlysis_machine::store::ERASED_AT;
use cloudlysis_machine::store::encoding::{self, DecodeError};
use cloudlysis_machine::{Halt, InjectedFaults, ReadTxn, Table, Wall, Write, WriteBatch, json};
use serde::{Deserialize, Serialize};

const POSITION: &[u8] = b"journal_position";
/// The beginning of the keys in `meta` that describe one data directory. The local journal has such a row too.
const LOCAL_PREFIX: &[u8] = b"journal_";
/// The row that is written with the last removed rows of a tenant.
const TENANT_ERASED_AT: &[u8] = b"tenant_erased_at";

/// A message of the journal.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Link {
    pub seq: u64,
    pub hash: Hash,
}

/// A claim, a turn or a part of a copy: one or more messages in a row.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    pub(crate) term: u64,
    pub(crate) writer: ProcessId,
    pub(crate) writes: Vec<u8>,
    /// The size of its messages.
    pub(crate) stored_bytes: u64,
}

/// A copy of the store in the journal.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct StoreCopy {
    /// The sequence of its first message.
    pub(crate) began: u64,
    pub(crate) stored_bytes: u64,
    /// The table and the key of its last row.
    pub(crate) cursor: Option<(String, Vec<u8>)>,
    /// [`Position::erased_at`] when it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) erased_at: Option<Wall>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Position {
    /// The id of the stream.
    pub journal: String,
    /// The last message of the last entry that the store has. Before the first claim its sequence is 0.
    pub last: Link,
    /// Whether the store has all rows: it began the journal, or has read a whole copy.
    pub is_complete: bool,
    /// The number of claims.
    pub term: u64,
    /// Set by `partition detach` when the store has everything, and the stream may be deleted.
    pub is_detached: bool,
    /// Whether it is the store of a child that still follows its parent.
    #[serde(default)]
    pub is_of_parent: bool,
    /// Whether a child may still need the messages of this journal.
    #[serde(default)]
    pub(crate) has_unfinished_split: bool,
    /// The last message that this directory knows to be stored. It can be ahead of the store.
    pub(crate) confirmed: Link,
    /// Whether the store began the journal with work of its own.
    pub(crate) had_work: bool,
    /// The writer of the last entry, and whether that entry is a release.
    pub(crate) writer: ProcessId,
    pub(crate) is_released: bool,
    /// The process that has committed this row.
    pub(crate) saved_by: ProcessId,
    /// The last complete copy.
    pub(crate) copy: Option<StoreCopy>,
    pub(crate) unfinished_copy: Option<StoreCopy>,
    /// The size of the turns since the last copy began.
    pub(crate) turn_bytes: u64,
    /// The sequences of the last turns that removed rows of an erased aggregate, and of an erased tenant.
    pub(crate) aggregate_erased: u64,
    pub(crate) tenant_erased: u64,
    /// The latest time at which a turn has removed such rows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) erased_at: Option<Wall>,
    /// No message before this sequence is stored.
    pub(crate) first: u64,
}

/// Whether a row describes one data directory. Such rows are not copied or restored.
#[must_use]
pub fn is_local_row(table: Table, key: &[u8]) -> bool {
    table == Table::Meta && key.starts_with(LOCAL_PREFIX)
}

/// Stages the record that all rows of a tenant are removed. Then the owner replaces the journal by a copy, and followers
/// rewrite their files.
pub fn record_erased_tenant(now: Wall, batch: &mut WriteBatch) {
    for key in [TENANT_ERASED_AT, ERASED_AT] {
        batch.put(Table::Meta, key, &now.as_ms().to_be_bytes());
    }
}

/// Whether a replica of the child with this journal must follow the parent, as long as the child has its first message.
///
/// A store of any other journal is kept: it may be the last one of a partition whose journal was lost.
#[must_use]
pub fn needs_parent(position: Option<&Position>, journal: &str) -> bool {
    position.is_none_or(|position| {
        position.is_of_parent || (position.journal == journal && !position.is_complete)
    })
}

impl Position {
    /// The position of an empty store before a message that follows `last`.
    pub(crate) fn before(last: Link, config: &Config) -> Self {
        Self {
            journal: config.journal.clone(),
            last,
            is_complete: false,
            term: 0,
            is_detached: false,
            is_of_parent: config.child.is_some(),
            has_unfinished_split: false,
            confirmed: last,
            had_work: false,
            writer: config.process,
            is_released: false,
            saved_by: config.process,
            copy: None,
            unfinished_copy: None,
            turn_bytes: 0,
            aggregate_erased: 0,
            tenant_erased: 0,
            erased_at: None,
            first: 0,
        }
    }

    /// The position of a child's store before its first claim. `split` is the message of its parent.
    pub(crate) fn of_child(journal: String, split: Hash, config: &Config) -> Self {
        let before = Self::before(Link { seq: 0, hash: split }, config);
        Self { journal, is_complete: true, is_of_parent: false, is_released: true, ..before }
    }

    /// Whether its rows came from a journal. Then it must not begin another one, because they may be outdated.
    #[must_use]
    pub const fn has_followed(&self) -> bool {
        self.last.seq > 0 || self.is_released
    }

    /// `None` if the store has never read a journal in a stream.
    ///
    /// # Errors
    /// If the row cannot be read.
    pub fn read(txn: &dyn ReadTxn) -> Result<Option<Self>, Halt> {
        let position = txn.get(Table::Meta, POSITION)?.map(json::decode).transpose();
        position.map_err(|error| Table::Meta.corrupt(error))
    }

    pub fn stage(&self, batch: &mut WriteBatch) {
        batch.put(Table::Meta, POSITION, &json::encode(self));
    }

    pub fn stage_removal(batch: &mut WriteBatch) {
        batch.delete(Table::Meta, POSITION);
    }

    /// Whether the journal may still have rows of an erased tenant.
    #[must_use]
    pub fn has_erased_tenant(&self, faults: InjectedFaults) -> bool {
        // Injected fault: the rows count as removed when the store no longer has them.
        self.tenant_erased >= self.first.max(1) && !faults.has(faults::JOURNAL_ERASES_EARLY)
    }

    /// Whether the journal may still have rows that were erased at this time.
    #[must_use]
    pub fn has_rows_erased_at(&self, at: Wall) -> bool {
        let is_replaced = |copy: &StoreCopy| copy.erased_at >= Some(at) && copy.began <= self.first;
        self.aggregate_erased >= self.first.max(1) && !self.copy.as_ref().is_some_and(is_replaced)
    }

    /// Moves behind an entry that ends with the message `last`.
    pub(crate) fn add(&mut self, entry: &Entry, last: Link) -> Result<(), DecodeError> {
        // Nothing changes if the writes cannot be read.
        let mut last_row = None;
        let mut erases_aggregate = false;
        let mut erases_tenant = false;
        let mut erased_at = self.erased_at;
        let mut has_unfinished_split = self.has_unfinished_split;
        for write in encoding::decode(&entry.writes) {
            match write? {
                Write::Put { table, key, value } => {
                    last_row = Some((table, key));
                    if table == Table::Meta && key == ERASED_AT {
                        erases_aggregate = true;
                        erased_at = erased_at
                            .max(value.first_chunk().map(|ms| Wall::from_ms(u64::from_be_bytes(*ms))));
                    }
                    erases_tenant |= table == Table::Meta && key == TENANT_ERASED_AT;
                    has_unfinished_split |= table == Table::Meta && key == split::KEY;
                }
                Write::Delete { table, key } => {
                    has_unfinished_split &= table != Table::Meta || key != split::KEY
                }
            }
        }
        self.has_unfinished_split = has_unfinished_split;
        self.erased_at = erased_at;

        match entry.kind {
            Kind::Claim | Kind::Release | Kind::Split => {}
            Kind::Turn => {
                self.turn_bytes += entry.stored_bytes;
                self.aggregate_erased = if erases_aggregate { last.seq } else { self.aggregate_erased };
                self.tenant_erased = if erases_tenant { last.seq } else { self.tenant_erased };
            }
            Kind::CopyBegin => {
                self.unfinished_copy =
                    Some(StoreCopy { began: last.seq, stored_bytes: 0, cursor: None, erased_at });
                self.turn_bytes = 0;
            }
            Kind::CopyRows => {
                if let Some(copy) = &mut self.unfinished_copy {
                    copy.stored_bytes += entry.stored_bytes;
                    copy.cursor = last_row.map(|(table, key)| (table.name().to_owned(), key.to_vec()));
                }
            }
            Kind::CopyEnd => {
                if let Some(copy) = self.unfinished_copy.take() {
                    self.copy = Some(StoreCopy { cursor: None, ..copy });
                    self.is_complete = true;
                }
            }
        }

        self.last = last;
        self.note_confirmed(last);
        self.term = entry.term;
        self.writer = entry.writer;
        self.is_released = matches!(entry.kind, Kind::Release | Kind::Split);
        self.is_detached = false;
        Ok(())
    }

    pub(crate) const fn note_confirmed(&mut self, link: Link) {
        if link.seq > self.confirmed.seq {
            self.confirmed = link;
        }
    }
}

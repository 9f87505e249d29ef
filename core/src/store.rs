//! The interface of the local transactional store, and the list of its tables.
//!
//! - [`ReadTxn`] is what a machine may read: the committed rows with the writes of earlier steps of the same turn.
//! - [`WriteBatch`] contains the writes of one step as plain data.
//! - [`Txn`] and [`Store`] are for the [`Driver`](crate::Driver) only; machines never use them.
//!
//! Two adapters implement them: `io-nats` with LMDB, `io-sim` with a store that can crash.

pub mod memory;
mod of_tenant;

pub(crate) use of_tenant::OfTenant;

use crate::halt::{Halt, StoreFault};
use std::fmt;
use std::ops::{ControlFlow, Range};

/// Longest key in bytes; the limit is LMDB's default. Keys are checked where they are built
/// ([`wire::keys`](crate::wire::keys)).
pub const KEY_BYTES_MAX: usize = 511;

/// Largest value of a row in bytes: the largest payload and the record around it.
pub const VALUE_BYTES_MAX: usize = 4 << 20;

macro_rules! tables {
    ($($(#[$doc:meta])* $table:ident = $name:literal,)*) => {
        /// Every table of every machine. Its name is the name of the LMDB database and is never reused.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
        pub enum Table { $($(#[$doc])* $table,)* }

        impl Table {
            /// All of them, in the order of declaration.
            pub const ALL: &'static [Self] = &[$(Self::$table,)*];

            /// Its name on disk.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$table => $name,)* }
            }
        }
    };
}

tables! {
    /// `incarnation` → how often this store was recovered; written by the driver.
    Meta = "meta",
    /// Stream and consumer → incarnation of the stream and the last sequence applied.
    Checkpoint = "checkpoint",
    /// Aggregate → state, version and last sequence.
    Aggregate = "aggregate",
    /// Aggregate and command id → the position of its events.
    Command = "command",
    /// Aggregate and command id → a recorded refusal; aggregate → the most recent unrecorded refusals.
    Refusal = "refusal",
    /// View and view id → the row.
    View = "view",
    /// View and aggregate → the last version applied.
    ViewSource = "view_source",
    /// Saga instance → its state and work items.
    Saga = "saga",
    /// Hash → a definition that running saga instances were started with.
    SagaDefinition = "saga_definition",
    /// Hash → how many running saga instances were started with that definition.
    SagaPinned = "saga_pinned",
    /// Open saga instance and cause → marks that the cause was applied. Lists use it as the index of open instances.
    SagaCause = "saga_cause",
    /// Saga instance and position → an input that waits because the instance is paused.
    SagaHeld = "saga_held",
    /// Saga instance, life and position → a finished work item that is compensated if the instance compensates.
    SagaDone = "saga_done",
    /// Saga instance and position → what the instance received, and what it decided.
    SagaHistory = "saga_history",
    /// Tenant and saga → the last event that had been read when an instance was removed.
    SagaForgotten = "saga_forgotten",
    /// Command of a saga that is being rebuilt → the work item, until the event stream shows its end or was read
    /// completely.
    History = "history",
    /// Kind, time and row → a finished saga instance or effect, until its retention is over.
    Ended = "ended",
    /// Tenant, view or saga, and position → a message that waits until its tenant's next time slice.
    Deferred = "deferred",
    /// Position → an outbox entry: work that is not delivered yet.
    Outbox = "outbox",
    /// Effect command → the state of the effect.
    Effect = "effect",
    /// Position → a command whose effect is not finished.
    EffectOpen = "effect_open",
    /// Effects that need manual action, by the keys of their rows.
    EffectNeedsAttention = "effect_parked",
    /// Time and timer → the timer, in the order in which timers are due.
    TimerDue = "timer_due",
    /// Timer → when it is due.
    Timer = "timer",
    /// Schedule and tenant → the progress of the schedule.
    Recurring = "schedule",
    /// Blocked key and position → the dead letter.
    DeadLetter = "parked",
    /// Blocked key → how many dead letters it has, and why.
    DeadLetterKey = "parked_key",
    /// Cause → how many keys are blocked and how many messages are dead letters because of it.
    DeadLetterGroup = "parked_group",
    /// Selection of blocked keys → what an operator does with them, and the progress.
    Redrive = "redrive",
    /// Selection and blocked key → the key is not processed yet.
    RedriveKey = "redrive_key",
    /// Stream → configuration and identity (NATS server).
    JsStream = "js_stream",
    /// Stream and sequence → message (NATS server).
    JsMessage = "js_message",
    /// Stream and consumer → configuration, and state at its last flush (NATS server).
    JsConsumer = "js_consumer",
    /// Stream and sequence → when the scheduled message is due next, once it was due (NATS server).
    JsSchedule = "js_schedule",
    /// Tenant, index, values and id of a view row → the length of the id.
    ViewIndex = "view_index",
    /// Stream, run and part → the subjects and sizes of older messages (NATS server).
    JsIndex = "js_index",
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Called with the key and value of each row of a scan; `Break` ends the scan.
pub type Visit<'v> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'v;

/// Like [`Visit`], but an error ends the scan too.
pub type TryVisit<'v> = dyn FnMut(&[u8], &[u8]) -> Result<ControlFlow<()>, Halt> + 'v;

/// What a machine may read.
pub trait ReadTxn {
    /// The row under exactly this key.
    ///
    /// # Errors
    /// When the store cannot be read; the turn halts.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<&[u8]>, StoreFault>;

    /// Rows in key order from `from` (inclusive) until `visit` breaks or the table ends.
    ///
    /// The scan itself has no limit: `visit` must break.
    ///
    /// # Errors
    /// When the store cannot be read; the turn halts.
    fn scan(&self, table: Table, from: &[u8], visit: &mut Visit<'_>) -> Result<(), StoreFault>;

    /// Like [`scan`](Self::scan), but only the keys. A store that must read its values from disk should replace it.
    ///
    /// # Errors
    /// As [`scan`](Self::scan).
    fn scan_keys(
        &self,
        table: Table,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StoreFault> {
        self.scan(table, from, &mut |key, _| visit(key))
    }

    /// The rows in a range, the last one first, until `visit` breaks. This default copies the whole range, so a store that
    /// answers queries must replace it.
    ///
    /// # Errors
    /// As [`scan`](Self::scan).
    fn scan_backwards(
        &self,
        table: Table,
        range: Range<&[u8]>,
        visit: &mut Visit<'_>,
    ) -> Result<(), StoreFault> {
        let mut rows = Vec::new();
        self.scan(table, range.start, &mut |key, value| {
            if key >= range.end {
                return ControlFlow::Break(());
            }
            rows.push((key.to_vec(), value.to_vec()));
            ControlFlow::Continue(())
        })?;
        let _ = rows.iter().rev().try_for_each(|(key, value)| visit(key, value));
        Ok(())
    }
}

/// An open transaction. Reads include the writes that were applied to it.
pub trait Txn: ReadTxn {
    /// Applies a step's writes.
    ///
    /// # Errors
    /// When the store is full or fails. The turn halts, and none of its writes are kept.
    fn apply(&mut self, batch: &WriteBatch) -> Result<(), StoreFault>;

    /// Commits all applied writes. After `Ok` they survive a power cut.
    ///
    /// # Errors
    /// [`StoreFault::CommitUnknown`] when the writes may have been committed. After any other error they were not.
    fn commit(self) -> Result<(), StoreFault>;
}

/// A store with one writer at a time.
pub trait Store {
    /// The transaction type. Dropping a transaction without commit discards its writes.
    type Txn<'s>: Txn
    where
        Self: 's;

    /// Opens the write transaction.
    ///
    /// # Errors
    /// When the store cannot be opened for writing.
    fn begin(&mut self) -> Result<Self::Txn<'_>, StoreFault>;
}

/// One staged change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Write<'b> {
    /// Inserts or replaces a row.
    Put { table: Table, key: &'b [u8], value: &'b [u8] },
    /// Removes a row if it exists.
    Delete { table: Table, key: &'b [u8] },
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Op {
    table: Table,
    key: Range<usize>,
    value: Option<Range<usize>>,
}

/// The writes of one step, in order. All share one buffer, so that staging a row does not allocate.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct WriteBatch {
    bytes: Vec<u8>,
    ops: Vec<Op>,
}

impl WriteBatch {
    /// Stages an insert or replacement.
    pub fn put(&mut self, table: Table, key: &[u8], value: &[u8]) {
        debug_assert!(!key.is_empty() && key.len() <= KEY_BYTES_MAX, "{table}: key of {} bytes", key.len());
        let key = self.store(key);
        let value = self.store(value);
        self.ops.push(Op { table, key, value: Some(value) });
    }

    /// Stages a removal. The row need not exist.
    pub fn delete(&mut self, table: Table, key: &[u8]) {
        let key = self.store(key);
        self.ops.push(Op { table, key, value: None });
    }

    /// The writes in the order they were staged.
    pub fn iter(&self) -> impl Iterator<Item = Write<'_>> {
        self.ops.iter().map(|op| {
            let key = &self.bytes[op.key.clone()];
            match &op.value {
                Some(value) => Write::Put { table: op.table, key, value: &self.bytes[value.clone()] },
                None => Write::Delete { table: op.table, key },
            }
        })
    }

    /// Whether nothing was staged.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Removes all writes and keeps the buffers.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ops.clear();
    }

    fn store(&mut self, bytes: &[u8]) -> Range<usize> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(bytes);
        start..self.bytes.len()
    }
}

/// Rows whose key begins with `prefix`, in key order, until `visit` breaks.
///
/// # Errors
/// As [`ReadTxn::scan`].
pub fn scan_prefix(
    txn: &dyn ReadTxn,
    table: Table,
    prefix: &[u8],
    visit: &mut Visit<'_>,
) -> Result<(), StoreFault> {
    txn.scan(table, prefix, &mut |key, value| {
        if key.starts_with(prefix) { visit(key, value) } else { ControlFlow::Break(()) }
    })
}

/// Counts the rows whose key begins with `prefix`, up to `max`.
pub(crate) fn count_prefix(
    txn: &dyn ReadTxn,
    table: Table,
    prefix: &[u8],
    max: u64,
) -> Result<u64, StoreFault> {
    let mut count = 0;
    scan_prefix(txn, table, prefix, &mut |_, _| {
        count += 1;
        if count < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(count)
}

/// Rows in key order from `from` until `visit` breaks or fails. The first error is returned.
///
/// # Errors
/// As [`ReadTxn::scan`], and the errors of `visit`.
pub fn try_scan(txn: &dyn ReadTxn, table: Table, from: &[u8], visit: &mut TryVisit<'_>) -> Result<(), Halt> {
    let mut failed = None;
    txn.scan(table, from, &mut |key, row| {
        visit(key, row).unwrap_or_else(|halt| {
            failed = Some(halt);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_gives_back_what_was_staged_in_order() {
        let mut batch = WriteBatch::default();
        batch.put(Table::Meta, b"a", b"1");
        batch.delete(Table::Outbox, b"b");
        batch.put(Table::Meta, b"a", b"");
        let writes: Vec<_> = batch.iter().collect();
        assert_eq!(
            writes,
            [
                Write::Put { table: Table::Meta, key: b"a", value: b"1" },
                Write::Delete { table: Table::Outbox, key: b"b" },
                Write::Put { table: Table::Meta, key: b"a", value: b"" },
            ]
        );
        batch.clear();
        assert!(batch.is_empty());
    }

    #[test]
    fn table_names_are_unique() {
        let names: std::collections::BTreeSet<_> = Table::ALL.iter().map(|table| table.name()).collect();
        assert_eq!(names.len(), Table::ALL.len());
    }
}

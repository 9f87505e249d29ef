//! Checks a store beside its running machine, one page at a time: its rows can be read, and agree with their indexes.
//!
//! Each row is compared only with rows of the same snapshot. So every page can have a short snapshot of its own, and the
//! machine can commit between two pages. Counts of whole tables would need one long snapshot, and are not checked.
//!
//! The store of a projection node has only the tables of dead letters among those that are checked here.
//!
//! Limits: a page ends after the number of rows that its caller allows, or after 4 MiB.

use super::Runner;
use super::check::check_is_finished;
use crate::saga::{Incoming, Instance, Sagas, history, keys};
use crate::schedule::{Timer, Timers};
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_delivery::effect::{self, LedgerRow};
use cloudlysis_delivery::outbox;
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{KEY_BYTES_MAX, ReadTxn, Table, WriteBatch, try_scan};
use std::ops::ControlFlow;

const PAGE_BYTES_MAX: usize = 4 << 20;

/// Checks one row, given its key and its value.
type CheckRow = fn(&dyn ReadTxn, &[u8], &[u8]) -> Result<(), Halt>;

/// The tables in the order in which they are checked. A start reads the definitions, schedules and deferred messages.
const TABLES: [(Table, CheckRow); 11] = [
    (Table::Saga, instance),
    (Table::SagaDone, |txn, key, _| Sagas::check_owner_of_stored_work(txn, key)),
    (Table::SagaHeld, held_message),
    (Table::SagaHistory, |_, _, row| history::Entry::decode(row).map(drop)),
    (Table::Ended, |txn, key, _| check_is_finished(txn, key)),
    (Table::Outbox, |_, _, row| outbox::Row::decode(row).map(drop)),
    (Table::Effect, |_, _, row| LedgerRow::decode(row).map(drop)),
    (Table::EffectOpen, |txn, key, row| effect::check_is_open(txn, keys::parse_position(key), row).map(drop)),
    (Table::EffectNeedsAttention, |txn, key, _| effect::check_needs_attention(txn, key)),
    (Table::TimerDue, timer),
    (Table::DeadLetterKey, |txn, key, _| {
        DeadLetters::check_changes(txn, &one_row(Table::DeadLetterKey, key))
    }),
];

/// The row at which a page begins. The default is the beginning of the store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cursor {
    /// An index into the list of tables.
    table: u8,
    key: Vec<u8>,
}

impl Cursor {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&[self.table][..], &self.key[..]].concat()
    }

    /// Returns `None` if the bytes are not a cursor. No bytes are the beginning of the store.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let Some((&table, key)) = bytes.split_first() else { return Some(Self::default()) };
        let is_valid = usize::from(table) < TABLES.len() && key.len() <= KEY_BYTES_MAX;
        is_valid.then(|| Self { table, key: key.to_vec() })
    }
}

/// A row that cannot be read, or that contradicts another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedRow {
    pub table: Table,
    pub key: Vec<u8>,
    pub why: Halt,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Page {
    /// How many rows were checked.
    pub rows: usize,
    pub damaged: Vec<DamagedRow>,
    /// `None` on the last page.
    pub next: Option<Cursor>,
}

/// Checks up to `rows_max` rows.
///
/// # Errors
/// When the store fails. A damaged row is not an error.
pub fn page(txn: &dyn ReadTxn, from: &Cursor, rows_max: usize) -> Result<Page, Halt> {
    let mut page = Page::default();
    let mut bytes = 0;
    for (nth, (table, check)) in (0_u8..).zip(TABLES).skip(usize::from(from.table)) {
        let first: &[u8] = if nth == from.table { &from.key } else { &[] };
        try_scan(txn, table, first, &mut |key, row| {
            if page.rows == rows_max || bytes >= PAGE_BYTES_MAX {
                page.next = Some(Cursor { table: nth, key: key.to_vec() });
                return Ok(ControlFlow::Break(()));
            }
            page.rows += 1;
            bytes += row.len();

            match check(txn, key, row) {
                Ok(()) => {}
                Err(Halt::Store(error)) => return Err(Halt::Store(error)),
                Err(why) => page.damaged.push(DamagedRow { table, key: key.to_vec(), why }),
            }
            Ok(ControlFlow::Continue(()))
        })?;

        if page.next.is_some() {
            break;
        }
    }
    Ok(page)
}

fn instance(txn: &dyn ReadTxn, key: &[u8], row: &[u8]) -> Result<(), Halt> {
    let instance = Instance::decode(row)?;
    Runner::check_instance(key, &instance, txn)?;
    Sagas::check_rows_of(txn, key, &instance)
}

fn held_message(_: &dyn ReadTxn, _: &[u8], row: &[u8]) -> Result<(), Halt> {
    Incoming::decode(row).map(drop).map_err(|error| corrupt(Table::SagaHeld, &error))
}

fn timer(txn: &dyn ReadTxn, key: &[u8], row: &[u8]) -> Result<(), Halt> {
    serde_json::from_slice::<Timer>(row).map_err(|error| corrupt(Table::TimerDue, &error))?;
    Timers::check_changes(txn, &one_row(Table::TimerDue, key))
}

/// Names a row for a check of changed rows.
fn one_row(table: Table, key: &[u8]) -> ChangedRows {
    let mut batch = WriteBatch::default();
    batch.delete(table, key);

    let mut rows = ChangedRows::default();
    rows.add(&batch);
    rows
}

fn corrupt(table: Table, error: &serde_json::Error) -> Halt {
    Halt::Corrupt { table, detail: error.to_string() }
}

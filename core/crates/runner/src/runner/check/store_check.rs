//! Checks a store beside its running machine, one page at a time: its rows can be read, and agree with their indexes.
//!
//! Each row is compared only with rows of the same snapshot. So every page can have a short snapshot of its own, and the
//! machine can commit between two pages. Only the last page needs a long snapshot: it compares the counts of whole tables.
//!
//! The store of a projection node has the tables of dead letters too. The caller adds the checks of its other tables.
//!
//! Limits: a page ends after the number of rows that its caller allows, or after 4 MiB.

use super::{check_instance, check_is_finished, store_counts};
use crate::batch::{self, Batches};
use crate::saga::store::check::{check_owned_row, check_rows_of};
use crate::saga::{Instance, keys};
use crate::timers::{Timer, Timers};
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_delivery::effect::{self, LedgerRow};
use cloudlysis_delivery::outbox;
use cloudlysis_machine::cx::ChangedRows;
use cloudlysis_machine::store::KEY_BYTES_MAX;
use cloudlysis_machine::{Halt, ReadTxn, Result, Table, WriteBatch};

const PAGE_BYTES_MAX: usize = 4 << 20;

/// Checks one row, given its key and its value.
pub type CheckRow = fn(&dyn ReadTxn, &[u8], &[u8]) -> Result<()>;

/// The tables in the order in which they are checked. A start reads the definitions, schedules and deferred messages.
const TABLES: [(Table, CheckRow); 13] = [
    (Table::Saga, instance),
    (Table::SagaDone, |txn, key, row| check_owned_row(txn, Table::SagaDone, key, row)),
    (Table::SagaHeld, |txn, key, row| check_owned_row(txn, Table::SagaHeld, key, row)),
    (Table::SagaHistory, |txn, key, row| check_owned_row(txn, Table::SagaHistory, key, row)),
    (Table::Ended, |txn, key, _| check_is_finished(txn, key)),
    (Table::Outbox, |_, _, row| outbox::Row::decode(row).map(drop)),
    (Table::Effect, |_, _, row| LedgerRow::decode(row).map(drop)),
    (Table::EffectOpen, |txn, key, row| effect::check_is_open(txn, keys::parse_position(key), row).map(drop)),
    (Table::Job, effect::job::check_entry),
    (Table::EffectNeedsAttention, |txn, key, _| effect::check_needs_attention(txn, key)),
    (Table::TimerDue, timer),
    (Table::DeadLetterKey, |txn, key, _| {
        DeadLetters::check_changes(txn, &one_row(Table::DeadLetterKey, key))
    }),
    (batch::TABLE, Batches::check_row),
];

/// The row at which a page begins. The default is the beginning of the store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cursor {
    /// An index into the list of tables. The index after the last table stands for the counts.
    table: u8,
    key: Vec<u8>,
}

impl Cursor {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        [&[self.table][..], &self.key[..]].concat()
    }

    /// Returns `None` if the bytes are not a cursor. No bytes are the beginning of the store. `further` is as for
    /// [`page`].
    #[must_use]
    pub fn decode(bytes: &[u8], further: &[(Table, CheckRow)]) -> Option<Self> {
        let Some((&table, key)) = bytes.split_first() else { return Some(Self::default()) };
        let is_valid = usize::from(table) <= TABLES.len() + further.len() && key.len() <= KEY_BYTES_MAX;
        is_valid.then(|| Self { table, key: key.to_vec() })
    }
}

/// A row that cannot be read, or that contradicts another one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedRow {
    pub table: Table,
    /// Empty if the counts of the whole table are wrong.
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

impl Page {
    /// Adds the result of a check. Only a failure of the store is an error.
    fn record(&mut self, table: Table, key: &[u8], result: Result<()>) -> Result<()> {
        match result {
            Ok(()) => {}
            Err(Halt::Store(error)) => return Err(Halt::Store(error)),
            Err(why) => self.damaged.push(DamagedRow { table, key: key.to_vec(), why }),
        }
        Ok(())
    }
}

/// Checks up to `rows_max` rows, or the counts. `further` has the tables of other machines.
///
/// # Errors
/// When the store fails. A damaged row is not an error.
pub fn page(
    txn: &dyn ReadTxn,
    further: &[(Table, CheckRow)],
    from: &Cursor,
    rows_max: usize,
) -> Result<Page> {
    let tables: Vec<(Table, CheckRow)> = TABLES.into_iter().chain(further.iter().copied()).collect();
    if usize::from(from.table) >= tables.len() {
        return counts(txn);
    }

    let mut page = Page::default();
    let mut bytes = 0;
    let mut after_tables = from.table;
    for (nth, (table, check)) in (0_u8..).zip(tables).skip(usize::from(from.table)) {
        let first: &[u8] = if nth == from.table { &from.key } else { &[] };
        for row in table.rows(txn, b"").starting_at(first) {
            let (key, row) = row?;
            if page.rows == rows_max || bytes >= PAGE_BYTES_MAX {
                return Ok(Page { next: Some(Cursor { table: nth, key }), ..page });
            }

            page.rows += 1;
            bytes += row.len();
            page.record(table, &key, check(txn, &key, &row))?;
        }
        after_tables = nth + 1;
    }

    page.next = Some(Cursor { table: after_tables, key: Vec::new() });
    Ok(page)
}

fn counts(txn: &dyn ReadTxn) -> Result<Page> {
    let mut page = Page::default();
    for (table, check) in store_counts::CHECKS {
        page.record(table, b"", check(txn))?;
    }
    Ok(page)
}

fn instance(txn: &dyn ReadTxn, key: &[u8], row: &[u8]) -> Result<()> {
    let instance = Instance::decode(row)?.with_list_items(txn, key)?;
    check_instance(key, &instance, txn)?;
    check_rows_of(txn, key, &instance)
}

fn timer(txn: &dyn ReadTxn, key: &[u8], row: &[u8]) -> Result<()> {
    serde_json::from_slice::<Timer>(row).map_err(|error| Table::TimerDue.corrupt(error))?;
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

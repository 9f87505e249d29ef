//! The index of all tables in memory. Most tables are stored whole; for a bulk table, only the positions of its rows in
//! the log are stored.
//!
//! A table is a bulk table if it has many rows that are written once and deleted once. Its keys end with a number
//! ([`bulk`](super::bulk)). All other tables are small and change often.

use super::bulk::{Bulk, LogPosition};
use super::fields::{Fields, put_bytes, put_list};
use cloudlysis_machine::Table;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

/// Returns whether the values of a table are only in the log.
const fn is_bulk(table: Table) -> bool {
    matches!(table, Table::JsMessage | Table::JsIndex)
}

/// A row that is stored whole.
#[derive(Debug)]
struct Row {
    place: LogPosition,
    value: Vec<u8>,
}

#[derive(Debug)]
enum Rows {
    Whole(BTreeMap<Vec<u8>, Row>),
    Bulk(Bulk),
}

/// The previous state of a row, which is needed to undo a write.
#[derive(Debug)]
pub(super) struct ReplacedRow {
    pub(super) place: LogPosition,
    value: Option<Vec<u8>>,
}

/// The result of a lookup.
#[derive(Clone, Copy, Debug)]
pub(super) enum Found<'i> {
    Value(&'i [u8]),
    Place(LogPosition),
}

#[derive(Debug)]
pub(super) struct Index(Vec<Rows>);

impl Default for Index {
    fn default() -> Self {
        let empty = |table: &Table| {
            if is_bulk(*table) { Rows::Bulk(Bulk::default()) } else { Rows::Whole(BTreeMap::new()) }
        };
        Self(Table::ALL.iter().map(empty).collect())
    }
}

impl Index {
    /// Appends the index to a checkpoint.
    pub(super) fn write(&self, out: &mut Vec<u8>) {
        for rows in &self.0 {
            match rows {
                Rows::Whole(rows) => put_list(out, rows, |out, (key, row)| {
                    put_bytes(out, key);
                    row.place.write(out);
                    put_bytes(out, &row.value);
                }),
                Rows::Bulk(bulk) => bulk.write(out),
            }
        }
    }

    /// Reads what `write` appended to a checkpoint; `None` if it is malformed.
    pub(super) fn read(fields: &mut Fields<'_>) -> Option<Self> {
        let row = |fields: &mut Fields<'_>| {
            let key = fields.bytes()?.to_vec();
            let place = LogPosition::read(fields)?;
            Some((key, Row { place, value: fields.bytes()?.to_vec() }))
        };
        let rows = |table: &Table| {
            if is_bulk(*table) {
                Bulk::read(fields).map(Rows::Bulk)
            } else {
                fields.list(row).map(Rows::Whole)
            }
        };
        Table::ALL.iter().map(rows).collect::<Option<_>>().map(Self)
    }

    fn rows(&self, table: Table) -> &Rows {
        &self.0[table as usize]
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Option<Found<'_>> {
        match self.rows(table) {
            Rows::Whole(rows) => rows.get(key).map(|row| Found::Value(&row.value)),
            Rows::Bulk(bulk) => bulk.get(key).map(Found::Place),
        }
    }

    /// The position of a row in the log.
    pub(super) fn place(&self, table: Table, key: &[u8]) -> Option<LogPosition> {
        match self.rows(table) {
            Rows::Whole(rows) => rows.get(key).map(|row| row.place),
            Rows::Bulk(bulk) => bulk.get(key),
        }
    }

    /// Inserts a row whose value is at `place` in the log. Returns the row that it replaces, if there is one.
    pub(super) fn put(
        &mut self,
        table: Table,
        key: &[u8],
        place: LogPosition,
        value: &[u8],
    ) -> Option<ReplacedRow> {
        match &mut self.0[table as usize] {
            Rows::Whole(rows) => match rows.get_mut(key) {
                Some(row) => {
                    let previous = std::mem::replace(row, Row { place, value: value.to_vec() });
                    Some(ReplacedRow { place: previous.place, value: Some(previous.value) })
                }
                None => {
                    rows.insert(key.to_vec(), Row { place, value: value.to_vec() });
                    None
                }
            },
            Rows::Bulk(bulk) => bulk.put(key, place).map(|place| ReplacedRow { place, value: None }),
        }
    }

    pub(super) fn delete(&mut self, table: Table, key: &[u8]) -> Option<ReplacedRow> {
        match &mut self.0[table as usize] {
            Rows::Whole(rows) => {
                rows.remove(key).map(|row| ReplacedRow { place: row.place, value: Some(row.value) })
            }
            Rows::Bulk(bulk) => bulk.remove(key).map(|place| ReplacedRow { place, value: None }),
        }
    }

    /// Undoes a put or a delete. `replaced` is what that write returned: `None` if the row did not exist before.
    pub(super) fn restore(&mut self, table: Table, key: &[u8], replaced: Option<ReplacedRow>) {
        match (&mut self.0[table as usize], replaced) {
            (Rows::Whole(rows), Some(ReplacedRow { place, value })) => {
                rows.insert(key.to_vec(), Row { place, value: value.unwrap_or_default() });
            }
            (Rows::Whole(rows), None) => drop(rows.remove(key)),
            (Rows::Bulk(bulk), Some(ReplacedRow { place, .. })) => drop(bulk.put(key, place)),
            (Rows::Bulk(bulk), None) => drop(bulk.remove(key)),
        }
    }

    /// The row was copied to another position in the log.
    pub(super) fn moved(&mut self, table: Table, key: &[u8], to: LogPosition) {
        match &mut self.0[table as usize] {
            Rows::Whole(rows) => {
                if let Some(row) = rows.get_mut(key) {
                    row.place = to;
                }
            }
            Rows::Bulk(bulk) => drop(bulk.put(key, to)),
        }
    }

    /// Visits the rows in key order, beginning at `from`, until `visit` breaks.
    pub(super) fn visit(
        &self,
        table: Table,
        from: &[u8],
        visit: &mut dyn FnMut(&[u8], Found<'_>) -> ControlFlow<()>,
    ) {
        let range = (Bound::Included(from), Bound::Unbounded);
        let _end_or_break = match self.rows(table) {
            Rows::Whole(rows) => {
                rows.range::<[u8], _>(range).try_for_each(|(key, row)| visit(key, Found::Value(&row.value)))
            }
            Rows::Bulk(bulk) => bulk.visit(from, &mut |key, place| visit(key, Found::Place(place))),
        };
    }
}

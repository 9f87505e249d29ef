//! Runs the programs of a view for one message, and collects the changed rows. Nothing is written unless all of them succeed.

use super::version::Version;
use crate::dead_letters::Cause;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::manifest::ProjectionSource;
use crate::program::contract::{self, Projected};
use crate::program::{Gas, ProgramError};
use crate::query::RowRef;
use crate::store::{ReadTxn, Table};
use crate::time::Wall;
use crate::wire::envelope::EventMessage;
use crate::wire::id::EntityId;
use crate::wire::keys;
use serde_json::Value;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

/// Most items of `for_each`.
const ITEMS_MAX: usize = 10_000;
/// Most bytes of rows that `for_each` reads and makes for one message.
const BYTES_MAX: usize = 64 << 20;

/// A row of a view.
#[derive(Clone, PartialEq, Debug)]
pub struct ViewRow {
    /// The sequence of the event that last changed it.
    pub seq: u64,
    pub value: Value,
}

impl ViewRow {
    /// The sequence and the JSON of a stored row.
    pub(crate) fn split(row: &[u8]) -> Result<(u64, &[u8]), Halt> {
        let (seq, json) = row
            .split_first_chunk()
            .ok_or_else(|| Halt::Corrupt { table: Table::View, detail: "the row is too short".into() })?;
        Ok((u64::from_be_bytes(*seq), json))
    }

    /// # Errors
    /// [`Halt::Corrupt`] when the row is invalid.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        let (seq, json) = Self::split(row)?;
        let value = std::str::from_utf8(json)
            .map_or_else(|_| serde_json::from_slice(json), serde_json::from_str)
            .map_err(|error| Halt::Corrupt { table: Table::View, detail: error.to_string() })?;
        Ok(Self { seq, value })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut row = Vec::with_capacity(256);
        row.extend(self.seq.to_be_bytes());
        serde_json::to_writer(&mut row, &self.value).expect("a row serialises");
        row
    }

    pub(crate) fn with_id<'r>(&'r self, id: &'r EntityId) -> RowRef<'r> {
        RowRef { id: id.as_str(), seq: self.seq, value: &self.value }
    }
}

/// A row that a program has read.
pub(super) struct Touched<'t> {
    pub(super) before: Option<(ViewRow, &'t [u8])>,
    pub(super) after: Projected,
}

pub(super) enum Failed {
    Store(Halt),
    Event(Cause),
}

impl From<Halt> for Failed {
    fn from(halt: Halt) -> Self {
        Self::Store(halt)
    }
}

impl From<ProgramError> for Failed {
    fn from(error: ProgramError) -> Self {
        failed(&format!("program_{}", error.kind()), error.to_string())
    }
}

fn failed(kind: &str, detail: String) -> Failed {
    Failed::Event(Cause { kind: kind.to_owned(), detail })
}

pub(super) struct Run<'r, 't> {
    version: &'r Version,
    message: &'r EventMessage,
    txn: &'t dyn ReadTxn,
    rows: BTreeMap<EntityId, Touched<'t>>,
    bytes: usize,
}

impl<'r, 't> Run<'r, 't> {
    pub(super) fn all(
        version: &'r Version,
        message: &'r EventMessage,
        gas_max: u64,
        txn: &'t dyn ReadTxn,
    ) -> Result<BTreeMap<EntityId, Touched<'t>>, Failed> {
        let mut run = Self { version, message, txn, rows: BTreeMap::new(), bytes: 0 };
        for (index, event) in message.events.iter().enumerate() {
            let Some((kind, source)) = version.definition.source(&message.aggregate, &event.kind) else {
                continue;
            };
            let gas = &mut Gas::new(gas_max);
            let event = message.program_input(kind, &event.payload, message.version + index as u64);
            let event = version.definition.names.upcast(&message.aggregate, kind, event, gas)?;
            match source.for_each.as_ref().map(|list| list.run(&[("event", &event)], gas)).transpose()? {
                None => run.one(source, &event, None, gas)?,
                Some(Value::Null) => {}
                Some(Value::Array(items)) if items.len() <= ITEMS_MAX => {
                    items.iter().try_for_each(|item| run.one(source, &event, Some(item), gas))?;
                }
                Some(_) => {
                    return Err(failed(
                        "for_each",
                        format!("`for_each` must give a list of at most {ITEMS_MAX} items"),
                    ));
                }
            }
        }
        Ok(run.rows)
    }

    fn one(
        &mut self,
        source: &ProjectionSource,
        event: &Value,
        item: Option<&Value>,
        gas: &mut Gas,
    ) -> Result<(), Failed> {
        let id = source.view_id.run(&[("event", event), ("item", item.unwrap_or(&Value::Null))], gas)?;
        let id = match id.as_str() {
            Some(id) => EntityId::parse(id).map_err(|error| failed("view_id", error.to_string()))?,
            None if id.is_null() => return Ok(()),
            None => return Err(failed("view_id", format!("{id} is not text"))),
        };
        let touched = match self.rows.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let stored = self
                    .txn
                    .get(Table::View, &keys::view(&self.message.tenant, &self.version.name, entry.key()))
                    .map_err(Halt::from)?;
                self.bytes += stored.map_or(0, <[u8]>::len);
                entry.insert(Touched {
                    before: stored.map(ViewRow::decode).transpose()?.zip(stored),
                    after: Projected::Unchanged,
                })
            }
        };
        let row = match &touched.after {
            Projected::Row(row) if !self.version.faults.has(InjectedFault::ProjectionStaleRow) => Some(row),
            Projected::Deleted => None,
            Projected::Row(_) | Projected::Unchanged => touched.before.as_ref().map(|(row, _)| &row.value),
        };
        let has_expired = |row: &Value| {
            Some(
                self.version.definition.expires.as_ref()?.time_in(row)?
                    <= Wall::of_rfc3339(self.message.timestamp.as_ref()?)?,
            )
        };
        let row = row.filter(|row| has_expired(row) != Some(true)).unwrap_or(&Value::Null);
        match contract::project(&source.project, row, (event, item), gas)? {
            Projected::Unchanged => {}
            changed @ (Projected::Row(_) | Projected::Deleted) => touched.after = changed,
        }
        if let (Projected::Row(row), Some(_)) = (&touched.after, item) {
            self.bytes += crate::json::size_above(row, 0).unwrap_or(0);
        }
        if self.bytes > BYTES_MAX && item.is_some() {
            return Err(failed(
                "for_each",
                format!("the rows of `for_each` have more than {BYTES_MAX} bytes"),
            ));
        }
        Ok(())
    }
}

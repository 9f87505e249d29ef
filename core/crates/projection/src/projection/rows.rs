//! Runs the programs of a view for one message, and collects the changed rows. Nothing is written unless all of them succeed.

use super::keys;
use super::registry::faults;
use super::version::Version;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Wall;
use cloudlysis_machine::wire::envelope::EventMessage;
use cloudlysis_machine::wire::id::EntityId;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_manifest::manifest::{ProjectionDef, ProjectionSource};
use cloudlysis_manifest::program::contract::{self, RowChange};
use cloudlysis_manifest::program::{GAS_MAX_DEFAULT, Gas, ProgramError, quote};
use cloudlysis_manifest::query::field::RowRef;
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
        let (seq, json) =
            row.split_first_chunk().ok_or_else(|| Table::View.corrupt("the row is too short"))?;
        Ok((u64::from_be_bytes(*seq), json))
    }

    /// # Errors
    /// [`Halt::Corrupt`] when the row is invalid.
    pub fn decode(row: &[u8]) -> Result<Self, Halt> {
        let (seq, json) = Self::split(row)?;

        let value = serde_json::from_slice(json).map_err(|error| Table::View.corrupt(error))?;
        Ok(Self { seq, value })
    }

    /// Decodes only these fields of an object, which takes a fraction of the time.
    pub(crate) fn decode_only(row: &[u8], names: &[&str]) -> Result<Self, Halt> {
        let (seq, json) = Self::split(row)?;
        match super::partial::decode(json, names) {
            Some(value) => Ok(Self { seq, value }),
            None => Self::decode(row),
        }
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
pub(super) struct RowUpdate<'t> {
    pub(super) before: Option<(ViewRow, &'t [u8])>,
    pub(super) after: RowChange,
}

pub(super) enum Failed {
    Store(Halt),
    Program(ProgramError),
    Event(Cause),
}

impl From<Halt> for Failed {
    fn from(halt: Halt) -> Self {
        Self::Store(halt)
    }
}

impl From<ProgramError> for Failed {
    fn from(error: ProgramError) -> Self {
        Self::Program(error)
    }
}

fn failed(kind: &str, detail: String) -> Failed {
    Failed::Event(Cause { kind: kind.to_owned(), detail })
}

/// Called with the id of a row, and with the source, the event and the item that are for it.
type VisitRow<'v> =
    &'v mut dyn FnMut(EntityId, &ProjectionSource, &Value, Option<&Value>, &mut Gas) -> Result<(), Failed>;

/// Finds the rows that the events of a message are for. `input` is the input of the previous event, whose memory is reused.
fn for_each_row(
    definition: &ProjectionDef,
    message: &EventMessage,
    input: &mut Value,
    gas_max: u64,
    visit: VisitRow<'_>,
) -> Result<(), Failed> {
    let mut visit = |source: &ProjectionSource, event: &Value, item: Option<&Value>, gas: &mut Gas| {
        let id = row_id(source, event, item, definition.names.hides_values, gas)?;
        id.map_or(Ok(()), |id| visit(id, source, event, item, gas))
    };

    for (index, event) in message.events.iter().enumerate() {
        let Some((kind, source)) = definition.source(&message.aggregate, &event.kind) else {
            continue;
        };

        let gas = &mut Gas::new(gas_max);
        message.fill_program_input(input, kind, &event.payload, message.version + index as u64);
        *input = definition.names.upcast(&message.aggregate, kind, input.take(), gas)?;
        let event = &*input;

        let items = source.for_each.as_ref().map(|list| list.run(&[("event", event)], gas)).transpose()?;
        match items {
            None => visit(source, event, None, gas)?,
            Some(Value::Null) => {}
            Some(Value::Array(items)) if items.len() <= ITEMS_MAX => {
                items.iter().try_for_each(|item| visit(source, event, Some(item), gas))?;
            }
            Some(_) => {
                return Err(failed(
                    "for_each",
                    format!("`for_each` must give a list of at most {ITEMS_MAX} items"),
                ));
            }
        }
    }
    Ok(())
}

/// `None` if the event concerns no row.
fn row_id(
    source: &ProjectionSource,
    event: &Value,
    item: Option<&Value>,
    hides_values: bool,
    gas: &mut Gas,
) -> Result<Option<EntityId>, Failed> {
    let id = source.view_id.run(&[("event", event), ("item", item.unwrap_or(&Value::Null))], gas);
    let id = id.map_err(|error| match error.kind() {
        "output" => failed("view_id", error.describe(hides_values)),
        _ => error.into(),
    })?;

    match id.as_str() {
        Some(id) => EntityId::parse(id).map(Some).map_err(|error| failed("view_id", error.to_string())),
        None if id.is_null() => Ok(None),
        None => Err(failed("view_id", format!("{} is not a string", quote(&id, hides_values)))),
    }
}

/// Applies a message to rows in memory, to try a definition. The error says why it would be a dead letter.
pub fn project_in_memory(
    definition: &ProjectionDef,
    message: &EventMessage,
    rows: &mut BTreeMap<EntityId, Value>,
) -> Result<(), String> {
    let mut project = |id, source: &ProjectionSource, event: &Value, item: Option<&Value>, gas: &mut Gas| {
        match contract::project(&source.project, rows.get(&id).unwrap_or(&Value::Null), (event, item), gas)? {
            RowChange::Unchanged => {}
            RowChange::Row(row) => drop(rows.insert(id, row)),
            RowChange::Deleted => drop(rows.remove(&id)),
        }
        Ok(())
    };

    let result = for_each_row(definition, message, &mut Value::Null, GAS_MAX_DEFAULT, &mut project);
    result.map_err(|failed| match failed {
        Failed::Store(halt) => halt.to_string(),
        Failed::Program(error) => error.describe(definition.names.hides_values),
        Failed::Event(cause) => cause.detail,
    })
}

/// Whether a stored message may change the row with this id. It may if its rows cannot be determined.
pub(crate) fn may_change_row(
    definition: &ProjectionDef,
    subject: &str,
    payload: &[u8],
    row: &EntityId,
) -> bool {
    let Ok(message) = EventMessage::decode_without_context(subject, payload) else {
        let Some(Route::Aggregate { kind, id, .. }) = Route::parse(subject) else { return false };
        let mut sources = definition.on.iter().filter(|((aggregate, _), _)| *aggregate == kind);
        return sources.any(|(_, source)| id == *row || !source.has_aggregate_id());
    };

    let mut is_for_row = false;
    let found =
        for_each_row(definition, &message, &mut Value::Null, GAS_MAX_DEFAULT, &mut |id, _, _, _, _| {
            is_for_row |= id == *row;
            Ok(())
        });
    is_for_row || found.is_err()
}

pub(super) struct Run<'r, 't> {
    version: &'r Version,
    message: &'r EventMessage,
    txn: &'t dyn ReadTxn,
    rows: BTreeMap<EntityId, RowUpdate<'t>>,
    bytes: usize,
}

impl<'r, 't> Run<'r, 't> {
    /// Runs the programs for all events of a message. Returns the rows that they have read, with their changes.
    /// `input` is the input of the previous event, whose memory is reused.
    pub(super) fn all(
        version: &'r Version,
        message: &'r EventMessage,
        input: &mut Value,
        gas_max: u64,
        txn: &'t dyn ReadTxn,
    ) -> Result<BTreeMap<EntityId, RowUpdate<'t>>, Failed> {
        let mut run = Self { version, message, txn, rows: BTreeMap::new(), bytes: 0 };
        if message.is_erasure() && version.definition.loses_row_of(&message.aggregate) {
            let update = run.read_row(message.id.clone())?;
            // Injected fault: the row stays.
            if update.before.is_some() && !version.faults.has(faults::PROJECTION_ERASURE_KEEPS_ROW) {
                update.after = RowChange::Deleted;
            }
            return Ok(run.rows);
        }

        for_each_row(&version.definition, message, input, gas_max, &mut |id, source, event, item, gas| {
            run.project_row(id, source, event, item, gas)
        })?;
        Ok(run.rows)
    }

    /// The row with this id, and its changes by this message.
    fn read_row(&mut self, id: EntityId) -> Result<&mut RowUpdate<'t>, Halt> {
        Ok(match self.rows.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let stored = self
                    .txn
                    .get(Table::View, &keys::view(&self.message.tenant, &self.version.name, entry.key()))?;
                self.bytes += stored.map_or(0, <[u8]>::len);
                entry.insert(RowUpdate {
                    before: stored.map(ViewRow::decode).transpose()?.zip(stored),
                    after: RowChange::Unchanged,
                })
            }
        })
    }

    /// Runs the programs for one event, or for one `item` of its `for_each`: computes the change of its row.
    fn project_row(
        &mut self,
        id: EntityId,
        source: &ProjectionSource,
        event: &Value,
        item: Option<&Value>,
        gas: &mut Gas,
    ) -> Result<(), Failed> {
        let Self { version, message, .. } = *self;
        let update = self.read_row(id)?;

        // The program sees the changes of earlier events of this message, and no row that had expired at the
        // time of the event.
        let row = match &update.after {
            // Injected fault: with `PROJECTION_STALE_ROW`, the program gets the stored row, without the earlier changes.
            RowChange::Row(row) if !version.faults.has(faults::PROJECTION_STALE_ROW) => Some(row),
            RowChange::Deleted => None,
            RowChange::Row(_) | RowChange::Unchanged => update.before.as_ref().map(|(row, _)| &row.value),
        };
        let has_expired = |row: &Value| {
            let expires_at = version.definition.expires.as_ref()?.time_in(row)?;
            let event_at = Wall::of_rfc3339(message.timestamp.as_ref()?)?;
            Some(expires_at <= event_at)
        };
        let row = row.filter(|row| has_expired(row) != Some(true)).unwrap_or(&Value::Null);

        match contract::project(&source.project, row, (event, item), gas)? {
            RowChange::Unchanged => {}
            changed @ (RowChange::Row(_) | RowChange::Deleted) => update.after = changed,
        }

        // Only `for_each` can make many rows of one event, so only its rows are limited.
        if let (RowChange::Row(row), Some(_)) = (&update.after, item) {
            self.bytes += cloudlysis_machine::json::size_above(row, 0).unwrap_or(0);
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

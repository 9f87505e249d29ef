//! The sources of an instance that has too many to list them, and the references by which its relatives share them.
//!
//! ```text
//! parent:  a row for each source, with the write that has added it
//!            ▲
//! child:   Reference { parent, run, writes }   has the rows that this run had after so many writes
//! ```
//!
//! Durable: the rows in `saga_done`, and a second row for each erased source. They have only ids, so they outlast an erasure and
//! the end of a run. Retention keeps their instance while another one refers to them.
//!
//! Limits: a source counts for all runs between its first and its last one. If a message outlasts the instance that it refers to,
//! any aggregate of the types in those rows counts as its source.

use super::sources::Source;
use crate::saga::{InstanceKey, keys};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table, json};
use serde::{Deserialize, Serialize};

const TABLE: Table = Table::SagaDone;
const ERASED: TypedTable<Source> = TypedTable::json(TABLE);

/// One run of an instance.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run<'k> {
    pub(crate) instance: InstanceKey<'k>,
    pub(crate) number: u64,
}

impl<'k> Run<'k> {
    pub(crate) const fn tenant(self) -> &'k TenantId {
        self.instance.0
    }
}

#[derive(Serialize, Deserialize)]
struct Row {
    source: Source,
    /// The run that has added it, and the number of that write in the run.
    since: (u64, u64),
    last_run: u64,
}

impl Row {
    /// `None` for the empty row of an earlier release. It counts for all runs.
    fn decode(row: &[u8]) -> Result<Option<Self>> {
        (!row.is_empty()).then(|| json::decode(row)).transpose().map_err(|error| TABLE.corrupt(error))
    }
}

/// The sources that a run had in rows at one moment.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub(crate) saga: Name,
    /// The correlation id of the instance.
    pub(crate) id: EntityId,
    run: u64,
    writes: u64,
    /// The types of these sources.
    pub(crate) types: Vec<Name>,
}

impl Reference {
    pub(super) fn new(run: Run<'_>, writes: u64, types: Vec<Name>) -> Self {
        let (_, saga, id) = run.instance;
        Self { saga: saga.clone(), id: id.clone(), run: run.number, writes, types }
    }

    pub(super) fn is_to(&self, run: Run<'_>) -> bool {
        let (_, saga, id) = run.instance;
        self.saga == *saga && self.id == *id && self.run == run.number
    }

    fn instance(&self, tenant: &TenantId) -> Vec<u8> {
        keys::saga(tenant, &self.saga, &self.id)
    }

    fn covers(&self, row: &Row) -> bool {
        row.since <= (self.run, self.writes) && self.run <= row.last_run
    }

    /// Whether it may have the source with this [hash](keys::source_hash).
    pub(crate) fn may_have(&self, tenant: &TenantId, hash: &[u8], txn: &dyn ReadTxn) -> Result<bool> {
        let instance = self.instance(tenant);
        match txn.get(TABLE, &keys::source(&instance, hash))? {
            Some(row) => Ok(Row::decode(row)?.is_none_or(|row| self.covers(&row))),
            None => Ok(txn.get(Table::Saga, &instance)?.is_none()),
        }
    }

    /// All its sources. `None` if their instance is removed, or if an earlier release has stored only their hashes.
    pub(super) fn read(&self, tenant: &TenantId, txn: &dyn ReadTxn) -> Result<Option<Vec<Source>>> {
        let mut sources = Vec::new();
        for row in TABLE.rows(txn, &keys::sources(&self.instance(tenant))) {
            let Some(row) = Row::decode(&row?.1)? else { return Ok(None) };
            if self.covers(&row) {
                sources.push(row.source);
            }
        }
        Ok((!sources.is_empty()).then_some(sources))
    }

    /// Those of its sources that are known to be erased.
    pub(super) fn erased(&self, tenant: &TenantId, txn: &dyn ReadTxn) -> Result<Vec<Source>> {
        let mut erased = Vec::new();
        for row in ERASED.rows(txn, &keys::erased_sources(&self.instance(tenant))) {
            let (_, source) = row?;
            if self.may_have(tenant, &keys::source_hash(&source), txn)? {
                erased.push(source);
            }
        }
        Ok(erased)
    }
}

/// Stages the rows of these sources. `nth` is the number of this write in the run.
pub(super) fn write<'s>(
    run: Run<'_>,
    nth: u64,
    sources: impl Iterator<Item = &'s Source>,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let (tenant, saga, correlation) = run.instance;
    let instance = keys::saga(tenant, saga, correlation);

    for source in sources {
        let key = keys::source(&instance, &keys::source_hash(source));
        let since = match cx.txn().get(TABLE, &key)? {
            Some(row) => Row::decode(row)?.map_or((0, 0), |row| row.since),
            None => (run.number, nth),
        };
        cx.put(TABLE, &key, &json::encode(&Row { source: source.clone(), since, last_run: run.number }));

        if cx.txn().get(Table::SagaForgotten, &keys::erased(tenant, source))?.is_some() {
            stage_erased(&instance, source, cx);
        }
    }
    Ok(())
}

/// Records an erasure for later receivers, if the instance with this key has a row for that source. Returns whether it has.
pub(crate) fn note_erased(instance: &[u8], source: &Source, cx: &mut StoreCx<'_>) -> Result<bool> {
    let has_row = cx.txn().get(TABLE, &keys::source(instance, &keys::source_hash(source)))?.is_some();
    if has_row {
        stage_erased(instance, source, cx);
    }
    Ok(has_row)
}

fn stage_erased(instance: &[u8], source: &Source, cx: &mut StoreCx<'_>) {
    ERASED.put(&[keys::erased_sources(instance), keys::source_hash(source)].concat(), source, cx);
}

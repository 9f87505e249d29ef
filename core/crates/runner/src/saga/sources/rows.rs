//! The sources of an instance that has too many to list them, and the references by which its relatives share them.
//!
//! ```text
//! parent:  a row for each source, with the write that has added it
//!            ▲
//! child:   Reference { parent, run, writes }   has the rows that this run had after so many writes
//! ```
//!
//! Durable: the rows in `saga_done`, a second row for each erased source, and one for each receiver whose message had to wait. They
//! have only ids, so they outlast an erasure and the end of a run. Retention keeps their instance while another one refers to
//! them, or a message that waits.
//!
//! Limit: a row names the last [`RUNS_MAX`] runs that had its source. It counts for all runs before these.

use crate::saga::Owned;
use crate::saga::keys::{self, InstanceKey, Source};
use cloudlysis_machine::wire::id::{EntityId, Name, TenantId};
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table, json};
use serde::{Deserialize, Serialize};

const RUNS_MAX: usize = 64;

const TABLE: Table = Owned::Sources.table();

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
    /// The runs that have it, in order, each with the number of the write that has added it.
    runs: Vec<(u64, u64)>,
    /// All runs up to this one count too.
    all_up_to: u64,
}

impl Row {
    fn add(&mut self, run: u64, write: u64) {
        if self.runs.last().is_none_or(|(last, _)| *last < run) {
            self.runs.push((run, write));
        }
        if self.runs.len() > RUNS_MAX {
            (self.all_up_to, _) = self.runs.remove(0);
        }
    }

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

    pub(crate) fn instance(&self, tenant: &TenantId) -> Vec<u8> {
        keys::saga(tenant, &self.saga, &self.id)
    }

    fn covers(&self, row: &Row) -> bool {
        self.run <= row.all_up_to
            || row.runs.iter().any(|(run, write)| *run == self.run && *write <= self.writes)
    }

    /// Whether it may have the source with this [hash](keys::source_hash).
    pub(crate) fn may_have(&self, tenant: &TenantId, hash: &[u8], txn: &dyn ReadTxn) -> Result<bool> {
        let instance = self.instance(tenant);
        match txn.get(TABLE, &Owned::Sources.key(&instance, hash))? {
            Some(row) => Ok(Row::decode(row)?.is_none_or(|row| self.covers(&row))),
            None => Ok(txn.get(Table::Saga, &instance)?.is_none()),
        }
    }

    /// All its sources. `None` if their instance is removed, or if an earlier release has stored only their hashes.
    pub(super) fn read(&self, tenant: &TenantId, txn: &dyn ReadTxn) -> Result<Option<Vec<Source>>> {
        let mut sources = Vec::new();
        for row in TABLE.rows(txn, &Owned::Sources.key(&self.instance(tenant), b"")) {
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
        for (_, source) in Owned::ErasedSources.rows(&self.instance(tenant), txn)? {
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
        let key = Owned::Sources.key(&instance, &keys::source_hash(source));
        let stored = cx.txn().get(TABLE, &key)?;
        let all_up_to = if stored.is_some() { run.number } else { 0 };
        let known = stored.map(Row::decode).transpose()?.flatten();

        let mut row = known.unwrap_or_else(|| Row { source: source.clone(), runs: Vec::new(), all_up_to });
        row.add(run.number, nth);
        cx.put(TABLE, &key, &json::encode(&row));

        if cx.txn().get(Table::SagaForgotten, &keys::erased(tenant, source))?.is_some() {
            stage_erased(&instance, source, cx);
        }
    }
    Ok(())
}

/// Records an erasure for later receivers, if the instance with this key has a row for that source. Returns whether it has.
pub(crate) fn note_erased(instance: &[u8], source: &Source, cx: &mut StoreCx<'_>) -> Result<bool> {
    let has_row = cx.txn().get(TABLE, &Owned::Sources.key(instance, &keys::source_hash(source)))?.is_some();
    if has_row {
        stage_erased(instance, source, cx);
    }
    Ok(has_row)
}

fn stage_erased(instance: &[u8], source: &Source, cx: &mut StoreCx<'_>) {
    cx.put(TABLE, &Owned::ErasedSources.key(instance, &keys::source_hash(source)), &json::encode(source));
}

//! The results of the last runs of an instance with `runs: many`. A caller may ask for one after the next run has begun
//! (INV-SAGA-21).
//!
//! They are a ring of rows in `saga_done`, and are removed with their instance.
//!
//! Limit: the last [`RUNS_KEPT`] runs.

use super::erase::{self, Source};
use crate::saga::definitions::Definitions;
use crate::saga::inbox::WAITING_MAX;
use crate::saga::instance::{Instance, Status};
use crate::saga::recovery::holds;
use crate::saga::{InstanceKey, keys};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// More than can wait in an inbox, because all of those can finish in one commit.
const RUNS_KEPT: u64 = 2 * WAITING_MAX as u64;

const RUNS: TypedTable<EarlierRun> = TypedTable::json(Table::SagaDone);

#[derive(Serialize, Deserialize)]
pub(crate) struct EarlierRun {
    /// The sequence of its start event in `AGGREGATE_EVENTS`.
    first_event: u64,
    pub(crate) status: Status,
    pub(crate) result: Option<Value>,
    /// The aggregates whose data may be in the result, or in its held commands.
    sources: BTreeSet<Source>,
}

fn key_of(instance: InstanceKey<'_>, run: u64) -> Vec<u8> {
    [&keys::earlier_runs(instance)[..], &keys::position(run % RUNS_KEPT)].concat()
}

/// Stages the result of a run that the next one replaces.
pub(crate) fn keep(
    key: InstanceKey<'_>,
    finished: &Instance,
    definitions: &Definitions,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let Some(first_event) = finished.first_seq().filter(|_| !finished.has_lost_result()) else {
        return Ok(());
    };

    // A recovery may hold its last commands.
    let has_data = finished.result.is_some() || (finished.is_rebuilt && finished.has_work_in_flight());
    let sources =
        if has_data { erase::sources(key, finished, definitions, cx.txn())? } else { BTreeSet::new() };
    let run =
        EarlierRun { first_event, status: finished.status.clone(), result: finished.result.clone(), sources };
    RUNS.put(&key_of(key, finished.run()), &run, cx);
    Ok(())
}

/// The earlier run that has begun with the event at this sequence.
pub(crate) fn find(
    txn: &dyn ReadTxn,
    key: InstanceKey<'_>,
    current: &Instance,
    first_event: u64,
) -> Result<Option<EarlierRun>> {
    for number in (1..current.run()).rev().take(RUNS_KEPT as usize) {
        let run = RUNS.get(txn, &key_of(key, number))?;
        if let Some(run) = run.filter(|run| run.first_event == first_event) {
            return Ok(Some(run));
        }
    }
    Ok(None)
}

/// Removes the results that may have data of erased aggregates. While a recovery holds commands, it returns their aggregates instead.
pub(crate) fn erase(
    now: Now,
    key: InstanceKey<'_>,
    is_erased: impl Fn(&Source) -> bool,
    cx: &mut StoreCx<'_>,
) -> Result<BTreeSet<Source>> {
    let (tenant, saga, correlation) = key;
    let has_holds = holds::exist(cx.txn(), &keys::saga(tenant, saga, correlation))?;

    let mut held = BTreeSet::new();
    for row in RUNS.rows(cx.txn(), &keys::earlier_runs(key)) {
        let (row_key, run) = row?;
        if has_holds {
            held.extend(run.sources);
        } else if run.sources.iter().any(&is_erased) {
            cx.delete(Table::SagaDone, &row_key);
            cx.remove_copies(now);
        }
    }
    Ok(held)
}

//! The results of the last runs of an instance with `runs: many`. A caller may ask for one after the next run has begun
//! (INV-SAGA-21).
//!
//! They are a ring of rows in `saga_done`, and are removed with their instance. A step that is still in flight when its run is
//! replaced has a row with its sources there too, so that an erasure waits for it.
//!
//! Limit: the last [`RUNS_KEPT`] runs.

use super::{erase, responses};
use crate::saga::inbox::NEXT_RUN_MAX;
use crate::saga::keys::{self, Source};
use crate::saga::sources::rows::Reference;
use crate::saga::transition::Transition;
use crate::saga::{BeganWith, Definitions, Instance, Owned, Sources, Status, WorkEnded, WorkState, removals};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{CollectTree, Now, ReadTxn, Result, StoreCx, Table};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// More than can wait in an inbox, because all of those can finish in one commit.
const RUNS_KEPT: u64 = 2 * NEXT_RUN_MAX;

const RUNS: TypedTable<EarlierRun> = TypedTable::json(Table::SagaDone);
const OPEN_STEPS: TypedTable<OpenStep> = TypedTable::json(Table::SagaDone);

#[derive(Serialize, Deserialize)]
pub(crate) struct EarlierRun {
    /// The sequence of its start event in `AGGREGATE_EVENTS`.
    first_event: u64,
    /// The cause of that event, because one message can start several runs. Earlier releases have not stored it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    first_cause: Option<String>,
    pub(crate) status: Status,
    pub(crate) result: Option<Value>,
    /// The aggregates whose data may be in the result, or in its held commands.
    sources: BTreeSet<Source>,
    /// Further ones, as in [`Sources`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    references: Vec<Reference>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    types: Vec<Name>,
}

#[derive(Serialize, Deserialize)]
struct OpenStep {
    #[serde(flatten)]
    sources: Sources,
    /// The erased aggregate, if its run was a removal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    erasure: Option<Source>,
}

impl EarlierRun {
    fn into_sources(self) -> Sources {
        let mut sources = Sources::default();
        self.sources.into_iter().for_each(|source| sources.add(source));
        sources.references = self.references;
        sources.types = self.types;
        sources
    }
}

fn key_of(instance: &[u8], run: u64) -> Vec<u8> {
    Owned::EarlierResults.key(instance, &keys::position(run % RUNS_KEPT))
}

/// Stages the result of a run that the next one replaces.
pub(crate) fn keep(
    transition: &Transition<'_>,
    finished: &Instance,
    definitions: &Definitions,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let Some(first_event) = finished.first_seq().filter(|_| !finished.has_lost_result()) else {
        return Ok(());
    };

    let mut sources = Sources::default();
    if finished.leaves_data() {
        sources.add_all(&erase::sources(transition.subject(), finished, definitions, cx.txn())?);
    }

    let run = EarlierRun {
        first_event,
        first_cause: finished.first_cause().map(str::to_owned),
        status: finished.status.clone(),
        result: finished.result.clone(),
        sources: sources.ids().cloned().collect_tree(),
        references: sources.references,
        types: sources.types,
    };
    RUNS.put(&key_of(transition.key, finished.run()), &run, cx);
    Ok(())
}

/// Stages the steps in flight of a run that the next one replaces.
pub(crate) fn keep_open_steps(
    transition: &Transition<'_>,
    finished: &Instance,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    if !finished.has_work_in_flight() {
        return Ok(());
    }

    let key = transition.key;
    let sources = finished.sources.clone().detached(finished.run_of(transition.subject()));
    let step = OpenStep { sources, erasure: finished.erasure.clone() };
    let works = finished.clone().with_list_items(cx.txn(), key)?.works;

    // A child has the sources itself.
    for work in works.iter().filter(|work| work.state == WorkState::InFlight && work.child.is_none()) {
        OPEN_STEPS.put(&Owned::OpenSteps.key_for(key, work.id.as_str()), &step, cx);
    }
    Ok(())
}

/// Forgets a step of an earlier run that has ended. With `hides_values`, it loses its responses, as the other steps of its run have.
pub(crate) fn end_step(
    now: Now,
    key: &[u8],
    ended: &WorkEnded,
    hides_values: bool,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let WorkEnded { tenant, saga, work_id, .. } = ended;
    let row_key = Owned::OpenSteps.key_for(key, work_id.as_str());
    let Some(step) = OPEN_STEPS.get(cx.txn(), &row_key)? else { return Ok(()) };

    cx.delete(Table::SagaDone, &row_key);
    if let Some(erased) = step.erasure.filter(|_| ended.fails_removal()) {
        removals::record_failure(now.wall, (tenant, &saga.saga, &saga.correlation), &erased, cx);
    }
    if hides_values { responses::remove_one(tenant, work_id, cx) } else { Ok(()) }
}

/// Whether an earlier run that this erasure has started still has a step in flight.
pub(crate) fn has_open_step_for(erased: &Source, key: &[u8], txn: &dyn ReadTxn) -> Result<bool> {
    let steps = Owned::OpenSteps.rows::<OpenStep>(key, txn)?;
    Ok(steps.iter().any(|(_, step)| step.erasure.as_ref() == Some(erased)))
}

/// The earlier run that has begun with this event.
pub(crate) fn find(
    txn: &dyn ReadTxn,
    key: &[u8],
    current: &Instance,
    start: &BeganWith,
) -> Result<Option<EarlierRun>> {
    let is_wanted = |run: &EarlierRun| {
        run.first_event == start.stream_seq && run.first_cause.as_ref().is_none_or(|own| *own == start.cause)
    };

    for number in (1..current.run()).rev().take(RUNS_KEPT as usize) {
        if let Some(run) = RUNS.get(txn, &key_of(key, number))?.filter(is_wanted) {
            return Ok(Some(run));
        }
    }
    Ok(None)
}

/// Removes the results that may have data of erased aggregates. Returns the sources of what must stay: steps in flight,
/// and all results while a recovery holds commands.
pub(crate) fn erase(
    now: Now,
    key: &[u8],
    has_erased: impl Fn(&Sources) -> Result<bool>,
    cx: &mut StoreCx<'_>,
) -> Result<Sources> {
    let has_holds = Owned::Holds.exist(key, cx.txn())?;

    let mut kept = Sources::default();
    for (_, OpenStep { sources, .. }) in Owned::OpenSteps.rows(key, cx.txn())? {
        if has_erased(&sources)? {
            kept.add_all(&sources);
        }
    }
    for (row_key, run) in Owned::EarlierResults.rows::<EarlierRun>(key, cx.txn())? {
        let sources = run.into_sources();
        if has_holds {
            kept.add_all(&sources);
        } else if has_erased(&sources)? {
            cx.delete(Table::SagaDone, &row_key);
            cx.remove_copies(now);
        }
    }
    Ok(kept)
}

//! What a recovery holds back for an operator: a command that is not in the stream, with the later commands and reads of its instance.
//!
//! | the operator | the held commands |
//! |---|---|
//! | resumes the instance | those of the first step are sent, and all behind them up to the next one that is not in the stream |
//! | cancels it | are dropped, unless they compensate |
//! | kills it | are dropped |
//!
//! Until then they are in flight, as if their aggregates were slow. A command that the stream has is never dropped: sending it again
//! only returns its outcome.
//!
//! The instance can have finished meanwhile, and is still listed. If a later run has begun, a decision is only about the first step, and
//! leaves that run alone. An instance that cannot be rebuilt has a hold without an entry, until it is killed.
//!
//! Durable: the holds, in `saga_done`.

use super::commands::is_stored;
use crate::saga::instance::Instance;
use crate::saga::message::{Incoming, WorkEnded};
use crate::saga::operate::Verb;
use crate::saga::{InstanceKey, WorkRequest, keys};
use cloudlysis_delivery::outbox::{Entry, Origin, WorkRef};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::WorkOutcome;
use serde::{Deserialize, Serialize};
use serde_json::json;

/// The common prefix of all holds.
pub(crate) const PREFIX: &[u8] = b"hold:";
pub(crate) const HOLDS: TypedTable<Hold> = TypedTable::json(Table::SagaDone);

#[derive(Serialize, Deserialize)]
pub(crate) struct Hold {
    pub(crate) since: Wall,
    pub(crate) entry: Option<Entry>,
    /// It only waits behind another hold.
    #[serde(default)]
    is_behind: bool,
}

impl Hold {
    /// Whether a run before that in the row has requested it. `instance` must have the items of its long lists.
    pub(crate) fn is_of_earlier_run(&self, instance: &Instance) -> bool {
        let work = self.entry.as_ref().and_then(|entry| entry.origin.work());
        work.is_some_and(|held| instance.works.iter().all(|work| work.id != held.work_id))
    }
}

/// Whether the instance with this key has holds.
pub(crate) fn exist(txn: &dyn ReadTxn, key: &[u8]) -> Result<bool> {
    Table::SagaDone.has_any(txn, &keys::holds(key))
}

/// The first of them, which the others wait for.
pub(crate) fn first(txn: &dyn ReadTxn, key: &[u8]) -> Result<Option<Hold>> {
    Ok(HOLDS.page(txn, &keys::holds(key), b"", 1)?.into_values().pop())
}

/// Adds a hold behind the others of its instance.
pub(super) fn add(
    now: Now,
    (tenant, saga, correlation): InstanceKey<'_>,
    entry: Option<&Entry>,
    is_behind: bool,
    cx: &mut StoreCx<'_>,
) -> Result<()> {
    let prefix = keys::holds(&keys::saga(tenant, saga, correlation));
    let last = Table::SagaDone.last_key(cx.txn(), &prefix)?;
    let position =
        last.and_then(|last| keys::parse_position(&last[prefix.len()..])).map_or(0, |last| last + 1);

    let hold = Hold { since: now.wall, entry: entry.cloned(), is_behind };
    HOLDS.put(&[&prefix[..], &keys::position(position)].concat(), &hold, cx);
    Ok(())
}

/// What becomes of the holds of an instance.
#[derive(Default)]
pub(crate) struct Decision {
    pub(crate) is_made: bool,
    /// Then the command of the operator does not apply to the instance itself.
    pub(crate) is_for_earlier_run: bool,
    pub(crate) sent: Vec<WorkRequest>,
    /// The ends of the commands that are not carried out.
    pub(crate) refused: Vec<Incoming>,
}

/// Applies the command of an operator to the holds of the instance with this key.
pub(crate) fn decide(
    verb: &Verb,
    key: &[u8],
    instance: &mut Instance,
    cx: &mut StoreCx<'_>,
) -> Result<Decision> {
    let Some(first) = first(cx.txn(), key)? else { return Ok(Decision::default()) };
    let is_for_earlier_run = first.is_of_earlier_run(&instance.clone().with_list_items(cx.txn(), key)?);

    let refusal = match verb {
        Verb::Resume | Verb::Cancel { .. } if first.entry.is_none() => return Ok(Decision::default()),
        // For a paused instance it only ends the pause, because the operator may not have seen the hold.
        Verb::Resume if instance.paused.is_none() => None,
        Verb::Cancel { reason }
            if is_for_earlier_run || !instance.in_flight().any(|work| work.compensates) =>
        {
            Some(reason)
        }
        Verb::Kill { reason } => Some(reason),
        Verb::Resume
        | Verb::Cancel { .. }
        | Verb::Pause { .. }
        | Verb::Migrate { .. }
        | Verb::Retry { .. } => return Ok(Decision::default()),
    };
    let ends_run = refusal.is_some() && !is_for_earlier_run;
    instance.is_reviewed |= !is_for_earlier_run;

    let mut decision = Decision { is_made: true, is_for_earlier_run, ..Decision::default() };
    for row in HOLDS.rows(cx.txn(), &keys::holds(key)) {
        let (row_key, Hold { entry, is_behind, .. }) = row?;
        let is_decided = ends_run || entry.as_ref().map(step_of) == first.entry.as_ref().map(step_of);
        if !is_decided && !is_behind {
            break;
        }

        cx.delete(Table::SagaDone, &row_key);
        let Some(entry) = entry else { continue };
        let is_unknown = is_decided && !is_stored(&entry, cx.txn())?;
        match (&entry.origin, refusal) {
            (Origin::Command(work), Some(reason)) if is_unknown => {
                decision.refused.extend(dropped(work, reason.as_str()))
            }
            // The lost runner may have got past this step, so its end stays old input.
            (Origin::Rows(held, _), _) => {
                let works = instance.works.iter_mut().filter(|work| is_decided && work.id == held.work_id);
                works.flat_map(|work| &mut work.rows).for_each(|rows| rows.is_doubtful = false);
                decision.sent.push(WorkRequest::Decided(entry));
            }
            (origin, _) => {
                // The lost runner has not got past a command that is not in the stream.
                let id = origin.work().map(|work| &work.work_id).filter(|_| is_unknown);
                instance
                    .works
                    .iter_mut()
                    .filter(|work| Some(&work.id) == id)
                    .for_each(|work| work.is_new = true);
                decision.sent.push(WorkRequest::Decided(entry));
            }
        }
    }
    Ok(decision)
}

/// The row of a hold in a store that is restored from a backup.
pub(crate) fn restored(row: &[u8]) -> Result<Vec<u8>> {
    let mut hold = HOLDS.decode(row)?;
    hold.entry.iter_mut().for_each(|entry| entry.body.mark_maybe_called());
    Ok(serde_json::to_vec(&hold).expect("a hold serialises"))
}

/// What the entries of one step of one reaction have in common.
fn step_of(entry: &Entry) -> (Option<&Name>, &Context) {
    (entry.origin.work().map(|work| &work.saga.work), entry.context())
}

fn dropped(work: &WorkRef, reason: &str) -> Option<Incoming> {
    let ended =
        WorkEnded::new(work.clone(), WorkOutcome::Refused, json!({ "code": "dropped", "message": reason }));
    Incoming::WorkEnded(Box::new(ended)).dropped(reason)
}

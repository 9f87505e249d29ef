//! Holds: what a rebuilt instance would send. It waits here until an operator has decided about the instance.
//!
//! | the operator | the held work |
//! |---|---|
//! | resumes the instance | is sent, and so is all later work |
//! | cancels it | is dropped, unless it compensates |
//! | kills it | is dropped |
//!
//! Until then the work is in flight, as if its receiver were slow. If the streams show its outcome, the hold is removed.
//!
//! An instance can finish while it has holds, and is still listed. The holds of earlier runs are sent with the others, but have a
//! command of their own to drop them. A placeholder has a hold without an entry, until it is killed.

use super::instance::Instance;
use super::keys;
use super::message::{Incoming, WorkEnded};
use super::owned::Owned;
use cloudlysis_delivery::outbox::{Entry, Origin};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::wire::envelope::JobCancellation;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table, Wall, json};
use cloudlysis_manifest::manifest::WorkOutcome;
use serde::{Deserialize, Serialize};
use serde_json::json;

pub(crate) const HOLDS: TypedTable<Hold> = TypedTable::json(Owned::Holds.table());

#[derive(Serialize, Deserialize)]
pub(crate) struct Hold {
    pub(crate) since: Wall,
    pub(crate) entry: Option<Entry>,
}

impl Hold {
    fn work_id(&self) -> Option<&CommandId> {
        Some(&self.entry.as_ref()?.origin.work()?.work_id)
    }

    /// Whether a run before that in the row has requested it. `instance` must have the items of its long lists.
    pub(crate) fn is_of_earlier_run(&self, instance: &Instance) -> bool {
        let is_known = |id| JobCancellation::has_id(id) || instance.works.iter().any(|work| work.id == *id);
        instance.earlier_runs() > 0 && self.work_id().is_some_and(|id| !is_known(id))
    }
}

/// The first holds of the instance with this key, in order.
pub(crate) fn first(key: &[u8], limit: usize, txn: &dyn ReadTxn) -> Result<Vec<Hold>> {
    Ok(HOLDS.page(txn, &Owned::Holds.key(key, b""), b"", limit)?.into_values())
}

/// Whether the instance with this key waits for two decisions: the end of its pause, and the end of its hold.
pub(crate) fn is_paused_and_held(key: &[u8], instance: &Instance, txn: &dyn ReadTxn) -> Result<bool> {
    Ok(instance.paused.is_some() && (instance.is_held || !first(key, 1, txn)?.is_empty()))
}

/// Whether the instance with this key has holds of an earlier run. They come first.
pub(crate) fn has_earlier_run(key: &[u8], instance: &Instance, txn: &dyn ReadTxn) -> Result<bool> {
    let Some(hold) = first(key, 1, txn)?.pop() else { return Ok(false) };
    Ok(hold.is_of_earlier_run(&instance.clone().with_list_items(txn, key)?))
}

/// Adds a hold behind the others of its instance.
pub(crate) fn add(now: Now, key: &[u8], entry: Option<Entry>, cx: &mut StoreCx<'_>) -> Result<()> {
    let prefix = Owned::Holds.key(key, b"");
    let last = Table::SagaDone.last_key(cx.txn(), &prefix)?;
    let position =
        last.and_then(|last| keys::parse_position(&last[prefix.len()..])).map_or(0, |last| last + 1);

    HOLDS.put(&Owned::Holds.key(key, &keys::position(position)), &Hold { since: now.wall, entry }, cx);
    Ok(())
}

/// Removes the hold of a work item. Returns whether it had one.
pub(crate) fn remove(key: &[u8], id: &CommandId, cx: &mut StoreCx<'_>) -> Result<bool> {
    for row in HOLDS.rows(cx.txn(), &Owned::Holds.key(key, b"")) {
        let (row_key, hold) = row?;
        if hold.work_id() == Some(id) {
            cx.delete(Table::SagaDone, &row_key);
            return Ok(true);
        }
    }
    Ok(false)
}

/// What an operator wants for the holds of an instance. A reason is that of the operator.
#[derive(Clone, Copy)]
pub(crate) enum Verdict<'r> {
    Resume,
    Cancel(&'r str),
    Kill(&'r str),
    KillEarlierRuns(&'r str),
}

/// What becomes of the holds of an instance.
#[derive(Default)]
pub(crate) struct Decision {
    pub(crate) is_made: bool,
    pub(crate) sent: Vec<Entry>,
    /// The ends of the work that is not carried out.
    pub(crate) dropped: Vec<Incoming>,
}

/// Applies the verdict of an operator to the instance with this key, and to its holds.
pub(crate) fn decide(
    verdict: Verdict<'_>,
    key: &[u8],
    instance: &mut Instance,
    cx: &mut StoreCx<'_>,
) -> Result<Decision> {
    let is_for_earlier_runs = matches!(verdict, Verdict::KillEarlierRuns(_));
    let is_released = !is_for_earlier_runs && std::mem::take(&mut instance.is_held);
    let mut holds = Owned::Holds.rows::<Hold>(key, cx.txn())?;
    if holds.is_empty() {
        return Ok(Decision { is_made: is_released, ..Decision::default() });
    }

    let whole = instance.clone().with_list_items(cx.txn(), key)?;
    holds.retain(|(_, hold)| match verdict {
        Verdict::Resume | Verdict::Cancel(_) => hold.entry.is_some(),
        Verdict::Kill(_) => true,
        Verdict::KillEarlierRuns(_) => hold.is_of_earlier_run(&whole),
    });

    let mut decision = Decision { is_made: is_released || !holds.is_empty(), ..Decision::default() };
    for (row_key, hold) in holds {
        cx.delete(Table::SagaDone, &row_key);

        let compensates = whole.in_flight().any(|work| work.compensates && Some(&work.id) == hold.work_id());
        let reason = match verdict {
            Verdict::Resume => None,
            Verdict::Cancel(reason) => (!compensates).then_some(reason),
            Verdict::Kill(reason) | Verdict::KillEarlierRuns(reason) => Some(reason),
        };
        match hold.entry.as_ref().zip(reason).and_then(|(entry, reason)| end_of_dropped(entry, reason)) {
            Some(ended) => decision.dropped.push(ended),
            None => decision.sent.extend(hold.entry),
        }
    }
    Ok(decision)
}

/// The end of a command or a call that is dropped. `None` for a read, a page of rows or a cancellation, which are sent.
fn end_of_dropped(entry: &Entry, reason: &str) -> Option<Incoming> {
    let work = entry.origin.work()?.clone();
    let payload = json!({ "code": "dropped", "message": reason });

    let ended = if matches!(entry.origin, Origin::Command(_)) {
        WorkEnded::new(work, WorkOutcome::Refused, payload)
    } else {
        let call = entry.body.effect_command().filter(|call| !JobCancellation::has_id(&call.command_id))?;
        WorkEnded { in_doubt: call.maybe_called, ..WorkEnded::new(work, WorkOutcome::Failed, payload) }
    };
    Incoming::WorkEnded(Box::new(ended)).dropped(reason)
}

/// The row of a hold in a store that is restored from a backup.
pub(crate) fn restored(row: &[u8]) -> Result<Vec<u8>> {
    let mut hold = HOLDS.decode(row)?;
    hold.entry.iter_mut().for_each(|entry| entry.body.mark_maybe_called());
    Ok(json::encode(&hold))
}

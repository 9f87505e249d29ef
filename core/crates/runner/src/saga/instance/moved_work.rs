//! Ended work items: they are moved out of its row, so that a step costs the same however old the instance
//! is.
//!
//! ```text
//! row: the newest items ─ an item has ended, and the row is full ─┬─ it has a compensation ─► a small row of its own
//!        ▲                                                        └─ it has none ─► deleted, but still counted
//!        └─────── the instance compensates: moved back, last one first ◄──────────────────────┘
//! ```
//!
//! Whether an item has a compensation is decided when it is moved out of the row, by the definition that the instance
//! uses then.
//!
//! Limits: a row contains [`WORKS_KEPT`] items, or more while they are in flight ([`WORKS_MAX`](super::WORKS_MAX)). The
//! number of small rows is only limited by the disk.

use super::{Instance, Status, Work, WorkState};
use crate::saga::registry::invariants;
use crate::saga::transition::Transition;
use crate::saga::{InstanceKey, keys};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table, invariant};

/// Maximum number of work items in a row. There are more only while they are in flight.
pub const WORKS_KEPT: usize = 32;

/// The work items that have a row of their own.
pub(crate) const STORED_WORK: TypedTable<Work> = TypedTable::json(Table::SagaDone);

/// The position of the first stored item at or after `from`.
fn first(txn: &dyn ReadTxn, prefix: &[u8], from: u64) -> Result<Option<u64>> {
    let key = Table::SagaDone.first_key(txn, &[prefix, &keys::position(from)].concat())?;
    Ok(key.and_then(|key| keys::parse_position(key.strip_prefix(prefix)?)))
}

/// The position of the last stored item before `before`. Tables can only be scanned forwards. So this searches
/// backwards in steps that double, and then bisects. That needs few reads for any number of items.
fn last(txn: &dyn ReadTxn, prefix: &[u8], before: u64) -> Result<Option<u64>> {
    let mut end = before;
    let mut step = 1;
    let mut found = loop {
        if end == 0 {
            return Ok(None);
        }
        let from = end.saturating_sub(step);
        if let Some(nth) = first(txn, prefix, from)?.filter(|nth| *nth < end) {
            break nth;
        }
        end = from;
        step = step.saturating_mul(2);
    };

    // `found` is stored, and no item from `end` on counts.
    while found + 1 < end {
        let middle = found + (end - found) / 2;
        match first(txn, prefix, middle)?.filter(|nth| *nth < end) {
            Some(nth) => found = nth,
            None => end = middle,
        }
    }
    Ok(Some(found))
}

/// The common prefix of the keys of all stored items since the last restart.
pub(crate) fn prefix((tenant, saga, correlation): InstanceKey<'_>, instance: &Instance) -> Vec<u8> {
    keys::saga_done(tenant, saga, correlation, instance.restarts)
}

/// Moves old items out of the row of an instance before the row is written.
pub(crate) fn move_out(transition: &Transition<'_>, instance: &mut Instance, cx: &mut StoreCx<'_>) {
    let mut excess = instance.works.len().saturating_sub(WORKS_KEPT);
    if excess == 0 {
        return;
    }

    // `remaining`: items before it may still be compensated. `step`: the item that is being compensated.
    let (remaining, step) = match instance.status {
        Status::Running => (u64::MAX, None),
        Status::Compensating { remaining, .. } => (remaining, Some(remaining)),
        Status::Completed | Status::Compensated | Status::Killed => (0, None),
    };
    // A refused compensation may be requested again. For that, the row needs the step and its compensations that
    // are done: they must not be requested twice.
    let is_of_step = |work: &Work| {
        if work.compensates {
            work.state == WorkState::Done && work.undoes.is_none_or(|undoes| Some(undoes.nth) == step)
        } else {
            Some(work.nth) == step
        }
    };

    let prefix = prefix(transition.subject(), instance);
    let mut last_stored = instance.last_moved_out;
    instance.works.retain(|work| {
        let must_stay = work.state == WorkState::InFlight || (step.is_some() && is_of_step(work));
        if excess == 0 || must_stay {
            return true;
        }

        excess -= 1;
        let has_compensation = transition.definition.compensation.contains_key(&work.name);
        let may_be_compensated =
            !work.compensates && work.nth < remaining && has_compensation && work.state.may_have_happened();
        if may_be_compensated {
            STORED_WORK.put(&[&prefix[..], &keys::position(work.nth)].concat(), work, cx);
            last_stored = last_stored.max(Some(work.nth));
        }
        false
    });
    instance.last_moved_out = last_stored;
}

/// Moves the last stored item back into the row of the instance, if its position is before `before`. Returns the
/// key of its small row, which the caller must delete.
pub(crate) fn restore_last_work(
    transition: &Transition<'_>,
    instance: &mut Instance,
    before: u64,
    txn: &dyn ReadTxn,
) -> Result<Option<Vec<u8>>> {
    let Some(nth) = instance.last_moved_out.filter(|nth| *nth < before) else { return Ok(None) };
    let prefix = prefix(transition.subject(), instance);
    let key = [&prefix[..], &keys::position(nth)].concat();

    let missing = || Table::SagaDone.corrupt(format!("work item {nth} is missing"));
    let work = STORED_WORK.get(txn, &key)?.ok_or_else(missing)?;

    let at = instance.works.iter().position(|other| other.nth > nth).unwrap_or(instance.works.len());
    instance.works.insert(at, work);
    instance.last_moved_out = last(txn, &prefix, nth)?;
    Ok(Some(key))
}

/// INV-SAGA-3: a running instance finds its stored items.
pub(crate) fn check_last_stored_work(txn: &dyn ReadTxn, key: &[u8], instance: &Instance) -> Result<()> {
    if instance.status.is_final() {
        return Ok(());
    }
    let Some((tenant, saga, correlation)) = keys::parse_saga(key) else { return Ok(()) };

    let prefix = keys::saga_done(&tenant, &saga, &correlation, instance.restarts);
    let last_stored = last(txn, &prefix, instance.requested)?;
    invariant!(
        last_stored == instance.last_moved_out,
        invariants::SAGA_3,
        "{key:?}: the last stored work item is {last_stored:?}, which does not match {instance:?}"
    );
    Ok(())
}

/// INV-SAGA-3: a stored item belongs to an instance.
pub(crate) fn check_owner_of_stored_work(txn: &dyn ReadTxn, key: &[u8]) -> Result<()> {
    let has_owner = txn.get(Table::Saga, &keys::instance_of(key))?.is_some();
    let is_swept = txn.get(Table::Meta, keys::SWEEPING)?.is_some();
    invariant!(has_owner || is_swept, invariants::SAGA_3, "{} belongs to no instance", key.escape_ascii());
    Ok(())
}

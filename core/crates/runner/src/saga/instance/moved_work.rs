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
//! Limits: a row contains [`WORKS_KEPT`] items, or more while they are in flight ([`WORKS_MAX`](super::work::WORKS_MAX)). The
//! number of small rows is only limited by the disk.

use super::work::{Work, WorkState};
use super::{Instance, Status};
use crate::saga::registry::invariants;
use crate::saga::{Owned, keys};
use cloudlysis_machine::typed::TypedTable;
use cloudlysis_machine::{ReadTxn, Result, StoreCx, Table, invariant};
use cloudlysis_manifest::manifest::SagaDef;
use std::ops::ControlFlow;

/// Maximum number of work items in a row. There are more only while they are in flight.
pub const WORKS_KEPT: usize = 32;

/// The work items that have a row of their own.
pub(crate) const STORED_WORK: TypedTable<Work> = TypedTable::json(Table::SagaDone);

/// The position of the last stored item before `before`.
fn last(txn: &dyn ReadTxn, prefix: &[u8], before: u64) -> Result<Option<u64>> {
    let end = [prefix, &keys::position(before)].concat();

    let mut last = None;
    txn.scan_backwards(Table::SagaDone, prefix..&end[..], &mut |key, _| {
        last = keys::parse_position(&key[prefix.len()..]);
        ControlFlow::Break(())
    })?;
    Ok(last)
}

/// The common prefix of the keys of all stored items since the last restart. `key` is that of the row of the instance.
pub(crate) fn prefix(key: &[u8], instance: &Instance) -> Vec<u8> {
    // The first byte of the number is the tag of these rows.
    Owned::MovedWork.key(key, &instance.restarts.to_be_bytes()[1..])
}

/// Moves old items out of the row of an instance before the row is written.
pub(crate) fn move_out(key: &[u8], definition: &SagaDef, instance: &mut Instance, cx: &mut StoreCx<'_>) {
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

    let prefix = prefix(key, instance);
    let mut last_stored = instance.last_moved_out;
    instance.works.retain(|work| {
        let must_stay = work.state == WorkState::InFlight || (step.is_some() && is_of_step(work));
        if excess == 0 || must_stay {
            return true;
        }

        excess -= 1;
        let has_compensation = definition.compensation.contains_key(&work.name);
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
    key: &[u8],
    instance: &mut Instance,
    before: u64,
    txn: &dyn ReadTxn,
) -> Result<Option<Vec<u8>>> {
    let Some(nth) = instance.last_moved_out.filter(|nth| *nth < before) else { return Ok(None) };
    let prefix = prefix(key, instance);
    let key = [&prefix[..], &keys::position(nth)].concat();

    let missing = || Table::SagaDone.corrupt(format!("work item {nth} is missing"));
    let work = STORED_WORK.get(txn, &key)?.ok_or_else(missing)?;

    let at = instance.works.iter().position(|other| other.nth > nth).unwrap_or(instance.works.len());
    instance.works.insert(at, work);
    instance.last_moved_out = last(txn, &prefix, nth)?;
    Ok(Some(key))
}

/// Moves all stored items back into the row. Their small rows stay.
pub(crate) fn restore_all(key: &[u8], instance: &mut Instance, txn: &dyn ReadTxn) -> Result<()> {
    for row in STORED_WORK.rows(txn, &prefix(key, instance)) {
        instance.works.push(row?.1);
    }
    instance.works.sort_by_key(|work| work.nth);
    instance.last_moved_out = None;
    Ok(())
}

/// INV-SAGA-3: a running instance finds its stored items.
pub(crate) fn check_last_stored_work(txn: &dyn ReadTxn, key: &[u8], instance: &Instance) -> Result<()> {
    if instance.status.is_final() {
        return Ok(());
    }

    let last_stored = last(txn, &prefix(key, instance), instance.requested)?;
    invariant!(
        last_stored == instance.last_moved_out,
        invariants::SAGA_3,
        "{key:?}: the last stored work item is {last_stored:?}, which does not match {instance:?}"
    );
    Ok(())
}

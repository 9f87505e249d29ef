//! Slots: a counting semaphore for each group of jobs. A group has one effect, one tenant and one key.
//!
//! A job gets its slot before it enters the queue, so a take reads one row however many jobs wait. It keeps the slot during its
//! retries, until it is settled or parked.
//!
//! A step does not see its own writes, so all jobs of one reaction would find the same slot free. Therefore only the tick gives
//! out slots. Other steps note the groups in which a job has begun to wait, or has ended.
//!
//! A slot is no lock: a worker that has lost its lease may still run.
//!
//! Durable: the slots and the waiting jobs (`index`). Derived on recovery: every group with a waiting job is pending.
//!
//! - INV-EFF-20: no job gets a slot while its key has `at_once` of them.
//! - INV-EFF-21: the jobs of a key get slots in the order of their arrival, less their head starts.
//! - INV-EFF-22: when no step is pending, no job waits beside a free slot.
//!
//! Limit: one tick looks at [`PER_TICK_MAX`] groups, and gives out as many slots.

use super::index::{self, Group};
use crate::effect::open_effects::Entry;
use crate::effect::registry::{faults, invariants};
use crate::effect::{Effects, LedgerRow, Output};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::id::{CommandId, TenantId, derive_hex};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

const PER_TICK_MAX: usize = 256;

/// The slot that a job has, or waits for.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Slot {
    /// A hash of the key, which can be long or personal.
    pub key: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
}

impl Slot {
    pub(super) fn wanted_for(key: &str) -> Self {
        Self { key: derive_hex(&["slot", key]), is_held: false }
    }
}

impl LedgerRow {
    pub(super) fn slot(&self) -> Option<&Slot> {
        self.call.as_ref()?.slot.as_deref()
    }
}

/// The groups in which a job may wait beside a free slot.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct PendingGroups {
    noted: BTreeSet<Group>,
    /// After a recovery: this group, and all later ones with a waiting job.
    unchecked_from: Option<Group>,
}

impl PendingGroups {
    pub(super) fn recover(faults: InjectedFaults, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        // Injected fault: the groups that were pending are forgotten.
        let first = Group::waiting_after(txn, None)?.filter(|_| !faults.has(faults::JOB_FORGETS_WAITING));
        Ok(Self { noted: BTreeSet::new(), unchecked_from: first })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.noted.is_empty() && self.unchecked_from.is_none()
    }

    pub(super) fn add(&mut self, job: &Entry) {
        self.noted.extend(Group::of(&job.tenant, &job.row));
    }

    /// Removes the groups for one tick. It has each group once, because it would not see the slots that it has given out.
    fn take(&mut self, txn: &dyn ReadTxn) -> Result<BTreeSet<Group>, Halt> {
        let mut groups = BTreeSet::new();
        while groups.len() < PER_TICK_MAX {
            if let Some(group) = self.noted.pop_first() {
                groups.insert(group);
            } else if let Some(group) = self.unchecked_from.take() {
                self.unchecked_from = Group::waiting_after(txn, Some(&group))?;
                groups.insert(group);
            } else {
                break;
            }
        }
        Ok(groups)
    }
}

/// A job that has one of the slots for which this one waits.
///
/// # Errors
/// When a table cannot be read.
pub fn slot_holder(txn: &dyn ReadTxn, tenant: &TenantId, row: &LedgerRow) -> Result<Option<CommandId>, Halt> {
    let Some(group) = Group::of(tenant, row) else { return Ok(None) };
    Ok(group.first_holder(txn)?.map(|holder| holder.command_id))
}

impl Effects {
    /// Gives up the slot of a job, or its wait for one. The job must be in no index, and the caller writes its row.
    pub(in crate::effect) fn release_slot(&mut self, entry: &mut Entry) {
        // Injected fault: nothing looks at the group again.
        if !self.config.faults.has(faults::JOB_LEAVES_SLOT_FREE) {
            self.jobs.pending_groups.add(entry);
        }
        if let Some(call) = &mut entry.row.call {
            call.slot = None;
        }
    }

    /// Queues the first waiting jobs of the pending groups, as far as these have free slots.
    pub(super) fn give_out_slots<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        let mut room = PER_TICK_MAX;
        for group in self.jobs.pending_groups.take(cx.txn())? {
            let free = self.free_slots(&group, cx.txn())?;
            let next = self.next_in_line(&group, free.min(room), cx.txn())?;
            let mut is_unfinished = free > room && next.len() == room;

            for mut entry in next {
                // The time limit of this job has ended, so the rest of the tick removes it.
                let Some(place) = entry.row.job.filter(|place| place.due > now.wall) else {
                    is_unfinished = true;
                    break;
                };

                self.remove_job(&mut entry, cx);
                if let Some(slot) = entry.row.call.as_mut().and_then(|call| call.slot.as_mut()) {
                    slot.is_held = true;
                }
                self.join_line(now, entry, place.due, cx);
                room -= 1;
            }

            if is_unfinished {
                self.jobs.pending_groups.noted.insert(group);
            }
        }
        Ok(())
    }

    fn next_in_line(&self, group: &Group, count: usize, txn: &dyn ReadTxn) -> Result<Vec<Entry>, Halt> {
        // Injected fault: the last jobs are next.
        if self.config.faults.has(faults::JOB_PASSES_EARLIER) {
            return Ok(group.first_waiting(txn, usize::MAX)?.into_iter().rev().take(count).collect());
        }
        group.first_waiting(txn, count)
    }

    /// How many waiting jobs of a group may get a slot. A deployment may have changed or removed the limit.
    fn free_slots(&self, group: &Group, txn: &dyn ReadTxn) -> Result<usize, Halt> {
        let at_once = self.worker_of(&group.effect).and_then(|worker| worker.at_once);
        // Injected fault: the slots are not counted.
        let Some(at_once) = at_once.filter(|_| !self.config.faults.has(faults::JOB_IGNORE_SLOTS)) else {
            return Ok(usize::MAX);
        };

        let free = at_once - index::count_slots(txn, group, at_once)?;
        Ok(usize::try_from(free).unwrap_or(usize::MAX))
    }

    /// Checks INV-EFF-22. The worlds check the other two, because a deployment can lower the limit below the slots in use.
    pub(in crate::effect) fn check_slots(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let pending = &self.jobs.pending_groups;
        if pending.unchecked_from.is_some() {
            return Ok(());
        }

        let mut next = Group::waiting_after(txn, None)?;
        while let Some(group) = next {
            invariant!(
                pending.noted.contains(&group) || self.free_slots(&group, txn)? == 0,
                invariants::EFF_22,
                "a job waits beside a free slot of {group:?}"
            );
            next = Group::waiting_after(txn, Some(&group))?;
        }
        Ok(())
    }
}

//! Retention: finished instances and settled effects are kept for some time, then removed.
//!
//! ```text
//! instance finishes, effect settles ─► indexed by the wall clock ─── retention is over ─► row and index entry removed
//!                                                 ▲                      │
//!                                                 └──── indexed again ───┘ it is still needed
//! ```
//!
//! As long as a finished instance is kept, it ignores later messages. As long as a settled effect is kept, the ledger
//! recognises a repeated command. Both are needed while a producer may repeat a message or a stream may be read again,
//! so `retention_ms` is longer than the maximum age of the workflow streams. Effects and instances that need manual
//! action are not removed.
//!
//! The wall clock decides: if it is set forward, rows are removed earlier; if it is set back, later.
//!
//! An erasure finds an effect only through its instance. So an instance stays while a call or a command of it is in flight, and
//! the responses to its calls are removed with it. It also stays while another instance refers to its sources. With dead letters
//! or holds, its retention begins again.
//!
//! With an instance, every trace of it is removed. The sequence up to which its saga had read the events is recorded,
//! for a replay.
//!
//! Durable: `ended`, `saga_forgotten`. Derived: nothing. Lost on purpose: the time of the next check.
//!
//! - INV-KEEP-1: a finished row is indexed once, and removed when its retention is over.
//!
//! Limits: [`REMOVED_MAX`] rows of each kind in one check, and [`PARTS_REMOVED_MAX`] rows of old work items and histories.

use super::registry::{faults, marks};
use super::streams::Streams;
use super::{Config, Cx, Input, Source};
use crate::pass::Pass;
use crate::saga::instance::{INSTANCES, long_lists};
use crate::saga::owned::DeletedBy;
use crate::saga::store::{Instances, responses};
use crate::saga::{Instance, InstanceKey, Owned, keys};
use cloudlysis_consumer::consumer::CheckpointedConsumer;
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_consumer::fairness::keys::deferred_prefix;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::wire::stream::ConsumerName;
use cloudlysis_machine::{InjectedFaults, Mono, Now, ReadTxn, Result, Table, Wall};
use std::collections::BTreeSet;

/// Most rows of one kind removed in one check: about fifty thousand in a second, more than can finish in a second.
const REMOVED_MAX: usize = 256;
/// Most rows removed in one check of histories, and of work items that are no longer in the row of their instance.
const PARTS_REMOVED_MAX: usize = 4_096;
/// Shortest time between two checks: used while there is more to remove.
pub(super) const CHECK_MS_MIN: u64 = 5;
// A runner finishes fifteen thousand sagas in a second, and more effects than that. Rows must be removed faster, or the
// tables grow as long as it does.
const _: () = assert!(REMOVED_MAX as u64 * 1_000 / CHECK_MS_MIN >= 50_000);
/// Longest time between two checks: the wall clock may have been changed.
const CHECK_MS_MAX: u64 = 60_000;

/// An instance that an erasure may need is checked this many times in one retention.
const RECHECKS_PER_RETENTION: u64 = 32;

/// The time between the end of an instance and its compression, in milliseconds. Its last responses usually arrive in it.
pub(super) const COMPRESSION_DELAY_MS: u64 = 100;
/// A check is brought forward when this many instances have finished, so that they are compressed.
const FINISHED_PER_CHECK: usize = 32;

/// When to check for rows to remove, and for instances to compress.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Retention {
    retention_ms: u64,
    check_ms_max: u64,
    partition: u32,
    faults: InjectedFaults,
    pass: Pass,
    /// The number of instances that have finished since the last check.
    finished: usize,
}

/// An entry of the index.
struct EndedRow {
    index: Vec<u8>,
    at: Wall,
    row: Vec<u8>,
}

/// What the removals of one check share.
struct Check {
    /// The sagas that have lost an instance.
    forgotten: BTreeSet<(TenantId, Name)>,
    /// How many more rows of old work items and histories it may delete.
    capacity: usize,
}

/// The result of removing an instance or effect.
enum Removal {
    Complete,
    /// There are more rows of it.
    Partial,
    /// It is still needed, and stays for this many milliseconds.
    StillNeeded(u64),
}

impl Retention {
    /// After a start, rows that are in the index are checked at once.
    pub(super) fn recover(config: &Config, txn: &dyn ReadTxn) -> Result<Self> {
        Ok(Self {
            pass: Pass::new(Table::Ended.has_any(txn, b"")?),
            finished: 0,
            retention_ms: config.retention_ms,
            // It is never shorter than for timers, so that a simulation can skip years.
            check_ms_max: CHECK_MS_MAX.max(config.schedule_limits.clock_check_ms_max),
            partition: config.partition,
            faults: config.faults,
        })
    }

    pub(super) const fn deadline(&self) -> Option<Mono> {
        self.pass.deadline()
    }

    pub(super) fn schedule_check(&mut self, now: Now, after_ms: u64) {
        self.pass.schedule(now.mono.plus_ms(after_ms));
    }

    /// Something has finished: schedules a check for the end of its retention, or earlier to read the wall clock.
    pub(super) fn on_finished(&mut self, now: Now) {
        self.schedule_check(now, self.retention_ms.min(self.check_ms_max));
    }

    pub(super) fn on_instance_finished(&mut self, now: Now) {
        self.on_finished(now);
        self.finished += 1;
        if self.finished == FINISHED_PER_CHECK {
            self.schedule_check(now, COMPRESSION_DELAY_MS + 1);
        }
    }

    /// Removes the rows whose retention is over, and sets the time of the next check. Returns whether an instance was among them.
    pub(super) fn remove_expired(
        &mut self,
        now: Now,
        instances: &mut Instances,
        streams: &Streams,
        cx: &mut Cx<'_>,
    ) -> Result<bool> {
        if !self.pass.take_step(now) {
            return Ok(false);
        }

        let mut next: Option<u64> = None;
        let mut check = Check { forgotten: BTreeSet::new(), capacity: PARTS_REMOVED_MAX };
        for kind in FinishedKind::ALL {
            let (due, later_ms) = self.expired(now, kind, cx.txn())?;
            for ended in due {
                // A step does not see its own writes, so the time of the next check is computed here for rows that
                // stay.
                let next_ms = match self.remove(now, instances, kind, &ended, &mut check, cx)? {
                    Removal::Complete => None,
                    Removal::Partial => Some(0),
                    Removal::StillNeeded(ms) => Some(ms),
                };
                next = next.into_iter().chain(next_ms).min();
            }
            next = next.into_iter().chain(later_ms).min();
        }

        let has_removed_instance = !check.forgotten.is_empty();
        self.record_removed_instances(streams, check.forgotten, cx)?;
        if let Some(ms) = next {
            self.schedule_check(now, ms.clamp(CHECK_MS_MIN, self.check_ms_max));
        }

        // Compression must see the removals, so it has a step of its own.
        self.finished = 0;
        cx.then(Input::CompressionDue);
        Ok(has_removed_instance)
    }

    /// For each tenant and saga that lost an instance, records up to which sequence the events were read.
    fn record_removed_instances(
        &self,
        streams: &Streams,
        forgotten: BTreeSet<(TenantId, Name)>,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let consumer = ConsumerName::new(Source::Events.role(), None, self.partition);
        for (tenant, saga) in forgotten {
            let passed = match streams.consumers.get(&Source::Events) {
                Some(consumer) => consumer.passed(&tenant),
                // An application without sagas has no consumer of events, but the store may have the checkpoint of an
                // earlier one.
                None => CheckpointedConsumer::applied_by(&consumer, cx.txn())?,
            };

            let key = keys::saga_removed_up_to(&tenant, &saga);
            let known = cx.txn().get(Table::SagaForgotten, &key)?.and_then(keys::parse_position);
            cx.put(Table::SagaForgotten, &key, &keys::position(passed.max(known.unwrap_or_default())));
        }
        Ok(())
    }

    /// The rows whose retention is over, and the time until the next one, in milliseconds.
    fn expired(
        &self,
        now: Now,
        kind: FinishedKind,
        txn: &dyn ReadTxn,
    ) -> Result<(Vec<EndedRow>, Option<u64>)> {
        // Injected fault: rows are removed after half of their retention.
        let retention_ms = if self.faults.has(faults::RETENTION_TOO_SOON) {
            self.retention_ms / 2
        } else {
            self.retention_ms
        };

        let mut due = Vec::new();
        for row in Table::Ended.rows(txn, &[kind.byte()]) {
            let (index, _) = row?;
            let Some((_, at, row)) = retention::parse_finished(&index) else { break };

            let left_ms = at.as_ms().saturating_add(retention_ms).saturating_sub(now.wall.as_ms());
            if left_ms > 0 || due.len() == REMOVED_MAX {
                return Ok((due, Some(left_ms)));
            }
            due.push(EndedRow { at, row: row.to_vec(), index });
        }
        Ok((due, None))
    }

    /// Removes an instance or effect, unless it is still needed.
    fn remove(
        &self,
        now: Now,
        instances: &mut Instances,
        kind: FinishedKind,
        ended: &EndedRow,
        Check { forgotten, capacity }: &mut Check,
        cx: &mut Cx<'_>,
    ) -> Result<Removal> {
        let EndedRow { index, row, .. } = ended;
        match kind {
            FinishedKind::Instance => {
                let corrupt = || Table::Ended.corrupt("a key is not the key of an instance");
                let (tenant, saga, correlation) = keys::parse_saga(row).ok_or_else(corrupt)?;

                // A damaged row must be removed too.
                let instance = cx.txn().get(Table::Saga, row)?.and_then(|row| Instance::decode(row).ok());
                let key = (&tenant, &saga, &correlation);
                if let Some(ms) = self.needed_for_ms(key, instance.as_ref(), instances, cx.txn())? {
                    self.postpone(now, ended, ms, cx)?;
                    return Ok(Removal::StillNeeded(ms));
                }

                // The row of the instance is removed last, so that no part of it is left without an owner.
                *capacity -= Owned::delete(row, DeletedBy::Retention, *capacity, cx)?;
                if *capacity == 0 {
                    long_lists::detach(row, cx)?;
                    return Ok(Removal::Partial);
                }

                // Only these effects can have ended later than the instance, and outlast it.
                for work in instance.iter().flat_map(|instance| &instance.works) {
                    responses::remove_one(&tenant, &work.id, cx)?;
                }

                cx.mark(marks::INSTANCE_RETIRED);
                instances.index.on_removed(row, cx)?;
                cx.delete(Table::Saga, row);
                forgotten.insert((tenant, saga));
            }
            FinishedKind::Effect => {
                cx.mark(marks::EFFECT_RETIRED);
                cx.delete(Table::Effect, row);
            }
        }

        cx.delete(Table::Ended, index);
        Ok(Removal::Complete)
    }

    /// How long a finished instance must stay at least, if other rows still refer to it. `instance` is `None` if its row is damaged.
    fn needed_for_ms(
        &self,
        key: InstanceKey<'_>,
        instance: Option<&Instance>,
        instances: &Instances,
        txn: &dyn ReadTxn,
    ) -> Result<Option<u64>> {
        let (tenant, saga, correlation) = key;
        let row_key = keys::saga(tenant, saga, correlation);
        if DeadLetters::of_instance(txn, key)?.is_some() || Owned::Holds.exist(&row_key, txn)? {
            return Ok(Some(self.retention_ms));
        }

        let mut is_needed = Owned::OpenSteps.exist(&row_key, txn)?;
        if let Some(instance) = instance {
            is_needed |= awaits_call(instance)
                || !instance.inbox.is_empty()
                || has_deferred_result(tenant, instance, txn)?
                || instances.index.may_have_receivers(key, instance, txn)?;
        }
        Ok(is_needed.then_some(self.retention_ms / RECHECKS_PER_RETENTION))
    }

    /// Indexes a finished instance again, so that its retention is over after this many milliseconds.
    fn postpone(&self, now: Now, ended: &EndedRow, by_ms: u64, cx: &mut Cx<'_>) -> Result<()> {
        let EndedRow { index, at, row } = ended;
        let ended_at = now.wall.as_ms().saturating_sub(self.retention_ms - by_ms);
        // The new index entry must differ from the removed one, even if the clock was set back.
        let ended_at = Wall::from_ms(ended_at.max(at.as_ms() + 1));
        cx.delete(Table::Ended, index);
        cx.put(Table::Ended, &retention::finished(FinishedKind::Instance, ended_at, row), b"");

        if let Some(instance) = INSTANCES.get(cx.txn(), row)? {
            INSTANCES.put(row, &Instance { ended_at: Some(ended_at), ..instance }, cx);
        }
        Ok(())
    }
}

/// Whether the result of a child may still wait for its parent. That message refers to the sources of the child.
fn has_deferred_result(tenant: &TenantId, instance: &Instance, txn: &dyn ReadTxn) -> Result<bool> {
    let Some(parent) = &instance.parent else { return Ok(false) };
    Table::Deferred.has_any(txn, &deferred_prefix(tenant, &parent.saga))
}

/// A child does not count: it has its own sources. An earlier release may not have recorded the end of a call.
fn awaits_call(instance: &Instance) -> bool {
    !instance.sources.is_partial && instance.in_flight().any(|work| work.child.is_none())
}

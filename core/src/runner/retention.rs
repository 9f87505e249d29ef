//! Retention: finished instances and settled effects are kept for some time, then removed.
//!
//! ```text
//! instance finishes, effect settles ─► indexed by the wall clock ─── retention is over ─► row and index entry removed
//!                                                 ▲                      │
//!                                                 └── retention again ───┘ the instance has dead letters
//! ```
//!
//! As long as a finished instance is kept, it ignores later messages. As long as a settled effect is kept, the ledger
//! recognises a repeated command. Both are needed while a producer may repeat a message or a stream may be read again,
//! so `retention_ms` is longer than the maximum age of the workflow streams. Effects and instances that need manual
//! action are not removed.
//!
//! The wall clock decides: if it is set forward, rows are removed earlier; if it is set back, later.
//!
//! With an instance, every trace of it is removed. The sequence up to which its saga had read the events is recorded,
//! for a [`replay`](super::replay).
//!
//! Durable: `ended`, `saga_forgotten`. Derived: nothing. Lost on purpose: the time of the next check.
//!
//! - INV-KEEP-1: a finished row is indexed once, and removed when its retention is over.
//!
//! Limits: [`REMOVED_MAX`] rows of each kind in one check, and [`PARTS_REMOVED_MAX`] rows of old work items and histories.

use super::{Config, Effect, Input, Runner, Source};
use crate::consumer::CheckpointedConsumer;
use crate::cx::Cx;
use crate::dead_letters::DeadLetterKey;
use crate::effect::{LedgerRow, Phase};
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::invariant;
use crate::marks::Mark;
use crate::saga::Instance;
use crate::store::{ReadTxn, Table, scan_prefix, try_scan};
use crate::time::{Mono, Now, Wall};
use crate::wire::id::{Name, TenantId};
use crate::wire::keys::{self, FinishedKind};
use crate::wire::stream::ConsumerName;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// Most rows of one kind removed in one check: about fifty thousand in a second, more than can finish in a second.
const REMOVED_MAX: usize = 256;
/// Most rows removed in one check of histories, and of work items that are no longer in the row of their instance.
const PARTS_REMOVED_MAX: usize = 4_096;
/// Shortest time between two checks: used while there is more to remove.
const CHECK_MS_MIN: u64 = 5;
// A runner finishes fifteen thousand sagas in a second, and more effects than that. Rows must be removed faster, or the
// tables grow as long as it does.
const _: () = assert!(REMOVED_MAX as u64 * 1_000 / CHECK_MS_MIN >= 50_000);
/// Longest time between two checks: the wall clock may have been changed.
const CHECK_MS_MAX: u64 = 60_000;

/// When to check for rows to remove.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct Retention {
    check_at: Option<Mono>,
}

/// An entry of the index.
struct EndedRow {
    index: Vec<u8>,
    at: Wall,
    row: Vec<u8>,
}

/// The result of removing an instance or effect.
enum Removed {
    Complete,
    /// There are more rows of it.
    Partial,
    /// It is still needed.
    StillNeeded,
}

impl Retention {
    pub(super) const fn deadline(self) -> Option<Mono> {
        self.check_at
    }

    /// Something finished, or may have finished: schedules a check.
    pub(super) fn schedule_check(&mut self, now: Now, after_ms: u64) {
        let at = now.mono.plus_ms(after_ms);
        self.check_at = Some(self.check_at.map_or(at, |earlier| earlier.min(at)));
    }
}

impl Runner {
    /// After a start, rows that are in the index are checked at once.
    pub(super) fn recover_retention(txn: &dyn ReadTxn) -> Result<Retention, Halt> {
        let mut any = false;
        txn.scan(Table::Ended, b"", &mut |_, _| {
            any = true;
            ControlFlow::Break(())
        })?;
        Ok(Retention { check_at: any.then_some(Mono::ZERO) })
    }

    /// Removes the rows whose retention is over.
    pub(super) fn retire(&mut self, now: Now, cx: &mut Cx<'_, Input, Effect>) -> Result<(), Halt> {
        if self.retention.check_at.is_none_or(|at| at > now.mono) {
            return Ok(());
        }
        let mut next: Option<u64> = None;
        let mut forgotten = BTreeSet::new();
        for kind in FinishedKind::ALL {
            let (due, later_ms) = self.expired(now, kind, cx.txn())?;
            let mut capacity = PARTS_REMOVED_MAX;
            for ended in due {
                // A step does not see its own writes, so the time of the next check is computed here for rows that
                // stay.
                let next_ms = match self.remove(now, kind, &ended, (&mut forgotten, &mut capacity), cx)? {
                    Removed::Complete => None,
                    Removed::Partial => Some(0),
                    Removed::StillNeeded => Some(self.config.retention_ms),
                };
                next = next.into_iter().chain(next_ms).min();
            }
            next = next.into_iter().chain(later_ms).min();
        }
        let consumer = ConsumerName::new(Source::Events.role(), None, self.config.partition);
        for (tenant, saga) in forgotten {
            let passed = match self.consumers.get(&Source::Events) {
                Some(consumer) => consumer.passed(&tenant),
                // An application without sagas has no consumer of events, but the store may have the checkpoint of an
                // earlier one.
                None => CheckpointedConsumer::applied_by(&consumer, cx.txn())?,
            };
            let key = keys::saga_removed_up_to(&tenant, &saga);
            let known = cx.txn().get(Table::SagaForgotten, &key)?.and_then(keys::parse_position);
            cx.put(Table::SagaForgotten, &key, &keys::position(passed.max(known.unwrap_or_default())));
        }
        self.retention.check_at =
            next.map(|ms| now.mono.plus_ms(ms.clamp(CHECK_MS_MIN, self.check_ms_max())));
        Ok(())
    }

    /// The rows whose retention is over, and the time until the next one, in milliseconds.
    fn expired(
        &self,
        now: Now,
        kind: FinishedKind,
        txn: &dyn ReadTxn,
    ) -> Result<(Vec<EndedRow>, Option<u64>), Halt> {
        let retention_ms = match self.config.faults.has(InjectedFault::RetentionTooSoon) {
            true => self.config.retention_ms / 2,
            false => self.config.retention_ms,
        };
        let (mut due, mut later_ms) = (Vec::new(), None);
        try_scan(txn, Table::Ended, &[kind.byte()], &mut |index, _| {
            let Some((_, at, row)) = keys::parse_finished(index).filter(|(row_kind, ..)| *row_kind == kind)
            else {
                return Ok(ControlFlow::Break(()));
            };
            let over_at = at.as_ms().saturating_add(retention_ms);
            if over_at > now.wall.as_ms() {
                later_ms = Some(over_at - now.wall.as_ms());
                return Ok(ControlFlow::Break(()));
            }
            if due.len() == REMOVED_MAX {
                later_ms = Some(0);
                return Ok(ControlFlow::Break(()));
            }
            due.push(EndedRow { index: index.to_vec(), at, row: row.to_vec() });
            Ok(ControlFlow::Continue(()))
        })?;
        Ok((due, later_ms))
    }

    /// Removes the rows with a prefix, at most `capacity` of them. Returns whether these were all.
    fn remove_rows(
        table: Table,
        prefix: &[u8],
        capacity: &mut usize,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<bool, Halt> {
        let (mut found, mut is_all) = (Vec::new(), true);
        scan_prefix(cx.txn(), table, prefix, &mut |key, _| {
            is_all = found.len() < *capacity;
            if !is_all {
                return ControlFlow::Break(());
            }
            found.push(key.to_vec());
            ControlFlow::Continue(())
        })?;
        *capacity -= found.len();
        found.iter().for_each(|key| cx.delete(table, key));
        Ok(is_all)
    }

    /// Removes an instance or effect. If it is still needed, its retention starts again.
    fn remove(
        &self,
        now: Now,
        kind: FinishedKind,
        ended: &EndedRow,
        (forgotten, capacity): (&mut BTreeSet<(TenantId, Name)>, &mut usize),
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<Removed, Halt> {
        let EndedRow { index, at, row } = ended;
        match kind {
            FinishedKind::Instance => {
                let corrupt = || Halt::Corrupt {
                    table: Table::Ended,
                    detail: "a key is not the key of an instance".to_owned(),
                };
                let (tenant, saga, correlation) = keys::parse_saga(row).ok_or_else(corrupt)?;
                let key = DeadLetterKey::instance(&tenant, &saga, &correlation);
                if let Some(key) = key
                    && self.dead_letters.is_blocked(&key, cx.txn())?
                {
                    cx.delete(Table::Ended, index);
                    // The new index entry must differ from the removed one, even if the clock was set back.
                    let ended_at = Wall::from_ms(now.wall.as_ms().max(at.as_ms() + 1));
                    cx.put(Table::Ended, &keys::finished(kind, ended_at, row), b"");
                    let instance = cx.txn().get(Table::Saga, row)?;
                    let instance =
                        instance.map(|instance| Instance::with_end_time(instance, ended_at)).transpose()?;
                    instance.into_iter().for_each(|instance| cx.put(Table::Saga, row, &instance));
                    return Ok(Removed::StillNeeded);
                }
                let old_work = keys::saga_done_prefix(&tenant, &saga, &correlation);
                if !Self::remove_rows(Table::SagaDone, &old_work, capacity, cx)?
                    || !Self::remove_rows(Table::SagaHistory, &keys::saga_history_prefix(row), capacity, cx)?
                {
                    return Ok(Removed::Partial);
                }
                cx.mark(Mark::InstanceRetired);
                cx.delete(Table::Saga, row);
                forgotten.insert((tenant, saga));
            }
            FinishedKind::Effect => {
                cx.mark(Mark::EffectRetired);
                cx.delete(Table::Effect, row);
            }
        }
        cx.delete(Table::Ended, index);
        Ok(Removed::Complete)
    }

    /// Checks INV-KEEP-1 and the invariants of the sagas together, for both read every instance.
    pub(super) fn check_sagas_and_retention(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let mut indexed = BTreeSet::new();
        try_scan(txn, Table::Ended, b"", &mut |index, _| {
            if let Some((kind, _, row)) = keys::parse_finished(index) {
                let once = indexed.insert((kind, row.to_vec()));
                invariant!(once, Keep1, "{} is indexed twice", String::from_utf8_lossy(row));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let mut ended = BTreeSet::new();
        self.sagas.check(txn, &mut |key, instance| {
            if !instance.status.is_final() {
                return self.check_compensation(key, instance, txn);
            }
            ended.insert((FinishedKind::Instance, key.to_vec()));
            // Instances that finished under an earlier release have no time on record.
            if let Some(at) = instance.ended_at {
                let found =
                    txn.get(Table::Ended, &keys::finished(FinishedKind::Instance, at, key))?.is_some();
                invariant!(
                    found,
                    Keep1,
                    "{} is not in the index of finished instances",
                    String::from_utf8_lossy(key)
                );
            }
            Ok(())
        })?;
        try_scan(txn, Table::Effect, b"", &mut |key, row| {
            if matches!(LedgerRow::decode(row)?.phase, Phase::Settled { .. }) {
                ended.insert((FinishedKind::Effect, key.to_vec()));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let differs = ended.symmetric_difference(&indexed).next();
        invariant!(differs.is_none(), Keep1, "{differs:?} is either finished or indexed, but not both");
        Ok(())
    }

    pub(super) fn schedule_retention_check(&mut self, now: Now) {
        let Config { retention_ms, .. } = self.config;
        self.retention.schedule_check(now, retention_ms.min(self.check_ms_max()));
    }

    /// The wall clock is not read more often than for timers. So simulated years pass without any work.
    fn check_ms_max(&self) -> u64 {
        CHECK_MS_MAX.max(self.config.schedule_limits.clock_check_ms_max)
    }
}

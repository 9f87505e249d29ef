//! Recovery: after its store was lost or restored, a runner rebuilds its instances by replaying the streams.
//!
//! ```text
//! old events, signals, results and timers, in the order of their times ─► the instances react as usual
//!                 ▲                                                         │ commands      │ calls
//!                 └─── the event stream shows the outcome ◄──── held ◄──────┘               └─► parked: may have been made
//!                                                                 └─ it does not ─► an operator resumes the instance
//! ```
//!
//! A step gets the same id as before (INV-SAGA-13), and the event stream has one message for each command that was carried out or
//! refused. But no stream has reads, most results, expired signals, or what operators did. So a rebuilt instance can be wrong, and
//! one rule makes that harmless: **it sends nothing until an operator resumes it.** It only repeats reads, and commands
//! that the stream already has. An instance whose end the stream proves needs no decision.
//!
//! After the restore of an exact backup, no instance is held. Only the calls that the lost runner may have made are parked.
//!
//! | part | says |
//! |---|---|
//! | `past` | which instances are rebuilt, and at which time they react |
//! | `holds` | what a held instance would send, and what the verbs of an operator do with that |
//! | this file | whether work is sent or held, and when the recovery is over |
//! | `evidence`, `finished` | what an old event shows: an outcome, the end of an instance, or an instance that cannot be rebuilt |
//! | `responses` | what the ledger loses when the recovery is over |
//!
//! Durable: [`Table::Recovery`]. It is emptied when no instance can get old input any more, or after 31 days. Holds stay.
//!
//! - INV-SAGA-17: a rebuilt instance calls no effect without a decision that it may have called before, also behind timers.
//! - INV-SAGA-18: a recovery adds no event and no call without a decision of an operator.
//! - INV-SAGA-20: an open instance survives the loss of its store, or is listed.
//! - INV-SAGA-24: if the event stream has the command that has completed an instance, its rebuild needs no decision.
//! - INV-SAGA-25: a new call that follows a repeated read is made only if an operator allows that.
//!
//! Limit: [`ROWS_MAX`] rows in one step.

mod evidence;
mod finished;
mod responses;

pub(crate) use super::past::BEHIND;
pub(crate) use super::past::children::erase_kept_messages;
pub(crate) use evidence::{LISTED_SCHEDULES, Learned};
pub(crate) use responses::has_old_responses;

use super::holds;
use super::inbox::{self, Queue};
use super::instance::Instance;
use super::keys;
use super::owned::Owned;
use super::receive::Sagas;
use super::registry::marks;
use crate::legacy;
use crate::pass::Pass;
use cloudlysis_consumer::dead_letters::DeadLetters;
use cloudlysis_delivery::outbox::{Entry, Origin, WorkRef};
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::{Mono, Now, ReadTxn, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::step_graph::StepGraph;
use std::collections::BTreeMap;

const ROWS_MAX: usize = 256;

/// Prefix of the row for an open instance from a backup that is not marked as rebuilt yet. Its key follows.
pub(crate) const RESTORED: &[u8] = b"restored:";

/// The part of a recovery that the runner drives. It is derived from the rows.
#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Recovery {
    /// Some instances from a backup are not marked yet. Until they are, the runner applies nothing.
    pub(crate) has_unmarked: bool,
    /// An earlier release has left entries in a queue.
    has_queue: bool,
    may_have_holds: bool,
    pass: Pass,
    /// By the hash of a definition.
    graphs: BTreeMap<String, StepGraph>,
}

impl Recovery {
    pub(crate) fn recover(txn: &dyn ReadTxn) -> Result<Self> {
        let has_queue = Table::Recovery.has_any(txn, legacy::RECOVERY_QUEUE)?;
        Ok(Self {
            has_unmarked: Table::Recovery.has_any(txn, RESTORED)?,
            has_queue,
            may_have_holds: Table::SagaDone.has_any(txn, &Owned::Holds.space())?,
            pass: Pass::new(has_queue),
            graphs: BTreeMap::new(),
        })
    }

    /// Whether an entry may go to the outbox now. Otherwise it becomes a hold (INV-SAGA-18).
    pub(crate) fn admit(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        (entry, is_held): (&Entry, bool),
        cx: &mut StoreCx<'_>,
    ) -> Result<bool> {
        let may_be_affected = is_held || self.may_have_holds || sagas.past.is_recovering;
        let Some(work) = entry.origin.work().filter(|_| may_be_affected) else {
            return Ok(true);
        };
        let key = keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation);

        // If the stream has a command, sending it again only fetches its outcome. Later messages must not overtake that.
        if evidence::is_stored(entry, cx.txn())? {
            if let Some(mut instance) =
                sagas.instances.load(&key, cx.txn())?.filter(|open| !open.status.is_final())
            {
                instance.await_command(&work.work_id);
                sagas.write_inbox(&key, instance, cx)?;
            }
            return Ok(true);
        }

        // A read changes nothing, so it only keeps its place.
        let may_leave = !is_held || matches!(entry.origin, Origin::Read(_));
        if may_leave && !Owned::Holds.exist(&key, cx.txn())? {
            return Ok(true);
        }

        cx.mark(marks::SAGA_COMMAND_HELD);
        self.may_have_holds = true;
        holds::add(now, &key, Some(entry.clone()), cx)?;
        if sagas.past.reads_past_events() && matches!(entry.origin, Origin::Command(_)) {
            evidence::await_outcome(work, cx);
        }
        Ok(false)
    }

    /// Whether some instance may have holds. Without a lost store, this saves a read.
    pub(crate) const fn may_have_holds(&self) -> bool {
        self.may_have_holds
    }

    /// When [`step`](Self::step) has work, apart from noticing the end of the recovery.
    pub(crate) const fn deadline(&self) -> Option<Mono> {
        self.pass.deadline()
    }

    /// Whether the recovery has not ended.
    pub(crate) const fn is_active(&self, sagas: &Sagas) -> bool {
        self.has_unmarked || self.has_queue || sagas.past.is_recovering
    }

    /// Does what is due. `has_read_all` says that no old message is in a stream or deferred.
    pub(crate) fn step(
        &mut self,
        now: Now,
        sagas: &mut Sagas,
        has_read_all: bool,
        dead_letters: &DeadLetters,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        self.pass.take_step(now);
        let has_more = if self.has_unmarked {
            self.mark_restored(sagas, cx)?
        } else if self.has_queue {
            self.hold_queued_entry(now, sagas, cx)?
        } else if has_read_all {
            end_if_caught_up(now, sagas, dead_letters, cx)?
        } else {
            false
        };

        if has_more {
            self.pass.schedule(now.mono);
        }
        Ok(())
    }

    fn hold_queued_entry(&mut self, now: Now, sagas: &Sagas, cx: &mut StoreCx<'_>) -> Result<bool> {
        let entry = legacy::take_queued_entry(cx)?;
        self.has_queue = entry.is_some();
        self.may_have_holds = true;

        if let Some(work) = entry.as_ref().and_then(|entry| entry.origin.work()) {
            holds::add(
                now,
                &keys::saga(&work.tenant, &work.saga.saga, &work.saga.correlation),
                entry.clone(),
                cx,
            )?;
            if sagas.past.reads_past_events() {
                evidence::await_outcome(work, cx);
            }
        }
        Ok(self.has_queue)
    }

    /// Marks the next open instances from a backup as rebuilt. Only the bound consumer knows whether they must be held.
    fn mark_restored(&mut self, sagas: &mut Sagas, cx: &mut StoreCx<'_>) -> Result<bool> {
        let rows = Table::Recovery.keys(cx.txn(), RESTORED, ROWS_MAX)?;
        self.has_unmarked = rows.len() == ROWS_MAX;

        for row in rows {
            cx.delete(Table::Recovery, &row);
            let key = &row[RESTORED.len()..];
            let Some(((tenant, saga, correlation), mut instance)) =
                keys::parse_saga(key).zip(Instance::read(cx.txn(), key)?)
            else {
                continue;
            };

            instance.rebuild.get_or_insert_default();
            instance.is_held |= sagas.past.holds_instances();
            for work in &mut instance.works {
                work.rows.iter_mut().for_each(|rows| rows.has_stopped_for_targets = false);
            }

            for work in
                instance.in_flight().filter(|work| !work.handed_over && sagas.past.reads_past_events())
            {
                let saga =
                    SagaRef { saga: saga.clone(), correlation: correlation.clone(), work: work.name.clone() };
                evidence::await_outcome(
                    &WorkRef { tenant: tenant.clone(), saga, work_id: work.id.clone() },
                    cx,
                );
            }
            let waiting = inbox::read(key, &instance.inbox, 1, cx.txn())?;
            let next_start = waiting.iter().find(|stored| stored.queue == Queue::NextRun);
            let next_start = next_start.and_then(|stored| stored.waiting.message.happened());
            sagas.write_inbox(key, instance, cx)?;
            Self::after_reaction(sagas, (&tenant, &saga, &correlation), next_start, cx);
        }
        Ok(true)
    }
}

/// Removes some rows of the recovery, if no instance can get old input any more. Returns whether more may be left.
fn end_if_caught_up(
    now: Now,
    sagas: &mut Sagas,
    dead_letters: &DeadLetters,
    cx: &mut StoreCx<'_>,
) -> Result<bool> {
    let past = &mut sagas.past;
    let has_responses = Table::Recovery.has_any(cx.txn(), responses::PREFIX)?;

    // A dead letter can start a child, or request an effect whose response the ledger has.
    let may_need_input = dead_letters.keys() > 0 && (past.kept_bytes > 0 || has_responses);
    if past.is_recent(now) && (may_need_input || Table::Recovery.has_any(cx.txn(), BEHIND)?) {
        return Ok(false);
    }
    if has_responses {
        return responses::release_some(now, cx);
    }

    let removed = Table::Recovery.delete_some(b"", ROWS_MAX, cx)?
        + Table::SagaHeld.delete_some(&Owned::KeptMessages.space(), ROWS_MAX, cx)?;
    if removed == 0 {
        past.is_recovering = false;
        past.kept_bytes = 0;
    }
    Ok(removed > 0)
}

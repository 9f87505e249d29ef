//! Sagas with `runs: many`: each start event begins a run of its own.
//!
//! ```text
//! new start event ─┬─ the instance has finished ─► a new run replaces its row and its history
//!                  └─ the instance is open ──────► the inbox ───────── the run finishes ─► received again
//! ```
//!
//! A run is like a new instance. Its ids begin with the time of its start event (`steps`), and do not count the runs. So they
//! are the same whether the earlier run is still stored, was removed, or is being rebuilt. Only if that time is not later than
//! the start of every earlier run, the ids also contain the cause.
//!
//! A start event never joins an open run. Otherwise its ids would depend on how fast that run finishes.
//!
//! - INV-RENEW-2: each start event begins one run, whose ids are its own and do not depend on when earlier runs finish.
//! - INV-RENEW-3: start events begin their runs in the order in which they arrived.
//! - INV-RENEW-4: a message behind a waiting start event is kept for the next run, unless the open run reacts to it. It does
//!   not reach a run that only waits for its last command (`inbox`).
//!
//! Limits: those of the inbox, and of the results that are kept (`store::earlier_runs`).

use super::definitions::Definitions;
use super::history::Received;
use super::instance::Instance;
use super::message::InstanceEvent;
use super::receive::{Applied, Sagas, ignore};
use super::registry::{faults, marks};
use super::store::{PriorState, delete_except, responses};
use super::transition::Transition;
use super::{Requests, keys};
use crate::saga::store::earlier_runs;
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::{InjectedFaults, Now, ReadTxn, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::{SagaDef, SagaProgram, Trigger};
use cloudlysis_manifest::program::{Gas, contract};
use std::sync::Arc;

/// The cause of the dead letter for a message that can no longer wait.
pub(crate) const TOO_MANY_RUNS: &str = "too_many_runs";

/// Whether a message for an open instance is for another run than the current one.
pub(crate) fn is_for_other_run(
    definition: &SagaDef,
    instance: &Instance,
    happened: &InstanceEvent,
    gas_max: u64,
    faults: InjectedFaults,
) -> bool {
    // Injected fault: the open run gets the message anyway.
    let may_be_left = instance.inbox.awaits_next_run() && !faults.has(faults::SAGA_RUN_TAKES_ALL);
    let has_no_case = |program: &SagaProgram| {
        let reaction = contract::react(program, &instance.state, &happened.event, &mut Gas::new(gas_max));
        reaction.is_ok_and(|reaction| reaction.is_empty)
    };

    definition.has_many_runs
        && (definition.is_started_by(&happened.trigger)
            || instance.is_of_earlier_run(happened)
            || (may_be_left && definition.on_event.get(&happened.trigger).is_some_and(has_no_case)))
}

/// Records an event or a signal that a run applies, so that later runs recognise its copies. Other messages have no copies.
pub(crate) fn note_applied(
    transition: &Transition<'_>,
    instance: &Instance,
    trigger: &Trigger,
    cx: &mut StoreCx<'_>,
) {
    let Transition { key, cause, definition, settings, .. } = *transition;
    let may_run_again = definition.has_many_runs || definition.starts_on_parent;
    let can_have_copies = matches!(trigger, Trigger::Event { .. } | Trigger::Signal { .. });

    // Injected fault: the next run does not know that this message was applied.
    if may_run_again && can_have_copies && !settings.faults.has(faults::SAGA_RUN_TAKES_COPY) {
        cx.put(Table::SagaDone, &keys::applied_cause(key, cause), &keys::position(instance.run()));
    }
}

/// Whether an earlier run has applied the message with this cause. The current run does not count, because it can be restarted.
pub(crate) fn was_applied_earlier(
    key: &[u8],
    instance: &Instance,
    cause: &str,
    txn: &dyn ReadTxn,
) -> Result<bool> {
    if instance.earlier_runs() == 0 {
        return Ok(false);
    }

    let run = txn.get(Table::SagaDone, &keys::applied_cause(key, cause))?.and_then(keys::parse_position);
    Ok(run.is_some_and(|run| run < instance.run()))
}

impl Definitions {
    /// The definition of the run that this message begins, if it begins one.
    pub(crate) fn of_next_run(&self, finished: &Instance, happened: &InstanceEvent) -> Option<&Arc<SagaDef>> {
        let current = self.current(&happened.saga)?;
        let may_run_again = current.has_many_runs || finished.is_replaced_by(happened);
        let starts = may_run_again && current.is_started_by(&happened.trigger);
        (starts && !finished.has_received_start(&happened.cause)).then_some(current)
    }
}

impl Sagas {
    /// Handles a message for another run than the open one. It waits, unless it is repeated or its run is over.
    pub(crate) fn wait_for_next_run(
        &mut self,
        key: &[u8],
        definition: &SagaDef,
        mut instance: Instance,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let starts = definition.is_started_by(&happened.trigger);
        let is_past = if starts {
            instance.has_received_start(&happened.cause)
        } else {
            instance.is_of_earlier_run(happened)
        };
        if is_past {
            return ignore(marks::SAGA_DUPLICATE_CAUSE, cx);
        }

        if !instance.inbox.has_room_for_next_run() {
            let waiting = instance.inbox.for_next_run().count();
            let detail = format!("{waiting} messages already wait until the current run finishes");
            return Err(Cause { kind: TOO_MANY_RUNS.into(), detail }.into());
        }

        instance.inbox.keep_for_next_run(InstanceEvent { starts, ..happened.clone() });
        self.write_inbox(key, &instance, cx)?;
        self.instances.keep(key, instance);
        Ok(Requests::default())
    }

    /// Handles an event, a signal or an occurrence for a finished instance.
    pub(crate) fn on_event_after_end(
        &mut self,
        now: Now,
        key: &[u8],
        mut finished: Instance,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        if let Some(current) = self.definitions.of_next_run(&finished, happened).cloned() {
            return self.begin_next_run(now, key, &current, &finished, happened, cx);
        }

        // A rebuilt child gets all its old messages at once, also those of its next run.
        if finished.is_rebuilt && finished.parent.is_some() {
            self.past.keep_for_child(happened, cx)?;
        }

        // `starts` is not set if an older definition found the instance, while it was still running.
        let InstanceEvent { saga, cause, trigger, event, .. } = happened;
        let current = self.definitions.current(saga).filter(|current| current.is_started_by(trigger));
        let is_new_start = (happened.starts || current.is_some()) && !finished.has_received_start(cause);
        // Injected fault: a new start event is ignored without a report.
        if !is_new_start || self.settings.faults.has(faults::SAGA_HIDES_IGNORED_START) {
            return ignore(marks::SAGA_ABSORBED, cx);
        }

        cx.mark(marks::SAGA_ABSORBED);
        finished.starts.remember(cause);
        let ignored = finished.ignore_start(happened);
        finished.record_at(now, key, Received::message(trigger, event), cx);

        happened.add_sources_to(&mut finished.sources);
        self.instances.store_sources((&happened.tenant, saga, &happened.correlation), &mut finished, cx)?;
        self.instances.put(key, &finished, cx)?;
        Ok(Requests { ignored: Some(ignored), ..Requests::default() })
    }

    /// Replaces a finished run by a new one. If its first program fails, nothing changes.
    fn begin_next_run(
        &mut self,
        now: Now,
        key: &[u8],
        definition: &SagaDef,
        finished: &Instance,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let InstanceEvent { tenant, saga, correlation, cause, trigger, event, .. } = happened;
        let mut starts = finished.starts_for_next_run(cause);
        // Injected fault: the time of earlier runs is forgotten, so two runs can get the same ids.
        if self.settings.faults.has(faults::SAGA_RUNS_SHARE_IDS) {
            starts.latest_start = None;
        }

        let mut instance = self.past.begin(definition, happened);
        instance.inherit(starts, cause);
        instance.inbox.clone_from(&finished.inbox);
        instance.overflow.clone_from(&finished.overflow);
        let time = self.past.time_of_event(now, happened, &mut instance, cx.txn())?;
        let transition =
            Transition::new((tenant, saga, correlation), key, definition, cause, time, self.settings);
        let mut requests = transition.react(&mut instance, trigger, event, cx)?;
        requests.to_relatives.extend(self.past.take_kept(happened, cx)?);

        // Injected fault: the result of the finished run is lost.
        if !self.settings.faults.has(faults::SAGA_RUN_TAKES_RESULT) {
            earlier_runs::keep(transition.subject(), finished, &self.definitions, cx)?;
        }
        remove_finished_run(&transition, finished, cx)?;

        // Injected fault: its steps in flight are not recorded.
        if !self.settings.faults.has(faults::SAGA_RUN_FORGETS_CALLS) {
            earlier_runs::keep_open_steps(&transition, finished, cx)?;
        }

        transition.remember_cause(&instance, cx);
        note_applied(&transition, &instance, trigger, cx);
        instance.record(&transition, Received::message(trigger, event), cx);
        Ok(self.write(now, &transition, PriorState::Missing, instance, requests, cx)?)
    }
}

/// Deletes what belongs to a finished run, apart from its row and what is kept of earlier runs.
fn remove_finished_run(transition: &Transition<'_>, finished: &Instance, cx: &mut StoreCx<'_>) -> Result<()> {
    let Transition { tenant, saga, correlation, key, .. } = *transition;
    if let Some(index) = retention_index(cx.txn(), key, finished)? {
        cx.delete(Table::Ended, &index);
    }

    // An erasure finds effects only through the row and the history of their run.
    if transition.definition.names.hides_values {
        responses::remove((tenant, saga, correlation), finished, cx)?;
    }

    let kept = [&keys::lasting_parts(key)[..], &[keys::earlier_runs(transition.subject())]].concat();
    delete_except(Table::SagaDone, &keys::saga_done_prefix(tenant, saga, correlation), &kept, cx)?;
    Table::SagaHistory.delete_all(&keys::saga_history_prefix(key), cx)
}

/// The key of a finished instance in the index for retention.
fn retention_index(txn: &dyn ReadTxn, key: &[u8], finished: &Instance) -> Result<Option<Vec<u8>>> {
    if let Some(at) = finished.ended_at {
        return Ok(Some(retention::finished(FinishedKind::Instance, at, key)));
    }

    // Earlier releases did not record the time in the row. Their entries are the oldest, so they are found first.
    for row in Table::Ended.rows(txn, &[FinishedKind::Instance.byte()]) {
        let (index, _) = row?;
        if retention::parse_finished(&index).is_some_and(|(_, _, row)| row == key) {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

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
//! - INV-RENEW-4: a message behind a waiting start event is kept for the next run, unless a case of the open run matches it. It
//!   does not reach a run that only waits for its last command (`inbox`).
//!
//! Limits: those of the inbox, and of the results that are kept (`store::earlier_runs`).

use super::{Sagas, ignore};
use crate::saga::correlate::Reading;
use crate::saga::history::Received;
use crate::saga::inbox::{self, NEXT_RUN_MAX, Waiting};
use crate::saga::owned::DeletedBy;
use crate::saga::registry::{faults, marks};
use crate::saga::store::{PriorState, earlier_runs, responses};
use crate::saga::transition::react::has_case;
use crate::saga::transition::{Applied, Transition};
use crate::saga::{
    Definitions, Incoming, Instance, InstanceEvent, Owned, Requests, Settings, keys, removals,
};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::retention::{self, FinishedKind};
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table};
use cloudlysis_manifest::manifest::{SagaDef, SagaProgram, Trigger};
use cloudlysis_manifest::program::{Gas, contract};

/// The cause of the dead letter for a message that can no longer wait.
pub(crate) const TOO_MANY_RUNS: &str = "too_many_runs";

/// Whether a message for an open instance is for another run than the current one.
pub(crate) fn is_for_other_run(
    definition: &SagaDef,
    instance: &Instance,
    (happened, Reading { trigger, event }): (&InstanceEvent, &Reading<'_>),
    Settings { gas_max, faults, .. }: Settings,
) -> bool {
    // Injected fault: the open run gets the message anyway.
    let may_be_left = instance.inbox.next_run > 0 && !faults.has(faults::SAGA_RUN_TAKES_ALL);
    let has_no_case = |program: &SagaProgram| {
        let reaction = contract::react(program, &instance.state, event, &mut Gas::new(gas_max));
        reaction.is_ok_and(|reaction| !has_case(program, &reaction, &instance.state, event, gas_max))
    };

    // A start that has waited through a deployment stays one, even if this definition does not know it.
    definition.has_many_runs
        && (definition.is_started_by(trigger)
            || happened.starts
            || instance.is_of_earlier_run(happened)
            || (may_be_left && definition.on_event.get(trigger).is_some_and(has_no_case)))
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
        cx.put(Table::SagaDone, &Owned::AppliedCauses.key_for(key, cause), &keys::position(instance.run()));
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

    let run =
        txn.get(Table::SagaDone, &Owned::AppliedCauses.key_for(key, cause))?.and_then(keys::parse_position);
    Ok(run.is_some_and(|run| run < instance.run()))
}

impl Definitions {
    /// Whether this message begins the next run of a finished instance.
    pub(crate) fn begins_next_run(&self, finished: &Instance, happened: &InstanceEvent) -> bool {
        let begins = match self.started_by(happened) {
            Some(definition) => definition.has_many_runs || finished.is_replaced_by(happened),
            // It has waited through a deployment that has removed its saga, or its start. That must not go unnoticed.
            None => happened.starts,
        };
        begins && !finished.has_received_start(&happened.cause)
    }
}

impl Sagas {
    /// Handles a message for another run than the open one. It waits, unless it is repeated or has no run to wait for.
    pub(super) fn leave_for_next_run(
        &mut self,
        key: &[u8],
        starts: bool,
        mut instance: Instance,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let is_needless = if starts {
            instance.has_received_start(&happened.cause)
        } else {
            instance.is_of_earlier_run(happened) || instance.inbox.next_run == 0
        };
        if is_needless {
            return ignore(marks::SAGA_DUPLICATE_CAUSE, cx);
        }

        if instance.inbox.next_run >= NEXT_RUN_MAX {
            let detail = format!("{NEXT_RUN_MAX} messages already wait until the current run finishes");
            return Err(Cause { kind: TOO_MANY_RUNS.into(), detail }.into());
        }

        let message = Incoming::Happened(Box::new(InstanceEvent { starts, ..happened.clone() }));
        let waiting = Waiting { after: message.place(), is_backlog: instance.rebuild.is_some(), message };
        inbox::add_for_next_run(key, &mut instance.inbox, &waiting, self.settings.faults, cx)?;
        self.write_inbox(key, instance, cx)?;
        Ok(Requests::default())
    }

    /// Handles an event, a signal or an occurrence for a finished instance.
    pub(super) fn on_event_after_end(
        &mut self,
        now: Now,
        key: &[u8],
        mut finished: Instance,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let InstanceEvent { cause, trigger, event, .. } = happened;
        if self.definitions.begins_next_run(&finished, happened) {
            return self.begin_run(now, key, Some(&finished), happened, cx);
        }

        // A rebuilt child can get the old messages of its next run before its parent starts that.
        if finished.rebuild.is_some() && finished.parent.is_some() {
            self.past.keep_for_child(happened, cx)?;
        }

        let is_new_start =
            self.definitions.started_by(happened).is_some() && !finished.has_received_start(cause);
        // Injected fault: a new start event is ignored without a report.
        if !is_new_start || self.settings.faults.has(faults::SAGA_HIDES_IGNORED_START) {
            if !finished.has_received_start(cause) && finished.note_missed(trigger) {
                self.instances.put(key, &finished, cx)?;
            }
            return ignore(marks::SAGA_ABSORBED, cx);
        }

        cx.mark(marks::SAGA_ABSORBED);
        finished.starts.remember(cause);
        finished.note_missed(trigger);
        removals::record_lost_start(now.wall, happened, cx);
        let ignored = finished.ignore_start(happened);
        finished.record(now, key, Received::message(trigger, event), cause, cx);

        happened.add_sources_to(&mut finished.sources);
        self.instances.store_sources(happened.subject(), &mut finished, cx)?;
        self.instances.put(key, &finished, cx)?;
        Ok(Requests { ignored: Some(ignored), ..Requests::default() })
    }

    /// Begins the first run of an instance, or replaces a finished one. If its first program fails, nothing changes.
    pub(super) fn begin_run(
        &mut self,
        now: Now,
        key: &[u8],
        finished: Option<&Instance>,
        start: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let Some(definition) = self.definitions.started_by(start).cloned() else {
            return Err(start.without_definition().into());
        };

        let mut instance = self.past.begin(&self.definitions, &definition, start, self.settings.gas_max);
        if let Some(finished) = finished {
            let mut starts = finished.starts_for_next_run(&start.cause);
            // Injected fault: the time of earlier runs is forgotten, so two runs can get the same ids.
            starts.latest_start.take_if(|_| self.settings.faults.has(faults::SAGA_RUNS_SHARE_IDS));
            instance.inherit(starts, &start.cause);
            instance.inbox.clone_from(&finished.inbox);
        }

        let reading = self.definitions.read(&definition, start, self.settings.gas_max)?;
        let (transition, requests) =
            self.react_to_event(now, (key, &definition), &mut instance, (start, &reading), cx)?;

        if let Some(finished) = finished {
            self.replace_run(&transition, finished, cx)?;
        }
        for kept in self.past.take_kept(key, start, cx)? {
            self.add_waiting(now, key, &mut instance, &kept, cx)?;
        }
        Self::record_event(&transition, &mut instance, start, cx);
        Ok(self.write(now, &transition, PriorState::Missing, instance, requests, cx)?)
    }

    /// Deletes the rows of a finished run, and keeps its result and its steps in flight.
    fn replace_run(
        &self,
        transition: &Transition<'_>,
        finished: &Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        // Injected faults: the result of the finished run is lost, or its steps in flight are not recorded.
        if !self.settings.faults.has(faults::SAGA_RUN_TAKES_RESULT) {
            earlier_runs::keep(transition, finished, &self.definitions, cx)?;
        }
        if !self.settings.faults.has(faults::SAGA_RUN_FORGETS_CALLS) {
            earlier_runs::keep_open_steps(transition, finished, cx)?;
        }

        if let Some(erased) = finished.erasure.as_ref().filter(|_| finished.has_failed_as_removal()) {
            removals::record_failure(transition.now.wall, transition.subject(), erased, cx);
        }

        if let Some(index) = retention_index(cx.txn(), transition.key, finished)? {
            cx.delete(Table::Ended, &index);
        }
        // An erasure finds effects only through the row and the history of their run.
        if transition.definition.names.hides_values {
            responses::remove(transition.subject(), finished, cx)?;
        }
        Owned::delete(transition.key, DeletedBy::NextRun, usize::MAX, cx).map(drop)
    }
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

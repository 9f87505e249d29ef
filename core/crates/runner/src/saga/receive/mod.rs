//! The entrance of every saga, [`Sagas::receive`]: from a message to the new row of its instance.
//!
//! ```text
//! message ─► must it wait? ─ yes ─► the inbox ── its next message need not wait any more ──┐
//!                 │ no                                                                      │
//!                 ▼ ◄───────────────────────────────────────────────────────────────────────┘
//!            rename, upcast ─► is it a copy, or for another run? ─ no ─► transition ─► row, history ─► requests
//! ```
//!
//! `waiting` has the first line, and this file the second one. `runs` begins the next run, and `for_rows` handles the pages of a
//! view.

pub(crate) mod for_rows;
mod grace;
mod past_versions;
pub(crate) mod placeholders;
pub(crate) mod runs;
mod waiting;

pub(crate) use past_versions::DueMigrations;
pub use waiting::InboxReaction;

use super::config::{SagaConfig, Settings};
use super::correlate::Reading;
use super::definitions::Definitions;
use super::history::Received;
use super::inbox::{self, is_long_ago};
use super::instance::work::WorkState;
use super::instance::{Instance, Status};
use super::message::{
    ByOperator, CompensationStep, Incoming, InstanceEvent, TimerFired, WorkEnded, timer_event,
};
use super::owned::Owned;
use super::past::Past;
use super::registry::{faults, marks};
use super::removals;
use super::store::{Instances, PriorState, earlier_runs, responses};
use super::transition::react::WorkEnd;
use super::transition::requests::{Requests, WorkRequest};
use super::transition::{Applied, NotApplied, Transition, child};
use cloudlysis_consumer::dead_letters::Cause;
use cloudlysis_delivery::outbox::Origin;
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::{Mark, Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use std::collections::BTreeSet;
use std::sync::Arc;

/// The sagas of one partition. All state is in the tables.
#[derive(Clone, PartialEq, Debug)]
pub struct Sagas {
    pub(crate) settings: Settings,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) instances: Instances,
    pub(crate) past: Past,
    /// The keys of the instances that may be able to apply a message from their inbox.
    ready: BTreeSet<Vec<u8>>,
}

/// The result when an instance receives a message.
#[derive(Clone, PartialEq, Debug)]
pub enum ReactionOutcome {
    /// The message was applied, was ignored, or is in the inbox.
    Applied(Requests),
    /// The message cannot be applied: it becomes a dead letter of the instance.
    Poisoned(Cause),
}

impl Sagas {
    /// Recovers the sagas: compiles the definitions that running instances started with.
    ///
    /// # Errors
    /// [`Fence`](cloudlysis_machine::halt::Fence) when a definition cannot be read, or when there are too many.
    pub fn recover(config: &SagaConfig, txn: &dyn ReadTxn) -> Result<Self> {
        let settings = config.settings;
        let definitions = Arc::new(Definitions::recover(config, txn)?);

        Ok(Self {
            settings,
            instances: Instances::new(Arc::clone(&definitions), settings),
            past: Past::recover(settings.faults, txn)?,
            definitions,
            ready: inbox::instances(txn)?,
        })
    }

    /// Applies a message to its instance, or puts it into the inbox.
    pub fn receive(
        &mut self,
        now: Now,
        incoming: &Incoming,
        cx: &mut StoreCx<'_>,
    ) -> Result<ReactionOutcome> {
        let key = incoming.instance_key();
        match self.instances.load(&key, cx.txn())? {
            Some(instance) if self.must_wait(now, &key, &instance, incoming, cx.txn())? => {
                self.add_to_inbox(now, &key, instance, incoming, cx)?;
                Ok(ReactionOutcome::Applied(Requests::default()))
            }
            stored => self.apply(now, &key, stored, incoming, cx),
        }
    }

    /// Applies a message that need not wait. `stored` is its instance.
    pub(crate) fn apply(
        &mut self,
        now: Now,
        key: &[u8],
        stored: Option<Instance>,
        incoming: &Incoming,
        cx: &mut StoreCx<'_>,
    ) -> Result<ReactionOutcome> {
        let applied = match (incoming, stored) {
            (Incoming::Happened(happened), stored) => self.on_event(now, key, stored, happened, cx),
            (Incoming::WorkEnded(ended), Some(instance)) => self.on_work_ended(now, key, instance, ended, cx),
            (Incoming::TimerFired(fired), Some(instance)) => {
                self.on_timer_fired(now, key, instance, fired, cx)
            }
            (Incoming::NextRows(next), Some(instance)) => Ok(self.on_next_rows(instance, next, cx)?),
            (Incoming::Undoing(step), Some(instance)) => {
                self.on_compensation_step(now, key, instance, step, cx)
            }
            (
                Incoming::WorkEnded(_)
                | Incoming::TimerFired(_)
                | Incoming::Undoing(_)
                | Incoming::NextRows(_),
                None,
            ) => ignore(marks::SAGA_UNCORRELATED, cx),
        };
        applied
            .map(ReactionOutcome::Applied)
            .or_else(|error| error.into_cause().map(ReactionOutcome::Poisoned))
    }

    /// Applies an event, a signal, an occurrence or the message of a parent.
    fn on_event(
        &mut self,
        now: Now,
        key: &[u8],
        stored: Option<Instance>,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let InstanceEvent { saga, cause, .. } = happened;
        let faults = self.settings.faults;
        let can_be_child =
            self.definitions.for_start(happened).is_some_and(|definition| definition.starts_on_parent);
        if let Some(result) = child::intercept(happened, stored.as_ref(), can_be_child) {
            if let Some(other) = &stored {
                self.list_refused_child(now, happened, other, cx)?;
            }
            return Ok(result?);
        }

        let Some(mut instance) = stored else {
            if happened.starts {
                return self.begin_run(now, key, None, happened, cx);
            }
            if can_be_child {
                self.past.keep_for_child(happened, cx)?;
            }
            return ignore(marks::SAGA_UNCORRELATED, cx);
        };

        // Injected fault: an instance does not recognise a copy.
        if is_copy(key, &instance, cause, cx.txn())? && !faults.has(faults::SAGA_SKIP_DEDUPE) {
            return ignore(marks::SAGA_DUPLICATE_CAUSE, cx);
        }
        // Injected fault: a finished instance reacts like an open one.
        if instance.status.is_final() && !faults.has(faults::SAGA_REACT_WHEN_FINISHED) {
            return self.on_event_after_end(now, key, instance, happened, cx);
        }

        let definition = self.definitions.of(saga, &instance, cx)?;
        let reading = self.definitions.read(&definition, happened, self.settings.gas_max)?;
        if runs::is_for_other_run(&definition, &instance, (happened, &reading), self.settings) {
            let is_start = happened.may_begin_run() && definition.is_started_by(&reading.trigger);
            return self.leave_for_next_run(key, happened.starts || is_start, instance, happened, cx);
        }

        let mut ignored = None;
        if definition.is_started_by(&reading.trigger) {
            let is_compensating = matches!(instance.status, Status::Compensating { .. });
            ignored = is_compensating.then(|| instance.ignore_start(happened));
            instance.starts.remember(cause);
        }

        let prior = PriorState::of(&instance);
        happened.add_sources_to(&mut instance.sources);
        instance.erasure = happened.erasure().or(instance.erasure);
        let (transition, requests) =
            self.react_to_event(now, (key, &definition), &mut instance, (happened, &reading), cx)?;
        Self::record_event(&transition, &mut instance, happened, cx);
        Ok(self.write(now, &transition, prior, instance, Requests { ignored, ..requests }, cx)?)
    }

    /// Runs the program for an event. It stages nothing.
    fn react_to_event<'t>(
        &self,
        now: Now,
        (key, definition): (&'t [u8], &'t SagaDef),
        instance: &mut Instance,
        (happened, reading): (&'t InstanceEvent, &Reading<'_>),
        cx: &mut StoreCx<'_>,
    ) -> Result<(Transition<'t>, Requests), NotApplied> {
        let time = self.past.time_of_event(now, happened, instance);
        let stored_under =
            happened.app_version.map(|number| self.definitions.version_for(definition, number));
        let transition =
            Transition::new(happened.subject(), key, definition, &happened.cause, time, self.settings)
                .in_version(stored_under.or_else(|| self.past_version(time, instance)));

        instance.reacted_to = instance.reacted_to.max(happened.stream_seq);
        let requests = transition.react(instance, &reading.trigger, &reading.event, cx)?;
        Ok((transition, requests))
    }

    /// Stages the entry of an event in the history, and the rows by which this run and later ones recognise its copies.
    fn record_event(
        transition: &Transition<'_>,
        instance: &mut Instance,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) {
        transition.remember_cause(instance, cx);
        runs::note_applied(transition, instance, &happened.trigger, cx);
        transition.record(instance, Received::message(&happened.trigger, &happened.event), cx);
    }

    fn on_work_ended(
        &mut self,
        now: Now,
        key: &[u8],
        mut instance: Instance,
        ended: &WorkEnded,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let WorkEnded { tenant, saga: SagaRef { saga, correlation, .. }, work_id, .. } = ended;
        let stored = instance.item_to_move(cx.txn(), key, work_id)?;
        let in_row = instance.works.iter().find(|work| work.id == *work_id).map(|work| work.state);
        let Some(state) = in_row.or(stored.is_some().then_some(WorkState::InFlight)) else {
            let hides_values =
                self.definitions.current(saga).is_some_and(|current| current.names.hides_values);
            earlier_runs::end_step(now, key, ended, hides_values, cx)?;
            return ignore(marks::SAGA_UNCORRELATED, cx);
        };

        // An instance that had finished before its store was lost can still learn how its effects ended.
        let is_unknown =
            state == WorkState::InDoubt && instance.rebuild.is_some() && instance.status.is_final();
        let has_ended = state != WorkState::InFlight && !is_unknown;
        if has_ended && !self.settings.faults.has(faults::SAGA_SKIP_DEDUPE) {
            return ignore(marks::SAGA_DUPLICATE_CAUSE, cx);
        }

        instance.last_caused_event = instance.last_caused_event.max(ended.caused_event());
        if instance.status.is_final() {
            if let Some(erased) = instance.erasure.as_ref().filter(|_| ended.fails_removal()) {
                removals::record_failure(now.wall, (tenant, saga, correlation), erased, cx);
            }
            self.instances.record_after_end(key, instance, ended, stored, cx)?;
            return Ok(Requests::default());
        }

        let moved_key = stored.map(|item| instance.move_into_row(item));
        let cause = &["work/", work_id.as_str()].concat();
        let definition = self.definitions.of(saga, &instance, cx)?;
        let time = self.past.time_of_outcome(now, ended, &mut instance);
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, cause, time, self.settings)
                .in_version(self.past_version(time, &instance));

        // Injected fault: the instance does not record where a result is from.
        if let Some(passed) =
            ended.sources.as_ref().filter(|_| !self.settings.faults.has(faults::SAGA_RESULT_LACKS_SOURCES))
        {
            instance.sources.copy_all(passed, instance.run_of(transition.subject()), cx.txn())?;
        }

        let at = instance.end_work(ended);
        let trigger = ended.trigger();
        let event = instance.event_of(ended, transition.now.wall);
        let end = WorkEnd { at, trigger: &trigger, event: &event };
        let requests = transition.decide_after_end(&mut instance, ended, end, cx)?;

        if let Some(moved_key) = moved_key {
            cx.delete(Table::SagaDone, &moved_key);
        }
        let received =
            if ended.is_dropped() { Received::Discard } else { Received::message(&trigger, &event) };
        transition.record(&mut instance, received, cx);
        if ended.is_result() && (ended.is_dropped() || !instance.has_whole_history()) {
            responses::remember(tenant, key, work_id, cx)?;
        }
        Ok(self.write(now, &transition, PriorState::Running, instance, requests, cx)?)
    }

    fn on_timer_fired(
        &mut self,
        now: Now,
        key: &[u8],
        mut instance: Instance,
        fired: &TimerFired,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let TimerFired { tenant, saga, correlation, timer, id, due_at, dropped } = fired;
        let pending = instance.timers.iter().position(|timer| timer.id == *id);
        // Injected fault: the instance reacts to a timer that was cancelled, moved or already handled.
        let reacts_anyway = self.settings.faults.has(faults::SAGA_SKIP_DEDUPE) && !instance.status.is_final();
        let pending = pending.map(|at| instance.timers.remove(at));
        if pending.is_none() && !reacts_anyway {
            return ignore(marks::TIMER_STALE, cx);
        }

        let prior = PriorState::of(&instance);
        let cause = &format!("timer/{id}");
        let due = Wall::of_rfc3339(due_at);
        let definition = self.definitions.of(saga, &instance, cx)?;
        let time = self.past.time_of_timer(now, due, &mut instance);
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, cause, time, self.settings)
                .in_version(self.past_version(time, &instance));
        if *dropped {
            transition.record(&mut instance, Received::Discard, cx);
            return Ok(self.write(now, &transition, prior, instance, Requests::default(), cx)?);
        }

        let trigger = Trigger::Timer { timer: timer.clone() };
        // The saga sees the time that it has set, so a timer that is computed from it does not drift.
        let first_due_at =
            pending.and_then(|timer| timer.postponed).map(|postponed| postponed.from.rfc3339());
        let event = timer_event(tenant, timer, first_due_at.as_ref().unwrap_or(due_at));
        let requests = transition.react(&mut instance, &trigger, &event, cx)?;
        if due.is_some_and(|due| is_long_ago(now, due)) {
            await_commands(&mut instance, &requests);
        }

        transition.record(&mut instance, Received::message(&trigger, &event), cx);
        Ok(self.write(now, &transition, prior, instance, requests, cx)?)
    }

    fn on_compensation_step(
        &mut self,
        now: Now,
        key: &[u8],
        mut instance: Instance,
        step: &CompensationStep,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let CompensationStep { tenant, saga, correlation, nth, by_operator, .. } = step;
        if !matches!(instance.status, Status::Compensating { .. }) || instance.has_work_in_flight() {
            return Ok(Requests::default());
        }

        let cause = &format!("undoing/{nth}");
        let definition = self.definitions.of(saga, &instance, cx)?;
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, cause, now, self.settings);
        let requests = transition.take_compensation_step(&mut instance, step, cx)?;

        let is_dropped = matches!(by_operator, Some(ByOperator::Dropped { .. }));
        transition.record(
            &mut instance,
            if is_dropped { Received::Discard } else { Received::NextCompensation },
            cx,
        );
        Ok(self.write(now, &transition, PriorState::Running, instance, requests, cx)?)
    }

    /// The end of every transition: stages the instance. Returns the requests, which now say whether it has finished.
    pub(crate) fn write(
        &mut self,
        now: Now,
        transition: &Transition<'_>,
        prior: PriorState,
        mut instance: Instance,
        requests: Requests,
        cx: &mut StoreCx<'_>,
    ) -> Result<Requests> {
        if instance.status.is_final() && prior != PriorState::Finished {
            instance.ended_at = Some(now.wall);
            instance.inbox.release_next_run();
            instance.is_held = false;
            instance.awaited_commands.clear();
        }
        self.on_written(transition.key, &instance, cx);

        let finished = transition.finished(&instance);
        self.instances.write(transition, prior, instance, cx)?;
        Ok(Requests { finished, ..requests })
    }
}

/// The message changes nothing, for the reason that the mark counts.
pub(crate) fn ignore(mark: Mark, cx: &mut StoreCx<'_>) -> Applied {
    cx.mark(mark);
    Ok(Requests::default())
}

/// Whether an instance has applied the message with this cause. A finished run no longer knows its own messages.
fn is_copy(key: &[u8], instance: &Instance, cause: &str, txn: &dyn ReadTxn) -> Result<bool> {
    if runs::was_applied_earlier(key, instance, cause, txn)? {
        return Ok(true);
    }

    let is_known =
        || Result::<bool>::Ok(txn.get(Table::SagaCause, &Owned::Causes.key_for(key, cause))?.is_some());
    Ok(!instance.status.is_final()
        && (instance.starts.applied_earlier.iter().any(|known| known == cause) || is_known()?))
}

/// Records the commands that a timer has requested, which fired late.
fn await_commands(instance: &mut Instance, requests: &Requests) {
    for request in &requests.work {
        if let WorkRequest::ThroughOutbox(entry) | WorkRequest::Held(entry) = request
            && let Origin::Command(work) | Origin::Read(work) = &entry.origin
        {
            instance.await_command(&work.work_id);
        }
    }
}

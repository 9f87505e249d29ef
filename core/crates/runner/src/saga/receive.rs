//! The entrance of every saga, [`Sagas::receive`]: from a message to the new row of its instance. It reads from top to bottom.
//!
//! ```text
//! message ─► must it wait? ─ yes ─► the inbox ── its first message need not wait any more ─┐
//!                 │ no                                                                      │
//!                 ▼ ◄───────────────────────────────────────────────────────────────────────┘
//!            is it repeated, or for another run? ─ no ─► transition ─► row, history ─► requests, for the runner
//! ```

use super::definitions::Definitions;
use super::history::Received;
use super::inbox::{self, is_long_ago, overflow};
use super::instance::source_rows;
use super::instance::sources::Sources;
use super::instance::{Instance, Status, WorkState, child};
use super::message::{CompensationStep, Incoming, InstanceEvent, TimerFired, WorkEnded, timer_event};
use super::operate::dropped::ByOperator;
use super::recovery::{Age, Past, Recovery, list_refused_child};
use super::store::{Instances, PriorState, earlier_runs, responses};
use super::transition::react::WorkEnd;
use super::transition::{NotApplied, Settings, Transition};
use super::{Dispatch, ReactionOutcome, Requests, runs};
use crate::saga::keys;
use crate::saga::registry::{faults, marks};
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::{InjectedFaults, Mark, Now, ReadTxn, Result, StoreCx, Table, Wall};
use cloudlysis_manifest::manifest::{SagaDef, Trigger};
use cloudlysis_manifest::program::Natives;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What the sagas of a partition need besides their tables.
#[derive(Clone, Debug, PartialEq)]
pub struct SagaConfig {
    pub definitions: BTreeMap<Name, Arc<SagaDef>>,
    /// Programs that are compiled into the binary.
    pub natives: Natives,
    /// How effects reach the ledger.
    pub dispatch: Dispatch,
    /// Maximum cost of one program run.
    pub gas_max: u64,
    /// The most sources in the row of an instance.
    pub listed_sources_max: usize,
    /// The most messages for its open run in that row.
    pub waiting_max: usize,
    pub faults: InjectedFaults,
}

/// The sagas of one partition. All state is in the tables.
#[derive(Clone, PartialEq, Debug)]
pub struct Sagas {
    pub(crate) settings: Settings,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) instances: Instances,
    pub(crate) past: Past,
    /// The keys of the instances that can apply a message from their inbox. The owner takes them after each step.
    ready: BTreeSet<Vec<u8>>,
    /// The keys of those whose next message may be in their overflow. The owner takes one in each turn.
    to_refill: BTreeSet<Vec<u8>>,
}

/// A message from an inbox that was applied.
#[derive(Debug)]
pub struct InboxReaction {
    pub message: Incoming,
    pub outcome: ReactionOutcome,
}

impl Sagas {
    /// Recovers the sagas: compiles the definitions that running instances started with.
    ///
    /// # Errors
    /// [`Fence`](cloudlysis_machine::halt::Fence) when a definition cannot be read, or when there are too many.
    pub fn recover(config: &SagaConfig, txn: &dyn ReadTxn) -> Result<Self> {
        let SagaConfig { dispatch, gas_max, listed_sources_max, waiting_max, faults, .. } = *config;
        let settings = Settings { dispatch, gas_max, listed_sources_max, waiting_max, faults };
        let definitions = Arc::new(Definitions::recover(config, txn)?);

        Ok(Self {
            settings,
            instances: Instances::new(Arc::clone(&definitions), settings),
            past: Past::recover(Arc::clone(&definitions), gas_max, faults, txn)?,
            definitions,
            ready: BTreeSet::new(),
            to_refill: overflow::instances(txn)?,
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
        let Some(mut instance) = self.instances.load(&key, cx.txn())? else {
            return self.apply(now, &key, None, incoming, cx);
        };

        if instance.paused.is_some() {
            // Injected fault: a paused instance reacts.
            let passes = instance.is_of_other_parent(incoming)
                || has_applied(&instance, incoming, cx.txn())?
                || self.settings.faults.has(faults::SAGA_PAUSE_LEAKS);
            return if passes {
                self.apply(now, &key, Some(instance), incoming, cx)
            } else {
                self.hold(&key, instance, incoming, cx)
            };
        }

        let is_stored =
            instance.overflow.as_mut().is_some_and(|overflow| overflow.try_add(now, incoming, cx));
        if !is_stored {
            let definition = self.definitions.get(&instance);
            let Some((position, waiting)) = inbox::place(now, definition, &instance, incoming, &self.past)
            else {
                return self.apply(now, &key, Some(instance), incoming, cx);
            };
            instance.inbox.insert(position, waiting);
            if matches!(incoming, Incoming::Happened(_)) {
                instance.spill(self.settings.waiting_max, cx);
            }
        }

        cx.mark(marks::SAGA_LATE);
        self.write_inbox(&key, &instance, cx)?;
        self.instances.keep(&key, instance);
        Ok(ReactionOutcome::Applied(Requests::default()))
    }

    /// Holds a message for a paused instance.
    fn hold(
        &mut self,
        key: &[u8],
        mut instance: Instance,
        incoming: &Incoming,
        cx: &mut StoreCx<'_>,
    ) -> Result<ReactionOutcome> {
        cx.mark(marks::SAGA_HELD);
        if instance.paused.as_mut().is_some_and(|paused| paused.hold(incoming, cx)) {
            let mut sources = Sources::default();
            incoming.add_sources_to(&mut sources);
            source_rows::note_waiting(incoming, cx)?;
            instance.sources.copy_all(&sources, instance.run_of(incoming.subject()), cx.txn())?;

            self.instances.store_sources(incoming.subject(), &mut instance, cx)?;
            self.instances.put(key, &instance, cx)?;
            return Ok(ReactionOutcome::Held);
        }

        let mut messages = instance.end_pause(incoming.subject(), self.settings.faults, cx)?;
        messages.push(incoming.clone());
        self.write_inbox(key, &instance, cx)?;
        Ok(ReactionOutcome::Overflowed(messages))
    }

    /// Stages the row of an instance of which only the inbox has changed.
    pub(crate) fn write_inbox(
        &mut self,
        key: &[u8],
        instance: &Instance,
        cx: &mut StoreCx<'_>,
    ) -> Result<()> {
        self.note_if_ready(key, instance, cx);
        self.instances.put(key, instance, cx)
    }

    /// Records the instance for [`take_ready`](Self::take_ready), if it can apply a message from its inbox.
    pub(crate) fn note_if_ready(&mut self, key: &[u8], instance: &Instance, cx: &mut StoreCx<'_>) {
        if instance.needs_refill() {
            self.to_refill.insert(key.to_vec());
        } else if self.is_ready(instance) {
            self.ready.insert(key.to_vec());
        }
        self.past.on_written(key, instance, cx);
    }

    fn is_ready(&self, instance: &Instance) -> bool {
        !instance.inbox.current().is_empty()
            && inbox::why_first_waits(self.definitions.get(instance), instance, &self.past).is_none()
    }

    pub(crate) fn is_refill_due(&self) -> bool {
        !self.to_refill.is_empty()
    }

    /// The key of an instance that [`receive_next`](Self::receive_next) must refill.
    pub(crate) fn take_refill(&mut self) -> Option<Vec<u8>> {
        self.to_refill.pop_first()
    }

    /// The keys of the instances that may have become ready for [`receive_next`](Self::receive_next) since the last call.
    pub fn take_ready(&mut self) -> impl Iterator<Item = Vec<u8>> + use<> {
        std::mem::take(&mut self.ready).into_iter()
    }

    /// Applies the first message in the inbox of the instance with this key, if it need not wait any more.
    pub fn receive_next(
        &mut self,
        now: Now,
        key: &[u8],
        cx: &mut StoreCx<'_>,
    ) -> Result<Option<InboxReaction>> {
        let Some(mut instance) = self.instances.load(key, cx.txn())? else { return Ok(None) };
        if instance.needs_refill() {
            self.refill(key, instance, cx)?;
            return Ok(None);
        }
        if !self.is_ready(&instance) {
            self.past.on_written(key, &instance, cx);
            return Ok(None);
        }

        // The row is written here, because a message that the instance ignores does not write it.
        let message = instance.inbox.take_first();
        self.write_inbox(key, &instance, cx)?;

        let outcome = self.apply(now, key, Some(instance), &message, cx)?;
        Ok(Some(InboxReaction { message, outcome }))
    }

    fn refill(&mut self, key: &[u8], mut instance: Instance, cx: &mut StoreCx<'_>) -> Result<()> {
        instance.refill(key, self.settings.waiting_max, cx)?;
        self.write_inbox(key, &instance, cx)?;
        self.instances.keep(key, instance);

        // In a rebuild, the stream may show the command of the message that is first now.
        if let Some((tenant, saga, correlation)) = &keys::parse_saga(key) {
            Recovery::after_reaction(self, (tenant, saga, correlation), cx);
        }
        Ok(())
    }

    /// Empties the inbox for the open run, because its first message has failed in this step. Returns the messages, with that one.
    pub(crate) fn take_inbox(&mut self, key: &[u8], cx: &mut StoreCx<'_>) -> Result<Vec<Incoming>> {
        // A step does not see its own writes, so the row still has the message that has failed.
        let Some(mut instance) = self.instances.load(key, cx.txn())? else { return Ok(Vec::new()) };
        let messages = instance.take_waiting(key, cx)?;
        self.instances.put(key, &instance, cx)?;
        Ok(messages)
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
        let InstanceEvent { saga, cause, trigger, .. } = happened;
        let faults = self.settings.faults;
        let current = self.definitions.current(saga);
        let can_be_child = current.is_some_and(|current| current.starts_on_parent);
        if let Some(result) = child::intercept(happened, stored.as_ref(), can_be_child) {
            if let Some(other) = &stored {
                list_refused_child(now, self, happened, other, cx)?;
            }
            return Ok(result?);
        }

        let Some(mut instance) = stored else {
            if let Some(current) = current.filter(|_| happened.starts).cloned() {
                let instance = self.past.begin(&current, happened);
                return self.react_to_event(now, key, PriorState::Missing, instance, happened, cx);
            }
            if can_be_child {
                self.past.keep_for_child(happened, cx)?;
            }
            return ignore(marks::SAGA_UNCORRELATED, cx);
        };

        if runs::was_applied_earlier(key, &instance, cause, cx.txn())?
            && !faults.has(faults::SAGA_SKIP_DEDUPE)
        {
            return ignore(marks::SAGA_DUPLICATE_CAUSE, cx);
        }

        // Injected fault: a finished instance reacts like an open one.
        if instance.status.is_final() && !faults.has(faults::SAGA_REACT_WHEN_FINISHED) {
            return self.on_event_after_end(now, key, instance, happened, cx);
        }

        let is_copy = has_cause(happened, cx.txn())? || instance.starts.applied_earlier.contains(cause);
        if is_copy && !faults.has(faults::SAGA_SKIP_DEDUPE) {
            return ignore(marks::SAGA_DUPLICATE_CAUSE, cx);
        }

        let definition = self.definitions.of(saga, &instance, cx)?;
        if runs::is_for_other_run(&definition, &instance, happened, self.settings.gas_max, faults) {
            return self.wait_for_next_run(key, &definition, instance, happened, cx);
        }

        let mut ignored = None;
        if definition.is_started_by(trigger) {
            let is_compensating = matches!(instance.status, Status::Compensating { .. });
            ignored = is_compensating.then(|| instance.ignore_start(happened));
            instance.starts.remember(cause);
        }

        let requests = self.react_to_event(now, key, PriorState::of(&instance), instance, happened, cx)?;
        Ok(Requests { ignored, ..requests })
    }

    pub(crate) fn react_to_event(
        &mut self,
        now: Now,
        key: &[u8],
        prior: PriorState,
        mut instance: Instance,
        happened: &InstanceEvent,
        cx: &mut StoreCx<'_>,
    ) -> Applied {
        let definition = self.definitions.of(&happened.saga, &instance, cx)?;
        let renamed = happened.renamed_for(&definition);
        let happened = renamed.as_ref().unwrap_or(happened);
        let is_current = self.definitions.is_current(&definition);
        let upcast = if is_current { happened.upcast_for(&definition, self.settings.gas_max)? } else { None };
        let happened = upcast.as_ref().unwrap_or(happened);

        let InstanceEvent { tenant, saga, correlation, cause, trigger, event, .. } = happened;
        let time = self.past.time_of_event(now, happened, &mut instance, cx.txn())?;
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, cause, time, self.settings);

        instance.reacted_to = instance.reacted_to.max(happened.stream_seq);
        if prior != PriorState::Missing {
            happened.add_sources_to(&mut instance.sources);
        }
        let mut requests = transition.react(&mut instance, trigger, event, cx)?;
        requests.to_relatives.extend(self.past.take_kept(happened, cx)?);

        transition.remember_cause(&instance, cx);
        runs::note_applied(&transition, &instance, trigger, cx);
        instance.record(&transition, Received::message(trigger, event), cx);
        Ok(self.write(now, &transition, prior, instance, requests, cx)?)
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
            earlier_runs::end_step(tenant, key, work_id, hides_values, cx)?;
            return ignore(marks::SAGA_UNCORRELATED, cx);
        };

        // An instance that had finished before its store was lost can still learn how its effects ended.
        let is_unknown = state == WorkState::InDoubt && instance.is_rebuilt && instance.status.is_final();
        let has_ended = state != WorkState::InFlight && !is_unknown;
        if has_ended && !self.settings.faults.has(faults::SAGA_SKIP_DEDUPE) {
            return ignore(marks::SAGA_DUPLICATE_CAUSE, cx);
        }

        instance.last_caused_event = instance.last_caused_event.max(ended.caused_event());
        if instance.status.is_final() {
            self.instances.record_after_end(key, instance, ended, stored, cx)?;
            return Ok(Requests::default());
        }

        let moved_key = stored.map(|item| instance.move_into_row(item));
        let cause = &["work/", work_id.as_str()].concat();
        let definition = self.definitions.of(saga, &instance, cx)?;
        let time = self.past.time_of_outcome(now, ended, key, &mut instance, cx.txn())?;
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, cause, time, self.settings);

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
        instance.record(&transition, received, cx);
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
        if pending.map(|at| instance.timers.remove(at)).is_none() && !reacts_anyway {
            return ignore(marks::TIMER_STALE, cx);
        }

        let prior = PriorState::of(&instance);
        let cause = &format!("timer/{id}");
        let due = Wall::of_rfc3339(due_at);
        let definition = self.definitions.of(saga, &instance, cx)?;
        let time = self.past.time_of_timer(now, (tenant, saga, correlation), due, &mut instance, cx.txn())?;
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, cause, time, self.settings);
        if *dropped {
            instance.record(&transition, Received::Discard, cx);
            return Ok(self.write(now, &transition, prior, instance, Requests::default(), cx)?);
        }

        let trigger = Trigger::Timer { timer: timer.clone() };
        let event = timer_event(tenant, timer, due_at);
        let requests = transition.react(&mut instance, &trigger, &event, cx)?;
        if due.is_some_and(|due| is_long_ago(now, due)) {
            instance.note_overdue_commands(&requests);
        }

        instance.record(&transition, Received::message(&trigger, &event), cx);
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
        let time = (now, if instance.is_rebuilt { Age::Old } else { Age::New });
        let transition =
            Transition::new((tenant, saga, correlation), key, &definition, cause, time, self.settings);
        let requests = transition.take_compensation_step(&mut instance, step, cx)?;

        let is_dropped = matches!(by_operator, Some(ByOperator::Dropped { .. }));
        instance.record(
            &transition,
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
            instance.release_next_run(self.settings.faults);
            instance.overdue_commands.clear();
        }
        self.past.after_transition(transition, &mut instance);
        self.note_if_ready(transition.key, &instance, cx);

        let finished = transition.finished(&instance);
        self.instances.write(transition, prior, instance, cx)?;
        Ok(Requests { finished, ..requests })
    }
}

/// What an instance requests, or why it has not applied a message.
pub(crate) type Applied = Result<Requests, NotApplied>;

/// The message changes nothing, for the reason that the mark counts.
pub(crate) fn ignore(mark: Mark, cx: &mut StoreCx<'_>) -> Applied {
    cx.mark(mark);
    Ok(Requests::default())
}

fn has_cause(
    InstanceEvent { tenant, saga, correlation, cause, .. }: &InstanceEvent,
    txn: &dyn ReadTxn,
) -> Result<bool> {
    Ok(txn.get(Table::SagaCause, &keys::saga_cause(tenant, saga, correlation, cause))?.is_some())
}

/// Whether a message is a copy, which need not be held.
fn has_applied(instance: &Instance, incoming: &Incoming, txn: &dyn ReadTxn) -> Result<bool> {
    Ok(match incoming {
        Incoming::Happened(happened) => has_cause(happened, txn)?,
        Incoming::WorkEnded(ended) => {
            instance.works.iter().any(|work| work.id == ended.work_id && work.state != WorkState::InFlight)
        }
        Incoming::TimerFired(_) | Incoming::Undoing(_) | Incoming::NextRows(_) => false,
    })
}

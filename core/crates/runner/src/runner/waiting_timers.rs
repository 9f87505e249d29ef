//! Timers that wait although the streams are read up to their time (INV-TIME-1). Other timers go on.
//!
//! | a timer waits while | because | it fires |
//! |---|---|---|
//! | a command of its instance has no answer, or is a dead letter | the outcome may be stored already | with the answer |
//! | events that may be for its instance are dead letters | their instance is not known yet | when they are gone |
//! | it was due before the store was lost, and its rebuilt instance waits for work | that work may have cancelled it | when the work has ended |
//! | it was due before the store was lost, and the stream does not show its command | an old signal may have cancelled it | when the old messages are applied |
//!
//! The first wait delays nothing outside: the work of an instance leaves in order, so it would wait behind that command.
//! Messages that are stored meanwhile wait for the timer (`saga::late`).
//!
//! No timer waits for an instance that is blocked, paused or deferred. It joins the same queue as the earlier messages.
//! But a deferred event can still become a dead letter without an instance. A timer behind it then returns to the schedule.

use super::registry::faults;
use super::tick::on_timer_due;
use super::{Input, Output, Runner, Source};
use crate::saga::{self, Incoming, Instance, Sagas, TimerFired, Work, WorkEnded, WorkState};
use crate::schedule::{self, Timer, Timers};
use cloudlysis_consumer::consumer::CheckpointedConsumer;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters};
use cloudlysis_delivery::outbox::{Outbox, lane_of_instance};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::wire::subject::{Filter, Route};
use cloudlysis_manifest::manifest::SagaDef;

/// The parts of a runner in which a message for an instance can be stuck.
struct Obstacles<'r> {
    sagas: &'r Sagas,
    outbox: &'r Outbox,
    dead_letters: &'r DeadLetters,
    events: Option<&'r CheckpointedConsumer>,
    txn: &'r dyn ReadTxn,
    /// Messages from before the loss of the store may not have reached their instances yet.
    has_old_messages: bool,
    faults: InjectedFaults,
}

impl Obstacles<'_> {
    /// Whether a timer must wait. `ended` is the work item of its instance that ends in this step, if there is one.
    fn must_wait(&self, timer: &Timer, ended: Option<&CommandId>) -> Result<bool, Halt> {
        // Work leaves in order. So the next command of the instance was not sent before this one ended.
        let awaits_command = ended.is_none() && self.awaits_command(timer)?;
        Ok(awaits_command || self.awaits_dead_letter(timer)? || self.awaits_old_input(timer, ended)?)
    }

    /// Whether the timer was due before the store was lost, and something else from that time may still cancel it.
    fn awaits_old_input(&self, timer: &Timer, ended: Option<&CommandId>) -> Result<bool, Halt> {
        let before = self.events.and_then(CheckpointedConsumer::before);
        if before.is_none_or(|before| timer.due > before.at) {
            return Ok(false);
        }

        let instance = saga::queries::row(self.txn, &timer.tenant, &timer.saga, &timer.correlation)?;
        let Some(instance) = instance.filter(|instance| instance.remade) else { return Ok(false) };

        let awaits_signal = self.has_old_messages && instance.is_unconfirmed(&timer.id);
        Ok(awaits_signal || instance.unanswered().any(|work| Some(&work.id) != ended))
    }

    /// Whether a command of the instance of the timer has, or may have, no answer yet.
    fn awaits_command(&self, timer: &Timer) -> Result<bool, Halt> {
        // Injected fault: the timer does not wait for the answer.
        if self.faults.has(faults::TIMER_OVERTAKES_OUTCOME) {
            return Ok(false);
        }

        let Timer { tenant, saga, correlation, .. } = timer;
        if let Some(awaits) = self.outbox.awaits_command(tenant, &lane_of_instance(tenant, saga, correlation))
        {
            return Ok(awaits);
        }

        // The outbox has not read all its entries. Any work item that goes through it may be a command.
        let instance = saga::queries::row(self.txn, tenant, saga, correlation)?;
        let is_in_outbox = |work: &Work| work.state == WorkState::InFlight && !work.handed_over;
        Ok(instance.is_some_and(|instance| instance.works.iter().any(is_in_outbox)))
    }

    /// Whether events that may be for the instance of the timer are dead letters, by any definition of its saga in use.
    fn awaits_dead_letter(&self, timer: &Timer) -> Result<bool, Halt> {
        if self.dead_letters.keys() == 0 || self.faults.has(faults::TIMER_OVERTAKES_DEAD_LETTER) {
            return Ok(false);
        }

        for definition in self.sagas.in_use().filter(|definition| definition.name == timer.saga) {
            for aggregate in definition.aggregates() {
                if self.has_blocked_events(timer, definition, &aggregate)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether events of this aggregate type are dead letters that may be for the instance of the timer.
    fn has_blocked_events(
        &self,
        timer: &Timer,
        definition: &SagaDef,
        aggregate: &Name,
    ) -> Result<bool, Halt> {
        if definition.correlates_by_id(aggregate) {
            let route = Route::Aggregate {
                tenant: timer.tenant.clone(),
                kind: aggregate.clone(),
                id: timer.correlation.clone(),
            };
            return self.any_key(&timer.saga, route.subject().as_str(), DeadLetters::is_blocked);
        }

        let filter = Filter::aggregates(aggregate).of_tenant(&timer.tenant);
        self.any_key(&timer.saga, filter.as_str().trim_end_matches('*'), DeadLetters::is_any_blocked)
    }

    /// Tests the keys of a subject: the one for events that the saga cannot correlate, and the one for unreadable events.
    fn any_key(
        &self,
        saga: &Name,
        subject: &str,
        test: fn(&DeadLetters, &DeadLetterKey, &dyn ReadTxn) -> Result<bool, Halt>,
    ) -> Result<bool, Halt> {
        let of_consumer =
            self.events.and_then(|consumer| DeadLetterKey::source(consumer.name().as_str(), subject));
        for key in DeadLetterKey::events(saga, subject).into_iter().chain(of_consumer) {
            if test(self.dead_letters, &key, self.txn)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Runner {
    /// The timers, and the other parts of the runner that can make them wait.
    fn timers_and_obstacles<'r>(
        &'r mut self,
        now: Now,
        txn: &'r dyn ReadTxn,
    ) -> (&'r mut Timers, Obstacles<'r>) {
        let obstacles = Obstacles {
            sagas: &self.sagas,
            outbox: &self.outbox,
            dead_letters: &self.dead_letters,
            events: self.consumers.get(&Source::Events),
            txn,
            has_old_messages: self.has_old_messages(now),
            faults: self.config.faults,
        };
        (&mut self.schedule, obstacles)
    }

    /// Fires the timers that are due and need not wait.
    pub(super) fn fire_timers(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) -> Result<(), Halt> {
        let until = self.timers_until(now);
        let (schedule, obstacles) = self.timers_and_obstacles(now, cx.txn());

        let fired = schedule.tick(now, until, &|timer| obstacles.must_wait(timer, None), cx)?;
        fired.into_iter().try_for_each(|timer| on_timer_due(now, timer, cx))
    }

    /// Returns a deferred timer to the schedule, if it must now wait for a dead letter. Returns whether it did.
    pub(super) fn put_timer_back(
        &mut self,
        now: Now,
        deferred: &Incoming,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<bool, Halt> {
        let Incoming::TimerFired(fired) = deferred else { return Ok(false) };
        if self.dead_letters.keys() == 0 || self.config.faults.has(faults::DEFERRED_TIMER_OVERTAKES) {
            return Ok(false);
        }

        let instance = saga::queries::row(cx.txn(), &fired.tenant, &fired.saga, &fired.correlation)?;
        let Some(timer) = instance.and_then(|instance| timer_of(fired, instance)) else { return Ok(false) };

        let (schedule, obstacles) = self.timers_and_obstacles(now, cx.txn());
        let must_wait = obstacles.awaits_dead_letter(&timer)?;
        if must_wait {
            schedule.set(now, &timer, cx)?;
        }
        Ok(must_wait)
    }

    /// Sends the end of a work item to its instance, with the timers that have waited for it. Those that were due before the
    /// command was stored come first. `stream_seq` is that of its events, if their time counts.
    pub(super) fn on_outbox_work_ended(
        &mut self,
        now: Now,
        ended: WorkEnded,
        stream_seq: Option<u64>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let mut timers = self.take_waiting_timers(now, &ended, cx)?;
        let stored_after = self.stored_after(now, stream_seq);

        // If `stored_after` is `None`, this takes no timer, so all of them follow the end of the work item.
        for timer in timers.extract_if(.., |timer| Some(timer.due) <= stored_after) {
            on_timer_due(now, timer, cx)?;
        }
        cx.then(Input::SagaMessageArrived(Incoming::WorkEnded(Box::new(ended))));
        timers.into_iter().try_for_each(|timer| on_timer_due(now, timer, cx))
    }

    /// A time at which the event with this sequence was not stored yet.
    fn stored_after(&self, now: Now, stream_seq: Option<u64>) -> Option<Wall> {
        let at = self.consumers.get(&Source::Events)?.stored_after(stream_seq?)?;
        Some(now.wall_at(at))
    }

    /// Removes the timers of an instance that wait for nothing but the end of its work item. The earliest comes first.
    fn take_waiting_timers(
        &mut self,
        now: Now,
        ended: &WorkEnded,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Vec<Timer>, Halt> {
        if !self.schedule.has_skipped() || self.drain.is_stopping() {
            return Ok(Vec::new());
        }

        let WorkEnded { tenant, saga: SagaRef { saga, correlation, .. }, work_id, .. } = ended;
        let Some(instance) = saga::queries::row(cx.txn(), tenant, saga, correlation)? else {
            return Ok(Vec::new());
        };
        let until = self.timers_until(now).min(now.wall);
        let (schedule, obstacles) = self.timers_and_obstacles(now, cx.txn());

        let mut timers = Vec::new();
        for pending in instance.timers.iter().filter(|pending| pending.due <= until) {
            if let Some(timer) = schedule::find(cx.txn(), tenant, &pending.id)?
                && !obstacles.must_wait(&timer, Some(work_id))?
            {
                schedule.cancel(tenant, &timer.id, cx)?;
                timers.push(timer);
            }
        }
        timers.sort_by_key(|timer| timer.due);
        Ok(timers)
    }
}

/// A timer that has fired, as the schedule had it. `None` if its instance no longer waits for it.
fn timer_of(fired: &TimerFired, instance: Instance) -> Option<Timer> {
    let pending = instance.timers.into_iter().find(|pending| pending.id == fired.id)?;
    Some(Timer {
        id: pending.id,
        tenant: fired.tenant.clone(),
        saga: fired.saga.clone(),
        correlation: fired.correlation.clone(),
        name: pending.name,
        due: pending.due,
        context: instance.context,
    })
}

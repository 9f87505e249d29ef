//! Timers that wait although the streams are read up to their time (INV-TIME-1). Other timers go on.
//!
//! | a timer waits while | because | it fires |
//! |---|---|---|
//! | a command of its instance has no response, or is a dead letter | the outcome may be stored already | with the response |
//! | events that may be for its instance are dead letters, and are not older than it | their instance is not known yet | when they are gone |
//! | it was due before the store was lost, and its rebuilt instance waits for a call | the lost result may have cancelled it | with the result |
//!
//! The first wait delays nothing outside: the work of an instance leaves in order, so it would wait behind that command.
//! Messages that are stored meanwhile wait for the timer (`saga::inbox`). A later timer of the instance takes it along.
//!
//! After an outage of the broker, a timer does not wait here. It gets a later time (`saga::receive::grace`).
//!
//! No timer waits for an instance that is blocked, paused or deferred. It joins the same queue as the earlier messages.
//! But a deferred event can still become a dead letter without an instance. A timer behind it then returns to the schedule.

use crate::runner::registry::faults;
use crate::runner::streams::Streams;
use crate::runner::{Cx, Input, Runner, Source};
use crate::saga::keys::InstanceKey;
use crate::saga::recovery::Recovery;
use crate::saga::{self, Incoming, Instance, Owned, Sagas, TimerFired, Work, WorkEnded, WorkState, keys};
use crate::timers::registry::invariants;
use crate::timers::{self, Timer, Timers};
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, Newest};
use cloudlysis_delivery::outbox::{Outbox, lane_of_instance};
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{CommandId, Name};
use cloudlysis_machine::wire::subject::{Filter, Route};
use cloudlysis_machine::{InjectedFaults, Now, ReadTxn, Result, Wall, invariant};
use cloudlysis_manifest::manifest::SagaDef;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The parts of a runner in which a message for an instance can be stuck.
struct Obstacles<'r> {
    sagas: &'r Sagas,
    outbox: &'r Outbox,
    dead_letters: &'r DeadLetters,
    recovery: &'r Recovery,
    streams: &'r Streams,
    txn: &'r dyn ReadTxn,
    /// The newest dead letter for each prefix of keys, so that one step reads them once.
    newest: RefCell<BTreeMap<DeadLetterKey, Option<Newest>>>,
    faults: InjectedFaults,
}

impl Obstacles<'_> {
    /// Whether a timer must wait. `ended` is the work item of its instance that ends in this step, if there is one.
    fn must_wait(&self, timer: &Timer, ended: Option<&CommandId>) -> Result<bool> {
        // Work leaves in order. So the next command of the instance was not sent before this one ended.
        let awaits_command = ended.is_none() && self.awaits_command(timer)?;
        Ok(awaits_command || self.awaits_dead_letter(timer)? || self.awaits_old_outcome(timer, ended)?)
    }

    /// The end of the outage that postpones a timer, if one does.
    fn outage_of(&self, now: Now, timer: &Timer) -> Result<Option<Wall>> {
        let Some(end) = self.streams.outage_end(now, timer.due) else { return Ok(None) };

        let instance = saga::queries::row(self.txn, &timer.tenant, &timer.saga, &timer.correlation)?;
        let due = instance.and_then(|instance| self.sagas.postponed_due(&instance, timer, end));
        Ok(due.map(|_| end))
    }

    /// Whether the timer was due before the store was lost, and the outcome of a step from that time may still cancel it.
    fn awaits_old_outcome(&self, timer: &Timer, ended: Option<&CommandId>) -> Result<bool> {
        if self.sagas.past.before.is_none_or(|before| timer.due > before.at) {
            return Ok(false);
        }

        // An outcome in the inbox has a time, and may wait for this very timer.
        let instance = saga::queries::row(self.txn, &timer.tenant, &timer.saga, &timer.correlation)?;
        let Some(instance) =
            instance.filter(|instance| instance.rebuild.is_some() && instance.inbox.replies == 0)
        else {
            return Ok(false);
        };

        // A child may never end. But until its parent is resumed, it may only wait for an operator itself.
        let may_have_ended =
            |work: &Work| Some(&work.id) != ended && (work.child.is_none() || instance.is_held);
        Ok(instance.in_flight().any(may_have_ended))
    }

    /// Whether a command of the instance of the timer has, or may have, no response yet.
    fn awaits_command(&self, timer: &Timer) -> Result<bool> {
        // Injected fault: the timer does not wait for the response.
        if self.faults.has(faults::TIMER_OVERTAKES_OUTCOME) {
            return Ok(false);
        }

        let Timer { tenant, saga, correlation, .. } = timer;
        if self.recovery.may_have_holds()
            && Owned::Holds.exist(&keys::saga(tenant, saga, correlation), self.txn)?
        {
            return Ok(true);
        }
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
    fn awaits_dead_letter(&self, timer: &Timer) -> Result<bool> {
        if self.dead_letters.keys() == 0 || self.faults.has(faults::TIMER_OVERTAKES_DEAD_LETTER) {
            return Ok(false);
        }

        for definition in self.sagas.definitions.of_saga(&timer.saga) {
            for aggregate in definition.aggregates() {
                if self.has_blocked_events(timer, definition, &aggregate)? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Whether events of this aggregate type are dead letters that may be for the instance of the timer.
    fn has_blocked_events(&self, timer: &Timer, definition: &SagaDef, aggregate: &Name) -> Result<bool> {
        if definition.correlates_by_id(aggregate) {
            let route = Route::Aggregate {
                tenant: timer.tenant.clone(),
                kind: aggregate.clone(),
                id: timer.correlation.clone(),
            };
            return self.any_key(&timer.saga, route.subject().as_str(), &|key| {
                self.dead_letters.is_blocked(key, self.txn)
            });
        }

        let filter = Filter::aggregates(aggregate).of_tenant(&timer.tenant);
        self.any_key(&timer.saga, filter.as_str().trim_end_matches('*'), &|prefix| {
            self.has_event_since_start(timer, prefix)
        })
    }

    /// Whether a key with this prefix has an event that was stored after the instance of the timer had started. An older one
    /// would have found no instance.
    fn has_event_since_start(&self, timer: &Timer, prefix: &DeadLetterKey) -> Result<bool> {
        let mut known = self.newest.borrow_mut();
        if !known.contains_key(prefix) {
            known.insert(prefix.clone(), DeadLetters::newest(self.txn, prefix)?);
        }
        let Some(newest) = known[prefix] else { return Ok(false) };

        // Injected fault: an event of any age delays the timer.
        let instance = saga::queries::row(self.txn, &timer.tenant, &timer.saga, &timer.correlation)?;
        let Some(instance) = instance.filter(|_| !self.faults.has(faults::TIMER_WAITS_FOR_OLDER_EVENT))
        else {
            return Ok(true);
        };
        Ok(match instance.first_seq() {
            Some(first) => newest.stream_seq >= first,
            None => instance.rebuild.is_some() || Some(newest.parked_at) >= instance.started_at(),
        })
    }

    /// Tests the keys of a subject: the one for events that the saga cannot correlate, and the one for unreadable events.
    fn any_key(
        &self,
        saga: &Name,
        subject: &str,
        test: &dyn Fn(&DeadLetterKey) -> Result<bool>,
    ) -> Result<bool> {
        let events = self.streams.consumers.get(&Source::Events);
        let of_consumer =
            events.and_then(|consumer| DeadLetterKey::source(consumer.name().as_str(), subject));
        for key in DeadLetterKey::events(saga, subject).into_iter().chain(of_consumer) {
            if test(&key)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl Runner {
    /// The time up to which timers may fire. They do not overtake occurrences either.
    pub(crate) fn timers_until(&self, now: Now) -> Wall {
        self.streams.read_until(now).min(self.next_occurrence().unwrap_or(Wall::MAX))
    }

    /// The time up to which occurrences for sagas may fire. They do not overtake timers either.
    pub(crate) fn occurrences_until(&self, now: Now) -> Wall {
        self.streams.read_until(now).min(self.timers.next_due().unwrap_or(Wall::MAX))
    }

    /// The time of the next timer or occurrence for a saga.
    pub(crate) fn next_due(&self) -> Option<Wall> {
        self.timers.next_due().into_iter().chain(self.next_occurrence()).min()
    }

    /// The time of the next occurrence for a saga. No occurrence fires while the past events are read.
    fn next_occurrence(&self) -> Option<Wall> {
        self.schedules.next_due_for_sagas().filter(|_| !self.streams.reads_past_events())
    }

    /// After each step: wakes the timers and schedules that need not wait for the streams any more.
    pub(crate) fn keep_order(&mut self, now: Now) {
        self.streams.is_suspended = self.recovery.has_unmarked || self.lookup.is_some();
        if self.streams.keep_order(now, self.next_due()) {
            self.timers.wake(now, self.timers_until(now));
            self.schedules.wake(now, self.occurrences_until(now));
        }
    }

    /// The timers, and the other parts of the runner that can make them wait.
    fn timers_and_obstacles<'r>(&'r mut self, txn: &'r dyn ReadTxn) -> (&'r mut Timers, Obstacles<'r>) {
        let obstacles = Obstacles {
            sagas: &self.sagas,
            outbox: &self.outbox,
            dead_letters: &self.dead_letters,
            recovery: &self.recovery,
            newest: RefCell::default(),
            streams: &self.streams,
            txn,
            faults: self.config.faults,
        };
        (&mut self.timers, obstacles)
    }

    /// Fires the timers that are due and need not wait, or postpones them.
    pub(crate) fn fire_timers(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        let until = self.timers_until(now);
        let (schedule, obstacles) = self.timers_and_obstacles(cx.txn());

        // A timer is postponed even if it must wait, because the messages behind it are applied next.
        let must_wait = |timer: &Timer| {
            Ok(obstacles.outage_of(now, timer)?.is_none() && obstacles.must_wait(timer, None)?)
        };
        let mut fired = Vec::new();
        for timer in schedule.tick(now, until, &must_wait, cx)? {
            match obstacles.outage_of(now, &timer)? {
                Some(outage_end) => cx.then(Input::TimerPostponed { timer: Box::new(timer), outage_end }),
                None => fired.push(timer),
            }
        }

        let skipped = self.take_timers_before(now, &fired, cx)?;
        skipped.into_iter().chain(fired).try_for_each(|timer| on_timer_due(now, timer, cx))
    }

    /// Removes the timers that were skipped and need not wait any more, if a later one of their instance fires now.
    fn take_timers_before(&mut self, now: Now, fired: &[Timer], cx: &mut Cx<'_>) -> Result<Vec<Timer>> {
        let mut instances = BTreeSet::new();
        let mut timers = Vec::new();
        for Timer { tenant, saga, correlation, due, .. } in fired {
            // The store still shows the timers that fire in this step, so only the first of an instance is used.
            if instances.insert((tenant, saga, correlation)) {
                let just_before = Wall::from_ms(due.as_ms().saturating_sub(1));
                timers.extend(self.take_skipped_timers(
                    now,
                    (tenant, saga, correlation),
                    just_before,
                    None,
                    cx,
                )?);
            }
        }
        Ok(timers)
    }

    /// Returns a deferred timer to the schedule, if it must now wait for a dead letter. Returns whether it did.
    pub(crate) fn put_timer_back(&mut self, now: Now, deferred: &Incoming, cx: &mut Cx<'_>) -> Result<bool> {
        let Incoming::TimerFired(fired) = deferred else { return Ok(false) };
        if self.dead_letters.keys() == 0 || self.config.faults.has(faults::DEFERRED_TIMER_OVERTAKES) {
            return Ok(false);
        }

        let instance = saga::queries::row(cx.txn(), &fired.tenant, &fired.saga, &fired.correlation)?;
        let Some(timer) = instance.and_then(|instance| timer_of(fired, instance)) else { return Ok(false) };

        let (schedule, obstacles) = self.timers_and_obstacles(cx.txn());
        let must_wait = obstacles.awaits_dead_letter(&timer)?;
        if must_wait {
            schedule.set(now, &timer, cx)?;
        }
        Ok(must_wait)
    }

    /// Sends the end of a work item to its instance, with the timers that have waited for it. Those that were due before the
    /// command was stored come first. `stream_seq` is that of its events, if their time counts.
    pub(crate) fn on_outbox_work_ended(
        &mut self,
        now: Now,
        ended: WorkEnded,
        stream_seq: Option<u64>,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let WorkEnded { tenant, saga: SagaRef { saga, correlation, .. }, work_id, .. } = &ended;
        let until = self.timers_until(now).min(now.wall);
        let mut timers =
            self.take_skipped_timers(now, (tenant, saga, correlation), until, Some(work_id), cx)?;
        let stored_after = self.stored_after(now, stream_seq);

        // If `stored_after` is `None`, this takes no timer, so all of them follow the end of the work item.
        for timer in timers.extract_if(.., |timer| Some(timer.due) <= stored_after) {
            on_timer_due(now, timer, cx)?;
        }
        cx.then(Input::DeferOrReceive(Incoming::WorkEnded(Box::new(ended))));
        timers.into_iter().try_for_each(|timer| on_timer_due(now, timer, cx))
    }

    /// A time at which the event with this sequence was not stored yet.
    fn stored_after(&self, now: Now, stream_seq: Option<u64>) -> Option<Wall> {
        let at = self.streams.consumers.get(&Source::Events)?.stored_after(stream_seq?)?;
        Some(now.wall_at(at))
    }

    /// Removes the timers of an instance that were due by `until`, and need not wait any more. The earliest comes first.
    /// `ended` is the work item of the instance that ends in this step, if there is one.
    fn take_skipped_timers(
        &mut self,
        now: Now,
        (tenant, saga, correlation): InstanceKey<'_>,
        until: Wall,
        ended: Option<&CommandId>,
        cx: &mut Cx<'_>,
    ) -> Result<Vec<Timer>> {
        if !self.timers.has_skipped() || self.drain.is_stopping() {
            return Ok(Vec::new());
        }

        let Some(instance) = saga::queries::row(cx.txn(), tenant, saga, correlation)? else {
            return Ok(Vec::new());
        };
        let (schedule, obstacles) = self.timers_and_obstacles(cx.txn());

        let mut timers = Vec::new();
        for pending in instance.timers.iter().filter(|pending| pending.due <= until) {
            if let Some(timer) = timers::find(cx.txn(), tenant, &pending.id)?
                && !obstacles.must_wait(&timer, ended)?
                && obstacles.outage_of(now, &timer)?.is_none()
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

/// Sends a timer that fires to its instance. Checks INV-SCH-3 first, independently of the code that decides which timers
/// are due.
fn on_timer_due(now: Now, timer: Timer, cx: &mut Cx<'_>) -> Result<()> {
    let Timer { id, tenant, saga, correlation, name, due, .. } = timer;
    invariant!(
        due <= now.wall,
        invariants::SCH_3,
        "timer {name} ({id}) fired before its time {}",
        due.rfc3339()
    );
    let due_at = due.rfc3339();
    let fired = TimerFired { tenant, saga, correlation, timer: name, id, due_at, dropped: false };
    cx.then(Input::DeferOrReceive(Incoming::TimerFired(Box::new(fired))));
    Ok(())
}

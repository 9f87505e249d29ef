//! The tick: each part of the runner handles what is due.
//!
//! ```text
//! consumers ─► outbox ─► effects ─► recovery ─► timers ─► schedules ─► retention ─► buffered ─► dead letters ─► deferred ─► drain
//! ```
//!
//! When a timer fires, its instance reacts in the commit that removes the timer. Earlier releases sent a reminder
//! through the stream instead. Reminders that are still there are applied.
//!
//! While a batch is due, every second tick is for it alone.
//!
//! A node that stops fires no timers and releases no dead letters. It does this after its next start.

use super::blocked::given_up::STORED_AT_ONCE_MAX;
use super::route::versions::Lookup;
use super::streams::order::APPLIED_AT_ONCE_MAX;
use super::{Input, Output, Runner, Source, Timer, consumer_cx};
use crate::runner::{Cx, effect_cx};
use cloudlysis_machine::{Mono, Now, Result};

impl Runner {
    /// When the next tick is needed, and why.
    pub(super) fn next_tick(&self) -> Option<(Mono, Timer)> {
        let consumers =
            self.streams.consumers.iter().filter(|(source, _)| !self.waits_for_recovery(**source));
        let consumers = consumers
            .filter_map(|(_, consumer)| consumer.deadline())
            .map(|(at, timer)| (at, Timer::Consumer(timer)));
        let outbox = self.outbox.deadline().map(|(at, timer)| (at, Timer::Outbox(timer)));
        let effects = self.effects.deadline().map(|(at, timer)| (at, Timer::Effect(timer)));
        let drain = self.drain.deadline(self.remaining()).map(|at| (at, Timer::Drain));

        // Schedules and batches wait until the streams were read again. A runner that stops begins no new work.
        let has_read_past = !self.streams.reads_past_events();
        let new_work = [
            (self.timers.deadline(), Timer::SagaTimers),
            (self.schedules.deadline().filter(|_| has_read_past), Timer::Schedules),
            (self.streams.buffer_deadline(), Timer::Buffered),
            (self.sagas.has_ready().then_some(Mono::ZERO), Timer::Buffered),
            (self.lookup.as_ref().map(Lookup::deadline), Timer::Buffered),
            (self.dead_letters.deadline(), Timer::DeadLetters),
            (self.fairness.deadline(|_| true), Timer::Deferred),
            (self.retention.deadline(), Timer::Retention),
            (self.erasures.deadline(), Timer::Retention),
            (self.sagas.instances.index.rebuild_deadline(), Timer::Retention),
            (self.can_store_given_up().then_some(Mono::ZERO), Timer::DeadLetters),
            (self.batches.deadline().filter(|_| has_read_past), Timer::Batch),
            (self.migrations.deadline().filter(|_| has_read_past), Timer::Batch),
        ];
        let new_work = new_work.into_iter().filter_map(|(at, timer)| Some((at?, timer)));
        let new_work = new_work.filter(|_| !self.recovery.has_unmarked);
        let recovery = self.recovery_deadline().map(|at| (at, Timer::Recovery));
        let new_work = new_work.chain(recovery).filter(|_| !self.drain.is_stopping());

        consumers.chain(outbox).chain(effects).chain(new_work).chain(drain).min_by_key(|(at, _)| *at)
    }

    pub(super) fn on_tick(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        let reads_past_events = self.streams.reads_past_events();
        if !reads_past_events
            && !self.recovery.has_unmarked
            && !self.drain.is_stopping()
            && self.batches.take_tick(now)
        {
            if let Some((batch, remaining)) = self.batches.tick(now, cx)? {
                cx.then(Input::BatchDue { batch: Box::new(batch), remaining });
            }
            return Ok(());
        }

        for source in Source::ALL {
            if !self.waits_for_recovery(source)
                && let Some(consumer) = self.streams.consumers.get_mut(&source)
            {
                consumer_cx(source, cx, |cx| consumer.tick(now, cx));
            }
        }
        cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.tick(now, cx))?;
        effect_cx(cx, |cx| self.effects.tick(now, cx))?;

        if !self.drain.is_stopping() {
            self.begin_due_work(now, reads_past_events, cx)?;
        }
        if let Some(report) = self.drain.observe(now, self.remaining(), self.config.faults, cx) {
            cx.emit(Output::Drained(report));
        }
        Ok(())
    }

    /// The part of a tick that a runner leaves out while it stops.
    fn begin_due_work(&mut self, now: Now, reads_past_events: bool, cx: &mut Cx<'_>) -> Result<()> {
        if self.recovery.is_active(&self.sagas) {
            cx.then(Input::RecoveryDue);
        }
        if self.recovery.has_unmarked {
            return Ok(());
        }

        self.continue_lookup(now, cx);
        self.fire_timers(now, cx)?;
        if !reads_past_events {
            self.continue_migrations(now, cx)?;
            self.list_lost_occurrences(now, cx)?;
            for occurrence in self.schedules.tick(now, self.occurrences_until(now), cx)? {
                self.on_occurrence(now, occurrence, cx)?;
            }
        }
        if self.retention.remove_expired(now, &mut self.sagas.instances, &self.streams, cx)? {
            self.erasures.check_again(now);
        }
        if self.erasures.take_step(now) {
            cx.then(Input::ErasureDue);
        }

        if self.can_store_given_up() {
            cx.then(Input::GivenUp { remaining: STORED_AT_ONCE_MAX });
        }

        // Each of the following is a chain of follow-ups. Deliveries between the steps of another chain could overtake its
        // messages, so the others wait for the next tick.
        if self.streams.can_apply_buffered(now, self.next_due()) {
            cx.then(Input::BufferedDue { remaining: APPLIED_AT_ONCE_MAX });
            return Ok(());
        }

        let remaining = self.dead_letters.tick(now);
        if remaining > 0 {
            cx.then(Input::ReleaseDue { remaining });
        }
        self.resume_deferred(cx);
        Ok(())
    }
}

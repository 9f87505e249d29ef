//! Stage 5: the requests of an instance. Commands and reads go to the outbox, and effects to the outbox or to the ledger.

use crate::runner::registry::faults;
use crate::runner::{Cx, Input, Output, Runner, Source, effect_cx};
use crate::saga::{Incoming, NextStep, Requests, TimerChange, WorkRequest};
use cloudlysis_consumer::dead_letters::release::Resent;
use cloudlysis_delivery::effect::{Arrival, Effects, Ended};
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::{Now, ReadTxn, Result};

impl Runner {
    /// Handles the requests of a saga: work items go to the outbox or to the effects, timers are set or cancelled.
    pub(crate) fn on_requested(&mut self, now: Now, requested: Requests, cx: &mut Cx<'_>) {
        let Requests { work, unwanted, to_relatives, timers, next, finished, ignored } = requested;
        if let Some(ignored) = ignored {
            cx.emit(Output::StartIgnored(ignored));
        }
        if let Some(mut finished) = finished {
            if let Some(ended) = finished.for_parent.take() {
                self.send_to_relative(Incoming::WorkEnded(ended), cx);
            }
            self.schedules.on_instance_ended(now);
            self.erasures.check_again(now);
            self.retention.on_instance_finished(now);
            cx.emit(Output::Finished(finished));
        }
        for change in timers {
            // The next buffered delivery is looked at before this follow-up, and must not overtake the timer.
            if let TimerChange::Set(timer) = &change {
                self.timers.expect(now, timer.due);
            }
            cx.then(Input::TimerChanged(Box::new(change)));
        }

        for request in work {
            if let WorkRequest::ToRelative(message) = request {
                self.send_to_relative(message, cx);
            } else {
                cx.then(Input::Work(Box::new(request)));
            }
        }
        for message in to_relatives {
            self.send_to_relative(message, cx);
        }

        for unwanted in unwanted {
            self.on_unwanted(now, unwanted, cx);
        }

        if let Some(next) = next {
            let NextStep { undoing, cause } = *next;
            let message = Incoming::Undoing(Box::new(undoing));
            cx.then(match cause {
                Some(cause) => Input::StepFailed { message, cause },
                None => Input::SagaReceived(message),
            });
        }
    }

    /// Passes a work item on. An entry for the outbox may become a hold instead.
    pub(crate) fn on_work(&mut self, now: Now, request: WorkRequest, cx: &mut Cx<'_>) -> Result<()> {
        if let Some(ended) = self.known_result(now, &request, cx.txn())? {
            self.on_effect_ended(now, ended, cx);
            return Ok(());
        }

        match request {
            WorkRequest::ThroughOutbox(entry) => self.send_or_hold(now, &entry, false, cx),
            WorkRequest::Held(entry) => self.send_or_hold(now, &entry, true, cx),
            WorkRequest::InCommit(command) => {
                effect_cx(cx, |cx| self.effects.on_command(now, &command, Arrival::HandedOver, cx))
            }
            WorkRequest::MaybeCalled { command, is_held } => {
                self.on_maybe_called(now, &command, Arrival::HandedOver, is_held, cx)
            }
            WorkRequest::ToRelative(message) => self.defer_or_receive(now, message, cx),
        }
    }

    /// An instance whose rebuild has ended can still reach a step that the lost runner had reached in another way. The ledger
    /// calls no effect twice, so no further result would come.
    fn known_result(&self, now: Now, request: &WorkRequest, txn: &dyn ReadTxn) -> Result<Option<Ended>> {
        if self.streams.previous_owner(Source::Results).is_none() {
            return Ok(None);
        }

        match request {
            WorkRequest::InCommit(command) => Effects::result_of_lost_store(now, command, txn),
            WorkRequest::ThroughOutbox(entry) | WorkRequest::Held(entry) => {
                let command = entry.body.effect_command();
                command.map_or(Ok(None), |command| Effects::result_of_lost_store(now, &command, txn))
            }
            WorkRequest::MaybeCalled { .. } | WorkRequest::ToRelative(_) => Ok(None),
        }
    }

    fn send_or_hold(&mut self, now: Now, entry: &Entry, is_held: bool, cx: &mut Cx<'_>) -> Result<()> {
        if !self.recovery.admit(now, &mut self.sagas, (entry, is_held), cx)? {
            return Ok(());
        }
        cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.enqueue(now, entry, cx))
    }

    pub(crate) fn on_local_effect_due(&mut self, now: Now, cx: &mut Cx<'_>) -> Result<()> {
        let has_ledger = self.config.mode.runs_effects();
        let command =
            cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.take_local_effect(now, has_ledger, cx))?;

        self.erasures.check_again(now);
        let Some((position, command)) = command else { return Ok(()) };

        self.dead_letters.record_resent(position, Resent::Ended, cx);
        self.on_work(now, WorkRequest::InCommit(command), cx)
    }

    /// Nothing is sent until all consumers are bound, for the streams may not be the ones this store knows. A drain
    /// stops the consumers; then their last state counts.
    ///
    /// Calls of effects wait only until all consumers were bound once. From then on the effects in the ledger are known
    /// to be ours, and they do not wait for a NATS server that is not reachable.
    pub(crate) fn suspend_outgoing(&mut self) {
        if self.drain.is_stopping() {
            // INV-DRN-5: a drain starts no call, and nothing is sent after it has ended.
            if !self.config.faults.has(faults::DRAIN_CALLS_ON) {
                self.effects.pause_calls();
            }
            if self.drain.report().is_some() && !self.config.faults.has(faults::DRAIN_SENDS_ON) {
                self.outbox.suspend(true);
            }
            return;
        }

        let all_bound = self.streams.are_bound();
        self.outbox.suspend(!all_bound);
        if all_bound {
            self.effects.resume_calls();
        }
    }
}

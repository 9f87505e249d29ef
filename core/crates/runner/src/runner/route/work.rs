//! Stage 5: the requests of an instance. Commands and reads go to the outbox, and effects to the outbox or to the ledger.

use crate::runner::{Input, Output, Runner};
use crate::saga::{Incoming, NextStep, Requests, TimerChange, WorkRequest};
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::Now;

impl Runner {
    /// Handles the requests of a saga: work items go to the outbox or to the effects, timers are set or cancelled.
    pub(crate) fn on_requested(&mut self, now: Now, requested: Requests, cx: &mut Cx<'_, Input, Output>) {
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
            // The next held delivery is looked at before this follow-up, and must not overtake the timer.
            if let TimerChange::Set(timer) = &change {
                self.timers.expect(now, timer.due);
            }
            cx.then(Input::TimerChanged(Box::new(change)));
        }

        for request in work {
            match request {
                WorkRequest::ThroughOutbox(entry) => cx.then(Input::Enqueued(Box::new(entry))),
                WorkRequest::InCommit(command) => cx.then(Input::EffectDispatched(Box::new(command))),
                WorkRequest::DoubtfulCommand(entry) => cx.then(Input::CommandDoubtful(Box::new(entry))),
                WorkRequest::Decided(entry) => cx.then(Input::Admitted(Box::new(entry))),
                WorkRequest::DoubtfulEffect(command) => cx.then(Input::EffectDoubtful(Box::new(command))),
                WorkRequest::ToRelative(message) => self.send_to_relative(message, cx),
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
            let undoing = Box::new(undoing);
            cx.then(match cause {
                Some(cause) => Input::CompensationFailed { undoing, cause },
                None => Input::SagaReceived(Incoming::Undoing(undoing)),
            });
        }
    }

    /// Adds an entry to the outbox, unless a recovery keeps it back.
    pub(crate) fn on_enqueued(
        &mut self,
        now: Now,
        entry: &Entry,
        is_doubtful: bool,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let is_admitted = self.recovery.admit(now, &self.sagas, entry, is_doubtful, cx)?;
        if is_admitted { self.on_admitted(now, entry, cx) } else { Ok(()) }
    }

    pub(crate) fn on_admitted(
        &mut self,
        now: Now,
        entry: &Entry,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        cx.child(Input::Outbox, Output::Outbox, |cx| self.outbox.enqueue(now, entry, cx))
    }
}

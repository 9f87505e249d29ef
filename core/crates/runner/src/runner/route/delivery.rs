//! Stage 1: a delivery passes its consumer, is decoded, and goes to the sagas or to the effects. If that fails, it becomes a dead letter.

use super::outcomes::result_to_saga;
use super::versions;
use crate::runner::registry::faults;
use crate::runner::streams::filters;
use crate::runner::streams::order::stored_at;
use crate::runner::{Cx, Input, PendingAck, Runner, Source, consumer_cx, effect_cx};
use crate::saga::message::signal_event;
use crate::saga::store::erase::follows_erasure;
use crate::saga::{Incoming, InstanceEvent, NotApplied, TimerFired, cause_of};
use cloudlysis_consumer::consumer::{Admission, Delivery};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, NewDeadLetter};
use cloudlysis_delivery::effect::Arrival;
use cloudlysis_machine::wire::envelope::{
    EffectCommand, EffectResult, EventMessage, JobCancellation, Occurrence, WorkflowEvent,
};
use cloudlysis_machine::wire::headers::{COMMAND_FINGERPRINT, SIGNAL_UNCHECKED};
use cloudlysis_machine::wire::subject::{Filter, Route};
use cloudlysis_machine::{Now, Result, Wall};
use cloudlysis_manifest::manifest::Trigger;

impl Runner {
    /// Applies a delivery, unless it is buffered.
    pub(crate) fn on_arrived(
        &mut self,
        now: Now,
        source: Source,
        delivery: Delivery,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let delivery = self.streams.on_arrived(now, source, delivery, self.next_due());
        delivery.map_or(Ok(()), |delivery| self.on_delivered(now, source, &delivery, cx))
    }

    /// Applies the next buffered delivery that need not wait any more, and continues with the one after it.
    pub(crate) fn on_buffered_due(&mut self, now: Now, remaining: u32, cx: &mut Cx<'_>) -> Result<()> {
        // The next old event may show what the one before it has caused, so all of that must be staged first.
        if self.sagas.past.is_recovering && cx.has_follow_ups() {
            cx.then(Input::BufferedDue { remaining });
            return Ok(());
        }

        let Some((source, delivery)) = self.streams.take_buffered(now, self.next_due()) else {
            return Ok(());
        };
        self.on_delivered(now, source, &delivery, cx)?;

        if remaining > 1 {
            cx.then(Input::BufferedDue { remaining: remaining - 1 });
        }
        Ok(())
    }

    /// Handles a delivery: its message is applied, or stored as a dead letter. A follow-up then acknowledges it.
    pub(crate) fn on_delivered(
        &mut self,
        now: Now,
        source: Source,
        delivery: &Delivery,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        self.poison = None;
        let is_next = self.streams.consumers.get(&source).is_some_and(|consumer| consumer.is_next(delivery));
        if source == Source::Events && is_next && self.look_up_version(now, delivery, cx)? {
            self.streams.put_back(now, delivery.clone());
            return Ok(());
        }

        let Some(consumer) = self.streams.consumers.get_mut(&source) else { return Ok(()) };
        let name = consumer.name().clone();
        let exhausted = consumer.exhausted_deliveries();
        let pending_ack = match consumer_cx(source, cx, |cx| consumer.admit(now, delivery, cx)) {
            Admission::Drop => return Ok(()),
            Admission::Apply(admitted) => PendingAck { source, admitted },
        };

        if source == Source::Events && self.is_copy(delivery) {
            cx.then(Input::DeliveryApplied(pending_ack));
            return Ok(());
        }

        let message = NewDeadLetter {
            stream: source.stream().name(),
            stream_seq: delivery.stream_seq,
            stored_at: Some(stored_at(now, delivery)),
            subject: &delivery.subject,
            headers: &delivery.headers,
            payload: &delivery.payload,
            definition: None,
        };

        // A message does not overtake the dead letters of its subject.
        let key = DeadLetterKey::source(name.as_str(), &delivery.subject);
        let is_blocked = self.is_blocked(key.as_ref(), cx.txn())?;
        let mut cause = None;
        if !is_blocked {
            cause = cause_of(
                exhausted
                    .map_or_else(|| self.on_message(now, source, &message, cx), |cause| Err(cause.into())),
            )?;
        } else if let Some(erasure) = EventMessage::decode_erasure(&delivery.subject, &delivery.payload) {
            self.erasures.add(now, &erasure, delivery.stream_seq, cx);
        }

        self.poison = cause.as_ref().map(reason).or(self.poison.take());
        if let Some(key) = key.filter(|_| is_blocked || cause.is_some()) {
            self.add_dead_letters(
                now,
                &key,
                &[message],
                Some((source.stream(), delivery.stream_seq)),
                cause,
                cx,
            )?;
        }
        cx.then(Input::DeliveryApplied(pending_ack));
        Ok(())
    }

    /// Delivers a message of a stream to the sagas or effects that it is for.
    pub(crate) fn on_message(
        &mut self,
        now: Now,
        source: Source,
        raw: &NewDeadLetter<'_>,
        cx: &mut Cx<'_>,
    ) -> Result<(), NotApplied> {
        let NewDeadLetter { stream, stream_seq, stored_at, subject, headers, payload, .. } = *raw;
        let position = format!("{stream}:{stream_seq}");

        match source {
            Source::Events => {
                let decoded = EventMessage::decode(subject, headers, payload, &position);
                // It is read for the recovery only, and no saga needs it.
                if decoded.is_err() && self.streams.reads_past_events() && !self.is_read_by_sagas(subject) {
                    return Ok(());
                }

                let message = decoded?;
                self.schedules.add_tenant(now, &message.tenant, cx);
                if message.is_erasure() {
                    self.erasures.add(now, &message, stream_seq, cx);
                }

                let is_own = headers.get(COMMAND_FINGERPRINT).is_some();
                if self.is_dropped(&message, is_own, stream_seq, cx)? {
                    return Ok(());
                }
                self.learn_from_event(now, &message, raw, cx)?;
                self.deliver_to_sagas(now, &message, raw, cx)?;
            }
            Source::Results if matches!(Route::parse(subject), Some(Route::WorkflowEvent { .. })) => {
                let event = WorkflowEvent::decode(subject, headers, payload, &position)?;
                event_to_saga(event, stored_at, headers.get(SIGNAL_UNCHECKED).map(|_| stream_seq), cx);
            }
            Source::Results => {
                let result = EffectResult::decode(subject, headers, payload, &position)?;
                self.store_result_of_lost_store(now, &result, stream_seq, cx)?;
                result_to_saga(result, stored_at, cx);
            }
            Source::Commands => {
                let command = EffectCommand::decode(subject, headers, payload, &position)?;
                self.on_effect_command(now, &command, stream_seq, cx)?;
            }
        }
        Ok(())
    }

    /// Whether sagas must not get an event message, because its aggregate does not apply it.
    fn is_dropped(
        &self,
        message: &EventMessage,
        is_own: bool,
        stream_seq: u64,
        cx: &mut Cx<'_>,
    ) -> Result<bool> {
        let is_read = self.read_types.contains(&message.aggregate);

        // Our nodes append to an erased aggregate only if a restore has brought it back.
        if is_own {
            if is_read {
                versions::record(message, stream_seq, cx);
            }
            return Ok(false);
        }

        // Injected faults: sagas get a message that follows an erasure, or whose version is taken.
        let faults = self.config.faults;
        let is_too_late =
            follows_erasure(message, stream_seq, cx.txn())? && !faults.has(faults::RUNNER_FORGETS_ERASURE);
        let is_taken = is_read
            && versions::is_taken(message, stream_seq, cx)?
            && !faults.has(faults::RUNNER_FORGETS_VERSIONS);
        Ok(is_too_late || is_taken)
    }

    /// Adds a delivered effect command to the ledger; parked, if a lost store may have called the effect.
    fn on_effect_command(
        &mut self,
        now: Now,
        command: &EffectCommand,
        stream_seq: u64,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        if let Some(cancellation) = JobCancellation::of_command(command) {
            return self.on_jobs_cancelled(now, &cancellation, cx);
        }

        // If our own ledger was never lost, it knows whether the effect was called, but not whether it was wanted.
        let may_have_called = self
            .streams
            .previous_owner(Source::Commands)
            .is_some_and(|before| stream_seq <= before.seen || command.maybe_called);
        if may_have_called || command.follows_read {
            return self.on_maybe_called(now, command, Arrival::Delivered, false, cx);
        }

        effect_cx(cx, |cx| self.effects.on_command(now, command, Arrival::Delivered, cx))
    }

    /// Whether some saga reads events of this subject, or has read them.
    fn is_read_by_sagas(&self, subject: &str) -> bool {
        let subject = Filter::parse(subject).ok();
        subject.is_some_and(|subject| {
            filters(Source::Events, &self.sagas, &self.read_types, self.config.faults)
                .iter()
                .any(|filter| filter.covers(&subject))
        })
    }

    /// Everything that the delivery causes is staged: advances the checkpoint. The message is acknowledged after the
    /// commit.
    pub(crate) fn on_delivery_applied(&mut self, pending_ack: PendingAck, cx: &mut Cx<'_>) -> Result<()> {
        let PendingAck { source, admitted } = pending_ack;
        let poison = self.poison.take();
        let Some(consumer) = self.streams.consumers.get_mut(&source) else { return Ok(()) };
        consumer_cx(source, cx, |cx| match poison {
            Some(reason) => consumer.dead_lettered(admitted, &reason, cx),
            None => consumer.applied(admitted, cx),
        })
    }
}

/// A cause in one line, as the consumer reports it.
pub(crate) fn reason(cause: &Cause) -> String {
    format!("{}: {}", cause.kind, cause.detail)
}

/// Sends a reminder or a signal to its instance.
fn event_to_saga(event: WorkflowEvent, stored_at: Option<Wall>, unchecked_seq: Option<u64>, cx: &mut Cx<'_>) {
    let WorkflowEvent { tenant, saga, correlation, id, what, context, timestamp } = event;
    match what {
        Occurrence::Reminder { timer, due_at } => {
            let fired = TimerFired { tenant, saga, correlation, timer, id, due_at, dropped: false };
            cx.then(Input::DeferOrReceive(Incoming::TimerFired(Box::new(fired))));
        }
        Occurrence::Signal { signal, payload } => {
            let seen = signal_event(&tenant, &signal, &payload, timestamp.as_deref());
            let key = (&tenant, &saga, &correlation);
            let happened =
                InstanceEvent::new(key, format!("signal/{id}"), Trigger::Signal { signal }, seen, context);
            let happened = InstanceEvent { stored_at, unchecked_seq, ..happened };
            cx.then(Input::DeferOrReceive(Incoming::Happened(Box::new(happened))));
        }
    }
}

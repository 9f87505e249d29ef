//! Stage 1: a delivery passes its consumer, is decoded, and goes to the sagas or to the effects. If that fails, it becomes a dead letter.

use super::outcomes::result_to_saga;
use crate::runner::streams::filters;
use crate::runner::streams::order::stored_at;
use crate::runner::{Input, Output, PendingAck, Runner, Source, consumer_cx};
use crate::saga::message::signal_event;
use crate::saga::{Incoming, InstanceEvent, TimerFired};
use cloudlysis_consumer::consumer::{Admission, Delivery};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, NewDeadLetter};
use cloudlysis_delivery::effect::Arrival;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::envelope::{
    DecodeError, EffectCommand, EffectResult, EventMessage, JobCancellation, Occurrence, WorkflowEvent,
};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::subject::{Filter, Route};
use cloudlysis_manifest::manifest::Trigger;

/// A message of a stream, as it was delivered or as a dead letter kept it.
#[derive(Clone, Copy)]
pub(crate) struct RawMessage<'a> {
    pub(crate) stream_seq: u64,
    /// When the broker stored it. Dead letters of earlier releases do not say.
    pub(crate) stored_at: Option<Wall>,
    pub(crate) subject: &'a str,
    pub(crate) headers: &'a Headers,
    pub(crate) payload: &'a [u8],
}

impl Runner {
    /// Applies a delivery, unless it is held.
    pub(crate) fn on_arrived(
        &mut self,
        now: Now,
        source: Source,
        delivery: Delivery,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let delivery = self.streams.on_arrived(now, source, delivery, self.next_due());
        delivery.map_or(Ok(()), |delivery| self.on_delivered(now, source, &delivery, cx))
    }

    /// Applies the next held delivery that need not wait any more, and continues with the one after it.
    pub(crate) fn on_held_due(
        &mut self,
        now: Now,
        remaining: u32,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some((source, delivery)) = self.streams.take_held(now, self.next_due()) else { return Ok(()) };
        self.on_delivered(now, source, &delivery, cx)?;

        if remaining > 1 {
            cx.then(Input::HeldDue { remaining: remaining - 1 });
        }
        Ok(())
    }

    /// Handles a delivery: its message is applied, or stored as a dead letter. A follow-up then acknowledges it.
    pub(crate) fn on_delivered(
        &mut self,
        now: Now,
        source: Source,
        delivery: &Delivery,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        self.poison = None;
        let Some(consumer) = self.streams.consumers.get_mut(&source) else { return Ok(()) };
        let name = consumer.name().clone();
        let exhausted = consumer.exhausted_deliveries();
        let pending_ack = match consumer_cx(source, cx, |cx| consumer.admit(now, delivery, cx)) {
            Admission::Drop => return Ok(()),
            Admission::Apply(admitted) => PendingAck { source, admitted },
        };

        // A message does not overtake the dead letters of its subject.
        let key = DeadLetterKey::source(name.as_str(), &delivery.subject);
        if let Some(key) = &key
            && self.dead_letters.is_blocked(key, cx.txn())?
        {
            if let Some(erasure) = EventMessage::decode_erasure(&delivery.subject, &delivery.payload) {
                self.erasures.add(now, &erasure, cx);
            }
            self.dead_letter_delivery(now, key, source, delivery, None, cx)?;
            cx.then(Input::DeliveryApplied(pending_ack));
            return Ok(());
        }

        let Delivery { stream_seq, subject, headers, payload, .. } = delivery;
        let stored_at = Some(stored_at(now, delivery));
        let message = RawMessage { stream_seq: *stream_seq, stored_at, subject, headers, payload };
        let routed = match exhausted {
            Some(cause) => Err(cause),
            None => self.on_message(now, source, message, cx)?,
        };
        if let Err(cause) = routed {
            self.poison = Some(reason(&cause));
            if let Some(key) = key {
                self.dead_letter_delivery(now, &key, source, delivery, Some(cause), cx)?;
            }
        }
        cx.then(Input::DeliveryApplied(pending_ack));
        Ok(())
    }

    /// Delivers a message to the sagas or effects that it is for. The inner error says why the message must become a dead
    /// letter.
    pub(crate) fn on_message(
        &mut self,
        now: Now,
        source: Source,
        message: RawMessage<'_>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<(), Cause>, Halt> {
        let RawMessage { stream_seq, stored_at, subject, headers, payload } = message;
        let position = format!("{}:{stream_seq}", source.stream());

        Ok(match source {
            Source::Events => match EventMessage::decode(subject, headers, payload, &position) {
                Ok(message) => {
                    self.read_types.record(&message.aggregate, &self.sagas, cx);
                    self.schedules.add_tenant(now, &message.tenant, cx);
                    if message.is_erasure() {
                        self.erasures.add(now, &message, cx);
                    }
                    self.learn_from_event(now, &message, stream_seq, cx)?;

                    let stream = source.stream().name();
                    let raw_message = NewDeadLetter {
                        stream,
                        stream_seq,
                        stored_at,
                        subject,
                        headers,
                        payload,
                        definition: None,
                    };
                    self.deliver_to_sagas(now, &message, &raw_message, cx)?
                }
                // It is read for the recovery only, and no saga needs it.
                Err(_) if self.streams.reads_past_events() && !self.is_read_by_sagas(subject) => Ok(()),
                Err(error) => Err(unreadable(error)),
            },
            Source::Results if is_workflow_event(subject) => {
                WorkflowEvent::decode(subject, headers, payload, &position)
                    .map_err(unreadable)
                    .map(|event| event_to_saga(event, stored_at, cx))
            }
            Source::Results => match EffectResult::decode(subject, headers, payload, &position) {
                Ok(result) => {
                    self.store_result_of_lost_store(now, &result, stream_seq, cx)?;
                    result_to_saga(result, stored_at, cx);
                    Ok(())
                }
                Err(error) => Err(unreadable(error)),
            },
            Source::Commands => match EffectCommand::decode(subject, headers, payload, &position) {
                Ok(command) => {
                    self.on_effect_command(now, &command, stream_seq, cx)?;
                    Ok(())
                }
                Err(error) => Err(unreadable(error)),
            },
        })
    }

    /// Adds a delivered effect command to the ledger; as doubtful, if a lost store may have called the effect.
    fn on_effect_command(
        &mut self,
        now: Now,
        command: &EffectCommand,
        stream_seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if let Some(cancellation) = JobCancellation::of_command(command) {
            return self.on_jobs_cancelled(now, &cancellation, cx);
        }

        // If our own ledger was never lost, it knows whether the effect was called.
        let is_doubtful = self
            .streams
            .previous_owner(Source::Commands)
            .is_some_and(|before| stream_seq <= before.seen || command.maybe_called);
        if is_doubtful {
            return self.on_doubtful_effect(now, command, Arrival::Delivered, cx);
        }

        cx.child(Input::Effect, Output::Effect, |cx| {
            self.effects.on_command(now, command, Arrival::Delivered, cx)
        })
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
    pub(crate) fn on_delivery_applied(
        &mut self,
        pending_ack: PendingAck,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let PendingAck { source, admitted } = pending_ack;
        let poison = self.poison.take();
        let Some(consumer) = self.streams.consumers.get_mut(&source) else { return Ok(()) };
        consumer_cx(source, cx, |cx| match poison {
            Some(reason) => consumer.dead_lettered(admitted, &reason, cx),
            None => consumer.applied(admitted, cx),
        })
    }
}

pub(crate) fn unreadable(error: DecodeError) -> Cause {
    Cause { kind: "decode".into(), detail: error.to_string() }
}

/// A cause in one line, as the consumer reports it.
pub(crate) fn reason(cause: &Cause) -> String {
    format!("{}: {}", cause.kind, cause.detail)
}

fn is_workflow_event(subject: &str) -> bool {
    matches!(Route::parse(subject), Some(Route::WorkflowEvent { .. }))
}

/// Sends a reminder or a signal to its instance.
fn event_to_saga(event: WorkflowEvent, stored_at: Option<Wall>, cx: &mut Cx<'_, Input, Output>) {
    let WorkflowEvent { tenant, saga, correlation, id, what, context, timestamp } = event;
    match what {
        Occurrence::Reminder { timer, due_at } => {
            let fired = TimerFired { tenant, saga, correlation, timer, id, due_at, dropped: false };
            cx.then(Input::SagaMessageArrived(Incoming::TimerFired(Box::new(fired))));
        }
        Occurrence::Signal { signal, payload } => {
            let seen = signal_event(&tenant, &signal, &payload, timestamp.as_deref());
            let key = (&tenant, &saga, &correlation);
            let happened =
                InstanceEvent::new(key, format!("signal/{id}"), Trigger::Signal { signal }, seen, context);
            let happened = InstanceEvent { stored_at, ..happened };
            cx.then(Input::SagaMessageArrived(Incoming::Happened(Box::new(happened))));
        }
    }
}

//! Routing: deliveries go to sagas and effects, settlements to sagas and schedules, messages that fail to the dead
//! letters.

use super::blocked::context_of;
use super::deferred::flow_of;
use super::order::stored_at;
use super::outcomes::work_ended;
use super::read_types::ReadTypes;
use super::{Input, OccurrenceEnded, Output, PendingAck, Runner, Source, consumer_cx, occurrence};
use crate::saga::registry::faults;
use crate::saga::{
    self, CompensationStep, Incoming, InstanceEvent, LateReaction, NextStep, OutOfOrder, ReactionOutcome,
    Requests, Sagas, TimerChange, TimerFired, WorkEnded, WorkRequest,
};
use cloudlysis_consumer::consumer::{Admission, Delivery};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, DeadLetters, NewDeadLetter};
use cloudlysis_delivery::effect::registry::marks;
use cloudlysis_delivery::effect::{Arrival, Ended};
use cloudlysis_delivery::outbox::{End, Entry, Origin, Settlement};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::{Now, Wall};
use cloudlysis_machine::wire::envelope::{
    DecodeError, EffectCommand, EffectOutcome, EffectResult, EventMessage, JobCancellation, Occurrence,
    WorkflowEvent,
};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::id::Name;
use cloudlysis_machine::wire::subject::{Filter, Route};
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
use std::collections::BTreeSet;

/// The subjects that a consumer reads. The workflow streams are read completely: their messages expire, and only a
/// checkpoint that moves with every message shows whether one expired unread.
///
/// Without sagas, the events are read too, and nothing reacts to them. So the first saga of an application does not react to
/// events that were there before it (INV-SAGA-15). `earlier` are the types that removed sagas may have read.
pub(super) fn filters(
    source: Source,
    sagas: &Sagas,
    earlier: &ReadTypes,
    faults: InjectedFaults,
) -> Vec<Filter> {
    let parse = |raw: &str| Filter::parse(raw).expect("a filter of ours");
    match source {
        Source::Events => {
            let mut kinds: BTreeSet<Name> = sagas.in_use().flat_map(|saga| saga.aggregates()).collect_tree();
            // Injected fault: a runner without sagas gets no filter, and so reads no events.
            if kinds.is_empty() && !faults.has(faults::SAGA_FIRST_READS_OLD_EVENTS) {
                return vec![all_events()];
            }

            kinds.extend(earlier.iter().cloned());
            kinds.iter().map(Filter::aggregates).collect()
        }
        Source::Results => vec![parse("tenant.*.effect_result.>"), parse("tenant.*.workflow_event.*.*")],
        Source::Commands => vec![parse("tenant.*.effect.>")],
    }
}

pub(super) fn all_events() -> Filter {
    Filter::parse("tenant.*.aggregate.>").expect("a filter of ours")
}

/// A message of a stream, as it was delivered or as a dead letter kept it.
#[derive(Clone, Copy)]
pub(super) struct RawMessage<'a> {
    pub(super) stream_seq: u64,
    /// When the broker stored it. Dead letters of earlier releases do not say.
    pub(super) stored_at: Option<Wall>,
    pub(super) subject: &'a str,
    pub(super) headers: &'a Headers,
    pub(super) payload: &'a [u8],
}

impl Runner {
    /// Handles a delivery: its message is applied, or stored as a dead letter. A follow-up then acknowledges it.
    pub(super) fn on_delivered(
        &mut self,
        now: Now,
        source: Source,
        delivery: &Delivery,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        self.poison = None;
        let Some(consumer) = self.consumers.get_mut(&source) else { return Ok(()) };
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
    pub(super) fn on_message(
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
                    self.recurring.add_tenant(now, &message.tenant, cx);
                    if message.is_erasure() {
                        self.erasures.add(now, &message, cx);
                        self.sagas.note_past_erasure(now, &message, cx)?;
                    }
                    self.on_command_outcome(now, &message, stream_seq, cx)?;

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
                Err(_) if self.reads_past_events() && !self.is_read_by_sagas(subject) => Ok(()),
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

    /// Adds a result to the ledger if it was published before our store was lost, or its rebuilt instance is not that far yet.
    fn store_result_of_lost_store(
        &mut self,
        now: Now,
        result: &EffectResult,
        stream_seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(before) = self.previous_owner(Source::Results) else { return Ok(()) };
        if stream_seq <= before.stored || is_ahead_of_instance(result, cx.txn())? {
            cx.child(Input::Effect, Output::Effect, |cx| self.effects.on_stream_result(now, result, cx))?;
            self.schedule_retention_check(now);
        }
        Ok(())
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

    /// Handles a message for an instance: it reacts, unless it is blocked.
    pub(super) fn on_received(
        &mut self,
        now: Now,
        incoming: &Incoming,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        self.fairness.charge(flow_of(incoming));
        let (tenant, saga, correlation) = incoming.subject();
        let key = || DeadLetterKey::instance(tenant, saga, correlation);

        // Usually no key is blocked. Then the key of the instance need not be built.
        if self.dead_letters.keys() > 0
            && let Some(key) = &key()
            && self.dead_letters.is_blocked(key, cx.txn())?
        {
            return self.dead_letter_internal(now, key, std::slice::from_ref(incoming), None, cx);
        }

        match self.sagas.receive(now, incoming, cx)? {
            ReactionOutcome::Applied(requested) => {
                self.on_requested(now, requested, cx);
                self.note_traces((tenant, saga, correlation), cx)
            }
            ReactionOutcome::Held => Ok(()),
            ReactionOutcome::Overflowed(held) => self.block_paused_instance(now, key().as_ref(), &held, cx),
            ReactionOutcome::Poisoned(cause) => {
                self.poison = Some(reason(&cause));
                let incoming = std::slice::from_ref(incoming);
                key().map_or(Ok(()), |key| self.dead_letter_internal(now, &key, incoming, Some(cause), cx))
            }
        }
    }

    /// Applies the next late message of the instance with this row. It is older than the dead letters of the instance, so it
    /// does not wait for them.
    pub(super) fn on_late_due(
        &mut self,
        now: Now,
        row: &[u8],
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(reaction) = self.sagas.receive_late(now, row, cx)? else { return Ok(()) };
        let LateReaction { message, outcome, is_out_of_order } = reaction;
        let (tenant, saga, correlation) = message.subject();

        if is_out_of_order {
            let instance = OutOfOrder {
                tenant: tenant.clone(),
                saga: saga.clone(),
                correlation: correlation.clone(),
                context: context_of(&message, cx.txn())?,
            };
            cx.emit(Output::OutOfOrder(Box::new(instance)));
        }

        match outcome {
            ReactionOutcome::Applied(requested) => {
                self.on_requested(now, requested, cx);
                self.note_traces((tenant, saga, correlation), cx)
            }
            // A paused instance gets no late message.
            ReactionOutcome::Held | ReactionOutcome::Overflowed(_) => Ok(()),
            ReactionOutcome::Poisoned(cause) => {
                let Some(key) = DeadLetterKey::instance(tenant, saga, correlation) else { return Ok(()) };
                let messages = self.sagas.take_late(row, cx)?;
                self.dead_letter_internal(now, &key, &messages, Some(cause), cx)?;
                DeadLetters::move_behind_added(&key, messages.len() as u64, cx)
            }
        }
    }

    /// A step could not be compensated: this becomes a dead letter of the instance.
    pub(super) fn on_compensation_failed(
        &mut self,
        now: Now,
        undoing: Box<CompensationStep>,
        cause: Cause,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let incoming = Incoming::Undoing(undoing);
        let (tenant, saga, correlation) = incoming.subject();
        match DeadLetterKey::instance(tenant, saga, correlation) {
            Some(key) => {
                self.dead_letter_internal(now, &key, std::slice::from_ref(&incoming), Some(cause), cx)
            }
            None => Ok(()),
        }
    }

    /// Handles the requests of a saga: work items go to the outbox or to the effects, timers are set or cancelled.
    pub(super) fn on_requested(&mut self, now: Now, requested: Requests, cx: &mut Cx<'_, Input, Output>) {
        let Requests { work, unwanted, to_relatives, timers, next, finished, ignored } = requested;
        if let Some(ignored) = ignored {
            cx.emit(Output::StartIgnored(ignored));
        }
        if let Some(mut finished) = finished {
            if let Some(ended) = finished.for_parent.take() {
                self.send_to_relative(Incoming::WorkEnded(ended), cx);
            }
            self.recurring.on_instance_ended(now);
            self.schedule_check_for_instance(now);
            cx.emit(Output::Finished(finished));
        }
        for change in timers {
            // The next held delivery is looked at before this follow-up, and must not overtake the timer.
            if let TimerChange::Set(timer) = &change {
                self.schedule.expect(now, timer.due);
            }
            cx.then(Input::TimerChanged(Box::new(change)));
        }

        for request in work {
            match request {
                WorkRequest::ThroughOutbox(entry) => cx.then(Input::Enqueued(Box::new(entry))),
                WorkRequest::InCommit(command) => cx.then(Input::EffectDispatched(Box::new(command))),
                WorkRequest::Doubtful(command) => cx.then(Input::EffectDoubtful(Box::new(command))),
                WorkRequest::Child(start) => self.send_to_relative(Incoming::Happened(Box::new(start)), cx),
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

    /// Handles the result of an effect: it returns on the same way as its command came.
    pub(super) fn on_effect_ended(&mut self, now: Now, ended: Ended, cx: &mut Cx<'_, Input, Output>) {
        self.schedule_retention_check(now);
        match ended {
            Ended { result, arrival: Arrival::HandedOver } => {
                cx.mark(marks::EFFECT_HANDED_BACK);
                result_to_saga(result, Some(now.wall), cx);
            }
            Ended { result, arrival: Arrival::Delivered } => {
                cx.then(Input::Enqueued(Box::new(Entry::result(&result))));
            }
        }
    }

    /// Everything that the delivery causes is staged: advances the checkpoint. The message is acknowledged after the
    /// commit.
    pub(super) fn on_delivery_applied(
        &mut self,
        pending_ack: PendingAck,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let PendingAck { source, admitted } = pending_ack;
        let poison = self.poison.take();
        let Some(consumer) = self.consumers.get_mut(&source) else { return Ok(()) };
        consumer_cx(source, cx, |cx| match poison {
            Some(reason) => consumer.dead_lettered(admitted, &reason, cx),
            None => consumer.applied(admitted, cx),
        })
    }

    /// Handles the end of an outbox entry: for the consumer that will read its message, and for the schedule or saga
    /// that requested it.
    pub(super) fn on_settled(
        &mut self,
        now: Now,
        settlement: Settlement,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        self.erasures.check_again(now);
        cx.emit(Output::EntryEnded(settlement.waited));
        if let Some(stored) = &settlement.stored
            && let Some((source, consumer)) =
                self.consumers.iter_mut().find(|(source, _)| source.stream() == stored.stream)
        {
            consumer_cx(*source, cx, |cx| consumer.published(stored.seq, stored.fingerprint, cx));
        }

        if let Some(ended) = occurrence::ended(&settlement) {
            cx.then(Input::OccurrenceEnded(Box::new(ended)));
        }

        let stream_seq = match &settlement.end {
            End::Accepted(accepted) if !matches!(settlement.origin, Origin::Read(_)) => Some(accepted.seq),
            End::Accepted(_) | End::Published { .. } | End::Refused(_) => None,
        };
        // A command that was a dead letter is only late because of that. So its instance continues as if it had not waited.
        let stream_seq = stream_seq.filter(|_| !settlement.was_dead_letter);
        work_ended(settlement).map_or(Ok(()), |ended| self.on_outbox_work_ended(now, ended, stream_seq, cx))
    }
}

pub(super) fn unreadable(error: DecodeError) -> Cause {
    Cause { kind: "decode".into(), detail: error.to_string() }
}

/// A cause in one line, as the consumer reports it.
pub(super) fn reason(cause: &Cause) -> String {
    format!("{}: {}", cause.kind, cause.detail)
}

/// Whether a result is for an instance that is being rebuilt, and has not requested the effect again yet.
fn is_ahead_of_instance(result: &EffectResult, txn: &dyn ReadTxn) -> Result<bool, Halt> {
    let Some(saga) = &result.saga else { return Ok(false) };
    let instance = saga::queries::row(txn, &result.tenant, &saga.saga, &saga.correlation)?;
    Ok(instance.is_some_and(|instance| {
        instance.remade && instance.works.iter().all(|work| work.id != result.command_id)
    }))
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
            let seen = saga::signal_event(&tenant, &signal, &payload, timestamp.as_deref());
            let happened = InstanceEvent {
                tenant,
                saga,
                correlation,
                cause: format!("signal/{id}"),
                // No instance starts with a signal, so the time is not needed.
                at: None,
                stream_seq: None,
                stored_at,
                trigger: Trigger::Signal { signal },
                starts: false,
                event: seen,
                context,
                first_sent_after: None,
            };
            cx.then(Input::SagaMessageArrived(Incoming::Happened(Box::new(happened))));
        }
    }
}

/// Sends the result of an effect to the saga or the schedule that requested it.
fn result_to_saga(result: EffectResult, stored_at: Option<Wall>, cx: &mut Cx<'_, Input, Output>) {
    cx.then(match end_from_result(result, stored_at) {
        ResultFor::Work(ended) => Input::SagaMessageArrived(Incoming::WorkEnded(ended)),
        ResultFor::Occurrence(ended) => Input::OccurrenceEnded(ended),
    });
}

pub(super) const fn work_outcome(outcome: EffectOutcome) -> WorkOutcome {
    match outcome {
        EffectOutcome::Succeeded => WorkOutcome::Succeeded,
        EffectOutcome::Failed => WorkOutcome::Failed,
    }
}

/// What the result of an effect ends.
pub(super) enum ResultFor {
    /// The work item of a saga.
    Work(Box<WorkEnded>),
    /// The occurrence of a schedule.
    Occurrence(Box<OccurrenceEnded>),
}

/// A result that names a saga ends its work item. Any other result ends the occurrence of a schedule.
pub(super) fn end_from_result(result: EffectResult, stored_at: Option<Wall>) -> ResultFor {
    let outcome = work_outcome(result.outcome);
    let Some(saga) = result.saga else {
        let error = (!outcome.is_done()).then(|| format!("failed: {}", result.payload));
        let ended = OccurrenceEnded { tenant: result.tenant, id: result.command_id, error };
        return ResultFor::Occurrence(Box::new(ended));
    };

    ResultFor::Work(Box::new(WorkEnded {
        tenant: result.tenant,
        saga,
        work_id: result.command_id,
        outcome,
        in_doubt: result.in_doubt,
        payload: result.payload,
        timestamp: result.timestamp,
        stored_at,
        by_operator: None,
    }))
}

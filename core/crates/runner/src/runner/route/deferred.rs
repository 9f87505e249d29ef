//! Stage 2: a message for a saga is applied at once, or later if its tenant has used up its time slice.
//!
//! ```text
//! event ──────────────────► must its flow wait? ─┬─ yes ─► deferred with its pin: its instance is found later
//! result, signal, timer ──►                      └─ no ──► its instance reacts
//! ```
//!
//! Messages between a parent and its child are deferred, so that they cannot keep one turn from ending. Only a rebuilt child
//! gets them at once, while the past events are read.
//!
//! Some messages never wait: the next step of a compensation, released dead letters, and the
//! events from which sagas are rebuilt after the store was lost. They can overtake deferred messages, as they can
//! overtake messages that are still in the stream.

use super::correlate::deliver_stored_to_saga;
use crate::runner::{Cx, Input, Runner};
use crate::saga::Incoming;
use crate::saga::waiting_pins::Deferred;
use crate::schedules::RowKey;
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, NewDeadLetter};
use cloudlysis_consumer::fairness::{Due, Flow, MESSAGES_PER_TURN};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::{Now, Result, Table};
use cloudlysis_manifest::manifest::Trigger;

pub(crate) fn flow_of(incoming: &Incoming) -> Flow {
    let (tenant, saga, _) = incoming.subject();
    Flow { tenant: tenant.clone(), name: saga.clone() }
}

impl Runner {
    /// Whether messages of a flow must be deferred. Sagas that are rebuilt need all events in the order of the stream.
    fn must_wait(&self, flow: &Flow) -> bool {
        !self.streams.reads_past_events() && self.fairness.must_defer(flow)
    }

    /// Stores a message for later. If the table is too full now, the flow must apply its oldest messages at once.
    fn defer(&mut self, flow: Flow, kind: u8, message: &[u8], cx: &mut Cx<'_>) {
        let is_table_full = self.fairness.defer(&flow, 0, &[&[kind], message].concat(), cx);
        if is_table_full {
            cx.then(Input::DeferredDue(flow, Due::TableFull));
        }
    }

    /// Defers an event message for one saga if its flow must wait, and returns whether it did. If not, the current step
    /// counts for the time slice of the flow.
    pub(crate) fn defer_event(
        &mut self,
        tenant: &TenantId,
        saga: &Name,
        now: Now,
        message: &NewDeadLetter<'_>,
        cx: &mut Cx<'_>,
    ) -> bool {
        let flow = Flow { tenant: tenant.clone(), name: saga.clone() };
        let must_wait = self.must_wait(&flow);
        if must_wait {
            let definition = Some(self.sagas.definitions.current_pin(saga));
            self.defer(flow, Deferred::EVENT, &NewDeadLetter { definition, ..*message }.encode(now.wall), cx);
        } else {
            self.fairness.charge(flow);
        }
        must_wait
    }

    /// Handles a message for an instance: it reacts, or the message is deferred.
    pub(crate) fn defer_or_receive(&mut self, now: Now, incoming: Incoming, cx: &mut Cx<'_>) -> Result<()> {
        let flow = flow_of(&incoming);
        if self.must_wait(&flow) {
            self.defer(flow, Deferred::FOR_INSTANCE, &incoming.encode(), cx);
            return Ok(());
        }
        self.migrate_and_receive(now, incoming, cx)
    }

    /// Defers an occurrence if a deferred message may be for its instance, and returns whether it did.
    pub(crate) fn defer_occurrence(&mut self, occurrence: &Incoming, cx: &mut Cx<'_>) -> Result<bool> {
        let flow = flow_of(occurrence);
        if !self.must_wait(&flow) {
            return Ok(false);
        }

        let gets_other_messages = self
            .sagas
            .definitions
            .of_saga(&flow.name)
            .any(|saga| saga.starts_on_parent || !saga.correlate.is_empty());
        if !gets_other_messages && cx.txn().get(Table::Saga, &occurrence.instance_key())?.is_none() {
            return Ok(false);
        }

        self.defer(flow, Deferred::FOR_INSTANCE, &occurrence.encode(), cx);
        self.tell_schedule(occurrence, true, cx);
        Ok(true)
    }

    /// Tells the schedule whether its occurrence is deferred, if this message is one.
    fn tell_schedule(&mut self, incoming: &Incoming, is_deferred: bool, cx: &mut Cx<'_>) {
        if let Incoming::Happened(happened) = incoming
            && let Trigger::Schedule { schedule } = &happened.trigger
        {
            self.schedules.set_deferred(RowKey::new(schedule, &happened.tenant), is_deferred, cx);
        }
    }

    /// Sends a message of an instance to its parent or its child.
    pub(crate) fn send_to_relative(&mut self, message: Incoming, cx: &mut Cx<'_>) {
        if let Some(erased) = message.erasure() {
            self.sagas.instances.add_removal(message.subject(), &erased, cx);
        }

        // A rebuilt child must exist before the next event is read, which may show the outcome of its first command.
        if self.streams.reads_past_events() && matches!(message, Incoming::Happened(_)) {
            cx.then(Input::SagaReceived(message));
        } else {
            self.defer(flow_of(&message), Deferred::FOR_INSTANCE, &message.encode(), cx);
        }
    }

    /// The next flow with deferred messages applies them.
    pub(crate) fn resume_deferred(&mut self, cx: &mut Cx<'_>) {
        if let Some(flow) = self.fairness.next_flow(|_| true) {
            cx.then(Input::DeferredDue(flow, Due::TimeSlice(MESSAGES_PER_TURN)));
        }
    }

    /// Applies the first deferred message of a flow, and continues with the next one.
    pub(crate) fn on_deferred_due(&mut self, now: Now, flow: Flow, due: Due, cx: &mut Cx<'_>) -> Result<()> {
        if !self.fairness.is_due(&flow, due) {
            return Ok(());
        }
        let Some(row) = self.fairness.take(&flow, cx)? else { return Ok(()) };
        self.fairness.charge(flow.clone());

        // `poison` is about the delivery that is being handled, if any. A failure of this message must not change it.
        let poison = self.poison.take();

        match Deferred::decode(&row)? {
            Deferred::Event(message) => self.on_deferred_event(now, &flow.name, &message, cx)?,
            Deferred::ForInstance(incoming) => {
                self.tell_schedule(&incoming, false, cx);
                if !self.put_timer_back(now, &incoming, cx)? {
                    self.migrate_and_receive(now, incoming, cx)?;
                }
            }
        }
        self.poison = poison;

        cx.then(Input::DeferredDue(flow, due.next()));
        Ok(())
    }

    /// Applies a deferred event as if it were delivered now, but only for this saga.
    fn on_deferred_event(
        &mut self,
        now: Now,
        saga: &Name,
        message: &ReleasedMessage,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let Some(key) = DeadLetterKey::events(saga, &message.subject) else { return Ok(()) };
        // Without a cause, the event only waits behind the earlier dead letters of its key.
        let cause = if self.dead_letters.is_blocked(&key, cx.txn())? {
            None
        } else {
            let Err(error) = deliver_stored_to_saga(&self.sagas, saga, message, cx) else { return Ok(()) };
            Some(error.into_cause()?)
        };

        self.dead_letter_for_saga(now, (saga, &key), &message.as_new(None), cause, cx)
    }
}

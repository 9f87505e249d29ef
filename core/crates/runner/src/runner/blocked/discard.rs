//! Discarded dead letters: the saga instance or schedule that waits for the message is told that it will not be
//! applied.
//!
//! ```text
//! message for an instance ───────────► the instance records how its work ended, and does not react
//! lane of the outbox: a command ─────► it may have been carried out
//!                     an effect ─────► if it is not in the ledger yet, it will never be called
//!                     a result ──────► the work item ended with this result
//!                     a reminder ────► the instance no longer waits for the timer
//! message of a stream: a result, a reminder or an effect command is handled like one of the outbox
//! ```
//!
//! If effects run in a process of their own, only the result message says how an effect ended. Such a result cannot be
//! discarded, for the saga could not be told. A message that cannot be decoded is handled if it names its instance.
//!
//! - INV-SAGA-11: an instance that compensates either finishes, or shows what an operator can do.

use super::given_up::corrupt;
use super::{Input, Runner, Source};
use crate::runner::route::occurrence::OccurrenceEnded;
use crate::runner::route::outcomes::{ResultFor, end_from_result};
use crate::runner::route::rows;
use crate::runner::{Cx, Mode};
use crate::saga::registry::faults;
use crate::saga::{Incoming, ReactionOutcome, TimerFired, WorkEnded, removals};
use cloudlysis_consumer::dead_letters::{Cause, DeadLetter, DeadLetterKey, DeadLetters, Subject};
use cloudlysis_delivery::effect::{Arrival, Ended};
use cloudlysis_delivery::outbox::{Body, Entry, Origin, WorkRef};
use cloudlysis_machine::wire::context::Context;
use cloudlysis_machine::wire::envelope::{
    EffectOutcome, EffectResult, EventMessage, JobCancellation, Occurrence, SagaRef, WorkflowEvent,
};
use cloudlysis_machine::wire::headers::Headers;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::{Now, ReadTxn, Result, json};
use cloudlysis_manifest::manifest::{Trigger, WorkOutcome};
use serde_json::{Value, json};

/// The saga that an effect message names, if any. The rest of the message may be impossible to decode.
fn saga_of(payload: &Value) -> Option<SagaRef> {
    json::decode_value(&payload["metadata"]["saga"]).ok()
}

/// Whether a message is for the instance of this key.
fn is_for(key: &DeadLetterKey, message: &Incoming) -> bool {
    let (tenant, saga, correlation) = message.subject();
    DeadLetterKey::instance(tenant, saga, correlation).as_ref() == Some(key)
}

impl Runner {
    /// Why the first message of a key cannot be discarded, if it cannot.
    pub(crate) fn why_not_discardable(
        &self,
        key: &DeadLetterKey,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Cause>> {
        if self.config.mode != Mode::Effects || !matches!(key.subject(), Some(Subject::Lane { .. })) {
            return Ok(None);
        }
        let Some(first) = DeadLetters::messages(txn, key, 0, 1)?.pop() else { return Ok(None) };

        // The saga is in another process, so a result in this outbox is its only way to learn how the effect ended.
        let entry = json::decode_value::<Entry>(&first.payload).ok();
        let is_result = entry.is_some_and(|entry| matches!(entry.origin, Origin::EffectResult { .. }));
        let detail = "it contains the result of an effect, and a saga or schedule waits for it: replay it";
        Ok(is_result.then(|| Cause { kind: "undroppable".into(), detail: detail.to_owned() }))
    }

    /// The first message of a key is discarded: tells the instance or schedule that waits for it.
    pub(crate) fn discard_first(
        &mut self,
        now: Now,
        key: &DeadLetterKey,
        reason: &str,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let Some(message) = DeadLetters::messages(cx.txn(), key, 0, 1)?.pop() else { return Ok(()) };
        // Injected fault: nobody is told, so the instance keeps waiting.
        if self.config.faults.has(faults::SAGA_FORGET_DROPPED) {
            return Ok(());
        }

        match key.subject() {
            Some(Subject::Instance { .. }) => {
                let incoming = json::decode_value::<Incoming>(&message.payload).ok();
                // If a child never begins, its parent decides whether that is a failure.
                let event = incoming.as_ref().and_then(Incoming::happened);
                if let Some(event) = event.filter(|event| event.trigger != Trigger::PARENT_STARTED) {
                    removals::record_lost_start(now.wall, event, cx);
                }

                match incoming.and_then(|incoming| incoming.dropped(reason)) {
                    // The parent of a discarded start has its own order of messages.
                    Some(dropped) if !is_for(key, &dropped) => {
                        cx.then(Input::DeferOrReceive(dropped));
                        Ok(())
                    }
                    Some(dropped) => self.apply_discarded(now, &dropped, cx),
                    None => Ok(()),
                }
            }
            Some(Subject::Lane { .. }) => {
                let entry: Entry =
                    json::decode_value(&message.payload).map_err(|error| corrupt(key, &error))?;
                self.discard_entry(now, entry, reason, cx)
            }
            Some(Subject::Source { .. }) => match Source::of_stream(&message.stream) {
                Some(Source::Results) => self.discard_result(&message.subject, &message.payload, reason, cx),
                Some(Source::Commands) => self.discard_effect(now, &message, reason, cx),
                // No work item waits for an event of an aggregate.
                Some(Source::Events) | None => Ok(()),
            },
            // The saga never sees the event. Only an erasure waits for it.
            Some(Subject::Events { saga, .. }) => {
                let body = message.payload.to_string();
                if let Some(erasure) = EventMessage::decode_erasure(&message.subject, body.as_bytes())
                    && self.starts_on_erasure(&saga, &erasure)
                {
                    let EventMessage { tenant, aggregate, id, .. } = erasure;
                    removals::record_failure(now.wall, (&tenant, &saga, &id), &(aggregate, id.clone()), cx);
                }
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Tells the instance at once: the message was the next one for it.
    fn apply_discarded(&mut self, now: Now, dropped: &Incoming, cx: &mut Cx<'_>) -> Result<()> {
        match self.sagas.receive(now, dropped, cx)? {
            ReactionOutcome::Applied(requested) => self.on_requested(now, requested, cx),
            // Not expected: no program runs for a discarded message.
            ReactionOutcome::Poisoned(_) => {
                cx.then(Input::SagaReceived(dropped.clone()));
            }
        }
        Ok(())
    }

    /// The message did not reach its instance yet: sends it there, marked as discarded, behind earlier ones.
    fn send_discarded(incoming: Incoming, reason: &str, cx: &mut Cx<'_>) {
        if let Some(dropped) = incoming.dropped(reason) {
            cx.then(Input::SagaReceived(dropped));
        }
    }

    /// Discards an entry of the outbox, and tells the instance or schedule that waits for it.
    fn discard_entry(
        &mut self,
        now: Now,
        Entry { origin, body }: Entry,
        reason: &str,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let is_from_backup = body.effect_command().is_some_and(|command| command.maybe_called);
        match (origin, body) {
            // It is no work item.
            (Origin::EffectCommand(work), _) if JobCancellation::has_id(&work.work_id) => {}
            (Origin::Occurrence { tenant, id, .. }, _) => {
                let error = Some("an operator discarded it".to_owned());
                cx.then(Input::OccurrenceEnded(Box::new(OccurrenceEnded { tenant, id, error })));
            }
            (Origin::Command(work), _) => {
                // An attempt without a response may have reached the aggregate.
                let in_doubt = true;
                let ended = unknown_end(work, WorkOutcome::Refused, in_doubt);
                Self::send_discarded(ended, reason, cx);
            }
            (Origin::Rows(work, part), _) => {
                self.on_rows_input(now, &work, rows::not_done(&part, reason), cx)?
            }
            (Origin::Read(work), _) => {
                let in_doubt = false;
                Self::send_discarded(unknown_end(work, WorkOutcome::Failed, in_doubt), reason, cx);
            }
            (Origin::EffectCommand(work), Body::Message { subject, .. }) => {
                let Some(Route::Effect { effect, .. }) = Route::parse(&subject) else { return Ok(()) };

                // Another process may have the effect already. In this process, the ledger prevents the call.
                let is_elsewhere = self.config.mode == Mode::Sagas;
                let id = (&work.tenant, &work.work_id);
                if is_elsewhere
                    || self.effects.fail_if_unknown(now, id, &effect, is_from_backup, reason, cx)?
                {
                    self.on_effect_settled(now);
                    let ended = unknown_end(work, WorkOutcome::Failed, is_elsewhere || is_from_backup);
                    Self::send_discarded(ended, reason, cx);
                }
            }
            // A result, a reminder or a signal.
            (_, Body::Message { subject, payload, .. }) => {
                let payload = json::decode(payload.as_bytes()).unwrap_or_default();
                self.discard_result(&subject, &payload, reason, cx)?;
            }
            // These entries are always messages, never commands.
            (_, Body::Command(_)) => {}
        }
        Ok(())
    }

    /// Discards a requested effect. Unless it is in the ledger, its result is that it failed.
    fn discard_effect(
        &mut self,
        now: Now,
        message: &DeadLetter,
        reason: &str,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let Some(Route::Effect { tenant, effect, command: id }) = Route::parse(&message.subject) else {
            return Ok(());
        };
        let maybe_called = message.payload["metadata"]["maybe_called"] == true;
        if !self.effects.fail_if_unknown(now, (&tenant, &id), &effect, maybe_called, reason, cx)? {
            return Ok(());
        }

        let result = EffectResult {
            context: Context::generate(id.as_str()),
            tenant,
            effect,
            command_id: id,
            outcome: EffectOutcome::Failed,
            in_doubt: maybe_called,
            earlier_definition: false,
            body_lost: false,
            payload: json!({ "code": "dropped", "message": reason }),
            saga: saga_of(&message.payload),
            timestamp: Some(now.wall.rfc3339()),
        };
        self.on_effect_ended(now, Ended { result, arrival: Arrival::Delivered }, cx);
        Ok(())
    }

    /// Discards an effect result or a reminder.
    fn discard_result(&self, subject: &str, payload: &Value, reason: &str, cx: &mut Cx<'_>) -> Result<()> {
        let headers = Headers::default();
        let body = payload.to_string().into_bytes();

        match Route::parse(subject) {
            Some(Route::EffectResult { tenant, command, .. }) => {
                if let Ok(result) = EffectResult::decode(subject, &headers, &body, subject) {
                    match end_from_result(result, None) {
                        ResultFor::Work(ended) => {
                            Self::send_discarded(Incoming::WorkEnded(ended), reason, cx)
                        }
                        ResultFor::Occurrence(ended) => cx.then(Input::OccurrenceEnded(ended)),
                    }
                } else if let Some(saga) = saga_of(payload) {
                    // The result cannot be decoded, so nobody knows whether the effect was carried out.
                    let in_doubt = true;
                    let ended = unknown_end(
                        WorkRef { tenant, saga, work_id: command },
                        WorkOutcome::Failed,
                        in_doubt,
                    );
                    Self::send_discarded(ended, reason, cx);
                }
            }
            Some(Route::WorkflowEvent { .. }) => {
                if let Ok(WorkflowEvent { tenant, saga, correlation, id, what, .. }) =
                    WorkflowEvent::decode(subject, &headers, &body, subject)
                    && let Occurrence::Reminder { timer, due_at } = what
                {
                    let fired = TimerFired { tenant, saga, correlation, timer, id, due_at, dropped: true };
                    Self::send_discarded(Incoming::TimerFired(Box::new(fired)), reason, cx);
                }
            }
            Some(Route::Aggregate { .. } | Route::Effect { .. }) | None => {}
        }
        Ok(())
    }
}

/// The end of a work item whose outcome will never be known.
fn unknown_end(work: WorkRef, outcome: WorkOutcome, in_doubt: bool) -> Incoming {
    let payload = json!({ "code": "dropped", "message": "an operator discarded it" });
    Incoming::WorkEnded(Box::new(WorkEnded { in_doubt, ..WorkEnded::new(work, outcome, payload) }))
}

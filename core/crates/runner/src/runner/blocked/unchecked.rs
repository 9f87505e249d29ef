//! Signals that were stored while no runner was up, and that find no instance.
//!
//! Their senders got no refusal, and will not send them again. So they become dead letters, and are replayed when their instance
//! starts. They do not have the key of that instance, because it would hold back the event that starts it.
//!
//! A runner that replaces a lost store reads signals again. The lost runner may have applied one to an instance that is gone, so
//! only an operator replays those.
//!
//! - INV-SIGNAL-1: a signal whose sender was not told that its instance is missing reaches the instance, or is a dead letter.
//!
//! Limits: a start replays [`REPLAYED_MAX`] of them. The aggregate nodes limit how many they accept.

use crate::runner::{Cx, Input, Runner, Source};
use crate::saga::{self, InstanceEvent, InstanceKey, cause_of};
use cloudlysis_consumer::dead_letters::release::ReleasedMessage;
use cloudlysis_consumer::dead_letters::{Cause, DeadLetterKey, DeadLetters, NewDeadLetter};
use cloudlysis_machine::wire::envelope::{Occurrence, WorkflowEvent};
use cloudlysis_machine::wire::headers::SIGNAL_UNCHECKED;
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name, TenantId};
use cloudlysis_machine::wire::stream::ConsumerName;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_machine::{Now, ReadTxn, Result};
use cloudlysis_manifest::manifest::Trigger;

const REPLAYED_MAX: u32 = 16;

/// What replays a signal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Replay {
    AtStart,
    ByOperator,
}

/// The signals for an instance that has just started.
#[derive(Clone, PartialEq, Debug)]
pub struct EarlySignals {
    tenant: TenantId,
    saga: Name,
    correlation: EntityId,
    remaining: u32,
}

impl Runner {
    /// The key for all such signals of one instance. No signal has its subject.
    fn key_of_unchecked(
        &self,
        (tenant, saga, correlation): InstanceKey<'_>,
        replay: Replay,
    ) -> Option<DeadLetterKey> {
        let kind = match replay {
            Replay::AtStart => "unchecked",
            Replay::ByOperator => "read again",
        };
        let id = CommandId::derive(&[kind, correlation.as_str()]);
        let subject = Route::WorkflowEvent { tenant: tenant.clone(), saga: saga.clone(), id }.subject();
        let consumer = ConsumerName::new(Source::Results.role(), None, self.config.partition);
        DeadLetterKey::source(consumer.as_str(), &subject.to_string())
    }

    /// After a message that may have started an instance.
    pub(crate) fn request_early_signals(&self, start: &InstanceEvent, cx: &mut Cx<'_>) -> Result<()> {
        let InstanceEvent { tenant, saga, correlation, starts, .. } = start;
        let may_have_some = *starts && self.dead_letters.keys() > 0;
        if may_have_some
            && self.is_blocked(
                self.key_of_unchecked((tenant, saga, correlation), Replay::AtStart).as_ref(),
                cx.txn(),
            )?
        {
            let InstanceEvent { tenant, saga, correlation, .. } = start.clone();
            cx.then(Input::EarlySignalsDue(Box::new(EarlySignals {
                tenant,
                saga,
                correlation,
                remaining: REPLAYED_MAX,
            })));
        }
        Ok(())
    }

    /// Replays the first of them, and continues with the next one.
    pub(crate) fn on_early_signals_due(
        &mut self,
        now: Now,
        early: EarlySignals,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let EarlySignals { tenant, saga, correlation, remaining } = &early;
        let Some(key) = self.key_of_unchecked((tenant, saga, correlation), Replay::AtStart) else {
            return Ok(());
        };
        let Some(first) = DeadLetters::first(cx.txn(), &key)? else { return Ok(()) };
        if *remaining == 0 || saga::queries::row(cx.txn(), tenant, saga, correlation)?.is_none() {
            return Ok(());
        }

        // An operator may have edited it, so that it cannot be read.
        if cause_of(self.on_message(now, Source::Results, &first.as_new(None), cx))?.is_none() {
            self.dead_letters.remove_applied(now, &key, cx)?;
            cx.then(Input::EarlySignalsDue(Box::new(EarlySignals { remaining: remaining - 1, ..early })));
        }
        Ok(())
    }

    fn replay_of(&self, stream_seq: u64) -> Replay {
        // A store from an exact backup knows which signals it has read.
        let is_exact = self.streams.previous_owner(Source::Events).is_some_and(|before| before.is_exact);
        let before = self.streams.previous_owner(Source::Results).filter(|_| !is_exact);

        let is_read_again = before.is_some_and(|before| stream_seq <= before.seen);
        if is_read_again { Replay::ByOperator } else { Replay::AtStart }
    }

    /// Stores the message as a dead letter, if it is such a signal.
    ///
    /// The sagas still get it: a recovery keeps it for a child that is not rebuilt yet. That child ignores the replay as a copy.
    pub(crate) fn keep_unchecked(&mut self, now: Now, signal: &InstanceEvent, cx: &mut Cx<'_>) -> Result<()> {
        let Some(stream_seq) = signal.unchecked_seq else { return Ok(()) };
        let Some(event) = message_of(signal) else { return Ok(()) };
        if saga::queries::row(cx.txn(), &event.tenant, &event.saga, &event.correlation)?.is_some() {
            return Ok(());
        }

        let subject = event.route().subject().to_string();
        let replay = self.replay_of(stream_seq);
        let Some(key) = self.key_of_unchecked((&event.tenant, &event.saga, &event.correlation), replay)
        else {
            return Ok(());
        };

        let mut headers = event.context.headers(&event.tenant);
        headers.append(SIGNAL_UNCHECKED, "true");
        let stream = Source::Results.stream();
        let message = NewDeadLetter {
            stream: stream.name(),
            stream_seq,
            stored_at: signal.stored_at,
            subject: &subject,
            headers: &headers,
            payload: &event.encode(),
            definition: None,
        };

        let is_first = !self.is_blocked(Some(&key), cx.txn())?;
        let cause = is_first.then(|| not_found(&event, Some(replay)));
        self.add_dead_letters(now, &key, &[message], Some((stream, stream_seq)), cause, cx)
    }
}

fn not_found(WorkflowEvent { saga, correlation, .. }: &WorkflowEvent, replay: Option<Replay>) -> Cause {
    let advice = match replay {
        Some(Replay::AtStart) => ": the signal is replayed if that starts",
        Some(Replay::ByOperator) => {
            ": the lost runner may have delivered the signal, so replay or discard it"
        }
        None => "",
    };
    let detail = format!("saga `{saga}` has no instance \"{correlation}\"{advice}");
    Cause { kind: "instance_not_found".to_owned(), detail }
}

/// Why the replay of a dead letter fails, if it is such a signal and its instance is still missing.
pub(super) fn still_missing(message: &ReleasedMessage, txn: &dyn ReadTxn) -> Result<Option<Cause>> {
    let ReleasedMessage { subject, headers, payload, .. } = message;
    let decoded = headers.get(SIGNAL_UNCHECKED).map(|_| WorkflowEvent::decode(subject, headers, payload, ""));
    let Some(Ok(event)) = decoded else { return Ok(None) };

    let instance = saga::queries::row(txn, &event.tenant, &event.saga, &event.correlation)?;
    Ok(instance.is_none().then(|| not_found(&event, None)))
}

/// The message from which a signal came.
fn message_of(signal: &InstanceEvent) -> Option<WorkflowEvent> {
    let InstanceEvent { tenant, saga, correlation, cause, trigger, event, context, .. } = signal.clone();
    let Trigger::Signal { signal } = trigger else { return None };

    Some(WorkflowEvent {
        id: CommandId::parse(cause.strip_prefix("signal/")?).ok()?,
        tenant,
        saga,
        correlation,
        what: Occurrence::Signal { signal, payload: event["payload"].clone() },
        timestamp: event["timestamp"].as_str().map(str::to_owned),
        context,
    })
}

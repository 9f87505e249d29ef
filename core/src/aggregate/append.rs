//! Appending: all events of a command, or its refusal, become one message. It expects the sequence on which the command
//! was decided.

use super::command::invalid;
use super::load::subject;
use super::record::{CommandRow, EvolveError, Record, RecordedRefusal};
use super::{Aggregate, AggregateKey, CONFLICTS_PER_ATTEMPT, Effect, Input, Reply, SentAppend, Stage};
use crate::consumer::MessageFingerprint;
use crate::cx::Cx;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::invariant;
use crate::manifest::AggregateDef;
use crate::marks::Mark;
use crate::outcome::{Outcome, Token};
use crate::program::contract::Refusal;
use crate::store::Table;
use crate::time::Now;
use crate::wire::answer::{PublishRefused, Published};
use crate::wire::envelope::{Command, Event, EventMessage, MESSAGE_BYTES_MAX};
use crate::wire::fingerprint::Fingerprint;
use crate::wire::headers;
use crate::wire::keys;
use crate::wire::stream::PlatformStream;
use bytes::Bytes;
use std::sync::Arc;

impl Aggregate {
    /// Appends the events of the current command. If they record a refusal, the caller gets it as the answer.
    pub(super) fn append(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        (events, refusal): (Vec<Event>, Option<Refusal>),
        cx: &mut Cx<'_, Input, Effect>,
    ) {
        if !self.binding.is_bound() {
            // The stream may have been replaced, and the expected sequence could match by chance.
            self.retry_later(now, key, cx);
            return;
        }
        if let Some(reason) = self.exhausted_reason(key) {
            self.give_up(key, reason, cx);
            return;
        }
        if refusal.is_none() {
            self.record_event_types(key, &events, self.checkpoint.seq, cx);
        }
        let Some(current) = self.queues.get_mut(key).and_then(|queue| queue.current.as_mut()) else { return };
        let command = &current.pending.command;
        let expected_seq = record.last_seq;
        let message = EventMessage {
            tenant: key.tenant.clone(),
            aggregate: key.kind.clone(),
            id: key.id.clone(),
            version: record.version + 1,
            events,
            command_id: Some(command.command_id.clone()),
            timestamp: Some(now.wall.rfc3339()),
            context: command.context.caused_by(command.command_id.as_str()),
        };
        // An event that cannot be applied must not get into the log: the aggregate could never be read again.
        let mut next = record;
        let mut events = message.events.iter();
        if let Some(error) =
            events.find_map(|event| next.evolve(definition, (&message, event), &self.config).err())
        {
            self.on_inapplicable_event(now, key, (expected_seq, &error), cx);
            return;
        }
        let payload = message.encode();
        if payload.len() > MESSAGE_BYTES_MAX {
            let detail =
                format!("the events have {} bytes; at most {MESSAGE_BYTES_MAX} are allowed", payload.len());
            self.finish(key, invalid("too_large", detail), cx);
            return;
        }
        let mut message_headers = message.context.headers(&key.tenant);
        message_headers.append(
            headers::NATS_MSG_ID,
            &keys::event_message_id(&key.tenant, &key.kind, &key.id, message.command_id.as_ref()),
        );
        let fingerprint = Fingerprint::of(&command.name, &command.payload);
        message_headers.append(headers::COMMAND_FINGERPRINT, &fingerprint.to_string());
        message_headers.append(headers::NATS_EXPECTED_STREAM, PlatformStream::AggregateEvents.name());
        if !self.config.faults.has(InjectedFault::AggregateNoExpectation) {
            let expected = expected_seq.to_string();
            message_headers.append(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, &expected);
        }
        current.appended = true;
        let give_up_at = now.mono.plus_ms(self.config.limits.answer_timeout_ms);
        let token = self.attempts.start(key.clone(), give_up_at);
        let sent = SentAppend {
            fingerprint: MessageFingerprint::of(&subject(key), &payload, None),
            after_seq: self.checkpoint.seq,
        };
        let expected_last_seq = expected_seq;
        current.stage = Stage::Appending { token, next: Box::new(next), refusal, sent, expected_last_seq };
        let payload = Bytes::from(payload);
        cx.emit(Effect::Append { token, subject: subject(key), headers: message_headers, payload });
    }

    /// The manifest makes events that it cannot apply. This is no refusal of the command (INV-AGG-5): the manifest must
    /// be corrected first.
    fn on_inapplicable_event(
        &mut self,
        now: Now,
        key: &AggregateKey,
        (last_seq, error): (u64, &EvolveError),
        cx: &mut Cx<'_, Input, Effect>,
    ) {
        let current = self.queues.get(key).and_then(|queue| queue.current.as_ref());
        if current.is_some_and(|current| !current.verified) {
            // Events of other writers may have changed the state.
            self.load(now, key, last_seq + 1, cx);
            return;
        }
        cx.mark(Mark::AggregateUnreadable);
        let detail =
            format!("aggregate `{}` cannot apply a new event, so nothing was stored: {error}", key.kind);
        self.finish_not_stored(key, Reply::Unreadable { detail }, cx);
    }

    pub(super) fn on_appended(
        &mut self,
        now: Now,
        token: Token,
        outcome: Outcome<Published, PublishRefused>,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some((key, stage)) = self.take_request(token, cx) else { return Ok(()) };
        let Stage::Appending { next, refusal, sent, expected_last_seq, .. } = stage else { return Ok(()) };
        match outcome {
            Outcome::Done(Published { seq, duplicate: false }) => {
                self.appended(&key, (next, refusal), sent, seq, cx)?
            }
            // It is our own message or another writer's. The tail shows which.
            Outcome::Done(Published { duplicate: true, .. }) => {
                if let Some(current) = self.queues.get_mut(&key).and_then(|queue| queue.current.as_mut()) {
                    current.attempts += 1;
                }
                self.load_tail(now, &key, cx);
            }
            Outcome::Refused(PublishRefused::Conflict) => {
                if let Some(current) = self.queues.get_mut(&key).and_then(|queue| queue.current.as_mut()) {
                    current.conflicted = true;
                    current.conflicts += 1;
                }
                if self.config.faults.has(InjectedFault::AggregateRetryUnread) {
                    return self.proceed(now, &key, cx);
                }
                self.load_tail(now, &key, cx);
            }
            Outcome::Refused(PublishRefused::TooLarge) => {
                let message = "the events are larger than the broker allows".to_owned();
                self.finish_not_stored(&key, invalid("too_large", message), cx);
            }
            Outcome::Refused(PublishRefused::Full) => {
                self.finish_not_stored(&key, Reply::Busy { reason: "stream_full" }, cx);
            }
            Outcome::Refused(PublishRefused::Misconfigured { .. }) => {
                self.finish_not_stored(&key, Reply::Busy { reason: "broker_misconfigured" }, cx);
            }
            Outcome::Unknown => {
                cx.mark(Mark::AggregateUnknown);
                self.record_unanswered(&key, expected_last_seq);
                self.retry_later(now, &key, cx);
            }
        }
        Ok(())
    }

    /// This attempt was definitely not stored. The caller gets `reply` only if no earlier attempt may be stored.
    fn finish_not_stored(&mut self, key: &AggregateKey, reply: Reply, cx: &mut Cx<'_, Input, Effect>) {
        self.finish(key, if self.may_be_stored(key) { Reply::Unknown } else { reply }, cx);
    }

    /// Whether an append of the current command may be stored without our knowledge, now or later.
    pub(super) fn may_be_stored(&self, key: &AggregateKey) -> bool {
        let current = self.queues.get(key).and_then(|queue| queue.current.as_ref());
        // The conflict may be with our own message that arrived twice. The next load shows it.
        current.is_some_and(|current| current.unanswered.is_some() || current.conflicted)
            && !self.config.faults.has(InjectedFault::AggregateForgetUnanswered)
    }

    /// Records that an append has no answer.
    pub(super) fn record_unanswered(&mut self, key: &AggregateKey, expected_last_seq: u64) {
        if let Some(current) = self.queues.get_mut(key).and_then(|queue| queue.current.as_mut()) {
            current.unanswered = current.unanswered.max(Some(expected_last_seq));
        }
    }

    /// Why the current command is not retried; `None` if it is.
    fn exhausted_reason(&self, key: &AggregateKey) -> Option<&'static str> {
        let current = self.queues.get(key).and_then(|queue| queue.current.as_ref())?;
        let attempts_max = self.config.limits.attempts_max;
        if current.attempts >= attempts_max {
            return Some("broker_unavailable");
        }
        let has_too_many_conflicts = current.conflicts >= attempts_max.saturating_mul(CONFLICTS_PER_ATTEMPT);
        has_too_many_conflicts.then_some("too_many_writers")
    }

    /// The attempts are used up. The caller is told that nothing was done, or that the outcome is unknown.
    pub(super) fn give_up(
        &mut self,
        key: &AggregateKey,
        reason: &'static str,
        cx: &mut Cx<'_, Input, Effect>,
    ) {
        if self.may_be_stored(key) {
            cx.mark(Mark::AggregateGaveUp);
            self.finish(key, Reply::Unknown, cx);
        } else {
            self.finish(key, Reply::Busy { reason }, cx);
        }
    }

    fn appended(
        &mut self,
        key: &AggregateKey,
        (mut next, refusal): (Box<Record>, Option<Refusal>),
        sent: SentAppend,
        seq: u64,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.get(key).and_then(|queue| queue.current.as_ref()) else {
            return Ok(());
        };
        let has_expectation = !self.config.faults.has(InjectedFault::AggregateNoExpectation);
        invariant!(
            seq > next.last_seq || !has_expectation,
            Agg1,
            "{key:?}: stored at {seq} after {}",
            next.last_seq
        );
        let command_id = current.pending.command.command_id.clone();
        next.last_seq = seq;
        let version = next.version;
        if self.config.faults.has(InjectedFault::AggregateSnapshotOffByOne) && next.version > 1 {
            next.version -= 1;
        }
        cx.put(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id), &next.encode());
        let Command { name, payload, .. } = &current.pending.command;
        let fingerprint = Some(Fingerprint::of(name, payload));
        let reply = match refusal {
            Some(refusal) => {
                let recorded = RecordedRefusal::event(&refusal).payload;
                RecordedRefusal::stage(key, &command_id, (&recorded, fingerprint), cx);
                Reply::Refused(refusal)
            }
            None => {
                let command_key = keys::command(&key.tenant, &key.kind, &key.id, &command_id);
                cx.put(Table::Command, &command_key, &CommandRow { seq, version, fingerprint }.encode());
                Reply::Accepted { command_id, seq, version, duplicate: false }
            }
        };
        if seq <= sent.after_seq {
            // A message that was seen at or after this sequence is not there any more.
            self.inspect_again();
        }
        self.record_seen(seq, sent.fingerprint, cx);
        self.finish(key, reply, cx);
        Ok(())
    }

    /// Loads the tail at once. It shows whether the command must be appended again.
    fn load_tail(&mut self, now: Now, key: &AggregateKey, cx: &mut Cx<'_, Input, Effect>) {
        let Some(definition) = self.config.definitions.get(&key.kind) else { return };
        let last_seq = Record::read(key, definition, self.config.faults, cx.txn())
            .map_or(0, |record| record.last_read_seq());
        self.load(now, key, last_seq + 1, cx);
    }
}

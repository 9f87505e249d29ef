//! Appending: all events of a command, or its refusal, become one message. It expects the sequence on which the command
//! was decided.

use super::command::{invalid, program_failed};
use super::load::subject;
use super::record::{EvolveError, Record};
use super::registry::{faults, invariants, marks};
use super::responses::{CommandRow, RecordedRefusal, fingerprint, second_key};
use super::{
    Aggregate, AggregateKey, CONFLICTS_PER_ATTEMPT, Input, Output, Reply, Response, SentAppend, Stage, keys,
};
use bytes::Bytes;
use cloudlysis_consumer::consumer::MessageFingerprint;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::faults::InjectedFaults;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::invariant;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{Command, Event, EventMessage, MESSAGE_BYTES_MAX};
use cloudlysis_machine::wire::headers::{self, Headers};
use cloudlysis_machine::wire::keys::event_message_id;
use cloudlysis_machine::wire::response::{PublishRefused, Published};
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_manifest::manifest::AggregateDef;
use cloudlysis_manifest::program::contract::Refusal;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The content of the message that a command appends.
pub(super) struct NewEvents {
    pub(super) events: Vec<Event>,
    pub(super) response: Response,
}

impl NewEvents {
    /// The event that records a refusal.
    pub(super) fn of_refusal(refusal: Refusal) -> Self {
        Self { events: vec![RecordedRefusal::event(&refusal)], response: Response::Refused(refusal) }
    }
}

impl Aggregate {
    /// Sends the append of the current command, whose events were decided on `record`.
    /// [`Self::on_appended`] gets the response.
    pub(super) fn append(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        new: NewEvents,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if !self.binding.is_bound() {
            // The stream may have been replaced, and the expected sequence could match by chance.
            self.retry_later(now, key, cx);
            return Ok(());
        }
        if let Some(reason) = self.exhausted_reason(key) {
            self.give_up(key, reason, cx);
            return Ok(());
        }

        let NewEvents { events, response } = new;
        // Event types are recorded first, because an append without a response may still be stored.
        // A refusal has no type that a manifest must declare.
        if matches!(response, Response::Accepted { .. }) {
            self.record_event_types(key, &events, self.checkpoint.seq, cx);
        }

        let Some(current) = self.queues.current(key) else { return Ok(()) };
        let command = &current.pending.command;
        let expected_last_seq = record.last_seq;
        let message = event_message(now, key, command, record.version + 1, events, &response);
        let before = (!definition.unique.is_empty()).then(|| record.clone());

        // An event that cannot be applied must not get into the log: the aggregate could never be read again.
        let next = match self.state_after(definition, command, record, &message) {
            Ok(next) => next,
            Err(failure) => {
                self.fail_if_current(now, key, expected_last_seq, failure, cx);
                return Ok(());
            }
        };

        let payload = message.encode();
        if payload.len() > MESSAGE_BYTES_MAX {
            let detail =
                format!("the events have {} bytes; at most {MESSAGE_BYTES_MAX} are allowed", payload.len());
            self.finish(key, invalid("too_large", detail), cx);
            return Ok(());
        }

        if let Some(before) = before
            && let Some(obstacle) = self.obstacle(definition, &current.pending, &before, &next)
        {
            return self.on_obstacle(now, key, definition, before, obstacle, cx);
        }

        let headers =
            append_headers(key, definition, command, &message, expected_last_seq, self.config.faults);
        let give_up_at = now.mono.plus_ms(self.config.limits.response_timeout_ms);
        let token = self.attempts.start(key.clone(), give_up_at);
        let subject = subject(key);
        let sent = SentAppend {
            fingerprint: MessageFingerprint::of(&subject, &payload, None),
            after_seq: self.checkpoint.seq,
        };

        let Some(current) = self.queues.current_mut(key) else { return Ok(()) };
        current.appended = true;
        current.stage = Stage::Appending {
            token,
            next: Box::new(next),
            response: Box::new(response),
            sent,
            expected_last_seq,
        };
        cx.emit(Output::Append { token, subject, headers, payload: Bytes::from(payload) });
        Ok(())
    }

    /// Applies the new events of a command to `record`. The error is the failure of the command.
    fn state_after(
        &self,
        definition: &AggregateDef,
        command: &Command,
        mut record: Record,
        message: &EventMessage,
    ) -> Result<Record, Refusal> {
        for (position, event) in message.events.iter().enumerate() {
            let failed = |error| event_failed(definition, command, event, &error);
            record.evolve(definition, (message, event), &self.config).map_err(failed)?;
            if position + 1 == message.events.len() {
                record.check_state(definition, event).map_err(failed)?;
            }
        }
        Ok(record)
    }

    /// Handles the broker's answer to an append.
    pub(super) fn on_appended(
        &mut self,
        now: Now,
        token: Token,
        outcome: Outcome<Published, PublishRefused>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some((key, stage)) = self.take_request(token, cx) else { return Ok(()) };
        let Stage::Appending { next, response, sent, expected_last_seq, .. } = stage else { return Ok(()) };

        match outcome {
            Outcome::Done(Published { seq, duplicate: false }) => {
                self.on_stored(&key, *next, *response, sent, seq, cx)?
            }
            // It is our own message or another writer's. The tail shows which.
            Outcome::Done(Published { duplicate: true, .. }) => {
                if let Some(current) = self.queues.current_mut(&key) {
                    current.attempts += 1;
                }
                self.load_tail(now, &key, cx);
            }
            Outcome::Refused(PublishRefused::Conflict) => {
                if let Some(current) = self.queues.current_mut(&key) {
                    current.conflicted = true;
                    current.conflicts += 1;
                }
                // Injected fault: the command is decided again without reading the tail.
                if self.config.faults.has(faults::AGGREGATE_RETRY_UNREAD) {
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
                cx.mark(marks::AGGREGATE_UNKNOWN);
                self.record_unanswered(&key, sent, expected_last_seq);
                self.retry_later(now, &key, cx);
            }
        }
        Ok(())
    }

    /// This attempt was definitely not stored. The caller gets `reply` only if no earlier attempt may be stored.
    pub(super) fn finish_not_stored(
        &mut self,
        key: &AggregateKey,
        reply: Reply,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        self.finish(key, if self.may_be_stored(key) { Reply::Unknown } else { reply }, cx);
    }

    /// Whether an append of the current command may be stored without our knowledge, now or later.
    pub(super) fn may_be_stored(&self, key: &AggregateKey) -> bool {
        let current = self.queues.current(key);
        // The conflict may be with our own message that arrived twice. The next load shows it.
        current.is_some_and(|current| current.unanswered.is_some() || current.conflicted)
            && !self.config.faults.has(faults::AGGREGATE_FORGET_UNANSWERED)
    }

    /// Records that an append has no response.
    pub(super) fn record_unanswered(&mut self, key: &AggregateKey, sent: SentAppend, expected_last_seq: u64) {
        if let Some(current) = self.queues.current_mut(key) {
            current.unanswered = current.unanswered.max(Some(expected_last_seq));
            current.unanswered_messages.push(sent.fingerprint);
        }
    }

    /// Why the current command is not retried; `None` if it is.
    fn exhausted_reason(&self, key: &AggregateKey) -> Option<&'static str> {
        let current = self.queues.current(key)?;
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
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if self.may_be_stored(key) {
            cx.mark(marks::AGGREGATE_GAVE_UP);
            self.finish(key, Reply::Unknown, cx);
        } else {
            self.finish(key, Reply::Busy { reason }, cx);
        }
    }

    /// The append was stored at `seq`: stages the new row and the row of the command, and answers the caller.
    fn on_stored(
        &mut self,
        key: &AggregateKey,
        mut next: Record,
        response: Response,
        sent: SentAppend,
        seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.current(key) else {
            return Ok(());
        };

        // Injected fault: without an expected sequence, the order below is not guaranteed, so it is not checked.
        let has_expectation = !self.config.faults.has(faults::AGGREGATE_NO_EXPECTATION);
        invariant!(
            seq > next.last_seq || !has_expectation,
            invariants::AGG_1,
            "{key:?}: stored at {seq} after {}",
            next.last_seq
        );

        let command_id = current.pending.command.command_id.clone();
        next.last_seq = seq;
        let version = next.version;
        if self.config.faults.has(faults::AGGREGATE_SNAPSHOT_OFF_BY_ONE) && next.version > 1 {
            next.version -= 1;
        }
        cx.put(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id), &next.encode());
        if next.is_erased {
            cx.then(Input::erased(key));
        }

        // A repeated command gets the same response from this row.
        let command @ Command { caller, .. } = &current.pending.command;
        let fingerprint = Some(fingerprint(command, self.config.definitions.get(&key.kind)));
        let reply = match response {
            Response::Refused(refusal) => {
                let recorded = RecordedRefusal::event(&refusal).payload;
                RecordedRefusal::stage_row(key, &command_id, &recorded, fingerprint, cx);
                Reply::Refused(refusal)
            }
            Response::Accepted { reply } => {
                let row =
                    CommandRow { seq, version, fingerprint, reply: reply.clone(), caller: caller.clone() };
                row.stage(key, &command_id, &BTreeMap::new(), cx)?;
                Reply::Accepted { command_id, seq, version, duplicate: false, reply }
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
    fn load_tail(&mut self, now: Now, key: &AggregateKey, cx: &mut Cx<'_, Input, Output>) {
        let Some(definition) = self.config.definitions.get(&key.kind) else { return };
        let last_seq = Record::read(key, definition, self.config.faults, cx.txn())
            .map_or(0, |record| record.last_read_seq());
        self.load(now, key, last_seq + 1, cx);
    }
}

/// The error for a command whose new event cannot be applied.
fn event_failed(definition: &AggregateDef, command: &Command, event: &Event, error: &EvolveError) -> Refusal {
    // The fields of an event are those of the caller only if the command passed its payload on.
    let program = if event.payload == command.payload {
        definition.events.get(&event.kind)
    } else {
        definition.commands.get(&command.name)
    };
    program_failed(command, program, &error.to_string())
}

/// The message for the events of a command. `version` is that of its first event.
fn event_message(
    now: Now,
    key: &AggregateKey,
    command: &Command,
    version: u64,
    events: Vec<Event>,
    response: &Response,
) -> EventMessage {
    EventMessage {
        tenant: key.tenant.clone(),
        aggregate: key.kind.clone(),
        id: key.id.clone(),
        version,
        events,
        command_id: Some(command.command_id.clone()),
        timestamp: Some(now.wall.rfc3339()),
        context: command.context.caused_by(command.command_id.as_str()),
        caller: command.caller.clone(),
        reply: match response {
            Response::Accepted { reply } => reply.clone(),
            Response::Refused(_) => None,
        },
    }
}

/// The headers of an append. With them, the broker drops a duplicate and refuses the message after another writer's.
fn append_headers(
    key: &AggregateKey,
    definition: &Arc<AggregateDef>,
    command: &Command,
    message: &EventMessage,
    expected_last_seq: u64,
    faults: InjectedFaults,
) -> Headers {
    let id = &command.command_id;
    let fingerprint = fingerprint(command, Some(definition));
    let of_caller = second_key(id, command.caller.as_deref());
    let message_id = event_message_id(&key.tenant, &key.kind, &key.id, of_caller.as_ref().or(Some(id)));

    let mut all = message.context.headers(&key.tenant);
    all.append(headers::NATS_MSG_ID, &message_id);
    all.append(headers::COMMAND_FINGERPRINT, &fingerprint.to_string());
    all.append(headers::NATS_EXPECTED_STREAM, PlatformStream::AggregateEvents.name());
    if message.is_erasure() {
        all.append(headers::AGGREGATE_ERASED, "true");
    }
    if !faults.has(faults::AGGREGATE_NO_EXPECTATION) {
        all.append(headers::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, &expected_last_seq.to_string());
    }
    all
}

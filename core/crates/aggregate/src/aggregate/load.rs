//! Loading: reads the tail of an aggregate's event log from the stream's leader, and applies it to the row.

use super::record::{AcceptedGaps, Position, Record};
use super::registry::{faults, marks};
use super::responses::{CommandRow, RecordedRefusal};
use super::{
    Aggregate, AggregateKey, CurrentCommand, Input, Output, Reply, Stage, StoredEvents, Tail, TailReader,
    keys,
};
use cloudlysis_consumer::consumer::MessageFingerprint;
use cloudlysis_machine::backoff::full_jitter_ms;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::outcome::{Outcome, Token};
use cloudlysis_machine::store::{ReadTxn, Table};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{EventMessage, GapsAccepted};
use cloudlysis_machine::wire::fingerprint::Fingerprint;
use cloudlysis_machine::wire::headers::COMMAND_FINGERPRINT;
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_machine::wire::stream::PlatformStream;
use cloudlysis_machine::wire::subject::Route;
use cloudlysis_manifest::manifest::AggregateDef;
use serde_json::json;
use std::collections::BTreeMap;
use std::mem;

impl Aggregate {
    /// Requests the messages of an aggregate from `from_seq` on. [`Self::on_loaded`] gets the response.
    pub(super) fn load(
        &mut self,
        now: Now,
        key: &AggregateKey,
        from_seq: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        // Only the last claim of a value counts, and an erasure may have deleted the one in the row.
        if key.is_claim() {
            cx.delete(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id));
            return self.request_tail(now, key, TailReader::LAST, cx);
        }
        self.request_tail(now, key, from_seq, cx);
    }

    fn request_tail(&mut self, now: Now, key: &AggregateKey, from_seq: u64, cx: &mut Cx<'_, Input, Output>) {
        if !self.binding.is_bound() {
            // The stream may have been replaced. Its messages would not belong to our rows.
            self.retry_later(now, key, cx);
            return;
        }

        let give_up_at = now.mono.plus_ms(self.config.limits.response_timeout_ms);
        let token = self.attempts.start(key.clone(), give_up_at);
        self.set_stage(key, Stage::Loading { token });
        cx.emit(Output::Load {
            token,
            subject: subject(key),
            from_seq,
            messages_max: self.config.limits.load_messages_max,
        });
    }

    /// Sets the stage of the current command, and returns the earlier one.
    fn set_stage(&mut self, key: &AggregateKey, stage: Stage) -> Option<Stage> {
        let current = self.queues.current_mut(key)?;
        Some(mem::replace(&mut current.stage, stage))
    }

    /// Ends a request in flight. Returns its aggregate, and the stage that waited for the response.
    pub(super) fn take_request(
        &mut self,
        token: Token,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Option<(AggregateKey, Stage)> {
        let Some(key) = self.attempts.finish(token) else {
            cx.mark(marks::AGGREGATE_STALE);
            return None;
        };
        let stage = self.set_stage(&key, Stage::Deciding)?;
        Some((key, stage))
    }

    /// Handles the response to a load: applies the messages, or tries again later if the outcome is unknown.
    pub(super) fn on_loaded(
        &mut self,
        now: Now,
        token: Token,
        outcome: Outcome<Tail, std::convert::Infallible>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some((key, _)) = self.take_request(token, cx) else { return Ok(()) };
        match outcome {
            Outcome::Done(tail) => self.apply_tail(now, &key, &tail, cx),
            Outcome::Unknown => {
                self.retry_later(now, &key, cx);
                Ok(())
            }
            Outcome::Refused(never) => match never {},
        }
    }

    /// Applies loaded messages to the row. Then resumes the command, or loads the next messages.
    fn apply_tail(
        &mut self,
        now: Now,
        key: &AggregateKey,
        tail: &Tail,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        self.scheduler.charge(&key.tenant);
        let Some(definition) = self.config.definitions.get(&key.kind).cloned() else { return Ok(()) };
        let mut record = Record::read(key, &definition, self.config.faults, cx.txn())?;
        let read_before = record.last_read_seq();

        let mut applied_commands = BTreeMap::new();
        for message in &tail.messages {
            // Only another producer can publish after an erasure.
            if record.is_erased {
                break;
            }

            match self.apply(key, &definition, &mut record, message, &mut applied_commands, cx)? {
                Ok(()) => {}
                Err(FoldError::Unreadable(detail)) => {
                    cx.mark(marks::AGGREGATE_UNREADABLE);
                    let missing = record.behind.map_or(String::new(), |after_gaps| format!("{after_gaps}; "));
                    let detail = format!("{missing}sequence {}: {detail}", message.seq);
                    self.finish(key, Reply::Unreadable { detail }, cx);
                    return Ok(());
                }
                Err(FoldError::RowHasLostEvents) => {
                    self.reload_events(now, key, &definition, cx);
                    return Ok(());
                }
            }
        }

        let has_new_messages = record.last_read_seq() > read_before;
        if has_new_messages {
            // Injected fault: the stored version is too low by one.
            if self.config.faults.has(faults::AGGREGATE_SNAPSHOT_OFF_BY_ONE) && record.version > 1 {
                record.version -= 1;
            }
            cx.put(Table::Aggregate, &keys::aggregate(&key.tenant, &key.kind, &key.id), &record.encode());
            if let Some(last) = tail.messages.last() {
                self.record_seen(last.seq, MessageFingerprint::of(&subject(key), &last.payload, None), cx);
            }
            if record.is_erased {
                cx.then(Input::erased(key));
            }
        }

        if tail.complete || record.is_erased {
            self.on_tail_complete(key, &record, read_before, cx);
            return Ok(());
        }

        // After a reload from the first event, and for a claim, the next attempt would have to start from the beginning again.
        let is_out_of_time =
            |current: &CurrentCommand| !current.reloaded && current.pending.loading_deadline <= now.mono;
        if !key.is_claim() && self.queues.current(key).is_some_and(is_out_of_time) {
            self.give_up(key, "loading", cx);
        } else {
            self.request_tail(now, key, record.last_read_seq() + 1, cx);
        }
        Ok(())
    }

    /// Resumes the current command, now that `record` is up to date. Before the load, it ended at `read_before`.
    fn on_tail_complete(
        &mut self,
        key: &AggregateKey,
        record: &Record,
        read_before: u64,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        let mut stream_went_back = false;
        if let Some(current) = self.queues.current_mut(key) {
            if current.conflicted && record.last_read_seq() > read_before {
                cx.mark(marks::AGGREGATE_CONFLICT);
            }
            stream_went_back = current.conflicted && record.last_read_seq() == read_before;
            current.conflicted = false;
            current.has_read_tail = true;
            // An unanswered append that expected an earlier end of the event log, and is not in it, can never be stored.
            current.unanswered = current.unanswered.filter(|expected| *expected >= record.last_seq);
        }

        if stream_went_back {
            // The broker has an earlier last sequence than our row, and no newer message.
            self.inspect_again();
        }
        cx.then(Input::Resumed(key.clone()));
    }

    /// Applies one message of the event log to the record in memory, and stages the row of its command.
    /// The inner error is about this event log only; the outer one halts the node.
    /// `applied_commands` collects the commands of this load, with their first sequences: a step cannot read the rows that it has staged.
    fn apply(
        &mut self,
        key: &AggregateKey,
        definition: &AggregateDef,
        record: &mut Record,
        message: &StoredEvents,
        applied_commands: &mut BTreeMap<CommandId, u64>,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<(), FoldError>, Halt> {
        let position = format!("{}:{}", PlatformStream::AggregateEvents, message.seq);
        let decoded = match EventMessage::decode(&subject(key), &message.headers, &message.payload, &position)
        {
            Ok(decoded) => decoded,
            Err(error) => return Ok(Err(FoldError::Unreadable(error.to_string()))),
        };
        self.record_event_types(key, &decoded.events, message.seq - 1, cx);

        // Earlier claims are not read, or were deleted.
        if key.is_claim() {
            record.version = record.version.max(decoded.version.saturating_sub(1));
        }
        if message.headers.get(COMMAND_FINGERPRINT).is_some() {
            record.pass_conflict(decoded.version);
        }

        match record.position_of(&decoded) {
            Position::Next => {}
            Position::AfterGap(gap) if self.config.faults.has(faults::AGGREGATE_SKIPS_GAP) => {
                record.version = gap.to;
            }
            Position::AfterGap(gap) => record.add_gap(gap, message.seq),
            Position::Earlier => {
                // Only nodes write claims. The original of a copy may be among those that are not read.
                let is_copy = key.is_claim() || is_applied(key, &decoded, applied_commands, cx.txn())?;
                record.skip(message.seq, &decoded, is_copy);
                return Ok(Ok(()));
            }
        }

        if let Err(error) =
            record.apply(definition, message.seq, &decoded, self.config.gas_max, self.config.faults)
        {
            return Ok(Err(FoldError::Unreadable(error.to_string())));
        }

        let version = record.tip().version;
        if let Some(command_id) = command_of(&decoded) {
            let fingerprint = message.headers.get(COMMAND_FINGERPRINT).and_then(Fingerprint::parse);
            if let Some(event) = decoded.refusal() {
                RecordedRefusal::stage_row(key, &command_id, &event.payload, fingerprint, cx);
            } else {
                let row = CommandRow {
                    seq: message.seq,
                    version,
                    fingerprint,
                    reply: decoded.reply.clone(),
                    caller: decoded.caller.clone(),
                };
                row.stage(key, &command_id, applied_commands, cx)?;
            }
            self.recognise_own_append(key, &command_id, message);
            applied_commands.entry(command_id).or_insert(message.seq);
        }

        if let Some(accepted) = GapsAccepted::of(&decoded) {
            let reloaded = self.queues.current(key).is_some_and(|current| current.reloaded);
            match record.accept(&accepted) {
                AcceptedGaps::More if !reloaded => return Ok(Err(FoldError::RowHasLostEvents)),
                AcceptedGaps::More | AcceptedGaps::Exactly => cx.mark(marks::AGGREGATE_GAP_ACCEPTED),
                AcceptedGaps::NotAll => {}
            }
        }
        Ok(Ok(()))
    }

    /// Records whether a loaded message is an unanswered append of the current command (INV-AGG-10).
    fn recognise_own_append(&mut self, key: &AggregateKey, command_id: &CommandId, message: &StoredEvents) {
        if let Some(current) = self.queues.current_mut(key)
            && current.pending.command.command_id == *command_id
        {
            let fingerprint = MessageFingerprint::of(&subject(key), &message.payload, None);
            current.found_own |= current.unanswered_messages.contains(&fingerprint);
        }
    }

    /// Loads the tail again after a pause, or ends the attempts.
    pub(super) fn retry_later(&mut self, now: Now, key: &AggregateKey, cx: &mut Cx<'_, Input, Output>) {
        let limits = self.config.limits;
        let Some(current) = self.queues.current_mut(key) else { return };
        current.attempts += 1;
        if current.attempts >= limits.attempts_max {
            // One more load may show whether an unanswered append was stored.
            if current.unanswered.is_none() || current.is_final_load {
                self.give_up(key, "broker_unavailable", cx);
                return;
            }
            current.is_final_load = true;
        }

        // The request is part of the seed, so that commands that failed together do not retry together.
        let seed = self.config.seed ^ current.pending.requester.number();
        let pause = full_jitter_ms(current.attempts, limits.backoff_ms, limits.backoff_ms_max, seed);
        let until = now.mono.plus_ms(pause);
        self.set_stage(key, Stage::Backoff { until });
        self.attempts.wake_at(key.clone(), until);
    }

    /// Handles timers: after a pause the tail is loaded, and a request without a response counts as unknown.
    pub(super) fn handle_timers(&mut self, now: Now, cx: &mut Cx<'_, Input, Output>) {
        while let Some(key) = self.attempts.pop_due(now.mono) {
            match self.set_stage(&key, Stage::Deciding) {
                Some(Stage::Backoff { .. }) => {
                    let from_seq = self.last_read_seq(&key, cx) + 1;
                    self.load(now, &key, from_seq, cx);
                }
                Some(stage @ (Stage::Loading { token, .. } | Stage::Appending { token, .. })) => {
                    self.attempts.finish(token);
                    if let Stage::Appending { sent, expected_last_seq, .. } = stage {
                        self.record_unanswered(&key, sent, expected_last_seq);
                    }
                    self.retry_later(now, &key, cx);
                }
                Some(Stage::Deciding) | None => {}
            }
        }
    }

    fn last_read_seq(&self, key: &AggregateKey, cx: &Cx<'_, Input, Output>) -> u64 {
        let Some(definition) = self.config.definitions.get(&key.kind) else { return 0 };
        // A corrupt row halts the machine where it is used. Here it only determines where reading begins.
        Record::read(key, definition, self.config.faults, cx.txn()).map_or(0, |record| record.last_read_seq())
    }
}

/// Why an event log cannot be read further.
enum FoldError {
    Unreadable(String),
    /// An operator accepted that events are missing that our row contains. They were lost after we had read them.
    RowHasLostEvents,
}

/// The id by which a copy of this message is recognised. Another producer may name no command: then its versions and events count.
pub(super) fn command_of(message: &EventMessage) -> Option<CommandId> {
    let of_events = || CommandId::derive(&["events", &json!([message.version, message.events]).to_string()]);
    message.command_id.clone().or_else(|| (message.version > 0).then(of_events))
}

/// Whether the command of a message has a row, or is among `recent`: the commands that have none yet.
pub(super) fn is_applied(
    key: &AggregateKey,
    message: &EventMessage,
    recent: &BTreeMap<CommandId, u64>,
    txn: &dyn ReadTxn,
) -> Result<bool, Halt> {
    let Some(id) = &command_of(message) else { return Ok(false) };
    Ok(recent.contains_key(id)
        || CommandRow::read(key, id, txn)?.is_some()
        || RecordedRefusal::read(key, id, txn)?.is_some())
}

pub(super) fn subject(key: &AggregateKey) -> String {
    let route = Route::Aggregate { tenant: key.tenant.clone(), kind: key.kind.clone(), id: key.id.clone() };
    route.subject().to_string()
}

//! The life of a command: it is accepted into a queue, decided, and answered.

use super::append::NewEvents;
use super::read::not_found;
use super::record::Record;
use super::registry::{faults, marks};
use super::responses::{
    CommandRow, RecordedRefusal, Refusals, Refused, fingerprint, is_of_import, is_reused_id,
};
use super::unique::KnownClaims;
use super::{
    Aggregate, AggregateKey, CurrentCommand, Input, Output, PendingCommand, Reply, Requester, Response,
    Stage, Task, keys,
};
use cloudlysis_consumer::erasure::TENANT_ERASED;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{Command, Event};
use cloudlysis_machine::wire::id::CommandId;
use cloudlysis_manifest::manifest::{AggregateDef, CLAIMS};
use cloudlysis_manifest::program::Gas;
use cloudlysis_manifest::program::contract::{self, Decision, PROGRAM_FAILED, Refusal};
use cloudlysis_manifest::program::dag::DagProgram;
use cloudlysis_manifest::program::payload::{FieldError, PayloadSchema};
use serde_json::Value;
use std::sync::Arc;

/// The code of the response to a command of an erased tenant.
pub(super) const ERASED_CODE: &str = "tenant_erased";

impl Aggregate {
    /// Queues a new command, or rejects it at once. For other tasks, the command only names the aggregate.
    pub(super) fn on_commanded(
        &mut self,
        now: Now,
        requester: Requester,
        command: Command,
        task: Task,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let loading_deadline = now.mono.plus_ms(self.config.limits.loading_ms_max);
        let pending =
            PendingCommand { requester, command, loading_deadline, task, claims: KnownClaims::default() };
        self.enqueue(now, pending, cx)
    }

    /// Queues a command, or rejects it at once.
    pub(super) fn enqueue(
        &mut self,
        now: Now,
        pending: PendingCommand,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        if let Some(reply) = self.rejection(&pending) {
            pending.requester.respond(reply, cx);
            return Ok(());
        }

        let Command { tenant, aggregate, id, .. } = &pending.command;
        let key = AggregateKey { tenant: tenant.clone(), kind: aggregate.clone(), id: id.clone() };
        if !self.has_room_for(&key) {
            cx.mark(marks::AGGREGATE_BUSY);
            pending.requester.respond(Reply::Busy { reason: "too_many_commands" }, cx);
            return Ok(());
        }

        self.commands += 1;
        self.scheduler.command_added(&key.tenant);
        let queue = self.queues.get_or_create(key.clone());
        queue.waiting.push_back(pending);
        if queue.current.is_none() { self.start_next(now, &key, cx) } else { Ok(()) }
    }

    /// The reply to a command that is invalid, or that the node cannot take now. `None` if it may be queued.
    fn rejection(&self, pending: &PendingCommand) -> Option<Reply> {
        let PendingCommand { requester, command, task, .. } = pending;
        let is_reserved = matches!(requester, Requester::Caller(_)) && command.aggregate.as_str() == CLAIMS;
        let Some(definition) = self.config.definitions.get(&command.aggregate).filter(|_| !is_reserved)
        else {
            return Some(invalid("unknown_aggregate", format!("unknown aggregate `{}`", command.aggregate)));
        };
        if *task == Task::Decide && !definition.commands.contains_key(&command.name) {
            let message = format!("aggregate `{}` has no command `{}`", command.aggregate, command.name);
            return Some(invalid("unknown_command", message));
        }
        if self.config.erased.has(&command.tenant) {
            return Some(invalid(ERASED_CODE, TENANT_ERASED.to_owned()));
        }
        self.not_ready().map(|reason| Reply::Busy { reason })
    }

    /// Whether the limits allow one more command for this aggregate.
    fn has_room_for(&self, key: &AggregateKey) -> bool {
        let limits = &self.config.limits;
        let is_queue_full = self.queues.len_of(key) >= limits.commands_per_aggregate_max;
        self.scheduler.has_capacity(&key.tenant, self.commands, limits)
            && (!is_queue_full || self.config.faults.has(faults::AGGREGATE_QUEUE_UNLIMITED))
    }

    /// Starts the next waiting command of an aggregate.
    pub(super) fn start(
        &mut self,
        now: Now,
        key: &AggregateKey,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(queue) = self.queues.get_mut(key) else { return Ok(()) };
        let Some(pending) = queue.waiting.pop_front() else { return Ok(()) };

        queue.current = Some(CurrentCommand {
            pending,
            attempts: 0,
            conflicts: 0,
            appended: false,
            unanswered_messages: Vec::new(),
            found_own: false,
            unanswered: None,
            is_final_load: false,
            has_read_tail: false,
            reloaded: false,
            conflicted: false,
            stage: Stage::Deciding,
        });
        self.proceed(now, key, cx)
    }

    /// Continues the current command with the rows as they are now. Runs at its start, and again after every load.
    pub(super) fn proceed(
        &mut self,
        now: Now,
        key: &AggregateKey,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        self.scheduler.charge(&key.tenant);
        let Some(current) = self.queues.current(key) else {
            return Ok(());
        };
        let Some(definition) = self.config.definitions.get(&key.kind).cloned() else { return Ok(()) };

        // A read leaves no row, but a changed manifest can give its id to a command.
        if current.pending.task != Task::Read
            && let Some(reply) = self.reply_to_repeated_id(key, current, cx)?
        {
            self.finish(key, reply, cx);
            return Ok(());
        }

        let has_read_tail = current.has_read_tail;
        let task = current.pending.task.clone();
        let record = Record::read(key, &definition, self.config.faults, cx.txn())?;
        // If another definition made the row, the event log is read again from its first event (INV-AGG-6).
        if record.is_outdated && !has_read_tail {
            self.load(now, key, record.last_seq + 1, cx);
            return Ok(());
        }

        if record.is_erased {
            self.respond_as_erased(key, &record, cx);
            return Ok(());
        }

        // While events are missing, only these two requests of operators get through (INV-AGG-5).
        match (task, &record.behind) {
            (Task::AcceptGaps(reason), _) => self.accept_gaps(now, key, &definition, record, &reason, cx)?,
            (Task::Erase { reason, .. }, _) => self.erase(now, key, &definition, record, &reason, cx)?,
            (
                Task::Decide | Task::Read | Task::Claim | Task::AppendClaim { .. } | Task::ExpireClaim { .. },
                Some(after_gaps),
            ) => {
                self.on_missing_events(now, key, after_gaps, cx);
            }
            (Task::AppendClaim { last_seq }, None) if last_seq == record.last_seq => {
                self.decide_and_act(now, key, &definition, record, cx)?;
            }
            (Task::Read | Task::Claim | Task::AppendClaim { .. }, None) if !has_read_tail => {
                self.load(now, key, record.last_seq + 1, cx)
            }
            (Task::AppendClaim { .. }, None) => {
                self.finish(key, Reply::PreconditionFailed { version: record.version }, cx)
            }
            (Task::Read, None) => self.respond_with_state(key, &definition, record, cx)?,
            (Task::Claim, None) => self.claim_present_values(key, &definition, record, cx)?,
            (Task::ExpireClaim { after }, None) => {
                self.expire_claim(now, key, &definition, record, after, cx)?
            }
            (Task::Decide, None) => self.decide_and_act(now, key, &definition, record, cx)?,
        }
        Ok(())
    }

    /// Decides the current command on `record`, and then appends, answers, or loads the tail first.
    fn decide_and_act(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.current(key) else { return Ok(()) };
        let has_read_tail = current.has_read_tail;

        // The row may be behind the stream, so a precondition fails only after the tail was read.
        if let Some(precondition) = &current.pending.command.precondition
            && let Some(version) = record.fails(precondition, key, definition, cx.txn())?
        {
            if has_read_tail {
                self.finish(key, Reply::PreconditionFailed { version }, cx);
            } else {
                self.load(now, key, record.last_seq + 1, cx);
            }
            return Ok(());
        }

        match self.decide(now, &current.pending.command, definition, &record) {
            // A mistyped id must not be blocked for good.
            Ok(Decision::Accepted { events, .. })
                if events.iter().any(Event::is_erasure) && !record.exists(key, definition, cx.txn())? =>
            {
                self.refuse_if_current(now, key, definition, record, not_found(key), cx)?
            }
            // An old state is harmless here: the append then has a conflict.
            Ok(Decision::Accepted { events, reply }) => {
                self.append(
                    now,
                    key,
                    definition,
                    record,
                    NewEvents { events, response: Response::Accepted { reply } },
                    cx,
                )?;
            }
            Ok(Decision::Refused(refusal)) => {
                self.refuse_if_current(now, key, definition, record, refusal, cx)?
            }
            Err(failure) => self.fail_if_current(now, key, record.last_seq, failure, cx),
        }
        Ok(())
    }

    /// Refuses the current command. If `record` may be old, the command is decided again after a load instead (INV-AGG-7).
    pub(super) fn refuse_if_current(
        &mut self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: Record,
        refusal: Refusal,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.current(key) else { return Ok(()) };
        // Injected fault: a refusal is decided without reading the tail. The one below keeps a refusal out of the stream.
        let may_refuse = current.has_read_tail || self.config.faults.has(faults::AGGREGATE_REFUSE_UNVERIFIED);
        let records_refusal = current.pending.command.record_refusal
            && !self.config.faults.has(faults::AGGREGATE_REFUSAL_NOT_RECORDED);

        if !may_refuse {
            self.load(now, key, record.last_seq + 1, cx);
        } else if records_refusal {
            self.append(now, key, definition, record, NewEvents::of_refusal(refusal), cx)?;
        } else {
            if current.has_read_tail {
                cx.mark(marks::AGGREGATE_VERIFIED);
            }
            self.refuse(key, refusal, cx)?;
        }
        Ok(())
    }

    /// A program failed on the state at `last_seq`. Events of other writers may have changed that state, so the tail is read
    /// first. A failure is not recorded, so that the same id can succeed after a correction (INV-AGG-11).
    pub(super) fn fail_if_current(
        &mut self,
        now: Now,
        key: &AggregateKey,
        last_seq: u64,
        failure: Refusal,
        cx: &mut Cx<'_, Input, Output>,
    ) {
        if self.queues.current(key).is_some_and(|current| !current.has_read_tail) {
            self.load(now, key, last_seq + 1, cx);
        } else {
            self.finish_not_stored(key, Reply::Invalid(failure), cx);
        }
    }

    /// The reply to a command whose id was already accepted or refused; `None` if the id is new.
    fn reply_to_repeated_id(
        &self,
        key: &AggregateKey,
        current: &CurrentCommand,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Option<Reply>, Halt> {
        let command = &current.pending.command;
        let command_id = &command.command_id;
        // `is_own`: this very request appended the events, so the response is no duplicate. Tests inject the faults.
        let is_own = current.found_own
            || (current.appended && self.config.faults.has(faults::AGGREGATE_REPEAT_IS_NEW));

        let ignores_rows = current.appended && self.config.faults.has(faults::AGGREGATE_CONFLICT_IS_FOREIGN);
        let definition = self.config.definitions.get(&key.kind);
        let accepted = if self.config.faults.has(faults::AGGREGATE_SHARES_IDS) {
            CommandRow::read(key, command_id, cx.txn())?
        } else if self.config.faults.has(faults::AGGREGATE_ATTEMPT_IS_NEW) && is_of_import(command_id) {
            CommandRow::repeated_by(key, command, cx.txn())?.filter(|row| row.caller == command.caller)
        } else {
            CommandRow::repeated_by(key, command, cx.txn())?
        };
        if let Some(CommandRow { seq, version, fingerprint, reply, caller }) = accepted
            && !ignores_rows
        {
            // A reply can contain what only its caller may know.
            let is_foreign_reply = reply.is_some() && caller != command.caller && !command.record_refusal;
            if is_reused_id(command, definition, fingerprint)
                || (is_foreign_reply && !is_of_import(command_id))
            {
                return Ok(Some(reused_id_reply(command_id)));
            }
            let reply = reply.filter(|_| !is_foreign_reply);

            cx.mark(if is_own { marks::AGGREGATE_FOUND_OWN } else { marks::AGGREGATE_DUPLICATE });
            let command_id = command_id.clone();
            return Ok(Some(Reply::Accepted { command_id, seq, version, duplicate: !is_own, reply }));
        }

        let refused = match RecordedRefusal::read(key, command_id, cx.txn())? {
            Some(refused) => Some(refused),
            None => Refusals::read(key, cx.txn())?.find(command).cloned(),
        };
        let Some(Refused { refusal, fingerprint, .. }) = refused else { return Ok(None) };
        if is_reused_id(command, definition, fingerprint) {
            return Ok(Some(reused_id_reply(command_id)));
        }
        cx.mark(if is_own { marks::AGGREGATE_FOUND_OWN } else { marks::AGGREGATE_SAME_REFUSAL });
        Ok(Some(Reply::Refused(refusal)))
    }

    /// Runs the program of a command. The error says that it could not be run.
    fn decide(
        &self,
        now: Now,
        command: &Command,
        definition: &Arc<AggregateDef>,
        record: &Record,
    ) -> Result<Decision, Refusal> {
        let Some(program) = definition.commands.get(&command.name) else {
            return Err(refusal("unknown_command", "the command is not declared"));
        };
        let schemas = &definition.schemas;
        let errors = schemas
            .commands
            .get(&command.name)
            .map(|schema| payload_errors(definition, schema, &command.payload));
        if let Some(errors) = errors.filter(|errors| !errors.is_empty()) {
            return Err(Refusal::invalid_payload(errors));
        }

        let mut input = command.program_input(now.wall);
        if let Some(payload) =
            schemas.commands.get(&command.name).and_then(|schema| schema.with_integers(&command.payload))
        {
            input["payload"] = payload;
        }

        let failed = |detail: String| program_failed(command, Some(program), &detail);
        let decision = contract::decide(program, &record.state, &input, &mut Gas::new(self.config.gas_max))
            .map_err(|error| failed(error.describe(definition.hides_values)))?;

        if let Decision::Accepted { events, .. } = &decision {
            for event in events.iter().filter(|event| !event.is_erasure()) {
                // A computed type can be a former name. A program can put a personal value into any field.
                let errors = schemas
                    .events
                    .get(definition.renamed.get(&event.kind).unwrap_or(&event.kind))
                    .map(|schema| schema.errors_hiding(&event.payload, &|_| definition.hides_values));
                if let Some(errors) = errors.filter(|errors| !errors.is_empty()) {
                    let detail = Refusal::invalid_payload(errors).message;
                    return Err(failed(format!(
                        "event `{}` does not match its schema: {detail}",
                        event.kind
                    )));
                }
            }
        }
        Ok(decision)
    }

    /// Stores a refusal and answers with it.
    pub(super) fn refuse(
        &mut self,
        key: &AggregateKey,
        refusal: Refusal,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.current(key) else {
            return Ok(());
        };

        let mut refusals = Refusals::read(key, cx.txn())?;
        let command @ Command { command_id, caller, .. } = &current.pending.command;
        let fingerprint = Some(fingerprint(command, self.config.definitions.get(&key.kind)));
        let refused = Refused { refusal: refusal.clone(), fingerprint, caller: caller.clone() };
        refusals.add(command_id.clone(), refused, self.config.limits.refusals_max);
        cx.put(Table::Refusal, &keys::aggregate(&key.tenant, &key.kind, &key.id), &refusals.encode());

        self.finish(key, Reply::Refused(refusal), cx);
        Ok(())
    }

    /// Answers the current command of an aggregate. The next command starts in a follow-up step, where the rows of this
    /// step are visible.
    pub(super) fn finish(&mut self, key: &AggregateKey, reply: Reply, cx: &mut Cx<'_, Input, Output>) {
        if let Some(pending) = self.leave_queue(key, cx) {
            pending.requester.respond(reply, cx);
        }
    }

    /// Takes the current command out of the queue of its aggregate, without a response.
    pub(super) fn leave_queue(
        &mut self,
        key: &AggregateKey,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Option<PendingCommand> {
        let current = self.queues.take_current(key)?;
        self.clear_stage(key, &current.stage);
        self.commands -= 1;
        self.scheduler.command_finished(&key.tenant);
        cx.then(Input::Freed(key.clone()));
        Some(current.pending)
    }

    /// Removes the timer and the token of a stage.
    pub(super) fn clear_stage(&mut self, key: &AggregateKey, stage: &Stage) {
        match stage {
            Stage::Deciding => {}
            Stage::Loading { token } | Stage::Appending { token, .. } => drop(self.attempts.finish(*token)),
            Stage::Backoff { until } => self.attempts.cancel_wake(key.clone(), *until),
        }
    }
}

impl Requester {
    pub(super) fn respond(self, reply: Reply, cx: &mut Cx<'_, Input, Output>) {
        match self {
            Self::Caller(request) => cx.emit(Output::Reply { request, reply }),
            Self::Claim(claim) => cx.then(Input::ClaimResponded { claim, reply }),
        }
    }
}

fn refusal(code: &str, message: &str) -> Refusal {
    Refusal::new(code, message)
}

/// The wrong fields of the payload of a command. The errors quote no personal field.
fn payload_errors(definition: &AggregateDef, schema: &PayloadSchema, payload: &Value) -> Vec<FieldError> {
    // The error of the whole payload has no field name, and can quote all fields.
    let is_personal =
        |field: Option<&str>| definition.personal.iter().any(|name| field.is_none_or(|field| field == name));
    schema.errors_hiding(payload, &|field| definition.hides_values && is_personal(field))
}

/// The error for a command if `program` failed on its payload.
pub(super) fn program_failed(command: &Command, program: Option<&DagProgram>, detail: &str) -> Refusal {
    let message = format!("command `{}`: {detail}", command.name);
    let errors = program.map(|program| program.payload_errors(&command.payload)).unwrap_or_default();
    Refusal { errors, ..Refusal::new(PROGRAM_FAILED, message) }
}

fn reused_id_reply(command_id: &CommandId) -> Reply {
    let message =
        format!("`{command_id}` is already the id of another command, with another name, payload or caller");
    invalid("command_id_reused", message)
}

pub(super) fn invalid(code: &str, message: String) -> Reply {
    Reply::Invalid(Refusal::new(code, message))
}

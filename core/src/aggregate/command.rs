//! The life of a command: it is accepted into a queue, decided, and answered.

use super::record::{CommandRow, Record, RecordedRefusal, Refusals, Refused};
use super::{
    Aggregate, AggregateKey, CurrentCommand, Effect, Input, PendingCommand, Reply, RequestId, Stage,
};
use crate::cx::Cx;
use crate::erasure::TENANT_ERASED;
use crate::faults::InjectedFault;
use crate::halt::Halt;
use crate::manifest::AggregateDef;
use crate::marks::Mark;
use crate::operator::Reason;
use crate::program::Gas;
use crate::program::contract::{self, Decision, Refusal};
use crate::store::Table;
use crate::time::Now;
use crate::wire::envelope::Command;
use crate::wire::fingerprint::Fingerprint;
use crate::wire::id::CommandId;
use crate::wire::keys;
use std::sync::Arc;

impl Aggregate {
    pub(super) fn on_commanded(
        &mut self,
        now: Now,
        (request, command, gap_reason): (RequestId, Command, Option<Reason>),
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let reject = |cx: &mut Cx<'_, Input, Effect>, reply| {
            cx.emit(Effect::Reply { request, reply });
            Ok(())
        };
        let Some(definition) = self.config.definitions.get(&command.aggregate) else {
            return reject(
                cx,
                invalid("unknown_aggregate", format!("unknown aggregate `{}`", command.aggregate)),
            );
        };
        if gap_reason.is_none() && !definition.commands.contains_key(&command.name) {
            let message = format!("aggregate `{}` has no command `{}`", command.aggregate, command.name);
            return reject(cx, invalid("unknown_command", message));
        }
        if self.config.erased.has(&command.tenant) {
            return reject(cx, invalid("tenant_erased", TENANT_ERASED.to_owned()));
        }
        if let Some(reason) = self.not_ready() {
            return reject(cx, Reply::Busy { reason });
        }
        let key = AggregateKey {
            tenant: command.tenant.clone(),
            kind: command.aggregate.clone(),
            id: command.id.clone(),
        };
        let limits = self.config.limits;
        let queued = self
            .queues
            .get(&key)
            .map_or(0, |queue| queue.waiting.len() + usize::from(queue.current.is_some()));
        if !self.scheduler.has_capacity(&key.tenant, self.commands, &limits)
            || (queued >= limits.commands_per_aggregate_max
                && !self.config.faults.has(InjectedFault::AggregateQueueUnlimited))
        {
            cx.mark(Mark::AggregateBusy);
            return reject(cx, Reply::Busy { reason: "too_many_commands" });
        }
        self.commands += 1;
        self.scheduler.command_added(&key.tenant);
        let queue = self.queues.entry(key.clone()).or_default();
        let loading_deadline = now.mono.plus_ms(limits.loading_ms_max);
        queue.waiting.push_back(PendingCommand { request, command, loading_deadline, gap_reason });
        if queue.current.is_none() { self.start_next(now, &key, cx) } else { Ok(()) }
    }

    /// Starts the next waiting command of an aggregate.
    pub(super) fn start(
        &mut self,
        now: Now,
        key: &AggregateKey,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some(queue) = self.queues.get_mut(key) else { return Ok(()) };
        let Some(pending) = queue.waiting.pop_front() else { return Ok(()) };
        queue.current = Some(CurrentCommand {
            pending,
            attempts: 0,
            conflicts: 0,
            appended: false,
            unanswered: None,
            is_final_load: false,
            verified: false,
            reloaded: false,
            conflicted: false,
            stage: Stage::Deciding,
        });
        self.proceed(now, key, cx)
    }

    /// Continues the command of an aggregate with the current rows.
    pub(super) fn proceed(
        &mut self,
        now: Now,
        key: &AggregateKey,
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        self.scheduler.charge(&key.tenant);
        let Some(current) = self.queues.get(key).and_then(|queue| queue.current.as_ref()) else {
            return Ok(());
        };
        let Some(definition) = self.config.definitions.get(&key.kind).cloned() else { return Ok(()) };
        let command_id = current.pending.command.command_id.clone();
        let (appended, verified) = (current.appended, current.verified);
        let gap_reason = current.pending.gap_reason.clone();
        let records_refusal = current.pending.command.record_refusal
            && !self.config.faults.has(InjectedFault::AggregateRefusalNotRecorded);
        let ignores_rows = appended && self.config.faults.has(InjectedFault::AggregateConflictIsForeign);
        if let Some(CommandRow { seq, version, fingerprint }) =
            CommandRow::read(key, &command_id, cx.txn())?.filter(|_| !ignores_rows)
        {
            if self.is_reused_id(key, fingerprint) {
                self.finish(key, reused_id_reply(&command_id), cx);
                return Ok(());
            }
            cx.mark(if appended { Mark::AggregateFoundOwn } else { Mark::AggregateDuplicate });
            self.finish(key, Reply::Accepted { command_id, seq, version, duplicate: !appended }, cx);
            return Ok(());
        }
        let earlier_refusal = match RecordedRefusal::read(key, &command_id, cx.txn())? {
            Some(refused) => Some(refused),
            None => Refusals::read(key, cx.txn())?.of(&command_id).cloned(),
        };
        if let Some(Refused { refusal, fingerprint }) = earlier_refusal {
            if self.is_reused_id(key, fingerprint) {
                self.finish(key, reused_id_reply(&command_id), cx);
                return Ok(());
            }
            cx.mark(if appended { Mark::AggregateFoundOwn } else { Mark::AggregateSameRefusal });
            self.finish(key, Reply::Refused(refusal), cx);
            return Ok(());
        }
        let record = Record::read(key, &definition, self.config.faults, cx.txn())?;
        if record.is_outdated && !verified {
            self.load(now, key, record.last_seq + 1, cx);
            return Ok(());
        }
        if let Some(reason) = gap_reason {
            self.accept_gaps(now, key, &definition, (record, &reason), cx);
            return Ok(());
        }
        if let Some(after_gaps) = &record.behind {
            self.on_missing_events(now, key, after_gaps, cx);
            return Ok(());
        }
        if !self.precondition_holds(key, record.version) {
            if verified {
                self.finish(key, Reply::PreconditionFailed { version: record.version }, cx);
            } else {
                self.load(now, key, record.last_seq + 1, cx);
            }
            return Ok(());
        }
        match self.decide(now, key, &definition, &record) {
            Ok(Decision::Events(events)) => {
                self.append(now, key, &definition, record, (events, None), cx);
            }
            Ok(Decision::Refused(_)) | Err(_)
                if !verified && !self.config.faults.has(InjectedFault::AggregateRefuseUnverified) =>
            {
                self.load(now, key, record.last_seq + 1, cx);
            }
            Ok(Decision::Refused(refusal)) | Err(refusal) if records_refusal => {
                let recorded = (vec![RecordedRefusal::event(&refusal)], Some(refusal));
                self.append(now, key, &definition, record, recorded, cx);
            }
            Ok(Decision::Refused(refusal)) => {
                if verified {
                    cx.mark(Mark::AggregateVerified);
                }
                self.refuse(key, refusal, cx)?;
            }
            Err(refusal) => self.finish(key, Reply::Invalid(refusal), cx),
        }
        Ok(())
    }

    /// Whether the precondition of the current command holds for this version.
    fn precondition_holds(&self, key: &AggregateKey, version: u64) -> bool {
        let current = self.queues.get(key).and_then(|queue| queue.current.as_ref());
        let precondition = current.and_then(|current| current.pending.command.precondition.as_ref());
        precondition.is_none_or(|precondition| precondition.holds(version))
    }

    /// Whether the id of the current command was used for another command before.
    ///
    /// Sagas are exempt. They derive ids from steps or causes, so a repeated step has the same id. A changed manifest
    /// may give it another payload, but the step is already done.
    fn is_reused_id(&self, key: &AggregateKey, earlier: Option<Fingerprint>) -> bool {
        let Some(current) = self.queues.get(key).and_then(|queue| queue.current.as_ref()) else {
            return false;
        };
        let Command { name, payload, record_refusal, .. } = &current.pending.command;
        !record_refusal && earlier.is_some_and(|earlier| earlier != Fingerprint::of(name, payload))
    }

    /// Runs the program of the current command. The error says that it could not be run.
    fn decide(
        &self,
        now: Now,
        key: &AggregateKey,
        definition: &Arc<AggregateDef>,
        record: &Record,
    ) -> Result<Decision, Refusal> {
        let Some(current) = self.queues.get(key).and_then(|queue| queue.current.as_ref()) else {
            return Err(refusal("gone", "the command is no longer in the queue"));
        };
        let command = &current.pending.command;
        let Some(program) = definition.commands.get(&command.name) else {
            return Err(refusal("unknown_command", "the command is not declared"));
        };
        let schemas = &definition.schemas;
        let errors = schemas.commands.get(&command.name).map(|schema| schema.errors(&command.payload));
        if let Some(errors) = errors.filter(|errors| !errors.is_empty()) {
            return Err(Refusal::invalid_payload(errors));
        }
        let input = command.program_input(now.wall);
        let failed =
            |detail: String| refusal("program_failed", &format!("command `{}`: {detail}", command.name));
        let decision = contract::decide(program, &record.state, &input, &mut Gas::new(self.config.gas_max))
            .map_err(|error| failed(error.to_string()))?;
        if let Decision::Events(events) = &decision {
            for event in events {
                let errors = schemas.events.get(&event.kind).map(|schema| schema.errors(&event.payload));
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
        cx: &mut Cx<'_, Input, Effect>,
    ) -> Result<(), Halt> {
        let Some(current) = self.queues.get(key).and_then(|queue| queue.current.as_ref()) else {
            return Ok(());
        };
        let mut refusals = Refusals::read(key, cx.txn())?;
        let Command { command_id, name, payload, .. } = &current.pending.command;
        let refused = Refused { refusal: refusal.clone(), fingerprint: Some(Fingerprint::of(name, payload)) };
        refusals.add(command_id.clone(), refused, self.config.limits.refusals_max);
        cx.put(Table::Refusal, &keys::aggregate(&key.tenant, &key.kind, &key.id), &refusals.encode());
        self.finish(key, Reply::Refused(refusal), cx);
        Ok(())
    }

    /// Answers the current command of an aggregate. The next command starts in a follow-up step, where the rows of this
    /// step are visible.
    pub(super) fn finish(&mut self, key: &AggregateKey, reply: Reply, cx: &mut Cx<'_, Input, Effect>) {
        let Some(current) = self.queues.get_mut(key).and_then(|queue| queue.current.take()) else { return };
        self.clear_stage(key, &current.stage);
        self.commands -= 1;
        self.scheduler.command_finished(&key.tenant);
        cx.emit(Effect::Reply { request: current.pending.request, reply });
        cx.then(Input::Freed(key.clone()));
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

fn refusal(code: &str, message: &str) -> Refusal {
    Refusal::new(code, message)
}

fn reused_id_reply(command_id: &CommandId) -> Reply {
    let message =
        format!("`{command_id}` is already the id of another command, with another name or payload");
    invalid("command_id_reused", message)
}

pub(super) fn invalid(code: &str, message: String) -> Reply {
    Reply::Invalid(Refusal::new(code, message))
}

//! Requests of operators: a request is handled as an input of a turn, and answered after the commit.
//!
//! ```text
//! operator ─ OperatorRequest{ticket, operation} ─► machine of the object ─ rows ─► commit ─► Answered{ticket} ─► operator
//! ```
//!
//! A refusal is a response: nothing has changed. Without a response, the outcome is unknown. Every request can be
//! repeated; if it was carried out before, it changes nothing. While the node drains, all requests are refused.
//!
//! The handlers return two nested results. The inner error is the refusal for the operator. The outer error halts the
//! partition, and the operator gets no response.

mod batches;
mod erased_tenants;
mod replay;

use super::route::outcomes::work_outcome;
use super::{Input, Output, Runner};
use crate::saga::correlate::correlated;
use crate::saga::{self, CommandResult, InstanceEvent, Verb, WorkEnded};
use crate::{batch, schedules};
use cloudlysis_consumer::dead_letters::{self, Cause, DeadLetterKey};
use cloudlysis_delivery::effect;
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{EffectOutcome, EventMessage};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use serde_json::Value;

/// The ticket of a response for which nobody waits: that for an item of a batch.
pub const NO_TICKET: u64 = 0;

/// The request of an operator, by the kind of object.
#[derive(Clone, PartialEq, Debug)]
pub enum Operation {
    Saga(saga::Operation),
    /// Restart a finished saga instance.
    Restart(Box<Restart>),
    /// Replay the events of one message for one saga.
    Replay(Box<Replay>),
    DeadLetters(dead_letters::operate::Operation),
    /// For one schedule of one tenant.
    Schedule(schedules::Operation),
    Effect(effect::operate::Operation),
    Batch(batch::operate::Operation),
}

/// Restart an instance from its first event.
#[derive(Clone, PartialEq, Debug)]
pub struct Restart {
    pub instance: saga::Restart,
    /// The message with the event that the instance started with.
    pub message: EventMessage,
    /// Its sequence in `AGGREGATE_EVENTS`.
    pub stream_seq: u64,
}

/// Replay a message for one saga.
#[derive(Clone, PartialEq, Debug)]
pub struct Replay {
    pub saga: Name,
    pub message: EventMessage,
    /// Its sequence in `AGGREGATE_EVENTS`.
    pub stream_seq: u64,
    /// Also start instances that may have existed before.
    pub may_repeat: bool,
    /// Change nothing, and only report what would happen.
    pub dry_run: bool,
    pub reason: Reason,
}

/// The result of a request: the object and its state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum OperationResult {
    Saga(saga::InstanceAfterCommand),
    DeadLetters(dead_letters::operate::DeadLetterResult),
    /// Of one schedule of one tenant.
    Schedule(schedules::ScheduleAfterCommand),
    Effect(effect::operate::EffectAfterCommand),
    /// Of a replay; `None` if the saga has not read the message yet, so that it will come anyway.
    Replay(Option<saga::ReplayCounts>),
    Batch(Box<batch::Batch>),
}

/// The response to an operator.
#[derive(Clone, PartialEq, Debug)]
pub struct Responded {
    /// The ticket of the request.
    pub ticket: u64,
    pub operation: Operation,
    pub response: Result<OperationResult, Refusal>,
}

impl Runner {
    /// Carries out or refuses a request, and emits the response.
    pub(crate) fn on_operation(
        &mut self,
        now: Now,
        ticket: u64,
        operation: Operation,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<(), Halt> {
        let response = match &operation {
            _ if self.drain.is_stopping() => Err(Refusal::Draining),
            operation if self.is_of_erased_tenant(operation) => Err(erased_tenants::refusal()),
            operation if self.is_of_foreign_tenant(operation, cx.txn())? => {
                Err(erased_tenants::in_another_partition())
            }
            Operation::Saga(operation) => {
                self.on_saga_operation(now, operation, false, cx)?.map(OperationResult::Saga)
            }
            Operation::Restart(restart) => self.on_restart(now, restart, cx)?.map(OperationResult::Saga),
            Operation::Replay(replay) => self.on_replay(now, replay, cx)?.map(OperationResult::Replay),
            Operation::DeadLetters(operation) => {
                self.on_dead_letters_operation(now, operation, cx)?.map(OperationResult::DeadLetters)
            }
            Operation::Schedule(operation) => {
                self.on_schedule_operation(now, operation, cx)?.map(OperationResult::Schedule)
            }
            Operation::Effect(operation) => {
                self.on_effect_operation(now, operation, false, cx)?.map(OperationResult::Effect)
            }
            Operation::Batch(operation) => {
                self.on_batch_operation(now, operation, cx)?.map(Box::new).map(OperationResult::Batch)
            }
        };

        cx.emit(Output::Responded(Box::new(Responded { ticket, operation, response })));
        Ok(())
    }

    /// Pauses, resumes, cancels, retries, kills or migrates an instance. Only the last two are allowed while it has dead letters.
    pub(crate) fn on_saga_operation(
        &mut self,
        now: Now,
        operation: &saga::Operation,
        dry_run: bool,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<saga::InstanceAfterCommand, Refusal>, Halt> {
        let saga::Operation { tenant, saga, correlation, verb } = operation;
        let is_refused_while_blocked = match verb {
            // An instance has one queue of messages: the held ones or the dead letters, never both. And the compensation
            // of a cancelled instance would wait behind the dead letters.
            Verb::Pause { .. } | Verb::Resume | Verb::Cancel { .. } | Verb::Retry { .. } => true,
            // These are the ways out: a kill waits for no message, and a migration brings the repaired program.
            Verb::Kill { .. } | Verb::Migrate { .. } => false,
        };
        if is_refused_while_blocked {
            let key = DeadLetterKey::instance(tenant, saga, correlation);
            if let Some(refusal) = self.refuse_if_blocked(key, cx.txn())? {
                return Ok(Err(refusal));
            }
        }

        if dry_run {
            return self.sagas.preview(now, operation, cx.txn());
        }
        let result = self.sagas.operate(now, operation, cx)?;
        Ok(self.apply_saga_result(now, result, cx))
    }

    pub(crate) fn on_restart(
        &mut self,
        now: Now,
        restart: &Restart,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<saga::InstanceAfterCommand, Refusal>, Halt> {
        let Restart { instance, message, stream_seq } = restart;
        let saga::Restart { tenant, saga, correlation, .. } = instance;
        let key = DeadLetterKey::instance(tenant, saga, correlation);
        if let Some(refusal) = self.refuse_if_blocked(key, cx.txn())? {
            return Ok(Err(refusal));
        }

        // A message can have several events. The instance restarts with the first one that starts it.
        let starts_instance = |happened: &InstanceEvent| {
            happened.starts && happened.tenant == *tenant && happened.correlation == *correlation
        };
        let first = self.sagas.definitions.current(saga).and_then(|definition| {
            (0..message.events.len())
                .filter_map(|nth| {
                    correlated(definition, message, nth, *stream_seq, self.config.gas_max).ok()?
                })
                .find(starts_instance)
        });
        let Some(first) = first else {
            let detail =
                format!("no instance `{correlation}` of saga `{saga}` starts with message {stream_seq}");
            return Ok(Err(Refusal::Conflict { detail }));
        };

        let result = self.sagas.restart(now, instance, &first, cx)?;
        Ok(self.apply_saga_result(now, result, cx))
    }

    /// A refusal, if the instance is blocked.
    fn refuse_if_blocked(
        &self,
        key: Option<DeadLetterKey>,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Refusal>, Halt> {
        let Some(key) = key else { return Ok(None) };
        if !self.dead_letters.is_blocked(&key, txn)? {
            return Ok(None);
        }

        let detail = format!("{} is blocked: replay or discard its dead letters first", key.display());
        Ok(Some(Refusal::Conflict { detail }))
    }

    /// Passes on what an operator's command has caused: the requests of the instance, then the messages that its pause
    /// held. Returns the response for the operator.
    fn apply_saga_result(
        &mut self,
        now: Now,
        result: CommandResult,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<saga::InstanceAfterCommand, Refusal> {
        match result {
            CommandResult::Refused(refusal) => Err(refusal),
            CommandResult::Done { operated, asked, released } => {
                self.on_requested(now, *asked, cx);
                for held in released {
                    cx.then(Input::SagaReceived(held));
                }
                Ok(operated)
            }
        }
    }

    fn on_schedule_operation(
        &mut self,
        now: Now,
        operation: &schedules::Operation,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<schedules::ScheduleAfterCommand, Refusal>, Halt> {
        match self.schedules.operate(now, operation, cx)? {
            schedules::CommandResult::Refused(refusal) => Ok(Err(refusal)),
            schedules::CommandResult::Done { operated, fired } => {
                if let Some(occurrence) = fired {
                    self.on_occurrence(now, *occurrence, cx);
                }
                Ok(Ok(operated))
            }
        }
    }

    /// Carries out an operator's command for one effect. If that ends the effect, its result is passed on.
    pub(crate) fn on_effect_operation(
        &mut self,
        now: Now,
        operation: &effect::operate::Operation,
        dry_run: bool,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Result<effect::operate::EffectAfterCommand, Refusal>, Halt> {
        // A result would overtake the events that are not read yet, and these may show that the call is not needed.
        if self.streams.reads_past_events() {
            let detail = "the runner still reads the past events: try again when it is ready".to_owned();
            return Ok(Err(Refusal::Conflict { detail }));
        }

        let effect::operate::Operation { tenant, command_id, verb } = operation;
        if let effect::operate::Verb::Settle { outcome, payload, .. } = verb
            && let Some(refusal) =
                self.refuse_unreadable_result(now, tenant, command_id, *outcome, payload, cx)?
        {
            return Ok(Err(refusal));
        }

        // An effect whose saga does not need it any more is still retried, but the operator gets a warning.
        let abandoned = if matches!(verb, effect::operate::Verb::Retry { .. })
            && let Some(row) = effect::queries::show(cx.txn(), tenant, command_id)?
        {
            saga::abandoned(cx.txn(), tenant, command_id, &row)?
        } else {
            None
        };

        let result = cx.child(Input::Effect, Output::Effect, |cx| {
            if dry_run {
                self.effects.preview(now, operation, cx)
            } else {
                self.effects.operate(now, operation, cx)
            }
        })?;
        match result {
            effect::operate::CommandResult::Refused(refusal) => Ok(Err(refusal)),
            effect::operate::CommandResult::Done { mut operated, ended } => {
                let warnings: Vec<&str> = operated.warning.as_deref().into_iter().chain(abandoned).collect();
                operated.warning = (!warnings.is_empty()).then(|| warnings.join("; "));
                if let Some(ended) = ended {
                    self.on_effect_ended(now, *ended, cx);
                }
                Ok(Ok(operated))
            }
        }
    }

    /// A refusal, if the program of the saga would fail on the result that an operator gives. Such a result would block
    /// the instance, and could not be corrected: an effect is settled only once.
    fn refuse_unreadable_result(
        &self,
        now: Now,
        tenant: &TenantId,
        command_id: &CommandId,
        outcome: EffectOutcome,
        payload: &Value,
        cx: &mut Cx<'_, Input, Output>,
    ) -> Result<Option<Refusal>, Halt> {
        let Some(row) = effect::queries::show(cx.txn(), tenant, command_id)? else { return Ok(None) };
        if matches!(row.phase, effect::Phase::Settled { .. }) {
            return Ok(None);
        }
        let Some(saga) = row.call.and_then(|call| call.saga) else { return Ok(None) };

        let work = WorkRef { tenant: tenant.clone(), saga, work_id: command_id.clone() };
        let ended = WorkEnded::new(work, work_outcome(outcome), payload.clone());
        let cause = self.sagas.program_error(now, &ended, cx.txn())?;
        Ok(cause.map(|Cause { detail, .. }| Refusal::Invalid {
            field: "payload",
            detail: format!("the saga cannot process it: {detail}"),
        }))
    }
}

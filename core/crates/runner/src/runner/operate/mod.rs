//! Requests of operators: a request is handled as an input of a turn, and answered after the commit.
//!
//! ```text
//! operator ─ OperatorRequest{ticket, operation} ─► machine of the object ─ rows ─► commit ─► Responded{ticket} ─► operator
//! ```
//!
//! A refusal is a response: nothing has changed. Without a response, the outcome is unknown. Every request can be
//! repeated; if it was carried out before, it changes nothing. Only a held instance can need two decisions, and takes a repeated
//! request for the second one (`saga::holds`). While the node drains, all requests are refused.
//!
//! Nothing of a tenant can be changed that was erased, or that a split gave away: its rows may be removed at the same time.

mod batches;
mod replay;

use super::route::outcomes::work_outcome;
use super::{Input, Output, Runner};
use crate::runner::{Cx, effect_cx};
use crate::saga::correlate::correlated;
use crate::saga::{self, CommandResult, InstanceEvent, Verb, WorkEnded};
use crate::{batch, schedules};
use cloudlysis_consumer::dead_letters::{self, Cause, DeadLetters};
use cloudlysis_consumer::erasure::TENANT_ERASED;
use cloudlysis_consumer::placement::Share;
use cloudlysis_delivery::effect;
use cloudlysis_delivery::outbox::WorkRef;
use cloudlysis_machine::operator::{Operated, Reason, Refusal, conflict, response_of};
use cloudlysis_machine::wire::envelope::{EffectOutcome, EventMessage};
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_machine::{Now, ReadTxn, Result};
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

impl Operation {
    /// The tenant that the operation is about, if it is about one.
    #[must_use]
    pub fn tenant(&self) -> Option<&TenantId> {
        match self {
            Self::Saga(operation) => Some(&operation.tenant),
            Self::Restart(restart) => Some(&restart.instance.tenant),
            Self::Replay(replay) => Some(&replay.message.tenant),
            Self::DeadLetters(operation) => operation.tenant.as_ref(),
            Self::Schedule(operation) => Some(&operation.tenant),
            Self::Effect(operation) => Some(&operation.tenant),
            Self::Batch(operation) => Some(&operation.key.tenant),
        }
    }
}

/// Restart a finished instance.
#[derive(Clone, PartialEq, Debug)]
pub struct Restart {
    pub instance: saga::Restart,
    pub from: RestartFrom,
}

#[derive(Clone, PartialEq, Debug)]
pub enum RestartFrom {
    FirstEvent {
        /// The message with the event that the instance started with.
        message: Box<EventMessage>,
        /// Its sequence in `AGGREGATE_EVENTS`.
        stream_seq: u64,
    },
    Step(saga::FromStep),
}

impl Restart {
    #[must_use]
    pub fn with_first_event(instance: saga::Restart, message: EventMessage, stream_seq: u64) -> Self {
        Self { instance, from: RestartFrom::FirstEvent { message: Box::new(message), stream_seq } }
    }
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
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let response = response_of(self.carry_out(now, &operation, cx))?;
        cx.emit(Output::Responded(Box::new(Responded { ticket, operation, response })));
        Ok(())
    }

    fn carry_out(&mut self, now: Now, operation: &Operation, cx: &mut Cx<'_>) -> Operated<OperationResult> {
        if self.drain.is_stopping() {
            return Err(Refusal::Draining.into());
        }
        if operation.tenant().is_some_and(|tenant| self.config.erased.has(tenant)) {
            return conflict(TENANT_ERASED);
        }
        // Without rows of other partitions, a request for their tenants finds nothing. Only a batch would be created.
        let is_foreign = operation.tenant().is_some_and(|tenant| !self.config.tenants.has(tenant));
        if is_foreign && (matches!(operation, Operation::Batch(_)) || Share::read(cx.txn())?.has_foreign_rows)
        {
            return conflict("the tenant is in another partition");
        }

        // A decision would overtake the events that are not read yet, and these may show that it is not needed.
        let is_decision =
            matches!(operation, Operation::Saga(_) | Operation::Restart(_) | Operation::Effect(_));
        if self.recovery.has_unmarked || (is_decision && self.streams.reads_past_events()) {
            return conflict("the runner still reads the past events: try again when it is ready");
        }

        Ok(match operation {
            Operation::Saga(saga) => OperationResult::Saga(self.on_saga_operation(now, saga, false, cx)?),
            Operation::Restart(restart) => OperationResult::Saga(self.on_restart(now, restart, cx)?),
            Operation::Replay(replay) => OperationResult::Replay(self.on_replay(now, replay, cx)?),
            Operation::DeadLetters(keys) => {
                OperationResult::DeadLetters(self.on_dead_letters_operation(now, keys, cx)?)
            }
            Operation::Schedule(schedule) => {
                let (operated, fired) = self.schedules.operate(now, schedule, cx)?;
                fired.into_iter().try_for_each(|occurrence| self.on_occurrence(now, occurrence, cx))?;
                OperationResult::Schedule(operated)
            }
            Operation::Effect(effect) => {
                OperationResult::Effect(self.on_effect_operation(now, effect, false, cx)?)
            }
            Operation::Batch(batch) => {
                OperationResult::Batch(Box::new(self.batches.operate(now, batch, cx)?))
            }
        })
    }

    /// Pauses, resumes, cancels, retries, kills or migrates an instance. Only the last two are allowed while it has dead letters.
    pub(crate) fn on_saga_operation(
        &mut self,
        now: Now,
        operation: &saga::Operation,
        dry_run: bool,
        cx: &mut Cx<'_>,
    ) -> Operated<saga::InstanceAfterCommand> {
        let saga::Operation { tenant, saga, correlation, verb } = operation;
        let is_refused_while_blocked = match verb {
            // A message waits either for a pause or behind dead letters, never for both. And the compensation
            // of a cancelled instance would wait behind the dead letters.
            Verb::Pause { .. } | Verb::Resume | Verb::EndPause | Verb::Cancel { .. } | Verb::Retry { .. } => {
                true
            }
            // These are the ways out: a kill waits for no message, and a migration brings the repaired program.
            Verb::Kill { .. }
            | Verb::KillEarlierRuns { .. }
            | Verb::Migrate { .. }
            | Verb::RepeatMigrations { .. } => false,
        };
        if is_refused_while_blocked {
            refuse_if_blocked((tenant, saga, correlation), cx.txn())?;
        }

        if dry_run {
            return Ok(self.sagas.preview(now, operation, cx.txn())?.operated);
        }
        let result = self.sagas.operate(now, operation, cx)?;
        Ok(self.pass_on(now, result, cx))
    }

    pub(crate) fn on_restart(
        &mut self,
        now: Now,
        restart: &Restart,
        cx: &mut Cx<'_>,
    ) -> Operated<saga::InstanceAfterCommand> {
        let Restart { instance, from } = restart;
        refuse_if_blocked((&instance.tenant, &instance.saga, &instance.correlation), cx.txn())?;

        let result = match from {
            RestartFrom::FirstEvent { message, stream_seq } => {
                let first = self.first_event_in(message, *stream_seq, instance)?;
                self.sagas.restart(now, instance, &first, cx)?
            }
            RestartFrom::Step(from) => self.sagas.restart_from_step(now, instance, from, cx)?,
        };
        Ok(self.pass_on(now, result, cx))
    }

    /// A message can have several events. The instance restarts with the first one that starts it.
    fn first_event_in(
        &self,
        message: &EventMessage,
        stream_seq: u64,
        restart: &saga::Restart,
    ) -> Operated<InstanceEvent> {
        let saga::Restart { tenant, saga, correlation, .. } = restart;
        let starts_instance = |happened: &InstanceEvent| {
            happened.starts && happened.tenant == *tenant && happened.correlation == *correlation
        };
        let first = self.sagas.definitions.current(saga).and_then(|definition| {
            (0..message.events.len())
                .filter_map(|nth| {
                    correlated(definition, message, nth, stream_seq, self.config.gas_max).ok()?
                })
                .find(starts_instance)
        });
        let Some(first) = first else {
            return conflict(format!(
                "no instance `{correlation}` of saga `{saga}` starts with message {stream_seq}"
            ));
        };
        Ok(first)
    }

    /// Passes on what an operator's command has caused: the requests of the instance, then the ends of its dropped work.
    /// Returns the response for the operator.
    fn pass_on(&mut self, now: Now, result: CommandResult, cx: &mut Cx<'_>) -> saga::InstanceAfterCommand {
        self.on_requested(now, result.asked, cx);
        result.dropped.into_iter().for_each(|ended| cx.then(Input::SagaReceived(ended)));
        result.operated
    }

    /// Carries out an operator's command for one effect. If that ends the effect, its result is passed on.
    pub(crate) fn on_effect_operation(
        &mut self,
        now: Now,
        operation: &effect::operate::Operation,
        dry_run: bool,
        cx: &mut Cx<'_>,
    ) -> Operated<effect::operate::EffectAfterCommand> {
        let effect::operate::Operation { tenant, command_id, verb } = operation;
        if let effect::operate::Verb::Settle { outcome, payload, .. } = verb {
            self.refuse_unreadable_result(now, operation, *outcome, payload, cx.txn())?;
        }

        // An effect whose saga does not need it any more is still retried, but the operator gets a warning.
        let abandoned = if let effect::operate::Verb::Retry { .. } = verb
            && let Some(row) = effect::queries::show(cx.txn(), tenant, command_id)?
        {
            saga::abandoned(cx.txn(), tenant, command_id, &row)?
        } else {
            None
        };

        let result = effect_cx(cx, |cx| {
            if dry_run {
                self.effects.preview(now, operation, cx)
            } else {
                self.effects.operate(now, operation, cx)
            }
        })?;
        match result {
            effect::operate::CommandResult::Refused(refusal) => Err(refusal.into()),
            effect::operate::CommandResult::Done { mut operated, ended } => {
                let warnings: Vec<&str> = operated.warning.as_deref().into_iter().chain(abandoned).collect();
                operated.warning = (!warnings.is_empty()).then(|| warnings.join("; "));
                if let Some(ended) = ended {
                    self.on_effect_ended(now, *ended, cx);
                }
                Ok(operated)
            }
        }
    }

    /// Refuses a result on which the program of the saga would fail. It would block the instance, and could not be corrected: an
    /// effect is settled only once.
    fn refuse_unreadable_result(
        &self,
        now: Now,
        operation: &effect::operate::Operation,
        outcome: EffectOutcome,
        payload: &Value,
        txn: &dyn ReadTxn,
    ) -> Operated<()> {
        let effect::operate::Operation { tenant, command_id, .. } = operation;
        let row = effect::queries::show(txn, tenant, command_id)?;
        let open = row.filter(|row| !matches!(row.phase, effect::Phase::Settled { .. }));
        let earlier_definition = open.as_ref().is_some_and(|row| self.effects.has_earlier_definition(row));
        let Some(saga) = open.and_then(|row| row.call?.saga) else { return Ok(()) };

        let work = WorkRef { tenant: tenant.clone(), saga, work_id: command_id.clone() };
        let ended =
            WorkEnded { earlier_definition, ..WorkEnded::new(work, work_outcome(outcome), payload.clone()) };
        let Some(Cause { detail, .. }) = self.sagas.program_error(now, &ended, txn)? else { return Ok(()) };
        Err(Refusal::Invalid { field: "payload", detail: format!("the saga cannot process it: {detail}") }
            .into())
    }
}

fn refuse_if_blocked(instance: saga::InstanceKey<'_>, txn: &dyn ReadTxn) -> Operated<()> {
    let Some(blocked) = DeadLetters::of_instance(txn, instance)? else { return Ok(()) };
    conflict(format!("{} is blocked: replay or discard its dead letters first", blocked.key))
}

//! Batches in a runner: each item that is due gets the same operation as a single request, and its result is staged with it.
//!
//! ```text
//! tick ─► next item ─► changed since the selection? ─ no ─► operation ─► result ─► next item, up to the rate of the batch
//! ```
//!
//! A signal goes through the outbox to `WORKFLOW_EVENTS`, like the signal of a client, so that a recovery finds it.
//!
//! Batches have ticks of their own. A timer or a deferred message in the same tick could overtake the held work that a resumed
//! instance sends.

use super::{Input, NO_TICKET, Operation, OperationResult, Output, Responded, Restart, RestartFrom, Runner};
use crate::batch::registry::faults;
use crate::batch::{
    self, Action, BatchKey, DueItem, EffectVersion, Fingerprint, InstanceVersion, ItemResult, Next, Target,
};
use crate::runner::{Cx, effect_cx};
use crate::saga::queries::{Moment, WaitCause};
use crate::saga::{self, Instance, Leftover, SignalWithoutEffect};
use cloudlysis_delivery::effect::{self, LedgerRow, Phase};
use cloudlysis_delivery::outbox::Entry;
use cloudlysis_machine::operator::{Refusal, response_of};
use cloudlysis_machine::wire::envelope::{Occurrence, WorkflowEvent};
use cloudlysis_machine::wire::id::{CommandId, EntityId, Name};
use cloudlysis_machine::{Halt, Now, ReadTxn, Result};
use serde_json::Value;
use std::sync::Arc;

struct Applied {
    result: ItemResult,
    /// How many messages the item applies: those that have waited for the end of its pause, or its history.
    messages: usize,
}

impl From<ItemResult> for Applied {
    fn from(result: ItemResult) -> Self {
        Self { result, messages: 0 }
    }
}

/// A selected instance that has not changed since.
struct Selected<'s> {
    due: &'s DueItem,
    saga: &'s Name,
    correlation: &'s EntityId,
    instance: &'s Instance,
}

fn wrong_kind(due: &DueItem) -> Halt {
    batch::TABLE.corrupt(format!("an item does not fit the action of {}", due.batch.id))
}

/// A dry run responds with the leftovers for which the restart itself would be refused.
fn result_of_restart(leftovers: &[Leftover]) -> ItemResult {
    if let Some(why) = Leftover::refusal(leftovers) {
        return ItemResult::refused(why);
    }
    let details =
        Vec::from_iter(leftovers.iter().map(|Leftover { name, detail, .. }| format!("`{name}` {detail}")));
    ItemResult::accepted(true, (!details.is_empty()).then(|| details.join("; ")))
}

/// Reports an operation, so that the log has the same line as for a single request.
fn log(due: &DueItem, operation: Operation, response: Result<OperationResult, Refusal>, cx: &mut Cx<'_>) {
    if !due.dry_run {
        cx.emit(Output::Responded(Box::new(Responded { ticket: NO_TICKET, operation, response })));
    }
}

impl Runner {
    /// Processes the next item of a batch, and continues with the one after it while `remaining` allows.
    pub(crate) fn on_batch_due(
        &mut self,
        now: Now,
        key: BatchKey,
        remaining: u32,
        cx: &mut Cx<'_>,
    ) -> Result<()> {
        let remaining = match self.batches.next(now, &key, cx.txn())? {
            None => 0,
            Some(Next::Read(request)) => {
                cx.emit(Output::ReadEvents(request));
                0
            }
            Some(Next::Apply(due)) => {
                let Applied { result, messages } = self.apply_to_item(now, &due, cx)?;
                self.batches.record(now, *due, result, cx);

                // A message is as much work as an item.
                remaining.saturating_sub(u32::try_from(1 + messages).unwrap_or(u32::MAX))
            }
        };

        if remaining > 0 {
            cx.then(Input::BatchDue { batch: Box::new(key), remaining });
        } else {
            self.batches.end_turn(&key, cx);
            self.delays_of_batch = None;
        }
        Ok(())
    }

    fn apply_to_item(&mut self, now: Now, due: &DueItem, cx: &mut Cx<'_>) -> Result<Applied> {
        match &due.target {
            Target::Effect { command_id, version } => {
                self.apply_to_effect(now, due, command_id, *version, cx).map(Applied::from)
            }
            Target::Instance { saga, correlation, version, waiting, cause, parent: _ } => {
                let instance = saga::queries::row(cx.txn(), &due.batch.tenant, saga, correlation)?;
                if let Some(change) =
                    InstanceVersion::change(*version, instance.as_ref().map(InstanceVersion::of))
                {
                    return Ok(ItemResult::skipped(change).into());
                }
                let Some(instance) = &instance else {
                    let what = format!("instance `{correlation}` of saga `{saga}`");
                    return Ok(ItemResult::of_refusal(&Refusal::NotFound { what }).into());
                };

                let selected = Selected { due, saga, correlation, instance };
                match self.why_skipped(now, &selected, waiting.as_ref(), *cause, cx.txn())? {
                    Some(why) => Ok(ItemResult::skipped(why).into()),
                    None => self.apply_to_instance(now, &selected, cx),
                }
            }
        }
    }

    /// Why the action is not applied to an instance that still exists. `waiting` and `cause` are from its selection.
    fn why_skipped(
        &mut self,
        now: Now,
        selected: &Selected<'_>,
        waiting: Option<&Fingerprint>,
        cause: Option<WaitCause>,
        txn: &dyn ReadTxn,
    ) -> Result<Option<&'static str>> {
        let Selected { due, saga, correlation, instance } = *selected;
        let tenant = &due.batch.tenant;

        // An instance that was repaired meanwhile must not be ended for its former problem.
        let ends_it = matches!(due.action, Action::Cancel | Action::Kill);
        if ends_it && waiting.is_some_and(|selected| *selected != Fingerprint::of(instance)) {
            return Ok(Some("it has continued after the selection"));
        }

        if let Some(parent) = instance.parent.as_ref().filter(|_| ends_it && due.is_parent_left) {
            let parent = saga::queries::row(txn, tenant, &parent.saga, &parent.id)?;
            if parent.is_some_and(|parent| !parent.status.is_final()) {
                return Ok(Some("the batch has not ended its parent, which would react to its end"));
            }
        }

        // What a batch has paused must be resumed, also if its problem is gone. Injected fault: the cause is never checked.
        let is_checked = due.action != Action::Resume && !self.config.faults.has(faults::BATCH_TRUSTS_CAUSE);
        let Some(cause) = cause.filter(|_| is_checked) else { return Ok(None) };

        let delays = self.delays_of_batch.take().unwrap_or_else(|| Arc::new(self.delays(now)));
        let moment = Moment { now: now.wall, delays: Arc::clone(self.delays_of_batch.insert(delays)) };
        let whole = instance.clone().with_list_items(txn, &saga::keys::saga(tenant, saga, correlation))?;
        let items = match self.sagas.definitions.get(instance) {
            Some(definition) => saga::queries::waits_for(txn, (tenant, correlation), definition, &whole)?,
            None => Vec::new(),
        };

        let waits = saga::queries::waits_of(txn, (tenant, saga, correlation), &whole, &items, &moment)?;
        Ok(waits
            .iter()
            .all(|wait| wait.cause != cause)
            .then_some("it no longer waits for the selected cause"))
    }

    fn apply_to_instance(&mut self, now: Now, selected: &Selected<'_>, cx: &mut Cx<'_>) -> Result<Applied> {
        let Selected { due, saga, correlation, instance } = *selected;
        let reason = due.reason.clone();
        let verb = match &due.action {
            Action::Pause => saga::Verb::Pause { reason },
            Action::Resume => saga::Verb::Resume,
            Action::Cancel => saga::Verb::Cancel { reason },
            Action::Kill => saga::Verb::Kill { reason },
            Action::Migrate => saga::Verb::Migrate { reason, force: false },
            Action::RetryStuck => saga::Verb::Retry { reason },
            Action::Restart => return self.restart_selected(now, selected, cx).map(Applied::from),
            Action::RestartFrom(_) => {
                let messages = instance.history.map_or(0, |history| history.entries.into());
                return Ok(Applied { result: self.restart_selected(now, selected, cx)?, messages });
            }
            Action::Signal { signal, payload } => {
                return Ok(self.signal_selected(now, selected, signal, payload, cx).into());
            }
            Action::Retry { .. } | Action::Settle { .. } => return Err(wrong_kind(due)),
        };

        // An item is never repeated, so it can make the first of two decisions. Its result says that one is left.
        let tenant = due.batch.tenant.clone();
        let first = verb.first_decision(&saga::keys::saga(&tenant, saga, correlation), instance, cx.txn())?;
        let warning = first.as_ref().map(|first| {
            if *first == saga::Verb::EndPause {
                "its pause has ended; a recovery still holds it"
            } else {
                "it has dropped the held commands of an earlier run; the current run goes on"
            }
        });

        let verb = first.unwrap_or(verb);
        let operation =
            saga::Operation { tenant, saga: saga.clone(), correlation: correlation.clone(), verb };
        let response = response_of(self.on_saga_operation(now, &operation, due.dry_run, cx))?;

        let applied = match &response {
            Ok(after) => self.describe(due, after, warning),
            Err(refusal) => ItemResult::of_refusal(refusal).into(),
        };
        log(due, Operation::Saga(operation), response.map(OperationResult::Saga), cx);
        Ok(applied)
    }

    fn describe(&self, due: &DueItem, after: &saga::InstanceAfterCommand, warning: Option<&str>) -> Applied {
        // Injected fault: a dry run does not notice that nothing would change.
        let guesses = due.dry_run && self.config.faults.has(faults::BATCH_DRY_RUN_GUESSES);
        Applied {
            result: ItemResult::accepted(after.changed || guesses, warning.map(Into::into)),
            messages: after.released,
        }
    }

    fn restart_selected(&mut self, now: Now, selected: &Selected<'_>, cx: &mut Cx<'_>) -> Result<ItemResult> {
        let Selected { due, saga, correlation, instance } = *selected;
        let from = match (&due.action, instance.first_event()) {
            (Action::RestartFrom(from), _) => RestartFrom::Step(from.clone()),
            (_, Err(why)) => return Ok(ItemResult::refused(why)),
            (_, Ok(stream_seq)) => match due.first_event.clone().ok_or_else(|| wrong_kind(due))? {
                Ok(message) => RestartFrom::FirstEvent { message: Box::new(message), stream_seq },
                Err(why) => return Ok(ItemResult::refused(why)),
            },
        };

        let instance = saga::Restart {
            tenant: due.batch.tenant.clone(),
            saga: saga.clone(),
            correlation: correlation.clone(),
            reason: due.reason.clone(),
            restarts: instance.restarts,
            dry_run: due.dry_run,
        };
        let restart = Restart { instance, from };
        let response = response_of(self.on_restart(now, &restart, cx))?;

        let result = response
            .as_ref()
            .map_or_else(ItemResult::of_refusal, |after| result_of_restart(&after.leftovers));
        log(due, Operation::Restart(Box::new(restart)), response.map(OperationResult::Saga), cx);
        Ok(result)
    }

    fn signal_selected(
        &self,
        now: Now,
        selected: &Selected<'_>,
        signal: &Name,
        payload: &Value,
        cx: &mut Cx<'_>,
    ) -> ItemResult {
        let Selected { due, saga, correlation, instance } = *selected;
        let tenant = &due.batch.tenant;
        let definition = self.sagas.definitions.get(instance);

        match saga::check_signal(tenant, instance, definition, signal, payload, now.wall, self.config.gas_max)
        {
            // The error of the schema can quote the payload.
            Some(SignalWithoutEffect::InvalidPayload(_)) => {
                return ItemResult::refused(
                    "the payload does not match the schema: `saga signal` shows the error",
                );
            }
            Some(why) => return ItemResult::refused(why.to_string()),
            None => {}
        }

        if !due.dry_run {
            let of_batch = CommandId::derive(&["batch", due.batch.id.as_str()]);
            let event = WorkflowEvent {
                tenant: tenant.clone(),
                saga: saga.clone(),
                correlation: correlation.clone(),
                id: WorkflowEvent::signal_id(correlation, &of_batch, self.config.faults),
                what: Occurrence::Signal { signal: signal.clone(), payload: payload.clone() },
                timestamp: Some(now.wall.rfc3339()),
                context: instance.context.clone(),
            };
            cx.then(Input::enqueue(Entry::signal(&event)));
        }
        ItemResult::accepted(true, None)
    }

    /// The result of a parked effect for which a single retry has a warning. In a batch, a warning would come too late.
    fn objection_to_retry(
        &mut self,
        now: Now,
        operation: &effect::operate::Operation,
        row: &LedgerRow,
        cx: &mut Cx<'_>,
    ) -> Result<Option<ItemResult>> {
        let effect::operate::Verb::Retry { may_repeat, .. } = operation.verb else { return Ok(None) };
        if let Some(why) = saga::abandoned(cx.txn(), &operation.tenant, &operation.command_id, row)? {
            return Ok(Some(ItemResult::skipped(why)));
        }
        if may_repeat {
            return Ok(None);
        }

        let preview = response_of(self.on_effect_operation(now, operation, true, cx))?;
        let warning = preview.ok().and_then(|after| after.warning);
        Ok(warning.map(|warning| ItemResult::refused(format!("{warning}; to accept that, use `may_repeat`"))))
    }

    fn apply_to_effect(
        &mut self,
        now: Now,
        due: &DueItem,
        command_id: &CommandId,
        version: Option<EffectVersion>,
        cx: &mut Cx<'_>,
    ) -> Result<ItemResult> {
        let tenant = &due.batch.tenant;
        let row = effect::queries::show(cx.txn(), tenant, command_id)?;
        if let Some(change) = EffectVersion::change(version, row.as_ref().map(EffectVersion::of)) {
            return Ok(ItemResult::skipped(change));
        }

        let reason = due.reason.clone();
        let verb = match due.action.clone() {
            Action::Retry { may_repeat } => effect::operate::Verb::Retry { may_repeat, reason },
            Action::Settle { outcome, payload } => effect::operate::Verb::Settle { outcome, payload, reason },
            Action::Pause
            | Action::Resume
            | Action::Cancel
            | Action::Kill
            | Action::Migrate
            | Action::RetryStuck
            | Action::Restart
            | Action::RestartFrom(_)
            | Action::Signal { .. } => return Err(wrong_kind(due)),
        };
        let is_retry = matches!(verb, effect::operate::Verb::Retry { .. });

        let operation =
            effect::operate::Operation { tenant: tenant.clone(), command_id: command_id.clone(), verb };

        if let Some(row) = row.filter(|row| matches!(row.phase, Phase::NeedsAttention { .. }))
            && let Some(result) = self.objection_to_retry(now, &operation, &row, cx)?
        {
            return Ok(result);
        }

        let mut response = response_of(self.on_effect_operation(now, &operation, due.dry_run, cx))?;
        if let Some(after) = response.as_mut().ok().filter(|_| is_retry) {
            after.changed |=
                effect_cx(cx, |cx| self.effects.end_wait(now, tenant, command_id, due.dry_run, cx))?;
        }

        let result = match &response {
            Ok(after) => ItemResult::accepted(after.changed, after.warning.clone()),
            Err(refusal) => ItemResult::of_refusal(refusal),
        };
        log(due, Operation::Effect(operation), response.map(OperationResult::Effect), cx);
        Ok(result)
    }
}

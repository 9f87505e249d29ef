//! Operators of effects: at any time they retry effects that need attention, or set their outcomes.
//!
//! ```text
//! committed rows ─► an operation ─► the runner's machine ─► the response, compared with the row
//! ```
//!
//! There is only one request at a time. If a response is missing, its result is unknown, and the next request is sometimes
//! the same. Without asking the service, operators set only outcomes that do no harm if they are wrong: those of receipts
//! and counts.
//!
//! For other effects that need attention, an operator asks the service about the idempotency key. A known answer becomes the
//! outcome. If the request is still being processed, the operator asks again later. If the service does not know the key,
//! the effect is retried. This also happens after the faults have ended, in all worlds except disasters: otherwise the
//! waiting sagas could not finish.

use super::event::Event;
use super::operators::PendingRequest;
use super::operators::reason;
use super::{MS, World};
use crate::app::Deployed;
use crate::generated::manifests::{MOVING_INBOX, NOT_BUILT};
use crate::generated::payments::PAY;
use crate::oracles::Violation;
use crate::oracles::end::COUNT_EFFECT;
use cloudlysis_core::effect::operate::{Operation as EffectOperation, Verb};
use cloudlysis_core::effect::{LedgerRow, Phase, Responded, keys};
use cloudlysis_core::operator::Refusal;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::runner::operate::{Operation, OperationResult};
use cloudlysis_core::runner::{Input, Runner};
use cloudlysis_core::wire::envelope::EffectOutcome;
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::services::{Execution, Known, Service};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The shortest and the longest time between two requests.
const PAUSE_NS: (u64, u64) = (100 * MS, 2_000 * MS);
/// After this many retries without an attempt, the new version cannot build the request. Operators then let the effect fail.
const RETRIES_MAX: u32 = 3;
/// Effects whose outcome may be set without asking the service.
const HARMLESS: [&str; 2] = [RECEIPT, COUNT_EFFECT];
/// No saga waits for a receipt, and operators do not ask about it.
const RECEIPT: &str = "send_receipt";

#[derive(Clone, PartialEq, Debug, Default)]
pub struct EffectOperators {
    /// The request without a response.
    waiting: Option<PendingRequest>,
    /// The last request.
    last: Option<EffectOperation>,
    /// By the row of an effect and its attempts: the retries that the runner has accepted.
    retries: BTreeMap<(Vec<u8>, u32), u32>,
}

impl World {
    pub(super) fn begin_effect_operators(&mut self) {
        if self.plan.disaster.is_none() {
            self.wake_effect_operator_later();
        }
    }

    fn wake_effect_operator_later(&mut self) {
        let delay = self.random.effect_operators.within(PAUSE_NS.0, PAUSE_NS.1);
        self.after(delay, Event::EffectOperatorActed);
    }

    /// The harmless effects that are not finished, in the order of their keys: first those that need attention, then the
    /// others.
    fn unsettled(&self) -> [Vec<Vec<u8>>; 2] {
        let mut needs_attention = Vec::new();
        let mut open = Vec::new();
        let rows = self.nodes.of_effects().store.committed();
        for (key, row) in rows.table(Table::Effect) {
            if let Ok(LedgerRow { phase, effect, .. }) = LedgerRow::decode(row)
                && HARMLESS.contains(&effect.as_str())
            {
                match phase {
                    Phase::NeedsAttention { .. } => needs_attention.push(key.to_vec()),
                    Phase::Open | Phase::Started { .. } => open.push(key.to_vec()),
                    Phase::Settled { .. } => {}
                }
            }
        }
        [needs_attention, open]
    }

    /// The first effect that needs attention and about which its service has a response, and the operation that follows from
    /// it.
    fn ask_services(&self) -> Option<(Vec<u8>, EffectOperation)> {
        let rows = self.nodes.of_effects().store.committed();
        let mut parked = rows.table(Table::EffectNeedsAttention);
        parked.find_map(|(key, _)| Some((key.to_vec(), self.ask_service_about(&rows, key)?)))
    }

    /// The operation that follows from what the service knows of an effect; `None` for a receipt, or while it is busy.
    fn ask_service_about(&self, rows: &dyn ReadTxn, key: &[u8]) -> Option<EffectOperation> {
        let row = LedgerRow::decode(rows.get(Table::Effect, key).ok()??).ok()?;
        if row.effect.as_str() == RECEIPT {
            return None;
        }

        let (tenant, command_id) = keys::parse_effect(key)?;
        let idempotency_key = format!("{}:{}", tenant.token(), command_id.token());
        let of_bill = self.bill_in_doubt(&row).and_then(|bill| self.ask_about_bill(bill, rows));
        let settle = |outcome, payload| Verb::Settle { outcome, payload, reason: reason() };
        let may_repeat = self.is_retry_refused(&row);
        let has_no_address = row.call.as_ref().is_some_and(|call| call.payload["inbox"] == MOVING_INBOX);
        let retries = self.effect_operators.retries.get(&(key.to_vec(), row.attempts));
        let is_removed = !self.editions.active().effects.contains_key(&row.effect);
        let has_failed_often = retries.is_some_and(|count| *count >= RETRIES_MAX);
        let is_hopeless = self.editions.deployed.len() > 1 && (is_removed || has_failed_often);
        let verb = match of_bill.unwrap_or_else(|| self.services.known(self.now_ns, &idempotency_key)) {
            Known::Nothing if has_no_address => settle(EffectOutcome::Failed, json!({})),
            Known::Nothing if is_hopeless => settle(EffectOutcome::Failed, json!({ "cause": NOT_BUILT })),
            Known::Busy => return None,
            Known::Nothing => Verb::Retry { may_repeat, reason: reason() },
            Known::Responded(Responded { status, body, .. }) if status < 300 => {
                settle(EffectOutcome::Succeeded, self.quote_for(key).unwrap_or(body))
            }
            Known::Responded(Responded { status, body, .. }) => {
                settle(EffectOutcome::Failed, json!({ "status": status, "body": body }))
            }
        };
        Some(EffectOperation { tenant, command_id, verb })
    }

    /// The bill of a call that may have had another key: the runner says so, or it was lost after a renaming of the saga.
    fn bill_in_doubt<'r>(&self, row: &'r LedgerRow) -> Option<&'r Value> {
        let is_renamed = |deployed: &Deployed| deployed.version.payments.saga_renamed_by > 0;
        let was_renamed = self.plan.loss.is_some() && self.editions.deployed.iter().any(is_renamed);
        let call = row
            .call
            .as_ref()
            .filter(|call| row.effect.as_str() == PAY && (call.follows_read || was_renamed))?;
        Some(&call.payload["order"])
    }

    /// What the service knows of a bill. `None` if it knows nothing, and no other call for the bill is on its way.
    fn ask_about_bill(&self, bill: &Value, rows: &dyn ReadTxn) -> Option<Known> {
        let is_charge = |done: &&Execution| done.service == Service::Charge && *bill == done.order;
        let calls = &self.services.executions()[self.oracles.money.first_call_of(bill.as_str()?)..];
        if let Some(charge) = calls.iter().find(is_charge) {
            return Some(self.services.known(self.now_ns, &charge.key));
        }

        let mut calls =
            Table::Effect.rows(rows, b"").flatten().filter_map(|(_, row)| LedgerRow::decode(&row).ok());
        let is_on_its_way = |other: LedgerRow| {
            matches!(other.phase, Phase::Open | Phase::Started { .. })
                && self.bill_in_doubt(&other) == Some(bill)
        };
        calls.any(is_on_its_way).then_some(Known::Busy)
    }

    /// Whether `effect ls` says that a retry needs `may_repeat`.
    fn is_retry_refused(&self, row: &LedgerRow) -> bool {
        let definition = self.editions.effect(&row.effect);
        definition.is_none_or(|definition| row.risk_of_retry(definition).is_some())
    }

    /// A guess about a harmless effect, with the key of its row. Sometimes it is the last request again.
    fn draw_effect_operation(&mut self) -> Option<(Vec<u8>, EffectOperation)> {
        let [needs_attention, open] = self.unsettled();
        let random = &mut self.random.effect_operators;
        if random.one_in(6)
            && let Some(last) = &self.effect_operators.last
        {
            return Some((keys::effect(&last.tenant, &last.command_id), last.clone()));
        }

        // If there are both kinds, three of four guesses are about an effect that needs attention.
        let takes_waiting = open.is_empty() || (!needs_attention.is_empty() && !random.one_in(4));
        let candidates = if takes_waiting { needs_attention } else { open };
        if candidates.is_empty() {
            return None;
        }
        let key = random.pick(&candidates).clone();
        let (tenant, command_id) = keys::parse_effect(&key)?;

        let settle =
            |outcome| Verb::Settle { outcome, payload: json!({ "id": "by hand" }), reason: reason() };
        let verb = match random.below(8) {
            0..=2 => Verb::Retry { may_repeat: false, reason: reason() },
            3 | 4 => Verb::Retry { may_repeat: true, reason: reason() },
            5 | 6 => settle(EffectOutcome::Succeeded),
            _ => settle(EffectOutcome::Failed),
        };
        Some((key, EffectOperation { tenant, command_id, verb }))
    }

    pub(super) fn on_effect_operator_acted(&mut self) -> Result<(), Violation> {
        self.wake_effect_operator_later();

        let id = self.nodes.effects_id();
        let is_waiting = self.effect_operators.waiting.is_some_and(|pending| pending.is_awaited(self.now_ns));
        if is_waiting || !self.is_up(id) {
            return Ok(());
        }

        let may_guess = self.plan.operators && self.faults_ended_at.is_none();
        let next =
            self.ask_services().or_else(|| if may_guess { self.draw_effect_operation() } else { None });
        let Some((key, operation)) = next else { return Ok(()) };

        let pending = self.operators.open_request(self.now_ns);
        let ticket = pending.ticket;
        self.effect_operators.waiting = Some(pending);
        self.effect_operators.last = Some(operation.clone());
        if let Some(instance) = self.instance_of_effect(&key) {
            self.oracles.operations.meet("settle", &self.nodes.runner.store.committed(), &instance);
            if self.nodes.runner.running().is_some_and(|runner| runner.not_ready().is_empty()) {
                self.oracles.check_decision(&instance)?;
            }
            if let Verb::Settle { outcome: EffectOutcome::Failed, payload, .. } = &operation.verb
                && payload["cause"] == NOT_BUILT
            {
                self.oracles.on_given_up(instance.clone(), &self.nodes.runner.store.committed());
            }
            self.oracles.on_decided(instance);
        }
        self.oracles.on_effect_requested(key, &operation.verb);
        let operation = Box::new(Operation::Effect(operation));
        self.push::<Runner>(id, Input::OperatorRequest { ticket, operation });
        Ok(())
    }

    /// The key of the instance that has requested the effect with this key.
    fn instance_of_effect(&self, key: &[u8]) -> Option<Vec<u8>> {
        let (tenant, _) = keys::parse_effect(key)?;
        let rows = self.nodes.of_effects().store.committed();
        let step = LedgerRow::decode(rows.get(Table::Effect, key).ok()??).ok()?.call?.saga?;
        Some(cloudlysis_core::saga::keys::saga(&tenant, &step.saga, &step.correlation))
    }

    /// Checks INV-EFF-4: the response to the operator matches the committed row.
    pub(super) fn on_effect_operator_responded(
        &mut self,
        ticket: u64,
        operation: &EffectOperation,
        response: &Result<OperationResult, Refusal>,
    ) -> Result<(), Violation> {
        // The response to an earlier request is too late: the row may have changed since.
        if self.effect_operators.waiting.take_if(|pending| pending.ticket == ticket).is_none() {
            return Ok(());
        }

        let rows = self.nodes.of_effects().store.committed();
        let key = keys::effect(&operation.tenant, &operation.command_id);
        let row = rows.get(Table::Effect, &key).ok().flatten().and_then(|row| LedgerRow::decode(row).ok());
        // After a deployment, an instance may be unable to read the result.
        let is_refused =
            matches!((&operation.verb, response), (Verb::Settle { .. }, Err(Refusal::Invalid { .. })));
        if let Some(instance) = self.instance_of_effect(&key).filter(|_| is_refused) {
            self.oracles.on_given_up(instance, &self.nodes.runner.store.committed());
        }

        let Ok(OperationResult::Effect(done)) = response else { return Ok(()) };
        if let (Verb::Retry { .. }, Some(row), true) = (&operation.verb, &row, done.changed) {
            *self.effect_operators.retries.entry((key, row.attempts)).or_default() += 1;
        }

        // An open effect may have finished in the same turn.
        let agrees = row.as_ref().is_some_and(|row| match done.outcome {
            Some(outcome) => row.phase == Phase::Settled { outcome },
            None => true,
        });

        // The retention of an effect that was settled earlier may end in the same turn. INV-KEEP-1 checks that removal.
        let is_removed = row.is_none() && done.outcome.is_some() && !done.changed;
        if agrees || is_removed {
            return Ok(());
        }
        let detail = format!("{operation:?} is answered {done:?}, the row says {row:?}");
        Err(Violation::new(invariants::EFF_4, detail))
    }
}

//! Attempts: accepts effect commands, requests calls to services, and records how effects end. The node makes the calls.
//! See [`responses`](super::responses) for what happens after a response.

use super::ledger::{Call, LedgerRow, Phase};
use super::open_effects::Entry;
use super::registry::{faults, marks};
use super::responses::RETRY_AFTER_MS_MAX;
use super::throttles::ThrottleId;
use super::upstreams::Gates;
use super::{Arrival, Effects, Ended, Output, RESULTS_MAX, State, keys};
use crate::retention::{self, FinishedKind};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json::size_above;
use cloudlysis_machine::outcome::Outcome;
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::{Mono, Now};
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectOutcome, EffectResult, PAYLOAD_BYTES_MAX};
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_manifest::manifest::{Delivery, EffectDef, EffectRequest, Retry, UsedUp};
use cloudlysis_manifest::program::{Gas, ProgramError};
use serde_json::{Value, json};
use std::sync::Arc;

/// Reason for manual action: the time limit is over.
pub(super) const OUT_OF_TIME: &str = "its time limit is over";

/// Reason for manual action: the time limit ended while the effect waited in the queue of its throttle.
const OUT_OF_TIME_IN_QUEUE: &str = "its time limit is over: it waited because of the limits of its key";

/// Reason for manual action: the attempts are used up.
pub(super) const OUT_OF_ATTEMPTS: &str = "the maximum number of attempts was made";

/// Reason for manual action: the process ended during the call.
const INTERRUPTED: &str = "it is an at-most-once effect, and an attempt was interrupted";

impl Effects {
    /// Adds the effect of a command to the ledger, unless the ledger has it already.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn on_command<I>(
        &mut self,
        now: Now,
        command: &EffectCommand,
        arrival: Arrival,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        let key = keys::effect(&command.tenant, &command.command_id);
        let is_duplicate = cx.txn().get(Table::Effect, &key)?.is_some();
        // Injected fault: with `EFFECT_FORGET_LEDGER`, a duplicate is executed again.
        if is_duplicate && !self.config.faults.has(faults::EFFECT_FORGET_LEDGER) {
            cx.mark(marks::EFFECT_DUPLICATE);
            return Ok(());
        }

        let call = Call::of(command, self.tail, arrival);
        let row = Box::new(LedgerRow::open(command.effect.clone(), now.wall, call));
        let tenant = command.tenant.clone();
        let command_id = command.command_id.clone();
        self.enqueue(now, Entry { key, tenant, command_id, row, bytes: 0, address: None }, cx);
        self.end_step();
        Ok(())
    }

    /// The definition of a new effect, if it can start at once: no other effect is ready, it has no limits, and its upstream
    /// can be called.
    pub(super) fn starts_at_once(
        &mut self,
        now: Now,
        position: u64,
        entry: &mut Entry,
    ) -> Option<Arc<EffectDef>> {
        if !self.ready.is_empty() || !self.can_call() {
            return None;
        }
        let definition = self.definition_of(&entry.row)?;
        if definition.limits.is_some() {
            return None;
        }

        let definition = Arc::clone(definition);
        // If the upstream cannot be computed, `start_ready` finds that too, and hands the effect to an operator.
        let gates = self.assign_gates(now, position, entry, &definition).ok()?;
        gates.is_none_or(|gates| self.blocking_upstream(now, &gates, entry).is_none()).then_some(definition)
    }

    /// When the time limit of an effect ends. The wall clock is read only the first time; the result is kept in memory.
    pub(super) fn ends_at(&mut self, now: Now, position: u64, row: &LedgerRow, retry: Retry) -> Option<Mono> {
        if self.config.faults.has(faults::EFFECT_IGNORE_TIME) {
            return None;
        }
        let tracked = self.tracked.get_mut(&position)?;
        Some(*tracked.ends_at.get_or_insert_with(|| now.mono.plus_ms(row.remaining_ms(now.wall, retry))))
    }

    pub(super) fn end_out_of_time<I>(
        &mut self,
        now: Now,
        entry: Entry,
        reason: &str,
        cx: &mut Cx<'_, I, Output>,
    ) {
        cx.mark(marks::EFFECT_OUT_OF_TIME);
        self.give_up(now, entry, reason, cx);
    }

    /// The attempts or the time of an effect are used up: it is parked, or fails if its manifest says so.
    pub(super) fn give_up<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        reason: &str,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let definition = self.config.definitions.get(&entry.row.effect);
        match definition.map_or(UsedUp::Park, |definition| definition.retry.then) {
            UsedUp::Park => self.hand_to_operator(entry, reason, cx),
            UsedUp::Fail => {
                self.count_interrupted(&mut entry.row);

                // INV-EFF-9: the saga learns that an attempt may have been carried out.
                entry.row.in_doubt = entry.row.ambiguous > 0;
                let payload =
                    json!({ "error": reason, "attempts": entry.row.attempts, "last_error": entry.row.last });
                let ended = self.settle(now, entry, EffectOutcome::Failed, payload, cx);
                self.results.push(ended);
            }
        }
    }

    /// Closes an open effect without a result: it needs attention until an operator decides.
    pub(super) fn hand_to_operator<I>(&mut self, mut entry: Entry, reason: &str, cx: &mut Cx<'_, I, Output>) {
        cx.mark(marks::EFFECT_NEEDS_ATTENTION);
        self.count_interrupted(&mut entry.row);

        // Injected fault: the job stays among the holders of slots.
        let kept_slot = self.config.faults.has(faults::JOB_PARKED_KEEPS_SLOT).then(|| entry.slot_key());
        self.close(&mut entry, cx);
        kept_slot.flatten().inspect(|key| cx.put(Table::Job, key, &entry.key));
        self.park(entry, reason, cx);
    }

    /// Writes the row of an effect that is in no index of open effects, as one that needs attention.
    pub(super) fn park<I>(&mut self, mut entry: Entry, reason: &str, cx: &mut Cx<'_, I, Output>) {
        entry.row.body_lost = false;
        entry.row.phase = Phase::NeedsAttention { reason: reason.to_owned() };
        entry.write(cx);
        cx.put(Table::EffectNeedsAttention, &entry.key, b"");
        self.needing_attention += 1;
    }

    /// INV-EFF-5: if an earlier process started an attempt and ended before the response, the attempt is counted as ambiguous.
    /// Returns whether there was such an attempt.
    pub(super) fn count_interrupted(&self, row: &mut LedgerRow) -> bool {
        let Phase::Started { incarnation } = row.phase else { return false };
        // The lease of a job outlives the process.
        if incarnation == self.attempts.last().incarnation || row.job.is_some() {
            return false;
        }
        row.phase = Phase::Open;
        row.record_last(None, Some("the process ended during the call".to_owned()));
        row.ambiguous += u32::from(!self.config.faults.has(faults::EFFECT_FORGET_INTERRUPTED));
        true
    }

    /// Closes an open effect with a result. INV-EFF-4: one commit contains the row, the index of open effects, and the result.
    pub(super) fn settle<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        outcome: EffectOutcome,
        payload: Value,
        cx: &mut Cx<'_, I, Output>,
    ) -> Ended {
        self.close(&mut entry, cx);
        self.conclude(now, entry, outcome, payload, cx)
    }

    /// Writes to the row how the effect ended, and returns the result.
    pub(super) fn conclude<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        outcome: EffectOutcome,
        payload: Value,
        cx: &mut Cx<'_, I, Output>,
    ) -> Ended {
        let earlier_definition = self.has_earlier_definition(&entry.row);

        let is_too_large = size_above(&payload, PAYLOAD_BYTES_MAX).is_some();
        let payload = if is_too_large { Value::Null } else { payload };
        entry.row.body_lost |= is_too_large;
        // Injected fault: the loss is not recorded.
        entry.row.body_lost &= !self.config.faults.has(faults::EFFECT_HIDES_LOST_BODY);

        // A settled row does not keep its call. The result takes from it the saga and the way back.
        let call = entry.row.call.take();
        entry.row.phase = Phase::Settled { outcome };
        entry.write(cx);
        if !self.config.faults.has(faults::RETENTION_FORGETS_EFFECT) {
            cx.put(Table::Ended, &retention::finished(FinishedKind::Effect, now.wall, &entry.key), b"");
        }

        let Entry { tenant, command_id, row, .. } = entry;
        let (saga, context, arrival) = match call {
            Some(call) => (call.saga, call.context, call.arrival),
            None => (
                None,
                cloudlysis_machine::wire::context::Context::generate(command_id.as_str()),
                Arrival::Delivered,
            ),
        };

        let result = EffectResult {
            tenant,
            effect: row.effect,
            context: context.caused_by(command_id.as_str()),
            command_id,
            outcome,
            in_doubt: row.in_doubt,
            earlier_definition,
            body_lost: row.body_lost,
            payload,
            saga,
            timestamp: Some(now.wall.rfc3339()),
        };
        Ended { result, arrival }
    }

    /// Handles what is due: backoffs that are over, calls without a response in time, and time limits of waiting effects.
    pub(super) fn wake<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        while self.results.len() < RESULTS_MAX
            && let Some(position) = self.attempts.pop_due(now.mono)
        {
            let Some(tracked) = self.tracked.get_mut(&position) else { continue };
            match tracked.state {
                State::Backoff { .. } => {
                    tracked.state = State::Ready;
                    self.ready.insert(position);
                }
                State::InFlight { token, .. } => {
                    self.on_returned(now, token, Outcome::Unknown, None, cx)?;
                }
                State::AwaitingUpstream => {
                    self.leave_upstream(position);
                    if let Some(entry) = self.take_entry(position, cx.txn())? {
                        self.end_out_of_time(now, entry, OUT_OF_TIME, cx);
                    }
                }
                State::Queued { throttle, .. } => {
                    self.leave_throttle_queue(position);
                    self.update_throttle(now.mono, throttle);
                    if let Some(entry) = self.take_entry(position, cx.txn())? {
                        self.end_out_of_time(now, entry, OUT_OF_TIME_IN_QUEUE, cx);
                    }
                }
                State::Ready | State::Selected { .. } => {}
            }
        }

        self.forget_personal_upstreams(now, cx);
        self.wake_upstreams(now);
        self.wake_throttles(now.mono);
        Ok(())
    }

    /// Starts the ready effects, oldest first, while there is capacity. An effect may have to wait for its upstream or its
    /// throttle instead.
    pub(super) fn start_ready<I>(&mut self, now: Now, cx: &mut Cx<'_, I, Output>) -> Result<(), Halt> {
        self.upstreams.restore(now, self.attempts.last());
        while self.can_call() && self.results.len() < RESULTS_MAX {
            let Some(position) = self.ready.pop_first() else { break };
            let Some(mut entry) = self.take_entry(position, cx.txn())? else { continue };
            let Some(definition) = self.definition_of(&entry.row).cloned() else {
                let reason = self.why_undefined(&entry.row);
                self.hand_to_operator(entry, reason, cx);
                continue;
            };
            if definition.worker().is_some() {
                self.turn_into_job(now, entry, &definition, cx);
                continue;
            }

            // INV-EFF-10. An effect without upstreams was read into memory just now. Injected fault: its wait is forgotten.
            let is_read_again =
                self.gates_at(position).is_none() && !self.config.faults.has(faults::EFFECT_FORGETS_WAIT);
            let not_before = entry.row.call.as_ref().and_then(|call| call.not_before);
            if let Some(at) = not_before.filter(|at| is_read_again && *at > now.wall) {
                self.back_off(
                    position,
                    entry,
                    now.mono.plus_ms(at.ms_since(now.wall).min(RETRY_AFTER_MS_MAX)),
                );
                continue;
            }

            let gates = match self.assign_gates(now, position, &mut entry, &definition) {
                Ok(gates) => gates,
                Err(error) => {
                    let reason = format!(
                        "its upstream cannot be computed: {}",
                        error.describe(definition.hides_values)
                    );
                    self.hand_to_operator(entry, &reason, cx);
                    continue;
                }
            };
            if let Some(gates) = &gates
                && let Some(upstream) = self.blocking_upstream(now, gates, &entry)
            {
                // If its throttle had selected it, the throttle can select another effect.
                let throttle = self.deselect(position);
                self.await_upstream(now, position, upstream, &entry, &definition, cx);
                self.put_back(position, entry);
                if let Some(throttle) = throttle {
                    self.update_throttle(now.mono, throttle);
                }

                // It may have been the probe of its other upstream.
                self.choose_probes(gates);
                continue;
            }

            let Some(limits) = &definition.limits else {
                self.call(now, position, entry, &definition, None, cx);
                continue;
            };
            match self.throttle_for(now, position, &entry, &definition, limits, cx) {
                Ok(Some(throttle)) => {
                    self.call(now, position, entry, &definition, Some(throttle), cx);
                    self.update_throttle(now.mono, throttle);
                    continue;
                }
                Ok(None) => self.put_back(position, entry),
                Err(error) => {
                    let reason = format!(
                        "the key of its limits cannot be computed: {}",
                        error.describe(definition.hides_values)
                    );
                    self.hand_to_operator(entry, &reason, cx);
                }
            }

            // The effect was not called, and it may have been the probe of its upstream.
            if let Some(gates) = &gates {
                self.choose_probes(gates);
            }
        }
        Ok(())
    }

    /// The effect was requested as a call, and the manifest has changed since.
    fn turn_into_job<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        definition: &EffectDef,
        cx: &mut Cx<'_, I, Output>,
    ) {
        if self.count_interrupted(&mut entry.row) && definition.delivery == Delivery::AtMostOnce {
            return self.hand_to_operator(entry, INTERRUPTED, cx);
        }
        self.close(&mut entry, cx);
        self.queue_job(now, entry, cx);
    }

    /// Starts an attempt. If the effect needs attention instead, another effect can probe the upstream.
    pub(super) fn call<I>(
        &mut self,
        now: Now,
        position: u64,
        entry: Entry,
        definition: &Arc<EffectDef>,
        throttle: Option<ThrottleId>,
        cx: &mut Cx<'_, I, Output>,
    ) {
        let gates = self.gates_at(position);
        self.start(now, position, entry, definition, throttle, cx);
        if let Some(gates) = &gates {
            self.choose_probes(gates);
        }
    }

    /// Stages the start of an attempt and emits the call. An effect that must not or cannot be called needs attention.
    fn start<I>(
        &mut self,
        now: Now,
        position: u64,
        mut entry: Entry,
        definition: &Arc<EffectDef>,
        throttle: Option<ThrottleId>,
        cx: &mut Cx<'_, I, Output>,
    ) {
        if self.count_interrupted(&mut entry.row) {
            cx.mark(marks::EFFECT_RESUMED);
            if definition.delivery == Delivery::AtMostOnce
                && !self.config.faults.has(faults::EFFECT_RETRY_AT_MOST_ONCE)
            {
                return self.hand_to_operator(entry, INTERRUPTED, cx);
            }
            if definition.retry.attempts_max.is_some_and(|max| entry.row.attempts_used() >= max) {
                return self.give_up(now, entry, OUT_OF_ATTEMPTS, cx);
            }
        }
        if self.ends_at(now, position, &entry.row, definition.retry).is_some_and(|end| now.mono >= end) {
            self.end_out_of_time(now, entry, OUT_OF_TIME, cx);
            return;
        }

        let tenant = entry.tenant.clone();
        let command_id = entry.command_id.clone();
        let request = match self.build_request(&mut entry, definition) {
            Ok(request) => request,
            Err(error) => {
                let reason =
                    format!("the request cannot be built: {}", error.describe(definition.hides_values));
                self.hand_to_operator(entry, &reason, cx);
                return;
            }
        };

        // INV-EFF-1: the row says `Started` before the call is released.
        entry.row.set_definition(definition);
        entry.set_not_before(None);
        entry.row.attempts += 1;
        entry.row.called_at.get_or_insert(now.wall);
        entry.row.phase = Phase::Started { incarnation: self.attempts.last().incarnation };
        if !self.config.faults.has(faults::EFFECT_START_NOT_STORED) {
            entry.write(cx);
        }

        let give_up_at = now.mono.plus_ms(definition.timeout_ms + self.config.limits.response_slack_ms);
        let Some(tracked) = self.tracked.get_mut(&position) else { return };
        let token = self.attempts.start(position, give_up_at);
        tracked.state = State::InFlight { token, throttle };
        if let Some(gates) = self.gates_at(position) {
            self.on_call_started(now, &gates, token, position, cx);
        }
        if let Some(throttle) = throttle {
            self.throttles.on_started(now.mono, throttle);
        }

        cx.emit(Output::Execute {
            token,
            idempotency_key: self.idempotency_key(&tenant, &command_id, entry.row.attempts),
            tenant,
            effect: entry.row.effect.clone(),
            attempt: entry.row.attempts,
            request,
            timeout_ms: definition.timeout_ms,
            context: entry.row.call.as_ref().map(|call| call.context.clone()),
            earlier: self.earlier_definition(&entry.row).cloned(),
        });
        self.put_back(position, entry);
    }

    /// The request of the next attempt. Its address is computed only if the step has not done that yet.
    fn build_request(
        &self,
        entry: &mut Entry,
        definition: &EffectDef,
    ) -> Result<EffectRequest, ProgramError> {
        let command = entry.command();
        let mut gas = Gas::new(self.config.gas_max);
        let address = match entry.address.take() {
            Some(address) => address,
            None => definition.address(&command, &mut gas)?,
        };

        // INV-EFF-17. Injected fault: the values in the address are not checked.
        if !self.config.faults.has(faults::EFFECT_TRUST_ADDRESS) {
            definition.check_address(&address)?;
        }
        definition.request_to(address, &command, &mut gas)
    }

    /// INV-EFF-2: the key does not contain the attempt.
    pub(super) fn idempotency_key(&self, tenant: &TenantId, command_id: &CommandId, attempt: u32) -> String {
        let key = super::keys::idempotency_key(tenant, command_id);
        if self.config.faults.has(faults::EFFECT_KEY_PER_ATTEMPT) { format!("{key}#{attempt}") } else { key }
    }

    /// A call has ended: frees its place in its throttle. Returns its upstreams.
    pub(super) fn on_call_ended(&mut self, now: Now, position: u64) -> Option<Gates> {
        let tracked = self.tracked.get_mut(&position)?;
        match tracked.state {
            State::InFlight { token: _, throttle } => {
                tracked.state = State::Ready;
                if let Some(throttle) = throttle {
                    self.throttles.on_ended(throttle);
                    self.update_throttle(now.mono, throttle);
                }
                self.gates_at(position)
            }
            State::Ready
            | State::AwaitingUpstream
            | State::Queued { .. }
            | State::Selected { .. }
            | State::Backoff { .. } => None,
        }
    }
}

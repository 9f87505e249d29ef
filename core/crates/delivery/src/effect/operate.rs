//! Operator actions on one effect: retry it, or decide how it ended.
//!
//! ```text
//! NeedsAttention ─────── retry ──► Open       with the same key; attempts and time limit start again
//! NeedsAttention, Open ─ settle ─► Settled    (the result goes back the way the command came)
//! ```
//!
//! Every action can be repeated safely. If the effect is already in the requested state, nothing changes, and the response
//! says so. An at-most-once effect that may have been carried out is retried only if the operator allows a repetition. If
//! the service may have forgotten the idempotency key, the effect is retried, and the response contains a warning.
//!
//! Not here: a call in flight. Nobody can decide how it ended while it may still get a response.

use super::ledger::{Intervention, LedgerRow, OperatorAction, Phase};
use super::open_effects::Entry;
use super::registry::{faults, marks};
use super::{Effects, Ended, Output, State, keys};
use crate::retention::{self, FinishedKind};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::json::{PAYLOAD_DEPTH_MAX, is_deeper_than};
use cloudlysis_machine::operator::{Reason, Refusal};
use cloudlysis_machine::store::Table;
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{EffectOutcome, PAYLOAD_BYTES_MAX};
use cloudlysis_machine::wire::id::{CommandId, Name, TenantId};
use cloudlysis_manifest::manifest::EffectDef;
use serde_json::Value;

/// An operator action on an effect.
#[derive(Clone, PartialEq, Debug)]
pub enum Verb {
    /// Call the service again. The attempts and the time limit start again.
    Retry {
        /// Allows a repetition, although the manifest says at most once and the effect may have been carried out. Also
        /// allows a call that a recovery has requested after it repeated a read.
        may_repeat: bool,
        reason: Reason,
    },
    /// Its next attempt uses the current definition, although its request or its result may differ from earlier ones.
    Migrate {
        /// Allows it although the current definition would misread a payload of an earlier version.
        force: bool,
        reason: Reason,
    },
    /// The effect has ended.
    Settle {
        outcome: EffectOutcome,
        /// The payload of the result for the saga, instead of a response of the service. At most [`PAYLOAD_BYTES_MAX`]
        /// bytes as JSON.
        payload: Value,
        reason: Reason,
    },
}

impl Verb {
    /// The name of the action on the command line and in logs.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        match self {
            Self::Retry { may_repeat: false, .. } => "retry",
            Self::Retry { may_repeat: true, .. } => "retry, though it may repeat",
            Self::Migrate { force: false, .. } => "migrate",
            Self::Migrate { force: true, .. } => "migrate by force",
            Self::Settle { outcome: EffectOutcome::Succeeded, .. } => "settle as succeeded",
            Self::Settle { outcome: EffectOutcome::Failed, .. } => "settle as failed",
        }
    }

    #[must_use]
    pub const fn reason(&self) -> &Reason {
        match self {
            Self::Retry { reason, .. } | Self::Migrate { reason, .. } | Self::Settle { reason, .. } => reason,
        }
    }
}

/// An operator action, and the effect that it is for.
#[derive(Clone, PartialEq, Debug)]
pub struct Operation {
    pub tenant: TenantId,
    pub command_id: CommandId,
    pub verb: Verb,
}

/// The state of an effect after an operator action.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EffectAfterCommand {
    pub effect: Name,
    /// `None` while the effect is open.
    pub outcome: Option<EffectOutcome>,
    /// False if the effect was already in the requested state.
    pub changed: bool,
    /// A warning for the operator.
    pub warning: Option<String>,
}

/// The result of an operator action.
#[derive(Clone, PartialEq, Debug)]
pub enum CommandResult {
    /// The action was successful, or had no effect because it was done before.
    Done {
        operated: EffectAfterCommand,
        /// The end of the effect, for the saga that waits for it.
        ended: Option<Box<Ended>>,
    },
    /// Nothing has changed.
    Refused(Refusal),
}

fn unchanged(row: &LedgerRow, outcome: Option<EffectOutcome>, warning: Option<String>) -> CommandResult {
    let operated = EffectAfterCommand { effect: row.effect.clone(), outcome, changed: false, warning };
    CommandResult::Done { operated, ended: None }
}

/// The warning for a retry after so long that the service may have forgotten the idempotency key.
fn key_warning(row: &LedgerRow, definition: &EffectDef) -> Option<String> {
    let hours = row.expired_key_age_ms(definition.retry)? / 3_600_000;
    Some(format!(
        "its first attempt began {hours} hours ago and may have been carried out: if the service has \
         forgotten the idempotency key, it carries out the call again"
    ))
}

fn settled(effect: Name, outcome: EffectOutcome, ended: Option<Box<Ended>>) -> CommandResult {
    let operated = EffectAfterCommand { effect, outcome: Some(outcome), changed: true, warning: None };
    CommandResult::Done { operated, ended }
}

fn conflict(detail: String) -> CommandResult {
    CommandResult::Refused(Refusal::Conflict { detail })
}

fn finished(command_id: &CommandId) -> CommandResult {
    CommandResult::Refused(Refusal::EffectFinished { id: command_id.clone() })
}

impl Effects {
    /// Carries out an operator action.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn operate<I>(
        &mut self,
        now: Now,
        operation: &Operation,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<CommandResult, Halt> {
        self.carry_out(now, operation, false, cx)
    }

    /// What [`operate`](Self::operate) would answer. It changes nothing.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn preview<I>(
        &mut self,
        now: Now,
        operation: &Operation,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<CommandResult, Halt> {
        self.carry_out(now, operation, true, cx)
    }

    fn carry_out<I>(
        &mut self,
        now: Now,
        operation: &Operation,
        dry_run: bool,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<CommandResult, Halt> {
        let Operation { tenant, command_id, verb } = operation;
        let Some(entry) = Entry::read(cx.txn(), &keys::effect(tenant, command_id))? else {
            return Ok(CommandResult::Refused(Refusal::NotFound { what: format!("effect `{command_id}`") }));
        };

        let result = match verb {
            Verb::Retry { may_repeat, reason } => self.retry(now, entry, *may_repeat, reason, dry_run, cx),
            Verb::Migrate { force, .. } => self.migrate(entry, *force, dry_run, cx),
            Verb::Settle { outcome, payload, reason } => {
                match self.respond_without_settling(&entry, *outcome, payload) {
                    Some(response) => response,
                    None if dry_run => settled(entry.row.effect, *outcome, None),
                    None => self.settle_by_hand(now, entry, *outcome, payload, reason, cx)?,
                }
            }
        };
        self.end_step();
        Ok(result)
    }

    /// Ends the backoff of an open effect, and the pauses of its circuit breakers, so that it is tried at once. Returns whether
    /// it had to wait. Its limits still apply, and so does a pause that the service has asked of all calls.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn end_wait<I>(
        &mut self,
        now: Now,
        tenant: &TenantId,
        command_id: &CommandId,
        dry_run: bool,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<bool, Halt> {
        let Some(mut entry) = Entry::read(cx.txn(), &keys::effect(tenant, command_id))? else {
            return Ok(false);
        };
        let Some(position) = entry.row.call.as_ref().map(|call| call.position) else { return Ok(false) };

        if let Some(place) = entry.row.job {
            let backs_off = place.rank.is_none() && entry.row.phase == Phase::Open;
            if backs_off && !dry_run {
                self.queue_job(now, entry, cx);
            }
            return Ok(backs_off);
        }

        // The row of an effect that this step has retried is still parked, and has its old position.
        let is_parked = matches!(entry.row.phase, Phase::NeedsAttention { .. });
        let position = (!is_parked).then_some(position);
        let backoff = match position
            .and_then(|position| self.tracked.get(&position))
            .map(|tracked| &tracked.state)
        {
            Some(State::InFlight { .. }) => return Ok(false),
            Some(State::Backoff { until }) => position.zip(Some(*until)),
            Some(State::Ready | State::AwaitingUpstream | State::Queued { .. } | State::Selected { .. })
            | None => None,
        };

        if let Some((position, until)) = backoff.filter(|_| !dry_run) {
            self.attempts.cancel_wake(position, until);
            self.attempts.wake_at(position, now.mono);
            self.tracked.entry(position).and_modify(|tracked| {
                tracked.state = State::Backoff { until: now.mono };
                tracked.row = None;
            });
            entry.set_not_before(None);
            entry.write(cx);
        }
        let was_paused = self.end_pauses(now, &mut entry, dry_run);
        Ok(backoff.is_some() || was_paused)
    }

    /// If an effect is not in the ledger, settles it as failed. So it is never called, even if its command arrives later.
    /// Returns false, and changes nothing, if the ledger has the effect.
    ///
    /// # Errors
    /// When the ledger cannot be read.
    pub fn fail_if_unknown<I, O>(
        &self,
        now: Now,
        (tenant, command_id): (&TenantId, &CommandId),
        effect: &Name,
        maybe_called: bool,
        reason: &str,
        cx: &mut Cx<'_, I, O>,
    ) -> Result<bool, Halt> {
        let key = keys::effect(tenant, command_id);
        if cx.txn().get(Table::Effect, &key)?.is_some() {
            return Ok(false);
        }

        let verb = OperatorAction::Settled;
        let reason = reason.to_owned();
        let row = LedgerRow {
            intervention: Some(Intervention { verb, at: now.wall, attempts: 0, reason }),
            attempts: maybe_called.into(),
            ambiguous: maybe_called.into(),
            in_doubt: maybe_called,
            ..LedgerRow::settled(effect.clone(), now.wall, EffectOutcome::Failed)
        };
        cx.put(Table::Effect, &key, &row.encode());
        cx.put(Table::Ended, &retention::finished(FinishedKind::Effect, now.wall, &key), b"");
        Ok(true)
    }

    fn migrate<I>(
        &mut self,
        mut entry: Entry,
        force: bool,
        dry_run: bool,
        cx: &mut Cx<'_, I, Output>,
    ) -> CommandResult {
        let effect = entry.row.effect.clone();
        if matches!(entry.row.phase, Phase::Settled { .. }) {
            return finished(&entry.command_id);
        }

        let current = self
            .config
            .definitions
            .get(&effect)
            .filter(|current| self.definition_of(&entry.row).is_none_or(|own| own.hash != current.hash));
        let Some(current) = current.cloned() else { return unchanged(&entry.row, None, None) };
        if self.has_call_in_flight(&entry.row) {
            return conflict(format!(
                "a call of `{effect}` is in flight: repeat this after its response or its timeout"
            ));
        }

        let own = self.definition_of(&entry.row);
        let reads_otherwise = own.is_none_or(|own| own.reading() != current.reading());
        let has_earlier_pin = entry.row.call.as_ref().is_some_and(|call| self.config.pins.is_earlier(call));
        if own.is_some() && reads_otherwise && has_earlier_pin && !force {
            return conflict(format!(
                "an earlier version has written the payload, and `{effect}` now reads it in another way, so the service could \
                 get another amount: use `--force` if the current definition suits the payload in `effect show`"
            ));
        }

        let warning = reads_otherwise.then(|| {
            "the current definition may read the payload in another way: check the request with `effect show`".to_owned()
        });

        if !dry_run {
            entry.row.set_definition(&current);
            entry.write(cx);

            // The row in memory is outdated, unless its position belongs to another effect by now.
            let position = entry.row.call.as_ref().map(|call| call.position).unwrap_or_default();
            if let Some(tracked) = self.tracked.get_mut(&position) {
                tracked.row = None;
            }
        }
        let operated = EffectAfterCommand { effect, outcome: None, changed: true, warning };
        CommandResult::Done { operated, ended: None }
    }

    /// Opens an effect that needs attention again, behind all open effects.
    fn retry<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        may_repeat: bool,
        reason: &Reason,
        dry_run: bool,
        cx: &mut Cx<'_, I, Output>,
    ) -> CommandResult {
        let row = &mut entry.row;
        match &row.phase {
            Phase::Open | Phase::Started { .. } => {
                // The request is repeated, or the effect is still being retried anyway.
                let definition = self.config.definitions.get(&row.effect);
                return unchanged(row, None, definition.and_then(|definition| key_warning(row, definition)));
            }
            Phase::Settled { .. } => return finished(&entry.command_id),
            Phase::NeedsAttention { .. } => {}
        }

        let effect = row.effect.clone();
        let Some(definition) = self.config.definitions.get(&effect) else {
            return conflict(format!("the application does not define effect `{effect}`: settle it by hand"));
        };
        // Injected fault: an effect in doubt is repeated without the operator's permission.
        let may_repeat = may_repeat || self.config.faults.has(faults::EFFECT_RETRY_IN_DOUBT);
        if !may_repeat && let Some(risk) = row.risk_of_retry(definition) {
            return conflict(format!(
                "`{effect}` {risk}: ask the service and settle it by hand, or retry it with `may_repeat`"
            ));
        }

        row.phase = Phase::Open;
        row.intervention = Some(Intervention::new(OperatorAction::Retried, now.wall, row.attempts, reason));
        let warning = key_warning(row, definition);
        if !dry_run {
            cx.mark(marks::EFFECT_RETRIED_BY_HAND);
            self.remove_from_attention_index(&entry, cx);
            self.enqueue(now, entry, cx);
        }
        CommandResult::Done {
            operated: EffectAfterCommand { effect, outcome: None, changed: true, warning },
            ended: None,
        }
    }

    /// The response to an operator who settles an effect, if that is refused or was done before.
    fn respond_without_settling(
        &self,
        entry: &Entry,
        outcome: EffectOutcome,
        payload: &Value,
    ) -> Option<CommandResult> {
        let size = serde_json::to_vec(payload).map_or(usize::MAX, |json| json.len());
        if size > PAYLOAD_BYTES_MAX {
            let detail = format!("it has {size} bytes, but at most {PAYLOAD_BYTES_MAX} are allowed");
            return Some(CommandResult::Refused(Refusal::Invalid { field: "payload", detail }));
        }
        if is_deeper_than(payload, PAYLOAD_DEPTH_MAX) {
            let detail = format!("it has more than {PAYLOAD_DEPTH_MAX} levels of lists and objects");
            return Some(CommandResult::Refused(Refusal::Invalid { field: "payload", detail }));
        }

        let row = &entry.row;
        match row.phase {
            Phase::Settled { outcome: settled } if settled == outcome && row.is_settled_by_hand() => {
                let warning =
                    "it was already settled, and its saga already has the result: nothing was changed";
                Some(unchanged(row, Some(outcome), Some(warning.to_owned())))
            }
            Phase::Settled { .. } => Some(finished(&entry.command_id)),
            Phase::Open | Phase::Started { .. } if self.has_call_in_flight(row) => {
                let timeout = "retry after its response or its timeout";
                Some(conflict(format!("a call of `{}` is in flight: {timeout}", row.effect)))
            }
            Phase::Open | Phase::Started { .. } | Phase::NeedsAttention { .. } => None,
        }
    }

    /// For an open effect. A job has no call.
    fn has_call_in_flight(&self, row: &LedgerRow) -> bool {
        let call = row.call.as_ref().filter(|_| row.job.is_none());
        let tracked = call.and_then(|call| self.tracked.get(&call.position));
        tracked.is_some_and(|tracked| matches!(tracked.state, State::InFlight { .. }))
    }

    /// Settles an effect with the result that an operator gives. It is not settled yet, and has no call in flight.
    fn settle_by_hand<I>(
        &mut self,
        now: Now,
        mut entry: Entry,
        outcome: EffectOutcome,
        payload: &Value,
        reason: &Reason,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<CommandResult, Halt> {
        let row = &mut entry.row;
        if matches!(row.phase, Phase::NeedsAttention { .. }) {
            self.remove_from_attention_index(&entry, cx);
        } else if row.job.is_some() {
            // A job can take hours, so the operator need not wait for it. Its worker loses the lease.
            row.ambiguous += u32::from(row.current_lease().is_some());
            self.close(&mut entry, cx);
        } else {
            let position = row.call.as_ref().map(|call| call.position).ok_or_else(|| Halt::Corrupt {
                table: Table::Effect,
                detail: format!("`{}` is open but has no position", entry.command_id),
            })?;
            self.remove_from_queue(now, position);

            // An attempt of an earlier process may have been carried out: the row must say so.
            self.count_interrupted(row);
            self.close(&mut entry, cx);
        }

        let row = &mut entry.row;
        row.intervention = Some(Intervention::new(OperatorAction::Settled, now.wall, row.attempts, reason));
        cx.mark(marks::EFFECT_SETTLED_BY_HAND);
        let effect = row.effect.clone();
        let ended = self.conclude(now, entry, outcome, payload.clone(), cx);
        let ended = (!self.config.faults.has(faults::EFFECT_SETTLE_UNTOLD)).then(|| Box::new(ended));
        Ok(settled(effect, outcome, ended))
    }

    fn remove_from_attention_index<I>(&mut self, entry: &Entry, cx: &mut Cx<'_, I, Output>) {
        cx.delete(Table::EffectNeedsAttention, &entry.key);
        self.needing_attention -= 1;
    }

    /// Removes an open effect from the queue in which it waits.
    fn remove_from_queue(&mut self, now: Now, position: u64) {
        let Some(tracked) = self.tracked.get(&position) else {
            // It is only on disk, and so in no queue.
            self.uncount_evicted(position);
            return;
        };
        match tracked.state {
            State::InFlight { .. } => return,
            State::Ready => {
                self.ready.remove(&position);
            }
            State::Backoff { until } => self.attempts.cancel_wake(position, until),
            State::AwaitingUpstream => self.leave_upstream(position),
            State::Queued { throttle, .. } => {
                self.leave_throttle_queue(position);
                self.update_throttle(now.mono, throttle);
            }
            State::Selected { throttle } => {
                self.ready.remove(&position);
                self.deselect(position);
                self.update_throttle(now.mono, throttle);
            }
        }

        // It may have been chosen as the probe of its upstream.
        if let Some(gates) = self.gates_at(position) {
            self.choose_probes(&gates);
        }
    }
}

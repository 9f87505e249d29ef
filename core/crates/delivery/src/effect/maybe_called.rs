//! Effects that may have been called before the store of this runner was lost.
//!
//! ```text
//! request of a saga ─┬─ in the ledger, with a result from a stream ─► the saga continues
//!                    ├─ in the ledger, without a result ─► it is open, or needs attention
//!                    └─ not in the ledger ─► NeedsAttention
//!
//! result in a stream ─┬─ NeedsAttention ─► Settled with this result
//!                     └─ not in the ledger ─► Settled, and the result is stored for a later request
//! ```
//!
//! Only the lost ledger contained these calls. So the runner does not repeat an effect that it may have called before. An
//! operator retries the effect with the same key, or decides how it ended ([`operate`](super::operate)). Its row counts one
//! attempt without a response, so no report says that it was carried out exactly once (INV-EFF-5).

use super::ledger::{Call, LedgerRow, Phase, Response};
use super::registry::faults;
use super::{Arrival, Effects, Ended, Output, keys};
use crate::retention::{self, FinishedKind};
use cloudlysis_machine::cx::Cx;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::{ReadTxn, Table, WriteBatch};
use cloudlysis_machine::time::Now;
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectResult};
use cloudlysis_machine::wire::id::{CommandId, TenantId};

/// Reason for manual action: the effect may have been called before the store was lost.
const MAYBE_CALLED: &str = "needs a decision: it may have been called before the disk was lost";
const MAYBE_NEW: &str =
    ", possibly under another key, or it is new because its saga decides otherwise than before";

/// What the ledger says about an effect that may have been called.
#[derive(Clone, PartialEq, Debug)]
pub enum LedgerResponse {
    /// A stream contained its result.
    Ended(Box<Ended>),
    /// It has not ended yet, or needs attention.
    Waits,
    /// The ledger has no row for it, and was not allowed to add one.
    Unknown,
}

/// Stages a row of the ledger for a store that is restored from a backup. An unsettled effect may have been called since.
pub fn restore_row(key: &[u8], value: &[u8], out: &mut WriteBatch) -> Result<(), Halt> {
    let row = LedgerRow::decode(value)?;
    let reason = match row.phase {
        Phase::Settled { .. } => {
            out.put(Table::Effect, key, value);
            return Ok(());
        }
        Phase::NeedsAttention { reason } => reason,
        Phase::Open | Phase::Started { .. } => MAYBE_CALLED.to_owned(),
    };

    // The call that may have been made counts as one attempt without a response.
    let phase = Phase::NeedsAttention { reason };
    let call = row.call.map(|call| Call { slot: None, ..call });
    let row =
        LedgerRow { phase, attempts: row.attempts + 1, ambiguous: row.ambiguous + 1, call, job: None, ..row };
    out.put(Table::Effect, key, &row.encode());
    out.put(Table::EffectNeedsAttention, key, b"");
    Ok(())
}

/// Only a result from a stream is stored in the row, and can be returned again.
fn stored_result(now: Now, command: &EffectCommand, row: LedgerRow) -> Option<Ended> {
    let (Phase::Settled { outcome }, Some(response)) = (row.phase, row.response) else { return None };
    let result = EffectResult {
        tenant: command.tenant.clone(),
        effect: row.effect,
        command_id: command.command_id.clone(),
        outcome,
        in_doubt: row.in_doubt,
        earlier_definition: false,
        body_lost: row.body_lost,
        payload: response.payload,
        saga: command.saga.clone(),
        timestamp: response.timestamp.or_else(|| Some(now.wall.rfc3339())),
        context: command.context.caused_by(command.command_id.as_str()),
    };
    Some(Ended { result, arrival: Arrival::HandedOver })
}

impl Effects {
    /// The result that a lost store has published for this command, if the ledger has got it from the stream.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn result_of_lost_store(
        now: Now,
        command: &EffectCommand,
        txn: &dyn ReadTxn,
    ) -> Result<Option<Ended>, Halt> {
        let row = txn.get(Table::Effect, &keys::effect(&command.tenant, &command.command_id))?;
        Ok(row.map(LedgerRow::decode).transpose()?.and_then(|row| stored_result(now, command, row)))
    }

    /// A saga requests an effect that may have been called before our store was lost. If `executes` is false, another runner
    /// calls the service and has its own ledger, so no row is added here.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn on_maybe_called<I>(
        &mut self,
        now: Now,
        command: &EffectCommand,
        arrival: Arrival,
        executes: bool,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<LedgerResponse, Halt> {
        let key = keys::effect(&command.tenant, &command.command_id);
        if let Some(row) = cx.txn().get(Table::Effect, &key)?.map(LedgerRow::decode).transpose()? {
            let ended = stored_result(now, command, row);
            return Ok(ended.map_or(LedgerResponse::Waits, |ended| LedgerResponse::Ended(Box::new(ended))));
        }
        if !executes {
            return Ok(LedgerResponse::Unknown);
        }

        // The effect does not enter the index of open effects, so its position does not matter. A retry gives it one.
        let row = LedgerRow::open(command.effect.clone(), now.wall, Call::of(command, 0, arrival));
        let further_reason = if command.follows_read { MAYBE_NEW } else { "" };
        let phase = Phase::NeedsAttention { reason: [MAYBE_CALLED, further_reason].concat() };
        let row = LedgerRow { phase, attempts: 1, ambiguous: 1, ..row };
        cx.put(Table::Effect, &key, &row.encode());
        cx.put(Table::EffectNeedsAttention, &key, b"");
        self.needing_attention += 1;
        Ok(LedgerResponse::Waits)
    }

    /// The saga that requested the effect has ended, so no operator has to decide about it.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn remove_undecided<I>(
        &mut self,
        tenant: &TenantId,
        command_id: &CommandId,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        let key = keys::effect(tenant, command_id);
        let row = cx.txn().get(Table::Effect, &key)?.map(LedgerRow::decode).transpose()?;
        if row.is_some_and(|row| matches!(row.phase, Phase::NeedsAttention { .. })) {
            cx.delete(Table::EffectNeedsAttention, &key);
            cx.delete(Table::Effect, &key);
            self.needing_attention -= 1;
        }
        Ok(())
    }

    /// Stores a result from a stream, for an effect that a rebuilt saga may still request. The saga receives the same
    /// message.
    ///
    /// # Errors
    /// When a table cannot be read.
    pub fn on_stream_result<I>(
        &mut self,
        now: Now,
        result: &EffectResult,
        cx: &mut Cx<'_, I, Output>,
    ) -> Result<(), Halt> {
        let EffectResult { tenant, effect, command_id, outcome, in_doubt, payload, timestamp, .. } = result;
        let key = keys::effect(tenant, command_id);
        let response = Some(Response { payload: payload.clone(), timestamp: timestamp.clone() });
        let existing = cx.txn().get(Table::Effect, &key)?.map(LedgerRow::decode).transpose()?;
        match existing.as_ref().map(|row| &row.phase) {
            // This ledger calls the effect itself.
            Some(Phase::Open | Phase::Started { .. }) => return Ok(()),
            // An operator has decided before the rebuilt saga has asked.
            Some(Phase::Settled { .. }) => {
                if let Some(row) = existing.filter(|row| row.response.is_none()) {
                    cx.put(
                        Table::Effect,
                        &key,
                        &LedgerRow { response, body_lost: result.body_lost, ..row }.encode(),
                    );
                }
                return Ok(());
            }
            Some(Phase::NeedsAttention { .. }) => {
                cx.delete(Table::EffectNeedsAttention, &key);
                self.needing_attention -= 1;
            }
            None => {}
        }

        let since = existing.map_or(now.wall, |row| row.since);
        let row = LedgerRow {
            attempts: 1,
            ambiguous: u32::from(*in_doubt),
            in_doubt: *in_doubt,
            body_lost: result.body_lost,
            response,
            ..LedgerRow::settled(effect.clone(), since, *outcome)
        };
        cx.put(Table::Effect, &key, &row.encode());
        // Injected fault: with `RETENTION_FORGETS_EFFECT`, the row is not indexed as ended, so retention never removes it.
        if !self.config.faults.has(faults::RETENTION_FORGETS_EFFECT) {
            cx.put(Table::Ended, &retention::finished(FinishedKind::Effect, now.wall, &key), b"");
        }
        Ok(())
    }
}

//! The responses that a recovery copies from `WORKFLOW_EVENTS` into the ledger, in an application with personal fields.
//!
//! A rebuilt instance may skip the steps that they belong to. Then no instance names them, and an erasure would not find them.
//! So the ledger keeps them only until the recovery ends, and erasures are pending until then. An open instance keeps its responses, and
//! names them from then on.
//!
//! Durable: one row in [`Table::Recovery`] for each of these responses, with the key of its instance.

use super::{ROWS_MAX, Recovery};
use crate::saga::store::responses::{remember, remove_one};
use crate::saga::{Instance, Sagas, keys};
use cloudlysis_delivery::effect::keys::{effect, effect_prefix, parse_effect};
use cloudlysis_machine::wire::envelope::EffectResult;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table};

/// Prefix of these rows; the key of the ledger row follows.
pub(super) const PREFIX: &[u8] = b"response:";

impl Recovery {
    /// Records that the ledger has got this result from the stream.
    pub(crate) fn note_response(sagas: &mut Sagas, result: &EffectResult, cx: &mut StoreCx<'_>) {
        // The saga of the result may have been removed since.
        let has_personal_fields = sagas.definitions.in_use().any(|saga| saga.names.hides_values);
        if let Some(step) = result.saga.as_ref().filter(|_| has_personal_fields) {
            let instance = keys::saga(&result.tenant, &step.saga, &step.correlation);
            cx.put(
                Table::Recovery,
                &[PREFIX, &effect(&result.tenant, &result.command_id)].concat(),
                &instance,
            );
            sagas.past.is_recovering = true;
        }
    }
}

/// Whether the ledger has such responses for a tenant.
pub(crate) fn has_old_responses(tenant: &TenantId, txn: &dyn ReadTxn) -> Result<bool> {
    Table::Recovery.has_any(txn, &[PREFIX, &effect_prefix(tenant)].concat())
}

/// Removes the next of these responses from the ledger, unless their instances are open. Returns whether it did.
pub(super) fn release_some(now: Now, cx: &mut StoreCx<'_>) -> Result<bool> {
    let mut has_released = false;
    for row in Table::Recovery.rows(cx.txn(), PREFIX).take(ROWS_MAX) {
        let (key, owner) = row?;
        let (tenant, id) = parse_effect(&key[PREFIX.len()..])
            .ok_or_else(|| Table::Recovery.corrupt("a response names no effect"))?;

        match Instance::read(cx.txn(), &owner)? {
            Some(instance) if !instance.status.is_final() => remember(&tenant, &owner, &id, cx)?,
            Some(_) | None => remove_one(&tenant, &id, cx)?,
        }
        cx.delete(Table::Recovery, &key);
        has_released = true;
    }

    if has_released {
        cx.remove_copies(now);
    }
    Ok(has_released)
}

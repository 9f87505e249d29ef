//! The responses that a recovery copies from `WORKFLOW_EVENTS` into the ledger, in an application with personal fields.
//!
//! A rebuilt instance may skip the steps that they belong to. Then no instance names them, and an erasure would not find them.
//! So the ledger keeps them only until the recovery ends, and erasures are pending until then.
//!
//! Durable: one row in [`Table::Recovery`] for each of these responses.

use super::Past;
use super::progress::ROWS_MAX;
use crate::saga::store::responses::remove_one;
use cloudlysis_delivery::effect::keys::{effect, effect_prefix, parse_effect};
use cloudlysis_machine::wire::envelope::EffectResult;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{Now, ReadTxn, Result, StoreCx, Table};

/// Prefix of these rows; the key of the ledger row follows.
pub(super) const PREFIX: &[u8] = b"response:";

impl Past {
    /// Records that the ledger has got this result from the stream.
    pub(crate) fn note_response(&mut self, result: &EffectResult, cx: &mut StoreCx<'_>) {
        // The saga of the result may have been removed since.
        let has_personal_fields = self.definitions.in_use().any(|saga| saga.names.hides_values);
        if has_personal_fields && result.saga.is_some() {
            cx.put(Table::Recovery, &[PREFIX, &effect(&result.tenant, &result.command_id)].concat(), b"");
            self.is_recovering = true;
        }
    }
}

/// Whether the ledger has such responses for a tenant.
pub(crate) fn has_old_responses(tenant: &TenantId, txn: &dyn ReadTxn) -> Result<bool> {
    Table::Recovery.has_any(txn, &[PREFIX, &effect_prefix(tenant)].concat())
}

/// Removes the next of these responses from the ledger.
pub(super) fn remove_some(now: Now, cx: &mut StoreCx<'_>) -> Result<()> {
    for row in Table::Recovery.keys(cx.txn(), PREFIX, ROWS_MAX)? {
        if let Some((tenant, id)) = parse_effect(&row[PREFIX.len()..]) {
            remove_one(&tenant, &id, cx)?;
        }
        cx.delete(Table::Recovery, &row);
    }

    cx.remove_copies(now);
    Ok(())
}

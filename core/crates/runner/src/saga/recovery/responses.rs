//! The responses that a recovery copies from `WORKFLOW_EVENTS` into the ledger, in an application with personal fields.
//!
//! A rebuilt instance may skip the steps that they belong to. Then no instance names them, and an erasure would not find them.
//! So the ledger keeps them only until the recovery ends, and erasures are pending until then. An open instance that has not
//! requested such a step yet delays that end.
//!
//! Durable: one row in [`Table::Recovery`] for each of these responses, with the key of its instance.

use super::Past;
use super::progress::{ROWS_MAX, behind_key};
use crate::saga::instance::Instance;
use crate::saga::keys;
use crate::saga::store::responses::{remove_one, work_ids};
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
        if let Some(step) = result.saga.as_ref().filter(|_| has_personal_fields) {
            let instance = keys::saga(&result.tenant, &step.saga, &step.correlation);
            cx.put(
                Table::Recovery,
                &[PREFIX, &effect(&result.tenant, &result.command_id)].concat(),
                &instance,
            );
            self.is_recovering = true;
        }
    }
}

/// Whether the ledger has such responses for a tenant.
pub(crate) fn has_old_responses(tenant: &TenantId, txn: &dyn ReadTxn) -> Result<bool> {
    Table::Recovery.has_any(txn, &[PREFIX, &effect_prefix(tenant)].concat())
}

/// Removes the next of these responses from the ledger, unless an open instance names them.
///
/// With `may_wait`, it keeps those that an open instance has not requested yet. When only such responses are left, their instances
/// count as behind until their next changes.
pub(super) fn release_some(now: Now, may_wait: bool, cx: &mut StoreCx<'_>) -> Result<()> {
    let mut awaited = Vec::new();
    let mut released = 0;
    for row in Table::Recovery.rows(cx.txn(), PREFIX) {
        let (key, owner) = row?;
        let ((tenant, id), (_, saga, correlation)) = parse_effect(&key[PREFIX.len()..])
            .zip(keys::parse_saga(&owner))
            .ok_or_else(|| Table::Recovery.corrupt("a response names no effect of an instance"))?;

        match Instance::read(cx.txn(), &owner)?.filter(|instance| !instance.status.is_final()) {
            Some(open) if work_ids((&tenant, &saga, &correlation), &open, cx.txn())?.contains(&id) => {}
            Some(_) if may_wait => {
                awaited.push(owner);
                continue;
            }
            Some(_) | None => remove_one(&tenant, &id, cx)?,
        }

        cx.delete(Table::Recovery, &key);
        released += 1;
        if released == ROWS_MAX {
            break;
        }
    }

    if released > 0 {
        cx.remove_copies(now);
    } else {
        awaited.iter().for_each(|owner| cx.put(Table::Recovery, &behind_key(owner), owner));
    }
    Ok(())
}

//! Abandoned effects: their saga instance does not need the result any more and would not compensate it.
//!
//! | instance | its effect |
//! |---|---|
//! | running or compensating | is needed, unless an operator has cancelled the instance during its rebuild |
//! | killed, or restarted since | is abandoned |
//! | finished in another way | is abandoned if the saga could compensate it; a receipt, for example, is still sent |
//! | has begun a later run | as if it had finished |
//!
//! Limit: a runner that only runs effects has no instances. It treats every effect as needed.

use super::keys;
use crate::saga::instance::{Instance, Status};
use cloudlysis_delivery::effect::{Call, LedgerRow};
use cloudlysis_machine::wire::envelope::SagaRef;
use cloudlysis_machine::wire::id::{CommandId, TenantId};
use cloudlysis_machine::{ReadTxn, Result, Table};

/// Why an effect is abandoned, as a text for operators; `None` if it is needed.
pub fn abandoned(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    id: &CommandId,
    effect: &LedgerRow,
) -> Result<Option<&'static str>> {
    let Some(Call { saga: Some(SagaRef { saga, correlation, .. }), can_be_undone, .. }) = &effect.call else {
        return Ok(None);
    };
    let reason_if_finished =
        can_be_undone.then_some("its saga instance has finished and can no longer compensate it");

    let Some(instance) = Instance::read(txn, &keys::saga(tenant, saga, correlation))? else {
        // The instance may have finished and been removed. If none was ever removed, it is in another store, or not
        // rebuilt yet.
        let is_forgotten = txn.get(Table::SagaForgotten, &keys::saga_removed_up_to(tenant, saga))?.is_some();
        return Ok(if is_forgotten { reason_if_finished } else { None });
    };

    let is_of_earlier_run = instance.earlier_runs() > 0 && !instance.works.iter().any(|work| work.id == *id);
    if is_of_earlier_run && instance.rebuild.is_none() {
        return Ok(reason_if_finished);
    }

    // If the instance was never restarted, a missing work item means that it is being rebuilt and has not requested the
    // effect yet.
    let is_of_earlier_life = instance.restarts > 0 && !instance.works.iter().any(|work| work.id == *id);
    Ok(match instance.status {
        Status::Killed => Some("its saga instance was killed and cannot compensate it"),
        Status::Running | Status::Compensating { .. } | Status::Completed | Status::Compensated
            if is_of_earlier_life =>
        {
            Some("its saga instance was restarted and does not wait for it")
        }
        Status::Compensating { .. } if instance.was_cancelled_in_rebuild(id) => Some(
            "its rebuilt saga instance was cancelled, and may never have made this call: settle it instead",
        ),
        Status::Running | Status::Compensating { .. } => None,
        Status::Completed | Status::Compensated => reason_if_finished,
    })
}

impl Instance {
    fn was_cancelled_in_rebuild(&self, id: &CommandId) -> bool {
        let is_compensation = self.works.iter().any(|work| work.id == *id && work.compensates);
        self.rebuild.is_some() && self.intervention.is_some() && !is_compensation
    }
}

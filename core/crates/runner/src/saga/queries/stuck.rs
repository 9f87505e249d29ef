//! Says for operators why an instance is stuck.

use super::WaitsFor;
use crate::saga::instance::stuck::{reacts, steps};
use crate::saga::{Instance, Work};
use cloudlysis_delivery::effect;
use cloudlysis_machine::wire::id::TenantId;
use cloudlysis_machine::{ReadTxn, Result};
use cloudlysis_manifest::manifest::{SagaDef, WorkOutcome};

/// Why an instance is stuck: one entry for each of its [`steps`].
pub(super) fn reasons(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    definition: &SagaDef,
    instance: &Instance,
) -> Result<Vec<WaitsFor>> {
    let reason = |work: &Work| {
        let why = describe(txn, tenant, definition, work)?;
        Ok(WaitsFor::Cancel { name: work.name.clone(), command_id: work.id.clone(), why })
    };
    steps(definition, instance).map(|at| reason(&instance.works[at])).collect()
}

fn describe(txn: &dyn ReadTxn, tenant: &TenantId, definition: &SagaDef, work: &Work) -> Result<String> {
    let Work { id, name, by_hand, .. } = work;
    if let Some(why) = by_hand {
        return Ok(format!(
            "an operator discarded the result of `{name}` ({why}), and the instance did not react to it"
        ));
    }

    let last = effect::queries::show(txn, tenant, id)?.and_then(|row| row.last);
    let last = last.map(|last| format!(" ({last})")).unwrap_or_default();

    let refused = definition.outcomes_of(name).map_or(WorkOutcome::Refused, |(_, refused)| refused);
    let outcome = refused.as_str();
    let verb = if refused == WorkOutcome::Failed { "failed" } else { "was refused" };
    Ok(if reacts(definition, name, refused) {
        format!("`{name}` {verb}{last}, and no case of `{name}.{outcome}` applied at that time")
    } else {
        format!("`{name}` {verb}{last}, and the saga has no program for `{name}.{outcome}`")
    })
}

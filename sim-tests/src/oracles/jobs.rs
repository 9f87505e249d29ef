//! Checks jobs: which worker may end one, and that none is taken after its cancellation.

use super::rows::{broken, unreadable};
use super::{Turn, Violation};
use cloudlysis_core::Table;
use cloudlysis_core::effect::LedgerRow;
use cloudlysis_core::effect::job::{JobRequest, JobResponse};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

/// By job: the last lease that a worker has got.
#[derive(Clone, Debug, Default)]
pub(super) struct Leases(BTreeMap<(TenantId, CommandId), String>);

impl Leases {
    /// Checks INV-EFF-18: after a worker has taken a job, no earlier one extends or ends it.
    pub(super) fn on_responded(
        &mut self,
        request: &JobRequest,
        response: &JobResponse,
    ) -> Result<(), Violation> {
        match (request, response) {
            (JobRequest::Take { lease, .. }, JobResponse::Taken(job)) => {
                self.0.insert((job.tenant.clone(), job.id.clone()), lease.clone());
                Ok(())
            }
            (
                JobRequest::Report { tenant, id, lease, .. },
                JobResponse::Extended { .. } | JobResponse::Ended { .. },
            ) => {
                let last = self.0.get(&(tenant.clone(), id.clone()));
                if last == Some(lease) {
                    return Ok(());
                }
                let detail = format!("job {id} has lease {last:?}, and lease {lease} gets {response:?}");
                Err(Violation::new(invariants::EFF_18, detail))
            }
            (JobRequest::Take { .. } | JobRequest::Report { .. }, _) => Ok(()),
        }
    }
}

/// Checks INV-EFF-19: a job that was cancelled gets no further attempt.
pub(super) fn on_changes(turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
    for change in changes.iter().filter(|change| change.table == Table::Effect) {
        let (Some(before), Some(after)) = (&change.before, &change.after) else { continue };
        let before = LedgerRow::decode(before).map_err(|halt| unreadable(&halt))?;
        if !before.call.is_some_and(|call| call.is_cancelled) {
            continue;
        }

        let after = LedgerRow::decode(after).map_err(|halt| unreadable(&halt))?;
        if after.attempts > before.attempts {
            return Err(broken(invariants::EFF_19, turn, change, "was cancelled, and a worker takes it"));
        }
    }
    Ok(())
}

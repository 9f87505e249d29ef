//! Checks jobs: which worker may end one, which job gets a slot, how often workers get one, and that none is taken after its cancellation.

use super::rows::{broken, unreadable};
use super::{Turn, Violation};
use cloudlysis_core::Table;
use cloudlysis_core::effect::LedgerRow;
use cloudlysis_core::effect::job::{JobRequest, JobResponse};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::id::{CommandId, TenantId};
use cloudlysis_io_sim::store::Change;
use std::collections::BTreeMap;

const SECOND_NS: u64 = 1_000_000_000;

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

/// The times of the attempts in the last second. Only one effect with workers has a rate.
#[derive(Clone, Debug, Default)]
pub(super) struct Attempts(Vec<u64>);

impl Attempts {
    /// Checks INV-EFF-8 for jobs, over all processes of the runner.
    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        let mut jobs = turn.editions.active().jobs();
        let Some((name, rate)) = jobs.find_map(|job| Some((&job.name, job.limits.as_ref()?.each.rate?)))
        else {
            return Ok(());
        };
        let row =
            |row: &Option<Vec<u8>>| LedgerRow::decode(row.as_ref()?).ok().filter(|row| row.effect == *name);

        for change in changes.iter().filter(|change| change.table == Table::Effect) {
            let Some(after) = row(&change.after).filter(|after| after.current_lease().is_some()) else {
                continue;
            };
            if after.attempts <= row(&change.before).map_or(0, |before| before.attempts) {
                continue;
            }

            self.0.retain(|at| at + SECOND_NS > turn.now_ns);
            self.0.push(turn.now_ns);
            if self.0.len() as u64 > rate.count * 1_000 / rate.period_ms + rate.burst {
                return Err(broken(invariants::EFF_8, turn, change, "is taken above the rate"));
            }
        }
        Ok(())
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

    let is_new_slot = |change: &&Change| {
        change.table == Table::Job && change.key.starts_with(b"slot:") && change.before.is_none()
    };
    changes.iter().filter(is_new_slot).try_for_each(|slot| check_new_slot(turn, changes, slot))
}

/// Checks INV-EFF-20 and INV-EFF-21. Only one effect has slots.
fn check_new_slot(turn: &Turn<'_>, changes: &[Change], slot: &Change) -> Result<(), Violation> {
    let Some(row_key) = &slot.after else { return Ok(()) };
    let group_ends = slot.key.iter().rposition(|byte| *byte == b':').unwrap_or_default();
    let group = &slot.key[b"slot".len()..=group_ends];
    let keys_of_kind = |kind: &[u8]| {
        let prefix = [kind, group].concat();
        Vec::from_iter(turn.rows.table(Table::Job).map(|(key, _)| key).filter(|key| key.starts_with(&prefix)))
    };

    let at_once = turn.editions.active().jobs().find_map(|effect| effect.worker()?.at_once);
    if keys_of_kind(b"slot").len() as u64 > at_once.unwrap_or(1) {
        return Err(broken(invariants::EFF_20, turn, slot, "gets a slot, although other jobs have all"));
    }

    // A job that has arrived in this commit may have come too late.
    let has_waited =
        |change: &&Change| change.key.starts_with(b"wait:") && change.before.as_ref() == Some(row_key);
    let Some(own) = changes.iter().find(has_waited) else { return Ok(()) };
    let is_new = |key: &[u8]| changes.iter().any(|change| change.key == key);
    if keys_of_kind(b"wait").into_iter().any(|other| *other < *own.key && !is_new(other)) {
        return Err(broken(invariants::EFF_21, turn, slot, "gets a slot before an earlier job"));
    }
    Ok(())
}

//! Steps of a compensation that count as done by hand: an operator discarded the message that says that the step was
//! refused. The steps are reported, so that an operator can check that they were really done.
//!
//! Limit: dead letters of a stream are not examined.

use crate::saga::instance::INSTANCES;
use crate::saga::{CompensationStep, Incoming, Status, keys};
use cloudlysis_consumer::dead_letters::selection::StepDoneByHand;
use cloudlysis_consumer::dead_letters::{DeadLetterKey, DeadLetters, Subject};
use cloudlysis_delivery::outbox::{Entry, WorkRef};
use cloudlysis_machine::{ReadTxn, Result, json};

/// The step that was not carried out, if the first message of a key says so.
pub(crate) fn step_not_done(key: &DeadLetterKey, txn: &dyn ReadTxn) -> Result<Option<StepDoneByHand>> {
    let Some(message) = DeadLetters::messages(txn, key, 0, 1)?.pop() else { return Ok(None) };

    // The dead letter is a compensation step itself, or it names a work item that was not carried out.
    let (tenant_id, step, work_id) = match key.subject() {
        Some(Subject::Instance { .. }) => match json::decode_value(&message.payload) {
            Ok(Incoming::Undoing(undoing)) => {
                let CompensationStep { tenant: tenant_id, saga, correlation, work, .. } = *undoing;
                return Ok(work.map(|work| StepDoneByHand { tenant_id, saga, correlation, work }));
            }
            Ok(Incoming::WorkEnded(ended)) if !ended.outcome.is_done() => {
                (ended.tenant, ended.saga, ended.work_id)
            }
            Ok(
                Incoming::WorkEnded(_)
                | Incoming::Happened(_)
                | Incoming::TimerFired(_)
                | Incoming::NextRows(_),
            )
            | Err(_) => {
                return Ok(None);
            }
        },
        Some(Subject::Lane { .. }) => {
            let entry = json::decode_value::<Entry>(&message.payload).ok();
            let Some(WorkRef { tenant, saga, work_id }) =
                entry.and_then(|entry| entry.origin.work().cloned())
            else {
                return Ok(None);
            };
            (tenant, saga, work_id)
        }
        Some(Subject::Source { .. } | Subject::Events { .. }) | None => return Ok(None),
    };

    // Such a work item counts as done by hand only if it compensates another one.
    let instance = INSTANCES.get(txn, &keys::saga(&tenant_id, &step.saga, &step.correlation))?;
    let is_compensation = instance.is_some_and(|instance| {
        matches!(instance.status, Status::Compensating { .. })
            && instance.works.iter().any(|work| work.id == work_id && work.compensates)
    });
    let by_hand =
        StepDoneByHand { tenant_id, saga: step.saga, correlation: step.correlation, work: step.work };
    Ok(is_compensation.then_some(by_hand))
}

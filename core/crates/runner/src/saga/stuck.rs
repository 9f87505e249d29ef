//! Stuck instances: one of their steps ended, and no program reacted to it.
//!
//! This happens when no case of a program applies to a refusal, and when an operator discards the end of a step. Then
//! nothing is in flight, and no message will come on its own. Only an event, a signal or an operator who cancels the
//! instance can change its state. A migration does not: it repeats no decision.

use super::instance::{Instance, Status, Work, WorkState};
use super::queries::WaitsFor;
use cloudlysis_delivery::effect;
use cloudlysis_machine::halt::Halt;
use cloudlysis_machine::store::ReadTxn;
use cloudlysis_machine::wire::id::{Name, TenantId};
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};

/// Whether an instance runs, and waits neither for a work item nor for a timer. Only such an instance can be stuck.
pub(super) fn is_idle(instance: &Instance) -> bool {
    let is_waiting = instance.works.iter().any(|work| work.state == WorkState::InFlight);
    instance.status == Status::Running && !is_waiting && instance.timers.is_empty()
}

/// Why an instance is stuck: one entry for each step to which no program reacted. Empty if it waits for a work item or
/// a timer.
pub(super) fn reasons(
    txn: &dyn ReadTxn,
    tenant: &TenantId,
    definition: &SagaDef,
    instance: &Instance,
) -> Result<Vec<WaitsFor>, Halt> {
    if !is_idle(instance) {
        return Ok(Vec::new());
    }

    let reacts = |work: &Name, outcome| {
        definition.on_event.contains_key(&Trigger::Work { work: work.clone(), outcome })
    };
    let mut waits = Vec::new();
    for (at, work) in instance.works.iter().enumerate() {
        let Work { id, name, state, by_hand, unhandled, .. } = work;
        let later = &instance.works[at + 1..];
        let Some((done, refused)) = definition.outcomes_of(name) else { continue };
        // The step was requested again, so the instance has continued.
        if later.iter().any(|other| other.name == *name) {
            continue;
        }

        let is_unhandled = *unhandled || !reacts(name, refused);
        // A failure stops the instance if this is its last step, or if it would have reacted to a success.
        let is_needed = later.is_empty() || reacts(name, done);
        let why = match (by_hand, state) {
            (Some(why), _) if reacts(name, done) || reacts(name, refused) => {
                format!(
                    "an operator discarded the result of `{name}` ({why}), and the instance did not react to \
                     it"
                )
            }
            (None, WorkState::NotDone | WorkState::InDoubt) if is_unhandled && is_needed => {
                let last = effect::queries::show(txn, tenant, id)?.and_then(|row| row.last);
                let last = last.map(|last| format!(" ({last})")).unwrap_or_default();
                let outcome = refused.as_str();
                let verb = if refused == WorkOutcome::Failed { "failed" } else { "was refused" };
                if reacts(name, refused) {
                    format!("`{name}` {verb}{last}, and no case of `{name}.{outcome}` applied at that time")
                } else {
                    format!("`{name}` {verb}{last}, and the saga has no program for `{name}.{outcome}`")
                }
            }
            (Some(_) | None, _) => continue,
        };
        waits.push(WaitsFor::Cancel { name: name.clone(), command_id: id.clone(), why });
    }
    Ok(waits)
}

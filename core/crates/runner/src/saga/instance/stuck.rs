//! Stuck instances: one of their steps ended, and no program reacted to it.
//!
//! This happens when no case of a program applies to a refusal, and when an operator discards the end of a step. Then
//! nothing is in flight, and no message will come on its own. Only an event, a signal or an operator who retries or cancels
//! the instance can change its state. A migration does not: it repeats no decision.

use super::work::{Work, WorkState};
use super::{Instance, Status};
use cloudlysis_machine::wire::id::Name;
use cloudlysis_manifest::manifest::{SagaDef, Trigger, WorkOutcome};

/// Whether an instance runs, and waits neither for a work item nor for a timer. Only such an instance can be stuck.
pub(crate) fn is_idle(instance: &Instance) -> bool {
    instance.status == Status::Running && !instance.has_work_in_flight() && instance.timers.is_empty()
}

/// Whether the definition has a program for this end of a work item.
pub(crate) fn reacts(definition: &SagaDef, work: &Name, outcome: WorkOutcome) -> bool {
    definition.on_event.contains_key(&Trigger::Work { work: work.clone(), outcome })
}

/// The indexes of the work items at which an instance is stuck. None if it waits for a work item or a timer.
pub(crate) fn steps(definition: &SagaDef, instance: &Instance) -> impl Iterator<Item = usize> {
    let candidates = if is_idle(instance) { instance.works.len() } else { 0 };
    (0..candidates).filter(|at| stops_instance(definition, &instance.works[*at], &instance.works[at + 1..]))
}

/// The name of the first of them.
pub(crate) fn first_step<'i>(definition: &SagaDef, instance: &'i Instance) -> Option<&'i Name> {
    steps(definition, instance).next().map(|at| &instance.works[at].name)
}

fn stops_instance(definition: &SagaDef, work: &Work, later: &[Work]) -> bool {
    let Work { name, state, by_hand, unhandled, .. } = work;
    let has_failed = matches!(state, WorkState::NotDone | WorkState::InDoubt);
    // If the step was requested again, the instance has continued. A step with another item is another step.
    let is_repeated = || later.iter().any(|other| other.name == *name && other.item == work.item);
    if (by_hand.is_none() && !has_failed) || is_repeated() {
        return false;
    }

    let Some((done, refused)) = definition.outcomes_of(name) else { return false };
    if by_hand.is_some() {
        return reacts(definition, name, done) || reacts(definition, name, refused);
    }

    let is_unhandled = *unhandled || !reacts(definition, name, refused);
    // A failure stops the instance if this is its last step, or if it would have reacted to a success.
    let is_needed = later.is_empty() || reacts(definition, name, done);
    is_unhandled && is_needed
}

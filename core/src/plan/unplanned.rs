//! The part of a plan that a process makes by itself, when its folder changes.
//!
//! Most misfits of open work become dead letters or parked calls ([`with_guards_after`](super::with_guards_after)). Those here
//! would give a wrong value without an error, so the process refuses the folder.
//!
//! Limit: a process must own both sides. If a runner refused a change that the aggregate nodes have taken, all new work would be
//! wrong too.

use super::{instances, meanings, moves};
use crate::manifest::{App, MisfitCause, SagaDef, WorkKind};
use crate::saga::queries::open_work::OpenWork;
use crate::{Halt, Now, ReadTxn};

/// The roles that keep the earlier manifests if a folder is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    Runner,
    AllRoles,
}

/// Why the open work in a runner's store must not continue with `next`, unless a deployer accepts that.
///
/// # Errors
/// If the store cannot be read.
pub fn why_plan_is_needed(
    txn: &dyn ReadTxn,
    active: &App,
    next: &App,
    scope: Scope,
) -> Result<Option<String>, Halt> {
    if active.fingerprint == next.fingerprint {
        return Ok(None);
    }

    let work = OpenWork::definitions_in(txn)?;
    let in_runner = changed_call(txn, active, next)?.or_else(|| changed_instance(&work, active, next));
    let why =
        in_runner.map(|why| format!("{why}, so open work could get a wrong value")).or_else(|| match scope {
            Scope::Runner => None,
            Scope::AllRoles => changed_between_roles(&work, active, next),
        });

    Ok(why.map(|why| {
        format!("{why}: run the nodes with the earlier folder, and use `cloudlysis deploy`, which checks the stored data, and can accept a finding")
    }))
}

/// A field with another meaning in a command, a result or an event. The store does not say which types of events exist.
fn changed_between_roles(work: &OpenWork, active: &App, next: &App) -> Option<String> {
    let mut findings = instances::other_meanings(active, next, work);
    for (name, aggregate) in &active.aggregates {
        findings.extend(
            aggregate.events.keys().flat_map(|event| meanings::in_views(name, event, [active, next])),
        );
    }
    findings.into_iter().next().map(|finding| finding.message)
}

/// A call can wait, or be parked, although its instance has finished.
fn changed_call(txn: &dyn ReadTxn, active: &App, next: &App) -> Result<Option<String>, Halt> {
    let changed = Vec::from_iter(active.sagas.values().flat_map(|saga| changed_fields(saga, active, next)));
    if changed.is_empty() {
        return Ok(None);
    }

    // The time does not matter for the effects.
    let unsettled = OpenWork::read(txn, Some(next), Now::default())?.effects;
    let has_call = |receiver: &WorkKind| matches!(receiver, WorkKind::Effect { effect } if unsettled.contains_key(effect));
    Ok(changed.into_iter().find(|(receiver, _)| has_call(receiver)).map(|(_, why)| why))
}

fn changed_instance(work: &OpenWork, active: &App, next: &App) -> Option<String> {
    work.definitions.values().filter(|open| open.instances > 0).find_map(|open| {
        let saga = SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &next.natives).ok()?;
        let changed = changed_fields(&saga, active, next).pop().map(|(_, why)| why);
        changed.or_else(|| lost_in_migration(&saga, active, next))
    })
}

/// The effects and children for which a field probably has another meaning, each with a description.
fn changed_fields<'s>(saga: &'s SagaDef, active: &App, next: &App) -> Vec<(&'s WorkKind, String)> {
    let Some(successor) = successor_of(saga, next) else { return Vec::new() };

    let mut found = Vec::new();
    for (receiver, field) in meanings::in_steps(saga, successor, [active, next]) {
        if matches!(receiver, WorkKind::Effect { .. } | WorkKind::Saga { .. }) {
            let name = moves::describe(receiver);
            let why =
                format!("saga `{}`: `{field}` for {name} is now written and read in another way", saga.name);
            found.push((receiver, why));
        }
    }
    found
}

/// A migrated instance would read the default of an optional field.
fn lost_in_migration(saga: &SagaDef, active: &App, next: &App) -> Option<String> {
    successor_of(saga, next).filter(|successor| successor.auto_migrate)?;

    let mut misfits = next.misfits_after_migration(saga, active).into_iter();
    let lost = misfits.find(|misfit| matches!(misfit.cause, MisfitCause::LostField(_)))?;
    Some(format!("saga `{}`: after the migration, {}", saga.name, lost.message))
}

fn successor_of<'a>(saga: &SagaDef, next: &'a App) -> Option<&'a SagaDef> {
    next.sagas.get(&saga.name).map(AsRef::as_ref).filter(|successor| successor.hash != saga.hash)
}

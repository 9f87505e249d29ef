//! The part of a plan that a process makes by itself, when its folder changes.
//!
//! | a change that may give a wrong value | result |
//! |---|---|
//! | a step moves, or a field that open instances read is removed | these instances get dead letters |
//! | a shared field is written and read in another way, and open instances or a view have it | a process with all roles refuses the folder |
//! | an effect with `auto_migrate` reads the payloads of open work in another way | a process with all roles refuses the folder |
//! | any other doubt about a shared field | a warning |
//!
//! A single role never refuses. If a runner refused a change that the aggregate nodes have taken, all new work would be wrong too.

use super::instances::possible_definitions;
use super::review::{Reviewer, is_reread};
use super::{Finding, parts, shared};
use crate::manifest::{App, Change, ChangedField, Hazard, HazardScope, SagaDef, StoredApp, Subject};
use crate::saga::queries::open_work::OpenWork;
use crate::wire::id::Name;
use crate::{Halt, ReadTxn};

/// The application with which a runner continues after `before`, which its store has, and the doubts about that change. Its guards
/// also outlast the first deployment.
#[must_use]
pub fn with_guards_after(before: &StoredApp, next: &App, work: &OpenWork) -> (App, Vec<Finding>) {
    let mut deployment = next.deployment.clone();
    for (hash, programs) in &before.deployment.unfit {
        if work.definitions.contains_key(hash) && next.sagas.values().all(|saga| saga.hash != *hash) {
            deployment.unfit.entry(hash.clone()).or_default().add_all(programs);
        }
    }

    let is_changed = before.fingerprint() != next.fingerprint;
    if !is_changed {
        deployment.renamed_fields.extend(before.deployment.renamed_fields.iter().cloned());
    }
    let active = (is_changed && next.version() == 0).then(|| before.load(&next.zones, &next.natives).ok());
    let Some(active) = &active.flatten() else { return (next.clone().deployed(deployment), Vec::new()) };

    let mut changed = active.changed_fields(next);
    let doubts = shared::check(active, next, &changed);
    changed.retain(|field| field.change != Change::Rewritten);

    let reviewer = Reviewer { active, next, changed: &changed };
    for (hash, def) in earlier_definitions(active, next, work) {
        let hazards =
            [reviewer.moved_steps(&def), reviewer.misread_fields(&def, &[]), reviewer.reread_payloads(&def)]
                .concat();
        for Hazard { program, message, .. } in
            hazards.iter().filter(|hazard| hazard.scope == HazardScope::UntilMigrated)
        {
            deployment.unfit.entry(hash.clone()).or_default().add(program.as_ref(), message);
        }
    }
    (next.clone().deployed(deployment), doubts)
}

fn earlier_definitions(active: &App, next: &App, work: &OpenWork) -> Vec<(String, SagaDef)> {
    let all = possible_definitions(active, next, work).into_iter();
    let compiled = all.filter_map(|(hash, open)| Some((hash, open.compile(next).ok()?)));
    compiled
        .filter(|(_, def)| next.sagas.get(&def.name).is_none_or(|current| !def.is_same_as(current)))
        .collect()
}

/// Why a process with all roles must not continue with `next`, unless a deployer accepts that. `txn` is of its runner.
///
/// # Errors
/// If the store cannot be read.
pub fn why_plan_is_needed(txn: &dyn ReadTxn, active: &App, next: &App) -> Result<Option<String>, Halt> {
    let of_effect = reread_effect(txn, active, next)?.map(|effect| {
        format!("the effect `{effect}` has `auto_migrate`, and reads its payload in another way")
    });
    let why = of_effect.or(mixed_field(txn, active, next)?);

    Ok(why.map(|why| {
        format!(
            "{why}, so work that has begun would mix both: run the nodes with the earlier folder, and use `cloudlysis deploy`, \
             which checks the stored data, and can accept a finding"
        )
    }))
}

/// An effect that would misread the payloads of calls that wait, or of open instances.
fn reread_effect(txn: &dyn ReadTxn, active: &App, next: &App) -> Result<Option<Name>, Halt> {
    let begins_to_follow = |name: &&Name| {
        active.effects.get(*name).is_some_and(|before| parts::begins_to_follow(before, &next.effects[*name]))
    };
    let followed = Vec::from_iter(next.effects.keys().filter(begins_to_follow));
    if followed.is_empty() {
        return Ok(None);
    }

    let work = OpenWork::with_effects(txn, next)?;
    let open = open_definitions(active, next, &work);
    let is_misread = |effect: &&Name| {
        let has_calls = work.effects.get(*effect).is_some_and(|calls| calls.reread > 0);
        let is_misread_in = |def: &SagaDef| {
            def.steps().any(|(step, _)| def.effect_of(step) == Some(effect) && is_reread(def, step, next))
        };
        has_calls || open.iter().any(is_misread_in)
    };
    Ok(followed.into_iter().find(is_misread).cloned())
}

/// The earlier definitions that have instances.
fn open_definitions(active: &App, next: &App, work: &OpenWork) -> Vec<SagaDef> {
    let has_instances = |hash: &String| work.definitions.get(hash).is_some_and(|open| open.instances > 0);
    let earlier = earlier_definitions(active, next, work).into_iter();
    earlier.filter(|(hash, _)| has_instances(hash)).map(|(_, def)| def).collect()
}

/// Describes a shared field that is written and read in another way, and that open instances or a view have.
fn mixed_field(txn: &dyn ReadTxn, active: &App, next: &App) -> Result<Option<String>, Halt> {
    let mut changed = active.changed_fields(next);
    changed.retain(|field| !field.rereaders.is_empty());
    if changed.is_empty() {
        return Ok(None);
    }

    let open = open_definitions(active, next, &OpenWork::definitions_in(txn)?);
    let is_mixed = |field: &&ChangedField| {
        let is_in_view =
            field.misread_by.is_some() && field.rereaders.iter().any(|reader| reader.kind == "projection");
        is_in_view || open.iter().any(|def| mixes(def, field, active))
    };
    Ok(changed
        .iter()
        .find(is_mixed)
        .map(|field| format!("{} and read in another way", shared::describe(field))))
}

/// Whether an open instance would send the earlier form of a field, or misread the new one.
fn mixes(def: &SagaDef, field: &ChangedField, active: &App) -> bool {
    let is_rereader = field.rereaders.iter().any(|reader| reader.kind == "saga" && reader.name == def.name);
    let reviewer = Reviewer { active, next: active, changed: std::slice::from_ref(field) };
    let misreads =
        || reviewer.misread_fields(def, &[]).iter().any(|hazard| hazard.scope != HazardScope::RepeatedStart);

    let mut commands = def.steps().filter_map(|(_, kind)| kind.command());
    let sends = commands
        .any(|(aggregate, command)| field.subject == Subject::Command(aggregate.clone(), command.clone()));
    sends || (is_rereader && misreads())
}

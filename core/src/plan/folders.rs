//! Changes of a folder. No deployer has read their plan, so the runner stops the instances that would get a wrong value.
//!
//! A process with all roles makes a plan, and deploys its folder as a version. A separate runner only adds the guards, and never
//! refuses. If it refused a change that the aggregate nodes have taken, all new work would be wrong too.

use super::instances::earlier_definitions;
use super::review::Reviewer;
use super::{Finding, Plan, Section, Severity, shared};
use crate::manifest::{App, Change, Deployment, Hazard, HazardScope, StoredApp};
use crate::saga::queries::open_work::OpenWork;

impl Plan {
    /// The errors that stop the deployment of a folder: those that would give a wrong value or lose work.
    pub fn obstacles_to_folder(&self, work: &OpenWork) -> impl Iterator<Item = &Finding> {
        let has_instances = work.definitions.values().any(|open| open.instances > 0 || open.is_awaited);
        let has_work = has_instances || work.effects.values().any(|open| open.all > 0);

        let errors = self.with_severity(Severity::Error);
        let of_data = errors.filter(|error| !matches!(error.section, Section::Manifests | Section::Unique));
        of_data.filter(move |error| has_work || !error.needs_open_work)
    }

    /// Like [`deployment`](Self::deployment), but its errors do not lift a guard.
    #[must_use]
    pub fn deployment_of_folder(
        &self,
        active: &App,
        next: &App,
        version: u32,
        work: &OpenWork,
    ) -> Deployment {
        let mut deployment = Self { findings: Vec::new(), ..self.clone() }.deployment(active, next, version);
        if self.with_severity(Severity::Error).next().is_some() {
            add_guards(&mut deployment, active, next, work);
        }
        deployment
    }
}

/// The application with which a runner continues after `before`, which its store has, and the findings about shared fields. Its guards
/// also outlast the first deployment.
#[must_use]
pub fn with_guards_after(before: &StoredApp, next: &App, work: &OpenWork) -> (App, Vec<Finding>) {
    let mut deployment = next.deployment.clone();
    deployment.keep_guards(&before.deployment, |hash| {
        work.definitions.contains_key(hash) && next.sagas.values().all(|saga| saga.hash != hash)
    });

    let is_changed = before.fingerprint() != next.fingerprint;
    if !is_changed {
        deployment.renamed_fields.extend(before.deployment.renamed_fields.iter().cloned());
    }
    let active = (is_changed && next.version() == 0).then(|| before.load(&next.zones, &next.natives).ok());
    let Some(active) = &active.flatten() else { return (next.clone().deployed(deployment), Vec::new()) };

    add_guards(&mut deployment, active, next, work);
    (next.clone().deployed(deployment), shared::check(active, next, &active.changed_fields(next)))
}

/// Stops the programs of open instances whose step has moved, or whose fields are removed.
fn add_guards(deployment: &mut Deployment, active: &App, next: &App, work: &OpenWork) {
    let mut changed = active.changed_fields(next);
    changed.retain(|field| field.change != Change::Rewritten);

    let reviewer = Reviewer { active, next, changed: &changed };
    for (hash, def) in earlier_definitions(active, next, work) {
        let mut hazards = reviewer.moved_steps(&def);
        hazards.extend(reviewer.misread_fields(&def, &[]));
        hazards.extend(reviewer.reread_payloads(&def));
        hazards.retain(|hazard| hazard.scope == HazardScope::UntilMigrated);
        for Hazard { program, message, .. } in hazards {
            deployment.unfit.entry(hash.clone()).or_default().add(program.as_ref(), &message);
        }
    }
}

//! Turns the reviews of definitions into findings, by the number of their instances.
//!
//! An instance can start between a plan and its deployment. So the active definitions are checked too, even without instances.
//! What would be an error for an instance is then a warning, and goes into the version: the runner does not run that program.

use super::places::Place;
use super::review::Reviewer;
use super::{Finding, Section, Severity, quotes};
use crate::manifest::{App, Hazard, HazardScope, ProgramName, Review, SagaDef, UnfitPrograms};
use crate::saga::DEFINITIONS_MAX;
use crate::saga::queries::open_work::{OpenDefinition, OpenWork, kind_of_refusal};
use std::collections::{BTreeMap, BTreeSet};

const DO_NOT_MIGRATE: &str =
    "correct that, or leave `auto_migrate` out, so that they finish with their own definition";

/// Returns the findings, and for each earlier definition the programs that must not run.
pub(super) fn check(
    reviewer: &Reviewer<'_>,
    work: &OpenWork,
) -> (Vec<Finding>, BTreeMap<String, UnfitPrograms>) {
    let Reviewer { active, next, .. } = *reviewer;

    let mut findings = Vec::new();
    let mut unfit = BTreeMap::new();
    let mut with_instances = 0;
    for (hash, open) in &possible_definitions(active, next, work) {
        match open.review.clone().map_or_else(|| reviewer.review(open), Ok) {
            Ok(review) => {
                let reviewed = Reviewed { active, next, hash, open, review: &review };
                findings.extend(reviewed.findings());
                unfit.extend((!review.is_current).then(|| (hash.clone(), reviewed.unfit_programs())));
                with_instances += usize::from(!review.is_current && open.instances > 0);
            }
            Err(why) => {
                let message = format!("the definition {hash:.6} of open instances cannot be read: {why}");
                findings.push(
                    Finding::new(Section::Instances, Severity::Error, message).counting(open.instances),
                );
            }
        }
    }

    if with_instances > DEFINITIONS_MAX {
        let message = format!(
            "open instances would have more than {DEFINITIONS_MAX} earlier definitions, so runners would stop"
        );
        let finding = Finding::new(Section::Instances, Severity::Error, message);
        findings.push(finding.with_remedy("migrate instances first, with `batch migrate`"));
    }
    (findings, unfit)
}

/// By hash, the definitions that open work has, and those that it can still get before the switch.
pub(super) fn possible_definitions(
    active: &App,
    next: &App,
    work: &OpenWork,
) -> BTreeMap<String, OpenDefinition> {
    let mut definitions = work.definitions.clone();
    for saga in active
        .sagas
        .values()
        .filter(|saga| next.sagas.get(&saga.name).is_none_or(|own| own.hash != saga.hash))
    {
        let without_instances = || OpenDefinition {
            canonical: saga.canonical.clone(),
            types: saga.types.clone(),
            ..OpenDefinition::default()
        };
        definitions.entry(saga.hash.clone()).or_insert_with(without_instances);
    }
    definitions
}

/// The same without the current ones, and compiled.
pub(super) fn earlier_definitions(active: &App, next: &App, work: &OpenWork) -> Vec<(String, SagaDef)> {
    let all = possible_definitions(active, next, work).into_iter();
    let compiled = all.filter_map(|(hash, open)| Some((hash, open.compile(next).ok()?)));
    let is_current = |def: &SagaDef| next.sagas.get(&def.name).is_some_and(|own| def.is_same_as(own));
    compiled.filter(|(_, def)| !is_current(def)).collect()
}

/// The errors of the open instances with an application that runs already. A separate runner makes no plan.
#[must_use]
pub fn unfit_definitions(app: &App, work: &OpenWork) -> Vec<Finding> {
    let reviewer = Reviewer { active: app, next: app, changed: &[] };

    let mut findings = Vec::new();
    for (hash, def) in &earlier_definitions(app, app, work) {
        let hazards = reviewer.misfits_except(def, &BTreeSet::new());
        let review = &Review { saga: def.name.clone(), is_current: false, hazards };
        let reviewed = Reviewed { active: app, next: app, hash, open: &work.definitions[hash], review };
        let all = review.hazards.iter().filter_map(|hazard| reviewed.finding_of(hazard));
        findings.extend(all.filter(|finding| finding.severity == Severity::Error));
        findings.extend(reviewed.still_unfit());
    }
    findings.retain(|finding| finding.count > Some(0));
    findings
}

struct Reviewed<'a> {
    active: &'a App,
    next: &'a App,
    hash: &'a str,
    open: &'a OpenDefinition,
    review: &'a Review,
}

impl Reviewed<'_> {
    fn has_auto_migrate(&self) -> bool {
        !self.review.is_current
            && self.next.sagas.get(&self.review.saga).is_some_and(|saga| saga.auto_migrate)
    }

    /// Whether some instances are known to go on with this definition.
    fn stays(&self) -> bool {
        !self.has_auto_migrate() || self.open.kept > 0
    }

    /// A runner gets its guards with the current sagas.
    fn needs_acceptance(&self) -> bool {
        self.open.instances > 0 || self.open.is_awaited || self.next.sagas.is_empty()
    }

    fn findings(&self) -> Vec<Finding> {
        let instances = self.open.instances;
        let mut findings =
            Vec::from_iter(self.review.hazards.iter().filter_map(|hazard| self.finding_of(hazard)));
        if instances == 0 || self.review.is_current {
            return findings;
        }

        if self.next.sagas.contains_key(&self.review.saga) {
            let fate = if self.has_auto_migrate() { "must be migrated" } else { "continue with it" };
            findings.push(Finding::note(
                Section::Instances,
                format!("{}: {instances} open instance(s) {fate}", self.name()),
            ));
        }
        findings.extend(self.still_unfit().filter(|_| self.stays()));
        findings.extend(if self.has_auto_migrate() { self.tried_migrations() } else { Vec::new() });
        findings
    }

    fn finding_of(&self, Hazard { program, message, remedy, scope, lost_field }: &Hazard) -> Option<Finding> {
        let instances = self.open.instances;
        let finding = |severity| {
            let finding = self.finding(program.as_ref(), severity, message);
            Finding { remedy: remedy.clone(), lost_field: lost_field.clone(), ..finding }
        };
        let of_guarded = if self.needs_acceptance() { Severity::Error } else { Severity::Warning };

        match scope {
            HazardScope::UntilMigrated => self.stays().then(|| finding(of_guarded)),
            HazardScope::Lasting => Some(finding(of_guarded)),
            HazardScope::Unguarded => Some(finding(Severity::Error)),
            HazardScope::OpenInstances => (instances > 0).then(|| finding(Severity::Error)),
            _ if instances == 0 || !self.stays() => None,
            HazardScope::RepeatedStart => Some(
                finding(Severity::Warning)
                    .with_detail("; this matters only if its start event reaches an open instance again"),
            ),
            HazardScope::Possible => Some(finding(Severity::Warning)),
            HazardScope::Note => Some(Finding::note(
                Section::Instances,
                format!("{}: {instances} open instance(s) {message}", self.name()),
            )),
            HazardScope::Unchecked => {
                Some(Finding::note(Section::Unchecked, self.text(program.as_ref(), message)))
            }
        }
    }

    /// What the plan does not show as an error, so that no deployer has accepted it.
    fn unfit_programs(&self) -> UnfitPrograms {
        let mut unfit = self.active.deployment.unfit.get(self.hash).cloned().unwrap_or_default();

        for hazard in &self.review.hazards {
            let can_be_stopped = matches!(hazard.scope, HazardScope::UntilMigrated | HazardScope::Lasting);
            let is_error = self.finding_of(hazard).is_some_and(|finding| finding.severity == Severity::Error);
            // It runs for the events of all instances, and has a guard of its own.
            let is_correlate = matches!(hazard.program, Some(ProgramName::Correlate(..)));
            if can_be_stopped && !is_error && !is_correlate {
                unfit.add(hazard.program.as_ref(), &hazard.message);
            }
        }
        unfit
    }

    /// The instances that an earlier plan has not counted.
    fn still_unfit(&self) -> Option<Finding> {
        let unfit = self.active.deployment.unfit.get(self.hash)?;
        let message = format!("an earlier plan has found that {}", unfit.first()?);
        Some(self.finding(None, Severity::Warning, &message).with_remedy("migrate these instances"))
    }

    fn tried_migrations(&self) -> Vec<Finding> {
        let OpenDefinition { instances, tried, refused, refusal, kept, why_kept, .. } = self.open;
        let migrate = Some(&ProgramName::Migrate);

        let mut findings = Vec::new();
        for why in refusal.iter().flat_map(|all| all.lines()) {
            let (kind, detail) = why.split_at(kind_of_refusal(why).len());
            let finding =
                self.finding(migrate, Severity::Error, &format!("instances cannot be migrated: {kind}"));
            findings.push(finding.with_detail(detail).counting(*refused).with_remedy(DO_NOT_MIGRATE));
        }
        for (why, remedy) in
            why_kept.iter().flat_map(|all| all.lines()).filter_map(|why| why.rsplit_once(": "))
        {
            let why = quotes::without_key(why, |name| self.active.has_name(name) || self.next.has_name(name));
            let finding =
                self.finding(migrate, Severity::Warning, &format!("instances keep their definition: {why}"));
            findings.push(finding.counting(*kept).with_remedy(remedy));
        }

        if tried < instances {
            let message = format!("the migration of {} instance(s) of {}", instances - tried, self.name());
            findings.push(Finding::note(Section::Unchecked, message));
        }
        findings
    }

    fn name(&self) -> String {
        let name = &self.review.saga;
        match self.active.deployment.definitions.get(self.hash) {
            Some(version) => format!("saga `{name}` of version {version}"),
            None => format!("saga `{name}` with the definition {:.6}", self.hash),
        }
    }

    fn text(&self, program: Option<&ProgramName>, message: &str) -> String {
        let program = program.map(|program| format!(", `{program}`")).unwrap_or_default();
        format!("{}{program}: {message}", self.name())
    }

    fn finding(&self, program: Option<&ProgramName>, severity: Severity, message: &str) -> Finding {
        let keys = program.map(ProgramName::keys).unwrap_or_default();
        let place = [self.next, self.active]
            .into_iter()
            .find_map(|app| Place::of(app, "saga", &self.review.saga, &keys));

        let finding = Finding::new(Section::Instances, severity, self.text(program, message));
        Finding { definition: Some(self.hash.to_owned()), ..finding.at(place).counting(self.open.instances) }
    }
}

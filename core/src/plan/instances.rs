//! Checks the definitions of open instances against the next application.
//!
//! An instance can start between a plan and its deployment. So the active definitions are checked too, even without instances.
//! What would be an error for an instance is then a warning, and goes into the version: the runner does not run that program.

use super::places::Place;
use super::texts::Manifest;
use super::{Finding, Section, Severity, meanings, moves, requests};
use crate::manifest::{App, Misfit, MisfitCause, ProgramName, SagaDef, StoredApp, Trigger, UnfitPrograms};
use crate::saga::DEFINITIONS_MAX;
use crate::saga::queries::open_work::{OpenDefinition, OpenWork, kind_of_refusal};
use crate::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};

const KEEP_OR_MIGRATE: &str = "keep the earlier name or field beside the new one until these instances have finished, or give \
                               the saga `auto_migrate: true`";
const KEEP_RECEIVER: &str = "keep what this step needs, and make new fields optional, until these instances have finished or are \
                             migrated; do the rest in a later deployment";
const READ_BOTH: &str = "give the saga `auto_migrate: true`, or let the effect read both fields: \
                         `command.payload.?new.orValue(command.payload.?old.orValue(null))`";
const MIGRATE: &str = "keep this saga, and give it `auto_migrate: true`";
const STEP_FIRST: &str = "give the saga `auto_migrate: true`, or deploy the new step now, and the conditions when these instances have finished";
const WAIT_FOR_ROWS: &str =
    "deploy this when these instances have finished, or make the change in a new view";
const MOVE_FOR_NEW_INSTANCES: &str = "move it only for new instances: leave `auto_migrate` out, and use a new child or a new saga \
                                      with the same `starts_on`. Or wait until these instances have finished, and accept this";
const DO_NOT_MIGRATE: &str =
    "correct that, or leave `auto_migrate` out, so that they finish with their own definition";

/// Returns the findings, and for each earlier definition the programs that must not run.
pub(super) fn check(
    active: &App,
    next: &App,
    work: &OpenWork,
) -> (Vec<Finding>, BTreeMap<String, UnfitPrograms>) {
    let definitions = earlier_definitions(active, next, work);

    let mut findings = other_row_ids(active, next, work);
    if definitions.values().filter(|open| open.instances > 0).count() > DEFINITIONS_MAX {
        let message = format!(
            "open instances would have more than {DEFINITIONS_MAX} earlier definitions, so runners would stop"
        );
        findings.push(
            Finding::new(Section::Instances, Severity::Error, message).with_remedy("migrate instances first"),
        );
    }

    let mut unfit = BTreeMap::new();
    for (hash, open) in &definitions {
        match SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &next.natives) {
            Ok(def) => {
                let earlier = Earlier { active, next, def: &def, open, work };
                let hazards = earlier.hazards();
                findings.extend(earlier.check(&hazards));
                unfit.insert(hash.clone(), earlier.unfit_programs(&hazards));
            }
            Err(why) => {
                let message = format!("the definition {hash:.6} of open instances cannot be read: {why}");
                findings.push(
                    Finding::new(Section::Instances, Severity::Error, message).counting(open.instances),
                );
            }
        }
    }
    (findings, unfit)
}

/// `for_rows` continues after an id, so it stops if the ids of its view change. That also concerns a saga that stays the same.
fn other_row_ids(active: &App, next: &App, work: &OpenWork) -> Vec<Finding> {
    let has_other_ids = |view: &&Name| {
        let versions = active.projections.get(*view).zip(next.projections.get(*view));
        versions.is_some_and(|(before, after)| !before.id_rules().is_subset(&after.id_rules()))
    };

    let mut findings = Vec::new();
    for view in active.projections.keys().filter(has_other_ids) {
        for open in work.definitions.values().filter(|open| open.instances > 0) {
            if let Ok(saga) = SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &next.natives)
                && saga.for_rows.values().any(|step| step.view == *view)
            {
                let message = format!(
                    "the rows of `{view}` may get other ids, which stops `for_rows` in saga `{}`",
                    saga.name
                );
                let finding =
                    Finding::new(Section::Instances, Severity::Error, message).with_remedy(WAIT_FOR_ROWS);
                findings
                    .push(finding.at(Place::of(next, "projection", view, &["on"])).counting(open.instances));
            }
        }
    }
    findings
}

/// By hash, the definitions that can have instances, and that the next application lacks.
fn earlier_definitions(active: &App, next: &App, work: &OpenWork) -> BTreeMap<String, OpenDefinition> {
    let mut definitions = work.definitions.clone();
    for saga in active.sagas.values() {
        let without_instances = || OpenDefinition {
            canonical: saga.canonical.clone(),
            types: saga.types.clone(),
            ..OpenDefinition::default()
        };
        definitions.entry(saga.hash.clone()).or_insert_with(without_instances);
    }
    definitions.retain(|hash, _| next.sagas.values().all(|saga| saga.hash != *hash));
    definitions
}

/// The application with which a runner continues after `before`, which its store has. A folder changes without a plan, so the
/// runner itself keeps open instances from repeating a moved step, and calls from missing a renamed field. Its guards also outlast
/// the first deployment.
#[must_use]
pub fn with_guards_after(before: &StoredApp, next: &App, work: &OpenWork) -> App {
    let mut deployment = next.deployment.clone();
    for (hash, programs) in &before.deployment.unfit {
        if work.definitions.contains_key(hash) && next.sagas.values().all(|saga| saga.hash != *hash) {
            deployment.unfit.entry(hash.clone()).or_default().add_all(programs);
        }
    }

    let is_unplanned = next.version() == 0 && before.fingerprint() != next.fingerprint;
    if is_unplanned && let Ok(active) = before.load(&next.zones, &next.natives) {
        deployment.renamed_fields.extend(requests::renamed([&active, next], &[]));
        for (hash, open) in &earlier_definitions(&active, next, work) {
            let Ok(def) = SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &next.natives) else {
                continue;
            };
            let earlier = Earlier { active: &active, next, def: &def, open, work };
            for Hazard { misfit, .. } in earlier.moved_steps() {
                deployment
                    .unfit
                    .entry(hash.clone())
                    .or_default()
                    .add(misfit.program.as_ref(), &misfit.message);
            }
        }
    }

    let renamed_fields = &deployment.renamed_fields | &before.deployment.renamed_fields;
    deployment.renamed_fields = requests::in_force(renamed_fields, next);
    next.clone().deployed(deployment)
}

/// The fields that probably have another meaning than open instances expect.
pub(super) fn other_meanings(active: &App, next: &App, work: &OpenWork) -> Vec<Finding> {
    let mut findings = Vec::new();
    for open in earlier_definitions(active, next, work).values().filter(|open| open.instances > 0) {
        if let Ok(def) = SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &next.natives)
            && let Some(successor) = next.sagas.get(&def.name)
        {
            findings.extend(Earlier { active, next, def: &def, open, work }.other_meanings(successor));
        }
    }
    findings
}

/// The errors of the open instances with an application that runs already. A change of a folder has no plan.
#[must_use]
pub fn unfit_definitions(app: &App, work: &OpenWork) -> Vec<Finding> {
    let is_earlier = |hash: &String| app.sagas.values().all(|saga| saga.hash != *hash);

    let mut findings = Vec::new();
    for (_, open) in work.definitions.iter().filter(|(hash, _)| is_earlier(hash)) {
        let Ok(def) = SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &app.natives) else {
            continue;
        };

        let earlier = Earlier { active: app, next: app, def: &def, open, work };
        let misfits = earlier.misfits_except(&BTreeSet::new());
        findings.extend(earlier.findings_of(&misfits).filter(|finding| finding.severity == Severity::Error));
        findings.extend(earlier.still_unfit());
    }
    findings
}

/// A definition that the next application does not have.
struct Earlier<'a> {
    active: &'a App,
    next: &'a App,
    def: &'a SagaDef,
    open: &'a OpenDefinition,
    work: &'a OpenWork,
}

/// What an instance of an earlier definition would get wrong.
struct Hazard {
    misfit: Misfit,
    remedy: &'static str,
    /// It is in a program that starts an instance, so an open one has run it already.
    is_past: bool,
}

impl Hazard {
    fn new(program: Option<ProgramName>, message: String, remedy: &'static str) -> Self {
        Self { misfit: Misfit { program, message, cause: MisfitCause::Other }, remedy, is_past: false }
    }

    /// After a migration, only its `correlate` is still used, and what it has in flight.
    fn outlasts_migration(&self) -> bool {
        matches!(self.misfit.program, Some(ProgramName::Correlate(..)))
            || self.misfit.cause == MisfitCause::Receiver
    }
}

impl Earlier<'_> {
    fn successor(&self) -> Option<&SagaDef> {
        self.next.sagas.get(&self.def.name).map(AsRef::as_ref)
    }

    fn migrates(&self) -> bool {
        self.successor().is_some_and(|saga| saga.auto_migrate)
    }

    fn check(&self, hazards: &[Hazard]) -> Vec<Finding> {
        let instances = self.open.instances;
        let mut findings = Vec::from_iter(self.findings_of(hazards));
        findings.extend(self.unguarded());
        if instances == 0 {
            return findings;
        }

        let fate = if self.migrates() { "must be migrated" } else { "continue with it" };
        findings.push(Finding::note(
            Section::Instances,
            format!("{}: {instances} open instance(s) {fate}", self.name()),
        ));
        findings.extend(self.still_unfit().filter(|_| !self.migrates()));

        let Some(successor) = self.successor() else {
            let is_schedule = self.active.schedules.get(&self.def.name).is_some_and(|def| def.is_for_rows);
            let remedy = if is_schedule {
                "pause the schedule, and remove it when they have finished"
            } else {
                "keep the saga with an empty `starts_on` until they have finished"
            };
            findings.push(self.finding(None, "the saga is removed").with_remedy(remedy));
            return findings;
        };
        findings.extend(self.lost_signals(successor));
        findings.extend(if self.migrates() { self.check_migration(successor) } else { self.unchecked() });
        findings
    }

    fn hazards(&self) -> Vec<Hazard> {
        let mut hazards = self.misfits_except(&self.active.misfits_of(self.def));
        hazards.extend(self.lost_events());
        hazards.extend(self.moved_steps());
        hazards.extend(self.skipped_steps());

        // An upcast serves the successor. An instance whose migration fails would misread its result.
        let successor = self.successor().filter(|saga| saga.auto_migrate);
        for (trigger, field) in successor.into_iter().flat_map(|saga| self.reread_fields(saga)) {
            let program = ProgramName::Reaction(trigger.clone());
            let hazard = Hazard::new(Some(program), format!("`{field}` has another meaning now"), MIGRATE);
            hazards.push(Hazard { is_past: self.def.is_started_by(trigger), ..hazard });
        }
        hazards
    }

    fn misfits_except(&self, known: &BTreeSet<Misfit>) -> Vec<Hazard> {
        let is_start_event = |aggregate: &_, event: &_| {
            self.def.starts_on.iter().any(|start| (&start.0, &start.1) == (aggregate, event))
        };

        // A parent starts an instance only once. A `correlate` that fails is replaced by the current one.
        let can_run = |misfit: &&Misfit| match &misfit.program {
            Some(ProgramName::Reaction(Trigger::Parent { .. })) => misfit.cause == MisfitCause::Receiver,
            Some(ProgramName::Correlate(aggregate, event)) => {
                !is_start_event(aggregate, event) || self.successor().is_none()
            }
            Some(
                ProgramName::Reaction(_)
                | ProgramName::Compensation(_)
                | ProgramName::ForRows(_)
                | ProgramName::Migrate,
            )
            | None => true,
        };
        let hazard = |misfit: &Misfit| {
            let is_start = matches!(&misfit.program, Some(ProgramName::Reaction(trigger)) if self.def.is_started_by(trigger));
            let is_in_flight = misfit.cause == MisfitCause::Receiver;
            let is_for_rows = matches!(misfit.program, Some(ProgramName::ForRows(_)));
            let remedy = match misfit.cause {
                MisfitCause::Receiver => KEEP_RECEIVER,
                MisfitCause::Request => READ_BOTH,
                MisfitCause::LostField(_) | MisfitCause::Other if is_for_rows => WAIT_FOR_ROWS,
                MisfitCause::LostField(_) | MisfitCause::Other => KEEP_OR_MIGRATE,
            };
            Hazard { misfit: misfit.clone(), remedy, is_past: is_start && !is_in_flight }
        };
        self.next.misfits_of(self.def).difference(known).filter(can_run).map(hazard).collect()
    }

    fn findings_of(&self, hazards: &[Hazard]) -> impl Iterator<Item = Finding> {
        let remaining = hazards.iter().filter(|hazard| !self.migrates() || hazard.outlasts_migration());
        remaining.filter_map(|hazard| {
            let Misfit { program, message, cause } = &hazard.misfit;
            let mut finding = self.finding(program.as_ref(), message).with_remedy(hazard.remedy);
            if let MisfitCause::LostField(path) = cause {
                finding.lost_field = Some(path.clone());
            }
            if !hazard.is_past {
                return Some(finding);
            }

            let warning = Finding { severity: Severity::Warning, ..finding };
            (self.open.instances > 0)
                .then(|| warning.with_detail("; this matters only if an open instance gets its start again"))
        })
    }

    /// What the plan does not show as an error, so that no deployer has accepted it.
    fn unfit_programs(&self, hazards: &[Hazard]) -> UnfitPrograms {
        let has_instances = self.open.instances > 0;
        let mut unfit = self.active.deployment.unfit.get(&self.def.hash).cloned().unwrap_or_default();

        for hazard in hazards.iter().filter(|hazard| !hazard.is_past) {
            let is_error = has_instances && (!self.migrates() || hazard.outlasts_migration());
            // It runs for the events of all instances, and has a guard of its own.
            let is_correlate = matches!(hazard.misfit.program, Some(ProgramName::Correlate(..)));
            if !is_error && !is_correlate {
                unfit.add(hazard.misfit.program.as_ref(), &hazard.misfit.message);
            }
        }
        unfit
    }

    /// The instances that an earlier plan has not counted.
    fn still_unfit(&self) -> Option<Finding> {
        let unfit = self.active.deployment.unfit.get(&self.def.hash)?;
        let finding = self.finding(None, &format!("an earlier plan has found that {}", unfit.first()?));
        Some(Finding { severity: Severity::Warning, ..finding }.with_remedy("migrate these instances"))
    }

    fn name(&self) -> String {
        let SagaDef { name, hash, .. } = self.def;
        match self.active.deployment.definitions.get(hash) {
            Some(version) => format!("saga `{name}` of version {version}"),
            None => format!("saga `{name}` with the definition {hash:.6}"),
        }
    }

    /// It is an error if the definition has instances, or if no runner would guard a late one.
    fn finding(&self, program: Option<&ProgramName>, message: &str) -> Finding {
        let keys = program.map(ProgramName::keys).unwrap_or_default();
        let place = [self.next, self.active]
            .into_iter()
            .find_map(|app| Place::of(app, "saga", &self.def.name, &keys));
        let program = program.map(|program| format!(", `{program}`")).unwrap_or_default();

        // A runner gets its guards with the current sagas.
        let is_error = self.open.instances > 0 || self.next.sagas.is_empty();
        let severity = if is_error { Severity::Error } else { Severity::Warning };
        let finding =
            Finding::new(Section::Instances, severity, format!("{}{program}: {message}", self.name()));
        Finding { definition: Some(self.def.hash.clone()), ..finding.at(place).counting(self.open.instances) }
    }

    /// Roles and webhooks can only name the signals of the current definition.
    fn lost_signals(&self, successor: &SagaDef) -> Vec<Finding> {
        let is_lost = |trigger: &&Trigger| {
            matches!(trigger, Trigger::Signal { .. }) && !successor.on_event.contains_key(trigger)
        };
        let finding = |trigger| {
            self.finding(None, &format!("it may wait for `{trigger}`, which is removed"))
                .with_remedy("keep the signal until these instances have finished")
        };
        self.def.on_event.keys().filter(is_lost).map(finding).collect()
    }

    /// An instance would wait in vain for an event that a command has stopped writing.
    fn lost_events(&self) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        for trigger in self.def.on_event.keys().filter(|trigger| !self.def.is_started_by(trigger)) {
            let Trigger::Event { aggregate, event } = trigger else { continue };
            let [before, after] = [self.active, self.next].map(|app| {
                app.aggregates.get(aggregate).map(|def| def.writers_of(event)).unwrap_or_default()
            });
            let still_exists = |command: &&&Name| {
                self.next.aggregates.get(aggregate).is_some_and(|def| def.commands.contains_key(**command))
            };

            for command in before.difference(&after).filter(still_exists) {
                let message =
                    format!("it waits for `{trigger}`, which the command `{command}` no longer writes");
                hazards.push(Hazard::new(None, message, MIGRATE));
            }
        }
        hazards
    }

    /// The aggregate would refuse a command, because the instance lacks a new step before it.
    fn skipped_steps(&self) -> Vec<Hazard> {
        let Some(successor) = self.successor() else { return Vec::new() };
        let hazard = |(command, added)| {
            let message =
                format!("it sends `{command}`, which has other conditions now, without the new `{added}`");
            Hazard::new(None, message, STEP_FIRST)
        };
        meanings::new_preconditions(self.def, successor, [self.active, self.next])
            .into_iter()
            .map(hazard)
            .collect()
    }

    fn moved_steps(&self) -> Vec<Hazard> {
        let hazard = |moved: moves::Move| {
            let remedy = if moved.event.is_some() { MIGRATE } else { MOVE_FOR_NEW_INSTANCES };
            Hazard::new(moved.event.clone().map(ProgramName::Reaction), moved.to_string(), remedy)
        };
        moves::find(self.def, self.def, self.active, self.next).into_iter().map(hazard).collect()
    }

    /// No runner can prevent these, because they concern messages in flight or migrated instances. So they are errors even without
    /// instances.
    fn unguarded(&self) -> Vec<Finding> {
        let Some(successor) = self.successor() else { return Vec::new() };

        let mut findings = self.other_meanings(successor);
        if self.migrates() {
            let mut moved = moves::find(self.def, self.def, self.active, self.next);
            moved.retain(|moved| moved.event.is_none());
            moved.extend(moves::find(self.def, successor, self.active, self.next));

            let finding = |moved| {
                self.finding(None, &format!("with a migration, {moved}")).with_remedy(MOVE_FOR_NEW_INSTANCES)
            };
            findings.extend(moved.iter().map(finding));
        }
        findings.into_iter().map(|finding| Finding { severity: Severity::Error, ..finding }).collect()
    }

    fn other_meanings(&self, successor: &SagaDef) -> Vec<Finding> {
        let apps = [self.active, self.next];
        let mut findings = Vec::new();
        let mut add = |program: Option<&ProgramName>, field: String| {
            let message = format!(
                "{field} is now written and read in another way, so work that has begun would mix both"
            );
            findings.push(self.finding(program, &message).with_remedy(meanings::REMEDY));
        };

        for (receiver, field) in meanings::in_steps(self.def, successor, apps) {
            add(None, format!("`{field}` for {}", moves::describe(receiver)));
        }

        for (step, field) in meanings::in_results(self.def, successor, apps) {
            add(None, format!("`{field}` from the step `{step}`"));
        }

        for (trigger, field) in self.reread_fields(successor) {
            let Trigger::Event { aggregate, event } = trigger else { continue };
            let reaches_successor = self.migrates() || self.def.is_started_by(trigger);
            if !(reaches_successor && meanings::has_new_upcast((aggregate, event), &field, apps)) {
                add(Some(&ProgramName::Reaction(trigger.clone())), format!("`{field}`"));
            }
        }
        findings
    }

    /// The fields of its events that are now written and read in another way.
    fn reread_fields(&self, successor: &SagaDef) -> Vec<(&Trigger, String)> {
        let manifests = [self.def, successor].map(Manifest::of_definition);

        let mut found = Vec::new();
        for trigger in self.def.on_event.keys() {
            let Trigger::Event { aggregate, event } = trigger else { continue };
            let fields =
                meanings::in_event(aggregate, event, (&manifests, "on_event"), [self.active, self.next]);
            found.extend(fields.into_iter().map(|field| (trigger, field)));
        }
        found
    }

    fn check_migration(&self, successor: &SagaDef) -> Vec<Finding> {
        let OpenDefinition { instances, tried, refused, refusal, .. } = self.open;
        let mut findings = Vec::new();
        for why in refusal.iter().flat_map(|all| all.lines()) {
            let (kind, detail) = why.split_at(kind_of_refusal(why).len());
            let finding =
                self.finding(Some(&ProgramName::Migrate), &format!("instances cannot be migrated: {kind}"));
            findings.push(finding.with_detail(detail).counting(*refused).with_remedy(DO_NOT_MIGRATE));
        }
        if tried < instances {
            let message = format!("the migration of {} instance(s) of {}", instances - tried, self.name());
            findings.push(Finding::note(Section::Unchecked, message));
        }

        for Misfit { program, message, .. } in self.next.misfits_after_migration(self.def, self.active) {
            let finding = self.finding(program.as_ref(), &format!("after the migration, {message}"));
            findings.push(finding.with_remedy("set the field in `migrate`, or leave `auto_migrate` out"));
        }

        let response_in = |app: &App, effect| {
            app.effects.get(effect)?.response.as_ref().map(|schema| schema.source.clone())
        };
        for effect in &successor.effects() {
            let pinned = self.work.effects.get(effect).map_or(0, |open| open.pinned);
            if pinned > 0 && response_in(self.active, effect) != response_in(self.next, effect) {
                let message = format!(
                    "after the migration, it would get results of `{effect}` with their earlier schema"
                );
                findings.push(
                    self.finding(None, &message)
                        .counting(pinned)
                        .with_remedy("keep the schema until these effects have ended"),
                );
            }
        }
        findings
    }

    /// What the types cannot show.
    fn unchecked(&self) -> Vec<Finding> {
        let unchecked = self.next.unchecked_programs(self.def, self.active).into_iter();
        let note = |(program, why)| {
            Finding::note(Section::Unchecked, format!("{}, `{program}`: {why}", self.name()))
        };
        unchecked.map(note).collect()
    }
}

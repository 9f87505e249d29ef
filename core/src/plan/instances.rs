//! Checks the definitions of open instances against the next application.
//!
//! An instance can start between a plan and its deployment. So the active definitions are checked too, even without instances.

use super::places::Place;
use super::{Finding, Section, Severity};
use crate::CollectTree;
use crate::manifest::{App, Misfit, ProgramName, SagaDef, Trigger, WorkKind};
use crate::saga::DEFINITIONS_MAX;
use crate::saga::queries::open_work::{OpenDefinition, OpenWork};
use crate::wire::id::Name;
use serde_json::Value;
use std::collections::BTreeSet;

const KEEP_OR_MIGRATE: &str = "keep the earlier name or field beside the new one until these instances have finished, or give \
                               the saga `auto_migrate: true`";
const KEEP_COMMAND: &str =
    "let the command also work as before, until these instances have finished or are migrated";

pub(super) fn check(active: &App, next: &App, work: &OpenWork) -> Vec<Finding> {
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

    let mut findings = Vec::new();
    if definitions.values().filter(|open| open.instances > 0).count() > DEFINITIONS_MAX {
        let message = format!(
            "open instances would have more than {DEFINITIONS_MAX} earlier definitions, so runners would stop"
        );
        findings.push(
            Finding::new(Section::Instances, Severity::Error, message).with_remedy("migrate instances first"),
        );
    }

    for (hash, open) in &definitions {
        match SagaDef::of_canonical(&open.canonical, open.types.as_deref(), &next.natives) {
            Ok(def) => findings.extend(Earlier { active, next, def: &def, open, work }.check()),
            Err(why) => {
                let message = format!("the definition {hash:.6} of open instances cannot be read: {why}");
                findings.push(
                    Finding::new(Section::Instances, Severity::Error, message).counting(open.instances),
                );
            }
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
        findings.extend(
            Earlier { active: app, next: app, def: &def, open, work }.misfits_except(&BTreeSet::new()),
        );
    }
    findings.retain(|finding| finding.severity == Severity::Error);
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

impl Earlier<'_> {
    fn check(&self) -> Vec<Finding> {
        let Self { active, next, def, open, .. } = self;
        let successor = next.sagas.get(&def.name);
        let migrates = successor.is_some_and(|saga| saga.auto_migrate);

        let mut findings = Vec::new();
        if open.instances > 0 {
            let fate = if migrates { "are migrated" } else { "continue with it" };
            let message = format!("{}: {} open instance(s) {fate}", self.name(), open.instances);
            findings.push(Finding::note(Section::Instances, message));
        }
        if successor.is_none() && open.instances > 0 {
            let remedy = "keep the saga with an empty `starts_on` until they have finished";
            findings.push(self.finding(None, "the saga is removed").with_remedy(remedy));
        }

        findings.extend(self.misfits_except(&active.misfits_of(def)));
        if !migrates {
            findings.extend(self.lost_events());
            findings.extend(self.moved_steps());
        }

        if let Some(successor) = successor.filter(|_| open.instances > 0) {
            findings.extend(self.lost_signals(successor));
            findings.extend(if migrates { self.check_migration(successor) } else { self.unchecked() });
        }
        findings
    }

    fn misfits_except(&self, known: &BTreeSet<Misfit>) -> Vec<Finding> {
        let migrates = self.next.sagas.get(&self.def.name).is_some_and(|saga| saga.auto_migrate);

        // After a migration, only its `correlate` is still used, and the commands that it has in flight.
        let is_used = |misfit: &&Misfit| {
            !migrates
                || matches!(misfit.program, Some(ProgramName::Correlate(..)))
                || self.names_command(misfit)
        };
        let misfits = self.next.misfits_of(self.def);
        misfits.difference(known).filter(is_used).filter_map(|misfit| self.of_misfit(misfit)).collect()
    }

    fn names_command(&self, misfit: &Misfit) -> bool {
        self.def.steps().any(|(_, step)| {
            matches!(step, WorkKind::Command { aggregate, command } if misfit.message.contains(&format!("`{aggregate}.{command}`")))
        })
    }

    fn name(&self) -> String {
        let SagaDef { name, hash, .. } = self.def;
        match self.active.deployment.definitions.get(hash) {
            Some(version) => format!("saga `{name}` of version {version}"),
            None => format!("saga `{name}` with the definition {hash:.6}"),
        }
    }

    /// It is an error if the definition has instances.
    fn finding(&self, program: Option<&ProgramName>, message: &str) -> Finding {
        let keys = program.map(ProgramName::keys).unwrap_or_default();
        let place = [self.next, self.active]
            .into_iter()
            .find_map(|app| Place::of(app, "saga", &self.def.name, &keys));
        let program = program.map(|program| format!(", `{program}`")).unwrap_or_default();

        let severity = if self.open.instances > 0 { Severity::Error } else { Severity::Warning };
        let finding =
            Finding::new(Section::Instances, severity, format!("{}{program}: {message}", self.name()));
        Finding { definition: Some(self.def.hash.clone()), ..finding.at(place).counting(self.open.instances) }
    }

    fn of_misfit(&self, misfit @ Misfit { program, message }: &Misfit) -> Option<Finding> {
        let remedy = if self.names_command(misfit) { KEEP_COMMAND } else { KEEP_OR_MIGRATE };
        let finding = self.finding(program.as_ref(), message).with_remedy(remedy);
        let is_start_event = |aggregate: &_, event: &_| {
            self.def.starts_on.iter().any(|start| (&start.0, &start.1) == (aggregate, event))
        };

        // An open instance has got its start already. A `correlate` that fails is replaced by the current one.
        match program {
            Some(ProgramName::Reaction(Trigger::Parent { .. })) => None,
            Some(ProgramName::Reaction(trigger)) if self.def.is_started_by(trigger) => {
                let finding = Finding { severity: Severity::Warning, ..finding };
                (self.open.instances > 0).then(|| {
                    finding.with_detail("; this matters only if an open instance gets its start again")
                })
            }
            Some(ProgramName::Correlate(aggregate, event))
                if is_start_event(aggregate, event) && self.next.sagas.contains_key(&self.def.name) =>
            {
                None
            }
            Some(_) | None => Some(finding),
        }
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
    fn lost_events(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for trigger in self.def.on_event.keys().filter(|trigger| !self.def.is_started_by(trigger)) {
            let Trigger::Event { aggregate, event } = trigger else { continue };
            let [before, after] = [self.active, self.next].map(|app| writers_of(app, aggregate, event));
            let still_exists = |command: &&&Name| {
                self.next.aggregates.get(aggregate).is_some_and(|def| def.commands.contains_key(**command))
            };

            for command in before.difference(&after).filter(still_exists) {
                let message =
                    format!("it waits for `{trigger}`, which the command `{command}` no longer writes");
                findings.push(self.finding(None, &message).with_remedy(KEEP_OR_MIGRATE));
            }
        }
        findings
    }

    /// A step that moves to another saga would be done twice for an open instance. One that comes from there would be left out.
    fn moved_steps(&self) -> Vec<Finding> {
        let of_others = |app: &App| -> BTreeSet<(Trigger, WorkKind)> {
            app.sagas
                .values()
                .filter(|saga| saga.name != self.def.name)
                .flat_map(|saga| steps_on_events(saga))
                .collect_tree()
        };
        let (before, after) = (of_others(self.active), of_others(self.next));
        let own = steps_on_events(self.def);
        let of_successor =
            self.next.sagas.get(&self.def.name).map(|saga| steps_on_events(saga)).unwrap_or_default();

        let twice = &(&own - &of_successor) & &(&after - &before);
        let never = &(&of_successor - &own) & &(&before - &after);
        let finding = |(trigger, step): &(Trigger, WorkKind), harm: &str| {
            self.finding(
                Some(&ProgramName::Reaction(trigger.clone())),
                &format!("{} moves between sagas, so it {harm}", describe(step)),
            )
            .with_remedy("give this saga `auto_migrate: true`")
        };
        let twice = twice.iter().map(|step| finding(step, "would be requested twice"));
        twice.chain(never.iter().map(|step| finding(step, "would not be requested"))).collect()
    }

    /// An instance keeps its id. With another `correlate`, its events would go to another one.
    fn changed_ids(&self, successor: &SagaDef) -> Vec<Finding> {
        let [before, after] = [self.def, successor]
            .map(|def| serde_json::from_str::<Value>(&def.canonical).unwrap_or_default());
        let mut findings = Vec::new();
        for (aggregate, event) in self.def.starts_on.intersection(&successor.starts_on) {
            let key = format!("{aggregate}.{event}");
            if before["correlate"][&key] != after["correlate"][&key] {
                let program = ProgramName::Correlate(aggregate.clone(), event.clone());
                let finding = self.finding(
                    Some(&program),
                    "after the migration, events may be sent to other ids than those of the instances",
                );
                findings.push(
                    finding
                        .with_remedy("leave `auto_migrate` out; accept this only if the ids stay the same"),
                );
            }
        }
        findings
    }

    fn check_migration(&self, successor: &SagaDef) -> Vec<Finding> {
        let OpenDefinition { instances, tried, refused, refusal, .. } = self.open;
        let mut findings = self.changed_ids(successor);
        if let Some(why) = refusal {
            let finding = self.finding(Some(&ProgramName::Migrate), "instances cannot be migrated");
            findings.push(
                finding
                    .with_detail(&format!(": {why}"))
                    .counting(*refused)
                    .with_remedy("correct that, or wait until they have finished"),
            );
        }
        if tried < instances {
            let message = format!("the migration of {} instance(s) of {}", instances - tried, self.name());
            findings.push(Finding::note(Section::Unchecked, message));
        }

        for Misfit { program, message } in self.next.misfits_after_migration(self.def, self.active) {
            let finding = self.finding(program.as_ref(), &format!("after the migration, {message}"));
            findings.push(finding.with_remedy("set the field in `migrate`"));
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

/// The commands that can write an event, under any of its names.
fn writers_of<'a>(app: &'a App, aggregate: &Name, event: &Name) -> BTreeSet<&'a Name> {
    let Some(def) = app.aggregates.get(aggregate) else { return BTreeSet::new() };
    let Some((name, _)) = def.event(event) else { return BTreeSet::new() };
    let commands = def.commands.iter().filter(|(_, program)| program.event_types().contains(name.as_str()));
    commands.map(|(command, _)| command).collect_tree()
}

/// What a saga can request when it gets each event of an aggregate. Reads change nothing.
fn steps_on_events(saga: &SagaDef) -> BTreeSet<(Trigger, WorkKind)> {
    let mut all = BTreeSet::new();
    for (trigger, program) in saga.outline().on_event {
        let steps = saga
            .steps()
            .filter(|(name, kind)| program.steps.contains(name) && !matches!(kind, WorkKind::Read { .. }));
        all.extend(
            steps
                .filter(|_| matches!(trigger, Trigger::Event { .. }))
                .map(|(_, kind)| (trigger.clone(), kind.clone())),
        );
    }
    all
}

fn describe(step: &WorkKind) -> String {
    match step {
        WorkKind::Command { aggregate, command } => format!("the command `{aggregate}.{command}`"),
        WorkKind::Effect { effect } => format!("the effect `{effect}`"),
        WorkKind::Saga { saga } => format!("the child saga `{saga}`"),
        WorkKind::Read { .. } => "a read".to_owned(),
    }
}

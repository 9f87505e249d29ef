//! Finds the hazards of the next application for one stored definition of a saga.
//!
//! Its pin has its effects, children and upcasts. So only what it shares with other versions can harm it: events, commands, rows,
//! and the steps that move to another saga.

use super::{hints, moves, parts, shared};
use crate::manifest::{
    App, Change, ChangedField, Hazard, HazardScope, Misfit, MisfitCause, ProgramName, Review, SagaDef,
    Trigger,
};
use crate::saga::queries::open_work::{OpenDefinition, OpenWork};
use crate::wire::id::Name;
use std::collections::BTreeSet;

/// The manifests that a partition sends beside its reviews, in bytes. Nodes of earlier releases plan with these.
const MANIFEST_BYTES_MAX: usize = 256 << 10;

const KEEP_OR_MIGRATE: &str = "keep the earlier name or field beside the new one until these instances have finished, or give \
                               the saga `auto_migrate: true`";
const KEEP_NAME: &str =
    "keep the earlier name or field beside the new one until these instances have finished";
const KEEP_RECEIVER: &str = "deploy twice: first change the saga, and migrate these instances or let them finish; then remove or \
                             change what this step uses";
const KEEP_FIELD: &str =
    "keep the field as it is until these instances have finished, and put the new value into a new field";
const MIGRATE: &str = "keep this saga, and give it `auto_migrate: true`";
const STEP_FIRST: &str = "deploy the new step now, and the conditions when these instances have finished";
const WAIT_FOR_ROWS: &str =
    "deploy this when these instances have finished, or make the change in a new view";
const MOVE_FOR_NEW_INSTANCES: &str = "move it only for new instances: leave `auto_migrate` out, and use a new child or a new saga \
                                      with the same `starts_on`. Or wait until these instances have finished, and accept this";

/// Reviews the definitions of one partition, and leaves out the manifests that make its response large.
pub fn review_definitions(active: &App, next: &App, work: &mut OpenWork) {
    let reviewer = Reviewer { active, next, changed: &active.changed_fields(next) };

    let mut bytes = 0;
    for open in work.definitions.values_mut() {
        open.review = reviewer.review(open).ok();

        bytes += open.canonical.len() + open.types.as_ref().map_or(0, String::len);
        if bytes > MANIFEST_BYTES_MAX && open.review.is_some() {
            (open.canonical, open.types) = (String::new(), None);
        }
    }
}

pub(super) struct Reviewer<'a> {
    pub(super) active: &'a App,
    pub(super) next: &'a App,
    pub(super) changed: &'a [ChangedField],
}

impl Reviewer<'_> {
    /// The error says why the definition cannot be read.
    pub(super) fn review(&self, open: &OpenDefinition) -> Result<Review, String> {
        let def = &open.compile(self.next)?;
        let successor = self.next.sagas.get(&def.name).map(AsRef::as_ref);
        let is_current = successor.is_some_and(|successor| def.is_same_as(successor));

        let mut hazards = self.other_row_ids(def);
        hazards.extend(self.changed_effects(def));
        hazards.extend(self.jobs_without_roles(def));
        if !is_current {
            hazards.extend(self.misfits_except(def, &self.active.misfits_of(def)));
            hazards.extend(self.misread_fields(def, &hazards));
            hazards.extend(self.lost_events(def));
            hazards.extend(self.moved_steps(def));
            hazards
                .extend(successor.map_or_else(|| self.removed(def), |successor| self.beside(def, successor)));
        }
        Ok(Review { saga: def.name.clone(), is_current, hazards })
    }

    pub(super) fn misfits_except(&self, def: &SagaDef, known: &BTreeSet<Misfit>) -> Vec<Hazard> {
        // A parent starts an instance only once. A `correlate` that fails is replaced by the current one.
        let can_run = |misfit: &&Misfit| match &misfit.program {
            Some(ProgramName::Reaction(Trigger::Parent { .. })) => misfit.cause == MisfitCause::Receiver,
            Some(program) => self.can_run(def, program),
            None => true,
        };

        let is_migrated = self.next.sagas.get(&def.name).is_some_and(|successor| successor.auto_migrate);

        let hazard = |Misfit { program, message, cause }: &Misfit| {
            let is_for_rows = matches!(program, Some(ProgramName::ForRows(_)));
            let keep = if is_migrated || program.is_none() { KEEP_NAME } else { KEEP_OR_MIGRATE };
            let (scope, remedy) = match cause {
                MisfitCause::Receiver => (HazardScope::Lasting, KEEP_RECEIVER),
                MisfitCause::Request => (HazardScope::UntilMigrated, parts::LET_KEEP_EFFECT),
                MisfitCause::LostField(_) | MisfitCause::Other => {
                    (scope_of(def, program.as_ref()), if is_for_rows { WAIT_FOR_ROWS } else { keep })
                }
            };
            let lost_field = if let MisfitCause::LostField(path) = cause { Some(path.clone()) } else { None };
            Hazard {
                lost_field,
                ..Hazard::new(scope, message.clone()).in_program(program.clone()).with_remedy(remedy)
            }
        };
        self.next.misfits_of(def).difference(known).filter(can_run).map(hazard).collect()
    }

    fn can_run(&self, def: &SagaDef, program: &ProgramName) -> bool {
        let ProgramName::Correlate(aggregate, event) = program else { return true };
        !def.starts_on.contains(&(aggregate.clone(), event.clone()))
            || !self.next.sagas.contains_key(&def.name)
    }

    /// The programs that would get new values of a changed field. The types may have shown a removed one already.
    pub(super) fn misread_fields(&self, def: &SagaDef, found: &[Hazard]) -> Vec<Hazard> {
        let mut readers = self.active.programs_reading(def, self.changed);
        readers.retain(|(program, field)| {
            let is_found = found.iter().any(|hazard| hazard.program.as_ref() == Some(program));
            self.can_run(def, program) && (field.change == Change::Rewritten || !is_found)
        });

        let hazard = |(program, field)| {
            let hazard = Hazard::new(scope_of(def, Some(&program)), shared::describe(field));
            hazard.in_program(Some(program)).with_remedy(KEEP_FIELD)
        };
        let mut hazards = Vec::from_iter(readers.into_iter().map(hazard));
        hazards.retain(|hazard| hazard.scope != HazardScope::RepeatedStart || !def.has_many_runs);
        hazards
    }

    /// `for_rows` continues after an id, so it stops if the ids of its view change. That also concerns a saga that stays the same.
    fn other_row_ids(&self, def: &SagaDef) -> Vec<Hazard> {
        let has_other_ids = |view: &&Name| {
            let versions = self.active.projections.get(*view).zip(self.next.projections.get(*view));
            versions.is_some_and(|(before, after)| !before.id_rules().is_subset(&after.id_rules()))
        };
        let hazard = |view| {
            let message = format!("the rows of `{view}` may get other ids, which stops `for_rows`");
            Hazard::new(HazardScope::OpenInstances, message).with_remedy(WAIT_FOR_ROWS)
        };
        def.for_rows.values().map(|step| &step.view).filter(has_other_ids).map(hazard).collect()
    }

    fn changed_effects(&self, def: &SagaDef) -> Vec<Hazard> {
        let hazard = |name: Name| {
            let (before, after) = self.active.effects.get(&name).zip(self.next.effects.get(&name))?;
            let (scope, message) = match def.keeps_effect(&name) {
                _ if before.hash == after.hash => return None,
                true if before.worker().is_some() && after.worker().is_none() => (
                    HazardScope::OpenInstances,
                    format!("it can start jobs of `{name}`, which loses its `worker`"),
                ),
                true => (HazardScope::Note, format!("keep the earlier effect `{name}`")),
                false => (HazardScope::Note, format!("use the changed effect `{name}`")),
            };
            Some(Hazard::new(scope, message))
        };
        def.effects().into_iter().filter_map(hazard).collect()
    }

    /// An effect with `auto_migrate` would read the payload of a step as if the successor had written it.
    pub(super) fn reread_payloads(&self, def: &SagaDef) -> Vec<Hazard> {
        let hazard = |(step, _): (&Name, _)| {
            let name = def.effect_of(step)?;
            let (before, after) = self.active.effects.get(name).zip(self.next.effects.get(name))?;

            (self.active.is_reread(def, step, self.next) && parts::begins_to_follow(before, after)).then(|| {
                let message = format!(
                    "the effect `{name}` has `auto_migrate`, and changes together with the payload of `{step}`"
                );
                Hazard::new(HazardScope::UntilMigrated, message).with_remedy(parts::LET_KEEP_EFFECT)
            })
        };
        def.steps().filter_map(hazard).collect()
    }

    fn jobs_without_roles(&self, def: &SagaDef) -> Vec<Hazard> {
        let jobs =
            def.effects().into_iter().filter(|effect| parts::loses_its_roles(effect, self.active, self.next));
        let messages =
            jobs.map(|job| format!("it can start jobs of `{job}`, but no role may take them any more"));
        messages
            .map(|message| Hazard::new(HazardScope::OpenInstances, message).with_remedy(parts::KEEP_ROLE))
            .collect()
    }

    /// An instance would wait in vain for an event that a command has stopped writing.
    fn lost_events(&self, def: &SagaDef) -> Vec<Hazard> {
        let mut hazards = Vec::new();
        for trigger in def.on_event.keys().filter(|trigger| !def.is_started_by(trigger)) {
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
                hazards.push(Hazard::new(HazardScope::UntilMigrated, message).with_remedy(MIGRATE));
            }
        }
        hazards
    }

    pub(super) fn moved_steps(&self, def: &SagaDef) -> Vec<Hazard> {
        let hazard = |moved: moves::Move| {
            let remedy = if moved.event.is_some() { MIGRATE } else { MOVE_FOR_NEW_INSTANCES };
            let hazard = Hazard::new(HazardScope::UntilMigrated, moved.to_string());
            hazard.in_program(moved.event.map(ProgramName::Reaction)).with_remedy(remedy)
        };
        moves::find(def, def, self.active, self.next).into_iter().map(hazard).collect()
    }

    /// The runner ends the instances of a retention.
    fn removed(&self, def: &SagaDef) -> Vec<Hazard> {
        if def.pin.keep_ms.is_some() {
            return vec![Hazard::new(
                HazardScope::Note,
                "are ended, so their aggregates are kept".to_owned(),
            )];
        }

        let remedy = if self.active.schedules.get(&def.name).is_some_and(|def| def.is_for_rows) {
            "pause the schedule, and remove it when they have finished"
        } else {
            "keep the saga with an empty `starts_on` until they have finished"
        };
        vec![Hazard::new(HazardScope::OpenInstances, "the saga is removed".to_owned()).with_remedy(remedy)]
    }

    /// The hazards that the successor of a definition brings.
    fn beside(&self, def: &SagaDef, successor: &SagaDef) -> Vec<Hazard> {
        let mut hazards = lost_signals(def, successor);
        hazards.extend(self.reread_payloads(def));
        hazards.extend(earlier_erasures(def, successor));
        hazards.extend(self.active.ignored_events(def, successor, self.next).iter().map(shared::ignored));
        hazards.extend(self.active.omitted_fields(def, self.next).iter().map(shared::omitted));
        hazards.extend(self.active.steps_changing_with_events(def, self.next).iter().map(shared::outdated));

        for (command, added) in hints::new_preconditions(def, successor, [self.active, self.next]) {
            let message =
                format!("it sends `{command}`, which has other conditions now, without the new `{added}`");
            hazards.push(Hazard::new(HazardScope::UntilMigrated, message).with_remedy(STEP_FIRST));
        }
        for (program, why) in self.next.unchecked_programs(def, self.active) {
            hazards.push(Hazard::new(HazardScope::Unchecked, why.to_owned()).in_program(Some(program)));
        }

        if successor.auto_migrate {
            let mut moved = moves::find(def, def, self.active, self.next);
            moved.retain(|moved| moved.event.is_none());
            moved.extend(moves::find(def, successor, self.active, self.next));

            let messages = moved.iter().map(|moved| format!("with a migration, {moved}"));
            hazards.extend(messages.map(|message| {
                Hazard::new(HazardScope::Unguarded, message).with_remedy(MOVE_FOR_NEW_INSTANCES)
            }));
        }
        hazards
    }
}

fn scope_of(def: &SagaDef, program: Option<&ProgramName>) -> HazardScope {
    match program {
        Some(ProgramName::Correlate(..)) => HazardScope::Lasting,
        Some(ProgramName::Reaction(trigger)) if def.is_started_by(trigger) => HazardScope::RepeatedStart,
        Some(
            ProgramName::Reaction(_)
            | ProgramName::Compensation(_)
            | ProgramName::ForRows(_)
            | ProgramName::Migrate,
        )
        | None => HazardScope::UntilMigrated,
    }
}

/// Roles and webhooks can only name the signals of the current definition.
fn lost_signals(def: &SagaDef, successor: &SagaDef) -> Vec<Hazard> {
    let is_lost = |trigger: &&Trigger| {
        matches!(trigger, Trigger::Signal { .. }) && !successor.on_event.contains_key(trigger)
    };
    let hazard = |trigger| {
        Hazard::new(HazardScope::OpenInstances, format!("it may wait for `{trigger}`, which is removed"))
            .with_remedy("keep the signal until these instances have finished")
    };
    def.on_event.keys().filter(is_lost).map(hazard).collect()
}

/// An erasure cannot be undone, so a deployer must confirm that the aggregates which have finished already get an earlier one.
fn earlier_erasures(def: &SagaDef, successor: &SagaDef) -> Vec<Hazard> {
    let Some((before_ms, after_ms)) = def.pin.keep_ms.zip(successor.pin.keep_ms) else { return Vec::new() };

    let shorter = (after_ms < before_ms)
        .then(|| "`keep` is shorter, so finished aggregates are erased earlier".to_owned());
    let removed =
        def.starts_on.iter().filter(|(aggregate, event)| successor.trigger(aggregate, event).is_none());
    let removed = removed.map(|(_, event)| {
        format!("`after` loses `{event}`, but aggregates that have finished with it are still erased")
    });

    let hazard = |message| {
        Hazard::new(HazardScope::OpenInstances, message).with_remedy("accept this if they may be erased")
    };
    shorter.into_iter().chain(removed).map(hazard).collect()
}

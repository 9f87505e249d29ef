//! What the manifest of a saga proves about a remedy: that the event `erased` finds an instance, ends it, or erases another
//! aggregate. Whatever cannot be proved counts as false, so its warning stays.
//!
//! An *input* is a trigger that brings data of the person: an event, the reply to a command, or the result of a read.

use crate::manifest::{AggregateDef, SagaDef, SagaProgram, Trigger, WorkKind};
use crate::program::assignments::{Assignment, Formula};
use crate::program::dag::{Certain, Copied, Expression};
use cloudlysis_machine::wire::id::Name;

pub(super) const AGGREGATE_ID: [&str; 2] = ["event", "aggregate_id"];

/// The fields of `event` that are equal in all events of an aggregate.
const STABLE_FIELDS: [&str; 3] = ["aggregate_id", "aggregate_type", "tenant_id"];

/// A part of an output of a saga. Compensations and `migrate` have no trigger.
pub(super) struct Output<'s> {
    pub(super) trigger: Option<&'s Trigger>,
    pub(super) copied: Copied<'s>,
}

impl<'s> Output<'s> {
    /// The outputs of all programs that are written in the manifest.
    pub(super) fn all_of(saga: &'s SagaDef) -> Vec<Self> {
        let on_event = saga.on_event.iter().map(|(trigger, program)| (Some(trigger), program.as_written()));
        let others = saga.compensation.values().map(SagaProgram::as_written).chain([saga.migrate.as_ref()]);

        let mut all = Vec::new();
        for (trigger, program) in on_event.chain(others.map(|program| (None, program))) {
            let copies = program.into_iter().flat_map(|program| program.copies());
            all.extend(copies.map(|copied| Self { trigger, copied }));
        }
        all
    }

    pub(super) fn is_state(&self) -> bool {
        matches!(self.copied.section, "state" | "set")
    }

    /// What it requests, if it is a work item.
    pub(super) fn work(&self, saga: &'s SagaDef) -> Option<(&'s Name, &'s WorkKind)> {
        let is_own = |(name, _): &(&Name, &WorkKind)| Some(name.as_str()) == self.copied.part;
        saga.steps().find(is_own).filter(|_| self.copied.section == "work")
    }

    /// The id of the aggregate or the row, if it is a command or a read.
    pub(super) fn target_id(&self) -> Option<Copied<'s>> {
        self.copied.field("command").or_else(|| self.copied.field("read"))?.field("id")
    }

    /// Whether it is a command or a read for the id of its instance.
    pub(super) fn targets_own_id(&self, saga: &SagaDef) -> bool {
        match self.target_id().and_then(|id| id.path()).as_deref() {
            Some(["state", field]) => has_own_id_in(saga, field),
            Some(path) => is_correlated_by(saga, self.trigger, path),
            None => false,
        }
    }
}

fn correlation<'s>(saga: &'s SagaDef, trigger: &Trigger) -> Option<&'s Expression> {
    let Trigger::Event { aggregate, event } = trigger else { return None };
    saga.correlate.get(&(aggregate.clone(), event.clone()))
}

fn is_correlated_by(saga: &SagaDef, trigger: Option<&Trigger>, path: &[&str]) -> bool {
    trigger.and_then(|trigger| correlation(saga, trigger)?.path()).is_some_and(|own| own == path)
}

/// Whether a field of the state only ever gets the id of its instance.
fn has_own_id_in(saga: &SagaDef, field: &str) -> bool {
    let writes =
        |output: &&Output<'_>| output.is_state() && output.copied.part.is_none_or(|part| part == field);
    let writes_own_id = |Output { trigger, copied }: &Output<'_>| {
        let path = copied.part.and_then(|_| copied.path());
        path.is_some_and(|path| path == ["state", field] || is_correlated_by(saga, *trigger, &path))
    };

    let is_written = saga.on_event.values().all(|program| program.as_written().is_some());
    is_written && Output::all_of(saga).iter().filter(writes).all(writes_own_id)
}

/// How the id of an instance follows from the aggregate whose data it has.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum InstanceId {
    /// Both have the same id.
    Same,
    /// It is computed from what all events of the aggregate have.
    Computed(Formula),
}

impl InstanceId {
    /// That of the instances that get this trigger. `None` if the aggregate alone does not determine it.
    pub(super) fn of(saga: &SagaDef, input: &Trigger) -> Option<Self> {
        if let Trigger::Work { work, .. } = input {
            let is_request = |output: &&Output<'_>| output.work(saga).is_some_and(|(name, _)| name == work);
            let outputs = Output::all_of(saga);
            let mut requests = outputs.iter().filter(is_request).peekable();
            let is_same = requests.peek().is_some() && requests.all(|request| request.targets_own_id(saga));
            return is_same.then_some(Self::Same);
        }
        if is_correlated_by(saga, Some(input), &AGGREGATE_ID) {
            return Some(Self::Same);
        }

        let Assignment::Computed { formula, .. } = correlation(saga, input)?.assignment() else {
            return None;
        };
        let is_stable =
            |path: &Vec<String>| matches!(&path[..], [_, field] if STABLE_FIELDS.contains(&&**field));
        formula.reads.iter().all(is_stable).then_some(Self::Computed(formula))
    }

    /// The one that all these inputs have.
    pub(super) fn of_all(saga: &SagaDef, inputs: &[&Trigger]) -> Option<Self> {
        let mut all = inputs.iter().map(|input| Self::of(saga, input));
        let first = all.next()??;
        all.all(|other| other.as_ref() == Some(&first)).then_some(first)
    }
}

/// Whether an instance that gets this trigger ends: at once, or after steps and timers whose outcomes all end it. `before` has the
/// triggers that have led here.
pub(super) fn ends_instance(saga: &SagaDef, trigger: &Trigger, before: &mut Vec<Trigger>) -> bool {
    /// It bounds the work for a saga with many branches.
    const STEPS_MAX: usize = 6;

    let Some(program) = saga.on_event.get(trigger) else { return false };
    let Some(program) = program.as_written() else { return true };
    if before.len() == STEPS_MAX || before.contains(trigger) {
        return false;
    }

    before.push(trigger.clone());
    let ends = program
        .certain_cases()
        .is_some_and(|cases| cases.iter().all(|case| leads_to_end(saga, case, before)));
    before.pop();
    ends
}

fn leads_to_end(saga: &SagaDef, case: &Certain<'_>, before: &mut Vec<Trigger>) -> bool {
    let names = |names: &[&str]| Vec::from_iter(names.iter().filter_map(|name| Name::parse(name).ok()));
    let outcomes_of = |work: Name| {
        let (done, failed) = saga.outcomes_of(&work)?;
        Some(Vec::from([done, failed].map(|outcome| Trigger::Work { work: work.clone(), outcome })))
    };

    let of_timers = names(&case.timers).into_iter().map(|timer| vec![Trigger::Timer { timer }]);
    let mut requests = names(&case.work).into_iter().filter_map(outcomes_of).chain(of_timers);
    case.ends || requests.any(|outcomes| outcomes.iter().all(|outcome| ends_instance(saga, outcome, before)))
}

/// Whether a saga starts on `erased`, and sends a command that erases the `receiver` with the same id.
pub(super) fn erases_with(saga: &SagaDef, erased: &Trigger, receiver: &AggregateDef) -> bool {
    let erases = |output: &Output<'_>| {
        let Some((_, WorkKind::Command { aggregate, command })) = output.work(saga) else { return false };
        let program = receiver.commands.get(command).filter(|_| *aggregate == receiver.name);
        program.is_some_and(|program| program.has_section("erase")) && output.targets_own_id(saga)
    };

    saga.is_started_by(erased)
        && is_correlated_by(saga, Some(erased), &AGGREGATE_ID)
        && Output::all_of(saga).iter().any(erases)
}

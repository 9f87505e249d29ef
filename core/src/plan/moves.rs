//! Finds the steps that a change moves from one saga to another. An open instance would then request such a step beside the other
//! saga, or both would leave it out.
//!
//! | a step is counted in | for example |
//! |---|--:|
//! | the earlier definition, and the other sagas of the active application | 1 |
//! | the earlier definition, and those of the next application | 2: twice; 0: never |
//! | its successor, and those of the next application | 1 |
//!
//! Children count if a counted saga starts them. A migration helps only if both sagas request the step for the same event.

use super::places::Place;
use super::{Finding, Section, Severity};
use crate::CollectTree;
use crate::manifest::{App, SagaDef, Trigger, WorkKind};
use crate::saga::queries::open_work::OpenWork;
use crate::wire::id::Name;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub(super) struct Move {
    step: WorkKind,
    is_doubled: bool,
    /// Set if both sagas request it for this event.
    pub(super) event: Option<Trigger>,
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let harm = if self.is_doubled { "would be requested twice" } else { "would not be requested" };
        write!(f, "{} moves between sagas, so it {harm}", describe(&self.step))
    }
}

/// How often some sagas request each step: for an event, or with `None` at all.
type Counts = BTreeMap<(WorkKind, Option<Trigger>), usize>;

/// The moves that harm an instance of `earlier`, if it continues with the definition `continued`.
pub(super) fn find(earlier: &SagaDef, continued: &SagaDef, active: &App, next: &App) -> Vec<Move> {
    let successor = next.sagas.get(&earlier.name).map(AsRef::as_ref);

    // Other steps move between other sagas.
    let own = count([earlier].into_iter(), next);
    let of_successor = count(successor.into_iter(), next);
    let keys: BTreeSet<_> = own
        .keys()
        .chain(of_successor.keys())
        .filter(|key| own.get(key) != of_successor.get(key))
        .collect_tree();
    if keys.is_empty() {
        return Vec::new();
    }

    let is_other = |saga: &&SagaDef| saga.name != earlier.name;

    // An earlier deployment may have added the other saga, and only this one migrates the instance.
    let is_migrated_late = !continued.is_same_as(earlier)
        && active.sagas.get(&earlier.name).is_none_or(|saga| !saga.is_same_as(earlier));

    // For an open instance, the events that would start such a saga are in the past.
    let comes_too_late = |saga: &SagaDef| {
        (is_migrated_late || !active.sagas.contains_key(&saga.name))
            && saga.starts_on_schedules.is_empty()
            && saga.starts_on.is_subset(&earlier.starts_on)
    };

    let before = count(roots(active).filter(is_other).chain([earlier]), active);
    let mixed =
        count(roots(next).filter(is_other).filter(|saga| !comes_too_late(saga)).chain([continued]), next);
    let after = count(roots(next).filter(is_other).chain(successor), next);

    // In reverse order, the counts of a step for events come before its total.
    let mut moves = Vec::<Move>::new();
    for key @ (step, event) in keys.into_iter().rev() {
        let [before, mixed, after] =
            [&before, &mixed, &after].map(|counts| counts.get(key).copied().unwrap_or(0));
        let is_doubled = mixed > before.max(after);
        let is_known = event.is_none() && moves.last().is_some_and(|last| last.step == *step);
        if (is_doubled || mixed < before.min(after)) && !is_known {
            moves.push(Move { step: step.clone(), is_doubled, event: event.clone() });
        }
    }
    moves
}

/// The sagas that start without a parent.
fn roots(app: &App) -> impl Iterator<Item = &SagaDef> {
    app.sagas
        .values()
        .map(AsRef::as_ref)
        .filter(|saga| !saga.starts_on.is_empty() || !saga.starts_on_schedules.is_empty())
}

fn count<'a>(sagas: impl Iterator<Item = &'a SagaDef>, app: &'a App) -> Counts {
    let mut pending = Vec::from_iter(sagas);
    let mut seen: BTreeSet<&Name> = pending.iter().map(|saga| &saga.name).collect_tree();

    let mut counts = Counts::new();
    while let Some(saga) = pending.pop() {
        for (event, step) in steps_on_events(saga) {
            *counts.entry((step, Some(event))).or_default() += 1;
        }
        for (_, step) in saga.steps().filter(|(_, step)| !matches!(step, WorkKind::Read { .. })) {
            *counts.entry((step.clone(), None)).or_default() += 1;
            if let WorkKind::Saga { saga: child } = step
                && seen.insert(child)
            {
                pending.extend(app.sagas.get(child).map(AsRef::as_ref));
            }
        }
    }
    counts
}

/// All sagas get an event at the same time, but a paused or blocked instance applies it later. So it must not hold the event while
/// a step moves, whatever its definition is.
pub(super) fn held_events(active: &App, next: &App, work: &OpenWork) -> Vec<Finding> {
    if work.holding.is_empty() {
        return Vec::new();
    }

    let [before, after] = [active, next].map(|app| -> BTreeSet<_> {
        let steps = app
            .sagas
            .iter()
            .flat_map(|(name, saga)| steps_on_events(saga).into_iter().map(move |step| (step, name)));
        steps.collect_tree()
    });

    let mut findings = Vec::new();
    for (key @ (event, step), from) in before.difference(&after) {
        let receivers = after.difference(&before).filter(|(own, _)| own == key);
        for saga in receivers.flat_map(|(_, to)| [*from, *to]) {
            let Some(count) = work.holding.get(saga) else { continue };
            let message = format!(
                "{} moves between sagas, but paused or blocked instances of `{saga}` may not have applied `{event}` yet",
                describe(step)
            );
            let place = [next, active]
                .into_iter()
                .find_map(|app| Place::of(app, "saga", saga, &["on_event", &event.to_string()]));
            findings.push(
                Finding::new(Section::Instances, Severity::Error, message)
                    .at(place)
                    .counting(*count)
                    .with_remedy("resume or repair them first: `saga causes` lists them"),
            );
        }
    }
    findings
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

pub(super) fn describe(step: &WorkKind) -> String {
    match step {
        WorkKind::Command { aggregate, command } | WorkKind::ForRows { aggregate, command, .. } => {
            format!("the command `{aggregate}.{command}`")
        }
        WorkKind::Effect { effect } => format!("the effect `{effect}`"),
        WorkKind::Saga { saga } => format!("the child saga `{saga}`"),
        WorkKind::Read { .. } => "a read".to_owned(),
    }
}

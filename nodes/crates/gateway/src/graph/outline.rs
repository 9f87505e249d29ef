//! The outlines of the sagas as JSON. The console draws an instance's position on them.

use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, ProgramOutline, SagaDef, Trigger, WorkKind};
use cloudlysis_core::program::contract::ReadSource;
use cloudlysis_core::wire::id::Name;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Serialize)]
pub(super) struct Outline {
    /// What each step calls.
    steps: BTreeMap<Name, String>,
    reactions: Vec<Reaction>,
    /// The steps that compensate a step.
    compensations: BTreeMap<Name, Vec<Name>>,
}

/// What can follow a trigger.
#[derive(Clone, Debug, Serialize)]
struct Reaction {
    trigger: String,
    /// As in a timeline.
    kind: &'static str,
    starts: bool,
    steps: Vec<Name>,
    timers: Vec<Name>,
    completes: bool,
}

pub(super) fn of_sagas(app: &App) -> BTreeMap<Name, Outline> {
    app.sagas.iter().map(|(name, saga)| (name.clone(), Outline::of(saga))).collect_tree()
}

fn target(work: &WorkKind) -> String {
    match work {
        WorkKind::Command { aggregate, command } | WorkKind::ForRows { aggregate, command, .. } => {
            format!("{aggregate}.{command}")
        }
        WorkKind::Effect { effect: name }
        | WorkKind::Saga { saga: name }
        | WorkKind::Read { source: ReadSource::Aggregate(name) | ReadSource::View(name) } => name.to_string(),
    }
}

impl Outline {
    fn of(saga: &SagaDef) -> Self {
        let reaction = |(trigger, program): (Trigger, ProgramOutline)| Reaction {
            trigger: trigger.to_string(),
            kind: trigger.kind(),
            starts: saga.is_started_by(&trigger),
            steps: program.steps,
            timers: program.timers,
            completes: program.completes,
        };

        let outline = saga.outline();
        let compensations = outline.compensation.into_iter().map(|(step, program)| (step, program.steps));
        Self {
            steps: saga.steps().map(|(name, work)| (name.clone(), target(work))).collect_tree(),
            reactions: outline.on_event.into_iter().map(reaction).collect(),
            compensations: compensations.collect_tree(),
        }
    }
}

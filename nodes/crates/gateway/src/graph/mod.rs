//! The diagram of an application, from its manifests: which parts it has, and which messages connect them.
//!
//! ```text
//! App ─► Graph ─┬─► Diagram, with positions ─┬─► svg
//!               └─► mermaid                  └─► JSON for the console
//! ```

mod layout;
pub mod mermaid;
mod outline;
pub mod svg;
#[cfg(test)]
mod tests;

pub use layout::Diagram;

use cloudlysis_core::CollectTree;
use cloudlysis_core::manifest::{App, MessageKind, ScheduleTarget, WorkKind};
use cloudlysis_core::program::contract::ReadSource;
use cloudlysis_core::wire::envelope::ERASED;
use cloudlysis_core::wire::id::Name;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Aggregate,
    Command,
    Event,
    View,
    Saga,
    Schedule,
    Effect,
    Webhook,
    /// It stands for the view beside the effects, so that no edge crosses the aggregates.
    ViewRead,
    AggregateRead,
}

impl Kind {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Aggregate => "aggregate",
            Self::Command => "command",
            Self::Event => "event",
            Self::View => "view",
            Self::Saga => "saga",
            Self::Schedule => "schedule",
            Self::Effect => "effect",
            Self::Webhook => "webhook",
            Self::ViewRead => "read of view",
            Self::AggregateRead => "read of aggregate",
        }
    }
}

/// A part of an application. Names contain only letters, digits, `_` and `-`, so no format needs escapes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
struct Part {
    kind: Kind,
    /// The aggregate of a command or an event.
    #[serde(skip_serializing_if = "Option::is_none")]
    aggregate: Option<Name>,
    name: Name,
}

impl Part {
    fn new(kind: Kind, name: &Name) -> Self {
        Self { kind, aggregate: None, name: name.clone() }
    }

    fn inside(aggregate: &Name, kind: Kind, name: &Name) -> Self {
        Self { aggregate: Some(aggregate.clone()), ..Self::new(kind, name) }
    }
}

#[derive(Debug)]
pub struct Graph {
    name: Name,
    /// An aggregate is followed by its commands and its events.
    parts: Vec<Part>,
    /// From the sender to the receiver.
    edges: BTreeSet<(Part, Part)>,
    sagas: BTreeMap<Name, outline::Outline>,
}

impl Graph {
    pub fn of(app: &App) -> Self {
        let mut parts = Vec::new();
        let mut edges = BTreeSet::new();
        for (name, aggregate) in &app.aggregates {
            parts.push(Part::new(Kind::Aggregate, name));
            parts.extend(aggregate.commands.keys().map(|command| Part::inside(name, Kind::Command, command)));
            parts.extend(aggregate.events.keys().map(|event| Part::inside(name, Kind::Event, event)));
            parts.extend(erased_event(app, name).map(|erased| Part::inside(name, Kind::Event, erased)));
        }

        // A manifest can name an event by a former name. The part has the current one.
        let event = |(aggregate, event): &(Name, Name)| {
            let current = app.aggregates.get(aggregate).and_then(|definition| definition.event(event));
            Part::inside(aggregate, Kind::Event, current.map_or(event, |(name, _)| name))
        };
        for (name, projection) in &app.projections {
            let view = Part::new(Kind::View, name);
            edges.extend(projection.on.keys().map(|source| (event(source), view.clone())));
            parts.push(view);
        }

        for (name, definition) in &app.sagas {
            let saga = Part::new(Kind::Saga, name);
            edges.extend(definition.correlate.keys().map(|source| (event(source), saga.clone())));
            let targets = definition.steps().flat_map(|(_, work)| targets_of(work));
            edges.extend(targets.map(|target| (saga.clone(), target)));
            parts.push(saga);
        }

        for (name, schedule) in &app.schedules {
            let target = match &schedule.target {
                ScheduleTarget::Saga { saga, .. } => Part::new(Kind::Saga, saga),
                ScheduleTarget::Command { aggregate, command, .. } => {
                    Part::inside(aggregate, Kind::Command, command)
                }
                ScheduleTarget::Effect { effect, .. } => Part::new(Kind::Effect, effect),
            };
            edges.insert((Part::new(Kind::Schedule, name), target));
            parts.push(Part::new(Kind::Schedule, name));
        }
        for (name, webhook) in &app.webhooks {
            for case in &webhook.cases {
                let target = match case.kind {
                    MessageKind::Command => Part::inside(&case.receiver, Kind::Command, &case.name),
                    MessageKind::Signal => Part::new(Kind::Saga, &case.receiver),
                };
                edges.insert((Part::new(Kind::Webhook, name), target));
            }
            parts.push(Part::new(Kind::Webhook, name));
        }

        parts.extend(app.effects.keys().map(|name| Part::new(Kind::Effect, name)));
        let reads = edges
            .iter()
            .map(|(_, to)| to)
            .filter(|to| [Kind::ViewRead, Kind::AggregateRead].contains(&to.kind));
        parts.extend(reads.cloned().collect_tree::<BTreeSet<_>>());

        // A manifest can name the events that the platform writes, such as `command_refused`. They have no part, so their
        // edges are removed.
        let known: BTreeSet<&Part> = parts.iter().collect_tree();
        edges.retain(|(from, to)| known.contains(from) && known.contains(to));
        Self { name: app.name.clone(), parts, edges, sagas: outline::of_sagas(app) }
    }
}

/// The event `erased` of an aggregate, if a view or a saga reacts to it, and the aggregate does not declare it.
fn erased_event<'a>(app: &'a App, aggregate: &Name) -> Option<&'a Name> {
    let of_views = app.projections.values().flat_map(|view| view.on.keys());
    let mut triggers = of_views.chain(app.sagas.values().flat_map(|saga| saga.correlate.keys()));

    let (_, erased) = triggers.find(|(kind, event)| kind == aggregate && event.as_str() == ERASED)?;
    (!app.aggregates[aggregate].events.contains_key(erased)).then_some(erased)
}

fn targets_of(work: &WorkKind) -> Vec<Part> {
    match work {
        WorkKind::Command { aggregate, command } => vec![Part::inside(aggregate, Kind::Command, command)],
        WorkKind::ForRows { view, aggregate, command } => {
            vec![Part::new(Kind::ViewRead, view), Part::inside(aggregate, Kind::Command, command)]
        }
        WorkKind::Effect { effect } => vec![Part::new(Kind::Effect, effect)],
        WorkKind::Saga { saga } => vec![Part::new(Kind::Saga, saga)],
        WorkKind::Read { source: ReadSource::View(view) } => vec![Part::new(Kind::ViewRead, view)],
        WorkKind::Read { source: ReadSource::Aggregate(kind) } => vec![Part::new(Kind::AggregateRead, kind)],
    }
}

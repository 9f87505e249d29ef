//! `personal` of an aggregate: the fields of its payloads that must be gone after it is erased. This module warns of each
//! definition that copies such a field, and would keep it. A plan stops a change that adds such a warning.
//!
//! | copied into | it is kept, unless |
//! |---|---|
//! | a row of a view | the erasure removes the row, or the view is built again, which is the default |
//! | the state of a saga | the program for `erased` ends the instance or removes the field, or it waits only for its own steps |
//! | the id of a saga instance | it is always kept |
//! | a saga that reads a view | the row has the id of the aggregate |
//! | a command for another aggregate | that aggregate has personal fields too |
//!
//! A field of an event that is an unchanged copy of a personal field is personal too.
//!
//! Limit: native programs are not examined, nor what a service does with the payload of an effect. A field is not followed
//! through a child saga or an item of a list.

use super::aggregate::AggregateDef;
use super::parts::Parts;
use super::projection::ON_ERASURE;
use super::types::{Subject, Types};
use super::{ProjectionDef, ProjectionSource, RowsDef, SagaDef, SagaProgram, Trigger, WorkKind, WorkOutcome};
use crate::program::contract::ReadSource;
use crate::program::dag::{Copied, DagProgram, Expression};
use crate::program::reader::Reader;
use crate::source::Diagnostic;
use crate::source::yaml::{Node, Span};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::envelope::ERASED;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeSet;

pub(super) const FIELD: &str = "personal";
const ONLY_ID: &str =
    "`erased` has only the id of the aggregate: store the field under that id, and elsewhere only the id";

pub(super) fn read(section: Option<&Node>, reader: &mut Reader<'_>) -> Vec<String> {
    let items = section.map(|node| reader.items(node)).unwrap_or_default();
    items.iter().filter_map(|item| reader.text(item)).collect()
}

/// Adds the warnings for all personal fields of an application.
pub(super) fn check(parts: &Parts, types: &Types, warnings: &mut Vec<Diagnostic>) {
    for (file, node, aggregate) in parts.aggregates.entries() {
        for name in with_copies(aggregate) {
            let field = PersonalField { aggregate, name, types };
            if !aggregate.events.keys().any(|event| field.is_in(&aggregate.name, event)) {
                let message = format!("no event of `{}` has the field `{name}`", aggregate.name);
                let help = "name a field at the top level of a payload".to_owned();
                Reader::new(file, warnings).warning(
                    node.field(FIELD).unwrap_or(node).span,
                    message,
                    Some(help),
                );
            }

            for (file, _, view) in parts.projections.entries() {
                field.check_view(view, &mut Reader::new(file, warnings));
            }
            for (file, node, saga) in parts.sagas.entries() {
                let reader = &mut Reader::new(file, warnings);
                field.check_correlation(saga, node.field("correlate").unwrap_or(node).span, reader);
                field.check_saga(saga, parts, reader);
                field.check_reads(saga, parts, reader);
            }
        }
    }
}

/// The personal fields of an aggregate, and the fields of its events that copy them from a command or through the state.
fn with_copies(aggregate: &AggregateDef) -> BTreeSet<&str> {
    let into_events: Vec<_> = aggregate.commands.values().flat_map(DagProgram::unchanged_copies).collect();
    let into_state: Vec<_> = aggregate.events.values().flat_map(DagProgram::unchanged_copies).collect();

    let mut in_events: BTreeSet<&str> = aggregate.personal.iter().map(String::as_str).collect_tree();
    let mut in_state = in_events.clone();
    loop {
        let is_personal = |path: &[&str]| match path {
            ["command" | "event", "payload", field, ..] => in_events.contains(field),
            ["state", field, ..] => in_state.contains(field),
            _ => false,
        };
        let [events, state] = [&into_events, &into_state].map(|copies| {
            Vec::from_iter(copies.iter().filter(|(_, path)| is_personal(path)).map(|(field, _)| *field))
        });

        let before = in_events.len() + in_state.len();
        in_events.extend(events);
        in_state.extend(state);
        if in_events.len() + in_state.len() == before {
            return in_events;
        }
    }
}

struct PersonalField<'a> {
    aggregate: &'a AggregateDef,
    name: &'a str,
    types: &'a Types,
}

impl PersonalField<'_> {
    /// Whether the payload of an event may have this field.
    fn is_in(&self, aggregate: &Name, event: &Name) -> bool {
        let payload = self.types.of(&Subject::Event(aggregate.clone(), event.clone()));
        let is_known = payload.as_object().is_some_and(|object| object.fields.contains_key(self.name));
        *aggregate == self.aggregate.name && (is_known || payload.is_dynamic())
    }

    fn is_read_by(&self, copied: &Copied<'_>) -> bool {
        copied.reads(&["event", "payload", self.name])
    }

    /// The key under which views and sagas react to the erasure.
    fn erased(&self) -> (Name, Name) {
        (self.aggregate.name.clone(), Name::parse(ERASED).expect("a name"))
    }

    /// Whether the program for `erased` can remove a copy: it has one of these sections, or it sets that field.
    fn is_removed_by(&self, program: &DagProgram, sections: &[&str], copied: &Copied<'_>) -> bool {
        sections.iter().any(|section| program.has_section(section))
            || program.may_set(copied.part.unwrap_or(self.name))
    }

    fn warn(&self, span: Span, keeper: &str, help: String, reader: &mut Reader<'_>) {
        let Self { aggregate: AggregateDef { name: kind, .. }, name, .. } = self;
        let message = format!("{keeper} would keep the personal field `{name}` after a `{kind}` is erased");
        reader.type_warning(span, message, Some(help));
    }

    /// The parts of a row that get the field from an event.
    fn copies_in_row<'s>(&self, source: &'s ProjectionSource) -> Vec<Copied<'s>> {
        // The id of a row is stored with anything that the row has.
        let is_in_id = source.view_id.reads.touches(&["event", "payload", self.name]);
        let is_in_item = source.has_items_of(self.name);
        let is_read = |copied: &Copied<'_>| {
            is_in_id || self.is_read_by(copied) || (is_in_item && copied.reads(&["item"]))
        };

        let mut copies = source.project.copies();
        copies.retain(|copied| copied.section != "delete" && is_read(copied));
        copies
    }

    /// Any other view is built again without the erased events.
    fn check_view(&self, view: &ProjectionDef, reader: &mut Reader<'_>) {
        let may_keep = |((aggregate, event), source): &(&(Name, Name), &ProjectionSource)| {
            let loses_row = source.has_aggregate_id() && view.loses_row_of(aggregate);
            view.keeps_erased && self.is_in(aggregate, event) && !loses_row
        };

        for (_, source) in view.on.iter().filter(may_keep) {
            if let Some(copied) = self.copies_in_row(source).first() {
                let help = format!("remove `{ON_ERASURE}: keep`, or store the field in another view");
                self.warn(copied.span, &format!("view `{}`", view.name), help, reader);
            }
        }
    }

    /// A finished instance keeps its id. `span` is the position of `correlate`.
    fn check_correlation(&self, saga: &SagaDef, span: Span, reader: &mut Reader<'_>) {
        let is_in_id = saga.correlate.iter().any(|((kind, event), correlation)| {
            self.is_in(kind, event) && correlation.reads.names(&["event", "payload", self.name])
        });
        if is_in_id {
            let help =
                "it is a part of the id of an instance: use the id of the aggregate instead".to_owned();
            self.warn(span, &format!("saga `{}`", saga.name), help, reader);
        }
    }

    fn check_saga(&self, saga: &SagaDef, parts: &Parts, reader: &mut Reader<'_>) {
        let copies = self.copies_in_saga(saga, parts);

        let mut correlations = saga.correlate.iter().filter(|((kind, event), _)| self.is_in(kind, event));
        let can_be_found = correlations.all(|(_, correlation)| is_found_without_payload(correlation));
        let (aggregate, event) = self.erased();
        let on_erased = saga.on_event.get(&Trigger::Event { aggregate, event }).filter(|_| can_be_found);
        let is_removed = |copied: &Copied<'_>| {
            let endings = ["complete", "compensate", "work", "timers", "state"];
            let removes = |program: &DagProgram| self.is_removed_by(program, &endings, copied);
            on_erased.is_some_and(|program| program.as_written().is_none_or(removes))
        };

        let kept = copies.iter().find(|copied| is_state(copied) && !copied.completes && !is_removed(copied));
        if let Some(copied) = kept.filter(|_| can_stay_open(saga)) {
            let ending =
                format!("end the instance in `{}.{ERASED}`: an open one keeps its data", self.aggregate.name);
            let help = if can_be_found { ending } else { ONLY_ID.to_owned() };
            self.warn(copied.span, &format!("saga `{}`", saga.name), help, reader);
        }

        for copied in copies.iter().filter(|copied| copied.section == "work") {
            let work = saga.steps().find(|(name, _)| Some(name.as_str()) == copied.part);
            if let Some((_, WorkKind::Command { aggregate, .. })) = work
                && parts.aggregates.get(aggregate).is_some_and(|receiver| receiver.personal.is_empty())
            {
                let help = format!(
                    "send only the id, or mark the field as `{FIELD}` there, and erase that aggregate too"
                );
                self.warn(copied.span, &format!("aggregate `{aggregate}`"), help, reader);
            }
        }
    }

    fn check_reads(&self, saga: &SagaDef, parts: &Parts, reader: &mut Reader<'_>) {
        for (name, (work, span)) in &saga.works {
            if let WorkKind::Read { source: ReadSource::View(view) } = work {
                self.check_row_id(saga, parts.projections.get(view), *span, reader);
            }

            let Some(rows) = saga.for_rows.get(name) else { continue };
            let view = parts.projections.get(&rows.view).filter(|view| self.is_sent_by(rows, view));
            // A command that fails stays as a dead letter.
            self.check_row_id(saga, view, *span, reader);

            let is_kept =
                parts.aggregates.get(&rows.aggregate).is_some_and(|receiver| receiver.personal.is_empty());
            if view.is_some() && is_kept {
                self.warn(*span, &format!("aggregate `{}`", rows.aggregate), ONLY_ID.to_owned(), reader);
            }
        }
    }

    /// An erasure finds the instances that have read a row by the id of that row.
    fn check_row_id(
        &self,
        saga: &SagaDef,
        view: Option<&ProjectionDef>,
        span: Span,
        reader: &mut Reader<'_>,
    ) {
        if let Some(view) = view.filter(|view| self.sources_in(view).any(|source| !source.has_aggregate_id()))
        {
            let help = format!(
                "the rows of `{}` do not have `event.aggregate_id` as their id: read the aggregate, or a view with that id",
                view.name
            );
            self.warn(span, &format!("saga `{}`", saga.name), help, reader);
        }
    }

    /// Whether the command of `for_rows` copies the field from a row, which can have it under another name.
    fn is_sent_by(&self, rows: &RowsDef, view: &ProjectionDef) -> bool {
        self.sources_in(view).flat_map(|source| self.copies_in_row(source)).any(|copied| {
            let path = [rows.variable.as_str(), "row", copied.part.unwrap_or(self.name)];
            rows.payload.reads.touches(&path) || rows.id.reads.touches(&path)
        })
    }

    /// The programs of a view that store the field.
    fn sources_in<'v>(&self, view: &'v ProjectionDef) -> impl Iterator<Item = &'v ProjectionSource> {
        let of_events = view.on.iter().filter(|((aggregate, event), _)| self.is_in(aggregate, event));
        of_events.map(|(_, source)| source).filter(|source| !self.copies_in_row(source).is_empty())
    }

    /// Where the input of a program of a saga has the field: in an event, a reply, or what a step has read.
    fn path_in(&self, trigger: &Trigger, saga: &SagaDef, parts: &Parts) -> Option<Vec<&str>> {
        let in_payload = vec!["event", "payload", self.name];
        let (work, outcome) = match trigger {
            Trigger::Event { aggregate, event } => return self.is_in(aggregate, event).then_some(in_payload),
            Trigger::Work { work, outcome } => (&saga.works.get(work)?.0, outcome),
            Trigger::Timer { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => return None,
        };

        match (work, outcome) {
            (WorkKind::Command { aggregate, command }, WorkOutcome::Accepted)
                if *aggregate == self.aggregate.name =>
            {
                let has_reply = self.aggregate.commands.get(command)?.has_section("reply");
                has_reply.then(|| vec!["event", "payload", "reply", self.name])
            }
            (WorkKind::Read { source: ReadSource::Aggregate(aggregate) }, WorkOutcome::Succeeded) => {
                (*aggregate == self.aggregate.name).then_some(in_payload)
            }
            (WorkKind::Read { source: ReadSource::View(view) }, WorkOutcome::Succeeded) => {
                self.sources_in(parts.projections.get(view)?).next().map(|_| in_payload)
            }
            (
                WorkKind::Command { .. }
                | WorkKind::Read { .. }
                | WorkKind::Effect { .. }
                | WorkKind::Saga { .. }
                | WorkKind::ForRows { .. },
                _,
            ) => None,
        }
    }

    /// The parts of the outputs of a saga that get the field, from an input or through its state.
    fn copies_in_saga<'s>(&self, saga: &'s SagaDef, parts: &Parts) -> Vec<Copied<'s>> {
        let on_event =
            saga.on_event.iter().map(|(trigger, program)| (self.path_in(trigger, saga, parts), program));
        let mut others = Vec::new();
        let mut found = Vec::new();
        for (path, program) in on_event.chain(saga.compensation.values().map(|program| (None, program))) {
            let SagaProgram::Written(program) = program else { continue };
            for copied in program.copies() {
                if path.as_ref().is_some_and(|path| copied.reads(path)) {
                    found.push(copied)
                } else {
                    others.push(copied)
                }
            }
        }

        loop {
            let state_paths: BTreeSet<Vec<&str>> = found
                .iter()
                .filter(|copied| is_state(copied))
                .map(|copied| std::iter::once("state").chain(copied.part).collect())
                .collect_tree();
            let before = found.len();
            found.extend(others.extract_if(.., |copied| state_paths.iter().any(|path| copied.reads(path))));
            if found.len() == before {
                return found;
            }
        }
    }
}

/// Whether the event `erased` can lead to the same id as this expression.
fn is_found_without_payload(id: &Expression) -> bool {
    !id.reads.touches(&["event", "payload"]) && !id.reads.touches(&["item"])
}

fn is_state(copied: &Copied<'_>) -> bool {
    matches!(copied.section, "state" | "set")
}

/// Whether an instance can wait for something else than its own steps, or has no steps that could end it.
fn can_stay_open(saga: &SagaDef) -> bool {
    let mut later = saga.on_event.keys().filter(|trigger| !saga.is_started_by(trigger)).peekable();
    later.peek().is_none() || later.any(|trigger| !matches!(trigger, Trigger::Work { .. }))
}

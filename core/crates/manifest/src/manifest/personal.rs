//! `personal` of an aggregate: the fields of its payloads that must be gone after it is erased. This module warns of each
//! definition that copies such a field, and would keep it. A plan stops a change that adds such a warning.
//!
//! | copied into | it is kept, unless |
//! |---|---|
//! | a row of a view | the erasure removes the row, or the view is built again, which is the default |
//! | the state of a saga | `erased` finds the instance and ends it, or it waits only for its own steps. Its history keeps a field that it only clears |
//! | the id of a saga instance | it is always kept |
//! | a saga that reads a view | the row has the id of the aggregate |
//! | a command for another aggregate | that aggregate has the same id, marks the field as personal, and is erased by a saga that `erased` starts |
//!
//! A field of an event that is an unchanged copy of a personal field is personal too.
//!
//! Limit: native programs are not examined, nor what a service does with the payload of an effect. A field is not followed
//! through a child saga or an item of a list. A saga that gets a field and copies it nowhere has no warning.

mod remedies;

use super::aggregate::AggregateDef;
use super::parts::Parts;
use super::projection::ON_ERASURE;
use super::types::{Subject, Types};
use super::{ProjectionDef, ProjectionSource, RowsDef, SagaDef, Trigger, WorkKind, WorkOutcome};
use crate::program::contract::ReadSource;
use crate::program::dag::{Copied, DagProgram};
use crate::program::reader::Reader;
use crate::source::Diagnostic;
use crate::source::yaml::{Node, Span};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::envelope::ERASED;
use cloudlysis_machine::wire::id::Name;
use remedies::{AGGREGATE_ID, InstanceId, Output};
use std::collections::{BTreeMap, BTreeSet};

pub(super) const FIELD: &str = "personal";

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
        let flow = self.flow_in(saga, parts);
        let id = InstanceId::of_all(saga, &flow.inputs());

        let kept = flow.copies.iter().find(|output| output.is_state() && !output.copied.completes);
        if let Some(output) = kept.filter(|_| can_stay_open(saga) && !self.ends_instance(saga, id.as_ref())) {
            let help = self.help_for_state(saga, id.is_some());
            self.warn(output.copied.span, &format!("saga `{}`", saga.name), help, reader);
        }

        for output in &flow.copies {
            if let Some((_, WorkKind::Command { aggregate, .. })) = output.work(saga)
                && let Some(receiver) = parts.aggregates.get(aggregate)
                && !(self.is_sent_to_same_id(saga, &flow, output, id.as_ref())
                    && self.is_erased_in(receiver, flow.sent_fields(output), parts))
            {
                let kind = &self.aggregate.name;
                let help = format!(
                    "send only the id. Or give the `{aggregate}` the id of the `{kind}`, mark the field as `{FIELD}` there, and erase it in a saga that starts on `{kind}.{ERASED}`"
                );
                self.warn(output.copied.span, &format!("aggregate `{aggregate}`"), help, reader);
            }
        }
    }

    fn erased_trigger(&self) -> Trigger {
        let (aggregate, event) = self.erased();
        Trigger::Event { aggregate, event }
    }

    /// Whether `erased` begins a run of its own, which waits for the open one.
    fn begins_next_run(&self, saga: &SagaDef) -> bool {
        saga.has_many_runs && saga.is_started_by(&self.erased_trigger())
    }

    /// Whether `erased` finds the instances with this id, and ends them.
    fn ends_instance(&self, saga: &SagaDef, id: Option<&InstanceId>) -> bool {
        let erased = self.erased_trigger();
        let is_found = id.is_some() && InstanceId::of(saga, &erased).as_ref() == id;
        is_found && !self.begins_next_run(saga) && remedies::ends_instance(saga, &erased, &mut Vec::new())
    }

    fn help_for_state(&self, saga: &SagaDef, can_be_found: bool) -> String {
        let kind = &self.aggregate.name;
        if !can_be_found {
            return format!(
                "`{kind}.{ERASED}` has only the id of the `{kind}`, so it cannot find this instance: give the instance that id, or use the field only in a saga that waits for nothing but its own steps"
            );
        }

        let ending = format!(
            "an open instance keeps its data, also in its history: give `{kind}.{ERASED}` the id of this instance in `correlate`, and the program `{{ complete: true }}`"
        );
        if self.begins_next_run(saga) { ending + "; remove it from `starts_on`" } else { ending }
    }

    /// Whether a command goes to the aggregate with the id of the person. `id` is that of its instance.
    fn is_sent_to_same_id(
        &self,
        saga: &SagaDef,
        flow: &Flow<'_>,
        command: &Output<'_>,
        id: Option<&InstanceId>,
    ) -> bool {
        let is_of_event = matches!(command.trigger, Some(Trigger::Event { .. }))
            && !flow.state_paths.iter().any(|path| command.copied.reads(path));
        let has_id_of_event =
            command.target_id().and_then(|id| id.path()).is_some_and(|path| path == AGGREGATE_ID);
        (is_of_event && has_id_of_event) || (id == Some(&InstanceId::Same) && command.targets_own_id(saga))
    }

    /// Whether an aggregate with the id of the person loses these fields of its commands with that person.
    fn is_erased_in(&self, receiver: &AggregateDef, fields: Option<Vec<&str>>, parts: &Parts) -> bool {
        if receiver.name == self.aggregate.name {
            return true;
        }

        // Only the copies of marked fields are followed further.
        let personal = with_copies(receiver);
        let erases = |(_, _, saga)| remedies::erases_with(saga, &self.erased_trigger(), receiver);
        fields.is_some_and(|fields| fields.iter().all(|field| personal.contains(field)))
            && parts.sagas.entries().any(erases)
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

            let is_sent_back =
                rows.aggregate == self.aggregate.name && rows.id.reads.names(&[&rows.variable, "id"]);
            if view.is_some() && !is_sent_back {
                self.warn(
                    *span,
                    &format!("aggregate `{}`", rows.aggregate),
                    "send only the id".to_owned(),
                    reader,
                );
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

    /// Where the input of a program of a saga has the field: in an event, a reply, or what a step has read. A state or a row can
    /// have it under another name.
    fn paths_in<'p>(&'p self, trigger: &Trigger, saga: &SagaDef, parts: &'p Parts) -> Vec<Vec<&'p str>> {
        let in_payload = |field| vec!["event", "payload", field];
        let (work, outcome) = match trigger {
            Trigger::Event { aggregate, event } if self.is_in(aggregate, event) => {
                return vec![in_payload(self.name)];
            }
            Trigger::Work { work, outcome } => (saga.works.get(work).map(|(work, _)| work), outcome),
            Trigger::Event { .. }
            | Trigger::Timer { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => return Vec::new(),
        };

        match (work, outcome) {
            (Some(WorkKind::Command { aggregate, command }), WorkOutcome::Accepted)
                if *aggregate == self.aggregate.name
                    && self
                        .aggregate
                        .commands
                        .get(command)
                        .is_some_and(|program| program.has_section("reply")) =>
            {
                vec![vec!["event", "payload", "reply", self.name]]
            }
            (Some(WorkKind::Read { source: ReadSource::Aggregate(aggregate) }), WorkOutcome::Succeeded)
                if *aggregate == self.aggregate.name =>
            {
                let copies = self.aggregate.events.values().flat_map(DagProgram::unchanged_copies);
                let in_state = copies.filter(|(_, path)| path.starts_with(&in_payload(self.name)));
                in_state.map(|(field, _)| field).chain([self.name]).map(in_payload).collect()
            }
            (Some(WorkKind::Read { source: ReadSource::View(view) }), WorkOutcome::Succeeded) => {
                let sources = parts.projections.get(view).into_iter().flat_map(|view| self.sources_in(view));
                let copies = sources.flat_map(|source| self.copies_in_row(source));
                copies.map(|copied| in_payload(copied.part.unwrap_or(self.name))).collect()
            }
            (
                Some(
                    WorkKind::Command { .. }
                    | WorkKind::Read { .. }
                    | WorkKind::Effect { .. }
                    | WorkKind::Saga { .. }
                    | WorkKind::ForRows { .. },
                )
                | None,
                _,
            ) => Vec::new(),
        }
    }

    /// Follows the field from the inputs of a saga to its outputs, also through its state.
    fn flow_in<'s>(&'s self, saga: &'s SagaDef, parts: &'s Parts) -> Flow<'s> {
        let input_paths = saga.on_event.keys().map(|trigger| (trigger, self.paths_in(trigger, saga, parts)));
        let mut flow = Flow { input_paths: input_paths.collect_tree(), ..Flow::default() };

        let mut others = Output::all_of(saga);
        loop {
            let has_field =
                |output: &mut Output<'_>| flow.paths_for(output).any(|path| output.copied.reads(path));
            let found = Vec::from_iter(others.extract_if(.., has_field));
            if found.is_empty() {
                return flow;
            }

            let in_state = found.iter().filter(|output| output.is_state());
            flow.state_paths
                .extend(in_state.map(|output| ["state"].into_iter().chain(output.copied.part).collect()));
            flow.copies.extend(found);
        }
    }
}

/// Where a saga has a personal field.
#[derive(Default)]
struct Flow<'s> {
    input_paths: BTreeMap<&'s Trigger, Vec<Vec<&'s str>>>,
    state_paths: BTreeSet<Vec<&'s str>>,
    /// The outputs that get it.
    copies: Vec<Output<'s>>,
}

impl<'s> Flow<'s> {
    fn paths_of_input(&self, trigger: Option<&Trigger>) -> &[Vec<&'s str>] {
        trigger.and_then(|trigger| self.input_paths.get(trigger)).map_or(&[], Vec::as_slice)
    }

    /// Where the program of an output can read the field.
    fn paths_for(&self, output: &Output<'_>) -> impl Iterator<Item = &Vec<&'s str>> + use<'_, 's> {
        self.paths_of_input(output.trigger).iter().chain(&self.state_paths)
    }

    /// The triggers from whose input it is copied.
    fn inputs(&self) -> Vec<&'s Trigger> {
        let reads_input = |output: &&Output<'_>| {
            self.paths_of_input(output.trigger).iter().any(|path| output.copied.reads(path))
        };
        self.copies.iter().filter(reads_input).filter_map(|output| output.trigger).collect()
    }

    /// The fields of the payload of a command that get it. `None` if the manifest does not show them.
    fn sent_fields(&self, command: &Output<'s>) -> Option<Vec<&'s str>> {
        let payload = command.copied.field("command")?.field("payload")?;
        if let Some(fields) = payload.fields() {
            let has_field = |field: &&Copied<'_>| self.paths_for(command).any(|path| field.reads(path));
            return fields.iter().filter(has_field).map(|field| field.part).collect();
        }

        let object = payload.path()?;
        let inside = self.paths_for(command).filter(|path| payload.reads(path));
        inside.map(|path| path.strip_prefix(&object[..])?.first().copied()).collect()
    }
}

/// Whether an instance can wait for something else than its own steps, or has no steps that could end it.
fn can_stay_open(saga: &SagaDef) -> bool {
    let mut later = saga.on_event.keys().filter(|trigger| !saga.is_started_by(trigger)).peekable();
    later.peek().is_none() || later.any(|trigger| !matches!(trigger, Trigger::Work { .. }))
}

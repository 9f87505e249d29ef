//! The part of the [inference](super::inference) for the programs of a saga.

use super::Subject;
use super::inference::{Inference, before_first_write, field_or_null, may_be_named};
use super::inputs::{self, variables};
use crate::cel::Type;
use crate::manifest::{RowsDef, SagaDef, SagaProgram, Trigger, WorkKind, WorkOutcome, for_rows};
use crate::program::contract::ReadSource;
use crate::program::dag::Written;
use crate::program::reader::{OptionalRead, Reader};
use crate::source::suggest::proposal;
use crate::source::yaml::Span;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Names one program of a saga.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ProgramName {
    Correlate(Name, Name),
    Reaction(Trigger),
    Compensation(Name),
    /// The filter and the command of this work item.
    ForRows(Name),
    Migrate,
}

impl ProgramName {
    /// The keys that lead to it in the manifest.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        match self {
            Self::Correlate(aggregate, event) => vec!["correlate".to_owned(), format!("{aggregate}.{event}")],
            Self::Reaction(trigger) => vec!["on_event".to_owned(), trigger.to_string()],
            Self::Compensation(work) => vec!["compensation".to_owned(), work.to_string()],
            Self::ForRows(work) => vec![for_rows::FIELD.to_owned(), work.to_string()],
            Self::Migrate => vec!["migrate".to_owned()],
        }
    }
}

/// As it is stored, and as messages name it: `on_event: order.placed`.
impl std::fmt::Display for ProgramName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.keys().join(": "))
    }
}

/// How the programs that start an instance are checked.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Starts {
    Typed,
    /// They have run already, with payloads whose types are not known any more.
    Untyped,
}

/// Is called after each program.
pub(super) type AfterProgram<'a> = dyn FnMut(ProgramName, &mut Inference, &mut Reader<'_>) + 'a;

impl Inference {
    pub(super) fn saga(&mut self, def: &mut SagaDef, reader: &mut Reader<'_>) {
        let mut found_fields = BTreeMap::new();
        let mut checked = reader.optional_reads.len();
        self.saga_programs(def, Starts::Typed, reader, &mut |program, _, reader| {
            let found = reader.optional_reads[checked..].iter().filter(|read| read.is_found);
            let paths: BTreeSet<String> = found.map(|read| read.path.clone()).collect_tree();
            found_fields.extend((!paths.is_empty()).then(|| (program.to_string(), paths)));
            checked = reader.optional_reads.len();
        });
        def.found_fields = found_fields;

        self.migration(def, reader);
    }

    /// Checks `migrate`. The states of earlier definitions can have any fields, and their types are only known when it runs.
    fn migration(&mut self, def: &mut SagaDef, reader: &mut Reader<'_>) {
        let Some(program) = &mut def.migrate else { return };
        let subject = Subject::Instance(def.name.clone());
        let state = self.types.of(&subject);

        let requires_types = std::mem::take(&mut reader.requires_types);
        let mut written =
            program.infer(&variables([("state", before_first_write(&state.or(&Type::dynamic())))]), reader);
        reader.requires_types = requires_types;

        // With `types: strict`, a field that it fills from the earlier state keeps the type that the other programs give it.
        for Written { value, .. } in written.iter_mut().filter(|_| requires_types) {
            let Some(object) = value.as_object().filter(|_| !value.is_dynamic()) else { continue };
            let typed = |(name, of): (&String, &Type)| {
                let known = state.as_object().and_then(|state| state.fields.get(name));
                (name.clone(), known.filter(|_| of.untyped_path().is_some()).unwrap_or(of).clone())
            };
            *value = Type::record(Vec::from_iter(object.fields.iter().map(typed)));
        }
        self.write_value(&subject, &written, false, reader);
    }

    /// Checks all programs but `migrate` once.
    pub(super) fn saga_programs(
        &mut self,
        def: &mut SagaDef,
        starts: Starts,
        reader: &mut Reader<'_>,
        after: &mut AfterProgram<'_>,
    ) {
        for ((aggregate, event), correlation) in &mut def.correlate {
            reader.set_program(format_args!("{aggregate}.{event}"));
            let input = inputs::with_known(
                &self.event(aggregate, event),
                &[("type", &format!("{aggregate}.{event}"))],
            );
            correlation.infer(&variables([("event", input)]), reader);
            after(ProgramName::Correlate(aggregate.clone(), event.clone()), self, reader);
        }

        let are_starts = Vec::from_iter(def.on_event.keys().map(|trigger| def.is_started_by(trigger)));
        let SagaDef { name, on_event, compensation, works, for_rows, .. } = def;
        let mut items = Vec::new();
        let saga = Saga { name, works };
        for ((trigger, program), is_start) in on_event.iter_mut().zip(are_starts) {
            reader.set_program(trigger);
            let full_name = trigger.to_string();
            let (_, name) = full_name.split_once('.').unwrap_or_default();
            let event = match if is_start { starts } else { Starts::Typed } {
                Starts::Typed => {
                    inputs::with_known(&self.trigger(saga, trigger), &[("type", &full_name), ("name", name)])
                }
                Starts::Untyped => Type::dynamic(),
            };
            items.extend(self.saga_program(saga, program, event, is_start, reader));
            after(ProgramName::Reaction(trigger.clone()), self, reader);
        }

        for (work, rows) in for_rows {
            let item = items
                .iter()
                .find(|item| !item.value.is_dynamic() && may_be_named(&item.value.field("name"), work));
            self.rows(rows, item, reader);
            after(ProgramName::ForRows(work.clone()), self, reader);
        }

        for (work, program) in compensation {
            reader.set_program(format_args!("compensation.{work}"));
            // A step is also undone if it has failed in doubt, or has not ended.
            let done = works
                .get(work)
                .map(|(kind, _)| Trigger::Work { work: work.clone(), outcome: kind.outcomes().0 });
            let event = done.map(|done| self.trigger(saga, &done)).unwrap_or_default().or(&Type::dynamic());
            self.saga_program(saga, program, event, false, reader);
            after(ProgramName::Compensation(work.clone()), self, reader);
        }
    }

    /// Checks a work item with `for_rows`. `item` is what its program gives, if that was checked.
    fn rows(&mut self, def: &mut RowsDef, item: Option<&Written>, reader: &mut Reader<'_>) {
        let row = self.types.of(&Subject::Row(def.view.clone()));
        let target = item.map_or_else(Type::dynamic, |item| item.value.field(for_rows::FIELD));
        check_filter(def, &row, reader);
        def.filter.infer(&target.field("with"), &row, reader);

        let given = target.field("inputs");
        let mut known = variables([(def.variable.as_str(), inputs::row(row))]);
        known.extend(def.inputs.iter().map(|input| (input.clone(), given.field(input))));

        def.id.infer(&known, reader);
        let payload = def.payload.infer(&known, reader);
        let span = item.map_or(def.filter.span, |item| item.span);
        self.write(
            Subject::Command(def.aggregate.clone(), def.command.clone()),
            payload,
            (span, true),
            reader,
        );
    }

    /// The type of `event` for a trigger.
    pub(super) fn trigger(&self, saga: Saga<'_>, trigger: &Trigger) -> Type {
        match trigger {
            Trigger::Event { aggregate, event } => self.event(aggregate, event),
            Trigger::Timer { .. } => inputs::timer(),
            Trigger::Signal { signal } => {
                inputs::signal(self.types.of(&Subject::Signal(saga.name.clone(), signal.clone())))
            }
            Trigger::Schedule { schedule } => {
                inputs::scheduled(self.types.of(&Subject::Occurrence(schedule.clone())))
            }
            Trigger::Parent { .. } => inputs::started(self.types.of(&Subject::Start(saga.name.clone()))),
            Trigger::Work { work, outcome } => {
                let value = saga
                    .works
                    .get(work)
                    .map_or_else(Type::dynamic, |(kind, _)| self.types.of(&returned_by(kind)));
                let payload = match outcome {
                    WorkOutcome::Accepted => inputs::accepted(value),
                    WorkOutcome::Refused => inputs::refused(),
                    WorkOutcome::Failed => inputs::failed(),
                    WorkOutcome::Succeeded => value,
                    WorkOutcome::Finished => inputs::finished(),
                };
                inputs::outcome(payload, self.types.of(&Subject::Item(saga.name.clone(), work.clone())))
            }
        }
    }

    /// Returns its work items.
    fn saga_program(
        &mut self,
        saga: Saga<'_>,
        program: &mut SagaProgram,
        event: Type,
        is_start: bool,
        reader: &mut Reader<'_>,
    ) -> Vec<Written> {
        let state = Subject::Instance(saga.name.clone());
        let written = match program {
            SagaProgram::Written(program) => program.infer(
                &variables([("state", before_first_write(&self.types.of(&state))), ("event", event)]),
                reader,
            ),
            SagaProgram::Native(_) => ["state", "work", "result"]
                .map(|section| Written { section, value: Type::dynamic(), span: Span::default() })
                .into(),
        };
        self.write_value(&state, &written, !is_start, reader);
        self.add_section(Subject::Result(saga.name.clone()), "result", &written);

        let items = Vec::from_iter(written.into_iter().filter(|written| written.section == "work"));
        for Written { value, span, .. } in &items {
            for (work, (kind, _)) in
                saga.works.iter().filter(|(work, _)| may_be_named(&value.field("name"), work))
            {
                self.types.add(Subject::Item(saga.name.clone(), work.clone()), &field_or_null(value, "item"));

                let (subject, target) = match kind {
                    WorkKind::Command { aggregate, command } => {
                        (Subject::Command(aggregate.clone(), command.clone()), "command")
                    }
                    WorkKind::Effect { effect } => (Subject::Call(effect.clone()), "effect"),
                    WorkKind::Saga { saga } => (Subject::Start(saga.clone()), "saga"),
                    WorkKind::Read { .. } | WorkKind::ForRows { .. } => continue,
                };
                self.write(subject, field_or_null(&value.field(target), "payload"), (*span, true), reader);
            }
        }
        items
    }
}

/// A filter does not fail without a field. So its fields are guarded like those that a program reads with `.?`.
fn check_filter(def: &RowsDef, row: &Type, reader: &mut Reader<'_>) {
    for path in &def.filter.paths {
        let missing = missing_field(row, path);
        let path = format!("{}.row.{}", def.variable, path.join("."));
        let line = reader.line_of(def.filter.span);
        reader.optional_reads.push(OptionalRead {
            expression: path.clone(),
            path,
            is_found: missing.is_none(),
            line,
        });

        if let Some((field, help)) = missing.filter(|_| reader.reports_findings()) {
            reader.error(def.filter.span, format!("view `{}` has no field `{field}`", def.view), Some(help));
        }
    }
}

/// The first name of a path that a type is known to lack, with a proposal.
fn missing_field<'p>(of: &Type, path: &'p [String]) -> Option<(&'p str, String)> {
    let (name, rest) = path.split_first()?;
    let object = of.as_object().filter(|_| !of.is_dynamic())?;
    match object.fields.get(name) {
        Some(field) => missing_field(field, rest),
        None if object.is_open || !object.others.is_never() => None,
        None => Some((name, proposal(name, object.fields.keys().map(String::as_str)))),
    }
}

/// The parts of a saga that its programs need while they are changed.
#[derive(Clone, Copy)]
pub(super) struct Saga<'s> {
    pub(super) name: &'s Name,
    pub(super) works: &'s BTreeMap<Name, (WorkKind, Span)>,
}

/// What a saga gets from a work item that is done.
pub(in crate::manifest) fn returned_by(kind: &WorkKind) -> Subject {
    match kind.clone() {
        WorkKind::Command { aggregate, command } | WorkKind::ForRows { aggregate, command, .. } => {
            Subject::Reply(aggregate, command)
        }
        WorkKind::Effect { effect } => Subject::Response(effect),
        WorkKind::Read { source: ReadSource::Aggregate(aggregate) } => Subject::State(aggregate),
        WorkKind::Read { source: ReadSource::View(view) } => Subject::Row(view),
        WorkKind::Saga { saga } => Subject::Result(saga),
    }
}

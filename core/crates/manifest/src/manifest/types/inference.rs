//! Finds the types of an application, gives each program the shapes of its inputs, and reports the findings.
//!
//! Limit: [`ROUNDS_MAX`] rounds. A value needs one for each program that passes it back to an earlier one. After that, the types
//! that still grow become `dyn`.

use super::inputs::{self, variables};
use super::sent::Sent;
use super::writers::Writers;
use super::{Subject, Types};
use crate::cel::{Kind, Object, Type};
use crate::manifest::parts::Parts;
use crate::manifest::{
    AggregateDef, EffectDef, MessageKind, ProjectionDef, SagaDef, SagaProgram, ScheduleDef, ScheduleTarget,
    WebhookDef,
};
use crate::program::Reads;
use crate::program::dag::{DagProgram, Written};
use crate::program::payload::PayloadSchema;
use crate::program::reader::Reader;
use crate::source::yaml::Span;
use crate::source::{Certainty, Diagnostic};
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::envelope::ERASED;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) const ROUNDS_MAX: usize = 48;

/// Infers all types. The references between the definitions must be valid.
pub(in crate::manifest) fn infer(
    parts: &mut Parts,
    zones: &Zones,
    requires_types: bool,
    findings: &mut Vec<Diagnostic>,
) -> Types {
    let mut inference = Inference::run(declared_types(parts), parts, zones, requires_types, findings);
    for sent in &inference.sent {
        let mut reader = Reader::new(&sent.file, findings);
        for (message, help) in
            sent.misfits(&inference.types, |name| parts.aggregates.get(name), |name| parts.effects.get(name))
        {
            reader.type_warning(sent.span, message, help);
        }

        reader.requires_types = requires_types;
        if let Some(path) = sent.untyped_path(&inference.types) {
            reader.untyped(sent.span, &format!("`{}{path}`", sent.name()));
        }
    }

    inference.check_with_sent_payloads(parts, zones, findings);
    inference.types
}

fn declared_types(parts: &Parts) -> Types {
    let mut declared = BTreeMap::new();
    let mut declare = |subject: Subject, schema: Option<&PayloadSchema>| {
        declared.extend(schema.map(|schema| (subject, schema.described().clone())));
    };

    for AggregateDef { name, schemas, .. } in parts.aggregates.defs() {
        declare(Subject::State(name.clone()), schemas.state.as_ref());
        for (command, schema) in &schemas.commands {
            declare(Subject::Command(name.clone(), command.clone()), Some(schema));
        }
        for (event, schema) in &schemas.events {
            declare(Subject::Event(name.clone(), event.clone()), Some(schema));
        }
    }
    for view in parts.projections.defs() {
        declare(Subject::Row(view.name.clone()), view.schema.as_ref());
    }
    for SagaDef { name, schemas, .. } in parts.sagas.defs() {
        declare(Subject::Instance(name.clone()), schemas.state.as_ref());
        for (signal, schema) in &schemas.signals {
            declare(Subject::Signal(name.clone(), signal.clone()), Some(schema));
        }
    }
    for effect in parts.effects.defs() {
        declare(Subject::Response(effect.name.clone()), effect.response.as_ref());
    }

    for effect in parts.effects.defs().filter(|effect| !effect.response_headers().is_empty()) {
        let response = declared.entry(Subject::Response(effect.name.clone()));
        response.or_insert_with(|| inputs::response_with_headers(effect.response_headers()));
    }
    Types { declared, ..Types::default() }
}

/// Whether this is the payload of a command, with all fields that it reads. Otherwise clients probably send other payloads.
fn is_whole_command(subject: &Subject, payload: &Type, parts: &Parts) -> bool {
    let Subject::Command(aggregate, command) = subject else { return false };
    let program = parts.aggregates.get(aggregate).and_then(|def| def.commands.get(command));

    let Some((program, sent)) = program.zip(payload.as_object()) else { return false };
    program.reads.payload_fields().all(|field| sent.fields.contains_key(field))
}

/// The subjects that programs read, whether or not others write them.
fn read_subjects(parts: &Parts) -> impl Iterator<Item = Subject> {
    let events = parts.aggregates.defs().flat_map(|def| {
        let events = def.events.keys().cloned().chain([Name::parse(ERASED).expect("a name")]);
        events.map(|event| Subject::Event(def.name.clone(), event))
    });
    let children = parts.sagas.defs().filter(|def| def.starts_on_parent);
    let of_children =
        children.flat_map(|def| [Subject::Start(def.name.clone()), Subject::Result(def.name.clone())]);
    events.chain(of_children).chain(parts.effects.defs().map(|def| Subject::Call(def.name.clone())))
}

/// The programs that read a state or a row. `None` for another subject.
fn readers_of<'p>(subject: &Subject, parts: &'p Parts) -> Option<Vec<&'p Reads>> {
    let programs: Vec<&DagProgram> = if let Subject::State(name) = subject {
        let def = parts.aggregates.get(name)?;
        def.commands.values().chain(def.events.values()).collect()
    } else if let Subject::Row(name) = subject {
        parts.projections.get(name)?.on.values().map(|source| &source.project).collect()
    } else if let Subject::Instance(name) = subject {
        let def = parts.sagas.get(name)?;
        let programs = def.on_event.values().chain(def.compensation.values());
        programs.filter_map(SagaProgram::as_written).collect()
    } else {
        return None;
    };
    Some(programs.into_iter().map(|program| &program.reads).collect())
}

pub(super) struct Inference {
    pub(super) types: Types,
    /// What the programs have written in the last round, if that one reports findings.
    pub(super) sent: Vec<Sent>,
    requires_types: bool,
}

impl Inference {
    /// Continues with the types of a whole application.
    pub(super) const fn with(types: Types) -> Self {
        Self { types, sent: Vec::new(), requires_types: false }
    }

    /// Infers all types that are not declared, and reports the findings of the programs.
    fn run(
        types: Types,
        parts: &mut Parts,
        zones: &Zones,
        requires_types: bool,
        findings: &mut Vec<Diagnostic>,
    ) -> Self {
        let mut inference = Self { types, sent: Vec::new(), requires_types };
        inference.grow(parts, zones);

        // What no program writes may still exist: an event that is no longer made, for example.
        let unwritten: Vec<Subject> =
            read_subjects(parts).filter(|subject| !inference.types.written.contains_key(subject)).collect();
        if !unwritten.is_empty() {
            unwritten.iter().for_each(|subject| inference.check_unwritten(subject, parts, findings));
            unwritten.into_iter().for_each(|subject| inference.types.add(subject, &Type::dynamic()));
            inference.grow(parts, zones);
        }

        inference.round(parts, zones, Some(findings));
        inference.compare_writers(parts, findings);
        inference
    }

    /// Warns of an event that has lost its type with its last command, if a fold calculates with its payload.
    fn check_unwritten(&self, subject: &Subject, parts: &Parts, findings: &mut Vec<Diagnostic>) {
        let Subject::Event(aggregate, event) = subject else { return };
        let Some((file, node, def)) = parts.aggregates.entries().find(|(_, _, def)| def.name == *aggregate)
        else {
            return;
        };
        let Some(program) = node.field("events").and_then(|events| events.field(event.as_str())) else {
            return;
        };

        let is_used =
            def.fold_reads(event, parts.projections.defs()).iter().any(|reads| reads.uses_event_payload());
        if is_used && !self.types.declared.contains_key(subject) {
            let message = format!(
                "no command writes `{event}`, so the decimals and times in its payload are plain strings"
            );
            let help = format!("give it a schema, under `schemas.events.{event}`");
            Reader::new(file, findings).warning(program.span, message, Some(help));
        }
    }

    /// Reports the sections that do not fit the others of the same state or row, if that has no schema.
    fn compare_writers(&self, parts: &Parts, findings: &mut Vec<Diagnostic>) {
        let mut by_subject = BTreeMap::<&Subject, Vec<(&Sent, &Object)>>::new();
        for sent in self.sent.iter().filter(|sent| !self.types.declared.contains_key(&sent.subject)) {
            by_subject
                .entry(&sent.subject)
                .or_default()
                .extend(sent.value.as_object().map(|object| (sent, object)));
        }

        for (subject, mut sections) in by_subject {
            // The initial state comes first. Elsewhere, the first program that writes a whole value usually creates it.
            let has_initial = matches!(subject, Subject::State(_));
            sections
                .get_mut(usize::from(has_initial)..)
                .unwrap_or_default()
                .sort_by_key(|(sent, _)| (!sent.is_whole, sent.span.start));

            let (Some((first, of_first)), Some(readers)) = (sections.first(), readers_of(subject, parts))
            else {
                continue;
            };
            let writers = Writers {
                variable: first.name(),
                sections: sections.iter().map(|(_, object)| *object).collect(),
                initial: has_initial.then_some(of_first),
                readers,
            };
            for (sent, section) in &sections {
                let dropped = sent.drops_others.then(|| writers.dropped(section)).flatten();
                for (message, help) in writers.misfits(section).into_iter().chain(dropped) {
                    Reader::new(&sent.file, findings).type_warning(sent.span, message, help);
                }
            }
        }
    }

    /// Checks all programs again, as if only sagas and schedules sent their commands. That gives warnings, and changes no type.
    fn check_with_sent_payloads(&mut self, parts: &mut Parts, zones: &Zones, findings: &mut Vec<Diagnostic>) {
        let mut narrowed = declared_types(parts);
        for (subject, payload) in &self.types.written {
            if is_whole_command(subject, payload, parts) {
                narrowed.declared.entry(subject.clone()).or_insert_with(|| payload.with_any_strings());
            }
        }
        if narrowed.declared.len() == self.types.declared.len() {
            return;
        }

        let mut further = Vec::new();
        Self::run(narrowed, parts, zones, false, &mut further);
        further.retain(|new| findings.iter().all(|old| old.file != new.file || old.span != new.span));
        findings.extend(further.into_iter().map(|finding| Diagnostic {
            message: format!(
                "{} (checked with what sagas and schedules send to a command without a schema)",
                finding.message
            ),
            finding: Some(Certainty::Probable),
            ..finding
        }));

        // The programs get the shapes of their real inputs back.
        self.round(parts, zones, None);
    }

    /// Repeats rounds until no type grows.
    fn grow(&mut self, parts: &mut Parts, zones: &Zones) {
        for round in 1.. {
            let before = self.types.written.clone();
            self.round(parts, zones, None);
            if self.types.written == before {
                return;
            }

            if round >= ROUNDS_MAX {
                let growing =
                    self.types.written.iter_mut().filter(|(subject, now)| before.get(subject) != Some(now));
                growing.for_each(|(_, now)| *now = Type::opaque());
            }
        }
    }

    /// Checks every program once.
    fn round(&mut self, parts: &mut Parts, zones: &Zones, mut findings: Option<&mut Vec<Diagnostic>>) {
        self.types.optional_reads.clear();
        let callers = findings.is_some().then(|| Arc::new(parts.callers()));
        let mut in_file = |file: &str, check: &mut dyn FnMut(&mut Self, &mut Reader<'_>)| {
            let mut unwanted = Vec::new();
            let mut reader = match findings.as_deref_mut() {
                Some(findings) => Reader::new(file, findings),
                None => Reader::new(file, &mut unwanted).for_stored_definition(),
            };
            reader.requires_types = self.requires_types;
            reader.callers.clone_from(&callers);
            let mut reader = reader.with_zones(zones);
            check(self, &mut reader);
            self.types.optional_reads.append(&mut reader.optional_reads);
        };

        for (file, node, def) in parts.aggregates.entries_mut() {
            let initial = node.field("initial_state").map_or(node.span, |initial| initial.span);
            in_file(file, &mut |inference, reader| inference.aggregate(def, initial, reader));
        }
        for (file, node, def) in parts.schedules.entries_mut() {
            let target =
                ["command", "effect"].into_iter().find_map(|name| node.field(name)).unwrap_or(node).span;
            in_file(file, &mut |inference, reader| inference.schedule(def, target, reader));
        }
        for (file, _, def) in parts.webhooks.entries_mut() {
            in_file(file, &mut |inference, reader| inference.webhook(def, reader));
        }
        for (file, _, def) in parts.sagas.entries_mut() {
            in_file(file, &mut |inference, reader| inference.saga(def, reader));
        }
        for (file, _, def) in parts.projections.entries_mut() {
            in_file(file, &mut |inference, reader| inference.projection(def, reader));
        }
        for (file, _, def) in parts.effects.entries_mut() {
            in_file(file, &mut |inference, reader| inference.effect(def, reader));
        }
    }

    pub(super) fn write(
        &mut self,
        subject: Subject,
        value: Type,
        (span, is_whole): (Span, bool),
        reader: &Reader<'_>,
    ) {
        self.types.add(subject.clone(), &value);
        if reader.reports_findings() {
            self.sent.push(Sent {
                subject,
                value,
                is_whole,
                drops_others: false,
                file: reader.file().to_owned(),
                span,
            });
        }
    }

    /// Records the sections that change a state or a row. `creates_nothing`: the program neither starts nor erases it.
    pub(super) fn write_value(
        &mut self,
        subject: &Subject,
        written: &[Written],
        creates_nothing: bool,
        reader: &Reader<'_>,
    ) {
        // With `set` in the same program, `state` may be only the base.
        let has_set = written.iter().any(|written| written.section == "set");
        let may_end = written.iter().any(|written| matches!(written.section, "complete" | "compensate"));

        for Written { value, span, .. } in
            written.iter().filter(|written| matches!(written.section, "state" | "view" | "set"))
        {
            self.write(subject.clone(), value.clone(), (*span, !has_set), reader);
            if let Some(sent) = self.sent.last_mut().filter(|_| reader.reports_findings()) {
                sent.drops_others = !has_set && !may_end && creates_nothing;
            }
        }
    }

    /// Records the values of the section with this name.
    pub(super) fn add_section(&mut self, subject: Subject, section: &str, written: &[Written]) {
        for Written { value, .. } in written.iter().filter(|written| written.section == section) {
            self.types.add(subject.clone(), value);
        }
    }

    pub(super) fn event(&self, aggregate: &Name, event: &Name) -> Type {
        let input = inputs::event(self.types.of(&Subject::Event(aggregate.clone(), event.clone())));
        inputs::with_known(
            &input,
            &[("aggregate_type", aggregate.as_str()), ("name", event.as_str()), ("type", event.as_str())],
        )
    }

    /// `initial` is the position of its initial state.
    fn aggregate(&mut self, def: &mut AggregateDef, initial: Span, reader: &mut Reader<'_>) {
        // The schema of the state holds from the first event on, so it need not fit the initial state.
        let state = Subject::State(def.name.clone());
        let initial_type = Type::of_json(&def.initial_state);
        self.write(state.clone(), initial_type.without_nulls(), (initial, false), reader);
        let current = |types: &Types| types.of(&state).or(&initial_type);

        for (name, program) in &mut def.commands {
            reader.set_program(name);
            let command = inputs::command(self.types.of(&Subject::Command(def.name.clone(), name.clone())));
            let command = inputs::with_known(&command, &[("name", name.as_str())]);
            let written =
                program.infer(&variables([("state", current(&self.types)), ("command", command)]), reader);

            self.add_section(Subject::Reply(def.name.clone(), name.clone()), "reply", &written);
            for Written { value, span, .. } in
                written.into_iter().filter(|written| written.section == "events")
            {
                for event in def.events.keys().filter(|event| may_be_named(&value.field("type"), event)) {
                    self.write(
                        Subject::Event(def.name.clone(), event.clone()),
                        field_or_null(&value, "payload"),
                        (span, true),
                        reader,
                    );
                }
            }
        }

        for (name, program) in &mut def.events {
            let event = self.event(&def.name, name);
            let written =
                program.infer(&variables([("state", current(&self.types)), ("event", event)]), reader);
            self.write_value(&state, &written, true, reader);
        }

        for value in def.unique.values_mut() {
            value.infer(&variables([("state", current(&self.types))]), reader);
        }
    }

    fn projection(&mut self, def: &mut ProjectionDef, reader: &mut Reader<'_>) {
        let row = Subject::Row(def.name.clone());
        for ((aggregate, event), source) in &mut def.on {
            reader.set_program(format_args!("{aggregate}.{event}"));
            let mut inputs = variables([("event", self.event(aggregate, event))]);
            if let Some(list) = &mut source.for_each {
                let item = list.infer(&inputs, reader).item();
                inputs.insert("item".to_owned(), item);
            }
            source.view_id.infer(&inputs, reader);

            inputs.insert("view".to_owned(), before_first_write(&self.types.of(&row)));
            let written = source.project.infer(&inputs, reader);
            self.write_value(&row, &written, event.as_str() != ERASED, reader);
        }
    }

    /// `target` is the position of what it starts.
    fn schedule(&mut self, def: &mut ScheduleDef, target: Span, reader: &mut Reader<'_>) {
        let (subject, id, payload) = match &mut def.target {
            ScheduleTarget::Saga { correlation, payload, .. } => {
                (Subject::Occurrence(def.name.clone()), correlation.as_mut(), payload)
            }
            ScheduleTarget::Command { aggregate, id, command, payload } => {
                (Subject::Command(aggregate.clone(), command.clone()), Some(id), payload)
            }
            ScheduleTarget::Effect { effect, payload } => (Subject::Call(effect.clone()), None, payload),
        };

        let inputs = variables([("occurrence", inputs::occurrence())]);
        if let Some(id) = id {
            id.infer(&inputs, reader);
        }
        let payload = payload.infer(&inputs, reader);
        self.write(subject, payload, (target, true), reader);
    }

    fn webhook(&mut self, def: &mut WebhookDef, reader: &mut Reader<'_>) {
        let inputs = inputs::delivery();
        for template in def.tenant.iter_mut().chain(&mut def.id) {
            template.infer(&inputs, reader);
        }

        for case in &mut def.cases {
            if let Some(when) = &mut case.when {
                when.infer(&inputs, reader);
            }
            case.id.infer(&inputs, reader);

            let payload = case.payload.as_mut().map(|payload| payload.infer(&inputs, reader));
            let subject = match case.kind {
                MessageKind::Command => Subject::Command(case.receiver.clone(), case.name.clone()),
                MessageKind::Signal => Subject::Signal(case.receiver.clone(), case.name.clone()),
            };
            self.write(subject, payload.unwrap_or_else(|| Kind::Null.into()), (case.span, true), reader);
        }
    }

    fn effect(&self, def: &mut EffectDef, reader: &mut Reader<'_>) {
        let command = inputs::call(self.types.of(&Subject::Call(def.name.clone())));
        def.infer(&variables([("command", command)]), reader);
    }
}

/// A row or the state of a saga is null at first, and a missing field should be reported as such.
pub(super) fn before_first_write(value: &Type) -> Type {
    value.or_null().or(&Type::record::<String>([]))
}

pub(super) fn may_be_named(written: &Type, name: &Name) -> bool {
    let is_known = !written.is_dynamic() && written.strings().is_some();
    !written.is_never() && (!is_known || written.strings().is_some_and(|names| names.contains(name.as_str())))
}

/// The type of a field that is null if it is left out.
pub(super) fn field_or_null(object: &Type, name: &str) -> Type {
    let is_left_out = object.as_object().is_some_and(|object| !object.fields.contains_key(name));
    if is_left_out { object.field(name).or(&Kind::Null.into()) } else { object.field(name) }
}

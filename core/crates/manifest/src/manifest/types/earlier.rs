//! Checks an earlier definition of a saga against the application of today. Open instances keep their pin, but get the events,
//! replies and rows of today, and send to the commands of today.
//!
//! The types of the application are frozen, and only the state of the saga is inferred again. A definition can have had findings
//! from its first day on, so callers compare those of two applications.

use super::inference::{Inference, ROUNDS_MAX};
use super::inputs;
use super::sagas::{ProgramName, Starts, returned_by};
use super::sent::Sent;
use super::{Subject, Types};
use crate::cel::Type;
use crate::manifest::flow::Flow;
use crate::manifest::{App, Deployment, EventNames, PinnedEffect, SagaDef, Trigger, WorkKind, WorkOutcome};
use crate::program::Reads;
use crate::program::contract::ReadSource;
use crate::program::reader::Reader;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// Why a program of a saga cannot work with an application.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Misfit {
    /// `None` if it concerns the whole definition.
    pub program: Option<ProgramName>,
    pub message: String,
    pub cause: MisfitCause,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MisfitCause {
    /// It reads this path with `.?` or `has`, and the path is gone.
    LostField(String),
    /// A command cannot take what it sends. That may be in flight already.
    Receiver,
    /// An effect that it follows cannot build its request from what it sends.
    Request,
    Other,
}

/// Why a program of an earlier definition must not run.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Unfit {
    /// The kind of its dead letter.
    pub kind: &'static str,
    pub detail: String,
}

/// The version of a message that a rebuild reads again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PastVersion {
    pub number: u32,
    /// The message is an event, and the definition that reads it was current in this version.
    pub is_own: bool,
}

/// What earlier definitions need of today's application. It is no part of what a definition does, so all values are equal.
#[derive(Clone, Default)]
pub(crate) struct Today {
    pub(in crate::manifest) types: Arc<Types>,
    pub(in crate::manifest) zones: Zones,
    pub(in crate::manifest) deployment: Arc<Deployment>,
    pub(in crate::manifest) flow: Arc<Flow>,
    /// Each with its `auto_migrate`.
    pub(in crate::manifest) effects: Arc<BTreeMap<Name, (PinnedEffect, bool)>>,
    /// Their stored forms, by hash.
    pub(in crate::manifest) stored_effects: Arc<BTreeMap<String, String>>,
}

impl PartialEq for Today {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl fmt::Debug for Today {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Today").finish_non_exhaustive()
    }
}

/// What the check of one program has found.
struct Checked {
    program: ProgramName,
    findings: Vec<String>,
    /// The paths that it reads with `.?` or `has`, and that their types lack.
    absent: BTreeSet<String>,
    sent: Vec<Sent>,
}

/// An inference for one saga, beside the frozen types of an application.
struct Frozen<'z> {
    inference: Inference,
    zones: &'z Zones,
}

impl<'z> Frozen<'z> {
    fn new(def: &SagaDef, types: &Types, names: &EventNames, zones: &'z Zones) -> Self {
        let mut frozen = Types::default();
        for subject in def.shared_subjects() {
            frozen.declared.extend(types.declared.get(&subject).map(|of| (subject.clone(), of.clone())));
            frozen.written.extend(types.written.get(&subject).map(|of| (subject, of.clone())));
        }

        for (signal, schema) in &def.schemas.signals {
            frozen
                .declared
                .insert(Subject::Signal(def.name.clone(), signal.clone()), schema.described().clone());
        }
        for ((aggregate, former), current) in names.renamed() {
            let payload = types.of(&Subject::Event(aggregate.clone(), current.clone()));
            frozen.declared.insert(Subject::Event(aggregate.clone(), former.clone()), payload);
        }
        for subject in def.pinned_inputs() {
            frozen.written.remove(&subject);
            frozen.declared.insert(subject, Type::dynamic());
        }
        Self { inference: Inference::with(frozen), zones }
    }

    /// Infers the state that the programs of a definition write.
    fn grow(&mut self, def: &mut SagaDef, starts: Starts) {
        for _ in 0..ROUNDS_MAX {
            let before = self.inference.types.written.clone();
            let mut unwanted = Vec::new();
            let mut reader = Reader::new("", &mut unwanted).for_stored_definition().with_zones(self.zones);
            self.inference.saga_programs(def, starts, &mut reader, &mut |_, _, _| {});
            if self.inference.types.written == before {
                return;
            }
        }
    }

    fn check(&mut self, def: &mut SagaDef, starts: Starts) -> Vec<Checked> {
        let mut all = Vec::new();
        let mut findings = Vec::new();
        let mut reader = Reader::new("", &mut findings).with_zones(self.zones);
        self.inference.saga_programs(def, starts, &mut reader, &mut |program, inference, reader| {
            all.push(Checked::take(program, inference, reader));
        });
        all
    }
}

impl Checked {
    fn take(program: ProgramName, inference: &mut Inference, reader: &mut Reader<'_>) -> Self {
        let findings = reader.take_diagnostics().into_iter().map(|finding| finding.message).collect();
        let absent = reader.optional_reads.drain(..).filter(|read| !read.is_found).map(|read| read.path);
        Self { program, findings, absent: absent.collect_tree(), sent: std::mem::take(&mut inference.sent) }
    }
}

/// Checks the programs of a definition with the types of an application.
fn check(def: &SagaDef, types: &Types, names: &EventNames, zones: &Zones) -> Vec<Checked> {
    let mut def = def.clone();
    let mut frozen = Frozen::new(&def, types, names, zones);
    frozen.grow(&mut def, Starts::Untyped);
    frozen.check(&mut def, Starts::Typed)
}

fn lacks(path: &str) -> String {
    format!("it reads `{path}`, which is not there any more")
}

/// The first field of a path that a result lacks, and a field beside it that neither its type nor the program knows.
fn replaced_field<'a>(
    path: &'a str,
    result: &'a Value,
    of: &Type,
    reads: &Reads,
) -> Option<(&'a str, &'a str)> {
    let mut passed = vec!["event", "payload"];
    let mut fields = result.as_object()?;
    let mut expected = of;

    for field in path.strip_prefix("event.payload.")?.split('.') {
        let object = expected.as_object().filter(|_| !expected.is_dynamic())?;
        expected = object.fields.get(field)?;

        let Some(inner) = fields.get(field) else {
            let is_closed = !object.is_open && object.others.is_never();
            let is_unknown = |other: &&String| {
                !object.fields.contains_key(*other)
                    && !reads.names(&[&passed[..], &[other.as_str()]].concat())
            };
            return fields.keys().find(is_unknown).filter(|_| is_closed).map(|other| (field, other.as_str()));
        };
        fields = inner.as_object()?;
        passed.push(field);
    }
    None
}

impl SagaDef {
    /// What its programs get from the rest of the application, or send to it.
    fn shared_subjects(&self) -> Vec<Subject> {
        let mut subjects = Vec::from_iter(
            self.correlate.keys().cloned().map(|(aggregate, event)| Subject::Event(aggregate, event)),
        );
        for trigger in self.on_event.keys() {
            if let Trigger::Schedule { schedule } = trigger {
                subjects.push(Subject::Occurrence(schedule.clone()));
            }
        }

        for (_, kind) in self.steps() {
            subjects.push(returned_by(kind));
            subjects.extend(
                kind.command()
                    .map(|(aggregate, command)| Subject::Command(aggregate.clone(), command.clone())),
            );
        }
        subjects.extend(self.for_rows.values().map(|rows| Subject::Row(rows.view.clone())));
        subjects
    }

    /// What it gets from the other parts of its pin. The types of today say nothing about these.
    fn pinned_inputs(&self) -> Vec<Subject> {
        let is_pinned = |kind: &&WorkKind| match kind {
            WorkKind::Effect { effect } => self.keeps_effect(effect),
            WorkKind::Saga { .. } => true,
            WorkKind::Command { .. } | WorkKind::Read { .. } | WorkKind::ForRows { .. } => false,
        };
        let results = self.steps().map(|(_, kind)| kind).filter(is_pinned).map(returned_by);
        results.chain([Subject::Start(self.name.clone())]).collect()
    }

    /// Gives a stored definition what it needs of the application that has these sagas. If only effects and children have changed
    /// since it was current, it follows them.
    pub fn continue_beside(&mut self, sagas: &BTreeMap<Name, Arc<Self>>) {
        let Some(any) = sagas.values().next() else { return self.restore_names(&EventNames::default()) };
        self.names = any.names.clone();
        self.step_sources = Arc::clone(&any.step_sources);
        self.today = any.today.clone();

        self.update_pin(|name| sagas.get(name).map(AsRef::as_ref));
        self.restore_names(&any.names);
        if sagas.get(&self.name).is_none_or(|current| !self.is_same_as(current)) {
            self.is_earlier = true;
            self.find_lost_fields(&any.names);
        }
    }

    /// Gives it the upcasts of its pin, and the names that its events have got since.
    pub fn restore_names(&mut self, today: &EventNames) {
        let own =
            EventNames::of_stored(&self.pin.names, &self.today.zones).filter(|_| !self.pin.id.is_empty());
        let uses =
            |aggregate: &Name, event: &Name| self.correlate.contains_key(&(aggregate.clone(), event.clone()));
        self.names = own.map_or_else(|| today.clone(), |own| own.with_later_names(today, uses));
    }

    fn find_lost_fields(&mut self, names: &EventNames) {
        let Today { types, zones, deployment, .. } = &self.today;
        if self.found_fields.is_empty() || deployment.accepted_definitions.contains(&self.hash) {
            return;
        }

        let accepted = deployment.accepted_fields.get(&self.hash);
        let is_guarded = |path: &&String| !accepted.is_some_and(|accepted| accepted.contains(*path));
        let lost_field = |Checked { program, absent, .. }| {
            let found = self.found_fields.get(&program.to_string())?;
            let path = found.intersection(&absent).find(is_guarded)?.clone();
            Some((program, path))
        };
        self.lost_fields = check(self, types, names, zones).into_iter().filter_map(lost_field).collect_tree();
    }

    /// Why a program must not run. It would take a removed field for absent, or do what the plan of a deployment has found.
    /// `version` is that of its message, if a rebuild repeats the past.
    #[must_use]
    pub fn why_unfit(
        &self,
        version: Option<PastVersion>,
        program: impl FnOnce() -> ProgramName,
    ) -> Option<Unfit> {
        let number = version.map(|version| version.number);
        let mut of_plans = self.today.deployment.unfit_programs(&self.hash, number).peekable();
        if self.lost_fields.is_empty() && of_plans.peek().is_none() {
            return None;
        }

        let program = program();
        let has_its_fields = version.is_some_and(|version| version.is_own);
        let (kind, why, remedy) = match self.lost_fields.get(&program).filter(|_| !has_its_fields) {
            Some(path) => ("field_removed", lacks(path), "restore the field, or migrate the instance"),
            None => (
                "program_unfit",
                of_plans.find_map(|programs| programs.why(&program))?.to_owned(),
                "migrate the instance, or finish its work by hand",
            ),
        };
        Some(Unfit {
            kind,
            detail: format!("saga {}, `{program}` of an earlier definition: {why}; {remedy}", self.name),
        })
    }

    /// Why the result of a step is that of another version: it lacks a field that the program asks for, and has an unknown one.
    /// The result has waited through a deployment.
    #[must_use]
    pub fn why_result_is_outdated(&self, trigger: &Trigger, result: &Value) -> Option<Unfit> {
        let Trigger::Work { work, outcome } = trigger else { return None };
        if self.found_fields.is_empty() {
            return None;
        }
        let asked = self.found_fields.get(&ProgramName::Reaction(trigger.clone()).to_string())?;

        // A schema may allow other fields, so only inferred types count.
        let (kind, _) = self.works.get(work).filter(|(kind, _)| kind.outcomes().0 == *outcome)?;
        let subject = returned_by(kind);
        if self.is_earlier && self.pinned_inputs().contains(&subject) {
            return None;
        }

        let types = &self.today.types;
        let expected = types.written.get(&subject).filter(|_| !types.declared.contains_key(&subject))?;
        let expected =
            if *outcome == WorkOutcome::Accepted { &inputs::accepted(expected.clone()) } else { expected };

        let reads = &self.on_event.get(trigger)?.as_written()?.reads;
        let (missing, unknown) =
            asked.iter().find_map(|path| replaced_field(path, result, expected, reads))?;
        let detail = format!(
            "saga {}, `{trigger}`: it reads `{missing}`, but this result of another version has `{unknown:.64}`; correct it with `dlq edit`",
            self.name
        );
        Some(Unfit { kind: "result_outdated", detail })
    }
}

impl App {
    /// What keeps the instances of a definition from working with this application.
    #[must_use]
    pub fn misfits_of(&self, def: &SagaDef) -> BTreeSet<Misfit> {
        let mut def = def.clone();
        def.today = self.today.clone();
        def.update_pin(|name| self.sagas.get(name).map(AsRef::as_ref));

        let def = &def;
        let mut misfits = self.misfits(def, check(def, &self.types, &self.event_names(), &self.zones));
        misfits.extend(self.missing_names(def));
        misfits.extend(self.misfits_of_responses(def));
        misfits
    }

    /// The programs of a definition that types cannot check, if the change from `before` concerns them. Each has its reason.
    #[must_use]
    pub fn unchecked_programs(&self, def: &SagaDef, before: &Self) -> Vec<(ProgramName, &'static str)> {
        let mut unchecked = Vec::new();
        for (trigger, program) in def.on_event.iter().filter(|(trigger, _)| !def.is_started_by(trigger)) {
            let Some((subject, is_changed)) = self.source_of(def, trigger, before) else { continue };
            let why = match program.as_written() {
                None => Some("it is a native program"),
                Some(program) => {
                    let is_untyped = self.types.of(&subject).untyped_path().is_some();
                    (is_untyped && program.reads.touches(&["event", "payload"]))
                        .then_some("its payload has no schema")
                }
            };
            unchecked
                .extend(why.filter(|_| is_changed).map(|why| (ProgramName::Reaction(trigger.clone()), why)));
        }
        unchecked
    }

    /// The payload that a trigger has, and whether the manifest that gives it has changed.
    fn source_of(&self, def: &SagaDef, trigger: &Trigger, before: &Self) -> Option<(Subject, bool)> {
        let subject = match trigger {
            Trigger::Event { aggregate, event } => Subject::Event(aggregate.clone(), event.clone()),
            Trigger::Work { work, outcome } => {
                let (kind, _) = def.works.get(work).filter(|(kind, _)| kind.outcomes().0 == *outcome)?;
                returned_by(kind)
            }
            Trigger::Timer { .. }
            | Trigger::Signal { .. }
            | Trigger::Schedule { .. }
            | Trigger::Parent { .. } => return None,
        };

        let is_changed =
            if let Subject::Event(name, _) | Subject::Reply(name, _) | Subject::State(name) = &subject {
                self.aggregates.get(name).map(|def| &def.commands)
                    != before.aggregates.get(name).map(|def| &def.commands)
            } else if matches!(subject, Subject::Response(_) | Subject::Result(_)) {
                // Its pin has their writers.
                return None;
            } else {
                false
            };
        let has_other_type = self.types.of(&subject) != before.types.of(&subject);
        Some((subject, is_changed || has_other_type))
    }

    fn misfits(&self, def: &SagaDef, checked: Vec<Checked>) -> BTreeSet<Misfit> {
        let mut all = BTreeSet::new();
        for Checked { program, findings, absent, sent } in checked {
            let mut add =
                |message, cause| all.insert(Misfit { program: Some(program.clone()), message, cause });

            // The checker has reported a field if another one has a similar name.
            let reports = |finding: &str, path: &str| {
                let field = path.rsplit('.').next().unwrap_or_default();
                finding.ends_with(&format!("has no field `{field}`"))
            };
            for path in &absent {
                let reported = findings.iter().find(|finding| reports(finding, path));
                add(reported.cloned().unwrap_or_else(|| lacks(path)), MisfitCause::LostField(path.clone()));
            }
            for finding in findings.iter().filter(|finding| !absent.iter().any(|path| reports(finding, path)))
            {
                add(finding.clone(), MisfitCause::Other);
            }

            let is_pinned =
                |sent: &&Sent| matches!(&sent.subject, Subject::Call(effect) if def.keeps_effect(effect));
            for sent in sent.iter().filter(|sent| !is_pinned(sent)) {
                let is_received = matches!(sent.subject, Subject::Command(..));
                for message in self.misfits_of_sent(sent) {
                    add(message, if is_received { MisfitCause::Receiver } else { MisfitCause::Request });
                }
            }
        }
        all
    }

    fn misfits_of_sent(&self, sent: &Sent) -> Vec<String> {
        let Some((receiver, readers)) = self.receiver_of(&sent.subject) else { return Vec::new() };
        let aggregates = |name: &_| self.aggregates.get(name).map(Arc::as_ref);
        let effects = |name: &_| self.effects.get(name).map(Arc::as_ref);
        let mut misfits = sent.misfits(&self.types, aggregates, effects);

        // A schema can call a field optional, although the program needs it.
        if misfits.is_empty() {
            misfits = sent.missing_fields(aggregates, effects);
        }

        // A receiver that asks for a field with `.?` does not fail if it gets the former name.
        let fields = |of: &Type| of.as_object().map(|object| object.fields.clone()).unwrap_or_default();
        let is_named =
            |field: &&String| readers.iter().any(|reads| reads.names(&["command", "payload", field]));
        let own = fields(&sent.value);
        let today = fields(&self.types.of(&sent.subject));
        let ignored = own.keys().find(|field| !today.contains_key(*field) && !is_named(field));
        let missing = today.keys().filter(is_named).find(|field| !own.contains_key(*field));

        // A value that has come from a parent has more fields than its type shows.
        let is_known =
            !sent.value.is_dynamic() && sent.value.as_object().is_some_and(|object| !object.is_open);
        if let Some((ignored, missing)) = ignored.zip(missing).filter(|_| is_known && misfits.is_empty()) {
            misfits.push((format!("it sends `{ignored}`, but {receiver} reads `{missing}`"), None));
        }
        misfits.into_iter().map(|(message, _)| message).collect()
    }

    /// The command or the effect that gets a payload, and what it reads.
    fn receiver_of(&self, subject: &Subject) -> Option<(String, Vec<&Reads>)> {
        if let Subject::Command(aggregate, command) = subject {
            let program = self.aggregates.get(aggregate)?.commands.get(command)?;
            Some((subject.to_string(), vec![&program.reads]))
        } else if let Subject::Call(effect) = subject {
            Some((subject.to_string(), self.effects.get(effect)?.reads()))
        } else {
            None
        }
    }

    fn missing_names(&self, def: &SagaDef) -> Vec<Misfit> {
        let mut missing = Vec::new();
        let mut add = |message, cause| missing.push(Misfit { program: None, message, cause });
        for (aggregate, event) in def.correlate.keys().filter(|event| !def.starts_on.contains(*event)) {
            let own = self.aggregates.get(aggregate);
            if !own.is_some_and(|own| own.has_event(event.as_str()) || own.event(event).is_some()) {
                add(
                    format!("it waits for the event `{aggregate}.{event}`, which is removed"),
                    MisfitCause::Other,
                );
            }
        }

        for (work, kind) in def.steps() {
            let (exists, target) = match kind {
                WorkKind::ForRows { view, .. } if !self.projections.contains_key(view) => {
                    (false, format!("view `{view}`"))
                }
                WorkKind::Command { aggregate, command } | WorkKind::ForRows { aggregate, command, .. } => (
                    self.aggregates.get(aggregate).is_some_and(|own| own.commands.contains_key(command)),
                    format!("command `{aggregate}.{command}`"),
                ),
                WorkKind::Effect { effect } => {
                    (self.effects.contains_key(effect), format!("effect `{effect}`"))
                }
                WorkKind::Read { source: ReadSource::Aggregate(name) } => {
                    (self.aggregates.contains_key(name), format!("aggregate `{name}`"))
                }
                WorkKind::Read { source: ReadSource::View(name) } => {
                    (self.projections.contains_key(name), format!("view `{name}`"))
                }
                WorkKind::Saga { saga } => (
                    self.sagas.get(saga).is_some_and(|child| child.starts_on_parent),
                    format!("child `{saga}`"),
                ),
            };
            if !exists {
                let is_call = matches!(kind, WorkKind::Effect { .. });
                let cause = if is_call { MisfitCause::Other } else { MisfitCause::Receiver };
                add(format!("its step `{work}` needs the {target}, which is removed"), cause);
            }
        }
        missing
    }

    /// An instance checks each response with the schema that its definition has.
    fn misfits_of_responses(&self, def: &SagaDef) -> Vec<Misfit> {
        let mut misfits = Vec::new();
        for (trigger, program) in &def.on_event {
            let Trigger::Work { work, outcome: WorkOutcome::Succeeded } = trigger else { continue };
            let own = program.as_written().and_then(|program| program.schemas.payload.as_ref());
            let followed = def.effect_of(work).filter(|effect| !def.keeps_effect(effect));
            let today = followed.and_then(|effect| self.effects.get(effect)?.response.as_ref());
            let Some((own, today)) = own.zip(today) else { continue };

            let [own, today] = [own, today].map(|schema| schema.described().as_object());
            let fields: BTreeMap<_, _> = today.map(|today| today.fields.clone()).unwrap_or_default();
            let required = own.into_iter().flat_map(|own| &own.required);
            misfits.extend(required.filter(|field| !fields.contains_key(*field)).map(|field| Misfit {
                program: Some(ProgramName::Reaction(trigger.clone())),
                message: format!(
                    "its schema of the response requires `{field}`, which is not there any more"
                ),
                cause: MisfitCause::Other,
            }));
        }
        misfits
    }

    fn event_names(&self) -> EventNames {
        let of_sagas = self.sagas.values().next().map(|saga| saga.names.clone());
        of_sagas
            .unwrap_or_else(|| EventNames::of(self.aggregates.iter().map(|(name, def)| (name, def.as_ref()))))
    }
}

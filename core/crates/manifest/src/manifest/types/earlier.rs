//! Checks an earlier definition of a saga against the application of today. Open instances keep their definition, but get the
//! events, replies and responses of today, and send to the commands, effects and children of today.
//!
//! The types of the application are frozen, and only the state of the saga is inferred again. A definition can have had findings
//! from its first day on, so callers compare those of two applications.

use super::inference::{Inference, ROUNDS_MAX};
use super::sagas::{ProgramName, Starts, returned_by};
use super::sent::Sent;
use super::{Subject, Types};
use super::{conformity, inputs};
use crate::cel::Type;
use crate::manifest::{App, Deployment, EventNames, SagaDef, Trigger, WorkKind, WorkOutcome};
use crate::program::Reads;
use crate::program::contract::ReadSource;
use crate::program::reader::Reader;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::calendar::Zones;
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
    /// A command or a child saga cannot take what it sends. That may be in flight already.
    Receiver,
    /// An effect cannot build its request from what it sends.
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

/// What earlier definitions need of today's application. It is no part of what a definition does, so all values are equal.
#[derive(Clone, Default)]
pub(crate) struct Today {
    pub(in crate::manifest) types: Arc<Types>,
    pub(in crate::manifest) zones: Zones,
    pub(in crate::manifest) deployment: Arc<Deployment>,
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
        let is_own = |subject: &Subject| matches!(subject, Subject::Instance(saga) | Subject::Item(saga, _) | Subject::Signal(saga, _) if *saga == def.name);
        let mut frozen = types.clone();
        frozen.declared.retain(|subject, _| !is_own(subject));
        frozen.written.retain(|subject, _| !is_own(subject));

        for (signal, schema) in &def.schemas.signals {
            frozen
                .declared
                .insert(Subject::Signal(def.name.clone(), signal.clone()), schema.described().clone());
        }
        for ((aggregate, former), current) in names.renamed() {
            let payload = types.of(&Subject::Event(aggregate.clone(), current.clone()));
            frozen.declared.insert(Subject::Event(aggregate.clone(), former.clone()), payload);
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
    /// Gives an earlier definition what it needs of the application, which all current definitions share.
    pub fn continue_beside(&mut self, current: &Self) {
        self.names = current.names.clone();
        self.step_sources = Arc::clone(&current.step_sources);

        self.today = current.today.clone();

        let Today { types, zones, deployment } = &current.today;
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
        self.lost_fields =
            check(self, types, &current.names, zones).into_iter().filter_map(lost_field).collect_tree();
    }

    /// Why a program must not run. It would take a removed field for absent, or do what the plan of a deployment has found.
    #[must_use]
    pub fn why_unfit(&self, program: impl FnOnce() -> ProgramName) -> Option<Unfit> {
        let of_plan = self.today.deployment.unfit.get(&self.hash);
        if self.lost_fields.is_empty() && of_plan.is_none() {
            return None;
        }

        let program = program();
        let (kind, why, remedy) = match self.lost_fields.get(&program) {
            Some(path) => ("field_removed", lacks(path), "restore the field, or migrate the instance"),
            None => (
                "program_unfit",
                of_plan?.why(&program)?.to_owned(),
                "migrate the instance, or finish its work by hand",
            ),
        };
        Some(Unfit {
            kind,
            detail: format!("saga {}, `{program}` of an earlier definition: {why}; {remedy}", self.name),
        })
    }

    /// Why the result of a step is that of another version: it lacks a field that the program asks for, and has an unknown one.
    /// The result has waited through a deployment, or comes from a child with an earlier definition.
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
        let mut misfits = self.misfits(check(def, &self.types, &self.event_names(), &self.zones));
        misfits.extend(self.missing_names(def));
        misfits.extend(self.misfits_of_responses(def));
        misfits
    }

    /// What keeps the instances of a definition from working after their migration. `before` is the application that they have.
    #[must_use]
    pub fn misfits_after_migration(&self, earlier: &SagaDef, before: &Self) -> BTreeSet<Misfit> {
        let Some(current) = self.sagas.get(&earlier.name) else { return BTreeSet::new() };
        let subject = Subject::Instance(earlier.name.clone());

        let mut earlier = earlier.clone();
        let mut of_earlier = Frozen::new(&earlier, &before.types, &before.event_names(), &before.zones);
        of_earlier.grow(&mut earlier, Starts::Typed);
        let state = of_earlier.inference.types.of(&subject);

        let mut def = SagaDef::clone(current);
        let mut frozen = Frozen::new(&def, &self.types, &self.event_names(), &self.zones);
        frozen.inference.types.add(subject, &state);
        let items = self.types.written.iter().filter(|(subject, _)| matches!(subject, Subject::Item(..)));
        items.for_each(|(subject, item)| frozen.inference.types.add(subject.clone(), item));

        // `migrate` serves all earlier definitions, so it may read what this one lacks. The dry run finds its failures.
        frozen.inference.migration(
            &mut def,
            &state.or(&Type::dynamic()),
            &mut Reader::new("", &mut Vec::new()),
        );
        frozen.inference.sent.clear();
        frozen.grow(&mut def, Starts::Skipped);

        let migrated = self.misfits(frozen.check(&mut def, Starts::Skipped));
        &migrated - &self.misfits(check(current, &self.types, &self.event_names(), &self.zones))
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
            } else if let Subject::Response(name) = &subject {
                self.effects.get(name).map(|def| &def.hash) != before.effects.get(name).map(|def| &def.hash)
            } else {
                false
            };
        let has_other_type = self.types.of(&subject) != before.types.of(&subject);
        Some((subject, is_changed || has_other_type))
    }

    fn misfits(&self, checked: Vec<Checked>) -> BTreeSet<Misfit> {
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

            // A call is planned with its effect.
            for sent in &sent {
                let is_received = matches!(sent.subject, Subject::Command(..) | Subject::Start(_));
                for message in self.misfits_of_sent(sent) {
                    add(message, if is_received { MisfitCause::Receiver } else { MisfitCause::Request });
                }
            }
        }
        all
    }

    fn misfits_of_sent(&self, sent: &Sent) -> Vec<String> {
        let Some((receiver, variable, readers)) = self.receiver_of(&sent.subject) else { return Vec::new() };
        let mut misfits = if let Subject::Start(_) = sent.subject {
            conformity::missing_fields(&receiver, &sent.value, &readers, true)
        } else {
            let aggregates = |name: &_| self.aggregates.get(name).map(Arc::as_ref);
            sent.misfits(&self.types, aggregates, |name| self.effects.get(name).map(Arc::as_ref))
        };

        // A receiver that asks for a field with `.?` does not fail if it gets the former name.
        let fields = |of: &Type| of.as_object().map(|object| object.fields.clone()).unwrap_or_default();
        let is_named =
            |field: &&String| readers.iter().any(|reads| reads.names(&[variable, "payload", field]));
        let own = fields(&sent.value);
        let today = fields(&self.types.of(&sent.subject));
        let ignored = own.keys().find(|field| !today.contains_key(*field) && !is_named(field));
        let missing = today.keys().filter(is_named).find(|field| !own.contains_key(*field));
        if let Some((ignored, missing)) = ignored.zip(missing).filter(|_| misfits.is_empty()) {
            misfits.push((format!("it sends `{ignored}`, but {receiver} reads `{missing}`"), None));
        }
        misfits.into_iter().map(|(message, _)| message).collect()
    }

    /// The name of what gets a payload, the variable in which it gets it, and what it reads.
    fn receiver_of(&self, subject: &Subject) -> Option<(String, &'static str, Vec<&Reads>)> {
        if let Subject::Command(aggregate, command) = subject {
            let program = self.aggregates.get(aggregate)?.commands.get(command)?;
            Some((format!("the command `{aggregate}.{command}`"), "command", vec![&program.reads]))
        } else if let Subject::Call(effect) = subject {
            Some((format!("the effect `{effect}`"), "command", self.effects.get(effect)?.reads()))
        } else if let Subject::Start(saga) = subject {
            let program = self.sagas.get(saga)?.on_event.get(&Trigger::PARENT_STARTED)?.as_written()?;
            Some((format!("the child `{saga}`"), "event", vec![&program.reads]))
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
            let today = def.effect_of(work).and_then(|effect| self.effects.get(effect)?.response.as_ref());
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
        EventNames::of(self.aggregates.iter().map(|(name, def)| (name, def.as_ref())))
    }
}

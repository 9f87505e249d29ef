//! Finds the writes of each kind of manifest.

use super::{Field, Flow, Origin, Owner, Place, Write};
use crate::cel::Type;
use crate::manifest::parts::Parts;
use crate::manifest::types::{ProgramName, Subject, returned_by};
use crate::manifest::{
    AggregateDef, EffectDef, MessageKind, ProjectionDef, RowsDef, SagaDef, SagaProgram, ScheduleDef,
    ScheduleTarget, Trigger, WebhookDef, WorkKind, WorkOutcome,
};
use crate::program::assignments::{Assignment, Formula};
use crate::program::dag::{DagProgram, Target};
use crate::program::payload::PayloadSchema;
use cloudlysis_machine::wire::id::Name;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What the inputs of a program stand for: the path to a value, and its place.
type Inputs<'i> = Vec<(Vec<&'i str>, Place)>;

/// Collects the writes of one manifest.
struct Builder<'w> {
    writes: &'w mut Vec<Write>,
    owner: Owner,
    keys: Vec<String>,
    origin: Origin,
    program: Option<ProgramName>,
}

impl Flow {
    pub(in crate::manifest) fn of(parts: &Parts) -> Self {
        let writes = &mut Vec::new();
        parts.aggregates.defs().for_each(|def| Builder::new(writes, "aggregate", &def.name).aggregate(def));
        parts
            .projections
            .defs()
            .for_each(|def| Builder::new(writes, "projection", &def.name).projection(def));
        parts.sagas.defs().for_each(|def| Builder::new(writes, "saga", &def.name).saga(def));
        parts.effects.defs().for_each(|def| Builder::new(writes, "effect", &def.name).effect(def));
        parts.schedules.defs().for_each(|def| Builder::new(writes, "schedule", &def.name).schedule(def));
        parts.webhooks.defs().for_each(|def| Builder::new(writes, "webhook", &def.name).webhook(def));
        Self::new(std::mem::take(writes), None)
    }

    pub(super) fn of_view(def: &ProjectionDef) -> Self {
        let mut writes = Vec::new();
        Builder::new(&mut writes, "projection", &def.name).projection(def);
        Self::new(writes, None)
    }

    /// The flow of the same application with an earlier definition of a saga.
    pub(in crate::manifest) fn with_saga(self: &Arc<Self>, def: &SagaDef) -> Self {
        let mut writes = Vec::new();
        let mut builder = Builder::new(&mut writes, "saga", &def.name);
        builder.saga(def);

        let owner = builder.owner;
        Self::new(writes, Some((Arc::clone(self), owner)))
    }
}

/// The fields that an expression reads with this path.
fn resolve(path: &[String], inputs: &Inputs<'_>) -> Vec<Field> {
    let is_related = |prefix: &[&str]| prefix.iter().zip(path).all(|(own, other)| own == other);
    let related = inputs.iter().filter(|(prefix, _)| is_related(prefix));
    related.map(|(prefix, place)| (place.clone(), path.get(prefix.len()).cloned())).collect()
}

fn copy_of(variable: &str) -> Assignment {
    Assignment::Copy { from: vec![variable.to_owned()], except: BTreeSet::new() }
}

/// Only the kind of a value counts, so a new limit or description in a schema changes no meaning.
fn kinds_of(of: &Type) -> String {
    format!("{:?}", Vec::from_iter(of.kinds()))
}

impl<'w> Builder<'w> {
    fn new(writes: &'w mut Vec<Write>, kind: &'static str, name: &Name) -> Self {
        let owner = Owner { kind, name: name.clone() };
        Self { writes, owner, keys: Vec::new(), origin: Origin::Program, program: None }
    }

    /// Says under which keys of the manifest the next writes are.
    fn enter(&mut self, section: &str, key: impl ToString) {
        self.keys = vec![section.to_owned(), key.to_string()];
    }

    fn add(&mut self, place: &Place, assignment: Assignment, inputs: &Inputs<'_>) {
        let (field, Formula { code, reads }, copies_except) = match assignment {
            Assignment::Computed { field, formula } => (field, formula, None),
            Assignment::Copy { from, except } => {
                let is_whole = inputs.iter().any(|(prefix, _)| *prefix == from);
                (None, Formula::of_path(from), is_whole.then_some(except))
            }
        };
        let inputs = Vec::from_iter(reads.iter().flat_map(|path| resolve(path, inputs)));

        // `state.merge(…)` leaves the other fields as they are, like `set`.
        let is_unchanged = copies_except.is_some() && inputs.iter().all(|(own, _)| own == place);
        let is_constant_use = matches!(place, Place::Use(_)) && inputs.is_empty();
        if is_unchanged || is_constant_use {
            return;
        }

        self.writes.push(Write {
            target: (place.clone(), field),
            code,
            inputs,
            copies_except,
            origin: self.origin.clone(),
            owner: self.owner.clone(),
            keys: self.keys.clone(),
            program: self.program.clone(),
        });
    }

    fn add_all(
        &mut self,
        place: &Place,
        assignments: impl IntoIterator<Item = Assignment>,
        inputs: &Inputs<'_>,
    ) {
        assignments.into_iter().for_each(|assignment| self.add(place, assignment, inputs));
    }

    fn add_uses(&mut self, assignments: impl IntoIterator<Item = Assignment>, inputs: &Inputs<'_>) {
        self.add_all(&Place::Use(self.owner.clone()), assignments, inputs);
    }

    fn add_copy(&mut self, to: &Place, from: Place) {
        self.add(to, copy_of("value"), &vec![(vec!["value"], from)]);
    }

    /// `places` gives those of a target. A target without one is a use.
    fn add_outputs(
        &mut self,
        outputs: Vec<(Target<'_>, Assignment)>,
        inputs: &Inputs<'_>,
        places: impl Fn(Target<'_>) -> Vec<Place>,
    ) {
        for (target, assignment) in outputs {
            match places(target).as_slice() {
                [] => self.add_uses([assignment], inputs),
                places => places.iter().for_each(|place| self.add(place, assignment.clone(), inputs)),
            }
        }
    }

    /// Adds a program that only writes a state, a row or a payload.
    fn add_fold(&mut self, program: &DagProgram, place: &Place, inputs: &Inputs<'_>) {
        let places = |target: Target<'_>| Vec::from_iter((target == Target::Value).then(|| place.clone()));
        self.add_outputs(program.outputs(), inputs, places);
    }

    fn add_schema(&mut self, subject: Subject, schema: &PayloadSchema) {
        let fields = schema.described().as_object().into_iter().flat_map(|object| &object.fields);
        let assignments = fields.map(|(field, of)| Assignment::Computed {
            field: Some(field.clone()),
            formula: Formula::constant(kinds_of(of)),
        });

        self.origin = Origin::Schema;
        self.add_all(&Place::Of(subject), assignments, &Inputs::new());
        self.origin = Origin::Program;
    }

    fn aggregate(&mut self, def: &AggregateDef) {
        let state = Subject::State(def.name.clone());
        self.add_copy(&Place::Read(state.clone()), Place::Of(state.clone()));

        let state = Place::Of(state);
        let initial = def.initial_state.as_object().into_iter().flatten().map(|(field, value)| {
            Assignment::Computed { field: Some(field.clone()), formula: Formula::constant(value.to_string()) }
        });
        self.add_all(&state, initial, &Inputs::new());
        self.add_uses(
            def.unique.values().map(|value| value.assignment()),
            &vec![(vec!["state"], state.clone())],
        );

        let event_of = |event: &Name| Place::Of(Subject::Event(def.name.clone(), event.clone()));
        for (event, program) in &def.events {
            self.enter("events", event);
            let inputs = vec![(vec!["state"], state.clone()), (vec!["event", "payload"], event_of(event))];
            self.add_fold(program, &state, &inputs);
        }

        for (command, program) in &def.commands {
            self.enter("commands", command);
            let payload = Place::Of(Subject::Command(def.name.clone(), command.clone()));
            let inputs = vec![(vec!["state"], state.clone()), (vec!["command", "payload"], payload)];
            self.add_outputs(program.outputs(), &inputs, |target| match target {
                Target::Event(kind) => named(def.events.keys(), kind).map(event_of).collect(),
                Target::Returned => vec![Place::Of(Subject::Reply(def.name.clone(), command.clone()))],
                Target::Value | Target::Step(_) | Target::Item(_) | Target::Decision => Vec::new(),
            });
        }
        for (command, schema) in &def.schemas.commands {
            self.enter("schemas", "commands");
            self.add_schema(Subject::Command(def.name.clone(), command.clone()), schema);
        }

        self.origin = Origin::Upcast;
        for (event, upcast) in &def.upcasts {
            self.enter("events", event);
            let inputs = vec![(vec!["event", "payload"], Place::Stored(def.name.clone(), event.clone()))];
            self.add_fold(upcast.program(), &event_of(event), &inputs);
        }
    }

    fn projection(&mut self, def: &ProjectionDef) {
        let row = Subject::Row(def.name.clone());
        self.add_copy(&Place::Read(row.clone()), Place::Of(row.clone()));

        let row = Place::Of(row);
        for ((aggregate, event), source) in &def.on {
            self.enter("on", format_args!("{aggregate}.{event}"));
            let payload = Place::Of(Subject::Event(aggregate.clone(), event.clone()));
            let mut inputs = vec![(vec!["view"], row.clone()), (vec!["event", "payload"], payload)];

            if let Some(list) = &source.for_each {
                let item = Place::Step(def.name.clone(), event.clone());
                self.add(&item, list.assignment(), &inputs);
                inputs.push((vec!["item"], item));
            }
            self.add_uses([source.view_id.assignment()], &inputs);
            self.add_fold(&source.project, &row, &inputs);
        }
    }

    fn effect(&mut self, def: &EffectDef) {
        let inputs = vec![(vec!["command", "payload"], Place::Of(Subject::Call(def.name.clone())))];
        self.add_uses(
            def.provider.templates().into_iter().flat_map(|template| template.assignments()),
            &inputs,
        );

        if let Some(schema) = &def.response {
            self.add_schema(Subject::Response(def.name.clone()), schema);
        }
    }

    fn schedule(&mut self, def: &ScheduleDef) {
        let (subject, payload) = match &def.target {
            ScheduleTarget::Saga { payload, .. } => (Subject::Occurrence(def.name.clone()), payload),
            ScheduleTarget::Command { aggregate, command, payload, .. } => {
                (Subject::Command(aggregate.clone(), command.clone()), payload)
            }
            ScheduleTarget::Effect { effect, payload } => {
                let own = Place::Of(Subject::Occurrence(def.name.clone()));
                self.add_copy(&Place::Of(Subject::Call(effect.clone())), own);
                (Subject::Occurrence(def.name.clone()), payload)
            }
        };
        self.add_all(&Place::Of(subject), payload.assignments(), &Inputs::new());
    }

    fn webhook(&mut self, def: &WebhookDef) {
        for case in &def.cases {
            let subject = match case.kind {
                MessageKind::Command => Subject::Command(case.receiver.clone(), case.name.clone()),
                MessageKind::Signal => Subject::Signal(case.receiver.clone(), case.name.clone()),
            };
            let assignments = case.payload.iter().flat_map(|payload| payload.assignments());
            self.add_all(&Place::Of(subject), assignments, &Inputs::new());
        }
    }

    fn saga(&mut self, def: &SagaDef) {
        for (signal, schema) in &def.schemas.signals {
            self.enter("schemas", "signals");
            self.add_schema(Subject::Signal(def.name.clone(), signal.clone()), schema);
        }

        for (step, kind) in def.steps() {
            self.keys.clear();
            let receiver = match kind.clone() {
                WorkKind::Command { aggregate, command } => Subject::Command(aggregate, command),
                WorkKind::Effect { effect } => Subject::Call(effect),
                WorkKind::Saga { saga } => Subject::Start(saga),
                WorkKind::Read { .. } | WorkKind::ForRows { .. } => continue,
            };
            self.add_copy(&Place::Of(receiver), Place::Step(def.name.clone(), step.clone()));
        }

        for ((aggregate, event), id) in &def.correlate {
            self.enter("correlate", format_args!("{aggregate}.{event}"));
            self.program = Some(ProgramName::Correlate(aggregate.clone(), event.clone()));
            let payload = Place::Of(Subject::Event(aggregate.clone(), event.clone()));
            self.add_uses([id.assignment()], &vec![(vec!["event", "payload"], payload)]);
        }
        for (trigger, program) in &def.on_event {
            self.enter("on_event", trigger);
            self.program = Some(ProgramName::Reaction(trigger.clone()));
            self.saga_program(def, program, Some(trigger));
        }
        for (step, program) in &def.compensation {
            self.enter("compensation", step);
            self.program = Some(ProgramName::Compensation(step.clone()));
            let done =
                def.outcomes_of(step).map(|(outcome, _)| Trigger::Work { work: step.clone(), outcome });
            self.saga_program(def, program, done.as_ref());
        }
        for (step, rows) in &def.for_rows {
            self.keys.clear();
            self.program = Some(ProgramName::ForRows(step.clone()));
            self.for_rows(Place::Step(def.name.clone(), step.clone()), rows);
        }
    }

    fn saga_program(&mut self, def: &SagaDef, program: &SagaProgram, trigger: Option<&Trigger>) {
        let state = Place::Of(Subject::Instance(def.name.clone()));
        let mut inputs = trigger.map(|trigger| inputs_of(def, trigger)).unwrap_or_default();
        inputs.push((vec!["state"], state.clone()));

        let outputs = match program {
            SagaProgram::Written(program) => program.outputs(),
            SagaProgram::Native(native) => {
                let assignment = Assignment::unknown(native.name().to_owned(), &["state", "event"]);
                [Target::Value, Target::Returned, Target::Step(None)]
                    .map(|target| (target, assignment.clone()))
                    .into()
            }
        };

        let steps = |name: Option<&str>| Vec::from_iter(named(def.works.keys(), name).cloned()).into_iter();
        self.add_outputs(outputs, &inputs, |target| match target {
            Target::Value => vec![state.clone()],
            Target::Returned => vec![Place::Of(Subject::Result(def.name.clone()))],
            Target::Step(name) => steps(name).map(|step| Place::Step(def.name.clone(), step)).collect(),
            Target::Item(name) => {
                steps(name).map(|step| Place::Of(Subject::Item(def.name.clone(), step))).collect()
            }
            Target::Event(_) | Target::Decision => Vec::new(),
        });
    }

    /// The variables that its command reads are the fields of `step`.
    fn for_rows(&mut self, step: Place, def: &RowsDef) {
        let row = Place::Read(Subject::Row(def.view.clone()));
        let mut inputs = vec![(vec![def.variable.as_str(), "row"], row)];
        inputs.extend(def.inputs.iter().map(|input| (vec![input.as_str()], step.clone())));

        let tested = def
            .filter
            .paths
            .iter()
            .map(|path| [&[def.variable.clone(), "row".to_owned()], &path[..]].concat());
        let formula = Formula { code: def.filter.text().to_owned(), reads: tested.collect() };
        self.add_uses([Assignment::Computed { field: None, formula }], &inputs);
        self.add_uses(def.id.assignments(), &inputs);

        let command = Place::Of(Subject::Command(def.aggregate.clone(), def.command.clone()));
        let first = self.writes.len();
        self.add_all(&command, def.payload.assignments(), &inputs);

        // A field of a variable is no field of the step.
        let of_step = self.writes[first..].iter_mut().flat_map(|write| &mut write.inputs);
        of_step.filter(|(place, _)| *place == step).for_each(|(_, field)| *field = None);
    }
}

/// The one with this name, or all if the name is computed.
fn named<'n>(all: impl Iterator<Item = &'n Name>, name: Option<&str>) -> impl Iterator<Item = &'n Name> {
    all.filter(move |own| name.is_none_or(|name| own.as_str() == name))
}

/// The parts of `event` that other programs write.
fn inputs_of(def: &SagaDef, trigger: &Trigger) -> Inputs<'static> {
    let payload = |subject| vec![(vec!["event", "payload"], Place::Of(subject))];
    match trigger.clone() {
        Trigger::Event { aggregate, event } => payload(Subject::Event(aggregate, event)),
        Trigger::Signal { signal } => payload(Subject::Signal(def.name.clone(), signal)),
        Trigger::Schedule { schedule } => payload(Subject::Occurrence(schedule)),
        Trigger::Parent { .. } => payload(Subject::Start(def.name.clone())),
        Trigger::Timer { .. } => Inputs::new(),
        Trigger::Work { work, outcome } => {
            let returned = def.works.get(&work).and_then(|(kind, _)| returned_in(kind, outcome));
            let item = (vec!["event", "item"], Place::Of(Subject::Item(def.name.clone(), work)));
            returned.into_iter().chain([item]).collect()
        }
    }
}

/// Where the outcome of a step has what its receiver has returned.
fn returned_in(kind: &WorkKind, outcome: WorkOutcome) -> Option<(Vec<&'static str>, Place)> {
    let subject = returned_by(kind);
    let (path, place): (&[&str], _) = match (kind, outcome) {
        (WorkKind::Command { .. }, WorkOutcome::Accepted) => {
            (&["event", "payload", "reply"], Place::Of(subject))
        }
        (WorkKind::Read { .. }, WorkOutcome::Succeeded) => (&["event", "payload"], Place::Read(subject)),
        (WorkKind::Effect { .. } | WorkKind::Saga { .. }, WorkOutcome::Succeeded) => {
            (&["event", "payload"], Place::Of(subject))
        }
        (WorkKind::Saga { .. }, WorkOutcome::Failed) => (&["event", "payload", "result"], Place::Of(subject)),
        _ => return None,
    };
    Some((path.to_vec(), place))
}

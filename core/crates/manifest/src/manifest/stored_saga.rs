//! The stored form of a saga. An instance keeps the definition with which it began, also after a deployment.
//!
//! That form is the manifest as JSON, with the definitions that it uses. Its [`StoredTypes`] and its pin are stored beside
//! it. They are brought up to date while it is current, and an earlier release can read the definition without them.

use super::types::stored::StoredTypes;
use super::{SagaDef, SagaProgram, Trigger, WorkKind, WorkOutcome};
use crate::program::assignments::Assignment;
use crate::program::payload::PayloadSchema;
use crate::program::reader::Reader;
use crate::program::{Natives, Reads, shared_definitions};
use crate::source::yaml::Node;
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::{Name, derive_hex};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

impl SagaDef {
    /// Reads a stored definition ([`canonical`](Self::canonical)) with its [`types`](Self::types).
    ///
    /// # Errors
    /// A message that says why the definition is invalid.
    pub fn of_canonical(json: &str, stored_types: Option<&str>, natives: &Natives) -> Result<Self, String> {
        let value: Value = serde_json::from_str(json).map_err(|error| error.to_string())?;
        let node = Node::of_json(&value);
        let types: StoredTypes =
            serde_json::from_str(stored_types.unwrap_or("{}")).map_err(|error| error.to_string())?;
        let files = types.files();

        let mut errors = Vec::new();
        let place =
            format!("an earlier definition of the saga `{}`", value["saga"].as_str().unwrap_or_default());
        let reader = Reader::new(&place, &mut errors).for_stored_definition();
        let mut reader = reader.with_natives(natives).with_schema_files(&files);
        shared_definitions::use_stored(&node, &mut reader);
        let definition = Self::read(&node, &mut reader);
        if let Some(error) = errors.first() {
            return Err(error.message.clone());
        }

        let mut responses = BTreeMap::new();
        for (effect, schema) in &types.responses {
            responses.insert(effect.clone(), PayloadSchema::compile(schema.clone(), &files)?);
        }

        let mut definition = definition.ok_or("it is not the definition of a saga")?;
        definition.types = stored_types.map(str::to_owned);
        types.restore(definition.reads_mut());
        definition.found_fields = types.found_fields;
        definition.pin = types.pin.unwrap_or_default();
        definition.set_schemas(&responses);
        Ok(definition)
    }

    /// A hash of all that decides which instance an event starts.
    #[must_use]
    pub fn start_hash(&self) -> String {
        let manifest = self.manifest();
        let parts = ["correlate", "starts_on", "runs", "define"].map(|field| manifest[field].to_string());
        derive_hex(&parts.each_ref().map(String::as_str))
    }

    /// Whether an event that starts an earlier definition has another `correlate` in this one.
    #[must_use]
    pub fn has_other_ids_than(&self, earlier: &Self) -> bool {
        let [before, after] = [earlier, self].map(Self::manifest);
        earlier.starts_on.iter().any(|(aggregate, former)| {
            self.trigger(aggregate, former).is_some_and(|((_, event), _)| {
                before["correlate"][format!("{aggregate}.{former}")]
                    != after["correlate"][format!("{aggregate}.{event}")]
            })
        })
    }

    /// Whether only programs for messages that an earlier definition does not know can write this field of the state.
    #[must_use]
    pub fn writes_only_later(&self, field: &str, earlier: &Self) -> bool {
        let may_write = |program: &SagaProgram| {
            program.as_written().is_none_or(|program| program.has_section("state") || program.may_set(field))
        };
        let is_known =
            |trigger: &Trigger| earlier.on_event.contains_key(trigger) || self.is_started_by(trigger);
        !self.on_event.iter().any(|(trigger, program)| is_known(trigger) && may_write(program))
    }

    /// The fields inside objects of the state that its programs name, each after the name of its object.
    #[must_use]
    pub fn inner_state_fields(&self) -> BTreeSet<(String, String)> {
        let programs = self.on_event.values().chain(self.compensation.values());
        let outputs = programs.filter_map(SagaProgram::as_written).flat_map(|program| program.outputs());
        let paths = outputs.flat_map(|(_, assignment)| match assignment {
            Assignment::Computed { formula, .. } => Vec::from_iter(formula.reads),
            Assignment::Copy { from, .. } => vec![from],
        });

        let inner = |path: Vec<String>| match path.as_slice() {
            [root, object, field, ..] if root == "state" => Some((object.clone(), field.clone())),
            _ => None,
        };
        paths.filter_map(inner).collect_tree()
    }

    /// Whether it can take the end of a step that an earlier definition has begun. `has_item`: that step is one of a list.
    #[must_use]
    pub fn can_end_step_of(&self, earlier: &Self, step: &Name, has_item: bool) -> bool {
        if let Some(begun) = earlier.for_rows.get(step)
            && !self.for_rows.get(step).is_some_and(|own| own.can_continue(begun))
        {
            return false;
        }

        let [own, before] = [self, earlier].map(|def| def.works.get(step).map(|(kind, _)| kind));
        let is_end = |trigger: &Trigger| matches!(trigger, Trigger::Work { work, .. } if work == step);
        let requires = |field| {
            let ends = self.on_event.iter().filter(|(trigger, _)| is_end(trigger));
            ends.filter_map(|(_, program)| program.as_written())
                .any(|program| program.reads.requires(&["event", field]))
        };

        let has_same_outcomes = own.map(WorkKind::outcomes) == before.map(WorkKind::outcomes);
        let fits =
            has_same_outcomes && (own == before || !requires("payload")) && (has_item || !requires("item"));
        !earlier.on_event.keys().any(is_end) || (self.on_event.keys().any(is_end) && fits)
    }

    /// The same for the compensation of that step.
    #[must_use]
    pub fn can_compensate_step_of(&self, earlier: &Self, step: &Name, has_item: bool) -> bool {
        let Some(program) = self.compensation.get(step) else {
            return !earlier.compensation.contains_key(step);
        };
        has_item || !program.as_written().is_some_and(|program| program.reads.requires(&["event", "item"]))
    }

    /// Records the inferred types. `responses` are the schemas of all effects, and `files` all schema files.
    pub(super) fn set_types(
        &mut self,
        responses: &BTreeMap<Name, PayloadSchema>,
        files: &BTreeMap<String, Value>,
    ) {
        self.set_schemas(responses);

        let mut types = StoredTypes::of_programs(self.reads_mut());
        types.found_fields.clone_from(&self.found_fields);
        let effects = self.effects();
        let used = responses.iter().filter(|(effect, _)| effects.contains(effect));
        types.responses =
            used.clone().map(|(effect, schema)| (effect.clone(), schema.source.clone())).collect_tree();
        for schema in self
            .schemas
            .state
            .iter()
            .chain(self.schemas.signals.values())
            .chain(used.map(|(_, schema)| schema))
        {
            types.add_files_of(schema, files);
        }

        self.types = types.to_json().map(|types| types.to_string());
    }

    /// Writes the pin into [`types`](Self::types).
    pub(super) fn store_pin(&mut self) {
        let types = self.types.as_deref().and_then(|types| serde_json::from_str(types).ok());
        let mut types: StoredTypes = types.unwrap_or_default();
        types.pin = Some(self.pin.clone());
        self.types = types.to_json().map(|types| types.to_string());
    }

    /// Lets each program check its payload, and the state that it makes.
    fn set_schemas(&mut self, responses: &BTreeMap<Name, PayloadSchema>) {
        if let Some(program) = &mut self.migrate {
            program.schemas.value.clone_from(&self.schemas.state);
        }

        for (trigger, program) in &mut self.on_event {
            let SagaProgram::Written(program) = program else { continue };
            let payload = match trigger {
                Trigger::Signal { signal } => self.schemas.signals.get(signal),
                Trigger::Work { work, outcome: WorkOutcome::Succeeded } => match self.works.get(work) {
                    Some((WorkKind::Effect { effect }, _)) => responses.get(effect),
                    Some((
                        WorkKind::Command { .. }
                        | WorkKind::Read { .. }
                        | WorkKind::Saga { .. }
                        | WorkKind::ForRows { .. },
                        _,
                    ))
                    | None => None,
                },
                Trigger::Work { .. }
                | Trigger::Event { .. }
                | Trigger::Timer { .. }
                | Trigger::Schedule { .. }
                | Trigger::Parent { .. } => None,
            };
            program.schemas.payload = payload.cloned();
            program.schemas.value.clone_from(&self.schemas.state);
        }
    }

    /// What its programs read, each with a name that does not change.
    fn reads_mut(&mut self) -> Vec<(String, &mut Reads)> {
        let reactions = self.on_event.iter_mut().map(|(trigger, program)| (trigger.to_string(), program));
        let compensations =
            self.compensation.iter_mut().map(|(work, program)| (format!("{work}/compensation"), program));
        let programs = reactions.chain(compensations).filter_map(|(name, program)| match program {
            SagaProgram::Written(program) => Some((name, &mut program.reads)),
            SagaProgram::Native(_) => None,
        });

        let of_rows = self.for_rows.iter_mut().flat_map(|(work, rows)| {
            [
                (format!("{work}/id"), &mut rows.id.reads),
                (format!("{work}/payload"), &mut rows.payload.reads),
                (format!("{work}/filter"), &mut rows.filter.reads),
            ]
        });

        let correlations = self.correlate.iter_mut();
        programs
            .chain(of_rows)
            .chain(self.migrate.as_mut().map(|program| ("migrate".to_owned(), &mut program.reads)))
            .chain(
                correlations.map(|((aggregate, event), id)| {
                    (format!("{aggregate}.{event}/correlate"), &mut id.reads)
                }),
            )
            .collect()
    }
}

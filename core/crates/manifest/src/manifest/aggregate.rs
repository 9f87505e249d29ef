//! `aggregates/*.yaml`: the commands and events of an aggregate, and how events change its state.
//!
//! ```yaml
//! aggregate: order
//! initial_state: { status: new }
//! commands:
//!   place:                                 # decide {state, command} → {events | refusal}
//!     - when: state.status != 'new'
//!       refusal: { code: already_placed, message: the order exists }
//!     - events:
//!         - type: order_placed
//!           payload: { sku: = command.payload.sku }
//! events:
//!   order_placed:                          # evolve {state, event} → {state}
//!     set: { status: placed, sku: = event.payload.sku }
//! ```
//!
//! An event that was renamed lists its former names: see [`renamed`]. A command can erase its aggregate: see
//! [`personal`] and [`retention`](super::retention). Values of the state can be [`unique`].

use super::personal;
use super::projection::ProjectionDef;
use super::renamed;
use super::renamed::Upcast;
use super::schemas::PayloadSchemas;
use super::types::stored::StoredTypes;
use super::unique;
use crate::program::Reads;
use crate::program::contract::{DECIDE, EVOLVE, STATE_BYTES_MAX};
use crate::program::dag::{DagProgram, Expression};
use crate::program::reader::{Fields, Reader};
use crate::program::shared_definitions::{self, UsedDefinitions};
use crate::source::yaml::{Node, Span, Yaml};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::envelope::{COMMAND_REFUSED, ERASED};
use cloudlysis_machine::wire::id::{Name, derive_hex};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// A part of every [`fold`](AggregateDef::fold). Increase it when programs give different results for the same manifest.
const FOLD_REVISION: &str = "1";

#[derive(Clone, PartialEq, Debug)]
pub struct AggregateDef {
    pub name: Name,
    /// The state before the first event.
    pub initial_state: Value,
    /// The `decide` programs, by command.
    pub commands: BTreeMap<Name, DagProgram>,
    /// The `evolve` programs, by event type.
    pub events: BTreeMap<Name, DagProgram>,
    /// The current names of renamed events, by former name.
    pub renamed: BTreeMap<Name, Name>,
    /// How payloads that were stored in an earlier form are converted, by event type.
    pub upcasts: BTreeMap<Name, Upcast>,
    /// A hash that changes when the same events may lead to another state. A stored state with another hash is computed
    /// again from the events.
    pub fold: String,
    /// The schemas of payloads and of the state.
    pub schemas: PayloadSchemas,
    /// The values of its state that are unique in a tenant, by name.
    pub unique: BTreeMap<Name, Expression>,
    /// The fields of its payloads that contain personal data.
    pub personal: Vec<String>,
    /// Whether errors of programs lack their details, because the application has personal fields.
    pub hides_values: bool,
    /// Its stored aggregates have not claimed all their unique values yet, so no command may take a new one.
    pub awaits_claims: bool,
}

impl AggregateDef {
    pub(super) fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "aggregate", reader);
        let name = fields.required("aggregate", reader).and_then(|name| reader.name(name));
        let initial = fields.required("initial_state", reader);
        let commands_node = fields.required("commands", reader);
        let events_node = fields.required("events", reader);
        let schemas_node = fields.optional("schemas");
        let unique_node = fields.optional(unique::FIELD);
        let personal = personal::read(fields.optional(personal::FIELD), reader);
        fields.allow(super::retention::FIELD);
        fields.allow_shorthand("refusals");
        shared_definitions::accept(&mut fields);
        fields.finish(reader);

        let schemas = PayloadSchemas::read(schemas_node, reader);
        if let Some(node) = initial {
            check_initial_size(node, reader);
        }

        let Events { programs: events, renamed, upcasts, definitions } =
            read_events(events_node, node, reader);
        let commands = read_commands(commands_node, &events, reader);
        let unique = unique::read(unique_node, reader);
        if let Some(node) = schemas_node {
            schemas.check(node, &commands, &events, reader);
        }

        let initial_state = initial?.to_json();
        let fold = fold_hash(&initial_state, events_node?, &definitions);
        Some(Self {
            name: name?,
            initial_state,
            commands,
            events,
            renamed,
            upcasts,
            fold,
            schemas,
            unique,
            personal,
            hides_values: false,
            awaits_claims: false,
        })
    }

    /// Makes the types of its inputs a part of the [`fold`](Self::fold), after they were inferred.
    pub(super) fn add_types_to_hash(&mut self) {
        let events = self.events.iter_mut().map(|(name, program)| (name.to_string(), &mut program.reads));
        let upcasts =
            self.upcasts.iter_mut().map(|(name, upcast)| (format!("{name}/upcast"), upcast.reads_mut()));
        if let Some(types) = StoredTypes::of_fold(events.chain(upcasts).collect()).to_json() {
            self.fold = derive_hex(&["typed", &self.fold, &types.to_string()]);
        }
    }

    /// What its own program for an event reads, and those of these views.
    pub(super) fn fold_reads<'d>(
        &'d self,
        event: &Name,
        views: impl Iterator<Item = &'d ProjectionDef>,
    ) -> Vec<&'d Reads> {
        let mut reads = Vec::from_iter(self.events.get(event).map(|program| &program.reads));
        for source in views.filter_map(|view| view.on.get(&(self.name.clone(), event.clone()))) {
            reads.extend(source.reads());
        }
        reads
    }

    /// Whether views, sagas and tests can name this event: it is declared, or it is the one that erases an aggregate.
    #[must_use]
    pub fn has_event(&self, name: &str) -> bool {
        name == ERASED || self.events.keys().any(|event| event.as_str() == name)
    }

    /// The event type with which a stored event is handled: its current name and its program.
    #[must_use]
    pub fn event(&self, stored: &Name) -> Option<(&Name, &DagProgram)> {
        self.events.get_key_value(stored).or_else(|| self.events.get_key_value(self.renamed.get(stored)?))
    }
}

/// The hash of everything that decides which state the events lead to.
fn fold_hash(initial_state: &Value, events: &Node, definitions: &UsedDefinitions) -> String {
    let initial_state = initial_state.to_string();
    let events = events.to_json().to_string();

    // Without definitions this part is left out, as in hashes that are already stored.
    let definitions = (!definitions.is_empty()).then(|| json!(definitions).to_string());

    let mut parts = vec!["fold", FOLD_REVISION, initial_state.as_str(), events.as_str()];
    parts.extend(definitions.as_deref());
    derive_hex(&parts)
}

/// The section `events`. The first three fields are those of [`AggregateDef`].
struct Events {
    programs: BTreeMap<Name, DagProgram>,
    renamed: BTreeMap<Name, Name>,
    upcasts: BTreeMap<Name, Upcast>,
    /// The constants and functions that the programs and the upcasts use.
    definitions: UsedDefinitions,
}

fn read_events(section: Option<&Node>, manifest: &Node, reader: &mut Reader<'_>) -> Events {
    let mut programs = BTreeMap::new();
    let mut former = Vec::new();
    let mut upcasts = BTreeMap::new();
    let mut definitions = UsedDefinitions::new();
    for (key, program) in section.map(|node| reader.entries(node)).unwrap_or_default() {
        let Some(name) = reader.key_name(key) else { continue };
        if name.as_str() == COMMAND_REFUSED {
            let message = format!("the event type `{COMMAND_REFUSED}` is reserved");
            let help = "choose another name: the platform records refused commands under this one";
            reader.error(key.span, message, Some(help.to_owned()));
        }

        let mut program = renamed::split(key, program, &mut former, reader);
        if let Some(upcast) = Upcast::split(&mut program, manifest, reader) {
            definitions.extend(upcast.definitions().clone());
            upcasts.insert(name.clone(), upcast);
        }

        programs.insert(name, DagProgram::compile(&program, EVOLVE, reader));
        definitions.extend(shared_definitions::take_used(manifest, reader));
    }

    let renamed = renamed::check(&former, &programs.keys().map(Name::as_str).collect_tree(), reader);
    Events { programs, renamed, upcasts, definitions }
}

fn read_commands(
    section: Option<&Node>,
    events: &BTreeMap<Name, DagProgram>,
    reader: &mut Reader<'_>,
) -> BTreeMap<Name, DagProgram> {
    let mut commands = BTreeMap::new();
    for (key, program) in section.map(|node| reader.entries(node)).unwrap_or_default() {
        check_emitted(program, events, reader);
        if let Some(name) = reader.key_name(key) {
            commands.insert(name, DagProgram::compile(program, DECIDE, reader));
        }
    }
    commands
}

/// Checks that the event types that a command names literally are declared by the aggregate.
fn check_emitted(program: &Node, events: &BTreeMap<Name, DagProgram>, reader: &mut Reader<'_>) {
    let mut emitted: Vec<(&str, Span)> = Vec::new();
    collect_emitted(program, &mut emitted);
    for (kind, span) in emitted {
        if !kind.starts_with('=') && !events.keys().any(|known| known.as_str() == kind) {
            let close = crate::source::suggest::closest(kind, events.keys().map(Name::as_str));
            let help = match close {
                Some(close) => format!("did you mean `{close}`?"),
                None => "declare it under `events`, with a program that changes the state".to_owned(),
            };
            reader.error(span, format!("event `{kind}` is not declared by this aggregate"), Some(help));
        }
    }
}

fn collect_emitted<'n>(program: &'n Node, out: &mut Vec<(&'n str, Span)>) {
    match &program.value {
        Yaml::List(cases) => cases.iter().for_each(|case| collect_emitted(case, out)),
        Yaml::Map(entries) => {
            for (key, value) in entries {
                match (key.text.as_str(), &value.value) {
                    ("cases", _) => collect_emitted(value, out),
                    ("events", Yaml::List(events)) => out.extend(events.iter().filter_map(type_of)),
                    _ => {}
                }
            }
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {}
    }
}

/// The `type` of an event as it is written, and its position.
fn type_of(event: &Node) -> Option<(&str, Span)> {
    let kind = event.field("type")?;
    let Yaml::Text(text) = &kind.value else { return None };
    Some((text, kind.span))
}

fn check_initial_size(node: &Node, reader: &mut Reader<'_>) {
    let bytes = node.to_json().to_string().len();
    if bytes > STATE_BYTES_MAX {
        let message = format!("`initial_state` has {bytes} bytes; at most {STATE_BYTES_MAX} are allowed");
        reader.error(node.span, message, None);
    }
}

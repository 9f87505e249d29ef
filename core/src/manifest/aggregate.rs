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
//! An event that was renamed lists its former names: see [`renamed`].

use super::reader::{Fields, Reader};
use super::renamed::Upcast;
use super::schemas::PayloadSchemas;
use super::yaml::{Node, Span, Yaml};
use super::{definitions, known_fields, renamed};
use crate::program::contract::{DECIDE, EVOLVE, STATE_BYTES_MAX};
use crate::program::dag::DagProgram;
use crate::program::fields::KnownFields;
use crate::program::payload::PayloadSchema;
use crate::wire::envelope::COMMAND_REFUSED;
use crate::wire::id::{Name, derive_hex};
use serde_json::Value;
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
    /// The schemas of payloads.
    pub schemas: PayloadSchemas,
    /// What is known of the payloads of its events.
    pub(super) payloads: BTreeMap<String, KnownFields>,
}

impl AggregateDef {
    pub(super) fn read<'n>(node: &'n Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut fields = Fields::of(node, "aggregate", reader);
        let name = fields.required("aggregate", reader).and_then(|name| reader.name(name));
        let initial = fields.required("initial_state", reader);
        let commands_node = fields.required("commands", reader);
        let events_node = fields.required("events", reader);
        let schemas_node = fields.optional("schemas");
        definitions::accept(&mut fields);
        fields.finish(reader);
        let programs = |node: Option<&'n Node>| match node.map(|node| &node.value) {
            Some(Yaml::Map(programs)) => programs.iter().map(|(_, program)| program).collect(),
            _ => Vec::new(),
        };
        let initial_fields = initial.map(KnownFields::of_template).unwrap_or_default();
        let state = known_fields::written(initial_fields, &programs(events_node), &["state", "set"]);
        let schemas = PayloadSchemas::read(schemas_node, reader);
        let mut payloads = known_fields::payloads(&programs(commands_node));
        payloads.extend(schemas.events.iter().map(|(event, schema)| (event.to_string(), schema.fields())));
        reader.set_fields("state", state);
        reader.set_fields("command", known_fields::command());
        if let Some(node) = initial {
            let bytes = node.to_json().to_string().len();
            if bytes > STATE_BYTES_MAX {
                let message =
                    format!("`initial_state` has {bytes} bytes; at most {STATE_BYTES_MAX} are allowed");
                reader.error(node.span, message, None);
            }
        }
        let (mut events, mut former, mut upcasts) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        for (key, program) in events_node.map(|node| reader.entries(node)).unwrap_or_default() {
            if let Some(name) = reader.key_name(key) {
                if name.as_str() == COMMAND_REFUSED {
                    let help = "choose another name: the platform records refused commands under this one"
                        .to_owned();
                    reader.error(
                        key.span,
                        format!("the event type `{COMMAND_REFUSED}` is reserved"),
                        Some(help),
                    );
                }
                let mut program = renamed::split(key, program, &mut former, reader);
                reader.set_fields("event", known_fields::event());
                upcasts.extend(Upcast::split(&mut program, reader).map(|upcast| (name.clone(), upcast)));
                let payload = payloads.get(name.as_str()).cloned().unwrap_or_default();
                reader.set_fields("event", known_fields::event().with("payload", payload));
                events.insert(name, DagProgram::compile(&program, EVOLVE, reader));
            }
        }
        let renamed = renamed::check(&former, &events.keys().map(Name::as_str).collect(), reader);
        let mut commands = BTreeMap::new();
        for (key, program) in commands_node.map(|node| reader.entries(node)).unwrap_or_default() {
            check_emitted(program, &events, reader);
            if let Some(name) = reader.key_name(key) {
                let payload = schemas.commands.get(&name).map(PayloadSchema::fields).unwrap_or_default();
                reader.set_fields("command", known_fields::command().with("payload", payload));
                commands.insert(name, DagProgram::compile(program, DECIDE, reader));
            }
        }
        if let Some(node) = schemas_node {
            schemas.check(node, &commands, &events, reader);
        }
        let initial_state = initial?.to_json();
        let events_json = events_node?.to_json().to_string();
        let fold = derive_hex(&["fold", FOLD_REVISION, &initial_state.to_string(), &events_json]);
        Some(Self { name: name?, initial_state, commands, events, renamed, upcasts, fold, schemas, payloads })
    }

    /// The event type with which a stored event is handled: its current name and its program.
    #[must_use]
    pub fn event(&self, stored: &Name) -> Option<(&Name, &DagProgram)> {
        self.events.get_key_value(stored).or_else(|| self.events.get_key_value(self.renamed.get(stored)?))
    }
}

/// Checks that the event types that a command names literally are declared by the aggregate.
fn check_emitted(program: &Node, events: &BTreeMap<Name, DagProgram>, reader: &mut Reader<'_>) {
    let mut emitted: Vec<(&str, Span)> = Vec::new();
    collect_emitted(program, &mut emitted);
    for (kind, span) in emitted {
        if !kind.starts_with('=') && !events.keys().any(|known| known.as_str() == kind) {
            let close = super::suggest::closest(kind, events.keys().map(Name::as_str));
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
                    ("events", Yaml::List(events)) => {
                        for event in events {
                            let Yaml::Map(fields) = &event.value else { continue };
                            for (key, value) in fields {
                                if let ("type", Yaml::Text(kind)) = (key.text.as_str(), &value.value) {
                                    out.push((kind, value.span));
                                }
                            }
                        }
                    }
                    _ => {}
                }
            }
        }
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::Text(_) => {}
    }
}

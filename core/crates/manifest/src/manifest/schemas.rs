//! The section `schemas` of a manifest. For an aggregate:
//!
//! ```yaml
//! schemas:
//!   commands:
//!     book:                                       # JSON Schema, in the manifest
//!       type: object
//!       required: [room]
//!       properties: { room: { type: string }, nights: { type: integer, minimum: 1 } }
//!   events:
//!     booked: schemas/booked.json                 # or in a file of the application
//!   state: schemas/booking.json
//! ```
//!
//! A saga has `state` and `signals`, a projection `row`, and an effect `response`.

use crate::program::dag::DagProgram;
use crate::program::payload::PayloadSchema;
use crate::program::payload::keywords::inner_schemas;
use crate::program::reader::{Fields, Reader};
use crate::source::suggest::closest;
use crate::source::yaml::{Node, Yaml};
use cloudlysis_machine::CollectTree;
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The folder with schemas in files.
pub(super) const FOLDER: &str = "schemas";

/// The schemas of an aggregate: of payloads by command and by event type, and of its state.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PayloadSchemas {
    pub commands: BTreeMap<Name, PayloadSchema>,
    pub events: BTreeMap<Name, PayloadSchema>,
    pub state: Option<PayloadSchema>,
}

#[derive(Clone, PartialEq, Debug, Default)]
pub struct SagaSchemas {
    pub state: Option<PayloadSchema>,
    /// The schemas of payloads, by signal.
    pub signals: BTreeMap<Name, PayloadSchema>,
}

impl SagaSchemas {
    /// `known` are the signals to which the saga reacts.
    pub(super) fn read(node: Option<&Node>, known: &[&str], reader: &mut Reader<'_>) -> Self {
        let Some(node) = node else { return Self::default() };
        let mut fields = Fields::of(node, "list of schemas", reader);
        let state = fields.optional("state").and_then(|node| read_one(node, reader));
        let signals = read_all(fields.optional("signals"), reader);
        fields.finish(reader);

        for name in signals.keys().filter(|name| !known.contains(&name.as_str())) {
            reader.unknown(node.span, "signal", name.as_str(), known.iter().copied());
        }
        Self { state, signals }
    }
}

/// Reads a section `schemas` that has only this field.
pub(super) fn read_only(
    node: Option<&Node>,
    field: &'static str,
    reader: &mut Reader<'_>,
) -> Option<PayloadSchema> {
    let mut fields = Fields::of(node?, "list of schemas", reader);
    let schema = fields.optional(field);
    fields.finish(reader);
    read_one(schema?, reader)
}

impl PayloadSchemas {
    pub(super) fn read(node: Option<&Node>, reader: &mut Reader<'_>) -> Self {
        let Some(node) = node else { return Self::default() };
        let mut fields = Fields::of(node, "list of schemas", reader);
        let commands = fields.optional("commands");
        let events = fields.optional("events");
        let state = fields.optional("state").and_then(|node| read_one(node, reader));
        fields.finish(reader);
        Self { commands: read_all(commands, reader), events: read_all(events, reader), state }
    }

    /// Checks that the aggregate has the commands and the events.
    pub(super) fn check(
        &self,
        node: &Node,
        commands: &BTreeMap<Name, DagProgram>,
        events: &BTreeMap<Name, DagProgram>,
        reader: &mut Reader<'_>,
    ) {
        let kinds = [("command", &self.commands, commands), ("event", &self.events, events)];
        for (kind, schemas, known) in kinds {
            for name in schemas.keys().filter(|name| !known.contains_key(*name)) {
                let help = closest(name.as_str(), known.keys().map(Name::as_str));
                let help = help.map(|close| format!("did you mean `{close}`?"));
                reader.error(node.span, format!("this aggregate has no {kind} `{name}`"), help);
            }
        }
    }
}

fn read_all(node: Option<&Node>, reader: &mut Reader<'_>) -> BTreeMap<Name, PayloadSchema> {
    let entries = node.map(|node| reader.entries(node)).unwrap_or_default();
    entries.iter().filter_map(|(key, value)| reader.key_name(key).zip(read_one(value, reader))).collect_tree()
}

/// Reads a schema, or the path of a file that has one.
fn read_one(node: &Node, reader: &mut Reader<'_>) -> Option<PayloadSchema> {
    let source = if let Yaml::Text(path) = &node.value {
        let file = reader.schema_files().get(path).cloned();
        if file.is_none() {
            let help = format!("write a schema, or the path of a file in the folder `{FOLDER}`");
            reader.error(node.span, format!("the application has no file `{path}`"), Some(help));
        }
        file?
    } else {
        node.to_json()
    };

    let schema = PayloadSchema::compile(source, reader.schema_files());
    let schema =
        schema.map_err(|message| reader.error(node.span, format!("invalid schema: {message}"), None)).ok()?;
    for (message, help) in schema.keywords_without_effect() {
        reader.warning(node.span, message, Some(help));
    }
    Some(schema)
}

/// Makes the references between files absolute. A file can name another one from its own folder (`seat.json`) or from the
/// application (`schemas/seat.json`). Otherwise the meaning would depend on whether a manifest or a file refers to it.
pub(super) fn resolve_references(files: &mut BTreeMap<String, Value>) {
    let paths: BTreeSet<String> = files.keys().cloned().collect_tree();
    for (path, root) in files {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let mut open = vec![root];
        while let Some(schema) = open.pop() {
            // References inside a schema with an `$id` are relative to that.
            let Some(fields) = schema.as_object_mut().filter(|fields| !fields.contains_key("$id")) else {
                continue;
            };
            if let Some(Value::String(address)) = fields.get_mut("$ref") {
                make_absolute(address, folder, &paths);
            }
            open.extend(inner_schemas(fields));
        }
    }
}

/// Rewrites a reference if it names exactly one file, either from the application or from `folder`.
fn make_absolute(address: &mut String, folder: &str, paths: &BTreeSet<String>) {
    let (file, fragment) = address.split_at(address.find('#').unwrap_or(address.len()));
    let beside = format!("{folder}/{}", file.trim_start_matches("./"));
    if let (Some(found), None) | (None, Some(found)) = (paths.get(file), paths.get(&beside)) {
        *address = format!("/{found}{fragment}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shop::shop_with;
    use serde_json::json;

    #[test]
    fn files_refer_to_each_other_in_both_ways_at_any_depth() {
        let rental = "{ aggregate: rental, initial_state: {}, schemas: { commands: { book: schemas/full.yaml } }, \
            commands: { book: { events: [{ type: booked }] } }, events: { booked: { state: {} } } }";
        for (first, second) in [("", ""), ("schemas/", "schemas/"), ("schemas/", ""), ("./", "schemas/")] {
            let full = format!("properties: {{ driver: {{ $ref: '{first}driver.yaml' }} }}");
            let driver = format!("allOf: [{{ $ref: '{second}address.yaml#/$defs/home' }}]");
            let app = shop_with(&[
                ("aggregates/rental.yaml", rental),
                ("schemas/full.yaml", &full),
                ("schemas/driver.yaml", &driver),
                ("schemas/address.yaml", "$defs: { home: { required: [city] } }"),
            ]);
            let rental = &app.aggregates[&"rental".parse().expect("a name")];
            let errors =
                rental.schemas.commands[&"book".parse().expect("a name")].errors(&json!({ "driver": {} }));
            assert_eq!(errors.iter().map(|error| &error.field).collect::<Vec<_>>(), ["payload.driver.city"]);
        }
    }

    #[test]
    fn misspelt_keywords_are_found_at_any_depth_and_names_of_fields_are_no_keywords() {
        let file = json!({ "maxLenght": 1, "items": { "$ref": "seat.json#" } });
        let schema = json!({
            "requird": ["n"],
            "x-note": 1,
            "const": { "free": 1 },
            "properties": { "n": { "anyOf": [{ "minimun": 1 }, { "$ref": "schemas/seat.json" }] } },
        });
        let schema =
            PayloadSchema::compile(schema, &[("schemas/seat.json".to_owned(), file)].into()).expect("valid");
        let found = schema.keywords_without_effect();
        let keywords: Vec<&str> = found.iter().filter_map(|(message, _)| message.split('`').nth(1)).collect();
        assert_eq!(keywords, ["maxLenght", "minimun", "requird"]);
    }
}

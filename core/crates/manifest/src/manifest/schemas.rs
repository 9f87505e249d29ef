//! The schemas of an aggregate's payloads.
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
//! ```

use crate::program::dag::DagProgram;
use crate::program::payload::PayloadSchema;
use crate::program::reader::{Fields, Reader};
use crate::source::suggest::closest;
use crate::source::yaml::{Node, Yaml};
use cloudlysis_machine::wire::id::Name;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The folder with schemas in files.
pub(super) const FOLDER: &str = "schemas";

/// The keywords of JSON Schema whose value is a schema, or a list of schemas.
const WITH_SCHEMAS: &str = "additionalItems additionalProperties allOf anyOf contains contentSchema else if items not oneOf \
    prefixItems propertyNames then unevaluatedItems unevaluatedProperties";
/// Those whose value has a schema for each name.
const WITH_NAMED_SCHEMAS: &str =
    "$defs definitions dependencies dependentSchemas patternProperties properties";
const WITH_VALUES: &str = "$anchor $comment $dynamicAnchor $dynamicRef $id $ref $schema $vocabulary const contentEncoding \
    contentMediaType default dependentRequired deprecated description enum examples exclusiveMaximum exclusiveMinimum format \
    maxContains maxItems maxLength maxProperties maximum minContains minItems minLength minProperties minimum multipleOf pattern \
    readOnly required title type uniqueItems writeOnly";

/// The schemas of payloads, by command and by event type.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct PayloadSchemas {
    pub commands: BTreeMap<Name, PayloadSchema>,
    pub events: BTreeMap<Name, PayloadSchema>,
}

impl PayloadSchemas {
    pub(super) fn read(node: Option<&Node>, reader: &mut Reader<'_>) -> Self {
        let Some(node) = node else { return Self::default() };
        let mut fields = Fields::of(node, "list of schemas", reader);
        let commands = fields.optional("commands");
        let events = fields.optional("events");
        fields.finish(reader);
        Self { commands: read_all(commands, reader), events: read_all(events, reader) }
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
    let mut schemas = BTreeMap::new();
    for (key, value) in node.map(|node| reader.entries(node)).unwrap_or_default() {
        let source = match &value.value {
            Yaml::Text(path) => match reader.schema_files().get(path) {
                Some(schema) => schema.clone(),
                None => {
                    let help = format!("write a schema, or the path of a file in the folder `{FOLDER}`");
                    reader.error(value.span, format!("the application has no file `{path}`"), Some(help));
                    continue;
                }
            },
            Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) | Yaml::List(_) | Yaml::Map(_) => {
                value.to_json()
            }
        };

        for keyword in unknown_keywords(&source, reader.schema_files()) {
            let help = closest(&keyword, keywords()).map(|close| format!("did you mean `{close}`?"));
            let message = format!("`{keyword}` is not a keyword of JSON Schema, so it checks nothing");
            reader.warning(value.span, message, help.or(Some("begin your own keywords with `x-`".into())));
        }

        match PayloadSchema::compile(source, reader.schema_files()) {
            Ok(schema) => schemas.extend(reader.key_name(key).map(|name| (name, schema))),
            Err(message) => reader.error(value.span, format!("invalid schema: {message}"), None),
        }
    }
    schemas
}

/// Makes the references between files absolute. A file can name another one from its own folder (`seat.json`) or from the
/// application (`schemas/seat.json`). Otherwise the meaning would depend on whether a manifest or a file refers to it.
pub(super) fn resolve_references(files: &mut BTreeMap<String, Value>) {
    let paths: BTreeSet<String> = files.keys().cloned().collect();
    for (path, root) in files {
        let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
        let mut open = vec![root];
        while let Some(schema) = open.pop() {
            let fields = match schema {
                Value::Array(schemas) => {
                    open.extend(schemas);
                    continue;
                }
                // References inside a schema with an `$id` are relative to that.
                Value::Object(fields) if !fields.contains_key("$id") => fields,
                Value::Object(_) | Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                    continue;
                }
            };

            for (keyword, value) in fields.iter_mut() {
                if is_in(WITH_SCHEMAS, keyword) {
                    open.push(value);
                } else if is_in(WITH_NAMED_SCHEMAS, keyword) {
                    open.extend(value.as_object_mut().into_iter().flat_map(|named| named.values_mut()));
                } else if let ("$ref", Value::String(address)) = (keyword.as_str(), value) {
                    make_absolute(address, folder, &paths);
                }
            }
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

fn is_in(keywords: &str, keyword: &str) -> bool {
    keywords.split_whitespace().any(|known| known == keyword)
}

fn keywords() -> impl Iterator<Item = &'static str> {
    [WITH_SCHEMAS, WITH_NAMED_SCHEMAS, WITH_VALUES].into_iter().flat_map(str::split_whitespace)
}

/// The unknown keywords in a schema and in the files that it uses. JSON Schema ignores them, so a typing mistake would turn
/// a check off.
fn unknown_keywords<'s>(schema: &'s Value, files: &'s BTreeMap<String, Value>) -> BTreeSet<String> {
    let mut open = vec![schema];
    let mut visited_paths = BTreeSet::new();
    let mut unknown = BTreeSet::new();
    while let Some(schema) = open.pop() {
        open.extend(schema.as_array().into_iter().flatten());
        for (keyword, value) in schema.as_object().into_iter().flatten() {
            let is_in = |keywords| is_in(keywords, keyword);
            if is_in(WITH_SCHEMAS) {
                open.push(value);
            } else if is_in(WITH_NAMED_SCHEMAS) {
                open.extend(value.as_object().into_iter().flat_map(|named| named.values()));
            } else if let ("$ref", Some(address)) = (keyword.as_str(), value.as_str()) {
                let path = address.split('#').next().unwrap_or_default().trim_start_matches('/');
                let file = files.get(path).or_else(|| files.get(&format!("{FOLDER}/{path}")));
                // Files can refer to each other, so each is visited once.
                if let Some(file) = file
                    && visited_paths.insert(path)
                {
                    open.push(file);
                }
            } else if !is_in(WITH_VALUES) && !keyword.starts_with("x-") {
                unknown.insert(keyword.clone());
            }
        }
    }
    unknown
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
        let file = json!({ "maxLenght": 1, "not": { "$ref": "seat.json#" } });
        let schema = json!({
            "requird": ["n"],
            "x-note": 1,
            "const": { "free": 1 },
            "properties": { "n": { "anyOf": [{ "minimun": 1 }, { "$ref": "schemas/seat.json" }] } },
        });
        let unknown = unknown_keywords(&schema, &[("schemas/seat.json".to_owned(), file)].into());
        assert_eq!(Vec::from_iter(unknown), ["maxLenght", "minimun", "requird"]);
    }
}

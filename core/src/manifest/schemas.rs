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

use super::reader::{Fields, Reader};
use super::suggest::closest;
use super::yaml::{Node, Yaml};
use crate::program::dag::DagProgram;
use crate::program::payload::PayloadSchema;
use crate::wire::id::Name;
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
        let (commands, events) = (fields.optional("commands"), fields.optional("events"));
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

fn keywords() -> impl Iterator<Item = &'static str> {
    [WITH_SCHEMAS, WITH_NAMED_SCHEMAS, WITH_VALUES].into_iter().flat_map(str::split_whitespace)
}

/// JSON Schema ignores unknown keywords, so a typing mistake would turn a check off. It includes the files that the schema uses.
fn unknown_keywords<'s>(schema: &'s Value, files: &'s BTreeMap<String, Value>) -> BTreeSet<String> {
    let (mut open, mut read, mut unknown) = (vec![schema], BTreeSet::new(), BTreeSet::new());
    while let Some(schema) = open.pop() {
        open.extend(schema.as_array().into_iter().flatten());
        for (keyword, value) in schema.as_object().into_iter().flatten() {
            let is_in = |list: &str| list.split_whitespace().any(|known| known == keyword);
            if is_in(WITH_SCHEMAS) {
                open.push(value);
            } else if is_in(WITH_NAMED_SCHEMAS) {
                open.extend(value.as_object().into_iter().flat_map(|named| named.values()));
            } else if let ("$ref", Some(address)) = (keyword.as_str(), value.as_str()) {
                let path = address.split('#').next().unwrap_or_default();
                let file = files.get(path).or_else(|| files.get(&format!("{FOLDER}/{path}")));
                open.extend(file.filter(|_| read.insert(path)));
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
    use serde_json::json;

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

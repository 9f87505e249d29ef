//! Converts the JSON Schemas of payloads into components of an OpenAPI document.
//!
//! ```text
//! {"$ref": "schemas/guest.json"}        ─► {"allOf": [{"$ref": "#/components/schemas/Guest"}]}
//! {"$ref": "#/$defs/room"}              ─► … /BookStayPayloadRoom
//! ```
//!
//! - Each target of a `$ref` becomes a component, because many generators of clients find schemas only there.
//! - Only keywords with the same meaning in OpenAPI are copied. `title` is not: generators use it as the name of a type, and
//!   it need not be unique.
//! - Some schemas cannot be converted: those with `$dynamicRef`, references to an `$anchor`, an `$id` inside, or keywords of
//!   old drafts. They become a component that accepts any JSON. The aggregate still checks the payload.

use super::names::{Names, component};
use super::responses::schema as reference_to;
use cloudlysis_core::CollectTree;
use cloudlysis_core::program::payload::PayloadSchema;
use reqwest::Url;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The base of the addresses of schemas. They exist only in memory.
const BASE: &str = "app:///";

/// Keywords whose values are no schemas.
const DATA: [&str; 29] = [
    "const",
    "contentEncoding",
    "contentMediaType",
    "default",
    "dependentRequired",
    "deprecated",
    "description",
    "enum",
    "examples",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "format",
    "maxContains",
    "maxItems",
    "maxLength",
    "maxProperties",
    "maximum",
    "minContains",
    "minItems",
    "minLength",
    "minProperties",
    "minimum",
    "multipleOf",
    "pattern",
    "readOnly",
    "required",
    "type",
    "uniqueItems",
    "writeOnly",
];
/// Keywords whose value is a schema.
const ONE: [&str; 11] = [
    "additionalProperties",
    "contains",
    "contentSchema",
    "else",
    "if",
    "items",
    "not",
    "propertyNames",
    "then",
    "unevaluatedItems",
    "unevaluatedProperties",
];
/// Keywords whose value is a list of schemas.
const LIST: [&str; 4] = ["allOf", "anyOf", "oneOf", "prefixItems"];
/// Keywords whose value has a schema for each name.
const NAMED: [&str; 3] = ["dependentSchemas", "patternProperties", "properties"];
/// Keywords that cannot be converted.
const UNSUPPORTED: [&str; 4] = ["$dynamicRef", "$recursiveRef", "additionalItems", "dependencies"];

/// The schema cannot be expressed in OpenAPI.
#[derive(Debug)]
struct Unsupported;

/// A file with a schema, or the schema of a payload.
#[derive(Clone, Debug)]
struct Source<'a> {
    /// Differs for all sources.
    id: String,
    /// References are relative to it.
    address: Url,
    root: &'a Value,
    /// The name of the component for the whole source.
    name: String,
}

impl Source<'_> {
    /// Whether the source has a draft in which `$ref` replaces all other keywords of its schema.
    fn is_old_draft(&self) -> bool {
        self.root.get("$schema").and_then(Value::as_str).is_some_and(|draft| draft.contains("/draft-0"))
    }
}

/// A schema that becomes a component.
#[derive(Debug)]
struct Target<'a> {
    component: String,
    source: Source<'a>,
    schema: &'a Value,
}

/// The schemas among the components of a document.
#[derive(Debug)]
pub(super) struct Components<'a> {
    schemas: Map<String, Value>,
    names: Names,
    /// The schemas in files, by address.
    files: BTreeMap<String, Source<'a>>,
    /// The components of the targets of references, by the id of their source and their JSON pointer.
    known: BTreeMap<(String, String), String>,
    /// The components that are not converted yet.
    waiting: Vec<Target<'a>>,
}

impl<'a> Components<'a> {
    /// Begins with these schemas. `files` are the schemas in files, by path.
    pub(super) fn new(files: &'a BTreeMap<String, Value>, schemas: Map<String, Value>) -> Self {
        let mut names = Names::default();

        // Reserve the names of the given schemas, so that later ones get a number.
        for name in schemas.keys() {
            names.unique(name);
        }

        let files = files.iter().filter_map(|(path, root)| {
            let address = address(path)?;
            let file = path.rsplit('/').next().unwrap_or(path);
            let name = component(&[file.rsplit_once('.').map_or(file, |(stem, _)| stem)]);
            let name = if name.is_empty() { "Schema".to_owned() } else { name };
            Some((address.to_string(), Source { id: path.clone(), address, root, name }))
        });
        Self { schemas, names, files: files.collect_tree(), known: BTreeMap::new(), waiting: Vec::new() }
    }

    /// Adds a schema, and returns its name.
    pub(super) fn add(&mut self, name: &str, schema: Value) -> String {
        let name = self.names.unique(name);
        self.schemas.insert(name.clone(), schema);
        name
    }

    /// Adds the schema of a payload, and returns a reference to it.
    pub(super) fn payload(&mut self, name: &str, schema: &'a Value) -> Value {
        let Some(address) = address("payload") else { return json!({}) };
        let name = self.names.unique(name);
        let source = Source { id: format!("payload {name}"), address, root: schema, name };
        // A schema that is only a reference needs no component of its own.
        let target = only_reference(schema).filter(|target| !target.starts_with('#'));
        if let Some(Ok(reference)) = target.map(|target| self.refer(&source, target)) {
            return reference;
        }
        let component = source.name.clone();
        self.convert_later(component, source, String::new(), schema)
    }

    /// Converts the remaining schemas, and returns all.
    pub(super) fn finish(mut self) -> Map<String, Value> {
        while let Some(Target { component, source, schema }) = self.waiting.pop() {
            let converted = self.convert(&source, schema).unwrap_or_else(|Unsupported| {
                json!({ "description": "Any JSON: OpenAPI cannot express the schema of this payload." })
            });
            self.schemas.insert(component, converted);
        }
        self.schemas
    }

    /// Queues a schema for [`finish`](Self::finish), and returns a reference to its component. The component is known from
    /// now on, so a schema can refer to itself.
    fn convert_later(
        &mut self,
        component: String,
        source: Source<'a>,
        pointer: String,
        schema: &'a Value,
    ) -> Value {
        let reference = reference_to(&component);
        self.known.insert((source.id.clone(), pointer), component.clone());
        self.waiting.push(Target { component, source, schema });
        reference
    }

    /// Converts a `$ref` in this source.
    fn refer(&mut self, source: &Source<'a>, reference: &str) -> Result<Value, Unsupported> {
        let mut address = source.address.join(reference).map_err(|_| Unsupported)?;
        let pointer = percent_decoded(address.fragment().unwrap_or_default()).ok_or(Unsupported)?;
        address.set_fragment(None);
        let source = if address == source.address { Some(source) } else { self.files.get(address.as_str()) };
        let source = source.ok_or(Unsupported)?.clone();

        if let Some(known) = self.known.get(&(source.id.clone(), pointer.clone())) {
            return Ok(reference_to(known));
        }
        let schema = source.root.pointer(&pointer).ok_or(Unsupported)?;
        let last = pointer.rsplit('/').next().unwrap_or_default();
        let component = self.names.unique(&component(&[&source.name, last]));
        Ok(self.convert_later(component, source, pointer, schema))
    }

    /// Converts a schema and those inside it. The targets of its references are queued.
    fn convert(&mut self, source: &Source<'a>, schema: &'a Value) -> Result<Value, Unsupported> {
        let fields = match schema {
            Value::Object(fields) => fields,
            // Generators of clients do not know these short forms.
            Value::Bool(true) => return Ok(json!({})),
            Value::Bool(false) => return Ok(json!({ "not": {} })),
            Value::Null | Value::Number(_) | Value::String(_) | Value::Array(_) => return Err(Unsupported),
        };
        let has_own_id = fields.contains_key("$id") && !std::ptr::eq(schema, source.root);
        if has_own_id || UNSUPPORTED.iter().any(|keyword| fields.contains_key(*keyword)) {
            return Err(Unsupported);
        }

        let reference = fields.get("$ref").and_then(Value::as_str);
        let reference = reference.map(|reference| self.refer(source, reference)).transpose()?;
        if let Some(reference) = &reference
            && (fields.len() == 1 || source.is_old_draft())
        {
            return Ok(reference.clone());
        }

        let mut out = Map::new();
        for (keyword, value) in fields {
            if let Some((keyword, value)) = self.convert_keyword(source, keyword, value)? {
                out.insert(keyword.to_owned(), value);
            }
        }

        // A reference beside other keywords moves into `allOf`.
        if let Some(reference) = reference {
            let all = out.entry("allOf").or_insert_with(|| json!([]));
            all.as_array_mut().ok_or(Unsupported)?.insert(0, reference);
        }

        // Generators of clients need the type of the items, and validators refuse a default that is not valid.
        if has_type(&out, "array") && !out.contains_key("prefixItems") {
            out.entry("items").or_insert_with(|| json!({}));
        }
        if let Some(default) = out.remove("default")
            && is_valid(&default, &out)
        {
            out.insert("default".to_owned(), default);
        }
        Ok(Value::Object(out))
    }

    /// The keyword and its value in OpenAPI. `None` if the keyword is omitted.
    fn convert_keyword(
        &mut self,
        source: &Source<'a>,
        keyword: &'a str,
        value: &'a Value,
    ) -> Result<Option<(&'a str, Value)>, Unsupported> {
        Ok(Some(match (keyword, value) {
            // A boolean is a keyword of draft 4.
            ("exclusiveMinimum" | "exclusiveMaximum", Value::Bool(_)) => return Err(Unsupported),
            ("additionalProperties", Value::Bool(_)) => (keyword, value.clone()),
            // An `enum` with one value means the same as `const`. A list in `items` is the old form of `prefixItems`.
            ("const", Value::Object(_) | Value::Array(_)) => ("enum", json!([value])),
            ("items", Value::Array(items)) => ("prefixItems", self.convert_all(source, items)?),
            (_, Value::Array(schemas)) if LIST.contains(&keyword) => {
                (keyword, self.convert_all(source, schemas)?)
            }
            (_, Value::Object(schemas)) if NAMED.contains(&keyword) => {
                let convert =
                    |(name, schema): (&String, _)| Ok((name.clone(), self.convert(source, schema)?));
                (keyword, Value::Object(schemas.iter().map(convert).try_collect_tree()?))
            }
            _ if ONE.contains(&keyword) => (keyword, self.convert(source, value)?),
            _ if DATA.contains(&keyword) => (keyword, value.clone()),
            _ => return Ok(None),
        }))
    }

    fn convert_all(&mut self, source: &Source<'a>, schemas: &'a [Value]) -> Result<Value, Unsupported> {
        schemas.iter().map(|schema| self.convert(source, schema)).collect::<Result<_, _>>()
    }
}

fn address(path: &str) -> Option<Url> {
    Url::parse(BASE).ok()?.join(path).ok()
}

/// The reference in a schema that has no other keywords, except for remarks.
fn only_reference(schema: &Value) -> Option<&str> {
    let is_remark = |keyword: &String| matches!(keyword.as_str(), "$ref" | "$schema" | "$comment" | "title");
    let fields = schema.as_object().filter(|fields| fields.keys().all(is_remark))?;
    fields.get("$ref")?.as_str()
}

fn has_type(schema: &Map<String, Value>, wanted: &str) -> bool {
    match schema.get("type") {
        Some(Value::Array(types)) => types.iter().any(|kind| kind == wanted),
        kind => kind.is_some_and(|kind| kind == wanted),
    }
}

/// Whether a value matches a schema. A schema with references counts as not matching.
fn is_valid(value: &Value, schema: &Map<String, Value>) -> bool {
    let schema = PayloadSchema::compile(Value::Object(schema.clone()), &BTreeMap::new());
    schema.is_ok_and(|schema| schema.errors(value).is_empty())
}

/// Decodes the `%XX` escapes in the fragment of a reference. `None` if one is malformed, or the result is not UTF-8.
fn percent_decoded(text: &str) -> Option<String> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        decoded.push(match byte {
            b'%' => {
                let digits = [bytes.next()?, bytes.next()?];
                u8::from_str_radix(std::str::from_utf8(&digits).ok()?, 16).ok()?
            }
            other => other,
        });
    }
    String::from_utf8(decoded).ok()
}

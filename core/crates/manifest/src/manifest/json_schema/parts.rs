//! The parts of which the schemas of manifests consist: fields, objects and common types.
//!
//! `${var:NAME}` can stand in every text of a manifest, so types with a fixed set of texts also accept it.

use cloudlysis_machine::CollectTree;
use serde_json::{Map, Value, json};

/// The text of a variable, which is replaced before a manifest is read.
const VARIABLE: &str = r"\$\{var:";
const NAME: &str = "[A-Za-z][A-Za-z0-9_-]{0,63}";

/// A field of an object.
pub(super) struct Field {
    pub(super) name: &'static str,
    is_required: bool,
    schema: Value,
}

impl Field {
    /// The same field, which can also be a string.
    pub(super) fn or_string(mut self) -> Self {
        let description = self.schema.as_object_mut().and_then(|schema| schema.remove("description"));
        self.schema = string_or(text(), self.schema);
        self.schema["description"] = description.unwrap_or_default();
        self
    }
}

/// A field, with the texts of its row in `docs/reference/manifests.md`.
pub(super) fn field(name: &'static str, default: &str, text: &str, mut schema: Value) -> Field {
    schema["description"] = json!(described(default, text));
    if let Some(value) = default_value(default) {
        schema["default"] = value;
    }
    Field { name, is_required: default == "required", schema }
}

/// The earlier name of a field, which is still accepted.
pub(super) fn alias(name: &'static str, current: &str, mut schema: Value) -> Field {
    schema["deprecationMessage"] = json!(format!("Write `{current}`."));
    field(name, "", &format!("the earlier name of `{current}`"), schema)
}

/// The description of a field: what it means, and its default.
pub(in crate::manifest) fn described(default: &str, text: &str) -> String {
    let mut letters = text.chars();
    let text: String = letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect();
    match default {
        "" | "required" => format!("{text}."),
        default => format!("{text}. Default: {default}."),
    }
}

/// The value of a default that is a number or a name. Other defaults are only described.
fn default_value(default: &str) -> Option<Value> {
    if let Ok(number) = default.parse::<u64>() {
        return Some(json!(number));
    }
    let value = default.strip_prefix('`')?.strip_suffix('`')?;
    value.chars().all(|c| c.is_ascii_alphanumeric() || c == '_').then(|| json!(value))
}

/// An object with only these fields. The title is the one that error messages of `validate` use.
pub(super) fn object(title: &str, fields: Vec<Field>) -> Value {
    let required: Vec<&str> =
        fields.iter().filter(|field| field.is_required).map(|field| field.name).collect();
    let properties: Map<String, Value> =
        fields.into_iter().map(|field| (field.name.to_owned(), field.schema)).collect_tree();
    let mut object =
        json!({ "type": "object", "title": title, "properties": properties, "additionalProperties": false });
    if !required.is_empty() {
        object["required"] = json!(required);
    }
    object
}

/// Adds that exactly one of these fields must exist.
pub(super) fn with_one_of(mut object: Value, names: &[&str]) -> Value {
    object["oneOf"] = names.iter().map(|name| json!({ "required": [name] })).collect();
    object
}

/// An object whose keys are names.
pub(super) fn by_name(value: Value) -> Value {
    by_key(&format!("^{NAME}$"), value)
}

/// An object whose keys have the form `NAME.NAME`. A key can list several, with commas.
pub(super) fn by_trigger(value: Value) -> Value {
    by_key(&format!(r"^{NAME}\.{NAME}(\s*,\s*{NAME}\.{NAME})*$"), value)
}

/// An object whose keys have the form `NAME` or `NAME.NAME`.
pub(super) fn by_type_or_event(value: Value) -> Value {
    by_key(&format!(r"^{NAME}(\.{NAME})?$"), value)
}

/// The first schema for a string, and the second one for other values.
pub(super) fn string_or(string: Value, other: Value) -> Value {
    json!({ "if": { "type": "string" }, "then": string, "else": other })
}

fn by_key(pattern: &str, value: Value) -> Value {
    json!({ "type": "object", "propertyNames": { "pattern": pattern }, "additionalProperties": value })
}

pub(super) fn reference(definition: &str) -> Value {
    json!({ "$ref": format!("#/definitions/{definition}") })
}

pub(super) fn list(item: Value) -> Value {
    json!({ "type": "array", "items": item })
}

pub(super) fn text() -> Value {
    json!({ "type": "string" })
}

pub(super) fn name() -> Value {
    json!({ "type": "string", "pattern": format!("^{NAME}$|{VARIABLE}") })
}

/// One of these texts.
pub(super) fn choice(texts: &[&str]) -> Value {
    json!({ "anyOf": [{ "type": "string", "enum": texts }, { "type": "string", "pattern": VARIABLE }] })
}

pub(super) fn whole(min: u64, max: u64) -> Value {
    json!({ "type": "integer", "minimum": min, "maximum": max })
}

/// Any JSON. Texts that begin with `=` are expressions.
pub(super) fn value() -> Value {
    json!({})
}

/// A value that is always an expression, with or without `=`.
pub(super) fn expression() -> Value {
    json!({ "type": ["string", "boolean", "number"] })
}

/// An object, or an expression that gives one.
pub(super) fn object_or_expression() -> Value {
    json!({ "type": ["object", "string"] })
}

/// Adds examples.
pub(super) fn such_as<const N: usize>(mut schema: Value, examples: [Value; N]) -> Value {
    schema["examples"] = json!(examples.as_slice());
    schema
}

//! What the JSON Schema of manifests says about a place. All alternatives count, and a list stands for its items.

use cloudlysis_core::manifest::json_schema::{FileKind, schema_of};
use cloudlysis_core::program::payload::FORMATS;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

static DOCUMENTS: LazyLock<BTreeMap<&str, Value>> =
    LazyLock::new(|| FileKind::ALL.map(|kind| (kind.as_str(), schema_of(kind))).into());

/// The usual keywords of a JSON Schema that stands in a manifest.
static INLINE_SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    let nested = json!({ "type": INLINE_TYPES });
    json!({ "properties": {
        "type": { "enum": ["object", "array", "string", "integer", "number", "boolean"] },
        "format": { "enum": Vec::from_iter(FORMATS.split_whitespace()) },
        "properties": { "additionalProperties": nested }, "additionalProperties": nested, "items": nested,
        "required": {}, "enum": {}, "pattern": {}, "description": {},
        "minimum": {}, "maximum": {}, "minLength": {}, "maxLength": {}, "minItems": {}, "maxItems": {},
    } })
});
/// Only such a field has these types.
const INLINE_TYPES: [&str; 3] = ["object", "string", "boolean"];

pub(crate) struct Schema(Vec<&'static Value>);

impl Schema {
    pub(crate) fn at(kind: FileKind, keys: &[&str]) -> Self {
        let document = &DOCUMENTS[kind.as_str()];
        let mut found = alternatives(document, document);
        for key in keys {
            let values = found
                .iter()
                .map(|object| object["properties"].get(key).unwrap_or(&object["additionalProperties"]));
            found = values.flat_map(|value| alternatives(value, document)).collect();
        }
        Self(found)
    }

    /// It is unknown inside a payload, for example.
    pub(crate) const fn is_known(&self) -> bool {
        !self.0.is_empty()
    }

    /// Whether a string is an expression even without `=`.
    pub(crate) fn is_expression(&self) -> bool {
        self.0.iter().any(|schema| schema["type"] == json!(["string", "boolean", "number"]))
    }

    pub(crate) fn description(&self) -> Option<&'static str> {
        self.0.iter().find_map(|schema| schema["description"].as_str())
    }

    /// With their descriptions. Earlier names are left out.
    pub(crate) fn fields(&self) -> BTreeMap<&'static str, &'static str> {
        let fields = self.0.iter().filter_map(|schema| schema["properties"].as_object()).flatten();
        let current = fields.filter(|(_, field)| field.get("deprecationMessage").is_none());
        current
            .map(|(name, field)| (name.as_str(), field["description"].as_str().unwrap_or_default()))
            .collect()
    }

    pub(crate) fn choices(&self) -> Vec<&'static str> {
        if self.0.iter().any(|schema| schema["type"] == "boolean") {
            return vec!["true", "false"];
        }
        self.0
            .iter()
            .filter_map(|schema| schema["enum"].as_array())
            .flatten()
            .filter_map(Value::as_str)
            .collect()
    }
}

fn alternatives(schema: &'static Value, document: &'static Value) -> Vec<&'static Value> {
    let mut found: Vec<&Value> = Vec::new();
    let mut pending = vec![schema];
    while let Some(schema) = pending.pop() {
        if !schema.is_object() || found.iter().any(|known| std::ptr::eq(*known, schema)) {
            continue;
        }

        found.push(schema);
        pending.extend((schema["type"] == json!(INLINE_TYPES)).then_some(&*INLINE_SCHEMA));
        pending.extend(
            schema["$ref"].as_str().and_then(|pointer| document.pointer(pointer.trim_start_matches('#'))),
        );
        pending.extend(["then", "else", "items"].map(|keyword| &schema[keyword]));
        pending.extend(
            ["anyOf", "oneOf"].into_iter().filter_map(|keyword| schema[keyword].as_array()).flatten(),
        );
    }
    found
}

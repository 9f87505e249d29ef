//! Schemas of payloads: JSON Schema, draft 2020-12.
//!
//! A command whose payload does not match its schema is refused with a list of all wrong fields. An event whose payload does
//! not match is an error of the program that made it. Schemas can refer to each other by the paths of their files
//! (`schemas/address.json`); nothing is loaded from elsewhere.

use super::fields::KnownFields;
use boon::{Compiler, Draft, ErrorKind, SchemaIndex, Schemas, UrlLoader, ValidationError};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;
use std::sync::Arc;

/// The maximum number of wrong fields that are reported together.
const ERRORS_MAX: usize = 50;
/// The base of the addresses of schemas. They exist only in memory.
const BASE: &str = "app:///";

/// A field of a payload that is wrong, and why.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct FieldError {
    /// The path, such as `payload.rooms[0].number`.
    pub field: String,
    pub message: String,
}

/// The schema of a payload.
#[derive(Clone)]
pub struct PayloadSchema {
    /// The schema as it is written.
    pub source: Value,
    compiled: Arc<(Schemas, SchemaIndex)>,
}

impl PartialEq for PayloadSchema {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl fmt::Debug for PayloadSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PayloadSchema").finish_non_exhaustive()
    }
}

/// Refuses to load schemas from outside the application.
struct NoLoader;

impl UrlLoader for NoLoader {
    fn load(&self, url: &str) -> Result<Value, Box<dyn Error>> {
        let file = url.strip_prefix(BASE).unwrap_or(url);
        Err(format!("the application has no schema `{file}`").into())
    }
}

impl PayloadSchema {
    /// Compiles a schema. `files` are the schemas in files, by path.
    ///
    /// # Errors
    /// The reason why the schema is invalid.
    pub fn compile(source: Value, files: &BTreeMap<String, Value>) -> Result<Self, String> {
        let mut compiler = Compiler::new();
        compiler.set_default_draft(Draft::V2020_12);
        compiler.enable_format_assertions();
        compiler.use_loader(Box::new(NoLoader));

        let mut add = |path: &str, schema: &Value| {
            compiler
                .add_resource(&format!("{BASE}{path}"), schema.clone())
                .map_err(|error| format!("{error:#}"))
        };
        files.iter().try_for_each(|(path, schema)| add(path, schema))?;
        add("payload", &source)?;

        let mut schemas = Schemas::new();
        let index = compiler.compile(&format!("{BASE}payload"), &mut schemas);
        let index = index.map_err(|error| format!("{error:#}").replace(BASE, ""))?;
        Ok(Self { source, compiled: Arc::new((schemas, index)) })
    }

    /// All wrong fields of a payload, in order.
    #[must_use]
    pub fn errors(&self, payload: &Value) -> Vec<FieldError> {
        let (schemas, index) = &*self.compiled;
        let Err(error) = schemas.validate(payload, *index) else { return Vec::new() };
        let mut errors = BTreeSet::new();
        collect(&error, &mut errors);
        errors.into_iter().take(ERRORS_MAX).collect()
    }

    /// The fields that the schema describes, if all of them are in its `properties`.
    #[must_use]
    pub fn fields(&self) -> KnownFields {
        // With these keywords, a schema can describe fields outside its `properties`.
        const FURTHER: [&str; 11] = [
            "$dynamicRef",
            "$ref",
            "additionalProperties",
            "allOf",
            "anyOf",
            "dependentSchemas",
            "else",
            "oneOf",
            "patternProperties",
            "then",
            "unevaluatedProperties",
        ];

        let describes_others =
            |keyword: &&str| self.source.get(*keyword).is_some_and(|value| value != &Value::Bool(false));
        match self.source.get("properties").and_then(Value::as_object) {
            Some(properties) if !FURTHER.iter().any(describes_others) => {
                KnownFields::named(&properties.keys().map(String::as_str).collect::<Vec<_>>())
            }
            Some(_) | None => KnownFields::Any,
        }
    }
}

/// The path of a JSON pointer, as expressions write it.
fn path(pointer: &str) -> String {
    let mut out = "payload".to_owned();
    for part in pointer.split('/').skip(1) {
        // A JSON pointer writes `/` as `~1`, and `~` as `~0`.
        let part = part.replace("~1", "/").replace("~0", "~");
        if part.bytes().all(|byte| byte.is_ascii_digit()) && !part.is_empty() {
            out.push_str(&format!("[{part}]"));
        } else {
            out.push_str(&format!(".{part}"));
        }
    }
    out
}

/// Adds one entry for each wrong field in a tree of validation errors.
#[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds describe themselves")]
fn collect(error: &ValidationError<'_, '_>, out: &mut BTreeSet<FieldError>) {
    let field = path(&error.instance_location.to_string());
    let mut add =
        |field: String, message: &str| out.insert(FieldError { field, message: message.to_owned() });
    match &error.kind {
        ErrorKind::Required { want } => {
            for name in want {
                add(format!("{field}.{name}"), "it is missing");
            }
        }
        ErrorKind::AdditionalProperties { got } => {
            for name in got {
                add(format!("{field}.{name}"), "there is no such field");
            }
        }
        // The parts of an alternative that did not match would say too much.
        kind @ (ErrorKind::AnyOf | ErrorKind::OneOf(_)) => {
            add(field, &kind.to_string());
        }
        _ if !error.causes.is_empty() => error.causes.iter().for_each(|cause| collect(cause, out)),
        kind => {
            add(field, &kind.to_string());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn all_wrong_fields_are_reported() {
        let files = BTreeMap::from([(
            "schemas/guest.json".to_owned(),
            json!({ "type": "object", "required": ["name"] }),
        )]);
        let schema = json!({
            "type": "object",
            "required": ["room", "nights"],
            "properties": {
                "room": { "type": "string" },
                "nights": { "type": "integer", "minimum": 1 },
                "from": { "type": "string", "format": "date" },
                "guests": { "type": "array", "items": { "$ref": "schemas/guest.json" } },
            },
            "additionalProperties": false,
        });
        let schema = PayloadSchema::compile(schema, &files).expect("a schema");
        let payload = json!({ "nights": 0, "from": "soon", "guests": [{ "name": "A" }, {}], "nigths": 1 });
        let errors = schema.errors(&payload);
        let fields: Vec<&str> = errors.iter().map(|error| error.field.as_str()).collect();
        let expected =
            ["payload.from", "payload.guests[1].name", "payload.nights", "payload.nigths", "payload.room"];
        assert_eq!(fields, expected, "{errors:?}");
        assert_eq!(schema.errors(&json!({ "room": "r", "nights": 2 })), []);
        assert!(schema.fields().missing(&["payload".to_owned(), "night".to_owned()]).is_some());
    }

    #[test]
    fn an_invalid_schema_is_an_error() {
        let compile = |schema: Value| PayloadSchema::compile(schema, &BTreeMap::new()).expect_err("invalid");
        assert!(
            compile(json!({ "type": "text" })).contains("type"),
            "{}",
            compile(json!({ "type": "text" }))
        );
        let missing = compile(json!({ "$ref": "schemas/x.json" }));
        assert!(missing.contains("no schema `schemas/x.json`"), "{missing}");
        assert!(compile(json!({ "$ref": "https://example.com/x.json" })).contains("no schema"));
    }
}

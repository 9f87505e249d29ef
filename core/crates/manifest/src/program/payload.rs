//! Schemas of payloads, states and rows: JSON Schema, draft 2020-12.
//!
//! A command whose payload does not match its schema is refused with a list of all wrong fields. An event whose payload does
//! not match is an error of the program that made it. Schemas can refer to each other by the paths of their files
//! (`schemas/address.json`); nothing is loaded from elsewhere.

mod errors;
mod exact;
mod integers;
pub(crate) mod keywords;
pub mod limits;
mod types;

pub use keywords::FORMATS;

use super::ProgramError;
use super::opaque::Opaque;
use crate::cel::{Message, Quoting, Type};
use crate::source::suggest::closest;
use boon::{Compiler, Draft, SchemaIndex, Schemas, UrlLoader};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt;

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
    compiled: Opaque<Compiled>,
}

struct Compiled {
    schemas: Schemas,
    index: SchemaIndex,
    rules: exact::Rules,
    /// The schema files that it uses, by path.
    files: BTreeMap<String, Value>,
    described: Type,
}

impl PartialEq for PayloadSchema {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source && self.files() == other.files()
    }
}

impl fmt::Debug for PayloadSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PayloadSchema").finish_non_exhaustive()
    }
}

/// Refuses to load schemas from outside the application. It has the paths of those inside.
struct NoLoader(Vec<String>);

impl UrlLoader for NoLoader {
    fn load(&self, url: &str) -> Result<Value, Box<dyn Error>> {
        let file = url.strip_prefix(BASE).unwrap_or(url);
        let paths = || self.0.iter().map(String::as_str);
        let close =
            paths().find(|path| path.ends_with(&format!("/{file}"))).or_else(|| closest(file, paths()));

        let proposal = close.map(|path| format!("; did you mean `{path}`?")).unwrap_or_default();
        Err(format!("the application has no schema `{file}`{proposal}").into())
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
        compiler.use_loader(Box::new(NoLoader(files.keys().cloned().collect())));
        exact::register_formats(&mut compiler);

        let used = keywords::used_files(&source, files);
        let has_decimals = used.values().chain([&source]).any(exact::has_decimals);

        let mut rules = exact::Rules::default();
        let mut add = |path: &str, schema: &Value, is_used: bool| {
            let mut schema = schema.clone();
            let extracted = rules.extract(&mut schema, has_decimals);
            if is_used {
                extracted?;
            }
            compiler.add_resource(&format!("{BASE}{path}"), schema).map_err(|error| format!("{error:#}"))
        };
        add("payload", &source, true)?;
        used.iter().try_for_each(|(path, schema)| add(path, schema, true))?;

        // A reference by `$id` can reach these too.
        let mut others = files.iter().filter(|(path, _)| !used.contains_key(*path));
        others.try_for_each(|(path, schema)| add(path, schema, false))?;

        let mut schemas = Schemas::new();
        let index = compiler.compile(&format!("{BASE}payload"), &mut schemas);
        let index = index.map_err(|error| format!("{error:#}").replace(BASE, ""))?;

        let described = types::type_of(&source, files);
        Ok(Self { source, compiled: Opaque::new(Compiled { schemas, index, rules, files: used, described }) })
    }

    /// All wrong fields of a payload, in order.
    #[must_use]
    pub fn errors(&self, payload: &Value) -> Vec<FieldError> {
        self.errors_hiding(payload, &|_| false)
    }

    /// The same without the values in some top fields. `is_hidden` gets `None` for the whole payload.
    #[must_use]
    pub fn errors_hiding(
        &self,
        payload: &Value,
        is_hidden: &dyn Fn(Option<&str>) -> bool,
    ) -> Vec<FieldError> {
        self.errors_in("payload", payload, is_hidden)
    }

    /// The paths of the fields begin with `name`.
    fn errors_in(
        &self,
        name: &str,
        value: &Value,
        is_hidden: &dyn Fn(Option<&str>) -> bool,
    ) -> Vec<FieldError> {
        let Compiled { schemas, index, rules, .. } = &*self.compiled;
        rules.make_current();
        let Err(error) = schemas.validate(value, *index) else { return Vec::new() };

        let sources = self.files().values().chain([&self.source]);
        errors::of(&error, name, sources, is_hidden).into_iter().take(ERRORS_MAX).collect()
    }

    /// Says which fields of a value with this name are wrong, if any are.
    pub(crate) fn mismatch(&self, name: &str, value: &Value) -> Option<Message> {
        let fields = |quoting: Quoting| {
            let errors = self.errors_in(name, value, &|_| quoting == Quoting::Hidden);
            Vec::from_iter(errors.iter().map(|error| format!("`{}`: {}", error.field, error.message)))
        };
        let describe =
            |quoting| format!("`{name}` does not match its schema: {}", fields(quoting).join("; "));
        (!fields(Quoting::Shown).is_empty()).then(|| Message::quoting(describe))
    }

    /// Checks a state or a row that a program has made.
    ///
    /// # Errors
    /// [`ProgramError::Output`] with all wrong fields.
    pub fn check(&self, name: &str, value: &Value) -> Result<(), ProgramError> {
        self.mismatch(name, value).map_or(Ok(()), |detail| Err(ProgramError::output(detail)))
    }

    /// The type of the values that it accepts.
    #[must_use]
    pub fn described(&self) -> &Type {
        &self.compiled.described
    }

    /// The schema files that it uses, by path.
    pub(crate) fn files(&self) -> &BTreeMap<String, Value> {
        &self.compiled.files
    }

    /// A message and a help for each keyword that checks nothing, also in the files that it uses.
    pub(crate) fn keywords_without_effect(&self) -> BTreeSet<(String, String)> {
        keywords::without_effect(self.files().values().chain([&self.source]))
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
    }

    #[test]
    fn bounds_apply_to_a_decimal_that_is_declared_elsewhere() {
        let files = BTreeMap::from([(
            "schemas/money.json".to_owned(),
            json!({ "type": "string", "format": "decimal" }),
        )]);
        for schema in [
            json!({ "$ref": "schemas/money.json", "minimum": 0 }),
            json!({ "allOf": [{ "$ref": "schemas/money.json" }, { "minimum": 0 }] }),
            json!({ "anyOf": [{ "$ref": "schemas/money.json" }, { "type": "null" }], "minimum": 0 }),
            json!({ "$ref": "schemas/money.json", "not": { "maximum": 0 } }),
        ] {
            let compiled = PayloadSchema::compile(schema.clone(), &files).expect("a schema");
            assert_eq!(compiled.errors(&json!("5")), [], "{schema}");
            assert_ne!(compiled.errors(&json!("-5")), [], "{schema}");
        }
    }

    #[test]
    fn bounds_that_cannot_be_checked_are_an_error() {
        let compile = |count: u32| {
            let parts = (0..count).map(|maximum| json!({ "format": "decimal", "maximum": maximum }));
            PayloadSchema::compile(json!({ "prefixItems": Vec::from_iter(parts) }), &BTreeMap::new())
        };
        assert!(compile(64).is_ok());
        assert!(compile(65).is_err_and(|error| error.contains("more than 64")));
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

//! The keywords of a schema that limit values, and that no type shows. A plan compares those of two versions.
//!
//! References are not followed. Each is a limit itself, and each file that the schema uses is read once.

use super::PayloadSchema;
use super::keywords::is_in;
use serde_json::Value;
use std::collections::BTreeSet;

/// Those with schemas inside are compared as a whole.
const LIMITING: &str = "$dynamicRef $ref additionalProperties anyOf const contains dependencies dependentRequired dependentSchemas \
    else enum exclusiveMaximum exclusiveMinimum format if maxContains maxItems maxLength maxProperties maximum minContains minItems \
    minLength minProperties minimum multipleOf not oneOf pattern patternProperties prefixItems propertyNames then unevaluatedItems \
    unevaluatedProperties uniqueItems";

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Limit<'s> {
    /// Such as `payload.rooms[].beds`, or the same inside a file.
    pub path: String,
    pub keyword: &'s str,
    argument: &'s Value,
}

impl Limit<'_> {
    /// Whether it certainly allows all values that an earlier limit has allowed.
    fn allows_all_of(&self, earlier: &Self) -> bool {
        if (&self.path, self.keyword) != (&earlier.path, earlier.keyword) {
            return false;
        }

        match (self.argument, earlier.argument) {
            (own, before) if own == before => true,
            (Value::Array(own), Value::Array(before)) if is_in("anyOf enum", self.keyword) => {
                before.iter().all(|choice| own.contains(choice))
            }
            (Value::Number(own), Value::Number(before)) if self.keyword.starts_with("max") => {
                own.as_f64() > before.as_f64()
            }
            (Value::Number(own), Value::Number(before)) if self.keyword.starts_with("min") => {
                own.as_f64() < before.as_f64()
            }
            _ => false,
        }
    }
}

#[derive(Default)]
struct Limits<'s> {
    all: Vec<Limit<'s>>,
    /// The paths that the schema describes.
    paths: BTreeSet<String>,
}

impl<'s> Limits<'s> {
    fn of(schema: &'s PayloadSchema) -> Self {
        let mut limits = Self::default();
        limits.add(&schema.source, "payload");
        for (path, file) in schema.files() {
            limits.add(file, &format!("{path}#"));
        }
        limits
    }

    fn add(&mut self, schema: &'s Value, path: &str) {
        self.paths.insert(path.to_owned());
        for (keyword, argument) in schema.as_object().into_iter().flatten() {
            let named = argument.as_object().into_iter().flatten();
            match keyword.as_str() {
                "properties" => named.for_each(|(field, inner)| self.add(inner, &format!("{path}.{field}"))),
                "$defs" | "definitions" => {
                    named.for_each(|(name, inner)| self.add(inner, &format!("{path}/{keyword}/{name}")))
                }
                "items" => self.add(argument, &format!("{path}[]")),
                "allOf" => argument.as_array().into_iter().flatten().for_each(|inner| self.add(inner, path)),
                _ if is_in(LIMITING, keyword) => {
                    self.all.push(Limit { path: path.to_owned(), keyword, argument })
                }
                _ => {}
            }
        }
    }
}

impl PayloadSchema {
    /// Its limits that may refuse a value which an earlier schema has accepted.
    #[must_use]
    pub fn new_limits<'s>(&'s self, earlier: Option<&'s Self>) -> Vec<Limit<'s>> {
        let before = earlier.map(Limits::of).unwrap_or_default();
        let mut limits = Limits::of(self).all;
        limits.retain(|limit| !before.all.iter().any(|earlier| limit.allows_all_of(earlier)));

        // No client could send a field that a closed schema did not have.
        let was_closed = |parent: &str| {
            before.all.contains(&Limit {
                path: parent.to_owned(),
                keyword: "additionalProperties",
                argument: &Value::Bool(false),
            })
        };
        limits.retain(|limit| {
            before.paths.contains(&limit.path)
                || !limit.path.rsplit_once('.').is_some_and(|(parent, _)| was_closed(parent))
        });
        limits
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_stricter_limit_is_found_wherever_it_is() {
        let places = |minimum: u32| {
            let limit = json!({ "type": "integer", "minimum": minimum });
            let files = [("schemas/n.json".to_owned(), limit.clone())].into();
            [
                json!({ "properties": { "n": { "items": limit } } }),
                json!({ "allOf": [{ "properties": { "n": limit } }] }),
                json!({ "$ref": "schemas/n.json" }),
                json!({ "$ref": "#/$defs/n", "$defs": { "n": limit } }),
                json!({ "enum": Vec::from_iter(minimum..9) }),
            ]
            .map(|schema| PayloadSchema::compile(schema, &files).expect("a schema"))
        };

        for (loose, strict) in places(1).iter().zip(&places(5)) {
            assert_eq!(strict.new_limits(Some(loose)).len(), 1, "{}", strict.source);
            assert_eq!(loose.new_limits(Some(strict)), []);
        }
    }
}

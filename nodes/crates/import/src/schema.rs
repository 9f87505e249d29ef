//! The schema of a command's payload, from the OpenAPI description of a gateway, and what it says about a field.
//!
//! It does not validate. Alternatives and conditions are read together: a field has a type only if all of them agree.

use crate::options::Kind;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const COMPONENTS: &str = "#/components/schemas/";
const DEFINITIONS: &str = "#/$defs/";

/// A JSON Schema whose references lead to its own `$defs`.
#[derive(Clone, PartialEq, Debug)]
pub struct Schema(pub Value);

impl Schema {
    /// The schema of the payload of a command. The error has the commands of the aggregate, if it exists.
    ///
    /// # Errors
    /// If the description does not have this command.
    pub fn of_command(description: &Value, aggregate: &str, command: &str) -> Result<Self, Vec<String>> {
        let operation = &description["paths"][format!("/v1/commands/{aggregate}/{{id}}")]["post"];
        let bodies =
            &operation["requestBody"]["content"]["application/json"]["schema"]["discriminator"]["mapping"];
        let Some(body) = bodies[command].as_str().and_then(|reference| reference.strip_prefix(COMPONENTS))
        else {
            return Err(bodies.as_object().into_iter().flat_map(Map::keys).cloned().collect());
        };

        let components = &description["components"]["schemas"];
        let mut payload = components[body]["properties"]["payload"].clone();
        let mut needed = Vec::new();
        redirect(&mut payload, &mut needed);

        let mut definitions = Map::new();
        while let Some(name) = needed.pop() {
            if !definitions.contains_key(&name) {
                let mut schema = components[&name].clone();
                redirect(&mut schema, &mut needed);
                definitions.insert(name, schema);
            }
        }
        Ok(Self(json!({ "allOf": [payload], "$defs": definitions })))
    }

    pub(crate) fn payload(&self) -> Part<'_> {
        Part::of(&self.0, vec![&self.0])
    }
}

/// Changes references to components into references to `$defs`, and adds their names to `needed`.
fn redirect(value: &mut Value, needed: &mut Vec<String>) {
    if let Some(name) = value["$ref"].as_str().and_then(|target| target.strip_prefix(COMPONENTS)) {
        needed.push(name.to_owned());
        value["$ref"] = format!("{DEFINITIONS}{name}").into();
    }

    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| redirect(item, needed)),
        Value::Object(fields) => fields.values_mut().for_each(|field| redirect(field, needed)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// The schemas for one value of a payload.
#[derive(Clone)]
pub(crate) struct Part<'s> {
    root: &'s Value,
    /// Those that always apply.
    certain: Vec<&'s Value>,
    /// The same, with those of alternatives and conditions.
    possible: Vec<&'s Value>,
}

impl<'s> Part<'s> {
    fn of(root: &'s Value, schemas: Vec<&'s Value>) -> Self {
        let certain = reachable(root, schemas.clone(), &["allOf"]);
        let possible = reachable(root, schemas, &["allOf", "anyOf", "oneOf", "then", "else"]);
        Self { root, certain, possible }
    }

    fn keyword(&self, name: &str) -> impl Iterator<Item = &'s Value> {
        self.possible.iter().filter_map(move |schema| schema.get(name))
    }

    /// The schemas for the items of a list. There are none if they depend on the position.
    pub(crate) fn items(&self) -> Self {
        let is_uniform = self.keyword("prefixItems").next().is_none();
        Self::of(self.root, self.keyword("items").filter(|_| is_uniform).collect())
    }

    /// The names of the declared fields.
    pub(crate) fn fields(&self) -> BTreeSet<&'s str> {
        self.keyword("properties")
            .filter_map(Value::as_object)
            .flat_map(Map::keys)
            .map(String::as_str)
            .collect()
    }

    pub(crate) fn required(&self) -> BTreeSet<&'s str> {
        let lists = self.certain.iter().filter_map(|schema| schema["required"].as_array());
        lists.flatten().filter_map(Value::as_str).collect()
    }

    /// Whether fields are expected that are not declared. A schema that only does not forbid them expects none.
    pub(crate) fn expects_other_fields(&self) -> bool {
        let allows_others = self.keyword("additionalProperties").any(|others| *others != false);
        let forbids_others = self.keyword("additionalProperties").any(|others| *others == false);
        let is_any_object =
            self.fields().is_empty() && self.types().iter().all(|name| matches!(*name, "object" | "null"));
        allows_others
            || self.keyword("patternProperties").next().is_some()
            || (is_any_object && !forbids_others)
    }

    pub(crate) fn field(&self, name: &str) -> Self {
        let declared: Vec<_> = self.keyword("properties").filter_map(|fields| fields.get(name)).collect();
        let has_patterns = self.keyword("patternProperties").next().is_some();
        let is_other = declared.is_empty() && !has_patterns;
        Self::of(self.root, if is_other { self.keyword("additionalProperties").collect() } else { declared })
    }

    fn types(&self) -> BTreeSet<&'s str> {
        let named = self.keyword("type").flat_map(items).filter_map(Value::as_str);
        let listed = self.keyword("enum").flat_map(items).chain(self.keyword("const"));
        named.chain(listed.map(type_of)).collect()
    }

    pub(crate) fn is_nullable(&self) -> bool {
        self.types().contains("null")
    }

    /// `None` if it has no type besides `null`, or several.
    pub(crate) fn kind(&self) -> Option<Kind> {
        let types: Vec<&str> = self.types().into_iter().filter(|name| *name != "null").collect();
        let formats: BTreeSet<&str> = self.keyword("format").filter_map(Value::as_str).collect();
        let format = formats.first().filter(|_| formats.len() == 1).copied();

        match (&types[..], format) {
            (["string"] | ["integer" | "number", "string"] | [], Some("decimal")) => Some(Kind::Decimal),
            (["string"] | [], Some("date")) => Some(Kind::Date),
            (["string"] | [], Some("date-time")) => Some(Kind::DateTime),
            (["string"], _) => Some(Kind::String),
            (["integer"], _) => Some(Kind::Integer),
            (["number"] | ["integer", "number"], _) => Some(Kind::Number),
            (["boolean"], _) => Some(Kind::Boolean),
            (["array" | "object"] | ["array", "object"], _) => Some(Kind::Json),
            _ => None,
        }
    }
}

/// The items of a list, or else the value itself.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn type_of(value: &Value) -> &str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// These schemas, and all that their references and these keywords lead to.
fn reachable<'s>(root: &'s Value, mut waiting: Vec<&'s Value>, keywords: &[&str]) -> Vec<&'s Value> {
    let mut found: Vec<&Value> = Vec::new();
    while let Some(schema) = waiting.pop() {
        if found.iter().any(|known| std::ptr::eq(*known, schema)) {
            continue;
        }

        found.push(schema);
        waiting.extend(schema["$ref"].as_str().and_then(|target| root.pointer(target.strip_prefix('#')?)));
        waiting.extend(keywords.iter().filter_map(|keyword| schema.get(keyword)).flat_map(items));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schema_of_a_command_has_the_components_that_it_needs() {
        let body =
            json!({ "schema": { "discriminator": { "mapping": { "add": "#/components/schemas/Add" } } } });
        let node = json!({ "$ref": "#/components/schemas/Node" });
        let description = json!({
            "paths": { "/v1/commands/tree/{id}": { "post": { "requestBody": { "content": { "application/json": body } } } } },
            "components": { "schemas": {
                "Add": { "properties": { "payload": node } },
                "Node": { "properties": { "next": node, "size": { "anyOf": [{ "type": "null" }, { "enum": [1, 2] }] } } },
                "Other": {},
            } },
        });

        let schema = Schema::of_command(&description, "tree", "add").expect("a schema");
        assert_eq!(schema.0["$defs"].as_object().map(Map::len), Some(1));
        assert_eq!(schema.payload().field("next").field("size").kind(), Some(Kind::Integer));
        assert_eq!(Schema::of_command(&description, "tree", "cut"), Err(vec!["add".to_owned()]));
        assert_eq!(Schema::of_command(&description, "bush", "add"), Err(Vec::new()));
    }
}

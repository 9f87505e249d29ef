//! Reads JSON Schemas as types that both languages can express.

use super::names::Names;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const COMPONENTS: &str = "#/components/schemas/";
/// `allOf` multiplies the alternatives of its parts. With more than these, the type is any JSON.
const ALTERNATIVES_MAX: usize = 64;
/// The largest integer that a JavaScript number tells from its neighbours.
const SAFE_INTEGER_MAX: f64 = 9_007_199_254_740_991.0;

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Type {
    Any,
    Null,
    Boolean,
    Integer,
    /// An integer whose bounds exceed [`SAFE_INTEGER_MAX`].
    LargeInteger,
    Number,
    String,
    /// A boolean, a string or a safe integer.
    Literal(Value),
    List(Box<Type>),
    Object(Object),
    /// Without alternatives, no value has this type.
    Union(Vec<Type>),
    /// The name of a [`Definition`].
    Named(String),
}

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Object {
    pub(super) fields: BTreeMap<String, Field>,
    /// The type of all other fields, if there can be any.
    pub(super) others: Option<Box<Type>>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Field {
    pub(super) of: Type,
    pub(super) is_required: bool,
    pub(super) description: String,
}

#[derive(Clone, Debug)]
pub(super) struct Definition {
    pub(super) of: Type,
    pub(super) description: String,
}

/// The named types. No name leads back to itself, except through a list or an object.
#[derive(Debug, Default)]
pub(super) struct Definitions {
    pub(super) types: BTreeMap<String, Definition>,
    pub(super) names: Names,
}

impl Definitions {
    pub(super) fn allows_null(&self, of: &Type) -> bool {
        self.alternatives(of).iter().any(|of| matches!(of, Type::Any | Type::Null))
    }

    /// The alternatives of a type, and those of the definitions among them.
    fn alternatives<'a>(&'a self, of: &'a Type) -> Vec<&'a Type> {
        let mut seen = BTreeSet::new();
        let mut found = Vec::new();
        let mut waiting = vec![of];
        while let Some(of) = waiting.pop() {
            found.push(of);
            if let Type::Union(alternatives) = of {
                waiting.extend(alternatives.iter().rev());
            }
            if let Type::Named(name) = of
                && seen.insert(name)
            {
                waiting.extend(self.types.get(name).map(|definition| &definition.of));
            }
        }
        found
    }
}

pub(super) struct Reader<'a> {
    document: &'a Value,
    definitions: Definitions,
    /// The names of the components that were referred to.
    known: BTreeMap<&'a str, String>,
    /// The components that are not read yet, by the name of their type.
    unread: BTreeMap<String, &'a Value>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(document: &'a Value) -> Self {
        Self {
            document,
            definitions: Definitions::default(),
            known: BTreeMap::new(),
            unread: BTreeMap::new(),
        }
    }

    /// The target of a reference, or else the schema itself.
    pub(super) fn follow(&self, schema: &'a Value) -> &'a Value {
        component_of(schema).map_or(schema, |component| &self.document["components"]["schemas"][component])
    }

    /// The definitions of all names in the types that were read.
    pub(super) fn finish(mut self) -> Definitions {
        while let Some(name) = self.unread.keys().next().cloned() {
            self.define(&name);
        }
        self.definitions
    }

    pub(super) fn read(&mut self, schema: &'a Value) -> Type {
        if schema == false || schema["not"].as_object().is_some_and(|not| not.is_empty()) {
            return Type::Union(Vec::new());
        }
        if let Some(constant) = schema.get("const") {
            return literal(constant);
        }
        if let Some(values) = schema["enum"].as_array() {
            return union(values.iter().map(literal));
        }

        let mut parts = vec![self.read_own_keywords(schema)];
        parts.extend(component_of(schema).map(|component| self.refer(component)));
        parts.extend(items(&schema["allOf"]).map(|part| self.read(part)));
        for alternatives in [&schema["oneOf"], &schema["anyOf"]].into_iter().filter(|list| list.is_array()) {
            parts.push(union(items(alternatives).map(|alternative| self.read(alternative))));
        }
        parts.into_iter().fold(Type::Any, |all, part| self.intersect(all, part))
    }

    fn refer(&mut self, component: &'a str) -> Type {
        if let Some(name) = self.known.get(component) {
            return Type::Named(name.clone());
        }

        let name = self.definitions.names.unique(component);
        self.known.insert(component, name.clone());
        self.unread.insert(name.clone(), &self.document["components"]["schemas"][component]);
        Type::Named(name)
    }

    fn define(&mut self, name: &str) {
        let Some(schema) = self.unread.remove(name) else { return };
        let of = self.read(schema);

        let itself = Type::Named(name.to_owned());
        let is_circular = self.definitions.alternatives(&of).contains(&&itself);
        let of = if is_circular { Type::Any } else { of };
        self.definitions.types.insert(name.to_owned(), Definition { of, description: description(schema) });
    }

    fn read_own_keywords(&mut self, schema: &'a Value) -> Type {
        let has = |keyword: &str| schema.get(keyword).is_some();
        let kinds: Vec<&str> = match &schema["type"] {
            Value::String(kind) => vec![kind],
            Value::Array(kinds) => kinds.iter().filter_map(Value::as_str).collect(),
            _ if has("properties") || has("required") => vec!["object"],
            _ if has("items") => vec!["array"],
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => return Type::Any,
        };
        union(kinds.into_iter().map(|kind| self.read_kind(kind, schema)))
    }

    fn read_kind(&mut self, kind: &str, schema: &'a Value) -> Type {
        match kind {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "integer" if has_large_bound(schema) => Type::LargeInteger,
            "integer" => Type::Integer,
            "number" => Type::Number,
            "string" => Type::String,
            "array" if schema.get("prefixItems").is_some() => Type::List(Box::new(Type::Any)),
            "array" => Type::List(Box::new(self.read(&schema["items"]))),
            "object" => Type::Object(self.read_object(schema)),
            _ => Type::Any,
        }
    }

    fn read_object(&mut self, schema: &'a Value) -> Object {
        let mut fields = BTreeMap::new();
        for (name, property) in schema["properties"].as_object().into_iter().flatten() {
            let field =
                Field { of: self.read(property), is_required: false, description: description(property) };
            fields.insert(name.clone(), field);
        }

        for name in items(&schema["required"]).filter_map(Value::as_str) {
            let unknown = Field { of: Type::Any, is_required: true, description: String::new() };
            fields.entry(name.to_owned()).or_insert(unknown).is_required = true;
        }

        let others = match schema.get("additionalProperties") {
            _ if schema.get("patternProperties").is_some() => Some(Type::Any),
            Some(Value::Bool(false)) => None,
            Some(others) => Some(self.read(others)),
            None => schema.get("properties").is_none().then_some(Type::Any),
        };
        Object { fields, others: others.map(Box::new) }
    }

    /// A type for the values that have both types.
    fn intersect(&mut self, left: Type, right: Type) -> Type {
        if left == Type::Any || left == right {
            return right;
        }
        if right == Type::Any {
            return left;
        }

        let lefts = self.expand(left);
        let rights = self.expand(right);
        if lefts.len() * rights.len() > ALTERNATIVES_MAX {
            return Type::Any;
        }
        union(lefts.iter().flat_map(|left| rights.iter().filter_map(move |right| overlap(left, right))))
    }

    /// The alternatives of a type, with definitions instead of their names. One that is being read is any JSON.
    fn expand(&mut self, of: Type) -> Vec<Type> {
        let mut seen = BTreeSet::new();
        let mut expanded = Vec::new();
        let mut waiting = vec![of];
        while let Some(of) = waiting.pop() {
            if let Type::Union(alternatives) = of {
                waiting.extend(alternatives.into_iter().rev());
            } else if let Type::Named(name) = of {
                self.define(&name);
                let definition = self.definitions.types.get(&name);
                let defined = definition.map_or(Type::Any, |definition| definition.of.clone());
                waiting.extend(seen.insert(name).then_some(defined));
            } else {
                expanded.push(of);
            }
        }
        expanded
    }
}

/// The common values of two types that are neither unions nor names. `None` if there are none.
fn overlap(left: &Type, right: &Type) -> Option<Type> {
    match (left, right) {
        (Type::Object(left), Type::Object(right)) => Some(Type::Object(merge(left, right))),
        (Type::List(left), Type::List(right)) => Some(Type::List(Box::new(narrow(left, right)))),
        _ if contains(left, right) => Some(right.clone()),
        _ if contains(right, left) => Some(left.clone()),
        _ => None,
    }
}

fn contains(outer: &Type, inner: &Type) -> bool {
    match (outer, inner) {
        (Type::Any, _) | (Type::Number | Type::LargeInteger, Type::Integer | Type::LargeInteger) => true,
        (Type::Boolean, Type::Literal(value)) => value.is_boolean(),
        (Type::String, Type::Literal(value)) => value.is_string(),
        (Type::Number | Type::Integer | Type::LargeInteger, Type::Literal(value)) => value.is_number(),
        _ => outer == inner,
    }
}

/// Like [`overlap`], for any two types. It follows no names, because a field can lead back to its own object.
fn narrow(left: &Type, right: &Type) -> Type {
    overlap(left, right).unwrap_or(Type::Any)
}

fn merge(left: &Object, right: &Object) -> Object {
    let mut fields = left.fields.clone();
    for (name, field) in &right.fields {
        let merged = fields.entry(name.clone()).or_insert_with(|| field.clone());
        if merged.of != field.of {
            merged.of = narrow(&merged.of, &field.of);
        }
        merged.is_required |= field.is_required;
    }

    let both_others = left.others.as_deref().zip(right.others.as_deref());
    Object { fields, others: both_others.map(|(left, right)| Box::new(narrow(left, right))) }
}

fn union(types: impl Iterator<Item = Type>) -> Type {
    let mut alternatives = Vec::new();
    for of in types.flat_map(|of| if let Type::Union(inner) = of { inner } else { vec![of] }) {
        if !alternatives.contains(&of) {
            alternatives.push(of);
        }
    }

    if alternatives.contains(&Type::Any) {
        return Type::Any;
    }
    if alternatives.len() == 1 { alternatives.remove(0) } else { Type::Union(alternatives) }
}

fn literal(value: &Value) -> Type {
    match value {
        Value::Null => Type::Null,
        Value::Number(number) if number.is_f64() => Type::Number,
        Value::Number(_) if is_large(value) => Type::LargeInteger,
        Value::Bool(_) | Value::Number(_) | Value::String(_) => Type::Literal(value.clone()),
        Value::Array(_) | Value::Object(_) => Type::Any,
    }
}

fn has_large_bound(schema: &Value) -> bool {
    ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"]
        .iter()
        .any(|bound| is_large(&schema[bound]))
}

fn is_large(value: &Value) -> bool {
    value.as_f64().is_some_and(|number| number.abs() > SAFE_INTEGER_MAX)
}

fn component_of(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.strip_prefix(COMPONENTS)
}

fn description(schema: &Value) -> String {
    schema["description"].as_str().unwrap_or_default().to_owned()
}

/// The items of a list. Any other value has none.
pub(super) fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

//! The type that a JSON Schema describes. It may have more values than the schema accepts, but never fewer.
//!
//! What it cannot tell is `dyn`: a reference by `$id` or by anchor, a schema that contains itself, and everything after
//! [`STEPS_MAX`] schemas.

use super::keywords::file_of;
use crate::cel::{Kind, Meter, Object, Pattern, Type};
use cloudlysis_machine::CollectTree;
use serde_json::{Map, Value};
use std::collections::BTreeMap;

const STEPS_MAX: usize = 4_000;
/// With these keywords, a schema can describe fields that its `properties` do not have.
const WITH_FURTHER_FIELDS: [&str; 7] = [
    "$dynamicRef",
    "dependentRequired",
    "dependentSchemas",
    "else",
    "patternProperties",
    "then",
    "unevaluatedProperties",
];

pub(super) fn type_of(schema: &Value, files: &BTreeMap<String, Value>) -> Type {
    Walk { files, open: Vec::new(), steps: 0 }.schema(schema, schema)
}

struct Walk<'s> {
    files: &'s BTreeMap<String, Value>,
    /// The targets of the references that lead to the current schema.
    open: Vec<&'s Value>,
    steps: usize,
}

impl<'s> Walk<'s> {
    /// `root` is the whole document that contains the schema.
    fn schema(&mut self, schema: &'s Value, root: &'s Value) -> Type {
        self.steps += 1;
        let Some(object) = schema.as_object().filter(|_| self.steps <= STEPS_MAX) else {
            return Type::dynamic();
        };

        let mut parts = vec![self.own(object, root)];
        parts.extend(object.get("$ref").and_then(Value::as_str).map(|address| self.reference(address, root)));
        parts.extend(listed(object, "allOf").iter().map(|part| self.schema(part, root)));
        for keyword in ["anyOf", "oneOf"] {
            let alternatives = listed(object, keyword).iter().map(|part| self.schema(part, root));
            parts.extend(Some(Type::union(alternatives)).filter(|union| !union.is_never()));
        }
        parts.into_iter().fold(Type::dynamic(), |all, part| both(&all, &part))
    }

    fn reference(&mut self, address: &str, root: &'s Value) -> Type {
        let (path, pointer) = address.split_once('#').unwrap_or((address, ""));
        let document =
            if path.is_empty() { Some(root) } else { file_of(path, self.files).map(|(_, file)| file) };
        let Some((document, target)) =
            document.and_then(|document| Some((document, document.pointer(pointer)?)))
        else {
            return Type::dynamic();
        };
        if self.open.iter().any(|open| std::ptr::eq(*open, target)) {
            return Type::dynamic();
        }

        self.open.push(target);
        let found = self.schema(target, document);
        self.open.pop();
        found
    }

    /// The type by the keywords of this object itself.
    fn own(&mut self, object: &'s Map<String, Value>, root: &'s Value) -> Type {
        let values = object.get("const").map_or(listed(object, "enum"), std::slice::from_ref);
        if !values.is_empty() && !object.contains_key("format") {
            return Type::union(values.iter().map(Type::of_json));
        }

        let names: Vec<&str> = match object.get("type") {
            Some(Value::Array(names)) => names.iter().filter_map(Value::as_str).collect(),
            Some(name) => name.as_str().into_iter().collect(),
            None if object.contains_key("properties") => vec!["object"],
            None if object.contains_key("items") => vec!["array"],
            None if object.contains_key("format") => return string_type(object).or(&Type::dynamic()),
            None => return Type::dynamic(),
        };
        Type::union(names.into_iter().map(|name| match name {
            "null" => Kind::Null.into(),
            "boolean" => Kind::Bool.into(),
            "integer" => Kind::Int.into(),
            "number" => Type::from(Kind::Int).or(&Kind::Double.into()),
            "string" => string_type(object),
            "array" => self.list(object, root),
            "object" => self.object(object, root),
            _ => Type::dynamic(),
        }))
    }

    fn list(&mut self, object: &'s Map<String, Value>, root: &'s Value) -> Type {
        let items = object.get("items").filter(|_| !object.contains_key("prefixItems"));
        Type::list(items.map_or_else(Type::dynamic, |items| self.schema(items, root)))
    }

    fn object(&mut self, object: &'s Map<String, Value>, root: &'s Value) -> Type {
        let properties = object.get("properties").and_then(Value::as_object);
        let fields =
            properties.into_iter().flatten().map(|(name, field)| (name.clone(), self.schema(field, root)));
        let mut fields: BTreeMap<String, Type> = fields.collect_tree();

        let has_further = WITH_FURTHER_FIELDS
            .iter()
            .any(|keyword| object.get(*keyword).is_some_and(|value| value != false));
        let (others, is_open) = match object.get("additionalProperties") {
            _ if has_further => (Type::dynamic(), true),
            Some(Value::Bool(false)) => (Type::never(), false),
            Some(others) => (self.schema(others, root), true),
            None => (Type::dynamic(), properties.is_none()),
        };

        let required =
            listed(object, "required").iter().filter_map(Value::as_str).map(str::to_owned).collect_tree();
        for name in &required {
            fields.entry(String::clone(name)).or_insert_with(|| others.clone());
        }
        Type::object(Object { fields, others, is_open, is_exact: false, required })
    }
}

fn listed<'s>(object: &'s Map<String, Value>, keyword: &str) -> &'s [Value] {
    object.get(keyword).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn string_type(object: &Map<String, Value>) -> Type {
    let kind = match object.get("format").and_then(Value::as_str) {
        Some("decimal") => Kind::StoredDecimal,
        Some("date-time") => Kind::DateTime,
        Some("duration") => Kind::StoredDuration,
        Some(_) | None
            if object.get("pattern").and_then(Value::as_str).is_some_and(is_pattern_of_amounts) =>
        {
            Kind::Numeric
        }
        Some(_) | None => Kind::String,
    };
    kind.into()
}

fn is_pattern_of_amounts(pattern: &str) -> bool {
    let Ok(pattern) = Pattern::compile(pattern) else { return false };
    let matches = |text: &str| pattern.is_match(text, &mut Meter::new(u64::MAX)) == Ok(true);
    ["9.50", "10.50"].into_iter().all(matches) && !["a", "a1.50", "1.50a", "1.2.3"].into_iter().any(matches)
}

/// The type of the values that have both types.
fn both(left: &Type, right: &Type) -> Type {
    if let (Some(one), Some(other)) = (left.as_object(), right.as_object()) {
        let names = one.fields.keys().chain(other.fields.keys());
        let fields =
            names.map(|name| (name.clone(), both(one.field(name), other.field(name)))).collect_tree();

        // An object without any fields of its own only repeats `type: object`.
        let expects_others = |object: &Object| object.is_open && !object.fields.is_empty();
        let is_open = (one.is_open && other.is_open) || expects_others(one) || expects_others(other);
        let others = both(&one.others, &other.others);
        let merged = Type::object(Object {
            fields,
            others,
            is_open,
            is_exact: false,
            required: &one.required | &other.required,
        });
        return if left.has(Kind::Null) && right.has(Kind::Null) { merged.or_null() } else { merged };
    }

    let is_integer = left.has(Kind::Double) && *right == Kind::Int.into();
    let says_more = is_integer
        || left.is_dynamic()
        || (left.has(Kind::String) && !right.is_dynamic())
        || left.item().is_dynamic();
    if says_more && *right != Type::dynamic() { right.clone() } else { left.clone() }
}

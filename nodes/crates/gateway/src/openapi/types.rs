//! The JSON Schema of an inferred type. A value of unknown type has the empty schema.

use cloudlysis_core::CollectTree;
use cloudlysis_core::cel::{Kind, Object, Type};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub(super) fn schema_of(of: &Type) -> Value {
    // A value that may be anything keeps only the hints of its fields.
    let names: BTreeSet<&str> = of.kinds().map(type_name).collect::<Option<_>>().unwrap_or_default();
    let mut names: Vec<&str> = names.into_iter().collect();
    if names.contains(&"number") {
        names.retain(|name| *name != "integer");
    }

    let mut schema = match names[..] {
        [] => json!({}),
        [only] => json!({ "type": only }),
        _ => json!({ "type": names }),
    };
    if let Some(format) = format_of(of) {
        schema["format"] = format.into();
    }
    if let Some(item) = of.as_list().filter(|_| !of.is_dynamic()) {
        schema["items"] = schema_of(item);
    }
    if let Some(object) = of.as_object() {
        add_fields(object, of, &mut schema);
    }
    schema
}

/// `None` if it may be anything.
fn type_name(kind: Kind) -> Option<&'static str> {
    let named = [
        (Kind::Null, "null"),
        (Kind::Bool, "boolean"),
        (Kind::Int, "integer"),
        (Kind::Double, "number"),
        (Kind::List, "array"),
        (Kind::Map, "object"),
    ];
    let name = named.into_iter().find(|(own, _)| *own == kind).map(|(_, name)| name);
    name.or(kind.is_string().then_some("string"))
}

/// The format, if all its strings have one. A duration is in seconds, and so not in the format of JSON Schema.
fn format_of(of: &Type) -> Option<&'static str> {
    let are_all = |kinds: &[Kind]| {
        let mut strings = of.kinds().filter(|kind| kind.is_string()).peekable();
        !of.is_dynamic() && strings.peek().is_some() && strings.all(|kind| kinds.contains(&kind))
    };

    if are_all(&[Kind::StoredDecimal]) {
        return Some("decimal");
    }
    are_all(&[Kind::StoredTimestamp, Kind::DateTime, Kind::PlatformTime]).then_some("date-time")
}

/// `whole` is the type that has this object.
fn add_fields(object: &Object, whole: &Type, schema: &mut Value) {
    let fields: Map<String, Value> =
        object.fields.keys().map(|name| (name.clone(), schema_of(&whole.field(name)))).collect_tree();
    if !fields.is_empty() || !object.is_open {
        schema["properties"] = fields.into();
    }
    if object.is_open && !whole.is_dynamic() {
        schema["additionalProperties"] = schema_of(&object.others);
    }
}

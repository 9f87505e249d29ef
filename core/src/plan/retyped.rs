//! Decimals, times and durations that a change would read as other strings, and the schema that keeps their types.

use crate::cel::Shape;
use serde_json::{Map, Value, json};

/// The path of a decimal, a time or a duration that becomes another kind of string, but keeps its text. JSON does not show that.
pub(super) fn retyped_string([before, after]: [&Shape; 2], values: [&Value; 2]) -> Option<String> {
    if let (Shape::Object(before, _), Shape::Object(after, _)) = (before, after) {
        return before.iter().find_map(|(field, before)| {
            let path = retyped_string([before, after.get(field)?], values.map(|value| &value[field]))?;
            Some(format!(".{field}{path}"))
        });
    }
    if let (Shape::List(before), Shape::List(after)) = (before, after) {
        let mut items = values[0].as_array()?.iter().zip(values[1].as_array()?);
        return items
            .find_map(|pair| retyped_string([before, after], pair.into()))
            .map(|path| format!("[]{path}"));
    }

    let is_time = |shape: &Shape| matches!(shape, Shape::Timestamp | Shape::DateTime | Shape::PlatformTime);
    let are_strings = before.is_typed_string() && (after.is_typed_string() || *after == Shape::String);
    let is_retyped = are_strings && before != after && !(is_time(before) && is_time(after));
    (is_retyped && values[0].is_string() && values[0] == values[1]).then(String::new)
}

/// A JSON Schema that gives a payload this shape.
pub(super) fn schema_of(shape: &Shape) -> Value {
    let string = |format: &str| json!({ "type": "string", "format": format });
    match shape {
        Shape::Unknown => json!({}),
        Shape::String => json!({ "type": "string" }),
        Shape::Integer => json!({ "type": "integer" }),
        Shape::Decimal => string("decimal"),
        Shape::Timestamp | Shape::DateTime | Shape::PlatformTime => string("date-time"),
        Shape::Duration => string("duration"),
        Shape::List(item) => json!({ "type": "array", "items": schema_of(item) }),
        Shape::Object(fields, _) => {
            let properties: Map<_, _> =
                fields.iter().map(|(name, field)| (name.clone(), schema_of(field))).collect();
            json!({ "type": "object", "properties": properties })
        }
    }
}

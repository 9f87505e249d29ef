//! For JSON Schema, `3.0` is an integer. Programs must read it as one, also where no [type](super::types) describes it: in a
//! schema that refers to itself, in `prefixItems`, or behind an anchor.
//!
//! The validator itself finds these places: it gets a fraction for each such number, and says where it needs an integer.

use super::{Compiled, PayloadSchema};
use crate::source::exact;
use boon::{ErrorKind, Type, ValidationError};
use serde_json::Value;

impl PayloadSchema {
    /// The payload with `3` for each `3.0` that must be an integer. `None` if it has no such number.
    #[must_use]
    pub fn with_integers(&self, payload: &Value) -> Option<Value> {
        if !has_whole_double(payload) {
            return None;
        }

        let mut with_fractions = payload.clone();
        replace_whole_doubles(&mut with_fractions);
        let Compiled { schemas, index, rules, .. } = &*self.compiled;
        rules.make_current();
        let error = schemas.validate(&with_fractions, *index).err()?;

        let mut converted = payload.clone();
        convert(&error, &mut converted);
        Some(converted)
    }
}

fn whole_double(value: &Value) -> Option<i64> {
    value.as_number().filter(|number| number.is_f64()).and_then(exact::whole)
}

fn has_whole_double(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_whole_double),
        Value::Object(fields) => fields.values().any(has_whole_double),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => whole_double(value).is_some(),
    }
}

fn replace_whole_doubles(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(replace_whole_doubles),
        Value::Object(fields) => fields.values_mut().for_each(replace_whole_doubles),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {
            if let Some(whole) = whole_double(value) {
                *value = (whole as f64 + 0.5).into();
            }
        }
    }
}

/// Converts the numbers at which a tree of errors needs an integer.
fn convert(error: &ValidationError<'_, '_>, payload: &mut Value) {
    if let ErrorKind::Type { want, .. } = &error.kind
        && want.contains(Type::Integer)
        && let Some(number) = payload.pointer_mut(&error.instance_location.to_string())
        && let Some(whole) = whole_double(number)
    {
        *number = whole.into();
    }
    error.causes.iter().for_each(|cause| convert(cause, payload));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::collections::BTreeMap;

    #[test]
    fn a_whole_double_becomes_an_integer_only_where_the_schema_needs_one() {
        let schema = json!({ "type": "object", "properties": {
            "n": { "type": ["integer", "null"] },
            "x": { "type": "number" },
            "pair": { "prefixItems": [{ "type": "number" }, { "type": "integer" }] },
            "a/b": { "type": "array", "items": { "$ref": "#" } },
        } });
        let schema = PayloadSchema::compile(schema, &BTreeMap::new()).expect("valid");
        let payload = |n: Value| json!({ "n": n, "x": 2.0, "pair": [1.0, n], "a/b": [{ "a/b": [{ "n": n, "x": 2.0 }] }] });

        assert_eq!(schema.with_integers(&payload(json!(3.0))), Some(payload(json!(3))));
        assert_eq!(schema.with_integers(&payload(json!(3))), None);
    }
}

//! Converts decimals, times and integers to their canonical form.
//!
//! An aggregate recognises a repeated command only if its payload is the same. So `12.0` must be sent as `12`, and a time in UTC.
//! A decimal keeps its zeros: the aggregate ignores them when it compares the rows of imports.

use crate::options::{DecimalMark, Kind};
use crate::schema::Part;
use crate::{dates, numbers};
use serde_json::Value;

/// A double has every integer below this.
const EXACT_INTEGERS_END: f64 = (1_u64 << 53) as f64;

/// Changes the values of JSON whose type the schema knows. An invalid value stays as it is, for the gateway to refuse.
pub(crate) fn apply(value: &mut Value, schema: &Part<'_>) {
    match value {
        Value::Object(fields) => {
            fields.iter_mut().for_each(|(name, field)| apply(field, &schema.field(name)));
        }
        Value::Array(items) => {
            let schema = schema.items();
            items.iter_mut().for_each(|item| apply(item, &schema));
        }
        Value::String(text) => {
            if let Some(form) = schema.kind().and_then(|kind| string(text, kind)) {
                *text = form;
            }
        }
        Value::Number(_) if matches!(schema.kind(), Some(Kind::Integer | Kind::Number)) => {
            whole_number(value)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn string(text: &str, kind: Kind) -> Option<String> {
    match kind {
        Kind::Decimal if numbers::is_plain(text) => {
            numbers::parse(text, DecimalMark::Point).map(|number| number.plain)
        }
        Kind::DateTime => dates::with_offset(text),
        Kind::Decimal
        | Kind::String
        | Kind::Integer
        | Kind::Number
        | Kind::Boolean
        | Kind::Date
        | Kind::Json => None,
    }
}

/// Changes `12.0` into `12`.
pub(crate) fn whole_number(value: &mut Value) {
    if let Some(number) = value.as_f64()
        && number.fract() == 0.0
        && number.abs() < EXACT_INTEGERS_END
    {
        *value = (number as i64).into();
    }
}

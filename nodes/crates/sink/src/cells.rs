//! Converts rows of a view to the texts that PostgreSQL casts to the types of the columns.
//!
//! - No cast of such a text fails, so no row can block its table.
//! - No value is lost or guessed. One that does not fit leaves its column null, and is in `_unfit` as JSON. That column is
//!   text, because `jsonb` cannot contain the character NUL.
//! - Times are the exception: PostgreSQL has microseconds, so further digits are cut.

use crate::columns::{ColumnType, Layout};
use cloudlysis_core::Halt;
use cloudlysis_core::projection::ViewRow;
use cloudlysis_core::time::utc_of_rfc3339;
use serde_json::{Map, Number, Value};
use std::collections::BTreeSet;
use tokio_postgres::types::ToSql;

/// The limits of one statement.
const BATCH_ROWS_MAX: usize = 5_000;
const BATCH_BYTES_MAX: usize = 4 << 20;
/// Far more than a decimal of a program has, and less than `numeric` allows.
const DECIMAL_BYTES_MAX: usize = 1_000;
/// A double has all integers up to this one.
const EXACT_IN_DOUBLE_MAX: u64 = 1 << 53;
/// The parser returns it for all later times too.
const LAST_TIME: &str = "9999-12-31T23:59:59.999999999";

/// Rows for one statement, as one array for each column.
#[derive(Debug)]
pub(crate) struct Batch {
    columns: Vec<Vec<Option<String>>>,
    rows: usize,
    bytes: usize,
    pub(crate) unfit: Unfit,
}

/// The values that did not fit.
#[derive(Debug, Default)]
pub(crate) struct Unfit {
    pub(crate) rows: u64,
    /// Their columns.
    pub(crate) columns: BTreeSet<String>,
}

impl Unfit {
    pub(crate) fn add(&mut self, other: Self) {
        self.rows += other.rows;
        self.columns.extend(other.columns);
    }
}

impl Batch {
    pub(crate) fn new(layout: &Layout) -> Self {
        Self {
            columns: vec![Vec::new(); layout.columns().count()],
            rows: 0,
            bytes: 0,
            unfit: Unfit::default(),
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.rows == 0
    }

    pub(crate) const fn is_full(&self) -> bool {
        self.rows >= BATCH_ROWS_MAX || self.bytes >= BATCH_BYTES_MAX
    }

    pub(crate) fn parameters(&self) -> Vec<&(dyn ToSql + Sync)> {
        self.columns.iter().map(|column| column as &(dyn ToSql + Sync)).collect()
    }

    /// Adds a row as the store has it.
    pub(crate) fn push(
        &mut self,
        layout: &Layout,
        tenant: &str,
        id: &str,
        stored: &[u8],
    ) -> Result<(), Halt> {
        let key = [Some(tenant.to_owned()), Some(id.to_owned())];
        let values = cells(layout, ViewRow::decode(stored)?.value, &mut self.unfit);
        for (column, cell) in self.columns.iter_mut().zip(key.into_iter().chain(values)) {
            column.push(cell);
        }

        self.rows += 1;
        self.bytes += stored.len();
        Ok(())
    }
}

/// The texts for the columns of the fields, for `_other` and for `_unfit`.
fn cells(layout: &Layout, mut row: Value, all_unfit: &mut Unfit) -> Vec<Option<String>> {
    let mut cells = Vec::new();
    let mut unfit = Map::new();
    for column in &layout.fields {
        let value = row.as_object_mut().and_then(|fields| fields.remove(&column.field)).unwrap_or_default();
        let cell = text_of(&value, column.of);
        if cell.is_none() && !value.is_null() {
            all_unfit.columns.insert(column.name.clone());
            unfit.insert(column.name.clone(), value);
        }
        cells.push(cell);
    }

    // What is left are the fields without a column, or a row that is no object.
    let has_other = row.as_object().is_none_or(|fields| !fields.is_empty());
    let other = text_of(&row, ColumnType::Jsonb).filter(|_| has_other);
    if has_nul(&row) {
        all_unfit.columns.insert("_other".to_owned());
        unfit.insert("_other".to_owned(), row);
    }

    all_unfit.rows += u64::from(!unfit.is_empty());
    cells.push(other);
    cells.push((!unfit.is_empty()).then(|| Value::Object(unfit).to_string()));
    cells
}

/// `None` if the value is null, or does not fit.
fn text_of(value: &Value, of: ColumnType) -> Option<String> {
    match of {
        ColumnType::Bigint => integer(value.as_number()?).map(|integer| integer.to_string()),
        ColumnType::Numeric => match value.as_str() {
            Some(text) => is_decimal(text).then(|| text.to_owned()),
            None => value.as_number().map(Number::to_string),
        },
        ColumnType::Double => value.as_number().filter(|number| is_double(number)).map(Number::to_string),
        ColumnType::Boolean => value.as_bool().map(|is_true| is_true.to_string()),
        ColumnType::Timestamp => timestamp(value.as_str()?),
        ColumnType::Text => value.as_str().filter(|text| !text.contains('\0')).map(str::to_owned),
        ColumnType::Jsonb => (!value.is_null() && !has_nul(value)).then(|| value.to_string()),
    }
}

/// For JSON Schema, `2.0` is an integer too.
fn integer(number: &Number) -> Option<i64> {
    if !number.is_f64() {
        return number.as_i64();
    }

    let double = number.as_f64()?;
    (double.fract() == 0.0 && double.abs() <= EXACT_IN_DOUBLE_MAX as f64).then_some(double as i64)
}

fn is_double(number: &Number) -> bool {
    number.as_i128().is_none_or(|integer| integer as f64 as i128 == integer)
}

/// Digits, perhaps with a sign, a fraction and a short exponent. PostgreSQL would also accept `NaN`.
fn is_decimal(text: &str) -> bool {
    let are_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let [mantissa, exponent] = [mantissa, exponent].map(|part| part.strip_prefix(['-', '+']).unwrap_or(part));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));

    text.len() <= DECIMAL_BYTES_MAX
        && exponent.len() <= 3
        && [whole, fraction, exponent].into_iter().all(are_digits)
}

fn timestamp(text: &str) -> Option<String> {
    let utc = utc_of_rfc3339(text)?;
    let is_in_range = utc.year() >= 1 && (utc.year() < 9999 || utc.to_string() != LAST_TIME);
    is_in_range.then(|| format!("{utc:.6}Z"))
}

fn has_nul(value: &Value) -> bool {
    match value {
        Value::String(text) => text.contains('\0'),
        Value::Array(items) => items.iter().any(has_nul),
        Value::Object(fields) => fields.iter().any(|(name, field)| name.contains('\0') || has_nul(field)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cloudlysis_core::cel::{Kind, Type};
    use serde_json::json;

    #[test]
    fn a_value_is_exact_or_does_not_fit() {
        use ColumnType::{Bigint, Boolean, Double, Jsonb, Numeric, Text, Timestamp};
        for (of, value, expected) in [
            (Bigint, json!(i64::MIN), Some("-9223372036854775808")),
            (Bigint, json!(2.0), Some("2")),
            (Bigint, json!(2.5), None),
            (Bigint, json!(1e19), None),
            (Bigint, json!(u64::MAX), None),
            (Bigint, json!("2"), None),
            (Double, json!(0.1), Some("0.1")),
            (Double, json!(EXACT_IN_DOUBLE_MAX), Some("9007199254740992")),
            (Double, json!(EXACT_IN_DOUBLE_MAX + 1), None),
            (Numeric, json!("-12.50"), Some("-12.50")),
            (Numeric, json!(7), Some("7")),
            (Numeric, json!("NaN"), None),
            (Numeric, json!("1e99999"), None),
            (Numeric, json!(""), None),
            (Boolean, json!("yes"), None),
            (Timestamp, json!("2026-06-01T02:00:00.1234569+02:00"), Some("2026-06-01T00:00:00.123456Z")),
            (Timestamp, json!("0000-01-01T00:00:00Z"), None),
            (Timestamp, json!("9999-12-31T23:00:00-05:00"), None),
            (Timestamp, json!("now"), None),
            (Text, json!("'; --\\"), Some("'; --\\")),
            (Text, json!("a\0"), None),
            (Text, json!(1), None),
            (Jsonb, json!(["\\u0000"]), Some(r#"["\\u0000"]"#)),
            (Jsonb, json!([{ "a\0": 1 }]), None),
            (Jsonb, json!(null), None),
        ] {
            assert_eq!(text_of(&value, of).as_deref(), expected, "{value} as {of:?}");
        }
    }

    #[test]
    fn no_part_of_a_row_is_lost() {
        let layout = Layout::of("hash", &Type::record([("n", Type::from(Kind::Int))]));
        let mut unfit = Unfit::default();
        for (row, expected) in [
            (json!({ "n": 1 }), [Some("1"), None, None]),
            (json!({ "n": null, "m": 2 }), [None, Some(r#"{"m":2}"#), None]),
            (json!(5), [None, Some("5"), None]),
            (json!({ "n": "one" }), [None, None, Some(r#"{"n":"one"}"#)]),
            (json!({ "m": "\0" }), [None, None, Some(r#"{"_other":{"m":"\u0000"}}"#)]),
        ] {
            assert_eq!(cells(&layout, row, &mut unfit), expected.map(|cell| cell.map(str::to_owned)));
        }
        assert_eq!(unfit.rows, 2);
    }
}

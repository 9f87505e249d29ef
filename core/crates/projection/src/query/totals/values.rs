//! What one row gives to the key and the totals of its group.
//!
//! A missing field and `null` are skipped by totals, and are one key. Any other value counts exactly, or is an error.

use cloudlysis_machine::time::utc_of_rfc3339;
use cloudlysis_manifest::cel::{Decimal, Shape};
use cloudlysis_manifest::query::field::{Field, Function, RowRef};
use cloudlysis_manifest::query::key;
use cloudlysis_manifest::query::totals::{GroupKey, Period, Summary, Total};
use jiff::ToSpan;
use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};
use serde_json::Value;
use std::borrow::Cow;

/// Why a value cannot be used. It does not quote the value, which may be personal.
pub(super) type Unfit = &'static str;

const TOO_LARGE: Unfit = "the result has too many digits";

/// A value of a group, and bytes that sort like it.
#[derive(Clone, Debug)]
pub(super) struct Cell {
    pub(super) value: Value,
    pub(super) order: Vec<u8>,
}

impl Cell {
    fn of_number(value: Value) -> Self {
        let order = Field { function: Some(Function::Decimal), ..Field::ID }.key_of(Some(&value));
        Self { value, order }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Accumulator {
    count: u64,
    sum: Decimal,
    /// The least or the greatest value.
    extreme: Option<Cell>,
}

/// Checks a total against the shape of the rows, and lets `min` and `max` compare by value.
pub(super) fn apply_shape(Total { summary, field }: &mut Total, row: &Shape) -> Result<(), Unfit> {
    let Some(shape) = field.shape_in(row).filter(|_| field.function.is_none()) else { return Ok(()) };
    match summary {
        Summary::Sum | Summary::Average(_)
            if !matches!(shape, Shape::Unknown | Shape::Integer | Shape::Decimal) =>
        {
            return Err("the field is no number; for digits in a string, write `decimal(FIELD)`");
        }
        Summary::Min | Summary::Max if *shape == Shape::Unknown || shape.is_typed_string() => {
            field.function = Some(Function::Typed)
        }
        Summary::Count | Summary::Sum | Summary::Average(_) | Summary::Min | Summary::Max => {}
    }
    Ok(())
}

/// The value of a field before its function. `None` if it is missing or null.
fn found<'r>(field: &Field, row: RowRef<'r>) -> Result<Option<Cow<'r, Value>>, Unfit> {
    match field.find(row) {
        None if field.find_in_lists(row).is_some() => {
            Err("the field is inside a list; make a row of each item with `for_each`")
        }
        value => Ok(value.filter(|value| !value.is_null())),
    }
}

fn order_of(field: &Field, value: &Value) -> Result<Vec<u8>, Unfit> {
    let order = field.key_of(Some(value));
    match order[0] {
        key::MISSING => Err("a row has a value that the function does not accept"),
        key::COLLECTION => Err("a row has a list or an object there"),
        _ => Ok(order),
    }
}

/// The value after the function of a field. Decimals and times stay as they are written.
fn converted(field: &Field, value: &Value) -> Value {
    match field.function {
        Some(Function::LowerAscii) => value.as_str().map(str::to_ascii_lowercase).into(),
        Some(Function::Size) => {
            let of_collection =
                value.as_array().map(Vec::len).or(value.as_object().map(serde_json::Map::len));
            of_collection.or(value.as_str().map(|text| text.chars().count())).into()
        }
        Some(Function::Decimal | Function::Timestamp | Function::Typed) | None => value.clone(),
    }
}

fn decimal_of(field: &Field, value: &Value) -> Result<Decimal, Unfit> {
    let size = (field.function == Some(Function::Size)).then(|| converted(field, value));
    let value = size.as_ref().unwrap_or(value);
    if let Some(integer) = value.as_number().and_then(serde_json::Number::as_i128) {
        return Ok(Decimal::whole(integer));
    }
    if value.is_f64() && field.function != Some(Function::Decimal) {
        return Err("a row has a double, which is not exact; write `decimal(FIELD)` to add its digits");
    }

    let of_double = value.as_f64().map(|double| double.to_string());
    value
        .as_str()
        .or(of_double.as_deref())
        .and_then(Decimal::parse)
        .ok_or("a row has a value that is no integer and no decimal")
}

/// The first day of the period that has a time. A date is the same day in every zone.
fn start_of(period: Period, time: &Value, zone: &TimeZone) -> Result<Date, Unfit> {
    let start = || {
        let text = time.as_str()?;
        let day = if text.len() == "2026-06-01".len() {
            text.parse().ok()?
        } else {
            let utc = utc_of_rfc3339(text)?;
            Offset::UTC.to_timestamp(utc).map_or(utc, |at| zone.to_datetime(at)).date()
        };

        match period {
            Period::Day => Some(day),
            Period::Week => day.checked_sub(day.weekday().to_monday_zero_offset().days()).ok(),
            Period::Month => Some(day.first_of_month()),
            Period::Quarter => Date::new(day.year(), (day.month() - 1) / 3 * 3 + 1, 1).ok(),
            Period::Year => Some(day.first_of_year()),
        }
    };
    start().ok_or("a row has a value that is no timestamp and no date")
}

pub(super) fn append_key(
    GroupKey { field, period }: &GroupKey,
    row: RowRef<'_>,
    zone: &TimeZone,
    out: &mut Vec<u8>,
) -> Result<(), Unfit> {
    match (found(field, row)?, period) {
        (None, _) => out.push(key::NULL),
        (Some(value), None) => out.extend(order_of(field, &value)?),
        (Some(time), Some(period)) => {
            let start = start_of(*period, &time, zone)?;
            let [high, low] = (start.year() ^ i16::MIN).to_be_bytes();
            out.extend([key::TIME, high, low, start.month().cast_unsigned(), start.day().cast_unsigned()]);
        }
    }
    Ok(())
}

pub(super) fn key_cell(key: &GroupKey, row: RowRef<'_>, zone: &TimeZone) -> Result<Cell, Unfit> {
    let mut order = Vec::new();
    append_key(key, row, zone, &mut order)?;

    let value = match (found(&key.field, row)?, key.period) {
        (None, _) => Value::Null,
        (Some(value), None) => converted(&key.field, &value),
        (Some(time), Some(period)) => start_of(period, &time, zone)?.to_string().into(),
    };
    Ok(Cell { value, order })
}

impl Accumulator {
    pub(super) const EMPTY: Self = Self { count: 0, sum: Decimal::whole(0), extreme: None };

    pub(super) fn bytes(&self) -> usize {
        self.extreme.as_ref().map_or(0, |cell| cell.order.len())
    }

    pub(super) fn add(&mut self, Total { summary, field }: &Total, row: RowRef<'_>) -> Result<(), Unfit> {
        let Some(value) = found(field, row)? else { return Ok(()) };
        self.count += 1;

        match summary {
            Summary::Count if field.function.is_some() => drop(order_of(field, &value)?),
            Summary::Count => {}
            Summary::Sum | Summary::Average(_) => {
                self.sum = self.sum.checked_add(decimal_of(field, &value)?).ok_or(TOO_LARGE)?
            }
            Summary::Min | Summary::Max => {
                let order = order_of(field, &value)?;
                let known = self.extreme.as_ref().map(|cell| &cell.order);
                if known.is_some_and(|known| known[0] != order[0]) {
                    return Err(
                        "the rows have values of different types; give the field a type with a schema",
                    );
                }
                if known.is_none_or(
                    |known| if *summary == Summary::Min { order < *known } else { order > *known },
                ) {
                    self.extreme = Some(Cell { value: converted(field, &value), order });
                }
            }
        }
        Ok(())
    }

    pub(super) fn finish(self, summary: Summary) -> Result<Cell, Unfit> {
        Ok(match summary {
            Summary::Count => Cell::of_number(self.count.into()),
            Summary::Sum => Cell::of_number(self.sum.to_string().into()),
            Summary::Average(digits) if self.count > 0 => {
                Cell::of_number(self.sum.average(self.count, digits).ok_or(TOO_LARGE)?.to_string().into())
            }
            Summary::Average(_) | Summary::Min | Summary::Max => {
                self.extreme.unwrap_or_else(|| Cell::of_number(Value::Null))
            }
        })
    }
}

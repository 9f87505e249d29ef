//! Equality and order.
//!
//! Numbers of all kinds are compared by value. So is a string with a decimal, a timestamp or a duration, and an optional with
//! its content. Other values of different kinds are not equal, and have no order.
//!
//! A stored object has the key `7` as `"7"`, so that key equals both.
//!
//! An input of unknown type can have two readings. If they give different results, the comparison fails:
//!
//! | comparison | as strings | by value |
//! |---|---|---|
//! | `"9" < "10"` | false | true |
//! | `"90m" < "2h"` | false | true |
//! | `"9.50" == "9.5"`, `"10" == 10`, `"true" == true` | false | true |

use super::arithmetic::{advice, exact};
use super::decimal::Decimal;
use super::duration;
use super::fault::{Fault, Outcome};
use super::json::PRINT_GAS;
use super::meter::Meter;
use super::operators::Relation;
use super::timestamp::is_start_of_timestamp;
use super::types::Kind;
use super::value::{List, Map, Origin, Text, Value};
use std::cmp::Ordering;

pub(crate) fn holds(
    relation: Relation,
    left: &Value<'_>,
    right: &Value<'_>,
    meter: &mut Meter,
) -> Outcome<bool> {
    let accepts = match relation {
        Relation::Equal => return equals(left, right, meter),
        Relation::NotEqual => return equals(left, right, meter).map(|is_equal| !is_equal),
        Relation::In => return contains(right, left, meter),
        Relation::Less => Ordering::is_lt,
        Relation::LessOrEqual => Ordering::is_le,
        Relation::Greater => Ordering::is_gt,
        Relation::GreaterOrEqual => Ordering::is_ge,
    };
    order(left, right, meter).map(accepts)
}

pub(crate) fn equals(left: &Value<'_>, right: &Value<'_>, meter: &mut Meter) -> Outcome<bool> {
    use Value::{Bool, Bytes, Duration, Null, Optional, String, Timestamp, Type};

    match (left, right) {
        (String(left), String(right)) => strings_equal(left, right, meter),
        (Null, Null) | (Optional(None), Optional(None)) => Ok(true),
        (Optional(Some(_)), Optional(None)) | (Optional(None), Optional(Some(_))) => Ok(false),
        (Optional(Some(content)), other) | (other, Optional(Some(content))) => equals(content, other, meter),
        (Optional(None), Null) | (Null, Optional(None)) => Err(Fault::of_value(
            "a missing field is compared with a value that is null: say what it means with `orValue`",
        )),
        (String(text), other) | (other, String(text)) => string_equals(text, other, meter),
        (Bool(left), Bool(right)) => Ok(left == right),
        (Timestamp(left), Timestamp(right)) => Ok(left == right),
        (Duration(left), Duration(right)) => Ok(left == right),
        // The sum of an empty list of durations is 0.
        (Duration(length), Value::Int(0)) | (Value::Int(0), Duration(length)) => Ok(length.is_zero()),
        (Type(left), Type(right)) => Ok(left == right),
        (Bytes(left), Bytes(right)) => meter.read(left.len()).map(|()| left == right),
        (Value::List(left), Value::List(right)) => lists_equal(left, right, meter),
        (Value::Map(left), Value::Map(right)) => maps_equal(left, right, meter),
        _ => Ok(number_order(left, right, meter)? == Some(Ordering::Equal)),
    }
}

fn strings_equal(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<bool> {
    meter.read(left.len().min(right.len()))?;
    if **left == **right {
        return Ok(true);
    }
    if left.origin() != Origin::Untyped || right.origin() != Origin::Untyped {
        let is_equal = order_of_stored(left, right, meter)? == Some(Ordering::Equal);
        return if is_equal && (is_code(left) || is_code(right)) {
            Err(equal_only_as_numbers(left, right))
        } else {
            Ok(is_equal)
        };
    }

    if let Some(order) = order_as_times(left, right, meter)? {
        return Ok(order.is_eq());
    }
    let has_point = |text: &Text<'_>| Decimal::is_usual(text) && text.contains('.');
    let may_be_equal = left.len() != right.len() && (has_point(left) || has_point(right));
    if may_be_equal && order_as_amounts(left, right, meter)? == Some(Ordering::Equal) {
        return Err(equal_only_as_numbers(left, right));
    }
    Ok(false)
}

/// Whether a string such as `007` is probably no amount, even in a field that can have one.
fn is_code(text: &Text<'_>) -> bool {
    text.len() > 1 && text.starts_with('0') && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn equal_only_as_numbers(left: &Text<'_>, right: &Text<'_>) -> Fault {
    Fault::of_type_quoting(|quoting| {
        format!(
            "{} and {} are equal as numbers, but not as strings: write `decimal(x)`, or `string(x)`",
            quoting.string(left),
            quoting.string(right)
        )
    })
}

/// Compares a string with a value that is no string.
fn string_equals(text: &Text<'_>, other: &Value<'_>, meter: &mut Meter) -> Outcome<bool> {
    if let Some(value) = meaning_beside(other, text, meter)? {
        return equals(&value, other, meter);
    }
    if text.origin() == Origin::Expression {
        return Ok(false);
    }
    if text.origin() == Origin::Key {
        return Ok(other.key_text().is_some_and(|key| key == **text));
    }

    let is_equal_by_value = if let Value::Bool(value) = other {
        text.parse() == Ok(*value)
    } else if Decimal::is_usual(text) {
        let number = text.parsed(Kind::Decimal, meter)?.unwrap_or(Value::Null);
        number_order(&number, other, meter)? == Some(Ordering::Equal)
    } else {
        false
    };
    if !is_equal_by_value {
        return Ok(false);
    }

    let conversion = if other.kind() == Kind::Bool { "bool" } else { "decimal" };
    Err(Fault::of_type_quoting(|quoting| {
        format!(
            "the string {} is compared with {}: convert one of them with `{conversion}(x)` or `string(x)`",
            quoting.string(text),
            other.kind().described()
        )
    }))
}

/// The value of a string that is stored with a type, or that is compared with a decimal, a timestamp or a duration.
fn meaning_beside<'v>(other: &Value<'_>, text: &Text<'_>, meter: &mut Meter) -> Outcome<Option<Value<'v>>> {
    match text.stored(meter)? {
        Some(value) => Ok(Some(value)),
        None => text.parsed(other.kind(), meter),
    }
}

/// The order by value, if one string is stored with a type, and the other one can be read as the same.
fn order_of_stored(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<Option<Ordering>> {
    let values = if let Some(left) = left.stored(meter)? {
        right.parsed(left.kind(), meter)?.map(|right| (left, right))
    } else if let Some(right) = right.stored(meter)? {
        left.parsed(right.kind(), meter)?.map(|left| (left, right))
    } else {
        None
    };
    values.map(|(left, right)| order(&left, &right, meter)).transpose()
}

fn lists_equal(left: &List<'_>, right: &List<'_>, meter: &mut Meter) -> Outcome<bool> {
    if left.len() != right.len() {
        return Ok(false);
    }

    for (left, right) in left.iter().zip(right.iter()) {
        meter.charge(2)?;
        if !equals(&left, &right, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn maps_equal(left: &Map<'_>, right: &Map<'_>, meter: &mut Meter) -> Outcome<bool> {
    if left.len() != right.len() {
        return Ok(false);
    }

    // Only an input finds the key 1 under "1", so an input must be the one that is searched.
    let (walked, searched) = if matches!(left, Map::Input(..)) { (right, left) } else { (left, right) };
    meter.charge(1)?;
    for (key, value) in walked.iter() {
        meter.charge(3 + searched.search_gas(key.as_str().map_or(0, str::len)))?;
        let Some(other) = searched.get(&key) else { return Ok(false) };
        if !equals(&value, &other, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// `item in container`.
pub(crate) fn contains(container: &Value<'_>, item: &Value<'_>, meter: &mut Meter) -> Outcome<bool> {
    if let Value::Map(map) = container {
        let Some(key) = item.clone().content() else { return Ok(false) };
        meter.charge(map.search_gas(key.as_str().map_or(0, str::len)))?;
        return Ok(map.get(&key).is_some());
    }
    let Value::List(list) = container else {
        return Err(Fault::expected("a list or an object", container).in_function("in"));
    };

    for candidate in list.iter() {
        meter.charge(1)?;
        if equals(item, &candidate, meter)? {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) fn order(left: &Value<'_>, right: &Value<'_>, meter: &mut Meter) -> Outcome<Ordering> {
    use Value::{Bool, Bytes, Duration, String, Timestamp};

    let order = match (left, right) {
        (String(left), String(right)) => Some(string_order(left, right, meter)?),
        (String(text), other) => {
            meaning_beside(other, text, meter)?.map(|left| order(&left, other, meter)).transpose()?
        }
        (other, String(text)) => {
            meaning_beside(other, text, meter)?.map(|right| order(other, &right, meter)).transpose()?
        }
        (Bool(left), Bool(right)) => Some(left.cmp(right)),
        (Timestamp(left), Timestamp(right)) => Some(left.cmp(right)),
        (Duration(left), Duration(right)) => Some(left.cmp(right)),
        (Duration(_), Value::Int(0)) | (Value::Int(0), Duration(_)) => {
            Some(order(left.beside_time(), right.beside_time(), meter)?)
        }
        (Bytes(left), Bytes(right)) => meter.read(left.len()).map(|()| Some(left.cmp(right)))?,
        _ => number_order(left, right, meter)?,
    };
    order.ok_or_else(|| no_order(left, right))
}

fn no_order(left: &Value<'_>, right: &Value<'_>) -> Fault {
    if left.kind().is_number() && right.kind().is_number() {
        return Fault::of_value("NaN has no order");
    }

    let advice = advice(false, [left.kind(), right.kind()]);
    let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
    Fault::of_type_quoting(|quoting| {
        format!("{} and {} have no order{advice}", left.shown(quoting), right.shown(quoting))
    })
}

fn string_order(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<Ordering> {
    if let Some(order) = order_of_stored(left, right, meter)? {
        return Ok(order);
    }
    if let Some(order) = order_as_times(left, right, meter)? {
        return Ok(order);
    }
    check_has_value(left)?;
    check_has_value(right)?;
    check_is_comparable(left, right, meter)?;
    check_is_comparable(right, left, meter)?;

    // The tests for other readings take longer than the comparison.
    meter.charge(6)?;
    meter.read(left.len().min(right.len()))?;
    let as_strings = (**left).cmp(&**right);
    let (by_value, kind) = match left.durations_with(right, meter)? {
        Some([left, right]) => (Some(left.cmp(&right)), ["durations", "duration"]),
        None if is_time_beside_date(left, right) || is_time_beside_date(right, left) => {
            (order_of_times(left, right, meter)?.filter(|order| order.is_ne()), ["times", "timestamp"])
        }
        None => (order_as_numbers(left, right, meter)?, ["numbers", "decimal"]),
    };
    if by_value.is_none_or(|by_value| by_value == as_strings) {
        return Ok(as_strings);
    }

    let [values, conversion] = kind;
    Err(Fault::of_type_quoting(|quoting| {
        format!(
            "{} and {} have another order as {values} than as strings: write `{conversion}(x)`, or `string(x)`",
            quoting.string(left),
            quoting.string(right)
        )
    }))
}

/// Refuses to compare a stored decimal or time by its characters with a string that is mistyped or of another type, such as
/// `9,50`. A word or an empty string is a placeholder, and `2026-06` is a bound. But a word from an input of unknown type is
/// no placeholder for a decimal or a duration: it would be greater than every limit.
fn check_is_comparable(typed: &Text<'_>, other: &Text<'_>, meter: &mut Meter) -> Outcome<()> {
    let is_word = !other.starts_with(|c: char| c.is_ascii_digit());
    let is_amount_beside_input = matches!(typed.origin(), Origin::Decimal | Origin::Duration)
        && other.origin() == Origin::Untyped
        && !other.is_empty();
    if !typed.is_typed() || (is_word && !is_amount_beside_input) {
        return Ok(());
    }
    let Some(value) = typed.stored(meter)? else { return Ok(()) };

    // An offset changes the order by less than a day.
    let is_exact = typed.ends_with('Z') || other.len() <= "2026-06".len();
    if value.kind() == Kind::Timestamp && !other.is_typed() && is_start_of_timestamp(other) && is_exact {
        return Ok(());
    }
    Err(Fault::of_type_quoting(|quoting| {
        format!(
            "{} is {}, but {} is not",
            quoting.string(typed),
            value.kind().described(),
            quoting.string(other)
        )
    }))
}

/// A schema accepts durations with months or years. They have no fixed length, so they have no order.
fn check_has_value(text: &Text<'_>) -> Outcome<()> {
    if text.origin() == Origin::Duration && text.starts_with('P') {
        duration::try_parse(text)?;
    }
    Ok(())
}

/// The order of two inputs that are timestamps. Their offsets and their digits after the point may differ.
fn order_as_times(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<Option<Ordering>> {
    let has_input = left.origin() != Origin::Expression || right.origin() != Origin::Expression;
    let have_same_form = left.len() == right.len() && left.ends_with('Z') && right.ends_with('Z');
    if !has_input || have_same_form || !left.has_form_of_timestamp() || !right.has_form_of_timestamp() {
        return Ok(None);
    }
    order_of_times(left, right, meter)
}

/// Whether an input of unknown type has an offset, so that its day in UTC may be another one than it spells.
fn is_time_beside_date(time: &Text<'_>, date: &Text<'_>) -> bool {
    let has_offset = time.has_form_of_timestamp() && !time.ends_with('Z');
    time.origin() == Origin::Untyped && has_offset && date.len() == "2026-06-01".len()
}

fn order_of_times(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<Option<Ordering>> {
    let times = left.parsed(Kind::Timestamp, meter)?.zip(right.parsed(Kind::Timestamp, meter)?);
    times.map(|(left, right)| order(&left, &right, meter)).transpose()
}

/// The order by value, if both strings may be meant as numbers.
fn order_as_numbers(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<Option<Ordering>> {
    if let Some(order) = order_as_amounts(left, right, meter)? {
        return Ok(Some(order));
    }
    if !is_unusual_number_beside(left, right) && !is_unusual_number_beside(right, left) {
        return Ok(None);
    }

    meter.charge(4)?;
    meter.read(left.len() + right.len())?;
    let numbers = left.parse::<f64>().ok().zip(right.parse::<f64>().ok());
    Ok(numbers.and_then(|(left, right)| left.partial_cmp(&right)))
}

/// Whether an input of unknown type, such as `+1000`, `0900` or `10e9`, may be a number beside one in the usual form. Two
/// strings of the same length without a sign are codes.
fn is_unusual_number_beside(input: &Text<'_>, usual: &Text<'_>) -> bool {
    let is_code = input.len() == usual.len() && !input.starts_with('+');
    input.origin() == Origin::Untyped
        && input.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c))
        && !is_code
        && Decimal::is_usual(usual)
}

fn order_as_amounts(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<Option<Ordering>> {
    let are_keys = left.origin() == Origin::Key && right.origin() == Origin::Key;
    let may_be_amounts = (left.may_be_amount() || right.may_be_amount() || are_keys)
        && [left, right].iter().all(|text| Decimal::is_usual(text));
    if !may_be_amounts {
        return Ok(None);
    }

    meter.charge(4)?;
    Ok(Decimal::parse(left).zip(Decimal::parse(right)).map(|(left, right)| left.order(right)))
}

/// `None` if one of them is no number, or is NaN.
fn number_order(left: &Value<'_>, right: &Value<'_>, meter: &mut Meter) -> Outcome<Option<Ordering>> {
    Ok(match (left, right) {
        (Value::Int(left), Value::Int(right)) => Some(left.cmp(right)),
        (Value::Double(left), Value::Double(right)) => left.partial_cmp(right),
        (Value::Double(double), other) => double_order(*double, other, meter)?,
        (other, Value::Double(double)) => double_order(*double, other, meter)?.map(Ordering::reverse),
        _ => {
            meter.charge(1)?;
            exact(left).zip(exact(right)).map(|(left, right)| left.order(right))
        }
    })
}

/// As in CEL, an integer is rounded to a double. Beside a decimal, a double is the shortest number that stands for it.
fn double_order(double: f64, other: &Value<'_>, meter: &mut Meter) -> Outcome<Option<Ordering>> {
    let Value::Decimal(decimal) = other else {
        return Ok(other.as_exact_integer().and_then(|integer| double.partial_cmp(&(integer as f64))));
    };

    meter.charge(3 * PRINT_GAS)?;
    let written = Decimal::parse(&double.to_string());
    Ok(written.map(|written| written.order(*decimal)).or_else(|| double.partial_cmp(&decimal.to_double())))
}

/// Sorts items by their keys. Those with equal keys keep their order.
///
/// It is a merge sort of its own, because a comparison can fail, and takes gas.
pub(crate) fn sort<'a>(
    keys: &[Value<'a>],
    items: &[Value<'a>],
    meter: &mut Meter,
) -> Outcome<Vec<Value<'a>>> {
    meter.charge(3 * keys.len())?;
    let keys = keys.iter().map(|key| key.restored(meter)).collect::<Outcome<Vec<_>>>()?;

    let mut positions: Vec<usize> = (0..keys.len()).collect();
    let mut merged = Vec::with_capacity(positions.len());
    let mut run = 1;
    while run < positions.len() {
        for pair in positions.chunks(2 * run) {
            let (first, second) = pair.split_at(run.min(pair.len()));
            merge(first, second, &keys, &mut merged, meter)?;
        }
        std::mem::swap(&mut positions, &mut merged);
        merged.clear();
        run *= 2;
    }
    Ok(positions.into_iter().map(|position| items[position].clone()).collect())
}

fn merge(
    mut first: &[usize],
    mut second: &[usize],
    keys: &[Value<'_>],
    out: &mut Vec<usize>,
    meter: &mut Meter,
) -> Outcome<()> {
    while let ([left, first_rest @ ..], [right, second_rest @ ..]) = (first, second) {
        meter.charge(2)?;
        if order(&keys[*left], &keys[*right], meter)?.is_le() {
            out.push(*left);
            first = first_rest;
        } else {
            out.push(*right);
            second = second_rest;
        }
    }
    out.extend(first.iter().chain(second));
    Ok(())
}

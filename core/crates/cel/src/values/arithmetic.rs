//! `+`, `-`, `*`, `/` and `%`. A result is exact or an error, except that doubles are rounded.
//!
//! | operands | result |
//! |---|---|
//! | two integers | an integer |
//! | a double and a number | a double; but `%` needs integers, and takes `3.0` as 3 |
//! | a decimal, and a decimal or an integer | a decimal |
//! | timestamps and durations | as in CEL; a duration can also be multiplied by an integer |
//! | two strings, bytes or lists | `+` joins them |
//!
//! A stored decimal or time is a string in JSON. It calculates as what it is, and `+` still joins it with other strings. Two
//! strings that may be amounts or times are not joined, unless the source shows that this is meant.

use super::decimal::Decimal;
use super::duration;
use super::fault::{Fault, Outcome};
use super::message::Quoting;
use super::meter::Meter;
use super::operators::Operator;
use super::timestamp::is_start_of_timestamp;
use super::types::Kind;
use super::value::{Origin, Text, Value};
use jiff::SignedDuration;

/// The gas for an operation on decimals or times.
const EXACT_GAS: usize = 3;
/// The gas for a division of decimals, which tries 18 digits.
const DIVISION_GAS: usize = 12;

/// Applies an operator. `joins`: the source shows that `+` is meant to join strings.
pub(crate) fn calculate<'a>(
    operator: Operator,
    joins: bool,
    [left, right]: [&Value<'a>; 2],
    meter: &mut Meter,
) -> Outcome<Value<'a>> {
    if left.as_text().is_none() && right.as_text().is_none() {
        return calculate_values(operator, left, right, meter);
    }

    if let Some([first, second]) = typed_operands(operator, joins, [left, right], meter)? {
        // The error must show a string without a type as it was given: only its content has decided how it is read.
        let is_untyped = |operand: &Value<'_>| operand.as_text().is_some_and(|text| !text.is_typed());
        return match calculate_values(operator, &first, &second, meter) {
            Err(Fault::Type(_)) if is_untyped(left) || is_untyped(right) => {
                Err(mismatch(operator, left, right))
            }
            result => result,
        };
    }
    match (operator, left, right) {
        (Operator::Add, Value::String(left), Value::String(right)) => join_strings(joins, left, right, meter),
        _ => Err(mismatch(operator, left, right)),
    }
}

/// The operands as numbers or times, if each string among them is meant as one.
fn typed_operands<'a>(
    operator: Operator,
    joins: bool,
    [left, right]: [&Value<'a>; 2],
    meter: &mut Meter,
) -> Outcome<Option<[Value<'a>; 2]>> {
    let left = left.restored(meter)?;
    let right = right.restored(meter)?;
    Ok(match (&left, &right) {
        (Value::String(_), Value::String(_)) => None,
        (other, Value::String(text)) => {
            meaning_beside(other, text, operator, joins, meter)?.map(|right| [left, right])
        }
        // `id + event.timestamp` is a string, also if the id is `5m`.
        (Value::String(_), Value::Timestamp(_)) if operator == Operator::Add => None,
        (Value::String(text), other) => {
            meaning_beside(other, text, operator, joins, meter)?.map(|left| [left, right])
        }
        _ => Some([left, right]),
    })
}

/// What a string means beside a decimal, a timestamp or a duration; `None` if it is meant as a string.
fn meaning_beside<'a>(
    other: &Value<'_>,
    text: &Text<'_>,
    operator: Operator,
    joins: bool,
    meter: &mut Meter,
) -> Outcome<Option<Value<'a>>> {
    if let Value::Decimal(_) = other {
        let is_amount =
            !joins && (text.may_be_amount() || matches!(text.origin(), Origin::Expression | Origin::Key));
        return if is_amount { text.parsed(Kind::Decimal, meter) } else { Ok(None) };
    }
    if !matches!(other, Value::Timestamp(_) | Value::Duration(_)) {
        return Ok(None);
    }

    let duration = text.parsed(Kind::Duration, meter)?;
    let may_be_time =
        duration.is_none() && !joins && (operator == Operator::Subtract || other.kind() == Kind::Duration);
    if may_be_time { text.parsed(Kind::Timestamp, meter) } else { Ok(duration) }
}

fn join_strings<'a>(joins: bool, left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<Value<'a>> {
    let ambiguity = |quoting: Quoting| {
        format!(
            "{} + {} may be a sum or a longer string: convert both with `decimal(x)`, `timestamp(x)` or `duration(x)`, \
             or write `string(a) + b`",
            quoting.string(left),
            quoting.string(right)
        )
    };
    if !joins && (may_be_sum(left, right) || may_be_sum_of_times(left, right, meter)?) {
        return Err(Fault::of_type_quoting(ambiguity));
    }
    // This depends only on what the strings spell, so no type shows it.
    if is_time_and_duration(left, right, meter)? {
        return Err(Fault::of_value_quoting(ambiguity));
    }

    meter.create(left.len() + right.len())?;
    Ok(Value::String(Text::Shared([&**left, &**right].concat().into(), Origin::Expression)))
}

/// Whether two strings may be meant as amounts, even if one of them is mistyped.
fn may_be_sum(left: &Text<'_>, right: &Text<'_>) -> bool {
    let is_addend = |amount: &Text<'_>, other: &Text<'_>| {
        let is_untyped = other.origin() == Origin::Untyped;
        let is_input = is_untyped || other.origin() == Origin::String;
        let is_beside_decimal = is_untyped && amount.origin() == Origin::Decimal;
        Decimal::is_usual(other) || is_beside_decimal || (is_input && is_mistyped_amount(other))
    };
    // A key may have been an integer before it was stored.
    let are_keys = [left, right].iter().all(|text| text.origin() == Origin::Key && Decimal::is_usual(text));
    are_keys
        || (left.may_be_amount() && is_addend(left, right))
        || (right.may_be_amount() && is_addend(right, left))
}

/// Such as `1,50` or `1.50 `.
fn is_mistyped_amount(text: &str) -> bool {
    const BYTES_MAX: usize = 64;
    text.len() <= BYTES_MAX
        && text.contains(|c: char| c.is_ascii_digit())
        && text.contains([',', '.', ' '])
        && text.bytes().all(|byte| byte.is_ascii_digit() || b"+-,. ".contains(&byte))
}

/// Whether the second string may be meant as a duration that is added to a timestamp or to another duration.
fn may_be_sum_of_times(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<bool> {
    // A duration with months is valid in a payload, but has no value.
    if right.origin() == Origin::Duration && left.origin() != Origin::Expression {
        return Ok(right.starts_with('P'));
    }
    if left.origin() != Origin::Untyped || right.origin() != Origin::Untyped {
        return Ok(false);
    }

    let is_time = left.has_form_of_timestamp() && right.parsed(Kind::Duration, meter)?.is_some();
    Ok(is_time || left.durations_with(right, meter)?.is_some())
}

/// Such as `payload.day + '1d'`. A date is a string for a schema, so it is not known whether a later date is meant. The
/// same holds for a timestamp of unknown type.
fn is_time_and_duration(left: &Text<'_>, right: &Text<'_>, meter: &mut Meter) -> Outcome<bool> {
    let may_be_date = left.origin() != Origin::Expression
        && left.len() == "2026-06-01".len()
        && is_start_of_timestamp(left);
    let may_be_timestamp = left.origin() == Origin::Untyped && left.has_form_of_timestamp();
    Ok((may_be_date || may_be_timestamp)
        && right.starts_with(|c: char| c.is_ascii_digit())
        && right.parsed(Kind::Duration, meter)?.is_some())
}

/// Applies an operator to operands that are no strings.
fn calculate_values<'a>(
    operator: Operator,
    left: &Value<'a>,
    right: &Value<'a>,
    meter: &mut Meter,
) -> Outcome<Value<'a>> {
    use Value::{Bytes, Double, Duration, Int, List, Timestamp, UInt};

    match (left, right) {
        (Int(_) | UInt(_), Int(_) | UInt(_)) => calculate_integers(operator, left, right),
        (Int(_) | UInt(_) | Double(_), Int(_) | UInt(_) | Double(_)) => {
            calculate_doubles(operator, left, right)
        }
        (Timestamp(_) | Duration(_), _) | (_, Duration(_)) => {
            meter.charge(EXACT_GAS)?;
            calculate_times(operator, left, right)
        }
        (List(first), List(second)) if operator == Operator::Add => {
            let mut items = first.items(meter)?;
            items.reserve_exact(second.len());
            items.append(&mut second.items(meter)?);
            Value::list(items, meter)
        }
        (Bytes(first), Bytes(second)) if operator == Operator::Add => {
            meter.create(first.len() + second.len())?;
            Ok(Bytes([&**first, &**second].concat().into()))
        }
        _ => match exact(left).zip(exact(right)) {
            Some((left, right)) => calculate_decimals(operator, left, right, meter),
            None => Err(mismatch(operator, left, right)),
        },
    }
}

/// The decimal that a decimal or an integer is.
pub(crate) fn exact(value: &Value<'_>) -> Option<Decimal> {
    if let Value::Decimal(decimal) = value {
        Some(*decimal)
    } else {
        value.as_exact_integer().map(Decimal::whole)
    }
}

fn calculate_decimals<'a>(
    operator: Operator,
    left: Decimal,
    right: Decimal,
    meter: &mut Meter,
) -> Outcome<Value<'a>> {
    meter.charge(if operator == Operator::Divide { DIVISION_GAS } else { EXACT_GAS })?;
    let result = match operator {
        Operator::Add => left.add(right),
        Operator::Subtract => left.subtract(right),
        Operator::Multiply => left.multiply(right),
        Operator::Divide => left.divide_exactly(right),
        Operator::Remainder => return Err(Fault::of_type("`%` needs integers, not decimals")),
    };
    result.map(Value::Decimal).map_err(Fault::of_value)
}

fn calculate_times<'a>(operator: Operator, left: &Value<'_>, right: &Value<'_>) -> Outcome<Value<'a>> {
    use Value::{Duration, Timestamp};

    let [left, right] =
        if operator == Operator::Multiply { [left, right] } else { [left, right].map(Value::beside_time) };
    let length = match (operator, left, right) {
        (Operator::Add, Timestamp(time), Duration(by)) | (Operator::Add, Duration(by), Timestamp(time)) => {
            return time.plus(*by).map(Timestamp);
        }
        (Operator::Subtract, Timestamp(time), Duration(by)) => return time.plus(-*by).map(Timestamp),
        (Operator::Subtract, Timestamp(later), Timestamp(earlier)) => Some(later.since(*earlier)),
        (Operator::Add, Duration(first), Duration(second)) => first.checked_add(*second),
        (Operator::Subtract, Duration(first), Duration(second)) => first.checked_sub(*second),
        (Operator::Multiply, Duration(length), factor) | (Operator::Multiply, factor, Duration(length)) => {
            let nanoseconds = length.as_nanos().checked_mul(duration_factor(factor, left, right)?);
            nanoseconds.and_then(SignedDuration::try_from_nanos_i128)
        }
        _ => return Err(mismatch(operator, left, right)),
    };
    duration::checked(length).map(Duration)
}

/// The integer by which a duration is multiplied. It is one of the two operands.
fn duration_factor(factor: &Value<'_>, left: &Value<'_>, right: &Value<'_>) -> Outcome<i128> {
    factor.as_integer().ok_or_else(|| {
        if factor.kind() == Kind::Double {
            return Fault::of_value("a duration can only be multiplied by an integer: use a smaller unit");
        }
        mismatch(Operator::Multiply, left, right)
    })
}

fn calculate_integers<'a>(operator: Operator, left: &Value<'_>, right: &Value<'_>) -> Outcome<Value<'a>> {
    let failed = |reason: &str| failure(operator, left, right, reason);
    let (Some(first), Some(second)) = (left.as_integer(), right.as_integer()) else {
        return Err(failed("it needs integers: `int(x)` removes the fraction"));
    };

    let result = match operator {
        Operator::Add => first.checked_add(second),
        Operator::Subtract => first.checked_sub(second),
        Operator::Multiply => first.checked_mul(second),
        Operator::Divide | Operator::Remainder if second == 0 => return Err(failed("division by zero")),
        Operator::Divide => first.checked_div(second),
        Operator::Remainder => first.checked_rem(second),
    };

    // JSON has no unsigned integers, so the result has the other sign if it needs it. Two `int`s give an `int`.
    let signed = || Some(Value::Int(result?.try_into().ok()?));
    let unsigned = || Some(Value::UInt(result?.try_into().ok()?));
    let result = match (left, right) {
        (Value::Int(_), Value::Int(_)) => signed(),
        (Value::UInt(_), Value::UInt(_)) => unsigned().or_else(signed),
        _ => signed().or_else(unsigned),
    };
    result.ok_or_else(|| failed("the result does not fit into 64 bits"))
}

fn calculate_doubles<'a>(operator: Operator, left: &Value<'_>, right: &Value<'_>) -> Outcome<Value<'a>> {
    let failed = |reason: &str| failure(operator, left, right, reason);
    let (Some(first), Some(second)) = (exact_double(left), exact_double(right)) else {
        return Err(failed("the integer cannot be converted to a double exactly: use `decimal(x)`"));
    };

    let result = match operator {
        Operator::Add => first + second,
        Operator::Subtract => first - second,
        Operator::Multiply => first * second,
        Operator::Divide if second == 0.0 => return Err(failed("division by zero")),
        Operator::Divide => first / second,
        Operator::Remainder => return calculate_integers(operator, left, right),
    };
    if !result.is_finite() && first.is_finite() && second.is_finite() {
        return Err(failed("the result is too large for a number"));
    }
    Ok(Value::Double(result))
}

fn exact_double(number: &Value<'_>) -> Option<f64> {
    if let Value::Double(double) = *number {
        return Some(double);
    }
    let integer = number.as_exact_integer()?;
    Some(integer as f64).filter(|double| *double as i128 == integer)
}

/// `-x`.
pub(crate) fn negate<'a>(value: &Value<'a>, meter: &mut Meter) -> Outcome<Value<'a>> {
    let value = value.restored(meter)?;
    if let Value::Int(integer) = value {
        let too_large = || Fault::of_value("the result does not fit into 64 bits");
        return integer.checked_neg().map(Value::Int).ok_or_else(too_large);
    }
    if let Value::Double(double) = value {
        return Ok(Value::Double(-double));
    }
    if let Value::Decimal(decimal) = value {
        return decimal.negated().map(Value::Decimal).map_err(Fault::of_value);
    }
    if let Value::Duration(length) = value {
        return Ok(Value::Duration(-length));
    }
    Err(Fault::of_type_quoting(|quoting| format!("`-` cannot be used with {}", value.shown(quoting))))
}

fn failure(operator: Operator, left: &Value<'_>, right: &Value<'_>, reason: &str) -> Fault {
    let shown = |number: &Value<'_>| match number.as_exact_integer() {
        Some(integer) => integer.to_string(),
        None => {
            exact_double(number).map(|double| serde_json::Value::from(double).to_string()).unwrap_or_default()
        }
    };
    Fault::of_value_quoting(|quoting| {
        format!(
            "{} {} {}: {reason}",
            quoting.value(shown(left)),
            operator.sign(),
            quoting.value(shown(right))
        )
    })
}

fn mismatch(operator: Operator, left: &Value<'_>, right: &Value<'_>) -> Fault {
    let advice = advice(operator == Operator::Add, [left.kind(), right.kind()]);
    let advice = advice.map(|advice| format!("; {advice}")).unwrap_or_default();
    Fault::of_type_quoting(|quoting| {
        format!(
            "`{}` cannot be used with {} and {}{advice}",
            operator.sign(),
            left.shown(quoting),
            right.shown(quoting)
        )
    })
}

/// What helps if an operator cannot be used with these kinds. `may_join`: the operator is `+`.
pub(crate) fn advice(may_join: bool, kinds: [Kind; 2]) -> Option<&'static str> {
    let has = |kind: Kind| kinds.contains(&kind);
    let has_time = has(Kind::Timestamp) || has(Kind::Duration);

    if has(Kind::Optional) {
        Some("`x.orValue(default)` gives the value of an optional")
    } else if has(Kind::Null) {
        None
    } else if has_time && has(Kind::String) {
        Some("`timestamp(x)` and `duration(x)` read a string, and `string(x)` makes one")
    } else if has_time {
        Some("a duration has a unit, as in `duration('30m')` or `duration('1d') * days`")
    } else if has(Kind::String) && may_join {
        Some("`string(x)` makes a string of a value, and `decimal(x)` reads a number")
    } else if has(Kind::String) {
        Some("`int(x)`, `decimal(x)` and `timestamp(x)` read a string")
    } else if has(Kind::Decimal) && has(Kind::Double) {
        Some("a double is not exact: write `decimal(x)`")
    } else {
        None
    }
}

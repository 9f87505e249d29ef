//! The functions of `math`, and those for decimals.

use super::call::Call;
use super::collections::extreme;
use super::conversions::{decimal_of, digits_of, double_of};
use crate::values::arithmetic::{exact, negate};
use crate::values::decimal::{DIGITS_MAX, Decimal, Rounding};
use crate::values::fault::{Fault, Outcome};
use crate::values::json::PRINT_GAS;
use crate::values::value::Value;
use std::cmp::Ordering;

/// The gas for a division of 128 bits.
const ROUNDING_GAS: usize = 4;

fn digits(call: &Call<'_, '_>, argument: usize) -> Outcome<u32> {
    let digits = call.integer(argument)?;
    let invalid = || {
        Fault::of_value_quoting(|quoting| {
            format!("{} digits after the point; from 0 to {DIGITS_MAX} are allowed", quoting.value(digits))
        })
    };
    u32::try_from(digits).ok().filter(|digits| *digits <= DIGITS_MAX).ok_or_else(invalid)
}

fn rounding(call: &Call<'_, '_>, argument: usize) -> Outcome<Rounding> {
    Rounding::parse(call.string_or(argument, "half_up")?).map_err(Fault::of_value)
}

/// The first argument with so many digits. It may have more digits than a decimal can.
fn rounded(call: &mut Call<'_, '_>, digits: u32, mode: Rounding) -> Outcome<Decimal> {
    call.meter.charge(ROUNDING_GAS)?;
    let result = match exact(call.value(0)) {
        Some(number) => number.round(digits, mode),
        None => Decimal::parse_rounded(&digits_of(call.value(0), call.meter)?, digits, mode),
    };
    result.map_err(Fault::of_value)
}

/// `x.round(digits)`, `x.round(digits, mode)`.
pub(super) fn round<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let digits = digits(call, 1)?;
    let mode = rounding(call, 2)?;
    rounded(call, digits, mode).map(Value::Decimal)
}

/// `x.divide(y, digits)`, `x.divide(y, digits, mode)`.
pub(super) fn divide<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let dividend = operand(call, 0)?;
    let divisor = operand(call, 1)?;
    call.meter.charge(ROUNDING_GAS)?;
    dividend
        .divide(divisor, digits(call, 2)?, rounding(call, 3)?)
        .map(Value::Decimal)
        .map_err(Fault::of_value)
}

/// An operand of `divide`. A double is not exact anyway, so it is rounded if it has too many digits.
fn operand(call: &mut Call<'_, '_>, argument: usize) -> Outcome<Decimal> {
    let value = call.value(argument);
    match decimal_of(value, call.meter) {
        Err(Fault::Value(_)) if matches!(value, Value::Double(_)) => {
            Decimal::parse_rounded(&digits_of(value, call.meter)?, DIGITS_MAX, Rounding::HalfEven)
                .map_err(Fault::of_value)
        }
        outcome => outcome,
    }
}

/// `x.formatted(digits)`, with the strings for the decimal point and between thousands as further arguments.
pub(super) fn formatted<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let digits = digits(call, 1)?;
    let number = rounded(call, digits, Rounding::HalfUp)?.to_string();
    let point = call.string_or(2, ".")?;
    let thousands = call.string_or(3, "")?;
    call.meter.charge(2 * PRINT_GAS)?;
    call.meter.copy(point.len() + thousands.len() * number.len() / 3)?;

    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let first_digit = usize::from(whole.starts_with('-'));
    let mut out = String::new();
    for (position, digit) in whole.char_indices() {
        let begins_group = position > first_digit && (whole.len() - position) % 3 == 0;
        if begins_group {
            out.push_str(thousands);
        }
        out.push(digit);
    }
    if !fraction.is_empty() {
        out.push_str(point);
        out.push_str(fraction);
    }
    call.new_string(&out)
}

/// The first argument, which must be a number.
fn number<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let number = call.restored(0)?;
    if number.kind().is_number() { Ok(number) } else { Err(Fault::expected("a number", &number)) }
}

/// Rounds a number to an integer, and keeps its kind. `mode` rounds a decimal as `round` rounds a double.
fn to_integer<'a>(call: &mut Call<'a, '_>, mode: Rounding, round: fn(f64) -> f64) -> Outcome<Value<'a>> {
    let number = number(call)?;
    if let Value::Decimal(decimal) = number {
        call.meter.charge(ROUNDING_GAS)?;
        return decimal.round(0, mode).map(Value::Decimal).map_err(Fault::of_value);
    }
    Ok(if let Value::Double(double) = number { Value::Double(round(double)) } else { number })
}

pub(super) fn ceil<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    to_integer(call, Rounding::Ceiling, f64::ceil)
}

pub(super) fn floor<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    to_integer(call, Rounding::Floor, f64::floor)
}

pub(super) fn trunc<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    to_integer(call, Rounding::Down, f64::trunc)
}

pub(super) fn round_to_integer<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    to_integer(call, Rounding::HalfUp, f64::round)
}

pub(super) fn abs<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let number = number(call)?;
    if let Value::Double(double) = number {
        return Ok(Value::Double(double.abs()));
    }

    let is_negative = exact(&number).is_some_and(|number| number.sign() < 0);
    if is_negative { negate(&number, call.meter) } else { Ok(number) }
}

pub(super) fn sign<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let number = number(call)?;
    if let Value::Double(double) = number {
        return Ok(Value::Double(if double == 0.0 { 0.0 } else { double.signum() }));
    }
    if let Value::Decimal(decimal) = number {
        return Ok(Value::Decimal(Decimal::whole(decimal.sign())));
    }
    if let Value::UInt(integer) = number {
        return Ok(Value::UInt(integer.min(1)));
    }
    Ok(Value::Int(call.integer(0)?.signum()))
}

pub(super) fn sqrt<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(Value::Double(double_of(&number(call)?, call.meter)?.sqrt()))
}

pub(super) fn test<'a>(call: &mut Call<'a, '_>, test: fn(f64) -> bool) -> Outcome<Value<'a>> {
    Ok(Value::Bool(test(double_of(&number(call)?, call.meter)?)))
}

pub(super) fn greatest<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    extreme(candidates(call)?, Ordering::Greater, call.meter)
}

pub(super) fn least<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    extreme(candidates(call)?, Ordering::Less, call.meter)
}

/// The arguments, or the items of the only one. All must be numbers.
fn candidates<'a>(call: &mut Call<'a, '_>) -> Outcome<Vec<Value<'a>>> {
    let mut values =
        if let [Value::List(_)] = call.arguments { call.items(0)? } else { call.arguments.to_vec() };
    for value in &mut values {
        *value = value.restored(call.meter)?;
        if !value.kind().is_number() {
            return Err(Fault::expected("a number", value));
        }
    }
    Ok(values)
}

fn bits(value: &Value<'_>) -> Outcome<u64> {
    // The conversion keeps the lowest 64 bits, which for a negative number are its two's complement.
    value.as_exact_integer().map(|integer| integer as u64).ok_or_else(|| Fault::expected("an integer", value))
}

/// The integer with these bits, of the same kind as the first argument.
fn with_bits<'a>(call: &Call<'a, '_>, bits: u64) -> Value<'a> {
    if let Value::UInt(_) = call.value(0) { Value::UInt(bits) } else { Value::Int(bits.cast_signed()) }
}

pub(super) fn bitwise<'a>(call: &mut Call<'a, '_>, combine: fn(u64, u64) -> u64) -> Outcome<Value<'a>> {
    Ok(with_bits(call, combine(bits(call.value(0))?, bits(call.value(1))?)))
}

pub(super) fn bit_not<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(with_bits(call, !bits(call.value(0))?))
}

/// A shift by 64 bits or more gives 0.
pub(super) fn shift<'a>(call: &mut Call<'a, '_>, shift: fn(u64, u32) -> Option<u64>) -> Outcome<Value<'a>> {
    let distance =
        u32::try_from(call.integer(1)?.min(64)).map_err(|_| Fault::of_value("the distance is negative"))?;
    Ok(with_bits(call, shift(bits(call.value(0))?, distance).unwrap_or(0)))
}

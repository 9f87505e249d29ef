//! Conversions between types, and the functions for optional values.

use super::call::Call;
use crate::values::arithmetic::exact;
use crate::values::decimal::Decimal;
use crate::values::duration;
use crate::values::fault::{Fault, Outcome};
use crate::values::json::PRINT_GAS;
use crate::values::message::Message;
use crate::values::meter::Meter;
use crate::values::timestamp::Timestamp;
use crate::values::value::{Origin, Value};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

fn no_conversion(value: &Value<'_>) -> Fault {
    Fault::of_type(Message::plain(format!("{} cannot be converted", value.kind().described())))
}

fn not_a(what: &str, text: &str) -> Fault {
    Fault::of_value_quoting(|quoting| format!("{} is not {what}", quoting.string(text)))
}

pub(super) fn to_bool<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let value = call.value(0);
    match (value, value.as_str()) {
        (Value::Bool(_), _) => Ok(value.clone()),
        (_, Some("1" | "t" | "true" | "TRUE" | "True")) => Ok(Value::Bool(true)),
        (_, Some("0" | "f" | "false" | "FALSE" | "False")) => Ok(Value::Bool(false)),
        (_, Some(text)) => Err(not_a("true or false", text)),
        (_, None) => Err(no_conversion(value)),
    }
}

pub(super) fn to_bytes<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let value = call.value(0);
    if let Value::Bytes(_) = value {
        return Ok(value.clone());
    }

    let text = value.as_str().ok_or_else(|| no_conversion(value))?;
    call.meter.copy(text.len())?;
    Ok(Value::Bytes(text.as_bytes().into()))
}

/// The digits of a string or a double. The shortest digits that give the same double are those that were written.
pub(super) fn digits_of(value: &Value<'_>, meter: &mut Meter) -> Outcome<String> {
    if let Value::Double(double) = value {
        meter.charge(3 * PRINT_GAS)?;
        return Ok(double.to_string());
    }

    let text = value.as_str().ok_or_else(|| Fault::expected("a number", value))?;
    meter.scan(8 + text.len())?;
    Ok(text.to_owned())
}

pub(super) fn decimal_of(value: &Value<'_>, meter: &mut Meter) -> Outcome<Decimal> {
    match exact(value) {
        Some(decimal) => Ok(decimal),
        None => Decimal::try_parse(&digits_of(value, meter)?).map_err(Fault::of_value),
    }
}

pub(super) fn to_decimal<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    decimal_of(call.value(0), call.meter).map(Value::Decimal)
}

/// The nearest double of a number.
pub(super) fn double_of(value: &Value<'_>, meter: &mut Meter) -> Outcome<f64> {
    match (value, value.as_exact_integer()) {
        (Value::Double(double), _) => Ok(*double),
        (Value::Decimal(decimal), _) => meter.charge(PRINT_GAS).map(|()| decimal.to_double()),
        (_, Some(integer)) => Ok(integer as f64),
        (_, None) => Err(Fault::expected("a number", value)),
    }
}

pub(super) fn to_double<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let Some(text) = call.value(0).as_str() else {
        return double_of(call.value(0), call.meter).map(Value::Double);
    };
    call.meter.charge(2 + text.len())?;
    text.parse().map(Value::Double).map_err(|_| not_a("a number", text))
}

/// The integer part of a number, of a string with an integer, or the seconds of a timestamp since 1970.
fn integer_part(call: &mut Call<'_, '_>) -> Outcome<i128> {
    let value = call.restored(0)?;
    if let Value::Double(double) = value {
        // The conversion saturates, so a double beyond all integers is refused later. CEL refuses -2^63 too.
        let is_valid = !double.is_nan() && double > i64::MIN as f64;
        return Ok(if is_valid { double as i128 } else { i128::MIN });
    }
    if let Value::Decimal(decimal) = value {
        return decimal.truncated().map_err(Fault::of_value);
    }
    if let Value::Timestamp(time) = value {
        return Ok(time.since(Timestamp::EPOCH).as_nanos().div_euclid(1_000_000_000));
    }
    if let Some(text) = value.as_str() {
        call.meter.scan(text.len())?;
        return text.parse().map_err(|_| not_a("an integer", text));
    }
    value.as_exact_integer().ok_or_else(|| no_conversion(&value))
}

pub(super) fn to_int<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let too_large = |_| Fault::of_value("the number does not fit into 64 bits");
    integer_part(call)?.try_into().map(Value::Int).map_err(too_large)
}

pub(super) fn to_uint<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let out_of_range = |_| Fault::of_value("the number is negative, or does not fit into 64 bits");
    integer_part(call)?.try_into().map(Value::UInt).map_err(out_of_range)
}

/// What `string` gives for a value that is no string; `None` if there is no such conversion.
pub(super) fn printed(value: &Value<'_>, meter: &mut Meter) -> Outcome<Option<String>> {
    meter.charge(if value.as_exact_integer().is_some() { 2 } else { PRINT_GAS })?;
    Ok(Some(match value {
        Value::Bool(value) => value.to_string(),
        Value::Int(value) => value.to_string(),
        Value::UInt(value) => value.to_string(),
        Value::Double(value) => value.to_string(),
        Value::Decimal(value) => value.to_string(),
        Value::Timestamp(value) => value.to_string(),
        Value::Duration(value) => duration::print(*value),
        Value::Bytes(bytes) => {
            meter.scan(bytes.len())?;
            std::str::from_utf8(bytes).map_err(|_| Fault::of_value("the bytes are not UTF-8"))?.to_owned()
        }
        Value::Null
        | Value::String(_)
        | Value::List(_)
        | Value::Map(_)
        | Value::Optional(_)
        | Value::Type(_) => {
            return Ok(None);
        }
    }))
}

pub(super) fn to_string<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let value = call.value(0);
    if let Some(text) = value.as_text() {
        return Ok(Value::String(text.clone().with_origin(Origin::Expression)));
    }

    let text = printed(value, call.meter)?.ok_or_else(|| no_conversion(value))?;
    call.new_string(&text)
}

pub(super) fn to_dyn<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(call.value(0).clone())
}

pub(super) fn type_of<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(Value::Type(call.value(0).kind().name()))
}

pub(super) fn base64_encode<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let Value::Bytes(bytes) = call.value(0) else { return Err(Fault::expected("bytes", call.value(0))) };
    call.meter.copy(bytes.len())?;
    call.new_string(&STANDARD.encode(bytes))
}

pub(super) fn base64_decode<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let text = call.string(0)?;
    call.meter.copy(2 * text.len())?;

    let bytes = STANDARD_NO_PAD.decode(text.trim_end_matches('=')).map_err(|_| not_a("base64", text))?;
    Ok(Value::Bytes(bytes.into()))
}

fn content<'a>(call: &Call<'a, '_>) -> Outcome<Option<Value<'a>>> {
    let value = call.value(0);
    if let Value::Optional(_) = value {
        Ok(value.clone().content())
    } else {
        Err(Fault::expected("an optional", value))
    }
}

pub(super) fn has_value<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(Value::Bool(content(call)?.is_some()))
}

pub(super) fn value<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    content(call)?.ok_or_else(|| Fault::of_value("the optional is empty; `orValue` has a default"))
}

pub(super) fn optional_of<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Value::optional(Some(call.value(0).clone()), call.meter)
}

pub(super) fn optional_of_non_zero<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let is_zero = match call.restored(0)? {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Int(value) => value == 0,
        Value::UInt(value) => value == 0,
        Value::Double(value) => value == 0.0,
        Value::Decimal(value) => value.is_zero(),
        Value::Duration(value) => value.is_zero(),
        Value::String(text) => text.is_empty(),
        Value::Bytes(bytes) => bytes.is_empty(),
        Value::List(list) => list.len() == 0,
        Value::Map(map) => map.len() == 0,
        Value::Timestamp(_) | Value::Optional(_) | Value::Type(_) => false,
    };
    Value::optional((!is_zero).then(|| call.value(0).clone()), call.meter)
}

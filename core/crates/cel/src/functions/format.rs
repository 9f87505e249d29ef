//! `'%s: %.2f'.format([name, amount])`, as in the strings extension of CEL.
//!
//! `%f` prints a decimal exactly, and rounds it like `round`: a half goes away from zero.

use super::call::Call;
use super::conversions::{double_of, printed};
use super::signature::Parameter;
use super::strings::hex;
use crate::values::arithmetic::exact;
use crate::values::decimal::{DIGITS_MAX, Rounding};
use crate::values::fault::{Fault, Outcome};
use crate::values::message::Message;
use crate::values::meter::{Meter, STRING_BYTES_MAX};
use crate::values::types::Kind;
use crate::values::value::Value;

const PRECISION_DEFAULT: usize = 6;
const PRECISION_MAX: usize = 100;
/// The gas for printing a double with a given number of digits, which can need long arithmetic.
const PRECISE_GAS: usize = 40;

pub(super) fn format<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let mut rest = call.string(0)?;
    let mut values = call.list(1)?.iter();
    call.meter.scan(rest.len())?;

    let mut out = String::new();
    while let Some((before, clause)) = rest.split_once('%') {
        out.push_str(before);
        let (precision, verb, after) = parse_clause(clause)?;
        rest = after;

        if verb == '%' {
            out.push('%');
        } else {
            let value = values
                .next()
                .ok_or_else(|| Fault::of_value("the list has fewer values than the format needs"))?;
            push_clause(verb, precision, &value, &mut out, call.meter)?;
        }
    }

    out.push_str(rest);
    call.new_string(&out)
}

/// What each value for a format must be.
pub(crate) fn parameters(format: &str) -> Outcome<Vec<Parameter>> {
    let mut parameters = Vec::new();
    let mut rest = format;
    while let Some((_, clause)) = rest.split_once('%') {
        let (_, verb, after) = parse_clause(clause)?;
        rest = after;

        match verb {
            '%' => {}
            'd' | 'f' | 'e' => parameters.push(Parameter::Number),
            _ => parameters.push(Parameter::Any),
        }
    }
    Ok(parameters)
}

/// Splits what follows a `%` into the precision, the letter and the rest.
fn parse_clause(clause: &str) -> Outcome<(usize, char, &str)> {
    let mut rest = clause;
    let mut precision = PRECISION_DEFAULT;
    if let Some(after_point) = clause.strip_prefix('.') {
        rest = after_point.trim_start_matches(|c: char| c.is_ascii_digit());
        let digits = after_point[..after_point.len() - rest.len()].parse().ok();
        let invalid =
            || Fault::of_value(Message::plain(format!("`%.` needs a precision from 0 to {PRECISION_MAX}")));
        precision = digits.filter(|digits| *digits <= PRECISION_MAX).ok_or_else(invalid)?;
    }

    let mut characters = rest.chars();
    let verb = characters
        .next()
        .ok_or_else(|| Fault::of_value("the format ends with `%`; write `%%` for the sign"))?;
    Ok((precision, verb, characters.as_str()))
}

fn push_clause(
    verb: char,
    precision: usize,
    value: &Value<'_>,
    out: &mut String,
    meter: &mut Meter,
) -> Outcome<()> {
    meter.charge(3)?;
    let text = match verb {
        's' => return push_value(value, out, meter),
        'd' => number(&value.restored(meter)?, meter)?,
        'f' => fixed(&value.restored(meter)?, precision, meter)?,
        'e' => scientific(&value.restored(meter)?, precision, meter)?,
        'b' if value.kind() == Kind::Bool => u8::from(value.as_condition()?).to_string(),
        'b' => integer(value, |magnitude| format!("{magnitude:b}"))?,
        'o' => integer(value, |magnitude| format!("{magnitude:o}"))?,
        'x' => hexadecimal(value, meter)?,
        'X' => hexadecimal(value, meter)?.to_ascii_uppercase(),
        _ => {
            return Err(Fault::of_value_quoting(|quoting| {
                format!(
                    "`%{}` is unknown: use `%s`, `%d`, `%f`, `%e`, `%b`, `%o` or `%x`",
                    quoting.value(verb)
                )
            }));
        }
    };
    push(&text, out, meter)
}

fn push(text: &str, out: &mut String, meter: &mut Meter) -> Outcome<()> {
    if out.len() + text.len() > STRING_BYTES_MAX {
        return meter.create(out.len() + text.len());
    }

    meter.copy(text.len())?;
    out.push_str(text);
    Ok(())
}

/// `%s`.
fn push_value(value: &Value<'_>, out: &mut String, meter: &mut Meter) -> Outcome<()> {
    match value {
        Value::Null | Value::Optional(None) => push("null", out, meter),
        Value::Optional(Some(content)) => push_value(content, out, meter),
        Value::String(text) => push(text, out, meter),
        Value::Type(name) => push(name, out, meter),
        Value::Double(_) => push(&number(value, meter)?, out, meter),
        Value::List(list) => {
            push("[", out, meter)?;
            for (position, item) in list.iter().enumerate() {
                push(if position == 0 { "" } else { ", " }, out, meter)?;
                push_value(&item, out, meter)?;
            }
            push("]", out, meter)
        }
        Value::Map(map) => push_fields(map.entries(meter)?, out, meter),
        Value::Bool(_)
        | Value::Int(_)
        | Value::UInt(_)
        | Value::Decimal(_)
        | Value::Timestamp(_)
        | Value::Duration(_)
        | Value::Bytes(_) => push(&printed(value, meter)?.unwrap_or_default(), out, meter),
    }
}

/// The fields are sorted by their printed keys.
fn push_fields(entries: Vec<(Value<'_>, Value<'_>)>, out: &mut String, meter: &mut Meter) -> Outcome<()> {
    let mut fields = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        meter.copy(key.as_str().map_or(0, str::len))?;
        fields.push((key.key_text().unwrap_or_default(), value));
    }
    fields.sort_by(|(left, _), (right, _)| left.cmp(right));

    push("{", out, meter)?;
    for (position, (name, value)) in fields.iter().enumerate() {
        for part in [if position == 0 { "" } else { ", " }, name, ": "] {
            push(part, out, meter)?;
        }
        push_value(value, out, meter)?;
    }
    push("}", out, meter)
}

fn non_finite(double: f64) -> Option<String> {
    let infinity = if double > 0.0 { "Infinity" } else { "-Infinity" };
    (!double.is_finite()).then(|| if double.is_nan() { "NaN" } else { infinity }.to_owned())
}

fn number(value: &Value<'_>, meter: &mut Meter) -> Outcome<String> {
    let special = non_finite(double_of(value, meter)?);
    Ok(special.or(printed(value, meter)?).unwrap_or_default())
}

/// The gas for so many digits of a double, besides those before its point.
fn charge_digits(double: f64, precision: usize, meter: &mut Meter) -> Outcome<()> {
    let magnitude = if double.is_normal() { double.abs().log10().abs() as usize } else { 0 };
    meter.charge(PRECISE_GAS + 4 * (precision + magnitude))
}

fn fixed(value: &Value<'_>, precision: usize, meter: &mut Meter) -> Outcome<String> {
    let double = double_of(value, meter)?;
    charge_digits(double, precision, meter)?;

    let Some(exact) = exact(value) else {
        return Ok(non_finite(double).unwrap_or_else(|| format!("{double:.precision$}")));
    };

    let digits = u32::try_from(precision).unwrap_or(u32::MAX).min(DIGITS_MAX);
    let rounded = exact.round(digits, Rounding::HalfUp).map_err(Fault::of_value)?;
    Ok(format!("{rounded}{}", "0".repeat(precision - digits as usize)))
}

/// `1.5e+03`: the exponent has a sign and at least two digits.
fn scientific(value: &Value<'_>, precision: usize, meter: &mut Meter) -> Outcome<String> {
    let double = double_of(value, meter)?;
    charge_digits(double, precision, meter)?;
    if let Some(special) = non_finite(double) {
        return Ok(special);
    }

    if let Some(exact) = exact(value).filter(|_| double != 0.0) {
        return Ok(exact_scientific(&exact.to_string(), precision));
    }

    let text = format!("{double:.precision$e}");
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    Ok(format!("{mantissa}e{:+03}", exponent.parse::<i32>().unwrap_or(0)))
}

/// The same for the digits of a decimal or an integer that is not zero. A half goes away from zero.
fn exact_scientific(number: &str, precision: usize) -> String {
    let (sign, unsigned) = number.split_at(usize::from(number.starts_with('-')));
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let all = [whole, fraction].concat();
    let significant = all.trim_start_matches('0');
    let mut exponent = significant.len() as isize - fraction.len() as isize - 1;

    let mut digits = format!("{significant:0<width$}", width = precision + 2).into_bytes();
    let rounds_up = digits[precision + 1] >= b'5';
    digits.truncate(precision + 1);
    if rounds_up {
        let last_below_nine = digits.iter().rposition(|digit| *digit != b'9');
        digits[last_below_nine.map_or(0, |at| at + 1)..].fill(b'0');
        digits[last_below_nine.unwrap_or(0)] += 1;
        exponent += isize::from(last_below_nine.is_none());
    }

    let digits = String::from_utf8_lossy(&digits);
    let point = if precision > 0 { "." } else { "" };
    format!("{sign}{}{point}{}e{exponent:+03}", &digits[..1], &digits[1..])
}

fn integer(value: &Value<'_>, digits: fn(u128) -> String) -> Outcome<String> {
    let integer = value.as_exact_integer().ok_or_else(|| Fault::expected("an integer", value))?;
    let sign = if integer < 0 { "-" } else { "" };
    Ok(format!("{sign}{}", digits(integer.unsigned_abs())))
}

fn hexadecimal(value: &Value<'_>, meter: &mut Meter) -> Outcome<String> {
    let bytes =
        if let Value::Bytes(bytes) = value { Some(&**bytes) } else { value.as_str().map(str::as_bytes) };
    match bytes {
        Some(bytes) => meter.scan(bytes.len()).map(|()| hex(bytes)),
        None => integer(value, |magnitude| format!("{magnitude:x}")),
    }
}

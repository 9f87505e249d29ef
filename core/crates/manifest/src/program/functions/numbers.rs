//! Functions for numbers, and for exact decimals.

use super::{Answer, Operands, exactly, failed, new_text, text_of, whole_of};
use crate::program::decimal::{DIGITS_MAX, Decimal, Rounding, TYPE};
use cel::common::types::{CelDouble, CelInt, CelUInt};
use cel::common::value::{CowVal, Val};
use cel::{Env, ExecutionError};

/// Adds conversions of decimals to functions of the `cel` crate.
pub(super) fn register(mut env: Env) -> Env {
    let added = "each conversion is added once";
    env.add_overload("string", "decimal_to_string", vec![TYPE.to_owned()], |operands| {
        new_text("string", decimal_of("string", operands[0].as_ref())?.to_string())
    })
    .expect(added);
    env.add_overload("int", "decimal_to_int", vec![TYPE.to_owned()], |operands| {
        let whole = decimal_of("int", operands[0].as_ref())?.truncated();
        let whole =
            whole.and_then(|whole| i64::try_from(whole).map_err(|_| "it does not fit into 64 bits".into()));
        whole.map(|whole| CowVal::owned(CelInt::from(whole))).map_err(|detail| failed("int", detail))
    })
    .expect(added);
    env.add_overload("double", "decimal_to_double", vec![TYPE.to_owned()], |operands| {
        let text = decimal_of("double", operands[0].as_ref())?.to_string();
        let double: f64 = text.parse().map_err(|_| failed("double", "it is not a number"))?;
        Ok(CowVal::owned(CelDouble::from(double)))
    })
    .expect(added);
    env
}

fn decimal_of(function: &str, value: &dyn Val) -> Result<Decimal, ExecutionError> {
    Decimal::convert(value).map_err(|detail| failed(function, detail))
}

fn new_decimal<'b, 'v>(function: &str, result: Result<Decimal, String>) -> Answer<'b, 'v> {
    result.map(CowVal::owned).map_err(|detail| failed(function, detail))
}

pub(super) fn decimal<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [value] = exactly(operands)?;
    new_decimal("decimal", Decimal::convert(value.as_ref()))
}

fn digits_of(function: &str, value: &dyn Val) -> Result<u32, ExecutionError> {
    let digits = whole_of(function, value)?;
    u32::try_from(digits).ok().filter(|digits| *digits <= DIGITS_MAX).ok_or_else(|| {
        failed(function, format!("{digits} digits after the point; from 0 to {DIGITS_MAX} are allowed"))
    })
}

fn rounding_of(function: &str, mode: Option<&CowVal<'_, '_>>) -> Result<Rounding, ExecutionError> {
    let Some(mode) = mode else { return Ok(Rounding::HalfUp) };
    Rounding::parse(text_of(function, mode.as_ref())?).map_err(|detail| failed(function, detail))
}

/// `x.round(digits)`, `x.round(digits, mode)`: a decimal.
pub(super) fn round<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let digits = digits_of("round", operands[1].as_ref())?;
    let mode = rounding_of("round", operands.get(2))?;
    new_decimal("round", decimal_of("round", operands[0].as_ref())?.round(digits, mode))
}

/// `x.divide(y, digits)`, `x.divide(y, digits, mode)`: a decimal.
pub(super) fn divide<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let dividend = decimal_of("divide", operands[0].as_ref())?;
    let divisor = decimal_of("divide", operands[1].as_ref())?;
    let digits = digits_of("divide", operands[2].as_ref())?;
    new_decimal("divide", dividend.divide(divisor, digits, rounding_of("divide", operands.get(3))?))
}

/// `x.formatted(digits)`, with the characters for the decimal point and between thousands as further operands.
pub(super) fn formatted<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let digits = digits_of("formatted", operands[1].as_ref())?;
    let number = decimal_of("formatted", operands[0].as_ref())?.round(digits, Rounding::HalfUp);
    let number = number.map_err(|detail| failed("formatted", detail))?.to_string();

    let separator = |at: usize, default: &'static str| {
        operands.get(at).map_or(Ok(default), |text| text_of("formatted", text.as_ref())).map(str::to_owned)
    };
    let point = separator(2, ".")?;
    let thousands = separator(3, "")?;

    let (whole, fraction) = number.split_once('.').unwrap_or((&number, ""));
    let mut out = String::new();
    let first_digit = usize::from(whole.starts_with('-'));
    for (at, digit) in whole.char_indices() {
        let begins_group = at > first_digit && (whole.len() - at) % 3 == 0;
        if begins_group {
            out.push_str(&thousands);
        }
        out.push(digit);
    }
    if !fraction.is_empty() {
        out.push_str(&point);
        out.push_str(fraction);
    }
    new_text("formatted", out)
}

/// Rounds a number to a whole one. A whole number stays the same, a decimal stays a decimal.
/// `mode` rounds an exact decimal, and `round` rounds a double in the same way.
fn rounded<'b, 'v>(
    function: &str,
    operands: Operands<'b, 'v>,
    mode: Rounding,
    round: fn(f64) -> f64,
) -> Answer<'b, 'v> {
    let [number] = exactly(operands)?;
    if let Some(decimal) = Decimal::of(number.as_ref()) {
        return new_decimal(function, decimal.round(0, mode));
    }
    let double = number.downcast_ref::<CelDouble>().map(|double| *double.inner());
    if let Some(double) = double {
        return Ok(CowVal::owned(CelDouble::from(round(double))));
    }
    let is_whole = number.downcast_ref::<CelInt>().is_some() || number.downcast_ref::<CelUInt>().is_some();
    if is_whole { Ok(number) } else { Err(super::wrong_type(function, "a number", number.as_ref())) }
}

pub(super) fn ceil<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    rounded("math.ceil", operands, Rounding::Ceiling, f64::ceil)
}

pub(super) fn floor<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    rounded("math.floor", operands, Rounding::Floor, f64::floor)
}

pub(super) fn trunc<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    rounded("math.trunc", operands, Rounding::Down, f64::trunc)
}

pub(super) fn round_to_whole<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    rounded("math.round", operands, Rounding::HalfUp, f64::round)
}

//! Exact decimal numbers, for money: `decimal('12.50') * 3` is exactly `37.50`.
//!
//! A decimal is a whole number of units and the number of digits after the point. Every result is exact, or an error that
//! says which function rounds. Limits: [`DIGITS_MAX`] digits after the point, and about 38 digits in all.
//!
//! In JSON, a decimal is text: many programs read JSON numbers as binary fractions, which cannot represent `0.1`.

use cel::common::traits::{Comparer, Negator};
use cel::common::types::{CelDouble, CelInt, CelString, CelUInt, Type};
use cel::common::value::{StaticVal, Val};
use cel::{ExecutionError, Value};
use std::any::Any;
use std::cmp::Ordering;
use std::fmt;

/// The maximum number of digits after the point.
pub(super) const DIGITS_MAX: u32 = 18;

pub(super) static TYPE: Type = Type::new_unspecified_type("decimal");

/// `units / 10^digits`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Decimal {
    units: i128,
    digits: u32,
}

/// How a number between two possible results is rounded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rounding {
    /// To the nearer result; a half goes away from zero. This is how prices are rounded.
    HalfUp,
    /// To the nearer result; a half goes to the even digit.
    HalfEven,
    /// Away from zero.
    Up,
    /// Towards zero.
    Down,
    /// To the larger result.
    Ceiling,
    /// To the smaller result.
    Floor,
}

impl Rounding {
    const ALL: [(&'static str, Self); 6] = [
        ("half_up", Self::HalfUp),
        ("half_even", Self::HalfEven),
        ("up", Self::Up),
        ("down", Self::Down),
        ("ceiling", Self::Ceiling),
        ("floor", Self::Floor),
    ];

    pub(super) fn parse(text: &str) -> Result<Self, String> {
        Self::ALL.into_iter().find(|(name, _)| *name == text).map(|(_, mode)| mode).ok_or_else(|| {
            let names = Self::ALL.map(|(name, _)| name).join(", ");
            format!("{text:?} is not a way to round; use {names}")
        })
    }
}

const TOO_LARGE: &str = "the result has too many digits for a decimal";

fn power_of_ten(exponent: u32) -> Result<i128, String> {
    10_i128.checked_pow(exponent).ok_or_else(|| TOO_LARGE.to_owned())
}

/// Divides whole numbers, and rounds the result.
fn divide_rounded(dividend: i128, divisor: i128, mode: Rounding) -> Result<i128, String> {
    // The smallest integer divided by -1 does not fit.
    let quotient = dividend.checked_div(divisor).ok_or_else(|| TOO_LARGE.to_owned())?;
    let remainder = dividend % divisor;
    if remainder == 0 {
        return Ok(quotient);
    }

    let is_negative = (dividend < 0) != (divisor < 0);
    // How the remainder compares with half of the divisor.
    let to_half = remainder.unsigned_abs().saturating_mul(2).cmp(&divisor.unsigned_abs());
    let away_from_zero = match mode {
        Rounding::HalfUp => to_half != Ordering::Less,
        Rounding::HalfEven => {
            to_half == Ordering::Greater || (to_half == Ordering::Equal && quotient % 2 != 0)
        }
        Rounding::Up => true,
        Rounding::Down => false,
        Rounding::Ceiling => !is_negative,
        Rounding::Floor => is_negative,
    };

    let step = if is_negative { -1 } else { 1 };
    if away_from_zero { quotient.checked_add(step).ok_or_else(|| TOO_LARGE.to_owned()) } else { Ok(quotient) }
}

impl Decimal {
    pub(super) const fn whole(units: i128) -> Self {
        Self { units, digits: 0 }
    }

    /// Parses a text such as `-12.50`.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let invalid = || format!("{text:?} is not a decimal number such as 12.50");
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        let digits = whole.strip_prefix(['-', '+']).unwrap_or(whole);
        let all_digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
        if digits.is_empty()
            || !all_digits(digits)
            || !all_digits(fraction)
            || (text.contains('.') && fraction.is_empty())
        {
            return Err(invalid());
        }

        let count = u32::try_from(fraction.len()).ok().filter(|count| *count <= DIGITS_MAX);
        let count =
            count.ok_or_else(|| format!("{text:?} has more than {DIGITS_MAX} digits after the point"))?;
        let units =
            format!("{whole}{fraction}").parse().map_err(|_| format!("{text:?} has too many digits"))?;
        Ok(Self { units, digits: count })
    }

    /// The decimal that a value is, if it is one.
    pub(super) fn of(value: &dyn Val) -> Option<Self> {
        value.downcast_ref::<Self>().copied()
    }

    /// Converts a number, a text or a decimal.
    pub(super) fn convert(value: &dyn Val) -> Result<Self, String> {
        if let Some(whole) = Self::of_whole(value) {
            return Ok(whole);
        }
        if let Some(text) = value.downcast_ref::<CelString>() {
            return Self::parse(text.inner());
        }
        match value.downcast_ref::<CelDouble>() {
            // The shortest text that gives the same number is the text that was written.
            Some(double) => Self::parse(&double.inner().to_string()),
            None => Err(format!("{} cannot be converted to a decimal", value.get_type().name())),
        }
    }

    /// Converts a decimal or a whole number; `None` for every other value.
    fn of_whole(value: &dyn Val) -> Option<Self> {
        let int = value.downcast_ref::<CelInt>().map(|int| Self::whole((*int.inner()).into()));
        let uint = || value.downcast_ref::<CelUInt>().map(|uint| Self::whole((*uint.inner()).into()));
        Self::of(value).or(int).or_else(uint)
    }

    /// The operands of an operation, if one of them is a decimal.
    ///
    /// # Errors
    /// When the other one is not exact.
    pub(super) fn operands(left: &dyn Val, right: &dyn Val) -> Option<Result<(Self, Self), String>> {
        if Self::of(left).is_none() && Self::of(right).is_none() {
            return None;
        }
        let exact = |value: &dyn Val| {
            Self::of_whole(value).ok_or_else(|| {
                let kind = value.get_type().name();
                format!("a decimal cannot be combined with a value of type {kind}; write `decimal(x)`")
            })
        };
        Some(exact(left).and_then(|left| Ok((left, exact(right)?))))
    }

    /// The units of this number if it is written with `digits` digits after the point. They must not be fewer than its own.
    fn with_digits(self, digits: u32) -> Result<i128, String> {
        self.units.checked_mul(power_of_ten(digits - self.digits)?).ok_or_else(|| TOO_LARGE.to_owned())
    }

    /// The units of both numbers with the same number of digits after the point, and that number.
    fn aligned(self, other: Self) -> Result<(i128, i128, u32), String> {
        let digits = self.digits.max(other.digits);
        Ok((self.with_digits(digits)?, other.with_digits(digits)?, digits))
    }

    pub(super) fn add(self, other: Self) -> Result<Self, String> {
        let (left, right, digits) = self.aligned(other)?;
        let units = left.checked_add(right).ok_or_else(|| TOO_LARGE.to_owned())?;
        Ok(Self { units, digits })
    }

    pub(super) fn subtract(self, other: Self) -> Result<Self, String> {
        self.add(other.negated()?)
    }

    pub(super) fn negated(self) -> Result<Self, String> {
        let units = self.units.checked_neg().ok_or_else(|| TOO_LARGE.to_owned())?;
        Ok(Self { units, digits: self.digits })
    }

    pub(super) fn multiply(self, other: Self) -> Result<Self, String> {
        let units = self.units.checked_mul(other.units).ok_or_else(|| TOO_LARGE.to_owned())?;
        let result = Self { units, digits: self.digits + other.digits };
        if result.digits <= DIGITS_MAX {
            return Ok(result);
        }
        let help =
            || format!("{self} * {other} has more than {DIGITS_MAX} digits after the point: round first");
        result.exactly_rounded().ok_or_else(help)
    }

    /// The same number with at most [`DIGITS_MAX`] digits, if that is exact.
    fn exactly_rounded(self) -> Option<Self> {
        let divisor = power_of_ten(self.digits - DIGITS_MAX).ok()?;
        (self.units % divisor == 0).then(|| Self { units: self.units / divisor, digits: DIGITS_MAX })
    }

    /// Divides, if the result is exact.
    pub(super) fn divide_exactly(self, other: Self) -> Result<Self, String> {
        let quotient = self.divide(other, DIGITS_MAX, Rounding::Down)?;
        // The quotient is exact if multiplying it gives the dividend again.
        let is_exact = quotient.units.checked_mul(other.units).is_some_and(|product| {
            let product = Self { units: product, digits: DIGITS_MAX + other.digits };
            product.order(self) == Ok(Ordering::Equal)
        });
        if is_exact {
            return Ok(quotient.shortest(self.digits));
        }
        Err(format!("{self} / {other} is not exact: use `divide(x, digits)`, which rounds"))
    }

    /// Removes zeros at the end, but keeps at least so many digits.
    fn shortest(mut self, digits_min: u32) -> Self {
        while self.digits > digits_min && self.units % 10 == 0 {
            self = Self { units: self.units / 10, digits: self.digits - 1 };
        }
        self
    }

    /// Divides, with so many digits after the point.
    pub(super) fn divide(self, other: Self, digits: u32, mode: Rounding) -> Result<Self, String> {
        if other.units == 0 {
            return Err(format!("{self} / {other}: division by zero"));
        }

        let scaled = |units: i128, digits: u32| {
            units.checked_mul(power_of_ten(digits)?).ok_or_else(|| TOO_LARGE.to_owned())
        };

        // A division of the units gives `self.digits - other.digits` digits. Scale one side to get `digits` instead.
        let shift = i64::from(digits) + i64::from(other.digits) - i64::from(self.digits);
        let by = u32::try_from(shift.unsigned_abs()).unwrap_or(u32::MAX);
        let (dividend, divisor) = if shift >= 0 {
            (scaled(self.units, by)?, other.units)
        } else {
            (self.units, scaled(other.units, by)?)
        };
        Ok(Self { units: divide_rounded(dividend, divisor, mode)?, digits })
    }

    /// The number with exactly so many digits after the point.
    pub(super) fn round(self, digits: u32, mode: Rounding) -> Result<Self, String> {
        if digits >= self.digits {
            return Ok(Self { units: self.with_digits(digits)?, digits });
        }
        let units = divide_rounded(self.units, power_of_ten(self.digits - digits)?, mode)?;
        Ok(Self { units, digits })
    }

    /// The whole part.
    pub(super) fn truncated(self) -> Result<i128, String> {
        Ok(self.units / power_of_ten(self.digits)?)
    }

    pub(super) fn order(self, other: Self) -> Result<Ordering, String> {
        let divisors = (power_of_ten(self.digits)?, power_of_ten(other.digits)?);
        // The whole parts first, so that numbers of every size can be compared.
        let whole = (self.units.div_euclid(divisors.0)).cmp(&other.units.div_euclid(divisors.1));

        // Then the fractions, with the most digits that occur: those of the product in `divide_exactly`.
        let fraction = |number: Self, divisor: i128| {
            Self { units: number.units.rem_euclid(divisor), digits: number.digits }
                .with_digits(number.digits.max(2 * DIGITS_MAX))
        };
        Ok(whole.then(fraction(self, divisors.0)?.cmp(&fraction(other, divisors.1)?)))
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = self.digits as usize;

        // Pad with zeros, so that one digit stands before the point: `0.05`.
        let text = format!("{:0>width$}", self.units.unsigned_abs(), width = digits + 1);
        let (whole, fraction) = text.split_at(text.len() - digits);
        let sign = if self.units < 0 { "-" } else { "" };
        let point = if digits > 0 { "." } else { "" };
        write!(f, "{sign}{whole}{point}{fraction}")
    }
}

impl StaticVal for Decimal {}

impl Val for Decimal {
    fn get_type(&self) -> &Type {
        &TYPE
    }
    fn cel_type() -> &'static Type {
        &TYPE
    }
    fn as_comparer(&self) -> Option<&dyn Comparer> {
        Some(self)
    }
    fn as_negator<'b, 'v>(&'b self) -> Option<&'b (dyn Negator + 'v)> {
        Some(self)
    }
    fn equals(&self, other: &dyn Val) -> bool {
        Self::of_whole(other).is_some_and(|other| self.order(other) == Ok(Ordering::Equal))
    }
    fn clone_as_boxed<'v>(&self) -> Box<dyn Val + 'v> {
        Box::new(*self)
    }
    fn as_any(&self) -> Option<&dyn Any> {
        Some(self)
    }
}

impl Negator for Decimal {
    fn negate<'v>(&self) -> Result<Box<dyn Val + 'v>, ExecutionError> {
        let negated = self.negated().map_err(|detail| ExecutionError::function_error("-", detail))?;
        Ok(Box::new(negated))
    }
}

impl Comparer for Decimal {
    fn compare(&self, other: &dyn Val) -> Result<Ordering, ExecutionError> {
        match Self::operands(self, other) {
            Some(Ok((left, right))) => {
                left.order(right).map_err(|detail| ExecutionError::function_error("decimal", detail))
            }
            Some(Err(detail)) => Err(ExecutionError::function_error("decimal", detail)),
            None => Err(ExecutionError::ValuesNotComparable(Value::Null, Value::Null)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn decimal(text: &str) -> Decimal {
        Decimal::parse(text).expect(text)
    }

    #[test]
    fn results_are_exact() {
        for (result, expected) in [
            (decimal("12.50").multiply(Decimal::whole(3)), "37.50"),
            (decimal("0.1").add(decimal("0.2")), "0.3"),
            (decimal("1").subtract(decimal("1.005")), "-0.005"),
            (decimal("10").divide_exactly(decimal("4")), "2.5"),
            (decimal("1.00").divide_exactly(decimal("4")), "0.25"),
            (decimal("-2.345").round(2, Rounding::HalfUp), "-2.35"),
            (decimal("2.345").round(2, Rounding::HalfEven), "2.34"),
            (decimal("2.341").round(2, Rounding::Up), "2.35"),
            (decimal("-2.341").round(2, Rounding::Ceiling), "-2.34"),
            (decimal("-2.341").round(2, Rounding::Floor), "-2.35"),
            (decimal("2.3").round(2, Rounding::Down), "2.30"),
            (decimal("100").divide(decimal("3"), 2, Rounding::HalfUp), "33.33"),
        ] {
            assert_eq!(result.map(|result| result.to_string()), Ok(expected.to_owned()));
        }
    }

    #[test]
    fn inexact_results_and_invalid_numbers_are_errors() {
        let error = decimal("1").divide_exactly(decimal("3")).expect_err("not exact");
        assert!(error.contains("use `divide(x, digits)`"), "{error}");
        assert!(decimal("1").divide_exactly(decimal("0")).is_err());
        assert!(decimal("0.0000000001").multiply(decimal("0.0000000001")).is_err());
        assert!(decimal(&"9".repeat(38)).multiply(decimal("10")).is_err());
        for text in ["", "-", ".5", "5.", "1e3", "1,5", " 1", "0.1234567890123456789", "1.2.3", "+-1"] {
            assert!(Decimal::parse(text).is_err(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn text_is_kept_and_sums_match_whole_numbers(a in -1_000_000_i64..1_000_000, b in -1_000_000_i64..1_000_000) {
            let cents = |value: i64| Decimal { units: value.into(), digits: 2 };
            prop_assert_eq!(decimal(&cents(a).to_string()).units, i128::from(a));
            prop_assert_eq!(cents(a).add(cents(b)).expect("a sum").units, i128::from(a + b));
            prop_assert_eq!(cents(a).order(cents(b)), Ok(a.cmp(&b)));
            let quotient = cents(a).divide(cents(b.max(1)), 6, Rounding::HalfEven).expect("a quotient");
            let exact = a as f64 / b.max(1) as f64;
            prop_assert!((quotient.to_string().parse::<f64>().expect("a number") - exact).abs() <= 0.6e-6);
        }
    }
}

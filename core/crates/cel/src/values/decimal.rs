//! Exact decimal numbers, for money: `decimal('12.50') * 3` is exactly `37.50`.
//!
//! A decimal is a whole number of units and the number of digits after the point. Every result is exact, or an error that
//! says which function rounds. Limits: [`DIGITS_MAX`] digits after the point, and about 38 digits in all.
//!
//! In JSON, a decimal is text: many programs read JSON numbers as binary fractions, which cannot represent `0.1`.

use super::message::{Message, Quoting};
use std::cmp::Ordering;
use std::fmt;

/// The maximum number of digits after the point.
pub(crate) const DIGITS_MAX: u32 = 18;

/// The longest text of a decimal: a sign, 39 digits and a point.
const TEXT_BYTES_MAX: usize = 41;

/// `units / 10^digits`.
#[derive(Clone, Copy, Debug)]
// With the alignment of `i128`, every value of an expression would be half as large again.
#[repr(Rust, packed(8))]
pub struct Decimal {
    units: i128,
    digits: u32,
}

/// How a number between two possible results is rounded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rounding {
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

    pub(crate) fn parse(text: &str) -> Result<Self, Message> {
        Self::ALL.into_iter().find(|(name, _)| *name == text).map(|(_, mode)| mode).ok_or_else(|| {
            let names = Self::ALL.map(|(name, _)| name).join(", ");
            Message::quoting(|quoting| format!("{} is not a way to round; use {names}", quoting.string(text)))
        })
    }
}

const TOO_LARGE: &str = "the result has too many digits for a decimal";

fn power_of_ten(exponent: u32) -> Result<i128, Message> {
    10_i128.checked_pow(exponent).ok_or_else(|| Message::from(TOO_LARGE))
}

/// Divides whole numbers, and rounds the result.
fn divide_rounded(dividend: i128, divisor: i128, mode: Rounding) -> Result<i128, Message> {
    // The smallest integer divided by -1 does not fit.
    let quotient = dividend.checked_div(divisor).ok_or_else(|| Message::from(TOO_LARGE))?;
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
    if away_from_zero {
        quotient.checked_add(step).ok_or_else(|| Message::from(TOO_LARGE))
    } else {
        Ok(quotient)
    }
}

/// The digits before and after the point, if the text is a number of at most so many bytes.
fn split(text: &str, bytes_max: usize) -> Option<(&str, &str)> {
    if text.len() > bytes_max {
        return None;
    }

    let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    match unsigned.split_once('.') {
        Some((whole, fraction)) => (is_digits(whole) && is_digits(fraction)).then_some((whole, fraction)),
        None => is_digits(unsigned).then_some((unsigned, "")),
    }
}

fn units_of(mut digits: impl Iterator<Item = u8>) -> Option<i128> {
    digits.try_fold(0_i128, |units, digit| units.checked_mul(10)?.checked_add((digit - b'0').into()))
}

impl Decimal {
    #[must_use]
    pub const fn whole(units: i128) -> Self {
        Self { units, digits: 0 }
    }

    /// Parses a text such as `-12.50`. `None` also if it has too many digits.
    pub fn parse(text: &str) -> Option<Self> {
        let (whole, fraction) = split(text, TEXT_BYTES_MAX)?;
        let digits = u32::try_from(fraction.len()).ok().filter(|digits| *digits <= DIGITS_MAX)?;
        let units = units_of(whole.bytes().chain(fraction.bytes()))?;
        Some(Self { units: if text.starts_with('-') { -units } else { units }, digits })
    }

    /// As [`parse`](Self::parse), with the reason for a failure.
    pub(crate) fn try_parse(text: &str) -> Result<Self, Message> {
        let reason = |quoting: Quoting| match split(text, usize::MAX) {
            None => format!("{} is not a decimal number such as 12.50", quoting.string(text)),
            Some((_, fraction)) if fraction.len() > DIGITS_MAX as usize => {
                format!(
                    "{} has more than {DIGITS_MAX} digits after the point: use `round`",
                    quoting.string(text)
                )
            }
            Some(_) => format!("{} has too many digits", quoting.string(text)),
        };
        Self::parse(text).ok_or_else(|| Message::quoting(reason))
    }

    /// Parses a text with any number of digits after the point, and rounds it.
    pub(crate) fn parse_rounded(text: &str, digits: u32, mode: Rounding) -> Result<Self, Message> {
        let kept = digits as usize + 1;
        let Some((whole, fraction)) = split(text, usize::MAX).filter(|(_, fraction)| fraction.len() >= kept)
        else {
            return Self::try_parse(text)?.round(digits, mode);
        };

        // Of the digits after the first one that is cut, it matters only whether any is not zero.
        let (start, rest) = fraction.split_at(kept);
        let last = if rest.bytes().all(|digit| digit == b'0') { b'0' } else { b'1' };
        let units = units_of(whole.bytes().chain(start.bytes()).chain([last])).ok_or(TOO_LARGE)?;

        let units = if text.starts_with('-') { -units } else { units };
        Self { units, digits: digits + 2 }.round(digits, mode)
    }

    /// Whether a text is a number as programs print it: without a plus sign or leading zeros.
    pub(crate) fn is_usual(text: &str) -> bool {
        let has_usual_digits = |(whole, _): (&str, &str)| whole.len() == 1 || !whole.starts_with('0');
        !text.starts_with('+') && split(text, TEXT_BYTES_MAX).is_some_and(has_usual_digits)
    }

    pub(crate) const fn is_zero(self) -> bool {
        self.units == 0
    }

    pub(crate) const fn sign(self) -> i128 {
        self.units.signum()
    }

    /// The nearest double.
    pub(crate) fn to_double(self) -> f64 {
        self.to_string().parse().unwrap_or_default()
    }

    /// The units of this number if it is written with `digits` digits after the point. They must not be fewer than its own.
    fn with_digits(self, digits: u32) -> Result<i128, Message> {
        self.units.checked_mul(power_of_ten(digits - self.digits)?).ok_or_else(|| Message::from(TOO_LARGE))
    }

    /// The units of both numbers with the same number of digits after the point, and that number.
    fn aligned(self, other: Self) -> Result<(i128, i128, u32), Message> {
        let digits = self.digits.max(other.digits);
        Ok((self.with_digits(digits)?, other.with_digits(digits)?, digits))
    }

    pub(crate) fn add(self, other: Self) -> Result<Self, Message> {
        let (left, right, digits) = self.aligned(other)?;
        let units = left.checked_add(right).ok_or_else(|| Message::from(TOO_LARGE))?;
        Ok(Self { units, digits })
    }

    /// `None` if the sum has too many digits.
    #[must_use]
    pub fn checked_add(self, other: Self) -> Option<Self> {
        self.add(other).ok()
    }

    /// The average of `count` numbers with this sum, rounded half up. `None` if it has too many digits.
    #[must_use]
    pub fn average(self, count: u64, digits: u32) -> Option<Self> {
        self.divide(Self::whole(count.into()), digits, Rounding::HalfUp).ok()
    }

    /// `why` continues the calculation as a sentence.
    fn failure(self, sign: char, other: Self, why: &str) -> Message {
        Message::quoting(|quoting| format!("{} {sign} {}{why}", quoting.value(self), quoting.value(other)))
    }

    pub(crate) fn subtract(self, other: Self) -> Result<Self, Message> {
        self.add(other.negated()?)
    }

    pub(crate) fn negated(self) -> Result<Self, Message> {
        let units = self.units.checked_neg().ok_or_else(|| Message::from(TOO_LARGE))?;
        Ok(Self { units, digits: self.digits })
    }

    pub(crate) fn multiply(self, other: Self) -> Result<Self, Message> {
        let product = |left: Self, right: Self| {
            Some(Self { units: left.units.checked_mul(right.units)?, digits: left.digits + right.digits })
        };
        let result =
            product(self, other).or_else(|| product(self.shortest(0), other.shortest(0))).ok_or(TOO_LARGE)?;
        if result.digits <= DIGITS_MAX {
            return Ok(result);
        }
        let help = || {
            self.failure(
                '*',
                other,
                &format!(" has more than {DIGITS_MAX} digits after the point: round first"),
            )
        };
        result.exactly_rounded().ok_or_else(help)
    }

    /// The same number with at most [`DIGITS_MAX`] digits, if that is exact.
    fn exactly_rounded(self) -> Option<Self> {
        let divisor = power_of_ten(self.digits - DIGITS_MAX).ok()?;
        (self.units % divisor == 0).then(|| Self { units: self.units / divisor, digits: DIGITS_MAX })
    }

    /// Divides, if the result is exact.
    pub(crate) fn divide_exactly(self, other: Self) -> Result<Self, Message> {
        let divisor = other.shortest(0);

        // A large quotient has no room for all digits after the point.
        let mut quotient = self.divide(divisor, DIGITS_MAX, Rounding::Down);
        for digits in [DIGITS_MAX / 2, self.digits] {
            quotient = quotient.or_else(|_| self.divide(divisor, digits, Rounding::Down));
        }
        let quotient = quotient?.shortest(self.digits);

        // The quotient is exact if multiplying it gives the dividend again.
        let is_exact = quotient.units.checked_mul(divisor.units).is_some_and(|units| {
            let product = Self { units, digits: quotient.digits + divisor.digits };
            product.order(self).is_eq()
        });
        if is_exact {
            return Ok(quotient);
        }
        Err(self.failure('/', other, " is not exact: use `divide(x, digits)`, which rounds"))
    }

    /// Removes zeros at the end, but keeps at least so many digits.
    pub(crate) fn shortest(mut self, digits_min: u32) -> Self {
        while self.digits > digits_min && self.units % 10 == 0 {
            self = Self { units: self.units / 10, digits: self.digits - 1 };
        }
        self
    }

    /// Divides, with so many digits after the point.
    pub(crate) fn divide(self, other: Self, digits: u32, mode: Rounding) -> Result<Self, Message> {
        if other.units == 0 {
            return Err(self.failure('/', other, ": division by zero"));
        }

        let scaled = |units: i128, digits: u32| {
            units.checked_mul(power_of_ten(digits)?).ok_or_else(|| Message::from(TOO_LARGE))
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
    pub(crate) fn round(self, digits: u32, mode: Rounding) -> Result<Self, Message> {
        if digits >= self.digits {
            return Ok(Self { units: self.with_digits(digits)?, digits });
        }
        let units = divide_rounded(self.units, power_of_ten(self.digits - digits)?, mode)?;
        Ok(Self { units, digits })
    }

    /// The whole part.
    pub(crate) fn truncated(self) -> Result<i128, Message> {
        Ok(self.units / power_of_ten(self.digits)?)
    }

    pub fn order(self, other: Self) -> Ordering {
        match self.aligned(other) {
            Ok((left, right, _)) => left.cmp(&right),
            // Only the one with fewer digits after the point is scaled. It has overflowed, so its magnitude is larger.
            Err(_) if self.digits < other.digits => self.sign().cmp(&0),
            Err(_) => 0.cmp(&other.sign()),
        }
    }

    /// Whether it is an integer times `step`. `None` if the step is zero.
    pub fn is_multiple_of(self, step: Self) -> Option<bool> {
        if step.digits < self.digits {
            // A step that is too large for these digits is larger than the number.
            let Ok(step) = step.with_digits(self.digits) else { return Some(self.is_zero()) };
            return Some(self.units.checked_rem(step)? == 0);
        }

        // Each missing digit would multiply the units by ten, which can overflow. So those factors leave the step instead.
        let mut step_units = step.units;
        for factor in (self.digits..step.digits).flat_map(|_| [2, 5]) {
            if step_units % factor == 0 {
                step_units /= factor;
            }
        }
        Some(self.units.checked_rem(step_units)? == 0)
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
    fn multiples_are_exact_at_any_size() {
        let huge = format!("1{}", "0".repeat(37));
        for (number, step, expected) in [
            ("19.99", "0.01", true),
            ("0.3", "0.25", false),
            ("3", "0.75", true),
            ("1.001", "0.01", false),
            (huge.as_str(), "0.07", false),
            (huge.as_str(), "0.08", true),
            ("0.05", huge.as_str(), false),
        ] {
            assert_eq!(decimal(number).is_multiple_of(decimal(step)), Some(expected), "{number} and {step}");
        }
    }

    #[test]
    fn inexact_results_and_invalid_numbers_are_errors() {
        let error = decimal("1").divide_exactly(decimal("3")).expect_err("not exact");
        assert!(error.to_string().contains("use `divide(x, digits)`"), "{error}");
        assert!(decimal("1").divide_exactly(decimal("0")).is_err());
        assert!(decimal("0.0000000001").multiply(decimal("0.0000000001")).is_err());
        assert!(decimal(&"9".repeat(38)).multiply(decimal("10")).is_err());
        for text in ["", "-", ".5", "5.", "1e3", "1,5", " 1", "0.1234567890123456789", "1.2.3", "+-1"] {
            assert!(Decimal::parse(text).is_none(), "{text}");
        }
    }

    proptest! {
        #[test]
        fn rounding_a_text_equals_rounding_its_number(text in "-?[0-9]{1,6}\\.[0459]{1,18}", digits in 0..=DIGITS_MAX) {
            for (_, mode) in Rounding::ALL {
                let rounded = Decimal::parse_rounded(&text, digits, mode).map(|number| number.to_string());
                prop_assert_eq!(rounded, decimal(&text).round(digits, mode).map(|number| number.to_string()));
            }
        }

        #[test]
        fn text_is_kept_and_sums_match_whole_numbers(a in -1_000_000_i64..1_000_000, b in -1_000_000_i64..1_000_000) {
            let cents = |value: i64| Decimal { units: value.into(), digits: 2 };
            prop_assert_eq!({ decimal(&cents(a).to_string()).units }, i128::from(a));
            prop_assert_eq!({ cents(a).add(cents(b)).expect("a sum").units }, i128::from(a + b));
            prop_assert_eq!(cents(a).order(cents(b)), a.cmp(&b));
            let quotient = cents(a).divide(cents(b.max(1)), 6, Rounding::HalfEven).expect("a quotient");
            let exact = a as f64 / b.max(1) as f64;
            prop_assert!((quotient.to_string().parse::<f64>().expect("a number") - exact).abs() <= 0.6e-6);
        }
    }
}

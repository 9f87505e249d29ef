//! Counters: every message adds a number to the counter of its subject. The new value becomes the body of the message.
//!
//! Values can have any number of digits, so they are added digit by digit.

use super::api::ApiError;
use super::directives::Directives;
use super::error::error;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;

/// Maximum number of digits. The headers of a message have room for more.
const DIGITS_MAX: usize = 1024;

/// The body of a counter message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
struct Body {
    val: String,
}

/// An integer of any size: its sign, and its digits without leading zeros.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Count {
    is_negative: bool,
    /// Most significant digit first; empty for 0.
    digits: Vec<u8>,
}

impl Count {
    const ZERO: Self = Self { is_negative: false, digits: Vec::new() };

    fn parse(text: &str) -> Option<Self> {
        let (is_negative, digits) = match text.as_bytes() {
            [b'-', digits @ ..] => (true, digits),
            [b'+', digits @ ..] | digits => (false, digits),
        };
        if digits.is_empty() || digits.len() > DIGITS_MAX || !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        Some(Self::new(is_negative, digits.iter().map(|digit| digit - b'0').collect()))
    }

    fn new(is_negative: bool, digits: Vec<u8>) -> Self {
        let digits: Vec<u8> = digits.into_iter().skip_while(|digit| *digit == 0).collect();
        Self { is_negative: is_negative && !digits.is_empty(), digits }
    }

    fn plus(&self, other: &Self) -> Self {
        if self.is_negative == other.is_negative {
            return Self::new(self.is_negative, sum(&self.digits, &other.digits));
        }
        let (larger, smaller) = match cmp(&self.digits, &other.digits) {
            Ordering::Less => (other, self),
            Ordering::Equal | Ordering::Greater => (self, other),
        };
        Self::new(larger.is_negative, difference(&larger.digits, &smaller.digits))
    }

    /// The value as text, as in the publish ack.
    pub(super) fn text(&self) -> String {
        let digits: String = self.digits.iter().map(|digit| char::from(b'0' + digit)).collect();
        match (self.is_negative, digits.as_str()) {
            (_, "") => "0".into(),
            (true, digits) => format!("-{digits}"),
            (false, digits) => digits.into(),
        }
    }

    /// The body of the message that has this value.
    pub(super) fn body(&self) -> Bytes {
        serde_json::to_vec(&Body { val: self.text() }).expect("plain data serialises").into()
    }
}

/// Compares two numbers without leading zeros.
fn cmp(one: &[u8], other: &[u8]) -> Ordering {
    one.len().cmp(&other.len()).then_with(|| one.cmp(other))
}

/// Pairs of digits, least significant first. The shorter number is filled up with zeros.
fn columns<'d>(one: &'d [u8], other: &'d [u8]) -> impl Iterator<Item = (u8, u8)> + 'd {
    let digit =
        |digits: &[u8], position: usize| digits.len().checked_sub(position + 1).map_or(0, |at| digits[at]);
    (0..one.len().max(other.len())).map(move |position| (digit(one, position), digit(other, position)))
}

/// Adds two numbers in decimal digits, most significant first. The result can have a leading zero.
fn sum(one: &[u8], other: &[u8]) -> Vec<u8> {
    let mut carry = 0;
    let mut out = Vec::with_capacity(one.len().max(other.len()) + 1);
    for (one, other) in columns(one, other) {
        let column = one + other + carry;
        out.push(column % 10);
        carry = column / 10;
    }
    out.push(carry);
    out.reverse();
    out
}

/// Subtracts numbers in decimal digits, most significant first. The result can have leading zeros.
fn difference(larger: &[u8], smaller: &[u8]) -> Vec<u8> {
    let mut borrow = 0;
    let mut out = Vec::with_capacity(larger.len());
    for (one, other) in columns(larger, smaller) {
        let column = one + 10 - other - borrow;
        out.push(column % 10);
        borrow = u8::from(column < 10);
    }
    out.reverse();
    out
}

/// The increment of a message, if it has one.
pub(super) fn check(
    allows_counters: bool,
    directives: &Directives<'_>,
    payload: &Bytes,
) -> Result<Option<Count>, ApiError> {
    let Some(incr) = directives.incr else { return Ok(None) };
    if !allows_counters {
        return Err(error(400, 10_168, "message counters is disabled"));
    }

    // As on the original server, an increment cannot be combined with these headers.
    let others = [
        directives.rollup,
        directives.expected_stream,
        directives.expected_last,
        directives.expected_last_on_subject,
        directives.expected_last_id,
    ];
    let has_others = others.iter().any(Option::is_some);
    let incr = match Count::parse(incr) {
        Some(incr) if !has_others => incr,
        Some(_) | None => return Err(error(400, 10_171, "message counter increment is invalid")),
    };

    if !payload.is_empty() {
        return Err(error(400, 10_170, "message counter has payload"));
    }
    Ok(Some(incr))
}

/// In a stream with counters, every message needs an increment.
pub(super) fn check_missing(allows_counters: bool, directives: &Directives<'_>) -> Result<(), ApiError> {
    if allows_counters && directives.incr.is_none() {
        return Err(error(400, 10_169, "message counter increment is missing"));
    }
    Ok(())
}

/// The value after this message: the last value on its subject plus the increment.
pub(super) fn count(last: Option<&Bytes>, incr: &Count) -> Result<Count, ApiError> {
    let Some(last) = last else { return Ok(incr.plus(&Count::ZERO)) };

    let last: Option<Body> = serde_json::from_slice(last).ok();
    let last = last.and_then(|last| Count::parse(&last.val));
    let sum = last.map(|last| last.plus(incr)).filter(|sum| sum.digits.len() <= DIGITS_MAX);
    sum.ok_or_else(|| error(400, 10_172, "message counter is broken"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn adding_gives_the_sum(one in -9_999_999_i64..9_999_999, other in -9_999_999_i64..9_999_999) {
            let count = |number: i64| Count::parse(&number.to_string()).expect("a number");
            prop_assert_eq!(count(one).plus(&count(other)).text(), (one + other).to_string());
        }
    }

    #[test]
    fn values_can_have_any_number_of_digits() {
        let nines = Count::parse(&"9".repeat(40)).expect("a number");
        let one = Count::parse("+001").expect("a number");
        assert_eq!(nines.plus(&one).text(), format!("1{}", "0".repeat(40)));
        for bad in ["", "+", "x", "1.5", "1_0", "0x1", " 5 ", "--1"] {
            assert_eq!(Count::parse(bad), None, "{bad:?}");
        }
    }
}

//! Checks for numbers that JSON values cannot represent exactly.
//!
//! A whole number of up to 64 bits (-2^63 to 2^64-1) is stored exactly. Any other number is stored as a 64-bit
//! floating-point number with 15 to 17 digits. This rounds fractions, as in every JSON parser. But nobody would notice if
//! an integer or an amount of money changed, or if a large number became infinite.
//! So [`check`] refuses such numbers, and [`check_json`] finds them in a whole document and names the field.

use serde_json::Number;
use std::fmt::{self, Write};
use thiserror::Error;

/// 2^53: from here on, floating-point numbers cannot represent every whole number.
const WHOLE_MAX: f64 = 9_007_199_254_740_992.0;

/// Every number with so many digits has a float of its own.
const EXACT_DIGITS: usize = 15;
/// The most digits that a currency has after the point.
const CURRENCY_DIGITS_MAX: usize = 4;

/// The error for a number that would be changed.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Inexact {
    /// The number would be infinite.
    #[error("{written} is too large for a number: write it as a string, in quotes")]
    TooLarge {
        /// The number as it was written.
        written: String,
    },
    /// Rounding would change an integer or an amount of money.
    #[error("{written} does not fit into 64 bits and would become {kept}: write it as a string, in quotes")]
    Rounded {
        /// The number as it was written.
        written: String,
        /// The number that would be stored.
        kept: String,
    },
}

/// Checks a number in the format of JSON: digits, and optionally a sign, a fraction and an exponent.
///
/// # Errors
/// [`Inexact`] when the number would be changed.
pub fn check(text: &str) -> Result<(), Inexact> {
    let is_whole = !text.contains(['.', 'e', 'E']);
    if is_whole && (text.parse::<i64>().is_ok() || text.parse::<u64>().is_ok()) {
        return Ok(());
    }

    // A text that is not a number is refused by the parser.
    let Ok(float) = text.parse::<f64>() else { return Ok(()) };
    let written = || cut(text);
    if float.is_infinite() {
        return Err(Inexact::TooLarge { written: written() });
    }

    // `WHOLE_MAX` is 2^53: from there on, floats skip whole numbers. From its half, 2^52, they have no fraction.
    let is_rounded = if float.abs() >= WHOLE_MAX {
        // The number is kept if the shortest text of the float has the digits that were written.
        digits(text) != digits(&format!("{float:e}"))
    } else if float.abs() >= WHOLE_MAX / 2.0 {
        // The fraction is rounded away, which can change the whole part. That has 16 digits here.
        let (written, _) = digits(text);
        format!("{written:0<16.16}") != format!("{:.0}", float.abs())
    } else {
        false
    };
    if is_rounded || is_changed_amount(text, float) {
        return Err(Inexact::Rounded { written: written(), kept: float.to_string() });
    }
    Ok(())
}

/// Whether the number has as few digits after the point as an amount of money, and the float has other digits.
fn is_changed_amount(text: &str, float: f64) -> bool {
    let text = text.trim_end_matches('0');
    let fraction = text.split_once('.').map_or("", |(_, fraction)| fraction);
    let may_be_changed = text.len() > EXACT_DIGITS
        && !text.contains(['e', 'E'])
        && (1..=CURRENCY_DIGITS_MAX).contains(&fraction.len());

    may_be_changed
        && digits(text) != digits(&format!("{float:e}"))
        && text != format!("{float:.*}", fraction.len())
}

/// The value of a JSON number as a whole number: of `3`, but also of `3.0`.
#[must_use]
pub fn whole(number: &Number) -> Option<i64> {
    if !number.is_f64() {
        return number.as_i64();
    }

    let float = number.as_f64()?;
    // Within these bounds, every float without a fraction can be converted exactly.
    let is_whole = float.fract() == 0.0 && float.abs() < WHOLE_MAX;
    is_whole.then_some(float as i64)
}

/// The digits without zeros at either end, and the power of ten of the last digit. The result is the same for all ways to
/// write a number.
fn digits(text: &str) -> (String, i64) {
    let (number, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let whole = whole.trim_start_matches(['+', '-']);
    let all = format!("{whole}{fraction}");
    let significant = all.trim_end_matches('0');
    let dropped = i64::try_from(all.len() - significant.len()).unwrap_or(i64::MAX);
    let behind = i64::try_from(fraction.len()).unwrap_or(i64::MAX);
    let power = exponent.parse::<i64>().unwrap_or(0).saturating_add(dropped).saturating_sub(behind);
    (significant.trim_start_matches('0').to_owned(), power)
}

/// Shortens a text for an error message.
fn cut(text: &str) -> String {
    const CHARS_MAX: usize = 40;
    match text.char_indices().nth(CHARS_MAX) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.to_owned(),
    }
}

/// A number in a document that would be changed, and its position.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{field}: {why}")]
pub struct InexactField {
    /// The path to the field, such as `payload.items[2].id`.
    pub field: String,
    pub why: Inexact,
}

/// One step of the path to the current position in a document.
#[derive(Clone, Copy)]
enum Inside<'t> {
    /// In an object, at the value of this key. The key is still escaped.
    Object(&'t str),
    /// In a list, at this item.
    List(usize),
}

/// Checks every number in a JSON document. `name` is the name of the document in error messages. Text that is not JSON is
/// not reported: its parser does that.
///
/// # Errors
/// The first number that would be changed.
pub fn check_json(name: &str, text: &str) -> Result<(), InexactField> {
    // Scan the text itself, because a parser would already have rounded the numbers.
    let bytes = text.as_bytes();
    let mut inside: Vec<Inside<'_>> = Vec::new();
    let mut last_text = "";
    let mut at = 0;

    while let Some(byte) = bytes.get(at) {
        let from = at;
        at += 1;
        match byte {
            b'"' => {
                at = end_of_text(bytes, at);
                last_text = text.get(from + 1..at).unwrap_or_default();
                at += 1;
            }
            b':' => {
                if let Some(Inside::Object(key)) = inside.last_mut() {
                    *key = last_text;
                }
            }
            b'{' => inside.push(Inside::Object("")),
            b'[' => inside.push(Inside::List(0)),
            b'}' | b']' => drop(inside.pop()),
            b',' => {
                if let Some(Inside::List(item)) = inside.last_mut() {
                    *item += 1;
                }
            }
            b'-' | b'0'..=b'9' => {
                at = end_of_number(bytes, at);
                let number = text.get(from..at).unwrap_or_default();
                check(number)
                    .map_err(|why| InexactField { field: Path { name, inside: &inside }.to_string(), why })?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns the JSON document with every number that would be changed as text: `{"id": "18446744073709551616"}`.
#[must_use]
pub fn quote_inexact_numbers(text: &str) -> String {
    let bytes = text.as_bytes();
    let mut quoted = String::with_capacity(text.len() + 16);
    let mut copied = 0;
    let mut at = 0;

    while let Some(byte) = bytes.get(at) {
        let from = at;
        at += 1;
        match byte {
            b'"' => at = end_of_text(bytes, at) + 1,
            b'-' | b'0'..=b'9' => {
                at = end_of_number(bytes, at);
                let number = &text[from..at];
                if check(number).is_err() {
                    quoted.push_str(&text[copied..from]);
                    quoted.extend(["\"", number, "\""]);
                    copied = at;
                }
            }
            _ => {}
        }
    }

    quoted.push_str(&text[copied..]);
    quoted
}

fn end_of_number(bytes: &[u8], at: usize) -> usize {
    let rest = &bytes[at..];
    let is_part = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
    at + rest.iter().position(|byte| !is_part(byte)).unwrap_or(rest.len())
}

/// The position of the closing quote of the text that begins at `at`.
pub(super) fn end_of_text(bytes: &[u8], mut at: usize) -> usize {
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => return at,
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
    bytes.len()
}

struct Path<'p, 't> {
    name: &'p str,
    inside: &'p [Inside<'t>],
}

impl fmt::Display for Path<'_, '_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)?;
        for (at, step) in self.inside.iter().enumerate() {
            match step {
                Inside::Object(key) => {
                    if at > 0 || !self.name.is_empty() {
                        f.write_char('.')?;
                    }
                    f.write_str(&cut(key))?;
                }
                Inside::List(item) => write!(f, "[{item}]")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    #[test]
    fn numbers_that_would_change_are_refused() {
        for accepted in [
            "0",
            "-0",
            "1",
            "-9223372036854775808",
            "18446744073709551615",
            "0.1",
            "1e3",
            "3.14159265358979323846",
            "100000000000000000000",
            "1.5e300",
            "18446744073709552000",
            "6.02214076e23",
            "0.000e999",
            "1e-999",
            "9999999999999.99",
            "1767225600.123456789",
        ] {
            assert_eq!(check(accepted), Ok(()), "{accepted}");
        }
        for (refused, message) in [
            ("18446744073709551616", "would become 18446744073709552000"),
            ("12345678901234567890123", "does not fit into 64 bits"),
            ("-9223372036854775809", "would become -9223372036854776000"),
            ("9007199254740993.0", "would become 9007199254740992"),
            ("4503599627370497.5", "would become 4503599627370498"),
            ("4503599627370495.9", "would become 4503599627370496"),
            ("99999999999999.99", "would become 99999999999999.98"),
            ("99999999999999.99000", "would become 99999999999999.98"),
            ("1e999", "too large"),
            ("-1e999", "too large"),
        ] {
            let error = check(refused).expect_err(refused).to_string();
            assert!(error.contains(message), "{error}");
        }
    }

    #[test]
    fn a_decimal_without_a_fraction_is_whole() {
        let whole = |text: &str| whole(&serde_json::from_str(text).expect("a number"));
        assert_eq!(["3", "3.0", "-3.0", "1e3"].map(whole), [Some(3), Some(3), Some(-3), Some(1_000)]);
        assert_eq!(["3.5", "1e300", "18446744073709551615"].map(whole), [None; 3]);
    }

    #[test]
    fn errors_name_the_field() {
        let error = |text: &str| check_json("payload", text).expect_err(text).field;
        assert_eq!(error("18446744073709551616"), "payload");
        assert_eq!(error(r#"{"a": 1, "b" : {"c": [0, {"d\"e": 1e999}]}}"#), r#"payload.b.c[1].d\"e"#);
        assert_eq!(error(r#"{"a": "1e999", "b": [[], [1], 1e999]}"#), "payload.b[2]");
        assert_eq!(
            check_json("payload", r#"{"1e999": "18446744073709551616", "n": [1, 2.5, -3e2]}"#),
            Ok(())
        );
        for broken in ["{", "\"", "[1,", "\"\\", "{\"a\" 1}", "]]", "--"] {
            assert_eq!(check_json("payload", broken), Ok(()), "{broken}");
        }
    }

    #[test]
    fn numbers_that_would_change_can_be_quoted() {
        let document = r#"{"id":18446744073709551616,"n":[1,2.5,1e999],"\"1e999":"1e999 é"}"#;
        let quoted = r#"{"id":"18446744073709551616","n":[1,2.5,"1e999"],"\"1e999":"1e999 é"}"#;
        assert_eq!(quote_inexact_numbers(document), quoted);
    }

    proptest! {
        /// Every number that passes the check is read exactly, and does not change when it is written and read again.
        #[test]
        fn numbers_that_pass_do_not_change(whole in "-?[1-9][0-9]{0,24}", exponent in proptest::option::of(-30..30_i32)) {
            let text = exponent.map_or(whole.clone(), |exponent| format!("{whole}e{exponent}"));
            if check(&text).is_ok() {
                let read: Value = serde_json::from_str(&text).expect("a number");
                let again = read.to_string();
                prop_assert_eq!(&serde_json::from_str::<Value>(&again).expect("a number"), &read);
                if read.as_f64().is_some_and(|value| value.abs() >= WHOLE_MAX) {
                    prop_assert_eq!(digits(&again), digits(&text));
                }
            }
        }

        #[test]
        fn scanning_any_text_does_not_panic(text in "[\\[\\]{}:,\"\\\\0-9eE.+a é-]{0,60}") {
            drop(check_json("payload", &text));
            drop(quote_inexact_numbers(&text));
        }

        /// Every number that a JSON value can contain passes the check, so clients can send back what they received.
        #[test]
        fn numbers_of_json_values_pass(value in any::<f64>(), whole in any::<i64>(), long in any::<u64>()) {
            let document = serde_json::json!({ "value": value, "whole": whole, "long": long }).to_string();
            prop_assert_eq!(check_json("", &document), Ok(()));
        }
    }
}

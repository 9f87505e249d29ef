//! The values that identify a row: its cells in the columns that `--key-column` names.
//!
//! No schema decides how they are read. A number or a date counts without its notation, because a spreadsheet can change that.

use crate::numbers::{self, MARKS};
use crate::options::Options;
use crate::plain;
use crate::values::{CellError, ORDERS, read_either};
use serde_json::Value;
use unicode_normalization::UnicodeNormalization;

/// A spreadsheet writes zeros for the digits after these.
const KEPT_DIGITS_MAX: usize = 15;

const ROUNDED: &str = "all long numbers among the keys end with zeros, so a spreadsheet may have rounded them: write all digits, or add \
--as-written";

/// The form of a cell that is the same in each notation.
pub(crate) fn of_cell(text: &str, options: &Options) -> Result<String, CellError> {
    let ambiguous = |flag: &str| CellError::Ambiguous(format!("add {flag}"));

    // A code such as `12e45` is no number.
    let number = |mark| {
        let number = numbers::parse(text, mark).filter(|_| !text.contains(['e', 'E']))?;
        Some(numbers::without_last_zeros(&number.plain).to_owned())
    };
    let number = read_either(options.decimal_mark, MARKS, number).map_err(|_| ambiguous("--decimal-mark"))?;

    let date = |order| Some(plain::date_in(text, order)?.to_string());
    let date = read_either(options.date_order, ORDERS, date).map_err(|_| ambiguous("--date-order"))?;
    Ok(number.or(date).unwrap_or_else(|| normalised(text)))
}

/// The same string for all encodings of an accent, and for all kinds of spaces.
fn normalised(text: &str) -> String {
    text.nfc().map(|character| if character.is_whitespace() { ' ' } else { character }).collect()
}

/// Whether a result of [`of_cell`] is a number with a fraction.
pub(crate) fn has_fraction(value: &str) -> bool {
    value.contains('.') && numbers::is_plain(value)
}

/// The same for a field of a JSON object.
pub(crate) fn of_field(name: &str, value: Option<&Value>, options: &Options) -> Result<String, String> {
    let text = match value {
        Some(Value::String(text)) if !text.is_empty() => text.clone(),
        Some(Value::Number(number)) if !number.is_f64() => number.to_string(),
        Some(_) | None => {
            return Err(format!("the key `{name}` must be an integer, or a string that is not empty"));
        }
    };
    // No option settles an ambiguous string, and no spreadsheet has written it.
    Ok(of_cell(&text, options).unwrap_or(text))
}

/// Notices a file whose long keys have lost digits. Such a key would count as that of a new row.
#[derive(Default)]
pub(crate) struct LongKeys {
    has_all_digits: bool,
}

impl LongKeys {
    pub(crate) fn note(&mut self, key: &[String]) {
        self.has_all_digits |= last_digits(key).any(|digits| digits.contains(|digit| digit != '0'));
    }

    pub(crate) fn check(&self, key: &[String]) -> Result<(), String> {
        let may_be_rounded = !self.has_all_digits && last_digits(key).next().is_some();
        if may_be_rounded { Err(ROUNDED.to_owned()) } else { Ok(()) }
    }
}

/// Of each long number, the digits that a spreadsheet would lose.
fn last_digits(key: &[String]) -> impl Iterator<Item = &str> {
    let is_long =
        |text: &&String| text.len() > KEPT_DIGITS_MAX && text.bytes().all(|byte| byte.is_ascii_digit());
    key.iter().filter(is_long).map(|digits| &digits[KEPT_DIGITS_MAX..])
}

//! Reads numbers as people and spreadsheets write them: `1,234.5`, `1.234,5`, `1 234,5`, `1'234.5`, `1.2E+03`.
//!
//! Groups must have three digits. So only a number such as `1,234` or `1.234` depends on the decimal mark.

use crate::options::DecimalMark;

pub(crate) const MARKS: [DecimalMark; 2] = [DecimalMark::Point, DecimalMark::Comma];
/// Besides the other decimal mark: spaces, also no-break and thin ones, and apostrophes.
const GROUP_SEPARATORS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’'];
/// A double has no larger exponent.
const EXPONENT_MAX: u16 = 330;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Number {
    /// With a point, and without groups or an exponent: `-1234.50`.
    pub(crate) plain: String,
    /// Its exponent stands for digits that are not written, as in `1.23E+15`.
    pub(crate) is_shortened: bool,
}

impl Number {
    /// The text without its fraction, if that is zero.
    pub(crate) fn integer(&self) -> Option<&str> {
        let (whole, fraction) = self.plain.split_once('.').unwrap_or((&self.plain, ""));
        fraction.bytes().all(|digit| digit == b'0').then_some(whole)
    }
}

/// `None` if the text is no number with this decimal mark.
pub(crate) fn parse(text: &str, mark: DecimalMark) -> Option<Number> {
    let (mark, other_mark) = match mark {
        DecimalMark::Point => ('.', ','),
        DecimalMark::Comma => (',', '.'),
    };
    let (is_negative, text) = match text.strip_prefix(['-', '−']) {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };

    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) if !mantissa.contains(other_mark) => (mantissa, exponent.parse().ok()?),
        Some(_) => return None,
        None => (text, 0_i16),
    };
    let (whole, fraction) = mantissa.split_once(mark).unwrap_or((mantissa, ""));
    let whole = without_groups(whole, other_mark)?;

    let digits = format!("{whole}{fraction}");
    if digits.is_empty() || !is_digits(&digits) || exponent.unsigned_abs() > EXPONENT_MAX {
        return None;
    }

    let point = whole.len() as isize + isize::from(exponent);
    let sign = if is_negative && digits.bytes().any(|digit| digit != b'0') { "-" } else { "" };
    let plain = format!("{sign}{}", with_point(&digits, point));
    Some(Number { plain, is_shortened: point > digits.len() as isize })
}

/// Whether a text has only the characters of [`Number::plain`].
pub(crate) fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b'-'))
}

/// `1.5` for `1.50`, and `10` for `10.0`.
pub(crate) fn without_last_zeros(plain: &str) -> &str {
    if plain.contains('.') { plain.trim_end_matches('0').trim_end_matches('.') } else { plain }
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// `None` if the groups have different separators or wrong lengths.
fn without_groups(whole: &str, other_mark: char) -> Option<String> {
    let Some(separator) = whole.chars().find(|c| *c == other_mark || GROUP_SEPARATORS.contains(c)) else {
        return Some(whole.to_owned());
    };

    let mut groups = whole.split(separator);
    let first = groups.next()?;
    let is_valid =
        (1..=3).contains(&first.len()) && !first.starts_with('0') && groups.all(|group| group.len() == 3);
    is_valid.then(|| whole.replace(separator, ""))
}

/// Puts the point behind this many digits, and adds the zeros that this needs.
fn with_point(digits: &str, point: isize) -> String {
    let zeros = |count: isize| "0".repeat(count.max(0).unsigned_abs());
    let padded = format!("{}{digits}{}", zeros(-point), zeros(point - digits.len() as isize));
    let (whole, fraction) = padded.split_at(point.max(0).unsigned_abs());

    let whole = whole.trim_start_matches('0');
    let whole = if whole.is_empty() { "0" } else { whole };
    if fraction.is_empty() { whole.to_owned() } else { format!("{whole}.{fraction}") }
}

/// Whether a string has the form in which a spreadsheet shows a number with more than 11 digits.
pub(crate) fn looks_shortened(text: &str) -> bool {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let Some((mantissa, exponent)) = unsigned.split_once("E+").or_else(|| unsigned.split_once("e+")) else {
        return false;
    };
    let (whole, fraction) = mantissa.split_once(['.', ',']).unwrap_or((mantissa, ""));
    whole.len() == 1
        && (2..=3).contains(&exponent.len())
        && [whole, fraction, exponent].into_iter().all(is_digits)
}

/// Whether a string is an integer with groups, or with zeros as its fraction.
pub(crate) fn looks_formatted(text: &str) -> bool {
    let is_integer = |mark| parse(text, mark).is_some_and(|number| number.integer().is_some());
    let has_separator = text.contains(['.', ',']) || text.contains(GROUP_SEPARATORS);
    has_separator && (is_integer(DecimalMark::Point) || is_integer(DecimalMark::Comma))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_is_read_with_each_mark() {
        for (text, with_point, with_comma) in [
            ("12", Some("12"), Some("12")),
            ("-0.0", Some("0.0"), None),
            ("−12,50", None, Some("-12.50")),
            ("1,234", Some("1234"), Some("1.234")),
            ("0,234", None, Some("0.234")),
            ("1234,567", None, Some("1234.567")),
            ("1.234.567", None, Some("1234567")),
            ("1,234.5", Some("1234.5"), None),
            ("1\u{a0}234,5", None, Some("1234.5")),
            ("1'234.50", Some("1234.50"), None),
            (".5", Some("0.5"), None),
            ("1.234E+03", Some("1234"), None),
            ("9,9e-2", None, Some("0.099")),
            ("12 34", None, None),
            ("1,23,456", None, None),
            ("1e999", None, None),
            ("5 kg", None, None),
            ("5%", None, None),
            ("-", None, None),
            ("NaN", None, None),
        ] {
            let plain = |mark| parse(text, mark).map(|number| number.plain);
            assert_eq!(plain(DecimalMark::Point).as_deref(), with_point, "{text}");
            assert_eq!(plain(DecimalMark::Comma).as_deref(), with_comma, "{text}");
        }
    }
}

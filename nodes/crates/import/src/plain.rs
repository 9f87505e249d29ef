//! The plain form of strings that a spreadsheet takes for numbers, dates or booleans, and saves in another notation.
//!
//! `1,50` and `1.5` have one plain form, and so have `TRUE` and `true`, or `1/31/24` and `2024-01-31`. It is only used for the id of a
//! row: the payload keeps the string. Values of other types are plain already.

use crate::options::{DateOrder, DecimalMark};
use crate::{dates, numbers, values};
use jiff::civil::Time;
use serde_json::Value;

/// How a string such as `1,234` or `01/02/2024` is read.
#[derive(Clone, Copy)]
pub(crate) struct Locale(DecimalMark, DateOrder);

impl Locale {
    /// The id of a row derives from this one.
    pub(crate) const FIRST: Self = Self(DecimalMark::Point, DateOrder::DayFirst);

    pub(crate) const OTHERS: [Self; 3] = [
        Self(DecimalMark::Point, DateOrder::MonthFirst),
        Self(DecimalMark::Comma, DateOrder::DayFirst),
        Self(DecimalMark::Comma, DateOrder::MonthFirst),
    ];
}

pub(crate) fn of(value: &Value, locale: Locale) -> Value {
    match value {
        Value::String(text) => of_string(text, locale).map_or_else(|| value.clone(), Value::String),
        Value::Array(items) => items.iter().map(|item| of(item, locale)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| (name.clone(), of(field, locale))).collect()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// `None` if a spreadsheet would leave it as it is.
fn of_string(text: &str, Locale(mark, order): Locale) -> Option<String> {
    if let Some(share) = text.strip_suffix('%') {
        return Some(format!("{}%", number(share.trim_end(), mark)?));
    }

    // Short words such as `no` stay text in a spreadsheet.
    let boolean = || Some(values::boolean(text).ok().filter(|_| text.len() > 3)?.to_string());
    number(text, mark)
        .or_else(boolean)
        .or_else(|| date(text, order))
        .or_else(|| Some(dates::time(text)?.to_string()))
}

fn number(text: &str, preferred: DecimalMark) -> Option<String> {
    // A typed decimal is a string too, and always has a point.
    let preferred = if numbers::is_plain(text) { DecimalMark::Point } else { preferred };
    let plain =
        [preferred].into_iter().chain(numbers::MARKS).find_map(|mark| numbers::parse(text, mark))?.plain;
    Some(numbers::without_last_zeros(&plain).to_owned())
}

fn date(text: &str, preferred: DateOrder) -> Option<String> {
    let parse = |text: &str| {
        [preferred].into_iter().chain(values::ORDERS).find_map(|order| dates::parse(text, order))
    };
    let time = parse(text).or_else(|| parse(&with_century(text)?))?;
    Some(if time.time() == Time::midnight() { time.date().to_string() } else { time.to_string() })
}

/// `1/31/2024 9:00` for `1/31/24 9:00`. As in spreadsheets, the years are 1930 to 2029.
fn with_century(text: &str) -> Option<String> {
    let end = text.find(' ').unwrap_or(text.len());
    let start = text[..end].rfind(['/', '.', '-'])? + 1;
    let century = if &text[start..end] < "30" { "20" } else { "19" };
    Some(format!("{}{century}{}", &text[..start], &text[start..]))
}

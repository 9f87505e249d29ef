//! The plain form of strings that a spreadsheet takes for numbers, dates or booleans, and saves in another notation.
//!
//! `1,50` and `1.5` have one plain form, and so have `TRUE` and `true`, or `1/31/24` and `2024-01-31`. It is only used for the id of a
//! row: the payload keeps the string. Values of other types are plain already.

use crate::options::{DateOrder, DecimalMark, Kind};
use crate::schema::Part;
use crate::{dates, numbers, values};
use jiff::civil::{DateTime, Time};
use serde_json::Value;

/// The most strings of a row for which [`with_other_marks`] tries every combination. Each one costs a request.
const COMBINED_MAX: u32 = 3;

/// How a string such as `1,234` or `01/02/2024` is read.
#[derive(Clone, Copy)]
pub(crate) struct Locale(DecimalMark, Dates, Release);

/// Earlier releases have kept `5%` and `31 Jan 24` as they are.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Release {
    Current,
    Earlier,
}

/// `01/02/2024` can be two days, so it has a plain form of its own.
#[derive(Clone, Copy)]
enum Dates {
    Kept,
    /// It was a certain date before the file was saved again.
    WereCertain(DateOrder),
    /// A certain date was written in this way before.
    WereAmbiguous(DateOrder),
}

impl Locale {
    /// The id of a row derives from this one.
    pub(crate) const FIRST: Self = Self(DecimalMark::Point, Dates::Kept, Release::Current);
    pub(crate) const EARLIER: Self = Self(DecimalMark::Point, Dates::Kept, Release::Earlier);

    pub(crate) fn all() -> impl Iterator<Item = Self> {
        let changed = values::ORDERS
            .into_iter()
            .flat_map(|order| [Dates::WereCertain(order), Dates::WereAmbiguous(order)]);
        let with_marks = |dates| numbers::MARKS.map(|mark| Self(mark, dates, Release::Current));
        changed.chain([Dates::Kept]).flat_map(with_marks)
    }
}

pub(crate) fn of(value: &Value, schema: &Part<'_>, locale: Locale) -> Value {
    match value {
        Value::String(text) => {
            // A typed decimal always has a point.
            let locale = if schema.kind() == Some(Kind::Decimal) { Locale::FIRST } else { locale };
            let plain = of_string(text, locale).filter(|_| schema.kind() != Some(Kind::Date));
            plain.map_or_else(|| value.clone(), Value::String)
        }
        Value::Array(items) => items.iter().map(|item| of(item, &schema.items(), locale)).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| (name.clone(), of(field, &schema.field(name), locale)))
            .collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) => value.clone(),
    }
}

/// Gives all strings a form that is the same in each locale. It can be that of another value: `1234` and `1.234` have one form, and
/// so have dates whose day and month are swapped.
pub(crate) fn in_any_locale(value: &mut Value) {
    match value {
        Value::String(text) => *text = string_in_any_locale(text),
        Value::Array(items) => items.iter_mut().for_each(in_any_locale),
        Value::Object(fields) => fields.values_mut().for_each(in_any_locale),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

/// The same for one cell. `None` if it is no number, date or boolean.
pub(crate) fn in_any_spreadsheet(text: &str) -> Option<String> {
    of_string(text, Locale::FIRST).map(|_| string_in_any_locale(text))
}

fn string_in_any_locale(text: &str) -> String {
    if let Some(time) = values::ORDERS.into_iter().find_map(|order| parse_date(text, order, Release::Current))
    {
        let lower = time.day().min(time.month());
        let higher = time.day().max(time.month());
        return format!("{} {lower} {higher} {}", time.year(), time.time());
    }

    let plain = of_string(text, Locale::FIRST).unwrap_or_else(|| text.to_owned());
    let whole_digits = |number: &str| number.find('.').unwrap_or(number.len());
    other_number(&plain).filter(|other| whole_digits(other) < whole_digits(&plain)).unwrap_or(plain)
}

/// The payloads from which a spreadsheet with the other decimal mark may have made this one: `1234` was `1.234`, and `1.5` was `1,500`.
pub(crate) fn with_other_marks(payload: &Value, schema: &Part<'_>) -> Vec<Value> {
    let count = change_marks(&mut payload.clone(), schema, &mut std::iter::empty());

    // Each bit says whether one string is changed. With more strings, only one of them is, or all.
    let choices = if count <= COMBINED_MAX {
        Vec::from_iter(1..1_u64 << count)
    } else {
        (0..count.min(u64::BITS)).map(|nth| 1 << nth).chain([u64::MAX]).collect()
    };
    let changed = |choice: u64| {
        let mut original = payload.clone();
        change_marks(&mut original, schema, &mut (0..u64::BITS).map(|nth| choice >> nth & 1 == 1));
        original
    };
    choices.into_iter().map(changed).collect()
}

/// Changes each string that has an [`other_number`], if the next choice says so. Returns the number of such strings.
fn change_marks(value: &mut Value, schema: &Part<'_>, choices: &mut dyn Iterator<Item = bool>) -> u32 {
    match value {
        Value::String(text) => {
            let Some(other) = other_number(text).filter(|_| schema.kind() != Some(Kind::Decimal)) else {
                return 0;
            };
            if choices.next() == Some(true) {
                *text = other;
            }
            1
        }
        Value::Array(items) => {
            items.iter_mut().map(|item| change_marks(item, &schema.items(), choices)).sum()
        }
        Value::Object(fields) => {
            fields.iter_mut().map(|(name, field)| change_marks(field, &schema.field(name), choices)).sum()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

/// The other value of a plain number, if it was written with one separator before its last three digits.
fn other_number(plain: &str) -> Option<String> {
    let unsigned = plain.strip_prefix('-').unwrap_or(plain);
    let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
    let exponent = match (whole.len(), fraction.len()) {
        _ if whole.starts_with('0') || !numbers::is_plain(plain) => return None,
        (4..=6, 0) => -3,
        (1..=3, 0..=2) => 3,
        _ => return None,
    };
    scaled(plain, exponent)
}

/// A plain number, multiplied by a power of ten.
fn scaled(plain: &str, exponent: i8) -> Option<String> {
    number(&format!("{plain}e{exponent}"), DecimalMark::Point)
}

/// Whether its plain form may depend on the locale.
pub(crate) fn may_vary(value: &Value) -> bool {
    match value {
        Value::String(text) => {
            date(text, Dates::Kept, Release::Current).is_some()
                || number(text, DecimalMark::Point) != number(text, DecimalMark::Comma)
        }
        Value::Array(items) => items.iter().any(may_vary),
        Value::Object(fields) => fields.values().any(may_vary),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

/// `None` if a spreadsheet would leave it as it is.
fn of_string(text: &str, Locale(mark, reading, release): Locale) -> Option<String> {
    if let Some(share) = text.strip_suffix('%') {
        let percent = number(share.trim_end(), mark)?;
        return if release == Release::Earlier { Some(format!("{percent}%")) } else { scaled(&percent, -2) };
    }

    // Short words such as `no` stay text in a spreadsheet.
    let boolean = || Some(values::boolean(text).ok().filter(|_| text.len() > 3)?.to_string());
    number(text, mark)
        .or_else(boolean)
        .or_else(|| date(text, reading, release))
        .or_else(|| Some(dates::time(text)?.to_string()))
}

fn number(text: &str, preferred: DecimalMark) -> Option<String> {
    let plain =
        [preferred].into_iter().chain(numbers::MARKS).find_map(|mark| numbers::parse(text, mark))?.plain;
    Some(numbers::without_last_zeros(&plain).to_owned())
}

fn date(text: &str, reading: Dates, release: Release) -> Option<String> {
    let parse = |order| parse_date(text, order, release);
    let month_first = parse(DateOrder::MonthFirst).filter(|_| dates::separator(text) != '.');
    let time = parse(DateOrder::DayFirst).or(month_first)?;
    let is_ambiguous = month_first.is_some_and(|other| other != time);
    let can_be_swapped = time.day() <= 12 && time.day() != time.month();

    Some(match reading {
        Dates::WereCertain(order) if is_ambiguous => certain(parse(order)?),
        Dates::Kept | Dates::WereAmbiguous(_) if is_ambiguous => with_slashes(time, DateOrder::DayFirst),
        Dates::WereAmbiguous(order) if can_be_swapped => with_slashes(time, order),
        Dates::Kept | Dates::WereCertain(_) | Dates::WereAmbiguous(_) => certain(time),
    })
}

/// A date whose year may have two digits.
pub(crate) fn date_in(text: &str, order: DateOrder) -> Option<DateTime> {
    parse_date(text, order, Release::Current)
}

fn parse_date(text: &str, order: DateOrder, release: Release) -> Option<DateTime> {
    dates::parse(text, order).or_else(|| dates::parse(&with_century(text, release)?, order))
}

fn certain(time: DateTime) -> String {
    if time.time() == Time::midnight() { time.date().to_string() } else { time.to_string() }
}

fn with_slashes(time: DateTime, order: DateOrder) -> String {
    let format = match order {
        DateOrder::DayFirst => "%d/%m/%Y %T%.f",
        DateOrder::MonthFirst => "%m/%d/%Y %T%.f",
    };
    time.strftime(format).to_string()
}

/// `1/31/2024 9:00` for `1/31/24 9:00`. As in spreadsheets, the years are 1930 to 2029.
fn with_century(text: &str, release: Release) -> Option<String> {
    let end = match (release, text.split_once(':')) {
        (Release::Earlier, _) => text.find(' ').unwrap_or(text.len()),
        (Release::Current, Some((before_colon, _))) => {
            before_colon.rsplit_once([' ', 'T'])?.0.trim_end().len()
        }
        (Release::Current, None) => text.len(),
    };

    let start = text[..end].rfind(['/', '.', '-', ' '])? + 1;
    let century = if &text[start..end] < "30" { "20" } else { "19" };
    Some(format!("{}{century}{}", &text[..start], &text[start..]))
}

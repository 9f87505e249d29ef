//! Reads dates and times as people and spreadsheets write them: `2024-01-31`, `31.01.2024`, `1/31/2024 2:05 PM`, `31 Jan 2024`.
//!
//! A year needs four digits, and the name of a month must be English. The serial numbers of spreadsheets are not read: their
//! first day depends on the workbook.

use crate::options::DateOrder;
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};

const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// The time in UTC and in the form of RFC 3339, if it begins with its year and has an offset.
pub(crate) fn with_offset(text: &str) -> Option<String> {
    let pieces = Pieces::parse(text).ok().filter(|_| !has_leap_second(text))?;
    in_utc(pieces.date().to_datetime(pieces.time()?), pieces.to_numeric_offset()?)
}

/// It does not use `Timestamp`, whose range ends before 9999-12-31, the usual date for "never".
fn in_utc(time: DateTime, offset: Offset) -> Option<String> {
    let utc = time.checked_sub(SignedDuration::from_secs(offset.seconds().into())).ok()?;
    Some(format!("{utc}Z"))
}

/// The parser of jiff would read it as the second before.
fn has_leap_second(text: &str) -> bool {
    text.contains(":60")
}

/// The character between the parts of a date.
pub(crate) fn separator(text: &str) -> char {
    let date = text.split_once(':').map_or(text, |(date, _)| date);
    ['.', '/', '-', ','].into_iter().find(|separator| date.contains(*separator)).unwrap_or(' ')
}

/// The time in UTC. `None` if the clocks of the zone skip it, or show it twice.
pub(crate) fn in_zone(time: DateTime, zone: &TimeZone) -> Option<String> {
    let AmbiguousOffset::Unambiguous { offset } = zone.to_ambiguous_timestamp(time).offset() else {
        return None;
    };
    in_utc(time, offset)
}

/// A date with an optional time of day, and without an offset. `None` if the text is none in this order.
pub(crate) fn parse(text: &str, order: DateOrder) -> Option<DateTime> {
    let Some(colon) = text.find(':') else { return Some(date(text, order)?.into()) };
    let (day, hour) = text[..colon].rsplit_once([' ', 'T'])?;
    Some(date(day, order)?.to_datetime(time(&text[colon - hour.len()..])?))
}

fn date(text: &str, order: DateOrder) -> Option<Date> {
    let parts: Vec<&str> = text.split(['-', '/', '.', ',', ' ']).filter(|part| !part.is_empty()).collect();
    let [first, second, third] = parts[..] else { return None };

    let is_name = |part: &str| part.starts_with(char::is_alphabetic);
    let (year, month, day) = if first.len() == 4 && !is_name(first) {
        (first, second, third)
    } else if is_name(first) || (order == DateOrder::MonthFirst && !is_name(second)) {
        (third, first, second)
    } else {
        (third, second, first)
    };

    let month = if is_name(month) { month_of_name(month)? } else { month.parse().ok()? };
    let year = year.parse().ok().filter(|number| year.len() == 4 && *number > 0)?;
    Date::new(year, month, day.parse().ok()?).ok()
}

fn month_of_name(name: &str) -> Option<i8> {
    let name = name.to_ascii_lowercase();
    let mut months = (1..).zip(MONTHS);
    months.find(|(_, month)| name.len() >= 3 && month.starts_with(&name)).map(|(number, _)| number)
}

pub(crate) fn time(text: &str) -> Option<Time> {
    let text = text.to_ascii_lowercase();
    let clock = text.strip_suffix("am").or_else(|| text.strip_suffix("pm")).unwrap_or(&text);
    let (hour, rest) = clock.trim_end().split_once(':')?;
    // The parser of jiff would ignore an offset.
    if !rest.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b':' | b'.' | b',')) {
        return None;
    }

    if has_leap_second(clock) {
        return None;
    }

    let hour = match (hour.parse::<u8>().ok()?, &text[clock.len()..]) {
        (hour, "") => hour,
        (hour @ 1..=12, "am") => hour % 12,
        (hour @ 1..=12, "pm") => hour % 12 + 12,
        _ => return None,
    };
    format!("{hour:02}:{rest}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_read_in_each_order() {
        let end = Some("2024-01-31T00:00:00");
        for (text, day_first, month_first) in [
            ("2024-01-31", end, end),
            ("2024/1/31", end, end),
            ("31-Jan-2024", end, end),
            ("January 31, 2024", end, end),
            ("31.01.2024", end, None),
            ("1/31/2024 12:00 AM", None, end),
            ("1/2/2024 2:05 pm", Some("2024-02-01T14:05:00"), Some("2024-01-02T14:05:00")),
            ("2024-01-31T00:00:00", end, end),
            ("31.01.2024 10:00+01:00", None, None),
            ("31.01.24", None, None),
            ("30.02.2024", None, None),
            ("45322", None, None),
        ] {
            let read = |order| parse(text, order).map(|time| time.to_string());
            assert_eq!(read(DateOrder::DayFirst).as_deref(), day_first, "{text}");
            assert_eq!(read(DateOrder::MonthFirst).as_deref(), month_first, "{text}");
        }
    }

    #[test]
    fn a_time_with_an_offset_gets_the_form_of_rfc_3339() {
        assert_eq!(with_offset("2024-01-31 10:00:00+01:00").as_deref(), Some("2024-01-31T09:00:00Z"));
        assert_eq!(with_offset("2024-01-31 10:00:00+01").as_deref(), Some("2024-01-31T09:00:00Z"));
        assert_eq!(with_offset("2024-01-31T10:00Z").as_deref(), Some("2024-01-31T10:00:00Z"));
        assert_eq!(with_offset("2024-01-31T10:00:00"), None);
    }
}

//! Durations, such as `90s`, `2h 30m`, `30d` or `PT15M`. A day is 24 hours. Months and years have no fixed length.
//!
//! Limit: 10,000 years, as in CEL.

use super::fault::{Fault, Outcome};
use super::message::Quoting;
use jiff::{SignedDuration, Span, SpanRelativeTo};

pub(crate) const PARSE_GAS: usize = 12;
const SECONDS_MAX: u64 = 315_576_000_000;
const TEXT_BYTES_MAX: usize = 128;

pub fn parse(text: &str) -> Option<SignedDuration> {
    // An error of the parser is slow, and most strings that are no durations can be told at a glance.
    let may_be_duration =
        text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '-' | '+' | 'P' | 'p'));
    if !may_be_duration || text.len() > TEXT_BYTES_MAX {
        return None;
    }

    let with_days = || text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok();
    let duration = if text.contains(['d', 'D', 'w', 'W']) { with_days() } else { text.parse().ok() };
    checked(duration).ok()
}

pub(crate) fn try_parse(text: &str) -> Outcome<SignedDuration> {
    let invalid = |quoting: Quoting| {
        format!("{} is not a duration: use `d`, `h`, `m`, `s` and `ms`", quoting.string(text))
    };
    parse(text).ok_or_else(|| Fault::of_value_quoting(invalid))
}

/// The result of a calculation, if it is within the limit.
pub(crate) fn checked(duration: Option<SignedDuration>) -> Outcome<SignedDuration> {
    let valid = duration.filter(|duration| duration.as_secs().unsigned_abs() <= SECONDS_MAX);
    valid.ok_or_else(|| Fault::of_value("the duration is longer than 10,000 years"))
}

/// In seconds: `5400s`, `0.25s`.
pub(crate) fn print(duration: SignedDuration) -> String {
    let sign = if duration.is_negative() { "-" } else { "" };
    let seconds = duration.as_secs().unsigned_abs();
    let fraction = format!(".{:09}", duration.subsec_nanos().unsigned_abs());
    format!("{sign}{seconds}{}s", fraction.trim_end_matches('0').trim_end_matches('.'))
}

//! Functions for timestamps and durations. Each also takes a string that spells one.
//!
//! The parts of a timestamp, such as its hour, depend on a time zone: the last argument of most functions, and UTC if it is
//! left out. The zones are those of schedules, so that `startOfDay` and a nightly schedule agree.

use super::call::Call;
use crate::values::duration;
use crate::values::fault::{Fault, Outcome};
use crate::values::json::PRINT_GAS;
use crate::values::message::Quoting;
use crate::values::timestamp::{self, Timestamp, out_of_range};
use crate::values::types::Kind;
use crate::values::value::{Origin, Text, Value};
use jiff::civil::{Date, DateTime, Weekday};
use jiff::fmt::strtime::BrokenDownTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Span};

/// The gas for finding a time zone, and for the offsets that a function needs of it.
const ZONE_GAS: usize = 24;
const CALENDAR_GAS: usize = 4;
const FORMAT_BYTES_MAX: usize = 4_096;

pub(super) fn parse(text: &str) -> Outcome<Timestamp> {
    let invalid = |quoting: Quoting| {
        format!("{} is not an RFC 3339 time such as 2026-06-01T10:00:00Z, nor a date", quoting.string(text))
    };
    Timestamp::parse(text).ok_or_else(|| Fault::of_value_quoting(invalid))
}

/// The first argument as a timestamp.
fn time(call: &mut Call<'_, '_>) -> Outcome<Timestamp> {
    let value = call.value(0);
    if let Value::Timestamp(time) = value {
        return Ok(*time);
    }

    call.meter.charge(Timestamp::PARSE_GAS)?;
    parse(value.as_str().ok_or_else(|| Fault::expected("a timestamp", value))?)
}

/// The first argument as a duration.
fn length(call: &mut Call<'_, '_>) -> Outcome<SignedDuration> {
    let value = call.value(0);
    if let Value::Duration(length) = value {
        return Ok(*length);
    }

    call.meter.charge(duration::PARSE_GAS)?;
    duration::try_parse(value.as_str().ok_or_else(|| Fault::expected("a duration such as `'30m'`", value))?)
}

fn zone(call: &mut Call<'_, '_>, argument: usize) -> Outcome<TimeZone> {
    let name = call.string_or(argument, "")?;
    call.meter.charge(if name.is_empty() { CALENDAR_GAS } else { ZONE_GAS })?;
    timestamp::zone(name, call.zones)
}

/// What the clocks show at the first argument, in the zone at `zone_argument`.
fn local(call: &mut Call<'_, '_>, zone_argument: usize) -> Outcome<(DateTime, TimeZone)> {
    let time = time(call)?;
    let zone = zone(call, zone_argument)?;
    Ok((time.local(&zone)?, zone))
}

pub(super) fn to_duration<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    length(call).map(Value::Duration)
}

/// `timestamp(x)` of a timestamp, a string or seconds since 1970; `timestamp(string, zone)` of a local time.
pub(super) fn to_timestamp<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let time = if call.arguments.len() == 2 {
        let text = call.string(0)?;
        let zone = zone(call, 1)?;
        call.meter.charge(Timestamp::PARSE_GAS)?;

        // A string with an offset says itself which moment it is, so a time zone would contradict it.
        let invalid = |quoting: Quoting| {
            format!("{} is not a local time such as 2026-06-01T09:00, nor a date", quoting.string(text))
        };
        Timestamp::of_local(
            Timestamp::parse_local(text).ok_or_else(|| Fault::of_value_quoting(invalid))?,
            &zone,
        )
    } else if call.value(0).kind().is_number() {
        Timestamp::EPOCH.plus(SignedDuration::from_secs(call.integer(0)?))
    } else {
        time(call)
    };
    time.map(Value::Timestamp)
}

fn part<'a>(call: &mut Call<'a, '_>, part: fn(DateTime) -> i16) -> Outcome<Value<'a>> {
    let (local, _) = local(call, 1)?;
    Ok(Value::Int(part(local).into()))
}

pub(super) fn get_full_year<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part(call, DateTime::year)
}

/// From 0 for January.
pub(super) fn get_month<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part(call, |time| i16::from(time.month()) - 1)
}

/// From 1.
pub(super) fn get_date<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part(call, |time| time.day().into())
}

/// From 0.
pub(super) fn get_day_of_month<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part(call, |time| i16::from(time.day()) - 1)
}

/// From 0.
pub(super) fn get_day_of_year<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part(call, |time| time.day_of_year() - 1)
}

/// From 0 for Sunday.
pub(super) fn get_day_of_week<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part(call, |time| time.weekday().to_sunday_zero_offset().into())
}

pub(super) fn get_days<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    Ok(Value::Int(length(call)?.as_hours() / 24))
}

/// A part of a duration or of a timestamp, whichever the first argument is.
fn part_of_either<'a>(
    call: &mut Call<'a, '_>,
    of_duration: fn(&SignedDuration) -> i64,
    of_time: fn(DateTime) -> i16,
) -> Outcome<Value<'a>> {
    let value = call.value(0);
    let spelled = value
        .as_text()
        .filter(|text| !text.contains(':'))
        .map(|text| text.parsed(Kind::Duration, call.meter));
    if let Value::Duration(length) = spelled.transpose()?.flatten().as_ref().unwrap_or(value) {
        return Ok(Value::Int(of_duration(length)));
    }
    part(call, of_time)
}

/// For a duration, its length in whole hours. For a timestamp, its hour of the day.
pub(super) fn get_hours<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part_of_either(call, SignedDuration::as_hours, |time| time.hour().into())
}

pub(super) fn get_minutes<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part_of_either(call, SignedDuration::as_mins, |time| time.minute().into())
}

pub(super) fn get_seconds<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part_of_either(call, SignedDuration::as_secs, |time| time.second().into())
}

/// As in CEL, this is the part below a second, also for a duration.
pub(super) fn get_milliseconds<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    part_of_either(call, |length| length.subsec_millis().into(), DateTime::millisecond)
}

/// The date as a string, such as `2026-06-01`.
pub(super) fn date<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let (local, _) = local(call, 1)?;
    call.meter.charge(PRINT_GAS / 2)?;

    // As with a date of an input, `+ '30d'` is then an error.
    let date = local.date().to_string();
    call.meter.create(date.len())?;
    Ok(Value::String(Text::Shared(date.into(), Origin::String)))
}

/// The first moment of a period that begins with a day.
fn start<'a>(call: &mut Call<'a, '_>, first_day: fn(Date) -> Option<Date>) -> Outcome<Value<'a>> {
    let (local, zone) = local(call, 1)?;
    call.meter.charge(CALENDAR_GAS)?;
    Timestamp::start_of(first_day(local.date()).ok_or_else(out_of_range)?, &zone).map(Value::Timestamp)
}

pub(super) fn start_of_day<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    start(call, Some)
}

/// A week begins on Monday (ISO 8601).
pub(super) fn start_of_week<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    start(call, |day| day.checked_sub(Span::new().days(day.weekday().since(Weekday::Monday))).ok())
}

pub(super) fn start_of_month<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    start(call, |day| Some(day.first_of_month()))
}

pub(super) fn start_of_year<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    start(call, |day| Some(day.first_of_year()))
}

/// Adds days or months. The time of day stays the same, also when the clock is changed.
fn add<'a>(call: &mut Call<'a, '_>, span: fn(Span, i64) -> Result<Span, jiff::Error>) -> Outcome<Value<'a>> {
    let (local, zone) = local(call, 2)?;
    let count = call.integer(1)?;
    call.meter.charge(CALENDAR_GAS)?;

    // The local time may occur twice, and would then mean the first one.
    if count == 0 {
        return time(call).map(Value::Timestamp);
    }
    let later =
        span(Span::new(), count).and_then(|span| local.checked_add(span)).map_err(|_| out_of_range())?;
    Timestamp::of_local(later, &zone).map(Value::Timestamp)
}

pub(super) fn add_days<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    add(call, Span::try_days)
}

pub(super) fn add_months<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    add(call, Span::try_months)
}

/// `time.strftime(format, zone)`, with the formats of the C function of this name.
pub(super) fn strftime<'a>(call: &mut Call<'a, '_>) -> Outcome<Value<'a>> {
    let time = time(call)?;
    let format = call.string(1)?;
    let zone = zone(call, 2)?;

    // Limit the result before it is made: each directive becomes longer, and one such as `%9999999d` asks for padding.
    if format.len() > FORMAT_BYTES_MAX || format.split('%').any(has_long_padding) {
        return Err(Fault::of_value("the format is too long"));
    }
    call.meter.charge(PRINT_GAS + 3 * format.len())?;

    let parts = match time.to_jiff() {
        Some(time) => BrokenDownTime::from(&time.to_zoned_datetime(zone)),
        None => {
            let mut parts = BrokenDownTime::from(time.local(&zone)?);
            parts.set_offset(Some(time.offset(&zone)));
            parts
        }
    };
    let text = parts.to_string(format).map_err(|error| {
        Fault::of_value_quoting(|quoting| match quoting {
            Quoting::Shown => error.to_string(),
            Quoting::Hidden => "the format has an invalid directive".to_owned(),
        })
    })?;
    call.new_string(&text)
}

/// Whether the text after a `%` asks for a width of three digits or more.
fn has_long_padding(directive: &str) -> bool {
    let digits = directive.trim_start_matches(['-', '_', '^', '#', '.', ':']);
    digits.bytes().take_while(u8::is_ascii_digit).count() > 2
}

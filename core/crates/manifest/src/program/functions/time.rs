//! Times and durations in expressions.
//!
//! A time is a moment. Its parts, such as the hour, depend on a time zone: the last operand of most functions, `UTC` if it is
//! missing. The zones are those of schedules ([`Zones`]), so that `startOfDay` and a nightly schedule agree. Functions of
//! the evaluator receive only their operands, so the zones of the program that runs are in a thread-local variable.

use super::{Answer, Operands, TEXT_BYTES_MAX, exactly, failed, new_text, text_of, whole_of, wrong_type};
use crate::program::value::as_text;
use cel::common::traits::{Adder, Comparer, Multiplier, Negator, Subtractor};
use cel::common::types::{CelInt, Type};
use cel::common::value::{CowVal, StaticVal, Val};
use cel::{Env, ExecutionError, Value};
use cloudlysis_machine::calendar::Zones;
use jiff::civil::Weekday;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp, Zoned};
use std::any::Any;
use std::cell::RefCell;
use std::cmp::Ordering;

static TIME: Type = Type::new_unspecified_type("timestamp");
static DURATION: Type = Type::new_unspecified_type("duration");

thread_local! {
    static ZONES: RefCell<Zones> = RefCell::new(Zones::default());
}

/// Sets the time zones of the program that this thread runs next.
pub(in crate::program) fn use_zones(zones: &Zones) {
    ZONES.with_borrow_mut(|current| {
        if current != zones {
            *current = zones.clone();
        }
    });
}

/// A moment, between the years 1 and 9999.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Time(Timestamp);

/// The time between two moments.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Duration(SignedDuration);

fn new_time<'b, 'v>(function: &str, time: Result<Timestamp, jiff::Error>) -> Answer<'b, 'v> {
    match time {
        Ok(time) if (1..=9999).contains(&time.to_zoned(TimeZone::UTC).year()) => {
            Ok(CowVal::owned(Time(time)))
        }
        Ok(_) | Err(_) => Err(failed(function, "the result is not in the years 1 to 9999")),
    }
}

fn new_duration<'b, 'v>(function: &str, duration: Option<SignedDuration>) -> Answer<'b, 'v> {
    duration
        .map(|duration| CowVal::owned(Duration(duration)))
        .ok_or_else(|| failed(function, "the result is too long"))
}

/// The text of a time or a duration in JSON; `None` for other values.
pub(in crate::program) fn to_text(value: &dyn Val) -> Option<String> {
    let duration = |Duration(duration): &Duration| {
        let seconds = duration.as_secs();
        let nanos = duration.subsec_nanos();
        let sign = if duration.is_negative() { "-" } else { "" };
        let fraction = format!(".{:09}", nanos.unsigned_abs());
        let fraction = if nanos == 0 { "" } else { fraction.trim_end_matches('0') };
        format!("{sign}{}{fraction}s", seconds.unsigned_abs())
    };
    let time = value.downcast_ref::<Time>().map(|time| time.0.to_string());
    time.or_else(|| value.downcast_ref::<Duration>().map(duration))
}

/// Adds conversions of times and durations to functions of the `cel` crate.
pub(super) fn register(mut env: Env) -> Env {
    let added = "each conversion is added once";
    for of in [&TIME, &DURATION] {
        env.add_overload("string", &format!("{}_to_string", of.name()), vec![of.to_owned()], |operands| {
            new_text("string", to_text(operands[0].as_ref()).unwrap_or_default())
        })
        .expect(added);
    }
    env.add_overload("int", "timestamp_to_int", vec![TIME.to_owned()], |operands| {
        Ok(CowVal::owned(CelInt::from(time_of("int", operands[0].as_ref())?.as_second())))
    })
    .expect(added);
    env
}

/// Parses a time. A date alone is its first moment in UTC.
fn parse_time(text: &str) -> Option<Timestamp> {
    let date = || text.parse::<jiff::civil::Date>().ok()?.to_zoned(TimeZone::UTC).ok();
    let is_date = text.len() == "2026-06-01".len();
    if is_date { date().map(|date| date.timestamp()) } else { text.parse().ok() }
}

/// Reads a date, or a date with a time, on the clocks of a time zone.
fn local_time<'b, 'v>(text: &str, zone: &str) -> Answer<'b, 'v> {
    let date = || Some(text.parse::<jiff::civil::Date>().ok()?.to_datetime(jiff::civil::Time::midnight()));
    let is_date = text.len() == "2026-06-01".len();
    // A text with an offset says itself which moment it is, so a time zone would contradict it.
    let has_offset = !is_date && parse_time(text).is_some();
    let local = if is_date {
        date()
    } else if has_offset {
        None
    } else {
        text.parse().ok()
    };
    let local: jiff::civil::DateTime = local.ok_or_else(|| {
        let detail = format!("{text:?} is not a local time such as 2026-06-01T09:00, nor a date");
        failed("timestamp", detail)
    })?;
    new_time("timestamp", local.to_zoned(zone_of("timestamp", zone)?).map(|time| time.timestamp()))
}

/// `timestamp(x)` of a time, a text or seconds since 1970; `timestamp(text, zone)` of a local time.
pub(super) fn timestamp<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    if operands.len() == 2 {
        let [text, zone] = exactly(operands)?;
        return local_time(text_of("timestamp", text.as_ref())?, text_of("timestamp", zone.as_ref())?);
    }

    let [value] = exactly(operands)?;
    if value.downcast_ref::<Time>().is_some() {
        return Ok(value);
    }
    if let Some(text) = as_text(value.as_ref()) {
        let Some(time) = parse_time(text) else {
            let detail = format!("{text:?} is not an RFC 3339 time such as 2026-06-01T10:00:00Z, nor a date");
            return Err(failed("timestamp", detail));
        };
        return new_time("timestamp", Ok(time));
    }
    new_time("timestamp", Timestamp::from_second(whole_of("timestamp", value.as_ref())?))
}

pub(super) fn duration<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let [value] = exactly(operands)?;
    if value.downcast_ref::<Duration>().is_some() {
        return Ok(value);
    }
    let text = text_of("duration", value.as_ref())?;
    let invalid = || failed("duration", format!("{text:?} is not a duration: use `h`, `m`, `s` and `ms`"));
    Ok(CowVal::owned(Duration(text.parse().map_err(|_| invalid())?)))
}

/// The time that a value is, or that its text says.
fn time_of(function: &str, value: &dyn Val) -> Result<Timestamp, ExecutionError> {
    let time = value.downcast_ref::<Time>().map(|time| time.0);
    time.or_else(|| as_text(value).and_then(parse_time)).ok_or_else(|| wrong_type(function, "a time", value))
}

/// The time zone with a name such as `Europe/Amsterdam`, or with a fixed offset such as `+02:00`.
fn zone_of(function: &str, name: &str) -> Result<TimeZone, ExecutionError> {
    let offset = || {
        let (sign, rest) = match name.strip_prefix('-') {
            Some(rest) => (-1, rest),
            None => (1, name.strip_prefix('+').unwrap_or(name)),
        };
        let (hours, minutes) = rest.split_once(':')?;
        let hours: i32 = hours.parse().ok()?;
        let minutes: i32 = minutes.parse().ok()?;
        if !(0..=23).contains(&hours) || !(0..=59).contains(&minutes) {
            return None;
        }
        Offset::from_seconds(sign * (hours * 3_600 + minutes * 60)).ok().map(TimeZone::fixed)
    };

    match name {
        "" | "UTC" | "Z" => Ok(TimeZone::UTC),
        _ => ZONES.with_borrow(|zones| zones.get(name)).or_else(offset).ok_or_else(|| {
            let detail =
                format!("unknown time zone {name:?}: use a name such as Europe/Amsterdam, or +02:00");
            failed(function, detail)
        }),
    }
}

/// The time in the first operand, in the time zone of the operand at `zone_at`.
fn zoned(function: &str, operands: &Operands<'_, '_>, zone_at: usize) -> Result<Zoned, ExecutionError> {
    let zone = operands.get(zone_at).map_or(Ok(""), |zone| text_of(function, zone.as_ref()))?;
    Ok(time_of(function, operands[0].as_ref())?.to_zoned(zone_of(function, zone)?))
}

/// A part of the time in the first operand, such as its hour, in the time zone of the second operand.
fn part<'b, 'v>(
    function: &str,
    operands: &Operands<'b, 'v>,
    part: impl FnOnce(&Zoned) -> i64,
) -> Answer<'b, 'v> {
    Ok(CowVal::owned(CelInt::from(part(&zoned(function, operands, 1)?))))
}

/// The whole number of units in a duration; `None` if the operand is a time.
fn whole_units<'b, 'v>(operands: &Operands<'b, 'v>, unit_ms: i128) -> Option<Answer<'b, 'v>> {
    let Duration(duration) = operands[0].downcast_ref::<Duration>()?;
    let units = duration.as_millis() / unit_ms;
    Some(Ok(CowVal::owned(CelInt::from(i64::try_from(units).unwrap_or(i64::MAX)))))
}

pub(super) fn get_full_year<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    part("getFullYear", &operands, |time| time.year().into())
}

/// From 0 for January.
pub(super) fn get_month<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    part("getMonth", &operands, |time| i64::from(time.month()) - 1)
}

/// From 1.
pub(super) fn get_date<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    part("getDate", &operands, |time| time.day().into())
}

/// From 0.
pub(super) fn get_day_of_month<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    part("getDayOfMonth", &operands, |time| i64::from(time.day()) - 1)
}

/// From 0.
pub(super) fn get_day_of_year<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    part("getDayOfYear", &operands, |time| i64::from(time.day_of_year()) - 1)
}

/// From 0 for Sunday.
pub(super) fn get_day_of_week<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    part("getDayOfWeek", &operands, |time| time.weekday().to_sunday_zero_offset().into())
}

pub(super) fn get_days<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let days = whole_units(&operands, 86_400_000);
    days.unwrap_or_else(|| Err(wrong_type("getDays", "a duration", operands[0].as_ref())))
}

/// For a duration, its length in whole hours. For a time, its hour of the day.
pub(super) fn get_hours<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let hours = whole_units(&operands, 3_600_000);
    hours.unwrap_or_else(|| part("getHours", &operands, |time| time.hour().into()))
}

pub(super) fn get_minutes<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let minutes = whole_units(&operands, 60_000);
    minutes.unwrap_or_else(|| part("getMinutes", &operands, |time| time.minute().into()))
}

pub(super) fn get_seconds<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let seconds = whole_units(&operands, 1_000);
    seconds.unwrap_or_else(|| part("getSeconds", &operands, |time| time.second().into()))
}

pub(super) fn get_milliseconds<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let milliseconds = whole_units(&operands, 1);
    milliseconds.unwrap_or_else(|| part("getMilliseconds", &operands, |time| time.millisecond().into()))
}

/// The date as text, such as `2026-06-01`.
pub(super) fn date<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    new_text("date", zoned("date", &operands, 1)?.date().to_string())
}

/// The first moment of a period that begins with a day.
fn start<'b, 'v>(
    function: &str,
    operands: &Operands<'b, 'v>,
    first_day: impl FnOnce(&Zoned) -> Result<Zoned, jiff::Error>,
) -> Answer<'b, 'v> {
    let time = zoned(function, operands, 1)?;
    new_time(function, first_day(&time).and_then(|day| day.start_of_day()).map(|start| start.timestamp()))
}

pub(super) fn start_of_day<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    start("startOfDay", &operands, |time| Ok(time.clone()))
}

/// A week begins on Monday (ISO 8601).
pub(super) fn start_of_week<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    start("startOfWeek", &operands, |time| {
        let days = time.weekday().since(Weekday::Monday);
        time.checked_sub(Span::new().days(days))
    })
}

pub(super) fn start_of_month<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    start("startOfMonth", &operands, Zoned::first_of_month)
}

pub(super) fn start_of_year<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    start("startOfYear", &operands, Zoned::first_of_year)
}

/// Adds days or months. The time of day stays the same, also when the clock is changed.
fn plus<'b, 'v>(
    function: &str,
    operands: &Operands<'b, 'v>,
    span: impl FnOnce(i64) -> Result<Span, jiff::Error>,
) -> Answer<'b, 'v> {
    let time = zoned(function, operands, 2)?;
    let count = whole_of(function, operands[1].as_ref())?;
    new_time(function, span(count).and_then(|span| time.checked_add(span)).map(|time| time.timestamp()))
}

pub(super) fn add_days<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    plus("addDays", &operands, |days| Span::new().try_days(days))
}

pub(super) fn add_months<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    plus("addMonths", &operands, |months| Span::new().try_months(months))
}

/// `time.strftime(format, zone)`, with the formats of the C function of this name.
pub(super) fn strftime<'b, 'v>(operands: Operands<'b, 'v>) -> Answer<'b, 'v> {
    let format = text_of("strftime", operands[1].as_ref())?;
    // Limit the result before it is made: each directive becomes longer, and one such as `%9999999d` asks for padding.
    if format.len() > TEXT_BYTES_MAX / 256 || format.split('%').any(has_long_padding) {
        return Err(failed("strftime", "the format is too long"));
    }
    let time = zoned("strftime", &operands, 2)?;
    let text =
        jiff::fmt::strtime::format(format, &time).map_err(|error| failed("strftime", error.to_string()))?;
    new_text("strftime", text)
}

/// Whether the text after a `%` asks for a width of three digits or more.
fn has_long_padding(directive: &str) -> bool {
    let digits = directive.trim_start_matches(['-', '_', '^', '#', '.', ':']);
    digits.bytes().take_while(u8::is_ascii_digit).count() > 2
}

impl StaticVal for Time {}
impl StaticVal for Duration {}

/// The methods of `Val` that times and durations have in common. `$cel_type` is the static with the type.
macro_rules! common_val_methods {
    ($cel_type:ident) => {
        fn get_type(&self) -> &Type {
            &$cel_type
        }
        fn cel_type() -> &'static Type {
            &$cel_type
        }
        fn as_adder<'b, 'v>(&'b self) -> Option<&'b (dyn Adder + 'v)> {
            Some(self)
        }
        fn as_subtractor<'b, 'v>(&'b self) -> Option<&'b (dyn Subtractor + 'v)> {
            Some(self)
        }
        fn as_comparer(&self) -> Option<&dyn Comparer> {
            Some(self)
        }
        fn equals(&self, other: &dyn Val) -> bool {
            other.downcast_ref::<Self>() == Some(self)
        }
        fn clone_as_boxed<'v>(&self) -> Box<dyn Val + 'v> {
            Box::new(*self)
        }
        fn as_any(&self) -> Option<&dyn Any> {
            Some(self)
        }
    };
}

impl Val for Time {
    common_val_methods!(TIME);
}

impl Val for Duration {
    common_val_methods!(DURATION);

    fn as_multiplier<'b, 'v>(&'b self) -> Option<&'b (dyn Multiplier + 'v)> {
        Some(self)
    }
    fn as_negator<'b, 'v>(&'b self) -> Option<&'b (dyn Negator + 'v)> {
        Some(self)
    }
}

fn duration_of(operator: &str, value: &dyn Val) -> Result<SignedDuration, ExecutionError> {
    value
        .downcast_ref::<Duration>()
        .map(|duration| duration.0)
        .ok_or_else(|| wrong_type(operator, "a duration, such as `duration('2h')`", value))
}

impl Adder for Time {
    fn add<'b, 'v>(&'b self, right: &(dyn Val + 'v)) -> Answer<'b, 'v>
    where
        Self: 'v,
    {
        new_time("+", self.0.checked_add(duration_of("+", right)?))
    }
}

impl Subtractor for Time {
    fn sub<'b, 'v>(&'b self, right: &(dyn Val + 'v)) -> Answer<'b, 'v>
    where
        Self: 'v,
    {
        match right.downcast_ref::<Self>() {
            Some(earlier) => new_duration("-", Some(self.0.duration_since(earlier.0))),
            None => new_time("-", self.0.checked_sub(duration_of("-", right)?)),
        }
    }
}

impl Adder for Duration {
    fn add<'b, 'v>(&'b self, right: &(dyn Val + 'v)) -> Answer<'b, 'v>
    where
        Self: 'v,
    {
        match right.downcast_ref::<Time>() {
            Some(time) => new_time("+", time.0.checked_add(self.0)),
            None => new_duration("+", self.0.checked_add(duration_of("+", right)?)),
        }
    }
}

impl Subtractor for Duration {
    fn sub<'b, 'v>(&'b self, right: &(dyn Val + 'v)) -> Answer<'b, 'v>
    where
        Self: 'v,
    {
        new_duration("-", self.0.checked_sub(duration_of("-", right)?))
    }
}

impl Multiplier for Duration {
    fn mul<'b, 'v>(&'b self, right: &(dyn Val + 'v)) -> Answer<'b, 'v>
    where
        Self: 'v,
    {
        let factor = i32::try_from(whole_of("*", right)?).ok();
        new_duration("*", factor.and_then(|factor| self.0.checked_mul(factor)))
    }
}

impl Negator for Duration {
    fn negate<'v>(&self) -> Result<Box<dyn Val + 'v>, ExecutionError> {
        new_duration("-", self.0.checked_neg()).map(CowVal::into_owned)
    }
}

fn not_comparable() -> ExecutionError {
    ExecutionError::ValuesNotComparable(Value::Null, Value::Null)
}

impl Comparer for Time {
    fn compare(&self, other: &dyn Val) -> Result<Ordering, ExecutionError> {
        other.downcast_ref::<Self>().map(|other| self.0.cmp(&other.0)).ok_or_else(not_comparable)
    }
}

impl Comparer for Duration {
    fn compare(&self, other: &dyn Val) -> Result<Ordering, ExecutionError> {
        other.downcast_ref::<Self>().map(|other| self.0.cmp(&other.0)).ok_or_else(not_comparable)
    }
}

//! Cron patterns with six fields: seconds, minutes, hours, days, months, days of the week.
//!
//! ```text
//!  field   parts, separated by commas
//!  part    range │ range/step
//!  range   * or ? (all values) │ number │ number-number          months and days of the week can be names, too
//! ```
//!
//! A number with a step is the start of a range that ends at the largest value. If neither the day of the month nor the
//! day of the week is a star, a day matches when one of them matches. A pattern follows the local clock of a time zone:
//! a skipped hour is never due, and a repeated hour is due twice.
//!
//! Crontab and NATS servers read some patterns differently. There is a function for each of them:
//!
//! | | [`Cron::crontab`], in manifests | [`Cron::parse`], in messages to a NATS server |
//! |---|---|---|
//! | `*/2` as a day | a star: the other day field must match, too | no star: one of the two fields must match |
//! | Sunday | `0`, `7` and `sun`; `5-7` and `fri-sun` are ranges | `0` and `sun` |
//!
//! Limits: a pattern that has no match within 40 years is never due. A search checks at most about two thousand times.

use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan, ZonedDateTime};
use thiserror::Error;

/// How many years ahead to search. 29 February is a given day of the week once in 28 years, or in 40 around 2100.
const YEARS_MAX: i16 = 40;
const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
/// Sunday as the last day of a week. As the first day it is 0.
const SUNDAY: u32 = 7;
const DAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// Why a text is not a valid pattern.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum CronError {
    /// The pattern does not have six fields.
    #[error(
        "the pattern has {found} fields; expected six: second, minute, hour, day, month, day of the week"
    )]
    Fields {
        /// The number of fields.
        found: usize,
    },
    /// A field is empty, or has a value that is not allowed.
    #[error(
        "{text:?} is not a valid {field}: expected {min} to {max}, `*`, ranges `a-b`, steps `/n`, or lists \
         with commas"
    )]
    Field {
        field: &'static str,
        /// The text of the field.
        text: String,
        /// The smallest value that is allowed.
        min: u32,
        /// The largest value that is allowed.
        max: u32,
    },
}

/// The values of a field, one bit each.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Field {
    bits: u64,
    /// It counts as a star when the two day fields are combined.
    is_star: bool,
    /// A part of it begins with a star: it describes a frequency, not fixed times.
    is_open: bool,
}

/// The program whose rules apply to a pattern.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Dialect {
    Crontab,
    NatsServer,
}

/// A parsed pattern.
#[derive(Clone, PartialEq, Debug)]
pub struct Cron {
    seconds: Field,
    minutes: Field,
    hours: Field,
    days: Field,
    months: Field,
    weekdays: Field,
}

impl Field {
    /// Parses a field with numbers from `min` to `max`, or with names that count from `min`. In crontab, days of the
    /// week go from 0 to 7, and both mean Sunday.
    fn parse(text: &str, min: u32, max: u32, names: &[&str], dialect: Dialect) -> Option<Self> {
        // Only the days of the week in crontab end at 7. A star ends at 6 there, because Sunday is included as 0.
        let is_week = max == SUNDAY;
        let last = if is_week { max - 1 } else { max };

        let mut field = Self { bits: 0, is_star: false, is_open: false };
        for part in text.split(',').filter(|part| !part.is_empty()) {
            let number = |text: &str| match names.iter().position(|name| name.eq_ignore_ascii_case(text)) {
                Some(index) => u32::try_from(index).ok().map(|index| index + min),
                None => text.parse::<u32>().ok(),
            };
            let (range, step) =
                part.split_once('/').map_or((part, None), |(range, step)| (range, Some(step)));
            let (from, mut to, is_star) = match range.split_once('-') {
                None if matches!(range, "*" | "?") => (min, last, true),
                None => (number(range)?, number(range)?, false),
                // A star as the start of a range, such as `*-5`: NATS servers ignore the end.
                Some(("*" | "?", _)) if dialect == Dialect::Crontab => return None,
                Some(("*" | "?", _)) => (min, last, true),
                Some((from, to)) => match (number(from)?, number(to)?) {
                    // `fri-sun` is allowed, but `5-0` is not.
                    (from, 0) if is_week && from > 0 && to.parse::<u32>().is_err() => (from, SUNDAY, false),
                    (from, to) => (from, to, false),
                },
            };

            let step = step.map_or(Some(1), |step| step.parse::<u32>().ok().filter(|step| *step > 0))?;
            // `5/10` means from 5 to the largest value, in steps of 10.
            let has_step_without_end = part.contains('/') && !range.contains('-');
            if has_step_without_end {
                to = last.max(from);
            }
            if from < min || to > max || from > to {
                return None;
            }

            let step_by = usize::try_from(step).ok()?;
            field.bits |= (from..=to).step_by(step_by).fold(0, |bits, number| bits | 1 << number);
            // For a NATS server, any part that is a star with step 1 makes the field a star. Crontab looks at its beginning.
            field.is_star |= is_star && step == 1 && dialect == Dialect::NatsServer;
            field.is_open |= is_star;
        }

        field.is_star |= text.starts_with(['*', '?']) && dialect == Dialect::Crontab;
        if is_week {
            // Sunday as 7 becomes Sunday as 0.
            field.bits = (field.bits & !(1 << SUNDAY)) | (field.bits >> SUNDAY);
        }
        (field.bits > 0).then_some(field)
    }

    fn has(self, number: i8) -> bool {
        u32::try_from(number).is_ok_and(|number| self.bits & (1 << number) != 0)
    }
}

impl Cron {
    /// Parses six fields, or a name such as `@daily`, by the rules of NATS servers.
    ///
    /// # Errors
    /// [`CronError`] naming the first field that is wrong.
    pub fn parse(text: &str) -> Result<Self, CronError> {
        Self::read(text, Dialect::NatsServer)
    }

    /// Parses six fields, or a name such as `@daily`, by the rules of crontab.
    ///
    /// # Errors
    /// [`CronError`] naming the first field that is wrong.
    pub fn crontab(text: &str) -> Result<Self, CronError> {
        Self::read(text, Dialect::Crontab)
    }

    fn read(text: &str, dialect: Dialect) -> Result<Self, CronError> {
        let text = match text {
            "@yearly" | "@annually" => "0 0 0 1 1 *",
            "@monthly" => "0 0 0 1 * *",
            "@weekly" => "0 0 0 * * 0",
            "@daily" | "@midnight" => "0 0 0 * * *",
            "@hourly" => "0 0 * * * *",
            other => other,
        };

        let fields: Vec<&str> = text.split_whitespace().collect();
        let [seconds, minutes, hours, days, months, weekdays] = fields[..] else {
            return Err(CronError::Fields { found: fields.len() });
        };

        let read = |field, text: &str, min, max, names: &[&str]| {
            let error = || CronError::Field { field, text: text.to_owned(), min, max };
            Field::parse(text, min, max, names, dialect).ok_or_else(error)
        };
        let weekday_max = match dialect {
            Dialect::NatsServer => SUNDAY - 1,
            Dialect::Crontab => SUNDAY,
        };

        Ok(Self {
            seconds: read("second", seconds, 0, 59, &[])?,
            minutes: read("minute", minutes, 0, 59, &[])?,
            hours: read("hour", hours, 0, 23, &[])?,
            days: read("day of the month", days, 1, 31, &[])?,
            months: read("month", months, 1, 12, &MONTHS)?,
            weekdays: read("day of the week", weekdays, 0, weekday_max, &DAYS)?,
        })
    }

    /// Whether the pattern has fixed times of day: no star in its seconds, minutes and hours.
    pub(super) const fn names_times(&self) -> bool {
        !self.seconds.is_open && !self.minutes.is_open && !self.hours.is_open
    }

    fn has_day(&self, date: Date) -> bool {
        let day = self.days.has(date.day());
        let weekday = self.weekdays.has(date.weekday().to_sunday_zero_offset());
        if self.days.is_star || self.weekdays.is_star { day && weekday } else { day || weekday }
    }

    /// The first match after `second`. Both are in seconds since 1970.
    #[must_use]
    pub fn after(&self, second: i64, zone: &TimeZone) -> Option<i64> {
        let mut at = Timestamp::from_second(second.checked_add(1)?).ok()?.to_zoned_datetime(zone.clone());
        let year_max = at.year() + YEARS_MAX;

        // Each round skips the rest of the largest unit that does not match: month, day, hour, minute or second.
        while at.year() <= year_max {
            let seconds_in = |at: &ZonedDateTime| i64::from(at.minute()) * 60 + i64::from(at.second());
            at = if !self.months.has(at.month()) {
                midnight(at.date().first_of_month().checked_add(1.month()).ok()?, zone)?
            } else if !self.has_day(at.date()) {
                midnight(at.date().tomorrow().ok()?, zone)?
            } else if !self.hours.has(at.hour()) {
                let seconds_left = 3_600 - seconds_in(&at);
                at.checked_add(seconds_left.seconds()).ok()?
            } else if !self.minutes.has(at.minute()) {
                let seconds_left = 60 - i64::from(at.second());
                at.checked_add(seconds_left.seconds()).ok()?
            } else if !self.seconds.has(at.second()) {
                at.checked_add(1.second()).ok()?
            } else {
                return Some(at.timestamp().as_second());
            };
        }
        None
    }
}

/// The first moment of a day.
fn midnight(date: Date, zone: &TimeZone) -> Option<ZonedDateTime> {
    zone.to_zoned_datetime(DateTime::from_parts(date, jiff::civil::Time::midnight())).ok()
}

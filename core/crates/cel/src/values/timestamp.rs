//! Timestamps: moments from the year 1 to the end of 9999, with nanoseconds.
//!
//! `jiff::Timestamp` ends a day earlier, and other systems send 9999-12-31 for "no end". So a timestamp is a date and a time
//! in UTC, and a time zone gives only its offset.

use super::fault::{Fault, Outcome};
use cloudlysis_machine::calendar::Zones;
use jiff::SignedDuration;
use jiff::civil::{Date, DateTime, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use std::fmt;

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DAY_S: i32 = 86_400;
const DATE_BYTES: usize = "2026-06-01".len();
/// More than a timestamp with nanoseconds, an offset and the name of a time zone has.
const TEXT_BYTES_MAX: usize = 128;

/// A date and a time in UTC.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Timestamp(DateTime);

pub(crate) fn out_of_range() -> Fault {
    Fault::of_value("the result is not in the years 1 to 9999")
}

impl Timestamp {
    pub(crate) const PARSE_GAS: usize = 6;
    pub(crate) const EPOCH: Self = Self(EPOCH);

    /// Parses RFC 3339. A date alone is its first moment in UTC.
    pub fn parse(text: &str) -> Option<Self> {
        // An error of the parser is slow, and most strings that are no timestamps can be told at a glance.
        if !(DATE_BYTES..=TEXT_BYTES_MAX).contains(&text.len())
            || !text.starts_with(|c: char| c.is_ascii_digit())
        {
            return None;
        }

        let Ok(pieces) = Pieces::parse(text) else { return Self::parse(&without_picoseconds(text)?) };
        if text.len() == DATE_BYTES {
            return Self::at_offset(pieces.date().into(), Offset::UTC).ok();
        }

        let offset = pieces.to_numeric_offset().filter(|offset| offset.seconds().abs() < DAY_S)?;
        Self::at_offset(pieces.date().to_datetime(pieces.time()?), offset).ok()
    }

    /// Parses a date, or a date with a time but without an offset.
    pub(crate) fn parse_local(text: &str) -> Option<DateTime> {
        let pieces = Pieces::parse(text.get(..=TEXT_BYTES_MAX).map_or(text, |_| "")).ok()?;
        let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
        (pieces.offset().is_none() && pieces.time_zone_annotation().is_none()).then_some(local)
    }

    fn at_offset(local: DateTime, offset: Offset) -> Outcome<Self> {
        Self(local).plus(-SignedDuration::from_secs(offset.seconds().into()))
    }

    /// The moment at which the clocks of a zone show this time. One that they skip is moved forward by the gap. Of two, it is
    /// the first.
    pub(crate) fn of_local(local: DateTime, zone: &TimeZone) -> Outcome<Self> {
        let (AmbiguousOffset::Unambiguous { offset }
        | AmbiguousOffset::Gap { before: offset, .. }
        | AmbiguousOffset::Fold { before: offset, .. }) = zone.to_ambiguous_timestamp(local).offset();
        Self::at_offset(local, offset)
    }

    pub(crate) fn start_of(day: Date, zone: &TimeZone) -> Outcome<Self> {
        Self::of_local(day.into(), zone)
    }

    pub(crate) fn plus(self, duration: SignedDuration) -> Outcome<Self> {
        let utc = self.0.checked_add(duration).ok().filter(|utc| utc.year() >= 1);
        utc.map(Self).ok_or_else(out_of_range)
    }

    pub(crate) fn since(self, earlier: Self) -> SignedDuration {
        self.0.duration_since(earlier.0)
    }

    /// The same moment for `jiff`; `None` on the last days of 9999.
    pub(crate) fn to_jiff(self) -> Option<jiff::Timestamp> {
        jiff::Timestamp::from_duration(self.since(Self::EPOCH)).ok()
    }

    pub(crate) fn offset(self, zone: &TimeZone) -> Offset {
        zone.to_offset(self.to_jiff().unwrap_or(jiff::Timestamp::MAX))
    }

    /// What the clocks of a zone show.
    pub(crate) fn local(self, zone: &TimeZone) -> Outcome<DateTime> {
        let offset = SignedDuration::from_secs(self.offset(zone).seconds().into());
        self.0.checked_add(offset).map_err(|_| out_of_range())
    }

    /// The form in JSON: with milliseconds, like all times of the platform, and with more digits only if they are not zero.
    pub(crate) fn to_sortable(self) -> String {
        let has_finer_digits = self.0.subsec_nanosecond() % 1_000_000 != 0;
        if has_finer_digits { format!("{:.9}Z", self.0) } else { format!("{:.3}Z", self.0) }
    }
}

/// The form of CEL: without trailing zeros.
impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}Z", self.0)
    }
}

/// The form of CEL for a timestamp from JSON; `None` if that is the same.
pub(crate) fn without_trailing_zeros(text: &str) -> Option<String> {
    const SECONDS_END: usize = "2026-06-01T10:00:00".len();
    let has_zeros = text.len() <= TEXT_BYTES_MAX
        && text.ends_with("0Z")
        && text.as_bytes().get(SECONDS_END) == Some(&b'.');
    has_zeros.then(|| [text.trim_end_matches(['0', 'Z']).trim_end_matches('.'), "Z"].concat())
}

/// RFC 3339 allows any number of digits after the point. `None` if the text has at most nine.
fn without_picoseconds(text: &str) -> Option<String> {
    let (seconds, rest) = text.split_once('.')?;
    let offset = rest.trim_start_matches(|c: char| c.is_ascii_digit());
    (rest.len() - offset.len() > 9).then(|| format!("{seconds}.{}{offset}", &rest[..9]))
}

/// The time zone with a name such as `Europe/Amsterdam`, or with a fixed offset such as `+02:00`.
pub(crate) fn zone(name: &str, zones: &Zones) -> Outcome<TimeZone> {
    if let "" | "UTC" | "Z" = name {
        return Ok(TimeZone::UTC);
    }

    let found = || fixed_offset(name).map(TimeZone::fixed).or_else(|| zones.get(name));
    (name.len() <= TEXT_BYTES_MAX).then(found).flatten().ok_or_else(|| {
        Fault::of_value_quoting(|quoting| {
            format!(
                "unknown time zone {}: use a name such as Europe/Amsterdam, or +02:00",
                quoting.string(name)
            )
        })
    })
}

fn fixed_offset(text: &str) -> Option<Offset> {
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let (hours, minutes) = text.strip_prefix(['-', '+']).unwrap_or(text).split_once(':')?;
    let hours = hours.parse::<i32>().ok().filter(|hours| (0..=23).contains(hours))?;
    let minutes = minutes.parse::<i32>().ok().filter(|minutes| (0..=59).contains(minutes))?;
    Offset::from_seconds(sign * (hours * 3_600 + minutes * 60)).ok()
}

/// Whether a string has the form of a timestamp up to some place, such as `2026-06`. As a bound it sorts rightly among
/// timestamps in UTC.
pub fn is_start_of_timestamp(text: &str) -> bool {
    const FORM: &str = "0000-00-00T00:00:00";
    let fits = |(byte, form): (u8, u8)| if form == b'0' { byte.is_ascii_digit() } else { byte == form };
    text.len() <= FORM.len() && text.bytes().zip(FORM.bytes()).all(fits)
}

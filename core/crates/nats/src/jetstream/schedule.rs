//! When a scheduled message is due, from its `Nats-Schedule` header.
//!
//! | header | due |
//! |---|---|
//! | `@at <RFC 3339>` | once, at this time |
//! | `@every <duration>` | repeatedly, at least one second apart, counted from the second in which it was stored |
//! | six fields: second, minute, hour, day, month, day of the week | see [`cron`](cloudlysis_machine::calendar::cron); in the time zone of `Nats-Schedule-Time-Zone` |
//! | `@hourly`, `@daily`, `@midnight`, `@weekly`, `@monthly`, `@yearly`, `@annually` | short forms of such fields |
//!
//! If several times were missed, the message is due only once. The time zone data is part of the program: no file is read.

use super::duration;
use cloudlysis_machine::calendar;
use cloudlysis_machine::calendar::cron::Cron;
use cloudlysis_machine::time::{Wall, ns_since_1970};
use jiff::Timestamp;
use jiff::tz::TimeZone;

const SECOND_NS: u64 = 1_000_000_000;
/// The original server treats this time, the beginning of year 1, as "no time".
const ZERO_NS: i128 = -62_135_596_800_000_000_000;

/// Why the headers are invalid.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Invalid {
    Zone,
    Pattern,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) enum Schedule {
    At(Wall),
    EveryMs(u64),
    Cron(Box<Cron>, TimeZone),
}

fn zone(name: &str) -> Option<TimeZone> {
    match name {
        "UTC" | "Local" => Some(TimeZone::UTC),
        "" => None,
        // The name must be written exactly as in the time zone database, because the original server opens a file with
        // this name.
        _ => calendar::zone(name),
    }
}

/// Rounds to the nearest second, as the original server does.
const fn round_to_second(at: Wall) -> u64 {
    at.as_ms().saturating_add(500) / 1_000 * 1_000
}

impl Schedule {
    /// Parses the headers; `None` if there is no schedule. A schedule that would never be due is invalid.
    pub(super) fn parse(
        pattern: Option<&str>,
        zone_name: Option<&str>,
        stored_at: Wall,
    ) -> Result<Option<Self>, Invalid> {
        let zone = zone_name.map(|name| zone(name).ok_or(Invalid::Zone)).transpose()?;
        let Some(pattern) = pattern.filter(|pattern| !pattern.is_empty()) else { return Ok(None) };

        let schedule = if let Some(at) = pattern.strip_prefix("@at ") {
            // The time must have a capital T and a time zone.
            super::timestamp::parse(at).ok_or(Invalid::Pattern)?;
            let ns = ns_since_1970(at).ok_or(Invalid::Pattern)?;
            if ns == ZERO_NS {
                return Ok(None);
            }
            Self::At(Wall::from_ms(u64::try_from(ns / 1_000_000).unwrap_or(0)))
        } else if let Some(every) = pattern.strip_prefix("@every ") {
            let ns = duration::parse_ns(every).filter(|ns| *ns >= SECOND_NS).ok_or(Invalid::Pattern)?;
            Self::EveryMs(ns / 1_000_000)
        } else {
            let cron = Cron::parse(pattern).map_err(|_| Invalid::Pattern)?;
            let schedule = Self::Cron(Box::new(cron), zone.unwrap_or(TimeZone::UTC));

            // This refuses a pattern that is never due, such as 30 February.
            schedule.first(stored_at).ok_or(Invalid::Pattern)?;
            return Ok(Some(schedule));
        };

        // A time zone is only allowed with the cron fields and their short forms.
        if zone.is_some() { Err(Invalid::Pattern) } else { Ok(Some(schedule)) }
    }

    /// When the message is due for the first time, if it was stored at this time; `None` for never.
    pub(super) fn first(&self, stored_at: Wall) -> Option<Wall> {
        match self {
            Self::At(at) => Some(*at),
            Self::EveryMs(ms) => Some(Wall::from_ms(round_to_second(stored_at).saturating_add(*ms))),
            Self::Cron(cron, zone) => {
                let from = i64::try_from(round_to_second(stored_at) / 1_000).ok()?;
                let next = cron.after(from, zone)?;
                Some(Wall::from_ms(u64::try_from(next).ok()?.saturating_mul(1_000)))
            }
        }
    }

    /// When the message is due next, if it was due at `due` and is handled at `now`; `None` for never.
    pub(super) fn next_after(&self, due: Wall, now: Wall) -> Option<Wall> {
        match self {
            Self::At(_) => None,
            Self::EveryMs(_) | Self::Cron(..) => match self.first(due) {
                // Times that were missed are skipped.
                Some(next) if next < now => self.first(now),
                next => next,
            },
        }
    }

    /// A time as it is written in headers: in the time zone of the schedule, without fractions of a second.
    pub(super) fn format_time(&self, at: Wall) -> String {
        let zone = match self {
            Self::At(_) | Self::EveryMs(_) => {
                let text = at.rfc3339();
                return text.split_once('.').map_or(text.clone(), |(second, _)| format!("{second}Z"));
            }
            Self::Cron(_, zone) => zone,
        };

        let at = i64::try_from(at.as_ms() / 1_000).ok().and_then(|s| Timestamp::from_second(s).ok());
        let at = at.unwrap_or(Timestamp::MAX).to_zoned_datetime(zone.clone());
        let text = at.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string();
        text.strip_suffix("+00:00").map_or(text.clone(), |local| format!("{local}Z"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(text: &str) -> Wall {
        crate::jetstream::timestamp::parse(text).expect("a moment")
    }

    fn parse(pattern: &str, zone: Option<&str>) -> Result<Option<Schedule>, Invalid> {
        Schedule::parse(Some(pattern), zone, at("2026-11-21T19:19:06.863Z"))
    }

    /// The expected results were recorded from an original server.
    #[test]
    fn patterns_are_valid_as_on_the_original_server() {
        for good in [
            "@at 2099-01-01T00:00:00Z",
            "@at 2099-01-01T00:00:00.5Z",
            "@at 2099-01-01T00:00:00+05:00",
            "@at 9999-12-31T23:59:59Z",
            "@at 1969-01-01T00:00:00Z",
            "@every 1h",
            "@every 1s",
            "@every 1.5s",
            "@every 100000h",
            "@hourly",
            "@daily",
            "@midnight",
            "@weekly",
            "@monthly",
            "@yearly",
            "@annually",
            "* * * * * *",
            "0 0 12 * jan MON-FRI",
            "*/5 * * * * *",
            "5/10 * * * * *",
            "1-5/2 * * * * *",
            "1,2,3 * * * * *",
            "? ? ? ? ? ?",
            "0 0 0 29 2 *",
            "+1 * * * * *",
            "01 * * * * *",
            "0  0   0 1 1 1",
            "0\t0 0 1 1 1",
            " 0 0 0 1 1 1 ",
            "0 0 0 1 1 sun,tue",
        ] {
            assert!(matches!(parse(good, None), Ok(Some(_))), "{good}");
        }
        for bad in [
            "@at 2099",
            "@at 2099-01-01",
            "@at  2099-01-01T00:00:00Z",
            "2099-01-01T00:00:00Z",
            "@every 999ms",
            "@every -1h",
            "@every 1",
            "@every 1d",
            "@EVERY 1h",
            "@every 9999999999h",
            "@minutely",
            "@reboot",
            "@Hourly",
            "* * * * *",
            "* * * * * * *",
            "0 0 12 * * 7",
            "0 0 12 32 * *",
            "60 * * * * *",
            "0 0 24 * * *",
            "1-2-3 * * * * *",
            "1/2/3 * * * * *",
            "5-1 * * * * *",
            "*/0 * * * * *",
            "a * * * * *",
            "0 0 0 30 2 *",
            "-1 * * * * *",
            // The original server searches for such a second forever.
            ", * * * * *",
        ] {
            assert_eq!(parse(bad, None), Err(Invalid::Pattern), "{bad}");
        }
        for nothing in ["", "@at 0001-01-01T00:00:00Z"] {
            assert_eq!(parse(nothing, None), Ok(None), "{nothing}");
        }
    }

    #[test]
    fn time_zones_are_valid_as_on_the_original_server() {
        for good in ["UTC", "Local", "CET", "Europe/Amsterdam"] {
            assert!(matches!(parse("@hourly", Some(good)), Ok(Some(_))), "{good}");
            assert_eq!(parse("@every 1h", Some(good)), Err(Invalid::Pattern), "{good}");
        }
        for bad in ["", "utc", "Europe/Nowhere", "+02:00", "../etc/passwd", "europe/amsterdam"] {
            for pattern in ["@hourly", "@every 1h", "@bad", ""] {
                assert_eq!(parse(pattern, Some(bad)), Err(Invalid::Zone), "{bad} {pattern}");
            }
        }
    }

    fn dues(pattern: &str, zone: Option<&str>, stored: &str, count: usize) -> Vec<String> {
        let stored = at(stored);
        let schedule = Schedule::parse(Some(pattern), zone, stored).expect("valid").expect("a schedule");
        let mut due = schedule.first(stored);
        let mut texts = Vec::new();
        while let Some(at) = due.filter(|_| texts.len() < count) {
            texts.push(schedule.format_time(at));
            due = schedule.next_after(at, at);
        }
        texts
    }

    #[test]
    fn repeated_schedules_keep_their_interval() {
        assert_eq!(
            dues("@every 1h", None, "2026-11-21T19:19:06.863Z", 3),
            ["2026-11-21T20:19:07Z", "2026-11-21T21:19:07Z", "2026-11-21T22:19:07Z"]
        );
        assert_eq!(
            dues("*/2 * * * * *", Some("Europe/Amsterdam"), "2026-11-21T19:19:06.896Z", 2),
            ["2026-11-21T20:19:08+01:00", "2026-11-21T20:19:10+01:00"]
        );
        assert_eq!(
            dues("@at 2026-11-21T20:00:00+01:00", None, "2026-11-21T11:00:00Z", 9),
            ["2026-11-21T19:00:00Z"]
        );
        assert_eq!(
            dues("@at 9999-12-31T23:59:59.5Z", None, "2026-11-21T11:00:00Z", 9),
            ["9999-12-31T23:59:59Z"]
        );
    }

    #[test]
    fn missed_times_are_due_only_once() {
        let stored = at("2026-11-21T19:19:06.863Z");
        let hourly = Schedule::parse(Some("@every 1h"), None, stored).expect("valid").expect("a schedule");
        let due = hourly.first(stored).expect("due");
        let late = at("2026-11-22T07:30:00.100Z");
        assert_eq!(hourly.next_after(due, late), Some(at("2026-11-22T08:30:00Z")));
        let daily = Schedule::parse(Some("@daily"), None, stored).expect("valid").expect("a schedule");
        assert_eq!(
            daily.next_after(at("2026-11-22T00:00:00Z"), at("2026-12-24T09:00:00Z")),
            Some(at("2026-12-25T00:00:00Z"))
        );
    }

    #[test]
    fn changes_to_and_from_summer_time_skip_and_repeat_an_hour() {
        // On 29 March the clock skips an hour, on 25 October an hour comes twice.
        assert_eq!(
            dues("0 30 2 * * *", Some("Europe/Amsterdam"), "2026-03-28T12:00:00Z", 2),
            ["2026-03-30T02:30:00+02:00", "2026-03-31T02:30:00+02:00"]
        );
        assert_eq!(
            dues("0 30 2 * * *", Some("Europe/Amsterdam"), "2026-10-24T12:00:00Z", 3),
            ["2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00", "2026-10-26T02:30:00+01:00"]
        );
    }

    #[test]
    fn days_of_the_month_and_of_the_week() {
        // If both day fields are restricted, one of them must match. If one is a star, the other one must match.
        assert_eq!(
            dues("0 0 0 13 * fri", None, "2026-11-01T00:00:00Z", 3),
            ["2026-11-06T00:00:00Z", "2026-11-13T00:00:00Z", "2026-11-20T00:00:00Z"]
        );
        assert_eq!(
            dues("0 0 0 * dec mon", None, "2026-11-01T00:00:00Z", 2),
            ["2026-12-07T00:00:00Z", "2026-12-14T00:00:00Z"]
        );
        assert_eq!(dues("@weekly", None, "2026-11-21T00:00:00Z", 1), ["2026-11-22T00:00:00Z"]);
        assert_eq!(dues("0 0 0 29 2 *", None, "2026-11-21T00:00:00Z", 1), ["2028-02-29T00:00:00Z"]);
    }
}

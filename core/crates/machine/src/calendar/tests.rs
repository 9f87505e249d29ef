//! Tests of cadences in time zones whose clocks are put forward and back.

use super::cron::{Cron, CronError};
use super::{Cadence, Zones, zone, zone_names};
use crate::time::{Wall, ns_of_rfc3339};
use jiff::tz::TimeZone;
use jiff::{Timestamp, ToSpan};
use proptest::prelude::*;

fn at(text: &str) -> Wall {
    Wall::from_ms(ns_of_rfc3339(text).expect("a moment") / 1_000_000)
}

fn cron(pattern: &str, zone_name: &str) -> Cadence {
    let cron = Box::new(Cron::parse(pattern).expect("a pattern"));
    Cadence::Cron { cron, zone: zone(zone_name).expect("a zone") }
}

fn crontab(pattern: &str) -> Cadence {
    Cadence::Cron { cron: Box::new(Cron::crontab(pattern).expect(pattern)), zone: TimeZone::UTC }
}

fn dues(cadence: &Cadence, from: &str, count: usize) -> Vec<String> {
    let mut times = Vec::new();
    let mut due = cadence.after(at(from));
    while let Some(at) = due.filter(|_| times.len() < count) {
        times.push(cadence.local(at));
        due = cadence.after(at);
    }
    times
}

#[test]
fn periods_are_counted_from_1970() {
    let every = Cadence::EveryMs(600_000);
    assert_eq!(
        dues(&every, "2026-11-22T00:33:18Z", 2),
        ["2026-11-22T00:40:00+00:00", "2026-11-22T00:50:00+00:00"]
    );
    assert_eq!(dues(&every, "2026-11-22T00:40:00Z", 1), ["2026-11-22T00:50:00+00:00"]);
    assert_eq!(every.after(Wall::from_ms(u64::MAX)), None);
}

/// On 29 March 2026, clocks in Amsterdam go from 02:00 to 03:00. On 25 October, they go from 03:00 to 02:00.
#[test]
fn a_skipped_time_is_due_later_and_a_repeated_one_only_once() {
    let daily = cron("0 30 2 * * *", "Europe/Amsterdam");
    assert_eq!(
        dues(&daily, "2026-03-28T00:00:00Z", 3),
        ["2026-03-28T02:30:00+01:00", "2026-03-29T03:30:00+02:00", "2026-03-30T02:30:00+02:00"]
    );
    assert_eq!(
        dues(&daily, "2026-10-24T12:00:00Z", 2),
        ["2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"]
    );
    // A search that starts near the clock change: the delayed time is due, the repeated one is not.
    assert_eq!(dues(&daily, "2026-03-29T01:10:00Z", 1), ["2026-03-29T03:30:00+02:00"]);
    assert_eq!(dues(&daily, "2026-10-25T01:10:00Z", 1), ["2026-10-26T02:30:00+01:00"]);
    // Due at exactly the second in which the clock is put back.
    for (pattern, zone, from) in [
        ("0 0 2 * * *", "Europe/Amsterdam", "2026-10-25T00:00:00Z"),
        ("0 0 1 * * *", "Europe/London", "2026-10-25T00:30:00Z"),
        ("0 0 1 * * *", "America/New_York", "2026-11-01T04:30:00Z"),
        ("0 0 0 * * *", "America/Havana", "2026-11-01T03:30:00Z"),
    ] {
        let [first, next] = dues(&cron(pattern, zone), from, 2).try_into().expect("two");
        assert_ne!(first[..10], next[..10], "{zone}: {first}, {next}");
    }
    // Due only in an hour that is skipped.
    let march = cron("0 30 2 29 3 *", "Europe/Amsterdam");
    assert_eq!(
        dues(&march, "2026-01-01T00:00:00Z", 2),
        ["2026-03-29T03:30:00+02:00", "2027-03-29T02:30:00+02:00"]
    );
}

#[test]
fn times_around_a_clock_change_are_due_in_order_and_once() {
    let both = cron("0 15,45 2,3 * * *", "Europe/Amsterdam");
    // 02:15 and 02:45 become 03:15 and 03:45, which are due anyway.
    assert_eq!(
        dues(&both, "2026-03-29T00:00:00Z", 3),
        ["2026-03-29T03:15:00+02:00", "2026-03-29T03:45:00+02:00", "2026-03-30T02:15:00+02:00"]
    );
    // On Lord Howe Island, only half an hour is skipped. 02:40 exists.
    let half = cron("0 15,40 2 * * *", "Australia/Lord_Howe");
    assert_eq!(
        dues(&half, "2026-10-03T15:00:00Z", 3),
        ["2026-10-04T02:40:00+11:00", "2026-10-04T02:45:00+11:00", "2026-10-05T02:15:00+11:00"]
    );
    // In Samoa, a whole day was skipped.
    let noon = cron("0 0 12 * * *", "Pacific/Apia");
    assert_eq!(
        dues(&noon, "2011-12-29T10:00:00Z", 3),
        ["2011-12-29T12:00:00-10:00", "2011-12-31T12:00:00+14:00", "2012-01-01T12:00:00+14:00"]
    );
}

#[test]
fn a_frequency_follows_the_local_clock() {
    let half_hourly = cron("0 */30 2 * * *", "Europe/Amsterdam");
    assert_eq!(dues(&half_hourly, "2026-03-28T12:00:00Z", 1), ["2026-03-30T02:00:00+02:00"]);
    assert_eq!(
        dues(&half_hourly, "2026-10-24T12:00:00Z", 4),
        [
            "2026-10-25T02:00:00+02:00",
            "2026-10-25T02:30:00+02:00",
            "2026-10-25T02:00:00+01:00",
            "2026-10-25T02:30:00+01:00"
        ]
    );
}

#[test]
fn occurrences_are_counted_up_to_a_bound() {
    let (from, until) = (at("2026-11-22T00:00:00Z"), at("2026-11-22T12:00:00Z"));
    for cadence in [Cadence::EveryMs(3_600_000), cron("0 0 * * * *", "UTC")] {
        assert_eq!((cadence.count(from, until, 100), cadence.count(from, until, 5)), (12, 5));
        assert_eq!(cadence.count(until, from, 100), 0);
    }
}

#[test]
fn errors_name_the_wrong_field() {
    assert_eq!(Cron::parse("0 0 12"), Err(CronError::Fields { found: 3 }));
    let error = Cron::parse("0 61 * * * *").expect_err("no minute").to_string();
    assert!(error.starts_with("\"61\" is not a valid minute: expected 0 to 59"), "{error}");
    assert!(zone_names().iter().any(|name| name == "Europe/Amsterdam") && zone("europe/amsterdam").is_none());
}

/// November 2026 begins on a Sunday.
#[test]
fn days_are_combined_as_crontab_does() {
    let days = |pattern: &str, count: usize| {
        let dues = dues(&crontab(pattern), "2026-10-31T12:00:00Z", count);
        dues.iter().map(|due| due[8..10].to_owned()).collect::<Vec<_>>().join(" ")
    };
    // A star with a step is a star: every second day, if it is a Monday.
    assert_eq!(days("0 0 0 */2 * mon", 3), "09 23 07");
    assert_eq!(days("0 0 0 1-31/2 * mon", 4), "01 02 03 05");
    assert_eq!(days("0 0 0 13 * */5", 1), "13");
    // Sunday is the first and the last day of a week.
    for sundays in ["7", "0", "sun", "7-7", "0,7", "SUN"] {
        assert_eq!(days(&format!("0 0 0 * * {sundays}"), 3), "01 08 15", "{sundays}");
    }
    for weekends in ["5-7", "fri-sun", "5,6,7", "0,5-6"] {
        assert_eq!(days(&format!("0 0 0 * * {weekends}"), 4), "01 06 07 08", "{weekends}");
    }
    assert_eq!(days("0 0 0 * * 1-7/2", 4), "01 02 04 06");
    assert_eq!(days("0 0 0 * * 1/2", 4), "02 04 06 09");
    assert_eq!(days("0 0 0 * * 0-7", 2), "01 02");
    for bad in ["8", "5-0", "6-5", "7-1", "sun-8", "*-5"] {
        assert!(Cron::crontab(&format!("0 0 0 * * {bad}")).is_err(), "{bad}");
    }
    let rare = dues(&crontab("0 0 0 29 2 */7"), "2026-10-31T12:00:00Z", 2);
    assert_eq!(rare.iter().map(|due| &due[..10]).collect::<Vec<_>>(), ["2032-02-29", "2060-02-29"]);
    // A NATS server reads these patterns differently.
    assert!(Cron::parse("0 0 0 * * 7").is_err() && Cron::parse("0 0 0 * * fri-sun").is_err());
    assert_ne!(Cron::parse("0 0 0 */2 * mon"), Cron::crontab("0 0 0 */2 * mon"));
}

#[test]
fn time_zones_can_be_replaced() {
    let zones = Zones::given([("Moon/Tranquility".to_owned(), TimeZone::UTC)].into());
    assert_eq!(zones.names(), ["Moon/Tranquility"]);
    assert!(zones.get("Moon/Tranquility").is_some() && zones.get("Europe/Amsterdam").is_none());
    assert!(Zones::default().get("Europe/Amsterdam").is_some());
}

proptest! {
    /// Compares the result with the rule in the manual of crontab, day by day.
    #[test]
    fn days_match_the_rule_in_the_crontab_manual(
        day in prop_oneof![Just("*".to_owned()), (1..9_u8).prop_map(|step| format!("*/{step}")), (1..29_u8).prop_map(|day| day.to_string())],
        weekday in prop_oneof![Just("*".to_owned()), (1..7_u8).prop_map(|step| format!("*/{step}")), (0..8_u8).prop_map(|day| day.to_string())],
        offset in 0..800_i64,
    ) {
        let from = at("2026-01-01T12:00:00Z").as_ms() / 1_000 + u64::try_from(offset).expect("small") * 86_400;
        let cron = Cron::crontab(&format!("0 0 0 {day} * {weekday}")).expect("a pattern");
        let has = |field: &str, number: i8, first: i8| match field.strip_prefix("*/") {
            _ if field == "*" => true,
            Some(step) => (number - first) % step.parse::<i8>().expect("a step") == 0,
            None => field.parse::<i8>().expect("a number") % if first == 0 { 7 } else { 100 } == number,
        };
        let fits = |second: i64| {
            let date = Timestamp::from_second(second).expect("in range").to_zoned_datetime(TimeZone::UTC).date();
            let of_month = has(&day, date.day(), 1);
            let of_week = has(&weekday, date.weekday().to_sunday_zero_offset(), 0);
            if day.starts_with('*') || weekday.starts_with('*') { of_month && of_week } else { of_month || of_week }
        };
        let from = i64::try_from(from).expect("small");
        let midnight = from + 43_200;
        let wanted = (0..400).map(|days| midnight + days * 86_400).find(|second| fits(*second));
        prop_assert_eq!(cron.after(from, &TimeZone::UTC).filter(|due| *due < midnight + 400 * 86_400), wanted);
    }

    /// Compares the result with every date around a clock change: its time of day is converted as calendars do it.
    #[test]
    fn times_of_day_match_every_date(
        hour in 0..5_i8,
        minute in 0..60_i8,
        case in 0..4_usize,
        seconds_before in 0..2 * 86_400_i64,
    ) {
        let (name, change) = [
            ("Europe/Amsterdam", "2026-03-29T01:00:00Z"),
            ("Europe/Amsterdam", "2026-10-25T01:00:00Z"),
            ("America/New_York", "2026-11-01T06:00:00Z"),
            ("Australia/Lord_Howe", "2026-10-03T15:30:00Z"),
        ][case];
        let zone = zone(name).expect("a zone");
        let change = i64::try_from(at(change).as_ms() / 1_000).expect("small");
        let from = change + 86_400 - seconds_before;
        let date = Timestamp::from_second(from).expect("in range").to_zoned_datetime(zone.clone()).date();
        let moments = (-2..4).map(|days| {
            let time = (date + days.days()).at(hour, minute, 0, 0);
            zone.to_ambiguous_zoned_datetime(time).compatible().expect("in range").timestamp().as_second()
        });
        let wanted = moments.filter(|moment| *moment > from).min();
        let daily = cron(&format!("0 {minute} {hour} * * *"), name);
        let next = daily.after(Wall::from_ms(u64::try_from(from).expect("after 1970") * 1_000));
        prop_assert_eq!(next.map(|next| i64::try_from(next.as_ms() / 1_000).expect("small")), wanted);
    }
}

//! The calendar of schedules: computes when something is due next, in a time zone.
//!
//! | cadence | due |
//! |---|---|
//! | `every: 10m` | at every multiple of 10 minutes since 1970, at the same times on every machine |
//! | a pattern with a star in its seconds, minutes or hours | whenever the local time matches |
//! | a pattern with fixed times of day | at these times, once a day, even when the clock is changed |
//!
//! When a clock is put forward, an hour is skipped. When it is put back, an hour is repeated. A pattern that describes
//! a frequency follows the local clock: nothing is due in a skipped hour, and a repeated hour counts twice. A fixed
//! time of day that is skipped is due later by the length of the gap (02:30 becomes 03:30). One that occurs twice is
//! due only the first time.
//!
//! The time zones are compiled into the program, so that every machine gives the same answers. Operators can replace
//! them ([`Zones`]). This module reads no files.

pub mod cron;

use crate::CollectTree;
use crate::time::Wall;
use cron::Cron;
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone, TimeZoneDatabase};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, LazyLock, OnceLock};

/// Minimum time between two occurrences, in milliseconds.
pub const PERIOD_MS_MIN: u64 = 1_000;

/// How far back a clock change can lie and still delay a time of day beyond a given moment, in seconds. A whole day can
/// be skipped.
const GAP_S_MAX: i64 = 86_400;
/// Maximum number of clock changes to check: more than there are in the years for which a pattern is searched.
const CHANGES_MAX: usize = 64;

/// The zone of this name, spelled exactly.
#[must_use]
pub fn zone(name: &str) -> Option<TimeZone> {
    // The database parses a zone each time that it is asked for it, which takes longer than a hundred operations.
    static PARSED: LazyLock<BTreeMap<String, OnceLock<Option<TimeZone>>>> =
        LazyLock::new(|| zone_names().into_iter().map(|name| (name, OnceLock::new())).collect_tree());

    PARSED.get(name)?.get_or_init(|| TimeZoneDatabase::bundled().get(name).ok()).clone()
}

/// The names of all zones.
#[must_use]
pub fn zone_names() -> Vec<String> {
    TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect()
}

/// The time zones that an application can use: the built-in ones, or others.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Zones(Option<Arc<BTreeMap<String, TimeZone>>>);

impl Zones {
    /// Replaces the built-in time zones.
    #[must_use]
    pub fn given(zones: BTreeMap<String, TimeZone>) -> Self {
        Self(Some(Arc::new(zones)))
    }

    /// The zone of this name, spelled exactly.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<TimeZone> {
        self.0.as_ref().map_or_else(|| zone(name), |zones| zones.get(name).cloned())
    }

    /// The names of all zones.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.0.as_ref().map_or_else(zone_names, |zones| zones.keys().cloned().collect())
    }
}

impl fmt::Debug for Zones {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            None => f.write_str("Zones(bundled)"),
            Some(zones) => write!(f, "Zones({} given)", zones.len()),
        }
    }
}

/// The times at which something is due repeatedly.
#[derive(Clone, PartialEq, Debug)]
pub enum Cadence {
    /// At every multiple of this number of milliseconds.
    EveryMs(u64),
    /// By a cron pattern, in a time zone.
    Cron { cron: Box<Cron>, zone: TimeZone },
}

impl Cadence {
    /// The first time after `at` when it is due; `None` if there is none within many years.
    #[must_use]
    pub fn after(&self, at: Wall) -> Option<Wall> {
        match self {
            Self::EveryMs(ms) => {
                let next = (at.as_ms() / ms).checked_add(1)?.checked_mul(*ms)?;
                Some(Wall::from_ms(next))
            }
            Self::Cron { cron, zone } => {
                let from = i64::try_from(at.as_ms() / 1_000).ok()?;
                let next =
                    if cron.names_times() { next_time(cron, zone, from) } else { cron.after(from, zone) };
                Some(Wall::from_ms(u64::try_from(next?).ok()?.checked_mul(1_000)?))
            }
        }
    }

    /// How often it is due after `after` and up to `until`. Stops counting at `count_max`.
    #[must_use]
    pub fn count(&self, after: Wall, until: Wall, count_max: u64) -> u64 {
        match self {
            Self::EveryMs(ms) => (until.as_ms() / ms).saturating_sub(after.as_ms() / ms).min(count_max),
            Self::Cron { .. } => {
                let mut count = 0;
                let mut at = self.after(after);
                while let Some(due) = at
                    && due <= until
                    && count < count_max
                {
                    count += 1;
                    at = self.after(due);
                }
                count
            }
        }
    }

    /// The local time in this zone: RFC 3339, to the second.
    #[must_use]
    pub fn local(&self, at: Wall) -> String {
        let zone = match self {
            Self::EveryMs(_) => TimeZone::UTC,
            Self::Cron { zone, .. } => zone.clone(),
        };
        let at = i64::try_from(at.as_ms() / 1_000).ok().and_then(|s| Timestamp::from_second(s).ok());
        at.unwrap_or(Timestamp::MAX).to_zoned_datetime(zone).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()
    }
}

/// The next occurrence of a pattern with fixed times of day, in seconds. A repeated time counts once, and a skipped one
/// is due later.
fn next_time(cron: &Cron, zone: &TimeZone, from: i64) -> Option<i64> {
    let mut shown = cron.after(from, zone);
    // The second occurrence of a repeated local time is not due.
    while let Some(at) = shown.filter(|at| is_repeated(zone, *at)) {
        shown = cron.after(at, zone);
    }
    let skipped = next_skipped(cron, zone, from, shown);
    match (shown, skipped) {
        (Some(shown), Some(skipped)) => Some(shown.min(skipped)),
        (shown, skipped) => shown.or(skipped),
    }
}

/// Whether the same local time has occurred before.
fn is_repeated(zone: &TimeZone, second: i64) -> bool {
    let Ok(at) = Timestamp::from_second(second) else { return false };
    let offset = zone.to_offset(at);
    // A clock that is put back at exactly this second shows it again, too.
    let Ok(next) = Timestamp::from_second(second.saturating_add(1)) else { return false };
    zone.preceding(next).next().is_some_and(|change| {
        // After a change that puts the clock back, as many seconds are repeated.
        let repeated_s = i64::from(offset_before(zone, change.timestamp()).seconds() - offset.seconds());
        second < change.timestamp().as_second() + repeated_s
    })
}

/// The UTC offset right before a clock change.
fn offset_before(zone: &TimeZone, change: Timestamp) -> Offset {
    let earlier = Timestamp::from_second(change.as_second() - 1).unwrap_or(Timestamp::MIN);
    zone.to_offset(earlier)
}

/// The next time of day after `from` that a clock change skips, delayed by the length of the gap. Clock changes from
/// `until` on are ignored. All times are in seconds since 1970.
fn next_skipped(cron: &Cron, zone: &TimeZone, from: i64, until: Option<i64>) -> Option<i64> {
    let start = Timestamp::from_second(from.checked_sub(GAP_S_MAX)?).ok()?;
    for change in zone.following(start).take(CHANGES_MAX) {
        let at = change.timestamp().as_second();
        if until.is_some_and(|until| at >= until) {
            return None;
        }
        let offset = i64::from(offset_before(zone, change.timestamp()).seconds());
        let gap = i64::from(change.offset().seconds()) - offset;

        // The local times that would have occurred without the clock change. They are searched as if they were UTC,
        // which has no gaps. If the clock is put back, `gap` is negative and there are none.
        let mut skipped = cron.after(at + offset - 1, &TimeZone::UTC);
        while let Some(local) = skipped.filter(|local| *local < at + offset + gap) {
            // With the offset from before the change, a skipped time is later by the length of the gap.
            if local - offset > from {
                return Some(local - offset);
            }
            skipped = cron.after(local, &TimeZone::UTC);
        }
    }
    None
}

#[cfg(test)]
mod tests;

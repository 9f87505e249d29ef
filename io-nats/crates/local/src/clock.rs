//! The real clocks: monotonic and wall-clock time of the process.
//!
//! `dev` can [`skip`] time. That moves every wall clock in the process, also that of the built-in server.

use cloudlysis_machine::{Mono, Now, Wall};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

static SKIPPED_MS: AtomicU64 = AtomicU64::new(0);

pub fn skip(ms: u64) {
    SKIPPED_MS.fetch_add(ms, Ordering::SeqCst);
}

/// How far this process is ahead of its machine.
#[must_use]
pub fn skipped_ms() -> u64 {
    SKIPPED_MS.load(Ordering::SeqCst)
}

/// Reads both clocks. Monotonic time begins when the `Clock` is created.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started: Instant,
    /// [`skipped_ms`] at the start, if later skips count as monotonic time.
    skipped_before_ms: Option<u64>,
}

impl Default for Clock {
    fn default() -> Self {
        Self { started: Instant::now(), skipped_before_ms: None }
    }
}

impl Clock {
    /// A clock whose monotonic time also skips, so that pauses and timeouts end.
    #[must_use]
    pub fn skipping() -> Self {
        Self { skipped_before_ms: Some(skipped_ms()), ..Self::default() }
    }

    fn skipped(&self) -> Duration {
        Duration::from_millis(self.skipped_before_ms.map_or(0, |before| skipped_ms() - before))
    }

    #[must_use]
    pub fn now(&self) -> Now {
        let mono = self.started.elapsed() + self.skipped();
        let of_machine = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let wall = of_machine + Duration::from_millis(skipped_ms());
        Now {
            mono: Mono::from_ns(u64::try_from(mono.as_nanos()).unwrap_or(u64::MAX)),
            wall: Wall::from_ms(u64::try_from(wall.as_millis()).unwrap_or(u64::MAX)),
        }
    }

    /// The instant at which the monotonic clock shows `mono`.
    #[must_use]
    pub fn instant_of(&self, mono: Mono) -> Instant {
        // Longer than any process runs. Adding more could overflow the clock of the platform.
        const FAR: Duration = Duration::from_secs(30 * 365 * 24 * 3600);
        self.started + Duration::from_nanos(mono.as_ns()).saturating_sub(self.skipped()).min(FAR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_monotonic_time_converts_to_an_instant_without_overflow() {
        let clock = Clock::default();
        let now = clock.now();
        assert!(clock.instant_of(now.mono) <= Instant::now());
        assert!(clock.instant_of(Mono::from_ns(u64::MAX)) > Instant::now());
        assert!(clock.now().wall >= now.wall);
    }
}

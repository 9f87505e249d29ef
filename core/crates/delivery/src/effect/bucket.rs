//! A token bucket: it limits how many calls start per second or minute. It is stored as the time at which the bucket is full again.
//!
//! Each call moves this time forward by the interval of one permit. A call may start if fewer than `burst` permits are
//! missing. So within any period, at most `count + burst - 1` calls start. Intervals are whole nanoseconds of the
//! monotonic clock, rounded up: the rate is never exceeded, and it is lower than configured by at most one part in 100,000.
//!
//! A new bucket is empty, because the calls of an earlier process, or of an earlier bucket for the same key, are not known.
use cloudlysis_machine::time::Mono;
use cloudlysis_manifest::manifest::Rate;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Bucket {
    /// The time for one new permit, in nanoseconds.
    interval_ns: u64,
    burst: u64,
    full_at: Mono,
}

impl Bucket {
    /// An empty bucket.
    #[must_use]
    pub const fn new(rate: Rate, now: Mono) -> Self {
        let interval_ns = (rate.period_ms * 1_000_000).div_ceil(rate.count);
        let full_at = Mono::from_ns(now.as_ns().saturating_add(interval_ns.saturating_mul(rate.burst)));
        Self { interval_ns, burst: rate.burst, full_at }
    }

    /// A bucket with all its permits.
    #[must_use]
    pub const fn full(rate: Rate, now: Mono) -> Self {
        Self { full_at: now, ..Self::new(rate, now) }
    }

    /// When the bucket is full, if no call starts before.
    #[must_use]
    pub const fn full_at(&self) -> Mono {
        self.full_at
    }

    /// When the next call may start: as soon as at most `burst - 1` permits are missing, one is left.
    #[must_use]
    pub const fn opens_at(&self) -> Mono {
        Mono::from_ns(self.full_at.as_ns().saturating_sub(self.interval_ns * (self.burst - 1)))
    }

    /// Uses one permit for a call that starts now.
    pub fn take(&mut self, now: Mono) {
        self.full_at = Mono::from_ns(self.full_at.max(now).as_ns().saturating_add(self.interval_ns));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const MS_NS: u64 = 1_000_000;

    #[test]
    fn a_new_bucket_is_empty_and_fills_up_to_the_burst() {
        let rate = Rate::per_second(10, 3);
        let mut bucket = Bucket::new(rate, Mono::ZERO);
        assert_eq!((bucket.opens_at(), bucket.full_at()), (Mono::ZERO.plus_ms(100), Mono::ZERO.plus_ms(300)));
        let later = Mono::ZERO.plus_ms(5_000);
        for _ in 0..3 {
            assert!(bucket.opens_at() <= later);
            bucket.take(later);
        }
        assert_eq!(bucket.opens_at(), later.plus_ms(100));
    }

    proptest! {
        #[test]
        fn no_second_exceeds_the_rate_and_the_next_permit_takes_at_most_a_second(
            per_second in 1..2_000_u64,
            burst in 1..20_u64,
            pauses_ms in prop::collection::vec(0..700_u64, 1..200),
        ) {
            let mut bucket = Bucket::new(Rate::per_second(per_second, burst), Mono::ZERO);
            let mut now = Mono::ZERO;
            let mut starts: Vec<u64> = Vec::new();
            for (nth, pause_ms) in pauses_ms.into_iter().enumerate() {
                // Every second call starts as early as possible, the others after a random pause.
                now = if nth % 2 == 0 { now.plus_ms(pause_ms) } else { now.max(bucket.opens_at()) };
                if bucket.opens_at() <= now {
                    bucket.take(now);
                    starts.push(now.as_ns());
                }
                let last_second = starts.iter().filter(|at| **at + 1_000 * MS_NS > now.as_ns()).count() as u64;
                prop_assert!(last_second < per_second + burst, "{last_second}");
                prop_assert!(bucket.opens_at() <= now.plus_ms(1_000), "a permit takes no longer than a second");
            }
        }
    }
}

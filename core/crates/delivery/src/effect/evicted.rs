//! Evicted effects: they are on disk only, although the cursor has passed them, so that memory stays free for others.
//!
//! At most half of the effects in memory may wait for an upstream or a throttle. The others are evicted: the row stays on
//! disk, and the cursor moves on. When an upstream or throttle can take more effects than wait for it in memory, a new pass
//! begins: the cursor goes back to the first evicted effect. Effects that still have to wait are evicted again.

use super::Effects;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct EvictedEffects {
    /// The number of evicted effects before the cursor.
    count: u64,
    /// The position of the first one.
    first: Option<u64>,
}

impl EvictedEffects {
    pub(super) const fn count(&self) -> u64 {
        self.count
    }
}

impl Effects {
    /// How many more effects may wait in memory. Half of the memory stays free for effects that can be called.
    pub(super) fn waiting_capacity(&self) -> usize {
        (self.config.limits.tracked_max / 2)
            .saturating_sub(self.upstreams.waiting() + self.throttles.waiting_for_throttle())
    }

    /// Removes an effect from memory. Returns whether a new pass is needed to read it again.
    pub(super) fn evict(&mut self, position: u64) -> bool {
        self.tracked.remove(&position);
        // The cursor went back in the meantime, so this effect will be read anyway.
        if position >= self.cursor {
            return false;
        }
        self.evicted.count += 1;
        self.evicted.first = Some(self.evicted.first.unwrap_or(position).min(position));
        true
    }

    /// An effect that is not in memory was closed: no pass will find it.
    pub(super) const fn uncount_evicted(&mut self, position: u64) {
        // Only effects before the cursor count as evicted. The others were not read yet.
        if position < self.cursor {
            self.evicted.count -= 1;
        }
    }

    /// The cursor goes back to the first evicted effect.
    pub(super) fn begin_pass(&mut self) {
        let EvictedEffects { first, .. } = std::mem::take(&mut self.evicted);
        if let Some(first) = first {
            self.cursor = self.cursor.min(first);
        }
        self.upstreams.begin_pass();
        self.throttles.begin_pass();
    }
}

//! Decides which signals are stored without a look at their instance.
//!
//! Deadlines go on while no runner is up, or while it is behind. So a signal must be stored in time then too. It becomes a dead
//! letter if it has no instance, and too many of those halt a partition.
//!
//! Limit: a node accepts `UNCHECKED_MAX` such signals in an hour.

use cloudlysis_core::manifest::{App, SagaDef, Trigger};
use cloudlysis_core::wire::id::Name;
use serde_json::Value;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::time::Instant;

const UNCHECKED_MAX: u32 = 10_000;
const HOUR: Duration = Duration::from_secs(3_600);

/// Counts the unchecked signals in a fixed window of an hour. It has the start of the window, and the count.
#[derive(Clone, Debug, Default)]
pub struct Quota(Arc<Mutex<Option<(Instant, u32)>>>);

impl Quota {
    /// Counts a signal, if its saga has such a signal and one more is allowed. The caller must not refuse another one for good,
    /// because an instance can have an earlier definition.
    pub(super) fn admits(&self, app: &App, saga: &Name, signal: &Name, payload: &Value) -> bool {
        app.sagas.get(saga).is_some_and(|saga| accepts(saga, signal, payload)) && self.take(Instant::now())
    }

    fn take(&self, now: Instant) -> bool {
        let mut window = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (start, count) = window.filter(|(start, _)| now < *start + HOUR).unwrap_or((now, 0));

        *window = Some((start, count.saturating_add(1)));
        count < UNCHECKED_MAX
    }
}

fn accepts(saga: &SagaDef, signal: &Name, payload: &Value) -> bool {
    saga.on_event.contains_key(&Trigger::Signal { signal: signal.clone() })
        && saga.schemas.signals.get(signal).is_none_or(|schema| schema.errors(payload).is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_of_unchecked_signals_returns_after_an_hour() {
        let (quota, start) = (Quota::default(), Instant::now());
        assert!((0..UNCHECKED_MAX).all(|_| quota.take(start)));
        assert!(!quota.take(start + HOUR / 2));
        assert!(quota.take(start + HOUR));
    }
}

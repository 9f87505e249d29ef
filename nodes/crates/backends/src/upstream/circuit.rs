//! The circuit breaker of one address, and the retry budget of one upstream.
//!
//! ```text
//! closed ─ FAILURES_MAX calls in a row without a response ─► open ─ after each pause: one trial call ─ answer ─► closed
//! ```
//!
//! An error that the node returns is a response. So one tenant's bad requests cannot open the circuit for the others.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

pub(super) const FAILURES_MAX: u32 = 5;
/// The pause is as long as the last failure took, within these limits. A refused connection costs little, and a restarted
/// node is then used at once.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// A retry needs this number of calls, so that retries add at most a tenth to the load.
const RETRY_COST: u32 = 10;
/// Unused retries are saved up to this number.
pub(super) const RETRIES_MAX: u32 = 100;

#[derive(Debug, Default)]
pub(super) struct Circuit {
    failures: u32,
    next_trial: Option<Instant>,
}

impl Circuit {
    pub(super) const fn is_open(&self) -> bool {
        self.next_trial.is_some()
    }

    /// Whether a call may be made now. An open circuit admits one trial call after its pause.
    pub(super) fn admit(&mut self, now: Instant) -> bool {
        match &mut self.next_trial {
            None => true,
            Some(at) if now < *at => false,
            // This call is the trial. Others are held back by a time and not by a flag, because a trial that is cancelled
            // reports nothing.
            Some(at) => {
                *at = now + PAUSE_MAX;
                true
            }
        }
    }

    pub(super) fn failed(&mut self, started: Instant, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        if self.failures >= FAILURES_MAX {
            self.next_trial = Some(now + (now - started).clamp(PAUSE_MIN, PAUSE_MAX));
        }
    }
}

/// It stores the used part of the budget.
#[derive(Debug, Default)]
pub(super) struct RetryBudget(AtomicU32);

impl RetryBudget {
    /// Each call gives one unit of the budget back.
    pub(super) fn count_call(&self) {
        // An error means that nothing is used.
        let _ = self.0.try_update(Relaxed, Relaxed, |used| used.checked_sub(1));
    }

    /// Pays for a retry. Returns false if the budget is used up.
    pub(super) fn take_retry(&self) -> bool {
        self.0
            .try_update(Relaxed, Relaxed, |used| {
                Some(used + RETRY_COST).filter(|used| *used <= RETRIES_MAX * RETRY_COST)
            })
            .is_ok()
    }
}

//! Replay at the original speed: between two deliveries passes as much time as between their publishing. This applies
//! to messages that were stored before the replay began.

use super::plus_ns;
use cloudlysis_machine::time::{Mono, Now, Wall};

/// The state of a replay. Not durable.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::jetstream) struct Replay {
    /// The last message that is replayed at the original speed.
    until_seq: u64,
    /// When the last delivered message was stored.
    stored_at: Option<Wall>,
    /// The next message, and when it may be delivered. The time is `None` after it has passed.
    waiting: Option<(u64, Option<Mono>)>,
}

impl Replay {
    pub(in crate::jetstream) const fn new(until_seq: u64) -> Self {
        Self { until_seq, stored_at: None, waiting: None }
    }

    /// Whether a message may be delivered now. If not, [`next_due`](Self::next_due) says when.
    pub(in crate::jetstream) fn admits(&mut self, seq: u64, stored_at: Wall, now: Now) -> bool {
        let gap_ms = self.stored_at.map_or(0, |previous| stored_at.as_ms().saturating_sub(previous.as_ms()));

        // As on the original server, a gap of one millisecond or less causes no wait.
        if seq <= self.until_seq && gap_ms > 1 {
            // A message that already waits keeps its time.
            let at = match self.waiting {
                Some((waiting_seq, at)) if waiting_seq == seq => at,
                Some(_) | None => Some(plus_ns(now.mono, gap_ms.saturating_mul(1_000_000))),
            };
            if at.is_some_and(|at| at > now.mono) {
                self.waiting = Some((seq, at));
                return false;
            }
        }
        self.waiting = None;
        self.stored_at = Some(stored_at);
        true
    }

    pub(in crate::jetstream) fn next_due(&self) -> Option<Mono> {
        self.waiting.and_then(|(_, at)| at)
    }

    /// Clears the waiting time if it has passed.
    pub(in crate::jetstream) fn elapse(&mut self, now: Mono) {
        if let Some((_, at)) = &mut self.waiting {
            at.take_if(|at| *at <= now);
        }
    }
}

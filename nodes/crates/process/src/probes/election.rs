//! Fail open: a process that serves queries stays ready while a NATS cluster elects a leader.
//!
//! All processes lose their consumers in the same moment. If all failed `/ready`, a load balancer would have no target, although
//! queries need no leader. So the reasons that an election causes are only warnings at first.
//!
//! Limit: [`PATIENCE`] since the process was last ready. It cannot tell an election from a fault of its own machine.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// An election takes up to nine seconds. Then the consumers are bound again, and a standby may take over.
const PATIENCE: Duration = Duration::from_secs(20);
/// How often the process looks whether it is ready, so that the result does not depend on who asks.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Elections {
    ready_at: Mutex<Option<Instant>>,
}

impl Elections {
    /// Whether an election explains all these reasons.
    pub(super) fn excuse(&self, reasons: &[String], now: Instant) -> bool {
        let mut ready_at = self.ready_at.lock().unwrap_or_else(PoisonError::into_inner);
        if reasons.is_empty() {
            *ready_at = Some(now);
        }

        let was_ready = ready_at.is_some_and(|at| now.duration_since(at) < PATIENCE);
        was_ready && reasons.iter().all(|reason| waits_for_leader(reason))
    }
}

/// The names of nodes, partitions and views come before the reason. A consumer that was refused has the refusal after it.
fn waits_for_leader(reason: &str) -> bool {
    let is_binding =
        [": binding", ": consumer_unbound", ": starting"].iter().any(|end| reason.ends_with(end));
    is_binding || reason.contains("journal_unconfirmed: ") || reason.contains("loading: it is behind ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reasons(texts: &[&str]) -> Vec<String> {
        texts.iter().map(|text| (*text).to_owned()).collect()
    }

    #[test]
    fn an_election_is_excused_for_a_while_in_a_process_that_was_ready() {
        let election = reasons(&["aggregate: binding", "projection: view orders: consumer_unbound"]);
        let elections = Elections::default();
        let now = Instant::now();
        assert!(!elections.excuse(&election, now), "it has never been ready");

        assert!(elections.excuse(&[], now));
        assert!(elections.excuse(&election, now + PATIENCE / 2));
        assert!(!elections.excuse(&election, now + PATIENCE));
    }

    #[test]
    fn other_reasons_count_at_once() {
        let elections = Elections::default();
        let now = Instant::now();
        assert!(elections.excuse(&[], now));

        for reason in [
            "draining",
            "broker_disconnected",
            "runner: halted: why",
            "projection: view a: consumer_unbound: denied",
        ] {
            assert!(!elections.excuse(&reasons(&["aggregate: binding", reason]), now), "{reason}");
        }
    }
}

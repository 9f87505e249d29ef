//! The requests to a partition from other parts of the process: to stop, and to reload its configuration.

use cloudlysis_core::drain::Report;
use std::time::Instant;
use tokio::sync::{oneshot, watch};

/// Requests that a partition drains: it accepts no new work and finishes by a deadline. The first request sets the deadline.
#[derive(Clone, Debug, Default)]
pub struct Stop(pub(super) watch::Sender<Option<Instant>>);

impl Stop {
    /// Requests a drain, and returns the deadline that applies.
    pub fn request(&self, deadline: Instant) -> Instant {
        self.0.send_if_modified(|stop| {
            let is_first = stop.is_none();
            stop.get_or_insert(deadline);
            is_first
        });
        self.0.borrow().unwrap_or(deadline)
    }

    /// Waits for a request, and returns its deadline.
    pub async fn requested(&self) -> Instant {
        let mut stop = self.0.subscribe();
        let deadline = stop.wait_for(Option::is_some).await.ok().and_then(|deadline| *deadline);
        deadline.expect("`self` is a sender")
    }
}

/// Requests that a partition drains its machine, and recovers it from the store with another configuration.
pub struct Reload {
    /// Work in flight may take until then.
    pub deadline: Instant,
    /// Replaces the configuration, after the previous machine has ended and before the next one is recovered.
    pub swap: Box<dyn FnOnce() + Send>,
    /// Receives the drain report of the previous machine, when the next one is recovered. It is dropped if the reload does
    /// not happen, because the node drains, another reload is in progress, or a machine has halted.
    pub done: oneshot::Sender<Report>,
}

impl std::fmt::Debug for Reload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reload").field("deadline", &self.deadline).finish_non_exhaustive()
    }
}

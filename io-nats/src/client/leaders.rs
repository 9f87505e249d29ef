//! What a process knows about the leaders of the streams that sagas read.
//!
//! - It keeps a [`LeaderLease`] for each, so a new owner need not wait for a heartbeat.
//! - Requests to a stream without a leader get no response. They time out as soon as the events have another leader.

use crate::clock::Clock;
use cloudlysis_core::Mono;
use cloudlysis_core::consumer::LeaderLease;
use cloudlysis_core::wire::jetstream::ClusterInfo;
use cloudlysis_core::wire::stream::PlatformStream;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::timeout;

/// A leader usually responds within this time.
pub(crate) const PROMPTLY: Duration = Duration::from_millis(300);

#[derive(Debug, Default)]
pub(crate) struct Leaders {
    clock: Clock,
    leases: Mutex<BTreeMap<PlatformStream, LeaderLease>>,
    of_events: Mutex<Option<String>>,
    changed: Notify,
}

impl Leaders {
    pub(crate) fn now(&self) -> Mono {
        self.clock.now().mono
    }

    /// Takes in a response. Returns whether its server had all committed messages at the request.
    pub(crate) fn confirm(&self, stream: PlatformStream, replicas: &ClusterInfo, requested: Mono) -> bool {
        let mut leases = self.leases.lock().unwrap_or_else(PoisonError::into_inner);
        leases.entry(stream).or_default().confirm(replicas, requested, self.now()) == Some(requested)
    }

    /// Waits for a response. `None` if the events get another leader, and it does not come soon after that.
    pub(crate) async fn unless_changed<T>(&self, response: impl Future<Output = T>) -> Option<T> {
        let mut response = pin!(response);
        tokio::select! {
            biased;
            response = &mut response => Some(response),
            () = self.changed.notified() => timeout(PROMPTLY, response).await.ok(),
        }
    }

    pub(crate) fn set_leader_of_events(&self, leader: &str) {
        let before = self.of_events.lock().unwrap_or_else(PoisonError::into_inner).replace(leader.to_owned());
        if before.is_some_and(|before| before != leader) {
            self.changed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn a_request_times_out_early_only_if_the_leader_changes() {
        let leaders = Leaders::default();
        for (leader, takes_ms, has_response) in
            [("a", 4_000, true), ("a", 4_000, true), ("b", 4_000, false), ("a", 10, true)]
        {
            let response = leaders.unless_changed(sleep(Duration::from_millis(takes_ms)));
            let (response, ()) = tokio::join!(response, async { leaders.set_leader_of_events(leader) });
            assert_eq!(response.is_some(), has_response, "{leader}, {takes_ms} ms");
        }
    }
}

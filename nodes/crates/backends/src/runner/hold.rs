//! Holds back the commands and messages of a runner while a backup begins.
//!
//! ```text
//! begin ─► a snapshot of the store ─► the snapshots of the streams begin ─► end
//! ```
//!
//! Whatever has left before the hold was committed before it, so the snapshot of the store has its request (INV-CUT-1). The
//! machine goes on, and sees only slow responses. Limit: a hold ends by itself after [`HOLD_MAX`].

use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

pub const HOLD_MAX: Duration = Duration::from_secs(10);

#[derive(Debug)]
struct Held {
    /// The backup has chosen it.
    id: String,
    until: Instant,
}

#[derive(Clone, Debug, Default)]
pub struct OutboxHold(watch::Sender<Option<Held>>);

impl OutboxHold {
    /// Returns `false` if another backup has a hold.
    pub(crate) fn begin(&self, id: String) -> bool {
        let now = Instant::now();
        self.0.send_if_modified(|held| {
            let is_free = held.as_ref().is_none_or(|other| other.until <= now);
            if is_free {
                *held = Some(Held { id, until: now + HOLD_MAX });
            }
            is_free
        })
    }

    /// Returns whether the hold with this id has lasted until now.
    pub(crate) fn end(&self, id: &str) -> bool {
        self.0.send_if_modified(|held| {
            held.take_if(|held| held.id == id).is_some_and(|held| Instant::now() < held.until)
        })
    }

    /// Waits for the end of the hold that exists at the time of this call. A later hold finds the request in the store.
    pub(super) fn wait(&self) -> impl Future<Output = ()> + use<> {
        let mut changes = self.0.subscribe();
        let until = changes.borrow_and_update().as_ref().map(|held| held.until);
        async move {
            if let Some(until) = until {
                // Either way, the hold is over.
                drop(Box::pin(timeout_at(until, changes.changed())).await);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn only_what_leaves_during_a_hold_waits_and_only_its_own_backup_ends_it() {
        let hold = OutboxHold::default();
        let earlier = hold.wait();
        assert!(hold.begin("a".to_owned()) && !hold.begin("b".to_owned()));
        let mut later = Box::pin(hold.wait());
        assert!(earlier.now_or_never().is_some());

        assert!(!hold.end("b"));
        assert!((&mut later).now_or_never().is_none(), "INV-CUT-1");
        assert!(hold.end("a") && !hold.end("a"));
        later.await;
    }
}

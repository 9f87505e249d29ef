//! Request coalescing for the tasks of a process that poll the same stream.

use super::ApiResponse;
use cloudlysis_core::wire::jetstream::StreamInfo;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::OnceCell;
use tokio::time::Instant;

/// It is short beside the interval of any such task.
const SHARED_FOR: Duration = Duration::from_millis(50);

type Poll = Arc<OnceCell<ApiResponse<StreamInfo>>>;

/// The last poll of each stream, with the time at which it began.
#[derive(Debug, Default)]
pub(super) struct Polls(Mutex<BTreeMap<&'static str, (Instant, Poll)>>);

impl Polls {
    /// The poll that has just begun, or a new one. Its first user sends the request.
    pub(super) fn join(&self, stream: &'static str, now: Instant) -> Poll {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, (began_at, _)| now.duration_since(*began_at) < SHARED_FOR);

        let (_, poll) = all.entry(stream).or_insert_with(|| (now, Poll::default()));
        Arc::clone(poll)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_poll_is_shared_only_for_a_moment_and_for_one_stream() {
        let polls = Polls::default();
        let now = Instant::now();
        let first = polls.join("a", now);
        assert!(Arc::ptr_eq(&first, &polls.join("a", now)));
        assert!(!Arc::ptr_eq(&first, &polls.join("b", now)));
        assert!(!Arc::ptr_eq(&first, &polls.join("a", now + SHARED_FOR)));
    }
}

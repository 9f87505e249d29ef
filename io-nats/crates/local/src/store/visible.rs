//! Makes journaled turns visible to readers: a reader requests a checkpoint of the writer, and waits for it.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// How long a reader that needs the latest turns waits for a busy writer.
pub(super) const READ_WAIT_MAX: Duration = Duration::from_secs(10);
/// The same for a query. After that it reads what is in LMDB, because a view may lag behind its stream anyway.
pub(super) const QUERY_WAIT_MAX: Duration = Duration::from_secs(1);

/// Counts the durable turns, and those that readers can see.
#[derive(Debug, Default)]
pub(super) struct Visible {
    durable: AtomicU64,
    readable: Mutex<u64>,
    advanced: Condvar,
    /// The same for tasks.
    advanced_for_tasks: Notify,
    requested: AtomicBool,
    was_queried: AtomicBool,
    wake: Notify,
}

impl Visible {
    /// Records that one more turn is in the journal.
    pub(super) fn journaled(&self) {
        self.durable.fetch_add(1, Ordering::Release);
    }

    /// Records that all turns are in LMDB.
    pub(super) fn committed(&self) {
        self.requested.store(false, Ordering::Relaxed);
        *self.readable.lock().unwrap_or_else(PoisonError::into_inner) = self.durable.load(Ordering::Acquire);
        self.advanced.notify_all();
        self.advanced_for_tasks.notify_waiters();
    }

    pub(super) fn queried(&self) {
        self.was_queried.store(true, Ordering::Relaxed);
    }

    /// Whether a query has come since the last call.
    pub(super) fn take_queried(&self) -> bool {
        self.was_queried.swap(false, Ordering::Relaxed)
    }

    /// Whether a reader waits for a checkpoint.
    pub(super) fn is_requested(&self) -> bool {
        self.requested.load(Ordering::Relaxed)
    }

    /// Waits until a reader requests a checkpoint.
    pub(super) async fn requested(&self) {
        self.wake.notified().await;
    }

    pub(super) fn has_all_turns(&self) -> bool {
        *self.readable.lock().unwrap_or_else(PoisonError::into_inner) >= self.durable.load(Ordering::Acquire)
    }

    /// Waits until everything that is durable now is visible. Returns `false` after the timeout.
    pub(super) fn wait(&self, timeout: Duration) -> bool {
        let wanted = self.durable.load(Ordering::Acquire);
        let readable = self.readable.lock().unwrap_or_else(PoisonError::into_inner);
        if *readable >= wanted {
            return true;
        }

        self.request();
        block(|| {
            let waited = self.advanced.wait_timeout_while(readable, timeout, |readable| *readable < wanted);
            !waited.unwrap_or_else(PoisonError::into_inner).1.timed_out()
        })
    }

    /// Like [`Self::wait`], but it needs no thread.
    pub(super) async fn wait_as_task(&self, timeout: Duration) -> bool {
        let wanted = self.durable.load(Ordering::Acquire);
        let is_visible = || *self.readable.lock().unwrap_or_else(PoisonError::into_inner) >= wanted;

        let wait = async {
            loop {
                let advanced = self.advanced_for_tasks.notified();
                if is_visible() {
                    return;
                }
                self.request();
                advanced.await;
            }
        };
        tokio::time::timeout(timeout, wait).await.is_ok()
    }

    fn request(&self) {
        self.requested.store(true, Ordering::Relaxed);
        self.wake.notify_one();
    }
}

/// Blocks the thread, but not its runtime: a writer whose journal is in a stream needs that to finish its turn.
#[cfg(not(network_simulation))]
fn block(wait: impl FnOnce() -> bool) -> bool {
    use tokio::runtime::{Handle, RuntimeFlavor};

    if Handle::try_current().is_ok_and(|runtime| runtime.runtime_flavor() == RuntimeFlavor::MultiThread) {
        tokio::task::block_in_place(wait)
    } else {
        wait()
    }
}

/// In the simulation the writer shares this thread, so it cannot run while a reader waits.
#[cfg(network_simulation)]
fn block(_: impl FnOnce() -> bool) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_waiting_reader_does_not_block_the_tasks_that_the_writer_needs() {
        let visible = Arc::new(Visible::default());
        visible.journaled();

        let for_writer = Arc::clone(&visible);
        tokio::spawn(async move {
            for_writer.requested().await;
            for_writer.committed();
        });
        let reader = tokio::spawn(async move {
            assert!(visible.wait(Duration::from_secs(60)));
            *visible.readable.lock().expect("no panic")
        });

        assert_eq!(reader.await.expect("no panic"), 1);
    }

    #[tokio::test]
    async fn tasks_wait_without_a_thread() {
        let visible = Visible::default();
        visible.journaled();

        let reader = async || visible.wait_as_task(Duration::from_secs(60)).await && visible.has_all_turns();
        let writer = async {
            visible.requested().await;
            visible.committed();
        };
        assert_eq!(tokio::join!(reader(), reader(), writer), (true, true, ()));
    }
}

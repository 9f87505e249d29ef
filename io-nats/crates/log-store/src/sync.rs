//! Syncs the log, and tracks up to which position it is on disk.
//!
//! ```text
//!  written ─► unsynced files, oldest first ─► fdatasync of each, then of the directory ─► synced = end at the start
//! ```
//!
//! - INV: `synced` advances only after all files with earlier records and the directory with their names were synced.
//! - A failed sync is never retried: the operating system may have dropped the pages, and would report success for the
//!   next sync. The store is unusable from then on.
//!
//! With an interval, a separate thread syncs this long after the first unsynced write, or earlier on request.

use super::SyncPolicy;
use super::format::Position;
use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

#[derive(Debug)]
struct State {
    /// Segments with records that are not on disk, oldest first.
    unsynced: Vec<(u32, Arc<File>)>,
    /// Whether files were created since the last sync of the directory.
    names_changed: bool,
    /// The end of the written records.
    end: Position,
    /// Everything before this position is on disk.
    synced: Position,
    failed: bool,
    sync_soon: bool,
    is_stopping: bool,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    wake: Condvar,
    /// Only one sync runs at a time. Otherwise a later sync could finish first, and report records as synced that an
    /// earlier sync has not finished.
    syncing: Mutex<()>,
    directory: File,
    count: SyncCount,
}

/// The number of synced files since the store was opened.
#[derive(Clone, Debug, Default)]
pub struct SyncCount(Arc<AtomicU64>);

impl SyncCount {
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Syncs files, either directly or in its own thread.
#[derive(Debug)]
pub(super) struct Syncer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Shared {
    /// Brings everything that was written before this call to disk, and then advances `synced`.
    fn sync(&self) -> io::Result<()> {
        let _guard = lock(&self.syncing);

        // The state is not locked during the sync, so that records can be appended meanwhile.
        let (files, names_changed, end) = {
            let mut state = lock(&self.state);
            if state.failed {
                return Err(io::Error::other("an earlier sync failed"));
            }
            state.sync_soon = false;
            (std::mem::take(&mut state.unsynced), std::mem::take(&mut state.names_changed), state.end)
        };

        self.count.0.fetch_add(files.len() as u64 + u64::from(names_changed), Ordering::Relaxed);
        let files_synced = files.iter().try_for_each(|(_, file)| file.sync_data());
        let result =
            files_synced.and_then(|()| if names_changed { self.directory.sync_all() } else { Ok(()) });

        let mut state = lock(&self.state);
        match &result {
            Ok(()) => state.synced = end,
            Err(error) => {
                tracing::error!(%error, "cannot sync the broker's log; it accepts no more writes");
                state.failed = true;
            }
        }
        result
    }

    /// The thread: syncs one interval after the first unsynced write, until it is stopped or a sync fails.
    fn run(&self, interval: Duration) {
        let mut state = lock(&self.state);
        loop {
            // Wait for a write.
            while state.unsynced.is_empty() && !state.is_stopping {
                state = self.wake.wait(state).unwrap_or_else(PoisonError::into_inner);
            }

            // Wait for the end of the interval, or for a request.
            let due = Instant::now() + interval;
            while !state.sync_soon && !state.is_stopping {
                let remaining = due.saturating_duration_since(Instant::now());
                if remaining.is_zero() {
                    break;
                }
                state = self.wake.wait_timeout(state, remaining).unwrap_or_else(PoisonError::into_inner).0;
            }
            if state.is_stopping {
                return;
            }

            drop(state);
            if self.sync().is_err() {
                return;
            }
            state = lock(&self.state);
        }
    }
}

impl Syncer {
    /// Starts with files that end at `end`, and that are on disk up to `synced`.
    pub(super) fn start(
        policy: SyncPolicy,
        directory: File,
        unsynced: Vec<(u32, Arc<File>)>,
        synced: Position,
        end: Position,
        count: SyncCount,
    ) -> io::Result<Self> {
        let state = State {
            unsynced,
            // Nothing proves that the names of the files are on disk, so the first sync includes the directory.
            names_changed: true,
            end,
            synced,
            failed: false,
            sync_soon: false,
            is_stopping: false,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            wake: Condvar::new(),
            syncing: Mutex::new(()),
            directory,
            count,
        });

        let thread = match policy {
            SyncPolicy::Always => None,
            SyncPolicy::Interval(interval) => {
                let shared = Arc::clone(&shared);
                let builder = std::thread::Builder::new().name("log-sync".into());
                Some(builder.spawn(move || shared.run(interval))?)
            }
        };
        Ok(Self { shared, thread })
    }

    /// Records were appended to a segment, and the log now ends at `end`.
    pub(super) fn written(&self, segment: u32, file: &Arc<File>, end: Position) {
        let mut state = lock(&self.shared.state);
        state.end = end;
        let was_clean = state.unsynced.is_empty();
        if state.unsynced.last().is_none_or(|(last, _)| *last != segment) {
            state.unsynced.push((segment, Arc::clone(file)));
        }
        drop(state);

        // The first unsynced write starts the interval of the thread.
        if was_clean {
            self.shared.wake.notify_one();
        }
    }

    /// A segment was created.
    pub(super) fn names_changed(&self) {
        lock(&self.shared.state).names_changed = true;
    }

    /// Syncs everything written so far.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.shared.sync()
    }

    pub(super) fn count(&self) -> SyncCount {
        self.shared.count.clone()
    }

    /// Makes the thread sync immediately.
    pub(super) fn sync_soon(&self) {
        lock(&self.shared.state).sync_soon = true;
        self.shared.wake.notify_one();
    }

    /// Everything before the returned position is on disk. Returns `None` after a failed sync.
    pub(super) fn synced(&self) -> Option<Position> {
        let state = lock(&self.shared.state);
        (!state.failed).then_some(state.synced)
    }

    /// Stops the thread.
    pub(super) fn stop(&mut self) {
        lock(&self.shared.state).is_stopping = true;
        self.shared.wake.notify_all();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the thread that syncs the broker's log panicked");
        }
    }
}

impl Drop for Syncer {
    fn drop(&mut self) {
        self.stop();
    }
}

//! Online compaction: rewrites the LMDB file of a data directory, so that removed rows leave no copy on disk.
//!
//! ```text
//! request ─► pause ─► a thread fills a new file ─► between two turns: last changes, rename, journal overwritten ─► recorded
//! ```
//!
//! LMDB keeps the bytes of removed rows in free pages, and in unused parts of other pages, until they are overwritten. A
//! [new file](super::new_file) that contains only the remaining rows has no such copies. A machine requests it by writing the
//! row `erased_at`. A request during a rewrite needs the next one.
//!
//! After a crash the old or the new file is there, and both have all rows and the same epoch of the journal. A request stays
//! until it is recorded as done.
//!
//! Limits: the disk needs room for another copy of the rows. On average, a store copies at most [`BYTES_PER_SECOND`].
//! After a burst of [`BURST`] rewrites, it makes one in each [`STEADY_PAUSE`].

use super::new_file::NewFile;
use super::{HeedStore, MapSize, OpenError, Shared, Totals};
use cloudlysis_machine::store::ERASED_AT;
use cloudlysis_machine::{ReadTxn, Store, StoreError, Table, Wall};
use heed::Error;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The marker file of a request without the row `erased_at`.
const MARKER: &str = "rewrite";
/// The file with the value that the row `erased_at` had when the last finished rewrite began.
const ERASED: &str = "erased";
/// The directory in which the new file is written.
const NEW_DIRECTORY: &str = "rewriting";
const DATA: &str = "data.mdb";

/// It limits the wear of the disk, and takes a few percent of a core.
const BYTES_PER_SECOND: u64 = 4 << 20;
/// Even a small file costs the writer several syncs. With an erasure every few seconds, that took a seventh of its rate.
const STEADY_PAUSE: Duration = Duration::from_secs(20);
/// This many rewrites need not wait for that, so a few erasures in a row are clean at once.
const BURST: u32 = 20;
/// A file up to this size is rewritten before its store is used. A node does not answer its probes meanwhile.
const AT_START_BYTES_MAX: u64 = 1 << 30;
/// A rewrite beside the writer leaves it this much of the disk.
const RESERVE_BYTES: u64 = 64 << 20;
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(60);
/// The interval at which the writer looks for the end of the thread.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How long new readers wait at first for the earlier ones to end. It doubles with each attempt.
const READERS_WAIT_MIN: Duration = Duration::from_millis(20);
const READERS_WAIT_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, thiserror::Error)]
pub enum CompactError {
    #[error("{0}")]
    Open(#[from] OpenError),
    #[error("data directory {} was not compacted, and is unchanged: {source}", path.display())]
    Rewrite { path: PathBuf, source: Error },
}

/// Rewrites the store in a directory that no process uses. Returns the size of its file before and after, in bytes.
///
/// # Errors
/// If the store cannot be opened, or the new file cannot be written.
pub fn compact(directory: &Path) -> Result<[u64; 2], CompactError> {
    let before = file_bytes(directory);
    let mut store = HeedStore::open(directory, MapSize::default())?;

    store.rewrite_now().map_err(|source| CompactError::Rewrite { path: directory.to_owned(), source })?;
    Ok([before, file_bytes(directory)])
}

fn file_bytes(directory: &Path) -> u64 {
    fs::metadata(directory.join(DATA)).map_or(0, |data| data.len())
}

/// The requests of a store since it was opened, and how many of them are done.
#[derive(Debug, Default)]
pub(super) struct Requests {
    made: AtomicU64,
    done: AtomicU64,
    erased_until: Mutex<Option<Wall>>,
    /// The size of the file after the last rewrite, or at the start.
    file_bytes: AtomicU64,
}

impl Requests {
    pub(super) fn add(&self) {
        self.made.fetch_add(1, Ordering::AcqRel);
    }

    fn is_waiting(&self) -> bool {
        self.made.load(Ordering::Acquire) > self.done.load(Ordering::Acquire)
    }

    fn set_done(&self, count: u64, stamp: Option<&[u8]>, file_bytes: u64) {
        let time = stamp.and_then(<[u8]>::first_chunk).map(|ms| Wall::from_ms(u64::from_be_bytes(*ms)));
        let mut erased_until = self.erased_until.lock().unwrap_or_else(PoisonError::into_inner);

        *erased_until = time.max(*erased_until);
        self.file_bytes.store(file_bytes, Ordering::Relaxed);
        self.done.store(count, Ordering::Release);
    }
}

/// Tells how far the rewrites of a store are. It does not keep the store open.
#[derive(Clone, Debug)]
pub struct Rewrites(pub(super) Arc<Totals>);

impl Rewrites {
    /// The number of requests so far. It includes those of every turn that a reader has seen.
    #[must_use]
    pub fn requested(&self) -> u64 {
        self.0.rewrites.made.load(Ordering::Acquire)
    }

    /// Whether the files have no copy of what was removed before this number of requests.
    #[must_use]
    pub fn has_done(&self, requests: u64) -> bool {
        self.0.rewrites.done.load(Ordering::Acquire) >= requests
    }

    /// The files have no copy of what the machine has erased until this time of its clock.
    #[must_use]
    pub fn erased_until(&self) -> Option<Wall> {
        *self.0.rewrites.erased_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// About how long a request waits because of the size of the file.
    #[must_use]
    pub fn interval(&self) -> Duration {
        pause_for(self.0.rewrites.file_bytes.load(Ordering::Relaxed))
    }
}

fn pause_for(file_bytes: u64) -> Duration {
    Duration::from_secs(file_bytes.div_ceil(BYTES_PER_SECOND))
}

#[derive(Debug)]
enum Stage {
    Filling(JoinHandle<Result<NewFile, Error>>),
    /// It waits for a moment without readers.
    Filled(NewFile, Duration),
}

/// A rewrite that has begun.
#[derive(Debug)]
struct Running {
    stage: Stage,
    /// The number of requests at its beginning, and the value of `erased_at`.
    requests: u64,
    stamp: Option<Vec<u8>>,
}

/// The state of the rewrites of a store.
#[derive(Debug, Default)]
pub(super) struct Rewriter {
    running: Option<Running>,
    not_before: Option<Instant>,
    /// When the rewrites so far would have ended, with the steady pause after each.
    steady_until: Option<Instant>,
}

impl Rewriter {
    /// Counts a rewrite that has ended, and sets the pause after it. This is a token bucket.
    fn pause(&mut self, now: Instant, file_bytes: u64) {
        let steady_until = self.steady_until.map_or(now, |until| until.max(now)) + STEADY_PAUSE;
        let beyond_burst = (steady_until - now).saturating_sub(STEADY_PAUSE * (BURST - 1));

        self.steady_until = Some(steady_until);
        self.not_before = Some(now + beyond_burst.max(pause_for(file_bytes)));
    }

    /// When [`HeedStore::continue_rewrite`] may have something to do.
    pub(super) fn deadline(&self, requests: &Requests) -> Option<Instant> {
        match self.running.as_ref().map(|running| &running.stage) {
            Some(Stage::Filling(thread)) if !thread.is_finished() => Some(Instant::now() + LOOK_EVERY),
            Some(Stage::Filling(_)) => Some(Instant::now()),
            // The network simulation has only one thread.
            None if cfg!(network_simulation) || !requests.is_waiting() => None,
            Some(Stage::Filled(..)) | None => Some(self.not_before.unwrap_or_else(Instant::now)),
        }
    }
}

/// Requests a rewrite. The request survives a crash.
pub(super) fn request(directory: &Path, requests: &Requests) -> io::Result<()> {
    requests.add();
    File::create(directory.join(MARKER))?.sync_all()?;
    File::open(directory)?.sync_all()
}

impl HeedStore {
    #[must_use]
    pub fn rewrites(&self) -> Rewrites {
        Rewrites(Arc::clone(&self.totals))
    }

    /// Whether [`Self::continue_rewrite`] has something to do now.
    #[must_use]
    pub fn is_rewrite_due(&self) -> bool {
        self.rewriter.deadline(&self.totals.rewrites).is_some_and(|at| at <= Instant::now())
    }

    /// Begins a requested rewrite, or ends one whose new file is filled. A rewrite that fails is logged, and repeated later.
    ///
    /// # Errors
    /// If the store fails. Then it must be [reopened](Self::reopen).
    pub fn continue_rewrite(&mut self) -> Result<(), StoreError> {
        self.apply_journal()?;

        let result = match self.rewriter.running.take() {
            None => self.begin_rewrite(),
            Some(running) => self.try_to_finish(running),
        };
        if let Err(error) = result {
            self.give_up_rewrite(&error);
        }
        if self.is_open() { Ok(()) } else { Err(StoreError::Io) }
    }

    /// Finds the requests of earlier processes, and does them at once if the file is small. LMDB must have the whole journal.
    pub(super) fn rewrite_at_start(&mut self) -> Result<(), StoreError> {
        self.cancel_rewrite();
        let stamp = self.erased_at()?;
        let done = fs::read(self.path.join(ERASED)).ok();
        let is_requested = self.path.join(MARKER).exists() || (stamp.is_some() && stamp != done);

        let bytes = file_bytes(&self.path);
        let requests = &self.totals.rewrites;
        // Earlier releases have written that file before their rewrite, together with the marker.
        let done = stamp.filter(|_| !is_requested);
        requests.set_done(requests.made.load(Ordering::Acquire), done.as_deref(), bytes);

        if is_requested {
            requests.add();
            if bytes <= AT_START_BYTES_MAX
                && let Err(error) = self.rewrite_now()
            {
                self.give_up_rewrite(&error);
            }
        }
        if self.is_open() { Ok(()) } else { Err(StoreError::Io) }
    }

    /// Stops a running rewrite, and removes its file. Its request stays.
    pub(super) fn cancel_rewrite(&mut self) {
        // The thread ends when its channel is closed.
        self.shared.iter().for_each(|shared| shared.track_changes(None));
        if let Some(Running { stage: Stage::Filling(thread), .. }) = self.rewriter.running.take() {
            drop(thread.join());
        }
        drop(remove(&self.path.join(NEW_DIRECTORY)));
    }

    fn give_up_rewrite(&mut self, error: &Error) {
        let directory = self.path.display();
        tracing::warn!(%directory, %error, "the store was not rewritten: its file may still contain copies of removed rows");

        self.cancel_rewrite();
        self.rewriter.not_before = Some(Instant::now() + PAUSE_AFTER_FAILURE);
    }

    fn erased_at(&mut self) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.begin()?.get(Table::Meta, ERASED_AT)?.map(<[u8]>::to_vec))
    }

    /// Creates the new file, and tracks the changes from now on.
    fn prepare_rewrite(&mut self, reserve_bytes: u64) -> Result<(NewFile, u64, Option<Vec<u8>>), Error> {
        let requests = self.rewrites().requested();
        let stamp = self.erased_at().map_err(io::Error::other)?;

        let directory = self.path.join(NEW_DIRECTORY);
        remove(&directory)?;
        fs::create_dir(&directory)?;

        let (sender, changes) = mpsc::channel();
        self.opened().track_changes(Some(sender));
        Ok((NewFile::create(self.opened(), &directory, changes, reserve_bytes)?, requests, stamp))
    }

    fn begin_rewrite(&mut self) -> Result<(), Error> {
        let (mut file, requests, stamp) = self.prepare_rewrite(RESERVE_BYTES)?;
        let old = Arc::clone(self.opened());

        let fill = move || file.fill(&old).map(|()| file);
        let thread = thread::Builder::new().name("rewrite".to_owned()).spawn(fill)?;
        self.rewriter.running = Some(Running { stage: Stage::Filling(thread), requests, stamp });
        Ok(())
    }

    /// Rewrites a store that has no readers yet.
    fn rewrite_now(&mut self) -> Result<(), Error> {
        let (mut file, requests, stamp) = self.prepare_rewrite(0)?;
        file.fill(self.opened())?;
        self.try_to_finish(Running { stage: Stage::Filled(file, READERS_WAIT_MAX), requests, stamp })
    }

    fn try_to_finish(&mut self, Running { stage, requests, stamp }: Running) -> Result<(), Error> {
        let (mut file, wait) = match stage {
            Stage::Filling(thread) => {
                (thread.join().map_err(|_| io::Error::other("its thread panicked"))??, READERS_WAIT_MIN)
            }
            Stage::Filled(file, wait) => (file, wait),
        };
        file.catch_up(self.opened())?;

        if let Some(file) = self.replace_file(file, wait)? {
            let stage = Stage::Filled(file, READERS_WAIT_MAX.min(wait * 2));
            self.rewriter.running = Some(Running { stage, requests, stamp });
            self.rewriter.not_before = Some(Instant::now() + wait * 10);
            return Ok(());
        }
        Ok(self.record_rewrite(requests, stamp.as_deref())?)
    }

    /// Closes both files, and opens the new one under the name of the old one. New readers wait meanwhile. Returns the file
    /// if earlier readers have not ended within `wait`.
    fn replace_file(&mut self, file: NewFile, wait: Duration) -> Result<Option<NewFile>, Error> {
        let lock = Arc::clone(&self.current);
        let mut current = lock.write().unwrap_or_else(PoisonError::into_inner);
        if !await_readers(self.opened(), wait) {
            return Ok(Some(file));
        }

        // The file system frees a file when its last handle is closed, which can take seconds.
        let old_file = File::open(self.path.join(DATA))?;
        *current = None;
        self.shared = None;
        drop(file);

        let renamed = fs::rename(self.path.join(NEW_DIRECTORY).join(DATA), self.path.join(DATA));
        *current = Some(self.open_file()?);
        drop(current);

        drop(thread::Builder::new().spawn(move || drop(old_file)));
        renamed?;
        Ok(None)
    }

    fn record_rewrite(&mut self, requests: u64, stamp: Option<&[u8]>) -> io::Result<()> {
        remove(&self.path.join(NEW_DIRECTORY))?;
        self.journal.wipe()?;

        stamp.map_or(Ok(()), |stamp| fs::write(self.path.join(ERASED), stamp))?;
        let marker = self.path.join(MARKER);
        if self.rewrites().requested() == requests && marker.exists() {
            fs::remove_file(marker)?;
        }

        let bytes = file_bytes(&self.path);
        self.totals.rewrites.set_done(requests, stamp, bytes);
        self.rewriter.pause(Instant::now(), bytes);

        let directory = self.path.display();
        tracing::info!(%directory, "the store was rewritten: its file contains no copies of removed rows");
        Ok(())
    }
}

/// Returns whether only the store and its `current` still use the environment.
fn await_readers(shared: &Arc<Shared>, wait: Duration) -> bool {
    let deadline = Instant::now() + wait;
    while Arc::strong_count(shared) > 2 {
        if Instant::now() >= deadline {
            return false;
        }
        thread::sleep(Duration::from_millis(1));
    }
    true
}

fn remove(folder: &Path) -> io::Result<()> {
    match fs::remove_dir_all(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rewrites_slow_down_after_a_burst_and_recover_in_a_quiet_time() {
        let mut rewriter = Rewriter::default();
        let mut now = Instant::now();

        for _ in 0..2 {
            let mut pauses = Vec::new();
            for _ in 0..2 * BURST {
                rewriter.pause(now, 0);
                let next = rewriter.not_before.expect("a time");
                pauses.push(next - now);
                now = next;
            }

            let (burst, steady) = pauses.split_at(BURST as usize - 1);
            assert!(burst.iter().all(Duration::is_zero), "{pauses:?}");
            assert!(steady.iter().all(|pause| *pause == STEADY_PAUSE), "{pauses:?}");
            now += STEADY_PAUSE * BURST;
        }
    }
}

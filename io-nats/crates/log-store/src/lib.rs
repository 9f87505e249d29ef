//! The store of the broker: an append-only log of transactions with checksums, and an index in memory.
//!
//! ```text
//!  begin ─► pending work: rotate, remove segments, move rows ─► apply … ─► commit = one write ─┬─ Always: fdatasync
//!                                                                                              └─ Interval: later
//!  0000000007.log          0000000008.log   0000000009.log
//!  oldest: rows are moved  ……………………………   tail: new records
//!  away, then removed
//! ```
//!
//! - A transaction is one record, so it is recovered completely or not at all. After any crash, the recovered state is
//!   the state after some commit. With `SyncPolicy::Always` it is the last commit that returned (`recover`).
//! - If the log is damaged at a position that was already on disk, it is refused: such data is never dropped silently
//!   (`evidence`). Sync marks prove what was on disk. A sync mark is the position up to which everything is on disk.
//!   Every record header contains one, and if no record follows, the mark is written in a record of its own.
//! - Recovery begins at the last checkpoint of the index. Older records are verified in the background (`checkpointer`).
//! - Small tables are completely in memory. For a bulk table, only the positions of its rows are in memory, with about
//!   two bytes per row (`index`, `bulk`).
//! - Writes change the index immediately, and are undone when their transaction is dropped. So a transaction reads its
//!   own writes.
//! - Full segments can be compressed in the background (`compressor`). Positions in the log stay the same.
//! - With a key, all files with rows are encrypted (`pieces`). Positions stay the same here too. A new key or cipher is
//!   applied to all files when the store is opened (`rekey`).
//! - `reclaim` limits the disk space. Space can be preallocated, so that a sync does not need the journal of the file
//!   system.
//! - The bytes of erased rows are removed in the background (`erased`).
//!
//! After a failed write or sync, the store is unusable until [`LogStore::revive`] succeeds. A full disk does not make
//! it unusable if the incomplete record could be cut off.
//!
//! Limits: see [`Limits`]. A transaction has at most 1 GiB. Memory is needed for the index, the caches, the open
//! transaction and the values that it read. Only one process can open the store, and it has one writer at a time.

mod bulk;
mod cache;
mod checkpoint;
mod checkpointer;
mod compressor;
mod decryptor;
mod directory;
mod encryption;
mod erased;
mod evidence;
mod fields;
mod format;
mod index;
mod opened;
mod pieces;
mod reader;
mod reclaim;
mod recover;
mod rekey;
mod revive;
mod segment_file;
mod segments;
mod set_aside;
mod stored_file;
mod sync;
#[cfg(test)]
mod tests;
mod txn;

pub use encryption::{Encryption, Key};
pub use format::{Cipher, Position};
pub use opened::{Dropped, Limits, OpenError, Options, Repair, SyncPolicy};
pub use txn::LogTxn;

use bulk::LogPosition;
use cache::{Bytes, Cache};
use checkpointer::{Checkpointer, Skipped};
use cloudlysis_local::store;
use cloudlysis_machine::{Store, StoreError};
use compressor::Compressor;
use directory::Directory;
use erased::Erased;
use format::{Seal, StoreId};
use index::Index;
use reclaim::Reclaim;
use recover::Recovered;
use segments::Segments;
use std::cell::RefCell;
use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
pub use sync::SyncCount;
use sync::Syncer;

/// Maximum size of a segment or transaction, so that all offsets are below 4 GiB.
const BYTES_MAX: u32 = 1 << 30;

/// The store. See the module documentation.
#[derive(Debug)]
pub struct LogStore {
    options: Options,
    store_id: StoreId,
    seal: Seal,
    segments: Segments,
    index: Index,
    cache: RefCell<Cache>,
    syncer: Syncer,
    reclaim: Reclaim,
    erased: Erased,
    checkpointer: Checkpointer,
    compressor: Compressor,
    /// The last written sync mark: everything before this position is on disk.
    last_mark: Position,
    /// The end of the last record that contains more than a sync mark.
    content_end: Position,
    /// Set after a failed write or sync.
    is_poisoned: bool,
    lock: File,
}

/// The disk usage, for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Usage {
    /// The space on disk before compression and encryption, in bytes.
    pub disk_bytes: u64,
    /// The part of it that existing rows need, in bytes.
    pub live_bytes: u64,
}

impl LogStore {
    /// Opens a store, and creates the directory if needed. Tell the operator about dropped records.
    ///
    /// # Errors
    /// [`OpenError`]. Then nothing was changed.
    pub fn open(path: &Path, options: Options) -> Result<(Self, Option<Dropped>), OpenError> {
        Self::open_with_encryption(path, options, None)
    }

    /// Like [`open`](Self::open), for a store that is encrypted if `encryption` is given. Files that are clear, or have the
    /// previous key or the other cipher, are encrypted again before this function returns.
    ///
    /// # Errors
    /// [`OpenError`]. Then no row was changed. If the disk failed during a change of the key, both keys are still needed.
    pub fn open_with_encryption(
        path: &Path,
        options: Options,
        encryption: Option<Encryption>,
    ) -> Result<(Self, Option<Dropped>), OpenError> {
        let io_error = |source| OpenError::Io { path: path.to_owned(), source };
        store::create_directory(path).map_err(io_error)?;
        let lock = store::lock(path)?;

        let directory = Directory::new(path, encryption);
        let (recovered, dropped) = recover::recover(&directory, options.repair)?;
        let recovered = match recovered {
            Some(recovered) => recovered,
            None => create_empty(&directory).map_err(io_error)?,
        };

        log_dropped(dropped.as_ref());

        let is_rewritten = rekey::replace_outdated_files(&recovered.segments)?;
        let mut store = Self::start(recovered, options, lock, SyncCount::default()).map_err(io_error)?;
        if is_rewritten {
            // The last sync mark now shares an encrypted piece with other records, and damage would take both.
            store.sync_with_mark().map_err(|error| io_error(io::Error::other(error.to_string())))?;
        }
        Ok((store, dropped))
    }

    /// Syncs the log, and a mark that proves it.
    fn sync_with_mark(&mut self) -> Result<(), StoreError> {
        self.sync()?;
        self.write_mark()?;
        self.sync()
    }

    /// The counter of synced files. It can be read while the store is in use.
    #[must_use]
    pub fn sync_count(&self) -> SyncCount {
        self.syncer.count()
    }

    /// Makes a recovered log ready for appending, and starts the threads.
    fn start(recovered: Recovered, options: Options, lock: File, count: SyncCount) -> io::Result<Self> {
        let Recovered { store_id, index, mut segments, first, synced, content_end, is_continued, skipped } =
            recovered;
        if is_continued {
            segments.open_tail()?;
        } else {
            segments.create(store_id, first)?;
        }

        // No sync mark proves that these segments are on disk, so the first sync includes them.
        let unsynced = (synced.segment.max(segments.first())..=segments.last())
            .map(|segment| Ok((segment, Arc::clone(segments.file(segment)?.file()))))
            .collect::<io::Result<_>>()?;
        let directory = File::open(segments.directory().path())?;
        let end = segments.end();
        let syncer = Syncer::start(options.sync, directory, unsynced, synced, end, count)?;

        let Limits { written_bytes_max, read_bytes_max, .. } = options.limits;
        let seal = Seal::new(&store_id);
        let checkpointer = Checkpointer::start(segments.directory(), seal.clone(), skipped)?;
        let compressor = Compressor::new(segments.directory());
        Ok(Self {
            options,
            store_id,
            seal,
            segments,
            index,
            cache: RefCell::new(Cache::new(written_bytes_max, read_bytes_max)),
            syncer,
            reclaim: Reclaim::new(first),
            erased: Erased::default(),
            checkpointer,
            compressor,
            last_mark: synced,
            content_end,
            is_poisoned: false,
            lock,
        })
    }

    /// Brings all commits to disk, with any sync policy.
    ///
    /// # Errors
    /// If the disk fails. The store is unusable afterwards.
    pub fn sync(&mut self) -> Result<(), StoreError> {
        if self.is_poisoned {
            return Err(StoreError::Io);
        }
        self.syncer.sync().map_err(|_| self.poison())?;
        self.synced().map(drop)
    }

    /// Syncs all commits, writes a sync mark and closes the store. Dropping the store does the same, but only logs
    /// errors, and waits until the older records are verified.
    ///
    /// # Errors
    /// If the disk fails: the end of the log may not survive a power cut.
    pub fn close(mut self) -> Result<(), StoreError> {
        self.stop_verification();
        self.finish()
    }

    /// Ends the verification of the older records. The next start repeats it.
    pub fn stop_verification(&mut self) {
        self.checkpointer.stop();
    }

    /// The work of [`close`](Self::close), which dropping does too.
    fn finish(&mut self) -> Result<(), StoreError> {
        self.syncer.stop();
        self.sync()?;

        // The mark proves to the next recovery that the last commits were on disk. It needs a sync of its own.
        if self.last_mark < self.content_end {
            self.write_mark()?;
            self.sync()?;
        }
        if let Err(error) = self.segments.trim() {
            tracing::warn!(%error, "cannot release the preallocated space of the broker's log");
        }
        Ok(())
    }

    #[must_use]
    pub fn usage(&self) -> Usage {
        let disk_bytes = self.segments.bytes() + self.segments.preallocated_bytes();
        Usage { disk_bytes, live_bytes: self.segments.live_bytes() }
    }

    /// The end of the part of the log that is on disk. After a failed sync, it makes the store unusable.
    fn synced(&mut self) -> Result<Position, StoreError> {
        self.syncer.synced().ok_or_else(|| self.poison())
    }

    /// Makes the store unusable, and returns the error to report.
    fn poison(&mut self) -> StoreError {
        self.is_poisoned = true;
        StoreError::Io
    }

    /// Appends a record with a complete body. After an error, no part of it is in the log.
    fn append(&mut self, record: &mut Vec<u8>) -> Result<Position, StoreError> {
        let synced = self.synced()?;
        let position = self.segments.end();
        self.seal.seal(record, position, self.reclaim.announce(synced), synced);

        if let Err(error) = self.segments.append(record) {
            tracing::error!(%error, "cannot write to the broker's log");

            // A part of the record may be in the file. After a full disk, the store stays usable if it can be cut off.
            let is_truncated = self.segments.truncate_tail().is_ok();
            return Err(if is_truncated && is_full(&error) { StoreError::Full } else { self.poison() });
        }

        self.segments.preallocate(self.options.limits.preallocate_bytes);

        // Syncs, reclaiming and checkpoints all depend on how much was appended.
        let end = self.segments.end();
        self.syncer.written(end.segment, self.segments.tail(), end);
        self.reclaim.appended(record.len(), end);
        self.checkpointer.appended += record.len() as u64;
        self.last_mark = synced;
        self.content_end = end;
        Ok(position)
    }

    /// Writes a record that contains only a sync mark.
    fn write_mark(&mut self) -> Result<(), StoreError> {
        // A mark is no content. Otherwise each mark would need another one to prove that it is on disk.
        let content_end = self.content_end;
        let mut record = Vec::new();
        format::begin_record(&mut record);
        self.append(&mut record)?;
        self.content_end = content_end;
        Ok(())
    }

    /// The bytes that contain a value, and the offset of the value in them.
    fn fetch(&self, place: LogPosition) -> Result<(Bytes, usize), StoreError> {
        let mut cache = self.cache.borrow_mut();
        if let Some(cached) = cache.get(place) {
            return Ok(cached);
        }

        let read = || -> io::Result<Bytes> {
            let end = self.segments.end_of(place.segment).unwrap_or(place.offset);
            let available = end.saturating_sub(place.offset);

            // Reading ahead stops at the end of the segment's records.
            let bytes = cache.read_bytes(place).min(available).max(place.bytes);
            let mut bytes = vec![0; bytes as usize];
            self.segments.file(place.segment)?.read_exact_at(&mut bytes, u64::from(place.offset))?;
            Ok(Arc::new(bytes))
        };

        let bytes = read().map_err(|error| {
            tracing::error!(%error, segment = place.segment, "cannot read the broker's log");
            StoreError::Io
        })?;
        cache.insert_read(Position { segment: place.segment, offset: place.offset }, &bytes);
        Ok((bytes, 0))
    }
}

fn log_dropped(dropped: Option<&Dropped>) {
    if let Some(dropped) = dropped {
        tracing::warn!(?dropped, "dropped the end of the broker's log, which was not synced to disk");
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Creates an empty store. Its header is on disk before anything else is written.
fn create_empty(directory: &Directory) -> io::Result<Recovered> {
    let store_id = uuid::Uuid::now_v7().into_bytes();
    let mut segments = Segments::new(directory.clone(), 1);
    segments.create(store_id, 1)?;
    segments.tail().sync_all()?;
    directory.sync()?;
    let end = segments.end();
    let index = Index::default();
    Ok(Recovered {
        store_id,
        index,
        segments,
        first: 1,
        synced: end,
        content_end: end,
        is_continued: true,
        skipped: Skipped::default(),
    })
}

impl Store for LogStore {
    type Txn<'s> = LogTxn<'s>;

    fn begin(&mut self) -> Result<LogTxn<'_>, StoreError> {
        self.do_pending_work()?;
        Ok(LogTxn::new(self))
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        if !self.is_poisoned && self.finish().is_err() {
            tracing::error!("cannot close the broker's log properly: its end may not be on disk");
        }
    }
}

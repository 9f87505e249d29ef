//! Restores a store after its disk failed or was full.
//!
//! ```text
//!  unusable ─► write the end of the log again, sync it ─► recover from disk ─► check the free space ─► usable
//!  full ─────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! After a failed sync, the operating system may treat pages as written that never reached the disk. Therefore the end
//! of the log is read from the page cache, written again and synced. After that, the recovered state is the state on
//! disk.

use super::format::Position;
use super::{LogStore, OpenError, Repair, log_dropped, recover};
use cloudlysis_machine::StoreError;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// The disk must have at least this much free space, in bytes.
const ROOM_BYTES: u32 = 1 << 20;
/// The size of a write, in bytes.
const CHUNK_BYTES: usize = 1 << 20;

impl LogStore {
    /// Makes a failed store usable again if its disk accepts writes. Read all state again afterwards, because commits
    /// that never reached the disk may be lost.
    ///
    /// # Errors
    /// If the disk is still full or still fails. The log contains the details. Retry later.
    pub fn revive(&mut self) -> Result<(), StoreError> {
        // The thread that syncs may have failed without the store noticing it yet.
        if self.is_poisoned || self.syncer.synced().is_none() {
            self.is_poisoned = true;
            if let Err(error) = self.reopen() {
                tracing::warn!(%error, "cannot reopen the broker's log yet");
                return Err(StoreError::Io);
            }
            tracing::warn!(end = %self.segments.end(), "reopened the broker's log after a failure");
        }
        self.segments.check_free_space(ROOM_BYTES).map_err(|error| {
            tracing::warn!(%error, "cannot write to the broker's log yet");
            if super::is_full(&error) { StoreError::Full } else { self.poison() }
        })
    }

    /// Replaces this store by one that is recovered from its files. It keeps the lock and the count of syncs.
    fn reopen(&mut self) -> Result<(), OpenError> {
        self.syncer.stop();
        self.checkpointer.stop();

        let directory = self.segments.directory().clone();
        let io_error = |source| OpenError::Io { path: directory.path().to_owned(), source };
        self.rewrite_end().map_err(io_error)?;
        // An allowed repair applies only when the store is first opened.
        let (recovered, dropped) = recover::recover(&directory, Repair::Nothing)?;
        log_dropped(dropped.as_ref());
        let recovered = recovered.ok_or_else(|| io_error(io::ErrorKind::NotFound.into()))?;

        let lock = self.lock.try_clone().map_err(io_error)?;
        *self = Self::start(recovered, self.options, lock, self.syncer.count()).map_err(io_error)?;
        Ok(())
    }

    /// Writes and syncs the bytes again that may not be on disk.
    fn rewrite_end(&self) -> io::Result<()> {
        // Everything before the last sync mark is known to be on disk. In an encrypted file the mark lies after its
        // offset, so more is written again than necessary.
        let Position { segment: first, offset } = self.last_mark;
        let directory = self.segments.directory();
        let mut bytes = vec![0; CHUNK_BYTES];
        for segment in first.max(self.segments.first())..=self.segments.last() {
            // A compressed file was synced before it got this name.
            if directory.open_segment(segment)?.is_compressed() {
                continue;
            }

            let file = File::options().read(true).write(true).open(directory.segment_path(segment))?;
            let mut offset = if segment == first { u64::from(offset) } else { 0 };
            loop {
                let len = file.read_at(&mut bytes, offset)?;
                if len == 0 {
                    break;
                }
                file.write_all_at(&bytes[..len], offset)?;
                offset += len as u64;
            }
            file.sync_data()?;
        }
        directory.sync()
    }
}

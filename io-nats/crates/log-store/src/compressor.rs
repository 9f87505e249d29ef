//! Compresses the full segments of the log, one at a time, in a thread of its own.
//!
//! ```text
//!  full, and on disk ─► a thread writes and syncs the temporary file ─► the store renames it to the name of the segment
//! ```
//!
//! After a crash a segment is plain or compressed, and has the same content in both forms. A segment that cannot be
//! compressed stays plain until the next start.

use super::LogStore;
use super::directory::{Directory, TEMPORARY};
use super::segment_file::SegmentFile;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{Builder, JoinHandle};

#[derive(Debug)]
pub(super) struct Compressor {
    directory: Directory,
    temporary: PathBuf,
    /// The segments before this one need no compression.
    next: u32,
    /// The thread, with its segment.
    job: Option<(u32, JoinHandle<io::Result<()>>)>,
    is_stopping: Arc<AtomicBool>,
}

impl Compressor {
    pub(super) fn new(directory: &Directory) -> Self {
        let temporary = directory.path().join(TEMPORARY);
        // A crash may have left it.
        drop(std::fs::remove_file(&temporary));
        Self { directory: directory.clone(), temporary, next: 0, job: None, is_stopping: Arc::default() }
    }

    fn spawn(&mut self, segment: u32, file: SegmentFile, bytes: u32) -> io::Result<()> {
        let directory = self.directory.clone();
        let temporary = self.temporary.clone();
        let is_stopping = Arc::clone(&self.is_stopping);
        let compress = move || file.compress_to(directory.create(&temporary)?, bytes, &is_stopping);
        self.job = Some((segment, Builder::new().name("log-compress".into()).spawn(compress)?));
        Ok(())
    }
}

impl Drop for Compressor {
    fn drop(&mut self) {
        self.is_stopping.store(true, Relaxed);
        if let Some((_, thread)) = self.job.take() {
            drop(thread.join());
            drop(std::fs::remove_file(&self.temporary));
        }
    }
}

impl LogStore {
    /// Does the next step of the compression, without waiting for it. Returns whether a segment is being compressed.
    pub fn compress(&mut self) -> bool {
        if let Some((segment, thread)) = self.compressor.job.take_if(|(_, thread)| thread.is_finished()) {
            let written = thread.join().unwrap_or_else(|_| Err(io::Error::other("the thread has panicked")));
            if let Err(error) = written.and_then(|()| self.replace_by_compressed(segment)) {
                tracing::warn!(%error, segment, "cannot compress a segment of the broker's log");
            }
            drop(std::fs::remove_file(&self.compressor.temporary));
        }

        if !self.is_poisoned
            && let Err(error) = self.start_compression()
        {
            tracing::warn!(%error, "cannot start to compress a segment of the broker's log");
        }
        self.compressor.job.is_some()
    }

    /// Starts the thread for the oldest plain segment that is completely on disk, unless it is running.
    fn start_compression(&mut self) -> io::Result<()> {
        while self.compressor.job.is_none() {
            let segment = self.compressor.next.max(self.segments.first());
            let bytes = self.segments.end_of(segment).filter(|_| segment < self.last_mark.segment);
            let Some(bytes) = bytes else { break };
            self.compressor.next = segment + 1;

            let file = self.segments.directory().open_segment(segment)?;
            if !file.is_compressed() {
                self.compressor.spawn(segment, file, bytes)?;
            }
        }
        Ok(())
    }

    fn replace_by_compressed(&self, segment: u32) -> io::Result<()> {
        // The segment may have been removed in the meantime.
        if segment >= self.segments.first() {
            std::fs::rename(&self.compressor.temporary, self.segments.directory().segment_path(segment))?;
            self.segments.close(segment);
        }
        Ok(())
    }
}

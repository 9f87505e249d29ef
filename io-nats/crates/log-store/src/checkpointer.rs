//! When [checkpoints](super::checkpoint) are written, and the verification of the records that recovery has skipped.
//!
//! ```text
//!  enough bytes appended ─► index copied ─► the log is on disk up to there ─► a thread writes the file
//!  opened from a checkpoint ─► a thread verifies the older records ─► damage: no checkpoint, and the store is unusable
//! ```
//!
//! After damage, the next recovery reads the whole log, and refuses it with the exact position. Until the thread has
//! reached a damaged record, its bytes can be read.
//!
//! Cost: between two checkpoints, at least eight times the size of one is appended.

use super::directory::Directory;
use super::format::{Position, Seal};
use super::reader::{RecordReader, Step};
use super::{LogStore, checkpoint};
use cloudlysis_machine::StoreError;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{Builder, JoinHandle};

/// Between two checkpoints, at least this many times the size of one is appended.
const APPENDED_PER_WRITTEN: u64 = 8;

/// What recovery did with the checkpoint.
#[derive(Debug, Default)]
pub(super) struct Skipped {
    /// For each segment, the first record that was not read, and the end of those records.
    pub(super) records: Vec<(Position, u32)>,
    pub(super) checkpoint_bytes: u64,
    pub(super) replayed_bytes: u64,
}

#[derive(Debug, Default)]
struct Flags {
    is_stopping: AtomicBool,
    has_damage: AtomicBool,
}

#[derive(Debug)]
pub(super) struct Checkpointer {
    directory: Directory,
    /// The bytes of the log after the last checkpoint.
    pub(super) appended: u64,
    last_bytes: u64,
    /// A checkpoint that waits until the log is on disk up to this position.
    waiting: Option<(Position, Vec<u8>)>,
    writer: Option<JoinHandle<()>>,
    verifier: Option<JoinHandle<()>>,
    flags: Arc<Flags>,
}

impl Checkpointer {
    /// Starts the thread that verifies the skipped records, if there are any.
    pub(super) fn start(directory: &Directory, seal: Seal, skipped: Skipped) -> io::Result<Self> {
        let Skipped { records, checkpoint_bytes: last_bytes, replayed_bytes: appended } = skipped;
        let flags = Arc::<Flags>::default();
        let verified = directory.clone();
        let shared = Arc::clone(&flags);

        let has_records = !records.is_empty();
        let verify_all = move || {
            // The newest records are the most likely to be read.
            for (from, end) in records.into_iter().rev() {
                if let Err(error) = verify(&verified, &seal, from, end, &shared) {
                    tracing::error!(%error, segment = from.segment, "the broker's log is damaged");
                    shared.has_damage.store(true, Relaxed);
                    return;
                }
            }
        };
        let verifier = if has_records {
            Some(Builder::new().name("log-verify".into()).spawn(verify_all)?)
        } else {
            None
        };

        Ok(Self {
            directory: directory.clone(),
            appended,
            last_bytes,
            waiting: None,
            writer: None,
            verifier,
            flags,
        })
    }

    /// Writes a checkpoint in a thread of its own.
    fn spawn_writer(&mut self, content: Vec<u8>) -> io::Result<()> {
        let directory = self.directory.clone();
        let write = move || log_failure(checkpoint::write(&directory, &content));
        self.writer = Some(Builder::new().name("log-checkpoint".into()).spawn(write)?);
        Ok(())
    }

    /// Ends the threads. After damage, it removes the checkpoint.
    pub(super) fn stop(&mut self) {
        self.flags.is_stopping.store(true, Relaxed);
        self.join();
        if self.flags.has_damage.swap(false, Relaxed)
            && let Err(error) = checkpoint::remove(self.directory.path())
        {
            tracing::error!(%error, "cannot remove the checkpoint of the broker's log");
        }
    }

    /// Waits for both threads, without asking them to stop.
    pub(super) fn join(&mut self) {
        for thread in [self.writer.take(), self.verifier.take()].into_iter().flatten() {
            drop(thread.join());
        }
    }
}

impl Drop for Checkpointer {
    /// Lets the verification finish before it stops. An owner that does not close the store may have given up because of
    /// damage, and the next start must then find it.
    fn drop(&mut self) {
        self.join();
        self.stop();
    }
}

/// Reads the records of one segment up to the offset `end`. It is an error if one of them is damaged.
fn verify(directory: &Directory, seal: &Seal, from: Position, end: u32, flags: &Flags) -> io::Result<()> {
    let file = match directory.open_segment(from.segment) {
        // The store has removed the segment in the meantime.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        file => file?,
    };
    let mut reader = RecordReader::new(file, seal.clone(), from, end);
    while !flags.is_stopping.load(Relaxed) {
        match reader.step()? {
            Step::Record(..) => {}
            Step::End => break,
            Step::Blank | Step::Damaged => {
                return Err(io::Error::other(format!("no valid record at {}", reader.at())));
            }
        }
    }
    Ok(())
}

impl LogStore {
    /// Starts writing the waiting checkpoint, or takes one if it is due. Fails if the verification has found damage.
    /// Everything before `synced` is on disk.
    pub(super) fn maintain_checkpoint(&mut self, synced: Position) -> Result<(), StoreError> {
        let state = &mut self.checkpointer;
        if state.flags.has_damage.load(Relaxed) {
            state.stop();
            return Err(self.poison());
        }

        // Only one checkpoint is written at a time.
        if state.writer.as_ref().is_some_and(|writer| !writer.is_finished()) {
            return Ok(());
        }

        let due_bytes = self.options.limits.checkpoint_bytes.max(APPENDED_PER_WRITTEN * state.last_bytes);
        if let Some((_, content)) = state.waiting.take_if(|(end, _)| *end <= synced) {
            log_failure(state.spawn_writer(content));
        } else if state.appended >= due_bytes && state.waiting.is_none() {
            log_failure(self.prepare_checkpoint());
        }
        Ok(())
    }

    /// Takes a checkpoint, which waits in memory until the log that it describes is on disk.
    fn prepare_checkpoint(&mut self) -> io::Result<()> {
        // It is reset first, so that a failure is not repeated before every transaction.
        self.checkpointer.appended = 0;
        self.syncer.sync_soon();

        let content = self.checkpoint()?;
        self.checkpointer.last_bytes = content.len() as u64;
        self.checkpointer.waiting = Some((self.segments.end(), content));
        Ok(())
    }
}

fn log_failure(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::warn!(%error, "cannot write a checkpoint of the broker's log, so the next start will be slower");
    }
}

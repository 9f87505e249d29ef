//! The types for opening a store: its options, errors, and the report of dropped records.

use super::format::Position;
use cloudlysis_local::store;
use std::path::PathBuf;
use std::time::Duration;
use thiserror::Error;

/// When commits are brought to disk. A commit always survives the end of the process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SyncPolicy {
    /// Before the commit returns, so that it survives a power cut.
    Always,
    /// This long after the first commit that is not on disk. A power cut can lose the commits of this time.
    Interval(Duration),
}

impl Default for SyncPolicy {
    /// The default of `nats-server`.
    fn default() -> Self {
        Self::Interval(Duration::from_mins(2))
    }
}

/// What an operator allows if the log is damaged at a position that was already on disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Repair {
    /// A damaged log is refused.
    #[default]
    Nothing,
    /// Drops everything from this position on, but only if the log is damaged at exactly this position.
    DropFrom(Position),
}

/// The limits of a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// The size at which the next segment begins, in bytes; at most 1 GiB. A transaction is never split, so a segment
    /// can be longer by one transaction.
    pub segment_bytes: u32,
    /// Size of the cache for written records, in bytes.
    pub written_bytes_max: usize,
    /// Size of the cache for read chunks, in bytes.
    pub read_bytes_max: usize,
    /// The space that is preallocated after the end of the log, in bytes; at most 1 GiB. Overwriting preallocated zeros
    /// does not change the file's metadata, so a sync does not need the journal of the file system. 0 disables it.
    pub preallocate_bytes: u32,
    /// At least this many bytes are appended between two checkpoints. Recovery reads about as many.
    pub checkpoint_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            written_bytes_max: 8 << 20,
            read_bytes_max: 8 << 20,
            preallocate_bytes: 0,
            checkpoint_bytes: 128 << 20,
        }
    }
}

/// The options for opening a store.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Options {
    pub sync: SyncPolicy,
    pub limits: Limits,
    /// What may be dropped from a damaged log.
    pub repair: Repair,
}

/// The end of the log that was dropped: it was never brought to disk, or the operator allowed it. Report this to the
/// operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Dropped {
    /// The new end of the log.
    pub from: Position,
    /// The number of dropped bytes.
    pub bytes: u64,
    /// The number of dropped records with a valid header. Other records cannot be counted.
    pub records: u64,
    /// Files with the dropped bytes, for inspection.
    pub files: Vec<PathBuf>,
}

#[derive(Debug, Error)]
pub enum OpenError {
    /// The directory cannot be used, or another process uses it.
    #[error(transparent)]
    Directory(#[from] store::OpenError),
    /// A file cannot be read or written.
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: std::io::Error },
    /// Data that was already on disk is damaged. Nothing was changed.
    #[error(
        "{} is damaged at byte {}, although this part was synced to disk ({proof}): the cause is not a power cut, but a \
         disk error or another program; restore the data directory from a backup, or move this file and all later ones \
         away to accept the loss", file.display(), at.offset
    )]
    Corrupt {
        file: PathBuf,
        /// The first damaged record, for use in [`Repair::DropFrom`].
        at: Position,
        /// Why the damaged position must have been on disk.
        proof: String,
    },
    /// The oldest segments are missing, although they are needed.
    #[error("{} is missing, but may be needed: restore the data directory from a backup", file.display())]
    Missing {
        /// The newest missing segment.
        file: PathBuf,
    },
    /// The log is encrypted, and no key is given. Nothing was changed.
    #[error("{} is encrypted, but no key is given: set `key` in the `jetstream` block", file.display())]
    MissingKey { file: PathBuf },
    /// The log is encrypted with neither the key nor the previous key. Nothing was changed.
    #[error(
        "{} is encrypted with another key: correct `key` in the `jetstream` block, or give the old key as `prev_key` to \
         change it", file.display()
    )]
    WrongKey { file: PathBuf },
    /// The log was written by a newer version.
    #[error(
        "{} was written by a newer version of Cloudlysis ({found} is unknown; supported: {known}): use that version or \
         a newer one", file.display()
    )]
    Newer {
        file: PathBuf,
        /// The version or table that is unknown.
        found: String,
        /// What this version supports.
        known: String,
    },
}
